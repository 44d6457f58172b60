//! What a rollback cannot take back: the growth of a device, and the disks of storage pools.

use std::ops::Range;

use san_config::Backing;
use toml::de::DeTable;

use crate::document::Document;
use crate::store::Loaded;

/// Gives the devices of an old revision the sizes that they have grown to, in its document and in its text.
/// Returns a note for each.
pub(crate) fn keep_sizes(old: &mut Loaded, now: &Document) -> Vec<String> {
    let mut notes = Vec::new();
    let spans = size_spans(&old.text).unwrap_or_default();
    let mut edits = Vec::new();
    for (device, span) in old.document.iscsi.devices.iter_mut().zip(spans) {
        let mut devices = now.iscsi.devices.iter();
        let same = devices.find(|other| {
            other.name == device.name && other.backing.path() == device.backing.path()
        });
        if let Some(
            Backing::Image { size: grown, .. }
            | Backing::Ram { size: grown, .. }
            | Backing::Rbd { size: grown, .. },
        ) = same.map(|same| &same.backing)
            && let Backing::Image { size, .. }
            | Backing::Ram { size, .. }
            | Backing::Rbd { size, .. } = &mut device.backing
            && let Some(span) = span
            && *size < *grown
        {
            *size = *grown;
            edits.push((span, grown.to_string()));
            let shown = user_text::size::show(*grown);
            notes.push(format!(
                "device {} keeps its size of {shown}: a device cannot shrink",
                device.name
            ));
        }
    }
    for (span, size) in edits.into_iter().rev() {
        old.text.replace_range(span, &size);
    }
    notes
}

/// The position of each device's size in a document.
fn size_spans(text: &str) -> Option<Vec<Option<Range<usize>>>> {
    let root = DeTable::parse(text).ok()?;
    let devices = root.get_ref().get("iscsi")?.get_ref().get("device")?;
    let devices = devices.get_ref().as_array()?.iter();
    Some(
        devices
            .map(|device| Some(device.get_ref().get("size")?.span()))
            .collect(),
    )
}

/// Gives an old revision the current pools, whose disks only their cluster changes. Returns a note if that was needed.
pub(crate) fn keep_pools(old: &mut Loaded, now: &Document) -> Option<String> {
    let mut kept = now.iscsi.clone();
    for pool in &mut kept.pools {
        if let Some(earlier) = old
            .document
            .iscsi
            .pools
            .iter()
            .find(|earlier| earlier.id == pool.id)
        {
            pool.quota = earlier.quota;
            pool.other_clusters = earlier.other_clusters;
            pool.repositories.clone_from(&earlier.repositories);
        }
    }
    if old.document.iscsi.pools == kept.pools {
        return None;
    }
    let mut document = old.document.clone();
    document.iscsi.copy_pools_from(&kept);
    for volume in old
        .document
        .iscsi
        .pools
        .iter()
        .flat_map(|pool| &pool.volumes)
    {
        if document.iscsi.device(&volume.device).is_none() {
            document.unschedule(&volume.device);
        }
    }
    (old.text, old.document) = (document.to_text().ok()?, document);
    Some("storage pools, their clusters and their disks are not rolled back".to_owned())
}
