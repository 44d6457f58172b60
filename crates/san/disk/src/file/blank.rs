//! Whether a file or disk seems to hold nothing.

use std::sync::atomic::Ordering;

use ring::Buffer;
use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;

use super::Core;
use crate::error::DeviceError;
use crate::limits::{BLANK_LOOK, BLANK_LOOKS, DIRECT_ALIGNMENT_MAX};

impl Core {
    /// Looks at both ends, and from the first data on. Blocks.
    pub(super) fn is_blank(&self) -> Result<bool, DeviceError> {
        // Aligned as direct I/O may ask.
        let alignment = u64::from(DIRECT_ALIGNMENT_MAX);
        let mut buffer = Buffer::zeroed(BLANK_LOOK + DIRECT_ALIGNMENT_MAX as usize);
        let mut is_zero = |offset: u64| -> Result<bool, DeviceError> {
            let aligned = offset / alignment * alignment;
            let got = rustix::io::pread(&self.file, &mut buffer[..], aligned);
            let got = got.map_err(|errno| DeviceError::Inspect {
                path: self.traits.path.clone(),
                what: "the contents",
                source: errno.into(),
            })?;
            Ok(buffer[..got].iter().all(|byte| *byte == 0))
        };
        let end = self.bytes.load(Ordering::Acquire);
        if !is_zero(0)? || !is_zero(end.saturating_sub(BLANK_LOOK as u64))? {
            return Ok(false);
        }
        let (mut at, mut until) = (0, 0);
        for _ in 0..BLANK_LOOKS {
            if at >= until {
                at = match seek(&self.file, SeekFrom::Data(at)) {
                    Ok(data) => data,
                    // There is no more.
                    Err(Errno::NXIO) => break,
                    // A physical disk cannot tell: all of it may be data.
                    Err(_) => at,
                };
                until = seek(&self.file, SeekFrom::Hole(at)).unwrap_or(end);
            }
            if at >= end {
                break;
            }
            if !is_zero(at)? {
                return Ok(false);
            }
            at += BLANK_LOOK as u64;
        }
        Ok(true)
    }
}
