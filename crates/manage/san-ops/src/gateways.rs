//! `/gateways`: status of the gateway group, and ownership of its LUNs.

mod join;
mod membership;

use api::Problem;
use api::gateway::{DeviceOwner, GroupInfo};
use api::operations::table::gateways as op;
use axum::Json;
use axum::extract::State;
use axum::middleware::from_fn;
use changes::{Admin, AuditEntry, By, errors};
use iscsi_target::{Service, ServiceError};

use crate::extract::{Body, Names};
use crate::middleware::run_to_completion;
use crate::response::Answer;
use crate::routes::Routes;

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::gateways(), status)
        .on(op::drain_gateway(), drain)
        .on(op::resume_gateway(), resume)
        .on(op::remove_gateway(), remove)
        .on(op::set_device_owner(), set_owner)
        .on(op::create_gateway_group(), membership::create)
        .on(op::change_gateway(), membership::change)
        .on(op::leave_gateway_group(), membership::leave)
        .on(op::gateway_token(), join::token)
        .on(op::gateway_recovery_key(), join::recovery_key)
        .on(op::join_gateway_group(), join::join)
        .wrap(|router| router.layer(from_fn(run_to_completion)))
}

fn group(admin: &Admin) -> Result<GroupInfo, Problem> {
    admin.san().gateways().ok_or_else(errors::no_ceph)
}

async fn status(State(admin): State<Admin>) -> Answer<GroupInfo> {
    Ok(Json(group(&admin)?))
}

async fn drain(State(admin): State<Admin>, Names(name): Names<String>, by: By) -> Answer<()> {
    let entry = entry("gateway-drained", &name, format!("drained gateway {name}"));
    act(&admin, &by, &entry, |service| async move {
        service.drain_gateway(&name, true).await
    })
    .await
}

async fn resume(State(admin): State<Admin>, Names(name): Names<String>, by: By) -> Answer<()> {
    let entry = entry("gateway-resumed", &name, format!("resumed gateway {name}"));
    act(&admin, &by, &entry, |service| async move {
        service.drain_gateway(&name, false).await
    })
    .await
}

async fn remove(State(admin): State<Admin>, Names(name): Names<String>, by: By) -> Answer<()> {
    let entry = entry("gateway-removed", &name, format!("removed gateway {name}"));
    let gateway = name.clone();
    let removed = act(&admin, &by, &entry, |service| async move {
        service.remove_gateway(&gateway).await
    })
    .await;
    // An interrupted join or removal leaves an entry for a gateway that is not a member.
    if removed.is_ok()
        || group(&admin)?
            .gateways
            .iter()
            .all(|gateway| gateway.name != name)
    {
        admin.expected(&by)?;
        let gateway = name.clone();
        let found = admin.call_shared(move |object| object.remove_member(&gateway));
        if let Some(devices) = found.await? {
            report_lost_schedules(&admin, &name, &admin.san().config(), devices);
            let rotated = admin.alone_at_last(|admin| async move { admin.pull_shared().await });
            let pending =
                "the gateway was removed; the others keep trying to replace the group secret";
            return Ok(Json(
                rotated.await.map_err(|problem| problem.detail(pending))?,
            ));
        }
    }
    removed
}

fn report_lost_schedules(
    admin: &Admin,
    gateway: &str,
    config: &san_config::Config,
    mut devices: Vec<String>,
) -> Option<String> {
    devices.retain(|name| config.device(name).is_some_and(|it| it.backing.is_rbd()));
    (!devices.is_empty()).then(|| {
        let what = format!(
            "Gateway {gateway} had schedules for {} that no other gateway can run",
            devices.join(", ")
        );
        let draft = events::Draft::warning("schedules-lost", gateway, &what);
        admin
            .events()
            .record(draft.next_step("create them again with `sanctum schedule create`"));
        what
    })
}

async fn set_owner(
    State(admin): State<Admin>,
    Names(device): Names<String>,
    by: By,
    Body(DeviceOwner { gateway }): Body<DeviceOwner>,
) -> Answer<()> {
    let what = match &gateway {
        Some(gateway) => format!("moved device {device} to gateway {gateway}"),
        None => format!("let the group choose the owner of device {device}"),
    };
    let entry = entry("device-moved", &device, what);
    act(&admin, &by, &entry, |service| async move {
        service.move_lun(&device, gateway.as_deref()).await
    })
    .await
}

/// Unlike [`Admin::act`], lets settings changes proceed: a move may wait for this gateway to apply a new device.
async fn act<F>(
    admin: &Admin,
    by: &By,
    entry: &AuditEntry,
    work: impl FnOnce(Service) -> F,
) -> Answer<()>
where
    F: Future<Output = Result<(), ServiceError>> + Send + 'static,
{
    admin.expected(by)?;
    group(admin)?;
    let service = admin.san().running().ok_or_else(errors::no_ceph)?.clone();
    admin
        .ask(work(service))
        .await
        .map_err(|error| errors::service(&error))?;
    admin.audit(by, entry, None);
    Ok(Json(()))
}

fn entry(code: &'static str, subject: &str, what: String) -> AuditEntry {
    AuditEntry {
        code,
        subject: subject.to_owned(),
        what,
    }
}
