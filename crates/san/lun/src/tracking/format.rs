//! The stored format of tracking, version 1. No I/O.
//!
//! Numbers are little-endian and have 64 bits; checkpoint identifiers have 128. A list starts with
//! its length. A record is [`MAGIC`], the generation, a body, and the CRC-32C of all three. The
//! generation is a random number that changes when tracking restarts, so that files of different
//! histories are never combined.
//!
//! | File | Body |
//! |---|---|
//! | `tracking` | List of (checkpoint, size); list of (holder, checkpoint); current bitmap |
//! | `tracking.ID` | Checkpoint; bitmap. The oldest checkpoint has no file |
//! | `tracking.intent` | One record in each 512-byte sector: the header, then one bit for each region |
//!
//! A bitmap is a list of (region number, 1024 bits). The intent file is overwritten in place, and
//! any mixture of its old and new sectors is valid.

use std::sync::Arc;

use disk::Stamp;

use super::bitmap::{Bitmap, REGION_BYTES};
use super::history::{Checkpoint, CheckpointId, History};

/// The last byte is the format version.
const MAGIC: [u8; 8] = *b"sanCBT\0\x01";
const SECTOR: usize = 512;
/// Bytes of a sector's body.
const SECTOR_BODY: usize = SECTOR - MAGIC.len() - 8 - 4;
const SECTOR_REGIONS: u64 = SECTOR_BODY as u64 * 8;

/// How the device was used when the intent file was last written.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Usage {
    /// Open, and writes do not wait for the intent file.
    Unguarded,
    /// Open at this time, in seconds since 1970. Only earlier releases write it.
    Open { inode: u64, seconds: i64 },
    /// The files cover all changes up to this stamp. A block device has no stamp.
    Stamped(Option<Stamp>),
}

/// The contents of the intent file.
#[derive(Debug)]
pub(super) struct Intent {
    pub(super) generation: u64,
    pub(super) usage: Usage,
    /// Regions that may have unsaved changes, in ascending order.
    pub(super) regions: Vec<u64>,
}

fn seal(generation: u64, body: &[u8]) -> Vec<u8> {
    let mut record = [&MAGIC[..], &generation.to_le_bytes()[..], body].concat();
    record.extend(crc_fast::crc32_iscsi(&record).to_le_bytes());
    record
}

fn put_length(body: &mut Vec<u8>, length: usize) {
    body.extend((length as u64).to_le_bytes());
}

fn put_bitmap(body: &mut Vec<u8>, bitmap: &Bitmap) {
    put_length(body, bitmap.0.len());
    for (region, words) in &bitmap.0 {
        body.extend(region.to_le_bytes());
        body.extend(words.iter().flat_map(|word| word.to_le_bytes()));
    }
}

/// The unread part of a record.
struct Body<'a>(&'a [u8]);

impl<'a> Body<'a> {
    fn of(record: &'a [u8], generation: u64) -> Option<Self> {
        let (record, checksum) = record.split_last_chunk()?;
        let mut body = Self(record.strip_prefix(&MAGIC)?);
        let intact = crc_fast::crc32_iscsi(record) == u32::from_le_bytes(*checksum);
        (intact && body.number()? == generation).then_some(body)
    }

    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.0.split_off(..N)?.try_into().ok()
    }

    fn number(&mut self) -> Option<u64> {
        self.take().map(u64::from_le_bytes)
    }

    fn id(&mut self) -> Option<CheckpointId> {
        self.take().map(u128::from_le_bytes).map(CheckpointId)
    }

    fn text(&mut self) -> Option<String> {
        let length = usize::try_from(self.number()?).ok()?;
        String::from_utf8(self.0.split_off(..length)?.to_vec()).ok()
    }

    fn bitmap(&mut self) -> Option<Arc<Bitmap>> {
        let mut bitmap = Bitmap::default();
        for _ in 0..self.number()? {
            let region = self.number().filter(|n| *n < u64::MAX / REGION_BYTES)?;
            for word in bitmap.0.entry(region).or_default() {
                *word = self.number()?;
            }
        }
        Some(Arc::new(bitmap))
    }
}

pub(super) fn encode_history(generation: u64, history: &History) -> Vec<u8> {
    let mut body = Vec::new();
    put_length(&mut body, history.checkpoints.len());
    for checkpoint in &history.checkpoints {
        body.extend(checkpoint.id.0.to_le_bytes());
        body.extend(checkpoint.size.to_le_bytes());
    }
    put_length(&mut body, history.holds.len());
    for (holder, id) in &history.holds {
        put_length(&mut body, holder.len());
        body.extend(holder.as_bytes());
        body.extend(id.0.to_le_bytes());
    }
    put_bitmap(&mut body, &history.current);
    seal(generation, &body)
}

/// The bitmaps of the checkpoints are left empty.
pub(super) fn decode_history(generation: u64, file: &[u8]) -> Option<History> {
    let mut body = Body::of(file, generation)?;
    let mut history = History::default();
    for _ in 0..body.number()? {
        let (id, size, bitmap) = (body.id()?, body.number()?, Arc::default());
        history.checkpoints.push(Checkpoint { id, size, bitmap });
    }
    for _ in 0..body.number()? {
        history.holds.insert(body.text()?, body.id()?);
    }
    history.current = body.bitmap()?;
    Some(history)
}

pub(super) fn encode_bitmap(generation: u64, checkpoint: &Checkpoint) -> Vec<u8> {
    let mut body = checkpoint.id.0.to_le_bytes().to_vec();
    put_bitmap(&mut body, &checkpoint.bitmap);
    seal(generation, &body)
}

pub(super) fn decode_bitmap(generation: u64, id: CheckpointId, file: &[u8]) -> Option<Arc<Bitmap>> {
    let mut body = Body::of(file, generation)?;
    body.id().filter(|found| *found == id)?;
    body.bitmap()
}

/// The first sector of an intent file of `length` bytes.
pub(super) fn encode_header(generation: u64, usage: Usage, length: u64) -> Vec<u8> {
    let sectors = length / SECTOR as u64 - 1;
    let (kind, inode, seconds, nanoseconds) = match usage {
        Usage::Unguarded => (0, 0, 0, 0),
        Usage::Open { inode, seconds } => (1, inode, seconds, 0),
        Usage::Stamped(None) => (2, 0, 0, 0),
        Usage::Stamped(Some(stamp)) => (3, stamp.inode, stamp.seconds, stamp.nanoseconds),
    };
    let (seconds, nanoseconds) = (seconds.cast_unsigned(), u64::from(nanoseconds));
    let header = [sectors, kind, inode, seconds, nanoseconds];
    let mut header = header.map(u64::to_le_bytes).concat();
    header.resize(SECTOR_BODY, 0);
    seal(generation, &header)
}

/// The file covers all `size` bytes of the device, so marking a region does not extend it.
pub(super) fn encode_intent(intent: &Intent, size: u64) -> Vec<u8> {
    let last = intent.regions.last().copied().unwrap_or(0);
    let sectors = last.max(size / REGION_BYTES) / SECTOR_REGIONS + 1;
    let mut file = encode_header(
        intent.generation,
        intent.usage,
        (sectors + 1) * SECTOR as u64,
    );
    let mut regions = intent.regions.iter().copied().peekable();
    for sector in 0..sectors {
        let mut bits = [0; SECTOR_BODY];
        while let Some(region) = regions.next_if(|region| region / SECTOR_REGIONS == sector) {
            let bit = usize::try_from(region % SECTOR_REGIONS).unwrap_or_default();
            bits[bit / 8] |= 1 << (bit % 8);
        }
        file.extend(seal(intent.generation, &bits));
    }
    file
}

pub(super) fn decode_intent(file: &[u8]) -> Option<Intent> {
    let generation = Body(file.get(MAGIC.len()..)?).number()?;
    let mut sectors = file.chunks(SECTOR);
    let mut header = Body::of(sectors.next()?, generation)?;
    let (count, kind, inode) = (header.number()?, header.number()?, header.number()?);
    let seconds = header.number()?.cast_signed();
    let usage = match kind {
        0 => Usage::Unguarded,
        1 => Usage::Open { inode, seconds },
        2 => Usage::Stamped(None),
        3 => Usage::Stamped(Some(Stamp {
            inode,
            seconds,
            nanoseconds: header.number()?.try_into().ok()?,
        })),
        _ => return None,
    };
    let mut regions = Vec::new();
    for sector in 0..count {
        let bits: [u8; SECTOR_BODY] = Body::of(sectors.next()?, generation)?.take()?;
        let set = (0..SECTOR_BODY * 8).filter(|bit| bits[bit / 8] >> (bit % 8) & 1 == 1);
        regions.extend(set.map(|bit| sector * SECTOR_REGIONS + bit as u64));
    }
    Some(Intent {
        generation,
        usage,
        regions,
    })
}
