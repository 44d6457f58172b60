//! Lost sessions and paths, under load.

use std::time::{Duration, Instant};

use initiator::{Lun, PathState, PathStatus};
use scsi::reservation::{Key, Type};

use crate::fixture::{BLOCK, HANG, Mode, Relay, San, filled, initiator, until, wish};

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
