//! `/discovery`: authentication of discovery sessions.

use api::Result;
use api::config::Authentication;
use api::view::Applied;
use changes::{Admin, By};

use crate::{Routes, op};

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::discovery(), show)
        .on(op::set_discovery(), set)
}

/// Nothing asked reads as an empty proof.
async fn show(admin: Admin) -> Result<Authentication> {
    let proof = admin.current()?.document.iscsi.discovery.clone();
    Ok(proof.unwrap_or_default())
}

async fn set(admin: Admin, by: By, proof: Authentication) -> Result<Applied> {
    let open = proof == Authentication::default();
    let what = match open {
        true => "allow discovery without authentication".to_owned(),
        false => format!("require CHAP for discovery: {}", proof.accounts.join(", ")),
    };
    let changed = admin.edit(by, what, move |document| {
        document.iscsi.discovery = (!open).then_some(proof);
        Ok(())
    });
    Ok(changed.await?.applied())
}
