//! Turns the role and VM definitions of requests into roles of the cluster database.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use api::cluster::{Resource, RoleText};
use api::machine::NewMachine;
use api::{Code, Problem, Result, problem};
use aws_lc_rs::rand;
use cluster::limits::SATA_PORTS;
use cluster::machine::{Bus, Card, Drive, Mac, Machine};
use cluster::model::{Kind, NodeId, Role, Wish};
use cluster::room::BASELINE;
use cluster::{Standing, State as Database};
use cluster_ops::members;
use host_ops::cluster_problem;
use node::member::AskError;

/// What a machine is called in its role.
const MACHINE: &str = "machine";
/// What addresses of network cards begin with that no maker has given out; it is QEMU's.
const OURS: [u8; 3] = [0x52, 0x54, 0x00];

/// The role of the database for a definition: nodes by ID, and generated MAC addresses.
pub fn role(state: &Database, name: &str, text: RoleText, wish: Wish) -> Result<Role> {
    let ids = |names: &[String]| -> Result<Vec<NodeId>> {
        names.iter().map(|name| node_named(state, name)).collect()
    };
    let mut role = Role {
        possible: ids(&text.possible)?.into_iter().collect(),
        preferred: ids(&text.preferred)?,
        resources: text.resources,
        priority: text.priority,
        apart: text.apart.into_iter().collect(),
        moves: text.moves,
        failback: text.failback,
        after: text.after.into_iter().collect(),
        delay: text.delay,
        wish,
    };
    check_addresses(state, &role)?;
    give_addresses(state, name, &mut role.resources)?;

    let settled = state.settle(name, &mut role);
    settled.map_err(|refusal| cluster_problem(AskError::from(refusal)))?;
    Ok(role)
}

/// Refuses addresses that a role can never take.
fn check_addresses(state: &Database, role: &Role) -> Result<()> {
    for resource in role.resources.values() {
        let Kind::Address { address, prefix } = resource.kind else {
            continue;
        };
        let mut nodes = state.nodes.values();
        let owner = nodes.find(|node| node.addresses.iter().any(|own| own.ip() == address));
        let what = match (owner, address) {
            (Some(node), _) => format!("{address} is an address of node {}", node.name),
            (None, IpAddr::V4(ip))
                if prefix < 31 && ip.to_bits().trailing_ones() >= 32 - u32::from(prefix) =>
            {
                format!("{address} is the broadcast address of its /{prefix} network")
            }
            (None, _) => continue,
        };
        return Err(
            Problem::new(Code::InvalidRequest, what).next("choose an unused address for the role")
        );
    }
    Ok(())
}

/// The ID of a node.
pub fn node_named(state: &Database, name: &str) -> Result<NodeId> {
    members::node_named(state, name).map_err(cluster_problem)
}

/// The problem that a VM does not exist.
pub fn unknown_vm(name: &str) -> Problem {
    problem!(NotFound, "VM {name} does not exist").next("check the name with `sanctum vm list`")
}

/// The definition of a role with only a VM and its disks.
pub fn role_of(new: NewMachine) -> Result<RoleText> {
    let mut role = new.role;
    let mut add = |name: &str, disk: String| {
        let disk = Resource::new(Kind::Disk { disk });
        role.resources.insert(name.to_owned(), disk);
        name.to_owned()
    };
    let variables = new.variables.map(|disk| add("variables", disk));
    let memory_on = new.memory_on.map(|disk| add("memory", disk));
    let [disks, optical] = numbers(new.disks.len(), new.optical.len());
    let disks = disks.into_iter().zip(new.disks);
    let disks = disks.map(|(number, disk)| (number, disk, new.bus));
    let optical = optical.into_iter().zip(new.optical);
    let optical = optical.map(|(number, disk)| (number, disk, Bus::Optical));
    let drives = disks
        .chain(optical)
        .map(|(number, disk, bus)| Drive::new(number, add(&format!("disk{number}"), disk), bus));
    let drives = drives.collect();
    let cards = (0..=u8::MAX).zip(new.cards).map(|(number, card)| Card {
        number,
        bridge: card.bridge,
        address: card.address.unwrap_or_default(),
        model: card.model.unwrap_or_default(),
        vlan: card.vlan,
        disconnected: card.disconnected,
    });
    let machine = Machine {
        identity: tasks::new_uuid()?,
        bios_uuid: new.bios_uuid,
        boot: new.boot,
        kind: new.kind.unwrap_or_else(|| BASELINE.to_owned()),
        processors: new.processors,
        model: new.model.unwrap_or_else(|| BASELINE.to_owned()),
        features: BTreeMap::new(),
        memory: new.memory,
        firmware: new.firmware,
        variables,
        memory_on,
        drives,
        cards: cards.collect(),
        screen: new.screen,
        local_time: new.local_time,
        hardware: None,
        secure_boot: false,
        tpm: None,
        hyperv: false,
        private_memory: false,
        generation_id: None,
        template: false,
        empty_cdroms: BTreeSet::new(),
    };
    let patience = api::machine::default_timeout(&machine);
    let machine = Kind::Machine {
        machine: Box::new(machine),
    };
    let machine = Resource {
        patience,
        ..Resource::new(machine)
    };
    role.resources.insert(MACHINE.to_owned(), machine);
    Ok(role)
}

/// Numbers for so many disks and so many optical drives. These come after the disks, but for disks that would leave them none of
/// the few numbers that they can have.
fn numbers(disks: usize, optical: usize) -> [Vec<u8>; 2] {
    let mut all: Vec<u8> = (0..=u8::MAX).take(disks + optical).collect();
    let first = disks.min(usize::from(SATA_PORTS).saturating_sub(optical));
    let end = all.len().min(first + optical);
    let optical = all.drain(first..end).collect();
    [all, optical]
}

/// Gives network cards an address that have none. One that the machine has already, or from its next start on, keeps its own.
fn give_addresses(
    state: &Database,
    name: &str,
    resources: &mut BTreeMap<String, Resource>,
) -> Result<()> {
    let now = |standing: &Standing| standing.role.machine().cloned();
    let later = |standing: &Standing| standing.wanted().machine().cloned();
    let known = state.roles.get(name).and_then(later);
    let all = state.roles.values();
    let all = all.flat_map(|standing| [now(standing), later(standing)]);
    let cards = all.flatten().flat_map(|machine| machine.cards);
    let mut taken: BTreeSet<Mac> = cards.map(|card| card.address).collect();
    for resource in resources.values_mut() {
        let Kind::Machine { machine } = &mut resource.kind else {
            continue;
        };
        let cards = machine.cards.iter_mut();
        for card in cards.filter(|card| card.address == Mac::default()) {
            let mut before = known.iter().flat_map(|known| &known.cards);
            let before = before.find(|before| before.number == card.number);
            card.address = match before {
                Some(before) => before.address,
                None => address(&mut taken)?,
            };
        }
    }
    Ok(())
}

fn chance<const N: usize>() -> Result<[u8; N]> {
    let mut bytes = [0; N];
    rand::fill(&mut bytes).map_err(|error| tasks::internal(&error))?;
    Ok(bytes)
}

/// An address that no card of another machine has.
fn address(taken: &mut BTreeSet<Mac>) -> Result<Mac> {
    let [a, b, c] = OURS;
    loop {
        let [d, e, f] = chance()?;
        let address = Mac([a, b, c, d, e, f]);
        if taken.insert(address) {
            return Ok(address);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn optical_drives_get_numbers_that_they_can_have() {
        assert_eq!(numbers(2, 1), [vec![0, 1], vec![2]]);
        assert_eq!(numbers(7, 2), [vec![0, 1, 2, 3, 6, 7, 8], vec![4, 5]]);
        assert_eq!(numbers(0, 0), [Vec::<u8>::new(), Vec::new()]);
        assert!(numbers(1, 400)[0].is_empty());
    }
}
