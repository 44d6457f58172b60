//! Background checks of a published directory: whether it is available, and how many of its files an ACL restricts.
//!
//! The count is only for the administrator. Each request checks the ACLs itself.

use std::io;
use std::path::Path;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::acl::Object;
use super::site::{Site, Source};
use super::smb::Disk;
use super::tree::Tree;
use crate::config::Content;
use crate::limits;
use crate::status::{Restricted, Status, Trouble};

/// The checks of one content. Dropping it ends a running count.
pub(super) struct Survey {
    path: String,
    tree: Mutex<Tree>,
    /// `None` for a share, whose disk the SMB server probes.
    disk: Option<Arc<Disk>>,
    /// When the next count is due; `None` while a count runs.
    due: watch::Sender<Option<Instant>>,
    found: Mutex<Restricted>,
}

impl Survey {
    /// The survey of a published directory. It continues one of `previous` if the relevant settings are the same.
    pub(super) fn of(site: &Site, content: &Content, previous: &[Arc<Self>]) -> Option<Arc<Self>> {
        let Source::Directory(tree) = &site.source else {
            return None;
        };
        for old in previous.iter().filter(|old| old.path == content.path) {
            let mut known = old.tree.lock();
            if (known.root(), known.acls, old.disk.is_none())
                == (tree.root(), tree.acls, content.share.is_some())
            {
                known.clone_from(tree);
                return Some(Arc::clone(old));
            }
        }
        Some(Arc::new(Self {
            path: content.path.clone(),
            tree: Mutex::new(tree.clone()),
            disk: content.share.is_none().then(Arc::default),
            due: watch::Sender::new(Some(Instant::now())),
            found: Mutex::new(Restricted {
                counting: true,
                ..Restricted::default()
            }),
        }))
    }

    /// Starts the checks that are due.
    pub(super) fn refresh(self: &Arc<Self>) {
        let (tree, began) = (self.tree.lock().clone(), Instant::now());
        if let Some(disk) = &self.disk {
            disk.probe(tree.root());
        }
        if !self
            .due
            .send_if_modified(|due| due.take_if(|due| *due <= began).is_some())
        {
            return;
        }
        let survey = Arc::downgrade(self);
        // Not a thread of the runtime, whose shutdown would wait for a hung disk.
        let started = std::thread::Builder::new().spawn(move || {
            let counted = count(&tree, &survey);
            let Some(survey) = survey.upgrade() else {
                return;
            };
            // The probe reports a directory that cannot be opened. Its last count stays.
            if let Ok(found) = counted {
                *survey.found.lock() = found;
            }
            let pause =
                (began.elapsed() * limits::ACL_COUNT_PAUSE_FACTOR).min(limits::ACL_COUNT_PAUSE_MAX);
            survey.due.send_replace(Some(Instant::now() + pause));
        });
        if started.is_err() {
            self.due.send_replace(Some(began));
        }
    }

    /// Starts the checks, and waits briefly for the count so that the command that publishes a directory can show it.
    pub(super) async fn start(self: &Arc<Self>) {
        self.refresh();
        let mut due = self.due.subscribe();
        let _ = timeout(limits::ACL_COUNT_WAIT, due.wait_for(Option::is_some)).await;
    }

    /// Adds the results to `status`, from memory.
    pub(super) fn status(&self, status: &mut Status) {
        let failure = self.disk.as_ref().and_then(|disk| disk.failure());
        status.problems.extend(failure.map(|cause| Trouble {
            what: format!("content {} is unavailable", self.path),
            cause,
            next_step: "check that its disk works and is mounted, and that the service can read the directory".to_owned(),
        }));
        let mut found = self.found.lock().clone();
        if found != Restricted::default() {
            found.path.clone_from(&self.path);
            found.served = self.tree.lock().acls.ignored;
            status.problems.extend(found.trouble());
            status.restricted.push(found);
        }
    }
}

/// Walks the directory without following links. Everything below a restricted directory is restricted.
fn count(tree: &Tree, survey: &Weak<Survey>) -> io::Result<Restricted> {
    let root = tree.enter()?;
    let restricts = |path: &Path, object| tree.acls.restrict(path, object).unwrap_or(false);
    let mut above = root.place.ancestors().skip(1);
    let closed = above.find(|path| restricts(path, Object::Ancestor));
    let closed =
        closed.or_else(|| restricts(&root.place, Object::Directory).then_some(&*root.place));
    let mut found = Restricted {
        directories: closed.is_some().into(),
        example: closed.map(|path| path.display().to_string()),
        ..Restricted::default()
    };
    // One open directory for each level. The kernel's limit on the length of a path bounds the depth.
    let mut levels = vec![(root.place.read_dir()?, closed.is_some())];
    while let Some((entries, inherited)) = levels.last_mut()
        && let Some(survey) = survey.upgrade()
    {
        let Some(Ok(entry)) = entries.next() else {
            levels.pop();
            continue;
        };
        let path = entry.path();
        let (object, counter) = match entry.file_type() {
            Ok(kind) if kind.is_file() => (Object::File, &mut found.files),
            Ok(kind) if kind.is_dir() && !root.is_guarded(&path) => {
                (Object::Directory, &mut found.directories)
            }
            _ => continue,
        };
        let is_restricted = *inherited || restricts(&path, object);
        if is_restricted {
            *counter += 1;
            found
                .example
                .get_or_insert_with(|| path.display().to_string());
            let mut shown = survey.found.lock();
            if shown.counting {
                *shown = Restricted {
                    counting: true,
                    ..found.clone()
                };
            }
        }
        if object == Object::Directory {
            levels.extend(path.read_dir().map(|entries| (entries, is_restricted)));
        }
    }
    Ok(found)
}
