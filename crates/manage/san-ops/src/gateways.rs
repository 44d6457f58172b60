//! Reports on the gateway group, and moves its LUNs.

pub mod join;
pub mod membership;

use api::Result;
use api::gateway::{DeviceOwner, GroupInfo};
use changes::{Admin, AuditEntry, By, errors};
use iscsi_target::{Service, ServiceError};

fn group(admin: &Admin) -> Result<GroupInfo> {
    admin.san().gateways().ok_or_else(errors::no_ceph)
}

/// Shows the gateways and the owners of the RBD devices.
#[boxed::future]
pub async fn status(admin: Admin) -> Result<GroupInfo> {
    group(&admin)
}

/// Drains a gateway.
#[boxed::future]
pub async fn drain(admin: Admin, name: String, by: By) -> Result<()> {
    let entry = AuditEntry::new("gateway-drained", &name, format!("drained gateway {name}"));
    act(&admin, &by, &entry, |service| async move {
        service.drain_gateway(&name, true).await
    })
    .await
}

/// Resumes a drained gateway.
#[boxed::future]
pub async fn resume(admin: Admin, name: String, by: By) -> Result<()> {
    let entry = AuditEntry::new("gateway-resumed", &name, format!("resumed gateway {name}"));
    act(&admin, &by, &entry, |service| async move {
        service.drain_gateway(&name, false).await
    })
    .await
}

/// Removes a gateway that is down from the group.
#[boxed::future]
pub async fn remove(admin: Admin, name: String, by: By) -> Result<()> {
    let entry = AuditEntry::new("gateway-removed", &name, format!("removed gateway {name}"));
    let gateway = name.clone();
    let removed = act(&admin, &by, &entry, |service| async move {
        service.remove_gateway(&gateway).await
    })
    .await;
    // An interrupted join or removal leaves an entry for a gateway that is not a member.
    if removed.is_ok() || group(&admin)?.gateways.iter().all(|it| it.name != name) {
        admin.expected(&by)?;
        let gateway = name.clone();
        let found = admin.call_shared(move |object| object.remove_member(&gateway));
        if let Some(devices) = found.await? {
            report_lost_schedules(&admin, &name, &admin.san().config(), devices);
            let rotated = admin.alone_at_last(|admin| async move { admin.pull_shared().await });
            let pending =
                "the gateway was removed; the others keep trying to replace the group secret";
            return rotated.await.map_err(|problem| problem.detail(pending));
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

/// Chooses the gateway that owns an RBD device.
#[boxed::future]
pub async fn set_owner(admin: Admin, device: String, by: By, request: DeviceOwner) -> Result<()> {
    let DeviceOwner { gateway } = request;
    let what = match &gateway {
        Some(gateway) => format!("moved device {device} to gateway {gateway}"),
        None => format!("let the group choose the owner of device {device}"),
    };
    let entry = AuditEntry::new("device-moved", &device, what);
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
) -> Result<()>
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
    Ok(())
}
