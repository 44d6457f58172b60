//! A logical unit that is independent of its transport and of its storage.
//!
//! [`assemble()`] builds a [`LogicalUnit`] from an opened back end and its stored state. A transport
//! then runs each command as a `scsi::Task`:
//!
//! 1. It checks the command against [`LogicalUnit::published`].
//! 2. For disk I/O it takes a pass at the unit's [`gate`], checks again if it had to wait, runs the
//!    operation on [`LogicalUnit::stack`], and releases the pass.
//! 3. For a state change, such as a reservation, it takes the unit's lock and calls
//!    [`Coordinator::commit`].
//!
//! `tests/transport.rs` has a minimal transport. Steps 1 and 2 read two atomic pointers and take the
//! gate's mutex twice; they use none of the traits below.
//!
//! # Extension points
//!
//! | Seam | Interface | Used by |
//! |---|---|---|
//! | State store | [`store::StateStore`] | the sidecar file |
//! | Barrier participant | [`Participant`] | the shards of the iSCSI target |
//! | Quiesce | [`Coordinator::quiesce`] | the cut of a snapshot; the key change of a cryptographic erase |
//! | Layer stack | [`Layer`], [`Stack`] | [`Encryption`], [`snapshot`], [`tracking`] |
//!
//! `tests/barrier_model.rs` explores every interleaving of the barrier protocol.

#![forbid(unsafe_code)]

pub mod gate;
pub mod limits;
pub mod persist;
pub mod recovery;
pub mod route;
pub mod settings;
pub mod shared;
pub mod snapshot;
pub mod status;
pub mod store;
pub mod tracking;

mod assemble;
mod attentions;
mod barrier;
mod commit;
mod counters;
mod error;
mod exposure;
mod image_fault;
mod live;
mod quiesce;
mod stack;
mod unit;
mod writers;

pub use assemble::{DeviceKey, Reopened, assemble, process};
pub use attentions::Log;
pub use barrier::{Abort, BarrierRequest, Participant};
pub use commit::{Coordinator, Event, Failure, Overdue};
pub use counters::{Counters, Counts, count};
pub use error::chain;
pub use exposure::{Exposure, Exposures};
pub use image_fault::ImageFault;
pub use live::Live;
pub use quiesce::{QuiesceError, Quiesced};
pub use stack::{Encryption, Layer, Stack};
pub use unit::{LogicalUnit, Place};
