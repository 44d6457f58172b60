//! Tests of the usage history and its stored format.

use std::fs;
use std::path::Path;
use std::time::Duration;

use api::history::UsageRange::{Day, Hour, Month};
use api::history::{UsageHistory, UsagePoint};
use node::guests::VmUsage;

use super::sample::{self, Reading};
use super::series::{FILE_BYTES, RANGES, SLOT_BYTES, Series, merge};
use super::store::{HOST, Store, vm_name};
use super::{limits, until_next_step};

/// A multiple of every step.
const START: u64 = 1_800_000_000;
const DAY: u64 = 86_400;

fn point(time: u64, cpu: f32) -> UsagePoint {
    UsagePoint {
        time,
        seconds: 15.0,
        cpu,
        ..UsagePoint::default()
    }
}

/// Seconds after `START`, and CPU usage.
fn cpu(history: &UsageHistory) -> Vec<(u64, f32)> {
    let points = history.points.iter();
    points
        .map(|point| (point.time - START, point.cpu))
        .collect()
}

fn open(directory: &Path) -> Store {
    let store = Store::default();
    store.load(directory);
    store
}

fn first_hour(store: &Store, name: &str) -> Vec<(u64, f32)> {
    cpu(&store.history(name, Hour, START + 3600))
}

#[test]
fn every_range_is_covered_at_a_fixed_size() {
    for (range, step, period) in [
        (0, 15, 3600),
        (1, 300, DAY),
        (2, 1800, 7 * DAY),
        (3, 7200, 30 * DAY),
    ] {
        let (mut series, now) = (Series::default(), START + 2 * period);
        for time in (START..=now).step_by(step) {
            series.record(point(time, 5.0));
        }
        let file = series.encode();
        assert_eq!(file.len(), 78_592);
        let expected = (period..=2 * period).step_by(step).map(|time| (time, 5.0));
        let history = Series::decode(&file).history(RANGES[range], now);
        assert_eq!(cpu(&history), expected.collect::<Vec<_>>());
    }
}

#[test]
fn steps_are_averaged_and_gaps_are_not() {
    let mut series = Series::default();
    for (time, cpu) in [(7, 10.0), (52, 30.0), (907, 50.0)] {
        series.record(point(START + time, cpu));
    }
    let of = |range| cpu(&series.history(range, START + 1000));
    assert_eq!(of(Hour), [(0, 10.0), (45, 30.0), (900, 50.0)]);
    assert_eq!(of(Day), [(0, 20.0), (900, 50.0)]);
    assert_eq!(of(Month), [(0, 30.0)]);
}

#[test]
fn a_wrong_clock_expires_only_the_oldest_steps() {
    let (mut series, now) = (Series::default(), START + 30 * DAY);
    for time in (START..=now).step_by(7200) {
        series.record(point(time, 5.0));
    }
    let before = series.history(Month, now).points;
    series.record(point(now + 3650 * DAY, 99.0));
    series.record(point(20, 99.0));
    assert_eq!(series.history(Month, now).points, before[2..]);
    series.record(point(now + 15, 7.0));
    let hour = cpu(&series.history(Hour, now + 15));
    assert_eq!(hour, [(30 * DAY, 5.0), (30 * DAY + 15, 7.0)]);
}

#[test]
fn the_parts_of_two_nodes_are_weighted_by_time() {
    let mut history = Series::default().history(Day, START + 600);
    merge(&mut history, [point(START + 300, 10.0)]);
    let longer = UsagePoint {
        seconds: 45.0,
        ..point(START + 300, 50.0)
    };
    merge(
        &mut history,
        [longer, point(START, 1.0), point(START + 900, 2.0)],
    );
    assert_eq!(cpu(&history), [(0, 1.0), (300, 40.0)]);
}

/// Never change this fixture: a new format needs a new file name.
#[test]
fn version_1_of_the_stored_format() {
    const SLOT: [u32; 16] = [
        0x0727_0e00,
        0x0000_0001,
        0x4170_0000,
        0x3f80_0000,
        0x4000_0000,
        0x4040_0000,
        0x4080_0000,
        0x40a0_0000,
        0x40c0_0000,
        0x40e0_0000,
        0x4100_0000,
        0x4110_0000,
        0x4120_0000,
        0x4130_0000,
        0x4140_0000,
        0x246b_5c5a,
    ];
    let expected = UsagePoint {
        time: START,
        seconds: 15.0,
        cpu: 1.0,
        io_wait: 2.0,
        memory_used: 3.0,
        memory_total: 4.0,
        network_received: 5.0,
        network_sent: 6.0,
        disk_read: 7.0,
        disk_written: 8.0,
        iscsi_read: 9.0,
        iscsi_written: 10.0,
        iscsi_read_iops: 11.0,
        iscsi_write_iops: 12.0,
    };
    let mut series = Series::default();
    series.record(expected);
    let slot = SLOT.map(u32::to_le_bytes).concat();
    let (written, mut file) = (series.encode(), vec![0; 78_592]);
    for offset in [0, 15_424, 33_920, 55_488] {
        assert_eq!(written[offset..offset + 64], slot);
        file[offset..offset + 64].copy_from_slice(&slot);
    }
    let directory = tempfile::tempdir().unwrap();
    for (stored, name) in [("host.v1", HOST), ("vm-1234.v1", &vm_name("1234"))] {
        fs::write(directory.path().join(stored), &file).unwrap();
        let store = open(directory.path());
        for range in RANGES {
            assert_eq!(store.history(name, range, START).points, [expected]);
        }
    }
}

#[test]
fn only_changed_slots_are_written() {
    let mut series = Series::default();
    series.record(point(START, 1.0));
    let mut series = Series::decode(&series.encode());
    assert_eq!(series.unsaved().count(), 0);
    series.record(point(START + 15, 1.0));
    assert_eq!(series.unsaved().count(), RANGES.len());
}

#[test]
fn a_damaged_file_keeps_its_intact_steps() {
    let directory = tempfile::tempdir().unwrap();
    let restart_and_record = |time| {
        let store = open(directory.path());
        store.record(HOST, point(START + time, 1.0));
        store.save();
    };
    [0, 15, 30, 45].into_iter().for_each(restart_and_record);
    let path = directory.path().join(HOST);
    let mut file = fs::read(&path).unwrap();
    file[SLOT_BYTES + 13] ^= 1;
    fs::write(&path, &file[..3 * SLOT_BYTES + 20]).unwrap();
    restart_and_record(60);
    assert_eq!(
        first_hour(&open(directory.path()), HOST),
        [(0, 1.0), (30, 1.0), (60, 1.0)]
    );
    fs::write(&path, vec![0xff; 2 * FILE_BYTES]).unwrap();
    restart_and_record(75);
    assert_eq!(first_hour(&open(directory.path()), HOST), [(75, 1.0)]);
    assert_eq!(fs::read(&path).unwrap().len(), FILE_BYTES);
}

#[test]
fn samples_are_kept_while_a_save_fails_or_hangs() {
    let directory = tempfile::tempdir().unwrap();
    let store = open(directory.path());
    let obstacle = directory.path().join(HOST);
    fs::create_dir(&obstacle).unwrap();
    store.record(HOST, point(START, 1.0));
    store.save();
    let hung_save = store.files.lock();
    store.record(HOST, point(START + 15, 2.0));
    assert_eq!(first_hour(&store, HOST), [(0, 1.0), (15, 2.0)]);
    drop(hung_save);
    fs::remove_dir(&obstacle).unwrap();
    store.save();
    assert_eq!(
        first_hour(&open(directory.path()), HOST),
        [(0, 1.0), (15, 2.0)]
    );
}

#[test]
fn a_file_that_could_not_be_loaded_is_not_overwritten() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join(HOST);
    fs::create_dir(&path).unwrap();
    let store = open(directory.path());
    fs::remove_dir(&path).unwrap();
    fs::write(&path, "readable again").unwrap();
    store.record(HOST, point(START, 1.0));
    store.save();
    assert_eq!(fs::read_to_string(&path).unwrap(), "readable again");
}

#[test]
fn at_the_limit_a_vm_replaces_only_an_inactive_vm() {
    let directory = tempfile::tempdir().unwrap();
    let store = open(directory.path());
    let (oldest, new) = (vm_name("oldest"), vm_name("new"));
    store.record(HOST, point(START, 1.0));
    store.record(&oldest, point(START + 15, 1.0));
    store.save();
    for number in 1..limits::VMS_MAX {
        store.record(&vm_name(&number.to_string()), point(START + 30, 1.0));
    }
    store.record(&new, point(START + 45, 1.0));
    store.record(&new, point(START + 900, 1.0));
    assert_eq!(first_hour(&store, &new), [(900, 1.0)]);
    store.save();
    assert!(!directory.path().join(oldest).exists());
    assert_eq!(
        directory.path().read_dir().unwrap().count(),
        limits::VMS_MAX + 1
    );
}

#[test]
fn rates_use_the_monotonic_clock() {
    let start = tasks::now();
    let reading = |seconds, clock, pid| Reading {
        at: start + Duration::from_secs(seconds),
        clock: Duration::from_secs(clock),
        counters: sample::of_vm(&VmUsage {
            pid,
            cpus: 4,
            cpu_ticks: seconds * procfs::ticks_per_second(),
            written: 1000 * seconds,
            ..VmUsage::default()
        }),
    };
    let first = reading(0, START + DAY, 1);
    let point = reading(10, START, 1).since(&first).unwrap();
    assert_eq!(
        (point.time, point.cpu, point.disk_written),
        (START - 5, 25.0, 1000.0)
    );
    assert_eq!(reading(10, START, 2).since(&first), None, "restarted");
    assert_eq!(reading(600, START, 1).since(&first), None, "frozen");
}

#[test]
fn samples_are_taken_at_the_end_of_each_step() {
    let wait = |millis| until_next_step(Duration::from_millis(1000 * START + millis)).as_millis();
    assert_eq!(
        [0, 3, 9000, 14_999].map(wait),
        [15_000, 14_997, 6000, 15_001]
    );
}

#[test]
fn stacked_devices_are_counted_once() {
    let directory = tempfile::tempdir().unwrap();
    let sys = directory.path();
    for entry in [
        "class/net/eno1/device",
        "class/net/br0/bridge",
        "block/sda/device",
        "block/md0",
        "block/nvme0c0n1/device",
    ] {
        fs::create_dir_all(sys.join(entry)).unwrap();
    }
    fs::write(sys.join("block/nvme0c0n1/hidden"), "1\n").unwrap();
    let nics = |names: &'static str| sample::nics(sys, names.split(' '));
    assert_eq!(nics("lo eno1 bond0 br0 vm3n0"), ["eno1"]);
    assert_eq!(nics("lo veth0 br0 vm3n0"), ["veth0"]);
    let disks = ["sda", "sda1", "md0", "nvme0c0n1"].map(|name| sample::is_disk(sys, name));
    assert_eq!(disks, [true, false, false, false]);
}
