//! Requests about the cluster that a device belongs to.

use api::{Result, problem};
use changes::{Admin, AuditEntry, By, errors, named};
use iscsi_target::{Enrolment, Signed};
use serde_json::Value;
use services::san::San;
use settings::Document;

use crate::peers::disk_grant::dismiss;

/// Assigns a device to a failover cluster.
#[boxed::future]
pub async fn enrol(admin: Admin, name: String, by: By, body: Value) -> Result<()> {
    let enrolment: Enrolment = parse(body)?;
    let lun = lun_of(&admin, &name)?;
    let done = format!("assigned device {name} to cluster {}", enrolment.cluster);
    let deed = AuditEntry::new("device-enrolled", &name, done);
    let enrol = move |service: San| async move { service.enrol(&lun, &enrolment).await };
    admin.act(by, deed, enrol).await
}

/// Releases a device from its cluster.
#[boxed::future]
pub async fn release(admin: Admin, name: String, by: By) -> Result<()> {
    crate::pools::check_not_pooled(&admin.current()?.document, &name, "release")?;
    let lun = lun_of(&admin, &name)?;
    if let Some(cluster) = admin.san().device(&name).and_then(|device| device.cluster) {
        let what = format!("remove the cluster's access to device {name}");
        let device = name.clone();
        let edit = move |document: &mut Document| {
            dismiss(document, &cluster.id, &device);
            Ok(())
        };
        admin.edit(by.clone(), what, edit).await?;
    }
    // The condition held for the document as it was.
    let by = by.unconditional();
    let done = format!("released device {name} from its cluster");
    let deed = AuditEntry::new("device-released", &name, done);
    let release = move |service: San| async move { service.release(&lun).await };
    admin.act(by, deed, release).await
}

/// Applies a change of disk ownership that a cluster has signed.
#[boxed::future]
pub async fn advance(admin: Admin, body: Value) -> Result<()> {
    let signed: Signed = parse(body)?;
    let service = admin.san().clone();
    let done = admin.ask(async move { service.advance(&signed).await });
    done.await.map_err(|error| errors::service(&error))
}

/// What initiators know a device by.
fn lun_of(admin: &Admin, name: &str) -> Result<String> {
    let device = admin.san().device(name);
    let device = named(device, "device", &format!("device {name}"))?;
    Ok(format!("naa.{}", device.naa))
}

/// The API cannot name these types, which belong to the data path.
fn parse<T: serde::de::DeserializeOwned>(body: Value) -> Result<T> {
    let invalid = problem!(InvalidRequest, "invalid request body");
    serde_json::from_value(body).map_err(|error| invalid.detail(error.to_string()))
}
