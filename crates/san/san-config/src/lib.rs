//! Configuration and status types of the SAN, and their checks.
//!
//! The settings document, the API and the command line use these types without linking the data
//! path. The crate does no I/O. Settings hold the names of secrets, never their values. The doc
//! comments of the types are the descriptions in the OpenAPI document.
//!
//! | Module | Content |
//! |---|---|
//! | root | [`Config`] and its parts; [`check()`] validates a configuration |
//! | [`access`] | evaluation of access rules |
//! | [`pattern`] | initiator patterns as users type them |
//! | [`redirect`] | login redirection |
//! | [`pool`] | storage pools |
//! | [`backup`] | backup repositories |
//! | [`schedule`] | schedules and retention policies |
//! | [`gateway`] | settings and status of a Ceph gateway group |
//! | [`info`] | status of sessions, devices and portals |
//! | [`snapshot`] | status of snapshots and changed-block tracking |
//! | [`limits`] | limits and defaults of settings |

#![forbid(unsafe_code)]

pub mod access;
pub mod backup;
pub mod gateway;
pub mod info;
pub mod limits;
pub mod pattern;
pub mod pool;
pub mod redirect;
pub mod schedule;
pub mod snapshot;

mod backing;
mod chap;
mod check;
mod config;
mod defaults;
mod device;
mod identity;
mod portal;
mod target;
mod validate;

pub use access::{Decision, SeenLun, decide};
pub use backing::{Backing, CacheMode, Provisioning};
pub use chap::{Authentication, ChapAccount, ChapAlgorithm};
pub use check::check;
pub use config::Config;
pub use device::{Device, ReservationsBy};
pub use gateway::{Ceph, GatewayInfo, GroupInfo, OwnerInfo};
pub use identity::Naa;
pub use portal::{Drain, Isns, Portal};
pub use target::{AccessRule, AccessState, Action, Lun, LunMapping, PortalGroup, Redirect, Target};
pub use validate::ConfigError;
