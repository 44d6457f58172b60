//! What the control plane asks of a group: status, draining, moving, and access to owned images.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use lun::LogicalUnit;
use lun::route::Path;
use san_config::{AccessState, GatewayInfo, GroupInfo, OwnerInfo, Portal, Target};
use tokio::sync::OwnedRwLockReadGuard;

use crate::backend::Instance;
use crate::error::Error;
use crate::group::{Group, Slot, State, now};
use crate::limits::{CLOSE_TIME_MAX, MOVE_TIME_MAX};
use crate::table::{Gateway, Policy, Table, Transaction};

impl Group {
    /// The status, from memory.
    pub fn info(&self) -> GroupInfo {
        let (own, state) = (&self.identity.settings, self.state.lock());
        let table = &state.table;
        let luns: Vec<_> = state
            .slots
            .iter()
            .map(|(id, slot)| self.owner_info(&state, id, slot))
            .collect();
        let gateway = |(name, gateway): (&String, &Gateway)| GatewayInfo {
            name: name.clone(),
            number: gateway.number,
            up: table.active(name).is_some(),
            drained: table.policy.drained.contains(name),
            linked: *name == own.name || state.is_linked(name),
            version: gateway.version.clone(),
            addresses: gateway.addresses.clone(),
            portals: gateway.portals.iter().map(|portal| portal.1).collect(),
            management: gateway.management.clone(),
            luns: luns
                .iter()
                .filter(|lun| lun.owner.as_ref() == Some(name))
                .count(),
            sessions: table.active(name).map_or(0, |member| member.sessions),
        };
        GroupInfo {
            group: own.group.clone(),
            name: own.name.clone(),
            ceph_error: state.ceph_error(),
            ceph_latency_us: state.latency.as_micros().try_into().unwrap_or(u64::MAX),
            takeovers: state.takeovers,
            forwarded_commands: self.forwarded.load(Ordering::Relaxed),
            gateways: table.gateways.iter().map(gateway).collect(),
            luns,
        }
    }

    fn owner_info(&self, state: &State, id: &str, slot: &Slot) -> OwnerInfo {
        let table = &state.table;
        let recorded = table.owner_of(id).map(|member| &member.name);
        let shared = slot.unit.shared.as_ref();
        let (path, owner) = match shared.map(|shared| shared.route(now()).path) {
            Some(Path::Local { .. }) => (
                AccessState::ActiveOptimized,
                Some(&self.identity.settings.name),
            ),
            Some(Path::Remote { gateway, .. }) => {
                let owner = table.gateways.iter().find(|(_, it)| it.number == gateway);
                (AccessState::ActiveNonOptimized, owner.map(|(name, _)| name))
            }
            Some(Path::None { unavailable: false }) => (AccessState::Transitioning, recorded),
            _ => (AccessState::Unavailable, recorded),
        };
        let served = slot.serving.as_ref().map(|(epoch, _)| *epoch);
        let served = served.or_else(|| slot.inputs.borrow().remote.as_ref().map(|it| it.epoch));
        OwnerInfo {
            device: slot.unit.name.clone(),
            owner: owner.cloned(),
            preferred: table.policy.pins.get(id).cloned(),
            epoch: served
                .or_else(|| Some(table.owners.get(id)?.epoch))
                .unwrap_or(0),
            path,
            error: shared
                .and_then(|shared| shared.problem())
                .or_else(|| slot.error.clone()),
        }
    }

    /// The portals of the other gateways if the target is shared, each with its tag as its group.
    pub fn peer_portals(&self, target: &Target) -> Vec<Portal> {
        let table = Arc::clone(&self.state.lock().table);
        let others = table
            .gateways
            .values()
            .filter(|it| target.shared && it.number != self.identity.settings.number);
        let mut portals = Vec::new();
        for gateway in others {
            portals.extend(gateway.portals.iter().map(|(name, address, group)| Portal {
                group: lun::route::group_tag(gateway.number, *group),
                ..Portal::new(name, *address)
            }));
        }
        portals
    }

    /// Reports in the heartbeats whether this gateway fails to apply the shared settings.
    pub fn set_lagging(&self, lagging: bool) {
        self.state.lock().lagging = lagging;
    }

    /// The gateways that are up and apply the shared settings, by number.
    pub fn synchronized(&self) -> Vec<String> {
        let state = self.state.lock();
        let mut members = Vec::from_iter(
            state
                .table
                .members
                .values()
                .filter(|it| it.active && !it.lagging),
        );
        members.sort_by_key(|it| it.number);
        members.iter().map(|it| it.name.clone()).collect()
    }

    /// The unit of the LUN with this [ID](lun::route::Shared::id).
    pub fn unit(&self, id: &str) -> Option<Arc<LogicalUnit>> {
        self.state
            .lock()
            .luns
            .get(id)
            .map(|lun| Arc::clone(&lun.unit))
    }

    /// The path to a LUN's owner, after waiting for a running takeover.
    #[boxed::future]
    pub async fn owner(&self, shared: &lun::route::Shared) -> Path {
        self.wait(lun::limits::HOLD_TIME_MAX, |_| {
            !shared.route(now()).holds(now())
        })
        .await;
        shared.route(now()).path
    }

    /// The connection to Ceph.
    ///
    /// # Errors
    /// [`Error::Disconnected`].
    pub fn client(&self) -> Result<ceph::Client, Error> {
        let standby = self.state.lock().standby.clone();
        standby.map_or_else(|| Ok(self.instance()?.data.clone()), Ok)
    }

    fn instance(&self) -> Result<Arc<Instance>, Error> {
        let state = self.state.lock();
        let instance = state.instance.clone().filter(|_| state.has_lease());
        instance.ok_or_else(|| Error::Disconnected(state.ceph_error().unwrap_or_default()))
    }

    /// The locked image of a device that this gateway serves.
    pub fn image(&self, device: &str) -> Option<ceph::Image> {
        let state = self.state.lock();
        Some(state.slot(device)?.1.serving.as_ref()?.1.image.clone())
    }

    /// Delays planned moves of a device while the guard lives; `None` unless this gateway serves the device.
    #[boxed::future]
    pub async fn keep(&self, device: &str) -> Option<OwnedRwLockReadGuard<()>> {
        let keep = Arc::clone(&self.state.lock().slot(device)?.1.keep);
        let guard = tokio::time::timeout(CLOSE_TIME_MAX, keep.read_owned())
            .await
            .ok()?;
        self.image(device).map(|_| guard)
    }

    /// Drains a gateway and waits until its LUNs have moved, or resumes it.
    ///
    /// # Errors
    /// The gateway does not exist or is the last usable one, Ceph failed, or [`Error::NotMoved`].
    #[boxed::future]
    pub async fn drain(self: &Arc<Self>, name: &str, drained: bool) -> Result<(), Error> {
        self.change_policy(Some(name), |table, policy| {
            if !drained {
                policy.drained.remove(name);
                return Ok(());
            }
            policy.drained.insert(name.to_owned());
            if table
                .members
                .values()
                .any(|it| it.active && !policy.drained.contains(&it.name))
            {
                return Ok(());
            }
            Err(Error::Refused(format!(
                "cannot drain {name}: all other gateways are down or drained"
            )))
        })
        .await?;
        self.moved(|lun| !drained || lun.owner.as_deref() != Some(name))
            .await
    }

    /// Pins a LUN to a gateway and waits until it has moved, or returns it to automatic placement.
    ///
    /// # Errors
    /// The gateway cannot take the LUN, Ceph failed, or [`Error::NotMoved`].
    #[boxed::future]
    pub async fn pin(self: &Arc<Self>, device: &str, to: Option<&str>) -> Result<(), Error> {
        let id = self.state.lock().slot(device).map(|(id, _)| id.clone());
        let id = id.ok_or_else(|| {
            Error::Refused(format!("cannot move {device}: it is not an rbd device"))
        })?;
        self.change_policy(to, |table, policy| {
            match to {
                Some(to) if table.active(to).is_none() || policy.drained.contains(to) => {
                    return Err(Error::Refused(format!(
                        "cannot move {device}: gateway {to} is down or drained"
                    )));
                }
                Some(to) => policy.pins.insert(id.clone(), to.to_owned()),
                None => policy.pins.remove(&id),
            };
            Ok(())
        })
        .await?;
        self.moved(|lun| lun.device != device || to.is_none() || lun.owner.as_deref() == to)
            .await?;
        let lun = self
            .info()
            .luns
            .into_iter()
            .find(|lun| lun.device == device && to.is_some());
        match lun.and_then(|lun| lun.error) {
            Some(error) => Err(Error::Refused(format!(
                "the preferred gateway is saved, but it cannot serve {device}: {error}"
            ))),
            None => Ok(()),
        }
    }

    /// Removes a gateway that is down from the list.
    ///
    /// # Errors
    /// The gateway does not exist or is running, or Ceph failed.
    #[boxed::future]
    pub async fn remove(self: &Arc<Self>, name: &str) -> Result<(), Error> {
        self.change_policy(Some(name), |table, policy| {
            if table.members.values().any(|member| member.name == name) {
                let advice = "Run `sanctum gateway leave` on it, or stop it first";
                return Err(Error::Refused(format!(
                    "cannot remove {name}: it is running. {advice}"
                )));
            }
            policy.drained.remove(name);
            policy.pins.retain(|_, gateway| gateway != name);
            Ok(())
        })
        .await?;
        self.transact(|table| Ok(table.delete(format!("gateway.{name}"))))
            .await
    }

    async fn change_policy(
        self: &Arc<Self>,
        gateway: Option<&str>,
        change: impl Fn(&Table, &mut Policy) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.transact(|table| {
            if let Some(name) = gateway.filter(|name| !table.gateways.contains_key(*name)) {
                return Err(Error::NoGateway(name.to_owned()));
            }
            let mut policy = table.policy.clone();
            policy.pins.retain(|lun, _| table.owners.contains_key(lun));
            change(table, &mut policy)?;
            Ok(table.replace("policy".to_owned(), &policy))
        })
        .await
    }

    /// Changes the table, and waits until this gateway's status shows the change.
    async fn transact(
        self: &Arc<Self>,
        change: impl Fn(&Table) -> Result<Transaction, Error>,
    ) -> Result<(), Error> {
        let instance = self.instance()?;
        let apply = async {
            loop {
                let change = change(&instance.run(Instance::read).await?)?;
                if instance.run(move |it| it.update(&change)).await? {
                    return Ok::<_, Error>(());
                }
            }
        };
        let late = "Ceph did not respond in time; the change may still take effect";
        let applied = tokio::time::timeout(CLOSE_TIME_MAX, apply).await;
        applied.map_err(|_| Error::Disconnected(late.to_owned()))??;
        let changed = Some(now());
        self.table_changed();
        self.wait(CLOSE_TIME_MAX, |state| state.read_after >= changed)
            .await;
        Ok(())
    }

    /// Waits until the LUNs that are not in place yet are in place and served.
    async fn moved(&self, is_in_place: impl Fn(&OwnerInfo) -> bool) -> Result<(), Error> {
        let all = |state: &State| {
            state.slots.iter().all(|(id, slot)| {
                let lun = self.owner_info(state, id, slot);
                let mut peers = state.peers.values();
                let is_broken =
                    slot.error.is_some() || peers.any(|(_, status)| status.errors.contains_key(id));
                is_in_place(&lun) && (lun.path != AccessState::Transitioning || is_broken)
            })
        };
        self.wait(MOVE_TIME_MAX, all)
            .await
            .then_some(())
            .ok_or(Error::NotMoved)
    }
}
