//! The task of one LUN: it carries out the steps of [`Ownership`], applies settings, and follows another owner.

use std::sync::Arc;

use lun::{Exposure, LogicalUnit};
use tokio::sync::{RwLock, watch};
use tokio::time::timeout;

use crate::backend::Instance;
use crate::error::Error;
use crate::group::{Group, Inputs, Lun, Served, Slot, State, now};
use crate::limits::RETRY;
use crate::protocol::{Ownership, Step};

struct Task {
    group: Arc<Group>,
    id: String,
    lun: Lun,
    keep: Arc<RwLock<()>>,
    /// The instance that `ownership` belongs to.
    instance: Option<Arc<Instance>>,
    ownership: Ownership,
    image: Option<ceph::Image>,
    /// The revision and the remote state that the unit reflects.
    applied: Option<(u64, Option<Served>)>,
}

/// When to continue.
enum Next {
    Now,
    OnChange,
    Retry,
    Never,
}

impl Group {
    /// Starts a task for each configured LUN that has none.
    pub(crate) fn start_owners(self: &Arc<Self>, state: &mut State) {
        for (id, lun) in &state.luns {
            if state.stopping || state.slots.contains_key(id) {
                continue;
            }
            let slot = Slot {
                unit: Arc::clone(&lun.unit),
                inputs: watch::Sender::default(),
                serving: None,
                error: None,
                open_failed: None,
                revision: 0,
                keep: Arc::default(),
            };
            let task = Task {
                group: Arc::clone(self),
                id: id.clone(),
                lun: lun.clone(),
                keep: Arc::clone(&slot.keep),
                instance: None,
                ownership: Ownership::Idle,
                image: None,
                applied: None,
            };
            boxed::spawn(task.run(slot.inputs.subscribe()));
            state.slots.insert(id.clone(), slot);
        }
    }

    /// Reloads the state of a LUN if another gateway serves it.
    ///
    /// # Errors
    /// The state cannot be read.
    #[boxed::future]
    pub async fn follow(&self, unit: &Arc<LogicalUnit>) -> Result<(), Error> {
        let find = |state: &State| {
            let (id, slot) = state.slot(&unit.name)?;
            let object = slot.inputs.borrow().remote.clone()?.object;
            Some((
                state.instance.clone()?,
                state.luns.get(id)?.device.clone(),
                object,
            ))
        };
        let Some((instance, device, object)) = find(&self.state.lock()) else {
            return Ok(());
        };
        let loaded = instance.run(move |it| it.follow(&device, object)).await?;
        self.coordinator
            .adopt(unit, loaded, &self.exposure(unit))
            .await
            .map_err(Error::Lun)
    }

    /// How a LUN is reached through all gateways.
    fn exposure(&self, unit: &LogicalUnit) -> Exposure {
        let config = Arc::clone(&self.state.lock().config);
        let target = config
            .targets
            .iter()
            .find(|target| target.luns.iter().any(|lun| lun.device == unit.name));
        let mut portals = target
            .map(|target| self.peer_portals(target))
            .unwrap_or_default();
        portals.retain(|portal| target.is_some_and(|target| target.answers_on(&portal.name)));
        Exposure::of(&config, &unit.name).with_ports(portals.iter().map(|portal| portal.group))
    }
}

impl Task {
    async fn run(mut self, mut inputs: watch::Receiver<Inputs>) {
        loop {
            let next = Box::pin(self.advance(&mut inputs)).await;
            match next.unwrap_or_else(|error| self.report(&error)) {
                Next::Now => {}
                Next::OnChange => drop(inputs.changed().await),
                Next::Retry => drop(timeout(RETRY, inputs.changed()).await),
                Next::Never => break,
            }
        }
        self.close().await;
        self.group
            .update(|state| drop(state.slots.remove(&self.id)));
        self.group.refresh.notify_one();
    }

    async fn advance(&mut self, inputs: &mut watch::Receiver<Inputs>) -> Result<Next, Error> {
        let (inputs, instance, table, lun) = {
            let state = self.group.state.lock();
            let inputs = inputs.borrow_and_update().clone();
            (
                inputs,
                state.instance.clone(),
                Arc::clone(&state.table),
                state.luns.get(&self.id).cloned(),
            )
        };
        match lun {
            Some(lun) if !inputs.stopping && Arc::ptr_eq(&lun.unit, &self.lun.unit) => {
                self.lun = lun
            }
            _ => return Ok(Next::Never),
        }
        let is_same = self.instance.as_ref().map(|it| &it.name) == inputs.instance.as_ref();
        if !is_same || inputs.failed && self.image.is_some() {
            self.close().await;
            (self.instance, self.ownership, self.applied) = (instance, Ownership::Idle, None);
            return Ok(Next::Now);
        }
        let Some(instance) = instance else {
            return Ok(Next::OnChange);
        };
        let place = inputs.place.as_ref();

        let Some((step, then)) = self.ownership.next(&instance.name, &self.id, &table, place)
        else {
            return self.apply(&instance, inputs).await.map(|()| Next::OnChange);
        };
        let moving = Arc::clone(&self.keep).try_write_owned();
        if matches!(step, Step::Close) && moving.is_err() {
            return self.apply(&instance, inputs).await.map(|()| Next::Retry);
        }
        self.ownership = std::mem::take(&mut self.ownership).failed(&step);
        if !self.take_step(&instance, step).await? {
            return Ok(Next::Retry);
        }
        drop(moving);
        self.ownership = then;
        match self.ownership {
            Ownership::Idle => {
                self.change_slot(|slot| slot.error = None);
                self.group.table_changed();
            }
            Ownership::Claimed(_) if inputs.is_free && inputs.owner.is_some() => {
                self.group.state.lock().takeovers += 1;
            }
            Ownership::Open(_) => self.group.host.opened(&self.lun.unit, Ok(())),
            Ownership::Claimed(_) | Ownership::Synced(_) => {}
        }
        Ok(Next::Now)
    }

    /// Returns `false` if the step lost a race.
    async fn take_step(&mut self, instance: &Arc<Instance>, step: Step) -> Result<bool, Error> {
        let group = Arc::clone(&self.group);
        let _turn = group.moves.acquire().await;
        match step {
            Step::Update(change) => return instance.run(move |it| it.update(&change)).await,
            Step::Sync => {
                let after = group.state.lock().open_after;
                if let Some(after) = after {
                    tokio::time::sleep_until(after.into()).await;
                }
                instance.run(Instance::sync).await?;
            }
            Step::Open(epoch) => {
                let opened = self.open(instance, epoch).await;
                if let Some(slot) = group.state.lock().slots.get_mut(&self.id) {
                    slot.open_failed = (opened.is_err() && !instance.data.is_fenced()).then(now);
                }
                opened?;
            }
            Step::Close => self.close().await,
        }
        Ok(true)
    }

    async fn open(&mut self, instance: &Arc<Instance>, epoch: u64) -> Result<(), Error> {
        let Lun { unit, device } = self.lun.clone();
        let key = self.group.host.key(&device);
        let (opened, loaded) = instance.run(move |it| it.open(&device, key)).await?;
        (self.image, self.applied) = (Some(opened.image.clone()), None);
        if let Err(reason) = self
            .group
            .coordinator
            .adopt(&unit, loaded, &self.group.exposure(&unit))
            .await
        {
            self.close().await;
            return Err(Error::Lun(reason));
        }
        self.group.update(|state| {
            let is_current = state
                .instance
                .as_ref()
                .is_some_and(|it| Arc::ptr_eq(it, instance));
            if let Some(slot) = state.slots.get_mut(&self.id).filter(|_| is_current) {
                (slot.serving, slot.error) = (Some((epoch, opened)), None);
            }
        });
        Ok(())
    }

    async fn close(&mut self) {
        let (Some(image), Some(instance)) = (self.image.take(), &self.instance) else {
            return;
        };
        self.change_slot(|slot| slot.serving = None);
        if self.group.coordinator.detach(&self.lun.unit).await.is_err() {
            // I/O is still running, so only a fence makes the LUN safe for its next owner.
            instance.abandon();
        }
        let instance = Arc::clone(instance);
        let _ = boxed::spawn_blocking(move || instance.unlock(&image)).await;
    }

    /// Brings the unit up to date with the settings, or with its owner.
    async fn apply(&mut self, instance: &Arc<Instance>, inputs: Inputs) -> Result<(), Error> {
        let wanted = Some((inputs.revision, inputs.remote));
        if self.applied == wanted {
            return Ok(());
        }
        let Lun { unit, device } = &self.lun;
        if let Some(disk) = unit.disk() {
            let size = disk::Kind::of(&device.backing).size;
            if size > Some(disk.geometry().bytes()) {
                instance.run(move |_| Ok(disk.grow(size)?)).await?;
            }
            let exposure = self.group.exposure(unit);
            self.group
                .coordinator
                .reconfigure_shared(unit, device, &exposure)
                .await
                .map_err(Error::Lun)?;
        } else {
            let _turn = self.group.moves.acquire().await;
            self.group.follow(unit).await?;
        }
        self.applied = wanted;
        if let Some(slot) = self.group.state.lock().slots.get_mut(&self.id) {
            (slot.revision, slot.error) = (inputs.revision, None);
        }
        self.group.updated.send_replace(());
        Ok(())
    }

    fn report(&self, error: &Error) -> Next {
        if self
            .instance
            .as_ref()
            .is_some_and(|it| !it.data.is_fenced())
        {
            let (error, mut old) = (lun::chain(error), None);
            self.change_slot(|slot| old = slot.error.replace(error.clone()));
            if old.as_ref() != Some(&error) {
                self.group.host.opened(&self.lun.unit, Err(error));
            }
        }
        Next::Retry
    }

    fn change_slot(&self, change: impl FnOnce(&mut Slot)) {
        self.group.update(|state| {
            if let Some(slot) = state.slots.get_mut(&self.id) {
                change(slot);
            }
        });
    }
}
