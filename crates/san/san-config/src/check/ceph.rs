//! Checks of the Ceph settings, RBD devices and shared targets.

use std::collections::{HashMap, HashSet};

use crate::backing::{Backing, CacheMode};
use crate::config::Config;
use crate::gateway::Ceph;
use crate::limits;
use crate::target::Target;
use crate::validate::{ConfigError, check_ceph_name, check_peer, fail, no_more};

const NOT_CONFIGURED: &str = "this host has no Ceph settings. Run `sanctum device create rbd`, `sanctum gateway create` or `sanctum gateway join`";

pub(super) fn check(
    config: &Config,
    secret_exists: &dyn Fn(&str) -> bool,
) -> Result<(), ConfigError> {
    if let Some(ceph) = &config.ceph {
        check_settings(ceph, secret_exists)?;
    }
    let rbd = check_devices(config)?;
    let has_peers = config
        .ceph
        .as_ref()
        .is_some_and(|ceph| !ceph.addresses.is_empty());
    for (n, target) in config.targets.iter().enumerate() {
        if target.shared {
            check_shared(n, target, config)?;
        }
        for (index, lun) in target.luns.iter().enumerate() {
            let (name, device) = (&target.name, &lun.device);
            let reason = match (target.shared, rbd.contains(device.as_str())) {
                (true, false) => format!(
                    "all gateways serve target {name}, but device `{device}` exists only on this host. Use separate targets for RBD devices and local devices"
                ),
                (false, true) if has_peers => format!(
                    "RBD device `{device}` needs a shared target, but {name} is local to this host. Use separate targets for RBD devices and local devices"
                ),
                _ => continue,
            };
            return fail(format!("target[{n}].lun[{index}].device"), reason);
        }
    }
    Ok(())
}

fn check_settings(ceph: &Ceph, secret_exists: &dyn Fn(&str) -> bool) -> Result<(), ConfigError> {
    if !ceph.conf.is_absolute() {
        return fail(
            "ceph.conf",
            format!("{} is not an absolute path", ceph.conf.display()),
        );
    }
    check_ceph_name("ceph.user", &ceph.user)?;
    check_ceph_name("ceph.pool", &ceph.pool)?;
    for (path, name) in [("ceph.name", &ceph.name), ("ceph.group", &ceph.group)] {
        let most = limits::NAME_BYTES_MAX;
        let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
        if !(1..=most).contains(&name.len()) || !name.bytes().all(is_valid) {
            return fail(
                path,
                format!("must be 1 to {most} letters, digits, `.`, `-` and `_`"),
            );
        }
    }
    if !(1..=limits::GATEWAYS_MAX).contains(&ceph.number) {
        return fail(
            "ceph.number",
            format!("must be 1 to {}", limits::GATEWAYS_MAX),
        );
    }
    for (path, name) in [
        ("ceph.key", ceph.key.as_ref()),
        ("ceph.secret", Some(&ceph.secret)),
    ] {
        if name.is_some_and(|name| !secret_exists(name)) {
            return fail(path, "the secret is missing from the secrets store");
        }
    }
    no_more(
        "ceph.addresses",
        ceph.addresses.len(),
        limits::GATEWAY_ADDRESSES_MAX,
    )?;
    for (n, address) in ceph.addresses.iter().enumerate() {
        let path = format!("ceph.addresses[{n}]");
        check_peer(&path, *address)?;
        if ceph.addresses[..n].contains(address) {
            return fail(path, format!("{address} is listed twice"));
        }
    }
    Ok(())
}

/// Returns the names of the RBD devices.
fn check_devices(config: &Config) -> Result<HashSet<&str>, ConfigError> {
    let mut images = HashMap::new();
    for (n, device) in config.devices.iter().enumerate() {
        let Backing::Rbd {
            pool,
            image,
            id,
            size,
            ..
        } = &device.backing
        else {
            continue;
        };
        let at = |field: &str| format!("device[{n}].{field}");
        if config.ceph.is_none() {
            fail(at("kind"), NOT_CONFIGURED)?;
        }
        check_ceph_name(&at("pool"), pool)?;
        check_ceph_name(&at("image"), image)?;
        id.iter()
            .try_for_each(|id| check_ceph_name(&at("id"), id))?;
        if *size > limits::RBD_BYTES_MAX {
            let most = limits::RBD_BYTES_MAX >> 40;
            fail(
                at("size"),
                format!("{size} bytes: must be at most {most} TiB"),
            )?;
        }
        if device.cache != CacheMode::None {
            fail(
                at("cache"),
                "an RBD device supports only cache mode `none`, because another gateway must be able to take over at any time",
            )?;
        }
        if let Some(twin) = images.insert((pool, image), device.name.as_str()) {
            fail(
                at("image"),
                format!("RBD image {pool}/{image} is already used by device `{twin}`"),
            )?;
        }
        let most = limits::RBD_DEVICES_MAX;
        if images.len() > most {
            fail(
                at("kind"),
                format!("a gateway group can have at most {most} RBD devices"),
            )?;
        }
    }
    Ok(images.into_values().collect())
}

fn check_shared(n: usize, target: &Target, config: &Config) -> Result<(), ConfigError> {
    if config.ceph.is_none() {
        return fail(format!("target[{n}].shared"), NOT_CONFIGURED);
    }
    if target.explicit_alua || !target.groups.is_empty() {
        let field = if target.explicit_alua {
            "explicit_alua"
        } else {
            "group"
        };
        return fail(
            format!("target[{n}].{field}"),
            "a shared target cannot have ALUA settings, because its path states follow the owner of each LUN. Use `sanctum gateway move` to choose the owner",
        );
    }
    let step = limits::GATEWAY_TAG_STEP;
    for (index, portal) in config.portals.iter().enumerate() {
        if portal.group >= step && target.answers_on(&portal.name) {
            return fail(
                format!("portal[{index}].group"),
                format!(
                    "must be below {step}, because the portal serves the shared target {}",
                    target.name
                ),
            );
        }
    }
    Ok(())
}
