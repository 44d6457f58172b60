//! Selects backups from a repository's listing.

use std::collections::{HashMap, HashSet};

use api::backup::{BackupInfo, PruneBackups, Repository};
use api::{Code, Problem, problem};
use backup_protocol::{Backup, Outcome};
use jiff::Timestamp;
use san_config::schedule::Retention;

use crate::limits::ID_DIGITS_MIN;
use crate::results::Results;
use crate::sets;
use crate::worker::unexpected;

pub(crate) const SCHEDULE_LABEL: &str = "schedule";
pub(crate) const GROUP_LABEL: &str = "group";

pub(crate) fn info(repository: &str, backup: Backup) -> BackupInfo {
    let mut source = backup.source;
    BackupInfo {
        id: backup.id,
        repository: repository.to_owned(),
        host: source.host,
        device: source.device,
        naa: source.identity,
        created: Timestamp::from_millisecond(source.time_ms).unwrap_or_default(),
        size: source.size,
        stored_bytes: backup.stored_bytes,
        schedule: source.labels.remove(SCHEDULE_LABEL),
        group: source.labels.remove(GROUP_LABEL),
        vm: sets::from_labels(source.labels),
        damaged: false,
        held: false,
    }
}

pub(crate) fn listed(
    results: &Results,
    repository: &Repository,
    outcome: Outcome,
) -> Result<Vec<BackupInfo>, Problem> {
    let Outcome::Listed(backups) = outcome else {
        return Err(unexpected());
    };
    let mut backups = Vec::from_iter(
        backups
            .into_iter()
            .map(|backup| info(&repository.name, backup)),
    );
    results.mark(repository, &mut backups);
    backups.sort_by_key(|backup| backup.created);
    Ok(backups)
}

/// The backups of each device, oldest first. A device that was created again under its old name is another device.
pub(crate) fn by_device(backups: &[BackupInfo]) -> Vec<Vec<&BackupInfo>> {
    let mut devices = HashMap::<_, Vec<_>>::new();
    for backup in backups {
        devices
            .entry((&backup.host, &backup.device, &backup.naa))
            .or_default()
            .push(backup);
    }
    devices.into_values().collect()
}

fn not_found(what: String) -> Problem {
    Problem::new(Code::NotFound, what).next(format!(
        "see `sanctum backup list`; an ID needs at least {ID_DIGITS_MIN} digits"
    ))
}

fn by_id<'a>(backups: &'a [BackupInfo], id: &str) -> Result<Option<&'a BackupInfo>, Problem> {
    let prefix = id.to_ascii_lowercase();
    let mut matching = (backups.iter())
        .filter(|backup| id.len() >= ID_DIGITS_MIN && backup.id.starts_with(&prefix));
    match (matching.next(), matching.next()) {
        (found, None) => Ok(found),
        _ => Err(
            problem!(InvalidRequest, "several backup IDs start with {id}")
                .next("give the full ID from `sanctum backup list --json`"),
        ),
    }
}

/// The backup with this ID, or the newest backup of the device with this name.
///
/// Several devices can have had the name. The local one with `naa` comes first, and then those of `host`.
pub fn find<'a>(
    backups: &'a [BackupInfo],
    wanted: &str,
    host: &str,
    naa: Option<&str>,
) -> Result<&'a BackupInfo, Problem> {
    if backups.is_empty() {
        return Err(problem!(NotFound, "the repository has no backups")
            .next("check its location with `sanctum backup repository list`"));
    }
    if let Some(backup) = by_id(backups, wanted)? {
        return Ok(backup);
    }
    let mut named = Vec::from_iter(backups.iter().filter(|backup| backup.device == wanted));
    if named.len() > 1 && named.iter().any(|backup| backup.created > Timestamp::now()) {
        let what =
            format!("a backup of {wanted} is dated in the future, so the newest one is unknown");
        return Err(Problem::new(Code::InvalidRequest, what)
            .next("check the clock, or give a backup ID from `sanctum backup list`"));
    }
    if let Some(&local) = named
        .iter()
        .rfind(|backup| Some(backup.naa.as_str()) == naa)
    {
        return Ok(local);
    }
    if named.iter().any(|backup| backup.host == host) {
        named.retain(|backup| backup.host == host);
    }
    match named.last() {
        None => Err(not_found(format!(
            "no backup has the ID or device name {wanted}"
        ))),
        Some(&newest) if named.iter().all(|backup| backup.naa == newest.naa) => Ok(newest),
        Some(_) => Err(Problem::new(
            Code::InvalidRequest,
            format!("several devices named {wanted} have backups"),
        )
        .next("give a backup ID; `sanctum backup list --json` shows each backup's host and NAA identifier")),
    }
}

/// The backups that the policy does not keep, oldest first. The newest backup of each device is always kept.
/// The backups of a VM expire as whole sets.
pub fn expired(backups: &[BackupInfo], keep: &Retention) -> Vec<BackupInfo> {
    let mut expired = sets::expired(backups, keep);
    let now = Timestamp::now();
    for mut device in by_device(backups) {
        // Backups that a wrong clock dated in the future must not displace the real ones.
        device.retain(|backup| backup.created <= now && backup.vm.is_none());
        let times = Vec::from_iter(device.iter().map(|backup| backup.created));
        let indexes = schedules::retention::expired(keep, &times);
        expired.extend(indexes.into_iter().map(|index| device[index].clone()));
    }
    expired.retain(|backup| !backup.held);
    expired.sort_by_key(|backup| backup.created);
    expired
}

/// The backups that a prune request deletes.
pub fn to_prune(
    mut backups: Vec<BackupInfo>,
    request: &PruneBackups,
) -> Result<Vec<BackupInfo>, Problem> {
    let mut damaged = Vec::from_iter(backups.iter().filter(|backup| backup.damaged).cloned());
    if let Some(device) = &request.device {
        backups.retain(|backup| backup.device == *device);
        if backups.is_empty() {
            return Err(not_found(format!("device {device} has no backups")));
        }
    }
    let mut ids = HashSet::new();
    for id in &request.backups {
        if backups.iter().any(|backup| backup.device == *id) {
            return Err(
                problem!(InvalidRequest, "{id} is a device, not a backup ID")
                    .next("select a device with --device, and give --keep rules"),
            );
        }
        let backup =
            by_id(&backups, id)?.ok_or_else(|| not_found(format!("no backup has the ID {id}")))?;
        ids.insert(backup.id.clone());
    }
    // The policy must not count on a backup that this request deletes.
    let (mut deleted, mut others): (Vec<_>, Vec<_>) = backups
        .into_iter()
        .partition(|backup| ids.contains(&backup.id));
    // The backups of one device do not show which sets are complete.
    others.retain(|backup| request.device.is_none() || backup.vm.is_none());
    deleted.extend(expired(&others, &request.keep));
    damaged.retain(|backup| !deleted.contains(backup));
    if let Some(kept) = damaged.last()
        && !deleted.is_empty()
    {
        let what = format!(
            "old backups are kept because backup {} of {} is damaged",
            kept.short_id(),
            kept.device
        );
        return Err(Problem::new(Code::Refused, what).next("run `sanctum backup repair`, or also give the IDs of all damaged backups in `sanctum backup list`"));
    }
    Ok(deleted)
}
