//! Tests of a cluster's hosts together: networks, shared disks, systems; one report.
//!
//! Before hosts become a cluster, and any time later, these tests say whether they can be one: whether every
//! host reaches every other one over every network, whether all see the same disks, and whether the SAN
//! keeps a host from writing that has lost a disk. Each test says what it did, what it saw, why that
//! matters and what to do. What a host is by itself is judged by the checks of crate `doctor`, whose report
//! this is, too.
//!
//! # Key types
//!
//! | type | what |
//! |---|---|
//! | [`Performer`] | the part of each host: does what it is asked for, a closed set of [`Request`]s |
//! | [`Host`] | a way to a performer: in this process, or over a network |
//! | [`Plan`] | which tests, where disks are, how far tests may go |
//! | [`validate`] | the part of one host, the *conductor*: asks all of them, judges, reports |
//! | [`TESTS`] | all tests, with names that never change |
//!
//! ```text
//! conductor ── Look, Clock, Names ─────────→ performers      facts of each host
//!           ── Echo, Doors, then Way ──────→                 every pair, every network, both directions
//!           ── Targets ────────────────────→                 who sees which disks
//!           ── Disk: Look, Time ───────────→                 who is registered; reads
//!           ── Disk: Register, Reserve, … ─→  (consent)      in turns, as the scripts of tests say
//!           ── End ────────────────────────→
//! rules: what was seen → findings → report
//! ```
//!
//! # What holds
//!
//! - Rules are pure functions over what was seen. They are tested with made-up hosts, each broken in one way.
//! - Nothing is reserved or written without [`Plan::consent`]. A disk that a cluster has, that a host uses, or
//!   with which anybody else is registered is left alone; performers look at registrations before every step
//!   that changes something. A host outside that uses a disk without reservations cannot be seen: that is
//!   what consent is for.
//! - Two blocks are written, a mebibyte before the end of the disk, and only where they are empty. So whoever
//!   makes them empty again puts back what was there.
//! - Disks are used by sessions of this crate's own. No device appears on a host.
//! - Every request is bounded. What stays behind one (sockets, sessions, registrations) ends with
//!   [`Request::End`], and by itself [`limits::LEASE`] after the last request.
//!
//! # What can fail between two steps
//!
//! - *The conductor dies*: the performers end what they have begun.
//! - *A host dies* with a registration or a mark on a disk: the next run knows both for what they are, and
//!   removes them.
//! - *A host's step ends another host's session*, as a takeover does: the other one opens the disk anew for its
//!   next step.
//! - *Two conductors at once*: the disks belong to the first one; the other one's tests say so.
//!
//! # Breakages that a testbed can make
//!
//! For hosts in network namespaces, each with the tests that have to tell of it.
//!
//! | break | by | test |
//! |---|---|---|
//! | a host is off | kill its `sanctumd` | `answers` |
//! | a copied data directory | start two hosts with one | `identity` |
//! | two hosts with one initiator name | the setting | `identity` |
//! | all over one network | leave the second bridge away | `separation` |
//! | no common network | addresses in different networks | `networks` |
//! | another prefix on one host | `ip address` with `/16` | `prefixes` |
//! | an address used twice | the same address in another namespace | `duplicate-address` |
//! | two interfaces in one network | a second `veth` to the same bridge | `same-segment` |
//! | small packets on the way | the bridge's ports at MTU 1400, hosts at 1500 | `packet-size` |
//! | a smaller MTU on one host | `ip link set mtu` | `prefixes`, `packet-size` |
//! | heartbeats filtered | `nft` drops UDP 7260 at one host | `communication` |
//! | the port for machines filtered | `nft` drops TCP 7260 in one network | `machine-port`, `firewall` |
//! | the ports for moves filtered | `nft` drops TCP 7300 to 7331 in one network | `move-ports`, `move-firewall` |
//! | packets lost | `nft` drops one of ten (`numgen random`) | `communication` |
//! | one direction cut | `nft` drops by source address | `communication` |
//! | hosts far apart | a relay with delay | `timing`, `communication` |
//! | the SAN lets one host not in | its access rules | `potential-disks` |
//! | a portal in a network that one host has not | a third bridge | `disk-paths` |
//! | a single portal | one portal | `disk-paths` |
//! | a disk that somebody uses | registered by another initiator (`sg_persist`, our client) | `persistent-reservations`: not run |
//! | two LUNs with one identity | a copied image with its document | `disk-identity` |
//! | no reservations | a target without them (`tgtd` over a file, our scripted one) | `persistent-reservations` |
//! | the SAN on a node | serve LUNs from a node | `single-failure` |
//! | the witness on a node | the node's own token as the witness's | `single-failure` |
//! | two nodes without a witness | `witness remove` | `quorum` |
//! | a node down, a role failed | kill it; a program that ends | `cluster-nodes`, `cluster-roles` |

#![forbid(unsafe_code)]

mod catalogue;
mod conductor;
mod evidence;
mod facts;
pub mod limits;
mod performer;
mod plan;
mod request;
mod rules;
mod secret;

pub use catalogue::{TESTS, Test};
pub use conductor::{Asked, Host, Progress, check_fencing, validate};
pub use evidence::Fencing;
pub use facts::{About, HostFacts, LocalDisk, Machine, Service};
pub use performer::{Performer, Trouble};
pub use plan::{Choice, Plan, UnknownTest};
pub use request::{
    Account, Answer, DiskAt, Outcome, PortalSeen, Request, Source, Step, Table, TargetSeen,
    UnitSeen, Way, WayAsked,
};
pub use secret::Secret;
