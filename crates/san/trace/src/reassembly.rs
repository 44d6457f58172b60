//! One direction of a TCP connection, put in order.
//!
//! The capture may have begun late, lost packets, and has retransmissions, overlaps and packets in
//! any order. What is missing is given up once the other side has acknowledged it (it was there,
//! only not captured), or when too much waits behind it.

use std::collections::BTreeMap;

use crate::limits;

/// What comes out, in order.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Delivery<'a> {
    Bytes(&'a [u8]),
    /// So many bytes are not in the capture.
    Gap(u64),
}

/// A stretch that came too early.
#[derive(Debug)]
struct Piece {
    bytes: Vec<u8>,
    missing: usize,
}

impl Piece {
    fn len(&self) -> u64 {
        length(&self.bytes, self.missing)
    }
}

/// What was noticed.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Counts {
    pub(crate) retransmissions: u64,
    pub(crate) out_of_order: u64,
    pub(crate) gaps: u64,
    pub(crate) missing_bytes: u64,
    pub(crate) strange: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Half {
    /// Number of the next byte, counted on beyond 32 bits; none before the first segment.
    next: Option<u64>,
    waiting: BTreeMap<u64, Piece>,
    waiting_bytes: usize,
    /// Acknowledgements of what is missing, since something came out last.
    doubts: usize,
    pub(crate) counts: Counts,
}

fn length(bytes: &[u8], missing: usize) -> u64 {
    (bytes.len() as u64).saturating_add(missing as u64)
}

/// The number near `near` that ends in `seq`.
fn unwrapped(near: u64, seq: u32) -> u64 {
    let [.., a, b, c, d] = near.to_be_bytes();
    let ahead = seq
        .wrapping_sub(u32::from_be_bytes([a, b, c, d]))
        .cast_signed();
    near.saturating_add_signed(ahead.into())
}

impl Half {
    /// Bytes kept.
    pub(crate) const fn waiting_bytes(&self) -> usize {
        self.waiting_bytes
    }

    /// The first segment, or one of a new connection.
    pub(crate) fn begin(&mut self, seq: u32) {
        // Far from zero, so that older numbers exist.
        self.next = Some((1 << 32 | u64::from(seq)).saturating_add(1));
        self.waiting.clear();
        self.waiting_bytes = 0;
    }

    /// Whether any segment was seen.
    pub(crate) const fn has_begun(&self) -> bool {
        self.next.is_some()
    }

    /// Takes a segment.
    pub(crate) fn push(
        &mut self,
        seq: u32,
        payload: &[u8],
        missing: usize,
        sink: &mut dyn FnMut(Delivery<'_>),
    ) {
        let len = length(payload, missing);
        if len == 0 {
            return;
        }
        let next = *self.next.get_or_insert_with(|| 1 << 32 | u64::from(seq));
        let at = unwrapped(next, seq);
        let end = at.saturating_add(len);
        if end <= next {
            // A keep-alive repeats one byte, and that is its purpose.
            if !(len == 1 && end == next) {
                self.counts.retransmissions = self.counts.retransmissions.saturating_add(1);
            }
            return;
        }
        if at > next {
            if at.saturating_sub(next) > limits::AHEAD_MAX {
                self.counts.strange = self.counts.strange.saturating_add(1);
                return;
            }
            self.keep(at, payload, missing);
            let full = self.waiting_bytes > limits::WAITING_BYTES_MAX
                || self.waiting.len() > limits::WAITING_PACKETS_MAX;
            if full {
                self.give_up(sink);
            }
            return;
        }
        if at < next {
            self.counts.retransmissions = self.counts.retransmissions.saturating_add(1);
        }
        self.deliver(next.saturating_sub(at), payload, missing, sink);
        self.drain(sink);
    }

    fn keep(&mut self, at: u64, payload: &[u8], missing: usize) {
        self.counts.out_of_order = self.counts.out_of_order.saturating_add(1);
        let known = self.waiting.get(&at).map_or(0, Piece::len);
        if known >= length(payload, missing) {
            return;
        }
        let piece = Piece {
            bytes: payload.to_vec(),
            missing,
        };
        self.waiting_bytes = self.waiting_bytes.saturating_add(piece.bytes.len());
        if let Some(old) = self.waiting.insert(at, piece) {
            self.waiting_bytes = self.waiting_bytes.saturating_sub(old.bytes.len());
        }
    }

    /// Delivers all but the first `skip` bytes, which are old.
    fn deliver(
        &mut self,
        skip: u64,
        payload: &[u8],
        missing: usize,
        sink: &mut dyn FnMut(Delivery<'_>),
    ) {
        let skip_bytes = usize::try_from(skip)
            .unwrap_or(usize::MAX)
            .min(payload.len());
        let bytes = payload.get(skip_bytes..).unwrap_or_default();
        let rest = skip.saturating_sub(skip_bytes as u64);
        let gap = (missing as u64).saturating_sub(rest);
        if !bytes.is_empty() {
            sink(Delivery::Bytes(bytes));
        }
        if gap > 0 {
            self.counts.gaps = self.counts.gaps.saturating_add(1);
            self.counts.missing_bytes = self.counts.missing_bytes.saturating_add(gap);
            sink(Delivery::Gap(gap));
        }
        let len = (bytes.len() as u64).saturating_add(gap);
        self.next = self.next.map(|next| next.saturating_add(len));
        self.doubts = 0;
    }

    /// Delivers what has become the next.
    fn drain(&mut self, sink: &mut dyn FnMut(Delivery<'_>)) {
        while let (Some(next), Some(entry)) = (self.next, self.waiting.first_entry()) {
            let at = *entry.key();
            if at > next {
                return;
            }
            let piece = entry.remove();
            self.waiting_bytes = self.waiting_bytes.saturating_sub(piece.bytes.len());
            if at.saturating_add(piece.len()) > next {
                let skip = next.saturating_sub(at);
                self.deliver(skip, &piece.bytes, piece.missing, sink);
            }
        }
    }

    /// Gives up what is missing before the first stretch that waits.
    pub(crate) fn give_up(&mut self, sink: &mut dyn FnMut(Delivery<'_>)) {
        let (Some(next), Some((first, _))) = (self.next, self.waiting.first_key_value()) else {
            return;
        };
        let first = *first;
        let gap = first.saturating_sub(next);
        if gap > 0 {
            self.counts.gaps = self.counts.gaps.saturating_add(1);
            self.counts.missing_bytes = self.counts.missing_bytes.saturating_add(gap);
            sink(Delivery::Gap(gap));
        }
        self.next = Some(first);
        self.drain(sink);
    }

    /// The other side has everything before `ack`: what is missing there was only not captured.
    /// A capture may have it a little later than its acknowledgement, so the first ones are let
    /// pass.
    pub(crate) fn acknowledged(&mut self, ack: u32, sink: &mut dyn FnMut(Delivery<'_>)) {
        while let (Some(next), Some((first, _))) = (self.next, self.waiting.first_key_value()) {
            if unwrapped(next, ack) < *first {
                return;
            }
            if self.doubts < limits::DOUBTS_MAX {
                self.doubts = self.doubts.saturating_add(1);
                return;
            }
            self.give_up(sink);
        }
    }

    /// Nothing more comes.
    pub(crate) fn finish(&mut self, sink: &mut dyn FnMut(Delivery<'_>)) {
        while !self.waiting.is_empty() {
            self.give_up(sink);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn taken(out: &mut Vec<u8>, gaps: &mut Vec<u64>, delivery: Delivery<'_>) {
        match delivery {
            Delivery::Bytes(bytes) => out.extend_from_slice(bytes),
            Delivery::Gap(gap) => {
                gaps.push(gap);
                out.extend(std::iter::repeat_n(0xee, usize::try_from(gap).unwrap()));
            }
        }
    }

    struct Run {
        half: Half,
        out: Vec<u8>,
        gaps: Vec<u64>,
    }

    impl Run {
        fn new(seq: u32) -> Self {
            let mut half = Half::default();
            half.begin(seq);
            Self {
                half,
                out: Vec::new(),
                gaps: Vec::new(),
            }
        }

        fn push(&mut self, seq: u32, bytes: &[u8]) {
            let (out, gaps) = (&mut self.out, &mut self.gaps);
            self.half.push(seq, bytes, 0, &mut |d| taken(out, gaps, d));
        }

        fn acknowledged(&mut self, ack: u32) {
            let (out, gaps) = (&mut self.out, &mut self.gaps);
            self.half.acknowledged(ack, &mut |d| taken(out, gaps, d));
        }
    }

    #[test]
    fn order_retransmissions_and_overlaps() {
        let mut run = Run::new(99);
        run.push(103, b"def");
        run.push(100, b"ab");
        run.push(100, b"abc");
        run.push(100, b"abc");
        run.push(104, b"efgh");
        run.push(107, b"h");
        assert_eq!(run.out, b"abcdefgh");
        assert_eq!(run.gaps, Vec::<u64>::new());
        let counts = run.half.counts;
        assert_eq!((counts.out_of_order, counts.retransmissions), (1, 3));
    }

    #[test]
    fn numbers_wrap() {
        let mut run = Run::new(u32::MAX - 2);
        run.push(u32::MAX - 1, b"ab");
        run.push(0, b"cd");
        run.push(2, b"e");
        assert_eq!(run.out, b"abcde");
    }

    #[test]
    fn what_was_acknowledged_but_not_captured_is_a_gap() {
        let mut run = Run::new(99);
        run.push(110, b"xy");
        run.acknowledged(105);
        assert_eq!(run.out, b"");
        for _ in 0..=limits::DOUBTS_MAX {
            assert_eq!(run.out, b"");
            run.acknowledged(112);
        }
        assert_eq!(run.gaps, [10]);
        assert_eq!(run.out[10..], *b"xy");
    }

    #[test]
    fn too_much_behind_a_gap_gives_it_up_and_memory_is_bounded() {
        let mut run = Run::new(99);
        let piece = vec![1; 60_000];
        for number in 0..60 {
            run.push(200 + number * 60_000, &piece);
            assert!(run.half.waiting_bytes() <= limits::WAITING_BYTES_MAX);
        }
        assert_eq!(run.gaps, [100]);
        run.push(1_u32 << 31, b"far away");
        assert_eq!(run.half.counts.strange, 1);
    }

    #[test]
    fn packets_cut_off_by_the_capture_leave_gaps_of_their_own() {
        let mut half = Half::default();
        half.begin(99);
        let (mut out, mut gaps) = (Vec::new(), Vec::new());
        let mut sink = |d: Delivery<'_>| taken(&mut out, &mut gaps, d);
        half.push(100, b"ab", 8, &mut sink);
        half.push(110, b"cd", 0, &mut sink);
        assert_eq!(gaps, [8]);
        assert_eq!(out[10..], *b"cd");
    }

    proptest! {
        /// Whatever the order and the repetitions, the stream comes out as it was.
        #[test]
        fn any_order_gives_the_stream(
            cuts in proptest::collection::vec((0_u32..500, 1_u32..60), 0..80),
            start in any::<u32>(),
        ) {
            let stream: Vec<u8> = (0..500_u32).map(|i| u8::try_from(i % 251).unwrap()).collect();
            let mut run = Run::new(start.wrapping_sub(1));
            let mut send = |from: u32, len: u32| {
                let end = (from + len).min(500);
                let bytes = &stream[from as usize..end as usize];
                run.push(start.wrapping_add(from), bytes);
            };
            for (from, len) in cuts {
                send(from, len);
            }
            for from in (0..500).step_by(50).rev() {
                send(from, 50);
            }
            prop_assert_eq!(run.out, stream);
        }
    }
}
