//! iSNS (RFC 4171), as far as a target needs it to be found: registrations out, their answers in.
//!
//! An [`Entity`] is a host with its portals and targets. What is sent of it is made here ([`Entity::registration`]), and
//! an [`Answer`] takes what comes back, PDU by PDU. Of that only the status and the time for which a registration
//! holds are looked at: names and lengths in it are the server's, who may lie (CVE-2010-0743, CVE-2010-2221).
//!
//! Several messages may be needed for one entity: servers in the field answer in 8 KiB, and repeat what they were told.

use std::net::{IpAddr, SocketAddr};

use thiserror::Error;

use crate::limits::{ISNS_ANSWER_BYTES_MAX, ISNS_REQUEST_BYTES};

/// Bytes of a header.
pub const HEADER_LEN: usize = 12;

/// The port that the protocol has.
pub const PORT: u16 = 3205;

const VERSION: u16 = 1;

const REGISTER: u16 = 1;
const DEREGISTER: u16 = 4;
/// Beside the function in its answer.
const ANSWER: u16 = 0x8000;

const FROM_CLIENT: u16 = 0x8000;
const REPLACE: u16 = 0x1000;
const LAST: u16 = 0x0800;
const FIRST: u16 = 0x0400;

/// Tags of attributes.
mod tag {
    pub(super) const DELIMITER: u32 = 0;
    pub(super) const ENTITY: u32 = 1;
    pub(super) const PROTOCOL: u32 = 2;
    pub(super) const PERIOD: u32 = 6;
    pub(super) const PORTAL_ADDRESS: u32 = 16;
    pub(super) const PORTAL_PORT: u32 = 17;
    pub(super) const PORTAL_NAME: u32 = 18;
    pub(super) const NODE: u32 = 32;
    pub(super) const NODE_TYPE: u32 = 33;
    pub(super) const NODE_ALIAS: u32 = 34;
    pub(super) const GROUP_NODE: u32 = 48;
    pub(super) const GROUP_ADDRESS: u32 = 49;
    pub(super) const GROUP_PORT: u32 = 50;
    pub(super) const GROUP_TAG: u32 = 51;
}

/// Entity protocol iSCSI.
const ISCSI: u32 = 2;
/// Node type: a target.
const TARGET: u32 = 1;
/// The portal group tag that a server assumes.
const USUAL_GROUP: u16 = 1;

/// A host as an iSNS server knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Entity {
    /// Entity identifier: 1 to 255 bytes, of no other host.
    pub name: String,
    /// Where it is reached.
    pub portals: Vec<Portal>,
    /// Its targets.
    pub targets: Vec<Target>,
}

/// A portal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Portal {
    /// Address and TCP port.
    pub address: SocketAddr,
    /// For people.
    pub name: String,
}

/// A target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// iSCSI name.
    pub name: String,
    /// For people.
    pub alias: Option<String>,
    /// Its portal group tag at each of the entity's portals, in their order; `None`: it is not reached there.
    pub groups: Vec<Option<u16>>,
}

/// A message to the server; its answer is to be awaited before the next one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// Header and payload.
    pub bytes: Vec<u8>,
    function: u16,
    transaction: u16,
}

impl Entity {
    /// What is known of the entity, in as many messages as it takes. With `replace` the server forgets first what it had
    /// of it; without, it takes over what is new. None for an entity without targets, which has no name to speak by.
    #[must_use]
    pub fn registration(&self, replace: bool) -> Vec<Request> {
        let Some(source) = self.targets.first() else {
            return Vec::new();
        };
        let mut requests = Vec::new();
        let mut body = self.opening(&source.name);
        let empty = body.0.len();
        for object in self.objects() {
            let len = body.0.len().saturating_add(object.0.len());
            if len > ISNS_REQUEST_BYTES && body.0.len() > empty {
                let full = std::mem::replace(&mut body, self.opening(&source.name));
                requests.push(full);
            }
            body.0.extend_from_slice(&object.0);
        }
        requests.push(body);
        let message = |(number, body): (u16, Body)| {
            let replaces = if replace && number == 1 { REPLACE } else { 0 };
            body.message(REGISTER, replaces, number)
        };
        (1..).zip(requests).map(message).collect()
    }

    /// Takes the entity away with all that it has, in the name of one of its targets.
    #[must_use]
    pub fn deregistration(&self) -> Option<Request> {
        let mut body = Body::default();
        body.text(tag::NODE, &self.targets.first()?.name);
        body.attribute(tag::DELIMITER, &[]);
        body.text(tag::ENTITY, &self.name);
        Some(body.message(DEREGISTER, 0, 1))
    }

    /// Who speaks, and of which entity.
    fn opening(&self, source: &str) -> Body {
        let mut body = Body::default();
        body.text(tag::NODE, source);
        body.text(tag::ENTITY, &self.name);
        body.attribute(tag::DELIMITER, &[]);
        body.text(tag::ENTITY, &self.name);
        body.number(tag::PROTOCOL, ISCSI);
        body
    }

    /// Portals, then targets, then which of them belong together in another way than the server assumes.
    fn objects(&self) -> impl Iterator<Item = Body> + '_ {
        let portals = self.portals.iter().map(|portal| {
            let mut body = Body::default();
            body.place(tag::PORTAL_ADDRESS, tag::PORTAL_PORT, portal.address);
            body.text(tag::PORTAL_NAME, &portal.name);
            body
        });
        let targets = self.targets.iter().map(|target| {
            let mut body = Body::default();
            body.text(tag::NODE, &target.name);
            body.number(tag::NODE_TYPE, TARGET);
            if let Some(alias) = target.alias.as_deref().filter(|alias| !alias.is_empty()) {
                body.text(tag::NODE_ALIAS, alias);
            }
            body
        });
        let groups = self.targets.iter().flat_map(move |target| {
            let all = self.portals.iter().zip(&target.groups);
            let unusual = all.filter(|(_, group)| **group != Some(USUAL_GROUP));
            unusual.map(|(portal, group)| {
                let mut body = Body::default();
                body.text(tag::GROUP_NODE, &target.name);
                body.place(tag::GROUP_ADDRESS, tag::GROUP_PORT, portal.address);
                match group {
                    Some(group) => body.number(tag::GROUP_TAG, u32::from(*group)),
                    None => body.attribute(tag::GROUP_TAG, &[]),
                }
                body
            })
        });
        portals.chain(targets).chain(groups)
    }
}

/// Attributes in the order in which they are sent.
#[derive(Debug, Default)]
struct Body(Vec<u8>);

impl Body {
    /// Tag, length, and value, filled up to a multiple of four bytes that the length counts.
    fn attribute(&mut self, tag: u32, value: &[u8]) {
        let padded = value.len().next_multiple_of(4);
        let len = u32::try_from(padded).unwrap_or(u32::MAX);
        self.0.extend_from_slice(&tag.to_be_bytes());
        self.0.extend_from_slice(&len.to_be_bytes());
        self.0.extend_from_slice(value);
        let end = self
            .0
            .len()
            .saturating_add(padded.saturating_sub(value.len()));
        self.0.resize(end, 0);
    }

    fn number(&mut self, tag: u32, value: u32) {
        self.attribute(tag, &value.to_be_bytes());
    }

    /// Ends with a null.
    fn text(&mut self, tag: u32, text: &str) {
        self.attribute(tag, &[text.as_bytes(), &[0]].concat());
    }

    /// An address, where IPv4 stands in the IPv6 form, and a TCP port.
    fn place(&mut self, address: u32, port: u32, place: SocketAddr) {
        let ip = match place.ip() {
            IpAddr::V4(ip) => ip.to_ipv6_mapped(),
            IpAddr::V6(ip) => ip,
        };
        self.attribute(address, &ip.octets());
        self.number(port, u32::from(place.port()));
    }

    fn message(self, function: u16, flags: u16, transaction: u16) -> Request {
        let len = u16::try_from(self.0.len()).unwrap_or(u16::MAX);
        let flags = flags | FROM_CLIENT | FIRST | LAST;
        let header = [VERSION, function, len, flags, transaction, 0].map(u16::to_be_bytes);
        Request {
            bytes: [header.concat(), self.0].concat(),
            function,
            transaction,
        }
    }
}

/// What is wrong with an answer.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum AnswerError {
    /// It belongs to nothing that was asked, or is of another protocol.
    #[error("the response does not match the request")]
    Stray,
    /// It goes on and on.
    #[error("the response is longer than {ISNS_ANSWER_BYTES_MAX} bytes")]
    Long,
    /// Lengths in it do not fit its own.
    #[error("malformed response")]
    Form,
    /// The server refuses.
    #[error("the server refused the request: {}", words(*.0))]
    Refused(u32),
}

/// A status code (RFC 4171, 5.4) for people.
const fn words(status: u32) -> &'static str {
    match status {
        2 => "message format error",
        3 => "invalid registration",
        5 => "invalid query",
        6 => "source unknown",
        7 => "source absent",
        8 => "source not authorized",
        9 => "no such entry",
        10 => "version not supported",
        11 => "internal error",
        12 => "busy",
        15 => "message not supported",
        22 => "invalid deregistration",
        _ => "unknown error",
    }
}

/// What a server has agreed to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Registered {
    /// Seconds without a word after which the server forgets the entity; 0: never, or it did not say.
    pub period: u32,
}

/// An answer as it comes, in one PDU or several.
#[derive(Debug)]
pub struct Answer<'a> {
    request: &'a Request,
    sequence: u16,
    last: bool,
    payload: Vec<u8>,
}

impl<'a> Answer<'a> {
    /// Of a request that was sent.
    #[must_use]
    pub const fn to(request: &'a Request) -> Self {
        Self {
            request,
            sequence: 0,
            last: false,
            payload: Vec::new(),
        }
    }

    /// Takes the header of the next PDU; gives the bytes that follow it, at most 65,535.
    ///
    /// # Errors
    /// [`AnswerError::Stray`] and [`AnswerError::Long`].
    pub fn header(&mut self, header: &[u8; HEADER_LEN]) -> Result<usize, AnswerError> {
        let (words, _) = header.as_chunks::<2>();
        let [version, function, len, flags, transaction, sequence] = *words else {
            return Err(AnswerError::Stray);
        };
        let wanted = [
            (version, VERSION),
            (function, self.request.function | ANSWER),
            (transaction, self.request.transaction),
            (sequence, self.sequence),
        ];
        if wanted
            .iter()
            .any(|(word, value)| u16::from_be_bytes(*word) != *value)
        {
            return Err(AnswerError::Stray);
        }
        let len = usize::from(u16::from_be_bytes(len));
        if self.payload.len().saturating_add(len) > ISNS_ANSWER_BYTES_MAX {
            return Err(AnswerError::Long);
        }
        self.sequence = self.sequence.wrapping_add(1);
        self.last = u16::from_be_bytes(flags) & LAST != 0;
        Ok(len)
    }

    /// Takes what followed the header; `None` where another PDU follows.
    ///
    /// # Errors
    /// [`AnswerError::Refused`] and [`AnswerError::Form`].
    pub fn payload(&mut self, payload: &[u8]) -> Result<Option<Registered>, AnswerError> {
        self.payload.extend_from_slice(payload);
        if !self.last {
            return Ok(None);
        }
        let (status, attributes) = self.payload.split_first_chunk().ok_or(AnswerError::Form)?;
        match u32::from_be_bytes(*status) {
            0 => registered(attributes).map(Some).ok_or(AnswerError::Form),
            status => Err(AnswerError::Refused(status)),
        }
    }
}

/// The period among the attributes; `None` where one of them ends after the answer.
fn registered(mut attributes: &[u8]) -> Option<Registered> {
    let mut found = Registered::default();
    while !attributes.is_empty() {
        let (tag, rest) = attributes.split_first_chunk()?;
        let (len, rest) = rest.split_first_chunk()?;
        let len = usize::try_from(u32::from_be_bytes(*len)).ok()?;
        let (value, rest) = rest.split_at_checked(len)?;
        if u32::from_be_bytes(*tag) == tag::PERIOD
            && let Ok(period) = value.try_into()
        {
            found.period = u32::from_be_bytes(period);
        }
        attributes = rest;
    }
    Some(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entity(targets: usize) -> Entity {
        let portal = |address: &str| Portal {
            address: address.parse().unwrap(),
            name: "p".to_owned(),
        };
        let target = |number| Target {
            name: format!("iqn.2026-11.org.example:disk{number}"),
            alias: (number == 0).then(|| "first".to_owned()),
            groups: vec![Some(1), Some(2), None],
        };
        Entity {
            name: "san1".to_owned(),
            portals: vec![
                portal("10.0.0.1:3260"),
                portal("[fd00::1]:3261"),
                portal("10.0.1.1:3260"),
            ],
            targets: (0..targets).map(target).collect(),
        }
    }

    /// Tags and values of a request's payload.
    fn attributes(request: &Request) -> Vec<(u32, Vec<u8>)> {
        let mut rest = &request.bytes[HEADER_LEN..];
        assert_eq!(
            rest.len(),
            usize::from(u16::from_be_bytes([request.bytes[4], request.bytes[5]]))
        );
        let mut found = Vec::new();
        while !rest.is_empty() {
            let tag = u32::from_be_bytes(rest[..4].try_into().unwrap());
            let len = u32::from_be_bytes(rest[4..8].try_into().unwrap()) as usize;
            assert_eq!(len % 4, 0, "tag {tag}");
            found.push((tag, rest[8..8 + len].to_vec()));
            rest = &rest[8 + len..];
        }
        found
    }

    fn answer(request: &Request, flags: u16, payload: &[u8]) -> Vec<u8> {
        let len = u16::try_from(payload.len()).unwrap();
        let words = [
            1,
            request.function | ANSWER,
            len,
            0x4000 | flags,
            request.transaction,
            0,
        ];
        [words.map(u16::to_be_bytes).concat(), payload.to_vec()].concat()
    }

    /// What comes of the bytes of an answer.
    fn taken(request: &Request, bytes: &[u8]) -> Result<Option<Registered>, AnswerError> {
        let mut answer = Answer::to(request);
        let (header, payload) = bytes.split_first_chunk().unwrap();
        let len = answer.header(header)?;
        answer.payload(&payload[..len.min(payload.len())])
    }

    fn attribute(tag: u32, len: u32, value: &[u8]) -> Vec<u8> {
        [&tag.to_be_bytes(), &len.to_be_bytes(), value].concat()
    }

    #[test]
    fn a_registration_byte_by_byte() {
        let mut small = entity(1);
        small.portals.truncate(1);
        let requests = small.registration(true);
        let [request] = requests.as_slice() else {
            panic!("{} messages", requests.len());
        };
        assert_eq!(request.bytes[..4], [0, 1, 0, 1]);
        assert_eq!(request.bytes[6..12], [0x9c, 0, 0, 1, 0, 0]);
        let name = b"iqn.2026-11.org.example:disk0\0\0\0".to_vec();
        let entity = b"san1\0\0\0\0".to_vec();
        let address = [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff, 10, 0, 0, 1];
        let wanted = [
            (32, name.clone()),
            (1, entity.clone()),
            (0, vec![]),
            (1, entity),
            (2, vec![0, 0, 0, 2]),
            (16, address.to_vec()),
            (17, vec![0, 0, 0x0c, 0xbc]),
            (18, b"p\0\0\0".to_vec()),
            (32, name),
            (33, vec![0, 0, 0, 1]),
            (34, b"first\0\0\0".to_vec()),
        ];
        assert_eq!(attributes(request), wanted);
    }

    #[test]
    fn groups_are_told_where_they_are_not_the_usual_one() {
        let requests = entity(1).registration(false);
        let tags: Vec<(u32, usize)> = requests
            .iter()
            .flat_map(attributes)
            .filter(|(tag, _)| *tag >= 48)
            .map(|(tag, value)| (tag, value.len()))
            .collect();
        let group = |len| [(48, 32), (49, 16), (50, 4), (51, len)];
        assert_eq!(tags, [group(4), group(0)].concat());
    }

    #[test]
    fn many_targets_take_several_messages() {
        let requests = entity(200).registration(true);
        assert!(requests.len() > 5);
        for (number, request) in requests.iter().enumerate() {
            assert!(request.bytes.len() <= HEADER_LEN + ISNS_REQUEST_BYTES);
            assert_eq!(
                request.bytes[6] & 0x10 != 0,
                number == 0,
                "only the first replaces"
            );
            assert_eq!(usize::from(request.transaction), number + 1);
        }
        let names = requests
            .iter()
            .flat_map(attributes)
            .filter(|(tag, _)| *tag == 33);
        assert_eq!(names.count(), 200);
        assert_eq!(entity(0).registration(true), []);
        assert_eq!(entity(0).deregistration(), None);
    }

    #[test]
    fn answers_in_one_pdu_or_several() {
        let request = entity(1).deregistration().unwrap();
        let period = attribute(6, 4, &[0, 0, 2, 0x58]);
        let payload = [&[0; 4], &period[..]].concat();
        let whole = answer(&request, LAST | FIRST, &payload);
        assert_eq!(
            taken(&request, &whole),
            Ok(Some(Registered { period: 600 }))
        );
        let mut parts = Answer::to(&request);
        for (number, part) in payload.chunks(5).enumerate() {
            let last = number == payload.len() / 5;
            let mut pdu = answer(&request, if last { LAST } else { 0 }, part);
            pdu[11] = u8::try_from(number).unwrap();
            assert_eq!(parts.header(pdu[..12].try_into().unwrap()), Ok(part.len()));
            let registered = parts.payload(part).unwrap();
            assert_eq!(registered, last.then_some(Registered { period: 600 }));
        }
        let refused = answer(&request, LAST, &[0, 0, 0, 3]);
        let error = taken(&request, &refused).unwrap_err();
        assert_eq!(
            error.to_string(),
            "the server refused the request: invalid registration"
        );
    }

    #[test]
    fn cve_2010_0743_odd_names_in_an_answer_are_nobodys_text() {
        let request = entity(1).registration(true).remove(0);
        for name in [
            &b"%n%n%s%x"[..],
            b"\xff\xfe\xfd\xfc",
            b"no null!",
            b"\0\0\0\0",
            &[b'A'; 4096],
        ] {
            let len = u32::try_from(name.len()).unwrap();
            let names = [attribute(1, len, name), attribute(32, len, name)].concat();
            let period = attribute(6, 4, &[0, 0, 0, 60]);
            let bytes = answer(&request, LAST, &[&[0; 4], &names[..], &period].concat());
            assert_eq!(taken(&request, &bytes), Ok(Some(Registered { period: 60 })));
        }
    }

    #[test]
    fn cve_2010_2221_lengths_that_lie_are_refused() {
        let request = entity(1).registration(true).remove(0);
        for len in [5, 8, 0x7fff_ffff, 0xffff_fffc, u32::MAX] {
            let payload = [vec![0; 4], attribute(6, len, &[0; 4])].concat();
            let bytes = answer(&request, LAST, &payload);
            assert_eq!(taken(&request, &bytes), Err(AnswerError::Form), "{len}");
        }
        // A header that promises more than the protocol's limit, again and again.
        let mut endless = Answer::to(&request);
        let mut number = 0_u16;
        let error = loop {
            let mut header = answer(&request, 0, &[]);
            header[4..6].copy_from_slice(&[0xff, 0xff]);
            header[10..12].copy_from_slice(&number.to_be_bytes());
            match endless.header(header[..].try_into().unwrap()) {
                Ok(len) => assert_eq!(endless.payload(&vec![0; len]), Ok(None)),
                Err(error) => break error,
            }
            number += 1;
        };
        assert_eq!(error, AnswerError::Long);
        for payload in [&[][..], &[0], &[0, 0, 0]] {
            let bytes = answer(&request, LAST, payload);
            assert_eq!(taken(&request, &bytes), Err(AnswerError::Form));
        }
    }

    #[test]
    fn what_belongs_to_nothing_that_was_asked_is_refused() {
        let request = entity(1).registration(true).remove(0);
        let good = answer(&request, LAST, &[0; 4]);
        assert!(taken(&request, &good).is_ok());
        for place in [0, 1, 2, 3, 8, 9, 10, 11] {
            let mut bytes = good.clone();
            bytes[place] ^= 0x40;
            assert_eq!(
                taken(&request, &bytes),
                Err(AnswerError::Stray),
                "byte {place}"
            );
        }
    }
}
