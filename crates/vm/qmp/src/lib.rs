//! The QEMU Machine Protocol (QMP) without I/O: bytes in, messages out.
//!
//! QEMU greets who connects; [`command::Negotiate`] is the first command then, and all others follow. Each is a line of
//! JSON with an `id` that comes back with its answer; events come between the answers, whenever they happen.
//!
//! ```
//! use qmp::command::{Command, QueryStatus, RunState};
//! use qmp::{Lines, Message};
//!
//! assert!(QueryStatus {}.line(7).contains("\"execute\":\"query-status\""));
//! let mut lines = Lines::default();
//! lines.push(b"{\"return\": {\"status\": \"running\", \"running\": true}, \"id\": 7}\n")?;
//! let Some(Message::Answer { id: Some(7), result }) = lines.next()? else { panic!() };
//! let status = QueryStatus::answer(result?)?;
//! assert_eq!(status.status, RunState::Running);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! | module | what |
//! |---|---|
//! | [`message`] | lines cut from what comes, and what they say |
//! | [`command`] | a type for each command that we use, with the type of its answer |
//! | [`migration`] | everything about moves |
//! | [`job`] | work that goes on after its command is answered: what is needed to keep a machine's memory on a disk |
//! | [`device`] | hot-plug and disk mirroring |
//! | [`stats`] | I/O statistics of drives |
//! | [`agent`] | the agent in a guest, which speaks much the same |
//! | [`limits`] | every bound |
//!
//! # Other versions of QEMU
//!
//! Releases differ in fields, in words and in states. Fields that we do not know are passed over, those that are missing
//! have their default, and a word that we do not know is kept as it is (`Other`), never taken for one that we know.
//!
//! # What it costs
//!
//! A message is parsed once, into a tree of at most [`limits::LINE_BYTES_MAX`] bytes of text; the answers that are asked
//! for while a machine moves have some hundred bytes.

#![forbid(unsafe_code)]
#![cfg_attr(
    not(test),
    deny(
        clippy::unwrap_used,
        clippy::expect_used,
        clippy::indexing_slicing,
        clippy::arithmetic_side_effects,
        clippy::panic
    )
)]

pub mod agent;
pub mod command;
pub mod device;
pub mod job;
pub mod limits;
pub mod message;
pub mod migration;
pub mod stats;

pub use command::Command;
pub use message::{Lines, Malformed, Message, Refusal, Version};

#[cfg(test)]
mod tests;
