//! Operations for backups.

use super::{Delete, Operation, Post, action, get, govern, operate, operations};
use crate::backup::{
    BackupInfo, NewBackup, NewRepository, PruneBackups, RepairBackups, RepositoryAdded,
    RepositoryView, RestoreBackup, VerifyBackups,
};
use crate::view::{Applied, Task};

operations! {
    /// List backup repositories with the last results of their jobs
    repositories() -> Vec<RepositoryView> = get("/repositories");
    /// Create a backup repository, or connect to an existing one
    add_repository() body(NewRepository) -> RepositoryAdded = govern(Post, "/repositories");
    /// Remove a backup repository and its password from this host; its backups are kept
    remove_repository(repository: &str) -> Applied = govern(Delete, "/repositories/{repository}");
    /// List the backups in a repository, oldest first
    backups(repository: &str) -> Vec<BackupInfo> = get("/repositories/{repository}/backups");
    /// Read the file of a configuration backup, by its ID or the newest by its name
    stored_configuration(repository: &str, backup: &str) -> String
        = get("/repositories/{repository}/configurations/{backup}").by(super::Administrator);
    /// Back up a device or a consistency group
    run_backup(repository: &str) body(NewBackup) -> Task = operate(Post, "/repositories/{repository}/backups");
    /// Verify a repository
    verify_backups(repository: &str) body(VerifyBackups) -> Task = operate(Post, "/repositories/{repository}/verify");
    /// Repair a repository
    repair_backups(repository: &str) body(RepairBackups) -> Task = govern(Post, "/repositories/{repository}/repair");
    /// Restore a backup as a new device, or into an existing device
    restore_backup(repository: &str) body(RestoreBackup) -> Task = operate(Post, "/repositories/{repository}/restore");
    /// Delete backups and free unused space
    prune_backups(repository: &str) body(PruneBackups) -> Task = govern(Post, "/repositories/{repository}/prune");
    /// List the backups that pruning would delete
    preview_prune(repository: &str) body(PruneBackups) -> Vec<BackupInfo>
        = action(Post, "/repositories/{repository}/prune/preview").dry_run();
}
