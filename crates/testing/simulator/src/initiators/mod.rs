//! Initiators for the hosts: the real one, and a plain one of which rules can be left out.

pub mod plain;
pub mod real;

use std::time::Duration;

/// What an initiator needs to know.
#[derive(Clone, Debug)]
pub struct Setup {
    /// The host.
    pub host: usize,
    /// Portals of the target.
    pub portals: usize,
    /// How long a caller waits.
    pub patience: Option<Duration>,
    /// Commands in flight.
    pub depth: usize,
    /// Registers with APTPL.
    pub persists: bool,
    /// Takes keys away by PREEMPT AND ABORT, else by PREEMPT.
    pub aborts: bool,
    /// May reset the unit.
    pub resets: bool,
    /// Somebody with the same name and ISIDs was there before, and may have left something behind.
    pub predecessor: bool,
}

impl Setup {
    /// The host's iSCSI name.
    #[must_use]
    pub fn name(&self) -> String {
        host_name(self.host)
    }
}

/// A host's iSCSI name.
#[must_use]
pub fn host_name(host: usize) -> String {
    format!("iqn.2026-11.local.sanctum:host-{host}")
}
