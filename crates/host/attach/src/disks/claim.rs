//! A whole disk taken for ourselves: the kernel lets nobody mount it, or a partition of it, or take
//! it otherwise, in whatever namespace, until it is given back.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt};

use rustix::fs::{FlockOperation, OFlags, flock, major, minor};

use super::look::users;
use super::{Disk, Refusal};
use crate::limits;
use crate::until::until;

/// Why a disk could not be taken or written.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClaimError {
    /// Somebody has it, or it is not what it was.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// This process may not.
    #[error("cannot modify disk {disk}: permission denied; run the service as root on this host")]
    NotRoot {
        /// The disk.
        disk: String,
    },
    /// The system would not.
    #[error("cannot {what} disk {disk}: {source}")]
    System {
        /// The disk.
        disk: String,
        /// What was tried.
        what: &'static str,
        /// Why not.
        source: io::Error,
    },
}

/// A disk that is ours until this is dropped.
#[derive(Debug)]
pub(crate) struct Claim {
    file: File,
    disk: String,
    size: u64,
}

impl Claim {
    /// Takes a disk that was looked at.
    pub(crate) fn take(disk: &Disk) -> Result<Self, ClaimError> {
        let name = || disk.name.clone();
        let flags = OFlags::EXCL | OFlags::CLOEXEC | OFlags::NOFOLLOW;
        let mut file = File::options()
            .read(true)
            .write(true)
            .custom_flags(flags.bits().cast_signed())
            .open(&disk.path)
            .map_err(|source| not_opened(disk, source))?;
        let failed = |what, source| ClaimError::System {
            disk: name(),
            what,
            source,
        };
        let changed = |what: &str| {
            ClaimError::from(Refusal::Changed {
                disk: name(),
                what: what.to_owned(),
            })
        };
        let data = file.metadata().map_err(|error| failed("inspect", error))?;
        let number = (major(data.rdev()), minor(data.rdev()));
        if !data.file_type().is_block_device() || number != disk.number {
            return Err(changed("its device node now refers to another device"));
        }
        let end = file.seek(SeekFrom::End(0));
        let size = end.map_err(|error| failed("get the size of", error))?;
        if size != disk.size {
            return Err(changed("its size changed"));
        }
        // Asks the system's device manager to leave it alone meanwhile; where that is at it right
        // now, the exclusive open is what counts.
        let _ = flock(&file, FlockOperation::NonBlockingLockExclusive);
        Ok(Self {
            file,
            disk: name(),
            size,
        })
    }

    /// Waits until no program has the disk open: one that did not ask to be alone is let in beside us, a
    /// virtual machine or a database for instance. Those that only look at a new disk go by themselves.
    pub(crate) fn wait_alone(&self, disk: &Disk) -> Result<(), ClaimError> {
        let alone = || users(disk).is_empty().then_some(());
        if until(limits::OPENED_TIME_MAX, alone).is_some() {
            return Ok(());
        }
        let user = users(disk).join(", ");
        let disk = disk.name.clone();
        Err(Refusal::Busy { disk, user }.into())
    }

    /// Whether the first and the last [`limits::EDGE_BYTES`] are zero. A disk without a known signature may
    /// still hold data of a kind that no tool knows; zeros here say that it does not.
    pub(crate) fn is_zero(&mut self) -> Result<bool, ClaimError> {
        let edge = limits::EDGE_BYTES.min(self.size);
        let mut bytes = vec![0; usize::try_from(edge).unwrap_or(0)];
        for at in [0, self.size - edge] {
            let read = self
                .file
                .seek(SeekFrom::Start(at))
                .and_then(|_| self.file.read_exact(&mut bytes));
            read.map_err(|source| self.failed("read", source))?;
            if bytes.iter().any(|byte| *byte != 0) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Zeroes the first and the last [`limits::EDGE_BYTES`].
    pub(crate) fn zero_edges(&mut self) -> Result<(), ClaimError> {
        let edge = limits::EDGE_BYTES.min(self.size);
        let zeros = vec![0; usize::try_from(edge).unwrap_or(0)];
        for at in [0, self.size - edge] {
            let written = self
                .file
                .seek(SeekFrom::Start(at))
                .and_then(|_| self.file.write_all(&zeros));
            written.map_err(|source| self.failed("write to", source))?;
        }
        self.sync()
    }

    /// Makes what was written stable.
    pub(crate) fn sync(&self) -> Result<(), ClaimError> {
        let synced = self.file.sync_all();
        synced.map_err(|source| self.failed("flush", source))
    }

    fn failed(&self, what: &'static str, source: io::Error) -> ClaimError {
        let disk = self.disk.clone();
        ClaimError::System { disk, what, source }
    }
}

fn not_opened(disk: &Disk, source: io::Error) -> ClaimError {
    let name = disk.name.clone();
    match source.kind() {
        io::ErrorKind::ResourceBusy => {
            let user = match disk.users.as_slice() {
                [] => "a process or mount that is not visible to the service has it open".into(),
                users => users.join(", "),
            };
            Refusal::Busy { disk: name, user }.into()
        }
        io::ErrorKind::ReadOnlyFilesystem => Refusal::ReadOnly { disk: name }.into(),
        io::ErrorKind::PermissionDenied => ClaimError::NotRoot { disk: name },
        io::ErrorKind::NotFound => Refusal::Changed {
            disk: name,
            what: "the device no longer exists".to_owned(),
        }
        .into(),
        _ => ClaimError::System {
            disk: name,
            what: "open",
            source,
        },
    }
}
