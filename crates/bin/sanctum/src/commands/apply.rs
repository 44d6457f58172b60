//! `sanctum apply --to …`: settings fixed on many hosts at once.

mod catch_up;

use std::path::{Path, PathBuf};

use api::request::{Change, PolicyText};
use api::view::{Difference, SettingsApplied};
use api::{Client, Code, Problem};
use clap::Args;
use futures_util::stream::{self, StreamExt as _};
use jiff::Timestamp;
use serde::Serialize;

use crate::cli::Context;
use crate::commands::count;
use crate::failure::{Exit, Failure};
use crate::hosts::behind::{self, Behind, Missed};
use crate::hosts::{HERE, Hosts};
use crate::output::Format;
use crate::{input, limits};

#[derive(Args, Debug)]
#[command(after_help = "Examples:\n  \
    sanctum apply branches.toml --to branches --dry-run\n  \
    sanctum apply branches.toml --to branches --to local\n  \
    sanctum apply --remove --to san1\n  \
    sanctum apply --status\n  \
    sanctum apply --retry")]
pub(crate) struct Apply {
    /// Policy file: the part of a settings file to enforce (`-` reads standard input)
    #[arg(required_unless_present_any = ["remove", "status", "retry"])]
    file: Option<PathBuf>,
    /// Host or host group from `sanctum host list`, `all` for all added hosts, or `local` for this host (repeatable)
    #[arg(long, value_name = "HOSTS", required_unless_present_any = ["status", "retry"])]
    to: Vec<String>,
    /// Name of the policy (default: the file name without its extension)
    #[arg(long, value_name = "NAME", conflicts_with = "remove")]
    name: Option<String>,
    /// Show the changes for each host without applying them
    #[arg(long, conflicts_with = "remove")]
    dry_run: bool,
    /// Remove the policy from the hosts; their settings keep the current values
    #[arg(long, conflicts_with = "file")]
    remove: bool,
    #[command(flatten)]
    catch_up: CatchUp,
}

/// Options for hosts that are behind.
#[derive(Args, Debug)]
#[group(multiple = false, conflicts_with_all = ["file", "name", "dry_run", "remove"])]
struct CatchUp {
    /// Check the hosts that were unreachable when you applied or removed a policy; exit code 1 if any is still behind
    #[arg(long)]
    status: bool,
    /// Send the missed policy or removal to each host that is behind; exit code 1 if any is still behind
    #[arg(long)]
    retry: bool,
}

/// What is done with each host.
#[derive(Clone, Debug)]
enum Work {
    Look(PolicyText),
    Set(PolicyText),
    Remove,
}

/// What came of it on one host.
#[derive(Debug, Serialize)]
struct Row {
    host: String,
    #[serde(flatten)]
    outcome: Outcome,
    /// How a command for this host alone would have ended.
    #[serde(skip)]
    exit: Option<Exit>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Outcome {
    WouldChange(Difference),
    Applied(SettingsApplied),
    Removed(bool),
    Failed(Problem),
}

impl Apply {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        if self.catch_up.status || self.catch_up.retry {
            return catch_up::run(context, &self.to, self.catch_up.retry).await;
        }
        let names = Hosts::load()?.chosen_by(&self.to)?;
        let work = self.work()?;
        let asked = names.into_iter().map(|host| {
            let work = work.clone();
            async move {
                let result = match client(&host, context) {
                    Ok(client) => work.on(&client).await,
                    Err(failure) => Err(failure),
                };
                let (outcome, exit) = match result {
                    Ok(outcome) => (outcome, None),
                    Err(Failure { problem, exit }) => (Outcome::Failed(problem), Some(exit)),
                };
                Row {
                    host,
                    outcome,
                    exit,
                }
            }
        });
        let rows: Vec<Row> = stream::iter(asked)
            .buffered(limits::HOSTS_AT_ONCE)
            .collect()
            .await;
        let recorded = behind::update(|list| work.record(&rows, list));
        behind::or_warn(recorded, context.output.format);
        show(context, &rows, self.dry_run)?;
        let failed: Vec<&Row> = rows.iter().filter(|row| row.failed()).collect();
        if failed.is_empty() {
            return Ok(());
        }
        let what = format!("{} of {} failed", failed.len(), count(rows.len(), "host"));
        let mut exits = failed.iter().filter_map(|row| row.exit);
        let first = exits.next().unwrap_or(Exit::Failed);
        let exit = match exits.all(|exit| exit == first) {
            true => first,
            false => Exit::Failed,
        };
        let next = match exit == Exit::Unreachable && !self.dry_run {
            true => {
                "the unreachable hosts are behind: when they are back, run `sanctum apply --retry`"
            }
            false => {
                "fix the error on each failed host, then run the command again; hosts that succeeded do not change"
            }
        };
        let mut problem = Problem::new(Code::Refused, what).next(next);
        if context.output.format == Format::Table {
            let file = self.file.as_deref().filter(|file| *file != Path::new("-"));
            let name_file = |line: String| match file.zip(line.strip_prefix("  line ")) {
                Some((file, rest)) => format!("  {}: line {rest}", file.display()),
                None => line,
            };
            problem.details = failed
                .iter()
                .flat_map(|row| row.why())
                .map(name_file)
                .collect();
        }
        Err(Failure { problem, exit })
    }

    fn work(&self) -> Result<Work, Failure> {
        let Some(file) = &self.file else {
            return Ok(Work::Remove);
        };
        let name = match (&self.name, file.file_stem()) {
            (Some(name), _) => name.clone(),
            (None, Some(stem)) if file != Path::new("-") => {
                let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
                stem.to_string_lossy().replace(|c| !is_allowed(c), "-")
            }
            _ => "policy".to_owned(),
        };
        let text = PolicyText {
            name,
            text: input::text(file, limits::SETTINGS_BYTES_MAX)?,
        };
        Ok(match self.dry_run {
            true => Work::Look(text),
            false => Work::Set(text),
        })
    }
}

fn client(host: &str, context: &Context) -> Result<Client, Failure> {
    let change = Change {
        expect: None,
        ..context.client.carried_change().clone()
    };
    match host {
        HERE => Ok(context.client.clone()),
        host => Ok(Hosts::load()?.named(host)?.client()?.with_change(change)),
    }
}

impl Work {
    /// Marks unreachable hosts as behind, and clears the hosts that took the change. A host that is already behind
    /// waits for the latest change, even if it has refused that change.
    fn record(&self, rows: &[Row], list: &mut Behind) {
        let policy = match self {
            Self::Look(_) => return,
            Self::Set(policy) => Some(policy),
            Self::Remove => None,
        };
        for row in rows {
            if !row.failed() {
                list.remove(&row.host);
            } else if row.was_missed() || list.contains_key(&row.host) {
                let earlier = list.get(&row.host);
                let missed = Missed {
                    time: Timestamp::now(),
                    removal: policy.is_none() || earlier.is_some_and(|earlier| earlier.removal),
                    policy: policy.cloned(),
                };
                list.insert(row.host.clone(), missed);
            }
        }
    }

    async fn on(&self, client: &Client) -> Result<Outcome, Failure> {
        Ok(match self {
            Self::Look(policy) => Outcome::WouldChange(client.diff_policy(policy).await?),
            Self::Set(policy) => Outcome::Applied(client.set_policy(policy).await?),
            Self::Remove => {
                let policy = client.policy().await?.policy;
                client.remove_policy().await?;
                Outcome::Removed(policy.is_some())
            }
        })
    }
}

impl Row {
    const fn failed(&self) -> bool {
        matches!(self.outcome, Outcome::Failed(_))
    }

    /// Whether the host gave no verdict: it was unreachable, or the request broke off.
    fn was_missed(&self) -> bool {
        matches!(&self.outcome, Outcome::Failed(problem) if matches!(problem.code, Code::Internal | Code::Busy))
    }

    fn words(&self) -> String {
        match &self.outcome {
            Outcome::WouldChange(difference) if difference.changed => "would change".to_owned(),
            Outcome::WouldChange(_) => "no changes".to_owned(),
            Outcome::Applied(applied) if applied.changed => {
                format!("applied as revision {}", applied.generation)
            }
            Outcome::Applied(_) => "applied; no settings changed".to_owned(),
            Outcome::Removed(true) => "removed".to_owned(),
            Outcome::Removed(false) => "no policy".to_owned(),
            Outcome::Failed(_) => "failed".to_owned(),
        }
    }

    /// The failure, line by line.
    fn why(&self) -> Vec<String> {
        let Outcome::Failed(problem) = &self.outcome else {
            return Vec::new();
        };
        failure_lines(&self.host, problem)
    }
}

fn failure_lines(host: &str, problem: &Problem) -> Vec<String> {
    let mut lines = vec![format!("{host}: {}", problem.what)];
    lines.extend(problem.details.iter().map(|detail| format!("  {detail}")));
    if !problem.next_step.is_empty() {
        lines.push(format!("  what to do: {}", problem.next_step));
    }
    lines
}

fn show(context: &Context, rows: &[Row], dry_run: bool) -> Result<(), Failure> {
    let cells = rows.iter().map(|row| vec![row.host.clone(), row.words()]);
    context
        .output
        .list(&rows, &["host", "policy"], cells.collect())?;
    if !dry_run || context.output.format == Format::Json {
        return Ok(());
    }
    for row in rows {
        if let Outcome::WouldChange(difference) = &row.outcome
            && !difference.text.is_empty()
        {
            crate::output::text(&format!("\n{}:\n{}", row.host, difference.text))?;
        }
    }
    Ok(())
}
