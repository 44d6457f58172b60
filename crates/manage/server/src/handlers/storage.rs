//! Binds the operations of `storage_ops`.

use api::operations::table::storage as op;

use crate::Routes;

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::storage(), storage_ops::status)
        .on(op::storage_candidates(), storage_ops::candidates)
        .on(op::plan_storage(), storage_ops::plan)
        .on(op::change_storage(), storage_ops::change)
        .on(op::recover_storage(), storage_ops::recover)
        .on(op::destroy_storage(), storage_ops::destroy)
        .on(op::forget_storage(), storage_ops::forget)
}
