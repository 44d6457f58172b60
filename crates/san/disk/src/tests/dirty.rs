//! Write-back with a limit, and what the page cache serves.

use std::time::Duration;

use ring::DriverKind;
use rustix::fs::Advice;

use super::{Mounted, Shape, root};
use crate::file::FileDisk;
use crate::limits::CACHE_LIMIT_MIN;
use crate::power::{Drive, Nature};
use crate::request::{CacheMode, Disk, DiskError, Reply, Request};
use crate::testing::{Shard, fill, read, shards, write};
use crate::wanted::Wanted;
use crate::{Backing, Provisioning};

const PIECE: u64 = 64 << 10;
const LIMIT: u64 = 16 * PIECE;
/// Several times the limit.
const WRITES: u64 = 64;

fn data(key: u64) -> Vec<u8> {
    fill(key as u8, PIECE as usize)
}

/// A disk with that limit, in write-back.
fn limited(directory: &std::path::Path) -> FileDisk {
    let path = directory.join("a.img");
    let shape = Shape::thin(WRITES * PIECE);
    shape.create(&path);
    let disk = shape.open(&path, CacheMode::WriteBack);
    disk.maintenance().unwrap().set_cache_limit(LIMIT);
    disk
}

fn write_all_at_once(shard: &mut Shard, disk: &dyn Disk) {
    for key in 0..WRITES {
        shard.start(key, disk, write(key * PIECE, &data(key), false));
    }
}

fn have_ended(shard: &Shard) -> bool {
    (0..WRITES).all(|key| shard.has_ended(key))
}

/// Where this machine's disk is slow, a write may be told to come again, as initiators do.
fn arrives(shard: &mut Shard, disk: &dyn Disk, key: u64) {
    while let Err(error) = shard.outcome(key) {
        assert_eq!(error, DiskError::Busy);
        shard.start(key, disk, write(key * PIECE, &data(key), false));
    }
}

#[test]
fn what_waits_stays_below_the_limit_and_everybody_gets_through() {
    for mut shard in shards() {
        let directory = tempfile::tempdir().unwrap();
        let disk = limited(directory.path());
        write_all_at_once(&mut shard, &disk);
        let mut most = 0;
        shard.until(|shard| {
            most = most.max(disk.maintenance().unwrap().cached().dirty);
            have_ended(shard)
        });
        assert!(most > LIMIT / 2 && most <= LIMIT, "{most}");
        for key in 0..WRITES {
            arrives(&mut shard, &disk, key);
            assert!(shard.bytes(&disk, key * PIECE, PIECE as usize) == data(key));
        }
        shard.run(&disk, Request::Flush).unwrap();
        // A thread may still answer for a part; this waits for it.
        disk.flush_blocking().unwrap();
        assert_eq!(disk.maintenance().unwrap().cached().dirty, 0);
        // One that is larger than the limit comes alone.
        disk.maintenance().unwrap().set_cache_limit(PIECE / 2);
        for key in 0..3 {
            let again = write(key * PIECE, &data(key), false);
            shard.run(&disk, again).unwrap();
            assert_eq!(disk.maintenance().unwrap().cached().dirty, PIECE);
        }
    }
}

#[test]
fn a_disk_that_takes_nothing_stops_its_own_writers_alone() {
    for mut shard in shards() {
        let directory = tempfile::tempdir().unwrap();
        let elsewhere = tempfile::tempdir().unwrap();
        let (slow, other) = (limited(directory.path()), limited(elsewhere.path()));
        let held = slow.core().hold_blocking_syncs();
        write_all_at_once(&mut shard, &slow);
        shard.until(|_| slow.maintenance().unwrap().cached().dirty == LIMIT);
        shard.run(&other, write(0, &data(1), true)).unwrap();
        assert!(!have_ended(&shard), "nobody waits for the disk");
        assert_eq!(slow.maintenance().unwrap().cached().dirty, LIMIT);
        drop(held);
        for key in 0..WRITES {
            arrives(&mut shard, &slow, key);
        }
    }
}

/// Somebody may wait for those writes: an abort, or a reservation.
#[test]
fn a_write_that_finds_no_room_is_told_to_come_again() {
    let directory = tempfile::tempdir().unwrap();
    // Here time passes as soon as there is nothing to do.
    let mut shard = Shard::over(DriverKind::Simulated);
    let disk = limited(directory.path());
    let held = disk.core().hold_blocking_syncs();
    write_all_at_once(&mut shard, &disk);
    shard.until(have_ended);
    let outcomes: Vec<_> = (0..WRITES).map(|key| shard.outcome(key).err()).collect();
    let (done, rest) = outcomes.split_at((LIMIT / PIECE) as usize);
    assert!(done.iter().all(Option::is_none), "{done:?}");
    assert!(
        rest.iter().all(|end| *end == Some(DiskError::Busy)),
        "{rest:?}"
    );
    assert_eq!(disk.maintenance().unwrap().cached().dirty, LIMIT);
    drop(held);
    disk.flush_blocking().unwrap();
    shard.run(&disk, write(0, &data(1), false)).unwrap();
}

/// One that takes a mebibyte in a second, and writers who each send the next write at once.
#[test]
fn a_slow_drive_lets_nobody_wait_for_long() {
    const LEN: u64 = 16 << 10;
    const WRITERS: usize = 16;
    let (size, directory) = (CACHE_LIMIT_MIN / 2, tempfile::tempdir().unwrap());
    let path = directory.path().join("a.img");
    Shape::thin(size).create(&path);
    let drive = Drive::new(Nature {
        latency: Duration::ZERO,
        speed: Some(1 << 20),
        ..Nature::new(1, size)
    });
    let backing = Backing::Image {
        path,
        size,
        provisioning: Provisioning::Thin,
        block_size: 512,
        read_only: false,
    };
    let disk = drive.open(&backing, CacheMode::WriteBack).unwrap();
    disk.maintenance().unwrap().set_cache_limit(CACHE_LIMIT_MIN);
    let mut shard = Shard::any();
    let start = shard.io().now();
    let (mut begun, mut longest) = ([None; WRITERS], Duration::ZERO);
    for number in 0.. {
        let now = shard.io().now();
        if now > start + Duration::from_secs(4) {
            break;
        }
        let is_free =
            |shard: &Shard, key: usize| begun[key].is_none() || shard.has_ended(key as u64);
        shard.until(|shard| (0..WRITERS).any(|key| is_free(shard, key)));
        let key = (0..WRITERS).find(|key| is_free(&shard, *key)).unwrap();
        let now = shard.io().now();
        if let Some(begun) = begun[key].replace(now) {
            shard.outcome(key as u64).unwrap();
            longest = longest.max(now - begun);
        }
        let next = write(number * LEN % size, &fill(7, LEN as usize), false);
        shard.start(key as u64, &*disk, next);
    }
    for (key, begun) in begun.into_iter().enumerate() {
        shard.outcome(key as u64).unwrap();
        longest = longest.max(shard.io().now() - begun.unwrap());
    }
    assert!(longest < Duration::from_secs(3), "{longest:?}");
}

/// More room is more room at once, though the disk still takes nothing.
#[test]
fn a_higher_limit_lets_those_go_that_wait() {
    let (mut shard, directory) = (Shard::any(), tempfile::tempdir().unwrap());
    let disk = limited(directory.path());
    let held = disk.core().hold_blocking_syncs();
    write_all_at_once(&mut shard, &disk);
    shard.until(|_| disk.maintenance().unwrap().cached().dirty == LIMIT);
    disk.maintenance()
        .unwrap()
        .set_cache_limit(2 * WRITES * PIECE);
    shard.until(have_ended);
    assert_eq!(disk.maintenance().unwrap().cached().dirty, WRITES * PIECE);
    drop(held);
}

#[test]
fn nothing_waits_after_a_flush_nor_in_other_modes() {
    let (mut shard, directory) = (Shard::any(), tempfile::tempdir().unwrap());
    let disk = limited(directory.path());
    let mut dirty = |disk: &FileDisk, fua| {
        shard.run(disk, write(0, &data(1), fua)).unwrap();
        disk.maintenance().unwrap().cached().dirty
    };
    assert_eq!(dirty(&disk, false), PIECE);
    disk.flush_blocking().unwrap();
    assert_eq!(disk.maintenance().unwrap().cached().dirty, 0);
    assert_eq!(dirty(&disk, true), 0);
    assert_eq!(dirty(&disk, false), PIECE);
    disk.set_cache_mode(CacheMode::WriteThrough, &Wanted::default())
        .unwrap();
    assert_eq!(disk.maintenance().unwrap().cached().dirty, 0);
    assert_eq!(dirty(&disk, false), 0);
}

#[test]
fn reads_from_memory_are_told_from_those_of_the_disk() {
    if !root("a file system whose pages can be dropped") {
        return;
    }
    let mounted = Mounted::ext4(16 << 20, 512);
    let path = mounted.path().join("a.img");
    let shape = Shape::thin(1 << 20);
    for mut shard in shards() {
        shape.create(&path);
        let disk = shape.open(&path, CacheMode::WriteThrough);
        shard.run(&disk, write(0, &data(7), false)).unwrap();
        let look = |shard: &mut Shard, disk: &FileDisk| {
            let found = match disk.at_once(read(0, PIECE as usize)) {
                Ok(found) => found,
                // It has to wait.
                Err(request) => shard.run(disk, request),
            };
            let Ok(Reply::Read(found)) = found else {
                panic!("{found:?}");
            };
            assert!(found[..] == data(7));
            (
                disk.maintenance().unwrap().cached().hits,
                disk.maintenance().unwrap().cached().misses,
            )
        };
        assert_eq!(look(&mut shard, &disk), (1, 0));
        // The disk may have read it before the look is over.
        let missed = (0..100).any(|_| {
            rustix::fs::fadvise(&disk.core().file, 0, None, Advice::DontNeed).unwrap();
            look(&mut shard, &disk).1 > 0
        });
        assert!(missed);
        drop(disk);
        shard.until_free(&path);
        let direct = shape.open(&path, CacheMode::None);
        assert_eq!(look(&mut shard, &direct), (0, 0));
        drop(direct);
        std::fs::remove_file(&path).unwrap();
    }
}
