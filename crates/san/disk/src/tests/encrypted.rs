//! Encrypted devices: the same as plain ones to whoever has the key, and nothing to anybody else.

use std::cell::RefCell;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use proptest::prelude::*;
use ring::{Pool, PoolLimits};

use super::model::{SIZE, check, scaled, steps};
use super::{MODES, Shape};
use crate::beside::Beside;
use crate::encrypted::{Encrypted, Key, verify_key};
use crate::limits::{BLANK_LOOK, BLANK_LOOKS};
use crate::open::open;
use crate::ram::RamDisk;
use crate::request::{CacheMode, Disk, DiskError, Extent, Reply, Request};
use crate::testing::{Shard, fill, read, shards, write};
use crate::{Backing, Provisioning};

fn key() -> Key {
    Key::generate().unwrap()
}

fn ram(size: u64) -> Arc<dyn Disk> {
    Arc::new(RamDisk::new(size, 512, CacheMode::None).unwrap())
}

fn image(path: &Path, size: u64) -> Arc<dyn Disk> {
    let backing = Backing::Image {
        path: path.into(),
        size,
        provisioning: Provisioning::Thin,
        block_size: 512,
        read_only: false,
    };
    open(&backing, CacheMode::None).unwrap()
}

fn image_against_model(shape: Shape, cases: u32) {
    let shards = RefCell::new(shards());
    let all = shards.borrow().len();
    let strategy = (
        steps(SIZE / u64::from(shape.block_size)),
        0..all,
        prop::sample::select(&MODES),
    );
    proptest!(ProptestConfig::with_cases(scaled(cases)), |((steps, shard, mode) in strategy)| {
        // Of its own: what a case that fails leaves behind would fail all smaller ones, for another reason.
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("model.img");
        shape.create(&path);
        let (mut model, key) = (vec![0; SIZE as usize], key());
        let disk = Encrypted::new(Arc::new(shape.open(&path, mode)), &key);
        let shard = &mut shards.borrow_mut()[shard];
        check(shard, &disk, &mut model, &steps);
        drop(disk);
        shard.until_free(&path);
        // What lies in the file is the same to the next one with the key.
        let disk = Encrypted::new(Arc::new(shape.open(&path, mode)), &key);
        prop_assert!(shard.bytes(&disk, 0, model.len()) == model, "another key?");
        drop(disk);
        let file = std::fs::read(&path).unwrap();
        for (stored, plain) in file.chunks(512).zip(model.chunks(512)) {
            let is_plain = stored == plain && stored.iter().any(|byte| *byte != 0);
            prop_assert!(!is_plain, "data lie in the file as they are");
        }
    });
}

#[test]
fn thin_image() {
    image_against_model(Shape::thin(SIZE), 16);
}

#[test]
fn image_with_emulated_blocks() {
    let shape = Shape {
        alignment: Some(4096),
        ..Shape::preallocated(SIZE)
    };
    image_against_model(shape, 16);
}

#[test]
fn ram_disk() {
    let shards = RefCell::new(shards());
    let strategy = steps(SIZE / 512);
    proptest!(ProptestConfig::with_cases(scaled(16)), |(steps in strategy)| {
        let disk = Encrypted::new(ram(SIZE), &key());
        let mut model = vec![0; SIZE as usize];
        check(&mut shards.borrow_mut()[0], &disk, &mut model, &steps);
    });
}

#[test]
fn a_read_may_be_partly_holes() {
    let mut shard = Shard::any();
    let disk = Encrypted::new(ram(1 << 20), &key());
    shard.run(&disk, write(512, &fill(3, 512), false)).unwrap();
    let expected = [vec![0; 512], fill(3, 512), vec![0; 1024]].concat();
    assert_eq!(shard.bytes(&disk, 0, 2048), expected);
    let Ok(Ok(Reply::Read(buffer))) = disk.at_once(read(0, 2048)) else {
        panic!("it had to wait");
    };
    assert_eq!(buffer.to_vec(), expected);
    let extents = vec![Extent {
        offset: 0,
        len: 1 << 20,
    }];
    shard.run(&disk, Request::Unmap { extents }).unwrap();
    assert_eq!(shard.bytes(&disk, 0, 2048), vec![0; 2048]);
    assert_eq!(shard.status(&disk, 0), (false, 1 << 20));
}

/// Whoever gave the buffer may use what is in it again; also where there was no room for another one.
#[test]
fn a_write_gives_its_buffer_back_as_it_was() {
    let mut shard = Shard::any();
    for bytes_max in [0, 1 << 20] {
        let pool = Pool::new(PoolLimits {
            bytes_max,
            idle_bytes_max: 0,
        });
        let disk = Encrypted::within(ram(1 << 20), &key(), pool);
        let data = fill(9, 4096);
        let Reply::Written(buffer) = shard.run(&disk, write(512, &data, false)).unwrap() else {
            panic!("no write");
        };
        assert_eq!(buffer.to_vec(), data);
        assert_eq!(shard.bytes(&disk, 512, 4096), data);
        let behind = shard.run(&disk, write(1 << 20, &data, false));
        assert_eq!(behind.unwrap_err(), DiskError::OutOfRange);
    }
}

#[test]
fn only_the_right_key_opens_a_device() {
    let mut shard = Shard::any();
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("a.img");
    Shape::thin(4 << 20).create(&path);
    let (right, wrong) = (key(), key());
    let mut beside = Beside::generate().unwrap();
    let plain = image(&path, 4 << 20);
    let is_new = verify_key(&*plain, Some(&right), &mut beside).unwrap();
    let disk = Encrypted::new(plain, &right);
    assert!(is_new && beside.key_check == Some(right.check()));
    let data = fill(1, 4096);
    shard.run(&disk, write(0, &data, true)).unwrap();
    drop(disk);
    shard.until(|shard| shard.in_flight() == 0);
    let mut open = |key: Option<&Key>| verify_key(&*image(&path, 4 << 20), key, &mut beside);
    for (key, reason) in [
        (None, "name no key"),
        (Some(&wrong), "does not match the key"),
    ] {
        let error = open(key).unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
    assert!(!open(Some(&right)).unwrap());
    let disk = Encrypted::new(image(&path, 4 << 20), &right);
    assert_eq!(shard.bytes(&disk, 0, 4096), data);
}

#[test]
fn what_holds_data_is_not_encrypted() {
    let mut shard = Shard::any();
    for offset in [0, 2 << 20, (4 << 20) - 512] {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a.img");
        Shape::thin(4 << 20).create(&path);
        let disk = image(&path, 4 << 20);
        assert!(disk.is_blank().unwrap());
        shard
            .run(&*disk, write(offset, &fill(1, 512), true))
            .unwrap();
        assert!(!disk.is_blank().unwrap());
        let mut beside = Beside::generate().unwrap();
        let error = verify_key(&*disk, Some(&key()), &mut beside).unwrap_err();
        assert!(
            error.to_string().contains("already holds unencrypted data"),
            "{error}"
        );
        assert_eq!(beside.key_check, None);
    }
}

#[test]
fn data_behind_zeros_are_looked_for_only_so_far() {
    let mut shard = Shard::any();
    let (look, looks) = (BLANK_LOOK as u64, u64::try_from(BLANK_LOOKS).unwrap());
    let directory = tempfile::tempdir().unwrap();
    let (path, size) = (directory.path().join("a.img"), (looks + 4) * look);
    Shape::thin(size).create(&path);
    // Zeros that have space: each place takes a look.
    let file = std::fs::File::options().write(true).open(&path).unwrap();
    for number in 0..looks {
        file.write_all_at(&[0; 512], number * look).unwrap();
    }
    file.sync_all().unwrap();
    let disk = image(&path, size);
    for (number, is_seen) in [(looks + 1, false), (looks - 1, true)] {
        let data = write(number * look, &fill(1, 512), true);
        shard.run(&*disk, data).unwrap();
        assert_eq!(disk.is_blank().unwrap(), !is_seen, "at look {number}");
    }
}

/// A cryptographic erase: between its note and the next one either key may be in the store.
#[test]
fn a_new_key_is_taken_where_one_is_awaited() {
    let (old, new) = (key(), key());
    let mut beside = Beside::generate().unwrap();
    beside.key_check = Some(old.check());
    let saved = |text: &str| Some(serde_json::from_str(text).unwrap());
    beside.erasing = saved(r#"{"method":"cryptographic"}"#);
    for key in [&old, &new] {
        let changed = verify_key(&*ram(1 << 20), Some(key), &mut beside).unwrap();
        assert!(!changed);
    }
    assert_eq!(beside.key_check, Some(old.check()));
    for later in [
        r#"{"method":"cryptographic","failed":true}"#,
        r#"{"method":"cryptographic","pass":1}"#,
        r#"{"method":"block"}"#,
    ] {
        beside.erasing = saved(later);
        assert!(verify_key(&*ram(1 << 20), Some(&new), &mut beside).is_err());
    }
}

#[test]
fn with_another_key_nothing_is_readable() {
    let mut shard = Shard::any();
    let plain = ram(1 << 20);
    let disk = Encrypted::new(Arc::clone(&plain), &key());
    let data = fill(1, 512);
    shard.run(&disk, write(0, &data, false)).unwrap();
    let other = Encrypted::new(plain, &key());
    assert_ne!(shard.bytes(&other, 0, 512), data);
    assert_eq!(shard.bytes(&other, 512, 512), vec![0; 512]);
}
