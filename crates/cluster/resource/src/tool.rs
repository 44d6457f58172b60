//! Runs other programs to their end: with a bound on their time and on what is read of them.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::Duration;

use process::{Error, Limits, SYSTEM_PATH};
use secrecy::{ExposeSecret, SecretString};

use crate::{Trouble, limits, log};

/// A program that is run for its answer.
#[derive(Debug)]
pub(crate) struct Tool {
    name: String,
    command: Command,
    input: SecretString,
}

/// Its answer.
#[derive(Debug)]
pub(crate) struct Said {
    tool: String,
    pub(crate) status: ExitStatus,
    pub(crate) out: String,
    err: String,
}

impl Tool {
    /// A tool of the system, and the Debian package that has it.
    pub(crate) fn new(name: &'static str, package: &'static str) -> Result<Self, Trouble> {
        Ok(Self::at(&find(name, package)?))
    }

    /// A program by its whole path.
    pub(crate) fn at(program: &Path) -> Self {
        let mut command = Command::new(program);
        command.env_clear().env("PATH", SYSTEM_PATH);
        let name = program.file_name().unwrap_or_default();
        Self {
            name: name.to_string_lossy().into_owned(),
            command,
            input: SecretString::default(),
        }
    }

    pub(crate) fn arg(mut self, arg: impl AsRef<OsStr>) -> Self {
        self.command.arg(arg);
        self
    }

    pub(crate) fn args<I: IntoIterator<Item: AsRef<OsStr>>>(mut self, args: I) -> Self {
        self.command.args(args);
        self
    }

    pub(crate) fn env(mut self, name: &str, value: impl AsRef<OsStr>) -> Self {
        self.command.env(name, value);
        self
    }

    /// What it reads.
    pub(crate) fn input(mut self, text: SecretString) -> Self {
        self.input = text;
        self
    }

    /// Runs it; an exit code other than 0 is a failure.
    pub(crate) async fn run(self, bound: Duration) -> Result<Said, Trouble> {
        self.status(bound).await?.good()
    }

    /// Runs it to its end, whatever its exit code. It is killed with all that it has started when it is
    /// late, and when nobody waits for it any more.
    pub(crate) async fn status(self, bound: Duration) -> Result<Said, Trouble> {
        let limits = Limits {
            time: bound,
            output_bytes: limits::OUTPUT_BYTES_MAX,
            kill_time: Duration::ZERO,
        };
        let input = self.input.expose_secret().as_bytes();
        match process::run(self.command, input, limits).await {
            Ok(output) => Ok(Said {
                tool: self.name,
                status: output.status,
                out: output.stdout,
                err: output.stderr,
            }),
            Err(Error::Timeout) => Err(Trouble::Late {
                what: self.name,
                bound,
            }),
            Err(Error::Spawn(source) | Error::Wait(source)) => Err(Trouble::Run {
                program: self.name,
                source,
            }),
        }
    }
}

impl Said {
    /// Whether it succeeded, and else what it said.
    pub(crate) fn good(self) -> Result<Self, Trouble> {
        if self.status.success() {
            return Ok(self);
        }
        Err(Trouble::Tool {
            said: self.words(),
            tool: self.tool,
        })
    }

    /// What it said of a failure.
    pub(crate) fn words(&self) -> String {
        let said = [&self.err, &self.out].map(|text| log::words(text));
        let said = said.into_iter().find(|words| !words.is_empty());
        said.unwrap_or_else(|| self.status.to_string())
    }
}

/// Where a tool of the system lies.
pub(crate) fn find(name: &'static str, package: &'static str) -> Result<PathBuf, Trouble> {
    let mut all = SYSTEM_PATH
        .split(':')
        .map(|directory| Path::new(directory).join(name));
    all.find(|path| path.is_file()).ok_or(Trouble::Missing {
        tool: name,
        package,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sh(script: &str) -> Tool {
        Tool::at(Path::new("/bin/sh")).args(["-c", script])
    }

    #[tokio::test]
    async fn words_and_status() {
        let script = "read x; echo got $x; echo no >&2; exit 3";
        let said = sh(script).input("seven\n".to_owned().into());
        let said = said.status(limits::LOOK_TIME).await.unwrap();
        assert_eq!(
            (said.out.as_str(), said.status.code()),
            ("got seven\n", Some(3))
        );
        assert_eq!(said.good().unwrap_err().to_string(), "sh failed: no");
        let missing = Tool::new("no-such-tool", "its-package").unwrap_err();
        assert!(
            missing.to_string().contains("apt-get install its-package"),
            "{missing}"
        );
    }

    #[tokio::test]
    async fn one_that_is_late_ends_with_its_children() {
        let dir = tempfile::tempdir().unwrap();
        let pid = dir.path().join("pid");
        let script = format!("sleep 1000 & echo $! > {}; wait", pid.display());
        let run = sh(&script).run(Duration::from_secs(1));
        assert!(matches!(run.await, Err(Trouble::Late { .. })));
        let pid: i32 = std::fs::read_to_string(pid)
            .unwrap()
            .trim()
            .parse()
            .unwrap();
        let gone = || crate::family::Process::of(pid).is_none_or(|one| !one.is_alive());
        assert!(crate::until::until(limits::KILL_TIME, gone).await);
    }

    #[tokio::test]
    async fn a_flood_is_cut() {
        let said = sh("head -c 3000000 /dev/zero").run(limits::LOOK_TIME).await;
        assert_eq!(said.unwrap().out.len() as u64, limits::OUTPUT_BYTES_MAX);
    }
}
