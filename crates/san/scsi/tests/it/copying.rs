//! Copies between LUNs: EXTENDED COPY, tokens, and what is told of them.

use std::sync::Arc;
use std::time::Duration;

use proptest::prelude::*;
use scsi::copy::{Answer, Ask};
use scsi::sense::{Code, Key};
use scsi::{Command, Kind, Medium, Nexus, NexusState, Response, Resume, Status, Step, Task, Unit};

use crate::errands::serve;
use crate::harness::{Host, Outcome, a, b, block, inquiry, reserve_out, sixteen, ten};

use tokens::{populate_list, write_list};

mod tokens;

const UNREACHABLE: Code = Code(0x0804);
const DEVICE_FAILURE: Code = Code(0x0d01);
const NOT_REACHABLE: Code = Code(0x0d02);
const REVOKED: Code = Code(0x2306);
const UNKNOWN: Code = Code(0x2304);

/// Happens before the so-manieth errand.
type Hook = Box<dyn FnMut(&mut Vec<Host>, usize)>;

/// LUNs in the map of everybody.
struct Array {
    luns: Vec<Host>,
    /// Copies take long from this errand on.
    late_from: usize,
    hook: Hook,
    errands: usize,
}

impl Array {
    fn new(luns: Vec<Host>) -> Self {
        let mut luns = luns;
        for (number, lun) in luns.iter_mut().enumerate() {
            let identity = Arc::make_mut(&mut lun.unit.identity);
            identity.naa[15] = number as u8;
            identity.serial = format!("SERIAL{number}");
        }
        Self {
            luns,
            late_from: usize::MAX,
            hook: Box::new(|_, _| {}),
            errands: 0,
        }
    }

    /// Two thin disks of 512-byte blocks.
    fn thin(blocks: u64) -> Self {
        Self::new(vec![Host::disk(blocks), Host::disk(blocks)])
    }

    fn run(&mut self, who: &Nexus, lun: usize, cdb: &[u8], data: &[u8]) -> Outcome {
        let command = Command {
            cdb,
            nexus: who,
            read_only: self.luns[lun].read_only,
            data_out_len: data.len() as u32,
            data_in_len: u32::MAX,
            luns: &[0, 1],
        };
        let mut carried = Vec::new();
        let host = &mut self.luns[lun];
        let state = host.states.entry(who.clone()).or_default();
        let (mut task, mut step) = Task::begin(&command, &host.unit, state);
        for _ in 0..20_000 {
            step = match step {
                Step::Receive { len } => {
                    let data = Resume::DataOut(&data[..len as usize]);
                    task.resume(data, &self.luns[lun].unit, who)
                }
                Step::Change(change) => {
                    if let scsi::Change::Token(rod) = &change {
                        rod.seal(&self.luns[lun].unit, &[7; 32]);
                    }
                    let result = self.luns[lun].change(who, &change);
                    task.resume(Resume::Changed(result), &self.luns[lun].unit, who)
                }
                Step::Copy(ask) => {
                    if matches!(ask, Ask::Run(_)) {
                        self.errands += 1;
                        (self.hook)(&mut self.luns, self.errands);
                    }
                    let served = serve(&mut self.luns, who, &ask, &mut carried);
                    let answer = served.answer(self.errands >= self.late_from);
                    task.resume(Resume::Copy(answer), &self.luns[lun].unit, who)
                }
                Step::Done(response) => return self.luns[lun].finish(response, &[]),
                other @ (Step::Disk(_) | Step::Wait) => {
                    panic!("a copy has no disk of its own: {other:?}")
                }
            };
        }
        panic!("the copy does not end");
    }

    fn copy(&mut self, who: &Nexus, lun: usize, list: &[u8]) -> Outcome {
        let cdb = out(0x00, 0, list.len());
        self.run(who, lun, &cdb, list)
    }

    fn fill(&mut self, lun: usize, lba: usize, blocks: usize, seed: u8) -> Vec<u8> {
        let host = &mut self.luns[lun];
        let size = host.size();
        let bytes: Vec<u8> = (0..blocks * size)
            .map(|i| seed.wrapping_add((i / size) as u8).max(1))
            .collect();
        host.bytes[lba * size..][..bytes.len()].copy_from_slice(&bytes);
        host.mapped[lba..lba + blocks].fill(true);
        bytes
    }

    fn blocks(&self, lun: usize, lba: usize, blocks: usize) -> &[u8] {
        let size = self.luns[lun].size();
        &self.luns[lun].bytes[lba * size..(lba + blocks) * size]
    }
}

/// THIRD-PARTY COPY OUT.
fn out(action: u8, identifier: u32, len: usize) -> [u8; 16] {
    let mut cdb = sixteen(0x83, action, 0, len as u32);
    cdb[6..10].copy_from_slice(&identifier.to_be_bytes());
    cdb
}

/// An identification descriptor CSCD descriptor of a unit.
fn cscd(unit: &Unit) -> Vec<u8> {
    let mut out = vec![0xe4, 0, 0, 0, 1, 3, 0, 16];
    out.extend_from_slice(&unit.identity.naa);
    out.resize(28, 0);
    out.extend_from_slice(&unit.block_size.to_be_bytes());
    out
}

/// A segment of blocks.
fn segment(from: (u16, u64), to: (u16, u64), blocks: u16) -> Vec<u8> {
    let mut out = vec![2, 0, 0, 0x18];
    out.extend_from_slice(&from.0.to_be_bytes());
    out.extend_from_slice(&to.0.to_be_bytes());
    out.extend_from_slice(&[0, 0]);
    out.extend_from_slice(&blocks.to_be_bytes());
    out.extend_from_slice(&from.1.to_be_bytes());
    out.extend_from_slice(&to.1.to_be_bytes());
    out
}

fn list(identifier: u8, devices: &[Vec<u8>], segments: &[Vec<u8>]) -> Vec<u8> {
    let (devices, segments) = (devices.concat(), segments.concat());
    let mut out = vec![identifier, 0];
    out.extend_from_slice(&(devices.len() as u16).to_be_bytes());
    out.extend_from_slice(&[0; 4]);
    out.extend_from_slice(&(segments.len() as u32).to_be_bytes());
    out.extend_from_slice(&[0; 4]);
    [out, devices, segments].concat()
}

/// The same list with a long identifier.
fn lengthened(list: &[u8]) -> Vec<u8> {
    let mut long = vec![0; 48];
    (long[0], long[3], long[16], long[23]) = (1, 0x20, 0xff, list[0]);
    long[42..44].copy_from_slice(&list[2..4]);
    long[44..46].copy_from_slice(&list[10..12]);
    [long, list[16..].to_vec()].concat()
}

impl Array {
    /// A list that names all LUNs in their order.
    fn listed(&self, identifier: u8, segments: &[Vec<u8>]) -> Vec<u8> {
        let devices: Vec<_> = self.luns.iter().map(|lun| cscd(&lun.unit)).collect();
        list(identifier, &devices, segments)
    }
}

/// Segment number and byte that the sense data point to.
fn place(outcome: Outcome, code: Code) -> (u16, u16) {
    let sense = outcome.check(Key::CopyAborted, code);
    let segment = sense.segment.unwrap();
    (segment.number, segment.byte)
}

#[test]
fn blocks_go_from_lun_to_lun() {
    for (short, name) in [(true, "LID1"), (false, "LID4")] {
        let mut array = Array::thin(400);
        let data = array.fill(0, 10, 100, 1);
        let segments = [segment((0, 10), (1, 200), 60), segment((0, 70), (1, 5), 40)];
        let mut list = array.listed(9, &segments);
        if !short {
            list = lengthened(&list);
        }
        let cdb = out(u8::from(!short), 0, list.len());
        array.run(&a(), 1, &cdb, &list).good();
        assert_eq!(array.blocks(1, 200, 60), &data[..60 * 512], "{name}");
        assert_eq!(array.blocks(1, 5, 40), &data[60 * 512..], "{name}");
        assert!(array.blocks(1, 45, 155).iter().all(|b| *b == 0), "{name}");
    }
}

#[test]
fn nothing_to_copy_is_no_error() {
    let mut array = Array::thin(100);
    array.copy(&a(), 0, &[]).good();
    let list = array.listed(1, &[segment((0, 0), (1, 0), 0)]);
    array.copy(&a(), 0, &list).good();
    let list = array.listed(1, &[]);
    array.copy(&a(), 0, &list).good();
    assert_eq!(array.errands, 0);
}

#[test]
fn holes_stay_holes() {
    let mut array = Array::thin(2000);
    array.fill(0, 0, 300, 1);
    array.fill(0, 1000, 10, 9);
    array.fill(1, 0, 2000, 0x80);
    let list = array.listed(1, &[segment((0, 0), (1, 0), 1500)]);
    array.copy(&a(), 0, &list).good();
    assert_eq!(array.blocks(0, 0, 1500), array.blocks(1, 0, 1500));
    let mapped = &array.luns[1].mapped;
    assert!(mapped[..300].iter().all(|m| *m));
    // What is shorter than 64 KiB is copied with its neighbours.
    assert!(!mapped[500..1000].iter().any(|m| *m));
    assert!(!mapped[1200..1500].iter().any(|m| *m));
    assert!(mapped[1500..].iter().all(|m| *m), "behind the segment");
    // Where the destination has all its space they are zeros.
    let mut array = Array::new(vec![
        Host::disk(2000),
        Host::with(Kind::Disk, 512, 2000, false),
    ]);
    array.fill(1, 0, 2000, 0x80);
    let list = array.listed(1, &[segment((0, 0), (1, 0), 1500)]);
    array.copy(&a(), 0, &list).good();
    assert!(array.blocks(1, 0, 1500).iter().all(|b| *b == 0));
    assert!(array.luns[1].mapped.iter().all(|m| *m));
}

#[test]
fn overlapping_ranges_of_one_lun_come_out_whole() {
    // Longer than a piece: both directions have to take care.
    const BLOCKS: u64 = 40_000;
    for (from, to) in [(0u64, 700u64), (700, 0), (0, 0), (5000, 5001), (5001, 5000)] {
        let mut array = Array::new(vec![Host::disk(BLOCKS)]);
        array.fill(0, 0, BLOCKS as usize, 3);
        let before = array.luns[0].bytes.clone();
        let list = array.listed(1, &[segment((0, from), (0, to), 30_000)]);
        array.copy(&a(), 0, &list).good();
        let (from, len) = (from as usize * 512, 30_000 * 512);
        let copied = array.blocks(0, to as usize, 30_000);
        assert!(copied == &before[from..from + len], "{from} to {to}");
    }
}

#[test]
fn blocks_of_other_sizes() {
    let make = || {
        Array::new(vec![
            Host::disk(800),
            Host::with(Kind::Disk, 4096, 100, true),
        ])
    };
    let mut array = make();
    let data = array.fill(0, 16, 64, 1);
    let list = array.listed(1, &[segment((0, 16), (1, 5), 64)]);
    array.copy(&a(), 0, &list).good();
    assert_eq!(array.blocks(1, 5, 8), data);
    // Back again, counted in blocks of the destination.
    let mut back = segment((1, 5), (0, 500), 64);
    back[1] = 2;
    let list = array.listed(1, &[back]);
    array.copy(&a(), 0, &list).good();
    assert_eq!(array.blocks(0, 500, 64), data);
    // Half a block is too little, unless the rest may be filled up.
    let mut array = make();
    array.fill(0, 0, 12, 1);
    array.fill(1, 0, 3, 0x80);
    let mut list = array.listed(1, &[segment((0, 0), (1, 0), 12)]);
    let place_of = place(array.copy(&a(), 0, &list), Code(0x260a));
    assert_eq!(place_of, (0, 0));
    list[16 + 32 + 28] |= 0x04;
    array.copy(&a(), 0, &list).good();
    let expected = [array.blocks(0, 0, 12).to_vec(), vec![0; 2048]].concat();
    assert_eq!(array.blocks(1, 0, 2), expected);
    assert!(array.blocks(1, 2, 1).iter().all(|b| *b != 0));
}

/// CVE-2020-28374, CVE-2021-3139: a copy reached LUNs that its initiator had no right to. Here a LUN that is not in the
/// initiator's own map is as good as none, whichever side it is on.
#[test]
fn cve_2020_28374_a_copy_reaches_only_the_initiators_own_luns() {
    let mut array = Array::thin(100);
    array.fill(0, 0, 100, 1);
    let mut foreign = Host::disk(100);
    Arc::make_mut(&mut foreign.unit.identity).naa[15] = 9;
    let devices = [cscd(&array.luns[0].unit), cscd(&foreign.unit)];
    for (from, to, byte) in [(0, 1, 6), (1, 0, 4)] {
        let before = array.luns[0].bytes.clone();
        let list = list(1, &devices, &[segment((from, 0), (to, 50), 10)]);
        let outcome = array.copy(&a(), 0, &list);
        assert_eq!(place(outcome, UNREACHABLE), (0, byte));
        assert!(array.luns[0].bytes == before);
        assert_eq!(array.errands, 0);
    }
}

#[test]
fn cve_2021_3139_a_lun_that_leaves_the_map_is_not_copied_any_more() {
    let mut array = Array::thin(60_000);
    array.fill(0, 0, 40_000, 1);
    // After the first piece the second LUN is somebody else's.
    array.hook = Box::new(|luns, errand| {
        if errand == 4 {
            Arc::make_mut(&mut luns[1].unit.identity).naa[15] = 9;
        }
    });
    let list = array.listed(1, &[segment((0, 0), (1, 0), 40_000)]);
    let outcome = array.copy(&a(), 0, &list);
    assert_eq!(place(outcome, UNREACHABLE), (0, 6));
    assert!(array.blocks(1, 8192, 40_000 - 8192).iter().all(|b| *b == 0));
}

#[test]
fn errors_say_which_segment_and_which_side() {
    let mut array = Array::thin(100);
    array.fill(0, 0, 100, 1);
    let good = segment((0, 0), (1, 0), 10);
    let two = |second| [good.clone(), second];
    for (segments, code, byte) in [
        (two(segment((0, 0), (7, 0), 1)), UNREACHABLE, 6),
        (two(segment((7, 0), (0, 0), 1)), UNREACHABLE, 4),
        (two(segment((0, 91), (1, 0), 10)), NOT_REACHABLE, 12),
        (two(segment((0, 0), (1, 91), 10)), NOT_REACHABLE, 20),
        (two(segment((0, u64::MAX), (1, 0), 10)), NOT_REACHABLE, 12),
    ] {
        let list = array.listed(1, &segments);
        assert_eq!(place(array.copy(&a(), 0, &list), code), (1, byte));
        // What came before it is done.
        assert_eq!(array.blocks(1, 0, 10), array.blocks(0, 0, 10));
    }
    let list = array.listed(1, &[good.clone(), good]);
    for (lun, byte) in [(0, 4), (1, 6)] {
        array.hook = Box::new(move |luns, errand| {
            if errand % 6 == if lun == 0 { 5 } else { 0 } {
                luns[lun].fail = Some(scsi::Fault::Medium { lba: 3 });
            }
        });
        array.errands = 0;
        let outcome = array.copy(&a(), 0, &list);
        assert_eq!(place(outcome, DEVICE_FAILURE), (1, byte));
    }
}

#[test]
fn a_segment_has_a_bounded_length() {
    let mut array = Array::thin(100);
    let most = scsi::limits::COPY_SEGMENT_BYTES;
    // The longest is refused only because the LUNs are shorter.
    for (bytes, code) in [(most, NOT_REACHABLE), (most + 512, Code::INVALID_PARAMETER)] {
        let mut segment = vec![0x0a, 0, 0, 0x1c, 0, 0, 0, 1];
        segment.extend_from_slice(&bytes.to_be_bytes());
        segment.resize(32, 0);
        let list = array.listed(1, &[segment]);
        assert_eq!(array.copy(&a(), 0, &list).sense().code, code);
    }
}

#[test]
fn sense_data_carry_the_segment_in_both_formats() {
    let mut array = Array::thin(100);
    array.luns[1].unit.read_only = true;
    array.fill(0, 0, 100, 1);
    let list = array.listed(1, &[segment((0, 0), (1, 0), 0), segment((0, 0), (1, 0), 4)]);
    let fixed = array.copy(&a(), 0, &list).sense().to_bytes();
    assert_eq!(fixed[2], 0x0a);
    assert_eq!(fixed[8..14], [0, 0, 0, 1, 0x0d, 0x01]);
    assert_eq!(fixed[15..18], [0xa0, 0, 6]);
    array.luns[0].unit.mode.descriptor_sense = true;
    let long = array.copy(&a(), 0, &list).sense().to_bytes();
    assert_eq!(long[1..4], [0x0a, 0x0d, 0x01]);
    assert_eq!(long[8..20], [1, 10, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]);
    assert_eq!(long[20..28], [2, 6, 0, 0, 0xa0, 0, 6, 0]);
    // The destination's own answer: DATA PROTECT, WRITE PROTECTED.
    assert_eq!(long[28..32], [0x0c, 20, 2, 0x02]);
    assert_eq!((long[32 + 2], long[32 + 12]), (0x07, 0x27));
    assert_eq!(usize::from(long[7]), long.len() - 8);
}

/// Prepares something at the two LUNs.
type Setup = fn(&mut Array);

#[test]
fn the_checks_of_a_lun_hold_for_copies() {
    fn reserved(array: &mut Array, lun: usize, kind: u8) {
        for (cdb, list) in [reserve_out(0, 0, 0, 1, 0), reserve_out(1, kind, 1, 0, 0)] {
            array.luns[lun].out(&b(), &cdb, &list).good();
        }
    }
    let cases: [(&str, Setup, u16); 9] = [
        ("reserved for writing", |it| reserved(it, 1, 1), 6),
        ("reserved for all", |it| reserved(it, 0, 3), 4),
        (
            "read-only for this initiator",
            |it| it.luns[1].read_only = true,
            6,
        ),
        ("read-only", |it| it.luns[1].unit.read_only = true, 6),
        (
            "write protected",
            |it| it.luns[1].unit.mode.write_protect = true,
            6,
        ),
        ("ejected", |it| it.luns[0].unit.medium = Medium::Ejected, 4),
        ("stuck", |it| it.luns[1].unit.medium = Medium::Stuck, 6),
        (
            "another medium, of which the nexus has not heard",
            |it| {
                it.luns[0]
                    .states
                    .entry(a())
                    .or_default()
                    .establish(scsi::Attention::MediumChanged)
            },
            4,
        ),
        (
            "lost writes, of which the nexus has not heard",
            |it| {
                let lost = scsi::Sense::new(Key::MediumError, Code::WRITE_ERROR);
                it.luns[0]
                    .states
                    .entry(a())
                    .or_default()
                    .establish_deferred(lost);
            },
            4,
        ),
    ];
    for (name, setup, byte) in cases {
        // The command goes to a third LUN, that is neither source nor destination.
        let mut array = Array::new((0..3).map(|_| Host::disk(100)).collect());
        array.fill(0, 0, 50, 1);
        setup(&mut array);
        let list = array.listed(1, &[segment((0, 0), (1, 0), 10)]);
        let outcome = array.copy(&a(), 2, &list);
        let segment = outcome.sense().segment.unwrap();
        assert_eq!(
            (outcome.sense().key, segment.byte),
            (Key::CopyAborted, byte),
            "{name}"
        );
        assert!(array.blocks(1, 0, 100).iter().all(|b| *b == 0), "{name}");
    }
}

#[test]
fn who_loses_the_reservation_half_way_copies_no_further() {
    let mut array = Array::thin(60_000);
    array.fill(0, 0, 40_000, 1);
    array.hook = Box::new(|luns, errand| {
        if errand == 4 {
            for (cdb, list) in [reserve_out(0, 0, 0, 1, 0), reserve_out(1, 1, 1, 0, 0)] {
                luns[0].out(&b(), &cdb, &list).good();
            }
        }
    });
    let list = array.listed(1, &[segment((0, 0), (1, 0), 40_000)]);
    // The command itself was sent to the LUN that is reserved now.
    array.copy(&a(), 0, &list).conflict();
    assert_eq!(array.errands, 4);
}

#[test]
fn a_lun_that_is_too_busy_is_asked_again() {
    let mut array = Array::thin(100);
    let data = array.fill(0, 0, 50, 1);
    array.hook = Box::new(|luns, errand| {
        if errand < 20 {
            luns[errand % 2].fail = Some(scsi::Fault::Busy);
        }
    });
    let list = array.listed(1, &[segment((0, 0), (1, 0), 50)]);
    array.copy(&a(), 0, &list).good();
    assert_eq!(array.blocks(1, 0, 50), data);
    array.hook = Box::new(|luns, _| luns[0].fail = Some(scsi::Fault::Busy));
    assert_eq!(place(array.copy(&a(), 0, &list), DEVICE_FAILURE), (0, 4));
}

#[test]
fn lists_that_are_wrong_are_refused_before_anything_is_copied() {
    let mut array = Array::thin(100);
    let one = [segment((0, 0), (1, 0), 1)];
    let good = array.listed(1, &one);
    let many = |devices: usize, segments: usize| {
        let unit = Host::disk(1).unit;
        list(
            1,
            &vec![cscd(&unit); devices],
            &vec![one[0].clone(); segments],
        )
    };
    let with = |at: usize, value: u8| {
        let mut list = good.clone();
        list[at] = value;
        list
    };
    let cases: [(&str, Vec<u8>, u16); 13] = [
        ("a cut LUN", good[..16 + 31].to_vec(), 0x1a00),
        ("a cut segment", good[..good.len() - 1].to_vec(), 0x1a00),
        ("a cut header", good[..15].to_vec(), 0x1a00),
        ("65 LUNs", many(65, 1), 0x2606),
        ("257 segments", many(1, 257), 0x2608),
        ("too much of both", many(65, 400), 0x1a00),
        ("a Fibre Channel name", with(16, 0xe0), 0x2607),
        ("stream to stream", with(80, 0x03), 0x2609),
        ("a segment of another length", with(83, 0x14), 0x2600),
        ("half a LUN", with(3, 48), 0x1a00),
        ("inline data", with(15, 1), 0x260b),
        ("no identifier, and one", with(1, 0x18), 0x2600),
        ("lengths beyond everything", with(8, 0xff), 0x1a00),
    ];
    for (name, list, code) in cases {
        let outcome = array.copy(&a(), 0, &list);
        assert_eq!(outcome.sense().code, Code(code), "{name}");
        assert_eq!(outcome.sense().key, Key::IllegalRequest, "{name}");
    }
    assert_eq!(array.errands, 0);
    // Less data than the CDB says.
    let cdb = out(0, 0, good.len());
    array
        .run(&a(), 0, &cdb, &good[..40])
        .illegal(Code::LIST_LENGTH);
    array.copy(&a(), 0, &good).good();
}

#[test]
fn spc_3_had_more_to_refuse() {
    let mut array = Array::thin(100);
    let mut reserved = array.listed(1, &[segment((0, 0), (1, 0), 1)]);
    reserved[17] = 0xc0;
    let mut null = reserved.clone();
    null[17] = 0x20;
    for list in [&reserved, &null] {
        array.copy(&a(), 0, list).good();
    }
    Arc::make_mut(&mut array.luns[0].unit.identity).spc3 = true;
    array
        .copy(&a(), 0, &reserved)
        .illegal(Code::INVALID_PARAMETER);
    assert_eq!(place(array.copy(&a(), 0, &null), UNREACHABLE), (0, 4));
}

/// THIRD-PARTY COPY IN; `short`: with a list identifier of one byte.
fn ask(action: u8, identifier: u32, short: bool, allocation: u32) -> [u8; 16] {
    let mut cdb = sixteen(0x84, action, 0, allocation);
    if short {
        cdb[2] = identifier as u8;
    } else {
        cdb[2..6].copy_from_slice(&identifier.to_be_bytes());
    }
    cdb
}

#[test]
fn results_are_told_by_list_identifier() {
    let mut array = Array::thin(100);
    array.fill(0, 0, 100, 1);
    let status = ask(0, 5, true, 100);
    array
        .run(&a(), 0, &status, &[])
        .illegal(Code::INVALID_FIELD);
    let segments = [segment((0, 0), (1, 0), 10), segment((0, 0), (1, 95), 10)];
    let list = array.listed(5, &segments);
    let sense = array.copy(&a(), 0, &list).sense().to_bytes();
    let data = array.run(&a(), 0, &status, &[]).good();
    assert_eq!(data, [0, 0, 0, 8, 2, 0, 1, 0, 0, 0, 0x14, 0]);
    // Another nexus, and another LUN, know nothing of it.
    array
        .run(&b(), 0, &status, &[])
        .illegal(Code::INVALID_FIELD);
    array
        .run(&a(), 1, &status, &[])
        .illegal(Code::INVALID_FIELD);
    // The same by a long identifier.
    let data = array.run(&a(), 0, &ask(5, 5, false, 100), &[]).good();
    assert_eq!(data[..8], [0, 0, 0, 46, 0, 2, 0, 1]);
    assert_eq!(data[12..16], [2, 18, 18, 0]);
    assert_eq!(data[16..26], [0, 0, 0, 0, 0, 0, 0x14, 0, 0, 1]);
    assert_eq!(data[32..], sense);
    // Nothing is held.
    assert_eq!(
        array.run(&a(), 0, &ask(1, 5, true, 100), &[]).good(),
        [0; 4]
    );
    let data = array.run(&a(), 0, &ask(6, 5, false, 100), &[]).good();
    assert_eq!((data.len(), &data[50..]), (54, &[0; 4][..]));
    // Details go when they were taken whole.
    let short = array.run(&a(), 0, &ask(4, 5, true, 60), &[]).good();
    let whole = array.run(&a(), 0, &ask(4, 5, true, 200), &[]).good();
    assert_eq!(short, whole[..60]);
    assert_eq!(whole[..4], [0, 0, 0, 74]);
    assert_eq!(whole[56..60], [2, 0, 0, 18]);
    assert_eq!(whole[60..], sense);
    array
        .run(&a(), 0, &status, &[])
        .illegal(Code::INVALID_FIELD);
    // A reset forgets.
    let list = array.listed(5, &[segment((0, 0), (1, 0), 10)]);
    array.copy(&a(), 0, &list).good();
    assert_eq!(array.run(&a(), 0, &status, &[]).good()[4], 1);
    assert_eq!(
        array.run(&a(), 0, &ask(4, 5, true, 200), &[]).good(),
        [0; 4]
    );
    let state = array.luns[0].states.get_mut(&a()).unwrap();
    state.establish(scsi::Attention::UnitReset);
    array.luns[0]
        .send(&a(), &[0; 6])
        .check(Key::UnitAttention, Code(0x2903));
    array
        .run(&a(), 0, &status, &[])
        .illegal(Code::INVALID_FIELD);
}

#[test]
fn only_so_many_results_are_kept() {
    let mut array = Array::thin(100);
    for identifier in 0..40 {
        let list = array.listed(identifier, &[segment((0, 0), (1, 0), 1)]);
        array.copy(&a(), 0, &list).good();
    }
    let mut known = |identifier| {
        let status = ask(0, identifier, true, 100);
        array.run(&a(), 0, &status, &[]).response.is_good()
    };
    let kept: Vec<_> = (0..40).filter(|it| known(*it)).collect();
    assert_eq!(kept, (8..40).collect::<Vec<_>>());
}

/// A copy is under way: its first errand is out.
fn begun(host: &mut Host, who: &Nexus, list: &[u8]) -> Result<Task, Response> {
    let cdb = out(0, 0, list.len());
    let command = Command {
        cdb: &cdb,
        nexus: who,
        read_only: false,
        data_out_len: list.len() as u32,
        data_in_len: 0,
        luns: &[0],
    };
    let state = host.states.entry(who.clone()).or_default();
    let (mut task, _) = Task::begin(&command, &host.unit, state);
    let step = task.resume(Resume::DataOut(list), &host.unit, who);
    let unit = Some(Arc::new(host.unit.clone()));
    let step = match step {
        Step::Copy(Ask::Find(devices)) => {
            let found = Answer::Found(vec![unit; devices.len()]);
            task.resume(Resume::Copy(found), &host.unit, who)
        }
        other => other,
    };
    match step {
        Step::Copy(Ask::Run(_)) => Ok(task),
        Step::Done(response) => Err(response),
        other => panic!("{other:?}"),
    }
}

#[test]
fn copies_that_run_can_be_asked_for_and_ended() {
    let mut host = Host::disk(1000);
    let list = |identifier| {
        let device = cscd(&Host::disk(1).unit);
        list(identifier, &[device], &[segment((0, 0), (0, 500), 100)])
    };
    let mut task = begun(&mut host, &a(), &list(1)).unwrap();
    assert_eq!(host.send(&a(), &ask(0, 1, true, 12)).good()[4], 0);
    let data = host.send(&a(), &ask(5, 1, false, 100)).good();
    assert_eq!((data[5], data[11] > 0), (0x11, true));
    host.send(&a(), &ask(4, 1, true, 12))
        .illegal(Code::INVALID_FIELD);
    // The identifier is taken; for another nexus it is free.
    let refused = begun(&mut host, &a(), &list(1)).err().unwrap();
    assert_eq!(refused.sense.unwrap().code, Code(0x0016));
    let other = begun(&mut host, &b(), &list(1)).unwrap();
    // COPY OPERATION ABORT.
    let mut abort = sixteen(0x83, 0x1c, 0, 0);
    abort[5] = 1;
    host.send(&a(), &abort).good();
    let answer = Response::good();
    let answer = Resume::Copy(Answer::Ran {
        response: &answer,
        late: false,
    });
    let Step::Done(response) = task.resume(answer, &host.unit, &a()) else {
        panic!("it goes on");
    };
    assert_eq!(response.sense.unwrap().code, Code(0x2f02));
    assert_eq!(host.send(&a(), &ask(0, 1, true, 12)).good()[4], 2);
    host.send(&a(), &abort).illegal(Code::INVALID_FIELD);
    // Ended by task management: nothing but its end is known.
    drop(other);
    assert_eq!(host.send(&b(), &ask(5, 1, false, 100)).good()[5], 0x60);
    // One nexus has so many at once.
    let running: Vec<_> = (2..18)
        .map(|it| begun(&mut host, &a(), &list(it)).unwrap())
        .collect();
    let refused = begun(&mut host, &a(), &list(18)).err().unwrap();
    assert_eq!(refused.status, Status::TaskSetFull);
    drop(running);
    begun(&mut host, &a(), &list(18)).unwrap();
}

#[test]
fn pages_tell_what_copies_may_ask_for() {
    let mut host = Host::disk(100);
    let page = host.send(&a(), &inquiry(Some(0x8f), 2048)).good();
    let mut rest = &page[4..];
    let mut found = Vec::new();
    while !rest.is_empty() {
        let kind = u16::from_be_bytes([rest[0], rest[1]]);
        let len = usize::from(u16::from_be_bytes([rest[2], rest[3]]));
        assert_eq!(len % 4, 0, "{kind:04x}");
        found.push((kind, rest[..len + 4].to_vec()));
        rest = &rest[len + 4..];
    }
    let kinds: Vec<_> = found.iter().map(|it| (it.0, it.1.len())).collect();
    let wanted = [
        (0x0000, 36),
        (0x0001, 24),
        (0x0004, 32),
        (0x0008, 8),
        (0x000c, 8),
        (0x0106, 96),
        (0x0108, 136),
        (0x8001, 36),
    ];
    assert_eq!(kinds, wanted);
    // Windows reads: 64 ranges, 600 and 60 seconds, no largest token, 64 MiB at a time.
    let limits = &found[0].1;
    assert_eq!(limits[10..20], [0, 64, 0, 0, 2, 0x58, 0, 0, 0, 60]);
    assert_eq!(
        limits[20..36],
        [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0]
    );
    let commands = &found[1].1;
    assert_eq!(commands[4..12], [16, 0x83, 5, 0, 1, 0x10, 0x11, 0x1c]);
    assert_eq!(commands[12..21], [0x84, 7, 0, 1, 3, 4, 5, 6, 7]);
    let operating = host.send(&a(), &ask(3, 0, true, 1024)).good();
    assert_eq!(operating[..4], [0, 0, 0, 43]);
    assert_eq!(operating[4..12], [1, 0, 0, 0, 0, 64, 1, 0]);
    assert_eq!(
        operating[36..47],
        [16, 9, 0, 0, 0, 0, 0, 3, 0x02, 0x0a, 0xe4]
    );
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, failure_persistence: None, ..ProptestConfig::default() })]

    /// Any segments between disks of any blocks and holes leave what copying by hand would.
    #[test]
    fn copies_are_what_a_naive_copy_would_make(
        shapes in prop::collection::vec((any::<bool>(), any::<bool>()), 2..4),
        data in prop::collection::vec((0..3usize, 0..2000usize, 1..900usize), 0..6),
        segments in prop::collection::vec((0..3u16, 0..2500u64, 0..3u16, 0..2500u64, 0..1500u16), 1..5),
    ) {
        let disk = |(large, thin): &(bool, bool)| {
            if *large {
                Host::with(Kind::Disk, 4096, 300, *thin)
            } else {
                Host::with(Kind::Disk, 512, 2400, *thin)
            }
        };
        let mut array = Array::new(shapes.iter().map(disk).collect());
        for (seed, (lun, lba, blocks)) in data.iter().enumerate() {
            let lun = lun % array.luns.len();
            let all = array.luns[lun].unit.blocks as usize;
            let lba = lba % all;
            array.fill(lun, lba, (*blocks).min(all - lba), seed as u8 * 40);
        }
        let mut model: Vec<Vec<u8>> = array.luns.iter().map(|lun| lun.bytes.clone()).collect();
        let size = |lun: u16| array.luns.get(usize::from(lun)).map(Host::size);
        let mut fails = false;
        for (from, from_lba, to, to_lba, blocks) in &segments {
            let (Some(source), Some(destination)) = (size(*from), size(*to)) else {
                fails = true;
                break;
            };
            let len = usize::from(*blocks) * source;
            let (start, end) = (*from_lba as usize * source, *to_lba as usize * destination);
            let fits = start + len <= model[usize::from(*from)].len()
                && end + len <= model[usize::from(*to)].len();
            if !fits || len % destination != 0 {
                fails = true;
                break;
            }
            let bytes = model[usize::from(*from)][start..start + len].to_vec();
            model[usize::from(*to)][end..end + len].copy_from_slice(&bytes);
        }
        let segments: Vec<_> = segments
            .iter()
            .map(|it| segment((it.0, it.1), (it.2, it.3), it.4))
            .collect();
        let list = array.listed(1, &segments);
        let outcome = array.copy(&a(), 0, &list);
        prop_assert_eq!(outcome.response.is_good(), !fails);
        for (lun, bytes) in array.luns.iter().zip(&model) {
            prop_assert!(lun.bytes == *bytes);
        }
    }

    /// Nothing outside the LUNs is touched, and every copy ends.
    #[test]
    fn lists_with_some_bytes_changed_do_no_harm(
        kind in 0..4,
        changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..6),
        spc3: bool,
    ) {
        let mut array = Array::thin(100);
        Arc::make_mut(&mut array.luns[0].unit.identity).spc3 = spc3;
        let segments = [segment((0, 5), (1, 0), 50), segment((1, 0), (0, 7), 60)];
        let (action, mut list) = match kind {
            0 => (0x00, array.listed(1, &segments)),
            1 => (0x01, lengthened(&array.listed(1, &segments))),
            2 => (0x10, populate_list(&[(0, 10), (20, 5)])),
            _ => {
                let token = array.token(&a(), 0, &[(0, 10), (20, 5)]);
                (0x11, write_list(&token, 1, &[(50, 10), (70, 3)]))
            }
        };
        for (place, byte) in changes {
            *place.get_mut(&mut list) = byte;
        }
        array.run(&a(), 0, &out(action, 1, list.len()), &list);
    }
}

#[test]
fn luns_go_by_vendor_and_serial_number_too() {
    let mut array = Array::thin(100);
    let data = array.fill(0, 0, 10, 1);
    let named = |serial: &str| {
        let name = format!("SANCTUM {serial}");
        let mut out = vec![0xe4, 0, 0, 0, 2, 1, 0, name.len() as u8];
        out.extend(name.as_bytes());
        out.resize(32, 0);
        out
    };
    for (serial, is_there) in [("SERIAL1", true), ("SERIAL", false), ("SERIAL11", false)] {
        let devices = [named("SERIAL0"), named(serial)];
        let list = list(1, &devices, &[segment((0, 0), (1, 0), 10)]);
        let outcome = array.copy(&a(), 0, &list);
        assert_eq!(outcome.response.is_good(), is_there, "{serial}");
    }
    assert!(array.blocks(1, 0, 10) == data);
}
