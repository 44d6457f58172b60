//! The daily configuration backup of a site: one file for the cluster, and one for each service.
//!
//! A node collects and encrypts the files, and a SAN stores them. The SAN never gets the passphrase, because the files
//! hold the keys of the nodes.

use std::sync::LazyLock;

use api::health::{HealthCheck, HealthStatus};
use api::site::{SiteBackupSettings, SiteBackupView};
use api::task::{ObjectType, Task, TaskKind, TaskState};
use api::{Code, Problem, Result, Secret, problem};
use changes::host_backup::{self, HostBackup};
use changes::{Admin, By};
use cluster_ops::StepError;
use cluster_ops::members::look;
use cluster_ops::site::{ADD_ADVICE, Service, node_of, services, unmanaged_sans};
use jiff::Timestamp;
use node::limits::CALL_TIME_MAX;
use node::node::Node;
use peer_api::site::ConfigurationStep;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use settings::backup::{Backup, CLUSTER, Label};
use tasks::Running;

use super::repository::pool_sans;
use crate::{HostOps, cluster_problem, cluster_tasks, limits};

const SETTINGS: &str = "site-backup";
const RUNS: &str = "site-backup-state";

#[derive(Clone, Deserialize, Serialize)]
struct Stored {
    repository: String,
    passphrase: Secret,
    created: Timestamp,
}

#[derive(Default, Deserialize, Serialize)]
struct Runs {
    ended: Option<Timestamp>,
    last_success: Option<Timestamp>,
    san: Option<String>,
    problem: Option<String>,
}

fn record_problem(error: &node::records::RecordError) -> Problem {
    problem!(Refused, "{error}").next("check `sanctum cluster status`, then try again")
}

fn read(node: &Node) -> Result<(Option<Stored>, Runs)> {
    let both = || Ok((node.record(SETTINGS)?.1, node.record(RUNS)?.1));
    both().map_err(|error| record_problem(&error))
}

async fn write(node: &Node, name: &str, content: Value) -> Result<()> {
    let _ = node.member().voter().read().await;
    let (revision, _) = node
        .record::<Value>(name)
        .map_err(|error| record_problem(&error))?;
    node.set_record(name, revision, &content)
        .await
        .map_err(|error| record_problem(&error))?;
    let _ = node.member().voter().read().await;
    Ok(())
}

/// The content of this service's configuration backup, and what that lacks.
#[boxed::future]
pub async fn of_host(ops: &HostOps) -> Result<(Value, Vec<String>)> {
    // A damaged host key must not replace a good backup.
    ops.cluster().is_itself().map_err(cluster_problem)?;
    let read =
        |admin: &Admin| HostBackup::read(admin.data_dir().path(), admin.current()?.text.clone());
    let (content, warnings) = ops
        .alone(move |admin| async move { admin.look(read).await })
        .await?;
    Ok((json!(content), warnings))
}

/// The schedule and its last result.
pub fn view(ops: &HostOps) -> Result<SiteBackupView> {
    let (stored, runs) = read(&node_of(ops.cluster()).map_err(cluster_problem)?)?;
    Ok(
        stored.map_or_else(SiteBackupView::default, |stored| SiteBackupView {
            repository: Some(stored.repository),
            san: runs.san,
            last_success: runs.last_success,
            problem: runs.problem,
        }),
    )
}

/// Makes a first backup with these settings, and keeps them if it reaches the repository.
pub fn set(
    ops: &HostOps,
    by: &By,
    SiteBackupSettings {
        repository,
        passphrase,
    }: SiteBackupSettings,
) -> Result<Task> {
    let passphrase = Secret::new(passphrase.expose().trim());
    start(
        ops,
        by,
        Stored {
            repository,
            passphrase,
            created: Timestamp::now(),
        },
        true,
    )
}

/// Starts a backup now.
pub fn run(ops: &HostOps, by: &By) -> Result<Task> {
    let stored = read(&node_of(ops.cluster()).map_err(cluster_problem)?)?.0;
    let missing = || {
        problem!(NotFound, "the site has no configuration backup")
            .next("set it up with `sanctum site backup set REPOSITORY`")
    };
    start(ops, by, stored.ok_or_else(missing)?, false)
}

/// Ends the daily backups.
#[boxed::future]
pub async fn end(ops: &HostOps, by: &By) -> Result<()> {
    write(
        &node_of(ops.cluster()).map_err(cluster_problem)?,
        SETTINGS,
        Value::Null,
    )
    .await?;
    ops.record(
        by,
        "site-backup-ended",
        "site",
        "ended the daily configuration backups".to_owned(),
    );
    Ok(())
}

/// Held while this process runs a backup. Two nodes may run one at once, which only stores the files twice.
static TURN: LazyLock<tokio::sync::Mutex<()>> = LazyLock::new(Default::default);

fn start(ops: &HostOps, by: &By, stored: Stored, is_new: bool) -> Result<Task> {
    let node = node_of(ops.cluster()).map_err(cluster_problem)?;
    let turn = TURN.try_lock().map_err(|_| {
        problem!(InUse, "a configuration backup is running").next("wait for it to end")
    })?;
    let what = format!(
        "back up the site's configuration to repository {}",
        stored.repository
    );
    let task = by.task(
        TaskKind::BackUp,
        [ObjectType::Repository.named(&stored.repository)],
        what,
    );
    let (ops, by) = (ops.clone(), by.clone());
    ops.clone().tasks().spawn(task, |running| async move {
        let (_turn, run) = (
            turn,
            Run {
                ops: &ops,
                by: &by,
                node: &node,
                stored: &stored,
                running: &running,
            },
        );
        let mut runs = read(&node)?.1;
        let result = match run.store_cluster().await {
            Ok(san) => {
                if is_new {
                    write(&node, SETTINGS, json!(stored)).await?;
                    ops.record(
                        &by,
                        "site-backup-set",
                        "site",
                        format!(
                            "set up daily configuration backups to repository {}",
                            stored.repository
                        ),
                    );
                    runs = Runs::default();
                }
                runs.san = Some(san.host.clone());
                // The first file lacks the schedule, which a restored cluster should keep.
                let again = if is_new {
                    run.store_cluster().await.map(drop)
                } else {
                    Ok(())
                };
                run.store_hosts(&san).await.and(again)
            }
            Err(problem) if is_new => return Err(problem),
            Err(problem) => Err(problem),
        };
        runs.ended = Some(Timestamp::now());
        runs.problem = result.as_ref().err().map(|problem| {
            problem
                .what
                .chars()
                .take(limits::PROBLEM_CHARS_MAX)
                .collect()
        });
        runs.last_success = if result.is_ok() {
            runs.ended
        } else {
            runs.last_success
        };
        result.and(write(&node, RUNS, json!(runs)).await)
    })
}

struct Run<'a> {
    ops: &'a HostOps,
    by: &'a By,
    node: &'a Node,
    stored: &'a Stored,
    running: &'a Running,
}

fn unreachable(service: &Service, error: &StepError) -> Problem {
    problem!(Busy, "cannot reach {}: {error}", service.name)
}

impl Run<'_> {
    /// Stores the cluster's file through the first SAN that can, and returns that SAN.
    async fn store_cluster(&self) -> Result<Service> {
        let read = self.node.member().voter().read().await;
        read.map_err(|_| problem!(Refused, "this node has no quorum"))?;
        let content = self.node.backup();
        let label = Label::new(CLUSTER, &content.state.settings.name, self.node.cluster());
        let step = self.encrypt(label, json!(content)).await?;
        let mut failure = problem!(
            NotFound,
            "no SAN of the site's pools has the repository {}",
            self.stored.repository
        )
        .next("add it with `sanctum site add-repository`");
        for san in pool_sans(self.node) {
            match self.perform(&san, step.clone()).await {
                Ok(()) => return Ok(san),
                Err(problem) if problem.code == Code::NotFound => {}
                Err(problem) => failure = problem,
            }
        }
        Err(failure)
    }

    /// A service that fails does not stop the others, and keeps all its old backups.
    async fn store_hosts(&self, san: &Service) -> Result<()> {
        let (mut identities, mut failures) = (vec![self.node.cluster().to_owned()], Vec::new());
        for service in look(self.node, services) {
            match self.store_host(san, &service).await {
                Ok(identity) => identities.push(identity),
                Err(problem) if problem.code == Code::Cancelled => return Err(problem),
                Err(problem) => failures.push(format!(
                    "{} is not backed up: {}",
                    service.name, problem.what
                )),
            }
        }
        let count = identities.len() - 1;
        // An append-only server refuses this, and the repository's own checks report the other causes.
        if let Err(problem) = self
            .perform(san, ConfigurationStep::Expire(identities))
            .await
        {
            self.running.warn(vec![format!(
                "cannot delete old configuration backups: {}",
                problem.what
            )]);
        }
        if !failures.is_empty() {
            return Err(problem!(Refused, "{}", failures.join("; "))
                .next("fix the cause, then run `sanctum site backup run`"));
        }
        let lack = omitted(self.node).map(|it| format!("; warning: {it}"));
        self.running.conclude(&format!(
            "backed up the configuration of the cluster and of {count} services to repository {}{}",
            self.stored.repository,
            lack.unwrap_or_default()
        ));
        Ok(())
    }

    /// Returns the service's ID.
    async fn store_host(&self, san: &Service, service: &Service) -> Result<String> {
        self.running.step(&format!("backing up {}", service.name));
        let collected = service
            .call_within(self.node, peer_api::CONFIGURATION, &(), CALL_TIME_MAX)
            .await;
        let (content, warnings) = collected.map_err(|error| unreachable(service, &error))??;
        // The label is the node's own: a service must not pass its file off as the cluster's.
        let identity = service
            .place
            .as_ref()
            .map(|place| place.host.to_string())
            .unwrap_or_default();
        self.perform(
            san,
            self.encrypt(
                Label::new(service.role.name(), &service.name, &identity),
                content,
            )
            .await?,
        )
        .await?;
        warnings
            .first()
            .map_or(Ok(identity), |warning| Err(problem!(Refused, "{warning}")))
    }

    async fn encrypt(&self, label: Label, content: Value) -> Result<ConfigurationStep> {
        let prefix = if label.kind == CLUSTER {
            CLUSTER
        } else {
            "host"
        };
        let (name, identity, passphrase) = (
            format!("{prefix}:{}", label.name),
            label.id.clone(),
            self.stored.passphrase.clone(),
        );
        let text =
            tasks::blocking(move || Backup::write(label, &content, passphrase.expose())).await?;
        let text = text.map_err(|error| host_backup::problem(&error))?;
        if text.len() > limits::SITE_FILE_BYTES_MAX {
            return Err(problem!(
                TooLarge,
                "the backup of {name} exceeds {} KiB",
                limits::SITE_FILE_BYTES_MAX >> 10
            )
            .next("save it with `sanctum cluster backup` or `sanctum host backup`"));
        }
        Ok(ConfigurationStep::Store {
            name,
            identity,
            text,
        })
    }

    /// Has the SAN perform a step, and waits for it. The step can wait for hours behind a backup of VMs.
    async fn perform(&self, san: &Service, step: ConfigurationStep) -> Result<()> {
        let request = (self.stored.repository.clone(), step);
        let started = san
            .call_within(
                self.node,
                peer_api::STORE_CONFIGURATION,
                &request,
                CALL_TIME_MAX,
            )
            .await;
        let mut task = started.map_err(|error| unreachable(san, &error))??;
        let uuid = task.uuid.clone();
        while task.state == TaskState::Running {
            if self.running.is_cancelled() {
                cluster_tasks::cancel(self.ops, self.by, &san.name, task.id).await?;
            }
            task = cluster_tasks::show(self.ops, &san.name, task.id, Some(task.version)).await?;
        }
        match (task.state, task.problem) {
            (TaskState::Done, _) if task.uuid == uuid => Ok(()),
            (_, problem) => Err(problem.unwrap_or_else(tasks::interrupted)),
        }
    }
}

/// Names the SANs whose settings and keys the site cannot read.
fn omitted(node: &Node) -> Option<String> {
    let names = look(node, unmanaged_sans).join(", ");
    (!names.is_empty())
        .then(|| format!("the backup omits {names}, which the site does not manage: {ADD_ADVICE}"))
}

/// The failing health check, if any.
pub fn check(ops: &HostOps) -> Option<HealthCheck> {
    let node = node_of(ops.cluster()).ok()?;
    let cause = match read(&node) {
        Ok((None, _)) => return None,
        Ok((
            _,
            Runs {
                problem: Some(cause),
                ..
            },
        )) => cause,
        Ok((Some(stored), runs)) => {
            // A restored cluster has the settings, but no record of runs. It starts one at once.
            let since = runs.last_success.unwrap_or(stored.created);
            (Timestamp::now() > since + 2 * limits::SITE_BACKUP_INTERVAL)
                .then(|| format!("no run has succeeded since {since:.0}"))
                .or_else(|| omitted(&node))?
        }
        Err(problem) => problem.what,
    };
    let message = "the configuration backup of the site is not current".to_owned();
    Some(
        HealthCheck::new(HealthStatus::Warning, "site-backup", "site", message)
            .cause(&cause)
            .remedy("fix the cause, then run `sanctum site backup run`"),
    )
}

/// Runs the backup when it is due. Never returns.
#[boxed::future]
pub async fn follow(ops: HostOps) {
    schedules::run(Daily(ops, tasks::ticks(limits::SITE_BACKUP_TICK))).await;
}

struct Daily(HostOps, tokio::time::Interval);

impl Runs {
    fn due(&self, now: Timestamp) -> Timestamp {
        let pause = if self.problem.is_some() {
            limits::SITE_BACKUP_RETRY
        } else {
            limits::SITE_BACKUP_INTERVAL
        };
        // A run that a wrong clock dated in the future must not stop the backups.
        self.ended
            .filter(|ended| *ended <= now + limits::SITE_BACKUP_RETRY)
            .map_or(now, |ended| ended + pause)
    }
}

impl schedules::Source for Daily {
    const RUNS_MAX: usize = 1;

    async fn next(&mut self) -> Vec<schedules::Entry> {
        self.1.tick().await;
        let leader = node_of(self.0.cluster())
            .ok()
            .filter(|node| node.member().voter().watch().borrow().leads());
        let Some(Ok((Some(_), runs))) = leader.as_ref().map(read) else {
            return Vec::new();
        };
        vec![schedules::Entry {
            due: Some(runs.due(Timestamp::now())),
            ..schedules::Entry::default()
        }]
    }

    async fn start(&self, _: &str) -> bool {
        run(
            &self.0,
            &crate::accounts::by_service("the daily configuration backup".to_owned()),
        )
        .is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_is_due_daily_sooner_after_a_failure_and_at_once_after_a_wrong_clock() {
        let hour = |hours: i64| Timestamp::from_second(1_800_000_000 + hours * 3600).unwrap();
        let due = |ended, problem: Option<&str>| {
            Runs {
                ended,
                problem: problem.map(str::to_owned),
                ..Runs::default()
            }
            .due(hour(0))
        };
        assert_eq!(due(None, None), hour(0));
        assert_eq!(due(Some(hour(-2)), None), hour(22));
        assert_eq!(due(Some(hour(-2)), Some("down")), hour(-1));
        assert_eq!(due(Some(hour(9000)), None), hour(0));
    }
}
