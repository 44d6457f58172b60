//! What a path's engine tells, and the proof that a new session may be used.

use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use iscsi::initiator::{
    Cdb, Completion, Event, LoginStatus, LogoutReason, Message, RejectReason, Request as Wire,
};
use ring::{SendList, SharedBuffer};
use scsi::client::{self, GroupState};

use super::judge::WRITE_ERROR;
use super::path::{Carried, Path, Stage};
use super::probe::{Probe, Question, Registered, is_refusal};
use super::{Closing, Core, Link};
use crate::facts::{Facts, Fence, LunEvent};
use crate::limits;

/// Output of an engine: to the path's send list.
pub(super) struct Out<'a>(pub(super) &'a mut SendList);

impl iscsi::Output for Out<'_> {
    type Payload = SharedBuffer;

    fn bytes(&mut self, bytes: &[u8]) {
        self.0.push_bytes(bytes);
    }

    fn payload(&mut self, payload: SharedBuffer, range: Range<usize>) {
        self.0.push_shared(payload, range);
    }
}

/// What is to be done after a good or bad answer to a question.
enum Next {
    Ask,
    Later(Duration),
    Lose(String, bool),
    Fenced,
}

fn failure(question: Question, status: u8, sense: Option<u16>) -> String {
    format!(
        "{question:?} failed with status {status:#04x}, sense {:04x}",
        sense.unwrap_or(0)
    )
}

impl Core {
    pub(super) fn take_in(&mut self, link: Link, bytes: &[u8]) {
        let (index, now) = (usize::from(link.path), self.now);
        let mut input = bytes;
        if let Some(path) = self.path_of(link) {
            (path.heard, path.pinged, path.suspect) = (now, None, false);
        }
        loop {
            let Some(path) = self.path_of(link) else {
                return;
            };
            let Some(engine) = &mut path.engine else {
                return;
            };
            match engine.next(now, &mut input, &mut Out(&mut path.out)) {
                Ok(None) if path.out.copied() > limits::UNSENT_BYTES_MAX => {
                    let why = "the target keeps sending requests without reading the replies";
                    self.violated(index, why.to_owned());
                    return;
                }
                Ok(None) => return,
                Ok(Some(event)) => self.told(index, event),
                Err(fatal) => {
                    self.violated(index, fatal.to_string());
                    return;
                }
            }
        }
    }

    fn told(&mut self, index: usize, event: Event<'_>) {
        let now = self.now;
        match event {
            Event::LoggedIn {
                portal_group_tag, ..
            } => self.logged_in(index, portal_group_tag),
            Event::LoginFailed {
                status,
                code,
                redirect,
            } => self.login_failed(index, status, code, redirect.as_deref()),
            Event::Data {
                task,
                offset,
                bytes,
            } => {
                let carried = self.paths.get(index).and_then(|path| path.tasks.get(task));
                self.data(index, carried, offset, bytes);
            }
            Event::Done(completion) => self.done(index, &completion),
            Event::Function { task, response } => {
                let carried = self.paths.get_mut(index).and_then(|p| p.tasks.remove(task));
                match carried {
                    Some(Carried::Abort(task)) => self.aborted(index, task, response),
                    Some(Carried::Reset { asked }) => self.was_reset(index, asked, response),
                    _ => {}
                }
            }
            Event::Pong { task } => {
                if let Some(path) = self.paths.get_mut(index)
                    && let Some(Carried::Ping { sent }) = path.tasks.remove(task)
                {
                    path.answered(sent);
                    if path.in_flight == 0 {
                        // One that was slow once gets no commands, and could not show that it is not.
                        path.latency = (path.latency + now.saturating_duration_since(sent)) / 2;
                    }
                }
            }
            Event::Message(message) => self.message(index, &message),
            Event::Rejected { reason, task, .. } => {
                let carried = task.and_then(|task| self.paths.get_mut(index)?.tasks.remove(task));
                if !matches!(carried, Some(Carried::Ping { .. })) {
                    self.rejected(index, reason, carried);
                }
            }
            Event::LoggedOut { time2wait, .. } => {
                self.wait_before_return(index, time2wait);
                self.lose(index, "logged out".to_owned(), false);
            }
            Event::Targets(_) => {}
        }
    }

    fn rejected(&mut self, index: usize, reason: Option<RejectReason>, carried: Option<Carried>) {
        let why = match reason {
            Some(reason) => format!("the target rejected a PDU: {reason:?}"),
            None => "the target rejected a PDU".to_owned(),
        };
        // A command that was refused whole is not in flight any more.
        if let Some(path) = self.paths.get_mut(index)
            && matches!(carried, Some(Carried::Request { .. } | Carried::Ghost))
        {
            path.in_flight = path.in_flight.saturating_sub(1);
        }
        match carried {
            Some(Carried::Request { key, attempt }) if self.is_current(key, attempt) => {
                self.try_again(key, &why);
            }
            Some(Carried::Ghost) => self.ghosts = self.ghosts.saturating_sub(1),
            _ => {}
        }
        self.lose(index, why, true);
    }

    fn data(&mut self, index: usize, carried: Option<Carried>, offset: u32, bytes: &[u8]) {
        let (buffer, received) = match carried {
            Some(Carried::Request { key, attempt }) if self.is_current(key, attempt) => {
                let Some(request) = self.requests.get_mut(key) else {
                    return;
                };
                let Some(buffer) = &mut request.buffer else {
                    return;
                };
                (&mut buffer[..], &mut request.received)
            }
            Some(Carried::Probe(_)) => {
                if let Some(path) = self.paths.get_mut(index) {
                    path.probe_data.extend_from_slice(bytes);
                }
                return;
            }
            _ => return,
        };
        // The engine has seen to it that pieces come in order and within what was asked for.
        let at = offset as usize;
        if let Some(place) = buffer.get_mut(at..at.saturating_add(bytes.len())) {
            place.copy_from_slice(bytes);
            *received = received.saturating_add(u32::try_from(bytes.len()).unwrap_or(u32::MAX));
        }
    }

    fn done(&mut self, index: usize, completion: &Completion) {
        let Some(path) = self.paths.get_mut(index) else {
            return;
        };
        match path.tasks.remove(completion.task) {
            Some(Carried::Request { key, attempt }) => {
                path.in_flight = path.in_flight.saturating_sub(1);
                path.busy_since = self.now;
                if self.is_current(key, attempt) {
                    self.judge(index, key, completion);
                } else {
                    self.overhear(index, completion);
                }
            }
            Some(Carried::Ghost) => {
                path.in_flight = path.in_flight.saturating_sub(1);
                self.ghosts = self.ghosts.saturating_sub(1);
                self.overhear(index, completion);
            }
            Some(Carried::Probe(question)) => self.answered(index, question, completion),
            Some(Carried::Canary) => self.overhear(index, completion),
            Some(Carried::Retire { lost, session }) => {
                self.overhear(index, completion);
                self.retired(lost, session, completion);
            }
            Some(Carried::Cover { changes }) => {
                self.overhear(index, completion);
                if completion.status == 0 {
                    self.is_stable(index, changes);
                }
                self.reset_unit(index);
            }
            _ => {}
        }
        self.drained(index);
    }

    pub(super) fn is_current(&self, key: usize, attempt: u64) -> bool {
        self.requests
            .get(key)
            .is_some_and(|request| request.attempt == attempt)
    }

    // -- login --

    fn logged_in(&mut self, index: usize, tag: Option<u16>) {
        let has_other_path = self
            .paths
            .iter()
            .any(|path| path.is_ready() && path.anchor.is_some());
        let Some(path) = self.paths.get_mut(index) else {
            return;
        };
        if path.redirect.is_none()
            && let Some(portal) = self.portals.get_mut(path.portal)
        {
            portal.group = tag.or(portal.group);
        }
        if let (Some(own), Some(other)) = (path.group, tag)
            && own != other
        {
            // Another nexus: it proves nothing of the old one, whose ISID is its own there, and is not told
            // what that one is owed: the loss of its writes, or of its registration.
            let owed = path.changed.is_some() || path.anchor.is_some();
            // A reservation conflict on this path would also fence the paths that still work.
            let endangers_others = path.anchor.is_some() && has_other_path;
            if path.doubt.since.is_some() || owed && path.portal != path.home || endangers_others {
                let why = format!(
                    "the portal is in portal group {other}, but this path belongs to group {own}"
                );
                self.lose(index, why, false);
                return;
            }
            if path.anchor.take().is_some() {
                path.former_group.get_or_insert(own);
            }
            if path.changed.take().is_some() {
                self.lost_writes(WRITE_ERROR);
            }
        }
        let Some(path) = self.paths.get_mut(index) else {
            return;
        };
        path.group = tag.or(path.group);
        path.stage = Stage::Proving {
            since: self.now,
            probe: Box::default(),
        };
        (path.busy_since, path.since) = (self.now, self.now);
        // The target has ended what the old session left before it let this one in.
        self.proven_dead(index);
        self.ask(index);
    }

    fn login_failed(
        &mut self,
        index: usize,
        status: Option<LoginStatus>,
        code: u16,
        redirect: Option<&str>,
    ) {
        let Some(path) = self.paths.get_mut(index) else {
            return;
        };
        if let Some(address) = redirect.and_then(redirected_to)
            && path.redirects < limits::REDIRECTS_MAX
        {
            path.redirects += 1;
            path.redirect = Some(address);
            path.not_before = None;
            if status == Some(LoginStatus::MovedPermanently) {
                if let Some(portal) = self.portals.get_mut(path.portal) {
                    portal.address = address;
                }
                let number = u8::try_from(index).unwrap_or(u8::MAX);
                self.event(LunEvent::Moved {
                    path: number,
                    portal: address,
                });
            }
            self.follow(index);
            return;
        }
        // Class 2: an error of ours, which time alone rarely mends.
        path.refused = code >> 8 == 2;
        let why = match status {
            Some(status) => format!("login refused: {status:?} ({code:#06x})"),
            None => format!("login refused with status {code:#06x}"),
        };
        self.lose(index, why, false);
    }

    // -- proof --

    /// Begins to ask a session what it is asked before use, anew.
    pub(super) fn prove(&mut self, index: usize) {
        if let Some(path) = self.paths.get_mut(index)
            && matches!(path.stage, Stage::Ready | Stage::Unregistered { .. })
        {
            path.stage = Stage::Proving {
                since: self.now,
                probe: Box::new(Probe::default()),
            };
            self.moved = true;
            self.ask(index);
        }
    }

    pub(super) fn ask(&mut self, index: usize) {
        let lun = self.wish.sam_lun();
        let has_key = self.key.is_some();
        let Some(path) = self.paths.get_mut(index) else {
            return;
        };
        let (Stage::Proving { probe, .. }, Some(engine)) = (&mut path.stage, &mut path.engine)
        else {
            return;
        };
        probe.again = None;
        let Some(question) = probe.question(has_key) else {
            self.proof_ends(index);
            return;
        };
        if question == Question::Registrants {
            probe.anchors = self.anchors;
        }
        probe.groups_outdated &= question != Question::Groups;
        let (cdb, len) = question.command();
        path.probe_data.clear();
        let wire = Wire::read(lun, Cdb::new(cdb), len);
        match engine.send_command(wire, &mut Out(&mut path.out)) {
            Ok(task) => path.tasks.insert(task, Carried::Probe(question), self.now),
            Err(error) => {
                probe.again = Some(self.now + limits::RETRY_FIRST);
                path.trouble = Some(error.to_string());
            }
        }
        self.wake_at(self.now + limits::PING_AFTER_BUSY);
    }

    fn answered(&mut self, index: usize, question: Question, completion: &Completion) {
        match self.answer(index, question, completion) {
            Next::Ask => self.ask(index),
            Next::Later(wait) => {
                let at = self.now + wait;
                if let Some(path) = self.paths.get_mut(index)
                    && let Stage::Proving { probe, .. } = &mut path.stage
                {
                    probe.again = Some(at);
                }
                self.wake_at(at);
            }
            Next::Lose(why, refused) => {
                if let Some(path) = self.paths.get_mut(index) {
                    path.refused = refused;
                }
                self.lose(index, why, false);
            }
            Next::Fenced => {}
        }
    }

    fn answer(&mut self, index: usize, question: Question, completion: &Completion) -> Next {
        let has_gateways = self.may_have_gateways();
        let Some(path) = self.paths.get_mut(index) else {
            return Next::Fenced;
        };
        let Stage::Proving { probe, .. } = &mut path.stage else {
            return Next::Fenced;
        };
        let sense = client::sense(&completion.sense);
        match (completion.status, sense) {
            _ if completion.target_failure => Next::Lose("target failure".to_owned(), false),
            // The peripheral qualifier of a path in the ALUA state "unavailable".
            (0, _)
                if has_gateways
                    && question == Question::Inquiry
                    && path.probe_data.first().is_some_and(|byte| byte >> 5 == 1) =>
            {
                self.probe_not_ready(index, question, 0x040c)
            }
            (0, _) => match probe.answer(question, &path.probe_data) {
                Ok(()) => Next::Ask,
                // Whether we are registered is told by one of both, or the path is not used.
                Err(_) if question == Question::Registrants => {
                    probe.refused(question);
                    Next::Ask
                }
                Err(bad) if question == Question::Keys => Next::Lose(bad.to_string(), true),
                Err(_) if question.optional() => Next::Ask,
                Err(bad) => Next::Lose(bad.to_string(), true),
            },
            (2, Some(sense)) if sense.key == 6 || sense.deferred => {
                probe.attentions += 1;
                if probe.attentions > limits::ATTENTIONS_MAX {
                    return Next::Lose("too many consecutive unit attentions".to_owned(), false);
                }
                if sense.deferred {
                    self.report_of_lost_writes(index, sense);
                } else if self.attention(index, sense.code) {
                    return Next::Fenced;
                }
                Next::Ask
            }
            (2, Some(sense)) if sense.key == 5 && sense.code == 0x2500 => {
                Next::Lose("the LUN does not exist on the target".to_owned(), true)
            }
            (2, Some(sense)) if sense.key == 2 => self.probe_not_ready(index, question, sense.code),
            (2, Some(sense)) if question == Question::Flush => {
                probe.skip();
                if !sense.reports_lost_writes() && !is_refusal(completion) {
                    self.lost_writes(sense.code);
                }
                Next::Ask
            }
            (8, _) if has_gateways => Next::Later(limits::TAKEOVER_POLL),
            (8 | 0x28, _) => Next::Later(limits::RETRY_FIRST),
            (0x18, _) if question == Question::Ready => {
                probe.skip();
                Next::Ask
            }
            _ if (is_refusal(completion) || completion.status == 0x18)
                && probe.refused(question) =>
            {
                Next::Ask
            }
            (status, _) => Next::Lose(failure(question, status, sense.map(|it| it.code)), false),
        }
    }

    fn probe_not_ready(&mut self, index: usize, question: Question, code: u16) -> Next {
        let has_gateways = self.may_have_gateways();
        let Some(path) = self.paths.get_mut(index) else {
            return Next::Fenced;
        };
        let Stage::Proving { probe, since } = &mut path.stage else {
            return Next::Fenced;
        };
        let wait = match (code, question) {
            // The report of the port groups shows these states as well.
            (0x040b, _) | (0x040c, Question::Ready) => {
                probe.skip();
                return Next::Ask;
            }
            (0x040c, _) => {
                path.access = Some(GroupState::Unavailable);
                limits::ACCESS_AGAIN
            }
            // A new session would not shorten a takeover or a Ceph outage.
            (0x040a, _) if has_gateways => {
                (path.access, *since) = (Some(GroupState::Transitioning), self.now);
                limits::TAKEOVER_POLL
            }
            _ => limits::RETRY_FIRST * 2,
        };
        path.trouble = Some(format!("the LUN is not ready (sense 2/{code:04x})"));
        if has_gateways && matches!(code, 0x040a | 0x040c) {
            self.report_if_all_down();
        }
        Next::Later(wait)
    }

    fn proof_ends(&mut self, index: usize) {
        let Some(path) = self.paths.get_mut(index) else {
            return;
        };
        let Stage::Proving { probe, since } = &mut path.stage else {
            return;
        };
        let (facts, since) = (probe.finish(), *since);
        (path.port_group, path.access) = (probe.port_group, probe.access);
        let groups = std::mem::take(&mut probe.groups);
        let (registered, asked) = (probe.registered.take(), probe.anchors);
        self.moved = true;
        (path.alive, path.attested) = (path.alive.max(Some(since)), true);
        let number = u8::try_from(index).unwrap_or(u8::MAX);
        if let Some(expected) = self.identity.as_ref().filter(|id| **id != facts.identity) {
            let (expected, found) = (expected.clone(), facts.identity);
            let why = format!("the LUN identifies as {found}, expected {expected}");
            path.refused = true;
            self.event(LunEvent::OtherUnit {
                path: number,
                found,
                expected,
            });
            self.lose(index, why, false);
            return;
        }
        if let Some(why) = self.unfit(&facts) {
            if let Some(path) = self.paths.get_mut(index) {
                path.refused = true;
            }
            self.lose(index, why.to_owned(), false);
            return;
        }
        self.learn_access(index, &groups);
        if self.key.is_some() {
            match self.standing(index, registered.as_ref(), asked) {
                Standing::Registered => self.registered(number),
                Standing::Others => {
                    let again = self.now + limits::RETRY_MAX;
                    if let Some(path) = self.paths.get_mut(index) {
                        path.stage = Stage::Unregistered { again };
                    }
                    self.wake_at(again);
                    return;
                }
                Standing::Gone => {
                    self.fence_off(Fence::KeyMissing);
                    return;
                }
                Standing::NotAsked => {
                    if let Some(path) = self.paths.get_mut(index) {
                        path.stage = Stage::Ready;
                    }
                    self.prove(index);
                    return;
                }
            }
        }
        self.identity = Some(facts.identity.clone());
        self.learn(facts);
        self.ready(index);
    }

    /// Why a unit of the right identity must not be used all the same.
    fn unfit(&self, facts: &Facts) -> Option<&'static str> {
        let block = self.facts.as_ref().map_or(facts.block, |old| old.block);
        if block != facts.block {
            // Blocks that callers have counted are others now.
            return Some(
                "the block size of the LUN has changed; disconnect the LUN and connect it again",
            );
        }
        if facts.identity.is_empty() && self.paths.len() > 1 {
            return Some(
                "the LUN reports no unique identifier, which multipath requires; connect it through one portal",
            );
        }
        None
    }

    /// What one path is told of the groups holds for the others as well.
    fn learn_access(&mut self, index: usize, groups: &[client::PortGroup]) {
        if self
            .paths
            .get(index)
            .is_some_and(|path| self.is_cut_off(path))
        {
            return;
        }
        for other in (0..self.paths.len()).filter(|other| *other != index) {
            let Some(path) = self.paths.get(other) else {
                continue;
            };
            let told = |group: &&client::PortGroup| path.port_group == Some(group.group);
            if let Some(group) = groups.iter().find(told)
                && path.access != Some(group.state)
            {
                self.access_changed(other, group.state);
            }
        }
    }

    fn ready(&mut self, index: usize) {
        let (now, depth) = (self.now, self.wish.depth.clamp(1, limits::DEPTH_MAX));
        let poll = self.access_poll(self.paths.get(index).and_then(|path| path.access));
        let Some(path) = self.paths.get_mut(index) else {
            return;
        };
        let is_outdated =
            matches!(&path.stage, Stage::Proving { probe, .. } if probe.groups_outdated);
        path.stage = Stage::Ready;
        (path.proven, path.refused, path.ready_since) = (true, false, now);
        (path.redirects, path.redirect) = (0, None);
        (path.depth, path.trouble) = (depth, None);
        if path.portal == path.home {
            (path.home_at, path.home_wait) = (None, limits::HOME_AFTER);
        } else if path.home_at.is_none() {
            path.home_at = Some(now + path.home_wait);
            path.home_wait = (path.home_wait * 2).min(limits::HOME_AFTER_MAX);
        }
        let portal = path.address;
        let again = (is_outdated || path.rank().is_none()).then(|| now + poll);
        path.ask_again = again;
        let told = std::mem::replace(&mut path.told_ready, true) && !self.all_down;
        self.all_down = false;
        if let Some(at) = again {
            self.wake_at(at);
        }
        if !told {
            let path = u8::try_from(index).unwrap_or(u8::MAX);
            self.event(LunEvent::PathReady { path, portal });
        }
    }

    /// Takes facts over, and tells of them when they are new.
    pub(super) fn learn(&mut self, facts: Facts) {
        if self.facts.as_deref() != Some(&facts) {
            let facts = Arc::new(facts);
            self.facts = Some(Arc::clone(&facts));
            self.event(LunEvent::Facts(facts));
        }
    }

    fn standing(&self, index: usize, registered: Option<&Registered>, asked: u64) -> Standing {
        let Some(key) = self.key else {
            return Standing::Registered;
        };
        let (Some(path), Some(registered)) = (self.paths.get(index), registered) else {
            return Standing::NotAsked;
        };
        match registered {
            Registered::Nobody => Standing::Gone,
            // Each nexus has one entry, and nothing says which: ours is there when there are more than
            // those that are known to be others'.
            Registered::Keys(keys) => {
                let there = keys.iter().filter(|found| **found == key).count();
                let is_old = |path: &&Path| path.anchor.is_some_and(|number| number <= asked);
                let known = self.paths.iter().filter(is_old).count();
                match there {
                    0 => Standing::Gone,
                    _ if is_old(&path) => Standing::Registered,
                    there if there > known => Standing::Registered,
                    _ => Standing::Others,
                }
            }
            Registered::All(list) => {
                let name = self.wish.login.initiator_name.to_lowercase();
                let ours = |isid: Option<[u8; 6]>| {
                    list.iter().filter(|entry| entry.key == key).any(|entry| {
                        // One of another transport may be anybody's.
                        entry.port.as_ref().is_none_or(|port| {
                            port.name == name && isid.is_none_or(|isid| port.has(isid))
                        })
                    })
                };
                // One that was acknowledged later than this was asked is not to be missed.
                let is_old = |path: &&Path| path.anchor.is_some_and(|number| number <= asked);
                let mut anchors = self.paths.iter().filter(is_old);
                if anchors.any(|path| !ours(Some(path.isid.0))) {
                    Standing::Gone
                } else if ours(Some(path.isid.0)) {
                    Standing::Registered
                } else if ours(None) {
                    Standing::Others
                } else {
                    Standing::Gone
                }
            }
        }
    }

    // -- messages --

    fn message(&mut self, index: usize, message: &Message) {
        match message {
            Message::Scsi { lun, sense } => {
                if *lun == self.wish.sam_lun()
                    && let Some(sense) = client::sense(sense)
                {
                    self.attention(index, sense.code);
                }
            }
            Message::LogoutRequest { seconds } | Message::NegotiationRequest { seconds } => {
                self.drain(index, Duration::from_secs(u64::from(*seconds)));
            }
            Message::ConnectionDrop { time2wait, .. } | Message::SessionDrop { time2wait, .. } => {
                self.wait_before_return(index, *time2wait);
            }
            Message::Other { .. } => {}
        }
    }

    fn wait_before_return(&mut self, index: usize, seconds: u16) {
        let wait = Duration::from_secs(u64::from(seconds)).min(limits::TIME2WAIT_MAX);
        // While we end the session by ourselves the wait means nothing: no task is left.
        let asked = self.closing != Closing::No;
        if let Some(path) = self.paths.get_mut(index)
            && !asked
            && !matches!(path.stage, Stage::Draining { .. })
        {
            path.not_before = Some(self.now + wait);
        }
    }

    /// Takes no new commands on a path, and logs it out once the last has ended.
    pub(super) fn drain(&mut self, index: usize, within: Duration) {
        let until = self.now + within;
        if let Some(path) = self.paths.get_mut(index)
            && path.is_logged_in()
            && !matches!(path.stage, Stage::Draining { .. })
        {
            path.stage = Stage::Draining {
                until,
                asked: false,
            };
        }
        self.wake_at(until);
        self.drained(index);
    }

    /// Logs a draining path out when nothing of it is in flight.
    pub(super) fn drained(&mut self, index: usize) {
        let until = self.now + limits::LOGOUT_TIMEOUT;
        let Some(path) = self.paths.get_mut(index) else {
            return;
        };
        let Stage::Draining { asked: false, .. } = path.stage else {
            return;
        };
        if path.in_flight > 0 {
            return;
        }
        let Some(engine) = &mut path.engine else {
            return;
        };
        if engine
            .logout(LogoutReason::CloseSession, 0, &mut Out(&mut path.out))
            .is_ok()
        {
            path.stage = Stage::Draining { until, asked: true };
            self.wake_at(until);
        }
    }
}

/// How a path's nexus stands with the unit.
enum Standing {
    Registered,
    /// Others of this handle are registered, this one is not.
    Others,
    Gone,
    NotAsked,
}

/// `address:port,tag`, of which a literal address is followed.
fn redirected_to(text: &str) -> Option<SocketAddr> {
    let address = text.split(',').next()?.trim();
    if let Ok(address) = address.parse() {
        return Some(address);
    }
    let ip: std::net::IpAddr = address.trim_matches(['[', ']']).parse().ok()?;
    Some(SocketAddr::new(ip, 3260))
}
