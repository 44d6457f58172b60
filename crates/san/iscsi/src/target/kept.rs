//! What was sent and may be asked for again, at error recovery level 1 and up: the data of reads and the R2Ts of
//! writes by their numbers, and commands whose status is not acknowledged.
//!
//! Payloads are kept by reference and given back with the acknowledgement: a SNACK of the type DataACK for a part, or
//! the ExpStatSN behind the status for all of it. Both lists are bounded. The oldest goes first, and a SNACK for what
//! is gone is rejected.

use std::ops::Range;

use super::session::Session;
use crate::command::TaskId;
use crate::limits::KEPT_ANSWERS_MAX;
use crate::pdu::{NO_TAG, ReadyToTransfer, ScsiResponse};
use crate::serial;

/// Data of a command in one payload.
#[derive(Debug)]
struct Part<P> {
    payload: P,
    range: Range<usize>,
    /// Place in the command's data.
    at: u32,
    /// Bytes of the whole payload: none of its memory is free before it goes, however little of it was sent.
    held: usize,
}

impl<P> Part<P> {
    fn len(&self) -> u32 {
        u32::try_from(self.range.len()).unwrap_or(u32::MAX)
    }

    fn end(&self) -> u32 {
        self.at.saturating_add(self.len())
    }
}

/// A PDU that took a number of the command's: DataSN or R2TSN.
#[derive(Clone, Copy, Debug)]
pub(super) enum Sent {
    /// Data-In: place in the command's data, length, flags, and the tag for its acknowledgement.
    Data {
        at: u32,
        len: u32,
        flags: u8,
        ttt: u32,
    },
    /// R2T.
    Request(ReadyToTransfer),
}

/// The next piece of data to send.
#[derive(Debug)]
pub(super) struct Piece<P> {
    pub(super) payload: P,
    pub(super) range: Range<usize>,
    pub(super) at: u32,
    /// Nothing more is there behind it.
    pub(super) last: bool,
}

/// What is kept of one command.
#[derive(Debug)]
pub(super) struct Kept<P> {
    parts: Vec<Part<P>>,
    sent: Vec<Sent>,
    /// The number of the first of `sent`; those before it are acknowledged.
    first: u32,
    /// Place of the data that comes next.
    at: u32,
    /// There was no room for its data.
    gone: bool,
    /// The lowest and the highest tag that asked for an acknowledgement.
    tags: Option<(u32, u32)>,
    /// Tag of the last SNACK that wanted the data cut anew; the response carries it.
    pub(super) snack_tag: u32,
}

impl<P> Default for Kept<P> {
    fn default() -> Self {
        Self {
            parts: Vec::new(),
            sent: Vec::new(),
            first: 0,
            at: 0,
            gone: false,
            tags: None,
            snack_tag: 0,
        }
    }
}

impl<P> Kept<P> {
    /// Bytes that it keeps from others.
    pub(super) fn bytes(&self) -> usize {
        self.parts.iter().map(|part| part.held).sum()
    }

    /// The first number that is not acknowledged.
    pub(super) const fn first(&self) -> u32 {
        self.first
    }

    /// The next number.
    pub(super) fn next(&self) -> u32 {
        let sent = u32::try_from(self.sent.len()).unwrap_or(u32::MAX);
        self.first.wrapping_add(sent)
    }

    /// Whether data that may be asked for is not there any more.
    pub(super) const fn is_gone(&self) -> bool {
        self.gone
    }

    /// A PDU was sent with the next number.
    pub(super) fn note(&mut self, sent: Sent) {
        if let Sent::Data { at, len, ttt, .. } = sent {
            self.at = at.saturating_add(len);
            if ttt != NO_TAG {
                let (low, high) = self.tags.unwrap_or((ttt, ttt));
                self.tags = Some((low.min(ttt), high.max(ttt)));
            }
        }
        self.sent.push(sent);
    }

    /// The PDU with this number, unless it is acknowledged or was never sent.
    pub(super) fn find(&self, number: u32) -> Option<Sent> {
        let place = number.checked_sub(self.first)?;
        self.sent.get(usize::try_from(place).ok()?).copied()
    }

    /// Whether an acknowledgement with this tag was asked for.
    pub(super) fn has_tag(&self, tag: u32) -> bool {
        let tagged = |sent: &Sent| matches!(sent, Sent::Data { ttt, .. } if *ttt == tag);
        // Each command has tags beside each other: one that was never given costs no search through all that was sent.
        let tags = self.tags.filter(|_| tag != NO_TAG);
        tags.is_some_and(|(low, high)| (low..=high).contains(&tag))
            && (self.gone || self.sent.iter().any(tagged))
    }

    /// Everything before this number has arrived. Gives the bytes that it has let go of; none where that cannot be.
    pub(super) fn acknowledge(&mut self, number: u32) -> Option<usize> {
        if self.gone {
            return (number <= self.first).then_some(0);
        }
        let count = usize::try_from(number.checked_sub(self.first)?).ok()?;
        if count > self.sent.len() {
            return None;
        }
        let before = self.bytes();
        self.sent.drain(..count);
        self.first = number;
        let data = self.sent.iter().find_map(|sent| match sent {
            Sent::Data { at, .. } => Some(*at),
            Sent::Request(_) => None,
        });
        let needed = data.unwrap_or(self.at);
        self.parts.retain(|part| part.end() > needed);
        Some(before.saturating_sub(self.bytes()))
    }

    /// What was sent from this number on counts as never sent. One that is acknowledged, or was never there, stands for
    /// the first that is not acknowledged.
    pub(super) fn rewind(&mut self, number: u32) {
        let place = number
            .checked_sub(self.first)
            .and_then(|place| usize::try_from(place).ok())
            .filter(|place| *place <= self.sent.len())
            .unwrap_or(0);
        let again = self.sent.split_off(place);
        let data = again.iter().find_map(|sent| match sent {
            Sent::Data { at, .. } => Some(*at),
            Sent::Request(_) => None,
        });
        self.at = data.unwrap_or(self.at);
    }

    /// The command has ended: nobody asks for its R2Ts any more.
    pub(super) fn end(&mut self) {
        let is_data = |sent: &Sent| matches!(sent, Sent::Data { .. });
        let data = self.sent.iter().position(is_data);
        let requests = data.unwrap_or(self.sent.len());
        if requests > 0 {
            let number = u32::try_from(requests).unwrap_or(u32::MAX);
            self.first = self.first.wrapping_add(number);
            self.sent = self.sent.split_off(requests);
        }
    }

    /// Lets go of the data, and of what was noted of its PDUs: of small ones there may be many.
    fn let_go(&mut self) -> usize {
        let bytes = self.bytes();
        if bytes > 0 {
            self.gone = true;
            self.first = self.next();
            (self.parts, self.sent) = (Vec::new(), Vec::new());
        }
        bytes
    }
}

impl<P: AsRef<[u8]>> Kept<P> {
    /// Data that follows on what is there; gives the bytes that are kept for it.
    pub(super) fn add(&mut self, payload: P, range: Range<usize>) -> usize {
        let at = self.parts.last().map_or(self.at, Part::end);
        let held = payload.as_ref().len();
        self.parts.push(Part {
            payload,
            range,
            at,
            held,
        });
        held
    }
}

impl<P: Clone> Kept<P> {
    /// Data that was not sent yet, at most so many bytes of it.
    pub(super) fn piece(&self, most: usize) -> Option<Piece<P>> {
        let within = |part: &&Part<P>| part.end() > self.at;
        let part = self.parts.iter().find(within)?;
        let (payload, range) = self.slice(part, self.at, most)?;
        let len = u32::try_from(range.len()).unwrap_or(u32::MAX);
        let last = self.parts.last().is_none_or(|last| {
            let end = self.at.saturating_add(len);
            last.end() <= end
        });
        Some(Piece {
            payload,
            range,
            at: self.at,
            last,
        })
    }

    /// The payload with these bytes of the command's data; none when they are gone.
    pub(super) fn data(&self, at: u32, len: u32) -> Option<(P, Range<usize>)> {
        let within = |part: &&Part<P>| part.at <= at && part.end() > at;
        let part = self.parts.iter().find(within)?;
        let (payload, range) = self.slice(part, at, usize::try_from(len).ok()?)?;
        (range.len() == usize::try_from(len).ok()?).then_some((payload, range))
    }

    fn slice(&self, part: &Part<P>, at: u32, most: usize) -> Option<(P, Range<usize>)> {
        let skip = usize::try_from(at.saturating_sub(part.at)).ok()?;
        let start = part.range.start.saturating_add(skip);
        let end = part.range.end.min(start.saturating_add(most));
        (start < end).then(|| (part.payload.clone(), start..end))
    }
}

/// A command whose status has not been acknowledged: to the initiator it is still there.
#[derive(Debug)]
pub(super) struct Answered<P> {
    pub(super) itt: u32,
    pub(super) lun: u64,
    /// The connection that it belongs to.
    pub(super) seat: u16,
    /// StatSN of the response; none while it has not been sent.
    pub(super) stat_sn: Option<u32>,
    pub(super) response: ScsiResponse,
    /// The response's data segment.
    pub(super) sense: Vec<u8>,
    pub(super) data: Box<Kept<P>>,
}

impl<P> Session<P> {
    /// Keeps a command until its status is acknowledged.
    pub(super) fn keep(&mut self, answered: Answered<P>, bytes_max: usize) {
        self.answered.push_back(answered);
        if self.answered.len() > KEPT_ANSWERS_MAX {
            self.drop_answer(0);
        }
        self.make_room(bytes_max);
    }

    /// Data is kept from now on.
    pub(super) const fn count_kept(&mut self, bytes: usize) {
        self.kept_bytes = self.kept_bytes.saturating_add(bytes);
    }

    pub(super) const fn uncount_kept(&mut self, bytes: usize) {
        self.kept_bytes = self.kept_bytes.saturating_sub(bytes);
    }

    /// Lets go of the oldest data that is too much. What was never sent stays: it is the answer's only copy.
    fn make_room(&mut self, bytes_max: usize) {
        let mut over = self.kept_bytes.saturating_sub(bytes_max);
        let sent = |it: &&mut Answered<P>| it.stat_sn.is_some();
        for answered in self.answered.iter_mut().filter(sent) {
            if over == 0 {
                return;
            }
            let bytes = answered.data.let_go();
            over = over.saturating_sub(bytes);
            self.kept_bytes = self.kept_bytes.saturating_sub(bytes);
        }
    }

    /// The initiator has every status of a connection before this one.
    pub(super) fn acknowledge_answers(&mut self, seat: u16, exp_stat_sn: u32) {
        let arrived = |it: &Answered<P>| {
            let before = |stat_sn| serial::before(stat_sn, exp_stat_sn);
            it.seat == seat && it.stat_sn.is_some_and(before)
        };
        self.drop_answers(arrived);
    }

    /// Nobody asks for what a connection has sent any more.
    pub(super) fn forget_answers(&mut self, seat: u16) {
        self.drop_answers(|it| it.seat == seat);
    }

    fn drop_answers(&mut self, gone: impl Fn(&Answered<P>) -> bool) {
        while let Some(place) = self.answered.iter().position(&gone) {
            self.drop_answer(place);
        }
    }

    fn drop_answer(&mut self, place: usize) {
        if let Some(answered) = self.answered.remove(place) {
            self.uncount_kept(answered.data.bytes());
        }
    }

    /// Takes an answered command out; its data counts on.
    pub(super) fn take_answer(&mut self, itt: u32) -> Option<Answered<P>> {
        let place = self.answered.iter().position(|it| it.itt == itt)?;
        self.answered.remove(place)
    }

    /// Whether a task or an answer belongs to a connection.
    pub(super) fn has_some_of(&self, seat: u16) -> bool {
        let live = |id: TaskId| self.get(id).is_some_and(|task| task.seat == seat);
        self.answered.iter().any(|it| it.seat == seat) || self.ids().any(live)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn data(at: u32, len: u32) -> Sent {
        let (flags, ttt) = (0, 0);
        Sent::Data {
            at,
            len,
            flags,
            ttt,
        }
    }

    /// Sends all that is there in PDUs of this length; gives where each began.
    fn send(kept: &mut Kept<&'static [u8]>, len: usize) -> Vec<u32> {
        std::iter::from_fn(|| {
            let piece = kept.piece(len)?;
            let sent = u32::try_from(piece.range.len()).unwrap();
            kept.note(data(piece.at, sent));
            Some(piece.at)
        })
        .collect()
    }

    #[test]
    fn data_is_there_until_it_is_acknowledged() {
        let mut kept = Kept::default();
        kept.add(b"0123456789".as_slice(), 2..10);
        kept.add(b"abcdef".as_slice(), 0..6);
        assert_eq!(kept.bytes(), 16, "nothing of a payload is free");
        assert_eq!(
            send(&mut kept, 5),
            [0, 5, 8, 13],
            "no PDU over two payloads"
        );
        assert_eq!((kept.first(), kept.next()), (0, 4));
        let (payload, range) = kept.data(5, 3).unwrap();
        assert_eq!(&payload[range], b"789");
        assert!(kept.data(5, 4).is_none());
        assert_eq!(kept.acknowledge(5), None, "never sent");
        assert_eq!(kept.acknowledge(1), Some(0), "a part of the first payload");
        assert_eq!(kept.acknowledge(2), Some(10));
        assert_eq!(kept.acknowledge(1), None, "acknowledged before");
        assert!(kept.find(1).is_none());
        assert!(kept.find(2).is_some());
        assert!(kept.find(4).is_none());
        assert!(kept.data(0, 5).is_none());
    }

    #[test]
    fn data_is_cut_anew() {
        let mut kept = Kept::default();
        kept.add(b"0123456789".as_slice(), 0..10);
        send(&mut kept, 4);
        kept.acknowledge(1).unwrap();
        kept.rewind(2);
        assert_eq!(send(&mut kept, 1), [8, 9]);
        assert_eq!(kept.next(), 4);
        kept.rewind(0);
        assert_eq!(kept.next(), 1, "what has arrived is not sent again");
        assert_eq!(send(&mut kept, 3), [4, 7]);
    }

    /// Of a long transfer in small pieces what is noted of each is much, too.
    #[test]
    fn nothing_is_left_of_what_nobody_can_have_again() {
        let mut kept = Kept::default();
        kept.add(b"0123456789".as_slice(), 0..10);
        for (at, ttt) in [(0, NO_TAG), (5, 7)] {
            let (len, flags) = (5, 0);
            kept.note(Sent::Data {
                at,
                len,
                flags,
                ttt,
            });
        }
        assert_eq!(kept.let_go(), 10);
        assert_eq!((kept.next(), kept.sent.capacity()), (2, 0));
        assert!(kept.has_tag(7) && !kept.has_tag(8));
        assert_eq!(kept.acknowledge(2), Some(0), "it may still say so");
        assert_eq!(kept.acknowledge(3), None);
        let mut written = Kept::<&[u8]>::default();
        for _ in 0..3 {
            written.note(Sent::Request(ReadyToTransfer::default()));
        }
        written.end();
        assert_eq!((written.next(), written.sent.capacity()), (3, 0));
    }

    #[test]
    fn the_oldest_data_goes_first() {
        let mut session = Session::new(0, 4);
        for itt in 0..3 {
            let mut kept = Kept::default();
            kept.add(b"0123456789".as_slice(), 0..10);
            session.count_kept(10);
            let answered = Answered {
                itt,
                lun: 0,
                seat: 0,
                stat_sn: (itt != 0).then_some(itt),
                response: ScsiResponse::default(),
                sense: Vec::new(),
                data: Box::new(kept),
            };
            session.keep(answered, 20);
        }
        let gone: Vec<bool> = session
            .answered
            .iter()
            .map(|it| it.data.is_gone())
            .collect();
        assert_eq!(gone, [false, true, false], "what was never sent stays");
        assert_eq!(session.kept_bytes, 20);
        session.acknowledge_answers(1, 9);
        assert_eq!(session.answered.len(), 3, "another connection's");
        session.acknowledge_answers(0, 3);
        assert_eq!((session.answered.len(), session.kept_bytes), (1, 10));
        session.forget_answers(0);
        assert_eq!(session.kept_bytes, 0);
    }
}
