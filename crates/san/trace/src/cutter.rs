//! Cuts one direction of a connection into PDUs, across what the capture does not have.
//!
//! [`iscsi::frame`] does this for a connection that must be right; here it may begin anywhere, have
//! holes and broken digests, and goes on.

use crc_fast::{CrcAlgorithm, Digest as Crc};
use iscsi::pdu::{BHS_LEN, Header, Opcode};

use crate::limits;
use crate::plausible::is_header;
use crate::reassembly::Delivery;
use crate::record::Direction;

const DIGEST_LEN: usize = 4;
/// Bytes that are gone through at a time; bounds what is copied while searching.
const PIECE: usize = 16 * 1024;

/// What became of a digest.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) enum Check {
    /// There is none, or it cannot be told.
    #[default]
    None,
    Good,
    Bad,
}

/// A PDU.
#[derive(Clone, Debug)]
pub(crate) struct Pdu {
    pub(crate) header: Header,
    pub(crate) ahs: Vec<u8>,
    /// The first bytes of the data segment, as far as they are of interest.
    pub(crate) data: Vec<u8>,
    pub(crate) header_digest: Check,
    pub(crate) data_digest: Check,
    /// Bytes of the data segment that are not in the capture.
    pub(crate) missing: u64,
}

/// What comes out.
#[derive(Clone, Debug)]
pub(crate) enum Cut {
    Pdu(Pdu),
    /// The beginning of a PDU was not where it had to be; it was found again behind so many bytes.
    Found {
        skipped: u64,
    },
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Stage {
    /// Looking for a header.
    Search,
    /// Gathering header, additional segments and digest.
    Header,
    /// The data segment, so many bytes left.
    Data(u64),
    /// Padding and digest behind it, so many bytes of padding in all.
    Tail(usize),
}

/// One direction.
pub(crate) struct Cutter {
    direction: Direction,
    /// Whether there are digests; none while nobody knows.
    digests: (Option<bool>, Option<bool>),
    stage: Stage,
    /// The header being gathered, or what is searched.
    bytes: Vec<u8>,
    /// Of what is searched: so much cannot be a header's beginning.
    searched: usize,
    /// Where the last stretch that came began.
    boundary: usize,
    skipped: u64,
    pdu: Option<Pdu>,
    tail: Vec<u8>,
    crc: Crc,
}

impl Cutter {
    pub(crate) fn new(direction: Direction) -> Self {
        Self {
            direction,
            digests: (None, None),
            stage: Stage::Search,
            bytes: Vec::new(),
            searched: 0,
            boundary: 0,
            skipped: 0,
            pdu: None,
            tail: Vec::new(),
            crc: Crc::new(CrcAlgorithm::Crc32Iscsi),
        }
    }

    /// The connection begins here: a PDU begins with the next byte, and there are no digests yet.
    pub(crate) fn begin(&mut self) {
        *self = Self::new(self.direction);
        self.stage = Stage::Header;
        self.digests = (Some(false), Some(false));
    }

    /// From the next header on there are digests, or not.
    pub(crate) const fn configure(&mut self, header: bool, data: bool) {
        self.digests = (Some(header), Some(data));
    }

    /// Takes what comes next.
    pub(crate) fn take(&mut self, delivery: Delivery<'_>, sink: &mut dyn FnMut(&mut Self, Cut)) {
        match delivery {
            Delivery::Bytes(bytes) => {
                for piece in bytes.chunks(PIECE) {
                    let mut rest = self.bytes_came(piece, sink);
                    // Each has less to go through than the one before.
                    while let Some(bytes) = rest {
                        rest = self.bytes_came(&bytes, sink);
                    }
                }
            }
            Delivery::Gap(gap) => self.gap(gap, sink),
        }
    }

    /// What is left to go through, once a header was found.
    fn bytes_came(
        &mut self,
        mut input: &[u8],
        sink: &mut dyn FnMut(&mut Self, Cut),
    ) -> Option<Vec<u8>> {
        if self.stage == Stage::Search {
            self.boundary = self.bytes.len();
        }
        loop {
            match self.stage {
                Stage::Search => {
                    self.bytes.extend_from_slice(input);
                    let rest = self.search()?;
                    let skipped = std::mem::take(&mut self.skipped);
                    if skipped > 0 {
                        sink(self, Cut::Found { skipped });
                    }
                    return Some(rest);
                }
                Stage::Header => {
                    if !self.gather(&mut input) {
                        return None;
                    }
                }
                Stage::Data(left) => {
                    if input.is_empty() {
                        return None;
                    }
                    self.data(&mut input, left);
                }
                Stage::Tail(padding) => {
                    if !self.end(&mut input, padding) {
                        return None;
                    }
                }
            }
            self.emit(sink);
        }
    }

    /// Tells a PDU that is whole.
    fn emit(&mut self, sink: &mut dyn FnMut(&mut Self, Cut)) {
        if self.stage == Stage::Header
            && let Some(pdu) = self.pdu.take()
        {
            sink(self, Cut::Pdu(pdu));
        }
    }

    fn lost(&mut self, skipped: u64) {
        self.pdu = None;
        self.tail.clear();
        self.skipped = self.skipped.saturating_add(skipped);
        self.digests = (None, None);
        self.stage = Stage::Search;
        self.searched = 0;
        self.boundary = 0;
    }

    fn gap(&mut self, gap: u64, sink: &mut dyn FnMut(&mut Self, Cut)) {
        let mut gap = gap;
        if let Stage::Data(left) = self.stage {
            let inside = gap.min(left);
            gap = gap.saturating_sub(inside);
            if let Some(pdu) = &mut self.pdu {
                pdu.missing = pdu.missing.saturating_add(inside);
            }
            self.pass(left, inside);
        }
        if gap > 0
            && let Stage::Tail(padding) = self.stage
            && let Some(has_digest) = self.digests.1
        {
            let whole = padding.saturating_add(if has_digest { DIGEST_LEN } else { 0 });
            let rest = whole.saturating_sub(self.tail.len()) as u64;
            let inside = gap.min(rest);
            gap = gap.saturating_sub(inside);
            if let Some(pdu) = &mut self.pdu {
                pdu.missing = pdu.missing.saturating_add(inside);
            }
            let filled = usize::try_from(inside).unwrap_or(0);
            self.tail.extend(std::iter::repeat_n(0, filled));
        }
        if let Stage::Tail(padding) = self.stage {
            self.end(&mut [].as_slice(), padding);
        }
        self.emit(sink);
        if gap > 0 {
            let cut = (self.bytes.len() as u64).saturating_add(gap);
            self.bytes.clear();
            self.lost(cut);
        }
    }

    /// Looks for a header; what is to be read anew from there on.
    fn search(&mut self) -> Option<Vec<u8>> {
        let found = loop {
            let rest = self.bytes.get(self.searched..).unwrap_or_default();
            if rest.len() < BHS_LEN {
                break None;
            }
            if is_header(rest, self.direction) {
                match self.verified(rest) {
                    Some(true) => break Some(self.searched),
                    None if self.searched == self.boundary => break Some(self.searched),
                    None if rest.len() < limits::SEARCH_BYTES_MAX / 2 => break None,
                    _ => {}
                }
            }
            self.searched = self.searched.saturating_add(1);
        };
        if let Some(at) = found {
            let rest = self.bytes.split_off(at);
            self.skipped = self.skipped.saturating_add(at as u64);
            self.bytes.clear();
            self.searched = 0;
            self.boundary = 0;
            self.stage = Stage::Header;
            return Some(rest);
        }
        // What cannot begin a header is of no more use.
        self.skipped = self.skipped.saturating_add(self.searched as u64);
        self.bytes.drain(..self.searched.min(self.bytes.len()));
        self.boundary = self.boundary.saturating_sub(self.searched);
        self.searched = 0;
        None
    }

    /// Whether what follows a header fits to it; none while it is not there.
    fn verified(&self, bytes: &[u8]) -> Option<bool> {
        let header = Header(bytes.first_chunk().copied().unwrap_or([0; BHS_LEN]));
        let end = BHS_LEN.saturating_add(header.ahs_len());
        let digest = bytes.get(end..end.saturating_add(DIGEST_LEN))?;
        if digest == iscsi::frame::crc32c(&[bytes.get(..end).unwrap_or_default()]) {
            return Some(true);
        }
        let data = padded(header.data_len());
        let next = end.saturating_add(usize::try_from(data).unwrap_or(usize::MAX));
        let mut all = true;
        for digests in [0, DIGEST_LEN, DIGEST_LEN.saturating_mul(2)] {
            let next = next.saturating_add(digests);
            match bytes.get(next..next.saturating_add(BHS_LEN)) {
                Some(next) if is_header(next, self.direction) => return Some(true),
                Some(_) => {}
                None => all = false,
            }
        }
        all.then_some(false)
    }

    /// True once the header was dealt with; false when more is needed.
    fn gather(&mut self, input: &mut &[u8]) -> bool {
        if !self.fill(input, BHS_LEN) {
            return false;
        }
        let header = self.header();
        let whole = BHS_LEN.saturating_add(header.ahs_len());
        let is_known =
            header.opcode().is_some() && self.bytes.first().is_some_and(|b| b & 0x80 == 0);
        if !is_known || header.ahs_len() > iscsi::limits::AHS_BYTES_MAX {
            // Not a header at all: searched from its second byte on.
            let bytes = std::mem::take(&mut self.bytes);
            self.lost(1);
            self.bytes = bytes.get(1..).unwrap_or_default().to_vec();
            return true;
        }
        let with_digest = whole.saturating_add(DIGEST_LEN);
        let check = match self.digests.0 {
            Some(false) => {
                if !self.fill(input, whole) {
                    return false;
                }
                Check::None
            }
            Some(true) => {
                if !self.fill(input, with_digest) {
                    return false;
                }
                if self.header_digest_fits(whole) {
                    Check::Good
                } else {
                    Check::Bad
                }
            }
            None => {
                if !self.fill(input, whole) {
                    return false;
                }
                self.guess_header_digest(input, whole)
            }
        };
        self.begin_data(header, whole, check);
        true
    }

    fn header(&self) -> Header {
        Header(self.bytes.first_chunk().copied().unwrap_or([0; BHS_LEN]))
    }

    fn fill(&mut self, input: &mut &[u8], len: usize) -> bool {
        let missing = len.saturating_sub(self.bytes.len()).min(input.len());
        let (taken, rest) = input.split_at_checked(missing).unwrap_or((input, &[]));
        self.bytes.extend_from_slice(taken);
        *input = rest;
        self.bytes.len() >= len
    }

    fn header_digest_fits(&self, whole: usize) -> bool {
        let (header, digest) = self.bytes.split_at_checked(whole).unwrap_or_default();
        digest.get(..DIGEST_LEN) == Some(&iscsi::frame::crc32c(&[header]))
    }

    /// Four bytes that equal the CRC are a digest. Nobody sends a header and waits before its
    /// digest, so that the end of a segment says that there is none.
    fn guess_header_digest(&mut self, input: &mut &[u8], whole: usize) -> Check {
        let Some((digest, rest)) = input.split_at_checked(DIGEST_LEN) else {
            return Check::None;
        };
        let crc = iscsi::frame::crc32c(&[self.bytes.get(..whole).unwrap_or_default()]);
        if digest == crc {
            *input = rest;
            self.digests.0 = Some(true);
            return Check::Good;
        }
        self.digests.0 = Some(false);
        Check::None
    }

    fn begin_data(&mut self, header: Header, whole: usize, check: Check) {
        let ahs = self.bytes.get(BHS_LEN..whole).unwrap_or_default().to_vec();
        self.bytes.clear();
        self.tail.clear();
        self.crc = Crc::new(CrcAlgorithm::Crc32Iscsi);
        self.pdu = Some(Pdu {
            header,
            ahs,
            data: Vec::new(),
            header_digest: check,
            data_digest: Check::None,
            missing: 0,
        });
        self.stage = match header.data_len() {
            0 => Stage::Header,
            len => Stage::Data(len.into()),
        };
    }

    fn data(&mut self, input: &mut &[u8], left: u64) {
        let take = usize::try_from(left).unwrap_or(usize::MAX).min(input.len());
        let (bytes, rest) = input.split_at_checked(take).unwrap_or((input, &[]));
        *input = rest;
        if self.digests.1 != Some(false) {
            self.crc.update(bytes);
        }
        if let Some(pdu) = &mut self.pdu {
            let room = kept(&pdu.header).saturating_sub(pdu.data.len());
            // Behind a hole nothing is where it seems to be.
            if pdu.missing == 0 {
                let bytes = bytes.get(..room.min(bytes.len())).unwrap_or_default();
                pdu.data.extend_from_slice(bytes);
            }
        }
        self.pass(left, take as u64);
    }

    /// So many bytes of the data segment have passed.
    fn pass(&mut self, left: u64, count: u64) {
        let left = left.saturating_sub(count);
        let len = self.pdu.as_ref().map_or(0, |pdu| pdu.header.data_len());
        let padding = padded(len).saturating_sub(len.into());
        self.stage = match (left, padding, self.digests.1) {
            (0, 0, Some(false)) => Stage::Header,
            (0, padding, _) => Stage::Tail(usize::try_from(padding).unwrap_or(0)),
            (left, ..) => Stage::Data(left),
        };
    }

    /// Padding and digest; true once the PDU has ended.
    fn end(&mut self, input: &mut &[u8], padding: usize) -> bool {
        let wanted = match self.digests.1 {
            Some(false) => padding,
            Some(true) => padding.saturating_add(DIGEST_LEN),
            None => {
                // As with the header: a segment that ends here has none.
                let there = self.tail.len().saturating_add(input.len());
                if there < padding.saturating_add(DIGEST_LEN) {
                    padding
                } else {
                    padding.saturating_add(DIGEST_LEN)
                }
            }
        };
        let take = wanted.saturating_sub(self.tail.len()).min(input.len());
        let (bytes, rest) = input.split_at_checked(take).unwrap_or((input, &[]));
        let before = *input;
        self.tail.extend_from_slice(bytes);
        *input = rest;
        if self.tail.len() < wanted {
            return false;
        }
        if wanted > padding {
            let (fill, digest) = self.tail.split_at_checked(padding).unwrap_or_default();
            self.crc.update(fill);
            let [a, b, c, d, ..] = self.crc.finalize().to_le_bytes();
            let fits = digest == [a, b, c, d];
            let whole = self.pdu.as_ref().is_some_and(|pdu| pdu.missing == 0);
            let check = match self.digests.1 {
                None if !fits => {
                    // It was the next header.
                    let back = take.saturating_sub(DIGEST_LEN);
                    *input = before.get(back..).unwrap_or_default();
                    if whole {
                        self.digests.1 = Some(false);
                    }
                    Check::None
                }
                _ if !whole => Check::None,
                _ if fits => {
                    self.digests.1 = Some(true);
                    Check::Good
                }
                _ => Check::Bad,
            };
            if let Some(pdu) = &mut self.pdu {
                pdu.data_digest = check;
            }
        }
        self.tail.clear();
        self.stage = Stage::Header;
        true
    }
}

/// Length of a data segment with its padding.
const fn padded(len: u32) -> u64 {
    (len as u64).next_multiple_of(4)
}

/// How much of a data segment says something.
fn kept(header: &Header) -> usize {
    match header.opcode() {
        Some(
            Opcode::LoginRequest
            | Opcode::LoginResponse
            | Opcode::TextRequest
            | Opcode::TextResponse,
        ) => limits::TEXT_BYTES_MAX,
        Some(Opcode::ScsiResponse | Opcode::AsyncMessage | Opcode::Reject) => {
            limits::SHORT_DATA_BYTES
        }
        Some(Opcode::ScsiCommand | Opcode::DataOut) => limits::LIST_BYTES,
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use iscsi::frame::{Digests, send};
    use iscsi::pdu::{DataIn, FINAL, NopIn, STATUS, ScsiResponse};
    use proptest::prelude::*;

    use super::*;

    struct Wire(Vec<u8>);

    impl iscsi::Output for Wire {
        type Payload = Vec<u8>;
        fn bytes(&mut self, bytes: &[u8]) {
            self.0.extend_from_slice(bytes);
        }
        fn payload(&mut self, payload: Vec<u8>, range: std::ops::Range<usize>) {
            self.0.extend_from_slice(&payload[range]);
        }
    }

    /// Data of all lengths, a response with sense data, a ping.
    fn stream(digests: Digests) -> (Vec<u8>, Vec<usize>) {
        let mut wire = Wire(Vec::new());
        let mut starts = Vec::new();
        for (itt, len) in (1_u32..).zip([512_usize, 513, 4095, 1]) {
            starts.push(wire.0.len());
            let data: Vec<u8> = (0..len)
                .map(|i| u8::try_from(i % 255).unwrap() | 0x80)
                .collect();
            let header = DataIn {
                flags: FINAL | STATUS,
                itt,
                ..Default::default()
            };
            send(header.encode(), &data, digests, &mut wire);
        }
        starts.push(wire.0.len());
        let response = ScsiResponse {
            flags: FINAL,
            status: 2,
            itt: 9,
            ..Default::default()
        };
        send(response.encode(), &[0; 20], digests, &mut wire);
        starts.push(wire.0.len());
        let ping = NopIn {
            flags: FINAL,
            itt: 0xffff_ffff,
            ttt: 1,
            ..Default::default()
        };
        send(ping.encode(), &[], digests, &mut wire);
        (wire.0, starts)
    }

    const ALL: [Digests; 4] = [
        Digests {
            header: false,
            data: false,
        },
        Digests {
            header: true,
            data: false,
        },
        Digests {
            header: false,
            data: true,
        },
        Digests {
            header: true,
            data: true,
        },
    ];

    struct Seen {
        pdus: Vec<Pdu>,
        skipped: Vec<u64>,
    }

    fn run(cutter: &mut Cutter, deliveries: &[Delivery<'_>]) -> Seen {
        let mut seen = Seen {
            pdus: Vec::new(),
            skipped: Vec::new(),
        };
        for delivery in deliveries {
            cutter.take(*delivery, &mut |_, cut| match cut {
                Cut::Pdu(pdu) => seen.pdus.push(pdu),
                Cut::Found { skipped } => seen.skipped.push(skipped),
            });
        }
        seen
    }

    fn known(digests: Digests) -> Cutter {
        let mut cutter = Cutter::new(Direction::ToInitiator);
        cutter.begin();
        cutter.configure(digests.header, digests.data);
        cutter
    }

    fn itts(pdus: &[Pdu]) -> Vec<u32> {
        pdus.iter().map(|pdu| pdu.header.itt()).collect()
    }

    const ITTS: [u32; 6] = [1, 2, 3, 4, 9, 0xffff_ffff];

    #[test]
    fn a_stream_that_is_known_in_pieces_of_any_size() {
        for digests in ALL {
            let (stream, _) = stream(digests);
            for size in [1, 3, 48, 1000, stream.len()] {
                let pieces: Vec<_> = stream.chunks(size).map(Delivery::Bytes).collect();
                let seen = run(&mut known(digests), &pieces);
                assert_eq!(itts(&seen.pdus), ITTS, "{digests:?} {size}");
                let bad = |check| check == Check::Bad;
                assert!(
                    !seen
                        .pdus
                        .iter()
                        .any(|pdu| bad(pdu.data_digest) || bad(pdu.header_digest))
                );
                let good = seen.pdus[2].data_digest == Check::Good;
                assert_eq!(good, digests.data);
            }
        }
    }

    #[test]
    fn the_middle_of_a_stream_is_joined_and_digests_are_guessed() {
        for digests in ALL {
            let (stream, starts) = stream(digests);
            let bytes = &stream[200..];
            let pieces = [Delivery::Bytes(bytes)];
            let seen = run(&mut Cutter::new(Direction::ToInitiator), &pieces);
            assert_eq!(itts(&seen.pdus), ITTS[1..], "{digests:?}");
            assert_eq!(seen.skipped, [starts[1] as u64 - 200], "{digests:?}");
            assert_eq!(
                seen.pdus[1].data_digest == Check::Good,
                digests.data,
                "{digests:?}"
            );
            assert_eq!(seen.pdus[1].header_digest == Check::Good, digests.header);
        }
    }

    #[test]
    fn holes_in_data_are_passed_over_and_others_are_searched_behind() {
        for digests in ALL {
            let (stream, starts) = stream(digests);
            let (from, to) = (starts[2] + 100, starts[2] + 3000);
            let hole = Delivery::Gap((to - from) as u64);
            let pieces = [
                Delivery::Bytes(&stream[..from]),
                hole,
                Delivery::Bytes(&stream[to..]),
            ];
            let seen = run(&mut known(digests), &pieces);
            assert_eq!(itts(&seen.pdus), ITTS, "{digests:?}");
            assert_eq!(seen.pdus[2].missing, 2900);
            assert_eq!(seen.pdus[2].data_digest, Check::None);
            assert!(seen.skipped.is_empty());

            let to = starts[3] + 10;
            let hole = Delivery::Gap((to - from) as u64);
            let pieces = [
                Delivery::Bytes(&stream[..from]),
                hole,
                Delivery::Bytes(&stream[to..]),
            ];
            let seen = run(&mut known(digests), &pieces);
            assert_eq!(itts(&seen.pdus)[..2], ITTS[..2], "{digests:?}");
            assert_eq!(
                itts(&seen.pdus)[seen.pdus.len() - 2..],
                ITTS[4..],
                "{digests:?}"
            );
            assert_eq!(seen.skipped.len(), 1);
        }
    }

    #[test]
    fn broken_digests_are_noticed() {
        let digests = ALL[3];
        let (mut stream, starts) = stream(digests);
        stream[starts[1] + 100] ^= 1;
        stream[starts[4] + 40] ^= 1;
        let seen = run(&mut known(digests), &[Delivery::Bytes(&stream)]);
        assert_eq!(itts(&seen.pdus), ITTS);
        assert_eq!(seen.pdus[1].data_digest, Check::Bad);
        assert_eq!(seen.pdus[4].header_digest, Check::Bad);
    }

    proptest! {
        /// Nothing panics, nothing goes on for ever, memory is bounded.
        #[test]
        fn anything_may_come(
            pieces in proptest::collection::vec(
                (proptest::collection::vec(any::<u8>(), 0..200), 0_u64..300), 0..40,
            ),
            known in any::<bool>(),
        ) {
            let mut cutter = Cutter::new(Direction::ToTarget);
            if known {
                cutter.begin();
            }
            for (bytes, gap) in &pieces {
                run(&mut cutter, &[Delivery::Bytes(bytes), Delivery::Gap(*gap)]);
                prop_assert!(cutter.bytes.len() <= 2 * limits::SEARCH_BYTES_MAX);
            }
        }
    }
}
