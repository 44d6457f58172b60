//! Monitoring of a running service: alerts, Prometheus metrics, performance history and the log file.

#![forbid(unsafe_code)]

pub mod alerts;
pub mod history;
mod limits;
pub mod log_file;
pub mod metrics;
pub mod performance;
