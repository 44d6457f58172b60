//! Evaluation of access rules: which initiator may log in to a target, and which LUNs it sees.

use std::net::{IpAddr, SocketAddr};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use wildmatch::WildMatch;

use crate::chap::Authentication;
use crate::portal::Portal;
use crate::redirect::{RedirectLoop, Route, route};
use crate::target::{AccessRule, Action, Target};

/// Where a login comes from.
#[derive(Clone, Copy, Debug)]
pub struct Origin<'a> {
    /// Normalized initiator name.
    pub initiator: &'a str,
    /// IP address and port of the initiator.
    pub peer: SocketAddr,
    /// Name of the portal it came in through.
    pub portal: &'a str,
}

/// The access that the rules grant to an initiator.
#[derive(Clone, Debug)]
pub struct Permission<'a> {
    /// The initiator may not write.
    pub read_only: bool,
    /// Authentication required of the initiator.
    pub authentication: &'a Authentication,
    rule: &'a AccessRule,
}

/// A LUN as presented to an initiator.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct SeenLun {
    /// LUN number that the initiator sees.
    pub seen: u16,
    /// LUN number in the target.
    pub lun: u16,
    /// Whether the initiator has read-only access.
    pub read_only: bool,
}

/// Result of evaluating the access rules for an initiator at one portal.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct Decision {
    /// Portal name.
    pub portal: String,
    /// Number of the matching rule, starting at 1. Absent if no rule matches, which denies access.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rule: Option<usize>,
    /// Whether the rules allow the initiator to log in, subject to authentication.
    pub allowed: bool,
    /// Why an allowed initiator still cannot use this portal, such as "the portal is drained".
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub obstacle: Option<String>,
    /// CHAP accounts that the initiator can authenticate with. Empty if no authentication is required.
    pub accounts: Vec<String>,
    /// LUNs presented to the initiator.
    pub luns: Vec<SeenLun>,
}

/// Asks a target's rules about an initiator that comes from an address, at each of the portals that the target
/// answers on.
pub fn decide(target: &Target, portals: &[Portal], initiator: &str, from: IpAddr) -> Vec<Decision> {
    let lower = user_text::trim(initiator).to_lowercase();
    let answering = portals
        .iter()
        .filter(|portal| target.answers_on(&portal.name));
    let at = |portal: &Portal| {
        let origin = Origin {
            initiator: &lower,
            peer: SocketAddr::new(from, 0),
            portal: &portal.name,
        };
        let permission = permission(target, origin);
        let rule = target.access.iter().position(|rule| matches(rule, origin));
        Decision {
            portal: portal.name.clone(),
            rule: rule.map(|place| place + 1),
            allowed: permission.is_some(),
            obstacle: obstacle(target, portals, portal).filter(|_| permission.is_some()),
            accounts: permission.as_ref().map_or_else(Vec::new, |permission| {
                permission.authentication.accounts.clone()
            }),
            luns: permission.map_or_else(Vec::new, |permission| permission.luns(target)),
        }
    };
    answering.map(at).collect()
}

/// What keeps everybody from a target at this portal, whatever the rules say.
fn obstacle(target: &Target, portals: &[Portal], portal: &Portal) -> Option<String> {
    if !portal.enabled {
        return Some("the portal is disabled".to_owned());
    }
    match route(target, portals, &portal.name, portal.socket_address()) {
        Ok(Route::Local) => None,
        Ok(Route::Redirect { address, .. }) => Some(format!("redirected to {address}")),
        Ok(Route::Closed) => Some("the portal is drained".to_owned()),
        Err(RedirectLoop) => Some("the redirects form a loop".to_owned()),
    }
}

/// Asks the rules in order; the first that matches decides, none denies.
pub fn permission<'a>(target: &'a Target, origin: Origin<'_>) -> Option<Permission<'a>> {
    if !target.answers_on(origin.portal) {
        return None;
    }
    let rule = target.access.iter().find(|rule| matches(rule, origin))?;
    let read_only = match rule.action {
        Action::Deny => return None,
        Action::Allow => false,
        Action::ReadOnly => true,
    };
    Some(Permission {
        read_only,
        authentication: rule
            .authentication
            .as_ref()
            .unwrap_or(&target.authentication),
        rule,
    })
}

impl Permission<'_> {
    /// Whether the LUN map has a LUN, by the target's own number.
    pub fn shows(&self, number: u16) -> bool {
        let map = self.rule.luns.as_ref();
        map.is_none_or(|map| map.iter().any(|mapping| mapping.lun == number))
    }

    /// The LUN map, sorted by the number seen.
    pub fn luns(&self, target: &Target) -> Vec<SeenLun> {
        let mut map: Vec<SeenLun> = match &self.rule.luns {
            None => target
                .luns
                .iter()
                .map(|lun| SeenLun {
                    seen: lun.number,
                    lun: lun.number,
                    read_only: self.read_only || lun.read_only,
                })
                .collect(),
            Some(mappings) => {
                let own = target.luns_by_number();
                let seen = mappings.iter().filter_map(|mapping| {
                    own.get(&mapping.lun).map(|lun| SeenLun {
                        seen: mapping.seen,
                        lun: mapping.lun,
                        read_only: self.read_only || lun.read_only,
                    })
                });
                seen.collect()
            }
        };
        map.sort_by_key(|lun| lun.seen);
        map
    }
}

fn matches(rule: &AccessRule, origin: Origin<'_>) -> bool {
    let peer = canonical(origin.peer.ip());
    pattern_matches(&rule.initiator, origin.initiator)
        && rule.network.is_none_or(|network| network.contains(&peer))
        && rule
            .portal
            .as_deref()
            .is_none_or(|portal| portal == origin.portal)
}

/// Whether a rule's pattern fits an initiator name (names compare in lower case).
fn pattern_matches(pattern: &str, name: &str) -> bool {
    WildMatch::new(&pattern.to_lowercase()).matches(name)
}

/// An IPv4 address that came in through a dual-stack socket counts as IPv4.
fn canonical(address: IpAddr) -> IpAddr {
    address.to_canonical()
}

/// Addresses told to an initiator that discovers the target through `local`: of each enabled portal
/// by which it, coming from where it comes from, may use the target; one that listens on every
/// address is told as the address used now.
pub fn addresses(
    target: &Target,
    portals: &[Portal],
    origin: Origin<'_>,
    local: SocketAddr,
) -> Vec<(SocketAddr, u16)> {
    let usable = |portal: &&Portal| {
        let portal_of = Origin {
            portal: &portal.name,
            ..origin
        };
        portal.enabled && permission(target, portal_of).is_some()
    };
    let told = |portal: &Portal| Some((advertised_address(portal, local.ip())?, portal.group));
    portals.iter().filter(usable).filter_map(told).collect()
}

/// The address of a portal for an initiator that has connected to `local`. `None` if it cannot reach the portal.
pub fn advertised_address(portal: &Portal, local: IpAddr) -> Option<SocketAddr> {
    if portal.advertise.is_some() {
        return portal.advertise;
    }
    let (address, local) = (portal.address, canonical(local));
    let reachable = match (address, local) {
        // A listener on [::] accepts IPv6 only.
        _ if address.is_unspecified() => address.is_ipv4() == local.is_ipv4(),
        _ if address.is_loopback() => local.is_loopback(),
        (IpAddr::V4(own), IpAddr::V4(local)) if own.is_link_local() => local.is_link_local(),
        (IpAddr::V4(own), _) => !own.is_link_local(),
        (IpAddr::V6(own), _) => !own.is_unicast_link_local() || address == local,
    };
    let address = if address.is_unspecified() {
        local
    } else {
        address
    };
    reachable.then_some(SocketAddr::new(address, portal.port))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Drain, Lun, LunMapping, Redirect};

    fn rule(initiator: &str, action: Action) -> AccessRule {
        AccessRule {
            initiator: initiator.to_owned(),
            network: None,
            portal: None,
            action,
            luns: None,
            authentication: None,
        }
    }

    fn target(access: Vec<AccessRule>) -> Target {
        Target {
            luns: vec![
                Lun {
                    number: 0,
                    device: "a".to_owned(),
                    read_only: false,
                },
                Lun {
                    number: 5,
                    device: "b".to_owned(),
                    read_only: true,
                },
            ],
            access,
            ..Target::new("iqn.2026-11.test:a")
        }
    }

    fn origin(initiator: &str) -> Origin<'_> {
        Origin {
            initiator,
            peer: "[::ffff:10.1.2.3]:4000".parse().unwrap(),
            portal: "p",
        }
    }

    #[test]
    fn a_decision_tells_of_portals_where_nobody_stays() {
        let at = |host: u8| SocketAddr::from(([10, 0, 0, host], 3260));
        let names = ["open", "off", "drained", "moved"];
        let portals = names.into_iter().zip(1..);
        let mut portals = Vec::from_iter(portals.map(|(name, host)| Portal::new(name, at(host))));
        portals[1].enabled = false;
        portals[2].drain = Some(Drain::default());
        let mut target = target(vec![rule("iqn.a", Action::Allow)]);
        target.redirects.push(Redirect {
            portal: Some("moved".to_owned()),
            to: at(1),
            permanent: false,
        });
        let obstacles = |initiator| {
            let decisions = decide(&target, &portals, initiator, at(9).ip());
            Vec::from_iter(decisions.into_iter().filter_map(|it| it.obstacle))
        };
        let told = [
            "the portal is disabled",
            "the portal is drained",
            "redirected to 10.0.0.1:3260",
        ];
        assert_eq!(obstacles("iqn.a"), told);
        assert!(obstacles("iqn.b").is_empty(), "it is not let in anyway");
    }

    #[test]
    fn no_rule_denies_and_the_first_match_decides() {
        assert!(permission(&target(vec![]), origin("iqn.a")).is_none());
        let both = target(vec![
            rule("iqn.a", Action::Deny),
            rule("*", Action::ReadOnly),
        ]);
        assert!(permission(&both, origin("iqn.a")).is_none());
        assert!(permission(&both, origin("iqn.b")).unwrap().read_only);
    }

    #[test]
    fn networks_and_portals_narrow_a_rule() {
        let mut narrow = rule("IQN.*", Action::Allow);
        narrow.network = Some("10.1.0.0/16".parse().unwrap());
        assert!(permission(&target(vec![narrow.clone()]), origin("iqn.a")).is_some());
        narrow.network = Some("10.2.0.0/16".parse().unwrap());
        assert!(permission(&target(vec![narrow.clone()]), origin("iqn.a")).is_none());
        narrow.network = None;
        narrow.portal = Some("q".to_owned());
        assert!(permission(&target(vec![narrow]), origin("iqn.a")).is_none());
    }

    #[test]
    fn only_portals_that_the_rules_let_in_are_told() {
        let portal = |name: &str, last: u8| Portal {
            group: u16::from(last),
            ..Portal::new(name, ([10, 1, 0, last], 3260).into())
        };
        let mut portals = [portal("p", 1), portal("q", 2), portal("r", 3)];
        let mut here = portal("here", 4);
        here.address = [127, 0, 0, 1].into();
        let at = |local: &str| {
            let all = target(vec![rule("*", Action::Allow)]);
            addresses(
                &all,
                &[here.clone()],
                origin("iqn.a"),
                local.parse().unwrap(),
            )
            .len()
        };
        assert_eq!((at("10.1.0.1:3260"), at("127.0.0.1:3260")), (0, 1));
        let told = |target: &Target, portals: &[Portal]| {
            let local = "10.1.0.1:3260".parse().unwrap();
            let addresses = addresses(target, portals, origin("iqn.a"), local);
            addresses
                .iter()
                .map(|(_, group)| *group)
                .collect::<Vec<_>>()
        };
        let all = target(vec![rule("*", Action::Allow)]);
        assert_eq!(told(&all, &portals), [1, 2, 3]);
        let mut not_q = rule("*", Action::Deny);
        not_q.portal = Some("q".to_owned());
        let denied = target(vec![not_q, rule("*", Action::Allow)]);
        assert_eq!(told(&denied, &portals), [1, 3]);
        let mut only_p = rule("iqn.a", Action::Allow);
        only_p.portal = Some("p".to_owned());
        let mut narrow = target(vec![only_p.clone(), rule("iqn.b", Action::Allow)]);
        assert_eq!(told(&narrow, &portals), [1]);
        only_p.portal = Some("r".to_owned());
        only_p.network = Some("10.2.0.0/16".parse().unwrap());
        narrow.access.push(only_p);
        assert_eq!(told(&narrow, &portals), [1], "not from this network");
        portals[0].enabled = false;
        assert!(told(&narrow, &portals).is_empty());
    }

    #[test]
    fn only_reachable_addresses_are_advertised() {
        let advertised = |own: &str, local: &str| {
            let portal = Portal::new("p", SocketAddr::new(own.parse().unwrap(), 3260));
            advertised_address(&portal, local.parse().unwrap())
                .map(|address| address.ip().to_string())
        };
        for (own, local) in [
            ("::", "10.0.0.1"),
            ("0.0.0.0", "fd77::1"),
            ("fe80::1", "10.0.0.1"),
            ("fe80::1", "fd77::1"),
            ("169.254.0.1", "10.0.0.1"),
        ] {
            assert_eq!(advertised(own, local), None, "{own} through {local}");
        }
        for (own, local) in [
            ("::", "fd77::1"),
            ("0.0.0.0", "10.0.0.1"),
            ("fe80::1", "fe80::1"),
        ] {
            assert_eq!(advertised(own, local).as_deref(), Some(local));
        }
        let mut behind_nat = Portal::new("p", ([10, 0, 0, 1], 3260).into());
        behind_nat.advertise = Some(([192, 0, 2, 1], 13260).into());
        assert_eq!(
            advertised_address(&behind_nat, behind_nat.address),
            behind_nat.advertise
        );
    }

    #[test]
    fn maps_renumber_hide_and_keep_read_only() {
        let mut mapped = rule("*", Action::Allow);
        mapped.luns = Some(vec![
            LunMapping { seen: 3, lun: 5 },
            LunMapping { seen: 1, lun: 0 },
        ]);
        let target = target(vec![mapped]);
        let allowed = permission(&target, origin("iqn.a")).unwrap();
        let shown: Vec<_> = (0..9).filter(|number| allowed.shows(*number)).collect();
        assert_eq!(shown, [0, 5]);
        let map = allowed.luns(&target);
        assert_eq!(
            map,
            [
                SeenLun {
                    seen: 1,
                    lun: 0,
                    read_only: false
                },
                SeenLun {
                    seen: 3,
                    lun: 5,
                    read_only: true
                },
            ]
        );
    }
}
