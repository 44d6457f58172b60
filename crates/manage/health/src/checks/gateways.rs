//! Checks of the Ceph connection, the gateway group and the owners of its LUNs.

use std::collections::HashSet;
use std::time::Duration;

use api::health::HealthCheck;
use api::health::HealthStatus::{Critical, Warning};
use san_config::{AccessState, GatewayInfo, GroupInfo, OwnerInfo};

use crate::limits;
use crate::tracker::{Findings, Group};

/// Checks whose facts come from Ceph.
const FROM_CEPH: [&str; 5] = [
    "gateway-down",
    "gateway-drained",
    "gateway-unlinked",
    "gateway-settings",
    "lun-unavailable",
];

/// Returns the devices whose faults these checks explain.
pub(crate) fn check(group: &GroupInfo, findings: &mut Findings) -> HashSet<String> {
    findings.checks.extend(connection(group));
    if group.ceph_error.is_some() {
        findings.unknown.extend(FROM_CEPH.map(Group::name));
        return group.luns.iter().map(|lun| lun.device.clone()).collect();
    }
    findings
        .checks
        .extend(group.gateways.iter().filter_map(gateway));
    let inactive = group.luns.iter().filter(|lun| {
        !matches!(
            lun.path,
            AccessState::ActiveOptimized | AccessState::ActiveNonOptimized
        )
    });
    findings
        .checks
        .extend(inactive.clone().filter_map(|lun| unavailable(group, lun)));
    inactive.map(|lun| lun.device.clone()).collect()
}

fn connection(group: &GroupInfo) -> Option<HealthCheck> {
    let name = &group.name;
    if let Some(error) = &group.ceph_error {
        let message = format!("gateway {name} cannot use Ceph");
        let check = HealthCheck::new(Critical, "ceph-unreachable", name, message)
            .cause(error)
            .remedy("check `ceph status`, and run `sanctum doctor` on the gateway");
        return Some(check);
    }
    let latency = Duration::from_micros(group.ceph_latency_us);
    (latency >= limits::CEPH_SLOW).then(|| {
        let message = format!("Ceph responds slowly to gateway {name}");
        HealthCheck::new(Warning, "ceph-slow", name, message)
            .cause(format!("a heartbeat write took {} ms", latency.as_millis()))
            .remedy("check `ceph health detail` and the network to the OSDs")
    })
}

fn gateway(gateway: &GatewayInfo) -> Option<HealthCheck> {
    let name = &gateway.name;
    let check =
        |check, state| HealthCheck::new(Warning, check, name, format!("gateway {name} {state}"));
    let failing = if !gateway.up {
        check("gateway-down", "is down")
            .cause("its service is stopped, its host has failed, or it cannot reach Ceph")
            .remedy(format!(
                "start the gateway, or remove it with `sanctum gateway remove {name}` (`site remove` for a server of replicated storage)"
            ))
    } else if !gateway.linked {
        let addresses: Vec<_> = gateway.addresses.iter().map(ToString::to_string).collect();
        check("gateway-unlinked", "has no peer link to this gateway")
            .cause(format!(
                "it reaches Ceph, but does not answer on {}",
                addresses.join(", ")
            ))
            .remedy("check the network and the firewalls between the gateways")
    } else if gateway.drained {
        check("gateway-drained", "is drained")
            .cause("an administrator moved its LUNs to the other gateways")
            .remedy(format!(
                "after the maintenance, run `sanctum gateway resume {name}`"
            ))
    } else {
        return None;
    };
    Some(failing)
}

/// The check of a LUN without an active path, unless a missing link to its owner is the cause.
fn unavailable(group: &GroupInfo, lun: &OwnerInfo) -> Option<HealthCheck> {
    let mut gateways = group.gateways.iter();
    let owner = gateways.find(|gateway| gateway.up && lun.owner.as_ref() == Some(&gateway.name));
    let cause = match (owner, &lun.error) {
        (Some(owner), _) if !owner.linked => return None,
        (_, Some(error)) => error.clone(),
        (Some(owner), None) => format!("gateway {} has not finished the takeover", owner.name),
        (None, None) => "no running gateway owns the device".to_owned(),
    };
    let message = format!("no gateway serves device {}", lun.device);
    let check = HealthCheck::new(Critical, "lun-unavailable", &lun.device, message)
        .cause(cause)
        .remedy("check `sanctum gateway status` and `ceph status`; the gateways keep retrying");
    Some(check)
}
