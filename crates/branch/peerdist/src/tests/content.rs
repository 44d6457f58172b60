//! Content information (MS-PCCRC): the vectors, lengths around its bounds, ranges.

use super::vectors::*;
use super::{content, hex, key};
use crate::content::{ContentInformation, Segment, Version, cut};
use crate::identity::{Algorithm, Digest, ServerKey, ServerSecret};

const MIB: u64 = 1 << 20;

/// The content information 1.0 of some bytes.
fn publish(data: &[u8], secret: &ServerSecret, algorithm: Algorithm) -> ContentInformation {
    let segments = data.chunks(32 << 20).zip(0_u64..).map(|(part, number)| {
        let hashes = part.chunks(65_536).map(|block| algorithm.hash(block));
        let length = u32::try_from(part.len()).unwrap();
        Segment::of_blocks(number << 25, length, hashes.collect(), secret)
    });
    ContentInformation::whole(Version::V1, algorithm, segments.collect()).unwrap()
}

pub(super) fn publish_v1(data: &[u8]) -> ContentInformation {
    publish(data, &key().secret(Algorithm::Sha256), Algorithm::Sha256)
}

/// The content information 1.0 of so many bytes that nobody has: all blocks have the same hash.
pub(super) fn imagined_v1(bytes: u64) -> ContentInformation {
    let secret = key().secret(Algorithm::Sha256);
    let hash = Digest::from_slice(&[9; 32]).unwrap();
    let segments = (0..bytes).step_by(32 << 20).map(|offset| {
        let length = u32::try_from((bytes - offset).min(32 << 20)).unwrap();
        let hashes = vec![hash; length.div_ceil(65_536) as usize];
        Segment::of_blocks(offset, length, hashes, &secret)
    });
    ContentInformation::whole(Version::V1, Algorithm::Sha256, segments.collect()).unwrap()
}

/// The content information 2.0 of some bytes with given cuts.
pub(super) fn publish_v2(data: &[u8], cuts: &[usize]) -> ContentInformation {
    let secret = key().secret(Algorithm::TruncatedSha512);
    let mut at = 0;
    let segments = cuts.iter().map(|bytes| {
        let segment = Segment::of_bytes(at as u64, &data[at..at + bytes], &secret);
        at += bytes;
        segment
    });
    let segments = segments.collect();
    ContentInformation::whole(Version::V2, Algorithm::TruncatedSha512, segments).unwrap()
}

#[test]
fn v1_windows_vector() {
    let information = ContentInformation::parse(&hex(WINDOWS_V1)).unwrap();
    assert_eq!(information.range(), 0..99_710);
    let [segment] = information.segments() else {
        panic!("one segment")
    };
    assert_eq!(segment.blocks(), 2);
    assert_eq!(segment.id(Algorithm::Sha256).as_slice(), hex(WINDOWS_V1_ID));
    let secret = ServerKey::new(hex(WINDOWS_KEY))
        .unwrap()
        .secret(Algorithm::Sha256);
    assert_eq!(secret.of_segment(&segment.hash_of_data), segment.secret);
    assert_eq!(information.to_bytes(), hex(WINDOWS_V1));
}

#[test]
fn v2_windows_vector() {
    let information = ContentInformation::parse(&hex(WINDOWS_V2)).unwrap();
    let algorithm = information.algorithm();
    let lengths = information.segments().iter().map(|one| one.length);
    assert_eq!(lengths.collect::<Vec<_>>(), [39_390, 60_320]);
    let secret = ServerKey::new(hex(WINDOWS_KEY)).unwrap().secret(algorithm);
    let ids = [WINDOWS_V2_ID_0, WINDOWS_V2_ID_1];
    for (segment, id) in information.segments().iter().zip(ids) {
        assert_eq!(segment.id(algorithm).as_slice(), hex(id));
        assert_eq!(secret.of_segment(&segment.hash_of_data), segment.secret);
    }
    assert_eq!(information.to_bytes(), hex(WINDOWS_V2));
}

#[test]
fn v1_sha384_512() {
    let data = content(128_000);
    for (algorithm, bytes, sum, secret, id) in [
        (
            Algorithm::Sha384,
            230,
            "32f81f4a32ae2a4980343ab2d7efe2fec56ee96026963f83da7eab898fde9456",
            SMALL_384_SECRET,
            SMALL_384_ID,
        ),
        (
            Algorithm::Sha512,
            294,
            "affa0916ad5ecb824703c0c28c0a20f480f96f71917a66e91138acc8880029e7",
            SMALL_512_SECRET,
            SMALL_512_ID,
        ),
    ] {
        let information = publish(&data, &key().secret(algorithm), algorithm);
        let written = information.to_bytes();
        assert_eq!(written.len(), bytes);
        assert_eq!(Algorithm::Sha256.hash(&written).as_slice(), hex(sum));
        let segment = &information.segments()[0];
        assert_eq!(segment.secret.expose(), hex(secret));
        assert_eq!(segment.id(algorithm).as_slice(), hex(id));
        assert_eq!(ContentInformation::parse(&written), Ok(information));
    }
}

/// Segments and blocks of equal bytes of a length, and that they are read as they were written.
fn boundary(bytes: usize, segments: &[(u32, u32)]) {
    let data = vec![0xA5; bytes];
    let information = publish_v1(&data);
    let found = information.segments().iter();
    let found: Vec<_> = found.map(|one| (one.length, one.blocks())).collect();
    assert_eq!(found, segments);
    let written = information.to_bytes();
    let blocks: u32 = segments.iter().map(|(_, blocks)| blocks).sum();
    assert_eq!(
        written.len(),
        18 + 84 * segments.len() + 32 * blocks as usize
    );
    assert_eq!(written[10..14], [0; 4], "to the end");
    for segment in information.segments() {
        let last = segment.blocks() - 1;
        let block = segment.block(last);
        assert_eq!(block.end, segment.length);
        assert_eq!(segment.block(last + 1).len(), 0);
        let start = usize::try_from(segment.offset).unwrap();
        let block = &data[start + block.start as usize..start + block.end as usize];
        assert!(segment.proves(Algorithm::Sha256, last, block));
        assert!(!segment.proves(Algorithm::Sha256, last, &[block, &[0xA5]].concat()));
        assert!(!segment.proves(Algorithm::Sha256, last + 1, &[]));
    }
    assert_eq!(ContentInformation::parse(&written), Ok(information));
}

#[test]
fn v1_boundary_1() {
    boundary(1, &[(1, 1)]);
}

#[test]
fn v1_boundary_65535() {
    boundary(65_535, &[(65_535, 1)]);
}

#[test]
fn v1_boundary_65536() {
    boundary(65_536, &[(65_536, 1)]);
}

#[test]
fn v1_boundary_65537() {
    boundary(65_537, &[(65_537, 2)]);
}

#[test]
fn v1_boundary_32mib_minus_1() {
    boundary(33_554_431, &[(33_554_431, 512)]);
}

#[test]
fn v1_boundary_32mib() {
    boundary(33_554_432, &[(33_554_432, 512)]);
}

#[test]
fn v1_boundary_32mib_plus_1() {
    boundary(33_554_433, &[(33_554_432, 512), (1, 1)]);
}

#[test]
fn v1_range_single_segment() {
    let data = content(128_000);
    let sum = "96962f871b8ceb8de4043590c94d4b8672149b25c92efa2cb954f8cabd7d4828";
    assert_eq!(Algorithm::Sha256.hash(&data).as_slice(), hex(sum));
    let information = publish_v1(&data);
    assert_eq!(information.to_bytes(), hex(SMALL_V1));
    let parsed = ContentInformation::parse(&hex(SMALL_V1));
    assert_eq!(parsed.as_ref(), Ok(&information));
    let id = information.segments()[0].id(Algorithm::Sha256);
    assert_eq!(id.as_slice(), hex(SMALL_V1_ID));
    let range = information.of_range(102_400..128_000).unwrap().to_bytes();
    assert_eq!(range[..18], hex("00010c800000009001000000000001000000"));
    assert_eq!(range[18..], hex(SMALL_V1)[18..]);
    let range = information.of_range(70_000..71_000).unwrap();
    let bytes = range.to_bytes();
    assert_eq!(bytes[..18], hex("00010c80000070110100e803000001000000"));
    let sum = "61cc678ea19018761d7d820b119dca15fb41ec274787c4396c6b64770514b7f6";
    assert_eq!(Algorithm::Sha256.hash(&bytes).as_slice(), hex(sum));
    // The hash of the first block is there; the range needs the second alone.
    assert_eq!(range.blocks_of(&range.segments()[0]), 1..2);
    assert_eq!(ContentInformation::parse(&bytes), Ok(range));
    // The length of the whole content is as good as none.
    let told = super::with(&hex(SMALL_V1), 10, &128_000_u32.to_le_bytes());
    assert_eq!(ContentInformation::parse(&told), parsed);
    let beyond = [0..0, 5..5, 0..128_001, 128_000..128_001];
    for range in beyond {
        assert_eq!(information.of_range(range), None);
    }
}

#[test]
fn v1_range_multi_segment() {
    let information = imagined_v1(125 * MIB);
    let whole = information.to_bytes();
    assert_eq!(whole.len(), 64_354);
    for (at, blocks) in [(338, 512), (16_726, 512), (33_114, 512), (49_502, 464_u32)] {
        assert_eq!(whole[at..at + 4], blocks.to_le_bytes());
    }
    let range = information.of_range(100 * 1024..124 * MIB).unwrap();
    let hashes = range.segments().iter().map(|one| one.block_hashes.len());
    assert_eq!(hashes.collect::<Vec<_>>(), [512, 512, 512, 448]);
    let bytes = range.to_bytes();
    assert_eq!(bytes[6..10], (100 * 1024_u32).to_le_bytes());
    assert_eq!(bytes[10..14], (28_u32 << 20).to_le_bytes());
    assert_eq!(range.blocks_of(&range.segments()[0]), 1..512);
    assert_eq!(ContentInformation::parse(&bytes), Ok(range));
    let inner = information.of_range(33 * MIB..63 * MIB).unwrap();
    assert_eq!(inner.segments()[0].offset, 32 * MIB);
    let parsed = ContentInformation::parse(&inner.to_bytes());
    assert_eq!(parsed, Ok(inner));
}

#[test]
fn v1_two_segments() {
    let data = content(41_943_041);
    let sum = "c3a415d5dfb3b5eef2ec032122268c55e8aa99df6d524819a3be52379d84415b";
    assert_eq!(Algorithm::Sha256.hash(&data).as_slice(), hex(sum));
    let information = publish_v1(&data);
    let bytes = information.to_bytes();
    assert_eq!(bytes.len(), 20_698);
    assert_eq!(bytes[..18], hex("00010c800000000000000000000002000000"));
    let sum = "7e463d02d88eefe0abf159a3a575108e61a6c1240cb84263f2be06cb15c9f761";
    assert_eq!(Algorithm::Sha256.hash(&bytes).as_slice(), hex(sum));
    for (segment, [hash, secret, id]) in information.segments().iter().zip(LONG_V1) {
        assert_eq!(segment.hash_of_data.as_slice(), hex(hash));
        assert_eq!(segment.secret.expose(), hex(secret));
        assert_eq!(segment.id(Algorithm::Sha256).as_slice(), hex(id));
    }
    assert_eq!(information.segments()[1].block(128), 8_388_608..8_388_609);
    assert_eq!(ContentInformation::parse(&bytes), Ok(information));
}

#[test]
fn v1_forty_bytes() {
    let data: Vec<u8> = (0..40).collect();
    let information = publish_v1(&data);
    assert_eq!(information.to_bytes(), hex(FORTY_V1));
    let segment = &information.segments()[0];
    assert_eq!(segment.block_hashes[0].as_slice(), hex(FORTY_BLOCK));
    assert_eq!(segment.hash_of_data.as_slice(), hex(FORTY_HASH));
    assert_eq!(segment.secret.expose(), hex(FORTY_SECRET));
    assert_eq!(segment.id(Algorithm::Sha256).as_slice(), hex(FORTY_ID));
}

#[test]
fn v2_range() {
    let data = content(193_536);
    let sum = "12bdbec141a09130c9198db59a1251e1d9c7fa52c119f0266ed41bfb6f408bc7";
    assert_eq!(Algorithm::Sha256.hash(&data).as_slice(), hex(sum));
    let information = publish_v2(&data, &[61_440, 87_040, 45_056]);
    let algorithm = information.algorithm();
    assert_eq!(information.to_bytes(), hex(THREE_V2));
    let parsed = ContentInformation::parse(&hex(THREE_V2));
    assert_eq!(parsed.as_ref(), Ok(&information));
    let ids = [THREE_V2_ID_0, THREE_V2_ID_1, THREE_V2_ID_2];
    for (segment, id) in information.segments().iter().zip(ids) {
        assert_eq!(segment.id(algorithm).as_slice(), hex(id));
    }
    let range = information.of_range(102_400..112_640).unwrap();
    assert_eq!(range.to_bytes(), hex(RANGE_V2));
    assert_eq!(ContentInformation::parse(&hex(RANGE_V2)), Ok(range));
    let segment = &information.segments()[1];
    assert!(segment.proves(algorithm, 0, &data[61_440..148_480]));
    assert!(!segment.proves(algorithm, 1, &data[61_440..148_480]));
    // Others tell the length of the whole content where we tell none.
    let told = super::with(&hex(THREE_V2), 23, &193_536_u64.to_be_bytes());
    assert_eq!(ContentInformation::parse(&told), parsed);
}

#[test]
fn v2_multi_chunk() {
    let whole = hex(THREE_V2);
    let (header, segments) = (&whole[..31], &whole[36..]);
    let chunk = |segments: &[u8]| {
        let bytes = u32::try_from(segments.len()).unwrap().to_be_bytes();
        [&[0], &bytes[..], segments].concat()
    };
    let parts = [
        header,
        &chunk(&segments[..68]),
        &chunk(&segments[68..136]),
        &chunk(&segments[136..]),
    ];
    let parsed = ContentInformation::parse(&parts.concat()).unwrap();
    assert_eq!(parsed.to_bytes(), whole);
}

#[test]
fn cuts_follow_the_content() {
    let data = content(3_000_000);
    let cuts = |mut data: &[u8]| {
        let mut cuts = Vec::new();
        while !data.is_empty() {
            let end = cut(&data[..data.len().min(131_072)]);
            cuts.push(Algorithm::Sha256.hash(&data[..end]));
            data = &data[end..];
        }
        cuts
    };
    let whole = cuts(&data);
    let edited = cuts(&[b"a few more bytes", &data[..]].concat());
    let same = edited.iter().filter(|hash| whole.contains(hash)).count();
    assert!(same * 10 > whole.len() * 8, "{same} of {}", whole.len());
}
