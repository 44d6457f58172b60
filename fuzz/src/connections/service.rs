//! What the service does with the connections of one session (`target/src/shard/members.rs`), without sockets and disks. A command
//! is answered when the input says so.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use iscsi::negotiation::Offer;
use iscsi::pdu::{Header, LoginResponse};
use iscsi::serial;
use iscsi::target::{
    Command, Config, Connection, Event, Extended, LoginPolicy, LogoutReason, LogoutStatus,
    Membership, ScsiStatus, TaskId, Tmf, TmfResponse,
};

use crate::host::{Wire, acceptance};

/// Connections that the initiator may have; their CIDs count from 0.
pub(super) const CIDS: usize = 4;
/// Events of one call, and rounds of calls; more means a loop.
const EVENTS_MAX: usize = 10_000;

/// What all commands read and write, each from a place of its own.
static BYTES: LazyLock<Arc<[u8]>> = LazyLock::new(|| {
    let scrambled = |n: u32| (n.wrapping_mul(0x9e37_79b9) >> 24) as u8 | 1;
    (0..8192).map(scrambled).collect()
});

/// Bytes of the command with this tag.
pub(super) fn contents(itt: u32, offset: u32, len: usize) -> &'static [u8] {
    &BYTES[(itt + offset) as usize..][..len]
}

#[derive(Clone, Copy, PartialEq)]
enum Standing {
    Present,
    /// Its tasks wait for a logout.
    Lost,
    /// Others may take its tasks.
    GivenAway,
    Gone,
}

struct Member {
    cid: usize,
    engine: Connection,
    out: Wire,
    standing: Standing,
}

struct Running {
    command: Command,
    /// The place of its connection.
    member: usize,
    /// What has come of a write, until it is complete.
    data: Option<Vec<u8>>,
}

pub(super) struct Service {
    config: Arc<Config>,
    now: Instant,
    session: Option<Membership>,
    /// In the order of their logins; each keeps its place.
    members: Vec<Member>,
    running: BTreeMap<TaskId, Running>,
    /// No command with a lower CmdSN may begin any more.
    next: Option<u32>,
    /// Tags of the commands whose status the initiator has yet to hear, each with the place of its connection.
    owed: BTreeMap<u32, usize>,
    /// Tags of the commands that may begin.
    pub(super) arrived: BTreeSet<u32>,
    /// Tags of the commands that ended well, and of those that ended without an answer.
    pub(super) answered: BTreeSet<u32>,
    pub(super) aborted: BTreeSet<u32>,
}

impl Service {
    pub(super) fn new() -> Self {
        let offer = Offer {
            max_connections: CIDS as u16,
            error_recovery_level: iscsi::limits::RECOVERY_LEVEL_MAX,
            default_time2retain: 20,
            ..Offer::default()
        };
        let config = Config {
            offer,
            command_window: 16,
            ..Config::default()
        };
        Self {
            config: Arc::new(config),
            now: node::now(),
            session: None,
            members: Vec::new(),
            running: BTreeMap::new(),
            next: None,
            owed: BTreeMap::new(),
            arrived: BTreeSet::new(),
            answered: BTreeSet::new(),
            aborted: BTreeSet::new(),
        }
    }

    /// What the next login has to name.
    pub(super) fn tsih(&self) -> u16 {
        u16::from(self.session.is_some())
    }

    pub(super) fn is_present(&self, cid: usize) -> bool {
        self.present(cid).is_some()
    }

    /// Its tasks wait for a logout, or for another connection with its CID.
    pub(super) fn is_lost(&self, cid: usize) -> bool {
        self.named(cid).is_some() && !self.is_present(cid)
    }

    /// Tags of the commands that have begun, were not aborted, and whose status was not heard.
    pub(super) fn owed(&self) -> Vec<u32> {
        self.owed.keys().copied().collect()
    }

    /// One of them whose connection can say nothing any more.
    pub(super) fn stranded(&self) -> Option<u32> {
        let is_mute = |place: usize| self.members[place].standing != Standing::Present;
        let mut owed = self.owed.iter();
        owed.find_map(|(itt, place)| is_mute(*place).then_some(*itt))
    }

    /// The initiator has heard a command's status.
    pub(super) fn paid(&mut self, itt: u32) {
        self.owed.remove(&itt);
    }

    /// Whether a command waits for nothing but the disk.
    pub(super) fn can_answer(&self) -> bool {
        self.running.values().any(|it| it.data.is_none())
    }

    /// The session has ended with its last connection.
    pub(super) fn is_over(&self) -> bool {
        self.places().is_empty()
    }

    fn places(&self) -> Vec<usize> {
        let is_there = |place: &usize| self.members[*place].standing != Standing::Gone;
        (0..self.members.len()).filter(is_there).collect()
    }

    /// The connection with a CID; a lost one only as long as nobody has logged it out.
    fn named(&self, cid: usize) -> Option<usize> {
        let place = self.members.iter().rposition(|it| it.cid == cid)?;
        let standing = self.members[place].standing;
        matches!(standing, Standing::Present | Standing::Lost).then_some(place)
    }

    fn present(&self, cid: usize) -> Option<usize> {
        let is_present = |place: &usize| self.members[*place].standing == Standing::Present;
        self.named(cid).filter(is_present)
    }

    // -- what the initiator does --

    /// A connection joins, in place of the one with its CID.
    pub(super) fn log_in(&mut self, cid: usize, mut request: &[u8]) -> LoginResponse {
        if let Some(old) = self.named(cid) {
            self.forsake(old);
        }
        let mut engine = Connection::new(Arc::clone(&self.config), self.now);
        let mut out = Wire::default();
        while let Some(event) = engine.next(self.now, &mut request, &mut out).unwrap() {
            match (event, &self.session) {
                (Event::LoginStart(_), _) => {
                    let policy = LoginPolicy::Accept(acceptance());
                    engine.login_answer(policy, &mut out).unwrap();
                }
                (Event::LoginReady(_), Some(session)) => engine.join(session, &mut out),
                (Event::LoginReady(_), None) => engine.admit(1, &mut out),
                (event, _) => panic!("{event:?} in a login"),
            }
            if engine.full_feature() {
                break;
            }
        }
        self.session = Some(engine.share());
        self.members.push(Member {
            cid,
            engine,
            out: Wire::default(),
            standing: Standing::Present,
        });
        let response = LoginResponse::decode(&Header(*out.0.first_chunk().unwrap()));
        assert_eq!(response.status, 0, "status of a login");
        response
    }

    pub(super) fn feed(&mut self, cid: usize, bytes: &[u8]) {
        if let Some(place) = self.present(cid) {
            self.pump(place, bytes);
        }
    }

    /// What was sent over a connection since the last look, its last words included.
    pub(super) fn said(&mut self, cid: usize) -> Vec<u8> {
        let member = self.members.iter_mut().rfind(|it| it.cid == cid);
        member.map_or_else(Vec::new, |it| std::mem::take(&mut it.out.0))
    }

    pub(super) fn lose(&mut self, cid: usize) {
        if let Some(place) = self.present(cid) {
            self.break_off(place);
        }
    }

    // -- what happens by itself --

    pub(super) fn pass(&mut self, time: Duration) {
        self.now += time;
        for place in self.places() {
            let member = &mut self.members[place];
            match (
                member.engine.tick(self.now, &mut member.out),
                member.standing,
            ) {
                (Ok(_), _) => {}
                (Err(_), Standing::Present) => self.break_off(place),
                (Err(_), _) => self.expel(place),
            }
        }
    }

    /// The disk is done with one of the commands that have their data; a read comes in two parts, the first of so many bytes.
    pub(super) fn answer(&mut self, which: u8, first: u8) {
        let ready = self.running.iter().filter(|(_, it)| it.data.is_none());
        let task = ready.cycle().nth(usize::from(which & 15)).map(|it| *it.0);
        let Some((task, running)) = task.and_then(|task| self.running.remove_entry(&task)) else {
            return;
        };
        let Command { itt, edtl, .. } = running.command;
        self.answered.insert(itt);
        let Member { engine, out, .. } = &mut self.members[running.member];
        let status = ScsiStatus::good(edtl);
        if running.command.write {
            return engine.respond(task, &status, out);
        }
        let (begin, end) = (itt as usize, (itt + edtl) as usize);
        let middle = end.min(begin + usize::from(first) * 4);
        engine.data_in(task, Arc::clone(&BYTES), begin..middle, None, out);
        engine.data_in(task, Arc::clone(&BYTES), middle..end, Some(&status), out);
    }

    /// Calls all connections until none has anything to say. Engines and service agree on what runs then.
    pub(super) fn settle(&mut self) {
        for round in 0.. {
            assert!(round < EVENTS_MAX, "connections call each other for ever");
            let places = self.places().into_iter();
            if places.map(|place| self.pump(place, &[])).sum::<usize>() == 0 {
                break;
            }
        }
        if let Some(place) = self.places().first() {
            let tasks = self.members[*place].engine.tasks();
            assert_eq!(tasks, self.running.len(), "tasks");
        }
    }

    // -- events --

    /// How many events there were.
    fn pump(&mut self, place: usize, mut input: &[u8]) -> usize {
        for count in 0..EVENTS_MAX {
            let member = &mut self.members[place];
            if member.standing == Standing::Gone {
                return count;
            }
            match member.engine.next(self.now, &mut input, &mut member.out) {
                Ok(Some(event)) => self.event(place, event),
                Ok(None) => return count,
                Err(_) => self.break_off(place),
            }
        }
        panic!("events without end");
    }

    fn event(&mut self, place: usize, event: Event<'_>) {
        match event {
            Event::Command(command) => self.begin(place, command),
            Event::Data {
                task,
                offset,
                bytes,
            } => self.data(task, offset, bytes),
            Event::DataComplete { task } => {
                if let Some(running) = self.running.get_mut(&task) {
                    let data = running.data.take().expect("complete once");
                    let wanted = contents(running.command.itt, 0, data.len());
                    assert!(data == wanted, "data of a write");
                }
            }
            Event::TaskAborted { task, .. } => {
                if let Some(running) = self.running.remove(&task) {
                    let status = ScsiStatus {
                        status: 2,
                        sense: &[0x72, 0x0b, 0, 0, 0, 0, 0, 0],
                        transfer: 0,
                    };
                    let Member { engine, out, .. } = &mut self.members[running.member];
                    engine.respond(task, &status, out);
                }
            }
            Event::TaskManagement(function) => self.manage(place, &function),
            Event::Logout { reason } => {
                let Member { engine, out, .. } = &mut self.members[place];
                engine.logout_done(LogoutStatus::Success, out);
                self.log_out(place, reason);
            }
            Event::Extended(event) => self.extended(place, event),
            event => panic!("{event:?} that nobody has asked for"),
        }
    }

    fn extended(&mut self, place: usize, event: Extended) {
        match event {
            Extended::Data {
                task,
                offset,
                bytes,
            } => self.data(task, offset, &bytes),
            // All are called anyway.
            Extended::Call { .. } | Extended::SentAgain => {}
            Extended::Reassigned { task } => {
                let running = self.running.get_mut(&task).expect("a task that runs");
                let old = std::mem::replace(&mut running.member, place);
                let is_free = self.members[old].standing == Standing::GivenAway;
                assert!(is_free, "a task is taken from a connection that has it");
                self.owed.insert(running.command.itt, place);
            }
            Extended::LogoutOther { itt, cid, reason } => {
                let other = self.named(usize::from(cid));
                other.inspect(|other| self.log_out(*other, reason));
                let status = other.map_or(LogoutStatus::CidNotFound, |_| LogoutStatus::Success);
                let Member { engine, out, .. } = &mut self.members[place];
                engine.logout_other_done(itt, status, out);
            }
        }
    }

    fn begin(&mut self, member: usize, command: Command) {
        let has_arrived = self.arrived.contains(&command.itt);
        assert!(has_arrived, "{command:?} has not come undamaged");
        self.owed.insert(command.itt, member);
        if !command.immediate {
            let is_late = |next| serial::before(command.cmd_sn, next);
            assert!(!self.next.is_some_and(is_late), "{command:?} out of turn");
            self.next = Some(command.cmd_sn.wrapping_add(1));
        }
        let (task, data) = (
            command.task,
            command.write.then(|| vec![0; command.edtl as usize]),
        );
        if command.write {
            let Member { engine, out, .. } = &mut self.members[member];
            engine.solicit(task, out);
        }
        let running = Running {
            command,
            member,
            data,
        };
        assert!(
            self.running.insert(task, running).is_none(),
            "{task:?} twice"
        );
    }

    fn data(&mut self, task: TaskId, offset: u32, bytes: &[u8]) {
        if let Some(running) = self.running.get_mut(&task) {
            let data = running.data.as_mut().expect("no data once it is complete");
            data[offset as usize..][..bytes.len()].copy_from_slice(bytes);
        }
    }

    fn manage(&mut self, place: usize, function: &Tmf) {
        if let Some(task) = function.referenced {
            self.abort(|id, _| id == task);
        } else {
            let engine = &self.members[place].engine;
            let mut spared = Vec::new();
            for (task, running) in &self.running {
                let Command {
                    cmd_sn, immediate, ..
                } = running.command;
                let is_later = serial::after(cmd_sn, function.cmd_sn)
                    || cmd_sn == function.cmd_sn && !immediate;
                let has_overtaken = engine.has_overtaken(*task, function);
                // An immediate one may name a number that has not come.
                assert!(
                    has_overtaken == (is_later && running.member != place)
                        || immediate && !has_overtaken,
                    "{cmd_sn} and {function:?}"
                );
                spared.extend(has_overtaken.then_some(*task));
            }
            self.abort(|task, _| !spared.contains(&task));
            if self
                .next
                .is_none_or(|next| serial::before(next, function.cmd_sn))
            {
                self.next = Some(function.cmd_sn);
            }
        }
        let Member { engine, out, .. } = &mut self.members[place];
        engine.tmf_respond(function.itt, TmfResponse::Complete, out);
    }

    fn abort(&mut self, wanted: impl Fn(TaskId, &Running) -> bool) {
        for (task, running) in self.running.extract_if(.., |task, it| wanted(*task, it)) {
            self.members[running.member].engine.forget(task);
            self.aborted.insert(running.command.itt);
            self.owed.remove(&running.command.itt);
        }
    }

    // -- leaving --

    fn log_out(&mut self, place: usize, reason: LogoutReason) {
        match reason {
            LogoutReason::RecoverConnection => self.forsake(place),
            _ => self.expel(place),
        }
    }

    /// Its transport has gone; its tasks wait where that was agreed on.
    fn break_off(&mut self, place: usize) {
        let member = &mut self.members[place];
        match member.engine.lose(self.now) {
            true => member.standing = Standing::Lost,
            false => self.expel(place),
        }
    }

    /// Others may take its tasks, where these are kept.
    fn forsake(&mut self, place: usize) {
        if self.members[place].standing == Standing::Present {
            self.break_off(place);
        }
        let member = &mut self.members[place];
        if member.standing == Standing::Lost {
            member.engine.give_away(self.now);
            member.standing = Standing::GivenAway;
        }
    }

    fn expel(&mut self, place: usize) {
        self.members[place].engine.leave();
        self.members[place].standing = Standing::Gone;
        self.abort(|_, running| running.member == place);
        self.owed.retain(|_, member| *member != place);
    }
}
