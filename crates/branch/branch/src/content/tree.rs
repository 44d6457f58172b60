//! A directory that is published. No path leaves it, and no link: the kernel sees to that while it resolves them.
//!
//! Everything here waits for the disk, on threads of which each directory has a number of its own: one whose disk does
//! not answer keeps no other waiting.

use std::cell::RefCell;
use std::ffi::{OsStr, OsString};
use std::fs::{File, Metadata};
use std::io;
use std::num::NonZero;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::RwLock;
use rustix::fs::{Dir, FileType, Mode, OFlags, ResolveFlags, open, openat2};
use rustix::io::Errno;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use unicode_normalization::UnicodeNormalization;

use super::acl::{Acls, Object};
use super::listing::Listings;
use crate::limits;

/// Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Tree {
    root: Arc<Path>,
    pub(super) acls: Acls,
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
            acls: Acls::default(),
            places: Arc::new(Semaphore::new(limits::DISK_PLACES)),
            // As many read while others compute.
            hashed: Arc::new(Semaphore::new(cores * 2)),
            listings: Arc::default(),
            guarded: Arc::default(),
        }
    }

    pub(super) fn with_acls(self, acls: Acls) -> Self {
        Self { acls, ..self }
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
        let place = place_of(&fd)?;
        // A directory that is published from inside a guarded one stays published.
        let is_below = |other: &&PathBuf| other.starts_with(&place) && **other != place;
        let guarded = self
            .guarded
            .read()
            .iter()
            .filter(is_below)
            .cloned()
            .collect();
        Ok(Root {
            fd,
            place,
            guarded,
            acls: self.acls,
            checked: RefCell::default(),
        })
    }

    /// Returns the path as it is spelled on disk, ignoring letter case and Unicode normal form. An exact match has priority.
    pub(crate) async fn spelling(&self, path: PathBuf) -> io::Result<PathBuf> {
        let tree = self.clone();
        self.run(move |_| {
            let root = tree.enter()?;
            let mut found = PathBuf::new();
            for name in &path {
                match beneath(&root.fd, &found.join(name), OFlags::PATH) {
                    Err(Errno::NOENT) => found.push(similar(&root, &found, name)?),
                    _ => found.push(name),
                }
            }
            Ok(found)
        })
        .await
    }

    /// What is in a directory, sorted by name, without the entries that are not published.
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
    /// The absolute path, without links.
    pub(super) place: PathBuf,
    acls: Acls,
    /// The last directory that passed [`Self::check_directories`]. A `Root` lasts for one request.
    checked: RefCell<PathBuf>,
}

impl Root {
    /// Opens a published file or directory for reading.
    pub(crate) fn open(&self, path: &Path) -> io::Result<(File, Metadata)> {
        self.reach(path, OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY)
    }

    /// The metadata of a published file or directory.
    pub(crate) fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        Ok(self.reach(path, OFlags::PATH)?.1)
    }

    fn reach(&self, path: &Path, how: OFlags) -> io::Result<(File, Metadata)> {
        let (fd, place) = match strictly_beneath(&self.fd, path, how, ResolveFlags::NO_SYMLINKS) {
            Ok(fd) => (fd, self.place.join(path)),
            Err(_) => {
                self.check_route(path)?;
                let fd = beneath(&self.fd, path, how)?;
                let place = place_of(&fd)?;
                (fd, place)
            }
        };
        let file = File::from(fd);
        let found = self.admit(&file)?;
        self.check_acls(&file, &place, found.is_dir())?;
        Ok((file, found))
    }

    /// Checks the directories that `path` names. A restricted directory reveals neither its links nor which names exist.
    fn check_route(&self, path: &Path) -> io::Result<()> {
        let mut route = PathBuf::new();
        for name in path {
            let Ok(directory) = beneath(&self.fd, &route, OFlags::PATH | OFlags::DIRECTORY) else {
                break;
            };
            self.check_directories(&place_of(&directory)?)?;
            route.push(name);
        }
        Ok(())
    }

    /// Fails if the directory at the absolute path `place`, or a directory above it, is restricted.
    fn check_directories(&self, place: &Path) -> io::Result<()> {
        let mut checked = self.checked.borrow_mut();
        let is_due = |directory: &&Path| !self.acls.ignored && !checked.starts_with(directory);
        for directory in place.ancestors().take_while(is_due) {
            let is_inside = directory.starts_with(&self.place);
            let object = if is_inside {
                Object::Directory
            } else {
                Object::Ancestor
            };
            let is_owner_only =
                is_inside && directory != self.place && directory.metadata()?.mode() & 0o011 == 0;
            if is_owner_only || self.acls.restrict(directory, object)? {
                return Err(Errno::ACCESS.into());
            }
        }
        place.clone_into(&mut checked);
        Ok(())
    }

    fn check_acls(&self, file: &File, place: &Path, is_directory: bool) -> io::Result<()> {
        if is_directory {
            return self.check_directories(place);
        }
        // By descriptor, because another file may have taken the name.
        if !self.acls.ignored && self.acls.restrict(&link_to(file), Object::File)? {
            return Err(Errno::ACCESS.into());
        }
        self.check_directories(place.parent().unwrap_or(place))
    }

    /// Fails if an ACL has come to restrict a file that is already open.
    pub(crate) fn recheck_acls(&self, file: &File) -> io::Result<()> {
        self.check_acls(file, &place_of(file)?, false)
    }

    /// Whether the absolute path `place` belongs to another content with restricted access.
    pub(super) fn is_guarded(&self, place: &Path) -> bool {
        self.guarded.iter().any(|other| place.starts_with(other))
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

    /// Checks that a file that was opened below this directory is published, apart from its ACLs.
    pub(crate) fn admit(&self, file: &File) -> io::Result<Metadata> {
        if !self.guarded.is_empty() && self.is_guarded(&place_of(file)?) {
            return Err(Errno::ACCESS.into());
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
        // Resolving `.` needs search permission. Without it, the directory would seem empty.
        let (directory, _) = self.open(&path.join("."))?;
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

/// Whether all listings omit this name.
pub(crate) fn is_unlisted(name: &OsStr) -> bool {
    name == "." || name == ".."
}

/// Whether a name starts with a dot. SMB marks such entries as hidden, and HTTP listings omit them.
pub(crate) fn is_hidden(name: &OsStr) -> bool {
    name.as_encoded_bytes().starts_with(b".")
}

/// The form of a name in which letter case and Unicode normal form make no difference.
pub(crate) fn folded(name: &str) -> String {
    name.to_lowercase().nfc().collect()
}

/// Finds the entry that differs from `name` only in letter case or normal form: of several, the first in byte order.
fn similar(root: &Root, directory: &Path, name: &OsStr) -> io::Result<String> {
    let (directory, _) = root.open(directory)?;
    let wanted = folded(name.to_str().ok_or(Errno::NOENT)?);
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
    let open = |path: &Path| strictly_beneath(root, path, how, ResolveFlags::NO_MAGICLINKS);
    match open(path) {
        // The kernel refuses every absolute link, also one whose target is inside.
        Err(Errno::XDEV) => open(&without_links(root, path).ok_or(Errno::XDEV)?),
        opened => opened,
    }
}

/// Resolves the links in a path below `root`; `None` if they lead outside or nowhere.
fn without_links(root: &OwnedFd, path: &Path) -> Option<PathBuf> {
    let root = place_of(root).ok()?;
    let target = root.join(path).canonicalize().ok()?;
    Some(target.strip_prefix(root).ok()?.to_owned())
}

fn strictly_beneath(
    root: &OwnedFd,
    path: &Path,
    how: OFlags,
    links: ResolveFlags,
) -> rustix::io::Result<OwnedFd> {
    let path = match path.as_os_str().is_empty() {
        true => Path::new("."),
        false => path,
    };
    let within = ResolveFlags::BENEATH | links;
    for _ in 0..limits::LOOKS {
        match openat2(root, path, how | OFlags::CLOEXEC, Mode::empty(), within) {
            // Something was renamed meanwhile, and the kernel cannot tell where the path leads.
            Err(Errno::AGAIN) => {}
            opened => return opened,
        }
    }
    Err(Errno::AGAIN)
}
