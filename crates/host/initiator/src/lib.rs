//! The iSCSI initiator service: LUNs over several paths, behind an asynchronous handle.
//!
//! [`Initiator`] starts shards. [`Initiator::attach`] makes one LUN of a target a disk of this host:
//! a [`Lun`], through which blocks are read and written, whatever happens to sessions and portals
//! underneath. [`Initiator::discover`] and [`Initiator::report_luns`] tell what there is. A caller sees
//! a pause where a path, a portal or the target goes away and comes back, and an error where that
//! takes longer than its patience, or where another host has taken the disk over.
//!
//! It is **not** a block device: that is made by `export` and `attach`, above a [`Lun`] as a
//! [`export::Volume`]. It keeps no cache. It registers and reserves nothing by itself
//! ([`Reservations`] does when it is told). It has one connection a session, error recovery level 0,
//! and one LUN a session: consumers on one host do not share sessions, so that one of them is fenced,
//! counted and moved without the others.
//!
//! # Where things are
//!
//! | module | what |
//! |---|---|
//! | [`core`] | all decisions, without I/O and on the caller's clock: what runs over thousands of seeds in `simulator` |
//! | `shard` | a thread with a reactor that carries out what the cores want |
//! | `lun`, [`Reservations`], `volume` | the handle |
//! | `control` | short sessions: discovery, the list of LUNs |
//! | [`mod@bench`] | the load generator against any target |
//! | [`config`], [`limits`] | what is asked for; every bound |
//!
//! # Names
//!
//! A SAN knows its initiators by *initiator ports*: name and ISID. Reservations, registrations and
//! reinstatement hang on that. So both are fixed: the name belongs to the host or consumer, the ISID is
//! made from a seed that stays the same ([`Isid::from_seed`]), and path `n` has the `n`th sibling of
//! it ([`Isid::of_path`]). Two attachments with one port would end each other's sessions; the second is
//! refused ([`AttachError::InUse`]).
//!
//! # Sketch: what the data do
//!
//! A write: the caller's buffer is shared with the engine and the kernel until the request has ended,
//! for it may have to be sent again; nothing is copied. A read: bytes are copied once, from a path's
//! receive buffer to the request's own. In between: one push under a short lock and one wake (coalesced)
//! to the shard, a share of one send and one receive per turn, one wake of the caller. A handle's
//! operations take room ([`limits::REQUESTS_MAX`], [`limits::REQUEST_BYTES_MAX`]) before they are
//! sent, in order; past it callers wait.
//!
//! # Sketch: a path
//!
//! ```text
//! Down → Connecting → LoggingIn → Proving → Ready ⇄ suspect
//!   ↑__________________|____________|_________|   Draining → (logged out) Down
//! ```
//!
//! *Proving* asks a new session which unit it leads to, how large that is, in which access state the
//! port is, and whether our registration still stands; only then is the path used. A silent path is
//! asked by a ping after half a second under load; half a second later it gets no more commands and
//! reads move; after another half the connection is cut, and the path logs in again *with its ISID over
//! a portal that lives*, where there is one of the same group. That proves the old session dead, and
//! takes the registration along. With two portals a silent one is a pause of about 1.5 seconds.
//!
//! # What can fail between two steps
//!
//! - *Between a write and its answer* the session may be lost: the write is in doubt until the
//!   session is proven dead, then sent again (the rules are in [`core`]).
//! - *Between that proof and the replay* another host may have preempted us: the path is proven before
//!   it carries anything, and the target refuses what comes over the others.
//! - *Between a caller's patience and the proof*: the caller was told of a failure, and the write may
//!   still happen. Nothing else is changed until it is proven dead.
//! - *A future that is dropped*: as a caller whose patience has ended.
//! - *The process dies*: the kernel may still send what it was given. The next process says
//!   [`Attach::predecessor`], and changes nothing before each path has logged in.
//! - *A path lets small packets through alone*: it logs in and breaks at each write, so it is left alone
//!   for longer and longer while another one serves.
//! - *The process freezes*: the callers' patience goes on where it stood. Clocks are looked at after what
//!   has arrived; what it sends late meets the reservation.
//! - *A shard ends*: all that waits ends as [`OpError::Detached`], and handles say so from then on.
//!
//! A target that loses acknowledged writes of its volatile cache *without* a deferred error (its host
//! lost power, and it does not keep account) is not noticed: no initiator can.

#![forbid(unsafe_code)]

pub mod bench;
pub mod config;
mod control;
pub mod core;
mod error;
mod facts;
pub mod limits;
mod lun;
mod reservations;
mod service;
mod shard;
mod volume;

pub use loadgen::contents;

pub use self::config::{Attach, Chap, Isid, Login, Portal, Wish};
pub use self::control::{Discovery, Found, LunFound, registrants};
pub use self::core::{Answer, Class, Command};
pub use self::error::{AttachError, DiscoverError, OpError, StartError};
pub use self::facts::{Facts, Fence, LunEvent, PathState, PathStatus};
pub use self::lun::Lun;
pub use self::reservations::{Reservations, Status};
pub use self::service::{Initiator, Options};
