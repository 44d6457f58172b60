//! Detects lost writes on a VM disk whose attach process is from release 30bc503b or earlier.
//!
//! Such a process outlives an upgrade. It reports a loss with one failed flush, which QEMU repeats until it succeeds.
//! Only its log remembers the loss.

use std::fs;
use std::path::Path;

use crate::process::start::LOG;

/// Holds the number of losses that were logged before the upgrade. The SAN also reports a loss to attachments that began after it.
const KNOWN_LOSSES: &str = "known-losses";

/// Whether the last process in `directory` has logged a loss since the first call. Blocks.
pub(crate) fn has_lost_writes(directory: &Path) -> bool {
    if directory.join(crate::VHOST_USER_SOCKET).exists() {
        return false;
    }
    let Ok(log) = fs::read(directory.join(LOG)) else {
        return false;
    };
    let log = String::from_utf8_lossy(&log);
    let own = log
        .rsplit("the disk is attached")
        .next()
        .unwrap_or_default();
    let losses = own.matches("Deferred {").count();
    let file = directory.join(KNOWN_LOSSES);
    let known = fs::read_to_string(&file).ok();
    match known.and_then(|text| text.parse().ok()) {
        Some(known) => losses > known,
        // Without that record, every loss counts.
        None => fs::write(file, losses.to_string()).is_err() && losses > 0,
    }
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
        assert!(!has_lost_writes(directory) && !has_lost_writes(directory));
        log(2);
        assert!(has_lost_writes(directory) && has_lost_writes(directory));
        let replaced = "Deferred { code: 1 }\n".repeat(2) + "INFO the disk is attached\n";
        fs::write(directory.join(LOG), replaced).unwrap();
        assert!(!has_lost_writes(directory));
    }
}
