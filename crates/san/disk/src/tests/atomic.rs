//! Atomic writes: all of one or nothing, whatever happens in whichever step; and no other write is ever taken back.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ring::DriverKind;
use tempfile::TempDir;

use super::{MODES, Mounted, Shape, root, when_unlocked};
use crate::create::remove_image;
use crate::error::DeviceError;
use crate::power::{Drive, Nature};
use crate::request::{CacheMode, Disk, DiskError, Reply, Request};
use crate::testing::{Shard, fill, shards, write, write_atomic};
use crate::{Backing, Provisioning};

const SIZE: u64 = 512 << 10;
/// Neither at a border of what direct I/O may want, nor as long as that.
const PLACE: u64 = 3 * 512;
const LEN: usize = 21 * 512;

/// An image on a drive, and where its journal lies.
struct Machine {
    drive: Drive,
    directory: TempDir,
    shard: Shard,
}

impl Machine {
    fn new(nature: Nature) -> Self {
        let directory = tempfile::tempdir().unwrap();
        Shape::thin(SIZE).create(&directory.path().join("a.img"));
        Self {
            drive: Drive::new(nature),
            directory,
            shard: Shard::over(DriverKind::Simulated),
        }
    }

    fn journal(&self) -> PathBuf {
        self.directory.path().join("a.img.atomic")
    }

    /// As if there were no journal.
    fn open_without(&self, mode: CacheMode) -> Arc<dyn Disk> {
        let backing = Backing::Image {
            path: self.directory.path().join("a.img"),
            size: SIZE,
            provisioning: Provisioning::Thin,
            block_size: 512,
            read_only: false,
        };
        self.drive.open(&backing, mode).unwrap()
    }

    fn try_open(&self, mode: CacheMode) -> Result<Arc<dyn Disk>, DeviceError> {
        let disk = self.open_without(mode);
        disk.maintenance().unwrap().use_journal(&self.journal())?;
        Ok(disk)
    }

    fn open(&self, mode: CacheMode) -> Arc<dyn Disk> {
        self.try_open(mode).unwrap()
    }

    /// What was to be replaced, stable.
    fn prepare(&mut self, mode: CacheMode) -> Arc<dyn Disk> {
        let disk = self.open(mode);
        let before = write(0, &fill(1, 64 << 10), true);
        self.shard.run(&*disk, before).unwrap();
        // So that the steps counted later are those of every write but the first.
        let first = write_atomic(PLACE, &fill(1, 64 << 10)[PLACE as usize..][..LEN]);
        self.shard.run(&*disk, first).unwrap();
        disk
    }

    /// An atomic write, up to its end or to the last step that the drive does.
    fn write_until(&mut self, steps: u64, disk: &dyn Disk, new: &[u8]) {
        self.drive.fail_after(Some(steps));
        self.shard.start(1, disk, write_atomic(PLACE, new));
        let drive = self.drive.clone();
        self.shard
            .until(|shard| shard.has_ended(1) || drive.has_failed());
    }

    /// Whether the range has the new contents; else it has the old ones, and all around is as it was.
    fn is_new(&mut self, disk: &dyn Disk, new: &[u8]) -> bool {
        let (old, from) = (fill(1, 64 << 10), PLACE as usize);
        let found = self.shard.bytes(disk, 0, old.len());
        assert!(found[..from] == old[..from], "what lies before it");
        assert!(
            found[from + LEN..] == old[from + LEN..],
            "what lies behind it"
        );
        let found = &found[from..from + LEN];
        assert!(found == new || found == &old[from..from + LEN], "a mixture");
        found == new
    }
}

/// A drive whose direct I/O is coarser than the blocks, or not.
fn nature(seed: u64) -> Nature {
    Nature {
        alignment: if seed.is_multiple_of(2) { 512 } else { 4096 },
        ..Nature::new(seed, SIZE)
    }
}

#[test]
fn the_power_may_fail_in_any_step() {
    let new = fill(2, LEN);
    for mode in MODES {
        let (mut whole, mut nothing) = (0, 0);
        for steps in 0.. {
            let mut machine = Machine::new(nature(steps));
            let disk = machine.prepare(mode);
            machine.write_until(steps, &*disk, &new);
            let is_acknowledged = machine.shard.has_ended(1);
            drop(disk);
            machine.drive.cut();
            let _ = machine.shard.outcome(1);
            // The power may fail again while it is taken back.
            machine.drive.fail_after(Some(steps % 7));
            let again = machine.try_open(mode);
            if machine.drive.has_failed() {
                assert!(
                    matches!(again, Err(DeviceError::Journal { .. })),
                    "{again:?}"
                );
            }
            drop(again);
            machine.drive.cut();
            let disk = machine.open(mode);
            let is_new = machine.is_new(&*disk, &new);
            assert!(
                is_new || !is_acknowledged,
                "{mode}: it is lost after step {steps}"
            );
            *(if is_new { &mut whole } else { &mut nothing }) += 1;
            if is_acknowledged {
                break;
            }
        }
        assert!(
            whole > 0 && nothing > 5,
            "{mode}: {whole} whole, {nothing} not at all"
        );
    }
}

#[test]
fn a_process_may_be_killed_in_any_step() {
    let new = fill(2, LEN);
    let mut seen = [0; 2];
    for steps in 0..40 {
        let mut machine = Machine::new(nature(steps));
        let disk = machine.prepare(MODES[steps as usize % 3]);
        machine.write_until(steps, &*disk, &new);
        // Nothing of it goes on, and what the kernel had has ended somehow.
        drop(disk);
        machine.shard = Shard::over(DriverKind::Simulated);
        machine.drive.resume();
        let disk = machine.open(CacheMode::None);
        seen[usize::from(machine.is_new(&*disk, &new))] += 1;
    }
    assert!(seen[0] > 5 && seen[1] > 0, "{seen:?}");
}

/// Amid an atomic write the process is killed; the next one writes the same there, as an ordinary write, and loses its
/// power at once.
#[test]
fn what_the_next_process_writes_stays() {
    let new = fill(2, LEN);
    for steps in 0..160 {
        let mut machine = Machine::new(nature(steps));
        let disk = machine.prepare(MODES[steps as usize % 3]);
        machine.write_until(steps / 4, &*disk, &new);
        drop(disk);
        machine.shard = Shard::over(DriverKind::Simulated);
        // Some are killed once more, while they take it back.
        machine.drive.resume();
        machine.drive.fail_after(Some(steps % 23));
        drop(machine.try_open(CacheMode::WriteBack));
        machine.drive.resume();
        let disk = machine.open(MODES[steps as usize / 3 % 3]);
        let is_new = machine.is_new(&*disk, &new);
        let is_written = steps % 4 < 2;
        if is_written {
            let again = write(PLACE, &new, true);
            machine.shard.run(&*disk, again).unwrap();
        }
        drop(disk);
        machine.drive.cut();
        let disk = machine.open(CacheMode::None);
        let after = machine.is_new(&*disk, &new);
        assert_eq!(after, is_new || is_written, "after step {}", steps / 4);
    }
}

/// Somebody restores a part of the image before the device is opened again.
#[test]
fn what_came_there_without_us_stays() {
    let (new, other) = (fill(2, LEN), fill(3, 2048));
    let mut taken_back = 0;
    for steps in 0..30 {
        let mut machine = Machine::new(nature(steps));
        let disk = machine.prepare(CacheMode::None);
        machine.write_until(steps, &*disk, &new);
        drop(disk);
        machine.drive.cut();
        let _ = machine.shard.outcome(1);
        let restored = machine.open_without(CacheMode::None);
        machine
            .shard
            .run(&*restored, write(PLACE, &other, true))
            .unwrap();
        let rest = machine.shard.bytes(&*restored, PLACE + 2048, LEN - 2048);
        drop(restored);
        let disk = machine.open(CacheMode::None);
        assert_eq!(machine.shard.bytes(&*disk, PLACE, 2048), other);
        let now = machine.shard.bytes(&*disk, PLACE + 2048, LEN - 2048);
        taken_back += usize::from(now != rest);
    }
    assert!(taken_back > 0, "there was never anything to take back");
}

/// An initiator that was told of a failure sends the same again, as an ordinary write.
#[test]
fn what_is_written_after_a_failure_stays() {
    let new = fill(2, LEN);
    let (mut taken_back, mut fenced) = (0, 0);
    for seed in 0..60 {
        let mut machine = Machine::new(nature(seed));
        let mode = MODES[seed as usize % 2];
        let disk = machine.prepare(mode);
        // It breaks; and where the old contents are written back, that may go well or not.
        machine.drive.set_breaks(600);
        let first = machine.shard.run(&*disk, write_atomic(PLACE, &new));
        machine.drive.set_breaks(0);
        if first.is_ok() {
            continue;
        }
        let again = machine.shard.run(&*disk, write(PLACE, &new, true));
        let again = again.map(drop);
        *(if again.is_ok() {
            &mut taken_back
        } else {
            &mut fenced
        }) += 1;
        if let Err(error) = again {
            // It could not be taken back, so nobody may write there, nor read; elsewhere all is well.
            assert_eq!(error, DiskError::Medium { offset: PLACE });
            assert_eq!(disk.broken(), Some(error));
            assert!(disk.notes().iter().any(|note| note.contains("atomic")));
            let read = Request::Read {
                offset: 0,
                len: 4096,
                buffer: ring::Buffer::zeroed(4096),
            };
            assert!(machine.shard.run(&*disk, read).is_err());
            machine.shard.bytes(&*disk, 64 << 10, 4096);
        }
        drop(disk);
        machine.drive.cut();
        let disk = machine.open(mode);
        assert_eq!(disk.broken(), None);
        assert_eq!(machine.is_new(&*disk, &new), again.is_ok(), "seed {seed}");
    }
    assert!(taken_back > 3 && fenced > 3, "{taken_back} and {fenced}");
}

/// A physical disk fails in the middle and cannot be reached for a while. Its journal lies on another one, and is well.
#[test]
fn what_is_out_of_reach_is_no_mixture_once_it_is_back() {
    let new = fill(2, LEN);
    for seed in 0..20 {
        let mut machine = Machine::new(nature(seed));
        let mode = MODES[seed as usize % 2];
        let disk = machine.prepare(mode);
        machine.drive.set_breaks(1000);
        machine.drive.set_severs(true);
        let failed = machine.shard.run(&*disk, write_atomic(PLACE, &new));
        assert!(failed.is_err());
        machine.drive.set_breaks(0);
        machine.drive.set_severs(false);
        let fenced = DiskError::Medium { offset: PLACE };
        assert_eq!(disk.broken(), Some(fenced), "seed {seed}");
        let again = machine.shard.run(&*disk, write(PLACE, &new, true));
        assert_eq!(again.unwrap_err(), fenced);
        drop(disk);
        let disk = machine.open(mode);
        assert_eq!(disk.broken(), None);
        assert!(!machine.is_new(&*disk, &new), "seed {seed}");
    }
}

/// The journal's disk is broken, and the other one is not: what was to be replaced is there still, and nobody lacks it.
#[test]
fn what_a_broken_journal_has_kept_from_being_replaced_is_read() {
    let new = fill(2, LEN);
    for seed in 0..20 {
        let mut machine = Machine::new(nature(seed));
        // Its writes go to the disk itself, so nothing of them is lost.
        let disk = machine.prepare(CacheMode::None);
        machine.drive.set_losses(1000);
        let failed = machine.shard.run(&*disk, write_atomic(PLACE, &new));
        machine.drive.set_losses(0);
        assert!(failed.is_err(), "seed {seed}");
        assert!(!machine.is_new(&*disk, &new));
        // It may count, and then what is written there now would be taken back.
        let again = machine.shard.run(&*disk, write(PLACE, &new, true));
        assert_eq!(again.unwrap_err(), DiskError::Medium { offset: PLACE });
        drop(disk);
        let disk = machine.try_open(CacheMode::None);
        let disk = disk.or_else(|_| machine.try_open(CacheMode::None));
        assert!(!machine.is_new(&*disk.unwrap(), &new));
    }
}

/// The record of what could not be taken back stays, and there are only two places for records.
#[test]
fn a_record_that_stays_keeps_nobody_waiting() {
    let new = fill(2, LEN);
    for mode in [CacheMode::None, CacheMode::WriteThrough] {
        let mut machine = Machine::new(nature(0));
        let disk = machine.prepare(mode);
        let mut at_once = |breaks, places: Range<u64>| {
            machine.drive.set_breaks(breaks);
            let places = places.map(|place| place * (64 << 10));
            for at in places.clone() {
                machine.shard.start(at, &*disk, write_atomic(at, &new));
            }
            let ended = places.map(|at| machine.shard.outcome(at).is_ok());
            ended.collect::<Vec<_>>()
        };
        assert_eq!(at_once(1000, 1..2), [false]);
        assert_eq!(at_once(0, 2..5), [true; 3], "there is one place more");
        assert_eq!(at_once(1000, 5..8), [false; 3], "it goes while others wait");
        assert_eq!(at_once(0, 2..3), [false], "there is none");
        drop(disk);
        let disk = machine.open(mode);
        assert_eq!(disk.broken(), None);
        for place in 1..8 {
            let found = machine.shard.bytes(&*disk, place * (64 << 10), LEN);
            let is_there = (2..5).contains(&place);
            let wanted = if is_there { new.clone() } else { vec![0; LEN] };
            assert!(found == wanted, "{mode}, {place}");
        }
        let again = machine.shard.run(&*disk, write_atomic(PLACE, &new));
        again.unwrap();
    }
}

/// That a record is void may get lost: then the page cache has it, and the disk does not.
#[test]
fn a_record_that_was_void_never_counts_again() {
    let (new, mut failed) = (fill(2, LEN), 0);
    for seed in 0..100 {
        let mut machine = Machine::new(nature(seed));
        let mode = MODES[seed as usize % 2];
        let disk = machine.prepare(mode);
        machine.drive.set_losses(300);
        let first = machine.shard.run(&*disk, write_atomic(PLACE, &new));
        machine.drive.set_losses(0);
        failed += u32::from(first.is_err());
        // It is loaded anew, as its note says, and the initiator sends the same again.
        drop(disk);
        // The first try may hear of a loss that nobody was told of.
        let disk = machine.try_open(mode);
        let disk = disk.or_else(|_| machine.try_open(mode)).unwrap();
        let again = write(PLACE, &new, true);
        machine.shard.run(&*disk, again).unwrap();
        drop(disk);
        machine.drive.cut();
        let disk = machine.open(mode);
        assert!(machine.is_new(&*disk, &new), "seed {seed}");
    }
    assert!(failed > 10, "{failed}");
}

#[test]
fn a_disk_that_is_full_half_way_has_changed_nothing() {
    for seed in 0..12 {
        let mut machine = Machine::new(Nature {
            // Enough for what is there, and for some of what comes.
            room: Some((64 << 10) + 3 * 4096),
            ..nature(seed)
        });
        let disk = machine.prepare(MODES[seed as usize % 3]);
        // Where the space ends lies within a piece that is taken back.
        let at = (128 << 10) + 3 * 512;
        let failed = machine
            .shard
            .run(&*disk, write_atomic(at, &fill(2, 32 << 10)));
        assert_eq!(failed.unwrap_err(), DiskError::NoSpace);
        assert_eq!(disk.broken(), None, "seed {seed}");
        assert!(
            machine
                .shard
                .bytes(&*disk, at, 32 << 10)
                .iter()
                .all(|byte| *byte == 0)
        );
    }
}

#[test]
fn many_at_once_in_every_mode() {
    for mut shard in shards() {
        for mode in MODES {
            let directory = tempfile::tempdir().unwrap();
            let path = directory.path().join("a.img");
            let shape = Shape::thin(8 << 20);
            shape.create(&path);
            let disk = shape.open(&path, mode);
            assert_eq!(
                disk.features().atomic,
                0,
                "nobody has said where its journal lies"
            );
            disk.maintenance()
                .unwrap()
                .use_journal(&journal(&path))
                .unwrap();
            assert!(
                !journal(&path).exists(),
                "it costs nothing before it is needed"
            );
            let most = disk.features().atomic as usize;
            assert_eq!(most, 1 << 20);
            let writes: Vec<_> = (0..40)
                .map(|at| (at * 37 * 512, fill(at as u8, 9 * 512)))
                .collect();
            for (at, bytes) in &writes {
                shard.start(*at, &disk, write_atomic(*at, bytes));
            }
            for (at, bytes) in &writes {
                assert!(matches!(shard.outcome(*at), Ok(Reply::Written(_))));
                assert_eq!(shard.bytes(&disk, *at, bytes.len()), *bytes);
            }
            shard
                .run(&disk, write_atomic(4 << 20, &fill(9, most)))
                .unwrap();
            let more = write_atomic(4 << 20, &fill(9, most + 512));
            assert_eq!(shard.run(&disk, more).unwrap_err(), DiskError::OutOfRange);
            drop(disk);
            shard.until_free(&path);
            shard.until_free(&journal(&path));
            // What follows without an atomic write finds nothing to take back.
            let disk = shape.open(&path, mode);
            disk.maintenance()
                .unwrap()
                .use_journal(&journal(&path))
                .unwrap();
            assert_eq!(shard.bytes(&disk, 4 << 20, most), fill(9, most));
        }
    }
}

fn journal(image: &Path) -> PathBuf {
    image.with_extension("img.sanctum.atomic")
}

#[test]
fn the_journal_keeps_nothing_that_was_to_be_forgotten_and_goes_with_its_image() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("a.img");
    let shape = Shape::thin(1 << 20);
    shape.create(&path);
    let mut shard = Shard::any();
    let disk = shape.open(&path, CacheMode::None);
    disk.maintenance()
        .unwrap()
        .use_journal(&journal(&path))
        .unwrap();
    disk.maintenance().unwrap().wipe_journal().unwrap();
    for seed in 1..3 {
        shard
            .run(&disk, write_atomic(0, &fill(seed, 4096)))
            .unwrap();
    }
    let has_old = || {
        let bytes = std::fs::read(journal(&path)).unwrap();
        bytes.chunks(512).any(|sector| sector == &fill(1, 512)[..])
    };
    assert!(has_old());
    disk.maintenance().unwrap().wipe_journal().unwrap();
    assert!(!has_old());
    shard.run(&disk, write_atomic(0, &fill(4, 4096))).unwrap();
    let image = disk.maintenance().unwrap().file().unwrap();
    drop(disk);
    when_unlocked(|| remove_image(&path, image)).unwrap();
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
}

#[test]
fn a_full_or_read_only_file_system_says_what_it_is() {
    if !root("a small file system") {
        return;
    }
    let place = Mounted::tmpfs(1 << 20);
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("a.img");
    let shape = Shape::thin(1 << 20);
    shape.create(&path);
    let mut shard = Shard::any();
    let disk = shape.open(&path, CacheMode::None);
    disk.maintenance()
        .unwrap()
        .use_journal(&place.path().join("journal"))
        .unwrap();
    shard.run(&disk, write(0, &fill(1, 4096), false)).unwrap();
    let mut failed = |wanted| {
        let failed = shard.run(&disk, write_atomic(0, &fill(2, 4096)));
        assert_eq!(failed.unwrap_err(), wanted);
        assert_eq!(shard.bytes(&disk, 0, 4096), fill(1, 4096));
    };
    failed(DiskError::NoSpace);
    assert_eq!(
        std::fs::read_dir(place.path()).unwrap().count(),
        0,
        "it left something"
    );
    let point = place.path().to_str().unwrap();
    super::tool("mount", &["-o", "remount,ro", point]);
    failed(DiskError::ReadOnly);
}
