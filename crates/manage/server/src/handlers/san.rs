//! Binds the operations of `san_ops`.

use api::Result;
use api::request::Page;
use api::view::DeviceView;
use axum::middleware::from_fn;
use changes::Admin;
use san_ops::requests::{backups, device_owner, pools, schedules, snapshot_exports, snapshots};
use san_ops::{devices, gateways, luns};

use crate::middleware::run_to_completion;
use crate::paging::{Part, part};
use crate::{Routes, op};

pub(super) fn routes() -> Routes {
    let data = backups().merge(snapshots()).merge(snapshot_exports());
    let storage = devices().merge(gateways()).merge(pools());
    data.merge(schedules()).merge(storage)
}

async fn list(admin: Admin, page: Page) -> Result<Part<DeviceView>> {
    Ok(part(devices::list(&admin)?, &page, |view| {
        view.device.name.clone()
    }))
}

fn devices() -> Routes {
    Routes::default()
        .on(op::devices(), list)
        .on(op::create_lun(), luns::create)
        .on(op::connection(), luns::connection)
        .on(op::add_device(), devices::add)
        .on(op::device(), devices::show)
        .on(op::change_device(), devices::change)
        .on(op::remove_device(), devices::remove)
        .on(op::load_device(), devices::load)
        .on(op::eject_device(), devices::eject)
        .on(op::clear_reservations(), devices::clear_reservations)
}

fn gateways() -> Routes {
    use api::operations::table::gateways as op;
    Routes::default()
        .on(op::gateways(), gateways::status)
        .on(op::drain_gateway(), gateways::drain)
        .on(op::resume_gateway(), gateways::resume)
        .on(op::remove_gateway(), gateways::remove)
        .on(op::set_device_owner(), gateways::set_owner)
        .on(op::create_gateway_group(), gateways::membership::create)
        .on(op::change_gateway(), gateways::membership::change)
        .on(op::leave_gateway_group(), gateways::membership::leave)
        .on(op::gateway_token(), gateways::join::token)
        .on(op::gateway_recovery_key(), gateways::join::recovery_key)
        .on(op::join_gateway_group(), gateways::join::join)
        .wrap(|router| router.layer(from_fn(run_to_completion)))
}

fn backups() -> Routes {
    use api::operations::table::backups as op;
    Routes::default()
        .on(op::add_repository(), backups::add)
        .on(op::remove_repository(), backups::remove)
        .on(op::stored_configuration(), backups::configuration)
        .wrap(|router| router.layer(from_fn(run_to_completion)))
        .on(op::repositories(), backups::repositories)
        .on(op::backups(), backups::list)
        .on(op::run_backup(), backups::run)
        .on(op::verify_backups(), backups::verify)
        .on(op::repair_backups(), backups::repair)
        .on(op::restore_backup(), devices::restore::add)
        .on(op::prune_backups(), backups::prune)
        .on(op::preview_prune(), backups::preview)
}

fn pools() -> Routes {
    use api::operations::table::pools as op;
    Routes::default()
        .on(op::pools(), pools::list)
        .on(op::add_pool(), pools::add)
        .on(op::pool(), pools::show)
        .on(op::change_pool(), pools::change)
        .on(op::release_pool(), pools::release)
        .on(op::remove_pool(), pools::remove)
}

fn schedules() -> Routes {
    use api::operations::table::schedules as op;
    Routes::default()
        .on(op::schedules(), schedules::list)
        .on(op::add_schedule(), schedules::add)
        .on(op::schedule(), schedules::show)
        .on(op::replace_schedule(), schedules::replace)
        .on(op::remove_schedule(), schedules::remove)
        .on(op::run_schedule(), schedules::run)
        .on(op::preview_schedule(), schedules::preview)
}

fn snapshots() -> Routes {
    use api::operations::table::snapshots as op;
    Routes::default()
        .on(op::remove_snapshot(), snapshots::remove)
        .on(op::lock_snapshot(), snapshots::lock)
        .on(op::stop_tracking(), snapshots::stop_tracking)
        .wrap(|router| router.layer(from_fn(run_to_completion)))
        .on(op::snapshots(), snapshots::list)
        .on(op::add_snapshot(), snapshots::add)
        .on(op::snapshot_estimate(), snapshots::estimate)
        .on(op::snapshot(), snapshots::show)
        .on(op::clone_snapshot(), devices::clone::add)
        .on(op::roll_back_snapshot(), snapshots::roll_back)
}

fn snapshot_exports() -> Routes {
    use api::operations::table::snapshot_exports as op;
    Routes::default()
        .on(op::export_snapshot(), snapshot_exports::start)
        .on(op::unexport_snapshot(), snapshot_exports::end)
        .wrap(|router| router.layer(from_fn(run_to_completion)))
        .on(op::snapshot_exports(), snapshot_exports::list)
        .on(op::snapshot_changes(), snapshot_exports::changed_extents)
}

pub(super) fn device_owner() -> Routes {
    Routes::default()
        .on(op::claim_device(), device_owner::enrol)
        .on(op::release_device(), device_owner::release)
        .on(op::advance_owner(), device_owner::advance)
}
