//! The state that the operations share, and the start of their tasks.

use std::sync::{Arc, Weak};

use api::task::{ObjectType, Task, TaskKind, TaskObject};
use api::{Code, Result};
use boxed::BoxFuture;
use changes::By;
use cluster::events::Note;
use cluster::{Command, Refusal};
use events::Draft;
use parking_lot::Mutex;
use tasks::{NewTask, Running, Tasks};

use crate::cleanup::clean_up;
use crate::database::refusal;
use crate::monitor::Monitor;
use crate::uploads::Uploads;
use crate::{Node, limits, look};

/// The user sees these mistakes in a request at once, so they need no alert.
const MISTAKES: &[Code] = &[
    Code::InvalidRequest,
    Code::NotFound,
    Code::AlreadyExists,
    Code::InUse,
];

/// The operations of a host on its cluster. Cheap to clone.
#[derive(Clone)]
pub struct VmOps {
    node: Arc<dyn Fn() -> Result<Node> + Send + Sync>,
    pub(crate) tasks: Tasks,
    pub(crate) events: events::Store,
    pub(crate) uploads: Uploads,
    pub(crate) monitor: Arc<Monitor>,
    /// The names of the VM schedules that this process runs.
    pub(crate) runs: Arc<Mutex<Vec<Weak<str>>>>,
}

impl std::fmt::Debug for VmOps {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("VmOps")
    }
}

/// A task for [`VmOps::spawn`]. `what` is such as "import VM mail".
pub(crate) fn task(kind: TaskKind, objects: impl Into<Vec<TaskObject>>, what: String) -> NewTask {
    NewTask::new("", kind, objects, what)
}

type Work<'a> = Box<dyn FnOnce(Node, Running) -> BoxFuture<'static, Result<String>> + 'a>;

impl VmOps {
    /// Creates the state. `node` gives the host's current node.
    pub fn new(
        tasks: Tasks,
        events: events::Store,
        node: impl Fn() -> Result<Node> + Send + Sync + 'static,
    ) -> Self {
        Self {
            node: Arc::new(node),
            tasks,
            events,
            uploads: Uploads::default(),
            monitor: Arc::default(),
            runs: Arc::default(),
        }
    }

    /// The host's node.
    pub fn node(&self) -> Result<Node> {
        (self.node)()
    }

    /// The files that users have sent.
    pub const fn uploads(&self) -> &Uploads {
        &self.uploads
    }

    /// The node, with the changes just made through other nodes. Without quorum, its replica may be behind.
    #[boxed::future]
    pub(crate) async fn current(&self) -> Result<Node> {
        let node = self.node()?;
        let _ = node.catch_up().await;
        Ok(node)
    }

    /// Starts a task. `work` returns the sentence for its result and its event.
    pub(crate) fn spawn<F>(
        &self,
        by: By,
        task: NewTask,
        work: impl FnOnce(Node, Running) -> F,
    ) -> Result<Task>
    where
        F: Future<Output = Result<String>> + Send + 'static,
    {
        let work: Work<'_> = Box::new(|node, running| Box::pin(work(node, running)));
        self.spawn_boxed(by, task, work)
    }

    fn spawn_boxed(&self, by: By, mut task: NewTask, work: Work<'_>) -> Result<Task> {
        let (ops, node) = (self.clone(), self.node()?);
        let (changes, since) = look(&node, |state| (state.changes, state.epoch));
        if by.expect.is_some_and(|expected| expected != changes) {
            return Err(refusal(Refusal::Changed));
        }
        let first = task.objects.first();
        let subject = first.map(|it| it.name.clone()).unwrap_or_default();
        let what = task.what.clone();
        let mistakes = if by.caller.name == host_ops::accounts::service().name {
            &[]
        } else {
            MISTAKES
        };
        task.alert
            .get_or_insert_with(|| ("task-failed", subject.clone()));
        (task.user, task.no_alert_for) = (by.caller.name.clone(), mistakes);
        self.tasks.spawn(task, |running| {
            let work = work(node.clone(), running.clone());
            async move {
                // The request may refer to a change that was just made on another node.
                let _ = node.catch_up().await;
                let result = work.await;
                let pending = clean_up(&node, since)
                    .await
                    .map(|why| format!("; the space is freed later ({why})"));
                let done = result.inspect_err(|problem| {
                    if mistakes.contains(&problem.code) {
                        let message = format!(
                            "{} tried to {what}: refused, {}",
                            by.caller.name, problem.what
                        );
                        ops.events.record(
                            Draft::warning("cluster-refused", &subject, &message)
                                .by(&by.caller.name),
                        );
                    }
                })?;
                running.conclude(&format!("{done}{}", pending.unwrap_or_default()));
                ops.audit(&by, &subject, &done, "").await;
                Ok(())
            }
        })
    }

    /// Records who did what: in this host's events, and in the cluster's, which every node shows.
    #[boxed::future]
    pub async fn audit(&self, by: &By, subject: &str, what: &str, difference: &str) {
        let message = format!("{} {what}", by.caller.name);
        let mut draft = Draft::info("cluster-changed", subject, &message).by(&by.caller.name);
        if !difference.is_empty() {
            draft = draft.difference(difference);
        }
        self.events
            .record(by.why.iter().fold(draft, |draft, why| draft.cause(why)));
        if let Ok(node) = self.node() {
            let note = Note::new(cluster::events::Code::Changed, subject, &message);
            // The change is made. Without quorum, only this host's event names the user.
            let _ = tokio::time::timeout(limits::AUDIT_TIME, node.propose(Command::Note { note }))
                .await;
        }
    }
}

/// A task on one object, whose name follows `action` in the description.
pub(crate) fn task_on(kind: TaskKind, object: ObjectType, name: &str, action: &str) -> NewTask {
    task(kind, [object.named(name)], format!("{action} {name}"))
}
