//! Sessions with several connections on a service with several shards, and disks that stall while connections go.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};

use disk::OpKind;
use disk::fault::{Action, Rule};
use iscsi::pdu::{
    FINAL, Header, LoginRequest, LoginResponse, LoginStatus, LogoutReason, LogoutRequest,
    LogoutResponse, LogoutStatus, NopIn, Opcode, ScsiCommand, ScsiResponse, TRANSIT,
    TaskManagement, TaskManagementResponse, TmfFunction, WRITE,
};
use iscsi::text;
use iscsi_target::config::{AccessRule, Action as Right, Portal};
use iscsi_target::limits::COMMAND_WINDOW;

use crate::farewell::{change, drained};
use crate::support::{
    HANG, Initiator, TARGET, World, block, cdb, config, free_port, rule, write10,
};

/// One connection, at which a test sees every PDU.
struct Link {
    stream: TcpStream,
    exp_stat_sn: u32,
}

impl Link {
    fn send(&mut self, mut header: Header, data: &[u8]) {
        header.set_data_len(u32::try_from(data.len()).unwrap());
        // ExpStatSN lies at the same place in every request.
        header.0[28..32].copy_from_slice(&self.exp_stat_sn.to_be_bytes());
        let mut bytes = header.0.to_vec();
        bytes.extend_from_slice(data);
        bytes.resize(bytes.len().next_multiple_of(4), 0);
        self.stream.write_all(&bytes).unwrap();
    }

    /// The next PDU, whose status counts as received.
    fn read(&mut self, wanted: Opcode) -> Header {
        let mut header = Header([0; 48]);
        self.stream.read_exact(&mut header.0).unwrap();
        let len = usize::try_from(header.data_len()).unwrap();
        let mut data = vec![0; len.next_multiple_of(4)];
        self.stream.read_exact(&mut data).unwrap();
        assert_eq!(header.opcode(), Some(wanted));
        // All of those that are waited for here have their StatSN where NOP-In has it.
        self.exp_stat_sn = NopIn::decode(&header).stat_sn.wrapping_add(1);
        header
    }

    /// Whether something came that was not read, or the end.
    fn has_news(&self) -> bool {
        self.stream.set_nonblocking(true).unwrap();
        let looked = self.stream.peek(&mut [0]);
        self.stream.set_nonblocking(false).unwrap();
        !matches!(looked, Err(error) if error.kind() == ErrorKind::WouldBlock)
    }
}

/// The initiator's side of one session.
struct Group<'w> {
    world: &'w World,
    /// The portal that it goes to.
    address: SocketAddr,
    level: u8,
    tsih: u16,
    cmd_sn: u32,
}

impl<'w> Group<'w> {
    const fn new(world: &'w World, level: u8) -> Self {
        Self {
            world,
            address: world.address,
            level,
            tsih: 0,
            cmd_sn: 1,
        }
    }

    /// Asks for a connection of the session, or for a new session.
    fn begin(&self, cid: u16) -> Link {
        let stream = TcpStream::connect(self.address).unwrap();
        stream.set_read_timeout(Some(HANG)).unwrap();
        let level = self.level.to_string();
        let mut keys = Vec::new();
        for (key, value) in [
            ("InitiatorName", "iqn.2026-11.test:several"),
            ("TargetName", TARGET),
            ("MaxConnections", "4"),
            ("ErrorRecoveryLevel", &level),
        ] {
            text::push(&mut keys, key, value);
        }
        let request = LoginRequest {
            immediate: true,
            flags: TRANSIT | 1 << 2 | 3,
            isid: [0x80, 0, 0, 0, 0, 9],
            tsih: self.tsih,
            itt: 1,
            cid,
            cmd_sn: self.cmd_sn,
            ..LoginRequest::default()
        };
        let exp_stat_sn = 0;
        let mut link = Link {
            stream,
            exp_stat_sn,
        };
        link.send(request.encode(), &keys);
        link
    }

    /// What became of a login.
    fn outcome(&mut self, link: &mut Link) -> Option<LoginStatus> {
        let answer = LoginResponse::decode(&link.read(Opcode::LoginResponse));
        if answer.status == 0 {
            assert_eq!(answer.flags, TRANSIT | 1 << 2 | 3);
            self.tsih = answer.tsih;
        }
        LoginStatus::from_wire(answer.status)
    }

    fn log_in(&mut self, cid: u16) -> Link {
        let mut link = self.begin(cid);
        assert_eq!(self.outcome(&mut link), Some(LoginStatus::Success));
        link
    }

    /// The first connection, with the power-on attention behind it.
    fn first(&mut self) -> Link {
        let mut link = self.log_in(0);
        assert_eq!(self.ask(&mut link), 2, "the power-on attention");
        link
    }

    /// The status of a TEST UNIT READY.
    fn ask(&mut self, link: &mut Link) -> u8 {
        self.send(link, FINAL, 0, cdb(&[0]).as_bytes(), &[]);
        ScsiResponse::decode(&link.read(Opcode::ScsiResponse)).status
    }

    /// Sends a command; its tag is its number.
    fn send(&mut self, link: &mut Link, flags: u8, edtl: u32, bytes: &[u8], data: &[u8]) -> u32 {
        let cmd_sn = self.cmd_sn;
        self.cmd_sn += 1;
        let command = ScsiCommand {
            flags,
            itt: cmd_sn,
            edtl,
            cmd_sn,
            cdb: bytes.try_into().unwrap(),
            ..ScsiCommand::default()
        };
        link.send(command.encode(), data);
        cmd_sn
    }

    /// A write of block 0 that is on the disk, and stays there until the fault is released.
    fn stalled_write(&mut self, link: &mut Link) -> u32 {
        let stall = Rule::next(OpKind::Write, Action::Stall);
        self.world.fault.add(stall).unwrap();
        let bytes = write10(0, 1);
        let flags = FINAL | WRITE;
        let write = self.send(link, flags, 512, bytes.as_bytes(), &block(0xaa));
        self.world
            .wait_for("the stalled write", || self.world.fault.stalled() == 1);
        write
    }

    fn log_out(&self, over: &mut Link, cid: u16, reason: LogoutReason) {
        let request = LogoutRequest {
            immediate: true,
            flags: FINAL | reason.to_wire(),
            itt: 800,
            cid,
            cmd_sn: self.cmd_sn,
            ..LogoutRequest::default()
        };
        over.send(request.encode(), &[]);
    }

    /// Logs connection 1 out, which is lost, and has one of its commands go on here.
    fn take_over(&self, link: &mut Link, command: u32) {
        self.log_out(link, 1, LogoutReason::RecoverConnection);
        let answer = LogoutResponse::decode(&link.read(Opcode::LogoutResponse));
        assert_eq!(answer.response, 0);
        let reassign = TaskManagement {
            immediate: true,
            flags: FINAL | TmfFunction::TaskReassign.to_wire(),
            itt: 900,
            referenced_itt: command,
            cmd_sn: self.cmd_sn,
            ..TaskManagement::default()
        };
        link.send(reassign.encode(), &[]);
        let answer = TaskManagementResponse::decode(&link.read(Opcode::TaskManagementResponse));
        assert_eq!(answer.response, 0);
    }

    fn wait_for_connections(&self, count: usize) {
        self.world.wait_for("the number of connections", || {
            let sessions = self.world.service.sessions();
            sessions.len() == 1 && sessions[0].connections == count
        });
    }
}

fn world(connections: u16, level: u8) -> World {
    let mut config = config(free_port());
    config.targets[0].max_connections = connections;
    config.targets[0].error_recovery_level = level;
    World::start_in(tempfile::tempdir().unwrap(), HANG, config)
}

#[test]
fn connections_meet_on_one_shard() {
    let world = world(4, 0);
    let mut group = Group::new(&world, 0);
    let mut links = vec![group.first()];
    // Wherever the kernel lets them in.
    for cid in 1..4 {
        links.push(group.log_in(cid));
    }
    group.wait_for_connections(4);
    for _ in 0..3 {
        for link in &mut links {
            assert_eq!(group.ask(link), 0);
        }
    }
    let mut fifth = group.begin(9);
    let refused = Some(LoginStatus::TooManyConnections);
    assert_eq!(group.outcome(&mut fifth), refused);
    // Nobody else's connections come into it.
    let mut stranger = Group::new(&world, 0);
    stranger.tsih = group.tsih ^ 0x5555;
    let mut link = stranger.begin(1);
    let refused = Some(LoginStatus::SessionDoesNotExist);
    assert_eq!(stranger.outcome(&mut link), refused);
    links.remove(0);
    group.wait_for_connections(3);
    assert_eq!(group.ask(&mut links[0]), 0, "the others go on");
    drop(links);
    world.wait_for("the end of the session", || {
        world.service.sessions().is_empty()
    });
}

/// As many commands as there may be wait for the first one, each on another connection than the one before it.
#[test]
fn commands_that_alternate_between_connections() {
    let world = world(3, 0);
    let mut group = Group::new(&world, 0);
    let mut links = [group.first(), group.log_in(1), group.log_in(2)];
    let first = group.cmd_sn;
    group.cmd_sn += 1;
    for number in 1..COMMAND_WINDOW {
        let link = &mut links[1 + number as usize % 2];
        group.send(link, FINAL, 0, cdb(&[0]).as_bytes(), &[]);
    }
    group.cmd_sn = first;
    assert_eq!(group.ask(&mut links[0]), 0);
    for number in 1..COMMAND_WINDOW {
        let link = &mut links[1 + number as usize % 2];
        let answer = ScsiResponse::decode(&link.read(Opcode::ScsiResponse));
        assert_eq!((answer.itt, answer.status), (first + number, 0));
    }
}

#[test]
fn all_connections_go_on_while_their_session_is_asked_to_log_out() {
    let world = world(2, 0);
    let mut group = Group::new(&world, 0);
    let mut links = [group.first(), group.log_in(1)];
    change(&world, |it| it.portals[0].drain = drained(20)).unwrap();
    links[0].read(Opcode::AsyncMessage);
    for link in &mut links {
        assert_eq!(group.ask(link), 0);
    }
}

/// The first connection came by another rule than the one that is left.
#[test]
fn a_connection_is_measured_by_its_own_rule_when_it_is_alone() {
    let mut config = config(free_port());
    let second = Portal::new("second", ([127, 0, 0, 1], free_port()).into());
    let address = second.socket_address();
    config.portals.push(second);
    config.targets[0].max_connections = 2;
    let by = |portal: &str| AccessRule {
        portal: Some(portal.to_owned()),
        ..rule("*", Right::Allow)
    };
    config.targets[0].access = vec![by("lo"), by("second")];
    let world = World::start_in(tempfile::tempdir().unwrap(), HANG, config);
    let mut group = Group::new(&world, 0);
    let first = group.first();
    group.address = address;
    let mut other = group.log_in(1);
    drop(first);
    group.wait_for_connections(1);
    assert_eq!(group.ask(&mut other), 0);
    change(&world, |it| drop(it.targets[0].access.pop())).unwrap();
    world.wait_for("the end of its session", || {
        world.service.sessions().is_empty()
    });
    drop(other);
}

#[test]
fn a_request_out_of_form_ends_all_connections() {
    for level in [0, 2] {
        let world = world(2, level);
        let mut group = Group::new(&world, level);
        let (one, mut two) = (group.first(), group.log_in(1));
        let mut endless = ScsiCommand::default().encode();
        endless.set_data_len(0x00ff_ffff);
        two.stream.write_all(&endless.0).unwrap();
        world.wait_for("the end of the session", || {
            world.service.sessions().is_empty()
        });
        world.wait_for("the end of the other connection", || one.has_news());
    }
}

#[test]
fn a_connection_that_comes_again_waits_for_its_writes() {
    let world = world(2, 0);
    let mut group = Group::new(&world, 0);
    let mut other = group.first();
    let mut old = group.log_in(1);
    group.stalled_write(&mut old);
    let mut new = group.begin(1);
    world.wait_for("the end of the old connection", || old.has_news());
    let told = (group.ask(&mut other), group.ask(&mut other));
    assert_eq!(told, (2, 0), "that its write ends without an answer");
    assert!(!new.has_news(), "let in beside a write of the old one");
    world.fault.release();
    assert_eq!(group.outcome(&mut new), Some(LoginStatus::Success));
    group.wait_for_connections(2);
    assert_eq!(group.ask(&mut new), 0);
}

/// Whoever has no patience comes once more while its first try still waits.
#[test]
fn of_two_that_wait_with_one_identifier_one_stays() {
    let world = world(3, 0);
    let mut group = Group::new(&world, 0);
    let mut other = group.first();
    let mut old = group.log_in(1);
    group.stalled_write(&mut old);
    let first = group.begin(1);
    world.wait_for("the end of the old connection", || old.has_news());
    let mut second = group.begin(1);
    // Until it waits as well.
    let mut neighbour = Initiator::connect(world.address, "neighbour", 1).unwrap();
    neighbour.run(cdb(&[0]), None, 0);
    drop(neighbour);
    world.wait_for("the end of the neighbour", || {
        world.service.sessions().len() == 1
    });
    world.fault.release();
    assert_eq!(group.outcome(&mut second), Some(LoginStatus::Success));
    group.wait_for_connections(2);
    assert_eq!((group.ask(&mut other), group.ask(&mut second)), (2, 0));
    drop(first);
}

#[test]
fn a_logout_of_another_connection_waits_for_its_writes() {
    for (is_lost, status) in [
        (false, LogoutStatus::Success),
        (true, LogoutStatus::CidNotFound),
    ] {
        let world = world(2, 0);
        let mut group = Group::new(&world, 0);
        let mut one = group.first();
        let mut two = group.log_in(1);
        group.stalled_write(&mut two);
        if is_lost {
            drop(two);
            group.wait_for_connections(1);
        }
        group.log_out(&mut one, 1, LogoutReason::CloseConnection);
        // The next command is answered before the logout.
        assert_eq!(
            group.ask(&mut one),
            2,
            "that a write ends without an answer"
        );
        assert!(!one.has_news(), "answered before the write has ended");
        world.fault.release();
        let answer = LogoutResponse::decode(&one.read(Opcode::LogoutResponse));
        assert_eq!((answer.itt, answer.response), (800, status.to_wire()));
        group.wait_for_connections(1);
    }
}

#[test]
fn a_write_on_the_disk_outlives_its_connection() {
    let world = world(2, 2);
    let mut group = Group::new(&world, 2);
    let mut one = group.first();
    let mut two = group.log_in(1);
    let write = group.stalled_write(&mut two);
    drop(two);
    group.wait_for_connections(1);
    group.take_over(&mut one, write);
    assert!(!one.has_news(), "the write is still on the disk");
    world.fault.release();
    let answer = ScsiResponse::decode(&one.read(Opcode::ScsiResponse));
    assert_eq!((answer.itt, answer.status), (write, 0));
    assert_eq!(group.ask(&mut one), 0, "nothing was aborted");
}

#[test]
fn a_copy_outlives_its_connection_with_what_it_has_sent() {
    let world = world(2, 2);
    let mut group = Group::new(&world, 2);
    let mut one = group.first();
    let mut two = group.log_in(1);
    let (bytes, flags) = (write10(0, 1), FINAL | WRITE);
    group.send(&mut one, flags, 512, bytes.as_bytes(), &block(1));
    let written = ScsiResponse::decode(&one.read(Opcode::ScsiResponse));
    assert_eq!(written.status, 0);
    let stall = Rule::next(OpKind::Write, Action::Stall);
    world.fault.add(stall).unwrap();
    // EXTENDED COPY of one block to another one of the same LUN.
    let mut list = vec![0; 16];
    list[11] = 28;
    list.extend_from_slice(&[2, 0, 0, 0x18, 0xff, 0xff, 0xff, 0xff, 0, 0, 0, 1]);
    list.extend_from_slice(&[0; 15]);
    list.push(8);
    let bytes = cdb(&[0x83, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 44]);
    let copy = group.send(&mut two, flags, 44, bytes.as_bytes(), &list);
    world.wait_for("the copy's write", || world.fault.stalled() == 1);
    drop(two);
    group.wait_for_connections(1);
    group.take_over(&mut one, copy);
    // Nothing is left of the old connection, and it goes.
    world.wait_for("the end of the old connection", || {
        world.service.portals()[0].connections == 1
    });
    world.fault.release();
    let answer = ScsiResponse::decode(&one.read(Opcode::ScsiResponse));
    assert_eq!((answer.itt, answer.status), (copy, 0));
    assert_eq!(group.ask(&mut one), 0, "nothing was aborted");
}

#[test]
fn a_new_session_takes_the_place_of_one_that_waits_for_its_connection() {
    let world = world(1, 2);
    let mut group = Group::new(&world, 2);
    let mut old = group.first();
    group.stalled_write(&mut old);
    drop(old);
    group.wait_for_connections(0);
    group.tsih = 0;
    let mut new = group.begin(0);
    let mut neighbour = Initiator::connect(world.address, "neighbour", 1).unwrap();
    neighbour.run(cdb(&[0]), None, 0);
    assert!(!new.has_news(), "let in beside a write of the old session");
    world.fault.release();
    assert_eq!(group.outcome(&mut new), Some(LoginStatus::Success));
    world.wait_for("the end of the old session", || {
        world.service.sessions().len() == 2
    });
}

/// Somebody who is dropped does not come back to his session as if nothing had been, nor does a lost connection stay.
#[test]
fn a_session_that_is_dropped_is_not_kept_for_its_connections() {
    for is_lost in [false, true] {
        let world = world(2, 2);
        let mut group = Group::new(&world, 2);
        let mut one = group.first();
        if is_lost {
            drop(group.log_in(1));
            group.wait_for_connections(1);
        }
        let dropped = world.service.drop_session(group.tsih);
        world.runtime.block_on(dropped).unwrap();
        assert!(world.service.sessions().is_empty());
        one.read(Opcode::AsyncMessage);
        let mut again = group.begin(0);
        let refused = Some(LoginStatus::SessionDoesNotExist);
        assert_eq!(group.outcome(&mut again), refused);
        drop((one, again));
        world.wait_for("the end of all connections", || {
            world.service.portals()[0].connections == 0
        });
    }
}

#[test]
fn nobody_waits_for_connections_of_a_session_that_asked_for_no_recovery() {
    let world = world(2, 2);
    let mut group = Group::new(&world, 0);
    let link = group.first();
    assert_eq!(world.service.sessions()[0].error_recovery_level, 0);
    drop(link);
    world.wait_for("the end of the session", || {
        world.service.sessions().is_empty()
    });
}
