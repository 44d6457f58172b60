//! Presents a LUN to rustic as a tree of files, and publishes the snapshot once the stored tree is checked.

use std::collections::HashSet;
use std::io::Cursor;
use std::ops::Range;
use std::path::Path;

use backup_protocol::{BackupJob, BackupReport, Error, ErrorKind, Finding, Outcome, Request};
use parking_lot::Mutex;
use rustic_core::jiff::Timestamp;
use rustic_core::repofile::{Metadata, Node, NodeType};
use rustic_core::{
    BackupOptions, FileType, ParentOptions, ReadSource, ReadSourceEntry, RusticResult,
};

use crate::catalogue::{self, Entry};
use crate::index::{Index, stored_packs};
use crate::layout::{self, FOLDER_BYTES, Manifest, PIECES, Reader, ZEROS_TIME};
use crate::plan::{Plan, Step, is_zero};
use crate::repository::{Context, Indexed, Opened};
use crate::{Result, backend, limits, repair};

/// Marks a directory in Go's file modes, which restic stores.
const GO_DIRECTORY: u32 = 1 << 31;

type File = ReadSourceEntry<Cursor<Vec<u8>>>;
type Files = Box<dyn Iterator<Item = RusticResult<File>> + Send>;

pub(crate) fn run(context: &Context, repository: Opened, job: &BackupJob) -> Result<Outcome> {
    let time = validate(job)?;
    let earlier = catalogue::list(context, &repository)?.entries;
    let parent = earlier
        .iter()
        .rfind(|entry| entry.backup.source.identity == job.source.identity);
    let repository = without_damage(context, repository, &earlier, parent, job)?;
    let reader = parent.map(|entry| Reader::new(context, &repository, entry));
    let mut plan = Plan::new(context, job, reader.as_ref(), time)?;
    for bytes in layout::merge(plan.ranges(false)) {
        context.service.notify(&Request::Release(bytes));
    }

    let total = plan.ranges(true).map(|bytes| bytes.end - bytes.start).sum();
    context.service.phase("backing up", total);
    let parents = match parent.filter(|_| plan.incremental) {
        Some(parent) => ParentOptions::default().parents(vec![parent.backup.id.clone()]),
        None => ParentOptions::default().force(true),
    };
    let options = BackupOptions::default().parent_opts(parents);
    let tree = Tree(Mutex::new(files(context.clone(), job, &mut plan)));
    let snapshot = catalogue::new_snapshot(&job.source, time);
    // `restic forget` groups snapshots by path, so each device has its own.
    let path = format!("/sanctum/{}", job.source.device);
    let snapshot =
        context.checked(repository.archive(&options, &tree, snapshot, &[path.into()]))?;

    context.service.phase("checking the backup", 0);
    let entry = Entry::of(&snapshot)
        .ok_or_else(|| Error::new(ErrorKind::Worker, "the new snapshot lacks its tags"))?;
    let repository = context.checked(repository.drop_index().to_indexed())?;
    layout::check_complete(context, &repository, std::slice::from_ref(&entry))?;
    context.lock.confirm()?;
    context.service.check()?;
    context
        .backend
        .commit(backend::name(FileType::Snapshot, &entry.id))?;
    Ok(Outcome::BackedUp(Box::new(BackupReport {
        backup: entry.backup,
        incremental: plan.incremental,
        read_bytes: total + plan.sampled_bytes,
        mismatch: plan.mismatch,
    })))
}

/// Loads an index without the data that is known to be damaged, so that the backup stores that data again.
fn without_damage(
    context: &Context,
    repository: Opened,
    earlier: &[Entry],
    parent: Option<&Entry>,
    job: &BackupJob,
) -> Result<Indexed> {
    let lacks_packs = {
        let (index, stored) = (Index::load(context)?, stored_packs(context)?);
        if earlier.is_empty() && stored.is_empty() && index.files.is_empty() {
            context.service.notify(&Request::Finding(Finding::Empty));
        } else if context.backend.snapshots.lock().is_empty() && index.packs().next().is_some() {
            let time_ms = job.source.time_ms;
            context
                .service
                .notify(&Request::Finding(Finding::DataWithoutBackups { time_ms }));
        }
        index.packs().any(|pack| !stored.contains_key(&pack.id))
    };
    let repository = context.checked(repository.to_indexed())?;
    if lacks_packs {
        // An interrupted prune leaves index entries of unused packs. This reports damage only if a backup needs one.
        _ = layout::check_complete(context, &repository, earlier);
    }
    if let Some(parent) = parent {
        // Only the reported damage matters here: a backup can do without its parent.
        _ = layout::check_complete(context, &repository, std::slice::from_ref(parent));
        if job.full && !context.known.needs_scan {
            _ = Reader::new(context, &repository, parent).read_back(None, &mut HashSet::new());
        }
    }
    let (known, damage) = (&context.known, &context.backend.damage);
    if !lacks_packs && known.damage.is_none() && damage.check().is_ok() {
        return Ok(repository);
    }
    let repository = repository.drop_index();
    let obsolete = repair::rebuild_index(context, known.needs_scan || damage.has_new_packs(known))?;
    match obsolete.delete_if_alone(context) {
        // On an append-only server or beside another job, the damaged copy stays in the index until a repair. A restore
        // tries every copy, and a prune reads the copy that it keeps.
        Err(error) if matches!(error.kind, ErrorKind::Denied | ErrorKind::Locked) => {}
        result => result?,
    }
    context.checked(repository.to_indexed())
}

/// Checks the job's parameters, and returns the time of the cut.
fn validate(job: &BackupJob) -> Result<Timestamp> {
    if job.source.size > limits::DEVICE_BYTES {
        let message = format!(
            "the device is larger than {} TiB, the limit for backups",
            limits::DEVICE_BYTES >> 40
        );
        return Err(Error::new(ErrorKind::Invalid, message));
    }
    Timestamp::from_millisecond(job.source.time_ms)
        .map_err(|error| Error::new(ErrorKind::Invalid, format!("invalid backup time: {error}")))
}

/// The backup's files, sorted by path as rustic requires. The pieces end at the job's first failure.
fn files(context: Context, job: &BackupJob, plan: &mut Plan) -> Files {
    let modified = plan.modified;
    let manifest = serde_json::json!(Manifest {
        version: layout::FORMAT,
        sequence: plan.sequence,
        source: job.source.clone(),
        details: job.details.clone(),
    });
    let text = |name, text: String| file(name, modified, text.into_bytes());
    let first = [
        text(layout::MANIFEST, format!("{manifest:#}\n")),
        folder(PIECES),
    ];
    let last = text(layout::SIZE, format!("{}\n", job.source.size));
    let pieces = plan.take_steps().map_while(move |(bytes, step)| {
        let parent = format!("{PIECES}/{}", layout::folder_name(bytes.start));
        let new_folder = bytes
            .start
            .is_multiple_of(FOLDER_BYTES)
            .then(|| folder(&parent));
        let path = format!("{parent}/{}", layout::piece_name(bytes.start));
        let piece = piece(&context, &path, bytes, step, modified);
        let piece = piece.map_err(|error| context.backend.fail(error)).ok()?;
        Some(new_folder.into_iter().chain([piece]))
    });
    Box::new(
        first
            .into_iter()
            .chain(pieces.flatten())
            .chain([last])
            .map(Ok),
    )
}

fn piece(
    context: &Context,
    path: &str,
    bytes: Range<u64>,
    step: Step,
    modified: Timestamp,
) -> Result<File> {
    context.backend.check()?;
    let length = bytes.end - bytes.start;
    match step {
        Step::Keep(modified) => return Ok(entry(path, NodeType::File, modified, length)),
        Step::Read => {
            let data = context.service.read(bytes.clone())?;
            context.service.notify(&Request::Release(bytes));
            context.service.advance(length);
            if !is_zero(&data) {
                return Ok(file(path, modified, data));
            }
        }
        Step::Zeros => {}
    }
    Ok(file(path, ZEROS_TIME, Vec::new()))
}

fn folder(path: &str) -> File {
    entry(path, NodeType::Dir, ZEROS_TIME, 0)
}

fn file(path: &str, modified: Timestamp, content: Vec<u8>) -> File {
    let mut file = entry(path, NodeType::File, modified, content.len() as u64);
    file.open = Some(Cursor::new(content));
    file
}

fn entry(path: &str, kind: NodeType, modified: Timestamp, size: u64) -> File {
    let path = Path::new(path);
    let metadata = Metadata {
        mode: Some(if kind == NodeType::Dir {
            GO_DIRECTORY | 0o700
        } else {
            0o600
        }),
        mtime: Some(modified),
        size,
        ..Metadata::default()
    };
    let name = path.file_name().unwrap_or_default();
    File {
        path: path.to_owned(),
        node: Node::new_node(name, kind, metadata),
        open: None,
    }
}

/// Hands the files to rustic, which asks for them once.
struct Tree(Mutex<Files>);

impl ReadSource for Tree {
    type Open = Cursor<Vec<u8>>;
    type Iter = Files;

    fn size(&self) -> RusticResult<Option<u64>> {
        Ok(None)
    }

    fn entries(&self) -> Files {
        std::mem::replace(&mut *self.0.lock(), Box::new(std::iter::empty()))
    }
}
