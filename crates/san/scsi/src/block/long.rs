//! CDBs of 32 bytes: READ, VERIFY, WRITE, WRITE AND VERIFY, WRITE SAME. Each is its form of 16 bytes and tags of protection
//! information, which is not there to be compared with them.

use super::{read, verify, write, write_and_verify, write_same};
use crate::attention::NexusState;
use crate::command::Response;
use crate::opcodes::{Begun, Handler, Start};
use crate::wire::{Cdb, Writer};

/// Bytes of such a CDB, and what ADDITIONAL CDB LENGTH says of them.
const LEN: usize = 32;
const ADDITIONAL: u8 = 24;

/// Where fields of the short form stand in the long one: flags, address, count.
const PLACES: [(u16, u16); 3] = [(1, 10), (2, 12), (10, 28)];

pub(crate) fn long(start: &Start<'_>, state: &mut NexusState) -> Begun {
    let cdb = &start.cdb;
    // Zeros in place of what has not come would be another address, and another count.
    if cdb.u8(7) != ADDITIONAL || start.command.cdb.len() < LEN {
        return Err(Response::invalid_cdb(7, Some(7)));
    }
    let (code, handler): (u8, Handler) = match cdb.u16(8) {
        0x09 => (0x88, read),
        0x0a => (0x8f, verify),
        0x0b => (0x8a, write),
        0x0c => (0x8e, write_and_verify),
        _ => (0x93, write_same),
    };
    let mut short = Writer::new();
    short.u8(code).u8(cdb.u8(10)).u64(cdb.u64(12));
    short.u32(cdb.u32(28));
    let twin = Start {
        cdb: Cdb::new(&short.finish()),
        command: start.command,
        unit: start.unit,
    };
    handler(&twin, state).map_err(moved)
}

/// An error that points to the right byte.
fn moved(mut response: Response) -> Response {
    let sense = response.sense.as_mut();
    if let Some(field) = sense.and_then(|sense| sense.field.as_mut()) {
        let place = PLACES.iter().find(|(short, _)| *short == field.byte);
        field.byte = place.map_or(field.byte, |(_, long)| *long);
    }
    response
}
