//! Prometheus metrics. All values are read at scrape time; nothing is counted only for metrics.

mod branch;
mod checks;
mod gateways;
mod pools;
mod protection;

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::sync::Arc;

use api::Problem;
use api::cluster::ClusterView;
use api::pools::PoolView;
use api::view::LunPlace;
use changes::Admin;
use health::Snapshot;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::text::encode;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;
use san_config::info::{DeviceInfo, DeviceState, PortalInfo, SessionInfo};
use services::san::config::lun_places;

/// The metrics of this host as OpenMetrics text. `cluster` is `None` on a host that is not a cluster member.
pub fn render(
    admin: &Admin,
    cluster: Option<ClusterView>,
    health: Option<Arc<Snapshot>>,
    pools: Vec<PoolView>,
) -> Result<String, Problem> {
    let mut registry = Registry::with_prefix("sanctum");
    registry.register_collector(Box::new(Metrics::of(admin, cluster, health, pools)?));
    let mut text = String::new();
    encode(&mut text, &registry).map_err(|error| tasks::internal(&error))?;
    Ok(text)
}

/// Converts OpenMetrics text into Prometheus' text format 0.0.4, which declares a counter under the name of its samples.
#[must_use]
pub fn to_prometheus(open_metrics: &str) -> String {
    let counters: HashSet<&str> = open_metrics
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE ")?.strip_suffix(" counter"))
        .collect();
    let convert = |line: &str| match line.splitn(4, ' ').collect::<Vec<_>>()[..] {
        ["#", "EOF"] => String::new(),
        ["#", kind, name, rest] if counters.contains(name) => {
            format!("# {kind} {name}_total {rest}\n")
        }
        _ => format!("{line}\n"),
    };
    open_metrics.lines().map(convert).collect()
}

/// A snapshot of the service.
#[derive(Debug)]
struct Metrics {
    uptime: u64,
    generation: u64,
    devices: Vec<(Labels, DeviceInfo)>,
    sessions: Vec<SessionInfo>,
    portals: Vec<PortalInfo>,
    gateways: Option<san_config::GroupInfo>,
    cluster: Option<ClusterView>,
    health: Option<Arc<Snapshot>>,
    pools: Vec<PoolView>,
    branch: Option<api::branch::Status>,
}

type Labels = Vec<(&'static str, String)>;

/// A row of a table: what it is about, and how much.
type Row = (Labels, f64);

impl Metrics {
    fn of(
        admin: &Admin,
        cluster: Option<ClusterView>,
        health: Option<Arc<Snapshot>>,
        pools: Vec<PoolView>,
    ) -> Result<Self, Problem> {
        let current = admin.current()?;
        let service = admin.san();
        let devices = service.devices().into_iter();
        let places = lun_places(&current.document);
        Ok(Self {
            uptime: service.status().uptime_seconds,
            generation: current.generation.number,
            devices: devices
                .map(|device| (place(&places, &device.name), device))
                .collect(),
            sessions: service.sessions(),
            portals: service.portals(),
            gateways: service.gateways(),
            cluster,
            health,
            pools,
            branch: admin
                .branch_cache()
                .ok()
                .map(|branched| branched.service().status()),
        })
    }

    fn of_devices(&self, value: impl Fn(&DeviceInfo) -> u64) -> Vec<Row> {
        let row = |(labels, device): &(Labels, DeviceInfo)| (labels.clone(), number(value(device)));
        self.devices.iter().map(row).collect()
    }

    fn of_directions(&self, value: impl Fn(&DeviceInfo) -> (u64, u64)) -> Vec<Row> {
        let rows = |(labels, device): &(Labels, DeviceInfo)| {
            let (read, written) = value(device);
            [("read", read), ("write", written)].map(|(direction, count)| {
                let mut labels = labels.clone();
                labels.push(("direction", direction.to_owned()));
                (labels, number(count))
            })
        };
        self.devices.iter().flat_map(rows).collect()
    }

    fn of_sessions(&self, value: impl Fn(&SessionInfo) -> u64) -> Vec<Row> {
        let row = |session: &SessionInfo| {
            let labels = vec![
                ("initiator", session.initiator.clone()),
                ("target", session.target.clone()),
                ("portal", session.portal.clone()),
                ("tsih", session.tsih.to_string()),
            ];
            (labels, number(value(session)))
        };
        self.sessions.iter().map(row).collect()
    }

    fn of_portals(&self, value: impl Fn(&PortalInfo) -> u64) -> Vec<Row> {
        let row = |portal: &PortalInfo| {
            let labels = vec![("portal", portal.name.clone())];
            (labels, number(value(portal)))
        };
        self.portals.iter().map(row).collect()
    }

    fn san(&self, to: &mut Writer<'_>) -> fmt::Result {
        let io = |device: &DeviceInfo| (device.counters.reads, device.counters.writes);
        let bytes =
            |device: &DeviceInfo| (device.counters.bytes_read, device.counters.bytes_written);
        to.counter(
            "device_operations",
            "Read and write operations on the device",
            &self.of_directions(io),
        )?;
        to.counter(
            "device_bytes",
            "Bytes read from and written to the device",
            &self.of_directions(bytes),
        )?;
        let errors = self.of_devices(|device| device.counters.errors);
        to.counter(
            "device_errors",
            "Operations that failed with a disk error",
            &errors,
        )?;
        let ready = self.of_devices(|device| u64::from(device.state == DeviceState::Ready));
        to.gauge("device_ready", "1 if the device is ready", &ready)?;
        let size = self.of_devices(|device| device.size);
        to.gauge("device_size_bytes", "Size of the device in bytes", &size)?;
        let running = self.of_devices(|device| u64::try_from(device.running).unwrap_or(u64::MAX));
        to.gauge(
            "device_commands_running",
            "Commands in progress on the device",
            &running,
        )?;
        self.page_cache(to)?;
        to.latencies(&self.devices)?;
        let commands = self.of_sessions(|session| session.commands);
        to.counter(
            "session_commands",
            "Commands received in the session",
            &commands,
        )?;
        let read = self.of_sessions(|session| session.bytes_read);
        to.counter("session_bytes_read", "Bytes read in the session", &read)?;
        let written = self.of_sessions(|session| session.bytes_written);
        to.counter(
            "session_bytes_written",
            "Bytes written in the session",
            &written,
        )?;
        let served = self.of_portals(|portal| portal.served);
        to.counter(
            "portal_connections_served",
            "Connections accepted by the portal",
            &served,
        )?;
        let listening = self.of_portals(|portal| u64::from(portal.listening));
        to.gauge(
            "portal_listening",
            "1 if the portal is listening",
            &listening,
        )?;
        let connections =
            self.of_portals(|portal| u64::try_from(portal.connections).unwrap_or(u64::MAX));
        to.gauge(
            "portal_connections",
            "Open connections of the portal",
            &connections,
        )
    }

    /// What waits in memory to be made stable, and what is found there.
    fn page_cache(&self, to: &mut Writer<'_>) -> fmt::Result {
        let dirty = self.of_devices(|device| device.dirty);
        let help = "Upper bound of the bytes in the write-back cache that are not yet flushed";
        to.gauge("device_dirty_bytes", help, &dirty)?;
        let limit = self.of_devices(|device| device.dirty_limit);
        let help = "Dirty bytes at which writes wait for the disk";
        to.gauge("device_dirty_limit_bytes", help, &limit)?;
        let reads = self.devices.iter().flat_map(|(labels, device)| {
            let counters = &device.counters;
            let found = [
                ("hit", counters.cache_hits),
                ("miss", counters.cache_misses),
            ];
            found.map(|(result, count)| {
                let mut labels = labels.clone();
                labels.push(("result", result.to_owned()));
                (labels, number(count))
            })
        });
        let help = "Page cache hits and misses of reads";
        to.counter("device_cache_reads", help, &reads.collect::<Vec<_>>())
    }

    fn of_cluster(cluster: &ClusterView, to: &mut Writer<'_>) -> fmt::Result {
        let truth = |is: bool| if is { 1.0 } else { 0.0 };
        let name = ("cluster", cluster.name.clone());
        to.gauge(
            "cluster_quorum",
            "1 if the cluster has quorum",
            &[(vec![name.clone()], truth(cluster.quorum))],
        )?;
        let nodes = cluster.nodes.iter().map(|node| {
            let labels = vec![name.clone(), ("node", node.name.clone())];
            (labels, truth(node.state == "up"))
        });
        to.gauge(
            "cluster_node_up",
            "1 if the node is up",
            &nodes.collect::<Vec<_>>(),
        )?;
        let roles = cluster.roles.iter().map(|role| {
            let node = role.node.clone().unwrap_or_default();
            let labels = vec![name.clone(), ("role", role.name.clone()), ("node", node)];
            (labels, truth(role.state == "online"))
        });
        to.gauge(
            "cluster_role_online",
            "1 if the role is online",
            &roles.collect::<Vec<_>>(),
        )?;
        let placements = cluster.roles.iter().map(|role| {
            let labels = vec![name.clone(), ("role", role.name.clone())];
            (labels, f64::from(role.epoch.unwrap_or_default()))
        });
        let help = "Epoch of the role, which increases each time the role is assigned to a node";
        to.gauge("cluster_role_epoch", help, &placements.collect::<Vec<_>>())
    }
}

impl Collector for Metrics {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut to = Writer(encoder);
        let version = vec![("version", env!("CARGO_PKG_VERSION").to_owned())];
        to.gauge(
            "build",
            "Always 1, labeled with the version of the service",
            &[(version, 1.0)],
        )?;
        to.gauge(
            "uptime_seconds",
            "Seconds since the service started",
            &[(Vec::new(), number(self.uptime))],
        )?;
        let generation = [(Vec::new(), number(self.generation))];
        to.gauge(
            "settings_generation",
            "Active revision of the settings",
            &generation,
        )?;
        self.san(&mut to)?;
        if let Some(group) = &self.gateways {
            gateways::write(group, &mut to)?;
        }
        pools::write(&self.pools, &mut to)?;
        if let Some(snapshot) = &self.health {
            checks::write(snapshot, &mut to)?;
            protection::write(&snapshot.protection, &mut to)?;
        }
        if let Some(status) = &self.branch {
            branch::write(status, &mut to)?;
        }
        match &self.cluster {
            Some(cluster) => Self::of_cluster(cluster, &mut to),
            None => Ok(()),
        }
    }
}

/// Writes tables.
struct Writer<'a>(DescriptorEncoder<'a>);

impl Writer<'_> {
    fn counter(&mut self, name: &str, help: &str, rows: &[Row]) -> fmt::Result {
        let mut table = self
            .0
            .encode_descriptor(name, help, None, MetricType::Counter)?;
        for (labels, value) in rows {
            table
                .encode_family(labels)?
                .encode_counter::<NoLabelSet, _, f64>(value, None)?;
        }
        Ok(())
    }

    fn gauge(&mut self, name: &str, help: &str, rows: &[Row]) -> fmt::Result {
        let mut table = self
            .0
            .encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (labels, value) in rows {
            table.encode_family(labels)?.encode_gauge(value)?;
        }
        Ok(())
    }

    /// Times of commands; the service counts them by powers of two.
    fn latencies(&mut self, devices: &[(Labels, DeviceInfo)]) -> fmt::Result {
        let help = "Command latency from arrival to response, in seconds";
        let name = "device_latency_seconds";
        let mut table = self
            .0
            .encode_descriptor(name, help, None, MetricType::Histogram)?;
        for (labels, device) in devices {
            let counters = &device.counters;
            let counted = counters.latency.into_iter().zip(0..);
            let bound = |place: u32| f64::from(1_u32 << place) / 1e6;
            let mut buckets: Vec<(f64, u64)> = counted
                .map(|(count, place)| (bound(place), count))
                .collect();
            if let Some((bound, _)) = buckets.last_mut() {
                *bound = f64::INFINITY;
            }
            let count = counters.latency.iter().sum();
            let sum = number(counters.micros) / 1e6;
            table
                .encode_family(labels)?
                .encode_histogram::<NoLabelSet>(sum, count, &buckets, None)?;
        }
        Ok(())
    }
}

/// A device, and where initiators see it.
fn place(places: &HashMap<&str, LunPlace>, device: &str) -> Labels {
    let mut labels = vec![("device", device.to_owned())];
    if let Some(LunPlace { target, number }) = places.get(device) {
        labels.push(("target", target.clone()));
        labels.push(("lun", number.to_string()));
    }
    labels
}

/// As Prometheus counts.
const fn number(count: u64) -> f64 {
    count as f64
}
