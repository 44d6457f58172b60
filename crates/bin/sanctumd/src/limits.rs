//! Every bound of the service binary's own work, in one place. Those of the data path are in
//! `iscsi_target::limits`, those of what travels on the socket in `api::limits`.

use std::time::Duration;

/// Connections to the management socket at once; one more waits in the kernel's backlog.
pub(crate) const CONNECTIONS_MAX: usize = 64;

/// Connections of all users but root and the service's own: the rest is kept for these two.
pub(crate) const OTHERS_CONNECTIONS_MAX: usize = 48;

/// Connections of one such user.
pub(crate) const USER_CONNECTIONS_MAX: usize = 16;

/// Connections that the kernel keeps waiting.
pub(crate) const BACKLOG: i32 = 64;

/// Request head (line and headers) in bytes. hyper's buffer must hold at least 8 KiB.
pub(crate) const HEAD_BYTES_MAX: usize = 16 * 1024;

/// Headers of a request.
pub(crate) const HEADERS_MAX: usize = 64;

/// Time for a request's head to arrive, idle time of a kept connection included.
pub(crate) const HEAD_TIME_MAX: Duration = Duration::from_secs(30);

/// Time for a request's body to arrive.
pub(crate) const BODY_TIME_MAX: Duration = Duration::from_secs(30);

/// Shards that the command line takes, as its parser wants it.
pub(crate) const SHARDS_MAX: i64 = iscsi_target::limits::SHARDS_MAX as i64;

/// Accounts that a refused document's next step names.
pub(crate) const ACCOUNTS_NAMED_MAX: usize = 5;

/// Time for an attachment to come online until the answer is that it is not yet; it goes on.
pub(crate) const ONLINE_TIME_MAX: Duration = Duration::from_secs(20);

/// Longest key of a request that may be repeated, in bytes.
pub(crate) const REPEAT_KEY_BYTES_MAX: usize = 255;

/// Bodies of people's requests that are taken before anything is said to them, strangers included.
pub(crate) const SMALL_BODY_BYTES: usize = 4096;

/// What is told of a directory at once.
pub(crate) const FOLDER_ENTRIES_MAX: usize = 1000;

/// News are told together when they come within this time.
pub(crate) const NEWS_TOGETHER: Duration = Duration::from_millis(500);

/// Requests of one user or token of the network at once, and of all of them. Fewer than there are places for changes
/// and looks at disks, so that nobody keeps those of the host out.
pub(crate) const REQUESTS_EACH: usize = 12;
/// See above.
pub(crate) const REQUESTS_MAX: usize = 64;

/// Changes among them, of one and of all: some places in the queue of changes are left to those of the host.
pub(crate) const CHANGES_EACH: usize = 8;
/// See above.
pub(crate) const CHANGES_MAX: usize = 16;

/// Windows of one user or token that follow the news, and those of all.
pub(crate) const FOLLOWERS_EACH: usize = 24;
/// See above; some places are left to those of the host.
pub(crate) const FOLLOWERS_MAX: usize = events::limits::SUBSCRIBERS - 16;

/// Screens and serial lines of virtual machines that one user or token looks at, and all together. A screen costs its QEMU a
/// picture whenever it changes.
pub(crate) const SCREENS_EACH: usize = 8;
/// See above.
pub(crate) const SCREENS_MAX: usize = 32;
/// What of one goes to a browser at once, and most that comes from there in one message, in bytes.
pub(crate) const SCREEN_BYTES: usize = 64 << 10;
/// Time for a piece of it to be taken by a browser, or for a key by QEMU.
pub(crate) const SCREEN_STALL_MAX: Duration = Duration::from_secs(30);
/// How often it is asked whether somebody is still there. Whoever has said nothing since is gone.
pub(crate) const SCREEN_ASKS: Duration = Duration::from_secs(20);
/// How long one is shown on which nothing happens.
pub(crate) const SCREEN_IDLE_MAX: Duration = SESSION_IDLE_MAX;
/// How long one is shown at most.
pub(crate) const SCREEN_TIME_MAX: Duration = SESSION_TIME_MAX;
/// Time for a virtual machine to say how it is, for people who look at it.
pub(crate) const GUEST_TIME_MAX: Duration = Duration::from_secs(5);

/// How often it is asked whether whoever is told something that goes on may still be told.
pub(crate) const STAY_ASKS: Duration = Duration::from_secs(3);
/// An answer that took longer is for nobody who has been put out meanwhile.
pub(crate) const SOON: Duration = Duration::from_secs(1);

/// Time after which whoever follows the news is asked again who they are.
pub(crate) const NEWS_TIME_MAX: Duration = Duration::from_secs(300);

/// Requests at once on one connection of a browser.
pub(crate) const STREAMS_MAX: u32 = 32;

/// Tasks at work at once.
pub(crate) const TASKS_RUNNING_MAX: usize = 4;

/// Tasks remembered after their end.
pub(crate) const TASKS_KEPT: usize = 100;

/// A task tells its progress at most this often.
pub(crate) const TASK_TELLS: Duration = Duration::from_millis(100);

/// How often the service manager is told that the service is alive, within the time it waits for that.
pub(crate) const WATCHDOG_TELLS: u32 = 4;

/// Notices of the data path that wait to become events.
pub(crate) const NOTICES_WAITING: usize = iscsi_target::limits::NOTICES;

/// How often the event store sums up and retries.
pub(crate) const EVENT_TICK: Duration = Duration::from_secs(1);

/// Changes that wait for the one under way. Each has a connection, of which some are left for who
/// only looks, even while a change does not end.
pub(crate) const CHANGES_WAITING_MAX: usize = 24;

/// What looks at the data directory at once, those included that its disk has left without an
/// answer.
pub(crate) const LOOKING_MAX: usize = 16;

/// Looks at what is on the disks of this host at once; each of them may look at several disks.
pub(crate) const LOOKING_AT_DISKS_MAX: usize = 4;

/// Time for what looks at a disk. A disk that sleeps takes some seconds to wake up.
pub(crate) const LOOK_TIME_MAX: Duration = Duration::from_secs(20);

/// Look-ups in the system's user and group files at once, those included that a disk has left
/// without an answer.
pub(crate) const CALLERS_LOOKED_UP_MAX: usize = 16;

/// Time for such a look-up, which each request waits for.
pub(crate) const CALLER_TIME_MAX: Duration = Duration::from_secs(5);

/// What looks at a path on any other disk at once, those included that were left without an answer:
/// as many as can be asked for, so that none waits for a place while the disks answer.
pub(crate) const PATHS_MAX: usize = LOOKING_MAX;

/// Time for a look at a path: it ends within what it is a part of, so that it is what is told.
pub(crate) const PATH_TIME_MAX: Duration = Duration::from_secs(15);

/// Image files that are being deleted at once. Each has a thread that waits for its disk.
pub(crate) const REMOVALS_MAX: usize = 16;

/// Time for an image file to be deleted until the answer is that it is not deleted yet. The
/// deletion goes on.
pub(crate) const DELETE_TIME_MAX: Duration = Duration::from_secs(20);

/// Time for tasks and a change in progress to end at a stop. What goes on after it is cut off with
/// the process, as by a power cut.
pub(crate) const CHANGE_END_MAX: Duration = Duration::from_secs(5);

/// Time for the data path to end at a stop: somewhat more than its own bounds (`iscsi_target::limits`:
/// `FAREWELL_TIME_MAX`, twice `DRAIN_TIME_MAX`, and `FLUSH_TIME_MAX`). A whole stop takes at most this,
/// [`CHANGE_END_MAX`], [`EVENTS_SYNC_MAX`], [`REQUESTS_END_MAX`] three times, [`LEAVE_TIME_MAX`]
/// three times and `events::limits::CLOSE_TIME_MAX`, whatever the disks do; some seconds when those
/// of the devices answer.
pub(crate) const STOP_TIME_MAX: Duration = Duration::from_secs(80);

/// Time for a branch cache to follow a change of its settings until the answer is that it still does.
pub(crate) const BRANCH_FOLLOWS_MAX: Duration = Duration::from_secs(10);

/// Time for a branch cache to end at a stop, beside the data path.
pub(crate) const BRANCH_STOP_MAX: Duration = Duration::from_secs(20);

/// Time for the last events to reach the disk at a stop.
pub(crate) const EVENTS_SYNC_MAX: Duration = Duration::from_secs(5);

/// Time for what waits for a disk to be left behind at the end of the process.
pub(crate) const LEAVE_TIME_MAX: Duration = Duration::from_secs(1);

/// Pause before the next try where no connection could be accepted.
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Time for requests on the socket to end at a stop.
pub(crate) const REQUESTS_END_MAX: Duration = Duration::from_secs(5);

/// Ports tried after a taken one when a data directory is made.
pub(crate) const PORTS_TRIED: u16 = 100;

/// Longest path of a Unix socket, in bytes: what the kernel's address holds, less its terminator.
pub(crate) const SOCKET_PATH_BYTES_MAX: usize = 107;

/// Most that is read of the system's user and group files, in bytes.
pub(crate) const ACCOUNTS_FILE_BYTES_MAX: u64 = 16 * 1024 * 1024;

const _: () = assert!(
    iscsi_target::limits::FAREWELL_TIME_MAX.as_secs()
        + 2 * iscsi_target::limits::DRAIN_TIME_MAX.as_secs()
        + iscsi_target::limits::FLUSH_TIME_MAX.as_secs()
        < STOP_TIME_MAX.as_secs()
);
// `tests/wire/test_stuck.py` gives a whole stop 110 s.
const _: () = assert!(
    STOP_TIME_MAX.as_secs()
        + CHANGE_END_MAX.as_secs()
        + EVENTS_SYNC_MAX.as_secs()
        + 3 * REQUESTS_END_MAX.as_secs()
        + 3 * LEAVE_TIME_MAX.as_secs()
        + events::limits::CLOSE_TIME_MAX.as_secs()
        < 110
);
const _: () = assert!(BRANCH_STOP_MAX.as_secs() < STOP_TIME_MAX.as_secs());
const _: () = assert!(PATH_TIME_MAX.as_secs() < LOOK_TIME_MAX.as_secs());
const _: () = assert!(USER_CONNECTIONS_MAX < OTHERS_CONNECTIONS_MAX);
const _: () = assert!(OTHERS_CONNECTIONS_MAX < CONNECTIONS_MAX);
const _: () = assert!(REQUESTS_EACH < LOOKING_MAX && CHANGES_MAX < CHANGES_WAITING_MAX);
const _: () = assert!(CHANGES_WAITING_MAX + LOOKING_MAX < OTHERS_CONNECTIONS_MAX);
const _: () = assert!(HEAD_BYTES_MAX >= 8192);
const _: () = assert!(TASKS_RUNNING_MAX < TASKS_KEPT);

/// Connections of others at each address. People and strangers make room for machines of a cluster.
pub(crate) const NETWORK_CONNECTIONS_MAX: usize = 512;
/// A connection on which nothing comes is probed after this time, and again each time it has passed.
pub(crate) const PROBE_AFTER: Duration = Duration::from_secs(10);
/// One whose other end has not acknowledged anything for so long is given up.
pub(crate) const LOST_AFTER: Duration = Duration::from_secs(30);
/// How long a connection of another machine may be idle.
pub(crate) const MACHINE_IDLE_MAX: Duration = Duration::from_secs(60);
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
pub(crate) const USER_NAME_BYTES: usize = 64;
/// People signed in at once.
pub(crate) const SESSIONS_MAX: usize = 1000;
/// Places where one user is signed in at once.
pub(crate) const USER_SESSIONS_MAX: usize = 20;
/// How long a session lasts that nobody uses.
pub(crate) const SESSION_IDLE_MAX: Duration = Duration::from_secs(3600);
/// How long a session lasts at most.
pub(crate) const SESSION_TIME_MAX: Duration = Duration::from_secs(12 * 3600);
/// Tokens of one user.
pub(crate) const OWN_TOKENS_MAX: usize = 20;
/// How many days a token counts that a user has made for a program of theirs.
pub(crate) const OWN_TOKEN_DAYS: u32 = 180;
/// How long the work for another machine may take.
pub(crate) const MACHINE_REQUEST_TIME_MAX: Duration = Duration::from_secs(60);
/// How long a member that is put out is waited for to be done without.
pub(crate) const VOTE_TIME_MAX: Duration = Duration::from_secs(10);
/// Between two looks at the addresses that other machines reach this host at.
pub(crate) const LISTENERS_TEND: Duration = Duration::from_millis(500);
/// The service's log is kept in two files of this size.
pub(crate) const LOG_BYTES_MAX: u64 = 8 << 20;
/// What is told of it at once.
pub(crate) const LOG_ANSWER_BYTES_MAX: usize = 4 << 20;
/// Runs of tests that began here and are under way.
pub(crate) const VALIDATIONS_MAX: usize = 4;
/// Reports of tests that are kept.
pub(crate) const REPORTS_KEPT: usize = 50;

/// Between two looks at what people are to be told of.
pub(crate) const ALERT_TICK: Duration = Duration::from_secs(1);
/// Between two messages of an alert.
pub(crate) const ALERT_PAUSE: Duration = Duration::from_secs(60);
/// Events in a message; of more their number is told.
pub(crate) const ALERT_EVENTS_MAX: usize = 50;
/// Tries in a row after which an event says that a message waits, and the time between these.
pub(crate) const ALERT_TRIES: u32 = 3;
/// See above.
pub(crate) const ALERT_TRY_AGAIN: Duration = Duration::from_secs(20);
/// How long a server of mail or of the web may take.
pub(crate) const ALERT_ANSWER_MAX: Duration = Duration::from_secs(30);
/// Longest password, token or address in a file, in bytes.
pub(crate) const ALERT_SECRET_BYTES_MAX: usize = 4096;

/// In seconds: guests take their time to shut down.
pub(crate) const PATIENCE: u32 = 120;

/// Of its memory so many mebibytes are written in a second, at the least, where it is kept on a disk.
pub(crate) const KEPT_IN_A_SECOND: u32 = 50;

/// How long a member may take to tell its log.
pub(crate) const LOG_TIME: std::time::Duration = std::time::Duration::from_secs(10);
