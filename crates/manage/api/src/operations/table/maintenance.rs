//! Operations for cluster maintenance.

use super::{Administrator, Operation, Operator, Post, Put, get, govern, operations};
use crate::cluster::ClusterView;
use crate::maintenance::{DiskDevice, MaintenanceMode, ResourceOutput};

operations! {
    /// Set the maintenance mode of the cluster
    set_cluster_maintenance() body(MaintenanceMode) -> ClusterView = govern(Put, "/cluster/maintenance").by(Operator);
    /// Set the maintenance mode of a role
    set_role_maintenance(role: &str) body(MaintenanceMode) -> ClusterView =
        govern(Put, "/cluster/roles/{role}/maintenance").by(Operator);
    /// Stop the cluster; all roles stop in reverse dependency order
    stop_cluster() -> ClusterView = govern(Post, "/cluster/stop").by(Operator);
    /// Start the cluster; roles that were online start in dependency order
    start_cluster() -> ClusterView = govern(Post, "/cluster/start").by(Operator);
    /// Stop one resource of a role; its dependents stop first
    stop_resource(role: &str, resource: &str) -> ClusterView =
        govern(Post, "/cluster/roles/{role}/resources/{resource}/stop").by(Operator);
    /// Start one resource of a role; its dependents start afterwards
    start_resource(role: &str, resource: &str) -> ClusterView =
        govern(Post, "/cluster/roles/{role}/resources/{resource}/start").by(Operator);
    /// Show the recent output of a role's starting, stopping or failed resources
    role_output(role: &str) -> Vec<ResourceOutput> = get("/cluster/roles/{role}/output").by(Administrator);
    /// Show the block device of a cluster disk on its owner
    cluster_disk_device(disk: &str) -> DiskDevice = get("/cluster/disks/{disk}/device");
}
