//! Persistent reservations: who is registered, who holds, and what that lets others do.
//!
//! [`State`] is immutable: [`State::apply`] makes another one. It follows SPC-4, section 5.13; where
//! targets differ, this one goes by the text (`requirements/reservations.toml` has it rule by rule):
//!
//! - PREEMPT that only removes registrations ignores SCOPE and TYPE, and removes the preemptor's own
//!   registration too when it has the key named. (Some targets check TYPE, some spare the preemptor.)
//! - PREEMPT of one's own reservation keeps one's own registration and takes the new type.
//! - PREEMPT of key zero takes a reservation from all registrants; it is an illegal request under the other
//!   types, and a conflict where nothing is reserved.
//! - PREEMPT AND ABORT ends the tasks of all who have the key named, the sender's other ones too where it
//!   names its own, and lets go of the medium for them. They are told REGISTRATIONS PREEMPTED, which says
//!   more than COMMANDS CLEARED BY ANOTHER INITIATOR.
//! - RELEASE by a registered nexus that does not hold is done, without effect.
//! - PRGENERATION survives a restart of the service together with an APTPL reservation: a restart is
//!   not a power cycle of the unit to those who watch the counter, and it must never go back.
//! - A TransportID without an ISID stands for the initiator's ports that are logged in to the target; with none
//!   it is refused, and so is a move to several. One with an ISID is taken for a port that is not there, too.
//! - REGISTER AND MOVE where nothing is reserved is an illegal request; by a nexus that does not hold,
//!   or under an all-registrants type, a conflict. The same initiator port through another target port is no
//!   one to move to.
//! - ALL_TG_PT with REGISTER also changes (or removes) what the same initiator port registered through
//!   other target ports, as long as it was with the same key; another key there is a conflict.
//!
//! # Who is who
//!
//! A registration belongs to an I_T nexus: initiator name, ISID and target port. Some hosts log in with another
//! ISID each time, and lose it. For these a unit can know initiators by name alone ([`State::by_initiator`]): all
//! sessions through one target port are one nexus then ([`crate::Unit::know_by_initiator`]).

mod access;
mod out;
mod report;
mod saved;
mod transport_id;

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

pub use access::Access;
pub use out::{Action, InitiatorPort, Out, Outcome, Refusal};
pub use saved::{Saved, SavedRegistration, SavedReservation};

pub(crate) use out::{parse, precheck};
pub(crate) use report::read;

use crate::nexus::Nexus;

/// The initiator port of the TransportID at a place of a list; `None` where it is of another form.
pub(crate) fn parse_transport_id(list: &[u8], at: usize) -> Option<InitiatorPort> {
    transport_id::parse(list, at).ok().map(|(port, _)| port)
}

/// A reservation key. Never 0 in a registration.
#[derive(Clone, Copy, Default, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(transparent)]
pub struct Key(pub u64);

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Whoever knows a key can preempt with it: it stays out of logs.
        f.write_str(if self.0 == 0 { "Key(0)" } else { "Key(..)" })
    }
}

impl Key {
    /// The key that means "none".
    pub const ZERO: Self = Self(0);
}

/// The six types of persistent reservation.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "kebab-case")]
#[repr(u8)]
pub enum Type {
    /// Only the holder writes; everybody reads.
    WriteExclusive = 1,
    /// Only the holder reads and writes.
    ExclusiveAccess = 3,
    /// Every registered nexus writes; everybody reads.
    WriteExclusiveRegistrantsOnly = 5,
    /// Every registered nexus reads and writes.
    ExclusiveAccessRegistrantsOnly = 6,
    /// As registrants only, and every registered nexus holds.
    WriteExclusiveAllRegistrants = 7,
    /// As registrants only, and every registered nexus holds.
    ExclusiveAccessAllRegistrants = 8,
}

impl Type {
    /// All six.
    pub const ALL: [Self; 6] = [
        Self::WriteExclusive,
        Self::ExclusiveAccess,
        Self::WriteExclusiveRegistrantsOnly,
        Self::ExclusiveAccessRegistrantsOnly,
        Self::WriteExclusiveAllRegistrants,
        Self::ExclusiveAccessAllRegistrants,
    ];

    /// From the TYPE field.
    pub const fn from_code(code: u8) -> Option<Self> {
        Some(match code {
            1 => Self::WriteExclusive,
            3 => Self::ExclusiveAccess,
            5 => Self::WriteExclusiveRegistrantsOnly,
            6 => Self::ExclusiveAccessRegistrantsOnly,
            7 => Self::WriteExclusiveAllRegistrants,
            8 => Self::ExclusiveAccessAllRegistrants,
            _ => return None,
        })
    }

    /// As the TYPE field says it.
    pub const fn code(self) -> u8 {
        self as u8
    }

    /// Every registered nexus holds.
    pub const fn all_registrants(self) -> bool {
        matches!(
            self,
            Self::WriteExclusiveAllRegistrants | Self::ExclusiveAccessAllRegistrants
        )
    }

    /// Being registered is enough for access.
    pub const fn registrants(self) -> bool {
        !matches!(self, Self::WriteExclusive | Self::ExclusiveAccess)
    }

    /// Reading is excluded too.
    pub const fn exclusive(self) -> bool {
        matches!(
            self,
            Self::ExclusiveAccess
                | Self::ExclusiveAccessRegistrantsOnly
                | Self::ExclusiveAccessAllRegistrants
        )
    }
}

/// A reservation in force.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Reservation {
    /// Its type.
    pub kind: Type,
    /// Who holds it; nobody in particular for the all-registrants types.
    pub holder: Option<Nexus>,
}

/// Registrations and reservation of one logical unit.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct State {
    generation: u32,
    aptpl: bool,
    by_initiator: bool,
    registrations: BTreeMap<Nexus, Key>,
    reservation: Option<Reservation>,
}

impl State {
    /// PRGENERATION.
    pub const fn generation(&self) -> u32 {
        self.generation
    }

    /// Persists through power loss.
    pub const fn aptpl(&self) -> bool {
        self.aptpl
    }

    /// Registrations are those of initiators, whatever their ISIDs.
    pub const fn by_initiator(&self) -> bool {
        self.by_initiator
    }

    /// The same in the other way of knowing nexuses. Only where nobody is registered.
    #[must_use]
    pub(crate) fn anew(&self, by_initiator: bool) -> Self {
        Self {
            by_initiator,
            ..self.clone()
        }
    }

    /// The same, known by initiator. `None`: one of them has registered several keys through one port, and it is not
    /// said which would be its own.
    pub(crate) fn without_isids(&self) -> Option<Self> {
        let mut next = self.anew(true);
        next.registrations.clear();
        for (nexus, key) in self.registrations() {
            let before = next.registrations.insert(nexus.without_isid(), key);
            if before.is_some_and(|before| before != key) {
                return None;
            }
        }
        if let Some(Reservation { holder, .. }) = &mut next.reservation {
            *holder = holder.as_ref().map(Nexus::without_isid);
        }
        Some(next)
    }

    /// Who is meant by an initiator port through a target port; `None` where it cannot be known.
    fn nexus(&self, port: &InitiatorPort, through: u16) -> Option<Nexus> {
        let nexus = |isid| Nexus::new(port.name.as_str(), isid, through);
        match self.by_initiator {
            true => Some(nexus([0; 6]).without_isid()),
            false => port.isid.map(nexus),
        }
    }

    /// All registrations gone; the generation moves on.
    #[must_use]
    pub fn cleared(&self) -> Self {
        Self {
            generation: self.generation.wrapping_add(1),
            ..Self::default()
        }
    }

    /// The same, with what one nexus had in the hands of another, which has nothing itself. To those who keep the
    /// reservations that is no change, so the generation stays.
    #[must_use]
    pub(crate) fn handed(&self, from: &Nexus, to: &Nexus) -> Self {
        let mut next = self.clone();
        if let Some(key) = next.registrations.remove(from) {
            next.registrations.insert(to.clone(), key);
        }
        if let Some(Reservation { holder, .. }) = &mut next.reservation
            && holder.as_ref() == Some(from)
        {
            *holder = Some(to.clone());
        }
        next
    }

    /// Nobody is registered, and so nothing is reserved.
    pub fn is_empty(&self) -> bool {
        self.registrations.is_empty()
    }

    /// Registered nexuses with their keys.
    pub fn registrations(&self) -> impl Iterator<Item = (&Nexus, Key)> {
        self.registrations.iter().map(|(nexus, key)| (nexus, *key))
    }

    /// The reservation in force.
    pub const fn reservation(&self) -> Option<&Reservation> {
        self.reservation.as_ref()
    }

    /// The key a nexus is registered with.
    pub fn key_of(&self, nexus: &Nexus) -> Option<Key> {
        self.registrations.get(nexus).copied()
    }

    /// Whether a nexus is registered.
    pub fn is_registered(&self, nexus: &Nexus) -> bool {
        self.registrations.contains_key(nexus)
    }

    /// Whether a nexus holds the reservation; every registered one does under an all-registrants type.
    pub fn holds(&self, nexus: &Nexus) -> bool {
        self.reservation.as_ref().is_some_and(|r| match &r.holder {
            Some(holder) => holder == nexus,
            None => self.is_registered(nexus),
        })
    }

    /// Whether the reservation lets a nexus do this.
    pub fn allows(&self, nexus: &Nexus, access: Access) -> bool {
        let Some(reservation) = &self.reservation else {
            return true;
        };
        let excluded = match access {
            Access::Free => false,
            Access::Read => reservation.kind.exclusive(),
            Access::Write => true,
        };
        !excluded
            || self.holds(nexus)
            || (reservation.kind.registrants() && self.is_registered(nexus))
    }
}
