//! BranchCache (PeerDist) without I/O: bytes in, bytes out.
//!
//! A *content server* answers a capable client not with the content but with its *content
//! information*: hashes and keys. Everything else follows from that. The client derives a public
//! identifier for each segment, asks machines of its own branch for it, decrypts what it gets with
//! a key that is derived, too, and checks it against the hashes. Who was not given the content
//! information can name nothing and read nothing.
//!
//! # Where things are
//!
//! | module | what | published as |
//! |---|---|---|
//! | [`content`] | content information 1.0 and 2.0: made, cut to a range, written, read | MS-PCCRC |
//! | [`identity`] | hashes, the server's secret, keys and identifiers of segments | MS-PCCRC 2.2, 2.5 |
//! | [`cipher`] | blocks as they travel and lie in caches | MS-PCCRR 5.1 |
//! | [`retrieval`] | messages between who has blocks and who wants them | MS-PCCRR |
//! | [`discovery`] | who in this network has a segment? | MS-PCCRD |
//! | [`hosted`] | offers to a hosted cache | MS-PCHC |
//! | [`http`] | the content encoding `peerdist` | MS-PCCRTP |
//! | [`smb`] | hashes of files on shares | MS-SMB2 2.2.31.2, 3.3.5.15.7 |
//! | [`limits`] | every bound | |
//!
//! # What it costs
//!
//! Hashing is the price of publishing (each byte once) and of trust (each byte once at the
//! client). Messages are parsed in place; the data of a block is borrowed, never copied here. No
//! count of a message leads to an allocation before it is known to fit into the message.
//!
//! # What it does not do
//!
//! No sockets, files, clocks or chance: who needs an initialization vector or a message's
//! identifier brings one. The rule by which content is cut for version 2.0 is ours
//! ([`content::cut`]): the published one names none, and clients read the cuts from the message.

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

pub mod cipher;
pub mod content;
pub mod discovery;
pub mod hosted;
pub mod http;
pub mod identity;
pub mod limits;
pub mod retrieval;
pub mod smb;
mod wire;

#[cfg(test)]
mod tests;

pub use content::{ContentInformation, Segment};
pub use identity::{Algorithm, Digest, SegmentId, ServerKey};
