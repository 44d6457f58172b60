//! Error recovery level 2: what a connection was doing outlives it.
//!
//! ```text
//!          transport gone                     logged out for recovery
//!  present ───────────── lost ──────────────────────────────┐ (or replaced by one with its CID)
//!     └──────────────────────────────────────────────── given away ── TASK REASSIGN, one by one
//!                          └──────────────┬─────────────────┘
//!                                   nobody comes within Time2Wait and Time2Retain: its tasks end
//! ```
//!
//! The engine of a lost connection stays, and takes the answers to its tasks as before; they are not sent but kept. A
//! task is reassigned where it stands: writes are asked for what is missing, of reads all goes out that has not been
//! acknowledged, and one that has ended gets its status again (RFC 7143, 7.2.2).

use std::time::{Duration, Instant};

use super::connection::{Connection, Fatal, Incoming, Phase};
use super::event::{Event, Extended};
use super::resend::Whose;
use super::seats::Standing;
use super::text::Exchange;
use crate::Output;
use crate::command::TaskId;
use crate::limits::RECOVERY_LEVEL_MAX;
use crate::pdu::{TaskManagement, TmfResponse};

impl<P: AsRef<[u8]> + Clone> Connection<P> {
    /// How long tasks wait for another connection.
    fn retention(&self) -> Duration {
        let wait = u64::from(self.negotiated.default_time2wait);
        let retain = u64::from(self.negotiated.default_time2retain);
        Duration::from_secs(wait.saturating_add(retain))
    }

    /// The transport of an admitted connection has gone, or the service gives it up. Nothing can be sent any more.
    ///
    /// `true`: its tasks are kept for another connection. Keep this engine, answer them as if nothing had happened, and
    /// call [`Connection::next`] (with nothing) and [`Connection::tick`]: its end is [`Fatal::NotRecovered`]. `false`:
    /// nothing is kept. Its tasks are to be ended, and forgotten at another connection of the session, if there is one.
    pub fn lose(&mut self, now: Instant) -> bool {
        self.sharing(|this| {
            let served = matches!(this.phase, Phase::FullFeature) || this.recovering;
            let retains = this.negotiated.default_time2retain > 0
                && this.negotiated.error_recovery_level == RECOVERY_LEVEL_MAX;
            if !(served && retains) {
                this.depart();
                return false;
            }
            this.give_up_waiting();
            this.fences.clear();
            this.numbered.clear();
            this.numbered_bytes = 0;
            this.incoming = Incoming::Swallow;
            this.exchange = Exchange::Idle;
            this.segment = Vec::new();
            this.stand(now, this.recovering);
            true
        })
    }

    /// The connection is one of its session no more, whatever was agreed on. Its tasks are to be ended, and forgotten at
    /// another connection, or by [`super::Membership::forget`].
    pub fn leave(&mut self) {
        self.sharing(Self::depart);
    }

    fn depart(&mut self) {
        self.give_up_waiting();
        self.session.leave(self.seat);
        self.phase = Phase::Closing;
    }

    /// A lost connection was logged out for recovery over another one, or is replaced by one with its CID: from now on
    /// others may take its tasks.
    pub fn give_away(&mut self, now: Instant) {
        if self.is_lost() {
            self.sharing(|this| this.stand(now, true));
        }
    }

    fn stand(&mut self, now: Instant, logged_out: bool) {
        let standing = if logged_out {
            Standing::LoggedOut
        } else {
            Standing::Lost
        };
        if let Some(seat) = self.session.seat_of(self.seat) {
            seat.standing = standing;
        }
        let until = now.checked_add(self.retention()).unwrap_or(now);
        self.phase = Phase::Lost(until);
    }

    /// When a lost connection is given up: at its time, or when there is nothing left to take. The last one of a session
    /// stays for that, too: the initiator may come back to it.
    pub(super) fn recovery_deadline(
        &mut self,
        until: Instant,
        now: Instant,
    ) -> Result<Instant, Fatal> {
        let given_away = self
            .session
            .seat_of(self.seat)
            .is_none_or(|seat| seat.standing == Standing::LoggedOut);
        let has_others = self.session.seats.len() > 1;
        let empty = self.events.is_empty() && !self.session.has_some_of(self.seat);
        if now < until && !(has_others && given_away && empty) {
            return Ok(until);
        }
        self.session.leave(self.seat);
        Err(Fatal::NotRecovered(self.retention()))
    }

    /// TASK REASSIGN.
    pub(super) fn reassign<O: Output<Payload = P>>(
        &mut self,
        request: &TaskManagement,
        out: &mut O,
    ) {
        let response = self.reassignable(request.referenced_itt);
        // Before anything else is said of the task.
        self.send_tmf_response(request.itt, response, out);
        if response != TmfResponse::Complete {
            return;
        }
        if let Some(id) = self.session.find(request.referenced_itt) {
            return self.take_over(id, request.exp_data_sn, out);
        }
        if let Some(mut answered) = self.session.take_answer(request.referenced_itt) {
            (answered.seat, answered.stat_sn) = (self.seat, None);
            answered.data.snack_tag = 0;
            answered.data.rewind(request.exp_data_sn);
            let (itt, lun) = (answered.itt, answered.lun);
            self.stream(Whose { itt, lun }, &mut answered.data, out);
            self.send_answer(answered, out);
        }
    }

    fn reassignable(&self, itt: u32) -> TmfResponse {
        if self.negotiated.error_recovery_level < RECOVERY_LEVEL_MAX {
            return TmfResponse::ReassignNotSupported;
        }
        let live = self.session.find(itt).and_then(|id| self.session.get(id));
        let answered = self.session.answered.iter().find(|it| it.itt == itt);
        let answered = answered.filter(|it| !it.data.is_gone());
        let seat = live
            .map(|task| task.seat)
            .or_else(|| answered.map(|it| it.seat));
        let standing = seat.and_then(|number| {
            let seat = self.session.seats.iter().find(|seat| seat.number == number);
            seat.map(|seat| seat.standing)
        });
        match standing {
            None => TmfResponse::TaskDoesNotExist,
            Some(Standing::Present | Standing::Lost) => TmfResponse::TaskStillAllegiant,
            Some(Standing::LoggedOut) => TmfResponse::Complete,
        }
    }

    /// ABORT TASK for one that has ended on a connection that was logged out: its status is sent again, over this one.
    /// Whether it is such a task.
    pub(super) fn report_again<O: Output<Payload = P>>(&mut self, itt: u32, out: &mut O) -> bool {
        let ended = self.session.find(itt).is_none();
        if !ended || self.reassignable(itt) != TmfResponse::Complete {
            return false;
        }
        if let Some(mut answered) = self.session.take_answer(itt) {
            (answered.seat, answered.stat_sn) = (self.seat, None);
            self.send_answer(answered, out);
        }
        true
    }

    /// A task that has not ended goes on here.
    fn take_over<O: Output<Payload = P>>(&mut self, id: TaskId, exp_data_sn: u32, out: &mut O) {
        let seat = self.seat;
        let whose = self.session.with(id, |task| {
            task.seat = seat;
            task.expecting = None;
            if !task.complete && !task.failure_told {
                task.give_up_sequences();
                task.lossy = false;
                task.next_offset = task.received;
            }
            let (itt, lun) = (task.itt, task.lun);
            Whose { itt, lun }
        });
        self.events
            .push_back(Event::Extended(Extended::Reassigned { task: id }));
        if let Some((whose, mut kept)) = whose.zip(self.session.take_kept(id)) {
            kept.snack_tag = 0;
            kept.rewind(exp_data_sn);
            self.stream(whose, &mut kept, out);
            let next = kept.next();
            self.session.with(id, |task| task.data_sn = next);
            self.session.put_kept(id, kept);
        }
        self.progress(id, out);
    }
}
