//! The bytes of a file on their way to a client. Each piece is checked before it leaves: it belongs to the version that
//! the answer began with, or the connection ends. Versions are never mixed.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use futures_util::stream;
use hyper::body::Bytes;

use super::hashes::{Hashes, Key, Known};
use super::state::State;
use super::tally::Tally;
use super::tree::Tree;
use crate::limits;
use crate::web::{Body, pieces};

/// A file that is being sent.
#[derive(Debug)]
pub(crate) struct Sending {
    pub(crate) tree: Tree,
    pub(crate) file: Arc<File>,
    /// What it was when the answer began.
    pub(crate) state: State,
    pub(crate) hashes: Hashes,
    /// Where hashes of this state are, if there are some.
    pub(crate) keys: [Key; 2],
    /// The client puts this together with blocks from elsewhere: hashes are asked in any case.
    pub(crate) missing: bool,
    pub(crate) tally: Arc<Tally>,
    /// The file is not what it was.
    pub(crate) moved: AtomicBool,
    pub(crate) proof: OnceLock<Option<Arc<Known>>>,
}

impl Sending {
    /// These bytes of it.
    pub(crate) fn body(self: Arc<Self>, range: Range<u64>) -> Body {
        pieces(stream::try_unfold(range, move |range| {
            let sending = Arc::clone(&self);
            async move {
                if range.is_empty() {
                    return Ok(None);
                }
                let (reading, asked) = (Arc::clone(&sending), range.clone());
                let piece = sending.tree.run(move |_| reading.read(asked)).await;
                let piece = piece.inspect_err(|error| {
                    tracing::debug!(%error, "file transfer aborted");
                })?;
                sending.tally.sent(piece.len(), sending.missing);
                let next = range.start + piece.len() as u64;
                Ok(Some((piece, next..range.end)))
            }
        }))
    }

    /// The first bytes of a range.
    fn read(&self, range: Range<u64>) -> io::Result<Bytes> {
        let known = match self.missing || self.moved.load(Ordering::Relaxed) {
            true => self.proof(),
            false => None,
        };
        if let Some(known) = known {
            return self.proven(range, &known);
        }
        let end = (range.start / limits::PIECE_BYTES + 1) * limits::PIECE_BYTES;
        let piece = self.bytes(range.start..end.min(range.end))?;
        // Whoever writes moves the state first, and the data after it.
        if State::of(&self.file)? == self.state {
            return Ok(piece.into());
        }
        // It may have been renamed, linked or replaced by another file: this one is still what it was then.
        self.moved.store(true, Ordering::Relaxed);
        let known = self.proof().ok_or_else(changed)?;
        self.proven(range, &known)
    }

    fn bytes(&self, range: Range<u64>) -> io::Result<Vec<u8>> {
        let length = usize::try_from(range.end - range.start).map_err(io::Error::other)?;
        let mut bytes = vec![0; length];
        self.file.read_exact_at(&mut bytes, range.start)?;
        Ok(bytes)
    }

    fn proof(&self) -> Option<Arc<Known>> {
        let find = || self.keys.iter().find_map(|key| self.hashes.find(key));
        self.proof.get_or_init(find).clone()
    }

    /// The part of a range that lies in its first block, which has the hash that clients know.
    fn proven(&self, range: Range<u64>, known: &Known) -> io::Result<Bytes> {
        let block = known.block_at(range.start).ok_or_else(changed)?;
        let Range { start, end } = block.place;
        let data = self.bytes(start..end)?;
        let algorithm = known.information.algorithm();
        if !block.segment.proves(algorithm, block.index, &data) {
            if State::of(&self.file)? == self.state {
                // Somebody has written without a trace: these hashes were of what is gone.
                self.keys.iter().for_each(|key| self.hashes.forget(key));
            }
            return Err(changed());
        }
        let from = usize::try_from(range.start - start).map_err(io::Error::other)?;
        let to = usize::try_from(range.end.min(end) - start).map_err(io::Error::other)?;
        Ok(Bytes::from(data).slice(from..to))
    }
}

fn changed() -> io::Error {
    io::Error::other("the file changed during the transfer")
}
