//! A node's part in moves of virtual machines, as crate `node` has it in `moves.rs` and `jobs.rs`: does what the real
//! [`Mover`] says, and waits for a guest that comes before it is started.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster::agent::Failed;
use cluster::model::Landing;
use cluster::mover::{Deed, Figures, Key, Move, Work};
use cluster::{Answer, Command, Mover, Place, Timing};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{sleep, sleep_until, timeout};

use super::chance::Who;
use super::disks::Whence;
use super::founding::GUEST;
use super::guests::Spot;
use super::hands::{Hands, failed};
use super::machine::Service;
use super::runner::Task;
use super::{Flaw, PACE, Site, host_of, node_of, now};

/// What the mover hears of.
enum News {
    /// Work has ended.
    Ended(Key, Work, Result<Figures, String>),
    /// Something that was said was taken, or was not.
    Answered(Key, bool),
}

/// A node, as its work sees it.
#[derive(Clone)]
struct Here {
    site: Arc<Site>,
    own: usize,
    service: Service,
    news: mpsc::Sender<News>,
}

/// Runs until it is dropped. The guests go on.
pub(super) async fn run(site: Arc<Site>, own: usize, service: Service) {
    let (timing, node) = (Timing::of(PACE), node_of(own));
    let voter = service.voter.clone();
    let mut changes = voter.watch();
    while !voter.look(|database| database.state.nodes.contains_key(&node)) {
        let _ = timeout(timing.silence, changes.changed()).await;
    }
    // What is to go on follows from a state that is not older than this service.
    while !site.read(&voter).await {
        sleep(timing.beat).await;
    }
    let found: Vec<Place> = {
        let kernel = site.machines[own].kernel.lock();
        kernel.runs.keys().cloned().collect()
    };
    let mut mover = Mover::new(node, found);
    let pause = Arc::clone(&site.machines[own].pause);
    let (news, mut heard) = mpsc::channel(64);
    let here = Here {
        site,
        own,
        service,
        news,
    };
    let (mut tasks, mut words) = (BTreeMap::<Key, Task>::new(), JoinSet::new());
    loop {
        let deeds = voter.look(|database| mover.next(now(), &database.state));
        tasks.retain(|key, _| mover.has(key));
        for deed in deeds {
            match deed {
                Deed::Do(key, each, work) => {
                    let task = here.begin(key, (*each, work), tasks.remove(&key));
                    tasks.insert(key, task);
                }
                Deed::Say(key, command) => {
                    words.spawn(pause.keep(here.clone().say(key, *command)));
                }
            }
        }
        while words.try_join_next().is_some() {}
        tokio::select! {
            biased;
            Some(news) = heard.recv() => match news {
                News::Ended(key, work, result) => mover.ended(now(), key, work, result),
                News::Answered(key, taken) => mover.answered(now(), key, taken),
            },
            _ = changes.changed() => {}
            () = sleep_until(mover.wake_at(now()).into()) => {}
        }
    }
}

impl Here {
    /// Begins work, in place of what runs for the same end.
    fn begin(&self, key: Key, (each, work): (Move, Work), before: Option<Task>) -> Task {
        let here = self.clone();
        let machine = &self.site.machines[self.own];
        Task(machine.spawn(async move {
            if let Some(mut before) = before {
                before.0.abort();
                // What it had begun is noted once it has ended.
                let _ = (&mut before.0).await;
            }
            let result = here.carry_out(&each, work).await;
            let (own, epoch) = (here.own, key.1);
            here.site.trace(|| match &result {
                Ok(_) => format!("host {own}: {work:?} for epoch {epoch}"),
                Err(why) => format!("host {own}: {work:?} for epoch {epoch}: {why}"),
            });
            let _ = here.news.send(News::Ended(key, work, result)).await;
        }))
    }

    async fn say(self, key: Key, command: Command) {
        // A leader that has just died is not waited for: a guest may stand still.
        let asked = self.site.ask(&self.service.voter, command);
        let asked = timeout(Timing::of(PACE).silence, asked).await;
        let taken = matches!(asked, Ok(Some(Answer::Done)));
        let _ = self.news.send(News::Answered(key, taken)).await;
    }

    async fn carry_out(&self, each: &Move, work: Work) -> Result<Figures, String> {
        let site = &self.site;
        let spot = |node, place: &Place| Spot {
            host: host_of(node),
            epoch: place.epoch,
        };
        let (here, there) = (spot(each.from, &each.here), spot(each.to, &each.there));
        if work != Work::Release && site.fails(Who::Guest(self.own)) {
            return Err("the dice said so".to_owned());
        }
        let mut figures = Figures::default();
        let places = || std::iter::once(&each.there).chain(&each.disks);
        match work {
            Work::Expect => {
                places().for_each(|place| site.machines[self.own].begin(place));
                site.expect(there).await?;
                figures.landing = Some(Landing {
                    address: ([10, 0, 0, 1], 4444).into(),
                    key: "sealed".to_owned(),
                });
            }
            Work::Send => site.send(here, there).await?,
            Work::Release => {
                let gone = site.let_go(here, self.taken_back(each)).await;
                if site.plan.flaw != Some(Flaw::SaysGone) {
                    gone?;
                }
            }
            Work::Keep => site.keep(here).await?,
            Work::Dismiss => {
                site.end_guest(there);
                let gives_up = |world: &mut crate::world::World| {
                    world.give_up(there.host, there.epoch.0);
                };
                site.disks.of(GUEST, gives_up);
                let mut kernel = site.machines[self.own].kernel.lock();
                for place in places() {
                    kernel.runs.remove(place);
                }
            }
        }
        Ok(figures)
    }

    /// Ends when a machine that was given away is no longer the other node's.
    async fn taken_back(&self, each: &Move) {
        let voter = &self.service.voter;
        let mut changes = voter.watch();
        while voter.look(|database| each.holds(&database.state)) && changes.changed().await.is_ok()
        {
        }
    }
}

/// What a job waits for where a machine may have come from another node.
impl Hands {
    pub(super) const fn spot(&self, place: &Place) -> Spot {
        Spot {
            host: self.own,
            epoch: place.epoch,
        }
    }

    /// How a placement begins.
    pub(super) fn whence(&self, place: &Place) -> Whence {
        self.service.voter.look(|database| {
            let standing = database.state.roles.get(&place.role);
            let at = standing.and_then(|standing| standing.at.as_ref());
            let at = at.filter(|at| at.epoch == place.epoch);
            match at.map(|at| (at.again, at.from)) {
                Some((Some(again), _)) => Whence::Back(again),
                Some((None, Some(_))) => Whence::Comes,
                _ => Whence::Anew,
            }
        })
    }

    /// Until a guest is all there its old node may still need the disks.
    pub(super) async fn await_arrival(&self, place: &Place) -> Result<(), Failed> {
        if place.role != GUEST {
            return Ok(());
        }
        let comes = matches!(self.whence(place), Whence::Comes);
        let arrived = self.site.await_arrival(self.spot(place), comes).await;
        arrived.map_err(failed)
    }

    /// Waits for the last word of the node that a machine comes from: its guest may have run on there for a moment.
    pub(super) async fn all_has_come(&self, place: &Place) -> Result<(), Failed> {
        let voter = &self.service.voter;
        let mut changes = voter.watch();
        loop {
            if !self.is_here(place) {
                return Err(failed("it is not this node's any more"));
            }
            if self.is_whole(place) {
                return Ok(());
            }
            let changed = changes.changed().await;
            changed.map_err(|_| failed("the service ends"))?;
        }
    }

    pub(super) fn is_whole(&self, place: &Place) -> bool {
        let voter = &self.service.voter;
        voter.look(|database| database.state.is_whole(place))
    }
}
