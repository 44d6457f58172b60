//! What keeps operations from a device that is open: it is gone, or an atomic write lies there in part.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU8, Ordering};

use parking_lot::Mutex;

use crate::LossCheck;
use crate::request::{DiskError, Extent, OpKind, Request};

/// The file lost bytes, or the device vanished.
const GONE: u8 = 1;
/// Some ranges cannot be used.
const FENCED: u8 = 2;

/// What nobody may write, for that would be taken back, nor read, where it may be half old and half new.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Fence {
    pub(super) extent: Extent,
    /// It is as it was before the atomic write, and will be.
    pub(super) is_whole: bool,
}

impl Fence {
    fn bars(&self, request: &Request) -> bool {
        let passes = self.is_whole && request.kind() == OpKind::Read;
        !passes && request.touches(self.extent)
    }
}

/// One look at a number for whoever comes while all is well.
#[derive(Default)]
pub(super) struct Health {
    state: AtomicU8,
    fenced: Mutex<Vec<Fence>>,
    pub(super) is_lost: OnceLock<LossCheck>,
}

impl std::fmt::Debug for Health {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.trouble().fmt(formatter)
    }
}

impl Health {
    /// Whether a reply that the storage has just given can be trusted.
    pub(super) fn check_reply(&self) -> Result<(), DiskError> {
        match self.is_lost.get() {
            Some(is_lost) if is_lost() => Err(DiskError::Gone),
            _ => Ok(()),
        }
    }

    pub(super) fn is_good(&self) -> bool {
        self.state.load(Ordering::Acquire) == 0
    }

    /// Whether an operation may run.
    pub(super) fn check(&self, request: &Request) -> Result<(), DiskError> {
        match self.state.load(Ordering::Acquire) {
            0 => Ok(()),
            FENCED => self.pass(request),
            _ => Err(DiskError::Gone),
        }
    }

    fn pass(&self, request: &Request) -> Result<(), DiskError> {
        // Neither tells or changes what is there.
        if matches!(request.kind(), OpKind::Flush | OpKind::Status) {
            return Ok(());
        }
        let fenced = self.fenced.lock();
        match fenced.iter().find(|fence| fence.bars(request)) {
            Some(fence) => Err(DiskError::Medium {
                offset: fence.extent.offset,
            }),
            None => Ok(()),
        }
    }

    /// Nothing is served any more.
    pub(super) fn lose(&self) {
        self.state.fetch_or(GONE, Ordering::AcqRel);
    }

    /// This range is not, or only to readers.
    pub(super) fn fence(&self, fence: Fence) {
        self.fenced.lock().push(fence);
        self.state.fetch_or(FENCED, Ordering::AcqRel);
    }

    /// What is wrong, for the operator.
    pub(super) fn trouble(&self) -> Option<DiskError> {
        match self.state.load(Ordering::Acquire) {
            0 => None,
            FENCED => {
                let fenced = self.fenced.lock();
                let offset = fenced.first().map_or(0, |fence| fence.extent.offset);
                Some(DiskError::Medium { offset })
            }
            _ => Some(DiskError::Gone),
        }
    }

    /// Ranges that cannot be used.
    pub(super) fn fenced(&self) -> Vec<Fence> {
        self.fenced.lock().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{read, write};

    #[test]
    fn only_what_touches_a_fenced_range_is_refused() {
        let health = Health::default();
        assert!(health.is_good() && health.check(&read(0, 512)).is_ok());
        let extent = Extent {
            offset: 1024,
            len: 1024,
        };
        health.fence(Fence {
            extent,
            is_whole: false,
        });
        let refused = Err(DiskError::Medium { offset: 1024 });
        for (offset, len, answer) in [
            (0, 1024, Ok(())),
            (512, 1024, refused),
            (1536, 512, refused),
            (2048, 512, Ok(())),
        ] {
            assert_eq!(health.check(&read(offset, len)), answer);
            let bytes = vec![0; len];
            assert_eq!(health.check(&write(offset, &bytes, false)), answer);
        }
        assert_eq!(health.check(&Request::Flush), Ok(()));
        assert_eq!(health.trouble(), refused.err());
        let extent = Extent {
            offset: 4096,
            len: 512,
        };
        health.fence(Fence {
            extent,
            is_whole: true,
        });
        assert_eq!(health.check(&read(4096, 512)), Ok(()));
        let refused = Err(DiskError::Medium { offset: 4096 });
        assert_eq!(health.check(&write(4096, &[0; 512], false)), refused);
        health.lose();
        assert_eq!(health.check(&Request::Flush), Err(DiskError::Gone));
        assert_eq!(health.trouble(), Some(DiskError::Gone));
    }
}
