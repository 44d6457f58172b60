//! A service's part in its site: the list of hosts, and who may administer this one.

pub mod backup;
pub mod local;
pub mod repository;

use api::site::{SiteService, SiteView};
use cluster_ops::members::look;
use cluster_ops::site::{Service, node_of, services};
use node::trust::Caller;
use tokio::time::{sleep, timeout};

use crate::{HostOps, limits};

/// The site as this service knows it. Contacts no other host.
pub fn view(ops: &HostOps) -> SiteView {
    let managed_by = ops.cluster().management().site().map(|(_, name)| name);
    let Ok(node) = node_of(ops.cluster()) else {
        return SiteView {
            managed_by,
            ..SiteView::default()
        };
    };
    look(&node, |state| {
        let describe = |service: Service| {
            let local = service.is_node() && service.name == node.name();
            let is_floating = state.is_pool_server(&service.name);
            let pools = state
                .pools
                .iter()
                .filter(|(_, pool)| pool.sans.contains(&service.name));
            SiteService {
                error: match (local, service.is_down) {
                    (true, _) => None,
                    _ if is_floating && !state.roles[&service.name].runs() => {
                        Some(format!("role {} is not running", service.name))
                    }
                    (false, true) => Some("the node is not up".to_owned()),
                    (false, false) => ops.health().obstacle(&service.name, service.is_node()),
                },
                local,
                witness: state
                    .witness()
                    .is_some_and(|(name, _)| *name == service.name),
                floating: is_floating,
                pools: pools.map(|(name, _)| name.clone()).collect(),
                addresses: service
                    .place
                    .map(|place| place.addresses)
                    .unwrap_or_default(),
                host: service.host,
                role: service.role,
                name: service.name,
            }
        };
        SiteView {
            name: Some(state.settings.name.clone()),
            managed_by,
            services: services(state).into_iter().map(describe).collect(),
        }
    })
}

/// Waits briefly until all services have answered a probe, so that new hosts are not shown as unavailable.
#[boxed::future]
pub async fn await_probes(ops: &HostOps) {
    let probed = async {
        while view(ops)
            .services
            .iter()
            .any(|service| service.error.is_some())
        {
            sleep(limits::CONSOLE_POLL).await;
            ops.health().evaluate_now().await;
        }
    };
    let _ = timeout(limits::PROBES_WAIT, probed).await;
}

/// Whether the caller is a node of this service's site, by what this service knows now.
pub fn lists(ops: &HostOps, caller: &Caller) -> bool {
    let host = ops.cluster();
    let Caller::Member {
        cluster, host: key, ..
    } = caller
    else {
        return false;
    };
    let is_listed = match host.node().filter(|node| node.cluster() == cluster) {
        Some(node) => look(&node, |state| {
            state.site.is_some() && state.is_node(&key.to_string())
        }),
        None => host.management().lists(caller),
    };
    is_listed && !host.rosters().is_former(caller)
}

/// Whether the caller may administer this service. A node needs quorum for that, because it may have missed an eviction.
#[boxed::future]
pub async fn accepts(ops: &HostOps, caller: &Caller) -> bool {
    let Caller::Member { cluster, .. } = caller else {
        return false;
    };
    let is_current = match ops
        .cluster()
        .node()
        .filter(|node| node.cluster() == cluster)
    {
        Some(node) => {
            let voter = node.member().voter();
            // A node that has just joined has yet to hear from the leader.
            let caught_up = async {
                while voter.read().await.is_err() {
                    sleep(node::limits::DATABASE_POLL).await;
                }
            };
            timeout(limits::CATCH_UP_TIME, caught_up).await.is_ok()
        }
        None => ops.cluster().management().accepts(caller).await,
    };
    is_current && lists(ops, caller)
}

/// Keeps a managed service's list of nodes current, and checks that the site has a node's other services. Never returns.
#[boxed::future]
pub async fn follow(ops: HostOps) {
    loop {
        ops.cluster().management().update().await;
        ops.health().report("site", local::missing(&ops));
        sleep(node::limits::SITE_POLL).await;
    }
}
