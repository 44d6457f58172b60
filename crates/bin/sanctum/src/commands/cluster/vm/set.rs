//! Changes what a virtual machine has.

use std::collections::BTreeMap;

use api::cluster::{Kind, Resource, RoleText};
use api::machine::{Bus, Card, Drive, Firmware, Machine, NewCard};
use clap::Args;

use super::super::file::random_uuid;
use super::super::role::define::{self, Place};
use super::create::{Reach, card};
use super::hardware::{BootOrder, boot_order};
use super::has::{disk_of, machine_of};
use super::on_off;
use super::selection::Vms;
use crate::cli::Context;
use crate::failure::Failure;

/// A virtual machine to change.
#[derive(Args, Debug)]
pub(crate) struct Set {
    /// VM name, several names with commas, or tag:NAME
    vm: String,
    #[command(flatten)]
    changes: Changes,
    #[command(flatten)]
    place: Place,
}

/// What it has from its next start on.
#[derive(Args, Debug, Default)]
#[command(next_help_heading = "Hardware")]
struct Changes {
    /// Memory size, such as 8G
    #[arg(long, value_name = "SIZE", value_parser = user_text::size::mebibytes)]
    memory: Option<u32>,
    /// Number of vCPUs
    #[arg(long = "cpus", alias = "processors", value_name = "COUNT")]
    processors: Option<u16>,
    /// CPU model that all nodes support, such as EPYC-v4
    #[arg(long = "cpu-model", alias = "model")]
    model: Option<String>,
    /// Devices to boot from first, such as cdrom,nic or disk1; `default` tries disks, then CD-ROM drives
    #[arg(long, value_name = "DEVICES", value_parser = boot_order)]
    boot: Option<BootOrder>,
    /// Attach this cluster disk; repeatable
    #[arg(long = "add-disk", value_name = "DISK")]
    disks: Vec<String>,
    /// Attach this cluster disk as a CD-ROM drive; repeatable
    #[arg(long = "add-cdrom", alias = "add-optical", value_name = "DISK")]
    optical: Vec<String>,
    /// Detach this disk or CD-ROM drive, by cluster disk name; repeatable
    #[arg(long = "remove-disk", value_name = "DISK")]
    without: Vec<String>,
    /// Bus for all disks except CD-ROM drives (default for added disks: virtio)
    #[arg(long, value_enum)]
    bus: Option<Reach>,
    /// Add a NIC on this bridge, with an optional MAC address, `,vlan=N` and `,model=e1000e`; repeatable
    #[arg(long = "add-nic", alias = "add-bridge", value_name = "BRIDGE[=MAC]", value_parser = card)]
    cards: Vec<NewCard>,
    /// Remove the NICs on this bridge; repeatable
    #[arg(long = "remove-nic", alias = "remove-bridge", value_name = "BRIDGE")]
    unplugged: Vec<String>,
    /// Provide a graphical console with keyboard and mouse
    #[arg(long = "graphics", alias = "screen", value_name = "on|off", value_parser = on_off)]
    screen: Option<bool>,
    /// Set the hardware clock to local time instead of UTC, as Windows expects
    #[arg(long, value_name = "on|off", value_parser = on_off)]
    local_time: Option<bool>,
    /// Do not share the memory with the disks' processes; allows page merging (KSM), but makes disks slower
    #[arg(long, value_name = "on|off", value_parser = on_off)]
    private_memory: Option<bool>,
    /// Boot with UEFI instead of BIOS; `off` also detaches the EFI disk
    #[arg(long, value_name = "on|off", value_parser = on_off)]
    uefi: Option<bool>,
    /// Store the UEFI variables on this cluster disk of at least 16 MiB
    #[arg(long, value_name = "DISK")]
    efi_disk: Option<String>,
    /// Enforce Secure Boot; requires --uefi and --efi-disk. Suspend BitLocker before a change
    #[arg(long, value_name = "on|off", value_parser = on_off)]
    secure_boot: Option<bool>,
    /// Add a TPM 2.0 that stores its state on this cluster disk of at least 1 MiB
    #[arg(long, value_name = "DISK")]
    tpm_disk: Option<String>,
    /// Remove the TPM; its disk keeps the keys
    #[arg(long, conflicts_with = "tpm_disk")]
    remove_tpm: bool,
    /// Provide Hyper-V enlightenments under KVM, which speed up Windows
    #[arg(long, value_name = "on|off", value_parser = on_off)]
    hyperv: Option<bool>,
    /// Provide a VM generation ID, which tells the guest that it was cloned or restored
    #[arg(long, value_name = "on|off", value_parser = on_off)]
    generation_id: Option<bool>,
}

impl Set {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        Vms::of(&self.vm)
            .with_templates()
            .each(context, async |vm| self.run_one(context, vm).await)
            .await
    }

    async fn run_one(&self, context: &Context, vm: &str) -> Result<(), Failure> {
        let replaced = std::sync::OnceLock::new();
        let put = |role: &mut RoleText| {
            let before = machine_of(role).cloned();
            self.changes.put(vm, role)?;
            if let Some(before) = before.filter(|it| machine_of(role) != Some(it)) {
                let _ = replaced.set((before.processors, before.memory));
            }
            self.place.put(role);
            Ok(())
        };

        define::update(context, define::VM, vm, put).await?;
        if let Some((cpus, memory)) = replaced.get()
            && context
                .client
                .machine(vm)
                .await
                .is_ok_and(|it| it.saved.is_some())
        {
            eprintln!(
                "warning: VM {vm} is saved, and resumes only with the hardware that it was saved with. Before this command, it had `--cpus {cpus} --memory {memory}M`"
            );
        }
        Ok(())
    }
}

/// The lowest number that is free.
fn free(taken: &[u8]) -> u8 {
    let mut numbers = 0..=u8::MAX;
    let free = numbers.find(|number| !taken.contains(number));
    free.unwrap_or(u8::MAX)
}

fn unknown(vm: &str, what: &str) -> Failure {
    let next = format!("list its hardware with `sanctum vm show {vm}`");
    Failure::usage(format!("VM {vm} has no {what}"), next)
}

impl Changes {
    fn put(&self, vm: &str, role: &mut RoleText) -> Result<(), Failure> {
        let Some(mut machine) = machine_of(role).cloned() else {
            let next = "list the VMs with `sanctum vm list`";
            return Err(Failure::usage(format!("role {vm} is not a VM"), next));
        };
        machine.memory = self.memory.unwrap_or(machine.memory);
        machine.processors = self.processors.unwrap_or(machine.processors);
        machine.screen = self.screen.unwrap_or(machine.screen);
        machine.local_time = self.local_time.unwrap_or(machine.local_time);
        machine.private_memory = self.private_memory.unwrap_or(machine.private_memory);
        if let Some(BootOrder(order)) = &self.boot {
            machine.boot.clone_from(order);
        }
        if let Some(model) = &self.model {
            machine.model.clone_from(model);
        }
        self.put_disks(vm, &mut machine, role)?;
        self.put_cards(vm, &mut machine)?;
        self.put_platform(&mut machine, role)?;
        for resource in role.resources.values_mut() {
            if let Kind::Machine { machine: before } = &mut resource.kind {
                **before = machine.clone();
            }
        }
        Ok(())
    }

    fn put_platform(&self, machine: &mut Machine, role: &mut RoleText) -> Result<(), Failure> {
        machine.secure_boot = self.secure_boot.unwrap_or(machine.secure_boot);
        machine.hyperv = self.hyperv.unwrap_or(machine.hyperv);
        match self.generation_id {
            Some(true) if machine.generation_id.is_none() => {
                machine.generation_id = Some(random_uuid()?);
            }
            Some(false) => machine.generation_id = None,
            _ => {}
        }
        machine.firmware = match self.uefi {
            Some(true) => Firmware::Uefi,
            Some(false) => Firmware::Bios,
            None => machine.firmware,
        };
        if let Some(old) = machine.variables.take_if(|_| self.uefi == Some(false)) {
            role.resources.remove(&old);
        }
        if let Some(old) = machine.tpm.take_if(|_| self.remove_tpm) {
            role.resources.remove(&old);
        }
        for (disk, resource, usual) in [
            (&self.efi_disk, &mut machine.variables, "variables"),
            (&self.tpm_disk, &mut machine.tpm, "tpm"),
        ] {
            let Some(disk) = disk.clone() else { continue };
            match resource
                .as_ref()
                .and_then(|name| role.resources.get_mut(name))
            {
                Some(present) => present.kind = Kind::Disk { disk },
                None => *resource = Some(add(&mut role.resources, usual, &disk)),
            }
        }
        Ok(())
    }

    fn put_disks(
        &self,
        vm: &str,
        machine: &mut Machine,
        role: &mut RoleText,
    ) -> Result<(), Failure> {
        for disk in &self.without {
            let mut drives = machine.drives.iter();
            let place = drives.position(|drive| disk_of(role, &drive.on) == disk);
            let place = place.ok_or_else(|| unknown(vm, &format!("disk {disk}")))?;
            let drive = machine.drives.remove(place);
            role.resources.remove(&drive.on);
        }
        if let Some(reach) = self.bus {
            let drives = machine.drives.iter_mut();
            let drives = drives.filter(|drive| drive.bus != Bus::Optical);
            drives.for_each(|drive| drive.bus = reach.into());
        }
        let bus = self.bus.map(Bus::from).unwrap_or_default();
        let disks = self.disks.iter().map(|disk| (disk, bus));
        let optical = self.optical.iter().map(|disk| (disk, Bus::Optical));
        for (disk, bus) in disks.chain(optical) {
            let taken: Vec<u8> = machine.drives.iter().map(|drive| drive.number).collect();
            let number = free(&taken);
            let on = add(&mut role.resources, &format!("disk{number}"), disk);
            machine.drives.push(Drive::new(number, on, bus));
        }
        Ok(())
    }

    fn put_cards(&self, vm: &str, machine: &mut Machine) -> Result<(), Failure> {
        for bridge in &self.unplugged {
            let before = machine.cards.len();
            machine.cards.retain(|card| card.bridge != *bridge);
            if machine.cards.len() == before {
                return Err(unknown(vm, &format!("NIC on bridge {bridge}")));
            }
        }
        for NewCard {
            bridge,
            address,
            model,
            vlan,
            disconnected,
        } in &self.cards
        {
            let taken: Vec<u8> = machine.cards.iter().map(|card| card.number).collect();
            machine.cards.push(Card {
                number: free(&taken),
                bridge: bridge.clone(),
                // Without one the cluster gives it.
                address: address.unwrap_or_default(),
                model: model.unwrap_or_default(),
                vlan: *vlan,
                disconnected: *disconnected,
            });
        }
        Ok(())
    }
}

/// Adds a disk to a role; the name of the resource that it is there.
fn add(resources: &mut BTreeMap<String, Resource>, usual: &str, disk: &str) -> String {
    let others = (2..).map(|turn| format!("{usual}-{turn}"));
    let mut names = std::iter::once(usual.to_owned()).chain(others);
    let name = names.find(|name| !resources.contains_key(name));
    let name = name.unwrap_or_default();
    let disk = disk.to_owned();
    resources.insert(name.clone(), Resource::new(Kind::Disk { disk }));
    name
}

#[cfg(test)]
mod tests {
    use super::super::has::told_machine;
    use super::super::tests::role;
    use super::*;
    use crate::output;

    #[test]
    fn what_is_named_changes() {
        let before = role();
        let mut same = before.clone();
        Changes::default().put("mail", &mut same).unwrap();
        assert_eq!(same, before);
        let changes = Changes {
            memory: Some(8192),
            disks: vec!["more".to_owned()],
            optical: vec!["drivers".to_owned()],
            without: vec!["installer".to_owned()],
            bus: Some(Reach::Sata),
            cards: vec![card("br1=52:54:00:12:34:57").unwrap()],
            unplugged: vec!["br0".to_owned()],
            screen: Some(false),
            ..Changes::default()
        };
        let mut role = before;
        changes.put("mail", &mut role).unwrap();
        insta::assert_snapshot!(output::block(told_machine(&role)), @r"
        vCPUs         2 (qemu64)
        memory        8 GiB
        disks         0: mail (sata)
                      1: more (sata)
                      2: drivers (CD-ROM)
        NICs          0: br1 (52:54:00:12:34:57)
        firmware      BIOS
        graphics      off
        machine type  pc-q35-7.2
        ");
        assert_eq!(role.resources.len(), 4, "a machine and its disks: {role:?}");
        let refused = changes.put("mail", &mut role).unwrap_err();
        assert_eq!(refused.problem.what, "VM mail has no disk installer");
        let refused = changes.put("db", &mut RoleText::default()).unwrap_err();
        assert_eq!(refused.problem.what, "role db is not a VM");
    }
}
