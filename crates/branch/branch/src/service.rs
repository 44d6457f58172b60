//! The branch cache of a host: starts what the settings ask for, and tells of it.
//!
//! What is wanted and what runs are compared whenever the settings change and every few seconds ([`Inner::settle`]):
//! an address that somebody else has is tried again, and everything else runs meanwhile.

mod settle;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use boxed::JoinSet;
use lru::LruCache;
use parking_lot::{Mutex, RwLock};
use peerdist::content::Version;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::timeout;

use crate::answer::Retrieval;
use crate::branch::{Branch, Way};
use crate::caches::HostedCaches;
use crate::certificate::Certificate;
use crate::config::{Config, Information};
use crate::content;
use crate::discovery::Discovery;
use crate::dnssd::Announced;
use crate::expected::Expected;
use crate::fetch::Engine;
use crate::figures::Counters;
use crate::flights::Flights;
use crate::hosted::{HostedCache, brought};
use crate::inline::Predictor;
use crate::key::{self, NewKey};
use crate::ledger::Ledger;
use crate::limits;
use crate::origin::{Origins, Reach};
use crate::proxy::{self, Proxy};
use crate::rate::Rate;
use crate::status::{
    CacheStatus, Fetched, Listens, Notice, Progress, Purpose, SmbStatus, Status, Trouble,
};
use crate::store::{Clock, Quota, Store};
use crate::wanted::Wanted;
use crate::web::{Listening, Uploads};

/// Names of secrets become secrets.
pub type SecretOf<'a> = &'a (dyn Fn(&str) -> Option<String> + Send + Sync);

/// What a service has before any settings.
#[derive(Clone, Debug)]
pub struct Options {
    /// Where it keeps its own: caches, the server's key, its certificate.
    pub directory: PathBuf,
    /// It serves one user of this host alone, who gets everywhere by himself: its proxy goes wherever it is asked to.
    pub one_user: bool,
}

/// Something that was asked for cannot be done.
#[derive(Debug, thiserror::Error)]
#[error("{what}")]
pub struct Refused {
    /// What, and on what.
    pub what: String,
    /// What to do.
    pub next_step: String,
    /// Why.
    #[source]
    pub source: Option<Box<dyn std::error::Error + Send + Sync>>,
}

impl Refused {
    pub(crate) fn new(what: &str, next_step: &str) -> Self {
        Self {
            what: what.to_owned(),
            next_step: next_step.to_owned(),
            source: None,
        }
    }

    pub(crate) fn because(
        mut self,
        why: impl Into<Box<dyn std::error::Error + Send + Sync>>,
    ) -> Self {
        self.source = Some(why.into());
        self
    }
}

/// The running service. Cheap to clone. Everything here that is not `async` answers at once.
#[derive(Clone, Debug)]
pub struct Service(Arc<Inner>);

struct Inner {
    options: Options,
    config: RwLock<Config>,
    parts: Parts,
    /// Changed by one at a time.
    running: tokio::sync::Mutex<Running>,
    /// What the last look came to.
    shown: Mutex<Shown>,
    notices: mpsc::Sender<Notice>,
}

impl std::fmt::Debug for Inner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Service")
            .field("options", &self.options)
            .finish_non_exhaustive()
    }
}

/// What lives as long as the service.
struct Parts {
    engine: Engine,
    figures: Counters,
    ledger: Ledger,
    settings: Arc<RwLock<proxy::Settings>>,
    /// Addresses of this host.
    own: Arc<RwLock<Vec<IpAddr>>>,
    /// For what programs ask for, and for servers that an administrator has named.
    asked: (Reach, Origins),
    named: Origins,
    tunnels: Arc<Semaphore>,
    rate: Arc<Rate>,
    content: content::Server,
    clock: Clock,
}

/// What depends on the settings.
#[derive(Default)]
struct Running {
    listening: BTreeMap<Wanted, Listening>,
    /// SMB listeners, by configured address.
    smb: BTreeMap<SocketAddr, Listening>,
    discovery: Option<(Vec<String>, u16, Discovery)>,
    caches: Option<(Vec<crate::config::Server>, u16, HostedCaches)>,
    hosted: Option<(HostedCache, u32, JoinSet<()>)>,
    announced: Option<(SocketAddr, Announced)>,
    /// Troubles that were told.
    told: BTreeSet<String>,
}

impl Running {
    /// Ends listeners, whose addresses are free then.
    async fn end(&mut self, ends: impl Fn(&Wanted) -> bool) {
        let ended = self.listening.extract_if(.., |wanted, _| ends(wanted));
        for (_, listening) in ended.collect::<Vec<_>>() {
            listening.end().await;
        }
    }
}

#[derive(Clone, Debug, Default)]
struct Shown {
    listening: Vec<Listens>,
    smb: Option<SmbStatus>,
    problems: Vec<Trouble>,
    caches: Option<HostedCaches>,
    peers: u32,
}

impl Service {
    /// Starts what the settings ask for. What cannot run is told in the status and as a notice, and tried again;
    /// everything else runs. Within a runtime.
    ///
    /// # Errors
    /// The directory cannot be used.
    #[boxed::future]
    pub async fn start(
        options: Options,
        config: &Config,
        secret_of: SecretOf<'_>,
        notices: mpsc::Sender<Notice>,
    ) -> Result<Self, Refused> {
        let (own, wanted) = (options.clone(), config.clone());
        let opened = boxed::spawn_blocking(move || Parts::open(&own, &wanted));
        let parts = opened.await.map_err(|error| {
            Refused::new("cannot start the branch cache", "check the service log").because(error)
        })??;
        let inner = Arc::new(Inner {
            options,
            config: RwLock::default(),
            parts,
            running: tokio::sync::Mutex::default(),
            shown: Mutex::default(),
            notices,
        });
        boxed::spawn(settle::tend(Arc::downgrade(&inner)));
        let service = Self(inner);
        service.apply(config, secret_of).await;
        Ok(service)
    }

    /// Follows changed settings. What does not change goes on undisturbed; another directory of a cache counts from
    /// the next start on.
    #[boxed::future]
    pub async fn apply(&self, config: &Config, secret_of: SecretOf<'_>) {
        let parts = &self.0.parts;
        self.0.config.write().clone_from(config);
        *parts.settings.write() = proxy::Settings {
            mode: config.mode,
            latency: Duration::from_millis(config.latency_ms.into()),
            min_bytes: config.min_bytes,
            information: config.information,
        };
        parts.asked.1.apply(config);
        parts.named.apply(config);
        parts.rate.set(config.peer.bytes_per_second);
        let (store, quota) = (parts.engine.store.clone(), quota(config));
        let resized = boxed::spawn_blocking(move || store.set_quota(quota));
        // It goes on by itself where it takes longer.
        if let Ok(Ok(Err(error))) = timeout(limits::STORE_TIME_MAX, resized).await {
            tracing::warn!(%error, "cannot resize the cache; the previous size still applies");
        }
        parts.content.apply(config, secret_of).await;
        self.0.settle().await;
    }

    /// Everything at a glance.
    #[must_use]
    pub fn status(&self) -> Status {
        let shown = self.0.shown.lock().clone();
        let store = &self.0.parts.engine.store;
        let usage = store.usage();
        let is_hosted = |listens: &Listens| {
            matches!(listens.what, Purpose::HostedCache | Purpose::HostedCacheTls)
        };
        let brought = match shown.listening.iter().any(is_hosted) {
            true => brought(store),
            false => Vec::new(),
        };
        let mut status = Status {
            mode: self.0.config.read().mode,
            cache: CacheStatus {
                directory: store.directory().to_owned(),
                bytes: usage.bytes,
                bytes_max: usage.most,
                entries: usage.segments,
            },
            hashes: CacheStatus::default(),
            listening: shown.listening,
            hosted_caches: shown
                .caches
                .as_ref()
                .map_or_else(Vec::new, HostedCaches::status),
            brought,
            figures: self.0.parts.figures.read(),
            peers: shown.peers,
            problems: shown.problems,
            smb: shown.smb,
            restricted: Vec::new(),
        };
        self.0.parts.content.status(&mut status);
        status.problems.extend(status.full());
        status
    }

    /// What programs of this host have asked for, the latest first.
    #[boxed::future]
    pub async fn fetched(&self) -> Vec<Fetched> {
        let parts = &self.0.parts;
        let (ledger, store) = (parts.ledger.clone(), parts.engine.store.clone());
        let all = boxed::spawn_blocking(move || ledger.all(&store));
        all.await.unwrap_or_default()
    }

    /// Empties the cache of blocks, and forgets the hashes of published web servers.
    ///
    /// # Errors
    /// The disk's.
    #[boxed::future]
    pub async fn flush(&self) -> Result<(), Refused> {
        self.0.parts.ledger.forgive();
        self.0.parts.content.flush().await;
        let store = self.0.parts.engine.store.clone();
        let flushed = boxed::spawn_blocking(move || store.flush().and_then(|()| store.sync()));
        let failed = || {
            Refused::new(
                "cannot flush the cache",
                "check the cache's disk for errors, then try again",
            )
        };
        match flushed.await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(error)) => Err(failed().because(error)),
            Err(error) => Err(failed().because(error)),
        }
    }

    /// Makes the hashes of what is published, of all or of what lies under a path, ahead of its first use.
    ///
    /// # Errors
    /// Nothing is published there, or a file cannot be read.
    #[boxed::future]
    pub async fn publish(
        &self,
        path: Option<&str>,
        progress: &(dyn Fn(Progress) -> bool + Send + Sync),
    ) -> Result<Progress, Refused> {
        self.0.parts.content.publish(path, progress).await
    }

    /// Makes the hashes of what is published again, of all or of what lies under a path, and compares.
    ///
    /// # Errors
    /// Those of [`Self::publish`]; and some were of what their files were before: they are true by then.
    #[boxed::future]
    pub async fn verify(
        &self,
        path: Option<&str>,
        progress: &(dyn Fn(Progress) -> bool + Send + Sync),
    ) -> Result<Progress, Refused> {
        self.0.parts.content.verify(path, progress).await
    }

    /// Writes blocks of what is published into a file with which a branch begins.
    ///
    /// # Errors
    /// Nothing is published there, or a file cannot be read or written.
    #[boxed::future]
    pub async fn export_package(
        &self,
        path: Option<&str>,
        to: PathBuf,
        progress: &(dyn Fn(Progress) -> bool + Send + Sync),
    ) -> Result<Progress, Refused> {
        let version = match self.0.config.read().information {
            Information::Newest => Version::V2,
            Information::V1 => Version::V1,
        };
        let content = &self.0.parts.content;
        content.export_package(path, version, to, progress).await
    }

    /// Takes the blocks of such a file into the cache.
    ///
    /// # Errors
    /// The file is none, or is damaged; what was read before stays.
    #[boxed::future]
    pub async fn import_package(
        &self,
        from: PathBuf,
        progress: &(dyn Fn(Progress) -> bool + Send + Sync),
    ) -> Result<Progress, Refused> {
        let store = &self.0.parts.engine.store;
        content::import_package(store, from, progress).await
    }

    /// Gives the server another key. All hashes are made anew, and branches fetch everything again.
    ///
    /// # Errors
    /// The key cannot be one, or cannot be kept.
    #[boxed::future]
    pub async fn set_key(&self, key: NewKey) -> Result<(), Refused> {
        let key = key.make()?;
        let (directory, new) = (self.0.options.directory.clone(), key.clone());
        let kept = boxed::spawn_blocking(move || key::keep(&directory, &new));
        kept.await.map_err(|error| unkept().because(error))??;
        self.0.parts.content.set_key(&key);
        Ok(())
    }

    /// The server's key as a file for other servers, under a passphrase.
    ///
    /// # Errors
    /// The passphrase is too short.
    #[boxed::future]
    pub async fn export_key(&self, passphrase: &str) -> Result<Vec<u8>, Refused> {
        let directory = self.0.options.directory.clone();
        let key = boxed::spawn_blocking(move || key::of(&directory)).await;
        let key = key.map_err(|error| unkept().because(error))??;
        key.export(passphrase).map_err(|error| {
            Refused::new(
                "cannot export the content server's key",
                "choose a longer passphrase",
            )
            .because(error)
        })
    }

    /// The certificate of this host for HTTPS and offers of version 1 (PEM) and its thumbprint: SHA-256 in
    /// hexadecimal digits. One is made where there is none.
    ///
    /// # Errors
    /// It cannot be read or made.
    #[boxed::future]
    pub async fn certificate(&self) -> Result<(String, String), Refused> {
        let certificate = self.0.certificate().await?;
        let thumbprint = certificate
            .thumbprint()
            .map_err(|error| uncertified().because(error))?;
        Ok((certificate.pem, thumbprint))
    }

    /// The certificate with its key (PEM), for another server of the same name.
    ///
    /// # Errors
    /// It cannot be read or made.
    #[boxed::future]
    pub async fn export_certificate(&self) -> Result<String, Refused> {
        let certificate = self.0.certificate().await?;
        Ok(format!("{}{}", certificate.pem, *certificate.key))
    }

    /// Puts another certificate with its key (PEM) in place.
    ///
    /// # Errors
    /// They cannot be read, or do not belong together.
    #[boxed::future]
    pub async fn import_certificate(&self, pem: &str) -> Result<(), Refused> {
        let certificate = Certificate::parse(pem).map_err(|error| {
            let next = "use one PEM file that contains the certificate and its private key";
            Refused::new("cannot import the certificate", next).because(error)
        })?;
        let directory = self.0.options.directory.clone();
        let saved = boxed::spawn_blocking(move || certificate.save(&directory)).await;
        saved
            .map_err(|error| unkept().because(error))?
            .map_err(|error| unkept().because(error))?;
        // Listeners take it up when they begin.
        let mut running = self.0.running.lock().await;
        running.end(|wanted| wanted.what.is_secure()).await;
        drop(running);
        self.0.settle().await;
        Ok(())
    }

    /// Ends everything; what is cached is stable then.
    #[boxed::future]
    pub async fn stop(&self) {
        // Nothing is wanted any more, or it would be started again.
        *self.0.config.write() = Config::default();
        *self.0.running.lock().await = Running::default();
        *self.0.shown.lock() = Shown::default();
        self.0.parts.engine.branch.set(Way::Alone);
        let store = self.0.parts.engine.store.clone();
        if let Ok(Err(error)) = boxed::spawn_blocking(move || store.sync()).await {
            tracing::warn!(%error, "cannot sync the cache at shutdown; recently cached blocks may be lost");
        }
    }
}

pub(crate) fn unkept() -> Refused {
    Refused::new(
        "cannot use the branch cache directory",
        "check that the disk works and has free space, and that the service can write to the directory",
    )
}

fn uncertified() -> Refused {
    Refused::new(
        "cannot load the branch cache certificate",
        "replace it with `sanctum branch certificate import FILE`",
    )
}

fn quota(config: &Config) -> Quota {
    Quota {
        bytes: config.cache.bytes,
        percent: config.cache.percent,
        age: u64::from(config.cache.days) * 86_400_000,
    }
}

#[expect(clippy::disallowed_methods, reason = "a service's one clock")]
fn clock() -> Clock {
    Arc::new(|| {
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        now.map_or(0, |now| u64::try_from(now.as_millis()).unwrap_or(u64::MAX))
    })
}

impl Parts {
    /// Waits for the disk.
    fn open(options: &Options, config: &Config) -> Result<Self, Refused> {
        let directory = options.directory.as_path();
        trust::files::make_directory(directory).map_err(|error| unkept().because(error))?;
        let clock = clock();
        let cache = config.cache.directory.clone();
        let cache = cache.unwrap_or_else(|| directory.join("cache"));
        let store = Store::open(&cache, quota(config), Arc::clone(&clock));
        let store = store.map_err(|error| unkept().because(error))?;
        let own: Arc<RwLock<Vec<IpAddr>>> = Arc::default();
        let reach = match options.one_user {
            true => Reach::Named,
            false => Reach::Asked(Arc::clone(&own)),
        };
        let origins = |made: Result<Origins, trust::TrustError>| {
            let what = "cannot set up TLS for connections to web servers";
            made.map_err(|error| Refused::new(what, "see the service log").because(error))
        };
        let named = origins(Origins::new(Reach::Named))?;
        let flights = Flights::default();
        let content = content::Server::new(content::Setup {
            directory: directory.to_owned(),
            key: key::of(directory)?,
            origins: named.clone(),
            clock: Arc::clone(&clock),
        });
        Ok(Self {
            engine: Engine {
                store,
                expected: Expected::new(flights.clone()),
                flights,
                branch: Branch::default(),
                memory: Arc::new(Semaphore::new(limits::INFORMATION_UNITS)),
            },
            figures: Counters::default(),
            ledger: Ledger::new(Arc::clone(&clock)),
            settings: Arc::default(),
            own,
            asked: (reach.clone(), origins(Origins::new(reach))?),
            named,
            tunnels: Arc::new(Semaphore::new(limits::TUNNELS_MAX)),
            rate: Arc::new(Rate::new(0)),
            content,
            clock,
        })
    }

    fn retrieval(&self, uploads: Uploads, expected: Option<Expected>) -> Retrieval {
        Retrieval {
            store: self.engine.store.clone(),
            flights: self.engine.flights.clone(),
            uploads,
            rate: Arc::clone(&self.rate),
            figures: self.figures.clone(),
            expected,
        }
    }

    fn proxy(&self, server: Option<&str>) -> Option<Proxy> {
        let named = server.map(str::parse).transpose().ok()?;
        let (reach, origins) = match named {
            Some(_) => (Reach::Named, self.named.clone()),
            None => self.asked.clone(),
        };
        Some(Proxy {
            engine: self.engine.clone(),
            origins,
            reach,
            server: named.map(Arc::new),
            settings: Arc::clone(&self.settings),
            ledger: self.ledger.clone(),
            figures: self.figures.clone(),
            tunnels: Arc::clone(&self.tunnels),
            name: proxy::name(),
            predictor: Predictor::new(),
            near: Arc::new(Mutex::new(LruCache::new(limits::NEAR_MAX))),
        })
    }
}

#[cfg(test)]
mod tests;
