//! How long one connection's input is looked at in a turn of the shard.
//!
//! A receive buffer has room for more than a thousand requests, and some short ones cost much and send little, so that the
//! send backlog never stops them: listings of targets, LUNs or registrations, VERIFY, a SNACK. What counts is therefore the
//! time. A connection that has had [`limits::TURN_TIME`] is paused, and goes on in the next turn, after the others had theirs.
//!
//! That is no exact bound: the clock is looked at between events, and what has waited for a missing CmdSN, a command window
//! at most, is taken up in one go.

use std::time::Instant;

use iscsi::target::Event;

use super::Shard;
use crate::limits;

/// Events between two looks at the clock, which costs a hundredth of a cheap command.
const EVENTS_PER_LOOK: u32 = 4;

/// What a connection has had of this turn.
#[derive(Default)]
pub(super) struct Turn {
    events: u32,
    /// The first look: who sends one command at a time never pays for one.
    since: Option<Instant>,
    is_over: bool,
}

impl Turn {
    /// Counts an event that is about to be handled.
    pub(super) fn count(&mut self, event: &Event<'_>, clock: impl FnOnce() -> Instant) {
        self.events += 1;
        // One is enough of what anybody can ask for without a proof, over many connections.
        self.is_over |= matches!(event, Event::SendTargets { .. });
        if self.events.is_multiple_of(EVENTS_PER_LOOK) {
            let now = clock();
            let since = *self.since.get_or_insert(now);
            self.is_over |= now.saturating_duration_since(since) >= limits::TURN_TIME;
        }
    }

    pub(super) const fn is_over(&self) -> bool {
        self.is_over
    }
}

impl Shard {
    /// The rest of a connection's input waits for the next turn.
    pub(super) fn pause(&mut self, index: usize) {
        self.connections[index].is_paused = true;
        self.paused.extend(self.id_of(index));
    }

    /// Those that were paused in the last turn go on.
    pub(super) fn resume_paused(&mut self) {
        for id in std::mem::take(&mut self.paused) {
            if let Some((index, connection)) = self.connection(id)
                && std::mem::take(&mut connection.is_paused)
            {
                self.pump(index);
            }
        }
    }
}
