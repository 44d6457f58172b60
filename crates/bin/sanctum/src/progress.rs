//! Shows on a terminal that work goes on. A task of the service is followed to its end; ctrl-C
//! cancels it.

use std::future::Future;
use std::io::{self, IsTerminal};

use api::request::TaskQuery;
use api::view::{Task, TaskState};
use api::{Client, ClientError, Code, Problem};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use crate::failure::Failure;
use crate::limits;

/// Waits until the task ends. The wait has no bound of its own: the task ends, or a person presses
/// ctrl-C, or the service goes away.
pub(crate) async fn follow(client: &Client, mut task: Task) -> Result<Task, Failure> {
    let bar = bar(&task);
    let mut asked_to_cancel = false;
    while task.state == TaskState::Running {
        show(&bar, &task);
        let query = TaskQuery {
            after: Some(task.version),
        };
        tokio::select! {
            next = client.task(task.id, &query) => task = next.map_err(interrupted)?,
            interrupt = tokio::signal::ctrl_c(), if !asked_to_cancel => {
                interrupt.map_err(|error| Failure::local("cannot install the Ctrl-C handler", &error))?;
                asked_to_cancel = true;
                bar.set_message("canceling");
                task = client.cancel_task(task.id).await?;
            }
        }
    }
    bar.finish_and_clear();
    outcome(task)
}

/// The failure when a running task can no longer be followed.
fn interrupted(error: ClientError) -> Failure {
    let is_lost = matches!(error, ClientError::Exchange { .. });
    let mut failure = Failure::from(error);
    if is_lost {
        failure.problem = failure.problem.next(
            "the service may have stopped during the task. Check the result with `sanctum event list` and \
             `sanctum health` before you retry",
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
    let bar = ProgressBar::with_draw_target(None, target());
    bar.set_style(style(1));
    bar.set_prefix(what.to_owned());
    bar.enable_steady_tick(limits::BAR_TICK);
    bar
}

/// Shows which part of something is done, and its message.
pub(crate) fn share(what: &str) -> ProgressBar {
    let bar = ProgressBar::with_draw_target(None, target());
    let style = ProgressStyle::with_template("{prefix} [{bar:30}] ({elapsed}) {msg}");
    let style = style.unwrap_or_else(|_| ProgressStyle::default_bar());
    bar.set_style(style.progress_chars("=> "));
    bar.set_prefix(what.to_owned());
    bar.enable_steady_tick(limits::BAR_TICK);
    bar
}

/// Shows that time passes, and its message where it gets one.
pub(crate) fn spinner(what: &str) -> ProgressBar {
    let bar = ProgressBar::with_draw_target(None, target());
    let style = ProgressStyle::with_template("{spinner} {prefix} ({elapsed}) {msg}");
    bar.set_style(style.unwrap_or_else(|_| ProgressStyle::default_spinner()));
    bar.set_prefix(what.to_owned());
    bar.enable_steady_tick(limits::BAR_TICK);
    bar
}

fn show(bar: &ProgressBar, task: &Task) {
    if bar.length() != Some(task.total) {
        bar.set_length(task.total);
        bar.set_style(style(task.total));
    }
    bar.set_position(task.done);
    if let Some(step) = &task.step {
        bar.set_message(step.clone());
    }
}

/// Steps without a length of their own only show that time passes.
fn style(total: u64) -> ProgressStyle {
    let template = match total {
        0 => "{spinner} {prefix}: {msg} ({elapsed})",
        _ => {
            "{prefix} [{bar:30}] {binary_bytes}/{binary_total_bytes} {binary_bytes_per_sec} {eta} {msg}"
        }
    };
    let style = ProgressStyle::with_template(template);
    style.map_or_else(
        |_| ProgressStyle::default_bar(),
        |style| style.progress_chars("=> "),
    )
}

fn outcome(task: Task) -> Result<Task, Failure> {
    match task.state {
        TaskState::Done | TaskState::Running => Ok(task),
        // It says what was left behind.
        TaskState::Cancelled => Err(task
            .problem
            .unwrap_or_else(|| Problem::new(Code::Cancelled, format!("{}: canceled", task.what)))
            .into()),
        TaskState::Failed => Err(task
            .problem
            .unwrap_or_else(|| Problem::new(Code::Internal, format!("{}: failed", task.what)))
            .into()),
    }
}

fn target() -> ProgressDrawTarget {
    if io::stderr().is_terminal() {
        ProgressDrawTarget::stderr()
    } else {
        ProgressDrawTarget::hidden()
    }
}

fn bar(task: &Task) -> ProgressBar {
    let bar = ProgressBar::with_draw_target(Some(task.total), target());
    bar.set_style(style(task.total));
    bar.set_prefix(task.what.clone());
    bar.enable_steady_tick(limits::BAR_TICK);
    bar
}

/// Follows a task, and prints its last step as the result.
pub(crate) async fn report(context: &crate::cli::Context, task: Task) -> Result<(), Failure> {
    let task = follow(&context.client, task).await?;
    context
        .output
        .done(&task, task.step.as_deref().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failure::Exit;

    fn task(state: TaskState, problem: Option<Problem>) -> Task {
        Task {
            id: 1,
            what: "create image a".to_owned(),
            state,
            step: None,
            done: 0,
            total: 0,
            initialized: None,
            report: None,
            problem,
            generation: None,
            version: 1,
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
