//! The decisions about a site's replicated storage, as functions without I/O. `DESIGN.md` gives the reasons.
//!
//! `storage-ops` applies them on the nodes, and the program `sanctum-host` runs Ceph.

#![forbid(unsafe_code)]

pub mod arbiter;
pub mod health;
pub mod layout;
pub mod limits;
pub mod report;
pub mod request;
#[cfg(test)]
mod tests;
pub mod view;
