//! Configuration backups.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Secret;

/// A request for a configuration backup.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewConfigBackup {
    /// Passphrase that encrypts the backup; at least 12 characters.
    pub passphrase: Secret,
}

/// An encrypted configuration backup.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct ConfigBackup {
    /// Name of the host or cluster.
    pub name: String,
    /// Content of the backup file.
    pub text: String,
    /// What the backup lacks.
    pub warnings: Vec<String>,
}

/// A request to restore a cluster, with this host as its first node.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct RestoreCluster {
    /// Content of the backup file.
    pub text: String,
    /// Passphrase of the backup.
    pub passphrase: Secret,
    /// Join tokens of the other nodes.
    #[serde(default)]
    pub nodes: Vec<Secret>,
    /// Token of the witness.
    #[serde(default)]
    pub witness: Option<Secret>,
    /// Continue if the SANs and the witness cannot confirm that the old cluster has stopped.
    #[serde(default)]
    pub force: bool,
}
