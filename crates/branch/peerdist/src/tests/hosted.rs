//! Offers to a hosted cache (MS-PCHC).

use super::content::{imagined_v1, publish_v1};
use super::vectors::*;
use super::{hex, with};
use crate::content::{ContentError, ContentInformation};
use crate::hosted::{self, Answer, Message, Offer, OfferError, OfferedSegment, tag};
use crate::identity::{Algorithm, SegmentId};

fn forty() -> OfferedSegment {
    OfferedSegment {
        block_bytes: 65_536,
        length: 40,
        tag: tag("WinINet"),
        algorithm: Some(Algorithm::Sha256),
        segment: SegmentId::from_slice(&hex(FORTY_ID)).unwrap(),
    }
}

fn offer(message: Message) -> Offer {
    Offer { port: 80, message }
}

fn batch(segments: usize) -> Vec<u8> {
    offer(Message::BatchedOffer(vec![forty(); segments])).to_bytes()
}

#[test]
fn offers_both_ways() {
    let information = ContentInformation::parse(&hex(FORTY_V1));
    for (version, vector, message) in [
        (1, INITIAL_OFFER, Message::InitialOffer(forty().segment)),
        (
            1,
            SEGMENT_INFO,
            Message::SegmentInfo {
                tag: tag("WinINet"),
                information,
            },
        ),
        (2, BATCHED_OFFER, Message::BatchedOffer(vec![forty()])),
    ] {
        let offer = offer(message);
        assert_eq!(offer.to_bytes(), hex(vector));
        assert_eq!(hosted::parse_offer(version, &hex(vector)), Ok(offer));
        // What fills the header has any value.
        let filled = with(&with(&hex(vector), 4, &[0xEE; 4]), 10, &[0xEE; 6]);
        assert!(hosted::parse_offer(version, &filled).is_ok());
        for end in 0..16 {
            let cut = hosted::parse_offer(version, &hex(vector)[..end]);
            assert_eq!(cut, Err(OfferError::Truncated));
        }
    }
    for (answer, vector) in [
        (Answer::Ok, "0000000100"),
        (Answer::Interested, "0000000101"),
    ] {
        assert_eq!(answer.to_bytes().to_vec(), hex(vector));
        assert_eq!(Answer::parse(&hex(vector)), Some(answer));
    }
    for odd in ["", "00000001", "0000000102", "0000000200", "000000010000"] {
        assert_eq!(Answer::parse(&hex(odd)), None);
    }
}

#[test]
fn batched_0() {
    assert_eq!(
        hosted::parse_offer(2, &batch(0)),
        Err(OfferError::Segments(0))
    );
}

#[test]
fn batched_1() {
    assert_eq!(batch(1), hex(BATCHED_OFFER));
    let cut = &batch(1)[..74];
    assert_eq!(hosted::parse_offer(2, cut), Err(OfferError::Truncated));
}

#[test]
fn batched_128() {
    let bytes = batch(128);
    assert_eq!(bytes.len(), 7568);
    let expected = offer(Message::BatchedOffer(vec![forty(); 128]));
    assert_eq!(hosted::parse_offer(2, &bytes), Ok(expected));
}

#[test]
fn batched_129() {
    let refused = hosted::parse_offer(2, &batch(129));
    assert_eq!(refused, Err(OfferError::Segments(129)));
}

#[test]
fn bad_tag_size() {
    for bytes in [0, 15, 17, u16::MAX] {
        let odd = with(&batch(1), 24, &bytes.to_be_bytes());
        assert_eq!(hosted::parse_offer(2, &odd), Err(OfferError::Tag(bytes)));
    }
}

#[test]
fn bad_hash_algo() {
    // Such an offer is answered, and nothing is fetched.
    for number in [0, 2, 3, 5, 0xFF] {
        let odd = hosted::parse_offer(2, &with(&batch(1), 42, &[number]));
        let Ok(Message::BatchedOffer(segments)) = odd.map(|offer| offer.message) else {
            panic!("algorithm {number}")
        };
        assert_eq!((segments[0].algorithm, segments[0].blocks()), (None, 0));
    }
    // In version 1, too: a wrong hash, a wrong version, no segment or two.
    let info = hex(SEGMENT_INFO);
    let two = imagined_v1(33 << 20).to_bytes();
    let two = [&info[..32], &two].concat();
    for (odd, error) in [
        (with(&info, 34, &[0xD0]), ContentError::Algorithm(0x80D0)),
        (with(&info, 32, &[0, 2]), ContentError::Version(2, 0)),
        (with(&info, 46, &[0]), ContentError::Empty),
        (two, ContentError::Segments(2)),
        (info[..32].to_vec(), ContentError::Truncated),
    ] {
        let Ok(Message::SegmentInfo { information, .. }) =
            hosted::parse_offer(1, &odd).map(|offer| offer.message)
        else {
            panic!("{error}")
        };
        assert_eq!(information, Err(error));
    }
}

#[test]
fn version_on_wrong_url() {
    for (version, vector) in [(2, INITIAL_OFFER), (2, SEGMENT_INFO), (1, BATCHED_OFFER)] {
        let refused = hosted::parse_offer(version, &hex(vector));
        assert_eq!(refused, Err(OfferError::Version(3 - version)));
        // Nor does the right version help the wrong type.
        let odd = with(&hex(vector), 1, &[version]);
        let refused = hosted::parse_offer(version, &odd);
        assert!(matches!(refused, Err(OfferError::Type(_))), "{refused:?}");
    }
}

#[test]
fn blocks_of_offered_segments() {
    let of = |algorithm, block_bytes, length| {
        let segment = OfferedSegment {
            block_bytes,
            length,
            algorithm: Some(algorithm),
            ..forty()
        };
        segment.blocks()
    };
    assert_eq!(of(Algorithm::Sha256, 65_536, 33_554_432), 512);
    assert_eq!(of(Algorithm::Sha256, 65_536, 65_537), 2);
    assert_eq!(of(Algorithm::TruncatedSha512, 87_040, 87_040), 1);
    // Sizes that would make a cache ask without end, or for nothing.
    assert_eq!(of(Algorithm::Sha256, 65_536, 0), 0);
    assert_eq!(of(Algorithm::Sha256, 65_536, u32::MAX), 0);
    assert_eq!(of(Algorithm::Sha256, 0, 40), 0);
    assert_eq!(of(Algorithm::Sha256, 1, 33_554_432), 0);
    assert_eq!(of(Algorithm::TruncatedSha512, 1, 131_073), 0);
}

#[test]
fn info_of_a_part() {
    // The range begins in the second block: the length is still that of the segment.
    let whole = publish_v1(&super::content(200_000));
    for range in [70_000..200_000, 0..70_000, 70_000..71_000] {
        let part = whole.of_range(range).unwrap();
        let info = offer(Message::SegmentInfo {
            tag: tag("BITS-4.0"),
            information: Ok(part.clone()),
        });
        assert_eq!(hosted::parse_offer(1, &info.to_bytes()), Ok(info));
    }
    // Another reading: the length of the segment, though it is not known to its end.
    let part = whole.of_range(0..70_000).unwrap().to_bytes();
    let part = with(&part, 10, &200_000_u32.to_le_bytes());
    let part = [&hex(SEGMENT_INFO)[..32], &part].concat();
    let Ok(Message::SegmentInfo { information, .. }) =
        hosted::parse_offer(1, &part).map(|offer| offer.message)
    else {
        panic!("no information")
    };
    assert_eq!(information.unwrap().range(), 0..131_072);
}

#[test]
fn segments_without_words_are_not_offered() {
    let long = OfferedSegment {
        algorithm: Some(Algorithm::Sha384),
        segment: SegmentId::from_slice(&[1; 48]).unwrap(),
        ..forty()
    };
    let some = offer(Message::BatchedOffer(vec![long, forty()]));
    assert_eq!(some.to_bytes(), hex(BATCHED_OFFER));
}
