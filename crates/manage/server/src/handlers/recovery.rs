//! Handlers for configuration backups and support bundles.

use api::cluster::{LogQuery, ProcessReport};
use api::operations::table::recovery as op;
use api::recovery::{ConfigBackup, NewConfigBackup, RestoreCluster};
use api::{Code, Problem, Secret};
use axum::Json;
use axum::extract::State;
use changes::host_backup::{HostBackup, problem};
use changes::{Admin, AuditEntry, By};
use cluster_ops::Progress;
use cluster_ops::restore::{Restore, restore};
use jiff::Timestamp;
use serde::Serialize;
use settings::Role;
use settings::backup::{Backup, CLUSTER, Label};
use tasks::blocking;

use super::cluster::workflows::report;
use super::settings::traced;
use crate::app::App;
use crate::extract::{Body, Params};
use crate::response::Answer;
use crate::routes::Routes;

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::restore_cluster(), restore_cluster)
        .body_limit(api::limits::SETTINGS_BODY_BYTES_MAX)
        .on(op::back_up_cluster(), back_up_cluster)
        .on(op::back_up_host(), back_up_host)
        .on(op::host_log(), host_log)
}

async fn host_log(State(app): State<App>, Params(query): Params<LogQuery>) -> Answer<Vec<String>> {
    Ok(Json(app.read_log(query.seconds).await?))
}

async fn back_up_host(
    State(app): State<App>,
    by: By,
    Body(new): Body<NewConfigBackup>,
) -> Answer<ConfigBackup> {
    // A damaged host key must not replace a good backup.
    app.cluster().is_itself()?;
    let read =
        |admin: &Admin| HostBackup::read(admin.data_dir().path(), admin.current()?.text.clone());
    let (content, warnings) = app
        .alone(move |admin| async move { admin.look(read).await })
        .await?;
    let current = app.current()?;
    let kind = match current.document.service.role {
        Role::San => "san",
        Role::Node => "node",
        Role::Witness => "witness",
        Role::Branch => "branch",
    };
    let name = current.document.service.name.clone();
    let label = Label::new(
        kind,
        &name,
        &app.cluster().trust().fingerprint().to_string(),
    );
    let text = encrypt(&app, &by, label, content, new.passphrase).await?;
    Ok(Json(ConfigBackup {
        name,
        text,
        warnings,
    }))
}

async fn back_up_cluster(
    State(app): State<App>,
    by: By,
    Body(new): Body<NewConfigBackup>,
) -> Answer<ConfigBackup> {
    let node = app.node()?;
    let mut warnings = Vec::new();
    if node.member().voter().read().await.is_err() {
        warnings
            .push("this node has no quorum, so the backup may lack the latest changes".to_owned());
    }
    if node.id().is_none() {
        let what =
            "cannot back up the cluster: this node has no current copy of the cluster database";
        return Err(Problem::new(Code::Refused, what)
            .next("run the command on another node")
            .into());
    }
    if !node.has_records() {
        let warning = "the backup has no users or alerts: they belong to each host until `sanctum cluster upgrade`";
        warnings.push(warning.to_owned());
    }
    let content = node.backup();
    let name = content.state.settings.name.clone();
    let label = Label::new(CLUSTER, &name, node.cluster());
    let text = encrypt(&app, &by, label, content, new.passphrase).await?;
    Ok(Json(ConfigBackup {
        name,
        text,
        warnings,
    }))
}

/// The text of a backup file. It is returned only after its audit event is on disk.
async fn encrypt(
    admin: &Admin,
    by: &By,
    label: Label,
    content: impl Serialize + Send + 'static,
    passphrase: Secret,
) -> Result<String, Problem> {
    let name = &label.name;
    let entry = AuditEntry {
        code: "configuration-backed-up",
        what: format!("backed up the configuration of {name}, including its secrets"),
        subject: name.clone(),
    };
    let text = blocking(move || Backup::write(label, &content, passphrase.expose())).await?;
    let text = text.map_err(|error| problem(&error))?;
    admin.audit(by, &entry, None);
    traced(admin, &entry).await?;
    Ok(text)
}

async fn restore_cluster(
    State(app): State<App>,
    by: By,
    Body(request): Body<RestoreCluster>,
) -> Answer<ProcessReport> {
    let (text, passphrase) = (request.text, request.passphrase);
    let opened = blocking(move || {
        let file = Backup::parse(&text).map_err(|error| problem(&error))?;
        if file.label.kind != CLUSTER {
            let wrong = Problem::new(Code::InvalidRequest, "the file is a host backup");
            return Err(wrong.next("restore it with `sanctum host restore`"));
        }
        let content = file.open(passphrase.expose());
        Ok((content.map_err(|error| problem(&error))?, file.label))
    });
    let (backup, label) = opened.await??;
    let age = Timestamp::now().as_second() - label.created.as_second();
    let wanted = Restore {
        backup,
        age_seconds: u32::try_from(age).unwrap_or(0),
        node_tokens: request.nodes.iter().map(Secret::expose).collect(),
        witness_token: request.witness.as_ref().map(Secret::expose),
        force: request.force,
    };
    let mut progress = Progress::new(|step| tracing::info!(?step, "cluster restore"));
    Box::pin(restore(app.cluster(), wanted, &mut progress)).await?;
    let what = format!(
        "restored the cluster from its backup of {:.0}",
        label.created
    );
    Ok(report(&app, &by, &label.name, &what, progress).await)
}
