//! Messages of the retrieval protocol (MS-PCCRR).

use super::vectors::*;
use super::{content, hex, with};
use crate::cipher::Cipher;
use crate::content::ContentInformation;
use crate::identity::{Algorithm, SegmentId, SegmentSecret};
use crate::retrieval::{
    self, Block, BlockFrame, BlockRange, MessageError, Request, Response, V1, V2,
};

pub(super) fn forty() -> (SegmentId, SegmentSecret) {
    let information = ContentInformation::parse(&hex(FORTY_V1)).unwrap();
    let segment = &information.segments()[0];
    (segment.id(Algorithm::Sha256), segment.secret)
}

pub(super) fn range(index: u32, count: u32) -> BlockRange {
    BlockRange { index, count }
}

/// The initialization vector of the vectors.
fn counting() -> [u8; 16] {
    (0..16).collect::<Vec<u8>>().try_into().unwrap()
}

/// The identifier of the questions for segments.
fn question() -> [u8; 16] {
    counting().map(|number| 0x11 * number)
}

#[test]
fn requests_both_ways() {
    let (segment, _) = forty();
    let ranges = vec![range(0, 4), range(10, 1)];
    let list = Request::GetBlockList { segment, ranges };
    let ranges = vec![range(0, 1)];
    let blocks = Request::GetBlocks { segment, ranges };
    let segments = Request::GetSegmentList {
        id: question(),
        segments: vec![segment, SegmentId::from_slice(&[0; 32]).unwrap()],
        blob: &[],
    };
    let versions = Request::Negotiate { min: V1, max: V2 };
    for (vector, cipher, request) in [
        (NEGO_REQ, Cipher::None, versions),
        (GETBLKLIST, Cipher::Aes128, list),
        (GETBLKS, Cipher::Aes128, blocks),
        (GETSEGLIST, Cipher::Aes128, segments),
    ] {
        assert_eq!(request.to_bytes(cipher), hex(vector), "{request:?}");
        let bytes = hex(vector);
        let asked = retrieval::parse_request(&bytes).unwrap();
        assert_eq!((asked.cipher, asked.request), (cipher, request));
    }
}

#[test]
fn responses_both_ways() {
    let (segment, _) = forty();
    assert_eq!(retrieval::negotiated(), hex(NEGO_RESP));
    let ranges = vec![range(0, 3)];
    assert_eq!(retrieval::block_list(&segment, &ranges, 0), hex(BLKLIST));
    assert_eq!(retrieval::block_list(&segment, &[], 0), hex(BLKLIST_EMPTY));
    assert_eq!(BlockFrame::absent(&segment, 0, 0), hex(BLK_ABSENT));
    let absent = Block {
        segment,
        index: 0,
        next: 0,
        cipher: Cipher::None,
        data: &[],
        vector: &[],
    };
    let held = |ranges| Response::BlockList {
        segment,
        ranges,
        next: 0,
    };
    for (vector, response) in [
        (NEGO_RESP, Response::Negotiated { min: V1, max: V2 }),
        (BLKLIST, held(ranges)),
        (BLKLIST_EMPTY, held(Vec::new())),
        (BLK_ABSENT, Response::Block(absent)),
    ] {
        assert_eq!(retrieval::parse_response(&hex(vector)), Ok(response));
    }
}

#[test]
fn seglist_blob_ages() {
    let ages = retrieval::ages([(0, 6000)]);
    let message = retrieval::segment_list_answer(question(), &[range(0, 1)], &ages);
    assert_eq!(message, hex(SEGLIST));
    let Ok(Response::SegmentList { id, ranges, blob }) = retrieval::parse_response(&message) else {
        panic!("no list")
    };
    assert_eq!((id, ranges), (question(), vec![range(0, 1)]));
    assert_eq!(retrieval::parse_ages(blob), [(0, 60_000)]);
    // The published example, and all units. What takes 24 bits is the most.
    let ages = retrieval::ages([(0, 60_000), (2, 60_000)]);
    assert_eq!(ages, hex("000103020060ea000260ea00"));
    assert_eq!(retrieval::parse_ages(&ages), [(0, 600_000), (2, 600_000)]);
    for (unit, milliseconds) in [(1, 1000), (2, 100), (3, 10), (4, 1)] {
        let blob = [0, 1, unit, 1, 9, 1, 0, 1];
        assert_eq!(retrieval::parse_ages(&blob), [(9, 65_537 * milliseconds)]);
    }
    let old = retrieval::ages([(1, u32::MAX)]);
    assert_eq!(retrieval::parse_ages(&old), [(1, 167_772_150)]);
}

#[test]
fn malformed_blob_ignored() {
    let (segment, _) = forty();
    for blob in [
        &[][..],
        &[0],
        &[0, 1],
        &[0, 1, 3],
        &[0, 2, 3, 0],
        &[1, 0, 3, 0],
        &[0, 1, 0, 1, 0, 1, 0, 0],
        &[0, 1, 5, 1, 0, 1, 0, 0],
        &[0, 1, 3, 2, 0, 1, 0, 0],
        &[0, 1, 3, 1, 0, 1, 0],
    ] {
        assert_eq!(retrieval::parse_ages(blob), [], "{blob:?}");
        // The message that brings it is read all the same.
        let request = Request::GetSegmentList {
            id: question(),
            segments: vec![segment],
            blob,
        };
        let bytes = request.to_bytes(Cipher::Aes128);
        let parsed = retrieval::parse_request(&bytes).unwrap();
        assert_eq!(parsed.request, request);
    }
    // Nor has the length of the blob to be there.
    let whole = hex(GETSEGLIST);
    let short = with(&whole[..108], 8, &108_u32.to_be_bytes());
    let short = retrieval::parse_request(&short);
    assert_eq!(short, retrieval::parse_request(&whole));
    assert!(short.is_ok());
}

#[test]
fn nego_on_major_3() {
    for (vector, major) in [
        (NEGO_REQ, 3),
        (GETBLKS, 3),
        (GETSEGLIST, 0x0102),
        (GETBLKS, 0),
    ] {
        let odd = with(&hex(vector), 2, &u16::to_be_bytes(major));
        let refused = retrieval::parse_request(&odd);
        assert_eq!(refused, Err(MessageError::Version(major)));
    }
    // The minor version need not agree.
    let newer = with(&hex(GETBLKS), 0, &[0, 9]);
    assert!(retrieval::parse_request(&newer).is_ok());
}

#[test]
fn unknown_type() {
    // Among them those of the other direction.
    for kind in [1, 4, 5, 7, 8, u32::MAX] {
        let odd = with(&hex(GETBLKS), 4, &kind.to_be_bytes());
        let refused = retrieval::parse_request(&odd);
        assert_eq!(refused, Err(MessageError::Type(kind)));
    }
    for kind in [0, 2, 3, 6, 8_u32] {
        let odd = with(&hex(BLKLIST), 8, &kind.to_be_bytes());
        let refused = retrieval::parse_response(&odd);
        assert_eq!(refused, Err(MessageError::Type(kind)));
    }
    // An unknown cipher in a request is a wish that is not granted; in a block it is the end.
    let odd = with(&hex(GETBLKS), 12, &[0, 0, 0, 9]);
    let asked = retrieval::parse_request(&odd).unwrap();
    assert_eq!(asked.cipher, Cipher::Aes128);
    let odd = with(&hex(BLK_128), 16, &[0, 0, 0, 9]);
    let refused = retrieval::parse_response(&odd);
    assert_eq!(refused, Err(MessageError::Cipher(9)));
}

#[test]
fn count_mismatch() {
    for (vector, at) in [(GETBLKLIST, 52), (GETBLKS, 52), (GETSEGLIST, 32)] {
        let said = hex(vector)[at + 3];
        let more = with(&hex(vector), at + 3, &[said + 1]);
        assert!(retrieval::parse_request(&more).is_err(), "{vector}");
        let most = with(&hex(vector), at, &[0xFF; 4]);
        assert!(retrieval::parse_request(&most).is_err());
    }
}

#[test]
fn blocks_that_no_segment_has() {
    for (index, count) in [(512, 1), (511, 2), (0, 513), (u32::MAX, 1), (1, u32::MAX)] {
        let place = [u32::to_be_bytes(index), u32::to_be_bytes(count)].concat();
        let refused = with(&hex(GETBLKS), 56, &place);
        let refused = retrieval::parse_request(&refused);
        assert_eq!(refused, Err(MessageError::Blocks), "{index} {count}");
    }
}

#[test]
fn zero_ranges() {
    let (segment, _) = forty();
    let none = Vec::new;
    let list = Request::GetBlockList {
        segment,
        ranges: none(),
    };
    let blocks = Request::GetBlocks {
        segment,
        ranges: none(),
    };
    for request in [&list, &blocks] {
        let bytes = request.to_bytes(Cipher::Aes128);
        let parsed = retrieval::parse_request(&bytes).unwrap();
        assert_eq!(parsed.request, *request);
    }
    // So is a range of no blocks.
    let of_none = with(&hex(GETBLKS), 60, &[0; 4]);
    let parsed = retrieval::parse_request(&of_none).unwrap();
    assert_eq!(parsed.request, blocks);
}

#[test]
fn zero_segments() {
    let none = with(&hex(GETSEGLIST), 32, &[0; 4]);
    assert!(retrieval::parse_request(&none).is_err());
    let none = Request::GetSegmentList {
        id: question(),
        segments: Vec::new(),
        blob: &[],
    };
    assert!(retrieval::parse_request(&none.to_bytes(Cipher::Aes128)).is_err());
}

#[test]
fn request_too_large() {
    let (segment, _) = forty();
    let of_bytes = |bytes: usize| {
        let request = Request::GetSegmentList {
            id: question(),
            segments: vec![segment],
            blob: &vec![0; bytes - 76],
        };
        request.to_bytes(Cipher::Aes128)
    };
    let most = of_bytes(98_304);
    assert_eq!(most.len(), 98_304);
    assert!(retrieval::parse_request(&most).is_ok());
    let more = of_bytes(98_305);
    let refused = retrieval::parse_request(&more);
    assert_eq!(refused, Err(MessageError::TooLong));
}

#[test]
fn segment_id_48_64_bytes() {
    for bytes in [32, 48, 64] {
        let segment = SegmentId::from_slice(&vec![0xAB; bytes]).unwrap();
        let request = Request::GetBlocks {
            segment,
            ranges: vec![range(511, 1)],
        };
        let sent = request.to_bytes(Cipher::Aes128);
        assert_eq!(sent.len(), 36 + bytes);
        let parsed = retrieval::parse_request(&sent).unwrap();
        assert_eq!(parsed.request, request);
    }
    for bytes in [0, 31, 33, 65, u32::MAX] {
        let odd = with(&hex(GETBLKS), 16, &bytes.to_be_bytes());
        assert!(retrieval::parse_request(&odd).is_err(), "{bytes}");
    }
}

#[test]
fn answers_fit_their_questions() {
    let (segment, _) = forty();
    let other = SegmentId::from_slice(&[1; 32]).unwrap();
    let ranges = vec![range(4, 4), range(10, 1)];
    let list = Request::GetBlockList { segment, ranges };
    let held = |segment, ranges: &[_]| Response::BlockList {
        segment,
        ranges: ranges.to_vec(),
        next: 0,
    };
    assert!(list.is_answered_by(&Response::Negotiated { min: V1, max: V1 }));
    assert!(list.is_answered_by(&held(segment, &[])));
    assert!(list.is_answered_by(&held(segment, &[range(7, 9)])));
    assert!(!list.is_answered_by(&held(other, &[])));
    assert!(!list.is_answered_by(&held(segment, &[range(4, 1), range(8, 2)])));
    let segments = Request::GetSegmentList {
        id: question(),
        segments: vec![segment, other],
        blob: &[],
    };
    let told = |id, range| Response::SegmentList {
        id,
        ranges: vec![range],
        blob: &[],
    };
    assert!(segments.is_answered_by(&told(question(), range(0, 2))));
    assert!(!segments.is_answered_by(&told([2; 16], range(0, 2))));
    assert!(!segments.is_answered_by(&told(question(), range(1, 2))));
    assert!(!segments.is_answered_by(&held(segment, &[])));
}

#[test]
fn more_ranges_than_are_read_are_not_written() {
    let ranges: Vec<_> = (0..300).map(|place| range(2 * place, 1)).collect();
    let told = retrieval::segment_list_answer(question(), &ranges, &[]);
    let Ok(Response::SegmentList { ranges: read, .. }) = retrieval::parse_response(&told) else {
        panic!("no list")
    };
    assert_eq!(read, ranges[..256]);
}

#[test]
fn aes_128_192_256_none() {
    let (segment, secret) = forty();
    let plain: Vec<u8> = (0..40).collect();
    let vector = counting();
    for (cipher, message) in [
        (Cipher::Aes128, Some(BLK_128)),
        (Cipher::Aes192, Some(BLK_192)),
        (Cipher::Aes256, Some(BLK_256)),
        // Legal, though hardly anybody takes it.
        (Cipher::None, None),
    ] {
        let mut data = plain.clone();
        cipher.seal(&secret, vector, &mut data).unwrap();
        let vector = if message.is_some() { &vector[..] } else { &[] };
        assert_eq!(data.len(), cipher.sealed_bytes(40));
        let frame = BlockFrame::new(&segment, (0, 0), (cipher, vector), data.len());
        let whole = [&frame.front[..], &data, &frame.back].concat();
        assert!(message.is_none_or(|message| whole == hex(message)));
        let Ok(Response::Block(block)) = retrieval::parse_response(&whole) else {
            panic!("no block")
        };
        assert_eq!(block.cipher, cipher);
        let mut data = block.data.to_vec();
        let opened = block.cipher.open(&secret, block.vector, &mut data);
        assert_eq!(opened.unwrap(), plain);
    }
}

#[test]
fn a_full_block() {
    let (segment, secret) = forty();
    let vector = counting();
    let mut data = content(65_536);
    Cipher::Aes128.seal(&secret, vector, &mut data).unwrap();
    assert_eq!(data.len(), 65_552);
    let frame = BlockFrame::new(&segment, (0, 0), (Cipher::Aes128, &vector), data.len());
    assert_eq!(frame.message_bytes(data.len()), 65_644);
    let whole = [&frame.front[..], &data, &frame.back].concat();
    let sum = "d974c60b6dc5a42d91adbcce5e55fbbcf4d4bb586103d9d9d54cb077c8ca7f45";
    assert_eq!(Algorithm::Sha256.hash(&whole).as_slice(), hex(sum));
    assert!(retrieval::parse_response(&whole).is_ok());
}
