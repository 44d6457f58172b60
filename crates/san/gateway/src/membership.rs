//! The task that connects to Ceph, sends heartbeats, and evicts and fences silent gateways.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use boxed::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::backend::Instance;
use crate::error::Error;
use crate::group::{Group, State, now};
use crate::limits::{AVOID, HEARTBEAT, LEASE, RETRY, SETTLE, SILENCE_WITH_LINK};
use crate::protocol::{Action, Membership};
use crate::table::{Gateway, Member, Table, Transaction};

/// Abandons an instance however its task ends.
struct Running(Arc<Instance>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.abandon();
    }
}

impl State {
    fn note_lease(&mut self) {
        if !self.has_lease() {
            self.lease_since = Some(now());
        }
    }
}

impl Group {
    /// Runs one instance after another, until the gateway has left the group.
    pub(crate) async fn stay_member(self: Arc<Self>) {
        loop {
            let error = self
                .run_instance()
                .await
                .err()
                .map(|error| lun::chain(&error));
            self.update(|state| {
                if let Some(error) = error.as_ref().filter(|_| error != state.error) {
                    tracing::warn!(%error, "the gateway has no connection to Ceph");
                }
                (state.instance, state.lease, state.error) = (None, None, error);
                state.standby = None;
                state.changes += 1;
                state
                    .slots
                    .values_mut()
                    .for_each(|slot| slot.serving = None);
            });
            if self.wait(RETRY, |state| state.stopping).await {
                return;
            }
        }
    }

    async fn run_instance(self: &Arc<Self>) -> Result<(), Error> {
        let identity = self.identity.clone();
        let connect = move || {
            Instance::connect(
                &identity.settings,
                identity.key.as_ref().map(|key| key.as_slice()),
            )
        };
        let running = Running(Arc::new(boxed::spawn_blocking(connect).await??));
        self.wait_for_secret(&running.0).await?;
        tokio::select! {
            ended = self.send_heartbeats(&running.0) => ended,
            () = self.cut_off() => Err(Error::Evicted),
        }
    }

    /// A gateway without the current group secret may have been removed, so it must not become a member.
    async fn wait_for_secret(self: &Arc<Self>, instance: &Arc<Instance>) -> Result<(), Error> {
        loop {
            let (secret, tried) = (self.secret(), self.secret());
            if instance.run(move |it| it.is_current(&secret)).await? {
                self.state.lock().standby = None;
                return Ok(());
            }
            self.update(|state| {
                state.standby = Some(instance.data.clone());
                state.error = Some(OUTDATED.to_owned());
            });
            self.wait(RETRY, |state| state.secret != tried).await;
        }
    }

    /// Resolves when peers have reached Ceph for so long without this gateway that they evict it.
    async fn cut_off(self: &Arc<Self>) {
        let (mut fine, mut had_lease) = (now(), false);
        while now() + LEASE < fine + SILENCE_WITH_LINK {
            sleep(HEARTBEAT).await;
            let has_lease = self.state.lock().has_lease();
            if std::mem::replace(&mut had_lease, has_lease) && !has_lease {
                tracing::warn!(
                    "Ceph is not responding; the RBD devices of this gateway are paused"
                );
            }
            if has_lease {
                fine = now();
                continue;
            }
            self.update(|state| {
                if !state.peers.values().any(|(_, status)| status.has_lease) {
                    fine = now();
                }
            });
        }
    }

    async fn send_heartbeats(self: &Arc<Self>, instance: &Arc<Instance>) -> Result<(), Error> {
        let mut membership = Membership::new(instance.name.clone());
        let mut fencing: BTreeMap<String, JoinHandle<()>> = BTreeMap::new();
        let (mut linked, mut joined) = (now(), None);
        loop {
            let Some(member) = self.member(joined, &mut linked) else {
                let leave = self.leave(membership, joined.is_some());
                return instance.run(move |it| it.update(&leave).map(drop)).await;
            };
            let began = now();
            let (heartbeat, lease) = membership.heartbeat(member, began);
            let beat = move |it: &Instance| match !it.data.is_fenced() && it.update(&heartbeat)? {
                true => it.read(),
                false => Err(Error::Evicted),
            };
            let table = self.without_removed(instance.run(beat).await?);
            let own = &self.identity.settings;
            let mut others = table
                .members
                .iter()
                .filter(|(name, _)| **name != instance.name);
            if joined.is_none()
                && !others.any(|(_, it)| it.name == own.name || it.number == own.number)
            {
                joined = Some(now());
                self.refresh.notify_one();
            }
            let (mut actions, mut upkeep) = (Vec::new(), Vec::new());
            self.update(|state| {
                if table.policy != state.table.policy {
                    state
                        .slots
                        .values_mut()
                        .for_each(|slot| slot.open_failed = None);
                }
                state.open_after = state.open_after.max(state.removed_lease());
                state.revision += u64::from(table.gateways != state.table.gateways);
                state.note_lease();
                (state.instance, state.lease) = (Some(Arc::clone(instance)), Some(lease));
                (state.table, state.latency) = (Arc::clone(&table), now() - began);
                state.read_after = Some(began);
                state.joined |= joined.is_some();
                state.error = joined.is_none().then(|| WAITING.to_owned());
                actions = membership.observe(&table, now(), |name| state.is_linked(name));
                upkeep = state.evict_removed(joined.is_none().then_some(own));
                if joined.is_some() {
                    upkeep.extend(self.upkeep(state, &instance.name));
                }
            });
            fencing.retain(|_, task| !task.is_finished());
            for action in actions {
                match action {
                    Action::Evict(change) => upkeep.push(change),
                    Action::Fence(name, then) => {
                        let fence =
                            Arc::clone(self).fence(Arc::clone(instance), name.clone(), then);
                        fencing.entry(name).or_insert_with(|| boxed::spawn(fence));
                    }
                }
            }
            for change in upkeep {
                if instance.run(move |it| it.update(&change)).await? {
                    self.table_changed();
                }
            }
            let _ = timeout(HEARTBEAT, self.refresh.notified()).await;
        }
    }

    fn leave(&self, membership: Membership, has_joined: bool) -> Transaction {
        let mut leave = membership.leave();
        if has_joined && self.state.lock().leaving {
            leave
                .remove
                .push(format!("gateway.{}", self.identity.settings.name));
        }
        leave
    }

    fn without_removed(&self, mut table: Table) -> Arc<Table> {
        if let Some(allowed) = &self.state.lock().outdated {
            table.exclude_removed(allowed);
        }
        Arc::new(table)
    }

    /// The record for the next heartbeat; `None` when it is time to leave.
    fn member(&self, joined: Option<Instant>, linked: &mut Instant) -> Option<Member> {
        let (own, sessions) = (&self.identity.settings, self.host.sessions());
        let state = self.state.lock();
        let is_alone = !state
            .table
            .members
            .values()
            .any(|it| it.active && it.name != own.name);
        if is_alone || !state.peers.is_empty() {
            *linked = now();
        }
        let failed = state
            .slots
            .iter()
            .filter(|(_, slot)| slot.open_failed.is_some_and(|at| now() < at + AVOID));
        (!state.stopping || !state.slots.is_empty()).then(|| Member {
            name: own.name.clone(),
            number: own.number,
            active: joined.is_some() && !state.retiring && !state.stopping,
            settled: joined.is_some_and(|joined| now() > joined + SETTLE),
            isolated: now() > *linked + RETRY * 2,
            sessions,
            luns: state.checksum,
            failed: failed.map(|(id, _)| id.clone()).collect(),
            checks_secret: true,
            lagging: state.lagging,
            ..Member::default()
        })
    }

    /// Runs beside the heartbeats, because Ceph's monitors can be slow.
    async fn fence(self: Arc<Self>, instance: Arc<Instance>, name: String, then: Transaction) {
        let gateway = self
            .state
            .lock()
            .table
            .members
            .get(&name)
            .map(|it| it.name.clone())
            .unwrap_or_default();
        match instance
            .run(move |it| it.fence(&name).and_then(|()| it.update(&then)))
            .await
        {
            Ok(true) => {
                self.host.evicted(&gateway);
                self.table_changed();
            }
            Ok(false) => {}
            Err(error) => {
                tracing::error!(
                    gateway,
                    error = lun::chain(&error),
                    "cannot fence a gateway in Ceph"
                );
                sleep(RETRY).await;
            }
        }
    }

    /// Keeps this gateway's entry current, and removes an owner record of a deleted LUN.
    fn upkeep(&self, state: &State, instance: &str) -> Vec<Transaction> {
        let (own, table, entry) = (&self.identity.settings, &state.table, self.entry(state));
        let mut changes = Vec::new();
        if table.gateways.get(&own.name) != Some(&entry) {
            changes.push(table.replace(format!("gateway.{}", own.name), &entry));
        }
        let renamed = table.gateways.iter().filter(|(name, it)| {
            it.number == own.number && **name != own.name && table.active(name).is_none()
        });
        changes.extend(renamed.map(|(name, _)| table.delete(format!("gateway.{name}"))));
        let deleted = table.owners.iter().find(|(id, owner)| {
            let is_free = table.owner_of(id).is_none() && state.differing.is_none();
            (owner.instance == instance || is_free)
                && !state.luns.contains_key(*id)
                && !state.slots.contains_key(*id)
        });
        changes.extend(deleted.map(|(id, _)| table.delete(format!("owner.{id}"))));
        changes
    }

    fn entry(&self, state: &State) -> Gateway {
        let own = &self.identity.settings;
        let mut portals = Vec::new();
        for portal in state.config.portals.iter().filter(|portal| portal.enabled) {
            let address = portal.advertise.unwrap_or_else(|| portal.socket_address());
            let mut hosts = vec![address.ip()];
            if address.ip().is_unspecified() {
                let same_family = own
                    .addresses
                    .iter()
                    .filter(|it| it.is_ipv4() == address.is_ipv4());
                hosts = same_family.map(SocketAddr::ip).collect();
            }
            let entry = |host| {
                (
                    portal.name.clone(),
                    SocketAddr::new(host, address.port()),
                    portal.group,
                )
            };
            portals.extend(hosts.into_iter().map(entry));
        }
        Gateway {
            number: own.number,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            addresses: own.addresses.clone(),
            portals,
            management: state.config.management.clone(),
        }
    }
}

const OUTDATED: &str = "the group secret has changed; if this persists, this gateway was removed or replaced: run \
    `sanctum gateway leave --force`, then join the group again";

const WAITING: &str = "waiting until the previous run of this gateway is fenced; if this persists, check that no other \
    host has the same gateway name or number, and that the Ceph user has the monitor capability `profile rbd`";
