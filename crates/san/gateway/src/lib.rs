//! A gateway group: SAN hosts that serve the same LUNs. `DESIGN.md` has the protocol and its reasons.
//!
//! [`table`], [`protocol`] and [`placement`] make all decisions, without I/O. [`Group`] carries them out on Ceph, and
//! publishes a [`lun::route::Route`] for each LUN. The transport ([`Host`]) follows that route for each command.

#![forbid(unsafe_code)]

pub mod limits;
pub mod link;
pub mod placement;
pub mod protocol;
pub mod table;

mod admin;
mod backend;
mod error;
mod group;
mod image_checks;
mod lifecycle;
mod membership;
mod owner;
mod peers;
mod removed;
mod routes;

pub use backend::{init_state, read_table, secret_check};
pub use error::Error;
pub use group::{Group, Host, Identity, Lun};
pub use image_checks::RETIRED;
