//! Every bound of the protocols, and where it comes from.

/// Bytes of a block of version 1.0 (MS-PCCRC 2.1).
pub const BLOCK_BYTES: u32 = 65_536;

/// Bytes of a segment of version 1.0; only the last of a content may be shorter (MS-PCCRC 2.1).
pub const SEGMENT_BYTES: u32 = 33_554_432;

/// Blocks of the longest segment.
pub const BLOCKS_MAX: u32 = 512;

/// Bytes of the longest segment of version 2.0 (MS-PCCRC 2.1).
pub const SEGMENT_V2_BYTES_MAX: u32 = 131_072;

/// Bytes below which we cut no segment of version 2.0, but the last. Behind them, half of all segments end within 32 KiB.
/// Content before them is not searched, which is a good part of what a server does that makes hashes.
pub const SEGMENT_V2_BYTES_MIN: u32 = 65_536;

/// Bytes of the longest content information that is read: that of 64 GiB in version 2.0.
pub const INFORMATION_BYTES_MAX: usize = 96 * 1024 * 1024;

/// Bytes of the longest request of the retrieval protocol (MS-PCCRR 2.2.3).
pub const REQUEST_BYTES_MAX: usize = 98_304;

/// Bytes of the longest response of the retrieval protocol, without its leading size.
pub const RESPONSE_BYTES_MAX: usize = 393_216;

/// Bytes of the longest block as it travels: a segment of version 2.0 and its padding.
pub const SEALED_BYTES_MAX: usize = 131_072 + 16;

/// Ranges of blocks in one message.
pub const RANGES_MAX: u32 = 256;

/// Segments in one offer of version 2.0 (MS-PCHC 2.2.1.4).
pub const OFFERED_SEGMENTS_MAX: usize = 128;

/// Bytes of the longest message to a hosted cache: content information of one full segment.
pub const OFFER_BYTES_MAX: usize = 40_000;

/// Parameters of one header of the content encoding; three are known.
pub const HEADER_PARAMETERS_MAX: usize = 16;

/// Bytes of a datagram of discovery.
pub const DATAGRAM_BYTES_MAX: usize = 65_507;

/// Nodes of the XML of a datagram of discovery, and so how deep they can be nested.
pub const XML_NODES_MAX: u32 = 256;

/// Equals signs of such XML, and so its attributes: the parser compares each one with all others.
/// Our own messages have a dozen.
pub const XML_EQUALS_MAX: usize = 64;

/// Identifiers in one probe.
pub const PROBED_SEGMENTS_MAX: usize = 255;

/// Addresses that are taken from one answer to a probe.
pub const ADDRESSES_MAX: usize = 8;

/// Bytes of the server's secret key.
pub const KEY_BYTES_MAX: usize = 4_096;

/// Characters below which a passphrase protects no key: neither one that is made of it, nor one that lies under it.
pub const PASSPHRASE_CHARS_MIN: usize = 8;
