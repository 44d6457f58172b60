//! `sanctum cluster show` and `sanctum cluster set`: the settings of the whole cluster.

use std::net::SocketAddr;

use api::cluster::{ClusterChange, ClusterView, DnsName, Reached, Sensitivity};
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
    /// Seconds that a guest may take to freeze its file systems for a snapshot or backup, from 1 to 600 (initially 120)
    #[arg(long, value_name = "SECONDS")]
    freeze_timeout: Option<u32>,
    /// Register the first cluster address in DNS under this fully qualified name; "" stops the registration
    #[arg(long, value_name = "NAME")]
    dns_name: Option<String>,
    /// DNS server that accepts the dynamic updates, as ADDRESS or ADDRESS:PORT
    #[arg(long, value_name = "ADDRESS", value_parser = |text: &str| user_text::address::socket(text, 53))]
    dns_server: Option<SocketAddr>,
    /// TSIG key or keytab from `sanctum cluster key set`; "" sends unsigned updates
    #[arg(long, value_name = "KEY")]
    dns_key: Option<String>,
}

impl Set {
    /// The DNS registration to set. Omitted options keep their current values.
    async fn dns(&self, context: &Context) -> Result<Option<DnsName>, Failure> {
        let has_name = self.dns_name.as_ref().is_some_and(|name| !name.is_empty());
        if !has_name && self.dns_server.is_none() && self.dns_key.is_none() {
            return Ok(None);
        }
        let current = context.client.cluster().await?.dns;
        let current = current.as_ref();
        let name = self
            .dns_name
            .clone()
            .or_else(|| Some(current?.name.clone()));
        let server = self.dns_server.or_else(|| Some(current?.server));
        let key = self.dns_key.clone().or_else(|| current?.key.clone());
        let (name, server) = name
            .filter(|name| !name.is_empty())
            .zip(server)
            .ok_or_else(|| {
                Failure::usage(
                    "DNS registration needs a name and a server",
                    "give both --dns-name and --dns-server",
                )
            })?;
        let key = key.filter(|key| !key.is_empty());
        Ok(Some(DnsName { name, server, key }))
    }

    /// Sends all changes in one request, which the cluster applies atomically.
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let addresses = self.addresses.iter().flatten().map(ToString::to_string);
        let change = ClusterChange {
            dns: self.dns(context).await?,
            remove_dns: self.dns_name.as_deref() == Some(""),
            name: self.name,
            addresses: (!self.addresses.is_empty()).then(|| addresses.collect()),
            sensitivity: self.heartbeat_timeout.map(Sensitivity::from),
            disk_timeout: self.disk_timeout,
            freeze_timeout: self.freeze_timeout,
        };
        let view = context.client.change_cluster(&change).await?;
        let mut text = format!(
            "cluster settings changed\n\n{}",
            output::block(fields(&view))
        );
        if change.disk_timeout.is_some() {
            text.push_str("\nthe disk timeout applies to each role from its next start or move");
        }
        if change.dns.is_some() {
            text.push_str(
                "\nthe name is registered in the background; check it with `sanctum cluster show`",
            );
        }
        if change.remove_dns {
            text.push_str("\nthe record stays on the DNS server until you delete it there");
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
        "dns": view.dns,
        "dns_status": view.dns.as_ref().map(|_| dns_status(&view)),
        "sensitivity": view.sensitivity,
        "disk_timeout": view.disk_timeout,
        "freeze_timeout": view.freeze_timeout,
        "feature_level": view.feature_level,
    });
    let mut fields = fields(&view);
    fields.extend(view.dns.as_ref().map(|_| ("DNS status", dns_status(&view))));
    let initiators = view.nodes.iter().filter_map(|node| node.initiator.clone());
    fields.extend(initiators.map(|name| ("initiator name", name)));
    context.output.one(&settings, fields)
}

/// The state of the resource that registers the cluster's DNS name.
fn dns_status(view: &ClusterView) -> String {
    let core = view.roles.iter().find(|role| role.name == "cluster");
    let resource = core.and_then(|core| {
        core.resources
            .iter()
            .find(|one| one.name == DnsName::RESOURCE)
    });
    match resource.and_then(|resource| resource.reached.as_ref()) {
        Some(Reached::Running) => "registered".to_owned(),
        Some(Reached::Failed { why, .. }) => format!("failed: {why}"),
        _ => "pending".to_owned(),
    }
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
    fields.extend(
        view.freeze_timeout
            .map(|seconds| ("freeze timeout", format!("{seconds} s"))),
    );
    fields.push(("feature level", view.feature_level.to_string()));
    if let Some(dns) = &view.dns {
        fields.extend([
            ("DNS name", dns.name.clone()),
            ("DNS server", dns.server.to_string()),
            ("DNS key", dns.key.as_deref().unwrap_or("none").to_owned()),
        ]);
    }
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
