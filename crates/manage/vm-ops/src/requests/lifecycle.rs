//! Handlers that create, clone and delete VMs together with their pool disks.

use api::Problem;
use api::cluster::ClusterView;
use api::machine::{NewVm, NewVmClone, VmTemplate};
use api::operations::table::cluster_pools as op;
use api::view::Task;
use axum::Json;
use axum::extract::State;
use changes::By;
use cluster::Command;
use cluster::model::{Kind, Role};
use cluster_ops::members::look;
use node::node::Node;
use pool_ops::{Lock, Operation};

use super::cluster::act;
use crate::app::App;
use crate::extract::{Body, Names};
use crate::response::Answer;
use crate::role_definition::unknown_vm;
use crate::routes::Routes;
use crate::vm_backups::snapshots::check_no_locks;
use crate::vm_create::{Draft, clone_vm, spawn};

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::create_vm(), create)
        .on(op::clone_vm(), clone)
        .on(op::set_vm_template(), set_template)
        .on(op::destroy_vm(), destroy)
}

/// The latest definition of a VM.
async fn definition(node: &Node, vm: &str) -> Result<Role, Problem> {
    let _ = node.member().voter().read().await;
    let role = look(node, |state| {
        Some(state.roles.get(vm)?.wanted().into_owned())
    });
    role.filter(|role| role.machine().is_some())
        .ok_or_else(|| unknown_vm(vm))
}

async fn create(State(app): State<App>, by: By, Body(new): Body<NewVm>) -> Answer<Task> {
    new.new_disks
        .iter()
        .copied()
        .try_for_each(super::cluster_pools::check_size)?;
    let (node, name) = (app.node()?, new.machine.name.clone());
    let done = format!("created VM {name}");
    Ok(Json(spawn(
        &app,
        by,
        &name,
        format!("create VM {name}"),
        |running| async move {
            Draft::new(&node, new)?
                .create(&node, Lock::None, &running)
                .await?
                .commit()
                .await?;
            Ok(done)
        },
    )?))
}

async fn clone(
    State(app): State<App>,
    Names(source): Names<String>,
    by: By,
    Body(new): Body<NewVmClone>,
) -> Answer<Task> {
    let (node, name) = (app.node()?, new.name.clone());
    definition(&node, &source).await?;
    let object = format!("VM {source} to {name}");
    Ok(Json(spawn(
        &app,
        by,
        &name,
        format!("clone {object}"),
        |running| async move {
            clone_vm(&node, &source, new, &running).await?;
            Ok(format!("cloned {object}"))
        },
    )?))
}

async fn set_template(
    State(app): State<App>,
    Names(name): Names<String>,
    by: By,
    Body(VmTemplate { template }): Body<VmTemplate>,
) -> Answer<ClusterView> {
    let mut role = Box::new(definition(&app.node()?, &name).await?);
    for resource in role.resources.values_mut() {
        if let Kind::Machine { machine } = &mut resource.kind {
            machine.template = template;
        }
    }
    let what = format!("made {name} a {}", if template { "template" } else { "VM" });
    act(
        &app,
        &by,
        Command::SetRole {
            name: name.clone(),
            role,
        },
        &name,
        &what,
    )
    .await
}

async fn destroy(State(app): State<App>, Names(name): Names<String>, by: By) -> Answer<Task> {
    let (node, subject, what) = (app.node()?, name.clone(), format!("delete VM {name}"));
    definition(&node, &name).await?;
    Ok(Json(spawn(
        &app,
        by,
        &subject,
        what.clone(),
        |_| async move {
            let operation = Operation::begin(&node, &what, Lock::Role(name.clone())).await?;
            let role = definition(&node, &name).await?;
            let disks = look(&node, |state| own_disks(state, &name, &role));
            check_no_locks(&node, &disks).await?;
            let mut commands = vec![Command::RemoveRole { name: name.clone() }];
            commands.extend(
                disks
                    .iter()
                    .map(|disk| Command::DeleteDisk { name: disk.clone() }),
            );
            operation.commit(commands).await?;
            Ok(match disks.is_empty() {
                true => format!("deleted VM {name}"),
                false => format!("deleted VM {name} and its disks: {}", disks.join(", ")),
            })
        },
    )?))
}

/// The pool disks that only this VM uses, without ISO images.
fn own_disks(state: &cluster::State, vm: &str, role: &Role) -> Vec<String> {
    let own = role.resources.values().filter_map(|resource| {
        let Kind::Disk { disk } = &resource.kind else {
            return None;
        };
        let volume = state.disks.get(disk)?.volume.as_ref()?;
        (!volume.iso && state.roles_of_disk(disk).all(|role| role == vm)).then(|| disk.clone())
    });
    own.collect()
}
