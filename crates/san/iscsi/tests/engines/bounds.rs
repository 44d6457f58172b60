//! Bounds of the engines, each reached and then passed by one.

use iscsi::initiator::{Cdb, Request, Settings};
use iscsi::limits::{
    CDB_BYTES_MAX, CONNECTIONS_MAX, KEPT_TEXT_BYTES, LATE_DATA_FACTOR, OUTSTANDING_R2T_MAX,
    RECOVERIES_MAX, RECOVERY_LEVEL_MAX, SEGMENT_BYTES_MAX, SEGMENT_BYTES_MIN,
    SEND_TARGETS_BYTES_MAX, TASKS_MAX, TEXT_BYTES, WINDOW_MAX,
};
use iscsi::negotiation::Offer;
use iscsi::pdu::{
    CONTINUE, DataOut, FINAL, NO_TAG, NopIn, NopOut, Opcode, READ, ReadyToTransfer, RejectReason,
    ScsiResponse, Snack, SnackType, TextResponse, WRITE,
};
use iscsi::target::{Authentication, Config, Digest, TargetRecord};

use crate::common::*;
use crate::full_feature::text_request;

#[test]
fn text_up_to_its_bound() {
    let mut raw = Raw::logged_in(Config::default(), &[]);
    // What is within the bound is looked at, and is no text; what is not is refused for its length.
    for (more, reason) in [
        (0, RejectReason::Protocol),
        (1, RejectReason::LongOperation),
    ] {
        let half = vec![b'k'; TEXT_BYTES / 2];
        let seen = text_request(&mut raw, CONTINUE, NO_TAG, &half);
        let ttt = TextResponse::decode(&seen[0].header).ttt;
        let rest = [half, vec![b'k'; more]].concat();
        let seen = text_request(&mut raw, FINAL, ttt, &rest);
        assert_eq!(rejected(&seen), Some(reason));
    }
    let seen = text_request(&mut raw, FINAL, NO_TAG, b"X-a=1\0");
    assert_eq!(seen[0].text(), "X-a=NotUnderstood ", "the session goes on");
}

#[test]
fn as_many_tasks_as_there_are_slots() {
    let config = Config {
        command_window: u32::MAX,
        ..Config::default()
    };
    let mut raw = Raw::logged_in(config, &[]);
    raw.service.hold = true;
    for itt in 0..TASKS_MAX {
        let mut command = raw.command(itt, FINAL, 0, 0);
        if itt >= WINDOW_MAX {
            command.immediate = true;
            raw.cmd_sn = command.cmd_sn;
        }
        assert!(raw.send(command.encode(), &[]).is_empty());
    }
    let all = usize::try_from(TASKS_MAX).unwrap();
    assert_eq!(raw.service.held.len(), all);
    let above = raw.command(TASKS_MAX, FINAL, 0, 0);
    assert!(raw.send(above.encode(), &[]).is_empty());
    assert_eq!(raw.service.held.len(), all, "above the window");
}

#[test]
fn offers_keep_to_the_bounds() {
    let offer = |length, r2ts| {
        let offer = Offer {
            max_recv_data_segment_length: length,
            max_outstanding_r2t: r2ts,
            ..Offer::default()
        };
        let offer = offer.clamped();
        (
            offer.max_recv_data_segment_length,
            offer.max_outstanding_r2t,
        )
    };
    let most = (SEGMENT_BYTES_MAX, OUTSTANDING_R2T_MAX);
    assert_eq!(offer(u32::MAX, u16::MAX), most);
    assert_eq!(offer(0, 0), (SEGMENT_BYTES_MIN, 1));
}

/// With the length of a read beside it and a digest, that is the longest header there is.
#[test]
fn the_longest_cdb_arrives() {
    let cdb = |len| Cdb::extended([0x7f; 16], &vec![9; len - 16]);
    assert!(cdb(CDB_BYTES_MAX + 1).is_none());
    let mut settings = Settings::new(INITIATOR, TARGET, ISID);
    settings.offer.header_digest = vec![Digest::Crc32c];
    let mut pair = Pair::new(Config::default(), accept(Authentication::None), settings);
    pair.settle().unwrap();
    pair.service.hold = true;
    let cdb = cdb(CDB_BYTES_MAX).unwrap();
    let mut request = Request::write(5, cdb, pattern(1, 100), 0..100);
    request.read_len = 700;
    pair.command(request);
    pair.settle().unwrap();
    assert_eq!(pair.service.held.len(), 1);
}

#[test]
fn a_list_of_targets_that_does_not_end() {
    let mut pair = Pair::new(
        Config::default(),
        accept(Authentication::None),
        Settings::discovery(INITIATOR, ISID),
    );
    pair.settle().unwrap();
    let name = format!("iqn.2026-01.org.example:{}", "d".repeat(190));
    let record = TargetRecord {
        name,
        addresses: vec!["192.0.2.1:3260,1".to_owned()],
    };
    pair.service.listing = vec![record; SEND_TARGETS_BYTES_MAX / 200];
    pair.initiator
        .send_targets("All", &mut pair.to_target)
        .unwrap();
    let refused = pair.settle().unwrap_err();
    assert!(refused.contains("SendTargets"), "{refused}");
}

#[test]
fn sessions_are_offered_no_more_than_there_is() {
    let offer = Offer {
        max_connections: u16::MAX,
        error_recovery_level: u8::MAX,
        ..Offer::default()
    };
    let offer = offer.clamped();
    assert_eq!(offer.max_connections, CONNECTIONS_MAX);
    assert_eq!(offer.error_recovery_level, RECOVERY_LEVEL_MAX);
}

/// Offers recovery level 1.
fn recovering() -> Config {
    Config {
        offer: Offer {
            error_recovery_level: 1,
            ..Offer::default()
        },
        ..Config::default()
    }
}

/// An initiator that takes one byte of each buffer does not keep the rest from others.
#[test]
fn what_is_kept_counts_as_a_whole() {
    let mut raw = Raw::logged_in(recovering(), &[("ErrorRecoveryLevel", "1")]);
    let mut read = raw.command(1, FINAL | READ, 65536, 0x28);
    read.edtl = 1;
    let seen = raw.send(read.encode(), &[]);
    assert_eq!(seen[0].data.len(), 1);
    assert_eq!(raw.target.kept_bytes(), 65536);
}

#[test]
fn pings_that_nobody_acknowledges() {
    let mut raw = Raw::logged_in(recovering(), &[("ErrorRecoveryLevel", "1")]);
    let data = vec![1; 65536];
    let room = u32::try_from(KEPT_TEXT_BYTES / data.len()).unwrap();
    let mut last = 0;
    for itt in 0..=room {
        let ping = NopOut {
            immediate: true,
            flags: FINAL,
            itt,
            ttt: NO_TAG,
            cmd_sn: raw.cmd_sn,
            ..NopOut::default()
        };
        let seen = raw.send(ping.encode(), &data);
        last = NopIn::decode(&seen[0].header).stat_sn;
    }
    for (back, opcode) in [(room - 1, Opcode::NopIn), (room, Opcode::Reject)] {
        let snack = Snack {
            flags: FINAL | SnackType::Status.to_wire(),
            itt: NO_TAG,
            ttt: NO_TAG,
            beg_run: last - back,
            run_length: 1,
            ..Snack::default()
        };
        let seen = raw.send(snack.encode(), &[]);
        assert_eq!(opcodes(&seen), [Some(opcode)]);
    }
}

/// Two writes: while data of the second one comes, that of the first one has time.
#[test]
fn data_behind_other_data_is_only_late() {
    let config = recovering();
    let step = config.lost_data_timeout * 3 / 5;
    let patience = config.lost_data_timeout * LATE_DATA_FACTOR;
    let keys = [
        ("ErrorRecoveryLevel", "1"),
        ("InitialR2T", "Yes"),
        ("ImmediateData", "No"),
    ];
    let mut raw = Raw::logged_in(config, &keys);
    let mut ttt = 0;
    for itt in 1..=2 {
        let command = raw.command(itt, FINAL | WRITE, 65536, 0x2a);
        let seen = raw.send(command.encode(), &[]);
        ttt = ReadyToTransfer::decode(&seen[0].header).ttt;
    }
    let begun = raw.now;
    for data_sn in 0.. {
        let now = raw.now;
        let seen = raw.act(|target, out| {
            target.tick(now, out).unwrap();
        });
        if now - begun >= patience {
            assert_eq!(opcodes(&seen), [Some(Opcode::ReadyToTransfer)]);
            assert_eq!(seen[0].header.itt(), 1);
            break;
        }
        assert!(seen.is_empty(), "after {:?}", now - begun);
        let data = DataOut {
            itt: 2,
            ttt,
            data_sn,
            buffer_offset: data_sn * 512,
            ..DataOut::default()
        };
        assert!(raw.send(data.encode(), &[1; 512]).is_empty());
        raw.now += step;
    }
}

#[test]
fn lost_data_is_not_asked_for_for_ever() {
    let config = recovering();
    let keys = [
        ("ErrorRecoveryLevel", "1"),
        ("InitialR2T", "Yes"),
        ("ImmediateData", "No"),
    ];
    let mut raw = Raw::logged_in(config, &keys);
    let command = raw.command(1, FINAL | WRITE, 512, 0x2a);
    let mut seen = raw.send(command.encode(), &[]);
    for _ in 0..=RECOVERIES_MAX {
        assert_eq!(opcodes(&seen), [Some(Opcode::ReadyToTransfer)]);
        let data = DataOut {
            flags: FINAL,
            itt: 1,
            ttt: ReadyToTransfer::decode(&seen[0].header).ttt,
            // One before it is missing.
            data_sn: 1,
            ..DataOut::default()
        };
        seen = raw.send(data.encode(), &[1; 512]);
    }
    assert_eq!(opcodes(&seen), [Some(Opcode::ScsiResponse)]);
    assert_eq!(ScsiResponse::decode(&seen[0].header).status, 2);
}
