//! Resources of each kind on a real host. What a machine lacks is said, and nothing is claimed.

mod addresses;
mod agents;
mod gather;
mod machines;
mod mounts;
mod programs;
mod servers;
