//! The shared state of the operations: the reports of the hosts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::{Problem, Result};
use node::links::Links;
use parking_lot::Mutex;
use san_ops::SanOps;
use serde_json::{Value, json};
use storage_rules::limits::REPORT_AGE_MAX;
use storage_rules::report::{Report, Reports, facts};
use storage_rules::request::Request;

node::routes! {
    /// A request to the host agent of the receiver.
    AGENT: Site "storage" (Value) -> Result<Value, Problem>;
    /// The report of that agent. Unlike [`AGENT`], this works without quorum.
    REPORT: NodeOrSite "storage-report" (Value) -> Result<Value, Problem>;
    /// The paths of the roles on a node.
    PATHS: NodeOrSite "storage-paths" (Value) -> Result<Value, Problem>;
    /// A request to the SAN of a server.
    GATEWAY: Site "storage-gateway" (Value) -> Result<Value, Problem>;
}

/// The operations of one service. Cheap to clone.
#[derive(Clone, Debug)]
pub struct StorageOps {
    pub(crate) san: SanOps,
    pub(crate) shared: Arc<Mutex<Shared>>,
}

#[derive(Debug, Default)]
pub(crate) struct Shared {
    /// With the fingerprint of this node's certificate, which changes when it joins again.
    /// Consensus must not share connections that this runtime drives.
    pub(crate) links: Option<(String, Links)>,
    /// The IDs of the hosts whose gateways work.
    pub(crate) gateways: Vec<u32>,
    /// By host ID, for [`Report::unconnected`].
    pub(crate) unconnected: BTreeMap<u32, BTreeMap<String, String>>,
    /// The last response of each node to [`PATHS`].
    pub(crate) paths: BTreeMap<String, Vec<(String, Vec<std::net::SocketAddr>)>>,
    /// By host ID, with the time of the request.
    pub(crate) reports: BTreeMap<u32, (Report, Instant)>,
}

pub(crate) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

impl StorageOps {
    /// Creates the state.
    #[must_use]
    pub fn new(san: SanOps) -> Self {
        Self {
            san,
            shared: Arc::default(),
        }
    }

    /// Passes a request to this host's agent.
    #[boxed::future]
    pub async fn ask_agent(self, request: Value) -> Result<Value> {
        host_ops::host_setup::ask(&self.san, move |agent| agent.storage(request)).await
    }

    /// The report of this host's agent.
    #[boxed::future]
    pub async fn report(self) -> Result<Value> {
        self.ask_agent(json!(Request::Report)).await
    }

    /// The reports, once they have Ceph's statistics or `limit` has passed. A node that has just joined has none.
    #[boxed::future]
    pub(crate) async fn await_statistics(&self, limit: Duration) -> Reports {
        let began = tasks::now();
        loop {
            let reports = self.reports();
            if facts(&reports).is_some_and(|it| it.data.is_some()) || began.elapsed() >= limit {
                return reports;
            }
            tokio::time::sleep(crate::limits::TICK).await;
        }
    }

    pub(crate) fn reports(&self) -> Reports {
        let shared = self.shared.lock();
        let aged = |(id, (report, asked)): (&u32, &(Report, Instant))| {
            let (mut report, age) = (report.clone(), millis(asked.elapsed()));
            report.facts.iter_mut().for_each(|facts| facts.age += age);
            report.unconnected = shared.unconnected.get(id).cloned().unwrap_or_default();
            report.gateway = shared.gateways.contains(id);
            (age < REPORT_AGE_MAX).then_some((*id, report))
        };
        shared.reports.iter().filter_map(aged).collect()
    }
}
