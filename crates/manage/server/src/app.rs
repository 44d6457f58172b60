//! The state that all handlers share.

use std::fmt;
use std::ops::Deref;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use api::Problem;
use axum::extract::FromRef;
use changes::Admin;
use cluster_ops::ClusterHost;
use monitoring::log_file;
use monitoring::performance::History;
use node::Once;
use node::node::Node;

use crate::certificate::Certificate;
use crate::listen_addresses::Bound;
use crate::response::cluster_problem;
use crate::snapshot_exports::Exports;
use crate::validator::Validator;

/// The running service as handlers see it. Cheap to clone. Dereferences to [`Admin`], and a handler that needs
/// nothing else can extract `State<Admin>`.
///
/// The contents are behind a trait object, so that the compiler does not prove `Send` for them in every handler.
#[derive(Clone)]
pub struct App(Arc<dyn Deref<Target = Inner> + Send + Sync>);

struct Inner {
    admin: Admin,
    backups: backup_jobs::Jobs,
    bound: Bound,
    cluster: ClusterHost,
    health: Arc<health::Monitor>,
    history: Arc<History>,
    certificate: Arc<Certificate>,
    creation: crate::creation::Tracker,
    exports: Exports,
    pools: crate::pool_state::State,
    uploads: crate::uploads::Uploads,
    pool_monitor: pool_ops::Monitor,
    repeats: Once,
    schedules: crate::schedule_state::State,
    usage: Arc<monitoring::history::Store>,
    validator: Validator,
}

impl App {
    /// Creates the state. `history` is filled by [`monitoring::performance::follow`].
    pub fn new(admin: Admin, cluster: ClusterHost, history: Arc<History>) -> Self {
        Self(Arc::new(Box::new(Inner {
            validator: Validator::new(admin.clone(), cluster.clone()),
            backups: backup_jobs::Jobs::open(admin.data_dir().path()),
            admin,
            bound: Bound::default(),
            cluster,
            health: Arc::default(),
            history,
            certificate: Arc::default(),
            creation: crate::creation::Tracker::default(),
            exports: Exports::default(),
            pools: crate::pool_state::State::default(),
            uploads: crate::uploads::Uploads::default(),
            pool_monitor: pool_ops::Monitor::default(),
            repeats: Once::default(),
            schedules: crate::schedule_state::State::new(),
            usage: Arc::default(),
        })))
    }

    /// This host's part in clusters.
    pub fn cluster(&self) -> &ClusterHost {
        &self.0.cluster
    }

    /// The cluster node of this host, for requests that need one.
    pub(crate) fn node(&self) -> Result<Node, Problem> {
        let node = self.cluster().needed();
        node.map_err(|error| cluster_problem(&error))
    }

    /// Results of the health checks.
    pub fn health(&self) -> &Arc<health::Monitor> {
        &self.0.health
    }

    /// I/O history of the devices.
    pub fn history(&self) -> &Arc<History> {
        &self.0.history
    }

    /// Usage history of the host and its VMs.
    pub fn usage(&self) -> &Arc<monitoring::history::Store> {
        &self.0.usage
    }

    /// The addresses that have an HTTPS listener.
    pub(crate) fn bound(&self) -> &Bound {
        &self.0.bound
    }

    /// TLS certificate of the console and the API.
    pub(crate) fn certificate(&self) -> &Arc<Certificate> {
        &self.0.certificate
    }

    /// Progress and report of creating a cluster.
    pub(crate) fn creation(&self) -> &crate::creation::Tracker {
        &self.0.creation
    }

    /// NBD exports of snapshots.
    pub(crate) fn exports(&self) -> &Exports {
        &self.0.exports
    }

    /// Stored answers to requests with an idempotency key.
    pub(crate) fn repeats(&self) -> &Once {
        &self.0.repeats
    }

    /// Queues and results of the backup jobs.
    pub(crate) fn backups(&self) -> &backup_jobs::Jobs {
        &self.0.backups
    }

    /// Last runs of the schedules.
    pub(crate) fn schedules(&self) -> &crate::schedule_state::State {
        &self.0.schedules
    }

    /// Work in progress on this SAN's pools.
    pub(crate) fn pools(&self) -> &crate::pool_state::State {
        &self.0.pools
    }

    /// Uploaded images.
    pub(crate) fn uploads(&self) -> &crate::uploads::Uploads {
        &self.0.uploads
    }

    /// The last survey of the cluster's pools.
    pub(crate) fn pool_monitor(&self) -> &pool_ops::Monitor {
        &self.0.pool_monitor
    }

    /// Watches the cluster's pools until the future is dropped.
    #[boxed::future]
    pub async fn follow_pools(self) {
        Box::pin(self.pool_monitor().follow(self.cluster())).await;
    }

    pub(crate) fn validator(&self) -> &Validator {
        &self.0.validator
    }

    /// The lines that this service logged in the last `seconds`.
    pub(crate) async fn read_log(&self, seconds: u64) -> Result<Vec<String>, Problem> {
        // The log is in the runtime directory, beside the directory of the roles.
        let roles = self.cluster().options().run;
        let directory = roles
            .parent()
            .map_or_else(|| roles.clone(), Path::to_path_buf);
        let within = Duration::from_secs(seconds);
        let read = tasks::blocking(move || log_file::read(&directory, within)).await?;
        read.map_err(|error| tasks::internal(&error))
    }
}

impl Deref for App {
    type Target = Admin;

    fn deref(&self) -> &Admin {
        &self.0.admin
    }
}

impl FromRef<App> for Admin {
    fn from_ref(app: &App) -> Self {
        app.0.admin.clone()
    }
}

impl fmt::Debug for App {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("App").field(&self.0.admin).finish()
    }
}
