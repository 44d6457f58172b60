//! The memory that a client shares. Addresses are the client's virtual addresses.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use procfs::process::{FDTarget, MMapPath, Process};
use rustix::process::{PidfdFlags, PidfdGetfdFlags, geteuid, pidfd_getfd, pidfd_open};
use vm_memory::{
    FileOffset, GuestAddress, GuestMemoryBackend, GuestMemoryMmap, GuestRegionMmap, MmapRegion,
};

use crate::{kernel, limits};

/// The name of the memfd that holds a guest's memory. It belongs to the server's user and the client's group, and the client
/// must have it open and mapped.
pub const GUEST_MEMORY: &str = "sanctum-guest";

/// The current regions. A request keeps the regions that it started with mapped until it ends.
pub(super) struct Memory {
    regions: Mutex<Arc<GuestMemoryMmap>>,
    /// Bytes that the clients of this server may still add.
    budget: Arc<AtomicU64>,
}

impl Memory {
    pub(super) fn new(budget: Arc<AtomicU64>) -> Self {
        let regions = Mutex::default();
        Self { regions, budget }
    }

    pub(super) fn current(&self) -> Arc<GuestMemoryMmap> {
        Arc::clone(&self.regions.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn set(&self, memory: GuestMemoryMmap) {
        *self.regions.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(memory);
    }

    /// Maps a region of the client's own. A read into it allocates memory outside the client's limits, so these regions
    /// have a budget.
    pub(super) fn add_own(
        &self,
        address: u64,
        size: u64,
        file: File,
        offset: u64,
    ) -> io::Result<()> {
        let taken = self
            .budget
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |left| {
                left.checked_sub(size)
            });
        taken.map_err(|_| io::Error::other("the clients have added too much memory"))?;
        self.add(address, size, file, offset)
    }

    /// Maps `size` bytes of a file from `offset`. They replace a region with the same address and size.
    fn add(&self, address: u64, size: u64, file: File, offset: u64) -> io::Result<()> {
        // Only files in memory have seals. A page fault on any other file could block the shard.
        rustix::fs::fcntl_get_seals(&file)?;
        let length = file.metadata()?.len();
        if offset.checked_add(size).is_none_or(|end| end > length) {
            return Err(io::Error::other("the region is longer than its file"));
        }
        let bytes = usize::try_from(size).map_err(io::Error::other)?;
        let mapping = MmapRegion::from_file(FileOffset::new(file, offset), bytes);
        let mapping = mapping.map_err(io::Error::other)?;
        kernel::unlock(&mapping)?;
        let region = GuestRegionMmap::new(mapping, GuestAddress(address))
            .ok_or_else(|| io::Error::other("the region's address overflows"))?;
        let others = self.without(address, size);
        if others.num_regions() >= limits::VHOST_REGIONS_MAX {
            return Err(io::Error::other("too many memory regions"));
        }
        let all = others.insert_region(Arc::new(region));
        self.set(all.map_err(io::Error::other)?);
        Ok(())
    }

    pub(super) fn remove(&self, address: u64, size: u64) {
        self.set(self.without(address, size));
    }

    fn without(&self, address: u64, size: u64) -> GuestMemoryMmap {
        let current = self.current();
        match current.remove_region(GuestAddress(address), size) {
            Ok((rest, _)) => rest,
            Err(_) => (*current).clone(),
        }
    }

    /// Maps the guest memory of the QEMU at the other end of a socket.
    ///
    /// QEMU sends its guest's memory only to the block nodes that a device has at its creation. Finding it here lets a
    /// running VM switch to this export at any time, such as after a disk move. The descriptor is a duplicate of the
    /// client's own, so the client gains no access.
    pub(super) fn add_guest(&self, client: &UnixStream) -> io::Result<()> {
        let peer = rustix::net::sockopt::socket_peercred(client)?;
        let handle = pidfd_open(peer.pid, PidfdFlags::empty())?;
        let process = Process::new(peer.pid.as_raw_nonzero().get()).map_err(io::Error::other)?;
        let maps = process.maps().map_err(io::Error::other)?;
        let name = format!("/memfd:{GUEST_MEMORY}");
        let is_guest = |path: &MMapPath| matches!(path, MMapPath::Path(path) if path.to_string_lossy().starts_with(&name));
        for entry in process.fd().map_err(io::Error::other)?.flatten() {
            if !matches!(&entry.target, FDTarget::MemFD(name) if name.starts_with(GUEST_MEMORY)) {
                continue;
            }
            // The client may have closed the descriptor since.
            let Ok(file) = pidfd_getfd(&handle, entry.fd, PidfdGetfdFlags::empty()).map(File::from)
            else {
                continue;
            };
            let metadata = file.metadata()?;
            // The client cannot create a file of this user. The group is that of its VM: another VM may have got the
            // process ID of a client that has exited.
            if (metadata.uid(), metadata.gid()) != (geteuid().as_raw(), peer.gid.as_raw()) {
                continue;
            }
            for map in &maps {
                if map.inode == metadata.ino() && is_guest(&map.pathname) {
                    let (start, end) = map.address;
                    self.add(start, end - start, file.try_clone()?, map.offset)?;
                }
            }
        }
        match self.current().num_regions() > 0 {
            true => Ok(()),
            false => Err(io::Error::other(
                "the client has no shared guest memory that this process can access",
            )),
        }
    }
}
