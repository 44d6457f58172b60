//! The checkpoints of a device and the changes between them. No I/O.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::str::FromStr;
use std::sync::Arc;

use disk::Extent;
use serde::{Deserialize, Serialize};

use super::bitmap::{Bitmap, Changes};
use crate::limits::{CHECKPOINT_HOLDERS_MAX, CHECKPOINTS_MAX};

/// A random number. The standard library takes its hash keys from the kernel.
pub(super) fn random() -> u64 {
    RandomState::new().hash_one(())
}

/// Identifies a checkpoint. Its text form has 32 hexadecimal digits.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(into = "String", try_from = "String")]
pub struct CheckpointId(pub(super) u128);

impl CheckpointId {
    /// A new identifier.
    pub fn random() -> Self {
        Self(u128::from(random()) << 64 | u128::from(random()))
    }
}

impl fmt::Display for CheckpointId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// The text is not a checkpoint identifier.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("invalid checkpoint identifier: expected 32 hexadecimal digits")]
pub struct InvalidCheckpoint;

impl FromStr for CheckpointId {
    type Err = InvalidCheckpoint;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match u128::from_str_radix(text, 16) {
            Ok(number) if text.len() == 32 && !text.starts_with('+') => Ok(Self(number)),
            _ => Err(InvalidCheckpoint),
        }
    }
}

impl TryFrom<String> for CheckpointId {
    type Error = InvalidCheckpoint;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<CheckpointId> for String {
    fn from(id: CheckpointId) -> Self {
        id.to_string()
    }
}

#[derive(Clone, Debug)]
pub(super) struct Checkpoint {
    pub(super) id: CheckpointId,
    /// Size of the device in bytes.
    pub(super) size: u64,
    /// Changes since the previous checkpoint. Unused in the oldest checkpoint.
    pub(super) bitmap: Arc<Bitmap>,
}

/// Clones share their bitmaps.
#[derive(Clone, Debug, Default)]
pub(super) struct History {
    /// Oldest first.
    pub(super) checkpoints: Vec<Checkpoint>,
    /// Changes since the newest checkpoint.
    pub(super) current: Arc<Bitmap>,
    /// The checkpoint that each holder, such as a backup repository, needs.
    pub(super) holds: BTreeMap<String, CheckpointId>,
}

impl History {
    pub(super) fn position(&self, id: CheckpointId) -> Option<usize> {
        self.checkpoints.iter().position(|each| each.id == id)
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = CheckpointId> {
        self.checkpoints.iter().map(|each| each.id)
    }

    pub(super) fn is_held(&self, id: CheckpointId) -> bool {
        self.holds.values().any(|held| *held == id)
    }

    pub(super) fn record(&mut self, changes: &Bitmap) {
        if !changes.0.is_empty() {
            Arc::make_mut(&mut self.current).merge(changes);
        }
    }

    /// Adds a checkpoint. At the limit, deletes the oldest checkpoint that is not held.
    pub(super) fn cut(&mut self, id: CheckpointId, size: u64) {
        let bitmap = std::mem::take(&mut self.current);
        self.checkpoints.push(Checkpoint { id, size, bitmap });
        let oldest = self.ids().find(|id| !self.is_held(*id));
        if let Some(oldest) = oldest.filter(|_| self.checkpoints.len() > CHECKPOINTS_MAX) {
            self.delete(oldest);
        }
    }

    /// Merges a checkpoint into the next one.
    pub(super) fn delete(&mut self, id: CheckpointId) {
        let Some(position) = self.position(id) else {
            return;
        };
        self.holds.retain(|_, held| *held != id);
        let deleted = self.checkpoints.remove(position);
        let next = self.checkpoints.get_mut(position);
        let next = next.map_or(&mut self.current, |next| &mut next.bitmap);
        if position > 0 {
            Arc::make_mut(next).merge(&deleted.bitmap);
        }
    }

    /// At the limit, the holder with the oldest checkpoint loses its hold.
    pub(super) fn hold(&mut self, holder: &str, id: CheckpointId) {
        if self.position(id).is_none() {
            return;
        }
        self.holds.remove(holder);
        if self.holds.len() >= CHECKPOINT_HOLDERS_MAX {
            let oldest = self.holds.iter().min_by_key(|(_, id)| self.position(**id));
            let oldest = oldest.map(|(holder, _)| holder.clone());
            self.holds.remove(&oldest.unwrap_or_default());
        }
        self.holds.insert(holder.to_owned(), id);
    }

    /// `size` is the current size of the device.
    pub(super) fn changes(
        &self,
        since: CheckpointId,
        until: Option<CheckpointId>,
        size: u64,
    ) -> Changes {
        let now = self.checkpoints.len();
        let Some(last) = until.map_or(Some(now), |id| self.position(id)) else {
            return Changes::everything(size);
        };
        let size = self.checkpoints.get(last).map_or(size, |last| last.size);
        let Some(first) = self.position(since) else {
            return Changes::everything(size);
        };
        let mut bitmap = Bitmap::default();
        for position in first.min(last) + 1..=first.max(last) {
            let checkpoint = self.checkpoints.get(position);
            bitmap.merge(checkpoint.map_or(&self.current, |each| &each.bitmap));
        }
        // Space added by growth counts as changed: on a block device it need not be zeros.
        let offset = self.checkpoints[first].size;
        let len = size.saturating_sub(offset);
        bitmap.insert(Extent { offset, len });
        let bitmap = Some(bitmap);
        Changes { bitmap, size }
    }
}
