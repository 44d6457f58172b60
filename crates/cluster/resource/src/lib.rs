//! What a role is made of, on one host: started, watched, stopped.
//!
//! The cluster decides what runs where, in which order, and what happens after a failure
//! (`cluster::Agent`). This crate carries that out, and has no policy.
//!
//! | type | what |
//! |---|---|
//! | [`Host`] | this host: start, stop, kill, look |
//! | [`Orders`] | a resource, and all that is needed to start it |
//! | [`Trouble`] | what failed, what to do, and whether another try here makes sense |
//! | [`Confirm`] | how the cluster is asked once more before a disk is used |
//!
//! # Rules
//!
//! - **Everything that was begun can be ended.** It is noted before it is begun, so a call may fail or be
//!   dropped at any moment, and the service may be killed: `stop` and `kill` need the place alone, and do not
//!   mind where there is nothing.
//! - **What runs goes on without the service.** The next one finds the notes ([`Host::found`]), and watches
//!   the same processes. Only addresses need it: they end by themselves when nobody renews them.
//! - **Only what is ours is ended**: addresses with our mark, mounts of the device that was noted, processes
//!   that came from those that were started here. The exception is a file system that is taken away by force,
//!   with everybody who uses it.
//! - **What runs as root is root's**: programs, and each folder on the way to them. QEMU does not run as root: each machine's
//!   has a user of its own, and that user a directory, and of the node's network what QEMU needs.
//! - Every program that is run for its answer has a bound on its time and its words, and is killed past it with
//!   all that it has started.
//!
//! # Kinds
//!
//! | kind | start | killed |
//! |---|---|---|
//! | address | asks who has it, sets it under a lease, announces it | taken away |
//! | disk | `attach`: reserved, confirmed by the cluster, then a device | cut: all I/O fails |
//! | disk whose reservations a guest keeps | what QEMU needs to log in is noted | forgotten |
//! | file system | checked (ext4) and mounted | users killed, unmounted; its disk cut if need be |
//! | program | left to itself in a control group | the whole group |
//! | virtual machine | QEMU in a control group and as a user of its own, its disks over sockets | the whole group |
//! | agent | OCF: `start`, then `monitor` | its group, then `stop` |
//! | unit | `systemctl` | all its processes |
//! | share | a Samba server for the role, at its addresses alone | the server's group |
//! | name | `nsupdate` | stays |
//!
//! # What can fail between two steps
//!
//! - Killed between a note and what it is about: the note is of something that is not there, a look says so, and
//!   ending it does nothing.
//! - Killed between the start of a program and the note of its number: it is in its control group, counts as not
//!   running, and is ended before the next start.
//! - Frozen while an address is renewed: the kernel has ended it, the lease is too old to set it, and the first
//!   renewal after that tells it as ended.

#![forbid(unsafe_code)]

mod address;
mod agent;
mod capacity;
mod disk;
mod dns;
mod ended;
mod family;
mod freeze;
mod growth;
mod guests;
mod host;
mod inspect;
mod kinds;
pub mod limits;
mod log;
mod machine;
mod mount;
mod moves;
mod orders;
mod passed;
mod pool_server;
mod program;
mod records;
mod share;
mod stall;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod tool;
mod trouble;
mod trusted;
mod unit;
mod until;
mod usage;
mod wall;

pub use cluster::Place;
pub use disk::{Attached, disk_size};
pub use host::{Host, HostError, Options};
pub use machine::is_guest_tap;
pub use moves::Sent;
pub use orders::{Confirm, DiskOrders, Orders, Secret};
/// Words that moves of virtual machines are told in.
pub use qmp;
pub use trouble::Trouble;
pub use unit::is_host_stopping;
pub use usage::VmUsage;
pub use vm::console::Connector;
