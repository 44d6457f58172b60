//! What a task stores before its last step, so that a restarted service can tell its outcome.

use std::collections::BTreeMap;

use api::Result;
use cluster::{Command, State};
use peer_api::backups::{PoolHost, TaskRef};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tasks::Running;

use crate::database::ask;
use crate::{Node, look};

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Goal {
    /// Only the report of the task is left.
    Reached,
    /// The database has these changes.
    Commit(Changes),
    /// A VM or disk has this snapshot.
    HasSnapshot(Subject, String),
    /// A VM or disk no longer has this snapshot.
    NoSnapshot(Subject, String),
    /// This task of a SAN succeeds. Its number is 0 until the SAN has started it.
    SanTask(PoolHost, TaskRef),
    /// A repository no longer has the backup with this ID.
    NoBackup(String, String),
    /// A pool no longer has an orphan with this ID.
    NoOrphan(String, String),
}

/// What has snapshots.
#[derive(Clone, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Subject {
    Vm(String),
    Disk(String),
}

impl std::fmt::Display for Subject {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Vm(vm) => write!(f, "VM {vm}"),
            Self::Disk(disk) => write!(f, "disk {disk}"),
        }
    }
}

/// The effect of commands on roles and disks.
#[derive(Deserialize, Serialize)]
pub(crate) struct Changes {
    /// The changed entries of [`summary`], with their new values. Null: the entry is gone.
    entries: BTreeMap<String, Value>,
    /// The VM and the ID of a device change that the VM's owner carries out.
    pub(crate) device_change: Option<(String, String)>,
}

/// What operations change, without what the cluster changes by itself. Definitions can hold secrets, so only their hashes count.
fn summary(state: &State) -> BTreeMap<String, Value> {
    let hash = |value: Value| {
        json!(
            aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, value.to_string().as_bytes())
                .as_ref()
        )
    };
    let disks = state.disks.iter().map(|(name, disk)| {
        (
            format!("disk {name}"),
            json!((&disk.identity, &disk.volume)),
        )
    });
    let roles = state.roles.iter().flat_map(|(name, standing)| {
        let resources = hash(json!(standing.wanted().resources));
        let wish = json!(standing.role.wish);
        [
            (format!("role {name}"), resources),
            (format!("wish {name}"), wish),
            (format!("labels {name}"), hash(json!(standing.labels))),
        ]
    });
    disks.chain(roles).collect()
}

impl Changes {
    /// Tries the commands on a copy of the replica. Returns nothing if they are refused or change nothing.
    fn of<'a>(node: &Node, commands: impl IntoIterator<Item = &'a Command>) -> Option<Self> {
        let before = look(node, State::clone);
        let mut after = before.clone();
        commands
            .into_iter()
            .try_for_each(|command| after.apply(0, command).map(drop))
            .ok()?;
        let (old, mut entries) = (summary(&before), summary(&after));
        for key in old.keys() {
            entries.entry(key.clone()).or_default();
        }
        entries.retain(|key, value| old.get(key) != Some(value));
        let id =
            |state: &State, vm: &str| Some(state.roles.get(vm)?.device_change.as_ref()?.id.clone());
        let device_change = after.roles.keys().find_map(|vm| {
            Some((
                vm.clone(),
                id(&after, vm).filter(|new| id(&before, vm).as_ref() != Some(new))?,
            ))
        });
        (!entries.is_empty() || device_change.is_some()).then_some(Self {
            entries,
            device_change,
        })
    }

    /// Whether the database has the device change.
    pub(crate) fn has_device_change(&self, state: &State) -> bool {
        self.device_change.as_ref().is_some_and(|(vm, id)| {
            let change = state.roles.get(vm).and_then(|it| it.device_change.as_ref());
            change.is_some_and(|change| change.id == *id)
        })
    }

    /// Whether the database has some of the entries, and whether it has all changes.
    pub(crate) fn found(&self, state: &State) -> (bool, bool) {
        let now = summary(state);
        let entries = self.entries.iter();
        let count = entries
            .filter(|(key, value)| now.get(*key).unwrap_or(&Value::Null) == *value)
            .count();
        (
            count > 0,
            count == self.entries.len() && self.device_change.is_none(),
        )
    }
}

/// Commits the command that completes a task, except for the command `later`. Succeeds if only the leader's response is lost.
#[boxed::future]
pub(crate) async fn commit(
    node: &Node,
    command: Command,
    later: Option<Command>,
    running: Option<&Running>,
) -> Result<()> {
    let own = Changes::of(node, [&command]);
    if let Some(running) = running
        && let Some(all) = Changes::of(node, [&command].into_iter().chain(&later))
    {
        running.set_goal(&Goal::Commit(all)).await;
    }
    let is_applied = |changes: Changes| {
        look(node, |state| {
            changes.has_device_change(state) || changes.found(state).1
        })
    };
    ask(node, command)
        .await
        .or_else(|problem| own.is_some_and(is_applied).then_some(()).ok_or(problem))
}

/// Commits the command that completes a task.
pub(crate) async fn complete(node: &Node, command: Command, running: &Running) -> Result<()> {
    commit(node, command, None, Some(running)).await
}
