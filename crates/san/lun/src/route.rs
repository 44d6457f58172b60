//! The route of a LUN that several gateways serve: where this gateway's commands execute now.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use san_config::limits::GATEWAY_TAG_STEP;

use crate::attentions::Log;
use crate::limits::HOLD_TIME_MAX;

/// Where commands execute.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Path {
    /// On this gateway.
    Local {
        /// The end of its lease.
        until: Instant,
    },
    /// On another gateway.
    Remote {
        /// Its number.
        gateway: u16,
        /// Identifies the connection to it.
        link: u64,
        /// Its ownership epoch.
        epoch: u64,
    },
    /// Nowhere for now.
    None {
        /// This gateway is cut off, so other gateways may work.
        unavailable: bool,
    },
}

/// A path, and the uninterrupted period in which it applies.
#[derive(Clone, Copy, Debug)]
pub struct Route {
    /// The path.
    pub path: Path,
    /// Numbers the period, from 1. A command executes only in the period in which it arrived.
    pub period: u64,
    since: Instant,
    hold: Duration,
}

impl Route {
    /// Whether commands wait for an owner, rather than execute or get NOT READY.
    #[must_use]
    pub fn holds(&self, now: Instant) -> bool {
        matches!(self.path, Path::None { .. }) && now < self.since + self.hold
    }
}

/// The part of a logical unit that exists only if a gateway group serves it.
#[derive(Debug)]
pub struct Shared {
    /// Names the LUN within its group.
    pub id: String,
    /// The recent unit attentions. Current only on the owner.
    pub attentions: ArcSwap<Log>,
    route: ArcSwap<Route>,
    problem: Mutex<Option<String>>,
    failed: AtomicBool,
}

impl Shared {
    pub(crate) fn new(id: String, now: Instant) -> Self {
        let path = Path::None { unavailable: false };
        Self {
            id,
            attentions: ArcSwap::default(),
            route: ArcSwap::from_pointee(Route {
                path,
                period: 1,
                since: now,
                hold: HOLD_TIME_MAX,
            }),
            problem: Mutex::default(),
            failed: AtomicBool::new(false),
        }
    }

    /// The route at a time. An expired lease leaves no path.
    pub fn route(&self, now: Instant) -> Route {
        let route = **self.route.load();
        match route.path {
            Path::Local { until } if now >= until => Route {
                path: Path::None { unavailable: false },
                since: until,
                ..route
            },
            _ => route,
        }
    }

    /// Sets the path, and returns `true` if a new period begins. Calls must not overlap.
    pub fn reroute(&self, path: Path, now: Instant) -> bool {
        let path = match path {
            Path::Local { until } if now >= until => Path::None { unavailable: false },
            path => path,
        };
        let old = self.route(now);
        let continues = match (old.path, path) {
            (Path::Local { .. }, Path::Local { .. }) | (Path::None { .. }, Path::None { .. }) => {
                true
            }
            (old, new) => old == new,
        };
        self.route.store(Arc::new(match continues {
            true => Route { path, ..old },
            false => Route {
                path,
                period: old.period + 1,
                since: now,
                hold: HOLD_TIME_MAX,
            },
        }));
        !continues
    }

    /// Sets how long commands are held in this period. Calls must not overlap with [`Shared::reroute`].
    pub fn set_hold(&self, hold: Duration) {
        self.route.store(Arc::new(Route {
            hold,
            ..**self.route.load()
        }));
    }

    /// Why the LUN cannot be used through this gateway.
    pub fn problem(&self) -> Option<String> {
        self.problem.lock().clone()
    }

    /// Sets or clears [`Shared::problem`].
    pub fn set_problem(&self, problem: Option<String>) {
        *self.problem.lock() = problem;
    }

    /// Whether the owner must drain and close the LUN, for example because the storage has refused it.
    pub fn has_failed(&self) -> bool {
        self.failed.load(Ordering::Acquire)
    }

    /// Sets or clears [`Shared::has_failed`].
    pub fn set_failed(&self, failed: bool) {
        self.failed.store(failed, Ordering::Release);
    }
}

/// The tag that a gateway's portal group has on a shared target.
#[must_use]
pub const fn group_tag(gateway: u16, group: u16) -> u16 {
    group.saturating_add(gateway.saturating_sub(1).saturating_mul(GATEWAY_TAG_STEP))
}

/// The gateway that has this portal group tag on a shared target.
#[must_use]
pub const fn gateway_of(tag: u16) -> u16 {
    tag / GATEWAY_TAG_STEP + 1
}
