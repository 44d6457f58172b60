//! Commands whose parameter list is all that they need: it is taken, read, and asks for a change or for
//! nothing.

use crate::change::Change;
use crate::command::Response;
use crate::job::{Input, Job, Turn};
use crate::opcodes::{Begun, Start};
use crate::sense::Code;
use crate::unit::Unit;
use crate::wire::{self, Cdb};

/// Reads the list of a CDB.
type Read = fn(&Cdb, &[u8], &Unit) -> Result<Option<Change>, Response>;

/// A command that waits for its list.
#[derive(Debug)]
pub(crate) struct Listed {
    cdb: Cdb,
    list: u32,
    read: Read,
}

impl Listed {
    /// For a list of `list` bytes, as the CDB says at byte `at`, and no more than `most`. One without a byte is no
    /// error, and nothing is asked for.
    pub(crate) fn begin(start: &Start<'_>, at: u16, list: u32, most: u32, read: Read) -> Begun {
        if list == 0 {
            return Ok(Job::good());
        }
        if list > most {
            return Err(Response::invalid_cdb(at, Some(7)));
        }
        Self::of(start, list, read)
    }

    /// For a list of `list` bytes that may be so long.
    pub(crate) fn of(start: &Start<'_>, list: u32, read: Read) -> Begun {
        if start.command.data_out_len < list {
            return Err(Response::illegal(Code::LIST_LENGTH).with_transfer(list));
        }
        let cdb = start.cdb;
        Ok(Job::Listed(Self { cdb, list, read }))
    }

    pub(crate) fn start(&self) -> Turn {
        Turn::Receive(self.list)
    }

    pub(crate) fn resume(&self, with: Input<'_>, unit: &Unit) -> Turn {
        let Input::Data(data) = with else {
            return Turn::confused();
        };
        let Some(list) = data.get(..wire::index(self.list)) else {
            return Turn::Done(Response::illegal(Code::LIST_LENGTH));
        };
        match (self.read)(&self.cdb, list, unit) {
            Ok(Some(change)) => Turn::Change(change),
            Ok(None) => Turn::GOOD,
            Err(response) => Turn::Done(response),
        }
    }

    pub(crate) fn transfer(&self) -> u32 {
        self.list
    }
}
