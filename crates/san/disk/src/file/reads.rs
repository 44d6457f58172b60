//! Reads that the page cache serves.
//!
//! A read is first asked for without waiting: what the page cache has whole is there with one system call,
//! which copies it, and is answered at once. One that has to wait for the disk has cost that call in vain, and goes
//! on as any operation does. Direct I/O has no page cache, so nothing is asked of it. Nor is a disk that has much to do: for
//! what is missing the call begins to read, and would wait for a place in the disk's queue.

use std::io::IoSliceMut;
use std::sync::atomic::{AtomicU64, Ordering};

use rustix::io::{Errno, ReadWriteFlags};

use super::Core;
use crate::request::{DiskError, Reply, Request};

/// Reads of one device that were asked for so.
#[derive(Debug, Default)]
pub(super) struct Reads {
    hits: AtomicU64,
    misses: AtomicU64,
}

impl Reads {
    pub(super) fn hits(&self) -> u64 {
        self.hits.load(Ordering::Relaxed)
    }

    pub(super) fn misses(&self) -> u64 {
        self.misses.load(Ordering::Relaxed)
    }
}

impl Core {
    /// Does a read that the page cache has whole; gives any other request back.
    pub(super) fn read_at_once(
        &self,
        mut request: Request,
    ) -> Result<Result<Reply, DiskError>, Request> {
        let is_done = self.fill_from_cache(&mut request);
        match request {
            Request::Read { buffer, .. } if is_done => Ok(Ok(Reply::Read(buffer))),
            request => Err(request),
        }
    }

    /// Whether the buffer of a read has the bytes now. What is wrong with a request, the operation itself says.
    fn fill_from_cache(&self, request: &mut Request) -> bool {
        if self.load.is_high() || !self.health.is_good() || self.geometry().check(request).is_err()
        {
            return false;
        }
        let Request::Read {
            offset,
            len,
            buffer,
        } = request
        else {
            return false;
        };
        let Some(files) = self.entrance.enter_at_once() else {
            return false;
        };
        let end = self.geometry().bytes() - self.traits.padding;
        // What ends behind the file comes short, wherever it lies.
        if files.direct().is_some() || *len == 0 || *offset + *len as u64 > end {
            return false;
        }
        let mut piece = [IoSliceMut::new(&mut buffer[..*len])];
        let flags = ReadWriteFlags::NOWAIT;
        let (count, is_hit) = match rustix::io::preadv2(&self.file, &mut piece, *offset, flags) {
            Ok(got) if got == *len => (&self.reads.hits, true),
            Ok(_) | Err(Errno::AGAIN) => (&self.reads.misses, false),
            // The file system cannot tell, or the read itself will say what is wrong.
            Err(_) => return false,
        };
        count.fetch_add(1, Ordering::Relaxed);
        is_hit
    }
}
