//! One request at the volume.

use ring::Buffer;
use tokio::sync::{OwnedSemaphorePermit, mpsc};

use super::engine::{self, Command, Request};
use super::wire::{Errno, flag};
use crate::limits;
use crate::pieces;
use crate::{Volume, VolumeError};

/// The places that a request has taken; given back when dropped.
#[derive(Debug, Default)]
pub(super) struct Places {
    /// The connection's and the server's.
    pub(super) _permits: Vec<OwnedSemaphorePermit>,
}

/// What goes to the writer.
#[derive(Debug, Default)]
pub(super) struct Reply {
    pub(super) head: Vec<u8>,
    pub(super) data: Vec<Buffer>,
    pub(super) _places: Places,
}

/// Owes a request its reply: were the volume to panic, the client is told of an error.
pub(super) struct Owed {
    replies: mpsc::Sender<Reply>,
    head: Option<Vec<u8>>,
}

impl Owed {
    pub(super) fn new(replies: mpsc::Sender<Reply>, structured: bool, cookie: u64) -> Self {
        let text = "internal error while processing the request";
        let head = engine::failure(structured, cookie, Errno::Io, text);
        Self {
            replies,
            head: Some(head),
        }
    }

    /// Hands the reply over. The writer is gone when the client is.
    pub(super) async fn pay(mut self, reply: Reply) {
        self.head = None;
        let _ = self.replies.send(reply).await;
    }
}

impl Drop for Owed {
    fn drop(&mut self) {
        if let Some(head) = self.head.take() {
            let _ = self.replies.try_send(Reply {
                head,
                ..Reply::default()
            });
        }
    }
}

/// Does a request and makes its reply.
pub(super) async fn perform<V: Volume>(
    volume: &V,
    structured: bool,
    request: Request,
    data: Vec<Buffer>,
    places: Places,
) -> Reply {
    let (head, data) = match attempt(volume, structured, &request, data).await {
        Ok(done) => done,
        Err(error) => {
            let errno = Errno::from(error);
            let text = error.to_string();
            let head = engine::failure(structured, request.cookie, errno, &text);
            (head, Vec::new())
        }
    };
    Reply {
        head,
        data,
        _places: places,
    }
}

async fn attempt<V: Volume>(
    volume: &V,
    structured: bool,
    request: &Request,
    data: Vec<Buffer>,
) -> Result<(Vec<u8>, Vec<Buffer>), VolumeError> {
    let (offset, len) = (request.offset, request.len);
    let fua = request.has(flag::FUA);
    match request.command {
        Command::Read => {
            let data = pieces::read(volume, &volume.shape(), offset, len).await?;
            return Ok((engine::data_head(structured, request), data));
        }
        Command::Write => pieces::write(volume, offset, data, fua).await?,
        Command::Flush => volume.flush().await?,
        Command::Trim => {
            volume.discard(offset, u64::from(len)).await?;
            if fua {
                volume.flush().await?;
            }
        }
        Command::WriteZeroes => {
            let may_discard = !request.has(flag::NO_HOLE);
            volume
                .write_zeroes(offset, u64::from(len), may_discard, fua)
                .await?;
        }
        Command::BlockStatus => {
            let one = request.has(flag::REQ_ONE);
            let most = if one { 1 } else { limits::NBD_EXTENTS_MAX };
            let extents = volume.extents(offset, u64::from(len), most).await?;
            let head = engine::status(request, &extents).ok_or(VolumeError::Failed)?;
            return Ok((head, Vec::new()));
        }
    }
    Ok((engine::success(request.cookie), Vec::new()))
}
