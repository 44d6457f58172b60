//! LOG SENSE, LOG SELECT, and how a thin unit tells of its space.

use std::sync::Arc;

use scsi::sense::Code;
use scsi::{Attention, Counted, Figures, Kind, Moved, Space};

use crate::harness::{Host, a, b, inquiry};

#[derive(Debug)]
struct Told(Counted, Option<Space>);

impl Figures for Told {
    fn counted(&self) -> Counted {
        self.0
    }

    fn space(&self) -> Option<Space> {
        self.1
    }
}

const fn moved(commands: u64) -> Moved {
    Moved {
        commands,
        bytes: commands * 1024,
        errors: 3,
        micros: 50,
    }
}

fn host(thin: bool) -> Host {
    let mut host = Host::with(Kind::Disk, 512, 100, thin);
    let counted = Counted {
        reading: moved(7),
        writing: moved(9),
    };
    let space = Space {
        available: (5 << 30) + 1,
        used: 3 << 20,
    };
    host.unit.figures = Some(Arc::new(Told(counted, thin.then_some(space))));
    host
}

fn sense(page: u8, subpage: u8, from: u16) -> [u8; 10] {
    let [high, low] = from.to_be_bytes();
    [0x4d, 0, 0x40 | page, subpage, 0, high, low, 4, 0, 0]
}

/// Parameters of a page by their codes.
fn parameters(data: &[u8]) -> Vec<(u16, Vec<u8>)> {
    assert_eq!(
        usize::from(data[2]) << 8 | usize::from(data[3]),
        data.len() - 4
    );
    let mut rest = &data[4..];
    let mut found = Vec::new();
    while !rest.is_empty() {
        let end = 4 + usize::from(rest[3]);
        found.push((
            u16::from_be_bytes([rest[0], rest[1]]),
            rest[4..end].to_vec(),
        ));
        rest = &rest[end..];
    }
    found
}

#[test]
fn every_page_that_is_listed_is_there_and_no_other() {
    for (mut host, want) in [
        (host(true), &[0x00, 0x02, 0x03, 0x0c, 0x19, 0x2f][..]),
        (host(false), &[0x00, 0x02, 0x03, 0x19, 0x2f]),
        (Host::disk(100), &[0x00, 0x02, 0x03, 0x19, 0x2f]),
        (Host::optical(100), &[0x00, 0x03, 0x19, 0x2f]),
    ] {
        assert_eq!(host.send(&a(), &sense(0, 0, 0)).good()[4..], *want);
        let all = host.send(&a(), &sense(0, 0xff, 0)).good();
        assert_eq!((all[0], all[1]), (0x40, 0xff));
        assert_eq!(all.len(), 4 + 2 * want.len() + 2);
        for page in 0..0x40 {
            let outcome = host.send(&a(), &sense(page, 0, 0));
            if want.contains(&page) {
                assert_eq!(outcome.good()[0], page);
            } else {
                outcome.illegal(Code::INVALID_FIELD);
            }
        }
        host.send(&a(), &sense(0x2f, 1, 0))
            .illegal(Code::INVALID_FIELD);
    }
}

#[test]
fn counters_are_told_and_begin_anew() {
    let mut host = host(true);
    let page = |host: &mut Host, page| parameters(&host.send(&a(), &sense(page, 0, 0)).good());
    let number = |bytes: &[u8]| u64::from_be_bytes(bytes.try_into().unwrap());
    let errors = page(&mut host, 0x02);
    assert_eq!((errors[0].0, number(&errors[0].1)), (5, 9 * 1024));
    assert_eq!((errors[1].0, number(&errors[1].1)), (6, 3));
    assert_eq!(number(&page(&mut host, 0x03)[0].1), 7 * 1024);
    let figures =
        |host: &mut Host| -> Vec<u64> { page(host, 0x19)[0].1.chunks(8).map(number).collect() };
    // Commands, blocks received and transmitted, microseconds.
    assert_eq!(figures(&mut host), [7, 9, 18, 14, 50, 50, 0, 0]);
    host.greet(&b());
    host.greet(&a());
    let select = |flags: u8, page: u8, len: u8| [0x4c, flags, page, 0, 0, 0, 0, 0, len, 0];
    host.send(&a(), &select(0, 0, 0)).good();
    assert_eq!(host.pending(&b()), []);
    host.send(&a(), &select(2, 0xc0, 0)).good();
    assert_eq!(host.pending(&b()), [Attention::LogChanged]);
    assert_eq!(host.pending(&a()), []);
    assert_eq!(figures(&mut host), [0; 8]);
    for wrong in [select(3, 0, 0), select(2, 0x19, 0), select(0, 0, 4)] {
        host.out(&a(), &wrong, &[0; 4]).illegal(Code::INVALID_FIELD);
    }
}

#[test]
fn parameters_from_a_code_on() {
    let mut host = host(true);
    let from = |host: &mut Host, code| host.send(&a(), &sense(0x0c, 0, code));
    assert_eq!(parameters(&from(&mut host, 2).good())[0].0, 2);
    from(&mut host, 3).illegal(Code::INVALID_FIELD);
    host.send(&a(), &[0x4d, 1, 0x40, 0, 0, 0, 0, 4, 0, 0])
        .illegal(Code::INVALID_FIELD);
}

#[test]
fn space_is_counted_in_sets_that_one_page_tells_of() {
    for block_size in [512, 4096] {
        let mut host = host(true);
        host.unit.block_size = block_size;
        let exponent = host.send(&a(), &inquiry(Some(0xb2), 255)).good()[4];
        assert_eq!(block_size << exponent, 1 << 20);
        let space = parameters(&host.send(&a(), &sense(0x0c, 0, 0)).good());
        // Of all; of this unit alone.
        assert_eq!(space[0], (1, vec![0, 0, 0x14, 0, 2, 0, 0, 0]));
        assert_eq!(space[1], (2, vec![0, 0, 0, 3, 1, 0, 0, 0]));
    }
    // Where nothing is known of space there are no thresholds.
    assert_eq!(
        Host::disk(1).send(&a(), &inquiry(Some(0xb2), 255)).good()[4],
        0
    );
}

#[test]
fn the_threshold_is_told_and_is_the_operators() {
    let mut host = host(true);
    let cdb = |control: u8| [0x1a, 8, control << 6 | 0x1c, 0x02, 255, 0];
    let threshold = |host: &mut Host, control| host.send(&a(), &cdb(control)).good()[20..].to_vec();
    assert_eq!(threshold(&mut host, 0), [0; 8]);
    host.unit.space_threshold = 9 << 30;
    assert_eq!(threshold(&mut host, 0), [0x82, 1, 0, 0, 0, 0, 0x24, 0]);
    assert_eq!(threshold(&mut host, 1), [0; 8]);
}
