//! A LUN of a failover cluster: who may write it, as the cluster says, whatever runs on the disk.

use std::num::NonZeroU16;
use std::time::Duration;

use iscsi_target::info::ClusterInfo;
use iscsi_target::{Advance, Enrolment, Refusal, Secrets, ServiceError, Signed};
use scsi::epoch::Hex;
use trust::Keyring;

use crate::config::image;
use crate::doubt::let_go;
use crate::support::{
    HANG, Initiator, TARGET, World, block, cdb, read10, reserve_out, sense, write10,
};

/// RESERVATION CONFLICT
const CONFLICT: u8 = 0x18;

/// A cluster, as far as its SAN knows it.
struct Cluster {
    keyring: Keyring,
}

impl Cluster {
    fn new() -> Self {
        let keyring = Keyring::create("c1").unwrap();
        Self { keyring }
    }

    fn enrolment(&self) -> Enrolment {
        Enrolment {
            cluster: Hex([7; 16]),
            tag: NonZeroU16::new(0xc1a5).unwrap(),
            key: Hex(self.keyring.signer_public()),
        }
    }

    fn call(&self, lun: &str, epoch: u32, owners: &[&str]) -> Signed {
        let names = owners.iter().map(|name| format!("iqn.2026-11.test:{name}"));
        let call = Advance {
            lun: lun.to_owned(),
            epoch,
            writers: names.collect::<Vec<_>>().try_into().unwrap(),
            after: None,
            machine: None,
        };
        let signature = Hex(self.keyring.sign(call.to_be_signed().as_bytes()));
        Signed { call, signature }
    }
}

fn lun_of(world: &World) -> String {
    format!("naa.{}", world.service.devices()[0].naa)
}

/// A cluster that has the LUN, and the LUN's name.
fn enrolled(world: &World) -> (Cluster, String) {
    let (cluster, lun) = (Cluster::new(), lun_of(world));
    let enrolment = cluster.enrolment();
    let enrolled = world.service.enrol(&lun, &enrolment);
    world.runtime.block_on(enrolled).unwrap();
    (cluster, lun)
}

fn advance(world: &World, signed: &Signed) -> Result<(), ServiceError> {
    world.runtime.block_on(world.service.advance(signed))
}

fn write(initiator: &mut Initiator) -> u8 {
    initiator.run(write10(0, 1), Some(block(0xbb)), 0).status
}

#[test]
fn a_call_is_answered_when_no_old_write_can_land() {
    let world = World::start(HANG);
    let (cluster, lun) = enrolled(&world);
    let (mut a, mut b) = (world.initiator("a"), world.initiator("b"));
    assert_eq!((write(&mut a), write(&mut b)), (CONFLICT, CONFLICT));
    advance(&world, &cluster.call(&lun, 5, &["a"])).unwrap();
    let old = world.stalled_write(&mut a);
    let next = cluster.call(&lun, 6, &["b"]);
    let calls = [(); 2].map(|()| {
        let (service, next) = (world.service.clone(), next.clone());
        let call = world
            .runtime
            .spawn(async move { service.advance(&next).await });
        // Others go by the new gate already; the second call finds nothing new, and waits all the same.
        world.wait_for("the new gate", || {
            world.service.gate(&lun).unwrap().epoch == 6
        });
        call
    });
    assert_eq!(b.run(read10(8, 1), None, 512).status, 0);
    assert!(calls.iter().all(|call| !call.is_finished()));
    world.fault.release();
    for call in calls {
        world.runtime.block_on(call).unwrap().unwrap();
    }
    assert_eq!(a.end_of(old).0.status, 0, "it was there before");
    assert_eq!(write(&mut b), 0);
    let told = a.run(write10(0, 1), Some(block(1)), 0);
    assert_eq!(sense(&told), (6, 0x2a03), "RESERVATIONS PREEMPTED");
    assert_eq!(write(&mut a), CONFLICT);
    let read = a.submit(read10(0, 1), None, 512);
    assert_eq!(a.end_of(read).1, block(0xbb));
}

#[test]
fn a_call_that_waits_in_vain_fails_and_can_be_repeated() {
    let world = World::start(Duration::from_millis(500));
    let (cluster, lun) = enrolled(&world);
    let (mut a, mut b) = (world.initiator("a"), world.initiator("b"));
    advance(&world, &cluster.call(&lun, 5, &["a"])).unwrap();
    world.stalled_write(&mut a);
    let next = cluster.call(&lun, 6, &["b"]);
    let overdue = advance(&world, &next).unwrap_err();
    assert!(matches!(overdue, ServiceError::Stuck { .. }), "{overdue}");
    let again = advance(&world, &next).unwrap_err();
    assert!(matches!(again, ServiceError::NotSwitched { .. }), "{again}");
    world.fault.release();
    world.wait_for("the end of the old write", || {
        advance(&world, &next).is_ok()
    });
    assert_eq!((write(&mut b), write(&mut a)), (0, 2));
    assert_eq!(write(&mut a), CONFLICT);
}

#[test]
fn calls_that_are_not_the_clusters_change_nothing() {
    let world = World::start(HANG);
    let lun = lun_of(&world);
    let stranger = Cluster::new();
    let refusal = |call: &Signed| match advance(&world, call) {
        Err(ServiceError::Gate { refusal, .. }) => refusal,
        other => panic!("{other:?}"),
    };
    let early = stranger.call(&lun, 9, &["b"]);
    assert_eq!(refusal(&early), Refusal::NotEnrolled);
    let (cluster, _) = enrolled(&world);
    assert_eq!(refusal(&early), Refusal::Forged);
    let good = cluster.call(&lun, 5, &["a"]);
    let mut altered = good.clone();
    altered.call.epoch = 6;
    assert_eq!(refusal(&altered), Refusal::Forged);
    altered = good.clone();
    altered.call.writers = stranger.call(&lun, 5, &["b"]).call.writers;
    assert_eq!(refusal(&altered), Refusal::Forged);
    // A signature for another LUN is none for this one.
    altered = cluster.call("naa.60253410000000000000000000000000", 5, &["a"]);
    let unknown = advance(&world, &altered).unwrap_err();
    assert!(
        matches!(unknown, ServiceError::NotFound { .. }),
        "{unknown}"
    );
    altered.call.lun.clone_from(&lun);
    assert_eq!(refusal(&altered), Refusal::Forged);
    assert_eq!(world.service.gate(&lun).unwrap().epoch, 0);
    advance(&world, &good).unwrap();
    advance(&world, &cluster.call(&lun, 6, &["b"])).unwrap();
    assert_eq!(refusal(&good), Refusal::Late { epoch: 6 }, "a replayed one");
}

#[test]
fn a_gate_goes_with_its_device() {
    let images = tempfile::tempdir().unwrap();
    let with = image(images.path(), disk::CacheMode::None);
    let mut world = World::start_in(tempfile::tempdir().unwrap(), HANG, with.clone());
    let_go(&mut world);
    let apply = |config: &iscsi_target::config::Config| {
        let applied = world.service.apply(config.clone(), Secrets::new());
        world.runtime.block_on(applied).unwrap();
    };
    let (cluster, lun) = enrolled(&world);
    advance(&world, &cluster.call(&lun, 5, &["a"])).unwrap();
    let mut without = with.clone();
    without.devices.clear();
    without.targets[0].luns.clear();
    apply(&without);
    assert!(world.service.gate(&lun).is_none());
    // It comes back under another name and another target, in another service perhaps.
    let mut elsewhere = with;
    elsewhere.devices[0].name = "other".to_owned();
    elsewhere.targets[0].luns[0].device = "other".to_owned();
    elsewhere.targets[0].name = format!("{TARGET}2");
    apply(&elsewhere);
    let shown = world.service.devices()[0].cluster.clone();
    let wanted = ClusterInfo {
        id: "07".repeat(16),
        epoch: 5,
        writers: vec!["iqn.2026-11.test:a".to_owned()],
    };
    assert_eq!(shown, Some(wanted));
    let released = world.service.release(&lun);
    world.runtime.block_on(released).unwrap();
    assert!(world.service.gate(&lun).is_none());
}

#[test]
fn a_lun_that_others_have_reserved_is_not_enrolled() {
    let world = World::start(HANG);
    let mut a = world.initiator("a");
    let (register, list) = reserve_out(6, 0, 0, 1, false);
    assert_eq!(a.run(register, Some(list), 0).status, 0);
    let (cluster, lun) = (Cluster::new(), lun_of(&world));
    let enrolment = cluster.enrolment();
    let enrolled = world
        .runtime
        .block_on(world.service.enrol(&lun, &enrolment));
    let refusal = Refusal::Reserved;
    assert!(
        matches!(enrolled, Err(ServiceError::Gate { refusal: why, .. }) if why == refusal),
        "{enrolled:?}"
    );
    assert_eq!(a.run(cdb(&[0]), None, 0).status, 0);
    assert_eq!(write(&mut a), 0, "nothing has changed");
}
