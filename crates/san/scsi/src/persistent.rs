//! PERSISTENT RESERVE IN and OUT, and the RESERVE and RELEASE of SPC-2, as commands. What they mean is
//! in [`crate::reservation`] and [`crate::change`].

use crate::attention::NexusState;
use crate::change::{Change, Legacy};
use crate::command::Response;
use crate::job::Job;
use crate::listed::Listed;
use crate::opcodes::{Begun, Start};
use crate::reservation;
use crate::unit::Unit;

/// While RESERVE holds the unit, the persistent kind conflicts for everybody, its holder included.
fn no_legacy(unit: &Unit) -> Result<(), Response> {
    match unit.legacy {
        Some(_) => Err(Response::conflict()),
        None => Ok(()),
    }
}

pub(crate) fn reserve_in(start: &Start<'_>, _: &mut NexusState) -> Begun {
    no_legacy(start.unit)?;
    let cdb = &start.cdb;
    let bytes = reservation::read(&start.unit.reservations, cdb.u8(1) & 0x1f);
    match bytes {
        Some(bytes) => Ok(Job::data(bytes, u32::from(cdb.u16(7)))),
        None => Err(Response::invalid_cdb(1, Some(4))),
    }
}

pub(crate) fn reserve_out(start: &Start<'_>, _: &mut NexusState) -> Begun {
    no_legacy(start.unit)?;
    let list = reservation::precheck(&start.cdb).map_err(Response::check)?;
    Listed::of(start, list, |cdb, list, unit| {
        let out = reservation::parse(cdb, list, &unit.identity.ports).map_err(Response::check)?;
        Ok(Some(Change::Reservation(out)))
    })
}

/// RESERVE(6), RESERVE(10), RELEASE(6), RELEASE(10): of the whole unit, for the sender.
pub(crate) fn legacy(start: &Start<'_>, _: &mut NexusState) -> Begun {
    let cdb = &start.cdb;
    // Third parties, long identifiers and extents are obsolete.
    if cdb.bit(1, 0x10) {
        return Err(Response::invalid_cdb(1, Some(4)));
    }
    if cdb.bit(1, 0x03) {
        return Err(Response::invalid_cdb(1, Some(1)));
    }
    let legacy = match cdb.opcode() {
        0x16 | 0x56 => Legacy::Reserve,
        _ => Legacy::Release,
    };
    Ok(Job::Change(Change::Legacy(legacy)))
}
