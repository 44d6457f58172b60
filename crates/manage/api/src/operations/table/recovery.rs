//! Operations for configuration backups and support bundles.

use super::{Administrator, Operation, Post, action, get, operations};
use crate::cluster::{LogQuery, ProcessReport};
use crate::recovery::{ConfigBackup, NewConfigBackup, RestoreCluster};

operations! {
    /// Back up the configuration of this host
    back_up_host() body(NewConfigBackup) -> ConfigBackup = action(Post, "/host/backup");
    /// Show the recent log of this host's service
    host_log() query(LogQuery) -> Vec<String> = get("/host/log").by(Administrator);
    /// Collect the files of a support bundle, without secrets and without what the caller may not read
    support_bundle() -> std::collections::BTreeMap<String, String> = get("/host/support-bundle");
    /// Back up the configuration of the cluster
    back_up_cluster() body(NewConfigBackup) -> ConfigBackup = action(Post, "/cluster/backup");
    /// Restore a cluster from a backup
    restore_cluster() body(RestoreCluster) -> ProcessReport = action(Post, "/cluster/restore");
}
