//! What a node needs to have for a machine whose guest changes over before all of its memory has (post-copy).
//!
//! QEMU has the kernel hold whoever touches memory that has not come, also where the kernel itself does, for a disk. Who is not
//! privileged may do that only with a device of the kernel's: QEMU is given it for the moment in which it opens it, and keeps it
//! open.

use std::fs::{self, File, Permissions};
use std::io;
use std::net::TcpListener;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::Path;

use procfs::process::{FDTarget, Process as Entry};
use qmp::Version;
use rustix::fs::{FlockOperation, flock};
use rustix::net::sockopt;
use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open};

use crate::family::Process;
use crate::until::until;
use crate::user::User;
use crate::{Trouble, limits};

/// Whoever opens it may have the kernel wait for memory.
const DEVICE: &str = "/dev/userfaultfd";

/// Lets everybody do that where it is 1.
const SETTING: &str = "/proc/sys/vm/unprivileged_userfaultfd";

/// This release of QEMU, and later ones, open the device.
const OPENS_DEVICE: Version = Version {
    major: 8,
    minor: 1,
    micro: 0,
};

/// A device that is lent to somebody until this is dropped.
#[derive(Debug)]
pub(crate) struct Lent {
    device: File,
    mode: u32,
    group: u32,
    /// Nobody else is lent it meanwhile.
    _lock: File,
}

impl Drop for Lent {
    fn drop(&mut self) {
        let back = self
            .device
            .set_permissions(Permissions::from_mode(self.mode));
        let back = back.and_then(|()| fchown(&self.device, None, Some(self.group)));
        if let Err(error) = back {
            tracing::warn!(%error, "{DEVICE} still is a virtual machine's");
        }
    }
}

/// Lets a QEMU of this release open the device, where it needs that.
pub(crate) async fn lend(user: User, qemu: Version) -> Result<Option<Lent>, Trouble> {
    let setting = fs::read_to_string(SETTING).unwrap_or_default();
    if setting.trim() == "1" {
        return Ok(None);
    }
    if qemu < OPENS_DEVICE {
        return Err(Trouble::PostCopy(format!(
            "QEMU {qemu} may not wait for memory here: install 8.1 or later"
        )));
    }
    lend_device(user, Path::new(DEVICE)).await.map(Some)
}

async fn lend_device(user: User, path: &Path) -> Result<Lent, Trouble> {
    let failed = |error: io::Error| {
        let why = format!("{} cannot be used ({error}): ", path.display());
        Trouble::PostCopy(why + "it takes Linux 6.1 or later, and must be there for this service")
    };
    let device = File::open(path).map_err(failed)?;
    // It is lent to one at a time, whichever service does that. What is locked is root's alone: who has been lent the device
    // keeps it open, and could keep it locked.
    let mut options = File::options();
    options.write(true).create(true).truncate(false).mode(0o600);
    let lock = options.open(path.with_extension("lock")).map_err(failed)?;
    let locks = || flock(&lock, FlockOperation::NonBlockingLockExclusive).is_ok();
    if !until(limits::LOOK_TIME, locks).await {
        return Err(failed(io::ErrorKind::ResourceBusy.into()));
    }
    let data = device.metadata().map_err(failed)?;
    // A service that was killed meanwhile has not taken it back.
    let (mode, group) = match User::is_one(data.gid()) {
        true => (0o600, 0),
        false => (data.mode() & 0o777, data.gid()),
    };
    let lent = Lent {
        device,
        mode,
        group,
        _lock: lock,
    };
    fchown(&lent.device, None, Some(user.number())).map_err(failed)?;
    let open = Permissions::from_mode(mode | 0o060);
    lent.device.set_permissions(open).map_err(failed)?;
    Ok(lent)
}

/// Has the kernel end connections to a port of a QEMU on which nobody answers any more. TCP itself waits for a quarter of an
/// hour, and so would a guest whose memory is to come over them.
pub(crate) fn watch(qemu: Process, port: u16) -> Result<(), Trouble> {
    let watched = find(qemu, port).and_then(|socket| {
        // The connections that it takes have these from it.
        sockopt::set_socket_keepalive(&socket, true)?;
        sockopt::set_tcp_keepidle(&socket, limits::PROBE_AFTER)?;
        sockopt::set_tcp_keepintvl(&socket, limits::PROBE_AFTER)?;
        let bound = u32::try_from(limits::UNANSWERED_MAX.as_millis()).map_err(io::Error::other)?;
        Ok(sockopt::set_tcp_user_timeout(&socket, bound)?)
    });
    watched.map_err(|error| {
        let why = format!("a connection that breaks would not be noticed here: {error}");
        Trouble::PostCopy(why)
    })
}

/// The socket with which a process listens at a port.
fn find(process: Process, port: u16) -> io::Result<TcpListener> {
    let gone = || io::Error::from(io::ErrorKind::NotFound);
    let pid = Pid::from_raw(process.pid).ok_or_else(gone)?;
    let handle = pidfd_open(pid, PidfdFlags::empty())?;
    let entry = Entry::new(process.pid).map_err(io::Error::other)?;
    let all = entry.fd().map_err(io::Error::other)?.flatten();
    let sockets = all.filter(|each| matches!(each.target, FDTarget::Socket(_)));
    // It may have closed some of them since.
    let sockets =
        sockets.filter_map(|each| pidfd_getfd(&handle, each.fd, PidfdGetfdFlags::empty()).ok());
    let is_it = |socket: &TcpListener| socket.local_addr().is_ok_and(|own| own.port() == port);
    sockets.map(TcpListener::from).find(is_it).ok_or_else(gone)
}

#[cfg(test)]
mod tests {
    use cluster::model::Epoch;

    use super::*;
    use crate::testing::is_root;

    #[tokio::test]
    async fn a_device_is_lent_for_a_moment() {
        if !is_root() {
            eprintln!("skipped: only root gives files away");
            return;
        }
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("device");
        fs::write(&path, "").unwrap();
        let own = |mode| fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
        let now = || {
            let data = fs::metadata(&path).unwrap();
            (data.mode() & 0o777, data.gid())
        };
        own(0o600);
        let user = User::of(Epoch(7));
        let lent = lend_device(user, &path).await.unwrap();
        assert_eq!(now(), (0o660, user.number()));
        drop(lent);
        assert_eq!(now(), (0o600, 0));
        // What a service that was killed has left is not taken for how it was.
        own(0o660);
        std::os::unix::fs::chown(&path, None, Some(user.number())).unwrap();
        drop(lend_device(User::of(Epoch(8)), &path).await.unwrap());
        assert_eq!(now(), (0o600, 0));
        // Whoever has been lent it may keep it, and lock it.
        let kept = File::open(&path).unwrap();
        flock(&kept, FlockOperation::NonBlockingLockExclusive).unwrap();
        drop(lend_device(user, &path).await.unwrap());
        let lock = fs::metadata(path.with_extension("lock")).unwrap();
        assert_eq!((lock.mode() & 0o777, lock.uid()), (0o600, 0));
        let missing = lend_device(user, Path::new("/dev/no-such-device")).await;
        assert!(missing.unwrap_err().to_string().contains("Linux 6.1"));
    }

    #[test]
    fn a_port_is_watched() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let own = Process::of(i32::try_from(std::process::id()).unwrap()).unwrap();
        watch(own, port).unwrap();
        assert!(sockopt::socket_keepalive(&listener).unwrap());
        let bound = sockopt::tcp_user_timeout(&listener).unwrap();
        assert_eq!(u128::from(bound), limits::UNANSWERED_MAX.as_millis());
        drop(listener);
        assert!(watch(own, port).is_err());
    }
}
