//! Stores downloaded and unpacked data in files without names, so that nothing outlives its last use or the service.

use std::fs::{self, File, Permissions};
use std::io::{self, Read};
use std::num::NonZeroU64;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::Path;
use std::process::{Command, Stdio};

use user_text::size::show;

use crate::error::{Error, Result};
use crate::input::Input;
use crate::limits;

const BUFFER: usize = 1 << 20;

/// Creates an empty file without a name. Blocks.
///
/// # Errors
/// The directory cannot be created or written.
pub fn unnamed_file(directory: &Path) -> io::Result<File> {
    fs::create_dir_all(directory)?;
    let file = tempfile::tempfile_in(directory)?;
    // Only a process with the descriptor can reach the file, and qemu-img has to open it again.
    let _ = file.set_permissions(Permissions::from_mode(0o444));
    Ok(file)
}

/// The bytes that imports may still take on a file's file system.
///
/// # Errors
/// The file system does not report its status.
pub fn free_space(file: &File) -> io::Result<u64> {
    let status = rustix::fs::fstatvfs(file)?;
    Ok(status
        .f_bavail
        .saturating_mul(status.f_frsize)
        .saturating_sub(limits::FREE_BYTES_MIN))
}

/// Writes to an unused part of a file, and leaves holes for zeros.
///
/// # Errors
/// A write failed.
pub fn write_sparse(file: &File, data: &[u8], offset: u64) -> io::Result<()> {
    static ZEROS: [u8; 1 << 16] = [0; 1 << 16];
    let blocks = data
        .chunks(ZEROS.len())
        .zip((offset..).step_by(ZEROS.len()));
    blocks
        .filter(|(block, _)| !ZEROS.starts_with(block))
        .try_for_each(|(block, at)| file.write_all_at(block, at))
}

/// Where and how one import stores data.
#[derive(Clone, Copy)]
pub struct Spool<'a> {
    /// A directory on the file system to use.
    pub directory: &'a Path,
    /// The bytes to which archives may expand, instead of the default.
    pub limit: Option<u64>,
    /// Gets the current step and the bytes that it has stored. Returns false to cancel.
    pub progress: &'a dyn Fn(&str, u64) -> bool,
}

impl std::fmt::Debug for Spool<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Spool")
    }
}

/// Data that is being stored.
pub(crate) struct Job<'a> {
    pub(crate) spool: Spool<'a>,
    /// Such as "unpack".
    pub(crate) verb: &'static str,
    pub(crate) name: &'a str,
    pub(crate) bytes_max: u64,
    /// The advice if the source fails.
    pub(crate) next_step: &'static str,
}

impl Job<'_> {
    fn failure(&self, why: impl std::fmt::Display, next_step: &str) -> Error {
        Error::new(
            format!("cannot {} {}: {why}", self.verb, self.name),
            next_step,
        )
    }

    pub(crate) fn check_size(&self, size: u64) -> Result<()> {
        match size <= self.bytes_max {
            true => Ok(()),
            false => Err(self.failure(
                format!("it expands beyond the limit of {}", show(self.bytes_max)),
                "if you trust the file, raise the limit with `--unpack-limit SIZE`",
            )),
        }
    }

    /// Stores all data of a reader.
    pub(crate) fn store(&self, source: &mut dyn Read) -> Result<Input> {
        const FREE: &str = "free space for the uploads directory in the node's data directory, or import the unpacked files on a node";
        let storage = |error: io::Error| self.failure(error, FREE);
        let file = unnamed_file(self.spool.directory).map_err(storage)?;
        let step = format!("{}ing {}", self.verb, self.name);
        let (mut buffer, mut len) = (Vec::with_capacity(BUFFER), 0);
        while (self.spool.progress)(&step, len) {
            buffer.clear();
            let read = (&mut *source).take(BUFFER as u64).read_to_end(&mut buffer);
            let count = read.map_err(|error| self.failure(error, self.next_step))? as u64;
            if count == 0 {
                file.set_len(len)
                    .and_then(|()| file.sync_data())
                    .map_err(storage)?;
                return Ok(Input::new(self.name.to_owned(), file.into(), len));
            }
            self.check_size(len + count)?;
            if free_space(&file).map_err(storage)? < count {
                return Err(self.failure(
                    format!("this node has no space left after {}", show(len)),
                    FREE,
                ));
            }
            write_sparse(&file, &buffer, len).map_err(storage)?;
            // Starts the write-back. Gigabytes of dirty pages would delay the syncs of the cluster database.
            let _ = rustix::fs::fadvise(
                &file,
                len,
                NonZeroU64::new(count),
                rustix::fs::Advice::DontNeed,
            );
            len += count;
        }
        Err(self.failure("the task was canceled", "try again"))
    }

    /// Stores the output of a program that gets `source` as its input.
    pub(crate) fn filter(
        &self,
        mut command: Command,
        package: &str,
        source: &mut (dyn Read + Send),
    ) -> Result<Input> {
        let (stdin, mut feed) = self.pipe()?;
        command.stdin(stdin);
        std::thread::scope(|scope| {
            let feeder = scope.spawn(move || {
                io::copy(&mut io::BufReader::with_capacity(BUFFER, source), &mut feed)
            });
            let stored = self.run(command, package, |output| self.store(output))?;
            let fed = feeder
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            fed.map(|_| stored)
                .map_err(|error| self.failure(error, self.next_step))
        })
    }

    fn pipe(&self) -> Result<(io::PipeReader, io::PipeWriter)> {
        let ends = io::pipe().map_err(|error| self.failure(error, "try again"))?;
        let _ = rustix::pipe::fcntl_setpipe_size(&ends.0, BUFFER);
        Ok(ends)
    }

    /// Runs a program from this Debian package, and passes its output to `read`.
    pub(crate) fn run<T>(
        &self,
        mut command: Command,
        package: &str,
        read: impl FnOnce(&mut dyn Read) -> Result<T>,
    ) -> Result<T> {
        let failed = |error: io::Error| self.failure(error, self.next_step);
        let (mut output, stdout) = self.pipe()?;
        let mut child = command
            .stdout(stdout)
            .stderr(Stdio::piped())
            .spawn()
            .map_err(failed)?;
        // The command holds the program's ends of the pipes.
        drop(command);
        let (errors, mut message) = (child.stderr.take(), Vec::new());
        let result = std::thread::scope(|scope| {
            scope.spawn(|| {
                errors.map(|errors| {
                    errors
                        .take(limits::OUTPUT_BYTES_MAX)
                        .read_to_end(&mut message)
                })
            });
            let result = read(&mut output);
            drop(output);
            result.inspect_err(|_| drop(child.kill()))
        });
        let status = child.wait().map_err(failed)?;
        let (result, message) = (result?, String::from_utf8_lossy(&message));
        // `unzip` starts with the name of its descriptor, and adds a long explanation.
        let mut lines = message
            .lines()
            .map(str::trim)
            .filter(|line| !line.is_empty() && !line.starts_with('['));
        let reason = lines
            .next()
            .and_then(|line| line.split(".  ").next())
            .unwrap_or_default();
        match status.code() {
            Some(0) => Ok(result),

            Some(127) => Err(self.failure(
                format!("{package} is not installed"),
                &format!("run `apt install {package}` on this node"),
            )),
            _ if reason.is_empty() => {
                Err(self.failure(format!("{package} failed ({status})"), self.next_step))
            }
            _ => Err(self.failure(reason, self.next_step)),
        }
    }
}
