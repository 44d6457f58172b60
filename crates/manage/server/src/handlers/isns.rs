//! `/isns`: registration with an iSNS server.

use api::Result;
use api::config::Isns;
use api::view::{Applied, IsnsShown};
use changes::{Admin, By};

use crate::{Routes, op};

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::isns(), show)
        .on(op::set_isns(), set)
        .on(op::remove_isns(), remove)
}

async fn show(admin: Admin) -> Result<IsnsShown> {
    let isns = admin.san().isns();
    Ok(IsnsShown { isns })
}

async fn set(admin: Admin, by: By, isns: Isns) -> Result<Applied> {
    let what = format!("register with iSNS server {}", isns.server);
    change(&admin, by, what, Some(isns)).await
}

async fn remove(admin: Admin, by: By) -> Result<Applied> {
    change(&admin, by, "disable iSNS".to_owned(), None).await
}

async fn change(admin: &Admin, by: By, what: String, isns: Option<Isns>) -> Result<Applied> {
    let changed = admin.edit(by, what, |document| {
        document.iscsi.isns = isns;
        Ok(())
    });
    Ok(changed.await?.applied())
}
