//! `sanctum settings`: everything the service serves, in one document.

use std::fs::File;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use api::request::{Change, Export, Rollback, SettingsText};
use api::view::SettingsApplied;
use api::{Code, Problem, Secret};
use clap::{Args, Subcommand};

use crate::cli::Context;
use crate::failure::Failure;
use crate::limits;
use crate::{input, output, prompt};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show the active settings or an earlier revision
    #[command(
        after_help = "Examples:\n  sanctum settings show\n  sanctum settings show --revision 3"
    )]
    Show {
        /// Revision number, from `sanctum settings history`
        #[arg(long = "revision", alias = "generation", value_name = "N")]
        generation: Option<u64>,
    },
    /// Export the active settings to a file
    #[command(after_help = "Examples:\n  \
        sanctum settings export settings.toml\n  \
        sanctum settings export backup.toml --with-secrets")]
    Export {
        /// File to create; it must not exist. `-` writes to standard output
        file: PathBuf,
        /// Include the secrets, encrypted with a passphrase
        #[arg(long)]
        with_secrets: bool,
        /// Read the passphrase from the first line of standard input (default: prompt)
        #[arg(long, requires = "with_secrets")]
        passphrase_stdin: bool,
    },
    /// Compare a settings file with the active settings
    #[command(after_help = "Examples:\n  sanctum settings diff settings.toml")]
    Diff {
        #[command(flatten)]
        document: Document,
    },
    /// Apply a settings file atomically: all changes take effect, or none
    #[command(after_help = "Examples:\n  \
        sanctum settings apply settings.toml --dry-run\n  \
        sanctum settings apply settings.toml --expect 7")]
    Apply {
        #[command(flatten)]
        document: Document,
        /// Show the changes without applying them
        #[arg(long)]
        dry_run: bool,
    },
    /// Roll back to an earlier revision; the result is saved as a new revision
    #[command(after_help = "Examples:\n  sanctum settings rollback 3")]
    Rollback {
        /// Revision number, from `sanctum settings history`
        #[arg(value_name = "REVISION")]
        generation: u64,
        /// Fail unless this revision is active
        #[arg(long, value_name = "REVISION")]
        expect: Option<u64>,
    },
    /// List the saved revisions
    #[command(after_help = "Examples:\n  sanctum settings history")]
    History,
}

/// A document, and what is expected where it goes.
#[derive(Args, Debug)]
pub(crate) struct Document {
    /// Settings file; `-` reads standard input
    file: PathBuf,
    /// Fail unless this revision is active
    #[arg(long, value_name = "REVISION")]
    expect: Option<u64>,
    /// Read the passphrase of an export with secrets from the first line of standard input
    #[arg(long)]
    passphrase_stdin: bool,
}

impl Command {
    pub(crate) async fn run(self, context: Context) -> Result<(), Failure> {
        match self {
            Self::Show { generation } => {
                let shown = match generation {
                    Some(generation) => context.client.settings_of(generation).await?,
                    None => context.client.settings().await?,
                };
                // An older service does not send the text with the standard key names.
                let text = match shown.standard_text.as_str() {
                    "" => shown.text.as_str(),
                    standard => standard,
                };
                context.output.done(&shown, text.trim_end())
            }
            Self::Export {
                file,
                with_secrets,
                passphrase_stdin,
            } => {
                let passphrase = match (with_secrets, passphrase_stdin) {
                    (false, _) => None,
                    (true, true) => Some(prompt::secret_from_stdin()?),
                    (true, false) => Some(prompt::hidden_twice("export passphrase")?),
                };
                let shown = context
                    .client
                    .export_settings(&Export { passphrase })
                    .await?;
                if file == Path::new("-") {
                    return match context.output.format {
                        output::Format::Json => context.output.one(&shown, Vec::new()),
                        output::Format::Table => output::text(&shown.text),
                    };
                }
                write_private(&file, shown.text.as_bytes())?;
                let sentence = format!(
                    "revision {} exported to {}",
                    shown.generation,
                    file.display()
                );
                context.output.done(&shown, &sentence)
            }
            Self::Diff { document }
            | Self::Apply {
                document,
                dry_run: true,
            } => diff(&context, &document).await,
            Self::Apply {
                document,
                dry_run: false,
            } => {
                let text = read(&document.file, document.passphrase_stdin)?;
                let client = expecting(&context, document.expect);
                tell(&context, &client.apply_settings(&text).await?)
            }
            Self::Rollback { generation, expect } => {
                let client = expecting(&context, expect);
                let applied = client.roll_back(&Rollback { generation }).await?;
                tell(&context, &applied)
            }
            Self::History => history(&context).await,
        }
    }
}

/// The client, with the expected generation in its changes.
pub(crate) fn expecting(context: &Context, expect: Option<u64>) -> api::Client {
    let change = Change {
        expect,
        ..context.client.carried_change().clone()
    };
    context.client.clone().with_change(change)
}

async fn diff(context: &Context, document: &Document) -> Result<(), Failure> {
    let text = read(&document.file, document.passphrase_stdin)?;
    let difference = context.client.diff_settings(&text).await?;
    let now = difference.generation;
    if let Some(expect) = document.expect.filter(|expect| *expect != now) {
        let what = format!("the settings have changed: revision {now} is active, not {expect}");
        let problem = Problem::new(Code::GenerationConflict, what);
        return Err(problem
            .next("review the changes with `sanctum settings history`, then try again with the active revision")
            .into());
    }
    let shown = if difference.changed {
        let (new, gone) = (&difference.secrets, &difference.secrets_removed);
        differences(&difference.text, new, gone).join("\n")
    } else {
        format!("no differences from revision {now}")
    };
    context.output.done(&difference, &shown)
}

/// What differs, for people.
fn differences(text: &str, secrets: &[String], removed: &[String]) -> Vec<String> {
    let mut lines = Vec::new();
    if !text.is_empty() {
        lines.push(text.trim_end().to_owned());
    }
    if !secrets.is_empty() {
        lines.push(format!("secrets added or replaced: {}", secrets.join(", ")));
    }
    if !removed.is_empty() {
        lines.push(format!("unused secrets removed: {}", removed.join(", ")));
    }
    if lines.is_empty() {
        lines.push("only comments or layout differ".to_owned());
    }
    lines
}

fn tell(context: &Context, applied: &SettingsApplied) -> Result<(), Failure> {
    let generation = applied.generation;
    let mut lines = if applied.changed {
        let (new, gone) = (&applied.secrets, &applied.secrets_removed);
        let mut lines = differences(&applied.text, new, gone);
        lines.push(format!("revision {generation} is active"));
        lines
    } else {
        vec![format!(
            "nothing to change; revision {generation} is still active"
        )]
    };
    lines.extend(applied.notes.iter().map(|note| format!("note: {note}")));
    context.output.done(applied, &lines.join("\n"))
}

async fn history(context: &Context) -> Result<(), Failure> {
    let entries = context.client.history().await?;
    let rows = entries
        .iter()
        .map(|entry| {
            let active = if entry.active { "active" } else { "" };
            vec![
                entry.generation.to_string(),
                to_the_second(&entry.time),
                entry.who.clone(),
                entry.why.clone(),
                active.to_owned(),
            ]
        })
        .collect();
    context.output.list(
        &entries,
        &["revision", "time", "user", "reason", "state"],
        rows,
    )
}

/// A time as people compare it; programs get all of it.
fn to_the_second(time: &str) -> String {
    match time.split_once('.') {
        Some((seconds, _)) => format!("{seconds}Z"),
        None => time.to_owned(),
    }
}

fn read(file: &Path, passphrase_stdin: bool) -> Result<SettingsText, Failure> {
    if passphrase_stdin && file == Path::new("-") {
        return Err(Failure::usage(
            "cannot read both the settings and the passphrase from standard input",
            "specify the settings file by name instead of `-`",
        ));
    }
    let text = input::text(file, limits::SETTINGS_BYTES_MAX)?;
    let passphrase = passphrase(&text, passphrase_stdin)?;
    Ok(SettingsText {
        text,
        passphrase,
        file: Some(file.to_owned()),
    })
}

/// The passphrase of a document that holds secrets; the service says so when one is missing.
fn passphrase(text: &str, from_stdin: bool) -> Result<Option<Secret>, Failure> {
    if from_stdin {
        return prompt::secret_from_stdin().map(Some);
    }
    let sealed = text.lines().any(|line| line.trim() == "[sealed_secrets]");
    if sealed && prompt::interactive() {
        return prompt::hidden_once("export passphrase").map(Some);
    }
    Ok(None)
}

/// Writes a new file that only its owner reads: settings name secrets, and other things are some.
pub(crate) fn write_private(file: &Path, bytes: &[u8]) -> Result<(), Failure> {
    File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(file)
        .and_then(|mut open| {
            open.write_all(bytes)?;
            open.sync_all()
        })
        .map_err(|error| Failure::local(format!("cannot write {}", file.display()), &error))
}
