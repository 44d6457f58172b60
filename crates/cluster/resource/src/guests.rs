//! What people ask of a virtual machine while it runs here.

use cluster::Place;
use cluster::guest::{Ask, Guest, GuestState, Inside};
use cluster::model::{Kind, Millis};
use qmp::command::{Continue, PowerDown, QueryKvm, QueryLines, QueryStatus, Reset, RunState, Stop};
use tokio::net::UnixStream;
use tokio::time::timeout;
use vm::console::{self, Connector, ConsoleError, serial_in_use};
use vm::guest::{ANNOUNCEMENT, has_agent, state, wake};
use vm::moves::Stand;
use vm::setup::sockets;
use vm::{AgentError, agent, tray};

use crate::host::{Host, Shared};
use crate::machine::Guest as One;
use crate::machine::memory::Transfer;
use crate::moves::guest;
use crate::{Trouble, limits, machine, program, stall};

impl Host {
    /// Has a virtual machine do something; how it is then. One that is paused stays so, whoever looks at it and however often
    /// this service is started. `may`: whether it is still to be asked that here, once others have been answered.
    ///
    /// # Errors
    /// It does not run here, or its QEMU does not do that.
    pub async fn guest(
        &self,
        place: &Place,
        ask: &Ask,
        may: impl FnOnce() -> bool,
    ) -> Result<Guest, Trouble> {
        let host = &self.0;
        let record = self.machine(place)?;
        if !record.runs || matches!(record.transfer, Some(Transfer::Saved(_))) {
            return Err(Trouble::NotHere(place.resource.clone()));
        }
        let one = guest(&record.orders)?;
        let turn = host.asking.acquire(place).await?;
        if !may() {
            return Err(Trouble::Moves);
        }
        let bound = limits::ASK_TIME;
        let asked = timeout(bound, carry_out(host, one, ask)).await;
        let (mut guest, has_agent) = asked.map_err(|_| {
            let what = "the request to QEMU".to_owned();
            Trouble::Late { what, bound }
        })??;
        // Whoever looks at the machine next does not wait for the agent.
        drop(turn);
        if has_agent {
            guest.inside = inside(host, one).await;
        }
        Ok(guest)
    }

    /// A connection to a virtual machine that runs here.
    ///
    /// # Errors
    /// It has no such connector, its QEMU does not answer, or somebody else has what only one can have
    /// ([`Trouble::InUse`]).
    #[boxed::future]
    pub async fn connect(&self, place: &Place, to: Connector) -> Result<UnixStream, Trouble> {
        let record = self.machine(place)?;
        let guest = guest(&record.orders)?;
        let directory = guest.directory(&self.0);
        let connected = match to {
            Connector::Screen if !guest.machine.screen => {
                let what = format!(
                    "{} has no graphical console: enable it with `sanctum vm set --graphics`, or use `sanctum vm serial`",
                    place.role
                );
                return Err(Trouble::Senseless(what));
            }
            Connector::Screen => console::screen(&directory).await,
            Connector::Serial => {
                program::alive(&self.0, place)?;
                let _turn = self.0.asking.acquire(place).await?;
                let mut monitor = guest.monitor(&self.0, guest.for_people(&self.0)).await?;
                console::serial(&mut monitor, &directory).await
            }
        };
        let what = format!("the {} of {}", to.name(), place.role);
        connected.map_err(|error| match error {
            ConsoleError::Unreachable(error) => {
                Trouble::Senseless(format!("cannot connect to {what}: {error}"))
            }
            ConsoleError::InUse => Trouble::InUse(what),
            ConsoleError::Monitor(error) => error.into(),
        })
    }

    /// Whether a virtual machine is being copied to another node, or stands still for that, and can be [kept](Self::keep).
    #[boxed::future]
    pub async fn leaves(&self, place: &Place) -> bool {
        let host = &self.0;
        let record = host.records.get(place).filter(|record| record.runs);
        let Some(record) = record.filter(|_| host.family(place).is_alive()) else {
            return false;
        };
        let Ok(guest) = guest(&record.orders) else {
            return false;
        };
        match guest.monitor(host, sockets::MONITOR).await {
            Ok(mut monitor) => matches!(Stand::of(&mut monitor).await, Ok(Stand::Leaves)),
            Err(_) => false,
        }
    }

    /// Has the memory of a virtual machine kept that is about to be stopped, if it has a disk for that and is still defined like
    /// this. Then it is off, and what is left of it is ended by [`stop`](Self::stop). `moves`: it is to go on at once elsewhere, and
    /// one that is paused stays so.
    ///
    /// Returns false if the VM could not be saved in its current state.
    ///
    /// # Errors
    /// Its memory is not kept. It runs on, and can be shut down.
    #[boxed::future]
    pub async fn rest(&self, place: &Place, kind: &Kind, moves: bool) -> Result<bool, Trouble> {
        let record = self.0.records.get(place);
        match record.filter(|_| self.is_unsaved_vm(place)) {
            Some(record) if record.orders.kind == *kind => {
                let guest = guest(&record.orders)?;
                let bound = guest.patience;
                // Whoever would let it run meanwhile waits until it is off.
                let _turn = self.0.asking.acquire(place).await?;
                let work = Box::pin(guest.save(&self.0, moves));
                let rests = stall::limit(&self.0, &record.orders, work).await;
                rests.ok_or(vm::memory::MemoryError::Stalled(bound))?
            }
            _ => Ok(false),
        }
    }

    /// Whether the resource is a VM with a state disk that has run here and has not been saved.
    #[must_use]
    pub fn is_unsaved_vm(&self, place: &Place) -> bool {
        let record = self.0.records.get(place);
        record.is_some_and(|record| {
            (record.runs || record.transfer == Some(Transfer::Loaded))
                && guest(&record.orders).is_ok_and(|vm| vm.machine.memory_on.is_some())
        })
    }

    /// Sets the clock of a guest that stood still while it moved here, or was off. By how many milliseconds it was behind; `None` where no
    /// agent runs in it: then it is as late as it stood still, until it asks somebody else for the time. It is not set while
    /// it is paused.
    ///
    /// # Errors
    /// Its agent does not do that.
    #[boxed::future]
    pub async fn after_move(
        &self,
        place: &Place,
        clock: fn() -> Millis,
    ) -> Result<Option<i64>, Trouble> {
        let record = self.machine(place)?;
        if record.paused {
            return Ok(None);
        }
        let guest = guest(&record.orders)?;
        let mut monitor = guest.monitor(&self.0, sockets::MONITOR).await?;
        if !has_agent(&monitor.ask(&QueryLines {}).await?) {
            return Ok(None);
        }
        drop(monitor);
        let _turn = self.0.agents.acquire(place).await?;
        let socket = guest.directory(&self.0).join(sockets::AGENT);
        Ok(Some(agent::set_clock(&socket, clock).await?))
    }
}

/// Has QEMU do something; how the machine is then, and whether an agent can be asked about its guest.
async fn carry_out(host: &Shared, one: One<'_>, ask: &Ask) -> Result<(Guest, bool), Trouble> {
    let place = one.place;
    let mut monitor = one.monitor(host, one.for_people(host)).await?;
    let is_asked = !matches!(ask, Ask::Look);
    if is_asked && monitor.ask(&QueryStatus {}).await?.status == RunState::Shutdown {
        return Err(Trouble::Off);
    }
    let pause = |paused| {
        host.records.add(place, |record| {
            record.paused = paused;
            record.idle &= paused;
        })
    };
    match ask {
        Ask::Look => {}
        Ask::Pause => {
            // Noted first: a look would let it run otherwise.
            pause(true)?;
            monitor.ask(&Stop {}).await?;
        }
        Ask::Resume => {
            monitor.ask(&Continue {}).await?;
            wake(&mut monitor).await?;
            pause(false)?;
            // It may have come here since it was paused, and nobody on the network knows.
            monitor.ask(&ANNOUNCEMENT).await?;
        }
        Ask::Reset => drop(monitor.ask(&Reset {}).await?),
        Ask::PowerButton => drop(monitor.ask(&PowerDown {}).await?),
        Ask::Eject { number } => tray::eject(&mut monitor, one.optical(*number)?).await?,
        Ask::Insert { number } => tray::insert(&mut monitor, one.optical(*number)?).await?,
    }
    let status = monitor.ask(&QueryStatus {}).await?.status;
    let state = state(&status, machine::is_paused(host, place));
    let lines = monitor.ask(&QueryLines {}).await?;
    let guest = Guest {
        state,
        attended: serial_in_use(&lines),
        accelerated: monitor.ask(&QueryKvm {}).await?.enabled,
        qemu: monitor.version().to_string(),
        disk_paths: vm::disk_path::describe(&mut monitor, one.machine).await?,
        inside: None,
        progress: None,
    };
    let has_agent = state == GuestState::Running && has_agent(&lines);
    Ok((guest, has_agent))
}

/// What a guest says of itself, if its agent answers.
async fn inside(host: &Shared, one: One<'_>) -> Option<Inside> {
    let socket = one.directory(host).join(sockets::AGENT);
    let asks = async {
        let _turn = host.agents.acquire(one.place).await?;
        Ok::<_, Trouble>(agent::inside(&socket).await?)
    };
    let asked = timeout(vm::limits::AGENT_TIME, asks).await;
    let asked = asked.unwrap_or(Err(Trouble::Guest(AgentError::Silent)));
    if let Err(error) = &asked {
        tracing::debug!(place = %one.place, %error, "the guest agent did not respond");
    }
    asked.ok()
}
