//! Reads and writes disks of a machine as QEMU does (NBD), where there is no QEMU that could.

use std::io;
use std::path::Path;

use export::nbd::wire::{
    Fields, GREETING_BYTES, Header, NO_ZEROES, OPTION_MAGIC, SERVER_MAGIC, SIMPLE_MAGIC, flag,
    option,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;

/// NBD's commands.
const READ: u16 = 0;
const WRITE: u16 = 1;

/// Requests are aligned to the largest block size of a LUN.
pub(crate) const BLOCK: usize = 4096;
/// Largest request.
const REQUEST_BYTES_MAX: usize = 512 << 10;

/// A disk as QEMU would see it.
#[derive(Debug)]
pub(crate) struct Disk {
    stream: UnixStream,
    /// In bytes.
    pub(crate) size: u64,
    /// Requests so far.
    count: u64,
}

fn strange(what: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

impl Disk {
    pub(crate) async fn connect(socket: &Path, name: &str) -> io::Result<Self> {
        let mut stream = UnixStream::connect(socket).await?;
        let mut greeting = [0; GREETING_BYTES];
        stream.read_exact(&mut greeting).await?;
        let mut fields = Fields(&greeting);
        let known = (fields.u64(), fields.u64()) == (Some(SERVER_MAGIC), Some(OPTION_MAGIC));
        if !known || fields.u16().is_none_or(|flags| flags & NO_ZEROES == 0) {
            return Err(strange("unexpected NBD greeting"));
        }
        let mut words = Vec::new();
        // Flags as the server has them, in twice the bits.
        words.extend(3_u32.to_be_bytes());
        words.extend(OPTION_MAGIC.to_be_bytes());
        words.extend(option::EXPORT_NAME.to_be_bytes());
        words.extend(u32::try_from(name.len()).unwrap_or(0).to_be_bytes());
        words.extend(name.as_bytes());
        stream.write_all(&words).await?;
        let size = stream.read_u64().await?;
        let _flags = stream.read_u16().await?;
        let count = 0;
        Ok(Self {
            stream,
            size,
            count,
        })
    }

    async fn ask(&mut self, command: u16, offset: u64, len: usize, data: &[u8]) -> io::Result<()> {
        self.count += 1;
        let header = Header {
            flags: if data.is_empty() { 0 } else { flag::FUA },
            command,
            cookie: self.count,
            offset,
            len: u32::try_from(len).unwrap_or(u32::MAX),
        };
        self.stream.write_all(&header.bytes()).await?;
        self.stream.write_all(data).await?;
        let magic = self.stream.read_u32().await?;
        let error = self.stream.read_u32().await?;
        let cookie = self.stream.read_u64().await?;
        match error {
            0 if magic == SIMPLE_MAGIC && cookie == self.count => Ok(()),
            0 => Err(strange("unexpected NBD reply")),
            error => Err(io::Error::from_raw_os_error(
                i32::try_from(error).unwrap_or(5),
            )),
        }
    }

    /// So many bytes of its beginning.
    pub(crate) async fn read(&mut self, len: usize) -> io::Result<Vec<u8>> {
        self.read_at(0, len).await
    }

    pub(crate) async fn read_at(&mut self, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        let (mut bytes, mut offset) = (vec![0; len], offset);
        for piece in bytes.chunks_mut(REQUEST_BYTES_MAX) {
            self.ask(READ, offset, piece.len(), &[]).await?;
            self.stream.read_exact(piece).await?;
            offset += piece.len() as u64;
        }
        Ok(bytes)
    }

    /// Writes durably (FUA).
    pub(crate) async fn write(&mut self, mut offset: u64, data: &[u8]) -> io::Result<()> {
        for piece in data.chunks(REQUEST_BYTES_MAX) {
            self.ask(WRITE, offset, piece.len(), piece).await?;
            offset += piece.len() as u64;
        }
        Ok(())
    }
}
