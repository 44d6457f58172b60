//! A conversation with `guestfish`, the shell of libguestfs.
//!
//! Its output and its errors share one socket. Each command is followed by an `echo` of a random marker, which a
//! guest cannot know. The content of files comes in Base64, which an error message cannot be mistaken for.

use std::fmt::Write as _;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use api::{Problem, Result, problem};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::time::timeout;

use super::disks::Activity;
use crate::limits;

/// Names the socket of `sanctum-files@.service`. The SAN's own unit does not allow QEMU to run.
const SOCKET_VARIABLE: &str = "SANCTUM_FILE_READER";
const PROGRAM: &str = "/usr/bin/guestfish";
const ERROR: &str = "libguestfs: error: ";
const LINE_BYTES: usize = limits::FILE_PART_BYTES / 3 * 4;

/// The program ends when this is dropped, because its input ends.
pub(super) struct Guestfish {
    stream: BufReader<UnixStream>,
    marker: String,
    activity: Arc<Activity>,
    /// The response to the last command has been read, and the appliance runs.
    pub(super) is_ready: bool,
}

/// One argument. Everything but letters and digits is escaped, so text never becomes a command.
pub(super) fn quote(text: impl AsRef<[u8]>) -> String {
    let mut quoted = String::from('"');
    for byte in text.as_ref() {
        match byte.is_ascii_alphanumeric() {
            true => quoted.push(char::from(*byte)),
            false => _ = write!(quoted, "\\x{byte:02x}"),
        }
    }
    quoted + "\""
}

/// A command whose output comes as lines of Base64.
pub(super) fn encoded(command: &str) -> String {
    format!("{command} | base64 --wrap={LINE_BYTES}")
}

/// The value of a field in the output of a command that returns a structure.
pub(super) fn field<'a>(output: &'a str, name: &str) -> Option<&'a str> {
    output
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
}

fn failed(why: impl std::fmt::Display) -> Problem {
    problem!(Refused, "the file reader failed: {why}")
        .next("try again. If it fails again, run `libguestfs-test-tool` on the SAN")
}

async fn connect() -> io::Result<UnixStream> {
    if let Some(socket) = std::env::var_os(SOCKET_VARIABLE) {
        return UnixStream::connect(socket).await;
    }
    let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
    let theirs = OwnedFd::from(theirs);
    let mut command = tokio::process::Command::new(PROGRAM);
    command.env("LC_ALL", "C").current_dir("/").process_group(0);
    let mut child = command
        .stdin(theirs.try_clone()?)
        .stdout(theirs.try_clone()?)
        .stderr(theirs)
        .spawn()?;
    boxed::spawn(async move { child.wait().await });
    ours.set_nonblocking(true)?;
    UnixStream::from_std(ours)
}

impl Guestfish {
    pub(super) async fn start(activity: Arc<Activity>) -> Result<Self> {
        if !Path::new(PROGRAM).exists() {
            return Err(
                problem!(Refused, "the SAN needs libguestfs to read files").next(
                    "run `apt install --no-install-recommends guestfish libguestfs-xfs` on the SAN",
                ),
            );
        }
        let stream = BufReader::with_capacity(1 << 16, connect().await.map_err(failed)?);
        Ok(Self {
            stream,
            marker: tasks::new_uuid()?,
            activity,
            is_ready: true,
        })
    }

    /// Starts a command. Call [`Self::line`] until its end.
    pub(super) async fn send(&mut self, command: &str) -> Result<()> {
        if !std::mem::take(&mut self.is_ready) {
            return Err(failed("it has stopped"));
        }
        // With the hyphen, guestfish continues after an error.
        let text = format!("-{command}\necho {}\n", self.marker);
        self.stream.write_all(text.as_bytes()).await.map_err(failed)
    }

    /// The next line of the response, or `None` at its end.
    pub(super) async fn line(&mut self) -> Result<Option<String>> {
        let mut line = Vec::new();
        loop {
            let reads = self.activity.reads.load(Relaxed);
            let mut limited = (&mut self.stream).take(2 * LINE_BYTES as u64);
            match timeout(
                limits::FILE_READER_STALL,
                limited.read_until(b'\n', &mut line),
            )
            .await
            {
                Ok(Ok(_)) if line.pop() == Some(b'\n') => break,
                Ok(_) => return Err(failed("it ended unexpectedly")),
                Err(_) if reads == self.activity.reads.load(Relaxed) => {
                    return Err(failed("it does not respond"));
                }
                Err(_) => {}
            }
        }
        self.is_ready = line == self.marker.as_bytes();
        Ok((!self.is_ready).then(|| String::from_utf8_lossy(&line).into_owned()))
    }

    /// Reads the rest of a response that begins with `output`. Fails if it has an error.
    pub(super) async fn finish(&mut self, mut output: String) -> Result<String> {
        while let Some(line) = self
            .line()
            .await
            .map_err(|problem| problem.detail(format!("{output:.500}")))?
        {
            output.extend([&line, "\n"]);
            if output.len() > limits::FILE_OUTPUT_BYTES_MAX {
                return Err(problem!(Refused, "the listing is too large")
                    .next("download the folder, or give the path of a file in it"));
            }
        }
        let Some((_, error)) = output.split_once(ERROR) else {
            return Ok(output);
        };
        let error = format!(
            "{:.500}",
            error
                .lines()
                .next()
                .unwrap_or_default()
                .replace("/sysroot", "")
        );
        if output.contains("libguestfs-test-tool") || error.contains("call launch before") {
            self.is_ready = false;
            return Err(failed(error));
        }
        Err(problem!(Refused, "{error}"))
    }

    /// Runs a command, and returns its output.
    #[boxed::future]
    pub(super) async fn ask(&mut self, command: &str) -> Result<String> {
        self.send(command).await?;
        self.finish(String::new()).await
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn text_never_becomes_a_command() {
        assert_eq!(
            super::quote("a\"|\n!ä\\"),
            r#""a\x22\x7c\x0a\x21\xc3\xa4\x5c""#
        );
    }
}
