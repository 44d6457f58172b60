//! A volume as an NBD export on a private Unix socket.
//!
//! [`wire`] has the protocol's numbers, [`engine`] its rules without a socket, [`Server`] the
//! sockets. One server has one export and one consumer, which may have several connections and come
//! back at any time.
//!
//! # Sketch
//!
//! reader of a connection → engine → a good request takes its place (requests and bytes, of the
//! connection and of the server) → its data is read into buffers of its own → a future asks the
//! volume → the reply joins the next send.
//!
//! Tokio only accepts connections. Each then runs as one future on the volume's own I/O thread
//! ([`crate::Volume::spawn_local`]). One receive brings many requests, and one send carries all
//! replies that are ready. Read data is not copied here. Write data is copied once, except for the
//! middle of a long write.
//!
//! # An old request never lands after a newer one
//!
//! A client that gives up a connection sends what was unanswered again over another one, and then
//! newer writes. So before a connection begins anything that changes the disk, every connection
//! whose client has *gone* (the kernel tells at once on a Unix socket) has stopped taking requests
//! out of its buffer, and what it had begun has ended. That wait is as long as the disk's slowest
//! operation: a pause for the client, never an error.
//!
//! # What can fail between two steps
//!
//! - *The client goes* with requests in flight: they end at the disk, their replies are dropped,
//!   their places are given back then and not before.
//! - *The client does not read* its replies: its places stay taken, nothing more is read from it.
//!   It holds at most its own bounds.
//! - *The client sends nonsense*: a request that cannot be done is answered with an error, and its
//!   data is skipped; where the stream has lost its sense the connection ends.
//! - *We are killed*: nothing that was answered to a flush is lost, for nothing is kept here. The
//!   socket file stays; the next server finds it dead and replaces it. Two live servers on one path
//!   are kept apart by a lock beside it (`NAME.lock`), which the kernel takes back with the
//!   process.
//! - *Shutdown*: new requests are answered with ESHUTDOWN, those in flight end within
//!   [`crate::limits::NBD_SHUTDOWN_TIME_MAX`]; after it they are given up, which the volume allows.

mod connection;
pub(crate) mod contexts;
pub mod engine;
mod input;
pub(crate) mod registry;
mod replies;
pub(crate) mod server;
pub(crate) mod socket;
pub mod wire;
mod work;

pub use server::{Handle, Limits, Options, ServeError, Server};
pub use socket::BindError;
