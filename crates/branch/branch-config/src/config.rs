//! The `[branch]` section of the settings, and changes to it. It holds names of secrets, never secrets.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use ipnet::IpNet;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::limits;

/// The branch cache of this host.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "BranchConfig")]
pub struct Config {
    /// What the client does with the branch.
    pub mode: Mode,
    /// Content from servers that answer faster than this (milliseconds to connect) is fetched without the
    /// branch; 0: never.
    pub latency_ms: u32,
    /// Content of fewer bytes is fetched without the branch.
    #[serde(deserialize_with = "user_text::de::size")]
    pub min_bytes: u64,
    /// Which content information is asked for.
    pub information: Information,
    /// Serves other machines also while this one runs on its battery.
    pub serve_on_battery: bool,
    /// Seconds that a web server may take to begin or continue a response. Default: 60.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub answer_seconds: Option<u32>,
    /// The HTTP proxy through which this host reaches web servers. Default: direct connections.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upstream: Option<Upstream>,
    /// The hosted caches of this branch, best first; none: found in the network (DNS-SD).
    #[serde(rename = "server", skip_serializing_if = "Vec::is_empty")]
    pub servers: Vec<Server>,
    /// Blocks of content.
    pub cache: Cache,
    /// Hashes of what this host publishes.
    pub hashes: Hashes,
    /// Where programs of this host get content through the branch.
    pub proxy: Proxy,
    /// What this host gives to others of its branch.
    pub peer: Peer,
    /// Where this host publishes content.
    pub publish: Publish,
    /// What it publishes.
    #[serde(rename = "content", skip_serializing_if = "Vec::is_empty")]
    pub contents: Vec<Content>,
    /// This host as the hosted cache of a branch.
    pub hosted: Hosted,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            mode: Mode::Disabled,
            latency_ms: 0,
            min_bytes: limits::CONTENT_BYTES_MIN,
            information: Information::Newest,
            serve_on_battery: false,
            answer_seconds: None,
            upstream: None,
            servers: Vec::new(),
            cache: Cache::default(),
            hashes: Hashes::default(),
            proxy: Proxy::default(),
            peer: Peer::default(),
            publish: Publish::default(),
            contents: Vec::new(),
            hosted: Hosted::default(),
        }
    }
}

impl Config {
    /// Nothing is set.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// What to change of the branch cache; what is absent stays, and what is there takes the whole place of what was.
/// Contents are changed one by one.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct BranchChange {
    /// What the client does with the branch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<Mode>,
    /// Content from servers that answer faster than this is fetched without the branch, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub latency_ms: Option<u32>,
    /// Content of fewer bytes is fetched without the branch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_bytes: Option<u64>,
    /// Which content information is asked for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub information: Option<Information>,
    /// Serves other machines also while this one runs on its battery.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub serve_on_battery: Option<bool>,
    /// The hosted caches of this branch, best first; none: found in the network.
    #[serde(rename = "server", skip_serializing_if = "Option::is_none")]
    pub servers: Option<Vec<Server>>,
    /// The cache of blocks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cache: Option<Cache>,
    /// The hashes of what is published.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hashes: Option<Hashes>,
    /// Where programs of this host get content through the branch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy: Option<Proxy>,
    /// What this host gives to others of its branch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer: Option<Peer>,
    /// Where this host publishes content.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub publish: Option<Publish>,
    /// This host as the hosted cache of a branch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hosted: Option<Hosted>,
}

impl BranchChange {
    /// Names of the parts that this change sets, for the settings history.
    #[must_use]
    pub fn parts(&self) -> Vec<&'static str> {
        let parts = [
            ("mode", self.mode.is_some()),
            ("latency", self.latency_ms.is_some()),
            ("smallest content", self.min_bytes.is_some()),
            ("content information", self.information.is_some()),
            ("battery", self.serve_on_battery.is_some()),
            ("hosted caches", self.servers.is_some()),
            ("cache", self.cache.is_some()),
            ("hashes", self.hashes.is_some()),
            ("proxy", self.proxy.is_some()),
            ("peer", self.peer.is_some()),
            ("addresses of contents", self.publish.is_some()),
            ("hosted cache", self.hosted.is_some()),
        ];
        let there = parts.into_iter().filter(|(_, there)| *there);
        there.map(|(name, _)| name).collect()
    }

    /// Replaces the parts of `config` that this change sets.
    pub fn apply_to(self, config: &mut Config) {
        fn set<T>(place: &mut T, to: Option<T>) {
            if let Some(to) = to {
                *place = to;
            }
        }
        set(&mut config.mode, self.mode);
        set(&mut config.latency_ms, self.latency_ms);
        set(&mut config.min_bytes, self.min_bytes);
        set(&mut config.information, self.information);
        set(&mut config.serve_on_battery, self.serve_on_battery);
        set(&mut config.servers, self.servers);
        set(&mut config.cache, self.cache);
        set(&mut config.hashes, self.hashes);
        set(&mut config.proxy, self.proxy);
        set(&mut config.peer, self.peer);
        set(&mut config.publish, self.publish);
        set(&mut config.hosted, self.hosted);
    }
}

/// Where the client looks for blocks before it asks the content server.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "BranchMode")]
pub enum Mode {
    /// The client is off.
    #[default]
    Disabled,
    /// In this host's own cache alone.
    Local,
    /// With the other machines of its network.
    Distributed,
    /// In a hosted cache.
    Hosted,
}

/// Which content information is asked for.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "ContentInformation")]
pub enum Information {
    /// 2.0 where the server has it.
    #[default]
    Newest,
    /// 1.0 alone, so as to share with machines that know no other.
    V1,
}

/// A hosted cache.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "HostedCacheServer")]
pub struct Server {
    /// Its name or address, with a port where it is not the usual one.
    pub address: String,
    /// Offers of content information 1.0 go over TLS to this port (version 1 of the protocol); with a thumbprint and no
    /// port to 443. All others go over HTTP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls_port: Option<u16>,
    /// SHA-256 of its certificate, in hexadecimal digits; without it the certificate has to be signed by
    /// somebody whom this host trusts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub thumbprint: Option<String>,
}

impl Server {
    /// The port that takes offers over TLS, where they go that way.
    #[must_use]
    pub fn offers_over_tls(&self) -> Option<u16> {
        let pinned = self.thumbprint.is_some();
        self.tls_port
            .or_else(|| pinned.then_some(limits::HOSTED_TLS_PORT))
    }
}

/// The cache of blocks.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "BranchCache")]
pub struct Cache {
    /// Where it lies; in the service's data directory unless given.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub directory: Option<PathBuf>,
    /// Its share of the disk it lies on.
    pub percent: u8,
    /// Its bytes, in place of a share.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "user_text::de::optional_size")]
    pub bytes: Option<u64>,
    /// Blocks that are older go.
    pub days: u16,
}

impl Default for Cache {
    fn default() -> Self {
        Self {
            directory: None,
            percent: 5,
            bytes: None,
            days: 28,
        }
    }
}

/// The hashes of published content.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Hashes {
    /// Where they lie; in the service's data directory unless given.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub directory: Option<PathBuf>,
    /// Their share of the disk they lie on.
    pub percent: u8,
    /// Their bytes, in place of a share.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "user_text::de::optional_size")]
    pub bytes: Option<u64>,
}

impl Default for Hashes {
    fn default() -> Self {
        Self {
            directory: None,
            percent: 1,
            bytes: None,
        }
    }
}

/// The local proxy.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "BranchProxy")]
pub struct Proxy {
    /// Where it listens for programs of this host that are told of a proxy: addresses of loopback.
    #[serde(deserialize_with = "user_text::de::sockets::<{ limits::PROXY_PORT }, _>")]
    pub listen: Vec<SocketAddr>,
    /// Addresses that stand for one server each, for programs that know no proxy.
    #[serde(rename = "origin", skip_serializing_if = "Vec::is_empty")]
    pub origins: Vec<Origin>,
}

impl Default for Proxy {
    fn default() -> Self {
        Self {
            listen: vec![(Ipv4Addr::LOCALHOST, limits::PROXY_PORT).into()],
            origins: Vec::new(),
        }
    }
}

/// An HTTP proxy between this host and web servers.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "BranchUpstream")]
pub struct Upstream {
    /// Its address, such as `http://proxy.example:3128`.
    pub url: String,
    /// Domains, addresses and networks that are reached without the proxy, such as `hq.example` or `10.0.0.0/8`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub direct: Vec<String>,
}

/// An address that stands for a server.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "BranchOrigin")]
pub struct Origin {
    /// The address of this host.
    #[serde(deserialize_with = "user_text::de::socket::<80, _>")]
    pub listen: SocketAddr,
    /// The server: `http://…` or `https://…`, with a path that goes before each request's where wanted. An
    /// administrator has named it, so it may be anywhere.
    pub url: String,
}

/// What this host gives to others.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "BranchPeer")]
pub struct Peer {
    /// Where it answers other machines of its branch, or its hosted cache, while the mode asks for it.
    #[serde(deserialize_with = "user_text::de::socket::<{ limits::PEER_PORT }, _>")]
    pub listen: SocketAddr,
    /// The interfaces whose networks it shares with; all that can unless given.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub interfaces: Vec<String>,
    /// Machines that are served at once.
    pub uploads: u16,
    /// What it sends in a second at most, in bytes; 0: no bound.
    #[serde(deserialize_with = "user_text::de::size")]
    pub bytes_per_second: u64,
}

impl Default for Peer {
    fn default() -> Self {
        Self {
            listen: (Ipv4Addr::UNSPECIFIED, limits::PEER_PORT).into(),
            interfaces: Vec::new(),
            uploads: limits::PEER_UPLOADS,
            bytes_per_second: 0,
        }
    }
}

/// Where content is published.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Publish {
    /// Addresses for HTTP.
    #[serde(deserialize_with = "user_text::de::sockets::<80, _>")]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub listen: Vec<SocketAddr>,
    /// Addresses for HTTPS.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[serde(deserialize_with = "user_text::de::sockets::<443, _>")]
    pub listen_tls: Vec<SocketAddr>,
}

/// What is published under a path.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "PublishedContent")]
pub struct Content {
    /// Where its addresses begin: `/` or `/images`.
    pub path: String,
    /// A directory of this host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub directory: Option<PathBuf>,
    /// Or a server before which this one stands: `http://…` or `https://…`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<String>,
    /// Of what hashes are given.
    #[serde(default)]
    pub hashes: Hashed,
    /// Names of files that are tagged, `*` for anything: `*.iso`, `updates/*`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tagged: Vec<String>,
    /// Match names whatever their letter case and Unicode normal form, as a Windows server does.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ignore_case: bool,
    /// Networks that may ask; all unless given.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(with = "Vec<String>")]
    #[serde(deserialize_with = "user_text::de::networks")]
    pub networks: Vec<IpNet>,
    /// Who may ask for a directory, by user name and secret (HTTP Basic); everybody unless given. A server
    /// judges for itself.
    #[serde(default, rename = "account", skip_serializing_if = "Vec::is_empty")]
    pub accounts: Vec<Account>,
}

/// Of what hashes are given.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Hashed {
    /// Of everything.
    #[default]
    All,
    /// Of what is tagged.
    Tagged,
    /// Of nothing: it is served as by any web server.
    None,
}

/// Somebody who may ask for content.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "ContentAccount")]
pub struct Account {
    /// The user's name.
    pub user: String,
    /// Name of the secret in the secrets store.
    pub secret: String,
}

/// The hosted cache that this host is for a branch.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "HostedCache")]
pub struct Hosted {
    /// Addresses for offers of version 2 and for retrieval; none: it is no hosted cache. Clients look at port
    /// 80 unless told otherwise.
    #[serde(deserialize_with = "user_text::de::sockets::<80, _>")]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub listen: Vec<SocketAddr>,
    /// Addresses for offers of version 1. Clients look at port 443.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[serde(deserialize_with = "user_text::de::sockets::<443, _>")]
    pub listen_tls: Vec<SocketAddr>,
    /// Networks of the branch; all that reach it unless given.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(with = "Vec<String>")]
    #[serde(deserialize_with = "user_text::de::networks")]
    pub networks: Vec<IpNet>,
    /// The share of the cache that what one client offered may fill.
    pub client_percent: u8,
    /// Clients that are served at once.
    pub uploads: u32,
    /// Tells its networks where it is (DNS-SD).
    pub announce: bool,
    /// Checks what it can check: the blocks of offers of version 1.
    pub verify: bool,
}

impl Default for Hosted {
    fn default() -> Self {
        Self {
            listen: Vec::new(),
            listen_tls: Vec::new(),
            networks: Vec::new(),
            client_percent: 25,
            uploads: limits::HOSTED_UPLOADS,
            announce: true,
            verify: true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_absent_stays_and_the_rest_is_named() {
        let mut config = Config {
            latency_ms: 7,
            ..Default::default()
        };
        let to = BranchChange {
            mode: Some(Mode::Local),
            servers: Some(Vec::new()),
            hosted: Some(Hosted::default()),
            ..Default::default()
        };
        assert_eq!(to.parts(), ["mode", "hosted caches", "hosted cache"]);
        to.apply_to(&mut config);
        assert_eq!((config.mode, config.latency_ms), (Mode::Local, 7));
    }

    /// Each part that can be changed changes something, and has a name.
    #[test]
    fn every_part_is_known() {
        let all: BranchChange = serde_json::from_value(serde_json::json!({
            "mode": "hosted", "latency_ms": 1, "min_bytes": 1, "information": "v1",
            "serve_on_battery": true, "server": [{"address": "a"}], "cache": {"days": 1},
            "hashes": {"percent": 9}, "proxy": {"listen": []}, "peer": {"uploads": 1},
            "publish": {"listen": ["10.0.0.1:80"]}, "hosted": {"uploads": 1},
        }))
        .unwrap();
        let fields = serde_json::to_value(&all).unwrap();
        assert_eq!(all.parts().len(), fields.as_object().unwrap().len());
        let mut config = Config::default();
        all.apply_to(&mut config);
        let (before, after) = (
            serde_json::to_value(Config::default()).unwrap(),
            serde_json::to_value(&config).unwrap(),
        );
        for key in fields.as_object().unwrap().keys() {
            assert_ne!(before.get(key), after.get(key), "{key}");
        }
    }
}
