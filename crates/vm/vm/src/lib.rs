//! Virtual machines of a node: QEMU as it is started, asked and moved.
//!
//! What a machine is to have stands in its [definition](cluster::machine), which the cluster keeps; its disks are served
//! by our own initiator (over [NBD or vhost-user](disk_path)), so that fencing is ours and the guest sees a pause where a path or a SAN is
//! gone for a while. This crate turns a definition into arguments ([`setup`]), talks to the QEMU that was started with them
//! ([`monitor`]) and to what runs in its guest ([`agent`]), and has two of them hand a running guest over ([`moves`]). What a
//! host can give to machines is found out, too ([`capacity`]). QEMU is confined by an unprivileged [`user`] and by [`firewall`]
//! rules. The `resource` crate starts the process and keeps the records.
//!
//! # Who starts and who ends
//!
//! QEMU is started standing still, and runs when it is told. It outlives this service: whoever finds its directory again
//! connects to its monitor and asks what it does. At most one of several QEMUs of a machine is told to run, and only by
//! who holds its disks.
//!
//! # What it costs
//!
//! Nothing while a guest runs. A move is asked for its progress ten times a second.

#![forbid(unsafe_code)]

pub mod agent;
pub mod capacity;
pub mod console;
mod disk;
pub mod disk_path;
pub mod firewall;
pub mod firmware;
pub mod freeze;
pub mod growth;
pub mod guest;
pub mod hotplug;
pub mod iscsi_relay;
pub mod limits;
pub mod login;
pub mod memory;
pub mod mirror;
pub mod monitor;
pub mod moves;
pub mod nic;
pub mod owner;
pub mod passed;
pub mod post_copy;
pub mod queue;
pub mod setup;
mod slots;
pub mod tpm;
pub mod tray;
pub mod trial;
pub mod user;

pub use agent::{Agent, AgentError};
pub use monitor::{Monitor, MonitorError};
pub use passed::Passed;
pub use setup::{Accelerator, Served, Setup, Uefi};
