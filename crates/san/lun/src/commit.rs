//! Committing a state change: save, publish, pass the barrier.
//!
//! If the process dies before the save is durable, nothing has changed. After that the change holds
//! at the next start, although no initiator got an answer.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use scsi::change::Applied;
use scsi::{Fault, Response};
use tokio::sync::{OwnedMutexGuard, oneshot};

use crate::barrier::{Abort, BarrierRequest, Participant};
use crate::error::chain;
use crate::gate::{Grant, Waiter};
use crate::live::Live;
use crate::persist::save;
use crate::store::{Durable, StoreError};
use crate::unit::LogicalUnit;

/// Commands, or an earlier change, did not end within the timeout.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Overdue;

/// Why a commit did not complete.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Failure {
    /// The state could not be saved, for this reason. Nothing has changed.
    NotSaved(String),
    /// The change is published and holds, but the barrier timed out.
    Overdue,
}

impl From<Failure> for Response {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::NotSaved(_) => Self::fault(Fault::Hardware, true),
            Failure::Overdue => Self::fault(Fault::NotReady, true),
        }
    }
}

/// A change in the readiness of a unit.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Event {
    /// Commands did not end within the timeout; the unit is NOT READY until they do.
    Stuck,
    /// They have ended, and the unit is ready again.
    Recovered,
}

type Observer = dyn Fn(&LogicalUnit, Event) + Send + Sync;

/// Coordinates changes of logical units with the participants that serve them. Cheap to clone.
#[derive(Clone)]
pub struct Coordinator {
    participants: Arc<[Box<dyn Participant>]>,
    timeout: Duration,
    observer: Arc<Observer>,
}

impl fmt::Debug for Coordinator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Coordinator")
            .field("participants", &self.participants)
            .finish_non_exhaustive()
    }
}

impl Coordinator {
    /// [`Waiter::shard`] is an index into `participants`. `timeout` limits the wait for a unit's
    /// lock and for a barrier. `observer` must not block.
    pub fn new(
        participants: Vec<Box<dyn Participant>>,
        timeout: Duration,
        observer: impl Fn(&LogicalUnit, Event) + Send + Sync + 'static,
    ) -> Self {
        Self {
            participants: participants.into(),
            timeout,
            observer: Arc::new(observer),
        }
    }

    /// Delivers grants of a unit's gate to the participants whose commands wait for them.
    pub fn deliver(&self, unit: &LogicalUnit, grants: Vec<Grant>) {
        unit.gate.deliver(grants, |grant| {
            match self.participants.get(grant.waiter.shard) {
                Some(participant) => participant.grant(grant),
                None => Err(grant),
            }
        });
    }

    /// Saves the new state if it must persist, publishes it and passes the barrier. `durable` is
    /// the unit's lock, under which `applied` was computed.
    ///
    /// # Errors
    /// See [`Failure`].
    #[boxed::future]
    pub async fn commit(
        &self,
        unit: &Arc<LogicalUnit>,
        durable: OwnedMutexGuard<Durable>,
        mut applied: Applied,
        asked_by: Option<Waiter>,
    ) -> Result<(), Failure> {
        let before = unit.published().reservations.clone();
        let durable = self.persist(unit, durable, &mut applied).await?;
        let reserved = !Arc::ptr_eq(&before, &applied.unit.reservations);
        let abort = match applied.abort {
            nexuses if nexuses.is_empty() => Abort::None,
            nexuses => Abort::Nexuses(nexuses),
        };
        unit.publish(applied.unit);
        let request = BarrierRequest {
            attentions: applied.attentions,
            abort,
            drain: reserved || applied.drain,
            asked_by,
            ..BarrierRequest::new(unit)
        };
        let passed = self.barrier(request).await;
        if passed.is_err() {
            self.declare_stuck(unit, &durable);
        }
        passed.map_err(|Overdue| Failure::Overdue)
    }

    /// Saves what must persist of a change that is about to be published. On a shared unit that is all of it, and
    /// its attentions move to the unit's log.
    ///
    /// # Errors
    /// [`Failure::NotSaved`].
    #[boxed::future]
    pub async fn persist(
        &self,
        unit: &LogicalUnit,
        mut durable: OwnedMutexGuard<Durable>,
        applied: &mut Applied,
    ) -> Result<OwnedMutexGuard<Durable>, Failure> {
        let live = unit.shared.as_ref().map(|shared| {
            let log = shared.attentions.load_full();
            let live = Live::of(
                &applied.unit,
                Arc::new(log.with(std::mem::take(&mut applied.attentions))),
            );
            applied.persist |= live != Live::of(&unit.published(), log);
            if let Some(store) = durable.store.as_ref().filter(|_| applied.persist) {
                store.stage_live(&live);
            }
            live
        });
        if applied.persist {
            let mut state = durable.state.clone();
            state.reservations = applied.unit.reservations.saved();
            state.mode = Some(applied.unit.mode.saved);
            state.gate = applied.unit.gate.as_deref().cloned();
            let erasing = applied.unit.erasing.as_ref();
            state.erasing = erasing.map(|erasing| erasing.saved.clone());
            let paths = applied.unit.paths.as_ref();
            state.paths = paths.map_or_else(Vec::new, |paths| paths.chosen().to_vec());
            durable = save(durable, state).await.map_err(|error| {
                if let (Some(shared), StoreError::Conflict) = (&unit.shared, &error) {
                    shared.set_failed(true);
                }
                let error = chain(&error);
                tracing::error!(device = %unit.name, %error, "cannot save the sidecar file");
                Failure::NotSaved(error)
            })?;
        }
        if let Some((shared, live)) = unit.shared.as_ref().zip(live) {
            shared.attentions.store(live.attentions);
        }
        Ok(durable)
    }

    /// Takes the unit's change lock. Its holder may be writing to a disk that never answers.
    ///
    /// # Errors
    /// The lock was not free within the timeout.
    #[boxed::future]
    pub async fn locked(&self, unit: &LogicalUnit) -> Result<OwnedMutexGuard<Durable>, Overdue> {
        let locked = tokio::time::timeout(self.timeout, unit.lock()).await;
        locked.map_err(|_| Overdue)
    }

    /// Sends a request to every participant and waits until all have confirmed it.
    ///
    /// # Errors
    /// A participant did not confirm within the timeout, or ended with I/O still running.
    #[boxed::future]
    pub async fn barrier(&self, request: BarrierRequest) -> Result<(), Overdue> {
        let request = Arc::new(request);
        let mut answers = Vec::with_capacity(self.participants.len());
        for participant in self.participants.iter() {
            let (done, answer) = oneshot::channel();
            participant.submit(Arc::clone(&request), done).await;
            answers.push(answer);
        }
        let all = async {
            let mut gone = false;
            for answer in answers {
                gone |= answer.await.is_err();
            }
            // A shard that is gone starts nothing any more; what it had on the disk may go on, and
            // was marked before its answer was given up.
            if gone && request.unit.has_lost() {
                return Err(Overdue);
            }
            Ok(())
        };
        tokio::time::timeout(self.timeout, all)
            .await
            .unwrap_or(Err(Overdue))
    }

    /// Takes the unit's lock and calls [`Coordinator::declare_stuck`].
    #[boxed::future]
    pub async fn mark_stuck(&self, unit: &LogicalUnit) {
        let durable = unit.durable.lock().await;
        self.declare_stuck(unit, &durable);
    }

    /// Makes the unit NOT READY until its overdue commands end. `durable` is the unit's lock.
    pub fn declare_stuck(&self, unit: &LogicalUnit, durable: &Durable) {
        if unit.is_stuck() {
            return;
        }
        unit.set_trouble(Some(
            "I/O on the underlying disk is not completing".to_owned(),
        ));
        let mut next = scsi::Unit::clone(&unit.published());
        unit.set_stuck(Some(next.medium));
        next.medium = scsi::Medium::Stuck;
        unit.publish(next);
        (self.observer)(unit, Event::Stuck);
        // No barrier: nothing was promised that a shard could break. What drained meanwhile is over.
        self.declare_recovered(unit, durable);
    }

    /// Makes a stuck unit ready again, if its commands have ended.
    #[boxed::future]
    pub async fn recover(&self, unit: &LogicalUnit) {
        let durable = unit.durable.lock().await;
        self.declare_recovered(unit, &durable);
    }

    /// Only under the unit's lock.
    fn declare_recovered(&self, unit: &LogicalUnit, _durable: &Durable) {
        if unit.zombies() > 0 {
            return;
        }
        let Some(medium) = unit.set_stuck(None) else {
            return;
        };
        // One that was being opened anew is as far as it was, and not ready.
        let trouble = (medium == scsi::Medium::Stuck)
            .then_some("the stalled I/O has completed; load the device with `sanctum device load`");
        unit.set_trouble(trouble.map(str::to_owned));
        let mut next = scsi::Unit::clone(&unit.published());
        next.medium = medium;
        unit.publish(next);
        if medium == scsi::Medium::Present {
            (self.observer)(unit, Event::Recovered);
        }
    }
}
