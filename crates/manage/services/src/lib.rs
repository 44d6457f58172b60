//! Connects the services of a host (iSCSI target, initiator, branch cache) to its settings and events.

#![forbid(unsafe_code)]

pub mod attachments;
pub mod branch_cache;
pub mod limits;
pub mod names;
pub mod san;
