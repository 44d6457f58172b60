//! `sanctum cluster show` and `sanctum cluster set`: the settings of the whole cluster.

use api::cluster::{ClusterChange, ClusterView, Sensitivity};
use clap::Args;

use super::{Given, Pace, address_or_empty};
use crate::cli::Context;
use crate::commands::listed;
use crate::failure::Failure;
use crate::output;

/// The settings to change.
#[derive(Args, Debug, Default)]
#[group(required = true, multiple = true)]
pub(crate) struct Set {
    /// New cluster name
    #[arg(long)]
    pub(super) name: Option<String>,
    /// Floating address of the cluster, such as 10.0.0.100/24; repeatable; replaces all addresses, and "" removes them
    #[arg(long = "address", value_name = "ADDRESS/PREFIX", value_parser = address_or_empty)]
    pub(super) addresses: Vec<Given>,
    /// Time without a heartbeat after which a node is declared down; the other failover timers scale with it
    #[arg(long, alias = "sensitivity", value_enum, value_name = "PRESET")]
    pub(super) heartbeat_timeout: Option<Pace>,
    /// Seconds that I/O on cluster disks waits when no node can reach the SAN, from 10 to 86400 (initially 900)
    #[arg(long, value_name = "SECONDS")]
    pub(super) disk_timeout: Option<u32>,
}

impl Set {
    /// Sends all changes in one request, which the cluster applies atomically.
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let addresses = self.addresses.iter().flatten().map(ToString::to_string);
        let change = ClusterChange {
            name: self.name,
            addresses: (!self.addresses.is_empty()).then(|| addresses.collect()),
            sensitivity: self.heartbeat_timeout.map(Sensitivity::from),
            disk_timeout: self.disk_timeout,
        };
        let view = context.client.change_cluster(&change).await?;
        let mut text = format!(
            "cluster settings changed\n\n{}",
            output::block(fields(&view))
        );
        if change.disk_timeout.is_some() {
            text.push_str("\nthe disk timeout applies to each role from its next start or move");
        }
        context.output.done(&view, text.trim_end())
    }
}

pub(super) async fn show(context: &Context) -> Result<(), Failure> {
    let view = context.client.cluster().await?;
    let settings = serde_json::json!({
        "name": view.name,
        "id": view.id,
        "addresses": view.addresses,
        "sensitivity": view.sensitivity,
        "disk_timeout": view.disk_timeout,
        "feature_level": view.feature_level,
    });
    context.output.one(&settings, fields(&view))
}

fn fields(view: &ClusterView) -> Vec<(&'static str, String)> {
    let disk_timeout = view.disk_timeout.map(|seconds| format!("{seconds} s"));
    let mut fields = vec![
        ("name", view.name.clone()),
        ("ID", view.id.clone()),
        ("addresses", listed(&view.addresses, "none")),
        heartbeat_timeout(view.sensitivity),
    ];
    fields.extend(disk_timeout.map(|text| ("disk timeout", text)));
    fields.push(("feature level", view.feature_level.to_string()));
    fields
}

/// The heartbeat timeout as a labeled field.
pub(super) fn heartbeat_timeout(sensitivity: Sensitivity) -> (&'static str, String) {
    let text = match sensitivity {
        Sensitivity::Fast => "fast (1 s)",
        Sensitivity::Normal => "normal (3 s)",
        Sensitivity::Wide => "relaxed (8 s)",
    };
    ("heartbeat timeout", text.to_owned())
}
