//! Counters that many add to.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::status::Figures;

/// Where bytes came from and went to. Cheap to clone; what is counted here counts with its parent, too.
#[derive(Clone, Debug, Default)]
pub(crate) struct Counters(Arc<Counts>);

#[derive(Debug, Default)]
struct Counts {
    parent: Option<Counters>,
    counts: [AtomicU64; 10],
}

/// What is counted.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Of {
    Cache,
    Peers,
    HostedCache,
    Server,
    NotShared,
    Hashes,
    Given,
    Published,
    Spared,
    BadBlocks,
}

impl Counters {
    /// Counters of a part: the whole counts along.
    pub(crate) fn part(&self) -> Self {
        Self(Arc::new(Counts {
            parent: Some(self.clone()),
            ..Counts::default()
        }))
    }

    pub(crate) fn add(&self, of: Of, count: u64) {
        self.add_here(of, count);
        self.add_above(of, count);
    }

    /// Counts for this part, and not for the whole.
    pub(crate) fn add_here(&self, of: Of, count: u64) {
        if let Some(counter) = self.0.counts.get(of as usize) {
            counter.fetch_add(count, Ordering::Relaxed);
        }
    }

    /// Counts for the whole, and not for this part.
    pub(crate) fn add_above(&self, of: Of, count: u64) {
        if let Some(whole) = &self.0.parent {
            whole.add(of, count);
        }
    }

    pub(crate) fn read(&self) -> Figures {
        let count = |of: Of| {
            let counter = self.0.counts.get(of as usize);
            counter.map_or(0, |counter| counter.load(Ordering::Relaxed))
        };
        Figures {
            from_cache: count(Of::Cache),
            from_peers: count(Of::Peers),
            from_hosted_cache: count(Of::HostedCache),
            from_server: count(Of::Server),
            not_shared: count(Of::NotShared),
            hashes: count(Of::Hashes),
            given: count(Of::Given),
            published: count(Of::Published),
            spared: count(Of::Spared),
            bad_blocks: count(Of::BadBlocks),
            // The content server tells.
            hashed: 0,
        }
    }
}
