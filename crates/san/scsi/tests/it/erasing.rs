//! SANITIZE and FORMAT UNIT: what is asked for, what a unit says meanwhile, and what a failure leaves.

use scsi::erasing::{
    self, FORMAT_CORRUPTED, FORMAT_FAILED, FORMATTING, Method, Order, SANITIZE_FAILED, SANITIZING,
};
use scsi::sense::{Code, Key};
use scsi::{Attention, Change, Fault, Kind, Status};

use crate::harness::{Host, TEST_UNIT_READY, a, b, block, inquiry, reserve_out, ten};

const IMMEDIATE: u8 = 0x80;
const AUSE: u8 = 0x20;
const OVERWRITE: u8 = 0x01;
const BLOCK_ERASE: u8 = 0x02;
const CRYPTO_ERASE: u8 = 0x03;
const EXIT_FAILURE: u8 = 0x1f;
const REQUEST_SENSE: [u8; 6] = [0x03, 0, 0, 0, 252, 0];
const FORMAT: [u8; 6] = [0x04, 0, 0, 0, 0, 0];

fn sanitize(flags: u8, list: usize) -> [u8; 10] {
    ten(0x48, flags, 0, list as u16)
}

/// The parameter list of an overwrite.
fn pattern(flags: u8, pattern: &[u8]) -> Vec<u8> {
    let len = (pattern.len() as u16).to_be_bytes();
    [&[flags, 0, len[0], len[1]], pattern].concat()
}

/// Data in the first and last blocks, and two nexuses that nothing waits for.
fn written(thin: bool) -> Host {
    let mut host = Host::with(Kind::Disk, 512, 100, thin);
    host.unit.encrypted = true;
    for lba in [0, 99] {
        host.out(&a(), &ten(0x2a, 0, lba, 1), &block(7)).good();
    }
    for who in [a(), b()] {
        host.greet(&who);
    }
    host
}

fn read(host: &mut Host, lba: u32) -> Vec<u8> {
    host.send(&a(), &ten(0x28, 0, lba, 1)).good()
}

#[test]
fn an_overwrite_leaves_its_pattern_where_there_is_space() {
    let mut host = written(true);
    let list = pattern(1, &[1, 2, 3]);
    host.out(&a(), &sanitize(OVERWRITE, list.len()), &list)
        .good();
    let found = read(&mut host, 99);
    assert_eq!(
        (&found[..4], &found[510..]),
        (&[1, 2, 3, 1][..], &[1, 2][..])
    );
    assert_eq!(read(&mut host, 50), block(0));
    // A disk that gives no space back has it everywhere.
    let mut host = written(false);
    host.mapped.fill(true);
    let list = pattern(0x80 | 0x20 | 2, &block(0xaa));
    host.out(&a(), &sanitize(OVERWRITE, list.len()), &list)
        .good();
    assert_eq!(read(&mut host, 50), block(0xaa));
}

#[test]
fn an_erased_medium_is_unmapped_and_others_hear_of_it() {
    for action in [BLOCK_ERASE, CRYPTO_ERASE] {
        let mut host = written(true);
        host.send(&a(), &sanitize(action, 0)).good();
        assert!(host.mapped.iter().all(|mapped| !mapped));
        assert_eq!(read(&mut host, 0), block(0));
        assert_eq!(host.pending(&b()), [Attention::MediumChanged]);
        assert!(host.applied.as_ref().unwrap().persist);
    }
}

#[test]
fn meanwhile_only_what_tells_is_answered() {
    let mut host = written(true);
    host.send(&a(), &sanitize(IMMEDIATE | BLOCK_ERASE, 0))
        .good();
    assert!(
        host.applied.as_ref().unwrap().drain,
        "older writes land after it"
    );
    host.unit.erasing.as_ref().unwrap().at(0, 50, 100);
    for cdb in [
        &TEST_UNIT_READY[..],
        &ten(0x28, 0, 0, 1),
        &[0x1b, 0, 0, 0, 1, 0],
        &[0x16, 0, 0, 0, 0, 0],
        &sanitize(BLOCK_ERASE, 0),
        &sanitize(EXIT_FAILURE, 0),
        &FORMAT,
    ] {
        let sense = host.send(&a(), cdb).check(Key::NotReady, SANITIZING);
        assert_eq!(sense.to_bytes()[15..18], [0x80, 0x80, 0], "{cdb:02x?}");
    }
    host.send(&a(), &inquiry(None, 96)).good();
    host.send(&a(), &[0xa0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0])
        .good();
    let data = host.send(&a(), &REQUEST_SENSE).good();
    assert_eq!((data[2], data[12], data[13]), (2, 0x04, 0x1b));
    assert_eq!(data[15..18], [0x80, 0x80, 0]);
    // Neither a reset nor another owner ends it.
    let applied = scsi::change::reset(&host.unit, Some(&b()));
    host.publish(applied);
    assert!(host.unit.erasing.is_some());
    host.erase();
    host.greet(&a());
    host.send(&a(), &TEST_UNIT_READY).good();
    let data = host.send(&a(), &REQUEST_SENSE).good();
    assert_eq!((data[2], data[15]), (0, 0));
}

#[test]
fn a_restricted_failure_ends_with_a_sanitize_that_succeeds() {
    let mut host = written(true);
    host.fail = Some(Fault::Hardware);
    host.send(&a(), &sanitize(BLOCK_ERASE, 0))
        .check(Key::MediumError, SANITIZE_FAILED);
    assert_eq!(host.pending(&b()), []);
    for cdb in [&TEST_UNIT_READY[..], &ten(0x28, 0, 0, 1), &FORMAT] {
        host.send(&a(), cdb)
            .check(Key::MediumError, SANITIZE_FAILED);
    }
    for flags in [EXIT_FAILURE, AUSE | BLOCK_ERASE] {
        host.send(&a(), &sanitize(flags, 0))
            .illegal(Code::INVALID_FIELD);
    }
    host.send(&a(), &sanitize(BLOCK_ERASE, 0)).good();
    assert_eq!(read(&mut host, 0), block(0));
}

#[test]
fn an_unrestricted_failure_can_be_left() {
    let mut host = written(true);
    // There is none yet.
    host.send(&a(), &sanitize(EXIT_FAILURE, 0)).good();
    assert_eq!(read(&mut host, 0), block(7));
    host.fail = Some(Fault::Hardware);
    host.send(&a(), &sanitize(AUSE | BLOCK_ERASE, 0))
        .check(Key::MediumError, SANITIZE_FAILED);
    host.send(&a(), &sanitize(EXIT_FAILURE, 0)).good();
    read(&mut host, 0);
}

#[test]
fn what_a_sanitize_may_not_ask_for() {
    let mut host = written(true);
    let refused = |host: &mut Host, cdb: &[u8], list: &[u8]| {
        let outcome = host.out(&a(), cdb, list);
        let sense = outcome.sense().clone();
        assert_eq!(sense.key, Key::IllegalRequest, "{cdb:02x?}");
        sense.code
    };
    for action in [0, 4, 0x1e] {
        let code = refused(&mut host, &sanitize(action, 0), &[]);
        assert_eq!(code, Code::INVALID_FIELD);
    }
    for at in 1..7 {
        let mut cdb = sanitize(BLOCK_ERASE, 0);
        cdb[at] |= 0x40;
        assert_eq!(refused(&mut host, &cdb, &[]), Code::INVALID_FIELD);
    }
    for action in [BLOCK_ERASE, CRYPTO_ERASE, EXIT_FAILURE] {
        let code = refused(&mut host, &sanitize(action, 8), &[0; 8]);
        assert_eq!(code, Code::INVALID_FIELD);
    }
    for len in [0, 1, 4, 517] {
        let code = refused(&mut host, &sanitize(OVERWRITE, len), &vec![1; len]);
        assert_eq!(code, Code::INVALID_FIELD);
    }
    let lists = [
        pattern(0, &[1]),
        pattern(0x40 | 1, &[1]),
        vec![1, 0, 0, 0, 1],
        vec![1, 0, 0, 2, 1],
        [vec![1, 0, 2, 1], block(1)].concat(),
    ];
    for list in lists {
        let code = refused(&mut host, &sanitize(OVERWRITE, list.len()), &list);
        assert_eq!(code, Code::INVALID_PARAMETER, "{:02x?}", &list[..5]);
    }
    // Announced in the CDB and not sent.
    let code = refused(&mut host, &sanitize(OVERWRITE, 8), &[1; 4]);
    assert_eq!(code, Code::LIST_LENGTH);
    assert!(host.unit.erasing.is_none());
    assert_eq!(read(&mut host, 0), block(7));
}

#[test]
fn only_what_a_device_can_do_is_offered() {
    let mut host = written(false);
    host.unit.encrypted = false;
    for action in [BLOCK_ERASE, CRYPTO_ERASE] {
        host.send(&a(), &sanitize(action, 0))
            .illegal(Code::INVALID_FIELD);
    }
    let told = |host: &mut Host| host.send(&a(), &inquiry(Some(0xb1), 64)).good()[7];
    assert_eq!(told(&mut host), 0);
    assert_eq!(told(&mut written(true)), 0x50);
}

#[test]
fn protection_reservations_and_the_medium_come_first() {
    let mut host = written(true);
    host.unit.mode.write_protect = true;
    for cdb in [&sanitize(BLOCK_ERASE, 0)[..], &FORMAT] {
        host.send(&a(), cdb)
            .check(Key::DataProtect, Code::SOFTWARE_WRITE_PROTECTED);
    }
    host.unit.mode.write_protect = false;
    let (cdb, list) = reserve_out(0, 0, 0, 1, 0);
    host.out(&b(), &cdb, &list).good();
    let (cdb, list) = reserve_out(1, 1, 1, 0, 0);
    host.out(&b(), &cdb, &list).good();
    host.send(&a(), &sanitize(BLOCK_ERASE, 0)).conflict();
    // It came in between.
    let order = Order {
        method: Method::Block,
        unrestricted: false,
    };
    let late = scsi::change::apply(&host.unit, &a(), &Change::Erase(order)).unwrap_err();
    assert_eq!(late.status, Status::ReservationConflict);
    let late = scsi::change::apply(&host.unit, &a(), &Change::ExitFailure).unwrap_err();
    assert_eq!(late.status, Status::ReservationConflict);
}

#[test]
fn a_formatted_disk_is_all_zeros() {
    for (thin, flags, list) in [
        (true, 0, vec![]),
        (false, 0x10, vec![0; 4]),
        // A complete list of no defects; no certification; the pattern that is written anyway.
        (true, 0x18, vec![0, 0xa8, 0, 0, 0, 0, 0, 0]),
        (true, 0x30, vec![0; 8]),
    ] {
        let mut host = written(thin);
        let outcome = host.out(&a(), &[0x04, flags, 0, 0, 0, 0], &list);
        assert_eq!(outcome.response.transfer as usize, list.len());
        outcome.good();
        assert_eq!(read(&mut host, 0), block(0));
        assert_eq!(host.unit.blocks, 100);
    }
}

#[test]
fn a_format_tells_its_progress_and_its_failure() {
    let mut host = written(true);
    let immediate = [0, 0x02, 0, 0];
    host.out(&a(), &[0x04, 0x10, 0, 0, 0, 0], &immediate).good();
    host.send(&a(), &TEST_UNIT_READY)
        .check(Key::NotReady, FORMATTING);
    host.fail = Some(Fault::NoSpace);
    host.erase();
    host.send(&a(), &TEST_UNIT_READY)
        .check(Key::MediumError, FORMAT_CORRUPTED);
    host.fail = Some(Fault::NoSpace);
    host.send(&a(), &FORMAT)
        .check(Key::MediumError, FORMAT_FAILED);
    // That is for a failed SANITIZE.
    host.send(&a(), &sanitize(EXIT_FAILURE, 0)).good();
    assert!(host.unit.erasing.is_some());
    host.send(&a(), &sanitize(BLOCK_ERASE, 0)).good();
    host.send(&a(), &TEST_UNIT_READY).good();
}

#[test]
fn what_a_format_may_not_ask_for() {
    let mut host = written(true);
    for cdb in [[0x04, 0x80, 0, 0, 0, 0], [0x04, 0, 0, 0, 1, 0]] {
        host.send(&a(), &cdb).illegal(Code::INVALID_FIELD);
    }
    for (flags, list) in [
        // Protection; options without FOV; defects; another pattern.
        (0x10, vec![1, 0, 0, 0]),
        (0x10, vec![0, 0x20, 0, 0]),
        (0x10, vec![0, 0, 0, 4, 0, 0, 0, 9]),
        (0x30, vec![0, 0, 0, 1, 0, 0, 0, 0]),
        (0x30, vec![0, 0, 0, 0, 0, 0, 0, 8]),
        (0x10, vec![0, 0x88, 0, 0, 0, 1, 0, 1, 7]),
    ] {
        host.out(&a(), &[0x04, flags, 0, 0, 0, 0], &list)
            .illegal(Code::INVALID_PARAMETER);
    }
    for (flags, list) in [(0x10, 3), (0x30, 7)] {
        host.out(&a(), &[0x04, flags, 0, 0, 0, 0], &vec![0; list])
            .illegal(Code::LIST_LENGTH);
    }
    assert_eq!(read(&mut host, 0), block(7));
}

#[test]
fn the_end_of_nothing_changes_nothing() {
    let host = written(true);
    let applied = erasing::ended(&host.unit, true);
    assert!(applied.unit.erasing.is_none() && !applied.persist);
}
