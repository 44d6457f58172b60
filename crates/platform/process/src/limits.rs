//! Limits on running a program.

use std::time::Duration;

/// How long output is read after the program has exited. A daemon that the program started can keep the pipes open.
pub const DRAIN_TIME: Duration = Duration::from_secs(1);

/// The limits of one run.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// How long the program may run before its process group is killed.
    pub time: Duration,
    /// How much of each output stream is kept. The rest is read and discarded.
    pub output_bytes: u64,
    /// How long to wait for a killed program to exit. A program blocked on a dead disk does not exit and is left behind.
    pub kill_time: Duration,
}
