//! Operations for the proxy and the trusted certificates of outgoing connections.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Operation, Patch, get, govern, operations};
use crate::Secret;

operations! {
    /// Show the proxy and the trusted certificates of this service's outgoing connections
    outgoing() -> OutgoingView = get("/outgoing");
    /// Change the proxy or the trusted certificates of this service's outgoing connections
    change_outgoing() body(OutgoingChange) -> OutgoingView = govern(Patch, "/outgoing");
}

/// The settings of outgoing connections, without the proxy's password.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct OutgoingView {
    /// URL of the HTTP proxy. Without one, the proxy of the service's environment applies.
    pub proxy: Option<String>,
    /// User name at the proxy.
    pub proxy_user: Option<String>,
    /// Domains, addresses and networks that are reached without the proxy.
    pub no_proxy: Vec<String>,
    /// PEM certificates that are trusted in addition to the system's.
    pub ca: Option<String>,
}

/// Changes of the settings of outgoing connections. An absent field keeps its value, and an empty one removes it.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct OutgoingChange {
    /// URL of the HTTP proxy. Removing it also removes the user and the exceptions.
    pub proxy: Option<String>,
    /// User name at the proxy. A new one needs `proxy_password`.
    pub proxy_user: Option<String>,
    /// That user's password.
    pub proxy_password: Option<Secret>,
    /// Domains, addresses and networks to reach without the proxy.
    pub no_proxy: Option<Vec<String>>,
    /// PEM certificates of authorities or servers to trust in addition to the system's.
    pub ca: Option<String>,
    /// On a node, also change the other services of its site. An error names those that were not changed.
    pub whole_site: bool,
    /// Change nothing on a service that already has a proxy or trusted certificates.
    pub if_unset: bool,
}
