//! The initiator's half against bytes that a target may send: nothing panics, and what is read back
//! is what was laid down.

use proptest::prelude::*;
use scsi::client;
use scsi::reservation::{Key, Type};

proptest! {
    #[test]
    fn no_answer_panics(data in proptest::collection::vec(any::<u8>(), 0..300), asked: u64) {
        let _ = client::inquiry(&data);
        let _ = client::serial(&data);
        let _ = client::identification(&data);
        let _ = client::block_limits(&data);
        let _ = client::thin(&data);
        let _ = client::write_cache(&data);
        let _ = client::luns(&data);
        let _ = client::port_groups(&data);
        let _ = client::keys(&data);
        let _ = client::reservation(&data);
        let _ = client::report_capabilities(&data);
        let _ = client::full_status(&data);
        let _ = client::sense(&data);
        if let Ok(capacity) = client::capacity(&data) {
            prop_assert!(capacity.blocks.checked_mul(u64::from(capacity.block)).is_some());
        }
        if let Ok(runs) = client::lba_status(&data, asked) {
            prop_assert!(runs[0].lba <= asked && asked < runs[0].lba + u64::from(runs[0].blocks));
            prop_assert!(runs.iter().all(|run| run.blocks > 0));
        }
    }

    #[test]
    fn unmap_lists_say_what_they_hold(runs in proptest::collection::vec(any::<(u64, u32)>(), 0..20)) {
        let list = client::unmap_list(&runs);
        prop_assert_eq!(list.len(), 8 + 16 * runs.len());
        prop_assert_eq!(usize::from(u16::from_be_bytes([list[0], list[1]])), list.len() - 2);
        prop_assert_eq!(usize::from(u16::from_be_bytes([list[2], list[3]])), list.len() - 8);
    }
}

#[test]
fn a_size_no_disk_has_is_refused() {
    let mut data = [0; 32];
    data[..8].fill(0xff);
    data[8..12].copy_from_slice(&512_u32.to_be_bytes());
    assert!(client::capacity(&data).is_err(), "2^64 blocks");
    data[..8].copy_from_slice(&2047_u64.to_be_bytes());
    assert_eq!(client::capacity(&data).unwrap().blocks, 2048);
    for block in [0_u32, 1, 513, 1 << 20] {
        data[8..12].copy_from_slice(&block.to_be_bytes());
        assert!(client::capacity(&data).is_err(), "block length {block}");
    }
}

#[test]
fn runs_out_of_place_are_refused() {
    let mut data = vec![0; 8 + 32];
    data[..4].copy_from_slice(&36_u32.to_be_bytes());
    let run = |data: &mut Vec<u8>, at: usize, lba: u64, blocks: u32| {
        data[at..at + 8].copy_from_slice(&lba.to_be_bytes());
        data[at + 8..at + 12].copy_from_slice(&blocks.to_be_bytes());
    };
    run(&mut data, 8, 10, 5);
    run(&mut data, 24, 15, 5);
    assert_eq!(client::lba_status(&data, 12).unwrap().len(), 2);
    assert!(
        client::lba_status(&data, 20).is_err(),
        "the block asked for is missing"
    );
    run(&mut data, 24, 16, 5);
    assert!(client::lba_status(&data, 12).is_err(), "a gap");
    run(&mut data, 24, 15, 0);
    assert!(client::lba_status(&data, 12).is_err(), "an empty run");
}

#[test]
fn parameter_lists_of_reservations() {
    let list = client::out_list(Key(0x0102_0304_0506_0708), Key(0x1112_1314_1516_1718), true);
    assert_eq!(list[..8], [1, 2, 3, 4, 5, 6, 7, 8]);
    assert_eq!(
        list[8..16],
        [0x11, 0x12, 0x13, 0x14, 0x15, 0x16, 0x17, 0x18]
    );
    assert_eq!(list[20], 1);
    let kind = Some(Type::WriteExclusiveRegistrantsOnly);
    let cdb = client::reserve_out(client::OutAction::Reserve, kind);
    assert_eq!(cdb[..3], [0x5f, 1, 5]);
    assert_eq!(cdb[5..9], [0, 0, 0, 24]);
}
