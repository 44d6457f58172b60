//! Requests that create, clone and delete VMs together with their pool disks.

use api::Result;
use api::machine::{NewVm, NewVmClone};
use api::task::ObjectType::Vm;
use api::task::{Task, TaskKind};
use changes::By;
use cluster::Command;
use cluster::model::Role;
use cluster::pool::Lock;

use crate::backups::snapshots::check_no_locks;
use crate::clone::clone_vm;
use crate::create::Draft;
use crate::role_definition::unknown_vm;
use crate::service::{VmOps, task, task_on};
use crate::{Operation, database, look};

/// The latest definition of a VM.
#[boxed::future]
pub async fn definition(ops: &VmOps, vm: &str) -> Result<Role> {
    let role = look(&ops.current().await?, |state| {
        Some(state.roles.get(vm)?.wanted().into_owned())
    });
    role.filter(|role| role.machine().is_some())
        .ok_or_else(|| unknown_vm(vm))
}

/// Creates a VM with new disks.
#[boxed::future]
pub async fn create(ops: VmOps, by: By, new: NewVm) -> Result<Task> {
    new.new_disks
        .iter()
        .copied()
        .try_for_each(super::disks::check_size)?;
    let name = new.machine.name.clone();
    let task = task_on(TaskKind::Create, Vm, &name, "create VM");
    ops.spawn(by, task, |node, running| async move {
        let created = Draft::new(&node, new)?
            .create(&node, Lock::None, &running)
            .await?;
        created
            .commit(&running)
            .await
            .map(|()| format!("created VM {name}"))
    })
}

/// Clones a template or a VM.
#[boxed::future]
pub async fn clone(ops: VmOps, by: By, source: String, new: NewVmClone) -> Result<Task> {
    definition(&ops, &source).await?;
    let object = format!("VM {source} to {}", new.name);
    let objects = [Vm.named(&new.name), Vm.named(&source)];
    let new_task = task(TaskKind::Clone, objects, format!("clone {object}"));
    ops.spawn(by, new_task, |node, running| async move {
        clone_vm(&node, &source, new, &running).await.map(|notes| {
            [vec![format!("cloned {object}")], notes]
                .concat()
                .join("; ")
        })
    })
}

/// Deletes a VM with the pool disks that only it uses.
#[boxed::future]
pub async fn destroy(ops: VmOps, by: By, name: String) -> Result<Task> {
    let (own, what) = (ops.clone(), format!("delete VM {name}"));
    definition(&ops, &name).await?;
    let task = task(TaskKind::Delete, [Vm.named(&name)], what.clone());
    ops.spawn(by, task, |node, running| async move {
        let operation = Operation::begin(&node, &what, Lock::Role(name.clone())).await?;
        let role = definition(&own, &name).await?;
        let disks = look(&node, |state| database::own_disks(state, &name, &role));
        check_no_locks(&node, &disks).await?;
        let mut commands = vec![Command::RemoveRole { name: name.clone() }];
        let names = disks.iter().cloned();
        commands.extend(names.map(|name| Command::DeleteDisk { name }));
        operation.commit(commands, &running).await?;
        Ok(match disks.is_empty() {
            true => format!("deleted VM {name}"),
            false => format!("deleted VM {name} and its disks: {}", disks.join(", ")),
        })
    })
}
