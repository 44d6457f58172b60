//! This host's delivery state in `events/alerts.json`, so that a restart neither loses nor repeats an alert.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use events::{Event, Filter, Store};
use jiff::Timestamp;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use settings::Alert;
use tasks::blocking;
use tokio::task::JoinSet;
use trust::files;

use super::ledger::Ledgers;
use super::problems::{Problems, json};
use super::source::{Mirror, logged_events};

/// An event, by number and time: after a power cut numbers may be given out again.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
struct Mark {
    id: u64,
    time: Timestamp,
}

impl Mark {
    /// The number of the last of `events` that is not newer than the mark.
    fn position(self, events: &[Event]) -> u64 {
        let last = events
            .iter()
            .rfind(|event| event.id <= self.id && event.time <= self.time);
        last.map_or(0, |event| event.id)
    }
}

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct State {
    /// The ledgers of the host stream.
    pub(super) host: Ledgers,
    /// The ledgers of the cluster stream, below feature level 5.
    pub(super) cluster: Ledgers,
    /// The host's problems that are in the event log.
    pub(super) host_problems: Problems,
    /// The cluster's problems that are in the event log.
    pub(super) cluster_problems: Problems,
    pub(super) mirror: Mirror,
    /// The newest event when the ledgers were saved.
    last_event: Mark,
}

#[derive(Debug)]
pub(super) struct Checkpoints {
    pub(super) state: State,
    file: PathBuf,
    /// The cursors in `told.json`, where the first release kept the last delivered event of each alert.
    released: BTreeMap<String, u64>,
    saved: Vec<u8>,
    /// At most one write is in progress, also when the disk hangs.
    saving: JoinSet<Result<Vec<u8>, trust::TrustError>>,
    failing: bool,
}

async fn read<T: DeserializeOwned>(file: PathBuf) -> Option<T> {
    let text = blocking(move || std::fs::read(file)).await.ok()?.ok()?;
    serde_json::from_slice(&text).ok()
}

impl Checkpoints {
    /// Loads the state of the last run. Without it, open problems are sent again and earlier events are not sent.
    pub(super) async fn load(directory: &Path, log: &Store) -> Self {
        let file = directory.join("alerts.json");
        let stored: Option<State> = read(file.clone()).await;
        let marks: BTreeMap<String, Mark> = match stored {
            Some(_) => BTreeMap::new(),
            None => read(directory.join("told.json")).await.unwrap_or_default(),
        };
        let (mut state, events) = (stored.unwrap_or_default(), logged_events(log, 0));
        for ledger in state.host.values_mut() {
            ledger.cursor = ledger.cursor.min(state.last_event.position(&events));
        }
        Self {
            saved: json(&state),
            state,
            file,
            released: marks
                .into_iter()
                .map(|(key, mark)| (key, mark.position(&events)))
                .collect(),
            saving: JoinSet::new(),
            failing: false,
        }
    }

    /// The last event that the first release delivered to an alert.
    pub(super) fn take_released_cursor(&mut self, alert: &Alert) -> Option<u64> {
        self.released.remove(&format!(
            "{} {:?} {}",
            alert.name,
            alert.severity,
            alert.codes.join(" ")
        ))
    }

    /// Starts to write the state if it has changed. Alerts are sent even if the disk is full or hangs.
    pub(super) fn save(&mut self, log: &Store) {
        match self.saving.try_join_next() {
            Some(Ok(Ok(saved))) => (self.saved, self.failing) = (saved, false),
            Some(Ok(Err(error))) if !self.failing => {
                self.failing = true;
                tracing::warn!(%error, "cannot save the delivery state of alerts");
            }
            _ => {}
        }
        if !self.state.host.is_empty()
            && let Some(last) = log
                .query(&Filter {
                    limit: Some(1),
                    ..Filter::default()
                })
                .pop()
        {
            self.state.last_event = Mark {
                id: last.id,
                time: last.time,
            };
        }
        let text = json(&self.state);
        if self.saving.is_empty() && text != self.saved {
            let file = self.file.clone();
            self.saving
                .spawn_blocking(move || files::write(&file, &text).map(|()| text));
        }
    }
}
