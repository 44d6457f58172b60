//! The information classes of MS-FSCC.

pub(crate) mod directory;
pub(crate) mod file;
pub(crate) mod security;
pub(crate) mod volume;

use crate::host::Metadata;
use crate::wire::Put;

/// The allocation unit that the server reports.
const CLUSTER: u64 = 4096;

/// An encoded information class.
pub(crate) struct Info {
    pub(crate) bytes: Vec<u8>,
    /// The smallest buffer that gets a truncated answer instead of an error.
    pub(crate) minimum: usize,
}

impl Metadata {
    /// Files lack the read-only attribute, because Explorer would copy it with them.
    fn attributes(&self) -> u32 {
        const DIRECTORY: u32 = 0x10;
        const ARCHIVE: u32 = 0x20;
        const HIDDEN: u32 = 2;
        let kind = if self.is_directory {
            DIRECTORY
        } else {
            ARCHIVE
        };
        if self.is_hidden { kind | HIDDEN } else { kind }
    }

    fn end_of_file(&self) -> u64 {
        if self.is_directory { 0 } else { self.size }
    }

    fn allocation(&self) -> u64 {
        self.end_of_file().div_ceil(CLUSTER).saturating_mul(CLUSTER)
    }

    fn put_times<'a, P: Put>(&self, out: &'a mut P) -> &'a mut P {
        out.u64(self.created.0).u64(self.modified.0);
        out.u64(self.modified.0).u64(self.changed.0)
    }

    /// Appends times, sizes and attributes as CREATE, CLOSE and `FileNetworkOpenInformation` have them.
    pub(crate) fn put_summary<'a, P: Put>(&self, out: &'a mut P) -> &'a mut P {
        self.put_times(out).u64(self.allocation());
        out.u64(self.end_of_file()).u32(self.attributes())
    }
}
