//! Who uses a block device: mounts, swap, devices on top of it, programs that have it open.

use std::collections::BTreeSet;
use std::fmt;
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use crate::fuse::unescape;
use crate::limits;

/// One user.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum User {
    /// A file system is mounted from it, here.
    Mount(PathBuf),
    /// A file system is mounted from it in another mount namespace, which this process lives in.
    OtherMount {
        /// The process's number.
        pid: u32,
        /// Its name.
        name: String,
        /// Where, as that process sees it.
        place: PathBuf,
    },
    /// It is swapped to.
    Swap(PathBuf),
    /// A block device stands on it (a volume group, a RAID, an encrypted disk).
    Holder(String),
    /// A program has it open.
    Process {
        /// Its number.
        pid: u32,
        /// Its name.
        name: String,
    },
}

impl fmt::Display for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Mount(place) => write!(f, "mounted on {}", place.display()),
            Self::OtherMount { pid, name, place } => {
                let place = place.display();
                write!(
                    f,
                    "mounted on {place} in the namespace of {name} (process {pid})"
                )
            }
            Self::Swap(device) => write!(f, "swap on {}", device.display()),
            Self::Holder(name) => write!(f, "held by {name}"),
            Self::Process { pid, name } => write!(f, "open in {name} (process {pid})"),
        }
    }
}

/// The users of a block device and of its partitions, at most [`limits::LOOP_USERS_MAX`]; each mount
/// namespace is looked at once, through one of its processes.
///
/// # Errors
/// The device is none, or /proc or /sys cannot be read.
pub fn users(device: &Path) -> io::Result<Vec<User>> {
    let numbers = numbers(device)?;
    let mut found = BTreeSet::new();
    let list = std::fs::read("/proc/self/mountinfo")?;
    let here: BTreeSet<_> = mounts(&numbers, &list).collect();
    swaps(&numbers, &mut found);
    holders(device, &mut found);
    programs(&numbers, &mut found)?;
    // What others see of a mount of ours mostly goes with it; what stays is told then.
    found.retain(|user| !matches!(user, User::OtherMount { place, .. } if here.contains(place)));
    found.extend(here.into_iter().map(User::Mount));
    Ok(found.into_iter().take(limits::LOOP_USERS_MAX).collect())
}

fn number_of(path: &Path) -> io::Result<u64> {
    let metadata = std::fs::metadata(path)?;
    if metadata.file_type().is_block_device() {
        Ok(metadata.rdev())
    } else {
        Err(io::ErrorKind::InvalidInput.into())
    }
}

fn sys_of(device: &Path) -> PathBuf {
    let name = device.file_name().unwrap_or_default();
    Path::new("/sys/class/block").join(name)
}

/// The device's number and its partitions'.
fn numbers(device: &Path) -> io::Result<BTreeSet<u64>> {
    let mut all = BTreeSet::from([number_of(device)?]);
    for part in partitions(device) {
        all.extend(device_number(&part));
    }
    Ok(all)
}

fn partitions(device: &Path) -> Vec<PathBuf> {
    let Ok(entries) = std::fs::read_dir(sys_of(device)) else {
        return Vec::new();
    };
    entries
        .flatten()
        .map(|entry| entry.path())
        .filter(|path| path.join("partition").exists())
        .collect()
}

fn device_number(directory: &Path) -> Option<u64> {
    let text = std::fs::read_to_string(directory.join("dev")).ok()?;
    parse_number(text.trim())
}

fn parse_number(text: &str) -> Option<u64> {
    let (major, minor) = text.split_once(':')?;
    Some(rustix::fs::makedev(
        major.parse().ok()?,
        minor.parse().ok()?,
    ))
}

/// Where these devices are mounted, by a list of mounts.
fn mounts(numbers: &BTreeSet<u64>, list: &[u8]) -> impl Iterator<Item = PathBuf> {
    use std::os::unix::ffi::OsStringExt;
    list.split(|byte| *byte == b'\n').filter_map(|line| {
        let mut words = line.split(|byte| *byte == b' ');
        let number = std::str::from_utf8(words.nth(2)?).ok()?;
        let place = words.nth(1)?;
        let ours = numbers.contains(&parse_number(number)?);
        ours.then(|| std::ffi::OsString::from_vec(unescape(place)).into())
    })
}

fn swaps(numbers: &BTreeSet<u64>, found: &mut BTreeSet<User>) {
    let list = std::fs::read_to_string("/proc/swaps").unwrap_or_default();
    for line in list.lines().skip(1) {
        let Some(path) = line.split_whitespace().next().map(Path::new) else {
            continue;
        };
        if number_of(path).is_ok_and(|number| numbers.contains(&number)) {
            found.insert(User::Swap(path.to_owned()));
        }
    }
}

fn holders(device: &Path, found: &mut BTreeSet<User>) {
    let mut places = partitions(device);
    places.push(sys_of(device));
    for place in places {
        let entries = std::fs::read_dir(place.join("holders"))
            .into_iter()
            .flatten();
        for entry in entries.flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            found.insert(User::Holder(name));
        }
    }
}

fn programs(numbers: &BTreeSet<u64>, found: &mut BTreeSet<User>) -> io::Result<()> {
    let own = std::process::id();
    let namespace = |process: &Path| std::fs::read_link(process.join("ns/mnt")).ok();
    let mut namespaces = BTreeSet::from([namespace(Path::new("/proc/self"))]);
    for entry in std::fs::read_dir("/proc")?.flatten() {
        let pid = entry
            .file_name()
            .to_str()
            .and_then(|name| name.parse().ok());
        let Some(pid) = pid.filter(|pid| *pid != own) else {
            continue;
        };
        let process = entry.path();
        let name = std::fs::read_to_string(process.join("comm")).unwrap_or_default();
        let name = name.trim().to_owned();
        if namespaces.insert(namespace(&process)) {
            // Empty when the process has ended meanwhile.
            let list = std::fs::read(process.join("mountinfo")).unwrap_or_default();
            found.extend(mounts(numbers, &list).map(|place| User::OtherMount {
                pid,
                name: name.clone(),
                place,
            }));
        }
        if has_open(&process, numbers) {
            found.insert(User::Process { pid, name });
        }
    }
    Ok(())
}

/// A process may end, or not be ours to look into: then it is taken for no user.
fn has_open(process: &Path, numbers: &BTreeSet<u64>) -> bool {
    let Ok(entries) = std::fs::read_dir(process.join("fd")) else {
        return false;
    };
    entries.flatten().any(|entry| {
        // The link's text first: looking behind it can hang on a mount that does not answer.
        let path = entry.path();
        let device = std::fs::read_link(&path).is_ok_and(|link| link.starts_with("/dev"));
        device && number_of(&path).is_ok_and(|number| numbers.contains(&number))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mounts_of_a_device_are_found_by_its_number() {
        let list =
            b"29 1 7:3 / /a\\040b rw - ext4 /dev/loop3 rw\n30 1 0:4 / /c rw - proc proc rw\n\n";
        let numbers = BTreeSet::from([rustix::fs::makedev(7, 3)]);
        let found: Vec<PathBuf> = mounts(&numbers, list).collect();
        assert_eq!(found, [PathBuf::from("/a b")]);
    }

    #[test]
    fn what_is_no_block_device_is_refused() {
        assert!(users(Path::new("/dev/null")).is_err());
    }
}
