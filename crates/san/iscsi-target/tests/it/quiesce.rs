//! A quiesce drains, holds and releases the I/O of iSCSI sessions.

use std::sync::Arc;
use std::time::Duration;

use iscsi_target::ServiceError;
use lun::{Encryption, QuiesceError};

use crate::support::{HANG, World, block, cdb, read10, wait_for, write10};

#[test]
fn commands_wait_during_a_quiesce_and_then_use_the_new_layer() {
    let world = World::start(HANG);
    let (mut a, mut b) = (world.initiator("a"), world.initiator("b"));
    let running = world.stalled_write(&mut a);
    let key = disk::Key::generate().unwrap();
    let quiesce = world.service.quiesce(&["ram"], HANG, |units| {
        assert_eq!(a.end_of(running).0.status, 0, "the running write has ended");
        let held = b.submit(write10(8, 1), Some(block(7)), 0);
        wait_for("the held write", || units[0].unit().gate.waiting() == 1);
        // A command without disk I/O is answered; the older write is not.
        assert_eq!(b.run(cdb(&[0]), None, 0).status, 0);
        assert!(!b.has_answer(held));
        units[0].set_layer(Arc::new(Encryption(key)));
        held
    });
    let release = async { world.fault.release() };
    let (held, ()) = world
        .runtime
        .block_on(async { tokio::join!(biased; quiesce, release) });
    assert_eq!(b.end_of(held.unwrap()).0.status, 0);
    let mut read = |lba| {
        let read = b.submit(read10(lba, 1), None, 512);
        b.end_of(read).1
    };
    assert_eq!(read(8), block(7), "the held write went through the layer");
    let drained = read(0);
    assert!(
        drained != block(0xaa) && drained != block(0),
        "the drained write did not"
    );
}

#[test]
fn a_quiesce_gives_up_on_a_stalled_write_and_io_continues() {
    let world = World::start(HANG);
    let (mut a, mut b) = (world.initiator("a"), world.initiator("b"));
    let stalled = world.stalled_write(&mut a);
    let quiesce = world
        .service
        .quiesce(&["ram"], Duration::from_millis(50), |_| ());
    let error = world.runtime.block_on(quiesce).unwrap_err();
    assert!(
        matches!(error, ServiceError::Quiesce(QuiesceError::Timeout(_))),
        "{error}"
    );
    assert_eq!(b.run(write10(8, 1), Some(block(7)), 0).status, 0);
    world.fault.release();
    assert_eq!(a.end_of(stalled).0.status, 0);
}
