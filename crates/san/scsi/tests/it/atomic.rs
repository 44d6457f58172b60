//! WRITE ATOMIC(16): what it may ask for, and what it asks of the disk.

use scsi::sense::{Code, Key};
use scsi::{DiskOp, Fault, Footprint, Kind, NexusState, Step, Task};

use crate::harness::{Host, a, block, inquiry, sixteen};

/// Some blocks, with a boundary where there is one.
fn cdb(lba: u64, blocks: u16, boundary: u16) -> [u8; 16] {
    let lengths = u32::from(boundary) << 16 | u32::from(blocks);
    sixteen(0x9c, 0, lba, lengths)
}

#[test]
fn it_is_one_atomic_operation_whatever_the_boundary() {
    let mut host = Host::disk(1000);
    for (value, boundary) in [(1, 0), (2, 1), (3, 8), (4, 2048)] {
        host.out(&a(), &cdb(7, 4, boundary), &block(value).repeat(4))
            .good();
        let wanted = DiskOp::Write {
            lba: 7,
            blocks: 4,
            data_offset: 0,
            fua: false,
            atomic: true,
        };
        assert_eq!(host.log.last(), Some(&wanted));
        assert_eq!(host.bytes[7 * 512..11 * 512], vec![value; 2048]);
    }
    let count = host.log.len();
    host.out(&a(), &cdb(1000, 0, 0), &[]).good();
    assert_eq!(host.log.len(), count, "nothing asked for, nothing done");
}

#[test]
fn nobody_reads_or_writes_there_meanwhile() {
    let host = Host::disk(1000);
    let (who, cdb) = (a(), cdb(7, 4, 0));
    let command = scsi::Command {
        cdb: &cdb,
        nexus: &who,
        read_only: false,
        data_out_len: 2048,
        data_in_len: 0,
        luns: &[0],
    };
    let (task, step) = Task::begin(&command, &host.unit, &mut NexusState::default());
    assert!(matches!(step, Step::Receive { len: 2048 }));
    assert_eq!(task.footprint(), Footprint::Exclusive(7, 4));
}

#[test]
fn it_keeps_to_what_the_page_tells() {
    let mut host = Host::with(Kind::Disk, 512, 10_000, true);
    let told = |host: &mut Host| {
        let page = host.send(&a(), &inquiry(Some(0xb0), 255)).good();
        let fields = page[44..].chunks(4);
        fields
            .map(|it| u32::from_be_bytes(it.try_into().unwrap()))
            .collect::<Vec<_>>()
    };
    assert_eq!(told(&mut host), [2048, 0, 0, 2048, 2048]);
    host.unit.physical_block_size = 4096;
    assert_eq!(told(&mut host), [2048, 8, 8, 2048, 2048]);
    host.unit.limits.max_atomic_write = 16;
    for (lba, blocks, boundary, byte) in [
        (1, 8, 0, 2),
        (0, 1, 0, 12),
        (0, 24, 0, 12),
        (0, 8, 24, 10),
        (0, 8, 4, 10),
    ] {
        let data = block(1).repeat(blocks.into());
        let sense = host
            .out(&a(), &cdb(lba, blocks, boundary), &data)
            .illegal(Code::INVALID_FIELD);
        assert_eq!(sense.field.map(|it| it.byte), Some(byte));
    }
    // Beyond the end is worse than too long.
    host.out(&a(), &cdb(9992, 24, 0), &block(1).repeat(24))
        .illegal(Code::LBA_RANGE);
    host.out(&a(), &cdb(8, 16, 16), &block(1).repeat(16)).good();
    host.unit.limits.max_atomic_write = 0;
    assert_eq!(told(&mut host), [0; 5]);
    host.out(&a(), &cdb(0, 8, 0), &block(1).repeat(8))
        .illegal(Code::INVALID_OPCODE);
}

#[test]
fn less_data_than_it_names_is_nothing_at_all() {
    let mut host = Host::disk(1000);
    host.out(&a(), &cdb(0, 4, 0), &block(1).repeat(3))
        .illegal(Code::DATA_LENGTH);
    assert!(host.log.is_empty());
    let mut protected = cdb(0, 4, 0);
    protected[1] = 0x20;
    host.out(&a(), &protected, &block(1).repeat(4))
        .illegal(Code::INVALID_FIELD);
    host.fail = Some(Fault::NoSpace);
    host.out(&a(), &cdb(0, 4, 0), &block(1).repeat(4))
        .check(Key::DataProtect, Code::NO_SPACE);
}
