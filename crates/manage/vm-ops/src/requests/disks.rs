//! Handlers for a cluster's pools and their disks.

use api::cluster::{ClusterView, ProcessReport};
use api::cluster_pools::{Adoption, ClusterPool, NewClusterPool, NewPoolDisk, PoolDiskSize};
use api::operations::table::cluster_pools as op;
use api::view::Task;
use api::{Code, Problem};
use axum::Json;
use axum::extract::State;
use changes::By;
use cluster::Command;
use cluster::model::Disk;
use cluster_ops::members::look;
use node::pool::Source;
use pool_ops::{Lock, NewDisk, Operation};
use user_text::size;

use super::cluster::{act, workflows};
use crate::app::App;
use crate::extract::{Body, Names};
use crate::response::Answer;
use crate::routes::Routes;
use crate::vm_backups::snapshots::check_no_locks;
use crate::vm_create::spawn;

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::cluster_pools(), list)
        .on(op::cluster_pool(), show)
        .on(op::add_cluster_pool(), add)
        .on(op::remove_cluster_pool(), remove)
        .on(op::adopt_orphan(), adopt)
        .on(op::delete_orphan(), delete_orphan)
        .on(op::create_pool_disk(), create_disk)
        .on(op::resize_pool_disk(), resize_disk)
        .on(op::delete_pool_disk(), delete_disk)
}

async fn list(State(app): State<App>) -> Answer<Vec<ClusterPool>> {
    Ok(Json(app.pool_monitor().survey(&app.node()?).await))
}

async fn show(State(app): State<App>, Names(pool): Names<String>) -> Answer<ClusterPool> {
    Ok(Json(pool_ops::view(&app.node()?, &pool).await?))
}

async fn add(
    State(app): State<App>,
    by: By,
    Body(new): Body<NewClusterPool>,
) -> Answer<ProcessReport> {
    let (name, mut progress) = (&new.name, workflows::progress());
    let remote = new.remote_name.as_ref().unwrap_or(name);
    Box::pin(cluster_ops::pools::add(
        app.cluster(),
        name,
        remote,
        new.san.expose(),
        &mut progress,
    ))
    .await?;
    Ok(workflows::report(&app, &by, name, &format!("added pool {name}"), progress).await)
}

async fn remove(State(app): State<App>, Names(pool): Names<String>, by: By) -> Answer<ClusterView> {
    let command = look(&app.node()?, |state| {
        cluster_ops::pools::removal(state, &pool)
    });
    act(&app, &by, command, &pool, &format!("removed pool {pool}")).await
}

async fn adopt(
    State(app): State<App>,
    Names((pool, id)): Names<(String, String)>,
    by: By,
    Body(Adoption { name }): Body<Adoption>,
) -> Answer<Task> {
    let (node, subject, what) = (app.node()?, pool.clone(), format!("adopt orphan {id}"));
    Ok(Json(spawn(&app, by, &subject, what, |_| async move {
        let name = pool_ops::adopt(&node, &pool, &id, name).await?;
        Ok(format!("adopted orphan {id} as cluster disk {name}"))
    })?))
}

async fn delete_orphan(
    State(app): State<App>,
    Names((pool, id)): Names<(String, String)>,
    by: By,
) -> Answer<Task> {
    let (node, subject, what) = (app.node()?, pool.clone(), format!("delete orphan {id}"));
    Ok(Json(spawn(&app, by, &subject, what, |_| async move {
        pool_ops::delete_orphan(&node, &pool, &id).await?;
        Ok(format!("deleted orphan {id}"))
    })?))
}

/// Refuses the size of a new disk that probably lacks its unit.
pub(crate) fn check_size(bytes: u64) -> Result<(), Problem> {
    let least = pool_ops::limits::DISK_BYTES_MIN;
    if bytes >= least {
        return Ok(());
    }
    let what = format!(
        "a disk of {} is too small: the minimum is {}",
        size::show(bytes),
        size::show(least)
    );
    Err(Problem::new(Code::InvalidRequest, what).next("give the size with a unit, such as 40G"))
}

async fn create_disk(State(app): State<App>, by: By, Body(new): Body<NewPoolDisk>) -> Answer<Task> {
    let NewPoolDisk {
        name,
        size,
        pool,
        format,
    } = new;
    check_size(size)?;
    if let Some(format) = format
        .as_deref()
        .filter(|format| !["ext4", "xfs"].contains(format))
    {
        return Err(Problem::new(
            Code::InvalidRequest,
            format!("unknown file system {format:?}"),
        )
        .next("use ext4 or xfs")
        .into());
    }
    let (node, subject, what) = (app.node()?, name.clone(), format!("create disk {name}"));
    Ok(Json(spawn(
        &app,
        by,
        &subject,
        what.clone(),
        |running| async move {
            let pool = pool_ops::choose(&node, pool.as_deref())?;
            let mut operation = Operation::begin(&node, &what, Lock::None).await?;
            let new = vec![NewDisk {
                name: name.clone(),
                size,
                source: Source::Blank,
            }];
            let mut created = operation
                .create(&pool, &pool_ops::new_uuid()?, new, &running)
                .await?;
            let formatted =
                created
                    .pop()
                    .filter(|_| format.is_some())
                    .map(|disk| Command::AddDisk {
                        name: name.clone(),
                        disk: Disk { format, ..disk },
                    });
            operation.commit(Vec::from_iter(formatted)).await?;
            Ok(format!("created cluster disk {name} in pool {pool}"))
        },
    )?))
}

async fn resize_disk(
    State(app): State<App>,
    Names(name): Names<String>,
    by: By,
    Body(new): Body<PoolDiskSize>,
) -> Answer<Task> {
    let (node, subject, what) = (app.node()?, name.clone(), format!("resize disk {name}"));
    Ok(Json(spawn(&app, by, &subject, what, |_| async move {
        pool_ops::grow(&node, &name, new.size).await?;
        Ok(format!(
            "resized cluster disk {name} to {}",
            size::show(new.size)
        ))
    })?))
}

async fn delete_disk(State(app): State<App>, Names(name): Names<String>, by: By) -> Answer<Task> {
    let (node, subject, what) = (app.node()?, name.clone(), format!("delete disk {name}"));
    Ok(Json(spawn(&app, by, &subject, what, |_| async move {
        check_no_locks(&node, std::slice::from_ref(&name)).await?;
        pool_ops::ask(&node, Command::DeleteDisk { name: name.clone() }).await?;
        Ok(format!("deleted cluster disk {name}"))
    })?))
}
