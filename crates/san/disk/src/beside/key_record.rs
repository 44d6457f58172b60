//! Recognizes encrypted data whose sidecar file is lost.
//!
//! An encrypted image has no header, so there are two other kinds of evidence:
//!
//! - The contents. Ciphertext looks random, and only the right key turns it into sectors that do not.
//! - A record `DATA_DIR/devices/key-*.json` for each encrypted image or disk, which outlives the device as the key does.
//!   It decides when the plaintext looks random too.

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

/// A sample is the first [`SAMPLE_READS`] allocated pieces of this size.
const SAMPLE_PIECE_BYTES: usize = 64 << 10;
const SAMPLE_READS: usize = 64;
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
        let record = Self {
            sidecar: sidecar.into(),
            birth: birth(path),
            naa: Hex(state.naa),
            key_check,
        };
        let file = record.path(data_dir);
        if Self::read(&file).as_ref() == Some(&record) {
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
        let entries = data_dir.join("devices").read_dir().ok()?.flatten();
        entries
            .filter(|entry| entry.file_name().as_encoded_bytes().starts_with(b"key-"))
            .filter_map(|entry| Self::read(&entry.path()))
            .filter(|record| matches(record).contains(&true))
            .max_by_key(matches)
    }

    fn read(file: &Path) -> Option<Self> {
        serde_json::from_slice(&Files.read(file).ok()??).ok()
    }
}

fn birth(path: &Path) -> Option<(u64, i64, u32)> {
    FileId::at(path).ok().filter(|_| path.is_file())?.birth()
}

/// The first sectors of a file or disk that are not zero, with their offsets.
#[derive(Debug, Default)]
pub struct Sample(Vec<(u64, [u8; UNIT])>);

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
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = std::fs::File::from(rustix::fs::open(path, flags, Mode::empty())?);
        let (mut sectors, mut buffer, mut offset) = (Vec::new(), vec![0; SAMPLE_PIECE_BYTES], 0);
        for _ in 0..SAMPLE_READS {
            match rustix::fs::seek(file.as_fd(), SeekFrom::Data(offset)) {
                Ok(data) => offset = data - data % UNIT as u64,
                Err(Errno::NXIO) => break,
                // A block device does not report holes.
                Err(_) => {}
            }
            let length = file.read_at(&mut buffer, offset)?;
            for sector in buffer[..length].as_chunks::<UNIT>().0 {
                if *sector != [0; UNIT] {
                    sectors.push((offset, *sector));
                }
                offset += UNIT as u64;
            }
        }
        Ok(Self(sectors))
    }

    /// Whether no data was found.
    pub const fn is_blank(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the contents prove that `key` encrypts them.
    pub fn proves(&self, key: &Key) -> bool {
        let decrypt = decrypter(key);
        self.0.iter().copied().any(|(offset, mut sector)| {
            decrypt(offset, &mut sector);
            !looks_random(&sector)
        })
    }

    /// Whether the data can be served with `key`, or without encryption if there is no key.
    pub fn fits(&self, key: Option<&Key>, record: Option<&KeyRecord>) -> bool {
        let is_random = self.0.iter().all(|(_, sector)| looks_random(sector));
        let recorded = record.filter(|_| is_random).map(|record| record.key_check);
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
