//! Networks and addresses of a host: lists, addresses that end by themselves, announcements.
//!
//! A cluster's address wanders between hosts, and nothing at the network keeps two of them from having
//! it. So an address is given to the kernel with a lifetime of seconds and renewed all the time; when
//! the program that renews it stops, is killed or hangs, the kernel takes the address away. Who may
//! have it, and for how long, is decided elsewhere: this crate knows no cluster.
//!
//! | type | what |
//! |---|---|
//! | [`Net`] | a connection to the kernel (netlink); cheap to clone |
//! | [`Interface`] | an interface with the host's own addresses, and those that are held for a while |
//! | [`Lease`] | the permission to set an address: how long it may live, and until when it may be set |
//! | [`NetError`] | what went wrong, on what, and what to do |
//!
//! # Taking an address over
//!
//! 1. [`Net::probe`] asks on the network whether somebody else answers for it.
//! 2. [`Net::hold`] sets it.
//! 3. [`Net::announce`] tells the network where it is now, several times.
//! 4. [`Net::renew`] lets it live on, several times in each lifetime; [`Net::check`] looks after it.
//! 5. [`Net::release`] takes it away.
//!
//! What is set is marked in the kernel (`proto 0x53`), so a program that was started again knows its
//! own addresses, and never touches one that an administrator has set. The mark needs Linux 5.18.
//!
//! What can happen between two steps: after `hold` and before `announce` some peers go on sending to
//! the former holder until they ask again; that is a pause and no harm. A process that stands still
//! between getting a lease and telling the kernel finds the lease ended, and what it has set too late is
//! taken away at once.
//!
//! # When an address ends
//!
//! The kernel takes an address away up to a second after its lifetime ([`limits::KERNEL_DELAY`]): it
//! looks for such addresses whenever one is set or renewed, and otherwise once in a second. Two things
//! make it later:
//!
//! - From Linux 6.13 on, no idle processor is woken for the end of an IPv4 address. So each [`Net`] looks
//!   for itself, too. Where the program is gone, and nothing else runs on that processor, an address may
//!   stay for some seconds more, or until the program is started again.
//! - In a virtual machine that is paused no time passes. It has its addresses for the rest of their
//!   lifetimes when it goes on.
//!
//! Two hosts with one address are a nuisance for its clients and no danger for data: disks are fenced
//! on their own.

#![forbid(unsafe_code)]

mod addresses;
mod error;
mod interfaces;
pub mod limits;
mod neighbours;

use std::io;
use std::sync::{Arc, Weak};

use rtnetlink::Handle;
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};
use tracing::debug;

pub use addresses::Lease;
pub use error::NetError;
pub use interfaces::{Interface, InterfaceKind, Mac, MacError, is_link_local, subnets, subnets_of};

/// A connection to the kernel's networks, those of the network namespace in which it was opened.
#[derive(Clone, Debug)]
pub struct Net {
    handle: Handle,
    turns: Arc<Turns>,
}

/// What is done by one task at a time.
#[derive(Debug, Default)]
struct Turns {
    /// Looking at an address and changing it is one step: what was released must not be renewed.
    change: Mutex<()>,
    /// The kernel gives one list at a time over one connection, and calls itself busy otherwise.
    list: Mutex<()>,
}

impl Net {
    /// Opens one. It lives on the runtime that this is called in, until the last clone is dropped.
    ///
    /// # Errors
    /// [`NetError::Open`]
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn open() -> Result<Self, NetError> {
        let (connection, handle, _) = rtnetlink::new_connection().map_err(NetError::Open)?;
        boxed::spawn(connection);
        let turns = Arc::default();
        boxed::spawn(sweep(handle.clone(), Arc::downgrade(&turns)));
        Ok(Self { handle, turns })
    }

    /// Waits for the kernel's answer, up to a bound.
    async fn asked<T>(
        &self,
        what: impl Into<String>,
        answer: impl Future<Output = Result<T, rtnetlink::Error>>,
    ) -> Result<T, NetError> {
        let what = what.into();
        let bound = limits::KERNEL_TIME;
        let Ok(answer) = timeout(bound, answer).await else {
            return Err(NetError::Silent { what, bound });
        };
        answer.map_err(|error| NetError::Kernel {
            what,
            source: match error {
                rtnetlink::Error::NetlinkError(message) => message.to_io(),
                other => io::Error::other(other.to_string()),
            },
        })
    }
}

/// Ends what the kernel has not ended in time, until the last [`Net`] of these is dropped.
async fn sweep(handle: Handle, turns: Weak<Turns>) {
    loop {
        sleep(limits::SWEEP_EVERY).await;
        let Some(turns) = turns.upgrade() else { return };
        let handle = handle.clone();
        if let Err(error) = (Net { handle, turns }).sweep().await {
            debug!(%error, "cannot remove expired addresses");
        }
    }
}
