//! Saves and loads a VM's memory. Each stage is recorded, so that a restarted service can continue.

use std::time::Duration;

use qmp::command::{QueryKvm, QueryStatus, Quit, RunState};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use vm::memory::Whose;
use vm::moves::{MoveError, Stand};
use vm::setup::sockets;
use vm::{Monitor, Served, capacity, memory};

use super::{Guest, MEMORY, is_paused};
use crate::host::Shared;
use crate::moves::stir;
use crate::stall::stalled;
use crate::{Trouble, limits};

/// The stage of a save or a load.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Transfer {
    /// QEMU may be reading the state disk, which is still valid.
    Loading,
    /// QEMU has all the memory, and the state disk may be invalid.
    Loaded,
    /// The guest may be stopped, and QEMU may be writing the state disk.
    Saving,
    /// The state disk has everything but this header. The guest must not run.
    Saved(Whose),
}

impl Guest<'_> {
    /// Lets a guest run that has not run here yet, unless it is paused. Loads its saved memory first.
    pub(super) async fn run(self, host: &Shared, monitor: &mut Monitor) -> Result<(), Trouble> {
        if monitor.ask(&QueryStatus {}).await?.status == RunState::Prelaunch
            && let Err(error) = Box::pin(self.load(host, monitor)).await
        {
            // QEMU may have a part of the memory.
            self.kill_processes(host).await?;
            return Err(error);
        }
        self.throttle(monitor).await?;
        if !is_paused(host, self.place) {
            monitor.go_on().await?;
        }
        if self.transfer(host).is_some() {
            host.records.add(self.place, |record| {
                (record.runs, record.transfer) = (true, None)
            })?;
        }
        Ok(())
    }

    async fn load(self, host: &Shared, monitor: &mut Monitor) -> Result<(), Trouble> {
        let Some(served) = self.state_disk() else {
            return Ok(());
        };
        let directory = self.directory(host);
        let disk = (directory.as_path(), &served);
        if self.transfer(host) != Some(Transfer::Loaded) {
            let whose = self.header(host, monitor).await?;
            self.set_transfer(host, Some(Transfer::Loading))?;
            let Some(saved) =
                memory::load(monitor, disk, &whose, self.transfer_stalled(host)).await?
            else {
                return self.set_transfer(host, None);
            };
            host.records.add(self.place, |record| {
                record.paused |= saved.paused;
                record.transfer = Some(Transfer::Loaded);
            })?;
        }
        Ok(memory::invalidate(disk, self.transfer_stalled(host)).await?)
    }

    /// Saves the memory and ends QEMU. With `moves`, a paused guest stays paused at its next start. Returns false if there is
    /// no running guest to save.
    pub(crate) async fn save(self, host: &Shared, moves: bool) -> Result<bool, Trouble> {
        let Some(served) = self.state_disk() else {
            return Ok(false);
        };
        let whose = match self.transfer(host) {
            Some(Transfer::Saved(whose)) => Some(whose),
            _ => self.write_memory(host, &served, moves).await?,
        };
        let Some(whose) = whose else { return Ok(false) };
        host.ended.forget(self.place);
        self.kill_processes(host).await?;
        memory::confirm((&self.directory(host), &served), &whose).await?;
        // Without this, a later kill would report the memory as lost.
        let _ = host.records.add(self.place, |record| {
            (record.runs, record.transfer) = (false, None)
        });
        Ok(true)
    }

    /// Returns the header that makes the written memory valid.
    async fn write_memory(
        self,
        host: &Shared,
        served: &Served,
        moves: bool,
    ) -> Result<Option<Whose>, Trouble> {
        let directory = self.directory(host);
        let first = host.family(self.place).first();
        let Some(first) = first.filter(|first| first.is_alive()) else {
            return Ok(None);
        };
        // An interrupted save is repeated, because nothing proves that the guest has not run since.
        self.recover_transfer(host).await?;
        if self.transfer(host) == Some(Transfer::Loaded) {
            // If the save is canceled, the guest runs.
            memory::invalidate((&directory, served), self.transfer_stalled(host)).await?;
        }
        vm::freeze::thawed(&directory).await?;
        let mut monitor = self.monitor(host, sockets::MONITOR).await?;
        stir(host, self.place, &mut monitor).await?;
        let paused = is_paused(host, self.place);
        match monitor.ask(&QueryStatus {}).await?.status {
            RunState::Running | RunState::Paused => {}
            // The state after a reset or a load.
            RunState::Prelaunch if paused || self.transfer(host).is_some() => {}
            RunState::Shutdown => return Err(Trouble::Off),
            _ => return Ok(None),
        }
        match Stand::of(&mut monitor).await? {
            Stand::Comes => return Err(MoveError::Comes.into()),
            // This node alone cannot decide to cancel the migration.
            Stand::Leaves => return Err(Trouble::Moves),
            _ => {}
        }
        let mut whose = self.header(host, &mut monitor).await?;
        whose.paused = paused && moves;
        host.ended.forget(self.place);
        // The stages matter only after a restart, so a full /run does not fail the save.
        let _ = host.records.add(self.place, |record| {
            (record.runs, record.transfer) = (true, Some(Transfer::Saving))
        });
        memory::save(
            &mut monitor,
            (&directory, served),
            &whose,
            self.transfer_stalled(host),
        )
        .await?;
        if let Err(error) = self.check_disks(host).await {
            drop(monitor);
            self.cancel_save(host).await?;
            return Err(error);
        }
        let _ = self.set_transfer(host, Some(Transfer::Saved(whose.clone())));
        if monitor.ask(&Quit {}).await.is_ok() {
            let _ = timeout(limits::SWITCH_OFF_TIME, first.ended()).await;
        }
        Ok(Some(whose))
    }

    /// Fails if a disk has failed. QEMU ignores a failed flush when it saves a guest, and repeats one when the guest resumes.
    pub(super) async fn check_disks(self, host: &Shared) -> Result<(), Trouble> {
        for drive in self
            .machine
            .drives
            .iter()
            .filter(|drive| !drive.reservations)
        {
            let place = cluster::Place {
                resource: drive.on.clone(),
                ..self.place.clone()
            };
            crate::disk::look(&place, &host.disks).await?;
        }
        Ok(())
    }

    /// Waits until QEMU has ended an interrupted transfer, and cleans up after it.
    pub(super) async fn recover_transfer(self, host: &Shared) -> Result<(), Trouble> {
        if matches!(
            self.transfer(host),
            Some(Transfer::Loading | Transfer::Saving)
        ) {
            let socket = self.directory(host).join(sockets::MONITOR);
            Box::pin(memory::recover(&socket, self.transfer_stalled(host))).await?;
        }
        Ok(())
    }

    /// Resumes a guest whose save was interrupted and is no longer wanted.
    pub(super) async fn cancel_save(self, host: &Shared) -> Result<(), Trouble> {
        if !matches!(
            self.transfer(host),
            Some(Transfer::Saving | Transfer::Saved(_))
        ) {
            return Ok(());
        }
        self.set_transfer(host, Some(Transfer::Saving))?;
        if !is_paused(host, self.place) {
            self.monitor(host, sockets::MONITOR).await?.go_on().await?;
        }
        self.set_transfer(host, None)
    }

    fn transfer(self, host: &Shared) -> Option<Transfer> {
        host.records.get(self.place)?.transfer
    }

    fn set_transfer(self, host: &Shared, stage: Option<Transfer>) -> Result<(), Trouble> {
        host.records
            .add(self.place, |record| record.transfer = stage)
    }

    /// Completes shortly before the VM's timeout would, which leaves time to clean up.
    async fn transfer_stalled(self, host: &Shared) -> Duration {
        let time = self.patience.saturating_sub(limits::SWITCH_OFF_TIME);
        stalled(host, self, time.max(vm::limits::ANSWER_TIME)).await
    }

    fn state_disk(self) -> Option<Served> {
        Some(Served {
            socket: MEMORY.to_owned(),
            export: self.export(self.machine.memory_on.as_ref()?),
        })
    }

    /// Identifies this VM's memory on the state disk.
    async fn header(self, host: &Shared, monitor: &mut Monitor) -> Result<Whose, Trouble> {
        let record = host.records.get(self.place);
        let orders = record
            .ok_or_else(|| Trouble::NotHere(self.place.resource.clone()))?
            .orders;
        Ok(Whose {
            identity: self.machine.identity.clone(),
            since: orders.since,
            disks: orders.disks,
            // A service that has just restarted does not know the host's accelerator yet.
            processor: match monitor.ask(&QueryKvm {}).await?.enabled {
                true => capacity::of_host(None).maker,
                false => String::new(),
            },
            secure_boot: self.machine.secure_boot,
            paused: false,
        })
    }
}
