//! Harness of one session with several connections, at each error recovery level: requests overtake each other, are lost, damaged
//! and sent again; connections are lost, replaced and logged out; tasks are aborted and reassigned, and anything is asked for again.
//!
//! Whatever comes of it, commands begin once and in their order, none after a function that was to end it; a write that is complete
//! has its own bytes, as has each piece of a read; and nothing is said of a command that the service has not answered. Where a damaged
//! command can come again, it does not begin; and once the trouble stops, each one that has begun gets its status ([`calm`]).
//!
//! Input: one byte of choices (bits 0-1: the recovery level; 2: digests; 3: unsolicited data; 4: CmdSN is about to wrap), then steps
//! of three bytes. The first says over which CID (bits 6-7) and what ([`Player::step`]), the others are its values.

mod calm;
mod service;

use std::collections::VecDeque;
use std::time::Duration;

use iscsi::frame::{self, Digests, Received, Receiver};
use iscsi::pdu::{
    self, DataIn, DataOut, FINAL, Header, LoginRequest, LogoutRequest, NO_TAG, NopIn, NopOut,
    Opcode, READ, ReadyToTransfer, ScsiCommand, Snack, TaskManagement, TmfFunction, WRITE,
};
use iscsi::{serial, text};

use crate::host::Wire;
use service::{CIDS, Service, contents};

/// Steps of one input.
const STEPS_MAX: usize = 1000;
/// Bytes of a data segment in either direction, and of what a write may bring unasked; a burst has twice as many.
const PIECE: u32 = 512;
/// The tag of all that is no command.
const OTHER_TAG: u32 = 1 << 20;

/// One session with several connections.
pub fn connections(data: &[u8]) {
    let _ = drive(data);
}

/// Plays the input; how many commands the service has answered well before the trouble stops.
pub(crate) fn drive(data: &[u8]) -> usize {
    let Some((choices, steps)) = data.split_first() else {
        return 0;
    };
    let mut player = Player::new(*choices);
    for step in steps.as_chunks::<3>().0.iter().take(STEPS_MAX) {
        player.step(step[0], step[1], step[2]);
        player.listen();
        if player.service.is_over() {
            break;
        }
    }
    let well = player.service.answered.len();
    player.calm_down();
    well
}

/// A PDU on its way to the target.
struct Sent {
    bytes: Vec<u8>,
    is_damaged: bool,
}

/// The initiator's end of a connection.
#[derive(Default)]
struct Link {
    sent: VecDeque<Sent>,
    /// R2Ts that were not answered yet.
    asked: Vec<ReadyToTransfer>,
    /// The StatSN that it tells, and the one that it could tell.
    acknowledged: u32,
    heard: u32,
    /// The ping with [`calm::PROBE_TAG`] has no answer yet.
    is_probed: bool,
}

struct Player {
    choices: u8,
    digests: Digests,
    service: Service,
    links: [Link; CIDS],
    /// A command's tag is its place here.
    commands: Vec<ScsiCommand>,
    cmd_sn: u32,
    exp_cmd_sn: u32,
    max_cmd_sn: u32,
}

impl Player {
    fn new(choices: u8) -> Self {
        let cmd_sn = if choices & 16 == 0 { 1 } else { u32::MAX - 4 };
        let has_digests = choices & 4 != 0;
        Self {
            choices,
            digests: Digests {
                header: has_digests,
                data: has_digests,
            },
            service: Service::new(),
            links: Default::default(),
            commands: Vec::new(),
            cmd_sn,
            exp_cmd_sn: cmd_sn,
            max_cmd_sn: cmd_sn,
        }
    }

    /// The error recovery level.
    fn level(&self) -> u8 {
        (self.choices & 3).min(2)
    }

    fn step(&mut self, step: u8, a: u8, b: u8) {
        let cid = usize::from(step >> 6);
        if !self.service.is_present(cid) {
            return self.log_in(cid);
        }
        match step & 0x1f {
            0 => return self.log_in(cid),
            1 => return self.service.lose(cid),
            2 => return self.service.pass(Duration::from_millis(u64::from(a) * 40)),
            3..=5 => return self.service.answer(a, b),
            6 => return drop(self.links[cid].sent.pop_front()),
            7 => return self.damage(cid, a, b),
            8 => return self.cut(cid, a),
            9 => {}
            10 => self.log_out(cid, a, b),
            11 => self.acknowledge(cid, a),
            12 => self.retry(cid, a),
            13 | 14 => self.snack(cid, a, b),
            15 => self.manage(cid, TmfFunction::AbortTask, a, b),
            16 => self.manage(cid, TmfFunction::AbortTaskSet, a, b),
            17 | 18 => self.manage(cid, TmfFunction::TaskReassign, a, b),
            19..=23 => self.supply(cid, a, b),
            24..=27 => self.command(cid, READ, a, b),
            _ => self.command(cid, WRITE, a, b),
        }
        // With this bit it stays on its way, and others can overtake it.
        if step & 0x20 == 0 {
            self.deliver(cid);
        }
    }

    // -- the wire --

    fn send(&mut self, cid: usize, mut header: Header, data: &[u8]) {
        let link = &mut self.links[cid];
        header.0[28..32].copy_from_slice(&link.acknowledged.to_be_bytes());
        let mut wire = Wire::default();
        frame::send(header, data, self.digests, &mut wire);
        link.sent.push_back(Sent {
            bytes: wire.0,
            is_damaged: false,
        });
    }

    /// The next PDU, which is about to arrive.
    fn arriving(&mut self, cid: usize) -> Option<Vec<u8>> {
        let Sent { bytes, is_damaged } = self.links[cid].sent.pop_front()?;
        let header = Header(*bytes.first_chunk().expect("a header"));
        // Without recovery a command with damaged data begins, and fails.
        let counts = !is_damaged || self.level() == 0;
        if counts && header.opcode() == Some(Opcode::ScsiCommand) {
            self.service.arrived.insert(header.itt());
        }
        Some(bytes)
    }

    fn deliver(&mut self, cid: usize) {
        while let Some(bytes) = self.arriving(cid) {
            self.service.feed(cid, &bytes);
        }
    }

    /// A bit of the next PDU flips, where a digest finds that out.
    fn damage(&mut self, cid: usize, a: u8, b: u8) {
        if let Some(Sent { bytes, is_damaged }) = self.links[cid].sent.front_mut()
            && self.digests.header
            // A second flip could make it whole again.
            && !std::mem::replace(is_damaged, true)
        {
            let at = usize::from(u16::from_le_bytes([a, b & 3])) % bytes.len();
            bytes[at] ^= 1 << (b >> 5);
        }
    }

    /// The next PDU arrives in two parts, and the service answers a command between them.
    fn cut(&mut self, cid: usize, a: u8) {
        if let Some(bytes) = self.arriving(cid) {
            let (first, rest) = bytes.split_at(usize::from(a) % bytes.len());
            self.service.feed(cid, first);
            self.service.answer(a, 0);
            self.service.settle();
            self.service.feed(cid, rest);
        }
    }

    /// The target does all that it can, and is heard.
    fn listen(&mut self) {
        self.service.settle();
        (0..CIDS).for_each(|cid| self.hear(cid));
    }

    /// Looks at all that the target has sent over a connection.
    fn hear(&mut self, cid: usize) {
        let said = self.service.said(cid);
        if said.is_empty() {
            return;
        }
        let mut receiver = Receiver::new();
        receiver.configure(self.digests.header, self.digests.data, PIECE);
        let mut input = said.as_slice();
        while let Some(received) = receiver.next(&mut input).expect("PDUs in form") {
            let header = receiver.header();
            match received {
                Received::Header => self.heard(cid, &header),
                Received::Data { offset, bytes } if header.opcode() == Some(Opcode::DataIn) => {
                    let at = DataIn::decode(&header).buffer_offset + offset;
                    let wanted = contents(header.itt(), at, bytes.len());
                    assert!(bytes == wanted, "data of a read");
                }
                Received::Data { .. } => {}
                Received::End { intact } => assert!(intact, "a digest of the target"),
            }
        }
    }

    fn heard(&mut self, cid: usize, header: &Header) {
        // These lie at the same place in all PDUs of a target.
        let numbers = NopIn::decode(header);
        if serial::after(numbers.max_cmd_sn, self.max_cmd_sn) {
            self.max_cmd_sn = numbers.max_cmd_sn;
        }
        if serial::after(numbers.exp_cmd_sn, self.exp_cmd_sn) {
            self.exp_cmd_sn = numbers.exp_cmd_sn;
        }
        let (link, itt) = (&mut self.links[cid], header.itt());
        let has_status = match header.opcode().expect("an opcode") {
            Opcode::ReadyToTransfer => {
                link.asked.push(ReadyToTransfer::decode(header));
                false
            }
            Opcode::DataIn => {
                assert!(self.service.answered.contains(&itt), "data of {itt}");
                DataIn::decode(header).flags & pdu::STATUS != 0
            }
            Opcode::ScsiResponse => {
                let is_good = pdu::ScsiResponse::decode(header).status == 0;
                assert_eq!(is_good, self.service.answered.contains(&itt), "{itt}");
                assert!(!self.service.aborted.contains(&itt), "{itt} was aborted");
                true
            }
            Opcode::NopIn => {
                link.is_probed &= itt != calm::PROBE_TAG;
                itt != NO_TAG
            }
            _ => true,
        };
        if has_status && matches!(header.opcode(), Some(Opcode::DataIn | Opcode::ScsiResponse)) {
            self.service.paid(itt);
        }
        if has_status && !serial::before(numbers.stat_sn, link.heard) {
            link.heard = numbers.stat_sn.wrapping_add(1);
        }
    }

    // -- requests --

    fn log_in(&mut self, cid: usize) {
        let level = self.level().to_string();
        let digest = if self.digests.header {
            "CRC32C"
        } else {
            "None"
        };
        let initial_r2t = if self.choices & 8 == 0 { "Yes" } else { "No" };
        let mut keys = Vec::new();
        for (key, value) in [
            ("InitiatorName", "iqn.2026-11.test:a"),
            ("TargetName", "iqn.2026-11.test:fuzz"),
            ("HeaderDigest", digest),
            ("DataDigest", digest),
            ("MaxRecvDataSegmentLength", "512"),
            ("FirstBurstLength", "512"),
            ("MaxBurstLength", "1024"),
            ("MaxOutstandingR2T", "2"),
            ("InitialR2T", initial_r2t),
            ("MaxConnections", "4"),
            ("ErrorRecoveryLevel", &level),
        ] {
            text::push(&mut keys, key, value);
        }
        let request = LoginRequest {
            immediate: true,
            // From the operational stage to the full feature phase.
            flags: pdu::TRANSIT | 1 << 2 | 3,
            isid: [0x80, 0, 0, 0, 0, 1],
            tsih: self.service.tsih(),
            cid: cid as u16,
            cmd_sn: self.cmd_sn,
            ..LoginRequest::default()
        };
        let mut wire = Wire::default();
        frame::send(request.encode(), &keys, Digests::default(), &mut wire);
        let response = self.service.log_in(cid, &wire.0);
        let heard = response.stat_sn.wrapping_add(1);
        self.links[cid] = Link {
            acknowledged: heard,
            heard,
            ..Link::default()
        };
        self.max_cmd_sn = response.max_cmd_sn;
    }

    /// The CmdSN of the next request; none while the window is closed.
    fn number(&mut self, immediate: bool) -> Option<u32> {
        let cmd_sn = self.cmd_sn;
        if !immediate {
            if serial::after(cmd_sn, self.max_cmd_sn) {
                return None;
            }
            self.cmd_sn = cmd_sn.wrapping_add(1);
        }
        Some(cmd_sn)
    }

    /// One of the last commands.
    fn recent(&self, a: u8) -> Option<ScsiCommand> {
        self.commands.iter().rev().nth(usize::from(a & 15)).copied()
    }

    fn command(&mut self, cid: usize, way: u8, a: u8, b: u8) {
        let immediate = b & 15 == 15;
        let Some(cmd_sn) = self.number(immediate) else {
            return;
        };
        let more_follows = way == WRITE && b & 16 != 0;
        let command = ScsiCommand {
            immediate,
            flags: if more_follows { way } else { way | FINAL },
            itt: self.commands.len() as u32,
            edtl: u32::from(a) * 12,
            cmd_sn,
            ..ScsiCommand::default()
        };
        self.commands.push(command);
        self.transmit(cid, command);
    }

    /// A command with the data that it brings unasked.
    fn transmit(&mut self, cid: usize, command: ScsiCommand) {
        let unasked = match command.flags & WRITE {
            0 => 0,
            _ => command.edtl.min(PIECE),
        };
        let along = unasked / 2 * (command.itt % 3);
        let data = contents(command.itt, 0, along as usize);
        self.send(cid, command.encode(), data);
        if command.flags & FINAL == 0 && along < unasked {
            self.data_out(cid, (command.itt, NO_TAG), along, unasked);
        }
    }

    /// A command once more, over any connection. Not an immediate one, which would be a new one.
    fn retry(&mut self, cid: usize, a: u8) {
        if let Some(command) = self.recent(a).filter(|command| !command.immediate) {
            self.transmit(cid, command);
        }
    }

    /// Answers an R2T; sometimes with too little, or over another connection.
    fn supply(&mut self, cid: usize, a: u8, b: u8) {
        let asked = &mut self.links[if b == 0xff { cid ^ 1 } else { cid }].asked;
        if asked.is_empty() {
            return;
        }
        let r2t = asked.remove(usize::from(a) % asked.len());
        let len = r2t.desired_len >> u8::from(b == 0xfe);
        let begin = r2t.buffer_offset;
        self.data_out(cid, (r2t.itt, r2t.ttt), begin, begin + len);
    }

    /// One sequence of Data-Out PDUs.
    fn data_out(&mut self, cid: usize, (itt, ttt): (u32, u32), begin: u32, end: u32) {
        for (at, data_sn) in (begin..end).step_by(PIECE as usize).zip(0..) {
            let len = PIECE.min(end - at);
            let piece = DataOut {
                flags: if at + len == end { FINAL } else { 0 },
                itt,
                ttt,
                data_sn,
                buffer_offset: at,
                ..DataOut::default()
            };
            self.send(cid, piece.encode(), contents(itt, at, len as usize));
        }
    }

    /// Tells that all statuses have arrived, or all but the last ones.
    fn acknowledge(&mut self, cid: usize, a: u8) {
        let link = &mut self.links[cid];
        link.acknowledged = link.heard.wrapping_sub(u32::from(a & 3));
        let ping = NopOut {
            immediate: true,
            flags: FINAL,
            itt: if a & 4 == 0 { NO_TAG } else { OTHER_TAG },
            ttt: NO_TAG,
            cmd_sn: self.cmd_sn,
            ..NopOut::default()
        };
        self.send(cid, ping.encode(), &[]);
    }

    fn snack(&mut self, cid: usize, a: u8, b: u8) {
        let kind = a >> 6;
        let is_of_statuses = kind == 1 && b != 0;
        let base = u32::from(is_of_statuses) * self.links[cid].acknowledged;
        let snack = Snack {
            flags: FINAL | kind,
            itt: self.recent(a).map_or(NO_TAG, |command| command.itt),
            ttt: u32::from(a >> 4 & 3),
            beg_run: base.wrapping_add(u32::from(b & 7)),
            run_length: u32::from(b >> 3 & 3),
            ..Snack::default()
        };
        self.send(cid, snack.encode(), &[]);
    }

    fn manage(&mut self, cid: usize, function: TmfFunction, a: u8, b: u8) {
        let immediate = b & 0x80 == 0;
        let Some(task) = self.recent(a) else { return };
        let Some(cmd_sn) = self.number(immediate) else {
            return;
        };
        let request = TaskManagement {
            immediate,
            flags: FINAL | function.to_wire(),
            itt: OTHER_TAG + u32::from(a >> 4),
            referenced_itt: task.itt,
            cmd_sn,
            ref_cmd_sn: task.cmd_sn,
            exp_data_sn: u32::from(b & 7),
            ..TaskManagement::default()
        };
        self.send(cid, request.encode(), &[]);
    }

    /// A connection is closed, or removed for recovery.
    fn log_out(&mut self, cid: usize, a: u8, b: u8) {
        let immediate = b & 0x80 == 0;
        let Some(cmd_sn) = self.number(immediate) else {
            return;
        };
        let request = LogoutRequest {
            immediate,
            flags: FINAL | (2 - (b & 1)),
            itt: OTHER_TAG,
            cid: u16::from(a & 3),
            cmd_sn,
            ..LogoutRequest::default()
        };
        self.send(cid, request.encode(), &[]);
    }
}
