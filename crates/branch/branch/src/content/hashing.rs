//! Making hashes: of bytes that come by, and of files on several cores at once.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use peerdist::content::{ContentError, Version, cut};
use peerdist::identity::ServerSecret;
use peerdist::limits::{BLOCK_BYTES, BLOCKS_MAX, SEGMENT_BYTES, SEGMENT_V2_BYTES_MAX};
use peerdist::{ContentInformation, Digest, Segment};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use super::state::State;
use crate::limits;

const BLOCK: usize = BLOCK_BYTES as usize;
const LONGEST: usize = SEGMENT_V2_BYTES_MAX as usize;

/// Why there are no hashes of a content.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HashError {
    /// It cannot be read.
    #[error("cannot read the content")]
    Read(#[from] io::Error),
    /// It is another one by now.
    #[error("the content changed while it was being read")]
    Changed,
    /// The server that has it did not give it.
    #[error("cannot download the content from the origin server: {0}")]
    Refused(String),
    /// It is none that can have hashes.
    #[error("cannot build content information for the content")]
    None(#[from] ContentError),
    /// Too much is being hashed, or the service ends.
    #[error("hashing was canceled because the service is busy or stopping")]
    GivenUp,
}

/// Makes segments of bytes that come by in any portions.
#[derive(Debug)]
pub(crate) struct Hasher {
    version: Version,
    secret: ServerSecret,
    /// Where the next segment begins.
    offset: u64,
    /// What does not make a block, or a segment of version 2.0, yet.
    pending: Vec<u8>,
    /// Of version 1.0: the blocks of the next segment, and their bytes.
    blocks: Vec<Digest>,
    length: u32,
    segments: Vec<Segment>,
}

impl Hasher {
    /// Begins where a segment does.
    pub(crate) fn new(version: Version, secret: &ServerSecret, offset: u64) -> Self {
        Self {
            version,
            secret: *secret,
            offset,
            pending: Vec::new(),
            blocks: Vec::new(),
            length: 0,
            segments: Vec::new(),
        }
    }

    /// Takes the next bytes.
    pub(crate) fn feed(&mut self, data: &[u8]) {
        match self.version {
            Version::V1 => self.feed_blocks(data),
            Version::V2 => self.feed_segments(data),
        }
    }

    fn feed_blocks(&mut self, mut data: &[u8]) {
        if !self.pending.is_empty() {
            let (missing, rest) = data.split_at(data.len().min(BLOCK - self.pending.len()));
            self.pending.extend(missing);
            data = rest;
            if self.pending.len() < BLOCK {
                return;
            }
            let block = std::mem::take(&mut self.pending);
            self.block(&block);
        }
        let (blocks, rest) = data.as_chunks::<BLOCK>();
        for block in blocks {
            self.block(block);
        }
        self.pending.extend(rest);
    }

    fn block(&mut self, data: &[u8]) {
        self.blocks.push(self.version.algorithm().hash(data));
        self.length += u32::try_from(data.len()).unwrap_or_default();
        if self.blocks.len() == BLOCKS_MAX as usize {
            self.end_segment();
        }
    }

    fn end_segment(&mut self) {
        let (blocks, length) = (std::mem::take(&mut self.blocks), self.length);
        let segment = Segment::of_blocks(self.offset, length, blocks, &self.secret);
        self.length = 0;
        self.push(segment);
    }

    fn push(&mut self, segment: Segment) {
        self.offset = segment.end();
        self.segments.push(segment);
    }

    fn feed_segments(&mut self, mut data: &[u8]) {
        while !self.pending.is_empty() {
            // A cut needs to see as much as the longest segment has.
            let before = self.pending.len();
            let missing = data.len().min(LONGEST - before);
            self.pending.extend_from_slice(&data[..missing]);
            if self.pending.len() < LONGEST {
                return;
            }
            let end = cut(&self.pending);
            self.push(Segment::of_bytes(
                self.offset,
                &self.pending[..end],
                &self.secret,
            ));
            if end >= before {
                data = &data[end - before..];
                self.pending.clear();
            } else {
                self.pending.truncate(before);
                self.pending.drain(..end);
            }
        }
        while data.len() >= LONGEST {
            let (segment, rest) = data.split_at(cut(data));
            self.push(Segment::of_bytes(self.offset, segment, &self.secret));
            data = rest;
        }
        self.pending.extend(data);
    }

    /// The segments, where the content ends here.
    pub(crate) fn finish(mut self) -> Vec<Segment> {
        let pending = std::mem::take(&mut self.pending);
        let mut rest = pending.as_slice();
        match self.version {
            Version::V1 => {
                if !rest.is_empty() {
                    self.block(rest);
                }
                if !self.blocks.is_empty() {
                    self.end_segment();
                }
            }
            Version::V2 => {
                while !rest.is_empty() {
                    let (segment, next) = rest.split_at(cut(rest));
                    self.push(Segment::of_bytes(self.offset, segment, &self.secret));
                    rest = next;
                }
            }
        }
        self.segments
    }
}

/// A file to be hashed.
#[derive(Clone, Debug)]
pub(crate) struct Job {
    pub(crate) file: Arc<File>,
    /// What it has to be before and after.
    pub(crate) state: State,
    pub(crate) version: Version,
    pub(crate) secret: ServerSecret,
    /// Counts the bytes.
    pub(crate) done: Arc<AtomicU64>,
}

impl Job {
    /// Hashes the file, in stripes as long as a segment of version 1.0. Each has one of the places for this disk, and a
    /// core only to compute: a disk that does not answer keeps no other waiting.
    pub(crate) async fn run(
        self,
        cores: Arc<Semaphore>,
        places: Arc<Semaphore>,
    ) -> Result<ContentInformation, HashError> {
        let starts = (0..self.state.size).step_by(SEGMENT_BYTES as usize);
        let stripes = starts.map(|start| {
            let (job, cores) = (self.clone(), Arc::clone(&cores));
            let end = start + u64::from(SEGMENT_BYTES);
            on_a_core(Arc::clone(&places), move || job.stripe(start, end, &cores))
        });
        let at_once = cores.available_permits().max(1) + 1;
        let stripes: Vec<_> = stream::iter(stripes)
            .buffered(at_once)
            .try_collect()
            .await?;
        on_a_core(places, move || self.finish(self.joined(stripes)?)).await
    }

    /// Hashes the segments that begin before `end`. They equal the first segments of [`Self::run`].
    pub(crate) async fn prefix(
        self,
        end: u64,
        cores: Arc<Semaphore>,
        places: Arc<Semaphore>,
    ) -> Result<ContentInformation, HashError> {
        let end = match self.version {
            Version::V1 => end.next_multiple_of(SEGMENT_BYTES.into()),
            Version::V2 => end,
        };
        on_a_core(places, move || self.finish(self.stripe(0, end, &cores)?)).await
    }

    /// Builds the content information, unless the file has changed.
    fn finish(&self, segments: Vec<Segment>) -> Result<ContentInformation, HashError> {
        if State::of(&self.file)? != self.state {
            return Err(HashError::Changed);
        }
        let algorithm = self.version.algorithm();
        Ok(ContentInformation::whole(
            self.version,
            algorithm,
            segments,
        )?)
    }

    /// The segments that begin in the stripe from `start` to `end`, if one begins just at `start`.
    fn stripe(&self, start: u64, end: u64, cores: &Semaphore) -> Result<Vec<Segment>, HashError> {
        let size = self.state.size;
        let end = size.min(end);
        // The last segment of version 2.0 may end in the next stripe.
        let until = match self.version {
            Version::V1 => end,
            Version::V2 => size.min(end + u64::from(SEGMENT_V2_BYTES_MAX)),
        };
        let mut hasher = Hasher::new(self.version, &self.secret, start);
        let mut buffer = vec![0; limits::HASHED_AT_ONCE];
        let mut at = start;
        while at < until {
            let left = usize::try_from(until - at).unwrap_or(limits::HASHED_AT_ONCE);
            let part = &mut buffer[..left.min(limits::HASHED_AT_ONCE)];
            self.read(part, at)?;
            let core = Handle::current().block_on(cores.acquire());
            hasher.feed(part);
            drop(core);
            at += part.len() as u64;
            self.done.fetch_add(part.len() as u64, Ordering::Relaxed);
        }
        self.done.fetch_sub(until - end, Ordering::Relaxed);
        let mut segments = match self.version == Version::V1 || until == size {
            true => hasher.finish(),
            false => hasher.segments,
        };
        segments.retain(|segment| segment.offset < end);
        Ok(segments)
    }

    fn read(&self, part: &mut [u8], at: u64) -> Result<(), HashError> {
        self.file.read_exact_at(part, at).map_err(|error| {
            match error.kind() == io::ErrorKind::UnexpectedEof {
                true => HashError::Changed,
                false => error.into(),
            }
        })
    }

    /// The segments of the whole content. Cuts of version 2.0 depend on the one before: where a stripe does not begin
    /// with a segment, it is cut anew until both ways meet, which they mostly do after a few.
    fn joined(&self, stripes: Vec<Vec<Segment>>) -> Result<Vec<Segment>, HashError> {
        let mut all: Vec<Segment> = Vec::new();
        let mut next = 0;
        for stripe in stripes {
            let last = stripe.last().map_or(0, |last| last.offset);
            while next <= last {
                let met = stripe.binary_search_by_key(&next, |segment| segment.offset);
                match met {
                    Ok(same) => all.extend_from_slice(&stripe[same..]),
                    Err(_) => all.push(self.segment(next)?),
                }
                next = all.last().map_or(0, Segment::end);
            }
        }
        while next < self.state.size {
            let segment = self.segment(next)?;
            next = segment.end();
            all.push(segment);
        }
        Ok(all)
    }

    /// The one segment of version 2.0 that begins here.
    fn segment(&self, at: u64) -> Result<Segment, HashError> {
        let left = usize::try_from(self.state.size - at).unwrap_or(LONGEST);
        let mut window = vec![0; left.min(LONGEST)];
        self.read(&mut window, at)?;
        window.truncate(cut(&window));
        Ok(Segment::of_bytes(at, &window, &self.secret))
    }
}

/// Works on a thread of its own, when there is a place for it: a core, or one of a disk's.
pub(crate) async fn on_a_core<T: Send + 'static>(
    cores: Arc<Semaphore>,
    work: impl FnOnce() -> Result<T, HashError> + Send + 'static,
) -> Result<T, HashError> {
    let core = cores.acquire_owned().await;
    let core = core.map_err(|_| HashError::GivenUp)?;
    let work = boxed::spawn_blocking(move || {
        let _core = core;
        work()
    });
    work.await.map_err(|_| HashError::GivenUp)?
}

#[cfg(test)]
mod tests;
