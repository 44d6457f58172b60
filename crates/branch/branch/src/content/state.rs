//! What a file is at one moment, and how that is told from the next.
//!
//! A file has no version number. What comes nearest is its [`State`]: device, inode, size and both times, of which
//! nobody can set back that of the last change. Whatever is written to a file moves it, before the data does. Where a
//! file system is an image that was made elsewhere, its times are whatever its maker wanted, and another one may take its
//! place with the same: there the mount belongs to the state, too. Three things are not seen in it:
//!
//! - Two writes within one tick of the kernel's clock. So a file that was changed a moment ago is looked at again
//!   after a tick ([`Rest::Young`]), and hashes of it are not kept for long.
//! - The end of a single write call that takes longer than that. Only what has been left alone for
//!   [`limits::STATE_AGE`] counts as [`Rest::Old`].
//! - Pages that are written through a mapping, until the kernel writes them out. Hashes tell, where there are some.

use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use headers::ETag;
use peerdist::Algorithm;
use rustix::fs::{AtFlags, StatxFlags, fstatfs, statx};
use serde::Serialize;

use super::tree::Tree;
use crate::limits;
use crate::store::Clock;

/// What a file is at one moment.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq, Serialize)]
pub(crate) struct State {
    device: u64,
    inode: u64,
    /// Its bytes.
    pub(crate) size: u64,
    /// Seconds since 1970, and nanoseconds.
    modified: (i64, i64),
    changed: (i64, i64),
    /// See [`mount_of`].
    mount: u64,
}

impl State {
    /// Looks at a file that is open.
    pub(crate) fn of(file: &File) -> io::Result<Self> {
        Self::from_metadata(&file.metadata()?).with_mount_of(file)
    }

    /// The state without the mount, which is enough to compare an open file with itself.
    pub(crate) fn from_metadata(file: &Metadata) -> Self {
        Self {
            device: file.dev(),
            inode: file.ino(),
            size: file.size(),
            modified: (file.mtime(), file.mtime_nsec()),
            changed: (file.ctime(), file.ctime_nsec()),
            mount: 0,
        }
    }

    /// Completes the result of [`Self::from_metadata`].
    pub(crate) fn with_mount_of(self, file: &File) -> io::Result<Self> {
        let mount = mount_of(file)?;
        Ok(Self { mount, ..self })
    }

    /// Whether both are states of one inode.
    pub(crate) fn is_same_file(&self, other: &Self) -> bool {
        (self.device, self.inode) == (other.device, other.inode)
    }

    /// Whether the states differ at most in the change time, as they do after a rename.
    pub(crate) fn is_same_but_for_change_time(&self, other: &Self) -> bool {
        let changed = self.changed;
        *self == Self { changed, ..*other }
    }

    /// Whether a write at `now` could leave the change time as it is.
    pub(crate) fn is_within_tick(&self, now: u64) -> bool {
        let changed = i128::from(self.changed.0) * 1000 + i128::from(self.changed.1 / 1_000_000);
        let tick = match self.is_coarse() {
            true => limits::STATE_AGE + limits::TICK,
            false => limits::TICK,
        };
        changed.abs_diff(now.into()) < tick.as_millis()
    }

    /// A name for this state that tells nothing else of it: two versions never share one.
    pub(crate) fn etag(&self) -> Option<ETag> {
        let name = Algorithm::Sha256.hash(&self.to_bytes()).to_string();
        format!("\"{}\"", name.get(..32)?.to_lowercase())
            .parse()
            .ok()
    }

    /// When the file became what it is, where HTTP can say it. Its time can be set to anything, and `cp -p` does; that of
    /// the last change cannot.
    pub(crate) fn modified(&self) -> Option<SystemTime> {
        last_modified(self.modified.0).and_then(|_| last_modified(self.changed.0))
    }

    /// Everything of it.
    pub(crate) fn to_bytes(self) -> Vec<u8> {
        // Numbers can always be written.
        postcard::to_vec(&self).unwrap_or_default()
    }

    /// Whether it was changed so long ago that nothing of that is still under way.
    pub(crate) fn is_old(&self, now: u64) -> bool {
        let changed = u64::try_from(self.changed.0).unwrap_or(0);
        let settled = Duration::from_secs(changed.saturating_add(1)) + limits::STATE_AGE;
        settled <= Duration::from_millis(now)
    }

    /// Whether the file system counts in whole seconds.
    fn is_coarse(&self) -> bool {
        self.changed.1 == 0
    }
}

/// File systems that live where they are written, so that the kernel sets the time of each change: ext2 to ext4, XFS,
/// Btrfs, F2FS, bcachefs, ZFS, tmpfs, NFS.
const WRITTEN_HERE: [i64; 8] = [
    0xEF53,
    0x5846_5342,
    0x9123_683E,
    0xF2F5_2010,
    0xCA45_1A4E,
    0x2FC1_2FC1,
    0x0102_1994,
    0x6969,
];

/// `STATX_MNT_ID_UNIQUE`, Linux 6.8: a mount's number that no other one ever has. Older kernels give `STATX_MNT_ID`.
const MOUNT: StatxFlags = StatxFlags::from_bits_retain(0x4000).union(StatxFlags::MNT_ID);

/// The mount that a file is reached by, where times alone do not tell one file system from the next; else 0, so that
/// names and hashes outlive a restart.
fn mount_of(file: &File) -> io::Result<u64> {
    if WRITTEN_HERE.contains(&fstatfs(file)?.f_type) {
        return Ok(0);
    }
    Ok(statx(file, "", AtFlags::EMPTY_PATH, MOUNT)?.stx_mnt_id)
}

/// A time in whole seconds, where HTTP has a way to say it: from 1970 to 9999.
pub(crate) fn last_modified(seconds: i64) -> Option<SystemTime> {
    const YEAR_10000: u64 = 253_402_300_800;
    let seconds = u64::try_from(seconds).ok();
    let seconds = seconds.filter(|seconds| *seconds < YEAR_10000)?;
    SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(seconds))
}

/// How long a file has been as it is.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Rest {
    /// Long enough: hashes of it are kept.
    Old,
    /// For more than a tick: its state has a name.
    Young,
    /// It is being written to: it can be sent, and has no name.
    None,
}

/// Looks at a file until it has been the same for more than a tick, within a bound.
pub(crate) async fn at_rest(
    tree: &Tree,
    file: &Arc<File>,
    clock: &Clock,
) -> io::Result<(State, Rest)> {
    let look = || {
        let file = Arc::clone(file);
        tree.run(move |_| State::of(&file))
    };
    let mut state = look().await?;
    for _ in 0..limits::LOOKS {
        if state.is_old(clock()) {
            return Ok((state, Rest::Old));
        }
        if state.is_coarse() {
            break;
        }
        // Time has to pass here: only then does the next write get another time.
        tokio::time::sleep(limits::TICK).await;
        let next = look().await?;
        if next == state {
            return Ok((state, Rest::Young));
        }
        state = next;
    }
    Ok((state, Rest::None))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn images_are_told_apart_by_their_mounts() {
        let elsewhere = State::of(&File::open("/proc/version").unwrap()).unwrap();
        assert_ne!(elsewhere.mount, 0);
        let here = tempfile::tempfile_in("/dev/shm").unwrap();
        let here = State::of(&here).unwrap();
        assert_eq!(here.mount, 0);
        let other = State {
            mount: elsewhere.mount + 1,
            ..elsewhere
        };
        assert_ne!(other.etag(), elsewhere.etag());
    }
}
