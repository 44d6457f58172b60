//! State that a single host keeps only in memory, and that a shared LUN must carry to its next owner.

use std::collections::BTreeSet;
use std::sync::Arc;

use scsi::{Medium, Nexus, Unit, mode, reservation};
use serde::{Deserialize, Serialize};

use crate::attentions::Log;

/// All reservations, the current mode pages, the size, and the unit attentions.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Live {
    reservations: reservation::Saved,
    aptpl: bool,
    legacy: Option<Nexus>,
    prevented: Arc<BTreeSet<Nexus>>,
    mode: mode::Saved,
    ejected: bool,
    pub(crate) bytes: u64,
    pub(crate) attentions: Arc<Log>,
}

impl Live {
    pub(crate) fn of(unit: &Unit, attentions: Arc<Log>) -> Self {
        let mode::State {
            write_protect,
            descriptor_sense,
            write_through,
            saved: _,
        } = unit.mode;
        Self {
            reservations: unit.reservations.export(),
            aptpl: unit.reservations.aptpl(),
            legacy: unit.legacy.clone(),
            prevented: Arc::clone(&unit.prevented),
            mode: mode::Saved {
                write_protect,
                descriptor_sense,
                write_through,
            },
            ejected: unit.medium == Medium::Ejected,
            bytes: unit.blocks * u64::from(unit.block_size),
            attentions,
        }
    }

    pub(crate) fn restore(self, unit: &mut Unit) {
        unit.reservations = Arc::new(reservation::State::import(self.reservations, self.aptpl));
        (unit.legacy, unit.prevented) = (self.legacy, self.prevented);
        unit.mode = mode::State {
            saved: unit.mode.saved,
            ..mode::State::restore(self.mode)
        };
        if self.ejected {
            unit.medium = Medium::Ejected;
        }
    }
}
