//! Snapshots of RBD devices, on any gateway.
//!
//! Changes go to the device's owner as a [`Request`]. The response carries the catalogue, so the caller sees its own
//! change at once. Exports, backups and clones read directly from Ceph under a [`Lease`].

mod create;
mod image;
pub(super) mod inspect;
mod lease;
mod owner;
mod retire;
mod rollback;

use std::pin::Pin;

use lun::snapshot::Catalogue;
use lun::snapshot::rbd::Change;
use lun::tracking::CheckpointId;
use san_config::Backing;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

pub(super) use self::create::Pauses;
pub use self::lease::Lease;
use super::error::{ErrorKind, Result, refuse};
use crate::service::Service;

/// A request to the owner of a device.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Request {
    /// Checks the snapshots, and fetches the catalogue.
    Refresh,
    Change(Change),
    /// Pauses I/O and creates the RBD snapshot.
    Cut(CheckpointId),
    /// Ends the pause of a cut. Fails if the pause has ended already.
    Resume(CheckpointId),
    /// Returns the safety snapshot as soon as the rollback is recorded.
    StartRollback(String),
    /// The same for a cluster that has fenced the device at this epoch.
    StartFencedRollback(String, u32),
    /// Returns the done and total bytes, or nothing after the end.
    RollbackProgress,
    PrepareRemoval,
    /// Closes a retired image.
    Close,
}

#[derive(Deserialize, Serialize)]
struct Response {
    result: Result<Value>,
    catalogue: Option<Catalogue>,
}

fn decode<T: DeserializeOwned>(value: Value) -> Result<T> {
    serde_json::from_value(value).or_else(|error| {
        let message = format!("invalid snapshot message from another gateway ({error}); run the same release on all gateways");
        refuse(ErrorKind::Failed, message)
    })
}

impl Service {
    pub(super) fn is_rbd(&self, device: &str) -> bool {
        self.config()
            .device(device)
            .is_some_and(|device| device.backing.is_rbd())
    }

    /// The pool and the image name of an RBD device. Blocks.
    pub(super) fn pool_and_image(&self, device: &str) -> Result<(ceph::Pool, String)> {
        match self.config().device(device).map(|device| &device.backing) {
            Some(Backing::Rbd { pool, image, .. }) => Ok((self.ceph()?.pool(pool)?, image.clone())),
            _ => refuse(
                ErrorKind::NotFound,
                format!("device {device} does not exist"),
            ),
        }
    }

    /// Repositories belong to one gateway, so two gateways can use the same name.
    pub(super) fn rbd_holder(&self, repository: &str) -> String {
        let config = self.config();
        format!(
            "{}/{repository}",
            config.ceph.as_ref().map_or("", |ceph| &ceph.name)
        )
    }

    /// The future is boxed because the owner's side calls methods that also send requests.
    pub(super) fn ask_owner<T: DeserializeOwned>(
        &self,
        device: &str,
        request: Request,
    ) -> Pin<Box<dyn Future<Output = Result<T>> + Send>> {
        let (service, device) = (self.clone(), device.to_owned());
        Box::pin(async move {
            let unit = service.unit(&device)?;
            let response: Response =
                decode(service.snapshot_on_owner(&device, json!(request)).await?)?;
            if let Some(catalogue) = response.catalogue {
                unit.snapshots.mirror(catalogue);
            }
            decode(response.result?)
        })
    }

    pub(super) async fn change_rbd(&self, device: &str, change: Change) -> Result<()> {
        self.ask_owner(device, Request::Change(change)).await
    }

    /// Deletes the unnamed snapshots of an RBD device, so that its image can be deleted.
    ///
    /// # Errors
    /// [`ErrorKind::InUse`] if the image has other snapshots, or has clones and is not a pool disk.
    #[boxed::future]
    pub async fn prepare_image_removal(&self, device: &str) -> Result<()> {
        let (service, name) = (self.clone(), device.to_owned());
        super::on_thread(move || Ok(service.pool_and_image(&name)?.0.create_trash()?)).await?;
        self.ask_owner(device, Request::PrepareRemoval).await
    }
}
