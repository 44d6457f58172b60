//! The epoch gate of an image whose sidecar file is lost or outdated.

use std::fs;
use std::path::{Path, PathBuf};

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
fn a_lost_or_outdated_sidecar_file_is_repaired() {
    let (host, image, sidecar, old) = fenced();
    fs::remove_file(&sidecar).unwrap();
    assert_eq!(epoch(&host, &image), Some(2));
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
    set_epoch(&tempdir().unwrap(), &image, None);
    assert_eq!(epoch(&host, &image), None);
}

#[test]
fn a_file_of_an_earlier_release_cannot_lower_the_epoch() {
    let (host, image, sidecar, old) = fenced();
    let newer = set_epoch(&tempdir().unwrap(), &image, Some(3));
    fs::write(&sidecar, old.trim_end()).unwrap();
    assert!(open(&host, &image).unwrap_err().contains("earlier release"));
    fs::write(&sidecar, newer.trim_end()).unwrap();
    assert_eq!(epoch(&host, &image), Some(3));
}
