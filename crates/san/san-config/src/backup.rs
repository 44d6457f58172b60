//! Backup repositories.

use std::path::Path;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Prefix of the names of repository secrets.
pub const SECRET_PREFIX: &str = "backup/";

/// A restic repository for backups. Its password and credentials are in the secret store.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Repository {
    /// Name of the repository: 1 to 64 letters, digits, `-`, `_` and `.`.
    pub name: String,
    /// An absolute directory path, `rest:https://HOST[:PORT]/PATH` or `s3:https://HOST[:PORT]/BUCKET[/PREFIX]`.
    pub location: String,
    /// User name for a REST server, or access key ID for S3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// S3 region. Default: that in a host name of Amazon, Backblaze or Wasabi, otherwise `us-east-1`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// PEM certificates to trust instead of those of the system and of `outgoing.ca`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
    /// Limit on a job's reads and writes of the device, in bytes per second; 0 means no limit.
    #[serde(default, deserialize_with = "user_text::de::size")]
    pub device_rate: u64,
    /// Limit on a job's transfers to and from the repository, in bytes per second; 0 means no limit.
    #[serde(default, deserialize_with = "user_text::de::size")]
    pub transfer_rate: u64,
}

/// The parsed [`Repository::location`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Location<'a> {
    /// A directory on this host.
    Directory(&'a Path),
    /// URL of a restic REST server.
    Rest(&'a str),
    /// URL of an S3 bucket.
    S3(&'a str),
}

impl Repository {
    /// The kind and address of the destination.
    pub fn destination(&self) -> Location<'_> {
        match self.location.split_once(':') {
            Some(("rest", url)) => Location::Rest(url),
            Some(("s3", url)) => Location::S3(url),
            _ => Location::Directory(Path::new(&self.location)),
        }
    }

    /// Name of the secret that holds the repository password.
    pub fn password_secret(&self) -> String {
        format!("{SECRET_PREFIX}{}/password", self.name)
    }

    /// Name of the secret that holds the password or secret key of [`Self::user`].
    pub fn login_secret(&self) -> Option<String> {
        let name = format!("{SECRET_PREFIX}{}/login", self.name);
        self.user.is_some().then_some(name)
    }

    /// Names of all secrets that the repository needs.
    pub fn secrets(&self) -> impl Iterator<Item = String> + use<> {
        std::iter::once(self.password_secret()).chain(self.login_secret())
    }
}
