//! Copies between LUNs, beside others' commands, stuck disks and changes of the map.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use disk::fault::{Action, Rule};
use disk::{BesideStore, CacheMode, DeviceError, Disk, DiskError, Fault, OpKind};
use iscsi::initiator::{Cdb, Completion, TaskId, TmfFunction, TmfResponse};
use iscsi_target::config::{Backing, Config};
use iscsi_target::{Options, Secrets};
use parking_lot::Mutex;

use crate::config::image;
use crate::site::{A, B, lun1, size_of, two};
use crate::support::{
    BLOCK, HANG, Initiator, World, block, cdb, read10, reserve_out, sense, write10,
};

/// LUN 1.
const ONE: u64 = 1 << 48;

/// Sense of a copy that failed: COPY ABORTED.
const COPY_ABORTED: u8 = 0x0a;
const UNREACHABLE: u16 = 0x0804;
const REVOKED: u16 = 0x2306;

type Faults = Arc<Mutex<BTreeMap<u64, Arc<Fault>>>>;

/// Two RAM disks as LUN 0 and 1, each with faults of its own.
struct Pair {
    world: World,
    faults: Faults,
    config: Config,
}

impl Pair {
    fn start(drain_time: Duration, config: Config) -> Self {
        let faults = Faults::default();
        let seen = Arc::clone(&faults);
        let open = move |backing: &Backing, mode| -> Result<Arc<dyn Disk>, DeviceError> {
            let fault = Arc::new(Fault::new(disk::open(backing, mode)?));
            let size = size_of(backing).unwrap();
            seen.lock().insert(size, Arc::clone(&fault));
            Ok(fault)
        };
        let directory = tempfile::tempdir().unwrap();
        let options = Options {
            shards: 2,
            drain_time,
            ..Options::new(directory.path())
        };
        let world = World::start_over(directory, options, config.clone(), open);
        Self {
            world,
            faults,
            config,
        }
    }

    fn fault(&self, size: u64) -> Arc<Fault> {
        Arc::clone(&self.faults.lock()[&size])
    }

    /// The next operation of this kind on the device of this size stays there.
    fn stall(&self, size: u64, kind: OpKind) -> Arc<Fault> {
        let fault = self.fault(size);
        fault.add(Rule::next(kind, Action::Stall)).unwrap();
        fault
    }

    /// An initiator that has heard of the power-on of both LUNs.
    fn initiator(&self, name: &str) -> Initiator {
        let mut initiator = self.world.initiator(name);
        assert_eq!(lun1(&mut initiator, &[0], 0).0.status, 2);
        initiator
    }
}

impl Drop for Pair {
    fn drop(&mut self) {
        self.faults.lock().values().for_each(|it| it.release());
    }
}

/// A LUN's name as a CSCD descriptor, from its device identification page.
pub(crate) fn cscd(initiator: &mut Initiator, lun: u64) -> Vec<u8> {
    let task = initiator.submit_to(lun, cdb(&[0x12, 1, 0x83, 1, 0]), None, 256);
    let page = initiator.end_of(task).1;
    let mut rest = &page[4..];
    // Its NAA name.
    while rest[1] & 0x3f != 3 {
        rest = &rest[4 + usize::from(rest[3])..];
    }
    let mut out = vec![0xe4, 0, 0, 0];
    out.extend_from_slice(&rest[..4 + usize::from(rest[3])]);
    out.resize(32, 0);
    out
}

/// Where blocks lie: the LUN's place in the list, and the first one.
type Place = (u16, u32);

/// EXTENDED COPY(LID1) between LUN 0 and 1, and its parameter list.
fn copy(initiator: &mut Initiator, segments: &[(Place, Place, u16)]) -> (Cdb, Vec<u8>) {
    let mut list = vec![0; 16];
    list[3] = 64;
    list[11] = u8::try_from(segments.len() * 28).unwrap();
    for lun in [0, ONE] {
        list.extend_from_slice(&cscd(initiator, lun));
    }
    for (from, to, blocks) in segments {
        list.extend_from_slice(&[2, 0, 0, 0x18]);
        list.extend_from_slice(&from.0.to_be_bytes());
        list.extend_from_slice(&to.0.to_be_bytes());
        list.extend_from_slice(&u32::from(*blocks).to_be_bytes());
        list.extend_from_slice(&u64::from(from.1).to_be_bytes());
        list.extend_from_slice(&u64::from(to.1).to_be_bytes());
    }
    (out(0, 0, &list), list)
}

/// THIRD-PARTY COPY OUT.
fn out(action: u8, identifier: u8, list: &[u8]) -> Cdb {
    let [a, b] = u16::try_from(list.len()).unwrap().to_be_bytes();
    cdb(&[0x83, action, 0, 0, 0, 0, 0, 0, 0, identifier, 0, 0, a, b])
}

fn start(initiator: &mut Initiator, from: Place, to: Place, blocks: u16) -> TaskId {
    let (cdb, list) = copy(initiator, &[(from, to, blocks)]);
    initiator.submit(cdb, Some(list), 0)
}

fn write(initiator: &mut Initiator, lun: u64, lba: u32, data: Vec<u8>) -> Completion {
    let blocks = u16::try_from(data.len() / BLOCK).unwrap();
    let task = initiator.submit_to(lun, write10(lba, blocks), Some(data), 0);
    initiator.end_of(task).0
}

fn read(initiator: &mut Initiator, lun: u64, lba: u32, blocks: u16) -> Vec<u8> {
    let len = u32::from(blocks) * 512;
    let task = initiator.submit_to(lun, read10(lba, blocks), None, len);
    initiator.end_of(task).1
}

/// Blocks of which no two are alike.
fn pattern(seed: u8, blocks: u16) -> Vec<u8> {
    let of = |n: u16| {
        let [high, low] = n.to_be_bytes();
        [seed, high, low, 1].repeat(BLOCK / 4)
    };
    (0..blocks).flat_map(of).collect()
}

#[test]
fn copies_in_opposite_directions_do_not_wait_for_each_other() {
    const BLOCKS: u16 = 1024;
    let mut config = two();
    for device in &mut config.devices {
        device.queue_depth = 1;
    }
    let pair = Pair::start(HANG, config);
    let mut initiators = [pair.initiator("a"), pair.initiator("b")];
    for (lun, seed) in [(0, 1), (ONE, 2)] {
        let done = write(&mut initiators[0], lun, 0, pattern(seed, BLOCKS));
        assert_eq!(done.status, 0);
    }
    let mut copies = Vec::new();
    for (initiator, (from, to)) in initiators.iter_mut().zip([(0, 1), (1, 0)]) {
        // Eight pieces each, read and written.
        let segments: Vec<_> = (0..8)
            .map(|n| ((from, n * 128), (to, 4096 + n * 128), 128))
            .collect();
        let (cdb, list) = copy(initiator, &segments);
        copies.push(initiator.submit(cdb, Some(list), 0));
    }
    for (initiator, copy) in initiators.iter_mut().zip(copies) {
        assert_eq!(initiator.end_of(copy).0.status, 0);
    }
    let [a, _] = &mut initiators;
    assert!(read(a, ONE, 4096, BLOCKS) == pattern(1, BLOCKS));
    assert!(read(a, 0, 4096, BLOCKS) == pattern(2, BLOCKS));
}

#[test]
fn the_abort_of_a_copy_is_complete_only_when_what_it_sent_has_ended() {
    let pair = Pair::start(HANG, two());
    let mut a = pair.initiator("a");
    assert_eq!(write(&mut a, 0, 0, block(1)).status, 0);
    let stuck = pair.stall(B, OpKind::Write);
    let copy = start(&mut a, (0, 0), (1, 0), 1);
    pair.world
        .wait_for("the copy's write", || stuck.stalled() == 1);
    let abort = a.function(TmfFunction::AbortTask, Some(copy));
    // Others go through at both LUNs.
    assert_eq!(write(&mut a, 0, 8, block(2)).status, 0);
    assert_eq!(write(&mut a, ONE, 8, block(2)).status, 0);
    assert!(
        !a.has_answer(abort),
        "answered while the write was on the disk"
    );
    stuck.release();
    assert_eq!(a.function_answer(abort), Some(TmfResponse::Complete));
    assert!(!a.has_answer(copy), "an aborted copy was answered");
    assert_eq!(read(&mut a, ONE, 0, 1), block(1), "it had been sent");
}

#[test]
fn a_session_ends_with_the_last_thing_that_its_copy_sent() {
    let pair = Pair::start(HANG, two());
    let mut old = pair.initiator("a");
    assert_eq!(write(&mut old, 0, 0, block(1)).status, 0);
    let stuck = pair.stall(B, OpKind::Write);
    start(&mut old, (0, 0), (1, 0), 1);
    pair.world
        .wait_for("the copy's write", || stuck.stalled() == 1);
    let mut new = Initiator::begin(pair.world.address, "a", 1);
    pair.world.wait_for("the end of the old connection", || {
        assert!(!new.poll_login(), "let in before the old connection ended");
        old.is_closed()
    });
    assert!(!new.poll_login(), "let in beside the old session's write");
    stuck.release();
    new.wait_until(Initiator::is_logged_in);
}

#[test]
fn a_reset_of_the_destination_ends_a_copy_from_elsewhere() {
    let pair = Pair::start(HANG, two());
    let (mut a, mut b) = (pair.initiator("a"), pair.initiator("b"));
    assert_eq!(write(&mut a, ONE, 0, block(1)).status, 0);
    let stuck = pair.stall(A, OpKind::Write);
    // LUN 1 copies to LUN 0.
    let (command, list) = copy(&mut a, &[((1, 0), (0, 0), 1), ((1, 0), (0, 1), 1)]);
    let copy = a.submit_to(ONE, command, Some(list), 0);
    pair.world
        .wait_for("the copy's write", || stuck.stalled() == 1);
    let reset = b.function(TmfFunction::LogicalUnitReset, None);
    // Its attention comes with it.
    pair.world
        .wait_for("the abort", || a.run(cdb(&[0]), None, 0).status == 2);
    assert_eq!(lun1(&mut b, &[0], 0).0.status, 0);
    assert!(
        !b.has_answer(reset),
        "answered while the copy's write could still land"
    );
    stuck.release();
    assert_eq!(b.function_answer(reset), Some(TmfResponse::Complete));
    assert_eq!(sense(&a.end_of(copy).0).0, COPY_ABORTED);
    assert_eq!(lun1(&mut a, &[0], 0).0.status, 0, "LUN 1 was not reset");
}

#[test]
fn preempt_and_abort_ends_the_copies_of_the_old_holder() {
    let pair = Pair::start(HANG, two());
    let (mut a, mut b) = (pair.initiator("a"), pair.initiator("b"));
    for (initiator, key) in [(&mut a, 1), (&mut b, 2)] {
        let (register, list) = reserve_out(6, 0, 0, key, false);
        assert_eq!(initiator.run(register, Some(list), 0).status, 0);
    }
    let (reserve, list) = reserve_out(1, 5, 1, 0, false);
    assert_eq!(a.run(reserve, Some(list), 0).status, 0);
    let stuck = pair.stall(B, OpKind::Write);
    assert_eq!(write(&mut a, 0, 0, block(1)).status, 0);
    let copy = start(&mut a, (0, 0), (1, 0), 1);
    pair.world
        .wait_for("the copy's write", || stuck.stalled() == 1);
    let (preempt, list) = reserve_out(5, 5, 2, 1, false);
    let preempt = b.submit(preempt, Some(list), 0);
    // Its attention comes with it.
    pair.world
        .wait_for("the abort", || a.run(cdb(&[0]), None, 0).status == 2);
    assert!(
        !b.has_answer(preempt),
        "answered while the copy's write could still land"
    );
    stuck.release();
    assert_eq!(b.end_of(preempt).0.status, 0);
    assert!(!a.has_answer(copy), "an aborted copy was answered");
}

#[test]
fn a_copy_that_hangs_elsewhere_does_not_cost_its_own_lun() {
    let pair = Pair::start(Duration::from_millis(500), two());
    let (mut a, mut b) = (pair.initiator("a"), pair.initiator("b"));
    let stuck = pair.stall(B, OpKind::Write);
    assert_eq!(write(&mut a, 0, 0, block(1)).status, 0);
    start(&mut a, (0, 0), (1, 0), 1);
    pair.world
        .wait_for("the copy's write", || stuck.stalled() == 1);
    let reset = b.function(TmfFunction::LogicalUnitReset, None);
    assert_eq!(b.function_answer(reset), Some(TmfResponse::Rejected));
    // What hangs is on LUN 1.
    pair.world
        .wait_for("LUN 0", || write(&mut b, 0, 0, block(2)).status == 0);
    assert_eq!(stuck.stalled(), 1);
    stuck.release();
}

#[test]
fn cve_2021_3139_a_lun_that_left_the_map_gets_nothing_more() {
    let pair = Pair::start(HANG, two());
    let mut a = pair.initiator("a");
    assert_eq!(write(&mut a, 0, 0, block(1)).status, 0);
    let stuck = pair.stall(A, OpKind::Read);
    let copy = start(&mut a, (0, 0), (1, 0), 1);
    pair.world
        .wait_for("the copy's read", || stuck.stalled() == 1);
    let mut config = pair.config.clone();
    config.targets[0].luns.truncate(1);
    let applied = pair.world.service.apply(config, Secrets::new());
    pair.world.runtime.block_on(applied).unwrap();
    stuck.release();
    assert_eq!(sense(&a.end_of(copy).0), (COPY_ABORTED, UNREACHABLE));
    // The device itself is as it was.
    let applied = pair
        .world
        .service
        .apply(pair.config.clone(), Secrets::new());
    pair.world.runtime.block_on(applied).unwrap();
    let mut b = pair.initiator("b");
    assert_eq!(read(&mut b, ONE, 0, 1), block(0));
}

#[test]
fn a_lun_that_is_too_busy_is_asked_again() {
    let pair = Pair::start(HANG, two());
    let mut a = pair.initiator("a");
    assert_eq!(write(&mut a, 0, 0, block(1)).status, 0);
    let busy = Rule::next(OpKind::Write, Action::Fail(DiskError::Busy));
    pair.fault(B).add(busy).unwrap();
    let copy = start(&mut a, (0, 0), (1, 0), 1);
    assert_eq!(a.end_of(copy).0.status, 0);
    assert_eq!(read(&mut a, ONE, 0, 1), block(1));
}

#[test]
fn who_writes_by_copying_is_noted_beside_the_device() {
    let directory = tempfile::tempdir().unwrap();
    let config = image(directory.path(), CacheMode::WriteBack);
    let backing = &config.devices[0].backing;
    let store = BesideStore::for_device(backing, "ram", directory.path()).unwrap();
    let mut config = config.clone();
    config.devices.extend(two().devices.pop());
    config.targets[0].luns.extend(two().targets[0].luns.pop());
    let pair = Pair::start(HANG, config);
    let mut a = pair.initiator("a");
    assert_eq!(write(&mut a, ONE, 0, block(1)).status, 0);
    let noted = || {
        let writers = store.load().unwrap().unwrap().writers;
        writers.map_or(0, |writers| writers.nexuses.len())
    };
    assert_eq!(noted(), 0);
    let copy = start(&mut a, (1, 0), (0, 0), 1);
    assert_eq!(a.end_of(copy).0.status, 0);
    assert_eq!(noted(), 1);
    assert_eq!(read(&mut a, 0, 0, 1), block(1));
}

/// POPULATE TOKEN for the first blocks of LUN 0.
fn populate(initiator: &mut Initiator, blocks: u8) -> Completion {
    let mut list = vec![0; 32];
    (list[1], list[15], list[27]) = (30, 16, blocks);
    initiator.run(out(0x10, 7, &list), Some(list), 0)
}

fn token(initiator: &mut Initiator, blocks: u8) -> Vec<u8> {
    assert_eq!(populate(initiator, blocks).status, 0);
    let ask = cdb(&[0x84, 7, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 4, 0]);
    let task = initiator.submit(ask, None, 1024);
    initiator.end_of(task).1.split_off(38)
}

/// WRITE USING TOKEN to the first blocks of LUN 1.
fn redeem(initiator: &mut Initiator, token: &[u8], blocks: u8) -> Completion {
    let mut list = vec![0; 16];
    list.extend_from_slice(token);
    list.resize(552, 0);
    list[..2].copy_from_slice(&550u16.to_be_bytes());
    (list[535], list[547]) = (16, blocks);
    let task = initiator.submit_to(ONE, out(0x11, 7, &list), Some(list), 0);
    initiator.end_of(task).0
}

#[test]
fn a_write_in_any_session_ends_a_token() {
    let pair = Pair::start(HANG, two());
    let mut a = pair.initiator("a");
    assert_eq!(write(&mut a, 0, 0, pattern(1, 8)).status, 0);
    // On both shards, and not by any session's own knowledge.
    for n in 0..4 {
        let mut other = pair.initiator(&format!("other-{n}"));
        let token = token(&mut a, 8);
        assert_eq!(write(&mut other, 0, 8, block(n)).status, 0, "beside it");
        assert_eq!(redeem(&mut a, &token, 8).status, 0);
        assert!(read(&mut other, ONE, 0, 8) == read(&mut other, 0, 0, 8));
        assert_eq!(write(&mut other, 0, 7, block(n)).status, 0);
        assert_eq!(sense(&redeem(&mut a, &token, 8)).1, REVOKED);
    }
}

#[test]
fn no_token_stands_for_blocks_that_are_being_written() {
    let world = World::start(HANG);
    let (mut a, mut b) = (world.initiator("a"), world.initiator("b"));
    let write = world.stalled_write(&mut b);
    assert_eq!(populate(&mut a, 1).status, 0x08, "BUSY");
    world.fault.release();
    assert_eq!(b.end_of(write).0.status, 0);
    assert_eq!(populate(&mut a, 1).status, 0);
}
