//! `/devices/{device}/cluster` and `/owners`: the cluster that a device belongs to, and its current owner.

use api::Problem;
use api::operations::table as op;
use axum::Json;
use axum::extract::State;
use changes::{Admin, AuditEntry, By, errors};
use iscsi_target::{Enrolment, Signed};
use services::san::San;
use settings::Document;

use super::named;
use crate::extract::{Body, Names};
use crate::peer_api::disk_grant::dismiss;
use crate::response::Answer;
use crate::routes::Routes;

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::claim_device(), enrol)
        .on(op::release_device(), release)
        .on(op::advance_owner(), advance)
}

/// Gives a disk to a cluster: nobody writes it until the cluster says who.
async fn enrol(
    State(admin): State<Admin>,
    Names(name): Names<String>,
    by: By,
    Body(enrolment): Body<Enrolment>,
) -> Answer<()> {
    let lun = lun_of(&admin, &name)?;
    let deed = AuditEntry {
        code: "device-enrolled",
        what: format!("assigned device {name} to cluster {}", enrolment.cluster),
        subject: name,
    };
    let enrol = move |service: San| async move { service.enrol(&lun, &enrolment).await };
    Ok(Json(admin.act(by, deed, enrol).await?))
}

/// Takes a disk away from its cluster, which may be gone for good: its nodes are let in no more, then the disk is
/// anybody's.
async fn release(State(admin): State<Admin>, Names(name): Names<String>, by: By) -> Answer<()> {
    crate::pools::check_not_pooled(&admin.current()?.document, &name, "release")?;
    let lun = lun_of(&admin, &name)?;
    let mut devices = admin.san().devices().into_iter();
    let cluster = devices.find(|device| device.name == name);
    if let Some(cluster) = cluster.and_then(|device| device.cluster) {
        let (what, device) = (
            format!("remove the cluster's access to device {name}"),
            name.clone(),
        );
        let edit = move |document: &mut Document| {
            dismiss(document, &cluster.id, &device);
            Ok(())
        };
        admin.edit(by.clone(), what, edit).await?;
    }
    // The condition held for the document as it was.
    let by = By { expect: None, ..by };
    let deed = AuditEntry {
        code: "device-released",
        what: format!("released device {name} from its cluster"),
        subject: name,
    };
    let release = move |service: San| async move { service.release(&lun).await };
    Ok(Json(admin.act(by, deed, release).await?))
}

/// Carries out a call that the cluster has signed, whoever brings it. That is no operator's change, and
/// takes no turn among them: a failover waits for nobody.
async fn advance(State(admin): State<Admin>, Body(signed): Body<Signed>) -> Answer<()> {
    let service = admin.san().clone();
    let done = admin.ask(async move { service.advance(&signed).await });
    Ok(Json(done.await.map_err(|error| errors::service(&error))?))
}

/// What initiators know a device by.
fn lun_of(admin: &Admin, name: &str) -> Result<String, Problem> {
    let mut devices = admin.san().devices().into_iter();
    let found = devices.find(|device| device.name == name);
    let device = named(found, "device", &format!("device {name}"))?;
    Ok(format!("naa.{}", device.naa))
}
