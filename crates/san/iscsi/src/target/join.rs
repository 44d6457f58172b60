//! Sessions with several connections.
//!
//! Each connection has an engine of its own. What they share (the command window, the tasks) lies in a
//! [`Membership`], and is in one of the engines for as long as that is called. So all rules are written for one
//! connection that has the session to itself, and a session that never gets a second one pays nothing. A service calls
//! the connections of a session one after the other, on one thread; the lock never waits then.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use super::Negotiated;
use super::connection::{Connection, Phase};
use super::session::Session;
use crate::Output;
use crate::command::TaskId;
use crate::frame::{self, Digests};
use crate::limits::IMMEDIATE_TASKS_MAX;
use crate::pdu::TmfResponse;
use crate::serial;

#[derive(Debug)]
struct Common<P> {
    session: Session<P>,
    /// What the first connection has agreed on for all.
    agreed: Negotiated,
    tsih: u16,
}

/// What the connections of one session have in common. A clone is the same.
#[derive(Debug)]
pub struct Membership<P = Arc<[u8]>>(Arc<Mutex<Common<P>>>);

impl<P> Clone for Membership<P> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<P> Membership<P> {
    fn lock(&self) -> MutexGuard<'_, Common<P>> {
        // Nothing here panics; a service that does so in between has lost the session anyway.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// As [`Connection::forget`], where the session has no connection at the moment.
    pub fn forget(&self, task: TaskId) {
        self.lock().session.remove(task);
    }
}

/// An answer that waits until the initiator has what was sent over other connections before.
#[derive(Debug)]
pub(super) struct Fence {
    /// Tag of the function.
    itt: u32,
    /// The answer, once there is one.
    response: Option<TmfResponse>,
    /// Seats, and the StatSN that has to be expected there.
    after: Vec<(u16, u32)>,
}

impl<P: AsRef<[u8]> + Clone> Connection<P> {
    /// Does something with the session's state in its place.
    pub(super) fn sharing<R>(&mut self, act: impl FnOnce(&mut Self) -> R) -> R {
        // Taken out, so that what is called from within finds the state in place.
        let Some(joint) = self.joint.take() else {
            return act(self);
        };
        let mut common = joint.lock();
        std::mem::swap(&mut common.session, &mut self.session);
        let result = act(self);
        self.session
            .note(self.seat, self.stat_sn(), self.exp_stat_sn());
        std::mem::swap(&mut common.session, &mut self.session);
        drop(common);
        self.joint = Some(joint);
        result
    }

    /// Looks at the session's state, wherever it is.
    pub(super) fn looking<R>(&self, look: impl FnOnce(&Session<P>) -> R) -> R {
        match &self.joint {
            Some(joint) => look(&joint.lock().session),
            None => look(&self.session),
        }
    }

    /// Lets other connections into the session of this one, which has been admitted.
    pub fn share(&mut self) -> Membership<P> {
        if let Some(joint) = &self.joint {
            return joint.clone();
        }
        if self.session.seats.is_empty() {
            self.seat = self.session.seat(self.identity.cid);
        }
        let joint = Membership(Arc::new(Mutex::new(Common {
            session: std::mem::replace(&mut self.session, Session::new(0, 1)),
            agreed: self.negotiated,
            tsih: self.identity.tsih,
        })));
        self.joint = Some(joint.clone());
        // The others know from now on what it has sent.
        self.sharing(|_| ());
        joint
    }

    /// Answers [`super::Event::LoginReady`] of a login that names a session: the connection is one of that session from
    /// now on. What counts for the session is what its first connection agreed on.
    ///
    /// A connection with the same CID has to be logged out before, as by [`super::Event::Logout`]. Without such an event
    /// nothing happens.
    pub fn join<O: Output>(&mut self, session: &Membership<P>, out: &mut O) {
        let Phase::Login(login) = &mut self.phase else {
            return;
        };
        if !login.awaits_admission() {
            return;
        }
        let (agreed, tsih) = {
            let common = session.lock();
            (common.agreed, common.tsih)
        };
        let (mut response, text) = login.admit(tsih);
        let own = login.negotiated();
        let config = login.config().map(Arc::clone);
        self.identity = login.identity().clone();
        self.config = config.unwrap_or_else(|| Arc::clone(&self.config));
        self.negotiated = Negotiated {
            header_digest: own.header_digest,
            data_digest: own.data_digest,
            max_recv_data_segment_length: own.max_recv_data_segment_length,
            max_send_data_segment_length: own.max_send_data_segment_length,
            ..agreed
        };
        self.joint = Some(session.clone());
        self.sharing(|this| {
            this.seat = this.session.seat(this.identity.cid);
            response.stat_sn = this.advance_stat_sn();
            (response.exp_cmd_sn, response.max_cmd_sn) = this.session.window();
            frame::send(response.encode(), &text, Digests::default(), out);
        });
        self.open();
    }

    /// What other connections want of this one.
    pub(super) fn answer_call<O: Output>(&mut self, now: Instant, out: &mut O) {
        if !matches!(self.phase, Phase::FullFeature) {
            return;
        }
        let wanted = self.session.called(self.seat);
        if wanted && serial::before(self.exp_stat_sn(), self.stat_sn()) {
            self.ping(now, out);
        }
        let settled = |session: &Session<P>, fence: &Fence| {
            let arrived = |(seat, stat_sn): &(u16, u32)| session.is_settled(*seat, *stat_sn);
            fence.response.is_some() && fence.after.iter().all(arrived)
        };
        while let Some(place) = self
            .fences
            .iter()
            .position(|fence| settled(&self.session, fence))
        {
            let fence = self.fences.swap_remove(place);
            if let Some(response) = fence.response {
                self.send_tmf_response(fence.itt, response, out);
            }
        }
        self.session.set_fenced(self.seat, !self.fences.is_empty());
    }

    /// Whether as many answers wait for acknowledgements as there may be functions at once.
    pub(super) fn is_fenced_in(&self) -> bool {
        u32::try_from(self.fences.len()).is_ok_and(|fences| fences >= IMMEDIATE_TASKS_MAX)
    }

    /// A function came whose answer must not overtake others (RFC 7143, 4.2.2.3.4).
    pub(super) fn expect_fence(&mut self, itt: u32) {
        if !self.session.seats.is_empty() {
            self.fences.push(Fence {
                itt,
                response: None,
                after: Vec::new(),
            });
        }
    }

    /// Whether the answer to a function has to wait; it is sent by itself then.
    pub(super) fn fence(&mut self, itt: u32, response: TmfResponse) -> bool {
        let open = |fence: &Fence| fence.itt == itt && fence.response.is_none();
        let Some(place) = self.fences.iter().position(open) else {
            return false;
        };
        let after = self.session.outstanding(self.seat);
        if after.is_empty() || self.is_lost() {
            self.fences.swap_remove(place);
            return false;
        }
        for (seat, _) in &after {
            self.session.rouse(*seat);
        }
        if let Some(fence) = self.fences.get_mut(place) {
            fence.response = Some(response);
            fence.after = after;
        }
        self.session.set_fenced(self.seat, true);
        true
    }
}
