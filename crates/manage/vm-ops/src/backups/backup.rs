//! Backs up a VM. Its owner node freezes the guest while the SAN takes temporary snapshots.

use api::view::Task;
use api::vm_backups::NewVmBackup;
use api::{Code, Problem};
use backup_jobs::sets;
use cluster::State;
use cluster_ops::members::look;
use node::node::Node;
use pool_ops::volume_of;
use san_config::snapshot::Consistency;
use serde::{Deserialize, Serialize};
use tasks::Running;
use user_text::size;

use super::catalog;
use super::definition::Definition;
use super::remote::{BackupDisk, BackupOrder, Remote, Request};
use crate::limits::FREEZE_REQUEST_TIME_MAX;

/// A backup that is ready to run.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct Backup {
    pub(super) remote: Remote,
    pub(super) order: BackupOrder,
}

/// The SAN's task, and why the guest was not frozen.
type Cut = (Task, Option<String>);

impl Backup {
    pub(crate) async fn plan(node: &Node, vm: &str, new: &NewVmBackup) -> Result<Self, Problem> {
        let definition = look(node, |state| Definition::of(state, vm))?;
        let (pool, disks) = look(node, |state| disks(state, vm, &definition))?;
        let found = catalog::repositories(node, Some(&pool), new.repository.as_deref()).await?;
        let repository = found
            .first()
            .ok_or_else(|| catalog::not_granted(Some(&pool), None))?;
        if let Some(other) = found.iter().find(|other| other.name != repository.name) {
            return Err(Problem::new(
                Code::InvalidRequest,
                format!("pool {pool} has several repositories"),
            )
            .next(format!(
                "choose one with --repository, such as {} or {}",
                repository.name, other.name
            )));
        }
        let order = BackupOrder {
            repository: repository.name.clone(),
            vm: vm.to_owned(),
            uuid: definition.machine.identity,
            schedule: None,
            definition: serde_json::to_string(&definition.role)
                .map_err(|error| tasks::internal(&error))?,
            disks,
            full: new.full,
        };
        Ok(Self {
            remote: repository.into(),
            order,
        })
    }

    /// Runs the backup, and describes the result.
    pub(crate) async fn run(&self, node: &Node, running: &Running) -> Result<String, Problem> {
        let BackupOrder { vm, repository, .. } = &self.order;
        running.step(&format!("freezing VM {vm}"));
        let (task, not_frozen) = self.cut_on_owner(node).await?;
        let is_stopped = look(node, |state| node::guests::owner(state, vm).is_none());
        running.step(&format!("backing up VM {vm}"));
        let report = self
            .remote
            .follow(node, task, running)
            .await?
            .report
            .unwrap_or_default();
        let backup = sets::complete(&report.backups).pop();
        let backup = backup
            .ok_or_else(|| Problem::new(Code::Internal, "the SAN reported an incomplete backup"))?;
        let how = match (backup.consistency, not_frozen) {
            (Consistency::Frozen, _) => "with the guest's file systems frozen".to_owned(),
            _ if is_stopped => "while the VM was stopped".to_owned(),
            (_, Some(why)) => format!("crash-consistent: {why}"),
            (_, None) => "crash-consistent: the SAN did not learn of the thaw in time".to_owned(),
        };
        let (read, stored) = (
            size::show(report.read_bytes.unwrap_or_default()),
            size::show(backup.stored_bytes),
        );
        let id = backup.short_id();
        let mut lines = vec![format!(
            "backed up VM {vm} to repository {repository} as {id} ({read} read, {stored} stored), {how}"
        )];
        lines.extend(
            report
                .summary
                .iter()
                .filter(|line| line.starts_with("warning:"))
                .cloned(),
        );
        running.report(|own| {
            *own.read_bytes.get_or_insert(0) += report.read_bytes.unwrap_or_default();
            own.backups.extend(report.backups);
        });
        Ok(lines.join("; "))
    }

    async fn cut_on_owner(&self, node: &Node) -> Result<Cut, Problem> {
        let owner = look(node, |state| node::guests::owner(state, &self.order.vm));
        let Some((_, owner)) = owner.filter(|(id, _)| Some(*id) != node.id()) else {
            return self.freeze_and_cut(node).await;
        };
        let path = format!(
            "/api/v1/machine/clusters/{}/vm-backup-freeze",
            node.cluster()
        );
        let answer = node
            .member()
            .links()
            .call(&owner, &path, self, FREEZE_REQUEST_TIME_MAX)
            .await;
        answer.map_err(|error| {
            Problem::new(
                Code::Refused,
                format!("the VM's owner node did not respond: {error}"),
            )
            .next("check `sanctum cluster status`")
        })?
    }

    /// The part of the VM's owner node.
    pub(crate) async fn freeze_and_cut(&self, node: &Node) -> Result<Cut, Problem> {
        let cut = self
            .remote
            .ask::<Task>(node, Request::BackUp(Box::new(self.order.clone())));
        let (task, not_frozen) = Box::pin(node.while_frozen(&self.order.vm, cut)).await;
        let task = task?;
        let thawed = Request::Thawed {
            task: (task.id, task.what.clone()),
            frozen: not_frozen.is_none(),
        };
        // Without this report, the backup continues as crash-consistent.
        let _ = self.remote.ask::<()>(node, thawed).await;
        Ok((task, not_frozen))
    }
}

/// The pool of the first disk, and the disks to back up. A CD-ROM with its own volume, such as the cloud-init disk, is one.
fn disks(
    state: &State,
    vm: &str,
    definition: &Definition,
) -> Result<(String, Vec<BackupDisk>), Problem> {
    state
        .check_rollback(vm, &format!("back up VM {vm}"))
        .map_err(pool_ops::refusal)?;
    let (mut first, mut disks) = (None, Vec::new());
    for (on, disk) in definition.disks() {
        let volume = match volume_of(state, disk) {
            volume if definition.has_data(on) => volume?,
            Ok(volume) if definition.is_cdrom(on) && !volume.iso => volume,
            _ => continue,
        };
        let pool = state.pools.get(&volume.pool);
        let pool = pool.ok_or_else(|| {
            Problem::new(
                Code::NotFound,
                format!("pool {} does not exist", volume.pool),
            )
        })?;
        let (_, sans) = first.get_or_insert((volume.pool, &pool.sans));
        if !pool.sans.iter().any(|san| sans.contains(san)) {
            return Err(Problem::new(
                Code::Refused,
                format!("the disks of VM {vm} are on different SANs"),
            )
            .next("put them on one SAN with `sanctum vm disk move`"));
        }
        disks.push(BackupDisk {
            resource: on.to_owned(),
            pool: pool.remote.clone(),
            volume: volume.id,
        });
    }
    let (pool, _) = first
        .ok_or_else(|| Problem::new(Code::Refused, format!("VM {vm} has no disks to back up")))?;
    Ok((pool, disks))
}
