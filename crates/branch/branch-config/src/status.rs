//! Status and statistics of the branch cache.

use std::net::SocketAddr;
use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::config::Mode;
use crate::limits;

/// The whole branch cache of this host at a glance.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[schemars(rename = "BranchStatus")]
pub struct Status {
    /// What the client does with the branch.
    pub mode: Mode,
    /// The blocks.
    pub cache: CacheStatus,
    /// The hashes of what is published.
    pub hashes: CacheStatus,
    /// What is listened at, and what that is for.
    pub listening: Vec<Listens>,
    /// The hosted caches that the client may use, best first: those that the settings name, or that were found in the
    /// network.
    pub hosted_caches: Vec<HostedCacheStatus>,
    /// Who has brought what this host's hosted cache holds, those with most first and no more than a hundred; nobody where
    /// it is none.
    pub brought: Vec<Brought>,
    /// Since the service began.
    pub figures: Figures,
    /// Machines of this branch that were heard of within the last hour.
    pub peers: u32,
    /// What does not work, and what to do about it.
    pub problems: Vec<Trouble>,
}

impl Status {
    /// What is wrong where nothing can be cached that should be.
    #[must_use]
    pub fn full(&self) -> Option<Trouble> {
        let hosted = |listens: &Listens| listens.what == Purpose::HostedCache;
        let caches = self.mode != Mode::Disabled || self.listening.iter().any(hosted);
        (caches && self.cache.bytes_max == 0).then(|| Trouble {
            what: format!("no block is kept in {}", self.cache.directory.display()),
            cause: format!(
                "its disk is full: {} % of it are left free",
                limits::DISK_FREE_PERCENT
            ),
            next_step:
                "make room there, or name a directory on another disk (branch.cache.directory)"
                    .to_owned(),
        })
    }
}

/// A cache of this host.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
pub struct CacheStatus {
    /// Where it lies.
    pub directory: PathBuf,
    /// Its bytes.
    pub bytes: u64,
    /// Bytes that it may have now.
    pub bytes_max: u64,
    /// Segments, or files with hashes.
    pub entries: u64,
}

/// A hosted cache as a client knows it.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct HostedCacheStatus {
    /// Its name or address.
    pub address: String,
    /// It is the one that is asked now.
    pub in_use: bool,
    /// Why it is of no use, where it was asked in vain.
    pub trouble: Option<String>,
}

/// What somebody has brought to a hosted cache.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Brought {
    /// An address of IPv4, or a network of IPv6; none for this host itself, with the packages that it has taken.
    pub client: Option<String>,
    /// Bytes of it that are there now.
    pub bytes: u64,
}

/// An address of this host.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
pub struct Listens {
    /// The address.
    pub address: SocketAddr,
    /// What is there.
    pub what: Purpose,
}

/// What an address is for.
#[derive(
    Clone, Copy, Debug, Deserialize, Eq, JsonSchema, Ord, PartialEq, PartialOrd, Serialize,
)]
#[serde(rename_all = "kebab-case")]
pub enum Purpose {
    /// The proxy for programs of this host.
    Proxy,
    /// An address that stands for one server.
    Origin,
    /// Answers other machines of the branch.
    Peer,
    /// Hears who looks for segments (UDP).
    Discovery,
    /// Publishes content.
    Content,
    /// Publishes content over TLS.
    ContentTls,
    /// The hosted cache: retrieval and offers of version 2.
    HostedCache,
    /// The hosted cache: offers of version 1.
    HostedCacheTls,
}

impl Purpose {
    /// Whether TLS is spoken there.
    #[must_use]
    pub fn is_secure(self) -> bool {
        matches!(self, Self::ContentTls | Self::HostedCacheTls)
    }
}

/// Something that does not work.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Trouble {
    /// What, and on what.
    pub what: String,
    /// Why, as far as is known.
    pub cause: String,
    /// What to do.
    pub next_step: String,
}

/// Bytes of content by where they came from, and what was given to others.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default)]
#[schemars(rename = "BranchFigures")]
pub struct Figures {
    /// From this host's own cache.
    pub from_cache: u64,
    /// From peers.
    pub from_peers: u64,
    /// From a hosted cache.
    pub from_hosted_cache: u64,
    /// From the content server, of content that is shared.
    pub from_server: u64,
    /// From the content server, of content that is not.
    pub not_shared: u64,
    /// Hashes and keys that came in place of content.
    pub hashes: u64,
    /// Given to other machines of the branch.
    pub given: u64,
    /// Of content server: bytes sent as content.
    pub published: u64,
    /// Of content server: bytes that its clients did not need to be sent.
    pub spared: u64,
    /// Of content server: contents whose hashes were made.
    pub hashed: u64,
    /// Blocks that were not what they should be, whoever sent them.
    pub bad_blocks: u64,
}

/// A content that a program of this host has asked for.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
pub struct Fetched {
    /// Its address, without what could be a secret in it.
    pub url: String,
    /// When it was asked for last, in milliseconds since 1970.
    pub at: u64,
    /// How often.
    pub times: u64,
    /// Bytes of the content.
    pub bytes: u64,
    /// Where its bytes came from, over all times.
    pub from: Figures,
    /// Why it was not shared, where it was not.
    pub not_shared: Option<String>,
    /// Identifiers of its segments, the first ones of many.
    pub segments: Vec<SegmentStatus>,
    /// How many segments it has.
    pub segments_all: u64,
}

/// A segment of a content.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
pub struct SegmentStatus {
    /// Its identifier.
    pub id: String,
    /// Its blocks.
    pub blocks: u32,
    /// Those that are in this host's cache.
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
    /// What to do.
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
