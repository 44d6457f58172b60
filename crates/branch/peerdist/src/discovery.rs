//! Who in this network has a segment? (MS-PCCRD)
//!
//! WS-Discovery over UDP: a client sends a [`Probe`] to the group, whoever has one of its segments
//! answers it with a [`ProbeMatch`]. There are two forms of both, for content information 1.0 and
//! 2.0; identifiers of either kind are looked up in both, since clients exist that mix them.
//!
//! What comes from the network is read by a parser that resolves prefixes, knows no document types,
//! and gives up past [`limits::XML_NODES_MAX`]. What is sent has exactly the prefixes that peers
//! look for by their text.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use roxmltree::{Document, Node, ParsingOptions};

use crate::identity::SegmentId;
use crate::limits;
use crate::wire::{Put, Reader};

/// The port of WS-Discovery.
pub const PORT: u16 = 3702;

/// Its group, in networks of IPv4 and IPv6.
pub const GROUPS: (Ipv4Addr, Ipv6Addr) = (
    Ipv4Addr::new(239, 255, 255, 250),
    Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 0xc),
);

const SOAP: &str = "http://www.w3.org/2003/05/soap-envelope";
const ADDRESSING: &str = "http://schemas.xmlsoap.org/ws/2004/08/addressing";
const DISCOVERY: &str = "http://schemas.xmlsoap.org/ws/2005/04/discovery";
const PEERDIST: &str = "http://schemas.microsoft.com/p2p/2007/09/PeerDistributionDiscovery";

const BY_TEXT: &str = "http://schemas.xmlsoap.org/ws/2005/04/discovery/strcmp0";
const BY_RULE: &str = "http://schemas.microsoft.com/p2p/2010/05/PeerDistV2MatchingRule";

/// Which of the two forms a message has.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Form {
    /// Identifiers as text: for content information 1.0.
    V1,
    /// Identifiers packed: for content information 2.0.
    V2,
}

impl Form {
    fn type_name(self) -> &'static str {
        match self {
            Self::V1 => "PeerDistData",
            Self::V2 => "PeerDistDataV2",
        }
    }
}

/// Asks who has any of some segments.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Probe {
    /// `urn:uuid:` and a UUID, by which answers name it.
    pub message_id: String,
    /// How it is written.
    pub form: Form,
    /// The segments, at most [`limits::PROBED_SEGMENTS_MAX`].
    pub segments: Vec<SegmentId>,
}

/// How much of a segment somebody has.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Held {
    /// The segment.
    pub segment: SegmentId,
    /// Its blocks that are there; of a segment of version 2.0 one.
    pub blocks: u32,
    /// Whether that is all of it. The first form does not tell: it is `false` then.
    pub complete: bool,
    /// For how long it has been there, in hundredths of a second; told by the second form only.
    pub age: u32,
}

/// Answers a probe.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ProbeMatch {
    /// `urn:uuid:` and a UUID.
    pub message_id: String,
    /// The probe's identifier.
    pub relates_to: String,
    /// When the answering service began, and how many messages it has sent since.
    pub sequence: (u64, u64),
    /// The service's own `urn:uuid:`.
    pub endpoint: String,
    /// Where it answers the retrieval protocol.
    pub addresses: Vec<SocketAddr>,
    /// As the probe had it.
    pub form: Form,
    /// What is there, in the order of the probe.
    pub held: Vec<Held>,
}

/// Why a datagram is ignored.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum DatagramError {
    /// Longer than any datagram.
    #[error("the message exceeds the maximum datagram size")]
    TooLong,
    /// No XML, or more of it than there can be.
    #[error("the message is malformed or unsupported XML")]
    Xml,
    /// Not a message of BranchCache: other services use this port, too.
    #[error("the message is not a BranchCache discovery message")]
    Foreign,
    /// Something that has to be there is missing or makes no sense.
    #[error("the message has a missing or invalid {0}")]
    Field(&'static str),
}

/// What came.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Datagram {
    /// Somebody looks for segments.
    Probe(Probe),
    /// Somebody has segments.
    Match(Found),
}

/// An answer as the client reads it. Which segments the second form speaks of only the probe tells.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Found {
    /// The identifier of the probe that it answers.
    pub relates_to: String,
    /// Where the peer answers the retrieval protocol.
    pub addresses: Vec<SocketAddr>,
    form: Form,
    scopes: String,
    counts: String,
    ages: String,
}

impl Probe {
    /// The datagram.
    #[must_use]
    pub fn to_xml(&self) -> String {
        let (rule, scopes) = match self.form {
            Form::V1 => (BY_TEXT, hex_scopes(&self.segments)),
            Form::V2 => (BY_RULE, packed_scopes(&self.segments)),
        };
        let (id, kind) = (&self.message_id, self.form.type_name());
        format!(
            "<?xml version=\"1.0\" encoding=\"utf-8\"?>\
             <soap:Envelope xmlns:soap=\"{SOAP}\" xmlns:wsa=\"{ADDRESSING}\" \
             xmlns:wsd=\"{DISCOVERY}\" xmlns:PeerDist=\"{PEERDIST}\">\
             <soap:Header><wsa:To>urn:schemas-xmlsoap-org:ws:2005:04:discovery</wsa:To>\
             <wsa:Action>{DISCOVERY}/Probe</wsa:Action><wsa:MessageID>{id}</wsa:MessageID>\
             </soap:Header><soap:Body><wsd:Probe><wsd:Types>PeerDist:{kind}</wsd:Types>\
             <wsd:Scopes MatchBy=\"{rule}\">{scopes}</wsd:Scopes></wsd:Probe></soap:Body>\
             </soap:Envelope>"
        )
    }

    /// What a match says about the segments of this probe; nothing where it answers another one.
    #[must_use]
    pub fn held(&self, found: &Found) -> Vec<Held> {
        if found.relates_to != self.message_id || found.form != self.form {
            return Vec::new();
        }
        match self.form {
            Form::V1 => self.held_v1(found),
            Form::V2 => self.held_v2(found),
        }
    }

    fn held_v1(&self, found: &Found) -> Vec<Held> {
        let names: Vec<&str> = found.scopes.split_ascii_whitespace().collect();
        // Eight digits each; the published text has four in one place.
        let digits = found.counts.len().checked_div(names.len()).unwrap_or(0);
        let counts = found.counts.as_bytes().chunks(digits.max(1));
        let counts = counts.map(|digits| {
            let digits = std::str::from_utf8(digits).ok()?;
            u32::from_str_radix(digits, 16).ok()
        });
        let counts = counts.chain(std::iter::repeat(None));
        let told: Vec<(Option<SegmentId>, Option<u32>)> = names
            .iter()
            .map(|name| SegmentId::from_hex(name))
            .zip(counts)
            .collect();
        // By what was asked: an answer can name a segment any number of times.
        let found = self.segments.iter().filter_map(|segment| {
            let (_, blocks) = told.iter().find(|(of, _)| *of == Some(*segment))?;
            Some((*segment, blocks.unwrap_or(1)))
        });
        found
            .filter(|(_, blocks)| *blocks > 0)
            .map(|(segment, blocks)| Held {
                segment,
                blocks: blocks.min(limits::BLOCKS_MAX),
                complete: false,
                age: 0,
            })
            .collect()
    }

    fn held_v2(&self, found: &Found) -> Vec<Held> {
        let bits = STANDARD.decode(&found.scopes).unwrap_or_default();
        let ages = STANDARD.decode(&found.ages).unwrap_or_default();
        let ages = crate::retrieval::parse_ages(&ages);
        let pairs = bits
            .iter()
            .flat_map(|byte| [6_u32, 4, 2, 0].map(|shift| byte >> shift & 3));
        (0..=u8::MAX)
            .zip(self.segments.iter().zip(pairs))
            .filter(|(_, (_, pair))| pair & 2 != 0)
            .map(|(place, (segment, pair))| Held {
                segment: *segment,
                blocks: 1,
                complete: pair & 1 != 0,
                age: ages
                    .iter()
                    .find(|(of, _)| *of == place)
                    .map_or(0, |(_, age)| u32::try_from(age / 10).unwrap_or(u32::MAX)),
            })
            .collect()
    }
}

impl ProbeMatch {
    /// The datagram, answering the segments of `probe`.
    #[must_use]
    pub fn to_xml(&self, probe: &[SegmentId]) -> String {
        let (scopes, version, extension) = match self.form {
            Form::V1 => {
                let names: Vec<_> = self.held.iter().map(|held| held.segment).collect();
                let counts: String = self
                    .held
                    .iter()
                    .map(|held| format!("{:08X}", held.blocks))
                    .collect();
                let counts = format!("<PeerDist:BlockCount>{counts}</PeerDist:BlockCount>");
                (hex_scopes(&names), 1, counts)
            }
            Form::V2 => {
                let ages = STANDARD.encode(self.ages(probe));
                let ages = format!("<PeerDist:SegmentAges>{ages}</PeerDist:SegmentAges>");
                (STANDARD.encode(self.pairs(probe)), 2, ages)
            }
        };
        let (began, number) = self.sequence;
        let (id, to, endpoint) = (&self.message_id, &self.relates_to, &self.endpoint);
        let kind = self.form.type_name();
        let addresses: Vec<String> = self.addresses.iter().map(ToString::to_string).collect();
        let addresses = addresses.join(" ");
        format!(
            "<?xml version=\"1.0\" encoding=\"utf-8\"?>\
             <soap:Envelope xmlns:soap=\"{SOAP}\" xmlns:wsa=\"{ADDRESSING}\" \
             xmlns:wsd=\"{DISCOVERY}\" xmlns:PeerDist=\"{PEERDIST}\">\
             <soap:Header><wsa:To>{ADDRESSING}/role/anonymous</wsa:To>\
             <wsa:Action>{DISCOVERY}/ProbeMatches</wsa:Action><wsa:MessageID>{id}</wsa:MessageID>\
             <wsa:RelatesTo>{to}</wsa:RelatesTo>\
             <wsd:AppSequence InstanceId=\"{began}\" MessageNumber=\"{number}\"></wsd:AppSequence>\
             </soap:Header><soap:Body><wsd:ProbeMatches><wsd:ProbeMatch>\
             <wsa:EndpointReference><wsa:Address>{endpoint}</wsa:Address></wsa:EndpointReference>\
             <wsd:Types>PeerDist:{kind}</wsd:Types><wsd:Scopes>{scopes}</wsd:Scopes>\
             <wsd:XAddrs>{addresses}</wsd:XAddrs>\
             <wsd:MetadataVersion>{version}</wsd:MetadataVersion>\
             <PeerDist:PeerDistData>{extension}</PeerDist:PeerDistData>\
             </wsd:ProbeMatch></wsd:ProbeMatches></soap:Body></soap:Envelope>"
        )
    }

    fn of<'a>(&'a self, probe: &'a [SegmentId]) -> impl Iterator<Item = Option<&'a Held>> {
        probe
            .iter()
            .map(|segment| self.held.iter().find(|held| held.segment == *segment))
    }

    /// Two bits for each segment of the probe, from the highest on: is it there, is it complete?
    fn pairs(&self, probe: &[SegmentId]) -> Vec<u8> {
        let pairs: Vec<u8> = self
            .of(probe)
            .map(|held| held.map_or(0, |held| 2 | u8::from(held.complete)))
            .collect();
        let byte = |four: &[u8]| {
            let shifts = [6_u32, 4, 2, 0];
            four.iter()
                .zip(shifts)
                .fold(0, |byte, (pair, shift)| byte | pair << shift)
        };
        pairs.chunks(4).map(byte).collect()
    }

    fn ages(&self, probe: &[SegmentId]) -> Vec<u8> {
        let places = (0..=u8::MAX).zip(self.of(probe));
        let known = places.filter_map(|(place, held)| held.map(|held| (place, held.age)));
        crate::retrieval::ages(known)
    }
}

fn hex_scopes(segments: &[SegmentId]) -> String {
    let names: Vec<String> = segments.iter().map(ToString::to_string).collect();
    names.join(" ")
}

fn packed_scopes(segments: &[SegmentId]) -> String {
    let size = segments.first().map_or(32, |first| first.as_slice().len());
    let mut bytes = Vec::new();
    bytes.put_u16(u16::try_from(size).unwrap_or(u16::MAX));
    bytes.push(u8::try_from(segments.len()).unwrap_or(u8::MAX));
    for segment in segments.iter().take(limits::PROBED_SEGMENTS_MAX) {
        bytes.extend(segment.as_slice());
    }
    STANDARD.encode(bytes)
}

fn unpack_scopes(text: &str) -> Option<Vec<SegmentId>> {
    let bytes = STANDARD.decode(text.trim()).ok()?;
    let mut reader = Reader(&bytes);
    let size = usize::from(reader.u16().ok()?);
    let count = usize::from(reader.u8().ok()?);
    let fits = size.checked_mul(count) == Some(reader.0.len());
    if size == 0 || !fits {
        return None;
    }
    reader.0.chunks(size).map(SegmentId::from_slice).collect()
}

/// Reads a datagram.
///
/// # Errors
/// See [`DatagramError`]; none of them is answered.
pub fn parse(datagram: &[u8]) -> Result<Datagram, DatagramError> {
    if datagram.len() > limits::DATAGRAM_BYTES_MAX {
        return Err(DatagramError::TooLong);
    }
    let text = std::str::from_utf8(datagram).map_err(|_| DatagramError::Xml)?;
    if text.matches('=').count() > limits::XML_EQUALS_MAX {
        return Err(DatagramError::Xml);
    }
    let options = ParsingOptions {
        allow_dtd: false,
        nodes_limit: limits::XML_NODES_MAX,
        ..ParsingOptions::default()
    };
    let document = Document::parse_with_options(text, options).map_err(|_| DatagramError::Xml)?;
    let root = document.root_element();
    if let Some(probe) = find(root, DISCOVERY, "Probe") {
        return parse_probe(root, probe).map(Datagram::Probe);
    }
    match find(root, DISCOVERY, "ProbeMatch") {
        Some(found) => parse_match(root, found).map(Datagram::Match),
        None => Err(DatagramError::Foreign),
    }
}

fn find<'a, 'i>(node: Node<'a, 'i>, space: &str, name: &str) -> Option<Node<'a, 'i>> {
    node.descendants()
        .find(|node| node.has_tag_name((space, name)))
}

fn text_of(node: Node<'_, '_>, space: &str, name: &str) -> String {
    let text = find(node, space, name).and_then(|node| node.text());
    text.unwrap_or_default().trim().to_owned()
}

/// The form that the types name, by what their prefixes stand for.
fn form_of(node: Node<'_, '_>) -> Result<Form, DatagramError> {
    let types = find(node, DISCOVERY, "Types").ok_or(DatagramError::Foreign)?;
    let names = types.text().unwrap_or_default().split_ascii_whitespace();
    let mut ours = names.filter_map(|name| {
        let (prefix, name) = name.split_once(':')?;
        (types.lookup_namespace_uri(Some(prefix)) == Some(PEERDIST)).then_some(name)
    });
    ours.find_map(|name| {
        [Form::V1, Form::V2]
            .into_iter()
            .find(|form| form.type_name() == name)
    })
    .ok_or(DatagramError::Foreign)
}

fn message_id(root: Node<'_, '_>, name: &'static str) -> Result<String, DatagramError> {
    let id = text_of(root, ADDRESSING, name);
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b":-_.".contains(&byte);
    // It comes back in the answer, so it has to be what cannot break one.
    match (1..=128).contains(&id.len()) && id.bytes().all(plain) {
        true => Ok(id),
        false => Err(DatagramError::Field(name)),
    }
}

fn parse_probe(root: Node<'_, '_>, probe: Node<'_, '_>) -> Result<Probe, DatagramError> {
    let form = form_of(probe)?;
    let scopes = text_of(probe, DISCOVERY, "Scopes");
    let segments = match form {
        Form::V1 => scopes
            .split_ascii_whitespace()
            .map(SegmentId::from_hex)
            .collect(),
        Form::V2 => unpack_scopes(&scopes),
    };
    let segments: Vec<SegmentId> = segments.unwrap_or_default();
    if !(1..=limits::PROBED_SEGMENTS_MAX).contains(&segments.len()) {
        return Err(DatagramError::Field("Scopes"));
    }
    Ok(Probe {
        message_id: message_id(root, "MessageID")?,
        form,
        segments,
    })
}

fn parse_match(root: Node<'_, '_>, found: Node<'_, '_>) -> Result<Found, DatagramError> {
    let addresses: Vec<SocketAddr> = text_of(found, DISCOVERY, "XAddrs")
        .split_ascii_whitespace()
        .take(limits::ADDRESSES_MAX)
        .filter_map(|address| address.parse().ok())
        .filter(|address: &SocketAddr| address.port() != 0 && usable(address.ip()))
        .collect();
    if addresses.is_empty() {
        return Err(DatagramError::Field("XAddrs"));
    }
    Ok(Found {
        relates_to: message_id(root, "RelatesTo")?,
        addresses,
        form: form_of(found)?,
        scopes: text_of(found, DISCOVERY, "Scopes"),
        counts: text_of(found, PEERDIST, "BlockCount"),
        ages: text_of(found, PEERDIST, "SegmentAges"),
    })
}

/// Whether a peer can have such an address.
fn usable(address: IpAddr) -> bool {
    !address.is_unspecified() && !address.is_multicast() && address != Ipv4Addr::BROADCAST
}
