//! A site: a cluster whose nodes also manage its SANs, its witness and its branch caches.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Role of a service. Each role runs as a separate process.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum ServiceRole {
    /// Serves LUNs to initiators.
    #[default]
    San,
    /// Runs roles as a node of a failover cluster.
    Node,
    /// Provides a quorum vote to clusters.
    Witness,
    /// Runs a branch cache.
    Branch,
}

impl ServiceRole {
    /// The role as it appears in paths, unit names and JSON.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::San => "san",
            Self::Node => "node",
            Self::Witness => "witness",
            Self::Branch => "branch",
        }
    }
}

/// The services that a site manages besides its nodes.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Site {
    /// By the name of their entry in [`State::helpers`](crate::State::helpers).
    pub services: BTreeMap<String, Service>,
}

/// A managed service.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Service {
    /// The host that runs it, which may also be a node.
    pub host: String,
    /// Its role.
    pub role: ServiceRole,
}

/// A change of the site.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum SiteCommand {
    /// Makes the cluster a site, unless it is one.
    Create,
    /// Adds or replaces the service of a known helper.
    Add(String, Service),
    /// Removes a service and its helper. Refused while the cluster uses it.
    Remove(String),
}

impl From<SiteCommand> for crate::Command {
    fn from(change: SiteCommand) -> Self {
        Self::Site { change }
    }
}
