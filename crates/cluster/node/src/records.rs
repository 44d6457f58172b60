//! Reads and writes the shared records of the cluster database as encrypted JSON.

use cluster::{Command, Refusal};
use serde::Serialize;
use serde::de::DeserializeOwned;
use zeroize::Zeroizing;

use crate::member::AskError;
use crate::node::Node;

/// Why a shared record cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    /// Another writer was first. Read the record again and retry.
    #[error("the cluster's {0} record was changed during the request")]
    Conflict(String),
    /// The content cannot be encrypted, decrypted or parsed.
    #[error("the cluster's {0} record is damaged or was written by a later release")]
    Unreadable(String),
    /// The database refused the change or has no quorum.
    #[error(transparent)]
    Ask(#[from] AskError),
}

/// The name that a record is encrypted under. It differs from the names of secrets.
fn label(name: &str) -> String {
    format!("record/{name}")
}

impl Node {
    /// Whether the cluster's feature level allows shared records.
    #[must_use]
    pub fn has_records(&self) -> bool {
        self.inner
            .look(|state| state.settings.feature_level >= cluster::UNATTENDED)
    }

    /// The revision and content of a record in this node's replica, which may be behind. Needs no quorum.
    /// A missing record has revision 0 and the default content.
    pub fn record<T: Default + DeserializeOwned>(
        &self,
        name: &str,
    ) -> Result<(u64, T), RecordError> {
        let Some(record) = self.inner.look(|state| state.records.get(name).cloned()) else {
            return Ok((0, T::default()));
        };
        let plain = self.keyring().open(&label(name), &record.sealed).ok();
        let content = plain.and_then(|plain| serde_json::from_slice(&plain).ok());
        let content = content.ok_or_else(|| RecordError::Unreadable(name.to_owned()))?;
        Ok((record.revision, content))
    }

    /// The command behind [`Self::set_record`].
    pub fn record_command(
        &self,
        name: &str,
        expect: u64,
        content: &impl Serialize,
    ) -> Result<Command, RecordError> {
        let plain = serde_json::to_vec(content).map(Zeroizing::new).ok();
        let sealed = plain.and_then(|plain| self.keyring().seal(&label(name), &plain).ok());
        let sealed = sealed.ok_or_else(|| RecordError::Unreadable(name.to_owned()))?;
        Ok(Command::SetRecord {
            name: name.to_owned(),
            expect,
            sealed,
        })
    }

    /// Replaces a record if it still has revision `expect`. After success or a conflict, this node's replica is
    /// current unless the quorum was lost in between.
    pub async fn set_record<T: Serialize + Sync>(
        &self,
        name: &str,
        expect: u64,
        content: &T,
    ) -> Result<(), RecordError> {
        let command = self.record_command(name, expect, content)?;
        let result = match self.member().ask(command).await {
            Ok(_) => Ok(()),
            Err(AskError::Refused(Refusal::Stale { name })) => Err(RecordError::Conflict(name)),
            Err(error) => return Err(error.into()),
        };
        let _ = self.member().voter().read().await;
        result
    }
}
