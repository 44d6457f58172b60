//! The state that all handlers share.

use std::fmt;
use std::ops::Deref;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use api::Result;
use axum::extract::FromRef;
use changes::Admin;
use cluster_ops::ClusterHost;
use host_ops::HostOps;
use host_ops::creation::Tracker;
use host_ops::validator::Validator;
use monitoring::log_file;
use monitoring::performance::History;
use node::Once;
use san_ops::SanOps;
use vm_ops::VmOps;

use crate::certificate::Certificate;
use crate::listen_addresses::Bound;

/// The running service as handlers see it. Cheap to clone. Dereferences to [`SanOps`], and from there to
/// [`HostOps`] and [`Admin`].
///
/// The contents are behind a trait object, so that the compiler does not prove `Send` for them in every handler.
#[derive(Clone)]
pub struct App(Arc<dyn Deref<Target = Inner> + Send + Sync>);

/// The contents of an [`App`].
#[expect(missing_debug_implementations, reason = "`App` has one")]
pub struct Inner {
    san: SanOps,
    /// The operations on VMs and pool disks.
    pub(crate) vms: VmOps,
    /// The operations on the replicated storage.
    pub(crate) storage: storage_ops::StorageOps,
    /// The addresses that have an HTTPS listener.
    pub(crate) bound: Bound,
    /// I/O history of the devices.
    pub history: Arc<History>,
    /// TLS certificate of the console and the API.
    pub(crate) certificate: Arc<Certificate>,
    /// Takes its place for the names that it covers.
    pub(crate) site_certificate: certificates::Certificates,
    /// Progress and report of creating a cluster.
    pub(crate) creation: Tracker,
    /// Stored answers to requests with an idempotency key.
    pub(crate) repeats: Once,
    /// Usage history of the host and its VMs.
    pub usage: Arc<monitoring::history::Store>,
    pub(crate) validator: Arc<Validator>,
}

impl App {
    /// Creates the state. `history` is filled by [`monitoring::performance::follow`].
    pub fn new(admin: Admin, cluster: ClusterHost, history: Arc<History>) -> Self {
        let validator = Arc::new(Validator::new(admin.clone(), cluster.clone()));
        let host = HostOps::new(admin, cluster);
        let (san, site_certificate) = (
            SanOps::new(host.clone()),
            certificates::Certificates::new(host.clone()),
        );
        let vms = VmOps::new(san.tasks().clone(), san.events().clone(), move || {
            host.node().map(vm_ops::Node::new)
        });
        Self(Arc::new(Box::new(Inner {
            storage: storage_ops::StorageOps::new(san.clone()),
            san,
            vms,
            validator,
            history,
            bound: Bound::default(),
            certificate: Arc::default(),
            site_certificate,
            creation: Tracker::default(),
            repeats: Once::default(),
            usage: Arc::default(),
        })))
    }

    pub(crate) fn resume_tasks(&self) {
        san_ops::resume_tasks(self);
        vm_ops::resume_tasks(&self.vms);
        storage_ops::resume_tasks(&self.storage);
        self.tasks().resume(|goal: cluster_ops::outcome::Goal, _| {
            let checked = goal.check(self.cluster().clone());
            Box::pin(async { checked.await.map_err(host_ops::cluster_problem) })
        });
        crate::disk_outcome::resume_tasks(self.tasks());
        self.tasks().fail_interrupted();
    }

    /// Ends the interrupted tasks, and runs the background work of the operations until the future is dropped.
    #[boxed::future]
    pub async fn follow_operations(self) {
        self.resume_tasks();
        tokio::join!(
            san_ops::follow(self.san.clone()),
            storage_ops::follow(self.storage.clone()),
            host_ops::site::follow(HostOps::clone(&self)),
            host_ops::site::backup::follow(HostOps::clone(&self)),
            vm_ops::follow(self.vms.clone(), self.cluster().clone())
        );
    }

    /// The lines that this service logged in the last `seconds`.
    pub(crate) async fn read_log(&self, seconds: u64) -> Result<Vec<String>> {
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
    type Target = Inner;

    fn deref(&self) -> &Inner {
        &self.0
    }
}

impl Deref for Inner {
    type Target = SanOps;

    fn deref(&self) -> &SanOps {
        &self.san
    }
}

impl FromRef<App> for Admin {
    fn from_ref(app: &App) -> Self {
        Self::clone(app)
    }
}

impl fmt::Debug for App {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("App").field(&self.san).finish()
    }
}
