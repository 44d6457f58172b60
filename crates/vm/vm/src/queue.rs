//! Serializes the requests to each VM: a QEMU monitor socket and a guest agent each serve one client at a time.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use cluster::Place;
use parking_lot::Mutex;
use tokio::sync::{Mutex as Queue, OwnedMutexGuard};
use tokio::time::timeout;

use crate::limits;

/// The queue is full, or the requests ahead take too long.
#[derive(Debug, thiserror::Error)]
#[error("the VM is busy with other requests")]
pub struct Busy;

/// The request queues of all VMs. A queue exists while a request is in it.
#[derive(Debug, Default)]
pub struct RequestQueues(Mutex<BTreeMap<Place, Weak<Queue<()>>>>);

impl RequestQueues {
    /// Waits for exclusive access to a VM, which lasts until the guard is dropped.
    ///
    /// # Errors
    /// [`Busy`]
    #[boxed::future]
    pub async fn acquire(&self, place: &Place) -> Result<OwnedMutexGuard<()>, Busy> {
        let queue = self.join(place)?;
        let guard = timeout(limits::QUEUE_TIME, queue.lock_owned()).await;
        guard.map_err(|_| Busy)
    }

    fn join(&self, place: &Place) -> Result<Arc<Queue<()>>, Busy> {
        let mut queues = self.0.lock();
        queues.retain(|_, queue| queue.strong_count() > 0);
        let queue = queues.get(place).and_then(Weak::upgrade);
        let queue = queue.unwrap_or_default();
        // Each request in the queue holds one reference.
        if Arc::strong_count(&queue) > limits::QUEUED_REQUESTS_MAX {
            return Err(Busy);
        }
        queues.insert(place.clone(), Arc::downgrade(&queue));
        Ok(queue)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use cluster::model::Epoch;

    use super::*;

    fn place(resource: &str) -> Place {
        Place {
            role: "role".to_owned(),
            resource: resource.to_owned(),
            epoch: Epoch(7),
        }
    }

    #[tokio::test]
    async fn requests_are_serialized_and_the_queue_is_bounded() {
        let queues = RequestQueues::default();
        let machine = place("machine");
        let first = queues.acquire(&machine).await.unwrap();
        drop(queues.acquire(&place("another")).await.unwrap());
        let mut waiting: Vec<_> = (1..limits::QUEUED_REQUESTS_MAX)
            .map(|_| Box::pin(queues.acquire(&machine)))
            .collect();
        for request in &mut waiting {
            assert!(timeout(Duration::ZERO, request).await.is_err());
        }
        let one_more = queues.acquire(&machine).await;
        assert!(matches!(one_more, Err(Busy)));
        drop(first);
        let second = waiting.remove(0).await.unwrap();
        // A cancelled request does not block later ones.
        drop(waiting);
        drop(second);
        drop(queues.acquire(&machine).await.unwrap());
        drop(queues.acquire(&place("another")).await.unwrap());
        assert_eq!(queues.0.lock().len(), 1, "empty queues are removed");
    }
}
