//! Tokens that stand for blocks, and copies by them.

use super::*;

fn ranges(ranges: &[(u64, u32)]) -> Vec<u8> {
    let mut out = Vec::new();
    for (lba, blocks) in ranges {
        out.extend_from_slice(&lba.to_be_bytes());
        out.extend_from_slice(&blocks.to_be_bytes());
        out.extend_from_slice(&[0; 4]);
    }
    out
}

fn finished(mut list: Vec<u8>, field: usize, ranges: &[u8]) -> Vec<u8> {
    list[field..field + 2].copy_from_slice(&(ranges.len() as u16).to_be_bytes());
    list.extend_from_slice(ranges);
    let len = (list.len() - 2) as u16;
    list[..2].copy_from_slice(&len.to_be_bytes());
    list
}

pub(super) fn populate_list(of: &[(u64, u32)]) -> Vec<u8> {
    finished(vec![0; 16], 14, &ranges(of))
}

pub(super) fn write_list(token: &[u8], offset: u64, to: &[(u64, u32)]) -> Vec<u8> {
    let mut list = vec![0; 536];
    list[8..16].copy_from_slice(&offset.to_be_bytes());
    list[16..16 + token.len()].copy_from_slice(token);
    finished(list, 534, &ranges(to))
}

impl Array {
    fn populate(&mut self, who: &Nexus, lun: usize, of: &[(u64, u32)]) -> Outcome {
        let list = populate_list(of);
        self.run(who, lun, &out(0x10, 77, list.len()), &list)
    }

    /// POPULATE TOKEN, and the token.
    pub(super) fn token(&mut self, who: &Nexus, lun: usize, of: &[(u64, u32)]) -> Vec<u8> {
        self.populate(who, lun, of).good();
        let data = self.run(who, lun, &ask(7, 77, false, 1024), &[]).good();
        assert_eq!((data[4], data[5], data[15]), (0x10, 1, 0xf1));
        let blocks: u32 = of.iter().map(|range| range.1).sum();
        assert_eq!(data[16..24], u64::from(blocks).to_be_bytes());
        assert_eq!(data[32..38], [0, 0, 2, 2, 0, 0]);
        assert_eq!(data.len(), 38 + 512);
        data[38..].to_vec()
    }

    fn write(&mut self, who: &Nexus, lun: usize, list: &[u8]) -> Outcome {
        self.run(who, lun, &out(0x11, 78, list.len()), list)
    }

    /// COPY OPERATION STATUS and the blocks copied of the last WRITE USING TOKEN.
    fn written(&mut self, who: &Nexus, lun: usize) -> (u8, u64) {
        let data = self.run(who, lun, &ask(7, 78, false, 1024), &[]).good();
        assert_eq!((data[4], data[15]), (0x11, 0xf1));
        (
            data[5],
            u64::from_be_bytes(data[16..24].try_into().unwrap()),
        )
    }
}

#[test]
fn tokens_carry_blocks_from_lun_to_lun() {
    let mut array = Array::thin(400);
    let data = array.fill(0, 0, 200, 1);
    let token = array.token(&a(), 0, &[(10, 30), (100, 50)]);
    assert_eq!(token[..8], [0, 0x80, 0, 1, 0, 0, 1, 0xf8]);
    let list = write_list(&token, 0, &[(300, 35), (0, 45)]);
    array.write(&a(), 1, &list).good();
    assert_eq!(array.written(&a(), 1), (1, 80));
    let whole = [&data[10 * 512..40 * 512], &data[100 * 512..150 * 512]].concat();
    let copied = [array.blocks(1, 300, 35), array.blocks(1, 0, 45)].concat();
    assert!(copied == whole);
    // A part of it, to the LUN that it is of.
    let list = write_list(&token, 25, &[(300, 10)]);
    array.write(&a(), 0, &list).good();
    assert!(array.blocks(0, 300, 10) == &whole[25 * 512..35 * 512]);
}

#[test]
fn the_token_of_zeros_is_known_to_all() {
    let mut array = Array::thin(400);
    array.fill(0, 0, 400, 1);
    let list = write_list(
        &[0xff, 0xff, 0, 1, 0, 0, 1, 0xf8],
        0,
        &[(10, 20), (100, 200)],
    );
    array.write(&a(), 0, &list).good();
    assert_eq!(array.written(&a(), 0), (1, 220));
    for (lba, blocks) in [(10, 20), (100, 200)] {
        assert!(array.blocks(0, lba, blocks).iter().all(|b| *b == 0));
        assert!(!array.luns[0].mapped[lba..lba + blocks].iter().any(|m| *m));
    }
    assert!(array.blocks(0, 30, 70).iter().all(|b| *b != 0));
}

#[test]
fn a_token_dies_with_the_first_write_to_what_it_stands_for() {
    let mut caw = sixteen(0x89, 0, 119, 0);
    caw[13] = 1;
    let unmap = {
        let mut list = vec![0, 22, 0, 16, 0, 0, 0, 0];
        list.extend(ranges(&[(119, 1)]));
        list
    };
    let writes: [(&str, Vec<u8>, Vec<u8>); 6] = [
        (
            "WRITE",
            ten(0x2a, 0, 119, 2).to_vec(),
            [block(1), block(1)].concat(),
        ),
        ("WRITE SAME", sixteen(0x93, 0, 90, 11).to_vec(), block(1)),
        ("zeros", sixteen(0x93, 1, 100, 1).to_vec(), Vec::new()),
        ("UNMAP", ten(0x42, 0, 0, 24).to_vec(), unmap),
        ("ORWRITE", sixteen(0x8b, 0, 110, 1).to_vec(), block(1)),
        (
            "COMPARE AND WRITE",
            caw.to_vec(),
            [block(0), block(1)].concat(),
        ),
    ];
    for (name, cdb, data) in writes {
        let mut array = Array::thin(400);
        let token = array.token(&a(), 0, &[(100, 20)]);
        let list = write_list(&token, 0, &[(0, 20)]);
        // What is beside them changes nothing, nor does a read, nor a write of the same blocks elsewhere.
        let beside = [block(1), block(1)].concat();
        noted(&mut array.luns[0], &ten(0x2a, 0, 98, 2), &beside);
        noted(&mut array.luns[0], &ten(0x2a, 0, 120, 2), &beside);
        noted(&mut array.luns[0], &ten(0x28, 0, 100, 20), &[]);
        noted(&mut array.luns[1], &ten(0x2a, 0, 100, 2), &beside);
        array.write(&a(), 1, &list).good();
        noted(&mut array.luns[0], &cdb, &data);
        array.write(&a(), 1, &list).illegal(REVOKED);
        assert_eq!(array.written(&a(), 1), (2, 0), "{name}");
    }
}

/// A command of somebody else, whose disk operations are noted as the service notes them.
fn noted(host: &mut Host, cdb: &[u8], data: &[u8]) {
    let begun = host.log.len();
    let unit = host.unit.clone();
    host.run(&b(), cdb, data, u32::MAX).good();
    for op in &host.log[begun..] {
        unit.note_write(op);
    }
}

#[test]
fn what_changes_while_it_is_copied_by_token_is_not_copied() {
    let mut array = Array::thin(60_000);
    array.fill(0, 0, 40_000, 1);
    let token = array.token(&a(), 0, &[(0, 40_000)]);
    array.hook = Box::new(|luns, errand| {
        // While the second piece is read.
        if errand == 4 {
            noted(&mut luns[0], &ten(0x2a, 0, 39_999, 1), &block(0xee));
        }
    });
    let list = write_list(&token, 0, &[(0, 40_000)]);
    array.write(&a(), 1, &list).illegal(REVOKED);
    let (status, blocks) = array.written(&a(), 1);
    assert_eq!((status, blocks), (2, 2048));
    assert_eq!(array.blocks(1, 0, 2048), array.blocks(0, 0, 2048));
    assert!(array.blocks(1, 2048, 40_000 - 2048).iter().all(|b| *b == 0));
}

#[test]
fn a_write_that_had_begun_before_the_token_is_found_at_the_barrier() {
    let mut host = Host::disk(100);
    let cdb = ten(0x2a, 0, 10, 4);
    let data = vec![1; 2048];
    let who = b();
    let command = Command {
        cdb: &cdb,
        nexus: &who,
        read_only: false,
        data_out_len: 2048,
        data_in_len: 0,
        luns: &[0],
    };
    let (mut writing, _) = Task::begin(&command, &host.unit, &mut NexusState::default());
    let step = writing.resume(Resume::DataOut(&data), &host.unit, &who);
    assert!(matches!(step, Step::Disk(_)));
    for (of, dead) in [
        ((0, 10), false),
        ((0, 11), true),
        ((13, 1), true),
        ((14, 9), false),
    ] {
        let list = populate_list(&[of]);
        let cdb = out(0x10, 1, list.len());
        let command = Command {
            cdb: &cdb,
            data_out_len: list.len() as u32,
            ..command
        };
        let state = host.states.entry(who.clone()).or_default();
        let (mut task, _) = Task::begin(&command, &host.unit, state);
        let step = task.resume(Resume::DataOut(&list), &host.unit, &who);
        let Step::Change(change) = step else {
            panic!("{step:?}");
        };
        host.change(&who, &change).unwrap();
        writing.note_write(&host.unit);
        let step = task.resume(Resume::Changed(Ok(())), &host.unit, &who);
        let Step::Done(response) = step else {
            panic!("{step:?}");
        };
        let wanted = if dead { Status::Busy } else { Status::Good };
        assert_eq!(response.status, wanted, "{of:?}");
    }
}

#[test]
fn no_token_comes_of_a_medium_that_is_being_erased() {
    let mut host = Host::disk(100);
    let (who, list) = (a(), populate_list(&[(0, 10)]));
    let cdb = out(0x10, 1, list.len());
    let command = Command {
        cdb: &cdb,
        nexus: &who,
        read_only: false,
        data_out_len: list.len() as u32,
        data_in_len: 0,
        luns: &[0],
    };
    let (mut task, _) = Task::begin(&command, &host.unit, &mut NexusState::default());
    let step = task.resume(Resume::DataOut(&list), &host.unit, &who);
    let Step::Change(late) = step else {
        panic!("{step:?}");
    };
    // Another initiator's FORMAT UNIT has its turn first.
    let order = scsi::erasing::Order {
        method: scsi::erasing::Method::Format,
        unrestricted: false,
    };
    host.change(&b(), &scsi::Change::Erase(order)).unwrap();
    let refused = host.change(&who, &late).unwrap_err();
    assert_eq!(refused.sense.unwrap().code, scsi::erasing::FORMATTING);
    assert!(host.unit.rods.is_empty());
}

#[test]
fn a_token_belongs_to_one_initiator_and_to_luns_of_its_map() {
    let mut array = Array::thin(100);
    array.fill(0, 0, 100, 1);
    let token = array.token(&a(), 0, &[(0, 10)]);
    let list = write_list(&token, 0, &[(0, 10)]);
    array.write(&b(), 1, &list).illegal(UNKNOWN);
    // One byte of its secret is another one.
    let mut guessed = token.clone();
    guessed[130] ^= 1;
    array
        .write(&a(), 1, &write_list(&guessed, 0, &[(0, 10)]))
        .illegal(UNKNOWN);
    let mut other = token;
    other[3] = 0;
    array
        .write(&a(), 1, &write_list(&other, 0, &[(0, 10)]))
        .illegal(Code(0x2301));
    // The same initiator by another path.
    let mut second = a();
    second.isid[5] = 9;
    array.write(&second, 1, &list).good();
    // CVE-2021-3139: the LUN has left the map.
    Arc::make_mut(&mut array.luns[0].unit.identity).naa[15] = 9;
    array.write(&a(), 1, &list).illegal(UNKNOWN);
}

#[test]
fn tokens_end_by_time_with_the_medium_and_when_they_are_used_up() {
    let mut array = Array::thin(100);
    let unused = |array: &mut Array, token: &[u8]| {
        let list = write_list(token, 0, &[(50, 10)]);
        array.write(&a(), 1, &list)
    };
    let second = Duration::from_secs(1);
    let token = array.token(&a(), 0, &[(0, 10)]);
    for _ in 0..60 {
        assert!(array.luns[0].unit.age_tokens(second).is_none());
    }
    // Using it is what keeps it.
    unused(&mut array, &token).good();
    assert!(array.luns[0].unit.age_tokens(60 * second).is_none());
    array.luns[0].unit = array.luns[0].unit.age_tokens(second).unwrap();
    assert!(array.luns[0].unit.rods.is_empty());
    unused(&mut array, &token).illegal(UNKNOWN);
    let token = array.token(&a(), 0, &[(0, 10)]);
    let applied = scsi::change::medium(&array.luns[0].unit, Medium::Present);
    array.luns[0].publish(applied);
    unused(&mut array, &token).illegal(UNKNOWN);
    // DEL_TKN.
    let token = array.token(&a(), 0, &[(0, 10)]);
    let mut list = write_list(&token, 0, &[(50, 10)]);
    list[2] = 2;
    array.write(&a(), 1, &list).good();
    array.write(&a(), 1, &list).illegal(REVOKED);
}

#[test]
fn a_token_does_not_end_while_it_is_copied_by() {
    let mut array = Array::thin(60_000);
    array.fill(0, 0, 40_000, 1);
    let token = array.token(&a(), 0, &[(0, 40_000)]);
    array.hook = Box::new(|luns, _| {
        let aged = luns[0].unit.age_tokens(Duration::from_secs(20));
        assert!(aged.is_none(), "it has ended");
    });
    let list = write_list(&token, 0, &[(0, 40_000)]);
    array.write(&a(), 1, &list).good();
}

#[test]
fn tokens_are_few() {
    let mut array = Array::thin(300);
    let first = array.token(&a(), 0, &[(0, 10)]);
    for lba in 0..15 {
        array.token(&a(), 0, &[(lba, 10)]);
    }
    array.luns[0].unit.age_tokens(Duration::from_secs(1));
    let list = write_list(&first, 0, &[(50, 10)]);
    array.write(&a(), 1, &list).good();
    // One more takes the place of one that has rested longer.
    array.token(&a(), 0, &[(0, 10)]);
    assert_eq!(array.luns[0].unit.rods.len(), 16);
    array.write(&a(), 1, &list).good();
    for initiator in 'c'..='i' {
        for _ in 0..16 {
            array.token(&crate::harness::nexus(initiator, 1), 0, &[(0, 10)]);
        }
    }
    assert_eq!(array.luns[0].unit.rods.len(), 128);
    array.populate(&b(), 0, &[(0, 10)]).illegal(Code(0x550d));
    array.populate(&a(), 0, &[(0, 10)]).good();
}

#[test]
fn a_copy_by_token_ends_before_patience_does() {
    let mut array = Array::thin(60_000);
    array.fill(0, 0, 40_000, 1);
    let token = array.token(&a(), 0, &[(0, 40_000)]);
    let mut done = 0;
    let mut rounds = 0;
    while done < 40_000 {
        array.errands = 0;
        array.late_from = 1;
        let left = 40_000 - done;
        let list = write_list(&token, done, &[(done, left as u32)]);
        array.write(&a(), 1, &list).good();
        let (status, blocks) = array.written(&a(), 1);
        assert_eq!(status, if blocks == left { 1 } else { 4 });
        assert!(blocks > 0, "each comes some way");
        done += blocks;
        rounds += 1;
    }
    assert_eq!(rounds, 20, "one MiB each");
    assert!(array.blocks(1, 0, 40_000) == array.blocks(0, 0, 40_000));
    // EXTENDED COPY has nobody who would go on.
    array.errands = 0;
    let list = array.listed(1, &[segment((0, 0), (1, 0), 40_000)]);
    array.copy(&a(), 0, &list).good();
}

#[test]
fn token_lists_that_are_wrong_are_refused() {
    let mut array = Array::thin(100);
    let token = array.token(&a(), 0, &[(0, 10)]);
    let with = |mut list: Vec<u8>, at: usize, value: u8| {
        list[at] = value;
        list
    };
    let good = populate_list(&[(0, 10)]);
    let cases: [(&str, Vec<u8>, u16); 9] = [
        ("no ranges", populate_list(&[]), 0x2600),
        ("too many", populate_list(&[(0, 0); 65]), 0x1a00),
        ("beyond the end", populate_list(&[(95, 6)]), 0x2100),
        ("beyond all", populate_list(&[(u64::MAX, 6)]), 0x2100),
        ("a block twice", populate_list(&[(5, 6), (0, 6)]), 0x2600),
        ("living for ever", with(good.clone(), 4, 1), 0x2600),
        ("cut", good[..31].to_vec(), 0x1a00),
        ("shorter than it says", with(good.clone(), 1, 20), 0x1a00),
        (
            "of a type that we do not have",
            with(with(good, 2, 2), 9, 1),
            0x2301,
        ),
    ];
    for (name, list, code) in cases {
        let outcome = array.run(&a(), 0, &out(0x10, 1, list.len()), &list);
        assert_eq!(outcome.sense().code, Code(code), "{name}");
    }
    let good = write_list(&token, 0, &[(50, 10)]);
    let cases: [(&str, usize, Vec<u8>, u16); 5] = [
        ("in the background", 1, with(good, 2, 1), 0x2600),
        (
            "more than there is",
            1,
            write_list(&token, 0, &[(50, 11)]),
            0x2600,
        ),
        (
            "an offset behind it",
            1,
            write_list(&token, 10, &[(50, 1)]),
            0x2600,
        ),
        (
            "beyond the end",
            1,
            write_list(&token, 0, &[(95, 6)]),
            0x2100,
        ),
        ("onto itself", 0, write_list(&token, 0, &[(9, 10)]), 0x260c),
    ];
    for (name, lun, list, code) in cases {
        let outcome = array.write(&a(), lun, &list);
        assert_eq!(outcome.sense().code, Code(code), "{name}");
    }
    // Nothing is no error.
    array.run(&a(), 0, &out(0x10, 1, 0), &[]).good();
    array.run(&a(), 0, &out(0x11, 1, 0), &[]).good();
}
