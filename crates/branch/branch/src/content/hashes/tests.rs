//! What is kept, forgotten and made room for.

use peerdist::Segment;
use std::sync::atomic::{AtomicU64, Ordering};

use super::*;

struct Place {
    directory: tempfile::TempDir,
    now: Arc<AtomicU64>,
}

fn secrets() -> Secrets {
    Secrets::new(&ServerKey::new(vec![7]).unwrap())
}

fn key(number: u8) -> Key {
    Key::of_resource("http://server/", &number, &secrets(), Version::V2)
}

/// Those of 200 segments: 13,636 bytes.
fn known(number: u8) -> Arc<Known> {
    let secrets = secrets();
    let secret = secrets.of(Version::V2);
    let segments = (0..200).map(|at| Segment::of_bytes(at * 10, &[number; 10], secret));
    let whole = ContentInformation::whole(Version::V2, Version::V2.algorithm(), segments.collect());
    Arc::new(Known::new(whole.unwrap()))
}

impl Place {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        // Files are as old as the clock says from here on.
        let now = fs::metadata(directory.path()).unwrap().modified().unwrap();
        let now = now.duration_since(SystemTime::UNIX_EPOCH).unwrap();
        let now = Arc::new(AtomicU64::new(u64::try_from(now.as_millis()).unwrap()));
        Self { directory, now }
    }

    fn open(&self, bytes: u64) -> Hashes {
        let now = Arc::clone(&self.now);
        let clock = Arc::new(move || now.load(Ordering::Relaxed));
        let hashes = Hashes::new(self.directory.path(), clock);
        hashes.set_quota(Some(bytes), 0);
        hashes.tidy();
        hashes
    }
}

#[test]
fn what_is_kept_is_there_after_a_restart() {
    let place = Place::new();
    let hashes = place.open(1 << 20);
    hashes.keep(key(1), &known(1), true);
    hashes.keep(key(2), &known(2), false);
    assert!(hashes.find(&key(2)).is_some());
    assert_eq!(hashes.status().entries, 1);
    let hashes = place.open(1 << 20);
    let found = hashes.find(&key(1)).unwrap();
    assert_eq!(found.information, known(1).information);
    assert_eq!(found.wire, known(1).wire);
    assert!(hashes.find(&key(2)).is_none());
}

#[test]
fn what_is_damaged_is_forgotten() {
    let place = Place::new();
    place.open(1 << 20).keep(key(1), &known(1), true);
    let path = key(1).path(place.directory.path());
    let whole = fs::read(&path).unwrap();
    let mut flipped = whole.clone();
    flipped[5000] ^= 1;
    for damaged in [&flipped[..], &whole[..whole.len() - 1], b""] {
        fs::write(&path, damaged).unwrap();
        let hashes = place.open(1 << 20);
        assert!(hashes.find(&key(1)).is_none());
        assert_eq!(hashes.status().bytes, 0);
        assert!(!path.exists());
    }
    // Another's are not its own.
    place.open(1 << 20).keep(key(2), &known(2), true);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::copy(key(2).path(place.directory.path()), &path).unwrap();
    assert!(place.open(1 << 20).find(&key(1)).is_none());
}

#[test]
fn what_was_used_longest_ago_makes_room() {
    let place = Place::new();
    let hashes = place.open(3 * 14_000);
    for number in 1..=3 {
        hashes.keep(key(number), &known(number), true);
    }
    hashes.find(&key(1)).unwrap();
    hashes.keep(key(4), &known(4), true);
    let status = hashes.status();
    assert_eq!((status.entries, status.bytes_max), (3, 3 * 14_000));
    assert!(!key(2).path(place.directory.path()).exists());
    // The order outlives the service.
    place.now.fetch_add(100_000, Ordering::Relaxed);
    place.open(1 << 20).find(&key(3)).unwrap();
    let hashes = place.open(14_000);
    assert_eq!(hashes.status().entries, 1);
    assert!(hashes.find(&key(3)).is_some());
    // What fits nowhere is not kept, and drives nothing out.
    assert!(hashes.status().bytes > 0);
}

#[test]
fn what_is_not_ours_stays() {
    let place = Place::new();
    let folder = place.directory.path().join("documents");
    fs::create_dir(&folder).unwrap();
    fs::write(folder.join("letter"), b"dear").unwrap();
    fs::write(place.directory.path().join("file"), b"").unwrap();
    place.open(0).keep(key(1), &known(1), true);
    assert_eq!(fs::read(folder.join("letter")).unwrap(), b"dear");
    // Half-written ones go.
    let hashes = place.open(1 << 20);
    hashes.keep(key(1), &known(1), true);
    let left = key(1).path(place.directory.path()).with_extension("new");
    fs::write(&left, b"half").unwrap();
    place.open(1 << 20);
    assert!(!left.exists());
}
