//! Reads and writes pack files blob by blob, to find and save the intact part of a damaged pack.
//!
//! A pack holds encrypted blobs, an encrypted header that lists them, and the header's length.

use std::num::NonZeroU32;
use std::ops::Range;

use rustic_core::Id;
use rustic_core::repofile::BlobType;
use serde::{Deserialize, Serialize};

use crate::Result;
use crate::backend::{Backend, id_of};
use crate::cipher::Cipher;
use crate::store::{DATA, Name};

/// Bytes that encryption adds.
const OVERHEAD: u64 = 32;
/// Flags in the first byte of a header entry.
const TREE: u8 = 1;
const COMPRESSED: u8 = 2;

/// A blob's entry in an index file.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) struct Blob {
    pub(crate) id: Id,
    #[serde(rename = "type")]
    kind: BlobType,
    offset: u64,
    length: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    uncompressed_length: Option<NonZeroU32>,
}

/// A pack's entry in an index file.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Pack {
    pub(crate) id: Id,
    pub(crate) blobs: Vec<Blob>,
}

/// Blobs with their encrypted bytes.
pub(crate) type Blobs = Vec<(Blob, Vec<u8>)>;

fn read(backend: &Backend, pack: Id, range: Option<&Range<u64>>) -> Result<Vec<u8>> {
    Ok(backend
        .store
        .read(Name::In(DATA, pack), range)?
        .unwrap_or_default())
}

impl Blob {
    /// A tree and a data blob with the same content are different blobs.
    pub(crate) fn key(&self) -> (bool, Id) {
        (self.kind == BlobType::Tree, self.id)
    }

    fn range(&self) -> Range<u64> {
        self.offset..self.offset + u64::from(self.length)
    }

    fn decode(&self, cipher: &Cipher, sealed: &[u8]) -> Option<Vec<u8>> {
        let mut data = cipher.decrypt(sealed)?;
        if let Some(length) = self.uncompressed_length {
            data = zstd::bulk::decompress(&data, length.get() as usize).ok()?;
        }
        (id_of(&data) == self.id).then_some(data)
    }

    /// The content, or `None` if it is corrupt or missing.
    pub(crate) fn load(&self, backend: &Backend, pack: Id) -> Result<Option<Vec<u8>>> {
        Ok(self.decode(
            backend.cipher()?,
            &read(backend, pack, Some(&self.range()))?,
        ))
    }

    fn header_entry(&self) -> Vec<u8> {
        let kind = if self.kind == BlobType::Tree { TREE } else { 0 };
        let mut entry = vec![kind | self.uncompressed_length.map_or(0, |_| COMPRESSED)];
        entry.extend(self.length.to_le_bytes());
        entry.extend(
            self.uncompressed_length
                .iter()
                .flat_map(|length| length.get().to_le_bytes()),
        );
        // rustic exposes an ID only as text.
        let hex = self.id.to_hex();
        entry.extend((0..32).flat_map(|at| u8::from_str_radix(&hex[2 * at..][..2], 16)));
        entry
    }
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    bytes.split_off(..N)?.try_into().ok()
}

fn parse_header(mut header: &[u8]) -> Option<Vec<Blob>> {
    let (mut blobs, mut offset) = (Vec::new(), 0);
    while let Some([flags]) = take(&mut header) {
        let length = u32::from_le_bytes(take(&mut header)?);
        let uncompressed_length = match flags & COMPRESSED {
            0 => None,
            _ => NonZeroU32::new(u32::from_le_bytes(take(&mut header)?)),
        };
        let kind = if flags & TREE == 0 {
            BlobType::Data
        } else {
            BlobType::Tree
        };
        let id = Id::new(take(&mut header)?);
        blobs.push(Blob {
            id,
            kind,
            offset,
            length,
            uncompressed_length,
        });
        offset += u64::from(length);
    }
    Some(blobs)
}

impl Pack {
    /// Reads the header of a pack file of `size` bytes. A damaged header gives no blobs.
    pub(crate) fn from_header(backend: &Backend, id: Id, size: u64) -> Result<Self> {
        let mut header = None;
        if let Some(end) = size.checked_sub(4)
            && let Ok(length) = read(backend, id, Some(&(end..size)))?.try_into()
            && let Some(start) = end.checked_sub(u32::from_le_bytes(length).into())
            && start < end
        {
            header = backend
                .cipher()?
                .decrypt(&read(backend, id, Some(&(start..end)))?);
        }
        let blobs = header
            .and_then(|header| parse_header(&header))
            .unwrap_or_default();
        Ok(Self { id, blobs })
    }

    pub(crate) fn has_trees(&self) -> bool {
        self.blobs.iter().any(|blob| blob.kind == BlobType::Tree)
    }

    /// The size that the file should have.
    pub(crate) fn size(&self) -> u64 {
        let entry =
            |blob: &Blob| u64::from(blob.length) + blob.uncompressed_length.map_or(37, |_| 41);
        self.blobs.iter().map(entry).sum::<u64>() + OVERHEAD + 4
    }

    /// Reads the pack. Returns whether it is intact, and its intact blobs.
    pub(crate) fn inspect(&self, backend: &Backend) -> Result<(bool, Blobs)> {
        let (data, mut intact) = (read(backend, self.id, None)?, Blobs::new());
        for blob in &self.blobs {
            let start = usize::try_from(blob.offset).ok();
            let sealed =
                match start.and_then(|start| data.get(start..)?.get(..blob.length as usize)) {
                    Some(sealed) => sealed.to_vec(),
                    // One bad sector fails the read of the whole file.
                    None => read(backend, self.id, Some(&blob.range()))?,
                };
            if blob.decode(backend.cipher()?, &sealed).is_some() {
                intact.push((*blob, sealed));
            }
        }
        Ok((
            intact.len() == self.blobs.len() && id_of(&data) == self.id,
            intact,
        ))
    }

    /// Stores blobs as a new pack.
    pub(crate) fn write(backend: &Backend, content: Blobs) -> Result<Self> {
        let (mut data, mut blobs) = (Vec::new(), Vec::new());
        for (blob, sealed) in content {
            blobs.push(Blob {
                offset: data.len() as u64,
                ..blob
            });
            data.extend(sealed);
        }
        let header = Vec::from_iter(blobs.iter().flat_map(Blob::header_entry));
        let header = backend.cipher()?.encrypt(&header)?;
        data.extend(&header);
        data.extend(&header.len().to_le_bytes()[..4]);
        Ok(Self {
            id: backend.add(DATA, data)?,
            blobs,
        })
    }
}
