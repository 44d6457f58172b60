//! The path between a virtio disk and its attach process: NBD, or the faster vhost-user.
//!
//! Every disk starts on NBD. [`use_vhost_user`] and [`use_nbd`] replace the child of its `raw` node while the guest
//! runs. The state is in QEMU, so each step can be repeated, and a switch that fails leaves the disk as it was.

use std::fs::{File, Permissions};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{PermissionsExt, fchown};
use std::path::Path;
use std::process::Stdio;

use cluster::guest::{DiskPath, Transport};
use cluster::machine::{Bus, Drive, Machine};
use qmp::command::{Node, QueryNodes, Resize};
use qmp::device::{DeleteNode, ListObject, QueryDrives, Reopen, SetIoThread};
use qmp::job::AddNode;
use rustix::fs::{MemfdFlags, SealFlags, fcntl_add_seals, memfd_create};
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::time::timeout;

use crate::disk::{BLOCK, Disk};
use crate::hotplug::{ignore_refusal, is_node_of, nodes_of};
use crate::setup::devices::raw_node;
use crate::setup::{IO_THREAD, nbd};
use crate::user::User;
use crate::{Monitor, MonitorError, Served, limits};

/// QEMU's name for the block driver of libblkio.
const DRIVER: &str = "virtio-blk-vhost-user";

/// The name of the empty node of [`leave_io_thread`].
const BARRIER: &str = "barrier";

/// The first QEMU release that gets an I/O thread. With one, QEMU 7.2 can abort when it stops a guest that has requests
/// in flight.
const IO_THREAD_SINCE: u32 = 9;

/// What a VM starts with to make its disks faster.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub enum Speedup {
    /// QEMU's main loop runs the requests.
    #[default]
    None,
    /// An I/O thread runs the requests of all virtio disks.
    IoThread,
    /// In addition, the guest's memory is the shared file at [`crate::setup::MEMORY_FD`], which vhost-user needs.
    SharedMemory,
}

impl Speedup {
    /// Asks QEMU what it supports. A VM without virtio disks gets the same, because it may get one later.
    #[boxed::future]
    pub async fn find(qemu: &Path, machine: &Machine) -> Self {
        let run = async |arguments: &[&str]| {
            let mut command = Command::new(qemu);
            command
                .args(arguments)
                .stdin(Stdio::null())
                .kill_on_drop(true);
            let output = timeout(limits::ANSWER_TIME, command.output())
                .await
                .ok()?
                .ok()?;
            Some(String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
        };
        let version = run(&["-version"]).await.unwrap_or_default();
        let major = version
            .split_once("version ")
            .and_then(|(_, rest)| rest.split('.').next()?.parse().ok());
        if major < Some(IO_THREAD_SINCE) {
            return Self::None;
        }
        // Only a QEMU that has loaded the driver tries to connect.
        let node = json!({"driver": DRIVER, "node-name": "probe", "path": "/dev/null", "cache": {"direct": true}}).to_string();
        let probe = [
            "-machine",
            "none",
            "-nodefaults",
            "-no-user-config",
            "-display",
            "none",
            "-blockdev",
            &node,
        ];
        match !machine.private_memory
            && run(&probe)
                .await
                .is_some_and(|output| output.contains("blkio_connect"))
        {
            true => Self::SharedMemory,
            false => Self::IoThread,
        }
    }
}

/// Creates the shared memory of a guest. QEMU's limit on file sizes would keep it from doing so itself.
///
/// # Errors
/// The kernel refuses.
pub fn create_memory(machine: &Machine, user: User) -> io::Result<OwnedFd> {
    let flags = MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING;
    let file = File::from(memfd_create(export::vhost_user::GUEST_MEMORY, flags)?);
    file.set_len(u64::from(machine.memory) << 20)?;
    fcntl_add_seals(&file, SealFlags::GROW | SealFlags::SHRINK | SealFlags::SEAL)?;
    fchown(&file, None, Some(user.id()))?;
    file.set_permissions(Permissions::from_mode(0o660))?;
    Ok(file.into())
}

async fn has_shared_memory(monitor: &mut Monitor) -> Result<bool, MonitorError> {
    let objects = monitor.ask(&ListObject { path: "/objects" }).await?;
    Ok(objects
        .iter()
        .any(|object| object.r#type == "child<memory-backend-file>"))
}

/// The drive's node, unless a disk move has added a second one.
fn only_node<'a>(nodes: &'a [Node], drive: &Drive) -> Option<&'a Node> {
    let mut own = nodes.iter().filter(|node| is_node_of(node, drive.number));
    own.next().filter(|_| own.next().is_none())
}

/// The virtio disks that can switch to vhost-user, each with the name of its node. `export` gives the NBD export of a
/// disk resource.
///
/// A node counts only if it uses that export now. At the end of a disk move, the definition still names the old disk.
///
/// # Errors
/// QEMU does not answer.
pub async fn switchable<'a>(
    monitor: &mut Monitor,
    machine: &'a Machine,
    export: impl Fn(&str) -> String,
) -> Result<Vec<(&'a Drive, String)>, MonitorError> {
    if !has_shared_memory(monitor).await? {
        return Ok(Vec::new());
    }
    let nodes = monitor.ask(&QueryNodes { flat: true }).await?;
    let drives = machine
        .drives
        .iter()
        .filter(|drive| drive.bus == Bus::Virtio);
    let drives = drives.filter_map(|drive| {
        let node = only_node(&nodes, drive)?;
        let url = format!("nbd+unix:///{}?", export(&drive.on));
        node.file
            .starts_with(&url)
            .then(|| (drive, node.node_name.clone()))
    });
    Ok(drives.collect())
}

/// Whether a disk completes a read in time. A switch waits for the disk's requests, and blocks QEMU meanwhile.
#[boxed::future]
pub async fn responds(socket: &Path, export: &str) -> bool {
    let read = async { Disk::connect(socket, export).await?.read(BLOCK).await };
    matches!(timeout(limits::SWITCH_READ_TIME, read).await, Ok(Ok(_)))
}

/// Connects a node from [`switchable`] to the vhost-user socket of its attach process.
///
/// # Errors
/// The disk stays on NBD.
#[boxed::future]
pub async fn use_vhost_user(
    monitor: &mut Monitor,
    node: &str,
    socket: &str,
) -> Result<(), MonitorError> {
    switch(
        monitor,
        node,
        json!({"driver": DRIVER, "path": socket}),
        "vhost",
    )
    .await
}

/// Whether a drive uses vhost-user, which it never does during a disk move.
///
/// # Errors
/// QEMU does not answer.
#[boxed::future]
pub async fn is_on_vhost_user(monitor: &mut Monitor, drive: &Drive) -> Result<bool, MonitorError> {
    let nodes = nodes_of(monitor, drive.number).await?;
    Ok(only_node(&nodes, drive).is_some_and(|node| node.file.contains(DRIVER)))
}

/// Whether a request of this drive has paused the guest, for another reason than a lack of space.
///
/// # Errors
/// QEMU does not answer.
#[boxed::future]
pub async fn has_failed(monitor: &mut Monitor, number: u8) -> Result<bool, MonitorError> {
    let drives = monitor.ask(&QueryDrives {}).await?.into_iter();
    Ok(drives
        .filter(|drive| drive.io_status == "failed")
        .filter_map(|drive| drive.inserted)
        .any(|node| is_node_of(&node, number)))
}

/// Returns a drive to NBD. A mirror needs that, because only NBD reports which blocks are allocated.
///
/// # Errors
/// The disk stays on vhost-user.
#[boxed::future]
pub async fn use_nbd(monitor: &mut Monitor, number: u8, disk: &Served) -> Result<(), MonitorError> {
    for node in nodes_of(monitor, number).await? {
        if node.file.contains(DRIVER) {
            switch(monitor, &node.node_name, nbd(disk), "nbd").await?;
        }
    }
    Ok(())
}

async fn switch(
    monitor: &mut Monitor,
    node: &str,
    mut child: Value,
    kind: &str,
) -> Result<(), MonitorError> {
    // An interrupted switch may have left a child of this name, with a connection to another disk.
    delete_unused_children(monitor).await?;
    let name = format!("{kind}.{node}");
    child["node-name"] = name.as_str().into();
    child["discard"] = "unmap".into();
    child["cache"] = json!({"direct": true, "no-flush": false});
    monitor.ask(&AddNode(child)).await?;
    let options = [raw_node(node, Bus::Virtio, &name.into())];
    let switched = monitor.ask(&Reopen { options }).await;
    if !matches!(switched, Err(MonitorError::Silent { .. })) {
        delete_unused_children(monitor).await?;
    }
    switched.map(drop)
}

/// Closes the children of earlier switches that their disks no longer use.
pub(crate) async fn delete_unused_children(monitor: &mut Monitor) -> Result<(), MonitorError> {
    let nodes = monitor.ask(&QueryNodes { flat: true }).await?;
    for child in &nodes {
        let Some((kind @ ("vhost" | "nbd"), name)) = child.node_name.split_once('.') else {
            continue;
        };
        let parent = nodes.iter().find(|node| node.node_name == name);
        if parent.is_some_and(|parent| parent.file.contains(DRIVER) == (kind == "vhost")) {
            continue;
        }
        let node_name = child.node_name.clone();
        if kind == "vhost" {
            leave_io_thread(monitor, &node_name).await?;
        }
        monitor.ask(&DeleteNode { node_name }).await?;
    }
    Ok(())
}

/// Moves an unused node to the main loop, and waits until the I/O thread has left the node's handler. QEMU 10 aborts if
/// it deletes a libblkio node before that.
async fn leave_io_thread(monitor: &mut Monitor, node: &str) -> Result<(), MonitorError> {
    let set = |node: &str, thread: Option<&str>| SetIoThread {
        node_name: node.to_owned(),
        iothread: thread.map(str::to_owned),
    };
    monitor.ask(&set(node, None)).await?;
    // Unlike other commands, a resize runs in its node's thread, even if it fails. An interrupted call may have left the node.
    let (node_name, size) = (BARRIER.to_owned(), 0);
    let barrier = json!({"driver": "null-co", "node-name": BARRIER});
    ignore_refusal(monitor.ask(&AddNode(barrier)).await)?;
    monitor.ask(&set(BARRIER, Some(IO_THREAD))).await?;
    ignore_refusal(monitor.ask(&Resize { node_name, size }).await)?;
    let node_name = BARRIER.to_owned();
    monitor.ask(&DeleteNode { node_name }).await.map(drop)
}

/// The path of each disk, and the reason for it.
///
/// # Errors
/// QEMU does not answer.
#[boxed::future]
pub async fn describe(
    monitor: &mut Monitor,
    machine: &Machine,
) -> Result<Vec<DiskPath>, MonitorError> {
    let is_shared = has_shared_memory(monitor).await?;
    let nodes = monitor.ask(&QueryNodes { flat: true }).await?;
    let describe = |drive: &Drive| {
        let (transport, why) = match only_node(&nodes, drive) {
            _ if drive.reservations => (Transport::Iscsi, "the guest manages its reservations"),
            Some(node) if node.file.contains(DRIVER) => (Transport::VhostUser, "the fastest path"),
            _ if drive.bus != Bus::Virtio => (Transport::Nbd, "vhost-user needs a virtio disk"),
            _ if machine.private_memory => (Transport::Nbd, "the VM has private memory"),
            _ if !is_shared => (
                Transport::Nbd,
                "the VM started or arrived on this node without vhost-user, which needs qemu-block-extra of Debian 13 or later",
            ),
            None => (Transport::Nbd, "the disk is being moved or changed"),
            Some(_) => (
                Transport::Nbd,
                "the switch to vhost-user is pending while the guest is paused or arriving; check the role's log for errors",
            ),
        };
        DiskPath {
            disk: drive.number,
            transport,
            why: why.to_owned(),
        }
    };
    let disks = machine
        .drives
        .iter()
        .filter(|drive| drive.bus != Bus::Optical);
    Ok(disks.map(describe).collect())
}
