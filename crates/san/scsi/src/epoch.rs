//! The epoch gate of a unit that belongs to a failover cluster: who may write it now.
//!
//! Reservations alone keep a cluster's nodes apart only as long as everybody keeps to them and nobody
//! forgets them: a target that restarts without APTPL has none, a node that was away registers anew, and
//! whoever reads a key can preempt with it. A unit that is *enrolled* for a cluster has a [`Gate`] as
//! well. The cluster counts its owners, and the gate knows the highest count (the *epoch*) and the
//! initiators that write under it.
//!
//! | key type | what |
//! |---|---|
//! | [`Gate`] | the cluster, the epoch, its writers |
//! | [`Enrolment`] | what an administrator says of a cluster: [`enrol`], [`release`] |
//! | [`Advance`] | a call of the cluster, to a higher epoch with other writers: [`advance`]; on its way it is [`Signed`] |
//! | [`Refusal`] | why not; nothing has changed |
//!
//! # Rules
//!
//! - A command that conflicts with a reservation for writing conflicts here for everybody who is not
//!   among the writers, whatever is reserved: RESERVATION CONFLICT, which every initiator takes for a
//!   fence. Reads are the reservations' affair.
//! - A reservation key is `tag (16 bits) | node (16) | epoch (32)`. Only keys with the cluster's tag and
//!   no lower epoch than the gate's can be registered. A registration gives nobody the right to write.
//! - RESERVE, CLEAR, PREEMPT, PREEMPT AND ABORT and REGISTER AND MOVE, and registering others along
//!   (SPEC_I_PT), are for the writers. So a foreign tool takes nothing from the cluster, even with a key
//!   that it has read from the unit: it gets RESERVATION CONFLICT. Giving one's own registration or
//!   reservation up is free.
//! - RESERVE(6) and RESERVE(10) conflict for everybody: they would stand in a next owner's way.
//! - Before the first call there are no writers. A cluster with a new owner advances the gate first, and
//!   preempts then.
//! - Writers are initiators by name. Two processes of one host are one writer; reservations, which know
//!   sessions, tell them apart.
//!
//! # Where guests keep the reservations
//!
//! Virtual machines can be a cluster themselves: their guests share a unit, and register, reserve and preempt as
//! they would on hosts of their own. Such a unit has no one owner. Its gate has a [`Seat`] for each machine: the
//! epoch of that machine's placement, and the one initiator that speaks for it. The cluster's calls name the machine.
//!
//! - Keys are the guests' own; the gate looks at none. What is reserved decides among the machines, as ever.
//! - Who has no seat writes nothing and changes no reservation, with whatever key. So a machine that was started
//!   elsewhere, or has moved there, is heard from there alone.
//! - A machine is one nexus ([`Nexus::whole`]), for as long as it has a seat: QEMU's sessions have another ISID each time.
//!   For the same reason a new one does not take the place of the old one by itself; see [`Gate::speaks`].
//!   A call that gives the seat to another initiator hands registration and reservation over in the same step, which is
//!   durable as a whole or not at all. No guest can tell a machine that moves from one that stays.
//! - A seat's epoch rises by itself: each machine has its own placements. A machine keeps its seat when it ends,
//!   as a host that is switched off stays registered; its guest's peers preempt it.
//! - PREEMPT AND ABORT takes no commands back: those that are on the disk end first, and the others with a
//!   conflict. Linux under virtio waits for ever for a command that ends without a word.
//! - Nobody registers others along or moves a registration: who speaks for a machine is the cluster's affair.
//! - When a unit turns from a node's into one of machines, or back, its reservations end. The epochs of both kinds are
//!   compared: whichever is the later one holds.
//!
//! # Sketch
//!
//! The gate is part of the published unit, and a change of it goes the way of a reservation: made
//! durable, published, and answered when the commands that the old state allowed have ended. A unit
//! without a gate pays one look at a pointer for each write, one with a gate a look-up by name.
//!
//! [`advance`] compares and sets: a higher epoch wins, whichever call comes first. The same call once
//! more succeeds, for whoever had no answer asks again. That is a change, too, though nothing is new:
//! its answer must not come before the commands have ended that the first one waited for.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::num::NonZeroU16;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::attention::Attention;
use crate::change::{self, Applied, Change, Legacy, Selector};
use crate::limits;
use crate::nexus::Nexus;
use crate::reservation::{Action, Key, Out};
use crate::unit::{Kind, Unit};

/// Bytes that people and documents see as hexadecimal digits.
#[derive(Clone, Copy, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(try_from = "String", into = "String")]
pub struct Hex<const N: usize>(pub [u8; N]);

/// A text that is not the right number of hexadecimal digits.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("expected {bytes} bytes, each as two hexadecimal digits")]
pub struct NotHex {
    bytes: usize,
}

impl<const N: usize> fmt::Display for Hex<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl<const N: usize> fmt::Debug for Hex<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl<const N: usize> FromStr for Hex<N> {
    type Err = NotHex;

    fn from_str(text: &str) -> Result<Self, NotHex> {
        let digit = |byte: u8| u8::try_from(char::from(byte).to_digit(16)?).ok();
        let (pairs, rest) = text.as_bytes().as_chunks::<2>();
        let bytes: Option<Vec<u8>> = pairs
            .iter()
            .map(|[high, low]| Some(digit(*high)? << 4 | digit(*low)?))
            .collect();
        bytes
            .filter(|_| rest.is_empty())
            .and_then(|bytes| bytes.try_into().ok())
            .map(Self)
            .ok_or(NotHex { bytes: N })
    }
}

impl<const N: usize> TryFrom<String> for Hex<N> {
    type Error = NotHex;

    fn try_from(text: String) -> Result<Self, NotHex> {
        text.parse()
    }
}

impl<const N: usize> From<Hex<N>> for String {
    fn from(hex: Hex<N>) -> Self {
        hex.to_string()
    }
}

/// A cluster's identity: 128 bits.
pub type ClusterId = Hex<16>;

/// A virtual machine's identity: its UUID.
pub type MachineId = Hex<16>;

/// An Ed25519 public key.
pub type PublicKey = Hex<32>;

/// What an administrator says of a cluster to enrol a unit for it.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Enrolment {
    /// The cluster.
    pub cluster: ClusterId,
    /// The first 16 bits of every reservation key of its nodes.
    pub tag: NonZeroU16,
    /// What its calls are verified with.
    pub key: PublicKey,
}

/// The gate of a unit.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Gate {
    /// Whose it is.
    pub enrolment: Enrolment,
    /// The highest epoch heard of; 0 before the first. Calls for machines are not counted here.
    pub epoch: u32,
    /// Who writes under it.
    pub writers: Writers,
    /// The lowest epoch of keys that can be registered, where that is not the gate's: its owner has taken the unit back, and
    /// its sessions keep their keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oldest_key: Option<u32>,
    /// The machines whose guests share the unit since then, and keep reservations on it; nobody else writes it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub machines: BTreeMap<MachineId, Seat>,
}

/// A virtual machine at a unit that its guest keeps reservations on.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Seat {
    /// The machine's placement.
    pub epoch: u32,
    /// The initiator that speaks for it, in lower case. It is no other machine's.
    pub writer: Arc<str>,
}

/// Names of the initiators that may write, in lower case; at most [`limits::GATE_WRITERS`].
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(try_from = "Vec<String>", into = "Vec<String>")]
pub struct Writers(BTreeSet<Arc<str>>);

/// A list of writers that cannot be meant.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error(
    "at most {} initiators can have write access, and each name must be 1 to {} bytes without spaces",
    limits::GATE_WRITERS,
    limits::INITIATOR_NAME
)]
pub struct BadWriters;

impl TryFrom<Vec<String>> for Writers {
    type Error = BadWriters;

    fn try_from(names: Vec<String>) -> Result<Self, BadWriters> {
        let possible = |name: &String| {
            (1..=limits::INITIATOR_NAME).contains(&name.len())
                && !name.contains(|c: char| c.is_whitespace() || c.is_control())
        };
        // First, for some letters are longer in lower case: what is kept has to be read again.
        let names: Vec<String> = names.iter().map(|name| name.to_lowercase()).collect();
        if names.len() > limits::GATE_WRITERS || !names.iter().all(possible) {
            return Err(BadWriters);
        }
        Ok(Self(names.into_iter().map(Arc::from).collect()))
    }
}

impl From<Writers> for Vec<String> {
    fn from(writers: Writers) -> Self {
        writers.names().map(str::to_owned).collect()
    }
}

impl Writers {
    /// Their names, in order.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(AsRef::as_ref)
    }

    /// The one that there is; `None` where there are several, or none.
    fn only(&self) -> Option<&Arc<str>> {
        self.0.first().filter(|_| self.0.len() == 1)
    }
}

/// A call of a cluster: one of its units has a new owner.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Advance {
    /// The unit that is meant, as its device identification page names it: `naa.…`.
    pub lun: String,
    /// The epoch that its gate gets: a higher one than it has.
    pub epoch: u32,
    /// Who writes from now on; nobody, where this is empty.
    pub writers: Writers,
    /// The highest epoch that the gate may still have; any lower one than the call's where it is not said. So an owner that gave the
    /// unit away takes it back only where nobody else has had it since. A unit that it gets after that may have had others before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<u32>,
    /// The machine that the one writer speaks for, whose guest keeps reservations. The seats of others stay.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine: Option<MachineId>,
}

impl Advance {
    /// The text that the cluster signs. It is that of no other call: no part of it has a space where it
    /// can be meant.
    pub fn to_be_signed(&self) -> String {
        let writers: Vec<&str> = self.writers.names().collect();
        let (lun, epoch, writers) = (&self.lun, self.epoch, writers.join(" "));
        let machine = self.machine.map(|machine| format!("machine {machine} "));
        let after = self.after.map(|after| format!("after {after} "));
        let [machine, after] = [machine, after].map(Option::unwrap_or_default);
        format!("sanctum {machine}epoch {epoch} {after}of {lun} {writers}")
    }
}

/// An [`Advance`] on its way.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Signed {
    /// The call.
    pub call: Advance,
    /// Ed25519 signature of [`Advance::to_be_signed`] by the key of the [`Enrolment`].
    pub signature: Hex<64>,
}

/// Why a gate was not changed.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Deserialize, Serialize, thiserror::Error)]
pub enum Refusal {
    /// There is no gate.
    #[error("the disk does not belong to a cluster")]
    NotEnrolled,
    /// The gate is another cluster's, or the same one's with another key or tag.
    #[error("the disk already belongs to cluster {cluster}")]
    Taken {
        /// That cluster.
        cluster: ClusterId,
    },
    /// The call is not signed by the cluster that the unit belongs to.
    #[error("the request is not signed by the cluster that the disk belongs to")]
    Forged,
    /// The call came too late: the gate is at this epoch, or a higher one than the call's.
    #[error("the request is outdated: the disk already has an owner at epoch {epoch}")]
    Late {
        /// The epoch that holds.
        epoch: u32,
    },
    /// What no cluster owns.
    #[error("only a writable disk can be a cluster disk")]
    NotWritable,
    /// Others are registered.
    #[error("initiators outside the cluster have registered reservation keys")]
    Reserved,
    /// A call for a machine that does not say who speaks for it, or names who speaks for another one.
    #[error("a request for a VM must name exactly one initiator that no other VM uses")]
    Senseless,
    /// So many machines have shared the unit that no seat is left.
    #[error(
        "the disk has reached the limit of {} VMs that have shared it",
        limits::GATE_WRITERS
    )]
    Full,
}

impl Gate {
    /// Whether a nexus may write, as far as the gate goes.
    pub fn admits(&self, nexus: &Nexus) -> bool {
        self.writers.0.contains(&nexus.initiator) || self.speaks(&nexus.initiator)
    }

    /// Whether an initiator speaks for a machine. It is to have one session at a time: who logs in anew has sent what the
    /// old connection may still bring once more, and goes on from there.
    pub fn speaks(&self, initiator: &str) -> bool {
        let mut seats = self.machines.values();
        seats.any(|seat| &*seat.writer == initiator)
    }

    /// Everybody who may write, by name.
    pub fn admitted(&self) -> impl Iterator<Item = &str> {
        let seats = self.machines.values().map(|seat| &*seat.writer);
        self.writers.names().chain(seats)
    }

    /// The highest epoch of any call that was carried out.
    pub fn highest(&self) -> u32 {
        let seats = self.machines.values().map(|seat| seat.epoch);
        seats.fold(self.epoch, u32::max)
    }

    /// Whether a key can be registered.
    fn takes(&self, key: Key) -> bool {
        let epoch = key.0 & u64::from(u32::MAX);
        let oldest = self.oldest_key.unwrap_or(self.epoch);
        self.enrolment.is_own(key) && epoch >= u64::from(oldest)
    }

    fn lets(&self, nexus: &Nexus, out: &Out) -> bool {
        if !self.machines.is_empty() {
            let others = matches!(
                out.action,
                Action::Register { also: Some(_) } | Action::Move { .. }
            );
            return self.admits(nexus) && !others;
        }
        match &out.action {
            Action::Register { also: None } | Action::RegisterAndIgnore => {
                out.service_key == Key::ZERO || self.takes(out.service_key)
            }
            Action::Release(_) => true,
            Action::Register { also: Some(_) } | Action::Move { .. } => {
                self.admits(nexus) && self.takes(out.service_key)
            }
            Action::Reserve(_) | Action::Clear | Action::Preempt { .. } => self.admits(nexus),
        }
    }
}

impl Enrolment {
    /// Whether a reservation key is one of the cluster's.
    fn is_own(&self, key: Key) -> bool {
        key.0 >> 48 == u64::from(self.tag.get())
    }
}

/// Whether an initiator is a cluster's VM that logs in itself, as `NODE.UUID.LUN`. Only the gate fences such a VM, so it must
/// not write to a unit that has lost its gate. A node stops by itself when its reservation key is gone.
pub(crate) fn is_cluster_vm(initiator: &str) -> bool {
    let Some(name) = initiator.strip_prefix("iqn.2026-11.local.sanctum:cluster.") else {
        return false;
    };
    let mut parts = name.rsplit('.');
    parts.next().is_some_and(|lun| lun.parse::<u16>().is_ok())
        && parts
            .next()
            .is_some_and(|uuid| uuid.split('-').map(str::len).eq([8, 4, 4, 4, 12]))
}

/// Whether the unit's gate keeps a nexus from a change of its reservations, which then ends with
/// RESERVATION CONFLICT.
pub(crate) fn refuses(unit: &Unit, nexus: &Nexus, change: &Change) -> bool {
    unit.gate.as_ref().is_some_and(|gate| match change {
        Change::Reservation(out) => !gate.lets(nexus, out),
        Change::Legacy(legacy) => *legacy == Legacy::Reserve,
        Change::Mode(_) | Change::LoadEject { .. } | Change::Prevent { .. } | Change::Token(_) => {
            false
        }
        Change::Erase(_) | Change::ExitFailure => false,
        Change::Paths(_) | Change::CountAnew => false,
    })
}

/// Enrols a unit for a cluster. From then on nobody writes until the cluster says who. The same once
/// more changes nothing.
///
/// # Errors
/// [`Refusal::Taken`], [`Refusal::NotWritable`], [`Refusal::Reserved`].
pub fn enrol(unit: &Unit, enrolment: &Enrolment) -> Result<Applied, Refusal> {
    match &unit.gate {
        Some(gate) if gate.enrolment == *enrolment => return Ok(unchanged(unit)),
        Some(gate) => {
            let cluster = gate.enrolment.cluster;
            return Err(Refusal::Taken { cluster });
        }
        None => {}
    }
    if unit.kind != Kind::Disk || unit.read_only {
        return Err(Refusal::NotWritable);
    }
    let mut registrations = unit.reservations.registrations();
    if registrations.any(|(_, key)| !enrolment.is_own(key)) {
        return Err(Refusal::Reserved);
    }
    let gate = Arc::new(Gate {
        enrolment: *enrolment,
        epoch: 0,
        writers: Writers::default(),
        oldest_key: None,
        machines: BTreeMap::new(),
    });
    let mut applied = changed(unit, Some(gate));
    applied.unit.legacy = None;
    Ok(applied)
}

/// Takes the gate away: reservations alone decide from then on. Those of machines end: nobody else is one nexus.
///
/// # Errors
/// [`Refusal::NotEnrolled`].
pub fn release(unit: &Unit) -> Result<Applied, Refusal> {
    let gate = unit.gate.as_ref().ok_or(Refusal::NotEnrolled)?;
    Ok(match gate.machines.is_empty() {
        true => changed(unit, None),
        false => anew(unit, None),
    })
}

/// Carries out a call that was verified with the key `by`. Who could write, and cannot any more, is
/// told RESERVATIONS PREEMPTED.
///
/// # Errors
/// [`Refusal::NotEnrolled`], [`Refusal::Forged`], [`Refusal::Late`]; for machines [`Refusal::Senseless`] and
/// [`Refusal::Full`], too.
pub fn advance(unit: &Unit, call: &Advance, by: &PublicKey) -> Result<Applied, Refusal> {
    let before = unit.gate.as_ref().ok_or(Refusal::NotEnrolled)?;
    if before.enrolment.key != *by {
        return Err(Refusal::Forged);
    }
    if let Some(machine) = call.machine {
        return seat(unit, before, call, machine);
    }
    let (epoch, shared) = (before.highest(), !before.machines.is_empty());
    if epoch == call.epoch && before.writers == call.writers && !shared {
        return Ok(unchanged(unit));
    }
    if epoch >= call.epoch || call.after.is_some_and(|after| epoch > after) {
        return Err(Refusal::Late { epoch });
    }
    let after = Arc::new(Gate {
        enrolment: before.enrolment,
        epoch: call.epoch,
        writers: call.writers.clone(),
        oldest_key: call.after.and_then(|_| before.oldest_key.or(Some(epoch))),
        machines: BTreeMap::new(),
    });
    let applied = match shared {
        true => anew(unit, Some(Arc::clone(&after))),
        false => changed(unit, Some(Arc::clone(&after))),
    };
    Ok(ousting(applied, before, after))
}

/// Gives a machine's seat to who speaks for it from now on, with all that its guest has reserved.
fn seat(
    unit: &Unit,
    before: &Arc<Gate>,
    call: &Advance,
    machine: MachineId,
) -> Result<Applied, Refusal> {
    let writer = call.writers.only().ok_or(Refusal::Senseless)?;
    let new = Seat {
        epoch: call.epoch,
        writer: Arc::clone(writer),
    };
    let old = before.machines.get(&machine);
    if old == Some(&new) {
        return Ok(unchanged(unit));
    }
    let epoch = old.map_or(before.epoch, |old| old.epoch);
    if epoch >= call.epoch || call.after.is_some_and(|after| epoch > after) {
        return Err(Refusal::Late { epoch });
    }
    let mut seats = before.machines.iter();
    if seats.any(|(other, seat)| *other != machine && seat.writer == *writer) {
        return Err(Refusal::Senseless);
    }
    if old.is_none() && before.machines.len() >= limits::GATE_WRITERS {
        return Err(Refusal::Full);
    }
    let mut after = Gate {
        writers: Writers::default(),
        ..Gate::clone(before)
    };
    after.machines.insert(machine, new);
    let after = Arc::new(after);
    let mut applied = match before.machines.is_empty() {
        true => anew(unit, Some(Arc::clone(&after))),
        false => changed(unit, Some(Arc::clone(&after))),
    };
    if let Some(old) = old.filter(|old| old.writer != *writer) {
        let (from, to) = (
            Nexus::whole(Arc::clone(&old.writer)),
            Nexus::whole(Arc::clone(writer)),
        );
        applied.unit.reservations = Arc::new(unit.reservations.handed(&from, &to));
    }
    Ok(ousting(applied, before, after))
}

fn ousting(mut applied: Applied, before: &Arc<Gate>, after: Arc<Gate>) -> Applied {
    let ousted = Selector::Ousted {
        before: Arc::clone(before),
        after,
    };
    let told = (ousted, Attention::ReservationsPreempted);
    applied.attentions.push(told);
    applied
}

/// Reservations were of another kind: whoever has some loses them.
fn anew(unit: &Unit, gate: Option<Arc<Gate>>) -> Applied {
    let mut applied = changed(unit, gate);
    if !unit.reservations.is_empty() {
        let cleared = change::clear_reservations(unit);
        applied.unit.reservations = cleared.unit.reservations;
        applied.attentions = cleared.attentions;
    }
    applied
}

fn changed(unit: &Unit, gate: Option<Arc<Gate>>) -> Applied {
    let mut applied = unchanged(unit);
    applied.unit.gate = gate;
    applied.persist = true;
    applied
}

/// Nothing new, and yet answered only when what the state before allowed has ended.
fn unchanged(unit: &Unit) -> Applied {
    let mut applied = Applied::new(unit.clone());
    applied.drain = true;
    applied
}
