//! `sanctum task`: long-running operations, on every node of the cluster.

use api::problem;
use api::request::TaskQuery;
use api::task::{Task, TaskState, TaskStep};
use clap::Subcommand;
use serde_json::json;

use crate::cli::Context;
use crate::commands::snapshot::view::local_time;
use crate::failure::Failure;
use crate::{output, progress};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List the running and the latest tasks of this host and of the other nodes of its cluster
    #[command(after_help = "Examples:\n  sanctum task list\n  sanctum task list --running")]
    List {
        /// Show only running tasks
        #[arg(long)]
        running: bool,
        /// How many finished tasks to show
        #[arg(long, value_name = "N", default_value_t = 20)]
        limit: usize,
    },
    /// Show a task with its steps and result
    #[command(after_help = "Examples:\n  sanctum task show 12\n  sanctum task show node2:7")]
    Show(Id),
    /// Wait until a task ends, and exit as its command would; Ctrl-C ends only the wait
    #[command(after_help = "Examples:\n  sanctum task wait node2:7")]
    Wait(Id),
    /// Cancel a task and wait until it ends; fails if the task completes first
    #[command(after_help = "Examples:\n  sanctum task cancel node2:7")]
    Cancel(Id),
}

#[derive(Debug, clap::Args)]
pub(crate) struct Id {
    /// NUMBER on this host, or NODE:NUMBER
    #[arg(value_parser = parse)]
    task: (Option<String>, u64),
}

fn parse(text: &str) -> Result<(Option<String>, u64), &'static str> {
    let mut parts = user_text::trim(text).rsplitn(2, ':');
    let number = parts.next().and_then(|number| number.parse().ok());
    let host = parts.next().filter(|host| !host.is_empty());
    let number = number.ok_or("expected an ID from `sanctum task list`, such as 12 or node2:7")?;
    Ok((host.map(str::to_owned), number))
}

impl Id {
    async fn get(&self, context: &Context, after: Option<u64>) -> Result<Task, Failure> {
        let query = TaskQuery { after };
        Ok(match &self.task {
            (Some(host), id) => context.client.host_task(host, *id, &query).await?,
            (None, id) => context.client.task(*id, &query).await?,
        })
    }

    async fn ended(&self, context: &Context) -> Result<Task, Failure> {
        let mut task = self.get(context, None).await?;
        let bar = progress::bar(&task);
        while task.state == TaskState::Running {
            progress::show(&bar, &task);
            task = self.get(context, Some(task.version)).await?;
        }
        bar.finish_and_clear();
        Ok(task)
    }
}

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Self::List { running, limit } => list(context, if running { 0 } else { limit }).await,
            Self::Show(id) => show(context, &id.get(context, None).await?),
            Self::Wait(id) => {
                let task = progress::outcome(id.ended(context).await?)?;
                let completed = format!("completed: {}", task.what);
                let result = task.result.as_ref().unwrap_or(&completed);
                for warning in task.warnings.iter().filter(|it| !result.contains(*it)) {
                    eprintln!("warning: {}", output::plain(warning));
                }
                context.output.done(&task, result)
            }
            Self::Cancel(id) => {
                match &id.task {
                    (Some(host), id) => context.client.cancel_host_task(host, *id).await?,
                    (None, id) => context.client.cancel_task(*id).await?,
                };
                let task = id.ended(context).await?;
                if task.state != TaskState::Cancelled {
                    let (what, state) = (&task.what, state(&task));
                    let late = problem!(
                        Refused,
                        "the task \"{what}\" was not canceled; it has {state}"
                    );
                    return Err(late
                        .next("see its result with `sanctum task show ID`")
                        .into());
                }
                context
                    .output
                    .done(&task, &format!("canceled: {}", task.what))
            }
        }
    }
}

fn state(task: &Task) -> String {
    match task.state {
        TaskState::Running if task.total > 0 => format!(
            "running ({}%)",
            u128::from(task.done) * 100 / u128::from(task.total)
        ),
        TaskState::Running => "running".to_owned(),
        TaskState::Done => "completed".to_owned(),
        TaskState::Failed => "failed".to_owned(),
        TaskState::Cancelled => "canceled".to_owned(),
    }
}

async fn list(context: &Context, limit: usize) -> Result<(), Failure> {
    let hosts = context.client.cluster_tasks().await?;
    let mut all = Vec::from_iter(
        hosts
            .iter()
            .flat_map(|host| host.tasks.iter().map(|task| (&host.host, task))),
    );
    all.sort_by_key(|(_, task)| task.started);
    let finished = all
        .iter()
        .filter(|(_, task)| task.state != TaskState::Running)
        .count();
    let mut skip = limit..finished;
    all.retain(|(_, task)| task.state == TaskState::Running || skip.next().is_none());
    let rows = all.iter().map(|(host, task)| {
        let id = if hosts.len() > 1 {
            format!("{host}:{}", task.id)
        } else {
            task.id.to_string()
        };
        vec![
            id,
            local_time(task.started),
            task.user.clone(),
            state(task),
            task.what.clone(),
        ]
    });
    let values = Vec::from_iter(all.iter().map(|(host, task)| {
        let mut value = json!(task);
        value["host"] = json!(host);
        value
    }));
    let header = ["id", "started", "user", "state", "task"];
    context.output.list(&values, &header, rows.collect())?;
    for error in hosts.iter().filter_map(|host| host.error.as_ref()) {
        eprintln!("warning: {}", output::plain(error));
    }
    Ok(())
}

fn show(context: &Context, task: &Task) -> Result<(), Failure> {
    let step = |step: &TaskStep| format!("{}  {}", local_time(step.started), step.what);
    let steps = Vec::from_iter(task.steps.iter().map(step));
    let mut fields = vec![
        ("task", task.what.clone()),
        ("state", state(task)),
        ("user", task.user.clone()),
        ("started", local_time(task.started)),
        ("ended", task.ended.map(local_time).unwrap_or_default()),
        ("steps", steps.join("\n")),
        ("warnings", task.warnings.join("\n")),
    ];
    if let Some(problem) = task.problem.clone() {
        let lines = [vec![problem.what], problem.details].concat();
        fields.push(("error", lines.join("\n")));
        fields.push(("what to do", problem.next_step));
    } else {
        let mut lines = Vec::from_iter(task.result.clone());
        lines.extend(task.report.iter().flat_map(|it| it.summary.clone()));
        fields.push(("result", lines.join("\n")));
    }
    fields.retain(|(_, value)| !value.is_empty());
    context.output.one(task, fields)
}
