//! The SMB front end: read-only shares of the published directories.
//!
//! The crates `smb` and `smb-auth` have the protocol. Each connection has a thread ([`connection`]) that drives the
//! engine and serves its calls ([`host`]) with blocking I/O. Other threads reach a connection through its [`mailbox`].

mod admission;
mod catalog;
mod connection;
mod disk;
mod file;
mod hashes;
mod host;
mod lease;
mod limits;
mod logon;
mod mailbox;
mod names;
mod notify;
mod quota;
mod watcher;

use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use rustix::process::{Resource, getrlimit};

use self::admission::Connections;
use self::catalog::Catalog;
pub(super) use self::disk::Disk;
use self::hashes::HeldHashes;
use self::logon::Logons;
use self::names::Names;
use self::quota::{Quota, Rate};
use super::Server;
use super::site::Site;
use crate::config::{Content, Smb};
use crate::service::SecretOf;
use crate::status::{Status, Trouble};
use crate::store::Clock;
use crate::web::{ListenError, Listening};

/// The state that all SMB connections have in common.
pub(super) struct Shares {
    guid: [u8; 16],
    catalog: RwLock<Arc<Catalog>>,
    connections: Arc<Connections>,
    logons: Logons,
    opens: Arc<Quota>,
    listing_bytes: Arc<Quota>,
    watched_directories: Arc<Quota>,
    names: Names,
    held_hashes: HeldHashes,
    /// Response buffers that no connection is using.
    buffers: Mutex<Vec<smb::Output>>,
    logged: Mutex<Rate>,
}

impl Shares {
    pub(super) fn new(clock: &Clock) -> Self {
        // Opens get half of the descriptors, and connections, which need two each, a quarter.
        let descriptors = getrlimit(Resource::Nofile).current;
        let descriptors = descriptors.and_then(|limit| usize::try_from(limit).ok());
        let descriptors = descriptors.unwrap_or(usize::MAX);
        Self {
            guid: rand::random(),
            catalog: RwLock::default(),
            connections: Connections::new(limits::CONNECTIONS.min(descriptors / 8)),
            logons: Logons::new(clock),
            opens: Quota::new(limits::OPENS.min(descriptors / 2)),
            listing_bytes: Quota::new(limits::LISTING_BYTES),
            watched_directories: Quota::new(limits::WATCHED_DIRECTORIES),
            names: Names::default(),
            held_hashes: HeldHashes::default(),
            buffers: Mutex::default(),
            logged: Mutex::default(),
        }
    }

    /// Applies the settings, and makes every connection authorize its trees again. Returns a problem with the keytab.
    pub(super) fn apply(
        &self,
        settings: &Smb,
        published: &[(Site, &Content)],
        secret_of: SecretOf<'_>,
    ) -> Option<Trouble> {
        let (catalog, trouble) = self.catalog().updated(settings, published, secret_of);
        *self.catalog.write() = Arc::new(catalog);
        self.connections.broadcast(&smb::Event::RightsChanged);
        trouble
    }

    /// Adds the counters and problems to `status`, from memory.
    pub(super) fn status(&self, status: &mut Status) {
        let catalog = self.catalog();
        status.problems.extend(
            catalog
                .shares()
                .filter_map(|share| share.disk.trouble(&share.name)),
        );
        if let Some(smb) = &mut status.smb {
            smb.connections = self.connections.count() as u64;
            smb.sessions = self.logons.sessions();
            smb.failed_logons = self.logons.failed();
            smb.opens = self.opens.used() as u64;
            smb.principals = catalog.principals();
        }
    }

    fn catalog(&self) -> Arc<Catalog> {
        Arc::clone(&self.catalog.read())
    }

    /// Logs a refusal or failure. Clients cause these, so their rate is limited.
    fn warn(&self, client: SocketAddr, message: &str) {
        let count = self.logged.lock().add();
        if count <= limits::LOG_LINES {
            tracing::warn!(%client, "{message}");
        }
        if count == limits::LOG_LINES {
            tracing::warn!("too many SMB warnings; further ones are suppressed for up to a minute");
        }
    }
}

impl Server {
    /// Starts a check of each share's directory. The status shows the results.
    pub(super) fn probe_shares(&self) {
        for share in self.0.smb.catalog().shares() {
            share.disk.probe(share.tree.root());
        }
    }

    /// Serves the shares at `address` until the result is dropped.
    pub(crate) fn listen_smb(&self, address: SocketAddr) -> Result<Listening, ListenError> {
        Listening::with(address, |listener| {
            connection::accept(listener, Arc::clone(&self.0))
        })
    }
}
