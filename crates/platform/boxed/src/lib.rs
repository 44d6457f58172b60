//! Type-erased futures and Tokio tasks, so that asynchronous code is compiled once.
//!
//! The body of an `async fn`, with everything that it awaits, is compiled again in each crate that awaits it, at that
//! crate's optimization level. `#[boxed::future]` turns the function into an ordinary one that returns a
//! [`BoxFuture`], which is compiled only in its own crate. Boxing at the caller does not have this effect.
//!
//! Tokio compiles its task machinery up to four times for each type of future or closure that is spawned. [`spawn`],
//! [`spawn_blocking`] and [`JoinSet`] behave like Tokio's, but share one copy.
//!
//! Both cost a few allocations for each call, which is too much for the I/O threads of the target and the initiator.

#![forbid(unsafe_code)]

mod set;
mod task;

pub use boxed_macro::future;
pub use set::JoinSet;
pub use task::{JoinHandle, spawn, spawn_blocking, spawn_on};

/// A future whose type is erased.
pub type BoxFuture<'a, T> = std::pin::Pin<Box<dyn Future<Output = T> + Send + 'a>>;

#[cfg(test)]
extern crate self as boxed;

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Weak};

    struct Holder {
        counter: Weak<()>,
        _guard: Arc<()>,
    }

    impl Holder {
        #[boxed::future]
        async fn count_guards(self, _guard: Arc<()>) -> usize {
            self.counter.strong_count()
        }
    }

    #[tokio::test]
    async fn unused_arguments_and_fields_live_until_the_body_ends() {
        let guard = Arc::new(());
        let holder = Holder {
            counter: Arc::downgrade(&guard),
            _guard: Arc::clone(&guard),
        };
        let mut future = holder.count_guards(Arc::clone(&guard));
        assert_eq!(future.as_mut().await, 3);
        assert_eq!(Arc::strong_count(&guard), 1);
    }
}
