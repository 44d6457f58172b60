//! What is going to happen, in the order in which it does.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use crate::clock::Time;

/// Something that happens at its time.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Event {
    /// The head of what one side has sent may arrive.
    Deliver {
        /// The connection.
        connection: u32,
        /// Who sent it: 0 the host, 1 the target.
        from: usize,
    },
    /// A connection attempt reaches the portal, or does not.
    Knock {
        /// The connection.
        connection: u32,
        /// Attempts before this one.
        tries: u32,
    },
    /// What the disk does for an operation is done to the medium.
    Land {
        /// The operation.
        operation: u64,
    },
    /// An operation's end is told.
    DiskDone {
        /// The operation.
        operation: u64,
    },
    /// A timer of the target's process.
    Target {
        /// The process it belongs to.
        boot: u32,
        /// Which.
        timer: Timer,
    },
    /// The target's process is started again.
    TargetStart,
    /// The clocks of a host's initiator.
    HostTick {
        /// The host.
        host: usize,
        /// Which of its ticks; an older one is void.
        number: u64,
    },
    /// A host's caller does the next thing.
    Think {
        /// The host.
        host: usize,
        /// Its incarnation.
        boot: u32,
    },
    /// A frozen host goes on.
    Thaw {
        /// The host.
        host: usize,
    },
    /// A host that was killed is started again.
    HostStart {
        /// The host.
        host: usize,
    },
    /// A host gets itself a new handle.
    Attach {
        /// The host.
        host: usize,
        /// Its incarnation.
        boot: u32,
    },
    /// A route heals.
    Heal {
        /// The host.
        host: usize,
        /// The portal.
        portal: usize,
    },
    /// The next disturbance.
    Disturb,
    /// What a directed scenario has planned.
    Plan(usize),
}

/// Timers of the target's process.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Timer {
    /// Looks at connections and waits.
    Tick,
    /// Decides about a login.
    Admit(u32),
    /// The control plane begins a request.
    Begin(u64),
    /// What has to last is written down.
    Saved(u64),
    /// A nexus is written down as a writer.
    Recorded(u64),
    /// Tries to open the disk.
    Open,
}

/// Events by time; of one time, in the order in which they were entered.
#[derive(Debug, Default)]
pub struct Agenda {
    heap: BinaryHeap<Reverse<(Time, u64, Event)>>,
    entered: u64,
}

impl Agenda {
    /// Enters an event.
    pub fn at(&mut self, time: Time, event: Event) {
        self.entered += 1;
        self.heap.push(Reverse((time, self.entered, event)));
    }

    /// Takes the next event that is not later than `until`.
    pub fn next(&mut self, until: Time) -> Option<(Time, Event)> {
        let Reverse((time, ..)) = self.heap.peek()?;
        if *time > until {
            return None;
        }
        self.heap
            .pop()
            .map(|Reverse((time, _, event))| (time, event))
    }
}
