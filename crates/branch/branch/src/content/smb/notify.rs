//! Change notification for an open directory. It names only entries that a listing shows.

use std::collections::{HashMap, HashSet, VecDeque};
use std::ffi::OsStr;
use std::fs::File;
use std::net::IpAddr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use rustix::fs::inotify::{ReadFlags, WatchFlags};
use rustix::fs::{Dir, FileType};
use smb::{Action, Change, Event, Handle};
use tokio::time::Instant;

use super::disk::Disk;
use super::limits;
use super::mailbox::{Mail, Mailbox};
use super::names::wire_path;
use super::quota::{Permit, Quota};
use super::watcher::{Listener, Notice, Subscription};
use crate::content::tree::{Root, is_unlisted, link_to};

const EVENTS: WatchFlags = WatchFlags::CREATE
    .union(WatchFlags::DELETE)
    .union(WatchFlags::MOVE)
    .union(WatchFlags::MODIFY)
    .union(WatchFlags::ATTRIB)
    .union(WatchFlags::DELETE_SELF)
    .union(WatchFlags::MOVE_SELF);
const ARRIVED: ReadFlags = ReadFlags::CREATE.union(ReadFlags::MOVED_TO);
const LEFT: ReadFlags = ReadFlags::DELETE.union(ReadFlags::MOVED_FROM);

/// Collects events for the connection's thread, which does the disk I/O that they need.
struct Queue {
    mailbox: Arc<Mailbox>,
    handle: Handle,
    /// The events, and the flags of those that were lost.
    pending: Mutex<(Vec<Notice>, ReadFlags)>,
}

impl Listener for Queue {
    fn notice(&self, notice: &Notice) {
        let (notices, lost) = &mut *self.pending.lock();
        if notice.flags.contains(ReadFlags::QUEUE_OVERFLOW)
            || notices.len() >= limits::QUEUED_CHANGES
        {
            *lost |= notice.flags;
        } else if notices.last() != Some(notice) {
            notices.push(notice.clone());
        }
        self.mailbox.post(Mail::Changes(self.handle));
    }
}

/// The share and client for which a watch works.
pub(super) struct Scope<'a> {
    pub(super) root: Root,
    pub(super) disk: &'a Disk,
    pub(super) quota: &'a Arc<Quota>,
    pub(super) client: IpAddr,
}

/// All paths are relative to the share.
pub(super) struct DirectoryWatch {
    queue: Arc<Queue>,
    top: PathBuf,
    recursive: bool,
    directories: HashMap<i32, (PathBuf, Subscription, Permit)>,
    /// The entries that listings omit, because an entry cannot be examined after its removal. `None` if they are not
    /// all known: a removal then makes the client list the directory again.
    hidden: Option<HashSet<PathBuf>>,
    /// A limit has left subdirectories unwatched.
    pub(super) is_partial: bool,
    events: Vec<Event>,
}

impl DirectoryWatch {
    /// Returns `None` if not even `top` can be watched.
    pub(super) fn start(
        scope: &Scope<'_>,
        top: &Path,
        recursive: bool,
        mailbox: &Arc<Mailbox>,
        handle: Handle,
    ) -> Option<Self> {
        let mut watch = Self {
            queue: Arc::new(Queue {
                mailbox: Arc::clone(mailbox),
                handle,
                pending: Mutex::default(),
            }),
            top: top.to_owned(),
            recursive,
            directories: HashMap::new(),
            hidden: Some(HashSet::new()),
            is_partial: false,
            events: Vec::new(),
        };
        watch.scan(scope, top);
        (!watch.directories.is_empty()).then_some(watch)
    }

    /// Watches `start` and, if recursive, the directories below it, without following links. Returns the entry count.
    fn scan(&mut self, scope: &Scope<'_>, start: &Path) -> usize {
        let began = Instant::now();
        let is_late = || began.elapsed() > limits::SCAN_TIMEOUT;
        let mut waiting = VecDeque::from([start.to_owned()]);
        let mut count = 0;
        while let Some(path) = waiting.pop_front() {
            let Ok((directory, _)) = scope.root.open(&path) else {
                continue;
            };
            if self.subscribe(scope, &path, &directory).is_none() {
                self.is_partial = true;
                break;
            }
            for entry in Dir::new(directory)
                .into_iter()
                .flatten()
                .map_while(Result::ok)
            {
                if is_late() {
                    (self.is_partial, self.hidden) = (self.recursive, None);
                    return count;
                }
                let name = OsStr::from_bytes(entry.file_name().to_bytes());
                if is_unlisted(name) {
                    continue;
                }
                count += 1;
                let path = path.join(name);
                self.hidden.take_if(|_| count > limits::CHECKED_PER_SCAN);
                if self.hidden.is_some() && scope.root.metadata(&path).is_err() {
                    self.hide(&path);
                } else if self.recursive
                    && entry.file_type() == FileType::Directory
                    && waiting.len() < limits::DIRECTORIES_PER_WATCH
                {
                    waiting.push_back(path);
                }
            }
        }
        count
    }

    fn subscribe(&mut self, scope: &Scope<'_>, path: &Path, directory: &File) -> Option<()> {
        if self.directories.len() >= limits::DIRECTORIES_PER_WATCH {
            return None;
        }
        let permit = scope.quota.take(scope.client, 1)?;
        let subscription = scope
            .disk
            .watch(&link_to(directory), EVENTS, self.queue.clone())?;
        self.directories
            .insert(subscription.watch, (path.to_owned(), subscription, permit));
        Some(())
    }

    /// Translates the queued inotify events into events for the engine.
    pub(super) fn changes(&mut self, scope: &Scope<'_>) -> Vec<Event> {
        self.complete_rename(scope);
        let (notices, lost) = std::mem::take(&mut *self.queue.pending.lock());
        let mut previous = None;
        for notice in &notices {
            let count = self.events.len();
            self.translate(scope, notice);
            if previous == Some(notice.cookie) && self.events.len() == count + 1 {
                self.join_rename();
            }
            let is_first_half =
                notice.flags.contains(ReadFlags::MOVED_FROM) && self.events.len() > count;
            previous = is_first_half.then_some(notice.cookie);
        }
        if !lost.is_empty() {
            self.hidden = None;
            self.events.clear();
            self.report_unknown();
        }
        if self.recursive && lost.intersects(ReadFlags::ISDIR | ReadFlags::QUEUE_OVERFLOW) {
            self.restart(scope);
        }
        std::mem::take(&mut self.events)
    }

    /// Gets the second event of a rename. The kernel queues both under the directory's lock, which reading waits for.
    fn complete_rename(&self, scope: &Scope<'_>) {
        let last = self.queue.pending.lock().0.last().cloned();
        if let Some(last) = last.filter(|last| last.flags.contains(ReadFlags::MOVED_FROM))
            && let Some((path, subscription, _)) = self.directories.get(&last.watch)
            && let Ok((directory, _)) = scope.root.open(path)
        {
            let _ = Dir::new(directory).map(|mut entries| entries.next());
            subscription.flush();
        }
    }

    fn restart(&mut self, scope: &Scope<'_>) {
        self.directories.clear();
        self.scan(scope, &self.top.clone());
    }

    fn translate(&mut self, scope: &Scope<'_>, notice: &Notice) {
        let Some((directory, ..)) = self.directories.get(&notice.watch) else {
            return;
        };
        let Some(name) = &notice.name else {
            if *directory == self.top && !notice.flags.contains(ReadFlags::ATTRIB) {
                self.restart(scope);
                self.report_unknown();
            }
            return;
        };
        // The directory may have become a part of another content.
        let is_denied =
            |error: std::io::Error| error.kind() == std::io::ErrorKind::PermissionDenied;
        if scope.root.metadata(directory).is_err_and(is_denied) {
            return;
        }
        let path = directory.join(&**name);
        let is_directory = notice.flags.contains(ReadFlags::ISDIR);
        let was_hidden = self.hidden.as_mut().map(|hidden| hidden.remove(&path));
        if notice.flags.intersects(LEFT) {
            if is_directory {
                self.directories
                    .retain(|_, (watched, ..)| !watched.starts_with(&path));
            }
            match was_hidden {
                Some(true) => {}
                Some(false) => self.report(Action::Removed, &path, is_directory),
                None => self.report_unknown(),
            }
            return;
        }
        let is_created = notice.flags.contains(ReadFlags::CREATE);
        match scope.root.metadata(&path) {
            Ok(found) if notice.flags.intersects(ARRIVED) || was_hidden == Some(true) => {
                self.report(Action::Added, &path, found.is_dir());
                // Entries that were created before the new directory was watched have caused no events.
                if self.recursive && is_directory && self.scan(scope, &path) > 0 && is_created {
                    self.report_unknown();
                }
            }
            Ok(found) => self.report(Action::Modified, &path, found.is_dir()),
            Err(_) => {
                self.hide(&path);
                // The client may know an earlier entry of this name.
                if !is_created && was_hidden != Some(true) {
                    self.report_unknown();
                }
            }
        }
    }

    fn hide(&mut self, path: &Path) {
        self.hidden
            .take_if(|hidden| hidden.len() >= limits::HIDDEN_PER_WATCH);
        if let Some(hidden) = &mut self.hidden {
            hidden.insert(path.to_owned());
        }
    }

    fn report(&mut self, action: Action, path: &Path, is_directory: bool) {
        let path = wire_path(path.strip_prefix(&self.top).unwrap_or(path));
        self.events.push(Event::Notify(
            self.queue.handle,
            Change {
                action,
                path,
                is_directory,
            },
        ));
    }

    /// Makes the client list the directory again.
    fn report_unknown(&mut self) {
        self.events.push(Event::Overflow(self.queue.handle));
    }

    /// Joins the last two events, a removal and an addition, if they are in one directory.
    fn join_rename(&mut self) {
        if let [.., Event::Notify(_, from), Event::Notify(_, to)] = self.events.as_mut_slice()
            && Path::new(&from.path).parent() == Path::new(&to.path).parent()
        {
            to.action = Action::RenamedFrom(std::mem::take(&mut from.path));
            self.events.swap_remove(self.events.len() - 2);
        }
    }
}
