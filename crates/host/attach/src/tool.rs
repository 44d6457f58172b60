//! Runs tools of the system: their own words for what they did, and a bound on how long they take.
//!
//! Nothing secret is ever an argument. A tool that does not end within its bound is killed; one
//! that waits for a disk that does not answer cannot be, and is left behind then.

use std::ffi::OsStr;
use std::io;
use std::process::Command;
use std::time::Duration;

use ::process::{Error, Limits, Output, SYSTEM_PATH};

use crate::limits;

/// How a tool failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ToolError {
    /// It is not installed, or may not be run.
    #[error("cannot run {tool}: {source}; install the package {package}")]
    Missing {
        /// Which.
        tool: &'static str,
        /// The package that it usually comes with.
        package: &'static str,
        /// Why not.
        source: io::Error,
    },
    /// It said no.
    #[error("{tool} failed: {said}")]
    Failed {
        /// Which.
        tool: &'static str,
        /// Its own words.
        said: String,
    },
    /// It did not end.
    #[error("{tool} timed out after {} s", bound.as_secs())]
    Late {
        /// Which.
        tool: &'static str,
        /// The bound.
        bound: Duration,
    },
    /// Its pipes broke.
    #[error("cannot communicate with {tool}: {source}")]
    Pipe {
        /// Which.
        tool: &'static str,
        /// How.
        source: io::Error,
    },
}

/// A call of a tool.
#[derive(Debug)]
pub(crate) struct Tool {
    name: &'static str,
    package: &'static str,
    command: Command,
    input: Vec<u8>,
}

impl Tool {
    pub(crate) fn new(name: &'static str, package: &'static str) -> Self {
        let mut command = Command::new(name);
        // The PATH of a service may lack the sbin directories.
        command.env("PATH", SYSTEM_PATH);
        Self {
            name,
            package,
            command,
            input: Vec::new(),
        }
    }

    /// Where it, and what it runs, is looked for.
    pub(crate) fn path(mut self, path: &OsStr) -> Self {
        self.command.env("PATH", path);
        self
    }

    pub(crate) fn arg(mut self, arg: impl AsRef<OsStr>) -> Self {
        self.command.arg(arg);
        self
    }

    pub(crate) fn args<I: IntoIterator<Item: AsRef<OsStr>>>(mut self, args: I) -> Self {
        self.command.args(args);
        self
    }

    pub(crate) fn input(mut self, text: &str) -> Self {
        self.input = text.as_bytes().to_vec();
        self
    }

    /// Runs it to its end; a status other than success is an error with its words.
    pub(crate) fn run(self, bound: Duration) -> Result<Output, ToolError> {
        let tool = self.name;
        let said = self.status(bound)?;
        if said.status.success() {
            return Ok(said);
        }
        let words = if said.stderr.trim().is_empty() {
            said.stdout.trim()
        } else {
            said.stderr.trim()
        };
        let words = match words {
            "" => said.status.to_string(),
            words => words.lines().collect::<Vec<_>>().join("; "),
        };
        Err(ToolError::Failed { tool, said: words })
    }

    /// Runs it to its end, whatever its status.
    pub(crate) fn status(self, bound: Duration) -> Result<Output, ToolError> {
        let (tool, package) = (self.name, self.package);
        let limits = Limits {
            time: bound,
            output_bytes: limits::TOOL_OUTPUT_BYTES_MAX,
            kill_time: limits::CONTROL_TIME_MAX,
        };
        ::process::run_blocking(self.command, &self.input, limits).map_err(|error| match error {
            Error::Spawn(source) => ToolError::Missing {
                tool,
                package,
                source,
            },
            Error::Wait(source) => ToolError::Pipe { tool, source },
            Error::Timeout => ToolError::Late { tool, bound },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOUND: Duration = Duration::from_secs(60);

    #[test]
    fn words_and_status() {
        let said = Tool::new("sh", "dash")
            .args(["-c", "read x; echo got $x; echo no >&2; exit 3"])
            .input("seven\n")
            .status(BOUND)
            .unwrap();
        assert_eq!(
            (said.stdout.as_str(), said.stderr.as_str()),
            ("got seven\n", "no\n")
        );
        assert_eq!(said.status.code(), Some(3));
        let failed = Tool::new("sh", "dash").args(["-c", "echo a >&2; echo b >&2; exit 1"]);
        assert_eq!(
            failed.run(BOUND).unwrap_err().to_string(),
            "sh failed: a; b"
        );
        let missing = Tool::new("no-such-tool", "its-package")
            .run(BOUND)
            .unwrap_err();
        assert!(
            missing
                .to_string()
                .contains("install the package its-package"),
            "{missing}"
        );
    }

    #[test]
    fn one_that_does_not_end_is_killed() {
        let late = Tool::new("sleep", "coreutils").arg("1000");
        let late = late.run(Duration::from_millis(10)).unwrap_err();
        assert!(matches!(late, ToolError::Late { .. }), "{late}");
    }

    #[test]
    fn a_flood_is_cut() {
        let said = Tool::new("head", "coreutils").args(["-c", "3000000", "/dev/zero"]);
        let said = said.run(BOUND).unwrap();
        assert_eq!(said.stdout.len() as u64, limits::TOOL_OUTPUT_BYTES_MAX);
    }
}
