//! Single cases of snapshots, and the stored format of the catalogue.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use jiff::Timestamp;
use lun::limits::{
    CATALOGUE_BYTES_MAX, FAILED_SNAPSHOTS_MAX, SNAPSHOT_THREADS_MAX, SNAPSHOT_UNDO_CHANGE_MAX,
    SNAPSHOT_WRITE_WAIT_MAX,
};
use lun::snapshot::{Catalogue, Error, ErrorKind, Group, Image, New, Snapshots};
use parking_lot::Mutex;

use crate::host::{self, Handle, Host, MIB, SIZE};
use crate::storage::{Contents, SECTOR, index};

/// A device with data in its first sector.
fn device() -> (Arc<Mutex<Host>>, Arc<Snapshots>) {
    let host = Host::new(0);
    host.lock().image(0).write(&[1; 512], 0);
    let image = Handle::image(&host, 0);
    let snapshots = Snapshots::new("data", image.clone(), image.clone(), Catalogue::default());
    snapshots.open(
        Catalogue::default(),
        Image {
            disk: image.clone(),
            file: image,
        },
    );
    (host, snapshots)
}

fn cut(snapshots: &Arc<Snapshots>, name: &str) -> Group {
    let new = New {
        name: name.to_owned(),
        ..New::default()
    };
    let group = Group::begin(std::slice::from_ref(snapshots), &new).unwrap();
    group.cut();
    group
}

fn finish(group: Group) -> Result<(), Error> {
    group.finish(Duration::ZERO, &|_, _| true).map(drop)
}

#[test]
fn a_hung_snapshot_disk_fails_the_snapshot_and_not_the_writes() {
    let ((host, snapshots), data, mut reactor) = (device(), Host::new(0), host::reactor());
    let group = cut(&snapshots, "hung");
    let disk = snapshots.layers()[0].wrap(Handle::image(&data, 0));
    let (hung, start) = (host.lock(), reactor.now());
    for piece in 0..=SNAPSHOT_THREADS_MAX as u64 {
        let write = disk.execute(&reactor.io(), host::write(piece * MIB, &[2; 512]));
        reactor.spawn(piece, Box::pin(async { assert!(write.await.is_ok()) }));
    }
    while reactor.tasks() > 0 {
        reactor
            .turn(Some(SNAPSHOT_WRITE_WAIT_MAX), &mut Vec::new())
            .unwrap();
    }
    assert!(reactor.now() - start >= SNAPSHOT_WRITE_WAIT_MAX);
    assert_eq!(
        data.lock().image(0).cached.sectors.len(),
        SNAPSHOT_THREADS_MAX + 1
    );
    drop(hung);
    assert!(finish(group).unwrap_err().message.contains("in time"));
}

/// Writes through the snapshot layer.
fn write(host: &Arc<Mutex<Host>>, snapshots: &Snapshots, offset: u64, bytes: &[u8]) {
    let disk = snapshots.layers()[0].wrap(Handle::image(host, 0));
    let reactor = host::reactor();
    host::wait(disk.execute(&reactor.io(), host::write(offset, bytes))).unwrap();
}

/// The contents of the only snapshot file.
fn saved(host: &Mutex<Host>) -> Contents {
    let storage = &host.lock().storage[0];
    let mut names = storage.names.iter();
    let (_, inode) = names.find(|(name, _)| name.contains(".raw")).unwrap();
    storage.inodes[*inode].cached.clone()
}

#[test]
fn only_a_long_write_waits_for_the_reflink_of_its_piece() {
    let (host, snapshots) = device();
    host.lock().reflinks = true;
    host.lock().image(0).write(&[1; 1024], MIB - SECTOR);
    host.lock().image(0).write(&[1; 512], SIZE - SECTOR);
    let (group, before) = (cut(&snapshots, "one"), host.lock().image(0).cached.clone());
    // Data, a block twice, two pieces, a hole, and the short last block.
    for offset in [0, 0, MIB - SECTOR, 9 * MIB, SIZE - 1024] {
        write(&host, &snapshots, offset, &[2; 1024]);
    }
    assert!(saved(&host).sectors.is_empty());
    let long = vec![3; index(SNAPSHOT_UNDO_CHANGE_MAX + SECTOR)];
    write(&host, &snapshots, 0, &long);
    assert!(!saved(&host).sectors.is_empty());
    finish(group).unwrap();
    assert_eq!(saved(&host), before);
}

#[test]
fn a_lost_write_to_the_undo_log_fails_the_snapshot() {
    let (host, snapshots) = device();
    host.lock().reflinks = true;
    host.lock().scratch_lost = true;
    finish(cut(&snapshots, "unchanged")).unwrap();
    let group = cut(&snapshots, "changed");
    write(&host, &snapshots, 0, &[2; 512]);
    assert!(finish(group).unwrap_err().message.contains("write-back"));
}

#[test]
fn a_fill_ends_with_the_contents_of_the_cut_while_writers_race() {
    let (host, snapshots) = device();
    host.lock().reflinks = true;
    let offset = |place: u64| place / 4 * MIB + place % 4 * 2048;
    (0..256).for_each(|place| host.lock().image(0).write(&[1; 512], offset(place)));
    for seed in 0..10 {
        let (group, before) = (cut(&snapshots, "one"), host.lock().image(0).cached.clone());
        let done = AtomicBool::new(false);
        thread::scope(|scope| {
            for writer in 0..4 {
                let (host, snapshots, done) = (&host, &snapshots, &done);
                let mut rng = fastrand::Rng::with_seed(seed * 4 + writer);
                scope.spawn(move || {
                    while !done.load(Ordering::Relaxed) {
                        write(host, snapshots, offset(rng.u64(..256)), &[rng.u8(..); 512]);
                    }
                });
            }
            let finished = finish(group);
            done.store(true, Ordering::Relaxed);
            finished.unwrap();
        });
        assert!(saved(&host) == before, "seed {seed}");
        snapshots.delete("one", Timestamp::MAX).unwrap();
    }
}

#[test]
fn a_rollback_resumes_after_a_cancellation_and_undoes_untracked_writes() {
    for reflinks in [false, true] {
        let (host, snapshots) = device();
        host.lock().reflinks = reflinks;
        finish(cut(&snapshots, "good")).unwrap();
        let good = host.lock().image(0).cached.clone();
        host.lock().image(0).write(&[2; 512], 70 * MIB);
        assert_eq!(
            snapshots.rollback("good", &|_, _| false).unwrap_err().kind,
            ErrorKind::Cancelled
        );
        assert_eq!(
            snapshots.delete("good", Timestamp::MAX).unwrap_err().kind,
            ErrorKind::InUse
        );
        snapshots.rollback("good", &|_, _| true).unwrap();
        assert_eq!(host.lock().image(0).cached, good);
    }
}

#[test]
fn failed_snapshots_and_the_catalogue_are_limited() {
    let (host, snapshots) = device();
    for number in 0..=FAILED_SNAPSHOTS_MAX {
        let group = cut(&snapshots, &number.to_string());
        host.lock().full = true;
        assert_eq!(finish(group).unwrap_err().kind, ErrorKind::NoSpace);
        host.lock().full = false;
    }
    assert_eq!(snapshots.list().len(), FAILED_SNAPSHOTS_MAX);
    let mut new = New {
        name: "large".to_owned(),
        ..New::default()
    };
    new.labels.vm_definition = Some("x".repeat(CATALOGUE_BYTES_MAX));
    assert_eq!(
        Group::begin(&[snapshots], &new).unwrap_err().kind,
        ErrorKind::Invalid
    );
}

#[test]
fn catalogue_version_1_is_read_and_other_versions_and_paths_are_refused() {
    let (text, image) = (
        include_str!("version-1/catalogue.json"),
        Handle::image(&Host::new(0), 0),
    );
    let snapshots = Snapshots::new(
        "data",
        image.clone(),
        image,
        serde_json::from_str(text).unwrap(),
    );
    assert_eq!(
        snapshots.list()[0].path.to_str(),
        Some("0123456789ab-monday.raw")
    );
    for (old, new) in [("\"1\"", "\"2\""), ("monday", "/../monday")] {
        assert!(serde_json::from_str::<Catalogue>(&text.replace(old, new)).is_err());
    }
}
