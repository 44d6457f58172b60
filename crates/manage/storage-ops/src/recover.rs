//! Continues without hosts that will never return. Nothing else ever gives up data, and this never runs by itself.

use api::storage::StorageRecovery;
use api::task::{Task, TaskKind};
use api::{Code, Problem, Result, problem};
use changes::By;
use cluster::model::{Kind, Wish};
use cluster::storage::{Host, Scheme, Stage, Storage};
use cluster::{Command, State};
use storage_rules::report::{Reports, facts};
use storage_rules::request::{Keys, Step};
use tasks::Running;
use tokio::time::sleep;

use crate::site::{Site, new_key};
use crate::{StorageOps, goal, limits, requests};

const AFTER_FORCED_QUORUM: &str = "no data was given up, but the cluster's quorum was forced. As soon as another server runs, use \
    `sanctum cluster forget` on it, and add it again with `sanctum site prepare` and `sanctum site add`; it keeps its disks. See \"Recover from lost hosts\" in the manual";

/// Checks the request, and starts the recovery. After an interruption, the administrator repeats it.
#[boxed::future]
pub async fn recover(ops: StorageOps, by: By, request: StorageRecovery) -> Result<Task> {
    let site = ops.site()?;
    let Ok(storage) = site.storage() else {
        // The cluster was restored from a backup that is older than its storage.
        site.adopt(site.node.name()).await?;
        let layout = site.storage()?.layout;
        let goal = goal::Goal::StorageLayout {
            added: Vec::new(),
            removed: Vec::new(),
            scheme: layout.scheme,
        };
        return goal::start(
            &ops,
            &by,
            TaskKind::Change,
            "adopt",
            &layout.pool,
            Box::new(|running| goal.follow(site.ops, running)),
        );
    };
    requests::check_confirmation(&storage.layout, &request.confirm)?;
    // A host or disk may return during this wait, so every check follows it.
    if storage_rules::view::view(&storage, &ops.reports()).state == "unknown" {
        ops.await_statistics(limits::STATISTICS_TIME).await;
    }
    let storage = site.storage()?;
    let (disks, hosts): (Vec<_>, Vec<_>) = request
        .lost
        .into_iter()
        .partition(|name| user_text::trim(name).to_lowercase().starts_with("osd."));
    let disks = lost_disks(&site, &storage, &disks)?;
    let lost = lost_hosts(&site, &storage, &hosts)?;
    if lost.is_empty() && disks.is_empty() {
        return Err(problem!(
            InvalidRequest,
            "no lost host or disk of the storage was named"
        )
        .next("give `--lost` for each; `sanctum storage status` lists the hosts"));
    }
    let view = storage_rules::view::view(&storage, &ops.reports());
    if view.state != "unavailable"
        && (!disks.is_empty() || storage.layout.members().any(|host| lost.contains(&host.id)))
    {
        return Err(problem!(
            Refused,
            "the storage is not known to need a recovery: {}",
            view.summary
        )
        .next("use `sanctum storage disk replace` for a failed disk, and `sanctum site remove HOST --force` for a dead host"));
    }
    if view.copies == Some(0) {
        site.look(check_roles_stopped)?;
    }
    let own = ops.clone();
    goal::start(
        &ops,
        &by,
        TaskKind::Change,
        "recover",
        &storage.layout.pool,
        Box::new(|running| run(own, lost, disks, running)),
    )
}

fn host_responds(reports: &Reports, host: &Host) -> bool {
    reports.contains_key(&host.id)
        || reports
            .values()
            .any(|it| it.hears(host, 0) || it.hears_monitor(host))
}

fn disk_responds(reports: &Reports, number: u32) -> bool {
    reports
        .values()
        .any(|it| it.disks.get(&number).is_some_and(|probe| probe.answers))
}

/// The IDs of the named hosts, which must be exactly those that do not respond.
fn lost_hosts(site: &Site, storage: &Storage, names: &[String]) -> Result<Vec<u32>> {
    let (layout, reports) = (&storage.layout, site.ops.reports());
    let is_called =
        |host: &Host, name: &String| host.name.eq_ignore_ascii_case(user_text::trim(name));
    if !layout.servers().any(|host| {
        host.name == site.node.name()
            && reports
                .get(&host.id)
                .is_some_and(|it| !it.monitors.is_empty())
    }) {
        return Err(
            problem!(Refused, "this host is not a working server of the storage")
                .next("run the command on the surviving server"),
        );
    }
    // A lost host without disks leaves the layout at once.
    let is_known = |name: &String| {
        layout.hosts.iter().any(|host| is_called(host, name))
            || cluster_ops::site::services_of(&site.node, name).is_ok()
    };
    if let Some(name) = names.iter().find(|name| !is_known(name)) {
        return Err(problem!(InvalidRequest, "the storage has no host {name:?}")
            .next("name the lost hosts as `sanctum storage status` lists them"));
    }
    let is_named = |host: &&Host| names.iter().any(|name| is_called(host, name));
    if let Some(own) = layout.member(site.node.name()).filter(is_named) {
        return Err(problem!(InvalidRequest, "{} is this server", own.name)
            .next("name only the lost hosts"));
    }
    for host in layout.members() {
        match (is_named(&host), host_responds(&reports, host)) {
            (true, true) => {
                return Err(problem!(Refused, "{} still responds", host.name)
                    .next("keep it running, and check `sanctum storage status`; switch it off only if it cannot be repaired"));
            }
            (false, false) => {
                return Err(problem!(
                    Refused,
                    "{} does not respond, and may have newer data",
                    host.name
                )
                .next("start it, or also name it with `--lost`"));
            }
            _ => {}
        }
    }
    Ok(layout
        .hosts
        .iter()
        .filter(is_named)
        .map(|host| host.id)
        .collect())
}

/// The numbers of the named disks, which must be down.
fn lost_disks(site: &Site, storage: &Storage, names: &[String]) -> Result<Vec<u32>> {
    let reports = site.ops.reports();
    let find = |name: &String| {
        let number = storage_rules::layout::find_disks(&storage.layout, &reports, name)?[0];
        if reports.values().any(|it| it.repairing == Some(number)) {
            return Err(problem!(
                Busy,
                "{name} works; a recovery has stopped it to repair its data"
            )
            .next("repeat the command without it"));
        }
        (!disk_responds(&reports, number))
            .then_some(number)
            .ok_or_else(|| {
                problem!(Refused, "{name} still responds").next("check `sanctum storage disk list`")
            })
    };
    names.iter().map(find).collect()
}

/// A guest must not continue with memory that is newer than its disks, nor start before its disks have been checked.
fn check_roles_stopped(state: &State) -> Result<()> {
    let gateways = state.storage_gateways();
    let is_replicated = |kind: &Kind| matches!(kind, Kind::Disk { disk } if state.disks.get(disk).is_some_and(|disk| gateways.iter().any(|san| disk.is_on(san))));
    let running = state.roles.iter().filter(|(_, it)| {
        (it.at.is_some() || it.role.wish == Wish::Online)
            && it.role.resources.values().any(|it| is_replicated(&it.kind))
    });
    match Vec::from_iter(running.map(|(name, _)| name.as_str())).join(", ").as_str() {
        "" => Ok(()),
        names => Err(problem!(InUse, "the disks may go back in time, but these roles are not stopped: {names}")
            .next("stop each with `sanctum vm stop --force` or `sanctum cluster role stop`, disconnect other initiators, then repeat the command; if blocked I/O keeps a role from stopping, reboot its node")),
    }
}

/// Stops the recovery if a host or disk has returned since the request.
#[boxed::future]
async fn check_still_lost(site: &Site, hosts: &[u32], disks: &[u32]) -> Result<()> {
    // Reports expire while the node restarts, and a missing report would look like silence.
    let fresh = site.report(site.node.name()).await;
    let fresh = fresh.map_err(|problem| {
        problem.next("check `systemctl status sanctum-host`, then repeat the command")
    })?;
    let (layout, mut reports) = (site.storage()?.layout, site.ops.reports());
    reports.extend(layout.member(site.node.name()).map(|own| (own.id, fresh)));
    let host = layout
        .members()
        .find(|host| hosts.contains(&host.id) && host_responds(&reports, host));
    match host {
        Some(host) => Err(returned(&host.name)),
        None => check_disks_silent(&reports, disks),
    }
}

fn check_disks_silent(reports: &Reports, disks: &[u32]) -> Result<()> {
    let disk = disks.iter().find(|number| disk_responds(reports, **number));
    disk.map_or(Ok(()), |number| Err(returned(&format!("osd.{number}"))))
}

fn returned(name: &str) -> Problem {
    problem!(
        Refused,
        "the recovery has stopped, because {name} responds again"
    )
    .next(
        format!("check `sanctum storage status`; if {name} keeps failing, disconnect it and repeat the command")
    )
}

/// Forces the cluster's quorum on this node.
#[boxed::future]
async fn force_quorum(ops: &StorageOps) -> Result<()> {
    let (name, mut progress) = (
        ops.site()?.look(|state| state.settings.name.clone()),
        cluster_ops::Progress::new(|_| ()),
    );
    cluster_ops::lifecycle::force_quorum(ops.san.cluster(), &name, &mut progress)
        .await
        .map_err(host_ops::cluster_problem)
}

/// Records the start of a step, unless the task is canceled.
fn begin(running: &Running, step: &str) -> Result<()> {
    if running.is_cancelled() {
        return Err(
            problem!(Cancelled, "the recovery was canceled").next("check `sanctum storage status`")
        );
    }
    running.step(step);
    Ok(())
}

/// Returns the command that gives up the lost hosts, and this server if it must then force Ceph's quorum.
#[boxed::future]
async fn prepare(
    ops: &StorageOps,
    lost: &[u32],
    disks: &[u32],
    is_alone: bool,
    running: &Running,
) -> Result<(Command, Option<Host>)> {
    let site = ops.site()?;
    site.sync().await?;
    check_still_lost(&site, lost, disks).await?;
    begin(running, "give up the lost hosts and disks")?;
    let mut storage = site.storage()?;
    let mut layout = storage.layout.clone();
    layout
        .hosts
        .iter_mut()
        .filter(|host| lost.contains(&host.id))
        .for_each(Host::lose);
    if layout.scheme == Scheme::Three && layout.servers().count() == 1 {
        layout.scheme = Scheme::Two;
    }
    let must_force = is_alone
        && layout
            .hosts
            .iter()
            .any(|host| host.monitor == Some(Stage::Leaving));
    if must_force {
        storage.keys = site.seal(&Keys {
            monitor: new_key()?,
            ..site.keys(&storage)?
        })?;
    }
    let own = layout
        .member(site.node.name())
        .filter(|own| !must_force || own.monitor == Some(Stage::Active))
        .cloned();
    let own = own.ok_or_else(|| {
        problem!(Refused, "this server has no monitor")
            .next("run the command on a server that has one")
    })?;
    Ok((
        Site::replacement(&storage, layout),
        must_force.then_some(own),
    ))
}

#[boxed::future]
async fn run(ops: StorageOps, lost: Vec<u32>, disks: Vec<u32>, running: Running) -> Result<()> {
    let is_alone = ops.site()?.storage()?.layout.members().all(|host| {
        lost.contains(&host.id)
            || host.monitor.is_none()
            || ops.site().is_ok_and(|it| it.node.name() == host.name)
    });
    running.step("check the cluster's quorum");
    let lacks_quorum = is_alone && ops.site()?.sync().await.is_err();
    if lacks_quorum {
        check_still_lost(&ops.site()?, &lost, &disks).await?;
        begin(&running, "force the cluster's quorum")?;
        force_quorum(&ops).await?;
    }
    let prepared = prepare(&ops, &lost, &disks, is_alone, &running).await;
    let (command, forcing) = prepared.map_err(|problem| match lacks_quorum {
        true => problem.next(AFTER_FORCED_QUORUM),
        false => problem,
    })?;
    let site = ops.site()?;
    // This cannot be undone: a lost host is never contacted or admitted again.
    site.commit(command).await?;
    if let Some(own) = forcing {
        running.step("force Ceph's quorum");
        let mut result = Ok(None);
        // The leader's own steps may change the layout, or occupy the agent.
        for _ in 0..limits::COMMIT_ATTEMPTS {
            result = site.apply(&site.storage()?, &own, Step::ForceMonitor).await;
            if result.is_ok() {
                break;
            }
        }
        result?;
    }
    let mut gave_up = false;
    let resumed = resume(&site, &disks, &running, &mut gave_up).await;
    resumed.map_err(|mut problem| {
        problem.details.extend(gave_up.then(|| {
            "Data may already be lost. After the recovery, restore the VMs from backups.".to_owned()
        }));
        problem
    })?;
    running.conclude(&conclusion(gave_up));
    Ok(())
}

fn conclusion(gave_up: bool) -> String {
    let state = match gave_up {
        true => {
            "Data was lost: a disk can be old, or a mixture of old and new blocks. Restore the VMs from backups"
        }
        false => {
            "Ceph found no data missing. Restore the VMs from backups only if the lost hosts kept running while this server was down or cut off"
        }
    };
    format!(
        "the storage serves I/O again. {state}. Then replace the lost disks and hosts: `sanctum cluster witness remove` for a witness, \
         `sanctum site remove HOST --force`, `sanctum site add`, and `sanctum storage disk add`. Erase a lost host before you connect it again"
    )
}

/// Waits until Ceph serves all data. If that needs the `named` disks or the lost hosts, gives their data up and sets `gave_up`.
#[boxed::future]
async fn resume(site: &Site, named: &[u32], running: &Running, gave_up: &mut bool) -> Result<()> {
    const STEP: &str = "wait until Ceph serves all data";
    let layout = site.storage()?.layout;
    let of_hosts = layout.disks().filter(|(host, _)| host.lost);
    let lost = Vec::from_iter(of_hosts.map(|(_, disk)| &disk.number).chain(named).copied());
    let (mut advanced, mut reason) = (tasks::now(), "Ceph has no statistics".to_owned());
    let mut steps = std::collections::BTreeSet::new();
    while advanced.elapsed() < limits::IDLE_TIME {
        begin(running, STEP)?;
        sleep(limits::POLL).await;
        let (storage, reports) = (site.storage()?, site.ops.reports());
        if reports.values().any(|it| it.repairing.is_some()) {
            advanced = tasks::now();
            continue;
        }
        check_disks_silent(&reports, named)?;
        let facts = facts(&reports).filter(|it| !lost.iter().any(|number| it.up.contains(number)));
        let Some((facts, data)) = facts.and_then(|it| Some((it, it.data.as_ref()?))) else {
            continue;
        };
        // An interrupted recovery may have given up the data.
        *gave_up |= lost.iter().any(|number| facts.given_up.contains(number));
        if !data.unavailable {
            return Ok(());
        }
        let disks = Vec::from_iter(
            storage
                .layout
                .members()
                .flat_map(Host::data_disks)
                .map(|disk| disk.number),
        );
        if let Some(number) = disks
            .iter()
            .find(|it| !lost.contains(it) && !facts.up.contains(it))
        {
            reason = format!(
                "osd.{number} is down and may have the data; repair it, or also name it with `--lost`"
            );
        } else if data.copies(&|_| true) > 0 {
            "too few copies exist; add disks".clone_into(&mut reason);
            if !data.receivers.is_empty() && !data.stalled {
                advanced = tasks::now();
            }
        } else {
            site.look(check_roles_stopped)?;
            "some data has no usable copy".clone_into(&mut reason);
            for host in Vec::from_iter(storage.layout.servers()) {
                // The next request cannot be undone.
                begin(running, STEP)?;
                *gave_up = true;
                match site.apply(&storage, host, Step::GiveUp(lost.clone())).await {
                    Ok(step) => {
                        if steps.insert(step) {
                            advanced = tasks::now();
                        }
                    }
                    Err(problem) if problem.code == Code::Cancelled => {
                        return Err(problem!(Refused, "{}", problem.what)
                            .next("check the disk, then repeat the command"));
                    }
                    Err(problem) => reason = problem.what,
                }
            }
        }
    }
    Err(
        problem!(TimedOut, "the recovery has not finished: {reason}")
            .next("check `sanctum storage status`, then repeat the command"),
    )
}
