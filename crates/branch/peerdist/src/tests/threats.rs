//! What others may send to do harm, by the rows of the threat model that messages alone answer. The
//! rest of the rows need sockets, clocks or a cache, and are tested there.

use super::content::{publish_v1, publish_v2};
use super::discovery::{answer, heard_match, held, ids, probe};
use super::retrieval::{forty, range};
use super::vectors::*;
use super::{content, hex, key, with};
use crate::cipher::{Cipher, CipherError};
use crate::content::{ContentError, ContentInformation, Version};
use crate::discovery::{self, DatagramError, Form};
use crate::hosted::{self, Message, tag};
use crate::http::{self, Wish, wish};
use crate::identity::{Algorithm, KeyError, SegmentId, ServerKey};
use crate::retrieval::{self, BlockFrame, MessageError, Request, Response};

/// A whole message with data as it is.
fn message(
    segment: &SegmentId,
    index: u32,
    (cipher, vector): (Cipher, &[u8]),
    data: &[u8],
) -> Vec<u8> {
    let frame = BlockFrame::new(segment, (index, 0), (cipher, vector), data.len());
    [&frame.front[..], data, &frame.back].concat()
}

#[test]
fn t02_ciphertext_of_another_block() {
    let data = content(128_000);
    let information = publish_v1(&data);
    let segment = &information.segments()[0];
    let id = segment.id(Algorithm::Sha256);
    let asked = Request::GetBlocks {
        segment: id,
        ranges: vec![range(0, 1)],
    };
    // The second block, under the key of both, as if it were the first.
    let mut sealed = data[65_536..].to_vec();
    Cipher::Aes128
        .seal(&segment.secret, [3; 16], &mut sealed)
        .unwrap();
    let told = |index| message(&id, index, (Cipher::Aes128, &[3; 16]), &sealed);
    let (honest, forged) = (told(1), told(0));
    let honest = retrieval::parse_response(&honest).unwrap();
    assert!(!asked.is_answered_by(&honest), "another index");
    let forged = retrieval::parse_response(&forged).unwrap();
    assert!(asked.is_answered_by(&forged));
    let Response::Block(block) = forged else {
        panic!("no block")
    };
    let mut bytes = block.data.to_vec();
    let plain = block.cipher.open(&segment.secret, block.vector, &mut bytes);
    let plain = plain.unwrap();
    assert!(!segment.proves(Algorithm::Sha256, 0, plain), "another hash");
    assert!(segment.proves(Algorithm::Sha256, 1, plain));
}

#[test]
fn t03_blocks_that_nobody_asked_for() {
    let (segment, _) = forty();
    let other = SegmentId::from_slice(&[1; 32]).unwrap();
    let asked = Request::GetBlocks {
        segment,
        ranges: vec![range(7, 1)],
    };
    for (id, index, fits) in [(segment, 7, true), (segment, 8, false), (other, 7, false)] {
        let told = message(&id, index, (Cipher::Aes128, &[0; 16]), &[0; 32]);
        let told = retrieval::parse_response(&told).unwrap();
        assert_eq!(asked.is_answered_by(&told), fits, "{index}");
    }
    let list = Request::GetBlockList {
        segment,
        ranges: vec![range(7, 1)],
    };
    let unsolicited = message(&segment, 7, (Cipher::Aes128, &[0; 16]), &[0; 32]);
    let unsolicited = retrieval::parse_response(&unsolicited).unwrap();
    assert!(!list.is_answered_by(&unsolicited));
}

#[test]
fn t04_odd_ciphertexts() {
    let (segment, secret) = forty();
    for (cipher, vector, data) in [
        (Cipher::Aes128, 15, 48),
        (Cipher::Aes128, 0, 48),
        (Cipher::Aes256, 32, 48),
        (Cipher::Aes128, 16, 47),
        (Cipher::Aes192, 16, 1),
        (Cipher::None, 16, 40),
        (Cipher::Aes128, 16, 131_104),
    ] {
        let (vector, mut data) = (vec![0; vector], vec![0; data]);
        let told = message(&segment, 0, (cipher, &vector), &data);
        let refused = retrieval::parse_response(&told);
        assert_eq!(refused, Err(MessageError::Data), "{cipher:?}");
        if data.len() < 100 {
            let refused = cipher.open(&secret, &vector, &mut data).err();
            assert_eq!(refused, Some(CipherError::Shape));
        }
    }
    // No data, whatever the rest says: the block is not there.
    let told = message(&segment, 0, (Cipher::Aes128, &[0; 16]), &[]);
    let told = with(&told, 16, &[0, 0, 0, 9]);
    assert!(matches!(
        retrieval::parse_response(&told),
        Ok(Response::Block(block)) if block.data.is_empty()
    ));
    assert!(Cipher::Aes128.open(&secret, &[0; 16], &mut []).is_err());
    // Data behind a length of 0 is taken for what it is not, and never for a block.
    let mut hidden = hex(BLK_128);
    hidden[64..68].fill(0);
    let hidden = retrieval::parse_response(&hidden);
    assert!(!matches!(hidden, Ok(Response::Block(block)) if !block.data.is_empty()));
    // Altered data does not decrypt, or is another block.
    let honest = hex(BLK_128);
    let Ok(Response::Block(block)) = retrieval::parse_response(&honest) else {
        panic!("no block")
    };
    let information = ContentInformation::parse(&hex(FORTY_V1)).unwrap();
    for at in 0..block.data.len() {
        let mut data = block.data.to_vec();
        data[at] ^= 1;
        let plain = block.cipher.open(&secret, block.vector, &mut data);
        let taken =
            plain.is_ok_and(|plain| information.segments()[0].proves(Algorithm::Sha256, 0, plain));
        assert!(!taken, "{at}");
    }
}

#[test]
fn t05_lengths_that_lie() {
    // Every length and count of every message: too much, far too much, so much that sums overflow.
    let requests = [NEGO_REQ, GETBLKLIST, GETBLKS, GETSEGLIST].map(hex);
    let responses = [NEGO_RESP, BLKLIST, BLK_128, BLK_ABSENT, SEGLIST].map(hex);
    let request = |bytes: &[u8]| retrieval::parse_request(bytes).is_ok();
    let response = |bytes: &[u8]| retrieval::parse_response(bytes).is_ok();
    let sizes = [
        1_u32 << 16,
        0x4000_0000,
        0x7FFF_FFFF,
        0xFFFF_FFFC,
        0xFFFF_FFFF,
    ];
    for (bytes, size) in sizes
        .iter()
        .flat_map(|size| requests.iter().map(move |one| (one, size)))
    {
        assert!(request(bytes));
        assert!(!request(&with(bytes, 8, &size.to_be_bytes())));
        assert!(!request(&bytes[..bytes.len() - 1]));
        assert!(!request(&[&bytes[..], &[0]].concat()));
    }
    for (bytes, size) in sizes
        .iter()
        .flat_map(|size| responses.iter().map(move |one| (one, size)))
    {
        assert!(response(bytes));
        // The length before the message, and that within it, each without the other.
        assert!(!response(&with(bytes, 0, &size.to_be_bytes())));
        assert!(!response(&with(bytes, 12, &size.to_be_bytes())));
        assert!(!response(&bytes[..bytes.len() - 1]));
        assert!(!response(&[&bytes[..], &[0]].concat()));
    }
    // That of an identifier, and the counts of ranges and of identifiers.
    for (vector, at) in [
        (GETBLKLIST, 16),
        (GETBLKS, 52),
        (GETSEGLIST, 32),
        (GETSEGLIST, 36),
    ] {
        for size in sizes {
            let odd = with(&hex(vector), at, &size.to_be_bytes());
            assert!(!request(&odd), "{at}: {size}");
        }
    }
    // Those of identifier, data, verification and vector of a block.
    for (at, size) in [20, 64, 116, 120]
        .into_iter()
        .flat_map(|at| sizes.map(|size| (at, size)))
    {
        let odd = with(&hex(BLK_128), at, &size.to_be_bytes());
        assert!(!response(&odd), "{at}: {size}");
    }
    let long = vec![0; 393_221];
    assert_eq!(retrieval::parse_response(&long), Err(MessageError::TooLong));
}

#[test]
fn t06_content_information_that_lies() {
    // Counts that would take 300 GiB are refused by what there is.
    let many = with(&hex(SMALL_V1), 14, &[0xFF; 4]);
    let many = ContentInformation::parse(&many);
    assert_eq!(many, Err(ContentError::Truncated));
    let empty = with(&hex(SMALL_V1), 30, &[0; 4]);
    let empty = ContentInformation::parse(&empty);
    assert_eq!(empty, Err(ContentError::BlockSize(0)));
    let other = with(&hex(SMALL_V1), 40, &[0; 4]);
    let other = ContentInformation::parse(&other);
    assert_eq!(other, Err(ContentError::Hashes));
    let long = vec![0; 96 * 1024 * 1024 + 1];
    let refused = ContentInformation::parse(&long);
    assert_eq!(refused, Err(ContentError::TooLong(long.len())));
}

#[test]
fn t11_info_of_another_segment() {
    // The identifier under which a cache keeps what an offer brings follows from the offer's hashes
    // and keys. Who alters any of them names another segment, or nothing at all.
    let identifier = |info: &[u8]| {
        let Ok(Message::SegmentInfo { information, .. }) =
            hosted::parse_offer(1, info).map(|offer| offer.message)
        else {
            panic!("no information")
        };
        let information = information.ok()?;
        Some(information.segments()[0].id(information.algorithm()))
    };
    let info = hex(SEGMENT_INFO);
    let offered = SegmentId::from_slice(&hex(FORTY_ID));
    assert_eq!(identifier(&info), offered);
    for (field, start) in [("hash", 66), ("secret", 98), ("blocks", 134)] {
        for at in start..start + 32 {
            let other = with(&info, at, &[!info[at]]);
            assert_ne!(identifier(&other), offered, "{field} at {at}");
        }
    }
    assert_eq!(tag("WinINet")[..], info[16..32]);
}

#[test]
fn t14_forged_matches() {
    let asked = probe(Form::V1, ids(&[FORTY_ID]));
    let mut told = answer(Form::V1, vec![held(asked.segments[0], 3)]);
    // Segments that nobody asked for.
    told.held.push(held(ids(&[SMALL_V1_ID])[0], 3));
    let found = heard_match(&told.to_xml(&asked.segments));
    assert_eq!(asked.held(&found), told.held[..1]);
    // The same one again and again.
    let mut often = told.clone();
    often.held = vec![told.held[0]; 500];
    let found = heard_match(&often.to_xml(&asked.segments));
    assert_eq!(asked.held(&found), told.held[..1]);
    // Thousands of addresses.
    let address = |port| ([192, 0, 2, 7], port).into();
    told.addresses = (1..3000).map(address).collect();
    let found = heard_match(&told.to_xml(&asked.segments));
    assert_eq!(found.addresses, told.addresses[..8]);
    // More blocks than a segment has.
    told.held = vec![held(asked.segments[0], u32::MAX)];
    let found = heard_match(&told.to_xml(&asked.segments));
    assert_eq!(asked.held(&found), [held(asked.segments[0], 512)]);
    // An answer to somebody else, or to nobody.
    told.relates_to = "urn:uuid:00000000-0000-4000-8000-000000000000".to_owned();
    let found = heard_match(&told.to_xml(&asked.segments));
    assert_eq!(asked.held(&found), []);
    told.relates_to.clear();
    let refused = discovery::parse(told.to_xml(&asked.segments).as_bytes());
    assert_eq!(refused, Err(DatagramError::Field("RelatesTo")));
}

#[test]
fn t15_hostile_xml() {
    let xml = probe(Form::V1, ids(&[FORTY_ID])).to_xml();
    let refused = |text: &str| {
        assert_ne!(text, xml);
        assert_eq!(discovery::parse(text.as_bytes()), Err(DatagramError::Xml));
    };
    let (_, envelope) = xml.split_once("?>").unwrap();
    // A document type with entities of entities, or a file.
    let bomb = "<!DOCTYPE x [<!ENTITY a 'aaaa'><!ENTITY b '&a;&a;&a;&a;'>]>";
    refused(&format!("{bomb}{envelope}").replace("<wsd:Probe>", "<wsd:Probe>&b;"));
    refused(&format!(
        "<!DOCTYPE x SYSTEM 'file:///etc/passwd'>{envelope}"
    ));
    refused(&xml.replace("<wsd:Probe>", "<wsd:Probe>&b;"));
    // Elements within elements, closed or not, with comments that look like ends.
    let deep = "<a>".repeat(10_000);
    refused(&xml.replace("<wsd:Probe>", &format!("<wsd:Probe>{deep}")));
    let deep = format!("{}{}", "<a><!--</a>-->".repeat(2000), "</a>".repeat(2000));
    refused(&xml.replace("<wsd:Probe>", &format!("<wsd:Probe>{deep}")));
    // Attributes and name spaces, each of which is compared with all others.
    for prefix in ["", "xmlns:"] {
        let many: String = (0..4000)
            .map(|number| format!(" {prefix}a{number}=''"))
            .collect();
        refused(&xml.replace("<wsd:Probe>", &format!("<wsd:Probe{many}>")));
    }
    // Other encodings, which could say something else to another reader.
    let wide: Vec<u8> = xml.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for odd in [
        &wide[..],
        b"\xFF\xFE",
        &[xml.as_bytes(), b"\xC0\x80"].concat(),
    ] {
        assert_eq!(discovery::parse(odd), Err(DatagramError::Xml));
    }
    // An identifier that would break out of the answer that repeats it.
    let sly = xml.replace("urn:uuid:", "&lt;/wsa:RelatesTo&gt;");
    let refused = discovery::parse(sly.as_bytes());
    assert_eq!(refused, Err(DatagramError::Field("MessageID")));
}

#[test]
fn t18_keys_under_weak_or_wrong_passphrases() {
    for weak in ["", "1234567", "ääääääa"] {
        assert_eq!(key().export(weak).err(), Some(KeyError::Passphrase));
        let made = ServerKey::from_passphrase(weak).err();
        assert_eq!(made, Some(KeyError::Passphrase));
    }
    let file = key().export("Passw0rd!").unwrap();
    // A damaged file is refused like a wrong passphrase, wherever the damage is.
    for at in 0..file.len() {
        let other = with(&file, at, &[file[at] ^ 0x80]);
        let refused = ServerKey::import(&other, "Passw0rd!").err();
        assert_eq!(refused, Some(KeyError::Unreadable), "{at}");
        let refused = ServerKey::import(&file[..at], "Passw0rd!").err();
        assert_eq!(refused, Some(KeyError::Unreadable), "{at}");
    }
    let long = ServerKey::import(&[0; 8192], "Passw0rd!").err();
    assert_eq!(long, Some(KeyError::Length));
    // Nothing of a key is printed.
    let secret = key().secret(Algorithm::Sha256);
    let segment = publish_v1(b"some bytes").segments()[0].secret;
    let printed = format!("{:?} {secret:?} {segment:?}", key());
    assert_eq!(
        printed,
        "ServerKey(…) ServerSecret(Sha256) SegmentSecret(…)"
    );
}

#[test]
fn t21_digests_of_one_length_and_two_hashes() {
    // Both versions have identifiers of 32 bytes; only the algorithm beside them tells them apart.
    let data = vec![0x5A; 65_536];
    let (v1, v2) = (publish_v1(&data), publish_v2(&data, &[65_536]));
    for (information, version) in [(&v1, Version::V1), (&v2, Version::V2)] {
        let parsed = ContentInformation::parse(&information.to_bytes()).unwrap();
        let (right, segment) = (parsed.algorithm(), &parsed.segments()[0]);
        assert_eq!((parsed.version(), right), (version, version.algorithm()));
        for algorithm in [Algorithm::Sha256, Algorithm::TruncatedSha512] {
            assert_eq!(segment.proves(algorithm, 0, &data), algorithm == right);
            let same = segment.id(algorithm) == segment.id(right);
            assert_eq!(same, algorithm == right);
        }
    }
    // An offer tells it of every segment.
    let other = with(&hex(BATCHED_OFFER), 42, &[4]);
    let told = [hex(BATCHED_OFFER), other].map(|offer| {
        match hosted::parse_offer(2, &offer).unwrap().message {
            Message::BatchedOffer(segments) => segments[0].algorithm,
            other => panic!("{other:?}"),
        }
    });
    assert_eq!(
        told,
        [Some(Algorithm::Sha256), Some(Algorithm::TruncatedSha512)]
    );
}

#[test]
fn t22_odd_headers() {
    let ex = "MinContentInformation=1.0, MaxContentInformation=2.0";
    let asks = |told: &str, ex: &str| wish("peerdist", Some(told), Some(ex)) != Wish::Content;
    assert!(asks("Version=1.1", ex));
    let many = vec!["Version=1.1"; 5000].join(", ");
    for odd in [
        "Version=1.1\r\nX-Injected: 1",
        "Version=1.1\0",
        "Version=1.1;",
        "Version=1.1,",
        "Version = 1.1",
        "Version=\"1.1\"",
        "Version=1",
        "Version=1.",
        "Version=.1",
        "Version=1.1.1",
        "Version=+1.1",
        "Version=1.-1",
        "Version=1.99999999999",
        "Version=１.１",
        "Version=1.1, Version=1.0",
        "1.1",
        &many,
    ] {
        assert!(!asks(odd, ex), "{odd}");
        let answered = http::information_header(odd, 1);
        assert!(answered.bytes().all(|byte| (b' '..b'~').contains(&byte)));
    }
    for odd in [
        "",
        "x",
        "MinContentInformation=1.0 MaxContentInformation=2.0",
        "=1.0",
        "a=\n",
    ] {
        assert!(!asks("Version=1.1", odd), "{odd}");
    }
}
