//! Decides whether an NFS mount is safe for the disks of VMs, and notices restarts of its server.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use api::{Result, problem};
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

/// What to do if the SAN cannot write to an export.
pub const SQUASH_ADVICE: &str = "if the export squashes root or other users, have it map all users to the owner of its \
                                 directory (`all_squash` with `anonuid`), and make it writable";

const RECOVER_LOST_LOCKS: &str = "/sys/module/nfs/parameters/recover_lost_locks";

/// The point and the options of a mount, as `/proc` prints them.
type Mount = (String, String);

fn read_proc(path: &str) -> io::Result<String> {
    Ok(String::from_utf8_lossy(&std::fs::read(path)?).into_owned())
}

fn nfs_mount_of(directory: &Path) -> io::Result<Option<Mount>> {
    // Only the first triggers an automount, and only the second needs no access to the directory.
    let stat = |path: &Path| path.join(".").metadata().or_else(|_| path.metadata()).ok();
    let existing = directory.ancestors().find_map(stat);
    let device = existing.map_or(0, |it| it.dev());
    let device = format!(
        "{}:{}",
        rustix::fs::major(device),
        rustix::fs::minor(device)
    );
    Ok(nfs_mount(
        &read_proc("/proc/self/mountinfo")?,
        &device,
        directory,
    ))
}

/// The mount point of a directory on NFS, for [`Statistics::of`]. Blocks while the server is down.
pub fn mount_point(directory: &Path) -> io::Result<String> {
    Ok(nfs_mount_of(directory)?.unwrap_or_default().0)
}

/// The kernel's statistics of an NFS mount.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Statistics {
    /// When it was mounted, in seconds since the boot.
    pub mounted_at: u64,
    /// Rises when the server has restarted, or has forgotten this client after an outage.
    ///
    /// It counts the client's `RECLAIM_COMPLETE` requests (RFC 8881, 18.51). NFS before 4.1 has none, so there it counts
    /// connections, and also rises after a network outage. UDP has no connections either, and gives `None`.
    pub reclaims: Option<u64>,
}

impl Statistics {
    /// `None` if NFS is not mounted there. Does not wait for the server.
    pub fn of(mount_point: &str) -> io::Result<Option<Self>> {
        let text = read_proc("/proc/self/mountstats")?;
        let now = clock_gettime(ClockId::Monotonic).tv_sec.unsigned_abs();
        Ok(Self::parse(&text, mount_point, now))
    }

    fn parse(text: &str, point: &str, now: u64) -> Option<Self> {
        let (_, rest) = text.rsplit_once(&format!(" mounted on {point} with fstype nfs"))?;
        let section = rest.split("\ndevice ").next()?;
        let number = |name: &str| {
            let (_, rest) = section.split_once(name)?;
            rest.split_whitespace().next()?.parse::<u64>().ok()
        };
        // The fields after the transport's name are the port, the binds and the connects.
        let transports = section
            .lines()
            .filter_map(|line| line.strip_prefix("\txprt:\t"));
        let connects = transports.map(|line| {
            let (transport, fields) = line.split_once(' ')?;
            let connects = fields.split(' ').nth(2).filter(|_| transport != "udp")?;
            connects.parse::<u64>().ok()
        });
        let has_sessions = section.contains(",vers=4.") && !section.contains(",vers=4.0");
        Some(Self {
            mounted_at: now.saturating_sub(number("\tage:")?),
            reclaims: match has_sessions {
                true => Some(number("RECLAIM_COMPLETE:")?),
                false => connects.sum(),
            },
        })
    }

    /// Whether both describe the same mount. The kernel gives its age in whole seconds.
    pub const fn is_same_mount(&self, other: &Self) -> bool {
        self.mounted_at.abs_diff(other.mounted_at) <= 5
    }
}

/// Returns whether a directory, which need not exist yet, is on NFS. Blocks while the server is down.
pub fn check(directory: &Path) -> Result<bool> {
    let mount = nfs_mount_of(directory).map_err(|error| tasks::internal(&error))?;
    let Some((_, options)) = mount else {
        return Ok(false);
    };
    let recovers = std::fs::read(RECOVER_LOST_LOCKS).is_ok_and(|it| it.starts_with(b"Y"));
    hazard(&options, recovers).map_or(Ok(true), |(reason, remedy)| {
        let shown = directory.display();
        Err(problem!(
            Refused,
            "the NFS mount of {shown} is unsafe for a pool: {reason}"
        )
        .next(remedy))
    })
}

/// Of several mounts of one export, prefers the one that contains `directory`.
fn nfs_mount(mounts: &str, device: &str, directory: &Path) -> Option<Mount> {
    let is_elsewhere = |line: &&str| {
        !line
            .split(' ')
            .nth(4)
            .is_some_and(|point| directory.starts_with(point))
    };
    let lines = mounts
        .lines()
        .filter(|line| line.split(' ').nth(2) == Some(device));
    let line = lines.min_by_key(is_elsewhere)?;
    let mut fields = line.split_once(" - ")?.1.split(' ');
    let is_nfs = matches!(fields.next(), Some("nfs" | "nfs4"));
    let (point, options) = (line.split(' ').nth(4)?, fields.nth(1)?);
    is_nfs.then(|| (point.to_owned(), options.to_owned()))
}

/// The reason and the remedy.
fn hazard(options: &str, recovers_lost_locks: bool) -> Option<(String, &'static str)> {
    let of_option = |option: &str| {
        let (effect, remedy) = match option.split_once('=').unwrap_or((option, "")) {
            ("soft" | "softerr", _) => (
                "a write that has timed out can still overwrite a later one",
                "mount it with `hard`",
            ),
            ("vers", "2" | "3" | "4.0") => (
                "the server can repeat an old write after a reconnect",
                "enable NFS 4.1 on the server, and mount the export again; `sanctum host mount remove` unmounts a share of `--share`",
            ),
            _ => return None,
        };
        Some((format!("with `{option}`, {effect}"), remedy))
    };
    options.split(',').find_map(of_option).or_else(|| {
        let reason = "with `recover_lost_locks`, this host would write to a disk that another host has taken";
        let remedy = "set the parameter `recover_lost_locks` of the kernel module `nfs` to 0";
        recovers_lost_locks.then(|| (reason.to_owned(), remedy))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_has_only_its_own_statistics() {
        let statistics = "device systemd-1 mounted on /a with fstype autofs\n\
                          device old:/v3 mounted on /old with fstype nfs statvers=1.1\n\topts:\trw,vers=3,hard\n\tage:\t90\n\txprt:\ttcp 700 1 4 0 9\n\txprt:\ttcp 701 1 1 0 9\n\t       WRITE: 9 9 0\n\
                          device old:/v3 mounted on /udp with fstype nfs statvers=1.1\n\topts:\trw,vers=3,proto=udp\n\tage:\t90\n\txprt:\tudp 703 1 4 4 0\n\
                          device nas:/a mounted on /a with fstype nfs4 statvers=1.1\n\topts:\trw,vers=4.2,hard\n\tage:\t40\n\txprt:\ttcp 702 1 9 0 9\n\tRECLAIM_COMPLETE: 2 3 0\n\
                          device nas:/b mounted on /a/b with fstype nfs4 statvers=1.1\n\topts:\trw,vers=4.1,hard\n\tage:\t0\n\tRECLAIM_COMPLETE: 7 7 0\n";
        let found = ["/a", "/a/b", "/old", "/udp", "/none"].map(|point| {
            Statistics::parse(statistics, point, 100).map(|it| (it.mounted_at, it.reclaims))
        });
        assert_eq!(
            found,
            [
                Some((60, Some(2))),
                Some((100, Some(7))),
                Some((10, Some(5))),
                Some((10, None)),
                None
            ]
        );
    }

    #[test]
    fn only_hard_mounts_with_sessions_are_safe() {
        let mounts = "22 1 8:1 / / rw - ext4 /dev/sda1 rw,soft\n\
                      40 22 0:50 / /srv/a\\040b rw,relatime shared:7 - nfs4 nas:/vms rw,vers=4.2,hard,local_lock=none\n\
                      41 22 0:50 / /mnt rw - nfs4 nas:/vms rw,vers=4.2,hard\n";
        let mount = |device, directory| nfs_mount(mounts, device, Path::new(directory));
        assert_eq!(mount("8:1", "/"), None);
        assert_eq!(mount("0:50", "/mnt/pool").unwrap().0, "/mnt");
        let (point, safe) = &mount("0:50", "/srv/a b").unwrap();
        assert_eq!(point, "/srv/a\\040b");
        assert_eq!(hazard(safe, false), None);
        assert!(hazard(safe, true).unwrap().0.contains("recover_lost_locks"));
        for (good, bad) in [
            ("hard", "soft"),
            ("hard", "softerr"),
            ("vers=4.2", "vers=3"),
            ("vers=4.2", "vers=4.0"),
        ] {
            assert!(
                hazard(&safe.replace(good, bad), false)
                    .unwrap()
                    .0
                    .contains(bad)
            );
        }
    }
}
