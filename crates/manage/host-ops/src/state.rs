//! The state that the operations of a host share.

use std::ops::Deref;
use std::sync::Arc;

use api::Result;
use changes::Admin;
use cluster_ops::ClusterHost;
use node::node::Node;

use crate::cluster_problem;

/// A running host. Cheap to clone. Dereferences to [`Admin`].
#[derive(Clone, Debug)]
pub struct HostOps {
    admin: Admin,
    cluster: ClusterHost,
    health: Arc<health::Monitor>,
}

impl HostOps {
    /// Creates the state.
    pub fn new(admin: Admin, cluster: ClusterHost) -> Self {
        Self {
            admin,
            cluster,
            health: Arc::default(),
        }
    }

    /// This host's part in clusters.
    pub const fn cluster(&self) -> &ClusterHost {
        &self.cluster
    }

    /// The cluster node of this host, for requests that need one.
    pub fn node(&self) -> Result<Node> {
        self.cluster.needed().map_err(cluster_problem)
    }

    /// Results of the health checks.
    pub const fn health(&self) -> &Arc<health::Monitor> {
        &self.health
    }
}

impl Deref for HostOps {
    type Target = Admin;

    fn deref(&self) -> &Admin {
        &self.admin
    }
}
