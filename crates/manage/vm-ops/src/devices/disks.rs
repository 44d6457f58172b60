//! Adds, removes, grows and moves the disks of a VM.

use api::vm_devices::{AddVmDisk, LimitVmDisk, MoveVmDisk};
use api::{Code, Problem, Result, problem};
use cluster::Command;
use cluster::devices::{Edit, Phase, Step};
use cluster::machine::Bus;
use cluster::model::Disk;
use cluster::pool::Lock;
use peer_api::volumes::Volumes;

use super::{CANCELED, Vm};
use crate::disk_copy::{cancelable, report};
use crate::operation::{NewDisk, Operation};
use crate::{San, database, look};

impl Vm {
    pub(crate) async fn add_disk(self, new: AddVmDisk) -> Result<String> {
        let AddVmDisk {
            disk,
            size,
            pool,
            bus,
        } = new;
        if let Some(size) = size.filter(|size| *size < 1 << 20) {
            let what = format!("a disk of {size} bytes is too small: the minimum is 1 MiB");
            return Err(Problem::new(Code::InvalidRequest, what)
                .next("give the size with a unit, such as 40G"));
        }
        if let (None, Some(disk)) = (size, &disk)
            && !look(&self.node, |state| state.disks.contains_key(disk))
        {
            return Err(
                problem!(NotFound, "cluster disk {disk} does not exist").next(
                    "create a disk with `--size`, or import an image file with `sanctum vm import`",
                ),
            );
        }
        if size.is_none() && (disk.is_none() || pool.is_some()) {
            let what = "give the name of an existing cluster disk, or the size of a new disk";
            return Err(Problem::new(Code::InvalidRequest, what));
        }
        let emulated = [Bus::Sata, Bus::Ide]
            .into_iter()
            .find(|bus| self.machine.uses(*bus) && !self.machine.uses(Bus::Virtio));
        let default = emulated
            .filter(|_| self.standing.at.is_none())
            .unwrap_or_default();
        let (number, bus) = (self.free_drive(), bus.unwrap_or(default));
        let hint = if emulated.is_some() && bus == Bus::Virtio {
            "; the guest needs a virtio driver"
        } else {
            ""
        };
        let disk = disk.unwrap_or_else(|| self.free_name(&format!("{}-disk{number}", self.name)));
        let edit = Edit::AddDisk(number, bus, disk.clone());
        let done = format!(
            "added disk {disk} to VM {} as drive {number}{hint}",
            self.name
        );
        let Some(size) = size else {
            return self.change(edit).await.map(|()| done);
        };
        self.add_new_disk(edit, disk, size, pool.as_deref())
            .await
            .map(|()| done)
    }

    /// Creates the disk that `edit` adds, and deletes it again if the change fails.
    #[boxed::future]
    pub(super) async fn add_new_disk(
        &self,
        edit: Edit,
        disk: String,
        size: u64,
        pool: Option<&str>,
    ) -> Result<()> {
        self.check(&edit)?;
        let pool = database::choose(&self.node, pool)?;
        let what = format!("add a disk to VM {}", self.name);
        let mut operation =
            Operation::begin(&self.node, &what, Lock::Role(self.name.clone())).await?;
        self.create(&mut operation, &pool, &disk, size).await?;
        operation
            .commit(vec![self.command(Step::Begin(edit))], &self.running)
            .await?;
        let added = self.follow().await;
        if added.is_err() {
            // This is refused if the VM has the disk after all.
            let _ = database::ask(&self.node, Command::DeleteDisk { name: disk }).await;
        }
        added
    }

    pub(crate) async fn limit_disk(self, disk: String, new: LimitVmDisk) -> Result<String> {
        let disk = self.disk_name(disk);
        let drive = self.standing.role.drive_with(&disk);
        let mut limits = drive
            .ok_or_else(|| self.lacks(&format!("drive with disk {disk}")))?
            .limits;
        limits.iops = new.iops.unwrap_or(limits.iops);
        limits.bandwidth = new.bandwidth.unwrap_or(limits.bandwidth);
        let done = format!("set disk {disk} of VM {} to {limits}", self.name);
        self.change(Edit::LimitDisk(disk, limits))
            .await
            .map(|()| done)
    }

    pub(crate) async fn remove_disk(self, disk: String) -> Result<String> {
        let disk = self.disk_name(disk);
        self.standing
            .role
            .drive_with(&disk)
            .ok_or_else(|| self.lacks(&format!("drive with disk {disk}")))?;
        self.change(Edit::RemoveDisk(disk.clone())).await?;
        Ok(format!(
            "removed disk {disk} from VM {}; it remains a cluster disk",
            self.name
        ))
    }

    pub(crate) async fn resize_disk(self, disk: String, size: u64) -> Result<String> {
        let disk = self.disk_name(disk);
        self.disk(&disk)?;
        self.check(&Edit::GrowDisk {
            disk: disk.clone(),
            size,
        })?;
        let running = self.standing.at.is_none().then_some(&self.running);
        crate::disks::grow(&self.node, &disk, size, running).await?;
        let size = look(&self.node, |state| database::volume_of(state, &disk))?.size;
        let shown = user_text::size::show(size);
        let done = format!("resized disk {disk} of VM {} to {}", self.name, shown);
        self.change(Edit::GrowDisk { disk, size })
            .await
            .map(|()| done)
    }

    pub(crate) async fn move_disk(self, disk: String, request: MoveVmDisk) -> Result<String> {
        let disk = self.disk_name(disk);
        let pool = database::choose(&self.node, Some(&request.pool))?;
        let [to, old_name] =
            ["new", "old"].map(|suffix| self.free_name(&format!("{disk}-{suffix}")));
        let copied = self.standing.at.is_none();
        let bandwidth = request.bandwidth.unwrap_or(0);
        let edit = Edit::MoveDisk {
            disk: disk.clone(),
            to: to.clone(),
            old_name: old_name.clone(),
            copied,
            bandwidth,
        };
        self.disk(&disk)?;
        self.check(&edit)?;
        let what = format!("move disk {disk}");
        let lock = if copied { Lock::Stopped } else { Lock::Role };
        let mut operation = Operation::begin(&self.node, &what, lock(self.name.clone())).await?;
        look(&self.node, |state| state.check_rollback(&self.name, &what))
            .map_err(database::refusal)?;
        let (source, size) = self.movable(&disk, &pool).await?;
        for target in self.create(&mut operation, &pool, &to, size).await? {
            if copied {
                let progress = report(&self.running, 0, size, size);
                let epoch = operation.epoch();
                let copy = self.node.copy(&source, &target, epoch, &progress);
                cancelable(&self.running, copy).await?;
            }
        }
        operation
            .commit(vec![self.command(Step::Begin(edit))], &self.running)
            .await?;
        self.follow().await?;
        let warning = self
            .backup_warning(&source, &pool)
            .await
            .unwrap_or_default();
        let done = format!(
            "moved disk {disk} of VM {} to pool {pool}{warning}",
            self.name
        );
        let why = match (&source.volume, request.keep_source) {
            (None, _) => "its LUN is not in a pool".to_owned(),
            (_, true) => "requested".to_owned(),
            _ => match self.delete_old_copy(&old_name, &source).await {
                Ok(()) => return Ok(done),
                Err(problem) => problem.what,
            },
        };
        Ok(format!(
            "{done}; the old copy is kept as cluster disk {old_name} ({why}). Run `sanctum cluster backup`, because earlier \
             backups of the cluster name the old copy"
        ))
    }

    pub(crate) async fn cancel_move(mut self) -> Result<String> {
        let change = self.standing.changing().filter(|change| {
            change.phase == Phase::Applying && matches!(change.edit, Edit::MoveDisk { .. })
        });
        self.id = change
            .ok_or_else(|| self.lacks("live disk move in progress"))?
            .id
            .clone();
        database::ask(&self.node, self.command(Step::Abort(CANCELED.to_owned()))).await?;
        match self.follow().await {
            Err(problem) if problem.code != Code::Cancelled => Err(problem),
            _ => Ok(format!("canceled the disk move of VM {}", self.name)),
        }
    }

    /// A disk that can move to this pool, and its size.
    async fn movable(&self, name: &str, pool: &str) -> Result<(Disk, u64)> {
        let disk = self.disk(name)?;
        let why = if disk.is_iso() {
            "it is in the ISO library. Upload the image to the other pool instead"
        } else if disk
            .volume
            .as_ref()
            .is_some_and(|volume| volume.pool == pool)
        {
            "it is already in that pool"
        } else if look(&self.node, |state| state.roles_of_disk(name).count()) > 1 {
            "other VMs share it. Remove it from them first"
        } else if let Some(size) = self.node.disk_size(name).await {
            return Ok((disk, size));
        } else {
            "this node cannot reach it. Check `sanctum cluster status`"
        };
        Err(problem!(
            Refused,
            "cannot move disk {name} to pool {pool}: {why}"
        ))
    }

    async fn delete_old_copy(&self, name: &str, source: &Disk) -> Result<()> {
        if !crate::backups::snapshots::of_disk(&self.node, name)
            .await?
            .is_empty()
        {
            let what = "it has snapshots; the VM can no longer be rolled back to them";
            return Err(Problem::new(Code::InUse, what));
        }
        if look(&self.node, |state| {
            state
                .disks
                .get(name)
                .is_some_and(|disk| disk.identity == source.identity)
        }) {
            let name = name.to_owned();
            database::ask(&self.node, Command::DeleteDisk { name }).await?;
        }
        Ok(())
    }

    /// A warning if the new pool lacks a backup repository of the old one.
    async fn backup_warning(&self, source: &Disk, pool: &str) -> Option<String> {
        let old = San::of(&self.node, &source.volume.as_ref()?.pool)
            .status()
            .await
            .ok()?;
        let new = San::of(&self.node, pool).status().await.ok()?;
        let lost = old
            .repositories
            .iter()
            .find(|name| !new.repositories.contains(name))?;
        Some(format!(
            "; backups to {lost} fail until the SAN grants it to this pool with `sanctum pool set --repository`"
        ))
    }

    /// Resolves a drive number. The name of one of the VM's disks takes precedence.
    fn disk_name(&self, typed: String) -> String {
        let drive = typed
            .parse()
            .ok()
            .and_then(|number| self.machine.drive(number));
        let name = drive.and_then(|drive| self.standing.role.cluster_disk(&drive.on));
        name.filter(|_| self.disk(&typed).is_err())
            .map_or(typed, ToOwned::to_owned)
    }

    /// A cluster disk that the VM has now.
    fn disk(&self, name: &str) -> Result<Disk> {
        let disk = look(&self.node, |state| {
            let role = &state.roles.get(&self.name)?.role;
            role.machine()?
                .disks()
                .find(|resource| role.cluster_disk(resource) == Some(name))?;
            state.disks.get(name).cloned()
        });
        disk.ok_or_else(|| self.lacks(&format!("disk {name}")))
    }

    pub(super) fn free_name(&self, stem: &str) -> String {
        look(&self.node, |state| database::free_name(state, stem))
    }

    async fn create(
        &self,
        operation: &mut Operation,
        pool: &str,
        name: &str,
        size: u64,
    ) -> Result<Vec<Disk>> {
        let (group, disks) = (&self.machine.identity, vec![NewDisk::blank(name, size)]);
        operation.create(pool, group, disks, &self.running).await
    }
}
