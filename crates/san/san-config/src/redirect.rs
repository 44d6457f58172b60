//! Login redirection: by the redirects of a target, and away from a drained portal.

use std::net::SocketAddr;

use crate::portal::Portal;
use crate::target::Target;

/// What becomes of an initiator that may use a target.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Route {
    /// It stays where it has come.
    Local,
    /// It goes to another address.
    Redirect {
        /// The address to log in at.
        address: SocketAddr,
        /// For good, and not only this time.
        permanent: bool,
    },
    /// Its portal takes nobody for now, and names no other address.
    Closed,
}

/// Initiators would be sent from one portal of this host to the next for ever.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct RedirectLoop;

/// The route of an initiator that has come to `local`, an address of the portal.
///
/// # Errors
/// [`RedirectLoop`]: it would come back here. Where other hosts send initiators nobody can know.
pub fn route(
    target: &Target,
    portals: &[Portal],
    portal: &str,
    local: SocketAddr,
) -> Result<Route, RedirectLoop> {
    // As a socket for both families tells an IPv4 address.
    let local = SocketAddr::new(local.ip().to_canonical(), local.port());
    let first = step(target, portals, portal, local);
    let mut next = first;
    for _ in 0..=portals.len() {
        let Route::Redirect { address, .. } = next else {
            return Ok(first);
        };
        let Some(own) = portals.iter().find(|own| is_at(own, address, local)) else {
            return Ok(first);
        };
        next = step(target, portals, &own.name, address);
    }
    Err(RedirectLoop)
}

/// Whether a portal serves an address, as far as can be known: `local` is an address of this host.
fn is_at(portal: &Portal, address: SocketAddr, local: SocketAddr) -> bool {
    let everywhere = portal.address.is_unspecified()
        && portal.address.is_ipv4() == address.is_ipv4()
        && address.ip() == local.ip();
    portal.enabled
        && portal.port == address.port()
        && (portal.address == address.ip() || everywhere)
}

/// What one portal says, without a look at where that leads.
fn step(target: &Target, portals: &[Portal], portal: &str, local: SocketAddr) -> Route {
    let own = portals.iter().find(|own| own.name == portal);
    let is_elsewhere =
        |to: SocketAddr| to != local && own.is_none_or(|own| own.advertise != Some(to));
    if let Some(drain) = own.and_then(|own| own.drain) {
        let elsewhere = drain.to.filter(|to| is_elsewhere(*to));
        return elsewhere.map_or(Route::Closed, |address| Route::Redirect {
            address,
            permanent: false,
        });
    }
    let meant = |from: &Option<String>| from.as_ref().is_none_or(|from| from == portal);
    let redirect = target.redirects.iter().find(|it| meant(&it.portal));
    match redirect.filter(|it| is_elsewhere(it.to)) {
        Some(redirect) => Route::Redirect {
            address: redirect.to,
            permanent: redirect.permanent,
        },
        None => Route::Local,
    }
}

const ROUND: &str = "would be redirected in a loop; choose an address that accepts the login";
const ASTRAY: &str = "would be redirected to a portal that does not serve the target; choose another address, or add that portal to the \
 target";

/// Looks at the routes from all portals of a target.
///
/// # Errors
/// The name of a portal from which initiators would get nowhere, and why.
pub(crate) fn check<'a>(
    target: &Target,
    portals: &'a [Portal],
) -> Result<(), (&'a str, &'static str)> {
    let answering = |portal: &&Portal| portal.enabled && target.answers_on(&portal.name);
    for portal in portals.iter().filter(answering) {
        let here = portal.socket_address();
        let found = route(target, portals, &portal.name, here);
        let found = found.map_err(|RedirectLoop| (&*portal.name, ROUND))?;
        let Route::Redirect { address, .. } = found else {
            continue;
        };
        let own = portals.iter().find(|own| own.socket_address() == address);
        if own.is_some_and(|own| !answering(&own)) {
            return Err((&portal.name, ASTRAY));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Drain, Redirect};

    fn at(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    fn portals() -> Vec<Portal> {
        vec![
            Portal::new("a", at("10.0.0.1:3260")),
            Portal::new("b", at("10.0.1.1:3260")),
            Portal::new("six", at("[fd00::1]:3260")),
            Portal::new("any", at("0.0.0.0:3261")),
        ]
    }

    fn target(redirects: &[(Option<&str>, &str)]) -> Target {
        let redirect = |(portal, to): &(Option<&str>, &str)| Redirect {
            portal: portal.map(str::to_owned),
            to: at(to),
            permanent: false,
        };
        Target {
            redirects: redirects.iter().map(redirect).collect(),
            ..Target::new("iqn.2026-11.test:a")
        }
    }

    fn to(address: &str) -> Result<Route, RedirectLoop> {
        Ok(Route::Redirect {
            address: at(address),
            permanent: false,
        })
    }

    #[test]
    fn the_first_redirect_that_matches_decides() {
        let target = target(&[(Some("a"), "[fd00::9]:3260"), (None, "10.0.1.1:3260")]);
        let from = |portal, local| route(&target, &portals(), portal, at(local));
        assert_eq!(from("a", "10.0.0.1:3260"), to("[fd00::9]:3260"));
        assert_eq!(from("six", "[fd00::1]:3260"), to("10.0.1.1:3260"));
        assert_eq!(from("b", "10.0.1.1:3260"), Ok(Route::Local), "it is there");
        assert_eq!(from("b", "[::ffff:10.0.1.1]:3260"), Ok(Route::Local));
        assert_eq!(check(&target, &portals()), Ok(()));
    }

    #[test]
    fn circles_are_found() {
        let round = target(&[(Some("a"), "10.0.1.1:3260"), (Some("b"), "10.0.0.1:3260")]);
        let all = portals();
        let circle = Err(("a", ROUND));
        assert_eq!(check(&round, &all), circle);
        // By a portal on all addresses, of which this is one only when somebody has come by it.
        let hidden = target(&[(Some("a"), "10.0.0.1:3261"), (Some("any"), "10.0.0.1:3260")]);
        let from_any = route(&hidden, &portals(), "any", at("10.0.0.1:3261"));
        assert_eq!(from_any, Err(RedirectLoop));
        assert_eq!(
            route(&hidden, &portals(), "b", at("10.0.1.1:3260")),
            Ok(Route::Local)
        );
        // To itself is no circle: whoever is there stays.
        assert_eq!(
            check(&target(&[(None, "10.0.0.1:3260")]), &portals()),
            Ok(())
        );
    }

    #[test]
    fn a_way_to_a_portal_that_does_not_serve_the_target_is_found() {
        let mut narrow = target(&[(Some("a"), "10.0.1.1:3260")]);
        narrow.portals = vec!["a".to_owned()];
        assert!(check(&narrow, &portals()).is_err());
        narrow.portals.push("b".to_owned());
        assert_eq!(check(&narrow, &portals()), Ok(()));
        let mut disabled = portals();
        disabled[1].enabled = false;
        assert!(check(&narrow, &disabled).is_err());
    }

    #[test]
    fn a_drained_portal_comes_before_redirects() {
        let target = target(&[(None, "10.0.9.9:3260")]);
        let mut portals = portals();
        portals[0].drain = Some(Drain::default());
        let drained = |address| {
            Some(Drain {
                to: Some(at(address)),
                ..Drain::default()
            })
        };
        portals[1].drain = drained("10.0.0.1:3260");
        let from = |portal, local| route(&target, &portals, portal, at(local));
        assert_eq!(from("a", "10.0.0.1:3260"), Ok(Route::Closed));
        assert_eq!(from("b", "10.0.1.1:3260"), to("10.0.0.1:3260"));
        assert_eq!(from("six", "[fd00::1]:3260"), to("10.0.9.9:3260"));
        portals[0].drain = drained("10.0.1.1:3260");
        assert!(check(&target, &portals).is_err(), "each to the other");
    }
}
