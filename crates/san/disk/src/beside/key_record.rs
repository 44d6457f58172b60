//! Recognizes encrypted data whose sidecar file is lost.
//!
//! An encrypted image has no header, so there are two other kinds of evidence:
//!
//! - The contents. Ciphertext looks random, and only the right key turns it into sectors that do not.
//! - A record `DATA_DIR/devices/key-*.json` for each encrypted image or disk, which outlives the device as the key does.
//!   It decides when the plaintext looks random too.
//!
//! Random data that matches no record may still be a copy of a recorded device: see [`KeyRecord::may_be_copied_to`].

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags, SeekFrom};
use rustix::io::Errno;
use scsi::epoch::Hex;
use serde::{Deserialize, Serialize};

use super::storage::{Files, Storage};
use super::{Beside, key};
use crate::encrypted::xts::UNIT;
use crate::{DeviceError, FileId, Key, decrypter};

/// A sample is [`SAMPLE_READS`] allocated pieces of this size, from the first data on.
const SAMPLE_PIECE_BYTES: usize = 64 << 10;
const SAMPLE_READS: usize = 64;
/// Pieces of zeros that are skipped in search of the first data: 256 MiB.
const BLANK_READS: usize = 4096;
/// A random sector has 221 different byte values, with a standard deviation of 4.5.
const RANDOM_VALUES: std::ops::Range<usize> = 160..256;

/// Which key encrypts an image or disk. It holds no secret.
#[derive(Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct KeyRecord {
    sidecar: PathBuf,
    /// The inode and creation time, which identify an image after it is renamed.
    birth: Option<(u64, i64, u32)>,
    naa: Hex<16>,
    key_check: Hex<16>,
    /// The smallest size that the device has had.
    #[serde(default)]
    size: u64,
}

impl KeyRecord {
    /// The path of the record that belongs to a sidecar file.
    pub fn file(sidecar: &Path, data_dir: &Path) -> PathBuf {
        key::file(data_dir, &key::of_name("key", &sidecar.to_string_lossy()))
    }

    /// The path of this record.
    pub fn path(&self, data_dir: &Path) -> PathBuf {
        Self::file(&self.sidecar, data_dir)
    }

    /// Records the key of the image or disk at `path`, if it is encrypted. Blocks.
    ///
    /// # Errors
    /// The record cannot be written.
    pub fn save(path: &Path, sidecar: &Path, state: &Beside, data_dir: &Path) -> io::Result<()> {
        let Some(key_check) = state.key_check else {
            return Ok(());
        };
        let file = Self::file(sidecar, data_dir);
        let (old, size) = (Self::read(&file), size_of(path)?);
        let record = Self {
            size: old.as_ref().map_or(size, |old| old.size.min(size)),
            sidecar: sidecar.into(),
            birth: birth(path),
            naa: Hex(state.naa),
            key_check,
        };
        if old.as_ref() == Some(&record) {
            return Ok(());
        }
        Files.make_directory(&data_dir.join("devices"))?;
        Ok(Files.replace(&file, &serde_json::to_vec(&record)?)?)
    }

    /// The record of the same file, or else of the same NAA identifier, or else of the same location. Blocks.
    pub fn find(device: &san_config::Device, sidecar: &Path, data_dir: &Path) -> Option<Self> {
        let birth = birth(device.backing.path()?);
        let matches = |record: &Self| {
            [
                birth.is_some() && record.birth == birth,
                device.naa.is_some_and(|naa| naa.0 == record.naa.0),
                record.sidecar == sidecar,
            ]
        };
        Self::all(data_dir)
            .filter(|record| matches(record).contains(&true))
            .max_by_key(matches)
    }

    /// Whether the file or disk at `path` is large enough to be a copy of an encrypted device. Blocks.
    pub fn may_be_copied_to(path: &Path, data_dir: &Path) -> bool {
        Self::all(data_dir).any(|record| record.size <= size_of(path).unwrap_or(u64::MAX))
    }

    fn all(data_dir: &Path) -> impl Iterator<Item = Self> {
        let entries = data_dir.join("devices").read_dir().into_iter().flatten();
        entries
            .flatten()
            .filter(|entry| entry.file_name().as_encoded_bytes().starts_with(b"key-"))
            .filter_map(|entry| Self::read(&entry.path()))
    }

    fn read(file: &Path) -> Option<Self> {
        serde_json::from_slice(&Files.read(file).ok()??).ok()
    }
}

fn open(path: &Path) -> io::Result<File> {
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    Ok(rustix::fs::open(path, flags, Mode::empty())?.into())
}

fn size_of(path: &Path) -> io::Result<u64> {
    Ok(rustix::fs::seek(open(path)?, SeekFrom::End(0))?)
}

pub(super) fn birth(path: &Path) -> Option<(u64, i64, u32)> {
    FileId::at(path).ok().filter(|_| path.is_file())?.birth()
}

/// The first sectors of a file or disk that are not zero, with their offsets.
#[derive(Debug, Default)]
pub struct Sample {
    sectors: Vec<(u64, [u8; UNIT])>,
    /// There may be data that was not read.
    is_partial: bool,
}

impl Sample {
    /// Reads a sample. A missing file gives a blank sample. Blocks.
    ///
    /// # Errors
    /// [`DeviceError::Inspect`].
    pub fn of(path: &Path) -> Result<Self, DeviceError> {
        match Self::read(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Self::default()),
            read => read.map_err(|source| DeviceError::Inspect {
                path: path.into(),
                what: "the contents",
                source,
            }),
        }
    }

    fn read(path: &Path) -> io::Result<Self> {
        let file = open(path)?;
        let size = rustix::fs::seek(&file, SeekFrom::End(0))?;
        let (mut sample, mut offset, mut blank, mut reads) = (Self::default(), 0, 0, 0);
        while offset < size && blank < BLANK_READS && reads < SAMPLE_READS {
            match rustix::fs::seek(file.as_fd(), SeekFrom::Data(offset)) {
                Ok(data) => offset = data,
                Err(Errno::NXIO) => return Ok(sample),
                // A block device does not report holes.
                Err(_) => {}
            }
            sample.sectors.extend(Self::piece(&file, offset)?.sectors);
            offset += SAMPLE_PIECE_BYTES as u64;
            match sample.is_empty() {
                true => blank += 1,
                false => reads += 1,
            }
        }
        sample.is_partial = offset < size;
        if sample.is_partial && sample.is_empty() {
            let step = (size - offset) / SAMPLE_READS as u64;
            for number in 0..SAMPLE_READS as u64 {
                let piece = Self::piece(&file, size - SAMPLE_PIECE_BYTES as u64 - number * step)?;
                // Plain data this far into a disk proves nothing: it can be older than the encryption.
                if piece.is_random() {
                    sample.sectors.extend(piece.sectors);
                }
            }
        }
        Ok(sample)
    }

    fn piece(file: &File, offset: u64) -> io::Result<Self> {
        let (offset, mut buffer) = (offset - offset % UNIT as u64, vec![0; SAMPLE_PIECE_BYTES]);
        let length = file.read_at(&mut buffer, offset)?;
        let sectors = (offset..)
            .step_by(UNIT)
            .zip(buffer[..length].as_chunks::<UNIT>().0);
        let used = sectors.filter(|(_, sector)| **sector != [0; UNIT]);
        Ok(Self {
            sectors: used.map(|(offset, sector)| (offset, *sector)).collect(),
            is_partial: true,
        })
    }

    /// Whether no data was found.
    pub const fn is_empty(&self) -> bool {
        self.sectors.is_empty()
    }

    /// Whether the whole file or disk is known to hold no data.
    pub const fn is_blank(&self) -> bool {
        self.is_empty() && !self.is_partial
    }

    /// Whether data was found, and all of it could be ciphertext.
    pub fn is_random(&self) -> bool {
        !self.is_empty() && self.sectors.iter().all(|(_, sector)| looks_random(sector))
    }

    /// Whether the contents prove that `key` encrypts them.
    pub fn proves(&self, key: &Key) -> bool {
        let decrypt = decrypter(key);
        self.sectors.iter().copied().any(|(offset, mut sector)| {
            decrypt(offset, &mut sector);
            !looks_random(&sector)
        })
    }

    /// Whether the data can be served with `key`, or without encryption if there is no key.
    pub fn fits(&self, key: Option<&Key>, record: Option<&KeyRecord>) -> bool {
        let recorded = record
            .filter(|_| self.is_empty() || self.is_random())
            .map(|record| record.key_check);
        self.is_blank()
            || recorded == key.map(Key::check)
            || key.is_some_and(|key| self.proves(key))
    }
}

fn looks_random(sector: &[u8; UNIT]) -> bool {
    let mut seen = [false; 256];
    for byte in sector {
        seen[usize::from(*byte)] = true;
    }
    RANDOM_VALUES.contains(&seen.iter().filter(|seen| **seen).count())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_format_is_read() {
        let stored = r#"{"sidecar":"/srv/a.img.sanctum","birth":[12,1798632000,5],
            "naa":"60606060606060606060606060606060","key_check":"07070707070707070707070707070707"}"#;
        let record: KeyRecord = serde_json::from_str(stored).unwrap();
        assert_eq!((record.naa.0, record.key_check.0), ([0x60; 16], [7; 16]));
    }
}
