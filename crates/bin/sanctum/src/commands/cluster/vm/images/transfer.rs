//! Gives files to the service: as descriptors on this host, and as uploads to another.

use std::fs::File;
use std::io::{self, IoSlice, Seek, SeekFrom};
use std::mem::MaybeUninit;
use std::os::fd::AsFd;
use std::os::unix::fs::{FileExt, FileTypeExt};
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use api::vm_images::NewUpload;
use api::{Client, ClientError, Code, Problem};
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};

use crate::failure::Failure;
use crate::{output, progress};

/// Bytes in a chunk of an upload.
const CHUNK_BYTES: usize = 4 << 20;
/// How often a chunk is repeated after a network error, and the pause before that.
const RETRIES_MAX: u32 = 5;
const RETRY_PAUSE: Duration = Duration::from_secs(3);

/// An open file.
pub(super) struct LocalFile {
    pub(super) name: String,
    pub(super) file: Arc<File>,
    pub(super) size: u64,
    directory: String,
    optional: bool,
}

impl From<vm_image::Input> for LocalFile {
    fn from(input: vm_image::Input) -> Self {
        Self {
            name: input.name,
            file: input.file,
            size: input.len,
            directory: input.directory,
            optional: input.optional,
        }
    }
}

impl LocalFile {
    pub(super) fn new(name: String, file: File, size: u64) -> Self {
        vm_image::Input::new(name, file.into(), size).into()
    }

    /// Opens a file or block device for reading.
    pub(super) fn open(path: &Path) -> Result<Self, Failure> {
        let failed = |error| Failure::local(format!("cannot read {}", path.display()), &error);
        let kind = path.metadata().map_err(failed)?.file_type();
        if !kind.is_file() && !kind.is_block_device() {
            return Err(Failure::usage(
                format!("{} is not a file", path.display()),
                "give an image file or a block device",
            ));
        }
        let mut file = File::open(path).map_err(failed)?;
        let size = file.seek(SeekFrom::End(0)).map_err(failed)?;
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        Ok(Self::new(name.into_owned(), file, size))
    }

    /// Up to `len` bytes at `offset`.
    pub(super) fn read(&self, offset: u64, len: usize) -> Result<Vec<u8>, Failure> {
        let mut data =
            vec![0; usize::try_from(self.size - offset).map_or(len, |left| left.min(len))];
        let read = self.file.read_exact_at(&mut data, offset);
        read.map(|()| data)
            .map_err(|error| Failure::local(format!("cannot read {}", self.name), &error))
    }
}

pub(super) const fn is_local(client: &Client) -> bool {
    !client.is_remote()
}

/// Sends files, and runs `work` with their upload IDs. Deletes the uploads after a failure.
pub(super) async fn with_uploads<T>(
    client: &Client,
    files: &[LocalFile],
    work: impl AsyncFnOnce(Vec<String>) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let mut ids = Vec::new();
    let sent = tokio::select! {
        sent = send(client, files, &mut ids) => sent,
        Ok(()) = tokio::signal::ctrl_c() => Err(Problem::new(Code::Cancelled, "the upload was canceled").into()),
    };
    let result = match sent {
        Ok(()) => Box::pin(work(ids.clone())).await,
        Err(failure) => Err(failure),
    };
    for id in ids.iter().filter(|_| result.is_err()) {
        // Otherwise it expires.
        let _ = client.remove_upload(id).await;
    }
    result
}

async fn send(client: &Client, files: &[LocalFile], ids: &mut Vec<String>) -> Result<(), Failure> {
    for file in files {
        let new = NewUpload {
            name: file.name.clone(),
            size: file.size,
            local: is_local(client),
            directory: file.directory.clone(),
            optional: file.optional,
        };
        let started = client.add_upload(&new).await?;
        ids.push(started.id.clone());
        match started.socket.filter(|_| new.local) {
            Some(socket) => pass(&socket, &started.id, &file.file).map_err(|error| {
                Failure::local(format!("cannot pass {} to the service", file.name), &error)
            })?,
            None => upload(client, &started.id, file).await?,
        }
    }
    Ok(())
}

fn pass(path: &Path, id: &str, file: &File) -> io::Result<()> {
    let socket = UnixDatagram::unbound()?;
    socket.connect(path)?;
    let (mut space, files) = (
        [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))],
        [file.as_fd()],
    );
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(&files));
    sendmsg(
        &socket,
        &[IoSlice::new(id.as_bytes())],
        &mut control,
        SendFlags::DONTWAIT,
    )?;
    Ok(())
}

async fn upload(client: &Client, id: &str, file: &LocalFile) -> Result<(), Failure> {
    let bar = progress::bytes(&format!("upload {}", output::plain(&file.name)));
    bar.set_length(file.size);
    for offset in (0..file.size).step_by(CHUNK_BYTES) {
        bar.set_position(offset);
        let mut retries = 0..RETRIES_MAX;
        while let Err(error) = client
            .upload_chunk(id, offset, file.read(offset, CHUNK_BYTES)?)
            .await
        {
            if matches!(error, ClientError::Problem(_)) || retries.next().is_none() {
                return Err(error.into());
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
    bar.finish_and_clear();
    Ok(())
}
