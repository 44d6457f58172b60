//! The table. Who adds an operation adds a line here, and its handler to the service's routes.

use std::collections::BTreeMap;

use serde_json::Value;

use super::Method::{self, Delete, Patch, Post, Put};
use super::{Operation, shape};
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
use crate::config::{Authentication, Drain, Isns, Portal, Target};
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
    Change, DeviceChange, DeviceRemoval, EventQuery, Export, FolderQuery, LunChange, MoveRule,
    NewAccount, NewDevice, NewLun, NewRule, NewSecret, PerformanceQuery, PolicyText, PortalChange,
    Rollback, SettingsText, TargetChange, TaskQuery, Visitor,
};
use crate::view::{
    AccountView, Applied, Decision, DeviceView, Difference, Folder, HistoryEntry, InterfaceView,
    IsnsShown, LunAdded, News, NextEvents, Performance, PolicyShown, PortalView, Rates, RuleView,
    SecretStored, SessionInfo, SettingsApplied, SettingsShown, Status, TargetView, Task,
};

/// Everything, by what it is about.
pub(super) const OPERATIONS: &[&[Operation]] = &[
    SAN, SETTINGS, INITIATOR, BRANCH, HOST, CLUSTER, MACHINES, VALIDATION, PEOPLE,
];

const fn get<T: schemars::JsonSchema>(path: &'static str, about: &'static str) -> Operation {
    Operation::get::<T>(path, about)
}

/// What operators may do.
const fn operate(method: Method, path: &'static str, about: &'static str) -> Operation {
    Operation::change(method, path, about).by(Operator)
}

/// What only administrators may do.
const fn govern(method: Method, path: &'static str, about: &'static str) -> Operation {
    Operation::change(method, path, about)
}

/// What changes a cluster, whose own events tell of it; administrators alone, for a role runs programs as root on
/// every node.
const fn cluster(method: Method, path: &'static str, about: &'static str) -> Operation {
    Operation::new(method, path, about).answers::<ClusterView>()
}

/// What changes what people have said that the cluster is.
const fn define(method: Method, path: &'static str, about: &'static str) -> Operation {
    cluster(method, path, about).on_condition()
}

#[rustfmt::skip]
const SAN: &[Operation] = &[
    get::<Status>("/status", "The whole service at a glance"),
    get::<Vec<TargetView>>("/targets", "All targets, in the order of the settings").paged(),
    operate(Post, "/targets", "Adds a target").takes::<Target>().answers::<Applied>(),
    get::<TargetView>("/targets/{target}", "A target"),
    operate(Patch, "/targets/{target}", "Changes a target").takes::<TargetChange>().answers::<Applied>(),
    operate(Delete, "/targets/{target}", "Removes a target; what its LUNs hold stays").answers::<Applied>(),
    operate(Post, "/targets/{target}/luns", "Shows a device as a LUN of a target").takes::<NewLun>().answers::<LunAdded>(),
    operate(Patch, "/targets/{target}/luns/{number}", "Changes a LUN").takes::<LunChange>().answers::<Applied>(),
    operate(Delete, "/targets/{target}/luns/{number}", "Takes a LUN away; its device stays").answers::<Applied>(),
    get::<Vec<RuleView>>("/targets/{target}/access", "The access rules of a target; the first that matches decides"),
    operate(Post, "/targets/{target}/access", "Adds an access rule").takes::<NewRule>().answers::<Applied>(),
    get::<Vec<Decision>>("/targets/{target}/access/decision", "What the rules say to an initiator, portal by portal")
        .asks(&[shape::<Visitor>]),
    operate(Delete, "/targets/{target}/access/{position}", "Removes an access rule").answers::<Applied>(),
    operate(Post, "/targets/{target}/access/{position}/move", "Moves an access rule").takes::<MoveRule>().answers::<Applied>(),
    get::<Vec<DeviceView>>("/devices", "All devices, in the order of the settings").paged(),
    // The answer comes before the work has ended.
    operate(Post, "/devices", "Adds a device, and makes what it needs").takes::<NewDevice>().answers::<Task>(),
    get::<DeviceView>("/devices/{device}", "A device"),
    operate(Patch, "/devices/{device}", "Changes a device").takes::<DeviceChange>().answers::<Applied>(),
    operate(Delete, "/devices/{device}", "Removes a device; its file stays unless told otherwise")
        .asks(&[shape::<Change>, shape::<DeviceRemoval>]).answers::<Applied>(),
    operate(Post, "/devices/{device}/load", "Opens a device anew, or puts a medium back"),
    operate(Post, "/devices/{device}/eject", "Takes the medium of a removable device out"),
    operate(Delete, "/devices/{device}/reservations", "Clears all persistent reservations of a device"),
    govern(Put, "/devices/{device}/cluster", "Gives a device to a failover cluster").takes::<Value>(),
    govern(Delete, "/devices/{device}/cluster", "Takes a device away from its cluster"),
    Operation::new(Post, "/owners", "Carries out what a cluster has signed: who may write to its disk").takes::<Value>(),
    get::<Vec<PortalView>>("/portals", "All portals"),
    operate(Post, "/portals", "Adds a portal").takes::<Portal>().answers::<Applied>(),
    operate(Patch, "/portals/{portal}", "Has a portal listen or not").takes::<PortalChange>().answers::<Applied>(),
    operate(Delete, "/portals/{portal}", "Removes a portal").answers::<Applied>(),
    operate(Put, "/portals/{portal}/drain", "Has a portal take no new sessions, and asks the initiators that are there to log out")
        .takes::<Drain>().answers::<Applied>(),
    operate(Delete, "/portals/{portal}/drain", "Has a portal take sessions again").answers::<Applied>(),
    get::<IsnsShown>("/isns", "The iSNS server that is told of portals and targets"),
    operate(Put, "/isns", "Names an iSNS server to tell of portals and targets").takes::<Isns>().answers::<Applied>(),
    operate(Delete, "/isns", "Tells no iSNS server any more").answers::<Applied>(),
    get::<Vec<AccountView>>("/chap", "All CHAP accounts, without their secrets").paged(),
    operate(Post, "/chap", "Adds a CHAP account").takes::<NewAccount>().answers::<SecretStored>(),
    operate(Delete, "/chap/{user}", "Removes a CHAP account").answers::<Applied>(),
    operate(Put, "/chap/{user}/secret", "Gives a CHAP account another secret").takes::<NewSecret>().answers::<SecretStored>(),
    get::<Authentication>("/discovery", "What initiators have to prove to see which targets there are"),
    operate(Put, "/discovery", "Sets what initiators have to prove to see which targets there are")
        .takes::<Authentication>().answers::<Applied>(),
    get::<Vec<SessionInfo>>("/sessions", "All sessions of initiators").paged(),
    operate(Delete, "/sessions/{tsih}", "Ends a session; its initiator may come back"),
    get::<Vec<events::Event>>("/events", "Events, the newest ones unless told otherwise").asks(&[shape::<EventQuery>]),
    get::<NextEvents>("/events/next", "Waits for events that come").asks(&[shape::<EventQuery>]),
    Operation::get::<News>("/events/stream", "Events as they come, as server-sent events; ends now and then, and is to be asked for again")
        .streams::<News>(),
    get::<Performance>("/performance", "What went over the devices").asks(&[shape::<PerformanceQuery>]),
    get::<BTreeMap<String, Rates>>("/performance/devices", "What went over each device in the last step"),
    Operation::get::<String>("/metrics", "All figures, for Prometheus (OpenMetrics)").answers_text(),
    get::<Vec<Task>>("/tasks", "Work that takes long, with what has ended lately"),
    get::<Task>("/tasks/{id}", "A task; waits for news where asked to").asks(&[shape::<TaskQuery>]),
    operate(Delete, "/tasks/{id}", "Cancels a task").answers::<Task>(),
];

#[rustfmt::skip]
const SETTINGS: &[Operation] = &[
    get::<SettingsShown>("/settings", "The settings in force, without secrets"),
    govern(Post, "/settings/export", "The settings; with a passphrase also their secrets")
        .asks(&[]).takes::<Export>().answers::<SettingsShown>(),
    get::<Vec<HistoryEntry>>("/settings/history", "The generations that are kept"),
    get::<SettingsShown>("/settings/history/{generation}", "An earlier generation"),
    govern(Post, "/settings/diff", "What applying a document would change").asks(&[]).takes::<SettingsText>().answers::<Difference>(),
    govern(Post, "/settings/apply", "Puts a whole document into force").takes::<SettingsText>().answers::<SettingsApplied>(),
    govern(Post, "/settings/rollback", "Returns to an earlier generation").takes::<Rollback>().answers::<SettingsApplied>(),
    get::<PolicyShown>("/settings/policy", "What is fixed from elsewhere"),
    govern(Post, "/settings/policy/diff", "What putting a policy in force would change")
        .asks(&[]).takes::<PolicyText>().answers::<Difference>(),
    govern(Put, "/settings/policy", "Changes the settings to a policy, and keeps them so").takes::<PolicyText>().answers::<SettingsApplied>(),
    govern(Delete, "/settings/policy", "Takes the policy away; the settings stay as they are"),
];

#[rustfmt::skip]
const INITIATOR: &[Operation] = &[
    get::<InitiatorView>("/initiator", "The initiator of this host"),
    operate(Put, "/initiator/name", "Names this host to targets").takes::<NewName>().answers::<Applied>(),
    operate(Post, "/initiator/portals", "Adds a place to look for targets at").takes::<NewDiscoveryPortal>().answers::<Applied>(),
    operate(Delete, "/initiator/portals/{address}", "Removes a place to look for targets at").answers::<Applied>(),
    operate(Post, "/initiator/discover", "Looks for targets").takes::<Discover>().answers::<Discovered>(),
    get::<Vec<AttachmentView>>("/initiator/attachments", "LUNs that are disks of this host"),
    operate(Post, "/initiator/attachments", "Makes LUNs disks of this host").takes::<Connect>().answers::<Connected>(),
    operate(Patch, "/initiator/attachments/{attachment}", "Changes an attachment").takes::<AttachmentChange>().answers::<Applied>(),
    operate(Delete, "/initiator/attachments/{attachment}", "Takes a disk off this host for good").answers::<Applied>(),
    get::<Vec<Disk>>("/disks", "The disks of this host").asks(&[shape::<DiskQuery>]),
    operate(Post, "/disks/{disk}/online", "Brings an attached disk online").answers::<AttachmentView>(),
    operate(Post, "/disks/{disk}/offline", "Takes an attached disk offline").answers::<AttachmentView>(),
    govern(Post, "/disks/{disk}/initialize", "Gives a disk a partition and a file system").takes::<Initialize>().answers::<Task>(),
    govern(Post, "/disks/{disk}/wipe", "Makes a disk blank").takes::<Wipe>().answers::<Task>(),
    operate(Post, "/disks/{disk}/rescan", "Looks at a disk anew, which may have grown").answers::<Rescanned>(),
];

#[rustfmt::skip]
const BRANCH: &[Operation] = &[
    get::<crate::branch::Status>("/branch", "The branch cache of this host"),
    get::<BranchSettings>("/branch/settings", "The settings of the branch cache"),
    govern(Patch, "/branch/settings", "Changes parts of the branch cache's settings").takes::<BranchChange>().answers::<Applied>(),
    get::<Vec<Content>>("/branch/contents", "What is published, in the order of the settings").paged(),
    // What the service may read goes to whoever may ask.
    govern(Post, "/branch/contents", "Publishes a directory, or what another server has").takes::<NewContent>().answers::<Applied>(),
    get::<Content>("/branch/contents/{content}", "What is published under a path"),
    govern(Put, "/branch/contents/{content}", "Publishes something in the place of another").takes::<NewContent>().answers::<Applied>(),
    govern(Delete, "/branch/contents/{content}", "Publishes something no more; it stays where it is").answers::<Applied>(),
    get::<Vec<Fetched>>("/branch/fetched", "What programs of this host have asked for, the latest first").by(Operator).paged(),
    operate(Post, "/branch/flush", "Empties the cache of blocks"),
    operate(Post, "/branch/publish", "Makes the hashes of what is published, ahead of its first use").takes::<Published>().answers::<Task>(),
    govern(Post, "/branch/package/export", "Writes blocks of what is published into a file with which a branch begins")
        .takes::<PackageExport>().answers::<Task>(),
    govern(Post, "/branch/package/import", "Takes the blocks of such a file into the cache").takes::<PackageImport>().answers::<Task>(),
    govern(Put, "/branch/key", "Gives the content server another key; branches fetch everything again").takes::<KeyChange>(),
    govern(Post, "/branch/key/export", "The content server's key, under a passphrase, for other servers")
        .takes::<UnderPassphrase>().answers::<KeyExported>(),
    get::<CertificateView>("/branch/certificate", "The certificate for HTTPS and for offers to the hosted cache").by(Administrator),
    govern(Post, "/branch/certificate/export", "The certificate with its key, for another server of the same name")
        .answers::<CertificateWithKey>(),
    govern(Put, "/branch/certificate", "Puts another certificate with its key in place")
        .takes::<CertificateWithKey>().answers::<CertificateView>(),
];

#[rustfmt::skip]
const HOST: &[Operation] = &[
    get::<HostView>("/host", "What others know this host by"),
    get::<Vec<InterfaceView>>("/host/interfaces", "The network interfaces of this host"),
    get::<Folder>("/host/folder", "What is in a directory of this host; only administrators look beyond that of the images")
        .by(Operator).asks(&[shape::<FolderQuery>]),
    get::<Value>("/openapi.json", "This document"),
    govern(Put, "/host/listen", "Sets where other machines reach this host").takes::<Listen>().answers::<HostView>(),
    govern(Put, "/host/console", "Sets where people and programs reach this host").takes::<ConsoleAt>().answers::<HostView>(),
    Operation::new(Post, "/host/tokens", "Makes a token that lets a cluster do one thing with this host")
        .takes::<NewToken>().answers::<TokenMade>(),
    Operation::new(Delete, "/host/cluster", "Has this host forget a cluster").asks(&[shape::<Forget>]).answers::<HostView>(),
];

#[rustfmt::skip]
const CLUSTER: &[Operation] = &[
    get::<ClusterView>("/cluster", "The failover cluster").asks(&[shape::<ClusterQuery>]),
    cluster(Post, "/cluster", "Makes a cluster of this host and others").takes::<NewCluster>().answers::<ProcessReport>(),
    define(Patch, "/cluster", "Changes what the cluster is as a whole").takes::<ClusterChange>(),
    cluster(Delete, "/cluster", "Ends the cluster").asks(&[shape::<Removal>]).answers::<ProcessReport>(),
    cluster(Post, "/cluster/nodes", "Takes a host into the cluster").takes::<Admit>().answers::<ProcessReport>(),
    define(Patch, "/cluster/nodes/{node}", "Has a node take roles or not").takes::<NodeChange>(),
    cluster(Delete, "/cluster/nodes/{node}", "Puts a node out of the cluster").asks(&[shape::<Removal>]).answers::<ProcessReport>(),
    cluster(Post, "/cluster/witness", "Gives the cluster a witness").takes::<Admit>().answers::<ProcessReport>(),
    cluster(Delete, "/cluster/witness", "Takes the cluster's witness away").answers::<ProcessReport>(),
    define(Put, "/cluster/networks", "Says what a network is for").takes::<NetworkChange>(),
    get::<Moves>("/cluster/moves", "The rules for moves of virtual machines"),
    define(Put, "/cluster/moves", "Sets the rules for moves of virtual machines; what is absent is as in a new cluster")
        .takes::<Moves>(),
    define(Put, "/cluster/keys/{key}", "Keeps a key that a DNS server knows roles by").takes::<KeyText>(),
    define(Delete, "/cluster/keys/{key}", "Forgets a key"),
    cluster(Post, "/cluster/disks", "Makes a LUN a cluster disk").takes::<NewDisk>().answers::<ProcessReport>(),
    cluster(Delete, "/cluster/disks/{disk}", "Lets a cluster disk go; what it holds stays").answers::<ProcessReport>(),
    define(Post, "/cluster/roles", "Makes a role").takes::<NewRole>(),
    define(Put, "/cluster/roles/{role}", "Changes a role").takes::<RoleText>(),
    define(Delete, "/cluster/roles/{role}", "Removes a role"),
    define(Post, "/cluster/roles/{role}/start", "Starts a role").by(Operator),
    define(Post, "/cluster/roles/{role}/stop", "Stops a role").by(Operator),
    cluster(Post, "/cluster/roles/{role}/move", "Moves a role to another node").by(Operator).takes::<MoveRole>(),
    cluster(Post, "/cluster/roles/{role}/absolve", "Takes somebody's word that nothing of a role runs any more where it was lost").by(Operator),
    cluster(Post, "/cluster/roles/{role}/fail", "Has a resource fail, to see what happens").takes::<FailResource>(),
    get::<Vec<ClusterEvent>>("/cluster/events", "Events of the cluster").asks(&[shape::<ClusterEventQuery>]),
    get::<LogView>("/cluster/log", "The logs of all members").by(Operator).asks(&[shape::<LogQuery>]),
    cluster(Post, "/cluster/force", "Has this node go on without those that it does not reach")
        .takes::<ForceQuorum>().answers::<ProcessReport>(),
    cluster(Post, "/cluster/upgrade", "Has the cluster use what all its members can do now"),
];

#[rustfmt::skip]
const MACHINES: &[Operation] = &[
    get::<Vec<MachineView>>("/cluster/machines", "The virtual machines of the cluster"),
    define(Post, "/cluster/machines", "Makes a virtual machine").takes::<NewMachine>(),
    get::<MachineView>("/cluster/machines/{role}", "A virtual machine, and how it is where it runs"),
    cluster(Post, "/cluster/machines/{role}/ask", "Pauses a virtual machine, resumes or resets it, or presses its power button")
        .by(Operator).takes::<Ask>().answers::<Guest>(),
    cluster(Post, "/cluster/machines/{role}/end", "Shuts a virtual machine down, switches it off, or keeps its memory; and has it start again or go elsewhere, where asked to")
        .by(Operator).takes::<EndMachine>(),
    cluster(Post, "/cluster/machines/{role}/stay", "Calls off the move of a virtual machine, also one that has not begun: it runs on where it is")
        .by(Operator),
    get::<()>("/cluster/machines/{role}/screen", "The screen of a virtual machine: VNC over a WebSocket, as noVNC speaks it")
        .by(Operator).becomes_socket(),
    get::<()>("/cluster/machines/{role}/serial", "The serial line of a virtual machine, byte for byte over a WebSocket; one at a time has it")
        .by(Operator).becomes_socket(),
    get::<Vec<Journey>>("/cluster/journeys", "Moves of virtual machines while they ran, oldest first"),
];

#[rustfmt::skip]
const VALIDATION: &[Operation] = &[
    Operation::new(Post, "/validation", "Tests hosts for a cluster").takes::<NewValidation>().answers::<ValidationStarted>(),
    get::<ValidationView>("/validation/{id}", "How tests stand, or their report").asks(&[shape::<ValidationQuery>]),
    Operation::new(Delete, "/validation/{id}", "Gives tests up that are under way"),
    get::<Vec<ValidationEntry>>("/validations", "The reports that are kept"),
];

#[rustfmt::skip]
const PEOPLE: &[Operation] = &[
    get::<Beginning>("/setup", "Whether the first administrator is still to be made").by_anybody(),
    Operation::new(Post, "/setup", "Makes the first administrator, who is signed in then").by_anybody()
        .takes::<Begin>().answers::<Session>(),
    get::<Session>("/session", "Who asks"),
    Operation::new(Post, "/session", "Signs in").by_anybody().takes::<SignIn>().answers::<Session>(),
    govern(Delete, "/session", "Signs out").by(Viewer),
    govern(Put, "/session/password", "Gives oneself another password").by(Viewer).takes::<OwnPassword>(),
    Operation::new(Post, "/session/token", "Makes a token of one's own for a program").by_anybody()
        .takes::<OwnAccess>().answers::<AccessMade>(),
    get::<Vec<UserView>>("/users", "All users").by(Administrator),
    govern(Post, "/users", "Adds a user").takes::<NewUser>().answers::<UserMade>(),
    govern(Patch, "/users/{user}", "Changes a user").takes::<UserChange>(),
    govern(Delete, "/users/{user}", "Removes a user, who is signed out everywhere"),
    get::<Vec<TokenView>>("/tokens", "All tokens, without their secrets").by(Administrator),
    govern(Post, "/tokens", "Makes a token for a program").takes::<NewAccess>().answers::<AccessMade>(),
    govern(Delete, "/tokens/{token}", "Ends a token"),
];
