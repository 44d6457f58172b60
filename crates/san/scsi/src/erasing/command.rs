//! The commands: their CDBs and parameter lists, and who waits for the end.

use super::{FORMAT_FAILED, Method, Order, Overwrite, SANITIZE_FAILED};
use crate::attention::NexusState;
use crate::change::Change;
use crate::command::Response;
use crate::job::{Input, Job, Turn};
use crate::limits::FORMAT_LIST;
use crate::opcodes::{Begun, Start};
use crate::sense::{Code, Key};
use crate::unit::Unit;
use crate::wire;

/// Bytes before the pattern of an overwrite.
const OVERWRITE_HEADER: u32 = 4;

/// A SANITIZE or FORMAT UNIT.
#[derive(Debug)]
pub(crate) struct EraseJob {
    /// Bytes of parameter list that come.
    list: u32,
    /// Bytes of it that the command calls for.
    transfer: u32,
    wants: Wants,
    /// Status comes when it has begun, not when it has ended.
    immediate: bool,
    unrestricted: bool,
}

/// What the command asks for, as far as its CDB tells.
#[derive(Debug)]
enum Wants {
    Erase(Method),
    ExitFailure,
    /// What the list says.
    Overwrite,
    /// As the list says, with a long header or a short one.
    Format {
        long: bool,
    },
}

/// SANITIZE.
pub(crate) fn sanitize(start: &Start<'_>, _: &mut NexusState) -> Begun {
    let (cdb, unit) = (&start.cdb, start.unit);
    if cdb.bit(1, 0x40) {
        return Err(Response::invalid_cdb(1, Some(6)));
    }
    if let Some(at) = (2..7_u8).find(|at| cdb.u8(usize::from(*at)) != 0) {
        return Err(Response::invalid_cdb(u16::from(at), Some(7)));
    }
    let unrestricted = cdb.bit(1, 0x20);
    let restricted = unit
        .erasing
        .as_ref()
        .is_some_and(super::Erasing::is_restricted);
    if unrestricted && restricted {
        return Err(Response::invalid_cdb(1, Some(5)));
    }
    let (wants, longest) = match cdb.u8(1) & 0x1f {
        0x01 => (
            Wants::Overwrite,
            unit.block_size.saturating_add(OVERWRITE_HEADER),
        ),
        0x02 => (Wants::Erase(Method::Block), 0),
        0x03 => (Wants::Erase(Method::Cryptographic), 0),
        _ => (Wants::ExitFailure, 0),
    };
    let list = u32::from(cdb.u16(7));
    let least = if longest > 0 {
        OVERWRITE_HEADER.saturating_add(1)
    } else {
        0
    };
    if !(least..=longest).contains(&list) {
        return Err(Response::invalid_cdb(7, Some(7)));
    }
    if start.command.data_out_len < list {
        return Err(Response::illegal(Code::LIST_LENGTH).with_transfer(list));
    }
    Ok(Job::Erase(EraseJob {
        list,
        transfer: list,
        wants,
        immediate: cdb.bit(1, 0x80),
        unrestricted,
    }))
}

/// FORMAT UNIT. There are no defects, no protection information, and one block length: what asks for these is refused.
pub(crate) fn format_unit(start: &Start<'_>, _: &mut NexusState) -> Begun {
    let cdb = &start.cdb;
    if cdb.u8(1) >> 6 != 0 {
        return Err(Response::invalid_cdb(1, Some(7)));
    }
    // Fast formats would leave what is there.
    if cdb.u8(4) & 0x03 != 0 {
        return Err(Response::invalid_cdb(4, Some(1)));
    }
    let long = cdb.bit(1, 0x20);
    let has_list = cdb.bit(1, 0x10);
    let header = header(long);
    // No field says how long the list is: the transport does.
    let list = if has_list {
        start.command.data_out_len.min(FORMAT_LIST)
    } else {
        0
    };
    if has_list && wire::index(list) < header {
        let wanted = wire::len32(header);
        return Err(Response::illegal(Code::LIST_LENGTH).with_transfer(wanted));
    }
    Ok(Job::Erase(EraseJob {
        list,
        transfer: list,
        wants: match has_list {
            true => Wants::Format { long },
            false => Wants::Erase(Method::Format),
        },
        immediate: false,
        unrestricted: false,
    }))
}

/// Bytes of the header of FORMAT UNIT's list.
const fn header(long: bool) -> usize {
    if long { 8 } else { 4 }
}

impl EraseJob {
    pub(crate) fn start(&self) -> Turn {
        match &self.wants {
            _ if self.list > 0 => Turn::Receive(self.list),
            Wants::Erase(method) => self.order(method.clone()),
            Wants::ExitFailure => Turn::Change(Change::ExitFailure),
            Wants::Overwrite | Wants::Format { .. } => Turn::confused(),
        }
    }

    pub(crate) fn resume(&mut self, with: Input<'_>, unit: &Unit) -> Turn {
        let Input::Data(data) = with else {
            return Turn::confused();
        };
        let Some(list) = data.get(..wire::index(self.list)) else {
            return Turn::Done(Response::illegal(Code::LIST_LENGTH));
        };
        let method = match self.wants {
            Wants::Overwrite => overwrite(list, unit).map(Method::Overwrite),
            Wants::Format { long } => self.read_format(list, long).map(|()| Method::Format),
            Wants::Erase(_) | Wants::ExitFailure => return Turn::confused(),
        };
        match method {
            Ok(method) => self.order(method),
            Err(response) => Turn::Done(response),
        }
    }

    const fn order(&self, method: Method) -> Turn {
        Turn::Change(Change::Erase(Order {
            method,
            unrestricted: self.unrestricted,
        }))
    }

    /// It has begun.
    pub(crate) fn begun(&self, unit: &Unit) -> Turn {
        if self.immediate || matches!(self.wants, Wants::ExitFailure) {
            return Turn::GOOD;
        }
        self.look(unit)
    }

    /// The unit was published anew: has it ended?
    pub(crate) fn look(&self, unit: &Unit) -> Turn {
        match &unit.erasing {
            None => Turn::GOOD,
            Some(erasing) if erasing.saved.failed => {
                let code = match erasing.saved.is_format() {
                    true => FORMAT_FAILED,
                    false => SANITIZE_FAILED,
                };
                Turn::Done(Response::error(Key::MediumError, code))
            }
            Some(_) => Turn::Wait,
        }
    }

    pub(crate) fn transfer(&self) -> u32 {
        self.transfer
    }

    /// The header, and a pattern descriptor that asks for what is done anyway.
    fn read_format(&mut self, list: &[u8], long: bool) -> Result<(), Response> {
        let wrong =
            |at: usize, bit: u8| Err(Response::invalid_parameter(wire::len16(at), Some(bit)));
        let header = header(long);
        let options = wire::byte(list, 1);
        if wire::byte(list, 0) & 0x07 != 0 {
            return wrong(0, 2);
        }
        // Without FOV none of the options that it makes valid: DPRY, DCRT, STPF and IP.
        if options & 0x80 == 0 && options & 0x78 != 0 {
            return wrong(1, 7);
        }
        let (defects, at) = match long {
            false => (u32::from(wire::be16(list, 2)), 2),
            true if wire::byte(list, 3) != 0 => return wrong(3, 7),
            true => (wire::be32(list, 4), 4),
        };
        if defects != 0 {
            return wrong(at, 7);
        }
        let mut used = header;
        if options & 0x08 != 0 {
            let Some(descriptor) = list.get(header..header.saturating_add(4)) else {
                return Err(Response::illegal(Code::LIST_LENGTH));
            };
            if descriptor.iter().any(|byte| *byte != 0) {
                return wrong(header, 7);
            }
            used = used.saturating_add(4);
        }
        self.transfer = wire::len32(used);
        self.immediate = options & 0x02 != 0;
        Ok(())
    }
}

/// The parameter list of SANITIZE, OVERWRITE.
fn overwrite(list: &[u8], unit: &Unit) -> Result<Overwrite, Response> {
    let flags = wire::byte(list, 0);
    let verify = match flags >> 5 & 0x03 {
        0 => false,
        1 => true,
        _ => return Err(Response::invalid_parameter(0, Some(6))),
    };
    let passes = flags & super::PASSES_MAX;
    if passes == 0 {
        return Err(Response::invalid_parameter(0, Some(4)));
    }
    let length = usize::from(wire::be16(list, 2));
    let header = wire::index(OVERWRITE_HEADER);
    let pattern = list.get(header..header.saturating_add(length));
    let fits = (1..=wire::index(unit.block_size)).contains(&length);
    let Some(pattern) = pattern.filter(|_| fits) else {
        return Err(Response::invalid_parameter(2, Some(7)));
    };
    let mut pattern = pattern.to_vec();
    // One byte says the same, and is less to write down.
    if pattern.windows(2).all(|pair| pair.first() == pair.last()) {
        pattern.truncate(1);
    }
    Ok(Overwrite {
        pattern,
        passes,
        invert: flags & 0x80 != 0,
        verify,
    })
}
