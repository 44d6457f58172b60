//! Serializes changes, limits blocking work and stops the service. Every wait except a running change has a timeout.

use std::sync::Arc;
use std::time::Duration;

use api::{Code, Problem, problem};
use boxed::BoxFuture;
use tasks::blocking;
use tokio::sync::OwnedMutexGuard;
use tokio::time::timeout;

use super::Admin;
use crate::{errors, limits};

// Closures are boxed at once, so that the code behind them is compiled for each result type, not for each caller.
type Work<T> = Box<dyn FnOnce(Admin) -> BoxFuture<'static, Result<T, Problem>> + Send>;
type BlockingWork<T> = Box<dyn FnOnce(&Admin) -> Result<T, Problem> + Send>;

impl Admin {
    /// Runs `work` while no other change runs. A caller that goes away before its turn has come is
    /// out of the queue, which has a bound; what has begun goes on to its end.
    pub fn alone<T, F>(
        &self,
        work: impl FnOnce(Self) -> F + Send + 'static,
    ) -> BoxFuture<'_, Result<T, Problem>>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Problem>> + Send + 'static,
    {
        Box::pin(self.queue(Box::new(|admin| Box::pin(work(admin)))))
    }

    async fn queue<T: Send + 'static>(&self, work: Work<T>) -> Result<T, Problem> {
        self.run(self.turn().await?, work).await
    }

    #[boxed::future]
    async fn turn(&self) -> Result<OwnedMutexGuard<()>, Problem> {
        let _waiting = self.0.waiting.try_acquire().map_err(|_| {
            problem!(Busy, "too many settings changes are queued").next(
                "try again later; if the error persists, check the system log for disk errors",
            )
        })?;
        Ok(Arc::clone(&self.0.changing).lock_owned().await)
    }

    /// As [`Admin::alone`] for a task, of which there are few: it waits as long as it takes.
    pub async fn alone_at_last<T, F>(
        &self,
        work: impl FnOnce(Self) -> F + Send + 'static,
    ) -> Result<T, Problem>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Problem>> + Send + 'static,
    {
        let turn = Arc::clone(&self.0.changing).lock_owned().await;
        self.run(turn, Box::new(|admin| Box::pin(work(admin))))
            .await
    }

    async fn run<T: Send + 'static>(
        &self,
        turn: OwnedMutexGuard<()>,
        work: Work<T>,
    ) -> Result<T, Problem> {
        let admin = self.clone();
        let work = boxed::spawn(async move {
            let _turn = turn;
            work(admin).await
        });
        work.await.unwrap_or_else(|_| {
            Err(Problem::new(Code::Internal, "the settings change ended unexpectedly")
                .next("check whether the change was applied with `sanctum settings history`, and see the service log"))
        })
    }

    /// Looks at what lies in the data directory, or at what else takes a while, on a thread that
    /// may wait for it: so many at once, and no longer than a bound. Past it the thread is left
    /// behind, so `work` must not change anything. What it looks at on other disks goes through
    /// [`Admin::paths`]: none of these places is left to those.
    pub fn look<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> Result<T, Problem> + Send + 'static,
    ) -> BoxFuture<'_, Result<T, Problem>> {
        let work: BlockingWork<T> = Box::new(work);
        Box::pin(self.look_for(limits::LOOK_TIME_MAX, work))
    }

    async fn look_for<T: Send + 'static>(
        &self,
        bound: Duration,
        work: impl FnOnce(&Self) -> Result<T, Problem> + Send + 'static,
    ) -> Result<T, Problem> {
        let admin = self.clone();
        let looked = async {
            let place = Arc::clone(&self.0.looking).acquire_owned().await;
            let work = move || {
                let _place = place;
                work(&admin)
            };
            blocking(work).await?
        };
        match timeout(bound, looked).await {
            Ok(looked) => looked,
            Err(_) => Err(problem!(
                TimedOut,
                "the disk of the data directory did not respond within {} s",
                bound.as_secs()
            )
            .next("check the system log for disk errors; nothing was changed")),
        }
    }

    /// Looks at disks of this host by tools that have bounds of their own, on a thread that may wait;
    /// so many at once. None of the data directory's places is left to a disk that does not answer.
    pub async fn look_at_disks<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> Result<T, Problem> + Send + 'static,
    ) -> Result<T, Problem> {
        let admin = self.clone();
        let place = Arc::clone(&self.0.looking_at_disks).acquire_owned().await;
        blocking(move || {
            let _place = place;
            work(&admin)
        })
        .await?
    }

    /// Asks something of the data path, on the runtime that its control plane has for itself.
    pub async fn ask<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> T {
        match boxed::spawn_on(&self.0.parts.control, work).await {
            Ok(done) => done,
            Err(error) => match error.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                // The runtime is given up, and with it the process.
                Err(_) => std::future::pending().await,
            },
        }
    }

    /// Ends what runs: tasks and a change in progress, then the data path. What does not end is
    /// left behind: the disk of the data directory may not answer while those of the devices do.
    ///
    /// # Errors
    /// What did not end within its bound.
    #[boxed::future]
    pub async fn stop(&self, bounds: StopBounds) -> Result<(), Problem> {
        let changed = timeout(bounds.change, async {
            self.tasks().close().await;
            drop(self.0.changing.lock().await);
        });
        let changed = changed
            .await
            .map_err(|_| not_stopped("a settings change or task", bounds.change));
        let service = self.san().clone();
        let stopped = self.ask(async move { service.shutdown().await });
        match timeout(bounds.service, stopped).await {
            Ok(Ok(())) => changed,
            Ok(Err(left)) => Err(errors::unfinished(&left)),
            Err(_) => Err(not_stopped("the data path", bounds.service)),
        }
    }
}

/// How long the parts of a stop may take.
#[derive(Clone, Copy, Debug)]
pub struct StopBounds {
    /// Tasks and a change in progress.
    pub change: Duration,
    /// The data path.
    pub service: Duration,
}

impl Default for StopBounds {
    fn default() -> Self {
        Self {
            change: limits::CHANGE_END_MAX,
            service: limits::STOP_TIME_MAX,
        }
    }
}

fn not_stopped(what: &str, bound: Duration) -> Problem {
    problem!(TimedOut, "{what} did not stop within {} s", bound.as_secs())
        .next("check the system log for disk errors")
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::sync_channel;

    use events::Filter;
    use settings::Document;

    use super::*;
    use crate::admin::testing::{BOUND, by, hang, serving};

    #[tokio::test]
    async fn a_stop_is_heard_though_a_change_waits_for_the_disk() {
        let dir = tempfile::tempdir().unwrap();
        let admin = serving(dir.path()).await;
        let hanging = hang(&admin);
        let changing = tokio::spawn({
            let admin = admin.clone();
            let edit = |document: &mut Document| {
                document.service.spin_us += 1;
                Ok(())
            };
            async move { admin.edit(by(), "spin".to_owned(), edit).await }
        });
        while Arc::clone(&admin.0.changing).try_lock_owned().is_ok() {
            tokio::task::yield_now().await;
        }
        admin
            .events()
            .record(events::Draft::info("heard", "test", "x"));
        assert_eq!(admin.events().query(&Filter::default())[0].code, "heard");
        let bounds = StopBounds {
            change: Duration::from_millis(1),
            service: BOUND,
        };
        let stopped = timeout(BOUND, admin.stop(bounds)).await.unwrap();
        assert_eq!(stopped.unwrap_err().code, Code::TimedOut);
        hanging.send(()).expect("somebody waited for the disk");
        // It comes to an end of its own when the disk answers.
        let _ = timeout(BOUND, changing).await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn changes_behind_one_that_does_not_end_leave_room_for_others() {
        let dir = tempfile::tempdir().unwrap();
        let admin = serving(dir.path()).await;
        let stuck = Arc::clone(&admin.0.changing).lock_owned().await;
        let mut waiting = tokio::task::JoinSet::new();
        for _ in 0..limits::CHANGES_WAITING_MAX {
            let admin = admin.clone();
            waiting.spawn(async move { admin.alone(|_| async { Ok(()) }).await });
        }
        while admin.0.waiting.available_permits() > 0 {
            tokio::task::yield_now().await;
        }
        let one_more = timeout(BOUND, admin.alone(|_| async { Ok(()) }));
        assert_eq!(one_more.await.unwrap().unwrap_err().code, Code::Busy);
        drop(stuck);
        let ended = timeout(BOUND, waiting.join_all()).await.unwrap();
        assert!(ended.into_iter().all(|ended| ended.is_ok()));
        admin.alone(|_| async { Ok(()) }).await.unwrap();
        admin.stop(StopBounds::default()).await.unwrap();
    }

    #[tokio::test]
    async fn who_looks_at_a_disk_that_does_not_answer_is_told_so() {
        let dir = tempfile::tempdir().unwrap();
        let admin = serving(dir.path()).await;
        let mut hanging = Vec::new();
        let bound = Duration::from_millis(1);
        for _ in 0..limits::LOOKING_MAX {
            let (let_go, told) = sync_channel::<()>(0);
            hanging.push(let_go);
            let looked = admin.look_for(bound, move |_| {
                let _ = told.recv_timeout(BOUND);
                Ok(())
            });
            let problem = looked.await.unwrap_err();
            assert_eq!(problem.code, Code::TimedOut);
            assert!(
                problem.what.contains("data directory did not respond"),
                "{problem}"
            );
        }
        // No more than so many threads are left to it.
        let one_more = admin.look_for(bound, |_| Ok(()));
        assert_eq!(one_more.await.unwrap_err().code, Code::TimedOut);
        drop(hanging);
        let looked = admin.look_for(BOUND, |_| Ok(7)).await;
        assert_eq!(looked, Ok(7));
        admin.stop(StopBounds::default()).await.unwrap();
    }
}
