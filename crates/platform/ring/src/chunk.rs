//! Page-aligned chunks of memory for data that is too large for the processor's caches: a RAM disk.
//!
//! Chunks are cut from large mappings, because the allocator would waste a page to align each, and
//! a mapping for each would exceed `vm.max_map_count`. A dropped chunk returns its pages to the
//! system; only its address is kept for reuse.

#![expect(
    unsafe_code,
    reason = "anonymous mappings and cache control instructions"
)]

use std::fmt;
use std::ops::{Deref, DerefMut};

use parking_lot::Mutex;
use rustix::mm::{Advice, MapFlags, ProtFlags, madvise, mmap_anonymous};

/// Bytes of a chunk: a multiple of every page size in use.
pub const CHUNK_BYTES: usize = 64 << 10;
/// Bytes of address space that are mapped at a time.
const MAPPING_BYTES: usize = 256 * CHUNK_BYTES;

/// Unused chunks. They read as zeros.
static FREE: Mutex<Vec<&'static mut [u8]>> = Mutex::new(Vec::new());

/// [`CHUNK_BYTES`] bytes of memory.
pub struct Chunk(&'static mut [u8]);

impl Chunk {
    /// A chunk of zeros, or `None` if the system refuses more memory.
    pub fn zeroed() -> Option<Self> {
        let mut free = FREE.lock();
        if free.is_empty() {
            let access = ProtFlags::READ | ProtFlags::WRITE;
            // SAFETY: the kernel picks an unused address. The mapping is zeroed, is never unmapped,
            // and has no other reference.
            let mapping = unsafe {
                let start = mmap_anonymous(
                    std::ptr::null_mut(),
                    MAPPING_BYTES,
                    access,
                    MapFlags::PRIVATE,
                );
                std::slice::from_raw_parts_mut(start.ok()?.cast::<u8>(), MAPPING_BYTES)
            };
            free.extend(mapping.rchunks_exact_mut(CHUNK_BYTES));
        }
        free.pop().map(Self)
    }

    /// Copies `bytes` to `offset`, without first loading the old contents into the cache.
    ///
    /// # Panics
    /// If they do not fit.
    pub fn store(&mut self, offset: usize, bytes: &[u8]) {
        let target = &mut self[offset..offset + bytes.len()];
        #[cfg(target_arch = "x86_64")]
        if (offset | bytes.len()).is_multiple_of(64) {
            use std::arch::x86_64::{_mm_loadu_si128, _mm_sfence, _mm_stream_si128};
            // SAFETY: x86-64 has SSE2. Each piece has 16 bytes, and those of the target are aligned
            // like `offset`. The fence comes before any other access to the target.
            unsafe {
                for (to, from) in target
                    .as_chunks_mut::<64>()
                    .0
                    .iter_mut()
                    .zip(bytes.as_chunks::<64>().0)
                {
                    for at in [0, 16, 32, 48] {
                        let value = _mm_loadu_si128(from[at..].as_ptr().cast());
                        _mm_stream_si128(to[at..].as_mut_ptr().cast(), value);
                    }
                }
                _mm_sfence();
            }
            return;
        }
        target.copy_from_slice(bytes);
    }
}

/// Starts to load the cache line of `value`, without waiting for it.
#[inline]
pub fn prefetch<T>(value: &T) {
    #[cfg(target_arch = "x86_64")]
    // SAFETY: x86-64 has SSE, and a prefetch changes no memory.
    unsafe {
        use std::arch::x86_64::{_MM_HINT_T1, _mm_prefetch};
        _mm_prefetch::<_MM_HINT_T1>(std::ptr::from_ref(value).cast());
    }
    #[cfg(not(target_arch = "x86_64"))]
    let _ = value;
}

impl Deref for Chunk {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        self.0
    }
}

impl DerefMut for Chunk {
    fn deref_mut(&mut self) -> &mut [u8] {
        self.0
    }
}

/// Omits the contents, which are an initiator's data.
impl fmt::Debug for Chunk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Chunk")
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        let bytes = std::mem::take(&mut self.0);
        // SAFETY: these are whole pages with no other reference. They stay mapped and read as zeros.
        let released = rustix::param::page_size() <= CHUNK_BYTES
            && unsafe {
                madvise(
                    bytes.as_mut_ptr().cast(),
                    bytes.len(),
                    Advice::LinuxDontNeed,
                )
            }
            .is_ok();
        // Locked memory cannot be released.
        if !released {
            bytes.fill(0);
        }
        FREE.lock().push(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_changes_only_its_range_of_a_zeroed_chunk() {
        let data: Vec<u8> = (1..=251).cycle().take(CHUNK_BYTES + 1).collect();
        // Later cases reuse the chunk of the first.
        for (offset, len) in [(0, CHUNK_BYTES), (512, 4096), (3, 64), (64, 70), (0, 0)] {
            let mut chunk = Chunk::zeroed().unwrap();
            chunk.store(offset, &data[1..][..len]);
            let mut expected = vec![0; CHUNK_BYTES];
            expected[offset..][..len].copy_from_slice(&data[1..][..len]);
            assert!(*chunk == expected, "{len} bytes at {offset}");
        }
    }
}
