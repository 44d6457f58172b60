//! Serves the engine's calls for one connection.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::rc::{Rc, Weak};
use std::sync::Arc;

use rustix::io::Errno;
use smb::{Caching, Entry, Event, FileTime, Handle, Metadata, Opened, Status, Step, Volume};
use smb_auth::Acceptor;
use tokio::time::Instant;

use super::admission::Client;
use super::catalog::Share;
use super::file::OpenFile;
use super::hashes::{Subject, Transfer};
use super::lease::FileWatch;
use super::limits;
use super::logon::{User, file_time, now};
use super::names::{is_missing, wire_name, wire_path};
use super::notify::{DirectoryWatch, Scope};
use super::quota::Permit;
use crate::content::tree::is_hidden;
use crate::content::{Shared, upload};

/// The length of a NetBIOS name.
const NAME_LENGTH: usize = 15;

pub(super) struct Host<'a> {
    shared: &'a Shared,
    client: &'a Client,
    /// Listings that the engine may still be enumerating.
    listings: Vec<(Arc<[Entry]>, Permit)>,
    watches: HashMap<Handle, Weak<Watch>>,
}

/// A connected share.
pub(super) struct Connected {
    share: Arc<Share>,
    /// The device of the share's directory.
    device: u64,
}

/// An open file or directory.
pub(super) struct Open {
    /// The revision of the share under which the open was last checked.
    share: RefCell<Arc<Share>>,
    /// When the file's ACLs were last checked; `None` forces a check.
    acls_checked: Cell<Option<Instant>>,
    device: u64,
    handle: Handle,
    path: PathBuf,
    metadata: Metadata,
    /// `None` for a directory, which is found by its path each time.
    file: Option<OpenFile>,
    transfer: Transfer,
    watch: Option<Rc<Watch>>,
    _permit: Permit,
}

type Watch = (Arc<Share>, RefCell<DirectoryWatch>);

impl<'a> Host<'a> {
    pub(super) fn new(shared: &'a Shared, client: &'a Client) -> Self {
        Self {
            shared,
            client,
            listings: Vec::new(),
            watches: HashMap::new(),
        }
    }

    /// Frees the listings whose enumeration has ended.
    pub(super) fn release_listings(&mut self) {
        self.listings
            .retain(|(entries, _)| Arc::strong_count(entries) > 1);
    }

    /// The queued changes of a watched directory.
    pub(super) fn changes(&self, handle: Handle) -> Vec<Event> {
        let Some(watch) = self.watches.get(&handle).and_then(Weak::upgrade) else {
            return Vec::new();
        };
        let (share, watch) = &*watch;
        let changes = self.on_disk(share, Path::new(""), |share| {
            Ok(watch.borrow_mut().changes(&self.scope(share)?))
        });
        changes.unwrap_or_else(|_| vec![Event::Overflow(handle)])
    }

    fn scope<'s>(&'s self, share: &'s Share) -> io::Result<Scope<'s>> {
        Ok(Scope {
            root: share.tree.enter()?,
            disk: &share.disk,
            quota: &self.shared.smb.watched_directories,
            client: self.client.address.ip(),
        })
    }

    fn warn(&self, message: &str) {
        self.shared.smb.warn(self.client.address, message);
    }

    fn exhausted(&self, resource: &str) -> Status {
        self.warn(&format!(
            "SMB request refused: the limit on {resource} is reached"
        ));
        Status::INSUFFICIENT_RESOURCES
    }

    /// Runs blocking `work` on the current revision of a share. `path` is for the log.
    fn on_disk<T>(
        &self,
        share: &Share,
        path: &Path,
        work: impl FnOnce(&Arc<Share>) -> io::Result<T>,
    ) -> Result<T, Status> {
        let share = self
            .shared
            .smb
            .catalog()
            .current(share)
            .ok_or(Status::NETWORK_NAME_DELETED)?;
        let done = share.disk.call().and_then(|_call| work(&share));
        done.map_err(|error| self.failure(&share, path, &error))
    }

    /// The status for a disk error. Logs the errors that an administrator can fix.
    fn failure(&self, share: &Share, path: &Path, error: &io::Error) -> Status {
        const OTHER_CONTENT: &str =
            "it belongs to another share or restricted content, and is readable only there";
        const PERMISSIONS: &str = "it must be readable by the service and by users other than its owner, \
            must not be restricted by an ACL, and must not lead into another share or restricted content";
        let status = match Errno::from_io_error(error) {
            // Includes links that lead out of the share or nowhere, and sockets.
            Some(Errno::NOENT | Errno::NAMETOOLONG | Errno::XDEV | Errno::LOOP | Errno::NXIO) => {
                return Status::OBJECT_NAME_NOT_FOUND;
            }
            Some(Errno::NOTDIR) => return Status::OBJECT_PATH_NOT_FOUND,
            Some(Errno::STALE) => return Status::FILE_INVALID,
            Some(Errno::ACCESS | Errno::PERM) => Status::ACCESS_DENIED,
            Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM) => Status::INSUFFICIENT_RESOURCES,
            // Another program, such as Samba, is uploading the file or holds a kernel lease on it.
            Some(Errno::AGAIN) => Status::SHARING_VIOLATION,
            _ if error.kind() == io::ErrorKind::TimedOut => Status::IO_TIMEOUT,
            _ => Status::UNEXPECTED_IO_ERROR,
        };
        let cause = match status {
            Status::ACCESS_DENIED if share.tree.is_in_other_content(path) => OTHER_CONTENT,
            Status::ACCESS_DENIED => PERMISSIONS,
            Status::SHARING_VIOLATION => "another program is writing to it",
            _ => &error.to_string(),
        };
        let (path, name) = (share.tree.root().join(path), &share.name);
        self.warn(&format!("cannot read {path:?} in share {name}: {cause}"));
        status
    }

    /// Like [`Self::on_disk`]. It first checks that an open file is still published.
    fn on_open<T>(
        &self,
        open: &Open,
        work: impl FnOnce(&Arc<Share>) -> io::Result<T>,
    ) -> Result<T, Status> {
        let checked = Arc::clone(&open.share.borrow());
        self.on_disk(&checked, &open.path, |share| {
            if let Some(file) = &open.file
                && !Arc::ptr_eq(share, &checked)
            {
                share.tree.enter()?.admit(&file.file)?;
                open.share.replace(Arc::clone(share));
                open.acls_checked.set(None);
            }
            if let Some(file) = &open.file
                && open
                    .acls_checked
                    .get()
                    .is_none_or(|at| at.elapsed() > limits::ACL_CHECK)
            {
                match share
                    .tree
                    .enter()
                    .and_then(|root| root.recheck_acls(&file.file))
                {
                    // An open file outlives the removal of its directory.
                    Err(error) if !is_missing(&error) => return Err(error),
                    _ => open.acls_checked.set(Some(Instant::now())),
                }
            }
            work(share)
        })
    }
}

impl smb::Host for Host<'_> {
    type Logon = Acceptor;
    type User = User;
    type Tree = Connected;
    type File = Open;

    fn now(&self) -> FileTime {
        file_time(now(&self.shared.clock))
    }

    fn random(&mut self, bytes: &mut [u8]) -> Result<(), Status> {
        // A cryptographic generator that the operating system seeds.
        rand::fill(bytes);
        Ok(())
    }

    fn server(&self) -> smb::Server {
        let credentials = self
            .shared
            .smb
            .catalog()
            .credentials(self.client.address.ip());
        let name = credentials.server_name.to_uppercase();
        smb::Server {
            guid: self.shared.smb.guid,
            name: name
                .chars()
                .take_while(|c| *c != '.')
                .take(NAME_LENGTH)
                .collect(),
            mechanisms: smb_auth::negotiate_hint(&credentials),
        }
    }

    fn start_logon(&mut self) -> Result<Acceptor, Status> {
        Ok(Acceptor::new(rand::random()))
    }

    fn logon(&mut self, logon: &mut Acceptor, token: &[u8]) -> Result<Step<User>, Status> {
        let (smb, address) = (&self.shared.smb, self.client.address.ip());
        let credentials = smb.catalog().credentials(address);
        smb.logons
            .step(logon, token, &credentials, address)
            .map_err(|failure| {
                self.warn(&format!("SMB logon refused: {failure}"));
                Status(failure.status())
            })
    }

    fn is_same_user(old: &User, new: &User) -> bool {
        old.identity.same_user(&new.identity)
    }

    fn shares(&mut self, user: &User) -> Vec<String> {
        let (catalog, address) = (self.shared.smb.catalog(), self.client.address.ip());
        let allowed = catalog
            .shares()
            .filter(|share| share.authorize(&user.identity, address).is_ok());
        allowed.map(|share| share.name.clone()).collect()
    }

    fn connect(&mut self, user: &User, name: &str) -> Result<(Connected, smb::Share), Status> {
        let refuse = |status, reason: &str| {
            let (name, user) = (name.escape_debug().to_string(), user.identity.name());
            self.warn(&format!(
                "share {name:.80} refused for user {user:?}: {reason}"
            ));
            status
        };
        let share = self.shared.smb.catalog().find(name).cloned();
        let share =
            share.ok_or_else(|| refuse(Status::BAD_NETWORK_NAME, "there is no such share"))?;
        let allowed = share.authorize(&user.identity, self.client.address.ip());
        allowed.map_err(|reason| refuse(Status::ACCESS_DENIED, reason))?;
        let directory = share.tree.root();
        let found = self.on_disk(&share, directory, |_| Ok(directory.metadata()))?;
        let unavailable = |error| {
            refuse(
                Status::BAD_NETWORK_NAME,
                &format!("cannot open {directory:?}: {error}"),
            )
        };
        let device = found.map_err(unavailable)?.dev();
        let properties = smb::Share {
            name: share.name.clone(),
            hashes: share.hashes,
            encrypt: share.encrypt,
        };
        Ok((Connected { share, device }, properties))
    }

    fn is_allowed(&mut self, user: &User, tree: &Connected) -> bool {
        let share = self.shared.smb.catalog().current(&tree.share);
        let share = share.ok_or("the share was removed, or its directory or encryption changed");
        let allowed =
            share.and_then(|share| share.authorize(&user.identity, self.client.address.ip()));
        if let Err(reason) = allowed {
            let (name, user) = (&tree.share.name, user.identity.name());
            self.warn(&format!("share {name} closed for user {user:?}: {reason}"));
        }
        allowed.is_ok()
    }

    fn open(
        &mut self,
        tree: &Connected,
        name: &str,
        handle: Handle,
    ) -> Result<Opened<Open>, Status> {
        let Shared { smb, clock, .. } = self.shared;
        let permit = smb.opens.take(self.client.address.ip(), 1);
        let permit = permit.ok_or_else(|| self.exhausted("open files"))?;
        self.on_disk(&tree.share, Path::new(name), |share| {
            let root = share.tree.enter()?;
            let mut path = PathBuf::from(name);
            let (file, mut found) = match root.open(&path) {
                Err(error) if is_missing(&error) => {
                    path = smb.names.resolve(&root, Path::new(""), name, clock())?;
                    root.open(&path)
                }
                opened => opened,
            }?;
            let watch = |file: &_, state| {
                FileWatch::start(share, &path, file, state, &self.client.mailbox, handle)
            };
            let file = match found.is_dir() {
                true => None,
                false => Some(OpenFile::new(file, &mut found, clock, watch)?),
            };
            let metadata = describe(&path, &found, tree.device);
            Ok(Opened {
                path: wire_path(&path),
                metadata,
                file: Open {
                    share: RefCell::new(Arc::clone(share)),
                    acls_checked: Cell::new(Some(Instant::now())),
                    device: tree.device,
                    handle,
                    path,
                    metadata,
                    file,
                    transfer: Transfer::default(),
                    watch: None,
                    _permit: permit,
                },
            })
        })
    }

    fn check_readable(&mut self, open: &Open) -> Result<(), Status> {
        let Some(file) = &open.file else {
            return Ok(());
        };
        self.on_open(open, |_| {
            upload::require_complete(&file.file, (self.shared.clock)())
        })
    }

    fn metadata(&mut self, open: &Open) -> Result<Metadata, Status> {
        self.on_open(open, |share| {
            let current = match &open.file {
                // A file that was only renamed or replaced is still the version that the client opened.
                Some(file) if file.verify().is_ok() => None,
                Some(file) => Some(file.file.metadata()?),
                None => share
                    .tree
                    .enter()?
                    .visible(&open.path)?
                    .filter(std::fs::Metadata::is_dir),
            };
            Ok(current.map_or(open.metadata, |found| {
                describe(&open.path, &found, open.device)
            }))
        })
    }

    fn read(&mut self, open: &Open, offset: u64, buffer: &mut [u8]) -> Result<usize, Status> {
        let file = open.file.as_ref().ok_or(Status::INVALID_DEVICE_REQUEST)?;
        let count = self.on_open(open, |_| {
            let count = file.read(offset, buffer)?;
            open.transfer
                .check(self.shared, file, offset, &buffer[..count])?;
            Ok(count)
        })?;
        open.transfer.count_data(&self.shared.tally, count);
        Ok(count)
    }

    fn list(&mut self, open: &Open) -> Result<Arc<[Entry]>, Status> {
        self.release_listings();
        let mut entries = self.on_open(open, |share| {
            share
                .tree
                .enter()?
                .list(&open.path, |name, _, found| Entry {
                    name: wire_name(&name),
                    metadata: describe(Path::new(&name), found, open.device),
                })
        })?;
        let bytes = entries
            .iter()
            .map(|entry| size_of::<Entry>() + entry.name.len())
            .sum();
        let permit = self
            .shared
            .smb
            .listing_bytes
            .take(self.client.address.ip(), bytes);
        let permit = permit.ok_or_else(|| self.exhausted("memory for directory listings"))?;
        entries.sort_by_cached_key(|entry| entry.name.to_uppercase());
        let entries = Arc::from(entries);
        self.listings.push((Arc::clone(&entries), permit));
        Ok(entries)
    }

    fn find(&mut self, open: &Open, name: &str) -> Result<Option<Entry>, Status> {
        let found = self.on_open(open, |share| {
            let root = share.tree.enter()?;
            let path =
                self.shared
                    .smb
                    .names
                    .resolve(&root, &open.path, name, (self.shared.clock)())?;
            Ok(root.visible(&path)?.map(|found| Entry {
                name: wire_name(path.file_name().unwrap_or_default()),
                metadata: describe(&path, &found, open.device),
            }))
        });
        match found {
            Err(
                Status::OBJECT_NAME_NOT_FOUND
                | Status::OBJECT_PATH_NOT_FOUND
                | Status::ACCESS_DENIED,
            ) => Ok(None),
            found => found,
        }
    }

    fn volume(&mut self, tree: &Connected) -> Result<Volume, Status> {
        let directory = tree.share.tree.root();
        let found = self.on_disk(&tree.share, directory, |_| {
            Ok(rustix::fs::statvfs(directory)?)
        })?;
        Ok(Volume {
            total: found.f_blocks.saturating_mul(found.f_frsize),
            free: found.f_bavail.saturating_mul(found.f_frsize),
        })
    }

    fn hashes(&mut self, open: &Open, request: &[u8], room: u32) -> Result<Vec<u8>, Status> {
        let file = open.file.as_ref().ok_or(Status::INVALID_DEVICE_REQUEST)?;
        // Hashes are the keys to the whole file in the branch's caches.
        open.acls_checked.set(None);
        let response = self.on_open(open, |share| {
            let subject = Subject {
                shared: self.shared,
                share,
                path: &open.path,
                file,
                modified: open.metadata.modified,
                transfer: &open.transfer,
            };
            subject.answer(request, room)
        })?;
        response.map_err(|status| Status(status.number()))
    }

    fn lease(&mut self, open: &mut Open) -> Caching {
        let Some(file) = &mut open.file else {
            return Caching::None;
        };
        let caching = self.on_disk(open.share.get_mut(), &open.path, |share| {
            Ok(file.watch.lease(share))
        });
        caching.unwrap_or(Caching::None)
    }

    fn watch(&mut self, open: &mut Open, recursive: bool) -> Result<(), Status> {
        let watch = self.on_open(open, |share| {
            let (scope, mailbox) = (self.scope(share)?, &self.client.mailbox);
            scope.root.metadata(&open.path)?;
            Ok(DirectoryWatch::start(
                &scope,
                &open.path,
                recursive,
                mailbox,
                open.handle,
            ))
        })?;
        let watch = watch.ok_or_else(|| self.exhausted("watched directories"))?;
        let share = Arc::clone(open.share.get_mut());
        if watch.is_partial {
            let (path, name) = (&open.path, &share.name);
            self.warn(&format!("{path:?} in share {name} is too large to watch completely; changes in its deepest directories are not reported"));
        }
        let watch = open.watch.insert(Rc::new((share, RefCell::new(watch))));
        self.watches.retain(|_, watch| watch.strong_count() > 0);
        self.watches.insert(open.handle, Rc::downgrade(watch));
        Ok(())
    }
}

/// Converts the metadata of a file in a share whose directory is on `device`.
fn describe(path: &Path, found: &std::fs::Metadata, device: u64) -> Metadata {
    let modified = FileTime::from_unix(found.mtime(), found.mtime_nsec());
    Metadata {
        // File systems that are mounted inside a share repeat its inode numbers.
        id: found.ino() ^ (found.dev() ^ device).reverse_bits(),
        is_directory: found.is_dir(),
        is_hidden: path.file_name().is_some_and(is_hidden),
        size: found.len(),
        created: found.created().map_or(modified, file_time),
        modified,
        changed: FileTime::from_unix(found.ctime(), found.ctime_nsec()),
    }
}
