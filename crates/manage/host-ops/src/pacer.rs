//! Paces the loops that follow the settings, the accounts and the cluster, so that an idle host does not poll.

use std::time::Duration;

use changes::Admin;
use cluster_ops::ClusterHost;
use tokio::sync::watch;
use tokio::time::{Interval, sleep};

/// Periods between two passes while nothing changes.
const IDLE_PERIODS: u32 = 20;

/// Decides when a loop makes its next pass. Create it before the first pass.
#[derive(Debug)]
pub struct Pacer {
    host: ClusterHost,
    settings: watch::Receiver<()>,
    cluster: watch::Receiver<()>,
    polls: Interval,
    idle: Interval,
    was_polling: bool,
}

impl Pacer {
    /// Paces at `period`.
    pub fn new(admin: &Admin, host: &ClusterHost, period: Duration) -> Self {
        Self {
            host: host.clone(),
            settings: admin.watch_changes(),
            cluster: host.watch_changes(),
            polls: tasks::ticks(period),
            idle: tasks::ticks(period * IDLE_PERIODS),
            was_polling: true,
        }
    }

    /// Waits at most one period on a cluster node or if `must_poll`. Otherwise waits for a change.
    pub async fn wait(&mut self, must_poll: bool) {
        let is_polling = must_poll || self.host.node().is_some();
        // The reason to poll may have ended during the last pass, so one more pass follows.
        if std::mem::replace(&mut self.was_polling, is_polling) || is_polling {
            self.polls.tick().await;
            return;
        }
        tokio::select! {
            _ = self.idle.tick() => return,
            Ok(()) = self.settings.changed() => {}
            Ok(()) = self.cluster.changed() => {}
        }
        self.was_polling = true;
        // Gives the request that made the change time to respond before a pass closes its listener.
        sleep(self.polls.period() / 2).await;
    }
}
