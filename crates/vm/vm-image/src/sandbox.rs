//! Runs a program as a user of its own, without privileges or a network, on two inherited file descriptors.

use std::io;
use std::os::fd::OwnedFd;
use std::process::Stdio;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::process::Command;

use crate::limits;

/// The last 65,536 user IDs of the range from whose start VMs take theirs.
const FIRST_USER: u32 = 0x7ffd_0000;

/// Moves standard input and output to descriptors 3 and 4, which Rust cannot do without `unsafe`.
const REDIRECT: &str = r#"exec "$@" 3<&0 4>&1 </dev/null >&2"#;

/// The limits of a run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sandbox {
    pub(crate) user: u32,
    /// The largest file that the program may write.
    pub(crate) file_bytes: u64,
    /// The longest time without a progress report.
    pub(crate) timeout: Duration,
}

impl Sandbox {
    /// The limits for converting a disk of this size.
    pub(crate) fn new(size: u64) -> Self {
        static RUNS: AtomicU16 = AtomicU16::new(0);
        Self {
            user: FIRST_USER + u32::from(RUNS.fetch_add(1, Ordering::Relaxed)),
            file_bytes: 0,
            timeout: limits::STALL_TIME_MAX + Duration::from_secs((size / 100) >> 20),
        }
    }

    /// Runs a program with `source` as descriptor 3 and `target` as 4. Dropping the future kills it, and so does the
    /// end of this process. `progress` gets the percentages that `qemu-img -p` prints.
    pub(crate) async fn run(
        self,
        program: &[&str],
        source: OwnedFd,
        target: Stdio,
        progress: &(dyn Fn(u64) + Sync),
    ) -> io::Result<()> {
        let mut child = Command::new("/bin/sh")
            .args([
                "-c", REDIRECT, "sh", "unshare", "--net", "--ipc", "prlimit", "--core=0",
            ])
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
            .stdin(source)
            .stdout(target)
            .stderr(Stdio::piped())
            .process_group(0)
            .spawn()?;
        let output = child.stderr.take().ok_or(io::ErrorKind::BrokenPipe)?;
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
