//! Gets content information with `FSCTL_SRV_READ_HASH`: version 2 range by range, or else version 1 as a whole.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use lru::LruCache;
use parking_lot::Mutex;
use peerdist::ContentInformation;
use peerdist::content::Version;
use peerdist::smb::{HashHeader, HashRequest, Retrieval, Status};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep};

use super::session::State;
use super::{File, ShareError};
use crate::config::Information;
use crate::content::is_short_range;
use crate::limits;

/// Why a file is read without hashes. `sanctum branch why` shows the text.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NoHashes {
    #[error("the file server does not publish hashes for this share, so the file is read directly")]
    Unsupported,
    #[error("the file server has not hashed this file yet, or does not publish hashes for it")]
    NotPresent,
    #[error("cannot use the file server's hashes: {0}")]
    Invalid(String),
    #[error("cannot get the hashes: {0}")]
    Failed(#[from] ShareError),
}

fn invalid(cause: impl std::fmt::Display) -> NoHashes {
    NoHashes::Invalid(cause.to_string())
}

/// Content information for the start of a range.
pub(crate) struct Hashed {
    pub(crate) information: ContentInformation,
    /// Bytes that were downloaded for it.
    pub(crate) bytes: u64,
}

/// The path and version of a file.
type Key = (String, String);

/// Reads hashes in one session, and remembers what the share offers.
pub(crate) struct HashReader(Mutex<Learned>);

struct Learned {
    /// When the share last refused version 2, and version 1.
    refused: [Option<Instant>; 2],
    /// Files whose hashes did not appear in time. No request waits for them again.
    unhashed: LruCache<Key, ()>,
    /// The number of such files in a row.
    misses: u32,
    /// Version 1 information of recently read files, with the memory reserved for it.
    whole: LruCache<Key, (ContentInformation, OwnedSemaphorePermit)>,
}

impl HashReader {
    pub(super) fn new() -> Self {
        Self(Mutex::new(Learned {
            refused: [None; 2],
            unhashed: LruCache::new(limits::FAILED_MAX),
            misses: 0,
            whole: LruCache::new(limits::SHARE_HASH_FILES_KEPT),
        }))
    }

    /// Returns the hashes from `range.start` on; they may end before the range does.
    ///
    /// A server starts to hash a file at the first request. This waits for it, so that the first reader fills the cache.
    /// A very large file, or a short range of a large one, does not wait.
    pub(crate) async fn read(
        &self,
        file: &File,
        range: &Range<u64>,
        versions: Information,
        memory: &Arc<Semaphore>,
    ) -> Result<Hashed, NoHashes> {
        let size = file.state.size;
        if size > limits::SHARE_AWAITED_BYTES_MAX || is_short_range(range.end - range.start, size) {
            return self.read_once(file, range, versions, memory).await;
        }
        let key = (file.path.clone(), file.version());
        let deadline = Instant::now() + self.wait_for(&key, size);
        let mut pause = limits::TICK;
        loop {
            let is_last = Instant::now() >= deadline;
            let result = self.read_once(file, range, versions, memory).await;
            match &result {
                Err(NoHashes::NotPresent) if !is_last => {
                    sleep(pause).await;
                    pause = (pause * 2).min(limits::RETRY_PAUSE);
                    continue;
                }
                Err(NoHashes::NotPresent) => {
                    let mut learned = self.0.lock();
                    let is_new = learned.unhashed.put(key, ()).is_none();
                    learned.misses = learned.misses.saturating_add(is_new.into());
                }
                Ok(_) => self.0.lock().misses = 0,
                Err(_) => {}
            }
            return result;
        }
    }

    /// How long to wait for the server to hash a file.
    fn wait_for(&self, key: &Key, size: u64) -> Duration {
        let learned = self.0.lock();
        if learned.unhashed.contains(key) {
            return Duration::ZERO;
        }
        let hashing = Duration::from_millis(size / (limits::SHARE_HASHING_RATE / 1000));
        // A server may publish hashes for some names only. Copying the other files must not pause at each of them.
        let start = match learned.misses < limits::FAILURES_MAX {
            true => limits::FIRST_TIME_MAX,
            false => Duration::ZERO,
        };
        (start + hashing).min(limits::RETURNED_TIME_MAX)
    }

    async fn read_once(
        &self,
        file: &File,
        range: &Range<u64>,
        versions: Information,
        memory: &Arc<Semaphore>,
    ) -> Result<Hashed, NoHashes> {
        let retrievals = [Retrieval::FileBased, Retrieval::HashBased];
        for (number, retrieval) in retrievals.into_iter().enumerate() {
            let refused = self.0.lock().refused[number];
            let result = match retrieval {
                _ if refused.is_some_and(|at| at.elapsed() < limits::SHARE_REFUSAL_TIME) => {
                    continue;
                }
                Retrieval::FileBased if versions == Information::V1 => continue,
                Retrieval::FileBased => version_2(file, range).await,
                Retrieval::HashBased => self.version_1(file, range, memory).await,
            };
            match result {
                Err(NoHashes::Unsupported) => self.0.lock().refused[number] = Some(Instant::now()),
                result => return result,
            }
        }
        Err(NoHashes::Unsupported)
    }

    async fn version_1(
        &self,
        file: &File,
        range: &Range<u64>,
        memory: &Arc<Semaphore>,
    ) -> Result<Hashed, NoHashes> {
        let key = (file.path.clone(), file.version());
        if let Some((whole, _)) = self.0.lock().whole.get(&key) {
            return start_of(whole, range, 0);
        }
        let mut bytes = request(file, Retrieval::HashBased, 0..u64::MAX).await?;
        let place = checked_header(&bytes, file.state)?.information;
        let (start, end) = (place.start as usize, place.end as usize);
        if end > limits::INFORMATION_BYTES_MAX {
            return Err(invalid("they exceed the maximum size"));
        }
        let units = u32::try_from(end / limits::INFORMATION_UNIT).unwrap_or(u32::MAX);
        let reserved = Arc::clone(memory).try_acquire_many_owned(units);
        let reserved =
            reserved.map_err(|_| invalid("the memory limit for content information is reached"))?;
        let began = Instant::now();
        while bytes.len() < end {
            if began.elapsed() > limits::SHARE_RESPONSE_TIME_MAX {
                return Err(invalid("their download timed out"));
            }
            let rest = bytes.len() as u64..end as u64;
            bytes.extend(request(file, Retrieval::HashBased, rest).await?);
        }
        let parsed = boxed::spawn_blocking(move || ContentInformation::parse(&bytes[start..end]));
        let whole = parsed.await.map_err(invalid)?.map_err(invalid)?;
        let hashed = start_of(&whole, range, end)?;
        self.0.lock().whole.put(key, (whole, reserved));
        Ok(hashed)
    }
}

async fn version_2(file: &File, range: &Range<u64>) -> Result<Hashed, NoHashes> {
    let bytes = request(file, Retrieval::FileBased, range.clone()).await?;
    // Only the response for offset 0 has a header.
    let start = match range.start {
        0 => checked_header(&bytes, file.state)?.to_bytes().len(),
        _ => 0,
    };
    let information = ContentInformation::parse(bytes.get(start..).unwrap_or_default());
    start_of(&information.map_err(invalid)?, range, bytes.len())
}

/// Sends one request, and returns the buffer of the response, which is not empty (MS-SMB2 2.2.32.4).
async fn request(
    file: &File,
    retrieval: Retrieval,
    range: Range<u64>,
) -> Result<Vec<u8>, NoHashes> {
    let request = HashRequest {
        retrieval,
        length: u32::try_from(range.end - range.start).unwrap_or(u32::MAX),
        offset: range.start,
    };
    let output = file
        .read_hash(request)
        .await?
        .map_err(|status| match status {
            Status::HashNotPresent => NoHashes::NotPresent,
            _ => NoHashes::Unsupported,
        })?;
    let buffer = buffer_of(&output, retrieval).filter(|buffer| !buffer.is_empty());
    Ok(buffer
        .ok_or_else(|| invalid("the response is truncated"))?
        .to_vec())
}

fn buffer_of(output: &[u8], retrieval: Retrieval) -> Option<&[u8]> {
    let offsets = match retrieval {
        Retrieval::HashBased => 8,
        Retrieval::FileBased => 16,
    };
    let (length, rest) = output.get(offsets..)?.split_first_chunk()?;
    let (_reserved, buffer) = rest.split_first_chunk::<4>()?;
    buffer.get(..u32::from_le_bytes(*length) as usize)
}

/// Parses a header, which must describe the open file. The protocol does not say which of its two times is meant.
fn checked_header(bytes: &[u8], state: State) -> Result<HashHeader, NoHashes> {
    let header = HashHeader::parse(bytes).map_err(|_| invalid("their header is malformed"))?;
    if header.dirty {
        return Err(NoHashes::NotPresent);
    }
    if header.source_bytes != state.size
        || ![state.written, state.changed].contains(&header.changed)
    {
        return Err(invalid("they describe another version of the file"));
    }
    Ok(header)
}

/// Cuts content information to the start of `range`.
fn start_of(
    information: &ContentInformation,
    range: &Range<u64>,
    bytes: usize,
) -> Result<Hashed, NoHashes> {
    let segments = information.segments();
    let mut end = information.range().end.min(range.end);
    if information.version() == Version::V1 {
        let window = range.start - range.start % limits::SHARE_HASHED_BYTES;
        end = end.min(window.saturating_add(limits::SHARE_HASHED_BYTES));
    } else if end < range.end {
        // Peers agree on who fetches each group of segments, so keep the groups that an HTTP client would form.
        let first = usize::try_from(information.first_index()).unwrap_or_default();
        let count = match first % limits::SEGMENTS_TOGETHER {
            0 => segments.len() - segments.len() % limits::SEGMENTS_TOGETHER,
            skipped => segments.len().min(limits::SEGMENTS_TOGETHER - skipped),
        };
        end = segments[..count]
            .last()
            .map_or(end, |last| last.end().min(end));
    }
    let information = information.of_range(range.start..end);
    Ok(Hashed {
        information: information.ok_or_else(|| invalid("they do not cover the requested range"))?,
        bytes: bytes as u64,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_must_describe_the_open_file() {
        let state = State {
            size: 70_000,
            written: 5,
            changed: 6,
        };
        let check = |source_bytes, changed, dirty| {
            let header = HashHeader {
                version: 2,
                changed,
                source_bytes,
                information: 36..36,
                dirty,
                source_name: Vec::new(),
            };
            checked_header(&header.to_bytes(), state)
        };
        assert!(check(70_000, 5, false).is_ok() && check(70_000, 6, false).is_ok());
        assert!(matches!(check(70_001, 5, false), Err(NoHashes::Invalid(_))));
        assert!(matches!(check(70_000, 4, false), Err(NoHashes::Invalid(_))));
        assert!(matches!(check(70_000, 5, true), Err(NoHashes::NotPresent)));
    }

    #[test]
    fn a_truncated_response_has_no_buffer() {
        let output = [&[0; 8][..], &[3, 0, 0, 0], &[0; 4], b"abc"].concat();
        assert_eq!(buffer_of(&output, Retrieval::HashBased), Some(&b"abc"[..]));
        for end in 0..output.len() {
            assert_eq!(buffer_of(&output[..end], Retrieval::HashBased), None);
        }
    }
}
