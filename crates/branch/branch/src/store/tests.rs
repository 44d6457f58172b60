//! What is kept, what goes, and what is damaged.

use std::sync::atomic::AtomicU64;

use rustix::io::Errno;

use super::at_hand::Open;
use super::index::is_damage;
use super::*;

const SHAPE: Shape = Shape {
    algorithm: Algorithm::Sha256,
    length: 3 * 65_536 - 1000,
    block_bytes: 65_536,
};

fn quota(bytes: u64) -> Quota {
    Quota {
        bytes: Some(bytes),
        percent: 0,
        age: 1_000_000,
    }
}

fn segment(number: u8) -> SegmentId {
    SegmentId::from_slice(&[number; 32]).unwrap()
}

fn block(byte: u8) -> Sealed {
    Sealed {
        cipher: Cipher::Aes128,
        vector: vec![byte; 16],
        data: vec![byte; 65_552].into(),
    }
}

impl Store {
    /// What a source has brought that is still here, in bytes.
    fn brought_by(&self, source: u64) -> u64 {
        self.0.index.counts().brought_by(source)
    }
}

struct Site {
    directory: tempfile::TempDir,
    now: Arc<AtomicU64>,
}

impl Site {
    fn new() -> Self {
        Self {
            directory: tempfile::tempdir().unwrap(),
            now: Arc::new(AtomicU64::new(10_000_000)),
        }
    }

    fn open(&self, bytes: u64) -> Store {
        let now = Arc::clone(&self.now);
        let clock = Arc::new(move || now.load(Ordering::Relaxed));
        Store::open(self.directory.path(), quota(bytes), clock).unwrap()
    }

    fn pass(&self, millis: u64) {
        self.now.fetch_add(millis, Ordering::Relaxed);
    }
}

#[test]
fn what_is_put_comes_back_also_after_a_restart() {
    let site = Site::new();
    let store = site.open(1 << 30);
    store.put(&segment(1), &SHAPE, 1, &block(7)).unwrap();
    // A second one changes nothing.
    store.put(&segment(1), &SHAPE, 1, &block(8)).unwrap();
    assert_eq!(store.get(&segment(1), 1), Some(block(7)));
    assert_eq!(store.get(&segment(1), 0), None);
    store.sync().unwrap();
    let usage = store.usage();
    drop(store);
    let store = site.open(1 << 30);
    assert_eq!(store.usage(), usage);
    assert_eq!(store.get(&segment(1), 1), Some(block(7)));
    let held = store.held(&segment(1)).unwrap();
    assert_eq!(
        (held.shape, held.blocks.as_slice(), held.complete()),
        (SHAPE, &[1][..], false)
    );
    store.flush().unwrap();
    assert_eq!(store.usage().bytes, 0);
    assert_eq!(store.held(&segment(1)), None);
}

#[test]
fn t20_what_was_used_longest_ago_makes_room() {
    let site = Site::new();
    let store = site.open(3 * 66_000);
    for number in 1..=3 {
        store
            .put(&segment(number), &SHAPE, 0, &block(number))
            .unwrap();
        site.pass(1000);
    }
    site.pass(100_000);
    assert!(store.get(&segment(1), 0).is_some());
    store.put(&segment(4), &SHAPE, 0, &block(4)).unwrap();
    assert!(store.has(&segment(1), 0) && !store.has(&segment(2), 0));
    store.set_quota(quota(66_000)).unwrap();
    assert_eq!(store.usage().segments, 1);
    let small = store.put(&segment(5), &SHAPE, 0, &block(5));
    assert!(small.is_ok());
    store.set_quota(quota(10)).unwrap();
    let full = store.put(&segment(6), &SHAPE, 0, &block(6));
    assert!(matches!(full, Err(StoreError::Full)));
}

#[test]
fn what_is_too_old_goes() {
    let site = Site::new();
    let store = site.open(1 << 30);
    store.put(&segment(1), &SHAPE, 0, &block(1)).unwrap();
    site.pass(2_000_000);
    store.put(&segment(2), &SHAPE, 0, &block(2)).unwrap();
    store.tidy().unwrap();
    assert!(!store.has(&segment(1), 0) && store.has(&segment(2), 0));
}

#[test]
fn t20_a_damaged_block_is_absent_and_written_anew() {
    let site = Site::new();
    let store = site.open(1 << 30);
    store.put(&segment(1), &SHAPE, 0, &block(1)).unwrap();
    let file = OpenOptions::new()
        .write(true)
        .open(store.path(&segment(1)))
        .unwrap();
    file.write_all_at(b"x", 5000).unwrap();
    assert_eq!(store.get(&segment(1), 0), None);
    assert!(!store.has(&segment(1), 0));
    store.put(&segment(1), &SHAPE, 0, &block(1)).unwrap();
    assert_eq!(store.get(&segment(1), 0), Some(block(1)));
}

#[test]
fn t20_a_file_that_cannot_be_opened_now_is_not_gone() {
    let site = Site::new();
    let store = site.open(1 << 30);
    store.put(&segment(1), &SHAPE, 0, &block(1)).unwrap();
    let (path, aside) = (store.path(&segment(1)), site.directory.path().join("aside"));
    fs::rename(&path, &aside).unwrap();
    std::os::unix::fs::symlink(&path, &path).unwrap();
    assert_eq!(store.get(&segment(1), 0), None);
    fs::rename(&aside, &path).unwrap();
    assert_eq!(store.get(&segment(1), 0), Some(block(1)));
    store.put(&segment(2), &SHAPE, 0, &block(2)).unwrap();
    fs::remove_file(store.path(&segment(2))).unwrap();
    assert_eq!(store.get(&segment(2), 0), None);
    assert!(!store.has(&segment(2), 0));
}

#[test]
fn t20_a_damaged_database_begins_anew() {
    let site = Site::new();
    let store = site.open(1 << 30);
    store.put(&segment(1), &SHAPE, 0, &block(1)).unwrap();
    drop(store);
    fs::write(site.directory.path().join("index.redb"), vec![7; 100_000]).unwrap();
    let store = site.open(1 << 30);
    assert_eq!(store.usage().segments, 0);
    store.put(&segment(1), &SHAPE, 0, &block(2)).unwrap();
    assert_eq!(store.get(&segment(1), 0), Some(block(2)));
}

#[test]
fn t21_an_identifier_of_another_hash_is_another_segment() {
    let site = Site::new();
    let store = site.open(1 << 30);
    store.put(&segment(1), &SHAPE, 0, &block(1)).unwrap();
    let other = Shape {
        algorithm: Algorithm::TruncatedSha512,
        ..SHAPE
    };
    let refused = store.put(&segment(1), &other, 1, &block(1));
    assert!(matches!(refused, Err(StoreError::Shape)));
}

#[test]
fn two_cannot_have_one_directory() {
    let site = Site::new();
    let _store = site.open(1 << 30);
    let clock: Clock = Arc::new(|| 0);
    let second = Store::open(site.directory.path(), quota(1), clock);
    assert!(matches!(second, Err(StoreError::InUse(_))));
}

#[test]
fn who_has_brought_most_is_told_first() {
    let site = Site::new();
    let store = site.open(1 << 30);
    for (number, source) in [(1, 3), (2, 4), (3, 4), (4, 5)] {
        let put = store.put_of(&segment(number), &SHAPE, 0, &block(1), (source, 100));
        put.unwrap();
    }
    let one = store.brought_by(3);
    assert_eq!(store.sources(9), [(4, 2 * one), (3, one), (5, one)]);
    assert_eq!(store.sources(1), [(4, 2 * one)]);
    store.flush().unwrap();
    assert_eq!(store.sources(9), []);
}

#[test]
fn t20_bad_blocks_that_come_again_and_again_count_once() {
    let site = Site::new();
    let store = site.open(1 << 30);
    store
        .put_of(&segment(1), &SHAPE, 0, &block(1), (3, 100))
        .unwrap();
    let once = store.usage();
    for byte in 2..9 {
        store.forget(&segment(1), 0);
        store.forget(&segment(1), 0);
        assert_eq!((store.usage().bytes, store.brought_by(3)), (0, 0));
        store
            .put_of(&segment(1), &SHAPE, 0, &block(byte), (3, 100))
            .unwrap();
    }
    assert_eq!(store.usage(), once);
    assert_eq!(store.brought_by(3), once.bytes);
}

#[test]
fn t12_a_made_up_shape_gives_way_once_nothing_is_left_of_it() {
    let site = Site::new();
    let store = site.open(1 << 30);
    let made_up = Shape {
        length: 65_536,
        ..SHAPE
    };
    store.put(&segment(1), &made_up, 0, &block(1)).unwrap();
    store.forget(&segment(1), 0);
    store.put(&segment(1), &SHAPE, 1, &block(2)).unwrap();
    assert_eq!(store.get(&segment(1), 1), Some(block(2)));
    assert_eq!(store.usage().segments, 1);
}

/// Offers, pulls, eviction and a flush of the same few identifiers, all at once.
#[test]
fn whatever_happens_at_once_a_block_is_itself_and_the_count_is_right() {
    let site = Site::new();
    let store = site.open(5 * 66_000);
    std::thread::scope(|scope| {
        for thread in 0..4_u8 {
            let store = &store;
            scope.spawn(move || {
                for turn in 0..300_u32 {
                    let number = u8::try_from(turn % 7).unwrap() + 1;
                    let index = turn / 7 % 3;
                    let data = match index {
                        2 => vec![number; 64_544],
                        _ => vec![number; 65_552],
                    };
                    let block = Sealed {
                        data: data.into(),
                        ..block(number)
                    };
                    let _ = store.put_of(
                        &segment(number),
                        &SHAPE,
                        index,
                        &block,
                        (thread.into(), 100),
                    );
                    if let Some(found) = store.get(&segment(number), index) {
                        assert!(found == block);
                    }
                    match turn % 50 {
                        10 => store.forget(&segment(number), index),
                        20 => store.remove(&segment(number)).unwrap(),
                        30 => store.flush().unwrap(),
                        40 => store.tidy().unwrap(),
                        _ => {}
                    }
                    assert!(store.usage().bytes < 1 << 30, "{:?}", store.usage());
                }
            });
        }
    });
    let (usage, sources) = (store.usage(), store.sources(9));
    store.sync().unwrap();
    drop(store);
    assert_eq!(site.open(5 * 66_000).usage(), usage);
    let store = site.open(5 * 66_000);
    assert_eq!(store.sources(9), sources);
    store.flush().unwrap();
    assert_eq!(store.usage().bytes, 0);
}

#[test]
fn t20_a_killed_process_leaves_nothing_behind_that_nobody_counts() {
    let site = Site::new();
    let store = site.open(1 << 30);
    store.put(&segment(1), &SHAPE, 0, &block(1)).unwrap();
    store.sync().unwrap();
    store.put(&segment(2), &SHAPE, 0, &block(2)).unwrap();
    // What a process leaves that is killed now.
    let left = Site::new();
    let copied = std::process::Command::new("cp")
        .arg("-r")
        .arg(site.directory.path().join("."))
        .arg(left.directory.path())
        .status();
    assert!(copied.unwrap().success());
    let store = left.open(1 << 30);
    assert_eq!(store.get(&segment(1), 0), Some(block(1)));
    assert_eq!(store.usage().segments, 1);
    assert!(!store.path(&segment(2)).exists());
}

#[test]
fn t20_only_what_is_damaged_is_thrown_away() {
    let of_system = |error: Errno| redb::Error::Io(error.into());
    for kept in [Errno::NOSPC, Errno::DQUOT, Errno::MFILE, Errno::ACCESS] {
        assert!(!is_damage(&of_system(kept)), "{kept}");
    }
    assert!(is_damage(&of_system(Errno::IO)));
    assert!(is_damage(&redb::Error::Corrupted("x".to_owned())));
}

#[test]
fn t16_nothing_is_kept_that_is_not_encrypted() {
    let site = Site::new();
    let store = site.open(1 << 30);
    let bare = Sealed {
        cipher: Cipher::None,
        vector: Vec::new(),
        data: vec![7; 65_536].into(),
    };
    let refused = store.put(&segment(1), &SHAPE, 0, &bare);
    assert!(matches!(refused, Err(StoreError::Plain)));
    // An earlier version may have kept some.
    store.put(&segment(1), &SHAPE, 0, &block(1)).unwrap();
    store.write_block(&segment(1), &SHAPE, 0, &bare).unwrap();
    assert_eq!(store.get(&segment(1), 0), None);
}

#[test]
fn t20_sizes_that_no_segment_has_are_refused() {
    let site = Site::new();
    let store = site.open(1 << 30);
    for (algorithm, length, block_bytes) in [
        (Algorithm::Sha256, u32::MAX, 1),
        (Algorithm::Sha256, 65_536, u32::MAX),
        (Algorithm::Sha256, 33_554_433, 65_536),
        (Algorithm::Sha256, 0, 65_536),
        (Algorithm::TruncatedSha512, 131_073, 131_073),
        (Algorithm::TruncatedSha512, 131_072, 65_536),
    ] {
        let shape = Shape {
            algorithm,
            length,
            block_bytes,
        };
        let refused = store.put(&segment(1), &shape, 0, &block(1));
        assert!(matches!(refused, Err(StoreError::Shape)), "{shape:?}");
    }
    assert_eq!(store.usage().segments, 0);
}

#[test]
fn t09_a_source_has_its_share_of_a_full_store_however_much_comes_at_once() {
    let site = Site::new();
    let store = site.open(20 * 66_000);
    store
        .put_of(&segment(200), &SHAPE, 0, &block(1), (7, 100))
        .unwrap();
    let one = store.usage().bytes;
    std::thread::scope(|scope| {
        for thread in 0..8_u8 {
            let store = &store;
            scope.spawn(move || {
                for turn in 0..10 {
                    let segment = segment(1 + thread * 10 + turn);
                    let put = store.put_of(&segment, &SHAPE, 0, &block(1), (3, 50));
                    assert!(matches!(put, Ok(()) | Err(StoreError::Share)), "{put:?}");
                    assert!(store.usage().bytes <= store.usage().most);
                }
            });
        }
    });
    assert!(store.has(&segment(200), 0) && store.brought_by(3) > 10 * one);
    // Another one still has its own.
    let put = store.put_of(&segment(201), &SHAPE, 0, &block(1), (4, 50));
    put.unwrap();
    assert!(store.has(&segment(201), 0));
}

#[test]
fn t09_who_goes_on_with_what_others_have_begun_has_it_counted() {
    let site = Site::new();
    let store = site.open(20 * 66_000);
    for number in 1..=10 {
        let put = |index, source| store.put_of(&segment(number), &SHAPE, index, &block(1), source);
        put(0, (3, 50)).unwrap();
        put(1, (4, 50)).unwrap();
    }
    let more = store.put_of(&segment(1), &SHAPE, 2, &block(1), (4, 50));
    assert!(matches!(more, Err(StoreError::Share)), "{more:?}");
    let begun = store.put_of(&segment(11), &SHAPE, 0, &block(1), (3, 50));
    begun.unwrap();
    assert!(store.has(&segment(11), 0));
}

#[test]
fn t20_whatever_is_damaged_the_store_opens_and_works() {
    let site = Site::new();
    let store = site.open(1 << 30);
    for number in 1..200 {
        store.put(&segment(number), &SHAPE, 0, &block(1)).unwrap();
    }
    store.sync().unwrap();
    drop(store);
    let path = site.directory.path().join("index.redb");
    let whole = fs::read(&path).unwrap();
    let pages = whole.len() / 4096;
    for page in 0..pages.min(120) {
        let mut damaged = whole.clone();
        let noise = crate::content::tests::sample(4096, page as u64);
        damaged[page * 4096..][..4096].copy_from_slice(&noise);
        fs::write(&path, damaged).unwrap();
        let store = site.open(1 << 30);
        for number in 1..200 {
            let _ = store.get(&segment(number), 0);
        }
        let _ = store.tidy();
        store.flush().unwrap();
        let usage = store.usage();
        assert_eq!((usage.bytes, usage.segments), (0, 0), "page {page}");
        store.put(&segment(1), &SHAPE, 0, &block(2)).unwrap();
        assert_eq!(store.get(&segment(1), 0), Some(block(2)), "page {page}");
    }
}

#[test]
fn t20_an_unreadable_record_keeps_nobody_from_tidying() {
    let site = Site::new();
    let store = site.open(1 << 30);
    for number in 1..4 {
        store.put(&segment(number), &SHAPE, 0, &block(1)).unwrap();
    }
    let change = store.0.index.change(Durability::None, |transaction| {
        let mut segments = transaction.open_table(SEGMENTS)?;
        segments.insert(segment(1).as_slice(), &[][..])?;
        Ok(Some(Change::default()))
    });
    change.unwrap();
    store.sync().unwrap();
    drop(store);
    let store = site.open(1 << 30);
    store.set_quota(quota(66_000)).unwrap();
    assert!(store.usage().bytes <= 66_000, "{:?}", store.usage());
    assert!(store.has(&segment(3), 0));
}

/// Has a store's disk take too long, until what this returns goes.
async fn hang(store: &Store) -> std::sync::mpsc::SyncSender<()> {
    let (ends, ended) = std::sync::mpsc::sync_channel::<()>(1);
    let hangs = store.ask(move |_| ended.recv());
    let time = async {
        tokio::task::yield_now().await;
        tokio::time::advance(limits::STORE_TIME_MAX + limits::TICK).await;
    };
    let (hung, ()) = tokio::join!(hangs, time);
    assert!(hung.is_none());
    ends
}

#[tokio::test(start_paused = true)]
async fn a_disk_that_hangs_is_left_alone_for_a_while() {
    let site = Site::new();
    let store = site.open(1 << 30);
    assert_eq!(store.ask(|_| 1).await, Some(1));
    let ends = hang(&store).await;
    assert_eq!(store.ask(|_| 1).await, None);
    tokio::time::advance(limits::STORE_PAUSE).await;
    assert_eq!(store.ask(|_| 1).await, Some(1));
    drop(ends);
}

#[tokio::test(start_paused = true)]
async fn a_disk_that_was_slow_is_asked_again_once_it_goes_on() {
    let site = Site::new();
    let store = site.open(1 << 30);
    drop(hang(&store).await);
    // This time does not pass while a thread still waits for the disk.
    tokio::time::sleep(limits::TICK).await;
    assert_eq!(store.ask(|_| 1).await, Some(1));
}

#[test]
fn what_was_just_read_is_at_hand_until_it_changes() {
    let site = Site::new();
    let store = site.open(1 << 30);
    let shape = Shape {
        length: 3 * 65_536,
        ..SHAPE
    };
    store.put(&segment(1), &shape, 0, &block(1)).unwrap();
    store.put(&segment(1), &shape, 2, &block(2)).unwrap();
    assert_eq!(store.get_at_hand(&segment(1), 0), None);
    assert_eq!(store.get_with_next(&segment(1), 0), (Some(block(1)), 2));
    // Not every file system reads without waiting.
    let at_hand = || store.get_at_hand(&segment(1), 0);
    assert!(at_hand().is_none_or(|found| found == (block(1), 2)));
    store.put(&segment(1), &shape, 1, &block(3)).unwrap();
    assert_eq!(store.get_with_next(&segment(1), 0), (Some(block(1)), 1));
    assert!(at_hand().is_none_or(|found| found == (block(1), 1)));
    store.forget(&segment(1), 0);
    assert_eq!(at_hand(), None);
    assert_eq!(store.get(&segment(1), 2), Some(block(2)));
    store.remove(&segment(1)).unwrap();
    assert_eq!(store.get_at_hand(&segment(1), 2), None);
    assert_eq!(store.get(&segment(1), 2), None);
}

#[test]
fn what_was_found_before_a_change_is_not_kept_after_it() {
    let at_hand = AtHand::default();
    let found = || {
        let file = tempfile::tempfile().unwrap();
        let record = Record::new(&SHAPE, 0, 0);
        Arc::new(Open::new(file, record))
    };
    let before = at_hand.find(&segment(1)).unwrap_err();
    at_hand.changed(&segment(1));
    at_hand.keep(before, segment(1), found());
    let after = at_hand.find(&segment(1)).unwrap_err();
    at_hand.keep(after, segment(1), found());
    assert!(at_hand.find(&segment(1)).is_ok());
}
