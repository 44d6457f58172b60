//! Probes and their answers (MS-PCCRD).

use std::net::SocketAddr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::hex;
use super::vectors::*;
use crate::discovery::{self, Datagram, DatagramError, Form, Found, Held, Probe, ProbeMatch};
use crate::identity::SegmentId;
use crate::limits;

const ASKED: &str = "urn:uuid:0a1b2c3d-0000-4000-8000-000000000001";

pub(super) fn ids(digits: &[&str]) -> Vec<SegmentId> {
    let id = |digits: &&str| SegmentId::from_slice(&hex(digits)).unwrap();
    digits.iter().map(id).collect()
}

pub(super) fn probe(form: Form, segments: Vec<SegmentId>) -> Probe {
    Probe {
        message_id: ASKED.to_owned(),
        form,
        segments,
    }
}

pub(super) fn answer(form: Form, held: Vec<Held>) -> ProbeMatch {
    ProbeMatch {
        message_id: "urn:uuid:0a1b2c3d-0000-4000-8000-000000000002".to_owned(),
        relates_to: ASKED.to_owned(),
        sequence: (1_766_500_000, 7),
        endpoint: "urn:uuid:0a1b2c3d-0000-4000-8000-000000000003".to_owned(),
        addresses: vec!["192.0.2.7:80".parse().unwrap()],
        form,
        held,
    }
}

pub(super) fn held(segment: SegmentId, blocks: u32) -> Held {
    Held {
        segment,
        blocks,
        complete: false,
        age: 0,
    }
}

pub(super) fn heard_probe(xml: &str) -> Probe {
    match discovery::parse(xml.as_bytes()) {
        Ok(Datagram::Probe(probe)) => probe,
        other => panic!("{other:?}"),
    }
}

pub(super) fn heard_match(xml: &str) -> Found {
    match discovery::parse(xml.as_bytes()) {
        Ok(Datagram::Match(found)) => found,
        other => panic!("{other:?}"),
    }
}

/// What stands between a tag and its end, found as peers do that have no parser of XML.
fn literally<'a>(xml: &'a str, tag: &str) -> &'a str {
    let (_, rest) = xml.split_once(&format!("<{tag}>")).expect(tag);
    rest.split_once(&format!("</{tag}>")).expect(tag).0
}

#[test]
fn probe_v1_multi_scope() {
    let segments = ids(&[FORTY_ID, SMALL_V1_ID]);
    let asked = probe(Form::V1, segments);
    let xml = asked.to_xml();
    let scopes = [FORTY_ID, SMALL_V1_ID].map(str::to_uppercase).join(" ");
    assert!(xml.contains(&format!("strcmp0\">{scopes}</wsd:Scopes>")));
    assert!(xml.contains("<wsd:Types>PeerDist:PeerDistData</wsd:Types>"));
    assert_eq!(heard_probe(&xml), asked);
}

#[test]
fn probe_v2() {
    let asked = probe(
        Form::V2,
        ids(&[THREE_V2_ID_0, THREE_V2_ID_1, THREE_V2_ID_2]),
    );
    let xml = asked.to_xml();
    assert!(xml.contains(&format!("MatchingRule\">{THREE_SCOPE}</wsd:Scopes>")));
    assert!(xml.contains("<wsd:Types>PeerDist:PeerDistDataV2</wsd:Types>"));
    assert_eq!(heard_probe(&xml), asked);
    let published = xml.replace(THREE_SCOPE, &format!("\r\n  {PUBLISHED_SCOPE}\r\n"));
    let twice = ids(&[PUBLISHED_ID, PUBLISHED_ID]);
    assert_eq!(heard_probe(&published).segments, twice);
    // Counts and sizes that do not fit what follows them.
    for odd in ["", "ACAD", "AAAA", "ACEB", "!", &THREE_SCOPE[..64]] {
        let refused = discovery::parse(xml.replace(THREE_SCOPE, odd).as_bytes());
        assert_eq!(refused, Err(DatagramError::Field("Scopes")), "{odd}");
    }
}

#[test]
fn v1_probe_for_v2_identifier() {
    // Some clients ask in the first form for everything, and take answers in that form alone.
    let asked = probe(Form::V1, ids(&[THREE_V2_ID_1]));
    let asked = heard_probe(&asked.to_xml());
    let told = answer(asked.form, vec![held(asked.segments[0], 1)]);
    let xml = told.to_xml(&asked.segments);
    assert_eq!(literally(&xml, "wsd:Scopes"), THREE_V2_ID_1.to_uppercase());
    assert_eq!(asked.held(&heard_match(&xml)), told.held);
}

#[test]
fn lowercase_scope_accepted() {
    let asked = probe(Form::V1, ids(&[FORTY_ID]));
    let xml = asked.to_xml().replace(&FORTY_ID.to_uppercase(), FORTY_ID);
    assert!(xml.contains(FORTY_ID));
    assert_eq!(heard_probe(&xml), asked);
}

#[test]
fn match_v1_has_the_literal_tags() {
    let asked = probe(Form::V1, ids(&[FORTY_ID, SMALL_V1_ID]));
    let mut told = answer(Form::V1, vec![held(asked.segments[1], 42)]);
    told.addresses.push("[2001:db8::7]:8080".parse().unwrap());
    let xml = told.to_xml(&asked.segments);
    assert_eq!(literally(&xml, "wsd:Scopes"), SMALL_V1_ID.to_uppercase());
    assert_eq!(
        literally(&xml, "wsd:XAddrs"),
        "192.0.2.7:80 [2001:db8::7]:8080"
    );
    assert_eq!(literally(&xml, "PeerDist:BlockCount"), "0000002A");
    assert_eq!(literally(&xml, "wsd:MetadataVersion"), "1");
    assert_eq!(literally(&xml, "wsa:RelatesTo"), ASKED);
    let found = heard_match(&xml);
    assert_eq!(found.addresses, told.addresses);
    assert_eq!(asked.held(&found), told.held);
}

#[test]
fn match_v2_both_ways() {
    let asked = probe(
        Form::V2,
        ids(&[THREE_V2_ID_0, THREE_V2_ID_1, THREE_V2_ID_2]),
    );
    let entry = |place: usize, complete| Held {
        segment: asked.segments[place],
        blocks: 1,
        complete,
        age: 60_000,
    };
    let told = answer(Form::V2, vec![entry(0, true), entry(2, false)]);
    let xml = told.to_xml(&asked.segments);
    assert_eq!(literally(&xml, "wsd:Scopes"), "yA==");
    assert_eq!(literally(&xml, "PeerDist:SegmentAges"), PUBLISHED_AGES);
    assert_eq!(literally(&xml, "wsd:MetadataVersion"), "2");
    assert_eq!(asked.held(&heard_match(&xml)), told.held);
}

#[test]
fn match_v2_of_as_many_segments_as_can_be_asked() {
    let id = |number: u8| SegmentId::from_slice(&[number; 32]).unwrap();
    let segments: Vec<_> = (0..u8::MAX).map(id).collect();
    assert_eq!(segments.len(), limits::PROBED_SEGMENTS_MAX);
    let asked = heard_probe(&probe(Form::V2, segments.clone()).to_xml());
    assert_eq!(asked.segments, segments);
    let all = segments.iter().map(|segment| Held {
        complete: true,
        ..held(*segment, 1)
    });
    let told = answer(Form::V2, all.collect());
    let xml = told.to_xml(&asked.segments);
    assert_eq!(asked.held(&heard_match(&xml)), told.held);
    // The published example: 40 segments, all complete.
    let some = probe(Form::V2, segments[..40].to_vec());
    let xml = answer(Form::V2, told.held[..40].to_vec()).to_xml(&some.segments);
    assert_eq!(literally(&xml, "wsd:Scopes"), "/////////////w==");
    assert_eq!(STANDARD.decode("/////////////w==").unwrap(), [0xFF; 10]);
}

#[test]
fn blockcount_4_and_8_digits() {
    let asked = probe(Form::V1, ids(&[FORTY_ID, SMALL_V1_ID]));
    let told = answer(
        Form::V1,
        vec![held(asked.segments[0], 0x19), held(asked.segments[1], 2)],
    );
    let xml = told.to_xml(&asked.segments);
    assert_eq!(asked.held(&heard_match(&xml)), told.held);
    let short = xml.replace("0000001900000002", "00190002");
    assert_ne!(short, xml);
    assert_eq!(asked.held(&heard_match(&short)), told.held);
    // Nothing held of one of them; a count that is none tells of one block.
    let none = xml.replace("0000001900000002", "0000000000000002");
    assert_eq!(asked.held(&heard_match(&none)), told.held[1..]);
    let odd = xml.replace("0000001900000002", "banana");
    let blocks = asked.held(&heard_match(&odd)).into_iter();
    assert_eq!(blocks.map(|held| held.blocks).collect::<Vec<_>>(), [1, 1]);
}

#[test]
fn relates_to_mismatch_ignored() {
    let asked = probe(Form::V1, ids(&[FORTY_ID]));
    let told = answer(Form::V1, vec![held(asked.segments[0], 1)]);
    let found = heard_match(&told.to_xml(&asked.segments));
    assert_eq!(asked.held(&found), told.held);
    let other = Probe {
        message_id: ASKED.replace('1', "2"),
        ..asked.clone()
    };
    assert_eq!(other.held(&found), []);
    let other = probe(Form::V2, asked.segments);
    assert_eq!(other.held(&found), []);
}

#[test]
fn dtd_rejected() {
    let xml = probe(Form::V1, ids(&[FORTY_ID])).to_xml();
    let (declaration, rest) = xml.split_once("?>").unwrap();
    let dtd = format!("{declaration}?><!DOCTYPE soap:Envelope [<!ENTITY a \"b\">]>{rest}");
    let refused = discovery::parse(dtd.as_bytes());
    assert_eq!(refused, Err(DatagramError::Xml));
}

#[test]
fn oversize_datagram() {
    let mut xml = probe(Form::V1, ids(&[FORTY_ID])).to_xml().into_bytes();
    xml.resize(65_507, b' ');
    assert!(discovery::parse(&xml).is_ok());
    xml.push(b' ');
    assert_eq!(discovery::parse(&xml), Err(DatagramError::TooLong));
}

#[test]
fn prefixes_are_free_for_who_speaks() {
    let asked = probe(Form::V1, ids(&[FORTY_ID]));
    let xml = asked.to_xml();
    let other = xml.replace("wsd:", "d:").replace(":wsd=", ":d=");
    let other = other
        .replace("PeerDist:", "p:")
        .replace(":PeerDist=", ":p=");
    assert_eq!(heard_probe(&other), asked);
    // The prefix alone is not what it is about.
    let foreign = xml.replace("PeerDistributionDiscovery", "SomethingElse");
    let refused = discovery::parse(foreign.as_bytes());
    assert_eq!(refused, Err(DatagramError::Foreign));
    let printer = xml.replace("PeerDist:PeerDistData", "PeerDist:Printer");
    let refused = discovery::parse(printer.as_bytes());
    assert_eq!(refused, Err(DatagramError::Foreign));
}

#[test]
fn addresses_that_no_peer_has() {
    let segments = ids(&[FORTY_ID]);
    let mut told = answer(Form::V1, vec![held(segments[0], 1)]);
    let address = |text: &str| text.parse::<SocketAddr>().unwrap();
    told.addresses = ["0.0.0.0:80", "239.255.255.250:80", "192.0.2.7:0"]
        .map(address)
        .to_vec();
    let refused = discovery::parse(told.to_xml(&segments).as_bytes());
    assert_eq!(refused, Err(DatagramError::Field("XAddrs")));
    told.addresses.push(address("192.0.2.7:80"));
    let found = heard_match(&told.to_xml(&segments));
    assert_eq!(found.addresses, [address("192.0.2.7:80")]);
}
