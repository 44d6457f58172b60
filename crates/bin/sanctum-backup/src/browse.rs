//! Reads single chunks of backups on request, for restoring files.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use backup_protocol::{Outcome, Request};
use rustic_core::repofile::BlobType;

use crate::index::Copies;
use crate::layout::{self, Part, Reader};
use crate::repository::{Context, Opened};
use crate::{Result, catalogue, limits};

pub(crate) fn run(context: &Context, repository: Opened, ids: &[String]) -> Result<Outcome> {
    let listed = catalogue::list(context, &repository)?;
    let (repository, copies) = (context.checked(repository.to_indexed())?, Copies::default());
    let mut disks = Vec::new();
    for id in ids {
        let mut reader = Reader::new(context, &repository, catalogue::find(&listed.entries, id)?);
        reader.copies = Some(&copies);
        context
            .service
            .notify(&Request::Details(reader.manifest()?.details));
        disks.push(Disk {
            folders: reader.folders_without_manifest()?,
            pieces: HashMap::new(),
            reader,
        });
    }
    let mut outcome = Ok(());
    loop {
        // A damaged chunk fails only the files in it.
        let (disk, offset) = context.service.next_chunk(outcome)?;
        outcome = disks[disk].send(offset).map_err(|error| error.message);
    }
}

struct Disk<'a> {
    reader: Reader<'a>,
    folders: Vec<Part>,
    /// By the offset of their folder.
    pieces: HashMap<u64, Vec<Part>>,
}

impl Disk<'_> {
    fn send(&mut self, offset: u64) -> Result<()> {
        let reader = &self.reader;
        let (missing, covers) = (
            || reader.lacks_data(offset),
            |part: &&Part| part.bytes.contains(&offset),
        );
        let folder = self.folders.iter().find(covers).ok_or_else(missing)?;
        if self.pieces.len() > limits::BROWSED_FOLDERS {
            self.pieces.clear();
        }
        let pieces = match self.pieces.entry(folder.bytes.start) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(reader.pieces(folder)?),
        };
        let piece = pieces.iter().find(covers).ok_or_else(missing)?;
        if piece.node.meta.size == 0 {
            return Ok(());
        }
        // The index has the length of each blob, which shows where the blob is in the piece.
        let chunks = layout::split(piece.bytes.clone(), limits::CHUNK_BYTES as u64);
        for (bytes, id) in chunks.zip(piece.node.content.iter().flatten()) {
            let length = bytes.end - bytes.start;
            if bytes.start == offset {
                let data = reader.blob(BlobType::Data, id)?;
                if data.len() as u64 == length {
                    return reader.context.service.write(offset, &data);
                }
            } else if reader
                .repository
                .get_index_entry(id)
                .is_ok_and(|blob| u64::from(blob.data_length()) != length)
            {
                break;
            }
        }
        // The piece was stored with another chunk size.
        let data = reader.content(&piece.node)?;
        let mut chunks = data
            .chunks(limits::CHUNK_BYTES)
            .zip(piece.bytes.clone().step_by(limits::CHUNK_BYTES));
        let (chunk, _) = chunks
            .find(|(_, start)| *start == offset)
            .ok_or_else(missing)?;
        reader.context.service.write(offset, chunk)
    }
}
