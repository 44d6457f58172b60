//! One resource of one placement, on its way between not being there, running and gone.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use super::{Failed, Job};
use crate::events::{Code, entry};
use crate::limits;
use crate::model::{Epoch, Kind, Reached, Resource, Threshold};
use crate::state::cut;

/// What is to be once a resource has ended.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum After {
    /// Nothing: it is not wanted here.
    Gone,
    /// It is started again.
    Again,
    /// It stays down.
    Failed(Code, String),
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum Phase {
    /// Not here; wanted.
    Waiting,
    /// A start is under way.
    Starting,
    /// It does its work, as far as is known.
    Running,
    /// It belongs to a virtual machine that another node is to have, and is kept until that one has it.
    Held,
    /// It was held, and is this node's again: it is started with what is here.
    Back,
    /// It is being ended.
    Ending {
        after: After,
        force: bool,
        /// Tries by force that failed, and why the last one did.
        failed: Option<(u32, String)>,
    },
    /// Not here, and not tried again.
    Failed(Code, String),
    /// Not here, and not wanted.
    Gone,
}

/// What administrators have requested for a resource.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Control {
    /// Its role is in maintenance mode.
    pub(super) maintenance: bool,
    /// It must not run.
    pub(super) stopped: bool,
    /// The number of start requests in this placement.
    pub(super) starts: u32,
}

#[derive(Debug)]
pub(super) struct Unit {
    control: Control,
    /// It went down in maintenance mode, and stays down until a start request or the end of the mode.
    suspended: bool,
    /// A service restart interrupted its start or stop, so it needs one health check even in maintenance mode.
    unverified: bool,
    phase: Phase,
    /// The job that runs.
    job: Option<Job>,
    /// What it was started as; not known of one that was found.
    kind: Option<Kind>,
    /// The epoch of its role's disks at their SAN, as it was last.
    gate: Option<Epoch>,
    /// The last device change that `kind` includes.
    device_change: Option<Epoch>,
    pub(super) needs: Vec<Vec<String>>,
    restarts: Threshold,
    watch: Duration,
    failures: VecDeque<Instant>,
    /// The failure of a DNS name that is being retried. It stays reported until a start succeeds.
    retried: Option<Reached>,
    tests: Option<u32>,
    /// It may have ended since the job began that runs.
    doubted: bool,
    /// It is a virtual machine that its guest has shut down.
    off: bool,
    /// A failure after which it is started again, and that nobody was told of yet.
    pub(super) again: Option<(Code, String)>,
    /// Until then a node that was lost may still hold it.
    pub(super) free_at: Instant,
    /// When there is something to do without anything happening.
    pub(super) due: Option<Instant>,
}

impl Unit {
    /// One that an earlier run of the service has started.
    pub(super) fn found(now: Instant) -> Self {
        Self {
            phase: Phase::Running,
            // Whether it still runs is looked at first of all.
            due: Some(now),
            ..Self::new(now)
        }
    }

    /// One that is wanted here. Where the cluster knows that it has failed here, it stays so.
    pub(super) fn waiting(reached: Option<&Reached>, now: Instant) -> Self {
        let phase = match reached {
            Some(Reached::Failed { event, why }) => {
                let event = entry(*event).map_or(Code::ResourceFailed, |entry| entry.code);
                Phase::Failed(event, why.clone())
            }
            _ => Phase::Waiting,
        };
        Self {
            phase,
            ..Self::new(now)
        }
    }

    fn new(now: Instant) -> Self {
        Self {
            phase: Phase::Waiting,
            job: None,
            control: Control::default(),
            suspended: false,
            unverified: false,
            kind: None,
            gate: None,
            device_change: None,
            needs: Vec::new(),
            restarts: Threshold::default(),
            watch: Duration::from_secs(1),
            failures: VecDeque::new(),
            retried: None,
            tests: None,
            doubted: false,
            off: false,
            again: None,
            free_at: now,
            due: None,
        }
    }

    /// Whether an earlier run of the service has started it, and nobody has wanted it since.
    pub(super) const fn is_found(&self) -> bool {
        self.kind.is_none()
    }

    /// Whether others may stand on it.
    pub(super) const fn runs(&self) -> bool {
        matches!(self.phase, Phase::Running)
    }

    /// Whether it is a virtual machine that its guest has shut down, and is to be ended for that.
    pub(super) const fn is_off(&self) -> bool {
        self.off && self.runs()
    }

    /// Whether it runs, or is to.
    pub(super) const fn comes(&self) -> bool {
        matches!(
            self.phase,
            Phase::Waiting | Phase::Starting | Phase::Running | Phase::Back
        )
    }

    /// Whether what stands on it can still end in order.
    pub(super) const fn is_firm(&self) -> bool {
        matches!(
            self.phase,
            Phase::Running | Phase::Ending { force: false, .. }
        )
    }

    /// Whether something of it may be on this host.
    pub(super) const fn is_here(&self) -> bool {
        !matches!(self.phase, Phase::Waiting | Phase::Failed(..) | Phase::Gone)
    }

    /// Whether it resists: what it stands on may be taken away from it.
    pub(super) const fn resists(&self) -> bool {
        matches!(
            self.phase,
            Phase::Ending {
                failed: Some((1.., _)),
                ..
            }
        )
    }

    pub(super) const fn is_stuck_disk(&self) -> bool {
        self.resists() && matches!(self.kind, Some(Kind::Disk { .. }))
    }

    /// Whether it is an address that is wanted here.
    pub(super) const fn holds_address(&self) -> bool {
        matches!(self.phase, Phase::Starting | Phase::Running)
            && matches!(self.kind, Some(Kind::Address { .. }))
            && !self.suspended
    }

    pub(super) const fn is_gone(&self) -> bool {
        matches!(self.phase, Phase::Gone)
    }

    /// Its machine is another node's from now on, as long as that is not undone; whether there is something to keep.
    pub(super) fn hold(&mut self) -> bool {
        if self.phase == Phase::Running {
            self.phase = Phase::Held;
        }
        self.phase == Phase::Held
    }

    /// Notes the epoch of its role's disks at their SAN; whether they had another one.
    pub(super) fn is_new_to(&mut self, gate: Epoch) -> bool {
        let before = self.gate.replace(gate);
        before.is_some_and(|before| before != gate)
    }

    /// Its machine comes, or comes back: what a service before this one has left of it here has yet to be started, and so has
    /// what was another node's meanwhile, `unseen` from here.
    pub(super) fn take_back(&mut self, unseen: bool) {
        let is_found = self.kind.is_none() || unseen;
        if self.phase == Phase::Held || self.phase == Phase::Running && is_found {
            self.phase = Phase::Back;
            self.due = None;
        }
    }

    /// Applies the administrators' requests. Call it before [`Self::wish`]. `reached` is the state last reported.
    pub(super) fn control(&mut self, now: Instant, control: Control, reached: Option<&Reached>) {
        let before = std::mem::replace(&mut self.control, control);
        let is_new = self.kind.is_none();
        let has_started = !matches!(reached, None | Some(Reached::Starting));
        match self.phase {
            // The node had lost its lease, and has stopped the resource or is stopping it.
            Phase::Waiting if is_new => self.suspended = has_started,
            Phase::Ending {
                after: After::Gone, ..
            } => self.suspended = has_started,
            Phase::Running if is_new => self.unverified = reached != Some(&Reached::Running),
            _ => {}
        }
        let is_requested = !is_new && before.starts != control.starts;
        let is_released = before.maintenance && !control.maintenance;
        self.suspended &= control.maintenance && !is_requested;
        if control.stopped || is_requested && matches!(self.phase, Phase::Failed(..)) {
            self.retried = None;
            self.end(now, After::Again, false);
        } else if is_released && self.runs() {
            self.due = Some(now);
        }
    }

    /// Whether a failure of the running resource has consequences.
    const fn is_monitored(&self) -> bool {
        !self.control.maintenance || self.unverified
    }

    /// Whether health checks run. Those of disks also report lost paths, and those of VMs notice a guest's shutdown and
    /// resume a guest after an I/O error, so they continue in maintenance mode.
    const fn is_polled(&self) -> bool {
        self.is_monitored() || matches!(self.kind, Some(Kind::Disk { .. } | Kind::Machine { .. }))
    }

    const fn stays_down(&self) -> bool {
        self.control.stopped || self.suspended
    }

    /// Takes the definition that a device change has given a VM, and returns whether it is new. Call it before [`Self::wish`].
    pub(super) fn accept_device_change(&mut self, change: Option<Epoch>, kind: &Kind) -> bool {
        let is_new = std::mem::replace(&mut self.device_change, change) != change
            && matches!(self.kind, Some(Kind::Machine { .. }));
        if is_new {
            self.kind = Some(kind.clone());
        }
        is_new
    }

    /// Whether the next job is a start or an orderly stop.
    pub(super) const fn can_wait(&self) -> bool {
        matches!(
            self.phase,
            Phase::Waiting | Phase::Ending { force: false, .. }
        )
    }

    /// It is wanted, as defined now.
    pub(super) fn wish(
        &mut self,
        now: Instant,
        definition: &Resource,
        needs: Vec<Vec<String>>,
        tests: u32,
    ) {
        self.restarts = definition.restarts;
        self.watch = Duration::from_secs(definition.watch.into());
        let tested = self
            .tests
            .replace(tests)
            .is_some_and(|before| before != tests);
        let other = self
            .kind
            .as_ref()
            .is_some_and(|kind| *kind != definition.kind);
        self.kind = Some(definition.kind.clone());
        // No failover repairs a DNS name, so it is retried on this node.
        if matches!(self.phase, Phase::Failed(..))
            && !definition.kind.is_vital()
            && !self.control.maintenance
            && (other || self.due.is_none_or(|due| due <= now))
        {
            self.retried = (!other).then(|| self.reached());
            self.phase = Phase::Waiting;
            self.due = None;
        }
        match &mut self.phase {
            // It was to go, and is wanted again: it is ended and started.
            Phase::Ending { after, .. } if *after == After::Gone => *after = After::Again,
            Phase::Failed(..) if other => self.phase = Phase::Waiting,
            Phase::Running | Phase::Starting if other => self.end(now, After::Again, false),
            Phase::Running if tested => {
                let failed = Failed {
                    why: "an administrator simulated this failure".to_owned(),
                    lasting: false,
                    event: Some(Code::ResourceFailed),
                };
                self.fail(now, failed);
            }
            _ => {}
        }
        // Until it has ended it stands on what it was started with.
        if !matches!(self.phase, Phase::Ending { .. }) {
            self.needs = needs;
        }
    }

    /// It is to end.
    pub(super) fn end(&mut self, now: Instant, after: After, force: bool) {
        match &mut self.phase {
            Phase::Waiting | Phase::Failed(..) => {
                self.phase = match after {
                    After::Gone => Phase::Gone,
                    After::Again => Phase::Waiting,
                    After::Failed(event, why) => Phase::Failed(event, why),
                }
            }
            Phase::Starting | Phase::Running | Phase::Held | Phase::Back => {
                self.phase = Phase::Ending {
                    after,
                    force,
                    failed: None,
                };
                self.due = Some(now);
            }
            Phase::Ending {
                after: known,
                force: forced,
                ..
            } => {
                *known = after;
                if force && !*forced {
                    *forced = true;
                    self.due = Some(now);
                }
            }
            Phase::Gone => {}
        }
    }

    /// Somebody says that it has ended by itself.
    pub(super) fn look_now(&mut self, now: Instant) {
        match self.phase {
            Phase::Starting => self.doubted = true,
            Phase::Running => {
                // A look that has begun before may not have seen it, or hang on it.
                self.doubted = self.job.take().is_some();
                self.due = Some(now);
            }
            _ => {}
        }
    }

    /// It does not do its work.
    pub(super) fn fail(&mut self, now: Instant, failed: Failed) {
        if !matches!(self.phase, Phase::Running | Phase::Starting) {
            return;
        }
        if failed.event == Some(Code::MachineOff) {
            // Nothing has failed.
            self.off = true;
            self.due = Some(now + self.watch);
            return;
        }
        if self.runs() && !self.is_monitored() {
            // An expired address cannot be renewed.
            self.suspended = matches!(self.kind, Some(Kind::Address { .. }));
            self.due = Some(now + self.watch);
            return;
        }
        let within = Duration::from_secs(self.restarts.seconds.into());
        self.failures.push_back(now);
        self.failures
            .retain(|at| now.saturating_duration_since(*at) < within);
        if self.failures.len() > limits::FAILURES_MAX {
            self.failures.pop_front();
        }
        // Another node may reach a disk that this one does not reach any more.
        let is_disk = matches!(self.kind, Some(Kind::Disk { .. }));
        let too_often = is_disk || self.failures.len() > self.restarts.count as usize;
        let usual = self
            .kind
            .as_ref()
            .map_or(Code::ResourceFailed, Kind::failure);
        let (event, mut why) = (failed.event.unwrap_or(usual), failed.why);
        cut(&mut why);
        let after =
            match failed.lasting || too_often || self.control.maintenance || self.retried.is_some()
            {
                true => After::Failed(event, why),
                false => {
                    self.again = Some((event, why));
                    After::Again
                }
            };
        self.end(now, after, true);
    }

    /// What it stands on does not run. `comes`: it is on its way; `force`: it is gone already.
    pub(super) fn lose_ground(&mut self, now: Instant, comes: bool, force: bool) {
        let stands = matches!(self.phase, Phase::Running | Phase::Starting) && self.kind.is_some();
        if stands || self.phase == Phase::Back && !comes {
            self.end(now, After::Again, force);
        }
    }

    /// Its next job. `may_start`: what it needs runs, and nothing older is in the way; `needed`: others
    /// here stand on it; `firm`: what it needs is intact.
    pub(super) fn next(
        &mut self,
        now: Instant,
        may_start: bool,
        needed: bool,
        firm: bool,
    ) -> Option<Job> {
        let due = self.due.is_none_or(|due| due <= now);
        let job = match &self.phase {
            Phase::Waiting if self.stays_down() => return None,
            Phase::Running if !self.is_polled() => return None,
            Phase::Waiting if may_start && now < self.free_at => {
                self.due = Some(self.free_at);
                return None;
            }
            Phase::Waiting | Phase::Back if may_start && due => {
                self.phase = Phase::Starting;
                Job::Start
            }
            // One that was found is looked at once the cluster has said what is to be: of its disks may be left what no look finds well.
            Phase::Running if due && self.job.is_none() && !self.is_found() => Job::Look,
            Phase::Ending { force, .. } if due && !needed => match *force || !firm {
                true => Job::Kill,
                false => Job::Stop,
            },
            _ => return None,
        };
        // A later job replaces an earlier one, but none of its own kind.
        if self.job == Some(job) || self.job == Some(Job::Kill) {
            return None;
        }
        self.job = Some(job);
        self.due = None;
        Some(job)
    }

    /// A job has ended; whether nothing is left to look after.
    pub(super) fn ended(&mut self, now: Instant, job: Job, result: Result<(), Failed>) -> bool {
        if self.job != Some(job) {
            return false;
        }
        self.job = None;
        self.off = false;
        match (job, result) {
            (Job::Start | Job::Look, Ok(())) => {
                self.unverified = false;
                if let Phase::Starting = self.phase {
                    self.phase = Phase::Running;
                    self.retried = None;
                }
                if let Phase::Running = self.phase {
                    let doubted = std::mem::take(&mut self.doubted);
                    let pause = if doubted { Duration::ZERO } else { self.watch };
                    self.due = Some(now + pause);
                }
            }
            (Job::Start | Job::Look, Err(failed)) => self.fail(now, failed),
            (Job::Stop | Job::Kill, Ok(())) => self.gone(now),
            (Job::Stop, Err(failed)) => self.try_harder(now, failed, 0),
            (Job::Kill, Err(failed)) => self.try_harder(now, failed, 1),
        }
        self.is_gone()
    }

    fn gone(&mut self, now: Instant) {
        let Phase::Ending { after, .. } = &self.phase else {
            return;
        };
        self.phase = match after {
            After::Gone => Phase::Gone,
            After::Again => Phase::Waiting,
            After::Failed(event, why) => Phase::Failed(*event, why.clone()),
        };
        // One that fails at once is not started with every breath.
        let is_name = self.kind.as_ref().is_some_and(|kind| !kind.is_vital());
        let pause = if is_name && matches!(self.phase, Phase::Failed(..)) {
            limits::DNS_RETRY
        } else if self.failures.is_empty() {
            Duration::ZERO
        } else {
            limits::TRY_AGAIN
        };
        self.due = Some(now + pause);
    }

    fn try_harder(&mut self, now: Instant, mut failure: Failed, by_force: u32) {
        cut(&mut failure.why);
        if let Phase::Ending { force, failed, .. } = &mut self.phase {
            let before = failed.as_ref().map_or(0, |(tries, _)| *tries);
            *failed = Some((before + by_force, failure.why));
            *force = true;
            let pause = if by_force == 0 {
                Duration::ZERO
            } else {
                limits::TRY_AGAIN
            };
            self.due = Some(now + pause);
        }
    }

    pub(super) fn reached(&self) -> Reached {
        if let Some(failure) = &self.retried
            && !matches!(self.phase, Phase::Failed(..) | Phase::Gone)
        {
            return failure.clone();
        }
        match &self.phase {
            Phase::Waiting if self.stays_down() => Reached::Stopped,
            Phase::Waiting | Phase::Starting | Phase::Held | Phase::Back => Reached::Starting,
            // It may still be loading its memory.
            Phase::Running
                if self.unverified && matches!(self.kind, Some(Kind::Machine { .. })) =>
            {
                Reached::Starting
            }
            Phase::Running => Reached::Running,
            Phase::Ending {
                failed: Some((tries, why)),
                ..
            } if *tries >= limits::KILLS_BEFORE_STUCK => Reached::Stuck { why: why.clone() },
            Phase::Ending { .. } => Reached::Stopping,
            Phase::Failed(event, why) => Reached::Failed {
                event: event.number(),
                why: why.clone(),
            },
            Phase::Gone => Reached::Stopped,
        }
    }
}
