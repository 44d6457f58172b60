//! Exports a file over NBD, as a FUSE file with a loop device, or as a ublk device, and lets a test
//! make it slow or let it fail: `export-demo nbd|fuse|ublk …`. Events go to standard output as JSON lines; commands come
//! in lines from standard input:
//!
//! `fail read|write|flush|zero|all medium|nospace|unreachable`, `heal`, `hold`, `release`,
//! `delay MILLISECONDS`, `grow BYTES`, `statistics`, `stop`, `cut`, `quit`. The end of the input is
//! `quit`.

#![forbid(unsafe_code)]

use std::fs::File;
use std::io::BufRead;
use std::os::unix::fs::FileExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::{Parser, Subcommand};
use export::{Extent, Shape, Volume, VolumeError, fuse, guard, loopdev, nbd, ublk};
use ring::{Buffer, SharedBuffer};
use rustix::fs::{FallocateFlags, SeekFrom};
use serde_json::json;
use tokio::sync::{mpsc, watch};

#[derive(Parser)]
struct Arguments {
    #[command(subcommand)]
    way: Way,
    /// The file that is exported
    #[arg(long, global = true, default_value = "image")]
    file: PathBuf,
    /// Bytes; the file is made so long when it is shorter
    #[arg(long, global = true, default_value_t = 64 << 20)]
    size: u64,
    /// Logical block
    #[arg(long, global = true, default_value_t = 512)]
    block: u32,
    /// Bytes of one transfer at most
    #[arg(long, global = true, default_value_t = 256 << 10)]
    transfer: u32,
    #[arg(long, global = true)]
    read_only: bool,
    /// Gives no space back
    #[arg(long, global = true)]
    thick: bool,
    /// Operations wait from the start
    #[arg(long, global = true)]
    held: bool,
}

#[derive(Subcommand)]
enum Way {
    /// NBD on a Unix socket
    Nbd {
        #[arg(long)]
        socket: PathBuf,
        #[arg(long, default_value = "disk")]
        name: String,
        #[arg(long)]
        connections: Option<usize>,
    },
    /// A FUSE file, with a loop device unless told otherwise
    Fuse {
        #[arg(long)]
        directory: PathBuf,
        #[arg(long)]
        no_loop: bool,
        /// Gives the descriptor to whoever listens there
        #[arg(long)]
        holder: Option<PathBuf>,
        /// Takes the descriptor from whoever listens there
        #[arg(long)]
        resume: Option<PathBuf>,
    },
    /// A ublk device
    Ublk {
        /// Where the device's state is kept
        #[arg(long)]
        state: PathBuf,
        /// Takes over the device of that state
        #[arg(long)]
        resume: bool,
        #[arg(long, default_value_t = 1)]
        queues: u16,
    },
    /// Takes away a ublk device that nobody serves
    UblkRemove {
        #[arg(long)]
        state: PathBuf,
    },
}

/// What happens to operations.
struct Faults {
    held: watch::Sender<bool>,
    delay: AtomicU64,
    fail: std::sync::Mutex<Option<(String, VolumeError)>>,
    counts: [AtomicU64; 4],
}

/// A file with faults.
struct FileVolume {
    file: Arc<File>,
    shape: std::sync::Mutex<Shape>,
    faults: Faults,
}

impl FileVolume {
    fn open(arguments: &Arguments) -> Result<Self> {
        let mut options = std::fs::OpenOptions::new();
        let options = options.read(true).write(true).create(true).truncate(false);
        let file = options.open(&arguments.file).context("the file")?;
        let length = file.metadata()?.len();
        if length < arguments.size {
            file.set_len(arguments.size)?;
        }
        Ok(Self {
            file: Arc::new(file),
            shape: std::sync::Mutex::new(Shape {
                size: length.max(arguments.size),
                block: arguments.block,
                physical_block: arguments.block.max(4096),
                transfer_max: arguments.transfer,
                read_only: arguments.read_only,
                discard: !arguments.thick,
                volatile_cache: true,
                rotational: false,
            }),
            faults: Faults {
                held: watch::Sender::new(arguments.held),
                delay: AtomicU64::new(0),
                fail: std::sync::Mutex::new(None),
                counts: Default::default(),
            },
        })
    }

    async fn run<T: Send + 'static>(
        &self,
        kind: &'static str,
        work: impl FnOnce(&File) -> std::io::Result<T> + Send + 'static,
    ) -> Result<T, VolumeError> {
        let index = ["read", "write", "flush", "zero"]
            .iter()
            .position(|name| *name == kind);
        self.faults.counts[index.unwrap_or(0)].fetch_add(1, Ordering::Relaxed);
        let delay = self.faults.delay.load(Ordering::Relaxed);
        if delay > 0 {
            tokio::time::sleep(Duration::from_millis(delay)).await;
        }
        let mut held = self.faults.held.subscribe();
        held.wait_for(|held| !*held)
            .await
            .map_err(|_| VolumeError::Failed)?;
        let fail = self.faults.fail.lock().expect("not poisoned").clone();
        if let Some((which, error)) = fail
            && (which == kind || which == "all")
        {
            return Err(error);
        }
        let file = Arc::clone(&self.file);
        let done = tokio::task::spawn_blocking(move || work(&file)).await;
        done.map_err(|_| VolumeError::Failed)?
            .map_err(|_| VolumeError::Medium)
    }
}

impl Volume for FileVolume {
    fn shape(&self) -> Shape {
        *self.shape.lock().expect("not poisoned")
    }

    async fn read(&self, offset: u64, len: u32) -> Result<Buffer, VolumeError> {
        self.run("read", move |file| {
            let mut buffer = Buffer::zeroed(len as usize);
            file.read_exact_at(&mut buffer, offset).map(|()| buffer)
        })
        .await
    }

    async fn write(&self, offset: u64, data: SharedBuffer, fua: bool) -> Result<(), VolumeError> {
        self.run("write", move |file| {
            file.write_all_at(&data, offset)?;
            if fua { file.sync_data() } else { Ok(()) }
        })
        .await
    }

    async fn flush(&self) -> Result<(), VolumeError> {
        self.run("flush", File::sync_data).await
    }

    async fn discard(&self, offset: u64, len: u64) -> Result<(), VolumeError> {
        self.write_zeroes(offset, len, true, false).await
    }

    async fn write_zeroes(
        &self,
        offset: u64,
        len: u64,
        may_discard: bool,
        _fua: bool,
    ) -> Result<(), VolumeError> {
        let flags = if may_discard {
            FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE
        } else {
            FallocateFlags::ZERO_RANGE | FallocateFlags::KEEP_SIZE
        };
        self.run("zero", move |file| {
            match rustix::fs::fallocate(file, flags, offset, len) {
                // Some file systems know no zero range.
                Err(rustix::io::Errno::OPNOTSUPP) => {
                    let zeroes = vec![0; 1 << 20];
                    let mut at = 0;
                    while at < len {
                        let count = (len - at).min(zeroes.len() as u64);
                        let bytes = &zeroes[..usize::try_from(count).unwrap_or(0)];
                        file.write_all_at(bytes, offset + at)?;
                        at += count;
                    }
                    Ok(())
                }
                done => done.map_err(std::io::Error::from),
            }
        })
        .await
    }

    async fn extents(&self, offset: u64, len: u64, max: usize) -> Result<Vec<Extent>, VolumeError> {
        self.run("read", move |file| {
            let end = offset + len;
            let mut list = Vec::new();
            let mut at = offset;
            while at < end && list.len() < max {
                let data = rustix::fs::seek(file, SeekFrom::Data(at))
                    .unwrap_or(end)
                    .min(end);
                let (until, allocated) = if data > at {
                    (data, false)
                } else {
                    let hole = rustix::fs::seek(file, SeekFrom::Hole(at))?;
                    (hole.min(end), true)
                };
                list.push(Extent {
                    len: until - at,
                    allocated,
                    zero: !allocated,
                });
                at = until;
            }
            Ok(list)
        })
        .await
    }
}

/// What is served, as far as commands need it.
enum Served {
    Nbd(nbd::Handle),
    Fuse {
        handle: fuse::Handle,
        directory: PathBuf,
        device: Option<Arc<loopdev::LoopDevice>>,
    },
    Ublk(tokio::sync::Mutex<ublk::Device<FileVolume>>),
}

fn say(value: &serde_json::Value) {
    println!("{value}");
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    if matches!(arguments.way, Way::Fuse { .. } | Way::Ublk { .. }) {
        let report = guard::prepare();
        say(&json!({"event": "guard", "complete": report.complete(), "text": report.to_string()}));
    }
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    let runtime = builder.worker_threads(2).enable_all().build()?;
    let (sender, commands) = mpsc::channel(16);
    std::thread::spawn(move || {
        for line in std::io::stdin().lock().lines().map_while(Result::ok) {
            if sender.blocking_send(line).is_err() {
                return;
            }
        }
    });
    runtime.block_on(serve(arguments, commands))?;
    // A thread may wait for its input for ever.
    runtime.shutdown_background();
    Ok(())
}

async fn serve(arguments: Arguments, commands: mpsc::Receiver<String>) -> Result<()> {
    let volume = Arc::new(FileVolume::open(&arguments)?);
    match arguments.way {
        Way::Nbd {
            socket,
            name,
            connections,
        } => {
            let mut limits = nbd::Limits::default();
            limits.connections = connections.unwrap_or(limits.connections);
            let options = nbd::Options {
                socket,
                name,
                limits,
            };
            let server = nbd::Server::bind(options, Arc::clone(&volume))?;
            let served = Served::Nbd(server.handle());
            let task = tokio::spawn(server.serve());
            say(&json!({"event": "ready"}));
            obey(&volume, &served, commands).await?;
            task.await??;
        }
        Way::Fuse {
            directory,
            no_loop,
            holder,
            resume,
        } => {
            let mount = match &resume {
                Some(path) => take_over(&volume, path)?,
                None => fuse::Mount::new(Arc::clone(&volume), &directory, "disk").await?,
            };
            if let Some(path) = holder {
                let state = serde_json::to_vec(mount.state())?;
                fuse::send_device(UnixStream::connect(path)?, mount.device(), &state)?;
            }
            let handle = mount.handle();
            let task = tokio::spawn(mount.serve());
            let file = directory.join("disk");
            let device = if no_loop {
                None
            } else {
                Some(attach(&volume, &file, resume.is_some()).await?)
            };
            let path = device.as_ref().map(|device| device.path().to_owned());
            let direct = device.as_ref().map(|device| device.direct_io());
            say(&json!({"event": "ready", "device": path, "direct_io": direct}));
            let served = Served::Fuse {
                handle,
                directory,
                device,
            };
            obey(&volume, &served, commands).await?;
            let ended = task.await??;
            say(&json!({"event": "ended", "how": format!("{ended:?}")}));
        }
        Way::Ublk {
            state,
            resume,
            queues,
        } => {
            let device = block_device(&volume, &state, resume, queues).await?;
            serve_block_device(&volume, device, commands).await?;
        }
        Way::UblkRemove { state } => {
            ublk::remove(&serde_json::from_slice(&std::fs::read(state)?)?).await?;
        }
    }
    Ok(())
}

async fn serve_block_device(
    volume: &Arc<FileVolume>,
    device: ublk::Device<FileVolume>,
    commands: mpsc::Receiver<String>,
) -> Result<()> {
    let grows = ublk::probe().await?.grows();
    say(&json!({"event": "ready", "device": device.path(), "grows": grows}));
    let served = Served::Ublk(tokio::sync::Mutex::new(device));
    obey(volume, &served, commands).await
}

async fn block_device(
    volume: &Arc<FileVolume>,
    state: &Path,
    resume: bool,
    queues: u16,
) -> Result<ublk::Device<FileVolume>> {
    let volume = Arc::clone(volume);
    if resume {
        let state = serde_json::from_slice(&std::fs::read(state)?)?;
        return Ok(ublk::Device::resume(volume, state).await?);
    }
    let device = ublk::Device::create(volume, ublk::Options { queues }).await?;
    std::fs::write(state, serde_json::to_vec(device.state())?)?;
    Ok(device)
}

fn take_over(volume: &Arc<FileVolume>, path: &Path) -> Result<fuse::Mount<FileVolume>> {
    let mut message = [0; 4096];
    let (len, device) = fuse::receive_device(UnixStream::connect(path)?, &mut message)?;
    let handover = fuse::Handover {
        device: device.context("no descriptor came")?,
        state: serde_json::from_slice(&message[..len])?,
    };
    Ok(fuse::Mount::resume(Arc::clone(volume), handover)?)
}

async fn attach(
    volume: &FileVolume,
    file: &Path,
    resumed: bool,
) -> Result<Arc<loopdev::LoopDevice>> {
    let shape = volume.shape();
    let file = file.to_owned();
    let attached = tokio::task::spawn_blocking(move || {
        if resumed {
            return loopdev::find(&file);
        }
        let options = loopdev::Options {
            block: shape.block,
            read_only: shape.read_only,
            partitions: true,
            autoclear: false,
            rotational: shape.rotational,
        };
        loopdev::attach(&file, &options).map(Some)
    });
    attached
        .await??
        .map(Arc::new)
        .context("no loop device is bound to the file")
}

async fn obey(
    volume: &Arc<FileVolume>,
    served: &Served,
    mut commands: mpsc::Receiver<String>,
) -> Result<()> {
    loop {
        let Some(line) = commands.recv().await else {
            return give_up(served).await;
        };
        let words: Vec<&str> = line.split_whitespace().collect();
        match command(volume, served, &words).await {
            Ok(true) => return Ok(()),
            Ok(false) => say(&json!({"event": "done", "command": line})),
            Err(error) => {
                say(&json!({"event": "error", "command": line, "text": format!("{error:#}")}));
            }
        }
    }
}

/// Whoever gave commands is gone: nothing may stay behind.
async fn give_up(served: &Served) -> Result<()> {
    match served {
        Served::Nbd(handle) => handle.shutdown(),
        Served::Fuse {
            directory, device, ..
        } => {
            let (directory, device) = (directory.clone(), device.clone());
            let done = tokio::task::spawn_blocking(move || -> Result<()> {
                fuse::cut(&directory)?;
                Ok(device.map_or(Ok(()), |device| device.detach_forced())?)
            });
            done.await??;
        }
        Served::Ublk(device) => device.lock().await.cut().await?,
    }
    Ok(())
}

/// Whether serving ends.
async fn command(volume: &Arc<FileVolume>, served: &Served, words: &[&str]) -> Result<bool> {
    let faults = &volume.faults;
    match words {
        ["fail", which, how] => {
            let error = match *how {
                "medium" => VolumeError::Medium,
                "nospace" => VolumeError::NoSpace,
                "unreachable" => VolumeError::Unreachable,
                _ => bail!("no such error"),
            };
            *faults.fail.lock().expect("not poisoned") = Some(((*which).to_owned(), error));
        }
        ["heal"] => *faults.fail.lock().expect("not poisoned") = None,
        ["hold"] => drop(faults.held.send_replace(true)),
        ["release"] => drop(faults.held.send_replace(false)),
        ["delay", delay] => faults.delay.store(delay.parse()?, Ordering::Relaxed),
        ["grow", size] => grow(volume, served, size.parse()?).await?,
        ["statistics"] => {
            let counts: Vec<u64> = faults
                .counts
                .iter()
                .map(|count| count.load(Ordering::Relaxed))
                .collect();
            let connections = match served {
                Served::Nbd(handle) => handle.connections(),
                Served::Fuse { .. } | Served::Ublk(_) => 0,
            };
            say(&json!({"event": "statistics", "counts": counts, "connections": connections}));
        }
        ["stop"] => {
            match served {
                Served::Nbd(handle) => handle.shutdown(),
                Served::Fuse { handle, .. } => handle.stop(),
                // The process's end leaves it.
                Served::Ublk(_) => {}
            }
            return Ok(true);
        }
        ["cut"] => {
            give_up(served).await?;
            return Ok(true);
        }
        ["quit"] => {
            match served {
                Served::Nbd(handle) => handle.shutdown(),
                Served::Fuse {
                    directory, device, ..
                } => tear_down(directory.clone(), device.clone()).await?,
                Served::Ublk(device) => device.lock().await.stop().await?,
            }
            return Ok(true);
        }
        _ => bail!("no such command"),
    }
    Ok(false)
}

async fn grow(volume: &FileVolume, served: &Served, size: u64) -> Result<()> {
    volume.file.set_len(size)?;
    volume.shape.lock().expect("not poisoned").size = size;
    match served {
        Served::Nbd(_) => {}
        Served::Fuse { handle, device, .. } => {
            handle.changed()?;
            if let Some(device) = device.clone() {
                tokio::task::spawn_blocking(move || device.grow()).await??;
            }
        }
        Served::Ublk(device) => device.lock().await.changed().await?,
    }
    Ok(())
}

async fn tear_down(directory: PathBuf, device: Option<Arc<loopdev::LoopDevice>>) -> Result<()> {
    let done = tokio::task::spawn_blocking(move || -> Result<()> {
        if let Some(device) = device {
            device.detach()?;
        }
        Ok(fuse::unmount(&directory)?)
    });
    done.await?
}
