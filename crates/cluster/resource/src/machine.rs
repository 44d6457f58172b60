//! Virtual machines: a QEMU for each, in a control group, as a user and with a directory of its own.

pub(crate) mod devices;
mod disk_path;
pub(crate) mod memory;
mod platform;
mod relay;

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cluster::Place;
use cluster::machine::Machine;
use qmp::command::{QueryStatus, Quit, RunState, RunStatus};
use tokio::time::timeout;
use vm::disk_path::Speedup;
use vm::firewall::Migration;
use vm::guest::{ANNOUNCEMENT, shut_down};
use vm::limits::{QEMU_MEMORY_MAX, QEMU_THREADS_MAX};
use vm::moves::{MoveError, Stand};
use vm::setup::sockets;
use vm::user::User;
use vm::{Monitor, Setup, growth, moves};

use crate::host::Shared;
use crate::tool;
use crate::{Trouble, limits, program, wall};

/// The socket of the disk for its memory.
const MEMORY: &str = "memory.sock";

/// A virtual machine of a role.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Guest<'a> {
    pub(crate) place: &'a Place,
    pub(crate) machine: &'a Machine,
    pub(crate) patience: Duration,
}

impl<'a> Guest<'a> {
    pub(crate) const fn new(place: &'a Place, machine: &'a Machine, patience: Duration) -> Self {
        Self {
            place,
            machine,
            patience,
        }
    }

    /// Starts QEMU and lets its guest run. One that is here already runs on: it has come from another node, or was to go
    /// to one and has not.
    pub(crate) async fn start(self, host: &Shared) -> Result<(), Trouble> {
        self.launch(host, false, async { Ok(()) }).await?;
        self.recover_transfer(host).await?;
        let mut monitor = self.monitor(host, sockets::MONITOR).await?;
        self.take_directory(host)?;
        moves::arrived(&mut monitor).await?;
        let (paused, stand) = (is_paused(host, self.place), Stand::of(&mut monitor).await?);
        match stand {
            Stand::Leaves => moves::call_off(&mut monitor, paused).await?,
            // It is ended, and started anew from its disks.
            Stand::Left => return Err(MoveError::Left.into()),
            Stand::Torn => return Err(MoveError::Torn.into()),
            // Whoever resumes it has it announced.
            Stand::Whole | Stand::Comes if paused => return self.throttle(&mut monitor).await,
            Stand::Whole | Stand::Comes => self.run(host, &mut monitor).await?,
        }
        monitor.ask(&ANNOUNCEMENT).await?;
        if stand == Stand::Leaves {
            // It has nobody to go to any more.
            self.enclose(host, Migration::None).await;
        }
        Ok(())
    }

    fn export(self, on: &str) -> String {
        format!("{}/{on}", self.place.role)
    }

    /// Starts QEMU, whose guest stands still. `arrives`: it will be one that runs elsewhere. `disks` ends when its disks can be
    /// used; what needs none of them is made meanwhile.
    pub(crate) async fn launch(
        self,
        host: &Shared,
        arrives: bool,
        disks: impl Future<Output = Result<(), Trouble>>,
    ) -> Result<(), Trouble> {
        let family = host.family(self.place);
        let gate = if arrives {
            Migration::Incoming
        } else {
            Migration::None
        };
        if family.is_alive() {
            tokio::try_join!(disks, self.enclose_late(host, gate))?;
        } else {
            // A part of an earlier start may be there.
            self.kill(host).await?;
            host.records.add(self.place, |record| {
                (record.paused, record.idle) = (false, false);
                record.transfer = None;
                record.relays.clear();
            })?;
            let qemu = tool::find("qemu-system-x86_64", "qemu-system-x86")?;
            let directory = self.directory(host);
            let made = DirBuilder::new().mode(0o700).create(&directory);
            let user = self.user();
            let owned = made.and_then(|()| user.own(&directory));
            owned.map_err(|error| unusable(&directory, &error))?;
            let probe = async { Ok(Speedup::find(&qemu, self.machine).await) };
            let (taps, (), speedup) = tokio::try_join!(self.plug(), disks, probe)?;
            let (accelerator, mut groups) = host.accelerator(&qemu).await?;
            let vhost_net = vm::nic::vhost_net_groups().map(|more| groups.extend(more));
            let uefi = self.uefi(host, arrives).await?;
            let setup = Setup {
                name: &self.place.role,
                machine: self.machine,
                disks: &self.disks(host, &directory)?,
                passed: &self.logins(host).await?,
                taps: &taps,
                uefi: uefi.as_ref(),
                accelerator,
                arrives,
                speedup,
                vhost_net: vhost_net.is_some(),
            };
            let mut command = self.confined(host, &qemu, &groups)?;
            let memory = u64::from(self.machine.memory) + QEMU_MEMORY_MAX;
            family.bound(memory << 20, QEMU_THREADS_MAX);
            command.args(setup.arguments());
            if speedup == Speedup::SharedMemory {
                self.pass_memory(&mut command)?;
            }
            command.stdin(self.start_tpm(host, arrives).await?);
            family.start(command, &host.log(self.place))?;
            // Until this function has returned nothing of a guest gets to QEMU that could take it over.
            let listens = self.monitor(host, sockets::MONITOR);
            let (listens, enclosed) = tokio::join!(listens, self.enclose_first(host, gate));
            let mut monitor = match listens {
                Ok(monitor) => monitor,
                Err(error) => return Err(self.explain(host, error).await),
            };
            enclosed?;
            for card in self.machine.cards.iter().filter(|card| card.disconnected) {
                vm::hotplug::set_link(&mut monitor, card).await?;
            }
            self.take_directory(host)?;
            if !arrives {
                self.use_vhost_user(host, &mut monitor).await;
            }
        }
        host.watch(self.place);
        Ok(())
    }

    async fn throttle(self, monitor: &mut Monitor) -> Result<(), Trouble> {
        for drive in self
            .machine
            .drives
            .iter()
            .filter(|it| !it.limits.is_unlimited())
        {
            vm::hotplug::throttle(monitor, drive, drive.limits).await?;
        }
        Ok(())
    }

    /// QEMU has made its sockets, and its guest has not run: from now on it changes nothing in its directory any more.
    fn take_directory(self, host: &Shared) -> Result<(), Trouble> {
        let directory = self.directory(host);
        let taken = self.user().revoke_write(&directory);
        taken.map_err(|error| unusable(&directory, &error))
    }

    /// What QEMU has said, where it has ended: that says more than a connection that is gone.
    async fn explain(self, host: &Shared, error: Trouble) -> Trouble {
        if let Some(first) = host.family(self.place).first() {
            // Its connections end a moment before it does.
            let _ = timeout(limits::KILL_TIME, first.ended()).await;
        }
        program::alive(host, self.place).err().unwrap_or(error)
    }

    /// Shuts the guest down, and powers it off if that takes too long.
    pub(crate) async fn stop(self, host: &Shared) -> Result<(), Trouble> {
        let first = host.family(self.place).first();
        if let Some(first) = first.filter(|first| first.is_alive()) {
            // One that does not answer is killed.
            if let Ok(mut monitor) = self.monitor(host, sockets::MONITOR).await {
                let heeds = self.patience.saturating_sub(limits::SWITCH_OFF_TIME);
                let status = monitor.ask(&QueryStatus {}).await;
                // What has not run here, or does elsewhere, has nothing to write, and would wait for disks that may be gone.
                let began = host.records.get(self.place).is_some_and(|one| one.runs);
                // QEMU lets a guest run for a moment that it is to end while it leaves.
                let has_left = |status: &RunStatus| {
                    matches!(
                        status.status,
                        RunState::Postmigrate | RunState::FinishMigrate
                    )
                };
                let is_empty = |status: &RunStatus| !status.running && (!began || has_left(status));
                if status.as_ref().is_ok_and(is_empty) {
                    return self.kill(host).await;
                }
                if status.is_ok_and(|status| status.running || status.status == RunState::Suspended)
                {
                    let agent = self.directory(host).join(sockets::AGENT);
                    let _ = timeout(heeds, shut_down(&mut monitor, &agent)).await;
                }
                if first.is_alive() && monitor.ask(&Quit {}).await.is_ok() {
                    first.ended().await;
                }
            }
        }
        self.kill(host).await
    }

    /// Kills the VM's processes, and waits until the kernel has freed the guest's memory.
    async fn kill_processes(self, host: &Shared) -> Result<(), Trouble> {
        let time = limits::KILL_TIME + limits::KILL_TIME_PER_GIB * (self.machine.memory >> 10);
        host.family(self.place).kill_within(time).await
    }

    /// Ends it at once, with all that it had on this node.
    pub(crate) async fn kill(self, host: &Shared) -> Result<(), Trouble> {
        self.kill_processes(host).await?;
        if !self.directory(host).exists() {
            // It is made before all else, and goes last.
            return Ok(());
        }
        for card in &self.machine.cards {
            // Where one is left, so is the directory: the next try takes both away.
            devices::unplug(&self.tap(card.number)).await?;
        }
        // It is nobody's any more, whether or not this is done.
        let _ = wall::lower(self.user()).await;
        match fs::remove_dir_all(self.directory(host)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(unusable(&self.directory(host), &error))
            }
            _ => Ok(()),
        }
    }

    /// Whether its guest can run. One that stands still because a disk failed tries it again: the disk itself says when it
    /// is lost.
    pub(crate) async fn look(self, host: &Shared, thorough: bool) -> Result<(), Trouble> {
        program::alive(host, self.place)?;
        self.check_tpm(host)?;
        self.check_relays(host)?;
        self.recover_transfer(host).await?;
        self.cancel_save(host).await?;
        if thorough {
            self.enclose_again(host).await;
            self.plug_again(host).await;
        }
        let mut monitor = self.monitor(host, sockets::MONITOR).await?;
        let stand = Stand::of(&mut monitor).await?;
        if stand == Stand::Torn {
            return Err(MoveError::Torn.into());
        }
        let record = host.records.get(self.place);
        let began = record.as_ref().is_some_and(|record| record.runs);
        let paused = record.is_some_and(|record| record.paused);
        let said = match monitor.ask(&QueryStatus {}).await?.status {
            // The service was ended between its start and the word to run, which needs more than that it stands still: the
            // node that it comes from may have a newer memory of it.
            RunState::Prelaunch | RunState::Paused if !began => {
                if !host.disks.confirm.is_whole(self.place).await {
                    return Ok(());
                }
                self.run(host, &mut monitor).await?;
                return host.records.add(self.place, |record| record.runs = true);
            }
            RunState::Running if !began => {
                return host.records.add(self.place, |record| record.runs = true);
            }
            RunState::Running if thorough && stand == Stand::Whole => {
                let (directory, disks) = (self.directory(host), self.served());
                if let Err(error) = growth::tell(&mut monitor, &directory, &disks).await {
                    tracing::debug!(place = %self.place, %error, "cannot check whether the VM's disks have grown");
                }
                self.use_vhost_user(host, &mut monitor).await;
                return Ok(());
            }
            RunState::IoError if !paused => return self.retry_request(host, &mut monitor).await,
            RunState::Shutdown => return Err(Trouble::Off),
            RunState::GuestPanicked => "the guest kernel panicked",
            RunState::InternalError => "QEMU reported an internal error; check the role's log",
            _ => return Ok(()),
        };
        let said = said.to_owned();
        Err(Trouble::Gone { said })
    }

    pub(crate) async fn monitor(self, host: &Shared, socket: &str) -> Result<Monitor, Trouble> {
        let socket = self.directory(host).join(socket);
        Ok(Monitor::connect(&socket).await?)
    }

    /// The socket at which people ask.
    pub(crate) fn for_people(self, host: &Shared) -> &'static str {
        match self.directory(host).join(sockets::PEOPLE).exists() {
            true => sockets::PEOPLE,
            // An earlier release has started it.
            false => sockets::MONITOR,
        }
    }

    /// A short name, for sockets lie there; a role has one machine.
    pub(crate) fn directory(self, host: &Shared) -> PathBuf {
        let epoch = self.place.epoch.to_string();
        host.directory.join("machines").join(epoch)
    }

    pub(crate) const fn user(self) -> User {
        User::of(self.place.epoch)
    }
}

/// Whether an interface has the name that the NICs of our virtual machines get: `vm`, the epoch, `n`, the number.
#[must_use]
pub fn is_guest_tap(name: &str) -> bool {
    let numbers = name
        .strip_prefix("vm")
        .and_then(|rest| rest.split_once('n'));
    numbers.is_some_and(|(epoch, nic)| epoch.parse::<u32>().is_ok() && nic.parse::<u8>().is_ok())
}

/// Whether somebody has paused its guest.
pub(crate) fn is_paused(host: &Shared, place: &Place) -> bool {
    let record = host.records.get(place);
    record.is_some_and(|record| record.paused)
}

fn unusable(path: &Path, error: &io::Error) -> Trouble {
    let what = format!("cannot access {}", path.display());
    Trouble::Record(io::Error::new(error.kind(), format!("{what}: {error}")))
}
