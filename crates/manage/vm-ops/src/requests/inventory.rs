//! Requests that rename VMs, and change their notes and tags.

use api::machine::{LabelVm, RenameVm, selected_tag};
use api::task::ObjectType::Vm;
use api::task::{Task, TaskKind};
use api::{Code, Result};
use changes::By;
use cluster::Command;
use cluster::inventory::VmCommand;

use crate::backups::{latest, schedules};
use crate::role_definition::unknown_vm;
use crate::service::{VmOps, task, task_on};
use crate::{goal, limits, look};

/// Renames a VM and the references to it in one commit. Its snapshots and backups are found by its UUID.
#[boxed::future]
pub async fn rename(ops: VmOps, by: By, vm: String, body: RenameVm) -> Result<Task> {
    super::lifecycle::definition(&ops, &vm).await?;
    let to = body.name;
    let task = task(
        TaskKind::Change,
        [Vm.named(&to), Vm.named(&vm)],
        format!("rename VM {vm} to {to}"),
    );
    ops.spawn(by, task, |node, running| async move {
        let [schedules, runs] = schedules::renaming(&node, &vm, &to)?;
        let commands = [
            VmCommand::Rename(to.clone()).on(&vm),
            schedules,
            runs,
            latest::renaming(&node, &vm, &to)?,
        ];
        goal::complete(&node, Command::each(commands), &running).await?;
        Ok(format!("renamed VM {vm} to {to}"))
    })
}

/// Changes the notes and tags of a VM.
#[boxed::future]
pub async fn label(ops: VmOps, by: By, vm: String, body: LabelVm) -> Result<Task> {
    let task = task_on(TaskKind::Change, Vm, &vm, "change the notes or tags of VM");
    ops.spawn(by, task, |node, running| async move {
        let tag =
            |typed: &String| selected_tag(typed).unwrap_or_else(|| typed.trim().to_lowercase());
        let mut retries = 0..limits::CONFLICT_RETRIES;
        loop {
            let found = look(&node, |state| {
                Some((state.roles.get(&vm)?.labels.clone(), state.changes))
            });
            let (mut labels, changes) = found.ok_or_else(|| unknown_vm(&vm))?;
            if let Some(notes) = &body.notes {
                labels.notes = notes.trim().replace("\r\n", "\n").replace('\r', "\n");
            }
            labels
                .tags
                .retain(|own| body.remove_tags.iter().all(|typed| tag(typed) != *own));
            labels
                .tags
                .extend(body.add_tags.iter().map(tag).filter(|it| !it.is_empty()));
            let tags = Vec::from_iter(labels.tags.iter().cloned()).join(", ");
            let command = Box::new(VmCommand::Label(labels).on(&vm));
            match goal::complete(&node, Command::Given { changes, command }, &running).await {
                Err(problem)
                    if problem.code == Code::GenerationConflict && retries.next().is_some() =>
                {
                    continue;
                }
                result => result?,
            }
            return Ok(
                match body.add_tags.is_empty() && body.remove_tags.is_empty() {
                    true => format!("changed the notes of VM {vm}"),
                    false => format!("set the tags of VM {vm} to [{tags}]"),
                },
            );
        }
    })
}
