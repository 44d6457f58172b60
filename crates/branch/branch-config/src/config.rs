//! The `[branch]` section of the settings, and changes to it. It holds names of secrets, never secrets.

mod smb;

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use ipnet::IpNet;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::smb::{HashPublication, Share, Smb};
use crate::limits;

/// Branch cache (BranchCache) settings of this host.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "BranchConfig")]
pub struct Config {
    /// Client mode: where this host looks for content before it asks the content server. Default: `disabled`.
    pub mode: Mode,
    /// Latency threshold in milliseconds, 0 to 60000. Downloads bypass the cache if the server accepts a connection
    /// within this time. Default: 0 (never bypass).
    pub latency_ms: u32,
    /// Minimum content size in bytes. Smaller downloads bypass the cache. Default: 65536.
    #[serde(deserialize_with = "user_text::de::size")]
    pub min_bytes: u64,
    /// Version of content information that the client requests. Default: `newest`.
    pub information: Information,
    /// Serve peers while this host runs on battery power. Default: false.
    pub serve_on_battery: bool,
    /// Time in seconds that a web server may take to start or continue a response, 1 to 86400. Default: 60.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub answer_seconds: Option<u32>,
    /// Upstream HTTP proxy through which this host reaches web servers. Default: `outgoing.proxy`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upstream: Option<Upstream>,
    /// Hosted caches to use in hosted mode, in order of preference, at most 32. Default: discover them with DNS-SD.
    #[serde(rename = "server", skip_serializing_if = "Vec::is_empty")]
    pub servers: Vec<Server>,
    /// Data cache, which stores blocks of downloaded content.
    pub cache: Cache,
    /// Hash cache, which stores the content information of published content.
    pub hashes: Hashes,
    /// Local HTTP proxy through which programs use the branch cache.
    pub proxy: Proxy,
    /// How this host serves cached blocks to peers and to its hosted cache.
    pub peer: Peer,
    /// Listen addresses of the content server.
    pub publish: Publish,
    /// Read-only SMB server for the published directories that have a share.
    #[serde(skip_serializing_if = "Smb::is_empty")]
    pub smb: Smb,
    /// Published directories and web servers, at most 256. Default: none.
    #[serde(rename = "content", skip_serializing_if = "Vec::is_empty")]
    pub contents: Vec<Content>,
    /// Hosted cache server on this host.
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
            smb: Smb::default(),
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

/// A change to the branch cache settings. An omitted field keeps its value. A field that is present replaces the whole
/// section. Published content is changed through `/branch/contents`.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct BranchChange {
    /// Client mode: where this host looks for content before it asks the content server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<Mode>,
    /// Latency threshold in milliseconds, 0 to 60000. Downloads bypass the cache if the server accepts a connection
    /// within this time; 0 never bypasses it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub latency_ms: Option<u32>,
    /// Minimum content size in bytes. Smaller downloads bypass the cache.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_bytes: Option<u64>,
    /// Version of content information that the client requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub information: Option<Information>,
    /// Serve peers while this host runs on battery power.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub serve_on_battery: Option<bool>,
    /// Hosted caches to use in hosted mode, in order of preference, at most 32. An empty list selects DNS-SD discovery.
    #[serde(rename = "server", skip_serializing_if = "Option::is_none")]
    pub servers: Option<Vec<Server>>,
    /// Data cache, which stores blocks of downloaded content.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cache: Option<Cache>,
    /// Hash cache, which stores the content information of published content.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hashes: Option<Hashes>,
    /// Local HTTP proxy through which programs use the branch cache.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy: Option<Proxy>,
    /// How this host serves cached blocks to peers and to its hosted cache.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer: Option<Peer>,
    /// Listen addresses of the content server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub publish: Option<Publish>,
    /// Read-only SMB server for the published directories that have a share. An omitted `keytab` is kept; delete it
    /// through `/branch/smb`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub smb: Option<Smb>,
    /// Hosted cache server on this host.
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
            ("minimum content size", self.min_bytes.is_some()),
            ("content information", self.information.is_some()),
            ("battery", self.serve_on_battery.is_some()),
            ("hosted caches", self.servers.is_some()),
            ("cache", self.cache.is_some()),
            ("hashes", self.hashes.is_some()),
            ("proxy", self.proxy.is_some()),
            ("peer", self.peer.is_some()),
            ("content server addresses", self.publish.is_some()),
            ("SMB server", self.smb.is_some()),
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
        if let Some(smb) = self.smb {
            let keytab = smb.keytab.or_else(|| config.smb.keytab.take());
            config.smb = Smb { keytab, ..smb };
        }
        set(&mut config.hosted, self.hosted);
    }
}

/// Where the client looks for blocks before it asks the content server.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "BranchMode")]
pub enum Mode {
    /// The client is off: downloads bypass the cache.
    #[default]
    Disabled,
    /// Use only this host's cache.
    Local,
    /// Distributed cache mode: share content with peers on the same subnet.
    Distributed,
    /// Hosted cache mode: share content through a hosted cache.
    Hosted,
}

/// Version of content information that the client requests.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "ContentInformation")]
pub enum Information {
    /// Version 2.0 if the server supports it, otherwise 1.0.
    #[default]
    Newest,
    /// Version 1.0 only, to share content with Windows 7 clients.
    V1,
}

/// A hosted cache that this client uses.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "HostedCacheServer")]
pub struct Server {
    /// Host name or IP address, as HOST or HOST:PORT. Default port: 80.
    pub address: String,
    /// TLS port for offers of version 1.0 content information, 1 to 65535. All other offers use HTTP. Default: 443 if
    /// `thumbprint` is set, otherwise no TLS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls_port: Option<u16>,
    /// SHA-256 thumbprint of the hosted cache's certificate, as 64 hexadecimal digits. Default: the certificate must be
    /// signed by a certificate authority that this host trusts.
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

/// Data cache, which stores blocks of downloaded content.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "BranchCache")]
pub struct Cache {
    /// Absolute path of the cache directory. A change takes effect when the service restarts. Default: a subdirectory
    /// of the data directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub directory: Option<PathBuf>,
    /// Maximum cache size as a percentage of its disk, 1 to 100. Default: 5.
    pub percent: u8,
    /// Maximum cache size in bytes, at least 1. Overrides `percent`. Default: not set.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "user_text::de::optional_size")]
    pub bytes: Option<u64>,
    /// Maximum age of cached data in days, 1 to 65535. Default: 28.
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

/// Hash cache, which stores the content information of published content.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Hashes {
    /// Absolute path of the hash cache directory, separate from the data cache. Default: a subdirectory of the data
    /// directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub directory: Option<PathBuf>,
    /// Maximum hash cache size as a percentage of its disk, 1 to 100. Default: 1.
    pub percent: u8,
    /// Maximum hash cache size in bytes, at least 1. Overrides `percent`. Default: not set.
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

/// Local HTTP proxy through which programs use the branch cache.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "BranchProxy")]
pub struct Proxy {
    /// Loopback addresses on which the proxy listens, at most 16. Default: `127.0.0.1:7281`.
    #[serde(deserialize_with = "user_text::de::sockets::<{ limits::PROXY_PORT }, _>")]
    pub listen: Vec<SocketAddr>,
    /// Reverse proxy addresses, one per web server, for programs that cannot use a proxy; at most 256. Default: none.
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
    /// URL of the proxy, without credentials or a path, such as `http://proxy.example:3128`.
    pub url: String,
    /// Domains, addresses and networks to reach without the proxy, such as `hq.example` or `10.0.0.0/8`; at most 64.
    /// Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub direct: Vec<String>,
}

/// A reverse proxy address that forwards all requests to one web server through the branch cache.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "BranchOrigin")]
pub struct Origin {
    /// Address on which this host listens. Default port: 80.
    #[serde(deserialize_with = "user_text::de::socket::<80, _>")]
    pub listen: SocketAddr,
    /// URL of the web server (`http://` or `https://`). A path in the URL is prepended to each request's path. The
    /// server may be on this host.
    pub url: String,
}

/// How this host serves cached blocks to peers and to its hosted cache.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "BranchPeer")]
pub struct Peer {
    /// Address on which this host serves blocks in distributed and hosted mode. Default: `0.0.0.0:7282`.
    #[serde(deserialize_with = "user_text::de::socket::<{ limits::PEER_PORT }, _>")]
    pub listen: SocketAddr,
    /// Network interfaces on which to share content with peers, at most 64. Default: all suitable interfaces.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub interfaces: Vec<String>,
    /// Maximum number of peers served at the same time, 1 to 65535. Default: 64.
    pub uploads: u16,
    /// Upload bandwidth limit in bytes per second. Default: 0 (unlimited).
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

/// Listen addresses of the content server.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Publish {
    /// HTTP listen addresses, at most 16. The default port is 80. Default: none.
    #[serde(deserialize_with = "user_text::de::sockets::<80, _>")]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub listen: Vec<SocketAddr>,
    /// HTTPS listen addresses, at most 16. The default port is 443. Default: none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[serde(deserialize_with = "user_text::de::sockets::<443, _>")]
    pub listen_tls: Vec<SocketAddr>,
}

/// A directory or web server that is published under a URL path.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "PublishedContent")]
pub struct Content {
    /// URL path under which the content is published, such as `/` or `/images`.
    pub path: String,
    /// Absolute path of the directory to publish. Set either `directory` or `origin`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub directory: Option<PathBuf>,
    /// URL of the web server to publish through a reverse proxy (`http://` or `https://`). Set either `directory` or
    /// `origin`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<String>,
    /// Hash publication: which files branches can cache and share. Default: `all`.
    #[serde(default)]
    pub hashes: Hashed,
    /// File name patterns that get hashes when `hashes` is `tagged`, such as `*.iso` or `updates/*`; at most 64. `*`
    /// matches any text. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tagged: Vec<String>,
    /// Ignore letter case and Unicode normalization in file names, as a Windows server does. Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ignore_case: bool,
    /// Serve files that an ACL restricts to every reader of this content. Default: false, which withholds them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ignore_acls: bool,
    /// Client networks that are allowed access, at most 64. Default: all networks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(with = "Vec<String>")]
    #[serde(deserialize_with = "user_text::de::networks")]
    pub networks: Vec<IpNet>,
    /// Accounts that are allowed access to a directory (HTTP Basic, or NTLMv2 for its share), at most 256. Not valid
    /// with `origin`: the web server authenticates its own clients. Default: anonymous access.
    #[serde(default, rename = "account", skip_serializing_if = "Vec::is_empty")]
    pub accounts: Vec<Account>,
    /// Also publish the directory as a read-only SMB share. Default: no share.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub share: Option<Share>,
}

/// Hash publication: which files branches can cache and share.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Hashed {
    /// Publish hashes for all files.
    #[default]
    All,
    /// Publish hashes for files that match a `tagged` pattern.
    Tagged,
    /// Publish no hashes: act as an ordinary web server.
    None,
}

/// An account that is allowed access to published content.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "ContentAccount")]
pub struct Account {
    /// User name, 1 to 255 bytes without a colon.
    pub user: String,
    /// Name of the secret in the secrets store.
    pub secret: String,
}

/// Hosted cache server on this host.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "HostedCache")]
pub struct Hosted {
    /// HTTP listen addresses for block retrieval and version 2 offers, at most 16. The default port is 80. Default:
    /// none (the hosted cache is off).
    #[serde(deserialize_with = "user_text::de::sockets::<80, _>")]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub listen: Vec<SocketAddr>,
    /// TLS listen addresses for version 1 (Windows 7) offers, at most 16. The default port is 443. Default: none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[serde(deserialize_with = "user_text::de::sockets::<443, _>")]
    pub listen_tls: Vec<SocketAddr>,
    /// Client networks that are allowed access, at most 64. Default: all networks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(with = "Vec<String>")]
    #[serde(deserialize_with = "user_text::de::networks")]
    pub networks: Vec<IpNet>,
    /// Percentage of the cache that the offers of one client may fill, 1 to 100. Default: 25.
    pub client_percent: u8,
    /// Maximum number of clients served at the same time, at least 1. Default: 1024.
    pub uploads: u32,
    /// Advertise the hosted cache on the local networks with DNS-SD. Default: true.
    pub announce: bool,
    /// Verify the blocks of version 1 offers against their hashes. Version 2 offers cannot be verified. Default: true.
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
            "smb": {"listen": ["10.0.0.1"]},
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
