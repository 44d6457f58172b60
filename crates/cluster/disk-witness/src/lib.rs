//! A witness whose store is on a shared LUN. The node that holds the LUN's reservation runs it.
//!
//! To Raft, this is one voter that crashes and restarts on another host. The rules do their I/O through [`Host`] and
//! [`Lun`], so the simulator runs the same code. [`Attachment`] is the real LUN, and `layout.rs` has its format.
//!
//! # Safety
//!
//! 1. **Claim first.** A node registers a new key, removes all others with PREEMPT AND ABORT, reserves the LUN, and reads that
//!    state back. Only then does it open the store.
//! 2. **Gate every message.** A request or response of the witness leaves only after a write of the heartbeat sector that
//!    began after the message was produced. Raft's reads write nothing, so a preempted node and its witness could otherwise
//!    confirm each other's leases forever.
//! 3. **Stop at the first error.** Only a new attachment and a new claim start the witness again.
//! 4. **Never release.** A node that gives up the witness only stops its heartbeat. Without a reservation, a former holder
//!    that thaws could write.
//!
//! A successful heartbeat proves that no node had taken over when the message was produced. The message is thus a delayed one
//! from a voter that later crashed, which Raft tolerates. Clocks affect only availability.
//!
//! A new leader asks each member when it last answered the lost leader, to know when that leader's lease ends. Earlier holders
//! cannot be asked, but their last heartbeat is later than all their answers. So the witness reports at least the time at which
//! its node first saw that heartbeat, and a failover waits no longer than with a witness host.
//!
//! # Who runs it
//!
//! Every node reads the heartbeat sector twice in each Raft heartbeat. Waits count reads, not seconds, so a node that was frozen or
//! whose array stalled does not take a live holder for dead.
//!
//! | The node | Claims the LUN |
//! |---|---|
//! | Leads a quorum without the witness | From a live holder too, so that the loss of a follower interrupts nothing |
//! | Wrote the last heartbeat itself | At once |
//! | Reaches enough voters to form a majority with the witness | When the heartbeat has stopped for [`Timing::silence`](consensus::Timing::silence) |
//! | Follows a leader | After twice that time |
//! | Seems to reach too few voters | After [`Timing::rescue`](consensus::Timing::rescue), because its list of voters may be old |
//!
//! A holder gives up the witness if it reaches too few voters, or has no quorum for twice `rescue`.

#![forbid(unsafe_code)]

mod attachment;
mod claim;
mod file;
mod gate;
mod host;
mod layout;
mod setup;
mod turn;
mod witness;

pub use attachment::Attachment;
pub use host::{Error, Heartbeat, Host, Lun, Pending};
pub use layout::Header;
pub use setup::Content;
pub use witness::DiskWitness;
