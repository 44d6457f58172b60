//! The space that snapshots use, and that a rollback needs. All functions block.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use disk::folder::Difference;
use jiff::Timestamp;
use san_config::snapshot::{SnapshotInfo, SnapshotMethod, SnapshotSpace};
use tokio::time::Instant;

use super::error::{ErrorKind, Result, refuse};
pub use super::rbd::inspect::{RbdFault, RbdSpace};
use crate::provision::pool::allocated;

/// The time that a request may spend on comparisons.
pub const MEASURE_TIME: Duration = Duration::from_millis(250);

/// A comparison with an image is repeated after this multiple of its duration.
const REST_FACTOR: u32 = 50;

/// Measures the snapshots of a set of devices. A reflink snapshot uses the blocks that the next snapshot, or the image
/// after the last one, does not share.
#[derive(Debug, Default)]
pub struct Usage(HashMap<(PathBuf, Timestamp, PathBuf), Comparison>);

#[derive(Debug, Default)]
struct Comparison {
    running: Difference,
    spent: Duration,
    /// The last result, and when it is outdated if the other file is an image.
    result: Option<(u64, Instant)>,
}

impl Comparison {
    fn advance(&mut self, snapshot: &Path, next: &Path, deadline: Instant) {
        let began = Instant::now();
        let ended = self
            .running
            .measure(snapshot, next, &|| Instant::now() < deadline);
        self.spent += began.elapsed();
        if !matches!(ended, Ok(false)) {
            let result = ended
                .ok()
                .map(|_| (self.running.unshared, began + self.spent * REST_FACTOR));
            *self = Self {
                result,
                ..Self::default()
            };
        }
    }
}

impl Usage {
    /// The bytes that the snapshots use in addition to their images. Each device has its image's path and its complete
    /// snapshots, oldest first. A snapshot that cannot be compared counts in full. Until its first comparison ends, it
    /// counts with the bytes found so far. Comparisons stop after `time`, and the next call continues them.
    pub fn bytes(
        &mut self,
        devices: &[(Option<PathBuf>, Vec<SnapshotInfo>)],
        time: Duration,
    ) -> u64 {
        let (mut known, now, mut total) = (std::mem::take(&mut self.0), Instant::now(), 0_u64);
        for (image, snapshots) in devices {
            for (index, snapshot) in snapshots.iter().enumerate() {
                let later = snapshots.get(index + 1).map(|next| &next.path);
                let mut measured = None;
                if let (SnapshotMethod::Reflink, Some(next)) =
                    (snapshot.method, later.or(image.as_ref()))
                {
                    let key = (snapshot.path.clone(), snapshot.created, next.clone());
                    let mut comparison = known.remove(&key).unwrap_or_default();
                    if comparison
                        .result
                        .is_none_or(|(_, outdated)| later.is_none() && outdated <= now)
                    {
                        comparison.advance(&snapshot.path, next, now + time);
                    }
                    let so_far =
                        (!comparison.spent.is_zero()).then_some(comparison.running.unshared);
                    measured = comparison.result.map(|(bytes, _)| bytes).or(so_far);
                    self.0.insert(key, comparison);
                }
                total = total.saturating_add(measured.unwrap_or_else(|| data(snapshot)));
            }
        }
        total
    }
}

fn data(snapshot: &SnapshotInfo) -> u64 {
    allocated(&snapshot.path).unwrap_or(snapshot.size)
}

/// The most that an image file grows during a rollback, and the space in its file system. `None` if it needs no space.
#[must_use]
pub fn rollback_growth(image: &Path, snapshot: &SnapshotInfo) -> Option<(u64, SnapshotSpace)> {
    if snapshot.method != SnapshotMethod::Copy || image.metadata().is_ok_and(|file| !file.is_file())
    {
        return None;
    }
    let mut difference = Difference::default();
    let growth = match difference.measure(&snapshot.path, image, &|| true) {
        Ok(_) => difference.over_holes,
        Err(_) => data(snapshot).min(snapshot.size.saturating_sub(allocated(image).unwrap_or(0))),
    };
    let space = super::space::measure(image.parent()?).ok()?;
    (growth > 0).then_some((growth, space))
}

/// Refuses a rollback that would fill the file system, where the writes of other disks would then fail.
///
/// # Errors
/// [`ErrorKind::LowSpace`]
pub fn check_growth(object: &str, growth: u64, space: SnapshotSpace) -> Result<()> {
    let needed = growth.saturating_add(space.total / 100);
    if needed <= space.free {
        return Ok(());
    }
    let [needed, free] = [needed, space.free].map(user_text::size::show);
    refuse(
        ErrorKind::LowSpace,
        format!(
            "cannot roll back {object}: it needs {needed} of free space, and the file system has {free}"
        ),
    )
}
