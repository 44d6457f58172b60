//! Creates the storage, and adds, removes and replaces disks. Everything is checked before the first disk is touched.

use std::collections::BTreeMap;

use api::storage::{NewStorage, StorageCandidates, StorageChange, StoragePlan};
use api::task::{Task, TaskKind};
use api::{Result, problem};
use changes::By;
use cluster::State;
use cluster::storage::{Host, Layout, Stage, Storage};
use storage_rules::layout::{self, advance};
use storage_rules::limits::{CLOCK_SKEW_MAX, DISK_MEMORY, DISK_MEMORY_MIN};
use storage_rules::report::{Reports, facts};
use storage_rules::request::{Candidate, Request};
use tasks::Running;
use user_text::size::show;

use crate::goal::{self, Goal};
use crate::site::{Site, decode, new_keys, new_uuid};
use crate::{StorageOps, gateway, limits, networks};

const DEFAULT_NAME: &str = "replicated";

/// A disk that the request names, with the UUID that it has or gets.
struct Addition {
    host: String,
    found: Candidate,
    uuid: String,
    is_member: bool,
}

/// A request with its names resolved.
struct Draft {
    site: Site,
    /// The storage if the site has none yet.
    empty: Storage,
    add: Vec<Addition>,
    remove: Vec<u32>,
    copies: Option<usize>,
}

/// Checks a change, and describes its result.
#[boxed::future]
pub async fn plan(ops: StorageOps, request: StorageChange) -> Result<StoragePlan> {
    let (draft, new) = Draft::check(ops.site()?, request).await?;
    let added = draft.add.into_iter().filter(|it| !it.is_member);
    let removed = new
        .disks()
        .filter(|(_, disk)| draft.remove.contains(&disk.number));
    Ok(StoragePlan {
        pool: new.pool.clone(),
        network: new.network.to_string(),
        copies: new.scheme.copies(),
        usable: layout::usable(&new),
        add: added
            .map(|it| StorageCandidates {
                host: it.host,
                disks: vec![it.found.disk],
                error: None,
            })
            .collect(),
        remove: removed
            .map(|(host, disk)| format!("osd.{} ({}) of {}", disk.number, disk.serial, host.name))
            .collect(),
        warnings: layout::warnings(&new),
    })
}

/// Starts a change.
#[boxed::future]
pub async fn change(ops: StorageOps, by: By, request: StorageChange) -> Result<Task> {
    let (kind, verb) = if request.create.is_some() {
        (TaskKind::Create, "create")
    } else {
        (TaskKind::Change, "change")
    };
    let (draft, new) = Draft::check(ops.site()?, request).await?;
    let goal = Goal::StorageLayout {
        added: draft.add.iter().map(|it| it.uuid.clone()).collect(),
        removed: draft.remove.clone(),
        scheme: new.scheme,
    };
    goal::start(
        &ops,
        &by,
        kind,
        verb,
        &new.pool,
        Box::new(|running| {
            Box::pin(async move {
                running.set_goal(&goal).await;
                draft.commit(&running).await?;
                goal.follow(draft.site.ops, running).await
            })
        }),
    )
}

/// The disks of each node, from words of the form `HOST:DISK`.
fn by_host(state: &State, words: &[String]) -> Result<BTreeMap<String, Vec<String>>> {
    let mut hosts = BTreeMap::<_, Vec<_>>::new();
    for word in words {
        let parts = word
            .split_once(':')
            .map(|(host, disk)| (host, user_text::trim(disk)))
            .filter(|(_, disk)| !disk.is_empty());
        let (host, disk) = parts.ok_or_else(|| {
            problem!(InvalidRequest, "invalid disk {word:?}")
                .next("give the node and the disk, such as node1:/dev/sdb")
        })?;
        let id =
            cluster_ops::members::node_named(state, host).map_err(host_ops::cluster_problem)?;
        hosts
            .entry(state.node_name(id))
            .or_default()
            .push(disk.to_owned());
    }
    Ok(hosts)
}

/// A layout without hosts. For an existing storage, checks that the request only repeats its creation.
fn first_layout(state: &State, new: &NewStorage, servers: &[&str]) -> Result<Layout> {
    let pool = new
        .name
        .as_deref()
        .map_or(DEFAULT_NAME, user_text::trim)
        .to_owned();
    let (shared_network, network) = networks::choose(state, servers, new.network.as_deref())?;
    let disk_memory = new.disk_memory.unwrap_or(DISK_MEMORY);
    if disk_memory < DISK_MEMORY_MIN {
        return Err(problem!(
            InvalidRequest,
            "a disk needs at least {DISK_MEMORY_MIN} MiB of memory"
        )
        .next("raise `--disk-memory`"));
    }
    match state.storage.as_ref().map(|it| &it.layout) {
        Some(old) if (&old.pool, old.network, old.disk_memory) != (&pool, network, disk_memory) => {
            return Err(exists(old));
        }
        Some(_) => {}
        None if state.pools.contains_key(&pool) => {
            return Err(
                problem!(AlreadyExists, "pool {pool} already exists").next("choose another name")
            );
        }
        None => {
            let entry = cluster::pool::Pool {
                remote: pool.clone(),
                sans: Vec::new(),
            };
            state.check_new_pool(&pool, &entry).map_err(|refusal| {
                problem!(InvalidRequest, "{refusal}").next("choose another name")
            })?;
        }
    }
    Ok(Layout {
        fsid: new_uuid()?,
        pool,
        shared_network,
        network,
        disk_memory,
        ..Layout::default()
    })
}

fn exists(layout: &Layout) -> api::Problem {
    problem!(
        AlreadyExists,
        "the site already has the replicated storage {}",
        layout.pool
    )
    .next("extend it with `sanctum storage disk add`")
}

impl Draft {
    #[boxed::future]
    async fn check(site: Site, request: StorageChange) -> Result<(Self, Layout)> {
        if request.add.len().max(request.remove.len()) > limits::DISKS_MAX {
            return Err(problem!(
                InvalidRequest,
                "a request can name at most {} disks",
                limits::DISKS_MAX
            ));
        }
        site.sync().await?;
        let hosts = site.look(|state| by_host(state, &request.add))?;
        let empty = match &request.create {
            Some(new) => Storage {
                layout: site.look(|state| {
                    first_layout(
                        state,
                        new,
                        &Vec::from_iter(hosts.keys().map(String::as_str)),
                    )
                })?,
                keys: site.seal(&new_keys(None)?)?,
                ..Storage::default()
            },
            None => site.storage()?,
        };
        let mut draft = Self {
            site,
            empty,
            add: Vec::new(),
            remove: Vec::new(),
            copies: request.copies,
        };
        if draft.storage().layout.stage == Stage::Active {
            let ops = &draft.site.ops;
            ops.await_statistics(limits::STATISTICS_TIME).await;
        }
        let (old, reports) = (draft.storage().layout, draft.site.ops.reports());
        for word in &request.remove {
            draft
                .remove
                .extend(layout::find_disks(&old, &reports, word)?);
        }
        for (host, names) in hosts {
            for found in
                decode::<Vec<Candidate>>(draft.site.ask(&host, Request::Disks(names)).await?)?
            {
                let addition = draft.addition(&old, &reports, &host, found, request.wipe)?;
                draft.add.push(addition);
            }
        }
        let new = draft.edit(&old)?;
        if request.create.is_some()
            && old.revision > 0
            && (new.next_disk, new.scheme) != (old.next_disk, old.scheme)
        {
            return Err(exists(&old));
        }
        layout::check_space(&old, &new, &reports)?;
        for host in Vec::from_iter(new.members()) {
            draft.check_host(&new, host, old.member(&host.name)).await?;
        }
        Ok((draft, new))
    }

    fn storage(&self) -> Storage {
        self.site.storage().unwrap_or_else(|_| self.empty.clone())
    }

    fn addition(
        &self,
        old: &Layout,
        reports: &Reports,
        host: &str,
        found: Candidate,
        wipe: bool,
    ) -> Result<Addition> {
        let name = format!("disk {} of {host}", found.disk.name);
        if self
            .add
            .iter()
            .any(|it| it.host == host && it.found.disk.name == found.disk.name)
        {
            return Err(
                problem!(InvalidRequest, "{name} is named twice").next("name each disk once")
            );
        }
        if let Some((owner, disk)) = old
            .disks()
            .find(|(_, disk)| found.label.as_ref() == Some(&disk.uuid))
        {
            let is_leaving = disk.stage > Stage::Active || self.remove.contains(&disk.number);
            let is_up = facts(reports).is_some_and(|facts| facts.up.contains(&disk.number));
            let returns =
                disk.stage == Stage::Leaving && is_up && !self.remove.contains(&disk.number);
            if (!is_leaving || returns) && owner.name == host && !owner.lost {
                return Ok(Addition {
                    host: host.to_owned(),
                    uuid: disk.uuid.clone(),
                    found,
                    is_member: true,
                });
            }
            let is_spare = facts(reports).is_some_and(|facts| {
                !facts.up.contains(&disk.number)
                    && facts.data.as_ref().is_some_and(|data| {
                        !data.unavailable && data.copies(&|_| true) >= data.min_copies
                    })
            });
            if !is_leaving || !is_spare {
                return Err(problem!(
                    InUse,
                    "{name} is osd.{} of the storage, and its data may still be needed",
                    disk.number
                )
                .next("use another disk, or wait until it has been removed"));
            }
        }
        if let Some(contents) = found.disk.contents.as_ref().filter(|_| !wipe) {
            return Err(problem!(Refused, "{name} contains {contents}")
                .next("choose an empty disk, or add `--wipe` to destroy that data"));
        }
        Ok(Addition {
            host: host.to_owned(),
            uuid: new_uuid()?,
            found,
            is_member: false,
        })
    }

    fn edit(&self, old: &Layout) -> Result<Layout> {
        if old.stage > Stage::Active {
            return Err(problem!(Busy, "the storage is being destroyed")
                .next("check `sanctum storage status`"));
        }
        let mut new = old.clone();
        for disk in new
            .hosts
            .iter_mut()
            .filter(|host| !host.lost)
            .flat_map(|host| &mut host.disks)
        {
            if disk.stage == Stage::Leaving && self.add.iter().any(|it| it.uuid == disk.uuid) {
                disk.stage = Stage::Active;
            }
        }
        advance(&mut new, &self.remove, Stage::Leaving);
        self.site.look(|state| {
            for it in self
                .add
                .iter()
                .filter(|it| !it.is_member && old.disks().all(|(_, disk)| disk.uuid != it.uuid))
            {
                let [shared, storage] = [new.shared_network, new.network]
                    .map(|network| networks::address(state, &it.host, network));
                let index = layout::add_host(&mut new, &it.host, shared?.ip());
                if new.hosts[index].disks.is_empty() {
                    new.hosts[index].storage_address = storage?.ip();
                }
                layout::add_disk(&mut new, index, &it.found.disk, it.uuid.clone())?;
            }
            let witness = networks::witness(state, &new);
            let has_witness = witness
                .is_some_and(|(name, _)| new.member(name).is_none_or(|host| host.disks.is_empty()));
            layout::choose_scheme(old, &mut new, self.copies, has_witness)?;
            let mut away = state.storage_servers().filter(|(_, node, status)| {
                status.excluded && new.member(&node.name).is_some_and(Host::stays)
            });
            if let Some((_, node, _)) = away
                .next()
                .filter(|_| new.scheme != old.scheme && self.add.iter().all(|it| !it.is_member))
            {
                return Err(problem!(
                    Refused,
                    "cannot change the number of copies while {} is excluded",
                    node.name
                )
                .next("start it, or first remove it with `sanctum site remove HOST --force`"));
            }
            new.relaxed = state.settings.sensitivity == cluster::model::Sensitivity::Wide;
            layout::place_monitors(
                &mut new,
                witness.filter(|_| old.revision == 0 || !state.witness_lost),
            );
            Ok(new)
        })
    }

    /// Checks a host that joins or gets more disks.
    #[boxed::future]
    async fn check_host(&self, layout: &Layout, host: &Host, old: Option<&Host>) -> Result<()> {
        let (site, name) = (&self.site, &host.name);
        if old.is_some_and(|old| old.kept_disks().count() >= host.kept_disks().count()) {
            return Ok(());
        }
        if old.is_none() {
            site.ask(name, Request::Check(host.stays())).await?;
        }
        if host.stays() && old.is_none_or(|old| old.disks.is_empty()) {
            site.ask_gateway(name, gateway::Request::Check(layout.pool.clone()))
                .await?;
            let [own, other] = [site.node.name(), name]
                .map(|node| site.look(|state| networks::address(state, node, layout.network)));
            if own.is_ok() && !node::reach::reaches(&[other?]).await {
                return Err(problem!(
                    Refused,
                    "{} does not reach {name} in {}",
                    site.node.name(),
                    layout.network
                )
                .next("check the cable and the firewalls"));
            }
        }
        let before = node::clock();
        let report = site.report(name).await?;
        let skew = before
            .saturating_sub(report.clock)
            .max(report.clock.saturating_sub(node::clock()));
        if skew > CLOCK_SKEW_MAX {
            return Err(problem!(Refused, "the clocks of {name} and {} differ by {skew} ms, and Ceph allows {CLOCK_SKEW_MAX} ms", site.node.name()).next("synchronize all hosts, for example with `apt install chrony`"));
        }
        let vms: u64 = site.look(|state| {
            let here = state.roles.values().filter(|role| {
                role.at
                    .as_ref()
                    .is_some_and(|at| state.node_name(at.node) == *name)
            });
            here.filter_map(|it| it.role.machine())
                .map(|vm| u64::from(vm.memory))
                .sum()
        });
        if host.stays() && layout.memory(host) + vms + limits::SYSTEM_MEMORY > report.memory {
            let [has, ceph, rest] = [
                report.memory,
                layout.memory(host),
                vms + limits::SYSTEM_MEMORY,
            ]
            .map(|size| show(size << 20));
            return Err(problem!(Refused, "{name} has too little memory: {has}, but Ceph needs {ceph}, and the system and its VMs {rest}")
                .next("add memory, use fewer disks, move VMs away, or lower `--disk-memory` of a new storage"));
        }
        Ok(())
    }

    #[boxed::future]
    async fn commit(&self, running: &Running) -> Result<()> {
        for it in Vec::from_iter(self.add.iter().filter(|it| !it.is_member)) {
            if !running.step(&format!("label disk {} of {}", it.found.disk.name, it.host)) {
                return Err(problem!(Cancelled, "canceled; the storage is unchanged"));
            }
            self.site
                .ask(&it.host, Request::Claim(it.found.clone(), it.uuid.clone()))
                .await?;
        }
        let mut result = Ok(());
        for _ in 0..limits::COMMIT_ATTEMPTS {
            let storage = self.storage();
            result = self
                .site
                .commit(Site::replacement(&storage, self.edit(&storage.layout)?))
                .await;
            if result.is_ok() {
                break;
            }
            _ = self.site.sync().await;
        }
        result
    }
}
