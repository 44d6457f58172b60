//! A simulated drive under an image file, for tests of what a power cut leaves.
//!
//! [`Drive::open`] gives the very disk that [`crate::open()`] gives: the modes, their syncs, the
//! reservation of space, the emulation of small blocks are the engine's own. Only what that asks of the
//! kernel ends here instead: reads, writes, syncs and space, those of the control plane included. The
//! file itself has the lock, the length and the direct flag.
//!
//! # What the drive does
//!
//! - A write lands in a cache, of the kernel or of the drive, some time after it began and some time
//!   before its end is told. Readers see it then. It is *stable* once a sync that began later has ended,
//!   or at its own end, where it asked for that (`RWF_DSYNC`).
//! - [`Drive::cut`] leaves of each sector of 512 bytes the stable contents or any newer ones: so writes
//!   are lost, reordered and torn. What was still under way may have got there, too.
//! - A cached write takes space when it is written back, unless it was reserved; a direct or durable
//!   one when it lands. So a flush can fail where the engine has reserved too little.
//! - A sync can lose data, and so can the kernel in between ([`Nature::losses`]). As with Linux, each
//!   descriptor is told once, and one opened later only of what nobody has heard yet.
//! - A process that is killed leaves its writes to the kernel: they have ended, in whole, in part or not at
//!   all, when the image is opened again.
//! - A write that goes to the drive itself can fail half way ([`Nature::breaks`]).
//! - The journal of atomic writes is another file on the same drive, with syncs and losses of its own.
//!
//! # What can be trusted less
//!
//! Real file systems keep an order among their own changes, and most drives write more than 512 bytes
//! at once: what holds here holds there, but not all that happens here can happen there. A durable
//! write never hears of another one's loss.
//!
//! [`Flaw`]s leave a rule out, as an engine would that does not ask for it: whoever checks something
//! on such a drive shows with them that the check can fail.

mod medium;
mod opening;

use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use parking_lot::Mutex;
use ring::{Files, Io};
use rustix::io::Errno;

use crate::Backing;
use crate::decorate::as_inner;
use crate::error::DeviceError;
use crate::file::{FileDisk, Layout};
use crate::image;
use crate::limits::CLAIM_TIME_MAX;
use crate::open::patiently;
use crate::request::{CacheMode, Disk, Execution, Request};
use medium::Medium;
pub(crate) use opening::Opening;

/// What a drive is like.
#[derive(Clone, Debug)]
pub struct Nature {
    /// Where all random choices come from.
    pub seed: u64,
    /// Size in bytes, that of the image.
    pub bytes: u64,
    /// Longest time of a step; a write has two, everything else one.
    pub latency: Duration,
    /// Direct I/O wants multiples of so many bytes.
    pub alignment: u32,
    /// Bytes that the file system has for the image; `None`: as many as it may want.
    pub room: Option<u64>,
    /// Bytes that a sync makes stable in a second; `None`: all in one step.
    pub speed: Option<u64>,
    /// Of a thousand syncs and cached writes, so many lose a part of what is not stable.
    pub losses: u32,
    /// Of a thousand direct or durable writes, so many fail, and leave a part of them.
    pub breaks: u32,
    /// A rule that is left out.
    pub flaw: Option<Flaw>,
}

impl Nature {
    /// A drive that loses nothing while it has power, with room for all.
    pub const fn new(seed: u64, bytes: u64) -> Self {
        Self {
            seed,
            bytes,
            latency: Duration::from_micros(200),
            alignment: 512,
            room: None,
            speed: None,
            losses: 0,
            breaks: 0,
            flaw: None,
        }
    }
}

/// A rule that is left out, to see whether somebody notices.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Flaw {
    /// A write that is to be stable before its end is told is only cached.
    ForgetsDurable,
    /// A flush ends without a sync.
    FlushesNothing,
    /// A change of the cache mode and a clean stop make nothing stable.
    ChangesUnsynced,
    /// Space is not reserved.
    ReservesNothing,
    /// A sync succeeds although data was lost.
    HidesLosses,
    /// What atomic writes note in their journal is never stable.
    ForgetsJournal,
}

/// A drive in memory. It outlives the disks that are opened on it, and power cuts. A clone is the same
/// drive.
#[derive(Clone, Debug)]
pub struct Drive(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    nature: Nature,
    random: Rng,
    image: Contents,
    journal: Contents,
    /// Power cuts so far: an opening of before the last one gets nothing any more.
    cuts: u64,
    /// The power has failed.
    dark: bool,
    /// Steps until it does.
    left: Option<u64>,
    /// A write of the image that fails half way takes the way to it along.
    severs: bool,
    /// The image is out of reach.
    is_severed: bool,
}

/// One of the files.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Place {
    Image,
    Journal,
}

/// What a file holds.
#[derive(Debug)]
struct Contents {
    medium: Medium,
    /// How often data was lost, and up to which of them somebody was told.
    losses: u64,
    told: u64,
    /// What the last one is told as.
    reason: Errno,
}

impl Contents {
    fn new(bytes: u64, room: Option<u64>) -> Self {
        Self {
            medium: Medium::new(bytes, room),
            losses: 0,
            told: 0,
            reason: Errno::IO,
        }
    }

    fn lost(&mut self, reason: Errno) {
        self.losses += 1;
        self.reason = reason;
    }

    fn cut(&mut self, random: &mut Rng) {
        self.medium.cut(random);
        // The kernel that knew of losses is gone.
        self.told = self.losses;
    }
}

impl Drive {
    /// A drive full of zeros.
    pub fn new(nature: Nature) -> Self {
        Self(Arc::new(Mutex::new(State {
            random: Rng::with_seed(nature.seed),
            image: Contents::new(nature.bytes, nature.room),
            journal: Contents::new(Layout::SMALL.bytes(), None),
            nature,
            cuts: 0,
            dark: false,
            left: None,
            severs: false,
            is_severed: false,
        })))
    }

    /// Opens an image whose contents are this drive's. The file must be there and have the drive's
    /// size; nothing is read from it or written to it. One disk at a time.
    ///
    /// # Errors
    /// As [`crate::open()`]; [`DeviceError::Unsupported`] for anything but an image.
    pub fn open(&self, backing: &Backing, mode: CacheMode) -> Result<Arc<dyn Disk>, DeviceError> {
        patiently(CLAIM_TIME_MAX, || self.open_now(backing, mode))
    }

    fn open_now(&self, backing: &Backing, mode: CacheMode) -> Result<Arc<dyn Disk>, DeviceError> {
        let Backing::Image {
            path,
            size,
            provisioning,
            block_size,
            read_only,
        } = backing
        else {
            return Err(DeviceError::Unsupported {
                what: backing.to_string(),
                verb: "use a simulated drive: only images can",
            });
        };
        let alignment = self.0.lock().nature.alignment;
        let opening = Arc::new(Opening::new(Arc::clone(&self.0)));
        let inner = image::open(&image::Spec {
            path,
            size: *size,
            provisioning: *provisioning,
            block_size: *block_size,
            read_only: *read_only,
            mode,
            direct_alignment: Some(alignment),
            drive: Some(&opening),
        })?;
        // It is locked: whoever had it before is gone.
        let mut guard = self.0.lock();
        let state = &mut *guard;
        state.image.medium.end_flights(&mut state.random);
        state.journal.medium.end_flights(&mut state.random);
        drop(guard);
        Ok(Arc::new(OnDrive { inner, opening }))
    }

    /// The power fails after so many more steps of operations; `None`: not by itself.
    pub fn fail_after(&self, steps: Option<u64>) {
        self.0.lock().left = steps;
    }

    /// The power fails now. From here on nothing goes on and nobody is told anything, as if all had
    /// stopped at one moment, until [`Drive::cut`].
    pub fn fail(&self) {
        self.0.lock().dark = true;
    }

    /// There is power again, and nothing was lost: so the moment at which a process was killed can be counted in steps, too.
    pub fn resume(&self) {
        let mut state = self.0.lock();
        state.dark = false;
        state.left = None;
    }

    /// From now on so many of a thousand writes fail half way ([`Nature::breaks`]).
    pub fn set_breaks(&self, of_thousand: u32) {
        self.0.lock().nature.breaks = of_thousand;
    }

    /// From now on so many of a thousand syncs and cached writes lose data ([`Nature::losses`]).
    pub fn set_losses(&self, of_thousand: u32) {
        self.0.lock().nature.losses = of_thousand;
    }

    /// From now on the image can be neither read nor written once a write of it has failed half way, as if it had a way of its own
    /// to the host, and the journal another one. `false`: it can again.
    pub fn set_severs(&self, severs: bool) {
        let mut state = self.0.lock();
        state.severs = severs;
        state.is_severed = false;
    }

    /// Whether the power has failed, and [`Drive::cut`] is to follow.
    pub fn has_failed(&self) -> bool {
        self.0.lock().dark
    }

    /// Decides what is left, and gives power again. Disks that were opened before fail from now on.
    pub fn cut(&self) {
        let mut guard = self.0.lock();
        let state = &mut *guard;
        state.image.cut(&mut state.random);
        state.journal.cut(&mut state.random);
        state.cuts += 1;
        state.dark = false;
        state.left = None;
    }
}

impl State {
    fn has(&self, flaw: Flaw) -> bool {
        self.nature.flaw == Some(flaw)
    }

    fn chance(&mut self, of_thousand: u32) -> bool {
        self.random.u32(0..1000) < of_thousand
    }

    /// Whether there is a way to a file.
    fn reach(&self, place: Place) -> Result<(), Errno> {
        match place {
            Place::Image if self.is_severed => Err(Errno::IO),
            _ => Ok(()),
        }
    }

    /// The contents of a file, and where choices come from.
    fn file(&mut self, place: Place) -> (&mut Contents, &mut Rng) {
        let contents = match place {
            Place::Image => &mut self.image,
            Place::Journal => &mut self.journal,
        };
        (contents, &mut self.random)
    }

    /// What a sync of all takes now, beside its steps.
    fn sync_time(&mut self, place: Place) -> Duration {
        let speed = self.nature.speed;
        let unstable = self.file(place).0.medium.unstable();
        let micros = |speed: u64| unstable * 1_000_000 / speed.max(1);
        Duration::from_micros(speed.map_or(0, micros))
    }

    /// A change lands; `cached`: the kernel writes it back by itself, and may fail at that.
    fn land(&mut self, place: Place, flight: u64, cached: bool) -> Result<u64, Errno> {
        if !cached && self.chance(self.nature.breaks) {
            let (file, random) = self.file(place);
            file.medium.land_in_part(flight, random);
            self.is_severed |= self.severs && place == Place::Image;
            return Err(Errno::IO);
        }
        let loses = cached && self.chance(self.nature.losses);
        let (file, random) = self.file(place);
        let landed = file.medium.land(flight).ok_or(Errno::NOSPC)?;
        if loses && file.medium.lose(landed, random) {
            file.lost(Errno::IO);
        }
        Ok(landed)
    }

    /// Makes stable what landed up to `number`, but for what finds no space and what the drive loses.
    fn write_back(&mut self, place: Place, number: u64) {
        let loses = self.chance(self.nature.losses);
        let (file, random) = self.file(place);
        if file.medium.lacks_room(number) {
            file.lost(Errno::NOSPC);
        }
        if loses && file.medium.lose(number, random) {
            file.lost(Errno::IO);
        }
        file.medium.settle_all(number);
    }
}

/// An image on a drive.
#[derive(Debug)]
struct OnDrive {
    inner: FileDisk,
    opening: Arc<Opening>,
}

impl Disk for OnDrive {
    as_inner!();

    fn execute(&self, io: &Io, request: Request) -> Execution {
        let drive: Arc<dyn Files> = self.opening.clone();
        self.inner.execute(&io.over(drive), request)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use ring::DriverKind;

    use super::*;
    use crate::Provisioning;
    use crate::request::{DiskError, Reply};
    use crate::testing::{Shard, fill, write};
    use crate::tests::{MODES, Shape};
    use crate::wanted::Wanted;

    const SIZE: u64 = 512 << 10;

    fn image(directory: &Path) -> Backing {
        let path = directory.join("a.img");
        Shape::thin(SIZE).create(&path);
        Backing::Image {
            path,
            size: SIZE,
            provisioning: Provisioning::Thin,
            block_size: 512,
            read_only: false,
        }
    }

    /// Writes twice in a mode, and cuts the power: how many of the eight sectors have the second
    /// write then. The first one was flushed.
    fn left(backing: &Backing, seed: u64, mode: CacheMode, fua: bool) -> usize {
        let drive = Drive::new(Nature::new(seed, SIZE));
        let mut shard = Shard::over(DriverKind::Simulated);
        let disk = drive.open(backing, mode).unwrap();
        let (old, new) = (fill(1, 4096), fill(2, 4096));
        shard.run(&*disk, write(8192, &old, false)).unwrap();
        shard.run(&*disk, Request::Flush).unwrap();
        shard.run(&*disk, write(8192, &new, fua)).unwrap();
        assert_eq!(shard.bytes(&*disk, 8192, 4096), new);
        drop(disk);
        drive.cut();
        let disk = drive.open(backing, mode).unwrap();
        let found = shard.bytes(&*disk, 8192, 4096);
        let sectors = |bytes: &[u8]| bytes.chunks(512).map(<[u8]>::to_vec).collect::<Vec<_>>();
        let found = sectors(&found).into_iter();
        let each = found.zip(sectors(&old)).zip(sectors(&new));
        each.map(|((found, old), new)| {
            assert!(found == new || found == old, "a sector has neither");
            usize::from(found == new)
        })
        .sum()
    }

    #[test]
    fn a_cut_leaves_what_is_stable_and_tears_the_rest() {
        let directory = tempfile::tempdir().unwrap();
        let backing = image(directory.path());
        for mode in MODES {
            for seed in 0..20 {
                assert_eq!(left(&backing, seed, mode, true), 8, "{mode}, {seed}");
            }
        }
        let through = |seed| left(&backing, seed, CacheMode::WriteThrough, false);
        assert!((0..20).all(|seed| through(seed) == 8));
        let back: Vec<usize> = (0..40)
            .map(|seed| left(&backing, seed, CacheMode::WriteBack, false))
            .collect();
        assert!(back.iter().any(|count| *count < 8), "{back:?}");
        assert!(back.iter().any(|count| (1..8).contains(count)), "{back:?}");
    }

    #[test]
    fn the_control_plane_syncs_this_drive() {
        let directory = tempfile::tempdir().unwrap();
        let backing = image(directory.path());
        for seed in 0..20 {
            let drive = Drive::new(Nature::new(seed, SIZE));
            let mut shard = Shard::over(DriverKind::Simulated);
            let disk = drive.open(&backing, CacheMode::WriteBack).unwrap();
            shard.run(&*disk, write(0, &fill(3, 4096), false)).unwrap();
            let wanted = Wanted::default();
            disk.set_cache_mode(CacheMode::WriteThrough, &wanted)
                .unwrap();
            drop(disk);
            drive.cut();
            let disk = drive.open(&backing, CacheMode::None).unwrap();
            assert_eq!(shard.bytes(&*disk, 0, 4096), fill(3, 4096), "{seed}");
        }
    }

    /// The engine hears of a loss once, and remembers it; the next opening begins anew.
    #[test]
    fn a_loss_is_told_until_the_image_is_opened_again() {
        let directory = tempfile::tempdir().unwrap();
        let backing = image(directory.path());
        let drive = Drive::new(Nature {
            losses: 1000,
            ..Nature::new(1, SIZE)
        });
        let mut shard = Shard::over(DriverKind::Simulated);
        let disk = drive.open(&backing, CacheMode::WriteBack).unwrap();
        for at in 0..8 {
            shard
                .run(&*disk, write(at * 4096, &fill(4, 4096), false))
                .unwrap();
        }
        let failed = DiskError::Io {
            errno: Errno::IO.raw_os_error(),
        };
        for _ in 0..3 {
            let flushed = shard.run(&*disk, Request::Flush).map(|_| ());
            assert_eq!(flushed, Err(failed));
        }
        assert!(disk.broken().is_some() && disk.flush_blocking().is_err());
        drop(disk);
        let disk = drive.open(&backing, CacheMode::WriteBack).unwrap();
        assert_eq!(disk.broken(), None);
        assert!(matches!(shard.run(&*disk, Request::Flush), Ok(Reply::Done)));
    }

    #[test]
    fn after_a_failure_of_the_power_nothing_ends_until_the_cut() {
        let directory = tempfile::tempdir().unwrap();
        let backing = image(directory.path());
        let drive = Drive::new(Nature::new(1, SIZE));
        let mut shard = Shard::over(DriverKind::Simulated);
        let disk = drive.open(&backing, CacheMode::WriteBack).unwrap();
        drive.fail_after(Some(2));
        shard.start(1, &*disk, write(0, &fill(5, 512), false));
        shard.until(|_| drive.has_failed());
        let later = shard.io().now() + Duration::from_secs(1);
        shard.until(|shard| shard.io().now() > later);
        assert!(!shard.has_ended(1));
        drive.cut();
        assert!(shard.outcome(1).is_err());
        assert!(disk.flush_blocking().is_err());
    }
}
