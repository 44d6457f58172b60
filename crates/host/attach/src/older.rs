//! Detects lost writes on a VM disk whose attach process is from release 30bc503b or earlier.
//!
//! Such a process outlives an upgrade. It reports a loss with one failed flush, which QEMU repeats until it succeeds.
//! Only its log remembers the loss.

use std::fs;
use std::path::Path;

use crate::process::start::LOG;

/// Holds the number of logged losses that do not concern the running VM.
const KNOWN_LOSSES: &str = "known-losses";

/// Starts to count the losses of the process that serves NBD in `directory`, if it is an older one. Blocks.
pub(crate) fn watch(directory: &Path) {
    let file = directory.join(KNOWN_LOSSES);
    if directory.join(crate::VHOST_USER_SOCKET).exists() || known_losses(directory).is_some() {
        return;
    }
    if let Err(error) = fs::write(&file, harmless_losses(&log(directory)).to_string()) {
        tracing::warn!(%error, file = %file.display(), "cannot watch a VM disk for lost writes");
    }
}

/// Whether the watched process has logged a loss. Blocks.
pub(crate) fn has_lost_writes(directory: &Path) -> bool {
    known_losses(directory).is_some_and(|known| losses(&log(directory)) > known)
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

fn log(directory: &Path) -> String {
    String::from_utf8_lossy(&fs::read(directory.join(LOG)).unwrap_or_default()).into_owned()
}

fn losses(log: &str) -> usize {
    log.matches("Deferred {").count()
}

/// The losses up to the running process's first lost path. The SAN also reports a power loss to attachments that began after it.
fn harmless_losses(log: &str) -> usize {
    let start = log.rfind("the disk is attached").unwrap_or_default();
    let outage = log[start..].find("PathDown {");
    losses(outage.map_or(log, |outage| &log[..start + outage]))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ATTACHED: &str = "INFO the disk is attached\n";
    const DOWN: &str = "INFO heard event=PathDown { path: 0 }\n";
    const LOSS: &str = "INFO heard event=Deferred { code: 3072 }\n";

    fn is_lost(directory: &Path, log: &[&str]) -> bool {
        fs::write(directory.join(LOG), log.concat()).unwrap();
        watch(directory);
        has_lost_writes(directory)
    }

    #[test]
    fn every_loss_after_the_upgrade_counts() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        assert!(!is_lost(directory, &[ATTACHED, LOSS]));
        assert!(is_lost(directory, &[ATTACHED, LOSS, LOSS]));
        forget(directory);
        assert!(!has_lost_writes(directory));
    }

    #[test]
    fn a_loss_before_the_upgrade_counts_if_this_process_saw_the_outage() {
        let is_lost = |log: &[&str]| is_lost(tempfile::tempdir().unwrap().path(), log);
        assert!(is_lost(&[ATTACHED, DOWN, LOSS]));
        assert!(!is_lost(&[ATTACHED, LOSS, DOWN]));
        assert!(!is_lost(&[ATTACHED, DOWN, LOSS, ATTACHED, LOSS]));
    }
}
