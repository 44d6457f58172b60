//! Adds devices to a running QEMU and removes them. Each function can be repeated after an interruption.

use cluster::machine::{Bus, Card, DiskLimits, Drive, Machine};
use qmp::command::{CloseTray, Node, QueryNodes};
use qmp::device::{
    AddDevice, AddNetdev, DeleteNetdev, DeleteNode, ListObject, SetLink, Throttle, Unplug,
};
use qmp::job::AddNode;

use crate::disk_path::delete_unused_children;
use crate::setup::devices::{disk_node, drive_device, netdev_id, nic_device, nic_id};
use crate::setup::{IO_THREAD, drive_id, node_name};
use crate::{Monitor, MonitorError, Served, nic, tray};

/// A hot-pluggable device, by its number.
#[derive(Clone, Copy, Debug)]
pub enum Device {
    /// A virtio disk.
    Disk(u8),
    /// A NIC.
    Nic(u8),
}

/// Treats a refusal as success, for a command whose object may be gone.
pub(crate) fn ignore_refusal<T>(result: Result<T, MonitorError>) -> Result<(), MonitorError> {
    match result {
        Ok(_) | Err(MonitorError::Refused { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

/// The block nodes of a drive: one, or two during a move. The node of a moved disk has a suffix.
pub(crate) async fn nodes_of(monitor: &mut Monitor, number: u8) -> Result<Vec<Node>, MonitorError> {
    let mut nodes = monitor.ask(&QueryNodes { flat: true }).await?;
    nodes.retain(|node| is_node_of(node, number));
    Ok(nodes)
}

pub(crate) fn is_node_of(node: &Node, number: u8) -> bool {
    node.node_name.split('-').next() == Some(&node_name(number))
}

impl Device {
    fn id(self) -> String {
        match self {
            Self::Disk(number) => drive_id(number),
            Self::Nic(number) => nic_id(number),
        }
    }

    /// Whether QEMU has the device.
    #[boxed::future]
    pub async fn is_present(self, monitor: &mut Monitor) -> Result<bool, MonitorError> {
        let devices = monitor
            .ask(&ListObject {
                path: "/machine/peripheral",
            })
            .await?;
        Ok(devices.iter().any(|device| device.name == self.id()))
    }

    /// Asks the guest to release the device. QEMU refuses while an earlier request is pending.
    #[boxed::future]
    pub async fn request_unplug(self, monitor: &mut Monitor) -> Result<(), MonitorError> {
        ignore_refusal(monitor.ask(&Unplug { id: self.id() }).await)
    }

    /// Closes the disk or tap interface of a device that no longer uses it.
    #[boxed::future]
    pub async fn delete_backend(self, monitor: &mut Monitor) -> Result<(), MonitorError> {
        match self {
            Self::Nic(number) => ignore_refusal(
                monitor
                    .ask(&DeleteNetdev {
                        id: netdev_id(number),
                    })
                    .await,
            ),
            Self::Disk(number) => {
                for Node { node_name, .. } in nodes_of(monitor, number).await? {
                    monitor.ask(&DeleteNode { node_name }).await?;
                }
                delete_unused_children(monitor).await
            }
        }
    }
}

/// Adds a virtio disk.
#[boxed::future]
pub async fn add_disk(
    monitor: &mut Monitor,
    machine: &Machine,
    number: u8,
    disk: &Served,
) -> Result<(), MonitorError> {
    if !Device::Disk(number).is_present(monitor).await? {
        Device::Disk(number).delete_backend(monitor).await?;
        monitor
            .ask(&AddNode(disk_node(&node_name(number), Bus::Virtio, disk)))
            .await?;
        let objects = monitor.ask(&ListObject { path: "/objects" }).await?;
        let io_thread = objects.iter().any(|object| object.name == IO_THREAD);
        let device = drive_device(machine, number, Bus::Virtio, true, io_thread);
        monitor.ask(&AddDevice(device)).await?;
    }
    Ok(())
}

/// Adds a NIC on an existing tap interface.
#[boxed::future]
pub async fn add_nic(
    monitor: &mut Monitor,
    machine: &Machine,
    card: &Card,
    tap: &str,
) -> Result<(), MonitorError> {
    if !Device::Nic(card.number).is_present(monitor).await? {
        Device::Nic(card.number).delete_backend(monitor).await?;
        let netdev = |vhost_net| AddNetdev(nic::netdev(machine, card, tap, vhost_net));
        let has_vhost_net = nic::vhost_net_groups().is_some();
        match monitor.ask(&netdev(has_vhost_net)).await {
            // This QEMU may have started without access to the device.
            Err(MonitorError::Refused { .. }) if has_vhost_net => {
                monitor.ask(&netdev(false)).await?
            }
            added => added?,
        };
        monitor.ask(&AddDevice(nic_device(machine, card))).await?;
    }
    set_link(monitor, card).await
}

/// Shows the guest whether a NIC is connected. The guest may have ejected the NIC.
#[boxed::future]
pub async fn set_link(monitor: &mut Monitor, card: &Card) -> Result<(), MonitorError> {
    let (name, up) = (nic_id(card.number), !card.disconnected);
    ignore_refusal(monitor.ask(&SetLink { name, up }).await)
}

/// Sets the I/O limits of a drive. They stay with the drive when its disk moves, but a migration does not carry them.
#[boxed::future]
pub async fn throttle(
    monitor: &mut Monitor,
    drive: &Drive,
    limits: DiskLimits,
) -> Result<(), MonitorError> {
    // The guest may have ejected the disk.
    if Device::Disk(drive.number).is_present(monitor).await? {
        let child = if drive.bus == Bus::Virtio {
            "/virtio-backend"
        } else {
            ""
        };
        let id = format!("/machine/peripheral/{}{child}", drive_id(drive.number));
        let arguments = serde_json::json!({"id": id, "iops": limits.iops, "iops_rd": 0, "iops_wr": 0,
            "bps": limits.bandwidth, "bps_rd": 0, "bps_wr": 0});
        monitor.ask(&Throttle(arguments)).await?;
    }
    Ok(())
}

/// Replaces or removes the disc of a CD-ROM drive.
#[boxed::future]
pub async fn set_disc(
    monitor: &mut Monitor,
    number: u8,
    disc: Option<&Served>,
) -> Result<(), MonitorError> {
    tray::eject(monitor, number).await?;
    Device::Disk(number).delete_backend(monitor).await?;
    if let Some(disc) = disc {
        monitor
            .ask(&AddNode(disk_node(&node_name(number), Bus::Optical, disc)))
            .await?;
        // The guest may have closed the tray meanwhile.
        tray::eject(monitor, number).await?;
        monitor
            .ask(&qmp::command::Insert {
                id: drive_id(number),
                node_name: node_name(number),
            })
            .await?;
    }
    monitor
        .ask(&CloseTray {
            id: drive_id(number),
        })
        .await
        .map(drop)
}
