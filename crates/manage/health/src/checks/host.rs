//! Checks of one host's file systems, portals, attachments, branch cache and service.

use std::net::SocketAddr;

use api::health::HealthStatus::{Critical, Warning};
use api::health::{FileSystemSpace, HealthCheck, HealthStatus};
use attach_config::status::{State, Status};
use user_text::size::show;

use crate::capacity;
use crate::tracker::{Findings, Group};

pub(crate) fn file_system(space: &FileSystemSpace, findings: &mut Findings) {
    let name = &space.mount_point;
    if space.status != HealthStatus::Ok {
        let message = format!(
            "file system {name} is {}% full ({} free)",
            space.percent_used(),
            show(space.free)
        );
        let check = HealthCheck::new(space.status, "file-system-space", name, message)
            .cause("images or other files have grown; writes fail when no space is left")
            .remedy("free space or enlarge the file system; `sanctum capacity` shows the usage");
        findings.checks.push(check);
    }
    // Comparing only with the free space would add a second check to every file system that fills up.
    let usable = space.used.saturating_add(space.free);
    if space.provisioned > usable
        && let Some(message) = capacity::overcommitment(space)
    {
        let check = HealthCheck::new(Warning, "overcommitted", name, message)
            .cause(format!(
                "{} is provisioned on {}",
                show(space.provisioned),
                show(usable)
            ))
            .remedy("enlarge the file system, or move or delete images");
        findings.checks.push(check);
    }
}

pub(crate) fn hung(place: &str) -> HealthCheck {
    let message = format!("the file system at {place} does not respond");
    HealthCheck::new(Critical, "file-system-hung", place, message)
        .cause("its disk, controller or file server hangs")
        .remedy("check the system log for disk errors")
}

pub(crate) fn unreadable(place: &str, error: &str) -> HealthCheck {
    let message = format!("cannot measure the file system at {place}");
    HealthCheck::new(Warning, "file-system-error", place, message)
        .cause(error)
        .remedy("check the mount, its permissions and the system log")
}

pub(crate) fn portal(name: &str, address: SocketAddr, others_listen: bool) -> HealthCheck {
    let severity = if others_listen { Warning } else { Critical };
    let message = format!("portal {name} is not listening on {address}");
    HealthCheck::new(severity, "portal-down", name, message)
        .cause("the host does not have the address, or another program uses the port")
        .remedy("show the error with `sanctum event list --code portal-failed`, and fix it")
}

pub(crate) fn attachment(id: &str, status: &Status, findings: &mut Findings) {
    match status.state {
        State::Offline => {}
        State::Online => {
            for path in &status.paths {
                // A path that cannot reach its own portal logs in through the portal of another path.
                let mut others = status.paths.iter().filter(|other| other.home != path.home);
                let cause = if !path.ready {
                    path.trouble.as_ref().unwrap_or(&path.state).clone()
                } else if others
                    .any(|other| other.home == path.portal && other.portal == path.portal)
                {
                    format!(
                        "the path now shares portal {} with another path",
                        path.portal
                    )
                } else {
                    continue;
                };
                findings.checks.push(path_lost(path.home).cause(cause));
            }
        }
        State::Connecting | State::WaitingForPaths | State::Fenced | State::Failed => {
            let message = format!(
                "attached disk {id} is unavailable ({})",
                status.state.words()
            );
            let remedy = status.next_step.as_deref().filter(|step| !step.is_empty());
            let check = HealthCheck::new(Critical, "attachment-down", id, message)
                .cause(
                    status
                        .reason
                        .as_deref()
                        .unwrap_or("the target does not respond"),
                )
                .remedy(remedy.unwrap_or("check the target and the network"));
            findings.checks.push(check);
            let portals = status.paths.iter().map(|path| path.home.to_string());
            findings
                .unknown
                .extend(portals.map(|portal| Group::subject("path-lost", &portal)));
        }
    }
}

pub(crate) fn path_lost(portal: SocketAddr) -> HealthCheck {
    let message = format!("a storage path to portal {portal} is down");
    HealthCheck::new(Warning, "path-lost", &portal.to_string(), message)
        .remedy("check the cables, the switch and the portal on the SAN")
}

pub(crate) fn branch_cache(status: &api::branch::Status, findings: &mut Findings) {
    // The check of the file system reports a full disk.
    let full = status.full();
    for problem in status
        .problems
        .iter()
        .filter(|problem| Some(*problem) != full.as_ref())
    {
        // A changing count must not make a new check.
        let mut counts = status.restricted.iter();
        let counted = counts.find(|count| count.summary() == problem.what);
        let subject = counted.map_or(&problem.what, |count| &count.path);
        let check = HealthCheck::new(Warning, "branch-cache", subject, problem.what.clone());
        findings
            .checks
            .push(check.cause(&problem.cause).remedy(&problem.next_step));
    }
}

pub(crate) fn event_log(fault: String) -> HealthCheck {
    HealthCheck::new(
        Warning,
        "event-log",
        "events",
        "the event log cannot be written".to_owned(),
    )
    .cause(fault)
    .remedy("check the disk of the data directory")
}

pub(crate) fn node_inactive(host: &str, error: &cluster_ops::Error) -> HealthCheck {
    let message = format!("{host} cannot take part in a cluster");
    HealthCheck::new(Critical, "node-inactive", host, message)
        .cause(
            error
                .detail()
                .map_or_else(|| error.to_string(), str::to_owned),
        )
        .remedy(error.next_step())
}
