//! Shared syncs: a sync covers only writes that completed before it began, and its failure fails those writes and all
//! later ones.

use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::{io, thread};

use parking_lot::Mutex;
use ring::{Doing, DriverKind, Files, Io, Op, Outcome};
use rustix::io::Errno;

use super::space::Liar;
use super::{Mounted, Shape, root, space_of, when_unlocked};
use crate::file::FileDisk;
use crate::limits::RESERVE_GRANULE;
use crate::power::{Drive, Nature};
use crate::request::{CacheMode, Disk, DiskError, Execution, Request};
use crate::testing::{Shard, fill, shards, write};
use crate::{Backing, Provisioning, block};

const PAGE: usize = 4096;
const SIZE: u64 = 1 << 20;
/// With a given alignment, an image does not use the FUA support of the host's drive.
const SHAPE: Shape = Shape {
    alignment: Some(4096),
    ..Shape::thin(SIZE)
};
const LOST: DiskError = DiskError::Io {
    errno: Errno::IO.raw_os_error(),
};

/// Each cache mode, and whether a write needs FUA to be durable in it.
const DURABLE: [(CacheMode, bool); 3] = [
    (CacheMode::WriteThrough, false),
    (CacheMode::WriteBack, true),
    (CacheMode::None, true),
];

fn page(number: u64, fua: bool) -> Request {
    write(number * PAGE as u64, &fill(number as u8, PAGE), fua)
}

/// The results of operations in the order of their start; `None` while one is running.
type Results = Mutex<Vec<Option<Result<(), Errno>>>>;

/// A kernel whose writes and syncs complete when the test says so.
#[derive(Debug, Default)]
struct Manual {
    writes: Results,
    syncs: Results,
}

/// Stands for the error of an eager write that could not start write-back.
const WRITE_BACK_FAILED: Errno = Errno::UCLEAN;

async fn completion(results: &Results) -> io::Result<()> {
    let index = results.lock().len();
    results.lock().push(None);
    let result = std::future::poll_fn(|_| results.lock()[index].map_or(Poll::Pending, Poll::Ready));
    result.await.map_err(|errno| match errno {
        WRITE_BACK_FAILED => io::Error::other(errno),
        _ => errno.into(),
    })
}

impl Files for Manual {
    fn run(self: Arc<Self>, _: Io, op: Op) -> Doing {
        Box::pin(async move {
            match op {
                Op::Write { buffer, .. } => {
                    let result = completion(&self.writes).await;
                    Outcome::Written { buffer, result }
                }
                Op::Sync { .. } => Outcome::Done(completion(&self.syncs).await),
                Op::Extent { .. } => Outcome::Extent(Ok((true, SIZE))),
                _ => Outcome::Done(Ok(())),
            }
        })
    }
}

/// Requests on an image over [`Manual`], numbered in the order of their start.
struct Script {
    running: Vec<(usize, Execution)>,
    results: Vec<Option<Result<(), DiskError>>>,
    kernel: Arc<Manual>,
    disk: FileDisk,
    shard: Shard,
    _directory: tempfile::TempDir,
}

impl Script {
    fn with_writes(mode: CacheMode, fua: bool, count: u64) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a.img");
        Shape::thin(SIZE).create(&path);
        let mut script = Self {
            running: Vec::new(),
            results: Vec::new(),
            kernel: Arc::default(),
            disk: SHAPE.open(&path, mode),
            shard: Shard::any(),
            _directory: directory,
        };
        (0..count).for_each(|number| script.start(page(number, fua)));
        script
    }

    fn start(&mut self, request: Request) {
        let io = self.shard.io().over(self.kernel.clone());
        self.running
            .push((self.results.len(), self.disk.execute(&io, request)));
        self.results.push(None);
        self.poll();
    }

    fn poll(&mut self) {
        let mut context = Context::from_waker(Waker::noop());
        for _ in 0..4 {
            self.running.retain_mut(|(index, execution)| {
                if let Poll::Ready(result) = execution.as_mut().poll(&mut context) {
                    self.results[*index] = Some(result.map(drop));
                }
                self.results[*index].is_none()
            });
        }
    }

    fn end_writes(&mut self, writes: Range<usize>, result: Result<(), Errno>) {
        self.kernel.writes.lock()[writes].fill(Some(result));
        self.poll();
    }

    /// Completes a sync, which must be the latest one.
    fn end_sync(&mut self, index: usize, result: Result<(), Errno>) {
        assert_eq!(self.kernel.syncs.lock().len(), index + 1);
        self.kernel.syncs.lock()[index] = Some(result);
        self.poll();
    }
}

const GOOD: Option<Result<(), DiskError>> = Some(Ok(()));

#[test]
fn a_sync_covers_only_writes_that_completed_before_it_began() {
    for (mode, fua) in DURABLE {
        let mut script = Script::with_writes(mode, fua, 4);
        script.end_writes(0..2, Ok(()));
        script.end_writes(2..4, Ok(()));
        script.start(Request::Flush);
        assert_eq!(script.results, [None; 5], "{mode}");
        script.end_sync(0, Ok(()));
        assert_eq!(script.results, [GOOD, GOOD, None, None, None]);
        script.start(page(4, fua));
        script.end_writes(4..5, Ok(()));
        script.end_sync(1, Ok(()));
        assert_eq!(script.results, [GOOD, GOOD, GOOD, GOOD, GOOD, None]);
        script.end_sync(2, Ok(()));
        assert_eq!(script.results, [GOOD; 6]);
    }
}

#[test]
fn a_failed_sync_fails_its_writes_and_all_later_ones() {
    for (mode, fua) in DURABLE {
        let mut script = Script::with_writes(mode, fua, 4);
        // Two writes are covered, one waits for the next sync, and one is still running.
        script.end_writes(0..2, Ok(()));
        script.end_writes(2..3, Ok(()));
        script.end_sync(0, Err(Errno::IO));
        script.end_writes(3..4, Ok(()));
        script.start(page(4, fua));
        script.start(Request::Flush);
        assert_eq!(script.results, [Some(Err(LOST)); 6], "{mode}");
        assert_eq!(
            script.kernel.writes.lock().len(),
            4,
            "a refused write changes nothing"
        );
        assert_eq!(script.disk.broken(), Some(LOST));
    }
}

#[test]
fn a_loss_that_only_an_eager_write_sees_fails_the_concurrent_sync() {
    let mut script = Script::with_writes(CacheMode::WriteThrough, false, 2);
    script.end_writes(0..1, Ok(()));
    script.end_sync(0, Ok(()));
    script.end_writes(1..2, Err(WRITE_BACK_FAILED));
    assert_eq!(script.results, [Some(Err(LOST)); 2]);
}

#[test]
fn a_failed_write_fails_no_other() {
    for (mode, fua) in DURABLE {
        let mut script = Script::with_writes(mode, fua, 2);
        script.end_writes(0..1, Err(Errno::NOSPC));
        script.end_writes(1..2, Ok(()));
        script.end_sync(0, Ok(()));
        assert_eq!(
            script.results,
            [Some(Err(DiskError::NoSpace)), GOOD],
            "{mode}"
        );
    }
}

#[test]
fn a_sync_that_is_refused_or_abandoned_covers_nothing() {
    for (mode, fua) in DURABLE {
        let mut script = Script::with_writes(mode, fua, 3);
        script.end_writes(0..3, Ok(()));
        script.end_sync(0, Err(Errno::AGAIN));
        drop(script.running.remove(0));
        script.poll();
        assert_eq!(
            script.results,
            [Some(Err(DiskError::Busy)), None, None],
            "{mode}"
        );
        script.end_sync(2, Ok(()));
        assert_eq!(script.results[2], GOOD);
    }
}

#[test]
fn first_writes_into_a_thin_image_share_one_sync_across_shards() {
    for (mode, fua) in DURABLE {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a.img");
        Shape::thin(SIZE).create(&path);
        let disk = &SHAPE.open(&path, mode);
        thread::scope(|scope| {
            let _running = disk.core().hold_syncs();
            for first in [0, 80, 160] {
                scope.spawn(move || {
                    let mut shard = shards().pop().unwrap();
                    (first..first + 8).for_each(|key| shard.start(key, disk, page(key, fua)));
                    (first..first + 8).for_each(|key| drop(shard.outcome(key).unwrap()));
                });
            }
            crate::testing::eventually(|| disk.core().syncs_waiting() == 24);
        });
        assert_eq!(disk.core().syncs_started(), 2, "{mode}");
    }
}

#[test]
fn nothing_is_acknowledged_after_the_storage_has_lost_writes() {
    for (mode, fua) in DURABLE {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a.img");
        Shape::thin(SIZE).create(&path);
        let (disk, mut shard) = (&SHAPE.open(&path, mode), Shard::any());
        let is_lost = Arc::new(Mutex::new(false));
        let (file, asked) = (disk.maintenance().unwrap(), Arc::clone(&is_lost));
        file.guard(Box::new(move || *asked.lock()));
        shard.start(0, disk, page(0, fua));
        assert!(shard.outcome(0).is_ok());
        let running = disk.core().hold_syncs();
        shard.start(1, disk, page(1, fua));
        shard.start(2, disk, Request::Flush);
        *is_lost.lock() = true;
        drop(running);
        for key in [1, 2] {
            assert_eq!(shard.outcome(key).err(), Some(DiskError::Gone), "{mode}");
        }
    }
}

/// Writes groups of eight pages until a write fails, and returns the acknowledged pages.
fn write_until_failure(shard: &mut Shard, disk: &dyn Disk, first: u64, fua: bool) -> Vec<u64> {
    let mut good = Vec::new();
    for start in (first..).step_by(8) {
        (start..start + 8).for_each(|key| shard.start(key, disk, page(key, fua)));
        good.extend((start..start + 8).filter(|key| shard.outcome(*key).is_ok()));
        if good.len() as u64 != start + 8 - first {
            break;
        }
    }
    good
}

#[test]
fn a_failing_disk_holds_every_write_that_any_shard_acknowledged() {
    if !root("a disk that loses writes") {
        return;
    }
    for (mode, fua) in DURABLE {
        let liar = Liar::new();
        let disk = &when_unlocked(|| block::open(liar.device.node(), None, false, mode)).unwrap();
        let good = thread::scope(|scope| {
            let writer = |number: usize| {
                scope.spawn(move || {
                    let mut shards = shards();
                    let mut shard = shards.swap_remove(number % shards.len());
                    write_until_failure(&mut shard, disk, number as u64 * 1024, fua)
                })
            };
            [0, 1, 2, 3]
                .map(writer)
                .map(|thread| thread.join().unwrap())
                .concat()
        });
        assert!(good.len() >= 32, "{mode}: {} writes", good.len());
        let medium = std::fs::File::open(liar.medium()).unwrap();
        let mut found = vec![0; PAGE];
        for number in &good {
            medium
                .read_exact_at(&mut found, number * PAGE as u64)
                .unwrap();
            assert!(found == fill(*number as u8, PAGE), "{mode}: page {number}");
        }
        // The page has space, so only an earlier failed sync can fail it. Direct writes failed without a sync.
        let again = Shard::any().run(disk, page(good[0], fua));
        assert_eq!(again.is_ok(), mode == CacheMode::None, "{mode}");
    }
}

#[test]
fn an_error_consumed_on_the_writing_descriptor_still_fails_the_sync() {
    if !root("a disk that loses writes") {
        return;
    }
    for mut shard in shards() {
        let liar = Liar::new();
        let disk =
            when_unlocked(|| block::open(liar.device.node(), None, false, CacheMode::WriteThrough))
                .unwrap();
        let running = disk.core().hold_syncs();
        shard.start(0, &disk, write(0, &fill(1, 2 << 20), false));
        shard.until(|_| disk.core().syncs_waiting() == 1);
        rustix::fs::fdatasync(&disk.core().file).unwrap_err();
        drop(running);
        assert!(matches!(shard.outcome(0), Err(DiskError::Io { .. })));
    }
}

/// The simulated drive allocates space at write-back, as NFS does.
#[test]
fn a_full_disk_fails_single_writes_and_not_the_sync() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("a.img");
    Shape::thin(SIZE).create(&path);
    let backing = Backing::Image {
        path,
        size: SIZE,
        provisioning: Provisioning::Thin,
        block_size: 512,
        read_only: false,
    };
    let drive = Drive::new(Nature {
        room: Some(20 * PAGE as u64),
        ..Nature::new(0, SIZE)
    });
    let disk = drive.open(&backing, CacheMode::WriteThrough).unwrap();
    let mut shard = Shard::over(DriverKind::Simulated);
    assert_eq!(write_until_failure(&mut shard, &*disk, 0, false).len(), 20);
    shard.run(&*disk, page(0, false)).unwrap();
}

#[test]
fn write_through_keeps_an_image_on_ext4_thin() {
    if !root("an ext4 file system") {
        return;
    }
    let mounted = Mounted::ext4(16 << 20, 512);
    let path = mounted.path().join("a.img");
    Shape::thin(SIZE).create(&path);
    let disk = Shape::thin(SIZE).open(&path, CacheMode::WriteThrough);
    Shard::any().run(&disk, page(100, false)).unwrap();
    assert!(space_of(&path) < RESERVE_GRANULE);
}
