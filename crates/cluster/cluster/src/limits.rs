//! Every bound of this crate. Whoever asks for more is refused, and told the bound.
//!
//! At all of them at once the state would be larger than a snapshot may be; so a change that would
//! make it larger than [`STATE_BYTES_MAX`] is refused, too.

use std::time::Duration;

/// Nodes of a cluster.
pub const NODES_MAX: usize = 64;
/// Witness and SANs.
pub const HELPERS_MAX: usize = 64;
/// Voters that were put out, and are remembered for it; the one that went first is forgotten.
pub const BARRED_MAX: usize = 1024;
/// Certificates of a witness or SAN that are remembered.
pub const CERTIFICATES_MAX: usize = 64;
/// Epochs that the lost side of a cluster may have given and this side has not heard of when a quorum is forced.
pub const EPOCHS_LOST_MAX: u32 = 1 << 16;
/// Networks.
pub const NETWORKS_MAX: usize = 64;
/// Cluster disks.
pub const DISKS_MAX: usize = 2048;
/// Roles.
pub const ROLES_MAX: usize = 2048;
/// Resources of a role.
pub const RESOURCES_MAX: usize = 64;
/// Processors of a virtual machine.
pub const PROCESSORS_MAX: u16 = 64;
/// Memory of a virtual machine, in MiB.
pub const MEMORY_MIN: u32 = 16;
/// See [`MEMORY_MIN`].
pub const MEMORY_MAX: u32 = 1 << 20;
/// What a virtual machine takes of its node's memory beside that of its guest, in MiB: QEMU itself, and the process that has
/// its disks.
pub const MACHINE_OVERHEAD: u32 = 256;
/// Disks of a virtual machine.
pub const DRIVES_MAX: u8 = 16;
/// Ports of one SATA controller. Drives with higher numbers get further controllers.
pub const SATA_PORTS: u8 = 6;
/// Disks and CD-ROM drives of a VM with an IDE controller.
pub const IDE_PORTS: u8 = 4;
/// Network cards of a virtual machine.
pub const CARDS_MAX: u8 = 8;
/// Sealed secrets.
pub const SECRETS_MAX: usize = 4096;
/// A sealed secret, in bytes.
pub const SECRET_BYTES_MAX: usize = 8 << 10;
/// A Kerberos keytab, in bytes. Encoded and sealed, it fits into [`SECRET_BYTES_MAX`].
pub const KEYTAB_BYTES_MAX: usize = 4 << 10;
/// Interval between attempts to register a DNS name that has failed.
pub const DNS_RETRY: Duration = Duration::from_secs(15);
/// Shared records. All of them fit into the part of a snapshot that [`STATE_BYTES_MAX`] leaves free.
pub const RECORDS_MAX: usize = 16;
/// Size of one encrypted shared record.
pub const RECORD_BYTES_MAX: usize = consensus_types::limits::COMMAND_BYTES_MAX - 1024;
/// A name, in bytes.
pub const NAME_BYTES_MAX: usize = 64;
/// The definition of one thing (a role, a disk, a node …), as JSON.
pub const DEFINITION_BYTES_MAX: usize = 64 << 10;
/// What is told of a failure or an event, in bytes; the rest is cut.
pub const WHY_BYTES_MAX: usize = 512;
/// All definitions together, as JSON; half of what a snapshot may have.
pub const STATE_BYTES_MAX: usize = consensus_types::limits::SNAPSHOT_BYTES_MAX / 2;
/// Commands in one [`Each`](crate::Command::Each).
pub const EACH_MAX: usize = 512;
/// What a plan may take as JSON, in bytes; the next one goes on.
pub const PLAN_BYTES_MAX: usize = consensus_types::limits::COMMAND_BYTES_MAX / 2;
/// Events that the database keeps; older ones make room.
pub const EVENTS_MAX: usize = 1000;
/// Failures of a role and losses of a node that are remembered.
pub const FAILURES_MAX: usize = 32;
/// How often in a row a role may come to a node without getting its disks before there are pauses.
pub const DISK_TRIES: u32 = 3;
/// The longest of these pauses, in milliseconds.
pub const DISK_PAUSE_MAX: u64 = 15_000;
/// Tries so many milliseconds apart are in a row no more.
pub const DISK_ROW: u64 = 60_000;
/// The longest time of a threshold, in seconds: a week.
pub const PERIOD_MAX: u32 = 7 * 24 * 3600;
/// The longest time that a role waits after those that come first, in seconds.
pub const DELAY_MAX: u32 = 3600;
/// The longest time that a start or a stop may take, in seconds.
pub const PATIENCE_MAX: u32 = 3600;

/// Moves of virtual machines that one node may have a part in at a time.
pub const MOVES_OF_NODE_MAX: u8 = 16;
/// The same for the whole cluster.
pub const MOVES_MAX: u8 = 64;
/// Connections that the memory of one virtual machine may go over.
pub const CONNECTIONS_MAX: u8 = 8;
/// Bytes a second that a move may be held to. With less than the first hardly any guest would ever arrive.
pub const MOVE_RATES: std::ops::RangeInclusive<u64> = 1 << 20..=1 << 40;
/// How long a virtual machine may be copied, beside [`COPY_MAX_PER_MEBIBYTE`]. Who copies it gives up much sooner where there is no
/// gain; this is for a QEMU that does not tell the truth about that.
pub const COPY_MAX: Duration = Duration::from_secs(3600);
/// For each MiB of its memory: four times as long as that takes at the lowest of [`MOVE_RATES`].
pub const COPY_MAX_PER_MEBIBYTE: Duration = Duration::from_secs(4);
/// Moves of virtual machines that are remembered; the oldest one makes room.
pub const JOURNEYS_MAX: usize = 200;
/// How long a virtual machine stays that could not move, before a node that is drained tries again, in milliseconds.
pub const STAY_PAUSE: u64 = 30_000;
/// So often this time doubles where it could not again: up to 16 minutes.
pub const STAY_DOUBLES: u32 = 5;
/// So often in a row a virtual machine could not leave a node that is drained, before it does so from its memory: it stands still for
/// longer then.
pub const STAYS_MAX: u32 = 2;
/// How long a node that a virtual machine has left waits until its guest runs elsewhere. After that it takes it back, if the SAN
/// says that it can.
pub const ARRIVAL_MAX: Duration = Duration::from_secs(30);
/// The time in which losses of a node are counted for its quarantine, in milliseconds.
pub const LOSSES_WITHIN: u64 = 3600 * 1000;
/// How long a quarantine lasts, in milliseconds.
pub const QUARANTINE: u64 = 2 * 3600 * 1000;

/// A member that is fewer entries behind than this has caught up, and may vote.
pub const LAG_MAX: u64 = 100;

/// Reports of resources in one command of an agent; they fit into it with the longest reasons.
pub const REPORTS_MAX: usize = 48;
/// After this time an agent says again what the state does not show yet.
pub const SAY_AGAIN: Duration = Duration::from_secs(1);
/// After this time what decides where a guest runs is asked for again.
pub const ASK_AGAIN: Duration = Duration::from_millis(50);
/// Between the end of a failed try and the next one.
pub const TRY_AGAIN: Duration = Duration::from_millis(500);
/// Between two looks at a resource that may not be there any more; the longest is an hour.
pub const WATCH_MAX: u32 = 3600;
/// Tries by force after which a resource is told as stuck. The tries go on.
pub const KILLS_BEFORE_STUCK: u32 = 3;

/// Default for the seconds that I/O on a cluster disk waits for its SAN: enough for a server to reboot.
pub const DISK_TIMEOUT: u32 = 15 * 60;
/// The values that can be set instead.
pub const DISK_TIMEOUTS: std::ops::RangeInclusive<u32> = 10..=24 * 3600;

/// Pools of a cluster.
pub const POOLS_MAX: usize = 64;
/// Concurrent operations on pool disks.
pub const INTENTS_MAX: usize = 64;
/// Size of the EFI disk that a VM gets from a pool.
pub const EFI_DISK_BYTES: u64 = 16 << 20;
/// Size of the TPM disk that a VM gets from a pool.
pub const TPM_DISK_BYTES: u64 = 4 << 20;

/// Notes of a VM, in bytes.
pub const NOTES_BYTES_MAX: usize = 4 << 10;
/// Tags of a VM.
pub const TAGS_MAX: usize = 32;
/// Limits that a VM's disk can have, in requests per second. With less, a guest's queue would time out.
pub const DISK_IOPS: std::ops::RangeInclusive<u64> = 10..=100_000_000;
/// The same in bytes per second.
pub const DISK_BANDWIDTH: std::ops::RangeInclusive<u64> = 1_000_000..=1 << 40;
/// MiB that a server of the replicated storage reserves for its monitor, manager and gateway.
pub const STORAGE_HOST_MEMORY: u64 = 3 << 10;
