//! The state that the tasks of one gateway share.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use boxed::JoinSet;
use lun::{Coordinator, LogicalUnit};
use parking_lot::Mutex;
use san_config::{Ceph, Config, Device};
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, RwLock, Semaphore, mpsc, watch};
use zeroize::Zeroizing;

use crate::backend::{Instance, Opened};
use crate::link::{Link, Message, Responder};
use crate::protocol::Place;
use crate::table::{Owner, Table};

/// The transport that serves the group's LUNs on this gateway. No method may block.
pub trait Host: Send + Sync {
    /// The number of sessions with shared targets.
    fn sessions(&self) -> usize;

    /// The encryption key of a device.
    ///
    /// # Errors
    /// The reason why the key is not available.
    fn key(&self, device: &Device) -> lun::DeviceKey;

    /// The route of a LUN has changed.
    fn rerouted(&self);

    /// This gateway has become the owner of a LUN, or cannot open it for the given reason.
    fn opened(&self, unit: &Arc<LogicalUnit>, result: Result<(), String>);

    /// This gateway has evicted the named one.
    fn evicted(&self, gateway: &str);

    /// Serves one peer link. The future ends when `requests` is closed, and each of its commands has ended or has
    /// [failed](lun::route::Shared::set_failed) its LUN.
    fn serve(
        &self,
        requests: mpsc::Receiver<(Message, Responder)>,
    ) -> Pin<Box<dyn Future<Output = ()> + Send>>;
}

/// The settings that are fixed while a [`Group`] runs.
#[derive(Clone, Eq, PartialEq)]
pub struct Identity {
    /// The cluster, the group and this gateway.
    pub settings: Ceph,
    /// The cephx key, unless Ceph's configuration names a keyring.
    pub key: Option<Zeroizing<Vec<u8>>>,
}

impl std::fmt::Debug for Identity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.settings.fmt(f)
    }
}

/// A LUN of the group.
#[derive(Clone, Debug)]
pub struct Lun {
    /// From [`lun::shared::placeholder`].
    pub unit: Arc<LogicalUnit>,
    /// Its settings.
    pub device: Device,
}

/// This host's part in a gateway group.
pub struct Group {
    /// The settings that it was started with.
    pub identity: Identity,
    /// Commands forwarded to other gateways; the host counts them.
    pub forwarded: AtomicU64,
    pub(crate) host: Box<dyn Host>,
    pub(crate) coordinator: Coordinator,
    pub(crate) state: Mutex<State>,
    /// The links of [`State::peers`], under a lock that the data path can take.
    pub(crate) links: Mutex<BTreeMap<u16, Arc<Link>>>,
    /// Fires after each [`Group::update`].
    pub(crate) updated: watch::Sender<()>,
    /// The encoded [`Status`] of this gateway.
    pub(crate) status: watch::Sender<Vec<u8>>,
    /// Requests a heartbeat, and so a fresh table, now.
    pub(crate) refresh: Notify,
    pub(crate) moves: Semaphore,
    pub(crate) tasks: Mutex<JoinSet<()>>,
}

impl std::fmt::Debug for Group {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.identity.fmt(f)
    }
}

#[derive(Default)]
pub(crate) struct State {
    pub(crate) config: Arc<Config>,
    /// The group secret.
    pub(crate) secret: Zeroizing<Vec<u8>>,
    /// The connection of a gateway whose secret is outdated. The control plane fetches the new secret through it.
    pub(crate) standby: Option<ceph::Client>,
    /// See [`Group::allow_outdated`].
    pub(crate) outdated: Option<BTreeSet<String>>,
    /// No LUN is opened before this time, because a removed host may still have a lease.
    pub(crate) open_after: Option<Instant>,
    /// This gateway cannot apply the shared settings.
    pub(crate) lagging: bool,
    /// The configured LUNs, by ID.
    pub(crate) luns: BTreeMap<String, Lun>,
    /// The checksum of their IDs.
    pub(crate) checksum: u64,
    /// Rises when the settings or the list of gateways change.
    pub(crate) revision: u64,
    /// Since when another gateway has had different LUNs.
    pub(crate) differing: Option<Instant>,
    /// The LUNs that have a task, including deleted ones that are still closing.
    pub(crate) slots: BTreeMap<String, Slot>,
    pub(crate) instance: Option<Arc<Instance>>,
    pub(crate) lease: Option<Instant>,
    /// When the lease last began after a gap.
    pub(crate) lease_since: Option<Instant>,
    pub(crate) table: Arc<Table>,
    /// The table was read after this time.
    pub(crate) read_after: Option<Instant>,
    /// No other running host had this gateway's name or number at some point, so it may talk to peers.
    pub(crate) joined: bool,
    pub(crate) error: Option<String>,
    pub(crate) latency: Duration,
    pub(crate) takeovers: u64,
    /// See [`Status::changes`].
    pub(crate) changes: u64,
    /// Working outgoing links, by gateway number.
    pub(crate) peers: BTreeMap<u16, (Arc<Link>, Status)>,
    /// Incoming links, by gateway number.
    pub(crate) incoming: BTreeMap<u16, Arc<Incoming>>,
    /// The gateway accepts no LUNs any more.
    pub(crate) retiring: bool,
    /// It closes its LUNs and leaves.
    pub(crate) stopping: bool,
    /// The stop is permanent, so the gateway removes its entry.
    pub(crate) leaving: bool,
}

/// Allows one incoming link from a peer at a time.
#[derive(Default)]
pub(crate) struct Incoming {
    pub(crate) close: watch::Sender<()>,
    /// Held until no command of the link can execute.
    pub(crate) busy: tokio::sync::Mutex<()>,
}

/// The run-time state of one LUN.
pub(crate) struct Slot {
    pub(crate) unit: Arc<LogicalUnit>,
    pub(crate) inputs: watch::Sender<Inputs>,
    /// The epoch and the image, while this gateway serves the LUN.
    pub(crate) serving: Option<(u64, Opened)>,
    pub(crate) error: Option<String>,
    /// When opening the LUN last failed.
    pub(crate) open_failed: Option<Instant>,
    /// The revision that the unit reflects.
    pub(crate) revision: u64,
    /// Readers delay a planned move.
    pub(crate) keep: Arc<RwLock<()>>,
}

/// Everything whose change wakes the task of a LUN.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Inputs {
    pub(crate) revision: u64,
    pub(crate) instance: Option<String>,
    pub(crate) owner: Option<Owner>,
    pub(crate) is_free: bool,
    pub(crate) place: Option<Place>,
    pub(crate) remote: Option<Served>,
    pub(crate) failed: bool,
    pub(crate) stopping: bool,
}

/// What a gateway reports on its peer links.
#[derive(Debug, Default, Deserialize, Serialize)]
pub(crate) struct Status {
    pub(crate) has_lease: bool,
    /// Rises when the gateway has changed the table in a way that its peers should see at once.
    pub(crate) changes: u64,
    pub(crate) served: BTreeMap<String, Served>,
    /// LUNs that it owns and cannot open.
    pub(crate) errors: BTreeMap<String, String>,
}

/// A LUN that a gateway has open.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub(crate) struct Served {
    pub(crate) epoch: u64,
    /// Where its state is stored.
    pub(crate) object: String,
    pub(crate) generation: u64,
}

pub(crate) fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

impl State {
    pub(crate) fn has_lease(&self) -> bool {
        self.lease.is_some_and(|until| now() < until)
    }

    /// Why this gateway cannot use Ceph.
    pub(crate) fn ceph_error(&self) -> Option<String> {
        let silent = match self.lease {
            Some(_) => "Ceph is not responding; check `ceph status` and the network",
            None => "this gateway is connecting to Ceph",
        };
        self.error
            .clone()
            .or_else(|| (!self.has_lease()).then(|| silent.to_owned()))
    }

    pub(crate) fn is_linked(&self, name: &str) -> bool {
        let gateway = self.table.gateways.get(name);
        gateway.is_some_and(|gateway| self.peers.contains_key(&gateway.number))
    }

    pub(crate) fn slot(&self, device: &str) -> Option<(&String, &Slot)> {
        self.slots.iter().find(|(_, slot)| slot.unit.name == device)
    }
}

impl Group {
    pub(crate) fn secret(&self) -> Zeroizing<Vec<u8>> {
        self.state.lock().secret.clone()
    }

    /// Waits for a condition; `false` after the timeout.
    pub(crate) async fn wait(&self, timeout: Duration, condition: impl Fn(&State) -> bool) -> bool {
        let mut updated = self.updated.subscribe();
        let wait = async {
            while !condition(&self.state.lock()) {
                let _ = updated.changed().await;
            }
        };
        tokio::time::timeout(timeout, wait).await.is_ok()
    }

    /// Makes all gateways read the table now.
    pub(crate) fn table_changed(self: &Arc<Self>) {
        self.refresh.notify_one();
        self.update(|state| state.changes += 1);
    }
}
