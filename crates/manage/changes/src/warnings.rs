//! Warnings about the active settings: rules and images that a new change would refuse, and replaced image files.

use std::collections::HashMap;

use events::Draft;
use iscsi_target::provision;
pub use iscsi_target::provision::{COPY_BEHIND, ImageFault};
use san_config::{Backing, pattern};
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

/// Checks the files of the open images, and records an event for each new fault. Never returns.
#[boxed::future]
pub async fn watch_images(admin: Admin) {
    let mut reported = HashMap::new();
    loop {
        tokio::time::sleep(limits::IMAGE_CHECK_INTERVAL).await;
        let Some(service) = admin.san().running() else {
            continue;
        };
        let faults = service.image_faults();
        for (name, fault) in &faults {
            if matches!(fault, ImageFault::Missing | ImageFault::Replaced)
                && reported.get(name) != Some(fault)
            {
                let message =
                    format!("The image file of device {name} was replaced, moved or deleted");
                let draft = Draft::error("image-replaced", name, &message).cause(fault.cause());
                admin.events().record(draft.next_step(&fault.remedy(name)));
            }
        }
        reported = faults;
        service.check_images();
    }
}
