//! Remote files as a read-only folder (FUSE): what is read there comes through the branch.
//!
//! # Sketch
//!
//! Listings are those that content servers give as JSON: an array of `name`, `type`, `size` and `mtime`, as nginx writes
//! them, too. They are kept for a moment ([`limits::LISTING_TIME`]). An open file is one state of a content: its
//! validator goes with each further request, and once the server has another state, reading ends with ESTALE; whoever
//! opens the file again reads the new one. So nobody reads half of each.
//!
//! The kernel keeps what was read by a file's number, for all who have it open. So each state has a number of its own
//! ([`Node`]). Whoever opens a file asks the server for its state. If that is not the one of the number, the answer is
//! ESTALE, upon which the kernel looks the name up anew, and opens what it finds then. People see the same number
//! for all states (`st_ino`): programs that look before they open, such as cp, take another one for another file.
//!
//! Reads in order go on with one request, whose part grows each time; a read elsewhere begins a small one. What the
//! kernel asks of one file is answered in its order.

mod listings;

use std::collections::HashMap;
use std::ffi::OsStr;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use fuser::{
    BackgroundSession, Config, Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags,
    Forget, Generation, INodeNo, LockOwner, MountOption, OpenFlags, ReplyAttr, ReplyData,
    ReplyDirectory, ReplyEmpty, ReplyEntry, ReplyOpen, Request, SessionACL,
};
use hyper::StatusCode;
use hyper::body::Bytes;
use parking_lot::Mutex;
use percent_encoding::utf8_percent_encode;
use tokio::runtime::Handle;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep};

use self::listings::{Entries, Entry, Kind, Listings};
use crate::limits;
use crate::origin::NAME;
use crate::origin::share::ShareUrl;
use crate::visit::{Part, Visit, VisitError, Visitor};

/// A mounted folder; it goes with this.
#[derive(Debug)]
pub struct Folder {
    session: Option<BackgroundSession>,
    here: watch::Receiver<()>,
}

impl From<Kind> for FileType {
    fn from(kind: Kind) -> Self {
        match kind {
            Kind::Directory => Self::Directory,
            Kind::File | Kind::Other => Self::RegularFile,
        }
    }
}

/// The number of a file in a listing, as libfuse has it, too: it gets one of its own once it is looked up, for only then
/// does the kernel say when it can be forgotten.
const UNKNOWN: u64 = 0xFFFF_FFFF;

/// One state of a file, as its server tells it.
#[derive(Clone, Debug, Eq, PartialEq)]
struct State {
    /// Without one, nothing of it is kept: nobody could say of what it is.
    validator: Option<String>,
    size: u64,
}

/// What the kernel knows by a number.
#[derive(Clone, Debug)]
struct Node {
    /// Its address; that of a directory ends with a stroke.
    address: String,
    kind: Kind,
    executable: bool,
    size: u64,
    changed: SystemTime,
    /// Size and time by the listing that it was last seen in.
    listed: (u64, SystemTime),
    /// The one state of it that was ever read.
    state: Option<State>,
    /// How often the kernel was told of it.
    lookups: u64,
}

impl Node {
    /// The number that people see: that of the address, whatever its state.
    fn shown(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.address.hash(&mut hasher);
        hasher.finish()
    }
}

#[derive(Default)]
struct Nodes {
    by_number: HashMap<u64, Node>,
    by_address: HashMap<String, u64>,
    next: u64,
    /// Entries of the directories that are being read, by handle.
    directories: HashMap<u64, Entries>,
    /// States that were found in place of others, by address: for the lookup that follows.
    found: HashMap<String, (Instant, State)>,
    files: HashMap<u64, mpsc::Sender<Read>>,
}

impl Nodes {
    /// The number of an entry that was looked up: the one that it has, unless its server has another state by now.
    fn number(&mut self, address: String, entry: &Entry, changed: SystemTime) -> (u64, Node) {
        let listed = (entry.size, changed);
        let found = self.found.get(&address).filter(|(at, _)| is_fresh(*at));
        let state = found.map(|(_, state)| state.clone());
        let known = self.by_address.get(&address).copied();
        let known = known.and_then(|number| Some((number, self.by_number.get_mut(&number)?)));
        if let Some((number, node)) = known {
            let same = node.listed == listed && (state.is_none() || node.state == state);
            if same || entry.kind == Kind::Directory {
                (node.listed, node.changed) = (listed, changed);
                node.executable = entry.executable;
                node.lookups += 1;
                return (number, node.clone());
            }
        }
        let number = self.next;
        self.next += 1;
        let node = Node {
            address: address.clone(),
            kind: entry.kind,
            executable: entry.executable,
            size: state.as_ref().map_or(entry.size, |state| state.size),
            changed,
            listed,
            state,
            lookups: 1,
        };
        self.by_address.insert(address, number);
        self.by_number.insert(number, node.clone());
        (number, node)
    }

    /// Whether a number stands for this state. Where it does not, the next lookup gives another.
    fn is_of(&mut self, number: u64, state: State) -> bool {
        let Some(node) = self.by_number.get_mut(&number) else {
            return false;
        };
        let same = match &node.state {
            Some(known) => *known == state,
            None => node.size == state.size,
        };
        if same {
            node.state = Some(state);
            return true;
        }
        let address = node.address.clone();
        self.found.retain(|_, (at, _)| is_fresh(*at));
        self.found.insert(address, (Instant::now(), state));
        false
    }
}

fn is_fresh(since: Instant) -> bool {
    since.elapsed() < limits::LISTING_TIME
}

/// A read that waits for its answer.
struct Read {
    offset: u64,
    bytes: usize,
    reply: ReplyData,
}

#[derive(Clone)]
struct Remote {
    visitor: Visitor,
    runtime: Handle,
    nodes: Arc<Mutex<Nodes>>,
    listings: Arc<Listings>,
    owner: (u32, u32),
    _here: Arc<watch::Sender<()>>,
}

impl Folder {
    /// Mounts what lies at an address on a directory. Within a runtime; waits for the server.
    ///
    /// # Errors
    /// The address has no listing, or the kernel does not mount.
    #[boxed::future]
    pub async fn mount(
        mut visitor: Visitor,
        address: &str,
        on: &Path,
    ) -> Result<Self, FolderError> {
        let address = visitor
            .take_credentials(address)
            .map_err(FolderError::Listing)?;
        let address = format!("{}/", address.as_str().trim_end_matches('/'));
        let root = Node {
            address: address.clone(),
            kind: Kind::Directory,
            executable: false,
            size: 0,
            changed: UNIX_EPOCH,
            listed: (0, UNIX_EPOCH),
            state: None,
            lookups: 1,
        };
        let mut nodes = Nodes {
            next: 2,
            ..Nodes::default()
        };
        nodes.by_number.insert(1, root);
        nodes.by_address.insert(address.clone(), 1);
        let (sender, here) = watch::channel(());
        let remote = Remote {
            _here: Arc::new(sender),
            visitor,
            runtime: Handle::current(),
            nodes: Arc::new(Mutex::new(nodes)),
            listings: Arc::new(Listings::new()),
            owner: (
                rustix::process::geteuid().as_raw(),
                rustix::process::getegid().as_raw(),
            ),
        };
        remote
            .listing(&address)
            .await
            .map_err(FolderError::Listing)?;
        let is_private = remote.visitor.is_signed_in() || ShareUrl::has_scheme(&address);
        let mut config = Config::default();
        config.mount_options = vec![
            MountOption::RO,
            MountOption::NoSuid,
            MountOption::NoDev,
            MountOption::DefaultPermissions,
            MountOption::FSName(address),
            MountOption::Subtype("sanctum-branch".to_owned()),
        ];
        // Only root may open a mount to all users. Content that needed a password or a ticket stays private.
        if rustix::process::geteuid().is_root() && !is_private {
            config.acl = SessionACL::All;
        }
        let on = on.to_owned();
        let mounted = boxed::spawn_blocking(move || {
            // Detects the mount of a killed process. The kernel may answer `stat` from its cache, but not `statfs`.
            if rustix::fs::statfs(&on).err() == Some(rustix::io::Errno::NOTCONN) {
                return Err(FolderError::Left);
            }
            fuser::spawn_mount(remote, on, &config).map_err(FolderError::Mount)
        });
        let session = mounted.await.map_err(io::Error::other);
        let session = Some(session.map_err(FolderError::Mount)??);
        Ok(Self { session, here })
    }

    /// Waits until somebody else has unmounted it.
    pub fn ended(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut here = self.here.clone();
        async move {
            // The sender goes with the file system.
            while here.changed().await.is_ok() {}
        }
    }

    /// Unmounts it.
    ///
    /// # Errors
    /// Somebody uses it.
    pub fn unmount(mut self) -> io::Result<()> {
        self.session
            .take()
            .map_or(Ok(()), BackgroundSession::umount_and_join)
    }
}

/// Why a folder cannot be mounted.
#[derive(Debug, thiserror::Error)]
pub enum FolderError {
    /// No listing.
    #[error("cannot get a directory listing from this URL")]
    Listing(#[source] VisitError),
    /// The program of a folder that is mounted there was killed.
    #[error("the directory has a stale mount from a process that has exited")]
    Left,
    /// The kernel, or the helper of users who are not root.
    #[error(
        "cannot mount: the mount point must be an empty directory that you own, and FUSE (package fuse3) must be \
         installed"
    )]
    Mount(#[source] io::Error),
}

impl Remote {
    async fn listing(&self, address: &str) -> Result<Entries, VisitError> {
        self.listings.get(&self.visitor, address).await
    }

    /// Finds a name in a directory.
    async fn entry(&self, directory: &str, name: String) -> Result<Entry, Errno> {
        let entries = self
            .listing(directory)
            .await
            .map_err(|error| errno(&error))?;
        match entries.binary_search_by(|entry| entry.name.cmp(&name)) {
            Ok(at) => return Ok(entries[at].clone()),
            Err(_) if !name.starts_with('.') => return Err(Errno::ENOENT),
            // Servers do not list such names, but serve them. Installation trees have `.treeinfo` and `.disk`.
            Err(_) => {}
        }
        let address = format!("{directory}{}", utf8_percent_encode(&name, NAME));
        let (kind, size) = match self.listing(&format!("{address}/")).await {
            Ok(_) => (Kind::Directory, 0),
            Err(_) => {
                let visit = self.visitor.get(&address, &Part::default(), None).await;
                (
                    Kind::File,
                    visit
                        .ok()
                        .and_then(|visit| visit.whole)
                        .ok_or(Errno::ENOENT)?,
                )
            }
        };
        Ok(Entry {
            name,
            kind,
            size,
            mtime: String::new(),
            executable: false,
        })
    }

    /// Returns the entries of an open directory. They are fixed when reading starts, so that positions stay valid while
    /// the directory changes on the server.
    async fn snapshot(&self, number: INodeNo, handle: u64, offset: u64) -> Result<Entries, Errno> {
        let taken = self.nodes.lock().directories.get(&handle).cloned();
        if let Some(entries) = taken.filter(|_| offset > 0) {
            return Ok(entries);
        }
        let directory = self.node(number).ok_or(Errno::ENOENT)?;
        let entries = self.listing(&directory.address).await;
        let entries = entries.map_err(|error| errno(&error))?;
        let mut nodes = self.nodes.lock();
        nodes.directories.insert(handle, Arc::clone(&entries));
        Ok(entries)
    }

    fn node(&self, number: INodeNo) -> Option<Node> {
        self.nodes.lock().by_number.get(&number.into()).cloned()
    }

    /// The number of an entry that the kernel is told of.
    fn number(&self, directory: &str, entry: &Entry) -> (u64, Node) {
        let end = if entry.kind == Kind::Directory {
            "/"
        } else {
            ""
        };
        let address = format!("{directory}{}{end}", utf8_percent_encode(&entry.name, NAME));
        let changed = httpdate::parse_http_date(&entry.mtime).unwrap_or(UNIX_EPOCH);
        self.nodes.lock().number(address, entry, changed)
    }

    /// Opens what the kernel knows by a number; ESTALE where its server has something else by now.
    async fn opened(&self, number: INodeNo) -> Result<(FileHandle, FopenFlags), Errno> {
        let node = self.node(number).ok_or(Errno::ENOENT)?;
        let mut open = Open {
            visitor: self.visitor.clone(),
            address: node.address,
            validator: None,
            size: None,
            begun: false,
            visit: None,
            at: 0,
            rest: Bytes::new(),
            window: limits::READ_BYTES_MIN,
        };
        open.start().await.map_err(|error| errno(&error))?;
        let state = State {
            validator: open.validator.clone(),
            size: open.size.unwrap_or(node.size),
        };
        let flags = match state.validator {
            Some(_) => FopenFlags::FOPEN_KEEP_CACHE,
            None => FopenFlags::FOPEN_DIRECT_IO,
        };
        let (reads, waiting) = mpsc::channel(limits::READS_WAITING);
        let handle = {
            let mut nodes = self.nodes.lock();
            if !nodes.is_of(number.into(), state) {
                // The listing is out of date as well.
                self.listings.forget_parent_of(&open.address);
                return Err(Errno::ESTALE);
            }
            let handle = nodes.next;
            nodes.next += 1;
            nodes.files.insert(handle, reads);
            handle
        };
        boxed::spawn_on(&self.runtime, open.serve(waiting));
        Ok((FileHandle(handle), flags))
    }

    /// With the number that the kernel has, or the one that people see.
    fn attributes(&self, number: u64, node: &Node) -> FileAttr {
        let (perm, nlink) = match node.kind {
            Kind::Directory => (0o555, 2),
            _ if node.executable => (0o555, 1),
            _ => (0o444, 1),
        };
        FileAttr {
            ino: INodeNo(number),
            size: node.size,
            blocks: node.size.div_ceil(512),
            atime: node.changed,
            mtime: node.changed,
            ctime: node.changed,
            crtime: node.changed,
            kind: node.kind.into(),
            perm,
            nlink,
            uid: self.owner.0,
            gid: self.owner.1,
            rdev: 0,
            flags: 0,
            blksize: 65_536,
        }
    }
}

fn errno(error: &VisitError) -> Errno {
    match error {
        VisitError::Refused(StatusCode::NOT_FOUND | StatusCode::GONE, _)
        | VisitError::Share(StatusCode::NOT_FOUND, _) => Errno::ENOENT,
        VisitError::Refused(StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, _)
        | VisitError::Share(StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, _)
        | VisitError::Ticket(..) => Errno::EACCES,
        VisitError::Changed => Errno::ESTALE,
        _ => Errno::EIO,
    }
}

impl Filesystem for Remote {
    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let (remote, name) = (self.clone(), name.to_string_lossy().into_owned());
        boxed::spawn_on(&self.runtime, async move {
            let Some(parent) = remote.node(parent) else {
                return reply.error(Errno::ENOENT);
            };
            let entry = match remote.entry(&parent.address, name).await {
                Ok(entry) => entry,
                Err(error) => return reply.error(error),
            };
            let (number, node) = remote.number(&parent.address, &entry);
            let attributes = remote.attributes(number, &node);
            // People are told by `getattr`, which is asked next.
            let (told, named) = (Duration::ZERO, limits::LISTING_TIME);
            reply.entry_with_ttls(&told, &named, &attributes, Generation(0));
        });
    }

    fn batch_forget(&self, _: &Request, forgotten: &[Forget]) {
        let mut nodes = self.nodes.lock();
        for one in forgotten {
            let number = one.ino().into();
            if let Some(node) = nodes.by_number.get_mut(&number) {
                node.lookups = node.lookups.saturating_sub(one.nlookup());
                if node.lookups == 0 && number != 1 {
                    let address = node.address.clone();
                    nodes.by_number.remove(&number);
                    if nodes.by_address.get(&address) == Some(&number) {
                        nodes.by_address.remove(&address);
                    }
                }
            }
        }
    }

    fn getattr(&self, _: &Request, number: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        match self.node(number) {
            None => reply.error(Errno::ENOENT),
            Some(node) => {
                let attributes = self.attributes(node.shown(), &node);
                reply.attr(&limits::LISTING_TIME, &attributes);
            }
        }
    }

    fn opendir(&self, _: &Request, _: INodeNo, _: OpenFlags, reply: ReplyOpen) {
        let mut nodes = self.nodes.lock();
        nodes.next += 1;
        reply.opened(FileHandle(nodes.next - 1), FopenFlags::empty());
    }

    fn releasedir(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        _: OpenFlags,
        reply: ReplyEmpty,
    ) {
        self.nodes.lock().directories.remove(&handle.into());
        reply.ok();
    }

    fn readdir(
        &self,
        _: &Request,
        number: INodeNo,
        handle: FileHandle,
        offset: u64,
        mut reply: ReplyDirectory,
    ) {
        let remote = self.clone();
        boxed::spawn_on(&self.runtime, async move {
            let entries = match remote.snapshot(number, handle.into(), offset).await {
                Ok(entries) => entries,
                Err(error) => return reply.error(error),
            };
            let dots = [".", ".."].map(|name| (number.into(), FileType::Directory, name));
            let named = entries.iter();
            let named =
                named.map(|entry| (UNKNOWN, FileType::from(entry.kind), entry.name.as_str()));
            let skipped = usize::try_from(offset).unwrap_or(usize::MAX);
            for (place, (number, kind, name)) in
                (1_u64..).zip(dots.into_iter().chain(named)).skip(skipped)
            {
                if reply.add(INodeNo(number), place, kind, name) {
                    break;
                }
            }
            reply.ok();
        });
    }

    fn open(&self, _: &Request, number: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        let remote = self.clone();
        boxed::spawn_on(&self.runtime, async move {
            match remote.opened(number).await {
                Ok((handle, flags)) => reply.opened(handle, flags),
                Err(error) => reply.error(error),
            }
        });
    }

    fn read(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let reads = self.nodes.lock().files.get(&handle.into()).cloned();
        let Some(reads) = reads else {
            return reply.error(Errno::EBADF);
        };
        let read = Read {
            offset,
            bytes: size as usize,
            reply,
        };
        // Past the bound the others wait in no order, as many as there are threads that read.
        if let Err(TrySendError::Full(read)) = reads.try_send(read) {
            boxed::spawn_on(&self.runtime, async move {
                let _ = reads.send(read).await;
            });
        }
    }

    fn release(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        _: OpenFlags,
        _: Option<LockOwner>,
        _: bool,
        reply: ReplyEmpty,
    ) {
        self.nodes.lock().files.remove(&handle.into());
        reply.ok();
    }
}

/// An open file: one state of a content.
struct Open {
    visitor: Visitor,
    address: String,
    validator: Option<String>,
    /// Bytes of the whole file, where the server has said it.
    size: Option<u64>,
    /// Its server has said of which state it is.
    begun: bool,
    visit: Option<Visit>,
    /// Where the visit is.
    at: u64,
    rest: Bytes,
    /// Bytes of the next request.
    window: u64,
}

impl Open {
    /// Asks for the beginning, and with it for the state.
    async fn start(&mut self) -> Result<(), VisitError> {
        let mut tries = 0;
        while let Err(error) = self.begin(0).await {
            self.pause(error, &mut tries).await?;
        }
        Ok(())
    }

    /// Waits before another try, where one is of use.
    async fn pause(&mut self, error: VisitError, tries: &mut u32) -> Result<(), VisitError> {
        if !error.may_pass() || *tries >= limits::READ_TRIES {
            return Err(error);
        }
        *tries += 1;
        self.visit = None;
        sleep(limits::RETRY_PAUSE * *tries).await;
        Ok(())
    }

    async fn serve(mut self, mut reads: mpsc::Receiver<Read>) {
        while let Some(read) = reads.recv().await {
            let mut tries = 0;
            let data = loop {
                match self.read(read.offset, read.bytes).await {
                    Ok(data) => break Ok(data),
                    Err(error) => {
                        if let Err(error) = self.pause(error, &mut tries).await {
                            break Err(error);
                        }
                    }
                }
            };
            match data {
                Ok(data) => read.reply.data(&data),
                Err(error) => {
                    tracing::warn!(%error, address = self.address, "cannot read a file in a mounted directory");
                    read.reply.error(errno(&error));
                }
            }
        }
    }

    async fn read(&mut self, offset: u64, bytes: usize) -> Result<Vec<u8>, VisitError> {
        let mut data = Vec::with_capacity(bytes);
        while data.len() < bytes {
            let at = offset + data.len() as u64;
            // The kernel reads whole pages, also past the end: nobody need be asked for that.
            if self.size.is_some_and(|size| at >= size) {
                break;
            }
            if self.visit.is_none() || self.at != at {
                let in_order = self.at == at && at > 0;
                self.window = match in_order {
                    true => (self.window * 2).min(limits::READ_BYTES_MAX),
                    false => limits::READ_BYTES_MIN.max(bytes as u64),
                };
                if !self.begin(at).await? {
                    break;
                }
            }
            if self.rest.is_empty() {
                let next = match &mut self.visit {
                    Some(visit) => visit.next().await?,
                    None => None,
                };
                match next {
                    Some(next) => self.rest = next,
                    None => {
                        self.visit = None;
                        self.size.get_or_insert(self.at);
                        continue;
                    }
                }
            }
            let part = self.rest.len().min(bytes - data.len());
            data.extend_from_slice(&self.rest.split_to(part));
            self.at += part as u64;
        }
        Ok(data)
    }

    /// Asks for the next part; `false` past the end.
    async fn begin(&mut self, at: u64) -> Result<bool, VisitError> {
        (self.visit, self.rest) = (None, Bytes::new());
        if self.begun && self.validator.is_none() {
            // Nobody could tell whether it is of the same state.
            return Err(VisitError::Changed);
        }
        let part = Part {
            from: at,
            until: Some(at + self.window),
            validator: self.validator.clone(),
        };
        let mut visit = match self.visitor.get(&self.address, &part, None).await {
            Err(VisitError::Refused(StatusCode::RANGE_NOT_SATISFIABLE, _)) => {
                self.size.get_or_insert(at);
                return Ok(false);
            }
            visit => visit?,
        };
        let within = visit.whole.is_some_and(|whole| whole <= at + self.window);
        if visit.whole.is_none() || visit.validator.is_none() && !within {
            // What comes with one request is one state, and ends where it does.
            let all = Part::default();
            visit = self.visitor.get(&self.address, &all, None).await?;
        }
        let same = !self.begun || self.validator == visit.validator;
        if !same || visit.from != at {
            return Err(VisitError::Changed);
        }
        self.validator.clone_from(&visit.validator);
        self.begun = true;
        self.size = visit.whole;
        self.visit = Some(visit);
        self.at = at;
        Ok(true)
    }
}
