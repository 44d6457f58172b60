//! A record on a disk that is replaced atomically: it alternates between two checksummed slots.
//!
//! A slot holds [`MAGIC`], a CRC-32C of the rest, a sequence number (64 bits), the length (32 bits) and the record.
//! Numbers are big-endian. A torn write damages only the slot that did not hold the current record.

use std::io;

use export::nbd::wire::Fields;

use crate::disk::{BLOCK, Disk};

const MAGIC: u64 = u64::from_be_bytes(*b"SANCTUM1");
const CHECKED_FROM: usize = 12;
const HEADER: usize = 24;

/// The location of two adjacent slots.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Slots {
    pub(crate) offset: u64,
    /// Size of one slot, a multiple of [`BLOCK`].
    pub(crate) size: usize,
}

impl Slots {
    /// The smallest disk that holds both slots.
    pub(crate) const fn end(self) -> u64 {
        self.offset + 2 * self.size as u64
    }

    const fn offset_of(self, sequence: u64) -> u64 {
        self.offset + sequence % 2 * self.size as u64
    }

    /// The current record, if one was ever saved, and the sequence number for the next.
    pub(crate) async fn load(self, disk: &mut Disk) -> io::Result<(Option<Vec<u8>>, u64)> {
        let mut headers = Vec::new();
        for slot in 0..2 {
            let block = disk.read_at(self.offset_of(slot), BLOCK).await?;
            let mut fields = Fields(&block);
            if let (Some(MAGIC), Some(checksum), Some(sequence), Some(len)) =
                (fields.u64(), fields.u32(), fields.u64(), fields.u32())
            {
                headers.push((sequence, slot, HEADER + len as usize, checksum));
            }
        }
        headers.sort_unstable();
        for &(sequence, slot, end, checksum) in headers.iter().rev() {
            let len = end.next_multiple_of(BLOCK).min(self.size);
            let bytes = disk.read_at(self.offset_of(slot), len).await?;
            if bytes.get(CHECKED_FROM..end).map(crc32c::crc32c) == Some(checksum) {
                return Ok((Some(bytes[HEADER..end].to_vec()), sequence.wrapping_add(1)));
            }
        }
        match headers[..] {
            // The first write never began, or was torn.
            [] | [(0, 0, ..)] => Ok((None, 0)),
            _ => Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "both copies of its contents are damaged; restore the VM from a snapshot or backup",
            )),
        }
    }

    /// Saves a record durably. After a failure, repeat the call with the same sequence number.
    pub(crate) async fn save(
        self,
        disk: &mut Disk,
        sequence: u64,
        record: &[u8],
    ) -> io::Result<()> {
        let len = u32::try_from(record.len()).ok();
        let len = len.filter(|_| HEADER + record.len() <= self.size);
        let len = len.ok_or(io::ErrorKind::FileTooLarge)?;
        let checked = [&sequence.to_be_bytes()[..], &len.to_be_bytes(), record].concat();
        let checksum = crc32c::crc32c(&checked).to_be_bytes();
        let mut bytes = [&MAGIC.to_be_bytes()[..], &checksum, &checked].concat();
        bytes.resize(bytes.len().next_multiple_of(BLOCK), 0);
        disk.write(self.offset_of(sequence), &bytes).await
    }
}
