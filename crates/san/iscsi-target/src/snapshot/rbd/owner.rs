//! Serves snapshot requests on the gateway that owns a device.

use std::sync::Arc;

use lun::LogicalUnit;
use lun::snapshot::rbd::Owner;
use serde_json::{Value, json};

use super::{Request, Response, decode};
use crate::service::Service;
use crate::snapshot::error::{Result, busy};
use crate::snapshot::on_thread;

impl Service {
    pub(crate) async fn serve_snapshot_request(&self, device: &str, request: Value) -> Value {
        let result = Box::pin(self.serve_snapshot(device, request)).await;
        let catalogue = self
            .unit(device)
            .ok()
            .map(|unit| unit.snapshots.catalogue());
        json!(Response { result, catalogue })
    }

    async fn serve_snapshot(&self, device: &str, request: Value) -> Result<Value> {
        let unit = self.unit(device)?;
        match decode(request)? {
            Request::Refresh => {
                self.update_as_owner(&unit, |owner| Ok(owner.check_snapshots()?))
                    .await?
            }
            Request::Change(change) => {
                self.update_as_owner(&unit, |owner| Ok(owner.apply(change)?))
                    .await?
            }
            Request::PrepareRemoval => {
                let is_pooled = self.config().pool_of(device).is_some();
                self.update_as_owner(&unit, move |owner| Ok(owner.prepare_removal(is_pooled)?))
                    .await?
            }
            Request::Close => self.close_retired(&unit)?,
            Request::Cut(id) => self.cut_and_pause(device, id).await?,
            Request::Resume(id) => self.end_pause(device, id)?,
            Request::StartRollback(name) => {
                return Ok(json!(self.start_rollback(&unit, name, None).await?));
            }
            Request::StartFencedRollback(name, epoch) => {
                return Ok(json!(self.start_rollback(&unit, name, Some(epoch)).await?));
            }
            Request::RollbackProgress => return Ok(json!(self.rollback_progress(&unit)?)),
        }
        Ok(Value::Null)
    }

    /// Runs blocking work with the locked image.
    pub(in crate::snapshot) async fn as_owner(
        &self,
        unit: &Arc<LogicalUnit>,
        work: impl FnOnce(&Owner<'_>) -> Result<()> + Send + 'static,
    ) -> Result<()> {
        let Some(image) = self.owned_image(&unit.name) else {
            return busy(&unit.name, "it is moving to another gateway");
        };
        let unit = Arc::clone(unit);
        on_thread(move || work(&Owner { unit: &unit, image })).await
    }

    /// Also cleans up. The next update repeats a cleanup that fails.
    async fn update_as_owner(
        &self,
        unit: &Arc<LogicalUnit>,
        work: impl FnOnce(&Owner<'_>) -> Result<()> + Send + 'static,
    ) -> Result<()> {
        let _owner = self.keep_owner(&unit.name).await?;
        let update = |owner: &Owner<'_>| {
            work(owner)?;
            if let Err(error) = owner.clean_up() {
                tracing::warn!(device = %owner.unit.name, %error, "cannot delete unused RBD snapshots");
            }
            Ok(())
        };
        self.as_owner(unit, update).await
    }

    /// Continues the work of the previous owner.
    pub(crate) fn rbd_opened(&self, unit: &Arc<LogicalUnit>) {
        // An adopted image must be deletable when its pool fills up. A deletion repeats this and reports a failure.
        let (service, name) = (self.clone(), unit.name.clone());
        boxed::spawn(on_thread(move || {
            Ok(service.pool_and_image(&name)?.0.create_trash()?)
        }));
        if unit.snapshots.has_rbd_snapshots() && self.resume_rollback(unit).is_none() {
            boxed::spawn(self.ask_owner::<()>(&unit.name, Request::Refresh));
        }
    }
}
