//! The state that the operations of a SAN share.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use api::pools::PoolView;
use host_ops::HostOps;

use crate::snapshot_exports::Exports;
use crate::{pool_state, schedule_state};

/// A running SAN. Cheap to clone. Dereferences to [`HostOps`].
///
/// The contents are behind a trait object, so that the compiler does not prove `Send` for them in every operation.
#[derive(Clone)]
pub struct SanOps(Arc<dyn Deref<Target = Inner> + Send + Sync>);

struct Inner {
    host: HostOps,
    backups: backup_jobs::Jobs,
    exports: Exports,
    pools: pool_state::State,
    schedules: schedule_state::State,
}

impl SanOps {
    /// Creates the state.
    pub fn new(host: HostOps) -> Self {
        Self(Arc::new(Box::new(Inner {
            backups: backup_jobs::Jobs::open(host.data_dir().path()),
            host,
            exports: Exports::default(),
            pools: pool_state::State::default(),
            schedules: schedule_state::State::new(),
        })))
    }

    /// The last measurement of the pools.
    pub fn pool_views(&self) -> Vec<PoolView> {
        self.0.pools.views.lock().clone()
    }

    pub(crate) fn backups(&self) -> &backup_jobs::Jobs {
        &self.0.backups
    }

    pub(crate) fn exports(&self) -> &Exports {
        &self.0.exports
    }

    pub(crate) fn pools(&self) -> &pool_state::State {
        &self.0.pools
    }

    pub(crate) fn schedules(&self) -> &schedule_state::State {
        &self.0.schedules
    }
}

impl Deref for SanOps {
    type Target = HostOps;

    fn deref(&self) -> &HostOps {
        &self.0.host
    }
}

impl fmt::Debug for SanOps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.host.fmt(f)
    }
}
