//! Exports a VM as its definition and a qcow2 file for each disk, and imports such an export.

use std::collections::BTreeMap;
use std::fs::File;
use std::sync::Arc;

use api::cluster::RoleText;
use api::vm_images::ExportImport;
use api::{Code, Problem, Result, problem};
use cluster::State;
use cluster::model::{Disk, Kind};
use cluster::pool::Lock;
use tasks::Running;
use vm_image::{Image, Input, Source};

use crate::Operation;
use crate::create::Draft;
use crate::disk_copy::{cancelable, pool_size, report, write_images};
use crate::host::{Node, image_problem, look};
use crate::role_definition::unknown_vm;

/// The VM without what belongs to this cluster: placement rules, library images, saved memory and other resources.
pub(crate) fn definition(state: &State, vm: &str) -> Result<RoleText> {
    let role = state.roles.get(vm).ok_or_else(|| unknown_vm(vm))?.wanted();
    let mut machine = role.machine().ok_or_else(|| unknown_vm(vm))?.clone();
    let is_iso = |resource: &str| {
        let kind = role.resources.get(resource).map(|resource| &resource.kind);
        matches!(kind, Some(Kind::Disk { disk }) if state.disks.get(disk).is_some_and(Disk::is_iso))
    };
    let ejected = machine.drives.extract_if(.., |drive| is_iso(&drive.on));
    machine
        .empty_cdroms
        .extend(ejected.map(|drive| drive.number));
    machine.memory_on = None;
    let mut resources = role.resources.clone();
    resources.retain(|name, resource| {
        resource.needs.clear();
        if let Kind::Machine { machine: stored } = &mut resource.kind {
            **stored = machine.clone();
            return true;
        }
        machine.disks().any(|disk| disk == name)
    });
    Ok(RoleText {
        resources,
        priority: role.priority,
        ..RoleText::default()
    })
}

/// The resource name, disk name and file of each disk of an export.
fn pair<F>(role: &RoleText, mut files: BTreeMap<String, F>) -> Result<Vec<(String, String, F)>> {
    let invalid = |what: String| {
        Problem::new(Code::InvalidRequest, what)
            .next("correct the definition, or export the VM again")
    };
    let mut paired = Vec::new();
    for (name, resource) in &role.resources {
        match &resource.kind {
            Kind::Machine { .. } => {}
            Kind::Disk { disk } => {
                let file = files
                    .remove(disk)
                    .ok_or_else(|| invalid(format!("the export has no file for disk {disk}")))?;
                paired.push((name.clone(), disk.clone(), file));
            }
            // Importing an image from elsewhere must not run programs on the nodes.
            _ => {
                return Err(invalid(format!(
                    "resource {name} of the export is neither a VM nor a disk"
                )));
            }
        }
    }
    Ok(paired)
}

/// Refuses a VM whose disks another VM can write, or that are inconsistent without its saved memory.
fn check_at_rest(state: &State, vm: &str, disks: &BTreeMap<String, Arc<File>>) -> Result<()> {
    let refused = |why: String| problem!(Refused, "cannot export VM {vm}: {why}");
    if let Some(disk) = disks
        .keys()
        .find(|disk| state.roles_of_disk(disk).count() > 1)
    {
        return Err(refused(format!("it shares disk {disk} with another VM"))
            .next("remove that disk from one of the VMs first"));
    }
    if state
        .roles
        .get(vm)
        .is_some_and(|standing| standing.kept.is_some())
    {
        return Err(
            refused("it is saved, not shut down".to_owned()).next(format!(
                "start it, then run `sanctum vm stop {vm} --shutdown`"
            )),
        );
    }
    Ok(())
}

/// Writes the disks of a stopped VM, whose definition must still be `role`.
pub(crate) async fn write(
    node: &Node,
    vm: &str,
    role: RoleText,
    files: BTreeMap<String, Arc<File>>,
    running: &Running,
) -> Result<()> {
    let lock = Lock::Shared(vm.to_owned());
    let operation = Operation::begin(node, &format!("export VM {vm}"), lock).await?;
    let (current, disks) = look(node, |state| (definition(state, vm), state.disks.clone()));
    let changed = || problem!(Refused, "VM {vm} changed when the export began").next("try again");
    if current? != role {
        return Err(changed());
    }
    look(node, |state| check_at_rest(state, vm, &files))?;
    let mut done = 0;
    let total = files
        .keys()
        .filter_map(|name| pool_size(disks.get(name)?))
        .sum();
    for (_, name, file) in pair(&role, files)? {
        running.step(&format!("copying {name}"));
        let disk = disks.get(&name).ok_or_else(changed)?;
        let (attached, size) = (node.attach_read_only(disk).await?, pool_size(disk));
        let source = Source::Disk {
            name: &name,
            socket: attached.socket(),
            size: size.unwrap_or(vm_image::limits::DISK_BYTES_MAX),
        };
        let progress = report(running, done, size.unwrap_or(0), total);
        cancelable(running, async {
            Box::pin(source.export(file, &progress))
                .await
                .map_err(image_problem)
        })
        .await?;
        done += size.unwrap_or(0);
    }
    // This fails if the lock was lost, in which case the VM may have run during the copy.
    Box::pin(operation.commit(Vec::new(), running)).await
}

/// Creates a VM from an export.
pub(crate) async fn import(
    node: &Node,
    new: ExportImport,
    files: BTreeMap<String, Input>,
    running: &Running,
) -> Result<()> {
    let mut role = new.files.role;
    let mut images = BTreeMap::new();
    for (resource, _, file) in pair(&role, files)? {
        let image = tasks::blocking(|| Image::open(file)).await?;
        images.insert(resource, image.map_err(image_problem)?);
    }
    for resource in role.resources.values_mut() {
        let Kind::Machine { machine } = &mut resource.kind else {
            continue;
        };
        // The guest returns to an earlier state, which a domain controller has to know.
        let id = machine.generation_id.as_ref().map(|_| tasks::new_uuid());
        machine.generation_id = id.transpose()?;
        let twin = look(node, |state| {
            let mut vms = state
                .roles
                .iter()
                .filter_map(|(name, standing)| Some((name, standing.role.machine()?)));
            vms.find(|(_, other)| other.identity.eq_ignore_ascii_case(&machine.identity))
                .map(|(name, _)| name.clone())
        });
        if let Some(twin) = twin.filter(|_| !new.new_identity) {
            let what = format!("cannot import VM {}: VM {twin} has the same UUID", new.name);
            return Err(Problem::new(Code::AlreadyExists, what)
                .next("add `--new-identity` to import a copy"));
        }
    }
    let disks = images
        .iter()
        .map(|(resource, image)| (resource.clone(), (image.size, node::pool::Source::Blank)))
        .collect();
    let mut draft = Draft::of_role(node, &new.name, new.pool.as_deref(), role, disks, new.start)?;
    if new.new_identity {
        draft.renew_identity()?;
    }
    if new.dry_run {
        return draft.check(node).await;
    }
    let created = Box::pin(draft.create(node, Lock::None, running)).await?;
    let disks = created.disks.iter();
    let pairs = disks
        .filter_map(|(resource, disk)| Some((images.get(resource)?, disk)))
        .collect();
    write_images(node, &created.operation, pairs, running).await?;
    created.commit(running).await
}
