//! Discards abandoned operations, and deletes the volumes of discarded ones.

use std::collections::BTreeMap;

use api::Result;
use cluster::Command;
use cluster::command::Next;
use cluster::events::{Code, Note};
use cluster::guest::Ending;
use cluster::model::{Epoch, Life, Wish};
use cluster::pool::{Intent, PoolCommand};
use futures_util::future::join_all;
use peer_api::volumes::Volumes;
use tokio::time::timeout;

use crate::database::{ask, own_disks};
use crate::operation::is_active;
use crate::{Node, San, limits, look};

/// Cleans up after a task that began at the epoch `since`, so that its user finds no locks or leftovers.
///
/// Returns why a deletion is still pending. The leader repeats it.
#[boxed::future]
pub(crate) async fn clean_up(node: &Node, since: Epoch) -> Option<String> {
    let work = Box::pin(async {
        discard_abandoned(node).await;
        delete_discarded(node, since).await
    });
    timeout(limits::CLEANUP_WAIT, work)
        .await
        .unwrap_or_else(|_| Some("the SAN has not responded yet".to_owned()))
}

/// Discards this node's intents that no task works on. The leader also discards those of nodes that are down.
pub(crate) async fn discard_abandoned(node: &Node) {
    let (own, leads) = (node.id(), node.leads());
    let abandoned = look(node, |state| {
        let is_down = |intent: &Intent| {
            state
                .nodes
                .get(&intent.node)
                .is_none_or(|node| node.life == Life::Down)
        };
        let mut commands = Vec::new();
        for (id, intent) in state.intents.iter().filter(|(_, intent)| !intent.discard) {
            if Some(intent.node) == own && !is_active(id) {
                commands.push(PoolCommand::Discard(id.clone()).into());
            } else if leads && is_down(intent) {
                commands.push(PoolCommand::Discard(id.clone()).into());
                let detail = format!(
                    "the task \"{}\" was canceled because the node is down",
                    intent.what
                );
                commands.push(Command::Note {
                    note: Note::new(Code::Changed, &state.node_name(intent.node), &detail),
                });
            }
        }
        commands
    });
    if !abandoned.is_empty()
        && let Err(error) = ask(node, Command::each(abandoned)).await
    {
        tracing::debug!(%error, "cannot discard abandoned tasks");
    }
}

/// Takes the next step to delete each temporary VM whose task has ended: a power-off, or the deletion with its disks.
#[boxed::future]
pub(crate) async fn delete_temporary_vms(node: &Node) {
    let steps = look(node, |state| {
        let is_over = |intent: &String| state.intents.get(intent).is_none_or(|it| it.discard);
        let mut steps = Vec::new();
        for (name, standing) in state
            .roles
            .iter()
            .filter(|(_, it)| it.temporary.as_ref().is_some_and(is_over))
        {
            let (disks, name) = (own_disks(state, name, &standing.role), name.clone());
            let step = match &standing.at {
                Some(_)
                    if standing.ending == Ending::SwitchOff
                        && standing.role.wish == Wish::Offline =>
                {
                    continue;
                }
                Some(at) => Command::End {
                    name,
                    epoch: at.epoch,
                    ending: Ending::SwitchOff,
                    next: Next::Off,
                },
                None if standing.role.wish == Wish::Online => Command::WishRole {
                    name,
                    wish: Wish::Offline,
                },
                None if !standing.left.is_empty() => continue,
                None => Command::each(
                    [Command::RemoveRole { name }]
                        .into_iter()
                        .chain(disks.into_iter().map(|name| Command::DeleteDisk { name })),
                ),
            };
            // In a later state, the names could belong to others.
            steps.push(Command::Given {
                changes: state.changes,
                command: Box::new(step),
            });
        }
        steps
    });
    for step in steps {
        if let Err(error) = ask(node, step).await {
            tracing::debug!(%error, "cannot delete a temporary VM yet");
        }
    }
}

/// Returns one of the errors, if a deletion failed.
pub(crate) async fn delete_discarded(node: &Node, since: Epoch) -> Option<String> {
    let mut pools = BTreeMap::<String, Vec<String>>::new();
    let epoch = look(node, |state| {
        let discarded = state
            .intents
            .values()
            .filter(|intent| intent.discard && intent.epoch >= since);
        for (volume, pool) in discarded.flat_map(|intent| &intent.volumes) {
            pools.entry(pool.clone()).or_default().push(volume.clone());
        }
        state.epoch
    });
    let delete = |(pool, volumes)| delete(node, pool, volumes, epoch);
    let results = join_all(pools.into_iter().map(delete)).await;
    results
        .into_iter()
        .find_map(Result::err)
        .map(|problem| problem.what)
}

async fn delete(node: &Node, pool: String, volumes: Vec<String>, epoch: Epoch) -> Result<()> {
    let mut result = Ok(());
    for id in volumes {
        match San::of(node, &pool).delete(id.clone(), epoch.0).await {
            Ok(()) => ask(node, PoolCommand::Deleted(id).into()).await?,
            Err(problem) if problem.code == api::Code::Busy => return Err(problem),
            Err(problem) => result = Err(problem),
        }
    }
    result
}
