//! Content information that is refused, and what of it is overlooked.

use super::content::{imagined_v1, publish_v1, publish_v2};
use super::vectors::*;
use super::{content, hex, key, with};
use crate::content::{ContentError, ContentInformation, Segment, Version};
use crate::identity::Algorithm;

/// What is wrong with the information of one segment in which some bytes are others.
fn v1(at: usize, other: &[u8]) -> ContentError {
    ContentInformation::parse(&with(&hex(SMALL_V1), at, other)).unwrap_err()
}

/// The same for that of three segments of version 2.0.
fn v2(at: usize, other: &[u8]) -> ContentError {
    ContentInformation::parse(&with(&hex(THREE_V2), at, other)).unwrap_err()
}

#[test]
fn parse_rejects_version() {
    assert_eq!(v1(0, &[1, 1]), ContentError::Version(1, 1));
    assert_eq!(v1(0, &[1, 0]), ContentError::Version(0, 1));
    assert_eq!(v2(0, &[0, 3]), ContentError::Version(3, 0));
}

#[test]
fn parse_rejects_algo() {
    assert_eq!(
        v1(2, &0x800B_u32.to_le_bytes()),
        ContentError::Algorithm(0x800B)
    );
    assert_eq!(v2(2, &[1]), ContentError::Algorithm(1));
}

#[test]
fn parse_rejects_blocksize() {
    for bytes in [0, 4096, 65_535, 131_072_u32] {
        assert_eq!(v1(30, &bytes.to_le_bytes()), ContentError::BlockSize(bytes));
    }
}

#[test]
fn parse_rejects_gap() {
    let bytes = imagined_v1(65 << 20).to_bytes();
    // Where the second segment begins: later, earlier, where the first does.
    for offset in [(32_u64 << 20) + 1, (32 << 20) - 1, 64 << 20, 0] {
        let odd = with(&bytes, 98, &offset.to_le_bytes());
        assert_eq!(ContentInformation::parse(&odd), Err(ContentError::Gap));
    }
    // Only the last of a content is shorter, and none begins within another's 32 MiB.
    let short = with(&bytes, 26, &65_536_u32.to_le_bytes());
    let short = with(&short, 98, &65_536_u64.to_le_bytes());
    assert_eq!(ContentInformation::parse(&short), Err(ContentError::Gap));
    assert_eq!(v1(18, &[1]), ContentError::Gap);
    // Past the last byte that can be counted.
    assert_eq!(v2(3, &[0xFF; 8]), ContentError::Gap);
    assert_eq!(
        v2(3, &(u64::MAX - 100_000).to_be_bytes()),
        ContentError::Gap
    );
    let last = u64::MAX - (u64::MAX % (32 << 20));
    let told = with(&hex(SMALL_V1), 18, &last.to_le_bytes());
    assert!(ContentInformation::parse(&told).is_ok());
}

#[test]
fn parse_rejects_truncated() {
    for whole in [SMALL_V1, THREE_V2, RANGE_V2].map(hex) {
        for end in 0..whole.len() {
            assert!(ContentInformation::parse(&whole[..end]).is_err(), "{end}");
        }
    }
}

#[test]
fn parse_rejects_huge_counts() {
    for count in [2, 0x0100_0000, u32::MAX] {
        assert_eq!(v1(14, &count.to_le_bytes()), ContentError::Truncated);
    }
    assert_eq!(v1(98, &3_u32.to_le_bytes()), ContentError::Truncated);
    for blocks in [513, u32::MAX] {
        assert_eq!(v1(98, &blocks.to_le_bytes()), ContentError::Blocks(blocks));
    }
    for bytes in [0, 67, 203, 205, u32::MAX] {
        assert_eq!(v2(32, &bytes.to_be_bytes()), ContentError::Truncated);
    }
    assert_eq!(v2(31, &[1]), ContentError::Chunk(1));
}

#[test]
fn parse_rejects_zero_segment() {
    assert_eq!(v1(14, &[0; 4]), ContentError::Empty);
    assert_eq!(v1(26, &[0; 4]), ContentError::Range);
    assert_eq!(v2(36, &[0; 4]), ContentError::SegmentSize(0));
    let header = &hex(THREE_V2)[..31];
    assert_eq!(ContentInformation::parse(header), Err(ContentError::Empty));
    let none = ContentInformation::whole(Version::V1, Algorithm::Sha256, Vec::new());
    assert_eq!(none, Err(ContentError::Empty));
}

#[test]
fn parse_rejects_oversize_segment() {
    let bytes = (32 << 20) + 1_u32;
    assert_eq!(
        v1(26, &bytes.to_le_bytes()),
        ContentError::SegmentSize(bytes)
    );
    let bytes = 131_073_u32;
    assert_eq!(
        v2(36, &bytes.to_be_bytes()),
        ContentError::SegmentSize(bytes)
    );
}

#[test]
fn parse_rejects_ranges_outside() {
    // From the segment's end on; past it, by a length of its own or together with the offset.
    assert_eq!(v1(6, &128_000_u32.to_le_bytes()), ContentError::Range);
    assert_eq!(v1(10, &128_001_u32.to_le_bytes()), ContentError::Range);
    let late = with(&hex(SMALL_V1), 6, &100_000_u32.to_le_bytes());
    let late = with(&late, 10, &28_001_u32.to_le_bytes());
    assert_eq!(ContentInformation::parse(&late), Err(ContentError::Range));
    assert_eq!(v2(19, &61_440_u32.to_be_bytes()), ContentError::Range);
    assert_eq!(v2(23, &193_537_u64.to_be_bytes()), ContentError::Range);
    assert_eq!(v2(23, &u64::MAX.to_be_bytes()), ContentError::Range);
    // The last segment holds nothing of it.
    assert_eq!(v2(23, &148_480_u64.to_be_bytes()), ContentError::Range);
}

#[test]
fn parse_rejects_other_hashes() {
    // Any bit of a hash of a segment that is listed whole.
    for at in [34, 65, 102, 165] {
        let other = hex(SMALL_V1)[at] ^ 0x10;
        assert_eq!(v1(at, &[other]), ContentError::Hashes, "{at}");
    }
    // Fewer hashes than the range has blocks.
    let information = publish_v1(&content(128_000));
    let part = information.of_range(0..1000).unwrap().to_bytes();
    let longer = with(&part, 10, &70_000_u32.to_le_bytes());
    let few = ContentInformation::parse(&longer);
    assert_eq!(few, Err(ContentError::Blocks(1)));
}

#[test]
fn parse_trailing_bytes_ok() {
    let long = [&hex(SMALL_V1)[..], &[0xEE; 7]].concat();
    let parsed = ContentInformation::parse(&long).unwrap();
    assert_eq!(parsed.to_bytes(), hex(SMALL_V1));
}

#[test]
fn segments_of_another_kind_are_refused() {
    let (v1, v2) = (publish_v1(&[1; 9]), publish_v2(&[1; 9], &[9]));
    for (version, algorithm, of) in [
        (Version::V1, Algorithm::TruncatedSha512, &v2),
        (Version::V2, Algorithm::Sha256, &v1),
        (Version::V2, Algorithm::TruncatedSha512, &v1),
        (Version::V1, Algorithm::Sha512, &v1),
    ] {
        let mixed = ContentInformation::whole(version, algorithm, of.segments().to_vec());
        assert_eq!(mixed, Err(ContentError::Mixed));
    }
    // A whole content begins at its beginning.
    let secret = key().secret(Algorithm::TruncatedSha512);
    let late = vec![Segment::of_bytes(5, b"late", &secret)];
    let late = ContentInformation::whole(Version::V2, secret.algorithm, late);
    assert_eq!(late, Err(ContentError::Range));
}
