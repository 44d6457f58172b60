//! Creates and opens a repository, and translates rustic's errors and progress.

use std::fmt::Display;
use std::sync::Arc;
use std::thread;

use backup_protocol::{Error, ErrorKind, Finding, Job, Known, Operation, Request, Secret};
use parking_lot::Mutex;
use rustic_core::repofile::{Chunker, ConfigFile, MasterKey};
use rustic_core::{
    ConfigOptions, Credentials, FileType, Id, IndexedFullStatus, KeyOptions, OpenStatus, Progress,
    ProgressBars, ProgressType, ReadBackend, Repository, RepositoryBackends, RepositoryOptions,
    RusticProgress, RusticResult,
};
use serde::{Deserialize, Serialize};

use crate::backend::Backend;
use crate::cipher::Cipher;
use crate::lock::Lock;
use crate::service::Service;
use crate::store::{FOLDERS, Name};
use crate::{Result, limits};

pub(crate) type Opened = Repository<OpenStatus>;
pub(crate) type Indexed = Repository<IndexedFullStatus>;

/// What the parts of a job share.
#[derive(Clone)]
pub(crate) struct Context {
    pub(crate) service: Arc<Service>,
    pub(crate) backend: Arc<Backend>,
    pub(crate) lock: Arc<Lock>,
    pub(crate) known: Arc<Known>,
}

/// The content of [`Job::key`]: `password` decrypts the key file `file` to `master`.
#[derive(Serialize, Deserialize)]
struct DerivedKey {
    password: Secret,
    file: Id,
    master: MasterKey,
}

impl Context {
    pub(crate) fn damaged(&self, detail: impl Display) -> Error {
        self.backend.damage.report(detail)
    }

    /// Runs `work` for each item on several threads. The first error fails the job.
    pub(crate) fn for_each<T: Sync>(
        &self,
        items: &[T],
        work: &(dyn Fn(&T) -> Result<()> + Sync),
    ) -> Result<()> {
        let queue = Mutex::new(items.iter());
        let next = || self.backend.check().ok().and_then(|()| queue.lock().next());
        let run = || std::iter::from_fn(next).try_for_each(work);
        thread::scope(|scope| {
            for _ in 0..limits::READ_THREADS.min(items.len()) {
                scope.spawn(|| run().map_err(|error| self.backend.fail(error)));
            }
        });
        self.backend.check()
    }

    /// Checks a result of rustic. A recorded failure counts even if rustic reports success.
    pub(crate) fn checked<T>(&self, result: RusticResult<T>) -> Result<T> {
        self.backend.check()?;
        result.map_err(|error| {
            if error.is_incorrect_password() {
                let location = &self.backend.store.location;
                let message = format!("wrong password for the repository {location}: it opens none of the repository's keys");
                return Error::new(ErrorKind::WrongPassword, message);
            }
            self.service.notify(&Request::Finding(Finding::ScanNeeded));
            self.damaged(summary(&error))
        })
    }

    /// Opens the job's repository. Also returns whether it was created.
    pub(crate) fn open(&self, job: &Job) -> Result<(Opened, bool)> {
        let backends = RepositoryBackends::new(self.backend.clone(), None);
        let options = RepositoryOptions::default().no_cache(true);
        let phases = Phases(self.service.clone());
        let closed = self.checked(Repository::new_with_progress(&options, &backends, phases))?;
        let missing = self.checked(closed.config_id())?.is_none();
        let opened = if missing {
            self.create(closed.clone(), job)?
        } else {
            self.checked(closed.clone().open(&self.credentials(job)?))?
        };
        self.backend
            .cipher
            .get_or_init(|| Cipher::new(&opened.key()));
        if let Some(file) = opened.key_id() {
            let key = DerivedKey {
                password: job.password.clone(),
                file: **file,
                master: opened.key(),
            };
            self.service
                .notify(&Request::Key(Secret(serde_json::json!(key).to_string())));
        }
        // rustic takes its tuning only from the repository's configuration. The back end holds this copy back, so the
        // stored one stays as it is. Disk blocks do not shift, which makes content-defined chunking a needless cost.
        let config = ConfigFile {
            chunker: Some(Chunker::FixedSize),
            chunk_size: Some(limits::CHUNK_BYTES),
            datapack_size: Some(limits::PACK_BYTES),
            datapack_growfactor: Some(0),
            treepack_growfactor: Some(0),
            extra_verify: Some(false),
            ..opened.config().clone()
        };
        let key = Credentials::Masterkey(opened.key());
        let tuned = closed.init_with_config(&key, &KeyOptions::default(), config);
        Ok((self.checked(tuned)?, missing))
    }

    /// Uses the derived key only while the password alone would also open the repository.
    fn credentials(&self, job: &Job) -> Result<Credentials> {
        if let Some(key) = &job.key
            && let Ok(key) = serde_json::from_str::<DerivedKey>(&key.0)
            && key.password == job.password
            && self.backend.read_full(FileType::Key, &key.file).is_ok()
        {
            return Ok(Credentials::Masterkey(key.master));
        }
        if self.checked(self.backend.list(FileType::Key))?.is_empty() {
            return Err(self.damaged("its key files are missing"));
        }
        Ok(Credentials::password(&job.password.0))
    }

    fn create(&self, closed: Repository<()>, job: &Job) -> Result<Opened> {
        let store = &self.backend.store;
        for folder in FOLDERS {
            if !store.list_if_present(folder)?.is_empty() {
                return Err(self.damaged("its config file is missing"));
            }
        }
        if !matches!(job.operation, Operation::Create) {
            let message = format!(
                "there is no repository at {}. Check the location, and that its disk is mounted",
                store.location
            );
            return Err(Error::new(ErrorKind::NotFound, message));
        }
        if job.password.0.is_empty() {
            return Err(Error::new(
                ErrorKind::Invalid,
                "the repository password is empty",
            ));
        }
        store.create()?;
        let password = Credentials::password(&job.password.0);
        let opened = self.checked(closed.init(
            &password,
            &KeyOptions::default(),
            &ConfigOptions::default(),
        ))?;
        // Another host may be creating the same repository, with a different master key.
        let committed = match store.list(FileType::Key.dirname())?.len() {
            1 => self.backend.commit(Name::Config),
            _ => Err(Error::new(
                ErrorKind::Locked,
                "another program is creating the repository. Try again",
            )),
        };
        if let (Err(error), Some(key)) = (&committed, opened.key_id())
            && error.kind != ErrorKind::Unreachable
        {
            _ = store.remove(Name::In(FileType::Key.dirname(), **key));
        }
        committed.map(|()| opened)
    }
}

/// The messages in one of rustic's multi-line error reports, on one line.
pub(crate) fn summary(error: &impl Display) -> String {
    let report = error
        .to_string()
        .replace(" marked to delete: false", "")
        .replace(" marked to-delete: false", "");
    let start = report.split("`rustic_core`").take(1);
    let messages = start.chain(report.split("Message:\n").skip(1));
    let lines = messages.filter_map(|message| message.lines().next());
    // Leave out debug output, and advice for rustic's own command line.
    let lines = lines.filter_map(|line| {
        line.split(" at BlobLocation")
            .next()?
            .split(" To repair")
            .next()
    });
    let lines: Vec<_> = lines
        .map(|line| line.trim_end_matches([' ', '.', ':', '!']))
        .collect();
    lines.join(": ")
}

/// Reports those phases of rustic that count bytes.
#[derive(Debug)]
struct Phases(Arc<Service>);

impl ProgressBars for Phases {
    fn progress(&self, kind: ProgressType, title: &str) -> Progress {
        // A backup counts its own progress, without the unchanged pieces.
        if !matches!(kind, ProgressType::Bytes) || title.starts_with("backing up") {
            return Progress::hidden();
        }
        Progress::new(Phase(
            self.0.clone(),
            title.trim_end_matches('.').to_owned(),
        ))
    }
}

#[derive(Debug)]
struct Phase(Arc<Service>, String);

impl RusticProgress for Phase {
    fn is_hidden(&self) -> bool {
        false
    }

    fn set_length(&self, total: u64) {
        self.0.phase(&self.1, total);
    }

    fn set_title(&self, _title: &str) {}

    fn inc(&self, bytes: u64) {
        self.0.advance(bytes);
    }

    fn finish(&self) {}
}
