//! Bounds of the crate, each reached and then passed by one.

use scsi::epoch::Writers;
use scsi::limits;
use scsi::sense::Code;

use crate::harness::{Host, a, sixteen, ten};

#[test]
fn as_many_ranges_as_one_unmap_takes() {
    let mut host = Host::disk(1000);
    let mut unmap = |ranges: u32| {
        let bytes = (ranges * 16) as u16;
        let mut list = [(bytes + 6).to_be_bytes(), bytes.to_be_bytes()].concat();
        list.resize(8, 0);
        for lba in 0..u64::from(ranges) {
            list.extend(lba.to_be_bytes());
            list.extend([0, 0, 0, 1, 0, 0, 0, 0]);
        }
        host.out(&a(), &ten(0x42, 0, 0, list.len() as u16), &list)
    };
    unmap(limits::UNMAP_DESCRIPTORS).good();
    unmap(limits::UNMAP_DESCRIPTORS + 1).illegal(Code::INVALID_PARAMETER);
}

#[test]
fn as_long_a_list_as_mode_select_takes() {
    let mut host = Host::disk(1000);
    let page = [0x0a, 0x0a, 2, 0x10, 0, 0, 0, 0, 0xff, 0xff, 0, 0];
    let mut select = |bytes: u32| {
        // A header, a block descriptor that changes nothing, and the same page again and again.
        let mut list = vec![0, 0, 0, 0, 0, 0, 0, 8];
        list.resize(16, 0);
        while list.len() < bytes as usize {
            list.extend(page);
        }
        let [high, low] = (list.len() as u16).to_be_bytes();
        host.out(&a(), &[0x55, 0x10, 0, 0, 0, 0, 0, high, low, 0], &list)
    };
    select(limits::MODE_SELECT_LIST).good();
    select(limits::MODE_SELECT_LIST + 1).illegal(Code::LIST_LENGTH);
}

#[test]
fn as_many_luns_as_can_be_named() {
    let mut host = Host::disk(100);
    let most = limits::REPORTED_LUNS;
    host.luns = (0..=most as u16).collect();
    let mut cdb = [0xa0, 0, 0, 0, 0, 0, 0, 0xff, 0xff, 0xff, 0, 0];
    let data = host.send(&a(), &cdb).good();
    assert_eq!(data.len(), 8 + 8 * most);
    assert_eq!(data[..4], (8 * most as u32).to_be_bytes());
    assert_eq!(data[data.len() - 8..][..2], [0x7f, 0xff]);
    cdb[7..9].fill(0);
    assert_eq!(host.send(&a(), &cdb).good().len(), 0xff, "cut");
}

#[test]
fn as_many_blocks_as_compare_and_write_can_name() {
    let mut host = Host::disk(1000);
    assert_eq!(
        host.unit.limits.max_compare_and_write,
        limits::COMPARE_BLOCKS
    );
    let blocks = usize::from(limits::COMPARE_BLOCKS);
    let data = [vec![0; blocks * 512], vec![1; blocks * 512]].concat();
    let mut cdb = sixteen(0x89, 0, 0, 0);
    cdb[13] = limits::COMPARE_BLOCKS;
    host.out(&a(), &cdb, &data).good();
    assert!(host.bytes[..blocks * 512].iter().all(|byte| *byte == 1));
}

#[test]
fn names_of_initiators_as_long_as_they_may_be() {
    let named = |len: usize| Writers::try_from(vec!["i".repeat(len)]);
    assert!(named(limits::INITIATOR_NAME).is_ok());
    assert!(named(limits::INITIATOR_NAME + 1).is_err());
}

#[test]
fn as_long_a_list_as_set_streaming_takes() {
    let mut host = Host::optical(300);
    let mut set = |bytes: u32| {
        let [high, low] = (bytes as u16).to_be_bytes();
        let cdb = [0xb6, 0, 0, 0, 0, 0, 0, 0, 0, high, low, 0];
        host.out(&a(), &cdb, &vec![0; bytes as usize])
    };
    set(limits::STREAMING_LIST).good();
    set(limits::STREAMING_LIST + 1).illegal(Code::INVALID_FIELD);
}
