//! Runs other programs to their end: with a bound on their time and on what is read of them.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use secrecy::{ExposeSecret, SecretString};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};
use tokio::time::timeout;

use crate::{Trouble, limits, log};

/// Where tools lie, and what they themselves run; nowhere else is looked.
pub(crate) const PATH: &str = "/usr/sbin:/usr/bin:/sbin:/bin";

/// A program that is run for its answer.
#[derive(Debug)]
pub(crate) struct Tool {
    name: String,
    command: Command,
    input: Option<SecretString>,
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
        command
            .env_clear()
            .env("PATH", PATH)
            // Words as programs read them.
            .env("LC_ALL", "C");
        let name = program.file_name().unwrap_or_default();
        Self {
            name: name.to_string_lossy().into_owned(),
            command,
            input: None,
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

    /// What it reads. It has to fit into a pipe.
    pub(crate) fn input(mut self, text: SecretString) -> Self {
        self.input = Some(text);
        self
    }

    /// Runs it; an exit code other than 0 is a failure.
    pub(crate) async fn run(self, bound: Duration) -> Result<Said, Trouble> {
        self.status(bound).await?.good()
    }

    /// Runs it to its end, whatever its exit code. It is killed with all that it has started when it is
    /// late, and when nobody waits for it any more.
    pub(crate) async fn status(mut self, bound: Duration) -> Result<Said, Trouble> {
        let tool = self.name;
        let failed = |source| Trouble::Run {
            program: tool.clone(),
            source,
        };
        let input = if self.input.is_some() {
            Stdio::piped()
        } else {
            Stdio::null()
        };
        let command = self.command.stdin(input);
        let command = command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.process_group(0).spawn().map_err(failed)?;
        let (out, err) = (child.stdout.take(), child.stderr.take());
        if let Some((mut pipe, text)) = child.stdin.take().zip(self.input) {
            // One that does not read says why by itself.
            let _ = pipe.write_all(text.expose_secret().as_bytes()).await;
        }
        let all = async { tokio::join!(finish(child), read(out), read(err)) };
        let Ok((status, out, err)) = timeout(bound, all).await else {
            return Err(Trouble::Late { what: tool, bound });
        };
        let status = status.map_err(failed)?;
        Ok(Said {
            tool,
            status,
            out,
            err,
        })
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
    let mut all = PATH
        .split(':')
        .map(|directory| Path::new(directory).join(name));
    all.find(|path| path.is_file()).ok_or(Trouble::Missing {
        tool: name,
        package,
    })
}

/// Waits for a child that leads a process group. Where nobody waits for this any more, the group is killed.
pub(crate) async fn finish(mut child: Child) -> std::io::Result<ExitStatus> {
    struct Group(Option<Pid>);
    impl Drop for Group {
        fn drop(&mut self) {
            if let Some(pid) = self.0 {
                let _ = kill_process_group(pid, Signal::KILL);
            }
        }
    }
    let pid = child.id().and_then(|id| i32::try_from(id).ok());
    let mut group = Group(pid.and_then(Pid::from_raw));
    let status = child.wait().await;
    // Its number may be somebody else's from now on.
    group.0 = None;
    status
}

async fn read(from: Option<impl AsyncRead + Unpin>) -> String {
    let mut bytes = Vec::new();
    if let Some(mut from) = from {
        let _ = (&mut from)
            .take(limits::OUTPUT_BYTES_MAX)
            .read_to_end(&mut bytes)
            .await;
        // It must not wait for a reader, nor die of having none.
        let _ = tokio::io::copy(&mut from, &mut tokio::io::sink()).await;
    }
    String::from_utf8_lossy(&bytes).into_owned()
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
