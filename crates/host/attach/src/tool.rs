//! Runs tools of the system: their own words for what they did, and a bound on how long they take.
//!
//! Nothing secret is ever an argument. A tool that does not end within its bound is killed; one
//! that waits for a disk that does not answer cannot be, and is left behind then.

use std::ffi::OsStr;
use std::io::{self, Read, Write};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, PidfdFlags, pidfd_open};

use crate::limits;

/// How a tool failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ToolError {
    /// It is not installed, or may not be run.
    #[error("{tool} cannot be run: {source}; install it ({package})")]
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
    #[error("{tool} did not end within {} s", bound.as_secs())]
    Late {
        /// Which.
        tool: &'static str,
        /// The bound.
        bound: Duration,
    },
    /// Its pipes broke.
    #[error("{tool} cannot be talked to: {source}")]
    Pipe {
        /// Which.
        tool: &'static str,
        /// How.
        source: io::Error,
    },
}

/// What a tool said when it ended.
#[derive(Debug)]
pub(crate) struct Said {
    pub(crate) status: ExitStatus,
    pub(crate) out: String,
    pub(crate) err: String,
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
        // Administrators' tools lie where a service's path may not lead; words as programs read
        // them.
        command
            .env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin")
            .env("LC_ALL", "C")
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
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
    pub(crate) fn run(self, bound: Duration) -> Result<Said, ToolError> {
        let tool = self.name;
        let said = self.status(bound)?;
        if said.status.success() {
            return Ok(said);
        }
        let words = if said.err.trim().is_empty() {
            said.out.trim()
        } else {
            said.err.trim()
        };
        let words = match words {
            "" => said.status.to_string(),
            words => words.lines().collect::<Vec<_>>().join("; "),
        };
        Err(ToolError::Failed { tool, said: words })
    }

    /// Runs it to its end, whatever its status.
    pub(crate) fn status(mut self, bound: Duration) -> Result<Said, ToolError> {
        let tool = self.name;
        let pipe = |source| ToolError::Pipe { tool, source };
        self.command.stdin(if self.input.is_empty() {
            Stdio::null()
        } else {
            Stdio::piped()
        });
        let mut child = self.command.spawn().map_err(|source| ToolError::Missing {
            tool,
            package: self.package,
            source,
        })?;
        let out = child.stdout.take().map(reader);
        let err = child.stderr.take().map(reader);
        if let Some(mut stdin) = child.stdin.take() {
            // All inputs are far smaller than a pipe. One that ended early says why by itself.
            let _ = stdin.write_all(&self.input);
        }
        if !ended(&child, bound).map_err(pipe)? {
            let _ = child.kill();
            // One that waits for a disk does not even die; whoever waited would hang with it.
            if ended(&child, limits::CONTROL_TIME_MAX).map_err(pipe)? {
                let _ = child.wait();
            }
            return Err(ToolError::Late { tool, bound });
        }
        let status = child.wait().map_err(pipe)?;
        let text = |from: Option<Receiver<String>>| {
            from.and_then(|from| from.recv_timeout(limits::CONTROL_TIME_MAX).ok())
                .unwrap_or_default()
        };
        Ok(Said {
            status,
            out: text(out),
            err: text(err),
        })
    }
}

/// Reads a pipe to its end on a thread of its own; what is past the bound is not kept.
fn reader(mut from: impl Read + Send + 'static) -> Receiver<String> {
    let (tell, told) = sync_channel(1);
    std::thread::spawn(move || {
        let mut bytes = Vec::new();
        let _ = (&mut from)
            .take(limits::TOOL_OUTPUT_BYTES_MAX)
            .read_to_end(&mut bytes);
        let _ = tell.send(String::from_utf8_lossy(&bytes).into_owned());
        let _ = io::copy(&mut from, &mut io::sink());
    });
    told
}

/// Waits until a child has ended, up to a bound.
fn ended(child: &Child, bound: Duration) -> io::Result<bool> {
    let pid = i32::try_from(child.id()).ok().and_then(Pid::from_raw);
    let Some(pid) = pid else { return Ok(true) };
    let descriptor = pidfd_open(pid, PidfdFlags::empty())?;
    let mut waited = [PollFd::new(&descriptor, PollFlags::IN)];
    let bound = Timespec::try_from(bound).map_err(io::Error::other)?;
    loop {
        match poll(&mut waited, Some(&bound)) {
            Ok(ready) => return Ok(ready > 0),
            Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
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
            (said.out.as_str(), said.err.as_str()),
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
            missing.to_string().contains("install it (its-package)"),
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
        assert_eq!(said.out.len() as u64, limits::TOOL_OUTPUT_BYTES_MAX);
    }
}
