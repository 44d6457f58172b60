//! What this host can give to virtual machines.

use cluster::room::Capacity;
use vm::capacity::{self, Installed};
use vm::trial;

use crate::{Host, Trouble};

/// What was found out last, and of which QEMU.
pub(crate) type Found = Option<(Option<Installed>, Capacity)>;

impl Host {
    /// Finds out what this host can give to virtual machines: at the first call, and when its QEMU is another one than before.
    ///
    /// # Errors
    /// QEMU is there, and does not say what it can do.
    pub async fn capacity(&self) -> Result<Capacity, Trouble> {
        let installed = capacity::installed().await;
        let found = &mut *self.0.capacity.lock().await;
        if let Some((last, capacity)) = found
            && *last == installed
        {
            return Ok(capacity.clone());
        }
        let qemu = match &installed {
            None => None,
            Some(Installed { path, .. }) => {
                let directory = self.0.directory.join("machines");
                let tried = self
                    .0
                    .accelerator
                    .get_or_try_init(|| trial::accelerator(path, &directory));
                let accelerator = *tried.await.map_err(Trouble::Record)?;
                Some(capacity::ask(path, accelerator).await?)
            }
        };
        let capacity = capacity::of_host(qemu);
        *found = Some((installed, capacity.clone()));
        Ok(capacity)
    }
}
