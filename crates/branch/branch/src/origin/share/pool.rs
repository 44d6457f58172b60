//! Sessions that are kept for the next request with the same server, share and credentials.

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Weak};

use hyper::header::HeaderValue;
use lru::LruCache;
use parking_lot::Mutex;
use peerdist::Algorithm;
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, timeout};

use super::hashes::HashReader;
use super::session::Session;
use super::{Credentials, ShareError, ShareUrl};
use crate::limits;
use crate::origin::Reach;

/// A share to which one user is connected.
pub(crate) struct Share {
    pub(crate) session: Arc<Session>,
    pub(crate) hashes: HashReader,
}

/// Host, port, share name, and a hash of the whole credentials.
type Key = (String, u16, String, Vec<u8>);

/// One logon. Requests that arrive during the logon share its outcome.
type Logon = Arc<OnceCell<Result<Arc<Share>, ShareError>>>;

/// Logons with the time of their last use.
type Logons = Mutex<LruCache<Key, (Logon, Instant)>>;

/// The SMB sessions of the proxy. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Pool {
    reach: Reach,
    logons: Arc<Logons>,
    requests: Arc<Semaphore>,
    /// The permits of each server that has requests.
    servers: Arc<Mutex<HashMap<String, Arc<Semaphore>>>>,
}

impl std::fmt::Debug for Pool {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Pool")
    }
}

impl Pool {
    pub(crate) fn new(reach: Reach) -> Self {
        Self {
            reach,
            logons: Arc::new(Mutex::new(LruCache::new(limits::SHARE_SESSIONS_KEPT))),
            requests: Arc::new(Semaphore::new(limits::SHARE_REQUESTS_MAX)),
            servers: Arc::default(),
        }
    }

    /// Waits until one more request may run, both for this server and in total.
    pub(crate) async fn admit(&self, host: &str) -> Result<[OwnedSemaphorePermit; 2], ShareError> {
        let server = {
            let mut servers = self.servers.lock();
            servers.retain(|_, permits| Arc::strong_count(permits) > 1);
            let new = || Arc::new(Semaphore::new(limits::SHARE_REQUESTS_PER_SERVER_MAX));
            Arc::clone(servers.entry(host.to_owned()).or_insert_with(new))
        };
        let all = Arc::clone(&self.requests);
        let permits = async {
            Some([
                server.acquire_owned().await.ok()?,
                all.acquire_owned().await.ok()?,
            ])
        };
        let permits = timeout(limits::CONNECT_TIME_MAX, permits).await;
        permits.ok().flatten().ok_or(ShareError::Busy)
    }

    /// Returns a live session for these credentials, and signs in if there is none.
    pub(crate) async fn share(
        &self,
        url: &ShareUrl,
        authorization: &HeaderValue,
    ) -> Result<Arc<Share>, ShareError> {
        let credentials = Credentials::of(authorization).ok_or(ShareError::NoCredentials)?;
        let hash = Algorithm::Sha256.hash(authorization.as_bytes());
        let logon = self.logon((
            url.host.clone(),
            url.port,
            url.share.clone(),
            hash.as_slice().to_vec(),
        ));
        logon
            .get_or_init(|| Box::pin(self.connect(url, &credentials)))
            .await
            .clone()
    }

    fn logon(&self, key: Key) -> Logon {
        let mut logons = self.logons.lock();
        let (logon, used) = logons.get_or_insert_mut(key.clone(), || {
            boxed::spawn(expire(Arc::downgrade(&self.logons), key));
            (Logon::default(), Instant::now())
        });
        match logon.get() {
            Some(Ok(share)) if share.session.is_alive() => {}
            Some(_) => *logon = Logon::default(),
            None => {}
        }
        *used = Instant::now();
        Arc::clone(logon)
    }

    async fn connect(
        &self,
        url: &ShareUrl,
        credentials: &Credentials,
    ) -> Result<Arc<Share>, ShareError> {
        let unreachable = |cause| ShareError::Unreachable(url.host.clone(), cause);
        let connect = async {
            let addresses = self.reach.resolve(&url.host, url.port).await;
            let addresses = addresses.map_err(|error| match error.kind() {
                io::ErrorKind::PermissionDenied => ShareError::Forbidden(error.to_string()),
                _ => unreachable(error.to_string()),
            })?;
            Session::connect(&addresses, url, credentials).await
        };
        let session = timeout(limits::SHARE_LOGON_TIME_MAX, connect).await;
        let session = session.map_err(|_| unreachable("timed out".to_owned()))??;
        Ok(Arc::new(Share {
            session: Arc::new(session),
            hashes: HashReader::new(),
        }))
    }
}

/// Removes a session from the pool once it is idle. Its connection closes when the last download has ended.
async fn expire(logons: Weak<Logons>, key: Key) {
    let mut left = limits::IDLE_TIME_MAX;
    while !left.is_zero() {
        sleep(left).await;
        let Some(logons) = logons.upgrade() else {
            return;
        };
        let mut logons = logons.lock();
        let idle = logons
            .peek(&key)
            .map_or(limits::IDLE_TIME_MAX, |(_, used)| used.elapsed());
        left = limits::IDLE_TIME_MAX.saturating_sub(idle);
        if left.is_zero() {
            logons.pop(&key);
        }
    }
}
