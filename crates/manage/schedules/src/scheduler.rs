//! Starts the schedules that are due.

use jiff::Timestamp;

/// A schedule as the scheduler sees it.
#[derive(Clone, Debug, Default)]
pub struct Entry {
    /// Its name.
    pub name: String,
    /// Whether it takes snapshots. Other schedules work on a repository.
    pub is_snapshot: bool,
    /// When this host should start it.
    pub due: Option<Timestamp>,
    /// Whether a run is in progress.
    pub is_running: bool,
    /// What two runs cannot use at once.
    pub resources: Vec<String>,
}

/// A store of schedules.
pub trait Source: Send + Sync {
    /// Snapshot schedules that run at once. The other schedules have the same limit.
    const RUNS_MAX: usize;

    /// Waits until the schedules should be checked again, and lists them.
    fn next(&mut self) -> impl Future<Output = Vec<Entry>> + Send;

    /// Starts a run. A schedule that cannot start stays due.
    fn start(&self, name: &str) -> impl Future<Output = bool> + Send;
}

/// Runs the schedules of `source` until the future is dropped.
pub async fn run<S: Source>(mut source: S) {
    loop {
        let (mut active, mut due): (Vec<_>, Vec<_>) = source
            .next()
            .await
            .into_iter()
            .partition(|it| it.is_running);
        let now = Timestamp::now();
        due.retain(|entry| entry.due.is_some_and(|due| due <= now));
        due.sort_by_key(|entry| (!entry.is_snapshot, entry.due));
        for entry in due {
            if !must_wait(&entry, &active, S::RUNS_MAX) && source.start(&entry.name).await {
                active.push(entry);
            }
        }
    }
}

/// A snapshot does not wait for a backup, which can take hours. Each kind has its own `limit`.
fn must_wait(entry: &Entry, active: &[Entry], limit: usize) -> bool {
    let alike = active
        .iter()
        .filter(|it| it.is_snapshot == entry.is_snapshot);
    let ahead = active
        .iter()
        .filter(|it| it.is_snapshot || !entry.is_snapshot);
    let mut used = ahead.flat_map(|it| &it.resources);
    alike.count() >= limit || used.any(|it| entry.resources.contains(it))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_wait_for_their_resources_and_the_limit_but_snapshots_not_for_backups() {
        let entry = |is_snapshot, device: &str| Entry {
            is_snapshot,
            resources: vec![device.into()],
            ..Entry::default()
        };
        assert!(!must_wait(&entry(true, "a"), &[entry(false, "a")], 1));
        assert!(must_wait(&entry(false, "a"), &[entry(true, "a")], 2));
        assert!(!must_wait(&entry(false, "a"), &[entry(false, "b")], 2));
        assert!(must_wait(&entry(false, "a"), &[entry(false, "b")], 1));
        assert!(!must_wait(&entry(false, "a"), &[entry(true, "b")], 1));
    }
}
