//! RADOS objects and RBD images, through librados and librbd.
//!
//! The libraries are loaded on first use, so a host without Ceph does not need them.
//!
//! A [`Client`] is one connection to a cluster, and the unit of fencing. It costs about 15 threads, so
//! all [`Pool`]s and [`Image`]s of a host share one. Handles are cheap to clone and close in the background.
//!
//! Ceph waits without a limit for an unreachable cluster, and a call cannot be cancelled. Each blocking
//! call therefore runs on its own thread, which owns the arguments. The caller stops waiting after a
//! timeout or [`Client::abandon`]. The operation can still take effect until the client is blocklisted.
//!
//! Image I/O needs no thread: librbd's completion callback wakes the future. librbd's cache is off,
//! so a write is durable when it completes.
//!
//! All `unsafe` code is in the private module `sys`.

#![deny(unsafe_code)]

pub mod limits;

mod calls;
mod client;
mod config_file;
mod daemon;
mod error;
mod image;
mod pool;
#[expect(unsafe_code, reason = "calls the C interface of librados and librbd")]
mod sys;
mod undo_log;

pub use calls::block_on;
pub use client::{Client, library_version};
pub use daemon::Daemon;
pub use error::Error;
pub use image::{Image, Precision};
pub use pool::{Pool, lun_object};
pub use sys::exit;
pub use undo_log::UndoLog;
