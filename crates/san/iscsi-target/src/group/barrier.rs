//! The other gateways as a barrier participant. They have commands that the owner has not seen, such as writes that
//! wait for their data, and a reset or PREEMPT AND ABORT must end those too.

use std::pin::Pin;
use std::sync::Arc;

use lun::gate::Grant;
use lun::{Abort, BarrierRequest, Participant};
use tokio::sync::oneshot;

use super::calls::{Call, Unsent, call};
use crate::control::Shared;

#[derive(Debug)]
pub(crate) struct Peers(pub(crate) Arc<Shared>);

impl Participant for Peers {
    fn submit(
        &self,
        request: Arc<BarrierRequest>,
        done: oneshot::Sender<()>,
    ) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        let owned = request
            .unit
            .shared
            .as_ref()
            .filter(|_| request.unit.disk().is_some());
        match (&request.abort, owned.zip(self.0.group.load_full())) {
            (Abort::None, _) | (_, None) => drop(done.send(())),
            (abort, Some((shared, group))) => {
                let nexuses = if let Abort::Nexuses(nexuses) = abort {
                    Some(nexuses.clone())
                } else {
                    None
                };
                let abort = Call::Abort(Unsent {
                    lun: shared.id.clone(),
                    nexuses,
                    cleared_by: request.cleared_by.clone(),
                });
                boxed::spawn(async move {
                    for gateway in group.running_peers() {
                        let called = tokio::time::timeout(
                            gateway::limits::SILENCE,
                            call(&group, gateway, &abort),
                        )
                        .await;
                        if !matches!(called, Ok(Ok(_))) {
                            // A gateway that has lost its link never forwards its older commands.
                            group.disconnect(gateway).await;
                        }
                    }
                    let _ = done.send(());
                });
            }
        }
        Box::pin(std::future::ready(()))
    }

    fn grant(&self, grant: Grant) -> Result<(), Grant> {
        Err(grant)
    }
}
