//! Addresses under leases, in a network of the test's own.

use std::time::Duration;

use cluster::model::Kind;
use net::{Lease, NetError};
use tokio::time::Instant;

use crate::testing::{World, orders, own_network, place, run};
use crate::{Orders, Trouble};

fn address(text: &str) -> Orders {
    orders(
        "address",
        Kind::Address {
            address: text.parse().unwrap(),
            prefix: 24,
        },
    )
}

fn lease(seconds: u64) -> Lease {
    Lease {
        life: Duration::from_secs(seconds),
        by: Instant::now() + Duration::from_secs(60),
    }
}

fn there() -> String {
    run("ip -4 -o address show dev eth0")
}

#[tokio::test]
async fn an_address_lives_as_long_as_it_may() {
    if !own_network() {
        return;
    }
    let mut world = World::new();
    assert!(world.host.renew(lease(60), |_| true).await.is_empty());
    world.host.start(address("10.9.0.99")).await.unwrap();
    world.again();
    assert!(world.host.renew(lease(60), |_| true).await.is_empty());
    assert!(there().contains("10.9.0.99/24"), "{}", there());
    world.host.look(&place("address"), true).await.unwrap();
    // It ended while nobody renewed it.
    run("ip address delete 10.9.0.99/24 dev eth0");
    let told = world.host.renew(lease(60), |_| true).await;
    assert!(
        matches!(&told[..], [(ended, Trouble::Net(NetError::NotHeld(_)))] if *ended == place("address")),
        "{told:?}"
    );
    assert!(!there().contains("10.9.0.99"));
    assert!(world.host.look(&place("address"), false).await.is_err());
    world.host.start(address("10.9.0.99")).await.unwrap();
    world.host.stop(&place("address")).await.unwrap();
    assert!(!there().contains("10.9.0.99"));
    assert!(world.host.renew(lease(60), |_| true).await.is_empty());
}

#[tokio::test]
async fn an_address_of_the_host_is_not_taken() {
    if !own_network() {
        return;
    }
    let world = World::new();
    world.host.renew(lease(60), |_| true).await;
    let refused = world.host.start(address("10.9.0.1")).await.unwrap_err();
    assert!(
        matches!(refused, Trouble::Net(NetError::Foreign { .. })),
        "{refused}"
    );
    assert!(refused.lasting());
    world.host.kill(&place("address")).await.unwrap();
    assert!(there().contains("10.9.0.1/24"));
}
