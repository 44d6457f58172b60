//! Background work of the management plane: numbered tasks, blocking calls, run times of schedules, and retention.

#![forbid(unsafe_code)]

pub mod calendar;
mod limits;
mod registry;
pub mod retention;
mod runtime;
mod ticks;

pub use registry::{Running, Tasks};
pub use runtime::{blocking, internal, now};
pub use ticks::ticks;
