//! Takes an RBD image out of service on all gateways, before a restore gives its device another image.
//!
//! A gateway with outdated settings would otherwise serve the old image under the same identity. The mark is stored
//! first, and each gateway reads it after locking the image. So once the lock is free, no gateway serves the image again.

use std::time::Duration;

use disk::Beside;
use gateway::RETIRED;
use lun::LogicalUnit;
use san_config::{AccessState, Backing, Device};
use tokio::time::{Instant, interval};

use super::Request;
use crate::service::Service;
use crate::snapshot::error::{ErrorKind, Result, refuse};
use crate::snapshot::on_thread;

/// Time for the owner to close a retired image, including a takeover from a dead owner.
const CLOSE_TIME_MAX: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(200);

impl Service {
    /// Checks that no other gateway has a session with a device, and that nothing uses its snapshots.
    ///
    /// # Errors
    /// The device is in use.
    #[boxed::future]
    pub async fn check_rbd_unused(&self, device: &str) -> Result<()> {
        self.check_no_snapshot_work(&*self.unit(device)?, "replace its image")?;
        match self.peer_login(device).await {
            Some(reason) => refuse(
                ErrorKind::InUse,
                format!("cannot restore device {device}: {reason}"),
            ),
            None => Ok(()),
        }
    }

    /// Retires a device's image, and waits until it is closed. Call [`Self::end_retirement`] afterwards, also after an error.
    ///
    /// # Errors
    /// The image is still in use.
    #[boxed::future]
    pub async fn retire_rbd(&self, device: &Device) -> Result<()> {
        let (service, old, name) = (self.clone(), device.clone(), &device.name);
        let image = on_thread(move || {
            let Some((pool, object, image)) = service.locate(&old)? else {
                return Ok(None);
            };
            pool.update_map(
                &object,
                &[],
                &[(RETIRED.to_owned(), old.name.into_bytes())],
                &[],
            )?;
            Ok(image)
        });
        let (image, start, mut polls) = (image.await?, Instant::now(), interval(POLL));
        loop {
            polls.tick().await;
            let error = match self.close_rbd(name, image.clone()).await {
                // An initiator may have logged in and read the old data before the image closed.
                Ok(()) => return self.check_rbd_unused(name).await,
                Err(error) => error,
            };
            if start.elapsed() > CLOSE_TIME_MAX {
                return Err(error);
            }
        }
    }

    /// Succeeds if the image is closed. Otherwise asks its owner to close it.
    async fn close_rbd(&self, device: &str, image: Option<ceph::Image>) -> Result<()> {
        let luns = self.gateways().unwrap_or_default().luns;
        if luns.iter().any(|lun| {
            lun.device == device
                && matches!(
                    lun.path,
                    AccessState::ActiveOptimized | AccessState::ActiveNonOptimized
                )
        }) {
            self.ask_owner::<()>(device, Request::Close).await?;
            return refuse(
                ErrorKind::Busy,
                format!(
                    "the owner of device {device} has not closed it; check `sanctum gateway status`"
                ),
            );
        }
        let Some(image) = image else { return Ok(()) };
        on_thread(move || match image.lock_owner()? {
            Some(owner) => Err(ceph::Error::Locked {
                image: image.to_string(),
                owner,
            }
            .into()),
            None => Ok(()),
        })
        .await
    }

    /// Serves [`Request::Close`].
    pub(super) fn close_retired(&self, unit: &LogicalUnit) -> Result<()> {
        self.check_no_snapshot_work(unit, "replace its image")?;
        if let Some(shared) = &unit.shared {
            shared.set_failed(true);
        }
        Ok(())
    }

    /// Gives a `replaced` image a new identity, so that another device can use it. Returns any other image to service. Blocks.
    ///
    /// # Errors
    /// Ceph fails.
    pub fn end_retirement(&self, old: &Device, replaced: bool) -> Result<()> {
        let Some((pool, object, _)) = self.locate(old)? else {
            return Ok(());
        };
        if !replaced {
            pool.update_map(&object, &[], &[], &[RETIRED.to_owned()])?;
        } else if let Some(stored) = pool.read_map(&object)?.remove("state")
            && let Ok(state) = serde_json::from_slice::<Beside>(&stored)
        {
            let Beside { serial, naa, .. } = Beside::generate().map_err(disk::DeviceError::from)?;
            let renewed = serde_json::json!(Beside {
                serial,
                naa,
                ..state
            })
            .to_string()
            .into_bytes();
            pool.update_map(
                &object,
                &[("state".to_owned(), stored)],
                &[("state".to_owned(), renewed)],
                &[],
            )?;
        }
        Ok(())
    }

    /// Returns a retired image to service, after an administrator has created its former device again. Blocks.
    ///
    /// # Errors
    /// Ceph fails.
    pub fn adopt_retired(pool: &ceph::Pool, image_id: &str, device: &str) -> Result<()> {
        let object = ceph::lun_object(image_id);
        if pool.read_map(&object)?.contains_key(RETIRED) {
            pool.update_map(
                &object,
                &[(RETIRED.to_owned(), device.into())],
                &[],
                &[RETIRED.to_owned()],
            )?;
        }
        Ok(())
    }

    /// The pool and the name of a device's state object, and its image unless that is lost. Blocks.
    fn locate(&self, device: &Device) -> Result<Option<(ceph::Pool, String, Option<ceph::Image>)>> {
        let Backing::Rbd {
            pool, image, id, ..
        } = &device.backing
        else {
            return Ok(None);
        };
        let pool = match self.ceph()?.pool(pool) {
            Err(ceph::Error::NoPool { .. }) => return Ok(None),
            pool => pool?,
        };
        let image = match pool.open_image(image, false) {
            Err(ceph::Error::NoImage { .. }) => None,
            image => Some(image?),
        };
        let found = image.as_ref().map(ceph::Image::id).transpose()?;
        let id = id.as_ref().or(found.as_ref());
        Ok(id.map(|id| {
            (
                pool,
                ceph::lun_object(id),
                image.filter(|_| found.as_ref() == Some(id)),
            )
        }))
    }
}
