//! Who ended without being asked to.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use cluster::Place;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::family::Process;
use crate::log;

/// Places whose process ended by itself. No more of them wait here than there are places.
#[derive(Debug, Default)]
pub(crate) struct Ended {
    told: Mutex<BTreeSet<Place>>,
    watched: Mutex<BTreeMap<Place, Process>>,
    news: Notify,
}

impl Ended {
    /// The next one, once there is one.
    pub(crate) async fn next(&self) -> Place {
        loop {
            if let Some(place) = self.told.lock().pop_first() {
                return place;
            }
            self.news.notified().await;
        }
    }

    pub(crate) fn tell(&self, place: &Place) {
        self.told.lock().insert(place.clone());
        self.news.notify_one();
    }

    /// Tells when a process that a place rests on has ended, and writes into its log how it did.
    pub(crate) fn watch(self: &Arc<Self>, place: &Place, process: Process, log: PathBuf) {
        if self.watched.lock().insert(place.clone(), process) == Some(process) {
            return;
        }
        let (all, place) = (self.clone(), place.clone());
        boxed::spawn(async move {
            if let Some(how) = process.ended().await {
                log::add(&log, &how);
            }
            let mut watched = all.watched.lock();
            if watched.get(&place) == Some(&process) {
                watched.remove(&place);
                all.tell(&place);
            }
        });
    }

    /// What happens at a place from now on is what was asked for.
    pub(crate) fn forget(&self, place: &Place) {
        self.watched.lock().remove(place);
        self.told.lock().remove(place);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::place;

    #[tokio::test]
    async fn each_is_told_once_and_none_that_was_stopped() {
        let ended = Ended::default();
        for name in ["a", "b", "b", "c"] {
            ended.tell(&place(name));
        }
        ended.forget(&place("a"));
        assert_eq!(ended.next().await, place("b"));
        assert_eq!(ended.next().await, place("c"));
        let more = tokio::time::timeout(std::time::Duration::from_millis(5), ended.next());
        assert!(more.await.is_err());
    }
}
