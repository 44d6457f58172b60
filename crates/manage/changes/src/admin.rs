//! [`Admin`]: the handle through which the settings of a running service are read and changed, one change at a time.
//!
//! ```text
//! edit the document ─► plan and check ─► stage (durable, not active) ─► data path prepares
//!                                                                        │ fails: discard
//!                                      event ◄─ data path commits ◄─ activate
//!                                                                        │ fails: data path undoes
//! ```
//!
//! Secrets take the same steps. New secrets, and the removal of secrets that no account refers to, are staged and
//! activated together with the document.
//!
//! A change runs as its own task, so a client that disconnects cannot leave it half done. No request worker waits for
//! a disk: reads have a timeout ([`Admin::look`]), and writes run to completion on a blocking thread. If the process
//! ends between activation and commit, the next start serves the new settings, although the change was not acknowledged.

mod audit;
mod ceph_calls;
mod disk_claim;
mod group_keys;
mod keys;
mod policy;
mod pools;
mod reconcile;
mod replacement;
mod scheduling;
mod sharing;
mod snapshot_locks;
pub mod testing;
mod transaction;
mod validate;

use std::collections::HashSet;
use std::ops::Deref;
use std::sync::Arc;

use api::view::Applied;
use api::{Code, Problem};
use auth::socket_access::SocketAccess;
use auth::{Authenticator, Caller};
use iscsi_target::ServiceError;
use parking_lot::{Mutex, RwLock};
use secrecy::{ExposeSecret, SecretString};
use services::attachments::Initiator;
use services::branch_cache::BranchCache;
use services::san::San;
use settings::{Document, Loaded, Plan, Secrets, Store};
use tasks::Tasks;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};

use crate::data_dir::DataDir;
use crate::path_probe::PathProbe;
use crate::removals::Removals;
use crate::{errors, limits};

pub use audit::handed_over;
pub use disk_claim::DiskClaim;
pub use keys::{Keys, new_key};
pub use scheduling::StopBounds;
pub use validate::{check, check_new};

/// The running service as the socket's requests see it. Cheap to clone.
///
/// What is inside is hidden from the compiler: it would prove for each request anew that all of it may go from one
/// thread to another, which took a third of the service's build.
#[derive(Clone)]
pub struct Admin(Arc<dyn Deref<Target = Inner> + Send + Sync>);

impl std::fmt::Debug for Admin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Admin").field(&**self.0).finish()
    }
}

#[derive(Debug)]
struct Inner {
    parts: Arc<Parts>,
    /// Lets tests fail or interrupt the steps of an operation.
    faults: std::sync::OnceLock<testing::Faults>,
    tasks: Tasks,
    ceph: ceph_calls::CephCalls,
    clock: snapshot_locks::ClockWatch,
    changed: watch::Sender<()>,
    /// Held along a change.
    changing: Arc<tokio::sync::Mutex<()>>,
    /// Places of those that wait for their turn to change something.
    waiting: Semaphore,
    /// Places of those that look at the data directory at once.
    looking: Arc<Semaphore>,
    looking_at_disks: Arc<Semaphore>,
    /// What looks at other disks.
    paths: PathProbe,
    /// Files that are being deleted.
    removals: Removals,
    /// Who may come over the network.
    people: Authenticator,
    /// Disks that something is being done to.
    at_work: Arc<Mutex<HashSet<String>>>,
    /// Locked over the disk's work: on blocking threads alone, along a change.
    secrets: Mutex<Secrets>,
    /// The secrets in force. Locked only to copy the pointer or to put another in its place.
    secrets_now: RwLock<Arc<Secrets>>,
}

/// What an [`Admin`] is made of.
#[derive(Debug)]
pub struct Parts {
    /// The data directory.
    pub data_dir: DataDir,
    /// The iSCSI service.
    pub service: San,
    /// The settings store.
    pub store: Store,
    /// The event store.
    pub events: events::Store,
    /// Access control of the management socket.
    pub door: SocketAccess,
    /// What this host attaches.
    pub attached: Initiator,
    /// The branch cache, where that is the service's role.
    pub branched: Option<Arc<BranchCache>>,
    /// Runs the data path's control plane, and what is asked of it.
    pub control: Handle,
}

/// Who asks for a change, on what condition, and why.
#[derive(Clone, Debug)]
pub struct By {
    /// The authenticated caller.
    pub caller: Caller,
    /// The settings generation that must still be active.
    pub expect: Option<u64>,
    /// The reason that the caller gave.
    pub why: Option<String>,
}

/// Secrets that come with a change, by name.
pub type NewSecrets = Vec<(String, SecretString)>;

/// A change that is in force.
#[derive(Debug)]
pub struct Changed<T> {
    /// The active settings generation.
    pub generation: u64,
    /// The generation was made by it; otherwise all was in force already.
    pub made: bool,
    /// Unified diff; empty when the settings are as they were.
    pub diff: String,
    /// Names of the secrets that are new or replaced.
    pub secrets: Vec<String>,
    /// Names of the secrets that went, as no account names them any more.
    pub secrets_removed: Vec<String>,
    /// What comes into force later, or did not quite work.
    pub notes: Vec<String>,
    /// It holds, but something that had to end before it has not ended, or not well. What follows
    /// from the change is to be done all the same; then this is the answer.
    pub(crate) overdue: Option<Problem>,
    /// What the edit gave.
    pub value: T,
}

impl<T> Changed<T> {
    /// The API response for this change.
    pub const fn applied(&self) -> Applied {
        Applied {
            generation: self.generation,
        }
    }

    /// The answer when nothing else is to be done.
    pub fn settled(mut self) -> Result<Self, Problem> {
        self.overdue.take().map_or(Ok(self), Err)
    }

    fn with<U>(self, value: U) -> Changed<U> {
        Changed {
            generation: self.generation,
            made: self.made,
            diff: self.diff,
            secrets: self.secrets,
            secrets_removed: self.secrets_removed,
            notes: self.notes,
            overdue: self.overdue,
            value,
        }
    }
}

/// Boxed, so that the transaction is compiled for each result type, not for each caller.
type Edit<T> = Box<dyn FnOnce(&mut Document) -> Result<(T, NewSecrets), Problem> + Send>;
type Changing<'a, T> = boxed::BoxFuture<'a, Result<Changed<T>, Problem>>;

/// Something done that is no change of the settings, for its event.
#[derive(Clone, Debug)]
pub struct AuditEntry {
    /// Event code.
    pub code: &'static str,
    /// The object concerned.
    pub subject: String,
    /// What was done; follows the caller's name in the message.
    pub what: String,
}

impl Admin {
    /// Creates the handle. `secrets` are the active secrets.
    pub fn new(parts: Parts, secrets: Secrets) -> Self {
        let people = Authenticator::of(parts.data_dir.path());
        let parts = Arc::new(parts);
        let weak = Arc::downgrade(&parts);
        let revision = move || {
            let current = weak.upgrade().and_then(|parts| parts.store.current());
            current.map_or(0, |current| current.generation.number)
        };
        let records = Some(parts.data_dir.path().join("tasks"));
        let admin = Self(Arc::new(Box::new(Inner {
            tasks: Tasks::open(records, parts.events.clone(), Box::new(revision)),
            parts,
            faults: std::sync::OnceLock::new(),
            ceph: ceph_calls::CephCalls::default(),
            clock: snapshot_locks::ClockWatch::new(),
            changing: Arc::default(),
            waiting: Semaphore::new(limits::CHANGES_WAITING_MAX),
            looking: Arc::new(Semaphore::new(limits::LOOKING_MAX)),
            looking_at_disks: Arc::new(Semaphore::new(limits::LOOKING_AT_DISKS_MAX)),
            paths: PathProbe::default(),
            removals: Removals::default(),
            people,
            changed: watch::Sender::new(()),
            at_work: Arc::default(),
            secrets_now: RwLock::new(Arc::new(secrets.clone())),
            secrets: Mutex::new(secrets),
        })));
        admin.install_outgoing();
        admin
    }

    /// Applies the active settings and password to this process's outgoing connections.
    fn install_outgoing(&self) {
        if let Some(current) = self.store().current() {
            let password = self.secret_of(settings::PROXY_SECRET);
            outgoing::install(current.document.outgoing.resolve(password.as_deref()));
        }
    }

    /// The iSCSI service.
    pub fn san(&self) -> &San {
        &self.0.parts.service
    }

    /// The settings store.
    pub fn store(&self) -> &Store {
        &self.0.parts.store
    }

    /// The event store.
    pub fn events(&self) -> &events::Store {
        &self.0.parts.events
    }

    /// Long-running tasks.
    pub fn tasks(&self) -> &Tasks {
        &self.0.tasks
    }

    /// Users, tokens and sessions.
    pub fn auth(&self) -> &Authenticator {
        &self.0.people
    }

    /// Inspects paths on other disks, with a timeout.
    pub fn paths(&self) -> &PathProbe {
        &self.0.paths
    }

    /// Image files that are being deleted.
    pub fn removals(&self) -> &Removals {
        &self.0.removals
    }

    /// The runtime of the iSCSI service's control plane.
    pub fn control(&self) -> &Handle {
        &self.0.parts.control
    }

    /// This host's initiator.
    pub fn initiator(&self) -> &Initiator {
        &self.0.parts.attached
    }

    /// Takes a disk for one piece of work; none while there is another.
    pub fn working_on(&self, disk: &str) -> Option<DiskClaim> {
        let disks = Arc::clone(&self.0.at_work);
        let disk = disk.to_owned();
        let taken = disks.lock().insert(disk.clone());
        taken.then(|| DiskClaim::new(disks, disk))
    }

    /// The data directory.
    pub fn data_dir(&self) -> &DataDir {
        &self.0.parts.data_dir
    }

    /// Access control of the management socket.
    pub fn socket_access(&self) -> &SocketAccess {
        &self.0.parts.door
    }

    /// Reports each change of the settings or accounts.
    pub fn watch_changes(&self) -> watch::Receiver<()> {
        self.0.changed.subscribe()
    }

    /// Wakes the receivers of [`Self::watch_changes`].
    pub fn announce_change(&self) {
        self.0.changed.send_replace(());
    }

    /// The settings in force.
    pub fn current(&self) -> Result<Arc<Loaded>, Problem> {
        self.store().current().ok_or_else(|| {
            Problem::new(Code::Internal, "the service has not loaded any settings")
                .next("restart the service")
        })
    }

    /// Whether the secrets store has a secret of this name.
    pub fn has_secret(&self, name: &str) -> bool {
        self.secrets().contains(name)
    }

    /// The secret of this name.
    pub fn secret_of(&self, name: &str) -> Option<String> {
        let secrets = self.secrets();
        secrets
            .get(name)
            .map(|secret| secret.expose_secret().to_owned())
    }

    /// The file with the secrets.
    pub fn secrets_path(&self) -> std::path::PathBuf {
        self.secrets().path().to_owned()
    }

    /// The secrets in force.
    fn secrets(&self) -> Arc<Secrets> {
        Arc::clone(&self.0.secrets_now.read())
    }

    /// Changes the secrets, and shows what came of it. Waits for the disk.
    fn change_secrets<T>(&self, change: impl FnOnce(&mut Secrets) -> T) -> T {
        let mut secrets = self.0.secrets.lock();
        let changed = change(&mut secrets);
        *self.0.secrets_now.write() = Arc::new(secrets.clone());
        self.install_outgoing();
        changed
    }

    /// Edits the document and makes the result be in force.
    pub fn edit<T: Send + 'static>(
        &self,
        by: By,
        what: String,
        edit: impl FnOnce(&mut Document) -> Result<T, Problem> + Send + 'static,
    ) -> Changing<'_, T> {
        self.edit_with_secrets(by, what, |document| Ok((edit(document)?, Vec::new())))
    }

    /// As [`Admin::edit`], with secrets that come with it.
    pub fn edit_with_secrets<T: Send + 'static>(
        &self,
        by: By,
        what: String,
        edit: impl FnOnce(&mut Document) -> Result<(T, NewSecrets), Problem> + Send + 'static,
    ) -> Changing<'_, T> {
        Box::pin(self.queue_edit(by, what, Box::new(edit)))
    }

    async fn queue_edit<T: Send + 'static>(
        &self,
        by: By,
        what: String,
        edit: Edit<T>,
    ) -> Result<Changed<T>, Problem> {
        let changed =
            self.alone(move |admin| async move { admin.edit_all_alone(&by, &what, edit).await });
        changed.await?.settled()
    }

    /// As [`Admin::edit`], for work that runs within [`Admin::alone`] already, and that goes on
    /// where the change is overdue.
    pub fn edit_alone<'a, T: Send + 'static>(
        &'a self,
        by: &'a By,
        what: &'a str,
        edit: impl FnOnce(&mut Document) -> Result<T, Problem> + Send + 'static,
    ) -> Changing<'a, T> {
        self.edit_all_alone(by, what, |document| Ok((edit(document)?, Vec::new())))
    }

    /// As [`Admin::edit_with_secrets`], likewise.
    pub fn edit_all_alone<'a, T: Send + 'static>(
        &'a self,
        by: &'a By,
        what: &'a str,
        edit: impl FnOnce(&mut Document) -> Result<(T, NewSecrets), Problem> + Send + 'static,
    ) -> Changing<'a, T> {
        Box::pin(self.with_shared(Box::pin(self.edit_current(by, what, Box::new(edit)))))
    }

    async fn edit_current<T: Send + 'static>(
        &self,
        by: &By,
        what: &str,
        edit: Edit<T>,
    ) -> Result<Changed<T>, Problem> {
        self.expected(by)?;
        // Looks at files, and at every line of the document.
        let looked = self.look(|admin| {
            let mut document = admin.current()?.document.clone();
            let (value, secrets) = edit(&mut document)?;
            let check = |document: &Document| admin.check_with(document, &secrets);
            let plan = admin.store().propose(document, &check);
            let plan = plan.map_err(|error| errors::propose(&error))?;
            Ok((value, secrets, plan))
        });
        let (value, secrets, mut plan) = looked.await?;
        // Who typed a command has not seen the text that the lines would be of.
        for problem in &mut plan.checks {
            (problem.line, problem.column) = (0, 0);
        }
        let changed = self.change(by, what, plan, secrets).await?;
        Ok(changed.with(value))
    }

    /// Makes a plan be in force, and with it the secrets it comes with: all of it, or nothing.
    pub async fn carry_out(
        &self,
        by: By,
        what: String,
        plan: impl FnOnce(&Self) -> Result<(Plan, NewSecrets), Problem> + Send + 'static,
    ) -> Result<Changed<()>, Problem> {
        let changed = self.alone(move |admin| async move {
            let change = async {
                admin.expected(&by)?;
                let (plan, secrets) = admin.look(plan).await?;
                admin.change(&by, &what, plan, secrets).await
            };
            admin.with_shared(Box::pin(change)).await
        });
        changed.await?.settled()
    }

    /// Does something that is no change of the settings, in its turn, and records it, also where
    /// nobody waits for the answer any more.
    pub async fn act<F>(
        &self,
        by: By,
        deed: AuditEntry,
        work: impl FnOnce(San) -> F + Send + 'static,
    ) -> Result<(), Problem>
    where
        F: Future<Output = Result<(), ServiceError>> + Send + 'static,
    {
        self.alone(move |admin| async move {
            admin.expected(&by)?;
            let done = admin.ask(work(admin.san().clone())).await;
            let done = done.map_err(|error| (overdue(&error), errors::service(&error)));
            match &done {
                Ok(()) => admin.audit(&by, &deed, None),
                Err((true, problem)) => admin.audit(&by, &deed, Some(problem)),
                Err((false, _)) => {}
            }
            done.map_err(|(_, problem)| problem)
        })
        .await
    }

    /// Refuses a change whose caller read another generation, or may not make it any more.
    pub fn expected(&self, by: &By) -> Result<(), Problem> {
        self.auth().still(&by.caller)?;
        let now = &self.current()?.generation;
        match by.expect {
            Some(expect) if expect != now.number => Err(Problem::new(
                Code::GenerationConflict,
                format!("the settings have changed since revision {expect}"),
            )
            .detail(format!(
                "the active revision is {}, created by {} ({})",
                now.number, now.who, now.why
            ))
            .next("review the current settings with `sanctum settings show`, then try again")),
            _ => Ok(()),
        }
    }

    /// The settings with all secrets under a passphrase. Takes a second or so.
    pub fn export(
        &self,
        document: &Document,
        passphrase: &SecretString,
    ) -> Result<String, Problem> {
        settings::export(document, Some((&*self.secrets(), passphrase)))
            .map_err(|error| errors::export(&error))
    }
}

/// Whether what was asked for holds in spite of the error.
const fn overdue(error: &ServiceError) -> bool {
    matches!(
        error,
        ServiceError::Stuck { .. } | ServiceError::Unflushed { .. }
    )
}
