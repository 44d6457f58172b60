//! What a failover cluster agrees on: its database, its planner, and what a node does about it.
//!
//! Everything here is pure: no clock, no sockets, no files. Time and facts come in, commands and jobs
//! come out. So a simulator runs the same code as the service.
//!
//! # Key types
//!
//! | type | what |
//! |---|---|
//! | [`model`] | the words: nodes, networks, disks, roles with their resources, placements |
//! | [`State`] | the database: a state machine for `consensus`, changed by [`Command`]s alone |
//! | [`plan`] | the leader's decisions, from the state and what it [`Seen`] |
//! | [`Signs`], [`Ears`] | what the leader sees of a node, and whom it does not answer meanwhile |
//! | [`Agent`] | a node's part: what to start, look at and end, and what to report |
//! | [`voters`], [`step`] | whose votes count, and the next change towards that |
//! | [`Timing`] | every time, from one setting |
//! | [`room`] | what nodes can give to virtual machines, and why one cannot have a machine |
//! | [`key`] | reservation keys: cluster, node and epoch in 64 bits |
//! | [`events`] | what people are told, with stable numbers |
//!
//! # How a role gets from one node to another
//!
//! ```text
//! leader: node 1 is silent → Lose(1): its roles are nowhere ┐ one commit
//!                          → Place(role, node 2, epoch 8)   ┘
//! node 2: disk: tell the SAN epoch 8, register, preempt, reserve, ask again → file system → program
//!         address: wait for what node 1 may still hold → set → announce
//! node 1, back again: sees that it has no role → ends what is left → Clean
//! ```
//!
//! # Why it never runs twice
//!
//! - *On a disk*: an epoch is given once. The SAN and the reservation know the highest one, and refuse
//!   whoever comes with less. Nothing waits for the old owner.
//! - *An address* lives in the kernel for some seconds, under a lease that a quorum confirmed. The next
//!   owner waits until the last lease that can have been confirmed is over.
//! - *Everything else* ends on a node without a quorum within [`Timing::clear`], and the next owner waits
//!   for that. What stands on a cluster disk of its role needs no wait.
//! - *A host that hangs as a whole* and comes back goes on for the moment until it sees the time. Only
//!   disks are safe from that; a watchdog makes the moment short.
//!
//! # What can fail between two steps
//!
//! The leader may change between any two commands. Each command says what it expects and is refused
//! otherwise, and the next leader plans from the state. A node that has no answer to a report reports
//! again. Commands of one plan are all carried out or none.

#![forbid(unsafe_code)]

pub mod agent;
pub mod array_pool;
mod check;
pub mod command;
pub mod devices;
pub mod events;
pub mod guest;
pub mod initiators;
pub mod inventory;
pub mod key;
pub mod limits;
pub mod machine;
pub mod model;
pub mod mover;
mod planner;
pub mod pool;
pub mod room;
mod sight;
pub mod site;
mod state;
pub mod storage;
#[cfg(test)]
mod testing;
/// The level of pools, templates, hot-plug, VLANs, Secure Boot and TPM.
pub const POOLS: u32 = 7;

#[cfg(test)]
mod tests;
mod timing;
mod traffic;
pub mod uplinks;
mod votes;

pub use agent::{Action, Agent, Job};
pub use command::{Answer, Command, Envelope, Refusal};
pub use model::Place;
pub use mover::Mover;
pub use planner::{Contact, Seen, plan};
pub use sight::{Ears, Signs, last_leading_node};
pub use state::{CORE, Record, Standing, State};
pub use timing::Timing;
pub use votes::{Step, step, voters};

/// What this release can do. Commands and definitions of a higher level are not sent until all members
/// have it.
///
/// | level | what came with it |
/// |---|---|
/// | 1 | the first release |
/// | 2 | virtual machines, what nodes can give to them, and the order in which roles start |
/// | 3 | rules for their moves, moves that wait, ends that people choose, and changes that wait for a start |
/// | 4 | the disk timeout setting, failover when a client network loses its link, and hardware revisions of virtual machines |
/// | 5 | records shared by the nodes (users, alerts), maintenance, and the DNS name of the cluster |
/// | 6 | cluster disks with several gateways |
/// | 7 | pools, templates, hot-plug, VLANs, Secure Boot and TPM |
/// | 8 | sites and their replicated storage; boot orders, BIOS UUIDs, disconnected NICs, IDE, e1000, vmxnet3 and more than six SATA disks; renaming, labels, disk limits and temporary VMs; the disk witness |
pub const FEATURE_LEVEL: u32 = 8;

/// The level of sites.
pub const SITES: u32 = 8;

/// The level of virtual machines.
pub const MACHINES: u32 = 2;

/// The level of rules for their moves.
pub const MOVES: u32 = 3;

/// The level of the disk timeout setting, link faults and hardware revisions.
pub const OUTAGES: u32 = 4;

/// The level of shared records, maintenance and the DNS name of the cluster.
pub const UNATTENDED: u32 = 5;

/// The level of cluster disks with several gateways.
pub const GATEWAYS: u32 = 6;
