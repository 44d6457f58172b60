//! `/site`: a cluster that also manages its SANs, its witness and its branch caches.

use std::net::SocketAddr;
use std::path::PathBuf;

use reqwest::header::{self, HeaderMap, HeaderName};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Secret;
use crate::view::ServiceRole;

/// A node passes `PREFIX/site/hosts/HOST/ROLE/PATH` on to that service as `PREFIX/PATH`.
pub const FORWARD: &str = "/site/hosts/";

/// The headers that are passed on with a request or a response. Credentials and cookies are not among them.
pub fn forwarded_headers(headers: &HeaderMap) -> HeaderMap {
    const ALWAYS: [HeaderName; 7] = [
        header::ACCEPT,
        header::ALLOW,
        header::CONTENT_TYPE,
        header::IF_MATCH,
        header::ETAG,
        header::LINK,
        HeaderName::from_static("idempotency-key"),
    ];
    const WEB_SOCKET: [HeaderName; 6] = [
        header::CONNECTION,
        header::UPGRADE,
        header::SEC_WEBSOCKET_KEY,
        header::SEC_WEBSOCKET_VERSION,
        header::SEC_WEBSOCKET_PROTOCOL,
        header::SEC_WEBSOCKET_ACCEPT,
    ];
    let names = ALWAYS.into_iter().chain(
        WEB_SOCKET
            .into_iter()
            .filter(|_| headers.contains_key(header::UPGRADE)),
    );
    names
        .filter_map(|name| Some((name.clone(), headers.get(name)?.clone())))
        .collect()
}

/// The site of a service.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
pub struct SiteView {
    /// Name of the site, if this service is one of its nodes.
    pub name: Option<String>,
    /// Name of the site that manages this service, if this service is not a node.
    pub managed_by: Option<String>,
    /// The services of all hosts. Only a node lists them.
    pub services: Vec<SiteService>,
}

/// A service on a host of a site. A node forwards `/site/hosts/HOST/ROLE/PATH` to it as `/PATH`.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct SiteService {
    /// Host name.
    pub host: String,
    /// Role of the service.
    pub role: ServiceRole,
    /// Its name in the cluster, in health checks and in tasks, such as `node1-san`.
    pub name: String,
    /// Its addresses for traffic between hosts.
    pub addresses: Vec<SocketAddr>,
    /// Whether this service answered the request.
    pub local: bool,
    /// Whether it is the cluster's witness.
    pub witness: bool,
    /// Whether it has no host of its own, but runs as the role of a pool on an array.
    #[serde(default)]
    pub floating: bool,
    /// The cluster's pools that it stores.
    pub pools: Vec<String>,
    /// Why it cannot be managed at the moment. Null if it answered the last probe.
    pub error: Option<String>,
}

/// A site to create.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewSite {
    /// Site name. On a cluster node, the name of its cluster.
    pub name: String,
    /// Floating addresses of the site, such as `10.0.1.100/24`.
    #[serde(default)]
    pub addresses: Vec<String>,
    /// The site token of each other host.
    #[serde(default)]
    pub hosts: Vec<Secret>,
    /// Directory of the first pool: on the first SAN that is not a node, otherwise on this host.
    #[serde(default)]
    pub pool_path: Option<PathBuf>,
}

/// Hosts to add to a site.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewSiteHosts {
    /// The site token of each host.
    pub tokens: Vec<Secret>,
}

/// A pool to create and add to the cluster.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewSitePool {
    /// Pool name.
    pub name: String,
    /// Absolute path of the directory for the image files.
    pub path: PathBuf,
    /// The host whose SAN stores it. Default: the first SAN that is not a node, otherwise this host.
    #[serde(default)]
    pub host: Option<String>,
    /// Confirms that the NFS export has the option `sync`, which a client cannot check. Required on NFS.
    #[serde(default)]
    pub nfs_sync: bool,
}

/// A pool to create on a LUN of another vendor's array.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewArrayPool {
    /// Pool name.
    pub name: String,
    /// A free IP address in a storage network of the nodes. It moves with the pool.
    pub address: String,
    /// The LUN, which is formatted.
    pub disk: crate::cluster::ArrayLun,
}

/// A backup repository for the VMs of a site.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NewSiteRepository {
    /// The repository. With a share, its location is ignored.
    pub repository: crate::backup::NewRepository,
    /// A share to mount on each SAN. The repository is its directory `sanctum`.
    #[serde(default)]
    pub share: Option<crate::host_setup::NetworkShare>,
}

/// Where and how the configuration of a site is backed up.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct SiteBackupSettings {
    /// A repository of the site's pools.
    pub repository: String,
    /// Encrypts each file; at least 12 characters. It should differ from the repository password, which the SAN knows.
    pub passphrase: Secret,
}

/// The daily configuration backup of a site.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
pub struct SiteBackupView {
    /// The repository. Null if the configuration is not backed up.
    pub repository: Option<String>,
    /// The SAN that stores the backups.
    pub san: Option<String>,
    /// End of the last run that saved the cluster and all services.
    #[schemars(with = "Option<String>", extend("format" = "date-time"))]
    pub last_success: Option<jiff::Timestamp>,
    /// Why the last run failed.
    pub problem: Option<String>,
}

/// The events of one service.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct HostEvents {
    /// Name of the service in the cluster.
    pub host: String,
    /// Its events, oldest first.
    pub events: Vec<events::Event>,
    /// Why its events are unknown.
    pub error: Option<String>,
}
