//! Detects lost writes on a VM disk whose attach process is from release 30bc503b or earlier.
//!
//! Such a process outlives an upgrade. It reports a loss with one failed flush, which QEMU repeats until it succeeds.
//! Only its log remembers the loss.

use std::fs;
use std::path::Path;

use crate::process::start::LOG;

/// Holds the number of losses that were logged before the upgrade. The SAN also reports a loss to attachments that began after it.
const KNOWN_LOSSES: &str = "known-losses";

/// Starts to count the losses of the process that serves NBD in `directory`, if it is an older one. Blocks.
pub(crate) fn watch(directory: &Path) {
    let file = directory.join(KNOWN_LOSSES);
    if directory.join(crate::VHOST_USER_SOCKET).exists() || known_losses(directory).is_some() {
        return;
    }
    if let Err(error) = fs::write(&file, losses(directory).to_string()) {
        tracing::warn!(%error, file = %file.display(), "cannot watch a VM disk for lost writes");
    }
}

/// Whether the watched process has logged a loss. Blocks.
pub(crate) fn has_lost_writes(directory: &Path) -> bool {
    known_losses(directory).is_some_and(|known| losses(directory) > known)
}

/// Ends the watch, before a new process starts in `directory`. Blocks.
pub(crate) fn forget(directory: &Path) {
    // There is usually none.
    let _ = fs::remove_file(directory.join(KNOWN_LOSSES));
}

fn known_losses(directory: &Path) -> Option<usize> {
    let text = fs::read_to_string(directory.join(KNOWN_LOSSES));
    text.ok()?.parse().ok()
}

fn losses(directory: &Path) -> usize {
    let log = fs::read(directory.join(LOG)).unwrap_or_default();
    String::from_utf8_lossy(&log).matches("Deferred {").count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_loss_after_the_upgrade_counts() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        let log = |losses| {
            let line = "INFO heard event=Deferred { code: 3072 }\n";
            fs::write(directory.join(LOG), line.repeat(losses)).unwrap();
        };
        log(1);
        watch(directory);
        assert!(!has_lost_writes(directory));
        log(2);
        watch(directory);
        assert!(has_lost_writes(directory));
        forget(directory);
        assert!(!has_lost_writes(directory));
    }
}
