//! Operations for a cluster's pools, their disks, and the VMs that are created from them.

use super::{Delete, Operation, Patch, Post, Put, action, get, govern, operations};
use crate::cluster::{ClusterView, ProcessReport};
use crate::cluster_pools::{Adoption, ClusterPool, NewClusterPool, NewPoolDisk, PoolDiskSize};
use crate::machine::{NewVm, NewVmClone, VmTemplate};
use crate::view::Task;

operations! {
    /// List the cluster's pools with their disks and orphans
    cluster_pools() -> Vec<ClusterPool> = get("/cluster/pools");
    /// Show a pool of the cluster
    cluster_pool(pool: &str) -> ClusterPool = get("/cluster/pools/{pool}");
    /// Add a SAN's pool to the cluster
    add_cluster_pool() body(NewClusterPool) -> ProcessReport = action(Post, "/cluster/pools");
    /// Remove a pool without disks from the cluster
    remove_cluster_pool(pool: &str) -> ClusterView = govern(Delete, "/cluster/pools/{pool}");
    /// Make an orphan a cluster disk
    adopt_orphan(pool: &str, orphan: &str) body(Adoption) -> Task = govern(Post, "/cluster/pools/{pool}/orphans/{orphan}");
    /// Delete an orphan and its data
    delete_orphan(pool: &str, orphan: &str) -> Task = govern(Delete, "/cluster/pools/{pool}/orphans/{orphan}");
    /// Create a cluster disk in a pool
    create_pool_disk() body(NewPoolDisk) -> Task = govern(Post, "/cluster/pool-disks");
    /// Enlarge a pool disk
    resize_pool_disk(disk: &str) body(PoolDiskSize) -> Task = govern(Patch, "/cluster/pool-disks/{disk}");
    /// Delete an unused pool disk with its data and snapshots
    delete_pool_disk(disk: &str) -> Task = govern(Delete, "/cluster/pool-disks/{disk}");
    /// Create a VM together with its disks
    create_vm() body(NewVm) -> Task = govern(Post, "/cluster/vm-creations");
    /// Clone a template or a VM
    clone_vm(role: &str) body(NewVmClone) -> Task = govern(Post, "/cluster/machines/{role}/clones");
    /// Make a stopped VM a template, or a template a VM
    set_vm_template(role: &str) body(VmTemplate) -> ClusterView = govern(Put, "/cluster/machines/{role}/template");
    /// Delete a stopped VM with its own pool disks and their snapshots
    destroy_vm(role: &str) -> Task = govern(Post, "/cluster/machines/{role}/destroy");
}
