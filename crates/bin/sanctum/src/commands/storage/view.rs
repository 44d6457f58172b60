//! Prints the replicated storage.

use api::storage::{StorageCandidates, StorageHost, StoragePlan};
use user_text::size::show;

use crate::cli::Context;
use crate::commands::duration;
use crate::failure::Failure;
use crate::output;

fn size(bytes: Option<u64>) -> String {
    bytes.map_or_else(|| "unknown".to_owned(), show)
}

fn host_row(host: &StorageHost) -> Vec<String> {
    let behind = host.behind_since.map(|since| {
        duration(
            jiff::Timestamp::now()
                .duration_since(since)
                .as_secs()
                .max(0)
                .cast_unsigned(),
        )
    });
    let up = host.disks.iter().filter(|disk| disk.state == "up").count();
    vec![
        host.name.clone(),
        host.state.clone(),
        behind.unwrap_or_default(),
        if host.disks.is_empty() {
            String::new()
        } else if host.disks.iter().any(|disk| disk.state == "unknown") {
            "unknown".to_owned()
        } else {
            format!("{up} of {} up", host.disks.len())
        },
        host.monitor.clone().unwrap_or_default(),
        host.needed_because
            .as_ref()
            .map_or_else(|| "yes".to_owned(), |why| format!("no: {why}")),
    ]
}

pub(super) async fn status(context: &Context) -> Result<(), Failure> {
    let view = context.client.storage().await?;
    let Some(pool) = &view.pool else {
        return context.output.done(
            &view,
            &format!("{}; create it with `sanctum storage create`", view.summary),
        );
    };
    let copies = view.copies.map_or_else(
        || "unknown".to_owned(),
        |copies| format!("{copies} of {}", view.wanted_copies),
    );
    let mut fields = vec![
        ("pool", pool.clone()),
        ("state", format!("{}: {}", view.state, view.summary)),
        ("copies", copies),
        (
            "space",
            format!(
                "{} used, {} free, {} usable",
                size(view.used),
                size(view.free),
                show(view.usable)
            ),
        ),
        ("network", view.network.clone()),
    ];
    fields.extend(
        view.to_copy
            .filter(|bytes| *bytes > 0)
            .map(|bytes| ("to copy", format!("up to {}", show(bytes)))),
    );
    fields.extend(view.step.clone().map(|step| ("step", step)));
    fields.extend(view.error.clone().map(|error| ("error", error)));
    let hosts = output::table(
        &[
            "host",
            "state",
            "behind for",
            "disks",
            "monitor",
            "may reboot",
        ],
        view.hosts.iter().map(host_row).collect(),
    );
    context
        .output
        .show(&view, &format!("{}\n{hosts}", output::block(fields)))
}

fn unused_table(hosts: &[StorageCandidates]) -> String {
    let rows = hosts.iter().flat_map(|it| {
        it.disks.iter().map(|disk| {
            vec![
                it.host.clone(),
                disk.name.clone(),
                disk.serial.clone(),
                show(disk.size),
                disk.model.clone(),
                disk.contents.clone().unwrap_or_else(|| "empty".to_owned()),
            ]
        })
    });
    output::table(
        &["host", "disk", "serial", "size", "model", "contents"],
        rows.collect(),
    )
}

pub(super) async fn disks(context: &Context) -> Result<(), Failure> {
    let (hosts, unused) = (
        context.client.storage().await?.hosts,
        context.client.storage_candidates().await?,
    );
    for error in unused.iter().filter_map(|it| it.error.as_ref()) {
        eprintln!(
            "warning: cannot list the unused disks of {}",
            output::plain(error)
        );
    }
    let rows = hosts.iter().flat_map(|host| {
        host.disks.iter().map(|disk| {
            vec![
                disk.id.clone(),
                host.name.clone(),
                disk.device.clone().unwrap_or_default(),
                disk.serial.clone(),
                show(disk.size),
                size(disk.used),
                disk.state.clone(),
            ]
        })
    });
    let used = output::table(
        &["id", "host", "disk", "serial", "size", "used", "state"],
        rows.collect(),
    );
    let used = if hosts.is_empty() {
        String::new()
    } else {
        used + "\n"
    };
    context.output.show(
        &serde_json::json!({"hosts": hosts, "unused": unused}),
        &format!("{used}Unused disks:\n{}", unused_table(&unused)),
    )
}

/// What the user confirms.
pub(super) fn plan(plan: &StoragePlan) -> String {
    let mut lines = Vec::from_iter((!plan.add.is_empty()).then(|| {
        format!(
            "These disks will be erased and added:\n\n{}",
            unused_table(&plan.add)
        )
    }));
    lines.extend(plan.remove.iter().map(|disk| {
        format!(
            "{} will be removed once its data is on other disks.",
            output::plain(disk)
        )
    }));
    lines.push(format!(
        "Pool {} will keep {} copies over {}, with {} of usable space.",
        plan.pool,
        plan.copies,
        plan.network,
        show(plan.usable)
    ));
    lines.extend(
        plan.warnings
            .iter()
            .map(|warning| format!("Warning: {warning}")),
    );
    lines.join("\n")
}
