//! Shares a VM's memory with its attach processes, and switches its disks to vhost-user.

use std::path::PathBuf;
use std::process::Command;
use std::{fs, io};

use cluster::machine::Drive;
use command_fds::{CommandFdExt, FdMapping};
use qmp::command::Quit;
use vm::{Monitor, MonitorError, disk_path};

use super::devices::disk_socket;
use super::{Guest, unusable};
use crate::host::Shared;
use crate::{Trouble, log};

impl Guest<'_> {
    /// Creates the guest's shared memory, and passes it to QEMU.
    pub(super) fn pass_memory(self, qemu: &mut Command) -> Result<(), Trouble> {
        let passed = disk_path::create_memory(self.machine, self.user()).and_then(|parent_fd| {
            let child_fd = vm::setup::MEMORY_FD;
            let mapped = qemu.fd_mappings(vec![FdMapping {
                parent_fd,
                child_fd,
            }]);
            mapped.map(drop).map_err(io::Error::other)
        });
        passed.map_err(|error| {
            Trouble::Senseless(format!("cannot create the VM's shared memory: {error}"))
        })
    }

    /// Switches the disks that can use vhost-user. A disk that fails to switch keeps working on NBD.
    ///
    /// This node must own the disks, because a switch flushes them. The guest must have all its memory, because post-copy
    /// cannot hold back the attach process at a missing page.
    pub(crate) async fn use_vhost_user(self, host: &Shared, monitor: &mut Monitor) {
        if let Err(error) = Box::pin(self.switch_disks(host, monitor)).await {
            let text = format!("cannot switch a disk to vhost-user, so it stays on NBD: {error}");
            tracing::warn!(place = %self.place, "{text}");
            log::add(&host.log(self.place), &text);
        }
    }

    async fn switch_disks(self, host: &Shared, monitor: &mut Monitor) -> Result<(), Trouble> {
        let export = |resource: &str| self.export(resource);
        let mut ready = Vec::new();
        for (drive, _) in disk_path::switchable(monitor, self.machine, export).await? {
            if let Some(socket) = self.vhost_user_socket(host, drive)?
                && self.responds(host, drive).await
            {
                ready.push((drive, socket));
            }
        }
        let mut result = Ok(());
        for (drive, socket) in ready {
            // The lock excludes device changes, so query the nodes again.
            let _turn = host.asking.acquire(self.place).await?;
            let nodes = disk_path::switchable(monitor, self.machine, export).await?;
            if let Some((_, node)) = nodes.iter().find(|(other, _)| other.number == drive.number) {
                let name = format!("vhost{}.sock", drive.number);
                let link = self.directory(host).join(&name);
                // If an earlier link remains, the new one fails and reports it.
                let _ = fs::remove_file(&link);
                let shared = self.user().share_socket(&socket, &link);
                shared.map_err(|error| unusable(&socket, &error))?;
                match disk_path::use_vhost_user(monitor, node, &name).await {
                    Err(refusal @ MonitorError::Refused { .. }) => result = Err(refusal.into()),
                    other => other?,
                }
            }
        }
        result
    }

    /// The attach process of an earlier release has no such socket.
    fn vhost_user_socket(self, host: &Shared, drive: &Drive) -> Result<Option<PathBuf>, Trouble> {
        let nbd = host.records.device(self.place, &drive.on)?;
        Ok(Some(nbd.with_file_name(attach::VHOST_USER_SOCKET)).filter(|socket| socket.exists()))
    }

    async fn responds(self, host: &Shared, drive: &Drive) -> bool {
        let socket = self.directory(host).join(disk_socket(drive.number));
        !host.disks.stall(self.place) && disk_path::responds(&socket, &self.export(&drive.on)).await
    }

    /// Resumes a guest that a failed request has paused. Its disks return to NBD until the next thorough health check,
    /// because only NBD can use a buffer outside the guest's RAM, such as in its video memory.
    pub(super) async fn retry_request(
        self,
        host: &Shared,
        monitor: &mut Monitor,
    ) -> Result<(), Trouble> {
        // The health check of a failed disk reports it.
        if self.check_disks(host).await.is_err() {
            return Ok(());
        }
        Box::pin(self.refuse_unsafe_retry(host, monitor)).await?;
        if let Err(error) = Box::pin(self.use_nbd(host, monitor)).await {
            tracing::debug!(place = %self.place, %error, "cannot return a disk to NBD");
        }
        Ok(monitor.go_on().await?)
    }

    /// The attach process of an earlier release reports lost writes with one failed flush, so a retry would hide them.
    async fn refuse_unsafe_retry(
        self,
        host: &Shared,
        monitor: &mut Monitor,
    ) -> Result<(), Trouble> {
        let served = self.served();
        for drive in &self.machine.drives {
            if served.contains_key(&drive.number)
                && self.vhost_user_socket(host, drive)?.is_none()
                && disk_path::has_failed(monitor, drive.number).await?
            {
                // A shutdown would let the guest run again. QEMU may exit before it answers.
                let _ = monitor.ask(&Quit {}).await;
                let said = format!(
                    "a request to disk {} failed, so the SAN may have lost writes",
                    drive.on
                );
                return Err(Trouble::Gone { said });
            }
        }
        Ok(())
    }

    async fn use_nbd(self, host: &Shared, monitor: &mut Monitor) -> Result<(), Trouble> {
        let served = self.served();
        for drive in &self.machine.drives {
            if let Some(disk) = served.get(&drive.number)
                && disk_path::is_on_vhost_user(monitor, drive).await?
                && self.responds(host, drive).await
            {
                let _turn = host.asking.acquire(self.place).await?;
                disk_path::use_nbd(monitor, drive.number, disk).await?;
            }
        }
        Ok(())
    }
}
