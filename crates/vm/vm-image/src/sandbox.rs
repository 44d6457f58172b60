//! Runs a program as a user of its own, without privileges or a network, on inherited file descriptors.

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use command_fds::{CommandFdExt, FdMapping};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};

use crate::limits;

/// The last 65,536 user IDs of the range from whose start VMs take theirs.
const FIRST_USER: u32 = 0x7ffd_0000;

/// The number of the first descriptor that a program inherits.
pub(crate) const FIRST_DESCRIPTOR: usize = 3;

/// The limits of a run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sandbox {
    pub(crate) user: u32,
    /// The largest file that the program may write.
    pub(crate) file_bytes: u64,
    /// The longest time without a progress report.
    pub(crate) timeout: Duration,
    /// Whether the program can use the host's network.
    pub(crate) network: bool,
}

impl Sandbox {
    /// The limits for converting a disk of this size.
    pub(crate) fn new(size: u64) -> Self {
        static RUNS: AtomicU16 = AtomicU16::new(0);
        Self {
            user: FIRST_USER + u32::from(RUNS.fetch_add(1, Ordering::Relaxed)),
            file_bytes: 0,
            network: false,
            timeout: limits::STALL_TIME_MAX + Duration::from_secs((size / 100) >> 20),
        }
    }

    /// The command for a program. The end of the thread that starts it kills the program.
    pub(crate) fn command(self, program: &[&str]) -> Command {
        let mut command = Command::new("unshare");
        command
            .arg("--ipc")
            .args((!self.network).then_some("--net"))
            .args(["prlimit", "--core=0"])
            .arg(format!("--data={}", limits::MEMORY_BYTES_MAX))
            .arg(format!("--nproc={}", limits::THREADS_MAX))
            .arg(format!("--fsize={}", self.file_bytes))
            .args([
                "setpriv",
                &format!("--reuid={}", self.user),
                &format!("--regid={FIRST_USER}"),
            ])
            .args([
                "--clear-groups",
                "--inh-caps=-all",
                "--bounding-set=-all",
                "--no-new-privs",
                "--pdeathsig=KILL",
                "--",
            ])
            .args(program)
            .env_clear()
            .env("PATH", process::SYSTEM_PATH)
            .current_dir("/")
            .process_group(0);
        command
    }

    /// Runs a program that inherits `descriptors`. Dropping the future kills it. `progress` gets the percentages that
    /// `qemu-img -p` prints.
    pub(crate) async fn run(
        self,
        program: &[&str],
        descriptors: Vec<OwnedFd>,
        progress: &(dyn Fn(u64) + Sync),
    ) -> io::Result<()> {
        let (writer, output) = tokio::net::unix::pipe::pipe()?;
        let writer = writer.into_blocking_fd()?;
        let numbers = (0..i32::MAX).skip(FIRST_DESCRIPTOR);
        let mappings = descriptors
            .into_iter()
            .zip(numbers)
            .map(|(parent_fd, child_fd)| FdMapping {
                parent_fd,
                child_fd,
            });
        let mut command = self.command(program);
        command
            .stdin(Stdio::null())
            .stdout(writer.try_clone()?)
            .stderr(writer);
        command
            .fd_mappings(mappings.collect())
            .map_err(io::Error::other)?;
        let child = tokio::process::Command::from(command).spawn()?;
        let exit = process::wait(child);
        let stalled = |_| io::Error::other(format!("no progress for {} s", self.timeout.as_secs()));
        let mut reports = BufReader::new(output.take(limits::OUTPUT_BYTES_MAX)).split(b'\r');
        let mut first_error = None;
        while let Some(report) = tokio::time::timeout(self.timeout, reports.next_segment())
            .await
            .map_err(stalled)??
        {
            for line in String::from_utf8_lossy(&report).lines().map(str::trim) {
                match line
                    .strip_prefix('(')
                    .and_then(|rest| rest.split('.').next()?.parse::<u64>().ok())
                {
                    Some(percent) => progress(percent.min(100)),
                    None if line.is_empty()
                        || line.contains("warning:")
                        || first_error.is_some() => {}
                    None => first_error = Some(line.to_owned()),
                }
            }
        }
        drop(reports);
        match tokio::time::timeout(self.timeout, exit)
            .await
            .map_err(stalled)??
        {
            status if status.success() => Ok(()),
            status => Err(io::Error::other(
                first_error.unwrap_or_else(|| status.to_string()),
            )),
        }
    }
}
