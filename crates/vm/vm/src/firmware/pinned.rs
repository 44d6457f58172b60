//! The copy of a VM's firmware on its EFI disk, which keeps TPM measurements equal on all nodes and after upgrades.
//!
//! The variables are at the start of the disk, as for every VM. A [`Record`] follows at 1 MiB. It is written at the
//! first start, and when Secure Boot is turned on or off. The record is also the journal for that change of the variables.

use cluster::machine::Machine;

use super::{Files, FirmwareError, has_variables, read_file, variables};
use crate::disk::Disk;
use crate::slots::Slots;

const SLOTS: Slots = Slots {
    offset: 1 << 20,
    size: 15 << 19,
};

/// A VM's firmware. Stored as one byte for each flag, the size of the variables (64 bits), the variables and the code.
pub(super) struct Record {
    secure_boot: bool,
    /// The variables have yet to be copied to the start of the disk.
    pending: bool,
    pub(super) variables: Vec<u8>,
    pub(super) code: Vec<u8>,
}

impl Record {
    fn encode(&self) -> Vec<u8> {
        let flags = [self.secure_boot, self.pending].map(u8::from);
        let size = (self.variables.len() as u64).to_be_bytes();
        [&flags[..], &size, &self.variables, &self.code].concat()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (&[secure_boot, pending, size @ ..], rest) = bytes.split_first_chunk::<10>()?;
        let (variables, code) = rest.split_at_checked(u64::from_be_bytes(size).try_into().ok()?)?;
        Some(Self {
            secure_boot: secure_boot != 0,
            pending: pending != 0,
            variables: variables.to_vec(),
            code: code.to_vec(),
        })
    }

    /// This node's firmware, with the variables that the disk already has.
    async fn new(
        disk: &mut Disk,
        secure_boot: bool,
        had_secure_boot: bool,
    ) -> Result<Self, FirmwareError> {
        let files = match secure_boot {
            true => Files::find_secure_boot().ok_or(FirmwareError::NoSecureBoot)?,
            false => Files::find().ok_or(FirmwareError::Missing)?,
        };
        let mut variables = read_file(&files.variables)?;
        if has_variables(disk).await? {
            let current = disk.read(variables.len()).await?;
            variables = match secure_boot == had_secure_boot {
                true => current,
                false => {
                    variables::with_keys_of(&variables, &current).ok_or(FirmwareError::Keys)?
                }
            };
        }
        Ok(Self {
            secure_boot,
            pending: true,
            variables,
            code: read_file(&files.program)?,
        })
    }

    async fn apply(&mut self, disk: &mut Disk, sequence: u64) -> Result<(), FirmwareError> {
        disk.write(0, &self.variables).await?;
        self.pending = false;
        Ok(SLOTS.save(disk, sequence, &self.encode()).await?)
    }
}

/// The VM's firmware, which is pinned now if necessary. `None` if the VM uses the node's files.
pub(super) async fn open(
    disk: &mut Disk,
    machine: &Machine,
    incoming: bool,
) -> Result<Option<Record>, FirmwareError> {
    let required = machine.secure_boot || machine.tpm.is_some();
    let (size, wanted) = (disk.size, SLOTS.end());
    match size < wanted {
        true if required => return Err(FirmwareError::Small { size, wanted }),
        true => return Ok(None),
        false => {}
    }
    let (bytes, mut sequence) = SLOTS.load(disk).await?;
    let mut found = bytes.as_deref().and_then(Record::decode);
    if incoming || (found.is_none() && !required && machine.hardware < Some(2)) {
        return Ok(found);
    }
    if let Some(interrupted) = found.as_mut().filter(|record| record.pending) {
        interrupted.apply(disk, sequence).await?;
        sequence = sequence.wrapping_add(1);
    }
    let had_secure_boot = found.as_ref().map(|record| record.secure_boot);
    if had_secure_boot == Some(machine.secure_boot) && has_variables(disk).await? {
        return Ok(found);
    }
    let mut record = Record::new(disk, machine.secure_boot, had_secure_boot == Some(true)).await?;
    SLOTS.save(disk, sequence, &record.encode()).await?;
    record.apply(disk, sequence.wrapping_add(1)).await?;
    Ok(Some(record))
}
