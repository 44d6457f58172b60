//! Who may speak to whom: host identities, cluster authorities, one-time tokens, TLS.
//!
//! A host is its key. Nobody is believed for an address, a name or a date. Sockets are others' business:
//! this crate gives configurations for TLS, and says afterwards who is at the other end.
//!
//! | type | what | who has it |
//! |---|---|---|
//! | [`Trust`] | a host's identity and memberships, in a directory | every host |
//! | [`Fingerprint`] | what a host is known by | everybody |
//! | [`Authority`] | certifies the members of a cluster: nodes, witness, SANs | its nodes |
//! | [`Keyring`] | the authority, and the keys for heartbeats, calls to SANs and sealed secrets | its nodes |
//! | [`Token`], [`Tokens`] | lets somebody in who is not known yet, once | who made it, and who was given it |
//! | [`Trust::server_for_people`], [`client_of`] | TLS where people and programs sign in | every host, and who manages it |
//!
//! # How a host becomes a member
//!
//! 1. An administrator makes a token on it ([`Tokens::make`]) and carries it to a node.
//! 2. The node connects to [`Expected::Host`] of the token: to that host and to nobody in between. The
//!    host sees a [`Caller::Host`] and the token's secret.
//! 3. The node certifies the host's public key ([`Authority::certify`]) and sends a [`Membership`]; to a
//!    host that becomes a node also the [`Keyring`].
//! 4. The host uses the token up ([`Tokens::consume`]) and joins ([`Trust::join`]). From now on members
//!    call each other as [`Expected::Member`], and are a [`Caller::Member`] there.
//!
//! What can happen between two steps: after `consume` and before `join` a crash leaves a host that is no
//! member, and a token that is gone: another one is needed. After `join` the cluster may not know yet
//! that it has this member.
//!
//! # Rules
//!
//! - A certificate says that a host *was* taken into a cluster, and as what. Whether it still belongs there is known
//!   by the cluster's database: who takes a call compares the fingerprint with it. The same goes for what
//!   a former node knows of the keyring; see there.
//! - Hosts use only TLS 1.3. Both ends prove that they have the key of what they show; a listener also takes who
//!   shows nothing, as [`Caller::Nobody`]. Sessions are not resumed.
//! - Dates in certificates are not looked at, so a wrong clock keeps nobody out.
//! - Secrets are in no `Debug` output and in no error.
//!
//! # Sketch
//!
//! ```
//! use trust::{Authority, Expected, Membership, Office, Trust};
//! # let directory = tempfile::tempdir()?;
//!
//! let host = Trust::open(&directory.path().join("trust"))?;
//! let authority = Authority::create("blue")?;
//! host.join(Membership {
//!     cluster: "blue".to_owned(),
//!     authority: authority.certificate().to_vec(),
//!     certificate: authority.certify(&host.public_key(), Office::Voter)?,
//! })?;
//! let itself = Expected::Member { cluster: "blue".to_owned(), host: host.fingerprint() };
//! let tls = host.client_config(&itself);
//! let name = host.server_name(&itself);
//! # assert!(name.ends_with(".internal") && tls.alpn_protocols.is_empty());
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

#![forbid(unsafe_code)]

mod authority;
mod error;
pub mod files;
mod fingerprint;
mod host;
mod identity;
mod keyring;
pub mod limits;
mod people;
mod tls;
mod token;
mod tokens;

pub use authority::{Authority, Office};
pub use error::TrustError;
pub use fingerprint::{Fingerprint, FingerprintError};
pub use host::Trust;
pub use identity::Membership;
pub use keyring::{Keyring, verify};
pub use people::{
    ForPeople, Seen, client_by, client_of, client_of_any, client_that_looks, server_from,
    server_with,
};
pub use tls::{Caller, Expected, is_of_hosts};
pub use token::{Purpose, Token, TokenError};
pub use tokens::{MakeError, Refused, Tokens};
