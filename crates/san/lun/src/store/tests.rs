//! The epoch gate of an image whose sidecar file is lost or outdated.

use std::fs;
use std::path::{Path, PathBuf};

use disk::beside::{Copies, CopyRecord};
use disk::limits::SIDECAR_HISTORY_MAX;
use disk::{Backing, CacheMode, Provisioning};
use san_config::Device;
use scsi::epoch::{Enrolment, Gate, Hex, Writers};
use tempfile::{TempDir, tempdir};

use crate::{Exposure, LogicalUnit, assemble};

const SIZE: u64 = 4096;

fn open(host: &TempDir, image: &Path) -> Result<LogicalUnit, String> {
    let backing = Backing::Image {
        path: image.into(),
        size: SIZE,
        provisioning: Provisioning::Thin,
        block_size: 512,
        read_only: false,
    };
    let disk = disk::open(&backing, CacheMode::WriteThrough).unwrap();
    assemble(
        &Device::new("disk", backing),
        Ok(disk),
        Ok(None),
        &Exposure::default(),
        host.path(),
    )
}

fn epoch(host: &TempDir, image: &Path) -> Option<u32> {
    let unit = open(host, image).unwrap();
    let durable = unit.durable.blocking_lock();
    durable.state.gate.as_ref().map(Gate::highest)
}

/// Returns the new sidecar file.
fn set_epoch(host: &TempDir, image: &Path, epoch: Option<u32>) -> String {
    let unit = open(host, image).unwrap();
    let mut durable = unit.durable.blocking_lock();
    let mut state = durable.state.clone();
    state.gate = epoch.map(|epoch| Gate {
        enrolment: Enrolment {
            cluster: Hex([1; 16]),
            tag: std::num::NonZero::<u16>::MIN,
            key: Hex([2; 32]),
        },
        epoch,
        writers: Writers::default(),
        oldest_key: None,
        machines: [].into(),
    });
    durable.save(state).unwrap();
    fs::read_to_string(&durable.path).unwrap()
}

/// A host, an image at epoch 2, its sidecar file, and that file's contents at epoch 1.
fn fenced() -> (TempDir, PathBuf, PathBuf, String) {
    let host = tempdir().unwrap();
    let image = host.path().join("a.img");
    fs::File::create(&image).unwrap().set_len(SIZE).unwrap();
    let old = set_epoch(&host, &image, Some(1));
    set_epoch(&host, &image, Some(2));
    (host, image.clone(), disk::document_of_image(&image), old)
}

#[test]
fn an_outdated_sidecar_file_is_repaired() {
    let (host, image, sidecar, old) = fenced();
    fs::write(&sidecar, old).unwrap();
    assert_eq!(epoch(&host, &image), Some(2));
    assert_eq!(epoch(&tempdir().unwrap(), &image), Some(2));
}

#[test]
fn the_gate_follows_a_renamed_or_restored_image_but_not_its_path() {
    let (host, image, sidecar, old) = fenced();
    let [renamed, restored] = ["b.img", "c.img"].map(|name| host.path().join(name));
    fs::copy(&image, &restored).unwrap();
    fs::write(disk::document_of_image(&restored), old).unwrap();
    assert_eq!(epoch(&host, &restored), Some(2));
    fs::remove_file(sidecar).unwrap();
    fs::rename(&image, &renamed).unwrap();
    assert_eq!(epoch(&host, &renamed), Some(2));
    fs::copy(&renamed, &image).unwrap();
    assert_eq!(epoch(&host, &image), None);
}

#[test]
fn a_later_change_by_another_host_counts() {
    let (host, image, ..) = fenced();
    set_epoch(&tempdir().unwrap(), &image, Some(3));
    assert_eq!(epoch(&host, &image), Some(3));
}

#[test]
fn an_unknown_file_cannot_lower_the_epoch() {
    let (host, image, ..) = fenced();
    set_epoch(&tempdir().unwrap(), &image, Some(0));
    assert_eq!(epoch(&host, &image), Some(2));
}

#[test]
fn a_released_gate_does_not_return_with_an_old_file() {
    let (host, image, sidecar, old) = fenced();
    set_epoch(&host, &image, None);
    fs::write(sidecar, old).unwrap();
    assert_eq!(epoch(&host, &image), None);
}

#[test]
fn the_newest_copy_of_a_lun_counts_on_its_former_storage() {
    let (host, image, sidecar, _) = fenced();
    let other = host.path().join("b.img");
    fs::copy(&image, &other).unwrap();
    fs::copy(sidecar, disk::document_of_image(&other)).unwrap();
    set_epoch(&host, &other, Some(5));
    assert_eq!(epoch(&host, &image), Some(5));
}

#[test]
fn a_copy_with_a_gate_does_not_replace_a_lost_file_unconfirmed() {
    let (host, image, sidecar, _) = fenced();
    fs::remove_file(&sidecar).unwrap();
    assert!(open(&host, &image).unwrap().disk().is_none() && !sidecar.exists());
}

#[test]
fn a_failed_copy_is_reported_and_saved_later() {
    let (host, image, ..) = fenced();
    let copies = host.path().join("sidecars");
    fs::remove_dir_all(&copies).unwrap();
    fs::write(&copies, "").unwrap();
    let unit = open(&host, &image).unwrap();
    let store = unit.durable.blocking_lock().store.clone().unwrap();
    assert!(store.retry_copy());
    fs::remove_file(&copies).unwrap();
    assert!((0..30_000).any(|_| {
        std::thread::park_timeout(std::time::Duration::from_millis(1));
        !store.retry_copy()
    }));
    assert!(copies.is_dir());
}

#[test]
fn the_stored_copy_is_read_and_its_history_is_limited() {
    let host = tempdir().unwrap();
    let directory = host.path().join("sidecars/66");
    fs::create_dir_all(&directory).unwrap();
    let name = format!("{}-0-0", "66".repeat(16));
    fs::write(directory.join(name), include_str!("copy-1.json")).unwrap();
    let copies = Copies::of(Path::new("a"), Path::new("a.sanctum"), host.path());
    let mut record = copies.of_lun([0x66; 16]).remove(0).record;
    let stored = record.state.clone();
    let at = |epoch| {
        let mut state = stored.clone();
        state.gate.as_mut().unwrap().epoch = epoch;
        state
    };
    assert!(stored == at(2) && record.supersedes(&at(1)) && !record.supersedes(&at(3)));
    for epoch in (3..).take(SIDECAR_HISTORY_MAX) {
        record = CopyRecord::new(at(epoch), Some(&record));
    }
    assert!(record.supersedes(&at(2)) && !record.supersedes(&at(1)));
}
