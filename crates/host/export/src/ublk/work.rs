//! One request carried out by the volume.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use ring::Buffer;
use tokio::sync::{mpsc, watch};

use super::queue::Port;
use super::wire::{self, Request, errno};
use crate::kernel::ublk::Description;
use crate::pieces;
use crate::{Shape, Volume, VolumeError};

/// What the requests of one queue need.
pub(super) struct Worker<V> {
    pub(super) volume: Arc<V>,
    pub(super) device: Arc<File>,
    pub(super) queue: u16,
    pub(super) port: Arc<Port>,
    /// Everything is answered with an error.
    pub(super) cut: watch::Receiver<bool>,
    /// Held by every request in flight.
    pub(super) busy: mpsc::Sender<()>,
}

impl<V> Clone for Worker<V> {
    fn clone(&self) -> Self {
        Self {
            volume: Arc::clone(&self.volume),
            device: Arc::clone(&self.device),
            queue: self.queue,
            port: Arc::clone(&self.port),
            cut: self.cut.clone(),
            busy: self.busy.clone(),
        }
    }
}

impl<V: Volume> Worker<V> {
    /// Carries one request out and answers it.
    pub(super) async fn serve(self, tag: u16, told: Description) {
        let owed = Owed::new(Arc::clone(&self.port), tag);
        let mut cut = self.cut.clone();
        let result = tokio::select! {
            biased;
            _ = cut.wait_for(|cut| *cut) => errno::EIO,
            done = self.carry_out(tag, &told) => done.unwrap_or_else(|code| code),
        };
        owed.pay(result);
    }

    async fn carry_out(&self, tag: u16, told: &Description) -> Result<i32, i32> {
        let request = Request::parse(told).ok_or(errno::EOPNOTSUPP)?;
        let shape = self.volume.shape();
        let place = wire::data_place(self.queue, tag);
        match request {
            Request::Read { offset, len } => self.read(&shape, place, offset, len).await,
            Request::Write { offset, len, fua } => {
                may_change(&shape, offset, u64::from(len))?;
                let data = self.fetch(&shape, place, len)?;
                let done = pieces::write(&*self.volume, offset, data, fua).await;
                done.map_err(wire::code)?;
                length(len)
            }
            Request::Flush => nothing(self.volume.flush().await),
            Request::Discard { offset, len } => {
                may_change(&shape, offset, len)?;
                match shape.discard {
                    true => nothing(self.volume.discard(offset, len).await),
                    false => Err(errno::EOPNOTSUPP),
                }
            }
            Request::Zero {
                offset,
                len,
                may_discard,
                fua,
            } => {
                may_change(&shape, offset, len)?;
                let may_discard = may_discard && shape.discard;
                let done = self.volume.write_zeroes(offset, len, may_discard, fua);
                nothing(done.await)
            }
        }
    }

    /// Piece by piece, so that no more than one is held.
    async fn read(&self, shape: &Shape, place: u64, offset: u64, len: u32) -> Result<i32, i32> {
        if !pieces::fits(shape, offset, u64::from(len)) {
            return Err(errno::EINVAL);
        }
        let mut done = 0;
        for piece in pieces::lengths(len, pieces::piece_of(shape)) {
            let data = self.volume.read(offset + done, piece).await;
            let data = data.map_err(wire::code)?;
            if data.len() != piece as usize {
                return Err(errno::EIO);
            }
            let copied = self.device.write_all_at(&data, place + done);
            copied.map_err(|error| refused(&error))?;
            done += u64::from(piece);
        }
        length(len)
    }

    /// The data of a write: copied from the kernel's pages, which waits for nothing.
    fn fetch(&self, shape: &Shape, place: u64, len: u32) -> Result<Vec<Buffer>, i32> {
        let mut data = Vec::new();
        let mut done = 0;
        for piece in pieces::lengths(len, pieces::piece_of(shape)) {
            let mut buffer = Buffer::zeroed(piece as usize);
            let copied = self.device.read_exact_at(&mut buffer, place + done);
            copied.map_err(|error| refused(&error))?;
            data.push(buffer);
            done += u64::from(piece);
        }
        Ok(data)
    }
}

/// The driver does not let a request's data through: it has been taken back.
fn refused(error: &std::io::Error) -> i32 {
    tracing::debug!(%error, "cannot copy request data to or from the ublk driver");
    errno::EIO
}

fn may_change(shape: &Shape, offset: u64, len: u64) -> Result<(), i32> {
    if shape.read_only {
        return Err(errno::EROFS);
    }
    match pieces::fits(shape, offset, len) {
        true => Ok(()),
        false => Err(errno::EINVAL),
    }
}

/// Reads and writes are answered with their length.
fn length(len: u32) -> Result<i32, i32> {
    i32::try_from(len).map_err(|_| errno::EINVAL)
}

fn nothing(done: Result<(), VolumeError>) -> Result<i32, i32> {
    done.map(|()| 0).map_err(wire::code)
}

/// Owes the driver an answer. When the code that was to give it panics, the driver is told of an
/// error; when it is only dropped, nothing is said, and a successor is handed the request again.
struct Owed {
    port: Option<Arc<Port>>,
    tag: u16,
}

impl Owed {
    fn new(port: Arc<Port>, tag: u16) -> Self {
        Self {
            port: Some(port),
            tag,
        }
    }

    fn pay(mut self, result: i32) {
        if let Some(port) = self.port.take() {
            port.answer(self.tag, result);
        }
    }
}

impl Drop for Owed {
    fn drop(&mut self) {
        if let Some(port) = self.port.take().filter(|_| std::thread::panicking()) {
            port.answer(self.tag, errno::EIO);
        }
    }
}
