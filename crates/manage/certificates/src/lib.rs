//! The site's TLS certificate for the web console and the API: import, signing requests and ACME.
//!
//! The nodes of a cluster share one certificate. A client gets it only for a name or address that it covers, so clients that
//! have pinned a host's own key at another address keep working.
//!
//! The answer to an `http-01` challenge is its token and the account's thumbprint. Every node can therefore answer without
//! knowing of the order.

#![forbid(unsafe_code)]

mod acme;
mod chain;
mod files;
mod limits;
mod renewal;
mod requests;
mod store;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use api::Result;
use host_ops::HostOps;
use jiff::Timestamp;
use tokio::sync::{Mutex, watch};

use crate::chain::Loaded;
use crate::store::{Acme, Stored};

/// The subject of events and health checks.
const SUBJECT: &str = "site";

/// The certificate of a running service. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Certificates {
    ops: HostOps,
    current: watch::Sender<Current>,
    /// Keeps an older read from replacing a newer one.
    reading: Arc<Mutex<()>>,
    ordering: Arc<Mutex<()>>,
}

/// What was last read without an error.
#[derive(Debug, Default)]
pub struct Current {
    stored: Stored,
    loaded: Option<Arc<Loaded>>,
}

impl Current {
    /// The account on trial comes first.
    fn accounts(&self) -> impl Iterator<Item = &Acme> {
        let trial = self
            .stored
            .trial
            .iter()
            .filter(|(_, end)| Timestamp::now() < *end);
        trial.map(|(acme, _)| acme).chain(&self.stored.acme)
    }
}

impl Certificates {
    /// Serves nothing until [`Self::follow`] runs.
    pub fn new(ops: HostOps) -> Self {
        Self {
            ops,
            current: watch::Sender::default(),
            reading: Arc::default(),
            ordering: Arc::default(),
        }
    }

    async fn refresh(&self) -> Result<Stored> {
        let _reading = self.reading.lock().await;
        let stored = store::read(&self.ops).await?;
        if stored != self.current.borrow().stored {
            let loaded = stored
                .chain
                .as_ref()
                .map(|it| it.load().map(Arc::new))
                .transpose()?;
            self.current.send_replace(Current {
                stored: stored.clone(),
                loaded,
            });
        }
        Ok(stored)
    }

    fn loaded(&self) -> Option<Arc<Loaded>> {
        self.current.borrow().loaded.clone()
    }

    /// Wakes when [`Self::challenge_ports`] may have changed.
    pub fn watch(&self) -> watch::Receiver<Current> {
        self.current.subscribe()
    }

    /// The TLS configuration for a client that asks for this name or address, if the certificate covers it.
    pub fn config_for(&self, name: &str) -> Option<Arc<rustls::ServerConfig>> {
        self.loaded()
            .filter(|it| it.covers(name))
            .map(|it| Arc::clone(&it.tls.config))
    }

    /// The ports on which an ACME server's challenges arrive.
    pub fn challenge_ports(&self) -> Vec<u16> {
        self.current
            .borrow()
            .accounts()
            .map(|acme| acme.http_port)
            .collect()
    }

    /// The answer to a plain HTTP request for this path on this port, if it is a challenge.
    pub fn challenge_answer(&self, port: u16, path: &str) -> Option<String> {
        let token = path.strip_prefix("/.well-known/acme-challenge/")?;
        let is_valid = token
            .bytes()
            .all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it));
        let current = self.current.borrow();
        let account = current
            .accounts()
            .find(|it| is_valid && it.http_port == port)?;
        Some(format!("{token}.{}", account.thumbprint))
    }
}
