//! Steps of tests on disks, as data: who does what, and what should come of it.

use crate::request::{Outcome, Step};

/// What should come of a step.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Wanted {
    /// It is done.
    Done,
    /// A reservation forbids it.
    Conflict,
    /// This host holds the reservation; nobody where `None`.
    Holder(Option<u8>),
    /// Nobody is registered.
    Nobody,
    /// This was written last.
    Mark(Option<u32>),
}

/// A step of a host.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Move {
    pub(super) host: u8,
    pub(super) step: Step,
    pub(super) wanted: Wanted,
}

impl Wanted {
    /// What should have been, where something else is.
    pub(super) fn missed(self, came: &Outcome) -> Option<&'static str> {
        let (fits, should) = match (self, came) {
            (Self::Done, came) => (*came == Outcome::Done, "expected success"),
            (Self::Conflict, came) => (
                *came == Outcome::Conflict,
                "expected a reservation conflict",
            ),
            (Self::Holder(host), Outcome::Table(table)) => {
                let should = match host {
                    Some(_) => "expected the winning host to hold the reservation",
                    None => "expected no reservation",
                };
                (table.holder == host, should)
            }
            (Self::Nobody, Outcome::Table(table)) => {
                (table.registered.is_empty(), "expected no registrations")
            }
            (Self::Mark(number), Outcome::Mark(found)) => (
                *found == number,
                "expected the data that the previous owner wrote",
            ),
            _ => (false, "expected a valid response from the disk"),
        };
        (!fits).then_some(should)
    }
}

const fn step(host: u8, step: Step, wanted: Wanted) -> Move {
    Move { host, step, wanted }
}

const fn preempt(host: u8, abort: bool) -> Step {
    Step::Preempt { host, abort }
}

/// Each action that a cluster needs, with two hosts.
pub(super) const RESERVATIONS: &[Move] = &[
    step(0, Step::Register, Wanted::Done),
    step(1, Step::Register, Wanted::Done),
    step(0, Step::Reserve, Wanted::Done),
    step(1, Step::Look, Wanted::Holder(Some(0))),
    step(1, Step::Reserve, Wanted::Conflict),
    step(1, Step::MayWrite, Wanted::Done),
    step(1, Step::Unregister, Wanted::Done),
    step(1, Step::MayRead, Wanted::Done),
    step(1, Step::MayWrite, Wanted::Conflict),
    step(1, Step::Register, Wanted::Done),
    step(1, preempt(0, false), Wanted::Done),
    step(1, Step::Look, Wanted::Holder(Some(1))),
    step(0, Step::MayWrite, Wanted::Conflict),
    step(0, Step::Register, Wanted::Done),
    step(0, preempt(1, true), Wanted::Done),
    step(0, Step::Look, Wanted::Holder(Some(0))),
    step(0, Step::Release, Wanted::Done),
    step(0, Step::Look, Wanted::Holder(None)),
    step(0, Step::Reserve, Wanted::Done),
    step(0, Step::Clear, Wanted::Done),
    step(0, Step::Look, Wanted::Nobody),
];

/// The same actions, as far as one host can try them.
pub(super) const RESERVATIONS_ALONE: &[Move] = &[
    step(0, Step::Register, Wanted::Done),
    step(0, Step::Reserve, Wanted::Done),
    step(0, Step::Look, Wanted::Holder(Some(0))),
    step(0, preempt(0, true), Wanted::Done),
];

/// Each host wins, and keeps the disk while the others try to get it.
pub(super) fn arbitration(hosts: u8) -> Vec<Move> {
    let mut moves = register(hosts);
    for owner in 0..hosts {
        moves.push(step(owner, Step::Reserve, Wanted::Done));
        let others = (0..hosts).filter(|host| *host != owner);
        moves.extend(others.map(|host| step(host, Step::Reserve, Wanted::Conflict)));
        moves.push(step(owner, Step::Look, Wanted::Holder(Some(owner))));
        moves.push(step(owner, Step::MayWrite, Wanted::Done));
        moves.push(step(owner, Step::Release, Wanted::Done));
    }
    moves
}

/// The disk goes from host to host and back to the first; each reads what the last owner wrote.
pub(super) fn failover(hosts: u8) -> Vec<Move> {
    let mut moves = register(hosts);
    moves.push(step(0, Step::Reserve, Wanted::Done));
    moves.push(step(0, Step::Mark { number: 1 }, Wanted::Done));
    let owners = (1..hosts).chain([0]);
    let mut last = 0;
    for (owner, number) in owners.zip(1..) {
        moves.push(step(owner, preempt(last, true), Wanted::Done));
        moves.push(step(owner, Step::Look, Wanted::Holder(Some(owner))));
        moves.push(step(last, Step::MayWrite, Wanted::Conflict));
        moves.push(step(owner, Step::ReadMark, Wanted::Mark(Some(number))));
        moves.push(step(owner, Step::Mark { number: number + 1 }, Wanted::Done));
        moves.push(step(last, Step::Register, Wanted::Done));
        last = owner;
    }
    moves.push(step(0, Step::Wipe, Wanted::Done));
    moves.push(step(0, Step::ReadMark, Wanted::Mark(None)));
    moves
}

/// All hosts register.
pub(super) fn register(hosts: u8) -> Vec<Move> {
    let each = (0..hosts).map(|host| step(host, Step::Register, Wanted::Done));
    each.collect()
}
