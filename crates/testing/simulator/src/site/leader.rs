//! What the leader does for all, as crate `node` has it in `leader.rs`: sees who lives, plans with the real
//! planner, and keeps the voters as they should be.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster::model::Wait;
use cluster::{Command, Contact, Seen, Signs, State, Step, Timing, last_leading_node, plan, step};
use consensus::{Member, VoterId};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use super::machine::{Machine, Service};
use super::{Flaw, PACE, Site, node_of, now};

/// How often the members are looked after.
const TEND: Duration = Duration::from_secs(1);

/// Runs until it is dropped; does something while this voter leads.
pub(super) async fn run(site: Arc<Site>, own: usize, service: Service) {
    let mut watch = service.voter.watch();
    let mut before = None;
    loop {
        let state = watch.borrow_and_update().clone();
        if state.leads() {
            let term = state.term;
            let since = last_word(&site, own, &service, term, before).await;
            site.trace(|| format!("host {own} leads, term {term}, after {:?}", since.lost));
            lead(&site, own, &service, term, since).await;
            service.ears.lock().be_deaf_to(BTreeSet::new());
        }
        before = last_leading_node(before, state.leader, &service.voter.members());
        let _ = watch.changed().await;
    }
}

/// Since when this voter alone confirms what others ask.
#[derive(Clone, Copy, Debug)]
struct Since {
    elected: Instant,
    /// The leader before, and the last moment at which it can have confirmed something for itself.
    lost: Option<(usize, Instant)>,
}

impl Since {
    fn of(&self, node: usize) -> Instant {
        match self.lost {
            Some((lost, last)) if lost == node => last,
            _ => self.elected,
        }
    }
}

/// Asks all others when they heard the leader before this one last: it needed their answers.
async fn last_word(
    site: &Site,
    own: usize,
    service: &Service,
    term: u64,
    before: Option<VoterId>,
) -> Since {
    let elected = Since {
        elected: now(),
        lost: None,
    };
    let is_before = |machine: &&Machine| Some(machine.voter) == before;
    let lost = site.machines.iter().find(is_before);
    let Some(lost) = lost.map(|lost| lost.index).filter(|lost| *lost != own) else {
        return elected;
    };
    let mut last = service.ears.lock().last(&lost);
    let others = match site.plan.flaw {
        Some(Flaw::IgnoresWitness) => 0..site.plan.nodes,
        _ => 0..site.machines.len(),
    };
    for other in others.filter(|other| *other != own && *other != lost) {
        let heard = site.last_contact(own, other, lost, term).await;
        if heard.is_none() {
            return elected;
        }
        last = last.max(heard);
    }
    Since {
        lost: last.map(|last| (lost, last)),
        ..elected
    }
}

impl Site {
    /// When the host `to` last answered the host `lost`, once it has reached `term`.
    async fn last_contact(
        &self,
        from: usize,
        to: usize,
        lost: usize,
        term: u64,
    ) -> Option<Instant> {
        let timing = Timing::of(PACE);
        let end = now() + timing.beat;
        while now() < end {
            let asked = timeout(timing.silence / 2, self.ask_heard_of(from, to, lost));
            let (at, heard) = asked.await.ok()??;
            if at >= term {
                return heard;
            }
            sleep(timing.beat / 10).await;
        }
        None
    }

    /// The term in which a host is, and when it heard another one last.
    async fn ask_heard_of(
        &self,
        from: usize,
        to: usize,
        of: usize,
    ) -> Option<(u64, Option<Instant>)> {
        if self.is_array(to) {
            return self.ask_witness_for_contact(from, of).await;
        }
        self.pass(from, to).await;
        let there = self.machines[to].service()?;
        // The term first: what is heard after that counts.
        let term = there.voter.watch().borrow().term;
        let heard = there.ears.lock().last(&of);
        self.pass(to, from).await;
        Some((term, heard))
    }
}

async fn lead(site: &Arc<Site>, own: usize, service: &Service, term: u64, since: Since) {
    let timing = Timing::of(PACE);
    let mut watch = service.voter.watch();
    let mut timer = interval(timing.beat);
    timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut pending = false;
    let mut members = JoinSet::new();
    loop {
        let state = watch.borrow_and_update().clone();
        if !state.leads() || state.term != term {
            return;
        }
        let (nodes, leads) = (signs(site, own, service).into_iter(), now() - since.elected);
        let silent = nodes.filter(|(_, signs)| signs.is_silent(leads, timing.silence));
        let silent: BTreeSet<usize> = silent.map(|(node, _)| node).collect();
        if !pending {
            service.ears.lock().be_deaf_to(silent.clone());
        }
        let seen = see(site, own, service, since, &silent);
        let commands = service.voter.look(|database| plan(&database.state, &seen));
        if !commands.is_empty() || pending {
            site.trace(|| format!("host {own} plans {commands:?}"));
            let decided = Command::Each { commands };
            let asked = match site.plan.flaw {
                Some(Flaw::PlansForOthers) => site.ask(&service.voter, decided).await,
                _ => site.decide(&service.voter, term, decided).await,
            };
            pending = asked.is_none();
        }
        if members.is_empty() {
            let tends = tend(service.clone());
            members.spawn(site.machines[own].pause.keep(tends));
        }
        while members.try_join_next().is_some() {}
        tokio::select! {
            biased;
            _ = watch.changed() => {}
            _ = timer.tick() => {}
        }
    }
}

/// What has come in of each node but this one.
fn signs(site: &Site, own: usize, service: &Service) -> Vec<(usize, Signs)> {
    let (ears, beats) = (service.ears.lock(), service.beats.lock());
    let sign = |node: usize| {
        let beat = beats.get(&node);
        let signs = Signs {
            beat: beat.map(|(at, _)| now() - *at),
            call: ears.last(&node).map(|at| now() - at),
            boot: beat.map(|(_, boot)| boot.clone()),
        };
        (node, signs)
    };
    let others = (0..site.plan.nodes).filter(|node| *node != own);
    others.map(sign).collect()
}

fn see(site: &Site, own: usize, service: &Service, since: Since, silent: &BTreeSet<usize>) -> Seen {
    let contact = |(node, signs): (usize, Signs)| {
        let leads = now() - since.of(node);
        let mut contact = signs.contact(leads, silent.contains(&node), PACE);
        if site.plan.flaw == Some(Flaw::WaitsForNobody) {
            contact.holds = Wait::NONE;
        }
        (node_of(node), contact)
    };
    let here = Contact {
        alive: Some(true),
        boot: site.machines[own].boot(),
        holds: Wait::NONE,
    };
    let others = signs(site, own, service).into_iter().map(contact);
    Seen {
        now: site.millis(),
        nodes: others.chain([(node_of(own), here)]).collect(),
    }
}

/// Makes the members what the database says, a step at a time.
async fn tend(service: Service) {
    let voter = &service.voter;
    let members = voter.members();
    if members.changing {
        return;
    }
    let wanted = voter.look(|database| wanted(&database.state));
    let lag = voter.watch().borrow().lag.clone();
    let done = match voter.look(|database| step(&database.state, &wanted, &members, &lag)) {
        Some(Step::Add(id, member)) => voter.add_learner(id, member).await,
        Some(Step::Vote(next)) => voter.set_voters(next).await,
        Some(Step::Remove(id)) => voter.remove(id).await,
        None => {
            let _ = timeout(TEND, voter.watch().changed()).await;
            return;
        }
    };
    if done.is_err() {
        sleep(Timing::of(PACE).beat).await;
    }
}

fn wanted(state: &State) -> BTreeMap<VoterId, Member> {
    let member = |name: &String, witness| Member {
        name: name.clone(),
        address: String::new(),
        witness,
    };
    let nodes = state.nodes.values();
    let nodes = nodes.map(|node| (node.voter, member(&node.name, false)));
    let witness = state.witness();
    let witness = witness.and_then(|(_, helper)| Some((helper.voter?, member(&helper.name, true))));
    nodes.chain(witness).collect()
}
