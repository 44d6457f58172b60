//! Snapshots, backups and schedules of VMs on pool disks, managed from any node.
//!
//! The SAN and its repositories are the only record of snapshots and backups. The cluster database holds the
//! schedules, the time of each VM's last backup, and a mark on each disk whose rollback is unfinished.

pub(crate) mod backup;
pub(crate) mod catalog;
pub(crate) mod definition;
pub(crate) mod health;
pub(crate) mod latest;
mod limits;

pub(crate) mod names;
pub(crate) mod proof;
pub(crate) mod restore;
pub(crate) mod rollback;

pub(crate) mod scheduled_run;
pub(crate) mod scheduler;
pub(crate) mod schedules;
pub(crate) mod snapshots;
