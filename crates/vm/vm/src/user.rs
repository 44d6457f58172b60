//! A user of its own for the QEMU of each virtual machine.
//!
//! No file knows these users: they are numbers, one for each placement, out of a range that systemd leaves free. Such a user
//! has its machine's directory and nothing else, and that for itself only until it has made its sockets. It starts there, so
//! that it needs no way to it; what it is lent lies there under a second name.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::Path;

use cluster::model::Epoch;

/// The first of them: below are users of containers, above [`COUNT`] more those that systemd keeps for itself.
const FIRST: u32 = 0x7000_0000;
/// So many. No two machines that run at the same time are so many placements apart.
const COUNT: u32 = 0x0ffe_0000;

/// The user of a placement, and its group.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct User(u32);

impl User {
    pub(crate) const fn of(epoch: Epoch) -> Self {
        Self(FIRST + epoch.0 % COUNT)
    }

    pub(crate) const fn number(self) -> u32 {
        self.0
    }

    /// Whether a number, of a user or a group, is one of these.
    pub(crate) fn is_one(number: u32) -> bool {
        (FIRST..FIRST + COUNT).contains(&number)
    }

    /// What `setpriv` is told before the program that runs as this user, for good and with nothing of root's.
    pub(crate) fn words(self, groups: &[u32]) -> Vec<String> {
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

    /// Gives it something for itself.
    pub(crate) fn own(self, path: &Path) -> io::Result<()> {
        chown(path, Some(self.0), Some(self.0))
    }

    /// Takes back what it was given, for root: it can still read it.
    pub(crate) fn leave(self, directory: &Path) -> io::Result<()> {
        chown(directory, Some(0), Some(self.0))?;
        fs::set_permissions(directory, Permissions::from_mode(0o750))
    }

    /// Lends it a socket of ours, under a name in its directory: it cannot get to the other one. The socket stays ours, and
    /// goes with whoever serves it.
    pub(crate) fn lend(self, socket: &Path, name: &Path) -> io::Result<()> {
        fs::hard_link(socket, name)?;
        chown(socket, None, Some(self.0))?;
        fs::set_permissions(socket, Permissions::from_mode(0o660))
    }
}

/// The groups that somebody needs to use a device; `None` where that would be root's.
pub(crate) fn groups_for(device: &Path) -> Option<Vec<u32>> {
    const USE: u32 = 0o6;
    let data = fs::metadata(device).ok()?;
    if data.mode() & USE == USE {
        return Some(Vec::new());
    }
    let may = (data.mode() >> 3) & USE == USE && data.gid() != 0;
    may.then(|| vec![data.gid()])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_that_nobody_else_has() {
        assert_eq!(User::of(Epoch(7)).number(), 0x7000_0007);
        for epoch in [COUNT - 1, COUNT, u32::MAX] {
            assert!(User::is_one(User::of(Epoch(epoch)).number()));
        }
    }

    #[test]
    fn a_device_of_root_is_nobodys() {
        assert_eq!(groups_for(Path::new("/dev/null")), Some(Vec::new()));
        assert_eq!(groups_for(Path::new("/dev/no-such-device")), None);
        assert_eq!(groups_for(Path::new("/proc/kmsg")), None);
    }
}
