//! Copies disks with `qemu-img convert`.

use std::fs::File;
use std::io;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};

use crate::error::{Error, Result};
use crate::format::Image;
use crate::graph::Graph;
use crate::input::{Input, memory_file};
use crate::limits;
use crate::sandbox::Sandbox;

/// Receives the percentage that is done.
pub type Progress<'a> = &'a (dyn Fn(u64) + Sync);

/// A disk to read.
#[derive(Clone, Copy, Debug)]
pub enum Source<'a> {
    /// An image file.
    Image(&'a Image),
    /// An attached disk.
    Disk {
        /// Its name in messages.
        name: &'a str,
        /// Its NBD socket.
        socket: &'a Path,
        /// Its size in bytes, or an upper bound.
        size: u64,
    },
}

impl Source<'_> {
    /// The size in bytes.
    pub const fn size(self) -> u64 {
        match self {
            Self::Image(image) => image.size,
            Self::Disk { size, .. } => size,
        }
    }

    /// Copies the data to an NBD socket whose disk reads as zeros. The caller has to flush that disk.
    ///
    /// # Errors
    /// `qemu-img` failed.
    #[boxed::future]
    pub async fn write_to(self, socket: &Path, progress: Progress<'_>) -> Result<()> {
        let copy = async {
            let mut sandbox = Sandbox::new(self.size());
            if matches!(self, Self::Image(image) if image.split.is_some() && image.parent.is_some())
            {
                sandbox.timeout +=
                    Duration::from_secs(self.size() / limits::SNAPSHOT_SCAN_RATE_MIN);
            }
            let (mut graph, source) = self.open(sandbox).await?;
            let file = graph.socket(socket).await?;
            let target = format!("json:{}", json!({ "file": file }));
            convert(
                graph,
                &source,
                &["-n", "--target-is-zero", "-W", "-O", "raw", &target],
                progress,
            )
            .await
        };
        let copied = copy.await;
        if let Self::Image(image) = self {
            let files = image.files.clone();
            let changed = blocking(|| {
                Ok(files
                    .into_iter()
                    .find(|(file, version)| file.version() != *version))
            });
            if let Some((file, _)) = changed
                .await
                .map_err(|error| self.failure("check", &error))?
            {
                return Err(file.refuse(
                    "changed during the import",
                    "shut the source VM down, or wait until the file is copied completely",
                ));
            }
        }
        copied.map_err(|error| self.failure("copy", &error))
    }

    /// Writes a qcow2 image to an empty file, and syncs it.
    ///
    /// # Errors
    /// `qemu-img` failed, or the file cannot be written.
    #[boxed::future]
    pub async fn export(self, file: Arc<File>, progress: Progress<'_>) -> Result<()> {
        let export = async {
            let mut sandbox = Sandbox::new(self.size());
            sandbox.file_bytes = self.size() + self.size() / 100 + (1 << 20);
            let lent = blocking(move || Lent::new(file, sandbox.user)).await?;
            sandbox.user = lent.user;
            let (mut graph, source) = self.open(sandbox).await?;
            let target = graph.path(lent.file.try_clone()?.into());
            convert(graph, &source, &["-O", "qcow2", &target], progress).await?;
            blocking(move || lent.sync()).await
        };
        export.await.map_err(|error| self.failure("export", &error))
    }

    /// Reads up to `len` bytes from the start of the disk.
    ///
    /// # Errors
    /// `qemu-img` cannot read the source.
    #[boxed::future]
    pub async fn head(self, len: u64) -> Result<Vec<u8>> {
        self.read(0, len).await
    }

    /// Reads up to `len` bytes at `offset`.
    pub(crate) async fn read(self, offset: u64, len: u64) -> Result<Vec<u8>> {
        let (len, file) = (
            len.min(self.size().saturating_sub(offset)),
            memory_file(&[])?,
        );
        let read = async {
            let sandbox = Sandbox {
                file_bytes: len.max(1 << 20),
                timeout: limits::OPEN_TIME_MAX,
                ..Sandbox::new(len)
            };
            let (mut graph, source) = self.open(sandbox).await?;
            let source = json!({ "driver": "raw", "offset": offset, "size": len, "file": source });
            let target = graph.path(file.try_clone()?.into());
            convert(graph, &source, &["-O", "raw", &target], &drop).await
        };
        read.await.map_err(|error| self.failure("read", &error))?;
        Input::new("the output of qemu-img".to_owned(), file.into(), len).head(len)
    }

    async fn open(self, sandbox: Sandbox) -> io::Result<(Graph, Value)> {
        let mut graph = Graph::new(sandbox);
        let node = match self {
            Self::Image(image) => Box::pin(graph.image(image)).await?,
            Self::Disk { socket, .. } => {
                let file = graph.socket(socket).await?;
                json!({ "driver": "raw", "file": file })
            }
        };
        Ok((graph, node))
    }

    fn failure(self, verb: &str, error: &io::Error) -> Error {
        let name = match self {
            Self::Image(image) => &image.input.name,
            Self::Disk { name, .. } => name,
        };
        let text = error.to_string();
        // qemu-img repeats its options before the reason.
        let reason = text.rsplit("}': ").next().unwrap_or_default();
        let (reason, next_step) = if text.contains("failed to execute qemu-img") {
            (
                "qemu-img is not installed",
                "run `apt install qemu-utils` on this node",
            )
        } else if text.contains("log that needs to be replayed") {
            (
                "the VHDX was not closed cleanly",
                "shut the source VM down and copy the file again, or run `qemu-img check -r all` on it",
            )
        } else if text.contains("Could not open")
            && matches!(self, Self::Image(image) if image.parent.is_some())
        {
            (reason, crate::format::MERGE)
        } else if text.contains("No space left") {
            (reason, "free space at the destination, then try again")
        } else if text.contains("error while writing") && text.contains("Input/output error") {
            (
                "the destination disk failed a write, or did not respond within the disk timeout",
                "check the storage network, run `sanctum health` on this node and on the SAN, then try again",
            )
        } else {
            (
                reason,
                "check that the source is intact and not in use, and run `sanctum health`",
            )
        };
        Error::new(format!("cannot {verb} {name}: {reason}"), next_step)
    }
}

async fn convert(
    graph: Graph,
    source: &Value,
    arguments: &[&str],
    progress: Progress<'_>,
) -> io::Result<()> {
    let source = format!("json:{source}");
    graph
        .run(
            &[&["qemu-img", "convert", "-p", &source], arguments].concat(),
            progress,
        )
        .await
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    boxed::spawn_blocking(work).await?
}

/// An output file that belongs to the sandbox's user until this is dropped.
struct Lent {
    file: Arc<File>,
    owner: u32,
    /// The user that can open the file. That stays the owner on file systems without `chown`, such as exFAT or SMB.
    user: u32,
}

impl Lent {
    fn new(file: Arc<File>, user: u32) -> io::Result<Self> {
        let metadata = file.metadata()?;
        let is_writable = rustix::fs::fcntl_getfl(&file)?.contains(rustix::fs::OFlags::RDWR);
        if !is_writable || !metadata.is_file() || metadata.len() != 0 {
            return Err(io::Error::other(
                "the destination is not an empty file that is open for writing",
            ));
        }
        let _ = fchown(&file, Some(user), None);
        Ok(Self {
            owner: metadata.uid(),
            user: file.metadata()?.uid(),
            file,
        })
    }

    fn sync(self) -> io::Result<()> {
        self.file.sync_all()
    }
}

impl Drop for Lent {
    fn drop(&mut self) {
        let _ = fchown(&self.file, Some(self.owner), None);
    }
}
