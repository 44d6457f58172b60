//! Runs a program to completion and collects its output.

use std::io;
use std::pin::pin;
use std::process::{Command, ExitStatus, Stdio};
use std::thread;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::ChildStdin;
use tokio::time::timeout;

use crate::group::Group;
use crate::limits::{DRAIN_TIME, Limits};

/// The result of a program that exited, successfully or not. Invalid UTF-8 is replaced.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Output {
    /// The exit status.
    pub status: ExitStatus,
    /// Standard output, up to [`Limits::output_bytes`].
    pub stdout: String,
    /// Standard error, up to [`Limits::output_bytes`].
    pub stderr: String,
}

/// Why a program has no exit status.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The program is missing or not executable, or the system is out of resources.
    #[error("cannot start the program: {0}")]
    Spawn(#[source] io::Error),
    /// The system cannot wait for the program.
    #[error("cannot wait for the program: {0}")]
    Wait(#[source] io::Error),
    /// The program ran longer than [`Limits::time`] and was killed.
    #[error("the program timed out")]
    Timeout,
}

/// Runs a program with `input` on its standard input. Dropping the future kills the program's process group.
///
/// # Errors
/// See [`Error`]. A non-zero exit status is not an error.
#[boxed::future]
pub async fn run(command: Command, input: &[u8], limits: Limits) -> Result<Output, Error> {
    let mut group = spawn(command, !input.is_empty()).map_err(Error::Spawn)?;
    let child = &mut group.0;
    let pipes = (child.stdin.take(), child.stdout.take(), child.stderr.take());
    let (mut stdout, mut stderr) = (Vec::new(), Vec::new());
    let exited = timeout(limits.time, child.wait());
    let transfer = async {
        tokio::join!(
            feed(pipes.0, input),
            collect(pipes.1, &mut stdout, limits.output_bytes),
            collect(pipes.2, &mut stderr, limits.output_bytes),
        );
    };
    let exited = {
        let (mut exited, mut transfer) = (pin!(exited), pin!(transfer));
        tokio::select! {
            () = &mut transfer => exited.await,
            exited = &mut exited => {
                if exited.is_ok() {
                    let _ = timeout(DRAIN_TIME, transfer).await;
                }
                exited
            }
        }
    };
    let Ok(status) = exited else {
        group.kill();
        let _ = timeout(limits.kill_time, group.0.wait()).await;
        return Err(Error::Timeout);
    };
    Ok(Output {
        status: status.map_err(Error::Wait)?,
        stdout: String::from_utf8_lossy(&stdout).into_owned(),
        stderr: String::from_utf8_lossy(&stderr).into_owned(),
    })
}

/// Like [`run()`], but blocks the calling thread.
///
/// # Errors
/// See [`Error`]. A non-zero exit status is not an error.
pub fn run_blocking(command: Command, input: &[u8], limits: Limits) -> Result<Output, Error> {
    let work = || {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_all().build().map_err(Error::Spawn)?;
        runtime.block_on(run(command, input, limits))
    };
    // The caller's thread may already drive a runtime, and runtimes cannot nest.
    thread::scope(|scope| {
        let builder = thread::Builder::new().name("process".to_owned());
        let worker = builder.spawn_scoped(scope, work).map_err(Error::Spawn)?;
        worker
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

fn spawn(command: Command, has_input: bool) -> io::Result<Group> {
    let stdin = if has_input {
        Stdio::piped()
    } else {
        Stdio::null()
    };
    tokio::process::Command::from(command)
        .env("LC_ALL", "C")
        .stdin(stdin)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .process_group(0)
        .spawn()
        .map(Group)
}

async fn feed(pipe: Option<ChildStdin>, input: &[u8]) {
    if let Some(mut pipe) = pipe {
        // A program that stops reading reports the reason in its status and output.
        let _ = pipe.write_all(input).await;
    }
}

async fn collect(pipe: Option<impl AsyncRead + Unpin>, kept: &mut Vec<u8>, limit: u64) {
    if let Some(mut pipe) = pipe {
        // `copy` keeps the bytes read so far when it fails or is cancelled.
        let _ = tokio::io::copy(&mut (&mut pipe).take(limit), kept).await;
        // Keep reading, so that the program neither blocks on a full pipe nor dies of SIGPIPE.
        let _ = tokio::io::copy(&mut pipe, &mut tokio::io::sink()).await;
    }
}
