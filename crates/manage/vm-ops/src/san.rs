//! Signed calls to the SAN of a pool, and the cluster disks that result.

use api::task::{Task, TaskState};
use api::{Code, Problem, Result};
use boxed::BoxFuture;
use cluster::Command;
use cluster::model::{Account, Disk};
use cluster::pool::{Pool, Volume};
use futures_util::FutureExt;
use node::links::CallError;
use node::pool::{Granted, SignedCall};
use node::route::Route;
use node::wire::Sealed;
use peer_api::backups::{self, Backups, PoolHost, task_ref};
use peer_api::{Encoded, Transport, volumes};
use scsi::epoch::Hex;
use serde::Serialize;
use tasks::Running;
use tokio::sync::OnceCell;
use tokio::time::{Instant, sleep};

use crate::{Node, database, limits};

/// One host of a pool, with the methods of [`volumes::Volumes`] and [`Backups`].
#[derive(Clone, Debug)]
pub(crate) struct San {
    node: Node,
    pub(crate) pool: String,
    /// Chosen at the first request, because tasks are local to a gateway.
    host: OnceCell<String>,
}

impl Transport<volumes::Request> for San {
    fn send(&self, request: volumes::Request) -> BoxFuture<'_, Encoded> {
        Box::pin(async move { self.call(peer_api::VOLUMES, &request).await })
    }
}

impl Transport<backups::Request> for San {
    fn send(&self, request: backups::Request) -> BoxFuture<'_, Encoded> {
        Box::pin(async move { self.call(peer_api::BACKUPS, &request).await })
    }
}

impl Transport<peer_api::files::Request> for San {
    fn send(&self, request: peer_api::files::Request) -> BoxFuture<'_, Encoded> {
        Box::pin(async move { self.call(peer_api::FILES, &request).await })
    }
}

impl San {
    pub(crate) fn at(node: &Node, host: PoolHost) -> Self {
        Self {
            host: OnceCell::from(host.san),
            ..Self::of(node, &host.pool)
        }
    }

    /// The pool's SAN, or one of its working gateways.
    pub(crate) fn of(node: &Node, pool: &str) -> Self {
        let (node, pool, host) = (node.clone(), pool.to_owned(), OnceCell::new());
        Self { node, pool, host }
    }

    /// The name of the host, once it is chosen.
    pub(crate) fn host(&self) -> &str {
        self.host.get().map_or("", String::as_str)
    }

    /// Waits for the end of the task that a request has started.
    #[boxed::future]
    pub(crate) async fn wait(&self, started: Result<Task>, running: &Running) -> Result<Task> {
        let task = task_ref(&started?);
        let poll = |cancel| self.follow(task.clone(), cancel).boxed();
        wait(&poll, running).await
    }

    /// The code of the error is [`Code::Busy`] if the SAN did not respond.
    async fn call(
        &self,
        route: &Route<SignedCall, Encoded>,
        request: &(impl Serialize + Sync),
    ) -> Encoded {
        let Self { node, pool, host } = self;
        let Pool { remote, sans } = database::pool(node, pool)?;
        let san = host.get_or_init(|| node.choose_san(&sans)).await;
        let place = node.place_of_san(san)?;
        let request = serde_json::to_string(request).map_err(|error| tasks::internal(&error))?;
        let text = SignedCall::to_be_signed(node.cluster(), route.name, &remote, &request);
        let call = SignedCall {
            pool: remote,
            request,
            signature: Hex(node.keyring().sign(text.as_bytes())),
        };
        let answer = node
            .call(place, route, &call, node::limits::CALL_TIME_MAX)
            .await;
        answer.map_err(|error| {
            let code = match error {
                CallError::Refused { status: 404, .. } if route.name == peer_api::FILES.name => {
                    return api::problem!(
                        Refused,
                        "{san} runs a release that cannot restore files"
                    )
                    .next("upgrade Sanctum on the SAN");
                }
                CallError::Refused { .. } => Code::Refused,
                _ => Code::Busy,
            };
            Problem::new(
                code,
                format!("pool {pool} on {san} is unavailable: {error}"),
            )
            .next(format!(
                "check `sanctum status` and `sanctum pool list` on {san}"
            ))
        })?
    }
}

/// Polls a task of a SAN until it ends, also during a short outage. The argument of `poll` cancels the task.
pub(crate) async fn wait<'a>(
    poll: &(dyn Fn(bool) -> BoxFuture<'a, Result<Task>> + Sync),
    running: &Running,
) -> Result<Task> {
    let mut answered = Instant::now();
    loop {
        let cancel = running.is_cancelled();
        let may_retry = || !cancel && answered.elapsed() < limits::SAN_OUTAGE_MAX;
        let mut task = match poll(cancel).await {
            Err(problem) if problem.code == Code::Busy && may_retry() => {
                sleep(limits::RETRY).await;
                continue;
            }
            answer => answer?,
        };
        running.progress(task.done, task.total);
        match task.state {
            TaskState::Running => answered = Instant::now(),
            TaskState::Cancelled if !cancel => {
                let what = "the SAN was stopped, or its task was canceled there";
                return Err(Problem::new(Code::Refused, what).next("repeat the command"));
            }
            _ => return task.problem.take().map_or(Ok(task), Err),
        }
    }
}

/// A disk that is not in the database yet.
#[derive(Debug)]
pub(crate) struct PendingDisk {
    pub(crate) name: String,
    pub(crate) disk: Disk,
    /// Stores the CHAP secret of the nodes, then that for guest reservations.
    pub(crate) secrets: Vec<Command>,
}

impl PendingDisk {
    pub(crate) fn new(
        node: &Node,
        name: String,
        pool: &str,
        id: String,
        granted: Granted,
    ) -> Result<Self> {
        let sans = database::pool(node, pool)?.sans;
        let mut secrets = Vec::new();
        let mut account = |name: String, user: Option<String>, secret: Option<Sealed>| {
            let Some((user, secret)) = user.zip(secret) else {
                return Ok(None);
            };
            let sealed = node
                .keyring()
                .seal(&name, &secret.0)
                .map_err(|error| tasks::internal(&error))?;
            secrets.push(Command::SetSecret {
                name: name.clone(),
                sealed,
            });
            Ok::<_, Problem>(Some(Account { user, secret: name }))
        };
        let (gate, lun) = (sans.first().cloned(), granted.disk);
        let disk = Disk {
            target: lun.target.unwrap_or_default(),
            lun: granted.lun,
            portals: lun.portals,
            chap: account(Pool::secret(pool), lun.chap_user, lun.chap_secret)?,
            guests: account(
                format!("chap.{}", lun.identity),
                lun.guests_user,
                lun.guests_secret,
            )?,
            identity: lun.identity,
            gate,
            gateways: if sans.len() > 1 { sans } else { Vec::new() },
            format: None,
            volume: Some(Volume {
                pool: pool.to_owned(),
                id,
                size: granted.size,
                iso: false,
                rollback: None,
            }),
        };
        Ok(Self {
            name,
            disk,
            secrets,
        })
    }

    pub(crate) fn set_iso(&mut self, iso: bool) {
        if let Some(volume) = &mut self.disk.volume {
            volume.iso = iso;
        }
    }

    /// The commands that add the disk to the database.
    pub(crate) fn commands(&self) -> Vec<Command> {
        let mut commands = self.secrets.clone();
        commands.push(Command::AddDisk {
            name: self.name.clone(),
            disk: self.disk.clone(),
        });
        commands
    }
}
