//! An operation that creates disks, and takes effect completely or not at all.

use std::collections::BTreeSet;

use api::{Code, Problem};
use cluster::model::{Disk, Epoch};
use cluster::pool::{Lock, PoolCommand};
use cluster::{Command, State};
use cluster_ops::members::look;
use node::node::Node;
use node::pool::{Creation, Granted, NewVolume, Request, Source};
use parking_lot::Mutex;
use tasks::Running;
use tokio::time::{Instant, sleep};

use crate::database::{ask, catch_up, refusal};
use crate::ids::new_id;
use crate::limits;
use crate::san::{PendingDisk, ROUTE, call, call_at, working_san};

/// The intents that this process works on. Any other intent of this node is abandoned.
static ACTIVE: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

pub(crate) fn is_active(intent: &str) -> bool {
    ACTIVE.lock().contains(intent)
}

/// A disk to create.
#[derive(Clone, Debug)]
pub struct NewDisk {
    /// An unused name.
    pub name: String,
    /// Size in bytes; rounded up to whole sectors.
    pub size: u64,
    /// Initial content.
    pub source: Source,
}

/// An open intent. If it is dropped without a commit, the cluster deletes its disks.
#[derive(Debug)]
pub struct Operation {
    /// The gateway that must create the disks, such as the one with a backup repository. Default: any working one.
    pub san: Option<String>,
    node: Node,
    id: String,
    epoch: Epoch,
    created: Vec<PendingDisk>,
}

impl Operation {
    /// Opens an intent. `what` completes the sentence "cannot …".
    #[boxed::future]
    pub async fn begin(node: &Node, what: &str, lock: Lock) -> Result<Self, Problem> {
        let mut operation = Self {
            node: node.clone(),
            id: new_id()?,
            epoch: Epoch::default(),
            created: Vec::new(),
            san: None,
        };
        let id = operation.id.clone();
        ACTIVE.lock().insert(id.clone());
        let begin = PoolCommand::Begin {
            id,
            what: what.to_owned(),
            node: node.id().unwrap_or_default(),
            lock,
        };
        operation
            .ask(begin.into(), |state| {
                state.intents.contains_key(&operation.id)
            })
            .await?;
        catch_up(node).await?;
        operation.epoch = operation.check()?;
        Ok(operation)
    }

    /// Commits a command. If the leader's response is lost, `is_applied` finds the result in the database.
    async fn ask(
        &self,
        command: Command,
        is_applied: impl FnOnce(&State) -> bool,
    ) -> Result<(), Problem> {
        match ask(&self.node, command).await {
            Err(_) if look(&self.node, is_applied) => Ok(()),
            result => result,
        }
    }

    /// Fails if the cluster has discarded the operation.
    fn check(&self) -> Result<Epoch, Problem> {
        let open = |state: &State| {
            Some(
                state
                    .intents
                    .get(&self.id)
                    .filter(|intent| !intent.discard)?
                    .epoch,
            )
        };
        look(&self.node, open).ok_or_else(|| {
            Problem::new(
                Code::Refused,
                "the cluster canceled the task because it lost contact with this node",
            )
            .next("check `sanctum cluster status`, then repeat the command")
        })
    }

    /// ID of the intent.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// The epoch under which the operation attaches disks.
    #[must_use]
    pub const fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Creates disks on the target of `group`, and waits until they are complete.
    #[boxed::future]
    pub async fn create(
        &mut self,
        pool: &str,
        group: &str,
        disks: Vec<NewDisk>,
        running: &Running,
    ) -> Result<Vec<Disk>, Problem> {
        let mut volumes = Vec::new();
        for NewDisk { name, size, source } in disks {
            look(&self.node, |state| state.check_new_disk(&name)).map_err(refusal)?;
            volumes.push(NewVolume {
                id: new_id()?,
                label: name,
                size: size.div_ceil(512).saturating_mul(512),
                source,
            });
        }
        let reserved = volumes
            .iter()
            .map(|volume| (volume.id.clone(), pool.to_owned()))
            .collect();
        let reserve = PoolCommand::Reserve(self.id.clone(), reserved).into();
        self.ask(reserve, |state| {
            volumes.iter().all(|volume| state.knows_volume(&volume.id))
        })
        .await?;

        let request = Request::Create {
            group: group.to_lowercase(),
            volumes: volumes.clone(),
        };
        let granted = self.follow(pool, &request, running).await?;
        let mut disks = Vec::new();
        for (volume, granted) in volumes.into_iter().zip(granted) {
            let pending = PendingDisk::new(&self.node, volume.label, pool, volume.id, granted)?;
            disks.push(pending.disk.clone());
            self.created.push(pending);
        }
        // The nodes log in to the disks before the commit.
        if let Some(secret) = self
            .created
            .last()
            .and_then(|pending| pending.secrets.first())
        {
            ask(&self.node, secret.clone()).await?;
        }
        Ok(disks)
    }

    async fn follow(
        &self,
        pool: &str,
        request: &Request,
        running: &Running,
    ) -> Result<Vec<Granted>, Problem> {
        let san = match &self.san {
            Some(san) => san.clone(),
            None => working_san(&self.node, pool).await?,
        };
        let mut deadline = Instant::now() + limits::SAN_WAIT;
        while !running.is_cancelled() {
            self.check()?;
            match call_at(&self.node, pool, &san, ROUTE, request).await {
                Ok(Creation::Done(granted)) => return Ok(granted),
                Ok(Creation::Copying { done, total }) => {
                    running.progress(done, total);
                    deadline = Instant::now() + limits::SAN_WAIT;
                }
                Err(problem)
                    if matches!(problem.code, Code::Busy | Code::TimedOut)
                        && Instant::now() < deadline =>
                {
                    sleep(limits::RETRY).await
                }
                Err(problem) => return Err(problem),
            }
        }
        Err(Problem::new(Code::Cancelled, "the task was canceled"))
    }

    /// Makes a created disk read-only, for the ISO library.
    #[boxed::future]
    pub async fn make_iso(&mut self, name: &str) -> Result<(), Problem> {
        for pending in self
            .created
            .iter_mut()
            .filter(|pending| pending.name == name)
        {
            if let Some(volume) = &pending.disk.volume {
                let () = call(
                    &self.node,
                    &volume.pool,
                    ROUTE,
                    &Request::Seal {
                        id: volume.id.clone(),
                    },
                )
                .await?;
            }
            pending.set_iso(true);
        }
        Ok(())
    }

    /// Closes the intent, adds the created disks and applies `more`, all in one commit.
    #[boxed::future]
    pub async fn commit(self, more: Vec<Command>) -> Result<(), Problem> {
        let mut commands = vec![PoolCommand::Commit(self.id.clone()).into()];
        commands.extend(self.created.iter().flat_map(PendingDisk::commands));
        commands.extend(more);
        let first = self.created.first();
        let is_applied = |state: &State| {
            first.is_some_and(|first| {
                state
                    .disks
                    .values()
                    .any(|disk| disk.identity == first.disk.identity)
            })
        };
        self.ask(Command::Each { commands }, is_applied).await?;
        if let Some(first) = first {
            // A gateway reports only its own portals.
            self.node.find_gateways(&first.name).await;
        }
        Ok(())
    }
}

impl Drop for Operation {
    fn drop(&mut self) {
        ACTIVE.lock().remove(&self.id);
    }
}
