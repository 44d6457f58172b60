//! Clones a template or a VM. A running VM is copied from a snapshot, which is deleted afterwards.

use std::collections::BTreeMap;

use api::machine::{CloudInit, NewVmClone};
use api::{Result, problem};
use cluster::State;
use cluster::machine::{Bus, Machine};
use cluster::model::Kind;
use cluster::pool::Lock;
use host_ops::cluster_view;
use node::pool::Source;
use peer_api::snapshots::GroupSnapshot;
use tasks::Running;

use crate::backups::snapshots;
use crate::create::{Draft, SEED, copy_warning, machine_of};
use crate::role_definition::unknown_vm;
use crate::snapshot::VmSnapshot;
use crate::{Node, Operation, database, look};

/// Marks the snapshots for clones. No schedule can have this name.
const SNAPSHOT_LABEL: &str = "(clone)";

/// Returns notes about the clone.
pub(crate) async fn clone_vm(
    node: &Node,
    source: &str,
    new: NewVmClone,
    running: &Running,
) -> Result<Vec<String>> {
    let what = format!("clone VM {source} to {}", new.name);
    let is_running = look(node, |state| {
        state.roles.get(source).is_some_and(|it| it.at.is_some())
    });
    let lock = if is_running {
        Lock::None
    } else {
        Lock::Shared(source.to_owned())
    };
    let operation = Operation::begin(node, &what, lock).await?;
    let epoch = operation.epoch();
    let snapshot = is_running.then(|| snapshot_name(operation.id()));
    let (draft, mut notes) = draft(
        node,
        &look(node, State::clone),
        source,
        new,
        snapshot.as_deref(),
    )?;
    let copy = async {
        if let Some(name) = &snapshot {
            // An interrupted clone may have left one.
            delete_snapshots(node, source, None).await?;
            draft.clone().check(node).await?;
            let mut group = VmSnapshot::of(node, source, name).await?;
            group.group.schedule = Some(SNAPSHOT_LABEL.to_owned());
            group.check().await?;
            notes.insert(0, format!("copied {}", group.create(running).await?));
        }
        Box::pin(draft.create_in(operation, node, running)).await
    };
    let created = Box::pin(copy).await;
    if created.is_err() && snapshot.is_some() {
        // The SAN reads the snapshot until the unfinished copies are deleted.
        crate::cleanup::clean_up(node, epoch).await;
    }
    if let Some(name) = &snapshot
        && let Err(problem) = delete_snapshots(node, source, Some(name)).await
    {
        let note = format!(
            "snapshot {name} of VM {source} may remain: {}",
            problem.what
        );
        running.warn(vec![note.clone()]);
        notes.push(note);
    }
    created?.commit(running).await.map(|()| notes)
}

fn snapshot_name(intent: &str) -> String {
    format!("clone-{intent:.8}")
}

/// Deletes the snapshot for one clone, or those of all clones that have ended.
#[boxed::future]
async fn delete_snapshots(node: &Node, vm: &str, name: Option<&str>) -> Result<()> {
    for snapshot in snapshots::of_vm(node, vm).await? {
        let is_needed = look(node, |state| {
            state
                .intents
                .iter()
                .any(|(id, it)| !it.discard && snapshot_name(id) == snapshot.view.name)
        });
        if snapshot.view.schedule.as_deref() == Some(SNAPSHOT_LABEL)
            && name.map_or(!is_needed, |name| name == snapshot.view.name)
        {
            snapshot.delete(node, true).await?;
        }
    }
    Ok(())
}

/// The size and content of each new disk, by resource name.
type Disks = BTreeMap<String, (u64, Source)>;

/// Applies the options of the request to the clone's hardware and disks.
fn customize(machine: &mut Machine, disks: &mut Disks, new: &NewVmClone) -> Result<()> {
    machine.template = false;
    machine.processors = new.processors.unwrap_or(machine.processors);
    machine.memory = new.memory.unwrap_or(machine.memory);
    for card in &mut machine.cards {
        card.disconnected |= new.disconnected;
    }
    if let Some((size, _)) = new
        .memory
        .and(machine.memory_on.as_ref())
        .and_then(|on| disks.get_mut(on))
    {
        *size = machine.state_disk_bytes();
    }
    let Some(wanted) = new.disk_size else {
        return Ok(());
    };
    let first = machine
        .drives
        .iter()
        .filter(|it| it.bus != Bus::Optical)
        .min_by_key(|it| it.number);
    let (size, _) = first
        .and_then(|drive| disks.get_mut(&drive.on))
        .ok_or_else(|| problem!(InvalidRequest, "the VM has no disk to enlarge"))?;
    if wanted < *size {
        return Err(problem!(
            InvalidRequest,
            "a disk cannot shrink: the source's first disk has {}",
            user_text::size::show(*size)
        )
        .next("give a larger size, with a unit"));
    }
    *size = wanted;
    Ok(())
}

fn draft(
    node: &Node,
    state: &State,
    source: &str,
    new: NewVmClone,
    snapshot: Option<&str>,
) -> Result<(Draft, Vec<String>)> {
    let standing = state.roles.get(source).ok_or_else(|| unknown_vm(source))?;
    // A snapshot has only the disks that are attached now.
    let original =
        snapshot.map_or_else(|| standing.wanted().into_owned(), |_| standing.role.clone());
    let machine = original.machine().ok_or_else(|| unknown_vm(source))?;
    let (mut disks, mut omitted, mut pool) = (BTreeMap::new(), Vec::new(), None);
    for (name, resource) in &original.resources {
        let Kind::Disk { disk } = &resource.kind else {
            continue;
        };
        if machine.kept(name).is_some() && state.roles_of_disk(disk).any(|role| role != source) {
            return Err(problem!(
                Refused,
                "cannot clone VM {source}: it shares disk {disk} with another VM"
            )
            .next("remove that disk from the VM first"));
        }
        let is_optical = machine
            .drives
            .iter()
            .any(|drive| drive.on == *name && drive.bus == Bus::Optical);
        let volume = database::volume_of(state, disk);
        if name == SEED || is_optical && volume.is_err() {
            omitted.push(name);
            continue;
        }
        let volume = volume?;
        if !volume.iso {
            // A clone must not have the source's TPM keys or saved memory.
            let mut private = machine.tpm.iter().chain(&machine.memory_on);
            let is_private = private.any(|own| own == name);
            let content = if is_private {
                Source::Blank
            } else if let Some(name) = snapshot.filter(|_| !is_optical).map(str::to_owned) {
                Source::Snapshot {
                    id: volume.id,
                    name,
                }
            } else {
                Source::Volume {
                    id: volume.id,
                    template: machine.template,
                }
            };
            disks.insert(name.clone(), (volume.size, content));
            pool.get_or_insert(volume.pool);
        }
    }
    let mut role = cluster_view::text(state, &original);
    role.resources.retain(|name, _| !omitted.contains(&name));
    let copy = machine_of(&mut role)?;
    copy.drives.retain(|drive| !omitted.contains(&&drive.on));
    customize(copy, &mut disks, &new)?;
    let cloud_init = new.cloud_init.or_else(|| {
        original
            .resources
            .contains_key(SEED)
            .then(CloudInit::default)
    });
    let mut notes =
        Vec::from_iter(copy_warning(copy).filter(|_| cloud_init.is_none() && !machine.template));
    if machine.tpm.is_some() && !machine.template {
        notes.push("the clone has an empty TPM, so BitLocker asks for its recovery key".to_owned());
    }
    let mut draft = Draft::of_role(node, &new.name, pool.as_deref(), role, disks, new.start)?;
    draft.renew_identity()?;
    draft.set_cloud_init(cloud_init)?;
    draft.labels.clone_from(&standing.labels);
    if !machine.template {
        notes.extend(draft.drop_tags());
    }
    Ok((draft, notes))
}
