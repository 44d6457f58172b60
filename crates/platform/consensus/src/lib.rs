//! A replicated state machine: what a cluster must agree on, agreed on and kept.
//!
//! # What it is for
//!
//! A few hosts each run a [`Voter`] over a [`Store`] of its own. Whatever one of them
//! [`propose`](Voter::propose)s is applied by all, in one order, to a [`StateMachine`] that the
//! caller brings; an answer means that a majority has it on its disks. The cluster's database
//! stands on it.
//!
//! It is not a database: commands and state are bytes to it. It knows no nodes, roles or disks, no
//! TLS and no sockets: a [`Transport`] carries its messages. It wraps a Raft engine and decides,
//! where the engine leaves a choice, for safety; no type of the engine can be seen from outside.
//!
//! # Key types
//!
//! | type | what |
//! |---|---|
//! | [`Store`] | vote, log and snapshot of one voter in one file; [`Memory`] simulates its disk |
//! | [`Voter`] | the handle: propose, read, members, hand-over, watch, stop |
//! | [`StateMachine`] | the caller's function from commands to answers |
//! | [`Transport`] | brings a message to another voter, and its answer back |
//! | [`State`] | leader, term, quorum, lag, failure |
//! | [`Timing`] | every time, derived from one [`Sensitivity`]; other bounds in [`limits`] |
//!
//! # Rules that hold
//!
//! - *An election for every leader.* One that comes back after a restart stands again: as the same
//!   leader it could fill one place of the log twice. A candidate asks first whether it could win
//!   (pre-vote), so that one who was cut off disturbs nobody when it returns.
//! - *A leader's decisions are those of its term.* What was decided from what only a leader knows goes
//!   through [`Voter::decide`], and never to the next one.
//! - *No leases for reads.* [`Voter::read`] asks a quorum each time. Clocks decide when to act,
//!   never what is true.
//! - *A store is a voter.* [`VoterId`] is drawn with the store. A host with an empty disk is a new
//!   voter that must be added, and the old one removed. A store that went back in time (a backup, a
//!   checkpoint of a virtual machine) or that runs twice is found out by its peers, which remember
//!   how far it had come; it ends with [`Failure::Restored`], also at every later start. One case is not found out: when every
//!   peer that knew better restarted just then, before it had written anything more.
//! - *A witness* ([`Member::witness`]) votes and keeps the log, so that two nodes and a witness
//!   survive any one of them. It stands for election only when nobody else can lead: when it has
//!   refused every voter but the lost leader for an older log, or when nobody has led for
//!   [`Timing::rescue`]. Once a node has what only the witness had, it hands over.
//! - *A failure ends a voter.* After an error of its disk it neither writes nor answers until it is
//!   started anew, for it does not know what it has promised.
//!
//! # Sketch: a proposal
//!
//! ```text
//! caller → (any voter → leader) → leader's log ┬→ leader's disk ────┐
//!                                              └→ others' log, disk ┴→ majority: apply → answer
//! ```
//!
//! It costs one sync on each voter, side by side, and one round trip; two where the caller's voter
//! does not lead. Proposals that arrive while the disk works make one write. A read costs a round
//! trip and no write. A leader's death costs [`Timing::silence`] and half as much or as much again.
//!
//! The state machine lives in memory. Only snapshots of it are written, each
//! [`limits::LOG_BEFORE_SNAPSHOT`] commands; a restart takes the last one and applies the log
//! behind it. The state is a few megabytes and the log is on the disk anyway, so this saves a
//! second sync for each command, and there is no question which of two stores is ahead.
//!
//! # Who may write when
//!
//! The engine's one task writes vote and log, its worker writes snapshots; the store takes one
//! change at a time and they share no table. Callers read the machine under a lock that is held for
//! one command. Nothing waits for a disk on a worker of the runtime.
//!
//! # What can fail between two steps
//!
//! - *A caller's command sent, no answer*: [`ProposeError::Unknown`]. It may be done, or be done
//!   later. All other errors say that it was not done and never will be (or that it was this voter
//!   that ended). Commands that must not be done twice carry a number that the state machine knows
//!   again.
//! - *In the log, not on a majority's disks*: a new leader keeps it or drops it; its caller hears
//!   that it is unknown.
//! - *Killed while writing*: the store has the whole change or nothing of it.
//! - *Snapshot written, log not cut*: the next start cuts it.
//! - *Between the two steps of a change of the members* both the old and the new voters decide. If
//!   the leader is lost there, the next one finishes after [`Timing::patience`].
//! - *A leader that speaks and hears nobody* falls silent at times, so that the others can replace
//!   it.
//! - *A majority lost for good*: nothing goes on. [`Store::reform`] makes one survivor the first
//!   voter of a new cluster with the same state.
//!
//! # Versions
//!
//! The store ([`FORMAT`]) and the messages ([`VERSION`]) begin with a number, and others are
//! refused by name. Images of the state carry the state machine's own. What the engine encodes is
//! part of both; a test pins its bytes.

#![forbid(unsafe_code)]

mod engine;
mod error;
mod machine;
mod message;
mod network;
mod peers;
mod rpc;
mod runtime;
mod serve;
mod state;
mod store;
#[cfg(test)]
mod tests;
mod voter;

pub use consensus_types::{
    ClusterId, Identity, Member, Members, Sensitivity, StateMachine, Timing, VoterId, limits,
};
pub use redb::{BackendError, StorageBackend};

pub use self::error::{ChangeError, Failure, ProposeError, ReadError, StartError};
pub use self::message::{MessageError, VERSION, is_sound, recipient, sender};
pub use self::network::{SendError, Sending, Transport};
pub use self::state::State;
pub use self::store::{FORMAT, Memory, Store, StoreError};
pub use self::voter::{Options, Voter};
