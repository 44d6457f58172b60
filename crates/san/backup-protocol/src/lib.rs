//! Messages between the service and its backup worker, `sanctum-backup`.
//!
//! The service starts one worker for each [`Job`], without arguments, with one end of a Unix socket pair as
//! standard input. It calls [`serve`] on the other end. The worker sends [`Request`]s until the job is done.
//!
//! To cancel a job, shut the socket down. The worker then removes its repository lock and exits within
//! [`EXIT_TIMEOUT`]. The same happens when the service dies.

#![forbid(unsafe_code)]

mod flaw;
mod job;
mod outcome;
mod wire;

use std::time::Duration;

pub use flaw::Flaw;
pub use job::{BackupJob, Destination, Job, Known, Operation, Secret, Source};
pub use outcome::{Backup, BackupReport, Error, ErrorKind, Finding, Outcome, Progress};
pub use wire::{Handler, PieceRanges, Plan, Reply, Request, pieces_of, receive, send, serve};

/// File name of the worker, which is installed next to `sanctumd`.
pub const PROGRAM: &str = "sanctum-backup";

/// Protocol version. It is the first message, and the worker refuses any other version.
pub const VERSION: u32 = 2;

/// Unit of deduplication and of random reads, in bytes.
pub const CHUNK_SIZE: usize = 1 << 20;

/// A backup stores a LUN as files of this size. The last one can be shorter.
pub const PIECE_SIZE: u64 = 4 << 20;

/// Time that a worker may take to exit after its socket is closed.
pub const EXIT_TIMEOUT: Duration = Duration::from_secs(3);
