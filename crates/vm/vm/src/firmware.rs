//! UEFI: where its program is, and where it keeps its variables.
//!
//! They are a piece of flash for the machine. It lies in a file of the machine's directory, which is made anew with each start,
//! or on a disk of the machine. A disk that has nothing on it yet gets what they begin with.

mod pinned;
mod variables;

use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use cluster::machine::Machine;
use tokio::time::timeout;

use crate::disk::Disk;
use crate::limits;
use crate::owner::give;
use crate::setup::{Served, Uefi};

/// Where Debian's package `ovmf` has them. Both nodes of a move need files of these sizes, which releases share.
const DIRECTORY: &str = "/usr/share/OVMF";

/// The file of the machine's directory with the variables.
pub const VARIABLES: &str = "variables.fd";

/// The file in the VM's directory with the pinned firmware.
const CODE: &str = "firmware.fd";

/// The initial variables for Secure Boot. Debian 12's own lack Microsoft's 2023 certificates.
const TEMPLATE: &str = "secure-boot-vars.fd";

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
        "the EFI disk has {size} bytes, but {wanted} are required: enlarge it with `sanctum device resize` on the SAN, or `sanctum cluster disk resize` in a pool"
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
    /// The node has no UEFI firmware.
    #[error("UEFI firmware for VMs is not installed: run `apt-get install ovmf`")]
    Missing,
    /// The node lacks the firmware or the certificates for Secure Boot.
    #[error("{}", cluster::room::Extra::SecureBoot.missing())]
    NoSecureBoot,
    /// The keys cannot be added to the existing variables, or removed from them.
    #[error(
        "cannot turn Secure Boot on or off, because the UEFI variable store is full or damaged: undo the change, or set `efi-disk` to an empty disk"
    )]
    Keys,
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

    /// This host's files for Secure Boot. A template counts only if it has the certificates of both 2011 and 2023.
    #[must_use]
    pub fn find_secure_boot() -> Option<Self> {
        let ovmf = Path::new(DIRECTORY);
        let program = ovmf.join("OVMF_CODE_4M.secboot.fd");
        let size = Self::find()?.variables.metadata().ok()?.len();
        let beside = std::env::current_exe().map(|path| path.with_file_name(TEMPLATE));
        let installed = [
            Path::new("/usr/share/sanctum").join(TEMPLATE),
            ovmf.join("OVMF_VARS_4M.ms.fd"),
        ];
        let variables = beside.into_iter().chain(installed).find(|path| {
            path.metadata().is_ok_and(|file| file.len() == size)
                && read_file(path).is_ok_and(|image| variables::is_secure_boot_template(&image))
        })?;
        program.is_file().then_some(Self { program, variables })
    }

    /// Gets UEFI ready for a machine that is started in this directory, with its variables on a disk of it or in a file that
    /// is made anew. Of one that `arrives` the disk is still another node's to write.
    ///
    /// # Errors
    /// See [`FirmwareError`]. A disk with something else on it is left as it is.
    #[boxed::future]
    pub async fn prepare(
        self,
        directory: &Path,
        disk: Option<Served>,
        arrives: bool,
    ) -> Result<Uefi, FirmwareError> {
        let first = read_file(&self.variables)?;
        match &disk {
            Some(disk) if !arrives => begin(&first, directory, disk).await?,
            Some(_) => {}
            None => create_file(directory, VARIABLES, &first)?,
        }
        Ok(Uefi {
            program: self.program,
            size: first.len() as u64,
            disk,
        })
    }
}

/// Prepares a VM's firmware in its directory: the copy on its EFI disk, or else this host's files.
///
/// # Errors
/// See [`FirmwareError`].
#[boxed::future]
pub async fn prepare(
    machine: &Machine,
    directory: &Path,
    disk: Option<Served>,
    incoming: bool,
) -> Result<Uefi, FirmwareError> {
    if let Some(served) = &disk {
        let open = async {
            let mut disk = Disk::connect(&directory.join(&served.socket), &served.export).await?;
            pinned::open(&mut disk, machine, incoming).await
        };
        if let Some(record) = timeout(limits::ANSWER_TIME, open)
            .await
            .map_err(io::Error::from)??
        {
            create_file(directory, CODE, &record.code)?;
            return Ok(Uefi {
                program: CODE.into(),
                size: record.variables.len() as u64,
                disk,
            });
        }
    }
    let files = Files::find().ok_or(FirmwareError::Missing)?;
    files.prepare(directory, disk, incoming).await
}

/// The contents of a new EFI disk with a boot entry for a loader such as `\EFI\debian\shimx64.efi`. Blocks.
///
/// # Errors
/// This host has no usable UEFI firmware.
pub fn variables_for(loader: &str) -> Result<Vec<u8>, FirmwareError> {
    let template = read_file(&Files::find().ok_or(FirmwareError::Missing)?.variables)?;
    variables::with_boot_entry(&template, loader).ok_or(FirmwareError::Missing)
}

fn read_file(path: &Path) -> Result<Vec<u8>, FirmwareError> {
    let path = path.to_owned();
    std::fs::read(&path).map_err(|source| FirmwareError::File { path, source })
}

fn create_file(directory: &Path, name: &str, bytes: &[u8]) -> Result<(), FirmwareError> {
    let path = directory.join(name);
    let created = File::create_new(&path).and_then(|mut file| {
        give(&file, directory)?;
        file.write_all(bytes)
    });
    created.map_err(|source| FirmwareError::File { path, source })
}

/// Whether a disk has variables or is empty. Other data is an error.
async fn has_variables(disk: &mut Disk) -> Result<bool, FirmwareError> {
    let (offset, signature) = SIGNATURE;
    let first = disk.read(PIECE).await?;
    let found = first[offset..].starts_with(signature);
    if !found && first.iter().any(|byte| *byte != 0) {
        return Err(FirmwareError::Occupied);
    }
    Ok(found)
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
        if has_variables(&mut disk).await? {
            return Ok(());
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
