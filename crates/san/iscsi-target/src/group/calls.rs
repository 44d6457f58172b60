//! Control operations that run on a LUN's owner, or on the gateway that has a session.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use gateway::Group;
use gateway::link::{Message, Responder};
use lun::LogicalUnit;
use lun::route::{Path, gateway_of};
use scsi::epoch::{Enrolment, Refusal, Signed};
use scsi::{Nexus, Response, Status};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::timeout;

use super::wire::{self, Request};
use crate::control::Control;
use crate::limits::CALL_TIME_MAX;
use crate::message::{Farewell, ResetKind, ShardMessage};
use crate::service::{Service, ServiceError, not_switched};

#[derive(Debug, Deserialize, Serialize)]
pub(crate) enum Call {
    /// An operation on the LUN with this ID.
    Owner(String, Operation),
    /// Lists the nexuses that have a session with a target.
    Sessions(String),
    /// Ends one session with a target, or all, and waits for their commands.
    End(String, Option<Nexus>),
    Abort(Unsent),
    /// Reloads the state of the LUN with this ID.
    Reload(String),
}

/// Commands that a gateway has not forwarded yet.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Unsent {
    pub(crate) lun: String,
    /// `None` for all.
    pub(crate) nexuses: Option<Vec<Nexus>>,
    /// See [`lun::BarrierRequest::cleared_by`].
    pub(crate) cleared_by: Option<Nexus>,
}

#[derive(Debug, Deserialize, Serialize)]
pub(crate) enum Operation {
    Reset(Nexus, ResetKind),
    Enrol(String, Enrolment),
    Release(String),
    Advance(Box<Signed>),
    ClearReservations,
    Load,
    Eject,
    Snapshot(Value),
}

#[derive(Debug, Deserialize, Serialize)]
pub(super) enum Failure {
    /// The call or its response was lost.
    Lost,
    /// Running I/O did not end in time.
    Busy,
    Gate(Refusal),
    Other(String),
}

impl From<ServiceError> for Failure {
    fn from(error: ServiceError) -> Self {
        match error {
            ServiceError::Gate { refusal, .. } => Self::Gate(refusal),
            ServiceError::NotSwitched { .. } | ServiceError::Stuck { .. } => Self::Busy,
            error => Self::Other(lun::chain(&error)),
        }
    }
}

pub(super) async fn call(group: &Group, gateway: u16, call: &Call) -> Result<Value, Failure> {
    let request = wire::message(&Request::Call, serde_json::to_vec(call).unwrap_or_default());
    let response = group
        .link(gateway)
        .and_then(|link| link.request(request))
        .ok_or(Failure::Lost)?;
    match timeout(CALL_TIME_MAX, response).await {
        Ok(Ok(response)) => serde_json::from_slice(&response.data).unwrap_or(Err(Failure::Lost)),
        _ => Err(Failure::Lost),
    }
}

impl Control {
    /// Runs an operation on the gateway that owns a unit. Returns `None` if the caller must run it here.
    pub(crate) async fn on_owner(
        &self,
        unit: &Arc<LogicalUnit>,
        operation: Operation,
    ) -> Result<Option<Value>, ServiceError> {
        let (Some(shared), Some(group)) = (&unit.shared, self.shared.group.load_full()) else {
            return Ok(None);
        };
        let device = unit.name.clone();
        let gateway = match group.owner(shared).await {
            Path::Local { .. } => return Ok(None),
            Path::Remote { gateway, .. } => gateway,
            Path::None { .. } => {
                let reason = format!(
                    "device {device} is not ready: {}",
                    shared.problem().unwrap_or_default()
                );
                return Err(ServiceError::Gateway { reason });
            }
        };
        let result = call(&group, gateway, &Call::Owner(shared.id.clone(), operation)).await;
        // The status on this gateway should show the result at once.
        let _ = timeout(gateway::limits::RETRY, Box::pin(group.follow(unit))).await;
        result.map(Some).map_err(|failure| match failure {
            Failure::Lost => ServiceError::Gateway {
                reason: format!("the owner of device {device} did not respond; check whether the change took effect"),
            },
            Failure::Busy => not_switched(&device),
            Failure::Gate(refusal) => ServiceError::Gate { device, refusal },
            Failure::Other(reason) => ServiceError::Gateway { reason },
        })
    }

    /// Makes the other gateways reload a unit's state now, rather than after the next heartbeat.
    pub(crate) async fn refresh_peers(&self, unit: &LogicalUnit) {
        if let Some((shared, group)) = unit.shared.as_ref().zip(self.shared.group.load_full()) {
            let reload = Call::Reload(shared.id.clone());
            for gateway in group.running_peers() {
                let _ = timeout(gateway::limits::RETRY, call(&group, gateway, &reload)).await;
            }
        }
    }

    /// The group, if it serves this target.
    fn group_of(&self, target: &str) -> Option<Arc<Group>> {
        let is_shared = self.shared.exports.load().target(target)?.shared;
        self.shared.group.load_full().filter(|_| is_shared)
    }

    /// The nexuses that have a session with a target on other gateways; `None` if a gateway does not respond.
    pub(crate) async fn peer_sessions(&self, target: &str) -> Option<Vec<Nexus>> {
        let mut all = Vec::new();
        if let Some(group) = self.group_of(target) {
            for gateway in group.running_peers() {
                let sessions = call(&group, gateway, &Call::Sessions(target.to_owned()))
                    .await
                    .ok()?;
                all.extend(serde_json::from_value::<Vec<Nexus>>(sessions).ok()?);
            }
        }
        Some(all)
    }

    /// Ends the sessions with a target on the other gateways: those that `nexus` covers, or all.
    pub(crate) async fn end_peer_sessions(&self, target: &str, nexus: Option<&Nexus>) {
        if let Some(group) = self.group_of(target) {
            for gateway in group.running_peers() {
                let _ = call(
                    &group,
                    gateway,
                    &Call::End(target.to_owned(), nexus.cloned()),
                )
                .await;
            }
        }
    }

    /// RETIRE SESSION on a LUN's owner.
    pub(crate) async fn retire_session(&self, target: &str, nexus: Nexus) -> Message {
        let status = if self.end_anywhere(target, nexus).await {
            Status::Good
        } else {
            Status::Busy
        };
        wire::done(&Response::status(status), &[], None)
    }

    /// Ends a session. Returns `true` when none of its commands can still execute on this gateway.
    async fn end_anywhere(&self, target: &str, nexus: Nexus) -> bool {
        let gateway = gateway_of(nexus.port);
        let group = self
            .group_of(target)
            .filter(|group| group.identity.settings.number != gateway);
        let Some(group) = group else {
            return self.drop_sessions(target, Some(&nexus)).await.is_ok();
        };
        let bound = self.shared.drain_time;
        match call(
            &group,
            gateway,
            &Call::End(target.to_owned(), Some(nexus.clone())),
        )
        .await
        {
            // On its next link, that gateway forwards only for initiators that respond.
            Err(Failure::Lost) => timeout(bound, group.disconnect(gateway)).await.is_ok(),
            Err(_) => false,
            Ok(_) => match self.shared.registry.session_of(target, &nexus) {
                Some(proxy) => timeout(bound, self.shared.registry.ended(proxy.tsih))
                    .await
                    .is_ok(),
                None => true,
            },
        }
    }

    async fn drop_sessions(&self, target: &str, nexus: Option<&Nexus>) -> Result<(), Failure> {
        let reason = match nexus {
            Some(_) => "the initiator retired the session over another path",
            None => "an initiator reset the target",
        };
        let farewell = Farewell {
            reason,
            within: Duration::ZERO,
            whole: true,
        };
        for session in self.shared.registry.all() {
            if session.target == target && nexus.is_none_or(|nexus| nexus.covers(&session.nexus)) {
                self.see_off(&session, farewell)
                    .await
                    .map_err(|_| Failure::Busy)?;
            }
        }
        Ok(())
    }
}

impl Service {
    /// Returns `true` if another gateway owns the unit and has run the operation.
    pub(crate) async fn delegate(
        &self,
        unit: &Arc<LogicalUnit>,
        operation: Operation,
    ) -> Result<bool, ServiceError> {
        Ok(Box::pin(self.inner.control.on_owner(unit, operation))
            .await?
            .is_some())
    }

    /// Runs a snapshot request on the gateway that owns a device.
    pub(crate) async fn snapshot_on_owner(
        &self,
        device: &str,
        request: Value,
    ) -> Result<Value, ServiceError> {
        let (unit, operation) = (self.unit(device)?, Operation::Snapshot(request.clone()));
        Ok(
            match Box::pin(self.inner.control.on_owner(&unit, operation)).await? {
                Some(response) => response,
                None => Box::pin(self.serve_snapshot_request(device, request)).await,
            },
        )
    }

    pub(super) fn serve_call(
        self,
        request: Message,
        responder: Responder,
    ) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(async move {
            let control = &self.inner.control;
            let result = match serde_json::from_slice(&request.data) {
                Ok(Call::Owner(id, operation)) => Box::pin(self.operate(&id, operation)).await,
                Ok(Call::Abort(unsent)) => {
                    for shard in control.shards.iter() {
                        shard.send(ShardMessage::AbortUnsent(unsent.clone())).await;
                    }
                    self.turn().await;
                    Ok(Value::Null)
                }
                Ok(Call::Reload(id)) => self.reload(&id).await,
                Ok(Call::Sessions(target)) => {
                    let sessions = control.shared.registry.all();
                    let of_target = sessions.iter().filter(|session| session.target == target);
                    Ok(of_target
                        .map(|session| serde_json::json!(session.nexus))
                        .collect())
                }
                Ok(Call::End(target, nexus)) => control
                    .drop_sessions(&target, nexus.as_ref())
                    .await
                    .map(|()| Value::Null),
                Err(_) => Err(Failure::Other(
                    "another gateway does not support this operation; upgrade it".to_owned(),
                )),
            };
            responder.send(wire::message(
                &(),
                serde_json::to_vec(&result).unwrap_or_default(),
            ));
        })
    }

    async fn reload(&self, id: &str) -> Result<Value, Failure> {
        let group = self.group()?;
        let unit = group.unit(id).ok_or(Failure::Busy)?;
        Box::pin(group.follow(&unit))
            .await
            .map_err(ServiceError::from)?;
        Ok(Value::Null)
    }

    async fn operate(&self, id: &str, operation: Operation) -> Result<Value, Failure> {
        let unit = self.group()?.unit(id).ok_or(Failure::Busy)?;
        let name = &unit.name;
        match operation {
            Operation::Reset(by, kind) => self
                .inner
                .control
                .reset(&unit, &by, kind)
                .await
                .map_err(|_| Failure::Busy)?,
            Operation::Enrol(lun, enrolment) => self.enrol(&lun, &enrolment).await?,
            Operation::Release(lun) => self.release(&lun).await?,
            Operation::Advance(signed) => self.advance(&signed).await?,
            Operation::ClearReservations => self.clear_reservations(name).await?,
            Operation::Load => self.load_device(name).await?,
            Operation::Eject => self.eject_device(name).await?,
            Operation::Snapshot(request) => {
                return Ok(self.snapshot_on_owner(name, request).await?);
            }
        }
        Ok(Value::Null)
    }
}
