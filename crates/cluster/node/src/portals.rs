//! Keeps the cluster's record of its SANs current: their addresses, portals and gateways.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use cluster::model::{Disk, Helper};
use cluster::{Command, State};
use futures_util::future::{join_all, select_ok};
use tokio::time::{Instant, sleep};

use crate::links::Place;
use crate::node::{Inner, Node};
use crate::route;
use crate::wire::{SanAddresses, TargetPortals};
use crate::{gateways, limits};

/// Asks each SAN at intervals. Runs until it is dropped.
pub(crate) async fn follow(inner: Arc<Inner>) {
    let mut delay = limits::PORTALS_POLL;
    loop {
        sleep(std::mem::replace(&mut delay, limits::PORTALS_POLL)).await;
        let sets: BTreeSet<Vec<String>> = inner.look(|state| {
            state
                .disks
                .values()
                .map(|disk| disk.sans().to_vec())
                .chain(state.pools.values().map(|pool| pool.sans.clone()))
                .collect()
        });
        for sans in sets {
            // A new gateway reports its portals in the next round.
            if update(&inner, &sans).await.has_changed {
                delay = limits::PORTALS_AGAIN;
            }
        }
    }
}

impl Node {
    /// Adds the other gateways of a new disk and their portals. Returns a message for each gateway that stays unused.
    #[boxed::future]
    pub async fn find_gateways(&self, disk: &str) -> Vec<String> {
        let deadline = Instant::now() + limits::GATEWAYS_WAIT;
        loop {
            let sans = self
                .inner
                .look(|state| Some(state.disks.get(disk)?.sans().to_vec()));
            let round = match sans {
                Some(sans) => Some(update(&self.inner, &sans).await),
                // This replica has not applied the disk yet.
                None => None,
            };
            if round.as_ref().is_some_and(|round| round.is_complete) || Instant::now() >= deadline {
                return round.map(|round| round.unused).unwrap_or_default();
            }
            sleep(limits::GATEWAY_RETRY).await;
        }
    }

    /// The first of several gateways that answers and reaches Ceph.
    #[boxed::future]
    pub async fn working_gateway(&self, names: &[String]) -> Option<String> {
        let mut calls = Vec::new();
        for helper in self.inner.look(|state| helpers(state, names)) {
            calls.push(Box::pin(async move {
                let answer = ask(&self.inner, &helper, &[]).await;
                answer
                    .filter(|answer| !answer.gateways.is_empty())
                    .map(|_| helper.name)
                    .ok_or(())
            }));
        }
        calls.first()?;
        Some(select_ok(calls).await.ok()?.0)
    }
}

/// The result of one update.
struct Round {
    /// Nothing changed, and no gateway is missing.
    is_complete: bool,
    /// A change was committed.
    has_changed: bool,
    /// Why gateways are not used.
    unused: Vec<String>,
}

fn helpers(state: &State, names: &[String]) -> Vec<Helper> {
    names
        .iter()
        .filter_map(|name| state.helpers.get(name).cloned())
        .collect()
}

async fn ask(inner: &Inner, san: &Helper, known: &[TargetPortals]) -> Option<SanAddresses> {
    let place = Place::of(&san.host, &san.addresses)?;
    inner
        .member
        .links()
        .call(
            &place,
            route::PORTALS,
            &known.to_vec(),
            limits::SAN_QUERY_TIME,
        )
        .await
        .ok()
}

/// Updates the disks that `sans` serve. A SAN that does not answer, or is of an earlier release, changes nothing.
async fn update(inner: &Inner, sans: &[String]) -> Round {
    let (changes, mut hosts, mut disks) = inner.look(|state| {
        let disks = state.disks.iter().filter(|(_, disk)| disk.sans() == sans);
        let disks: BTreeMap<_, _> = disks
            .map(|(name, disk)| (name.clone(), disk.clone()))
            .collect();
        (state.changes, helpers(state, sans), disks)
    });
    let known = Vec::from_iter(disks.values().map(|disk| TargetPortals {
        target: disk.target.clone(),
        portals: disk.portals.clone(),
    }));
    let answers = join_all(hosts.iter().map(|host| ask(inner, host, &known))).await;
    for (index, disk) in disks.values_mut().enumerate() {
        let lists = answers
            .iter()
            .map(|answer| answer.as_ref()?.portals.get(index));
        disk.portals = merge(&disk.portals, &Vec::from_iter(lists));
    }
    let mut round = Round {
        is_complete: true,
        has_changed: false,
        unused: Vec::new(),
    };
    let groups = answers
        .iter()
        .flatten()
        .filter(|answer| !answer.shared.is_empty());
    let mut members = Vec::new();
    if let Some(group) = groups.max_by_key(|answer| answer.gateways.len()) {
        let shared = Vec::from_iter(
            disks
                .values_mut()
                .filter(|disk| group.shared.contains(&disk.target)),
        );
        let lun = shared
            .first()
            .map(|disk| disk.identity.clone())
            .unwrap_or_default();
        (members, round.unused) = gateways::resolve(inner, &lun, &hosts, &group.gateways).await;
        let all_serve = answers
            .iter()
            .flatten()
            .all(|answer| answer.shared == group.shared);
        round.is_complete = all_serve && round.unused.is_empty() && !group.gateways.is_empty();
        for disk in shared {
            set_gateways(disk, &members);
        }
    }
    // A host's own answer is more recent than its entry in the list of gateways.
    for (host, answer) in hosts.iter_mut().zip(answers) {
        if let Some(answer) = answer.filter(|answer| !answer.listen.is_empty()) {
            host.addresses = answer.listen;
            members.retain(|member| member.name != host.name);
        }
    }
    let hosts = hosts
        .into_iter()
        .chain(members)
        .map(|host| (host.name.clone(), host))
        .collect();
    let commands = inner.look(|state| differences(state, hosts, disks));
    if !commands.is_empty() {
        round.is_complete = false;
        round.has_changed = commit(inner, changes, commands).await;
    }
    round
}

/// Whether `commands` were committed. The condition on `changes` keeps a removed disk from being added again.
async fn commit(inner: &Inner, changes: u64, commands: Vec<Command>) -> bool {
    let command = Box::new(Command::Each { commands });
    let result = inner.member.ask(Command::Given { changes, command }).await;
    result
        .inspect_err(|error| tracing::debug!(%error, "cannot update the portals of cluster disks"))
        .is_ok()
}

fn set_gateways(disk: &mut Disk, members: &[Helper]) {
    let names = Vec::from_iter(members.iter().map(|host| host.name.clone()));
    if !disk.gate.as_ref().is_some_and(|gate| names.contains(gate)) {
        disk.gate = names.first().cloned();
    }
    disk.gateways = if names.len() > 1 { names } else { Vec::new() };
}

/// The commands that store `hosts` and `disks`, and remove the hosts that no longer serve a disk.
fn differences(
    state: &State,
    hosts: BTreeMap<String, Helper>,
    disks: BTreeMap<String, Disk>,
) -> Vec<Command> {
    let (mut commands, mut removals) = (Vec::new(), Vec::new());
    for (name, helper) in hosts {
        let mut all = state
            .disks
            .iter()
            .map(|(name, old)| disks.get(name).unwrap_or(old));
        if helper.voter.is_none()
            && state.service(&name).is_none()
            && !keeps_pool(state, &disks, &name)
            && !all.any(|disk| disk.is_on(&name))
        {
            removals.push(Command::RemoveHelper { name });
        } else if state.helpers.get(&name) != Some(&helper) {
            commands.push(Command::SetHelper { helper });
        }
    }
    let changed = disks
        .into_iter()
        .filter(|(name, disk)| state.disks.get(name) != Some(disk));
    commands.extend(changed.map(|(name, disk)| Command::AddDisk { name, disk }));
    commands.extend(removals);
    commands.truncate(cluster::limits::EACH_MAX);
    commands
}

/// Whether a pool stays on `san`. The pools of `disks` follow their disks' gateways.
fn keeps_pool(state: &State, disks: &BTreeMap<String, Disk>, san: &String) -> bool {
    state.pools.iter().any(|(name, pool)| {
        let mut volumes = disks.values().filter_map(|disk| disk.volume.as_ref());
        pool.sans.contains(san) && !volumes.any(|volume| volume.pool == *name)
    })
}

/// A disk's portals, from one list for each SAN. The lists alternate, because only the first portals get a path.
/// Nothing is removed or reordered while a list is missing.
fn merge(known: &[SocketAddr], lists: &[Option<&Vec<SocketAddr>>]) -> Vec<SocketAddr> {
    let is_complete = !lists.is_empty()
        && lists
            .iter()
            .all(|list| list.is_some_and(|list| !list.is_empty()));
    let mut portals = if is_complete {
        Vec::new()
    } else {
        known.to_vec()
    };
    for rank in 0..limits::PORTALS_MAX {
        for portal in lists.iter().flatten().filter_map(|list| list.get(rank)) {
            if !portals.contains(portal) && portals.len() < limits::PORTALS_MAX {
                portals.push(*portal);
            }
        }
    }
    portals
}
