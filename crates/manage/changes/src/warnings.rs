//! Warnings about the active settings: rules and images that a new change would refuse, and replaced image files.

use std::collections::HashMap;

use events::Draft;
use iscsi_target::provision::{self, FileId};
use san_config::{Backing, Device, pattern};
use settings::Document;

use crate::{Admin, limits};

/// Returns an event for each access rule that can never match, and for each image in another format than raw.
/// Reads the image files, and so may wait for a disk.
#[must_use]
pub fn find(document: &Document) -> Vec<Draft> {
    let mut warnings = Vec::new();
    for target in &document.iscsi.targets {
        for (rule, position) in target.access.iter().zip(1..) {
            let Some(reason) = pattern::fault(&rule.initiator) else {
                continue;
            };
            let name = &target.name;
            let message = format!("Access rule {position} of target {name} can never match");
            let next = format!(
                "correct the rule with `sanctum access set {name} {position} --initiator NAME`"
            );
            let subject = format!("{name} rule {position}");
            warnings.push(
                Draft::warning("rule-never-matches", &subject, &message)
                    .cause(&reason)
                    .next_step(&next),
            );
        }
    }
    for device in document
        .iscsi
        .devices
        .iter()
        .filter(|device| !device.force_raw)
    {
        if let Backing::Image { path, .. } = &device.backing
            && let Err(error) = provision::check_signature(path)
        {
            let message = format!(
                "Device {} is served as a raw disk, but its file looks like another format",
                device.name
            );
            warnings.push(
                Draft::warning("image-not-raw", &device.name, &message).cause(&error.to_string()),
            );
        }
    }
    warnings
}

/// Records an event for each served image whose path no longer leads to the open file. Never returns.
#[boxed::future]
pub async fn watch_images(admin: Admin) {
    // A change of the settings can cause one mismatch, so the second in a row is reported.
    let mut seen: HashMap<String, u64> = HashMap::new();
    loop {
        tokio::time::sleep(limits::IMAGE_CHECK_INTERVAL).await;
        let mut open = open_files(&admin);
        let replaced = boxed::spawn_blocking(move || {
            open.retain(|(device, file)| provision::is_replaced(&device.backing, *file));
            open
        });
        let counted = replaced
            .await
            .into_iter()
            .flatten()
            .map(|(Device { name, .. }, _)| {
                let count = seen.get(&name).map_or(1, |count| count + 1);
                (name, count)
            });
        seen = counted.collect();
        for (name, _) in seen.iter().filter(|(_, count)| **count == 2) {
            let message = format!("The image file of device {name} was replaced, moved or deleted");
            let draft = Draft::error("image-replaced", name, &message);
            admin
                .events()
                .record(draft.next_step(provision::REPLACED_ADVICE));
        }
    }
}

fn open_files(admin: &Admin) -> Vec<(Device, FileId)> {
    let current = admin.store().current();
    let devices = current
        .iter()
        .flat_map(|current| &current.document.iscsi.devices);
    let open = |device: &Device| Some((device.clone(), admin.san().file_of(&device.name)?));
    devices.filter_map(open).collect()
}
