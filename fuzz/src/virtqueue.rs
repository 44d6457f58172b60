//! Harness of the vhost-user export's queue parser.

use export::Shape;
use export::vhost_user::request::{Command, Request};
use virtio_queue::{Queue, QueueOwnedT, QueueT};
use vm_memory::{Bytes, GuestAddress, GuestMemoryMmap};

const SHAPE: Shape = Shape {
    size: 1 << 20,
    block: 4096,
    physical_block: 4096,
    transfer_max: 64 << 10,
    read_only: false,
    discard: true,
    volatile_cache: true,
    rotational: false,
};

/// Bytes of each of the two adjacent regions of shared memory.
const REGION: usize = 8192;

/// Shared memory from address 0: 16 descriptors, the available ring at 256, and the requests' buffers.
pub fn virtqueue(data: &[u8]) {
    let _ = drive(data);
}

/// Returns the number of valid requests.
///
/// # Panics
/// A valid request leaves the disk, or its data cannot be copied.
pub(crate) fn drive(data: &[u8]) -> usize {
    let regions = [0, REGION as u64].map(|start| (GuestAddress(start), REGION));
    let memory = GuestMemoryMmap::from_ranges(&regions).expect("anonymous memory");
    let data = &data[..data.len().min(2 * REGION)];
    memory.write_slice(data, GuestAddress(0)).expect("it fits");
    let mut queue = Queue::new(16).expect("a power of two");
    queue.set_avail_ring_address(Some(256), None);
    queue.set_ready(true);
    let mut valid = 0;
    for chain in queue.iter(&memory).into_iter().flatten() {
        let Ok(request) = Request::new(chain) else {
            break;
        };
        let command = request.command(&memory, &SHAPE);
        let range = match command {
            Ok(Command::Read(offset, len)) => {
                let copied = request.copy_in(&memory, 0, &vec![0x5a; len as usize]);
                copied.map(|()| (offset, len.into()))
            }
            Ok(Command::Write(offset, len)) => {
                let copied = request.copy_out(&memory, 0, &mut vec![0; len as usize]);
                copied.map(|()| (offset, len.into()))
            }
            Ok(Command::Discard(offset, len) | Command::WriteZeroes(offset, len, _)) => {
                Ok((offset, len))
            }
            _ => Ok((0, 4096)),
        };
        let (offset, len) = range.expect("the buffers of a valid request are mapped");
        assert!(
            len > 0 && offset + len <= SHAPE.size && (offset | len) % 4096 == 0,
            "{command:?}"
        );
        let answered = request.answer(&memory, command.map(drop));
        assert!(
            answered.is_ok() || command.is_err(),
            "no place for the status"
        );
        valid += usize::from(command.is_ok());
    }
    valid
}
