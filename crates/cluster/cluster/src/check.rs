//! Whether a definition makes sense. What is refused here never comes into the database, so the rest of
//! the house need not ask again.

use std::borrow::Cow;
use std::collections::BTreeSet;

use serde::Serialize;

use crate::command::Refusal;
use crate::guest::Moves;
use crate::limits;
use crate::machine::{Bus, Machine};
use crate::model::{Kind, NetworkRole, Resource, Role, Threshold};
use crate::state::{CORE, State};

type Checked = Result<(), Refusal>;

pub(crate) fn senseless(about: &str, why: impl Into<String>) -> Refusal {
    Refusal::Senseless {
        about: about.to_owned(),
        why: why.into(),
    }
}

/// Names stand in paths, units and addresses of pages: letters, digits, `-`, `_` and `.`, and a letter or
/// digit first.
pub(crate) fn name(name: &str) -> Checked {
    let good = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    let first = name
        .chars()
        .next()
        .is_some_and(|c| c.is_ascii_alphanumeric());
    if !first || name.len() > limits::NAME_BYTES_MAX || !name.chars().all(good) {
        let why = format!(
            "invalid name: use 1 to {} letters, digits, hyphens, underscores or dots, starting with a letter or digit",
            limits::NAME_BYTES_MAX
        );
        return Err(senseless(&format!("{name:?}"), why));
    }
    Ok(())
}

pub(crate) fn size(about: &str, definition: &impl Serialize) -> Checked {
    let bytes = serde_json::to_vec(definition).map_or(usize::MAX, |bytes| bytes.len());
    if bytes > limits::DEFINITION_BYTES_MAX {
        return Err(senseless(about, "the definition is too large: shorten it"));
    }
    Ok(())
}

/// A role by itself and beside the others.
pub(crate) fn role(state: &State, own: &str, role: &Role) -> Checked {
    name(own)?;
    size(own, role)?;
    if role.resources.is_empty() {
        return Err(senseless(
            own,
            "the role has no resources: add an address, a disk or a program",
        ));
    }
    if role.resources.len() > limits::RESOURCES_MAX {
        return Err(Refusal::TooMany {
            what: format!("resources in {own}"),
            max: limits::RESOURCES_MAX,
        });
    }
    for node in role.possible.iter().chain(&role.preferred) {
        if !state.nodes.contains_key(node) {
            return Err(Refusal::Unknown {
                what: "node".to_owned(),
                name: node.to_string(),
            });
        }
    }
    threshold(own, role.moves)?;
    pool_server(state, own, role)?;
    after(state, own, role)?;
    for each in role.resources.keys() {
        resource(state, own, role, each)?;
    }
    order(own, role)?;
    let machine = |resource: &&Resource| matches!(resource.kind, Kind::Machine { .. });
    if role.resources.values().filter(machine).count() > 1 {
        let why = "a role can contain only one VM: create a separate role for each VM";
        return Err(senseless(own, why));
    }
    beside_others(state, own, role)
}

/// Only the placement of a pool's role can change, because its service changes the owner of its directory as root.
fn pool_server(state: &State, own: &str, role: &Role) -> Checked {
    if role.pool_address().is_none() && !state.is_pool_server(own) {
        return Ok(());
    }
    let known = state.roles.get(own).map_or(role, |it| &it.role);
    let net = known.resources.values().find_map(|it| match it.kind {
        Kind::Address { address, prefix } => ipnet::IpNet::new(address, prefix).ok(),
        _ => None,
    });
    let is_standard = |net| crate::array_pool::role(own, net).resources == role.resources;
    if !net.is_some_and(is_standard) || !role.after.is_empty() {
        let why = "the role of a pool is created with `sanctum site add-pool`, and its resources and start order cannot be changed";
        return Err(senseless(own, why));
    }
    Ok(())
}

/// Roles that come first are there, and none of them waits for this one.
fn after(state: &State, own: &str, role: &Role) -> Checked {
    let is_late = role.delay.is_some_and(|delay| delay > limits::DELAY_MAX);
    if is_late || role.delay.is_some() && role.after.is_empty() {
        let why = format!(
            "`start-delay` requires `start-after` and must be at most {} seconds",
            limits::DELAY_MAX
        );
        return Err(senseless(own, why));
    }
    let mut first: Vec<&String> = role.after.iter().collect();
    let mut seen = BTreeSet::new();
    while let Some(name) = first.pop() {
        if name == own {
            let why = "`start-after` forms a cycle, so the role would wait for itself: remove one of the dependencies";
            return Err(senseless(own, why));
        }
        let Some(standing) = state.roles.get(name) else {
            return Err(Refusal::Unknown {
                what: "role".to_owned(),
                name: name.clone(),
            });
        };
        if seen.insert(name) {
            first.extend(&standing.role.after);
        }
    }
    Ok(())
}

fn threshold(about: &str, threshold: Threshold) -> Checked {
    if threshold.seconds == 0 || threshold.seconds > limits::PERIOD_MAX {
        let why = format!(
            "the period of `max-restarts` and `max-failovers` must be between 1 and {} seconds",
            limits::PERIOD_MAX
        );
        return Err(senseless(about, why));
    }
    // No more failures than these are remembered.
    let is_bound = threshold.count != u32::MAX;
    if is_bound && threshold.count as usize >= limits::FAILURES_MAX {
        let why = format!(
            "the count of `max-restarts` and `max-failovers` must be at most {}, or {} for no limit",
            limits::FAILURES_MAX - 1,
            u32::MAX
        );
        return Err(senseless(about, why));
    }
    Ok(())
}

fn resource(state: &State, own: &str, role: &Role, each: &str) -> Checked {
    name(each)?;
    let about = format!("{own}/{each}");
    let Some(resource) = role.resources.get(each) else {
        return Ok(());
    };
    threshold(&about, resource.restarts)?;
    if !(1..=limits::PATIENCE_MAX).contains(&resource.patience) {
        let why = format!(
            "`timeout` must be between 1 and {} seconds",
            limits::PATIENCE_MAX
        );
        return Err(senseless(&about, why));
    }
    if !(1..=limits::WATCH_MAX).contains(&resource.watch) {
        let why = format!(
            "`monitor-interval` must be between 1 and {} seconds",
            limits::WATCH_MAX
        );
        return Err(senseless(&about, why));
    }
    if let Kind::Disk { disk } = &resource.kind
        && !is_iso(state, &resource.kind)
        && let Some((vm, _)) = state.roles.iter().find(|(_, one)| one.reserves(disk))
    {
        return Err(senseless(
            &about,
            format!("disk {disk} is in use by VM {vm}"),
        ));
    }
    if is_iso(state, &resource.kind) {
        let mut drives = role
            .machine()
            .into_iter()
            .flat_map(|machine| &machine.drives);
        if !drives.any(|drive| drive.on == each && drive.bus == Bus::Optical) {
            return Err(senseless(
                &about,
                "an ISO image is read-only: use it as a VM's CD-ROM",
            ));
        }
    }
    let needs = role.needs_of(each);
    for needed in needs.iter().flatten() {
        if !role.resources.contains_key(needed) {
            return Err(senseless(
                &about,
                format!("`depends-on` names {needed}, which is not a resource of this role"),
            ));
        }
    }
    if needs.iter().any(Vec::is_empty) {
        return Err(senseless(
            &about,
            "`depends-on` contains an empty list: remove the list, or name a resource in it",
        ));
    }
    kind(state, &about, role, &resource.kind)
}

fn kind(state: &State, about: &str, role: &Role, kind: &Kind) -> Checked {
    let is_disk = |name: &str| matches!(role.resources[name].kind, Kind::Disk { .. });
    let is_address = |name: &str| matches!(role.resources[name].kind, Kind::Address { .. });
    let not_a_disk = |name: &str| senseless(about, format!("{name} is not a disk resource"));
    match kind {
        Kind::Address { address, prefix } => role_address(state, about, role, *address, *prefix)?,
        Kind::Disk { disk } if !state.disks.contains_key(disk) => {
            return Err(Refusal::Unknown {
                what: "disk".to_owned(),
                name: disk.clone(),
            });
        }
        Kind::FileSystem { on, .. } if !is_disk(on) => return Err(not_a_disk(on)),
        Kind::FileSystem { mount, .. } if !mount.is_absolute() || mount.parent().is_none() => {
            let why = "the mount point must be an absolute path other than /";
            return Err(senseless(about, why));
        }
        Kind::Program { program, .. } if !program.is_absolute() => {
            return Err(senseless(about, "the program must be an absolute path"));
        }
        Kind::Program { .. } if kind.stands_on().iter().any(|name| !is_disk(name)) => {
            return Err(senseless(
                about,
                "{disk:NAME} must name a disk resource of this role",
            ));
        }
        Kind::Agent {
            provider, agent, ..
        } => {
            name(provider)?;
            name(agent)?;
        }
        Kind::Share { path, .. } if !path.is_absolute() => {
            return Err(senseless(
                about,
                "the shared directory must be an absolute path",
            ));
        }
        Kind::Name { on, .. } if !is_address(on) => {
            return Err(senseless(
                about,
                format!("{on} is not an address resource of this role"),
            ));
        }
        Kind::Name { key: Some(key), .. } if !state.secrets.contains_key(key) => {
            return Err(Refusal::Unknown {
                what: "secret".to_owned(),
                name: key.clone(),
            });
        }
        Kind::Machine { machine } => {
            machine.check().map_err(|why| senseless(about, why))?;
            if let Some(other) = machine.disks().find(|disk| !is_disk(disk)) {
                return Err(not_a_disk(other));
            }
            virtual_disks(about, role, kind)?;
            shared_disks(state, about, role, machine)?;
        }
        Kind::Disk { .. } | Kind::FileSystem { .. } | Kind::PoolServer { .. } => {}
        Kind::Program { .. } | Kind::Share { .. } | Kind::Name { .. } | Kind::Unit { .. } => {}
    }
    Ok(())
}

/// A machine has its disks for itself: they are no block devices of the node.
fn virtual_disks(about: &str, role: &Role, own: &Kind) -> Checked {
    let disks = own.stands_on();
    let mut others = role
        .resources
        .iter()
        .filter(|(_, other)| other.kind != *own);
    let other = others.find(|(_, other)| {
        let is_ours = |name: &&str| disks.contains(name);
        other.kind.stands_on().iter().any(is_ours)
    });
    match other {
        Some((name, _)) => Err(senseless(
            about,
            format!("resource {name} also uses one of the VM's disks: give each its own disk"),
        )),
        None => Ok(()),
    }
}

/// Where a guest keeps the reservations, nodes have none: its SAN alone sees to it that the machine is heard from one of
/// them.
fn shared_disks(state: &State, about: &str, role: &Role, machine: &Machine) -> Checked {
    let mut drives = machine.drives.iter();
    if let Some(drive) = drives.find(|drive| drive.reservations && drive.bus != Bus::Virtio) {
        let why = format!(
            "disk {} has `reservations` enabled, which requires the virtio bus",
            drive.on
        );
        return Err(senseless(about, why));
    }
    let kept = role.resources.iter().filter_map(|(name, resource)| {
        let Kind::Disk { disk } = &resource.kind else {
            return None;
        };
        machine.kept(name)?;
        Some((name, state.disks.get(disk)?))
    });
    for (name, disk) in kept {
        if disk.gate.is_none() {
            let why = format!(
                "guest reservations require a Sanctum SAN, but disk {name} was added without `--san`"
            );
            return Err(senseless(about, why));
        }
        // QEMU would log in as the node: whoever breaks out of the guest could write all of the cluster's disks there.
        if disk.guests.is_none() {
            let why = format!(
                "the SAN has no CHAP account for guest reservations on disk {name}: add the disk again with \
                 `sanctum cluster disk add --san`"
            );
            return Err(senseless(about, why));
        }
    }
    Ok(())
}

/// A host can have it, and it is in no network that is kept from clients.
fn role_address(
    state: &State,
    about: &str,
    role: &Role,
    address: std::net::IpAddr,
    prefix: u8,
) -> Checked {
    let full = if address.is_ipv4() { 32 } else { 128 };
    let usable = !address.is_unspecified() && !address.is_loopback() && !address.is_multicast();
    if !usable || prefix == 0 || prefix > full {
        return Err(senseless(
            about,
            "invalid address or prefix length: use a unicast address such as 10.0.0.50/24",
        ));
    }
    let mut networks = state.networks.iter();
    let network = networks.find(|network| network.subnet.contains(&address));
    // The clients of a pool are the nodes.
    let network = network.filter(|_| role.pool_address().is_none());
    if let Some(network) = network.filter(|network| network.role != NetworkRole::Client) {
        let why = format!(
            "{} is not a client network: choose an address in a client network (see `sanctum cluster network list`)",
            network.subnet
        );
        return Err(senseless(about, why));
    }
    Ok(())
}

/// Each resource must have a place in an order in which what it needs comes before it.
fn order(own: &str, role: &Role) -> Checked {
    let mut placed: BTreeSet<&String> = BTreeSet::new();
    loop {
        let ready = |name: &&String| {
            let needs = role.needs_of(name);
            needs.iter().flatten().all(|needed| placed.contains(needed))
        };
        let left = role.resources.keys().filter(|name| !placed.contains(name));
        let more: Vec<&String> = left.clone().filter(ready).collect();
        if more.is_empty() {
            let circle: Vec<&str> = left.map(String::as_str).collect();
            return match circle.is_empty() {
                true => Ok(()),
                false => {
                    let why = format!(
                        "circular dependency between resources {}: correct `depends-on`",
                        circle.join(", ")
                    );
                    Err(senseless(own, why))
                }
            };
        }
        placed.extend(more);
    }
}

/// What only one role may have: a disk, an address, a unit, a mount point. A disk may be that of several virtual machines
/// whose guests keep reservations on it.
fn beside_others(state: &State, own: &str, role: &Role) -> Checked {
    let keeps = |role: &Role, disk: &str| {
        let machine = role.machine_of(disk);
        machine.is_some_and(|machine| machine.kept(disk).is_some())
    };
    let mut taken: BTreeSet<(u8, String)> = BTreeSet::new();
    let all = state.roles.iter();
    let now = all.map(|(name, other)| (name, Cow::Borrowed(&other.role)));
    // What one has once its machine was started anew.
    let changed = state.roles.iter().filter(|(_, other)| other.next.is_some());
    let later = changed.map(|(name, other)| (name, other.wanted()));
    let others = now.chain(later).filter(|(name, _)| *name != own);
    for (name, other) in others {
        for (theirs, resource) in &other.resources {
            let Some(thing) = only_one(&resource.kind).filter(|_| !is_iso(state, &resource.kind))
            else {
                continue;
            };
            let mut same = role
                .resources
                .iter()
                .filter(|(_, ours)| only_one(&ours.kind).as_ref() == Some(&thing));
            if same.any(|(ours, _)| !(keeps(role, ours) && keeps(other.as_ref(), theirs))) {
                return Err(Refusal::Needed {
                    name: thing.1,
                    by: format!("role {name}"),
                });
            }
        }
    }
    for (name, resource) in &role.resources {
        if let Some(thing) = only_one(&resource.kind)
            && !taken.insert(thing.clone())
        {
            return Err(senseless(
                &format!("{own}/{name}"),
                format!(
                    "{} is used by two resources of this role: remove one of them",
                    thing.1
                ),
            ));
        }
    }
    Ok(())
}

fn is_iso(state: &State, kind: &Kind) -> bool {
    matches!(kind, Kind::Disk { disk } if state.disks.get(disk).is_some_and(crate::model::Disk::is_iso))
}

fn only_one(kind: &Kind) -> Option<(u8, String)> {
    Some(match kind {
        Kind::Address { address, .. } => (0, address.to_string()),
        Kind::Disk { disk } => (1, disk.clone()),
        Kind::FileSystem { mount, .. } => (2, mount.display().to_string()),
        Kind::Unit { unit } => (3, unit.clone()),
        Kind::Name { name, .. } => (4, name.to_lowercase()),
        Kind::Machine { machine } => (5, machine.identity.to_lowercase()),
        Kind::Agent { .. }
        | Kind::Program { .. }
        | Kind::Share { .. }
        | Kind::PoolServer { .. } => return None,
    })
}

/// The rules for moves of virtual machines.
pub(crate) fn moves(moves: &Moves) -> Checked {
    let refused = |why: String| Err(senseless("migration settings", why));
    let within = |count: u8, most: u8| (1..=most).contains(&count);
    let way = &moves.way;
    if !within(moves.at_once, limits::MOVES_OF_NODE_MAX) {
        let most = limits::MOVES_OF_NODE_MAX;
        return refused(format!("`--max-per-node` must be between 1 and {most}"));
    }
    if !within(moves.in_all, limits::MOVES_MAX) {
        let most = limits::MOVES_MAX;
        return refused(format!("`--max-total` must be between 1 and {most}"));
    }
    if !within(way.connections, limits::CONNECTIONS_MAX) {
        let most = limits::CONNECTIONS_MAX;
        return refused(format!("`--connections` must be between 1 and {most}"));
    }
    if way.rate != 0 && !limits::MOVE_RATES.contains(&way.rate) {
        let [least, most] = [limits::MOVE_RATES.start(), limits::MOVE_RATES.end()];
        let (least, most) = (least >> 20, most >> 20);
        return refused(format!(
            "`--bandwidth` must be between {least} and {most} MiB/s, or 0 for no limit"
        ));
    }
    if way.differences && way.connections > 1 {
        let why = "XBZRLE requires a single connection: use `--connections 1` or `--xbzrle off`";
        return refused(why.to_owned());
    }
    if way.post_copy {
        let why = "post-copy can lose the guest, so it cannot be the default: request it for one migration with `sanctum vm \
         migrate --post-copy`";
        return refused(why.to_owned());
    }
    Ok(())
}

/// Whether a role may be changed by people: the cluster's own address follows its settings.
pub(crate) fn not_core(name: &str) -> Checked {
    if name == CORE {
        let why = "this built-in role holds the cluster addresses: change them with `sanctum cluster set --address`";
        return Err(senseless(name, why));
    }
    Ok(())
}
