//! The services of a site, and the messages that the workflows of a cluster send to them.

use cluster::State;
use cluster::model::Life;
use cluster::site::ServiceRole;
use futures_util::future::join_all;
use node::limits::{CALL_TIME_MAX, SITE_QUERY_TIME};
use node::links::{CallError, Place};
use node::node::Node;
use node::route::{self, Route};

use crate::members::look;
use crate::{ClusterHost, Error, Progress, StepError, limits};

/// A node, or a service that the site manages.
#[derive(Clone, Debug)]
pub struct Service {
    /// Its name in the cluster, such as `node1-san`.
    pub name: String,
    /// The host that runs it.
    pub host: String,
    /// Its role.
    pub role: ServiceRole,
    /// `None` for a node that is known only from a backup.
    pub place: Option<Place>,
    /// The node is down, or has yet to come up after joining.
    pub is_down: bool,
}

impl Service {
    /// Whether it is a node.
    #[must_use]
    pub fn is_node(&self) -> bool {
        self.role == ServiceRole::Node
    }

    pub(crate) async fn call<Q: serde::Serialize + Sync, A: serde::de::DeserializeOwned>(
        &self,
        node: &Node,
        route: &Route<Q, A>,
        request: &Q,
    ) -> Result<A, StepError> {
        self.call_within(node, route, request, CALL_TIME_MAX).await
    }

    /// Tokens for the other services on a node's host. A node refuses this until it has caught up with the database.
    pub(crate) async fn tokens(&self, node: &Node) -> Result<Vec<String>, StepError> {
        let began = node::now();
        let deadline = began + limits::CATCH_UP_TIME_MAX;
        while let Some(place) = self.place.as_ref().filter(|_| node::now() < deadline) {
            let links = node.member().links();
            match links
                .call(place, route::SITE_SERVICES, &(), CALL_TIME_MAX)
                .await
            {
                Err(CallError::Refused { status: 403, .. }) => {}
                // A node that applies a long log can be too busy to accept a connection.
                Err(CallError::NotSent { .. })
                    if !self.is_down && began.elapsed() < CALL_TIME_MAX => {}
                answer => return Ok(answer?),
            }
            tokio::time::sleep(limits::CATCH_UP_POLL).await;
        }
        self.call(node, route::SITE_SERVICES, &()).await
    }

    /// Sends a request to the service.
    pub async fn call_within<Q: serde::Serialize + Sync, A: serde::de::DeserializeOwned>(
        &self,
        node: &Node,
        route: &Route<Q, A>,
        request: &Q,
        limit: std::time::Duration,
    ) -> Result<A, StepError> {
        let place = self.place.as_ref().ok_or_else(|| {
            StepError::new(
                format!("{} has not joined since the restore", self.name),
                "",
            )
        })?;
        Ok(node
            .member()
            .links()
            .call(place, route, request, limit)
            .await?)
    }
}

/// The nodes and, in a site, the managed services, ordered by host.
#[must_use]
pub fn services(state: &State) -> Vec<Service> {
    let nodes = state.nodes.values().map(|node| Service {
        name: node.name.clone(),
        host: node.name.clone(),
        role: ServiceRole::Node,
        place: Place::of(&node.host, &node.addresses),
        is_down: node.life == Life::Down,
    });
    let managed = state.helpers.values().filter_map(|helper| {
        let service = state.service(&helper.name)?;
        Some(Service {
            name: helper.name.clone(),
            host: service.host.clone(),
            role: service.role,
            place: Place::of(&helper.host, &helper.addresses),
            is_down: false,
        })
    });
    let mut all: Vec<_> = nodes.chain(managed).collect();
    all.sort_by(|one, other| one.host.cmp(&other.host));
    all
}

/// How to add a host that the cluster already uses.
pub const ADD_ADVICE: &str =
    "run `sanctum site prepare` on that host, then `sanctum site add` with its token";

/// The SANs that have pools or disks of the cluster, and that the site does not manage.
#[must_use]
pub fn unmanaged_sans(state: &State) -> Vec<String> {
    let names = state.helpers.values().map(|helper| helper.name.clone());
    names
        .filter(|name| state.uses_san(name) && state.service(name).is_none())
        .collect()
}

/// This host's node, if its cluster is a site.
pub fn node_of(host: &ClusterHost) -> Result<Node, Error> {
    let node = host.needed()?;
    look(&node, |state| state.site.is_some())
        .then_some(node)
        .ok_or(Error::NotASite)
}

/// The services of a host. Host names are not case-sensitive.
pub fn services_of(node: &Node, host: &str) -> Result<Vec<Service>, Error> {
    let mut all = look(node, services);
    let is_exact = all.iter().any(|service| service.host == host);
    all.retain(|service| {
        service.host == host || !is_exact && service.host.eq_ignore_ascii_case(host)
    });
    if all.is_empty() {
        return Err(Error::NotInSite(format!("host {host}")));
    }
    Ok(all)
}

pub(crate) fn leave_advice(service: &Service) -> String {
    format!(
        "run `sanctum site leave` on {} when it is back",
        service.host
    )
}

/// Tells a service that the site no longer manages it.
pub(crate) async fn release(node: &Node, service: &Service, progress: &mut Progress) {
    let work = async {
        service
            .call(node, route::SITE_RELEASE, &())
            .await
            .map(|()| String::new())
    };
    if progress
        .step(format!("release {}", service.name), work)
        .await
        .is_err()
    {
        progress.advise(leave_advice(service));
    }
}

/// Has the managed services drop a node that was just evicted.
pub(crate) async fn announce_nodes(node: &Node, evicted: &str, progress: &mut Progress) {
    let managed = Vec::from_iter(
        look(node, services)
            .into_iter()
            .filter(|service| !service.is_node()),
    );
    if managed.is_empty() {
        return;
    }
    let _ = node.member().voter().read().await;
    let is_current = async |service: &Service| {
        // One round of the service may be in progress already.
        let listed = tokio::time::timeout(
            3 * SITE_QUERY_TIME,
            service.call(node, route::SITE_REFRESH, &()),
        )
        .await;
        matches!(listed, Ok(Ok(hosts)) if look(node, |state| hosts.iter().all(|host| state.is_node(host))))
    };
    let results = join_all(Vec::from_iter(managed.iter().map(is_current))).await;
    for (service, _) in managed
        .iter()
        .zip(results)
        .filter(|(service, is_current)| !is_current && service.host != evicted)
    {
        progress.advise(format!("{} has not confirmed the eviction; keep the evicted host off until it reaches a node again", service.name));
    }
}
