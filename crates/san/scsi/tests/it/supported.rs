//! REPORT SUPPORTED OPERATION CODES and TASK MANAGEMENT FUNCTIONS, logs and diagnostics.

use std::collections::BTreeSet;

use scsi::sense::{Code, Key};

use crate::harness::{Host, a, b, ten, thirty_two};

fn report(options: u8, code: u8, action: u16, allocation: u32) -> [u8; 12] {
    let s = action.to_be_bytes();
    let n = allocation.to_be_bytes();
    [
        0xa3, 0x0c, options, code, s[0], s[1], n[0], n[1], n[2], n[3], 0, 0,
    ]
}

/// (code, service action) of every command listed.
fn listed(host: &mut Host) -> Vec<(u8, Option<u16>)> {
    let data = host.send(&a(), &report(0, 0, 0, 65535)).good();
    assert_eq!(
        u32::from_be_bytes(data[..4].try_into().unwrap()) as usize,
        data.len() - 4
    );
    let entry = |d: &[u8]| {
        (
            d[0],
            (d[5] & 1 != 0).then(|| u16::from_be_bytes([d[2], d[3]])),
        )
    };
    data[4..].chunks(8).map(entry).collect()
}

#[test]
fn every_listed_command_can_be_asked_for_by_itself() {
    for mut host in [Host::disk(100), Host::optical(100)] {
        let all = listed(&mut host);
        assert!(all.len() > 30);
        for (code, action) in all {
            let (good, bad) = if action.is_some() { (2, 1) } else { (1, 2) };
            let action = action.unwrap_or(0);
            host.send(&a(), &report(bad, code, action, 255))
                .illegal(Code::INVALID_FIELD);
            for options in [good, 3] {
                let data = host.send(&a(), &report(options, code, action, 255)).good();
                let len = usize::from(data[3]);
                assert_eq!(data[1], 3);
                assert_eq!(data.len(), 4 + len);
                assert_eq!(data[4], code);
                if good == 2 {
                    let told = if code == 0x7f {
                        data[13]
                    } else {
                        data[5] & 0x1f
                    };
                    assert_eq!(u16::from(told), action);
                }
            }
            let data = host
                .send(&a(), &report(0x80 | good, code, action, 255))
                .good();
            let timeout = &data[4 + usize::from(data[3])..];
            assert_eq!(
                (data[1], &timeout[..2], timeout.len()),
                (0x83, &[0, 10][..], 12)
            );
        }
    }
}

#[test]
fn what_is_listed_runs_and_what_is_not_does_not() {
    for make in [|| Host::disk(100), || Host::optical(100)] {
        let mut host = make();
        let all: BTreeSet<_> = listed(&mut host).into_iter().collect();
        let codes: BTreeSet<u8> = all.iter().map(|(code, _)| *code).collect();
        for code in 0..=255u8 {
            for action in 0..32u8 {
                let mut cdb = [0; 32];
                cdb[..2].copy_from_slice(&[code, action]);
                if code == 0x7f {
                    cdb = thirty_two(action, 0, 0, 0);
                }
                let outcome = make().send(&a(), &cdb);
                let unknown = outcome
                    .response
                    .sense
                    .as_ref()
                    .is_some_and(|s| s.code == Code::INVALID_OPCODE);
                assert_eq!(unknown, !codes.contains(&code), "{code:02x}/{action:02x}");
                let has_actions = all.iter().any(|(c, s)| *c == code && s.is_some());
                if has_actions && !all.contains(&(code, Some(u16::from(action)))) {
                    let field = outcome.illegal(Code::INVALID_FIELD).field.unwrap();
                    let place = if code == 0x7f { 8 } else { 1 };
                    assert_eq!((field.in_cdb, field.byte), (true, place));
                }
            }
        }
    }
}

#[test]
fn every_option_code_and_action_is_answered_within_bounds() {
    let mut host = Host::disk(100);
    let all: BTreeSet<_> = listed(&mut host).into_iter().collect();
    for option in 0..8u8 {
        for timeouts in [0, 0x80] {
            for code in 0..=255u8 {
                for action in (0..=32).chain([0xff, 0x100, 0xffff]) {
                    let outcome = host.send(&a(), &report(timeouts | option, code, action, 20));
                    assert!(outcome.data.len() <= 20);
                    let known = all.contains(&(code, Some(action)));
                    let plain = all.contains(&(code, None));
                    let exists = known || (plain && (option != 3 || action == 0));
                    if option > 3 {
                        outcome.illegal(Code::INVALID_FIELD);
                    } else if option > 0 && outcome.response.is_good() {
                        assert_eq!(
                            outcome.data[1] & 7,
                            if exists { 3 } else { 1 },
                            "{option} {code:02x}/{action}"
                        );
                    }
                }
            }
        }
    }
}

#[test]
fn allocation_lengths_cut() {
    let mut host = Host::disk(100);
    for options in [0x00, 0x80, 0x01, 0x81] {
        let whole = host.send(&a(), &report(options, 0x28, 0, u32::MAX)).good();
        for allocation in 0..whole.len() {
            let data = host
                .send(&a(), &report(options, 0x28, 0, allocation as u32))
                .good();
            assert_eq!(data[..], whole[..allocation]);
        }
    }
    let timeouts = host.send(&a(), &report(0x80, 0, 0, 65535)).good();
    for entry in timeouts[4..].chunks(20) {
        assert_eq!((entry[5] & 2, &entry[8..10]), (2, &[0, 10][..]));
    }
}

#[test]
fn dpo_and_fua_show_in_the_usage_data() {
    let mut host = Host::disk(100);
    for code in [0x28, 0x2a, 0xa8, 0xaa, 0x88, 0x8a, 0x8b, 0x89] {
        assert_eq!(
            host.send(&a(), &report(1, code, 0, 255)).good()[5] & 0x18,
            0x18
        );
    }
    for code in [0x2e, 0x2f, 0xae, 0xaf, 0x8e, 0x8f] {
        assert_eq!(
            host.send(&a(), &report(1, code, 0, 255)).good()[5] & 0x18,
            0x10
        );
    }
}

#[test]
fn unmap_is_listed_only_where_there_is_thin_provisioning() {
    let mut host = Host::disk(100);
    assert!(listed(&mut host).contains(&(0x42, None)));
    host.unit.thin = false;
    assert!(!listed(&mut host).contains(&(0x42, None)));
}

#[test]
fn old_hosts_are_told_of_no_cdb_that_they_have_no_room_for() {
    let mut host = Host::disk(100);
    let is_long = |(code, _): &(u8, Option<u16>)| *code == 0x7f;
    assert_eq!(listed(&mut host).into_iter().filter(is_long).count(), 5);
    let mut identity = scsi::Identity::clone(&host.unit.identity);
    identity.spc3 = true;
    host.unit.identity = identity.into();
    assert!(!listed(&mut host).iter().any(is_long));
    host.send(&a(), &thirty_two(0x09, 0, 0, 1))
        .illegal(Code::INVALID_OPCODE);
}

#[test]
fn task_management_functions() {
    let mut host = Host::disk(100);
    let cdb = |repd: u8, n: u8| [0xa3, 0x0d, repd, 0, 0, 0, 0, 0, 0, n, 0, 0];
    assert_eq!(host.send(&a(), &cdb(0, 16)).good(), [0xfe, 7, 0, 0]);
    let long = host.send(&a(), &cdb(0x80, 16)).good();
    assert_eq!((long.len(), long[3]), (16, 12));
    host.send(&a(), &cdb(0, 3)).illegal(Code::INVALID_FIELD);
}

#[test]
fn diagnostics_and_defects() {
    let mut host = Host::disk(100);
    host.send(&a(), &[0x1d, 0x04, 0, 0, 0, 0]).good();
    host.send(&a(), &[0x1d, 0x20, 0, 0, 0, 0])
        .illegal(Code::INVALID_FIELD);
    host.send(&a(), &[0x1d, 0x10, 0, 0, 8, 0])
        .illegal(Code::INVALID_FIELD);
    let mut cdb = ten(0x37, 0, 0, 32);
    cdb[2] = 0x1d;
    assert_eq!(host.send(&a(), &cdb).good(), [0, 0x1d, 0, 0]);
    assert_eq!(
        host.send(&a(), &[0xb7, 0x0d, 0, 0, 0, 0, 0, 0, 0, 32, 0, 0])
            .good(),
        [0, 0x0d, 0, 0, 0, 0, 0, 0]
    );
}

/// WRITE BUFFER and READ BUFFER with a mode, a place (buffer and offset) and a length.
fn buffer(code: u8, mode: u8, place: u32, len: u32) -> [u8; 10] {
    let (p, n) = (place.to_be_bytes(), len.to_be_bytes());
    [code, mode, p[0], p[1], p[2], p[3], n[1], n[2], n[3], 0]
}

#[test]
fn buffers_give_back_what_was_written() {
    let mut host = Host::disk(100);
    let read = |host: &mut Host, mode, place, len| host.send(&a(), &buffer(0x3c, mode, place, len));
    assert_eq!(read(&mut host, 3, 0, 4).good(), [0, 0, 0x10, 0]);
    assert_eq!(read(&mut host, 3, 1 << 24, 4).good(), [0; 4]);
    assert_eq!(read(&mut host, 2, 0, 9999).good(), [0; 4096]);
    host.out(&b(), &buffer(0x3b, 2, 100, 3), &[1, 2, 3]).good();
    assert_eq!(read(&mut host, 2, 99, 5).good(), [0, 1, 2, 3, 0]);
    assert_eq!(read(&mut host, 2, 4095, 5).good(), [0]);
    assert!(read(&mut host, 2, 4096, 5).good().is_empty());
    // Beyond its end, another buffer, microcode: for each place and length that could be too much for somebody.
    for (mode, place, len, byte) in [
        (2, 4097, 0, 3),
        (2, 0x00ff_ffff, 512, 3),
        (2, 256, 0x00ff_ffff, 6),
        (2, 4095, 2, 6),
        (2, 1 << 24, 1, 2),
        (5, 0, 1, 1),
    ] {
        let sense = host
            .out(&a(), &buffer(0x3b, mode, place, len), &[7; 512])
            .illegal(Code::INVALID_FIELD);
        assert_eq!(sense.field.unwrap().byte, byte, "{mode} {place} {len}");
    }
    host.out(&a(), &buffer(0x3b, 2, 0, 5), &[7; 4])
        .illegal(Code::LIST_LENGTH);
    assert_eq!(read(&mut host, 2, 0, 4).good(), [0; 4]);
    assert!(host.log.is_empty(), "the disk has no part in it");
}

#[test]
fn an_echo_is_for_who_has_called() {
    let mut host = Host::disk(100);
    let echo = buffer(0x3c, 0x0a, 0, 4096);
    assert_eq!(
        host.send(&a(), &buffer(0x3c, 0x0b, 0, 4)).good(),
        [1, 0, 0x10, 0]
    );
    host.send(&a(), &echo).illegal(Code(0x2c00));
    host.out(&a(), &buffer(0x3b, 0x0a, 0, 3), b"one").good();
    for _ in 0..2 {
        assert_eq!(host.send(&a(), &echo).good(), b"one");
    }
    host.send(&b(), &echo).illegal(Code(0x2c00));
    host.out(&b(), &buffer(0x3b, 0x0a, 0, 5), b"other").good();
    host.send(&a(), &echo)
        .check(Key::AbortedCommand, Code(0x3f0f));
    assert_eq!(host.send(&b(), &echo).good(), b"other");
}

#[test]
fn results_of_diagnostics_are_a_list_of_themselves() {
    let mut host = Host::disk(100);
    for cdb in [[0x1c, 1, 0, 0, 9, 0], [0x1c, 0, 7, 0, 9, 0]] {
        assert_eq!(host.send(&a(), &cdb).good(), [0, 0, 0, 1, 0]);
    }
    host.send(&a(), &[0x1c, 1, 0x40, 0, 9, 0])
        .illegal(Code::INVALID_FIELD);
}
