//! External commands: bounded in time and output, alone in a process group, without a terminal.

use std::io::Read;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, PidfdFlags, Signal, kill_process_group, pidfd_open};

use crate::collect::now;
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
        let said = said.unwrap_or_else(|| "it failed without a word".to_owned());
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
    ended.ok_or_else(|| format!("{program} did not end within {} s", bound.as_secs_f32()))
}

/// Runs a command that is ended after `bound`; `None`: it had not ended by itself.
pub(crate) fn run_until(words: &[&str], bound: Duration) -> Result<Option<Output>, String> {
    let (program, arguments) = words.split_first().ok_or("no command")?;
    let path = find(program).ok_or_else(|| format!("{program} is not installed"))?;
    let mut child = Command::new(path)
        .args(arguments)
        .env("LC_ALL", "C")
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .process_group(0)
        .spawn()
        .map_err(|error| format!("{program} cannot be started: {error}"))?;
    let deadline = now() + bound;
    let streams = (
        child.stdout.take().map(drain).transpose()?,
        child.stderr.take().map(drain).transpose()?,
    );
    let ended = wait(&mut child, bound)?;
    let Some(success) = ended else {
        end(&mut child);
        return Ok(None);
    };
    // A grandchild may hold the pipes open: what has not come by the deadline is left.
    let collect = |stream: Option<Receiver<Vec<u8>>>| -> String {
        let left = deadline.saturating_duration_since(now()) + limits::KILL_TIME;
        let bytes = stream.and_then(|stream| stream.recv_timeout(left).ok());
        String::from_utf8_lossy(&bytes.unwrap_or_default()).into_owned()
    };
    Ok(Some(Output {
        success,
        stdout: collect(streams.0),
        stderr: collect(streams.1),
    }))
}

/// Reads a pipe to its end on a thread; what is past the bound is read and thrown away.
fn drain(mut pipe: impl Read + Send + 'static) -> Result<Receiver<Vec<u8>>, String> {
    let (sender, receiver) = sync_channel(1);
    thread::Builder::new()
        .name("doctor-pipe".to_owned())
        .spawn(move || {
            let mut kept = Vec::new();
            let most = limits::COMMAND_OUTPUT_BYTES_MAX as u64;
            // What came before an error is told all the same.
            let _ = pipe.by_ref().take(most).read_to_end(&mut kept);
            let _ = std::io::copy(&mut pipe, &mut std::io::sink());
            let _ = sender.send(kept);
        })
        .map_err(|error| format!("no thread for it: {error}"))?;
    Ok(receiver)
}

/// Whether the command succeeded; `None`: it has not ended within the bound.
fn wait(child: &mut Child, bound: Duration) -> Result<Option<bool>, String> {
    let ended = |child: &mut Child| {
        let status = child.wait().map_err(|error| error.to_string())?;
        Ok(Some(status.success()))
    };
    let handle = pidfd_open(Pid::from_child(child), PidfdFlags::empty())
        .map_err(|error| format!("cannot be waited for: {error}"))?;
    let deadline = now() + bound;
    loop {
        let left = deadline.saturating_duration_since(now());
        let time = Timespec::try_from(left).map_err(|error| error.to_string())?;
        match poll(&mut [PollFd::new(&handle, PollFlags::IN)], Some(&time)) {
            Ok(0) => return Ok(None),
            Ok(_) => return ended(child),
            Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(format!("cannot be waited for: {error}")),
        }
    }
}

/// Kills the command and whatever it started.
fn end(child: &mut Child) {
    // One that has ended meanwhile needs no signal; one stuck in the kernel is left behind.
    let _ = kill_process_group(Pid::from_child(child), Signal::KILL);
    let _ = wait(child, limits::KILL_TIME);
}

#[cfg(test)]
mod tests {
    use super::*;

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
        let error = run_within(&["sh", "-c", "sleep 60 & sleep 60"], bound).unwrap_err();
        assert!(error.contains("did not end"), "{error}");
        assert!(now().duration_since(begun) < Duration::from_secs(10));
    }

    #[test]
    fn endless_output_is_bounded() {
        let bound = Duration::from_millis(500);
        let script = "yes | head -c 20000000";
        let done = run_within(&["sh", "-c", script], bound * 20).unwrap();
        assert_eq!(done.stdout.len(), limits::COMMAND_OUTPUT_BYTES_MAX);
    }
}
