//! Shows on a terminal that work goes on. A task of the service is followed to its end; ctrl-C
//! cancels it.

use std::future::Future;
use std::io::{self, IsTerminal};

use api::request::TaskQuery;
use api::view::{Task, TaskState};
use api::{Client, ClientError, problem};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use crate::failure::Failure;
use crate::limits;

/// Waits until the task ends. The wait has no bound of its own: the task ends, or a person presses
/// ctrl-C, or the service goes away.
pub(crate) async fn follow(client: &Client, task: Task) -> Result<Task, Failure> {
    start(client, async { Ok(task) }, |task| task).await
}

/// Sends a request that starts a task, and follows it. Ctrl-C during the request also cancels the task.
pub(crate) async fn start<T>(
    client: &Client,
    request: impl Future<Output = Result<T, ClientError>>,
    task: fn(&mut T) -> &mut Task,
) -> Result<T, Failure> {
    let interrupts = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::interrupt());
    let mut interrupts =
        interrupts.map_err(|error| Failure::local("cannot install the Ctrl-C handler", &error))?;
    let mut response = request.await?;
    let task = task(&mut response);
    let bar = bar(task);
    let mut asked_to_cancel = false;
    while task.state == TaskState::Running {
        show(&bar, task);
        let query = TaskQuery {
            after: Some(task.version),
        };
        tokio::select! {
            next = client.task(task.id, &query) => *task = next.map_err(interrupted)?,
            _ = interrupts.recv(), if !asked_to_cancel => {
                asked_to_cancel = true;
                bar.set_message("canceling");
                *task = client.cancel_task(task.id).await?;
            }
        }
    }
    bar.finish_and_clear();
    outcome(task.clone()).map(|_| response)
}

/// The failure when a running task can no longer be followed.
fn interrupted(error: ClientError) -> Failure {
    let is_lost = matches!(error, ClientError::Exchange { .. });
    let mut failure = Failure::from(error);
    if is_lost {
        failure.problem = failure.problem.next(
            "the service may have stopped during the task. Check the result with `sanctum task list` before you retry",
        );
    }
    failure
}

/// Waits for an answer that takes a while.
pub(crate) async fn waiting<T>(
    what: &str,
    answer: impl Future<Output = Result<T, ClientError>>,
) -> Result<T, Failure> {
    let bar = spinner(what);
    let answer = answer.await;
    bar.finish_and_clear();
    Ok(answer?)
}

/// Shows how many bytes of something have come.
pub(crate) fn bytes(what: &str) -> ProgressBar {
    new_bar(what, style(1))
}

/// Shows which part of something is done, and its message.
pub(crate) fn share(what: &str) -> ProgressBar {
    new_bar(what, template("{prefix} [{bar:30}] ({elapsed}) {msg}"))
}

/// Shows that time passes, and its message where it gets one.
pub(crate) fn spinner(what: &str) -> ProgressBar {
    new_bar(what, template("{spinner} {prefix} ({elapsed}) {msg}"))
}

pub(crate) fn show(bar: &ProgressBar, task: &Task) {
    if bar.length() != Some(task.total) {
        bar.set_length(task.total);
        bar.set_style(style(task.total));
    }
    bar.set_position(task.done);
    if let Some(step) = &task.step {
        bar.set_message(match (task.done, task.total) {
            (1.., 0) => format!("{step}, {}", indicatif::BinaryBytes(task.done)),
            _ => step.clone(),
        });
    }
}

/// Steps without a length of their own only show that time passes.
fn style(total: u64) -> ProgressStyle {
    template(match total {
        0 => "{spinner} {prefix}: {msg} ({elapsed})",
        _ => {
            "{prefix} [{bar:30}] {binary_bytes}/{binary_total_bytes} {binary_bytes_per_sec} {eta} {msg}"
        }
    })
}

fn template(text: &str) -> ProgressStyle {
    let style = ProgressStyle::with_template(text).unwrap_or_else(|_| ProgressStyle::default_bar());
    style.progress_chars("=> ")
}

pub(crate) fn outcome(task: Task) -> Result<Task, Failure> {
    let problem = match task.state {
        TaskState::Done | TaskState::Running => return Ok(task),
        TaskState::Cancelled => problem!(Cancelled, "{}: canceled", task.what),
        TaskState::Failed => problem!(Internal, "{}: failed", task.what),
    };
    Err(task.problem.unwrap_or(problem).into())
}

fn target() -> ProgressDrawTarget {
    if io::stderr().is_terminal() {
        ProgressDrawTarget::stderr()
    } else {
        ProgressDrawTarget::hidden()
    }
}

pub(crate) fn bar(task: &Task) -> ProgressBar {
    new_bar(&task.what, style(task.total))
}

fn new_bar(what: &str, style: ProgressStyle) -> ProgressBar {
    let bar = ProgressBar::with_draw_target(None, target());
    bar.set_style(style);
    bar.set_prefix(what.to_owned());
    bar.enable_steady_tick(limits::BAR_TICK);
    bar
}

/// Sends a request, follows its task, and prints the result.
pub(crate) async fn report(
    context: &crate::cli::Context,
    request: impl Future<Output = Result<Task, ClientError>>,
) -> Result<(), Failure> {
    let task = start(&context.client, request, |task| task).await?;
    let result = task.step.as_deref().unwrap_or_default();
    context.output.done(&task, result)
}

/// Like [`report`], for a task that has started.
pub(crate) async fn report_task(context: &crate::cli::Context, task: Task) -> Result<(), Failure> {
    report(context, async { Ok(task) }).await
}

#[cfg(test)]
mod tests {
    use api::{Code, Problem};

    use super::*;
    use crate::failure::Exit;

    fn task(state: TaskState, problem: Option<Problem>) -> Task {
        Task {
            what: "create image a".to_owned(),
            state,
            problem,
            ..Task::default()
        }
    }

    #[test]
    fn ends_as_the_task_ended() {
        assert!(outcome(task(TaskState::Done, None)).is_ok());
        let cancelled = outcome(task(TaskState::Cancelled, None)).unwrap_err();
        assert_eq!(
            (cancelled.problem.code, cancelled.exit),
            (Code::Cancelled, Exit::Failed)
        );
        let half = Problem::new(Code::Cancelled, "1 of 2 bytes are wiped");
        let cancelled = outcome(task(TaskState::Cancelled, Some(half.clone()))).unwrap_err();
        assert_eq!((cancelled.problem, cancelled.exit), (half, Exit::Failed));
        let full = Problem::new(Code::NoSpace, "no space");
        let failed = outcome(task(TaskState::Failed, Some(full.clone()))).unwrap_err();
        assert_eq!(failed.problem, full);
    }
}
