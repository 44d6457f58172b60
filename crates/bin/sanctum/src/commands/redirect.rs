//! Flags for where initiators of a target are sent.

use std::net::SocketAddr;

use api::config::Redirect;
use clap::Args;

use crate::commands::portal;

/// A portal, or all, and the address where its initiators go.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Way {
    portal: Option<String>,
    to: SocketAddr,
}

#[derive(Args, Debug)]
pub(crate) struct Redirects {
    /// Redirect logins temporarily to this address, from all portals or from one; repeatable; '' removes all
    /// redirects
    #[arg(long = "redirect", value_name = "[PORTAL=]ADDRESS", value_parser = way)]
    now: Option<Vec<Option<Way>>>,
    /// Like --redirect, but permanent: initiators remember the new address
    #[arg(long = "moved-to", value_name = "[PORTAL=]ADDRESS", value_parser = way)]
    ever: Option<Vec<Option<Way>>>,
}

/// `10.0.0.2`, `portal0=10.0.0.2:3260`, `[fd00::2]:3260`, or nothing.
fn way(text: &str) -> Result<Option<Way>, String> {
    if text.is_empty() {
        return Ok(None);
    }
    let (portal, address) = match text.rsplit_once('=') {
        Some((portal, address)) => (Some(portal.to_owned()), address),
        None => (None, text),
    };
    let to = portal::address(address)?;
    Ok(Some(Way { portal, to }))
}

impl Redirects {
    /// All redirects, those of single portals first, for the first that matches decides; `None`: nothing was said.
    pub(crate) fn given(self) -> Option<Vec<Redirect>> {
        if self.now.is_none() && self.ever.is_none() {
            return None;
        }
        let all = |ways: Option<Vec<Option<Way>>>, permanent| {
            let ways = ways.into_iter().flatten().flatten();
            ways.map(move |Way { portal, to }| Redirect {
                portal,
                to,
                permanent,
            })
        };
        let mut redirects: Vec<_> = all(self.now, false).chain(all(self.ever, true)).collect();
        redirects.sort_by_key(|redirect| redirect.portal.is_none());
        Some(redirects)
    }
}

/// Redirects for people.
pub(crate) fn shown(redirects: &[Redirect]) -> String {
    let line = |redirect: &Redirect| {
        let from = redirect.portal.as_deref().unwrap_or("all portals");
        let for_good = if redirect.permanent {
            " (permanent)"
        } else {
            ""
        };
        format!("{from} to {}{for_good}", redirect.to)
    };
    let lines: Vec<String> = redirects.iter().map(line).collect();
    super::listed(&lines, "none")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ways_by_all_portals_or_one() {
        let to = |text: &str| {
            way(text)
                .unwrap()
                .map(|way| (way.portal, way.to.to_string()))
        };
        assert_eq!(to("10.0.0.2"), Some((None, "10.0.0.2:3260".to_owned())));
        let six = Some((Some("a".to_owned()), "[fd00::2]:860".to_owned()));
        assert_eq!(to("a=[fd00::2]:860"), six);
        assert_eq!(to(""), None);
        assert!(way("a=").is_err() && way("nowhere").is_err());
    }

    #[test]
    fn one_portal_comes_before_all() {
        let given = |now: Option<&[&str]>, ever: Option<&[&str]>| {
            let ways = |texts: &[&str]| texts.iter().map(|text| way(text).unwrap()).collect();
            let redirects = Redirects {
                now: now.map(ways),
                ever: ever.map(ways),
            };
            redirects.given().map(|all| shown(&all))
        };
        assert_eq!(given(None, None), None);
        assert_eq!(given(Some(&[""]), None), Some("none".to_owned()));
        let both = given(Some(&["10.0.0.2"]), Some(&["a=10.0.0.3"])).unwrap();
        assert_eq!(
            both,
            "a to 10.0.0.3:3260 (permanent), all portals to 10.0.0.2:3260"
        );
    }
}
