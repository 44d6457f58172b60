//! Operations for configuration backups and support bundles.

use super::{Administrator, Operation, Post, action, get, operations};
use crate::cluster::{LogQuery, ProcessReport};
use crate::recovery::{ConfigBackup, NewConfigBackup, RestoreCluster};

operations! {
    /// Back up the configuration of this host
    back_up_host() body(NewConfigBackup) -> ConfigBackup = action(Post, "/host/backup");
    /// Show the recent log of this host's service
    host_log() query(LogQuery) -> Vec<String> = get("/host/log").by(Administrator);
    /// Back up the configuration of the cluster
    back_up_cluster() body(NewConfigBackup) -> ConfigBackup = action(Post, "/cluster/backup");
    /// Restore a cluster from a backup
    restore_cluster() body(RestoreCluster) -> ProcessReport = action(Post, "/cluster/restore");
}
