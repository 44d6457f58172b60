//! Runs work on VMs and pool disks as a task.

use std::sync::Arc;

use api::view::Task;
use api::{Code, Problem};
use boxed::BoxFuture;
use changes::By;
use cluster::Refusal;
use cluster_ops::members::look;
use events::Draft;
use tasks::Running;

use crate::app::App;
use crate::cluster_audit::tell;
use crate::snapshots::{finish, record_failure};

/// Starts the task `what`, such as "import VM mail". `work` returns the sentence for the event and the last step.
pub(crate) fn spawn<F>(
    app: &App,
    by: By,
    subject: &str,
    what: String,
    work: impl FnOnce(Arc<Running>) -> F,
) -> Result<Task, Problem>
where
    F: Future<Output = Result<String, Problem>> + Send + 'static,
{
    start(
        app,
        by,
        subject,
        what,
        Box::new(|running| Box::pin(work(running))),
    )
}

type Work<'a> = Box<dyn FnOnce(Arc<Running>) -> BoxFuture<'static, Result<String, Problem>> + 'a>;

fn start(app: &App, by: By, subject: &str, what: String, work: Work<'_>) -> Result<Task, Problem> {
    let node = app.node()?;
    let (changes, since) = look(&node, |state| (state.changes, state.epoch));
    if by.expect.is_some_and(|expected| expected != changes) {
        return Err(pool_ops::refusal(Refusal::Changed));
    }
    let (running, task) = app.tasks().begin(what.clone(), 0)?;
    let (app, subject, running) = (app.clone(), subject.to_owned(), Arc::new(running));
    let work = work(Arc::clone(&running));
    boxed::spawn(async move {
        // The request may refer to a change that was just made on another node.
        let _ = node.member().voter().read().await;
        let result = work.await;
        let pending = pool_ops::clean_up(&node, since).await;
        match &result {
            Ok(done) => {
                let pending = pending.map(|why| format!("; the space is freed later ({why})"));
                running.step(&format!("{done}{}", pending.unwrap_or_default()));
                tell(&app, &by, &subject, done, "").await;
            }
            // The user sees a mistake in the request at once, so it needs no alert.
            Err(problem)
                if by.caller.name != crate::accounts::service().name
                    && matches!(
                        problem.code,
                        Code::InvalidRequest | Code::NotFound | Code::AlreadyExists | Code::InUse
                    ) =>
            {
                let user = &by.caller.name;
                let message = format!("{user} tried to {what}: refused, {}", problem.what);
                let draft = Draft::warning("cluster-refused", &subject, &message);
                app.events().record(draft.by(user));
            }
            Err(problem) => record_failure(
                &app,
                "task-failed",
                &subject,
                &format!("Cannot {what}"),
                problem,
            ),
        }
        finish(&app, &running, result.map(drop));
    });
    Ok(task)
}
