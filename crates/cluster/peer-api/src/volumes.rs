//! A cluster's requests about the volumes of a pool.

use node::pool::{Creation, Granted, NewVolume};

crate::service::service! {
    /// The volumes of one pool. Each request may arrive more than once.
    trait Volumes;
    /// The pool's usage and volumes.
    Status status -> node::pool::Status;
    /// Starts or follows the creation of volumes, and returns when they are complete or after a second. The volumes of
    /// one `group` share a target; it is a VM's UUID, or a volume's own ID.
    Create create { group: String, volumes: Vec<NewVolume> } -> Creation;
    /// Gives access to an existing volume, and resets an epoch gate that is of an earlier cluster.
    Adopt adopt { id: String } -> Granted;
    /// Enlarges a volume to `size` bytes.
    Grow grow { id: String, size: u64 } -> ();
    /// Makes a volume durable and permanently read-only. All nodes can then read it, without a reservation.
    Seal seal { id: String } -> ();
    /// Deletes a volume with its snapshots, or cancels its creation. Succeeds if the volume does not exist. Refused if
    /// the volume's gate has a higher epoch than the cluster's current `epoch`.
    Delete delete { id: String, epoch: u32 } -> ();
}
