//! What a cluster tells people: numbered events, each with its cause and the next step.
//!
//! Numbers are stable: a release may add some and never gives an old one another meaning. The state
//! keeps what is particular to an event ([`Event`]); what is the same for all of a kind stands in the
//! [`Catalogue entry`](Entry).

use serde::{Deserialize, Serialize};

use crate::model::Millis;

/// How much an event matters.
#[derive(
    Clone, Copy, Debug, Default, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize,
)]
#[serde(rename_all = "kebab-case")]
pub enum Severity {
    /// Worth knowing; nothing to do.
    #[default]
    Info,
    /// Not as it should be; service goes on.
    Warning,
    /// Something failed.
    Error,
    /// Data or service is at stake; act now.
    Critical,
}

/// Something that happened.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Event {
    /// Grows by one with each event; the first is 1.
    pub id: u64,
    /// When, by the clock of who asked for what caused it.
    pub at: Millis,
    /// Its number in the catalogue; one of a later release may be unknown here.
    pub number: u16,
    /// What it is about: a node, a role, a disk.
    pub about: String,
    /// What is particular to it, as a sentence; may be empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub detail: String,
}

impl Event {
    /// What the catalogue says of it.
    #[must_use]
    pub fn entry(&self) -> Option<&'static Entry> {
        entry(self.number)
    }

    /// Whether it tells that a resource of a role failed.
    #[must_use]
    pub fn is_failure(&self) -> bool {
        const FAILURES: [Code; 8] = [
            Code::ResourceFailed,
            Code::DiskMissing,
            Code::MountFailed,
            Code::ReservationLost,
            Code::DiskDamaged,
            Code::AddressTaken,
            Code::AddressFailed,
            Code::NameFailed,
        ];
        FAILURES.iter().any(|code| code.number() == self.number)
    }
}

/// An event to be, noted by a member.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Note {
    /// Its number in the catalogue.
    pub number: u16,
    /// Current phase.
    pub about: String,
    /// What is particular to it.
    #[serde(default)]
    pub detail: String,
}

impl Note {
    /// An event of this kind.
    #[must_use]
    pub fn new(code: Code, about: &str, detail: &str) -> Self {
        Self {
            number: code.number(),
            about: about.to_owned(),
            detail: detail.to_owned(),
        }
    }
}

/// What is the same for all events of a kind.
#[derive(Debug, Eq, PartialEq)]
pub struct Entry {
    /// Its kind.
    pub code: Code,
    /// Stable name for programs.
    pub name: &'static str,
    /// How much it matters.
    pub severity: Severity,
    /// What happened, as a sentence about [`Event::about`].
    pub text: &'static str,
    /// Why it happens.
    pub cause: &'static str,
    /// What a person may do; empty where there is nothing.
    pub next_step: &'static str,
}

/// The entry of a number.
#[must_use]
pub fn entry(number: u16) -> Option<&'static Entry> {
    CATALOGUE.iter().find(|entry| entry.code.number() == number)
}

macro_rules! catalogue {
    ($($code:ident = $number:literal, $name:literal, $severity:ident, $text:literal,
        $cause:literal, $next:literal;)*) => {
        /// Kinds of events, by their stable numbers.
        #[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
        #[repr(u16)]
        pub enum Code {
            $(#[doc = $text] $code = $number,)*
        }

        impl Code {
            /// The number that stands in events.
            #[must_use]
            pub const fn number(self) -> u16 {
                self as u16
            }
        }

        /// All that is known.
        pub const CATALOGUE: &[Entry] = &[$(Entry {
            code: Code::$code,
            name: $name,
            severity: Severity::$severity,
            text: $text,
            cause: $cause,
            next_step: $next,
        },)*];
    };
}

// 1xx nodes, 2xx quorum and witness, 3xx roles, 4xx disks, 5xx networks, 6xx database and upgrade,
// 7xx what administrators changed.
catalogue! {
    NodeJoined = 100, "node-joined", Info, "The node joined the cluster.",
        "The node started or became reachable again.", "";
    NodeLost = 101, "node-lost", Critical, "The node is down; its roles fail over to other nodes.",
        "No heartbeat arrived on any network: the node crashed, hung or lost its network.",
        "Check the node's power, console and cables, then run `sanctum cluster validate`.";
    NodeRebooted = 102, "node-rebooted", Warning, "The node rebooted.",
        "The node came back from a reboot or crash, which stopped its roles.",
        "If the reboot was not planned, check the node's system log for the cause.";
    NodeQuarantined = 104, "node-quarantined", Error,
        "The node is quarantined and takes only roles that no other node can run.",
        "The node went down too often within an hour.", "Fix the cause, then run `sanctum cluster node resume NODE`.";
    QuarantineOver = 105, "quarantine-over", Info, "The node left quarantine and takes roles again.",
        "The quarantine expired, or an administrator resumed the node.", "";
    NodeRefused = 106, "node-refused", Error, "A host could not join the cluster.",
        "The host's identity, token or release was not accepted.",
        "Check that the host runs the cluster's release, and create a new token there with `sanctum host token --for \
         join`.";
    LinkLost = 107, "link-lost", Warning, "Two nodes lost each other's heartbeats on all networks.",
        "The networks between the nodes are down, or a firewall blocks the heartbeats.",
        "Run `sanctum cluster validate --only network`.";
    LinkBack = 108, "link-back", Info, "Heartbeats between two nodes were restored.", "", "";
    NodeRemoved = 109, "node-removed", Info, "The node was evicted from the cluster.",
        "An administrator evicted the node.", "";
    NodeOff = 110, "node-off", Info, "The node went down while the cluster was stopped.", "", "";
    QuorumLost = 200, "quorum-lost", Critical, "The node lost quorum and stopped its roles.",
        "The node could not reach a majority of the voters, or it hung.",
        "Check the node's networks and load, and the witness, then run `sanctum cluster validate`.";
    QuorumForced = 202, "quorum-forced", Critical, "Quorum was forced.",
        "An administrator forced this node to continue without the other voters.",
        "Run `sanctum cluster forget` on each of the other nodes, then add them again with `sanctum cluster node \
         add`.";
    TwoSides = 204, "two-sides", Critical, "Split brain: two partitions of the cluster ran independently.",
        "Quorum was forced while the other partition was still running.",
        "Run `sanctum cluster forget` on the nodes where quorum was not forced, then add them again with `sanctum \
         cluster node add`.";
    WitnessLost = 210, "witness-lost", Warning, "The witness is unreachable.",
        "The witness host or disk, or the network to it, is down. One more failure may cost the cluster its quorum.",
        "Check the witness and its network, or replace the witness with `sanctum cluster witness set`.";
    WitnessBack = 211, "witness-back", Info, "The witness is reachable again.", "", "";
    WitnessFailing = 212, "witness-failing", Error, "The witness cannot save the cluster state.",
        "The cluster database on the witness cannot be written, was rolled back, or has exceeded its size limit.",
        "Check the witness's disk and its free space, then run `sanctum cluster witness set` again.";
    RoleStarted = 300, "role-started", Info, "The role is starting.", "", "";
    RoleMoved = 301, "role-moved", Info, "The role is moving to another node.", "", "";
    RoleStopped = 302, "role-stopped", Info, "The role was stopped.", "", "";
    ResourceFailed = 303, "resource-failed", Error, "A resource of the role failed.",
        "The resource did not start, stopped unexpectedly or failed its health check.",
        "Check `sanctum cluster role show ROLE` and `sanctum cluster log`.";
    RoleGivenUp = 304, "role-given-up", Critical, "The role failed and will not be restarted automatically.",
        "The role exceeded its failover limit (`max-failovers`).",
        "Fix the failed resource, then run `sanctum cluster role start ROLE`.";
    RoleHomeless = 305, "role-homeless", Error, "No node can run the role.",
        "The role's possible owners are down or paused, or lack something that the role requires.",
        "Fix the problem that `sanctum cluster role show ROLE` lists for each node, or add possible owners.";
    ResourceStuck = 306, "resource-stuck", Critical, "A resource of the role cannot be stopped.",
        "A forced stop also failed. The role does not start on another node while the resource may still be running.",
        "Reboot the node. Or verify that the role is stopped there, then run `sanctum cluster role confirm-fenced \
         ROLE`.";
    RoleAbsolved = 307, "role-absolved", Warning,
        "An administrator confirmed that the role is stopped on its failed node.",
        "The cluster no longer waits for that node before it starts the role elsewhere.", "";
    DrainWaits = 308, "drain-waits", Warning, "The role cannot move off the draining node.",
        "No other node can run the role now.",
        "Fix the problem listed for each node, or stop the role with `sanctum cluster role stop ROLE`.";
    FailureTested = 309, "failure-tested", Info, "An administrator simulated a resource failure.",
        "The failure is a test of restart and failover.", "";
    MachineMoved = 310, "machine-moved", Info, "The live migration of the VM completed.", "", "";
    MachineStays = 311, "machine-stays", Warning,
        "The live migration did not complete; the VM keeps running on its node.",
        "The migration was canceled, the destination could not run the VM, or the network is too slow or down.",
        "Fix the reported cause, then run `sanctum vm migrate VM` again. A draining node retries automatically.";
    MovesReadable = 312, "moves-readable", Warning, "Live migrations are no longer encrypted.",
        "An administrator disabled encryption. Anyone who can capture traffic between the nodes can read guest \
         memory.",
        "Restrict the migration network to the nodes, or run `sanctum vm migration-settings --encrypted on`.";
    MachineLeaves = 315, "machine-leaves", Info, "A live migration of the VM started.",
        "An administrator requested the migration, or the cluster is moving the VM off its node.", "";
    ClockBehind = 316, "clock-behind", Warning, "The guest's clock may be behind.",
        "The guest did not run during a migration or while its state was saved, and the guest agent did not set the \
         clock.",
        "Set the clock in the guest, or enable NTP there.";
    MachineOff = 317, "machine-off", Info, "The guest shut down; the VM stays off.",
        "The guest operating system powered off the VM.", "To start the VM again, run `sanctum vm start VM`.";
    MemoryNotKept = 318, "memory-not-kept", Warning, "The VM's memory could not be saved, so the guest is shut down or, if that fails, powered off.",
        "The state disk is too small, contains other data or does not respond.",
        "Fix or replace the disk that `state-disk` names in the VM's definition.";
    RoomShort = 320, "room-short", Warning, "The cluster lacks the capacity to fail over all VMs if one node fails.",
        "The other nodes have too little free memory, or cannot run these VMs.",
        "Add memory or a node, or stop VMs that are not needed.";
    RoomBack = 321, "room-back", Info, "The cluster again has the capacity to fail over the VMs of any one node.", "",
        "";
    MaintenanceOn = 330, "maintenance-on", Info, "Maintenance mode is on: nothing is monitored, restarted or moved.",
        "", "When the work is done, run `sanctum cluster maintenance off`, with the role's name for a single role.";
    MaintenanceOff = 331, "maintenance-off", Info, "Maintenance mode is off.", "", "";
    DiskMissing = 400, "disk-missing", Error, "A cluster disk is unavailable.",
        "The SAN is down, or no longer presents the LUN to the node.", "Run `sanctum cluster validate --only storage`.";
    MountFailed = 401, "mount-failed", Error, "A file system could not be mounted.",
        "The file system is damaged, or the mount point is in use.",
        "Free the mount point, or stop the file system with `sanctum cluster resource stop` and run `fsck`.";
    ReservationLost = 402, "reservation-lost", Critical, "The owner lost its reservation on a cluster disk.",
        "Another host or tool preempted the reservation.",
        "Find the reservation holder with `sanctum cluster disk show DISK`.";
    DiskDamaged = 403, "disk-damaged", Critical, "A file system is damaged.",
        "The file system check found errors that it cannot repair automatically.",
        "Stop the file system with `sanctum cluster resource stop`, start the role, back up the disk, then run `fsck`.";
    DiskWaits = 405, "disk-waits", Warning, "All paths to a cluster disk are down; I/O is waiting.",
        "No portal of the disk's SAN responds, or the SAN refuses the login.", "Check the storage network, and the SAN's events and access rules.";
    PathLost = 406, "path-lost", Warning, "A path to a cluster disk is down; I/O continues on the other paths.",
        "A portal or the network to it is down.", "Check the portal and the storage network.";
    PathsBack = 407, "paths-back", Info, "All paths to a cluster disk are up again.", "", "";
    ProcessesKilled = 408, "processes-killed", Warning, "Processes were killed to unmount a role's file system.",
        "The processes had files open on the file system when the role stopped.",
        "Make the processes part of the role, or stop them before the role moves.";
    DiskLeftover = 409, "disk-leftover", Warning,
        "The role cannot return to a node because its disk is still in use there.",
        "A bind mount, a container or a process still holds the disk.",
        "On that node, remove the mount or stop the process that holds the disk.";
    FileSystemGrown = 410, "file-system-grown", Info, "A file system was grown to the size of its disk.", "", "";
    FileSystemNotGrown = 411, "file-system-not-grown", Warning,
        "A file system could not be grown to the size of its disk.",
        "The file system is on a partition, or the resize tool failed.",
        "Extend the partition or fix the reported error. Sanctum tries again when the disk size changes or the role \
         starts.";
    StorageExcluded = 420, "storage-excluded", Error, "The server is excluded from the replicated storage.",
        "Its disks did not respond on the storage network.",
        "Check the server, its storage link and `sanctum storage status`. It rejoins by itself.";
    StorageOff = 421, "storage-off", Info, "The replicated storage continues without the drained server.", "", "";
    StorageAdmitted = 422, "storage-admitted", Info, "The server rejoined the replicated storage.", "", "";
    StorageCurrent = 423, "storage-current", Info, "The server has all its copies of the replicated storage.", "", "";
    InterfaceFailed = 500, "interface-failed", Warning, "A network interface of the node failed.",
        "The interface has no carrier, is down or lost its address.",
        "Check the interface, the cable and the switch port.";
    NetworkSplit = 501, "network-split", Warning, "A network is partitioned.",
        "A switch or cable between the nodes failed.", "Run `sanctum cluster validate --only network`.";
    NetworkBack = 503, "network-back", Info, "The network is up again.", "", "";
    AddressTaken = 504, "address-taken", Error, "The role's IP address is in use by another host.",
        "Another device on the network responds to the address.",
        "Find that device by the reported MAC address, and give the device or the role a different IP address.";
    AddressFailed = 505, "address-failed", Error, "The role's IP address could not be assigned.",
        "The node has no interface in the address's subnet.",
        "Compare the address with `sanctum cluster network list`.";
    NameFailed = 506, "name-failed", Warning, "The role's DNS name could not be registered.",
        "The DNS server refused the update or did not respond.", "Check the resource's DNS server and TSIG key.";
    UplinkDown = 507, "uplink-down", Error, "The node lost its link to a client network.",
        "A cable or switch failed. The node's roles move to a node with a link, if there is one.",
        "Check the cable and the switch port.";
    UplinkUp = 508, "uplink-up", Info, "The node's link to a client network is up again.", "", "";
    DatabaseReplaced = 602, "database-replaced", Warning, "The node rejoined with a new copy of the cluster database.",
        "The previous copy was lost or damaged.", "Check the disk that holds the node's data directory.";
    DatabaseFailing = 601, "database-failing", Critical,
        "A cluster member cannot write its copy of the cluster database.", "The member's disk is full or failing.",
        "Check the disk that holds the member's data directory, and its free space.";
    ReleaseMixed = 610, "release-mixed", Warning, "Cluster members run different releases.",
        "A rolling upgrade is in progress.", "Upgrade the remaining members, then run `sanctum cluster upgrade`.";
    LevelRaised = 611, "level-raised", Info, "The cluster's feature level was raised.",
        "An administrator completed a rolling upgrade.", "";
    Founded = 700, "founded", Info, "The cluster was created.", "", "";
    Changed = 701, "changed", Info, "The cluster configuration changed.", "", "";
    ClusterStopped = 710, "cluster-stopped", Info, "The cluster is stopping all roles.", "",
        "To start them again, run `sanctum cluster start`.";
    ClusterStarted = 711, "cluster-started", Info, "The cluster is starting its roles.", "", "";
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn numbers_and_names_are_unique_and_whoever_alarms_says_what_to_do() {
        let names: BTreeSet<_> = CATALOGUE.iter().map(|entry| entry.name).collect();
        assert_eq!(names.len(), CATALOGUE.len());
        for each in CATALOGUE {
            assert_eq!(entry(each.code.number()), Some(each));
            let alarming = each.severity >= Severity::Error;
            assert!(!alarming || !each.cause.is_empty(), "{each:?}");
            assert!(!alarming || !each.next_step.is_empty(), "{each:?}");
        }
        assert_eq!(entry(0), None);
    }

    /// Programs and people know events by these.
    #[test]
    fn numbers_are_stable() {
        let line = |entry: &Entry| format!("{} {}", entry.code.number(), entry.name);
        let lines: Vec<_> = CATALOGUE.iter().map(line).collect();
        insta::assert_snapshot!(lines.join("\n"));
    }
}
