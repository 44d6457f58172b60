//! Host support for post-copy live migration, in which the guest runs before all its memory has arrived.
//!
//! QEMU uses userfaultfd to block accesses to missing pages, including the kernel's own accesses for disk I/O. An
//! unprivileged process can do that only through `/dev/userfaultfd`. QEMU gets access to the device just long enough to
//! open it, and keeps it open.

use std::fs::{self, File, Permissions};
use std::io;
use std::net::TcpListener;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use procfs::process::{FDTarget, Process};
use qmp::Version;
use rustix::fs::{FlockOperation, flock};
use rustix::net::sockopt;
use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open};
use tokio::time::{Instant, sleep};

use crate::limits;
use crate::user::User;

const DEVICE: &str = "/dev/userfaultfd";

/// If this setting is 1, every user can use userfaultfd without the device.
const SETTING: &str = "/proc/sys/vm/unprivileged_userfaultfd";

/// The first QEMU release that opens the device.
const OPENS_DEVICE: Version = Version {
    major: 8,
    minor: 1,
    micro: 0,
};

/// Why this host cannot receive a post-copy migration.
#[derive(Debug, thiserror::Error)]
pub enum PostCopyError {
    /// This QEMU cannot use the userfaultfd device.
    #[error("QEMU {0} cannot use /dev/userfaultfd: install QEMU 8.1 or later")]
    QemuTooOld(Version),
    /// The userfaultfd device is missing, locked, or cannot be shared.
    #[error(
        "cannot use {} ({source}): post-copy requires Linux 6.1 or later, and sanctumd needs access to the device",
        path.display()
    )]
    Device {
        /// The device.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// TCP keepalive cannot be enabled on QEMU's socket.
    #[error("cannot enable TCP keepalive on the migration socket: {0}")]
    Keepalive(#[source] io::Error),
}

/// A user's access to the userfaultfd device. Dropping this value revokes the access.
#[derive(Debug)]
pub struct Grant {
    device: File,
    mode: u32,
    group: u32,
    /// Excludes other grants.
    _lock: File,
}

impl Drop for Grant {
    fn drop(&mut self) {
        let back = self
            .device
            .set_permissions(Permissions::from_mode(self.mode));
        let back = back.and_then(|()| fchown(&self.device, None, Some(self.group)));
        if let Err(error) = back {
            tracing::warn!(%error, "cannot revoke a VM's access to {DEVICE}");
        }
    }
}

/// Lets QEMU's user open the userfaultfd device. Returns `None` if the host does not require the device.
///
/// # Errors
/// [`PostCopyError::QemuTooOld`], [`PostCopyError::Device`]
#[boxed::future]
pub async fn grant(user: User, qemu: Version) -> Result<Option<Grant>, PostCopyError> {
    let setting = fs::read_to_string(SETTING).unwrap_or_default();
    if setting.trim() == "1" {
        return Ok(None);
    }
    if qemu < OPENS_DEVICE {
        return Err(PostCopyError::QemuTooOld(qemu));
    }
    grant_device(user, Path::new(DEVICE)).await.map(Some)
}

async fn grant_device(user: User, path: &Path) -> Result<Grant, PostCopyError> {
    let failed = |source| PostCopyError::Device {
        path: path.to_owned(),
        source,
    };
    let device = File::open(path).map_err(failed)?;
    // One grant at a time, across all services. The lock is a separate root-only file, because a QEMU keeps the device
    // open and could hold a lock on it forever.
    let mut options = File::options();
    options.write(true).create(true).truncate(false).mode(0o600);
    let lock = options.open(path.with_extension("lock")).map_err(failed)?;
    let deadline = Instant::now() + limits::USERFAULTFD_LOCK_TIME;
    while flock(&lock, FlockOperation::NonBlockingLockExclusive).is_err() {
        if Instant::now() >= deadline {
            return Err(failed(io::ErrorKind::ResourceBusy.into()));
        }
        sleep(limits::POLL_INTERVAL).await;
    }
    let data = device.metadata().map_err(failed)?;
    // A service that was killed has left its grant in place.
    let (mode, group) = match User::is_vm_id(data.gid()) {
        true => (0o600, 0),
        false => (data.mode() & 0o777, data.gid()),
    };
    let grant = Grant {
        device,
        mode,
        group,
        _lock: lock,
    };
    fchown(&grant.device, None, Some(user.id())).map_err(failed)?;
    let open = Permissions::from_mode(mode | 0o060);
    grant.device.set_permissions(open).map_err(failed)?;
    Ok(grant)
}

/// Makes the kernel close dead connections to a port of the QEMU process `pid`. By default TCP waits for 15 minutes, and
/// so would a guest whose memory arrives on that connection.
///
/// # Errors
/// [`PostCopyError::Keepalive`]
pub fn enable_keepalive(pid: i32, port: u16) -> Result<(), PostCopyError> {
    let enabled = find_listener(pid, port).and_then(|socket| {
        // Accepted connections inherit these options.
        sockopt::set_socket_keepalive(&socket, true)?;
        sockopt::set_tcp_keepidle(&socket, limits::KEEPALIVE_INTERVAL)?;
        sockopt::set_tcp_keepintvl(&socket, limits::KEEPALIVE_INTERVAL)?;
        let bound =
            u32::try_from(limits::UNACKNOWLEDGED_MAX.as_millis()).map_err(io::Error::other)?;
        Ok(sockopt::set_tcp_user_timeout(&socket, bound)?)
    });
    enabled.map_err(PostCopyError::Keepalive)
}

/// A duplicate of the socket on which a process listens at a port.
fn find_listener(pid: i32, port: u16) -> io::Result<TcpListener> {
    let gone = || io::Error::from(io::ErrorKind::NotFound);
    let handle = pidfd_open(Pid::from_raw(pid).ok_or_else(gone)?, PidfdFlags::empty())?;
    let entry = Process::new(pid).map_err(io::Error::other)?;
    let all = entry.fd().map_err(io::Error::other)?.flatten();
    let sockets = all.filter(|each| matches!(each.target, FDTarget::Socket(_)));
    // The process may have closed some sockets since.
    let sockets =
        sockets.filter_map(|each| pidfd_getfd(&handle, each.fd, PidfdGetfdFlags::empty()).ok());
    let is_it = |socket: &TcpListener| socket.local_addr().is_ok_and(|own| own.port() == port);
    sockets.map(TcpListener::from).find(is_it).ok_or_else(gone)
}

#[cfg(test)]
mod tests {
    use cluster::model::Epoch;

    use super::*;

    #[tokio::test]
    async fn device_access_is_granted_and_revoked() {
        if !rustix::process::geteuid().is_root() {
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
        let grant = grant_device(user, &path).await.unwrap();
        assert_eq!(now(), (0o660, user.id()));
        drop(grant);
        assert_eq!(now(), (0o600, 0));
        // A killed service's grant is not mistaken for the original mode.
        own(0o660);
        std::os::unix::fs::chown(&path, None, Some(user.id())).unwrap();
        drop(grant_device(User::of(Epoch(8)), &path).await.unwrap());
        assert_eq!(now(), (0o600, 0));
        // A lock that QEMU holds on the device itself blocks nothing.
        let kept = File::open(&path).unwrap();
        flock(&kept, FlockOperation::NonBlockingLockExclusive).unwrap();
        drop(grant_device(user, &path).await.unwrap());
        let lock = fs::metadata(path.with_extension("lock")).unwrap();
        assert_eq!((lock.mode() & 0o777, lock.uid()), (0o600, 0));
        let missing = grant_device(user, Path::new("/dev/no-such-device")).await;
        assert!(missing.unwrap_err().to_string().contains("Linux 6.1"));
    }

    #[test]
    fn keepalive_is_enabled_on_a_listening_port() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let own = i32::try_from(std::process::id()).unwrap();
        enable_keepalive(own, port).unwrap();
        assert!(sockopt::socket_keepalive(&listener).unwrap());
        let bound = sockopt::tcp_user_timeout(&listener).unwrap();
        assert_eq!(u128::from(bound), limits::UNACKNOWLEDGED_MAX.as_millis());
        drop(listener);
        assert!(enable_keepalive(own, port).is_err());
    }
}
