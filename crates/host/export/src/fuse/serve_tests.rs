//! Messages of the kernel taken apart, and what is agreed on with it.

use super::*;

fn message(opcode: u32, fields: &[u8], data: &[u8]) -> ([u8; FRONT], Buffer, usize) {
    let length = wire::HEADER_BYTES + fields.len() + data.len();
    let head = Message::default()
        .u32(u32::try_from(length).expect("short"))
        .u32(opcode)
        .u64(9)
        .u64(wire::FILE)
        .zeroes(16)
        .0;
    let all = [&head, fields, data].concat();
    let mut front = [0; FRONT];
    let mut behind = Buffer::zeroed(1 << 20);
    let here = all.len().min(FRONT);
    front[..here].copy_from_slice(&all[..here]);
    behind[..all.len() - here].copy_from_slice(&all[here..]);
    (front, behind, length)
}

fn transfer(len: u32) -> Vec<u8> {
    Message::default()
        .u64(0)
        .u64(4096)
        .u32(len)
        .u32(0)
        .u64(0)
        .u32(0)
        .u32(0)
        .0
}

#[test]
fn a_small_write_leaves_the_buffer_and_a_long_one_takes_it() {
    for (len, taken) in [(4096_usize, false), (limits::FUSE_COPY_MAX + 512, true)] {
        let fields = transfer(u32::try_from(len).expect("short"));
        let contents = vec![7; len];
        let (front, mut data, length) = message(opcode::WRITE, &fields, &contents);
        let place = data.as_ptr();
        let request = Incoming::cut(&front, &mut data, length).expect("a write");
        assert_eq!(data.as_ptr() != place, taken);
        assert_eq!(data.len(), 1 << 20);
        assert_eq!(request.data.as_deref(), Some(&contents[..]));
    }
}

#[test]
fn messages_that_contradict_themselves_are_nothing() {
    let (front, mut data, length) = message(opcode::WRITE, &transfer(512), &[1; 512]);
    assert!(Incoming::cut(&front, &mut data, length - 1).is_none());
    let (front, mut data, length) = message(opcode::WRITE, &transfer(1024), &[1; 512]);
    assert!(Incoming::cut(&front, &mut data, length).is_none());
}

#[test]
fn a_long_body_is_put_together() {
    let body: Vec<u8> = (0..100).collect();
    let (front, mut data, length) = message(opcode::SETATTR, &body, b"");
    let request = Incoming::cut(&front, &mut data, length).expect("a request");
    assert_eq!(request.body, body);
}

#[test]
fn writes_are_whole_pages_and_blocks_that_the_volume_takes() {
    let mut shape = Shape {
        size: 1 << 30,
        block: 512,
        physical_block: 4096,
        transfer_max: 100_000,
        read_only: false,
        discard: true,
        volatile_cache: true,
        rotational: false,
    };
    assert_eq!(transfer_max(&shape), 98_304);
    shape.transfer_max = 64 << 20;
    assert_eq!(transfer_max(&shape), limits::FUSE_TRANSFER_MAX);
    let state = State {
        name: "disk".to_owned(),
        minor: 40,
        transfer_max: 1 << 20,
        resumable: true,
    };
    let init = Init {
        major: 7,
        minor: 40,
        abilities: ability::WANTED,
        readahead: 0,
    };
    assert_eq!(init_reply(&state, &init, ability::WANTED).0.len(), 64);
}
