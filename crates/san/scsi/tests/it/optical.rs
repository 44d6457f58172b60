//! The optical drive: what Linux' sr driver and udev ask of it, and the rest of MMC that is here.

use scsi::sense::{Code, Key};
use scsi::{Medium, change};

use crate::harness::{Host, TEST_UNIT_READY, a, ten};

fn toc(flags: u8, format: u8, number: u8, control: u8) -> [u8; 10] {
    [0x43, flags, format, 0, 0, 0, number, 4, 0, control]
}

fn event(class: u8) -> [u8; 10] {
    [0x4a, 1, 0, 0, class, 0, 0, 0, 8, 0]
}

#[test]
fn a_driver_finds_and_reads_the_disc() {
    let mut host = Host::optical(300);
    host.bytes[16 * 2048..17 * 2048].fill(0xcd);
    host.send(&a(), &TEST_UNIT_READY).good();
    assert_eq!(
        host.send(&a(), &ten(0x25, 0, 0, 0)).good(),
        [0, 0, 1, 0x2b, 0, 0, 8, 0]
    );
    assert_eq!(
        host.send(&a(), &ten(0x28, 0, 16, 1)).good(),
        vec![0xcd; 2048]
    );
    let long = [0xa8, 0, 0, 0, 0, 16, 0, 0, 0, 1, 0, 0];
    assert_eq!(host.send(&a(), &long).good(), vec![0xcd; 2048]);
    host.send(&a(), &ten(0x28, 0, 300, 1))
        .illegal(Code::LBA_RANGE);
    host.out(&a(), &ten(0x2a, 0, 0, 1), &vec![0; 2048])
        .illegal(Code::INVALID_OPCODE);
    host.send(&a(), &ten(0x2b, 0, 299, 0)).good();
    host.send(&a(), &ten(0x2b, 0, 300, 0))
        .illegal(Code::LBA_RANGE);
    host.send(&a(), &[0xbb, 0, 0xff, 0xff, 0xff, 0xff, 0, 0, 0, 0, 0, 0])
        .good();
}

#[test]
fn the_table_of_contents() {
    let mut host = Host::optical(300);
    let whole = host.send(&a(), &toc(0, 0, 0, 0)).good();
    assert_eq!(whole[..4], [0, 18, 1, 1]);
    assert_eq!(whole[4..12], [0, 0x14, 1, 0, 0, 0, 0, 0]);
    assert_eq!(whole[12..20], [0, 0x14, 0xaa, 0, 0, 0, 1, 0x2c]);
    // In time: lead-out at 300 + 150 frames, six seconds.
    let time = host.send(&a(), &toc(2, 0, 0xaa, 0)).good();
    assert_eq!(time, [0, 10, 1, 1, 0, 0x14, 0xaa, 0, 0, 0, 6, 0]);
    let sessions = host.send(&a(), &toc(0, 1, 0, 0)).good();
    assert_eq!(sessions, [0, 10, 1, 1, 0, 0x14, 1, 0, 0, 0, 0, 0]);
    assert_eq!(
        host.send(&a(), &toc(0, 0, 0, 0x40)).good(),
        sessions,
        "format in the control byte"
    );
    let raw = host.send(&a(), &toc(2, 2, 1, 0)).good();
    assert_eq!((raw.len(), &raw[..4]), (4 + 4 * 11, &[0, 46, 1, 1][..]));
    for (format, number) in [(0, 2), (0, 0xa9), (2, 2), (3, 0), (4, 0), (5, 0), (15, 0)] {
        host.send(&a(), &toc(0, format, number, 0))
            .illegal(Code::INVALID_FIELD);
    }
}

#[test]
fn media_events_are_told_once() {
    let mut host = Host::optical(300);
    assert_eq!(
        host.send(&a(), &event(0x10)).good(),
        [0, 6, 4, 0x5e, 0, 2, 0, 0]
    );
    let applied = change::medium(&host.unit, Medium::Ejected);
    host.publish(applied);
    assert_eq!(host.send(&a(), &event(0x10)).good()[4..6], [3, 1]);
    assert_eq!(host.send(&a(), &event(0x10)).good()[4..6], [0, 1]);
    host.send(&a(), &TEST_UNIT_READY)
        .check(Key::NotReady, Code::NO_MEDIUM_OPEN);
    let applied = change::medium(&host.unit, Medium::Present);
    host.publish(applied);
    // The event does not wait for the attention to be told.
    assert_eq!(host.send(&a(), &event(0x10)).good()[4..6], [2, 2]);
    host.send(&a(), &TEST_UNIT_READY)
        .check(Key::UnitAttention, Code(0x2800));
    // Other classes have nothing to tell; two are not there.
    assert_eq!(
        host.send(&a(), &event(0x44)).good(),
        [0, 6, 2, 0x5e, 0, 1, 0, 0]
    );
    assert_eq!(
        host.send(&a(), &event(0x40)).good(),
        [0, 6, 6, 0x5e, 0, 0, 0, 0]
    );
    assert_eq!(host.send(&a(), &event(0xa1)).good(), [0, 2, 0x80, 0x5e]);
    host.send(&a(), &[0x4a, 0, 0, 0, 0x10, 0, 0, 0, 8, 0])
        .illegal(Code::INVALID_FIELD);
    host.unit.medium = Medium::Absent;
    host.send(&a(), &TEST_UNIT_READY)
        .check(Key::NotReady, Code::NO_MEDIUM_CLOSED);
}

#[test]
fn configuration_by_feature() {
    let mut host = Host::optical(300);
    let ask = |request: u8, from: u16| {
        let f = from.to_be_bytes();
        [0x46, request, f[0], f[1], 0, 0, 0, 4, 0, 0]
    };
    let all = host.send(&a(), &ask(0, 0)).good();
    assert_eq!(
        u32::from_be_bytes(all[..4].try_into().unwrap()) as usize,
        all.len() - 4
    );
    assert_eq!(all[6..8], [0, 8], "a CD");
    let mut rest = &all[8..];
    let mut numbers = Vec::new();
    while !rest.is_empty() {
        numbers.push(u16::from_be_bytes([rest[0], rest[1]]));
        rest = &rest[4 + usize::from(rest[3])..];
    }
    assert_eq!(
        numbers,
        [
            0, 1, 2, 3, 0x10, 0x1d, 0x1e, 0x1f, 0x100, 0x105, 0x107, 0x108
        ]
    );
    let one = host.send(&a(), &ask(2, 0x1f)).good();
    assert_eq!(one[8..], [0, 0x1f, 0, 0]);
    let current = host.send(&a(), &ask(1, 0)).good();
    assert!(!current[8..].windows(2).any(|w| w == [0, 0x1f]));
    host.send(&a(), &ask(3, 0)).illegal(Code::INVALID_FIELD);
    host.unit.blocks = 2_000_000;
    assert_eq!(host.send(&a(), &ask(0, 0)).good()[6..8], [0, 0x10], "a DVD");
    host.unit.medium = Medium::Ejected;
    assert_eq!(host.send(&a(), &ask(0, 0)).good()[6..8], [0, 0]);
}

#[test]
fn disc_track_and_mechanism() {
    let mut host = Host::optical(300);
    let disc = host.send(&a(), &[0x51, 0, 0, 0, 0, 0, 0, 0, 255, 0]).good();
    assert_eq!(
        (disc.len(), &disc[..8]),
        (34, &[0, 32, 0x0e, 1, 1, 1, 1, 0x20][..])
    );
    host.send(&a(), &[0x51, 1, 0, 0, 0, 0, 0, 0, 255, 0])
        .illegal(Code::INVALID_FIELD);
    let track = host.send(&a(), &[0x52, 1, 0, 0, 0, 1, 0, 0, 255, 0]).good();
    assert_eq!((track.len(), &track[24..28]), (36, &[0, 0, 1, 0x2c][..]));
    host.send(&a(), &[0x52, 0, 0, 0, 1, 0x2b, 0, 0, 255, 0])
        .good();
    host.send(&a(), &[0x52, 0, 0, 0, 1, 0x2c, 0, 0, 255, 0])
        .illegal(Code::INVALID_FIELD);
    host.send(&a(), &[0x52, 1, 0, 0, 0, 2, 0, 0, 255, 0])
        .illegal(Code::INVALID_FIELD);
    let mechanism = [0xbd, 0, 0, 0, 0, 0, 0, 0, 0, 8, 0, 0];
    assert_eq!(host.send(&a(), &mechanism).good(), [0, 0, 0, 0, 0, 1, 0, 0]);
    host.unit.medium = Medium::Ejected;
    assert_eq!(host.send(&a(), &mechanism).good()[1], 0x10);
}

#[test]
fn capabilities_page_follows_the_lock() {
    let mut host = Host::optical(300);
    let page = |host: &mut Host| {
        host.send(&a(), &[0x5a, 0, 0x2a, 0, 0, 0, 0, 0, 255, 0])
            .good()
    };
    let data = page(&mut host);
    assert_eq!(
        (data.len(), &data[..8]),
        (8 + 22, &[0, 28, 0, 0, 0, 0, 0, 0][..])
    );
    assert_eq!((data[8], data[9], data[14]), (0x2a, 20, 0x29));
    host.send(&a(), &[0x1e, 0, 0, 0, 1, 0]).good();
    assert_eq!(page(&mut host)[14], 0x2b);
    let six = host.send(&a(), &[0x1a, 8, 0x2a, 0, 255, 0]).good();
    assert_eq!(six.len(), 4 + 22);
}

#[test]
fn eject_and_load() {
    let mut host = Host::optical(300);
    host.send(&a(), &[0x1b, 0, 0, 0, 2, 0]).good();
    assert!(host.log.is_empty(), "nothing to flush");
    host.send(&a(), &[0x1b, 0, 0, 0, 1, 0])
        .check(Key::NotReady, Code::NO_MEDIUM_OPEN);
    host.send(&a(), &[0x1b, 0, 0, 0, 3, 0]).good();
    host.send(&a(), &TEST_UNIT_READY).good();
}

fn read_cd(lba: u8, blocks: u8, parts: u8) -> [u8; 12] {
    [0xbe, 0, 0, 0, 0, lba, 0, 0, blocks, parts, 0, 0]
}

#[test]
fn sectors_of_a_cd_whole_and_in_part() {
    let mut host = Host::optical(300);
    host.bytes[16 * 2048..17 * 2048].fill(0xcd);
    let data = host.send(&a(), &read_cd(16, 1, 0x10)).good();
    assert_eq!(data, vec![0xcd; 2048]);
    let whole = host.send(&a(), &read_cd(15, 2, 0xf8)).good();
    assert_eq!(whole.len(), 2 * 2352);
    assert_eq!(whole[2352 + 12..2352 + 18], [0, 2, 0x16, 1, 0xcd, 0xcd]);
    // By time: 2 s 16 frames to 2 s 17 frames.
    let time = [0xb9, 0, 0, 0, 2, 16, 0, 2, 17, 0xf8, 0, 0];
    assert_eq!(host.send(&a(), &time).good(), whole[2352..]);
    assert!(host.send(&a(), &read_cd(16, 0, 0x10)).good().is_empty());
    assert!(host.send(&a(), &read_cd(16, 1, 0)).good().is_empty());
    host.send(&a(), &[0xbe, 0, 0, 0, 1, 43, 0, 0, 2, 0x10, 0, 0])
        .illegal(Code::LBA_RANGE);
    // Audio; error pointers; a subchannel; too many to be put together; before the disc; backwards.
    host.send(&a(), &[0xbe, 4, 0, 0, 0, 16, 0, 0, 1, 0x10, 0, 0])
        .illegal(Code(0x6400));
    for wrong in [
        read_cd(0, 1, 0x12),
        [0xbe, 0, 0, 0, 0, 0, 0, 0, 1, 0x10, 1, 0],
        read_cd(0, 255, 0xf8),
        [0xb9, 0, 0, 0, 1, 74, 0, 2, 1, 0x10, 0, 0],
        [0xb9, 0, 0, 0, 2, 75, 0, 3, 1, 0x10, 0, 0],
        [0xb9, 0, 0, 0, 2, 9, 0, 2, 8, 0x10, 0, 0],
    ] {
        host.send(&a(), &wrong).illegal(Code::INVALID_FIELD);
    }
    // A DVD has no such sectors, but the data can be asked for.
    host.unit.blocks = 2_000_000;
    host.send(&a(), &read_cd(16, 1, 0xf8)).illegal(Code(0x6400));
    host.send(&a(), &read_cd(16, 1, 0x10)).good();
}

#[test]
fn the_structure_of_a_dvd() {
    let mut host = Host::optical(300);
    let ask = |format: u8, allocation: u16| {
        let [high, low] = allocation.to_be_bytes();
        [0xad, 0, 0, 0, 0, 0, 0, format, high, low, 0, 0]
    };
    host.send(&a(), &ask(0, 4096)).illegal(Code(0x3002));
    host.unit.blocks = 2_000_000;
    let physical = host.send(&a(), &ask(0, 4096)).good();
    assert_eq!((physical.len(), &physical[..2]), (2052, &[8, 2][..]));
    assert_eq!(physical[8..16], [0, 3, 0, 0, 0, 0x21, 0x84, 0x7f]);
    let list = host.send(&a(), &ask(0xff, 4096)).good();
    for entry in list[4..].chunks(4) {
        let len = usize::from(entry[2]) << 8 | usize::from(entry[3]);
        let structure = host.send(&a(), &ask(entry[0], 4096)).good();
        assert_eq!(structure.len(), len, "{entry:02x?}");
    }
    assert_eq!(host.send(&a(), &ask(0, 20)).good(), physical[..20]);
    host.send(&a(), &ask(2, 4096)).illegal(Code::INVALID_FIELD);
}

#[test]
fn keys_speeds_and_positions() {
    let mut host = Host::optical(300);
    let key = |format: u8| [0xa4, 0, 0, 0, 0, 0, 0, 0, 0, 8, format, 0];
    assert_eq!(host.send(&a(), &key(8)).good(), [0, 6, 0, 0, 0, 0, 0, 0]);
    host.send(&a(), &key(0)).illegal(Code::INVALID_FIELD);
    let speed = |most: u8, kind: u8| [0xac, 0, 0, 0, 0, 0, 0, 0, 0, most, kind, 0];
    let told = host.send(&a(), &speed(4, 0)).good();
    assert_eq!((told.len(), &told[..4]), (24, &[0, 0, 0, 20][..]));
    assert_eq!(told[16..20], [0, 0, 1, 0x2b], "to the last block");
    assert_eq!(host.send(&a(), &speed(0, 0)).good().len(), 8);
    assert_eq!(host.send(&a(), &speed(4, 3)).good().len(), 8);
    host.send(&a(), &speed(4, 1)).illegal(Code::INVALID_FIELD);
    let streaming = [0xb6, 0, 0, 0, 0, 0, 0, 0, 0, 0, 28, 0];
    host.out(&a(), &streaming, &[0; 28]).good();
    let position = |wanted: u8, format: u8| [0x42, 2, wanted, format, 0, 0, 1, 0, 255, 0];
    assert_eq!(host.send(&a(), &position(0, 1)).good(), [0, 0x15, 0, 0]);
    let track = host.send(&a(), &position(0x40, 1)).good();
    assert_eq!(track[4..], [1, 0x14, 1, 1, 0, 0, 2, 0, 0, 0, 0, 0]);
    assert_eq!(host.send(&a(), &position(0x40, 2)).good().len(), 24);
    host.send(&a(), &position(0x40, 9))
        .illegal(Code::INVALID_FIELD);
}

#[test]
fn the_lock_is_there_in_two_kinds() {
    let mut host = Host::optical(300);
    let prevent = |kind: u8| [0x1e, 0, 0, 0, kind, 0];
    let eject = [0x1b, 0, 0, 0, 2, 0];
    for (lock, release) in [(1, 0), (3, 2)] {
        host.send(&a(), &prevent(lock)).good();
        host.send(&a(), &eject).illegal(Code::REMOVAL_PREVENTED);
        host.send(&a(), &prevent(release)).good();
        host.send(&a(), &eject).good();
        host.send(&a(), &[0x1b, 0, 0, 0, 3, 0]).good();
    }
    let mut disk = Host::disk(100);
    disk.send(&a(), &prevent(3)).illegal(Code::INVALID_FIELD);
}
