//! The sessions of a shard and their LUN maps, discovery, and what the engine tells of connections.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use iscsi::target::{
    AbortReason, Event, LogoutReason, LogoutStatus, Membership, TargetRecord, TaskId, Which,
};
use lun::LogicalUnit;
use san_config::access::{self, Origin};
use scsi::change::Selector;
use scsi::sense::{Code, Key};
use scsi::{Attention, NexusState};
use tokio::sync::oneshot;

use super::Shard;
use super::abort::Then;
use super::connection::Payload;
use super::login::may_discover;
use super::memory::{Charge, Purse};
use super::order::Line;
use super::route::{Tracked, is_local};
use crate::message::{ConnectionId, ControlRequest, Refusal, SeenUnit};
use crate::notice::Notice;
use crate::registry::SessionShared;

/// A session; it outlives its connection until its last command has ended.
pub(super) struct Session {
    pub(super) shared: Arc<SessionShared>,
    /// Its LUN map, sorted by number.
    pub(super) luns: Vec<SessionLun>,
    /// The numbers of the map.
    pub(super) numbers: Vec<u16>,
    /// Its connections; lost ones whose commands go on are among them.
    pub(super) members: Vec<ConnectionId>,
    /// Logins that are about to join it: it does not end meanwhile.
    pub(super) joining: usize,
    /// What its connections share, from the first login on that joins it.
    pub(super) membership: Option<Membership<Payload>>,
    pub(super) tasks: Tasks,
    /// Of its tasks, while one asks for an order: mostly none.
    pub(super) lines: Vec<Line>,
    /// Buffer bytes of its initiator.
    pub(super) purse: Purse,
    /// Of these, what may have to be sent again.
    pub(super) kept: Charge,
    /// It may have proxy sessions on other gateways.
    pub(super) has_forwarded: bool,
    ending: Option<&'static str>,
}

/// Places of a session's running commands, by the slots in which the engine has them. As long as the most that
/// it ever had at once.
#[derive(Default)]
pub(super) struct Tasks(Vec<Option<(TaskId, usize)>>);

impl Tasks {
    pub(super) fn insert(&mut self, id: TaskId, place: usize) {
        if self.0.len() <= id.slot() {
            self.0.resize(id.slot() + 1, None);
        }
        self.0[id.slot()] = Some((id, place));
    }

    pub(super) fn get(&self, id: TaskId) -> Option<usize> {
        let (known, place) = (*self.0.get(id.slot())?)?;
        (known == id).then_some(place)
    }

    /// Of all.
    pub(super) fn places(&self) -> impl Iterator<Item = usize> {
        self.0.iter().flatten().map(|(_, place)| *place)
    }

    pub(super) fn remove(&mut self, id: TaskId) {
        if self.get(id).is_some() {
            self.0[id.slot()] = None;
        }
    }
}

/// A LUN as a session sees it.
pub(super) struct SessionLun {
    pub(super) number: u16,
    pub(super) read_only: bool,
    pub(super) unit: Arc<LogicalUnit>,
    pub(super) state: NexusState,
    pub(super) recorded: Recorded,
    pub(super) tracked: Tracked,
}

/// Whether a nexus is recorded beside the device as a writer.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Recorded {
    No,
    /// The control plane was asked to; writes wait.
    Asked,
    Yes,
}

impl SessionLun {
    /// A path that did not write stops reporting lost writes once another path of its initiator has reported them.
    #[inline]
    pub(super) fn cancel_reported_loss(&mut self, nexus: &scsi::Nexus) {
        if self.state.has_lost_writes() && !self.unit.is_in_doubt(nexus) {
            self.state.cancel_lost_writes();
        }
    }
}

impl Session {
    pub(super) fn new(
        connection: Option<ConnectionId>,
        shared: Arc<SessionShared>,
        luns: Vec<SeenUnit>,
        purse: Purse,
    ) -> Self {
        let mut session = Self {
            shared,
            luns: Vec::new(),
            numbers: Vec::new(),
            members: Vec::from_iter(connection),
            has_forwarded: false,
            joining: 0,
            membership: None,
            tasks: Tasks::default(),
            lines: Vec::new(),
            purse,
            kept: Charge::default(),
            ending: None,
        };
        session.map(luns);
        session
    }

    /// Takes a LUN map, keeping what is pending for LUNs that stay.
    pub(super) fn map(&mut self, seen: Vec<SeenUnit>) {
        // Both are sorted, and may have thousands of lines.
        let mut old = std::mem::take(&mut self.luns).into_iter().peekable();
        self.numbers = seen.iter().map(|lun| lun.number).collect();
        for lun in seen {
            while old.next_if(|kept| kept.number < lun.number).is_some() {}
            let kept = old.next_if(|kept| kept.number == lun.number);
            let kept = kept.filter(|kept| Arc::ptr_eq(&kept.unit, &lun.unit));
            let recorded = kept.as_ref().map_or(Recorded::No, |kept| kept.recorded);
            let (state, tracked) = kept.map_or_else(
                || (self.introduce(&lun.unit), Tracked::new(&lun.unit)),
                |kept| (kept.state, kept.tracked),
            );
            self.luns.push(SessionLun {
                number: lun.number,
                read_only: lun.read_only,
                unit: lun.unit,
                state,
                recorded,
                tracked,
            });
        }
    }

    /// What a nexus is told first by a unit.
    fn introduce(&self, unit: &LogicalUnit) -> NexusState {
        if self.shared.is_proxy() {
            return NexusState::default();
        }
        let mut state = NexusState::new();
        if unit.is_in_doubt(&self.shared.nexus) {
            state.establish_lost_writes();
        }
        state
    }

    /// A device was opened: its earlier writes may be in doubt, and whether the nexus is recorded is
    /// asked anew, for the document is another one.
    pub(super) fn doubt(&mut self, unit: &Arc<LogicalUnit>) {
        if let Some(recorded @ Recorded::Yes) = self.recorded_on(unit) {
            *recorded = Recorded::No;
        }
        if !unit.is_in_doubt(&self.shared.nexus) {
            return;
        }
        for lun in self
            .luns
            .iter_mut()
            .filter(|lun| Arc::ptr_eq(&lun.unit, unit))
        {
            lun.state.establish_lost_writes();
        }
    }

    /// Whether the nexus is recorded as a writer of a unit; `None`: it is not in the map.
    pub(super) fn recorded_on(&mut self, unit: &Arc<LogicalUnit>) -> Option<&mut Recorded> {
        let mut luns = self.luns.iter_mut();
        let lun = luns.find(|lun| Arc::ptr_eq(&lun.unit, unit))?;
        Some(&mut lun.recorded)
    }

    pub(super) fn find(&self, number: u16) -> Option<&SessionLun> {
        let place = self.numbers.binary_search(&number).ok()?;
        self.luns.get(place)
    }

    pub(super) const fn is_ending(&self) -> bool {
        self.ending.is_some()
    }

    pub(super) fn units(&self) -> Vec<Arc<LogicalUnit>> {
        self.luns.iter().map(|lun| Arc::clone(&lun.unit)).collect()
    }

    pub(super) fn attend(&mut self, unit: &Arc<LogicalUnit>, attentions: &[(Selector, Attention)]) {
        let nexus = &self.shared.nexus;
        for lun in self
            .luns
            .iter_mut()
            .filter(|lun| Arc::ptr_eq(&lun.unit, unit))
        {
            if !self.shared.is_proxy() && is_local(unit) {
                lun.catch_up(nexus);
            }
            for (selector, attention) in attentions {
                if selector.matches(nexus) {
                    lun.state.establish(*attention);
                }
            }
        }
    }

    pub(super) fn attend_one(&mut self, unit: &Arc<LogicalUnit>, attention: Attention) {
        for lun in self
            .luns
            .iter_mut()
            .filter(|lun| Arc::ptr_eq(&lun.unit, unit))
        {
            lun.state.establish(attention);
        }
    }
}

impl Shard {
    /// What the engine made of the bytes that came in.
    pub(super) fn event(&mut self, index: usize, event: Event<'_>) {
        match event {
            Event::LoginStart(start) => self.login_start(index, &start),
            Event::LoginReady(ready) => self.login_ready(index, ready),
            Event::LoginRefused(refused) => self.login_refused(index, &refused),
            Event::Command(command) => self.command(index, &command),
            Event::Data {
                task,
                offset,
                bytes,
            } => self.data(index, task, offset, bytes),
            Event::DataComplete { task } => self.data_complete(index, task),
            Event::TaskAborted { task, reason } => {
                let (asc, ascq) = reason.additional_sense();
                let code = Code(u16::from_be_bytes([asc, ascq]));
                let response = match reason {
                    AbortReason::NoRoom => scsi::Response::status(scsi::Status::TaskSetFull),
                    _ => scsi::Response::error(Key::AbortedCommand, code),
                };
                self.transfer_failed(index, task, &response);
            }
            Event::TaskManagement(request) => self.task_management(index, &request),
            Event::SendTargets { which } => self.send_targets(index, &which),
            Event::Logout { reason } => self.logout(index, reason),
            Event::Extended(event) => self.extended(index, event),
        }
    }

    /// Ends a session by its handle; one that is admitted but not open yet never opens.
    pub(super) fn end_by_handle(&mut self, tsih: u16, reason: &'static str) {
        if let Some(session) = self.by_tsih.get(&tsih) {
            self.end_session(*session, reason);
        } else if self.links.shared.registry.find(tsih).is_some() {
            self.doomed.insert(tsih);
        }
    }

    fn send_targets(&mut self, index: usize, which: &Which) {
        let exports = self.links.shared.exports.load_full();
        let connection = &mut self.connections[index];
        if connection.session.is_none() && !may_discover(&exports, connection.proof.as_ref()) {
            return self.lose(index, Refusal::Unproven.ended());
        }
        let identity = connection.engine.identity();
        let wanted = |name: &str| match which {
            Which::All => true,
            Which::This => identity.target_name.as_deref() == Some(name),
            Which::Name(asked) => asked == name,
        };
        let origin = Origin {
            initiator: &identity.initiator_name,
            peer: connection.peer,
            portal: &connection.portal.name,
        };
        let group = self.links.shared.group.load();
        let portals = |target: &san_config::Target| {
            let mut portals = exports.config.portals.clone();
            for portal in &mut portals {
                portal.group = exports.config.group_tag(target, portal.group);
            }
            portals.extend(group.iter().flat_map(|group| group.peer_portals(target)));
            portals
        };
        let listing: Vec<TargetRecord> = exports
            .config
            .targets
            .iter()
            .filter(|target| wanted(&target.name) && access::permission(target, origin).is_some())
            .map(|target| TargetRecord {
                name: target.name.clone(),
                addresses: access::addresses(target, &portals(target), origin, connection.local)
                    .into_iter()
                    .map(|(address, group)| format!("{address},{group}"))
                    .collect(),
            })
            .collect();
        connection.engine.text_answer(&listing, &mut connection.out);
        self.mark(index);
    }

    fn logout(&mut self, index: usize, reason: LogoutReason) {
        let Some(id) = self.id_of(index) else { return };
        let connection = &mut self.connections[index];
        if reason == LogoutReason::RecoverConnection {
            // Once that is sent, it goes as one that is lost.
            let status = LogoutStatus::Success;
            connection.engine.logout_done(status, &mut connection.out);
            connection.closing = true;
            connection.is_given_away = true;
            return self.mark(index);
        }
        let Some(place) = connection.session else {
            return self.logged_out(id, true);
        };
        let session = &self.sessions[place];
        let alone = session.members.len() == 1 && session.joining == 0;
        let whole = alone || reason == LogoutReason::CloseSession;
        let then = Then::LoggedOut {
            connection: id,
            whole,
        };
        if whole {
            return self.abort_session(place, then);
        }
        let tasks = self.tasks_where(|it| it.session == place && it.connection == index);
        self.abort_all(tasks, then);
    }

    pub(super) fn logged_out(&mut self, id: ConnectionId, whole: bool) {
        let Some((index, connection)) = self.connection(id) else {
            return;
        };
        connection
            .engine
            .logout_done(LogoutStatus::Success, &mut connection.out);
        connection.closing = true;
        let session = connection.session.take();
        self.mark(index);
        let reason = "the initiator logged out";
        match session {
            Some(place) if whole => self.end_session(place, reason),
            Some(place) => self.part(place, index, reason, Then::Nothing),
            None => {}
        }
    }

    /// The session ends: no new commands, and its registry entry goes with its last command.
    pub(super) fn end_session(&mut self, place: usize, reason: &'static str) {
        let Some(session) = self.sessions.get_mut(place) else {
            return;
        };
        if session.ending.is_some() {
            return;
        }
        session.ending = Some(reason);
        let members = std::mem::take(&mut session.members);
        self.abort_session(place, Then::SessionEnded(place));
        for id in members {
            let Some((index, connection)) = self.connection(id) else {
                continue;
            };
            connection.session = None;
            if std::mem::take(&mut connection.is_ghost) {
                self.release(index);
            } else if !connection.closing {
                self.lose(index, reason);
            }
        }
    }

    pub(super) fn session_over(&mut self, place: usize) {
        let session = self.sessions.remove(place);
        let shared = session.shared;
        self.by_tsih.remove(&shared.tsih);
        let lost: Vec<_> = session
            .luns
            .into_iter()
            .filter(|lun| scsi::change::nexus_lost(&lun.unit.published(), &shared.nexus).is_some())
            .map(|lun| lun.unit)
            .collect();
        if !shared.is_proxy() {
            self.links.shared.tell(Notice::SessionClosed {
                initiator: shared.nexus.initiator.to_string(),
                target: shared.target.clone(),
                reason: session
                    .ending
                    .unwrap_or("the session was closed")
                    .to_owned(),
            });
        }
        self.links.shared.registry.remove(shared.tsih);
        if session.has_forwarded {
            self.tell_owners(&crate::group::wire::Request::Close(shared.tsih));
        }
        // Now that the nexus has no session, unless it has come back.
        for unit in lost {
            if let Some(place) = unit.place() {
                let lost = ControlRequest::NexusLost {
                    place,
                    unit,
                    target: shared.target.clone(),
                    nexus: shared.nexus.clone(),
                };
                // Without room the control plane's next look finds it.
                let _ = self.links.control.try_send(lost);
            }
        }
    }

    /// The LUN map of a session may have changed.
    pub(super) fn remap(&mut self, tsih: u16, seen: Vec<SeenUnit>, done: oneshot::Sender<()>) {
        // Without the session the sender is dropped, which is an answer, too.
        let Some(place) = self.by_tsih.get(&tsih).copied() else {
            return;
        };
        let session = &mut self.sessions[place];
        let same =
            session.luns.len() == seen.len()
                && session.luns.iter().zip(&seen).all(|(old, new)| {
                    old.number == new.number && Arc::ptr_eq(&old.unit, &new.unit)
                });
        // By their places in memory, with whether they can only be read from now on.
        let now: HashMap<*const LogicalUnit, bool> = seen
            .iter()
            .map(|new| (Arc::as_ptr(&new.unit), new.read_only))
            .collect();
        let narrowed: HashSet<*const LogicalUnit> = session
            .luns
            .iter()
            .filter(|old| !old.read_only)
            .map(|old| Arc::as_ptr(&old.unit))
            .filter(|old| now.get(old).is_some_and(|read_only| *read_only))
            .collect();
        session.map(seen);
        if !same {
            for lun in &mut session.luns {
                lun.state.establish(Attention::LunsChanged);
            }
        }
        let stays = |unit: &Arc<LogicalUnit>| now.contains_key(&Arc::as_ptr(unit));
        for id in session.members.clone() {
            if let Some((_, connection)) = self.connection(id) {
                // Their units owe it still: should they come back, they tell it once more.
                connection.tellings.retain(|telling| stays(&telling.unit));
            }
        }
        self.measure_members(place);
        // A write that was open when the right to write went must not end well later.
        let gone = |unit: &Arc<LogicalUnit>| !stays(unit) || narrowed.contains(&Arc::as_ptr(unit));
        let tasks = self.tasks_where(|running| running.session == place && gone(&running.unit));
        self.abort_all(tasks, Then::Tell(done));
    }
}
