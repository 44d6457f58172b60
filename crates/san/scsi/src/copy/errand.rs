//! What a copy asks of whoever runs it: commands to LUNs of the session's map.

use std::sync::Arc;

use super::device::Device;
use crate::attention::NexusState;
use crate::client;
use crate::command::{Command, Response, Resume, Step};
use crate::nexus::Nexus;
use crate::task::Task;
use crate::unit::Unit;

/// What a copy wants next.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Ask {
    /// Look these up in the LUN map of the session, then resume with [`Answer::Found`].
    Find(Vec<Device>),
    /// Run this there, then resume with [`Answer::Ran`].
    Run(Errand),
}

/// What it gets.
#[derive(Debug)]
pub enum Answer<'a> {
    /// The units as they are published now, in the order asked for; `None` where the map has none such.
    Found(Vec<Option<Arc<Unit>>>),
    /// The errand ended.
    Ran {
        /// Its answer: TASK ABORTED where it was aborted, NO SUCH LUN where the LUN has left the map. That the LUN
        /// was too busy is told some time later, for the copy tries again at once.
        response: &'a Response,
        /// The copy runs so long that an initiator may lose patience.
        late: bool,
    },
}

/// A command to a LUN, on behalf of the nexus that copies.
///
/// What it reads stays with whoever runs the copy, and is what the next one writes.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Errand {
    /// The LUN.
    pub device: Device,
    cdb: [u8; 16],
    /// Bytes that it writes: what was read last, filled up with zeros where that was less.
    data_out_len: u32,
}

impl Errand {
    pub(super) fn read(device: Device, lba: u64, blocks: u32) -> Self {
        Self::plain(device, client::read(lba, blocks))
    }

    pub(super) fn write(device: Device, lba: u64, blocks: u32, len: u32) -> Self {
        Self {
            data_out_len: len,
            ..Self::plain(device, client::write(lba, blocks, false))
        }
    }

    /// WRITE SAME(16) without data-out: zeros; UNMAP where their space may be given back.
    pub(super) fn zero(device: Device, lba: u64, blocks: u32, unmap: bool) -> Self {
        let mut cdb = client::write_same(lba, blocks, unmap);
        // NDOB
        cdb[1] |= 0x01;
        Self::plain(device, cdb)
    }

    /// GET LBA STATUS of one run.
    pub(super) fn look(device: Device, lba: u64) -> Self {
        Self::plain(device, client::get_lba_status(lba, 24))
    }

    const fn plain(device: Device, cdb: [u8; 16]) -> Self {
        Self {
            device,
            cdb,
            data_out_len: 0,
        }
    }

    /// Bytes that it writes.
    pub const fn data_out_len(&self) -> u32 {
        self.data_out_len
    }

    /// Begins it against the unit as it is published now. `state` is what that LUN owes to the nexus: nothing of it is
    /// told here, but what the nexus must know before it touches the LUN keeps the copy from it, too.
    ///
    /// Its first step is the disk's, or the end. `data_out`: what it writes, [`Errand::data_out_len`] bytes.
    pub fn begin(
        &self,
        unit: &Unit,
        (nexus, read_only): (&Nexus, bool),
        state: &NexusState,
        data_out: &[u8],
    ) -> (Task, Step) {
        let command = Command {
            cdb: &self.cdb,
            nexus,
            read_only,
            data_out_len: self.data_out_len,
            data_in_len: u32::MAX,
            luns: &[],
        };
        let (mut task, step) = Task::begin(&command, unit, &mut NexusState::default());
        let step = match (state.must_be_told(), step) {
            (Some(sense), _) => Step::Done(Response::check(sense)),
            (None, Step::Receive { .. }) => task.resume(Resume::DataOut(data_out), unit, nexus),
            (None, step) => step,
        };
        (task, step)
    }
}
