//! Typed requests between hosts: the path, the permitted sender, and the types of request and response.
//!
//! This table has the requests of the cluster itself, and the crate `peer-api` has those of management. A request may
//! arrive twice. Consensus messages and VM consoles are not JSON, and have no row.

use std::marker::PhantomData;
use std::net::SocketAddr;

use cluster::guest::Guest;
use consensus::VoterId;
use scsi::epoch::Signed;
use trust::Fingerprint;

use crate::guests::GuestError;
use crate::inspect::{Inspect, Inspected};
use crate::node::Activity;
use crate::pool::PoolGrant;
use crate::roster::{Report, Response};
use crate::site::{NodeList, SiteInvitation, SitePool};
use crate::wire::{
    AskGuest, DiskGrant, DiskGranted, GatewayInvitation, HeardOf, Introduction, Join, Joined,
    SanAddresses, TargetPortals,
};

/// The start of every path.
pub const PREFIX: &str = "/api/v1/machine";

/// Who may send a request.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Sender {
    /// Any host. The handler checks its token or signature.
    Invited,
    /// A host with a certificate of the cluster, also a former member.
    Certified,
    /// A current node, witness or SAN of the cluster.
    Member,
    /// A current node, and the receiver is a node or the witness.
    Node,
    /// A current node of the site that manages the receiver.
    Site,
    /// [`Node`](Self::Node) or [`Site`](Self::Site).
    NodeOrSite,
    /// [`Site`](Self::Site) if that cluster manages the receiver, otherwise [`Member`](Self::Member).
    SiteOrMember,
}

/// A request `Q` with the response `A`.
#[derive(Debug)]
pub struct Route<Q, A> {
    /// The last segment of the path.
    pub name: &'static str,
    /// Who may send it.
    pub sender: Sender,
    types: PhantomData<fn(Q) -> A>,
}

impl<Q, A> Route<Q, A> {
    /// A row of a table.
    #[must_use]
    pub const fn new(name: &'static str, sender: Sender) -> Self {
        Self {
            name,
            sender,
            types: PhantomData,
        }
    }

    /// The path. Requests of invited hosts name no cluster.
    #[must_use]
    pub fn path(&self, cluster: &str) -> String {
        match self.sender {
            Sender::Invited => format!("{PREFIX}/{}", self.name),
            _ => format!("{PREFIX}/clusters/{cluster}/{}", self.name),
        }
    }
}

/// Defines one [`Route`] for each row `NAME: Sender "name" (Request) -> Response;`.
#[macro_export]
macro_rules! routes {
    ($($(#[doc = $about:literal])+ $constant:ident: $sender:ident $name:literal ($request:ty) -> $response:ty;)*) => {$(
        $(#[doc = $about])+
        pub const $constant: &$crate::route::Route<$request, $response> =
            &$crate::route::Route::new($name, $crate::route::Sender::$sender);
    )*};
}

routes! {
    /// Introduces the receiver. Any valid token will do.
    HELLO: Invited "hello" (()) -> Introduction;
    /// Makes the receiver a node.
    JOIN: Invited "join" (Join) -> Joined;
    /// Makes the receiver the witness.
    WITNESS: Invited "witness" (Join) -> Joined;
    /// Grants a LUN to a cluster.
    GRANT_DISK: Invited "disk" (DiskGrant) -> DiskGranted;
    /// Grants a pool to a cluster.
    GRANT_POOL: Invited "pool" (PoolGrant) -> ();
    /// Makes a gateway a SAN of a cluster that has a disk in its group.
    GATEWAY: Invited "gateway" (GatewayInvitation) -> ();
    /// Whether the cluster is still running, before a restore.
    ACTIVITY: Certified "activity" (()) -> Activity;
    /// Reports the cluster's members.
    ROSTER: Certified "roster" (Report) -> Response;
    /// Reports the new addresses of a node that the leader cannot reach.
    ADDRESSES: Certified "addresses" (cluster::command::Hello) -> ();
    /// Gives a LUN a new owner.
    ADVANCE: Certified "advance" (Signed) -> ();
    /// The current addresses of a SAN.
    PORTALS: Member "portals" (Vec<TargetPortals>) -> SanAddresses;
    /// Removes the receiver from the cluster.
    LEAVE: Node "leave" (()) -> ();
    /// Whether the receiver reaches these portals of a SAN.
    REACH: Node "reach" (Vec<SocketAddr>) -> bool;
    /// Whether the receiver can log in to this cluster disk.
    LOGIN: Node "login" (String) -> bool;
    /// The recent output and block devices of a role's resources.
    INSPECT: Node "inspect" (Inspect) -> Inspected;
    /// When the receiver last heard this host.
    HEARD: Node "heard" (Fingerprint) -> HeardOf;
    /// When the disk witness with the first voter ID can last have answered the second. `None` unless the receiver runs it.
    WITNESS_HEARD: Node "witness-heard" ((VoterId, VoterId)) -> Option<HeardOf>;
    /// Status of the disk witness with this voter ID on the receiver.
    WITNESS_STATUS: Node "witness-status" (VoterId) -> Option<crate::disk_witness::Status>;
    /// Controls a VM of the receiver.
    GUEST: Node "guest" (AskGuest) -> Result<Guest, GuestError>;
    /// Makes the receiver a managed service of a site.
    SITE_JOIN: Invited "site" (SiteInvitation) -> ();
    /// The nodes of the receiver's cluster.
    SITE_NODES: Certified "site-nodes" (()) -> NodeList;
    /// Has the receiver update its list of the site's nodes. Returns their fingerprints.
    SITE_REFRESH: Certified "site-refresh" (()) -> Vec<String>;
    /// Ends the site's management of the receiver.
    SITE_RELEASE: Site "site-release" (()) -> ();
    /// A site token for each other service on the receiving node's host.
    SITE_SERVICES: Site "site-services" (()) -> Vec<String>;
    /// A site token of the SAN that this role runs on the receiving node.
    SITE_POOL_SERVER: Site "site-pool-server" (String) -> String;
    /// A token that makes the receiver the witness.
    SITE_WITNESS: Site "site-witness" (()) -> String;
    /// Has a node give a directory to the SAN on its host.
    SITE_DIRECTORY: Site "site-directory" (std::path::PathBuf) -> ();
    /// Creates a pool, unless it exists. Returns a token for its grant.
    SITE_POOL: Site "site-pool" (SitePool) -> Result<String, String>;
}
