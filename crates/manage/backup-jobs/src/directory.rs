//! Checks the directory of a new repository.

use std::path::Path;

use api::{Code, Problem};

/// Entries that an interrupted initialization or `mkfs` leaves.
const EXPECTED: [&str; 6] = ["data", "index", "keys", "locks", "snapshots", "lost+found"];

/// Refuses a path that is probably a mistake. The worker reports a directory that cannot be read. Blocks.
pub(crate) fn check(path: &Path) -> Result<(), Problem> {
    refuse_private_tmp(path)?;
    if path.join("config").is_file() {
        return Ok(());
    }
    for entry in std::fs::read_dir(path).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        // NAS shares have entries such as `.snapshot`, `#recycle` and `@eaDir`.
        if !EXPECTED.contains(&name.as_str()) && !name.starts_with(['.', '#', '@']) {
            let what = format!(
                "{} is neither empty nor a repository: it contains {name:?}",
                path.display()
            );
            return Err(Problem::new(Code::InvalidRequest, what)
                .next("give a new or empty directory, or the directory that holds the repository's `config` file"));
        }
    }
    Ok(())
}

/// systemd deletes the private `/tmp` and `/var/tmp` of a service when the service stops.
fn refuse_private_tmp(path: &Path) -> Result<(), Problem> {
    let table = std::fs::read("/proc/self/mountinfo").unwrap_or_default();
    for mount in String::from_utf8_lossy(&table).lines() {
        if let [_, _, _, root, point, ..] = Vec::from_iter(mount.split(' '))[..]
            && root.contains("/systemd-private-")
            && path.starts_with(point)
        {
            let what = format!(
                "the service has a private {point}, which is deleted when the service stops"
            );
            return Err(Problem::new(Code::InvalidRequest, what)
                .next("choose another directory, for example below /srv or /mnt"));
        }
    }
    Ok(())
}
