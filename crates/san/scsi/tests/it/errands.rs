//! What copies ask for, done on disks in memory.

use std::sync::Arc;

use scsi::copy::{Answer, Ask, Errand};
use scsi::sense::Code;
use scsi::{Nexus, NexusState, Response, Resume, Step, Unit};

use crate::harness::Host;

/// What LUNs answered to a copy.
pub(crate) enum Served {
    Found(Vec<Option<Arc<Unit>>>),
    Ran(Response),
}

impl Served {
    pub(crate) fn answer(&self, late: bool) -> Answer<'_> {
        match self {
            Self::Found(units) => Answer::Found(units.clone()),
            Self::Ran(response) => Answer::Ran { response, late },
        }
    }
}

/// Does what a copy asks for, of these LUNs.
pub(crate) fn serve(luns: &mut [Host], who: &Nexus, ask: &Ask, carried: &mut Vec<u8>) -> Served {
    match ask {
        Ask::Find(devices) => {
            let find = |device: &scsi::copy::Device| {
                let lun = luns.iter().find(|lun| device.is(&lun.unit.identity))?;
                Some(Arc::new(lun.unit.clone()))
            };
            Served::Found(devices.iter().map(find).collect())
        }
        Ask::Run(errand) => {
            let lun = luns
                .iter_mut()
                .find(|lun| errand.device.is(&lun.unit.identity));
            Served::Ran(lun.map_or_else(
                || Response::illegal(Code::NO_SUCH_LUN),
                |lun| run(lun, who, errand, carried),
            ))
        }
    }
}

fn run(lun: &mut Host, who: &Nexus, errand: &Errand, carried: &mut Vec<u8>) -> Response {
    let len = errand.data_out_len() as usize;
    let mut data = std::mem::take(carried);
    data.resize(len, 0);
    let nothing = NexusState::default();
    let state = lun.states.get(who).unwrap_or(&nothing);
    let (mut task, mut step) = errand.begin(&lun.unit, (who, lun.read_only), state, &data);
    loop {
        step = match step {
            Step::Disk(op) => {
                lun.check_operation(&op, &task);
                lun.unit.note_write(&op);
                let failed = lun.fail.take();
                let mut buffer = Vec::new();
                let result = match failed {
                    Some(fault) => scsi::DiskResult::Failed(fault),
                    None => lun.disk_operation(&op, &data, &mut buffer),
                };
                lun.log.push(op);
                let step = task.resume(Resume::Disk(result), &lun.unit, who);
                *carried = buffer;
                step
            }
            Step::Done(response) => return response,
            other => panic!("an errand asks for {other:?}"),
        };
    }
}
