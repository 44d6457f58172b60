//! The control messages of a connection: features, the disk's configuration, memory regions, and the setup of its queue.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex};

use ring::Fd;
use tokio::sync::oneshot;
use vhost::VhostUserMemoryRegionBase;
use vhost::vhost_user::message::{
    VhostTransferStateDirection, VhostTransferStatePhase, VhostUserConfigFlags, VhostUserInflight,
    VhostUserLog, VhostUserMemoryRegion, VhostUserShMemConfig, VhostUserSharedMsg,
    VhostUserSingleMemoryRegion, VhostUserVringAddrFlags, VhostUserVringState,
};
use vhost::vhost_user::{
    BackendReqHandler, Error, GpuBackend, Result, VhostUserBackendReqHandlerMut,
    VhostUserProtocolFeatures,
};
use virtio_queue::{Queue, QueueT};
use vm_memory::GuestAddress;

use super::memory::Memory;
use super::queue::{QueueError, Ring};
use super::request::SECTOR;
use crate::{Shape, limits};

/// Feature bits of virtio and virtio-blk.
mod feature {
    pub(super) const SIZE_MAX: u64 = 1 << 1;
    pub(super) const SEG_MAX: u64 = 1 << 2;
    pub(super) const READ_ONLY: u64 = 1 << 5;
    pub(super) const BLOCK_SIZE: u64 = 1 << 6;
    pub(super) const FLUSH: u64 = 1 << 9;
    pub(super) const DISCARD: u64 = 1 << 13;
    pub(super) const WRITE_ZEROES: u64 = 1 << 14;
    pub(super) const EVENT_INDEX: u64 = 1 << 29;
    pub(super) const PROTOCOL: u64 = 1 << 30;
    pub(super) const VERSION_1: u64 = 1 << 32;
}

/// The advertised size of a segment. QEMU uses only its product with their number, so longer segments are accepted.
const SEGMENT: u32 = 4096;

type ShapeOf = Box<dyn Fn() -> Shape + Send>;

/// The shard's end of a control thread.
pub(super) struct Link {
    /// Delivers the enabled queue.
    pub(super) ring: oneshot::Receiver<Ring>,
    /// Closes when the connection ends. Delivers an error if that strands a running queue.
    pub(super) closed: oneshot::Receiver<QueueError>,
    /// Drop this after the queue. The thread then unmaps the guest's memory, which would block the shard.
    pub(super) in_use: oneshot::Sender<()>,
}

/// Handles a connection's messages on a new thread.
pub(super) fn start(stream: UnixStream, shape: ShapeOf, memory: Memory) -> io::Result<Link> {
    stream.set_nonblocking(false)?;
    let ((enabled, ring), (open, closed)) = (oneshot::channel(), oneshot::channel());
    let (in_use, unused) = oneshot::channel();
    let memory = Arc::new(memory);
    let control = Arc::new(Mutex::new(Control {
        shape,
        memory: Arc::clone(&memory),
        queue: Queue::new(limits::VHOST_QUEUE_SIZE_MAX).map_err(io::Error::other)?,
        kick: None,
        call: None,
        enabled: Some(enabled),
    }));
    let thread = std::thread::Builder::new().name("vhost-user".to_owned());
    thread.spawn(move || {
        if let Err(error) = memory.add_guest(&stream) {
            return tracing::warn!(%error, "vhost-user connection refused");
        }
        let guest = memory.current();
        let error = handle(BackendReqHandler::from_stream(stream, Arc::clone(&control)));
        tracing::debug!(%error, "vhost-user connection closed");
        let has_queue = control
            .lock()
            .is_ok_and(|control| control.enabled.is_none());
        match error {
            Error::Disconnected | Error::SocketBroken(_) | Error::PartialMessage => drop(open),
            _ if has_queue => drop(open.send(QueueError::Control(error.to_string()))),
            _ => drop(open),
        }
        let _ = unused.blocking_recv();
        drop((control, memory, guest));
    })?;
    Ok(Link {
        ring,
        closed,
        in_use,
    })
}

/// Handles messages until one ends the connection.
fn handle(mut handler: BackendReqHandler<Mutex<Control>>) -> Error {
    loop {
        match handler.handle_request() {
            Ok(()) | Err(Error::SocketRetry(_)) => {}
            // The client has received the error, and can continue.
            Err(Error::ReqHandlerError(error)) => {
                tracing::debug!(%error, "vhost-user request refused")
            }
            Err(error) => return error,
        }
    }
}

struct Control {
    shape: ShapeOf,
    memory: Arc<Memory>,
    queue: Queue,
    kick: Option<Fd>,
    call: Option<Fd>,
    /// `None` once the queue runs.
    enabled: Option<oneshot::Sender<Ring>>,
}

impl Control {
    /// The only queue, until it is enabled.
    fn queue(&mut self, index: u32) -> Result<&mut Queue> {
        match index == 0 && self.enabled.is_some() {
            true => Ok(&mut self.queue),
            false => Err(Error::InvalidParam),
        }
    }

    fn event(&mut self, index: u8, file: Option<File>) -> Result<Option<Fd>> {
        self.queue(index.into())?;
        let file = file.ok_or(Error::InvalidParam)?;
        // Another kind of file could be ready all the time, and keep the shard busy.
        let kind = std::fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd()));
        if !kind.is_ok_and(|kind| kind.as_os_str() == "anon_inode:[eventfd]") {
            return Err(Error::InvalidParam);
        }
        rustix::io::ioctl_fionbio(&file, true).map_err(invalid)?;
        Ok(Some(Arc::new(file.into())))
    }
}

fn invalid(_: impl Sized) -> Error {
    Error::InvalidParam
}

/// The structure `virtio_blk_config`.
fn configuration(shape: &Shape) -> [u8; 256] {
    let mut bytes = [0; 256];
    bytes[..8].copy_from_slice(&(shape.size / SECTOR).to_le_bytes());
    let fields = [
        // size_max, seg_max and blk_size
        (8, SEGMENT),
        (12, limits::VHOST_TRANSFER_MAX / SEGMENT),
        (20, shape.block),
        // max_discard_sectors, max_discard_seg and discard_sector_alignment
        (36, u32::MAX),
        (40, 1),
        (44, shape.block / 512),
        // max_write_zeroes_sectors, max_write_zeroes_seg and write_zeroes_may_unmap
        (48, u32::MAX),
        (52, 1),
        (56, shape.discard.into()),
    ];
    for (offset, value) in fields {
        bytes[offset..offset + 4].copy_from_slice(&value.to_le_bytes());
    }
    bytes
}

/// Handlers for the messages that libblkio never sends. Each ends the connection.
macro_rules! unsupported {
    ($($name:ident($($parameter:ty),*) -> $answer:ty;)*) => {$(
        fn $name(&mut self, $(_: $parameter),*) -> Result<$answer> {
            Err(Error::InvalidMessage)
        }
    )*};
}

impl VhostUserBackendReqHandlerMut for Control {
    fn set_owner(&mut self) -> Result<()> {
        Ok(())
    }

    fn get_features(&mut self) -> Result<u64> {
        use feature::*;
        let read_only = if (self.shape)().read_only {
            READ_ONLY
        } else {
            0
        };
        let disk = SIZE_MAX | SEG_MAX | BLOCK_SIZE | FLUSH | DISCARD | WRITE_ZEROES | read_only;
        Ok(disk | EVENT_INDEX | PROTOCOL | VERSION_1)
    }

    fn set_features(&mut self, features: u64) -> Result<()> {
        // Without this feature, the client would take each completed write as durable.
        if features & feature::FLUSH == 0 {
            return Err(Error::InvalidParam);
        }
        self.queue(0)?
            .set_event_idx(features & feature::EVENT_INDEX != 0);
        Ok(())
    }

    fn get_protocol_features(&mut self) -> Result<VhostUserProtocolFeatures> {
        Ok(VhostUserProtocolFeatures::CONFIG | VhostUserProtocolFeatures::CONFIGURE_MEM_SLOTS)
    }

    fn set_protocol_features(&mut self, _: u64) -> Result<()> {
        Ok(())
    }

    fn get_config(&mut self, offset: u32, size: u32, _: VhostUserConfigFlags) -> Result<Vec<u8>> {
        let bytes = configuration(&(self.shape)());
        let part = bytes.get(offset as usize..offset as usize + size as usize);
        part.map(Vec::from).ok_or(Error::InvalidParam)
    }

    fn get_max_mem_slots(&mut self) -> Result<u64> {
        Ok(limits::VHOST_REGIONS_MAX as u64)
    }

    fn add_mem_region(
        &mut self,
        region: &VhostUserSingleMemoryRegion,
        file: File,
        _: Option<bool>,
    ) -> Result<Option<VhostUserMemoryRegionBase>> {
        let (address, size) = (region.guest_phys_addr, region.memory_size);
        // The rings are given by virtual address and the buffers by physical address. libblkio uses equal ones.
        if address != { region.user_addr } {
            return Err(Error::InvalidParam);
        }
        let added = self.memory.add_own(address, size, file, region.mmap_offset);
        added.map(|()| None).map_err(Error::ReqHandlerError)
    }

    fn remove_mem_region(&mut self, region: &VhostUserSingleMemoryRegion) -> Result<()> {
        self.memory
            .remove(region.guest_phys_addr, region.memory_size);
        Ok(())
    }

    fn set_vring_num(&mut self, index: u32, size: u32) -> Result<()> {
        let size = u16::try_from(size).map_err(invalid)?;
        self.queue(index)?.try_set_size(size).map_err(invalid)
    }

    fn set_vring_base(&mut self, index: u32, base: u32) -> Result<()> {
        let (queue, base) = (self.queue(index)?, u16::try_from(base).map_err(invalid)?);
        queue.set_next_avail(base);
        queue.set_next_used(base);
        Ok(())
    }

    fn set_vring_addr(
        &mut self,
        index: u32,
        _: VhostUserVringAddrFlags,
        descriptors: u64,
        used: u64,
        available: u64,
        _: u64,
    ) -> Result<()> {
        let queue = self.queue(index)?;
        queue
            .try_set_desc_table_address(GuestAddress(descriptors))
            .and_then(|()| queue.try_set_used_ring_address(GuestAddress(used)))
            .and_then(|()| queue.try_set_avail_ring_address(GuestAddress(available)))
            .map_err(invalid)
    }

    fn set_vring_kick(&mut self, index: u8, file: Option<File>) -> Result<()> {
        self.kick = self.event(index, file)?;
        Ok(())
    }

    fn set_vring_call(&mut self, index: u8, file: Option<File>) -> Result<()> {
        self.call = self.event(index, file)?;
        Ok(())
    }

    fn set_vring_enable(&mut self, index: u32, enable: bool) -> Result<()> {
        self.queue(index)?.set_ready(enable);
        let regions = self.memory.current();
        let (Some(kick), Some(call), true) = (
            self.kick.take(),
            self.call.take(),
            self.queue.is_valid(&*regions),
        ) else {
            return Err(Error::InvalidParam);
        };
        let ring = Ring {
            queue: std::mem::take(&mut self.queue),
            regions,
            memory: Arc::clone(&self.memory),
            kick,
            call,
        };
        let enabled = self.enabled.take().ok_or(Error::InvalidParam)?;
        enabled.send(ring).map_err(invalid)
    }

    unsupported! {
        reset_owner() -> ();
        reset_device() -> ();
        set_mem_table(&[VhostUserMemoryRegion], Vec<File>, Option<bool>) -> Option<Vec<VhostUserMemoryRegionBase>>;
        get_vring_base(u32) -> VhostUserVringState;
        set_vring_err(u8, Option<File>) -> ();
        get_queue_num() -> u64;
        set_config(u32, &[u8], VhostUserConfigFlags) -> ();
        set_gpu_socket(GpuBackend) -> ();
        get_shared_object(VhostUserSharedMsg) -> File;
        get_inflight_fd(&VhostUserInflight) -> (VhostUserInflight, File);
        set_inflight_fd(&VhostUserInflight, File) -> ();
        set_device_state_fd(VhostTransferStateDirection, VhostTransferStatePhase, File) -> Option<File>;
        check_device_state() -> ();
        get_shmem_config() -> VhostUserShMemConfig;
        set_log_base(&VhostUserLog, File) -> ();
    }
}
