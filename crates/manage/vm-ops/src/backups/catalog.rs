//! Finds the repositories of the cluster's pools, and the backups in them.

use std::collections::{BTreeMap, BTreeSet};

use api::vm_backups::{PoolRepository, VmBackup};
use api::{Code, Problem, Result, problem};
use changes::limits::CLOCK_JUMP_SECONDS;
use futures_util::future::join_all;
use jiff::Timestamp;
use peer_api::backups::{Backups, PoolHost, task_ref};
use tasks::Running;

use super::limits::ID_DIGITS_MIN;
use crate::goal::Goal;
use crate::{Node, San, look};

pub(crate) fn host(repository: &PoolRepository) -> PoolHost {
    PoolHost {
        pool: repository.pool.clone(),
        san: repository.san.clone(),
    }
}

/// The repositories that match. A SAN that is down is an error only if no other has one: a restore must work without it.
pub(crate) async fn repositories(
    node: &Node,
    pool: Option<&str>,
    name: Option<&str>,
) -> Result<Vec<PoolRepository>> {
    Ok(search(node, pool, name).await?.0)
}

/// Like [`repositories`], and also describes what could not be searched.
pub(crate) async fn search(
    node: &Node,
    pool: Option<&str>,
    name: Option<&str>,
) -> Result<(Vec<PoolRepository>, Vec<String>)> {
    let mut pools = look(node, |state| state.pools.clone());
    pools.retain(|own, _| pool.is_none_or(|pool| pool == own));
    let searches = pools.iter().map(|(pool, known)| async {
        let hosts = known.sans.iter().map(|san| PoolHost {
            pool: pool.clone(),
            san: san.clone(),
        });
        merge(join_all(hosts.map(|host| ask(node, host))).await, name)
    });
    let (mut found, mut skipped, mut failure) = (Vec::new(), Vec::new(), None);
    for (pool, result) in pools.keys().zip(join_all(searches).await) {
        match result {
            Ok((repositories, unconnected)) => {
                found.extend(repositories);
                skipped.extend(unconnected.iter().map(|name| {
                    format!("repository {name} of pool {pool} (it is not connected to the SAN)")
                }));
            }
            Err(problem) => {
                skipped.push(format!(
                    "the repositories of pool {pool} ({})",
                    problem.what
                ));
                failure.get_or_insert(problem);
            }
        }
    }
    match failure {
        Some(problem) if found.is_empty() => Err(problem),
        _ if found.is_empty() && name.is_some() => Err(not_granted(pool, name)),
        _ => Ok((found, skipped)),
    }
}

/// What one host of a pool says about the pool's repositories.
struct Offer {
    host: PoolHost,
    usable: Vec<String>,
    /// All of them, and whether each is connected.
    granted: Vec<(String, bool)>,
}

async fn ask(node: &Node, host: PoolHost) -> Result<Offer> {
    let san = San::at(node, host.clone());
    let usable = san.repositories().await?;
    let granted = match san.granted_repositories().await {
        // Release 30bc503b cannot decode this request, and counts every connected repository as usable.
        Err(problem) if problem.code == Code::InvalidRequest => Vec::new(),
        answer => answer?,
    };
    Ok(Offer {
        host,
        usable,
        granted,
    })
}

/// The matching repositories of one pool, and those that no host has connected. Fails if none matches and a host failed.
fn merge(
    answers: Vec<Result<Offer>>,
    wanted: Option<&str>,
) -> Result<(Vec<PoolRepository>, BTreeSet<String>)> {
    let offers = Vec::from_iter(answers.iter().flatten());
    let matches = |name: &String| wanted.is_none_or(|wanted| wanted == name);
    let place = |offer: &Offer, name: &String| PoolRepository {
        name: name.clone(),
        pool: offer.host.pool.clone(),
        san: offer.host.san.clone(),
    };
    let (mut found, mut unconnected) = (Vec::new(), BTreeSet::new());
    for offer in &offers {
        let names = offer.usable.iter().filter(|name| matches(name));
        found.extend(names.map(|name| place(offer, name)));
    }
    for offer in &offers {
        for (name, is_connected) in offer.granted.iter().filter(|(name, _)| matches(name)) {
            if !is_connected {
                unconnected.insert(name.clone());
            } else if found.iter().all(|it| it.name != *name) {
                // No gateway has mounted it. It may hold the newest backup, so it must fail the caller's listing.
                found.push(place(offer, name));
            }
        }
    }
    unconnected.retain(|name| found.iter().all(|it| it.name != *name));
    match answers.into_iter().find_map(Result::err) {
        Some(problem) if found.is_empty() => Err(problem),
        _ => Ok((found, unconnected)),
    }
}

pub(crate) fn not_granted(pool: Option<&str>, name: Option<&str>) -> Problem {
    let to = pool.map_or_else(
        || "a pool of this cluster".to_owned(),
        |pool| format!("pool {pool}"),
    );
    let what = match name {
        Some(name) => format!("repository {name} is not granted to {to}"),
        None => format!("no backup repository is granted to {to}"),
    };
    Problem::new(Code::NotFound, what)
        .next("in a site, run `sanctum site add-repository`; otherwise, on the SAN, create one with `sanctum backup repository create`, and run `sanctum pool set POOL --repository NAME`")
}

/// A backup with the pools that reach it.
pub(crate) type Located = (VmBackup, Vec<PoolRepository>);

/// The backups, oldest first.
pub(crate) async fn list(node: &Node, repositories: &[PoolRepository]) -> Result<Vec<Located>> {
    let mut all = BTreeMap::new();
    let names = look(node, names_by_uuid);
    // Pools differ in the backups that they may read.
    for one in repositories {
        for mut backup in San::at(node, host(one)).backups(one.name.clone()).await? {
            backup.renamed_to = names
                .get(&backup.uuid)
                .filter(|name| **name != backup.vm && backup.cluster == node.cluster())
                .cloned();
            let key = (backup.created, backup.id.clone(), backup.repository.clone());
            let (_, pools) = all
                .entry(key)
                .or_insert((backup, Vec::<PoolRepository>::new()));
            if pools.first().is_none_or(|first| first.san == one.san) {
                pools.push(one.clone());
            }
        }
    }
    Ok(all.into_values().collect())
}

/// The present name of each VM.
pub(crate) fn names_by_uuid(state: &cluster::State) -> BTreeMap<String, String> {
    let vms = state
        .roles
        .iter()
        .filter_map(|(name, it)| Some((it.role.machine()?.identity.clone(), name.clone())));
    vms.collect()
}

pub(crate) fn has_id(backup: &VmBackup, id: &str) -> bool {
    id.len() >= ID_DIGITS_MIN && backup.id.starts_with(&id.to_ascii_lowercase())
}

/// The backup with this ID, or the newest backup of the VM with this name.
pub(crate) fn find<T>(mut all: Vec<(VmBackup, T)>, wanted: &str) -> Result<(VmBackup, T)> {
    let by_id = all.iter().any(|(backup, _)| has_id(backup, wanted));

    all.retain(|(backup, _)| {
        if by_id {
            has_id(backup, wanted)
        } else {
            backup.is_of(wanted)
        }
    });
    let (newest, place) = all.pop().ok_or_else(|| {
        problem!(NotFound, "no VM backup matches {wanted}").next(format!(
            "see `sanctum vm backup list`, or make one with `sanctum vm backup run`; an ID needs at least {ID_DIGITS_MIN} digits. For the backups of another cluster, run \
             `sanctum pool set POOL --other-clusters true` on the SAN"
        ))
    })?;
    let why = if by_id && all.iter().any(|(other, _)| other.id != newest.id) {
        format!("several backup IDs start with {wanted}")
    } else if all
        .iter()
        .any(|(other, _)| (&other.uuid, &other.cluster) != (&newest.uuid, &newest.cluster))
    {
        format!("several VMs named {wanted} have backups")
    } else if !by_id
        && !all.is_empty()
        && newest.created.as_second() > Timestamp::now().as_second() + CLOCK_JUMP_SECONDS
    {
        format!("a backup of {wanted} is dated in the future, so the newest one is unknown")
    } else {
        return Ok((newest, place));
    };
    let backups = all.iter().map(|it| &it.0).chain([&newest]);
    let by_vm = BTreeMap::from_iter(backups.map(|it| ((&it.cluster, &it.uuid), it)));
    let choices = by_vm.values().map(|it| {
        format!(
            "the VM with UUID {} has backup {} from {:.0}",
            it.uuid,
            it.short_id(),
            it.created
        )
    });
    Err(choices
        .fold(Problem::new(Code::InvalidRequest, why), Problem::detail)
        .next("give a backup ID from `sanctum vm backup list`"))
}

pub(crate) async fn delete(
    node: &Node,
    repository: String,
    id: &str,
    running: &Running,
) -> Result<VmBackup> {
    let mut all = all(node, Some(&repository)).await?;
    all.retain(|(backup, _)| has_id(backup, id));
    let (backup, places) = find(all, id)?;
    let goal = Goal::NoBackup(repository.clone(), backup.id.clone());
    running.set_goal(&goal).await;
    let san = San::at(node, host(&places[0]));
    let task = san.delete_backup(repository, backup.id.clone()).await?;
    let goal = Goal::SanTask(host(&places[0]), task_ref(&task));
    running.set_goal(&goal).await;
    san.wait(Ok(task), running).await?;
    Ok(backup)
}

/// The backups in all repositories, or in the named one.
pub(crate) async fn all(node: &Node, repository: Option<&str>) -> Result<Vec<Located>> {
    list(node, &repositories(node, None, repository).await?).await
}
