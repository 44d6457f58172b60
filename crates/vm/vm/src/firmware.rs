//! UEFI: where its program is, and where it keeps its variables.
//!
//! They are a piece of flash for the machine. It lies in a file of the machine's directory, which is made anew with each start,
//! or on a disk of the machine. A disk that has nothing on it yet gets what they begin with.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use tokio::time::timeout;

use crate::disk::Disk;
use crate::limits;
use crate::owner::give;
use crate::setup::{Served, Uefi};

/// Where Debian's package `ovmf` has them. Both nodes of a move need files of these sizes, which releases share.
const DIRECTORY: &str = "/usr/share/OVMF";

/// The file of the machine's directory with the variables.
pub const VARIABLES: &str = "variables.fd";

/// What says that bytes are variables, and where.
const SIGNATURE: (usize, &[u8]) = (40, b"_FVH");

/// Bytes that go at once.
const PIECE: usize = 64 << 10;

/// The files of UEFI.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Files {
    /// Its program.
    pub program: PathBuf,
    /// What variables begin with.
    pub variables: PathBuf,
}

/// Why a machine cannot start with UEFI.
#[derive(Debug, thiserror::Error)]
pub enum FirmwareError {
    /// A file of it cannot be read.
    #[error("cannot access {}: {source}", path.display())]
    File {
        /// Which.
        path: PathBuf,
        /// Why not.
        source: io::Error,
    },
    /// The disk for variables does not answer.
    #[error("cannot access the EFI disk: {0}")]
    Disk(#[source] io::Error),
    /// It is too small.
    #[error(
        "the EFI disk has {size} bytes, but {wanted} are required: enlarge it with `sanctum device resize` on the SAN"
    )]
    Small {
        /// What it has.
        size: u64,
        /// What it needs.
        wanted: u64,
    },
    /// It has something else on it.
    #[error("the EFI disk contains other data: wipe it, or set `efi-disk` to an empty disk")]
    Occupied,
}

impl Files {
    /// Those of a directory with the names that Debian gives them; `None`: one of them is not there.
    #[must_use]
    pub fn of(directory: &Path) -> Option<Self> {
        let [program, variables] =
            ["OVMF_CODE_4M.fd", "OVMF_VARS_4M.fd"].map(|name| directory.join(name));
        let files = Self { program, variables };
        (files.program.is_file() && files.variables.is_file()).then_some(files)
    }

    /// Those of this host.
    #[must_use]
    pub fn find() -> Option<Self> {
        Self::of(Path::new(DIRECTORY))
    }

    /// Gets UEFI ready for a machine that is started in this directory, with its variables on a disk of it or in a file that
    /// is made anew. Of one that `arrives` the disk is still another node's to write.
    ///
    /// # Errors
    /// See [`FirmwareError`]. A disk with something else on it is left as it is.
    pub async fn prepare(
        self,
        directory: &Path,
        disk: Option<Served>,
        arrives: bool,
    ) -> Result<Uefi, FirmwareError> {
        let unusable = |path: &Path| {
            let path = path.to_owned();
            move |source| FirmwareError::File { path, source }
        };
        let first = std::fs::read(&self.variables).map_err(unusable(&self.variables))?;
        match &disk {
            Some(disk) if !arrives => begin(&first, directory, disk).await?,
            Some(_) => {}
            None => {
                let path = directory.join(VARIABLES);
                let made = File::create_new(&path).and_then(|mut file| {
                    give(&file, directory)?;
                    file.write_all(&first)
                });
                made.map_err(unusable(&path))?;
            }
        }
        Ok(Uefi {
            program: self.program,
            size: first.len() as u64,
            disk,
        })
    }
}

/// Puts what variables begin with on a disk that has nothing on it. One that has some is left as it is.
async fn begin(first: &[u8], directory: &Path, served: &Served) -> Result<(), FirmwareError> {
    let begins = async {
        let mut disk = Disk::connect(&directory.join(&served.socket), &served.export).await?;
        let wanted = first.len() as u64;
        if disk.size < wanted {
            let size = disk.size;
            return Err(FirmwareError::Small { size, wanted });
        }
        let (at, signature) = SIGNATURE;
        let there = disk.read(PIECE).await?;
        if there
            .get(at..)
            .is_some_and(|rest| rest.starts_with(signature))
        {
            return Ok(());
        }
        if there.iter().any(|byte| *byte != 0) {
            return Err(FirmwareError::Occupied);
        }
        // The beginning goes last: where it is, the rest is.
        for (number, piece) in first.chunks(PIECE).enumerate().rev() {
            disk.write((number * PIECE) as u64, piece).await?;
        }
        Ok(())
    };
    let begun = timeout(limits::ANSWER_TIME, begins).await;
    begun.map_err(|_| FirmwareError::Disk(io::ErrorKind::TimedOut.into()))?
}

impl From<io::Error> for FirmwareError {
    fn from(error: io::Error) -> Self {
        Self::Disk(error)
    }
}
