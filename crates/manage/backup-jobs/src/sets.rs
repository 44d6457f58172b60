//! The backup of a VM is a set of device backups from one cut. Each member's labels give the size of the set, so a
//! listing alone shows whether the set is complete.

use std::collections::BTreeMap;

use api::backup::{BackupInfo, VmLabels};
use api::vm_backups::{VmBackup, VmBackupDisk};
use jiff::Timestamp;
use san_config::schedule::Retention;
use san_config::snapshot::Consistency;

pub(crate) fn to_labels(vm: &VmLabels) -> impl Iterator<Item = (String, String)> {
    let frozen = vm.consistency == Consistency::Frozen;
    let labels = [
        ("vm", Some(vm.name.clone())),
        ("vm-uuid", Some(vm.uuid.clone())),
        ("vm-cluster", Some(vm.cluster.clone())),
        ("vm-disk", Some(vm.disk.clone())),
        ("vm-disks", Some(vm.disks.to_string())),
        ("vm-frozen", Some(frozen.to_string())),
        ("vm-schedule", vm.schedule.clone()),
    ];
    labels
        .into_iter()
        .filter_map(|(key, value)| Some((key.to_owned(), value?)))
}

pub(crate) fn from_labels(mut labels: BTreeMap<String, String>) -> Option<VmLabels> {
    Some(VmLabels {
        name: labels.remove("vm")?,
        uuid: labels.remove("vm-uuid")?,
        cluster: labels.remove("vm-cluster")?,
        disk: labels.remove("vm-disk")?,
        disks: labels.remove("vm-disks")?.parse().ok()?,
        consistency: match labels.remove("vm-frozen")?.as_str() {
            "true" => Consistency::Frozen,
            _ => Consistency::Crash,
        },
        schedule: labels.remove("vm-schedule"),
    })
}

/// The complete backups of VMs, oldest first.
#[must_use]
pub fn complete(backups: &[BackupInfo]) -> Vec<VmBackup> {
    let mut sets = BTreeMap::new();
    for backup in backups {
        let (Some(vm), Some(id)) = (&backup.vm, &backup.group) else {
            continue;
        };
        let new = || VmBackup {
            id: id.clone(),
            repository: backup.repository.clone(),
            vm: vm.name.clone(),
            renamed_to: None,
            uuid: vm.uuid.clone(),
            cluster: vm.cluster.clone(),
            created: backup.created,
            consistency: vm.consistency,
            schedule: vm.schedule.clone(),
            size: 0,
            stored_bytes: 0,
            held: backup.held,
            disks: BTreeMap::new(),
        };
        let (_, set) = sets
            .entry((backup.created, id))
            .or_insert_with(|| (vm.disks, new()));
        set.size = set.size.saturating_add(backup.size);
        set.stored_bytes = set.stored_bytes.saturating_add(backup.stored_bytes);
        let (id, size) = (backup.id.clone(), backup.size);
        set.disks.insert(vm.disk.clone(), VmBackupDisk { id, size });
    }
    sets.into_values()
        .filter_map(|(disks, set)| (set.disks.len() == disks).then_some(set))
        .collect()
}

/// The members of the sets that `keep` does not keep. An incomplete set does not count for the policy, and expires
/// once its VM has a newer complete set.
pub(crate) fn expired(backups: &[BackupInfo], keep: &Retention) -> Vec<BackupInfo> {
    if keep.keeps_all() {
        return Vec::new();
    }
    let (now, sets) = (Timestamp::now(), complete(backups));
    let mut kept = BTreeMap::<_, Vec<_>>::new();
    for set in sets.iter().filter(|set| set.created <= now) {
        kept.entry((&set.cluster, &set.uuid)).or_default().push(set);
    }
    for sets in kept.values_mut() {
        let times = Vec::from_iter(sets.iter().map(|set| set.created));
        for index in schedules::retention::expired(keep, &times)
            .into_iter()
            .rev()
        {
            sets.remove(index);
        }
    }
    let is_expired = |backup: &&BackupInfo| {
        let sets = backup
            .vm
            .as_ref()
            .and_then(|vm| kept.get(&(&vm.cluster, &vm.uuid)));
        sets.is_some_and(|sets| {
            sets.iter().any(|set| set.created > backup.created)
                && sets
                    .iter()
                    .all(|set| Some(&set.id) != backup.group.as_ref())
        })
    };
    backups.iter().filter(is_expired).cloned().collect()
}
