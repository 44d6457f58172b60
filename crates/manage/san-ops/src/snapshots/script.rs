//! Scripts that run before and after the cut of a snapshot.
//!
//! A request only names a file in the data directory, where the API cannot write. The `after` call is recorded before
//! the `before` call starts, so that a service that crashes in between makes it at its next start.

use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::{fs, io};

use api::{Problem, Result, problem};
use changes::{Admin, DiskClaim};
use events::Draft;
use serde::{Deserialize, Serialize};
use tasks::Running;

use crate::limits;

const DIRECTORY: &str = "snapshot-scripts";
/// Holds a [`Pending`] file under the name of each script whose `after` call is due.
const PENDING_DIRECTORY: &str = "snapshot-scripts.pending";
const VERSION: u32 = 1;

#[derive(Clone, Deserialize, Serialize)]
struct Pending {
    version: u32,
    snapshot: String,
    devices: Vec<String>,
}

/// A script that is reserved for one snapshot: a second snapshot would thaw the application too early.
pub(super) struct Script {
    name: String,
    path: PathBuf,
    pending: Pending,
    _claim: DiskClaim,
}

/// The path of an installed script. Waits for the disk.
pub(crate) fn locate(admin: &Admin, name: &str) -> Result<PathBuf> {
    let directory = admin.data_dir().path().join(DIRECTORY);
    let refused = |why: &str| {
        problem!(InvalidRequest, "cannot use script {name:?}: {why}").next(format!(
            "as root, install the script with mode 755 in {}, and give only its file name",
            directory.display()
        ))
    };
    if !settings::is_script_name(name) {
        return Err(refused("this is not a plain file name"));
    }
    let path = directory.join(name);
    let file = path
        .symlink_metadata()
        .map_err(|error| refused(&error.to_string()))?;
    if !file.is_file() || file.mode() & 0o111 == 0 {
        return Err(refused("it is not an executable regular file"));
    }
    let owners = [0, rustix::process::geteuid().as_raw()];
    if file.mode() & 0o022 != 0 || !owners.contains(&file.uid()) {
        return Err(refused("other users can change it"));
    }
    let mut start = [0; 256];
    let read = fs::File::open(&path).and_then(|mut file| io::Read::read(&mut file, &mut start));
    read.map_err(|error| refused(&error.to_string()))?;
    let mut first_line = start.iter().take_while(|byte| **byte != b'\n');
    let is_script = start.starts_with(b"#!") && first_line.all(|byte| *byte != b'\r');
    if !is_script && !start.starts_with(b"\x7fELF") {
        return Err(refused(
            "it must start with #!, without a byte order mark, and have Unix line endings",
        ));
    }
    Ok(path)
}

impl Script {
    pub(super) async fn claim(
        admin: &Admin,
        name: &str,
        snapshot: &str,
        devices: &[String],
    ) -> Result<Self> {
        let wanted = name.to_owned();
        let path = admin.look(move |admin| locate(admin, &wanted)).await?;
        let claim = admin.working_on(&format!("script {name}")).ok_or_else(|| {
            problem!(Busy, "script {name} is running for another snapshot").next("try again later")
        })?;
        let pending = Pending {
            version: VERSION,
            snapshot: snapshot.to_owned(),
            devices: devices.to_vec(),
        };
        Ok(Self {
            name: name.to_owned(),
            path,
            pending,
            _claim: claim,
        })
    }

    /// Makes the `before` call, and returns whether it succeeded. After an error the script has not run.
    pub(super) async fn before(&self, admin: &Admin, running: &Running) -> Result<bool> {
        let directory = admin.data_dir().path().join(PENDING_DIRECTORY);
        let (path, pending) = (directory.join(&self.name), self.pending.clone());
        let record = move || {
            fs::create_dir_all(directory)?;
            atomic_file::write(&path, &serde_json::to_vec(&pending)?).map_err(io::Error::other)
        };
        tasks::blocking(record)
            .await?
            .map_err(|error| tasks::internal(&error))?;
        running.step(&format!("running script {}", self.name));
        let result = tokio::select! {
            result = self.run("before") => result,
            () = running.cancelled() => return Ok(false),
        };
        if let Err(problem) = &result {
            let what = format!(
                "Snapshot {} is only crash-consistent",
                self.pending.snapshot
            );
            let draft = Draft::warning("snapshot-script-failed", &self.name, &what);
            admin.events().record(draft.cause(&problem.what));
        }
        Ok(result.is_ok())
    }

    /// Makes the `after` call.
    pub(super) async fn after(self, admin: &Admin) -> Result<()> {
        let result = self.run("after").await;
        let directory = admin.data_dir().path().join(PENDING_DIRECTORY);
        let record = directory.join(&self.name);
        // A record that stays only repeats the call at the next start.
        let _ = tasks::blocking(move || fs::remove_file(record)).await;
        result
            .map_err(|problem| problem.next("check that the application is not frozen"))
            .inspect_err(|problem| report_frozen(admin, &self.name, problem))
    }

    async fn run(&self, phase: &str) -> Result<()> {
        let mut command = Command::new(&self.path);
        command
            .arg(phase)
            .arg(&self.pending.snapshot)
            .args(&self.pending.devices);
        command.env_clear().env("PATH", process::SYSTEM_PATH);
        let why = match Box::pin(process::run(command, &[], limits::SNAPSHOT_SCRIPT)).await {
            Ok(output) if output.status.success() => return Ok(()),
            Ok(output) => match output.stderr.trim().lines().next_back() {
                Some(line) => format!("{line} ({})", output.status),
                None => output.status.to_string(),
            },
            Err(error) => error.to_string(),
        };
        Err(problem!(
            Refused,
            "script {} failed {phase} the snapshot: {why}",
            self.name
        ))
    }
}

fn report_frozen(admin: &Admin, script: &str, problem: &Problem) {
    let what = format!("Script {script} may have left an application frozen");
    admin
        .tasks()
        .record_failure("snapshot-script-failed", script, &what, problem);
}

/// Makes the `after` calls that the previous process left undone.
pub(crate) async fn finish_interrupted(admin: &Admin) {
    let read = |admin: &Admin| {
        let entries = fs::read_dir(admin.data_dir().path().join(PENDING_DIRECTORY));
        let records = entries.into_iter().flatten().flatten().filter_map(|entry| {
            let pending: Pending = serde_json::from_slice(&fs::read(entry.path()).ok()?).ok()?;
            Some((entry.file_name().into_string().ok()?, pending))
        });
        Ok(Vec::from_iter(records))
    };
    for (name, pending) in admin.look(read).await.unwrap_or_default() {
        match Script::claim(admin, &name, &pending.snapshot, &pending.devices).await {
            // `after` records its own failure.
            Ok(script) => drop(script.after(admin).await),
            Err(problem) => report_frozen(admin, &name, &problem),
        }
    }
}
