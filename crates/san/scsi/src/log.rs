//! LOG SENSE and LOG SELECT: what was counted, and how much space a thin unit still has.
//!
//! All values are cumulative, and none is kept over a restart: SP is refused. LOG SELECT can only begin the
//! counting anew, for all pages at once.

use crate::attention::{Attention, NexusState};
use crate::change::{Applied, Change, Selector};
use crate::command::Response;
use crate::figures::{Counted, Moved, Space};
use crate::job::Job;
use crate::limits;
use crate::nexus::Nexus;
use crate::opcodes::{Begun, Start};
use crate::reservation::Access;
use crate::unit::{Kind, Unit};
use crate::wire::{self, Writer};

/// Pages.
const SUPPORTED: u8 = 0x00;
const WRITE_ERRORS: u8 = 0x02;
const READ_ERRORS: u8 = 0x03;
const PROVISIONING: u8 = 0x0c;
const STATISTICS: u8 = 0x19;
const EXCEPTIONS: u8 = 0x2f;

/// All subpages.
const ALL_SUBPAGES: u8 = 0xff;

/// Control byte of a parameter: the target does not save it, and it is a counter.
const COUNTER: u8 = 0x20;
/// The same of a parameter that is a list of fields.
const FIELDS: u8 = 0x23;

/// Pages of a unit, ascending.
fn pages(unit: &Unit) -> impl Iterator<Item = u8> {
    let disk = unit.kind == Kind::Disk;
    let thin = provisioning(unit).is_some();
    [
        (SUPPORTED, true),
        (WRITE_ERRORS, disk),
        (READ_ERRORS, true),
        (PROVISIONING, thin),
        (STATISTICS, true),
        (EXCEPTIONS, true),
    ]
    .into_iter()
    .filter_map(|(page, there)| there.then_some(page))
}

/// Space of a thin unit, as far as it is known.
pub(crate) fn provisioning(unit: &Unit) -> Option<Space> {
    let figures = unit.figures.as_ref().filter(|_| unit.thin)?;
    figures.space()
}

/// THRESHOLD EXPONENT: how many blocks are counted together where space is told, as an exponent of two.
pub(crate) fn threshold_exponent(unit: &Unit) -> u8 {
    let blocks = limits::THRESHOLD_SET_BYTES.checked_div(unit.block_size);
    u8::try_from(blocks.unwrap_or(1).max(1).ilog2()).unwrap_or(0)
}

/// Bytes as a count of threshold sets.
pub(crate) fn threshold_sets(bytes: u64) -> u32 {
    let sets = bytes.checked_div(u64::from(limits::THRESHOLD_SET_BYTES));
    u32::try_from(sets.unwrap_or(0)).unwrap_or(u32::MAX)
}

/// Parameters: codes with their bytes, ascending.
type Parameters = Vec<(u16, u8, Vec<u8>)>;

fn fields(values: &[u64]) -> Vec<u8> {
    let mut out = Writer::new();
    for value in values {
        out.u64(*value);
    }
    out.finish()
}

fn errors(moved: Moved) -> Parameters {
    // Total bytes processed; total uncorrected errors.
    vec![
        (0x0005, COUNTER, fields(&[moved.bytes])),
        (0x0006, COUNTER, fields(&[moved.errors])),
    ]
}

/// Commands, blocks and times; of what is weighted by how many ran at once nothing is known.
fn statistics(counted: Counted, unit: &Unit) -> Parameters {
    let Counted { reading, writing } = counted;
    let block = u64::from(unit.block_size);
    let blocks = |moved: Moved| moved.bytes.checked_div(block).unwrap_or(0);
    let commands = [reading.commands, writing.commands];
    // Received is what was written.
    let blocks = [blocks(writing), blocks(reading)];
    let times = [reading.micros, writing.micros];
    let mut interval = Writer::new();
    // What the times are told in: 1 × 10^-6 seconds.
    interval.u32(6).u32(1);
    vec![
        (
            0x0001,
            FIELDS,
            fields(&[&commands[..], &blocks, &times, &[0, 0]].concat()),
        ),
        (0x0003, FIELDS, interval.finish()),
    ]
}

/// Space for new blocks, which others may take, too; and what the unit's blocks have.
fn resources(unit: &Unit) -> Parameters {
    let space = provisioning(unit).unwrap_or_default();
    let resource = |code: u16, bytes: u64, scope: u8| {
        let mut out = Writer::new();
        out.u32(threshold_sets(bytes)).u8(scope).u24(0);
        (code, FIELDS, out.finish())
    };
    vec![
        resource(0x0001, space.available, 0x02),
        resource(0x0002, space.used, 0x01),
    ]
}

fn parameters(unit: &Unit, page: u8) -> Parameters {
    let counted = unit
        .figures
        .as_ref()
        .map_or_else(Counted::default, |figures| figures.counted())
        .since(unit.counted_before);
    match page {
        WRITE_ERRORS => errors(counted.writing),
        READ_ERRORS => errors(counted.reading),
        PROVISIONING => resources(unit),
        STATISTICS => statistics(counted, unit),
        // Informational exceptions: none, and the temperature is not known.
        _ => vec![(0, FIELDS, vec![0, 0, 0xff, 0])],
    }
}

/// LOG SENSE. Whatever PC asks for, the values are cumulative: no thresholds are kept for counters.
pub(crate) fn sense(start: &Start<'_>, _: &mut NexusState) -> Begun {
    let (cdb, unit) = (&start.cdb, start.unit);
    if cdb.bit(1, 0x01) {
        return Err(Response::invalid_cdb(1, Some(0)));
    }
    let (page, subpage) = (cdb.u8(2) & 0x3f, cdb.u8(3));
    if !pages(unit).any(|known| known == page) {
        return Err(Response::invalid_cdb(2, Some(5)));
    }
    let mut out = Writer::new();
    match (page, subpage) {
        (SUPPORTED, 0) => {
            out.u8(SUPPORTED).u8(0).u16(0);
            pages(unit).for_each(|page| {
                out.u8(page);
            });
        }
        (SUPPORTED, ALL_SUBPAGES) => {
            out.u8(0x40).u8(ALL_SUBPAGES).u16(0);
            pages(unit).for_each(|page| {
                out.u8(page).u8(0);
            });
            out.u8(SUPPORTED).u8(ALL_SUBPAGES);
        }
        (page, 0) => {
            let from = cdb.u16(5);
            let mut parameters = parameters(unit, page);
            parameters.retain(|(code, ..)| *code >= from);
            if parameters.is_empty() {
                return Err(Response::invalid_cdb(5, Some(7)));
            }
            out.u8(page).u8(0).u16(0);
            for (code, control, value) in parameters {
                out.u16(code).u8(control).u8(wire::len8(value.len()));
                out.bytes(&value);
            }
        }
        _ => return Err(Response::invalid_cdb(3, Some(7))),
    }
    let len = wire::len16(out.after(4));
    out.set_u16(2, len);
    Ok(Job::data(out.finish(), u32::from(cdb.u16(7))))
}

/// LOG SELECT: with PCR and no list, everything is counted from zero again. Values cannot be set.
pub(crate) fn select(start: &Start<'_>, _: &mut NexusState) -> Begun {
    let cdb = &start.cdb;
    if cdb.bit(1, 0x01) {
        return Err(Response::invalid_cdb(1, Some(0)));
    }
    if cdb.u8(2) & 0x3f != 0 || cdb.u8(3) != 0 {
        return Err(Response::invalid_cdb(2, Some(5)));
    }
    if cdb.u16(7) != 0 {
        return Err(Response::invalid_cdb(7, Some(7)));
    }
    match cdb.bit(1, 0x02) {
        true => Ok(Job::Change(Change::CountAnew)),
        false => Ok(Job::good()),
    }
}

/// Counts from zero again, as far as initiators are told.
pub(crate) fn count_anew(unit: &Unit, nexus: &Nexus) -> Result<Applied, Response> {
    if !unit.allows(nexus, Access::Write) {
        return Err(Response::conflict());
    }
    let mut applied = Applied::new(unit.clone());
    if let Some(figures) = &unit.figures {
        applied.unit.counted_before = figures.counted();
        let others = Selector::AllExcept(nexus.clone());
        applied.attentions.push((others, Attention::LogChanged));
    }
    Ok(applied)
}
