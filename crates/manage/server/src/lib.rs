//! The HTTP servers of a host: the management API, the web console and the API between cluster hosts.
//!
//! Paths, methods and required roles come from the table in `api::operations`. Handlers only translate: changes run
//! in `changes`, cluster workflows in `cluster_ops` and authentication in `auth`.

#![forbid(unsafe_code)]

mod accounts;
mod app;
mod backups;
mod ceph_access;
mod certificate;
mod cluster_audit;
mod cluster_view;
mod console;
mod creation;
mod disk_copy;
mod extract;
mod gateway_hosts;
mod handlers;
mod health_monitor;
mod https;
mod idempotency;
pub mod limits;
mod listen_addresses;
mod middleware;
mod pacer;
mod paging;
mod peer_api;
mod pool_state;
mod pools;
mod reauth;
mod response;
mod role_definition;
mod router;
mod routes;
mod schedule_state;
mod schedules;
mod shared_schedules;
mod shared_settings;
mod snapshot_exports;
mod snapshots;
mod unix;
mod unread_body;
mod uploads;
mod validator;
mod vm_backups;
mod vm_create;
mod vm_devices;
mod vm_images;
mod vm_snapshot;

pub use app::App;
pub use ceph::exit;
pub use gateway_hosts::follow_gateway_hosts;
pub use health_monitor::follow_health;
pub use https::Listeners;
pub use peer_api::membership::refuse_former_nodes;
pub use response::{Failed, cluster_problem};
pub use schedules::follow_schedules;
pub use shared_settings::follow_shared_settings;
pub use unix::serve;
pub use vm_backups::follow as follow_vm_schedules;
