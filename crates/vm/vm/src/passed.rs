//! Disks that QEMU logs in to itself, by a session of its own: the guest keeps reservations on them.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use cluster::machine::{Bus, Machine};
use serde::{Deserialize, Serialize};
use serde_json::json;

/// Such a disk.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Passed {
    /// The target's portal, or the address of the disk's relay.
    pub portal: SocketAddr,
    /// TargetName.
    pub target: String,
    /// The LUN's number.
    pub lun: u16,
    /// InitiatorName.
    pub initiator: String,
    /// CHAP_N, where the target asks for it. The secret is in the file that [`secret_file`] names.
    #[serde(default)]
    pub user: Option<String>,
}

/// The file in QEMU's directory that has the secret for a disk.
#[must_use]
pub fn secret_file(number: u8) -> String {
    format!("disk{number}.secret")
}

/// QEMU's initiator sends its `lun` unchanged as the first two bytes of the LUN field. From 256 on, these need the
/// flat addressing method.
pub(crate) const fn lun_field(number: u16) -> u16 {
    if number < 256 {
        number
    } else {
        0x4000 | number
    }
}

/// What QEMU is told of them. Each has a controller of its own, in the place that any disk with its number has.
pub(crate) fn arguments(
    machine: &Machine,
    disks: &BTreeMap<u8, Passed>,
    place: impl Fn(u8) -> String,
) -> Vec<(&'static str, String)> {
    let mut all = Vec::new();
    for (number, disk) in disks {
        let (node, controller) = (format!("disk{number}"), format!("controller{number}"));
        let mut file = json!({"driver": "iscsi", "node-name": node, "transport": "tcp", "portal": disk.portal.to_string(),
                              "target": disk.target, "lun": lun_field(disk.lun), "initiator-name": disk.initiator,
                              "cache": {"direct": true, "no-flush": false}});
        if let Some(user) = &disk.user {
            let id = format!("secret{number}");
            let secret = json!({"qom-type": "secret", "id": id, "file": secret_file(*number)});
            all.push(("-object", secret.to_string()));
            file["user"] = user.as_str().into();
            file["password-secret"] = id.into();
        }
        all.push(("-blockdev", file.to_string()));
        let bus = json!({"driver": "virtio-scsi-pci", "id": controller, "addr": place(*number)});
        all.push(("-device", bus.to_string()));
        // Its guest hears of errors, for one of them is that its peers have fenced it. A SAN that is away is none: QEMU logs
        // in again for as long as it takes.
        let device = json!({"driver": "scsi-block", "id": format!("drive{number}"), "bus": format!("{controller}.0"),
                            "scsi-id": 0, "lun": 0, "drive": node, "werror": "report", "rerror": "report",
                            "bootindex": machine.boot_index(*number, Bus::Virtio)});
        all.push(("-device", device.to_string()));
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn high_lun_numbers_use_flat_addressing() {
        assert_eq!(
            [0, 255, 256, 16383].map(lun_field),
            [0, 255, 0x4100, 0x7fff]
        );
    }
}
