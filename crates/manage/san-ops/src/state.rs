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

/// The contents of a [`SanOps`].
#[expect(missing_debug_implementations, reason = "`SanOps` has one")]
pub struct Inner {
    host: HostOps,
    pub(crate) backups: backup_jobs::Jobs,
    pub(crate) exports: Exports,
    pub(crate) files: crate::files::Sessions,
    pub(crate) pools: pool_state::State,
    pub(crate) schedules: schedule_state::State,
}

impl SanOps {
    /// Creates the state.
    pub fn new(host: HostOps) -> Self {
        Self(Arc::new(Box::new(Inner {
            backups: backup_jobs::Jobs::open(host.data_dir().path()),
            host,
            exports: Exports::default(),
            files: crate::files::Sessions::default(),
            pools: pool_state::State::default(),
            schedules: schedule_state::State::new(),
        })))
    }

    /// The last measurement of the pools.
    pub fn pool_views(&self) -> Vec<PoolView> {
        self.pools.views.lock().clone()
    }
}

impl Deref for SanOps {
    type Target = Inner;

    fn deref(&self) -> &Inner {
        &self.0
    }
}

impl Deref for Inner {
    type Target = HostOps;

    fn deref(&self) -> &HostOps {
        &self.host
    }
}

impl fmt::Debug for SanOps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.host.fmt(f)
    }
}
