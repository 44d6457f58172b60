//! What programs write. They hold the files themselves, so that they can go on without this service.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use crate::limits;

/// Opens a log to be written by somebody else, for its owner's eyes only.
pub(crate) fn open(path: &Path) -> io::Result<File> {
    File::options()
        .append(true)
        .create(true)
        .mode(0o600)
        .open(path)
}

/// Adds a line of ours.
pub(crate) fn add(path: &Path, line: &str) {
    let written = open(path).and_then(|mut file| writeln!(file, "{line}"));
    if let Err(error) = written {
        tracing::debug!(path = %path.display(), %error, "cannot write a resource log");
    }
}

/// Begins a log anew once it is too long. Whoever has it open writes on from its new beginning, for all
/// open it for appending.
pub(crate) fn trim(path: &Path) {
    if size(path) > limits::LOG_BYTES_MAX
        && let Ok(file) = File::options().write(true).open(path)
    {
        let _ = file.set_len(0);
    }
}

/// Bytes that a log has.
pub(crate) fn size(path: &Path) -> u64 {
    path.metadata().map_or(0, |data| data.len())
}

/// The last words of a log, from a place in it on.
pub(crate) fn tail(path: &Path, from: u64) -> String {
    let read = || -> io::Result<Vec<u8>> {
        let mut file = File::open(path)?;
        let last = size(path).saturating_sub(limits::TAIL_BYTES);
        file.seek(SeekFrom::Start(from.max(last)))?;
        let mut bytes = Vec::new();
        file.take(limits::TAIL_BYTES).read_to_end(&mut bytes)?;
        Ok(bytes)
    };
    String::from_utf8_lossy(&read().unwrap_or_default()).into_owned()
}

/// Some lines as one, the last ones of them.
pub(crate) fn words(text: &str) -> String {
    const LINES: usize = 3;
    let lines: Vec<&str> = text
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .collect();
    let first = lines.len().saturating_sub(LINES);
    lines.get(first..).unwrap_or_default().join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_is_bounded_under_its_writer() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let mut writer = open(&path).unwrap();
        let long = usize::try_from(limits::LOG_BYTES_MAX).unwrap() + 1;
        writer.write_all(&vec![b'x'; long]).unwrap();
        trim(&path);
        writer.write_all(b"one\n\ntwo\nthree\nfour\n").unwrap();
        assert_eq!(size(&path), 20);
        assert_eq!(words(&tail(&path, 0)), "two; three; four");
        assert_eq!(tail(&path, 15), "four\n");
    }
}
