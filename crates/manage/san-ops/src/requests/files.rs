//! Requests for the files in a device's backup or snapshot.

use api::files::{FilePart, FileRequest, FileSession, FileSource};
use api::{Result, problem};
use backup_jobs::catalog;

use crate::files::Source;
use crate::{SanOps, snapshots};

/// Opens a backup or snapshot.
#[boxed::future]
pub async fn open(ops: &SanOps, device: &str, wanted: &FileSource) -> Result<FileSession> {
    let mut warnings = Vec::new();
    let (source, what, time) = if let Some(name) = &wanted.snapshot {
        let time = snapshots::find(ops, device, name)?.created;
        (
            Source::Snapshot(name.clone(), time, vec![device.to_owned()]),
            format!("snapshot {name}"),
            time,
        )
    } else {
        let (current, mut all) = (ops.current()?, Vec::new());
        let known = current
            .document
            .repositories
            .iter()
            .map(|it| it.name.clone());
        let names = wanted
            .repository
            .clone()
            .map_or_else(|| known.collect(), |name| vec![name]);
        for name in &names {
            all.extend(ops.backups.list(ops, name).await?);
        }
        let views = ops
            .backups
            .views(ops)
            .into_iter()
            .filter(|it| names.contains(&it.settings.name));
        warnings.extend(views.filter_map(|it| it.mismatch));
        all.retain(|it| it.device == device && !backup_jobs::is_configuration(it));
        if all.is_empty() {
            return Err(problem!(NotFound, "device {device} has no backups")
                .next("see `sanctum backup list`, or give --snapshot"));
        }
        all.sort_by_key(|it| it.created);
        let naa = ops
            .san()
            .devices()
            .into_iter()
            .find(|it| it.name == device)
            .map(|it| it.naa);
        let backup = catalog::find(
            &all,
            wanted.backup.as_deref().unwrap_or(device),
            &current.document.service.name,
            naa.as_deref(),
        )?;
        (
            Source::Backup(
                backup.repository.clone(),
                vec![(backup.id.clone(), backup.size)],
            ),
            format!("backup {}", backup.short_id()),
            backup.created,
        )
    };
    Ok(FileSession {
        id: ops.files.open(ops, &ops.backups, "", source)?,
        description: format!(
            "{what} of device {device} from {}",
            time.strftime("%F %T UTC")
        ),
        warnings,
    })
}

/// Reads one part of a listing or download.
#[boxed::future]
pub async fn read(ops: &SanOps, session: &str, request: FileRequest) -> Result<FilePart> {
    ops.files.find("", session)?.read(request).await
}

/// Closes a backup or snapshot.
#[boxed::future]
pub async fn close(ops: &SanOps, session: &str) -> Result<()> {
    ops.files.find("", session)?.close().await
}
