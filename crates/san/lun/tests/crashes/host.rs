//! A simulated host: the images, folders and catalogues of two devices, with injected faults.

use std::any::Any;
use std::cell::RefCell;
use std::io;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake};
use std::thread::{self, Thread};

use disk::folder::{File, Folder};
use disk::{
    CacheFigures, CacheMode, DeviceError, Disk, DiskError, Execution, Features, FileId,
    FileMaintenance, Geometry, Reply, Request, Space, Stamp, Wanted, WriteWatch,
};
use fastrand::Rng;
use lun::snapshot::{Catalogue, CatalogueStore};
use parking_lot::{Mutex, MutexGuard};
use ring::{Buffer, DriverKind, Io, Options, Reactor};

use crate::storage::{Inode, SECTOR, Storage, index};

pub(crate) const MIB: u64 = 1 << 20;
/// Three regions. The last piece is short.
pub(crate) const SIZE: u64 = 128 * MIB + 65 * 1024;
/// The inode of each device's image.
const IMAGE: usize = 0;

/// A planted fault: a step that silently has no effect.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Skipped {
    IntentSync,
    IntentInvalidation,
    MergedBitmap,
    FlushAtCheckpoint,
    SnapshotSync,
    DirectorySync,
    RollbackIntent,
    RollbackSync,
    SavingBeforeUnmap,
    TrackingOfUnmap,
    GroupRecovery,
}

#[derive(Debug, Default)]
pub(crate) struct Host {
    pub(crate) storage: [Storage; 2],
    pub(crate) catalogues: [Catalogue; 2],
    pub(crate) rng: Rng,
    pub(crate) skipped: Option<Skipped>,
    pub(crate) reflinks: bool,
    pub(crate) block_devices: bool,
    /// If present, the images are watched, and own writes advance their change time.
    pub(crate) watch: Option<WriteWatch>,
    /// Counts the system calls.
    pub(crate) calls: u64,
    /// The process ends before this call.
    pub(crate) crash_at: Option<u64>,
    /// This call fails.
    pub(crate) error_at: Option<u64>,
    /// Writes to all files except the images fail.
    pub(crate) full: bool,
    /// The write-back of files without a name fails.
    pub(crate) scratch_lost: bool,
    pub(crate) broken: bool,
}

impl Host {
    pub(crate) fn new(seed: u64) -> Arc<Mutex<Self>> {
        let mut host = Self {
            rng: Rng::with_seed(seed),
            ..Self::default()
        };
        for storage in &mut host.storage {
            storage.inodes.push(Inode::default());
            storage.inodes[IMAGE].set_len(SIZE);
            storage.inodes[IMAGE].sync();
        }
        Arc::new(Mutex::new(host))
    }

    pub(crate) fn image(&mut self, device: usize) -> &mut Inode {
        &mut self.storage[device].inodes[IMAGE]
    }

    pub(crate) fn has_crashed(&self) -> bool {
        self.crash_at.is_some_and(|call| self.calls >= call)
    }

    pub(crate) fn cut_power(&mut self) {
        for storage in &mut self.storage {
            storage.cut_power(&mut self.rng);
        }
    }

    pub(crate) fn skips(&self, step: Skipped) -> bool {
        self.skipped == Some(step)
    }
}

thread_local! {
    /// Runs once, before this thread's next read or replacement of a file.
    pub(crate) static INTERRUPT: RefCell<Option<Box<dyn FnOnce()>>> = const { RefCell::new(None) };
}

fn interrupt() {
    if let Some(action) = INTERRUPT.take() {
        action();
    }
}

/// Access to one device of the host: its folder, its catalogue, its disk, or one of its files.
#[derive(Clone, Debug)]
pub(crate) struct Handle {
    host: Arc<Mutex<Host>>,
    device: usize,
    inode: usize,
    /// The planted fault that disables this file's sync.
    sync: Option<Skipped>,
    opened: Option<Stamp>,
}

impl Handle {
    pub(crate) fn image(host: &Arc<Mutex<Host>>, device: usize) -> Arc<Self> {
        let (host, sync) = (Arc::clone(host), Some(Skipped::RollbackSync));
        let mut image = Self {
            host,
            device,
            inode: IMAGE,
            sync,
            opened: None,
        };
        image.opened = image.stamp();
        Arc::new(image)
    }

    fn handle(&self, inode: usize, sync: Option<Skipped>) -> Arc<dyn File> {
        Arc::new(Self {
            inode,
            sync,
            ..self.clone()
        })
    }

    fn call(&self) -> io::Result<MutexGuard<'_, Host>> {
        let mut host = self.host.lock();
        host.calls += 1;
        if host.has_crashed() || host.error_at == Some(host.calls) {
            return Err(io::Error::other("injected fault"));
        }
        Ok(host)
    }

    fn with<T>(&self, action: impl FnOnce(&mut Inode) -> T) -> io::Result<T> {
        Ok(action(
            &mut self.call()?.storage[self.device].inodes[self.inode],
        ))
    }

    fn need_space(&self, needed: bool) -> io::Result<()> {
        if needed && self.host.lock().full {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
    }
}

impl File for Handle {
    fn size(&self) -> io::Result<u64> {
        self.with(|inode| inode.cached.len)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        interrupt();
        if offset + buffer.len() as u64 > self.size()? {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.with(|inode| inode.cached.read(buffer, offset))
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.need_space(self.inode != IMAGE)?;
        self.with(|inode| inode.write(bytes, offset))
    }

    fn zero(&self, offset: u64, len: u64) -> io::Result<()> {
        self.with(|inode| inode.zero(offset..offset + len))
    }

    fn clone_range(&self, source: &dyn File, offset: u64, len: u64) -> io::Result<()> {
        assert!(len > 0 && len.is_multiple_of(4096) && offset.is_multiple_of(4096));
        self.need_space(true)?;
        if !self.can_reflink(source) {
            return Err(io::ErrorKind::Unsupported.into());
        }
        let source: &Self = (source as &dyn Any).downcast_ref().unwrap();
        let contents = source.with(|inode| inode.cached.clone())?;
        self.with(|inode| inode.copy(&contents, offset..offset + len))
    }

    fn seek_data(&self, offset: u64) -> io::Result<Option<u64>> {
        self.with(|inode| {
            inode
                .cached
                .sectors
                .range(offset..)
                .next()
                .map(|(at, _)| *at)
        })
    }

    fn seek_hole(&self, mut offset: u64) -> io::Result<u64> {
        self.with(|inode| {
            while inode.cached.sectors.contains_key(&offset) {
                offset += SECTOR;
            }
            offset
        })
    }

    fn extents(&self) -> Option<u64> {
        None
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.with(|inode| inode.set_len(len))
    }

    fn sync(&self) -> io::Result<()> {
        if self.sync.is_some_and(|step| self.host.lock().skips(step)) {
            return Ok(());
        }
        let host = self.host.lock();
        let mut named = host.storage[self.device].names.values();
        if host.scratch_lost && self.inode != IMAGE && !named.any(|inode| *inode == self.inode) {
            return Err(io::Error::other("injected write-back error"));
        }
        drop(host);
        self.with(Inode::sync)
    }
}

impl Folder for Handle {
    fn path(&self) -> &Path {
        Path::new("")
    }

    /// In the order of creation, because names have random parts.
    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::from_iter(self.call()?.storage[self.device].names.clone());
        names.sort_by_key(|(_, inode)| *inode);
        Ok(names.into_iter().map(|(name, _)| name).collect())
    }

    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        let file = self.open(name, false)?;
        let mut bytes = vec![0; index(file.size()?)];
        file.read_at(&mut bytes, 0).map(|()| bytes)
    }

    fn replace(&self, name: &str, contents: &[u8]) -> io::Result<()> {
        // A write would wait for the intent file.
        if name != "tracking.intent" {
            interrupt();
        }
        let (temporary, mut host) = (format!("{name}.new"), self.call()?);
        let exists = host.storage[self.device].names.contains_key(name);
        if host.skips(Skipped::MergedBitmap) && exists && name != "tracking" {
            return Ok(());
        }
        let file = self.handle(host.storage[self.device].create(&temporary), None);
        drop(host);
        file.write_at(contents, 0)?;
        file.sync()?;
        self.rename(&temporary, name)?;
        self.call()?.storage[self.device].sync();
        Ok(())
    }

    fn open(&self, name: &str, _writable: bool) -> io::Result<Arc<dyn File>> {
        let inode = self.call()?.storage[self.device].find(name)?;
        Ok(self.handle(inode, Some(Skipped::IntentSync)))
    }

    fn create(&self, name: &str, _source: &dyn File) -> io::Result<Arc<dyn File>> {
        let inode = self.call()?.storage[self.device].create(name);
        Ok(self.handle(inode, Some(Skipped::SnapshotSync)))
    }

    fn can_reflink(&self, _source: &dyn File) -> bool {
        self.host.lock().reflinks
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let storage = &mut self.call()?.storage[self.device];
        storage.link(Some(from), Some((to, storage.find(from)?)));
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut host = self.call()?;
        if !(host.skips(Skipped::IntentInvalidation) && name == "tracking.intent") {
            host.storage[self.device].link(Some(name), None);
        }
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        let mut host = self.call()?;
        if !host.skips(Skipped::DirectorySync) {
            host.storage[self.device].sync();
        }
        Ok(())
    }

    fn free(&self) -> io::Result<u64> {
        Ok(u64::MAX)
    }
}

impl CatalogueStore for Handle {
    /// Can fail before or after it takes effect.
    fn save(&self, catalogue: &Catalogue) -> io::Result<()> {
        self.need_space(true)?;
        let mut stored = serde_json::to_value(catalogue)?;
        if self.host.lock().skips(Skipped::RollbackIntent) {
            stored["rollback"].take();
        }
        self.call()?.catalogues[self.device] = serde_json::from_value(stored)?;
        self.call().map(drop)
    }
}

impl Disk for Handle {
    fn geometry(&self) -> Geometry {
        let blocks = self.host.lock().image(self.device).cached.len / SECTOR;
        Geometry {
            block_size: 512,
            physical_block_size: 512,
            blocks,
        }
    }

    fn features(&self) -> Features {
        Features {
            thin: true,
            unmap_granularity: 512,
            read_only: false,
            rotational: false,
            volatile_cache: true,
            atomic: 0,
        }
    }

    fn cache_mode(&self) -> CacheMode {
        CacheMode::WriteBack
    }

    /// Fails only after a crash, so any other error comes from a layer.
    fn execute(&self, _io: &Io, request: Request) -> Execution {
        let mut host = self.host.lock();
        if host.has_crashed() {
            return Box::pin(async { Err(DiskError::Gone) });
        }
        let is_watched = host.watch.is_some();
        let image = host.image(self.device);
        image.version += u32::from(is_watched);
        match request {
            Request::Write {
                offset,
                len,
                buffer,
                ..
            } => image.write(&buffer[..len], offset),
            Request::Zero { offset, len, .. } => image.zero(offset..offset + len),
            Request::Unmap { extents } => {
                for extent in extents {
                    image.zero(extent.offset..extent.offset + extent.len);
                }
            }
            other => unreachable!("{other:?}"),
        }
        Box::pin(async { Ok(Reply::Done) })
    }

    fn broken(&self) -> Option<DiskError> {
        self.host
            .lock()
            .broken
            .then_some(DiskError::Medium { offset: 0 })
    }

    fn maintenance(&self) -> Option<&dyn FileMaintenance> {
        Some(self)
    }

    fn set_cache_mode(&self, _mode: CacheMode, _wanted: &Wanted) -> Result<(), DeviceError> {
        unreachable!()
    }

    fn grow(&self, _bytes: Option<u64>) -> Result<Geometry, DeviceError> {
        unreachable!()
    }

    fn flush_blocking(&self) -> Result<(), DeviceError> {
        let synced = self.handle(IMAGE, Some(Skipped::FlushAtCheckpoint)).sync();
        synced.map_err(|_| DeviceError::Missing {
            path: "image".into(),
        })
    }
}

impl FileMaintenance for Handle {
    fn watch_writes(&self) -> Option<io::Result<WriteWatch>> {
        self.host.lock().watch.clone().map(Ok)
    }

    fn stamp_at_open(&self) -> Option<Stamp> {
        self.opened
    }

    fn stamp(&self) -> Option<Stamp> {
        let mut host = self.host.lock();
        let (seconds, nanoseconds) = (0, host.image(self.device).version);
        (!host.block_devices).then_some(Stamp {
            inode: 1,
            seconds,
            nanoseconds,
        })
    }

    fn file(&self) -> Option<FileId> {
        None
    }

    fn cached(&self) -> CacheFigures {
        unreachable!()
    }

    fn set_cache_limit(&self, _bytes: u64) {}

    fn space(&self) -> Option<Space> {
        None
    }

    fn use_journal(&self, _path: &Path) -> Result<(), DeviceError> {
        unreachable!()
    }

    fn wipe_journal(&self) -> Result<(), DeviceError> {
        unreachable!()
    }

    fn sync_ahead(&self, _mode: CacheMode) -> Result<(), DeviceError> {
        unreachable!()
    }
}

pub(crate) fn reactor() -> Reactor<()> {
    let driver = Some(DriverKind::Simulated);
    Reactor::new(&Options {
        driver,
        ..Options::default()
    })
    .unwrap()
}

pub(crate) fn write(offset: u64, bytes: &[u8]) -> Request {
    let (len, mut buffer) = (bytes.len(), Buffer::zeroed(bytes.len()));
    buffer[..len].copy_from_slice(bytes);
    Request::Write {
        offset,
        len,
        buffer,
        fua: false,
        atomic: false,
    }
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

pub(crate) fn wait<T>(work: impl Future<Output = T>) -> T {
    let (mut work, waker) = (pin!(work), Arc::new(Unpark(thread::current())).into());
    loop {
        match work.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => thread::park(),
        }
    }
}
