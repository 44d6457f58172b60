//! Replacement on real directories, with a failure injected at each step.

use std::cell::RefCell;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;

use crate::{AtomicFile, FileSystem, Os, Step, write};

const STEPS: [Step; 6] = [
    Step::RemoveStale,
    Step::Create,
    Step::Write,
    Step::Sync,
    Step::Rename,
    Step::SyncDirectory,
];

/// The real file system. It records each step and fails one.
#[derive(Default)]
struct Faulty {
    fail: Option<Step>,
    steps: RefCell<Vec<Step>>,
}

impl Faulty {
    fn step(&self, step: Step) -> io::Result<Os> {
        self.steps.borrow_mut().push(step);
        if self.fail == Some(step) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(Os)
    }
}

impl FileSystem for Faulty {
    type File = File;

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.step(Step::RemoveStale)?.remove(path)
    }

    fn create(&self, path: &Path, mode: u32) -> io::Result<File> {
        self.step(Step::Create)?.create(path, mode)
    }

    fn write(&self, file: &mut File, content: &[u8]) -> io::Result<()> {
        self.step(Step::Write)?.write(file, content)
    }

    fn sync(&self, file: &mut File) -> io::Result<()> {
        self.step(Step::Sync)?.sync(file)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.step(Step::Rename)?.rename(from, to)
    }

    fn sync_directory(&self, path: &Path) -> io::Result<()> {
        self.step(Step::SyncDirectory)?.sync_directory(path)
    }
}

fn entries(directory: &Path) -> usize {
    fs::read_dir(directory).unwrap().count()
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o7777
}

#[test]
fn steps_run_in_order_and_no_sync_skips_both_syncs() {
    let directory = tempfile::tempdir().unwrap();
    let file = || AtomicFile::new(directory.path().join("a"));
    let files = Faulty::default();
    file().write_on(&files, b"1").unwrap();
    assert_eq!(files.steps.take(), STEPS);
    file().no_sync().write_on(&files, b"2").unwrap();
    let unsynced = [Step::RemoveStale, Step::Create, Step::Write, Step::Rename];
    assert_eq!(files.steps.take(), unsynced);
}

#[test]
fn a_failure_at_any_step_leaves_one_complete_file() {
    for step in STEPS {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a");
        write(&path, b"old").unwrap();
        let files = Faulty {
            fail: Some(step),
            ..Faulty::default()
        };
        let error = AtomicFile::new(&path).write_on(&files, b"new").unwrap_err();
        assert_eq!(error.step, step);
        let expected = if error.renamed() { "new" } else { "old" };
        assert_eq!(fs::read_to_string(&path).unwrap(), expected, "{step:?}");
        assert_eq!(entries(directory.path()), 1, "{step:?}");
        assert_eq!(io::Error::from(error).kind(), io::ErrorKind::StorageFull);
    }
}

#[test]
fn links_are_replaced_not_followed() {
    let directory = tempfile::tempdir().unwrap();
    let [path, temporary, other] =
        ["a.toml", "a.toml.new", "other"].map(|name| directory.path().join(name));
    fs::write(&other, "other").unwrap();
    symlink(&other, &path).unwrap();
    symlink(&other, &temporary).unwrap();
    write(&path, b"new").unwrap();
    assert_eq!(fs::read_to_string(&other).unwrap(), "other");
    assert_eq!(fs::read_to_string(&path).unwrap(), "new");
    assert_eq!(entries(directory.path()), 2);
}

#[test]
fn the_mode_is_exact_and_private_by_default() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("a");
    AtomicFile::new(&path).mode(0o777).write(b"1").unwrap();
    assert_eq!(mode(&path), 0o777);
    write(&path, b"2").unwrap();
    assert_eq!(mode(&path), 0o600);
}

#[test]
fn writers_with_unique_temporary_files_can_overlap() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("a");
    let begin = || AtomicFile::new(&path).unique_temporary().begin().unwrap();
    let (first, mut file) = begin();
    file.write_all(b"first").unwrap();
    let (abandoned, _) = begin();
    assert_eq!(entries(directory.path()), 2);
    drop(abandoned);
    assert!(!path.exists());
    first.commit().unwrap();
    assert_eq!(fs::read_to_string(&path).unwrap(), "first");
    assert_eq!(entries(directory.path()), 1);
}
