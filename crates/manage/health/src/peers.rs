//! A node's probes of the rest of its cluster: the reports of the other hosts, and the portals of the cluster disks.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use api::health::{FileSystemSpace, HealthCheck, HealthMute, HealthStatus};
use cluster::State;
use node::links::{CallError, Links, Place};
use node::node::Node;
use node::trust::Trust;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::limits;

/// A destination that a host delivers its own problems to.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct AlertRoute {
    /// Hash of the mail address, URL or syslog server.
    pub destination: u64,
    /// The lowest severity that is sent.
    pub severity: HealthStatus,
    /// The codes that are sent. Empty means all.
    pub codes: Vec<String>,
}

node::routes! {
    /// The health checks and file systems of the receiver.
    HOST_REPORT: Member "health" (()) -> HostReport;
}

/// What a host tells the nodes of its cluster.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct HostReport {
    /// The host's clock, in milliseconds since 1970.
    pub(crate) clock: u64,
    /// False while `checks` may be incomplete after a start.
    pub(crate) complete: bool,
    pub(crate) alert_routes: Vec<AlertRoute>,
    /// Includes muted checks.
    pub(crate) checks: Vec<HealthCheck>,
    /// The name, and the subject unless it is any, of the checks whose result the host does not know.
    pub(crate) unknown: Vec<(String, Option<String>)>,
    /// The mutes that are stored on the host.
    pub(crate) mutes: Vec<HealthMute>,
    pub(crate) file_systems: Vec<FileSystemSpace>,
    /// Portals of cluster disks that accept no connection from the host.
    pub(crate) lost_portals: BTreeSet<SocketAddr>,
    /// The host lets the node that asked administer it.
    pub(crate) managed: bool,
}

/// The last known state of another host.
#[derive(Clone, Debug, Default)]
pub(crate) struct Peer {
    pub(crate) report: Arc<HostReport>,
    /// Why the last request failed.
    pub(crate) error: Option<String>,
    /// Milliseconds by which the host's clock is ahead.
    pub(crate) offset: i64,
}

impl Peer {
    /// Why a node cannot manage this host.
    pub(crate) fn obstacle(&self, is_node: bool) -> Option<String> {
        match &self.error {
            Some(error) => Some(error.clone()),
            None if self.report.clock == 0 => Some("no response yet".to_owned()),
            None => (!is_node && !self.report.managed)
                .then(|| "the service does not accept the site's nodes".to_owned()),
        }
    }
}

/// One task for each host and portal. A task ends when its receiver is dropped.
#[derive(Debug, Default)]
pub(crate) struct Probes {
    /// By name, cluster and place.
    hosts: BTreeMap<(String, String, String), watch::Receiver<Peer>>,
    portals: BTreeMap<SocketAddr, watch::Receiver<bool>>,
}

impl Probes {
    /// Starts and stops probes to match the cluster's configuration.
    pub(crate) fn update(&mut self, node: Option<&Node>, trust: &Trust) {
        let mut old = std::mem::take(self);
        let Some(node) = node else { return };
        let (hosts, portals) = node.member().voter().look(targets);
        for (name, place) in hosts
            .into_iter()
            .filter(|(_, place)| place.host != trust.fingerprint())
        {
            let key = (name, node.cluster().to_owned(), place.to_string());
            let probe = old.hosts.remove(&key).unwrap_or_else(|| {
                let (sender, receiver) = watch::channel(Peer::default());
                boxed::spawn(poll_host(trust.clone(), key.1.clone(), place, sender));
                receiver
            });
            self.hosts.insert(key, probe);
        }
        for portal in portals.into_iter().take(limits::PORTALS_MAX) {
            let probe = old.portals.remove(&portal).unwrap_or_else(|| {
                let (sender, receiver) = watch::channel(true);
                boxed::spawn(async move {
                    while sender.send(node::reach::reaches(&[portal]).await).is_ok() {
                        sleep(limits::PORTAL_INTERVAL).await;
                    }
                });
                receiver
            });
            self.portals.insert(portal, probe);
        }
    }

    pub(crate) fn peers(&self) -> Vec<(String, Peer)> {
        self.hosts
            .iter()
            .map(|((name, ..), peer)| (name.clone(), peer.borrow().clone()))
            .collect()
    }

    pub(crate) fn lost_portals(&self) -> BTreeSet<SocketAddr> {
        let lost = self
            .portals
            .iter()
            .filter(|(_, reached)| !*reached.borrow());
        lost.map(|(portal, _)| *portal).collect()
    }
}

fn targets(state: &State) -> (Vec<(String, Place)>, BTreeSet<SocketAddr>) {
    let nodes = state
        .nodes
        .values()
        .map(|node| (&node.name, &node.host, &node.addresses));
    let helpers = state
        .helpers
        .values()
        .filter(|helper| helper.voter.is_some() || state.uses_san(&helper.name));
    let helpers = helpers.map(|helper| (&helper.name, &helper.host, &helper.addresses));
    let mut seen = BTreeSet::new();
    let hosts = nodes.chain(helpers).filter_map(|(name, host, addresses)| {
        let place = Place {
            host: host.parse().ok()?,
            addresses: addresses.clone(),
        };
        seen.insert(place.host).then(|| (name.clone(), place))
    });
    let portals = state.disks.values().flat_map(|disk| &disk.portals);
    (hosts.collect(), portals.copied().collect())
}

async fn poll_host(trust: Trust, cluster: String, place: Place, peer: watch::Sender<Peer>) {
    // Consensus must not share connections that this runtime drives.
    let links = Links::new(trust, cluster, limits::PEER_SLOW);
    while !peer.is_closed() {
        let (started, sent) = (tasks::now(), node::clock());
        let answer: Result<HostReport, _> = links
            .call(&place, HOST_REPORT, &(), limits::PEER_TIME)
            .await;
        peer.send_modify(|peer| match answer {
            Ok(mut report) => {
                if started.elapsed() < limits::PEER_SLOW {
                    peer.offset = report
                        .clock
                        .wrapping_sub(sent.midpoint(node::clock()))
                        .cast_signed();
                }
                report.checks.truncate(limits::REPORT_ENTRIES_MAX);
                report.file_systems.truncate(limits::REPORT_ENTRIES_MAX);
                report.alert_routes.truncate(limits::REPORT_ENTRIES_MAX);
                report.unknown.truncate(limits::REPORT_ENTRIES_MAX);
                report.mutes.truncate(limits::MUTES_MAX);
                // The checks of a restarting host keep their last result, and must not alert meanwhile.
                if !report.complete {
                    report.alert_routes.clone_from(&peer.report.alert_routes);
                    report.mutes.clone_from(&peer.report.mutes);
                }
                (peer.report, peer.error) = (Arc::new(report), None);
            }
            // A host of the first release has no health checks.
            Err(CallError::Refused { status: 404, .. }) => *peer = Peer::default(),
            Err(error) => peer.error = Some(error.to_string()),
        });
        sleep(node::until_shared_tick(limits::INTERVAL)).await;
    }
}
