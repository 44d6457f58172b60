//! Serves one peer's link. Each of the peer's sessions gets a proxy session here, which has no connection.

use std::collections::HashMap;
use std::sync::Arc;

use gateway::link::{Message, Responder};
use iscsi::target::Negotiated;
use scsi::{Response, Status};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::wire::{self, Command, Request};
use crate::control::Control;
use crate::message::{Login, PortalState, Refusal, SeenUnit, ShardMessage};
use crate::registry::{Obstacle, SessionShared};
use crate::service::Service;

/// A peer's command on its way to a shard.
#[derive(Debug)]
pub(crate) struct Forwarded {
    pub(crate) session: Arc<SessionShared>,
    pub(crate) luns: Vec<SeenUnit>,
    pub(crate) command: Command,
    pub(crate) message: Message,
    pub(crate) responder: Responder,
}

/// See [`gateway::Host::serve`].
pub(super) async fn serve(service: Service, mut requests: mpsc::Receiver<(Message, Responder)>) {
    let control = &service.inner.control;
    let mut sessions: HashMap<u16, Arc<SessionShared>> = HashMap::new();
    while let Some((message, responder)) = requests.recv().await {
        match wire::head(&message).filter(|_| !responder.is_closed()) {
            Some(Request::Command(command)) => {
                match control.proxy_session(&mut sessions, &command).await {
                    Ok(session) => {
                        let (shard, luns) = (session.shard, control.proxy_luns(&command));
                        let forwarded = Forwarded {
                            session,
                            luns,
                            command: *command,
                            message,
                            responder,
                        };
                        control
                            .send(shard, ShardMessage::Forwarded(Box::new(forwarded)))
                            .await;
                    }
                    Err(status) => responder.send(wire::done(&Response::status(status), &[], None)),
                }
            }
            Some(Request::Close(tsih)) => {
                if let Some(session) = sessions.remove(&tsih) {
                    control.end_proxy(&session).await;
                }
            }
            Some(Request::Abort(tsih, task)) => {
                if let Some(session) = sessions.get(&tsih).cloned() {
                    control
                        .send(
                            session.shard,
                            ShardMessage::AbortForwarded { session, task },
                        )
                        .await;
                }
            }
            Some(Request::Call) => {
                drop(boxed::spawn(service.clone().serve_call(message, responder)))
            }
            None => {}
        }
    }
    let mut ending = Vec::new();
    for session in sessions
        .values()
        .filter(|it| control.shared.registry.contains(it))
    {
        ending.push(control.shared.registry.ended(session.tsih));
        control.end_proxy(session).await;
    }
    let all = async {
        for ended in ending {
            let _ = ended.await;
        }
    };
    if timeout(gateway::limits::RETRY, all).await.is_err() {
        // The peer's initiators will retry these commands, so their LUNs must drain before anything else runs.
        service.turn().await;
        let exports = control.shared.exports.load();
        let hung = exports
            .units
            .values()
            .filter(|unit| unit.zombies() > 0 && unit.disk().is_some());
        hung.filter_map(|unit| unit.shared.as_ref())
            .for_each(|shared| shared.set_failed(true));
    }
}

impl Control {
    async fn proxy_session(
        &self,
        sessions: &mut HashMap<u16, Arc<SessionShared>>,
        command: &Command,
    ) -> Result<Arc<SessionShared>, Status> {
        let (registry, nexus) = (&self.shared.registry, &command.nexus);
        if let Some(known) = sessions.get(&command.tsih) {
            if known.nexus == *nexus && known.target == command.target && registry.contains(known) {
                return Ok(Arc::clone(known));
            }
            self.end_proxy(known).await;
        }
        let login = Login {
            initiator: nexus.initiator.to_string(),
            isid: nexus.isid,
            target: command.target.clone(),
            portal: Arc::new(PortalState::of_peer(command.peer)),
            peer: command.peer,
            local: command.peer,
            proof: None,
            negotiated: Negotiated::default(),
            socket: None,
        };
        let exclusive = self
            .shared
            .exports
            .load()
            .target(&command.target)
            .is_some_and(|it| !it.allow_multiple);
        let running = (0..self.shards.len()).filter(|shard| !self.shards[*shard].has_ended());
        let shard = running
            .cycle()
            .nth(usize::from(command.tsih) % self.shards.len())
            .ok_or(Status::Busy)?;
        loop {
            match registry.admit(
                &login,
                (nexus, nexus),
                shard,
                exclusive,
                (self.shared.clock)(),
            ) {
                Ok(session) => {
                    sessions.insert(command.tsih, Arc::clone(&session));
                    return Ok(session);
                }
                Err(Obstacle::Refused(Refusal::Taken)) => return Err(Status::ReservationConflict),
                Err(Obstacle::Refused(_)) => return Err(Status::Busy),
                Err(Obstacle::Old(old, ended)) => {
                    self.end_proxy(&old).await;
                    // The whole link waits meanwhile.
                    let _ = timeout(gateway::limits::HEARTBEAT, ended)
                        .await
                        .map_err(|_| Status::Busy)?;
                }
            }
        }
    }

    /// The forwarding gateway has applied the access rules.
    fn proxy_luns(&self, command: &Command) -> Vec<SeenUnit> {
        let group = self.shared.group.load();
        let seen = |(number, id, read_only): &(u16, String, bool)| {
            Some(SeenUnit {
                number: *number,
                read_only: *read_only,
                unit: group.as_ref()?.unit(id)?,
            })
        };
        command.luns.iter().filter_map(seen).collect()
    }

    async fn end_proxy(&self, session: &Arc<SessionShared>) {
        if self.shared.registry.contains(session) {
            let (tsih, reason) = (
                session.tsih,
                "the session or the link of its gateway has ended",
            );
            self.send(session.shard, ShardMessage::End { tsih, reason })
                .await;
        }
    }
}
