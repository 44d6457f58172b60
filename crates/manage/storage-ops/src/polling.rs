//! The loops that poll the agents, the gateways and the nodes.

use std::collections::BTreeMap;

use api::Result;
use cluster::model::Life;
use cluster::storage::Storage;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::site::{Site, decode};
use crate::{PATHS, StorageOps, limits};

impl Site {
    /// Finds the roles that lack a path through a server. A silent node keeps its last response until it is down.
    #[boxed::future]
    pub(crate) async fn collect_paths(&self) {
        let nodes = self.look(|state| {
            Vec::from_iter(
                state
                    .nodes
                    .values()
                    .filter(|it| it.life != Life::Down)
                    .map(|it| it.name.clone()),
            )
        });
        for node in &nodes {
            let paths = if node == self.node.name() {
                self.ops.paths()
            } else {
                self.call(node, PATHS, Value::Null).await
            };
            if let Ok(paths) = paths.and_then(decode) {
                self.ops.shared.lock().paths.insert(node.clone(), paths);
            }
        }
        let layout = self.storage().unwrap_or_default().layout;
        let shared = &mut *self.ops.shared.lock();
        shared.paths.retain(|node, _| nodes.contains(node));
        shared.unconnected.clear();
        for host in layout.members() {
            for (node, disks) in &shared.paths {
                let own = [host.address, host.storage_address];
                let roles = disks
                    .iter()
                    .filter(|(_, portals)| !portals.iter().any(|it| own.contains(&it.ip())));
                shared
                    .unconnected
                    .entry(host.id)
                    .or_default()
                    .extend(roles.map(|(role, _)| (role.clone(), node.clone())));
            }
        }
    }
}

impl StorageOps {
    /// The response to [`PATHS`].
    pub fn paths(&self) -> Result<Value> {
        Ok(json!(self.site()?.node.storage_paths()))
    }

    /// Never returns.
    pub(crate) async fn follow_paths(&self) {
        loop {
            self.with_storage().await.0.collect_paths().await;
            sleep(limits::RECHECK).await;
        }
    }

    /// Never returns.
    pub(crate) async fn follow_gateways(&self) {
        loop {
            let (site, storage) = self.with_storage().await;
            let mut working = Vec::new();
            for host in &storage.layout.hosts {
                if host.gateway
                    && self.reports().contains_key(&host.id)
                    && let Ok(san) = site.service(&host.name, &[cluster::site::ServiceRole::San])
                {
                    working.extend(
                        site.node
                            .working_gateway(&[san.name])
                            .await
                            .map(|_| host.id),
                    );
                }
            }
            self.shared.lock().gateways = working;
            sleep(limits::POLL).await;
        }
    }

    /// Asks each host for its report, with one request at a time. Never returns.
    pub(crate) async fn collect_reports(&self) {
        let mut requests: BTreeMap<u32, boxed::JoinHandle<()>> = BTreeMap::new();
        loop {
            let (site, Storage { layout, .. }) = self.with_storage().await;
            requests.retain(|_, request| !request.is_finished());
            self.shared
                .lock()
                .reports
                .retain(|id, _| layout.members().any(|host| host.id == *id));
            for host in layout.members() {
                let (site, id, name, fsid, asked) = (
                    site.clone(),
                    host.id,
                    host.name.clone(),
                    layout.fsid.clone(),
                    tasks::now(),
                );
                requests.entry(id).or_insert_with(|| {
                    boxed::spawn(async move {
                        if let Ok(report) = site.report(&name).await
                            && (report.fsid == fsid || report.fsid.is_empty())
                        {
                            site.ops.shared.lock().reports.insert(id, (report, asked));
                        }
                    })
                });
            }
            // A new silence may soon reach the timeout.
            let is_urgent = self
                .reports()
                .values()
                .flat_map(|it| it.disks.values())
                .any(|it| !it.answers && it.millis < storage_rules::limits::HOLD);
            sleep(if is_urgent {
                limits::TICK
            } else {
                limits::POLL
            })
            .await;
        }
    }
}
