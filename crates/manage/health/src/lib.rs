//! Health checks and capacity.

#![forbid(unsafe_code)]

mod monitor;

pub use monitor::Monitor;
