//! Sessions with several connections, and what outlives a connection.
//!
//! All connections of a session live on its shard. One that logs in elsewhere goes there once its login is through:
//! with its socket and its engine, when nothing of it is under way. There it is asked what it would be asked as the
//! first one, and must see what the session sees.
//!
//! At recovery level 2 a lost connection stays as a ghost: without its transport, but with its engine, which takes the
//! answers of commands that go on. It ends when another connection has taken all of them, or at its time.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use iscsi::target::{Extended, LogoutReason, LogoutStatus, TaskId};
use scsi::Attention;

use super::Shard;
use super::abort::Then;
use super::command::{Phase, Running};
use super::connection::Arrival;
use super::session::{Session, SessionLun};
use crate::limits;
use crate::message::{ConnectionId, Login, Refusal, SeenUnit, ShardMessage};
use crate::proof::Proof;

impl Session {
    /// Whether this is its whole LUN map.
    fn sees(&self, seen: &[SeenUnit]) -> bool {
        let same = |(own, seen): (&SessionLun, &SeenUnit)| {
            own.number == seen.number
                && own.read_only == seen.read_only
                && Arc::ptr_eq(&own.unit, &seen.unit)
        };
        self.luns.len() == seen.len() && self.luns.iter().zip(seen).all(same)
    }
}

impl Shard {
    /// What a connection has shown of itself.
    pub(super) fn login_of(&self, index: usize) -> Login {
        let connection = &self.connections[index];
        let identity = connection.engine.identity();
        Login {
            initiator: identity.initiator_name.clone(),
            isid: identity.isid,
            target: identity.target_name.clone().unwrap_or_default(),
            portal: Arc::clone(&connection.portal),
            peer: connection.peer,
            local: connection.local,
            proof: identity.proof.as_ref().map(Proof::new),
            negotiated: *connection.engine.negotiated(),
            socket: Some(Arc::downgrade(&connection.socket)),
        }
    }

    // -- joining --

    /// A login that names a session is through: the connection goes to that one's shard.
    pub(super) fn join_session(&mut self, index: usize) {
        let tsih = self.connections[index].engine.identity().tsih;
        match self.links.shared.registry.find(tsih) {
            None => self.refuse(index, Refusal::NoSession),
            Some(session) if session.shard == self.index => self.join(index),
            Some(session) => {
                let connection = &mut self.connections[index];
                connection.waiting = true;
                connection.moving = Some(session.shard);
                self.mark(index);
            }
        }
    }

    /// Sends a connection of which nothing is under way to another shard.
    pub(super) fn depart(&mut self, index: usize, to: usize) {
        let connection = self.connections.remove(index);
        self.logins -= usize::from(connection.in_login);
        self.board.connections.fetch_sub(1, Ordering::Relaxed);
        let portal = Arc::clone(&connection.portal);
        let traveller = connection.into_arrival();
        let shard = self.links.peers.get(to);
        let arrives = shard.is_some_and(|shard| {
            shard.board.connections.fetch_add(1, Ordering::Relaxed);
            let sent = shard.try_send(ShardMessage::Join(Box::new(traveller)));
            if sent.is_err() {
                shard.board.connections.fetch_sub(1, Ordering::Relaxed);
            }
            sent.is_ok()
        });
        if !arrives {
            // A shard that has enough to do, or is gone: the connection ends, and its initiator comes again.
            portal.connections.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// A connection comes from another shard.
    pub(super) fn arrive(&mut self, arrival: Arrival) {
        let portal = Arc::clone(&arrival.portal);
        match self.settle_in(arrival) {
            Some(index) => self.join(index),
            None => {
                portal.connections.fetch_sub(1, Ordering::Relaxed);
                self.board.connections.fetch_sub(1, Ordering::Relaxed);
            }
        }
    }

    /// Lets a connection into its session, once the one that it replaces is through.
    fn join(&mut self, index: usize) {
        let (place, replaced) = match self.place_for(index) {
            Ok(found) => found,
            Err(refusal) => return self.refuse(index, refusal),
        };
        let Some(id) = self.id_of(index) else { return };
        self.connections[index].waiting = true;
        self.share(place);
        let session = &mut self.sessions[place];
        let tsih = session.shared.tsih;
        session.joining += 1;
        // Writes of a connection that has gone may still land: until then nothing new may come in beside them.
        let then = Then::Joined {
            connection: id,
            tsih,
        };
        let reason = "the initiator logged in again with the same connection ID";
        match replaced {
            None => self.abort_of(place, |_| false, then),
            Some(replaced) if self.forsake(replaced, reason) => self.joined(id, tsih),
            Some(replaced) => self.expel(replaced, reason, then),
        }
    }

    /// The session that a login names, and the connection whose CID it has.
    fn place_for(&self, index: usize) -> Result<(usize, Option<usize>), Refusal> {
        let login = self.login_of(index);
        let identity = self.connections[index].engine.identity();
        let place = *self.by_tsih.get(&identity.tsih).ok_or(Refusal::NoSession)?;
        let session = &self.sessions[place];
        let shared = &session.shared;
        let same = *shared.nexus.initiator == *login.initiator
            && shared.nexus.isid == login.isid
            && shared.target == login.target;
        if !same || session.is_ending() {
            return Err(Refusal::NoSession);
        }
        let user = |proof: Option<&Proof>| proof.map(|proof| proof.user.clone());
        let seen = self.links.shared.exports.load().luns_for(&login)?;
        let same_way = shared.portal.group == login.portal.group
            && user(shared.proof.as_ref()) == user(login.proof.as_ref())
            && session.sees(&seen);
        if !same_way {
            return Err(Refusal::Other);
        }
        let replaced = self.member(place, identity.cid);
        let others =
            self.present(place) - usize::from(replaced.is_some_and(|it| !self.is_ghost(it)));
        let most = usize::from(shared.negotiated.max_connections);
        if others >= most || session.members.len() >= most + limits::LOST_CONNECTIONS_MAX {
            return Err(Refusal::Full);
        }
        Ok((place, replaced))
    }

    /// The session's state becomes one that its connections share, and that outlives each of them.
    fn share(&mut self, place: usize) {
        let session = &self.sessions[place];
        if session.membership.is_some() {
            return;
        }
        let members = session.members.clone();
        for id in members {
            if let Some((_, connection)) = self.connection(id) {
                connection.is_extended = true;
                let membership = connection.engine.share();
                self.sessions[place].membership = Some(membership);
                return;
            }
        }
    }

    /// Nothing stands in the way of a connection any more.
    pub(super) fn joined(&mut self, id: ConnectionId, tsih: u16) {
        let found = self.connection(id);
        // Not where it has gone, or was refused because that took too long.
        let index = found
            .filter(|(_, connection)| connection.waiting && !connection.is_dead())
            .map(|(index, _)| index);
        let place = self.by_tsih.get(&tsih).copied();
        let Some(place) = place.filter(|place| !self.sessions[*place].is_ending()) else {
            if let Some(index) = index {
                self.refuse(index, Refusal::NoSession);
            }
            return;
        };
        let session = &mut self.sessions[place];
        session.joining -= 1;
        let (Some(index), Some(membership)) = (index, session.membership.clone()) else {
            return self.end_if_empty(place, "the connection was closed");
        };
        if self.is_taken(place, index) {
            self.join(index);
            return self.end_if_empty(place, "the connection was refused");
        }
        let session = &mut self.sessions[place];
        session.members.push(id);
        self.logged_in(index);
        let connection = &mut self.connections[index];
        connection.visit.settle();
        connection.session = Some(place);
        connection.is_extended = true;
        connection.engine.join(&membership, &mut connection.out);
        self.count_members(place);
        self.mark(index);
        self.pump(index);
    }

    /// Whether others have come in while a connection waited: all that there may be, or one with its CID.
    fn is_taken(&self, place: usize, index: usize) -> bool {
        let cid = self.connections[index].engine.identity().cid;
        let most = self.sessions[place].shared.negotiated.max_connections;
        self.present(place) >= usize::from(most) || self.member(place, cid).is_some()
    }

    /// The commands of the connection that it replaces do not end.
    pub(super) fn cannot_join(&mut self, id: ConnectionId) {
        if let Some((index, connection)) = self.connection(id)
            && connection.waiting
        {
            self.refuse(index, Refusal::Stuck);
        }
    }

    /// What may be done here has changed: connections that came by another way than the first one must still be allowed what
    /// the session is. The first one may have left.
    pub(super) fn measure_members(&mut self, place: usize) {
        let session = &self.sessions[place];
        // Where the session has lost its rights, there is nothing left to keep them from, and they are asked to log out.
        if session.membership.is_none() || session.luns.is_empty() {
            return;
        }
        let exports = self.links.shared.exports.load_full();
        // All of it is sent elsewhere, and has time for that.
        let leaves = exports.time_to_leave(&session.shared).is_some();
        for index in self.members(place) {
            // The session ends with the last one.
            let Some(session) = self.sessions.get(place) else {
                return;
            };
            let login = self.login_of(index);
            let seen = match leaves {
                true => exports.rights_of(&login),
                false => exports.luns_for(&login),
            };
            if !seen.is_ok_and(|seen| session.sees(&seen)) {
                self.expel(index, Refusal::Other.ended(), Then::Nothing);
            }
        }
    }

    // -- who is there --

    fn is_ghost(&self, index: usize) -> bool {
        self.connections.get(index).is_some_and(|it| it.is_ghost)
    }

    /// Places of a session's connections, ghosts included.
    fn members(&mut self, place: usize) -> Vec<usize> {
        let members = self.sessions.get(place).map(|it| it.members.clone());
        let found = members.unwrap_or_default();
        let places = found
            .into_iter()
            .map(|id| self.connection(id).map(|it| it.0));
        places.flatten().collect()
    }

    /// The connection with a CID; a lost one only as long as nobody has logged it out.
    fn member(&self, place: usize, cid: u16) -> Option<usize> {
        let members = self.sessions.get(place)?.members.iter();
        let mut places = members.filter_map(|id| usize::try_from(id.index).ok());
        places.find(|index| {
            let connection = self.connections.get(*index);
            connection.is_some_and(|it| it.engine.identity().cid == cid && !it.is_given_away)
        })
    }

    /// Connections of a session that have a transport.
    fn present(&self, place: usize) -> usize {
        let session = self.sessions.get(place);
        let members = session.into_iter().flat_map(|session| &session.members);
        members
            .filter(|id| !self.is_ghost(usize::try_from(id.index).unwrap_or(usize::MAX)))
            .count()
    }

    pub(super) fn count_members(&self, place: usize) {
        if let Some(session) = self.sessions.get(place) {
            let connections = &session.shared.connections;
            connections.store(self.present(place), Ordering::Relaxed);
        }
    }

    // -- leaving --

    /// Gives a connection up, whose tasks others may take from now on; `false` where nothing is kept for them.
    fn forsake(&mut self, index: usize, reason: &'static str) -> bool {
        let Some(connection) = self.connections.get(index) else {
            return false;
        };
        if !connection.is_ghost && !connection.outlives() {
            return false;
        }
        self.lose(index, reason);
        let Some(connection) = self.connections.get_mut(index).filter(|it| it.is_ghost) else {
            return false;
        };
        connection.is_given_away = true;
        connection.engine.give_away(self.now);
        true
    }

    /// Ends a connection and its tasks, whatever was agreed on; then comes when these have ended.
    pub(super) fn expel(&mut self, index: usize, reason: &'static str, then: Then) {
        let Some(connection) = self.connections.get_mut(index) else {
            return self.abort_all(Vec::new(), then);
        };
        connection.is_ghost = false;
        let session = connection.session.take();
        match session {
            Some(place) => self.part(place, index, reason, then),
            None => self.abort_all(Vec::new(), then),
        }
        if self.connections.get(index).is_some_and(|it| it.is_dead()) {
            self.release(index);
        } else {
            self.lose(index, reason);
        }
    }

    /// A connection is none of its session any more: its tasks end, and the session with the last connection.
    pub(super) fn part(&mut self, place: usize, index: usize, reason: &'static str, then: Then) {
        let Some(session) = self.sessions.get_mut(place) else {
            return self.abort_all(Vec::new(), then);
        };
        let is_own = |id: &ConnectionId| usize::try_from(id.index) == Ok(index);
        session.members.retain(|id| !is_own(id));
        if let Some(connection) = self.connections.get_mut(index) {
            connection.engine.leave();
        }
        self.count_members(place);
        self.end_if_empty(place, reason);
        let Some(session) = self.sessions.get_mut(place).filter(|it| !it.is_ending()) else {
            return self.abort_all(Vec::new(), then);
        };
        let own = |running: &Running| running.connection == index;
        for (_, running) in &self.running {
            if running.session == place && own(running) && !running.aborted {
                session.attend_one(&running.unit, Attention::ConnectionCleared);
            }
        }
        self.abort_of(place, own, then);
    }

    fn end_if_empty(&mut self, place: usize, reason: &'static str) {
        let session = self.sessions.get(place);
        if session.is_some_and(|it| it.members.is_empty() && it.joining == 0) {
            self.end_session(place, reason);
        }
    }

    /// A ghost's clock: its end, where nobody has come for its commands.
    pub(super) fn tick_ghost(&mut self, index: usize) {
        self.rouse(index);
        let now = self.now;
        let Some(connection) = self.connections.get_mut(index).filter(|it| it.is_ghost) else {
            return;
        };
        if connection.engine.tick(now, &mut connection.out).is_err() {
            self.expel(
                index,
                "a lost connection was not recovered in time",
                Then::Nothing,
            );
        }
    }

    // -- what engines tell of others --

    pub(super) fn extended(&mut self, index: usize, event: Extended) {
        match event {
            Extended::Data {
                task,
                offset,
                bytes,
            } => self.data(index, task, offset, &bytes),
            Extended::Call { cid } => {
                let place = self.connections[index].session;
                if let Some(other) = place.and_then(|place| self.member(place, cid)) {
                    // Still in this turn, but not from in here: connections whose commands alternate would call each
                    // other as deep as the command window is.
                    self.mark(other);
                }
            }
            Extended::SentAgain => {}
            Extended::Reassigned { task } => self.reassigned(index, task),
            Extended::LogoutOther { itt, cid, reason } => {
                self.logout_other(index, itt, cid, reason);
            }
        }
    }

    /// A command's answer goes to another connection from now on. What a copy has sent is that one's, too: it must not end with
    /// the connection that is gone.
    fn reassigned(&mut self, index: usize, task: TaskId) {
        let Some(running) = self.find(index, task) else {
            return;
        };
        self.running[running].connection = index;
        if let Phase::Sent(errand) = self.running[running].phase {
            self.running[errand].connection = index;
        }
    }

    fn logout_other(&mut self, index: usize, itt: u32, cid: u16, reason: LogoutReason) {
        let Some(id) = self.id_of(index) else { return };
        let Some(place) = self.connections[index].session else {
            return;
        };
        let then = |status| Then::LoggedOutOther {
            connection: id,
            itt,
            status,
        };
        let Some(other) = self.member(place, cid) else {
            // It was lost a moment ago: what it had on the disk may not have ended.
            return self.abort_of(place, |_| false, then(LogoutStatus::CidNotFound));
        };
        let told = "the initiator logged out the connection through another connection";
        if reason == LogoutReason::RecoverConnection {
            let status = match self.forsake(other, told) {
                true => LogoutStatus::Success,
                false => LogoutStatus::CleanupFailed,
            };
            return self.logged_out_other(id, itt, status);
        }
        self.expel(other, told, then(LogoutStatus::Success));
    }

    pub(super) fn logged_out_other(&mut self, id: ConnectionId, itt: u32, status: LogoutStatus) {
        if let Some((index, connection)) = self.connection(id) {
            let engine = &mut connection.engine;
            engine.logout_other_done(itt, status, &mut connection.out);
            self.mark(index);
        }
    }
}
