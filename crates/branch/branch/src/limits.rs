//! Every bound of the branch cache. Those of the settings come from `branch_config::limits`; those of the messages
//! are in `peerdist::limits`.

use std::num::NonZero;
use std::time::Duration;

pub use branch_config::limits::*;

/// Of the places for them, an address of IPv4 or a network of IPv6 has one in so many at most, and always
/// [`BLOCKS_FROM_ONE`]. Programs of this host may have all.
pub const UPLOADS_SHARE: usize = 4;

/// Time in which a block has to leave (MS-PCCRR, product note 14).
pub const UPLOAD_TIME_MAX: Duration = Duration::from_secs(15);
/// How often is looked for blocks that take longer.
pub const UPLOAD_LOOK: Duration = Duration::from_secs(1);

/// Connections that wait to be taken.
pub const BACKLOG: i32 = 1024;
/// How long a listener waits where this host has no descriptors, or no memory, left.
pub const DESCRIPTORS_PAUSE: Duration = Duration::from_millis(10);
/// Connections to one address of ours, and from this host itself. A further one takes the place of the one that has
/// been idle for longest, or is closed at once.
pub const CONNECTIONS_MAX: usize = 4096;
/// Those from one address of IPv4.
pub const CONNECTIONS_PER_HOST_MAX: usize = 256;
/// Those from one network of IPv6: that is one host with many addresses, or a whole branch.
pub const CONNECTIONS_PER_NETWORK_MAX: usize = 1024;
/// Connections of programs that lead through the proxy to a server, encrypted between the two.
pub const TUNNELS_MAX: usize = 1024;
/// Time for the head of a request, and between two of them.
pub const HEAD_TIME_MAX: Duration = Duration::from_secs(30);
/// Bytes of the head of a request.
pub const HEAD_BYTES_MAX: usize = 64 * 1024;
/// Bytes at the end of a block that are sent together with what follows it. Without them and with its head, a block of 64 KiB
/// is less than [`HEAD_BYTES_MAX`], of which hyper makes one system call.
pub const SENT_TOGETHER: usize = 2048;
/// Time for the handshake of TLS.
pub const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(10);
/// Time in which a body that we take or give has to go on.
pub const STALL_TIME_MAX: Duration = Duration::from_secs(60);

/// Memory of the store's database.
pub const DATABASE_CACHE_BYTES: usize = 16 * 1024 * 1024;
/// Segments whose files stay open for the next block.
pub const SEGMENTS_OPEN: usize = 128;
/// Blocks that stay in memory for the next one who asks.
pub const BLOCKS_AT_HAND: usize = 64;
/// Buffers of blocks that are kept for the next ones.
pub const BUFFERS_KEPT: usize = 64;
/// How often what has changed in the store is made stable.
pub const STORE_SYNC_EVERY: Duration = Duration::from_secs(1);
/// After so many times of that what is too old, or too much, is removed.
pub const TIDY_EVERY: u32 = 60;
/// After so many times of that what runs is compared with what is wanted.
pub const SETTLE_EVERY: u32 = 5;
/// Locks of segments that are written to; one stands for many.
pub const STORE_LOCKS: usize = 64;
/// Segments that are looked up at once to be removed, when everything is.
pub const FLUSHED_AT_ONCE: usize = 1000;
/// By how much a segment's last use may be wrong.
pub const USE_GRAIN: Duration = Duration::from_secs(60);
/// How long a program, or somebody of the branch, waits for the cache's disk.
pub const STORE_TIME_MAX: Duration = Duration::from_secs(5);
/// How long nobody waits for it after it took longer than that, unless it goes on before.
pub const STORE_PAUSE: Duration = Duration::from_secs(60);
/// Threads that wait for it at once.
pub const STORE_PLACES: usize = 64;
/// Blocks of one content that were passed on and are not kept yet.
pub const BLOCKS_BEHIND: usize = 64;
/// Segments that make room for one block at most; past them the block is not kept.
pub const EVICTIONS_AT_ONCE: usize = 256;

/// Time to connect to a server.
pub const CONNECT_TIME_MAX: Duration = Duration::from_secs(10);
/// How long a connection to a server is kept for the next request.
pub const IDLE_TIME_MAX: Duration = Duration::from_secs(30);
/// Connections to one server that are kept.
pub const IDLE_CONNECTIONS: usize = 32;

/// Time in which a peer or a hosted cache has to answer (MS-PCCRR 3.1.2).
pub const RETRIEVAL_TIME_MAX: Duration = Duration::from_secs(2);
/// How long a block that is just being fetched is waited for before the answer is that it is not here; less than
/// what others wait.
pub const PROMISE_TIME_MAX: Duration = Duration::from_millis(1500);
/// How long a peer that has promised blocks may give none before others are asked.
pub const PATIENCE: Duration = Duration::from_secs(6);
/// How long nobody of the branch may give a content anything, however many say that they have it, before its server is
/// asked; from then on the branch is left alone for [`DOWN_TIME`].
/// Nor does a program wait longer for a block that somebody else on this host has a claim on.
pub const SILENCE_MAX: Duration = Duration::from_secs(12);
/// Times that a peer may not answer, or say nothing sensible, before it is asked nothing more for a content; a hosted cache
/// is asked again after [`DOWN_TIME`].
pub const FAILURES_MAX: u32 = 3;
/// Peers that one content is fetched from (MS-CCROD 2.8).
pub const PEERS_MAX: usize = 16;
/// Answers to one question that are looked at, to choose them from.
pub const ANSWERS_MAX: usize = 64;
/// Blocks of one content that are fetched at once; the next ones are ready when a program asks for them.
pub const BLOCKS_AHEAD: usize = 16;
/// Segments of version 2.0 that are looked for together.
pub const SEGMENTS_TOGETHER: usize = 128;
/// Times that others are let go first to the content server, before this host goes itself.
pub const DEFERENCES_MAX: u32 = 8;
/// How often who asked first is believed to go, though it does not say so.
pub const EARLY_LOOKS: u32 = 3;
/// Times that a block is tried for in all.
pub const BLOCK_TRIES: u32 = 6;
/// Bytes of content information.
pub const INFORMATION_BYTES_MAX: usize = peerdist::limits::INFORMATION_BYTES_MAX;

/// Content information is counted in these units, past the first; so many of all contents together are in memory.
pub const INFORMATION_UNIT: usize = 1024 * 1024;
/// See [`INFORMATION_UNIT`].
pub const INFORMATION_UNITS: usize = 128;

/// How long answers to a question are waited for (MS-PCCRD 3.1.2).
pub const PROBE_TIME: Duration = Duration::from_millis(300);
/// How long it is remembered who asked for a segment.
pub const RIVAL_TIME: Duration = Duration::from_secs(10);
/// Segments that one question names, of all that are looked for: as text they still fit into one packet.
pub const SEGMENTS_ASKED: usize = 12;
/// The longest time that an answer is held back, so that not all come at once.
pub const BACKOFF_MAX: Duration = Duration::from_millis(65);
/// Questions that are answered within [`PROBES_ANSWERED_IN`], of one host and of all.
pub const PROBES_ANSWERED: (u32, u32) = (40, 200);
/// See [`PROBES_ANSWERED`].
pub const PROBES_ANSWERED_IN: Duration = Duration::from_secs(1);
/// How long nothing is heard after a question has come back as undeliverable.
pub const UNREACHABLE_PAUSE: Duration = Duration::from_millis(1);
/// Questions and hosts that are remembered.
pub const HEARD_MAX: usize = 8_192;
/// How long machines are remembered, and how many of them had a segment.
pub const HEARD_TIME: Duration = Duration::from_secs(3600);
/// Answers past which others may keep quiet (MS-PCCRD, product note 8).
pub const QUORUM: u32 = 10;
/// How often a host looks at its interfaces, and forgets what it heard long ago.
pub const INTERFACES_EVERY: Duration = Duration::from_secs(10);
/// Time for a question to arrive.
pub const QUESTION_TIME_MAX: Duration = Duration::from_secs(10);
/// How long somebody who had no time is left alone.
pub const BUSY_PAUSE: Duration = Duration::from_millis(50);

/// How long a hosted cache waits for the offer of a client that it sent to the content server.
pub const EXPECTED_TIME: Duration = Duration::from_secs(4);
/// How often it looks who has not come.
pub const EXPECTED_LOOK_EVERY: Duration = Duration::from_millis(500);
/// Blocks that it waits for at once.
pub const EXPECTED_MAX: usize = 65_536;
/// How long nobody is made to wait for a client that has not come back.
pub const LOST_TIME: Duration = Duration::from_secs(300);
/// Clients that do not come back with a segment, and with anything, before nobody is waited for.
pub const LOST_MAX: (u32, usize) = (2, 8);

/// By how much each further try for a block waits longer.
pub const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// How long an answer of the content server waits for a program to want its next block, where there is no room to keep it.
pub const READER_TIME: Duration = Duration::from_secs(1);
/// How long blocks are gathered before the content server is asked for them in one request.
pub const GATHER_TIME: Duration = Duration::from_millis(3);
/// How long a hosted cache that does not answer is left alone.
pub const DOWN_TIME: Duration = Duration::from_secs(30);
/// Segments that a hosted cache fetches at once, those that wait for it, and those of one client.
pub const PULLS_MAX: usize = 64;
/// See [`PULLS_MAX`].
pub const PULLS_WAITING_MAX: usize = 16_384;
/// See [`PULLS_MAX`].
pub const PULLS_PER_CLIENT_MAX: usize = 1_024;
/// Segments of one client that are fetched at once: others have their turn, too.
pub const PULLS_AT_ONCE_PER_CLIENT: usize = PULLS_MAX / 2;
/// Blocks of one segment that are fetched at once.
pub const BLOCKS_PULLED: usize = 8;
/// Those who have brought most to a cache, of whom people are told.
pub const SOURCES_TOLD: usize = 100;
/// Segments of which hashes and keys are remembered.
pub const KNOWN_MAX: usize = 1_024;
/// Contents that are remembered for people, with so many of their segments.
pub const LEDGER_MAX: usize = 1_000;
/// See [`LEDGER_MAX`].
pub const LEDGER_SEGMENTS: usize = 64;
/// How long a content is got without its hashes that has not come by them.
pub const FAILED_TIME: Duration = Duration::from_secs(600);
/// States of contents of which that is remembered.
pub const FAILED_MAX: NonZero<usize> = NonZero::new(1_000).unwrap();
/// How long it is remembered whether a server is near, and of how many.
pub const NEAR_TIME: Duration = Duration::from_secs(60);
/// See [`NEAR_TIME`].
pub const NEAR_MAX: NonZero<usize> = NonZero::new(1_000).unwrap();
/// Transfers that programs follow.
pub const LEDGER_NAMED: usize = 256;
/// Machines past which a hosted cache serves a network better.
pub const PEERS_FOR_HOSTED: u32 = 10;
/// Blocks of a segment from which on it is asked which of them are there, before one is asked for.
pub const LISTED_BLOCKS_MIN: usize = 4;
/// Blocks that one peer is asked for at once.
pub const BLOCKS_FROM_ONE: usize = 6;
/// How long a machine that hears late waits for answers at most.
pub const ECHO_TIME_MAX: Duration = Duration::from_secs(3);
/// How long a file has to be left alone before its hashes are kept.
pub const STATE_AGE: Duration = Duration::from_secs(2);
/// More than a tick of the kernel's clock: two writes with that between them have different times.
pub const TICK: Duration = Duration::from_millis(25);
/// Times that a file is looked at while somebody writes to it.
pub const LOOKS: usize = 4;
/// Threads that wait for the disk of one published directory.
pub const DISK_PLACES: usize = 32;
/// How long such a disk may take for one thing, with all that stands before it.
pub const DISK_TIME_MAX: Duration = Duration::from_secs(60);
/// How long it may take to see where a directory is that the settings name.
pub const LOOK_TIME_MAX: Duration = Duration::from_secs(5);
/// Samba's configuration is read again after this time.
pub const SAMBA_CONFIG_AGE_MAX: Duration = Duration::from_secs(1);
/// With more included files, Samba's configuration counts as unreadable.
pub const SAMBA_CONFIG_FILES_MAX: usize = 100;
/// How long a change of the settings waits for the count of files that an ACL restricts.
pub const ACL_COUNT_WAIT: Duration = Duration::from_secs(2);
/// The pause between two such counts is this many times the duration of the first.
pub const ACL_COUNT_PAUSE_FACTOR: u32 = 100;
/// The longest pause between two counts.
pub const ACL_COUNT_PAUSE_MAX: Duration = Duration::from_secs(24 * 3600);
/// Time without a write after which a file that Samba has open is served, unless it has holes.
pub const UPLOAD_PAUSE_MAX: Duration = Duration::from_secs(600);
/// Ranges in one response. A request for more gets the whole file.
pub const RANGES_MAX: usize = 4096;
/// Entries of a directory that is listed.
pub const LISTED_MAX: usize = 100_000;
/// Directories below a published one that are listed at once; they take few of its [`DISK_PLACES`].
pub const LISTINGS_AT_ONCE: usize = 4;
/// Those that wait for it, or were listed just now.
pub const LISTINGS_MAX: usize = 256;
/// How long whoever gave a wrong secret waits for the answer.
pub const REFUSAL_TIME: Duration = Duration::from_millis(500);
/// Bytes of a content past which there are no hashes of it: what clients read of them is bounded.
pub const HASHED_BYTES_MAX: u64 = 64 << 30;
/// Contents that are hashed, or wait for it.
pub const HASHINGS_MAX: usize = 1024;
/// Memory for hashes that were just used.
pub const HASHES_MEMORY_BYTES: usize = 64 * 1024 * 1024;
/// Bytes of hashes, and of listings, that were made for one answer and are on their way; past them ranges come without
/// hashes.
pub const ANSWERS_BYTES_MAX: usize = 64 * 1024 * 1024;
/// How long a client waits for hashes at its first request; that is shorter than the content takes on a slow link.
pub const FIRST_TIME_MAX: Duration = Duration::from_secs(2);
/// How long a client waits for them that was told to come back.
pub const RETURNED_TIME_MAX: Duration = Duration::from_secs(20);
/// Requests for the hashes of a large file during one download. Each waits up to [`RETURNED_TIME_MAX`].
pub const HASH_REQUESTS_MAX: usize = 30;
/// File size above which a first request is served without waiting for the hashes of the whole file.
pub const LARGE_FILE_BYTES: u64 = 64 * 1024 * 1024;
/// A range is short if the file is at least this many times as long, and the range is within [`READ_BYTES_MAX`].
pub const SHORT_RANGE_FACTOR: u64 = 16;
/// How long a short range waits for the hashes of the start of its file.
pub const PREFIX_TIME_MAX: Duration = Duration::from_millis(400);
/// Largest file that is sent together with its hashes.
pub const INLINE_BYTES_MAX: u64 = 256 * 1024;
/// Largest range that is sent together with its hashes while its file is being hashed.
pub const INLINE_RANGE_BYTES_MAX: u64 = 1024 * 1024;
/// Time after a subnet got a content's hashes in which its other readers get no inline content.
pub const INLINE_PAUSE: Duration = Duration::from_secs(2);
/// Pairs of small content and subnet that a content server remembers.
pub const INLINE_DELIVERIES: usize = 65_536;
/// How long a cache hit or miss affects a client's requests for inline content.
pub const INLINE_PREDICTION_TIME: Duration = Duration::from_secs(30);
/// Content servers for which a client predicts cache misses.
pub const INLINE_SERVERS: NonZero<usize> = NonZero::new(64).unwrap();
/// Files that are published ahead of their use at once.
pub const PUBLISHED_MAX: usize = 1_000_000;
/// How often the progress of something long is told.
pub const PROGRESS_EVERY: Duration = Duration::from_millis(200);
/// Segments that a package remembers to have: past them the same may stand in it twice.
pub const PACKAGED_REMEMBERED: usize = 1_000_000;
/// Contents of other servers whose last version is remembered, for each of them.
pub const RESOURCES_REMEMBERED: NonZero<usize> = NonZero::new(10_000).unwrap();
/// Bytes of a file that are sent at once; a multiple of every block's.
pub const PIECE_BYTES: u64 = 128 * 1024;
/// Contents of one server that are got at once to be hashed.
pub const FETCHES_MAX: usize = 8;
/// How long a server that sends no parts is read until the part that a client wants begins.
pub const SKIPPED_TIME_MAX: Duration = Duration::from_secs(45);
/// Bytes that are gathered before they are hashed: few enough to be in the core's own cache still.
pub const HASHED_AT_ONCE: usize = 256 * 1024;

/// How long a program of ours waits for the reason of a refusal, and the bytes from which on it is none for people.
pub const REASON_TIME_MAX: Duration = Duration::from_secs(5);
/// See [`REASON_TIME_MAX`].
pub const REASON_BYTES_MAX: usize = 300;
/// Time in which the proxy has to tell that it is one.
pub const LOOK_AT_PROXY_TIME_MAX: Duration = Duration::from_secs(2);

/// How old a content has to be for its date, which has whole seconds, to stand for one state: the clock that a file system
/// writes down is a little behind.
pub const DATE_AGE_MIN: Duration = Duration::from_secs(2);

/// How long a mounted folder's listings and sizes count.
pub const LISTING_TIME: Duration = Duration::from_secs(2);
/// Redirections that `branch get` and a mounted folder follow, as many as wget.
pub const REDIRECTIONS_MAX: usize = 20;
/// Listings that a mounted folder caches.
pub const LISTINGS_CACHED: NonZero<usize> = NonZero::new(256).unwrap();
/// Entries in all cached listings together, apart from the newest listing.
pub const ENTRIES_CACHED: usize = 500_000;
/// Bytes of one listing.
pub const LISTING_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Times that a read is tried again.
pub const READ_TRIES: u32 = 3;
/// Reads of one open file that wait in their order.
pub const READS_WAITING: usize = 256;
/// Bytes that a mounted folder asks for at first, and once a program reads on and on.
pub const READ_BYTES_MIN: u64 = 131_072;
/// See [`READ_BYTES_MIN`].
pub const READ_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// Longest name in a mounted folder, in bytes. The kernel refuses a listing that has a longer one.
pub const MOUNTED_NAME_BYTES_MAX: usize = 1024;

/// Requests for `smb://` URLs that the proxy serves at once. A further request waits for [`CONNECT_TIME_MAX`].
pub const SHARE_REQUESTS_MAX: usize = 192;
/// Those requests for one file server, so that a server that hangs does not block the others.
pub const SHARE_REQUESTS_PER_SERVER_MAX: usize = 64;
/// How long a mount waits before it tries a refused password again. The pause doubles with each refusal.
pub const SHARE_LOGON_PAUSE: Duration = Duration::from_secs(300);
/// The longest such pause.
pub const SHARE_LOGON_PAUSE_MAX: Duration = Duration::from_secs(3600);
/// SMB sessions that the proxy keeps for [`IDLE_TIME_MAX`] after their last request.
pub const SHARE_SESSIONS_KEPT: NonZero<usize> = NonZero::new(16).unwrap();
/// Time to get a Kerberos ticket, and time to connect and sign in to a file server.
pub const SHARE_LOGON_TIME_MAX: Duration = Duration::from_secs(30);
/// Time for a file server's response, a whole listing, or a file's version 1 hashes.
pub const SHARE_RESPONSE_TIME_MAX: Duration = Duration::from_secs(180);
/// Bytes that the SMB client reads with one request.
pub const SHARE_READ_BYTES: u32 = 128 * 1024;
/// Reads in flight in one session of the SMB client.
pub const SHARE_READS_AHEAD: usize = 32;
/// Reads in flight when a session of the SMB client starts.
pub const SHARE_READS_AT_FIRST: usize = 4;
/// Each read that takes less than this allows one more in flight, up to [`SHARE_READS_AHEAD`].
pub const SHARE_QUICK_READ_TIME: Duration = Duration::from_secs(1);
/// Reads without hashes after which the SMB client checks that the file is unchanged.
pub const SHARE_READS_CHECKED: usize = 4;
/// Bytes per second that a file server is expected to hash. The first reader waits accordingly, up to [`RETURNED_TIME_MAX`].
pub const SHARE_HASHING_RATE: u64 = 20_000_000;
/// Largest file whose hashes the SMB client waits for. A larger one is read directly until the server has hashed it.
pub const SHARE_AWAITED_BYTES_MAX: u64 = 256 * 1024 * 1024;
/// Bytes that are read directly before a file server is asked again for missing hashes. They double with each miss.
pub const SHARE_UNHASHED_BYTES_MIN: u64 = 1024 * 1024;
/// The upper limit of that doubling.
pub const SHARE_UNHASHED_BYTES: u64 = 16 * 1024 * 1024;
/// Bytes of a share's file for which one download holds version 1 hashes at a time.
pub const SHARE_HASHED_BYTES: u64 = 1 << 30;
/// Files whose version 1 hashes one session of the SMB client keeps.
pub const SHARE_HASH_FILES_KEPT: NonZero<usize> = NonZero::new(4).unwrap();
/// How long the SMB client remembers that a share does not publish hashes.
pub const SHARE_REFUSAL_TIME: Duration = Duration::from_secs(60);
/// How far a file server's clock may be behind when the SMB client decides whether a file was just written.
pub const SHARE_CLOCK_SKEW: Duration = Duration::from_secs(300);
/// A mounted share keeps a listing this many times as long as its download took, and at least for [`LISTING_TIME`].
pub const SHARE_LISTING_FACTOR: u32 = 5;
/// The longest time that a mounted share keeps a listing.
pub const SHARE_LISTING_TIME_MAX: Duration = Duration::from_secs(60);
