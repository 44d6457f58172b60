//! Seeded runs of the engines on a virtual clock: hosts with the real initiator against a SAN of the
//! real target engines, over a network and a disk that misbehave, watched by checkers that know
//! nothing of either's books.
//!
//! ```text
//! cargo run -p simulator -- --seeds 0..10000          looks for a run that breaks a promise
//! cargo run -p simulator -- --seed 4711 --trace       replays one, line by line (legend: `trace`)
//! ```
//!
//! # What is real, and what is not
//!
//! | part | what |
//! |---|---|
//! | `initiator::core` | real: all that the service decides; around it, [`initiators::real`] does what the service's typed reservations do |
//! | `iscsi::target::Connection`, `scsi` | real: the wire, the device server, reservations, unit attentions |
//! | [`san`] | ours, after crate `target`: the published unit, the barrier, reinstatement that waits, task management, the gate, a stuck unit, what lies beside the device, deferred errors. One thread: the barrier between shards is `crates/san/iscsi-target/tests/barrier_model.rs`' matter |
//! | [`disk`] | ours: operations take time, stall, land before their end is told; a kill loses some and lets others land; a power cut takes what was not flushed |
//! | [`network`] | ours: byte streams in order, late, cut one way or both, held on the way, reset, half open; bytes outlive their sender for a bounded time |
//! | [`host`] | ours: sockets with bounded buffers; frozen (the process, or the machine), killed, without power |
//! | the callers | ours: tagged blocks, flushes, counters by COMPARE AND WRITE, taking the disk over by REGISTER, PREEMPT (AND ABORT), RESERVE |
//! | [`initiators::plain`] | ours: a plain initiator that keeps the rules, of which each can be left out |
//!
//! # A run
//!
//! Everything is drawn from the seed ([`plan`]): how many hosts and portals, what is negotiated, how
//! the network and the disk behave, what the callers do, and which disturbances there are at all. A
//! *safety phase* with disturbances is followed by a *liveness phase*: everything is well, and within a
//! bound all that is outstanding has to end, and each host has to read everything and write
//! ([`run`]). One thread, one queue of events ([`agenda`]), no clock, no hash order: the same seed gives
//! the same trace, and a test sees to that. A run costs about nine milliseconds.
//!
//! # What is promised, and checked
//!
//! [`checker::Checker`] sees what callers ask and are told, and what lands on the medium (each block
//! carries who wrote it).
//!
//! - *Fence*: once a PREEMPT is answered, nothing of the handle whose key it took lands, and no
//!   operation that is asked for through it later ends well.
//! - *Replay*: no write takes effect after its acknowledgement; none that was given up, over a newer
//!   one that is acknowledged, before or after that; none of a killed process, over one of the next.
//! - *Flush*: what was acknowledged before a flush was asked for is stable when that ends well, unless
//!   a flush has told of a loss. *FUA*: a write that asked for it is stable when it ends well.
//! - *COMPARE AND WRITE*: said to have miscompared, it has not landed; counters go up by one.
//! - *Reads* bring what a block had between their beginning and their end.
//! - *Each operation ends once*, and all of them end once everything is well.
//!
//! That the checkers notice is checked, too (`tests/mutations.rs`): each rule of the plain initiator
//! and of the SAN is left out in turn, and a run has to be found that breaks the promise.
//!
//! # What can be trusted less
//!
//! Service threads, sockets, `ring` and the typed API around the core are not in here; nor are
//! several portal groups with different access states (the target has none), digests, CHAP and
//! discovery. A fence whose answer was lost is taken as answered once the session that carried it is
//! dead and the key is gone, as our own target makes true; other targets may not.
//!
//! # How to add
//!
//! *A disturbance*: a field of [`plan::Odds`], an arm in `disturb.rs`. *A promise*: a variant of
//! [`checker::Violation`], its check, and a mutation that breaks it.
//!
//! # Clusters
//!
//! [`site`] runs whole failover clusters on top of this: their consensus, their planner, virtual machines that move, and
//! these hosts for their disks.
//!
//! # Replicated storage
//!
//! [`storage`] runs the arbiter of exclusions against models of Ceph and of elections.
//!
//! # Power cuts
//!
//! [`power`] has no hosts: it runs the engine under image files over a drive that loses what is not stable.

#![forbid(unsafe_code)]
#![expect(
    clippy::cast_possible_truncation,
    reason = "places on the simulated disk and in lists of one run are small"
)]

pub mod agenda;
mod caller;
pub mod checker;
mod claim;
pub mod clock;
pub mod content;
pub mod disk;
mod disturb;
mod guest;
pub mod host;
pub mod initiators;
pub mod limits;
mod lineage;
pub mod network;
pub mod operation;
pub mod plan;
pub mod power;
pub mod run;
pub mod san;
pub mod scenario;
pub mod site;
pub mod storage;
pub mod trace;
pub mod world;
