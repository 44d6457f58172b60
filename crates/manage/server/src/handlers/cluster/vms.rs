//! `/cluster/machines`: virtual machines. Each VM is a cluster role.

use api::cluster::{ClusterView, Moves};
use api::machine::{
    Ask, EndMachine, Ending, Guest, Journey, MachinePlace, MachineView, NewMachine, Then,
};
use api::{Code, Problem, Result, problem};
use changes::By;
use cluster::command::{Command, Next};
use cluster::machine::Drive;
use cluster::model::{Kind, Life, NodeId, Wish};
use cluster::room::Obstacle;
use cluster::{Standing, State as Database};
use host_ops::cluster_view;
use node::guests::GuestError;
use tokio::time::timeout;
use vm_ops::role_definition::{role_of, unknown_vm};

use super::{act, known_to_member, look, node_named, role};
use crate::{App, Routes, limits, op};

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::machines(), list)
        .on(op::add_machine(), create)
        .on(op::moves(), rules)
        .on(op::set_moves(), set_rules)
        .on(op::machine(), show)
        .on(op::ask_machine(), ask)
        .on(op::end_machine(), end)
        .on(op::keep_machine(), stay)
        .on(op::journeys(), journeys)
}

fn seen(state: &Database, name: &str, standing: &Standing) -> Option<MachineView> {
    let machine = standing.role.machine()?;
    let disk = |drive: &Drive| match &standing.role.resources.get(&drive.on)?.kind {
        Kind::Disk { disk } => Some(disk.clone()),
        _ => None,
    };
    let at = standing.at.as_ref();
    let moving = standing.moving.as_ref();
    // A node that is lost does not say when all has followed.
    let is_up = |node: &NodeId| {
        state
            .nodes
            .get(node)
            .is_some_and(|one| one.life != Life::Down)
    };
    let follows = at.and(standing.follows_from).filter(is_up);
    let (word, why) = cluster_view::stands(state, name, standing);
    let next = standing.next.as_ref().map(|_| standing.wanted());
    Some(MachineView {
        role: name.to_owned(),
        state: word.to_owned(),
        why,
        node: at.map(|at| state.node_name(at.node)),
        epoch: at.map(|at| at.epoch.0),
        moves_to: moving.map(|moving| state.node_name(moving.to)),
        follows_from: follows.map(|node| state.node_name(node)),
        waits: state.waits_to_move(name, node::clock()),
        disks: machine.drives.iter().filter_map(disk).collect(),
        machine: machine.clone(),
        next: next.and_then(|role| role.machine().cloned()),
        places: Vec::new(),
        guest: None,
        untold: None,
        save_error: None,
        labels: standing.labels.clone(),
        pending: Vec::new(),
        saved: standing.is_saved().then_some(true),
    })
}

async fn list(app: App) -> Result<Vec<MachineView>> {
    let all = |state: &Database| {
        let roles = state.roles.iter();
        let machines = roles.filter_map(|(name, standing)| seen(state, name, standing));
        machines.collect()
    };
    known_to_member(&app, all)
}

async fn show(app: App, name: String) -> Result<MachineView> {
    let one = |state: &Database| {
        let mut machine = seen(state, &name, state.roles.get(&name)?)?;
        let place = |(node, why): (&str, Option<Obstacle>)| MachinePlace {
            node: node.to_owned(),
            why: why.map(|why| why.to_string()),
        };
        machine.places = state.places(&name).into_iter().map(place).collect();
        machine.pending = vm_ops::pending_changes(state.roles.get(&name)?);
        machine.save_error = state.save_error(&name).map(str::to_owned);
        Some(machine)
    };
    let mut machine = known_to_member(&app, one)?.ok_or_else(|| unknown_vm(&name))?;
    if machine.node.is_some()
        && let Some(node) = app.cluster().node()
    {
        match timeout(limits::GUEST_TIME_MAX, node.guest(&name, &Ask::Look)).await {
            Ok(Ok(guest)) => machine.guest = Some(guest),
            Ok(Err(error)) => machine.untold = Some(error.to_string()),
            Err(_) => machine.untold = Some("the VM's node did not respond in time".to_owned()),
        }
    }
    Ok(machine)
}

/// Why a machine does not do what it is asked for.
pub(super) fn refused(error: &GuestError) -> Problem {
    let (code, next) = match error {
        GuestError::Nowhere(_) => (Code::Refused, "check the VM's state with `sanctum vm list`"),
        GuestError::Moves(_) => (
            Code::Refused,
            "wait for the migration to finish; `sanctum vm show VM` shows its progress",
        ),
        GuestError::Silent(_) => {
            let next = "check that the VM's node is up with `sanctum cluster status`";
            (Code::Refused, next)
        }
        GuestError::Taken(_) => (
            Code::InUse,
            "try again when the other user has disconnected",
        ),
        GuestError::Refused(_) => (
            Code::Refused,
            "check the VM's state with `sanctum vm show VM`",
        ),
    };
    Problem::new(code, error.to_string()).next(next)
}

async fn ask(app: App, name: String, by: By, wanted: Ask) -> Result<Guest> {
    let node = app.node()?;
    let is_machine = look(&node, |state| {
        let standing = state.roles.get(&name);
        standing.is_some_and(|standing| standing.role.machine().is_some())
    });
    if !is_machine {
        return Err(unknown_vm(&name));
    }
    let guest = node.guest(&name, &wanted).await;
    let guest = guest.map_err(|error| refused(&error))?;
    let done = match wanted {
        Ask::Look => return Ok(guest),
        Ask::Pause => format!("paused VM {name}"),
        Ask::Resume => format!("resumed VM {name}"),
        Ask::Reset => format!("reset VM {name}"),
        Ask::PowerButton => format!("pressed the power button of VM {name}"),
        Ask::Eject { number } => format!("ejected the medium from drive {number} of VM {name}"),
        Ask::Insert { number } => format!("inserted the medium into drive {number} of VM {name}"),
    };
    app.vms.audit(&by, &name, &done, "").await;
    Ok(guest)
}

/// Ends a machine as somebody wants it.
async fn end(app: App, name: String, by: By, request: EndMachine) -> Result<ClusterView> {
    let EndMachine { ending, next, to } = request;
    let node = app.node()?;
    let decide = || {
        look(&node, |state| {
            let to = to.as_deref().map(|to| node_named(state, to)).transpose()?;
            let command = ends(state, &name, (ending, next), to)?;
            match ending {
                Ending::Save => Ok((command, None)),
                _ => without_memory(state, &name, (ending, next), command),
            }
        })
    };
    let _ = node.member().voter().read().await;
    let (command, mut not_discarded) = decide()?;
    let way = match ending {
        Ending::Save => "began to save",
        Ending::ShutDown => "shut down",
        Ending::SwitchOff => "powered off",
    };
    let then = match (next, &to) {
        (Then::Off, _) => String::new(),
        (Then::Again, _) => " to restart it".to_owned(),
        (Then::Elsewhere, None) => " to migrate it".to_owned(),
        (Then::Elsewhere, Some(to)) => format!(" to migrate it to {to}"),
    };
    let what = format!("{way} VM {name}{then}");
    let mut result = act(&app, &by, command.clone(), &name, &what).await;
    // A VM that keeps failing can get a new epoch during the request, and must still be stoppable.
    if result.is_err() && matches!(next, Then::Off) {
        let _ = node.member().voter().read().await;
        if let Some((current, refusal)) = decide().ok().filter(|(current, _)| *current != command) {
            result = act(&app, &by, current, &name, &what).await;
            not_discarded = refusal;
        }
    }
    let view = result?;
    not_discarded.map_or(Ok(view), |why| {
        let problem = problem!(
            Refused,
            "{what}, but it may still resume from saved memory: {why}"
        );
        Err(problem.next("repeat the command when the VM is no longer busy"))
    })
}

/// Extends a shutdown or power-off so that it discards saved memory. If that is impossible, a stop still happens and the reason is returned.
fn without_memory(
    state: &Database,
    name: &str,
    (ending, next): (Ending, Then),
    end: Command,
) -> Result<(Command, Option<cluster::Refusal>)> {
    let mut commands = Vec::new();
    if ending == Ending::SwitchOff && state.roles.get(name).is_some_and(Standing::is_saving) {
        // The command that waits for the save must not succeed.
        let code = cluster::events::Code::MemoryNotKept;
        let note = cluster::events::Note::new(code, name, "an administrator powered the VM off");
        commands.push(Command::Note { note });
    }
    commands.push(end);
    match state.with_discard(name, commands.clone()) {
        Ok(command) => Ok((command, None)),
        Err(why) if matches!(next, Then::Off) => Ok((Command::each(commands), Some(why))),
        Err(why) => Err(problem!(Refused, "{why}")),
    }
}

/// What ends a machine where it is.
fn ends(
    state: &Database,
    name: &str,
    (ending, then): (Ending, Then),
    to: Option<NodeId>,
) -> Result<Command> {
    let standing = state.roles.get(name);
    let standing = standing.filter(|standing| standing.role.machine().is_some());
    let standing = standing.ok_or_else(|| unknown_vm(name))?;
    let next = match then {
        Then::Off => Next::Off,
        Then::Again => Next::Again,
        Then::Elsewhere => Next::Elsewhere { to },
    };
    let can_discard = ending != Ending::Save && state.settings.feature_level >= cluster::SITES;
    if ending == Ending::ShutDown && (standing.is_saved() || standing.is_saving()) {
        let problem = problem!(
            Refused,
            "VM {name} is saved or being saved, and would resume at its next start"
        );
        return Err(problem.next(format!(
            "run `sanctum vm start {name}`, then repeat the command"
        )));
    }
    let name = name.to_owned();
    match &standing.at {
        Some(at) => Ok(Command::End {
            name,
            epoch: at.epoch,
            ending,
            next,
        }),
        None if next == Next::Off && can_discard && standing.role.memory_disk().is_some() => {
            Ok(Command::End {
                name,
                epoch: cluster::model::Epoch::default(),
                ending,
                next,
            })
        }
        // It may be about to start.
        None if next == Next::Off => Ok(Command::WishRole {
            name,
            wish: Wish::Offline,
        }),
        None => {
            let next = format!("start it with `sanctum vm start {name}`");
            Err(problem!(Refused, "VM {name} is not running").next(next))
        }
    }
}

/// Calls a move off that is under way, or is to begin.
async fn stay(app: App, name: String, by: By) -> Result<ClusterView> {
    let node = app.node()?;
    let why = format!("canceled by {}", by.caller.name);
    let command = look(&node, |state| calling_off(state, &name, why))?;
    let what = format!("canceled the migration of VM {name}");
    act(&app, &by, command, &name, &what).await
}

/// What calls a machine's move off, as long as it can be.
fn calling_off(state: &Database, name: &str, why: String) -> Result<Command> {
    let standing = state.roles.get(name);
    let standing = standing.filter(|standing| standing.role.machine().is_some());
    let standing = standing.ok_or_else(|| unknown_vm(name))?;
    let role = name.to_owned();
    if let Some(moving) = &standing.moving {
        return Ok(Command::Stay {
            name: role,
            epoch: moving.epoch,
            why,
        });
    }
    if let Some(to) = standing.asked_to() {
        return Ok(Command::Recall {
            name: role,
            to,
            why,
        });
    }
    let refused = |what: String, next: String| Err(Problem::new(Code::Refused, what).next(next));
    let next = format!("check where it runs with `sanctum vm show {name}`");
    if standing.arrives() {
        let what = format!(
            "cannot cancel the migration of VM {name}: the VM has already left its source node"
        );
        return refused(what, next);
    }
    match (&standing.at, state.waits_to_move(name, node::clock())) {
        (Some(at), Some(_)) => {
            let node = state.node_name(at.node);
            let what = format!(
                "cannot cancel the migration of VM {name}: its node {node} is being drained"
            );
            let next = format!("stop the drain with `sanctum cluster node resume {node}`");
            refused(what, next)
        }
        _ => refused(format!("VM {name} is not migrating"), next),
    }
}

/// The rules for moves.
async fn rules(app: App) -> Result<Moves> {
    known_to_member(&app, |state| state.settings.moves)
}

async fn set_rules(app: App, by: By, moves: Moves) -> Result<ClusterView> {
    let command = Command::SetMoves { moves };
    let what = "changed the live migration settings";
    act(&app, &by, command, "cluster", what).await
}

async fn journeys(app: App) -> Result<Vec<Journey>> {
    let all = |state: &Database| state.journeys.iter().cloned().collect();
    known_to_member(&app, all)
}

async fn create(app: App, by: By, new: NewMachine) -> Result<ClusterView> {
    let node = app.node()?;
    vm_ops::await_reports(&app.vms.node()?).await;
    let wish = match new.offline {
        true => Wish::Offline,
        false => Wish::Online,
    };
    let name = new.name.clone();
    let role = look(&node, |state| role(state, &name, role_of(new)?, wish))?;
    let (role, about) = (Box::new(role), name.clone());
    let what = format!("created VM {name}");
    act(&app, &by, Command::AddRole { name, role }, &about, &what).await
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use api::cluster::Way;
    use cluster::machine::Bus;
    use cluster::model::{Epoch, Moving, Placement, Wait};

    use super::*;

    fn new() -> NewMachine {
        serde_json::from_value(serde_json::json!({
            "name": "mail", "memory": 512, "kind": "pc-q35-7.2", "model": "qemu64", "disks": ["system", "data"],
            "optical": ["installer"], "cards": [{ "bridge": "br0" }, { "bridge": "br1" }], "role": { "after": ["db"], "delay": 5 }
        }))
        .unwrap()
    }

    #[test]
    fn a_machine_of_few_words_is_whole() {
        let state = Database::default();
        let text = role_of(new()).unwrap();
        let standing = Standing {
            role: role(&state, "mail", text, Wish::Online).unwrap(),
            ..Standing::default()
        };
        assert!(standing.is_machine(), "it moves while it runs");
        let machine = standing.role.machine().unwrap();
        machine.check().unwrap();
        assert!(machine.screen && machine.processors == 2);
        assert_eq!(standing.role.delay, Some(5));
        let mut state = state;
        state.roles.insert("mail".to_owned(), standing);
        let seen = seen(&state, "mail", &state.roles["mail"]).unwrap();
        assert_eq!(seen.disks, ["system", "data", "installer"]);
        assert_eq!(seen.machine.drives[2].bus, Bus::Optical);
        assert_eq!((seen.state.as_str(), seen.moves_to), ("offline", None));
        let addresses = seen
            .machine
            .cards
            .iter()
            .map(|card| card.address.to_string());
        assert!(
            addresses
                .clone()
                .all(|address| address.starts_with("52:54:00:"))
        );
        assert_eq!(addresses.collect::<BTreeSet<_>>().len(), 2);
    }

    #[test]
    fn a_card_that_is_there_keeps_its_address() {
        let mut state = Database::default();
        let text = role_of(new()).unwrap();
        let standing = Standing {
            role: role(&state, "mail", text.clone(), Wish::Online).unwrap(),
            ..Standing::default()
        };
        let before = standing.role.clone();
        state.roles.insert("mail".to_owned(), standing);
        let again = role(&state, "mail", text.clone(), Wish::Online).unwrap();
        assert_eq!(again, before);
        let other = role(&state, "web", text, Wish::Online).unwrap();
        let addresses = |role: &cluster::model::Role| {
            let cards = role.machine().unwrap().cards.iter();
            cards.map(|card| card.address).collect::<BTreeSet<_>>()
        };
        assert!(addresses(&other).is_disjoint(&addresses(&before)));
    }

    #[test]
    fn a_move_is_called_off_that_is_under_way_or_to_begin() {
        let mut state = Database::default();
        let call_off = |state: &Database| calling_off(state, "mail", "why".to_owned());
        let refused = |state: &Database| call_off(state).unwrap_err();
        assert_eq!(refused(&state).code, Code::NotFound);
        let text = role_of(new()).unwrap();
        let standing = Standing {
            role: role(&state, "mail", text, Wish::Online).unwrap(),
            ..Standing::default()
        };
        state.roles.insert("mail".to_owned(), standing);
        assert_eq!(refused(&state).what, "VM mail is not migrating");
        let moving = Moving {
            to: NodeId::default(),
            epoch: Epoch(7),
            since: 0,
            way: Way::default(),
            landing: None,
        };
        let standing = state.roles.get_mut("mail").unwrap();
        standing.at = Some(Placement::new(NodeId(1), Epoch(6), Wait::NONE));
        standing.target = Some(NodeId(2));
        let (name, why) = ("mail".to_owned(), "why".to_owned());
        let recall = Command::Recall {
            name: name.clone(),
            to: NodeId(2),
            why: why.clone(),
        };
        assert_eq!(call_off(&state), Ok(recall));
        state.roles.get_mut("mail").unwrap().moving = Some(moving);
        let epoch = Epoch(7);
        assert_eq!(call_off(&state), Ok(Command::Stay { name, epoch, why }));
    }

    #[test]
    fn what_is_off_can_only_stay_so() {
        let mut state = Database::default();
        let text = role_of(new()).unwrap();
        let standing = Standing {
            role: role(&state, "mail", text, Wish::Online).unwrap(),
            ..Standing::default()
        };
        state.roles.insert("mail".to_owned(), standing);
        let ends = |state: &Database, then| ends(state, "mail", (Ending::SwitchOff, then), None);
        let (name, wish) = ("mail".to_owned(), Wish::Offline);
        assert_eq!(
            ends(&state, Then::Off),
            Ok(Command::WishRole { name, wish })
        );
        assert_eq!(
            ends(&state, Then::Again).unwrap_err().what,
            "VM mail is not running"
        );
        let at = Placement::new(NodeId(1), Epoch(6), Wait::NONE);
        state.roles.get_mut("mail").unwrap().at = Some(at);
        let command = Command::End {
            name: "mail".to_owned(),
            epoch: Epoch(6),
            ending: Ending::SwitchOff,
            next: Next::Again,
        };
        assert_eq!(ends(&state, Then::Again), Ok(command));
    }
}
