//! Removes a virtual machine, and says what stays of it.

use std::fmt::Write as _;

use api::cluster::{ClusterDiskView, Kind, RoleText};

use super::super::role;
use crate::cli::Context;
use crate::commands::nothing_done;
use crate::failure::Failure;
use crate::progress;
use crate::prompt::Consent;

#[derive(clap::Args, Debug)]
pub(crate) struct Delete {
    /// VM name
    vm: String,
    /// Also delete its pool disks and their snapshots; ISO images, shared disks and backups are kept
    #[arg(long)]
    delete_disks: bool,
    #[command(flatten)]
    consent: Consent,
}

impl Delete {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let (client, vm) = (&context.client, &self.vm);
        client.machine(vm).await?;
        let before = role::find(client.cluster().await?, vm)?;
        let warning = format!("The data and snapshots on the pool disks of VM {vm} will be lost.");
        let (done, view) = if !self.delete_disks {
            (format!("VM {vm} deleted"), client.remove_role(vm).await?)
        } else if self
            .consent
            .given(&warning, "Delete the VM and its disks?")?
        {
            let task = progress::follow(client, client.destroy_vm(vm).await?).await?;
            (task.step.unwrap_or_default(), client.cluster().await?)
        } else {
            return nothing_done(context);
        };
        // Older nodes have no schedules.
        for listed in client.vm_schedules().await.unwrap_or_default() {
            if listed.schedule.vms.contains(vm) {
                eprintln!(
                    "warning: schedule {} still names VM {vm}; change or delete it with `sanctum vm schedule`",
                    listed.schedule.name
                );
            }
        }
        context
            .output
            .done(&view, &(done + &left(&before.role, &view.disks)))
    }
}

/// Its disks, and how each of them is removed with what is on it.
fn left(role: &RoleText, disks: &[ClusterDiskView]) -> String {
    let is_its = |disk: &&ClusterDiskView| {
        let mut resources = role.resources.values();
        disk.role.is_none()
            && !disk.iso
            && resources
                .any(|one| matches!(&one.kind, Kind::Disk { disk: own } if *own == disk.name))
    };
    let mut text = String::new();
    for disk in disks.iter().filter(is_its) {
        let ClusterDiskView { name, unit, .. } = disk;
        if disk.pool.is_some() {
            let _ = write!(
                text,
                "\ndisk {name} is kept; to delete it: sanctum cluster disk delete {name}"
            );
            continue;
        }
        let _ = write!(
            text,
            "\n\ncluster disk {name} and its data are kept: {unit}"
        );
        let _ = write!(
            text,
            "\nto delete the disk too: sanctum cluster disk remove {name}"
        );
        if let (Some(san), Some((target, lun))) = (&disk.san, unit.split_once(" LUN ")) {
            let _ = write!(
                text,
                "\nthen on {san}:\n  sanctum lun list {target}  (shows the device name)\n  sanctum lun remove \
                 {target} {lun}\n  sanctum device delete DEVICE --delete-file"
            );
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use api::cluster::Resource;

    use super::super::super::status::tests::well;
    use super::*;

    #[test]
    fn what_stays_of_a_machine() {
        let mut disks = well().disks;
        disks[0].role = None;
        let mut role = RoleText::default();
        assert_eq!(left(&role, &disks), "");
        let disk = "data".to_owned();
        let disk = Resource::new(Kind::Disk { disk });
        role.resources.insert("disk0".to_owned(), disk);
        insta::assert_snapshot!(left(&role, &disks).trim_start(), @r"
        cluster disk data and its data are kept: iqn.2026-11.local.sanctum:san1 LUN 0
        to delete the disk too: sanctum cluster disk remove data
        then on san1:
          sanctum lun list iqn.2026-11.local.sanctum:san1  (shows the device name)
          sanctum lun remove iqn.2026-11.local.sanctum:san1 0
          sanctum device delete DEVICE --delete-file
        ");
        disks[0].role = Some("other".to_owned());
        assert_eq!(left(&role, &disks), "", "another machine has it, too");
    }
}
