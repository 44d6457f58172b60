//! Whole media erased by SANITIZE and FORMAT UNIT, and devices with a key.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use disk::fault::{Action, Rule};
use disk::{BesideStore, CacheMode, DiskError, Fault, OpKind, RamDisk};
use iscsi::target::TaskAttribute;
use iscsi_target::config::{Backing, Config};
use iscsi_target::info::{DeviceInfo, DeviceState};
use iscsi_target::{NotRenewed, Options, Renewal, Secrets, Service, ServiceError, provision};
use parking_lot::Mutex;

use crate::config::image;
use crate::support::{
    HANG, Initiator, World, block, cdb, free_port, read10, reserve_out, sense, write10,
};

const OVERWRITE: u8 = 1;
const BLOCK_ERASE: u8 = 2;
const CRYPTOGRAPHIC: u8 = 3;
const IMMEDIATE: u8 = 0x80;

fn sanitize(how: u8, list: u8) -> iscsi::initiator::Cdb {
    cdb(&[0x48, how, 0, 0, 0, 0, 0, 0, list, 0])
}

fn device(world: &World) -> DeviceInfo {
    world.service.devices().remove(0)
}

fn read(initiator: &mut Initiator, lba: u32) -> Vec<u8> {
    let task = initiator.submit(read10(lba, 1), None, 512);
    let (end, data) = initiator.end_of(task);
    assert_eq!(end.status, 0, "{end:?}");
    data
}

fn wait_until_ready(world: &World) {
    world.wait_for("the end of the erasing", || {
        device(world).state == DeviceState::Ready
    });
}

#[test]
fn blocks_are_written_over_while_nobody_gets_at_them() {
    let world = World::start(HANG);
    let (mut a, mut b) = (world.initiator("a"), world.initiator("b"));
    assert_eq!(a.run(write10(8, 1), Some(block(7)), 0).status, 0);
    let stall = Rule::next(OpKind::Write, Action::Stall);
    world.fault.add(stall).unwrap();
    // Two passes of a pattern, inverted in between, and read back.
    let list = vec![0xa2, 0, 0, 1, 0x5a];
    let begun = a.run(sanitize(OVERWRITE | IMMEDIATE, 5), Some(list), 0);
    assert_eq!(begun.status, 0);
    world.wait_for("the first write", || world.fault.stalled() == 1);
    assert_eq!(sense(&a.run(cdb(&[0]), None, 0)), (2, 0x041b));
    assert_eq!(sense(&b.run(read10(8, 1), None, 512)), (2, 0x041b));
    let erasing = device(&world).erasing.unwrap();
    assert!(!erasing.failed && erasing.percent < 100, "{erasing:?}");
    world.fault.release();
    wait_until_ready(&world);
    assert_eq!(read(&mut a, 8), block(0x5a));
    // What never had space has none now.
    assert_eq!(read(&mut a, 32767), block(0));
    // The barrier that brings it may not have passed its shard yet.
    let mut told = None;
    world.wait_for("the attention", || {
        told = Some(b.run(cdb(&[0]), None, 0)).filter(|end| end.status != 0);
        told.is_some()
    });
    assert_eq!(sense(&told.unwrap()), (6, 0x2800));
}

#[test]
fn nobody_is_told_of_a_failure_where_a_stuck_disk_is_erased_later() {
    let world = World::start(Duration::from_millis(300));
    let (mut a, mut b) = (world.initiator("a"), world.initiator("b"));
    assert_eq!(a.run(write10(8, 1), Some(block(7)), 0).status, 0);
    world.stalled_write(&mut b);
    let begun = a.run(sanitize(BLOCK_ERASE | IMMEDIATE, 0), None, 0);
    assert_eq!(begun.status, 0, "{begun:?}");
    assert_eq!(sense(&a.run(cdb(&[0]), None, 0)), (2, 0x041b));
    world.fault.release();
    wait_until_ready(&world);
    // Nor does the write come after it.
    assert_eq!((read(&mut a, 0), read(&mut a, 8)), (block(0), block(0)));
}

#[test]
fn what_fails_keeps_everybody_out_until_it_is_done_again() {
    let world = World::start(HANG);
    let mut a = world.initiator("a");
    assert_eq!(a.run(write10(8, 1), Some(block(7)), 0).status, 0);
    let fail = Rule::next(OpKind::Write, Action::Fail(DiskError::Io { errno: 5 }));
    world.fault.add(fail).unwrap();
    let list = || Some(vec![1, 0, 0, 1, 0]);
    assert_eq!(
        sense(&a.run(sanitize(OVERWRITE, 5), list(), 0)),
        (3, 0x3103)
    );
    assert!(device(&world).erasing.unwrap().failed);
    assert_eq!(sense(&a.run(read10(8, 1), None, 512)), (3, 0x3103));
    assert_eq!(a.run(sanitize(OVERWRITE, 5), list(), 0).status, 0);
    assert_eq!(read(&mut a, 8), block(0));
}

/// As after a power cut: nothing but what lies beside the device is left. It may have been added anew since, with other blocks.
#[test]
fn a_start_goes_on_from_what_was_noted() {
    for length in [512, 4096] {
        let directory = tempfile::tempdir().unwrap();
        let mut config = image(directory.path(), CacheMode::None);
        if let Backing::Image { block_size, .. } = &mut config.devices[0].backing {
            *block_size = length;
        }
        let path = config.devices[0].backing.path().unwrap();
        std::fs::write(path, vec![7; 16 << 20]).unwrap();
        let store = BesideStore::for_device(&config.devices[0].backing, "ram", directory.path());
        let store = store.unwrap();
        let mut beside = store.load_or_create().unwrap();
        beside.erasing = serde_json::from_str(r#"{"method":"block","bytes":4096}"#).unwrap();
        store.save(&beside).unwrap();
        let world = World::start_in(tempfile::tempdir().unwrap(), HANG, config);
        wait_until_ready(&world);
        let mut a = world.initiator("a");
        let mut byte_at = |offset: u32| {
            let task = a.submit(read10(offset / length, 1), None, length);
            let (end, data) = a.end_of(task);
            assert_eq!((end.status, data.len()), (0, length as usize));
            data[0]
        };
        assert_eq!((byte_at(4096), byte_at((16 << 20) - length)), (0, 0));
        // That it was already done is believed.
        assert_eq!(byte_at(4096 - length), 7);
        assert_eq!(store.load().unwrap().unwrap().erasing, None);
    }
}

/// Keeps the key of the one device.
#[derive(Default)]
struct Keeper {
    service: Mutex<Option<Service>>,
    key: Mutex<String>,
}

fn with(key: &str) -> Secrets {
    let mut secrets = Secrets::new();
    secrets.insert("k", key.as_bytes().to_vec());
    secrets
}

impl Keeper {
    fn renewal(self: Arc<Self>) -> Renewal {
        Renewal::new(move |name| {
            assert_eq!(name, "k");
            let keeper = Arc::clone(&self);
            Box::pin(async move {
                let service = keeper.service.lock().clone().ok_or(NotRenewed::Later)?;
                let key = provision::new_key().unwrap();
                keeper.key.lock().clone_from(&key);
                let config = Config::clone(&service.config());
                let applied = service.apply(config, with(&key)).await;
                applied.map_err(|error| NotRenewed::Refused(error.to_string()))
            })
        })
    }
}

fn encrypted(directory: &Path) -> Config {
    let mut config = image(directory, CacheMode::None);
    config.devices[0].encryption = Some("k".to_owned());
    config
}

/// Nobody here holds the device any more: it can be opened anew.
fn let_go(mut world: World) -> World {
    let nothing = RamDisk::new(512, 512, CacheMode::None).unwrap();
    world.fault = Arc::new(Fault::new(Arc::new(nothing)));
    world
}

fn start(config: &Config, keeper: &Arc<Keeper>) -> World {
    let directory = tempfile::tempdir().unwrap();
    let options = Options {
        shards: 1,
        renewal: Arc::clone(keeper).renewal(),
        ..Options::new(directory.path())
    };
    let mut config = config.clone();
    config.portals[0].port = free_port();
    let world = let_go(World::start_with(directory, options, config));
    *keeper.service.lock() = Some(world.service.clone());
    world
}

fn give(world: &World, key: &str) {
    let config = Config::clone(&world.service.config());
    let given = world.service.apply(config, with(key));
    world.runtime.block_on(given).unwrap();
}

/// Why the device is not served.
fn refusal(world: &World) -> String {
    match device(world).state {
        DeviceState::NotReady { reason } => reason,
        state => panic!("{state:?}"),
    }
}

#[test]
fn a_device_gives_its_data_to_its_key_alone_and_to_none_after_a_cryptographic_erase() {
    let directory = tempfile::tempdir().unwrap();
    let config = encrypted(directory.path());
    let file = config.devices[0].backing.path().unwrap();
    let holds = |plain: &[u8]| {
        let stored = std::fs::read(file).unwrap();
        stored.chunks(512).any(|block| block == plain)
    };
    let keeper = Arc::<Keeper>::default();
    let world = start(&config, &keeper);
    assert!(refusal(&world).contains("missing from the secrets store"));
    let old = provision::new_key().unwrap();
    give(&world, &old);
    wait_until_ready(&world);
    let mut a = world.initiator("a");
    assert_eq!(a.run(write10(8, 1), Some(block(7)), 0).status, 0);
    assert_eq!(read(&mut a, 8), block(7));
    assert!(!holds(&block(7)));
    assert_eq!(a.run(sanitize(CRYPTOGRAPHIC, 0), None, 0).status, 0);
    assert_eq!(read(&mut a, 8), block(0));
    assert_eq!(a.run(write10(9, 1), Some(block(9)), 0).status, 0);
    let new = keeper.key.lock().clone();
    assert_ne!(new, *old);
    // It holds the device, too.
    *keeper.service.lock() = None;
    drop((a, world));

    let world = start(&config, &keeper);
    give(&world, &old);
    let load = || world.runtime.block_on(world.service.load_device("ram"));
    let refused = load().unwrap_err().to_string();
    assert!(refused.contains("does not match the key"), "{refused}");
    assert!(refusal(&world).contains("does not match the key"));
    give(&world, &new);
    load().unwrap();
    let mut a = world.initiator("a");
    assert_eq!(read(&mut a, 9), block(9));
    // Nobody encrypts what it holds twice, or takes it for plain.
    let mut plain = Config::clone(&world.service.config());
    plain.devices[0].encryption = None;
    let changed = world.service.apply(plain, with(&new));
    let refused = world.runtime.block_on(changed).unwrap_err().to_string();
    assert!(
        refused.contains("encryption cannot be changed"),
        "{refused}"
    );
}

/// An ORDERED command holds the gate until the erase ends, and the key change quiesces the LUN.
#[test]
fn an_ordered_cryptographic_erase_completes() {
    let directory = tempfile::tempdir().unwrap();
    let keeper = Arc::<Keeper>::default();
    let world = start(&encrypted(directory.path()), &keeper);
    give(&world, &provision::new_key().unwrap());
    wait_until_ready(&world);
    let mut a = world.initiator("a");
    assert_eq!(a.run(write10(8, 1), Some(block(7)), 0).status, 0);
    let erase = a.submit_as(TaskAttribute::Ordered, sanitize(CRYPTOGRAPHIC, 0), None, 0);
    assert_eq!(a.end_of(erase).0.status, 0);
    assert_eq!(read(&mut a, 8), block(0));
    *keeper.service.lock() = None;
}

#[test]
fn a_key_that_nobody_renews_stays() {
    let directory = tempfile::tempdir().unwrap();
    let config = encrypted(directory.path());
    let world = let_go(World::start_in(tempfile::tempdir().unwrap(), HANG, config));
    give(&world, &provision::new_key().unwrap());
    wait_until_ready(&world);
    let mut a = world.initiator("a");
    assert_eq!(a.run(write10(8, 1), Some(block(7)), 0).status, 0);
    // AUSE: what is left may be had again.
    let refused = a.run(sanitize(CRYPTOGRAPHIC | 0x20, 0), None, 0);
    assert_eq!(sense(&refused), (3, 0x3103));
    assert_eq!(a.run(sanitize(0x1f, 0), None, 0).status, 0);
    assert_eq!(read(&mut a, 8), block(7));
}

#[test]
fn a_block_erase_gives_the_space_back() {
    use std::os::unix::fs::MetadataExt;
    let directory = tempfile::tempdir().unwrap();
    let config = image(directory.path(), CacheMode::None);
    let path = config.devices[0].backing.path().unwrap().to_owned();
    let world = World::start_in(tempfile::tempdir().unwrap(), HANG, config);
    let mut a = world.initiator("a");
    let written = a.run(write10(0, 128), Some(vec![7; 128 * 512]), 0);
    assert_eq!(written.status, 0);
    assert_eq!(a.run(sanitize(BLOCK_ERASE, 0), None, 0).status, 0);
    assert!(std::fs::read(&path).unwrap().iter().all(|byte| *byte == 0));
    assert!(path.metadata().unwrap().blocks() < 128);
}

#[test]
fn what_atomic_writes_have_replaced_is_erased_with_the_rest() {
    let directory = tempfile::tempdir().unwrap();
    let config = image(directory.path(), CacheMode::None);
    let path = config.devices[0].backing.path().unwrap();
    let journal = path.with_extension("img.sanctum.atomic");
    let has_old = || {
        let stored = std::fs::read(&journal).unwrap();
        stored.chunks(512).any(|sector| sector == block(7))
    };
    let world = World::start_in(tempfile::tempdir().unwrap(), HANG, config);
    let mut a = world.initiator("a");
    let atomic = cdb(&[0x9c, 0, 0, 0, 0, 0, 0, 0, 0, 8, 0, 0, 0, 8, 0, 0]);
    let list = || Some(vec![1, 0, 0, 1, 0]);
    for (erase, list) in [
        (sanitize(OVERWRITE, 5), list()),
        (sanitize(BLOCK_ERASE, 0), None),
        (cdb(&[4]), None),
    ] {
        for byte in [7, 8] {
            let written = a.run(atomic.clone(), Some(vec![byte; 8 * 512]), 0);
            assert_eq!(written.status, 0, "{written:?}");
        }
        assert!(has_old(), "it was never there");
        assert_eq!(a.run(erase, list, 0).status, 0);
        assert!(!has_old(), "it is there still");
    }
}

#[test]
fn a_device_that_is_removed_amid_its_erase_is_let_go_with_the_last_operation() {
    let directory = tempfile::tempdir().unwrap();
    let config = image(directory.path(), CacheMode::None);
    let path = config.devices[0].backing.path().unwrap().to_owned();
    let soon = Duration::from_millis(500);
    let world = World::start_in(tempfile::tempdir().unwrap(), soon, config.clone());
    let mut a = world.initiator("a");
    assert_eq!(a.run(write10(8, 1), Some(block(7)), 0).status, 0);
    let stall = Rule::next(OpKind::Write, Action::Stall);
    world.fault.add(stall).unwrap();
    let list = vec![1, 0, 0, 1, 0x5a];
    let begun = a.run(sanitize(OVERWRITE | IMMEDIATE, 5), Some(list), 0);
    assert_eq!(begun.status, 0);
    world.wait_for("the first write", || world.fault.stalled() == 1);
    let file = world.service.file_of("ram").unwrap();
    let mut without = config;
    without.devices.clear();
    without.targets[0].luns.clear();
    let removed = world.service.apply(without, Secrets::new());
    let removed = world.runtime.block_on(removed);
    assert!(
        matches!(removed, Err(ServiceError::Stuck { .. })),
        "{removed:?}"
    );
    world.fault.release();
    let world = let_go(world);
    world.wait_for("the image to be free", || {
        provision::remove_image(&path, file).is_ok()
    });
}

#[test]
fn a_format_leaves_zeros_and_the_reservations() {
    let world = World::start(HANG);
    let mut a = world.initiator("a");
    let (register, list) = reserve_out(6, 0, 0, 1, false);
    assert_eq!(a.run(register, Some(list), 0).status, 0);
    assert_eq!(a.run(write10(8, 1), Some(block(7)), 0).status, 0);
    assert_eq!(a.run(cdb(&[4]), None, 0).status, 0);
    assert_eq!(read(&mut a, 8), block(0));
    assert_eq!(device(&world).reservations.registrations.len(), 1);
}
