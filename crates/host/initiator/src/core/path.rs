//! A path: one nexus of the attachment, and the session that it has at the moment.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use iscsi::initiator::{Connection, TaskId};
use ring::{SendList, SharedBuffer};
use scsi::client::GroupState;

use super::probe::{Probe, Question};
use crate::config::Isid;
use crate::facts::PathState;
use crate::limits;

/// What a task of a session is for.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Carried {
    /// A caller's request, in one of its attempts.
    Request { key: usize, attempt: u64 },
    /// A changing request that its caller was told has failed: it may still happen.
    Ghost,
    /// A question of the proof.
    Probe(Question),
    /// Is the path alive?
    Ping { sent: Instant },
    /// Has the unit something to tell, while a command has no answer for long?
    Canary,
    /// An abort of a command.
    Abort(TaskId),
    /// A flush of so many changes before a reset of the unit, after which nobody can tell any more that the
    /// target has been there all the time.
    Cover { changes: u64 },
    /// A reset of the unit, and when it was asked for.
    Reset { asked: Instant },
    /// RETIRE SESSION for the session of path `lost` that logged in at `session`.
    Retire { lost: usize, session: Instant },
}

/// Tasks of one session by the slot of their tag, with when they were sent.
#[derive(Debug, Default)]
pub(super) struct Table(Vec<Option<(TaskId, Carried, Instant)>>);

impl Table {
    pub(super) fn insert(&mut self, task: TaskId, carried: Carried, sent: Instant) {
        let slot = task.slot();
        if self.0.len() <= slot {
            self.0.resize(slot + 1, None);
        }
        if let Some(place) = self.0.get_mut(slot) {
            *place = Some((task, carried, sent));
        }
    }

    /// What a request's caller was told has failed is a ghost from now on; whether it was there.
    pub(super) fn haunt(&mut self, task: TaskId) -> bool {
        match self.0.get_mut(task.slot()) {
            Some(Some((held, carried, _))) if *held == task => {
                *carried = Carried::Ghost;
                true
            }
            _ => false,
        }
    }

    pub(super) fn get(&self, task: TaskId) -> Option<Carried> {
        let (held, carried, _) = self.0.get(task.slot())?.as_ref()?;
        (*held == task).then_some(*carried)
    }

    pub(super) fn remove(&mut self, task: TaskId) -> Option<Carried> {
        let carried = self.get(task)?;
        if let Some(place) = self.0.get_mut(task.slot()) {
            *place = None;
        }
        Some(carried)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (TaskId, Carried)> + '_ {
        self.0
            .iter()
            .flatten()
            .map(|(task, carried, _)| (*task, *carried))
    }

    /// Commands of callers that have no answer and no abort yet, with when they were sent.
    pub(super) fn commands(&self) -> impl Iterator<Item = (TaskId, Instant)> + '_ {
        let aborted = |task: TaskId| self.iter().any(|(_, c)| c == Carried::Abort(task));
        self.0
            .iter()
            .flatten()
            .filter_map(move |(task, carried, sent)| {
                let is_command = matches!(carried, Carried::Request { .. } | Carried::Ghost);
                (is_command && !aborted(*task)).then_some((*task, *sent))
            })
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}

/// Where a path stands.
#[derive(Debug)]
pub(super) enum Stage {
    /// To be connected at a moment.
    Down { retry: Instant },
    /// Connecting since.
    Connecting { since: Instant },
    /// The engine logs in.
    LoggingIn,
    /// Being asked, since.
    Proving { since: Instant, probe: Box<Probe> },
    /// In use.
    Ready,
    /// Logged in, and not to be used until registered: looked at again at a moment.
    Unregistered { again: Instant },
    /// No new commands; logged out when the last has ended, or at a moment.
    Draining { until: Instant, asked: bool },
    /// For good.
    Closed,
}

/// What went over a path.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Counts {
    pub(super) commands: u64,
    pub(super) bytes_read: u64,
    pub(super) bytes_written: u64,
    pub(super) replays: u64,
    pub(super) losses: u64,
}

/// What sessions of this nexus that were lost may still do.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Doubt {
    /// Since when a lost session is not proven dead.
    pub(super) since: Option<Instant>,
    /// Given-up commands that it had taken, and that it perhaps had not.
    pub(super) ghosts_taken: u32,
    /// When the last session that had taken one was lost.
    pub(super) taken_lost: Option<Instant>,
    pub(super) ghosts_untaken: u32,
    /// When the last session that had perhaps not taken one was lost.
    pub(super) untaken_lost: Option<Instant>,
    /// When to repeat RETIRE SESSION.
    pub(super) retire_at: Option<Instant>,
}

impl Doubt {
    /// One more command that its caller was told has failed, of a session lost at a moment.
    pub(super) fn add_ghost(&mut self, taken: bool, lost: Instant) {
        if taken {
            self.ghosts_taken += 1;
            self.taken_lost = self.taken_lost.max(Some(lost));
        } else {
            self.ghosts_untaken += 1;
            self.untaken_lost = self.untaken_lost.max(Some(lost));
        }
    }

    pub(super) const fn has_ghosts(&self) -> bool {
        self.ghosts_taken > 0 || self.ghosts_untaken > 0
    }
}

#[derive(Debug)]
pub(super) struct Path {
    pub(super) isid: Isid,
    /// Portals by index: its own, and the one in use or to be tried.
    pub(super) home: usize,
    pub(super) portal: usize,
    /// Where the target sent us instead, for the next login.
    pub(super) redirect: Option<SocketAddr>,
    pub(super) redirects: u8,
    /// Address of the present or last connection.
    pub(super) address: SocketAddr,
    pub(super) generation: u32,
    pub(super) stage: Stage,
    pub(super) engine: Option<Box<Connection<SharedBuffer>>>,
    pub(super) out: SendList,
    pub(super) tasks: Table,
    /// Commands of callers in flight, ghosts among them.
    pub(super) in_flight: usize,
    /// Target portal group of the nexus, once a login told it.
    pub(super) group: Option<u16>,
    pub(super) doubt: Doubt,
    /// Whether a session was proven good once.
    pub(super) proven: bool,
    /// The target has said that it is registered under the handle's key; the number of that answer.
    pub(super) anchor: Option<u64>,
    /// The portal group in which the path was registered before its portal moved. Cleared by a successful write.
    pub(super) former_group: Option<u16>,
    /// Numbers of the first and the last acknowledged change that no flush has covered.
    pub(super) changed: Option<(u64, u64)>,
    /// Since when its session has been.
    pub(super) since: Instant,
    /// The last moment at which something was sent that a proven session has answered. It stays true
    /// when that session is lost.
    pub(super) alive: Option<Instant>,
    /// The present session is proven: what it answers counts for that.
    pub(super) attested: bool,
    pub(super) port_group: Option<u16>,
    pub(super) access: Option<GroupState>,
    /// Not to be used before, where there is another path: it broke with commands on their way. And for
    /// how long the next time.
    pub(super) shunned: Instant,
    pub(super) shun: Duration,
    /// Commands in flight at most, and good answers since it was lowered.
    pub(super) depth: usize,
    pub(super) good: u32,
    pub(super) latency: Duration,
    /// Last byte that came, and last change of what it is waited for.
    pub(super) heard: Instant,
    pub(super) busy_since: Instant,
    pub(super) pinged: Option<Instant>,
    pub(super) suspect: bool,
    /// The unit was reset or cleared by somebody: what was in flight then may have no answer.
    pub(super) swept: Option<Instant>,
    /// When the oldest function without an answer is too late.
    pub(super) aborting: Option<Instant>,
    /// When a canary was sent last.
    pub(super) canary: Option<Instant>,
    /// Data of the question that is being answered.
    pub(super) probe_data: Vec<u8>,
    /// When it became ready last, and whether that was told of the present session.
    pub(super) ready_since: Instant,
    pub(super) told_ready: bool,
    /// When to ask for its access state, which forbids its use or may be outdated.
    pub(super) ask_again: Option<Instant>,
    pub(super) failures: u32,
    /// The end of [`limits::FAST_RECONNECT`].
    pub(super) fast_until: Instant,
    /// Not to be connected before, by the target's own wish.
    pub(super) not_before: Option<Instant>,
    /// When to try its own portal again, and how long to wait after the next failure.
    pub(super) home_at: Option<Instant>,
    pub(super) home_wait: Duration,
    pub(super) counts: Counts,
    pub(super) trouble: Option<String>,
    pub(super) refused: bool,
}

impl Path {
    pub(super) fn new(
        isid: Isid,
        home: usize,
        address: SocketAddr,
        depth: usize,
        now: Instant,
    ) -> Self {
        Self {
            isid,
            home,
            portal: home,
            redirect: None,
            redirects: 0,
            address,
            generation: 0,
            stage: Stage::Down { retry: now },
            engine: None,
            out: SendList::new(),
            tasks: Table::default(),
            in_flight: 0,
            group: None,
            doubt: Doubt::default(),
            proven: false,
            anchor: None,
            former_group: None,
            changed: None,
            since: now,
            alive: None,
            attested: false,
            port_group: None,
            access: None,
            shunned: now,
            shun: limits::SHUN_FIRST,
            depth,
            good: 0,
            latency: Duration::from_micros(200),
            heard: now,
            busy_since: now,
            probe_data: Vec::new(),
            swept: None,
            aborting: None,
            canary: None,
            pinged: None,
            suspect: false,
            ready_since: now,
            told_ready: false,
            ask_again: None,
            failures: 0,
            fast_until: now,
            not_before: None,
            home_at: None,
            home_wait: limits::HOME_AFTER,
            counts: Counts::default(),
            trouble: None,
            refused: false,
        }
    }

    pub(super) const fn is_ready(&self) -> bool {
        matches!(self.stage, Stage::Ready)
    }

    /// Whether a session is in full feature phase.
    pub(super) const fn is_logged_in(&self) -> bool {
        matches!(
            self.stage,
            Stage::Proving { .. }
                | Stage::Ready
                | Stage::Unregistered { .. }
                | Stage::Draining { .. }
        )
    }

    pub(super) const fn state(&self) -> PathState {
        match &self.stage {
            Stage::Down { .. } => PathState::Down,
            Stage::Connecting { .. } | Stage::LoggingIn => PathState::Connecting,
            Stage::Proving { .. } => PathState::Proving,
            Stage::Ready if self.suspect => PathState::Suspect,
            Stage::Ready => PathState::Ready,
            Stage::Unregistered { .. } => PathState::Unregistered,
            Stage::Draining { .. } => PathState::Draining,
            Stage::Closed => PathState::Closed,
        }
    }

    /// How good the path is by its access state, the lower the better; `None`: not to be used.
    pub(super) const fn rank(&self) -> Option<u8> {
        match self.access {
            None | Some(GroupState::Optimized) => Some(0),
            Some(GroupState::BlockDependent | GroupState::Unknown) => Some(1),
            Some(GroupState::NonOptimized) => Some(2),
            Some(
                GroupState::Standby
                | GroupState::Unavailable
                | GroupState::Offline
                | GroupState::Transitioning,
            ) => None,
        }
    }

    /// Commands that it may still take.
    pub(super) fn room(&self) -> usize {
        if !self.is_ready() || self.suspect {
            return 0;
        }
        self.window()
    }

    /// Commands meant for this path that it may still take: those that register it come before it is
    /// used.
    pub(super) fn own_room(&self) -> usize {
        if !self.is_ready() && !matches!(self.stage, Stage::Unregistered { .. }) {
            return 0;
        }
        self.window()
    }

    fn window(&self) -> usize {
        let window = self.engine.as_ref().map_or(0, |engine| engine.room());
        self.depth
            .saturating_sub(self.in_flight)
            .min(usize::try_from(window).unwrap_or(usize::MAX))
    }

    /// What was sent at a moment was answered, in a session that is proven.
    pub(super) fn answered(&mut self, sent: Instant) {
        if self.attested {
            self.alive = self.alive.max(Some(sent));
        }
    }

    /// Whether the first `changes` changes hold one of this path that no flush has covered.
    pub(super) fn owes(&self, changes: u64) -> bool {
        self.changed.is_some_and(|(first, _)| first <= changes)
    }

    /// A flush has covered the first `changes` changes, or its caller knows that it has not.
    pub(super) fn covered(&mut self, changes: u64) {
        self.changed = self
            .changed
            .filter(|(_, last)| *last > changes)
            .map(|(first, last)| (first.max(changes + 1), last));
    }

    /// The session was lost with commands on their way: a path that lets only small packets through, say,
    /// logs in well and breaks at each write.
    pub(super) fn broke(&mut self, now: Instant) {
        let steady = now.saturating_duration_since(self.ready_since.max(self.shunned));
        if steady >= limits::SHUN_FORGETS_AFTER {
            self.shun = limits::SHUN_FIRST;
        }
        self.shunned = now + self.shun;
        self.shun = (self.shun * 2).min(limits::SHUN_MAX);
    }

    /// A command has ended well after so long.
    pub(super) fn measured(&mut self, took: Duration) {
        self.latency = (self.latency * 7 + took) / 8;
    }

    /// Halves the depth: the target is full.
    pub(super) fn lower(&mut self) {
        self.depth = (self.in_flight / 2).max(1);
        self.good = 0;
    }

    /// A good answer: a lowered depth rises again, step by step.
    pub(super) fn raise(&mut self, depth: usize) {
        if self.depth < depth {
            self.good += 1;
            if self.good >= limits::DEPTH_STEP {
                self.good = 0;
                self.depth += 1;
            }
        }
    }

    /// When a connection attempt that began at `since` times out.
    pub(super) fn connect_deadline(&self, since: Instant) -> Instant {
        let shortest = match since < self.fast_until {
            true => limits::FAST_CONNECT_TIMEOUT,
            false => limits::CONNECT_TIMEOUT,
        };
        since + (self.latency * 2).clamp(shortest, limits::CONNECT_TIMEOUT)
    }

    /// When to try again after one more failure.
    pub(super) fn backoff(&mut self, now: Instant) -> Instant {
        let wait = if self.refused {
            limits::RETRY_REFUSED
        } else {
            limits::RETRY_FIRST
                .saturating_mul(1 << self.failures.min(8))
                .min(limits::RETRY_MAX)
        };
        self.failures = self.failures.saturating_add(1);
        let retry = now + wait;
        self.not_before.take().map_or(retry, |at| at.max(retry))
    }
}
