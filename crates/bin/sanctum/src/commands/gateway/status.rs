//! `sanctum gateway status`

use api::config::AccessState;
use api::gateway::{GatewayInfo, OwnerInfo};

use crate::cli::Context;
use crate::failure::Failure;
use crate::output;

pub(super) async fn show(context: &Context) -> Result<(), Failure> {
    let group = context.client.gateways().await?;
    let connected = || {
        format!(
            "connected ({:.1} ms)",
            group.ceph_latency_us as f64 / 1000.0
        )
    };
    let mut parts = vec![output::block(vec![
        ("group", group.group.clone()),
        ("this gateway", group.name.clone()),
        ("ceph", group.ceph_error.clone().unwrap_or_else(connected)),
    ])];
    if !group.gateways.is_empty() {
        let header = ["gateway", "state", "luns", "sessions", "portals", "version"];
        parts.push(output::table(
            &header,
            group.gateways.iter().map(gateway_row).collect(),
        ));
    }
    if !group.luns.is_empty() {
        let header = ["device", "owner", "preferred", "local path", "error"];
        parts.push(output::table(
            &header,
            group.luns.iter().map(lun_row).collect(),
        ));
    }
    context.output.done(&group, parts.join("\n").trim_end())
}

fn gateway_row(gateway: &GatewayInfo) -> Vec<String> {
    let state = match (gateway.up, gateway.linked) {
        (true, true) => "up",
        (true, false) => "up, no peer link",
        (false, _) => "down",
    };
    let drained = if gateway.drained { ", drained" } else { "" };
    vec![
        gateway.name.clone(),
        format!("{state}{drained}"),
        gateway.luns.to_string(),
        gateway.sessions.to_string(),
        Vec::from_iter(gateway.portals.iter().map(ToString::to_string)).join(", "),
        gateway.version.clone(),
    ]
}

fn lun_row(lun: &OwnerInfo) -> Vec<String> {
    let path = match lun.path {
        AccessState::ActiveOptimized => "active/optimized",
        AccessState::ActiveNonOptimized => "active/non-optimized",
        AccessState::Standby => "standby",
        AccessState::Unavailable => "unavailable",
        AccessState::Offline => "offline",
        AccessState::Transitioning => "transitioning",
    };
    vec![
        lun.device.clone(),
        lun.owner.clone().unwrap_or_default(),
        lun.preferred.clone().unwrap_or_default(),
        path.to_owned(),
        lun.error.clone().unwrap_or_default(),
    ]
}
