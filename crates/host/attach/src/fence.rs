//! The mark that an attachment was fenced, in its directory.
//!
//! A fence that only a process remembers dies with it, and a successor without one would write
//! again as soon as the other host lets go. So the process notes it, synced, as soon as it hears of
//! it, and whoever keeps it notes it once more; no process is started or runs where the mark is.
//! Only a person takes it away, who brings a disk online that is offline and used by nobody.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Name of the mark.
const FENCED: &str = "fenced";

/// Notes it and why, unless it is noted. That there is the mark counts, so half of one is one.
/// Blocks.
pub(crate) fn note(directory: &Path, why: &str) -> io::Result<()> {
    let made = File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(directory.join(FENCED));
    let mut file = match made {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Ok(()),
        Err(error) => return Err(error),
    };
    // The name first: what is in it is for people.
    File::open(directory)?.sync_all()?;
    file.write_all(why.as_bytes())?;
    file.sync_all()
}

/// Why it was fenced. One that cannot be looked for is there. Blocks.
pub(crate) fn noted(directory: &Path) -> Option<String> {
    match std::fs::read_to_string(directory.join(FENCED)) {
        Ok(why) if why.is_empty() => Some("another host has taken over the disk".to_owned()),
        Ok(why) => Some(why),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => Some(format!("cannot read the fencing record: {error}")),
    }
}

/// Takes the mark away. Blocks.
pub(crate) fn lift(directory: &Path) -> io::Result<()> {
    match std::fs::remove_file(directory.join(FENCED)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stays_until_it_is_lifted() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(noted(dir.path()), None);
        lift(dir.path()).unwrap();
        note(dir.path(), "first").unwrap();
        note(dir.path(), "second").unwrap();
        assert_eq!(noted(dir.path()).as_deref(), Some("first"));
        lift(dir.path()).unwrap();
        assert_eq!(noted(dir.path()), None);
    }

    #[test]
    fn half_of_one_is_one() {
        let dir = tempfile::tempdir().unwrap();
        File::create(dir.path().join(FENCED)).unwrap();
        assert!(noted(dir.path()).is_some());
        std::fs::write(dir.path().join(FENCED), [0xff]).unwrap();
        assert!(noted(dir.path()).is_some());
    }

    #[test]
    fn no_process_runs_where_it_is() {
        let dir = tempfile::tempdir().unwrap();
        note(dir.path(), "key 0x7 was taken").unwrap();
        let ended = crate::process::refuse_fenced(dir.path()).unwrap_err();
        assert!(ended.to_string().contains("key 0x7 was taken"));
    }
}
