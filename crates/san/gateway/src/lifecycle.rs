//! Starting, configuring and stopping this host's part in a group.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use lun::Coordinator;
use lun::route::Path;
use parking_lot::Mutex;
use san_config::Config;
use san_config::limits::GATEWAYS_MAX;
use tokio::sync::{Notify, Semaphore, watch};

use crate::group::{Group, Host, Identity, Lun, Slot, State, now};
use crate::limits::{CLOSE_TIME_MAX, MOVES_MAX};

impl Group {
    /// A gateway that starts with its first [`Group::configure`].
    #[must_use]
    pub fn new(identity: Identity, coordinator: Coordinator, host: Box<dyn Host>) -> Arc<Self> {
        Arc::new(Self {
            identity,
            forwarded: AtomicU64::new(0),
            host,
            coordinator,
            state: Mutex::default(),
            links: Mutex::default(),
            updated: watch::Sender::default(),
            status: watch::Sender::default(),
            refresh: Notify::new(),
            moves: Semaphore::new(MOVES_MAX),
            tasks: Mutex::default(),
        })
    }

    /// Sets the group secret. Links to gateways that are still members stay up.
    pub fn set_secret(&self, secret: &[u8]) {
        self.state.lock().secret = secret.to_vec().into();
        self.updated.send_replace(());
    }

    /// Sets the LUNs. While Ceph responds, waits until the LUNs that this gateway owns reflect the change.
    #[boxed::future]
    pub async fn configure(self: &Arc<Self>, config: Arc<Config>, luns: Vec<Lun>) {
        self.update(|state| {
            let with_id = |lun: Lun| Some((lun.unit.shared.as_ref()?.id.clone(), lun));
            state.luns = luns.into_iter().filter_map(with_id).collect();
            let ids = crate::table::encode(&state.luns.keys().collect::<Vec<_>>());
            state.checksum = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, &ids);
            state.config = config;
            state.revision += 1;
        });
        self.start();
        self.refresh.notify_one();
        let is_applied = |state: &State| {
            !state.has_lease()
                || state.slots.iter().all(|(id, slot)| {
                    let is_current = slot.serving.is_none() || slot.revision == state.revision;
                    state.luns.contains_key(id) && (is_current || slot.error.is_some())
                })
        };
        self.wait(CLOSE_TIME_MAX, is_applied).await;
    }

    fn start(self: &Arc<Self>) {
        let (own, mut tasks) = (&self.identity.settings, self.tasks.lock());
        if !tasks.is_empty() {
            return;
        }
        tasks.spawn(Arc::clone(self).stay_member());
        for address in &own.addresses {
            tasks.spawn(Arc::clone(self).listen(*address));
        }
        for number in (1..=GATEWAYS_MAX).filter(|number| *number != own.number) {
            tasks.spawn(Arc::clone(self).dial(number));
        }
    }

    /// Hands the LUNs to the other gateways, if there are any, and keeps forwarding. Called before a stop.
    #[boxed::future]
    pub async fn hand_over(self: &Arc<Self>) {
        self.update(|state| state.retiring = true);
        self.refresh.notify_one();
        let is_done = |state: &State| {
            let is_remote =
                |slot: &Slot| slot.serving.is_none() && slot.inputs.borrow().remote.is_some();
            !state.has_lease()
                || !state.table.members.values().any(|it| it.active)
                || state.slots.values().all(is_remote)
        };
        self.wait(CLOSE_TIME_MAX, is_done).await;
    }

    /// Closes the LUNs and leaves. If that takes too long, they evict this gateway instead.
    /// With `leaving`, the group also forgets the gateway.
    #[boxed::future]
    pub async fn stop(self: &Arc<Self>, leaving: bool) {
        self.update(|state| (state.stopping, state.leaving) = (true, leaving));
        self.refresh.notify_one();
        self.wait(CLOSE_TIME_MAX, |state| state.instance.is_none())
            .await;
        let mut tasks = std::mem::take(&mut *self.tasks.lock());
        tasks.shutdown().await;
        self.update(|state| {
            (state.instance, state.lease) = (None, None);
            state.standby = None;
            state.peers.clear();
            for shared in state
                .luns
                .values()
                .filter_map(|lun| lun.unit.shared.as_ref())
            {
                shared.reroute(Path::None { unavailable: true }, now());
            }
        });
        // The instance is abandoned, so nothing waits for Ceph.
        self.wait(CLOSE_TIME_MAX, |state| state.slots.is_empty())
            .await;
    }
}
