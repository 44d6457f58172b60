//! The requests of management between hosts. [`node::route`] has those of the cluster itself.
//!
//! A call names a row of the table, so its types are checked:
//!
//! ```no_run
//! async fn call(links: node::links::Links, place: node::links::Place, limit: std::time::Duration) {
//!     let _: Result<Vec<String>, _> = links.call(&place, peer_api::LOG, &60, limit).await;
//! }
//! ```
//!
//! ```compile_fail,E0308
//! async fn call(links: node::links::Links, place: node::links::Place, limit: std::time::Duration) {
//!     let _: Result<Vec<String>, _> = links.call(&place, peer_api::LOG, &"60", limit).await;
//! }
//! ```
//!
//! ```compile_fail,E0308
//! async fn call(links: node::links::Links, place: node::links::Place, limit: std::time::Duration) {
//!     let _: Result<String, _> = links.call(&place, peer_api::LOG, &60, limit).await;
//! }
//! ```

#![forbid(unsafe_code)]

pub mod backups;
pub mod files;
mod service;
pub mod site;
pub mod snapshots;
pub mod volumes;

use std::time::Duration;

use api::Problem;
use api::cluster::ClusterView;
use api::task::Task;
use node::pool::SignedCall;
use serde_json::Value;
pub use service::Transport;

/// How long a request may take if it freezes a guest.
pub const FREEZE_TIME_MAX: Duration = Duration::from_secs(720);
const _: () = assert!(FREEZE_TIME_MAX.as_secs() > node::limits::FREEZE_SECONDS_MAX as u64);

/// The response of a route that carries several requests. Their service gives it a type.
pub type Encoded = Result<Value, Problem>;

node::routes! {
    /// One validation test, with a token.
    VALIDATE_GUEST: Invited "validation" (validation::Request) -> validation::Answer;
    /// One validation test.
    VALIDATE: Node "validation" (validation::Request) -> validation::Answer;
    /// The receiver's view of the cluster.
    STATUS: Certified "status" (()) -> ClusterView;
    /// The receiver's log of the last seconds.
    LOG: Node "log" (u64) -> Vec<String>;
    /// The receiver's events.
    EVENTS: NodeOrSite "events" (events::Filter) -> Vec<events::Event>;
    /// The receiver's tasks, without their steps and reports.
    TASKS: NodeOrSite "tasks" (()) -> Vec<Task>;
    /// The task with this number. With a version, waits a limited time for a later one.
    TASK: NodeOrSite "task" ((u64, Option<u64>)) -> Result<Task, Problem>;
    /// Cancels the task with this number.
    CANCEL_TASK: NodeOrSite "cancel-task" ((u64, String)) -> Result<Task, Problem>;
    /// Mounts a share on a node's host, unless it is mounted.
    MOUNT: Site "site-mount" (api::host_setup::NewMount) -> Result<api::host_setup::HostMount, Problem>;
    /// Adds a backup repository to a managed SAN.
    REPOSITORY: Site "site-repository" (site::SharedRepository) -> Result<(), Problem>;
    /// The unencrypted content of a service's configuration backup, and what that lacks.
    CONFIGURATION: Site "site-configuration" (()) -> Result<(Value, Vec<String>), Problem>;
    /// Starts a step of a configuration backup in the named repository.
    STORE_CONFIGURATION: Site "site-store" ((String, site::ConfigurationStep)) -> Result<Task, Problem>;
    /// A signed [`volumes::Request`].
    VOLUMES: SiteOrMember "pool" (SignedCall) -> Encoded;
    /// A signed [`backups::Request`].
    BACKUPS: SiteOrMember "vm-backup" (SignedCall) -> Encoded;
    /// A signed [`files::Request`].
    FILES: SiteOrMember "vm-files" (SignedCall) -> Encoded;
    /// The screenshot of the last backup proof of the VM with this UUID, in Base64.
    PROOF_SCREENSHOT: Node "proof-screenshot" (String) -> Result<String, Problem>;
    /// A step of a VM's snapshot on its SAN.
    SNAPSHOT: SiteOrMember "vm-snapshot" ((snapshots::Group, snapshots::Request)) -> Encoded;
    /// Has a VM's owner freeze the guest for the cut of a snapshot.
    FREEZE_SNAPSHOT: Node "vm-freeze" (snapshots::Group) -> Result<snapshots::Cut, Problem>;
    /// Has a VM's owner freeze the guest for the cut of a backup. Returns the SAN's task, and why the guest was not frozen.
    FREEZE_BACKUP: Node "vm-backup-freeze" (backups::Backup) -> Result<(Task, Option<String>), Problem>;
}
