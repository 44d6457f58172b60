//! The host's side of a NIC: its queues, and vhost-net, which moves its packets in the kernel.

use std::fs::File;
use std::path::Path;

use cluster::machine::{Card, MULTI_QUEUE, Machine};
use serde_json::{Value, json};

use crate::limits;
use crate::setup::devices::netdev_id;

const VHOST_NET: &str = "/dev/vhost-net";

/// The groups that QEMU needs for vhost-net. `None` if this host has none, or only root may use it.
#[must_use]
pub fn vhost_net_groups() -> Option<Vec<u32>> {
    // The device node can exist without its module. Opening it loads the module.
    File::open(VHOST_NET).ok()?;
    crate::user::groups_for(Path::new(VHOST_NET))
}

/// Whether a NIC has only the features that every host offers both with and without vhost-net, so that it can migrate
/// between them.
pub(crate) fn can_use_vhost_net(machine: &Machine, card: &Card) -> bool {
    card.model.is_virtio() && machine.hardware >= Some(MULTI_QUEUE)
}

/// The queue pairs of a NIC. The guest sees them, so they do not depend on the host.
#[must_use]
pub fn queues(machine: &Machine, card: &Card) -> u16 {
    match can_use_vhost_net(machine, card) {
        true => machine.processors.min(limits::NIC_QUEUES_MAX),
        false => 1,
    }
}

/// The back end of a NIC. `vhost_net` says whether the host offers that.
pub(crate) fn netdev(machine: &Machine, card: &Card, tap: &str, vhost_net: bool) -> Value {
    json!({"type": "tap", "id": netdev_id(card.number), "ifname": tap, "script": "no", "downscript": "no",
           "queues": queues(machine, card), "vhost": vhost_net && can_use_vhost_net(machine, card)})
}
