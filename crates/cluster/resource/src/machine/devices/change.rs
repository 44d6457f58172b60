//! Carries out a [`DeviceChange`] on a running VM. Each step can be repeated after an interruption.

use std::time::Duration;

use cluster::Place;
use cluster::devices::{DeviceChange, Edit, Phase};
use cluster::machine::{Card, DiskLimits};
use cluster::model::Kind;
use qmp::command::{QueryStatus, RunState};
use tokio::sync::OwnedMutexGuard;
use tokio::time::{Instant, sleep};
use vm::guest::ANNOUNCEMENT;
use vm::hotplug::{self, Device};
use vm::mirror::{Mirror, Status};
use vm::{Monitor, Served, growth};

use super::{disk_socket, tap};
use crate::host::Shared;
use crate::machine::{Guest, MEMORY, is_paused};
use crate::moves::guest;
use crate::{Host, Orders, Trouble, disk, limits, program};

impl Host {
    /// Applies a change to the VM with these orders. The change's new disk must be attached. After a disk move the
    /// guest stays paused until [`Self::settle_device_change`].
    ///
    /// # Errors
    /// The change failed, and may be partly applied.
    pub async fn apply_device_change(
        &self,
        vm: &Orders,
        change: &DeviceChange,
        progress: impl Fn(u64, u64),
    ) -> Result<(), Trouble> {
        let work = Work {
            host: &self.0,
            vm: guest(vm)?,
            change,
        };
        match &change.edit {
            Edit::AddDisk(number, ..) => {
                let disk = work.link(&change.resource, disk_socket(*number))?;
                let (mut monitor, _turn) = work.monitor().await?;
                Ok(hotplug::add_disk(&mut monitor, work.vm.machine, *number, &disk).await?)
            }
            Edit::RemoveDisk(_) => work.unplug(Device::Disk(work.old_number()?)).await,
            Edit::SetDisc(number, _) => work.set_disc(*number, change.extra_resource()).await,
            Edit::GrowDisk { size, .. } => work.grow(*size).await,
            Edit::MoveDisk { bandwidth, .. } => tokio::select! {
                copied = work.copy(*bandwidth, progress) => copied,
                trouble = self.disk_failure(work.new_disk()) => Err(trouble),
            },
            Edit::LimitDisk(_, limits) => work.throttle(Some(*limits)).await,
            Edit::AddStateDisk(_) => work.link(&change.resource, MEMORY.to_owned()).map(drop),
            Edit::AddNic(card) => work.add_nic(card).await,
            Edit::SetNic(card) => work.set_nic(card).await,
            Edit::RemoveNic(card) => work.unplug(Device::Nic(card.number)).await,
        }
    }

    /// Makes QEMU match the orders after a change was committed or aborted, and releases what it no longer needs.
    ///
    /// # Errors
    /// QEMU does not match yet; call this again.
    #[boxed::future]
    pub async fn settle_device_change(
        &self,
        vm: &Orders,
        change: &DeviceChange,
    ) -> Result<(), Trouble> {
        let work = Work {
            host: &self.0,
            vm: guest(vm)?,
            change,
        };
        let is_committed = change.phase == Phase::Committed;
        if !is_committed && self.disk_wait(&work.new_disk()).is_some() {
            // QEMU's main loop may be waiting for this disk.
            self.kill(&work.new_disk()).await?;
        }
        if program::alive(&self.0, &vm.place).is_ok() {
            match is_committed {
                true => work.complete().await?,
                false => work.undo().await?,
            }
        }
        if let (Edit::RemoveNic(card), true) | (Edit::AddNic(card), false) =
            (&change.edit, is_committed)
        {
            tap::unplug(&work.vm.tap(card.number)).await?;
        }
        if self.0.records.get(&vm.place).is_some() {
            self.0
                .records
                .add(&vm.place, |record| record.orders = vm.clone())?;
        }
        if let Some(resource) = change.extra_resource() {
            let place = Place {
                resource: resource.to_owned(),
                ..vm.place.clone()
            };
            if self.stop(&place).await.is_err() {
                self.kill(&place).await?;
            }
        }
        self.use_vhost_user(&vm.place).await;
        Ok(())
    }

    /// Returns when the target of a move fails. Guest writes wait for the target, so it gets little time to recover.
    async fn disk_failure(&self, target: Place) -> Trouble {
        loop {
            sleep(limits::MOVE_TARGET_POLL).await;
            if let Err(trouble) = disk::look(&target, &self.0.disks).await {
                return trouble;
            }
            if self.disk_wait(&target) > Some(limits::MOVE_TARGET_OUTAGE) {
                return Trouble::Senseless(
                    "the destination pool's SAN does not respond".to_owned(),
                );
            }
        }
    }
}

#[derive(Clone, Copy)]
struct Work<'a> {
    host: &'a Shared,
    vm: Guest<'a>,
    change: &'a DeviceChange,
}

impl Work<'_> {
    /// Connects to QEMU. Users share this monitor, so do not hold it during a long wait.
    async fn monitor(self) -> Result<(Monitor, OwnedMutexGuard<()>), Trouble> {
        program::alive(self.host, self.vm.place)?;
        let deadline = Instant::now() + limits::DEVICE_QUEUE_TIME;
        let turn = loop {
            match self.host.asking.acquire(self.vm.place).await {
                Err(_) if Instant::now() < deadline => sleep(limits::DEVICE_POLL).await,
                turn => break turn?,
            }
        };
        Ok((
            self.vm
                .monitor(self.host, self.vm.for_people(self.host))
                .await?,
            turn,
        ))
    }

    fn new_disk(self) -> Place {
        Place {
            resource: self.change.resource.clone(),
            ..self.vm.place.clone()
        }
    }

    fn old_number(self) -> Result<u8, Trouble> {
        let number = self.change.old.as_ref().map(|old| old.number);
        number.ok_or_else(|| Trouble::Senseless("the VM has no such drive".to_owned()))
    }

    /// Offers a disk resource to QEMU, replacing any socket of this name.
    fn link(self, resource: &str, socket: String) -> Result<Served, Trouble> {
        let directory = self.vm.directory(self.host);
        // If a socket remains, the link fails and reports it.
        let _ = std::fs::remove_file(directory.join(&socket));
        self.vm.disk(self.host, &directory, resource, socket)
    }

    async fn complete(self) -> Result<(), Trouble> {
        match &self.change.edit {
            Edit::RemoveDisk(_) => self.remove(Device::Disk(self.old_number()?)).await,
            Edit::RemoveNic(card) => self.remove(Device::Nic(card.number)).await,
            Edit::MoveDisk { .. } => self.end_copy(true).await,
            _ => Ok(()),
        }
    }

    async fn undo(self) -> Result<(), Trouble> {
        match &self.change.edit {
            Edit::AddDisk(number, ..) => self.remove(Device::Disk(*number)).await,
            Edit::AddNic(card) => self.remove(Device::Nic(card.number)).await,
            Edit::SetNic(card) => {
                let old = self
                    .vm
                    .machine
                    .cards
                    .iter()
                    .find(|old| old.number == card.number);
                // The old bridge may be gone. The NIC then stays disconnected until a health check finds the bridge.
                if let Some(old) = old
                    && let Err(error) = self.set_nic(old).await
                {
                    tracing::warn!(place = %self.vm.place, %error, "cannot reconnect a NIC to its previous network");
                }
                Ok(())
            }
            // The new disc was never attached, so the drive is untouched.
            Edit::SetDisc(_, Some(_))
                if self
                    .host
                    .records
                    .device(self.vm.place, &self.change.resource)
                    .is_err() =>
            {
                Ok(())
            }
            Edit::SetDisc(number, _) => {
                self.set_disc(*number, self.change.old.as_ref().map(|old| old.on.as_str()))
                    .await
            }
            Edit::MoveDisk { .. } => self.end_copy(false).await,
            Edit::LimitDisk(..) => self.throttle(None).await,
            Edit::AddStateDisk(_)
            | Edit::RemoveDisk(_)
            | Edit::RemoveNic(_)
            | Edit::GrowDisk { .. } => Ok(()),
        }
    }

    async fn remove(self, device: Device) -> Result<(), Trouble> {
        self.unplug(device).await?;
        let (mut monitor, _turn) = self.monitor().await?;
        Ok(device.delete_backend(&mut monitor).await?)
    }

    async fn unplug(self, device: Device) -> Result<(), Trouble> {
        let (start, mut next_request) = (Instant::now(), Duration::ZERO);
        while start.elapsed() < limits::UNPLUG_TIME {
            let (mut monitor, turn) = self.monitor().await?;
            if !device.is_present(&mut monitor).await? {
                return Ok(());
            }
            if start.elapsed() >= next_request {
                device.request_unplug(&mut monitor).await?;
                next_request += limits::UNPLUG_REPEAT;
            }
            drop((monitor, turn));
            sleep(limits::DEVICE_POLL).await;
        }
        Err(Trouble::Senseless(format!(
            "the guest did not release the device within {} s",
            limits::UNPLUG_TIME.as_secs()
        )))
    }

    /// Records a NIC before its tap interface changes, so that a kill and a health check find it.
    fn record_nic(self, card: &Card) -> Result<(), Trouble> {
        self.host.records.add(self.vm.place, |record| {
            if let Kind::Machine { machine } = &mut record.orders.kind {
                machine.cards.retain(|known| known.number != card.number);
                machine.cards.push(card.clone());
            }
        })
    }

    async fn add_nic(self, card: &Card) -> Result<(), Trouble> {
        let (mut monitor, _turn) = self.monitor().await?;
        let name = self.vm.tap(card.number);
        self.record_nic(card)?;
        tap::create(
            &name,
            self.vm.user(),
            vm::nic::queues(self.vm.machine, card),
        )
        .await?;
        tap::reconnect(&name, card).await?;
        Ok(hotplug::add_nic(&mut monitor, self.vm.machine, card, &name).await?)
    }

    async fn set_nic(self, card: &Card) -> Result<(), Trouble> {
        let (mut monitor, _turn) = self.monitor().await?;
        self.record_nic(card)?;
        tap::reconnect(&self.vm.tap(card.number), card).await?;
        hotplug::set_link(&mut monitor, card).await?;
        Ok(monitor.ask(&ANNOUNCEMENT).await.map(drop)?)
    }

    /// `None` restores the previous limits.
    async fn throttle(self, limits: Option<DiskLimits>) -> Result<(), Trouble> {
        let (mut monitor, _turn) = self.monitor().await?;
        if let Some(drive) = &self.change.old {
            hotplug::throttle(&mut monitor, drive, limits.unwrap_or(drive.limits)).await?;
        }
        Ok(())
    }

    async fn set_disc(self, number: u8, resource: Option<&str>) -> Result<(), Trouble> {
        let disc = resource
            .map(|resource| self.link(resource, disk_socket(number)))
            .transpose()?;
        let (mut monitor, _turn) = self.monitor().await?;
        Ok(hotplug::set_disc(&mut monitor, number, disc.as_ref()).await?)
    }

    async fn grow(self, size: u64) -> Result<(), Trouble> {
        let deadline = Instant::now() + limits::DEVICE_GROWTH_TIME;
        while Instant::now() < deadline {
            let (mut monitor, turn) = self.monitor().await?;
            if !self.host.disks.stall(self.vm.place)
                && growth::grow(&mut monitor, self.old_number()?, size).await?
            {
                return Ok(());
            }
            drop((monitor, turn));
            sleep(limits::DEVICE_POLL).await;
        }
        Err(Trouble::Senseless(
            "the disk has grown on the SAN, but the VM's node does not see the new size yet"
                .to_owned(),
        ))
    }

    async fn copy(self, bandwidth: u64, progress: impl Fn(u64, u64)) -> Result<(), Trouble> {
        let mirror = Mirror::new(self.old_number()?, self.change.epoch);
        let target = self.link(
            &self.change.resource,
            format!("move{}.sock", self.change.epoch),
        )?;
        // Both copies must have the same size, and the guest may not have seen a recent resize.
        let orders = self
            .host
            .records
            .get(&self.new_disk())
            .and_then(|record| record.orders.disk);
        if let Some(volume) = orders.and_then(|orders| orders.disk.volume) {
            self.grow(volume.size).await?;
        }
        let source = self.vm.served().remove(&self.old_number()?);
        let source =
            source.ok_or_else(|| Trouble::Senseless("the VM has no such disk".to_owned()))?;
        let (mut monitor, mut turn) = self.monitor().await?;
        mirror
            .start(&mut monitor, &source, &target, bandwidth)
            .await?;
        loop {
            match mirror.advance(&mut monitor).await? {
                Status::Copying(done, total) => progress(done, total),
                Status::Identical => return Ok(()),
                Status::Failed(why) => {
                    return Err(Trouble::Senseless(format!("the copy failed: {why}")));
                }
            }
            drop((monitor, turn));
            sleep(limits::DEVICE_POLL).await;
            (monitor, turn) = self.monitor().await?;
        }
    }

    async fn end_copy(self, switch: bool) -> Result<(), Trouble> {
        let number = self.old_number()?;
        let mirror = Mirror::new(number, self.change.epoch);
        let (mut monitor, _turn) = self.monitor().await?;
        if !switch {
            mirror.cancel(&mut monitor).await?;
        } else if !mirror.switch(&mut monitor).await?
            && Device::Disk(number).is_present(&mut monitor).await?
        {
            // Any further write would go to the copy that no longer counts.
            tracing::error!(place = %self.vm.place, "QEMU did not switch to the moved disk; restarting the VM");
            return self.vm.kill_processes(self.host).await;
        }
        if !is_paused(self.host, self.vm.place)
            && monitor.ask(&QueryStatus {}).await?.status == RunState::Paused
        {
            monitor.go_on().await?;
        }
        mirror.delete_node(&mut monitor, !switch).await?;
        if switch {
            // The health check reads the disk's size from this socket.
            self.link(&self.change.resource, disk_socket(number))?;
        }
        Ok(())
    }
}
