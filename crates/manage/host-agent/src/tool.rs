//! Runs the system's tools, and reads and replaces its files.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, io};

use api::{Result, problem};
use atomic_file::AtomicFile;

use crate::limits;

const PATH: &str = "/usr/sbin:/usr/bin:/sbin:/bin";

/// Whether a program is installed.
pub fn exists(program: &str) -> bool {
    PATH.split(':')
        .any(|directory| Path::new(directory).join(program).exists())
}

/// A command with a clean environment.
pub fn command(program: &str, arguments: &[&str]) -> Command {
    let mut command = Command::new(program);
    command
        .args(arguments)
        .env_clear()
        .env("PATH", PATH)
        .current_dir("/");
    command
}

/// Runs a program, whatever its exit status.
pub fn output(command: Command) -> Result<process::Output> {
    output_within(limits::TOOL_TIME, command)
}

fn output_within(time: Duration, command: Command) -> Result<process::Output> {
    let program = command.get_program().display().to_string();
    let limits = process::limits::Limits {
        time,
        output_bytes: limits::OUTPUT_BYTES_MAX,
        kill_time: limits::TRANSFER_TIME,
    };
    process::run_blocking(command, b"", limits)
        .map_err(|error| problem!(Refused, "{program} failed: {error}"))
}

/// The standard output of a program that must succeed.
pub fn run(program: &str, arguments: &[&str]) -> Result<String> {
    run_within(limits::TOOL_TIME, program, arguments)
}

/// [`run`] with another time limit.
pub fn run_within(time: Duration, program: &str, arguments: &[&str]) -> Result<String> {
    let output = output_within(time, command(program, arguments))?;
    match output.status.success() {
        true => Ok(output.stdout),
        false => Err(problem!(
            Refused,
            "{program} failed: {}",
            Vec::from_iter(output.stderr.lines()).join("; ")
        )),
    }
}

/// The text of a file, or `None` if it does not exist.
pub fn read(path: &Path) -> Result<Option<String>> {
    match fs::read_to_string(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        text => text
            .map(Some)
            .map_err(|error| problem!(Refused, "cannot read {}: {error}", path.display())),
    }
}

/// The entries of a directory, sorted. A missing directory has none.
pub fn list(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut paths = Vec::from_iter(entries.map(|entry| entry.path()));
    paths.sort();
    paths
}

/// Durably replaces a file, or deletes it. An existing file keeps its mode, and a link keeps pointing to it.
pub fn write(path: &Path, text: Option<&str>, new_mode: u32) -> Result<()> {
    let directory = path.parent().unwrap_or(path);
    let result = match text {
        Some(text) => fs::create_dir_all(directory).and_then(|()| {
            let mode = path.metadata().map_or(new_mode, |file| file.mode() & 0o777);
            let real = path.canonicalize().unwrap_or_else(|_| path.to_owned());
            // `source interfaces.d/*` skips hidden files.
            let temporary = real.with_file_name(".sanctum.tmp");
            let file = AtomicFile::new(real).temporary(temporary).mode(mode);
            file.write(text.as_bytes()).map_err(|error| error.source)
        }),
        None => match fs::remove_file(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| fs::File::open(directory)?.sync_all()),
        },
    };
    result.map_err(|error| problem!(Refused, "cannot write {}: {error}", path.display()))
}

/// The monotonic clock.
#[expect(clippy::disallowed_methods, reason = "the agent has no runtime")]
pub fn now() -> Instant {
    Instant::now()
}

/// Repeats `check` until it succeeds or `limit` has passed, and returns its last result.
#[expect(
    clippy::disallowed_methods,
    reason = "it polls the kernel within a bound"
)]
pub fn poll(limit: Duration, mut check: impl FnMut() -> Result<()>) -> Result<()> {
    let start = now();
    loop {
        match check() {
            Err(_) if start.elapsed() < limit => std::thread::sleep(limits::POLL),
            result => return result,
        }
    }
}
