//! Fixtures for the tests of this crate and of the crates above it. They panic on failure.
//!
//! The module is always compiled: a Cargo feature would make a test run build this crate and its dependents twice.

use std::path::Path;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;

use auth::socket::Socket;
use auth::socket_access::SocketAccess;
use iscsi_target::Options;
use services::attachments::Initiator;
use services::san::San;
use settings::{Document, Secrets, Store};
use tokio::runtime::Handle;

use super::{Admin, By, Parts};
use crate::data_dir::DataDir;

/// Longer than any wait that ends.
pub(crate) const BOUND: Duration = Duration::from_secs(60);

/// A service on the settings in `dir`, or on empty ones.
pub async fn serving(dir: &Path) -> Admin {
    let events = events::Store::in_memory(events::Options::default());
    serving_with(dir, events).await
}

/// A child process of another thread can hold the lock of the previous service until it starts its program.
async fn open_store(dir: &Path) -> Store {
    let deadline = tokio::time::Instant::now() + BOUND;
    loop {
        match Store::open(dir) {
            Err(settings::OpenError::InUse { .. }) if tokio::time::Instant::now() < deadline => {}
            opened => return opened.unwrap(),
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// As [`serving`], with the given event store.
pub async fn serving_with(dir: &Path, events: events::Store) -> Admin {
    let data_dir = DataDir::make(dir).unwrap();
    let store = open_store(dir).await;
    if store.load().is_err() {
        let plan = store.propose(Document::default(), &|_| Ok(())).unwrap();
        store.commit(plan, "test", "first").unwrap();
    }
    let options = Options {
        shards: 1,
        pool_bytes_per_shard: 1 << 20,
        ..Options::new(dir)
    };
    let (notices, _) = tokio::sync::mpsc::channel(8);
    let (document, secrets) = (
        store.current().unwrap().document.clone(),
        Secrets::load(dir).unwrap(),
    );
    let service = San::open(
        options,
        &document,
        super::handed_over(secrets.iter()),
        notices,
    );
    let attached = Initiator::start(data_dir.attachments(), &document, &secrets, events.clone());
    let parts = Parts {
        attached,
        branched: None,
        data_dir,
        service: service.await.unwrap(),
        store,
        events,
        door: SocketAccess::new(Socket::listen(&dir.join("s")).unwrap()),
        control: Handle::current(),
    };
    Admin::new(parts, secrets)
}

/// A local administrator, without a condition or a reason.
pub fn by() -> By {
    By::local("test".to_owned())
}

/// Holds what a change holds while the disk does not answer it, until told to let go. Where the
/// test is kept from telling, lets go by itself, and the telling fails.
pub fn hang(admin: &Admin) -> SyncSender<()> {
    let (let_go, told) = sync_channel(0);
    let (held, is_held) = sync_channel(1);
    let admin = admin.clone();
    std::thread::spawn(move || {
        admin.change_secrets(|_| {
            held.send(()).unwrap();
            let _ = told.recv_timeout(BOUND);
        });
    });
    is_held.recv().unwrap();
    let_go
}

/// Decides whether the named step of an operation runs, fails, or never returns.
pub struct Faults(pub Box<dyn Fn(&'static str) -> boxed::BoxFuture<'static, bool> + Send + Sync>);

impl std::fmt::Debug for Faults {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Faults")
    }
}

impl Admin {
    /// Installs the faults of a test.
    pub fn inject(&self, faults: Faults) {
        self.0.faults.set(faults).unwrap();
    }

    /// Marks the start of a step that can fail. Outside tests, this does nothing.
    #[boxed::future]
    pub async fn step(&self, name: &'static str) -> Result<(), api::Problem> {
        match self.0.faults.get() {
            Some(faults) if !faults.0(name).await => Err(api::Problem::new(
                api::Code::Internal,
                format!("cannot {name}"),
            )),
            _ => Ok(()),
        }
    }
}
