//! Decides whether an NFS mount is safe for the disks of VMs.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use api::{Result, problem};

/// What to do if the SAN cannot write to an export.
pub const SQUASH_ADVICE: &str = "if the export squashes root or other users, have it map all users to the owner of its \
                                 directory (`all_squash` with `anonuid`), and make it writable";

const RECOVER_LOST_LOCKS: &str = "/sys/module/nfs/parameters/recover_lost_locks";

/// Returns whether a directory, which need not exist yet, is on NFS. Blocks while the server is down.
pub fn check(directory: &Path) -> Result<bool> {
    // Only the first triggers an automount, and only the second needs no access to the directory.
    let stat = |path: &Path| path.join(".").metadata().or_else(|_| path.metadata()).ok();
    let existing = directory.ancestors().find_map(stat);
    let device = existing.map_or(0, |it| it.dev());
    let device = format!(
        "{}:{}",
        rustix::fs::major(device),
        rustix::fs::minor(device)
    );
    let mounts = std::fs::read("/proc/self/mountinfo").map_err(|error| tasks::internal(&error))?;
    let mounts = String::from_utf8_lossy(&mounts);
    let Some(options) = nfs_options(&mounts, &device) else {
        return Ok(false);
    };
    let recovers = std::fs::read(RECOVER_LOST_LOCKS).is_ok_and(|it| it.starts_with(b"Y"));
    hazard(options, recovers).map_or(Ok(true), |(reason, remedy)| {
        let shown = directory.display();
        Err(problem!(
            Refused,
            "the NFS mount of {shown} is unsafe for a pool: {reason}"
        )
        .next(remedy))
    })
}

fn nfs_options<'a>(mounts: &'a str, device: &str) -> Option<&'a str> {
    let line = mounts
        .lines()
        .find(|line| line.split(' ').nth(2) == Some(device))?;
    let mut fields = line.split_once(" - ")?.1.split(' ');
    let is_nfs = matches!(fields.next(), Some("nfs" | "nfs4"));
    fields.nth(1).filter(|_| is_nfs)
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
    fn only_hard_mounts_with_sessions_are_safe() {
        let mounts = "22 1 8:1 / / rw - ext4 /dev/sda1 rw,soft\n\
                      40 22 0:50 / /srv/a\\040b rw,relatime shared:7 - nfs4 nas:/vms rw,vers=4.2,hard,local_lock=none\n";
        assert_eq!(nfs_options(mounts, "8:1"), None);
        let safe = nfs_options(mounts, "0:50").unwrap();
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
