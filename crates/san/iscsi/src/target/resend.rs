//! Error recovery level 1 and up: data and answers go out so that they can be had again, and SNACKs ask for that.
//!
//! A status never travels with the data here. So each PDU has one number that it is asked for by: data and R2Ts that of
//! their task, everything else its StatSN.

use std::ops::Range;

use super::connection::Connection;
use super::event::{Event, Extended};
use super::kept::{Answered, Kept, Sent};
use crate::Output;
use crate::command::TaskId;
use crate::frame;
use crate::limits::{KEPT_ANSWERS_MAX, KEPT_TEXT_BYTES};
use crate::pdu::{
    ACKNOWLEDGE, DataIn, FINAL, Header, NO_TAG, ReadyToTransfer, RejectReason, ScsiResponse, Snack,
    SnackType,
};
use crate::serial;

/// A PDU with a StatSN that is not acknowledged.
#[derive(Debug)]
pub(super) struct Numbered {
    stat_sn: u32,
    header: Header,
    data: Vec<u8>,
}

/// Whose data is sent.
#[derive(Clone, Copy, Debug)]
pub(super) struct Whose {
    pub(super) itt: u32,
    pub(super) lun: u64,
}

/// Why a SNACK is not served.
#[derive(Clone, Copy, Debug)]
enum Refused {
    /// It was never sent, or has been acknowledged; the task's next number comes along.
    Wrong(u32),
    /// It is not kept any more.
    Gone,
}

impl<P: AsRef<[u8]> + Clone> Connection<P> {
    // -- sending --

    /// Sends the next data of a read, and keeps it.
    pub(super) fn send_and_keep<O: Output<Payload = P>>(
        &mut self,
        id: TaskId,
        payload: P,
        range: Range<usize>,
        out: &mut O,
    ) {
        if range.is_empty() {
            return;
        }
        let bytes = range.len();
        let mut kept = self.session.take_kept(id).unwrap_or_default();
        let held = kept.add(payload, range);
        self.session.count_kept(held);
        let sent = u32::try_from(bytes).unwrap_or(u32::MAX);
        let whose = self.session.with(id, |task| {
            task.sent = task.sent.saturating_add(sent);
            let (itt, lun) = (task.itt, task.lun);
            Whose { itt, lun }
        });
        if let Some(whose) = whose {
            self.stream(whose, &mut kept, out);
            let next = kept.next();
            self.session.with(id, |task| task.data_sn = next);
        }
        self.session.put_kept(id, kept);
    }

    /// Sends what has not been sent of a task's data, cut to what the initiator takes. Nothing where the transport has
    /// gone.
    pub(super) fn stream<O: Output<Payload = P>>(
        &mut self,
        whose: Whose,
        kept: &mut Kept<P>,
        out: &mut O,
    ) {
        let max_burst = usize::try_from(self.negotiated.max_burst_length).unwrap_or(usize::MAX);
        let mut burst = 0_usize;
        while !self.is_lost() {
            let room = self.max_send().min(max_burst.saturating_sub(burst));
            let Some(piece) = kept.piece(room) else {
                return;
            };
            let len = u32::try_from(piece.range.len()).unwrap_or(0);
            burst = burst.saturating_add(piece.range.len());
            let full = burst >= max_burst;
            let (mut flags, mut ttt) = (0, NO_TAG);
            if full || piece.last {
                (flags, burst) = (FINAL, 0);
            }
            if full && !piece.last {
                // So that a long read does not have to be kept to its end.
                flags |= ACKNOWLEDGE;
                ttt = self.new_tag();
            }
            let sent = Sent::Data {
                at: piece.at,
                len,
                flags,
                ttt,
            };
            let number = kept.next();
            kept.note(sent);
            self.send_sent(whose, number, sent, piece.payload, piece.range, out);
        }
    }

    /// One Data-In PDU, for the first time or again.
    fn send_sent<O: Output<Payload = P>>(
        &mut self,
        whose: Whose,
        number: u32,
        sent: Sent,
        payload: P,
        range: Range<usize>,
        out: &mut O,
    ) {
        let Sent::Data { at, flags, ttt, .. } = sent else {
            return;
        };
        let (exp_cmd_sn, max_cmd_sn) = self.session.window();
        let pdu = DataIn {
            flags,
            // With a tag alone there is one (RFC 7143, 11.7.4).
            lun: if ttt == NO_TAG { 0 } else { whose.lun },
            itt: whose.itt,
            ttt,
            exp_cmd_sn,
            max_cmd_sn,
            data_sn: number,
            buffer_offset: at,
            ..DataIn::default()
        };
        frame::send_payload(pdu.encode(), &[], payload, range, self.digests, out);
    }

    /// Answers a task, which ends; to the initiator it is there until it has acknowledged that.
    pub(super) fn respond_and_keep<O: Output<Payload = P>>(
        &mut self,
        id: TaskId,
        response: ScsiResponse,
        sense: Vec<u8>,
        out: &mut O,
    ) {
        let Some(lun) = self.session.get(id).map(|task| task.lun) else {
            return;
        };
        let mut data = self.session.take_kept(id).unwrap_or_default();
        data.end();
        self.session.remove(id);
        let answered = Answered {
            itt: response.itt,
            lun,
            seat: self.seat,
            stat_sn: None,
            response,
            sense,
            data,
        };
        self.send_answer(answered, out);
    }

    /// Sends the response of an answered task, under its StatSN if it has one, and keeps it.
    pub(super) fn send_answer<O: Output<Payload = P>>(
        &mut self,
        mut answered: Answered<P>,
        out: &mut O,
    ) {
        if !self.is_lost() {
            let stat_sn = match answered.stat_sn {
                Some(stat_sn) => stat_sn,
                None => self.advance_stat_sn(),
            };
            answered.stat_sn = Some(stat_sn);
            answered.response.snack_tag = answered.data.snack_tag;
            answered.response.exp_data_sn = answered.data.next();
            self.send_response(&answered, stat_sn, out);
        }
        self.session.keep(answered, self.config.kept_bytes_max);
    }

    fn send_response<O: Output>(&mut self, answered: &Answered<P>, stat_sn: u32, out: &mut O) {
        let mut header = answered.response.encode();
        let (exp_cmd_sn, max_cmd_sn) = self.session.window();
        header.stamp(stat_sn, exp_cmd_sn, max_cmd_sn);
        self.send(header, &answered.sense, out);
    }

    /// Keeps a PDU that took a StatSN and ends no command.
    pub(super) fn keep_numbered(&mut self, stat_sn: u32, header: Header, data: &[u8]) {
        self.numbered_bytes = self.numbered_bytes.saturating_add(data.len());
        self.numbered.push_back(Numbered {
            stat_sn,
            header,
            data: data.to_vec(),
        });
        while self.numbered.len() > KEPT_ANSWERS_MAX || self.numbered_bytes > KEPT_TEXT_BYTES {
            self.let_numbered_go();
        }
    }

    /// Lets go of the oldest.
    fn let_numbered_go(&mut self) {
        let bytes = self.numbered.pop_front().map_or(0, |it| it.data.len());
        self.numbered_bytes = self.numbered_bytes.saturating_sub(bytes);
    }

    /// The initiator has told what status it expects next.
    pub(super) fn forget_acknowledged(&mut self) {
        let expected = self.exp_stat_sn();
        while let Some(oldest) = self.numbered.front() {
            if !serial::before(oldest.stat_sn, expected) {
                break;
            }
            self.let_numbered_go();
        }
        self.session.acknowledge_answers(self.seat, expected);
    }

    // -- SNACK --

    /// Something is to be sent once more, or has arrived (RFC 7143, 11.16).
    pub(super) fn snack<O: Output<Payload = P>>(&mut self, snack: &Snack, out: &mut O) {
        let served = match SnackType::from_wire(snack.flags & 0x0f) {
            Some(SnackType::Data) => self.data_again(snack, out),
            Some(SnackType::Status) => self.status_again(snack, out),
            Some(SnackType::DataAck) => {
                if !self.data_arrived(snack) {
                    self.reject(RejectReason::InvalidDataAck, out);
                }
                return;
            }
            Some(SnackType::ResegmentedData) => self.data_anew(snack, out),
            None => return self.reject(RejectReason::InvalidField, out),
        };
        // Also where it is refused: a part may have been sent, and much was looked at.
        self.events.push_back(Event::Extended(Extended::SentAgain));
        match served {
            Ok(()) => {}
            Err(Refused::Wrong(next)) => self.reject_with(RejectReason::Protocol, next, out),
            Err(Refused::Gone) => self.reject(RejectReason::Snack, out),
        }
    }

    /// The numbers that a SNACK asks for: from the first on, up to the next one (not included).
    fn run(snack: &Snack, first: u32, next: u32) -> Result<(u32, u32), Refused> {
        let begin = match (snack.beg_run, snack.run_length) {
            (0, 0) => first,
            (begin, _) => begin,
        };
        let end = match snack.run_length {
            0 => next,
            length => begin.wrapping_add(length),
        };
        let known = serial::within(begin, first, next) && serial::within(end, begin, next);
        // Nothing at all is right only for who asks for all there is.
        if known && (begin != end || (snack.beg_run, snack.run_length) == (0, 0)) {
            Ok((begin, end))
        } else {
            Err(Refused::Wrong(next))
        }
    }

    /// What is kept of a command with this tag on this connection, wherever it is; gives back what the work makes of it.
    fn with_kept<R>(
        &mut self,
        itt: u32,
        work: impl FnOnce(&mut Self, Whose, &mut Kept<P>) -> R,
    ) -> Option<R> {
        let own = |this: &Self, id: TaskId| {
            let task = this.session.get(id)?;
            let (itt, lun) = (task.itt, task.lun);
            (task.seat == this.seat).then_some(Whose { itt, lun })
        };
        if let Some(id) = self.session.find(itt) {
            let whose = own(self, id)?;
            let mut kept = self.session.take_kept(id).unwrap_or_default();
            let result = work(self, whose, &mut kept);
            self.session.put_kept(id, kept);
            return Some(result);
        }
        let same = |it: &Answered<P>| it.itt == itt && it.seat == self.seat;
        let place = self.session.answered.iter().position(same)?;
        let answered = self.session.answered.get_mut(place)?;
        let (itt, lun) = (answered.itt, answered.lun);
        let mut kept = std::mem::take(&mut answered.data);
        let result = work(self, Whose { itt, lun }, &mut kept);
        if let Some(answered) = self.session.answered.get_mut(place) {
            answered.data = kept;
        }
        Some(result)
    }

    /// Data-In or R2T PDUs of a task, as they were.
    fn data_again<O: Output<Payload = P>>(
        &mut self,
        snack: &Snack,
        out: &mut O,
    ) -> Result<(), Refused> {
        let all = (snack.beg_run, snack.run_length) == (0, 0);
        let served = self.with_kept(snack.itt, |this, whose, kept| {
            if kept.is_gone() {
                return Err(Refused::Gone);
            }
            let next = kept.next();
            let (begin, end) = Self::run(snack, kept.first(), next)?;
            let mut again = Vec::new();
            let mut number = begin;
            while number != end {
                let sent = kept.find(number).ok_or(Refused::Wrong(next))?;
                match sent {
                    Sent::Data { at, len, .. } => {
                        let data = kept.data(at, len).ok_or(Refused::Gone)?;
                        again.push((number, sent, Some(data)));
                    }
                    Sent::Request(request) if this.is_open(&request) => {
                        again.push((number, sent, None));
                    }
                    // Data that answers it has come: that acknowledges it.
                    Sent::Request(_) if all => {}
                    Sent::Request(_) => return Err(Refused::Wrong(next)),
                }
                number = number.wrapping_add(1);
            }
            for (number, sent, data) in again {
                match (sent, data) {
                    (Sent::Request(request), _) => this.request_again(request, out),
                    (_, Some((payload, range))) => {
                        this.send_sent(whose, number, sent, payload, range, out);
                    }
                    _ => {}
                }
            }
            Ok(())
        });
        served.unwrap_or(Err(Refused::Wrong(0)))
    }

    /// Whether nothing has come for an R2T.
    fn is_open(&self, request: &ReadyToTransfer) -> bool {
        let task = self.session.by_transfer_tag(request.ttt, request.itt);
        let task = task.and_then(|id| self.session.get(id));
        let open = |burst: &super::session::Burst| burst.ttt == request.ttt && burst.data_sn == 0;
        task.is_some_and(|task| task.bursts.iter().any(open))
    }

    fn request_again<O: Output>(&mut self, request: ReadyToTransfer, out: &mut O) {
        let mut header = request.encode();
        let (exp_cmd_sn, max_cmd_sn) = self.session.window();
        header.stamp(self.stat_sn(), exp_cmd_sn, max_cmd_sn);
        self.send(header, &[], out);
    }

    /// PDUs that carried a StatSN, as they were.
    fn status_again<O: Output<Payload = P>>(
        &mut self,
        snack: &Snack,
        out: &mut O,
    ) -> Result<(), Refused> {
        let (begin, end) =
            Self::run(snack, self.exp_stat_sn(), self.stat_sn()).map_err(|_| Refused::Wrong(0))?;
        let (exp_cmd_sn, max_cmd_sn) = self.session.window();
        let wanted = |stat_sn: &u32| serial::within(*stat_sn, begin, end.wrapping_sub(1));
        let numbered = self.numbered.iter().filter(|it| wanted(&it.stat_sn));
        let numbered = numbered.map(|it| (it.stat_sn, it.header, it.data.as_slice()));
        let own = self.session.answered.iter();
        let answered = own.filter(|it| it.seat == self.seat).filter_map(|it| {
            let stat_sn = it.stat_sn.filter(wanted)?;
            Some((stat_sn, it.response.encode(), it.sense.as_slice()))
        });
        // One look at each: who asks for many of them in a short PDU must not keep others waiting.
        let mut again: Vec<_> = numbered.chain(answered).collect();
        again.sort_unstable_by_key(|(stat_sn, ..)| stat_sn.wrapping_sub(begin));
        let mut next = begin;
        for (stat_sn, mut header, data) in again {
            if stat_sn != next {
                return Err(Refused::Gone);
            }
            header.stamp(stat_sn, exp_cmd_sn, max_cmd_sn);
            self.send(header, data, out);
            next = next.wrapping_add(1);
        }
        if next == end {
            Ok(())
        } else {
            Err(Refused::Gone)
        }
    }

    /// Data up to a number has arrived; whether that can be.
    fn data_arrived(&mut self, snack: &Snack) -> bool {
        let itt = self.session.tagged(self.seat, snack.ttt);
        let freed = itt.and_then(|itt| {
            self.with_kept(itt, |_, _, kept| kept.acknowledge(snack.beg_run))
                .flatten()
        });
        self.session.uncount_kept(freed.unwrap_or(0));
        freed.is_some()
    }

    /// All data that has not arrived, cut to what the initiator takes now; the response carries the SNACK's tag, and is
    /// sent again where it was sent before.
    fn data_anew<O: Output<Payload = P>>(
        &mut self,
        snack: &Snack,
        out: &mut O,
    ) -> Result<(), Refused> {
        let served = self.with_kept(snack.itt, |this, whose, kept| {
            if kept.is_gone() {
                return Err(Refused::Gone);
            }
            kept.snack_tag = snack.ttt;
            kept.rewind(kept.first());
            this.stream(whose, kept, out);
            Ok(kept.next())
        });
        let next = served.unwrap_or(Err(Refused::Wrong(0)))?;
        if let Some(id) = self.session.find(snack.itt) {
            self.session.with(id, |task| task.data_sn = next);
        } else if let Some(answered) = self.session.take_answer(snack.itt) {
            self.send_answer(answered, out);
        }
        Ok(())
    }
}
