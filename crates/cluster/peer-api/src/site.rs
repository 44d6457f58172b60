//! What the nodes of a site send to its SANs for backups.

use api::site::NewSiteRepository;
use serde::{Deserialize, Serialize};

/// A repository to add to a SAN, unless it has it, and to grant to the site's pools there.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct SharedRepository {
    /// The user's request.
    pub new: NewSiteRepository,
    /// The user, for the SAN's events.
    pub user: String,
}

/// A step of a configuration backup.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum ConfigurationStep {
    /// Stores one encrypted file.
    Store {
        /// Its name in the list of backups, such as `host:node1`.
        name: String,
        /// The ID of the host or cluster.
        identity: String,
        /// The file.
        text: String,
    },
    /// Deletes the old backups of the hosts and clusters with these IDs.
    Expire(Vec<String>),
}
