//! Serves the disks of a backup or snapshot on private NBD sockets.

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use api::Result;
use changes::Admin;
use export::{Image, nbd};
use iscsi_target::snapshot::Lease;
use jiff::Timestamp;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::snapshot_exports::serve;
use crate::snapshots;

/// What a session reads.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Source {
    /// A repository, and the ID and size of each disk's backup.
    Backup(String, Vec<(String, u64)>),
    /// The name and time of a snapshot, and its devices.
    Snapshot(String, Timestamp, Vec<String>),
}

#[derive(Default)]
pub(super) struct Activity {
    pub(super) read_bytes: Arc<AtomicU64>,
    /// Counts requests, including those that a cache answers.
    pub(super) reads: AtomicU64,
    failure: Mutex<Option<String>>,
}

impl Activity {
    /// Why a read has failed since the disks were opened.
    pub(super) fn failure(&self) -> Option<String> {
        self.failure.lock().clone()
    }
}

#[derive(Default)]
pub(super) struct Disks(pub(super) Vec<Disk>);

pub(super) struct Disk {
    pub(super) socket: PathBuf,
    pub(super) block_size: u32,
    server: nbd::Handle,
    released: oneshot::Receiver<()>,
    lease: Option<Lease>,
}

type Read = Box<dyn Fn(u64, &mut [u8]) -> io::Result<()> + Send + Sync>;

impl Disks {
    pub(super) async fn open(
        &mut self,
        admin: &Admin,
        backups: &backup_jobs::Jobs,
        source: &Source,
        activity: &Arc<Activity>,
    ) -> Result<()> {
        *activity.failure.lock() = None;
        let mut all = Vec::<(u64, u32, Read, _)>::new();
        match source {
            Source::Backup(repository, disks) => {
                let ids = disks.iter().map(|(id, _)| id.clone()).collect();
                let opened = backups
                    .browse(admin, repository, ids, Arc::clone(&activity.read_bytes))
                    .await?;
                for (disk, (_, size)) in opened.into_iter().zip(disks) {
                    all.push((
                        *size,
                        disk.block_size,
                        Box::new(move |offset, buffer| disk.read_at(offset, buffer)),
                        None,
                    ));
                }
            }
            Source::Snapshot(name, _, devices) => {
                for device in devices.iter().cloned() {
                    let live = admin
                        .san()
                        .devices()
                        .into_iter()
                        .find(|it| it.name == device);
                    let (name, counter) = (name.clone(), Arc::clone(&activity.read_bytes));
                    let opened = snapshots::call(admin, |san| async move {
                        san.open_snapshot(&device, &name).await
                    })
                    .await?;
                    let (size, reader) = (opened.reader.size(), opened.reader);
                    let read: Read = Box::new(move |offset, buffer| {
                        counter.fetch_add(buffer.len() as u64, Relaxed);
                        reader.read_at(offset, buffer)
                    });
                    all.push((
                        size,
                        live.map_or(512, |it| it.block_size),
                        read,
                        opened.lease,
                    ));
                }
            }
        }
        for (size, block_size, read, lease) in all {
            let name = format!("files/{:.8}", tasks::new_uuid()?);
            let socket = admin.socket_access().socket().path().with_file_name(name);
            let socket = std::path::absolute(&socket).unwrap_or(socket);
            let (_release, released) = oneshot::channel();
            let image = Served {
                size,
                read,
                activity: Arc::clone(activity),
                _release,
            };
            let server = serve(socket.clone(), String::new(), image).await?;
            self.0.push(Disk {
                socket,
                block_size,
                server,
                released,
                lease,
            });
        }
        Ok(())
    }

    /// Waits until the snapshots are no longer in use.
    pub(super) async fn close(&mut self) {
        self.0.iter().for_each(|disk| disk.server.shutdown());
        while let Some(disk) = self.0.pop() {
            drop(disk.server);
            let _ = std::fs::remove_file(disk.socket.with_added_extension("lock"));
            let _ = timeout(2 * export::limits::NBD_SHUTDOWN_TIME_MAX, disk.released).await;
            if let Some(lease) = disk.lease {
                lease.end().await;
            }
        }
    }
}

struct Served {
    size: u64,
    read: Read,
    activity: Arc<Activity>,
    /// Dropped after `read`, which keeps the source in use.
    _release: oneshot::Sender<()>,
}

impl Image for Served {
    fn size(&self) -> u64 {
        self.size
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.activity.reads.fetch_add(1, Relaxed);
        (self.read)(offset, buffer)
            .inspect_err(|error| *self.activity.failure.lock() = Some(error.to_string()))
    }

    fn allocated(&self, range: Range<u64>, _: usize) -> io::Result<Vec<Range<u64>>> {
        Ok(vec![range])
    }

    fn dirty_bitmaps(&self) -> Vec<String> {
        Vec::new()
    }

    fn dirty(&self, _: usize, _: Range<u64>, _: usize) -> Vec<Range<u64>> {
        Vec::new()
    }
}
