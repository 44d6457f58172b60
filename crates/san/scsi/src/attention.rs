//! Unit attentions and deferred errors: what a nexus must be told before its next command runs.

use std::sync::Arc;

use crate::copy::Results;
use crate::limits;
use crate::sense::{Code, Key, Sense};

/// A unit attention condition. Order is precedence: what comes first is reported first.
#[derive(
    Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd, serde::Deserialize, serde::Serialize,
)]
#[repr(u8)]
pub enum Attention {
    /// 29/00 POWER ON, RESET, OR BUS DEVICE RESET OCCURRED
    PowerOn = 0,
    /// 29/02 SCSI BUS RESET OCCURRED: a target reset
    TargetReset = 1,
    /// 29/03 BUS DEVICE RESET FUNCTION OCCURRED: a logical unit reset
    UnitReset = 2,
    /// 29/07 I_T NEXUS LOSS OCCURRED
    NexusLoss = 3,
    /// 28/00 NOT READY TO READY CHANGE, MEDIUM MAY HAVE CHANGED
    MediumChanged = 4,
    /// 2A/03 RESERVATIONS PREEMPTED
    ReservationsPreempted = 5,
    /// 2A/05 REGISTRATIONS PREEMPTED
    RegistrationsPreempted = 6,
    /// 2A/04 RESERVATIONS RELEASED
    ReservationsReleased = 7,
    /// 2A/09 CAPACITY DATA HAS CHANGED
    CapacityChanged = 8,
    /// 2A/01 MODE PARAMETERS CHANGED
    ModeChanged = 9,
    /// 3F/03 INQUIRY DATA HAS CHANGED
    InquiryChanged = 10,
    /// 3F/0E REPORTED LUNS DATA HAS CHANGED
    LunsChanged = 11,
    /// 2F/00 COMMANDS CLEARED BY ANOTHER INITIATOR
    CommandsCleared = 12,
    /// 38/07 THIN PROVISIONING SOFT THRESHOLD REACHED
    ThinThreshold = 13,
    /// 47/7F SOME COMMANDS CLEARED BY ISCSI PROTOCOL EVENT: a connection of the session has gone with its commands
    ConnectionCleared = 14,
    /// 2A/06 ASYMMETRIC ACCESS STATE CHANGED
    AccessChanged = 15,
    /// 2A/02 LOG PARAMETERS CHANGED
    LogChanged = 16,
}

impl Attention {
    const ALL: [Self; 17] = [
        Self::PowerOn,
        Self::TargetReset,
        Self::UnitReset,
        Self::NexusLoss,
        Self::MediumChanged,
        Self::ReservationsPreempted,
        Self::RegistrationsPreempted,
        Self::ReservationsReleased,
        Self::CapacityChanged,
        Self::ModeChanged,
        Self::InquiryChanged,
        Self::LunsChanged,
        Self::CommandsCleared,
        Self::ThinThreshold,
        Self::ConnectionCleared,
        Self::AccessChanged,
        Self::LogChanged,
    ];

    /// Additional sense code and qualifier.
    pub const fn code(self) -> Code {
        Code(match self {
            Self::PowerOn => 0x2900,
            Self::TargetReset => 0x2902,
            Self::UnitReset => 0x2903,
            Self::NexusLoss => 0x2907,
            Self::MediumChanged => 0x2800,
            Self::ReservationsPreempted => 0x2a03,
            Self::RegistrationsPreempted => 0x2a05,
            Self::ReservationsReleased => 0x2a04,
            Self::CapacityChanged => 0x2a09,
            Self::ModeChanged => 0x2a01,
            Self::InquiryChanged => 0x3f03,
            Self::LunsChanged => 0x3f0e,
            Self::CommandsCleared => 0x2f00,
            Self::ThinThreshold => 0x3807,
            Self::ConnectionCleared => 0x477f,
            Self::AccessChanged => 0x2a06,
            Self::LogChanged => 0x2a02,
        })
    }

    /// UNIT ATTENTION with this code.
    pub const fn sense(self) -> Sense {
        Sense::new(Key::UnitAttention, self.code())
    }

    const fn mask(self) -> u32 {
        1 << (self as u8)
    }
}

/// Per nexus and logical unit, kept by the session: unit attentions and deferred errors, and what the
/// nexus has seen of the medium. A set of at most one of each attention, so it cannot grow.
#[derive(Debug, Default)]
pub struct NexusState {
    pending: u32,
    deferred: Vec<Sense>,
    /// Acknowledged writes may be lost, and no flush has failed for that yet.
    pub(crate) lost_writes: bool,
    /// Value of [`crate::Unit::medium_changes`] that this nexus has been told of.
    pub(crate) medium_seen: u32,
    /// It has written to the echo buffer.
    pub(crate) echoes: bool,
    /// Copies that this nexus had the unit make; from the first one on.
    copies: Option<Arc<Results>>,
}

impl NexusState {
    /// Of a nexus that appears: POWER ON, RESET, OR BUS DEVICE RESET OCCURRED is pending.
    pub fn new() -> Self {
        let mut state = Self::default();
        state.establish(Attention::PowerOn);
        state
    }

    /// Makes an attention pending; equal ones coalesce. A power-on or reset takes the place of the
    /// resets and losses that rank below it, for it tells more.
    pub fn establish(&mut self, attention: Attention) {
        if attention <= Attention::NexusLoss {
            if let Some(copies) = &self.copies {
                copies.forget();
            }
            let resets = Attention::NexusLoss.mask().wrapping_shl(1).wrapping_sub(1);
            let above = attention.mask().wrapping_sub(1);
            if self.pending & above != 0 {
                return;
            }
            self.pending &= !resets;
        }
        self.pending |= attention.mask();
    }

    /// Adds a deferred error (response code 71h); at most [`limits::DEFERRED_ERRORS`] are kept.
    pub fn establish_deferred(&mut self, mut sense: Sense) {
        sense.deferred = true;
        if self.deferred.len() < limits::DEFERRED_ERRORS && !self.deferred.contains(&sense) {
            self.deferred.push(sense);
        }
    }

    /// Reports that acknowledged writes may be lost: by a deferred error, and by failing the next SYNCHRONIZE CACHE.
    ///
    /// Linux retries a command that gets a deferred error or MEDIUM ERROR 0C/00, and tells no program. It does not
    /// retry HARDWARE ERROR (`scsi_check_sense`), so the flush fails with that key.
    pub fn establish_lost_writes(&mut self) {
        self.establish_deferred(Sense::new(Key::MediumError, Code::WRITE_ERROR));
        self.lost_writes = true;
    }

    /// Cancels [`Self::establish_lost_writes`], because the initiator has received the report on another path.
    pub fn cancel_lost_writes(&mut self) {
        self.deferred
            .retain(|sense| sense.code != Code::WRITE_ERROR);
        self.lost_writes = false;
    }

    /// Whether the next SYNCHRONIZE CACHE fails because of [`Self::establish_lost_writes`].
    pub const fn has_lost_writes(&self) -> bool {
        self.lost_writes
    }

    /// Whether anything waits to be reported.
    pub fn is_quiet(&self) -> bool {
        self.pending == 0 && self.deferred.is_empty()
    }

    /// The attentions pending, first to be reported first.
    pub fn pending(&self) -> impl Iterator<Item = Attention> + use<> {
        let pending = self.pending;
        Attention::ALL
            .into_iter()
            .filter(move |a| pending & a.mask() != 0)
    }

    /// What QUERY ASYNCHRONOUS EVENT is told (SAM-5): sense key, ASC and ASCQ of the first thing to report, which goes
    /// on waiting. Above the key stands whether it is the only one (1) or not (2). `None`: nothing waits.
    pub fn first_waiting(&self) -> Option<[u8; 3]> {
        let attentions = self.pending().map(Attention::sense);
        let mut waiting = attentions.chain(self.deferred.iter().cloned());
        let first = waiting.next()?;
        let more = waiting.next().is_some();
        let depth = if more { 0x20 } else { 0x10 };
        let [asc, ascq] = first.code.0.to_be_bytes();
        Some([depth | first.key as u8, asc, ascq])
    }

    /// Takes the first thing to report: attentions by precedence, then deferred errors by age.
    pub(crate) fn take(&mut self) -> Option<Sense> {
        if self.is_quiet() {
            return None;
        }
        if let Some(attention) = self.pending().next() {
            self.clear(attention);
            return Some(attention.sense());
        }
        if self.deferred.is_empty() {
            return None;
        }
        Some(self.deferred.remove(0))
    }

    /// The copies that this nexus had the unit make.
    pub(crate) fn copies(&mut self) -> &Arc<Results> {
        self.copies.get_or_insert_with(Arc::default)
    }

    /// What keeps a copy on behalf of the nexus from the unit until the nexus has been told: it may mean another
    /// medium, or data that are lost.
    pub(crate) fn must_be_told(&self) -> Option<Sense> {
        let changed = self
            .pending()
            .find(|attention| *attention == Attention::MediumChanged);
        changed
            .map(Attention::sense)
            .or_else(|| self.deferred.first().cloned())
    }

    /// Takes one attention away unreported.
    pub(crate) fn clear(&mut self, attention: Attention) {
        self.pending &= !attention.mask();
    }
}
