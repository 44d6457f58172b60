//! Limits of authentication, sessions and request quotas.

use std::time::Duration;

/// Connections to the management socket at once; one more waits in the kernel's backlog.
pub(crate) const CONNECTIONS_MAX: usize = 64;

/// Connections of all users but root and the service's own: the rest is kept for these two.
pub const OTHERS_CONNECTIONS_MAX: usize = 48;

/// Connections of one such user.
pub(crate) const USER_CONNECTIONS_MAX: usize = 16;

/// Connections that the kernel keeps waiting.
pub const BACKLOG: i32 = 64;

/// Requests of one user or token of the network at once, and of all of them. Fewer than there are places for changes
/// and looks at disks, so that nobody keeps those of the host out.
pub const REQUESTS_EACH: usize = 12;

/// Concurrent requests of all network users and tokens together.
pub(crate) const REQUESTS_MAX: usize = 64;

/// Changes among them, of one and of all: some places in the queue of changes are left to those of the host.
pub(crate) const CHANGES_EACH: usize = 8;

/// Concurrent changes of all network users and tokens together.
pub const CHANGES_MAX: usize = 16;

/// Windows of one user or token that follow the news, and those of all.
pub(crate) const FOLLOWERS_EACH: usize = 24;

/// Event streams of all network users together. The remaining subscriptions are for local users.
pub(crate) const FOLLOWERS_MAX: usize = events::limits::SUBSCRIBERS - 16;

/// Screens and serial lines of virtual machines that one user or token looks at, and all together. A screen costs its QEMU a
/// picture whenever it changes.
pub(crate) const SCREENS_EACH: usize = 8;

/// Open VM consoles and serial consoles of all users together.
pub(crate) const SCREENS_MAX: usize = 32;

/// Look-ups in the system's user and group files at once, those included that a disk has left
/// without an answer.
pub(crate) const CALLERS_LOOKED_UP_MAX: usize = 16;

/// Time for such a look-up, which each request waits for.
pub(crate) const CALLER_TIME_MAX: Duration = Duration::from_secs(5);

/// Longest path of a Unix socket, in bytes: what the kernel's address holds, less its terminator.
pub(crate) const SOCKET_PATH_BYTES_MAX: usize = 107;

/// Most that is read of the system's user and group files, in bytes.
pub(crate) const ACCOUNTS_FILE_BYTES_MAX: u64 = 16 * 1024 * 1024;

const _: () = assert!(USER_CONNECTIONS_MAX < OTHERS_CONNECTIONS_MAX);

const _: () = assert!(OTHERS_CONNECTIONS_MAX < CONNECTIONS_MAX);

/// Wrong passwords that are looked at without a pause.
pub(crate) const FREE_ATTEMPTS: u32 = 5;

/// Those of a whole network, whatever names they are for.
pub(crate) const NETWORK_FREE_ATTEMPTS: u32 = 50;

/// Longest pause for a whole network.
pub(crate) const OFFICE_WAITS_MAX: Duration = Duration::from_secs(20);

/// Longest pause for a name that is tried from a network.
pub(crate) const NETWORK_WAITS_MAX: Duration = Duration::from_secs(300);

/// Longest pause for a name that is tried on this host itself.
pub(crate) const HERE_WAITS_MAX: Duration = Duration::from_secs(5);

/// How long a wrong password is remembered.
pub(crate) const ATTEMPTS_TIME: Duration = Duration::from_secs(900);

/// Networks with wrong passwords that are remembered.
pub(crate) const ATTEMPTS_KEPT: usize = 4096;

/// Passwords that are looked at at once; each takes a processor and 19 MiB.
pub(crate) const PASSWORDS_LOOKED_AT: usize = 2;

/// Shortest password, in characters (NIST SP 800-63B asks for 8 where there is a second factor, and for 15 where
/// there is none; with the pauses after wrong ones 12 do).
pub(crate) const PASSWORD_CHARS_MIN: usize = 12;

/// Longest password, in bytes.
pub(crate) const PASSWORD_BYTES_MAX: usize = 1024;

/// Users.
pub(crate) const USERS_MAX: usize = 256;

/// Tokens.
pub(crate) const TOKENS_MAX: usize = 1024;

/// Longest name of either, in bytes.
pub const USER_NAME_BYTES: usize = 64;

/// People signed in at once.
pub(crate) const SESSIONS_MAX: usize = 1000;

/// Places where one user is signed in at once.
pub(crate) const USER_SESSIONS_MAX: usize = 20;

/// How long a session lasts that nobody uses.
pub const SESSION_IDLE_MAX: Duration = Duration::from_secs(3600);

/// How long a session lasts at most.
pub const SESSION_TIME_MAX: Duration = Duration::from_secs(12 * 3600);

/// Tokens of one user.
pub(crate) const OWN_TOKENS_MAX: usize = 20;

/// Recovery codes of one user.
pub(crate) const RECOVERY_CODES: usize = 8;

/// Imports of nodes' accounts that a cluster remembers, so that a repeated import has no effect.
pub(crate) const IMPORTS_KEPT: usize = 64;

/// Directory servers.
pub(crate) const DIRECTORY_SERVERS_MAX: usize = 4;

/// Directory groups that are mapped to roles.
pub(crate) const MAPPED_GROUPS_MAX: usize = 64;

/// LDAP groups of one user, including nested groups, and results of one search.
pub(crate) const USER_GROUPS_MAX: u16 = 1024;

/// Longest directory user name with its domain, in bytes.
pub(crate) const DIRECTORY_NAME_BYTES: usize = 256;

/// Concurrent sign-ins at the directory. Local users do not wait for them.
pub(crate) const DIRECTORY_SIGN_INS_MAX: usize = 8;

/// Time for one directory server to accept the service account, before the next server is tried.
pub(crate) const DIRECTORY_CONNECT_TIME: Duration = Duration::from_secs(5);

/// Time for a directory sign-in, a test, or the recheck of one user.
pub(crate) const DIRECTORY_TIME_MAX: Duration = Duration::from_secs(30);

/// Default interval between checks of directory users.
pub(crate) const RECHECK_DEFAULT: Duration = Duration::from_secs(120);

/// Longest interval between checks of directory users.
pub(crate) const RECHECK_MAX: Duration = Duration::from_secs(1800);

/// Interval between checks while the directory is unavailable.
pub const RECHECK_RETRY: Duration = Duration::from_secs(10);

/// How long sessions and tokens of directory users work while the directory is unavailable.
pub const DIRECTORY_GRACE: Duration = Duration::from_secs(3600);

/// Size of a cluster's accounts as JSON, before compression.
pub const SHARED_ACCOUNTS_BYTES_MAX: usize = 768 << 10;

/// Longest interval between a node's checks for changes to the cluster's accounts.
pub const ACCOUNTS_POLL: Duration = Duration::from_millis(500);

/// How long other nodes let the cluster's first node import its accounts first, so that its users keep their names.
pub const FIRST_IMPORT_WAIT: Duration = Duration::from_secs(5);

/// How long a change of a cluster's accounts waits for quorum.
pub const QUORUM_WAIT: Duration = Duration::from_secs(10);

/// Attempts to change the cluster's accounts while other nodes change them too.
pub const ACCOUNTS_ATTEMPTS: usize = 16;

/// How long a sign-in waits for the cluster, or for the disk, to record a used one-time code.
pub const ACCOUNTS_SAVE_WAIT: Duration = Duration::from_secs(5);

/// Terms in the directory's user filter.
pub(crate) const FILTER_TERMS_MAX: usize = 32;

/// Sessions that the nodes of a site share. Further ones are valid only on the node that opened them.
pub(crate) const SHARED_SESSIONS_MAX: usize = 300;

/// Activity in a session is shared at this interval.
pub(crate) const SHARED_ACTIVITY: Duration = Duration::from_mins(10);
