//! Status and statistics of the branch cache.

use std::net::SocketAddr;
use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::config::Mode;
use crate::limits;

/// Status of this host's branch cache.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[schemars(rename = "BranchStatus")]
pub struct Status {
    /// Client mode.
    pub mode: Mode,
    /// Usage of the data cache.
    pub cache: CacheStatus,
    /// Usage of the hash cache.
    pub hashes: CacheStatus,
    /// Listen addresses and their purposes.
    pub listening: Vec<Listens>,
    /// Configured or discovered hosted caches, in order of preference.
    pub hosted_caches: Vec<HostedCacheStatus>,
    /// Cached bytes by the client that offered them, largest first, at most 100 entries. Empty unless this host is a
    /// hosted cache.
    pub brought: Vec<Brought>,
    /// Traffic statistics since the service started.
    pub figures: Figures,
    /// Number of peers seen in the last hour.
    pub peers: u32,
    /// Current problems and how to fix them.
    pub problems: Vec<Trouble>,
    /// Status of the SMB server. Absent unless it has a listen address or a keytab.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub smb: Option<SmbStatus>,
    /// Published directories that have files restricted by an ACL, or that are still being checked.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub restricted: Vec<Restricted>,
}

impl Status {
    /// What is wrong where nothing can be cached that should be.
    #[must_use]
    pub fn full(&self) -> Option<Trouble> {
        let hosted = |listens: &Listens| listens.what == Purpose::HostedCache;
        let caches = self.mode != Mode::Disabled || self.listening.iter().any(hosted);
        (caches && self.cache.bytes_max == 0).then(|| Trouble {
            what: format!("cannot cache data in {}", self.cache.directory.display()),
            cause: format!(
                "the disk is full (the cache always leaves {}% of it free)",
                limits::DISK_FREE_PERCENT
            ),
            next_step:
                "free space on the disk, or set `branch.cache.directory` to a directory on another disk"
                    .to_owned(),
        })
    }
}

/// The files of one content that an ACL restricts.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[schemars(rename = "RestrictedContent")]
pub struct Restricted {
    /// URL path of the content.
    pub path: String,
    /// Number of restricted files, including those in restricted directories that the service can list.
    pub files: u64,
    /// Number of restricted directories.
    pub directories: u64,
    /// Path of one restricted file or directory.
    pub example: Option<String>,
    /// Whether the files are served nevertheless, because the content has `ignore_acls`.
    pub served: bool,
    /// Whether the first count is unfinished, so that the numbers can still rise.
    pub counting: bool,
}

impl Restricted {
    /// The count as a sentence.
    #[must_use]
    pub fn summary(&self) -> String {
        let counted = |count, one, many| match count {
            0 => None,
            1 => Some(format!("1 {one}")),
            _ => Some(format!("{count} {many}")),
        };
        let counts = [
            counted(self.files, "file", "files"),
            counted(self.directories, "directory", "directories"),
        ];
        let counts = Vec::from_iter(counts.into_iter().flatten()).join(" and ");
        let verb = if self.served { "serves" } else { "withholds" };
        let path = &self.path;
        match (counts.is_empty(), self.counting) {
            (true, _) => format!(
                "content {path} {verb} any files that an ACL restricts; they have not been counted yet"
            ),
            (_, true) => format!("content {path} {verb} at least {counts} that an ACL restricts"),
            (_, false) => format!("content {path} {verb} {counts} that an ACL restricts"),
        }
    }

    /// The problem to report, if files are withheld.
    #[must_use]
    pub fn trouble(&self) -> Option<Trouble> {
        let example = self.example.as_ref().filter(|_| !self.served)?;
        Some(Trouble {
            what: self.summary(),
            cause: format!(
                "for example, the ACL of {example:?} does not let everyone read it, cannot be decoded, or is in a database of Samba"
            ),
            next_step: format!(
                "move the files or change their ACLs; to serve them to every reader of the content, run `sanctum branch content set {} --ignore-acls`",
                self.path
            ),
        })
    }
}

/// Status of the SMB server.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default)]
pub struct SmbStatus {
    /// Addresses on which the SMB server is listening.
    pub listen: Vec<SocketAddr>,
    /// Number of open connections.
    pub connections: u64,
    /// Number of authenticated sessions.
    pub sessions: u64,
    /// Number of open files and directories.
    pub opens: u64,
    /// Number of failed logons since the service started.
    pub failed_logons: u64,
    /// Principals for which the keytab has a usable key.
    pub principals: Vec<String>,
}

/// Usage of the data cache or the hash cache.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
pub struct CacheStatus {
    /// Cache directory.
    pub directory: PathBuf,
    /// Current size in bytes.
    pub bytes: u64,
    /// Current size limit in bytes.
    pub bytes_max: u64,
    /// Number of segments (data cache) or hashed files (hash cache).
    pub entries: u64,
}

/// Status of a hosted cache, as seen by this client.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct HostedCacheStatus {
    /// Host name or address.
    pub address: String,
    /// Whether the client currently uses this hosted cache.
    pub in_use: bool,
    /// Why the hosted cache is unavailable, if the last request failed.
    pub trouble: Option<String>,
}

/// Data that one client has added to a hosted cache.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Brought {
    /// IPv4 address or IPv6 network of the client. Null for this host's own data, including imported packages.
    pub client: Option<String>,
    /// Bytes from this client that are in the cache.
    pub bytes: u64,
}

/// A listen address of the branch cache.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
pub struct Listens {
    /// IP address and port.
    pub address: SocketAddr,
    /// Purpose of the address.
    pub what: Purpose,
}

/// Purpose of a listen address.
#[derive(
    Clone, Copy, Debug, Deserialize, Eq, JsonSchema, Ord, PartialEq, PartialOrd, Serialize,
)]
#[serde(rename_all = "kebab-case")]
pub enum Purpose {
    /// HTTP proxy for programs on this host.
    Proxy,
    /// Reverse proxy for one web server.
    Origin,
    /// Block retrieval by other hosts in the branch.
    Peer,
    /// Peer discovery (UDP).
    Discovery,
    /// Content server (HTTP).
    Content,
    /// Content server (HTTPS).
    ContentTls,
    /// Hosted cache: block retrieval and version 2 offers (HTTP).
    HostedCache,
    /// Hosted cache: version 1 offers (TLS).
    HostedCacheTls,
}

impl Purpose {
    /// Whether TLS is spoken there.
    #[must_use]
    pub fn is_secure(self) -> bool {
        matches!(self, Self::ContentTls | Self::HostedCacheTls)
    }
}

/// A problem of the branch cache.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Trouble {
    /// What failed, and on which object.
    pub what: String,
    /// Cause of the problem, if known.
    pub cause: String,
    /// Recommended action.
    pub next_step: String,
}

/// Traffic statistics of the branch cache.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default)]
#[schemars(rename = "BranchFigures")]
pub struct Figures {
    /// Bytes read from this host's cache.
    pub from_cache: u64,
    /// Bytes downloaded from peers.
    pub from_peers: u64,
    /// Bytes downloaded from a hosted cache.
    pub from_hosted_cache: u64,
    /// Bytes of shared content downloaded from the content server.
    pub from_server: u64,
    /// Bytes downloaded from servers without using the cache.
    pub not_shared: u64,
    /// Bytes of content information downloaded.
    pub hashes: u64,
    /// Bytes uploaded to other hosts in the branch.
    pub given: u64,
    /// Content server: bytes of content sent.
    pub published: u64,
    /// Content server: bandwidth saved, in bytes that clients did not have to download.
    pub spared: u64,
    /// Content server: number of files hashed.
    pub hashed: u64,
    /// Number of blocks, from any source, that failed verification.
    pub bad_blocks: u64,
}

/// A download that a program on this host requested through the branch cache.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
pub struct Fetched {
    /// URL, without credentials or query string.
    pub url: String,
    /// Time of the last request, in milliseconds since the Unix epoch.
    pub at: u64,
    /// Number of requests.
    pub times: u64,
    /// Content size in bytes.
    pub bytes: u64,
    /// Bytes by source, summed over all requests.
    pub from: Figures,
    /// Why the download was not shared. Null if it was shared.
    pub not_shared: Option<String>,
    /// The first segments of the content.
    pub segments: Vec<SegmentStatus>,
    /// Total number of segments.
    pub segments_all: u64,
}

/// A segment of downloaded content.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
pub struct SegmentStatus {
    /// Segment identifier.
    pub id: String,
    /// Number of blocks in the segment.
    pub blocks: u32,
    /// Number of those blocks in this host's cache.
    pub held: u32,
}

/// Something that happened, for events.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Notice {
    /// Nothing is wrong; otherwise somebody should look.
    pub good: bool,
    /// A name for programs, with hyphens.
    pub code: &'static str,
    /// What it is about.
    pub subject: String,
    /// What happened.
    pub message: String,
    /// Why.
    pub cause: Option<String>,
    /// Recommended action.
    pub next_step: Option<String>,
}

/// How far work has come that takes long.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Progress {
    /// Bytes that are done.
    pub done: u64,
    /// Bytes in all, as far as is known.
    pub all: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_matters_to_who_caches() {
        let mut status = Status::default();
        assert_eq!(status.full(), None, "nothing is to be cached");
        status.listening.push(Listens {
            address: ([0, 0, 0, 0], 80).into(),
            what: Purpose::HostedCache,
        });
        assert!(status.full().is_some());
        status.listening.clear();
        status.mode = Mode::Local;
        assert!(status.full().is_some());
        status.cache.bytes_max = 1;
        assert_eq!(status.full(), None);
    }
}
