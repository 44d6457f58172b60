//! `sanctum device list` and `sanctum device show`.

use api::config::{Backing, CacheMode, Device, Provisioning};
use api::view::{ClusterInfo, DeviceInfo, DeviceState, DeviceView};

use super::configured_size;
use crate::cli::Context;
use crate::commands::yes_no;
use crate::failure::Failure;
use crate::size;

fn kind(backing: &Backing) -> &'static str {
    match backing {
        Backing::Image {
            provisioning: Provisioning::Thin,
            ..
        } => "image (thin)",
        Backing::Image { .. } => "image (thick)",
        Backing::Block { .. } => "block",
        Backing::Ram { .. } => "ram",
        Backing::Iso { .. } => "iso",
        Backing::Rbd { .. } => "rbd",
    }
}

fn state(view: &DeviceView) -> String {
    match view.live.as_ref().map(|live| &live.state) {
        Some(DeviceState::Ready) => "ready".to_owned(),
        Some(DeviceState::NotReady { reason }) => format!("not ready: {reason}"),
        Some(DeviceState::Empty) => "empty: contents lost at restart".to_owned(),
        Some(DeviceState::Ejected) => "ejected".to_owned(),
        None => "unknown".to_owned(),
    }
}

pub(super) fn bytes(view: &DeviceView) -> String {
    let live = view
        .live
        .as_ref()
        .map(|live| live.size)
        .filter(|size| *size > 0);
    live.or_else(|| configured_size(&view.device.backing))
        .map(size::show)
        .unwrap_or_default()
}

pub(super) async fn list(context: &Context) -> Result<(), Failure> {
    let devices = context.client.devices().await?;
    let rows = devices
        .iter()
        .map(|view| {
            let lun = view
                .lun
                .as_ref()
                .map(|lun| format!("{} LUN {}", lun.target, lun.number));
            vec![
                view.device.name.clone(),
                kind(&view.device.backing).to_owned(),
                bytes(view),
                view.device.cache.to_string(),
                view.live.as_ref().map(hits).unwrap_or_default(),
                view.live.as_ref().map(dirty).unwrap_or_default(),
                lun.unwrap_or_default(),
                state(view),
            ]
        })
        .collect();
    context.output.list(
        &devices,
        &[
            "name",
            "type",
            "size",
            "cache",
            "hits",
            "dirty",
            "exposed as",
            "state",
        ],
        rows,
    )
}

pub(super) fn show(context: &Context, view: &DeviceView) -> Result<(), Failure> {
    let device = &view.device;
    let queue = if device.asynchronous {
        format!("{}", device.queue_depth)
    } else {
        "1 (synchronous)".to_owned()
    };
    let path = device.backing.path().map(|path| path.display().to_string());
    let storage = match &device.backing {
        Backing::Rbd { pool, image, .. } => ("image", format!("{pool}/{image}")),
        _ => ("path", path.unwrap_or_default()),
    };
    let mut fields = vec![
        ("name", device.name.clone()),
        ("type", kind(&device.backing).to_owned()),
        ("state", state(view)),
        storage,
        ("size", bytes(view)),
        ("cache", device.cache.to_string()),
        ("queue depth", queue),
        ("removable", yes_no(device.removable)),
        ("physical blocks", told(device.physical_blocks)),
        ("encrypted", key(device)),
        ("reservations by", device.reservations_by.to_string()),
    ];
    if device.spc3 {
        fields.push(("scsi version", "SPC-3".to_owned()));
    }
    if device.space_threshold > 0 {
        fields.push(("space threshold", size::show(device.space_threshold)));
    }
    if let Some(lun) = &view.lun {
        fields.push(("exposed as", format!("{} LUN {}", lun.target, lun.number)));
    }
    if let Some(live) = &view.live {
        fields.extend(live_fields(live));
        fields.extend(live.cluster.iter().flat_map(cluster_fields));
        if !live.notes.is_empty() {
            fields.push(("note", live.notes.join("\n")));
        }
    }
    context.output.one(view, fields)
}

/// How many of the reads came from the page cache.
fn hits(live: &DeviceInfo) -> String {
    let (hits, misses) = (live.counters.cache_hits, live.counters.cache_misses);
    match hits.saturating_add(misses) {
        0 => String::new(),
        all => format!("{} %", hits.saturating_mul(100) / all),
    }
}

/// What waits in memory to be made stable.
fn dirty(live: &DeviceInfo) -> String {
    if live.cache == CacheMode::WriteBack && live.dirty_limit > 0 {
        size::show(live.dirty)
    } else {
        String::new()
    }
}

fn key(device: &Device) -> String {
    match &device.encryption {
        Some(name) => format!("yes (key: secret {name})"),
        None => "no".to_owned(),
    }
}

fn told(physical_blocks: bool) -> String {
    let told = if physical_blocks {
        "reported"
    } else {
        "hidden"
    };
    told.to_owned()
}

fn live_fields(live: &DeviceInfo) -> Vec<(&'static str, String)> {
    let counters = &live.counters;
    let held = &live.reservations;
    let none = |text: &Option<String>| text.clone().unwrap_or_else(|| "none".to_owned());
    let work = |count: u64, bytes: u64| format!("{count}, {}", size::show(bytes));
    let mut registered: Vec<String> = held
        .registrations
        .iter()
        .map(|(initiator, isid, group)| format!("{initiator} (isid {isid}, portal group {group})"))
        .collect();
    if registered.is_empty() {
        registered.push("none".to_owned());
    }
    let dirty = match dirty(live) {
        none if none.is_empty() => "none".to_owned(),
        dirty => format!("{dirty} of {}", size::show(live.dirty_limit)),
    };
    let hits = match hits(live) {
        none if none.is_empty() => "unknown".to_owned(),
        hits => format!("{hits} of reads"),
    };
    vec![
        ("cache hits", hits),
        ("dirty", dirty),
        ("block size", live.block_size.to_string()),
        ("serial", live.serial.clone()),
        ("naa", live.naa.clone()),
        ("reads", work(counters.reads, counters.bytes_read)),
        ("writes", work(counters.writes, counters.bytes_written)),
        ("errors", counters.errors.to_string()),
        ("reservation", none(&held.kind)),
        ("reservation holder", none(&held.holder)),
        ("registrations", registered.join("\n")),
    ]
}

fn cluster_fields(cluster: &ClusterInfo) -> [(&'static str, String); 3] {
    let writers = match cluster.writers.join("\n") {
        none if none.is_empty() => "none".to_owned(),
        writers => writers,
    };
    [
        ("cluster", cluster.id.clone()),
        ("epoch", cluster.epoch.to_string()),
        ("write access", writers),
    ]
}
