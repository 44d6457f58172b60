//! All tests.

use std::fmt;

use doctor::check::{Category, Judged};

use crate::evidence::Evidence;
use crate::rules::{cluster, disks, inventory, machines, network, system};

/// A test.
pub struct Test {
    /// Its name for programs and on the command line; never changes.
    pub name: &'static str,
    /// Its name for people.
    pub title: &'static str,
    /// Its chapter.
    pub category: Category,
    /// What is done to find out.
    pub does: &'static str,
    pub(crate) needs: Need,
    pub(crate) rule: Rule,
}

impl fmt::Debug for Test {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Test").field("name", &self.name).finish()
    }
}

/// What has to be found out, besides what each host tells of itself.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Need {
    /// Nothing more.
    Hosts,
    /// Clocks and names.
    Compared,
    /// Ways between hosts.
    Ways,
    /// Disks at portals.
    Units,
    /// Reads of disks.
    Reads,
    /// Reservations and writes.
    Trials,
}

/// Who judges.
pub(crate) enum Rule {
    /// A rule of this crate.
    Ours(fn(&Evidence) -> Judged),
    /// The doctor's check of the same name, on each host.
    Doctor,
}

macro_rules! tests {
    ($($category:ident $name:literal $title:literal $needs:ident $rule:expr, $does:literal;)*) => {
        /// All tests, in the order of a report.
        pub static TESTS: &[Test] = &[$(Test {
            name: $name,
            title: $title,
            category: Category::$category,
            does: $does,
            needs: Need::$needs,
            rule: $rule,
        }),*];
    };
}

use Rule::{Doctor, Ours};

tests! {
    Inventory "hosts" "Hosts" Hosts Ours(inventory::hosts),
        "listed machines, systems and releases";
    Inventory "interfaces" "Network interfaces" Hosts Ours(inventory::interfaces),
        "listed interfaces with their addresses";
    Inventory "local-disks" "Disks of the hosts" Hosts Ours(inventory::disks),
        "listed block devices and what uses them";
    Inventory "initiators" "Initiators" Hosts Ours(inventory::initiators),
        "listed the names by which storage knows the hosts";
    Inventory "services" "Services" Hosts Ours(inventory::services),
        "listed the services that run";
    Inventory "packages" "Packages" Hosts Ours(inventory::packages),
        "listed versions of what a cluster works with";

    System "answers" "Hosts answer" Hosts Ours(system::answers),
        "asked every host for what is known of it";
    System "identity" "Hosts are told apart" Hosts Ours(system::identity),
        "compared names, identities and initiator names";
    System "releases" "Releases" Hosts Ours(system::releases),
        "compared versions of Sanctum, kernels and distributions";
    System "time" "Clocks agree" Compared Ours(system::time),
        "asked every host for its clock several times and took the quickest answer";
    System "clock" "Clocks are kept right" Hosts Doctor,
        "asked each host who keeps its clock right";
    System "names" "Names lead to the hosts" Compared Ours(system::names),
        "let every host look up the names of all";
    System "kernel" "Kernels" Hosts Doctor,
        "looked at each host's kernel";
    System "memory" "Memory" Hosts Doctor,
        "looked at each host's memory";
    System "programs" "Programs" Hosts Ours(system::programs),
        "looked for the programs that make disks and file systems usable";
    System "block-device" "LUNs as block devices" Hosts Doctor,
        "looked for a way from a LUN to a block device on each host";
    System "failed-services" "Failed services" Hosts Ours(system::services),
        "asked each host's system for services that have failed, and for other cluster managers";

    Network "networks" "Networks" Hosts Ours(network::networks),
        "compared the networks that each host is in";
    Network "separation" "More than one way" Hosts Ours(network::separation),
        "looked at what carries each network";
    Network "prefixes" "Networks mean the same everywhere" Hosts Ours(network::prefixes),
        "compared prefixes and packet sizes of interfaces in one network";
    Network "address-sources" "Addresses stay" Hosts Ours(network::sources),
        "looked for addresses that end by themselves";
    Network "same-segment" "One interface a network" Hosts Doctor,
        "looked for hosts with two interfaces in one network";
    Network "duplicate-address" "Addresses used once" Hosts Doctor,
        "asked on every network who else has the hosts' addresses";
    Network "bond" "Bonds" Hosts Doctor,
        "looked at the members of bonds";
    Network "firewall" "Firewalls" Hosts Doctor,
        "read the rules for the port by which hosts speak with each other";
    Network "communication" "Hosts reach each other" Ways Ours(network::communication),
        "sent packets from every host to every other one, over every network they share";
    Network "packet-size" "Packets arrive whole" Ways Ours(network::packet_size),
        "sent the largest packets of each interface, which must not be fragmented";
    Network "machine-port" "Ports for machines" Ways Ours(network::machine_port),
        "connected from every host to every other one, over every network they share";

    Storage "space" "Space for data" Hosts Doctor,
        "looked at the file system of each data directory";
    Storage "disk-speed" "Speed of data directories" Hosts Doctor,
        "wrote 8 MiB and some small synced blocks into a file without a name, on each host";
    Storage "potential-disks" "Potential cluster disks" Units Ours(disks::potential),
        "let every host log in to the targets and list their units";
    Storage "disk-identity" "Identity of disks" Units Ours(disks::identity),
        "read the identification page (VPD 83h) of each disk";
    Storage "disk-paths" "Paths to disks" Units Ours(disks::paths),
        "logged in to each portal of each target, from every host";
    Storage "disk-latency" "Time of disks" Reads Ours(disks::latency),
        "read 100 blocks all over each disk, from every host";
    Storage "persistent-reservations" "Persistent reservations" Trials Ours(disks::reservations),
        "used each action that a cluster needs, with two hosts";
    Storage "disk-arbitration" "Arbitration" Trials Ours(disks::arbitration),
        "let each host win each disk, while the others try to get it";
    Storage "multiple-arbitration" "Arbitration of all at once" Trials Ours(disks::race),
        "let all hosts reserve each disk at the same time";
    Storage "disk-failover" "Failover of disks" Trials Ours(disks::failover),
        "moved each disk from host to host; each read what the last owner wrote, and wrote itself";
    Storage "simultaneous-failover" "Failover of all disks at once" Trials Ours(disks::at_once),
        "moved all disks from one host to another at the same time";

    VirtualMachines "qemu" "QEMU" Hosts Ours(machines::qemu),
        "asked QEMU on each host which machines it knows";
    VirtualMachines "virtualization" "Virtualization" Hosts Ours(machines::virtualization),
        "had each host's processor run a guest of a few instructions";
    VirtualMachines "processors" "Processors" Hosts Ours(machines::processors),
        "compared vendors, features, and the models that guests can have";
    VirtualMachines "migration-network" "Network for moves" Hosts Ours(machines::migration_network),
        "compared the nodes' addresses with the cluster's networks for migration";
    VirtualMachines "move-ports" "Ports for moves" Ways Ours(machines::move_ports),
        "connected from every host to every other one, at a port by which virtual machines come";
    VirtualMachines "move-firewall" "Firewalls and moves" Hosts Doctor,
        "read the rules for the ports by which virtual machines come";
    VirtualMachines "bridges" "Bridges" Hosts Ours(machines::bridges),
        "compared the networks of bridges that have one name";
    VirtualMachines "machine-memory" "Room for a lost node's machines" Hosts Ours(machines::memory),
        "tried for each node where its virtual machines would go";
    VirtualMachines "machine-parts" "What machines ask for" Hosts Ours(machines::parts),
        "looked for what not every virtual machine needs, and compared each machine with the nodes that may have it";

    Cluster "single-failure" "Independence of SAN and witness" Units Ours(cluster::independence),
        "compared the addresses of portals and witness with those of the nodes";
    Cluster "quorum" "Votes" Hosts Ours(cluster::quorum),
        "counted the votes and what may fail";
    Cluster "cluster-nodes" "Nodes" Hosts Ours(cluster::nodes),
        "read the state of each node";
    Cluster "cluster-roles" "Roles" Hosts Ours(cluster::roles),
        "read the state of each role";
    Cluster "cluster-networks" "Networks of the cluster" Hosts Ours(cluster::networks),
        "compared the cluster's networks with those that nodes have";
    Cluster "cluster-disks" "Disks of the cluster" Units Ours(cluster::disks),
        "looked for each cluster disk from every node";
    Cluster "feature-level" "Feature level" Hosts Ours(cluster::feature_level),
        "compared what the nodes' releases can do with what the cluster uses";
    Cluster "timing" "Times" Ways Ours(cluster::timing),
        "compared measured times of networks and disks with the cluster's";
}
