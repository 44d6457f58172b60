//! The way from the unit to the host: a ublk device, a FUSE file with a loop device on it, or an NBD
//! socket.

mod ublk;

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use export::fuse::{self, Handover, Mount};
use export::loopdev::{self, Binding};
use export::{Volume, nbd, vhost_user};
use initiator::Lun;

pub(super) use self::ublk::{UblkHost, raise as raise_ublk};
pub(crate) use self::ublk::{clean as clean_ublk, is_left as ublk_is_left};
use super::guarded::Guarded;
use crate::disks;
use crate::limits;

/// Name of the mount point in an attachment's directory.
const MOUNT: &str = "mnt";
/// Name of the file on it.
const FILE: &str = "disk";
/// Name of the note of the loop device.
const NOTE: &str = "device";
/// Name of the NBD socket.
const NBD: &str = "nbd.sock";

/// What goes wrong with it: for people, and what to do.
#[derive(Debug, thiserror::Error)]
#[error("{what}")]
pub(crate) struct Trouble {
    pub(super) what: String,
    pub(super) next_step: &'static str,
    pub(super) in_use: bool,
}

impl Trouble {
    fn new(error: &dyn std::error::Error, next_step: &'static str) -> Self {
        let mut what = error.to_string();
        let mut source = error.source();
        while let Some(cause) = source {
            what = format!("{what}: {cause}");
            source = cause.source();
        }
        Self {
            what,
            next_step,
            in_use: false,
        }
    }
}

const FUSE_STEP: &str =
    "run the service as root and make sure that /dev/fuse exists (`modprobe fuse`)";
const SOCKET_STEP: &str = "check that the attachment's directory is writable and has free space";
const WRITTEN_STEP: &str = "check the paths with `sanctum initiator sessions`, then try again";
const LOOP_STEP: &str =
    "run the service as root and make sure that loop devices are available (`modprobe loop`)";

/// A way that is up.
pub(super) enum Host {
    /// A ublk device.
    Ublk(UblkHost),
    /// A FUSE file with a loop device.
    Loop(LoopHost),
    /// An NBD socket.
    Nbd {
        /// The socket.
        socket: PathBuf,
        /// Ends it.
        handle: nbd::Handle,
        /// The exported volume.
        volume: Arc<Guarded>,
        /// Why the vhost-user export beside it has failed.
        failure: Arc<OnceLock<String>>,
    },
}

/// A FUSE file with a loop device.
pub(super) struct LoopHost {
    directory: PathBuf,
    handle: fuse::Handle,
    /// For who holds it.
    pub(super) fuse: (OwnedFd, fuse::State),
    device: Arc<loopdev::LoopDevice>,
}

impl Host {
    /// Whether the block device is still ours: a loop device can be detached by anybody with the right
    /// to, and its number given to another file.
    pub(super) fn is_there(&self) -> bool {
        match self {
            Self::Loop(host) => host.is_bound(),
            Self::Ublk(host) => host.path().exists(),
            Self::Nbd { .. } => true,
        }
    }

    /// Why a VM's requests are no longer served.
    pub(super) fn failure(&self) -> Option<&str> {
        match self {
            Self::Nbd { volume, .. } if volume.has_lost_writes() => {
                Some("a flush failed, so the SAN may have lost writes that it had acknowledged")
            }
            Self::Nbd { failure, .. } => failure.get().map(String::as_str),
            Self::Loop(_) | Self::Ublk(_) => None,
        }
    }

    /// The block device.
    pub(super) fn device(&self) -> Option<PathBuf> {
        match self {
            _ if !self.is_there() => None,
            Self::Ublk(host) => Some(host.path().to_owned()),
            Self::Loop(host) => Some(host.device.path().to_owned()),
            Self::Nbd { .. } => None,
        }
    }

    /// The socket.
    pub(super) fn socket(&self) -> Option<PathBuf> {
        match self {
            Self::Nbd { socket, .. } => Some(socket.clone()),
            Self::Loop(_) | Self::Ublk(_) => None,
        }
    }
}

/// Serves the unit on an NBD socket, and on a vhost-user socket for a VM.
pub(super) fn raise_nbd(
    directory: &Path,
    volume: Arc<Guarded>,
    name: &str,
) -> Result<Host, Trouble> {
    let socket = directory.join(NBD);
    let options = nbd::Options {
        socket: socket.clone(),
        name: name.to_owned(),
        limits: nbd::Limits::default(),
    };
    let unbound = |error| Trouble::new(&error, SOCKET_STEP);
    let nbd = nbd::Server::bind(options, Arc::clone(&volume)).map_err(unbound)?;
    let vhost = vhost_user::Server::bind(&directory.join(crate::VHOST_USER_SOCKET), &nbd)
        .map_err(unbound)?;
    let failure = Arc::<OnceLock<String>>::default();
    let host = Host::Nbd {
        socket,
        handle: nbd.handle(),
        volume,
        failure: Arc::clone(&failure),
    };
    boxed::spawn(async move {
        if let Err(error) = nbd.serve().await {
            tracing::error!(%error, "the NBD export failed");
        }
    });
    boxed::spawn(async move {
        if let Err(error) = vhost.serve().await {
            tracing::error!(%error, "the vhost-user export failed");
            failure.get_or_init(|| error.to_string());
        }
    });
    Ok(host)
}

/// Serves the unit as a file and puts a loop device on it; from a predecessor's device if there is
/// one.
pub(super) async fn raise_loop(
    directory: &Path,
    lun: &Lun,
    predecessor: Option<(OwnedFd, fuse::State)>,
) -> Result<Host, Trouble> {
    let at = directory.join(MOUNT);
    let volume = Arc::new(lun.clone());
    let shape = volume.shape();
    let mount = match predecessor {
        Some((device, state)) => {
            Mount::resume(volume, Handover { device, state }).map_err(|error| {
                Trouble::new(
                    &error,
                    "run `sanctum disk offline DISK`, then `sanctum disk online DISK`",
                )
            })?
        }
        None => {
            clean(directory).await?;
            std::fs::create_dir_all(&at).map_err(|error| Trouble::new(&error, FUSE_STEP))?;
            Mount::new(volume, &at, FILE)
                .await
                .map_err(|error| Trouble::new(&error, FUSE_STEP))?
        }
    };
    let held = mount.device().try_clone_to_owned();
    let held = held.map_err(|error| Trouble::new(&error, FUSE_STEP))?;
    let fuse = (held, mount.state().clone());
    let handle = mount.handle();
    boxed::spawn(async move {
        match mount.serve().await {
            Ok(ended) => tracing::info!(?ended, "the FUSE server stopped"),
            Err(error) => tracing::error!(%error, "the FUSE server failed"),
        }
    });
    let file = at.join(FILE);
    let options = loopdev::Options {
        block: shape.block,
        read_only: shape.read_only,
        partitions: true,
        autoclear: false,
        rotational: shape.rotational,
    };
    let bound = blocking(move || match loopdev::find(&file)? {
        Some(device) => Ok(device),
        None => loopdev::attach(&file, &options),
    });
    let device = bound
        .await?
        .map_err(|error: loopdev::LoopError| Trouble::new(&error, LOOP_STEP))?;
    let path = device.path().to_owned();
    let note = Binding::of(&path).map(|binding| binding.note());
    if let Err(error) = std::fs::write(directory.join(NOTE), note.unwrap_or_default()) {
        tracing::warn!(%error, "cannot record the loop device");
    }
    tell_partitions(&path).await?;
    Ok(Host::Loop(LoopHost {
        directory: directory.to_owned(),
        handle,
        fuse,
        device: Arc::new(device),
    }))
}

/// Not every kernel finds the partitions of a new disk by itself.
async fn tell_partitions(device: &Path) -> Result<(), Trouble> {
    let name = kernel_name(device);
    let settled = blocking(move || disks::settle_partitions(&name, &[]).map(drop)).await?;
    if let Err(error) = settled {
        tracing::warn!(%error, "cannot update the kernel's partition table");
    }
    Ok(())
}

/// Takes away what a predecessor left that nobody serves.
async fn clean(directory: &Path) -> Result<(), Trouble> {
    let directory = directory.to_owned();
    blocking(move || clean_now(&directory)).await?
}

/// As `clean`, for who has no runtime. Blocks.
pub(crate) fn clean_now(directory: &Path) -> Result<(), Trouble> {
    const STEP: &str = "unmount the loop device, then run `sanctum disk offline DISK` and `sanctum disk online DISK`";
    ublk::clean(directory)?;
    let at = directory.join(MOUNT);
    let loops = left_loops(directory);
    if fuse::mounted(&at).unwrap_or(None).is_some() {
        fuse::cut(&at).map_err(|error| Trouble::new(&error, STEP))?;
    }
    for binding in loops {
        match binding.detach_stale() {
            // In use still, it goes at its last close.
            Ok(_) | Err(loopdev::LoopError::Busy(..)) => {}
            Err(error) => return Err(Trouble::new(&error, STEP)),
        }
    }
    let _ = std::fs::remove_file(directory.join(NOTE));
    Ok(())
}

/// The block devices that a process of this attachment has left, or has. Nothing of them is opened.
pub(crate) fn left_devices(directory: &Path) -> Vec<PathBuf> {
    let loops = left_loops(directory).into_iter();
    let loops = loops.map(|binding| binding.device().to_owned());
    loops.chain(ublk::left(directory)).collect()
}

fn left_loops(directory: &Path) -> Vec<Binding> {
    // Not by its file's path alone: hosts in containers share the kernel's loop devices, and may have their
    // directories at equal paths.
    let noted = std::fs::read_to_string(directory.join(NOTE));
    if let Some(note) = noted.ok().filter(|note| note.contains(' ')) {
        return Binding::noted(&note).into_iter().collect();
    }
    // A process that was killed before it had noted its device, or is of an earlier version.
    // The kernel tells a file by its real path.
    let real = directory.canonicalize();
    let file = real.unwrap_or_else(|_| directory.to_owned());
    let file = file.join(MOUNT).join(FILE);
    let file = file.to_string_lossy();
    let entries = std::fs::read_dir("/sys/block").into_iter().flatten();
    let left = entries.flatten().filter_map(|entry| {
        let backing = std::fs::read_to_string(entry.path().join("loop/backing_file")).ok()?;
        let ours = backing.contains(&*file);
        ours.then(|| Binding::of(&Path::new("/dev").join(entry.file_name())))?
    });
    left.collect()
}

impl Host {
    /// The unit has another size: passed on to the block device.
    pub(super) async fn grown(&self) -> Result<(), Trouble> {
        let host = match self {
            Self::Loop(host) => host,
            Self::Ublk(host) => return host.grown().await,
            Self::Nbd { handle, .. } => {
                // A client is told a size when it connects.
                handle.part();
                return Ok(());
            }
        };
        let told = host.handle.changed();
        told.map_err(|error| {
            Trouble::new(
                &error,
                "run `sanctum disk offline DISK`, then `sanctum disk online DISK`",
            )
        })?;
        let device = Arc::clone(&host.device);
        let grown = blocking(move || device.grow()).await?;
        grown.map_err(|error| {
            Trouble::new(
                &error,
                "run `sanctum disk offline DISK`, then `sanctum disk online DISK`",
            )
        })
    }

    /// Takes it down; nothing is changed while somebody uses it.
    /// `dead`: nothing can be written any more, so nothing is waited for.
    pub(super) async fn lower(&self, dead: bool) -> Result<(), Trouble> {
        match self {
            Self::Loop(host) => host.lower(dead).await,
            Self::Ublk(host) => host.lower(dead).await,
            Self::Nbd { handle, .. } => {
                let clients = handle.connections();
                if clients > 0 && !dead {
                    return Err(Trouble {
                        what: format!("the disk's NBD export is in use (connections: {clients})"),
                        next_step: "stop the VM or other NBD client that uses the disk, then try again",
                        in_use: true,
                    });
                }
                handle.shutdown();
                Ok(())
            }
        }
    }
}

impl LoopHost {
    fn is_bound(&self) -> bool {
        let left = left_loops(&self.directory);
        left.iter()
            .any(|binding| binding.device() == self.device.path())
    }

    async fn lower(&self, dead: bool) -> Result<(), Trouble> {
        const STEP: &str =
            "unmount the disk and stop the programs that have it open, then try again";
        let trouble = |error| Trouble {
            in_use: matches!(error, loopdev::LoopError::Busy(..)),
            ..Trouble::new(&error, STEP)
        };
        if !dead && self.is_bound() {
            let device = Arc::clone(&self.device);
            let mounted = blocking(move || device.refuse_mounted()).await?;
            mounted.map_err(trouble)?;
            self.settle().await?;
        }
        let device = Arc::clone(&self.device);
        let detached = blocking(move || match dead {
            // What is cached can be written no more; what is left is a flush that nobody answers.
            true => device.detach_unwritten(),
            false => device.detach(),
        })
        .await?;
        detached.map_err(trouble)?;
        let at = self.directory.join(MOUNT);
        let unmounted = blocking(move || fuse::unmount(&at).or_else(|_| fuse::cut(&at))).await?;
        unmounted.map_err(|error| Trouble::new(&error, STEP))?;
        let _ = std::fs::remove_file(self.directory.join(NOTE));
        Ok(())
    }

    /// What is cached is on the target when this returns; nothing was changed when it does not get
    /// there in time.
    async fn settle(&self) -> Result<(), Trouble> {
        let path = self.device.path().to_owned();
        let synced = boxed::spawn_blocking(move || std::fs::File::open(path)?.sync_all());
        match tokio::time::timeout(limits::SYNC_TIME_MAX, synced).await {
            Ok(synced) => {
                let synced = synced.map_err(io::Error::other).and_then(|done| done);
                synced.map_err(|error| Trouble::new(&error, WRITTEN_STEP))
            }
            Err(_) => Err(Trouble {
                what: format!(
                    "flushing cached writes to the target timed out after {} s",
                    limits::SYNC_TIME_MAX.as_secs()
                ),
                next_step: WRITTEN_STEP,
                in_use: true,
            }),
        }
    }

    /// A duplicate of the FUSE device for who holds it.
    pub(super) fn duplicate(&self) -> io::Result<(OwnedFd, fuse::State)> {
        let (device, state) = &self.fuse;
        Ok((device.as_fd().try_clone_to_owned()?, state.clone()))
    }
}

pub(super) fn kernel_name(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default();
    name.to_string_lossy().into_owned()
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Trouble> {
    let late = |what: &str| Trouble {
        what: what.to_owned(),
        next_step: "check the attachment's log and the system log",
        in_use: false,
    };
    match tokio::time::timeout(limits::HOST_TIME_MAX, boxed::spawn_blocking(work)).await {
        Ok(Ok(done)) => Ok(done),
        Ok(Err(_)) => Err(late("internal error: a background task failed")),
        Err(_) => Err(late("the block device operation timed out")),
    }
}

#[cfg(test)]
mod tests {
    #![expect(
        clippy::unwrap_used,
        reason = "a test ends where something is not as it should be"
    )]

    use super::*;

    /// A number that nobody who asks for a free one gets while lower ones are.
    const DEVICE: &str = "/dev/loop187";

    fn losetup(words: &[&str]) {
        let done = std::process::Command::new("losetup").args(words).output();
        let done = done.unwrap();
        assert!(done.status.success(), "{words:?}: {done:?}");
    }

    /// As two hosts in containers: one kernel, equal paths.
    #[test]
    fn the_device_of_another_host_at_an_equal_path_is_left_alone() {
        if !rustix::process::geteuid().is_root() || !Path::new("/dev/loop-control").exists() {
            eprintln!("skipped: loop devices need root");
            return;
        }
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        let file = directory.join(MOUNT).join(FILE);
        std::fs::create_dir(directory.join(MOUNT)).unwrap();
        std::fs::write(&file, vec![0; 1 << 20]).unwrap();
        let file = file.to_str().unwrap();

        losetup(&[DEVICE, file]);
        let ours = Binding::of(Path::new(DEVICE)).unwrap();
        std::fs::write(directory.join(NOTE), ours.note()).unwrap();
        assert_eq!(left_devices(directory), [Path::new(DEVICE)]);

        losetup(&["-d", DEVICE]);
        assert!(left_devices(directory).is_empty(), "it is not bound");
        losetup(&[DEVICE, file]);
        let theirs = Binding::of(Path::new(DEVICE));
        assert!(left_devices(directory).is_empty(), "it is another's now");
        assert!(!ours.detach_stale().unwrap());
        clean_now(directory).unwrap();
        assert_eq!(Binding::of(Path::new(DEVICE)), theirs);

        losetup(&["-d", DEVICE]);
    }
}
