//! A node's requests to the SAN of a pool.

use api::schedule::Retention;
use api::view::{Task, TaskState};
use api::{Code, Problem};
use cluster_ops::members::look;
use iscsi_target::Signed;
use node::node::Node;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tasks::Running;

use super::limits;

/// Last segment of the requests' path.
pub(super) const ROUTE: &str = "vm-backup";

/// A signed request. Unless stated otherwise, it starts a task and returns the [`Task`].
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Request {
    /// Returns the snapshots of each volume.
    Snapshots {
        volumes: Vec<String>,
    },
    Snapshot {
        volume: String,
        name: String,
    },
    /// Returns nothing.
    DeleteSnapshot {
        volume: String,
        name: String,
        /// A retention policy asks, not a user.
        #[serde(default)]
        expired: bool,
    },
    /// Fails while a snapshot, backup or rollback works on the volume. If a rollback to `snapshot` needs space, returns the
    /// bytes and the file system's space.
    CheckIdle {
        volume: String,
        snapshot: Option<String>,
    },
    /// `fence` takes write access from all nodes, and is refused if the volume has a later owner.
    RollBack {
        volume: String,
        name: String,
        fence: Box<Signed>,
    },
    /// Returns the pool's repositories that this host can use.
    Repositories,
    /// Returns all repositories of the pool, and whether each is connected to this host, mounted or not.
    GrantedRepositories,
    /// Returns the complete backups of VMs.
    Backups {
        repository: String,
    },
    /// Returns right after the cut.
    BackUp(Box<BackupOrder>),
    /// Tells a backup whether the guest was frozen at its cut. Returns nothing.
    Thawed {
        task: TaskRef,
        frozen: bool,
    },
    /// Puts the VM definition of a backup into the task's report.
    Describe {
        repository: String,
        id: String,
    },
    DeleteBackup {
        repository: String,
        id: String,
    },
    /// Applies a schedule's policy to the backups of the VMs with these UUIDs.
    Expire {
        repository: String,
        schedule: String,
        uuids: Vec<String>,
        keep: Retention,
    },
    /// Returns a task when it ends, or after a short wait.
    Follow {
        task: TaskRef,
        cancel: bool,
    },
}

/// The ID and description of a task. IDs alone repeat after a restart.
pub(super) type TaskRef = (u64, String);

#[derive(Clone, Debug, Deserialize, Serialize)]
pub(super) struct BackupOrder {
    pub(super) repository: String,
    pub(super) vm: String,
    pub(super) uuid: String,
    pub(super) schedule: Option<String>,
    /// The VM's role as JSON.
    pub(super) definition: String,
    pub(super) disks: Vec<BackupDisk>,
    pub(super) full: bool,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub(super) struct BackupDisk {
    pub(super) resource: String,
    /// Name of the pool on the SAN.
    pub(super) pool: String,
    pub(super) volume: String,
}

/// One host of a pool. Tasks are local to a gateway.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(super) struct Remote {
    pub(super) pool: String,
    pub(super) san: String,
}

impl Remote {
    /// The pool's SAN, or one of its working gateways.
    pub(super) async fn of(node: &Node, pool: &str) -> Self {
        let sans =
            look(node, |state| Some(state.pools.get(pool)?.sans.clone())).unwrap_or_default();
        let working = match sans.len() {
            0 | 1 => None,
            _ => node.working_gateway(&sans).await,
        };
        let san = working
            .or_else(|| sans.first().cloned())
            .unwrap_or_default();
        Self {
            pool: pool.to_owned(),
            san,
        }
    }

    pub(super) async fn ask<A: DeserializeOwned + Send>(
        &self,
        node: &Node,
        request: Request,
    ) -> Result<A, Problem> {
        Box::pin(pool_ops::call_at(
            node, &self.pool, &self.san, ROUTE, &request,
        ))
        .await
    }

    /// Starts a task on the SAN and waits for its end.
    pub(super) async fn run(
        &self,
        node: &Node,
        request: Request,
        running: &Running,
    ) -> Result<Task, Problem> {
        self.follow(node, self.ask(node, request).await?, running)
            .await
    }

    pub(super) async fn follow(
        &self,
        node: &Node,
        mut seen: Task,
        running: &Running,
    ) -> Result<Task, Problem> {
        let mut answered = tasks::now();
        while seen.state == TaskState::Running {
            let (task, cancel) = ((seen.id, seen.what.clone()), running.is_cancelled());
            match self.ask(node, Request::Follow { task, cancel }).await {
                Err(problem)
                    if problem.code == Code::Busy
                        && !cancel
                        && answered.elapsed() < limits::SAN_OUTAGE_MAX =>
                {
                    tokio::time::sleep(pool_ops::limits::RETRY).await;
                }
                answer => (seen, answered) = (answer?, tasks::now()),
            }
            running.progress(seen.done, seen.total);
        }
        seen.problem.take().map_or(Ok(seen), Err)
    }
}
