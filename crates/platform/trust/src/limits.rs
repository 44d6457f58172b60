//! Every bound of this crate.

use std::time::Duration;

/// Clusters that a host is a member of; a witness serves many.
pub const MEMBERSHIPS_MAX: usize = 64;

/// Longest name of a cluster, in bytes.
pub const CLUSTER_NAME_BYTES: usize = 64;

/// Longest certificate that is kept, in bytes. Ours have some 500.
pub const CERTIFICATE_BYTES_MAX: usize = 4096;

/// Certificates of a chain that an administrator gives.
pub const CHAIN_MAX: usize = 8;

/// Authorities that a client believes, of a file that lists those of a whole system.
pub const AUTHORITIES_MAX: usize = 1000;

/// Longest file of this crate, in bytes.
pub const FILE_BYTES_MAX: u64 = 1 << 20;

// Base64 takes four bytes for three, JSON up to six for one of a name.
const _: () = assert!(
    MEMBERSHIPS_MAX * (2 * CERTIFICATE_BYTES_MAX * 4 / 3 + 6 * CLUSTER_NAME_BYTES + 256) <= 1 << 20
);

/// Tokens that wait on a host.
pub const TOKENS_MAX: usize = 16;

/// How long a token can be used.
pub const TOKEN_TIME: Duration = Duration::from_secs(600);

/// Addresses in a token.
pub const TOKEN_ADDRESSES_MAX: usize = 8;

/// Longest text that is read as a token, in bytes. One with eight IPv6 addresses has 289.
pub const TOKEN_TEXT_BYTES: usize = 512;

/// Wrong tokens within [`GUESS_TIME`] after which none is looked at any more.
pub const GUESSES_MAX: usize = 10;

/// How long a wrong token is remembered.
pub const GUESS_TIME: Duration = Duration::from_secs(60);
