//! Handlers for health and capacity.

use api::health::{
    CheckScope, FileSystemSpace, Health, HealthMute, ImageQuery, MuteFilter, NewMute,
    StorageCapacity,
};
use api::operations::table::health as op;
use api::{Code, Problem, Result, problem};
use changes::{AuditEntry, By};
use health::Mutes;

use crate::{App, Routes};

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::health(), show)
        .on(op::mute_check(), mute)
        .on(op::unmute_check(), unmute)
        .on(op::capacity(), capacity)
        .on(op::image_capacity(), image_capacity)
}

async fn show(app: App) -> Result<Health> {
    let snapshot = app.health().current(&app).await?;
    Ok(Health::clone(&snapshot.health))
}

async fn mute(app: App, mut by: By, new: NewMute) -> Result<HealthMute> {
    let scope = match app.cluster().node().is_some_and(|node| node.has_records()) {
        true => CheckScope::Cluster,
        false => CheckScope::Host,
    };
    let snapshot = app.health().current(&app).await?;
    let mute = Mutes::prepare(new, &snapshot.health, scope, &by.caller.name)?;
    let added = mute.clone();
    edit(&app, scope, Box::new(move |mutes| mutes.add(&added))).await?;
    by.why = Some(mute.reason.clone());
    let done = format!("muted {mute} until {:.0}", mute.until);
    app.record(&by, "check-muted", &mute.check, done);
    Ok(mute)
}

async fn unmute(app: App, check: String, by: By, filter: MuteFilter) -> Result<Vec<HealthMute>> {
    // Another node may just have added the mute.
    if let Some(node) = app.cluster().node() {
        monitoring::alerts::catch_up(&node).await;
        app.health().evaluate_now().await;
    }
    let mut mutes = app.health().current(&app).await?.health.mutes.clone();
    mutes.retain(|mute| {
        mute.check == check
            && filter.selects(mute.filter.subject.as_ref(), mute.filter.host.as_ref())
    });
    let (of_members, mutes): (Vec<_>, Vec<_>) = mutes
        .into_iter()
        .partition(|mute| mute.scope == CheckScope::Member);
    if let Some(mute) = of_members.first().filter(|_| mutes.is_empty()) {
        let what = format!("cannot unmute {mute} here: the mute is stored on that host");
        return Err(Problem::new(Code::Refused, what).next("unmute the check there"));
    }
    if mutes.is_empty() {
        return Err(
            problem!(NotFound, "cannot unmute {check}: no such mute exists")
                .next("list the mutes with `sanctum health`"),
        );
    }
    for scope in [CheckScope::Cluster, CheckScope::Host] {
        let ended = Vec::from_iter(mutes.iter().filter(|mute| mute.scope == scope).cloned());
        if ended.is_empty() {
            continue;
        }
        let done = format!(
            "unmuted {}",
            Vec::from_iter(ended.iter().map(ToString::to_string)).join(", ")
        );
        let entry = AuditEntry::new("check-unmuted", &check, done);
        let remove = move |stored: &mut Mutes| {
            stored.remove(&ended);
            Ok(())
        };
        edit(&app, scope, Box::new(remove)).await?;
        app.audit(&by, &entry, None);
    }
    Ok(mutes)
}

type Edit = Box<dyn Fn(&mut Mutes) -> Result<()> + Send>;

/// Changes the mutes of the cluster or of this host, and waits until this host's health shows the change.
async fn edit(app: &App, scope: CheckScope, edit: Edit) -> Result<()> {
    if scope == CheckScope::Cluster {
        host_ops::records::edit(app, Mutes::RECORD, edit).await?;
    } else {
        let app = app.clone();
        tasks::blocking(move || app.health().edit_mutes(&app, &edit)).await??;
    }
    app.health().evaluate_now().await;
    Ok(())
}

async fn capacity(app: App) -> Result<StorageCapacity> {
    Ok(app.health().current(&app).await?.capacity.clone())
}

async fn image_capacity(app: App, by: By, request: ImageQuery) -> Result<FileSystemSpace> {
    let ImageQuery { path } = request;
    if path.is_some() {
        let next = "omit the path, or ask an administrator";
        by.needs_admin("inspect a path on this host", next)?;
    }
    app.health().image_space(&app, path).await
}
