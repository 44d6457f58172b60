//! Bounds of this crate.

use std::time::Duration;

/// Hosts that are tested together; as many as a cluster has nodes.
pub const HOSTS_MAX: usize = cluster::limits::NODES_MAX;

/// What a performer has begun ends when nobody has asked it anything for so long.
pub const LEASE: Duration = Duration::from_secs(20);
/// A conductor asks each host at least so often.
pub const STAY: Duration = Duration::from_secs(5);
/// Any request is over by then.
pub const REQUEST_TIME: Duration = Duration::from_secs(90);

/// Names that one request asks for.
pub const NAMES_MAX: usize = HOSTS_MAX;
/// Addresses at which a host echoes packets.
pub const ECHOES_MAX: usize = 32;
/// Where hosts take connections for a try: the last of the ports at which virtual machines are waited for. QEMU takes these from
/// the first one on, so neither is in the other's way.
pub const DOOR: u16 = *vm::limits::MOVE_PORTS.end();
/// Bytes of a packet that is echoed.
pub const ECHO_BYTES: usize = 64;
/// Packets that are sent one after the other on each way.
pub const PACKETS: u32 = 100;
/// After this time a packet counts as lost.
pub const PACKET_TIME: Duration = Duration::from_millis(500);
/// Packets lost one after the other past which nothing more is sent.
pub const LOST_IN_A_ROW: u32 = 3;
/// Questions for a host's clock; the one that came back soonest counts.
pub const CLOCK_TRIES: u32 = 5;
/// How long another owner of an address is waited for.
pub const PROBE_TIME: Duration = Duration::from_millis(600);

/// Portals that disks are looked for at.
pub const PORTALS_MAX: usize = 16;
/// Targets that are looked into.
pub const TARGETS_MAX: usize = 64;
/// Logical units of one target that are told.
pub const UNITS_MAX: usize = 256;
/// Disks that are tested; the others are listed.
pub const DISKS_MAX: usize = 32;
/// How long a disk may take to answer its first login.
pub const ATTACH_TIME: Duration = Duration::from_secs(10);
/// How long a disk is waited for when its paths are gone.
pub const DISK_PATIENCE: Duration = Duration::from_secs(10);
/// Reads that measure the time of a disk.
pub const READS: u32 = 100;
/// How often a step on a disk is tried when another host's step before it ended the session.
pub const STEP_TRIES: u32 = 3;

/// Local disks, services and packages that are told.
pub const LIST_MAX: usize = 512;
/// Findings of one test that are told one by one.
pub const FINDINGS_MAX: usize = 100;

/// Processor features that guests see, and would miss on another host.
pub(crate) const FEATURES_APART_MAX: usize = 8;
