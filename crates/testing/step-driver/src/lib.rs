//! Fails, repeats and interrupts each step of an operation, and checks that the result is complete or absent.
//!
//! A first run without faults counts the steps, and shows the state before and after the operation. Each further run
//! starts from a new site and has one fault. An interruption drops the Tokio runtime with everything that runs on it,
//! and then starts the service again on what the site has stored.

#![forbid(unsafe_code)]

use std::sync::Arc;
use std::time::Duration;

use api::Problem;
use api::task::{Task, TaskState};
use parking_lot::Mutex;
use tasks::Tasks;
use tokio::sync::Notify;

/// Longer than any operation of a test, also in simulated time.
const BOUND: Duration = Duration::from_secs(600);

/// What happens to a step.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Fault {
    /// It fails without effect.
    Fail,
    /// It and all later steps fail until the operation has ended, also those of its undo.
    Outage,
    /// It takes effect, but its caller sees a failure.
    LoseResponse,
    /// It runs twice.
    Repeat,
    /// The service stops before it.
    Interrupt,
    /// The service stops after it, before its caller sees the result.
    InterruptAfter,
}

impl Fault {
    /// A step named `report ...` only marks the time after another step, and cannot fail.
    fn applies_to(self, step: &str) -> bool {
        !step.starts_with("report ") || !matches!(self, Self::Fail | Self::Outage)
    }
}

/// The steps of one run. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Steps {
    state: Arc<Mutex<Plan>>,
    interrupted: Arc<Notify>,
}

#[derive(Debug, Default)]
struct Plan {
    is_active: bool,
    names: Vec<String>,
    fault: Option<(usize, Fault)>,
}

impl Steps {
    /// Runs a step. Returns nothing if its caller must see a failure.
    pub async fn run<T, F: Future<Output = T>>(
        &self,
        name: &str,
        work: impl Fn() -> F,
    ) -> Option<T> {
        let fault = self.next(name);
        match fault {
            None => return Some(work().await),
            Some(Fault::Fail | Fault::Outage) => return None,
            Some(Fault::Interrupt) => {}
            Some(Fault::Repeat) => return Some((work().await, work().await).0),
            Some(Fault::LoseResponse | Fault::InterruptAfter) => drop(work().await),
        }
        if fault != Some(Fault::LoseResponse) {
            self.interrupted.notify_one();
            std::future::pending::<()>().await;
        }
        None
    }

    fn next(&self, name: &str) -> Option<Fault> {
        let mut plan = self.state.lock();
        if !plan.is_active {
            return None;
        }
        plan.names.push(name.to_owned());
        let ((at, fault), index) = (plan.fault?, plan.names.len() - 1);
        (index == at || fault == Fault::Outage && index > at).then_some(fault)
    }
}

/// An operation, and the site that it runs on.
pub trait Scenario {
    /// What outlives the service.
    type Site;
    /// A running service.
    type Service;
    /// The faults that the steps can have.
    const FAULTS: &[Fault];
    /// Whether time passes only while nothing runs.
    const SIMULATES_TIME: bool;

    /// Creates a site in the state before the operation.
    fn prepare(&self) -> impl Future<Output = Self::Site>;
    /// Starts the service, which resumes its interrupted tasks.
    fn boot(&self, site: &Self::Site, steps: Steps)
    -> impl Future<Output = (Self::Service, Tasks)>;
    /// Sends the request, and returns its task if it has one.
    fn start(&self, service: &Self::Service)
    -> impl Future<Output = Result<Option<Task>, Problem>>;
    /// Lets the background work finish, and describes everything that the operation can change.
    fn observe(&self, service: &Self::Service) -> impl Future<Output = String>;
    /// Releases what dropping the runtime does not.
    fn stop(&self, service: Self::Service) -> impl Future<Output = ()>;
    /// Whether `state` is a declared state in between, from which a repetition continues.
    fn is_unfinished(&self, state: &str) -> bool;
    /// Interprets the outcome of a task.
    ///
    /// # Errors
    /// The task does not claim to be complete.
    fn interpret(&self, outcome: Result<(), Problem>) -> Result<(), Problem> {
        outcome
    }
}

/// Drives a scenario, and panics at its first wrong result.
pub fn check(scenario: &impl Scenario) {
    if let Err(error) = drive(scenario) {
        panic!("{error}");
    }
}

/// Runs the scenario with each fault at each step.
///
/// # Errors
/// The first run that left a partial result, or that reported a wrong outcome.
pub fn drive<S: Scenario>(scenario: &S) -> Result<(), String> {
    let clean = run(scenario, None, &|_| true);
    if clean.outcome.is_err() || clean.state == clean.before || clean.steps.is_empty() {
        return Err(format!(
            "the operation does nothing without faults: {clean:#?}"
        ));
    }
    let is_complete = |state: &str| state == clean.state;
    for (index, step) in clean.steps.iter().enumerate() {
        let mut ends_at_failure = false;
        for &fault in S::FAULTS.iter().filter(|fault| fault.applies_to(step)) {
            // If no step follows the failed one, an outage is the same run again.
            if fault == Fault::Outage && ends_at_failure {
                continue;
            }
            let run = run(scenario, Some((index, fault)), &is_complete);
            ends_at_failure = fault == Fault::Fail && run.steps.len() == index + 1;
            let is_interruption = matches!(fault, Fault::Interrupt | Fault::InterruptAfter);
            let why = match (&run.outcome, is_complete(&run.state)) {
                (Ok(()), false) => "reports a false success",
                // After a lost response, only a restart can look at the result. A request without a task reports nothing.
                (Err(Some(_)), true) if is_interruption => "reports a failure, but is complete",
                (Err(_), _) if fault == Fault::Repeat => "fails",
                (_, true) => continue,
                _ if run.state != run.before && !scenario.is_unfinished(&run.state) => {
                    "is neither complete nor absent"
                }
                _ if !run.repeated.as_deref().is_ok_and(is_complete) => "cannot be repeated",
                _ => continue,
            };
            return Err(format!(
                "with {fault:?} at step {index} ({step}), the operation {why}: {run:#?}\nexpected: {}",
                clean.state
            ));
        }
    }
    Ok(())
}

#[derive(Debug)]
struct Run {
    steps: Vec<String>,
    before: String,
    /// The error is absent if the request was interrupted without a task.
    outcome: Result<(), Option<Problem>>,
    state: String,
    /// The state after a second request, if the first was not complete.
    repeated: Result<String, Option<Problem>>,
}

fn run<S: Scenario>(
    scenario: &S,
    fault: Option<(usize, Fault)>,
    is_complete: &dyn Fn(&str) -> bool,
) -> Run {
    let runtime = || {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        builder
            .enable_all()
            .start_paused(S::SIMULATES_TIME)
            .build()
            .unwrap()
    };
    let (steps, site) = (Steps::default(), runtime().block_on(scenario.prepare()));
    let mut life = runtime();
    let (mut service, mut tasks) = life.block_on(scenario.boot(&site, steps.clone()));
    let (before, known) = (
        life.block_on(scenario.observe(&service)),
        tasks.list().len(),
    );
    *steps.state.lock() = Plan {
        is_active: true,
        names: Vec::new(),
        fault,
    };
    let ended = life.block_on(async {
        tokio::select! {
            outcome = perform(scenario, &service, &tasks) => Some(outcome),
            () = steps.interrupted.notified() => None,
        }
    });
    let names = std::mem::take(&mut *steps.state.lock()).names;
    let outcome = match ended {
        Some(outcome) => outcome.map_err(Some),
        None => {
            life.block_on(scenario.stop(service));
            drop((life, tasks));
            life = runtime();
            (service, tasks) = life.block_on(scenario.boot(&site, steps));
            match tasks.list().get(known) {
                Some(task) => scenario
                    .interpret(life.block_on(outcome(&tasks, task)))
                    .map_err(Some),
                None => Err(None),
            }
        }
    };
    life.block_on(async {
        let (state, mut repeated) = (scenario.observe(&service).await, Err(None));
        if !is_complete(&state) {
            repeated = match perform(scenario, &service, &tasks).await {
                Ok(()) => Ok(scenario.observe(&service).await),
                Err(problem) => Err(Some(problem)),
            };
        }
        scenario.stop(service).await;
        Run {
            steps: names,
            before,
            outcome,
            state,
            repeated,
        }
    })
}

async fn perform<S: Scenario>(
    scenario: &S,
    service: &S::Service,
    tasks: &Tasks,
) -> Result<(), Problem> {
    match scenario.start(service).await? {
        Some(task) => scenario.interpret(outcome(tasks, &task).await),
        None => Ok(()),
    }
}

/// Waits for the end of a task.
///
/// # Errors
/// The task's problem.
pub async fn outcome(tasks: &Tasks, task: &Task) -> Result<(), Problem> {
    let task = tasks.join(task.id, BOUND).await?;
    assert_ne!(task.state, TaskState::Running, "{task:#?}");
    task.problem.map_or(Ok(()), Err)
}
