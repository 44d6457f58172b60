//! `sanctum host restore`. `sanctumd` writes the data directory, as the service's user.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use api::{Code, Place, Problem};
use clap::Args;

use crate::cli::Context;
use crate::commands::backup_file::{BackupFile, Scope, Verified};
use crate::commands::{nothing_done, setup};
use crate::failure::Failure;
use crate::prompt::Consent;
use crate::unit::Unit;

#[derive(Args, Debug)]
pub(crate) struct Restore {
    #[command(flatten)]
    backup: BackupFile,
    /// Data directory of the service (default: the directory of the backup's role)
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Only verify the file and its passphrase
    #[arg(long)]
    check: bool,
    #[command(flatten)]
    consent: Consent,
}

impl Restore {
    pub(super) fn run(self, context: &Context) -> Result<(), Failure> {
        let backup = self.backup.read(Scope::Host)?;
        if self.check {
            return backup.report(context);
        }
        let (Place::Socket(socket), false) = (context.client.place(), context.client.is_remote())
        else {
            return Err(Failure::usage(
                "cannot restore a remote host",
                "copy the backup to that host and run the command there, or add `--on local`",
            ));
        };
        let around_socket = socket.parent().filter(|dir| dir.join("settings").is_dir());
        let given = self.data_dir.or_else(|| around_socket.map(Path::to_owned));
        let unit = Unit::of(&backup.label.kind);
        let unit = unit.filter(|unit| given.as_ref().is_none_or(|dir| *dir == unit.data_dir));
        let dir = given.or_else(|| unit.as_ref().map(|unit| unit.data_dir.clone()));
        let dir = dir.unwrap_or_else(api::default_data_dir);
        let (title, shown) = (backup.title(), dir.display());
        let what = format!(
            "The settings, secrets, users and host key in {shown} will be replaced by {title}.\nThe data on LUNs is \
             not changed. The original host must not be running elsewhere."
        );
        if !self.consent.given(&what, "Restore the host?")? {
            return nothing_done(context);
        }
        let notes = write(&backup, &dir, unit.as_ref()).map_err(|problem| match &unit {
            Some(unit) if problem.code == Code::InUse => problem.next(format!(
                "run `systemctl stop {}`, then repeat the command",
                unit.name
            )),
            _ => problem,
        })?;
        let start = match unit {
            Some(unit) => format!("systemctl enable --now {}", unit.name),
            None => format!("sanctumd run --data-dir {}", api::quoted(&dir)),
        };
        let mut lines = vec![format!("restored {title} to {shown}")];
        lines.extend(notes.iter().map(|note| format!("note: {note}")));
        lines.push(format!("next: start the service with `{start}`"));
        let result = serde_json::json!({"name": backup.label.name, "data_dir": shown.to_string(), "notes": notes});
        context.output.done(&result, &lines.join("\n"))
    }
}

/// Runs `sanctumd restore-backup` and returns its notes.
fn write(backup: &Verified, dir: &Path, unit: Option<&Unit>) -> Result<Vec<String>, Problem> {
    let mut command = Command::new(setup::service_program());
    command.args(["restore-backup", "--data-dir"]).arg(dir);
    if let Some(unit) = unit {
        unit.run_by(&mut command);
    }
    let failed = |detail: String| {
        Problem::new(Code::Internal, "sanctumd did not complete the restore")
            .detail(detail)
            .next("check that sanctumd of the same release is installed, then repeat the command")
    };
    let input = format!("{}\n{}", backup.passphrase.expose(), backup.text);
    let child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn();
    let mut child = child.map_err(|error| failed(error.to_string()))?;
    if let Some(mut stdin) = child.stdin.take() {
        // If the process has ended early, its output gives the reason.
        let _ = stdin.write_all(input.as_bytes());
    }
    let output = child
        .wait_with_output()
        .map_err(|error| failed(error.to_string()))?;
    serde_json::from_slice(&output.stdout)
        .map_err(|_| failed(String::from_utf8_lossy(&output.stderr).into_owned()))?
}
