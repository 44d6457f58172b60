//! Virtual machines that come to this node, or leave it, while they run: the work and the words of
//! [`cluster::Mover`], which knows the protocol.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Instant;

use aws_lc_rs::error::Unspecified;
use aws_lc_rs::rand;
use boxed::JoinHandle;
use cluster::agent::Failed;
use cluster::command::{Answer, Command};
use cluster::guest::{Phase, Progress, Way};
use cluster::model::{Landing, NetworkRole, NodeId};
use cluster::mover::{Deed, Figures, Key, Move, Work};
use cluster::{Mover, State};
use resource::{Host, Secret, qmp};
use tokio::sync::mpsc;
use tokio::time::{sleep_until, timeout};

use crate::jobs::orders;
use crate::limits;
use crate::node::Inner;

/// What the mover hears of.
enum News {
    /// Work has ended.
    Ended(Key, Work, Result<Figures, String>),
    /// Something that was said was taken, or was not.
    Answered(Key, bool),
}

/// Ends with whoever holds it.
struct Task(JoinHandle<()>);

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Runs until it is dropped. The guests go on.
pub(crate) async fn run(inner: Arc<Inner>, host: Host) {
    let mut changes = inner.member.voter().watch();
    let own = loop {
        match inner.id() {
            Some(own) => break own,
            None if changes.changed().await.is_err() => return,
            None => {}
        }
    };
    // What is to go on follows from a state that is not older than this service.
    while inner.member.voter().read().await.is_err() {
        // A failed voter answers at once. Without a pause this task could never be stopped.
        tokio::time::sleep(inner.timing.beat).await;
    }
    let mut mover = Mover::new(own, host.found());
    let (news, mut heard) = mpsc::channel(limits::JOBS_MAX);
    let mut tasks: BTreeMap<Key, Task> = BTreeMap::new();
    loop {
        let now = crate::now();
        let deeds = inner.look(|state| mover.next(now, state));
        tasks.retain(|key, _| mover.has(key));
        note(&inner, &mover, now);
        for deed in deeds {
            match deed {
                Deed::Do(key, each, work) => {
                    let before = tasks.remove(&key);
                    let task = begin(&inner, &host, (*each, work), news.clone(), (key, before));
                    tasks.insert(key, Task(task));
                }
                Deed::Say(key, command) => say(&inner, *command, news.clone(), key),
            }
        }
        tokio::select! {
            Some(news) = heard.recv() => match news {
                News::Ended(key, work, result) => mover.ended(crate::now(), key, work, result),
                News::Answered(key, taken) => mover.answered(crate::now(), key, taken),
            },
            changed = changes.changed() => if changed.is_err() { return },
            () = sleep_until(mover.wake_at(crate::now()).into()) => {}
        }
    }
}

fn begin(
    inner: &Arc<Inner>,
    host: &Host,
    (each, work): (Move, Work),
    news: mpsc::Sender<News>,
    (key, before): (Key, Option<Task>),
) -> JoinHandle<()> {
    let (inner, host) = (Arc::clone(inner), host.clone());
    boxed::spawn(async move {
        if let Some(mut before) = before {
            before.0.abort();
            // What it had begun is noted once it has ended.
            let _ = (&mut before.0).await;
        }
        tracing::debug!(role = each.role, ?work, "begins");
        let result = carry_out(&inner, &host, &each, work).await;
        match &result {
            Ok(_) => tracing::debug!(role = each.role, ?work, "done"),
            Err(why) => {
                tracing::warn!(role = each.role, ?work, why, "a live migration step failed");
            }
        }
        let _ = news.send(News::Ended(key, work, result)).await;
    })
}

fn say(inner: &Arc<Inner>, command: Command, news: mpsc::Sender<News>, key: Key) {
    let inner = Arc::clone(inner);
    boxed::spawn(async move {
        // A leader that has just died is not waited for: a guest may stand still.
        let asked = timeout(inner.timing.silence, inner.member.ask(command)).await;
        let taken = matches!(asked, Ok(Ok(Answer::Done)));
        tracing::debug!(?key, taken, "sent a migration command to the leader");
        let _ = news.send(News::Answered(key, taken)).await;
    });
}

async fn carry_out(
    inner: &Arc<Inner>,
    host: &Host,
    each: &Move,
    work: Work,
) -> Result<Figures, String> {
    match work {
        Work::Expect => {
            let landing = expect(inner, host, each).await;
            let landing = Some(landing.map_err(|failed| failed.why)?);
            return Ok(Figures {
                landing,
                ..Figures::default()
            });
        }
        Work::Send => return send(inner, host, each).await,
        Work::Release => {
            let progress = host
                .let_go(&each.here, taken_back(inner, each))
                .await
                .map_err(|error| error.to_string())?;
            let ram = &progress.ram;
            return Ok(Figures {
                // With post-copy the rest is still to follow.
                copied: ram.transferred.saturating_add(ram.remaining),
                stood: progress.downtime,
                ..Figures::default()
            });
        }
        Work::Keep => host
            .keep(&each.here)
            .await
            .map_err(|error| error.to_string())?,
        Work::Dismiss => {
            for place in std::iter::once(&each.there).chain(&each.disks) {
                host.kill(place).await.map_err(|error| error.to_string())?;
            }
        }
    }
    Ok(Figures::default())
}

/// Ends when a machine that was given away is no longer the other node's.
async fn taken_back(inner: &Inner, each: &Move) {
    let mut changes = inner.member.voter().watch();
    // The word that it is may be on its way here.
    let is_there = |state: &State| each.holds(state);
    while inner.look(is_there) && changes.changed().await.is_ok() {}
}

fn failed(error: &dyn std::fmt::Display) -> Failed {
    Failed {
        why: error.to_string(),
        lasting: false,
        event: None,
    }
}

async fn expect(inner: &Inner, host: &Host, each: &Move) -> Result<Landing, Failed> {
    let address = inner.look(|state| address(state, each.to, each.from));
    let why = "the two nodes share no network that allows migration: check `sanctum cluster network list`";
    let address = address.ok_or_else(|| failed(&why))?;
    let key = each.way.encrypted.then(new_key).transpose();
    let key = key.map_err(|error| failed(&error))?;
    let sealed = match &key {
        Some(key) => inner.keyring.seal(&each.role, key.as_bytes()),
        None => Ok(String::new()),
    };
    let sealed = sealed.map_err(|error| failed(&error))?;
    let key = key.map(Secret::from);
    let disks = each.disks.iter().map(|place| Ok(orders(inner, place)?.0));
    let disks = disks.collect::<Result<Vec<_>, Failed>>()?;
    let (machine, _) = orders(inner, &each.there)?;
    let port = host
        .expect(disks, machine, address, &each.way, key.as_ref())
        .await?;
    Ok(Landing {
        address: SocketAddr::new(address, port),
        key: sealed,
    })
}

fn new_key() -> Result<String, Unspecified> {
    let mut bytes = [0; 32];
    rand::fill(&mut bytes)?;
    Ok(bytes.iter().map(|byte| format!("{byte:02x}")).collect())
}

/// Whether there is a key in what the other node has said. Each node reads in the database whether the move is encrypted: what
/// does not fit to that is not used.
fn has_key(way: &Way, landing: &Landing) -> Result<bool, &'static str> {
    match (way.encrypted, !landing.key.is_empty()) {
        (true, false) => Err(
            "the migration must be encrypted, but the destination sent no key: run the same release on both nodes",
        ),
        (false, true) => Err(
            "migration encryption is off, but the destination sent a key: run the same release on both nodes",
        ),
        (encrypted, _) => Ok(encrypted),
    }
}

/// This node's address for what another one sends it: in the network for moves, else where no clients are, else anywhere.
fn address(state: &State, own: NodeId, other: NodeId) -> Option<IpAddr> {
    let mut networks: Vec<_> = state.networks.iter().collect();
    // Where people have said over which networks machines move, none goes over another one unnoticed.
    let is_for_moves = |role| role == NetworkRole::Migration;
    if networks.iter().any(|network| is_for_moves(network.role)) {
        networks.retain(|network| is_for_moves(network.role));
    }
    networks.sort_by_key(|network| match network.role {
        NetworkRole::Migration => 0,
        NetworkRole::Cluster => 1,
        NetworkRole::Storage => 2,
        NetworkRole::Client => 3,
    });
    let has_no_link = |subnet| {
        let mut faults = [own, other]
            .into_iter()
            .filter_map(|node| state.link_faults.get(&node));
        faults.any(|faults| {
            faults
                .unstable
                .contains(&cluster::uplinks::Uplink::Subnet(subnet))
        })
    };
    networks.sort_by_key(|network| has_no_link(network.subnet));
    let within = |node: NodeId, subnet: &ipnet::IpNet| {
        let mut addresses = state.nodes.get(&node)?.addresses.iter();
        let inside = addresses.find(|address| subnet.contains(&address.ip()));
        inside.map(SocketAddr::ip)
    };
    networks.into_iter().find_map(|network| {
        within(other, &network.subnet)?;
        within(own, &network.subnet)
    })
}

/// Sends a machine to the node that waits for it.
async fn send(inner: &Inner, host: &Host, each: &Move) -> Result<Figures, String> {
    let landing = each
        .landing
        .as_ref()
        .ok_or("the destination did not open a migration port")?;
    let key = match has_key(&each.way, landing)? {
        true => {
            let key = inner.keyring.open(&each.role, &landing.key);
            let key = key.map_err(|error| error.to_string())?;
            let key = std::str::from_utf8(&key).map_err(|error| error.to_string())?;
            Some(Secret::from(key.to_owned()))
        }
        false => None,
    };
    let mut figures = Figures::default();
    let tell = |progress: &qmp::migration::Progress| {
        figures.copied = progress.ram.transferred;
        let slowed = u64::from(progress.cpu_throttle_percentage.min(99));
        // It runs for 10 ms at a time.
        figures.slowed = figures.slowed.max(10 * slowed / (100 - slowed));
        if let Some(known) = inner.progress.lock().get_mut(&each.role) {
            show(known, progress);
        }
    };
    let (way, key) = (&each.way, key.as_ref());
    let sent = host.send(&each.here, landing.address, way, key, tell).await;
    let sent = sent.map_err(|error| error.to_string())?;
    if sent.paused && inner.look(|state| state.settings.feature_level < cluster::MOVES) {
        let why = "this feature level cannot migrate a paused VM: resume the VM, or upgrade all members and run `sanctum \
         cluster upgrade`";
        return Err(why.to_owned());
    }
    Ok(Figures {
        still: sent.still,
        paused: sent.paused,
        has_agent: sent.has_agent,
        ..figures
    })
}

/// Puts QEMU's figures into the words of the cluster.
fn show(known: &mut Progress, progress: &qmp::migration::Progress) {
    let ram = &progress.ram;
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a rate in whole bytes; a senseless one becomes 0 or the greatest number"
    )]
    let rate = (ram.mbps * 125_000.0) as u64;
    let changes = ram.dirty_pages_rate.saturating_mul(ram.page_size);
    known.total = ram.total;
    known.left = ram.remaining;
    known.copied = ram.transferred;
    known.rate = rate;
    known.changes = changes;
    known.slowed = progress.cpu_throttle_percentage;
    let gains = rate.checked_sub(changes).filter(|gains| *gains > 0);
    known.ends_in = gains.map(|gains| ram.remaining.saturating_mul(1000) / gains);
}

/// Keeps what people see of the machines that leave this node now.
fn note(inner: &Inner, mover: &Mover, now: Instant) {
    let mut known = inner.progress.lock();
    known.retain(|role, _| mover.leaving().any(|(leaves, ..)| leaves == role));
    for (role, to, phase, began) in mover.leaving() {
        let since = now.saturating_duration_since(began).as_millis();
        let one = known.entry(role.to_owned()).or_insert_with(|| Progress {
            to: inner.look(|state| state.node_name(to)),
            phase: Phase::Preparing,
            since: 0,
            total: 0,
            left: 0,
            copied: 0,
            rate: 0,
            changes: 0,
            slowed: 0,
            ends_in: None,
        });
        one.phase = phase;
        one.since = u64::try_from(since).unwrap_or(u64::MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Neither end takes the other's word for it.
    #[test]
    fn both_nodes_know_whether_a_move_is_encrypted() {
        let landing = |key: &str| Landing {
            address: "10.0.0.2:4444".parse().unwrap(),
            key: key.to_owned(),
        };
        let way = |encrypted| Way {
            encrypted,
            ..Way::default()
        };
        assert_eq!(has_key(&way(true), &landing("sealed")), Ok(true));
        assert_eq!(has_key(&way(false), &landing("")), Ok(false));
        assert!(has_key(&way(true), &landing("")).is_err());
        assert!(has_key(&way(false), &landing("sealed")).is_err());
    }
}
