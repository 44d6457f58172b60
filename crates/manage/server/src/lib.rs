//! The HTTP servers of a host: the management API, the web console and the API between cluster hosts.
//!
//! Paths, methods and required roles come from the table in `api::operations`. Handlers only translate: operations
//! run in `san_ops`, `vm_ops`, `host_ops` and `cluster_ops`, changes in `changes`, and authentication in `auth`.

#![forbid(unsafe_code)]

mod app;
mod certificate;
mod console;
mod disk_outcome;
mod extract;
mod forward;
mod handler;
mod handlers;
mod health_monitor;
mod https;
mod idempotency;
pub mod limits;
mod listen_addresses;
mod middleware;
mod paging;
mod peer_api;
mod plain_http;
mod reauth;
mod response;
mod router;
mod routes;
mod support_bundle;
mod unix;
mod unread_body;

use api::operations::table as op;
pub use app::App;
pub use ceph::exit;
pub use handler::{Handler, fits};
pub use health_monitor::follow_health;
pub use https::Listeners;
pub use peer_api::membership::refuse_former_nodes;
pub use response::{Failed, cluster_problem};
use routes::Routes;
pub use unix::serve;
