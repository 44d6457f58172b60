//! Operations for the storage pools of a SAN.

use super::{Delete, Operation, Patch, Post, get, govern, operations};
use crate::pools::{NewPool, PoolChange, PoolDeletion, PoolView};
use crate::view::Applied;

operations! {
    /// List the storage pools of this SAN
    pools() -> Vec<PoolView> = get("/pools");
    /// Create a storage pool
    add_pool() body(NewPool) -> Applied = govern(Post, "/pools");
    /// Show a storage pool
    pool(pool: &str) -> PoolView = get("/pools/{pool}");
    /// Change the quota or the backup repositories of a pool
    change_pool(pool: &str) body(PoolChange) -> Applied = govern(Patch, "/pools/{pool}");
    /// Release a pool from its cluster; the cluster loses access, and the disks are kept
    release_pool(pool: &str) -> Applied = govern(Delete, "/pools/{pool}/cluster");
    /// Delete a pool that is not granted to a cluster
    remove_pool(pool: &str) query(PoolDeletion) -> Applied = govern(Delete, "/pools/{pool}");
}
