//! Describes images to `qemu-img` as a graph of block nodes on inherited descriptors.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;

use boxed::JoinSet;
use export::{ReadOnly, nbd};
use rustix::fs::{Mode, OFlags};
use serde_json::{Value, json};

use crate::format::vmdk::Split;
use crate::format::{Format, Image};
use crate::input::{Input, memory_file};
use crate::sandbox::{FIRST_DESCRIPTOR, Sandbox};

/// What one run of `qemu-img` can reach.
pub(crate) struct Graph {
    sandbox: Sandbox,
    descriptors: Vec<OwnedFd>,
    /// The NBD servers of files that the sandbox may not open.
    servers: JoinSet<()>,
}

impl Graph {
    pub(crate) fn new(sandbox: Sandbox) -> Self {
        Self {
            sandbox,
            descriptors: Vec::new(),
            servers: JoinSet::new(),
        }
    }

    fn inherit(&mut self, descriptor: OwnedFd) -> usize {
        self.descriptors.push(descriptor);
        FIRST_DESCRIPTOR + self.descriptors.len() - 1
    }

    /// `qemu-img` cannot use an inherited file directly, but it can open the file again under the returned name.
    pub(crate) fn path(&mut self, file: OwnedFd) -> String {
        format!("/proc/self/fd/{}", self.inherit(file))
    }

    fn generated(&mut self, content: &[u8]) -> io::Result<String> {
        Ok(self.path(memory_file(content).map_err(io::Error::other)?.into()))
    }

    /// The node of an NBD socket, whose path may be too long for an address.
    pub(crate) async fn socket(&mut self, socket: &Path) -> io::Result<Value> {
        let path = rustix::fs::open(socket, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
        let stream = tokio::net::UnixStream::connect(format!("/proc/self/fd/{}", path.as_raw_fd()))
            .await?
            .into_std()?;
        stream.set_nonblocking(false)?;
        let number = self.inherit(stream.into()).to_string();
        Ok(json!({ "driver": "nbd", "server": { "type": "fd", "str": number } }))
    }

    /// The node of an image with its parents.
    pub(crate) async fn image(&mut self, top: &Image) -> io::Result<Value> {
        let chain = Vec::from_iter(std::iter::successors(Some(top), |image| {
            image.parent.as_deref()
        }));
        let mut below = Value::Null;
        for image in chain.into_iter().rev() {
            // QEMU takes the name in an image's header unless the node below has its own `file.filename`.
            if let (Format::Qcow2, Some(parent)) = (image.format, &image.parent) {
                let file = json!({ "driver": "file", "filename": self.generated(&empty_overlay(parent.size))? });
                below = json!({ "driver": "qcow2", "file": file, "backing": below });
            }
            let mut node = match image.format {
                Format::Raw | Format::FixedVhd => json!({ "driver": "raw" }),
                Format::DynamicVhd => json!({ "driver": "vpc", "force_size_calc": "current_size" }),
                Format::Vhdx | Format::Vdi => json!({ "driver": image.format_name() }),
                Format::Vmdk | Format::Qcow2 => {
                    json!({ "driver": image.format_name(), "backing": below })
                }
            };
            if let Some(split) = &image.split {
                (node["file"], node["extents"]) = self.extents(split).await?;
            } else if let Some(path) = self.direct(&image.input).await? {
                node["file"] = range(&image.input, image.input.offset);
                node["file"]["file"] = json!({ "driver": "file", "filename": path });
            } else {
                node["file"] = self.serve(&image.input).await?;
            }
            below = node;
        }
        Ok(below)
    }

    /// The nodes of a VMDK's descriptor and extents.
    async fn extents(&mut self, split: &Split) -> io::Result<(Value, Value)> {
        let (mut paths, mut nodes) = (Vec::new(), Vec::new());
        for (_, input) in &split.extents {
            if let Some(path) = self.direct(input).await? {
                paths.push(path);
                nodes.push(range(input, input.offset));
            } else {
                // An extent needs a file name, which NBD lacks. An empty overlay has one, and passes every read on.
                paths.push(self.generated(&empty_overlay(input.len))?);
                let (mut node, backing) = (range(input, 0), self.serve(input).await?);
                node["file"] = json!({ "driver": "qcow2", "backing": backing });
                nodes.push(node);
            }
        }
        let descriptor = self.generated(split.descriptor(&paths).as_bytes())?;
        Ok((
            json!({ "driver": "file", "filename": descriptor }),
            nodes.into(),
        ))
    }

    /// The path of a file, if its permissions let the sandbox open it.
    async fn direct(&mut self, input: &Input) -> io::Result<Option<String>> {
        let input = input.clone();
        let file = boxed::spawn_blocking(move || input.path_descriptor()).await??;
        let mut probe = Self::new(self.sandbox);
        let path = probe.path(file.try_clone()?);
        let is_readable = probe
            .run(&["test", "-f", &path, "-a", "-r", &path], &drop)
            .await
            .is_ok();
        Ok(is_readable.then(|| self.path(file)))
    }

    /// Serves a file over NBD, which is slower than opening it.
    async fn serve(&mut self, input: &Input) -> io::Result<Value> {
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
        self.servers
            .spawn(async move { drop(server.serve_image().await) });
        self.socket(&socket).await
    }

    pub(crate) async fn run(
        self,
        program: &[&str],
        progress: &(dyn Fn(u64) + Sync),
    ) -> io::Result<()> {
        self.sandbox.run(program, self.descriptors, progress).await
    }
}

/// The node that limits a file to an input's length.
fn range(input: &Input, offset: u64) -> Value {
    json!({ "driver": "raw", "offset": offset, "size": input.len.next_multiple_of(512) })
}

/// The header of a qcow2 image without data. Its tables lie beyond the end of the file, where QEMU reads zeros.
fn empty_overlay(size: u64) -> Vec<u8> {
    const CLUSTER: u64 = 1 << 16;
    let span = CLUSTER / 8 * CLUSTER;
    let tables = size.div_ceil(span);
    // Version 2, no backing file name, cluster bits, size, L1 entries and offset, reference counts in one cluster.
    let fields = [
        u64::from_be_bytes(*b"QFI\xfb\0\0\0\x02"),
        0,
        16,
        tables * span,
        tables,
        2 * CLUSTER,
        CLUSTER,
        1 << 32,
    ];
    fields.map(u64::to_be_bytes).concat()
}
