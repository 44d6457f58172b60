//! A node's own part, as crate `node` has it in `runner.rs`: asks a quorum for its lease, and does what the
//! real [`Agent`] says.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use cluster::agent::Failed;
use cluster::{Action, Agent, Command, Job, Place, Timing};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{MissedTickBehavior, interval, sleep_until, timeout};

use super::hands::Hands;
use super::machine::Service;
use super::{Flaw, PACE, Site, node_of, now};

/// What the runner hears of.
enum News {
    /// A quorum has confirmed a question that began then.
    Confirmed(Instant),
    /// A job has ended.
    Ended(Place, Job, Result<(), Failed>),
}

/// A task that ends with whoever holds it.
pub(super) struct Task(pub(super) JoinHandle<()>);

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

struct Runner {
    hands: Hands,
    agent: Agent,
    jobs: BTreeMap<Place, Task>,
    lease: watch::Sender<Option<Instant>>,
    news: mpsc::Sender<News>,
    says: mpsc::Sender<Command>,
}

/// Runs until it is dropped. What it has started goes on.
pub(super) async fn run(site: Arc<Site>, own: usize, service: Service) {
    let timing = Timing::of(PACE);
    let (news, mut heard) = mpsc::channel(64);
    let (says, said) = mpsc::channel(256);
    let node = node_of(own);
    let mut changes = service.voter.watch();
    while !service
        .voter
        .look(|database| database.state.nodes.contains_key(&node))
    {
        let _ = timeout(timing.silence, changes.changed()).await;
    }
    let machine = &site.machines[own];
    let lives = lease(Arc::clone(&site), service.clone(), news.clone());
    let speaks = say(Arc::clone(&site), service.clone(), said);
    let _beside = [Task(machine.spawn(lives)), Task(machine.spawn(speaks))];
    let (found, last) = {
        let kernel = machine.kernel.lock();
        let found: Vec<Place> = kernel.runs.keys().cloned().collect();
        (found, kernel.lease)
    };
    let last = last.filter(|_| !found.is_empty()).unwrap_or_else(now);
    let (lease, leases) = watch::channel(None);
    let mut runner = Runner {
        agent: Agent::new(node, machine.boot(), timing, now(), last, found),
        hands: Hands {
            site: Arc::clone(&site),
            own,
            service,
            lease: leases,
        },
        jobs: BTreeMap::new(),
        lease,
        news,
        says,
    };
    loop {
        runner.step();
        let wake = runner.agent.wake_at(now());
        tokio::select! {
            biased;
            Some(news) = heard.recv() => runner.hear(news),
            _ = changes.changed() => {}
            () = sleep_until(wake.into()) => {}
        }
    }
}

/// Asks a quorum again and again whether this node takes part.
async fn lease(site: Arc<Site>, service: Service, news: mpsc::Sender<News>) {
    let mut timer = interval(Timing::of(PACE).renew);
    timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        timer.tick().await;
        let asked = now();
        let alone = site.plan.flaw == Some(Flaw::TrustsItself);
        let sure = alone || site.read(&service.voter).await;
        if sure && news.send(News::Confirmed(asked)).await.is_err() {
            return;
        }
    }
}

/// Proposes what the agent says, one after the other.
async fn say(site: Arc<Site>, service: Service, mut said: mpsc::Receiver<Command>) {
    while let Some(command) = said.recv().await {
        // Whatever comes of it, the agent says again what the state does not show.
        let asked = site.ask(&service.voter, command);
        let _ = timeout(2 * Timing::of(PACE).silence, asked).await;
    }
}

impl Runner {
    fn step(&mut self) {
        let now = now();
        let agent = &mut self.agent;
        let voter = &self.hands.service.voter;
        let actions = voter.look(|database| agent.next(now, &database.state));
        for action in actions {
            match action {
                Action::Do(place, job) => self.begin(place, job),
                // Where there is no room it is said again a little later.
                Action::Say(command) => drop(self.says.try_send(*command)),
            }
        }
    }

    fn begin(&mut self, place: Place, job: Job) {
        let (hands, news) = (self.hands.clone(), self.news.clone());
        let before = self.jobs.remove(&place);
        let at = place.clone();
        let machine = &self.hands.site.machines[self.hands.own];
        let task = machine.spawn(async move {
            if let Some(mut before) = before {
                before.0.abort();
                // What it had begun is noted once it has ended.
                let _ = (&mut before.0).await;
            }
            let result = hands.carry_out(&at, job).await;
            let own = hands.own;
            hands.site.trace(|| match &result {
                Ok(()) => format!("host {own}: {job:?} {at}"),
                Err(failed) => format!("host {own}: {job:?} {at}: {}", failed.why),
            });
            let _ = news.send(News::Ended(at, job, result)).await;
        });
        self.jobs.insert(place, Task(task));
    }

    fn hear(&mut self, news: News) {
        match news {
            News::Ended(place, job, result) => self.agent.ended(now(), &place, job, result),
            News::Confirmed(asked) => {
                self.agent.confirm(asked);
                // First what the state of now says: an address that is not ours any more is not renewed.
                self.step();
                self.renew(asked);
            }
        }
        self.jobs.retain(|_, job| !job.0.is_finished());
    }

    fn renew(&mut self, asked: Instant) {
        let by = asked + Timing::of(PACE).set;
        self.lease.send_replace(Some(by));
        for place in self.hands.renew(asked, by, &self.agent.holds()) {
            self.agent.died(now(), &place);
        }
    }
}
