//! The tracking files of a device. All functions block.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use disk::folder::{File, Folder};

use super::bitmap::Bitmap;
use super::format::{self, Intent, Usage};
use super::history::{CheckpointId, History};

/// The list of checkpoints. The names of all other tracking files start with this name.
const LIST: &str = "tracking";
const INTENT: &str = "tracking.intent";

pub(super) type Dir = Arc<dyn Folder>;

fn bitmap_name(id: CheckpointId) -> String {
    format!("{LIST}.{id}")
}

/// Reads all files. The error says which one is unusable.
pub(super) fn load(dir: &Dir) -> Result<(Intent, History), String> {
    let intent = read(dir, INTENT, format::decode_intent)?;
    let generation = intent.generation;
    let mut history = read(dir, LIST, |file| format::decode_history(generation, file))?;
    for checkpoint in history.checkpoints.iter_mut().skip(1) {
        let id = checkpoint.id;
        let decode = |file: &[u8]| format::decode_bitmap(generation, id, file);
        checkpoint.bitmap = read(dir, &bitmap_name(id), decode)?;
    }
    Ok((intent, history))
}

fn read<T>(dir: &Dir, name: &str, decode: impl FnOnce(&[u8]) -> Option<T>) -> Result<T, String> {
    let file = dir.read(name);
    let file = file.map_err(|error| format!("cannot read the file {name}: {error}"))?;
    decode(&file).ok_or_else(|| format!("the file {name} is damaged or has an unknown version"))
}

/// The list of checkpoints and their bitmap files.
#[derive(Debug)]
pub(super) struct HistoryFiles {
    dir: Dir,
    /// The checkpoints as they were last saved.
    saved: BTreeMap<CheckpointId, Arc<Bitmap>>,
}

fn bitmaps(history: &History) -> BTreeMap<CheckpointId, Arc<Bitmap>> {
    let all = history.checkpoints.iter();
    all.map(|each| (each.id, Arc::clone(&each.bitmap)))
        .collect()
}

impl HistoryFiles {
    pub(super) fn new(dir: Dir, saved: &History) -> Self {
        let saved = bitmaps(saved);
        Self { dir, saved }
    }

    pub(super) fn has(&self, id: CheckpointId) -> bool {
        self.saved.contains_key(&id)
    }

    /// After an error or a crash, the files hold the previous history or the new one.
    pub(super) fn save(&mut self, generation: u64, history: &History) -> io::Result<()> {
        let mut needed = vec![LIST.to_owned(), INTENT.to_owned()];
        for checkpoint in history.checkpoints.iter().skip(1) {
            let name = bitmap_name(checkpoint.id);
            let saved = self.saved.get(&checkpoint.id);
            if !saved.is_some_and(|saved| Arc::ptr_eq(saved, &checkpoint.bitmap)) {
                let file = format::encode_bitmap(generation, checkpoint);
                self.dir.replace(&name, &file)?;
            }
            needed.push(name);
        }
        let list = format::encode_history(generation, history);
        self.dir.replace(LIST, &list)?;
        self.saved = bitmaps(history);
        self.remove_except(&needed)
    }

    pub(super) fn remove(&self) -> io::Result<()> {
        self.remove_except(&[])?;
        self.dir.sync()
    }

    fn remove_except(&self, needed: &[String]) -> io::Result<()> {
        let names = self.dir.list()?.into_iter();
        let mut unused = names.filter(|name| name.starts_with(LIST) && !needed.contains(name));
        unused.try_for_each(|name| self.dir.remove(&name))
    }
}

/// The write-intent bitmap. Without a valid intent file, recovery trusts no other tracking file.
#[derive(Debug)]
pub(super) struct IntentFile {
    dir: Dir,
    file: Option<Arc<dyn File>>,
    /// The usage and the length that were last written.
    written: (Usage, u64),
}

impl IntentFile {
    pub(super) const fn new(dir: Dir) -> Self {
        Self {
            dir,
            file: None,
            written: (Usage::Unguarded, 0),
        }
    }

    /// Durable on return. Call [`Self::invalidate`] after an error.
    pub(super) fn write(&mut self, intent: &Intent, size: u64) -> io::Result<()> {
        let bytes = format::encode_intent(intent, size);
        self.written = (intent.usage, bytes.len() as u64);
        if self.file.is_none() {
            self.file = self.dir.open(INTENT, true).ok();
        }
        let Some(file) = &self.file else {
            self.dir.replace(INTENT, &bytes)?;
            self.file = Some(self.dir.open(INTENT, true)?);
            return Ok(());
        };
        file.write_at(&bytes, 0)?;
        file.sync()
    }

    pub(super) const fn usage(&self) -> Usage {
        self.written.0
    }

    /// Replaces the stamp, without a sync. If that fails or is lost, recovery distrusts the file.
    pub(super) fn restamp(&mut self, generation: u64, new: Usage) {
        if let (Some(file), (old @ Usage::Stamped(_), length)) = (&self.file, &mut self.written)
            && *old != new
            && file
                .write_at(&format::encode_header(generation, new, *length), 0)
                .is_ok()
        {
            *old = new;
        }
    }

    /// Removal needs no free space. Truncation also needs no new descriptor and no access to the directory.
    pub(super) fn invalidate(&mut self) -> io::Result<()> {
        let file = self.file.take();
        let removed = self.dir.remove(INTENT).and_then(|()| self.dir.sync());
        removed.or_else(|error| {
            let file = file.ok_or(error)?;
            file.set_len(0)?;
            file.sync()
        })
    }

    pub(super) fn close(&mut self) {
        self.file = None;
    }
}
