//! Creates a group, changes this gateway, and leaves the group.

use std::net::SocketAddr;

use api::gateway::{GatewayChange, LeaveGatewayGroup, NewGatewayGroup};
use api::view::Applied;
use api::{Code, Problem, Result, problem};
use changes::shared::{Shared, membership};
use changes::{Admin, By, errors};
use san_config::Config;
use settings::Document;

use super::{group, report_lost_schedules};
use crate::ceph_access::{Access, retry};
use crate::{ceph_access, limits};

/// Creates a gateway group with this host as its first gateway.
#[boxed::future]
pub async fn create(admin: Admin, by: By, new: NewGatewayGroup) -> Result<Applied> {
    refuse_member(&admin.current()?.document)?;
    let mut access = Access::resolve(&admin, &new.ceph, new.pool.as_deref().unwrap_or("rbd"))?;
    let pool = &access.settings.pool;
    if new.pool.is_some_and(|wanted| wanted != *pool) {
        return Err(problem!(
            Refused,
            "cannot change the pool: this host already keeps its gateway state in pool {pool}"
        )
        .next("omit --pool; RBD devices can be in any pool"));
    }
    access.settings.name = new.name.unwrap_or(access.settings.name);
    set_addresses(&mut access, new.addresses)?;
    check_cluster(&admin, &access).await?;
    let stored = admin.clone();
    let changed =
        admin.edit_with_secrets(by, "create a gateway group".to_owned(), move |document| {
            share_targets(&mut document.iscsi);
            Shared::of(&document.iscsi, &|name| stored.secret_of(name)).check_keys()?;
            Ok(((), access.store(document)?))
        });
    let applied = changed.await?.applied();
    wait_until_up(&admin).await?;
    Ok(applied)
}

fn share_targets(config: &mut Config) {
    let devices = config
        .devices
        .iter()
        .filter(|device| device.backing.is_rbd());
    let rbd: Vec<_> = devices.map(|device| &device.name).collect();
    for target in &mut config.targets {
        target.shared |= target.luns.iter().any(|lun| rbd.contains(&&lun.device));
    }
}

/// Changes this gateway's addresses or Ceph credentials.
#[boxed::future]
pub async fn change(admin: Admin, by: By, to: GatewayChange) -> Result<Applied> {
    let current = admin.current()?;
    let ceph = current.document.iscsi.ceph.as_ref();
    let ceph = ceph.ok_or_else(errors::no_ceph)?;
    let mut access = Access::resolve(&admin, &to.ceph, &ceph.pool)?;
    if !to.addresses.is_empty() {
        membership(&current.document).ok_or_else(no_group)?;
        set_addresses(&mut access, to.addresses)?;
    }
    check_cluster(&admin, &access).await?;
    let what = format!("change gateway {}", ceph.name);
    let changed =
        admin.edit_with_secrets(by, what, move |document| Ok(((), access.store(document)?)));
    let applied = changed.await?.applied();
    wait_until_up(&admin).await?;
    Ok(applied)
}

/// Checks that new credentials work, and lead to the cluster that the host already uses.
async fn check_cluster(admin: &Admin, access: &Access) -> Result<()> {
    if access.is_current {
        return Ok(());
    }
    let client = access.connect(admin).await?;
    let Some(previous) = access.previous.clone() else {
        return Ok(());
    };
    let check = move || {
        let pool = client.pool(&previous.pool).map_err(errors::ceph)?;
        let gateways = iscsi_target::gateway_numbers(&pool, &previous.group);
        if gateways
            .map_err(|error| errors::service(&error))?
            .is_empty()
        {
            return Err(problem!(
                Refused,
                "this host's gateway group does not exist in that Ceph cluster"
            )
            .next("check --ceph-conf; to use another cluster, first run `sanctum gateway leave`"));
        }
        Ok(())
    };
    ceph_access::call(admin, check).await
}

/// Leaves the gateway group.
#[boxed::future]
pub async fn leave(admin: Admin, by: By, request: LeaveGatewayGroup) -> Result<Applied> {
    let LeaveGatewayGroup { force } = request;
    let left = admin.alone(move |admin| async move {
        admin.expected(&by)?;
        let group = group(&admin)?;
        let active = &admin.current()?.document;
        let mut document = active.clone();
        // The repositories stay: if Ceph is lost, no other host may have their passwords.
        for device in active.iscsi.devices.iter().filter(|device| device.backing.is_rbd()) {
            document.unschedule(&device.name);
        }
        Shared::default().merge_into(&mut document.iscsi, &|name| admin.secret_of(name))?;
        document.iscsi.ceph = None;
        let mut others = group.gateways.iter().filter(|gateway| gateway.name != group.name);
        if !others.any(|gateway| gateway.up && !gateway.drained) {
            if !force && document.iscsi.devices != active.iscsi.devices {
                return Err(problem!(InUse, "cannot leave the group: no other gateway can serve its RBD devices")
                    .next("start or resume another gateway, delete the devices, or use --force"));
            }
            let (document, active) = (document.clone(), active.clone());
            let unlocked = admin.look(move |admin| Ok(admin.check_locks(&document, &active)));
            unlocked.await?.map_err(|error| Problem::new(Code::Refused, error.reason))?;
        }
        let name = group.name.clone();
        let unscheduled = match admin.call_shared(move |object| object.remove_member(&name)).await {
            Err(problem) if !force => {
                return Err(problem.next("try again later, or use --force and then `sanctum gateway remove` on another gateway"));
            }
            removed => removed.ok().flatten().unwrap_or_default(),
        };
        let left = admin.adopt_shared(&by, "leave the gateway group", document, Vec::new()).await;
        if left.is_err() {
            // Restores this gateway's entry.
            let _ = admin.pull_shared().await;
        }
        let mut left = left?;
        left.notes.extend(report_lost_schedules(&admin, &group.name, &active.iscsi, unscheduled));
        left.settled()
    });
    Ok(left.await?.applied())
}

pub(super) fn refuse_member(document: &Document) -> Result<()> {
    match membership(document) {
        None => Ok(()),
        Some(ceph) => Err(problem!(
            AlreadyExists,
            "this host is already gateway {} of a group",
            ceph.name
        )
        .next("change it with `sanctum gateway set`, or first run `sanctum gateway leave`")),
    }
}

pub(super) fn no_group() -> Problem {
    problem!(NotFound, "this host is not in a gateway group")
        .next("create one with `sanctum gateway create`")
}

/// Sets the addresses of the peer link.
pub(super) fn set_addresses(access: &mut Access, addresses: Vec<SocketAddr>) -> Result<()> {
    let next = "give an address of this host and a free port with --address";
    if addresses.is_empty() {
        let what = "a gateway needs an address for its peer link";
        return Err(Problem::new(Code::InvalidRequest, what).next(next));
    }
    access.settings.addresses = addresses;
    Ok(())
}

/// Waits until this gateway is a member and has synchronized the shared settings.
pub(super) async fn wait_until_up(admin: &Admin) -> Result<()> {
    let up = retry(Code::Busy, limits::GATEWAY_READY_TIME_MAX, || async {
        let group = group(admin)?;
        if !group
            .gateways
            .iter()
            .any(|gateway| gateway.name == group.name && gateway.up)
        {
            let reason = group.ceph_error.as_deref().unwrap_or("Ceph is slow");
            return Err(problem!(Busy, "the gateway has not started: {reason}")
                .next("check `sanctum gateway status`"));
        }
        admin
            .alone(|admin| async move { admin.pull_shared().await })
            .await
    });
    up.await
        .map_err(|problem| problem.detail("the settings were saved, and the gateway keeps trying"))
}
