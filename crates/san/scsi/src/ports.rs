//! REPORT TARGET PORT GROUPS and SET TARGET PORT GROUPS: one group for each portal group. What their states
//! mean is in [`crate::alua`].

use crate::alua::State;
use crate::attention::NexusState;
use crate::change::Change;
use crate::command::Response;
use crate::job::Job;
use crate::limits;
use crate::listed::Listed;
use crate::opcodes::{Begun, Start};
use crate::sense::Code;
use crate::unit::Unit;
use crate::wire::{self, Cdb, Writer};

/// States that a group can be in: all but one, in which it would depend on the block.
const STATES: u8 = 0x80 | 0x40 | 0x08 | 0x04 | 0x02 | 0x01;

pub(crate) fn report_groups(start: &Start<'_>, _: &mut NexusState) -> Begun {
    let extended = match start.cdb.u8(1) >> 5 {
        0 => false,
        1 => true,
        _ => return Err(Response::invalid_cdb(1, Some(7))),
    };
    let unit = start.unit;
    let mut out = Writer::new();
    out.u32(0);
    if extended {
        // Format 001b; how long an implicit transition takes is the operator's business.
        out.u8(0x10).u8(0).u16(0);
    }
    for port in &unit.identity.ports {
        let (first, cause) = unit.paths.as_ref().map_or((0, 0), |paths| {
            let group = paths.group(*port);
            let preferred = if group.preferred { 0x80 } else { 0 };
            (preferred | group.state.code(), paths.cause(*port))
        });
        // One port, of the same number.
        out.u8(first).u8(STATES).u16(*port).u8(0);
        out.u8(cause).u8(0).u8(1).u16(0).u16(*port);
    }
    let len = wire::len32(out.after(4));
    out.set_u32(0, len);
    Ok(Job::data(out.finish(), start.cdb.u32(6)))
}

/// Bytes of the header of SET TARGET PORT GROUPS, and of each descriptor.
const FIELD: usize = 4;

pub(crate) fn set_groups(start: &Start<'_>, _: &mut NexusState) -> Begun {
    Listed::begin(start, 6, start.cdb.u32(6), limits::PORT_GROUPS_LIST, read)
}

fn read(_: &Cdb, list: &[u8], unit: &Unit) -> Result<Option<Change>, Response> {
    if !list.len().is_multiple_of(FIELD) {
        return Err(Response::illegal(Code::LIST_LENGTH));
    }
    let mut wanted: Vec<(u16, State)> = Vec::new();
    let mut at = FIELD;
    while at < list.len() {
        let pointer = |byte: usize| Response::invalid_parameter(wire::len16(byte), Some(7));
        let state = State::wanted(wire::byte(list, at) & 0x0f);
        let state = state.ok_or_else(|| Response::invalid_parameter(wire::len16(at), Some(3)))?;
        let tag = wire::be16(list, at.saturating_add(2));
        let twice = wanted.iter().any(|(other, _)| *other == tag);
        if twice || !unit.identity.ports.contains(&tag) {
            return Err(pointer(at.saturating_add(2)));
        }
        wanted.push((tag, state));
        at = at.saturating_add(FIELD);
    }
    Ok((!wanted.is_empty()).then_some(Change::Paths(wanted)))
}
