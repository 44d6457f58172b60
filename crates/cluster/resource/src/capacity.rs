//! What this host can give to virtual machines.

use std::path::Path;

use cluster::room::Capacity;
use vm::capacity::{self, Installed};
use vm::{Accelerator, trial};

use crate::host::Shared;
use crate::{Host, Trouble};

/// What was found out last, and of which QEMU.
pub(crate) type Found = Option<((Option<Installed>, Option<Vec<u32>>), Capacity)>;

impl Shared {
    /// What runs guests on this host, and the groups that QEMU needs for that. KVM is tested once, when it is usable.
    pub(crate) async fn accelerator(
        &self,
        qemu: &Path,
    ) -> Result<(Accelerator, Vec<u32>), Trouble> {
        let Some(groups) = trial::kvm_groups() else {
            tracing::info!(
                "/dev/kvm is missing or has no group of its own, so VMs run emulated without KVM"
            );
            return Ok((Accelerator::Tcg, Vec::new()));
        };
        let directory = self.directory.join("machines");
        let tried = self
            .accelerator
            .get_or_try_init(|| trial::accelerator(qemu, &directory));
        Ok(match tried.await.map_err(Trouble::Record)? {
            Accelerator::Kvm => (Accelerator::Kvm, groups),
            Accelerator::Tcg => (Accelerator::Tcg, Vec::new()),
        })
    }
}

impl Host {
    /// Finds out what this host can give to virtual machines: at the first call, and when its QEMU or `/dev/kvm` has changed.
    ///
    /// # Errors
    /// QEMU is there, and does not say what it can do.
    #[boxed::future]
    pub async fn capacity(&self) -> Result<Capacity, Trouble> {
        let installed = (capacity::installed().await, trial::kvm_groups());
        let found = &mut *self.0.capacity.lock().await;
        if let Some((last, capacity)) = found
            && *last == installed
        {
            return Ok(capacity.clone());
        }
        let capacity = match &installed.0 {
            None => capacity::of_host(None),
            Some(qemu) => {
                let (accelerator, _) = self.0.accelerator(&qemu.path).await?;
                Capacity {
                    extras: qemu.extras(accelerator).await?,
                    ..capacity::of_host(Some(capacity::ask(&qemu.path, accelerator).await?))
                }
            }
        };
        *found = Some((installed, capacity.clone()));
        Ok(capacity)
    }
}
