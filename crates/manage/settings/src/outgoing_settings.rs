//! The proxy and the trusted certificates of connections to other servers: `[outgoing]`.

use std::net::IpAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::document::is_label;
use crate::limits;
use crate::problem::CheckError;

/// Name of the secret that holds the proxy's password.
pub const PROXY_SECRET: &str = "outgoing/proxy-password";

/// Connections to other servers.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "OutgoingSettings")]
pub struct Outgoing {
    /// HTTP proxy, such as `http://proxy.example:3128`. Default: that of the service's environment.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy: Option<String>,
    /// User name at the proxy. Set it with `sanctum outgoing set`, which stores the password.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy_user: Option<String>,
    /// Domains, addresses and networks to reach without the proxy, such as `corp.example` or `10.0.0.0/8`; at most 64.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub no_proxy: Vec<String>,
    /// PEM certificates of authorities or servers to trust in addition to the system's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
}

impl Outgoing {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The name of the secret that these settings need.
    #[must_use]
    pub fn secret(&self) -> Option<&'static str> {
        self.proxy_user.as_ref().map(|_| PROXY_SECRET)
    }

    /// These settings with the proxy's password.
    #[must_use]
    pub fn resolve(&self, password: Option<&str>) -> outgoing::Settings {
        let login = self.proxy_user.as_deref().zip(password);
        outgoing::Settings {
            proxy: self
                .proxy
                .as_ref()
                .and_then(|url| outgoing::Proxy::new(url, login, &self.no_proxy).ok()),
            trusted: self.ca.clone().unwrap_or_default(),
        }
    }

    pub(crate) fn check(&self) -> Result<(), CheckError> {
        let refused = |key: &str, reason: &str| CheckError::new(format!("outgoing.{key}"), reason);
        match &self.proxy {
            Some(url) => drop(
                outgoing::Proxy::new(url, None, &[]).map_err(|reason| refused("proxy", reason))?,
            ),
            None if self.proxy_user.is_some() || !self.no_proxy.is_empty() => {
                return Err(refused(
                    "proxy",
                    "is required with `proxy_user` and `no_proxy`",
                ));
            }
            None => {}
        }
        if let Some(user) = &self.proxy_user
            && (user.is_empty() || user.contains(|c: char| c == ':' || c.is_control()))
        {
            return Err(refused(
                "proxy_user",
                "must not be empty, or contain a colon or control character",
            ));
        }
        if self.no_proxy.len() > limits::PROXY_EXCEPTIONS_MAX {
            let reason = format!("can have at most {} entries", limits::PROXY_EXCEPTIONS_MAX);
            return Err(refused("no_proxy", &reason));
        }
        if let Some(entry) = self.no_proxy.iter().find(|entry| !is_exception(entry)) {
            let reason = format!(
                "{entry:?} is not a domain, address or network; a domain includes its subdomains"
            );
            return Err(refused("no_proxy", &reason));
        }
        let checked = self
            .ca
            .as_deref()
            .map_or(Ok(()), outgoing::check_certificates);
        checked.map_err(|reason| refused("ca", reason))
    }
}

fn is_exception(entry: &str) -> bool {
    entry.parse::<IpAddr>().is_ok() || entry.parse::<ipnet::IpNet>().is_ok() || is_label(entry, 253)
}
