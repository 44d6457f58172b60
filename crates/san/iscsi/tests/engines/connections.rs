//! Sessions with several connections, and what is left of a lost one: order over all of them, logouts of one by another,
//! reinstatement, TASK REASSIGN.

use std::sync::Arc;
use std::time::{Duration, Instant};

use iscsi::frame::{self, Digests};
use iscsi::limits::{IMMEDIATE_TASKS_MAX, KEPT_ANSWERS_MAX, WAITING_BYTES_MAX};
use iscsi::negotiation::Offer;
use iscsi::pdu::{
    self, DataIn, DataOut, FINAL, Header, LogoutRequest, LogoutResponse, NO_TAG, NopIn, NopOut,
    Opcode, READ, ReadyToTransfer, ScsiCommand, ScsiResponse, TaskManagement,
    TaskManagementResponse, WRITE,
};
use iscsi::target::{
    self, Authentication, Config, Event, Extended, Fatal, LogoutReason, LogoutStatus, ScsiStatus,
    TaskId, TmfFunction, TmfResponse,
};
use iscsi::text;

use crate::common::*;

/// One connection of a session.
struct Member {
    engine: target::Connection,
    out: Wire,
    exp_stat_sn: u32,
    is_gone: bool,
}

/// A session with several connections, by their CIDs from 0 on.
struct Group {
    now: Instant,
    config: Arc<Config>,
    service: Service,
    members: Vec<Member>,
    cmd_sn: u32,
    /// What a service would have to see to: logouts of others, as they came.
    asked: Vec<(usize, u32, u16, LogoutReason)>,
}

fn config(level: u8) -> Config {
    let offer = Offer {
        max_connections: 8,
        error_recovery_level: level,
        default_time2retain: 20,
        ..Offer::default()
    };
    Config {
        offer,
        ..Config::default()
    }
}

impl Group {
    fn new(level: u8, connections: u16) -> Self {
        let mut group = Self {
            now: start_of_time(),
            config: Arc::new(config(level)),
            service: Service::new(accept(Authentication::None)),
            members: Vec::new(),
            cmd_sn: 1,
            asked: Vec::new(),
        };
        group.service.disk = pattern(5, 1 << 16).to_vec();
        for cid in 0..connections {
            group.log_in(cid);
        }
        group
    }

    /// One more connection, whose CID need not be new; gives its place.
    fn log_in(&mut self, cid: u16) -> usize {
        let level = self.config.offer.error_recovery_level.to_string();
        let mut engine = target::Connection::new(Arc::clone(&self.config), self.now);
        let mut out = Wire::default();
        let mut keys = Vec::new();
        for (key, value) in [
            NAMES[0],
            NAMES[1],
            ("MaxRecvDataSegmentLength", "1024"),
            ("MaxConnections", "4"),
            ("ErrorRecoveryLevel", &level),
            ("InitialR2T", "No"),
            ("FirstBurstLength", "65536"),
            ("MaxBurstLength", "65536"),
        ] {
            text::push(&mut keys, key, value);
        }
        let first = self.members.is_empty();
        let request = pdu::LoginRequest {
            immediate: true,
            flags: TO_FULL_FEATURE,
            isid: ISID,
            tsih: if first { 0 } else { 0x1234 },
            itt: 1,
            cid,
            cmd_sn: self.cmd_sn,
            ..pdu::LoginRequest::default()
        };
        let mut wire = Wire::default();
        frame::send(request.encode(), &keys, Digests::default(), &mut wire);
        let mut input = wire.0.as_slice();
        while let Some(event) = engine.next(self.now, &mut input, &mut out).unwrap() {
            match event {
                Event::LoginReady(_) if !first => {
                    let session = self.members[0].engine.share();
                    engine.join(&session, &mut out);
                }
                event => self.service.event(&mut engine, event, &mut out),
            }
        }
        assert!(engine.full_feature());
        let seen = cut(&out.0, Digests::default());
        let response = pdu::LoginResponse::decode(&seen.last().unwrap().header);
        assert_eq!((response.status, response.tsih), (0, 0x1234));
        assert_eq!(response.exp_cmd_sn, self.cmd_sn);
        self.members.push(Member {
            engine,
            out: Wire::default(),
            exp_stat_sn: response.stat_sn + 1,
            is_gone: false,
        });
        self.members.len() - 1
    }

    /// Hands bytes to a connection, and calls others where their turn has come.
    fn feed(&mut self, place: usize, mut input: &[u8]) -> Result<(), Fatal> {
        loop {
            let member = &mut self.members[place];
            let next = member.engine.next(self.now, &mut input, &mut member.out)?;
            match next {
                None => return Ok(()),
                Some(Event::Extended(Extended::Call { cid })) => {
                    let present = |member: &Member| !member.is_gone;
                    let other = self
                        .members
                        .iter()
                        .position(|it| it.engine.identity().cid == cid && present(it))
                        .unwrap();
                    assert_ne!(other, place);
                    self.feed(other, &[])?;
                }
                Some(Event::Extended(Extended::LogoutOther { itt, cid, reason })) => {
                    self.asked.push((place, itt, cid, reason));
                }
                Some(event) => self
                    .service
                    .event(&mut member.engine, event, &mut member.out),
            }
        }
    }

    fn send(&mut self, place: usize, mut header: Header, data: &[u8]) {
        // ExpStatSN lies where a target's ExpCmdSN does.
        let exp_stat_sn = self.members[place].exp_stat_sn;
        header.0[28..32].copy_from_slice(&exp_stat_sn.to_be_bytes());
        let mut wire = Wire::default();
        frame::send(header, data, Digests::default(), &mut wire);
        self.feed(place, &wire.0).unwrap();
    }

    /// What a connection has sent since the last look. Its statuses count as received.
    fn seen(&mut self, place: usize) -> Vec<Seen> {
        let member = &mut self.members[place];
        let seen = cut(&std::mem::take(&mut member.out.0), Digests::default());
        for pdu in &seen {
            let opcode = pdu.header.opcode().unwrap();
            let unnumbered = matches!(opcode, Opcode::DataIn | Opcode::ReadyToTransfer)
                || pdu.header.itt() == NO_TAG && opcode == Opcode::NopIn;
            if !unnumbered {
                member.exp_stat_sn = NopIn::decode(&pdu.header).stat_sn + 1;
            }
        }
        seen
    }

    fn command(&mut self, itt: u32, flags: u8, edtl: u32, opcode: u8) -> ScsiCommand {
        let cmd_sn = self.cmd_sn;
        self.cmd_sn += 1;
        ScsiCommand {
            flags,
            itt,
            edtl,
            cmd_sn,
            cdb: cdb(opcode, 0, edtl).as_bytes().try_into().unwrap(),
            ..ScsiCommand::default()
        }
    }

    fn function(&mut self, place: usize, function: TaskManagement) -> TmfResponse {
        self.send(place, function.encode(), &[]);
        let seen = self.seen(place);
        let answer = seen
            .iter()
            .find(|pdu| pdu.header.opcode() == Some(Opcode::TaskManagementResponse))
            .unwrap();
        TmfResponse::from_wire(TaskManagementResponse::decode(&answer.header).response).unwrap()
    }

    fn reassign(&self, itt: u32, exp_data_sn: u32) -> TaskManagement {
        TaskManagement {
            immediate: true,
            flags: FINAL | TmfFunction::TaskReassign.to_wire(),
            itt: 900 + itt,
            referenced_itt: itt,
            cmd_sn: self.cmd_sn,
            exp_data_sn,
            ..TaskManagement::default()
        }
    }

    fn logout(&mut self, place: usize, cid: u16, reason: LogoutReason) {
        let logout = LogoutRequest {
            immediate: true,
            flags: FINAL | reason.to_wire(),
            itt: 800,
            cid,
            cmd_sn: self.cmd_sn,
            ..LogoutRequest::default()
        };
        self.send(place, logout.encode(), &[]);
    }

    /// The transport of a connection goes.
    fn lose(&mut self, place: usize) -> bool {
        let now = self.now;
        let member = &mut self.members[place];
        member.is_gone = true;
        member.out = Wire::default();
        member.engine.lose(now)
    }

    /// A connection is lost and logged out for recovery over another one.
    fn recover(&mut self, place: usize, over: usize) {
        assert!(self.lose(place));
        let cid = self.members[place].engine.identity().cid;
        self.logout(over, cid, LogoutReason::RecoverConnection);
        let (by, itt, named, reason) = self.asked.pop().unwrap();
        assert_eq!(
            (by, named, reason),
            (over, cid, LogoutReason::RecoverConnection)
        );
        self.members[place].engine.give_away(self.now);
        let member = &mut self.members[over];
        member
            .engine
            .logout_other_done(itt, LogoutStatus::Success, &mut member.out);
        let seen = self.seen(over);
        let answer = LogoutResponse::decode(&seen[0].header);
        assert_eq!((answer.response, answer.time2retain), (0, 20));
    }
}

fn opcodes_of(seen: &[Seen]) -> Vec<Opcode> {
    seen.iter()
        .map(|pdu| pdu.header.opcode().unwrap())
        .collect()
}

// -- order --

#[test]
fn commands_keep_their_order_over_all_connections() {
    let mut group = Group::new(0, 3);
    let commands: Vec<ScsiCommand> = (0..9).map(|itt| group.command(itt, FINAL, 0, 0)).collect();
    // As badly as they can come.
    for (place, order) in [(2, [2, 5, 8]), (1, [1, 4, 7])] {
        for number in order {
            group.send(place, commands[number].encode(), &[]);
            assert!(group.service.begun.is_empty());
        }
    }
    let waiting = group.members[1].engine.buffered_bytes();
    group.send(0, commands[0].encode(), &[]);
    assert_eq!(group.service.begun, [1, 2, 3]);
    group.send(0, commands[3].encode(), &[]);
    group.send(0, commands[6].encode(), &[]);
    assert_eq!(group.service.begun, [1, 2, 3, 4, 5, 6, 7, 8, 9]);
    for place in 0..3 {
        let seen = group.seen(place);
        let tags: Vec<u32> = seen.iter().map(|pdu| pdu.header.itt()).collect();
        let own = u32::try_from(place).unwrap();
        assert_eq!(tags, [own, own + 3, own + 6], "each on its own connection");
    }
    let left = group.members[1].engine.buffered_bytes();
    assert!(left < waiting, "{left} of {waiting}");
}

#[test]
fn data_waits_with_its_command() {
    let mut group = Group::new(0, 2);
    let data = pattern(1, 3000);
    let first = group.command(1, FINAL, 0, 0);
    let write = group.command(2, WRITE, 3000, 0x2a);
    group.send(1, write.encode(), &data[..1000]);
    for (data_sn, at) in [(0, 1000_u32), (1, 2000)] {
        let more = DataOut {
            flags: if data_sn == 1 { FINAL } else { 0 },
            itt: 2,
            ttt: NO_TAG,
            data_sn,
            buffer_offset: at,
            ..DataOut::default()
        };
        let at = at as usize;
        group.send(1, more.encode(), &data[at..at + 1000]);
    }
    assert!(group.seen(1).is_empty());
    // A duplicate of what waits changes nothing.
    group.send(1, write.encode(), &data[..1000]);
    group.send(0, first.encode(), &[]);
    let seen = group.seen(1);
    assert_eq!(opcodes_of(&seen), [Opcode::ScsiResponse]);
    assert_eq!(ScsiResponse::decode(&seen[0].header).status, 0);
    assert_eq!(group.service.disk[..3000], data[..]);
}

/// Data that waits is bounded; a write that finds no room is told so when its turn comes.
#[test]
fn what_waits_is_bounded() {
    let mut group = Group::new(0, 2);
    let first = group.command(0, FINAL, 0, 0);
    let room = u32::try_from(WAITING_BYTES_MAX / 65536).unwrap();
    let data = vec![7; 65536];
    for itt in 1..=room + 3 {
        let write = group.command(itt, FINAL | WRITE, 65536, 0x2a);
        group.send(1, write.encode(), &data);
    }
    assert!(group.members[1].engine.buffered_bytes() <= WAITING_BYTES_MAX + 65536);
    group.send(0, first.encode(), &[]);
    let refused = group
        .service
        .log
        .iter()
        .filter(|it| *it == "aborted NoRoom");
    let refused = refused.count();
    assert!((3..=5).contains(&refused), "{refused}");
    let answers = group.seen(1).len();
    assert_eq!(answers, room as usize + 3, "each is answered");
    assert_eq!(group.members[1].engine.tasks(), 0);
}

#[test]
fn a_missing_command_is_not_waited_for_for_ever() {
    for level in 0..2 {
        let mut group = Group::new(level, 2);
        let _missing = group.command(1, FINAL, 0, 0);
        let next = group.command(2, FINAL, 0, 0);
        group.send(1, next.encode(), &[]);
        let member = &mut group.members[1];
        let limit = group.config.gap_timeout;
        assert!(member.engine.tick(group.now, &mut member.out).is_ok());
        // Somebody is there all the time.
        group.now += limit;
        group.feed(1, &NopOut::default().encode().0[..10]).unwrap();
        let member = &mut group.members[1];
        let error = member.engine.tick(group.now, &mut member.out).unwrap_err();
        assert_eq!(
            error,
            Fatal::Gap {
                expected: 1,
                received: 2
            }
        );
    }
}

#[test]
fn a_command_that_waits_can_be_aborted() {
    let mut group = Group::new(0, 2);
    let first = group.command(1, FINAL, 0, 0);
    let second = group.command(2, FINAL, 0, 0);
    let third = group.command(3, FINAL, 0, 0);
    group.send(1, second.encode(), &[]);
    group.send(1, third.encode(), &[]);
    let abort = TaskManagement {
        immediate: true,
        flags: FINAL | TmfFunction::AbortTask.to_wire(),
        itt: 9,
        referenced_itt: 2,
        ref_cmd_sn: second.cmd_sn,
        cmd_sn: group.cmd_sn,
        ..TaskManagement::default()
    };
    assert_eq!(group.function(1, abort), TmfResponse::Complete);
    group.send(0, first.encode(), &[]);
    assert_eq!(group.service.begun, [1, 3]);
}

/// A reset that overtakes a write on its way over another connection: the write is not carried out once that is answered.
#[test]
fn a_function_waits_for_the_commands_before_it() {
    let mut group = Group::new(0, 2);
    let write = group.command(1, FINAL | WRITE, 100, 0x2a);
    let reset = TaskManagement {
        immediate: true,
        flags: FINAL | TmfFunction::LogicalUnitReset.to_wire(),
        itt: 9,
        cmd_sn: group.cmd_sn,
        ..TaskManagement::default()
    };
    let behind = group.command(2, FINAL | WRITE, 100, 0x2a);
    group.send(0, reset.encode(), &[]);
    group.send(0, behind.encode(), &[2; 100]);
    assert!(group.service.functions_after.is_empty());
    group.send(1, write.encode(), &[1; 100]);
    assert_eq!(group.service.functions_after, [1]);
    assert_eq!(group.service.begun, [1, 2]);
    // Those that wait are bounded, too.
    let mut early = reset;
    early.cmd_sn = group.cmd_sn + 1;
    for _ in 0..IMMEDIATE_TASKS_MAX {
        group.send(1, early.encode(), &[]);
    }
    group.seen(1);
    group.send(1, early.encode(), &[]);
    assert_eq!(opcodes_of(&group.seen(1)), [Opcode::Reject]);
}

/// Of the commands that are there when a function comes, those that were sent after it over another connection are not its.
#[test]
fn commands_that_overtake_a_function_are_known() {
    let mut group = Group::new(0, 2);
    group.service.hold = true;
    let before = group.command(1, FINAL, 0, 0);
    let function = TaskManagement {
        immediate: true,
        flags: FINAL | TmfFunction::AbortTaskSet.to_wire(),
        itt: 9,
        cmd_sn: group.cmd_sn,
        ..TaskManagement::default()
    };
    let immediate = |itt, cmd_sn| ScsiCommand {
        immediate: true,
        itt,
        cmd_sn,
        ..before
    };
    let unclear = immediate(2, group.cmd_sn);
    let after = group.command(3, FINAL, 0, 0);
    let later = immediate(4, group.cmd_sn);
    let astray = immediate(5, group.cmd_sn + 1000);
    for command in [before, unclear, after, later, astray] {
        group.send(1, command.encode(), &[]);
    }
    let same_way = group.command(6, FINAL, 0, 0);
    group.send(0, same_way.encode(), &[]);
    group.send(0, function.encode(), &[]);
    let (engine, service) = (&group.members[0].engine, &group.service);
    let has_overtaken = |task: &TaskId| engine.has_overtaken(*task, &service.functions[0]);
    let found = Vec::from_iter(service.held.iter().map(has_overtaken));
    assert_eq!(found, [false, false, true, true, false, false]);
}

/// However many SNACKs a buffer has that get a part of what they ask for, the service can stop after each.
#[test]
fn a_snack_that_is_served_in_part_is_an_event() {
    let mut group = Group::new(1, 1);
    let ping = NopOut {
        immediate: true,
        flags: FINAL,
        itt: 0x7000,
        ttt: NO_TAG,
        ..NopOut::default()
    };
    group.send(0, ping.encode(), &[7; 512]);
    // The answer to the first is let go: a gap behind that to the ping.
    for itt in 0..=u32::try_from(KEPT_ANSWERS_MAX).unwrap() {
        let command = group.command(itt, FINAL, 0, 0);
        group.send(0, command.encode(), &[]);
    }
    group.members[0].out = Wire::default();
    let snack = pdu::Snack {
        flags: FINAL | pdu::SnackType::Status.to_wire(),
        itt: NO_TAG,
        ttt: NO_TAG,
        ..pdu::Snack::default()
    };
    group.send(0, snack.encode(), &[]);
    assert_eq!(opcodes_of(&group.seen(0)), [Opcode::NopIn, Opcode::Reject]);
    assert_eq!(group.service.log.last().unwrap(), "again");
}

/// The answer to a function that ends many tasks comes after the initiator has all answers that went out before it.
#[test]
fn an_answer_waits_for_acknowledgements() {
    let mut group = Group::new(0, 2);
    let command = group.command(1, FINAL, 0, 0);
    group.send(1, command.encode(), &[]);
    let reset = TaskManagement {
        immediate: true,
        flags: FINAL | TmfFunction::AbortTaskSet.to_wire(),
        itt: 9,
        cmd_sn: group.cmd_sn,
        ..TaskManagement::default()
    };
    group.send(0, reset.encode(), &[]);
    assert!(
        group.seen(0).is_empty(),
        "the other answer may not be there"
    );
    let seen = group.seen(1);
    assert_eq!(opcodes_of(&seen), [Opcode::ScsiResponse, Opcode::NopIn]);
    let ping = NopIn::decode(&seen[1].header);
    let answer = NopOut {
        immediate: true,
        flags: FINAL,
        itt: NO_TAG,
        ttt: ping.ttt,
        cmd_sn: group.cmd_sn,
        ..NopOut::default()
    };
    group.send(1, answer.encode(), &[]);
    let seen = group.seen(0);
    assert_eq!(opcodes_of(&seen), [Opcode::TaskManagementResponse]);
}

impl Group {
    /// Sends ABORT TASK SET over the first connection while an answer over the second one is not acknowledged.
    fn abort_set_behind_an_answer(&mut self) -> TaskManagement {
        let command = self.command(1, FINAL, 0, 0);
        self.send(1, command.encode(), &[]);
        let reset = TaskManagement {
            immediate: true,
            flags: FINAL | TmfFunction::AbortTaskSet.to_wire(),
            itt: 9,
            cmd_sn: self.cmd_sn,
            ..TaskManagement::default()
        };
        self.send(0, reset.encode(), &[]);
        assert!(self.seen(0).is_empty());
        reset
    }
}

/// Mostly functions are sent because a connection has died: its end must not keep their answers back for ever.
#[test]
fn an_answer_waits_for_nobody_who_has_left() {
    let mut group = Group::new(0, 2);
    group.abort_set_behind_an_answer();
    assert!(!group.lose(1));
    group.feed(0, &[]).unwrap();
    let seen = group.seen(0);
    assert_eq!(opcodes_of(&seen), [Opcode::TaskManagementResponse]);
}

#[test]
fn only_so_many_answers_wait_for_acknowledgements() {
    let mut group = Group::new(0, 2);
    let mut reset = group.abort_set_behind_an_answer();
    for itt in 10..9 + IMMEDIATE_TASKS_MAX {
        reset.itt = itt;
        group.send(0, reset.encode(), &[]);
    }
    assert!(group.seen(0).is_empty());
    group.send(0, reset.encode(), &[]);
    assert_eq!(opcodes_of(&group.seen(0)), [Opcode::Reject]);
}

// -- allegiance --

#[test]
fn data_belongs_on_the_connection_of_its_command() {
    let mut group = Group::new(0, 2);
    let write = group.command(1, FINAL | WRITE, 1000, 0x2a);
    group.send(0, write.encode(), &[]);
    let seen = group.seen(0);
    let r2t = ReadyToTransfer::decode(&seen[0].header);
    let data = DataOut {
        flags: FINAL,
        itt: 1,
        ttt: r2t.ttt,
        ..DataOut::default()
    };
    group.send(1, data.encode(), &[1; 1000]);
    assert_eq!(opcodes_of(&group.seen(1)), [Opcode::Reject]);
    group.send(0, data.encode(), &[1; 1000]);
    assert_eq!(opcodes_of(&group.seen(0)), [Opcode::ScsiResponse]);
}

#[test]
fn logouts_name_a_connection() {
    let mut group = Group::new(1, 2);
    group.logout(0, 7, LogoutReason::CloseConnection);
    assert!(group.seen(0).is_empty(), "the service knows who was there");
    let asked = group.asked.pop().unwrap();
    assert_eq!(asked, (0, 800, 7, LogoutReason::CloseConnection));
    group.logout(0, 1, LogoutReason::RecoverConnection);
    let seen = group.seen(0);
    let answer = LogoutResponse::decode(&seen[0].header).response;
    assert_eq!(answer, LogoutStatus::RecoveryNotSupported.to_wire());
    group.logout(0, 1, LogoutReason::CloseConnection);
    assert_eq!(group.asked, [(0, 800, 1, LogoutReason::CloseConnection)]);
    // The service ends it, and answers.
    group.members[1].engine.leave();
    group.members[1].is_gone = true;
    let member = &mut group.members[0];
    member
        .engine
        .logout_other_done(800, LogoutStatus::Success, &mut member.out);
    assert_eq!(opcodes_of(&group.seen(0)), [Opcode::LogoutResponse]);
    // The session goes on.
    let command = group.command(1, FINAL, 0, 0);
    group.send(0, command.encode(), &[]);
    assert_eq!(opcodes_of(&group.seen(0)), [Opcode::ScsiResponse]);
}

/// Requests that had not got their turn on a connection that is gone count as never sent.
#[test]
fn what_waited_on_a_lost_connection_comes_again() {
    let mut group = Group::new(1, 2);
    let first = group.command(1, FINAL, 0, 0);
    let second = group.command(2, FINAL, 0, 0);
    group.send(1, second.encode(), &[]);
    assert!(!group.lose(1), "nothing is kept at level 1");
    group.send(0, first.encode(), &[]);
    group.send(0, second.encode(), &[]);
    assert_eq!(group.service.begun, [1, 2]);
    assert_eq!(group.seen(0).len(), 2);
}

// -- recovery --

/// A read whose connection goes at every possible moment.
#[test]
fn a_read_goes_on_elsewhere() {
    for exp_data_sn in [0, 1, 3, 5] {
        let mut group = Group::new(2, 2);
        let read = group.command(1, FINAL | READ, 5000, 0x28);
        group.send(1, read.encode(), &[]);
        let before = group.seen(1);
        assert_eq!(before.len(), 6, "five of data, and the status");
        // The initiator had got some of it, and not the status.
        assert_eq!(
            group.reassign_now(0, 1, exp_data_sn),
            TmfResponse::TaskStillAllegiant
        );
        group.members[1].exp_stat_sn -= 1;
        group.recover(1, 0);
        let request = group.reassign(1, exp_data_sn);
        group.send(0, request.encode(), &[]);
        let seen = group.seen(0);
        let left = 5 - exp_data_sn as usize;
        assert_eq!(seen.len(), 1 + left + 1);
        assert_eq!(
            seen[0].header.opcode(),
            Some(Opcode::TaskManagementResponse)
        );
        for (n, pdu) in seen[1..=left].iter().enumerate() {
            let data = DataIn::decode(&pdu.header);
            let number = exp_data_sn + u32::try_from(n).unwrap();
            assert_eq!((data.data_sn, data.buffer_offset), (number, number * 1024));
            let old = &before[number as usize];
            assert_eq!(pdu.data, old.data);
        }
        let status = ScsiResponse::decode(&seen[left + 1].header);
        assert_eq!((status.status, status.exp_data_sn, status.itt), (0, 5, 1));
        // It is over once that is acknowledged.
        let ping = NopOut {
            immediate: true,
            flags: FINAL,
            itt: NO_TAG,
            ttt: NO_TAG,
            cmd_sn: group.cmd_sn,
            ..NopOut::default()
        };
        group.send(0, ping.encode(), &[]);
        assert_eq!(group.members[0].engine.kept_bytes(), 0);
        let again = group.reassign_now(0, 1, 0);
        assert_eq!(again, TmfResponse::TaskDoesNotExist);
    }
}

impl Group {
    fn reassign_now(&mut self, place: usize, itt: u32, exp_data_sn: u32) -> TmfResponse {
        let request = self.reassign(itt, exp_data_sn);
        self.function(place, request)
    }

    /// The answer of the service to a command that it held back, over the connection that it came by.
    fn answer(&mut self, place: usize, task: TaskId) {
        let member = &mut self.members[place];
        let status = ScsiStatus::good(0);
        member.engine.respond(task, &status, &mut member.out);
    }
}

#[test]
fn an_answer_that_nobody_could_hear_is_given_later() {
    let mut group = Group::new(2, 2);
    group.service.hold = true;
    let command = group.command(1, FINAL, 0, 0);
    group.send(1, command.encode(), &[]);
    group.recover(1, 0);
    let task = group.service.held[0];
    group.answer(1, task);
    assert!(group.members[1].out.0.is_empty());
    let request = group.reassign(1, 0);
    group.send(0, request.encode(), &[]);
    assert_eq!(
        opcodes_of(&group.seen(0)),
        [Opcode::TaskManagementResponse, Opcode::ScsiResponse]
    );
}

#[test]
fn a_command_is_reassigned_before_it_ends() {
    let mut group = Group::new(2, 2);
    group.service.hold = true;
    let command = group.command(1, FINAL, 0, 0);
    group.send(1, command.encode(), &[]);
    group.recover(1, 0);
    assert_eq!(group.reassign_now(0, 1, 0), TmfResponse::Complete);
    assert_eq!(group.service.log.last().unwrap(), "reassigned");
    let task = group.service.held[0];
    group.answer(0, task);
    assert_eq!(opcodes_of(&group.seen(0)), [Opcode::ScsiResponse]);
    // Nothing is left of the lost one.
    let member = &mut group.members[1];
    let over = member.engine.tick(group.now, &mut member.out);
    assert!(matches!(over, Err(Fatal::NotRecovered(_))));
}

#[test]
fn a_write_is_asked_for_what_is_missing() {
    let mut group = Group::new(2, 2);
    let data = pattern(3, 4000);
    let write = group.command(1, FINAL | WRITE, 4000, 0x2a);
    group.send(1, write.encode(), &data[..500]);
    let seen = group.seen(1);
    let r2t = ReadyToTransfer::decode(&seen[0].header);
    assert_eq!((r2t.buffer_offset, r2t.desired_len), (500, 3500));
    let some = DataOut {
        itt: 1,
        ttt: r2t.ttt,
        buffer_offset: 500,
        ..DataOut::default()
    };
    group.send(1, some.encode(), &data[500..1500]);
    group.recover(1, 0);
    let request = group.reassign(1, 0);
    group.send(0, request.encode(), &[]);
    let seen = group.seen(0);
    assert_eq!(
        opcodes_of(&seen),
        [Opcode::TaskManagementResponse, Opcode::ReadyToTransfer]
    );
    let r2t = ReadyToTransfer::decode(&seen[1].header);
    assert_eq!((r2t.buffer_offset, r2t.desired_len), (1500, 2500));
    let rest = DataOut {
        flags: FINAL,
        itt: 1,
        ttt: r2t.ttt,
        buffer_offset: 1500,
        ..DataOut::default()
    };
    group.send(0, rest.encode(), &data[1500..]);
    assert_eq!(opcodes_of(&group.seen(0)), [Opcode::ScsiResponse]);
    assert_eq!(group.service.disk[..4000], data[..]);
}

/// The last connection of a session goes, and the initiator comes back with the same CID, or another one.
#[test]
fn a_session_outlives_its_last_connection() {
    for cid in [0, 5] {
        let mut group = Group::new(2, 1);
        let read = group.command(1, FINAL | READ, 100, 0x28);
        group.send(0, read.encode(), &[]);
        assert!(group.lose(0));
        let new = group.log_in(cid);
        if cid == 0 {
            // What a login does that takes the place of another connection.
            group.members[0].engine.give_away(group.now);
        } else {
            assert_eq!(
                group.reassign_now(new, 1, 0),
                TmfResponse::TaskStillAllegiant
            );
            group.logout(new, 0, LogoutReason::RecoverConnection);
            group.members[0].engine.give_away(group.now);
        }
        assert_eq!(group.reassign_now(new, 1, 0), TmfResponse::Complete);
        let next = group.command(2, FINAL, 0, 0);
        group.send(new, next.encode(), &[]);
        assert_eq!(group.service.begun, [1, 2]);
    }
}

#[test]
fn nobody_comes_back() {
    let mut group = Group::new(2, 1);
    group.service.hold = true;
    let command = group.command(1, FINAL, 0, 0);
    group.send(0, command.encode(), &[]);
    assert!(group.lose(0));
    let member = &mut group.members[0];
    // Time2Wait and Time2Retain.
    let limit = Duration::from_secs(22);
    let until = member.engine.tick(group.now, &mut member.out).unwrap();
    assert_eq!(until, Some(group.now + limit));
    let over = member.engine.tick(group.now + limit, &mut member.out);
    assert_eq!(over, Err(Fatal::NotRecovered(limit)));
    assert_eq!(member.engine.tasks(), 1, "the service ends it");
    member.engine.forget(group.service.held[0]);
    assert_eq!(member.engine.tasks(), 0);
}

/// A connection leaves by itself, for others to take over what it was doing.
#[test]
fn a_connection_logs_itself_out_for_recovery() {
    let mut group = Group::new(2, 2);
    group.service.hold = true;
    let command = group.command(1, FINAL, 0, 0);
    group.send(1, command.encode(), &[]);
    group.logout(1, 1, LogoutReason::RecoverConnection);
    assert_eq!(opcodes_of(&group.seen(1)), [Opcode::LogoutResponse]);
    assert!(group.members[1].engine.closing());
    assert!(group.lose(1));
    assert_eq!(group.reassign_now(0, 1, 0), TmfResponse::Complete);
}

/// The initiator has the answer to the logout, and comes for a task, before the target has closed the connection.
#[test]
fn tasks_are_free_with_the_answer_to_the_logout() {
    let mut group = Group::new(2, 2);
    group.service.hold = true;
    let command = group.command(1, FINAL, 0, 0);
    group.send(1, command.encode(), &[]);
    group.logout(1, 1, LogoutReason::RecoverConnection);
    assert_eq!(opcodes_of(&group.seen(1)), [Opcode::LogoutResponse]);
    assert_eq!(group.reassign_now(0, 1, 0), TmfResponse::Complete);
    assert!(group.lose(1));
    let task = group.service.held[0];
    group.answer(0, task);
    assert_eq!(opcodes_of(&group.seen(0)), [Opcode::ScsiResponse]);
}

#[test]
fn a_task_that_has_ended_is_aborted_elsewhere() {
    let mut group = Group::new(2, 2);
    let command = group.command(1, FINAL, 0, 0);
    group.send(1, command.encode(), &[]);
    group.recover(1, 0);
    let abort = TaskManagement {
        immediate: true,
        flags: FINAL | TmfFunction::AbortTask.to_wire(),
        itt: 9,
        referenced_itt: 1,
        ref_cmd_sn: command.cmd_sn,
        cmd_sn: group.cmd_sn,
        ..TaskManagement::default()
    };
    group.send(0, abort.encode(), &[]);
    assert_eq!(
        opcodes_of(&group.seen(0)),
        [Opcode::ScsiResponse, Opcode::TaskManagementResponse],
        "its status comes once more"
    );
}

/// At lower levels, and where no time was agreed on, nothing is kept.
#[test]
fn below_level_2_nothing_is_reassigned() {
    for level in 0..2 {
        let mut group = Group::new(level, 2);
        group.service.hold = true;
        let command = group.command(1, FINAL, 0, 0);
        group.send(1, command.encode(), &[]);
        assert!(!group.lose(1));
        assert_eq!(
            group.reassign_now(0, 1, 0),
            TmfResponse::ReassignNotSupported
        );
        let task = group.service.held[0];
        group.members[0].engine.forget(task);
        assert_eq!(group.members[0].engine.tasks(), 0);
    }
}

#[test]
fn only_so_many_answers_are_kept() {
    let mut group = Group::new(2, 2);
    let most = u32::try_from(KEPT_ANSWERS_MAX).unwrap();
    // Nobody acknowledges them.
    for itt in 0..=most {
        let command = group.command(itt, FINAL, 0, 0);
        group.send(1, command.encode(), &[]);
    }
    group.recover(1, 0);
    assert_eq!(group.reassign_now(0, 0, 0), TmfResponse::TaskDoesNotExist);
    assert_eq!(group.reassign_now(0, 1, 0), TmfResponse::Complete);
}
