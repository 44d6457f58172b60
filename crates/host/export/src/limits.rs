//! Every bound of this crate in one place, with the memory each one implies.

use std::time::Duration;

// ---- both ways ----

/// Bytes of one read or write that a consumer may ask for at once (NBD's own default maximum).
pub const REQUEST_BYTES_MAX: u32 = 32 << 20;

/// Largest logical block in bytes that a [`crate::Shape`] may have.
pub const BLOCK_MAX: u32 = 64 << 10;

// ---- NBD ----

/// Connections to one server at once; a further one is closed as soon as it is accepted.
pub const NBD_CONNECTIONS_MAX: usize = 16;

/// Requests in flight of one connection: past it nothing more is read from its socket.
pub const NBD_CONNECTION_REQUESTS_MAX: usize = 128;

/// Requests in flight of one server.
pub const NBD_REQUESTS_MAX: usize = 512;

/// Bytes in flight of one connection (data of reads and writes until their replies are written).
pub const NBD_CONNECTION_BYTES_MAX: usize = 64 << 20;

/// Bytes in flight of one server.
pub const NBD_BYTES_MAX: usize = 256 << 20;

/// Bytes of the buffer that requests are read into, for each connection.
pub const NBD_INPUT_BYTES: usize = 256 << 10;

/// Bytes that the kernel is asked to take of replies at once, for each connection: else a long read
/// goes in many small steps. It gives less where this process may not have so much.
pub const NBD_SOCKET_BYTES: usize = 1 << 20;

/// Data of an option that is looked at; a longer one is skipped and answered with "too big".
pub const NBD_OPTION_BYTES_MAX: u32 = 8 << 10;

/// Data of an option that is skipped at most; a longer one ends the connection.
pub const NBD_OPTION_SKIP_MAX: u32 = 1 << 20;

/// Options of one connection; past it the connection ends.
pub const NBD_OPTIONS_MAX: u32 = 256;

/// Bytes of an export's name (the protocol's own limit).
pub const NBD_NAME_BYTES_MAX: usize = 4096;

/// Extents in one block status reply: 8 bytes each.
pub const NBD_EXTENTS_MAX: usize = 1024;

/// Dirty bitmaps of one export.
pub const NBD_BITMAPS_MAX: usize = 16;

/// Concurrent reads of one exported snapshot. Each occupies a thread.
pub const IMAGE_READS_MAX: usize = 4;

/// How long a client may take to reach the transmission phase.
pub const NBD_HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(30);

/// How long a client that has closed its half may leave the last replies unread.
pub const NBD_FAREWELL_TIME_MAX: Duration = Duration::from_secs(5);

/// How long a shutdown waits for what is in flight.
pub const NBD_SHUTDOWN_TIME_MAX: Duration = Duration::from_secs(10);

/// Idle memory that a server keeps for the data of writes.
pub const NBD_IDLE_BYTES_MAX: usize = 16 << 20;

// ---- vhost-user ----

/// Bytes of one read or write; QEMU splits longer ones. A request that needs more descriptors than libblkio's 256 would
/// never be sent. One of this size needs at most 131 if its buffers are pages. Only a guest that exceeds its disk's
/// limit of 254 segments, with smaller buffers, can block its own disk in that way.
pub const VHOST_TRANSFER_MAX: u32 = 512 << 10;

/// Descriptors of a queue, and of one request.
pub const VHOST_QUEUE_SIZE_MAX: u16 = 1024;

/// Requests in flight of one connection; further ones wait in the queue. With [`VHOST_TRANSFER_MAX`] at most 64 MiB of data.
pub const VHOST_REQUESTS_MAX: usize = 128;

/// Shared memory regions of one connection.
pub const VHOST_REGIONS_MAX: usize = 32;

/// Bytes of all regions that the clients of one server ever add, apart from guest memory. A connection of QEMU adds 3 MiB
/// at most, for its queue and bounce buffers.
pub const VHOST_ADDED_BYTES_MAX: u64 = 256 << 20;

/// Passes over a queue before the shard does other work.
pub const VHOST_PASSES_MAX: usize = 8;

// ---- FUSE ----

/// Bytes of one FUSE read or write (256 pages, the kernel's usual limit).
pub const FUSE_TRANSFER_MAX: u32 = 1 << 20;

/// Asynchronous requests that the kernel may have out at once. With [`FUSE_TRANSFER_MAX`] at most
/// 64 MiB of data.
pub const FUSE_BACKGROUND_MAX: u16 = 64;

/// Requests in flight of one mount, the kernel's synchronous ones included; past it no more is
/// read from the device.
pub const FUSE_REQUESTS_MAX: usize = 256;

/// Writes up to so many bytes are copied out of the buffer they were read into, so that a small
/// write does not hold a large buffer.
pub const FUSE_COPY_MAX: usize = 64 << 10;

/// Bytes of a file's or directory's name.
pub const FUSE_NAME_BYTES_MAX: usize = 255;

/// How long the kernel's first message may take after the mount.
pub const FUSE_INIT_TIME_MAX: Duration = Duration::from_secs(10);

/// How long what is in flight may take when serving ends.
pub const FUSE_DRAIN_TIME_MAX: Duration = Duration::from_secs(5);

/// How long an orderly unmount may take before the connection is cut.
pub const UNMOUNT_TIME_MAX: Duration = Duration::from_secs(5);

// ---- ublk ----

/// Bytes of one read or write of a ublk device.
pub const UBLK_TRANSFER_MAX: u32 = 1 << 20;

/// Requests in flight of one queue. With [`UBLK_TRANSFER_MAX`] at most 64 MiB of data.
pub const UBLK_DEPTH: u16 = 64;

/// Queues of one device, each with a thread.
pub const UBLK_QUEUES_MAX: u16 = 4;

/// Bytes of one discard, or of one request to write zeroes.
pub const UBLK_CLEAR_BYTES_MAX: u32 = 1 << 30;

/// How long a command to the driver may take that waits for nothing.
pub const UBLK_COMMAND_TIME_MAX: Duration = Duration::from_secs(10);

/// How long the start may take: the kernel looks for partitions, so the disk must answer.
pub const UBLK_START_TIME_MAX: Duration = Duration::from_secs(30);

/// How long each step of the end may take.
pub const UBLK_STOP_TIME_MAX: Duration = Duration::from_secs(10);

/// How long the driver may take to notice that its server died.
pub const UBLK_QUIESCE_TIME_MAX: Duration = Duration::from_secs(30);

/// How often a driver that is busy with that is asked again.
pub const UBLK_QUIESCE_STEP: Duration = Duration::from_millis(50);

/// How long what is in flight may take when a device is left to a successor.
pub const UBLK_DRAIN_TIME_MAX: Duration = Duration::from_secs(5);

// ---- loop devices ----

/// How often another free device is asked for when somebody else was faster.
pub const LOOP_TRIES_MAX: u32 = 64;

/// How long a detached device may stay bound to its file because somebody has it open.
pub const LOOP_DETACH_TIME_MAX: Duration = Duration::from_secs(5);

/// Users of a device that are named at most.
pub const LOOP_USERS_MAX: usize = 64;
