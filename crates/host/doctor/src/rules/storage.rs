//! The data directory.

use crate::check::{Judged, Seen, known};
use crate::facts::Facts;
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
        "{place}: {} of {} are free ({} at {})",
        bytes(space.available),
        bytes(space.total),
        space.kind,
        space.at.display()
    );
    let kind = space.kind.as_str();
    let seen = if VOLATILE.contains(&kind) {
        Seen::failure(text)
            .why("What is kept there is gone after a restart of the host.")
            .mend("choose a directory on a disk: --data-dir")
    } else if space.available < SPACE_MIN {
        Seen::failure(text)
            .why("Settings, events and reservations must be written down before they count.")
            .mend("free space, or choose another directory: --data-dir")
    } else if REMOTE.contains(&kind) {
        Seen::warning(text)
            .why("The service then waits for another host, whose locks may be worse.")
            .mend("choose a directory on a disk of this host")
    } else if space.available < space.total / 20 {
        Seen::warning(text)
            .why("Less than a twentieth is free: file systems become slow, then full.")
            .mend("free space, or grow the file system")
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
        "{}/s; a synced write takes {} µs, the slowest {} µs",
        bytes(speed.bytes_per_second),
        speed.sync_median_us,
        speed.sync_worst_us
    );
    let seen = if speed.sync_median_us > SYNC_US_MAX {
        Seen::warning(text)
            .why("Each change of settings, reservations and the cluster's database waits for this.")
            .mend("keep the data directory on an SSD with protection against power loss")
    } else if speed.bytes_per_second < RATE_MIN {
        Seen::warning(text)
            .why("Images in this directory are no faster than this.")
            .mend("look at the disk's health and load (iostat, smartctl)")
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
