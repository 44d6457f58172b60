//! The numbered unit attentions of a shared LUN. Each session keeps the number that it has read up to, so it gets
//! every attention once, whichever gateway owns the LUN by then.

use scsi::change::Selector;
use scsi::{Attention, Nexus};
use serde::{Deserialize, Serialize};

use crate::limits::ATTENTIONS_KEPT;

/// The most recent unit attentions.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Log {
    /// How many older ones were dropped.
    dropped: u64,
    entries: Vec<(Selector, Attention)>,
}

impl Log {
    /// The number of the newest attention.
    #[must_use]
    pub const fn end(&self) -> u64 {
        self.dropped + self.entries.len() as u64
    }

    /// The attentions for a nexus after number `seen`. If some were dropped, a power-on stands for them.
    #[must_use]
    pub fn after(&self, seen: u64, nexus: &Nexus) -> Vec<(u64, Attention)> {
        if seen == self.end() {
            return Vec::new();
        }
        let missed = (seen < self.dropped).then_some((self.dropped, Attention::PowerOn));
        let numbered = (self.dropped + 1..).zip(&self.entries);
        let new =
            numbered.filter(|(number, (selector, _))| *number > seen && selector.matches(nexus));
        missed
            .into_iter()
            .chain(new.map(|(number, (_, attention))| (number, *attention)))
            .collect()
    }

    pub(crate) fn with(&self, new: Vec<(Selector, Attention)>) -> Self {
        let dropped = self
            .entries
            .len()
            .saturating_sub(ATTENTIONS_KEPT.saturating_sub(new.len()));
        let entries = self.entries[dropped..].iter().cloned().chain(new).collect();
        Self {
            dropped: self.dropped + dropped as u64,
            entries,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_gets_its_own_attentions_and_a_power_on_for_dropped_ones() {
        let (own, other) = (Nexus::whole("own"), Nexus::whole("other"));
        let log = Log::default().with(vec![(Selector::All, Attention::ModeChanged)]);
        assert_eq!(log.after(0, &own), [(1, Attention::ModeChanged)]);
        let log = log.with(vec![
            (Selector::Nexus(other.clone()), Attention::UnitReset);
            ATTENTIONS_KEPT + 1
        ]);
        assert_eq!(log.after(0, &own), [(1, Attention::PowerOn)]);
        assert_eq!(log.after(1, &own), []);
        assert_eq!(log.after(1, &other).len(), ATTENTIONS_KEPT + 1);
    }
}
