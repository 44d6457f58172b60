//! Keeps the snapshot catalogue in a unit's state store.

use std::io;
use std::path::Path;
use std::sync::Arc;

use disk::folder::{Folder, LocalFolder};
use disk::{Beside, BesideError, DeviceError};
use tokio::sync::Mutex;

use super::{Durable, StoreError};
use crate::error::chain;
use crate::snapshot::{Catalogue, CatalogueStore};

/// Saves under the unit's change lock.
#[derive(Debug)]
pub(crate) struct InState(pub(crate) Arc<Mutex<Durable>>);

impl CatalogueStore for InState {
    fn save(&self, catalogue: &Catalogue) -> io::Result<()> {
        let value = (!catalogue.is_empty())
            .then(|| serde_json::to_value(catalogue))
            .transpose()?;
        let mut durable = self.0.blocking_lock();
        let mut state = durable.state.clone();
        state.snapshots = value;
        durable.save(state).map_err(|error| {
            let kind = match &error {
                StoreError::Device(DeviceError::Beside(BesideError::Save { source, .. })) => {
                    source.kind()
                }
                _ => io::ErrorKind::Other,
            };
            io::Error::new(kind, chain(&error))
        })
    }
}

/// Decodes the catalogue of a loaded state.
pub(crate) fn decode(durable: &Durable) -> Result<Catalogue, String> {
    let Some(value) = durable.state.snapshots.clone() else {
        return Ok(Catalogue::default());
    };
    serde_json::from_value(value).map_err(|error| {
        format!(
            "cannot read the snapshot catalogue in {} ({error}); use the release that wrote it",
            durable.path.display()
        )
    })
}

/// The catalogue of a state. `None` if another release wrote it, which [`decode`] reports.
pub(crate) fn of(state: &Beside) -> Option<Catalogue> {
    let decoded = state.snapshots.clone().map(serde_json::from_value);
    Some(decoded.transpose().ok()?.unwrap_or_default())
}

/// Applies [`Catalogue::merge`] to the state of a sidecar file. Returns `true` if the state changed. Blocks.
pub(crate) fn merge(state: &mut Beside, other: Catalogue, sidecar: &Path) -> bool {
    let Some(before) = of(state) else {
        return false;
    };
    let mut merged = before.clone();
    merged.merge(other, LocalFolder::beside(sidecar).path());
    match serde_json::to_value(&merged) {
        Ok(value) if merged != before => {
            state.snapshots = Some(value);
            true
        }
        _ => false,
    }
}
