//! Single tasks. The functions that call Tokio are not generic and never inlined, so only this crate compiles them.

use std::any::Any;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::runtime::Handle;
use tokio::task::{AbortHandle, JoinError};

use crate::BoxFuture;

/// The result of any task.
pub(crate) type Output = Box<dyn Any + Send>;

pub(crate) fn erase<T: Send + 'static>(work: BoxFuture<'static, T>) -> BoxFuture<'static, Output> {
    Box::pin(async { Box::new(work.await) as Output })
}

pub(crate) fn downcast<T: 'static>(output: Output) -> T {
    *output
        .downcast()
        .expect("a handle has the type of its task's result")
}

/// Like [`tokio::spawn`].
pub fn spawn<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    spawn_on(&Handle::current(), work)
}

/// Like [`Handle::spawn`].
pub fn spawn_on<T: Send + 'static>(
    runtime: &Handle,
    work: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    #[inline(never)]
    fn start(
        runtime: &Handle,
        work: BoxFuture<'static, Output>,
    ) -> tokio::task::JoinHandle<Output> {
        runtime.spawn(work)
    }
    JoinHandle(start(runtime, erase(Box::pin(work))), PhantomData)
}

/// Like [`tokio::task::spawn_blocking`].
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    #[inline(never)]
    fn start(work: Box<dyn FnOnce() -> Output + Send>) -> tokio::task::JoinHandle<Output> {
        tokio::task::spawn_blocking(work)
    }
    JoinHandle(start(Box::new(|| Box::new(work()))), PhantomData)
}

/// Like [`tokio::task::JoinHandle`]. Dropping it leaves the task running.
#[derive(Debug)]
pub struct JoinHandle<T>(tokio::task::JoinHandle<Output>, PhantomData<fn() -> T>);

impl<T> JoinHandle<T> {
    /// Cancels the task.
    pub fn abort(&self) {
        self.0.abort();
    }

    /// A handle that can cancel the task.
    pub fn abort_handle(&self) -> AbortHandle {
        self.0.abort_handle()
    }

    /// Whether the task has ended.
    pub fn is_finished(&self) -> bool {
        self.0.is_finished()
    }
}

impl<T: 'static> Future for JoinHandle<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(context).map_ok(downcast)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn results_panics_and_cancellation_reach_the_handle() {
        assert_eq!(spawn(async { 7 }).await.unwrap(), 7);
        assert_eq!(spawn_blocking(|| "done").await.unwrap(), "done");
        let nested = spawn_blocking(|| Box::new(7_u8) as Output).await.unwrap();
        assert_eq!(downcast::<u8>(nested), 7);
        let failed = spawn_blocking(|| -> u8 { panic!("planned") }).await;
        assert!(failed.unwrap_err().is_panic());
        let endless = spawn(std::future::pending::<()>());
        endless.abort();
        assert!(endless.await.unwrap_err().is_cancelled());
    }

    #[tokio::test]
    async fn a_task_outlives_its_handle() {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        drop(spawn(async { sender.send(7) }));
        assert_eq!(receiver.await, Ok(7));
    }
}
