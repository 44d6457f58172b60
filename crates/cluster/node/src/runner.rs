//! The node's own part: asks the quorum for its lease, and does what the agent says.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use boxed::JoinHandle;
use cluster::agent::Failed;
use cluster::command::Command;
use cluster::events::{Code, Note};
use cluster::model::NodeId;
use cluster::{Action, Agent, Job, Place};
use net::Lease;
use resource::Host;
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval, sleep, sleep_until, timeout};

use crate::limits;
use crate::networks::Networks;
use crate::node::{Inner, Peers};
use crate::pulse::{Heart, paths};

/// What the runner hears of.
enum News {
    /// A quorum has confirmed a question that began then.
    Confirmed(Instant),
    /// A job has ended.
    Ended(Place, Job, Result<(), Failed>),
    /// A process of a resource has ended by itself.
    Died(Place),
}

struct Runner {
    inner: Arc<Inner>,
    host: Host,
    agent: Agent,
    jobs: BTreeMap<Place, JoinHandle<()>>,
    /// When the last question began that a quorum confirmed.
    confirmed: Option<Instant>,
    /// When each place was looked at thoroughly.
    looked: BTreeMap<Place, Instant>,
    news: mpsc::Sender<News>,
    says: mpsc::Sender<Command>,
}

/// Runs until it is dropped. What it has started goes on.
pub(crate) async fn run(inner: Arc<Inner>, host: Host) {
    let (news, mut heard) = mpsc::channel(limits::JOBS_MAX);
    let (says, said) = mpsc::channel(limits::PROPOSALS_WAITING);
    let node = take_part(&inner).await;
    let beside = [
        boxed::spawn(lease(
            Arc::clone(&inner),
            news.clone(),
            host.found().is_empty(),
        )),
        boxed::spawn(crate::roster::report::follow(Arc::clone(&inner))),
        boxed::spawn(say(Arc::clone(&inner), said)),
        boxed::spawn(deaths(host.clone(), news.clone())),
        boxed::spawn(introduce(Arc::clone(&inner), node)),
        boxed::spawn(crate::uplinks::report(Arc::clone(&inner), node)),
        boxed::spawn(crate::leftovers::report(
            Arc::clone(&inner),
            host.clone(),
            node,
        )),
        boxed::spawn(crate::portals::follow(Arc::clone(&inner))),
        boxed::spawn(crate::shutdown::resume(Arc::clone(&inner), node)),
        boxed::spawn(find_out(Arc::clone(&inner), host.clone())),
    ];
    let _beside = beside.map(Ending);
    let now = crate::now();
    let found = host.found();
    let last = if found.is_empty() {
        now
    } else {
        last_lease(&inner.options.run, now)
    };
    let boot = inner.boot.clone();
    let agent = Agent::new(node, boot, inner.timing, now, last, found);
    let mut runner = Runner {
        inner,
        host,
        agent,
        jobs: BTreeMap::new(),
        confirmed: None,
        looked: BTreeMap::new(),
        news,
        says,
    };
    let mut changes = runner.inner.member.voter().watch();
    loop {
        runner.step();
        let wake = runner.agent.wake_at(crate::now());
        tokio::select! {
            Some(news) = heard.recv() => runner.hear(news).await,
            _ = changes.changed() => {}
            () = sleep_until(wake.into()) => {}
        }
    }
}

/// A task that ends with whoever holds this.
struct Ending(JoinHandle<()>);

impl Drop for Ending {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Drop for Runner {
    fn drop(&mut self) {
        self.jobs.values().for_each(JoinHandle::abort);
    }
}

/// Waits until the cluster has noted this node, and follows its settings from then on.
async fn take_part(inner: &Arc<Inner>) -> NodeId {
    let mut changes = inner.member.voter().watch();
    loop {
        if let Some(id) = inner.id() {
            return id;
        }
        inner.finish_reform().await;
        // It is the voter's own sender: it lives as long as the voter.
        let _ = timeout(inner.timing.silence, changes.changed()).await;
    }
}

impl Runner {
    fn step(&mut self) {
        let now = crate::now();
        let voter = self.inner.member.voter();
        let actions = voter.look(|state| self.agent.next(now, state));
        for action in actions {
            match action {
                Action::Do(place, job) => self.begin(place, job),
                // Where there is no room it is said again a little later.
                Action::Say(command) => drop(self.says.try_send(*command)),
            }
        }
    }

    fn begin(&mut self, place: Place, job: Job) {
        let now = crate::now();
        let last = self.looked.get(&place);
        let thorough = job == Job::Look
            && last.is_none_or(|at| now.saturating_duration_since(*at) >= limits::THOROUGH);
        if thorough {
            self.looked.insert(place.clone(), now);
        }
        tracing::debug!(%place, ?job, "begins");
        let (inner, host, news) = (
            Arc::clone(&self.inner),
            self.host.clone(),
            self.news.clone(),
        );
        let before = self.jobs.remove(&place);
        let at = place.clone();
        let task = boxed::spawn(async move {
            if let Some(before) = before {
                before.abort();
                // What it had begun is noted once it has ended.
                let _ = before.await;
            }
            let result = crate::jobs::carry_out(inner, host, at.clone(), job, thorough).await;
            if let Err(failed) = &result {
                tracing::warn!(place = %at, ?job, why = failed.why, "failed");
            }
            let _ = news.send(News::Ended(at, job, result)).await;
        });
        self.jobs.insert(place, task);
    }

    async fn hear(&mut self, news: News) {
        let now = crate::now();
        match news {
            News::Ended(place, job, result) => self.agent.ended(now, &place, job, result),
            News::Died(place) => self.agent.died(now, &place),
            News::Confirmed(asked) => {
                self.agent.confirm(asked);
                self.note_gap(asked, now);
                // First what the state of now says: an address that is not ours any more is not renewed.
                self.step();
                self.renew(asked).await;
            }
        }
        for note in self.host.take_notes() {
            self.inner.member.tell(note);
        }
        self.jobs.retain(|_, job| !job.is_finished());
        let here = |place: &Place| self.agent.places().any(|one| one == place);
        self.looked.retain(|place, _| here(place));
    }

    /// Tells afterwards of a time without a quorum: before, nobody would have noted it.
    fn note_gap(&mut self, asked: Instant, now: Instant) {
        let before = self.confirmed.replace(asked);
        // The lease also ends, and the roles stop, if the request was in time and only its response was late.
        let gap = before.map(|before| now.saturating_duration_since(before));
        if let Some(gap) = gap.filter(|gap| *gap > self.inner.timing.lease)
            && !self.inner.look(|state| state.stopped)
        {
            let detail = format!("no quorum for {} s", gap.as_secs());
            let note = Note::new(Code::QuorumLost, &self.inner.options.name, &detail);
            self.inner.member.tell(note);
            // Otherwise, the next response would report the same outage.
            self.confirmed = Some(now);
        }
    }

    async fn renew(&mut self, asked: Instant) {
        note_lease(&self.inner.options.run, asked);
        let timing = self.inner.timing;
        let lease = Lease {
            life: timing.address,
            by: (asked + timing.set).into(),
        };
        let entitled = self.agent.holds();
        for (place, trouble) in self
            .host
            .renew(lease, |place| entitled.contains(place))
            .await
        {
            tracing::warn!(%place, %trouble, "cannot renew the lease of an IP address");
            let mut failed = Failed::from(trouble);
            // It was set once: what hinders that is not the reason.
            failed.event.get_or_insert(Code::ResourceFailed);
            self.agent.failed(crate::now(), &place, failed);
        }
    }
}

/// Notes when the last question that was confirmed began, for a service that is started after this one. The
/// file is in memory, and its digits are changed where they stand: there may be no room for others. A missing one counts as long
/// ago.
fn note_lease(run: &Path, asked: Instant) {
    let at = since_boot().saturating_sub(asked.elapsed());
    let digits = format!("{:020}", at.as_millis());
    let mut options = File::options();
    options.write(true).create(true).truncate(false);
    let file = options.open(run.join("lease"));
    let _ = file.and_then(|mut file| file.write_all(digits.as_bytes()));
}

/// When the last question began that the service before this one had confirmed.
fn last_lease(run: &Path, now: Instant) -> Instant {
    let noted = std::fs::read_to_string(run.join("lease")).ok();
    let at = noted
        .and_then(|text| text.parse().ok())
        .map_or(Duration::ZERO, Duration::from_millis);
    let age = since_boot().saturating_sub(at);
    now.checked_sub(age).unwrap_or(now)
}

/// The clock that [`Instant`] reads.
fn since_boot() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    Duration::try_from(time).unwrap_or_default()
}

/// Asks a quorum again and again whether this node takes part.
async fn lease(inner: Arc<Inner>, news: mpsc::Sender<News>, is_idle: bool) {
    // Without a lease, no role starts. Roles that already run cannot wait.
    if is_idle && crate::roster::report::is_superseded(&inner).await {
        return;
    }
    let mut next = crate::now();
    loop {
        sleep_until(next.into()).await;
        let asked = crate::now();
        // All nodes ask at the same time of day, so that one round of heartbeats confirms them all.
        next = asked + crate::until_shared_tick(inner.timing.renew);
        if inner.member.voter().read().await.is_ok()
            && news.send(News::Confirmed(asked)).await.is_err()
        {
            return;
        }
    }
}

/// Proposes what the agent says, one after the other: a later word must not be overtaken.
async fn say(inner: Arc<Inner>, mut said: mpsc::Receiver<Command>) {
    while let Some(command) = said.recv().await {
        // Whatever comes of it, the agent says again what the state does not show.
        let report = async {
            if let Command::Ended { name, epoch } = &command {
                crate::jobs::saving::report_loss(&inner, name, *epoch).await?;
            }
            Ok::<_, Box<dyn std::error::Error + Send + Sync>>(inner.member.ask(command).await?)
        };
        let asked = timeout(2 * inner.timing.silence, report).await;
        if !matches!(asked, Ok(Ok(_))) {
            tracing::debug!(?asked, "cannot commit a status report");
        }
    }
}

async fn deaths(host: Host, news: mpsc::Sender<News>) {
    loop {
        let place = host.next_ended().await;
        if news.send(News::Died(place)).await.is_err() {
            return;
        }
    }
}

/// Finds out what this host can give to virtual machines, once the cluster has them.
async fn find_out(inner: Arc<Inner>, host: Host) {
    let mut failures = 0;
    loop {
        let level = inner.look(|state| state.settings.feature_level);
        if level == 0 {
            // The database of a new node arrives in a moment.
            sleep(limits::DATABASE_POLL).await;
            continue;
        }
        if level >= cluster::MACHINES {
            let found = host.capacity().await;
            failures = if found.is_ok() { 0 } else { failures + 1 };
            match found {
                Ok(capacity) => *inner.capacity.lock() = Some(capacity),
                Err(error) => {
                    tracing::warn!(%error, "cannot determine this node's VM capacity");
                    if failures >= limits::CAPACITY_TRIES {
                        *inner.capacity.lock() = Some(vm::capacity::of_host(None));
                    }
                }
            }
        }
        sleep(limits::CAPACITY_LOOK).await;
    }
}

/// Tells the cluster what this host is, keeps the heartbeats going to those that there are, and tells when a
/// network fails.
async fn introduce(inner: Arc<Inner>, node: NodeId) {
    let heart = Heart::start(
        node,
        inner.boot.clone(),
        inner.heart_key(),
        inner.timing.beat,
    );
    let heart = Arc::new(heart);
    *inner.heart.lock() = Some(Arc::clone(&heart));
    let mut networks = Networks::default();
    let mut timer = interval(limits::TEND);
    timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        timer.tick().await;
        let (peers, paced) = peers(&inner, node);
        heart.set(&inner.options.listen, &peers);
        if paced != inner.sensitivity {
            let notes = crate::home::Notes {
                sensitivity: paced,
                membership: inner.membership,
            };
            if inner.home.note(notes).is_ok() {
                inner.stale.send_replace(true);
            }
        }
        let interfaces = inner.net.interfaces().await.ok();
        networks.tend(&inner, node, &heart, &peers, interfaces.as_deref());
        let hello = inner.hello(interfaces.as_deref());
        let news = inner.look(|state| {
            let Some(known) = state.nodes.get(&node) else {
                return false;
            };
            let same = known.addresses == hello.addresses
                && known.initiator == hello.initiator
                && known.version == hello.version
                && known.feature_level == hello.feature_level
                && known.pace == hello.pace.max(state.settings.sensitivity)
                && (hello.capacity.is_none() || known.capacity == hello.capacity);
            let subnets: Vec<_> = state.networks.iter().map(|one| one.subnet).collect();
            let all = hello.networks.iter().all(|one| subnets.contains(one));
            !same || !all
        });
        if news {
            crate::addresses::announce(&inner, node, &hello).await;
            let _ = inner.member.ask(Command::Hello { node, hello }).await;
        }
    }
}

/// The ways to all other nodes, and the sensitivity that is to be.
fn peers(inner: &Inner, own: NodeId) -> (Peers, cluster::model::Sensitivity) {
    inner.look(|state| {
        let networks: Vec<_> = state.networks.iter().map(|one| one.subnet).collect();
        let others = state.nodes.iter().filter(|(id, _)| **id != own);
        let ways =
            |node: &cluster::model::Node| paths(&inner.options.listen, &node.addresses, &networks);
        let peers = others.map(|(id, node)| (*id, ways(node))).collect();
        (peers, state.settings.sensitivity)
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    /// In a full directory an empty file would be left, and the next service would end every role by force.
    #[test]
    fn a_lease_is_noted_in_the_room_that_it_has() {
        let dir = tempfile::tempdir().unwrap();
        let (run, now, slack) = (dir.path(), crate::now(), Duration::from_secs(10));
        assert!(now - last_lease(run, now) + slack >= since_boot());
        let mut files = Vec::new();
        for age in [60, 30].map(Duration::from_secs) {
            note_lease(run, now - age);
            let noted = now - last_lease(run, now);
            assert!(noted.abs_diff(age) < slack, "{noted:?}");
            let file = run.join("lease").metadata().unwrap();
            files.push((file.ino(), file.len()));
        }
        assert_eq!(files[0], files[1]);
    }
}
