//! The last run of each schedule, in memory and in `schedules.json`. Losing the file only loses missed runs.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Once;
use std::{fs, io};

use ::schedules::{Timing, retry_time};
use api::schedule::Schedule;
use api::{Problem, Result};
use changes::Admin;
use changes::limits::CLOCK_JUMP_SECONDS;
use jiff::Timestamp;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, oneshot};

const FILE_NAME: &str = "schedules.json";
const VERSION: u32 = 1;

type Records = BTreeMap<String, Record>;

#[derive(Deserialize, Serialize)]
struct Stored {
    version: u32,
    schedules: Records,
}

#[derive(Clone, Deserialize, PartialEq, Serialize)]
pub(crate) struct Record {
    pub(crate) created: Timestamp,
    /// End of the last run, or the creation time.
    pub(crate) last_run: Timestamp,
    pub(crate) last_success: Option<Timestamp>,
    pub(crate) problem: Option<Problem>,
    /// Consecutive failed runs that a retry may fix, since the last regular run time.
    #[serde(default)]
    pub(crate) failures: usize,
    /// The ID of a shared schedule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) shared: Option<String>,
    /// The gateway that has claimed the current run of a shared schedule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) claim: Option<String>,
    /// The snapshots and backups that the schedule made while its name was ambiguous, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) made: Vec<String>,
    /// How many snapshots or backups the last run kept because another schedule may have made them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) unowned: Option<usize>,
    /// The task of the run in progress.
    #[serde(skip)]
    pub(crate) task: Option<u64>,
    /// Earliest time of the next attempt after a temporary failure.
    #[serde(skip)]
    pub(crate) retry: Option<Timestamp>,
}

impl Record {
    pub(crate) fn new() -> Self {
        let now = Timestamp::now();
        Self {
            created: now,
            last_run: now,
            last_success: None,
            problem: None,
            failures: 0,
            shared: None,
            claim: None,
            made: Vec::new(),
            unowned: None,
            task: None,
            retry: None,
        }
    }
}

pub(crate) fn due_time(schedule: &Schedule, record: &Record) -> Option<Timestamp> {
    let retry = retry_time(record.failures, record.last_run);
    timing(schedule)
        .due(record.last_run, retry, Timestamp::now())
        .map(|due| due.max(record.retry.unwrap_or(due)))
}

pub(crate) const fn timing(schedule: &Schedule) -> Timing {
    Timing(schedule.every, schedule.at, schedule.paused)
}

/// The state of all schedules.
pub(crate) struct State {
    pub(crate) records: Mutex<Records>,
    pub(crate) run_ended: Notify,

    /// On a SAN: the VM backups that wait to learn whether the guest was frozen, by task number.
    pub(crate) thaws: Mutex<BTreeMap<u64, oneshot::Sender<bool>>>,
    /// Locked during an exchange with the gateway group, and from a claim until its run has started.
    pub(crate) exchanging: tokio::sync::Mutex<()>,
    loaded: Once,
    refreshing: Mutex<()>,
    /// What this process last wrote. Locked during a write.
    saved: tokio::sync::Mutex<Records>,
}

impl State {
    pub(crate) fn new() -> Self {
        Self {
            records: Mutex::default(),
            run_ended: Notify::new(),

            thaws: Mutex::default(),
            exchanging: tokio::sync::Mutex::default(),
            loaded: Once::new(),
            refreshing: Mutex::default(),
            saved: Records::new().into(),
        }
    }

    /// Loads the file once, gives each schedule a record, and checks the clock. Waits for the disk.
    pub(crate) fn refresh(&self, admin: &Admin) -> Result<()> {
        self.loaded
            .call_once(|| match load(&admin.data_dir().path().join(FILE_NAME)) {
                Ok(records) => *self.records.lock() = records,
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => {
                    tracing::warn!(%error, "cannot read {FILE_NAME}; missed runs are not repeated")
                }
            });
        let _one_at_a_time = self.refreshing.lock();
        admin.check_clock();
        // Expiry is suspended before the records change, because they are the only evidence of the jump.
        let latest = self.records.lock().values().map(|it| it.last_run).max();
        let elapsed = latest.map_or(0, |latest| {
            Timestamp::now().as_second() - latest.as_second()
        });
        if elapsed < -CLOCK_JUMP_SECONDS {
            admin.suspend_expiry(elapsed);
        }
        let mut records = self.records.lock();
        let (schedules, now) = (&admin.current()?.document.schedules, Timestamp::now());
        records.retain(|name, record| {
            record.task.is_some() || schedules.iter().any(|schedule| schedule.name == *name)
        });
        for schedule in schedules {
            let record = records
                .entry(schedule.name.clone())
                .or_insert_with(Record::new);
            let elapsed = now.as_second() - record.last_run.as_second();
            // The clock went back. The schedule must not wait for it to catch up.
            if elapsed < -CLOCK_JUMP_SECONDS {
                (record.last_run, record.retry) = (now, None);
                record.created = record.created.min(now);
            }
        }
        Ok(())
    }

    /// Writes the records if they changed. After a failure the next call tries again.
    pub(crate) async fn save(&self, admin: &Admin) {
        let mut saved = self.saved.lock().await;
        let schedules = self.records.lock().clone();
        if schedules == *saved {
            return;
        }
        let path = admin.data_dir().path().join(FILE_NAME);
        let write = move || -> io::Result<Records> {
            let stored = Stored {
                version: VERSION,
                schedules,
            };
            atomic_file::write(&path, &serde_json::to_vec_pretty(&stored)?)
                .map_err(io::Error::other)?;
            Ok(stored.schedules)
        };
        match tasks::blocking(write)
            .await
            .unwrap_or_else(|problem| Err(io::Error::other(problem)))
        {
            Ok(written) => *saved = written,
            Err(error) => tracing::warn!(%error, "cannot write {FILE_NAME}"),
        }
    }
}

fn load(path: &Path) -> io::Result<Records> {
    let stored: Stored = serde_json::from_slice(&fs::read(path)?)?;
    match stored.version {
        VERSION => Ok(stored.schedules),
        other => Err(io::Error::other(format!("unknown version {other}"))),
    }
}
