//! A copy of the service's log in the runtime directory, so that a cluster can collect the logs of all its hosts. The
//! directory is in memory, so logging never waits for a disk.
//!
//! Two files are rotated. Lines that cannot be written are dropped: a full file system must not stop the service.

use std::fs::{File, OpenOptions};
use std::io::{self, BufRead, BufReader, Seek, SeekFrom, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tracing_subscriber::fmt::MakeWriter;

use crate::limits;

/// The log of a service. Cheap to clone.
#[derive(Clone, Debug)]
pub struct LogFile(Arc<Mutex<Pages>>);

#[derive(Debug)]
struct Pages {
    directory: PathBuf,
    now: Option<File>,
    length: u64,
}

impl LogFile {
    /// Opens the log file in a directory. On failure, lines are dropped.
    pub fn open(data_dir: &Path) -> Self {
        let mut pages = Pages {
            directory: data_dir.to_owned(),
            now: None,
            length: 0,
        };
        // Where it cannot be made, there is no log to collect. The logger is not there yet.
        let _ = std::fs::create_dir_all(data_dir);
        if data_dir.is_dir()
            && let Err(error) = pages.open_page()
        {
            eprintln!(
                "cannot write the service log to {}: {error}",
                data_dir.display()
            );
        }
        Self(Arc::new(Mutex::new(pages)))
    }
}

fn page(directory: &Path, name: &str) -> PathBuf {
    directory.join(name)
}

const NOW: &str = "service.log";
const BEFORE: &str = "service.log.1";

impl Pages {
    fn open_page(&mut self) -> io::Result<()> {
        let mut options = OpenOptions::new();
        let mut file = options
            .create(true)
            .append(true)
            .mode(0o600)
            .open(page(&self.directory, NOW))?;
        self.length = file.seek(SeekFrom::End(0))?;
        self.now = Some(file);
        Ok(())
    }

    fn write(&mut self, line: &[u8]) -> io::Result<()> {
        if self.length >= limits::LOG_BYTES_MAX {
            std::fs::rename(page(&self.directory, NOW), page(&self.directory, BEFORE))?;
            self.open_page()?;
        }
        if let Some(file) = &mut self.now {
            file.write_all(line)?;
            self.length += line.len() as u64;
        }
        Ok(())
    }
}

/// Takes one line at a time.
#[derive(Debug)]
pub struct Line(LogFile);

impl Write for Line {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let _ = self.0.0.lock().write(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<'a> MakeWriter<'a> for LogFile {
    type Writer = Line;

    fn make_writer(&'a self) -> Line {
        Line(self.clone())
    }
}

/// Lines that were written within a time, oldest first; the last ones, where there are too many.
pub fn read(data_dir: &Path, within: Duration) -> io::Result<Vec<String>> {
    let since = jiff::Timestamp::now()
        .checked_sub(within)
        .unwrap_or(jiff::Timestamp::UNIX_EPOCH);
    let mut lines = std::collections::VecDeque::new();
    let mut wanted = false;
    let mut bytes = 0;
    for name in [BEFORE, NOW] {
        let file = match File::open(page(data_dir, name)) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => return Err(error),
        };
        for line in BufReader::new(file).split(b'\n') {
            let line = String::from_utf8_lossy(&line?).into_owned();
            // A line without a time belongs to the one before it.
            let time = line
                .split_once(' ')
                .and_then(|(time, _)| time.parse::<jiff::Timestamp>().ok());
            wanted = time.map_or(wanted, |time| time >= since);
            if wanted {
                bytes += line.len();
                lines.push_back(line);
                while bytes > limits::LOG_ANSWER_BYTES_MAX {
                    bytes -= lines.pop_front().map_or(bytes, |line| line.len());
                }
            }
        }
    }
    Ok(lines.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_written_is_read_and_old_pages_go() {
        let dir = tempfile::tempdir().unwrap();
        let journal = LogFile::open(dir.path());
        let now = jiff::Timestamp::now();
        let old = now - jiff::SignedDuration::from_secs(3600);
        let mut line = journal.make_writer();
        line.write_all(format!("{old}  INFO old\nmore of it\n").as_bytes())
            .unwrap();
        line.write_all(format!("{now}  INFO new\nand more\n").as_bytes())
            .unwrap();
        let seen = read(dir.path(), Duration::from_secs(60)).unwrap();
        assert_eq!(seen.len(), 2, "{seen:?}");
        assert!(seen[0].ends_with("new") && seen[1] == "and more");
        let long = vec![b'x'; 1 << 20];
        for _ in 0..3 * limits::LOG_BYTES_MAX / (1 << 20) {
            line.write_all(&long).unwrap();
        }
        let kept: u64 = dir
            .path()
            .read_dir()
            .unwrap()
            .map(|one| one.unwrap().metadata().unwrap().len())
            .sum();
        assert!(kept <= 2 * limits::LOG_BYTES_MAX + (2 << 20));
    }
}
