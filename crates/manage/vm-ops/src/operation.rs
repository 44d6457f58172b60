//! An operation that creates disks, and takes effect completely or not at all.

use std::collections::BTreeSet;

use api::{Code, Problem, Result, problem};
use cluster::model::{Disk, Epoch};
use cluster::pool::{Lock, PoolCommand};
use cluster::{Command, State};
use node::pool::{Creation, Granted, NewVolume, Source};
use parking_lot::Mutex;
use peer_api::volumes::Volumes;
use tasks::Running;
use tokio::time::{Instant, sleep};

use crate::database::{ask, refusal};
use crate::san::{PendingDisk, San};
use crate::{Node, goal, limits, look};

/// The intents that this process works on. Any other intent of this node is abandoned.
static ACTIVE: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

pub(crate) fn is_active(intent: &str) -> bool {
    ACTIVE.lock().contains(intent)
}

/// A disk to create.
#[derive(Clone, Debug)]
pub(crate) struct NewDisk {
    /// An unused name.
    pub(crate) name: String,
    /// Size in bytes; rounded up to whole sectors.
    pub(crate) size: u64,
    /// Initial content.
    pub(crate) source: Source,
}

impl NewDisk {
    pub(crate) fn blank(name: &str, size: u64) -> Self {
        let (name, source) = (name.to_owned(), Source::Blank);
        Self { name, size, source }
    }
}

/// An open intent. If it is dropped without a commit, the cluster deletes its disks.
#[derive(Debug)]
pub(crate) struct Operation {
    /// The host that must create all disks, such as the gateway with a backup repository. Default: any working one.
    pub(crate) san: Option<San>,
    /// A command that follows the commit, and without which the task is not complete.
    pub(crate) later: Option<Command>,
    node: Node,
    id: String,
    epoch: Epoch,
    created: Vec<PendingDisk>,
}

impl Operation {
    /// Opens an intent. `what` completes the sentence "cannot …".
    #[boxed::future]
    pub(crate) async fn begin(node: &Node, what: &str, lock: Lock) -> Result<Self> {
        let mut operation = Self {
            node: node.clone(),
            id: new_id()?,
            epoch: Epoch::default(),
            created: Vec::new(),
            san: None,
            later: None,
        };
        let id = operation.id.clone();
        ACTIVE.lock().insert(id.clone());
        let begin = PoolCommand::Begin {
            id,
            what: what.to_owned(),
            node: node.id().unwrap_or_default(),
            lock,
        };
        let is_open = |state: &State| state.intents.contains_key(&operation.id);
        operation.ask(begin.into(), is_open).await?;
        node.catch_up().await?;
        operation.epoch = operation.check()?;
        Ok(operation)
    }

    /// Commits a command. If the leader's response is lost, `is_applied` finds the result in the database.
    async fn ask(&self, command: Command, is_applied: impl FnOnce(&State) -> bool) -> Result<()> {
        match ask(&self.node, command).await {
            Err(_) if look(&self.node, is_applied) => Ok(()),
            result => result,
        }
    }

    /// Fails if the cluster has discarded the operation.
    fn check(&self) -> Result<Epoch> {
        let open =
            |state: &State| Some(state.intents.get(&self.id).filter(|it| !it.discard)?.epoch);
        look(&self.node, open).ok_or_else(|| {
            let what = "the cluster canceled the task because it lost contact with this node";
            Problem::new(Code::Refused, what)
                .next("check `sanctum cluster status`, then repeat the command")
        })
    }

    /// ID of the intent.
    #[must_use]
    pub(crate) fn id(&self) -> &str {
        &self.id
    }

    /// The epoch under which the operation attaches disks.
    #[must_use]
    pub(crate) const fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Creates disks on the target of `group`, and waits until they are complete.
    #[boxed::future]
    pub(crate) async fn create(
        &mut self,
        pool: &str,
        group: &str,
        disks: Vec<NewDisk>,
        running: &Running,
    ) -> Result<Vec<Disk>> {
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

        let granted = self
            .follow(pool, &group.to_lowercase(), &volumes, running)
            .await?;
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
        group: &str,
        volumes: &[NewVolume],
        running: &Running,
    ) -> Result<Vec<Granted>> {
        let san = self.san.clone();
        let san = san.unwrap_or_else(|| San::of(&self.node, pool));
        let mut deadline = Instant::now() + limits::SAN_WAIT;
        while !running.is_cancelled() {
            self.check()?;
            match san.create(group.to_owned(), volumes.to_vec()).await {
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
        Err(problem!(Cancelled, "the task was canceled"))
    }

    /// Makes a created disk read-only, for the ISO library.
    #[boxed::future]
    pub(crate) async fn make_iso(&mut self, name: &str) -> Result<()> {
        for pending in self
            .created
            .iter_mut()
            .filter(|pending| pending.name == name)
        {
            if let Some(volume) = &pending.disk.volume {
                San::of(&self.node, &volume.pool)
                    .seal(volume.id.clone())
                    .await?;
            }
            pending.set_iso(true);
        }
        Ok(())
    }

    /// Closes the intent, adds the created disks and applies `more`, all in one commit.
    #[boxed::future]
    pub(crate) async fn commit(self, more: Vec<Command>, running: &Running) -> Result<()> {
        let mut commands = vec![PoolCommand::Commit(self.id.clone()).into()];
        commands.extend(self.created.iter().flat_map(PendingDisk::commands));
        commands.extend(more);
        let (all, later) = (Command::Each { commands }, self.later.clone());
        goal::commit(&self.node, all, later, Some(running)).await?;
        if let Some(first) = self.created.first() {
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

/// The ID of a new volume or intent.
pub(crate) fn new_id() -> Result<String> {
    Ok(tasks::new_uuid()?.replace('-', ""))
}
