//! Creates the RBD image of a new device, from a snapshot or a backup.

use ceph::Pool;
use disk::{Beside, Key, RbdWriter};
use lun::snapshot::rbd::snapshot_name;
use lun::tracking::CheckpointId;
use san_config::{Backing, Device};

use crate::service::Service;
use crate::snapshot::error::{ErrorKind, Result, refuse};
use crate::snapshot::{Cloned, NewClone, on_thread};

impl Service {
    /// Creates a copy-on-write clone in the source's pool.
    pub(in crate::snapshot) async fn clone_rbd_snapshot(
        &self,
        device: &str,
        name: &str,
        new: NewClone,
    ) -> Result<Cloned> {
        let (snapshot, lease) = self.lease(device, name).await?;
        let (service, unit, id) = (self.clone(), self.unit(device)?, lease.id);
        let cloned = on_thread(move || {
            let (mut source, key) = service.device_and_key(&unit)?;
            let (pool, parent) = service.pool_and_image(&unit.name)?;
            create(&pool, &new.name, key.as_ref(), |partial| {
                Ok(pool.clone_image(&parent, &snapshot_name(id), partial)?)
            })?;
            if let Backing::Rbd {
                image,
                size,
                read_only,
                ..
            } = &mut source.backing
            {
                (*image, *size, *read_only) = (new.name.clone(), snapshot.size, new.read_only);
            }
            let device = Device {
                name: new.name,
                serial: None,
                naa: None,
                ..source
            };
            Ok(Cloned { device, file: None })
        })
        .await;
        lease.end().await;
        cloned
    }

    /// Creates an RBD image with the contents that `fill` writes. With a key, the contents are encrypted. Blocks.
    ///
    /// # Errors
    /// The name is taken, Ceph fails, or `fill` returns false. The image does not exist then.
    pub fn write_rbd_image(
        &self,
        pool: &str,
        name: &str,
        size: u64,
        key: Option<&Key>,
        fill: impl FnOnce(&RbdWriter) -> bool,
    ) -> Result<()> {
        let pool = self.ceph()?.pool(pool)?;
        create(&pool, name, key, |partial| {
            pool.create_image(partial, size)?;
            let image = pool.open_image(partial, false)?;
            image.lock()?;
            let filled = fill(&RbdWriter::new(image.clone(), size, key));
            image.unlock()?;
            if !filled {
                return refuse(
                    ErrorKind::Cancelled,
                    format!("the creation of RBD image {name} was canceled"),
                );
            }
            Ok(())
        })
    }
}

/// Has `write` create an image under a temporary name, records its key, and gives it its final name. Blocks.
fn create(
    pool: &Pool,
    name: &str,
    key: Option<&Key>,
    write: impl FnOnce(&str) -> Result<()>,
) -> Result<()> {
    if let Ok(image) = pool.open_image(name, true) {
        return Err(ceph::Error::ImageExists {
            image: image.to_string(),
        }
        .into());
    }
    let partial = format!("{name}.partial-{:.8}", CheckpointId::random().to_string());
    let created = write(&partial).and_then(|()| {
        if let Some(key) = key {
            let state = Beside {
                key_check: Some(key.check()),
                ..Beside::generate().map_err(disk::DeviceError::from)?
            };
            gateway::init_state(pool, &pool.open_image(&partial, true)?.id()?, &state)
                .map_err(crate::ServiceError::from)?;
        }
        Ok(pool.rename_image(&partial, name)?)
    });
    if created.is_err()
        && let Err(error) = pool.remove_image(&partial)
        && !matches!(error, ceph::Error::NoImage { .. })
    {
        tracing::warn!(image = partial, %error, "cannot delete an incomplete RBD image; use `rbd rm`");
    }
    created
}
