//! One request at the volume.

use ring::Buffer;
use tokio::sync::OwnedSemaphorePermit;

use super::contexts::{self, Selection};
use super::engine::{self, Command, Request};
use super::wire::{Errno, flag};
use crate::pieces;
use crate::{Volume, VolumeError};

/// The places that a request has taken; given back when dropped.
#[derive(Debug, Default)]
pub(super) struct Places {
    /// The connection's and the server's.
    pub(super) _permits: Vec<OwnedSemaphorePermit>,
}

/// What goes to the client.
#[derive(Debug)]
pub(super) struct Reply {
    pub(super) head: Vec<u8>,
    pub(super) data: Vec<Buffer>,
    pub(super) places: Places,
}

/// Does a request and makes its reply.
pub(super) async fn perform<V: Volume>(
    volume: &V,
    structured: bool,
    selection: Selection,
    request: Request,
    data: Vec<Buffer>,
    places: Places,
) -> Reply {
    let (head, data) = match attempt(volume, structured, selection, &request, data).await {
        Ok(done) => done,
        Err(error) => {
            let errno = Errno::from(error);
            let text = error.to_string();
            let head = engine::failure(structured, request.cookie, errno, &text);
            (head, Vec::new())
        }
    };
    Reply { head, data, places }
}

async fn attempt<V: Volume>(
    volume: &V,
    structured: bool,
    selection: Selection,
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
            let blocks = pieces::whole_blocks(&volume.shape(), offset, len.into());
            if let (offset, len @ 1..) = blocks.ok_or(VolumeError::Range)? {
                volume.discard(offset, len).await?;
            }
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
            let head = block_status(volume, selection, request).await?;
            return Ok((head, Vec::new()));
        }
    }
    Ok((engine::success(request.cookie), Vec::new()))
}

/// One chunk for each selected context.
async fn block_status<V: Volume>(
    volume: &V,
    selection: Selection,
    request: &Request,
) -> Result<Vec<u8>, VolumeError> {
    let (offset, len) = (request.offset, u64::from(request.len));
    let (max, last) = (contexts::extents_max(request), selection.ids().last());
    let mut reply = Vec::new();
    for id in selection.ids() {
        let states: Vec<_> = if let Some(bitmap) = contexts::bitmap_index(id) {
            let dirty = volume.dirty(bitmap, offset..offset + len, max);
            let runs = contexts::runs(&(offset..offset + len), &dirty, max).into_iter();
            runs.map(|(len, dirty)| (len, u32::from(dirty))).collect()
        } else {
            let extents = volume.extents(offset, len, max).await?;
            extents.iter().map(contexts::allocation).collect()
        };
        let chunk = contexts::status(request, id, &states, Some(id) == last);
        reply.extend(chunk.ok_or(VolumeError::Failed)?);
    }
    Ok(reply)
}
