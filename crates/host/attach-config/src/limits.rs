//! Limits of the initiator's settings and of new file systems.

/// Paths of one attachment. `attach` asserts that the initiator has the same limit.
pub const PATHS_MAX: usize = 8;
/// Attachments of a host.
pub const ATTACHMENTS_MAX: usize = 256;
/// Discovery portals of a host.
pub const PORTALS_MAX: usize = 64;
/// Accounts that this host proves itself with.
pub const ACCOUNTS_MAX: usize = 256;
/// Longest label of an attachment or an account, in bytes.
pub const NAME_BYTES_MAX: usize = 64;
/// Longest CHAP user, in bytes: what a text value of a login may hold.
pub const USER_BYTES_MAX: usize = 255;
/// Longest patience that can be set, in seconds; 0 is for ever.
pub const PATIENCE_SECONDS_MAX: u32 = 24 * 3600;
/// Smallest disk that ext4 is made on, in bytes.
pub const EXT4_BYTES_MIN: u64 = 32 << 20;
/// Smallest disk that XFS is made on, in bytes: its tool wants 300 MiB of partition.
pub const XFS_BYTES_MIN: u64 = 304 << 20;
/// Longest label of an ext4 file system, in bytes.
pub const EXT4_LABEL_BYTES_MAX: usize = 16;
/// Longest label of an XFS file system, in bytes.
pub const XFS_LABEL_BYTES_MAX: usize = 12;
