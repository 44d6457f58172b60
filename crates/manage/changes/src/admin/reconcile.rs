//! What follows a change once it is in force.

use std::collections::HashSet;
use std::sync::Arc;

use api::Problem;
use settings::Document;

use super::Admin;
use crate::branched::{self, Branched};

impl Admin {
    /// The branch cache.
    ///
    /// # Errors
    /// This service has another role.
    pub(crate) fn branched(&self) -> Result<&Arc<Branched>, Problem> {
        self.0.parts.branched.as_ref().ok_or_else(branched::none)
    }

    /// Tells those parts of a document that are in force now that follow by themselves.
    pub(super) async fn follow(&self, document: &Document, notes: &mut Vec<String>) {
        self.attached().apply(document, &self.secrets());
        if let Ok(branched) = self.branched()
            && !branched.apply(document, self.secrets()).await
        {
            let note = "the branch cache is still at work to follow this change; sanctum branch status \
                        tells how it stands";
            notes.push(note.to_owned());
        }
    }
}

/// Names of the secrets that a document's accounts and devices have.
pub(super) fn secrets_named(document: &Document) -> HashSet<&str> {
    let initiators = document
        .iscsi
        .accounts
        .iter()
        .map(|account| &account.secret);
    let ours = &document.initiator.accounts;
    let contents = document.branch.contents.iter();
    let visitors =
        contents.flat_map(|content| content.accounts.iter().map(|account| &account.secret));
    let keys = document.iscsi.devices.iter();
    let all = initiators
        .chain(keys.filter_map(|device| device.encryption.as_ref()))
        .chain(ours.iter().map(|account| &account.secret))
        .chain(visitors);
    all.map(String::as_str).collect()
}
