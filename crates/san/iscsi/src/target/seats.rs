//! The connections of a session as its shared state knows them: who is there, whose request is the next, and whose
//! acknowledgements others wait for.
//!
//! A connection has a number of its own, its seat, for as long as it has anything: its CID is the initiator's word, and
//! a connection that replaces another has the same.

use super::session::{Session, Waiting};
use crate::serial;

/// How a connection of the session stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Standing {
    /// It is there.
    Present,
    /// Its transport has gone, and nobody has logged it out.
    Lost,
    /// It was logged out for recovery: its tasks may go to others.
    LoggedOut,
}

/// A connection as the others see it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Seat {
    pub(super) number: u16,
    pub(super) cid: u16,
    pub(super) standing: Standing,
    /// The next StatSN.
    stat_sn: u32,
    /// The initiator has every status before this one.
    exp_stat_sn: u32,
    /// Its next call is wanted: for an acknowledgement, or because one has come that it waits for.
    roused: bool,
    /// The service was told to call it, and has not yet.
    named: bool,
    /// It waits for what the initiator acknowledges over others.
    fenced: bool,
}

impl<P> Session<P> {
    /// A place for one more connection; gives its number.
    pub(super) fn seat(&mut self, cid: u16) -> u16 {
        let mut number = self.seated;
        // The numbers come round, and a connection may be there since then.
        while self.seats.iter().any(|seat| seat.number == number) {
            number = number.wrapping_add(1);
        }
        self.seated = number.wrapping_add(1);
        self.seats.push(Seat {
            number,
            cid,
            standing: Standing::Present,
            stat_sn: 0,
            exp_stat_sn: 0,
            roused: false,
            named: false,
            fenced: false,
        });
        number
    }

    /// A connection has nothing here any more: its tasks are nobody's, and what waited there is as if it had never come.
    pub(super) fn leave(&mut self, seat: u16) {
        self.seats.retain(|other| other.number != seat);
        self.withdraw(seat);
        self.forget_answers(seat);
    }

    /// Requests that wait at a connection never get their turn.
    pub(super) fn withdraw(&mut self, seat: u16) {
        self.early.retain(|early| early.seat != seat);
    }

    pub(super) fn seat_of(&mut self, seat: u16) -> Option<&mut Seat> {
        self.seats.iter_mut().find(|other| other.number == seat)
    }

    /// Notes what a connection has sent and what of it has arrived.
    pub(super) fn note(&mut self, seat: u16, stat_sn: u32, exp_stat_sn: u32) {
        if let Some(seat) = self.seat_of(seat) {
            (seat.stat_sn, seat.exp_stat_sn) = (stat_sn, exp_stat_sn);
        }
    }

    /// What the other connections have sent and is not acknowledged: seat and the StatSN that has to be expected.
    pub(super) fn outstanding(&self, except: u16) -> Vec<(u16, u32)> {
        let others = self
            .seats
            .iter()
            .filter(|seat| seat.number != except && seat.standing == Standing::Present);
        others
            .filter(|seat| serial::before(seat.exp_stat_sn, seat.stat_sn))
            .map(|seat| (seat.number, seat.stat_sn))
            .collect()
    }

    /// Whether a connection has had everything up to there acknowledged, or is not there any more.
    pub(super) fn is_settled(&self, seat: u16, stat_sn: u32) -> bool {
        let awaited = self.seats.iter().find(|other| other.number == seat);
        awaited.is_none_or(|other| {
            other.standing != Standing::Present || !serial::before(other.exp_stat_sn, stat_sn)
        })
    }

    /// Asks for the next call of a connection.
    pub(super) fn rouse(&mut self, seat: u16) {
        if let Some(seat) = self.seat_of(seat) {
            seat.roused = true;
        }
    }

    /// A connection waits for acknowledgements over others, or does not any more.
    pub(super) fn set_fenced(&mut self, seat: u16, fenced: bool) {
        if let Some(seat) = self.seat_of(seat) {
            seat.fenced = fenced;
        }
    }

    /// An acknowledgement has come over this connection.
    pub(super) fn tell_fenced(&mut self, seat: u16) {
        for other in &mut self.seats {
            other.roused |= other.fenced && other.number != seat;
        }
    }

    /// A connection is called; whether that was wanted.
    pub(super) fn called(&mut self, seat: u16) -> bool {
        let seat = self.seat_of(seat);
        seat.is_some_and(|seat| {
            seat.named = false;
            std::mem::take(&mut seat.roused)
        })
    }

    /// CID of another connection that is to be called: its request is the next one, or it was roused. Each is named once
    /// until it has been called.
    pub(super) fn due(&mut self, except: u16) -> Option<u16> {
        let expected = self.exp_cmd_sn();
        let functions_turn = self.is_functions_turn();
        let is_next = |it: &&Waiting| match it.is_function {
            true => !serial::after(it.cmd_sn, expected),
            false => it.cmd_sn == expected && !functions_turn,
        };
        let next = self.early.iter().find(is_next).map(|it| it.seat);
        let seat = self.seats.iter_mut().find(|seat| {
            let wanted = seat.roused || next == Some(seat.number);
            wanted && seat.number != except && seat.standing == Standing::Present && !seat.named
        })?;
        seat.named = true;
        Some(seat.cid)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seat_is_one_connections_alone() {
        let mut session = Session::<()>::new(0, 4);
        let stays = session.seat(0);
        let next = session.seat(1);
        // So many others have come and gone.
        session.seated = stays;
        let new = session.seat(2);
        assert!(new != stays && new != next, "{new}");
    }
}
