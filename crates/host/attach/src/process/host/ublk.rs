//! A ublk device: nothing between the block layer and the unit but our process.
//!
//! The driver keeps the device when its server dies, so nobody has to hold a descriptor: a successor
//! needs what is noted in the attachment's directory.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use export::ublk::{self, Device, DeviceError, Options, State};
use initiator::Lun;
use tokio::sync::Mutex;

use super::{Host, Trouble, WRITTEN_STEP, tell_partitions};

/// Name of the note of the device.
const NOTE: &str = "ublk";

const STEP: &str = "run the service as root and load the ublk driver (`modprobe ublk_drv`)";
const AGAIN: &str =
    "unmount the disk, then run `sanctum disk offline DISK` and `sanctum disk online DISK`";

/// A ublk device.
pub(in crate::process) struct UblkHost {
    directory: PathBuf,
    path: PathBuf,
    device: Mutex<Device<Lun>>,
}

/// Serves the unit as a ublk device: the one that a predecessor left, or a new one.
pub(in crate::process) async fn raise(directory: &Path, lun: &Lun) -> Result<Host, Trouble> {
    let volume = Arc::new(lun.clone());
    let noted = noted(directory).map_err(|error| Trouble::new(&error, AGAIN))?;
    let resumed = match noted {
        Some(state) => match Device::resume(Arc::clone(&volume), state).await {
            Ok(device) => Some(device),
            // A restart of the host.
            Err(DeviceError::Gone(_)) => None,
            Err(error) => return Err(Trouble::new(&error, AGAIN)),
        },
        None => None,
    };
    let device = match resumed {
        Some(device) => device,
        None => {
            super::clean(directory).await?;
            let made = Device::create(volume, Options::default()).await;
            let mut device = made.map_err(|error| Trouble::new(&error, STEP))?;
            if let Err(error) = note(directory, device.state()) {
                // Nobody would find it again.
                let _ = device.cut().await;
                return Err(Trouble::new(
                    &error,
                    "check that the attachment's directory is writable and has free space",
                ));
            }
            device
        }
    };
    let path = device.path().to_owned();
    tell_partitions(&path).await?;
    Ok(Host::Ublk(UblkHost {
        directory: directory.to_owned(),
        path,
        device: Mutex::new(device),
    }))
}

impl UblkHost {
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) async fn grown(&self) -> Result<(), Trouble> {
        let changed = self.device.lock().await.changed().await;
        changed.map_err(|error| Trouble::new(&error, AGAIN))
    }

    pub(super) async fn lower(&self, dead: bool) -> Result<(), Trouble> {
        let mut device = self.device.lock().await;
        let lowered = match dead {
            // What is dirty can be written no more, and is not waited for.
            true => device.stop_unwritten().await,
            false => device.stop().await,
        };
        lowered.map_err(|error| match error {
            DeviceError::Busy(..) => Trouble {
                in_use: true,
                ..Trouble::new(
                    &error,
                    "unmount the disk and stop the programs that have it open, then try again",
                )
            },
            error => Trouble::new(&error, WRITTEN_STEP),
        })?;
        forget(&self.directory);
        Ok(())
    }
}

/// Whether a process has left a device that may still be used; a successor has to serve it.
pub(crate) fn is_left(directory: &Path) -> bool {
    left(directory).is_some()
}

/// The block device that a process has left, or has.
pub(super) fn left(directory: &Path) -> Option<PathBuf> {
    let state = noted(directory).ok().flatten()?;
    let path = PathBuf::from(format!("/dev/ublkb{}", state.id));
    path.exists().then_some(path)
}

/// Takes away what a predecessor left; what still waits for it fails. Blocks.
pub(crate) fn clean(directory: &Path) -> Result<(), Trouble> {
    let noted = noted(directory).map_err(|error| Trouble::new(&error, AGAIN))?;
    let Some(state) = noted else {
        return Ok(());
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build();
    let runtime = runtime.map_err(|error| Trouble::new(&error, AGAIN))?;
    let removed = runtime.block_on(ublk::remove(&state));
    match removed {
        // Without the driver there is no device either: another kernel was booted.
        Ok(()) | Err(DeviceError::Missing(ublk::Missing::Driver(_))) => {}
        Err(error) => return Err(Trouble::new(&error, AGAIN)),
    }
    forget(directory);
    Ok(())
}

/// Remembers a device, durably: what is not noted can never be taken over.
fn note(directory: &Path, state: &State) -> io::Result<()> {
    let text = serde_json::to_vec(state).map_err(io::Error::other)?;
    Ok(atomic_file::write(&directory.join(NOTE), &text)?)
}

fn noted(directory: &Path) -> io::Result<Option<State>> {
    match std::fs::read(directory.join(NOTE)) {
        Ok(text) => serde_json::from_slice(&text)
            .map(Some)
            .map_err(io::Error::other),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

fn forget(directory: &Path) {
    let _ = std::fs::remove_file(directory.join(NOTE));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_noted_is_found() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(noted(dir.path()).unwrap(), None);
        let state = State { id: 4711, mark: 7 };
        note(dir.path(), &state).unwrap();
        assert_eq!(noted(dir.path()).unwrap(), Some(state));
        // No such device is there.
        assert!(!is_left(dir.path()));
        forget(dir.path());
        assert_eq!(noted(dir.path()).unwrap(), None);
    }
}
