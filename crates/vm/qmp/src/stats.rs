//! I/O statistics of a VM's drives.

use serde::Deserialize;

use crate::command::commands;

commands! {
    /// Lists the I/O counters of all drives.
    "query-blockstats" QueryBlockStats {} -> Vec<BlockStats>;
}

/// Statistics of one drive.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(default)]
pub struct BlockStats {
    /// Counters since QEMU started.
    pub stats: BlockCounters,
}

/// Guest I/O on one drive.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(default)]
pub struct BlockCounters {
    /// Bytes read.
    pub rd_bytes: u64,
    /// Bytes written.
    pub wr_bytes: u64,
}
