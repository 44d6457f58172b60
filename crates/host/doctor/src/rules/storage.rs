//! The data directory.

use crate::check::{Judged, Seen, known};
use crate::facts::{Facts, ImageFileSystem};
use crate::rules::{bytes, figure};
use crate::wishes::Wishes;

/// Below this nothing can be kept.
const SPACE_MIN: u64 = 1 << 30;

/// Synced writes slower than this make databases and logs slow, in microseconds.
const SYNC_US_MAX: u64 = 20_000;

/// Slower than any disk of the last twenty years, in bytes a second.
const RATE_MIN: u64 = 30_000_000;

/// Kinds that are gone after a restart.
const VOLATILE: [&str; 3] = ["tmpfs", "ramfs", "devtmpfs"];

/// Kinds that another host keeps.
const REMOTE: [&str; 6] = ["nfs", "nfs4", "cifs", "smb3", "fuse.sshfs", "ceph"];

/// Space, on a file system that keeps it.
pub(super) fn space(host: &Facts, _wishes: &Wishes) -> Judged {
    let space = known(&host.storage.space)?;
    let place = host.storage.directory.display();
    let text = format!(
        "{place}: {} of {} free ({} at {})",
        bytes(space.available),
        bytes(space.total),
        space.kind,
        space.at.display()
    );
    let kind = space.kind.as_str();
    let seen = if VOLATILE.contains(&kind) {
        Seen::failure(text)
            .why("This file system is in memory. Its data is lost when the host restarts.")
            .mend("choose a directory on a disk with --data-dir")
    } else if space.available < SPACE_MIN {
        Seen::failure(text)
            .why("Changes to settings, events and reservations fail when the file system is full.")
            .mend("free up space, or choose another directory with --data-dir")
    } else if REMOTE.contains(&kind) {
        Seen::warning(text)
            .why("On a network file system the service depends on another host, and file locking may be unreliable.")
            .mend("choose a directory on a local disk with --data-dir")
    } else if space.available < space.total / 20 {
        Seen::warning(text)
            .why(
                "Less than 5% is free. A nearly full file system is slow and may run out of space.",
            )
            .mend("free up space, or grow the file system")
    } else {
        Seen::ok(text)
    };
    Ok(vec![seen.measure(
        "available",
        figure(space.available),
        "bytes",
    )])
}

/// Speed, as measured.
pub(super) fn speed(host: &Facts, _wishes: &Wishes) -> Judged {
    let speed = known(&host.storage.speed)?;
    let text = format!(
        "{}/s; sync write latency {} µs median, {} µs maximum",
        bytes(speed.bytes_per_second),
        speed.sync_median_us,
        speed.sync_worst_us
    );
    let seen = if speed.sync_median_us > SYNC_US_MAX {
        Seen::warning(text)
            .why("Every change to settings, reservations and the cluster database waits for a sync write.")
            .mend("move the data directory to an SSD with power-loss protection")
    } else if speed.bytes_per_second < RATE_MIN {
        Seen::warning(text)
            .why("This rate limits the throughput of images in this directory.")
            .mend("check the disk's load and health with `iostat` and `smartctl`")
    } else {
        Seen::ok(text)
    };
    let seen = seen.measure("rate", figure(speed.bytes_per_second), "bytes/s");
    let seen = seen.measure("sync, median", figure(speed.sync_median_us), "µs");
    Ok(vec![seen.measure(
        "sync, slowest",
        figure(speed.sync_worst_us),
        "µs",
    )])
}

/// Whether snapshots of the images are instant. Copies work too, so the worst result is a note.
pub(super) fn reflinks(host: &Facts, _wishes: &Wishes) -> Judged {
    let judge = |found: &ImageFileSystem| {
        let seen = if found.reflinks {
            Seen::ok(format!(
                "{} with reflinks: snapshots are instant",
                found.kind
            ))
        } else {
            Seen::note(format!("{} without usable reflinks", found.kind))
                .why("Each snapshot or clone is a full copy, so snapshot schedules are expensive. Incremental backups still work.")
                .mend("keep images on XFS with reflinks, the default of mkfs.xfs")
        };
        seen.about(found.directory.display().to_string())
    };
    let images = host.storage.images.iter();
    Ok(images
        .map(|fact| known(fact).map_or_else(Seen::from, judge))
        .collect())
}
