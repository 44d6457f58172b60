//! Harness of the journal of atomic writes, which whoever may write to the folder of an image can make up.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;

use disk::limits::{ATOMIC_BYTES_MAX, ATOMIC_WRITES_MAX};
use disk::{Backing, CacheMode, Provisioning};

const SECTOR: usize = 512;
/// Sectors of the image; each begins as its own number, repeated.
const SECTORS: u8 = 100;
/// Bytes of a record before the sums of its sectors.
const HEAD: usize = 24;

/// Input: records of six bytes each, see `Note::read`. The image is opened with a journal that holds them: they are
/// taken back as a model has it, once, and what is damaged changes nothing.
///
/// # Panics
/// When the image holds something else afterwards.
pub fn journal(data: &[u8]) {
    taken_back(data);
}

/// How many sectors got their old contents back.
pub(crate) fn taken_back(data: &[u8]) -> usize {
    // Part of a record says nothing new, and files cost time.
    let (notes, []) = data.as_chunks() else {
        return 0;
    };
    // In memory where that can be had: a disk's syncs would take most of the time.
    let directory = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir());
    let directory = directory.expect("there is room for it");
    let (image, journal) = (directory.path().join("a"), directory.path().join("j"));
    let mut sectors: Vec<u8> = (0..SECTORS).collect();
    fs::write(&image, contents(&sectors)).expect("there is room for it");
    let slots = usize::try_from(ATOMIC_WRITES_MAX).expect("a few");
    let notes: Vec<Note> = notes.iter().take(slots).map(Note::read).collect();
    let slot = start(ATOMIC_BYTES_MAX as usize) + ATOMIC_BYTES_MAX as usize;
    let file = File::create_new(&journal).expect("there is none");
    file.set_len((slots * slot) as u64)
        .expect("it takes no room");
    for (number, note) in notes.iter().enumerate() {
        let at = (number * slot) as u64;
        file.write_all_at(&note.record(), at)
            .expect("there is room for it");
    }
    drop(file);
    let changed = notes.iter().map(|note| note.take_back(&mut sectors)).sum();
    for time in ["first", "second"] {
        open(&image, &journal);
        let found = fs::read(&image).expect("it is there");
        assert!(found == contents(&sectors), "after the {time} opening");
    }
    changed
}

/// An image whose sectors are full of these bytes.
fn contents(sectors: &[u8]) -> Vec<u8> {
    let sectors: Vec<_> = sectors.iter().map(|byte| [*byte; SECTOR]).collect();
    sectors.into_flattened()
}

fn open(image: &Path, journal: &Path) {
    let backing = Backing::Image {
        path: image.into(),
        size: u64::from(SECTORS) * SECTOR as u64,
        provisioning: Provisioning::Thin,
        block_size: 512,
        read_only: false,
    };
    let disk = disk::open(&backing, CacheMode::WriteThrough).expect("the image is whole");
    disk.maintenance()
        .expect("an image")
        .use_journal(journal)
        .expect("the file has its size");
}

/// Where old contents of so many bytes begin in a record.
const fn start(len: usize) -> usize {
    (HEAD + len / SECTOR * 4).next_multiple_of(SECTOR)
}

/// A record that claims to be of an atomic write.
struct Note {
    offset: u64,
    len: u32,
    /// Sector by sector, over and over: whether the write got there.
    written: u8,
    old: u8,
    /// Where a bit is wrong, if it is.
    damage: Option<usize>,
}

impl Note {
    /// Place in halves of a sector, sectors, which of them were written, what was there, what is damaged (two bytes).
    ///
    /// With the highest bit of those two nothing is damaged, and the record lies under a sum that fits: the last byte
    /// takes the place of one of the length or the offset, and with the next bit of all that are higher in that field.
    fn read(&[place, count, written, old, high, low]: &[u8; 6]) -> Self {
        let mut len = (u32::from(count) * 512).to_le_bytes();
        let mut offset = (u64::from(place) * 256).to_le_bytes();
        let lies = high & 0x80 != 0;
        if lies {
            let from = match high & 0x08 != 0 {
                true => &mut len[usize::from(high & 3)..],
                false => &mut offset[usize::from(high & 7)..],
            };
            let bytes = if high & 0x40 != 0 { from.len() } else { 1 };
            from[..bytes].fill(low);
        }
        let damage = usize::from(u16::from_be_bytes([high, low]));
        Self {
            offset: u64::from_le_bytes(offset),
            len: u32::from_le_bytes(len),
            written,
            old,
            damage: damage.checked_sub(1).filter(|_| !lies),
        }
    }

    /// Bytes of old contents that the record has: more than the image's make no difference.
    fn kept(&self) -> usize {
        (self.len as usize).min(255 * SECTOR)
    }

    /// The first sector.
    const fn first(&self) -> usize {
        (self.offset / SECTOR as u64) as usize
    }

    /// What the write was to fill a sector with: what the image has there, or something that no image has.
    fn brought(&self, sector: usize) -> u8 {
        let is_written = self.written >> (sector % 8) & 1 != 0;
        let there = u8::try_from(self.first() + sector).ok();
        there.filter(|_| is_written).unwrap_or(u8::MAX)
    }

    fn record(&self) -> Vec<u8> {
        let len = self.kept();
        let mut bytes = b"atomic\0\x01\0\0\0\0".to_vec();
        bytes.extend(self.len.to_le_bytes());
        bytes.extend(self.offset.to_le_bytes());
        for sector in 0..len / SECTOR {
            bytes.extend(sum(&[self.brought(sector); SECTOR]));
        }
        bytes.resize(start(len), 0);
        bytes.extend_from_slice(&vec![self.old; len]);
        let sum = sum(&bytes[12..]);
        bytes[8..12].copy_from_slice(&sum);
        if let Some(byte) = self.damage.and_then(|at| bytes.get_mut(at)) {
            *byte ^= 1;
        }
        bytes
    }

    /// What the record does to an image, and to how many sectors.
    fn take_back(&self, sectors: &mut [u8]) -> usize {
        let (first, len) = (self.first(), self.len as usize);
        let is_whole = self.damage.is_none_or(|at| at >= start(len) + len);
        let is_aligned = self.offset.is_multiple_of(512) && len.is_multiple_of(SECTOR);
        let range = sectors.get_mut(first..first + len / SECTOR);
        let (true, true, Some(range)) = (is_whole, is_aligned, range) else {
            return 0;
        };
        let mut changed = 0;
        for (number, sector) in range.iter_mut().enumerate() {
            if *sector == self.brought(number) && *sector != self.old {
                *sector = self.old;
                changed += 1;
            }
        }
        changed
    }
}

fn sum(bytes: &[u8]) -> [u8; 4] {
    crc_fast::crc32_iscsi(bytes).to_le_bytes()
}
