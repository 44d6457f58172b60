//! The damage that a job has found. The service learns of it at once, even if the job can continue.

use std::collections::HashSet;
use std::fmt::Display;
use std::sync::Arc;

use backup_protocol::{Error, ErrorKind, Finding, Known, Request};
use parking_lot::Mutex;
use rustic_core::Id;

use crate::Result;
use crate::service::Service;
use crate::store::{DATA, Name};

pub(crate) struct Damage {
    service: Arc<Service>,
    location: String,
    first: Mutex<Option<Error>>,
    packs: Mutex<HashSet<Id>>,
}

impl Damage {
    pub(crate) fn new(service: Arc<Service>, location: String) -> Self {
        Self {
            service,
            location,
            first: Mutex::default(),
            packs: Mutex::default(),
        }
    }

    pub(crate) fn report(&self, detail: impl Display) -> Error {
        let message = format!("the repository {} is damaged: {detail}", self.location);
        let error = Error::new(ErrorKind::Damaged, &message);
        self.first.lock().get_or_insert_with(|| {
            self.service
                .notify(&Request::Finding(Finding::Damage(message)));
            error.clone()
        });
        error
    }

    pub(crate) fn report_pack(&self, id: Id) -> Error {
        let error = self.report(format!("{} is corrupt or missing", Name::In(DATA, id)));
        if self.packs.lock().insert(id) {
            self.service.notify(&Request::Finding(Finding::CorruptPack(
                id.to_hex().to_string(),
            )));
        }
        error
    }

    pub(crate) fn has_pack(&self, id: &Id) -> bool {
        self.packs.lock().contains(id)
    }

    /// Whether this job found corrupt packs that earlier jobs did not.
    pub(crate) fn has_new_packs(&self, known: &Known) -> bool {
        self.packs
            .lock()
            .iter()
            .any(|id| !known.corrupt_packs.contains(id.to_hex().as_str()))
    }

    /// Fails with the first damage.
    pub(crate) fn check(&self) -> Result<()> {
        self.first.lock().clone().map_or(Ok(()), Err)
    }

    /// Starts again after a repair, so that [`Self::check`] reports only the remaining damage.
    pub(crate) fn reset(&self) {
        *self.first.lock() = None;
    }
}

/// Turns damage, which is already reported, into `None`.
pub(crate) fn unless_damaged<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.kind == ErrorKind::Damaged => Ok(None),
        other => other.map(Some),
    }
}
