//! Background work of the management plane: numbered tasks and blocking calls.

#![forbid(unsafe_code)]

mod limits;
mod registry;
mod runtime;

pub use registry::{Running, Tasks};
pub use runtime::{blocking, internal, now};
