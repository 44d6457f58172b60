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
        "listed hardware, operating systems and releases";
    Inventory "interfaces" "Network interfaces" Hosts Ours(inventory::interfaces),
        "listed interfaces with their addresses";
    Inventory "local-disks" "Local disks" Hosts Ours(inventory::disks),
        "listed block devices and their use";
    Inventory "initiators" "Initiators" Hosts Ours(inventory::initiators),
        "listed the initiator names of each host";
    Inventory "services" "Services" Hosts Ours(inventory::services),
        "listed running services";
    Inventory "packages" "Packages" Hosts Ours(inventory::packages),
        "listed the versions of packages that the cluster uses";

    System "answers" "Host reachability" Hosts Ours(system::answers),
        "requested the inventory of each host";
    System "identity" "Unique host identities" Hosts Ours(system::identity),
        "compared host names, host keys and initiator names";
    System "releases" "Releases" Hosts Ours(system::releases),
        "compared versions of Sanctum, kernels and distributions";
    System "time" "Clock skew" Compared Ours(system::time),
        "sampled each host's clock several times and used the fastest response";
    System "clock" "Time synchronization" Hosts Doctor,
        "checked the time synchronization service on each host";
    System "names" "Name resolution" Compared Ours(system::names),
        "resolved the names of all hosts on each host";
    System "kernel" "Kernels" Hosts Doctor,
        "checked each host's kernel";
    System "memory" "Memory" Hosts Doctor,
        "checked each host's memory";
    System "programs" "Required programs" Hosts Ours(system::programs),
        "checked for the required disk and file system tools";
    System "block-device" "LUNs as block devices" Hosts Doctor,
        "checked that each host can attach a LUN as a block device";
    System "failed-services" "Failed services" Hosts Ours(system::services),
        "checked each host for failed services and other cluster managers";

    Network "networks" "Networks" Hosts Ours(network::networks),
        "compared the subnets of all hosts";
    Network "separation" "Network redundancy" Hosts Ours(network::separation),
        "checked the physical interfaces of each network";
    Network "prefixes" "Prefix length and MTU" Hosts Ours(network::prefixes),
        "compared the prefix lengths and MTUs of the interfaces in each network";
    Network "address-sources" "Static addresses" Hosts Ours(network::sources),
        "checked for addresses assigned by DHCP";
    Network "same-segment" "One interface per subnet" Hosts Doctor,
        "checked for hosts with two interfaces in the same subnet";
    Network "duplicate-address" "Duplicate addresses" Hosts Doctor,
        "probed each network for other devices that use the hosts' addresses";
    Network "bond" "Bonds" Hosts Doctor,
        "checked the members of each bond";
    Network "firewall" "Firewalls" Hosts Doctor,
        "checked the firewall rules for the cluster port";
    Network "communication" "Network connectivity" Ways Ours(network::communication),
        "sent packets between all hosts on every shared network";
    Network "packet-size" "Path MTU" Ways Ours(network::packet_size),
        "sent unfragmented packets of each interface's MTU";
    Network "machine-port" "Cluster port" Ways Ours(network::machine_port),
        "opened TCP connections between all hosts on every shared network";

    Storage "space" "Data directory space" Hosts Doctor,
        "checked the free space of each data directory";
    Storage "disk-speed" "Data directory speed" Hosts Doctor,
        "wrote 8 MiB and several small synchronous blocks to a temporary file on each host";
    Storage "potential-disks" "Potential cluster disks" Units Ours(disks::potential),
        "logged in to the targets from each host and listed their LUNs";
    Storage "disk-identity" "Disk identifiers" Units Ours(disks::identity),
        "read the identification page (VPD 83h) of each disk";
    Storage "disk-paths" "Multipath" Units Ours(disks::paths),
        "logged in to each portal of each target, from every host";
    Storage "disk-latency" "Disk latency" Reads Ours(disks::latency),
        "read 100 blocks across each disk from every host";
    Storage "persistent-reservations" "Persistent reservations" Trials Ours(disks::reservations),
        "tested each reservation command that the cluster requires, with two hosts";
    Storage "disk-arbitration" "Disk arbitration" Trials Ours(disks::arbitration),
        "reserved each disk from each host while the other hosts tried to take it";
    Storage "multiple-arbitration" "Simultaneous arbitration" Trials Ours(disks::race),
        "reserved each disk from all hosts at the same time";
    Storage "disk-failover" "Disk failover" Trials Ours(disks::failover),
        "moved each disk from host to host; each host verified the previous owner's data and wrote its own";
    Storage "simultaneous-failover" "Simultaneous disk failover" Trials Ours(disks::at_once),
        "moved all disks from one host to another at the same time";

    VirtualMachines "qemu" "QEMU" Hosts Ours(machines::qemu),
        "listed the machine types that QEMU supports on each host";
    VirtualMachines "virtualization" "Virtualization" Hosts Ours(machines::virtualization),
        "ran a minimal KVM guest on each host";
    VirtualMachines "processors" "CPUs" Hosts Ours(machines::processors),
        "compared CPU vendors, features and supported CPU models";
    VirtualMachines "migration-network" "Migration network" Hosts Ours(machines::migration_network),
        "compared the nodes' addresses with the cluster's migration networks";
    VirtualMachines "move-ports" "Migration ports" Ways Ours(machines::move_ports),
        "connected to a live migration port between all hosts";
    VirtualMachines "move-firewall" "Migration firewall rules" Hosts Doctor,
        "checked the firewall rules for the live migration ports";
    VirtualMachines "bridges" "Bridges" Hosts Ours(machines::bridges),
        "compared the subnets of bridges with the same name";
    VirtualMachines "machine-memory" "VM failover capacity" Hosts Ours(machines::memory),
        "simulated the failover of each node's VMs";
    VirtualMachines "machine-parts" "VM requirements" Hosts Ours(machines::parts),
        "checked optional VM packages, and compared each VM's requirements with its possible owners";

    Cluster "single-failure" "SAN and witness independence" Units Ours(cluster::independence),
        "compared the portal and witness addresses with the node addresses";
    Cluster "quorum" "Quorum" Hosts Ours(cluster::quorum),
        "counted the votes and the failures that the cluster tolerates";
    Cluster "cluster-nodes" "Nodes" Hosts Ours(cluster::nodes),
        "read the state of each node";
    Cluster "cluster-roles" "Roles" Hosts Ours(cluster::roles),
        "read the state of each role";
    Cluster "cluster-networks" "Cluster networks" Hosts Ours(cluster::networks),
        "compared the cluster's networks with each node's subnets";
    Cluster "cluster-disks" "Cluster disks" Units Ours(cluster::disks),
        "checked that every node can access each cluster disk";
    Cluster "feature-level" "Feature level" Hosts Ours(cluster::feature_level),
        "compared the cluster's feature level with the levels that the nodes support";
    Cluster "timing" "Heartbeat timeout" Ways Ours(cluster::timing),
        "compared the measured network and disk latency with the heartbeat timeout";
}
