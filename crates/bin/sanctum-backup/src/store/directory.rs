//! A repository in the working directory.

use std::fs::{self, DirBuilder, File, Metadata};
use std::io::{self, BufReader, Read, Seek, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use atomic_file::AtomicFile;
use rustic_core::{BytesList, Id};

use super::{
    DATA, FOLDERS, Files, LOCKS, Name, STEP, Stream, classify, explain, missing_as_unreachable,
    optional,
};
use crate::Result;

/// Holds files until they are complete. restic ignores this folder.
const PARTIAL: &str = "./.sanctum-partial";

/// Makes `path` the working directory, and returns its metadata.
pub(crate) fn enter(path: &Path, create: bool) -> Result<Metadata> {
    if create {
        create_folder(path)
            .map_err(|error| explain(path.display(), "create the directory", &classify(error)))?;
    }
    let entered = std::env::set_current_dir(path).and_then(|()| fs::metadata("."));
    entered.map_err(|error| {
        let cause = missing_as_unreachable(classify(error));
        explain(path.display(), "open the directory", &cause)
    })
}

/// Creates a folder and its parents durably.
fn create_folder(path: &Path) -> io::Result<()> {
    let Some(parent) = path.parent().filter(|_| !path.is_dir()) else {
        return Ok(());
    };
    create_folder(parent)?;
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    File::open(parent)?.sync_all()
}

/// The folder and the path of a file.
fn locate(name: Name) -> (PathBuf, PathBuf) {
    let path = Path::new(".").join(name.to_string());
    (path.with_file_name(""), path)
}

fn walk(folder: &Path, descend: bool, found: &mut dyn FnMut(&str, u64)) -> Result<()> {
    for entry in fs::read_dir(folder).map_err(classify)? {
        let entry = entry.map_err(classify)?;
        match optional(fs::metadata(entry.path()).map_err(classify))? {
            Some(file) if file.is_file() => found(&entry.file_name().to_string_lossy(), file.len()),
            Some(file) if file.is_dir() && descend => {
                _ = optional(walk(&entry.path(), false, found))?
            }
            _ => {}
        }
    }
    Ok(())
}

pub(super) struct Directory;

impl Files for Directory {
    fn create(&self) -> Result<()> {
        let mut folders = FOLDERS.into_iter().chain([LOCKS]);
        folders
            .try_for_each(|folder| create_folder(&Path::new(".").join(folder)))
            .map_err(classify)
    }

    fn list(&self, folder: &str, found: &mut dyn FnMut(&str, u64)) -> Result<()> {
        // A copy of a repository can lack its empty folders.
        optional(walk(Path::new(folder), folder == DATA, found)).map(drop)
    }

    fn read(&self, name: Name, range: Option<Range<u64>>) -> Result<Stream> {
        let range = range.unwrap_or(0..u64::MAX);
        let mut file = File::open(name.to_string()).map_err(classify)?;
        file.seek(SeekFrom::Start(range.start)).map_err(classify)?;
        Ok(Box::new(file.take(range.end - range.start)))
    }

    fn write(&self, name: Name, _content: &BytesList, stream: Stream) -> Result<()> {
        let (folder, path) = locate(name);
        create_folder(&folder).map_err(classify)?;
        create_folder(Path::new(PARTIAL)).map_err(classify)?;
        let partial = Path::new(PARTIAL).join(Id::random().to_hex());
        let (pending, mut file) = AtomicFile::new(path)
            .mode(0o600)
            .temporary(partial)
            .begin()
            .map_err(classify)?;
        io::copy(&mut BufReader::with_capacity(STEP, stream), &mut file).map_err(classify)?;
        file.sync_all().map_err(classify)?;
        pending.commit().map_err(classify)
    }

    fn remove(&self, name: Name) -> Result<()> {
        let (folder, path) = locate(name);
        fs::remove_file(path).map_err(classify)?;
        if matches!(name, Name::In(DATA | LOCKS, _)) {
            return Ok(());
        }
        // A snapshot or index must not reappear after a power failure, when its packs are gone.
        File::open(folder)
            .and_then(|folder| folder.sync_all())
            .map_err(classify)
    }

    fn remove_partial(&self) {
        _ = fs::remove_dir_all(PARTIAL);
    }
}
