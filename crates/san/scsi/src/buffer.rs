//! WRITE BUFFER and READ BUFFER: memory by which initiators test their way to the unit. Nothing else is done with it, and no
//! microcode is taken.

use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::attention::NexusState;
use crate::command::Response;
use crate::job::{Input, Job, Turn};
use crate::limits;
use crate::nexus::Nexus;
use crate::opcodes::{Begun, Start};
use crate::sense::{Code, Key};
use crate::unit::Unit;
use crate::wire::{self, Writer};

/// Values of MODE.
const DATA: u8 = 0x02;
const DESCRIPTOR: u8 = 0x03;
const ECHO: u8 = 0x0a;
const ECHO_DESCRIPTOR: u8 = 0x0b;

/// 2C/00 COMMAND SEQUENCE ERROR
const SEQUENCE: Code = Code(0x2c00);
/// 3F/0F ECHO BUFFER OVERWRITTEN
const OVERWRITTEN: Code = Code(0x3f0f);

/// What a unit keeps for initiators: every published state of it has the same. It is made with the first byte that is
/// written, and gone with the process.
#[derive(Default)]
pub struct Buffers(Mutex<Contents>);

#[derive(Default)]
struct Contents {
    /// Buffer 0, which is everybody's; what lies behind was never written, and is zeros.
    data: Vec<u8>,
    /// The echo buffer with whoever wrote it last.
    echo: Option<(Nexus, Vec<u8>)>,
}

impl fmt::Debug for Buffers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Buffers")
    }
}

impl Buffers {
    fn lock(&self) -> MutexGuard<'_, Contents> {
        // Nothing that holds it panics.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn fill(&self, place: &Place, bytes: &[u8]) {
        let mut contents = self.lock();
        match place {
            Place::Echo(nexus) => contents.echo = Some((nexus.clone(), bytes.to_vec())),
            Place::At(offset) => {
                let end = offset.saturating_add(bytes.len());
                if contents.data.len() < end {
                    contents.data.resize(end, 0);
                }
                if let Some(range) = contents.data.get_mut(*offset..end) {
                    range.copy_from_slice(bytes);
                }
            }
        }
    }

    /// Bytes of buffer 0 from an offset on.
    fn data(&self, offset: u32, len: u32) -> Vec<u8> {
        let contents = self.lock();
        let rest = contents.data.get(wire::index(offset)..);
        let mut bytes = rest.unwrap_or_default().to_vec();
        bytes.resize(wire::index(len), 0);
        bytes
    }

    fn echo(&self, nexus: &Nexus) -> Option<Vec<u8>> {
        let contents = self.lock();
        let (by, bytes) = contents.echo.as_ref()?;
        (by == nexus).then(|| bytes.clone())
    }
}

/// Where something is written.
#[derive(Debug)]
enum Place {
    /// Buffer 0, from here on.
    At(usize),
    /// The echo buffer, by this nexus.
    Echo(Nexus),
}

/// A WRITE BUFFER that waits for its data.
#[derive(Debug)]
pub(crate) struct Fill {
    list: u32,
    place: Place,
}

/// Bytes behind an offset into buffer 0, which is the only one.
fn room(start: &Start<'_>) -> Result<u32, Response> {
    if start.cdb.u8(2) != 0 {
        return Err(Response::invalid_cdb(2, Some(7)));
    }
    let room = limits::BUFFER_BYTES.checked_sub(start.cdb.u24(3));
    room.ok_or_else(|| Response::invalid_cdb(3, Some(7)))
}

/// WRITE BUFFER.
pub(crate) fn write(start: &Start<'_>, state: &mut NexusState) -> Begun {
    let (cdb, command) = (&start.cdb, start.command);
    let list = cdb.u24(6);
    let (room, place) = match cdb.u8(1) & 0x1f {
        DATA => (room(start)?, Place::At(wire::index(cdb.u24(3)))),
        ECHO => (limits::BUFFER_BYTES, Place::Echo(command.nexus.clone())),
        _ => return Err(Response::invalid_cdb(1, Some(4))),
    };
    if list > room {
        return Err(Response::invalid_cdb(6, Some(7)));
    }
    if command.data_out_len < list {
        return Err(Response::illegal(Code::LIST_LENGTH).with_transfer(list));
    }
    if list == 0 {
        return Ok(Job::good());
    }
    state.echoes |= matches!(place, Place::Echo(_));
    Ok(Job::Fill(Box::new(Fill { list, place })))
}

impl Fill {
    pub(crate) fn start(&self) -> Turn {
        Turn::Receive(self.list)
    }

    pub(crate) fn resume(&self, with: Input<'_>, unit: &Unit) -> Turn {
        let Input::Data(data) = with else {
            return Turn::confused();
        };
        let Some(bytes) = data.get(..wire::index(self.list)) else {
            return Turn::Done(Response::illegal(Code::LIST_LENGTH));
        };
        unit.buffers.fill(&self.place, bytes);
        Turn::GOOD
    }

    pub(crate) fn transfer(&self) -> u32 {
        self.list
    }
}

/// READ BUFFER.
pub(crate) fn read(start: &Start<'_>, state: &mut NexusState) -> Begun {
    let (cdb, unit) = (&start.cdb, start.unit);
    let allocation = cdb.u24(6);
    let mut out = Writer::new();
    match cdb.u8(1) & 0x1f {
        DATA => {
            let len = room(start)?.min(allocation);
            out.bytes(&unit.buffers.data(cdb.u24(3), len));
        }
        // Any offset will do. A buffer that is not there has no bytes.
        DESCRIPTOR => {
            let there = cdb.u8(2) == 0;
            out.u8(0).u24(if there { limits::BUFFER_BYTES } else { 0 });
        }
        ECHO => match unit.buffers.echo(start.command.nexus) {
            Some(bytes) => {
                out.bytes(&bytes);
            }
            None if state.echoes => {
                return Err(Response::error(Key::AbortedCommand, OVERWRITTEN));
            }
            None => return Err(Response::illegal(SEQUENCE)),
        },
        // EBOS: whose data others have overwritten is told so.
        ECHO_DESCRIPTOR => {
            out.u8(0x01).u24(limits::BUFFER_BYTES);
        }
        _ => return Err(Response::invalid_cdb(1, Some(4))),
    }
    Ok(Job::data(out.finish(), allocation))
}
