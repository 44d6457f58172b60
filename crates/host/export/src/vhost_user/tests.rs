//! The server with a client that writes its own descriptors. `tests/vms/test_disk_paths.py` uses QEMU.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{LazyLock, Mutex};

use ring::{Buffer, SharedBuffer};
use rustix::fs::{MemfdFlags, memfd_create};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use vhost::vhost_user::message::{VhostUserConfigFlags, VhostUserHeaderFlag};
use vhost::vhost_user::{Frontend, VhostUserFrontend};
use vhost::{VhostBackend, VhostUserMemoryRegionInfo, VringConfigData};
use vm_memory::{FileOffset, MmapRegion};
use vmm_sys_util::eventfd::EventFd;

use super::*;
use crate::{Extent, Shape, VolumeError, limits};

const SIZE: u64 = 4 << 20;
const BOUND: Duration = Duration::from_secs(30);
const NEXT: u16 = 1;
const WRITABLE: u16 = 2;
/// The client's ring region: descriptors, the two rings, and the headers and statuses of requests.
const RING: u64 = 0x10_0000;
const AVAILABLE: u64 = 0x4000;
const USED: u64 = 0x5000;
const HEADERS: u64 = 0x8000;

/// A disk in memory with 4 KiB blocks. Writes wait while `open` is false.
struct Disk {
    bytes: Mutex<Vec<u8>>,
    calls: watch::Sender<Vec<String>>,
    open: watch::Sender<bool>,
}

impl Disk {
    fn note(&self, call: String) -> Result<(), VolumeError> {
        self.calls.send_modify(|calls| calls.push(call));
        Ok(())
    }

    async fn called(&self, count: usize) {
        let mut calls = self.calls.subscribe();
        let enough = calls.wait_for(|calls| calls.len() >= count);
        timeout(BOUND, enough).await.unwrap().unwrap();
    }
}

impl Volume for Disk {
    fn shape(&self) -> Shape {
        Shape {
            size: SIZE,
            block: 4096,
            physical_block: 4096,
            transfer_max: 64 << 10,
            read_only: false,
            discard: true,
            volatile_cache: true,
            rotational: false,
        }
    }

    async fn read(&self, offset: u64, len: u32) -> Result<Buffer, VolumeError> {
        let mut buffer = Buffer::zeroed(len as usize);
        let start = usize::try_from(offset).unwrap();
        buffer.copy_from_slice(&self.bytes.lock().unwrap()[start..][..len as usize]);
        Ok(buffer)
    }

    async fn write(&self, offset: u64, data: SharedBuffer, _: bool) -> Result<(), VolumeError> {
        self.note(format!("write {offset} {}", data.len()))?;
        // Only the first write waits, so that a later one could overtake it.
        if self.calls.borrow().len() == 1 || offset > 0 {
            self.open.subscribe().wait_for(|open| *open).await.unwrap();
        }
        let start = usize::try_from(offset).unwrap();
        self.bytes.lock().unwrap()[start..][..data.len()].copy_from_slice(&data);
        Ok(())
    }

    async fn flush(&self) -> Result<(), VolumeError> {
        Err(VolumeError::Fenced)
    }

    async fn discard(&self, offset: u64, len: u64) -> Result<(), VolumeError> {
        self.note(format!("discard {offset} {len}"))
    }

    async fn write_zeroes(
        &self,
        offset: u64,
        len: u64,
        unmap: bool,
        _: bool,
    ) -> Result<(), VolumeError> {
        self.note(format!("zero {offset} {len} {unmap}"))
    }

    async fn extents(&self, _: u64, _: u64, _: usize) -> Result<Vec<Extent>, VolumeError> {
        Err(VolumeError::Unsupported)
    }
}

struct Export {
    disk: Arc<Disk>,
    handle: nbd::Handle,
    served: JoinHandle<Result<(), ServeError>>,
    socket: PathBuf,
    _nbd: nbd::Server<Disk>,
    _directory: tempfile::TempDir,
}

fn export() -> Export {
    let directory = tempfile::tempdir().unwrap();
    let disk = Arc::new(Disk {
        bytes: Mutex::new(vec![0; usize::try_from(SIZE).unwrap()]),
        calls: watch::Sender::default(),
        open: watch::Sender::new(true),
    });
    let options = nbd::Options {
        socket: directory.path().join("run/nbd"),
        name: "disk".to_owned(),
        limits: nbd::Limits::default(),
    };
    let nbd = nbd::Server::bind(options, Arc::clone(&disk)).unwrap();
    let socket = directory.path().join("run/vhost");
    Export {
        disk,
        handle: nbd.handle(),
        served: tokio::spawn(Server::bind(&socket, &nbd).unwrap().serve()),
        socket,
        _nbd: nbd,
        _directory: directory,
    }
}

fn memfd(name: &str, size: u64) -> File {
    let file = File::from(memfd_create(name, MemfdFlags::CLOEXEC).unwrap());
    file.set_len(size).unwrap();
    file
}

/// This process's guest memory, which no client registers.
static GUEST: LazyLock<MmapRegion> = LazyLock::new(|| {
    MmapRegion::from_file(FileOffset::new(memfd(GUEST_MEMORY, 64 << 20), 0), 64 << 20).unwrap()
});

/// Puts data into a new part of the guest memory. Returns its address.
fn in_guest(data: &[u8]) -> u64 {
    static NEXT_FREE: AtomicU64 = AtomicU64::new(0);
    let offset = NEXT_FREE.fetch_add(data.len() as u64 + 1, Ordering::Relaxed);
    GUEST
        .file_offset()
        .unwrap()
        .file()
        .write_all_at(data, offset)
        .unwrap();
    GUEST.as_ptr().addr() as u64 + offset
}

fn from_guest(address: u64, len: usize) -> Vec<u8> {
    let (mut data, file) = (vec![0; len], GUEST.file_offset().unwrap().file());
    file.read_exact_at(&mut data, address - GUEST.as_ptr().addr() as u64)
        .unwrap();
    data
}

struct Client {
    frontend: Frontend,
    ring: File,
    kick: EventFd,
    call: EventFd,
    descriptors: u16,
    sent: u16,
}

fn region(address: u64, size: u64, file: &File) -> VhostUserMemoryRegionInfo {
    VhostUserMemoryRegionInfo {
        guest_phys_addr: address,
        memory_size: size,
        userspace_addr: address,
        mmap_offset: 0,
        mmap_handle: file.as_raw_fd(),
    }
}

impl Client {
    fn connect(export: &Export) -> Self {
        LazyLock::force(&GUEST);
        let mut frontend = Frontend::connect(&export.socket, 1).unwrap();
        frontend.set_owner().unwrap();
        // Without the event index, each completion is signaled.
        frontend
            .set_features(frontend.get_features().unwrap() & !(1 << 29))
            .unwrap();
        let features = frontend.get_protocol_features().unwrap();
        frontend.set_protocol_features(features).unwrap();
        frontend.set_hdr_flags(VhostUserHeaderFlag::NEED_REPLY);
        let ring = memfd("ring", 0x1_0000);
        frontend
            .add_mem_region(&region(RING, 0x1_0000, &ring))
            .unwrap();
        let addresses = VringConfigData {
            queue_max_size: 1024,
            queue_size: 1024,
            desc_table_addr: RING,
            used_ring_addr: RING + USED,
            avail_ring_addr: RING + AVAILABLE,
            ..VringConfigData::default()
        };
        let [kick, call] = [(); 2].map(|()| EventFd::new(0).unwrap());
        frontend.set_vring_num(0, 1024).unwrap();
        frontend.set_vring_addr(0, &addresses).unwrap();
        frontend.set_vring_kick(0, &kick).unwrap();
        frontend.set_vring_call(0, &call).unwrap();
        frontend.set_vring_enable(0, true).unwrap();
        Self {
            frontend,
            ring,
            kick,
            call,
            descriptors: 0,
            sent: 0,
        }
    }

    /// Publishes descriptors: address, length and flags.
    fn publish(&mut self, chain: &[(u64, u32, u16)]) {
        let head = self.descriptors;
        for (address, len, flags) in chain {
            let next = self.descriptors + 1;
            let bytes = [
                &address.to_le_bytes()[..],
                &len.to_le_bytes(),
                &flags.to_le_bytes(),
                &next.to_le_bytes(),
            ];
            self.put(16 * u64::from(self.descriptors), &bytes.concat());
            self.descriptors = next;
        }
        self.put(
            AVAILABLE + 4 + 2 * u64::from(self.sent),
            &head.to_le_bytes(),
        );
        self.sent += 1;
        self.put(AVAILABLE + 2, &self.sent.to_le_bytes());
        self.kick.write(1).unwrap();
    }

    fn put(&self, offset: u64, bytes: &[u8]) {
        self.ring.write_all_at(bytes, offset).unwrap();
    }

    /// Sends a request with buffers, which the device writes if it is a read.
    fn send(&mut self, kind: u32, sector: u64, buffers: &[(u64, u32)]) {
        let header = HEADERS + 32 * u64::from(self.sent);
        self.put(
            header,
            &[
                &u64::from(kind).to_le_bytes()[..],
                &sector.to_le_bytes(),
                &[0xff],
            ]
            .concat(),
        );
        let flags = if kind == 0 { NEXT | WRITABLE } else { NEXT };
        let mut chain = vec![(RING + header, 16, NEXT)];
        chain.extend(buffers.iter().map(|&(address, len)| (address, len, flags)));
        chain.push((RING + header + 16, 1, WRITABLE));
        self.publish(&chain);
    }

    /// Waits until all requests have completed. Returns the status of the last.
    fn status(&self) -> u8 {
        let mut bytes = [0; 2];
        loop {
            self.ring.read_exact_at(&mut bytes, USED + 2).unwrap();
            if u16::from_le_bytes(bytes) == self.sent {
                self.ring
                    .read_exact_at(&mut bytes, HEADERS + 32 * u64::from(self.sent - 1) + 16)
                    .unwrap();
                return bytes[0];
            }
            let poll = vmm_sys_util::poll::PollContext::new().unwrap();
            poll.add(&self.call, 0_u32).unwrap();
            assert_eq!(
                poll.wait_timeout(BOUND).unwrap().iter().count(),
                1,
                "no signal"
            );
            self.call.read().unwrap();
        }
    }

    fn ask(&mut self, kind: u32, sector: u64, buffers: &[(u64, u32)]) -> u8 {
        self.send(kind, sector, buffers);
        self.status()
    }

    fn clear(&mut self, kind: u32, sector: u64, sectors: u32, flags: u32) -> u8 {
        let range = in_guest(
            &[
                &sector.to_le_bytes()[..],
                &sectors.to_le_bytes(),
                &flags.to_le_bytes(),
            ]
            .concat(),
        );
        self.ask(kind, 0, &[(range, 16)])
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn data_crosses_segments_and_pieces() {
    let export = export();
    let mut client = Client::connect(&export);
    let data: Vec<u8> = (0..200_704_u32)
        .map(|index| (index % 251).to_le_bytes()[0])
        .collect();
    let parts = [(in_guest(&data[..5]), 5), (in_guest(&data[5..]), 200_699)];
    assert_eq!(client.ask(1, 8, &parts), 0);
    assert_eq!(
        export.disk.bytes.lock().unwrap()[4096..][..data.len()],
        data
    );
    let parts = [
        (in_guest(&vec![0; 70_000]), 70_000),
        (in_guest(&vec![0; 130_704]), 130_704),
    ];
    assert_eq!(client.ask(0, 8, &parts), 0);
    assert_eq!(
        parts
            .map(|(address, len)| from_guest(address, len as usize))
            .concat(),
        data
    );

    let (_, configuration) = client
        .frontend
        .get_config(0, 8, VhostUserConfigFlags::empty(), &[0; 8])
        .unwrap();
    assert_eq!(configuration, (SIZE / 512).to_le_bytes());
    // A grown disk ends only the NBD connections.
    export.handle.part();
    assert_eq!(client.ask(4, 0, &[]), 1, "the flush of a fenced disk fails");
    assert_eq!(export.handle.connections(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn discards_shrink_to_whole_blocks_and_zeroes_do_not() {
    let export = export();
    let mut client = Client::connect(&export);
    let statuses = [
        (11, 1, 22, 0),
        (11, 1, 6, 0),
        (13, 8, 8, 0),
        (13, 8, 16, 1),
        (13, 1, 8, 0),
        (11, 8, 8, 1),
        (11, 8190, 8, 0),
    ];
    let statuses =
        statuses.map(|(kind, sector, sectors, flags)| client.clear(kind, sector, sectors, flags));
    assert_eq!(statuses, [0, 0, 0, 0, 1, 2, 1]);
    assert_eq!(
        *export.disk.calls.borrow(),
        [
            "discard 4096 4096",
            "zero 4096 4096 false",
            "zero 4096 8192 true"
        ]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_request_fails_with_nothing_done() {
    let export = export();
    let mut client = Client::connect(&export);
    let good = in_guest(&vec![1; 1 << 20]);
    let unshared = export.socket.as_os_str().as_encoded_bytes().as_ptr().addr() as u64;
    let cases: [(u64, &[(u64, u32)]); 7] = [
        (0, &[(good, 64 << 10), (unshared, 4096)]),
        (0, &[(RING + 0xf800, 4096)]),
        (0, &[(good, limits::VHOST_TRANSFER_MAX + 4096)]),
        (0, &[(good, 512)]),
        (1, &[(good, 4096)]),
        (SIZE / 512, &[(good, 4096)]),
        (1 << 55, &[(good, 4096)]),
    ];
    for (sector, buffers) in cases {
        assert_eq!(
            [0, 1].map(|kind| client.ask(kind, sector, buffers)),
            [1, 1],
            "{sector} {buffers:?}"
        );
    }
    assert_eq!(client.ask(99, 0, &[]), 2);
    assert!(export.disk.calls.borrow().is_empty());
    assert_eq!(from_guest(good, 1 << 20), vec![1; 1 << 20]);

    let short = memfd("short", 4096);
    assert!(
        client
            .frontend
            .add_mem_region(&region(2 * RING, 8192, &short))
            .is_err()
    );
    assert!(
        client
            .frontend
            .add_mem_region(&region(RING + 4096, 4096, &short))
            .is_err()
    );
    assert_eq!(client.ask(1, 0, &[(good, 4096)]), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chain_that_cannot_be_answered_is_reported() {
    let (header, data) = (
        in_guest(&[1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]),
        in_guest(&[1; 4096]),
    );
    let write = [(header, 16, NEXT), (data, 4096, NEXT)];
    let ends = [
        (data, 1, 0),
        (data, 0, WRITABLE),
        (1, 1, WRITABLE),
        (u64::MAX, 2, WRITABLE),
        (data, 1, WRITABLE | NEXT),
    ];
    for end in ends {
        let export = export();
        let mut client = Client::connect(&export);
        client.publish(&[write[0], write[1], end]);
        let served = timeout(BOUND, export.served).await.unwrap().unwrap();
        assert!(matches!(served, Err(ServeError::Queue(_))), "{end:?}");
        assert!(export.disk.calls.borrow().is_empty(), "{end:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_client_waits_for_the_writes_of_a_dead_one() {
    let export = export();
    export.disk.open.send_replace(false);
    let mut old = Client::connect(&export);
    old.send(1, 0, &[(in_guest(&[1; 4096]), 4096)]);
    export.disk.called(1).await;
    drop(old);
    let mut new = Client::connect(&export);
    new.send(1, 0, &[(in_guest(&[2; 4096]), 4096)]);
    assert!(
        timeout(Duration::from_millis(200), export.disk.called(2))
            .await
            .is_err()
    );
    export.disk.open.send_replace(true);
    assert_eq!(new.status(), 0);
    assert_eq!(export.disk.bytes.lock().unwrap()[..4096], [2; 4096]);
    assert_eq!(export.handle.connections(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_past_the_limit_wait_in_the_queue() {
    let export = export();
    export.disk.open.send_replace(false);
    let mut client = Client::connect(&export);
    let data = in_guest(&[3; 4096]);
    for index in 1..=200 {
        client.send(1, 8 * index, &[(data, 4096)]);
    }
    export.disk.called(limits::VHOST_REQUESTS_MAX).await;
    assert_eq!(export.disk.calls.borrow().len(), limits::VHOST_REQUESTS_MAX);
    export.disk.open.send_replace(true);
    assert_eq!(client.status(), 0);
    assert!(
        export.disk.bytes.lock().unwrap()[4096..][..200 * 4096]
            .iter()
            .all(|byte| *byte == 3)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_memory_that_clients_add_has_a_budget_across_connections() {
    let export = export();
    let size = limits::VHOST_ADDED_BYTES_MAX / 2;
    let file = memfd("large", size);
    let added = [(); 2].map(|()| {
        let mut client = Client::connect(&export);
        client
            .frontend
            .add_mem_region(&region(2 * RING, size, &file))
            .is_ok()
    });
    assert_eq!(added, [true, false]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_control_error_on_a_running_queue_is_reported() {
    let export = export();
    let client = Client::connect(&export);
    assert!(client.frontend.set_vring_num(0, 8).is_err());
    let served = timeout(BOUND, export.served).await.unwrap().unwrap();
    assert!(matches!(
        served,
        Err(ServeError::Queue(QueueError::Control(_)))
    ));
}
