//! The unprivileged user and the file limits that each VM's QEMU runs with.
//!
//! These users are only numeric IDs, one for each placement, from a range that systemd leaves free. A user has access
//! to its VM's directory alone, and owns that directory only until QEMU has created its sockets. QEMU starts in the
//! directory, so it needs no access to the parent directories. Disk sockets are hard-linked into the directory.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::Path;

use cluster::model::Epoch;
use rustix::process::{Resource, getrlimit};

use crate::limits;

/// The first ID. Lower IDs belong to containers, and systemd reserves those after the range.
const FIRST: u32 = 0x7000_0000;
/// The number of IDs. No two running VMs are this many placements apart.
const COUNT: u32 = 0x0ffe_0000;

/// The user of a placement. Its group has the same ID.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct User(u32);

impl User {
    /// The user of the placement with this epoch.
    #[must_use]
    pub const fn of(epoch: Epoch) -> Self {
        Self(FIRST + epoch.0 % COUNT)
    }

    /// The user ID and group ID.
    #[must_use]
    pub const fn id(self) -> u32 {
        self.0
    }

    /// Whether a user ID or group ID belongs to a VM.
    pub(crate) fn is_vm_id(id: u32) -> bool {
        (FIRST..FIRST + COUNT).contains(&id)
    }

    /// The arguments of `setpriv` that drop all privileges and switch to this user. The program to run follows them.
    #[must_use]
    pub fn setpriv_arguments(self, groups: &[u32]) -> Vec<String> {
        let groups: Vec<String> = groups.iter().map(ToString::to_string).collect();
        let groups = match groups.is_empty() {
            true => "--clear-groups".to_owned(),
            false => format!("--groups={}", groups.join(",")),
        };
        let ids = [
            format!("--reuid={}", self.0),
            format!("--regid={}", self.0),
            groups,
        ];
        let none = [
            "--inh-caps=-all",
            "--bounding-set=-all",
            "--no-new-privs",
            "--",
        ];
        ids.into_iter().chain(none.map(ToOwned::to_owned)).collect()
    }

    /// Makes this user the owner of a path.
    ///
    /// # Errors
    /// The owner cannot be changed.
    pub fn own(self, path: &Path) -> io::Result<()> {
        chown(path, Some(self.0), Some(self.0))
    }

    /// Returns a directory to root. This user can still read it.
    ///
    /// # Errors
    /// The owner or the mode cannot be changed.
    pub fn revoke_write(self, directory: &Path) -> io::Result<()> {
        chown(directory, Some(0), Some(self.0))?;
        fs::set_permissions(directory, Permissions::from_mode(0o750))
    }

    /// Lets this user connect to a socket through a hard link in the VM's directory. The socket keeps its owner.
    ///
    /// # Errors
    /// The link cannot be created, or the socket's group or mode cannot be changed.
    pub fn share_socket(self, socket: &Path, link: &Path) -> io::Result<()> {
        fs::hard_link(socket, link)?;
        chown(socket, None, Some(self.0))?;
        fs::set_permissions(socket, Permissions::from_mode(0o660))
    }
}

/// The groups that a user needs to open a device. `None` if only root or root's group can open it.
#[must_use]
pub fn groups_for(device: &Path) -> Option<Vec<u32>> {
    const READ_WRITE: u32 = 0o6;
    let data = fs::metadata(device).ok()?;
    if data.mode() & READ_WRITE == READ_WRITE {
        return Some(Vec::new());
    }
    let by_group = (data.mode() >> 3) & READ_WRITE == READ_WRITE && data.gid() != 0;
    by_group.then(|| vec![data.gid()])
}

/// The arguments of `prlimit` that limit the number and size of QEMU's files.
#[must_use]
pub fn prlimit_arguments() -> [String; 2] {
    let limit = |of, most: u64| getrlimit(of).maximum.map_or(most, |own| own.min(most));
    let files = limit(Resource::Nofile, limits::QEMU_FILES_MAX);
    let bytes = limit(Resource::Fsize, limits::QEMU_FILE_BYTES_MAX);
    [format!("--nofile={files}"), format!("--fsize={bytes}")]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_stay_in_the_reserved_range() {
        assert_eq!(User::of(Epoch(7)).id(), 0x7000_0007);
        for epoch in [COUNT - 1, COUNT, u32::MAX] {
            assert!(User::is_vm_id(User::of(Epoch(epoch)).id()));
        }
    }

    #[test]
    fn no_group_opens_a_root_only_device() {
        assert_eq!(groups_for(Path::new("/dev/null")), Some(Vec::new()));
        assert_eq!(groups_for(Path::new("/dev/no-such-device")), None);
        assert_eq!(groups_for(Path::new("/proc/kmsg")), None);
    }
}
