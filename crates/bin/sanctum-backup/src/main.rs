//! Backs up LUNs to restic repositories and restores them.

fn main() {}
