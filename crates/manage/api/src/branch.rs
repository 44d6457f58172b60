//! `/branch`: the branch cache of a service whose role that is.

use std::net::SocketAddr;
use std::path::PathBuf;

use ipnet::IpNet;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use branch_config::check::host_and_port;
pub use branch_config::config::{
    Account, BranchChange, Cache, Config, Content, Hashed, Hashes, Hosted, Information, Mode,
    Origin, Peer, Proxy, Publish, Server,
};
pub use branch_config::limits::{HOSTED_PORT, HOSTED_TLS_PORT, LATENCY_MS_MAX};
pub use branch_config::status::{
    Brought, CacheStatus, Fetched, Figures, HostedCacheStatus, Listens, Purpose, SegmentStatus,
    Status, Trouble,
};

use crate::Secret;

/// The settings of the branch cache, and what a change of them can rest on.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct BranchSettings {
    /// The generation of settings that they are of.
    pub generation: u64,
    /// The settings.
    pub settings: Config,
}

/// Content to publish.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct NewContent {
    /// Where its addresses begin: `/` or `/images`.
    pub path: String,
    /// A directory of the host.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub directory: Option<PathBuf>,
    /// Or a server before which this one stands: `http://…` or `https://…`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub origin: Option<String>,
    /// Of what hashes are given.
    pub hashes: Hashed,
    /// Names of files that are tagged, `*` for anything.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tagged: Vec<String>,
    /// Match names whatever their letter case and Unicode normal form, as a Windows server does.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub ignore_case: bool,
    /// Networks that may ask; all unless given.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(with = "Vec<String>")]
    #[serde(deserialize_with = "user_text::de::networks")]
    pub networks: Vec<IpNet>,
    /// Who may ask for a directory; everybody unless given.
    #[serde(rename = "account", skip_serializing_if = "Vec::is_empty")]
    pub accounts: Vec<NewVisitor>,
    /// Addresses for HTTP that are needed; those that are not listened at yet are added.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[serde(deserialize_with = "user_text::de::sockets::<80, _>")]
    pub listen: Vec<SocketAddr>,
    /// The same for HTTPS.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[serde(deserialize_with = "user_text::de::sockets::<443, _>")]
    pub listen_tls: Vec<SocketAddr>,
}

/// Somebody who may ask for content.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewVisitor {
    /// The user's name.
    pub user: String,
    /// The password; that which they have here already where it is absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<Secret>,
}

/// Another key for the content server. All hashes are made anew, and branches fetch everything again.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(tag = "from", rename_all = "kebab-case", deny_unknown_fields)]
pub enum KeyChange {
    /// One of chance.
    Random,
    /// One made of a passphrase, the same on every server that is given it.
    Passphrase {
        /// The passphrase.
        passphrase: Secret,
    },
    /// That of another server.
    Exported {
        /// What it exported, in base64.
        key: Secret,
        /// The passphrase that it was exported with.
        passphrase: Secret,
    },
}

/// The passphrase that something is put under.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct UnderPassphrase {
    /// The passphrase.
    pub passphrase: Secret,
}

/// The content server's key, under a passphrase.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct KeyExported {
    /// The file for other servers, in base64.
    pub key: String,
}

/// The certificate for HTTPS and for offers to the hosted cache.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct CertificateView {
    /// The certificate (PEM).
    pub certificate: String,
    /// What clients know it by: SHA-256, in hexadecimal digits.
    pub thumbprint: String,
}

/// A certificate together with its key.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct CertificateWithKey {
    /// Both, in PEM.
    pub pem: Secret,
}

/// Which of what is published.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Published {
    /// What lies under this path; everything where it is absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// Hashes that are there are made again, and compared.
    pub verify: bool,
}

/// A package of blocks to be written.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct PackageExport {
    /// The file, on the host and not there yet.
    pub file: PathBuf,
    /// Of what lies under this path; of everything where it is absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
}

/// A package of blocks to be taken into the cache.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct PackageImport {
    /// The file, on the host.
    pub file: PathBuf,
}
