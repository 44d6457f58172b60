//! Single cases of tracking, and its stored format.

use std::sync::Arc;

use disk::Extent;
use disk::folder::Folder;
use lun::Layer;
use lun::limits::{CHECKPOINT_HOLDERS_MAX, CHECKPOINTS_MAX};
use lun::tracking::{BLOCK_BYTES as BLOCK, CheckpointId, REGION_BYTES as REGION, Tracker};
use parking_lot::Mutex;

use crate::host::{self, Handle, Host, SIZE};

const EVERYTHING: [(u64, u64); 1] = [(0, SIZE)];

fn id(number: u64) -> CheckpointId {
    format!("{number:032x}").parse().unwrap()
}

fn open(host: &Arc<Mutex<Host>>) -> Tracker {
    let image = Handle::image(host, 0);
    Tracker::open("disk", image.clone(), image)
}

/// A tracker with the saved checkpoint 0.
fn tracked(host: &Arc<Mutex<Host>>) -> Tracker {
    let tracker = open(host);
    tracker.cut(id(0));
    tracker.save();
    tracker
}

fn mark(tracker: &Tracker, offset: u64, len: u64) {
    tracker.mark(&[Extent { offset, len }]);
}

fn since(tracker: &Tracker, number: u64) -> Vec<(u64, u64)> {
    let changes = tracker.changes(id(number), None);
    changes
        .extents(0)
        .map(|each| (each.offset, each.len))
        .collect()
}

#[test]
fn extents_are_merged_and_clipped() {
    let tracker = tracked(&Host::new(0));
    mark(&tracker, 5, 0);
    mark(&tracker, REGION - 1, 100 * BLOCK);
    mark(&tracker, SIZE - 1, 1);
    assert_eq!(
        since(&tracker, 0),
        [(REGION - BLOCK, 101 * BLOCK), (SIZE - 1024, 1024)]
    );
    let changes = tracker.changes(id(0), None);
    assert_eq!(
        changes.extents(REGION + 7).next().unwrap().offset,
        REGION + 7
    );
    let (offset, len) = (REGION + 7, 2 * BLOCK);
    let clipped: Vec<_> = changes.extents_in(offset..offset + len).collect();
    assert_eq!(clipped, [Extent { offset, len }]);
    assert_eq!(changes.extents_in(0..REGION - BLOCK).count(), 0);
    assert!(!changes.intersects(0, REGION - BLOCK) && changes.intersects(1, REGION - BLOCK));
    assert_eq!(since(&tracker, 9), EVERYTHING);
}

#[test]
fn a_crash_reports_only_recently_changed_regions_whole() {
    let host = Host::new(0);
    let tracker = tracked(&host);
    mark(&tracker, 0, 1);
    tracker.save();
    mark(&tracker, REGION, 1);
    tracker.save();
    host.lock().cut_power();
    assert_eq!(since(&open(&host), 0), [(0, BLOCK), (REGION, REGION)]);
}

#[test]
fn waiting_writes_share_a_sync_and_marked_regions_need_none() {
    let (host, reactor, data) = (Host::new(0), host::reactor(), Host::new(0));
    data.lock().image(0).set_len(50 * REGION);
    let disk = tracked(&host).wrap(Handle::image(&data, 0));
    let start = |region| disk.execute(&reactor.io(), host::write(region * REGION, &[1; 512]));
    // The first round has at most two writes and two syncs of the intent file.
    for calls in [2..=4, 0..=0] {
        let stalled = host.lock();
        let (before, writes) = (stalled.calls, Vec::from_iter((0..50).map(start)));
        drop(stalled);
        assert!(writes.into_iter().all(|write| host::wait(write).is_ok()));
        assert!(calls.contains(&(host.lock().calls - before)));
    }
}

#[test]
fn the_limit_and_deletion_spare_the_base_of_a_backup() {
    let host = Host::new(0);
    assert!(tracked(&host).hold("repository", id(0)));
    let tracker = open(&host);
    for number in 0..200 {
        mark(&tracker, number * BLOCK, 1);
        tracker.cut(id(number + 1));
    }
    tracker.delete(id(0));
    tracker.close();
    let tracker = open(&host);
    assert_eq!(tracker.checkpoints().len(), CHECKPOINTS_MAX);
    assert_eq!(since(&tracker, 0), [(0, 200 * BLOCK)]);
    assert!(!tracker.hold("repository", id(1)) && tracker.hold("repository", id(200)));
    tracker.delete(id(0));
    assert_eq!(since(&tracker, 0), EVERYTHING);
    let folder = Handle::image(&host, 0);
    assert_eq!(folder.list().unwrap().len(), CHECKPOINTS_MAX);
    tracker.remove();
    assert!(folder.list().unwrap().is_empty());
}

#[test]
fn a_full_disk_loses_tracking_only_in_a_crash_before_the_next_save() {
    for saved in [false, true] {
        let host = Host::new(0);
        let tracker = tracked(&host);
        host.lock().full = true;
        mark(&tracker, 0, 1);
        assert_eq!(since(&tracker, 0), [(0, BLOCK)]);
        host.lock().full = !saved;
        tracker.save();
        assert_eq!(tracker.problem().is_none(), saved);
        host.lock().cut_power();
        assert_eq!(
            since(&open(&host), 0),
            [(0, if saved { REGION } else { SIZE })]
        );
    }
}

#[test]
fn a_crash_of_a_watched_device_hides_no_own_or_outside_write() {
    let (reactor, mut trusted) = (host::reactor(), 0);
    for seed in 0..400 {
        let (host, mut rng) = (Host::new(seed), fastrand::Rng::with_seed(seed));
        let watch = host
            .lock()
            .watch
            .insert(disk::WriteWatch::default())
            .clone();
        let tracker = tracked(&host);
        let disk = tracker.wrap(Handle::image(&host, 0));
        let before = host.lock().image(0).cached.clone();
        let calls = host.lock().calls;
        host.lock().crash_at = Some(calls + rng.u64(1..30));
        for _ in 0..rng.u8(1..6) {
            let offset = rng.u64(..SIZE / BLOCK) * BLOCK;
            match rng.u8(..5) {
                0 => tracker.save(),
                1 => {
                    let mut host = host.lock();
                    host.image(0).write(&[1; 512], offset);
                    host.image(0).version += 1;
                    watch.report_outside();
                }
                _ => drop(host::wait(
                    disk.execute(&reactor.io(), host::write(offset, &[2; 512])),
                )),
            }
        }
        // The tracker's threads stay on the crashed host.
        let (next, mut crashed) = (Host::new(seed), host.lock());
        crashed.crash_at = Some(0);
        std::mem::swap(&mut crashed.storage, &mut next.lock().storage);
        drop(crashed);
        if rng.bool() {
            next.lock().cut_power();
        }
        let changes = open(&next).changes(id(0), None);
        let after = next.lock().image(0).cached.clone();
        for offset in after.differences(&before) {
            assert!(changes.intersects(offset, 512), "seed {seed}");
            trusted += u32::from(!changes.is_everything());
        }
    }
    assert!(trusted > 0);
}

#[test]
fn a_change_right_after_a_crash_means_everything() {
    let host = Host::new(0);
    drop(tracked(&host));
    host.lock().image(0).version += 1;
    assert_eq!(since(&open(&host), 0), EVERYTHING);
}

#[test]
fn no_checkpoint_is_saved_while_the_journal_has_a_write_to_undo() {
    let host = Host::new(0);
    let tracker = tracked(&host);
    mark(&tracker, 0, 1);
    host.lock().broken = true;
    tracker.cut(id(1));
    tracker.close();
    let tracker = open(&host);
    assert_eq!(since(&tracker, 0), [(0, BLOCK)]);
    assert_eq!(since(&tracker, 1), EVERYTHING);
}

#[test]
fn version_1_is_read_and_any_damaged_byte_means_everything() {
    let files: [(&str, &[u8]); 3] = [
        ("tracking", include_bytes!("version-1/list.bin")),
        ("tracking.intent", include_bytes!("version-1/intent.bin")),
        (
            &format!("tracking.{}", id(1)),
            include_bytes!("version-1/bitmap.bin"),
        ),
    ];
    let load = |damaged: Option<(&str, &[u8])>| {
        let host = Host::new(0);
        for (name, bytes) in files {
            let bytes = damaged
                .filter(|file| file.0 == name)
                .map_or(bytes, |file| file.1);
            Handle::image(&host, 0).replace(name, bytes).unwrap();
        }
        open(&host)
    };
    let tracker = load(None);
    tracker.delete(id(1));
    assert_eq!(since(&tracker, 1), [(3 * BLOCK, BLOCK), (REGION, REGION)]);
    assert_eq!(
        since(&tracker, 0),
        [(2 * BLOCK, 2 * BLOCK), (REGION, REGION)]
    );
    for (name, bytes) in files {
        for position in 0..bytes.len() {
            let mut flipped = bytes.to_vec();
            flipped[position] ^= 1;
            for damaged in [&flipped[..], &bytes[..position]] {
                assert_eq!(since(&load(Some((name, damaged))), 0), EVERYTHING);
            }
        }
    }
}

#[test]
fn one_holder_too_many_displaces_the_oldest_hold() {
    let tracker = open(&Host::new(0));
    for number in 0..=CHECKPOINT_HOLDERS_MAX as u64 {
        tracker.cut(id(number));
        assert!(tracker.hold(&number.to_string(), id(number)));
    }
    tracker.delete(id(0));
    tracker.delete(id(1));
    assert_eq!(tracker.checkpoints()[0], id(1));
}
