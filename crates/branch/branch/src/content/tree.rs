//! A directory that is published. No path leaves it, and no link: the kernel sees to that while it resolves them.
//!
//! Everything here waits for the disk, on threads of which each directory has a number of its own: one whose disk does
//! not answer keeps no other waiting.

use std::ffi::{OsStr, OsString};
use std::fs::{File, Metadata};
use std::io;
use std::num::NonZero;
use std::os::fd::{AsRawFd, OwnedFd};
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
            let work = boxed::spawn_blocking(move || {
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
        let tree = self.clone();
        self.run(move |_| {
            let (file, metadata) = tree.enter()?.open(&path)?;
            Ok(match metadata.is_dir() {
                true => Found::Directory,
                false => Found::File(Arc::new(file)),
            })
        })
        .await
    }

    /// Whether `path`, as it is written, is in a subdirectory that belongs to another content. For messages only.
    pub(crate) fn is_in_other_content(&self, path: &Path) -> bool {
        let path = self.root.join(path);
        self.guarded
            .read()
            .iter()
            .any(|other| path.starts_with(other) && !self.root.starts_with(other))
    }

    /// Opens the directory for blocking calls.
    pub(crate) fn enter(&self) -> io::Result<Root> {
        let fd = opened(&self.root)?;
        let mut guarded = Vec::new();
        if !self.guarded.read().is_empty() {
            // A directory that is published from inside a guarded one stays published.
            let own = place_of(&fd)?;
            let is_below = |other: &&PathBuf| other.starts_with(&own) && **other != own;
            guarded.extend(self.guarded.read().iter().filter(is_below).cloned());
        }
        Ok(Root { fd, guarded })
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
        let tree = self.clone();
        self.run(move |_| list(&tree.enter()?, &path)).await
    }
}

/// An open published directory. It decides what HTTP and SMB clients can reach. Every method blocks.
#[derive(Debug)]
pub(crate) struct Root {
    fd: OwnedFd,
    /// Subdirectories that belong to other contents with restricted access.
    guarded: Vec<PathBuf>,
}

impl Root {
    /// Opens a published file or directory for reading.
    pub(crate) fn open(&self, path: &Path) -> io::Result<(File, Metadata)> {
        let how = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY;
        let file = File::from(beneath(&self.fd, path, how)?);
        self.admit(&file).map(|metadata| (file, metadata))
    }

    /// The metadata of a published file or directory.
    pub(crate) fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        self.admit(&beneath(&self.fd, path, OFlags::PATH)?.into())
    }

    /// Like [`Self::metadata`], with `None` if the path is missing or not published.
    pub(crate) fn visible(&self, path: &Path) -> io::Result<Option<Metadata>> {
        self.metadata(path)
            .map(Some)
            .or_else(|error| match Errno::from_io_error(&error) {
                Some(Errno::NOENT | Errno::NOTDIR | Errno::XDEV | Errno::LOOP | Errno::ACCESS) => {
                    Ok(None)
                }
                _ => Err(error),
            })
    }

    /// Checks that a file that was opened below this directory is published.
    pub(crate) fn admit(&self, file: &File) -> io::Result<Metadata> {
        if !self.guarded.is_empty() {
            let place = place_of(file)?;
            if self.guarded.iter().any(|other| place.starts_with(other)) {
                return Err(Errno::ACCESS.into());
            }
        }
        match file.metadata()? {
            found if found.is_dir() => Ok(found),
            found if !found.is_file() => Err(Errno::NOENT.into()),
            found if is_private(&found) => Err(Errno::ACCESS.into()),
            found => Ok(found),
        }
    }

    /// Converts each listed entry of a directory with `convert`, which also gets the type of the entry itself.
    pub(crate) fn list<T>(
        &self,
        path: &Path,
        convert: impl Fn(OsString, FileType, &Metadata) -> T,
    ) -> io::Result<Vec<T>> {
        let directory = beneath(&self.fd, path, OFlags::RDONLY | OFlags::DIRECTORY)?;
        let mut entries = Vec::new();
        for entry in Dir::new(directory)? {
            let entry = entry?;
            let name = OsString::from_vec(entry.file_name().to_bytes().to_vec());
            if is_unlisted(&name) {
                continue;
            }
            if entries.len() >= limits::LISTED_MAX {
                let much = format!("the directory has more than {} entries", limits::LISTED_MAX);
                return Err(io::Error::new(io::ErrorKind::FileTooLarge, much));
            }
            if let Some(found) = self.visible(&path.join(&name))? {
                entries.push(convert(name, entry.file_type(), &found));
            }
        }
        Ok(entries)
    }
}

/// Whether listings omit this name.
pub(crate) fn is_unlisted(name: &OsStr) -> bool {
    name.as_encoded_bytes().starts_with(b".")
}

/// The form of a name in which letter case and Unicode normal form make no difference.
pub(crate) fn folded(name: &str) -> String {
    let lower = name.to_lowercase();
    let composed = ComposingNormalizerBorrowed::new_nfc().normalize(&lower);
    composed.into_owned()
}

/// Finds the entry that differs from `name` only in letter case or normal form: of several, the first in byte order.
fn similar(root: &OwnedFd, directory: &Path, name: &OsStr) -> io::Result<String> {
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

fn list(root: &Root, path: &Path) -> io::Result<Vec<Entry>> {
    let mut entries = root.list(path, |name, kind, found| Entry {
        name,
        is_directory: found.is_dir(),
        is_link: kind == FileType::Symlink,
        is_executable: found.is_file() && found.mode() & 0o111 != 0,
        size: found.len(),
        modified: found.mtime(),
    })?;
    entries.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(entries)
}

/// What its owner alone may read is not for the web. So are this service's own secrets, by whatever name somebody has
/// put them here.
pub(crate) fn is_private(file: &Metadata) -> bool {
    file.mode() & 0o044 == 0
}

/// A path that leads to an open file, whatever the file is called by now.
pub(crate) fn link_to(fd: &impl AsRawFd) -> PathBuf {
    format!("/proc/self/fd/{}", fd.as_raw_fd()).into()
}

/// The absolute path of an open file, without links.
fn place_of(fd: &impl AsRawFd) -> io::Result<PathBuf> {
    std::fs::read_link(link_to(fd))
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
    let root = place_of(root).ok()?;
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
