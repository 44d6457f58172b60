//! Operations that the host agent performs.

use serde_json::Value;

use super::{Delete, Operation, Post, action, get, operations};
use crate::host_setup::{HostMounts, HostNetwork, LinkChange, NewMount, RunDoctor};
use crate::task::Task;

operations! {
    /// Show the network configuration of this host
    host_network() -> HostNetwork = get("/host/network");
    /// Change the network of this host; the change is undone unless it is confirmed within 60 seconds
    change_host_network() body(LinkChange) -> HostNetwork = action(Post, "/host/network/changes");
    /// Confirm a network change
    confirm_host_network(id: u64) -> HostNetwork = action(Post, "/host/network/changes/{id}/confirm");
    /// Undo an unconfirmed network change
    undo_host_network(id: u64) -> HostNetwork = action(Delete, "/host/network/changes/{id}");
    /// List the disks and shares that are mounted for the SAN, and the unused disks
    host_mounts() -> HostMounts = get("/host/mounts");
    /// Format a disk, or connect to a share, and mount it for the SAN
    add_host_mount() body(NewMount) -> Task = action(Post, "/host/mounts");
    /// Unmount a disk or share; its data is kept
    remove_host_mount(name: &str) -> () = action(Delete, "/host/mounts/{name}");
    /// Check this host; the response is that of `sanctum doctor --fix --json`
    run_doctor() body(RunDoctor) -> Value = action(Post, "/host/doctor");
}
