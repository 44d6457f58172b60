//! A repository in the working directory.

use std::fs::{self, DirBuilder, File, Metadata};
use std::io::{self, BufReader, Read, Seek, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use atomic_file::AtomicFile;
use rustic_core::{BytesList, Id};
use rustix::fs::{FallocateFlags, Mode, OFlags};

use super::{
    DATA, FOLDERS, Files, INDEX, LOCKS, Name, STEP, Stream, classify, explain,
    missing_as_unreachable, optional,
};
use crate::{Result, limits};

/// Holds files until they are complete. restic ignores this folder.
const PARTIAL: &str = "./.sanctum-partial";

/// An empty file with allocated blocks. A copy of the repository does not take that space, and restic ignores the file.
const RESERVE: &str = "./.sanctum-reserve";

const BTRFS: rustix::fs::FsWord = 0x9123_683e;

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

#[derive(Default)]
pub(super) struct Directory {
    /// Bytes of the reserve that this job has released.
    released: AtomicU64,
}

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

    fn set_reserve(&self, is_held: bool) -> io::Result<()> {
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::NOFOLLOW | OFlags::NONBLOCK;
        let file = File::from(rustix::fs::open(RESERVE, flags, Mode::RUSR | Mode::WUSR)?);
        let held = file.metadata()?.blocks() * 512;
        if !is_held {
            self.released.store(held, SeqCst);
            return file.set_len(0);
        }
        let system = rustix::fs::fstatvfs(&file)?;
        let total = system.f_blocks.saturating_mul(system.f_frsize);
        let mut wanted = limits::RESERVE_BYTES;
        _ = self.list(INDEX, &mut |_, size| wanted += 2 * size);
        wanted = wanted.min(total / limits::RESERVE_DIVISOR);
        if held < wanted && self.free_bytes() < Some(2 * wanted) {
            // On a nearly full disk, the space that a prune frees is for backups.
            wanted = wanted.min(self.released.load(SeqCst));
        }
        // With small steps, a nearly full disk still gives a part of the reserve.
        let step = STEP as u64;
        for number in held / step..wanted / step {
            rustix::fs::fallocate(&file, FallocateFlags::KEEP_SIZE, number * step, step)?;
        }
        Ok(())
    }

    fn free_bytes(&self) -> Option<u64> {
        // btrfs updates its free space only at a commit.
        if rustix::fs::statfs(".").ok()?.f_type == BTRFS {
            _ = rustix::fs::syncfs(File::open(".").ok()?);
        }
        let system = rustix::fs::statvfs(".").ok()?;
        // Some FUSE file systems report no sizes.
        (system.f_blocks > 0).then(|| system.f_bavail.saturating_mul(system.f_frsize))
    }

    fn remove_partial(&self) {
        _ = fs::remove_dir_all(PARTIAL);
    }
}
