//! The handle through which work reports on its task.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use api::initiator::Initialized;
use api::task::{Task, TaskState, TaskStep};
use api::{Code, Result};
use jiff::Timestamp;
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::Value;
use tokio::sync::watch;

use crate::limits;
use crate::runtime::now;
use crate::store::{Record, Store};

/// A task in progress. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Running(pub(crate) Arc<Shared>, Scope);

/// Whether the work of a handle completes the task.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Scope {
    Whole,
    Part,
}

#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) task: watch::Sender<Task>,
    /// Locked while a record is queued, so that the records of a task stay in order.
    pub(crate) goal: Mutex<Option<Value>>,
    pub(crate) is_counted: bool,
    is_cancelled: AtomicBool,
    reported: Mutex<Option<Instant>>,
    store: Store,
}

impl Running {
    pub(crate) fn new(record: Record, store: Store, is_counted: bool) -> Self {
        Self(
            Arc::new(Shared {
                task: watch::Sender::new(record.task),
                goal: record.goal.into(),
                is_counted,
                is_cancelled: AtomicBool::new(false),
                reported: Mutex::default(),
                store,
            }),
            Scope::Whole,
        )
    }

    /// The task as it is now.
    pub fn task(&self) -> Task {
        self.0.task.borrow().clone()
    }

    pub(crate) fn is_running(&self) -> bool {
        self.0.task.borrow().state == TaskState::Running
    }

    fn update(&self, edit: impl FnOnce(&mut Task)) {
        self.0.task.send_modify(|task| {
            edit(task);
            task.version += 1;
        });
    }

    pub(crate) fn save(&self) {
        let (goal, task) = (self.0.goal.lock(), self.task());
        self.0
            .store
            .put(task.id, Some(Record::new(task, goal.clone())));
    }

    /// Stores how to recognize the task's success. Call this before the step that completes the work: if the service
    /// stops, its next start passes the goal to [`Tasks::resume`](crate::Tasks::resume).
    pub async fn set_goal(&self, goal: &(impl Serialize + Sync)) {
        if self.1 == Scope::Part {
            return;
        }
        *self.0.goal.lock() = serde_json::to_value(goal).ok();
        self.save();
        self.0.store.flush().await;
    }

    /// A handle for work that is only a part of the task. Its goals are ignored.
    #[must_use]
    pub fn part(&self) -> Self {
        Self(Arc::clone(&self.0), Scope::Part)
    }

    /// Reports progress in bytes. Returns false if the work should end.
    pub fn progress(&self, done: u64, total: u64) -> bool {
        let mut reported = self.0.reported.lock();
        if reported.is_none_or(|at| at.elapsed() >= limits::PROGRESS_INTERVAL) || done == total {
            *reported = Some(now());
            self.update(|task| (task.done, task.total) = (done, total));
        }
        !self.is_cancelled()
    }

    /// Reports the start of a step. Returns false if the work should end.
    pub fn step(&self, what: &str) -> bool {
        if self.0.task.borrow().step.as_deref() != Some(what) {
            self.update(|task| {
                task.step = Some(what.to_owned());
                task.steps.push(TaskStep {
                    what: what.to_owned(),
                    started: Timestamp::now(),
                });
                task.steps
                    .drain(..task.steps.len().saturating_sub(limits::STEPS_KEPT));
            });
            self.save();
        }
        !self.is_cancelled()
    }

    /// Describes the result. Released clients read it as the last step.
    pub fn conclude(&self, result: &str) {
        self.update(|task| (task.step, task.result) = (Some(result.into()), Some(result.into())));
    }

    /// Adds warnings to the result.
    pub fn warn(&self, warnings: Vec<String>) {
        self.update(|task| task.warnings.extend(warnings));
    }

    /// Reports the file system that the task created.
    pub fn initialized(&self, made: Initialized) {
        self.update(|task| task.initialized = Some(made));
    }

    /// Adds to the result of a task on a backup repository.
    pub fn report(&self, edit: impl FnOnce(&mut api::backup::BackupTaskReport)) {
        self.0
            .task
            .send_modify(|task| edit(task.report.get_or_insert_default()));
    }

    pub(crate) fn cancel(&self) {
        self.0.is_cancelled.store(true, Ordering::Relaxed);
        // Wakes `Self::cancelled`.
        self.0.task.send_modify(|_| ());
    }

    /// Whether the work should end.
    pub fn is_cancelled(&self) -> bool {
        self.0.is_cancelled.load(Ordering::Relaxed)
    }

    /// Returns when the work should end.
    pub async fn cancelled(&self) {
        // The sender lives in `self`, so the wait cannot fail.
        let mut changes = self.0.task.subscribe();
        let _ = changes.wait_for(|_| self.is_cancelled()).await;
    }

    /// Stores the outcome before it shows it, so that a restart does not change what a user has seen.
    pub(crate) async fn finish(&self, result: Result<u64>) {
        let mut task = self.task();
        (task.ended, task.version) = (Some(Timestamp::now()), task.version + 1);
        match result {
            Ok(revision) => {
                (task.state, task.done, task.generation) =
                    (TaskState::Done, task.total, Some(revision))
            }
            Err(problem) if problem.code == Code::Cancelled => {
                (task.state, task.problem) = (TaskState::Cancelled, Some(problem))
            }
            Err(problem) => (task.state, task.problem) = (TaskState::Failed, Some(problem)),
        }
        self.0
            .store
            .put(task.id, Some(Record::new(task.clone(), None)));
        self.0.store.flush().await;
        self.0.task.send_replace(task);
    }
}
