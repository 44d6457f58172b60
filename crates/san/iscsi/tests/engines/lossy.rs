//! Error recovery level 1 on a wire that loses, doubles and damages PDUs: whatever happens to one of them, at any place
//! and in either direction, every command is carried out once and ends with the right data.
//!
//! The initiator here is written for that: it asks for what is missing by SNACK, and sends what was not acknowledged
//! again. Ours has no recovery levels.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use iscsi::frame::{self, Digests, Received, Receiver};
use iscsi::negotiation::Offer;
use iscsi::pdu::{
    self, DataIn, DataOut, FINAL, Header, NO_TAG, NopIn, NopOut, Opcode, READ, ReadyToTransfer,
    Reject, RejectReason, ScsiResponse, Snack, SnackType, WRITE,
};
use iscsi::target::Config;

use crate::common::*;

const BOTH: Digests = Digests {
    header: true,
    data: true,
};

/// What happens to a PDU on its way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Lost,
    Doubled,
    /// A bit of its header flips, outside the lengths.
    Header,
    /// A bit of its data flips.
    Data,
}

const FAULTS: [Fault; 4] = [Fault::Lost, Fault::Doubled, Fault::Header, Fault::Data];

/// Bytes of one PDU.
type Bytes = Vec<u8>;

/// Cuts a stream into its PDUs, as bytes.
fn pdus(stream: &[u8]) -> Vec<Bytes> {
    let mut receiver = Receiver::new();
    receiver.configure(true, true, 0x00ff_ffff);
    let (mut input, mut from, mut all) = (stream, 0, Vec::new());
    while let Some(received) = receiver.next(&mut input).unwrap() {
        if matches!(received, Received::End { .. }) {
            let to = stream.len() - input.len();
            all.push(stream[from..to].to_vec());
            from = to;
        }
    }
    assert_eq!(from, stream.len(), "half a PDU");
    all
}

fn damage(mut bytes: Bytes, fault: Fault) -> Vec<Bytes> {
    match fault {
        Fault::Lost => vec![],
        Fault::Doubled => vec![bytes.clone(), bytes],
        Fault::Header => {
            bytes[20] ^= 0x10;
            vec![bytes]
        }
        Fault::Data => {
            if let Some(byte) = bytes.get_mut(52) {
                *byte ^= 4;
            }
            vec![bytes]
        }
    }
}

/// What the initiator knows of a command.
#[derive(Debug)]
struct Job {
    request: Bytes,
    cmd_sn: u32,
    /// What it writes.
    out: Arc<[u8]>,
    /// Bytes it reads.
    reads: usize,
    /// Data-In by DataSN: place and bytes.
    pieces: BTreeMap<u32, (usize, Vec<u8>)>,
    /// ExpDataSN of its response, once that is there.
    ended: Option<u32>,
    status: u8,
    stat_sn: u32,
}

impl Job {
    fn is_whole(&self) -> bool {
        let have = u32::try_from(self.pieces.len()).unwrap();
        self.ended
            .is_some_and(|sent| self.reads == 0 || have == sent)
    }

    fn data(&self) -> Vec<u8> {
        let mut data = vec![0; self.reads];
        for (at, bytes) in self.pieces.values() {
            data[*at..*at + bytes.len()].copy_from_slice(bytes);
        }
        data
    }
}

/// A session of an initiator that recovers, with the target's engine at the other end.
struct Lossy {
    raw: Raw,
    receiver: Receiver,
    jobs: BTreeMap<u32, Job>,
    /// Highest StatSN seen without a hole before it, and those behind one.
    exp_stat_sn: u32,
    beyond: Vec<u32>,
    exp_cmd_sn: u32,
    /// The PDU that something happens to: the target's if set, its number, and what.
    fault: Option<(bool, usize, Fault)>,
    passed: (usize, usize),
    to_target: Vec<Bytes>,
}

impl Lossy {
    fn new(fault: Option<(bool, usize, Fault)>) -> Self {
        let offer = Offer {
            error_recovery_level: 1,
            ..Offer::default()
        };
        let config = Config {
            offer,
            ..Config::default()
        };
        let keys = [
            ("ErrorRecoveryLevel", "1"),
            ("HeaderDigest", "CRC32C"),
            ("DataDigest", "CRC32C"),
            ("MaxBurstLength", "2048"),
            ("FirstBurstLength", "1024"),
            ("InitialR2T", "No"),
            ("ImmediateData", "Yes"),
        ];
        let mut raw = Raw::new(config, accept(iscsi::target::Authentication::None));
        let mut all = vec![NAMES[0], NAMES[1], ("MaxRecvDataSegmentLength", "1024")];
        all.extend(keys);
        let seen = raw.login(TO_FULL_FEATURE, &all);
        let stat_sn = pdu::LoginResponse::decode(&seen[0].header).stat_sn;
        raw.digests = BOTH;
        raw.service.disk = pattern(9, 1 << 16).to_vec();
        let mut receiver = Receiver::new();
        receiver.configure(true, true, 1024);
        receiver.tolerate_damage();
        Self {
            raw,
            receiver,
            jobs: BTreeMap::new(),
            exp_stat_sn: stat_sn + 1,
            beyond: Vec::new(),
            exp_cmd_sn: 1,
            fault,
            passed: (0, 0),
            to_target: Vec::new(),
        }
    }

    /// ExpStatSN to tell: a status is not acknowledged before all data is there.
    fn acknowledged(&self) -> u32 {
        let holes = |job: &&Job| job.ended.is_some() && !job.is_whole();
        let first = self.jobs.values().filter(holes).map(|job| job.stat_sn);
        first
            .min()
            .unwrap_or(self.exp_stat_sn)
            .min(self.exp_stat_sn)
    }

    fn put(&mut self, header: Header, data: &[u8]) -> Bytes {
        let mut wire = Wire::default();
        frame::send(header, data, BOTH, &mut wire);
        self.to_target.push(wire.0.clone());
        wire.0
    }

    fn write(&mut self, itt: u32, at: u32, out: &Arc<[u8]>) {
        let len = u32::try_from(out.len()).unwrap();
        let first = out.len().min(1024);
        let unsolicited = first > 512;
        let flags = if unsolicited { WRITE } else { FINAL | WRITE };
        let mut request = self.raw.command(itt, flags, len, 0x2a);
        request.cdb[2..6].copy_from_slice(&at.to_be_bytes());
        request.exp_stat_sn = self.acknowledged();
        let cmd_sn = request.cmd_sn;
        let bytes = self.put(request.encode(), &out[..first.min(512)]);
        self.job(itt, cmd_sn, bytes, Arc::clone(out), 0);
        if unsolicited {
            self.data(itt, NO_TAG, &out[512..first], 512);
        }
    }

    /// A sequence of Data-Out PDUs of 512 bytes each.
    fn data(&mut self, itt: u32, ttt: u32, bytes: &[u8], at: usize) {
        let count = bytes.len().div_ceil(512);
        for (n, piece) in bytes.chunks(512).enumerate() {
            let pdu = DataOut {
                flags: if n + 1 == count { FINAL } else { 0 },
                itt,
                ttt,
                exp_stat_sn: self.acknowledged(),
                data_sn: u32::try_from(n).unwrap(),
                buffer_offset: u32::try_from(at + n * 512).unwrap(),
                ..DataOut::default()
            };
            self.put(pdu.encode(), piece);
        }
    }

    fn read(&mut self, itt: u32, at: u32, len: u32) {
        let mut request = self.raw.command(itt, FINAL | READ, len, 0x28);
        request.cdb[2..6].copy_from_slice(&at.to_be_bytes());
        request.exp_stat_sn = self.acknowledged();
        let cmd_sn = request.cmd_sn;
        let bytes = self.put(request.encode(), &[]);
        self.job(itt, cmd_sn, bytes, Arc::from([]), len as usize);
    }

    fn job(&mut self, itt: u32, cmd_sn: u32, request: Bytes, out: Arc<[u8]>, reads: usize) {
        let job = Job {
            request,
            cmd_sn,
            out,
            reads,
            pieces: BTreeMap::new(),
            ended: None,
            status: 0xff,
            stat_sn: 0,
        };
        self.jobs.insert(itt, job);
    }

    /// What becomes of a PDU.
    fn pass(&mut self, by_target: bool, bytes: Bytes) -> Vec<Bytes> {
        let passed = if by_target {
            &mut self.passed.1
        } else {
            &mut self.passed.0
        };
        let number = *passed;
        *passed += 1;
        match self.fault {
            Some((way, place, fault)) if way == by_target && place == number => {
                damage(bytes, fault)
            }
            _ => vec![bytes],
        }
    }

    /// Carries PDUs to and fro until both sides are quiet.
    fn settle(&mut self) {
        while !self.to_target.is_empty() {
            let mut answers = Wire::default();
            for bytes in std::mem::take(&mut self.to_target) {
                for bytes in self.pass(false, bytes) {
                    self.feed(&bytes, &mut answers);
                }
            }
            self.hear(&answers.0);
        }
    }

    fn feed(&mut self, mut input: &[u8], out: &mut Wire) {
        let raw = &mut self.raw;
        while let Some(event) = raw.target.next(raw.now, &mut input, out).unwrap() {
            raw.service.event(&mut raw.target, event, out);
        }
    }

    fn hear(&mut self, answers: &[u8]) {
        let mut stream = Vec::new();
        for bytes in pdus(answers) {
            stream.extend(self.pass(true, bytes).concat());
        }
        let mut input = stream.as_slice();
        let mut data = Vec::new();
        while let Some(received) = self.receiver.next(&mut input).unwrap() {
            match received {
                Received::Header => data.clear(),
                Received::Data { bytes, .. } => data.extend_from_slice(bytes),
                Received::End { intact } if intact && !self.receiver.damaged() => {
                    let header = self.receiver.header();
                    self.take(header, &data);
                }
                Received::End { .. } => {}
            }
        }
    }

    /// A StatSN has come; whether for the first time.
    fn status(&mut self, stat_sn: u32) -> bool {
        if stat_sn < self.exp_stat_sn || self.beyond.contains(&stat_sn) {
            return false;
        }
        self.beyond.push(stat_sn);
        while let Some(place) = self.beyond.iter().position(|it| *it == self.exp_stat_sn) {
            self.beyond.swap_remove(place);
            self.exp_stat_sn += 1;
        }
        true
    }

    fn take(&mut self, header: Header, data: &[u8]) {
        let numbers = NopIn::decode(&header);
        self.exp_cmd_sn = self.exp_cmd_sn.max(numbers.exp_cmd_sn);
        match header.opcode().unwrap() {
            Opcode::DataIn => {
                let pdu = DataIn::decode(&header);
                assert_eq!(pdu.flags & pdu::STATUS, 0, "status comes by itself");
                let job = self.jobs.get_mut(&pdu.itt).unwrap();
                let piece = (pdu.buffer_offset as usize, data.to_vec());
                let before = job.pieces.insert(pdu.data_sn, piece.clone());
                assert!(before.is_none_or(|it| it == piece), "an exact replica");
            }
            Opcode::ReadyToTransfer => {
                let pdu = ReadyToTransfer::decode(&header);
                let out = Arc::clone(&self.jobs[&pdu.itt].out);
                let from = pdu.buffer_offset as usize;
                let to = from + pdu.desired_len as usize;
                self.data(pdu.itt, pdu.ttt, &out[from..to], from);
            }
            Opcode::ScsiResponse => {
                let pdu = ScsiResponse::decode(&header);
                let news = self.status(pdu.stat_sn);
                let job = self.jobs.get_mut(&pdu.itt).unwrap();
                assert!(news || job.ended.is_some());
                job.ended = Some(pdu.exp_data_sn);
                job.status = pdu.status;
                job.stat_sn = pdu.stat_sn;
            }
            Opcode::Reject => {
                let pdu = Reject::decode(&header);
                self.status(pdu.stat_sn);
                assert_eq!(
                    RejectReason::from_wire(pdu.reason),
                    Some(RejectReason::DataDigest)
                );
            }
            Opcode::NopIn if numbers.itt == NO_TAG => {}
            other => panic!("{other:?}"),
        }
    }

    fn snack(&mut self, kind: SnackType, itt: u32, begin: u32, run_length: u32) {
        let snack = Snack {
            flags: FINAL | kind.to_wire(),
            itt,
            ttt: NO_TAG,
            exp_stat_sn: self.acknowledged(),
            beg_run: begin,
            run_length,
            ..Snack::default()
        };
        self.put(snack.encode(), &[]);
    }

    /// Nothing comes any more: asks for what is missing.
    fn recover(&mut self) {
        // Requests that the target has not acknowledged come again as they were.
        let lost: Vec<Bytes> = self
            .jobs
            .values()
            .filter(|job| job.cmd_sn >= self.exp_cmd_sn)
            .map(|job| job.request.clone())
            .collect();
        self.to_target.extend(lost);
        if let Some(last) = self.beyond.iter().max().copied() {
            let begin = self.exp_stat_sn;
            for stat_sn in begin..last {
                if !self.beyond.contains(&stat_sn) {
                    self.snack(SnackType::Status, NO_TAG, stat_sn, 1);
                }
            }
        } else {
            // Of a lost last status nothing tells but that there is more to come.
            self.snack(SnackType::Status, NO_TAG, 0, 0);
        }
        let holes: Vec<(u32, u32)> = self
            .jobs
            .iter()
            .filter_map(|(itt, job)| Some((*itt, job, job.ended?)))
            .filter(|(_, job, _)| job.reads > 0)
            .flat_map(|(itt, job, sent)| {
                let missing = (0..sent).filter(|sn| !job.pieces.contains_key(sn));
                missing.map(|sn| (itt, sn)).collect::<Vec<_>>()
            })
            .collect();
        for (itt, data_sn) in holes {
            self.snack(SnackType::Data, itt, data_sn, 1);
        }
        // R2Ts that got lost.
        let open = |job: &Job| job.ended.is_none() && !job.out.is_empty();
        let open: Vec<u32> = self
            .jobs
            .iter()
            .filter(|(_, job)| open(job) && job.cmd_sn < self.exp_cmd_sn)
            .map(|(itt, _)| *itt)
            .collect();
        for itt in open {
            self.snack(SnackType::Data, itt, 0, 0);
        }
        self.settle();
    }

    /// The target looks at its clocks; some time has passed.
    fn later(&mut self) {
        self.raw.now += Duration::from_secs(6);
        let mut out = Wire::default();
        self.raw.target.tick(self.raw.now, &mut out).unwrap();
        self.feed(&[], &mut out);
        self.hear(&out.0);
        self.settle();
    }

    /// Runs a few commands to their end, whatever it takes; gives how many PDUs went each way.
    fn run(mut self) -> (usize, usize) {
        let before = self.raw.service.disk.clone();
        let written = [pattern(1, 5000), pattern(2, 400), pattern(3, 900)];
        self.write(1, 0, &written[0]);
        self.read(2, 8192, 5000);
        self.write(3, 16384, &written[1]);
        self.read(4, 20000, 100);
        self.write(5, 24576, &written[2]);
        self.settle();
        let mut rounds = 0;
        while !self.jobs.values().all(Job::is_whole) {
            rounds += 1;
            assert!(rounds < 12, "{:?} {:?}", self.fault, self.jobs);
            self.recover();
            self.later();
        }
        for (itt, job) in &self.jobs {
            assert_eq!(job.status, 0, "{:?}: command {itt}", self.fault);
        }
        let disk = &self.raw.service.disk;
        assert_eq!(disk[..5000], written[0][..]);
        assert_eq!(disk[16384..16784], written[1][..]);
        assert_eq!(disk[24576..25476], written[2][..]);
        assert_eq!(self.jobs[&2].data(), before[8192..13192]);
        assert_eq!(self.jobs[&4].data(), before[20000..20100]);
        assert_eq!(
            self.raw.service.begun,
            [1, 2, 3, 4, 5],
            "in order, and once"
        );
        // What is acknowledged is not kept.
        let ping = NopOut {
            immediate: true,
            flags: FINAL,
            itt: NO_TAG,
            ttt: NO_TAG,
            cmd_sn: self.raw.cmd_sn,
            exp_stat_sn: self.acknowledged(),
            ..NopOut::default()
        };
        self.fault = None;
        self.put(ping.encode(), &[]);
        self.settle();
        assert_eq!(self.raw.target.kept_bytes(), 0);
        assert_eq!(self.raw.target.tasks(), 0);
        self.passed
    }
}

#[test]
fn whatever_happens_to_a_pdu() {
    let (from_initiator, from_target) = Lossy::new(None).run();
    assert!(from_initiator > 15 && from_target > 10);
    for fault in FAULTS {
        for place in 0..from_initiator {
            Lossy::new(Some((false, place, fault))).run();
        }
        for place in 0..from_target {
            Lossy::new(Some((true, place, fault))).run();
        }
    }
}
