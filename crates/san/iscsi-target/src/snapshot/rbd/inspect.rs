//! Periodic checks and measurements of RBD images. Their read-only handles keep no image or snapshot from being deleted.

use std::collections::HashSet;

use lun::snapshot::rbd::Owner;
use san_config::Backing;

use crate::service::Service;
use crate::snapshot::error::{ErrorKind, Result};

/// The space of an RBD device, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct RbdSpace {
    /// The image's objects.
    pub used: u64,
    /// Overwritten data that snapshots keep.
    pub snapshots: u64,
}

/// A problem with the image of a served device.
#[derive(Clone, Debug)]
pub enum RbdFault {
    /// The image was deleted or renamed, or another image has its name.
    Missing,
    /// The image is smaller than the LUN.
    Shrunk,
    /// The catalogue lacks this RBD snapshot of Sanctum.
    Unrecorded(String),
    /// The reason why the image cannot be checked.
    Unknown(String),
}

impl Service {
    /// Returns the ID of the pool with an RBD device's data, and the device's fault. The owner also restores a deleted
    /// state object, and marks lost snapshots. Blocks.
    pub fn inspect_rbd(&self, device: &str) -> (Option<i64>, Option<RbdFault>) {
        let mut data_pool = None;
        let fault = self
            .find_rbd_fault(device, &mut data_pool)
            .unwrap_or_else(|error| match error.kind {
                ErrorKind::NotFound => Some(RbdFault::Missing),
                _ => Some(RbdFault::Unknown(error.message)),
            });
        (data_pool, fault)
    }

    fn find_rbd_fault(
        &self,
        device: &str,
        data_pool: &mut Option<i64>,
    ) -> Result<Option<RbdFault>> {
        let (unit, (pool, name)) = (self.unit(device)?, self.pool_and_image(device)?);
        let size = unit.published().blocks * u64::from(unit.published().block_size);
        let image = pool.open_image(&name, true)?;
        let (found, config) = (image.id()?, self.config());
        if matches!(config.device(device).map(|device| &device.backing), Some(Backing::Rbd { id: Some(id), .. }) if *id != found)
        {
            return Ok(Some(RbdFault::Missing));
        }
        *data_pool = Some(image.data_pool()?);
        if self.is_rolling_back(&unit) {
            return Ok(None);
        }
        if image.size()? < size {
            return Ok(Some(RbdFault::Shrunk));
        }
        let Some(image) = self.owned_image(device) else {
            return Ok(None);
        };
        let owner = Owner { unit: &unit, image };
        owner.restore_state()?;
        owner.check_snapshots()?;
        Ok(owner.unrecorded()?.pop().map(RbdFault::Unrecorded))
    }

    /// Measures all RBD devices. A device that cannot be measured keeps its last result. Blocks.
    pub fn measure_rbd(&self) {
        let (all, mut ids) = (&self.inner.space.rbd, HashSet::new());
        for device in self
            .config()
            .devices
            .iter()
            .filter(|device| device.backing.is_rbd())
        {
            let Ok(unit) = self.unit(&device.name) else {
                continue;
            };
            let Some(shared) = &unit.shared else { continue };
            ids.insert(shared.id.clone());
            let mut usage = all.lock().get(&shared.id).cloned().unwrap_or_default();
            let measured = self.pool_and_image(&device.name).and_then(|(pool, image)| {
                Ok(usage.measure(&pool, &image, &unit.snapshots.catalogue())?)
            });
            if let Err(error) = &measured {
                tracing::warn!(device = device.name, %error, "cannot measure the RBD image");
            }
            // The comparisons before an error need no repetition.
            if measured.is_ok() || usage.used > 0 {
                all.lock().insert(shared.id.clone(), usage);
            }
        }
        all.lock().retain(|id, _| ids.contains(id));
    }

    /// The last measurement of an RBD device. Does no I/O.
    pub fn rbd_space(&self, device: &str) -> Option<RbdSpace> {
        let unit = self.unit(device).ok()?;
        let usage = self
            .inner
            .space
            .rbd
            .lock()
            .get(&unit.shared.as_ref()?.id)?
            .clone();
        Some(RbdSpace {
            used: usage.used,
            snapshots: usage.snapshot_bytes(&unit.snapshots.catalogue()),
        })
    }
}
