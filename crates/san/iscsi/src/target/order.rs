//! Requests that come before their turn.
//!
//! Requests are carried out in the order of their CmdSN, over all connections of a session. One that comes early,
//! because the one before it is on its way over another connection or was lost, waits at its connection: whole, with
//! the data that comes for it. When its turn is there, its connection takes it up as if it had just come. Which
//! connection that is the session knows ([`super::Extended::Call`]).
//!
//! A function on a set of tasks takes no number, but has to find all commands that it is about: it waits for those with
//! lower numbers than it was sent with (RFC 7143, 4.2.3.3). Else a write could come over another connection after the answer
//! that said it was over. Where the function is the one that comes late, commands that were sent after it are not its
//! matter ([`Connection::has_overtaken`]).
//!
//! At recovery level 1 and up a request with data and a data digest is also gathered before it counts: one that is
//! damaged must not have been carried out, for it comes again under its number (RFC 7143, 7.3 and 7.8).

use super::connection::{Connection, Incoming};
use super::event::{AbortReason, Event, Extended, Tmf};
use super::request::ends_many;
use super::session::{Order, Waiting};
use crate::Output;
use crate::command::TaskId;
use crate::limits::{IMMEDIATE_TASKS_MAX, WAITING_BYTES_MAX};
use crate::pdu::{FINAL, Header, NO_TAG, Opcode, RejectReason, TaskManagement, TmfFunction};
use crate::serial;

/// What a PDU that waits costs beside its data.
const PDU_COST: usize = 128;

/// A whole PDU.
#[derive(Debug)]
struct Whole {
    header: Header,
    data: Vec<u8>,
    intact: bool,
}

/// A request that waits for its turn.
#[derive(Debug)]
pub(super) struct Early {
    request: Whole,
    ahs: Vec<u8>,
    /// Data-Out PDUs that came for it.
    more: Vec<Whole>,
    /// The last of them has come.
    ended: bool,
    /// There was no room for its data, which is gone.
    starved: bool,
    /// Counted against [`WAITING_BYTES_MAX`].
    cost: usize,
}

impl Early {
    fn cmd_sn(&self) -> u32 {
        self.request.header.cmd_sn()
    }

    /// Others that take no number never wait.
    fn is_function(&self) -> bool {
        is_unnumbered(&self.request.header)
    }

    /// Lets go of its data; gives what does not count any more.
    fn starve(&mut self) -> usize {
        self.starved = true;
        self.more = Vec::new();
        self.request.data = Vec::new();
        let before = std::mem::replace(&mut self.cost, PDU_COST);
        before.saturating_sub(PDU_COST)
    }
}

/// Whether a request takes no CmdSN: an immediate one, and a NOP-Out that wants no answer.
fn is_unnumbered(header: &Header) -> bool {
    header.immediate() || (header.opcode() == Some(Opcode::NopOut) && header.itt() == NO_TAG)
}

impl<P: AsRef<[u8]> + Clone> Connection<P> {
    /// Whether a request may come early without that being the connection's end.
    pub(super) fn has_order(&self) -> bool {
        self.recovers() || !self.session.seats.is_empty()
    }

    /// Whether a request is a function on a set of tasks, and commands before it have not come.
    fn is_function_too_soon(&self, header: &Header) -> bool {
        let function = TmfFunction::from_wire(TaskManagement::decode(header).flags & !FINAL);
        header.immediate()
            && header.opcode() == Some(Opcode::TaskManagement)
            && function.is_some_and(ends_many)
            && self.session.lacks_some_before(header.cmd_sn())
    }

    /// Whether a task was sent after a function that came on this connection, and was quicker over another one. A function on
    /// a task set is about lower numbers alone (RFC 7143, 11.5.1): nobody would expect this task to end without an answer.
    ///
    /// What came on this connection has overtaken nothing, whatever the numbers say.
    #[must_use]
    pub fn has_overtaken(&self, task: TaskId, function: &Tmf) -> bool {
        self.looking(|session| {
            session.get(task).is_some_and(|task| {
                // An immediate command has the number of the next one, and may be from before a function with the same.
                let first = function.cmd_sn.wrapping_add(u32::from(task.immediate));
                // Not all that compares as later: a command on a stuck disk can be half of all numbers behind.
                let come = session.exp_cmd_sn().wrapping_add(u32::from(task.immediate));
                task.seat != self.seat
                    && !serial::after(first, come)
                    && task.cmd_sn.wrapping_sub(first) < come.wrapping_sub(first)
            })
        })
    }

    /// A request's header, where requests may come early.
    pub(super) fn request_in_order<O: Output<Payload = P>>(
        &mut self,
        header: &Header,
        opcode: Opcode,
        out: &mut O,
    ) -> Incoming {
        let unnumbered = is_unnumbered(header);
        let order = match unnumbered {
            true if self.is_function_too_soon(header) => Order::Gap,
            true => Order::Deliver,
            false => self.session.judge(header.cmd_sn()),
        };
        let unproven = header.data_len() > 0 && self.digests.data && self.recovers();
        match order {
            Order::Ignore => Incoming::Swallow,
            Order::Gap => Incoming::Early { waits: true },
            Order::Deliver if unproven => Incoming::Early { waits: false },
            Order::Deliver => {
                if !unnumbered {
                    self.session.advance();
                }
                self.dispatch(header, opcode, out)
            }
        }
    }

    /// A piece of the data of a request that waits, or of one that is gathered first.
    pub(super) fn gather_early(&mut self, waits: bool, bytes: &[u8]) {
        let held = self.session.early_bytes.saturating_add(self.segment.len());
        if waits && held.saturating_add(bytes.len()) > WAITING_BYTES_MAX {
            self.starving = true;
        }
        if !self.starving {
            self.segment.extend_from_slice(bytes);
        }
    }

    /// A request is there in whole.
    pub(super) fn early_end<O: Output<Payload = P>>(&mut self, intact: bool, out: &mut O) {
        let header = self.receiver.header();
        let data = std::mem::take(&mut self.segment);
        let starved = std::mem::take(&mut self.starving);
        if !intact && self.recovers() {
            // Its number does not count as received: it comes again.
            return self.reject(RejectReason::DataDigest, out);
        }
        let cost = data.len().saturating_add(PDU_COST);
        let mut early = Early {
            request: Whole {
                header,
                data,
                intact,
            },
            ahs: self.receiver.ahs().to_vec(),
            more: Vec::new(),
            ended: header.0.get(1).is_some_and(|flags| flags & FINAL != 0),
            starved: false,
            cost,
        };
        if starved {
            early.starve();
        }
        if self.is_function_too_soon(&header) {
            return self.put_off(early, out);
        }
        if early.is_function() {
            return self.take_up(early, out);
        }
        match self.session.judge(header.cmd_sn()) {
            Order::Deliver => {
                self.session.advance();
                self.take_up(early, out);
            }
            Order::Gap => self.put_off(early, out),
            // Another one with its number was quicker.
            Order::Ignore => {}
        }
    }

    /// A whole request waits for its turn.
    fn put_off<O: Output>(&mut self, early: Early, out: &mut O) {
        let functions = self.early.iter().filter(|it| it.is_function()).count();
        let most = usize::try_from(IMMEDIATE_TASKS_MAX).unwrap_or(usize::MAX);
        if early.is_function() && functions >= most {
            return self.reject(RejectReason::TooManyImmediate, out);
        }
        self.session.early.push(self.entry(&early));
        self.session.early_bytes = self.session.early_bytes.saturating_add(early.cost);
        self.early.push(early);
    }

    /// What the session knows of a request that waits here.
    fn entry(&self, early: &Early) -> Waiting {
        Waiting {
            cmd_sn: early.cmd_sn(),
            seat: self.seat,
            is_function: early.is_function(),
        }
    }

    /// Whether a write with this tag waits for its turn: its data waits with it.
    pub(super) fn waits(&self, itt: u32) -> bool {
        let same = |early: &Early| early.request.header.itt() == itt;
        self.early.iter().any(same)
    }

    /// A Data-Out PDU of a write that waits is there in whole.
    pub(super) fn early_data_end<O: Output<Payload = P>>(&mut self, intact: bool, out: &mut O) {
        let header = self.receiver.header();
        let data = std::mem::take(&mut self.segment);
        let starved = std::mem::take(&mut self.starving);
        let whole = Whole {
            header,
            data,
            intact,
        };
        let same = |early: &&mut Early| early.request.header.itt() == header.itt();
        let Some(early) = self.early.iter_mut().find(same) else {
            // Its turn has come in the meantime.
            return self.take_up_data(whole, out);
        };
        early.ended |= header.0.get(1).is_some_and(|flags| flags & FINAL != 0);
        let cost = whole.data.len().saturating_add(PDU_COST);
        let held = self.session.early_bytes.saturating_add(cost);
        if starved || early.starved || held > WAITING_BYTES_MAX {
            let freed = early.starve();
            self.session.early_bytes = self.session.early_bytes.saturating_sub(freed);
            return;
        }
        early.more.push(whole);
        early.cost = early.cost.saturating_add(cost);
        self.session.early_bytes = held;
    }

    /// Takes up the request that waits here, if its turn has come.
    pub(super) fn take_due<O: Output<Payload = P>>(&mut self, out: &mut O) -> bool {
        if self.early.is_empty() {
            return false;
        }
        let expected = self.session.exp_cmd_sn();
        let functions_turn = self.session.is_functions_turn();
        let over = |early: &Early| {
            let is_next = early.cmd_sn() == expected && (early.is_function() || !functions_turn);
            is_next || serial::before(early.cmd_sn(), expected)
        };
        let Some(place) = self.early.iter().position(over) else {
            return false;
        };
        let early = self.early.swap_remove(place);
        self.missing = None;
        self.session.early_bytes = self.session.early_bytes.saturating_sub(early.cost);
        let entry = self.entry(&early);
        if let Some(place) = self.session.early.iter().position(|it| *it == entry) {
            self.session.early.swap_remove(place);
        }
        if early.is_function() {
            self.take_up(early, out);
        } else if early.cmd_sn() == expected {
            // One before that was aborted while it waited.
            self.session.advance();
            self.take_up(early, out);
        }
        true
    }

    /// Nothing that waits here gets its turn.
    pub(super) fn give_up_waiting(&mut self) {
        for early in self.early.drain(..) {
            self.session.early_bytes = self.session.early_bytes.saturating_sub(early.cost);
        }
        self.session.withdraw(self.seat);
    }

    /// The CmdSN that came, of a request that waits.
    pub(super) fn first_early(&self) -> Option<u32> {
        self.early.first().map(Early::cmd_sn)
    }

    /// Carries a whole request out as if it came just now, perhaps in the middle of another PDU.
    fn take_up<O: Output<Payload = P>>(&mut self, early: Early, out: &mut O) {
        let Early {
            request,
            ahs,
            more,
            ended,
            starved,
            ..
        } = early;
        let Some(opcode) = request.header.opcode() else {
            return;
        };
        let under_way = std::mem::replace(&mut self.incoming, Incoming::Swallow);
        let gathered = std::mem::take(&mut self.segment);
        self.in_hand = Some(Box::new((request.header, ahs)));
        if starved && opcode != Opcode::ScsiCommand {
            self.reject(RejectReason::LongOperation, out);
        } else {
            let incoming = self.dispatch(&request.header, opcode, out);
            if let (true, Incoming::Transfer(transfer)) = (starved, incoming) {
                self.fail_transfer(transfer, AbortReason::NoRoom, ended);
            }
            self.feed(incoming, request.data, request.intact, out);
            for whole in more {
                self.take_up_data(whole, out);
            }
        }
        self.in_hand = None;
        self.incoming = under_way;
        self.segment = gathered;
    }

    fn take_up_data<O: Output<Payload = P>>(&mut self, whole: Whole, out: &mut O) {
        self.in_hand = Some(Box::new((whole.header, Vec::new())));
        let incoming = self.data_out(&whole.header, out);
        self.feed(incoming, whole.data, whole.intact, out);
        self.in_hand = None;
    }

    /// Hands on the data segment of a whole PDU, and ends it.
    fn feed<O: Output<Payload = P>>(
        &mut self,
        incoming: Incoming,
        data: Vec<u8>,
        intact: bool,
        out: &mut O,
    ) {
        if let Incoming::Transfer(transfer) = incoming {
            let place = match self.transfer_piece(transfer, 0, &data) {
                Some(Event::Data { task, offset, .. }) if !data.is_empty() => Some((task, offset)),
                _ => None,
            };
            if let Some((task, offset)) = place {
                self.events.push_back(Event::Extended(Extended::Data {
                    task,
                    offset,
                    bytes: data,
                }));
            }
            return self.finish(incoming, &[], intact, out);
        }
        self.finish(incoming, &data, intact, out);
    }
}
