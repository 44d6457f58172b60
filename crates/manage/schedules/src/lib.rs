//! The scheduler of LUN and VM schedules. Pure functions decide what is due and what expires.
//!
//! A schedule is due when one of its run times has passed since its last run ended. So times that pass during a run
//! are skipped, and all times that pass while the service is stopped lead to one run.

#![forbid(unsafe_code)]

mod calendar;
mod due;
pub mod expiry;
pub mod retention;
mod scheduler;

pub use due::{Timing, retry_time};
pub use scheduler::{Entry, Source, run};
