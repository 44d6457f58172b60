//! The types of `consensus` that do not need the Raft engine.
//!
//! A state machine, such as the cluster database, depends on this crate alone. `consensus`
//! re-exports all of it.

#![forbid(unsafe_code)]

pub mod limits;
mod member;
mod state_machine;

pub use self::limits::{Sensitivity, Timing};
pub use self::member::{ClusterId, Identity, Member, Members, VoterId};
pub use self::state_machine::StateMachine;
