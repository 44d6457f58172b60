//! `/branch`: the branch cache of a service whose role that is.

use std::net::SocketAddr;
use std::path::PathBuf;

use ipnet::IpNet;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use branch_config::check::host_and_port;
pub use branch_config::config::{
    Account, BranchChange, Cache, Config, Content, HashPublication, Hashed, Hashes, Hosted,
    Information, Mode, Origin, Peer, Proxy, Publish, Server, Share, Smb,
};
pub use branch_config::limits::{HOSTED_PORT, HOSTED_TLS_PORT, LATENCY_MS_MAX, SMB_PORT};
pub use branch_config::status::{
    Brought, CacheStatus, Fetched, Figures, HostedCacheStatus, Listens, Purpose, Restricted,
    SegmentStatus, SmbStatus, Status, Trouble,
};

use crate::Secret;

/// The branch cache settings and their revision.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct BranchSettings {
    /// Settings revision.
    pub generation: u64,
    /// The settings.
    pub settings: Config,
}

/// Content to publish.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct NewContent {
    /// URL path prefix, such as `/` or `/images`.
    pub path: String,
    /// Directory on the host to publish.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub directory: Option<PathBuf>,
    /// Origin server to proxy instead of a directory: `http://…` or `https://…`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub origin: Option<String>,
    /// Which files get content information.
    pub hashes: Hashed,
    /// Patterns of tagged file names; `*` matches anything.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tagged: Vec<String>,
    /// Ignore letter case and Unicode normalization in names, as a Windows server does.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub ignore_case: bool,
    /// Serve files that an ACL restricts to every reader of this content, instead of withholding them.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub ignore_acls: bool,
    /// Allowed client networks. Default: all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(with = "Vec<String>")]
    #[serde(deserialize_with = "user_text::de::networks")]
    pub networks: Vec<IpNet>,
    /// Accounts that may access the directory. Default: no authentication.
    #[serde(rename = "account", skip_serializing_if = "Vec::is_empty")]
    pub accounts: Vec<NewVisitor>,
    /// HTTP addresses to add to the listen addresses, if missing.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[serde(deserialize_with = "user_text::de::sockets::<80, _>")]
    pub listen: Vec<SocketAddr>,
    /// HTTPS addresses to add to the listen addresses, if missing.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[serde(deserialize_with = "user_text::de::sockets::<443, _>")]
    pub listen_tls: Vec<SocketAddr>,
    /// Read-only SMB share of the directory. If omitted, content that is replaced keeps its share.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub share: Option<Share>,
    /// Remove the share of the content that is replaced. The content must keep an account.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub remove_share: bool,
    /// SMB addresses to add to the listen addresses, if missing.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[serde(deserialize_with = "user_text::de::sockets::<SMB_PORT, _>")]
    pub listen_smb: Vec<SocketAddr>,
    /// Which of the server's shares publish hashes. Default: unchanged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hash_publication: Option<HashPublication>,
    /// New Kerberos keytab of the SMB server, in Base64. Default: unchanged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keytab: Option<Secret>,
}

/// A change to the SMB server. An omitted field keeps its value.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct SmbChange {
    /// Listen addresses. The default port is 445. An empty list turns the SMB server off.
    #[serde(
        skip_serializing_if = "Option::is_none",
        deserialize_with = "smb_addresses"
    )]
    pub listen: Option<Vec<SocketAddr>>,
    /// Which shares publish hashes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hash_publication: Option<HashPublication>,
    /// New Kerberos keytab for `cifs/NAME`, in Base64; at most 32 KiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keytab: Option<Secret>,
    /// Delete the keytab. Refused while a share allows domain groups.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub remove_keytab: bool,
}

fn smb_addresses<'de, D: serde::Deserializer<'de>>(
    from: D,
) -> Result<Option<Vec<SocketAddr>>, D::Error> {
    #[derive(Deserialize)]
    struct List(
        #[serde(deserialize_with = "user_text::de::sockets::<SMB_PORT, _>")] Vec<SocketAddr>,
    );
    Ok(Option::<List>::deserialize(from)?.map(|list| list.0))
}

/// An account that may access content.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewVisitor {
    /// User name.
    pub user: String,
    /// Password. If omitted, the account keeps its password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<Secret>,
}

/// A new content server key. All hashes are regenerated, and branches fetch all content again.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(tag = "from", rename_all = "kebab-case", deny_unknown_fields)]
pub enum KeyChange {
    /// Generate a random key.
    Random,
    /// Derive the key from a passphrase. The same passphrase gives the same key on every server.
    Passphrase {
        /// The passphrase.
        passphrase: Secret,
    },
    /// Import the key of another server.
    Exported {
        /// The exported key, in Base64.
        key: Secret,
        /// The passphrase used for the export.
        passphrase: Secret,
    },
}

/// The passphrase that encrypts an export.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct UnderPassphrase {
    /// The passphrase.
    pub passphrase: Secret,
}

/// The content server key, encrypted with a passphrase.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct KeyExported {
    /// Contents of the key file for other servers, in Base64.
    pub key: String,
}

/// The certificate for HTTPS and for offers to the hosted cache.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct CertificateView {
    /// The certificate (PEM).
    pub certificate: String,
    /// SHA-256 thumbprint, in hexadecimal.
    pub thumbprint: String,
}

/// A certificate and its private key.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct CertificateWithKey {
    /// Certificate and key in PEM format.
    pub pem: Secret,
}

/// The content to hash.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Published {
    /// URL path of the content. Default: all content.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// Recompute existing hashes and compare them.
    pub verify: bool,
}

/// A cache package to export.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct PackageExport {
    /// Path of the new file on the host.
    pub file: PathBuf,
    /// URL path of the content to export. Default: all content.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
}

/// A cache package to import.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct PackageImport {
    /// Path of the file on the host.
    pub file: PathBuf,
}
