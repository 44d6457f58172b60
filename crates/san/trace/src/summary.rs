//! What was seen in all.

use std::collections::BTreeMap;

use hdrhistogram::Histogram;
use serde::Serialize;

use crate::reassembly::Counts;

/// One SCSI command.
#[derive(Clone, Debug, Default, Serialize)]
pub struct CommandSummary {
    /// Requests seen.
    pub requests: u64,
    /// Answers seen to them.
    pub answers: u64,
    /// Answers with another status than GOOD (or CONDITION MET).
    pub errors: u64,
    /// Bytes that the requests said they move.
    pub bytes: u64,
    /// Median of the time from request to answer, in microseconds.
    pub p50_us: u64,
    /// 99 % are not above.
    pub p99_us: u64,
    /// The longest.
    pub max_us: u64,
    #[serde(skip)]
    latencies: Option<Histogram<u64>>,
}

impl CommandSummary {
    pub(crate) fn answered(&mut self, micros: u64, is_error: bool) {
        self.answers = self.answers.saturating_add(1);
        self.errors = self.errors.saturating_add(u64::from(is_error));
        if self.latencies.is_none() {
            self.latencies = Histogram::new_with_bounds(1, 3_600_000_000, 2).ok();
        }
        if let Some(latencies) = &mut self.latencies {
            latencies.saturating_record(micros.max(1));
        }
    }

    fn conclude(&mut self) {
        if let Some(latencies) = self.latencies.take() {
            self.p50_us = latencies.value_at_quantile(0.5);
            self.p99_us = latencies.value_at_quantile(0.99);
            self.max_us = latencies.max();
        }
    }
}

/// Everything that was seen.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Summary {
    /// Packets of the capture.
    pub packets: u64,
    /// Of them, TCP segments of iSCSI connections.
    pub segments: u64,
    /// Pieces of IP packets, which are not put together.
    pub fragments: u64,
    /// Packets of a link type that is not known.
    pub unknown_link: u64,
    /// Packets of which the capture has only the first part.
    pub cut_short: u64,
    /// Packets that the kernel or this program could not keep up with (live).
    pub dropped: u64,
    /// Connections.
    pub connections: u64,
    /// PDUs by name.
    pub pdus: BTreeMap<&'static str, u64>,
    /// SCSI commands by name.
    pub commands: BTreeMap<&'static str, CommandSummary>,
    /// Statuses by name.
    pub statuses: BTreeMap<&'static str, u64>,
    /// Requests without an answer when their connection or the capture ended.
    pub unanswered: u64,
    /// TCP segments that repeat what was there.
    pub retransmissions: u64,
    /// TCP segments that came early.
    pub out_of_order: u64,
    /// Holes in the capture.
    pub gaps: u64,
    /// Bytes in them.
    pub missing_bytes: u64,
    /// TCP segments with numbers that fit to nothing.
    pub strange: u64,
    /// Header digests that do not match.
    pub header_digest_errors: u64,
    /// Data digests that do not match.
    pub data_digest_errors: u64,
    /// Times that the beginning of a PDU had to be searched.
    pub searches: u64,
}

impl Summary {
    pub(crate) fn add(&mut self, counts: Counts) {
        self.retransmissions = self.retransmissions.saturating_add(counts.retransmissions);
        self.out_of_order = self.out_of_order.saturating_add(counts.out_of_order);
        self.gaps = self.gaps.saturating_add(counts.gaps);
        self.missing_bytes = self.missing_bytes.saturating_add(counts.missing_bytes);
        self.strange = self.strange.saturating_add(counts.strange);
    }

    pub(crate) fn conclude(&mut self) {
        self.commands
            .values_mut()
            .for_each(CommandSummary::conclude);
    }
}

pub(crate) fn count(map: &mut BTreeMap<&'static str, u64>, name: &'static str) {
    let count = map.entry(name).or_default();
    *count = count.saturating_add(1);
}
