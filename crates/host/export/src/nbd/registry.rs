//! Which connections live, and the wait for those whose client has gone.

use std::collections::HashMap;
use std::os::fd::AsFd;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ring::Fd;
use rustix::event::{PollFd, PollFlags, Timespec};
use tokio::sync::watch;

struct Entry {
    stream: Fd,
    /// Told that the client has gone: no further request is taken from the connection.
    gone: watch::Sender<bool>,
    /// The connection takes no more requests; it leaves once those in flight have ended.
    leaving: bool,
    /// The client connects again if the connection ends.
    reconnects: bool,
}

/// A connection's entry. Drop it when the connection's requests have completed.
pub(crate) struct Membership {
    registry: Arc<Registry>,
    pub(crate) id: u64,
    /// Turns true when the client has disconnected.
    pub(crate) gone: watch::Receiver<bool>,
}

impl Drop for Membership {
    fn drop(&mut self) {
        self.registry.entries().remove(&self.id);
        let departures = &self.registry.departures;
        departures.send_modify(|count| *count = count.wrapping_add(1));
    }
}

/// The connections of one server.
pub(crate) struct Registry {
    entries: Mutex<HashMap<u64, Entry>>,
    /// Changes whenever a connection leaves.
    departures: watch::Sender<u64>,
    next_id: AtomicU64,
}

impl Registry {
    pub(crate) fn new() -> Self {
        Self {
            entries: Mutex::default(),
            departures: watch::Sender::new(0),
            next_id: AtomicU64::new(1),
        }
    }

    fn entries(&self) -> MutexGuard<'_, HashMap<u64, Entry>> {
        // Nothing is left half done by a panic: each section is one call of the map.
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Connections that have not left.
    pub(crate) fn count(&self) -> usize {
        self.entries().len()
    }

    /// Enters a connection.
    pub(crate) fn enter(self: &Arc<Self>, stream: Fd, reconnects: bool) -> Membership {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let (gone, receiver) = watch::channel(false);
        let entry = Entry {
            stream,
            gone,
            leaving: false,
            reconnects,
        };
        self.entries().insert(id, entry);
        Membership {
            registry: Arc::clone(self),
            id,
            gone: receiver,
        }
    }

    /// Ends the connections whose clients reconnect. A new connection waits for the requests that they have begun.
    pub(crate) fn part(&self) {
        for entry in self.entries().values_mut().filter(|entry| entry.reconnects) {
            entry.leaving = true;
            entry.gone.send_replace(true);
        }
    }

    /// The connection takes no more requests.
    pub(crate) fn leaving(&self, id: u64) {
        if let Some(entry) = self.entries().get_mut(&id) {
            entry.leaving = true;
        }
    }

    /// Waits until no connection but `id` still does work of a client that has gone.
    pub(crate) async fn settle(&self, id: u64) {
        let mut departures = self.departures.subscribe();
        while self.any_departing(id) {
            if departures.changed().await.is_err() {
                return;
            }
        }
    }

    /// Marks the connections whose client has gone, and says whether there is one that has not
    /// left.
    fn any_departing(&self, id: u64) -> bool {
        let mut any = false;
        for (_, entry) in self.entries().iter_mut().filter(|(other, _)| **other != id) {
            if !entry.leaving && hung_up(&entry.stream) {
                entry.leaving = true;
                entry.gone.send_replace(true);
            }
            any |= entry.leaving;
        }
        any
    }
}

/// Whether the other end is closed for good (not: has only ended its own half).
fn hung_up(stream: &Fd) -> bool {
    let mut fds = [PollFd::from_borrowed_fd(stream.as_fd(), PollFlags::empty())];
    let now = Timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    rustix::event::poll(&mut fds, Some(&now)).is_ok()
        && fds[0].revents().intersects(PollFlags::HUP | PollFlags::ERR)
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixStream;

    use super::*;

    #[tokio::test]
    async fn who_is_parted_is_waited_for() {
        let registry = Arc::new(Registry::new());
        let [(one, _theirs), (other, _others)] = [(); 2].map(|()| UnixStream::pair().unwrap());
        let first = registry.enter(Fd::new(one.into()), true);
        let lasting = registry.enter(Fd::new(other.into()), false);
        registry.part();
        assert!(*first.gone.borrow() && !*lasting.gone.borrow());
        assert!(registry.any_departing(lasting.id));
        drop(first);
        registry.settle(lasting.id).await;
    }
}
