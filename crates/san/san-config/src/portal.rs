//! Settings of portals and of the iSNS server, and their checks.

use std::net::{IpAddr, SocketAddr};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::defaults::yes;
use crate::limits;
use crate::validate::{ConfigError, check_peer, fail, no_longer};

/// A portal: an IP address and port that accepts iSCSI connections.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Portal {
    /// Portal name, 1 to 64 bytes. Targets and access rules refer to it.
    pub name: String,
    /// IPv4 or IPv6 address to listen on. If `interface` is set, the address must be on that interface.
    #[serde(deserialize_with = "user_text::de::ip")]
    pub address: IpAddr,
    /// TCP port, 1 to 65535. Default: 3260.
    #[serde(default = "Portal::default_port")]
    pub port: u16,
    /// Address and port to advertise in discovery, such as the external address behind NAT. Default: the portal's own
    /// address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "user_text::de::optional_socket::<3260, _>")]
    #[schemars(with = "Option<String>")]
    pub advertise: Option<SocketAddr>,
    /// Network interface to bind to (SO_BINDTODEVICE). Default: any interface.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interface: Option<String>,
    /// Target portal group tag, 1 to 65535. The portals of one group form one SCSI target port. Default: 1.
    #[serde(default = "Portal::default_group")]
    pub group: u16,
    /// Whether the portal listens for connections. Default: true.
    #[serde(default = "yes")]
    pub enabled: bool,
    /// Drain the portal: accept no new sessions and ask existing sessions to log out. Default: not drained.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drain: Option<Drain>,
}

/// Settings for draining a portal.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Drain {
    /// Address and port to redirect initiators to while the portal is drained. Default: none; logins are temporarily
    /// refused, and initiators use their other paths.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    #[serde(deserialize_with = "user_text::de::optional_socket::<3260, _>")]
    pub to: Option<SocketAddr>,
    /// Seconds that initiators have to log out before their sessions are dropped, 1 to 3600. Default: 10.
    #[serde(skip_serializing_if = "Drain::is_usual")]
    pub seconds: u16,
}

impl Drain {
    const USUAL: u16 = 10;

    #[expect(
        clippy::trivially_copy_pass_by_ref,
        reason = "serde hands over a reference"
    )]
    const fn is_usual(seconds: &u16) -> bool {
        *seconds == Self::USUAL
    }
}

impl Default for Drain {
    fn default() -> Self {
        Self {
            to: None,
            seconds: Self::USUAL,
        }
    }
}

/// An iSNS server (RFC 4171).
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Isns {
    /// IP address and port of the iSNS server. Default port: 3205.
    #[schemars(with = "String")]
    #[serde(deserialize_with = "user_text::de::socket::<3205, _>")]
    pub server: SocketAddr,
    /// Entity identifier of this host, 1 to 255 bytes. It must be unique on the iSNS server. Default: the host name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entity: Option<String>,
}

impl Portal {
    /// One that listens, with everything else at its default.
    pub fn new(name: impl Into<String>, address: SocketAddr) -> Self {
        Self {
            name: name.into(),
            address: address.ip(),
            port: address.port(),
            advertise: None,
            interface: None,
            group: Self::default_group(),
            enabled: true,
            drain: None,
        }
    }

    const fn default_port() -> u16 {
        3260
    }

    const fn default_group() -> u16 {
        1
    }

    /// Address and port together.
    pub const fn socket_address(&self) -> SocketAddr {
        SocketAddr::new(self.address, self.port)
    }
}

pub(crate) fn check_portal(
    n: usize,
    portal: &Portal,
    before: &[Portal],
) -> Result<(), ConfigError> {
    let most = limits::NAME_BYTES_MAX;
    no_longer(&format!("portal[{n}].name"), &portal.name, most)?;
    if portal.port == 0 {
        return fail(format!("portal[{n}].port"), "must be 1 to 65535");
    }
    if portal.group == 0 {
        return fail(format!("portal[{n}].group"), "must be 1 to 65535");
    }
    if portal.address.is_multicast() {
        return fail(
            format!("portal[{n}].address"),
            "must not be a multicast address",
        );
    }
    if let Some(address) = portal.advertise {
        check_peer(&format!("portal[{n}].advertise"), address)?;
    }
    if let Some(drain) = &portal.drain {
        let most = limits::LOGOUT_TIME_MAX.as_secs();
        if !(1..=most).contains(&drain.seconds.into()) {
            let path = format!("portal[{n}].drain.seconds");
            return fail(path, format!("must be 1 to {most}"));
        }
        drain.to.map_or(Ok(()), |to| {
            check_peer(&format!("portal[{n}].drain.to"), to)
        })?;
    }
    if let Some(twin) = before.iter().find(|other| {
        other.socket_address() == portal.socket_address() && other.interface == portal.interface
    }) {
        return fail(
            format!("portal[{n}].address"),
            format!(
                "{} is already used by portal `{}`; choose another address or port",
                portal.socket_address(),
                twin.name
            ),
        );
    }
    Ok(())
}

pub(crate) fn check_isns(isns: &Isns) -> Result<(), ConfigError> {
    check_peer("isns.server", isns.server)?;
    let Some(entity) = &isns.entity else {
        return Ok(());
    };
    if entity.is_empty() || entity.chars().any(char::is_control) {
        return fail(
            "isns.entity",
            "must not be empty or contain control characters",
        );
    }
    no_longer("isns.entity", entity, limits::ENTITY_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn portals_have_port_3260() {
        let told = serde_json::json!({ "name": "a", "address": "10.0.0.1" });
        let portal: Portal = serde_json::from_value(told).unwrap();
        assert_eq!(portal.socket_address().port(), 3260);
    }
}
