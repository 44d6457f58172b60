//! Who does file operations in place of the kernel: simulated drives.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;

use crate::io::Io;
use crate::op::{Op, Outcome};

/// A file operation under way with [`Files`].
pub type Doing = Pin<Box<dyn Future<Output = Outcome>>>;

/// Does file operations in place of the kernel, over any driver: see [`Io::over`].
pub trait Files: fmt::Debug + Send + Sync {
    /// Does an operation on a file or block device, and ends with the outcome that belongs to it.
    /// `io` is the same reactor as the kernel has it: for time, and for what is passed on. What
    /// becomes of an operation whose future is dropped is for the implementation to say.
    fn run(self: Arc<Self>, io: Io, op: Op) -> Doing;
}
