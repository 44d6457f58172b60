//! Bounds: nothing here waits for ever, reads without end, or leaves a host loaded.

use std::time::Duration;

/// Longest that an external command may take before it is killed.
pub const COMMAND_TIME: Duration = Duration::from_secs(5);

/// How long a killed command is waited for; one stuck in the kernel is left behind.
pub const KILL_TIME: Duration = Duration::from_millis(500);

/// Most that is read of what a command writes, in bytes.
pub const COMMAND_OUTPUT_BYTES_MAX: usize = 2 * 1024 * 1024;

/// Most that is read of a file of `/proc`, `/sys` or `/etc`, in bytes.
pub const FILE_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// Longest that making a TCP connection to a peer may take; silence past it is "filtered".
pub const CONNECT_TIME: Duration = Duration::from_millis(1500);

/// How long the first answer of a peer is waited for, whatever its distance.
pub const ECHO_TIME: Duration = Duration::from_millis(600);

/// How long another owner of an address is waited for; neighbours answer within milliseconds.
pub const ARP_TIME: Duration = Duration::from_millis(400);

/// Least and most that an answer is waited for once the round trip is known.
pub const PROBE_TIME: (Duration, Duration) =
    (Duration::from_millis(120), Duration::from_millis(1000));

/// The same for UDP, and how often one size is sent: hosts refuse only about one packet a second.
pub const UDP_TIME: Duration = Duration::from_millis(1200);

/// See [`UDP_TIME`].
pub const UDP_TRIES: u32 = 2;

/// Further round trips that are measured once a peer has answered.
pub const ROUND_TRIPS: u32 = 5;

/// How often a packet of one size is sent before it counts as not carried.
pub const PROBE_TRIES: u32 = 3;

/// Round trips that one look at a way measures at most.
pub const SERIES_MAX: u32 = 200;

/// Smallest link MTU of IPv6 (RFC 8200, 5): no interface is set below it.
pub const INTERFACE_MTU_MIN: u32 = 1280;

/// Largest packet that is tried: a loopback's interface says more than IP can carry.
pub const PATH_MTU_MAX: u32 = 65_535;

/// Peers that are looked at, all at the same time.
pub const PEERS_MAX: usize = 64;

/// Interfaces upon interfaces that are followed down to the hardware.
pub const INTERFACE_DEPTH_MAX: usize = 8;

/// Largest buffer that is advised for one connection, in bytes: memory for all of them is shared.
pub const TCP_BUFFER_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// Name servers that are asked: the C library takes no more.
pub const NAME_SERVERS_MAX: usize = 3;

/// How long a name server's answer is waited for, and how often it is asked.
pub const NAME_SERVER_TIME: Duration = Duration::from_millis(1500);

/// See [`NAME_SERVER_TIME`].
pub const NAME_SERVER_TRIES: u32 = 2;

/// Services of a firewall whose ports are asked for.
pub const FIREWALL_SERVICES_MAX: usize = 32;

/// Processes whose descriptors are looked through for the owner of a port.
pub const PROCESSES_MAX: usize = 8192;

/// Bytes written to measure the data directory's disk, unless told otherwise.
pub const DISK_PROBE_BYTES: u64 = 8 * 1024 * 1024;

/// Most that may be asked for.
pub const DISK_PROBE_BYTES_MAX: u64 = 4 * 1024 * 1024 * 1024;

/// Bytes of one write of the measurement.
pub const DISK_PROBE_PIECE: usize = 256 * 1024;

/// Small synced writes of the measurement.
pub const DISK_PROBE_SYNCS: u32 = 16;

/// Longest that the measurement may take; a disk that does not answer is left to its thread.
pub const DISK_PROBE_TIME: Duration = Duration::from_secs(10);

/// Addresses whose names are asked for.
pub const ADDRESSES_MAX: usize = 16;

/// Undo files kept beside one file before a further change of it is refused.
pub const UNDO_FILES_MAX: u32 = 100;

/// Rules of a firewall that are followed for one port, jumps included.
pub const FIREWALL_STEPS_MAX: usize = 20_000;

/// Depth of jumps between chains, the kernel's own bound.
pub const FIREWALL_DEPTH_MAX: usize = 16;

/// Longest that the size of packets of one path is looked for.
pub const PATH_TIME: Duration = Duration::from_secs(20);

/// Timeout for finding the images in the settings, and for testing their file systems for reflinks.
pub const IMAGE_PROBE_TIME: Duration = Duration::from_secs(2);

/// Timeout of connecting to Ceph and reading from a pool.
pub const CEPH_TIME: Duration = Duration::from_secs(10);
