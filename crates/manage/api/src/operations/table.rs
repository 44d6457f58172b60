//! The table of operations. Each row defines the method, path, required role and types of one endpoint.
//!
//! ```text
//! /// Summary for the OpenAPI document
//! name(path parameters) body(Type) query(Type) -> Response = kind(Method, "/path/{parameter}");
//! ```
//!
//! A row generates the function `name` in this module, by which the server binds a handler, and the method
//! `Client::name`. `body` and `query` are optional. A row without `-> Response` does not answer with JSON
//! and has no client method.
//!
//! Summaries are imperative. Audit events quote those of cluster changes up to the first semicolon, and put
//! the path parameter in place of the last "a": "Delete a role" becomes "delete role vm1".

pub mod alerts;
pub mod backups;
pub mod certificate;
pub mod cluster_pools;
pub mod files;
pub mod gateways;
pub mod health;
pub mod history;
pub mod host_setup;
pub mod maintenance;
pub mod outgoing;
pub mod pools;
pub mod recovery;
pub mod schedules;
pub mod sign_in;
pub mod site;
pub mod snapshot_exports;
pub mod snapshots;
pub mod storage;
pub mod vm_backups;
pub mod vm_devices;
pub mod vm_images;
pub mod vm_snapshots;

use std::collections::BTreeMap;

use serde_json::Value;

use super::Method::{self, Delete, Get, Patch, Post, Put};
use super::Operation;
use super::define::operations;
use crate::branch::{
    BranchChange, BranchSettings, CertificateView, CertificateWithKey, Content, Fetched, KeyChange,
    KeyExported, NewContent, PackageExport, PackageImport, Published, SmbChange, UnderPassphrase,
};
use crate::cluster::{
    Admit, ClusterChange, ClusterEvent, ClusterEventQuery, ClusterQuery, ClusterView, FailResource,
    ForceQuorum, Forget, HostView, KeyText, Listen, LogQuery, LogView, MoveRole, Moves,
    NetworkChange, NewCluster, NewDisk, NewRole, NewToken, NewValidation, NodeChange,
    ProcessReport, Removal, RoleText, TokenMade, ValidationEntry, ValidationQuery,
    ValidationStarted, ValidationView,
};
use crate::config::{AccessRule, Authentication, Drain, Isns, Portal, Target};
use crate::initiator::{
    AttachmentChange, AttachmentView, Connect, Connected, Discover, Discovered, Disk, DiskQuery,
    Initialize, InitiatorView, NewDiscoveryPortal, NewName, Rescanned, Wipe,
};
use crate::lun::{Connection, ConnectionQuery, LunCreation, LunSetup};
use crate::machine::{Ask, EndMachine, Guest, Journey, MachineView, NewMachine};
use crate::people::UserRole::{Administrator, Operator, Viewer};
use crate::people::{
    AccessMade, Begin, Beginning, ConsoleAt, NewAccess, NewUser, OwnAccess, OwnPassword, Session,
    SignIn, TokenView, UserChange, UserMade, UserView,
};
use crate::request::{
    DeviceChange, DeviceRemoval, EventQuery, Export, FolderQuery, LunChange, MoveRule, NewAccount,
    NewDevice, NewLun, NewRule, NewSecret, PerformanceQuery, PolicyText, PortalChange, Rollback,
    SettingsText, TargetChange, TaskQuery, Visitor,
};
use crate::task::HostTasks;
use crate::view::{
    AccountView, Applied, Decision, DeviceView, Difference, Folder, HistoryEntry, InterfaceView,
    IsnsShown, LunAdded, News, NextEvents, Performance, PolicyShown, PortalView, Rates, RuleView,
    SecretStored, SessionInfo, SettingsApplied, SettingsShown, Status, TargetView, Task,
};

/// The rows of this file and of its submodules.
pub(super) const PARTS: &[&[Operation]] = &[
    ALL,
    alerts::ALL,
    backups::ALL,
    gateways::ALL,
    health::ALL,
    history::ALL,
    maintenance::ALL,
    outgoing::ALL,
    certificate::ALL,
    recovery::ALL,
    schedules::ALL,
    sign_in::ALL,
    site::ALL,
    storage::ALL,
    host_setup::ALL,
    snapshots::ALL,
    snapshot_exports::ALL,
    files::ALL,
    vm_snapshots::ALL,
    vm_backups::ALL,
    vm_images::ALL,
    vm_devices::ALL,
    cluster_pools::ALL,
    pools::ALL,
];

/// A read, allowed for viewers.
const fn get(path: &'static str) -> Operation {
    Operation::new(Get, path).by(Viewer)
}

/// A change that takes a reason and a precondition, allowed for operators.
const fn operate(method: Method, path: &'static str) -> Operation {
    govern(method, path).by(Operator)
}

/// A change that takes a reason and a precondition, allowed for administrators. Cluster definitions
/// need an administrator because a role runs programs as root on every node.
const fn govern(method: Method, path: &'static str) -> Operation {
    action(method, path).on_condition()
}

/// A change without a precondition, allowed for administrators.
const fn action(method: Method, path: &'static str) -> Operation {
    Operation::new(method, path)
}

operations! {
    // SAN

    /// Show the service status
    status() -> Status = get("/status");
    /// List targets
    targets() -> Vec<TargetView> = get("/targets").paged();
    /// Create a target
    add_target() body(Target) -> Applied = operate(Post, "/targets");
    /// Show a target
    target(target: &str) -> TargetView = get("/targets/{target}");
    /// Change a target
    change_target(target: &str) body(TargetChange) -> Applied = operate(Patch, "/targets/{target}");
    /// Delete a target; its devices are kept
    remove_target(target: &str) -> Applied = operate(Delete, "/targets/{target}");
    /// Create a device with its LUN, target, access rules and CHAP account, completely or not at all
    create_lun() body(LunSetup) -> LunCreation = operate(Post, "/luns");
    /// Show the commands that connect an initiator to a target
    connection(target: &str) query(ConnectionQuery) -> Connection = get("/targets/{target}/connection");
    /// Add a device to a target as a LUN
    add_lun(target: &str) body(NewLun) -> LunAdded = operate(Post, "/targets/{target}/luns");
    /// Change a LUN
    change_lun(target: &str, number: u16) body(LunChange) -> Applied
        = operate(Patch, "/targets/{target}/luns/{number}");
    /// Remove a LUN; its device is kept
    remove_lun(target: &str, number: u16) -> Applied = operate(Delete, "/targets/{target}/luns/{number}");
    /// List the access rules of a target; the first matching rule applies
    rules(target: &str) -> Vec<RuleView> = get("/targets/{target}/access");
    /// Add an access rule
    add_rule(target: &str) body(NewRule) -> Applied = operate(Post, "/targets/{target}/access");
    /// Test an initiator against the access rules, for each portal
    decisions(target: &str) query(Visitor) -> Vec<Decision> = get("/targets/{target}/access/decision");
    /// Replace an access rule
    set_rule(target: &str, position: usize) body(AccessRule) -> Applied
        = operate(Put, "/targets/{target}/access/{position}");
    /// Remove an access rule
    remove_rule(target: &str, position: usize) -> Applied = operate(Delete, "/targets/{target}/access/{position}");
    /// Move an access rule
    move_rule(target: &str, position: usize) body(MoveRule) -> Applied
        = operate(Post, "/targets/{target}/access/{position}/move");
    /// List devices
    devices() -> Vec<DeviceView> = get("/devices").paged();
    // The answer comes before the work has ended.
    /// Create a device and its image file
    add_device() body(NewDevice) -> crate::health::DeviceTask = operate(Post, "/devices");
    /// Show a device
    device(device: &str) -> DeviceView = get("/devices/{device}");
    /// Change a device
    change_device(device: &str) body(DeviceChange) -> crate::health::DeviceChanged = operate(Patch, "/devices/{device}");
    /// Delete a device; its file is kept by default
    remove_device(device: &str) query(DeviceRemoval) -> Applied = operate(Delete, "/devices/{device}");
    /// Reopen a device or load its medium
    load_device(device: &str) -> () = operate(Post, "/devices/{device}/load");
    /// Eject the medium of a removable device
    eject_device(device: &str) -> () = operate(Post, "/devices/{device}/eject");
    /// Clear all persistent reservations of a device
    clear_reservations(device: &str) -> () = operate(Delete, "/devices/{device}/reservations");
    /// Assign a device to a failover cluster
    claim_device(device: &str) body(Value) -> () = govern(Put, "/devices/{device}/cluster");
    /// Release a device from its cluster
    release_device(device: &str) -> () = govern(Delete, "/devices/{device}/cluster");
    /// Apply a change of disk ownership that a cluster has signed
    advance_owner() body(Value) -> () = action(Post, "/owners");
    /// List portals
    portals() -> Vec<PortalView> = get("/portals");
    /// Create a portal
    add_portal() body(Portal) -> Applied = operate(Post, "/portals");
    /// Change, enable or disable a portal
    change_portal(portal: &str) body(PortalChange) -> Applied = operate(Patch, "/portals/{portal}");
    /// Delete a portal
    remove_portal(portal: &str) -> Applied = operate(Delete, "/portals/{portal}");
    /// Drain a portal: refuse new sessions and ask initiators to log out
    drain_portal(portal: &str) body(Drain) -> Applied = operate(Put, "/portals/{portal}/drain");
    /// Resume a drained portal
    resume_portal(portal: &str) -> Applied = operate(Delete, "/portals/{portal}/drain");
    /// Show the iSNS configuration
    isns() -> IsnsShown = get("/isns");
    /// Register portals and targets with an iSNS server
    set_isns() body(Isns) -> Applied = operate(Put, "/isns");
    /// Disable iSNS
    remove_isns() -> Applied = operate(Delete, "/isns");
    /// List CHAP accounts, without secrets
    accounts() -> Vec<AccountView> = get("/chap").paged();
    /// Create a CHAP account
    add_account() body(NewAccount) -> SecretStored = operate(Post, "/chap");
    /// Delete a CHAP account
    remove_account(user: &str) -> Applied = operate(Delete, "/chap/{user}");
    /// Change the secret of a CHAP account
    set_secret(user: &str) body(NewSecret) -> SecretStored = operate(Put, "/chap/{user}/secret");
    /// Show the authentication settings for discovery
    discovery() -> Authentication = get("/discovery");
    /// Set the authentication settings for discovery
    set_discovery() body(Authentication) -> Applied = operate(Put, "/discovery");
    /// List iSCSI sessions
    sessions() -> Vec<SessionInfo> = get("/sessions").paged();
    /// Disconnect a session; the initiator can log in again
    drop_session(tsih: u16) -> () = operate(Delete, "/sessions/{tsih}");
    /// List events; by default, the most recent
    events() query(EventQuery) -> Vec<events::Event> = get("/events");
    /// Wait for new events
    next_events() query(EventQuery) -> NextEvents = get("/events/next");
    /// Stream events as server-sent events; reconnect when the stream ends
    event_stream() = get("/events/stream").streams::<News>();
    /// Show the history of I/O statistics
    performance() query(PerformanceQuery) -> Performance = get("/performance");
    /// Show the latest I/O statistics of each device
    device_performance() -> BTreeMap<String, Rates> = get("/performance/devices");
    /// Get all metrics as OpenMetrics, or in the Prometheus text format with `Accept: text/plain`
    metrics() = get("/metrics").answers_text();
    /// List running and recently finished tasks
    tasks() -> Vec<Task> = get("/tasks");
    /// Show a task, or wait for its progress
    task(id: u64) query(TaskQuery) -> Task = get("/tasks/{id}");
    /// Cancel a task
    cancel_task(id: u64) -> Task = operate(Delete, "/tasks/{id}");
    /// List the tasks of this host and of the other nodes of its cluster
    cluster_tasks() -> Vec<HostTasks> = get("/hosts/tasks");
    /// Show a task of this host or of another node, or wait for its progress
    host_task(host: &str, id: u64) query(TaskQuery) -> Task = get("/hosts/{host}/tasks/{id}");
    /// Cancel a task of this host or of another node
    cancel_host_task(host: &str, id: u64) -> Task = operate(Delete, "/hosts/{host}/tasks/{id}");

    // Settings

    /// Show the active settings, without secrets
    settings() -> SettingsShown = get("/settings");
    /// Export the settings; with a passphrase, also the secrets
    export_settings() body(Export) -> SettingsShown = govern(Post, "/settings/export").without_change_query();
    /// List settings revisions
    history() -> Vec<HistoryEntry> = get("/settings/history");
    /// Show a settings revision
    settings_of(generation: u64) -> SettingsShown = get("/settings/history/{generation}");
    /// Preview the changes of a settings document
    diff_settings() body(SettingsText) -> Difference = govern(Post, "/settings/diff").dry_run();
    /// Apply a settings document
    apply_settings() body(SettingsText) -> SettingsApplied = govern(Post, "/settings/apply");
    /// Roll back to an earlier revision
    roll_back() body(Rollback) -> SettingsApplied = govern(Post, "/settings/rollback");
    /// Show the active policy
    policy() -> PolicyShown = get("/settings/policy");
    /// Preview the changes of a policy
    diff_policy() body(PolicyText) -> Difference = govern(Post, "/settings/policy/diff").dry_run();
    /// Apply a policy and lock its settings
    set_policy() body(PolicyText) -> SettingsApplied = govern(Put, "/settings/policy");
    /// Remove the policy; the settings are unchanged
    remove_policy() -> () = govern(Delete, "/settings/policy");

    // Initiator

    /// Show the initiator of this host
    initiator() -> InitiatorView = get("/initiator");
    /// Set the initiator name
    set_initiator_name() body(NewName) -> Applied = operate(Put, "/initiator/name");
    /// Add a discovery portal
    add_discovery_portal() body(NewDiscoveryPortal) -> Applied = operate(Post, "/initiator/portals");
    /// Remove a discovery portal
    remove_discovery_portal(address: std::net::SocketAddr) -> Applied = operate(Delete, "/initiator/portals/{address}");
    /// Discover targets
    discover() body(Discover) -> Discovered = operate(Post, "/initiator/discover");
    /// List attachments
    attachments() -> Vec<AttachmentView> = get("/initiator/attachments");
    /// Connect LUNs as disks of this host
    connect() body(Connect) -> Connected = operate(Post, "/initiator/attachments");
    /// Change an attachment
    change_attachment(attachment: &str) body(AttachmentChange) -> Applied
        = operate(Patch, "/initiator/attachments/{attachment}");
    /// Disconnect and delete an attachment
    disconnect(attachment: &str) -> Applied = operate(Delete, "/initiator/attachments/{attachment}");
    /// List the disks of this host
    disks() query(DiskQuery) -> Vec<Disk> = get("/disks");
    /// Bring an attached disk online
    disk_online(disk: &str) -> AttachmentView = operate(Post, "/disks/{disk}/online");
    /// Take an attached disk offline
    disk_offline(disk: &str) -> AttachmentView = operate(Post, "/disks/{disk}/offline");
    /// Create a partition and a file system on a disk
    initialize_disk(disk: &str) body(Initialize) -> Task = govern(Post, "/disks/{disk}/initialize");
    /// Wipe a disk
    wipe_disk(disk: &str) body(Wipe) -> Task = govern(Post, "/disks/{disk}/wipe");
    /// Rescan the size of a disk
    rescan_disk(disk: &str) -> Rescanned = operate(Post, "/disks/{disk}/rescan");

    // Branch cache

    /// Show the branch cache status
    branch() -> crate::branch::Status = get("/branch");
    /// Show the branch cache settings
    branch_settings() -> BranchSettings = get("/branch/settings");
    /// Change the branch cache settings
    change_branch() body(BranchChange) -> Applied = govern(Patch, "/branch/settings");
    /// Change the SMB server's addresses, hash publication or keytab
    change_branch_smb() body(SmbChange) -> Applied = govern(Patch, "/branch/smb");
    /// List published content
    branch_contents() -> Vec<Content> = get("/branch/contents").paged();
    // What the service may read goes to whoever may ask.
    /// Publish a directory or an origin server
    add_branch_content() body(NewContent) -> Applied = govern(Post, "/branch/contents");
    /// Show the content at a path
    branch_content(content: &str) -> Content = get("/branch/contents/{content}");
    /// Replace the content at a path
    replace_branch_content(content: &str) body(NewContent) -> Applied = govern(Put, "/branch/contents/{content}");
    /// Stop publishing content; its files are kept
    remove_branch_content(content: &str) -> Applied = govern(Delete, "/branch/contents/{content}");
    /// List the recent downloads of this host, newest first
    branch_fetched() -> Vec<Fetched> = get("/branch/fetched").by(Operator).paged();
    /// Flush the branch cache
    flush_branch() -> () = operate(Post, "/branch/flush");
    /// Hash published content before its first use
    publish_branch() body(Published) -> Task = operate(Post, "/branch/publish");
    /// Export content as a package for preloading a cache
    export_branch_package() body(PackageExport) -> Task = govern(Post, "/branch/package/export");
    /// Import a package into the cache
    import_branch_package() body(PackageImport) -> Task = govern(Post, "/branch/package/import");
    /// Change the content server key; branches fetch all content again
    set_branch_key() body(KeyChange) -> () = govern(Put, "/branch/key");
    /// Export the content server key, encrypted with a passphrase
    export_branch_key() body(UnderPassphrase) -> KeyExported = govern(Post, "/branch/key/export");
    /// Show the certificate for HTTPS and hosted cache offers
    branch_certificate() -> CertificateView = get("/branch/certificate").by(Administrator);
    /// Export the certificate and its private key
    export_branch_certificate() -> CertificateWithKey = govern(Post, "/branch/certificate/export");
    /// Import a certificate and its private key
    import_branch_certificate() body(CertificateWithKey) -> CertificateView = govern(Put, "/branch/certificate");

    // Host

    /// Show the identity and addresses of this host
    host() -> HostView = get("/host");
    /// List network interfaces
    interfaces() -> Vec<InterfaceView> = get("/host/interfaces");
    /// List a directory; only administrators can leave the image directory
    folder() query(FolderQuery) -> Folder = get("/host/folder").by(Operator);
    /// Get this OpenAPI document
    openapi() -> Value = get("/openapi.json");
    /// Set the listen addresses for cluster traffic
    set_listen() body(Listen) -> HostView = govern(Put, "/host/listen");
    /// Set the addresses of the web console and API
    set_console() body(ConsoleAt) -> HostView = govern(Put, "/host/console");
    /// Create a single-use host token
    make_token() body(NewToken) -> TokenMade = action(Post, "/host/tokens");
    /// Make this host forget a cluster
    forget_cluster() query(Forget) -> HostView = action(Delete, "/host/cluster");

    // Failover cluster

    /// Show the cluster status
    cluster_view() query(ClusterQuery) -> ClusterView = get("/cluster");
    /// Create a cluster
    create_cluster() body(NewCluster) -> ProcessReport = action(Post, "/cluster");
    /// Show the progress or the report of creating the cluster
    cluster_creation() -> crate::creation::CreationShown = get("/cluster/creation");
    /// Change the cluster settings
    change_cluster() body(ClusterChange) -> ClusterView = govern(Patch, "/cluster");
    /// Destroy the cluster
    destroy_cluster() query(Removal) -> ProcessReport = action(Delete, "/cluster");
    /// Add a node
    add_node() body(Admit) -> ProcessReport = action(Post, "/cluster/nodes");
    /// Pause, drain or resume a node
    change_node(node: &str) body(NodeChange) -> ClusterView = govern(Patch, "/cluster/nodes/{node}");
    /// Evict a node
    evict_node(node: &str) query(Removal) -> ProcessReport = action(Delete, "/cluster/nodes/{node}");
    /// Set the witness
    set_witness() body(Admit) -> ProcessReport = action(Post, "/cluster/witness");
    /// Set a LUN as the witness
    set_disk_witness() body(crate::cluster::ArrayLun) -> ProcessReport = action(Post, "/cluster/witness/disk");
    /// Remove the witness
    remove_witness() -> ProcessReport = action(Delete, "/cluster/witness");
    /// Change a cluster network
    change_network() body(NetworkChange) -> ClusterView = govern(Put, "/cluster/networks");
    /// Show the live migration settings
    moves() -> Moves = get("/cluster/moves");
    /// Change the live migration settings; omitted fields are reset to their defaults
    set_moves() body(Moves) -> ClusterView = govern(Put, "/cluster/moves");
    /// Set a DNS key
    set_key(key: &str) body(KeyText) -> ClusterView = govern(Put, "/cluster/keys/{key}");
    /// Delete a DNS key
    remove_key(key: &str) -> ClusterView = govern(Delete, "/cluster/keys/{key}");
    /// Add a cluster disk
    add_cluster_disk() body(NewDisk) -> ProcessReport = action(Post, "/cluster/disks");
    /// Remove a cluster disk; its data is kept
    remove_cluster_disk(disk: &str) -> ProcessReport = action(Delete, "/cluster/disks/{disk}");
    /// Create a role
    add_role() body(NewRole) -> ClusterView = govern(Post, "/cluster/roles");
    /// Change a role
    set_role(role: &str) body(RoleText) -> ClusterView = govern(Put, "/cluster/roles/{role}");
    /// Delete a role
    remove_role(role: &str) -> ClusterView = govern(Delete, "/cluster/roles/{role}");
    /// Start a role
    start_role(role: &str) -> ClusterView = govern(Post, "/cluster/roles/{role}/start").by(Operator);
    /// Stop a role
    stop_role(role: &str) -> ClusterView = govern(Post, "/cluster/roles/{role}/stop").by(Operator);
    /// Move a role; a running VM is live-migrated
    move_role(role: &str) body(MoveRole) -> ClusterView = action(Post, "/cluster/roles/{role}/move").by(Operator);
    /// Confirm the fencing of a role; the role must be stopped on its failed node
    absolve_role(role: &str) -> ClusterView = action(Post, "/cluster/roles/{role}/absolve").by(Operator);
    /// Simulate a resource failure in a role
    fail_resource(role: &str) body(FailResource) -> ClusterView = action(Post, "/cluster/roles/{role}/fail");
    /// List cluster events
    cluster_events() query(ClusterEventQuery) -> Vec<ClusterEvent> = get("/cluster/events");
    /// Get the logs of all members
    cluster_log() query(LogQuery) -> LogView = get("/cluster/log").by(Operator);
    /// Force quorum; this node continues without the unreachable members
    force_quorum() body(ForceQuorum) -> ProcessReport = action(Post, "/cluster/force");
    /// Upgrade the feature level of the cluster
    upgrade_cluster() -> ClusterView = action(Post, "/cluster/upgrade");

    // Virtual machines

    /// List VMs
    machines() -> Vec<MachineView> = get("/cluster/machines");
    /// Create a VM
    add_machine() body(NewMachine) -> ClusterView = govern(Post, "/cluster/machines");
    /// Show a VM and its runtime status
    machine(role: &str) -> MachineView = get("/cluster/machines/{role}");
    /// Control a VM; the actions are pause, resume, reset, power button, eject and insert
    ask_machine(role: &str) body(Ask) -> Guest = action(Post, "/cluster/machines/{role}/ask").by(Operator);
    /// Stop a VM; shut it down, power it off or save its state, and optionally restart or migrate it
    end_machine(role: &str) body(EndMachine) -> ClusterView = action(Post, "/cluster/machines/{role}/end").by(Operator);
    /// Cancel the migration of a VM; the VM keeps running on its source node
    keep_machine(role: &str) -> ClusterView = action(Post, "/cluster/machines/{role}/stay").by(Operator);
    /// Open the console of a VM: VNC over a WebSocket, compatible with noVNC
    screen() = get("/cluster/machines/{role}/screen").by(Operator).becomes_socket();
    /// Open the serial console of a VM over a WebSocket; one client at a time
    serial() = get("/cluster/machines/{role}/serial").by(Operator).becomes_socket();
    /// List past live migrations, oldest first
    journeys() -> Vec<Journey> = get("/cluster/journeys");

    // Cluster validation

    /// Validate hosts for a cluster
    start_validation() body(NewValidation) -> ValidationStarted = action(Post, "/validation");
    /// Show the progress or the report of a validation
    validation(id: u64) query(ValidationQuery) -> ValidationView = get("/validation/{id}");
    /// Show the report of a validation as an HTML page
    validation_html(id: u64) -> String = get("/validation/{id}/html");
    /// Cancel a validation
    give_up_validation(id: u64) -> () = action(Delete, "/validation/{id}");
    /// List validation reports
    validations() -> Vec<ValidationEntry> = get("/validations");

    // Users, sessions and tokens

    /// Check whether the first administrator must be created
    setup_status() -> Beginning = get("/setup").by_anybody();
    /// Create the first administrator and sign in
    set_up() body(Begin) -> Session = action(Post, "/setup").by_anybody();
    /// Show the authenticated user
    session() -> Session = get("/session");
    /// Sign in
    sign_in() body(SignIn) -> Session = action(Post, "/session").by_anybody();
    /// Sign out
    sign_out() -> () = govern(Delete, "/session").by(Viewer);
    /// Change your own password
    set_own_password() body(OwnPassword) -> () = govern(Put, "/session/password").by(Viewer);
    /// Create a personal API token
    own_token() body(OwnAccess) -> AccessMade = action(Post, "/session/token").by_anybody();
    /// List users
    users() -> Vec<UserView> = get("/users").by(Administrator);
    /// Create a user
    add_user() body(NewUser) -> UserMade = govern(Post, "/users");
    /// Change a user
    change_user(user: &str) body(UserChange) -> () = govern(Patch, "/users/{user}");
    /// Delete a user and end the user's sessions
    remove_user(user: &str) -> () = govern(Delete, "/users/{user}");
    /// List API tokens, without secrets
    tokens() -> Vec<TokenView> = get("/tokens").by(Administrator);
    /// Create an API token
    add_token() body(NewAccess) -> AccessMade = govern(Post, "/tokens");
    /// Delete an API token
    remove_token(token: &str) -> () = govern(Delete, "/tokens/{token}");
}
