//! Request handlers, one module for each resource. Each module binds its handlers in its own `routes`.

mod access;
mod alerts;
mod branch;
mod certificate;
mod chap;
pub(crate) mod cluster;
mod discovery;
mod disks;
mod events;
mod files;
mod folder;
mod health;
mod history;
mod host;
mod initiator;
mod isns;
mod login;
mod luns;
mod maintenance;
mod metrics;
mod openapi;
mod outgoing;
mod policy;
mod portals;
mod recovery;
mod san;
mod sessions;
mod settings;
mod sign_in;
mod site;
pub(crate) mod status;
mod storage;
mod targets;
mod tasks;
mod uploads;
mod users;
mod validation;
mod vms;

use axum::middleware::{from_fn, from_fn_with_state};
use changes::{Admin, fields, fresh, named};

use crate::middleware::{audit_cluster_request, run_to_completion};
use crate::routes::Routes;

/// All operations of the API.
pub(crate) fn routes(admin: &Admin) -> Routes {
    let record = from_fn_with_state(admin.clone(), audit_cluster_request);
    let cluster = cluster::routes()
        .merge(san::device_owner())
        .merge(host::routes())
        .merge(uploads::routes())
        .merge(vms::routes())
        .merge(folder::routes())
        .merge(maintenance::routes())
        .merge(recovery::routes())
        .merge(site::routes())
        .merge(storage::routes())
        .merge(validation::routes())
        .wrap(|router| router.layer(from_fn(run_to_completion)).layer(record));
    let branch = branch::routes().wrap(|router| router.layer(from_fn(run_to_completion)));
    cluster
        .merge(branch)
        .merge(access::routes())
        .merge(alerts::routes())
        .merge(outgoing::routes())
        .merge(certificate::routes())
        .merge(chap::routes())
        .merge(discovery::routes())
        .merge(disks::routes())
        .merge(events::routes())
        .merge(files::routes())
        .merge(health::routes())
        .merge(history::routes())
        .merge(initiator::routes())
        .merge(isns::routes())
        .merge(login::routes())
        .merge(luns::routes())
        .merge(metrics::routes())
        .merge(openapi::routes())
        .merge(policy::routes())
        .merge(portals::routes())
        .merge(san::routes())
        .merge(sessions::routes())
        .merge(settings::routes())
        .merge(sign_in::routes())
        .merge(status::routes())
        .merge(targets::routes())
        .merge(tasks::routes())
        .merge(users::routes())
        .body_limit(api::limits::BODY_BYTES_MAX)
}
