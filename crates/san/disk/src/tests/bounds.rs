//! Bounds of requests and devices, each reached and then passed by one.

use crate::limits::{
    BLOCK_SIZE_MAX, BLOCK_SIZE_MIN, DEVICE_BYTES_MAX, RAM_BYTES_MAX, RAM_CHUNK,
    RAM_STATUS_CHUNKS_MAX, TRANSFER_BYTES_MAX, UNMAP_EXTENTS_MAX,
};
use crate::open::{check_block_size, check_device_size};
use crate::ram::RamDisk;
use crate::request::{CacheMode, Extent, Request};
use crate::testing::{Shard, read};
use crate::{DeviceError, DiskError};

#[test]
fn requests_as_large_as_they_may_be() {
    let disk = RamDisk::new(2 * TRANSFER_BYTES_MAX as u64, 512, CacheMode::None).unwrap();
    let mut shard = Shard::any();
    let unmap = |extents| Request::Unmap {
        extents: vec![
            Extent {
                offset: 0,
                len: 512
            };
            extents
        ],
    };
    for (most, above) in [
        (
            read(0, TRANSFER_BYTES_MAX),
            read(0, TRANSFER_BYTES_MAX + 512),
        ),
        (unmap(UNMAP_EXTENTS_MAX), unmap(UNMAP_EXTENTS_MAX + 1)),
    ] {
        shard.run(&disk, most).unwrap();
        let refused = shard.run(&disk, above).unwrap_err();
        assert_eq!(refused, DiskError::OutOfRange);
    }
}

#[test]
fn devices_as_large_as_they_may_be() {
    let ram = |size| RamDisk::new(size, 512, CacheMode::None).map(drop);
    let any = |size| check_device_size(size, 512);
    for (is_taken, most) in [
        (
            &ram as &dyn Fn(u64) -> Result<(), DeviceError>,
            RAM_BYTES_MAX,
        ),
        (&any, DEVICE_BYTES_MAX),
    ] {
        is_taken(most).unwrap();
        let refused = is_taken(most + 512);
        assert!(matches!(refused, Err(DeviceError::Size { .. })));
    }
    for size in [BLOCK_SIZE_MIN, BLOCK_SIZE_MAX] {
        check_block_size(size).unwrap();
        assert!(check_block_size(size / 2).is_err() && check_block_size(size * 2).is_err());
    }
}

#[test]
fn a_long_run_of_memory_is_told_in_parts() {
    let part = RAM_STATUS_CHUNKS_MAX * RAM_CHUNK as u64;
    let disk = RamDisk::new(part + 512, 512, CacheMode::None).unwrap();
    let mut shard = Shard::any();
    assert_eq!(shard.status(&disk, 0), (false, part));
    assert_eq!(shard.status(&disk, part), (false, 512));
}
