//! SEND DIAGNOSTIC, RECEIVE DIAGNOSTIC RESULTS, READ DEFECT DATA: answers that a healthy virtual disk has.

use crate::attention::NexusState;
use crate::command::Response;
use crate::job::Job;
use crate::opcodes::{Begun, Start};
use crate::wire::Writer;

/// SEND DIAGNOSTIC: the default self-test has nothing to test and passes. Background and foreground
/// self-tests, and diagnostic pages, are not offered.
pub(crate) fn send_diagnostic(start: &Start<'_>, _: &mut NexusState) -> Begun {
    let cdb = &start.cdb;
    if cdb.u8(1) >> 5 != 0 {
        return Err(Response::invalid_cdb(1, Some(7)));
    }
    if cdb.u16(3) != 0 {
        return Err(Response::invalid_cdb(3, Some(7)));
    }
    Ok(Job::good())
}

/// RECEIVE DIAGNOSTIC RESULTS: the list of pages, which is the only one. Without PCV it is what the last SEND DIAGNOSTIC left,
/// too, for none leaves another.
pub(crate) fn receive_results(start: &Start<'_>, _: &mut NexusState) -> Begun {
    let cdb = &start.cdb;
    if cdb.bit(1, 0x01) && cdb.u8(2) != 0 {
        return Err(Response::invalid_cdb(2, Some(7)));
    }
    let mut out = Writer::new();
    out.u16(0).u16(1).u8(0);
    Ok(Job::data(out.finish(), u32::from(cdb.u16(3))))
}

/// READ DEFECT DATA(10) and (12): empty lists, in whatever format was asked for.
pub(crate) fn read_defect_data(start: &Start<'_>, _: &mut NexusState) -> Begun {
    let cdb = &start.cdb;
    let mut out = Writer::new();
    if cdb.opcode() == 0x37 {
        out.u8(0).u8(cdb.u8(2) & 0x1f).u16(0);
        return Ok(Job::data(out.finish(), u32::from(cdb.u16(7))));
    }
    out.u8(0).u8(cdb.u8(1) & 0x1f).u16(0).u32(0);
    Ok(Job::data(out.finish(), cdb.u32(6)))
}
