//! A VM's TPM 2.0: `swtpm`, with its permanent state on the VM's TPM disk.
//!
//! `swtpm` keeps its state in a file in the VM's runtime directory. The [`relay`] passes commands from QEMU to `swtpm`.
//! If a command changed that file, the relay saves it on the disk before it passes the response back. The disk
//! therefore holds every change that the guest has seen confirmed.
//!
//! In a live migration and a saved state, QEMU waits for the current command and transfers the TPM's whole state itself.
//! The destination first writes after a command of the guest, and the guest runs only once its node owns the disks.
//!
//! The disk has a label in its first block, followed by two slots for the state.

mod limits;
pub mod relay;

use std::fs::{DirBuilder, File};
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use tokio::time::timeout;

use crate::disk::{BLOCK, Disk};
use crate::owner::give;
use crate::slots::Slots;

/// The TPM emulator.
pub const SWTPM: &str = "/usr/bin/swtpm";
/// The NBD socket of the TPM disk in the VM's directory.
pub const DISK_SOCKET: &str = "tpm-disk.sock";

const STATE_DIRECTORY: &str = "tpm";
const STATE_FILE: &str = "tpm/tpm2-00.permall";
const LABEL: &[u8] = b"Sanctum TPM 2.0 state, format 1\n";
const SLOTS: Slots = Slots {
    offset: BLOCK as u64,
    size: limits::SLOT_BYTES,
};

/// Why a VM's TPM does not work.
#[derive(Debug, thiserror::Error)]
pub enum TpmError {
    /// The TPM disk cannot be read or written.
    #[error("cannot use the TPM disk: {0}")]
    Disk(#[from] io::Error),
    /// The TPM disk is too small or has foreign data.
    #[error(
        "the TPM disk is too small or contains other data: set `tpm-disk` to an empty disk of at least 1 MiB"
    )]
    Unsuitable,
    /// The emulator, its files or its connection to QEMU failed.
    #[error("cannot run the TPM emulator {SWTPM}: {0}")]
    Emulator(#[source] io::Error),
    /// The emulator is gone.
    #[error("the TPM emulator has stopped: check the role's log")]
    Stopped,
}

/// Creates the emulator's files in a VM's directory. An `incoming` VM gets its state from the migration instead.
///
/// # Errors
/// See [`TpmError`]. A disk with foreign data or a damaged state is left unchanged.
#[boxed::future]
pub async fn prepare(directory: &Path, export: &str, incoming: bool) -> Result<(), TpmError> {
    let state = match incoming {
        true => None,
        false => timeout(limits::START_TIME, load(directory, export))
            .await
            .map_err(io::Error::from)??,
    };
    let create = || {
        let path = directory.join(STATE_DIRECTORY);
        DirBuilder::new().mode(0o700).create(&path)?;
        if let Some(state) = state {
            let mut file = File::create_new(directory.join(STATE_FILE))?;
            file.write_all(&state)?;
            give(&file, directory)?;
        }
        give(&File::open(path)?, directory)
    };
    create().map_err(TpmError::Emulator)
}

/// Reads the state, and labels an empty disk. Without a state, `swtpm` creates a TPM with new keys.
async fn load(directory: &Path, export: &str) -> Result<Option<Vec<u8>>, TpmError> {
    let mut disk = Disk::connect(&directory.join(DISK_SOCKET), export).await?;
    if disk.size < SLOTS.end() {
        return Err(TpmError::Unsuitable);
    }
    let mut first = disk.read(BLOCK).await?;
    if !first.starts_with(LABEL) {
        let all = disk.read(BLOCK + 2 * SLOTS.size).await?;
        if all.iter().any(|byte| *byte != 0) {
            return Err(TpmError::Unsuitable);
        }
        first[..LABEL.len()].copy_from_slice(LABEL);
        disk.write(0, &first).await?;
    }
    Ok(SLOTS.load(&mut disk).await?.0)
}
