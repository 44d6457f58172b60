//! The files of a backup, and reading them with checks.
//!
//! | Path | Content |
//! |---|---|
//! | `manifest.json` | The [`Manifest`] |
//! | `pieces/GIB/OFFSET` | 4 MiB of the LUN, from the decimal byte offset. An empty file stands for zeros |
//! | `size` | The LUN's size in bytes, for shell scripts |

use std::collections::{HashMap, HashSet};
use std::ops::Range;

use backup_protocol::{Error, ErrorKind, PIECE_SIZE, Source};
use bytes::Bytes;
use rustic_core::jiff::Timestamp;
use rustic_core::repofile::{BlobType, Node, Tree};
use rustic_core::{DataId, Id, TreeId};
use serde::{Deserialize, Serialize};

use crate::Result;
use crate::backend::id_of;
use crate::catalogue::Entry;
use crate::damage::unless_damaged;
use crate::index::{Copies, stored_packs};
use crate::repository::{Context, Indexed};
use crate::store::{DATA, Name};

pub(crate) const FORMAT: u64 = 1;
pub(crate) const MANIFEST: &str = "manifest.json";
pub(crate) const PIECES: &str = "pieces";
pub(crate) const SIZE: &str = "size";
pub(crate) const FOLDER_BYTES: u64 = 256 * PIECE_SIZE;
/// Modification time of folders and of empty pieces. Pieces with data have a later one.
pub(crate) const ZEROS_TIME: Timestamp = Timestamp::UNIX_EPOCH;

#[derive(Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub(crate) version: u64,
    /// Counts the LUN's backups. It selects the unchanged pieces that are reread.
    pub(crate) sequence: u64,
    #[serde(flatten)]
    pub(crate) source: Source,
    pub(crate) details: serde_json::Value,
}

pub(crate) fn folder_name(offset: u64) -> String {
    format!("{:06}", offset / FOLDER_BYTES)
}

pub(crate) fn piece_name(offset: u64) -> String {
    format!("{offset:016}")
}

/// Splits `bytes` into ranges of `step` bytes. The last one can be shorter.
pub(crate) fn split(bytes: Range<u64>, step: u64) -> impl Iterator<Item = Range<u64>> {
    let Range { start, end } = bytes;
    (0..(end - start).div_ceil(step))
        .map(move |n| start + n * step..end.min(start + (n + 1) * step))
}

/// Joins adjacent ranges.
pub(crate) fn merge(ranges: impl Iterator<Item = Range<u64>>) -> Vec<Range<u64>> {
    let mut merged: Vec<Range<u64>> = Vec::new();
    for range in ranges {
        match merged.last_mut() {
            Some(last) if last.end == range.start => last.end = range.end,
            _ => merged.push(range),
        }
    }
    merged
}

/// A piece or a folder of pieces, and the bytes of the LUN that it covers.
pub(crate) struct Part {
    pub(crate) bytes: Range<u64>,
    pub(crate) node: Node,
}

/// Reads one backup.
pub(crate) struct Reader<'a> {
    pub(crate) context: &'a Context,
    pub(crate) repository: &'a Indexed,
    pub(crate) entry: &'a Entry,
    /// Where to look for a blob that is corrupt or not indexed. Only a restore uses this.
    pub(crate) copies: Option<&'a Copies>,
}

impl<'a> Reader<'a> {
    pub(crate) const fn new(
        context: &'a Context,
        repository: &'a Indexed,
        entry: &'a Entry,
    ) -> Self {
        Self {
            context,
            repository,
            entry,
            copies: None,
        }
    }

    pub(crate) fn manifest(&self) -> Result<Manifest> {
        let json = self.content(&self.top_level(MANIFEST)?)?;
        let json: serde_json::Value = serde_json::from_slice(&json).unwrap_or_default();
        if let Some(version) = json["version"]
            .as_u64()
            .filter(|&version| version != FORMAT)
        {
            let message = format!(
                "backup {} has format {version}, and this release reads format {FORMAT}. Upgrade Sanctum",
                self.entry.id
            );
            return Err(Error::new(ErrorKind::Invalid, message));
        }
        let manifest = serde_json::from_value::<Manifest>(json).ok();
        manifest
            .filter(|manifest| manifest.source.size == self.entry.backup.source.size)
            .ok_or_else(|| self.lacks("a valid manifest"))
    }

    /// Only a restore without Sanctum needs this file.
    pub(crate) fn check_size_file(&self) -> Result<()> {
        self.content(&self.top_level(SIZE)?).map(drop)
    }

    /// All folders of pieces, in order.
    pub(crate) fn folders(&self) -> Result<Vec<Part>> {
        self.manifest()?;
        self.folders_without_manifest()
    }

    pub(crate) fn folders_without_manifest(&self) -> Result<Vec<Part>> {
        let all = Part {
            bytes: 0..self.entry.backup.source.size,
            node: self.top_level(PIECES)?,
        };
        self.children(&all, FOLDER_BYTES, folder_name, |part| part.node.is_dir())
    }

    /// All pieces of a folder, in order.
    pub(crate) fn pieces(&self, folder: &Part) -> Result<Vec<Part>> {
        self.children(folder, PIECE_SIZE, piece_name, |Part { bytes, node }| {
            // `restic repair snapshots` empties a file whose data is lost, but keeps its time.
            let zeros = node.meta.size == 0 && node.meta.mtime == Some(ZEROS_TIME);
            node.is_file() && (zeros || node.meta.size == bytes.end - bytes.start)
        })
    }

    /// The content of a file, checked against its hashes.
    pub(crate) fn content(&self, file: &Node) -> Result<Vec<u8>> {
        let mut blobs = Vec::new();
        for id in file.content.iter().flatten() {
            blobs.push(self.blob(BlobType::Data, id)?);
        }
        let content = blobs.concat();
        if content.len() as u64 != file.meta.size {
            return Err(self.lacks(&format!("a part of the file {}", file.name)));
        }
        Ok(content)
    }

    /// The content of a blob, checked against its hash.
    pub(crate) fn blob(&self, kind: BlobType, id: &Id) -> Result<Bytes> {
        let (repository, backend) = (self.repository, &self.context.backend);
        let read = repository.cat_blob(kind, &id.to_hex());
        backend.check()?;
        if let Some(data) = read.ok().filter(|data| id_of(data) == *id) {
            return Ok(data);
        }
        let indexed = match kind {
            BlobType::Data => repository.get_index_entry(&DataId::from(*id)),
            BlobType::Tree => repository.get_index_entry(&TreeId::from(*id)),
        };
        let error = match indexed {
            Ok(blob) => backend.damage.report_pack(*blob.pack),
            Err(_) => self.lacks(&format!("blob {id}")),
        };
        if let Some(copies) = self.copies {
            for (blob, pack) in copies.of(self.context, id)? {
                if let Some(data) = blob.load(backend, *pack)? {
                    return Ok(data.into());
                }
            }
        }
        Err(error)
    }

    fn nodes(&self, tree: &TreeId) -> Result<Vec<Node>> {
        let tree = serde_json::from_slice::<Tree>(&self.blob(BlobType::Tree, tree)?);
        Ok(tree.map_err(|_| self.lacks("a valid tree"))?.nodes)
    }

    /// Reads the data that this backup does not share with `other`, and reports any damage. If there is none, this
    /// backup is restorable whenever `other` is. `done` holds the blobs that were read before.
    pub(crate) fn read_back(&self, other: Option<&Self>, done: &mut HashSet<DataId>) -> Result<()> {
        let service = &self.context.service;
        service.phase("reading back a backup", self.entry.backup.source.size);
        let blobs = |pieces: Vec<Part>| {
            pieces
                .into_iter()
                .flat_map(|piece| piece.node.content)
                .flatten()
        };
        let mut theirs = other
            .map(Self::folders_without_manifest)
            .transpose()?
            .into_iter()
            .flatten();
        for folder in self.folders()? {
            let twin = other.zip(theirs.next());
            if twin
                .as_ref()
                .is_none_or(|(_, twin)| twin.node.subtree != folder.node.subtree)
            {
                let shared = twin.map(|(other, twin)| other.pieces(&twin)).transpose()?;
                let shared: HashSet<_> = blobs(shared.unwrap_or_default()).collect();
                let own = blobs(self.pieces(&folder)?)
                    .filter(|id| !shared.contains(id) && done.insert(*id));
                self.context.for_each(&Vec::from_iter(own), &|id| {
                    unless_damaged(self.blob(BlobType::Data, id)).map(drop)
                })?;
            }
            service.advance(folder.bytes.end - folder.bytes.start);
        }
        Ok(())
    }

    pub(crate) fn top_level(&self, name: &str) -> Result<Node> {
        self.nodes(&self.entry.tree)?
            .into_iter()
            .find(|node| node.name == name)
            .ok_or_else(|| self.lacks(name))
    }

    fn children(
        &self,
        parent: &Part,
        step: u64,
        name: fn(u64) -> String,
        valid: fn(&Part) -> bool,
    ) -> Result<Vec<Part>> {
        let tree = parent
            .node
            .subtree
            .ok_or_else(|| self.lacks_data(parent.bytes.start))?;
        let mut nodes = self.nodes(&tree)?.into_iter();
        let parts = split(parent.bytes.clone(), step).map(|bytes| {
            let offset = bytes.start;
            let node = nodes.next().filter(|node| node.name == name(offset));
            node.map(|node| Part { bytes, node })
                .filter(valid)
                .ok_or_else(|| self.lacks_data(offset))
        });
        parts.collect()
    }

    pub(crate) fn lacks_data(&self, offset: u64) -> Error {
        self.lacks(&format!("the data at byte {offset}"))
    }

    fn lacks(&self, what: &str) -> Error {
        let device = &self.entry.backup.source.device;
        self.context.damaged(format!(
            "backup {} of {device:?} lacks {what}",
            self.entry.id
        ))
    }
}

/// Checks that backups have every piece, and that the pack files with their data exist.
pub(crate) struct Checker {
    packs: HashMap<Id, u64>,
    /// The folders that were found complete.
    complete: HashSet<(Option<TreeId>, Range<u64>)>,
}

impl Checker {
    pub(crate) fn new(context: &Context) -> Result<Self> {
        Ok(Self {
            packs: stored_packs(context)?,
            complete: HashSet::new(),
        })
    }

    /// Counts the packs that are known to be corrupt as missing.
    pub(crate) fn without_corrupt(mut self, context: &Context) -> Self {
        self.packs
            .retain(|id, _| !context.backend.damage.has_pack(id));
        self
    }

    pub(crate) fn check(&mut self, reader: &Reader<'_>) -> Result<()> {
        for folder in reader.folders()? {
            let key = (folder.node.subtree, folder.bytes.clone());
            if self.complete.contains(&key) {
                continue;
            }
            for piece in reader.pieces(&folder)? {
                if let Err(error) = check_piece(reader, &self.packs, &piece)
                    && !has_copies(reader, &piece)?
                {
                    return Err(error);
                }
            }
            self.complete.insert(key);
        }
        Ok(())
    }
}

pub(crate) fn check_complete(
    context: &Context,
    repository: &Indexed,
    entries: &[Entry],
) -> Result<()> {
    let mut checker = Checker::new(context)?;
    entries
        .iter()
        .try_for_each(|entry| checker.check(&Reader::new(context, repository, entry)))
}

fn has_copies(reader: &Reader<'_>, piece: &Part) -> Result<bool> {
    let Some(copies) = reader.copies else {
        return Ok(false);
    };
    let mut blobs = piece.node.content.iter().flatten();
    blobs.try_fold(true, |all, id| {
        Ok(all && !copies.of(reader.context, id)?.is_empty())
    })
}

fn check_piece(reader: &Reader<'_>, packs: &HashMap<Id, u64>, piece: &Part) -> Result<()> {
    let incomplete = || reader.lacks_data(piece.bytes.start);
    let mut length = 0;
    for id in piece.node.content.iter().flatten() {
        let blob = reader
            .repository
            .get_index_entry(id)
            .map_err(|_| incomplete())?;
        let end = u64::from(blob.location.offset) + u64::from(blob.location.length);
        if packs.get(&*blob.pack).is_none_or(|&size| size < end) {
            let pack = Name::In(DATA, *blob.pack);
            return Err(reader
                .context
                .damaged(format!("{pack} is missing or truncated")));
        }
        length += u64::from(blob.data_length());
    }
    (length == piece.node.meta.size)
        .then_some(())
        .ok_or_else(incomplete)
}
