//! The health checks of the storage.

use api::health::HealthCheck;
use api::health::HealthStatus::{Critical, Warning};
use api::storage::{StorageHost, StorageView};
use cluster::storage::{Layout, Stage, Storage};

use crate::limits;
use crate::report::{Reports, facts};

const STATUS: &str = "check `sanctum storage status`";

/// The failing checks.
#[must_use]
pub fn checks(storage: &Storage, reports: &Reports) -> Vec<HealthCheck> {
    let (view, pool) = (crate::view::view(storage, reports), &storage.layout.pool);
    let mut checks = Vec::from_iter(view.error.iter().map(|error| {
        HealthCheck::new(
            Warning,
            "replicas-change",
            pool,
            format!("a change of storage {pool} cannot continue"),
        )
        .cause(error)
        .remedy("fix the cause; the site keeps trying")
    }));
    if storage.layout.stage != Stage::Active {
        return checks;
    }
    checks.extend(copies(pool, &view));
    checks.extend(view.hosts.iter().flat_map(of_host));
    let monitors = view
        .hosts
        .iter()
        .filter(|host| host.monitor.as_ref().is_some_and(|state| state != "down"))
        .count();
    checks.extend((monitors < limits::MONITORS).then(|| {
        HealthCheck::new(
            Warning,
            "replicas-monitors",
            pool,
            format!("storage {pool} has only {monitors} of 3 monitors"),
        )
        .cause("a server or the witness is down or was removed; another failure stops all I/O")
        .remedy("start or replace that host")
    }));
    checks.extend(exposed_keys(&storage.layout));
    checks.extend(single_paths(&storage.layout, reports));
    let runs = |host: &&_| {
        reports.is_empty()
            || reports
                .values()
                .any(|it| it.hears_monitor(host) || it.hears(host, 0))
    };
    let running = storage.layout.members().filter(runs);
    for host in running.filter(|host| !reports.contains_key(&host.id)) {
        let check = HealthCheck::new(
            Warning,
            "replicas-agent",
            &host.name,
            format!("{} does not report on its storage", host.name),
        );
        checks.push(
            check
                .cause("without its host agent and its service, the storage may not fail over")
                .remedy("check `systemctl status 'sanctum-*'` on that host"),
        );
    }
    for (name, is_error, message) in facts(reports).into_iter().flat_map(|it| &it.problems) {
        let check = HealthCheck::new(
            if *is_error { Critical } else { Warning },
            "replicas-ceph",
            name,
            format!("Ceph reports: {message}"),
        );
        checks.push(
            check
                .cause(format!("Ceph's health check {name} fails"))
                .remedy("on a server, run `ceph -c /var/lib/sanctum/ceph/ceph.conf health detail`"),
        );
    }
    checks
}

fn single_paths(layout: &Layout, reports: &Reports) -> Vec<HealthCheck> {
    let gateways = || layout.members().filter(|host| host.gateway);
    let check = |host: &cluster::storage::Host| {
        let others = Vec::from_iter(gateways().filter(|other| other.id != host.id));
        let roles = Vec::from_iter(
            crate::view::stranded(reports, &others)
                .into_iter()
                .map(|(role, _)| role.as_str()),
        );
        (!roles.is_empty()).then(|| {
            HealthCheck::new(
                Warning,
                "replicas-paths",
                &host.name,
                format!(
                    "only {} serves the disks of {}",
                    host.name,
                    roles.join(", ")
                ),
            )
            .cause("they started before the other servers were added")
            .remedy("move them with `sanctum vm migrate` or `sanctum cluster role move`, or restart them")
        })
    };
    gateways().filter_map(check).collect()
}

fn exposed_keys(layout: &Layout) -> Option<HealthCheck> {
    let pool = &layout.pool;
    (layout.keys_exposed
        || layout
            .members()
            .any(|host| host.key_generation < layout.key_generation))
    .then(|| {
        HealthCheck::new(
            Warning,
            "replicas-keys",
            pool,
            format!("a removed host still has valid keys of storage {pool}"),
        )
        .cause("once the storage is healthy, the keys are replaced and each disk restarts")
        .remedy("keep that host off the site's networks, and follow `sanctum storage status`")
    })
}

fn copies(pool: &str, view: &StorageView) -> Option<HealthCheck> {
    let (severity, name, state, remedy) = match (view.state.as_str(), view.copies) {
        ("unavailable", _) => (
            Critical,
            "replicas-unavailable",
            "is unavailable",
            "start the missing hosts; only if they are gone for good, use `sanctum storage recover`",
        ),
        (_, None) => (
            Warning,
            "replicas-unknown",
            "has an unknown state",
            "check `systemctl status 'sanctum-*'` on the servers",
        ),
        (_, Some(..2)) => (Critical, "replicas-missing", "has no redundancy", STATUS),
        (_, Some(copies)) if copies < view.wanted_copies => {
            (Warning, "replicas-missing", "lacks copies", STATUS)
        }
        _ => return None,
    };
    Some(
        HealthCheck::new(severity, name, pool, format!("storage {pool} {state}"))
            .cause(&view.summary)
            .remedy(remedy),
    )
}

fn of_host(host: &StorageHost) -> Vec<HealthCheck> {
    let (name, state) = (&host.name, host.state.as_str());
    let behind = host
        .behind_since
        .filter(|_| state != "leaving")
        .map(|since| {
            let (cause, remedy) = match state {
                "excluded" => (
                    "its disks do not respond on the storage network",
                    "check the server and its storage link, and reboot no other host",
                ),
                "catching-up" => ("it is catching up", "wait, and reboot no other server"),
                _ => (
                    "it lacks some of its copies",
                    "check its disks with `sanctum storage disk list`, and reboot no other server",
                ),
            };
            HealthCheck::new(
                Warning,
                "replicas-host",
                name,
                format!("{name} has been behind since {since:.0}"),
            )
            .cause(cause)
            .remedy(remedy)
        });
    let failed = host.disks.iter().filter(|disk| disk.state == "missing" || disk.state == "down" && state != "excluded").map(|disk| {
        HealthCheck::new(Warning, "replicas-disk", &disk.id, format!("disk {} ({}) of {name} is {}", disk.id, disk.serial, disk.state))
            .cause("the disk has failed or was pulled, or its OSD does not run")
            .remedy(format!("see /var/log/ceph/sanctum-{0}.log there; replace it with `sanctum storage disk replace {0} {name}:NEW_DISK`", disk.id))
    });
    behind.into_iter().chain(failed).collect()
}
