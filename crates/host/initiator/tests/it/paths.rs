//! Lost sessions and paths, under load.

use std::time::{Duration, Instant};

use initiator::{Lun, PathState, PathStatus};
use iscsi_target::Secrets;
use iscsi_target::config::{Config, Portal};
use scsi::reservation::{Key, Type};

use crate::fixture::{BLOCK, HANG, Mode, Relay, San, filled, free_address, initiator, until, wish};

/// Rounds that a load makes at least.
const ROUNDS: u64 = 7;

/// Writes and reads back numbered blocks until told to stop; the longest that one round took.
fn load(
    lun: Lun,
    place: u64,
    rounds: tokio::sync::watch::Receiver<bool>,
) -> tokio::task::JoinHandle<(u64, Duration)> {
    tokio::spawn(async move {
        let (mut count, mut longest) = (0_u64, Duration::ZERO);
        while !*rounds.borrow() || count < ROUNDS {
            let began = now();
            let byte = u8::try_from(count % 251).unwrap();
            lun.write(place, filled(byte, 8), 0..8 * BLOCK, false)
                .await
                .unwrap();
            let read = lun.read(place, 8).await.unwrap();
            assert!(read.iter().all(|found| *found == byte), "round {count}");
            longest = longest.max(began.elapsed());
            count += 1;
        }
        lun.flush().await.unwrap();
        (count, longest)
    })
}

fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

fn all_ready(lun: &Lun) -> bool {
    let paths = lun.paths();
    !paths.is_empty() && paths.iter().all(|path| path.state == PathState::Ready)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sessions_that_are_dropped_are_a_pause() {
    let san = San::start().await;
    let service = initiator();
    let lun = service.attach(wish("a", &[san.address])).await.unwrap();
    let stop = tokio::sync::watch::Sender::new(false);
    let loads: Vec<_> = (0..8)
        .map(|n| load(lun.clone(), n * 64, stop.subscribe()))
        .collect();
    for _ in 0..6 {
        let losses = lun.paths()[0].losses;
        for session in san.service.sessions() {
            let _ = san.service.drop_session(session.tsih).await;
        }
        until(&lun, |lun| lun.paths()[0].losses > losses && all_ready(lun)).await;
    }
    stop.send_replace(true);
    for load in loads {
        let (_, longest) = load.await.unwrap();
        assert!(longest < HANG, "{longest:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_target_that_restarts_is_a_pause() {
    let san = San::start().await;
    let service = initiator();
    let lun = service.attach(wish("a", &[san.address])).await.unwrap();
    let stop = tokio::sync::watch::Sender::new(false);
    let loads: Vec<_> = (0..4)
        .map(|n| load(lun.clone(), n * 64, stop.subscribe()))
        .collect();
    let san = san.restart(Duration::from_secs(1)).await;
    until(&lun, all_ready).await;
    stop.send_replace(true);
    for load in loads {
        let (_, longest) = load.await.unwrap();
        assert!(
            longest > Duration::from_millis(500) && longest < HANG,
            "{longest:?}"
        );
    }
    drop(san);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_two_portals_a_silent_one_is_a_short_pause() {
    let san = San::start().await;
    let (one, two) = (
        Relay::before(san.address).await,
        Relay::before(san.address).await,
    );
    let service = initiator();
    let lun = service
        .attach(wish("a", &[one.address, two.address]))
        .await
        .unwrap();
    until(&lun, all_ready).await;
    let (key, kind) = (Key(0xa), Type::WriteExclusiveRegistrantsOnly);
    lun.reservations()
        .register(Key::ZERO, key, false)
        .await
        .unwrap();
    lun.reservations().reserve(key, kind).await.unwrap();
    let stop = tokio::sync::watch::Sender::new(false);
    let loads: Vec<_> = (0..8)
        .map(|n| load(lun.clone(), n * 64, stop.subscribe()))
        .collect();
    for (relay, goes_home) in [(&one, false), (&two, true)] {
        relay.mode.send_replace(Mode::Silent);
        // The path of the silent portal comes back over the other one.
        until(&lun, |lun| {
            let paths = lun.paths();
            paths
                .iter()
                .all(|path| path.state == PathState::Ready && path.portal != relay.address)
        })
        .await;
        assert_eq!(lun.fenced(), None, "the registration moved with its ISID");
        relay.mode.send_replace(Mode::Pass);
        until(&lun, |lun| {
            let at_home = |path: &PathStatus| path.portal == path.home;
            all_ready(lun) && (!goes_home || lun.paths().iter().all(at_home))
        })
        .await;
    }
    stop.send_replace(true);
    for load in loads {
        let (count, longest) = load.await.unwrap();
        eprintln!("{count} rounds, the longest {longest:?}");
        assert!(longest < Duration::from_secs(10), "{longest:?}");
    }
    let status = lun.reservations().read_full_status().await.unwrap();
    assert_eq!(status.registrants.len(), 2, "both nexuses");
}

/// Deletes a portal and creates it again in portal group 9.
async fn regroup(san: &San, index: usize) {
    let mut config = Config::clone(&san.service.config());
    let portal = config.portals.remove(index);
    san.service
        .apply(config.clone(), Secrets::new())
        .await
        .unwrap();
    config.portals.insert(index, Portal { group: 9, ..portal });
    san.service.apply(config, Secrets::new()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_portal_that_returns_in_another_group_is_named_and_spares_other_paths() {
    let (san, second) = (San::start().await, free_address().await);
    let mut config = Config::clone(&san.service.config());
    config.portals.push(Portal {
        group: 2,
        ..Portal::new("second", second)
    });
    san.service.apply(config, Secrets::new()).await.unwrap();
    let service = initiator();
    let both = service
        .attach(wish("a", &[san.address, second]))
        .await
        .unwrap();
    let single = service.attach(wish("b", &[second])).await.unwrap();
    for (lun, key) in [(&both, Key(0xa)), (&single, Key(0xb))] {
        until(lun, all_ready).await;
        lun.reservations()
            .register(Key::ZERO, key, false)
            .await
            .unwrap();
    }
    both.reservations()
        .reserve(Key(0xa), Type::WriteExclusiveRegistrantsOnly)
        .await
        .unwrap();
    regroup(&san, 1).await;

    until(&single, |lun| lun.paths()[0].group == Some(9)).await;
    let error = single
        .write(0, filled(1, 1), 0..BLOCK, false)
        .await
        .unwrap_err();
    assert!(
        error.to_string().contains("from portal group 2 to group 9"),
        "{error}"
    );
    until(&both, |lun| {
        lun.paths()[1]
            .trouble
            .as_ref()
            .is_some_and(|why| why.contains("portal group 9"))
    })
    .await;
    both.write(0, filled(1, 1), 0..BLOCK, false).await.unwrap();
}
