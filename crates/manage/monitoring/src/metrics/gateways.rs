//! Metrics of the Ceph gateway group, as this gateway sees it.

use std::fmt;

use san_config::{GatewayInfo, GroupInfo};

use super::{Row, Writer, number};

pub(super) fn write(group: &GroupInfo, to: &mut Writer<'_>) -> fmt::Result {
    let one = |value| [(Vec::new(), value)];
    let up = one(f64::from(group.ceph_error.is_none()));
    to.gauge("ceph_up", "1 if this gateway can use Ceph", &up)?;
    let latency = one(number(group.ceph_latency_us) / 1e6);
    let help = "Duration of the last heartbeat write to Ceph";
    to.gauge("ceph_latency_seconds", help, &latency)?;
    let help = "LUNs that this gateway has taken over";
    to.counter("gateway_takeovers", help, &one(number(group.takeovers)))?;
    let forwarded = one(number(group.forwarded_commands));
    let help = "SCSI commands that this gateway has forwarded to their owner";
    to.counter("gateway_forwarded_commands", help, &forwarded)?;
    // Without Ceph, this gateway's view of the group is stale.
    if group.ceph_error.is_some() {
        return Ok(());
    }
    let rows = |value: fn(&GatewayInfo) -> bool| -> Vec<Row> {
        let row = |gateway: &GatewayInfo| {
            (
                vec![("gateway", gateway.name.clone())],
                f64::from(value(gateway)),
            )
        };
        group.gateways.iter().map(row).collect()
    };
    let help = "1 if the gateway is running and reaches Ceph";
    to.gauge("gateway_up", help, &rows(|gateway| gateway.up))?;
    let help = "1 if this gateway has a peer link to the gateway";
    to.gauge("gateway_linked", help, &rows(|gateway| gateway.linked))?;
    let help = "1 if the gateway is drained";
    to.gauge("gateway_drained", help, &rows(|gateway| gateway.drained))?;
    let owners = group.luns.iter().map(|lun| {
        let owner = lun.owner.clone().unwrap_or_default();
        let labels = vec![("device", lun.device.clone()), ("gateway", owner)];
        (labels, f64::from(lun.owner.is_some()))
    });
    let help = "1 for the gateway that owns the device; 0 if the device has no owner";
    to.gauge("device_owner", help, &owners.collect::<Vec<_>>())
}
