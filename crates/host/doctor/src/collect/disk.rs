//! The data directory: space, and a short measurement of its disk.
//!
//! The measurement writes into a file that has no name (or, where the file system has no such
//! files, one whose name goes right after it is made), so that nothing stays whatever happens.

use std::collections::HashSet;
use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, Mode, OFlags, ioctl_ficlone, openat, statvfs};

use crate::collect::{Roots, now, within};
use crate::facts::{Fact, ImageFileSystem, Space, Speed, Storage};
use crate::limits;
use crate::wishes::{Role, Wishes};

/// File systems on which a snapshot is always a copy. Sanctum does not use the reflinks of ZFS.
const COPYING: [&str; 4] = ["ext2", "ext3", "ext4", "zfs"];

pub(super) fn look(roots: &Roots, wishes: &Wishes) -> Storage {
    let directory = wishes.data_dir.clone();
    let mounts = roots.text("/proc/mounts").unwrap_or_default();
    let images = images(wishes, mounts.clone());
    let asked = directory.clone();
    let space = within(limits::COMMAND_TIME, move || space(&asked, &mounts));
    let speed = measure(&space, wishes.disk_probe_bytes);
    Storage {
        space: Fact::from(format!("statvfs {}", directory.display()), space),
        speed: Fact::from(format!("write test in {}", directory.display()), speed),
        directory,
        images,
    }
}

pub(super) fn broken(wishes: &Wishes) -> Storage {
    Storage {
        directory: wishes.data_dir.clone(),
        space: super::broken("statvfs"),
        speed: super::broken("writing"),
        images: vec![super::broken("FICLONE")],
    }
}

/// Tests each file system that holds images of a SAN.
fn images(wishes: &Wishes, mounts: String) -> Vec<Fact<ImageFileSystem>> {
    if wishes.role != Role::San {
        return Vec::new();
    }
    let mut directories = wishes.image_dirs.clone();
    if directories.is_empty() {
        directories.push(wishes.data_dir.join("images"));
    }
    let tested = within(limits::IMAGE_PROBE_TIME, move || {
        let mut devices = HashSet::new();
        directories
            .retain(|path| fs::metadata(path).map_or(true, |found| devices.insert(found.dev())));
        let test = |directory| Fact::from("FICLONE", try_reflink(directory, &mounts));
        Ok(directories.into_iter().map(test).collect())
    });
    tested.unwrap_or_else(|error| vec![Fact::unknown("FICLONE", error)])
}

/// Clones an empty file, so the test writes no data.
fn try_reflink(directory: PathBuf, mounts: &str) -> Result<ImageFileSystem, String> {
    let Space { at, kind, .. } = space(&directory, mounts)?;
    let file = || nameless(&at).map_err(|error| format!("{}: {error}", at.display()));
    let reflinks = !COPYING.contains(&kind.as_str()) && ioctl_ficlone(file()?, file()?).is_ok();
    Ok(ImageFileSystem {
        directory,
        kind,
        reflinks,
    })
}

fn space(directory: &Path, mounts: &str) -> Result<Space, String> {
    let at = directory
        .ancestors()
        .find(|path| path.is_dir())
        .ok_or_else(|| {
            format!(
                "neither {} nor any of its parent directories exists",
                directory.display()
            )
        })?;
    let at = fs::canonicalize(at).map_err(|error| format!("{}: {error}", at.display()))?;
    let found = statvfs(&at).map_err(|error| format!("{}: {error}", at.display()))?;
    Ok(Space {
        total: found.f_blocks.saturating_mul(found.f_frsize),
        available: found.f_bavail.saturating_mul(found.f_frsize),
        kind: kind(mounts, &at),
        at,
    })
}

/// Kind of the file system that is mounted nearest above.
fn kind(mounts: &str, at: &Path) -> String {
    let mut best: (usize, &str) = (0, "unknown");
    for line in mounts.lines() {
        let mut words = line.split(' ').skip(1);
        let (Some(place), Some(kind)) = (words.next(), words.next()) else {
            continue;
        };
        let place = place.replace("\\040", " ");
        if at.starts_with(&place) && place.len() >= best.0 {
            best = (place.len(), kind);
        }
    }
    best.1.to_owned()
}

fn measure(space: &Result<Space, String>, bytes: u64) -> Result<Speed, String> {
    let bytes = bytes.min(limits::DISK_PROBE_BYTES_MAX);
    if bytes == 0 {
        return Err("the test is disabled".to_owned());
    }
    let space = space.clone()?;
    if space.available / 4 < bytes {
        return Err("not enough free space for the test".to_owned());
    }
    within(limits::DISK_PROBE_TIME, move || {
        let file =
            nameless(&space.at).map_err(|error| format!("{}: {error}", space.at.display()))?;
        write(&file, bytes).map_err(|error| format!("{}: {error}", space.at.display()))
    })
}

/// A file without a name.
fn nameless(directory: &Path) -> std::io::Result<File> {
    let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
    match openat(CWD, directory, flags, Mode::RUSR | Mode::WUSR) {
        Ok(file) => Ok(File::from(file)),
        Err(rustix::io::Errno::OPNOTSUPP | rustix::io::Errno::ISDIR) => {
            let name = format!(".sanctum-doctor-{}", std::process::id());
            let path: PathBuf = directory.join(name);
            let mut options = OpenOptions::new();
            let file = options
                .read(true)
                .write(true)
                .create_new(true)
                .mode(0o600)
                .open(&path)?;
            fs::remove_file(&path)?;
            Ok(file)
        }
        Err(error) => Err(error.into()),
    }
}

fn write(file: &File, bytes: u64) -> std::io::Result<Speed> {
    let piece = noise(limits::DISK_PROBE_PIECE);
    let bound = now() + limits::DISK_PROBE_TIME / 2;
    let begun = now();
    let mut done = 0u64;
    while done < bytes && now() < bound {
        file.write_all_at(&piece, done)?;
        done += piece.len() as u64;
    }
    file.sync_all()?;
    let took = now().duration_since(begun).as_micros().max(1);
    let rate = u128::from(done) * 1_000_000 / took;
    let mut syncs = Vec::new();
    for number in 0..limits::DISK_PROBE_SYNCS {
        let one = now();
        if one > bound && number > 0 {
            break;
        }
        file.write_all_at(&piece[..4096], u64::from(number) * 4096)?;
        file.sync_data()?;
        syncs.push(u64::try_from(now().duration_since(one).as_micros()).unwrap_or(u64::MAX));
    }
    syncs.sort_unstable();
    Ok(Speed {
        bytes: done,
        bytes_per_second: u64::try_from(rate).unwrap_or(u64::MAX),
        sync_median_us: syncs.get(syncs.len() / 2).copied().unwrap_or(0),
        sync_worst_us: syncs.last().copied().unwrap_or(0),
    })
}

/// Bytes that no disk compresses: a linear congruential sequence.
fn noise(length: usize) -> Vec<u8> {
    let mut state = 0x9E37_79B9_7F4A_7C15_u64;
    let mut next = || {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (state >> 56).to_le_bytes()[0]
    };
    (0..length).map(|_| next()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_measured_and_left_as_it_was() {
        let place = tempfile::tempdir().unwrap();
        let there = place.path().join("not/yet/made");
        let space = space(&there, "tmpfs / ext4 rw\n");
        assert_eq!(space.as_ref().unwrap().kind, "ext4");
        let speed = measure(&space, 1 << 20).unwrap();
        assert_eq!(speed.bytes, 1 << 20);
        assert!(speed.bytes_per_second > 0 && speed.sync_worst_us >= speed.sync_median_us);
        assert_eq!(fs::read_dir(place.path()).unwrap().count(), 0);
        assert!(measure(&space, 0).unwrap_err().contains("disabled"));
    }

    #[test]
    fn the_nearest_mount_counts() {
        let mounts = "a / ext4 rw\nb /var xfs rw\nc /var/lib\\040x tmpfs rw\n";
        assert_eq!(kind(mounts, Path::new("/var/lib")), "xfs");
        assert_eq!(kind(mounts, Path::new("/var/lib x/y")), "tmpfs");
        assert_eq!(kind(mounts, Path::new("/srv")), "ext4");
    }
}
