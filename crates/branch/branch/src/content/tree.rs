//! A directory that is published. No path leaves it, and no link: the kernel sees to that while it resolves them.
//!
//! Everything here waits for the disk, on threads of which each directory has a number of its own: one whose disk does
//! not answer keeps no other waiting.

use std::ffi::{OsStr, OsString};
use std::fs::{File, Metadata};
use std::io;
use std::num::NonZero;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use icu_normalizer::ComposingNormalizerBorrowed;
use parking_lot::RwLock;
use rustix::fs::{Dir, FileType, Mode, OFlags, ResolveFlags, open, openat2};
use rustix::io::Errno;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::listing::Listings;
use crate::limits;

/// Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Tree {
    root: Arc<Path>,
    places: Arc<Semaphore>,
    hashed: Arc<Semaphore>,
    listings: Arc<Listings>,
    /// Directories that other contents have for some people only.
    guarded: Arc<RwLock<Vec<PathBuf>>>,
}

/// What lies at a path.
#[derive(Debug)]
pub(crate) enum Found {
    File(Arc<File>),
    Directory,
}

/// Something in a directory.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Entry {
    pub(crate) name: OsString,
    pub(crate) is_directory: bool,
    /// It leads to something that has another path, too.
    pub(crate) is_link: bool,
    pub(crate) is_executable: bool,
    pub(crate) size: u64,
    /// Seconds since 1970.
    pub(crate) modified: i64,
}

impl Tree {
    pub(crate) fn new(root: &Path) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
        Self {
            root: root.into(),
            places: Arc::new(Semaphore::new(limits::DISK_PLACES)),
            // As many read while others compute.
            hashed: Arc::new(Semaphore::new(cores * 2)),
            listings: Arc::default(),
            guarded: Arc::default(),
        }
    }

    /// Leaves to other contents what lies in these directories, as they are called without links.
    pub(crate) fn leave(&self, guarded: Vec<PathBuf>) {
        *self.guarded.write() = guarded;
    }

    /// The directory, as it is called without links.
    pub(crate) async fn place(&self) -> io::Result<PathBuf> {
        self.run(|root| root.canonicalize()).await
    }

    /// Places for who reads this directory's files to hash them.
    pub(crate) fn hashed(&self) -> Arc<Semaphore> {
        Arc::clone(&self.hashed)
    }

    /// What its directories are listed as.
    pub(super) fn listings(&self) -> &Listings {
        &self.listings
    }

    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// Does something that waits for this directory's disk, which may take only so long. What hangs keeps its place.
    ///
    /// # Errors
    /// Those of the work, and [`io::ErrorKind::TimedOut`].
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let (root, places) = (Arc::clone(&self.root), Arc::clone(&self.places));
        let done = timeout(limits::DISK_TIME_MAX, async {
            let place = places.acquire_owned().await.map_err(io::Error::other)?;
            let work = tokio::task::spawn_blocking(move || {
                let _place = place;
                work(&root)
            });
            work.await.map_err(io::Error::other)?
        });
        let late = |_| io::Error::new(io::ErrorKind::TimedOut, "disk I/O timed out");
        done.await.map_err(late)?
    }

    /// Opens what lies at a path below the directory.
    pub(crate) async fn open(&self, path: PathBuf) -> io::Result<Found> {
        let guarded = self.guarded.read().clone();
        self.run(move |root| {
            let root = opened(root)?;
            let how = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY;
            let found = beneath(&root, &path, how)?;
            if is_left(&root, &found, &guarded)? {
                return Err(Errno::ACCESS.into());
            }
            let file = File::from(found);
            let found = file.metadata()?;
            match found.file_type() {
                kind if kind.is_dir() => Ok(Found::Directory),
                kind if !kind.is_file() => Err(io::ErrorKind::NotFound.into()),
                _ if is_private(&found) => Err(Errno::ACCESS.into()),
                _ => Ok(Found::File(Arc::new(file))),
            }
        })
        .await
    }

    /// Returns the path as it is spelled on disk, ignoring letter case and Unicode normal form. An exact match has priority.
    pub(crate) async fn spelling(&self, path: PathBuf) -> io::Result<PathBuf> {
        self.run(move |root| {
            let root = opened(root)?;
            let mut found = PathBuf::new();
            for name in &path {
                match beneath(&root, &found.join(name), OFlags::PATH) {
                    Err(Errno::NOENT) => found.push(similar(&root, &found, name)?),
                    _ => found.push(name),
                }
            }
            Ok(found)
        })
        .await
    }

    /// What is in a directory, by name, but for what begins with a dot: that is there for who knows of it. What cannot be
    /// had here is not there at all: links that lead out, and what is neither file nor directory.
    pub(crate) async fn list(&self, path: PathBuf) -> io::Result<Vec<Entry>> {
        let guarded = self.guarded.read().clone();
        self.run(move |root| list(root, &path, &guarded)).await
    }
}

/// Finds the entry that differs from `name` only in letter case or normal form: of several, the first in byte order.
fn similar(root: &OwnedFd, directory: &Path, name: &OsStr) -> io::Result<String> {
    let folded = |name: &str| {
        let lower = name.to_lowercase();
        let composed = ComposingNormalizerBorrowed::new_nfc().normalize(&lower);
        composed.into_owned()
    };
    let wanted = folded(name.to_str().ok_or(Errno::NOENT)?);
    let directory = beneath(root, directory, OFlags::RDONLY | OFlags::DIRECTORY)?;
    let mut matches = Vec::new();
    for entry in Dir::read_from(&directory)?.take(limits::LISTED_MAX) {
        if let Ok(name) = entry?.file_name().to_str()
            && folded(name) == wanted
        {
            matches.push(name.to_owned());
        }
    }
    Ok(matches.into_iter().min().ok_or(Errno::NOENT)?)
}

fn list(root: &Path, path: &Path, guarded: &[PathBuf]) -> io::Result<Vec<Entry>> {
    let root = opened(root)?;
    let directory = beneath(&root, path, OFlags::RDONLY | OFlags::DIRECTORY)?;
    let mut entries = Vec::new();
    for entry in Dir::read_from(&directory)? {
        let entry = entry?;
        let name = entry.file_name().to_bytes().to_vec();
        if name.starts_with(b".") {
            continue;
        }
        if entries.len() >= limits::LISTED_MAX {
            let much = format!("the directory has more than {} entries", limits::LISTED_MAX);
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, much));
        }
        let name = OsString::from_vec(name);
        let found = match beneath(&root, &path.join(&name), OFlags::PATH) {
            Ok(found) => found,
            Err(Errno::NOENT | Errno::XDEV | Errno::LOOP | Errno::ACCESS) => continue,
            Err(error) => return Err(error.into()),
        };
        if is_left(&root, &found, guarded)? {
            continue;
        }
        let found = File::from(found).metadata()?;
        if found.is_dir() || found.is_file() && !is_private(&found) {
            entries.push(Entry {
                name,
                is_directory: found.is_dir(),
                is_link: entry.file_type() == FileType::Symlink,
                is_executable: found.is_file() && found.mode() & 0o111 != 0,
                size: found.len(),
                modified: found.mtime(),
            });
        }
    }
    entries.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(entries)
}

/// What its owner alone may read is not for the web. So are this service's own secrets, by whatever name somebody has
/// put them here.
fn is_private(file: &Metadata) -> bool {
    file.mode() & 0o044 == 0
}

/// Whether something lies in a directory that another content has for some people only: links lead there, and so may
/// the path itself. What was published from there on purpose stays published.
fn is_left(root: &OwnedFd, found: &OwnedFd, guarded: &[PathBuf]) -> io::Result<bool> {
    if guarded.is_empty() {
        return Ok(false);
    }
    let [root, found] = [root, found].map(|fd| {
        let link = format!("/proc/self/fd/{}", fd.as_raw_fd());
        std::fs::read_link(link)
    });
    let (root, found) = (root?, found?);
    let mut guarded = guarded.iter();
    Ok(guarded.any(|other| found.starts_with(other) && !root.starts_with(other)))
}

fn opened(root: &Path) -> io::Result<OwnedFd> {
    let how = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    Ok(open(root, how, Mode::empty())?)
}

/// Opens something below a directory, wherever links on the way lead, unless that is outside.
fn beneath(root: &OwnedFd, path: &Path, how: OFlags) -> rustix::io::Result<OwnedFd> {
    match strictly_beneath(root, path, how) {
        // The kernel refuses every absolute link, also one whose target is inside.
        Err(Errno::XDEV) => {
            strictly_beneath(root, &without_links(root, path).ok_or(Errno::XDEV)?, how)
        }
        opened => opened,
    }
}

/// Resolves the links in a path below `root`; `None` if they lead outside or nowhere.
fn without_links(root: &OwnedFd, path: &Path) -> Option<PathBuf> {
    let root = std::fs::read_link(format!("/proc/self/fd/{}", root.as_raw_fd())).ok()?;
    let target = root.join(path).canonicalize().ok()?;
    Some(target.strip_prefix(root).ok()?.to_owned())
}

fn strictly_beneath(root: &OwnedFd, path: &Path, how: OFlags) -> rustix::io::Result<OwnedFd> {
    let path = match path.as_os_str().is_empty() {
        true => Path::new("."),
        false => path,
    };
    let within = ResolveFlags::BENEATH | ResolveFlags::NO_MAGICLINKS;
    for _ in 0..limits::LOOKS {
        match openat2(root, path, how | OFlags::CLOEXEC, Mode::empty(), within) {
            // Something was renamed meanwhile, and the kernel cannot tell where the path leads.
            Err(Errno::AGAIN) => {}
            opened => return opened,
        }
    }
    Err(Errno::AGAIN)
}
