//! Operations that span several hosts. Each runs a workflow of `cluster_ops` and answers with its report.

pub(crate) mod array;
#[cfg(test)]
mod tests;

use api::cluster::{Admit, ArrayLun, ForceQuorum, NewCluster, NewDisk, ProcessReport, Removal};
use api::creation::CreationShown;
use api::task::{ObjectType, TaskKind};
use api::{Result, Secret, problem};
use changes::By;
use cluster::model::DiskWitness;
use cluster_ops::disks::{Array, LunAddress};
use cluster_ops::outcome::Goal;
use cluster_ops::{Progress, disk_witness, disks, lifecycle, nodes, witness};
use host_ops::creation::step_view;
use tasks::NewTask;

use self::array::ForeignLun;
use crate::{App, Routes, cluster_problem, op};

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::create_cluster(), create)
        .on(op::cluster_creation(), creation)
        .on(op::destroy_cluster(), destroy)
        .on(op::add_node(), add_node)
        .on(op::evict_node(), remove_node)
        .on(op::set_witness(), set_witness)
        .on(op::set_disk_witness(), set_disk_witness)
        .on(op::remove_witness(), remove_witness)
        .on(op::add_cluster_disk(), add_disk)
        .on(op::remove_cluster_disk(), remove_disk)
        .on(op::force_quorum(), force)
}

/// A task of `by` that changes this host's cluster.
pub(crate) fn change(app: &App, by: &By, what: &str) -> NewTask {
    let name = super::known(app).map(|view| view.name).unwrap_or_default();
    let objects = [ObjectType::Cluster.named(&name)];
    by.task(TaskKind::Change, objects, what.to_owned())
}

/// A workflow's progress, and the subject and the sentence of its audit event.
type Ended = Result<(Progress, String, String), cluster_ops::Error>;

/// Runs a workflow as a task, and records who ran it.
pub(crate) async fn run<F: Future<Output = Ended> + Send>(
    app: &App,
    by: &By,
    task: NewTask,
    work: impl FnOnce(Progress) -> F + Send,
) -> Result<ProcessReport> {
    let progress = Progress::new(|step| tracing::debug!(?step, "cluster workflow"));
    run_with(app, by, task, progress, Box::new(|it| Box::pin(work(it)))).await
}

async fn run_with<'a>(
    app: &App,
    by: &By,
    task: NewTask,
    mut progress: Progress,
    work: Box<dyn FnOnce(Progress) -> boxed::BoxFuture<'a, Ended> + Send + 'a>,
) -> Result<ProcessReport> {
    let mut report = None;
    let slot = &mut report;
    let result = app.tasks().run(task, |running| async move {
        let shared = (app.clone(), running.clone(), Goal::new(app.cluster()));
        running.set_goal(&shared.2).await;
        progress.set_checkpoint(Box::new(move |what, last| {
            let (app, running, mut goal) = shared.clone();
            running.step(what);
            goal.last = last;
            Box::pin(async move {
                if goal.last.is_some() {
                    running.set_goal(&goal).await;
                }
                app.step("run the step").await.map_err(|it| it.what)
            })
        }));
        let (progress, subject, done) = work(progress).await.map_err(cluster_problem)?;
        app.step("report the result").await.ok();
        let steps = progress.report();
        let failed = steps.steps.iter().find(|step| step.failed);
        if failed.is_none() {
            running.set_goal(&Goal::FINISHED).await;
            app.step("report the audit event").await.ok();
        }
        let done = done + failed.map_or("", |_| "; some steps failed");
        app.vms.audit(by, &subject, &done, "").await;
        running.conclude(&done);
        *slot = Some(ProcessReport {
            steps: steps.steps.iter().map(step_view).collect(),
            next_steps: steps.next_steps.clone(),
        });
        failed.map_or(Ok(()), |step| {
            Err(problem!(Refused, "cannot {}: {}", step.what, step.detail))
        })
    });
    // A failed step fails the task, but the response is still the report.
    let problem = result.await.err();
    report.ok_or_else(|| problem.unwrap_or_else(tasks::interrupted))
}

async fn create(app: App, by: By, new: NewCluster) -> Result<ProcessReport> {
    let cluster = lifecycle::NewCluster {
        name: &new.name,
        addresses: &new.addresses,
        sensitivity: new.sensitivity,
        node_tokens: new.nodes.iter().map(Secret::expose).collect(),
        witness_token: new.witness.as_ref().map(Secret::expose),
    };
    let (host, name) = (app.cluster(), &new.name);
    let objects = [ObjectType::Cluster.named(name)];
    let task = by.task(TaskKind::Create, objects, format!("create cluster {name}"));
    let progress = app.creation.begin(name)?;
    let work = |mut progress| async move {
        lifecycle::create(host, cluster, &mut progress).await?;
        Ok((progress, name.clone(), format!("created cluster {name}")))
    };
    let report = run_with(&app, &by, task, progress, Box::new(|it| Box::pin(work(it))))
        .await
        .inspect_err(|problem| app.creation.fail(problem))?;
    app.creation.finish(host, &report).await;
    Ok(report)
}

async fn creation(app: App) -> Result<CreationShown> {
    let creation = app.creation.current(app.cluster()).await;
    Ok(CreationShown { creation })
}

async fn destroy(app: App, by: By, Removal { force }: Removal) -> Result<ProcessReport> {
    let host = app.cluster();
    let task = NewTask {
        kind: TaskKind::Delete,
        ..change(&app, &by, "destroy the cluster")
    };
    run(&app, &by, task, |mut progress| async move {
        let name = lifecycle::destroy(host, force, &mut progress).await?;
        Ok((progress, name, "destroyed the cluster".to_owned()))
    })
    .await
}

async fn force(app: App, by: By, ForceQuorum { confirm }: ForceQuorum) -> Result<ProcessReport> {
    let host = app.cluster();
    let task = change(&app, &by, "force quorum");
    run(&app, &by, task, |mut progress| async move {
        lifecycle::force_quorum(host, &confirm, &mut progress).await?;
        let done = "forced quorum on this node".to_owned();
        Ok((progress, "cluster".to_owned(), done))
    })
    .await
}

async fn add_node(app: App, by: By, Admit { token }: Admit) -> Result<ProcessReport> {
    let host = app.cluster();
    let task = change(&app, &by, "add a node");
    run(&app, &by, task, |mut progress| async move {
        let name = nodes::add(host, token.expose(), &mut progress).await?;
        Ok((progress, name.clone(), format!("added node {name}")))
    })
    .await
}

async fn remove_node(app: App, name: String, by: By, request: Removal) -> Result<ProcessReport> {
    let Removal { force } = request;
    storage_ops::check_removal(&app.storage, &name).await?;
    let host = app.cluster();
    let objects = [ObjectType::Host.named(&name)];
    let task = by.task(TaskKind::Delete, objects, format!("evict node {name}"));
    run(&app, &by, task, |mut progress| async move {
        nodes::evict(host, &name, force, &mut progress).await?;
        Ok((progress, name.clone(), format!("evicted node {name}")))
    })
    .await
}

async fn set_witness(app: App, by: By, Admit { token }: Admit) -> Result<ProcessReport> {
    let host = app.cluster();
    let task = change(&app, &by, "set the witness");
    run(&app, &by, task, |mut progress| async move {
        let name = witness::set(host, token.expose(), &mut progress).await?;
        Ok((progress, name.clone(), format!("set {name} as the witness")))
    })
    .await
}

async fn set_disk_witness(app: App, by: By, new: ArrayLun) -> Result<ProcessReport> {
    let lun = array::address(&new).await?;
    let (app, task) = (&app, change(&app, &by, "set the witness"));
    run(app, &by, task, |mut progress| async move {
        let node = &app.cluster().needed()?;
        disk_witness::set(node, lun, &ForeignLun { app, node, lun }, &mut progress).await?;
        Ok((
            progress,
            DiskWitness::NAME.to_owned(),
            format!("set {lun} as the witness"),
        ))
    })
    .await
}

async fn remove_witness(app: App, by: By) -> Result<ProcessReport> {
    let host = app.cluster();
    let task = change(&app, &by, "remove the witness");
    run(&app, &by, task, |mut progress| async move {
        let name = witness::remove(host, &mut progress).await?;
        Ok((progress, name.clone(), format!("removed witness {name}")))
    })
    .await
}

async fn add_disk(app: App, by: By, new: NewDisk) -> Result<ProcessReport> {
    let disk = disks::NewDisk {
        name: &new.name,
        target: &new.target,
        lun: new.lun,
        format: new.format.as_deref(),
    };
    let task = change(&app, &by, &format!("add cluster disk {}", new.name));
    let (app, host, new) = (&app, app.cluster(), &new);
    run(app, &by, task, |mut progress| async move {
        if let Some(token) = &new.san {
            disks::add(host, disk, token.expose(), &mut progress).await?;
        } else {
            let node = host.needed()?;
            let chap = new
                .chap_user
                .as_deref()
                .zip(new.chap_secret.as_ref().map(Secret::expose));
            let lun = LunAddress {
                target: &new.target,
                lun: new.lun,
                portals: &new.portals,
                chap,
            };
            let array = ForeignLun {
                app,
                node: &node,
                lun,
            };
            let mut untested = None;
            let identity = async {
                let identity = array.identify().await?;
                untested = array.check_fencing(&identity).await?;
                Ok(identity)
            };
            let added =
                disks::add_third_party(host, disk, &new.portals, chap, identity, &mut progress);
            Box::pin(added).await?;
            if let Some(why) = untested {
                progress.advise(format!(
                    "fencing was not tested: {why}. Fix that, then run `sanctum cluster validate`"
                ));
            }
        }
        let done = format!("added cluster disk {}", new.name);
        Ok((progress, new.name.clone(), done))
    })
    .await
}

async fn remove_disk(app: App, name: String, by: By) -> Result<ProcessReport> {
    let host = app.cluster();
    let task = change(&app, &by, &format!("remove cluster disk {name}"));
    run(&app, &by, task, |mut progress| async move {
        disks::remove(host, &name, &mut progress).await?;
        let done = format!("removed cluster disk {name}");
        Ok((progress, name, done))
    })
    .await
}
