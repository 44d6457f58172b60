//! What a dead attach process has left on this host, and who uses it.

use std::io;
use std::path::Path;

use export::loopdev;

use crate::process::left_devices;

/// Who uses what is left of an attachment; none where nobody does. May block for as long as a
/// device that nobody serves: ask within a bound.
pub(crate) fn used(directory: &Path) -> Option<String> {
    left_devices(directory)
        .iter()
        .find_map(|device| used_device(device))
}

fn used_device(device: &Path) -> Option<String> {
    let name = device.display();
    let users = match loopdev::users(device) {
        Ok(users) => users,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
        Err(error) => return Some(format!("cannot determine what uses {name}: {error}")),
    };
    if !users.is_empty() {
        let users: Vec<String> = users.iter().map(ToString::to_string).collect();
        return Some(format!("{name}: {}", users.join(", ")));
    }
    match loopdev::take_alone(device) {
        Ok(None) => Some(format!(
            "{name}: held by the kernel, possibly by a pending unmount"
        )),
        _ => None,
    }
}
