//! The last delivered event of each alert rule, stored so that queued alerts are sent after a restart.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use events::Event;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use settings::Alert;
use tasks::blocking;
use tokio::task::JoinHandle;
use trust::files;

/// An event, by number and time: after a power cut numbers may be given out again.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(super) struct Mark {
    id: u64,
    time: Timestamp,
}

impl Mark {
    pub(super) const fn of(event: &Event) -> Self {
        Self {
            id: event.id,
            time: event.time,
        }
    }

    /// The last event that there is now.
    pub(super) fn now(last: u64) -> Self {
        Self {
            id: last,
            time: Timestamp::now(),
        }
    }

    /// Whether an event is this one or an earlier one.
    pub(super) fn covers(&self, event: &Event) -> bool {
        event.id <= self.id && event.time <= self.time
    }
}

/// A rule that wants more than before is a new one: of what it did not want then nobody is told.
fn key(alert: &Alert) -> String {
    let codes = alert.codes.join(" ");
    format!("{} {:?} {codes}", alert.name, alert.severity)
}

/// The marks of all rules, in `events/told.json`.
#[derive(Debug)]
pub(super) struct Marks {
    file: PathBuf,
    told: BTreeMap<String, Mark>,
    changed: bool,
    /// The write under way: a disk that does not answer has one of them.
    saving: Option<JoinHandle<()>>,
}

impl Marks {
    /// Those of the last run. Without them nobody is told of what happened before this one.
    pub(super) async fn load(directory: &Path) -> Self {
        let file = directory.join("told.json");
        let at = file.clone();
        let read = blocking(move || files::read(&at)).await.ok();
        let text = read.and_then(Result::ok);
        let told = text.and_then(|text| serde_json::from_slice(&text).ok());
        Self {
            file,
            told: told.unwrap_or_default(),
            changed: false,
            saving: None,
        }
    }

    /// The number after which events have to be looked at, where `last` is that of the last one.
    pub(super) fn first(&self, last: u64) -> u64 {
        let first = self.told.values().map(|mark| mark.id).min();
        let again = self.told.values().any(|mark| mark.id > last);
        if again { 0 } else { first.unwrap_or(last) }
    }

    /// That of a rule; one that is new is told of what comes after `seen`.
    pub(super) fn of(&mut self, alert: &Alert, seen: Mark) -> Mark {
        if let Some(mark) = self.told.get(&key(alert)) {
            return *mark;
        }
        self.set(alert, seen);
        seen
    }

    pub(super) fn set(&mut self, alert: &Alert, mark: Mark) {
        self.changed |= self.told.insert(key(alert), mark) != Some(mark);
    }

    /// Forgets rules that are no more.
    pub(super) fn keep(&mut self, alerts: &[Alert]) {
        let before = self.told.len();
        let keys: BTreeSet<String> = alerts.iter().map(key).collect();
        self.told.retain(|key, _| keys.contains(key));
        self.changed |= self.told.len() != before;
    }

    /// Writes them where they have changed, without waiting for it.
    pub(super) fn save(&mut self) {
        let busy = self.saving.as_ref().is_some_and(|save| !save.is_finished());
        if busy || !std::mem::take(&mut self.changed) {
            return;
        }
        let text = serde_json::to_vec(&self.told).unwrap_or_default();
        let file = self.file.clone();
        self.saving = Some(tokio::spawn(async move {
            if let Ok(Err(error)) = blocking(move || files::write(&file, &text)).await {
                tracing::warn!(%error, "cannot save the delivery state of alerts");
            }
        }));
    }
}
