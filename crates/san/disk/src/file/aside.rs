//! Work that blocks, done beside a shard.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::mpsc::{TryRecvError, sync_channel};
use std::task::{Poll, Waker};
use std::thread;

use parking_lot::Mutex;

/// Wakes who waits, when it is dropped: also by a panic.
struct Bell(Arc<Mutex<Option<Waker>>>);

impl Drop for Bell {
    fn drop(&mut self) {
        let waker = self.0.lock().take();
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

/// Does something on a thread of its own; nothing where there is no thread, or where it panics. Whoever stops waiting leaves it
/// to its end.
pub(super) async fn aside<T: Send + 'static>(
    name: &'static str,
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    let waiting = Arc::new(Mutex::new(None));
    let (tell, told) = sync_channel(1);
    let bell = Bell(Arc::clone(&waiting));
    let thread = thread::Builder::new().name(name.to_owned()).spawn(move || {
        // Dropped last, when there is something to be found, or nothing will come any more.
        let _bell = bell;
        let tell = tell;
        // Nobody may listen any more.
        let _ = tell.send(work());
    });
    thread.ok()?;
    poll_fn(|context| {
        *waiting.lock() = Some(context.waker().clone());
        match told.try_recv() {
            Ok(output) => Poll::Ready(Some(output)),
            Err(TryRecvError::Empty) => Poll::Pending,
            Err(TryRecvError::Disconnected) => Poll::Ready(None),
        }
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Wake};

    use super::*;

    struct Park(thread::Thread);

    impl Wake for Park {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }

    fn wait<T>(work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        let waker = Arc::new(Park(thread::current())).into();
        loop {
            match work.as_mut().poll(&mut Context::from_waker(&waker)) {
                Poll::Ready(output) => return output,
                Poll::Pending => thread::park(),
            }
        }
    }

    #[test]
    fn what_comes_of_it_is_told_also_when_that_is_nothing() {
        assert_eq!(wait(aside("works", || 7)), Some(7));
        assert_eq!(wait(aside("fails", || panic!("as it is to"))), None::<u8>);
    }
}
