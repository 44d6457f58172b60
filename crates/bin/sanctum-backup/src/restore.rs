//! Sends a backup's pieces to the service.

use std::ops::Range;

use backup_protocol::{ErrorKind, Finding, Outcome, Request};
use parking_lot::Mutex;
use rustic_core::repofile::BlobType;

use crate::damage::unless_damaged;
use crate::index::Copies;
use crate::layout::{self, Checker, Part, Reader};
use crate::repository::{Context, Opened};
use crate::{Result, catalogue, limits};

fn with_backup(
    context: &Context,
    repository: Opened,
    id: &str,
    work: impl FnOnce(&Reader<'_>) -> Result<Outcome>,
) -> Result<Outcome> {
    let listed = catalogue::list(context, &repository)?;
    if listed
        .corrupt
        .iter()
        .any(|(file, _)| file.to_hex().as_str() == id)
    {
        return Err(context.damaged(format!("snapshots/{id} is corrupt or truncated")));
    }
    let entry = catalogue::find(&listed.entries, id)?;
    let repository = &context.checked(repository.to_indexed())?;
    let result = work(&Reader {
        context,
        repository,
        entry,
        copies: Some(&Copies::default()),
    });
    let is_damaged = match &result {
        Ok(outcome) => matches!(outcome, Outcome::Restored { lost, .. } if !lost.is_empty()),
        Err(error) => error.kind == ErrorKind::Damaged,
    };
    if is_damaged {
        let finding = Finding::DamagedBackups {
            ids: vec![id.to_owned()],
            is_complete: false,
        };
        context.service.notify(&Request::Finding(finding));
    }
    result
}

pub(crate) fn describe(context: &Context, repository: Opened, id: &str) -> Result<Outcome> {
    with_backup(context, repository, id, |reader| {
        Ok(Outcome::Described(reader.manifest()?.details))
    })
}

pub(crate) fn run(
    context: &Context,
    repository: Opened,
    id: &str,
    test: bool,
    salvage: bool,
) -> Result<Outcome> {
    with_backup(context, repository, id, |reader| {
        if salvage {
            // Refuses a newer format.
            unless_damaged(reader.manifest())?;
        } else {
            // Find missing data before the first write.
            Checker::new(context)?.check(reader)?;
        }
        let phase = if test {
            "testing the restore"
        } else {
            "restoring"
        };
        context
            .service
            .phase(phase, reader.entry.backup.source.size);
        let restore = Restore {
            reader,
            test,
            salvage,
            lost: Mutex::default(),
        };
        let mut bytes = 0;
        for folder in reader.folders_without_manifest()? {
            bytes += restore.folder(&folder)?;
        }
        let mut lost = restore.lost.into_inner();
        lost.sort_unstable_by_key(|range| range.start);
        Ok(Outcome::Restored {
            bytes,
            lost: layout::merge(lost.into_iter()),
        })
    })
}

struct Restore<'a> {
    reader: &'a Reader<'a>,
    test: bool,
    salvage: bool,
    lost: Mutex<Vec<Range<u64>>>,
}

impl Restore<'_> {
    /// In a salvage, damage gives `None`.
    fn tolerate<T>(&self, result: Result<T>) -> Result<Option<T>> {
        if self.salvage {
            unless_damaged(result)
        } else {
            result.map(Some)
        }
    }

    /// Returns the bytes of data in the folder.
    fn folder(&self, folder: &Part) -> Result<u64> {
        let Some(pieces) = self.tolerate(self.reader.pieces(folder))? else {
            self.lost.lock().push(folder.bytes.clone());
            return self.zero(folder.bytes.clone()).map(|()| 0);
        };
        let (empty, filled): (Vec<_>, Vec<_>) = pieces
            .into_iter()
            .partition(|piece| piece.node.meta.size == 0);
        self.reader
            .context
            .for_each(&filled, &|piece| self.piece(piece))?;
        for zeros in layout::merge(empty.into_iter().map(|piece| piece.bytes)) {
            self.zero(zeros)?;
        }
        Ok(filled.iter().map(|piece| piece.node.meta.size).sum())
    }

    fn zero(&self, bytes: Range<u64>) -> Result<()> {
        let service = &self.reader.context.service;
        service.advance(bytes.end - bytes.start);
        if self.test {
            Ok(())
        } else {
            service.zero(bytes)
        }
    }

    fn piece(&self, piece: &Part) -> Result<()> {
        let service = &self.reader.context.service;
        let data = match self.tolerate(self.reader.content(&piece.node))? {
            Some(data) => data,
            None => self.intact_part(piece)?,
        };
        if !self.test {
            service.write(piece.bytes.start, &data)?;
        }
        service.advance(piece.node.meta.size);
        Ok(())
    }

    /// A piece with zeros for its lost blobs. Blobs have a fixed size, so their positions are known.
    fn intact_part(&self, piece: &Part) -> Result<Vec<u8>> {
        let chunks = Vec::from_iter(layout::split(
            piece.bytes.clone(),
            limits::CHUNK_BYTES as u64,
        ));
        let ids = piece
            .node
            .content
            .as_ref()
            .filter(|ids| ids.len() == chunks.len());
        let mut data = Vec::new();
        for (number, bytes) in chunks.into_iter().enumerate() {
            let length = bytes.clone().count();
            let blob =
                ids.map(|ids| unless_damaged(self.reader.blob(BlobType::Data, &ids[number])));
            match blob.transpose()?.flatten() {
                Some(blob) if blob.len() == length => data.extend_from_slice(&blob),
                _ => {
                    data.resize(data.len() + length, 0);
                    self.lost.lock().push(bytes);
                }
            }
        }
        Ok(data)
    }
}
