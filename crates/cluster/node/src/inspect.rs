//! Fetches resource output and block device names from the node that has them.
//!
//! Neither is in the cluster database: output is large and may contain secrets, and device names are local.

use std::collections::BTreeMap;
use std::path::PathBuf;

use cluster::Place;
use cluster::model::NodeId;
use serde::{Deserialize, Serialize};

use crate::limits;
use crate::links::{CallError, Place as Whereabouts};
use crate::node::Node;
use crate::route;

/// A request for the details of some resources of a role.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Inspect {
    /// Role name.
    pub role: String,
    /// Resource names. Unknown names are ignored.
    pub resources: Vec<String>,
}

/// What a node knows about one resource.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Details {
    /// The last lines of its output.
    pub output: Vec<String>,
    /// Its block device, if it is an attached disk.
    pub device: Option<PathBuf>,
}

/// The response to [`Inspect`], by resource name.
pub type Inspected = BTreeMap<String, Details>;

impl Node {
    /// Asks a node, which may be this one.
    ///
    /// # Errors
    /// The node is unreachable, or its release does not have this request.
    #[boxed::future]
    pub async fn inspect(&self, node: NodeId, request: &Inspect) -> Result<Inspected, CallError> {
        if self.id() == Some(node) {
            return Ok(self.inspect_local(request).await);
        }
        let place = self.inner.look(|state| {
            let node = state.nodes.get(&node)?;
            Whereabouts::of(&node.host, &node.addresses)
        });
        let Some(place) = place else {
            return Ok(Inspected::new());
        };
        let links = self.member().links();
        links
            .call(&place, route::INSPECT, request, limits::INSPECT_TIME)
            .await
    }

    /// The runtime directory of the SAN that a role runs on this node.
    #[must_use]
    pub fn pool_server_directory(&self, role: &str) -> PathBuf {
        self.host.pool_server_directory(role)
    }

    /// Answers a request from this host's logs and records.
    #[boxed::future]
    pub async fn inspect_local(&self, request: &Inspect) -> Inspected {
        let standing = self
            .inner
            .look(|state| state.roles.get(&request.role).cloned());
        let standing = standing.unwrap_or_default();
        let mut inspected = Inspected::new();
        for (name, resource) in standing.role.resources {
            if !request.resources.contains(&name) {
                continue;
            }
            let device = standing.at.as_ref().and_then(|at| {
                self.host.block_device(&Place {
                    role: request.role.clone(),
                    resource: name.clone(),
                    epoch: at.epoch,
                })
            });
            let output = self.host.output(&request.role, &name, &resource.kind).await;
            inspected.insert(name, Details { output, device });
        }
        inspected
    }
}
