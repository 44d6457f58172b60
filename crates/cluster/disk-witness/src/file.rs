//! The store's file, as a range of the LUN.
//!
//! Reads fetch whole chunks, because redb reads every page after a crash, and a takeover cannot wait for a round trip for each.
//! Changed pages are written together, with FUA. A flush would not do: it succeeds after an array has lost its cache.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fmt;
use std::io;
use std::ops::Range;

use consensus::{BackendError, StorageBackend};
use parking_lot::Mutex;

use crate::layout::{LENGTH, PAGE, STORE, STORE_BYTES_MAX, length_page};

/// One bit of [`Chunk::dirty`] for each page.
const CHUNK: usize = 64 * PAGE;
/// The cache holds 16 MiB.
const CHUNKS_MAX: usize = 64;

/// Blocking I/O of whole pages.
pub(crate) trait Pages: Send + Sync + 'static {
    fn read(&self, offset: u64, length: usize) -> io::Result<Vec<u8>>;
    /// Writes the pieces in any order. They are durable when it returns.
    fn write(&self, pieces: &[(u64, &[u8])]) -> io::Result<()>;
}

pub(crate) struct File<P> {
    pages: P,
    cache: Mutex<Cache>,
}

struct Cache {
    length: u64,
    /// By their offset on the LUN.
    chunks: BTreeMap<u64, Chunk>,
}

struct Chunk {
    bytes: Vec<u8>,
    dirty: u64,
}

impl Chunk {
    /// Returns the bytes for a change.
    fn change(&mut self, range: Range<usize>) -> &mut [u8] {
        for page in range.start / PAGE..range.end.div_ceil(PAGE) {
            self.dirty |= 1 << page;
        }
        &mut self.bytes[range]
    }

    fn dirty_runs(&self) -> impl Iterator<Item = (u64, &[u8])> {
        let mut left = self.dirty;
        std::iter::from_fn(move || {
            let first = (left != 0).then(|| left.trailing_zeros())?;
            let end = first + (left >> first).trailing_ones();
            left &= u64::MAX.unbounded_shl(end);
            let range = first as usize * PAGE..end as usize * PAGE;
            Some((range.start as u64, &self.bytes[range]))
        })
    }
}

impl<P> fmt::Debug for File<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("File").finish_non_exhaustive()
    }
}

impl<P: Pages> File<P> {
    pub(crate) fn new(pages: P, length: u64) -> Self {
        let chunks = BTreeMap::new();
        let cache = Mutex::new(Cache { length, chunks });
        Self { pages, cache }
    }

    fn write_back(&self, cache: &mut Cache) -> io::Result<()> {
        let runs = cache.chunks.iter().flat_map(|(start, chunk)| {
            let runs = chunk.dirty_runs();
            runs.map(move |(offset, bytes)| (start + offset, bytes))
        });
        self.pages.write(&Vec::from_iter(runs))?;
        cache.chunks.values_mut().for_each(|chunk| chunk.dirty = 0);
        Ok(())
    }

    /// Calls `visit` for each chunk of a range of the file, with the part of the chunk, and that part's place in the range.
    fn each(
        &self,
        cache: &mut Cache,
        range: Range<u64>,
        mut visit: impl FnMut(&mut Chunk, Range<usize>, usize),
    ) -> io::Result<()> {
        let (mut next, mut done) = (STORE + range.start, 0);
        while next < STORE + range.end {
            let start = next - next % CHUNK as u64;
            if cache.chunks.len() >= CHUNKS_MAX && !cache.chunks.contains_key(&start) {
                self.write_back(cache)?;
                cache.chunks.clear();
            }
            let is_in_file = start < STORE + cache.length;
            let chunk = match cache.chunks.entry(start) {
                Entry::Occupied(entry) => entry.into_mut(),
                Entry::Vacant(entry) => {
                    let bytes = match is_in_file {
                        true => self.pages.read(start, CHUNK)?,
                        false => vec![0; CHUNK],
                    };
                    entry.insert(Chunk { bytes, dirty: 0 })
                }
            };
            let within = |offset| usize::try_from(offset - start).map_or(CHUNK, |it| it.min(CHUNK));
            let part = within(next)..within(STORE + range.end);
            let count = part.len();
            visit(chunk, part, done);
            (next, done) = (next + count as u64, done + count);
        }
        Ok(())
    }
}

fn inside(cache: &Cache, offset: u64, length: usize) -> io::Result<Range<u64>> {
    let end = offset.checked_add(length as u64);
    let end = end.filter(|end| *end <= cache.length);
    Ok(offset..end.ok_or(io::ErrorKind::UnexpectedEof)?)
}

impl<P: Pages> StorageBackend for File<P> {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.cache.lock().length)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let cache = &mut *self.cache.lock();
        let range = inside(cache, offset, out.len())?;
        Ok(self.each(cache, range, |chunk, part, done| {
            out[done..done + part.len()].copy_from_slice(&chunk.bytes[part]);
        })?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let cache = &mut *self.cache.lock();
        let range = inside(cache, offset, data.len())?;
        Ok(self.each(cache, range, |chunk, part, done| {
            let data = &data[done..done + part.len()];
            chunk.change(part).copy_from_slice(data);
        })?)
    }

    /// The new range is zero on the LUN before the length covers it.
    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        if length > STORE_BYTES_MAX {
            return Err(io::Error::from(io::ErrorKind::FileTooLarge).into());
        }
        let cache = &mut *self.cache.lock();
        let added = cache.length..length;
        self.each(cache, added, |chunk, part, _| chunk.change(part).fill(0))?;
        self.write_back(cache)?;
        self.pages.write(&[(LENGTH, &length_page(length))])?;
        cache.length = length;
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.write_back(&mut self.cache.lock())?)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use consensus::{ClusterId, Identity, Store, VoterId};

    use super::*;
    use crate::layout::parse_length;

    const LIMIT: usize = 24 << 20;

    /// A LUN that was used before.
    #[derive(Clone)]
    struct Used(Arc<Mutex<Vec<u8>>>);

    impl Used {
        fn new() -> Self {
            Self(Arc::new(Mutex::new(vec![0xee; LIMIT + (5 << 20)])))
        }

        fn reopen(&self) -> File<Self> {
            let length = parse_length(&self.0.lock()).unwrap();
            File::new(self.clone(), length)
        }
    }

    fn pages(offset: u64, length: usize) -> Range<usize> {
        let start = usize::try_from(offset).unwrap();
        assert!(start % PAGE == 0 && length.is_multiple_of(PAGE) && length > 0);
        start..start + length
    }

    impl Pages for Used {
        fn read(&self, offset: u64, length: usize) -> io::Result<Vec<u8>> {
            Ok(self.0.lock()[pages(offset, length)].to_vec())
        }

        fn write(&self, pieces: &[(u64, &[u8])]) -> io::Result<()> {
            for (offset, bytes) in pieces {
                assert!(*offset == LENGTH || *offset >= STORE);
                self.0.lock()[pages(*offset, bytes.len())].copy_from_slice(bytes);
            }
            Ok(())
        }
    }

    fn content(file: &File<Used>) -> Vec<u8> {
        let mut bytes = vec![0; usize::try_from(file.len().unwrap()).unwrap()];
        file.read(0, &mut bytes).unwrap();
        bytes
    }

    #[test]
    fn it_behaves_like_a_file_and_the_next_holder_reads_what_was_synced() {
        let (lun, mut random) = (Used::new(), fastrand::Rng::with_seed(1));
        let (mut file, mut model) = (File::new(lun.clone(), 0), Vec::new());
        for round in 0..24 {
            model.resize(random.usize(1..LIMIT), 0);
            file.set_len(model.len() as u64).unwrap();
            for _ in 0..150 {
                let start = random.usize(..model.len());
                let count = random.usize(..CHUNK * 2) >> random.u32(..12);
                let end = model.len().min(start + count);
                model[start..end].fill(random.u8(..));
                file.write(start as u64, &model[start..end]).unwrap();
            }
            if round % 2 == 0 {
                file.sync_data().unwrap();
                file = lun.reopen();
            }
            assert!(content(&file) == model, "round {round}");
            assert!(file.cache.lock().chunks.len() <= CHUNKS_MAX);
        }
        assert!(file.read(model.len() as u64, &mut [0]).is_err());
        assert!(file.write(u64::MAX, &[0]).is_err());
        assert!(file.set_len(STORE_BYTES_MAX + 1).is_err());
    }

    #[test]
    fn a_store_opens_only_where_one_was_created() {
        let lun = Used::new();
        assert!(Store::open_on(File::new(lun.clone(), 0)).is_err());
        let (cluster, voter) = (ClusterId(1), VoterId(2));
        Store::create_on(File::new(lun.clone(), 0), Identity { cluster, voter }).unwrap();
        assert_eq!(
            Store::open_on(lun.reopen()).unwrap().identity().voter,
            voter
        );
    }
}
