//! Requests for the files in a VM's backup or snapshot. The SAN reads them.

use api::files::{FilePart, FileRequest, FileSession, FileSource};
use api::vm_backups::RestoreVm;
use api::{Code, Result, problem};
use peer_api::backups::PoolHost;
use peer_api::files::Files;
use tokio::time::{Instant, sleep};

use crate::backups::names::Namesakes;
use crate::backups::{restore, snapshots};
use crate::{Node, San, VmOps, database, limits};

/// Opens a backup or snapshot.
#[boxed::future]
pub async fn open(ops: &VmOps, vm: &str, wanted: &FileSource) -> Result<FileSession> {
    let node = ops.current().await?;
    let (san, mut session) = match &wanted.snapshot {
        Some(name) => open_snapshot(&node, vm, name).await?,
        None => open_backup(&node, vm, wanted).await?,
    };
    session.id = format!("{}:{}:{}", san.pool, san.host(), session.id);
    Ok(session)
}

/// Puts `disk2` before `disk10`, so that the names of the file systems follow the order of the drives.
fn position(resource: &str) -> u8 {
    let number = resource
        .strip_prefix("disk")
        .and_then(|rest| rest.split('-').next()?.parse().ok());
    number.unwrap_or(u8::MAX)
}

async fn open_snapshot(node: &Node, vm: &str, name: &str) -> Result<(San, FileSession)> {
    let snapshot = snapshots::find(snapshots::of_vm(node, vm).await?, name)?;
    let (mut volumes, mut san) = (Vec::new(), None);
    if let Some(vm) = &snapshot.definition {
        let mut disks = Vec::from_iter(
            vm.disks()
                .filter(|(on, _)| vm.machine.drives.iter().any(|it| it.on == *on)),
        );
        disks.sort_by_key(|(on, _)| position(on));
        for part in disks
            .iter()
            .filter_map(|(_, disk)| snapshot.parts.iter().find(|it| it.disk == *disk))
        {
            volumes.push((
                database::pool(node, &part.volume.pool)?.remote,
                part.volume.id.clone(),
            ));
            san.get_or_insert_with(|| San::of(node, &part.volume.pool));
        }
    }
    let san = san.ok_or_else(|| problem!(NotFound, "snapshot {name} has no data disks"))?;
    let session = FileSession {
        id: san.open_snapshot(volumes, name.to_owned()).await?,
        description: format!(
            "snapshot {name} of VM {vm} from {}",
            snapshot.view.created.strftime("%F %T UTC")
        ),
        warnings: Vec::from_iter(snapshot.view.problem),
    };
    Ok((san, session))
}

async fn open_backup(node: &Node, vm: &str, wanted: &FileSource) -> Result<(San, FileSession)> {
    let request = RestoreVm {
        backup: wanted.backup.as_deref().unwrap_or(vm).to_owned(),
        repository: wanted.repository.clone(),
        ..RestoreVm::default()
    };
    let found = restore::locate(node, &request, Namesakes::PreferExisting).await?;
    let (backup, san) = (&found.backup, found.san(node));
    if wanted.backup.is_some() && !backup.is_of(vm) {
        return Err(problem!(
            NotFound,
            "backup {} is of VM {}, not of {vm}",
            backup.short_id(),
            backup.name()
        )
        .next("see `sanctum vm backup list`"));
    }
    let mut disks = Vec::from_iter(
        backup
            .disks
            .iter()
            .filter(|(on, _)| !["efi", "variables", "tpm"].contains(&on.as_str())),
    );
    disks.sort_by_key(|(on, _)| position(on));
    let ids = disks.into_iter().map(|(_, disk)| disk.id.clone()).collect();
    let session = FileSession {
        id: san.open_backup(backup.repository.clone(), ids).await?,
        description: format!(
            "backup {} of VM {} from {}",
            backup.short_id(),
            backup.name(),
            backup.created.strftime("%F %T UTC")
        ),
        warnings: found.warnings,
    };
    Ok((san, session))
}

/// A session on a SAN. Its ID names the SAN, so any node can continue it.
#[derive(Debug)]
pub struct Session(PoolHost, String);

impl Session {
    /// `None` for the ID of a SAN's own session.
    #[must_use]
    pub fn parse(id: &str) -> Option<Self> {
        let [pool, san, id] = Vec::from_iter(id.split(':').map(str::to_owned))
            .try_into()
            .ok()?;
        Some(Self(PoolHost { pool, san }, id))
    }

    /// Reads one part of a listing or download, also during a short outage.
    #[boxed::future]
    pub async fn read(self, ops: &VmOps, request: FileRequest) -> Result<FilePart> {
        let (san, start) = (San::at(&ops.node()?, self.0), Instant::now());
        loop {
            match san.read(self.1.clone(), request.clone()).await {
                Err(problem)
                    if problem.code == Code::Busy && start.elapsed() < 2 * limits::SAN_WAIT =>
                {
                    sleep(limits::RETRY).await
                }
                result => return result,
            }
        }
    }

    /// Closes the session.
    #[boxed::future]
    pub async fn close(self, ops: &VmOps) -> Result<()> {
        San::at(&ops.node()?, self.0).close(self.1).await
    }
}
