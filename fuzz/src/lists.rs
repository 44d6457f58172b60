//! Harnesses of what initiators and files say in lists of their own: copies and tokens, the document beside a device.

use std::path::Path;
use std::sync::Arc;

use disk::Beside;
use scsi::erasing::{Erasing, Saved, Work};

use crate::command::choice::{FAILS, LATER, NEXUS, READ_ONLY, READS};
use crate::command::{Device, shape};

/// THIRD-PARTY COPY OUT and IN.
const OUT: u8 = 0x83;
const IN: u8 = 0x84;

/// Parameter lists of third-party copies within a LUN and between two. Input: the device's shape, then records of the
/// service action, a length (two bytes, big endian) and so many bytes of list. Each copy is then asked for its results.
///
/// The three bits above the service action say what goes wrong: the lowest that a step fails, the others which. An
/// optical drive does not copy: that bit of the shape makes the initiator a reader.
pub fn copy(data: &[u8]) {
    let _ = copied(data);
}

/// How many of the lists were carried out.
pub(crate) fn copied(data: &[u8]) -> usize {
    let Some((&shape, mut rest)) = data.split_first() else {
        return 0;
    };
    let mut well = 0;
    let mut device = Device::with_neighbour(shape & !shape::OPTICAL);
    let rights = READ_ONLY * (shape & shape::OPTICAL);
    // What is new to the nexus is told first.
    device.run(READS, &[0], &[]);
    while let Some((&[action, high, low], after)) = rest.split_first_chunk::<3>() {
        let length = usize::from(u16::from_be_bytes([high, low])).min(after.len());
        let (list, next) = after.split_at(length);
        let mut cdb = [0; 16];
        cdb[0] = OUT;
        cdb[1] = action & 0x1f;
        let wide = u32::try_from(list.len()).unwrap_or(0);
        cdb[10..14].copy_from_slice(&wide.to_be_bytes());
        // The list identifier of the longer form: results are asked for by it.
        cdb[6..10].copy_from_slice(&1_u32.to_be_bytes());
        let trouble = (action & LATER) | (action >> 2 & FAILS);
        well += usize::from(device.run(rights | trouble, &cdb, list));
        for results in [0, 1, 3, 4, 5, 7] {
            let mut cdb = [0; 16];
            cdb[0] = IN;
            cdb[1] = results;
            cdb[2] = list.first().copied().unwrap_or(0);
            cdb[5] = 1;
            cdb[12..14].copy_from_slice(&1024_u16.to_be_bytes());
            device.run(READS, &cdb, &[]);
        }
        rest = next;
    }
    well
}

/// What lies in files for a device: its key, and the document beside it, as it is and under a checksum that fits, which
/// whoever may write to the folder of an image can make. What is read writes back, and a unit with it answers: some
/// commands always, and the records of [`cdb`](fn@crate::cdb) that follow a zero behind the document.
pub fn beside(data: &[u8]) {
    let _ = understood(data);
}

/// Whether it is a document or a key.
pub(crate) fn understood(data: &[u8]) -> bool {
    let mut parts = data.splitn(2, |byte| *byte == 0);
    let (text, records) = (parts.next().unwrap_or_default(), parts.next());
    let path = Path::new("a.sanctum");
    let read = Beside::decode(path, text).or_else(|_| Beside::decode(path, &enveloped(text)));
    let Ok(document) = read else {
        return disk::Key::from_text(text).is_ok();
    };
    let written = serde_json::to_vec(&document).expect("it can be written");
    let again = Beside::decode(path, &enveloped(&written)).expect("it can be read again");
    assert_eq!(again, document, "a document that reads back as another");
    if let Some(saved) = document.erasing.clone() {
        comes_to_an_end(saved);
    }
    let mut device = restored(document);
    for (cdb, out) in [
        (&[0x03, 0, 0, 0, 0xff][..], &[][..]),
        (&[0x12, 1, 0x80, 0xff, 0xff], &[]),
        (&[0x12, 1, 0x83, 0xff, 0xff], &[]),
        (&[0xa3, 0x0a, 0, 0, 0, 0, 0, 0, 0xff, 0xff], &[]),
        (&[0x5e, 0, 0, 0, 0, 0, 0, 0xff, 0xff], &[]),
        (&[0x5e, 3, 0, 0, 0, 0, 0, 0xff, 0xff], &[]),
        (&[0x1a, 0, 0x3f, 0, 0xff], &[]),
        (&[0x2a, 0, 0, 0, 0, 1, 0, 0, 1], &[7; 512]),
        (&[0x28, 0, 0, 0, 0, 1, 0, 0, 1], &[]),
    ] {
        for nexus in 0..=NEXUS {
            device.run(nexus | READS, cdb, out);
        }
    }
    device.play(records.unwrap_or_default());
    true
}

/// A whole document with these contents.
fn enveloped(contents: &[u8]) -> Vec<u8> {
    let sum = crc_fast::crc32_iscsi(contents);
    let head = format!(
        r#"{{"format":"sanctum-beside","version":1,"checksum":"crc32c:{sum:08x}","beside":"#
    );
    [head.as_bytes(), contents, b"}"].concat()
}

/// Goes through the passes of an erasure, as the service does.
fn comes_to_an_end(mut saved: Saved) {
    const BLOCK: u32 = 512;
    while let Some(work) = saved.work(BLOCK) {
        if let Work::Write(block) | Work::Compare(block) = work {
            assert_eq!(block.len(), BLOCK as usize, "what is written over a block");
        }
        saved.pass = saved.pass.checked_add(1).expect("passes have an end");
    }
}

/// A device as it is after a start.
fn restored(document: Beside) -> Device {
    let mut device = Device::new(shape::THIN | shape::EQUIPPED | shape::GROUPS);
    let unit = &mut device.unit;
    let identity = Arc::make_mut(&mut unit.identity);
    (identity.serial, identity.naa) = (document.serial, document.naa);
    if let Some(saved) = document.reservations {
        let state = scsi::reservation::State::restore(saved);
        // What is restored is whole: it is the same after another restart.
        if let Some(saved) = state.saved() {
            assert_eq!(scsi::reservation::State::restore(saved), state, "restored");
        }
        unit.reservations = state.into();
    }
    unit.mode = scsi::mode::State::restore(document.mode.unwrap_or_default());
    unit.gate = document.gate.map(Into::into);
    unit.erasing = document.erasing.map(Erasing::restore);
    let paths = unit.paths.as_ref();
    unit.paths = paths.and_then(|paths| paths.with_chosen(&document.paths));
    device
}
