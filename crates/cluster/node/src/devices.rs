//! The owner's part in the device changes of running VMs; see [`cluster::devices`].

use std::collections::BTreeMap;
use std::sync::Arc;

use boxed::JoinSet;
use cluster::agent::Failed;
use cluster::devices::{DeviceChange, Edit, Phase, Step};
use cluster::model::{Kind, Order, Placement, Reached};
use cluster::{Command, Place};
use resource::{Host, Orders};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::jobs::{self, failed};
use crate::limits;
use crate::member::AskError;
use crate::node::Inner;

/// Runs one worker for each change on this node, until it is dropped.
pub(crate) async fn run(inner: Arc<Inner>, host: Host) {
    let mut updates = inner.member.voter().watch();
    // A restarted service must not repeat an old step from its log.
    while inner.member.voter().read().await.is_err() {
        sleep(inner.timing.beat).await;
    }
    let (mut workers, mut started) = (JoinSet::new(), BTreeMap::new());
    loop {
        let own = inner.id();
        let changes: BTreeMap<String, Place> = inner.look(|state| {
            let changes = state.roles.iter().filter_map(|(role, standing)| {
                let change = standing.changing()?;
                standing.at.as_ref().filter(|at| Some(at.node) == own)?;
                Some((change.id.clone(), crate::guests::machine(state, role)?.0))
            });
            changes.collect()
        });
        for (id, vm) in changes.iter().filter(|(id, _)| !started.contains_key(*id)) {
            let worker = Worker {
                inner: Arc::clone(&inner),
                host: host.clone(),
                vm: vm.clone(),
                id: id.clone(),
            };
            workers.spawn(Box::pin(worker.run()));
        }
        started = changes;
        while workers.try_join_next().is_some() {}
        if updates.changed().await.is_err() {
            return;
        }
    }
}

struct Worker {
    inner: Arc<Inner>,
    host: Host,
    vm: Place,
    id: String,
}

impl Worker {
    /// Acts only on committed phases, because a step that got no response may still be committed.
    async fn run(self) {
        while let Some((change, at)) = self.current() {
            let step = tokio::select! {
                step = Box::pin(self.work(&change, &at)) => step,
                () = self.until(|now, _| now.phase != change.phase) => continue,
            };
            if let Some(step) = step {
                let is_commit = step == Step::Commit;
                if let Some(refusal) = self.propose(step).await.filter(|_| is_commit) {
                    self.propose(Step::Abort(refusal)).await;
                }
            }
            let _ = timeout(
                limits::DEVICE_RETRY,
                self.until(|now, _| now.phase != change.phase),
            )
            .await;
        }
    }

    /// Does the work of the current phase, and returns the next step.
    async fn work(&self, change: &DeviceChange, at: &Placement) -> Option<Step> {
        let (vm, _) = jobs::orders(&self.inner, &self.vm).ok()?;
        if change.phase != Phase::Applying {
            let Err(error) = self.host.settle_device_change(&vm, change).await else {
                return Some(Step::Finish);
            };
            tracing::warn!(place = %self.vm, %error, "cannot clean up after {}; retrying", change.edit);
            // The stop waits for this change, and releases everything itself.
            return (at.order == Order::Stop).then_some(Step::Finish);
        }
        let is_slow = change.edit.is_removal() || matches!(change.edit, Edit::MoveDisk { .. });
        let (progress, reports) = watch::channel((0, 0));
        let apply = async {
            let attach = timeout(limits::DEVICE_ATTACH_TIME, self.attach(&vm, change)).await;
            attach.map_err(|_| {
                failed("timed out attaching the disk: check that the VM's node reaches the SAN")
            })??;
            let report = |done, total| progress.send_modify(|value| *value = (done, total));
            Ok::<_, Failed>(self.host.apply_device_change(&vm, change, report).await?)
        };
        tokio::select! {
            applied = apply => Some(applied.map_or_else(|failed| Step::Abort(failed.why), |()| Step::Commit)),
            () = self.until(|_, at| at.order == Order::Stop), if is_slow => Some(Step::Abort("the VM was stopped".to_owned())),
            () = self.report(reports) => None,
        }
    }

    /// Attaches the change's new disk. Unlike a resource of the role, it can fail without causing a failover.
    async fn attach(&self, vm: &Orders, change: &DeviceChange) -> Result<(), Failed> {
        let Some(name) = change.edit.new_disk() else {
            return Ok(());
        };
        // From this report on, the agent detaches the disk if the placement ends.
        self.until(|_, at| at.reached.get(&change.resource) == Some(&Reached::Running))
            .await;
        let found = self.inner.look(|state| {
            state
                .disks
                .get(name)
                .map(|disk| (disk.clone(), jobs::whereabouts(state, disk)))
        });
        let ((disk, sans), (_, at)) = found
            .zip(self.current())
            .ok_or_else(|| failed("this node no longer owns the VM"))?;
        let place = Place {
            resource: change.resource.clone(),
            ..self.vm.clone()
        };
        let mut disk = jobs::disk_orders(&self.inner, &place, disk, at.node)?;
        disk.machine = true;
        let orders = Orders {
            place,
            kind: Kind::Disk {
                disk: name.to_owned(),
            },
            patience: limits::DEVICE_ATTACH_TIME,
            disk: Some(disk),
            ..vm.clone()
        };
        jobs::admit(&self.inner, sans, &orders).await?;
        Ok(self.host.start(orders).await?)
    }

    async fn report(&self, mut progress: watch::Receiver<(u64, u64)>) {
        while progress.changed().await.is_ok() {
            sleep(limits::DEVICE_PROGRESS_INTERVAL).await;
            let (done, total) = *progress.borrow_and_update();
            self.propose(Step::Progress(done, total)).await;
        }
    }

    /// Proposes a step, and returns the reason if the cluster refuses it.
    async fn propose(&self, step: Step) -> Option<String> {
        let command = Command::Device {
            name: self.vm.role.clone(),
            id: self.id.clone(),
            step,
        };
        match timeout(self.inner.timing.silence, self.inner.member.ask(command)).await {
            Ok(Err(AskError::Refused(refusal))) => Some(refusal.to_string()),
            _ => None,
        }
    }

    fn current(&self) -> Option<(DeviceChange, Placement)> {
        self.inner.look(|state| {
            let standing = state.roles.get(&self.vm.role)?;
            let change = standing.changing().filter(|change| change.id == self.id)?;
            Some((change.clone(), standing.at.clone()?))
        })
    }

    /// Waits for a condition, or for the end of the change.
    async fn until(&self, condition: impl Fn(&DeviceChange, &Placement) -> bool) {
        let mut updates = self.inner.member.voter().watch();
        while self
            .current()
            .is_some_and(|(change, at)| !condition(&change, &at))
        {
            if updates.changed().await.is_err() {
                // The node is stopping, and drops this task.
                std::future::pending::<()>().await;
            }
        }
    }
}
