//! What the leader does for all: sees who lives, plans, and keeps the voters as they should be.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster::events::{Code, Note};
use cluster::model::{DiskWitness, NodeId, Wait};
use cluster::{Command, Contact, Seen, Signs, State, Step, last_leading_node, plan, step};
use consensus::{Member, VoterId};
use tokio::time::{MissedTickBehavior, interval, timeout};
use trust::Fingerprint;

use crate::limits;
use crate::links::Place;
use crate::member::AskError;
use crate::node::Inner;
use crate::route;
use crate::wire::HeardOf;

/// Runs until it is dropped; does something while this voter leads.
pub(crate) async fn run(inner: Arc<Inner>) {
    let mut watch = inner.member.voter().watch();
    let mut before = None;
    loop {
        let now = watch.borrow_and_update().clone();
        if now.leads() {
            let since = last_word(&inner, now.term, before).await;
            lead(&inner, now.term, since).await;
            inner.member.be_deaf_to(BTreeSet::new());
        }
        before = last_leading_node(before, now.leader, &inner.member.voter().members());
        // It is the voter's own sender: it lives as long as the voter.
        let _ = watch.changed().await;
    }
}

/// When another leader can last have confirmed a lease. In general that is now, because a majority follows this leader.
///
/// `before` is the last node that led. Each of its leases needed an answer from another member, so its last lease is no later
/// than its last contact with any of them. That earlier time applies only if they all report it.
async fn last_word(inner: &Inner, term: u64, before: Option<VoterId>) -> Since {
    let now = crate::now();
    let elected = Since {
        elected: now,
        lost: None,
    };
    let others = inner.look(wanted_members);
    let before = before.filter(|before| *before != inner.member.voter().id());
    let lost = before.and_then(|before| others.get(&before)?.address.parse::<Place>().ok());
    let Some((lost, lost_voter)) = lost.zip(before) else {
        return elected;
    };
    let own = inner.member.voter().id();
    // Whom the database has dropped may vote for a moment yet, and have answered that leader.
    let voters = inner.member.voter().members().voters;
    if voters.iter().any(|(id, _)| !others.contains_key(id)) {
        return elected;
    }
    let mut last = inner.member.heard(&lost.host);
    for (id, member) in others
        .iter()
        .filter(|(id, _)| **id != own && Some(**id) != before)
    {
        let heard = last_contact(inner, (*id, member), (lost_voter, &lost.host), term).await;
        if heard.is_none() {
            tracing::debug!(%id, "a voter did not report its last contact with the previous leader");
            return elected;
        }
        last = last.max(heard);
    }
    Since {
        elected: now,
        lost: last.map(|last| (lost.host, last)),
    }
}

/// When a member last answered the host `lost`. In a term before `term`, the member could still confirm a lease of that host,
/// so it gets one heartbeat to learn of the election.
async fn last_contact(
    inner: &Inner,
    (id, member): (VoterId, &Member),
    (lost_voter, lost): (VoterId, &Fingerprint),
    term: u64,
) -> Option<Instant> {
    let (links, timing) = (inner.member.links(), inner.timing);
    let end = crate::now() + timing.beat;
    let (witness, limit) = (inner.member.disk_witness(), timing.silence / 2);
    while crate::now() < end {
        let HeardOf { term: at, ago } = match witness.as_ref().filter(|it| it.voter() == id) {
            Some(witness) => witness.heard(lost_voter, limit).await?,
            None => {
                let place = member.address.parse().ok()?;
                links.call(&place, route::HEARD, lost, limit).await.ok()?
            }
        };
        if at >= term {
            return crate::now().checked_sub(Duration::from_millis(ago?));
        }
        tokio::time::sleep(timing.beat / 10).await;
    }
    None
}

/// Since when this voter alone confirms what others ask.
#[derive(Clone, Copy, Debug)]
struct Since {
    elected: Instant,
    /// The leader before, and the last moment at which it can have confirmed something for itself.
    lost: Option<(Fingerprint, Instant)>,
}

impl Since {
    fn of(&self, host: &Fingerprint) -> Instant {
        match &self.lost {
            Some((lost, last)) if lost == host => *last,
            _ => self.elected,
        }
    }
}

async fn lead(inner: &Arc<Inner>, term: u64, since: Since) {
    let mut watch = inner.member.voter().watch();
    let mut timer = interval(inner.timing.beat);
    timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut pending = false;
    let mut members = boxed::JoinSet::new();
    let (mut witness, mut room) = (None, None);
    loop {
        let now = watch.borrow_and_update().clone();
        if !now.leads() || now.term != term {
            return;
        }
        let silent = silent(inner, since);
        if !pending {
            inner.member.be_deaf_to(silent.values().copied().collect());
        }
        let seen = see(inner, since, &silent);
        let mut commands = inner.look(|state| plan(state, &seen));
        commands.extend(see_witness(inner, &mut witness));
        commands.extend(see_room(inner, &mut room));
        // What was sent and not answered is settled by whatever is committed after it.
        if !commands.is_empty() || pending {
            let decided = Command::Each { commands };
            let asked = inner.member.decide(term, decided).await;
            pending = matches!(asked, Err(AskError::Failed(_)));
            if let Err(error) = &asked {
                tracing::info!(%error, "cannot commit placement decisions");
            }
        }
        if members.is_empty() {
            members.spawn(tend_members(Arc::clone(inner)));
        }
        while members.try_join_next().is_some() {}
        tokio::select! {
            _ = watch.changed() => {}
            _ = timer.tick() => {}
        }
    }
}

/// Tells people when the witness does not answer any more, or does again. `before`: whether it did last, and
/// since when: a new leader knows nothing of it yet.
fn see_witness(inner: &Inner, before: &mut Option<(bool, Instant)>) -> Option<Command> {
    let (name, voter, told) = inner.look(|state| {
        let (name, voter) = state.any_witness()?;
        Some((name.to_owned(), voter, state.witness_lost))
    })?;
    let watch = inner.member.voter().watch();
    let is_silent = watch.borrow().silent.contains_key(&voter);
    before.take_if(|(was, _)| *was != is_silent);
    let (_, since) = *before.get_or_insert((is_silent, crate::now()));
    let code = match is_silent {
        true => Code::WitnessLost,
        false => Code::WitnessBack,
    };
    let long = since.elapsed() > 2 * inner.timing.silence;
    (long && is_silent != told).then(|| Command::Note {
        note: Note::new(code, &name, ""),
    })
}

/// Tells people when the loss of a node would leave virtual machines without a place, or would not any more. It has to be so
/// at two looks in a row: `before` is the last one, and the number of what was to be told then.
fn see_room(inner: &Inner, before: &mut Option<(Instant, Option<u16>)>) -> Option<Command> {
    let is_early = |(at, _): &(Instant, _)| at.elapsed() < limits::ROOM_LOOK;
    if before.as_ref().is_some_and(is_early) {
        return None;
    }
    let note = inner.look(State::news_of_room);
    let number = note.as_ref().map(|note| note.number);
    let (_, last) = before.replace((crate::now(), number))?;
    let note = note.filter(|_| last == number)?;
    Some(Command::Note { note })
}

/// What has come in of each node but this one.
fn signs(inner: &Inner) -> Vec<(NodeId, Fingerprint, Signs)> {
    let (own, heart) = (inner.id(), inner.heart.lock().clone());
    let sign = |(id, host): (NodeId, Fingerprint)| {
        let signs = Signs {
            beat: heart.as_ref().and_then(|heart| heart.silent(id)),
            call: inner.member.heard(&host).map(|at| at.elapsed()),
            boot: heart.as_ref().and_then(|heart| heart.boot(id)),
        };
        (id, host, signs)
    };
    let nodes = inner.look(hosts).into_iter();
    nodes.filter(|(id, _)| Some(*id) != own).map(sign).collect()
}

/// Nodes that have been silent for too long.
fn silent(inner: &Inner, since: Since) -> BTreeMap<NodeId, Fingerprint> {
    let (leads, bound) = (since.elected.elapsed(), inner.timing.silence);
    let nodes = signs(inner).into_iter();
    let gone = nodes.filter(|(_, _, signs)| signs.is_silent(leads, bound));
    gone.map(|(id, host, _)| (id, host)).collect()
}

fn hosts(state: &State) -> Vec<(NodeId, Fingerprint)> {
    let nodes = state.nodes.iter();
    let host = |(id, node): (&NodeId, &cluster::model::Node)| Some((*id, node.host.parse().ok()?));
    nodes.filter_map(host).collect()
}

/// For the planner. `silent`: whom this host is deaf to by now.
fn see(inner: &Inner, since: Since, silent: &BTreeMap<NodeId, Fingerprint>) -> Seen {
    let pace = |id| inner.look(|state| state.nodes.get(&id).map(|node| node.pace));
    let contact = |(id, host, signs): (NodeId, Fingerprint, Signs)| {
        let pace = pace(id).unwrap_or_default();
        let contact = signs.contact(since.of(&host).elapsed(), silent.contains_key(&id), pace);
        (id, contact)
    };
    let here = Contact {
        alive: Some(true),
        boot: inner.boot.clone(),
        holds: Wait::NONE,
    };
    let others = signs(inner).into_iter().map(contact);
    Seen {
        now: crate::clock(),
        nodes: others.chain(inner.id().map(|id| (id, here))).collect(),
    }
}

/// Makes the members what the database says, a step at a time.
async fn tend_members(inner: Arc<Inner>) {
    let voter = inner.member.voter();
    let members = voter.members();
    if members.changing {
        return;
    }
    let wanted = inner.look(wanted_members);
    let lag = voter.watch().borrow().lag.clone();
    let done = match inner.look(|state| step(state, &wanted, &members, &lag)) {
        Some(Step::Add(id, member)) => voter.add_learner(id, member).await,
        Some(Step::Vote(next)) => voter.set_voters(next).await,
        Some(Step::Remove(id)) => voter.remove(id).await,
        None => {
            let _ = timeout(limits::TEND, voter.watch().changed()).await;
            return;
        }
    };
    if let Err(error) = done {
        tracing::info!(%error, "cannot update the cluster membership");
        tokio::time::sleep(inner.timing.beat).await;
    }
}

fn wanted_members(state: &State) -> BTreeMap<VoterId, Member> {
    let member = |name: &str, host: &str, addresses: &[_], witness| {
        Some(Member {
            name: name.to_owned(),
            address: Place::of(host, addresses)?.to_string(),
            witness,
        })
    };
    let nodes = state.nodes.values();
    let nodes = nodes.filter_map(|node| {
        Some((
            node.voter,
            member(&node.name, &node.host, &node.addresses, false)?,
        ))
    });
    let witness = state.witness().and_then(|(_, helper)| {
        Some((
            helper.voter?,
            member(&helper.name, &helper.host, &helper.addresses, true)?,
        ))
    });
    let disk = state.disk_witness.iter().map(|disk| {
        let member = Member {
            name: DiskWitness::NAME.to_owned(),
            address: DiskWitness::NAME.to_owned(),
            witness: true,
        };
        (disk.voter, member)
    });
    nodes.chain(witness).chain(disk).collect()
}
