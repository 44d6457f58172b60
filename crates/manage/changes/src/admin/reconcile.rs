//! Applies activated settings to the initiator and the branch cache.

use std::collections::HashSet;
use std::sync::Arc;

use api::Problem;
use san_config::backup::Repository;
use services::branch_cache::{self, BranchCache};
use settings::Document;

use super::Admin;

impl Admin {
    /// The branch cache.
    ///
    /// # Errors
    /// This service has another role.
    pub fn branch_cache(&self) -> Result<&Arc<BranchCache>, Problem> {
        self.0
            .parts
            .branched
            .as_ref()
            .ok_or_else(branch_cache::none)
    }

    /// Tells those parts of a document that are in force now that follow by themselves.
    pub(super) async fn follow(&self, document: &Document, notes: &mut Vec<String>) {
        self.initiator().apply(document, &self.secrets());
        if let Ok(branched) = self.branch_cache()
            && !branched.apply(document, self.secrets()).await
        {
            let note = "the branch cache is still applying this change; check its progress with `sanctum branch status`";
            notes.push(note.to_owned());
        }
    }
}

/// Names of the secrets that a document's accounts, devices, Ceph settings, alerts, repositories and SMB server have.
pub(super) fn secrets_named(document: &Document) -> HashSet<String> {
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
    let alerts = document.alerts.iter().flat_map(settings::Alert::secrets);
    let ceph = document.iscsi.ceph.iter();
    let all = initiators
        .chain(keys.filter_map(|device| device.encryption.as_ref()))
        .chain(ours.iter().map(|account| &account.secret))
        .chain(alerts.map(|(_, name)| name))
        .chain(&document.branch.smb.keytab)
        .chain(ceph.flat_map(|ceph| ceph.key.iter().chain([&ceph.secret])))
        .chain(visitors);
    let repositories = document.repositories.iter().flat_map(Repository::secrets);
    let private_key = document
        .iscsi
        .ceph
        .iter()
        .map(crate::shared::private_key_name);
    all.cloned()
        .chain(repositories)
        .chain(document.outgoing.secret().map(str::to_owned))
        .chain(private_key)
        .collect()
}
