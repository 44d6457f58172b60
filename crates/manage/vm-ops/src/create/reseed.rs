//! Replaces the cloud-init configuration of an existing VM.

use api::machine::CloudInit;
use api::{Result, problem};
use cluster::model::{Kind, Resource};
use cluster::pool::Lock;
use cluster::{Command, State};
use host_ops::cluster_view;
use tasks::Running;

use super::cloud_init;
use super::draft::{SEED, add_seed_drive, machine_of};
use crate::disk_copy::{pool_size, write_seed};
use crate::limits::SEED_BYTES;
use crate::operation::{NewDisk, Operation};
use crate::role_definition::{role, unknown_vm};
use crate::{Node, database, look};

/// Rewrites the VM's cloud-init disk, which keeps the VM's snapshots complete, or adds one.
pub(crate) async fn set_cloud_init(
    node: &Node,
    vm: &str,
    config: &CloudInit,
    running: &Running,
) -> Result<()> {
    let what = format!("change the cloud-init configuration of VM {vm}");
    let mut operation = Operation::begin(node, &what, Lock::Stopped(vm.to_owned())).await?;
    let state = Box::new(look(node, State::clone));
    let standing = state.roles.get(vm).ok_or_else(|| unknown_vm(vm))?;
    let wanted = standing.wanted();
    let machine = wanted.machine().ok_or_else(|| unknown_vm(vm))?;
    if standing.kept.is_some() {
        return Err(problem!(InUse, "cannot {what}: it is saved").next(format!(
            "start it, then run `sanctum vm stop {vm} --shutdown`"
        )));
    }
    // cloud-init applies most settings only once for each instance ID.
    let files = cloud_init::files(config, vm, machine, &tasks::new_uuid()?)?;
    let (disk, commands) = match wanted.cluster_disk(SEED) {
        Some(name) => {
            let disk = state
                .disks
                .get(name)
                .filter(|disk| pool_size(disk) == Some(SEED_BYTES));
            let disk = disk.ok_or_else(|| {
                problem!(
                    Refused,
                    "cannot {what}: Sanctum did not create its disk {name}"
                )
                .next("remove that disk from the VM first")
            })?;
            (disk.clone(), Vec::new())
        }
        None => {
            let name = database::free_name(&state, &format!("{vm}-{SEED}"));
            let mut text = cluster_view::text(&state, &wanted);
            add_seed_drive(machine_of(&mut text)?)?;
            text.resources.insert(
                SEED.to_owned(),
                Resource::new(Kind::Disk { disk: name.clone() }),
            );
            let role = Box::new(role(&state, vm, text, wanted.wish)?);
            let first = machine
                .disks()
                .find_map(|on| database::volume_of(&state, wanted.cluster_disk(on)?).ok());
            let pool = database::choose(node, first.as_ref().map(|volume| volume.pool.as_str()))?;
            let new = vec![NewDisk::blank(&name, SEED_BYTES)];
            let mut created = operation
                .create(&pool, &machine.identity, new, running)
                .await?;
            (
                created.remove(0),
                vec![Command::SetRole {
                    name: vm.to_owned(),
                    role,
                }],
            )
        }
    };
    let written = Box::pin(write_seed(node, &operation, &disk, &files)).await;
    written.map_err(|problem| problem.detail("repeat the command before you start the VM"))?;
    operation.commit(commands, running).await
}
