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

use std::collections::BTreeMap;

use serde_json::Value;

use super::Method::{self, Delete, Get, Patch, Post, Put};
use super::Operation;
use super::define::operations;
use crate::branch::{
    BranchChange, BranchSettings, CertificateView, CertificateWithKey, Content, Fetched, KeyChange,
    KeyExported, NewContent, PackageExport, PackageImport, Published, UnderPassphrase,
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
use crate::view::{
    AccountView, Applied, Decision, DeviceView, Difference, Folder, HistoryEntry, InterfaceView,
    IsnsShown, LunAdded, News, NextEvents, Performance, PolicyShown, PortalView, Rates, RuleView,
    SecretStored, SessionInfo, SettingsApplied, SettingsShown, Status, TargetView, Task,
};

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

    /// The whole service at a glance
    status() -> Status = get("/status");
    /// All targets, in the order of the settings
    targets() -> Vec<TargetView> = get("/targets").paged();
    /// Adds a target
    add_target() body(Target) -> Applied = operate(Post, "/targets");
    /// A target
    target(target: &str) -> TargetView = get("/targets/{target}");
    /// Changes a target
    change_target(target: &str) body(TargetChange) -> Applied = operate(Patch, "/targets/{target}");
    /// Removes a target; what its LUNs hold stays
    remove_target(target: &str) -> Applied = operate(Delete, "/targets/{target}");
    /// Shows a device as a LUN of a target
    add_lun(target: &str) body(NewLun) -> LunAdded = operate(Post, "/targets/{target}/luns");
    /// Changes a LUN
    change_lun(target: &str, number: u16) body(LunChange) -> Applied
        = operate(Patch, "/targets/{target}/luns/{number}");
    /// Takes a LUN away; its device stays
    remove_lun(target: &str, number: u16) -> Applied = operate(Delete, "/targets/{target}/luns/{number}");
    /// The access rules of a target; the first that matches decides
    rules(target: &str) -> Vec<RuleView> = get("/targets/{target}/access");
    /// Adds an access rule
    add_rule(target: &str) body(NewRule) -> Applied = operate(Post, "/targets/{target}/access");
    /// What the rules say to an initiator, portal by portal
    decisions(target: &str) query(Visitor) -> Vec<Decision> = get("/targets/{target}/access/decision");
    /// Replaces an access rule
    set_rule(target: &str, position: usize) body(AccessRule) -> Applied
        = operate(Put, "/targets/{target}/access/{position}");
    /// Removes an access rule
    remove_rule(target: &str, position: usize) -> Applied = operate(Delete, "/targets/{target}/access/{position}");
    /// Moves an access rule
    move_rule(target: &str, position: usize) body(MoveRule) -> Applied
        = operate(Post, "/targets/{target}/access/{position}/move");
    /// All devices, in the order of the settings
    devices() -> Vec<DeviceView> = get("/devices").paged();
    // The answer comes before the work has ended.
    /// Adds a device, and makes what it needs
    add_device() body(NewDevice) -> Task = operate(Post, "/devices");
    /// A device
    device(device: &str) -> DeviceView = get("/devices/{device}");
    /// Changes a device
    change_device(device: &str) body(DeviceChange) -> Applied = operate(Patch, "/devices/{device}");
    /// Removes a device; its file stays unless told otherwise
    remove_device(device: &str) query(DeviceRemoval) -> Applied = operate(Delete, "/devices/{device}");
    /// Opens a device anew, or puts a medium back
    load_device(device: &str) -> () = operate(Post, "/devices/{device}/load");
    /// Takes the medium of a removable device out
    eject_device(device: &str) -> () = operate(Post, "/devices/{device}/eject");
    /// Clears all persistent reservations of a device
    clear_reservations(device: &str) -> () = operate(Delete, "/devices/{device}/reservations");
    /// Gives a device to a failover cluster
    claim_device(device: &str) body(Value) -> () = govern(Put, "/devices/{device}/cluster");
    /// Takes a device away from its cluster
    release_device(device: &str) -> () = govern(Delete, "/devices/{device}/cluster");
    /// Carries out what a cluster has signed: who may write to its disk
    advance_owner() body(Value) -> () = action(Post, "/owners");
    /// All portals
    portals() -> Vec<PortalView> = get("/portals");
    /// Adds a portal
    add_portal() body(Portal) -> Applied = operate(Post, "/portals");
    /// Has a portal listen or not
    change_portal(portal: &str) body(PortalChange) -> Applied = operate(Patch, "/portals/{portal}");
    /// Removes a portal
    remove_portal(portal: &str) -> Applied = operate(Delete, "/portals/{portal}");
    /// Has a portal take no new sessions, and asks the initiators that are there to log out
    drain_portal(portal: &str) body(Drain) -> Applied = operate(Put, "/portals/{portal}/drain");
    /// Has a portal take sessions again
    resume_portal(portal: &str) -> Applied = operate(Delete, "/portals/{portal}/drain");
    /// The iSNS server that is told of portals and targets
    isns() -> IsnsShown = get("/isns");
    /// Names an iSNS server to tell of portals and targets
    set_isns() body(Isns) -> Applied = operate(Put, "/isns");
    /// Tells no iSNS server any more
    remove_isns() -> Applied = operate(Delete, "/isns");
    /// All CHAP accounts, without their secrets
    accounts() -> Vec<AccountView> = get("/chap").paged();
    /// Adds a CHAP account
    add_account() body(NewAccount) -> SecretStored = operate(Post, "/chap");
    /// Removes a CHAP account
    remove_account(user: &str) -> Applied = operate(Delete, "/chap/{user}");
    /// Gives a CHAP account another secret
    set_secret(user: &str) body(NewSecret) -> SecretStored = operate(Put, "/chap/{user}/secret");
    /// What initiators have to prove to see which targets there are
    discovery() -> Authentication = get("/discovery");
    /// Sets what initiators have to prove to see which targets there are
    set_discovery() body(Authentication) -> Applied = operate(Put, "/discovery");
    /// All sessions of initiators
    sessions() -> Vec<SessionInfo> = get("/sessions").paged();
    /// Ends a session; its initiator may come back
    drop_session(tsih: u16) -> () = operate(Delete, "/sessions/{tsih}");
    /// Events, the newest ones unless told otherwise
    events() query(EventQuery) -> Vec<events::Event> = get("/events");
    /// Waits for events that come
    next_events() query(EventQuery) -> NextEvents = get("/events/next");
    /// Events as they come, as server-sent events; ends now and then, and is to be asked for again
    event_stream() = get("/events/stream").streams::<News>();
    /// What went over the devices
    performance() query(PerformanceQuery) -> Performance = get("/performance");
    /// What went over each device in the last step
    device_performance() -> BTreeMap<String, Rates> = get("/performance/devices");
    /// All metrics: OpenMetrics, or the Prometheus text format with `Accept: text/plain`
    metrics() = get("/metrics").answers_text();
    /// Work that takes long, with what has ended lately
    tasks() -> Vec<Task> = get("/tasks");
    /// A task; waits for news where asked to
    task(id: u64) query(TaskQuery) -> Task = get("/tasks/{id}");
    /// Cancels a task
    cancel_task(id: u64) -> Task = operate(Delete, "/tasks/{id}");

    // Settings

    /// The settings in force, without secrets
    settings() -> SettingsShown = get("/settings");
    /// The settings; with a passphrase also their secrets
    export_settings() body(Export) -> SettingsShown = govern(Post, "/settings/export").without_change_query();
    /// The generations that are kept
    history() -> Vec<HistoryEntry> = get("/settings/history");
    /// An earlier generation
    settings_of(generation: u64) -> SettingsShown = get("/settings/history/{generation}");
    /// What applying a document would change
    diff_settings() body(SettingsText) -> Difference = govern(Post, "/settings/diff").dry_run();
    /// Puts a whole document into force
    apply_settings() body(SettingsText) -> SettingsApplied = govern(Post, "/settings/apply");
    /// Returns to an earlier generation
    roll_back() body(Rollback) -> SettingsApplied = govern(Post, "/settings/rollback");
    /// What is fixed from elsewhere
    policy() -> PolicyShown = get("/settings/policy");
    /// What putting a policy in force would change
    diff_policy() body(PolicyText) -> Difference = govern(Post, "/settings/policy/diff").dry_run();
    /// Changes the settings to a policy, and keeps them so
    set_policy() body(PolicyText) -> SettingsApplied = govern(Put, "/settings/policy");
    /// Takes the policy away; the settings stay as they are
    remove_policy() -> () = govern(Delete, "/settings/policy");

    // Initiator

    /// The initiator of this host
    initiator() -> InitiatorView = get("/initiator");
    /// Names this host to targets
    set_initiator_name() body(NewName) -> Applied = operate(Put, "/initiator/name");
    /// Adds a place to look for targets at
    add_discovery_portal() body(NewDiscoveryPortal) -> Applied = operate(Post, "/initiator/portals");
    /// Removes a place to look for targets at
    remove_discovery_portal(address: &str) -> Applied = operate(Delete, "/initiator/portals/{address}");
    /// Looks for targets
    discover() body(Discover) -> Discovered = operate(Post, "/initiator/discover");
    /// LUNs that are disks of this host
    attachments() -> Vec<AttachmentView> = get("/initiator/attachments");
    /// Makes LUNs disks of this host
    connect() body(Connect) -> Connected = operate(Post, "/initiator/attachments");
    /// Changes an attachment
    change_attachment(attachment: &str) body(AttachmentChange) -> Applied
        = operate(Patch, "/initiator/attachments/{attachment}");
    /// Takes a disk off this host for good
    disconnect(attachment: &str) -> Applied = operate(Delete, "/initiator/attachments/{attachment}");
    /// The disks of this host
    disks() query(DiskQuery) -> Vec<Disk> = get("/disks");
    /// Brings an attached disk online
    disk_online(disk: &str) -> AttachmentView = operate(Post, "/disks/{disk}/online");
    /// Takes an attached disk offline
    disk_offline(disk: &str) -> AttachmentView = operate(Post, "/disks/{disk}/offline");
    /// Gives a disk a partition and a file system
    initialize_disk(disk: &str) body(Initialize) -> Task = govern(Post, "/disks/{disk}/initialize");
    /// Makes a disk blank
    wipe_disk(disk: &str) body(Wipe) -> Task = govern(Post, "/disks/{disk}/wipe");
    /// Looks at a disk anew, which may have grown
    rescan_disk(disk: &str) -> Rescanned = operate(Post, "/disks/{disk}/rescan");

    // Branch cache

    /// The branch cache of this host
    branch() -> crate::branch::Status = get("/branch");
    /// The settings of the branch cache
    branch_settings() -> BranchSettings = get("/branch/settings");
    /// Changes parts of the branch cache's settings
    change_branch() body(BranchChange) -> Applied = govern(Patch, "/branch/settings");
    /// What is published, in the order of the settings
    branch_contents() -> Vec<Content> = get("/branch/contents").paged();
    // What the service may read goes to whoever may ask.
    /// Publishes a directory, or what another server has
    add_branch_content() body(NewContent) -> Applied = govern(Post, "/branch/contents");
    /// What is published under a path
    branch_content(content: &str) -> Content = get("/branch/contents/{content}");
    /// Publishes something in the place of another
    replace_branch_content(content: &str) body(NewContent) -> Applied = govern(Put, "/branch/contents/{content}");
    /// Publishes something no more; it stays where it is
    remove_branch_content(content: &str) -> Applied = govern(Delete, "/branch/contents/{content}");
    /// What programs of this host have asked for, the latest first
    branch_fetched() -> Vec<Fetched> = get("/branch/fetched").by(Operator).paged();
    /// Empties the cache of blocks
    flush_branch() -> () = operate(Post, "/branch/flush");
    /// Makes the hashes of what is published, ahead of its first use
    publish_branch() body(Published) -> Task = operate(Post, "/branch/publish");
    /// Writes blocks of what is published into a file with which a branch begins
    export_branch_package() body(PackageExport) -> Task = govern(Post, "/branch/package/export");
    /// Takes the blocks of such a file into the cache
    import_branch_package() body(PackageImport) -> Task = govern(Post, "/branch/package/import");
    /// Gives the content server another key; branches fetch everything again
    set_branch_key() body(KeyChange) -> () = govern(Put, "/branch/key");
    /// The content server's key, under a passphrase, for other servers
    export_branch_key() body(UnderPassphrase) -> KeyExported = govern(Post, "/branch/key/export");
    /// The certificate for HTTPS and for offers to the hosted cache
    branch_certificate() -> CertificateView = get("/branch/certificate").by(Administrator);
    /// The certificate with its key, for another server of the same name
    export_branch_certificate() -> CertificateWithKey = govern(Post, "/branch/certificate/export");
    /// Puts another certificate with its key in place
    import_branch_certificate() body(CertificateWithKey) -> CertificateView = govern(Put, "/branch/certificate");

    // Host

    /// What others know this host by
    host() -> HostView = get("/host");
    /// The network interfaces of this host
    interfaces() -> Vec<InterfaceView> = get("/host/interfaces");
    /// What is in a directory of this host; only administrators look beyond that of the images
    folder() query(FolderQuery) -> Folder = get("/host/folder").by(Operator);
    /// This document
    openapi() -> Value = get("/openapi.json");
    /// Sets where other machines reach this host
    set_listen() body(Listen) -> HostView = govern(Put, "/host/listen");
    /// Sets where people and programs reach this host
    set_console() body(ConsoleAt) -> HostView = govern(Put, "/host/console");
    /// Makes a token that lets a cluster do one thing with this host
    make_token() body(NewToken) -> TokenMade = action(Post, "/host/tokens");
    /// Has this host forget a cluster
    forget_cluster() query(Forget) -> HostView = action(Delete, "/host/cluster");

    // Failover cluster

    /// The failover cluster
    cluster_view() query(ClusterQuery) -> ClusterView = get("/cluster");
    /// Makes a cluster of this host and others
    create_cluster() body(NewCluster) -> ProcessReport = action(Post, "/cluster");
    /// Changes what the cluster is as a whole
    change_cluster() body(ClusterChange) -> ClusterView = govern(Patch, "/cluster");
    /// Ends the cluster
    destroy_cluster() query(Removal) -> ProcessReport = action(Delete, "/cluster");
    /// Takes a host into the cluster
    add_node() body(Admit) -> ProcessReport = action(Post, "/cluster/nodes");
    /// Has a node take roles or not
    change_node(node: &str) body(NodeChange) -> ClusterView = govern(Patch, "/cluster/nodes/{node}");
    /// Puts a node out of the cluster
    evict_node(node: &str) query(Removal) -> ProcessReport = action(Delete, "/cluster/nodes/{node}");
    /// Gives the cluster a witness
    set_witness() body(Admit) -> ProcessReport = action(Post, "/cluster/witness");
    /// Takes the cluster's witness away
    remove_witness() -> ProcessReport = action(Delete, "/cluster/witness");
    /// Says what a network is for
    change_network() body(NetworkChange) -> ClusterView = govern(Put, "/cluster/networks");
    /// The rules for moves of virtual machines
    moves() -> Moves = get("/cluster/moves");
    /// Sets the rules for moves of virtual machines; what is absent is as in a new cluster
    set_moves() body(Moves) -> ClusterView = govern(Put, "/cluster/moves");
    /// Keeps a key that a DNS server knows roles by
    set_key(key: &str) body(KeyText) -> ClusterView = govern(Put, "/cluster/keys/{key}");
    /// Forgets a key
    remove_key(key: &str) -> ClusterView = govern(Delete, "/cluster/keys/{key}");
    /// Makes a LUN a cluster disk
    add_cluster_disk() body(NewDisk) -> ProcessReport = action(Post, "/cluster/disks");
    /// Lets a cluster disk go; what it holds stays
    remove_cluster_disk(disk: &str) -> ProcessReport = action(Delete, "/cluster/disks/{disk}");
    /// Makes a role
    add_role() body(NewRole) -> ClusterView = govern(Post, "/cluster/roles");
    /// Changes a role
    set_role(role: &str) body(RoleText) -> ClusterView = govern(Put, "/cluster/roles/{role}");
    /// Removes a role
    remove_role(role: &str) -> ClusterView = govern(Delete, "/cluster/roles/{role}");
    /// Starts a role
    start_role(role: &str) -> ClusterView = govern(Post, "/cluster/roles/{role}/start").by(Operator);
    /// Stops a role
    stop_role(role: &str) -> ClusterView = govern(Post, "/cluster/roles/{role}/stop").by(Operator);
    /// Moves a role to another node
    move_role(role: &str) body(MoveRole) -> ClusterView = action(Post, "/cluster/roles/{role}/move").by(Operator);
    /// Takes somebody's word that nothing of a role runs any more where it was lost
    absolve_role(role: &str) -> ClusterView = action(Post, "/cluster/roles/{role}/absolve").by(Operator);
    /// Has a resource fail, to see what happens
    fail_resource(role: &str) body(FailResource) -> ClusterView = action(Post, "/cluster/roles/{role}/fail");
    /// Events of the cluster
    cluster_events() query(ClusterEventQuery) -> Vec<ClusterEvent> = get("/cluster/events");
    /// The logs of all members
    cluster_log() query(LogQuery) -> LogView = get("/cluster/log").by(Operator);
    /// Has this node go on without those that it does not reach
    force_quorum() body(ForceQuorum) -> ProcessReport = action(Post, "/cluster/force");
    /// Has the cluster use what all its members can do now
    upgrade_cluster() -> ClusterView = action(Post, "/cluster/upgrade");

    // Virtual machines

    /// The virtual machines of the cluster
    machines() -> Vec<MachineView> = get("/cluster/machines");
    /// Makes a virtual machine
    add_machine() body(NewMachine) -> ClusterView = govern(Post, "/cluster/machines");
    /// A virtual machine, and how it is where it runs
    machine(role: &str) -> MachineView = get("/cluster/machines/{role}");
    /// Pauses a virtual machine, resumes or resets it, or presses its power button
    ask_machine(role: &str) body(Ask) -> Guest = action(Post, "/cluster/machines/{role}/ask").by(Operator);
    /// Shuts a virtual machine down, switches it off, or keeps its memory; and has it start again or go elsewhere, where asked to
    end_machine(role: &str) body(EndMachine) -> ClusterView = action(Post, "/cluster/machines/{role}/end").by(Operator);
    /// Calls off the move of a virtual machine, also one that has not begun: it runs on where it is
    keep_machine(role: &str) -> ClusterView = action(Post, "/cluster/machines/{role}/stay").by(Operator);
    /// The screen of a virtual machine: VNC over a WebSocket, as noVNC speaks it
    screen() = get("/cluster/machines/{role}/screen").by(Operator).becomes_socket();
    /// The serial line of a virtual machine, byte for byte over a WebSocket; one at a time has it
    serial() = get("/cluster/machines/{role}/serial").by(Operator).becomes_socket();
    /// Moves of virtual machines while they ran, oldest first
    journeys() -> Vec<Journey> = get("/cluster/journeys");

    // Cluster validation

    /// Tests hosts for a cluster
    start_validation() body(NewValidation) -> ValidationStarted = action(Post, "/validation");
    /// How tests stand, or their report
    validation(id: u64) query(ValidationQuery) -> ValidationView = get("/validation/{id}");
    /// Gives tests up that are under way
    give_up_validation(id: u64) -> () = action(Delete, "/validation/{id}");
    /// The reports that are kept
    validations() -> Vec<ValidationEntry> = get("/validations");

    // Users, sessions and tokens

    /// Whether the first administrator is still to be made
    setup_status() -> Beginning = get("/setup").by_anybody();
    /// Makes the first administrator, who is signed in then
    set_up() body(Begin) -> Session = action(Post, "/setup").by_anybody();
    /// Who asks
    session() -> Session = get("/session");
    /// Signs in
    sign_in() body(SignIn) -> Session = action(Post, "/session").by_anybody();
    /// Signs out
    sign_out() -> () = govern(Delete, "/session").by(Viewer);
    /// Gives oneself another password
    set_own_password() body(OwnPassword) -> () = govern(Put, "/session/password").by(Viewer);
    /// Makes a token of one's own for a program
    own_token() body(OwnAccess) -> AccessMade = action(Post, "/session/token").by_anybody();
    /// All users
    users() -> Vec<UserView> = get("/users").by(Administrator);
    /// Adds a user
    add_user() body(NewUser) -> UserMade = govern(Post, "/users");
    /// Changes a user
    change_user(user: &str) body(UserChange) -> () = govern(Patch, "/users/{user}");
    /// Removes a user, who is signed out everywhere
    remove_user(user: &str) -> () = govern(Delete, "/users/{user}");
    /// All tokens, without their secrets
    tokens() -> Vec<TokenView> = get("/tokens").by(Administrator);
    /// Makes a token for a program
    add_token() body(NewAccess) -> AccessMade = govern(Post, "/tokens");
    /// Ends a token
    remove_token(token: &str) -> () = govern(Delete, "/tokens/{token}");
}
