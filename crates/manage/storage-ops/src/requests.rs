//! Shows, destroys and forgets the storage.

use api::health::HealthCheck;
use api::storage::{StorageCandidates, StorageConfirmation, StorageView};
use api::task::{Task, TaskKind};
use api::{Result, problem};
use changes::By;
use cluster::Command;
use cluster::pool::PoolCommand;
use cluster::storage::{Host, Layout, Stage, Storage};
use serde_json::json;
use storage_rules::report::Report;
use storage_rules::request::{Candidate, Request};

use crate::goal::{self, Goal};
use crate::site::{Site, decode};
use crate::{StorageOps, gateway};

/// The status, from memory. It needs no quorum.
#[boxed::future]
pub async fn status(ops: StorageOps) -> Result<StorageView> {
    Ok(match ops.site()?.storage() {
        Ok(storage) => storage_rules::view::view(&storage, &ops.reports()),
        Err(problem) => StorageView {
            state: "none".to_owned(),
            summary: problem.what,
            ..StorageView::default()
        },
    })
}

/// The failing health checks.
#[must_use]
pub fn checks(ops: &StorageOps) -> Vec<HealthCheck> {
    let storage = ops.site().and_then(|site| site.storage());
    storage
        .map(|storage| storage_rules::health::checks(&storage, &ops.reports()))
        .unwrap_or_default()
}

/// The disks that could be added.
#[boxed::future]
pub async fn candidates(ops: StorageOps) -> Result<Vec<StorageCandidates>> {
    let site = ops.site()?;
    let layout = site.storage().unwrap_or_default().layout;
    let is_unused = |it: &Candidate| {
        !layout
            .disks()
            .any(|(host, disk)| !host.lost && it.label.as_ref() == Some(&disk.uuid))
    };
    let nodes =
        site.look(|state| Vec::from_iter(state.nodes.values().map(|node| node.name.clone())));
    let lists = futures_util::future::join_all(Vec::from_iter(
        nodes
            .iter()
            .map(|host| site.ask(host, Request::Disks(Vec::new()))),
    ))
    .await;
    let describe = |(host, list): (String, Result<_>)| match list.and_then(decode::<Vec<Candidate>>)
    {
        Ok(all) => StorageCandidates {
            host,
            disks: all
                .into_iter()
                .filter(is_unused)
                .map(|it| it.disk)
                .collect(),
            error: None,
        },
        Err(problem) => StorageCandidates {
            host,
            disks: Vec::new(),
            error: Some(problem.what),
        },
    };
    Ok(nodes.into_iter().zip(lists).map(describe).collect())
}

pub(crate) fn check_confirmation(layout: &Layout, typed: &str) -> Result<()> {
    let refusal = || {
        problem!(
            Refused,
            "the confirmation does not match the pool name {}",
            layout.pool
        )
        .next("enter the pool name to confirm")
    };
    (user_text::trim(typed) == layout.pool)
        .then_some(())
        .ok_or_else(refusal)
}

/// A working storage also lacks statistics at times, for example after a manager's failure.
async fn may_work(ops: &StorageOps) -> Result<bool> {
    let began = tasks::now();
    loop {
        match status(ops.clone()).await?.state.as_str() {
            "unknown" if began.elapsed() < crate::limits::STEP_TIME / 3 => {
                tokio::time::sleep(crate::limits::POLL).await
            }
            "unknown" => return Ok(ops.reports().values().any(|it| it.gateway)),
            state => return Ok(["healthy", "degraded"].contains(&state)),
        }
    }
}

/// Destroys a storage that nothing uses.
#[boxed::future]
pub async fn destroy(ops: StorageOps, by: By, request: StorageConfirmation) -> Result<Task> {
    let site = ops.site()?;
    site.sync().await?;
    let layout = site.storage()?.layout;
    check_confirmation(&layout, &request.confirm)?;
    if request.force && may_work(&ops).await? {
        return Err(
            problem!(Refused, "the storage works, so `--force` is refused")
                .next("delete its VMs, disks and LUNs, and omit `--force`"),
        );
    }
    if layout.stage <= Stage::Leaving {
        for host in Vec::from_iter(layout.members()) {
            site.report(&host.name).await?;
            if host.gateway && !request.force {
                site.ask_gateway(&host.name, gateway::Request::CheckUnused)
                    .await?;
            }
        }
        let storage = site.storage()?;
        let has_pool = site.look(|state| {
            state.pools.get(&layout.pool).is_some_and(|pool| {
                pool.sans
                    .iter()
                    .any(|san| state.storage_gateways().contains(san))
            })
        });
        let mut next = Layout {
            stage: storage.layout.stage.max(Stage::Leaving),
            ..storage.layout.clone()
        };
        if request.force {
            storage_rules::layout::advance(
                &mut next,
                &Vec::from_iter(0..storage.layout.next_disk),
                Stage::Removed,
            );
        }
        let leave = Site::replacement(&storage, next);
        site.commit(Command::each([leave].into_iter().chain(
            has_pool.then(|| PoolCommand::Remove(layout.pool.clone()).into()),
        )))
        .await?;
    }
    let goal = Goal::StorageDestroyed(layout.fsid);
    goal::start(
        &ops,
        &by,
        TaskKind::Delete,
        "destroy",
        &layout.pool,
        Box::new(|running| {
            Box::pin(async move {
                running.set_goal(&goal).await;
                goal.follow(site.ops, running).await
            })
        }),
    )
}

/// Refuses to remove a server from the site unless Ceph shows a copy of all data elsewhere.
#[boxed::future]
pub async fn check_removal(ops: &StorageOps, name: &str) -> Result<()> {
    let storage = || ops.site().and_then(|site| site.storage());
    let Storage { layout, .. } = storage().unwrap_or_default();
    let is_named = |host: &&Host| host.name.eq_ignore_ascii_case(user_text::trim(name));
    let host = layout.servers().find(is_named);
    let Some(host) = host.filter(|_| layout.stage == Stage::Active) else {
        return Ok(());
    };
    let reports = ops.await_statistics(crate::limits::STEP_TIME / 2).await;
    if storage_rules::view::is_dispensable(&storage()?, &reports, host) == Some(true) {
        return Ok(());
    }
    Err(problem!(
        InUse,
        "cannot remove {name}: it may have the only current copy of the replicated storage"
    )
    .next("start it; if it is gone for good, see `sanctum storage recover`"))
}

/// Removes Ceph from a host that has left its site.
#[boxed::future]
pub async fn forget(ops: StorageOps, by: By) -> Result<()> {
    let report: Report = decode(ops.clone().report().await?)?;
    let is_removed = match ops.site() {
        Ok(site) => {
            site.sync().await.is_ok()
                && site
                    .storage()
                    .is_ok_and(|it| it.layout.member(site.node.name()).is_none())
        }
        Err(_) => {
            ops.san.cluster().management().site().is_none()
                && matches!(
                    ops.san.cluster().needed(),
                    Err(cluster_ops::Error::NotANode)
                )
        }
    };
    if !is_removed {
        return Err(problem!(InUse, "this host may still be part of its site's storage")
            .next("if it was removed, first run `sanctum site leave` here, and `sanctum cluster forget` if it was a node"));
    }
    ops.clone()
        .ask_agent(json!(Request::Forget(report.fsid)))
        .await?;
    ops.san.record(
        &by,
        "storage-changed",
        "host",
        "removed the replicated storage from this host".to_owned(),
    );
    Ok(())
}
