//! Request handlers, one module for each resource. Each module binds its handlers in its own `routes`.

mod access;
mod alerts;
mod backups;
mod branch;
mod chap;
pub(crate) mod cluster;
pub(crate) mod cluster_pools;
mod device_owner;
pub(crate) mod devices;
mod discovery;
mod disks;
mod events;
mod folder;
mod gateways;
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
mod policy;
mod pools;
mod portals;
mod recovery;
mod schedules;
mod sessions;
mod settings;
mod sign_in;
mod snapshot_exports;
mod snapshots;
mod status;
mod targets;
mod tasks;
mod users;
mod validation;
mod vm_backups;
mod vm_devices;
mod vm_images;
mod vm_lifecycle;

use api::people::UserRole;
use api::{Code, Problem};
use axum::middleware::{from_fn, from_fn_with_state};
use changes::{Admin, By};

use crate::middleware::{audit_cluster_request, run_to_completion};
use crate::routes::Routes;

/// All operations of the API.
pub(crate) fn routes(admin: &Admin) -> Routes {
    let record = from_fn_with_state(admin.clone(), audit_cluster_request);
    let cluster = cluster::routes()
        .merge(device_owner::routes())
        .merge(host::routes())
        .merge(folder::routes())
        .merge(maintenance::routes())
        .merge(recovery::routes())
        .merge(vm_backups::routes())
        .merge(vm_images::routes())
        .merge(vm_lifecycle::routes())
        .merge(vm_devices::routes())
        .merge(cluster_pools::routes())
        .merge(validation::routes())
        .wrap(|router| router.layer(from_fn(run_to_completion)).layer(record));
    let branch = branch::routes().wrap(|router| router.layer(from_fn(run_to_completion)));
    cluster
        .merge(branch)
        .merge(access::routes())
        .merge(alerts::routes())
        .merge(backups::routes())
        .merge(chap::routes())
        .merge(devices::routes())
        .merge(discovery::routes())
        .merge(disks::routes())
        .merge(events::routes())
        .merge(gateways::routes())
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
        .merge(pools::routes())
        .merge(schedules::routes())
        .merge(sessions::routes())
        .merge(settings::routes())
        .merge(sign_in::routes())
        .merge(snapshots::routes())
        .merge(snapshot_exports::routes())
        .merge(status::routes())
        .merge(targets::routes())
        .merge(tasks::routes())
        .merge(users::routes())
        .body_limit(api::limits::BODY_BYTES_MAX)
}

/// What was looked for by its name. `noun` is the command line's word for its kind.
fn named<T>(found: Option<T>, noun: &str, what: &str) -> Result<T, Problem> {
    found.ok_or_else(|| {
        Problem::new(Code::NotFound, format!("{what} does not exist"))
            .next(format!("check the name with `sanctum {noun} list`"))
    })
}

/// The fields that a request sets, for the history: `cache = "none", size = 4096`. Not for requests with secrets.
fn fields(request: &impl serde::Serialize) -> String {
    let request = serde_json::to_value(request).unwrap_or_default();
    let fields = request.as_object().into_iter().flatten();
    let set = fields.filter(|(_, value)| !value.is_null());
    Vec::from_iter(set.map(|(key, value)| format!("{key} = {value}"))).join(", ")
}

/// Refuses a second thing of a name.
fn fresh(taken: bool, what: &str, next_step: &str) -> Result<(), Problem> {
    if !taken {
        return Ok(());
    }
    let what = format!("{what} already exists");
    Err(Problem::new(Code::AlreadyExists, what).next(next_step))
}

/// The least that somebody has to be for something that not every operator may do.
fn needs(by: &By, least: UserRole, what: &str, next: &str) -> Result<(), Problem> {
    if by.caller.role >= Some(least) {
        return Ok(());
    }
    let what = format!(
        "{} is not allowed to {what}: only {} can do that",
        by.caller.name,
        least.name()
    );
    Err(Problem::new(Code::Forbidden, what).next(next))
}
