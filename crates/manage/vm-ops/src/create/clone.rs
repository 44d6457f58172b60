//! Clones a template or a stopped VM.

use std::collections::BTreeMap;

use api::machine::{CloudInit, NewVmClone};
use api::{Result, problem};
use cluster::State;
use cluster::machine::Bus;
use cluster::model::Kind;
use cluster::pool::Lock;
use host_ops::cluster_view;
use node::pool::Source;
use tasks::Running;

use super::draft::{Draft, SEED, machine_of};
use crate::role_definition::unknown_vm;
use crate::{Node, Operation, database, look};

pub(crate) async fn clone_vm(
    node: &Node,
    source: &str,
    new: NewVmClone,
    running: &Running,
) -> Result<()> {
    let what = format!("clone VM {source} to {}", new.name);
    let operation = Operation::begin(node, &what, Lock::Shared(source.to_owned())).await?;
    let draft = draft(node, &look(node, State::clone), source, new)?;
    Box::pin(draft.create_in(operation, node, running))
        .await?
        .commit(running)
        .await
}

fn draft(node: &Node, state: &State, source: &str, new: NewVmClone) -> Result<Draft> {
    let standing = state.roles.get(source).ok_or_else(|| unknown_vm(source))?;
    let original = standing.wanted();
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
            } else {
                Source::Volume { id: volume.id }
            };
            disks.insert(name.clone(), (volume.size, content));
            pool.get_or_insert(volume.pool);
        }
    }
    let mut role = cluster_view::text(state, &original);
    role.resources.retain(|name, _| !omitted.contains(&name));
    let copy = machine_of(&mut role)?;
    copy.drives.retain(|drive| !omitted.contains(&&drive.on));
    copy.template = false;

    let mut draft = Draft::of_role(node, &new.name, pool.as_deref(), role, disks, new.start)?;
    draft.renew_identity()?;
    let inherited = original
        .resources
        .contains_key(SEED)
        .then(CloudInit::default);
    draft.set_cloud_init(new.cloud_init.or(inherited))?;
    Ok(draft)
}
