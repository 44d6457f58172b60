//! I/O limits of a VM's disks.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Bus, Drive};
use crate::limits::{DISK_BANDWIDTH, DISK_IOPS};

/// Limits on the reads and writes of a disk together.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct DiskLimits {
    /// Requests per second; 0 means no limit.
    pub iops: u64,
    /// Bytes per second; 0 means no limit.
    pub bandwidth: u64,
}

impl DiskLimits {
    /// Whether neither limit is set.
    #[must_use]
    pub const fn is_unlimited(&self) -> bool {
        self.iops == 0 && self.bandwidth == 0
    }
}

impl fmt::Display for DiskLimits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bandwidth = user_text::size::show(self.bandwidth);
        match (self.iops, self.bandwidth) {
            (0, 0) => f.write_str("no limits"),
            (0, _) => write!(f, "at most {bandwidth}/s"),
            (iops, 0) => write!(f, "at most {iops} IOPS"),
            (iops, _) => write!(f, "at most {iops} IOPS and {bandwidth}/s"),
        }
    }
}

impl Drive {
    pub(super) fn check_limits(&self) -> Result<(), String> {
        let DiskLimits { iops, bandwidth } = self.limits;
        // QEMU does not throttle SCSI commands that it passes through.
        if !self.limits.is_unlimited() && (self.reservations || self.bus == Bus::Optical) {
            return Err(
                "a CD-ROM or a disk with guest reservations cannot have I/O limits".to_owned(),
            );
        }
        if iops != 0 && !DISK_IOPS.contains(&iops) {
            let (least, most) = DISK_IOPS.into_inner();
            return Err(format!(
                "the IOPS limit must be between {least} and {most}, or 0 for none"
            ));
        }
        if bandwidth != 0 && !DISK_BANDWIDTH.contains(&bandwidth) {
            return Err(
                "the bandwidth limit must be between 1M and 1T, such as 100M, or 0 for none"
                    .to_owned(),
            );
        }
        Ok(())
    }
}
