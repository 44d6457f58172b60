//! Runs each schedule of a gateway group on one gateway.
//!
//! The RADOS object `sanctum.schedules.GROUP` holds each schedule's [`Record`] as JSON. A gateway claims a run there by
//! compare-and-set, and only the holder of the claim writes the result. A claim ends when its gateway is down. The
//! schedule is then still due, so another gateway repeats the run.

use std::collections::BTreeSet;

use api::health::{HealthCheck, HealthStatus};
use api::schedule::Schedule;
use api::{Code, Problem, Result, problem};
use changes::limits::CLOCK_JUMP_SECONDS;
use changes::shared::{View, membership};
use jiff::Timestamp;
use tokio::sync::MutexGuard;

use crate::schedule_state::{Record, due_time};
use crate::{SanOps, limits};

pub(crate) fn is_member(ops: &SanOps) -> bool {
    ops.current()
        .is_ok_and(|current| membership(&current.document).is_some())
}

/// Whether a schedule depends on the state of a gateway group.
fn needs_group(ops: &SanOps, schedule: &Schedule) -> bool {
    let config = ops.san().config();
    let is_rbd = |name: &String| config.device(name).is_some_and(|it| it.backing.is_rbd());
    let records = ops.schedules.records.lock();
    let was_shared = records
        .get(&schedule.name)
        .is_some_and(|it| it.shared.is_some());
    is_member(ops) && (was_shared || schedule.devices.iter().any(is_rbd))
}

/// Whether this host starts the schedule when it is due.
pub(crate) fn runs_here(ops: &SanOps, schedule: &Schedule) -> bool {
    match ops.group_view() {
        None => !needs_group(ops, schedule),
        Some(view) if view.schedule(&schedule.name).is_none() => true,
        Some(view) => view.runs(&schedule.name, &ops.usable_gateways()),
    }
}

fn contested_until(ops: &SanOps, schedule: &Schedule) -> Option<Timestamp> {
    match ops.group_view() {
        Some(view) => view.contested_until(schedule),
        None => needs_group(ops, schedule).then_some(Timestamp::MAX),
    }
}

/// Decides by name or ID, and time, whether this schedule made a snapshot or backup that has its label.
pub(crate) fn ownership(
    ops: &SanOps,
    schedule: &Schedule,
) -> impl Fn(&String, Timestamp) -> bool + use<> {
    let until = contested_until(ops, schedule);
    let records = ops.schedules.records.lock();
    let made = records
        .get(&schedule.name)
        .map(|it| BTreeSet::from_iter(it.made.clone()))
        .unwrap_or_default();
    move |name, created| Some(created) > until || made.contains(name)
}

/// Remembers new snapshots or backups if their label does not identify the schedule.
pub(crate) fn record_made(ops: &SanOps, schedule: &Schedule, names: Vec<String>) {
    if contested_until(ops, schedule).is_some()
        && let Some(Record { made, .. }) = ops.schedules.records.lock().get_mut(&schedule.name)
    {
        made.extend(names);
        made.drain(..made.len().saturating_sub(limits::SCHEDULE_MADE_MAX));
    }
}

/// Forgets deleted snapshots or backups, and counts those that retention skips. Call it at the end of a successful run.
pub(crate) async fn review_made(ops: &SanOps, schedule: &Schedule) {
    let mut ambiguous = BTreeSet::new();
    if let Some(until) = contested_until(ops, schedule) {
        let counts =
            |label: Option<&String>, created| label == Some(&schedule.name) && created <= until;
        let mut devices = ops.san().devices();
        devices.retain(|device| schedule.devices.contains(&device.name));
        // A device that is not ready may list nothing.
        if devices.iter().any(|device| device.naa.is_empty()) {
            return;
        }
        if let Some(repository) = &schedule.repository {
            let Ok(mut all) = ops.backups.list(ops, repository).await else {
                return;
            };
            all.retain(|it| {
                counts(it.schedule.as_ref(), it.created)
                    && devices.iter().any(|device| device.naa == it.naa)
            });
            ambiguous.extend(all.into_iter().map(|it| it.id));
        } else {
            let mut all = ops.snapshots();
            all.retain(|it| {
                counts(it.labels.schedule.as_ref(), it.created)
                    && schedule.devices.contains(&it.device)
            });
            ambiguous.extend(all.into_iter().map(|it| it.name));
        }
    }
    if let Some(record) = ops.schedules.records.lock().get_mut(&schedule.name) {
        record.made.retain(|name| ambiguous.remove(name));
        record.unowned =
            (!ambiguous.is_empty() && !schedule.keep.keeps_all()).then_some(ambiguous.len());
    }
}

/// Reports incomplete retention, and shared repositories that are another disk on this gateway.
pub(crate) fn report_health(ops: &SanOps) {
    let mut checks = ops.backups.group_checks(ops);
    for (name, record) in ops.schedules.records.lock().iter() {
        checks.extend(record.unowned.map(|count| {
            let message = format!("schedule {name} does not expire {count} of the snapshots or backups with its name");
            HealthCheck::new(HealthStatus::Warning, "gateway-retention", name, message)
                .cause("a schedule with the same name on another gateway may have made them")
                .remedy("upgrade all gateways, and delete the old snapshots or backups yourself; the next run checks again")
        }));
    }
    ops.health().report("shared-schedules", checks);
}

/// Claims the run of a shared schedule. The caller starts the run before it drops the guard.
pub(crate) async fn claim<'a>(
    ops: &'a SanOps,
    schedule: &Schedule,
    if_due: bool,
) -> Result<Option<MutexGuard<'a, ()>>> {
    if needs_group(ops, schedule) {
        // A gateway that was removed, or has outdated settings, must not run the schedule.
        ops.alone(|admin| async move { admin.pull_shared().await })
            .await?;
        if !ops.current()?.document.schedules.contains(schedule) {
            let what = format!("schedule {} was changed on another gateway", schedule.name);
            return Err(Problem::new(Code::GenerationConflict, what).next("try again"));
        }
    }
    let Some(view) = ops
        .group_view()
        .filter(|view| view.schedule(&schedule.name).is_some())
    else {
        return Ok(None);
    };
    let turn = ops.schedules.exchanging.lock().await;
    exchange(ops, &view, Some((&schedule.name, if_due))).await?;
    Ok(Some(turn))
}

/// Returns whether the records are now the group's. The scheduler repeats a failed exchange.
pub(crate) async fn try_exchange(ops: &SanOps) -> bool {
    let Some(view) = ops.group_view() else {
        return false;
    };
    let _turn = ops.schedules.exchanging.lock().await;
    exchange(ops, &view, None).await.is_ok()
}

/// One gateway's side of the exchange of one record.
struct Offer {
    id: String,
    schedule: Schedule,
    own: Record,
    is_runner: bool,
    /// Claims a run; with `true`, only if the schedule is due.
    claim: Option<bool>,
}

/// What a gateway knows about its group during an exchange.
struct Context {
    gateway: String,
    up: Vec<String>,
    is_suspended: bool,
    now: Timestamp,
}

impl Offer {
    /// The group's new record.
    fn merged(&self, stored: Option<Record>, context: &Context) -> Result<Option<Record>> {
        let (own, me, now) = (&self.own, Some(&context.gateway), context.now);
        let mut record = match stored {
            Some(stored) if stored.claim.as_ref() == me && own.claim.as_ref() == me => own.clone(),
            Some(stored) => stored,
            None if !self.is_runner && self.claim.is_none() => return Ok(None),
            None if own.shared.as_ref().is_some_and(|id| *id != self.id) => Record::new(),
            None => own.clone(),
        };
        record.shared = Some(self.id.clone());
        record
            .claim
            .take_if(|holder| *holder == context.gateway && own.task.is_none());
        // A future time is the evidence of a clock jump, so it stays until expiry is suspended.
        if self.is_runner
            && context.is_suspended
            && record.last_run.as_second() - now.as_second() > CLOCK_JUMP_SECONDS
        {
            (record.last_run, record.created) = (now, record.created.min(now));
        }
        if let Some(if_due) = self.claim {
            let refused = |why: &str| {
                Err(problem!(InUse, "schedule {} {why}", self.schedule.name)
                    .next("wait for the run to end"))
            };
            if let Some(holder) = record.claim.as_ref().filter(|it| context.up.contains(it)) {
                return refused(&format!("is already running on gateway {holder}"));
            }
            if if_due && due_time(&self.schedule, &record).is_none_or(|due| due > now) {
                return refused("has run on another gateway");
            }
            record.claim = me.cloned();
        }
        Ok(Some(record))
    }
}

#[boxed::future]
async fn exchange(ops: &SanOps, view: &View, claim: Option<(&str, bool)>) -> Result<()> {
    let gateways = ops.san().gateways().unwrap_or_default().gateways;
    let mut offers = Vec::new();
    let usable = ops.usable_gateways();
    for (name, own) in ops.schedules.records.lock().iter_mut() {
        match view.schedule(name) {
            None => (own.shared, own.claim) = (None, None),
            Some(shared) => offers.push(Offer {
                id: shared.id.clone(),
                schedule: shared.settings.clone(),
                own: own.clone(),
                is_runner: view.runs(name, &usable),
                claim: claim.and_then(|(wanted, if_due)| (wanted == name).then_some(if_due)),
            }),
        }
    }
    if offers.is_empty() {
        return Ok(());
    }
    let context = Context {
        gateway: view.gateway.clone(),
        up: gateways
            .into_iter()
            .filter(|it| it.up)
            .map(|it| it.name)
            .collect(),
        is_suspended: ops.is_expiry_suspended(),
        now: Timestamp::now(),
    };
    let exchanged = ops.call_shared(move |object| {
        let mut results = Vec::new();
        object.edit_records("schedules", &mut |records| {
            results.clear();
            for offer in &offers {
                // An unreadable record is replaced by this gateway's copy.
                let stored = records
                    .get(&offer.id)
                    .and_then(|json| serde_json::from_slice(json).ok());
                let Some(record) = offer.merged(stored, &context)? else {
                    continue;
                };
                let json = serde_json::to_vec(&record).map_err(|error| tasks::internal(&error))?;
                records.insert(offer.id.clone(), json);
                // A run in progress may have changed the local record since the offer.
                if offer.own.task.is_none() {
                    results.push((offer.schedule.name.clone(), record));
                }
            }
            Ok(())
        })?;
        Ok(results)
    });
    for (name, record) in exchanged.await? {
        if let Some(own) = ops.schedules.records.lock().get_mut(&name) {
            *own = Record {
                task: own.task,
                retry: own.retry,
                ..record
            };
        }
    }
    Ok(())
}
