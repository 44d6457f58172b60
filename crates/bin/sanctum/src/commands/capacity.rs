//! `sanctum capacity`, and the warning about overcommitted file systems.

use api::gateway::OwnerInfo;
use api::health::{DeviceSpace, FileSystemSpace};

use crate::cli::Context;
use crate::failure::Failure;
use crate::output::{self, Format};
use crate::size;

pub(crate) async fn run(context: &Context) -> Result<(), Failure> {
    let capacity = context.client.capacity().await?;
    let header = [
        "host",
        "file system",
        "size",
        "provisioned",
        "used",
        "free",
        "use%",
        "days until full",
        "snapshot space",
    ];
    let rows = capacity.file_systems.iter().map(file_system).collect();
    let mut text = output::table(&header, rows);
    if !capacity.devices.is_empty() {
        let header = [
            "device",
            "file system",
            "provisioned",
            "used",
            "free",
            "days until full",
            "snapshots",
            "snapshot space",
        ];
        // A host without Ceph answers with an error.
        let rbd = context.client.gateways().await.unwrap_or_default().luns;
        text.push('\n');
        text.push_str(&output::table(
            &header,
            capacity
                .devices
                .iter()
                .map(|space| device(space, &rbd))
                .collect(),
        ));
    }
    context.output.done(&capacity, text.trim_end())
}

/// Prints the service's warning on standard error. JSON output has it as a field instead.
pub(crate) fn warn(context: &Context, warning: Option<&str>) {
    if let (Some(warning), Format::Table) = (warning, context.output.format) {
        eprintln!("warning: {}", output::visible(warning));
    }
}

fn file_system(space: &FileSystemSpace) -> Vec<String> {
    let mut row = vec![space.host.clone(), space.mount_point.clone()];
    row.extend([space.size, space.provisioned, space.used, space.free].map(size::show));
    row.extend([
        format!("{}%", space.percent_used()),
        days(space.days_until_full),
        size::show(space.snapshot_bytes),
    ]);
    row
}

fn device(space: &DeviceSpace, rbd: &[OwnerInfo]) -> Vec<String> {
    let mut row = vec![
        space.name.clone(),
        space.mount_point.clone().unwrap_or_default(),
    ];
    row.extend([space.provisioned, space.used, space.free].map(size::show));
    if space.mount_point.is_none() && rbd.iter().any(|lun| lun.device == space.name) {
        // The RBD image has not been measured.
        row[3..].fill(String::new());
    }
    row.push(days(space.days_until_full));
    row.push(space.snapshots.to_string());
    row.push(space.snapshot_bytes.map(size::show).unwrap_or_default());
    row
}

fn days(days: Option<f64>) -> String {
    days.map(|days| format!("{days:.1}")).unwrap_or_default()
}
