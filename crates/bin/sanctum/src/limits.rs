//! Bounds of what the command line reads.

/// Largest settings file read, the service's own limit.
pub(crate) const SETTINGS_BYTES_MAX: u64 = api::limits::SETTINGS_BYTES_MAX as u64;

/// Longest secret read from standard input or a terminal, in bytes; CHAP itself ends well below.
pub(crate) const SECRET_BYTES_MAX: u64 = 1024;

/// Largest file with the hosts that a user manages.
pub(crate) const HOSTS_BYTES_MAX: u64 = 1 << 20;

/// Longest answer to a question of `sanctum setup`, in bytes.
pub(crate) const ANSWER_BYTES_MAX: u64 = 4096;

/// How often a question is asked again after an answer that does not do.
pub(crate) const QUESTION_TRIES: usize = 5;

/// Most that is read of what `sanctumd init` prints.
pub(crate) const INIT_OUTPUT_BYTES_MAX: u64 = 1024 * 1024;

/// Operations at once of a device, for the command line's parser; the service checks its own bound.
pub(crate) const DEPTH: std::ops::RangeInclusive<i64> = 1..=api::limits::QUEUE_DEPTH_MAX as i64;

/// How often in a second the sessions of a portal that is drained are looked at.
pub(crate) const DRAIN_LOOKS: u32 = 5;

/// Seconds for those to end that were dropped: their last commands may still be on a disk.
pub(crate) const DRAIN_SLACK: u32 = 10;

/// Events listed when nothing else is said.
pub(crate) const EVENTS_LISTED: usize = 30;

/// How long shell completion waits for the service.
pub(crate) const COMPLETION_TIME: std::time::Duration = std::time::Duration::from_secs(1);

/// Characters of a short name that are used in a generated iSCSI name.
pub(crate) const SLUG_CHARS_MAX: usize = 40;

/// Events asked for at once while following.
pub(crate) const EVENTS_AT_ONCE: u64 = 100;

/// Lines that tell what `sanctum doctor --fix` could not do, and how to undo the rest.
pub(crate) const UNDO_LINES_MAX: usize = 100;

/// Largest file with the key of a content server: with base64 around it, it fits a request.
pub(crate) const KEY_BYTES_MAX: u64 = api::limits::BODY_BYTES_MAX as u64 / 2;

/// Largest file with a certificate and its key.
pub(crate) const CERTIFICATE_BYTES_MAX: u64 = api::limits::BODY_BYTES_MAX as u64 / 2;

/// How often a change is worked out anew that others came before.
pub(crate) const EDIT_TRIES: usize = 5;

/// Things that are named where there are more.
pub(crate) const NAMED_MAX: usize = 5;

/// How often a progress bar shows that time passes.
pub(crate) const BAR_TICK: std::time::Duration = std::time::Duration::from_millis(200);

/// Largest file with a role.
pub(crate) const ROLE_BYTES_MAX: u64 = api::limits::BODY_BYTES_MAX as u64;

/// How long a command waits for a role, unless it is told or knows better.
pub(crate) const ROLE_TIME: std::time::Duration = std::time::Duration::from_secs(60);

/// How long the disks of a virtual machine may take to be given back, once that is off.
pub(crate) const DISKS_TIME: std::time::Duration = std::time::Duration::from_secs(30);

/// How often a role on its way is looked at.
pub(crate) const ROLE_LOOK: std::time::Duration = std::time::Duration::from_millis(250);

/// A role that was given up may just have been started anew; one that stays so for this long was not.
pub(crate) const ROLE_FAILED_FOR: std::time::Duration = std::time::Duration::from_secs(2);

/// Time after which a command that waits for a role shows the output of its resources.
pub(crate) const ROLE_SLOW_TIME: std::time::Duration = std::time::Duration::from_secs(3);

/// Time for which a role with a program must stay online before its start counts as successful.
pub(crate) const ROLE_STABLE_TIME: std::time::Duration = std::time::Duration::from_secs(1);

/// Interval at which the output of resources is fetched.
pub(crate) const ROLE_OUTPUT_POLL: std::time::Duration = std::time::Duration::from_secs(1);

/// Default wait of `cluster stop` and `cluster start`, in seconds.
pub(crate) const SITE_WAIT_SECONDS: u32 = 600;

/// Longest wait of `cluster stop` for the service and for quorum.
pub(crate) const SITE_QUORUM_TIME: std::time::Duration = std::time::Duration::from_secs(30);

/// Longest wait of `cluster start` for the remaining nodes, once there is quorum.
pub(crate) const SITE_NODES_TIME: std::time::Duration = std::time::Duration::from_secs(60);

/// Time by which a slow response may extend the wait of `cluster stop` and `cluster start`.
pub(crate) const SITE_RESPONSE_TIME: std::time::Duration = std::time::Duration::from_secs(15);

/// How long `vm migrate` waits by default while no memory is transferred.
pub(crate) const MOVE_TIME: std::time::Duration = std::time::Duration::from_secs(3600);

/// A virtual machine that is to move and still does not after this time stays where it is.
pub(crate) const MOVE_BEGINS: std::time::Duration = std::time::Duration::from_secs(3);

/// How long is waited for what the cluster notes of a move that is over.
pub(crate) const MOVE_IS_NOTED: std::time::Duration = std::time::Duration::from_secs(3);

/// Most that goes to a serial line at once, in bytes: guests take their time to read it.
pub(crate) const SERIAL_BYTES: usize = 4096;

/// How long a virtual machine may take to have a serial line again that it had before.
pub(crate) const SERIAL_BACK: std::time::Duration = std::time::Duration::from_secs(60);

/// Between two tries to have it again.
pub(crate) const SERIAL_LOOK: std::time::Duration = std::time::Duration::from_millis(500);

/// Time for the last words of a virtual machine whose serial line somebody leaves.
pub(crate) const SERIAL_LEAVE: std::time::Duration = std::time::Duration::from_secs(2);

/// How often events of the cluster are asked for while following.
pub(crate) const EVENT_LOOK: std::time::Duration = std::time::Duration::from_secs(1);

/// Rows of a table in `sanctum cluster status`; what is wrong comes first.
pub(crate) const STATUS_ROWS: usize = 12;

/// Events in `sanctum cluster status`.
pub(crate) const STATUS_EVENTS: usize = 5;

/// Hosts that `sanctum apply` works with at once.
pub(crate) const HOSTS_AT_ONCE: usize = 16;

/// How often a content that broke off is asked for again, and by how much longer each time it is waited before.
pub(crate) const GET_TRIES: u32 = 8;
/// See [`GET_TRIES`].
pub(crate) const GET_PAUSE: std::time::Duration = std::time::Duration::from_millis(500);
/// How often it is shown where a content comes from.
pub(crate) const GET_LOOK: std::time::Duration = std::time::Duration::from_millis(500);

/// Bytes of a cache below which whoever names them has meant something else.
pub(crate) const CACHE_BYTES_MIN: u64 = 16 << 20;

/// Characters in one line of an error about a role file.
pub(crate) const ROLE_ERROR_CHARS_MAX: usize = 400;

/// Size of a Ceph keyring file.
pub(crate) const KEYRING_BYTES_MAX: u64 = 32 * 1024;

/// How long a support bundle waits for the local service, which has a shorter limit of its own.
pub(crate) const SUPPORT_BUNDLE_TIME: std::time::Duration = std::time::Duration::from_secs(45);

/// How long the choice between a host's services waits for the SAN.
pub(crate) const ROUTING_TIME: std::time::Duration = std::time::Duration::from_secs(2);
