//! The ownership protocol, without I/O or clocks. `tests/simulation.rs` runs it under faults, and again without each
//! of its rules.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::limits::{HEARTBEAT, LEASE, LEASE_MAX, SILENCE, SILENCE_WITH_LINK};
use crate::table::{Member, Owner, Table, Transaction, encode};

/// One instance's heartbeats, and its judgement of the others.
#[derive(Debug)]
pub struct Membership {
    instance: String,
    beat: u64,
    /// The own record as last written.
    written: Vec<u8>,
    observed: Option<Instant>,
    /// The start of the last heartbeat, its distance from the one before, and the end of its lease.
    last: Option<(Instant, Duration, Instant)>,
    /// The last heartbeat of each member, and how long it has been unchanged.
    silence: BTreeMap<String, (u64, Duration)>,
}

/// What to do about another member.
#[derive(Debug)]
pub enum Action {
    /// Declare it dead.
    Evict(Transaction),
    /// Fence this instance in the storage. Only then apply the transaction, which frees its LUNs.
    Fence(String, Transaction),
}

impl Membership {
    /// An instance that has not joined yet.
    #[must_use]
    pub const fn new(instance: String) -> Self {
        Self {
            instance,
            beat: 0,
            written: Vec::new(),
            observed: None,
            last: None,
            silence: BTreeMap::new(),
        }
    }

    /// The next heartbeat, and the end of the lease that its success gives. If it fails, the instance must end.
    pub fn heartbeat(&mut self, mut member: Member, now: Instant) -> (Transaction, Instant) {
        self.beat += 1;
        member.beat = self.beat;
        // Slow storage needs a lease that spans several heartbeats. A lease never ends before an earlier one.
        let (began, before, until) = self.last.unwrap_or((now, Duration::ZERO, now));
        let until = until.max(now + (3 * before.min(now - began)).clamp(LEASE, LEASE_MAX));
        self.last = Some((now, now - began, until));
        member.extension = until - (now + LEASE);
        let old = std::mem::replace(&mut self.written, encode(&member));
        (
            Transaction::swap(member_key(&self.instance), old, &member),
            until,
        )
    }

    /// Judges a table that was read before `now`. `is_linked` says whether a gateway responds on its peer link.
    pub fn observe(
        &mut self,
        table: &Table,
        now: Instant,
        is_linked: impl Fn(&str) -> bool,
    ) -> Vec<Action> {
        // Time during which the storage did not respond to this instance is not held against the others.
        let passed = self.observed.replace(now).map(|before| now - before);
        let passed = passed.unwrap_or_default().min(2 * HEARTBEAT);
        let before = std::mem::take(&mut self.silence);
        let mut actions = Vec::new();
        for (instance, member) in table.members.iter().filter(|it| *it.0 != self.instance) {
            let unchanged = before
                .get(instance)
                .filter(|(beat, _)| *beat == member.beat);
            let silence = unchanged.map_or(Duration::ZERO, |(_, silence)| *silence + passed);
            self.silence
                .insert(instance.clone(), (member.beat, silence));
            let limit = if is_linked(&member.name) {
                SILENCE_WITH_LINK
            } else {
                SILENCE
            };
            if member.evicted {
                actions.push(Action::Fence(
                    instance.clone(),
                    table.delete(member_key(instance)),
                ));
            } else if silence >= limit + member.extension {
                let evicted = Member {
                    evicted: true,
                    active: false,
                    ..member.clone()
                };
                actions.push(Action::Evict(table.replace(member_key(instance), &evicted)));
            }
        }
        actions
    }

    /// Leaves the group without being fenced. All LUNs of the instance must be closed.
    #[must_use]
    pub fn leave(self) -> Transaction {
        Transaction {
            remove: vec![member_key(&self.instance)],
            ..Transaction::default()
        }
    }
}

fn member_key(instance: &str) -> String {
    format!("member.{instance}")
}

/// Where a LUN should be.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Place {
    /// The instance that should own it.
    pub instance: String,
    /// See [`Owner::home`].
    pub home: String,
}

/// One instance's ownership of one LUN.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub enum Ownership {
    /// It has no claim.
    #[default]
    Idle,
    /// It has written this record.
    Claimed(Owner),
    /// Its requests make the storage enforce all earlier fences.
    Synced(Owner),
    /// It serves the LUN while it has a lease.
    Open(Owner),
}

/// A step of [`Ownership`].
#[derive(Debug)]
pub enum Step {
    /// Change the owner record.
    Update(Transaction),
    /// Get the storage's newest list of fenced instances.
    Sync,
    /// Lock the image, load the LUN's state, and serve it with this epoch.
    Open(u64),
    /// Stop accepting commands, wait for running I/O, and unlock the image.
    Close,
}

impl Ownership {
    /// The next step of instance `me`, and the state after its success. `table` and `place` may be outdated.
    #[must_use]
    pub fn next(
        &self,
        me: &str,
        lun: &str,
        table: &Table,
        place: Option<&Place>,
    ) -> Option<(Step, Self)> {
        let key = format!("owner.{lun}");
        let elsewhere = place.filter(|place| place.instance != me);
        Some(match (self, elsewhere) {
            (Self::Idle, _) => {
                let old = table.owners.get(lun);
                let home = match old {
                    Some(old) if old.instance == me => &old.home,
                    _ if table.owner_of(lun).is_none() && elsewhere.is_none() => &place?.home,
                    _ => return None,
                };
                let epoch = old.map_or(0, |old| old.epoch) + 1;
                let new = Owner {
                    instance: me.to_owned(),
                    epoch,
                    home: home.clone(),
                };
                (Step::Update(table.replace(key, &new)), Self::Claimed(new))
            }
            (Self::Claimed(own), None) => (Step::Sync, Self::Synced(own.clone())),
            (Self::Synced(own), None) => (Step::Open(own.epoch), Self::Open(own.clone())),
            (Self::Open(_), None) => return None,
            (Self::Open(own), Some(_)) => (Step::Close, Self::Synced(own.clone())),
            (Self::Claimed(own) | Self::Synced(own), Some(to)) => {
                let Place { instance, home } = to.clone();
                let new = Owner {
                    instance,
                    epoch: own.epoch,
                    home,
                };
                (
                    Step::Update(Transaction::swap(key, encode(own), &new)),
                    Self::Idle,
                )
            }
        })
    }

    /// The state after a failed step.
    #[must_use]
    pub fn failed(self, step: &Step) -> Self {
        match step {
            // The record may have changed even so.
            Step::Update(_) => Self::Idle,
            Step::Sync | Step::Open(_) | Step::Close => self,
        }
    }
}
