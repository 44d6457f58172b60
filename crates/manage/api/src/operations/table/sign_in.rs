//! Operations for directory sign-in and one-time codes.

use super::{Administrator, Delete, Operation, Post, Put, Viewer, action, get, operations};
use crate::sign_in::{
    ClusterFingerprints, DirectoryChange, DirectoryTest, DirectoryTested, DirectoryView,
    DisableTotp, EnableTotp, RecoveryCodes, TotpKey,
};

operations! {
    /// Show the settings for Active Directory or LDAP sign-in
    directory() -> DirectoryView = get("/directory").by(Administrator);
    /// Verify and save the directory settings
    set_directory() body(DirectoryChange) -> DirectoryView = action(Put, "/directory");
    /// Delete the directory settings, and the directory users with their sessions and personal tokens
    remove_directory() -> () = action(Delete, "/directory");
    /// Test the directory servers and a user's access
    test_directory() body(DirectoryTest) -> DirectoryTested = action(Post, "/directory/test").dry_run();
    /// Generate a TOTP key for your own account
    new_totp_key(user: &str) -> TotpKey = action(Post, "/users/{user}/totp/key").by(Viewer).dry_run();
    /// Enable two-factor authentication for your own account
    enable_totp(user: &str) body(EnableTotp) -> RecoveryCodes = action(Put, "/users/{user}/totp").by(Viewer);
    /// Disable two-factor authentication for your own account
    disable_totp(user: &str) body(DisableTotp) -> () = action(Post, "/users/{user}/totp/disable").by(Viewer);
    /// Reset the two-factor authentication of a user
    reset_totp(user: &str) -> () = action(Delete, "/users/{user}/totp");
    /// Clear the warnings about name clashes between the accounts of cluster nodes
    acknowledge_clashes() -> () = action(Delete, "/account-clashes");
    /// List the host keys that can answer at the cluster's addresses
    cluster_fingerprints() -> ClusterFingerprints = get("/cluster/fingerprints");
}
