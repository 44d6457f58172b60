//! Records which snapshot operations run on each device, so that conflicting changes can be refused.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::rbd::Pauses;

/// A snapshot operation.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Operation {
    Create,
    /// The start of a temporary snapshot.
    Backup,
    Rollback,
    StopTracking,
    Clone,
    /// A short operation, such as a deletion.
    Update,
}

impl Operation {
    /// Whether the operation works on the device's data or layers, and not only on existing snapshots.
    const fn uses_device(self) -> bool {
        !matches!(self, Self::Clone | Self::Update)
    }

    const fn conflicts_with(self, other: Self) -> bool {
        match (self, other) {
            (Self::Backup, Self::Backup | Self::Create) | (Self::Create, Self::Backup) => false,
            _ => self.uses_device() && other.uses_device(),
        }
    }

    pub(super) const fn describe(self) -> &'static str {
        match self {
            Self::Create => "a snapshot is being created",
            Self::Backup => "a backup is running",
            Self::Rollback => "a rollback is running",
            Self::StopTracking => "changed-block tracking is being turned off",
            Self::Clone => "a snapshot is being cloned",
            Self::Update => "a snapshot command is running",
        }
    }
}

/// The running operations of all devices.
#[derive(Clone, Debug, Default)]
pub(crate) struct Claims(
    Arc<Mutex<Vec<(String, Operation)>>>,
    Arc<Notify>,
    Arc<Pauses>,
);

/// An entry in [`Claims`], removed on drop.
#[derive(Debug)]
pub(super) struct Claim {
    claims: Claims,
    entry: (String, Operation),
}

impl Claims {
    /// Registers an operation, or returns the operation that conflicts with it.
    pub(super) fn take(&self, device: &str, operation: Operation) -> Result<Claim, Operation> {
        let mut all = self.0.lock();
        let mut own = all.iter().filter(|(name, _)| name == device);
        if let Some((_, other)) = own.find(|(_, other)| operation.conflicts_with(*other)) {
            return Err(*other);
        }
        let entry = (device.to_owned(), operation);
        all.push(entry.clone());
        Ok(Claim {
            claims: self.clone(),
            entry,
        })
    }

    /// An operation that runs on the device; preferably one that uses its data.
    pub(super) fn running(&self, device: &str) -> Option<Operation> {
        let all = self.0.lock();
        let own = all.iter().filter(|(name, _)| name == device);
        own.map(|(_, operation)| *operation)
            .max_by_key(|operation| operation.uses_device())
    }

    pub(super) fn pauses(&self) -> &Pauses {
        &self.2
    }

    /// Waits until no operation runs.
    pub(crate) async fn idle(&self) {
        while !self.0.lock().is_empty() {
            self.1.notified().await;
        }
    }

    /// An operation that works on the data or layers of the device.
    pub(super) fn on_device(&self, device: &str) -> Option<Operation> {
        self.running(device)
            .filter(|operation| operation.uses_device())
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let mut all = self.claims.0.lock();
        if let Some(index) = all.iter().position(|entry| *entry == self.entry) {
            all.swap_remove(index);
        }
        self.claims.1.notify_one();
    }
}
