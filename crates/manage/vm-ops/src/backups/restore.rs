//! Restores a backup as a VM on new disks, and adapts its definition to this cluster.

use std::collections::{BTreeMap, BTreeSet};

use api::cluster::RoleText;
use api::vm_backups::{PoolRepository, RestoreVm, VmBackup};
use api::{Code, Problem, Result, problem};
use cluster::State;
use cluster::machine::Machine;
use cluster::model::Kind;
use cluster::pool::Lock;
use node::pool::Source;
use peer_api::backups::Backups;
use tasks::Running;

use super::definition::{Definition, drop_missing_needs, is_iso};
use super::limits::LATEST_SLACK;
use super::names::{self, Namesakes};
use super::{catalog, latest};
use crate::create::{Draft, copy_warning};
use crate::{Node, Operation, San, database, look};

/// A backup that a request names.
pub(crate) struct Found {
    pub(crate) backup: VmBackup,
    /// The pools that can read it; at least one.
    places: Vec<PoolRepository>,
    /// Why it may not be the newest.
    pub(crate) warnings: Vec<String>,
}

impl Found {
    pub(crate) fn san(&self, node: &Node) -> San {
        San::at(node, catalog::host(&self.places[0]))
    }
}

/// The definition in a backup, with a new generation ID. Fails if the backup lacks one of its disks.
#[boxed::future]
pub(super) async fn definition(
    san: &San,
    backup: &VmBackup,
    running: &Running,
) -> Result<Definition> {
    let task = san.describe(backup.repository.clone(), backup.id.clone());
    let report = san.wait(task.await, running).await?.report;
    let mut stored = report
        .and_then(|report| Definition::parse(&report.vm_definition?))
        .ok_or_else(|| {
            problem!(Refused, "the VM definition in the backup cannot be read")
                .next("upgrade to the release that made the backup")
        })?;
    if let Some((_, disk)) = stored
        .disks()
        .find(|(on, _)| stored.has_data(on) && !backup.disks.contains_key(*on))
    {
        return Err(
            problem!(Refused, "the backup lacks disk {disk}").next("restore another backup")
        );
    }
    stored.renew_generation().map(|()| stored)
}

/// Returns a description of the result.
pub(crate) async fn run(node: &Node, request: RestoreVm, running: &Running) -> Result<String> {
    running.step("reading the backup");
    let found = locate(node, &request, Namesakes::Refuse).await?;
    let san = found.san(node);
    let Found {
        backup,
        places,
        warnings,
    } = found;
    if places.len() > 1 {
        let pools = Vec::from_iter(places.into_iter().map(|place| place.pool)).join(", ");
        let what = format!(
            "several pools have repository {}: {pools}",
            backup.repository
        );
        return Err(Problem::new(Code::InvalidRequest, what)
            .next("choose the pool for the disks with --pool"));
    }
    running.warn(warnings.clone());
    let mut stored = definition(&san, &backup, running).await?;
    if stored.machine.template && request.start {
        let what = format!("{} is a template, which cannot be started", backup.vm);
        return Err(Problem::new(Code::InvalidRequest, what).next("omit --start"));
    }
    for card in &mut stored.machine.cards {
        card.disconnected |= request.disconnected;
    }
    let disks = sources(&backup, &stored.machine);
    look(node, |state| {
        map_bridges(state, &mut stored.machine, &request.bridges)
    })?;
    let is_copy =
        request.new_identity || look(node, |state| is_identity_used(state, &stored.machine));
    let mut notes = look(node, |state| {
        stored.retain_optional(|on, disk| disks.contains_key(on) || is_iso(state, disk))
    });
    let role = look(node, |state| adapt(state, &stored, &mut notes));
    let stem = Some(&request.backup)
        .filter(|it| backup.is_of(it))
        .unwrap_or(&backup.vm);
    let name = request
        .name
        .unwrap_or_else(|| look(node, |state| free_name(state, stem)));
    let mut draft = Draft::of_role(node, &name, Some(&san.pool), role, disks, request.start)?;
    draft.labels = stored.labels;
    if is_copy {
        draft.renew_identity()?;
        notes.extend(copy_warning(&stored.machine));
        notes.extend(draft.drop_tags());
    }

    let mut operation = Operation::begin(node, &format!("restore VM {name}"), Lock::None).await?;
    operation.san = Some(san);
    Box::pin(draft.create_in(operation, node, running))
        .await?
        .commit(running)
        .await?;
    let identity = if is_copy {
        "a new UUID and new"
    } else {
        "its original UUID and"
    };
    let (id, time) = (backup.short_id(), backup.created.strftime("%F %T UTC"));
    notes.insert(
        0,
        format!("restored backup {id} from {time} as VM {name}, with {identity} MAC addresses"),
    );
    notes.extend(warnings.iter().map(|it| format!("warning: {it}")));
    Ok(notes.join("; "))
}

fn free_name(state: &State, vm: &str) -> String {
    let numbered = (2..=state.roles.len()).map(|number| format!("{vm}-restored-{number}"));
    let mut names = [vm.to_owned(), format!("{vm}-restored")]
        .into_iter()
        .chain(numbered);
    names
        .find(|name| !state.roles.contains_key(name))
        .unwrap_or_default()
}

#[boxed::future]
pub(crate) async fn locate(
    node: &Node,
    request: &RestoreVm,
    namesakes: Namesakes,
) -> Result<Found> {
    let pool = request.pool.as_deref();
    if pool.is_some() {
        database::choose(node, pool)?;
    }
    let (repositories, mut skipped) =
        catalog::search(node, pool, request.repository.as_deref()).await?;
    if repositories.is_empty() {
        return Err(catalog::not_granted(pool, None));
    }
    let all = catalog::list(node, &repositories).await;
    let mut all =
        all.map_err(|it| it.detail("to search only another repository, use --repository"))?;
    if let Some(pool) = pool
        && !all.iter().any(|it| catalog::has_id(&it.0, &request.backup))
    {
        skipped = check_other_pools(node, pool, request, &all).await?;
    }
    let notes = look(node, |state| {
        names::narrow(state, &mut all, &request.backup, namesakes)
    });
    let found = catalog::find(all, &request.backup);
    let mut doubts = Vec::from_iter(skipped.iter().map(|it| format!("not searched: {it}")));
    match (&found, latest::of(node, &request.backup)) {
        (Ok((backup, _)), _) if catalog::has_id(backup, &request.backup) => doubts.clear(),
        (Ok((backup, _)), Some((_, time))) if (time..time + LATEST_SLACK).contains(&backup.created) => {}
        (_, Some((repository, time))) => doubts.push(format!(
            "this cluster last started a backup of {} at {}, to repository {repository}. Unless it failed or was deleted, \
             connect and grant that repository, and check `sanctum vm backup list`",
            request.backup,
            time.strftime("%F %T UTC")
        )),
        (Ok(_), None) => doubts.push("this cluster has no record of the VM's last backup, and searched only the repositories of its pools".to_owned()),
        (Err(_), None) => {}
    }
    let (backup, places) = found.map_err(|it| doubts.iter().fold(it, Problem::detail))?;
    let warnings = doubts
        .iter()
        .map(|it| format!("a newer backup may exist; {it}"))
        .chain(notes)
        .collect();
    Ok(Found {
        backup,
        places,
        warnings,
    })
}

/// Refuses if `pool`, which reads the backups `own`, lacks the requested one. Returns what could not be searched.
async fn check_other_pools(
    node: &Node,
    pool: &str,
    request: &RestoreVm,
    own: &[catalog::Located],
) -> Result<Vec<String>> {
    let (mut others, mut skipped) =
        catalog::search(node, None, request.repository.as_deref()).await?;
    others.retain(|it| it.pool != pool);
    let mut all = catalog::list(node, &others)
        .await
        .unwrap_or_else(|problem| {
            skipped.push(format!("the other pools ({})", problem.what));
            Vec::new()
        });
    let is_wanted =
        |it: &VmBackup| it.is_of(&request.backup) || catalog::has_id(it, &request.backup);
    let newest = own
        .iter()
        .rfind(|it| is_wanted(&it.0))
        .map(|it| it.0.created);
    all.retain(|(it, _)| is_wanted(it) && Some(it.created) > newest);
    let Some((backup, places)) = all.pop() else {
        return Ok(skipped);
    };
    let (id, vm, other) = (backup.short_id(), &backup.vm, &places[0].pool);
    let next = format!(
        "restore it with `--pool {other}` and then use `sanctum vm disk move`, or give the ID of another backup"
    );
    Err(problem!(Refused, "pool {pool} cannot read backup {id} of VM {vm}").next(next))
}

/// The size and content of each new disk, by resource name.
pub(super) fn sources(backup: &VmBackup, machine: &Machine) -> BTreeMap<String, (u64, Source)> {
    let mut disks = BTreeMap::new();
    for (on, disk) in &backup.disks {
        let source = Source::Backup {
            repository: backup.repository.clone(),
            id: disk.id.clone(),
        };
        disks.insert(on.clone(), (disk.size, source));
    }
    if let Some(on) = &machine.memory_on {
        disks.insert(on.clone(), (machine.state_disk_bytes(), Source::Blank));
    }
    disks
}

fn map_bridges(
    state: &State,
    machine: &mut Machine,
    bridges: &BTreeMap<String, String>,
) -> Result<()> {
    let used = Vec::from_iter(machine.cards.iter().map(|card| card.bridge.clone()));
    if let Some(unused) = bridges.keys().find(|old| !used.contains(old)) {
        let what = format!("the VM in the backup has no NIC on bridge {unused}");
        return Err(Problem::new(Code::InvalidRequest, what).next(format!(
            "correct --bridge; the VM's bridges are [{}]",
            used.join(", ")
        )));
    }
    let capacities = state
        .nodes
        .values()
        .filter_map(|node| node.capacity.as_ref());
    let known = BTreeSet::from_iter(capacities.flat_map(|capacity| &capacity.bridges));
    for card in &mut machine.cards {
        let new = bridges.get(&card.bridge).unwrap_or(&card.bridge).clone();
        if !known.contains(&new) {
            return Err(problem!(Refused, "no node has bridge {new}").next(format!(
                "create the bridge, or choose another with `--bridge {}=BRIDGE`",
                card.bridge
            )));
        }
        card.bridge = new;
    }
    Ok(())
}

fn is_identity_used(state: &State, machine: &Machine) -> bool {
    let conflicts = |other: &Machine| {
        other.identity.eq_ignore_ascii_case(&machine.identity)
            || other
                .cards
                .iter()
                .any(|card| machine.cards.iter().any(|own| own.address == card.address))
    };
    state.roles.values().any(|standing| {
        standing.role.machine().is_some_and(conflicts)
            || standing.wanted().machine().is_some_and(conflicts)
    })
}

/// The role without references to nodes and roles that this cluster lacks. Resources other than the VM and its disks
/// are left out: a backup from elsewhere must not run programs on the nodes.
pub(super) fn adapt(state: &State, stored: &Definition, notes: &mut Vec<String>) -> RoleText {
    let mut role = RoleText {
        resources: stored.resources(),
        ..stored.role.clone()
    };
    drop_missing_needs(&mut role.resources);
    for (name, resource) in &stored.role.resources {
        if !matches!(resource.kind, Kind::Disk { .. } | Kind::Machine { .. }) {
            notes.push(format!("resource {name} of the role is not restored"));
        }
    }
    let is_foreign = |name: &mut String| state.nodes.values().all(|node| node.name != *name);
    let nodes = role
        .possible
        .extract_if(.., is_foreign)
        .chain(role.preferred.extract_if(.., is_foreign));
    let roles = role
        .after
        .extract_if(.., |name| !state.roles.contains_key(name));
    let unknown = Vec::from_iter(BTreeSet::from_iter(nodes.chain(roles))).join(", ");
    if !unknown.is_empty() {
        notes.push(format!(
            "its placement rules no longer name {unknown}, which this cluster does not have"
        ));
    }
    role.delay = role.delay.filter(|_| !role.after.is_empty());
    role
}
