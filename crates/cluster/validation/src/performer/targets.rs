//! Targets and their units, as this host sees them.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use futures_util::future::join_all;
use initiator::{Chap, Discovery, Initiator, Isid, Login, LunFound, Portal};

use super::Trouble;
use crate::limits;
use crate::request::{Account, PortalSeen, Source, TargetSeen, UnitSeen};

fn chap(account: &Account) -> Chap {
    let mutual = account.mutual.as_ref();
    Chap {
        user: account.user.clone(),
        secret: account.secret.for_login(),
        algorithms: Vec::new(),
        mutual: mutual.map(|(name, secret)| (name.clone(), secret.for_login())),
    }
}

pub(super) fn login(
    initiator_name: &str,
    target: &str,
    portals: &[SocketAddr],
    isid: Isid,
    account: Option<&Account>,
) -> Login {
    let portals = portals.iter().take(limits::PORTALS_MAX);
    let portals = portals.map(|portal| Portal::from(*portal)).collect();
    Login {
        chap: account.map(chap),
        ..Login::new(initiator_name, target, portals, isid)
    }
}

/// Asks a portal for targets, and each portal of these for its units.
pub(super) async fn look(
    initiator: &Initiator,
    name: &str,
    source: &Source,
) -> Result<Vec<TargetSeen>, Trouble> {
    let account = source.account.as_ref();
    let mut discovery = Discovery {
        portal: source.portal,
        initiator_name: name.to_owned(),
        isid: Isid::from_seed(b"validation"),
        chap: account.map(chap),
    };
    let mut found = initiator.discover(&discovery).await;
    // Many arrays know a target's account only for that target, and need none for discovery.
    if found.is_err()
        && discovery
            .chap
            .take()
            .is_some_and(|chap| chap.mutual.is_none())
    {
        found = initiator.discover(&discovery).await.or(found);
    }
    let mut targets: BTreeMap<String, Vec<SocketAddr>> = BTreeMap::new();
    for target in found.map_err(Trouble::failed)? {
        let portals = target.portals.iter().map(|portal| portal.address);
        let known = targets.entry(target.target_name).or_default();
        known.extend(portals);
    }
    if let Some(wanted) = &source.target {
        targets.retain(|name, _| name.eq_ignore_ascii_case(wanted));
        if targets.is_empty() {
            let why = format!(
                "portal {} does not advertise target {wanted} to initiator {name}",
                source.portal
            );
            return Err(Trouble::Failed(why));
        }
    }
    let mut seen = Vec::new();
    for (target, mut portals) in targets.into_iter().take(limits::TARGETS_MAX) {
        portals.truncate(limits::PORTALS_MAX);
        let asked = portals.into_iter().map(|address| {
            // A session of its own for each portal: with one ISID they would end each other.
            let isid = Isid::from_seed(format!("validation {target} {address}").as_bytes());
            let login = login(name, &target, &[address], isid, account);
            async move {
                let units = initiator.report_luns(&login).await;
                let units = units.map(|units| wanted(units, source.lun));
                PortalSeen {
                    address,
                    units: units.map_err(|error| error.to_string()),
                }
            }
        });
        seen.push(TargetSeen {
            portals: mark_unavailable(join_all(asked).await),
            name: target,
        });
    }
    Ok(seen)
}

/// Marks a portal as failed if a LUN is ready only through other portals, as on a gateway that is cut off.
fn mark_unavailable(mut portals: Vec<PortalSeen>) -> Vec<PortalSeen> {
    let units = portals
        .iter()
        .flat_map(|portal| portal.units.iter().flatten());
    let ready: Vec<String> = units
        .filter(|unit| unit.size > 0)
        .map(|unit| unit.identity.clone())
        .collect();
    for portal in &mut portals {
        let mut units = portal.units.iter().flatten();
        if let Some(unit) = units.find(|unit| unit.size == 0 && ready.contains(&unit.identity)) {
            portal.units = Err(format!("LUN {} is not ready through this portal", unit.lun));
        }
    }
    portals
}

fn wanted(units: Vec<LunFound>, lun: Option<u16>) -> Vec<UnitSeen> {
    let units = units.into_iter().filter_map(unit);
    let units = units.filter(|unit| lun.is_none_or(|lun| lun == unit.lun));
    units.take(limits::UNITS_MAX).collect()
}

/// A unit of a form that can be attached.
fn unit(found: LunFound) -> Option<UnitSeen> {
    let (size, block) = found.size.unwrap_or_default();
    Some(UnitSeen {
        lun: found.number?,
        identity: found.identity,
        serial: found.serial,
        model: format!("{} {}", found.vendor.trim(), found.product.trim()),
        device_type: found.device_type,
        size,
        block,
    })
}
