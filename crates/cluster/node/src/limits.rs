//! Every bound of this crate.

use std::time::Duration;

/// The port of the machine listener (TCP) and of heartbeats (UDP), where nothing else is said.
pub const PORT: u16 = 7260;

/// Longest heartbeat in bytes.
pub const BEAT_BYTES_MAX: usize = 512;

/// Heartbeats that were sent and may still come back as an echo, for each path.
pub const ECHOES_MAX: usize = 64;

/// Networks between two hosts.
pub const WAYS_MAX: usize = 8;

/// A message up to this length travels in copies; a longer one over the way that answered last.
pub const COPIED_BYTES_MAX: usize = 64 << 10;

/// Messages whose answer is remembered for copies that come later.
pub const ANSWERED_MAX: usize = 1024;

/// Bytes of the answers that are remembered, together; one more may pass it.
pub const ANSWERED_BYTES_MAX: usize = 64 << 20;

/// How long an answer is remembered.
pub const ANSWERED_TIME: Duration = Duration::from_secs(30);

/// How long a connection to another host may take.
pub const CONNECT_TIME_MAX: Duration = Duration::from_secs(2);

/// Connection timeout for requests that use a token. It is longer because they are not retried.
pub const TOKEN_CONNECT_TIME_MAX: Duration = Duration::from_secs(10);

/// How long a join, an enrolment or a call to a SAN may take.
pub const CALL_TIME_MAX: Duration = Duration::from_secs(30);

/// How long another host may take to let its connection be used for something that goes on.
pub const OPEN_TIME_MAX: Duration = Duration::from_secs(5);

/// Time for another node to report the output or block device of a resource.
pub const INSPECT_TIME: Duration = Duration::from_secs(5);

/// Jobs of this node's agent at once.
pub const JOBS_MAX: usize = 256;

/// Commands of the agent that wait to be committed.
pub const PROPOSALS_WAITING: usize = 256;

/// Clusters that one witness serves.
pub const CLUSTERS_MAX: usize = 64;

/// Between two thorough looks at a resource.
pub const THOROUGH: Duration = Duration::from_secs(60);

/// How long a member that cannot take part waits before it tries again.
pub const TRY_AGAIN: Duration = Duration::from_secs(5);

/// How long who pauses a machine, or looks at it, waits until the cluster has noted that it stands still.
pub const PAUSE_NOTED: Duration = Duration::from_secs(2);

/// Bridges that a node tells of.
pub const BRIDGES_MAX: usize = 64;
/// Networks that it tells of each of them.
pub const SUBNETS_MAX: usize = 8;
/// How often a node sees whether it can give something else to virtual machines: their QEMU may have been upgraded.
pub const CAPACITY_LOOK: Duration = Duration::from_secs(5);
/// After so many looks at which QEMU did not say what it can do, it counts as not there.
pub const CAPACITY_TRIES: u32 = 3;
/// How often a leader tries whether the loss of a node would leave virtual machines without a place.
pub const ROOM_LOOK: Duration = Duration::from_secs(10);

/// How often a node sees after its heartbeats' ends, its networks and its members.
pub const TEND: Duration = Duration::from_secs(1);

/// How long a SAN may take for a connection before it counts as not reached.
pub const REACH_TIME: Duration = Duration::from_secs(1);
/// Events that wait for a quorum to note them; what comes past it is not told.
pub const NOTES_WAITING: usize = 64;
/// What the store of one cluster may take on a witness that serves several, in bytes. An orderly one has a few
/// dozen megabytes.
pub const STORE_BYTES_MAX: u64 = 1 << 30;
/// How often that is looked at.
pub const STORE_LOOK: Duration = Duration::from_secs(60);
/// How long a disk is without a working path before the nodes try to log in to it.
pub const LOGIN_PROBE_AFTER: Duration = Duration::from_secs(4);

/// Time for such a login.
pub const LOGIN_PROBE_TIME: Duration = Duration::from_secs(3);

/// After an outage of the SAN for all nodes, how much later than the others a node may reach it and keep its roles.
pub const SAN_RETURN_TIME: Duration = Duration::from_secs(15);
/// How often a node checks the links of its interfaces.
pub const LINK_POLL: Duration = Duration::from_millis(500);
/// How long a link is down before roles leave the node.
pub const LINK_DOWN_TIME: Duration = Duration::from_secs(3);
/// How long a link is up again before roles move to the node.
pub const LINK_STABLE_TIME: Duration = Duration::from_secs(10);
/// Networks and bridges without a link that a node reports.
pub const LINK_FAULTS_MAX: usize = 128;

/// Interval at which a node asks the SANs for their portals.
pub const PORTALS_POLL: Duration = Duration::from_secs(10);

/// Interval at which a node checks whether disks of former roles are still in use.
pub const LEFTOVERS_POLL: Duration = Duration::from_secs(1);

/// Interval at which a node checks the progress of its drain at a shutdown.
pub const SHUTDOWN_POLL: Duration = Duration::from_millis(250);

/// At a shutdown, the remaining roles are stopped when no VM has been migrating for this long.
pub const SHUTDOWN_IDLE_TIME: Duration = Duration::from_secs(10);

/// At a shutdown, VMs that still wait to migrate are stopped this long after the last transfer of VM memory.
pub const SHUTDOWN_MOVE_TIME: Duration = Duration::from_mins(22);

/// Longest delay of a host's shutdown after the last transfer of VM memory.
pub const SHUTDOWN_TIME_MAX: Duration = Duration::from_mins(27);

/// How long a SAN has to report its portals, and a gateway to accept a membership.
pub const SAN_QUERY_TIME: Duration = Duration::from_secs(3);

/// How long adding a disk waits for the other gateways of its SAN.
pub const GATEWAYS_WAIT: Duration = Duration::from_secs(6);

/// The delay before a request to a gateway is repeated.
pub const GATEWAY_RETRY: Duration = Duration::from_millis(200);

/// Gateways of one disk at most.
pub const GATEWAYS_MAX: usize = 8;

/// Portals of one disk at most: the initiator accepts no more.
pub const PORTALS_MAX: usize = 16;

/// The delay before the SANs are asked again after a change of their portals or gateways.
pub const PORTALS_AGAIN: Duration = Duration::from_secs(1);

/// How long a shutdown waits for a server that is behind and makes no progress.
pub const SHUTDOWN_CATCH_UP_IDLE: Duration = Duration::from_secs(30);

/// How long it waits for one that makes progress. A battery may be running out.
pub const SHUTDOWN_CATCH_UP_MAX: Duration = Duration::from_secs(300);

/// How long attaching a disk to a running VM may take.
pub const DEVICE_ATTACH_TIME: Duration = Duration::from_secs(30);
/// The pause before a step of a device change is repeated.
pub const DEVICE_RETRY: Duration = Duration::from_secs(1);
/// Interval at which the progress of a disk move is committed.
pub const DEVICE_PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// A task stops following a device change that makes no progress for this long. The change continues.
pub const DEVICE_STALL_TIME: Duration = Duration::from_secs(15 * 60);

/// Default of the freeze timeout. On Windows, the guest agent waits for the VSS writers, and then up to 60 seconds.
pub const FREEZE_SECONDS: u32 = 120;

/// The longest freeze timeout.
pub const FREEZE_SECONDS_MAX: u32 = 600;

/// How long a starting node waits to learn whether its cluster was restored elsewhere.
pub const RESTORE_CHECK_TIME: Duration = Duration::from_secs(1);

/// How long a former node is reported after its last request.
pub const FORMER_NODE_MEMORY: Duration = Duration::from_secs(30);

/// Old copies of moved disks that a SAN or witness remembers for each cluster.
pub const OLD_COPIES_MAX: usize = 4096;

/// Interval at which a new node checks whether it has the cluster's database.
pub const DATABASE_POLL: Duration = Duration::from_millis(100);

/// Interval at which a managed host asks the nodes of its site for the current nodes.
pub const SITE_POLL: Duration = Duration::from_secs(5);

/// Time for a node to answer that request.
pub const SITE_QUERY_TIME: Duration = Duration::from_secs(4);

/// A managed host asks again before it obeys a node if it last asked longer ago than this.
pub const SITE_LIST_AGE_MAX: Duration = Duration::from_secs(15);

/// Evicted nodes that a managed host remembers.
pub const SITE_EVICTED_MAX: usize = 256;

/// How long a node keeps voting after its drain at a shutdown.
pub const SHUTDOWN_LINGER: Duration = Duration::from_secs(1);

/// How long a split brain is reported after the last message from its other side.
pub const SPLIT_BRAIN_AGE_MAX: Duration = Duration::from_secs(20);

/// Time for a login to the witness disk.
pub const WITNESS_LOGIN_TIME: Duration = Duration::from_secs(5);

/// Pause after a failed login to the witness disk.
pub const WITNESS_LOGIN_PAUSE: Duration = Duration::from_secs(1);
