//! A file system in memory. A power cut keeps a random subset of the sectors and directory changes
//! that were not synced; the end of the process keeps all of them, still unsynced.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use fastrand::Rng;

const SECTOR_LEN: usize = 512;
pub(crate) const SECTOR: u64 = SECTOR_LEN as u64;
type Sector = Arc<[u8; SECTOR_LEN]>;

pub(crate) fn index(number: u64) -> usize {
    usize::try_from(number).unwrap()
}

/// The contents of a file.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Contents {
    pub(crate) len: u64,
    /// The sectors that are not all zeros, by byte offset.
    pub(crate) sectors: BTreeMap<u64, Sector>,
}

impl Contents {
    pub(crate) fn read(&self, buffer: &mut [u8], offset: u64) {
        assert!(offset.is_multiple_of(SECTOR));
        buffer.fill(0);
        for (at, sector) in self.sectors.range(offset..offset + buffer.len() as u64) {
            let rest = &mut buffer[index(at - offset)..];
            let len = rest.len().min(sector.len());
            rest[..len].copy_from_slice(&sector[..len]);
        }
    }

    /// The offsets of the sectors that differ from `earlier`.
    pub(crate) fn differences(&self, earlier: &Self) -> Vec<u64> {
        let all = self.sectors.keys().chain(earlier.sectors.keys()).copied();
        all.filter(|at| *at < self.len && self.sectors.get(at) != earlier.sectors.get(at))
            .collect()
    }

    fn set(&mut self, offset: u64, sector: Option<Sector>) {
        match sector {
            Some(sector) => self.sectors.insert(offset, sector),
            None => self.sectors.remove(&offset),
        };
    }
}

#[derive(Debug, Default)]
pub(crate) struct Inode {
    pub(crate) cached: Contents,
    /// The change time. Without a watch, only other programs advance it, so that the intent file alone must cover own writes.
    pub(crate) version: u32,
    stable: Contents,
    unsynced: Vec<(u64, Option<Sector>)>,
}

impl Inode {
    /// Replaces a range with the same range of `source`.
    pub(crate) fn copy(&mut self, source: &Contents, range: Range<u64>) {
        let old = self.cached.sectors.range(range.clone());
        let both = old.chain(source.sectors.range(range));
        let offsets: Vec<u64> = both.map(|(offset, _)| *offset).collect();
        for offset in offsets {
            let sector = source.sectors.get(&offset).cloned();
            self.cached.set(offset, sector.clone());
            self.unsynced.push((offset, sector));
        }
    }

    pub(crate) fn write(&mut self, bytes: &[u8], offset: u64) {
        assert!(offset.is_multiple_of(SECTOR));
        let (mut source, zeros) = (Contents::default(), [0; SECTOR_LEN]);
        for (number, chunk) in bytes.chunks(zeros.len()).enumerate() {
            if chunk != &zeros[..chunk.len()] {
                let mut sector = zeros;
                sector[..chunk.len()].copy_from_slice(chunk);
                source.set(offset + number as u64 * SECTOR, Some(Arc::new(sector)));
            }
        }
        let end = offset + bytes.len() as u64;
        self.copy(&source, offset..end);
        self.cached.len = self.cached.len.max(end);
    }

    pub(crate) fn zero(&mut self, range: Range<u64>) {
        self.copy(&Contents::default(), range);
    }

    pub(crate) fn set_len(&mut self, len: u64) {
        self.zero(len..u64::MAX);
        self.cached.len = len;
    }

    pub(crate) fn sync(&mut self) {
        self.stable = self.cached.clone();
        self.unsynced.clear();
    }

    fn cut_power(&mut self, rng: &mut Rng) {
        for (offset, sector) in self.unsynced.drain(..).filter(|_| rng.bool()) {
            self.stable.set(offset, sector);
        }
        if rng.bool() {
            self.stable.len = self.cached.len;
        }
        self.stable.sectors.split_off(&self.stable.len);
        self.cached = self.stable.clone();
    }
}

type Names = BTreeMap<String, usize>;

/// An atomic change of a directory: creation, removal or renaming.
#[derive(Debug)]
struct Link {
    removed: Option<String>,
    added: Option<(String, usize)>,
}

impl Link {
    fn apply(&self, names: &mut Names) {
        if let Some(name) = &self.removed {
            names.remove(name);
        }
        names.extend(self.added.clone());
    }
}

/// One directory with its files.
#[derive(Debug, Default)]
pub(crate) struct Storage {
    pub(crate) inodes: Vec<Inode>,
    pub(crate) names: Names,
    stable: Names,
    unsynced: Vec<Link>,
}

impl Storage {
    pub(crate) fn find(&self, name: &str) -> io::Result<usize> {
        Ok(*self.names.get(name).ok_or(io::ErrorKind::NotFound)?)
    }

    pub(crate) fn create(&mut self, name: &str) -> usize {
        let inode = self.inodes.len();
        self.inodes.push(Inode::default());
        self.link(None, Some((name, inode)));
        inode
    }

    pub(crate) fn link(&mut self, removed: Option<&str>, added: Option<(&str, usize)>) {
        let link = Link {
            removed: removed.map(str::to_owned),
            added: added.map(|(name, inode)| (name.to_owned(), inode)),
        };
        link.apply(&mut self.names);
        self.unsynced.push(link);
    }

    pub(crate) fn sync(&mut self) {
        self.stable = self.names.clone();
        self.unsynced.clear();
    }

    pub(crate) fn cut_power(&mut self, rng: &mut Rng) {
        for link in self.unsynced.drain(..).filter(|_| rng.bool()) {
            link.apply(&mut self.stable);
        }
        self.names = self.stable.clone();
        for inode in &mut self.inodes {
            inode.cut_power(rng);
        }
    }
}
