//! Progress of a workflow: its steps as they finish, and advice on what to do next.

use std::fmt;
use std::time::Duration;

use node::admit::AdmitError;
use node::links::CallError;
use node::node::NodeError;

use crate::error::Error;
use crate::outcome::{Change, LastChange, Part};

/// Runs before each step, and can fail it. Receives the change that completes the workflow, if the step makes it.
pub type Checkpoint =
    Box<dyn Fn(&str, Option<LastChange>) -> boxed::BoxFuture<'static, Result<(), String>> + Send>;

/// A finished step of a workflow.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Step {
    /// What was done.
    pub what: String,
    /// The result, or the reason for the failure. May be empty.
    pub detail: String,
    /// How long the step took.
    pub duration: Duration,
    /// Whether the step failed.
    pub failed: bool,
}

/// Everything that a workflow did.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The steps, in order.
    pub steps: Vec<Step>,
    /// What the administrator should do next.
    pub next_steps: Vec<String>,
}

impl Report {
    /// Whether any step failed.
    pub fn has_failure(&self) -> bool {
        self.steps.iter().any(|step| step.failed)
    }
}

/// Why a step failed.
#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
pub struct StepError {
    /// Becomes the step's detail.
    pub reason: String,
    /// Advice for the administrator.
    pub next_step: Option<String>,
}

impl StepError {
    /// A failure with advice.
    pub fn new(reason: impl Into<String>, next_step: impl Into<String>) -> Self {
        Self {
            reason: reason.into(),
            next_step: Some(next_step.into()).filter(|advice| !advice.is_empty()),
        }
    }

    fn without_advice(error: &dyn fmt::Display) -> Self {
        Self::new(error.to_string(), "")
    }
}

impl From<Error> for StepError {
    fn from(error: Error) -> Self {
        Self::new(error.to_string(), error.next_step())
    }
}

impl From<AdmitError> for StepError {
    fn from(error: AdmitError) -> Self {
        Self::without_advice(&error)
    }
}

impl From<CallError> for StepError {
    fn from(error: CallError) -> Self {
        Self::without_advice(&error)
    }
}

impl From<NodeError> for StepError {
    fn from(error: NodeError) -> Self {
        Self::without_advice(&error)
    }
}

/// Collects the [`Report`] of one workflow and passes each step to an observer as it finishes.
pub struct Progress {
    report: Report,
    observer: Box<dyn FnMut(&Step) + Send>,
    start_observer: Box<dyn FnMut(&str) + Send>,
    checkpoint: Checkpoint,
    last: Option<LastChange>,
    preparation: Duration,
}

impl fmt::Debug for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Progress").field(&self.report).finish()
    }
}

impl Progress {
    /// An empty progress that calls `observer` after each step.
    pub fn new(observer: impl FnMut(&Step) + Send + 'static) -> Self {
        Self {
            report: Report::default(),
            observer: Box::new(observer),
            start_observer: Box::new(|_| {}),
            checkpoint: Box::new(|_, _| Box::pin(async { Ok(()) })),
            last: None,
            preparation: Duration::ZERO,
        }
    }

    /// Also calls `observer` with the description of each step that starts.
    #[must_use]
    pub fn on_start(mut self, observer: impl FnMut(&str) + Send + 'static) -> Self {
        self.start_observer = Box::new(observer);
        self
    }

    /// Sets what runs before each step.
    pub fn set_checkpoint(&mut self, checkpoint: Checkpoint) {
        self.checkpoint = checkpoint;
    }

    /// Declares that the next step is the last, and that it adds or removes `part`.
    pub(crate) fn ends_with(&mut self, part: Part, is_added: bool) {
        let (change, identity) = (Change(part, is_added), None);
        self.last = (!self.report.has_failure()).then_some(LastChange { change, identity });
    }

    /// Like [`Self::ends_with`], for a new part whose name another workflow could take first.
    pub(crate) fn ends_with_new(&mut self, part: Part, identity: String) {
        self.ends_with(part, true);
        if let Some(last) = &mut self.last {
            last.identity = Some(identity);
        }
    }

    /// Runs the first part of the step `what`, which finds out what the step will add.
    pub(crate) async fn prepare<T>(&mut self, what: &str, work: impl Future<Output = T>) -> T {
        let start = node::now();
        // The step itself reports a failure of its checkpoint.
        self.begin(what).await.ok();
        let result = work.await;
        self.preparation = start.elapsed();
        result
    }

    /// Announces a step.
    pub(crate) async fn begin(&mut self, what: &str) -> Result<(), StepError> {
        (self.start_observer)(what);
        let passed = (self.checkpoint)(what, self.last.take());
        passed.await.map_err(|why| StepError::new(why, ""))
    }

    /// The report so far.
    pub const fn report(&self) -> &Report {
        &self.report
    }

    /// Records a step that has already succeeded.
    pub(crate) fn done(&mut self, what: String) {
        self.record(Step {
            what,
            ..Step::default()
        });
    }

    /// Runs a step and records it. `work` returns the step's detail.
    pub async fn step(
        &mut self,
        what: impl Into<String>,
        work: impl Future<Output = Result<String, StepError>>,
    ) -> Result<(), StepError> {
        let what: String = what.into();
        let start = node::now();
        let result = match self.begin(&what).await {
            Ok(()) => work.await,
            Err(error) => Err(error),
        };
        let preparation = std::mem::take(&mut self.preparation);
        let detail = match &result {
            Ok(detail) => detail.clone(),
            Err(error) => {
                self.report.next_steps.extend(error.next_step.clone());
                error.reason.clone()
            }
        };
        self.record(Step {
            what,
            detail,
            duration: start.elapsed() + preparation,
            failed: result.is_err(),
        });
        result.map(drop)
    }

    /// Adds advice on what to do next.
    pub fn advise(&mut self, next_step: impl Into<String>) {
        self.report.next_steps.push(next_step.into());
    }

    fn record(&mut self, step: Step) {
        (self.observer)(&step);
        self.report.steps.push(step);
    }
}
