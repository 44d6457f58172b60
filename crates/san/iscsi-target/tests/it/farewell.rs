//! Initiators that are sent elsewhere, asked to log out, dropped.

use std::net::SocketAddr;

use iscsi::initiator::Message;
use iscsi_target::config::{Config, Drain, Portal, Redirect};
use iscsi_target::{Secrets, ServiceError};

use crate::support::{HANG, Initiator, World, free_port, read10, wait_for};

pub(crate) fn drained(seconds: u16) -> Option<Drain> {
    Some(Drain { to: None, seconds })
}

pub(crate) fn change(world: &World, change: impl FnOnce(&mut Config)) -> Result<(), ServiceError> {
    let mut config = Config::clone(&world.service.config());
    change(&mut config);
    let applied = world.service.apply(config, Secrets::new());
    world.runtime.block_on(applied)
}

fn refusal(address: SocketAddr, name: &str) -> String {
    Initiator::connect(address, name, 1).err().unwrap()
}

fn asked(initiator: &Initiator) -> bool {
    matches!(initiator.messages[..], [Message::LogoutRequest { .. }])
}

#[test]
fn a_drained_portal_empties_in_peace() {
    let world = World::start(HANG);
    let mut a = world.initiator("a");
    a.leaves = false;
    change(&world, |it| it.portals[0].drain = drained(20)).unwrap();
    a.wait_until(asked);
    assert_eq!(a.messages, [Message::LogoutRequest { seconds: 20 }]);
    // Nothing is cut off, and it is asked once.
    assert_eq!(a.run(read10(0, 1), None, 512).status, 0);
    change(&world, |it| it.targets[0].alias = Some("x".to_owned())).unwrap();
    assert_eq!(a.run(read10(0, 1), None, 512).status, 0);
    assert!(asked(&a));
    assert!(refusal(world.address, "b").contains("0x0301"));
    // With more time it is asked anew.
    change(&world, |it| it.portals[0].drain = drained(30)).unwrap();
    a.wait_until(|a| a.messages.len() == 2);
    assert_eq!(a.messages[1], Message::LogoutRequest { seconds: 30 });
    let elsewhere = "192.0.2.9:3260".parse().unwrap();
    change(&world, |it| {
        it.portals[0].drain = Some(Drain {
            to: Some(elsewhere),
            seconds: 20,
        });
    })
    .unwrap();
    let sent = refusal(world.address, "b");
    assert!(sent.contains("0x0101 192.0.2.9:3260"), "{sent}");
    change(&world, |it| it.portals[0].drain = None).unwrap();
    world.initiator("b");
}

#[test]
fn who_does_not_log_out_in_time_is_told_and_dropped() {
    let world = World::start(HANG);
    let mut a = world.initiator("a");
    a.leaves = false;
    change(&world, |it| it.portals[0].drain = drained(1)).unwrap();
    a.wait_until_closed();
    let drop = Message::ConnectionDrop {
        cid: 0,
        time2wait: 2,
        time2retain: 0,
    };
    assert_eq!(a.messages, [Message::LogoutRequest { seconds: 1 }, drop]);
    assert!(world.service.sessions().is_empty());
}

#[test]
fn a_portal_that_takes_sessions_again_keeps_those_that_it_has() {
    let world = World::start(HANG);
    let mut a = world.initiator("a");
    a.leaves = false;
    for times in 1..=2 {
        change(&world, |it| it.portals[0].drain = drained(20)).unwrap();
        // It would not be asked anew if it were still to go.
        a.wait_until(|a| a.messages.len() == times);
        change(&world, |it| it.portals[0].drain = None).unwrap();
    }
    assert_eq!(a.run(read10(0, 1), None, 512).status, 0);
}

#[test]
fn a_target_sends_its_initiators_to_another_portal_of_this_host() {
    let world = World::start(HANG);
    let mut a = world.initiator("a");
    let second: SocketAddr = ([127, 0, 0, 1], free_port()).into();
    change(&world, |it| {
        it.portals.push(Portal::new("second", second));
        it.targets[0].redirects.push(Redirect {
            portal: None,
            to: second,
            permanent: true,
        });
    })
    .unwrap();
    // It logs out when it is asked to.
    a.wait_until_closed();
    let sent = refusal(world.address, "a");
    assert!(sent.contains(&format!("0x0102 {second}")), "{sent}");
    Initiator::connect(second, "a", 1).unwrap();
    let circle = change(&world, |it| {
        it.targets[0].redirects[0].portal = Some("lo".to_owned());
        it.targets[0].redirects.push(Redirect {
            portal: Some("second".to_owned()),
            to: world.address,
            permanent: false,
        });
    });
    let error = circle.unwrap_err().to_string();
    assert!(error.contains("in a loop"), "{error}");
}

#[test]
fn a_stop_tells_initiators_and_takes_no_new_ones() {
    let world = World::start(HANG);
    let mut polite = world.initiator("polite");
    let mut deaf = world.initiator("deaf");
    deaf.leaves = false;
    let service = world.service.clone();
    let stopped = world.runtime.spawn(async move { service.shutdown().await });
    polite.wait_until_closed();
    assert!(std::net::TcpStream::connect(world.address).is_err());
    deaf.wait_until_closed();
    let last = deaf.messages.last();
    assert!(
        matches!(last, Some(Message::SessionDrop { .. })),
        "{last:?}"
    );
    wait_for("the end of the service", || stopped.is_finished());
    world.runtime.block_on(stopped).unwrap().unwrap();
}
