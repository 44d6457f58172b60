//! The task runner. It numbers, stores, limits and cancels tasks, and reports their failures and panics.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use api::task::{Task, TaskKind, TaskObject, TaskState};
use api::{Code, Problem, Result, problem};
use boxed::BoxFuture;
use events::Draft;
use futures_util::FutureExt;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;

use crate::limits;
use crate::running::Running;
use crate::store::{Record, Store};

/// A task to start.
#[derive(Clone, Debug, Default)]
pub struct NewTask {
    /// See [`Task::kind`].
    pub kind: TaskKind,
    /// See [`Task::objects`].
    pub objects: Vec<TaskObject>,
    /// Completes the sentence "cannot …".
    pub what: String,
    /// See [`Task::user`].
    pub user: String,
    /// See [`Task::total`].
    pub total: u64,
    /// The ID that another host has chosen. Default: a random one.
    pub uuid: Option<String>,
    /// The code and subject of the error event for a failure.
    pub alert: Option<(&'static str, String)>,
    /// Failures that only need to reach the user, such as mistakes in the request.
    pub no_alert_for: &'static [Code],
    /// The caller limits these tasks, so they do not use up the slots of others.
    pub has_own_limit: bool,
}

impl NewTask {
    /// A task without an alert.
    pub fn new(
        user: &str,
        kind: TaskKind,
        objects: impl Into<Vec<TaskObject>>,
        what: String,
    ) -> Self {
        Self {
            kind,
            objects: objects.into(),
            what,
            user: user.to_owned(),
            ..Self::default()
        }
    }

    /// Records a failure as the error event `code` about `subject`.
    #[must_use]
    pub fn alert(mut self, code: &'static str, subject: &str) -> Self {
        self.alert = Some((code, subject.to_owned()));
        self
    }
}

/// The tasks of a host. Cheap to clone.
#[derive(Clone)]
pub struct Tasks(Arc<Inner>);

struct Inner {
    state: Mutex<State>,
    store: Store,
    events: events::Store,
    revision: Box<dyn Fn() -> u64 + Send + Sync>,
}

#[derive(Default)]
struct State {
    last: u64,
    /// The last ID of an earlier run of the service.
    loaded: u64,
    tasks: BTreeMap<u64, Running>,
    /// Tasks of an earlier run of the service whose outcome is not known yet.
    interrupted: Vec<Running>,
    is_closed: bool,
}

impl std::fmt::Debug for Tasks {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Tasks").field(&self.0.store).finish()
    }
}

/// The outcome of a task that a stop of the service kept from reaching its goal.
pub fn interrupted() -> Problem {
    problem!(Internal, "the service stopped before the task was complete")
        .next("check `sanctum health`, then repeat the command")
}

impl Tasks {
    /// Loads the records in `directory`. `revision` gives the active settings revision. Blocks.
    pub fn open(
        directory: Option<PathBuf>,
        events: events::Store,
        revision: Box<dyn Fn() -> u64 + Send + Sync>,
    ) -> Self {
        let (store, mut state) = (Store::new(directory), State::default());
        for (id, record) in store.load() {
            let unreadable = || Task {
                id,
                what: "unknown task".to_owned(),
                state: TaskState::Failed,
                problem: Some(problem!(
                    Internal,
                    "the record of the task cannot be read, so its outcome is unknown"
                )),
                ..Task::default()
            };
            let record = record.unwrap_or_else(|| Record::new(unreadable(), None));
            let running = Running::new(record, store.clone(), false);
            state
                .interrupted
                .extend(running.is_running().then(|| running.clone()));
            state.tasks.insert(id, running);
            (state.last, state.loaded) = (id, id);
        }
        Self(Arc::new(Inner {
            state: state.into(),
            store,
            events,
            revision,
        }))
    }

    /// Ends the interrupted tasks whose goal is a `G` with the result of `check`.
    pub fn resume<G: DeserializeOwned>(
        &self,
        check: impl Fn(G, Running) -> BoxFuture<'static, Result<()>>,
    ) {
        let parse = |running: &Running| serde_json::from_value(running.0.goal.lock().clone()?).ok();
        let mut all = std::mem::take(&mut self.0.state.lock().interrupted);
        all.retain(|running| {
            let Some(goal) = parse(running) else {
                return true;
            };
            running.step("checking the outcome after a restart");
            self.end_interrupted(running.clone(), check(goal, running.clone()));
            false
        });
        self.0.state.lock().interrupted = all;
    }

    /// Fails the interrupted tasks that no [`Self::resume`] has taken.
    pub fn fail_interrupted(&self) {
        for running in std::mem::take(&mut self.0.state.lock().interrupted) {
            self.end_interrupted(running, Box::pin(async { Err(interrupted()) }));
        }
    }

    fn end_interrupted(&self, running: Running, check: BoxFuture<'static, Result<()>>) {
        let (tasks, task) = (self.clone(), running.task());
        let subject = task.objects.first().map_or("", |object| &object.name);
        let new =
            NewTask::new("", task.kind, [], task.what.clone()).alert("task-interrupted", subject);
        boxed::spawn(async move {
            let work = async {
                tokio::select! {
                    biased;
                    () = running.cancelled() => {}
                    result = check => return result,
                }
                if tasks.is_closed() {
                    // The record keeps its goal for the next start.
                    std::future::pending::<()>().await;
                }
                let what =
                    "the service stopped during the task, and its outcome was not determined";
                Err(Problem::new(Code::Internal, what))
            };
            tasks.drive(&new, &running, Box::pin(work)).await
        });
    }

    /// Starts a task in the background.
    pub fn spawn<F>(&self, new: NewTask, work: impl FnOnce(Running) -> F) -> Result<Task>
    where
        F: Future<Output = Result<()>> + Send + 'static,
    {
        let running = self.begin(&new)?;
        Ok(self.spawn_boxed(new, running.clone(), Box::pin(work(running))))
    }

    fn spawn_boxed(
        &self,
        new: NewTask,
        running: Running,
        work: BoxFuture<'static, Result<()>>,
    ) -> Task {
        let (tasks, task) = (self.clone(), running.task());
        boxed::spawn(async move { tasks.drive(&new, &running, work).await });
        task
    }

    /// Runs a task for a request that waits for the result. The caller must not drop the future.
    pub async fn run<T: Send, F>(
        &self,
        mut new: NewTask,
        work: impl FnOnce(Running) -> F,
    ) -> Result<T>
    where
        F: Future<Output = Result<T>> + Send,
    {
        new.has_own_limit = true;
        let (running, mut value) = (self.begin(&new)?, None);
        let work = work(running.clone()).map(|result| result.map(|result| value = Some(result)));
        self.drive(&new, &running, Box::pin(work)).await?;
        value.ok_or_else(interrupted)
    }

    fn begin(&self, new: &NewTask) -> Result<Running> {
        let uuid = new.uuid.clone().map_or_else(crate::ids::new_uuid, Ok)?;
        let mut state = self.0.state.lock();
        let refused = |why| problem!(Busy, "cannot {}: {why}", new.what);
        let counted = state
            .tasks
            .values()
            .filter(|it| it.0.is_counted && it.is_running());
        if state.is_closed {
            return Err(refused("the service is stopping").next("restart the service"));
        } else if !new.has_own_limit && counted.count() >= limits::TASKS_RUNNING_MAX {
            return Err(refused("too many tasks are running").next("try again later"));
        }
        state.last += 1;
        let NewTask {
            kind,
            objects,
            what,
            user,
            total,
            ..
        } = new.clone();
        let (id, started) = (state.last, jiff::Timestamp::now());
        let task = Task {
            id,
            uuid,
            kind,
            objects,
            user,
            started,
            what,
            total,
            version: 1,
            ..Task::default()
        };
        let record = Record::new(task, None);
        let running = Running::new(record, self.0.store.clone(), !new.has_own_limit);
        state.tasks.insert(id, running.clone());
        running.save();
        let finished = state.tasks.values().filter(|it| !it.is_running());
        let finished = finished.map(|it| it.0.task.borrow());
        let mut finished = Vec::from_iter(finished.map(|it| (it.ended, it.id)));
        finished.sort_unstable();
        for (_, id) in finished.iter().rev().skip(limits::TASKS_KEPT - 1) {
            state.tasks.remove(id);
            self.0.store.put(*id, None);
        }
        Ok(running)
    }

    #[boxed::future]
    async fn drive(
        &self,
        new: &NewTask,
        running: &Running,
        work: BoxFuture<'_, Result<()>>,
    ) -> Result<()> {
        let result = AssertUnwindSafe(work).catch_unwind().await;
        let mut result = result.unwrap_or_else(|_| {
            Err(problem!(Internal, "the operation ended unexpectedly")
                .next("see the service log, then try again"))
        });
        if let Err(problem) = &mut result
            && problem.code == Code::Cancelled
            && self.is_closed()
        {
            problem.details.push("the service was stopped".to_owned());
        }
        if let (Err(problem), Some((code, subject))) = (&result, &new.alert)
            && !new.no_alert_for.contains(&problem.code)
        {
            self.record_failure(code, subject, &format!("Cannot {}", new.what), problem);
        }
        running
            .finish(result.clone().map(|()| (self.0.revision)()))
            .await;
        result
    }

    /// Records a failure as an error event, unless the work was canceled.
    pub fn record_failure(
        &self,
        code: &'static str,
        subject: &str,
        message: &str,
        problem: &Problem,
    ) {
        let repeated = problem
            .what
            .get(..=message.len() + 1)
            .filter(|start| start.eq_ignore_ascii_case(&format!("{message}: ")));
        let mut draft = Draft::error(code, subject, message)
            .cause(&problem.what[repeated.map_or(0, str::len)..]);
        if !problem.next_step.is_empty() {
            draft = draft.next_step(&problem.next_step);
        }
        if problem.code != Code::Cancelled {
            self.0.events.record(draft);
        }
    }

    /// The running tasks and the history, oldest first.
    pub fn list(&self) -> Vec<Task> {
        let state = self.0.state.lock();
        state.tasks.values().map(Running::task).collect()
    }

    /// A task. With `after`, waits a limited time until its version is higher or it has ended.
    #[boxed::future]
    pub async fn wait(&self, id: u64, after: Option<u64>) -> Result<Task> {
        let limit = after.map_or(Duration::ZERO, |_| api::limits::TASK_WAIT_MAX);
        self.wait_for(id, after.unwrap_or_default(), limit).await
    }

    /// A task, once it has ended or `limit` has passed.
    #[boxed::future]
    pub async fn join(&self, id: u64, limit: Duration) -> Result<Task> {
        self.wait_for(id, u64::MAX, limit).await
    }

    async fn wait_for(&self, id: u64, after: u64, limit: Duration) -> Result<Task> {
        let running = self.find(id)?;
        let mut changes = running.0.task.subscribe();
        let changed =
            changes.wait_for(|task| task.version > after || task.state != TaskState::Running);
        let _ = tokio::time::timeout(limit, changed).await;
        Ok(running.task())
    }

    /// Asks a task to end.
    pub fn cancel(&self, id: u64) -> Result<Task> {
        self.find(id)
            .inspect(Running::cancel)
            .map(|running| running.task())
    }

    /// Refuses new tasks, cancels the running ones and waits for their end.
    #[boxed::future]
    pub async fn close(&self) {
        let (all, loaded) = {
            let mut state = self.0.state.lock();
            state.is_closed = true;
            (state.tasks.clone(), state.loaded)
        };
        all.values().for_each(Running::cancel);
        for id in all.into_keys().filter(|id| *id > loaded) {
            let _ = self.join(id, Duration::MAX).await;
        }
    }

    /// Whether the service is stopping.
    pub fn is_closed(&self) -> bool {
        self.0.state.lock().is_closed
    }

    fn find(&self, id: u64) -> Result<Running> {
        self.0.state.lock().tasks.get(&id).cloned().ok_or_else(|| {
            problem!(NotFound, "task {id} does not exist").next(format!(
                "see `sanctum task list`; a host keeps its last {} tasks",
                limits::TASKS_KEPT
            ))
        })
    }
}
