//! `sanctum vm`: virtual machines. Each is a role of the cluster, and what is done with roles is done with it.

pub(super) mod backups;
mod cloud_init;
mod create;
mod devices;
mod ending;
mod hardware;
mod has;
mod images;
mod inventory;
mod moving;
mod remove;
mod rules;
mod selection;
mod serial;
mod set;
pub(crate) mod snapshot;
mod templates;

use std::collections::BTreeMap;
use std::path::PathBuf;

use api::cluster::RoleText;
use api::machine::{Ask, Bus, Guest, GuestState, Machine, MachineView, Transport, Waits};
use clap::Subcommand;

use self::selection::Vms;
use super::file;
use super::role::settle::{self, Goal, Patience};
use super::role::{self, define};
use super::status::state_word;
use crate::cli::Context;
use crate::commands::{count, listed};
use crate::failure::Failure;
use crate::output::{self, Format};
use crate::size;
pub(super) use has::{disk_of, machine_of, told_machine};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List virtual machines (VMs)
    #[command(after_help = "Examples:\n  sanctum vm list")]
    List,
    /// Show the status and hardware of a VM
    #[command(
        after_help = "Examples:\n  sanctum vm show mail\n  sanctum vm show mail --definition"
    )]
    Show {
        /// VM name
        vm: String,
        /// Print the definition as a VM file, for `vm create --file` and `vm edit --file`
        #[arg(long)]
        definition: bool,
    },
    /// Create a VM and its disks, and start it
    #[command(after_help = "Examples:\n  \
        sanctum vm create mail --disk mail --cpus 4 --memory 8G --nic br0\n  \
        sanctum vm create win --disk 80G --iso Win11.iso --os windows11 --nic br0\n  \
        sanctum vm create mail --file mail.toml")]
    Create(Box<create::Create>),
    #[command(flatten)]
    Templates(templates::Command),
    #[command(flatten)]
    Inventory(inventory::Command),
    /// Change the hardware or placement of a VM; hardware changes apply at its next start
    #[command(after_help = "Examples:\n  \
        sanctum vm set mail --cpus 4 --memory 8G\n  \
        sanctum vm set mail --add-disk archive --add-nic br1\n  \
        sanctum vm set mail --preferred-owner node2 --start-after db")]
    Set(Box<set::Set>),
    /// Edit the definition of a VM in an editor, or replace it from a file
    #[command(
        after_help = "Examples:\n  sanctum vm edit mail\n  sanctum vm edit mail --file mail.toml"
    )]
    Edit {
        /// VM name
        vm: String,
        /// Replace the definition with this file (docs/reference/role-files.md); `-` is standard input (default: open
        /// $VISUAL or $EDITOR)
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
    },
    /// Start VMs
    #[command(after_help = "Examples:\n  sanctum vm start mail\n  sanctum vm start db tag:web")]
    Start {
        #[command(flatten)]
        vms: Vms,
        #[command(flatten)]
        patience: Patience,
    },
    /// Shut down a VM, or save its state if it has a state disk; power it off if the guest does not respond in time
    #[command(alias = "shutdown")]
    #[command(after_help = "Examples:\n  sanctum vm stop mail\n  sanctum vm stop mail --force")]
    Stop(ending::Stop),
    /// Shut down a VM and start it again
    #[command(after_help = "Examples:\n  sanctum vm restart mail")]
    Restart(ending::Restart),
    /// Pause a VM
    #[command(after_help = "Examples:\n  sanctum vm pause mail")]
    Pause(Vms),
    /// Save the memory of a VM and stop it; it continues after `vm resume` or `vm start`
    ///
    /// A VM without a state disk gets one from its pool.
    #[command(after_help = "Examples:\n  sanctum vm save mail")]
    Save(Vms),
    /// Resume a paused or saved VM
    #[command(after_help = "Examples:\n  sanctum vm resume mail")]
    Resume(Vms),
    /// Hard-reset a VM; unsaved data in the guest is lost
    #[command(after_help = "Examples:\n  sanctum vm reset mail")]
    Reset {
        /// VM name
        vm: String,
    },
    /// Press the ACPI power button without waiting; the guest may ignore it, so prefer `vm stop`
    #[command(after_help = "Examples:\n  sanctum vm power-button mail")]
    PowerButton {
        /// VM name
        vm: String,
    },
    /// Eject the medium from a CD-ROM drive, unless the guest has locked it
    #[command(after_help = "Examples:\n  sanctum vm eject mail")]
    Eject {
        /// VM name
        vm: String,
        /// Drive number, as listed by `vm show` (default: the only CD-ROM drive)
        number: Option<u8>,
    },
    /// Reinsert the ejected medium into a CD-ROM drive
    #[command(after_help = "Examples:\n  sanctum vm insert mail 1")]
    Insert {
        /// VM name
        vm: String,
        /// Drive number, as listed by `vm show` (default: the only CD-ROM drive)
        number: Option<u8>,
    },
    /// Connect to the serial console of a VM, from any node; press Ctrl-] to exit
    #[command(alias = "console")]
    #[command(after_help = "Examples:\n  sanctum vm serial mail")]
    Serial(serial::Serial),
    /// Take a snapshot of the disks and definition of a VM, with the guest's file systems frozen
    ///
    /// Without a working guest agent the snapshot is crash-consistent. On pool disks, manage it with `vm snapshots`,
    /// `vm rollback` and `vm delete-snapshot`; otherwise with `sanctum snapshot` on the SAN.
    #[command(after_help = "Examples:\n  sanctum vm snapshot mail before-upgrade")]
    Snapshot(snapshot::Snapshot),
    #[command(flatten)]
    Backups(backups::Command),
    #[command(flatten)]
    Images(images::Command),
    #[command(flatten)]
    Devices(devices::Command),
    /// Live-migrate a VM to another node
    #[command(alias = "move")]
    #[command(
        after_help = "Examples:\n  sanctum vm migrate mail\n  sanctum vm migrate mail node2 --post-copy"
    )]
    Migrate(moving::Move),
    /// Cancel a running or queued migration; the VM keeps running on its node
    #[command(aliases = ["stay", "cancel"])]
    #[command(after_help = "Examples:\n  sanctum vm cancel-migration mail")]
    CancelMigration {
        /// VM name
        vm: String,
    },
    /// List past migrations and their downtime
    #[command(after_help = "Examples:\n  sanctum vm history mail")]
    History {
        /// List only the migrations of this VM
        vm: Option<String>,
    },
    /// Show or change the cluster's live migration settings
    #[command(alias = "moves")]
    #[command(after_help = "Examples:\n  \
        sanctum vm migration-settings\n  \
        sanctum vm migration-settings --max-per-node 4 --bandwidth 100M")]
    MigrationSettings(rules::Rules),
    /// Delete a stopped VM; its disks and their data are kept unless you give --delete-disks
    #[command(alias = "remove")]
    #[command(
        after_help = "Examples:\n  sanctum vm delete mail\n  sanctum vm delete mail --delete-disks"
    )]
    Delete(remove::Delete),
}

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let client = &context.client;
        match self {
            Self::List => list(context).await,
            Self::Inventory(command) => Box::pin(command.run(context)).await,
            Self::Show { vm, definition } => show(context, &vm, definition).await,
            Self::Edit { vm, file } => {
                client.machine(&vm).await?;
                define::edit(context, define::VM, &vm, file.as_deref()).await
            }
            Self::Create(create) => Box::pin(create.run(context)).await,
            Self::Templates(command) => command.run(context).await,
            Self::Set(set) => set.run(context).await,
            Self::Start { vms, patience } => {
                let wait = async |vm: &str| settle::wait(context, vm, Goal::Online, patience).await;
                vms.together(context, async |vm| start(context, vm).await, wait)
                    .await
            }
            Self::Stop(stop) => stop.run(context).await,
            Self::Restart(restart) => restart.run(context).await,
            Self::Pause(vms) => {
                vms.each(context, async |vm| {
                    ask(context, vm, Ask::Pause, "paused").await
                })
                .await
            }
            Self::Save(vms) => {
                vms.each(context, async |vm| {
                    crate::progress::report(context, client.save_vm(vm)).await
                })
                .await
            }
            Self::Resume(vms) => {
                vms.each(context, async |vm| resume(context, vm).await)
                    .await
            }
            Self::Reset { vm } => ask(context, &vm, Ask::Reset, "reset").await,
            Self::PowerButton { vm } => {
                let sentence = "power button pressed";
                ask(context, &vm, Ask::PowerButton, sentence).await
            }
            Self::Eject { vm, number } => {
                let number = drive(context, &vm, number).await?;
                ask(context, &vm, Ask::Eject { number }, "CD-ROM ejected").await
            }
            Self::Insert { vm, number } => {
                let number = drive(context, &vm, number).await?;
                ask(context, &vm, Ask::Insert { number }, "CD-ROM inserted").await
            }
            Self::Devices(command) => Box::pin(command.run(context)).await,
            Self::Images(command) => Box::pin(command.run(context)).await,
            Self::Backups(command) => Box::pin(command.run(context)).await,
            Self::Serial(serial) => serial.run(context).await,
            Self::Snapshot(snapshot) => snapshot.run(context).await,
            Self::Migrate(moving) => moving.run(context).await,
            Self::CancelMigration { vm } => {
                let view = client.keep_machine(&vm).await?;
                let sentence = format!("migration of VM {vm} canceled");
                context.output.done(&view, &sentence)
            }
            Self::History { vm } => moving::history(context, vm.as_deref()).await,
            Self::MigrationSettings(rules) => rules.run(context).await,
            Self::Delete(delete) => delete.run(context).await,
        }
    }
}

/// Parses `on` or `off`, or one of their usual synonyms.
fn on_off(text: &str) -> Result<bool, &'static str> {
    match text.to_lowercase().as_str() {
        "on" | "true" | "t" | "yes" | "y" | "1" => Ok(true),
        "off" | "false" | "f" | "no" | "n" | "0" => Ok(false),
        _ => Err("expected on or off"),
    }
}

async fn list(context: &Context) -> Result<(), Failure> {
    let machines = context.client.machines().await?;
    let (mut header, mut rows) = (HEADER.to_vec(), Vec::from_iter(machines.iter().map(row)));
    if machines.iter().any(|vm| !vm.labels.tags.is_empty()) {
        header.push("tags");
        rows.iter_mut()
            .zip(&machines)
            .for_each(|(row, vm)| row.push(tags(vm)));
    }
    context.output.list(&machines, &header, rows)
}

fn tags(vm: &MachineView) -> String {
    Vec::from_iter(vm.labels.tags.iter().cloned()).join(",")
}

async fn start(context: &Context, vm: &str) -> Result<(), Failure> {
    context.client.machine(vm).await?;
    context.client.start_role(vm).await?;
    Ok(())
}

async fn resume(context: &Context, vm: &str) -> Result<(), Failure> {
    match context.client.machine(vm).await?.saved {
        Some(true) => {
            start(context, vm).await?;
            settle::wait(
                context,
                vm,
                Goal::Online,
                Patience::of(None, std::time::Duration::ZERO),
            )
            .await
        }
        _ => ask(context, vm, Ask::Resume, "resumed").await,
    }
}

async fn show(context: &Context, vm: &str, definition: bool) -> Result<(), Failure> {
    let machine = context.client.machine(vm).await?;
    if definition {
        let role = role::find(context.client.cluster().await?, vm)?.role;
        return context
            .output
            .done(&role, file::shortest(&role)?.trim_end());
    }
    if context.output.format == Format::Json {
        return context.output.one(&machine, Vec::new());
    }
    let role = role::find(context.client.cluster().await?, vm)?;
    output::text(&told(&machine, &role.role))
}

/// The number of an optical drive that was named, or of the only one.
async fn drive(context: &Context, vm: &str, number: Option<u8>) -> Result<u8, Failure> {
    if let Some(number) = number {
        return Ok(number);
    }
    let machine = context.client.machine(vm).await?.machine;
    let drives = machine.drives.iter();
    let mut optical = drives.filter(|drive| drive.bus == Bus::Optical);
    match (optical.next(), optical.next()) {
        (Some(only), None) => Ok(only.number),
        (None, _) => {
            let next = format!("add one with `sanctum vm set {vm} --add-cdrom DISK`");
            Err(Failure::usage(format!("VM {vm} has no CD-ROM drive"), next))
        }
        (Some(_), Some(_)) => {
            let next = format!("add the drive number, which `sanctum vm show {vm}` lists");
            Err(Failure::usage(
                format!("VM {vm} has more than one CD-ROM drive"),
                next,
            ))
        }
    }
}

async fn ask(context: &Context, vm: &str, what: Ask, sentence: &str) -> Result<(), Failure> {
    let guest = context.client.ask_machine(vm, &what).await?;
    context.output.done(&guest, &format!("VM {vm}: {sentence}"))
}

/// Columns of virtual machines.
const HEADER: [&str; 6] = ["vm", "state", "node", "cpus", "memory", "reason"];

fn row(machine: &MachineView) -> Vec<String> {
    vec![
        machine.role.clone(),
        state(machine),
        machine.node.clone().unwrap_or_default(),
        machine.machine.processors.to_string(),
        memory(&machine.machine),
        why(machine).unwrap_or_default(),
    ]
}

fn state(machine: &MachineView) -> String {
    match (&machine.moves_to, &machine.waits) {
        (Some(to), _) => format!("migrating to {to}"),
        (None, Some(waits)) => waiting(waits),
        (None, None) if machine.next.as_ref().unwrap_or(&machine.machine).template => {
            "template".to_owned()
        }
        (None, None) => state_word(&machine.state).to_owned(),
    }
}

fn waiting(waits: &Waits) -> String {
    let to = waits.to.iter().map(|to| format!(" to {to}"));
    format!("queued to migrate{}", to.collect::<String>())
}

/// Why it is not as it should be, or not where.
fn why(machine: &MachineView) -> Option<String> {
    let waits = machine.waits.as_ref().map(|waits| &waits.why);
    machine
        .why
        .as_ref()
        .or(waits)
        .cloned()
        .or_else(|| machine.saved.map(|_| "saved".to_owned()))
}

fn memory(machine: &Machine) -> String {
    size::show(u64::from(machine.memory) << 20)
}

/// A machine with its guest, for people.
fn told(view: &MachineView, role: &RoleText) -> String {
    let on = view.node.as_ref().map(|node| format!(" on {node}"));
    let mut fields = vec![
        ("VM", view.role.clone()),
        (
            "state",
            format!("{}{}", state_word(&view.state), on.unwrap_or_default()),
        ),
    ];
    fields.extend(view.why.clone().map(|why| ("reason", why)));
    let follows = view.follows_from.as_ref();
    let follows = follows.map(|from| format!("post-copy: still receiving memory from {from}"));
    fields.extend(follows.map(|follows| ("migration", follows)));
    let waits = view.waits.as_ref();
    fields.extend(waits.map(|waits| ("migration", format!("{}: {}", waiting(waits), waits.why))));
    fields.extend(places(view));
    fields.extend(
        view.saved
            .map(|_| ("saved", "resumes at its next start".to_owned())),
    );
    fields.extend(
        view.save_error
            .iter()
            .map(|why| ("last save", format!("failed: {why}"))),
    );
    match (&view.guest, &view.untold) {
        (Some(guest), _) => fields.extend(of_guest(guest)),
        (None, Some(why)) => fields.push(("guest", format!("unknown: {why}"))),
        (None, None) => {}
    }
    fields.extend(view.next.as_ref().map(|_| ("pending", changed(view))));
    fields.extend(told_machine(role));
    fields.extend(define::told_place(role));
    fields.extend(
        [("tags", tags(view)), ("notes", view.labels.notes.clone())]
            .into_iter()
            .filter(|(_, text)| !text.is_empty()),
    );
    output::block(fields)
}

/// What it still is that was changed since its start.
fn changed(view: &MachineView) -> String {
    let MachineView { role, machine, .. } = view;
    let has = format!(
        "{} and {}",
        count(machine.processors.into(), "vCPU"),
        memory(machine)
    );
    let lines = view
        .pending
        .iter()
        .map(|it| format!("\n{}: {} -> {}", it.setting, it.now, it.next));
    format!("the hardware below applies after `sanctum vm restart {role}`; now running with {has}")
        + &String::from_iter(lines)
}

/// The other nodes: those that it can go to, and why not to the rest.
fn places(view: &MachineView) -> Vec<(&'static str, String)> {
    let (mut open, mut closed) = (Vec::new(), BTreeMap::<&str, Vec<&str>>::new());
    for place in &view.places {
        match &place.why {
            None => open.push(place.node.clone()),
            Some(why) => closed.entry(why).or_default().push(&place.node),
        }
    }
    let open =
        (!view.places.is_empty()).then(|| ("can migrate to", listed(&open, "no other node")));
    let closed = closed.into_iter();
    let closed =
        closed.map(|(why, nodes)| ("cannot migrate to", format!("{}: {why}", nodes.join(", "))));
    open.into_iter().chain(closed).collect()
}

fn of_guest(guest: &Guest) -> Vec<(&'static str, String)> {
    let state = match guest.state {
        GuestState::Running => "running",
        GuestState::Paused => "paused",
        GuestState::Waits => "briefly suspended",
        GuestState::Failed => "failed",
    };
    let by = match guest.accelerated {
        true => "KVM",
        false => "slow emulation without KVM",
    };
    let mut fields = vec![("guest", format!("{state} (QEMU {}, {by})", guest.qemu))];
    if let Some(inside) = &guest.inside {
        let addresses = inside.addresses.iter().map(ToString::to_string);
        let addresses: Vec<String> = addresses.collect();
        fields.extend([
            ("host name", inside.name.clone()),
            ("operating system", inside.system.clone()),
            ("IP addresses", listed(&addresses, "none")),
        ]);
    }
    fields.extend(guest.disk_paths.iter().map(|path| {
        let transport = match path.transport {
            Transport::VhostUser => "vhost-user",
            Transport::Nbd => "NBD",
            Transport::Iscsi => "QEMU's iSCSI",
        };
        (
            "disk path",
            format!("disk {}: {transport} ({})", path.disk, path.why),
        )
    }));
    if guest.attended {
        fields.push(("serial console", "in use".to_owned()));
    }
    let moves = guest.progress.as_ref();
    fields.extend(moves.map(|moves| {
        (
            "migration",
            format!("to {}: {}", moves.to, moving::far(moves)),
        )
    }));
    fields
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The role of one with a disk, an installer and a network card.
    pub(super) fn role() -> RoleText {
        serde_json::from_value(serde_json::json!({
            "resources": {
                "disk0": { "kind": { "type": "disk", "disk": "mail" } },
                "disk1": { "kind": { "type": "disk", "disk": "installer" } },
                "machine": { "kind": { "type": "machine", "machine": {
                    "identity": "5f0c1e9a-7a3e-4b5b-9d0e-3c1f2a4b5c6d", "kind": "pc-q35-7.2", "processors": 2,
                    "model": "qemu64", "memory": 4096, "screen": true,
                    "drives": [{ "number": 0, "on": "disk0" }, { "number": 1, "on": "disk1", "bus": "optical" }],
                    "cards": [{ "number": 0, "bridge": "br0", "address": "52:54:00:12:34:56" }]
                } } }
            },
            "after": ["db"], "delay": 30
        }))
        .unwrap()
    }

    /// One that runs and moves.
    fn machine() -> MachineView {
        serde_json::from_value(serde_json::json!({
            "role": "mail", "state": "online", "node": "a", "epoch": 3, "moves_to": "b", "disks": ["mail"],
            "machine": {
                "identity": "5f0c1e9a-7a3e-4b5b-9d0e-3c1f2a4b5c6d", "kind": "pc-q35-7.2", "processors": 2,
                "model": "qemu64", "memory": 4096, "drives": [{ "number": 0, "on": "disk0" }], "screen": true,
                "cards": [{ "number": 0, "bridge": "br0", "address": "52:54:00:12:34:56" }]
            },
            "guest": {
                "state": "running", "accelerated": true, "qemu": "7.2.22",
                "inside": { "name": "mail", "system": "Debian GNU/Linux 12", "addresses": ["10.0.1.60"] },
                "progress": {
                    "to": "b", "phase": "copying", "since": 1200, "total": 4_294_967_296_u64, "left": 1_073_741_824_u64,
                    "copied": 3_221_225_472_u64, "rate": 1_073_741_824_u64, "changes": 1_048_576, "slowed": 20, "ends-in": 1100
                }
            }
        }))
        .unwrap()
    }

    #[test]
    fn a_machine_that_moves() {
        insta::assert_snapshot!(told(&machine(), &role()), @r"
        VM                mail
        state             online on a
        guest             running (QEMU 7.2.22, KVM)
        host name         mail
        operating system  Debian GNU/Linux 12
        IP addresses      10.0.1.60
        migration         to b: 1 GiB of 4 GiB left, 1 GiB/s, dirty rate 1 MiB/s, guest throttled by 20%, ETA 1.1 s
        vCPUs             2 (qemu64)
        memory            4 GiB
        disks             0: mail (virtio)
                          1: installer (CD-ROM)
        NICs              0: br0 (52:54:00:12:34:56)
        firmware          BIOS
        graphics          on
        machine type      pc-q35-7.2
        possible owners   all
        preferred owners  none
        priority          medium
        failback          never
        start after       db (delay 30 s)
        ");
        insta::assert_snapshot!(output::table(&HEADER, vec![row(&machine())]), @r"
        VM    STATE           NODE  CPUS  MEMORY  REASON
        mail  migrating to b  a     2     4 GiB   -
        ");
    }

    #[test]
    fn a_machine_says_where_it_can_go() {
        let place = |node: &str, why: Option<&str>| api::machine::MachinePlace {
            node: node.to_owned(),
            why: why.map(str::to_owned),
        };
        let mut machine = machine();
        let why = Some("it has no bridge br0");
        machine.places = vec![place("b", why), place("c", None), place("d", why)];
        let words = |machine: &MachineView| {
            let told = told(machine, &role());
            told.split_whitespace().collect::<Vec<_>>().join(" ")
        };
        let told = words(&machine);
        assert!(
            told.contains("can migrate to c cannot migrate to b, d: it has no bridge br0"),
            "{told}"
        );
        machine.places.remove(1);
        assert!(words(&machine).contains("can migrate to no other node"));
    }

    #[test]
    fn a_machine_whose_memory_follows_it() {
        let mut machine = machine();
        machine.follows_from = Some("a".to_owned());
        let told = told(&machine, &role());
        assert!(told.contains("post-copy: still receiving memory from a\n"));
    }

    #[test]
    fn a_machine_that_was_changed() {
        let mut machine = machine();
        let next = has::machine_of(&role()).cloned();
        machine.machine.memory = 2048;
        machine.next = next;
        let text = told(&machine, &role());
        let changed = "`sanctum vm restart mail`; now running with 2 vCPUs and 2 GiB\n";
        assert!(text.contains("4 GiB\n") && text.contains(changed), "{text}");
    }

    #[test]
    fn a_machine_that_waits_to_move() {
        let mut machine = machine();
        (machine.moves_to, machine.guest) = (None, None);
        let waits = Waits {
            to: Some("b".to_owned()),
            why: "others move first".to_owned(),
        };
        machine.waits = Some(waits);
        let told = told(&machine, &role());
        assert!(told.contains("queued to migrate to b: others move first\n"));
        insta::assert_snapshot!(output::table(&HEADER, vec![row(&machine)]), @r"
        VM    STATE                   NODE  CPUS  MEMORY  REASON
        mail  queued to migrate to b  a     2     4 GiB   others move first
        ");
    }
}
