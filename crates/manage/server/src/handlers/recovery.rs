//! Handlers for configuration backups and support bundles.

use api::cluster::{LogQuery, ProcessReport};
use api::operations::table::recovery as op;
use api::recovery::{ConfigBackup, NewConfigBackup, RestoreCluster};
use api::task::{ObjectType, TaskKind};
use api::{Code, Problem, Result, Secret, problem};
use changes::host_backup::problem;
use changes::{Admin, AuditEntry, By};
use cluster_ops::restore::{Restore, restore};
use jiff::Timestamp;
use settings::backup::{Backup, CLUSTER, Label};
use tasks::blocking;

use super::cluster::workflows;
use crate::{App, Routes};

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::restore_cluster(), restore_cluster)
        .body_limit(api::limits::SETTINGS_BODY_BYTES_MAX)
        .on(op::back_up_cluster(), back_up_cluster)
        .on(op::back_up_host(), back_up_host)
        .on(op::host_log(), host_log)
        .on(op::support_bundle(), crate::support_bundle::collect)
}

async fn host_log(app: App, query: LogQuery) -> Result<Vec<String>> {
    app.read_log(query.seconds).await
}

async fn back_up_host(app: App, by: By, new: NewConfigBackup) -> Result<ConfigBackup> {
    let (content, warnings) = host_ops::site::backup::of_host(&app).await?;
    let name = app.current()?.document.service.name.clone();
    let id = app.cluster().trust().fingerprint().to_string();
    let label = Label::new(host_ops::host_setup::role(&app)?.name(), &name, &id);
    let text = encrypt(&app, &by, label, content, new.passphrase).await?;
    Ok(ConfigBackup {
        name,
        text,
        warnings,
    })
}

async fn back_up_cluster(app: App, by: By, new: NewConfigBackup) -> Result<ConfigBackup> {
    let node = app.node()?;
    let mut warnings = Vec::new();
    if node.member().voter().read().await.is_err() {
        warnings
            .push("this node has no quorum, so the backup may lack the latest changes".to_owned());
    }
    if node.id().is_none() {
        let what =
            "cannot back up the cluster: this node has no current copy of the cluster database";
        return Err(Problem::new(Code::Refused, what).next("run the command on another node"));
    }
    if !node.has_records() {
        let warning = "the backup has no users or alerts: they belong to each host until `sanctum cluster upgrade`";
        warnings.push(warning.to_owned());
    }
    let content = node.backup();
    let name = content.state.settings.name.clone();
    let label = Label::new(CLUSTER, &name, node.cluster());
    let text = encrypt(&app, &by, label, serde_json::json!(content), new.passphrase).await?;
    Ok(ConfigBackup {
        name,
        text,
        warnings,
    })
}

/// The text of a backup file. It is returned only after its audit event is on disk.
async fn encrypt(
    admin: &Admin,
    by: &By,
    label: Label,
    content: serde_json::Value,
    passphrase: Secret,
) -> Result<String> {
    let name = &label.name;
    let done = format!("backed up the configuration of {name}, including its secrets");
    let entry = AuditEntry::new("configuration-backed-up", name, done);
    let text = blocking(move || Backup::write(label, &content, passphrase.expose())).await?;
    let text = text.map_err(|error| problem(&error))?;
    admin.audit(by, &entry, None);
    admin.sync_audit(&entry).await?;
    Ok(text)
}

async fn restore_cluster(app: App, by: By, request: RestoreCluster) -> Result<ProcessReport> {
    let (text, passphrase) = (request.text, request.passphrase);
    let opened = blocking(move || {
        let file = Backup::parse(&text).map_err(|error| problem(&error))?;
        if file.label.kind != CLUSTER {
            let wrong = problem!(InvalidRequest, "the file is a host backup");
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
    let (host, name) = (app.cluster(), label.name);
    let objects = [ObjectType::Cluster.named(&name)];
    let what = format!("restore cluster {name}");
    let task = by.task(TaskKind::Restore, objects, what);
    workflows::run(&app, &by, task, |mut progress| async move {
        restore(host, wanted, &mut progress).await?;
        let created = label.created;
        let done = format!("restored the cluster from its backup of {created:.0}");
        Ok((progress, name, done))
    })
    .await
}
