//! Keeps a SAN from waiting for its own disks when memory is short.
//!
//! A node mounts file systems on the LUNs of its own host. An allocation of the SAN must not wait for their write-back.

use api::Result;
use rustix::thread::{CapabilitySet, CapabilitySets, capabilities, set_capabilities};

/// Exists if the host is a node.
const NODE_UNIT: &str = "/etc/systemd/system/multi-user.target.wants/sanctum-node.service";

/// Needs `CAP_SYS_RESOURCE`. The marks survive `exec`.
pub(crate) fn mark() -> std::io::Result<()> {
    rustix::process::configure_io_flusher_behavior(true)?;
    std::fs::write("/proc/self/oom_score_adj", "-900")
}

/// Uses and drops the one capability that the SAN's unit grants. Call this before any thread starts.
pub(crate) fn protect() -> Result<()> {
    if !capabilities(None).is_ok_and(|sets| sets.permitted == CapabilitySet::SYS_RESOURCE) {
        return Ok(());
    }
    if std::path::Path::new(NODE_UNIT).exists()
        && let Err(error) = mark()
    {
        tracing::warn!(%error, "cannot protect the service from memory pressure");
    }
    let none = CapabilitySet::empty();
    set_capabilities(
        None,
        CapabilitySets {
            effective: none,
            permitted: none,
            inheritable: none,
        },
    )
    .map_err(|error| tasks::internal(&error))
}
