//! The host agent: a small root service that changes the host's networks and mounts for the other services.
//!
//! It is a process of its own, so that the SAN stays unprivileged and an unconfirmed network change is undone even if
//! the service that asked for it is gone. It has only a local socket. [`serve`] runs it, and [`Agent`] is its client.

#![forbid(unsafe_code)]

mod client;
mod limits;
mod mounts;
mod network;
mod server;
pub mod tool;

pub use client::Agent;
pub use mounts::disk::{check_unused, describe, is_local};
pub use server::{StorageHandler, serve};
