//! Drains a node whose host shuts down, and resumes it after the next start.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use cluster::command::Cause;
use cluster::events::{Code, Note};
use cluster::model::{Kind, Life, NodeId, NodeWish, Order, Reached};
use cluster::{Command, State};
use tokio::time::sleep;

use crate::limits;
use crate::node::{Inner, Node};

impl Node {
    /// Moves this node's roles to other nodes, and stops in order those that cannot move or that need this host's SAN.
    /// Returns within [`limits::SHUTDOWN_TIME_MAX`] after the last transfer of VM memory or replicated data.
    #[boxed::future]
    pub async fn drain_for_shutdown(&self) {
        let inner = &self.inner;
        let Some(node) = inner.id() else { return };
        await_catch_up(inner, node).await;
        drain(inner, node).await;
    }
}

/// Waits for a limited time while the storage needs this server, but all others run and may soon be ready.
async fn await_catch_up(inner: &Inner, node: NodeId) {
    let waiting = |state: &State| {
        let (.., own) = state
            .storage_servers()
            .find(|(id, ..)| *id == node && !state.stopped)?;
        let others = || state.storage_servers().filter(|(id, ..)| *id != node);
        let all_run =
            others().all(|(id, other, _)| other.life != Life::Down && !state.is_shutting_down(id));
        let is_needed = own.needed || others().any(|(.., status)| status.behind.is_some());
        (all_run && is_needed).then(|| others().any(|(.., status)| status.catching_up))
    };
    let (began, mut last_progress) = (crate::now(), crate::now());
    while began.elapsed() < limits::SHUTDOWN_CATCH_UP_MAX
        && last_progress.elapsed() < limits::SHUTDOWN_CATCH_UP_IDLE
        && let Some(is_progressing) = inner.look(waiting)
    {
        if is_progressing && inner.member.voter().read().await.is_ok() {
            last_progress = crate::now();
        }
        sleep(limits::SHUTDOWN_POLL).await;
    }
}

async fn drain(inner: &Inner, node: NodeId) {
    *inner.shutting_down.lock().await = true;
    let before = inner.look(|state| wish(state, node));
    if let Some(before) = before.filter(|wish| *wish != NodeWish::Drained)
        && let Err(error) = inner.home.set_wish_after_boot(Some(before))
    {
        tracing::warn!(%error, "this node will stay drained after it boots; run `sanctum cluster node resume` then");
    }
    let began = crate::now();
    let (mut last_quorum, mut last_move): (Instant, Instant) = (began, began);
    let mut last_transfer = began;
    loop {
        let now = crate::now();
        if now - last_transfer >= limits::SHUTDOWN_TIME_MAX {
            tracing::error!("shutting down although some roles have not stopped");
            return;
        }
        if inner.member.voter().read().await.is_ok() {
            last_quorum = now;
            let (announce, state) = inner.look(|state| {
                (
                    state.announce_san_shutdown(node),
                    state.with_san_shutdown(node),
                )
            });
            if is_transferring(&state) {
                last_transfer = now;
            }
            let is_early = now - began < limits::SHUTDOWN_IDLE_TIME;
            let (is_busy, is_here) = progress(&state, node, is_early);
            if is_busy {
                last_move = now;
            }
            let gives_up = now - last_move >= limits::SHUTDOWN_IDLE_TIME
                || now - last_transfer >= limits::SHUTDOWN_MOVE_TIME;
            let mut commands = Vec::from_iter(state.stop_for_san_shutdown(node, !is_early));
            if !(is_early && state.drain_breaks_stop_order(node)) {
                commands.extend(next(&state, node, announce, gives_up));
            }
            if commands.is_empty() && !is_here && (gives_up || !holds_the_vote(inner)) {
                // Another node that shuts down needs this vote to learn that its roles have stopped.
                sleep(limits::SHUTDOWN_LINGER).await;
                return;
            }
            for command in commands {
                // A command that fails is repeated in the next round.
                let _ = inner.member.ask(command).await;
            }
        } else if now - last_quorum > inner.timing.clear {
            // Without quorum the agent has ended all roles by now.
            return;
        }
        sleep(limits::SHUTDOWN_POLL).await;
    }
}

fn wish(state: &State, node: NodeId) -> Option<NodeWish> {
    state.nodes.get(&node).map(|node| node.wish)
}

/// Whether VM memory is being migrated or saved for a drain, a cluster stop or a SAN's shutdown. Such a transfer ends by itself if it stalls.
fn is_transferring(state: &State) -> bool {
    state.roles.iter().any(|(role, standing)| {
        let is_leaving = |node| {
            state.nodes.get(&node).is_some_and(|it| {
                it.life != Life::Down && (it.wish == NodeWish::Drained || state.must_stop(role))
            })
        };
        standing.at.as_ref().is_some_and(|at| {
            let is_saving = standing.keeps_memory()
                && standing.role.resources.iter().any(|(name, resource)| {
                    matches!(resource.kind, Kind::Machine { .. })
                        && at.reached.get(name) == Some(&Reached::Stopping)
                });
            // A migration that keeps failing is retried forever.
            let is_migrating =
                standing.moving.is_some() && standing.stays < cluster::limits::STAYS_MAX;
            (is_saving || is_migrating || state.is_in_post_copy(standing)) && is_leaving(at.node)
                || standing.follows_from.is_some_and(is_leaving)
        })
    })
}

/// Whether a VM is leaving the node or waits for its turn, and whether the node is still needed.
///
/// It is also needed while another drained node has roles: when a whole site shuts down, they need its vote to stop.
/// Roles that only run there count while `is_early`, for that node may be drained without shutting down.
fn progress(state: &State, node: NodeId, is_early: bool) -> (bool, bool) {
    // Roles that must stop need this node's vote or SAN. Their order holds only for the idle time, because a battery may be running out.
    let (mut is_busy, mut is_needed) = (false, state.is_stopping());
    for (name, standing) in &state.roles {
        let Some(at) = &standing.at else { continue };
        let stops = at.order == Order::Stop;
        // Until a VM runs on its new node, it may have to come back.
        let has_left =
            at.from.is_some_and(|from| from.node == node) || standing.follows_from == Some(node);
        let may_move = standing.is_machine()
            && !stops
            && !state.must_stop(name)
            && !standing.homeless
            && standing.stays < cluster::limits::STAYS_MAX;
        is_busy |= has_left || at.node == node && (standing.moving.is_some() || may_move);
        is_needed |= has_left
            || at.node == node
            || (stops || is_early) && wish(state, at.node) == Some(NodeWish::Drained);
    }
    (is_busy, is_needed)
}

/// Whether this node has the cluster's only vote and is to pass it on.
fn holds_the_vote(inner: &Inner) -> bool {
    let voters = inner.member.voter().members().voters;
    let voters: BTreeSet<_> = voters.iter().map(|(id, _)| *id).collect();
    voters.len() == 1 && inner.look(|state| cluster::voters(state, &voters)) != voters
}

fn next(state: &State, node: NodeId, announce: Option<Command>, gives_up: bool) -> Vec<Command> {
    let drain = Command::WishNode {
        node,
        wish: NodeWish::Drained,
    };
    if let Some(announce) = announce {
        let detail = "the host is shutting down; roles that need its SAN stop until it is back";
        let note = Note::new(Code::Changed, &state.node_name(node), detail);
        return vec![Command::each([announce, drain, Command::Note { note }])];
    }
    if wish(state, node).is_some_and(|wish| wish != NodeWish::Drained) {
        return vec![drain];
    }
    let is_last = state
        .nodes
        .values()
        .all(|it| it.life == Life::Down || it.wish == NodeWish::Drained);
    let stop = |(name, standing): (&String, &cluster::Standing)| {
        let at = standing.at.as_ref()?;
        if standing.arrives() || state.is_in_post_copy(standing) {
            return None;
        }
        if standing.homeless && state.pool_must_wait(name) {
            return None;
        }
        let cannot_move = standing.homeless && !state.must_stop(name);
        ((gives_up || cannot_move) && at.node == node && at.order == Order::Run).then(|| {
            Command::Stop {
                name: name.clone(),
                epoch: at.epoch,
                // A move discards memory that no other node can load, but this VM waits for its own node.
                cause: match state.must_stop(name) || is_last && standing.keeps_memory() {
                    true => Cause::Offline,
                    false => Cause::Moves,
                },
            }
        })
    };
    state.roles.iter().filter_map(stop).collect()
}

/// After a shutdown, lets the node take roles again and starts the roles that need its SAN.
pub(crate) async fn resume(inner: Arc<Inner>, node: NodeId) {
    let before = inner.home.wish_after_boot();
    let guard = loop {
        if inner.member.voter().read().await.is_ok() {
            let guard = inner.shutting_down.lock().await;
            if *guard {
                return;
            }
            let commands: Vec<_> = inner.look(|state| {
                let before = before.filter(|_| wish(state, node) == Some(NodeWish::Drained));
                let resume = before.map(|wish| Command::WishNode { node, wish });
                resume
                    .into_iter()
                    .chain(state.announce_san_start(node))
                    .collect()
            });
            if commands.is_empty() || commit(&inner, Command::each(commands)).await {
                break guard;
            }
        }
        sleep(limits::SHUTDOWN_POLL).await;
    };
    if before.is_some()
        && let Err(error) = inner.home.set_wish_after_boot(None)
    {
        tracing::warn!(%error, "cannot clear the resume marker; this node will also be resumed after its next start");
    }
    drop(guard);
    start_stopped_roles(&inner, node).await;
}

/// Starts the roles that this node had to stop itself, because the leader might not have.
async fn start_stopped_roles(inner: &Inner, node: NodeId) {
    let mut marks = inner.look(|state| state.san_shutdown_marks(node));
    while !marks.is_empty() {
        let start = inner.look(|state| state.start_after_san_shutdown(&mut marks));
        if let Some(start) = start {
            let guard = inner.shutting_down.lock().await;
            if *guard {
                return;
            }
            commit(inner, start).await;
        }
        sleep(limits::TEND).await;
    }
}

/// Whether the command has succeeded and this node's database shows it.
async fn commit(inner: &Inner, command: Command) -> bool {
    inner.member.ask(command).await.is_ok() && inner.member.voter().read().await.is_ok()
}
