//! What a handle does on one path.

use export::Volume;
use initiator::{Discovery, Fence, Isid, OpError};
use scsi::reservation::{Key, Type};

use crate::fixture::{BLOCK, BLOCKS, San, TARGET, filled, initiator, until, wish};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_portal_tells_of_its_targets_and_a_target_of_its_luns() {
    let san = San::start().await;
    let service = initiator();
    let wish = wish("a", &[san.address]);
    let what = Discovery {
        portal: san.address,
        initiator_name: wish.login.initiator_name.clone(),
        isid: Isid::from_seed(b"a"),
        chap: None,
    };
    let found = service.discover(&what).await.unwrap();
    assert_eq!(found.len(), 1);
    assert_eq!(found[0].target_name, TARGET);
    assert_eq!(found[0].portals[0].address, san.address);
    assert_eq!(found[0].portals[0].group, Some(1));
    let luns = service.report_luns(&wish.login).await.unwrap();
    assert_eq!(luns.len(), 1);
    assert_eq!(luns[0].number, Some(0));
    assert_eq!(luns[0].size, Some((BLOCKS * BLOCK as u64, 512)));
    let lun = service.attach(wish).await.unwrap();
    assert_eq!(lun.facts().identity, luns[0].identity);
    assert!(luns[0].identity.starts_with("naa."));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_written_is_read() {
    let san = San::start().await;
    let service = initiator();
    let lun = service.attach(wish("a", &[san.address])).await.unwrap();
    let facts = lun.facts();
    assert_eq!((facts.blocks, facts.block), (BLOCKS, 512));
    assert!(facts.thin && facts.unmap.is_some() && facts.unmapped_is_zero);
    lun.write(8, filled(7, 2048), 0..2048 * BLOCK, false)
        .await
        .unwrap();
    lun.flush().await.unwrap();
    assert!(
        lun.read(8, 2048)
            .await
            .unwrap()
            .iter()
            .all(|byte| *byte == 7)
    );
    assert!(lun.read(0, 8).await.unwrap().iter().all(|byte| *byte == 0));
    lun.unmap(&[(8, 1024)]).await.unwrap();
    assert!(lun.read(8, 8).await.unwrap().iter().all(|byte| *byte == 0));
    Volume::write_zeroes(&lun, 1024 * 512, 512 * 1024, true, true)
        .await
        .unwrap();
    assert!(
        lun.read(1024, 1024)
            .await
            .unwrap()
            .iter()
            .all(|byte| *byte == 0)
    );
    let range = Err(OpError::Range);
    assert_eq!(lun.read(BLOCKS - 1, 2).await.map(drop), range);
    assert_eq!(
        lun.write(BLOCKS, filled(1, 1), 0..BLOCK, false).await,
        range
    );
    assert_eq!(lun.read(0, 0).await.map(drop), range);
    lun.detach().await;
    assert!(san.service.sessions().is_empty(), "logged out");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compare_and_write_tells_a_difference() {
    let san = San::start().await;
    let service = initiator();
    let lun = service.attach(wish("a", &[san.address])).await.unwrap();
    let pair = |compare: u8, write: u8| {
        let mut data = ring::Buffer::zeroed(2 * BLOCK);
        data[..BLOCK].fill(compare);
        data[BLOCK..].fill(write);
        data.share()
    };
    lun.compare_and_write(5, pair(0, 1)).await.unwrap();
    let differs = lun.compare_and_write(5, pair(0, 2)).await;
    assert_eq!(differs, Err(OpError::Miscompare));
    assert_eq!(lun.read(5, 1).await.unwrap()[0], 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_preempted_handle_is_dead() {
    let san = San::start().await;
    let service = initiator();
    let kind = Type::WriteExclusiveRegistrantsOnly;
    let (key_a, key_b) = (Key(0xa), Key(0xb));
    let a = service.attach(wish("a", &[san.address])).await.unwrap();
    let b = service.attach(wish("b", &[san.address])).await.unwrap();
    a.reservations()
        .register(Key::ZERO, key_a, false)
        .await
        .unwrap();
    a.reservations().reserve(key_a, kind).await.unwrap();
    a.write(0, filled(1, 1), 0..BLOCK, false).await.unwrap();
    let conflict = Err(OpError::Conflict);
    assert_eq!(b.reservations().reserve(key_b, kind).await, conflict);
    assert_eq!(b.fenced(), None, "a refused reservation is an answer");
    b.reservations()
        .register(Key::ZERO, key_b, false)
        .await
        .unwrap();
    b.reservations()
        .preempt_and_abort(key_b, key_a, kind)
        .await
        .unwrap();
    let status = b.reservations().read_full_status().await.unwrap();
    assert_eq!(status.registrants.len(), 1);
    assert_eq!(status.registrants[0].key, key_b);
    assert_eq!(status.registrants[0].holds, Some(kind));
    b.write(0, filled(2, 1), 0..BLOCK, false).await.unwrap();
    let fenced = a.write(0, filled(3, 1), 0..BLOCK, false).await;
    assert!(matches!(fenced, Err(OpError::Fenced(_))), "{fenced:?}");
    let dead = a.read(0, 1).await.map(drop);
    assert!(matches!(dead, Err(OpError::Fenced(_))), "{dead:?}");
    assert_eq!(b.read(0, 1).await.unwrap()[0], 2);
    // Acquired anew, it lives.
    drop(a);
    let a = service.attach(wish("a", &[san.address])).await.unwrap();
    assert_eq!(a.read(0, 1).await.unwrap()[0], 2);
    let conflict = a.write(0, filled(4, 1), 0..BLOCK, false).await;
    assert_eq!(conflict, Err(OpError::Fenced(Fence::Conflict)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_registrant_holds_and_nobody_else() {
    let san = San::start().await;
    let service = initiator();
    let kind = Type::WriteExclusiveAllRegistrants;
    let (key_a, key_b) = (Key(0xa), Key(0xb));
    let a = service.attach(wish("a", &[san.address])).await.unwrap();
    let b = service.attach(wish("b", &[san.address])).await.unwrap();
    a.reservations()
        .register(Key::ZERO, key_a, false)
        .await
        .unwrap();
    a.reservations().reserve(key_a, kind).await.unwrap();
    a.reservations().reserve(key_a, kind).await.unwrap();
    let unregistered = b.reservations().reserve(key_b, kind).await;
    assert_eq!(unregistered, Err(OpError::Conflict));
    b.reservations()
        .register(Key::ZERO, key_b, false)
        .await
        .unwrap();
    b.reservations().reserve(key_b, kind).await.unwrap();
    let wrong = b.reservations().register(key_a, Key::ZERO, false).await;
    assert_eq!(wrong, Err(OpError::Conflict), "not its key");
    b.reservations()
        .register(key_b, Key::ZERO, false)
        .await
        .unwrap();
    assert_eq!(b.fenced(), None, "what was given back is not missed");
    a.write(0, filled(1, 1), 0..BLOCK, false).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn operations_end_when_the_service_does() {
    let san = San::start().await;
    let service = initiator();
    let lun = service.attach(wish("a", &[san.address])).await.unwrap();
    drop(service);
    until(&lun, |_| true).await;
    assert_eq!(lun.flush().await, Err(OpError::Detached));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reservations_are_given_back() {
    let san = San::start().await;
    let service = initiator();
    let kind = Type::WriteExclusive;
    let (key_a, key_b) = (Key(0xa), Key(0xb));
    let a = service.attach(wish("a", &[san.address])).await.unwrap();
    let b = service.attach(wish("b", &[san.address])).await.unwrap();
    let (of_a, of_b) = (a.reservations(), b.reservations());
    let able = of_a.capabilities().await.unwrap();
    assert!(able.persist && able.types != 0, "{able:?}");
    of_a.register(Key::ZERO, Key(1), false).await.unwrap();
    of_a.register_and_ignore(key_a, false).await.unwrap();
    of_b.register_and_ignore(key_b, false).await.unwrap();
    let keys = |registrants: Vec<scsi::client::Registrant>| {
        let mut keys: Vec<u64> = registrants.iter().map(|entry| entry.key.0).collect();
        keys.sort_unstable();
        keys
    };
    assert_eq!(keys(of_b.registrants().await.unwrap()), [0xa, 0xb]);
    let login = wish("c", &[san.address]).login;
    let told = initiator::registrants(&login, 0).await.unwrap();
    assert_eq!(
        keys(told),
        [0xa, 0xb],
        "asked by a host that attaches nothing"
    );
    of_a.reserve(key_a, kind).await.unwrap();
    assert_eq!(of_b.reserve(key_b, kind).await, Err(OpError::Conflict));
    of_a.release(key_a, kind).await.unwrap();
    of_b.reserve(key_b, kind).await.unwrap();
    b.write(0, filled(1, 1), 0..BLOCK, false).await.unwrap();
    of_b.clear(key_b).await.unwrap();
    let status = of_b.read_full_status().await.unwrap();
    assert_eq!(status.registrants, []);
    assert_eq!(of_b.read_reservation().await.unwrap().reservation, None);
}
