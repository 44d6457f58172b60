//! Hashes made before anybody asks for them.

use std::fs::File;
use std::io;
use std::num::NonZero;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::{StreamExt as _, stream};
use peerdist::content::Version;
use tokio::time::timeout;

use super::Server;
use super::files::{Hashing, below, hashable};
use super::hashes::{Key, Known};
use super::hashing::HashError;
use super::site::{Site, Source};
use super::state::{Rest, State, at_rest};
use super::tree::{Found, Tree};
use crate::limits;
use crate::service::Refused;
use crate::status::Progress;

/// Hears how far something has come, and whether to go on.
pub(crate) type Report<'a> = &'a (dyn Fn(Progress) -> bool + Send + Sync);

/// A file to be published.
#[derive(Clone, Debug)]
pub(super) struct Item {
    pub(super) tree: Tree,
    pub(super) path: PathBuf,
    pub(super) size: u64,
}

/// Why a file has no hashes.
#[derive(Debug, thiserror::Error)]
#[error("{}", path.display())]
pub(super) struct Failed {
    pub(super) path: PathBuf,
    #[source]
    pub(super) source: Arc<HashError>,
}

/// A file and its hashes.
struct Hashed {
    key: Key,
    file: Arc<File>,
    known: Arc<Known>,
    /// Those that it had before were of something else.
    wrong: bool,
}

impl Hashed {
    fn new(key: Key, file: &Arc<File>, known: &Arc<Known>, before: Option<&Known>) -> Self {
        Self {
            key,
            file: Arc::clone(file),
            known: Arc::clone(known),
            wrong: before.is_some_and(|before| before.wire != known.wire),
        }
    }
}

impl Server {
    /// Makes the hashes of what is published, of all or of what lies under a path, ahead of its first use: both
    /// versions of them.
    ///
    /// # Errors
    /// Nothing is published there, or some files cannot be read: all others have hashes.
    pub(crate) async fn publish(
        &self,
        path: Option<&str>,
        report: Report<'_>,
    ) -> Result<Progress, Refused> {
        self.hash_all(path, false, report)
            .await
            .map(|(done, _)| done)
    }

    /// Makes them all again, also where there are some, and compares.
    ///
    /// # Errors
    /// Those of [`Self::publish`]; and some were of what their files were before: they are true by then.
    pub(crate) async fn verify(
        &self,
        path: Option<&str>,
        report: Report<'_>,
    ) -> Result<Progress, Refused> {
        let (done, wrong) = self.hash_all(path, true, report).await?;
        match wrong.first() {
            None => Ok(done),
            Some(first) => Err(Refused {
                what: format!(
                    "stale hashes were found and regenerated for {} of the files, including {}: the content \
                     changed but the timestamps did not",
                    wrong.len(),
                    first.display()
                ),
                next_step: "find the program that modifies these files in place; write each new version to a temporary file and rename it"
                    .to_owned(),
                source: None,
            }),
        }
    }

    /// Also the files whose hashes were wrong.
    async fn hash_all(
        &self,
        path: Option<&str>,
        anew: bool,
        report: Report<'_>,
    ) -> Result<(Progress, Vec<PathBuf>), Refused> {
        let items = self.items(path).await?;
        let all = items.iter().map(|item| item.size).sum();
        let done = AtomicU64::new(0);
        let at_once = std::thread::available_parallelism().map_or(1, NonZero::get) * 2;
        // Each byte is hashed for both versions.
        let progress = || Progress {
            done: (done.load(Ordering::Relaxed) / 2).min(all),
            all,
        };
        let files = items.len();
        // Begun one after the other: there may be very many.
        let each = items
            .into_iter()
            .map(|item| self.publish_one(item, anew, &done));
        let (mut failures, mut wrong, mut keys) = (Vec::new(), Vec::new(), Vec::new());
        let work = stream::iter(each).buffer_unordered(at_once);
        let work = work.for_each(|made| {
            match made {
                Ok((stale, made)) => {
                    wrong.extend(stale);
                    keys.push(made);
                }
                Err(error) => failures.push(error),
            }
            std::future::ready(())
        });
        reported(report, progress, work).await;
        report(progress());
        let many = failures.len();
        let hashes = self.0.workshop.hashes();
        keys.retain(|keys| !keys.iter().all(|key| hashes.is_stored(key)));
        match failures.into_iter().next() {
            None if !keys.is_empty() => Err(Refused {
                what: format!("cannot store the hashes of {} of {files} files in {}", keys.len(), hashes.directory().display()),
                next_step: "check that the directory is writable and has free space, or enlarge the hash cache with `sanctum branch set --hash-size SIZE`".to_owned(),
                source: None,
            }),
            None => Ok((progress(), wrong)),
            Some(first) => Err(Refused {
                what: format!("cannot hash {many} of {files} files"),
                next_step: "check that the service can read the files and that no program is writing to them, then try again"
                    .to_owned(),
                source: Some(first.into()),
            }),
        }
    }

    /// The file, where it had hashes of something else, and the keys of its hashes.
    async fn publish_one(
        &self,
        item: Item,
        anew: bool,
        done: &AtomicU64,
    ) -> Result<(Option<PathBuf>, Vec<Key>), Failed> {
        let (mut wrong, mut keys) = (false, Vec::with_capacity(2));
        for version in [Version::V2, Version::V1] {
            let hashed = self.hashed(&item, version, anew, done).await?;
            wrong |= hashed.wrong;
            keys.push(hashed.key);
        }
        Ok((wrong.then_some(item.path), keys))
    }

    /// A file that is at rest, and its hashes. They are made where they are missing; the bytes that
    /// were done are counted.
    pub(super) async fn known(
        &self,
        item: &Item,
        version: Version,
        done: &AtomicU64,
    ) -> Result<(Arc<File>, Arc<Known>), Failed> {
        let found = self.hashed(item, version, false, done).await?;
        Ok((found.file, found.known))
    }

    async fn hashed(
        &self,
        item: &Item,
        version: Version,
        anew: bool,
        done: &AtomicU64,
    ) -> Result<Hashed, Failed> {
        let failed = |source| Failed {
            path: item.path.clone(),
            source,
        };
        let shared = &self.0;
        let (file, state) = self
            .rested(item)
            .await
            .map_err(|error| failed(error.into()))?;
        let secrets = shared.secrets();
        let hashing = Hashing {
            tree: &item.tree,
            file: &file,
            state,
            old: true,
            secrets: &secrets,
        };
        let key = hashing.key(version);
        let before = shared.workshop.find(key).await;
        match &before {
            Some(known) if !anew && shared.workshop.hashes().is_stored(&key) => {
                done.fetch_add(item.size, Ordering::Relaxed);
                return Ok(Hashed::new(key, &file, known, None));
            }
            Some(_) => shared.workshop.forget(key).await,
            None => {}
        }
        let making = hashing.begin(shared, version);
        let mut making = making.ok_or_else(|| failed(HashError::GivenUp.into()))?;
        let mut counted = 0;
        loop {
            let outcome = making.within(limits::PROGRESS_EVERY).await;
            let now = match outcome {
                None => making.done.load(Ordering::Relaxed),
                Some(_) => item.size,
            };
            done.fetch_add(now.saturating_sub(counted), Ordering::Relaxed);
            counted = counted.max(now);
            if let Some(outcome) = outcome {
                let found = outcome.map(|known| Hashed::new(key, &file, &known, before.as_deref()));
                return found.map_err(failed);
            }
        }
    }

    /// Waits until a file has been left alone for long enough.
    async fn rested(&self, item: &Item) -> Result<(Arc<File>, State), HashError> {
        for _ in 0..limits::LOOKS {
            let Found::File(file) = item.tree.open(item.path.clone()).await? else {
                return Err(io::Error::from(io::ErrorKind::NotFound).into());
            };
            let (state, rest) = at_rest(&item.tree, &file, &self.0.clock).await?;
            if rest == Rest::Old {
                return Ok((file, state));
            }
            tokio::time::sleep(limits::STATE_AGE).await;
        }
        Err(HashError::Changed)
    }

    /// The files that have hashes, of all contents or of what lies under a path.
    pub(super) async fn items(&self, path: Option<&str>) -> Result<Vec<Item>, Refused> {
        let sites = self.0.sites();
        let nothing = || {
            Refused {
            what: match path {
                Some(path) => format!("no directory is published at {path}"),
                None => "no directory is published".to_owned(),
            },
            next_step: "list the published paths with `sanctum branch content list`, or publish a directory with `sanctum \
             branch content add DIRECTORY`".to_owned(),
            source: None,
        }
        };
        let begins: Vec<(&Site, PathBuf)> = match path {
            None => sites.iter().map(|site| (site, PathBuf::new())).collect(),
            Some(path) => {
                let found = sites.iter().find_map(|site| Some((site, site.rest(path)?)));
                let (site, rest) = found.ok_or_else(nothing)?;
                vec![(site, below(rest).ok_or_else(nothing)?)]
            }
        };
        let (mut items, mut any) = (Vec::new(), false);
        for (site, begin) in begins {
            let Source::Directory(tree) = &site.source else {
                continue;
            };
            any = true;
            let shown = tree.root().join(&begin);
            gather(site, tree, begin, &mut items)
                .await
                .map_err(|error| Refused {
                    what: format!("cannot list the files in {}", shown.display()),
                    next_step: "check that the path exists and that the service can read it"
                        .to_owned(),
                    source: Some(error.into()),
                })?;
        }
        any.then_some(items).ok_or_else(nothing)
    }
}

/// Waits for something, and tells meanwhile how far it has come; `None` when nobody wants it any more.
pub(super) async fn reported<T>(
    report: Report<'_>,
    progress: impl Fn() -> Progress,
    work: impl Future<Output = T>,
) -> Option<T> {
    let mut work = std::pin::pin!(work);
    while report(progress()) {
        if let Ok(ended) = timeout(limits::PROGRESS_EVERY, &mut work).await {
            return Some(ended);
        }
    }
    None
}

/// All files below a path. Links are left out: what they lead to has a path of its own here.
async fn gather(site: &Site, tree: &Tree, begin: PathBuf, items: &mut Vec<Item>) -> io::Result<()> {
    let mut take = |path: PathBuf, size: u64| {
        if site.policy.hashes(path.as_os_str()) && hashable(size) {
            if items.len() >= limits::PUBLISHED_MAX {
                let many = format!(
                    "more than {} files to hash; select a subdirectory",
                    limits::PUBLISHED_MAX
                );
                return Err(io::Error::other(many));
            }
            let tree = tree.clone();
            items.push(Item { tree, path, size });
        }
        Ok(())
    };
    if let Found::File(file) = tree.open(begin.clone()).await? {
        let state = tree.run(move |_| State::of(&file)).await?;
        return take(begin, state.size);
    }
    let (mut directories, mut unreadable) = (vec![begin], Vec::new());
    while let Some(directory) = directories.pop() {
        let entries = match tree.list(directory.clone()).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound && tree.place().await.is_ok() => {
                continue;
            }
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                unreadable.push(directory.join("."));
                continue;
            }
            entries => entries?,
        };
        for entry in entries {
            let path = directory.join(&entry.name);
            match entry {
                entry if entry.is_link => {}
                entry if entry.is_directory => directories.push(path),
                entry => take(path, entry.size)?,
            }
        }
    }
    // As an item, an unreadable directory is reported without stopping the other items.
    items.extend(unreadable.into_iter().map(|path| Item {
        tree: tree.clone(),
        path,
        size: 0,
    }));
    Ok(())
}
