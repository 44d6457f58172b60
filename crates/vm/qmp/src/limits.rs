//! Every bound of this crate.

/// Bytes of the longest line that is read. The longest that we ask for, all properties of a processor model, has 20 KiB;
/// the largest that QEMU has, its whole schema, 250 KiB.
pub const LINE_BYTES_MAX: usize = 1 << 20;

/// Bytes that are read of a guest's agent on one connection. Its longest answer, a host with a hundred addresses, has 20 KiB.
pub const AGENT_BYTES_MAX: usize = 256 << 10;
