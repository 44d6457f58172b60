//! Decodes iSCSI PDUs and SCSI CDBs of a capture file, or of what passes an interface now.
//!
//! ```text
//! file (capture) ─┐
//!                 ├─ packet ─ reassembly ─ cutter ─ connection ─ Record, one for each PDU
//! socket (live) ──┘   IP,TCP   in order     PDUs     meaning  └─ Summary
//! ```
//!
//! [`Tracer`] takes packets and tells [`Record`]s; it does no I/O. [`capture`] reads files,
//! [`live`] a packet socket.
//!
//! # The sketch
//!
//! A packet is looked at in place; the payload goes on as a slice. Only what comes out of order is
//! kept, within bounds ([`limits`]); where something stays away, because the capture lost it, the
//! cutter is told how much. Inside a data segment it just counts that, for it knows where the next
//! PDU begins; elsewhere it searches for a header that cannot be anything else. Digests are
//! recomputed. Whether there are any is known from the login; in a capture that begins later it is
//! guessed from the first PDU: four bytes that equal the CRC are one.
//!
//! Everything here reads foreign bytes, and may be pointed at files that somebody sent: nothing
//! can panic, allocate by a length from the file, or keep more than the bounds say.
//!
//! What can fail between two steps: a packet that the capture has and the target never got (its
//! checksum was bad) is taken for what was said; the digest then shows it where there is one.
//! Packets of both directions that a capture has in the wrong order give latencies of zero.
//!
//! # Secrets
//!
//! CHAP challenges and responses are never shown, keys of persistent reservations only when asked
//! for, and of data nothing at all. Values of text keys that are not known to be harmless are
//! hidden as well, because a capture may begin in the middle of a response. A file that
//! [`live`] writes holds everything that passed: it is made for its owner alone.
//!
//! # Not here
//!
//! IP fragments are counted and not put together; iSER; IPsec; several connections of one session
//! are traced each for itself: a command that is answered on another connection than its own counts as unanswered,
//! and the answer has no command. Answers that are sent again are told again.
#![forbid(unsafe_code)]
#![cfg_attr(
    not(test),
    deny(
        clippy::unwrap_used,
        clippy::expect_used,
        clippy::indexing_slicing,
        clippy::arithmetic_side_effects,
        clippy::panic
    )
)]

pub mod capture;
mod cdb;
mod connection;
mod cutter;
pub mod limits;
pub mod live;
mod names;
mod packet;
mod plausible;
mod reassembly;
mod record;
mod sense;
mod summary;
mod text;
mod tracer;
mod wire;
mod write;

pub use packet::Link;
pub use record::{Direction, Record, Value};
pub use summary::{CommandSummary, Summary};
pub use tracer::{Filter, Options, Sink, Tracer};
pub use write::PcapWriter;
