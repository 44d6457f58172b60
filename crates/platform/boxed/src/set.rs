//! Sets of tasks.

use std::marker::PhantomData;

use tokio::runtime::Handle;
use tokio::task::{AbortHandle, JoinError};

use crate::BoxFuture;
use crate::task::{Output, downcast, erase};

type Erased = tokio::task::JoinSet<Output>;

/// Like [`tokio::task::JoinSet`]. Dropping it cancels its tasks.
#[derive(Debug)]
pub struct JoinSet<T>(Erased, PhantomData<fn() -> T>);

impl<T> Default for JoinSet<T> {
    fn default() -> Self {
        Self(Erased::new(), PhantomData)
    }
}

impl<T: Send + 'static> JoinSet<T> {
    /// An empty set.
    pub fn new() -> Self {
        Self::default()
    }

    /// The number of tasks that have not been joined.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether all tasks have been joined.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Starts a task on the current runtime.
    pub fn spawn(&mut self, work: impl Future<Output = T> + Send + 'static) -> AbortHandle {
        self.spawn_on(work, &Handle::current())
    }

    /// Starts a task on `runtime`.
    pub fn spawn_on(
        &mut self,
        work: impl Future<Output = T> + Send + 'static,
        runtime: &Handle,
    ) -> AbortHandle {
        #[inline(never)]
        fn start(
            set: &mut Erased,
            work: BoxFuture<'static, Output>,
            runtime: &Handle,
        ) -> AbortHandle {
            set.spawn_on(work, runtime)
        }
        start(&mut self.0, erase(Box::pin(work)), runtime)
    }

    /// Waits for a task to end. Returns `None` if the set is empty. Cancel safe.
    pub async fn join_next(&mut self) -> Option<Result<T, JoinError>> {
        Some(self.0.join_next().await?.map(downcast))
    }

    /// The result of a task that has already ended.
    pub fn try_join_next(&mut self) -> Option<Result<T, JoinError>> {
        Some(self.0.try_join_next()?.map(downcast))
    }

    /// The results of all tasks, in the order of completion. Panics if a task panics or is cancelled.
    pub async fn join_all(self) -> Vec<T> {
        self.0.join_all().await.into_iter().map(downcast).collect()
    }

    /// Cancels all tasks.
    pub fn abort_all(&mut self) {
        self.0.abort_all();
    }

    /// Cancels all tasks and waits until they have ended.
    pub async fn shutdown(&mut self) {
        self.0.shutdown().await;
    }
}

impl<T: Send + 'static, F: Future<Output = T> + Send + 'static> FromIterator<F> for JoinSet<T> {
    fn from_iter<I: IntoIterator<Item = F>>(all: I) -> Self {
        let mut set = Self::new();
        for work in all {
            set.spawn(work);
        }
        set
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_set_returns_all_results_and_cancels_its_tasks_when_dropped() {
        let mut set = JoinSet::from_iter([1, 2, 4].map(std::future::ready));
        let first = set.join_next().await.unwrap().unwrap();
        assert_eq!(first + set.join_all().await.iter().sum::<u8>(), 7);
        let (sender, receiver) = tokio::sync::oneshot::channel();
        drop(JoinSet::from_iter([async { sender.send(()) }]));
        assert!(receiver.await.is_err());
    }
}
