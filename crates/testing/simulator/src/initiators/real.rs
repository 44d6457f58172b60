//! `initiator::core`, and around it only what its service does: reservations as a typed interface
//! (a key is registered through every path before the handle lives by it).

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use initiator::core::{self, Class, Command, Core, Link, Operation};
use initiator::{Attach, Isid, Login, OpError, PathState, Portal};
use ring::{Buffer, SendList, SharedBuffer};
use scsi::client::{self, OutAction, ReadAction};
use scsi::reservation::{Key, Type};

use super::Setup;
use crate::limits::BLOCK_BYTES;
use crate::operation::{Action, Answer, End, Initiator, LinkId, Request};
use crate::san::TARGET_NAME;

/// Tickets of commands that no caller has asked for.
const OWN: u64 = 1 << 63;
/// How long a registration waits for paths that are not ready.
const ALL_PATHS: Duration = Duration::from_secs(5);
/// Between two attempts to register a path that came late.
const LATE: Duration = Duration::from_millis(500);

/// What an operation's answer is read as.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Reading {
    Nothing,
    Data,
    Keys,
    /// Under this key.
    Reservation(u64),
}

/// A registration that is under way.
#[derive(Debug)]
struct Registering {
    ticket: u64,
    key: u64,
    until: Instant,
    step: Step,
    registered: Vec<u8>,
}

#[derive(Debug)]
enum Step {
    /// For paths to be ready.
    Waits,
    /// These paths are still to be registered; the first of them is being.
    Registers(Vec<u8>),
    /// All are; whether all are still there is being read back.
    ReadsBack,
}

/// The real initiator.
#[derive(Debug)]
pub struct Real {
    core: Core,
    aptpl: bool,
    aborts: bool,
    readings: BTreeMap<u64, Reading>,
    registering: Option<Registering>,
    key: Option<u64>,
    own_tickets: u64,
    /// Reservations that met a conflict: perhaps with another path of ours. Ticket and key.
    confirming: BTreeMap<u64, (u64, u64)>,
    /// Registrations of paths that have no answer.
    asked: BTreeMap<u64, u8>,
    late_at: Instant,
    now: Instant,
    pending: Vec<Action>,
}

fn address(portal: usize) -> SocketAddr {
    let last = u8::try_from(portal + 1).unwrap_or(u8::MAX);
    ([192, 0, 2, last], 3260).into()
}

fn portal_of(address: SocketAddr) -> usize {
    match address {
        SocketAddr::V4(address) => usize::from(address.ip().octets()[3]).saturating_sub(1),
        SocketAddr::V6(_) => 0,
    }
}

const fn link_of(link: LinkId) -> Link {
    Link {
        path: link.path,
        generation: link.generation,
    }
}

fn shared(bytes: &[u8]) -> SharedBuffer {
    let mut buffer = Buffer::zeroed(bytes.len());
    buffer.copy_from_slice(bytes);
    buffer.share()
}

impl Real {
    /// For a host.
    #[must_use]
    pub fn new(setup: &Setup, now: Instant) -> Self {
        let portals = (0..setup.portals).map(|it| Portal::from(address(it)));
        let seed = [u8::try_from(setup.host).unwrap_or(u8::MAX)];
        let login = Login::new(
            &setup.name(),
            TARGET_NAME,
            portals.collect(),
            Isid::from_seed(&seed),
        );
        let wish = Attach {
            patience: setup.patience,
            depth: setup.depth,
            reset: setup.resets,
            predecessor: setup.predecessor,
            ..Attach::new(login, 0)
        };
        Self {
            core: Core::new(wish, now),
            aptpl: setup.persists,
            aborts: setup.aborts,
            readings: BTreeMap::new(),
            registering: None,
            key: None,
            own_tickets: OWN,
            confirming: BTreeMap::new(),
            asked: BTreeMap::new(),
            late_at: now,
            now,
            pending: Vec::new(),
        }
    }

    fn reserve_out(&self, action: OutAction, key: u64, other: u64) -> Command {
        let kind = Type::WriteExclusiveRegistrantsOnly;
        Command {
            cdb: client::reserve_out(action, Some(kind)),
            data: Some(shared(&client::out_list(Key(key), Key(other), self.aptpl))),
            read_len: 0,
            class: Class::Once,
            conflict_is_answer: true,
            path: None,
        }
    }

    fn register_on(&mut self, path: u8, key: u64) {
        self.own_tickets += 1;
        let ticket = self.own_tickets;
        let mut command = self.reserve_out(OutAction::RegisterAndIgnore, 0, key);
        command.path = Some(path);
        self.asked.insert(ticket, path);
        self.core
            .submit(self.now, ticket, Operation::Command(command));
    }

    /// Goes on with a registration where that is possible now.
    fn register(&mut self) {
        let Some(registering) = &mut self.registering else {
            return;
        };
        if !matches!(registering.step, Step::Waits) {
            return;
        }
        if self.core.fence().is_some() {
            // No path will be ready any more, and the core knows nothing of who waits for one.
            return self.register_ends(End::Fenced);
        }
        let ready = |state: PathState| matches!(state, PathState::Ready | PathState::Suspect);
        let paths = self.core.paths();
        let all = paths.iter().all(|path| ready(path.state));
        let usable = paths.iter().filter(|path| ready(path.state));
        let usable: Vec<u8> = usable.map(|path| path.path).collect();
        if let Some(first) = usable.last().copied()
            && (all || self.now >= registering.until)
        {
            let key = registering.key;
            registering.step = Step::Registers(usable);
            self.register_on(first, key);
        }
    }

    /// A registration has an answer.
    fn registered(&mut self, path: u8, end: End) {
        let Some(registering) = &mut self.registering else {
            // A path that came late. Where the key was taken away meanwhile, the others are missing.
            if end == End::Ok {
                self.core.registered(path);
                self.core.set_key(self.key.map(Key));
            }
            return;
        };
        let key = registering.key;
        let Step::Registers(left) = &mut registering.step else {
            return;
        };
        left.retain(|it| *it != path);
        let next = left.last().copied();
        if end != End::Ok {
            // Whether it was done is not known, and once more under the same key it must not be:
            // somebody may have taken that away.
            return self.register_ends(end);
        }
        registering.registered.push(path);
        self.key = Some(key);
        self.core.set_key(Some(Key(key)));
        self.core.registered(path);
        if let Some(next) = next {
            return self.register_on(next, key);
        }
        if let Some(registering) = &mut self.registering {
            registering.step = Step::ReadsBack;
        }
        self.own_tickets += 1;
        let cdb = client::reserve_in(ReadAction::FullStatus, 4096);
        let command = Operation::Command(Command::report(cdb, 4096));
        self.core.submit(self.now, self.own_tickets, command);
    }

    /// A PREEMPT takes all registrations of a key at once: what was registered first must be there.
    fn read_back(&mut self, result: &Result<core::Answer, OpError>) {
        let Some(registering) = &self.registering else {
            return;
        };
        let end = match result {
            Ok(core::Answer::Data(buffer)) => {
                let list = client::full_status(buffer).map(|(_, list)| list);
                let list = list.unwrap_or_default();
                let isids: Vec<[u8; 6]> = self
                    .core
                    .paths()
                    .iter()
                    .filter(|path| registering.registered.contains(&path.path))
                    .map(|path| path.isid.0)
                    .collect();
                let there = |isid: &[u8; 6]| {
                    list.iter().any(|entry| {
                        entry.key == Key(registering.key)
                            && entry.port.as_ref().is_some_and(|port| port.has(*isid))
                    })
                };
                if isids.iter().all(there) {
                    End::Ok
                } else {
                    End::Unknown
                }
            }
            Err(OpError::Fenced(_)) => End::Fenced,
            _ => End::Unknown,
        };
        self.register_ends(end);
    }

    fn register_ends(&mut self, end: End) {
        if let Some(registering) = self.registering.take() {
            self.pending.push(Action::Complete {
                ticket: registering.ticket,
                end,
                answer: Answer::default(),
            });
        }
    }

    /// Paths that came after the registration are registered, too.
    fn register_late(&mut self) {
        let Some(key) = self.key.filter(|_| self.registering.is_none()) else {
            return;
        };
        if self.now < self.late_at || self.core.fence().is_some() {
            return;
        }
        self.late_at = self.now + LATE;
        for path in self.core.paths() {
            let asked = self.asked.values().any(|it| *it == path.path);
            if path.state == PathState::Unregistered && !asked {
                self.register_on(path.path, key);
            }
        }
    }

    fn own_ended(&mut self, ticket: u64, result: &Result<core::Answer, OpError>) {
        if let Some((ticket, key)) = self.confirming.remove(&ticket) {
            return self.confirmed(ticket, key, result);
        }
        let Some(path) = self.asked.remove(&ticket) else {
            return self.read_back(result);
        };
        let end = match result {
            Ok(_) => End::Ok,
            Err(OpError::Fenced(_)) => End::Fenced,
            Err(_) => End::Unknown,
        };
        self.registered(path, end);
    }

    /// The holder is one nexus: where a PREEMPT went over another path than RESERVE, that other path
    /// holds it, and RESERVE conflicts although the reservation is ours.
    fn confirm(&mut self, ticket: u64, key: u64) {
        self.own_tickets += 1;
        self.confirming.insert(self.own_tickets, (ticket, key));
        let cdb = client::reserve_in(ReadAction::Reservation, 64);
        let command = Command {
            conflict_is_answer: true,
            ..Command::report(cdb, 64)
        };
        self.core
            .submit(self.now, self.own_tickets, Operation::Command(command));
    }

    fn confirmed(&mut self, ticket: u64, key: u64, result: &Result<core::Answer, OpError>) {
        let mut answer = Answer::default();
        let end = match result {
            Ok(core::Answer::Data(buffer)) => {
                let holder = client::reservation(buffer)
                    .ok()
                    .and_then(|it| it.reservation);
                answer.keys.extend(holder.map(|(key, _)| key.0));
                let wanted = (Key(key), Type::WriteExclusiveRegistrantsOnly);
                if holder == Some(wanted) {
                    End::Ok
                } else {
                    End::Unknown
                }
            }
            Err(OpError::Fenced(_)) => End::Fenced,
            _ => End::Unknown,
        };
        self.pending.push(Action::Complete {
            ticket,
            end,
            answer,
        });
    }

    fn ended(&mut self, ticket: u64, result: Result<core::Answer, OpError>) -> Action {
        let reading = self.readings.remove(&ticket).unwrap_or(Reading::Nothing);
        let mut answer = Answer::default();
        let end = match result {
            Ok(core::Answer::Data(buffer)) => {
                match reading {
                    Reading::Data => answer.data = buffer.to_vec(),
                    Reading::Keys => {
                        let keys = client::keys(&buffer).map(|it| it.keys).unwrap_or_default();
                        answer.keys = keys.into_iter().map(|key| key.0).collect();
                    }
                    Reading::Nothing | Reading::Reservation(_) => {}
                }
                End::Ok
            }
            Ok(_) => End::Ok,
            Err(OpError::Fenced(_)) => End::Fenced,
            Err(OpError::Miscompare) => End::Miscompare,
            Err(OpError::Deferred { .. }) => End::Lost,
            Err(error) => {
                self.pending
                    .push(Action::Note(format!("#{ticket} {error}")));
                if matches!(error, OpError::Unreachable { .. }) {
                    End::GivenUp
                } else {
                    End::Unknown
                }
            }
        };
        Action::Complete {
            ticket,
            end,
            answer,
        }
    }
}

impl Initiator for Real {
    fn submit(&mut self, now: Instant, ticket: u64, request: Request) {
        self.now = now;
        let size = u32::try_from(BLOCK_BYTES).unwrap_or(512);
        let (operation, reading) = match request {
            Request::Read { lba, blocks } => {
                let len = blocks * size;
                (Operation::Read { lba, blocks, len }, Reading::Data)
            }
            Request::Write { lba, data, fua } => {
                let operation = Operation::Write {
                    lba,
                    blocks: u32::try_from(data.len() / BLOCK_BYTES).unwrap_or(0),
                    range: 0..data.len(),
                    data: shared(&data),
                    fua,
                };
                (operation, Reading::Nothing)
            }
            Request::Flush => (Operation::Flush, Reading::Nothing),
            Request::Compare { lba, data } => {
                let operation = Operation::CompareAndWrite {
                    lba,
                    blocks: 1,
                    data: shared(&data),
                    fua: false,
                };
                (operation, Reading::Nothing)
            }
            Request::Register { key } => {
                self.registering = Some(Registering {
                    ticket,
                    key,
                    until: now + ALL_PATHS,
                    step: Step::Waits,
                    registered: Vec::new(),
                });
                return self.register();
            }
            Request::ReadKeys => {
                let cdb = client::reserve_in(ReadAction::Keys, 4096);
                (
                    Operation::Command(Command::report(cdb, 4096)),
                    Reading::Keys,
                )
            }
            Request::Reserve { key } => {
                let command = self.reserve_out(OutAction::Reserve, key, 0);
                (Operation::Command(command), Reading::Reservation(key))
            }
            Request::PreemptAndAbort { key, victim } => {
                let action = if self.aborts {
                    OutAction::PreemptAndAbort
                } else {
                    OutAction::Preempt
                };
                let command = self.reserve_out(action, key, victim);
                (Operation::Command(command), Reading::Nothing)
            }
        };
        self.readings.insert(ticket, reading);
        self.core.submit(now, ticket, operation);
    }

    fn connected(&mut self, now: Instant, link: LinkId, entropy: [u8; 32]) {
        self.now = now;
        self.core.connected(now, link_of(link), entropy);
    }

    fn received(&mut self, now: Instant, link: LinkId, bytes: &[u8]) {
        self.now = now;
        self.core.received(now, link_of(link), bytes);
        self.register();
    }

    fn closed(&mut self, now: Instant, link: LinkId, why: &str) {
        self.now = now;
        self.core.closed(now, link_of(link), why.to_owned());
    }

    fn take_output(&mut self, link: LinkId) -> Vec<u8> {
        let mut list = SendList::new();
        self.core.take_output(link_of(link), &mut list);
        list.gather()
    }

    fn tick(&mut self, now: Instant) {
        self.now = now;
        self.core.tick(now);
        self.register();
        self.register_late();
    }

    fn due(&self) -> Option<Instant> {
        let due = self.core.due();
        let own = self.registering.as_ref().map(|_| self.now + LATE);
        let late = self.key.map(|_| self.late_at.max(self.now + LATE));
        [Some(due), own, late].into_iter().flatten().min()
    }

    fn next_action(&mut self) -> Option<Action> {
        loop {
            if let Some(action) = self.pending.pop() {
                return Some(action);
            }
            return Some(match self.core.next_action()? {
                core::Action::Connect { link, address } => Action::Connect {
                    link: LinkId {
                        path: link.path,
                        generation: link.generation,
                    },
                    portal: portal_of(address),
                },
                core::Action::Close { link, abrupt } => Action::Close {
                    link: LinkId {
                        path: link.path,
                        generation: link.generation,
                    },
                    abrupt,
                },
                core::Action::Complete { ticket, result } if ticket & OWN != 0 => {
                    self.own_ended(ticket, &result);
                    continue;
                }
                core::Action::Complete {
                    ticket,
                    result: Err(OpError::Conflict),
                } if matches!(self.readings.get(&ticket), Some(Reading::Reservation(_))) => {
                    if let Some(Reading::Reservation(key)) = self.readings.remove(&ticket) {
                        self.confirm(ticket, key);
                    }
                    continue;
                }
                core::Action::Complete { ticket, result } => self.ended(ticket, result),
                core::Action::Event(event) => Action::Note(format!("{event:?}")),
            });
        }
    }
}
