//! Bounds, in one place, with the memory they imply.
//!
//! In all: [`CONNECTIONS_MAX`] × (two cutters of at most [`SEARCH_BYTES_MAX`] or
//! [`TEXT_BYTES_MAX`], [`TASKS_MAX`] small entries), [`WAITING_BYTES_MAX_ALL`] of packets out of
//! order, and one block of a file ([`BLOCK_BYTES_MAX`]).

/// Connections followed at a time; the one that was silent longest makes room.
pub const CONNECTIONS_MAX: usize = 1024;
/// Bytes out of order of one direction before what is missing is given up.
pub const WAITING_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Packets out of order of one direction, likewise.
pub const WAITING_PACKETS_MAX: usize = 4096;
/// Acknowledgements of what is missing that are let pass before it is given up.
pub const DOUBTS_MAX: usize = 4;
/// Bytes out of order of all connections.
pub const WAITING_BYTES_MAX_ALL: usize = 64 * 1024 * 1024;
/// A sequence number so far ahead is no part of this connection.
pub const AHEAD_MAX: u64 = 1 << 30;
/// Bytes among which the start of a PDU is searched.
pub const SEARCH_BYTES_MAX: usize = 64 * 1024;
/// Bytes of a text that is gathered over several PDUs; more is not decoded.
pub const TEXT_BYTES_MAX: usize = 64 * 1024;
/// Bytes of a data segment that are kept where they say something: sense data, rejected headers.
pub const SHORT_DATA_BYTES: usize = 1024;
/// Bytes kept of what is written: the parameter list of PERSISTENT RESERVE OUT.
pub const LIST_BYTES: usize = 32;
/// Commands of one connection without an answer that are remembered.
pub const TASKS_MAX: usize = 2048;
/// Keys of one text that are told.
pub const KEYS_SHOWN_MAX: usize = 256;
/// Characters of one value that are told.
pub const VALUE_CHARS_MAX: usize = 256;
/// Longest block of a capture file.
pub const BLOCK_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Interfaces of one section of a pcapng file.
pub const INTERFACES_MAX: usize = 1024;
/// Longest packet that is taken from an interface: what segmentation offload makes, and a header.
pub const PACKET_BYTES_MAX: usize = 256 * 1024;
/// Bytes of the kernel's receive buffer that are asked for.
pub const RECEIVE_BUFFER_BYTES: usize = 32 * 1024 * 1024;
/// Packets taken from an interface before the caller is asked whether to go on.
pub const PACKETS_AT_ONCE: usize = 1024;
