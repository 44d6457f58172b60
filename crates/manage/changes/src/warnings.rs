//! Warnings about stored settings that an earlier release accepted and a new change would not.

use events::Draft;
use iscsi_target::provision;
use san_config::{Backing, pattern};
use settings::Document;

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
            let message = format!("Access rule {position} of target {name} has no effect");
            let next =
                format!("correct it: sanctum access update {name} {position} --initiator NAME");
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
