//! Types for directory sign-in and one-time codes.

use std::net::IpAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Secret;
use crate::people::UserRole;

/// In the `details` of a refused sign-in: the password is correct, and the request must be repeated with a code.
pub const TOTP_REQUIRED: &str = "totp-required";

/// The type of a directory service.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum DirectoryKind {
    /// Active Directory, including Samba.
    #[default]
    ActiveDirectory,
    /// An LDAP server that provides `entryUUID`, such as OpenLDAP.
    Ldap,
}

/// The role of a directory group's members, including members of nested groups.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct GroupRole {
    /// Name, DN or SID of the group.
    pub group: String,
    /// Role of the members.
    pub role: UserRole,
    /// The SID or `entryUUID` that identifies the group. Looked up if omitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
}

/// Settings for sign-in with Active Directory or LDAP accounts.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct DirectorySettings {
    /// Type of the directory.
    pub kind: DirectoryKind,
    /// Domain name, as in `user@domain`.
    pub domain: String,
    /// Servers in order of preference: `HOST`, `ldaps://HOST[:PORT]`, or `ldap://HOST[:PORT]` for StartTLS.
    pub servers: Vec<String>,
    /// The service account that searches the directory: a DN, or `user@domain` for Active Directory.
    pub bind_user: String,
    /// The DN that contains users and groups. Default: derived from the domain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub base_dn: Option<String>,
    /// PEM certificates of the authorities that sign the servers' certificates. Default: the host's trust store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_certificates: Option<String>,
    /// The attribute with the user name. Default: `sAMAccountName` or `uid`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user_attribute: Option<String>,
    /// An LDAP filter that users must also match.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user_filter: Option<String>,
    /// Seconds between checks of the users who have signed in. Default: 120.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recheck_seconds: Option<u64>,
    /// A user gets the highest role of these groups, and has no access without one.
    pub groups: Vec<GroupRole>,
}

/// The configured directory.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct DirectoryView {
    /// Omitted if no directory is configured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub settings: Option<DirectorySettings>,
}

/// New directory settings. They are saved only if a server accepts them.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct DirectoryChange {
    /// The settings.
    pub settings: DirectorySettings,
    /// Password of the service account. Default: the stored password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bind_password: Option<Secret>,
}

/// A test of every directory server.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct DirectoryTest {
    /// A user whose access is checked. The test fails if the user has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
}

/// The result of a successful directory test.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct DirectoryTested {
    /// The servers that were tested.
    pub servers: Vec<String>,
    /// The role of the user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<UserRole>,
    /// The mapped groups that the user is a member of.
    pub groups: Vec<String>,
}

/// A generated TOTP key. It has no effect until it is enabled.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct TotpKey {
    /// The key in Base32.
    pub key: Secret,
    /// The `otpauth:` URI for an authenticator app.
    pub uri: Secret,
}

/// A request to enable two-factor authentication.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct EnableTotp {
    /// The key in Base32.
    pub key: Secret,
    /// The current code for the key.
    pub code: Secret,
    /// The user's password. Not needed on the management socket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<Secret>,
}

/// A request to disable the caller's two-factor authentication.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct DisableTotp {
    /// The user's password.
    pub password: Secret,
    /// A one-time code or a recovery code.
    pub code: Secret,
}

/// Recovery codes. They are returned only once.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct RecoveryCodes {
    /// Each code can be used once in place of a one-time code.
    pub recovery_codes: Vec<Secret>,
}

/// The host keys that can answer at the cluster's addresses.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct ClusterFingerprints {
    /// The cluster's addresses.
    pub addresses: Vec<IpAddr>,
    /// Fingerprints of the nodes' host keys.
    pub fingerprints: Vec<String>,
}
