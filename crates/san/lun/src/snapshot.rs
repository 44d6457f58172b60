//! Snapshots of a running LUN, as plain raw files. RBD images use [`rbd`] instead.
//!
//! 1. [`Group::begin`] records "filling" and creates a sparse file for each device.
//! 2. [`Group::cut`] runs while the units are quiesced. From then on, a change to a 1 MiB piece waits
//!    until that piece is saved, by reflink or by copying. With reflinks, a small change only waits until
//!    its old blocks are in the undo log.
//! 3. [`Group::finish`] saves the other pieces, applies the undo log, syncs and renames the files, and
//!    records "complete".
//!
//! The files hold the stored bytes, below encryption. A [`Temporary`] snapshot omits the catalogue and
//! step 3, and reads unchanged pieces from the device.
//!
//! # Invariants
//!
//! - A piece that is not saved has not changed since the cut, except for its blocks in the undo log, or
//!   the snapshot has failed.
//! - A failure to save a piece fails the snapshot, never the change.
//! - A file has its final name only when its contents are complete and durable.
//! - All files of a group have their final names before the first member records "complete". After a
//!   crash, [`settle_groups`] lets the other members follow that record.
//! - Deletion and rollback are recorded before they start, and can be repeated.
//!
//! `tests/crashes` runs this code under seeded crashes, power cuts and I/O errors.

mod capture;
mod catalogue;
mod create;
mod error;
mod layer;
mod pace;
pub mod rbd;
mod reader;
mod rollback;
mod snapshots;
mod transfer;
mod undo;

pub use catalogue::{Catalogue, CatalogueStore};
pub use create::{Group, New, settle_groups};
pub use error::{Error, ErrorKind};
pub use layer::LAYER;
pub use rbd::rbd_rollback_pending;
pub use reader::{Decrypt, Reader, Temporary};
pub use snapshots::{Image, Snapshots};
pub use transfer::{PIECE_BYTES, Progress};
