//! Changed-block tracking. It may report too much, but never too little.
//!
//! Each cut is a checkpoint with a bitmap of the 64 KiB blocks changed since the previous one. The
//! bitmaps are in memory and are saved periodically. A write-intent bitmap of 64 MiB regions covers
//! the changes since the last save.
//!
//! # Invariants
//!
//! 1. A change sets its blocks' bits, and its regions' bits are durable, before it starts. This also
//!    covers a change that fails, is torn, or is undone by the journal of atomic writes.
//! 2. A region's bit is cleared only after its blocks' bits are saved.
//! 3. A checkpoint is saved only after the device is flushed. Otherwise a power cut could undo an
//!    earlier write, which is a change that no bitmap records.
//! 4. A checkpoint's bitmap file is written before the list that names it, and only gains bits.
//! 5. If the intent file cannot be written, it is removed or truncated, and changes no longer wait.
//!    The bitmaps in memory stay correct, and the next save creates the file again.
//!
//! # When everything counts as changed
//!
//! [`Tracker::open`] forgets all checkpoints if:
//!
//! - a file is missing, damaged or of another version;
//! - the image's inode or change time differs from the recorded one. A clean stop records it, and so does a timer
//!   ([`TRACKING_STAMP_INTERVAL`](crate::limits::TRACKING_STAMP_INTERVAL)) while the image takes writes;
//! - it is a block device. It has no change time, and the kernel's write counters miss writes by
//!   another host or to a lower layer.
//!
//! While a device is open, a write by another program marks all blocks. If the device cannot be watched for such writes,
//! everything always counts as changed.

mod bitmap;
mod files;
mod format;
mod history;
mod layer;
mod marks;
mod outside;
mod tracker;

pub use bitmap::{BLOCK_BYTES, Changes, REGION_BYTES};
pub use history::{CheckpointId, InvalidCheckpoint};
pub use layer::LAYER;
pub use tracker::Tracker;
