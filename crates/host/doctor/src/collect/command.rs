//! External commands: bounded in time and output, alone in a process group, without a terminal.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use process::{Error, Limits};

use crate::limits;

/// What a command came to.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Output {
    /// It ended with code 0.
    pub(crate) success: bool,
    /// Its standard output.
    pub(crate) stdout: String,
    /// Its standard error.
    pub(crate) stderr: String,
}

impl Output {
    /// Standard output of a command that has to succeed.
    pub(crate) fn wanted(self) -> Result<String, String> {
        if self.success {
            return Ok(self.stdout);
        }
        let said = [self.stderr, self.stdout]
            .into_iter()
            .find(|text| !text.trim().is_empty());
        let said = said.unwrap_or_else(|| "the command failed without an error message".to_owned());
        Err(said.lines().take(3).collect::<Vec<_>>().join("; "))
    }
}

/// Where a program is: in PATH, or where administrators' programs are.
pub(crate) fn find(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let usual = ["/usr/local/sbin", "/usr/sbin", "/sbin", "/usr/bin", "/bin"];
    std::env::split_paths(&path)
        .chain(usual.into_iter().map(PathBuf::from))
        .filter(|directory| directory.is_absolute())
        .map(|directory| directory.join(program))
        .find(|path| path.is_file())
}

/// Runs a command.
///
/// # Errors
/// Not installed, cannot be started, or over its time: in words.
pub(crate) fn run(words: &[&str]) -> Result<Output, String> {
    run_within(words, limits::COMMAND_TIME)
}

pub(crate) fn run_within(words: &[&str], bound: Duration) -> Result<Output, String> {
    let ended = run_until(words, bound)?;
    let program = words.first().copied().unwrap_or_default();
    ended.ok_or_else(|| format!("{program} timed out after {} s", bound.as_secs_f32()))
}

/// Runs a command that is ended after `bound`; `None`: it had not ended by itself.
pub(crate) fn run_until(words: &[&str], bound: Duration) -> Result<Option<Output>, String> {
    let (program, arguments) = words.split_first().ok_or("empty command")?;
    let path = find(program).ok_or_else(|| format!("{program} is not installed"))?;
    let mut command = Command::new(path);
    command.args(arguments);
    let limits = Limits {
        time: bound,
        output_bytes: limits::COMMAND_OUTPUT_BYTES_MAX as u64,
        kill_time: limits::KILL_TIME,
    };
    match process::run_blocking(command, &[], limits) {
        Ok(output) => Ok(Some(Output {
            success: output.status.success(),
            stdout: output.stdout,
            stderr: output.stderr,
        })),
        Err(Error::Timeout) => Ok(None),
        Err(Error::Spawn(error)) => Err(format!("cannot start {program}: {error}")),
        Err(Error::Wait(error)) => Err(format!("cannot wait for {program}: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::collect::now;

    #[test]
    fn output_and_failure_are_told() {
        let done = run(&["sh", "-c", "echo out; echo err >&2; exit 3"]).unwrap();
        assert_eq!((done.success, done.stdout.as_str()), (false, "out\n"));
        assert_eq!(done.wanted().unwrap_err(), "err");
        assert!(
            run(&["no-such-program-here"])
                .unwrap_err()
                .contains("not installed")
        );
    }

    #[test]
    fn what_does_not_end_is_killed_with_its_children() {
        let begun = now();
        let bound = Duration::from_millis(100);
        let error = run_within(&["sh", "-c", "sleep 600 & sleep 600"], bound).unwrap_err();
        assert!(error.contains("timed out"), "{error}");
        // The call returned without waiting for the script.
        assert!(now().duration_since(begun) < Duration::from_secs(600));
    }

    #[test]
    fn endless_output_is_bounded() {
        let bound = Duration::from_millis(500);
        let script = "yes | head -c 20000000";
        let done = run_within(&["sh", "-c", script], bound * 20).unwrap();
        assert_eq!(done.stdout.len(), limits::COMMAND_OUTPUT_BYTES_MAX);
    }
}
