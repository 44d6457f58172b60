//! `sanctum status`.

use api::view::{ServiceRole, Status};

use crate::cli::Context;
use crate::commands::target::word;
use crate::commands::{count, duration, listed};
use crate::failure::Failure;
use crate::output::Format;
use crate::size;

type Fields = Vec<(&'static str, String)>;

/// Shows the service at a glance.
pub(crate) async fn run(context: &Context) -> Result<(), Failure> {
    let status = context.client.status().await?;
    let uptime = duration(status.uptime_seconds);
    let mut fields = vec![
        ("version", status.version.clone()),
        ("role", word(status.role)),
        ("uptime", format!("{uptime} (PID {})", status.pid)),
        ("data directory", status.data_dir.display().to_string()),
        ("settings", format!("revision {}", status.generation)),
    ];
    if context.output.format == Format::Table {
        // A service of the first release has no health checks.
        if let Ok(health) = context.client.health().await {
            let hint = match health.checks.len() {
                0 if !health.muted.is_empty() => {
                    format!(", {}", count(health.muted.len(), "muted problem"))
                }
                0 => String::new(),
                problems => format!(", {} (see `sanctum health`)", count(problems, "problem")),
            };
            fields.push(("health", format!("{}{hint}", health.status)));
        }
        let of_role = role_fields(context, status.role).await;
        fields.extend(of_role.unwrap_or_else(|failure| {
            vec![("details", format!("unavailable: {}", failure.problem.what))]
        }));
    }
    if status.role == ServiceRole::San
        || status.targets + status.devices.total + status.portals.total > 0
    {
        fields.extend(san_fields(&status));
    }
    if !status.attention.is_empty() {
        fields.push(("attention", status.attention.join("\n")));
    }
    context.output.one(&status, fields)
}

/// The rows of a host that is not a SAN.
async fn role_fields(context: &Context, role: ServiceRole) -> Result<Fields, Failure> {
    let client = &context.client;
    Ok(match role {
        ServiceRole::San => Vec::new(),
        ServiceRole::Node => {
            let cluster = client.host().await?.cluster;
            let cluster = cluster.map(|name| format!("{name} (see `sanctum cluster status`)"));
            vec![("cluster", cluster.unwrap_or_else(|| "none".to_owned()))]
        }
        ServiceRole::Witness => vec![(
            "witness for",
            listed(&client.host().await?.serves, "no cluster"),
        )],
        ServiceRole::Branch => {
            let branch = client.branch().await?;
            vec![
                (
                    "mode",
                    format!("{} (see `sanctum branch status`)", word(branch.mode)),
                ),
                ("cache", format!("{} used", size::show(branch.cache.bytes))),
            ]
        }
    })
}

fn san_fields(status: &Status) -> Fields {
    let (portals, devices) = (status.portals, status.devices);
    let mut engine = format!("{}, {}", status.driver, count(status.shards, "shard"));
    if let Some(reason) = &status.driver_reason {
        engine.push_str(&format!("\nio_uring is not used: {reason}"));
    }
    vec![
        (
            "portals",
            format!("{} of {} listening", portals.working, portals.total),
        ),
        (
            "targets",
            format!(
                "{}, {}",
                count(status.targets, "target"),
                count(status.luns, "LUN")
            ),
        ),
        (
            "devices",
            format!("{} of {} ready", devices.working, devices.total),
        ),
        ("sessions", status.sessions.to_string()),
        ("I/O engine", engine),
    ]
}
