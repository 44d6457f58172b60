//! `sanctum vm`: virtual machines. Each is a role of the cluster, and what is done with roles is done with it.

mod create;
mod ending;
mod has;
mod moving;
mod remove;
mod rules;
mod serial;
mod set;

use std::collections::BTreeMap;

use api::cluster::RoleText;
use api::machine::{Ask, Bus, Guest, GuestState, Machine, MachineView, Waits};
use clap::Subcommand;

use super::role::settle::{self, Goal, Patience};
use super::role::{self, define};
use crate::cli::Context;
use crate::commands::listed;
use crate::failure::Failure;
use crate::output::{self, Format};
use crate::size;
pub(super) use has::told_machine;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Lists virtual machines
    List,
    /// Shows a virtual machine, and what its guest says of itself
    Show {
        /// The virtual machine
        vm: String,
    },
    /// Makes a virtual machine of cluster disks, and starts it
    Create(Box<create::Create>),
    /// Changes what one has, and where it may run
    Set(Box<set::Set>),
    /// Starts a virtual machine
    Start {
        /// The virtual machine
        vm: String,
        #[command(flatten)]
        patience: Patience,
    },
    /// Has its guest shut down; one that does not is switched off in the end
    #[command(visible_alias = "shutdown")]
    Stop(ending::Stop),
    /// Has its guest shut down, and starts it again
    Restart(ending::Restart),
    /// Has it stand still
    Pause {
        /// The virtual machine
        vm: String,
    },
    /// Lets one go on that stands still
    Resume {
        /// The virtual machine
        vm: String,
    },
    /// Starts its guest anew at once; what that has not written is lost
    Reset {
        /// The virtual machine
        vm: String,
    },
    /// Presses its power button, and waits for nothing. Most guests shut down then, others ask or do nothing. To have it off and
    /// stay off: stop
    PowerButton {
        /// The virtual machine
        vm: String,
    },
    /// Takes the disk out of an optical drive; its guest may have locked that
    Eject {
        /// The virtual machine
        vm: String,
        /// The drive's number, as `vm show` has it (default: that of the only one)
        number: Option<u8>,
    },
    /// Puts the disk of an optical drive in again
    Insert {
        /// The virtual machine
        vm: String,
        /// The drive's number, as `vm show` has it (default: that of the only one)
        number: Option<u8>,
    },
    /// A terminal at its serial line, wherever it runs; ctrl-] ends it
    #[command(visible_alias = "console")]
    Serial(serial::Serial),
    /// Moves it to another node while it runs
    #[command(visible_alias = "migrate")]
    Move(moving::Move),
    /// Calls off its move, also one that has not begun yet: it runs on where it is
    #[command(visible_alias = "cancel")]
    Stay {
        /// The virtual machine
        vm: String,
    },
    /// Lists moves, with how long the guests stood still
    History {
        /// Only those of this virtual machine
        vm: Option<String>,
    },
    /// Shows the rules for moves: how many there are at a time, and how they go. Changes those that are named
    Moves(rules::Rules),
    /// Removes one that is offline; what is on its disks stays
    #[command(visible_alias = "delete")]
    Remove {
        /// The virtual machine
        vm: String,
    },
}

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let client = &context.client;
        match self {
            Self::List => {
                let machines = client.machines().await?;
                let rows = machines.iter().map(row).collect();
                context.output.list(&machines, &HEADER, rows)
            }
            Self::Show { vm } => show(context, &vm).await,
            Self::Create(create) => create.run(context).await,
            Self::Set(set) => set.run(context).await,
            Self::Start { vm, patience } => {
                client.machine(&vm).await?;
                client.start_role(&vm).await?;
                settle::wait(context, &vm, Goal::Online, patience).await
            }
            Self::Stop(stop) => stop.run(context).await,
            Self::Restart(restart) => restart.run(context).await,
            Self::Pause { vm } => ask(context, &vm, Ask::Pause, "stands still").await,
            Self::Resume { vm } => ask(context, &vm, Ask::Resume, "goes on").await,
            Self::Reset { vm } => ask(context, &vm, Ask::Reset, "starts anew").await,
            Self::PowerButton { vm } => {
                let sentence = "was told that its power button was pressed";
                ask(context, &vm, Ask::PowerButton, sentence).await
            }
            Self::Eject { vm, number } => {
                let number = drive(context, &vm, number).await?;
                ask(context, &vm, Ask::Eject { number }, "has that drive empty").await
            }
            Self::Insert { vm, number } => {
                let number = drive(context, &vm, number).await?;
                ask(context, &vm, Ask::Insert { number }, "has its disk again").await
            }
            Self::Serial(serial) => serial.run(context).await,
            Self::Move(moving) => moving.run(context).await,
            Self::Stay { vm } => {
                let view = client.keep_machine(&vm).await?;
                let sentence = format!("{vm} does not move; it runs on");
                context.output.done(&view, &sentence)
            }
            Self::History { vm } => moving::history(context, vm.as_deref()).await,
            Self::Moves(rules) => rules.run(context).await,
            Self::Remove { vm } => remove::run(context, &vm).await,
        }
    }
}

async fn show(context: &Context, vm: &str) -> Result<(), Failure> {
    let machine = context.client.machine(vm).await?;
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
            let next = format!("give it one: sanctum vm set {vm} --add-optical DISK");
            Err(Failure::usage(format!("{vm} has no optical drive"), next))
        }
        (Some(_), Some(_)) => {
            let next = format!("name its number: sanctum vm show {vm}");
            Err(Failure::usage(
                format!("{vm} has several optical drives"),
                next,
            ))
        }
    }
}

async fn ask(context: &Context, vm: &str, what: Ask, sentence: &str) -> Result<(), Failure> {
    let guest = context.client.ask_machine(vm, &what).await?;
    context.output.done(&guest, &format!("{vm} {sentence}"))
}

/// Columns of virtual machines.
const HEADER: [&str; 6] = ["vm", "state", "node", "processors", "memory", "why"];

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
        (Some(to), _) => format!("moves to {to}"),
        (None, Some(waits)) => waiting(waits),
        (None, None) => machine.state.clone(),
    }
}

fn waiting(waits: &Waits) -> String {
    let to = waits.to.iter().map(|to| format!(" to {to}"));
    format!("waits to move{}", to.collect::<String>())
}

/// Why it is not as it should be, or not where.
fn why(machine: &MachineView) -> Option<String> {
    let waits = machine.waits.as_ref().map(|waits| &waits.why);
    machine.why.as_ref().or(waits).cloned()
}

fn memory(machine: &Machine) -> String {
    size::show(u64::from(machine.memory) << 20)
}

/// A machine with its guest, for people.
fn told(view: &MachineView, role: &RoleText) -> String {
    let on = view.node.as_ref().map(|node| format!(" on {node}"));
    let mut fields = vec![
        ("vm", view.role.clone()),
        ("state", format!("{}{}", view.state, on.unwrap_or_default())),
    ];
    fields.extend(view.why.clone().map(|why| ("why", why)));
    let follows = view.follows_from.as_ref();
    let follows = follows.map(|from| format!("the rest of its memory still follows from {from}"));
    fields.extend(follows.map(|follows| ("moves", follows)));
    let waits = view.waits.as_ref();
    fields.extend(waits.map(|waits| ("moves", format!("{}: {}", waiting(waits), waits.why))));
    fields.extend(places(view));
    match (&view.guest, &view.untold) {
        (Some(guest), _) => fields.extend(of_guest(guest)),
        (None, Some(why)) => fields.push(("guest", format!("not known: {why}"))),
        (None, None) => {}
    }
    fields.extend(view.next.as_ref().map(|_| ("changed", changed(view))));
    fields.extend(told_machine(role));
    fields.extend(define::told_place(role));
    output::block(fields)
}

/// What it still is that was changed since its start.
fn changed(view: &MachineView) -> String {
    let MachineView { role, machine, .. } = view;
    let has = format!("{} processors and {}", machine.processors, memory(machine));
    format!(
        "what it has, as told below, holds from its next start on; it runs with {has} now: sanctum vm restart {role}"
    )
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
    let open = (!view.places.is_empty()).then(|| ("can go to", listed(&open, "no other node")));
    let closed = closed.into_iter();
    let closed = closed.map(|(why, nodes)| ("not to", format!("{}: {why}", nodes.join(", "))));
    open.into_iter().chain(closed).collect()
}

fn of_guest(guest: &Guest) -> Vec<(&'static str, String)> {
    let state = match guest.state {
        GuestState::Running => "runs",
        GuestState::Paused => "is paused",
        GuestState::Waits => "stands still for a moment",
        GuestState::Failed => "cannot go on",
    };
    let by = match guest.accelerated {
        true => "KVM",
        false => "without KVM: slow",
    };
    let mut fields = vec![("guest", format!("{state} (QEMU {}, {by})", guest.qemu))];
    if let Some(inside) = &guest.inside {
        let addresses = inside.addresses.iter().map(ToString::to_string);
        let addresses: Vec<String> = addresses.collect();
        fields.extend([
            ("its name", inside.name.clone()),
            ("its system", inside.system.clone()),
            ("its addresses", listed(&addresses, "none")),
        ]);
    }
    if guest.attended {
        fields.push(("serial line", "somebody uses it".to_owned()));
    }
    let moves = guest.progress.as_ref();
    fields.extend(moves.map(|moves| ("moves", format!("to {}: {}", moves.to, moving::far(moves)))));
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
        vm              mail
        state           online on a
        guest           runs (QEMU 7.2.22, KVM)
        its name        mail
        its system      Debian GNU/Linux 12
        its addresses   10.0.1.60
        moves           to b: 1 GiB of 4 GiB left, 1 GiB/s, the guest changes 1 MiB/s and is slowed down by 20 %, 1.1 s more
        processors      2 (qemu64)
        memory          4 GiB
        disks           0: mail (virtio)
                        1: installer (optical)
        networks        0: br0 (52:54:00:12:34:56)
        firmware        BIOS
        screen          in the web console
        kind            pc-q35-7.2
        possible nodes  all
        preferred       none
        priority        medium
        goes back       when somebody moves it
        starts after    db, 30 s later
        ");
        insta::assert_snapshot!(output::table(&HEADER, vec![row(&machine())]), @r"
        VM    STATE       NODE  PROCESSORS  MEMORY  WHY
        mail  moves to b  a     2           4 GiB   -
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
            told.contains("can go to c not to b, d: it has no bridge br0"),
            "{told}"
        );
        machine.places.remove(1);
        assert!(words(&machine).contains("can go to no other node"));
    }

    #[test]
    fn a_machine_whose_memory_follows_it() {
        let mut machine = machine();
        machine.follows_from = Some("a".to_owned());
        let told = told(&machine, &role());
        assert!(told.contains("the rest of its memory still follows from a\n"));
    }

    #[test]
    fn a_machine_that_was_changed() {
        let mut machine = machine();
        let next = has::machine_of(&role()).cloned();
        machine.machine.memory = 2048;
        machine.next = next;
        let text = told(&machine, &role());
        let changed = "runs with 2 processors and 2 GiB now: sanctum vm restart mail\n";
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
        assert!(told.contains("waits to move to b: others move first\n"));
        insta::assert_snapshot!(output::table(&HEADER, vec![row(&machine)]), @r"
        VM    STATE               NODE  PROCESSORS  MEMORY  WHY
        mail  waits to move to b  a     2           4 GiB   others move first
        ");
    }
}
