//! What the witness needs from its node and its LUN.

use std::pin::Pin;
use std::sync::Arc;

use attach::{Owner, Refusal};
use consensus::{Failure, Options, StartError, Store, Transport, VoterId};
use scsi::client::Registrant;
use scsi::reservation::Key;

/// An operation on the LUN.
pub type Pending<'a, T> = Pin<Box<dyn Future<Output = Result<T, Error>> + Send + 'a>>;

/// Why a node has stopped running the witness, or could not start it.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A command failed, or its outcome is unknown.
    #[error("cannot use the LUN: {0}")]
    Lun(String),
    /// Another host's registration is in the way.
    #[error("cannot reserve the witness disk: {0}")]
    Refused(#[from] Refusal),
    /// The LUN cannot be formatted or erased, because it holds this.
    #[error("the LUN holds {0}")]
    InUse(String),
    /// The store does not open.
    #[error("the database on the witness disk is damaged")]
    Damaged,
    /// The voter did not start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The voter has failed.
    #[error(transparent)]
    Failed(#[from] Failure),
    /// This node lets the others try.
    #[error("this node has given up the disk witness, because it cannot form a quorum with it")]
    NoQuorum,
}

/// The content of the heartbeat sector. No value is written twice.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Heartbeat {
    /// The writer's reservation key, whose epoch counts the claims.
    pub owner: Owner,
    /// Counts the writes under that key.
    pub counter: u64,
}

/// One attachment of the witness LUN.
///
/// After a reservation conflict, or a login that finds its registration missing, every operation must fail. That includes
/// the I/O of its store.
pub trait Lun: Send + Sync {
    /// PERSISTENT RESERVE IN.
    fn registrants(&self) -> Pending<'_, Vec<Registrant>>;
    /// Registers every path with this key, in place of any other.
    fn register(&self, key: Key) -> Pending<'_, ()>;
    /// PREEMPT AND ABORT.
    fn preempt(&self, key: Key, victim: Key) -> Pending<'_, ()>;
    /// Takes a reservation of the type [`attach::owner::KIND`].
    fn reserve(&self, key: Key) -> Pending<'_, ()>;
    /// `None` if no node has written it yet.
    fn read_heartbeat(&self) -> Pending<'_, Option<Heartbeat>>;
    /// Writes with FUA.
    fn write_heartbeat(&self, heartbeat: Heartbeat) -> Pending<'_, ()>;
    /// Opens the store, with empty caches.
    fn open_store(&self) -> Pending<'_, Store>;
    /// Ends the sessions at once, and leaves registration and reservation in place.
    fn close(&self);
}

/// The node that may run a witness with the state machine `M`.
pub trait Host<M>: Send + Sync {
    /// The first 16 bits of the cluster's reservation keys.
    fn tag(&self) -> u16;
    /// Logs in to the LUN. No command of this node's earlier attachments may run under a key that this one registers.
    fn attach(&self) -> Pending<'_, Arc<dyn Lun>>;
    /// Whether this node has a recent heartbeat of another node.
    fn reaches(&self, voter: VoterId) -> bool;
    /// An empty state machine, the witness's transport to the nodes, and the cluster's options.
    fn voter_parts(&self) -> (M, Arc<dyn Transport>, Options);
    /// Reports why the witness has ended or did not start. The node tries again.
    fn report(&self, error: &Error);
}
