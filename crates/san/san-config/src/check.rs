//! Validation of a whole configuration. The checks of single settings are next to their types.

mod ceph;
mod pool;

use std::collections::{HashMap, HashSet};

use crate::chap::check_authentication;
use crate::config::Config;
use crate::device::check_device;
use crate::limits;
use crate::portal::{Portal, check_isns, check_portal};
use crate::target::{Target, check_redirects, check_target};
use crate::validate::{ConfigError, Known, fail, no_longer, no_more};

/// Checks names, references, ranges and limits. `secret_exists` tells whether the store has a secret.
///
/// # Errors
/// The first thing found wrong, with its path.
pub fn check(config: &Config, secret_exists: &dyn Fn(&str) -> bool) -> Result<(), ConfigError> {
    counts(config)?;
    let portals = unique(
        config.portals.iter().map(|portal| portal.name.as_str()),
        |n| format!("portal[{n}].name"),
    )?;
    for (n, portal) in config.portals.iter().enumerate() {
        check_portal(n, portal, &config.portals[..n])?;
    }
    let devices = unique(
        config.devices.iter().map(|device| device.name.as_str()),
        |n| format!("device[{n}].name"),
    )?;
    let mut paths = HashMap::new();
    for (n, device) in config.devices.iter().enumerate() {
        check_device(n, device, &config.devices[..n], &mut paths)?;
    }
    let accounts = unique(
        config.accounts.iter().map(|account| account.user.as_str()),
        |n| format!("chap[{n}].user"),
    )?;
    for (n, account) in config.accounts.iter().enumerate() {
        let most = limits::USER_BYTES_MAX;
        no_longer(&format!("chap[{n}].user"), &account.user, most)?;
        // What stands there may be a secret by mistake: it is never repeated.
        if !secret_exists(&account.secret) {
            return fail(
                format!("chap[{n}].secret"),
                format!(
                    "the secret of CHAP account `{}` is missing from the secrets store",
                    account.user
                ),
            );
        }
    }
    let groups = config.portals.iter().map(|portal| portal.group).collect();
    let known = Known {
        groups,
        portals,
        devices,
        accounts,
    };
    unique(
        config.targets.iter().map(|target| target.name.as_str()),
        |n| format!("target[{n}].name"),
    )?;
    let mut used = HashSet::new();
    for (n, target) in config.targets.iter().enumerate() {
        check_target(&format!("target[{n}]"), target, &known, &mut used)?;
        check_redirects(&format!("target[{n}]"), target, &known)?;
        check_routes(n, target, &config.portals)?;
    }
    ceph::check(config, secret_exists)?;
    pool::check(config)?;
    if let Some(isns) = &config.isns {
        check_isns(isns)?;
    }
    match &config.discovery {
        Some(authentication) => check_authentication("discovery", authentication, &known),
        None => Ok(()),
    }
}

fn counts(config: &Config) -> Result<(), ConfigError> {
    for (path, have, most) in [
        ("portal", config.portals.len(), limits::PORTALS_MAX),
        ("device", config.devices.len(), limits::DEVICES_MAX),
        ("chap", config.accounts.len(), limits::ACCOUNTS_MAX),
        ("target", config.targets.len(), limits::TARGETS_MAX),
    ] {
        no_more(path, have, most)?;
    }
    Ok(())
}

fn unique<'a>(
    names: impl Iterator<Item = &'a str>,
    path: impl Fn(usize) -> String,
) -> Result<HashSet<&'a str>, ConfigError> {
    let mut seen = HashSet::new();
    for (n, name) in names.enumerate() {
        if name.is_empty() {
            fail(path(n), "must not be empty")?;
        }
        if name.chars().any(char::is_control) {
            fail(path(n), "must not contain control characters")?;
        }
        if !seen.insert(name) {
            fail(path(n), format!("`{name}` is listed twice"))?;
        }
    }
    Ok(seen)
}

/// Where initiators are sent to must be somewhere. It is a redirect of the target that sends them, or a portal that is drained.
fn check_routes(n: usize, target: &Target, portals: &[Portal]) -> Result<(), ConfigError> {
    let Err((from, why)) = crate::redirect::check(target, portals) else {
        return Ok(());
    };
    let is_drained = |own: &Portal| own.name == from && own.drain.is_some();
    let path = portals.iter().position(is_drained).map_or_else(
        || format!("target[{n}].redirect"),
        |portal| format!("portal[{portal}].drain.to"),
    );
    let name = &target.name;
    fail(
        path,
        format!("initiators that log in to {name} through portal `{from}` {why}"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Backing, ChapAlgorithm};

    /// One portal, one device, one account, one target with all of them.
    fn good() -> Config {
        serde_json::from_value(serde_json::json!({
            "portal": [{"name": "p", "address": "192.0.2.1"}],
            "device": [{"name": "d", "kind": "ram", "size": 1 << 20}],
            "chap": [{"user": "u", "secret": "s"}],
            "target": [{
                "name": "iqn.2026-11.org.example:t_1",
                "portals": ["p"],
                "authentication": {"accounts": ["u"], "algorithms": ["sha3-256", "md5"]},
                "lun": [{"number": 0, "device": "d"}],
                "access": [{"action": "allow", "luns": [{"seen": 1, "lun": 0}]}],
            }],
        }))
        .unwrap()
    }

    fn refused(change: impl FnOnce(&mut Config)) -> String {
        let mut config = good();
        check(&config, &|_| true).unwrap();
        change(&mut config);
        check(&config, &|_| true).unwrap_err().to_string()
    }

    #[test]
    fn target_names_follow_the_protocols_rule() {
        let named = |name: &str| {
            let name = name.to_owned();
            refused(|config| config.targets[0].name = name)
        };
        assert_eq!(
            named("iqn.2026-11.org.Example:t"),
            "target[0].name: must be in lower case: `iqn.2026-11.org.example:t`"
        );
        // A thirteenth month is no date.
        assert!(named("iqn.2026-13.org.example:t").contains("expected an iSCSI name such as"));
        assert!(named("iqn.2026-11.org.example:t/1").contains("'/'"));
    }

    #[test]
    fn portal_groups_are_there_and_stand_once() {
        let group = |tag| crate::PortalGroup {
            tag,
            state: crate::AccessState::Standby,
            preferred: false,
        };
        let refused = |tags: &[u16]| {
            let groups = tags.iter().copied().map(group).collect();
            refused(|config| config.targets[0].groups = groups)
        };
        let unknown = refused(&[1, 2]);
        assert_eq!(
            unknown,
            "target[0].group[1].tag: no portal is in portal group 2"
        );
        assert!(refused(&[1, 1]).contains("twice"));
    }

    #[test]
    fn what_sends_initiators_astray_is_named() {
        let refused = |change: fn(&mut Config)| {
            refused(|config| {
                let other = Portal::new("q", ([192, 0, 2, 2], 3260).into());
                config.portals.push(other);
                change(config);
            })
        };
        let redirect = refused(|config| {
            config.targets[0].redirects = vec![crate::Redirect {
                portal: None,
                to: "192.0.2.2:3260".parse().unwrap(),
                permanent: false,
            }];
        });
        assert!(redirect.starts_with("target[0].redirect: "), "{redirect}");
        let drain = refused(|config| {
            config.portals[0].drain = Some(crate::Drain {
                to: Some("192.0.2.2:3260".parse().unwrap()),
                ..crate::Drain::default()
            });
        });
        assert!(drain.starts_with("portal[0].drain.to: "), "{drain}");
        assert!(drain.contains("choose another address"), "{drain}");
    }

    #[test]
    fn space_runs_short_beneath_images_alone() {
        let refusal = refused(|config| config.devices[0].space_threshold = 1);
        assert!(
            refusal.starts_with("device[0].space_threshold: "),
            "{refusal}"
        );
    }

    #[test]
    fn every_list_has_a_bound() {
        let portal = good().portals[0].clone();
        let rule = good().targets[0].access[0].clone();
        let many = |count: usize| std::iter::repeat_n("p".to_owned(), count).collect::<Vec<_>>();
        let all = [
            refused(|config| {
                let portals = (0..=limits::PORTALS_MAX).map(|n| crate::Portal {
                    name: n.to_string(),
                    port: u16::try_from(n + 1).unwrap(),
                    ..portal.clone()
                });
                config.portals = portals.collect();
            }),
            refused(|config| {
                let device = config.devices[0].clone();
                config.devices = vec![device; limits::DEVICES_MAX + 1];
            }),
            refused(|config| {
                let target = config.targets[0].clone();
                config.targets = vec![target; limits::TARGETS_MAX + 1];
            }),
            refused(|config| {
                let account = config.accounts[0].clone();
                config.accounts = vec![account; limits::ACCOUNTS_MAX + 1];
            }),
            refused(|config| config.targets[0].portals = many(limits::PORTALS_MAX + 1)),
            refused(|config| config.targets[0].access = vec![rule; limits::RULES_MAX + 1]),
            refused(|config| {
                let lun = config.targets[0].luns[0].clone();
                config.targets[0].luns = vec![lun; limits::LUNS_PER_TARGET_MAX + 1];
            }),
            refused(|config| {
                let line = crate::LunMapping { seen: 0, lun: 0 };
                let map = vec![line; limits::LUNS_PER_TARGET_MAX + 1];
                config.targets[0].access[0].luns = Some(map);
            }),
            refused(|config| {
                let most = limits::ACCOUNTS_PER_RULE_MAX;
                config.targets[0].authentication.accounts = many(most + 1);
            }),
        ];
        for refusal in &all {
            assert!(refusal.contains("entries; the limit is"), "{refusal}");
        }
        let twice = refused(|config| {
            let authentication = &mut config.targets[0].authentication;
            authentication.algorithms.push(ChapAlgorithm::Md5);
        });
        assert!(twice.starts_with("target[0].authentication.algorithms[2]: "));
    }

    #[test]
    fn a_key_belongs_to_one_device() {
        let shared = refused(|config| {
            config.devices[0].encryption = Some("k".to_owned());
            let mut twin = config.devices[0].clone();
            twin.name = "e".to_owned();
            config.devices.push(twin);
        });
        assert!(shared.starts_with("device[1].encryption: device `d` already uses this key"));
        let disc = refused(|config| {
            config.devices[0].encryption = Some("k".to_owned());
            config.devices[0].backing = Backing::Iso { path: "/x".into() };
        });
        assert!(disc.starts_with("device[0].encryption: an ISO image"));
    }

    #[test]
    fn every_text_and_number_has_a_bound() {
        let long = |bytes: usize| "x".repeat(bytes + 1);
        for refusal in [
            refused(|config| config.portals[0].name = long(limits::NAME_BYTES_MAX)),
            refused(|config| config.devices[0].name = long(limits::NAME_BYTES_MAX)),
            refused(|config| config.accounts[0].user = long(limits::USER_BYTES_MAX)),
            refused(|config| config.targets[0].alias = Some(long(limits::ALIAS_BYTES_MAX))),
            refused(|config| {
                config.targets[0].access[0].initiator = long(limits::PATTERN_BYTES_MAX);
            }),
            refused(|config| {
                config.isns = Some(crate::Isns {
                    server: "192.0.2.1:3205".parse().unwrap(),
                    entity: Some(long(limits::ENTITY_BYTES_MAX)),
                });
            }),
        ] {
            assert!(refusal.contains("bytes; the limit is"), "{refusal}");
        }
        let seconds = refused(|config| {
            let most = u16::try_from(limits::LOGOUT_TIME_MAX.as_secs()).unwrap();
            config.portals[0].drain = Some(crate::Drain {
                seconds: most + 1,
                to: None,
            });
        });
        assert!(
            seconds.starts_with("portal[0].drain.seconds: "),
            "{seconds}"
        );
        let number = refused(|config| config.targets[0].luns[0].number = limits::LUN_NUMBERS);
        assert!(number.starts_with("target[0].lun[0].number: "), "{number}");
        let large = refused(|config| {
            config.devices[0].backing = Backing::Ram {
                size: limits::DEVICE_BYTES_MAX + 512,
                block_size: 512,
            };
        });
        assert!(large.ends_with("at most 1 EiB"), "{large}");
        let deep = refused(|config| config.devices[0].queue_depth = limits::QUEUE_DEPTH_MAX + 1);
        assert_eq!(deep, "device[0].queue_depth: must be 1 to 1024");
        let little = refused(|config| config.devices[0].cache_limit = 1 << 20);
        let wanted = "device[0].cache_limit: 1048576 bytes: must be 32 MiB to 64 GiB";
        assert_eq!(little, wanted);
    }

    #[test]
    fn sessions_have_some_connections_and_a_known_level() {
        for (connections, level, wanted) in [
            (0, 0, "target[0].max_connections: 0: must be 1 to 16"),
            (17, 0, "target[0].max_connections: 17: must be 1 to 16"),
            (16, 3, "target[0].error_recovery_level: 3: must be 0 to 2"),
        ] {
            let refusal = refused(|config| {
                config.targets[0].max_connections = connections;
                config.targets[0].error_recovery_level = level;
            });
            assert_eq!(refusal, wanted);
        }
    }
}
