//! How the kinds of device differ. The data path asks here instead of matching on [`Backing`].

use san_config::Backing;

use crate::limits::{BLOCK_SIZE_DEFAULT, OPTICAL_BLOCK_SIZE};

/// Properties of a device that are known without opening it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Kind {
    /// The configured size in bytes; `None` where the storage determines the size.
    pub size: Option<u64>,
    /// The logical block size to report while the device is not open.
    pub block_size: u32,
    /// It is an optical drive.
    pub optical: bool,
    /// The data is in the memory of this process, and is lost when the process ends.
    pub in_memory: bool,
    /// The storage is managed elsewhere: it can grow by itself, and several paths can lead to it.
    pub external: bool,
    /// The sidecar file is found by the device's name, and is deleted with the device.
    pub state_by_name: bool,
}

impl Kind {
    /// The properties of a device with this backing.
    pub fn of(backing: &Backing) -> Self {
        let plain = Self {
            size: None,
            block_size: BLOCK_SIZE_DEFAULT,
            optical: false,
            in_memory: false,
            external: false,
            state_by_name: false,
        };
        match *backing {
            Backing::Image {
                size, block_size, ..
            }
            | Backing::Rbd {
                size, block_size, ..
            } => Self {
                size: Some(size),
                block_size,
                ..plain
            },
            Backing::Block { block_size, .. } => Self {
                block_size: block_size.unwrap_or(plain.block_size),
                external: true,
                ..plain
            },
            Backing::Ram { size, block_size } => Self {
                size: Some(size),
                block_size,
                in_memory: true,
                state_by_name: true,
                ..plain
            },
            Backing::Iso { .. } => Self {
                block_size: OPTICAL_BLOCK_SIZE,
                optical: true,
                state_by_name: true,
                ..plain
            },
        }
    }

    /// Bytes of memory that the device takes when it is full.
    pub fn memory(&self) -> u64 {
        self.size.filter(|_| self.in_memory).unwrap_or(0)
    }
}

/// Whether two backings differ at most in size, which alone can change while a device is open.
pub fn same_storage(a: &Backing, b: &Backing) -> bool {
    let without_size = |backing: &Backing| {
        let mut same = backing.clone();
        if let Backing::Image { size, .. } | Backing::Ram { size, .. } | Backing::Rbd { size, .. } =
            &mut same
        {
            *size = 0;
        }
        same
    };
    without_size(a) == without_size(b)
}
