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
    /// What it is about.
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
    NodeJoined = 100, "node-joined", Info, "The node takes part.",
        "It started, or came back.", "";
    NodeLost = 101, "node-lost", Critical, "The node was lost; others take its roles over.",
        "No network heard it: it crashed, hangs, or is cut off.",
        "Look at the node's power, console and cables; then run `sanctum cluster validate`.";
    NodeRebooted = 102, "node-rebooted", Warning, "The node was started anew.",
        "Its roles ended with it.", "Look into the node's log for the reason.";
    NodeQuarantined = 104, "node-quarantined", Error, "The node gets no roles for a while, unless no other node can have them.",
        "It was lost too often within an hour.",
        "Mend the cause, then run `sanctum cluster node resume`.";
    QuarantineOver = 105, "quarantine-over", Info, "The node gets roles again.",
        "Its quarantine is over, or somebody ended it.", "";
    NodeRefused = 106, "node-refused", Error, "A host could not join.",
        "Its identity, token or release does not fit.",
        "Make a new join token on the host and compare the releases.";
    LinkLost = 107, "link-lost", Warning, "Two nodes do not hear each other on any network.",
        "The networks between them are broken, or a firewall is in the way.",
        "Run `sanctum cluster validate --only network`.";
    LinkBack = 108, "link-back", Info, "Two nodes hear each other again.", "", "";
    NodeRemoved = 109, "node-removed", Info, "The node is no member any more.",
        "An administrator put it out.", "";
    QuorumLost = 200, "quorum-lost", Critical, "The node had no quorum for a while, and has stopped its roles.",
        "It did not reach most voters, or stood still.",
        "Look at its networks, its load, and the witness; then run `sanctum cluster validate`.";
    QuorumForced = 202, "quorum-forced", Critical, "The quorum was forced.",
        "An administrator made this node go on alone.",
        "Nodes of the other side must join anew, with empty stores.";
    TwoSides = 204, "two-sides", Critical, "Two parts of the cluster have gone on apart.",
        "A quorum was forced while the other side lived.",
        "Remove the nodes of the side that was not forced, and let them join anew.";
    WitnessLost = 210, "witness-lost", Warning, "The witness does not answer.",
        "Its host or the network to it is down. One more loss may stop the cluster.",
        "Look at the host of the witness.";
    WitnessBack = 211, "witness-back", Info, "The witness answers again.", "", "";
    WitnessFailing = 212, "witness-failing", Error, "The witness cannot keep its state.",
        "Its store cannot be written.", "Look at the disk of the host that has it.";
    RoleStarted = 300, "role-started", Info, "The role is being started.", "", "";
    RoleMoved = 301, "role-moved", Info, "The role leaves its node.", "", "";
    RoleStopped = 302, "role-stopped", Info, "The role was stopped.", "", "";
    ResourceFailed = 303, "resource-failed", Error, "A resource failed.",
        "It ended, or does not do its work.", "Read the detail and the log of its node.";
    RoleGivenUp = 304, "role-given-up", Critical, "The role is not moved any more.",
        "It failed too often within its period.",
        "Mend the resource that failed, then run `sanctum cluster role start`.";
    RoleHomeless = 305, "role-homeless", Error, "No node can have the role.",
        "Its possible nodes are down or paused, or have no room for its virtual machine.",
        "Mend what the detail says of each node, or allow others.";
    ResourceStuck = 306, "resource-stuck", Critical, "A resource cannot be ended.",
        "It did not end by force either. The role is not started elsewhere while this may still run.",
        "Restart the node; or make sure that nothing of the role runs there and run \
         `sanctum cluster role absolve`.";
    RoleAbsolved = 307, "role-absolved", Warning, "Somebody vouched that nothing of the role runs.",
        "An administrator ended the wait for a node.", "";
    DrainWaits = 308, "drain-waits", Warning, "The role cannot leave the node that is drained.",
        "No other node can have it now.", "Mend what the detail says of each node, or stop the role.";
    FailureTested = 309, "failure-tested", Info, "Somebody asked for a failure of a resource.",
        "To see what happens.", "";
    MachineMoved = 310, "machine-moved", Info, "A virtual machine has moved while it ran.", "", "";
    MachineStays = 311, "machine-stays", Warning, "A virtual machine could not move; it runs on where it is.",
        "The other node could not take it, or the network between them is too slow or broken.",
        "Read the detail; a node that is drained tries again by itself.";
    MovesReadable = 312, "moves-readable", Warning, "Virtual machines move without encryption from now on.",
        "An administrator has turned it off: whoever can listen between the nodes can read the memory of guests.",
        "Let only nodes into the network for migration, or run `sanctum vm moves --encrypted on`.";
    MachineLeaves = 315, "machine-leaves", Info, "A virtual machine begins to move while it runs.",
        "Somebody has asked for that, or its node is drained.", "";
    ClockBehind = 316, "clock-behind", Warning, "The clock of a guest may be behind.",
        "The guest stood still while its machine moved or was off, and its agent has not set the clock.",
        "Set the clock in the guest, or let the guest ask a time server.";
    MachineOff = 317, "machine-off", Info, "A virtual machine was shut down by its guest; it stays off.",
        "Somebody has shut down the system in it.", "To have it run again: `sanctum vm start`.";
    MemoryNotKept = 318, "memory-not-kept", Warning, "The memory of a virtual machine could not be kept; it was shut down.",
        "The disk for that is too small, has something else on it, or does not answer.",
        "Read the detail, and mend the disk that `memory-on` names in its definition.";
    RoomShort = 320, "room-short", Warning, "The loss of one node would leave virtual machines without a place.",
        "The other nodes have too little memory, or nothing that could run them.",
        "Add memory or a node, or stop what is not needed.";
    RoomBack = 321, "room-back", Info, "Any one node may be lost again: the others have room for its virtual machines.", "", "";
    DiskMissing = 400, "disk-missing", Error, "A cluster disk cannot be found.",
        "Its SAN is down, or does not show it to the node any more.",
        "Run `sanctum cluster validate --only storage`.";
    MountFailed = 401, "mount-failed", Error, "A file system could not be mounted.",
        "It is damaged, or the folder is in use.", "Read the detail; run `fsck` while the role is stopped.";
    ReservationLost = 402, "reservation-lost", Critical, "A cluster disk was taken from its owner.",
        "Another host or tool preempted the reservation.",
        "Find who has it: `sanctum cluster disk show`.";
    DiskDamaged = 403, "disk-damaged", Critical, "A file system is damaged.",
        "Its check found errors that it did not mend.", "Stop the role, make a copy, run `fsck`.";
    DiskWaits = 405, "disk-waits", Warning, "A cluster disk waits for its paths.",
        "No portal of its SAN answers at the moment.", "Look at the SAN and the storage network.";
    PathLost = 406, "path-lost", Warning, "A path of a cluster disk is lost; others carry on.",
        "A portal or the network to it is down.", "Look at the storage network.";
    PathsBack = 407, "paths-back", Info, "All portals of a cluster disk answer again.", "", "";
    ProcessesKilled = 408, "processes-killed", Warning, "Processes were killed to unmount a role's file system.",
        "They had files open there when the role had to stop.", "Make them part of the role, or end them before it moves.";
    DiskLeftover = 409, "disk-leftover", Warning, "A node cannot take the role again: its disk is still in use there.",
        "A bind mount, a container or a process still holds the disk.", "Unmount it or end the process on that node.";
    FileSystemGrown = 410, "file-system-grown", Info, "A file system was grown to the size of its disk.", "", "";
    FileSystemNotGrown = 411, "file-system-not-grown", Warning, "A file system could not be grown to the size of its disk.",
        "It is on a partition, or the tool failed.", "Follow the detail. Sanctum tries again when the size changes or the role starts.";
    InterfaceFailed = 500, "interface-failed", Warning, "An interface of a node failed.",
        "No carrier, or it was taken down.", "Look at cable and switch.";
    NetworkSplit = 501, "network-split", Warning, "A network is split: some nodes do not hear others.",
        "A switch or a cable between them failed.", "Run `sanctum cluster validate --only network`.";
    NetworkBack = 503, "network-back", Info, "The network works again.", "", "";
    AddressTaken = 504, "address-taken", Error, "An address of a role is used by another host.",
        "Somebody else answers for it.", "Find that host by the hardware address in the detail.";
    AddressFailed = 505, "address-failed", Error, "An address of a role could not be set.",
        "No interface of the node is in its subnet.", "Compare the address with `sanctum cluster network list`.";
    NameFailed = 506, "name-failed", Warning, "A name could not be registered.",
        "The DNS server refused the update or did not answer.", "Check server and key of the resource.";
    UplinkDown = 507, "uplink-down", Error, "A node has no link to a network that clients use.",
        "A cable or switch failed. Its roles move to a node with a link, and stay if there is none.", "Check the cable and the switch port.";
    UplinkUp = 508, "uplink-up", Info, "A node has a link to a client network again.", "", "";
    DatabaseReplaced = 602, "database-replaced", Warning, "The node has a new store.",
        "The old one was lost, or damaged.", "Look at the disk of the node's data directory.";
    DatabaseFailing = 601, "database-failing", Critical, "A voter cannot write its store.",
        "Its disk is full or fails.", "Look at the disk of the data directory.";
    ReleaseMixed = 610, "release-mixed", Warning, "Members run different releases.",
        "An upgrade is under way.", "Upgrade the others, then run `sanctum cluster upgrade`.";
    LevelRaised = 611, "level-raised", Info, "The cluster uses what all its members can do now.",
        "An upgrade was finished.", "";
    Founded = 700, "founded", Info, "The cluster was created.", "", "";
    Changed = 701, "changed", Info, "An administrator changed the cluster.", "", "";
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
