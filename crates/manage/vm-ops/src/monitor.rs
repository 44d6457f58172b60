//! Compares the cluster's disks with the volumes on the SANs, and runs the cleanup.

use std::collections::{BTreeMap, BTreeSet};

use api::cluster_pools::{ClusterPool, PoolDisk, PoolDiskState};
use api::health::HealthStatus::{Critical, Warning};
use api::health::{CheckScope, HealthCheck};
use api::{Result, problem};
use cluster::State;
use cluster::model::Epoch;
use cluster_ops::ClusterHost;
use futures_util::future::join_all;
use node::pool::Status;
use parking_lot::Mutex;
use peer_api::volumes::Volumes;
use tokio::time::timeout;

use crate::cleanup::{delete_discarded, delete_temporary_vms, discard_abandoned};
use crate::database::{self};
use crate::san::San;
use crate::{Node, limits, look};

/// The disks and intents of a pool in the cluster database.
fn known(state: &State, pool: &str) -> Vec<PoolDisk> {
    let disk = |id: &String, name: &String, size, state| PoolDisk {
        id: id.clone(),
        name: name.clone(),
        size,
        allocated: None,
        state,
    };
    let mut all = Vec::new();
    for (name, stored) in &state.disks {
        if let Some(volume) = stored.volume.as_ref().filter(|volume| volume.pool == pool) {
            all.push(disk(&volume.id, name, volume.size, PoolDiskState::Ready));
        }
    }
    for intent in state.intents.values() {
        let state = if intent.discard {
            PoolDiskState::Deleting
        } else {
            PoolDiskState::Creating
        };
        let volumes = intent.volumes.iter().filter(|(_, name)| *name == pool);
        all.extend(volumes.map(|(id, _)| disk(id, &intent.what, 0, state)));
    }
    all
}

/// A pool with its disks and orphans. If the SAN does not respond, the view has only what the cluster knows.
#[boxed::future]
pub(crate) async fn view(node: &Node, name: &str) -> Result<ClusterPool> {
    let pool = database::pool(node, name)?;
    let before = look(node, |state| known(state, name));
    let ask = Box::pin(async {
        let status: Status = San::of(node, name).status().await?;
        node.catch_up().await.map(|()| status)
    });
    let status = timeout(limits::STATUS_TIME, ask).await;
    let mut view = ClusterPool {
        name: name.to_owned(),
        remote_name: pool.remote,
        sans: pool.sans,
        disks: look(node, |state| known(state, name)),
        ..ClusterPool::default()
    };
    match status.unwrap_or_else(|_| Err(problem!(TimedOut, "the SAN did not respond in time"))) {
        Ok(status) => merge(&mut view, &before, status),
        Err(problem) => view.error = Some(problem.what),
    }
    Ok(view)
}

/// `before` is from before the request, so that a disk that was just created or deleted is not reported.
fn merge(view: &mut ClusterPool, before: &[PoolDisk], status: Status) {
    let (mut states, mut positions) = (BTreeMap::new(), BTreeMap::new());
    for disk in before {
        states.entry(disk.id.as_str()).or_insert(disk.state);
    }
    for (at, disk) in view.disks.iter().enumerate() {
        positions.entry(disk.id.clone()).or_insert(at);
    }
    let earlier = |id: &str| states.get(id).copied();
    let served = status.volumes.iter().filter(|volume| volume.served);
    let present = BTreeSet::from_iter(served.map(|volume| &volume.id));
    for disk in &mut view.disks {
        if !present.contains(&disk.id)
            && disk.state == PoolDiskState::Ready
            && earlier(&disk.id) == Some(disk.state)
        {
            disk.state = PoolDiskState::Missing;
        }
    }
    for volume in status.volumes {
        if let Some(disk) = positions
            .get(&volume.id)
            .and_then(|at| view.disks.get_mut(*at))
        {
            (disk.size, disk.allocated) = (volume.size, volume.allocated);
            if matches!(
                disk.state,
                PoolDiskState::Creating | PoolDiskState::Deleting
            ) && volume.served
            {
                disk.name = volume.label;
            }
        } else if earlier(&volume.id).is_none() {
            view.disks.push(PoolDisk {
                id: volume.id,
                name: volume.label,
                size: volume.size,
                allocated: volume.allocated,
                state: PoolDiskState::Orphan,
            });
        }
    }
    (view.quota, view.provisioned, view.free) =
        (status.quota, Some(status.provisioned), status.free);
    view.repositories = status.repositories;
}

/// The last survey of the pools, for the health checks.
#[derive(Debug, Default)]
pub(crate) struct Monitor {
    pools: Mutex<Vec<ClusterPool>>,
}

impl Monitor {
    /// Surveys the pools and finishes abandoned operations, until the future is dropped.
    #[boxed::future]
    pub(crate) async fn follow(&self, host: &ClusterHost) {
        // Separate loops, so that an unreachable SAN does not keep a role locked.
        tokio::join!(
            repeat(host, limits::SWEEP, |node| async move {
                discard_abandoned(&node).await;
                if node.leads() {
                    delete_temporary_vms(&node).await;
                }
            }),
            repeat(host, limits::SWEEP, |node| async move {
                if node.leads()
                    && let Some(error) = delete_discarded(&node, Epoch::default()).await
                {
                    tracing::debug!(%error, "cannot delete a discarded disk yet");
                    tokio::time::sleep(limits::DELETE_RETRY).await;
                }
            }),
            repeat(host, limits::SURVEY, |node| async move {
                self.survey(&node).await;
            }),
        );
    }

    /// Asks the SANs for all pools.
    #[boxed::future]
    pub(crate) async fn survey(&self, node: &Node) -> Vec<ClusterPool> {
        let names = look(node, |state| Vec::from_iter(state.pools.keys().cloned()));
        let views = join_all(names.iter().map(|name| view(node, name))).await;
        let pools = Vec::from_iter(views.into_iter().flatten());
        let (mut last, mut next) = (self.pools.lock(), pools.clone());
        // Without a response, the last known orphans stay reported.
        for pool in next.iter_mut().filter(|pool| pool.error.is_some()) {
            if let Some(earlier) = last.iter().find(|earlier| earlier.name == pool.name) {
                pool.disks.clone_from(&earlier.disks);
            }
        }
        *last = next;
        pools
    }

    /// The failing health checks.
    pub(crate) fn checks(&self) -> Vec<HealthCheck> {
        let mut checks = Vec::new();
        for pool in self.pools.lock().iter() {
            let name = &pool.name;
            let disks = |state| pool.disks.iter().filter(move |disk| disk.state == state);
            if let Some(error) = &pool.error {
                let message = format!("the cluster cannot create or delete disks in pool {name}");
                let check = HealthCheck::new(Warning, "pool-unreachable", name, message);
                let remedy = "check the SAN, and `sanctum pool list` on it";
                checks.push(check.cause(error).remedy(remedy));
            }
            if let count @ 1.. = disks(PoolDiskState::Orphan).count() {
                let message =
                    format!("pool {name} has disks that the cluster does not use: {count}");
                let check = HealthCheck::new(Warning, "pool-orphans", name, message);
                checks.push(check.cause("disks were removed from the cluster, or the cluster was restored or replaced")
                    .remedy(format!("list them with `sanctum cluster pool show {name}`, then adopt or delete them. After a cluster restore, \
                         an orphan DISK-new can be the current copy of a moved disk")));
            }
            for PoolDisk { name: disk, .. } in disks(PoolDiskState::Missing) {
                let message = format!("disk {disk} is missing from pool {name}");
                let check = HealthCheck::new(Critical, "pool-disk-missing", disk, message);
                checks.push(check.cause("the SAN's settings or the cluster were restored from a backup")
                    .remedy(format!("if the SAN still has its image, run `sanctum cluster pool adopt {name} {disk}`; otherwise see docs/recovery.md")));
            }
        }
        for check in &mut checks {
            check.scope = CheckScope::Cluster;
        }
        checks
    }
}

/// Runs `pass` at intervals while the host is a node.
async fn repeat<F: Future<Output = ()>>(
    host: &ClusterHost,
    period: std::time::Duration,
    pass: impl Fn(Node) -> F,
) {
    let (mut ticks, mut changes) = (tasks::ticks(period), host.watch_changes());
    loop {
        ticks.tick().await;
        match host.node() {
            // A pass holds the node, so it ends when the node restarts or leaves.
            Some(node) => tokio::select! {
                () = Box::pin(pass(Node::new(node))) => {}
                _ = changes.changed() => {}
            },
            None => drop(timeout(limits::SURVEY, changes.changed()).await),
        }
    }
}
