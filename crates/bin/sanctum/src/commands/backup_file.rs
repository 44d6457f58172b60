//! Writes and reads the files of `host backup` and `cluster backup`.

use std::path::{Path, PathBuf};

use api::recovery::NewConfigBackup;
use api::{Code, Problem, Secret, problem};
use atomic_file::AtomicFile;
use clap::Args;
use serde::de::IgnoredAny;
use settings::backup::{Backup, BackupError, CLUSTER, FILE_BYTES_MAX, Label};

use crate::cli::Context;
use crate::failure::Failure;
use crate::{input, output, prompt};

/// What a backup contains.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Scope {
    Host,
    Cluster,
}

impl Scope {
    fn of(label: &Label) -> Self {
        match label.kind.as_str() {
            CLUSTER => Self::Cluster,
            _ => Self::Host,
        }
    }

    const fn noun(self) -> &'static str {
        match self {
            Self::Host => "host",
            Self::Cluster => "cluster",
        }
    }
}

#[derive(Args, Debug)]
pub(crate) struct BackupFile {
    /// Backup file; `-` is standard input or output
    file: PathBuf,
    /// Read the passphrase from the first line of this file; `-` reads standard input (default: prompt)
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
    /// Same as --passphrase-file -
    #[arg(long, conflicts_with = "passphrase_file")]
    passphrase_stdin: bool,
}

/// A backup whose passphrase and integrity have been checked.
pub(crate) struct Verified {
    pub(crate) label: Label,
    pub(crate) text: String,
    pub(crate) passphrase: Secret,
}

impl Verified {
    /// Such as `the backup of host san1 from 2026-12-01T08:00:00Z`.
    pub(crate) fn title(&self) -> String {
        let (label, noun) = (&self.label, Scope::of(&self.label).noun());
        format!(
            "the backup of {noun} {} from {:.0}",
            label.name, label.created
        )
    }

    /// Prints the result of `--check`.
    pub(crate) fn report(&self, context: &Context) -> Result<(), Failure> {
        let sentence = format!("{} is intact; nothing was changed", self.title());
        context.output.done(&self.label, &sentence)
    }
}

impl BackupFile {
    fn passphrase_source(&self) -> Option<&Path> {
        let stdin = self.passphrase_stdin.then_some(Path::new("-"));
        stdin.or(self.passphrase_file.as_deref())
    }

    /// Spaces around a passphrase are ignored: an editor adds them unseen, and the user would not type them.
    fn passphrase(&self, is_new: bool) -> Result<Secret, Failure> {
        let text = match self.passphrase_source() {
            Some(file) => prompt::first_line(file)?,
            None if is_new && prompt::interactive() => prompt::hidden_twice("backup passphrase")?,
            None => prompt::secret("backup passphrase", None, "--passphrase-file")?,
        };
        Ok(Secret::new(user_text::trim(text.expose())))
    }

    fn text(&self) -> Result<String, Failure> {
        // PowerShell saves redirected output as UTF-16.
        input::text(&self.file, 2 * FILE_BYTES_MAX)
    }

    /// Makes a backup and saves it.
    pub(crate) async fn write(&self, context: &Context, scope: Scope) -> Result<(), Failure> {
        if self.file.is_dir() {
            let what = format!("{} is a directory", self.file.display());
            return Err(Failure::usage(what, "specify the name of the backup file"));
        }
        let request = NewConfigBackup {
            passphrase: self.passphrase(true)?,
        };
        let backup = match scope {
            Scope::Host => context.client.back_up_host(&request).await?,
            Scope::Cluster => context.client.back_up_cluster(&request).await?,
        };
        for warning in &backup.warnings {
            eprintln!("warning: {}", output::plain(warning));
        }
        if self.file == Path::new("-") {
            return output::text(&backup.text);
        }
        let (shown, noun, name) = (self.file.display(), scope.noun(), &backup.name);
        if !self.may_replace(&backup.text) {
            return Err(problem!(
                AlreadyExists,
                "{shown} already exists and is not a backup of this installation of {noun} {name}"
            )
            .next("choose another file name, or move the file away")
            .into());
        }
        // A symbolic link keeps pointing to the backup.
        let path = self
            .file
            .canonicalize()
            .unwrap_or_else(|_| self.file.clone());
        let written = AtomicFile::new(path)
            .unique_temporary()
            .write(backup.text.as_bytes());
        written.map_err(|error| Failure::local(format!("cannot write {shown}"), &error.source))?;
        let result = serde_json::json!({"file": shown.to_string(), "name": name, "warnings": backup.warnings});
        context.output.done(
            &result,
            &format!("configuration of {noun} {name} saved to {shown}"),
        )
    }

    /// Only an empty file or an earlier backup of the same host or cluster is replaced. Names are not compared,
    /// because a reinstalled host must not overwrite the backup that it is to be restored from.
    fn may_replace(&self, new: &str) -> bool {
        let subject = |text: &str| Backup::parse(text).ok().map(|file| file.label.id);
        let is_earlier = |old: String| {
            old.is_empty() || subject(&old).is_some_and(|old| Some(old) == subject(new))
        };
        !self.file.exists() || self.file.is_file() && self.text().is_ok_and(is_earlier)
    }

    /// Reads a backup and verifies it.
    pub(crate) fn read(&self, scope: Scope) -> Result<Verified, Failure> {
        if self.passphrase_source() == Some(&self.file) {
            return Err(Failure::usage(
                "cannot read both the backup and its passphrase from the same input",
                "pass the passphrase in its own file with --passphrase-file",
            ));
        }
        let shown = self.file.display();
        let unusable =
            |error: BackupError| problem!(Refused, "{shown}: {error}").next(error.next_step());
        let text = self.text()?;
        let backup = Backup::parse(&text).map_err(unusable)?;
        let passphrase = self.passphrase(false)?;
        backup
            .open::<IgnoredAny>(passphrase.expose())
            .map_err(unusable)?;
        let label = backup.label;
        let next = match Scope::of(&label) {
            found if found == scope => {
                return Ok(Verified {
                    label,
                    text,
                    passphrase,
                });
            }
            Scope::Host => "restore it with `sanctum host restore`",
            Scope::Cluster => "restore it with `sanctum cluster restore`",
        };
        let what = format!("{shown} is not a {} backup", scope.noun());
        Err(Problem::new(Code::Refused, what).next(next).into())
    }
}
