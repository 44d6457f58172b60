//! Copies disks with `qemu-img convert`.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;

use boxed::JoinSet;
use export::{ReadOnly, nbd};
use serde_json::{Value, json};

use crate::error::{Error, Result};
use crate::format::{Format, Image};
use crate::input::{Input, memory_file};
use crate::limits;
use crate::sandbox::Sandbox;

/// `qemu-img` cannot use an inherited file directly, but it can open the file again under these names.
const SOURCE: &str = "/proc/self/fd/3";
const TARGET: &str = "/proc/self/fd/4";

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

/// A source as `qemu-img` sees it.
struct Opened {
    descriptor: OwnedFd,
    options: Value,
    /// The NBD server of a file that the sandbox may not open.
    _server: JoinSet<()>,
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
            let sandbox = Sandbox::new(self.size());
            let target = format!("json:{}", json!({ "file": nbd_options("4") }));
            let arguments = ["-n", "--target-is-zero", "-W", "-O", "raw", &target];
            self.open(sandbox)
                .await?
                .convert(sandbox, &arguments, connect(socket).await?.into(), progress)
                .await
        };
        let copied = copy.await;
        if let Self::Image(image) = self {
            let input = image.input.clone();
            if blocking(move || Ok(input.version())).await.ok() != Some(image.version) {
                return Err(image.input.refuse(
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
            let target = lent.file.try_clone()?.into();
            self.open(sandbox)
                .await?
                .convert(sandbox, &["-O", "qcow2", TARGET], target, progress)
                .await?;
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
        let (len, file) = (len.min(self.size()), memory_file(&[])?);
        let read = async {
            let sandbox = Sandbox {
                file_bytes: len.max(1 << 20),
                timeout: limits::OPEN_TIME_MAX,
                ..Sandbox::new(len)
            };
            let mut opened = self.open(sandbox).await?;
            opened.options = json!({ "driver": "raw", "size": len, "file": opened.options });
            opened
                .convert(
                    sandbox,
                    &["-O", "raw", TARGET],
                    file.try_clone()?.into(),
                    &drop,
                )
                .await
        };
        read.await.map_err(|error| self.failure("read", &error))?;
        Input::new("the output of qemu-img".to_owned(), file.into(), len).head(len)
    }

    async fn open(self, sandbox: Sandbox) -> io::Result<Opened> {
        let mut server = JoinSet::new();
        let (format, (descriptor, file)) = match self {
            Self::Image(image) => (
                image.format,
                open_file(&image.input, sandbox, &mut server).await?,
            ),
            Self::Disk { socket, .. } => (Format::Raw, (connect(socket).await?, nbd_options("3"))),
        };
        let options = match format {
            Format::Raw | Format::FixedVhd => json!({ "driver": "raw", "file": file }),
            Format::DynamicVhd => {
                json!({ "driver": "vpc", "file": file, "force_size_calc": "current_size" })
            }
            Format::Vhdx => json!({ "driver": "vhdx", "file": file }),
            Format::Vmdk => json!({ "driver": "vmdk", "file": file, "backing": null }),
            Format::Qcow2 => json!({ "driver": "qcow2", "file": file, "backing": null }),
        };
        Ok(Opened {
            descriptor,
            options,
            _server: server,
        })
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

impl Opened {
    async fn convert(
        self,
        sandbox: Sandbox,
        arguments: &[&str],
        target: Stdio,
        progress: Progress<'_>,
    ) -> io::Result<()> {
        let source = format!("json:{}", self.options);
        let program = [&["qemu-img", "convert", "-p", &source], arguments].concat();
        sandbox
            .run(&program, self.descriptor, target, progress)
            .await
    }
}

/// Passes the file itself if its permissions let the sandbox open it. Otherwise serves it over NBD, which is slower.
async fn open_file(
    input: &Input,
    sandbox: Sandbox,
    tasks: &mut JoinSet<()>,
) -> io::Result<(OwnedFd, Value)> {
    // The caller's descriptor may allow writing. This one allows nothing by itself.
    let own = format!("/proc/self/fd/{}", input.file.as_raw_fd());
    let flags = rustix::fs::OFlags::PATH | rustix::fs::OFlags::CLOEXEC;
    let path =
        blocking(move || Ok(rustix::fs::open(own, flags, rustix::fs::Mode::empty())?)).await?;
    let probe = ["test", "-f", SOURCE, "-a", "-r", SOURCE];
    if sandbox
        .run(&probe, path.try_clone()?, Stdio::null(), &drop)
        .await
        .is_ok()
    {
        let file = json!({ "driver": "file", "filename": SOURCE });
        let size = input.len.next_multiple_of(512);
        return Ok((
            path,
            json!({ "driver": "raw", "offset": input.offset, "size": size, "file": file }),
        ));
    }
    let directory = tempfile::Builder::new()
        .permissions(PermissionsExt::from_mode(0o700))
        .tempdir()?;
    let socket = directory.path().join("nbd.sock");
    let options = nbd::Options {
        socket: socket.clone(),
        name: String::new(),
        limits: nbd::Limits::default(),
    };
    let server = nbd::Server::bind(options, Arc::new(ReadOnly::new(input.clone())))
        .map_err(io::Error::other)?;
    // If the server fails, qemu-img reports the closed connection.
    tasks.spawn(async move { drop(server.serve_image().await) });
    Ok((connect(&socket).await?, nbd_options("3")))
}

fn nbd_options(descriptor: &str) -> Value {
    json!({ "driver": "nbd", "server": { "type": "fd", "str": descriptor } })
}

/// Connects to a socket whose path may be too long for an address.
async fn connect(socket: &Path) -> io::Result<OwnedFd> {
    let flags = rustix::fs::OFlags::PATH | rustix::fs::OFlags::CLOEXEC;
    let path = rustix::fs::open(socket, flags, rustix::fs::Mode::empty())?;
    let stream = tokio::net::UnixStream::connect(format!("/proc/self/fd/{}", path.as_raw_fd()))
        .await?
        .into_std()?;
    stream.set_nonblocking(false)?;
    Ok(stream.into())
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
