//! Changes of shared state: what a command, a reset or the operator makes of a published unit.
//!
//! Everything here is pure. The service serializes calls per unit, writes down what must persist,
//! publishes the new unit, passes the barrier, and only then tells attentions and answers.

use std::borrow::Cow;
use std::sync::Arc;

use crate::alua;
use crate::attention::Attention;
use crate::command::Response;
use crate::copy::token::{self, Rod};
use crate::epoch::{self, Gate};
use crate::erasing;
use crate::limits;
use crate::log;
use crate::mode;
use crate::nexus::Nexus;
use crate::reservation::{self, Refusal};
use crate::sense::Code;
use crate::unit::{Medium, Unit};

/// A change that a command asks for.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Change {
    /// PERSISTENT RESERVE OUT.
    Reservation(reservation::Out),
    /// MODE SELECT.
    Mode(mode::Select),
    /// START STOP UNIT with LOEJ.
    LoadEject {
        /// Load; else eject.
        load: bool,
    },
    /// PREVENT ALLOW MEDIUM REMOVAL.
    Prevent {
        /// Prevent; else allow.
        prevent: bool,
    },
    /// RESERVE(6), RESERVE(10), RELEASE(6), RELEASE(10).
    Legacy(Legacy),
    /// SET TARGET PORT GROUPS: portal groups, each once, and the states that they are to have.
    Paths(Vec<(u16, alua::State)>),
    /// LOG SELECT: counters begin at zero again.
    CountAnew,
    /// SANITIZE or FORMAT UNIT begins.
    Erase(erasing::Order),
    /// SANITIZE, EXIT FAILURE MODE.
    ExitFailure,
    /// POPULATE TOKEN: from now on the token stands for its blocks.
    Token(Arc<Rod>),
}

impl Change {
    /// Whether it may keep others from what they do; an initiator that may only read makes no such change.
    pub const fn concerns_others(&self) -> bool {
        !matches!(self, Self::Token(_))
    }
}

/// The reservation commands of SPC-2.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Legacy {
    /// RESERVE
    Reserve,
    /// RELEASE
    Release,
}

/// What a change does.
#[derive(Clone, Debug)]
pub struct Applied {
    /// The unit to publish.
    pub unit: Unit,
    /// Established for each matching nexus but never for the one that asked unless named.
    pub attentions: Vec<(Selector, Attention)>,
    /// Tasks of these nexuses end before the status is sent (PREEMPT AND ABORT).
    pub abort: Vec<Nexus>,
    /// Write `reservations.saved()`, `mode.saved`, `gate` and `erasing` beside the device before the status.
    pub persist: bool,
    /// Commands that are on the disk already end before the status, also where the reservations are
    /// as they were.
    pub drain: bool,
}

/// Nexuses of the unit that have a session now.
#[derive(Clone, Debug, Eq, PartialEq, serde::Deserialize, serde::Serialize)]
pub enum Selector {
    /// This one.
    Nexus(Nexus),
    /// All others.
    AllExcept(Nexus),
    /// All.
    All,
    /// Who could write by the one epoch gate, and cannot by the other.
    Ousted {
        /// The gate as it was.
        before: Arc<Gate>,
        /// The gate as it is.
        after: Arc<Gate>,
    },
}

impl Selector {
    /// Whether a nexus is meant.
    pub fn matches(&self, nexus: &Nexus) -> bool {
        match self {
            Self::Nexus(one) => one.covers(nexus),
            Self::AllExcept(one) => !one.covers(nexus),
            Self::All => true,
            Self::Ousted { before, after } => before.admits(nexus) && !after.admits(nexus),
        }
    }
}

impl Applied {
    pub(crate) fn new(unit: Unit) -> Self {
        Self {
            unit,
            attentions: Vec::new(),
            abort: Vec::new(),
            persist: false,
            drain: false,
        }
    }

    fn tell(mut self, selector: Selector, attention: Attention) -> Self {
        self.attentions.push((selector, attention));
        self
    }
}

/// Applies what a command of `nexus` asks for, checking again against the unit as it is now.
///
/// # Errors
///
/// The response to end the command with; nothing changes.
pub fn apply(unit: &Unit, nexus: &Nexus, change: &Change) -> Result<Applied, Response> {
    if epoch::refuses(unit, nexus, change) {
        return Err(Response::conflict());
    }
    match change {
        Change::Reservation(out) => reserve_out(unit, nexus, out),
        Change::Mode(select) => mode_select(unit, nexus, select),
        Change::LoadEject { load } => load_eject(unit, nexus, *load),
        Change::Prevent { prevent } => prevent_removal(unit, nexus, *prevent),
        Change::Legacy(legacy) => legacy_reservation(unit, nexus, *legacy),
        Change::Erase(order) => erasing::begin(unit, nexus, order),
        Change::ExitFailure => erasing::exit_failure(unit, nexus),
        Change::Token(rod) => token::add(unit, nexus, rod),
        Change::Paths(wanted) => alua::set(unit, nexus, wanted),
        Change::CountAnew => log::count_anew(unit, nexus),
    }
}

/// LOGICAL UNIT RESET and target resets: the legacy reservation and PREVENT are gone, mode pages are
/// the saved ones. Persistent reservations stay. Every nexus is told, the one that asked too.
pub fn reset(unit: &Unit, by: Option<&Nexus>) -> Applied {
    let mut next = unit.clone();
    next.legacy = None;
    next.prevented = Arc::default();
    next.mode = mode::State::restore(unit.mode.saved);
    // A reset by a nexus is the function on this unit; by nobody in particular, one of the whole target.
    let attention = match by {
        Some(_) => Attention::UnitReset,
        None => Attention::TargetReset,
    };
    Applied::new(next).tell(Selector::All, attention)
}

/// A nexus is lost (its session ended): its legacy reservation and its PREVENT go. `None`: it had none.
pub fn nexus_lost(unit: &Unit, nexus: &Nexus) -> Option<Applied> {
    let reserved = unit.legacy.as_ref() == Some(nexus);
    if !reserved && !unit.prevented.contains(nexus) {
        return None;
    }
    let mut next = unit.clone();
    if reserved {
        next.legacy = None;
    }
    Arc::make_mut(&mut next.prevented).remove(nexus);
    Some(Applied::new(next))
}

/// I_T NEXUS RESET: what a nexus loses with its session it loses now, and is told so.
pub fn nexus_reset(unit: &Unit, nexus: &Nexus) -> Applied {
    let lost = nexus_lost(unit, nexus).unwrap_or_else(|| Applied::new(unit.clone()));
    lost.tell(Selector::Nexus(nexus.clone()), Attention::NexusLoss)
}

/// The operator loads or takes out the medium, PREVENT or not.
pub fn medium(unit: &Unit, medium: Medium) -> Applied {
    let mut next = unit.clone();
    next.revoke_tokens();
    next.medium = medium;
    next.medium_changes = unit.medium_changes.wrapping_add(1);
    let arrived = medium == Medium::Present && unit.medium != Medium::Present;
    let mut applied = Applied::new(next);
    // Once it is out no write into it is acknowledged any more.
    applied.drain = medium == Medium::Ejected;
    if arrived {
        applied.tell(Selector::All, Attention::MediumChanged)
    } else {
        applied
    }
}

/// The device has another size now.
pub fn resize(unit: &Unit, blocks: u64) -> Applied {
    let mut next = unit.clone();
    next.blocks = blocks;
    Applied::new(next).tell(Selector::All, Attention::CapacityChanged)
}

/// The operator takes all reservations away, of either kind.
pub fn clear_reservations(unit: &Unit) -> Applied {
    let mut next = unit.clone();
    next.reservations = Arc::new(unit.reservations.cleared());
    let legacy = next.legacy.take();
    let mut applied = Applied::new(next);
    applied.persist = unit.reservations.aptpl();
    let registered = unit.reservations.registrations().map(|(nexus, _)| nexus);
    for nexus in registered.chain(&legacy) {
        let one = Selector::Nexus(nexus.clone());
        applied = applied.tell(one, Attention::ReservationsPreempted);
    }
    applied
}

fn reserve_out(unit: &Unit, nexus: &Nexus, out: &reservation::Out) -> Result<Applied, Response> {
    if unit.legacy.is_some() {
        return Err(Response::conflict());
    }
    let state = &unit.reservations;
    let known = unit.known(nexus);
    let before = match state.is_empty() {
        true => Cow::Owned(state.anew(unit.by_initiator)),
        false => Cow::Borrowed(&**state),
    };
    let ports: &[u16] = match known.port {
        // It has come through all of them.
        0 => &[],
        _ => &unit.identity.ports,
    };
    let outcome = before
        .apply(&known, out, ports)
        .map_err(|refusal| match refusal {
            Refusal::Conflict => Response::conflict(),
            Refusal::Check(sense) => Response::check(sense),
        })?;
    let mut next = unit.clone();
    let persist = (state.aptpl() || outcome.state.aptpl()) && **state != outcome.state;
    next.reservations = Arc::new(outcome.state);
    let lets_go = |holder: &Nexus| outcome.abort.iter().any(|one| one.covers(holder));
    if next.prevented.iter().any(lets_go) {
        Arc::make_mut(&mut next.prevented).retain(|holder| !lets_go(holder));
    }
    let mut applied = Applied::new(next);
    applied.persist = persist;
    match known.port {
        // A guest may wait for ever for a command that ends without a word. What is on the disk ends first, and the
        // rest with a conflict.
        0 => applied.drain = true,
        _ => applied.abort = outcome.abort,
    }
    for (nexus, attention) in outcome.attentions {
        applied = applied.tell(Selector::Nexus(nexus), attention);
    }
    Ok(applied)
}

fn mode_select(unit: &Unit, nexus: &Nexus, select: &mode::Select) -> Result<Applied, Response> {
    if !unit.allows(nexus, reservation::Access::Write) {
        return Err(Response::conflict());
    }
    let mut next = unit.clone();
    next.mode = unit.mode.select(select);
    let shown = next.mode != unit.mode;
    let writes_through = next.writes_through() && !unit.writes_through();
    let protects = next.mode.write_protect && !unit.mode.write_protect;
    let mut applied = Applied::new(next);
    // What is on the disk may still end up in its cache alone; the flush that follows has to cover it. And who has protected
    // the medium finds nothing changed from then on.
    applied.drain = writes_through || protects;
    applied.persist = select.save && applied.unit.mode.saved != unit.mode.saved;
    Ok(if shown {
        applied.tell(Selector::AllExcept(nexus.clone()), Attention::ModeChanged)
    } else {
        applied
    })
}

fn load_eject(unit: &Unit, nexus: &Nexus, load: bool) -> Result<Applied, Response> {
    if !load && !unit.allows(nexus, reservation::Access::Write) {
        return Err(Response::conflict());
    }
    // While removal is prevented the tray does not move, whichever way.
    let moves = load != unit.medium.is_in();
    if moves && !unit.prevented.is_empty() {
        return Err(Response::illegal(Code::REMOVAL_PREVENTED));
    }
    match (load, unit.medium) {
        (true, Medium::Ejected) => {
            let except = Selector::AllExcept(nexus.clone());
            let mut applied = medium(unit, Medium::Present);
            applied.attentions = vec![(except, Attention::MediumChanged)];
            Ok(applied)
        }
        (true, Medium::Absent) => Err(Response::check(unit.no_medium())),
        (false, m) if m.is_in() => Ok(medium(unit, Medium::Ejected)),
        _ => Ok(Applied::new(unit.clone())),
    }
}

fn prevent_removal(unit: &Unit, nexus: &Nexus, prevent: bool) -> Result<Applied, Response> {
    if prevent && !unit.allows(nexus, reservation::Access::Write) {
        return Err(Response::conflict());
    }
    let mut next = unit.clone();
    let set = Arc::make_mut(&mut next.prevented);
    if !prevent {
        set.remove(nexus);
    } else if set.len() < limits::PREVENTERS {
        set.insert(nexus.clone());
    } else if !set.contains(nexus) {
        return Err(Response::status(crate::command::Status::Busy));
    }
    Ok(Applied::new(next))
}

fn legacy_reservation(unit: &Unit, nexus: &Nexus, legacy: Legacy) -> Result<Applied, Response> {
    let state = &unit.reservations;
    if !state.is_empty() {
        // Compatible reservation handling: who has access already is told so; the rest conflicts.
        let registrants = state.reservation().is_some_and(|r| r.kind.registrants());
        let known = unit.known(nexus);
        let fine = state.holds(&known) || (registrants && state.is_registered(&known));
        return if fine {
            Ok(Applied::new(unit.clone()))
        } else {
            Err(Response::conflict())
        };
    }
    let mut next = unit.clone();
    match (legacy, &unit.legacy) {
        (Legacy::Reserve, Some(holder)) if holder != nexus => return Err(Response::conflict()),
        (Legacy::Reserve, _) => next.legacy = Some(nexus.clone()),
        (Legacy::Release, Some(holder)) if holder == nexus => next.legacy = None,
        (Legacy::Release, _) => {}
    }
    Ok(Applied::new(next))
}
