//! Copies: commands that send others, to LUNs of their session's map.
//!
//! `scsi` says what is to be sent ([`Errand`]). Each errand is a command of its own here, at the LUN that it is for: it
//! takes its pass at that LUN's gate, is checked there in the turn that starts its operation, ends with what ends
//! there, and gives the pass back before the next one is sent. Only its answer goes to the copy instead of the
//! initiator. So a copy holds nothing of one LUN while it waits for another. Each operation takes a turn, also where the
//! disk needs none, so that others come between.

use std::sync::Arc;

use lun::LogicalUnit;
use ring::Buffer;
use scsi::copy::{Answer, Ask, Device, Errand};
use scsi::sense::Code;
use scsi::{Response, Resume, Status, Unit};

use super::Shard;
use super::command::{Phase, Running, key_of, parts_of};
use super::memory::Charge;
use super::route::{is_local, route_of};
use super::session::Session;
use crate::limits;

/// What a command has to do with copies.
#[derive(Default)]
pub(super) enum Part {
    #[default]
    None,
    /// It copies.
    Copy(Box<Carried>),
    /// It is an errand of the command with this key.
    Errand(u64),
}

/// What a copy has between two errands.
#[derive(Default)]
pub(super) struct Carried {
    /// What was read last, and is to be written.
    data: Option<(Buffer, Charge)>,
    /// Where in the LUN map its LUNs were found.
    places: Vec<(Device, usize)>,
}

impl Part {
    /// The key of the copy whose errand it is.
    pub(super) const fn errand_of(&self) -> Option<u64> {
        match self {
            Self::Errand(copy) => Some(*copy),
            Self::None | Self::Copy(_) => None,
        }
    }

    fn carried(&mut self) -> Option<&mut Carried> {
        if matches!(self, Self::None) {
            *self = Self::Copy(Box::default());
        }
        match self {
            Self::Copy(carried) => Some(carried),
            Self::None | Self::Errand(_) => None,
        }
    }
}

impl Carried {
    /// Looks LUNs up in the map, which may have thousands, in one go.
    fn find(&mut self, session: &Session, devices: &[Device]) -> Vec<Option<Arc<Unit>>> {
        let mut found = vec![None; devices.len()];
        // A copy cannot reach a LUN that another gateway owns.
        for (place, lun) in session
            .luns
            .iter()
            .enumerate()
            .filter(|(_, lun)| is_local(&lun.unit))
        {
            let unit = lun.unit.published();
            let wanted = devices.iter().zip(&mut found);
            for (device, found) in wanted.filter(|(device, _)| device.is(&unit.identity)) {
                *found = Some(Arc::clone(&unit));
                self.places.push((device.clone(), place));
            }
            if found.iter().all(Option::is_some) {
                break;
            }
        }
        found
    }

    /// The place of a LUN in the map as it is now.
    fn place(&mut self, session: &Session, device: &Device) -> Option<usize> {
        let is = |place: &usize| {
            let lun = session.luns.get(*place);
            lun.is_some_and(|lun| device.is(&lun.unit.published().identity))
        };
        let known = self.places.iter().position(|(other, _)| other == device);
        if let Some(place) = known.and_then(|at| self.places.get(at)).map(|it| it.1)
            && is(&place)
        {
            return Some(place);
        }
        let place = (0..session.luns.len()).find(is)?;
        if let Some(at) = known {
            self.places.swap_remove(at);
        }
        self.places.push((device.clone(), place));
        Some(place)
    }
}

impl Shard {
    /// A copy wants something of LUNs.
    pub(super) fn copy(&mut self, index: usize, ask: Ask) {
        match ask {
            Ask::Find(devices) => {
                let running = &mut self.running[index];
                let session = self.sessions.get(running.session);
                let units = match session.zip(running.part.carried()) {
                    Some((session, carried)) => carried.find(session, &devices),
                    None => vec![None; devices.len()],
                };
                self.resume(index, |task, unit, nexus| {
                    task.resume(Resume::Copy(Answer::Found(units)), unit, nexus)
                });
            }
            Ask::Run(errand) => self.send_errand(index, &errand),
        }
    }

    fn send_errand(&mut self, index: usize, errand: &Errand) {
        if self.running[index].is_rerouted() {
            return self.hold(index, false);
        }
        let len = errand.data_out_len() as usize;
        let data = match self.take_carried(index, len) {
            Ok(data) => data,
            Err(status) => return self.errand_answered(index, &Response::status(status)),
        };
        let copy = &mut self.running[index];
        let session = self.sessions.get(copy.session);
        let lun = session.and_then(|session| {
            let place = copy.part.carried()?.place(session, &errand.device)?;
            session.luns.get(place)
        });
        let Some(lun) = lun else {
            return self.errand_answered(index, &Response::illegal(Code::NO_SUCH_LUN));
        };
        let nexus = &copy.shared.nexus;
        let bytes = data.as_ref().and_then(|(buffer, _)| buffer.get(..len));
        let (task, step) = errand.begin(
            &lun.unit.published(),
            (nexus, lun.read_only),
            &lun.state,
            bytes.unwrap_or_default(),
        );
        let owner = (copy.session, &copy.shared);
        let mut sent = Running::new(copy.connection, owner, lun, copy.id, task, self.now);
        sent.period = route_of(&lun.unit).map_or(0, |route| route.period);
        sent.part = Part::Errand(key_of(index, copy.generation));
        if let Some((buffer, charge)) = data {
            sent.data_out = Some(buffer);
            sent.charge = charge;
        }
        sent.generation = self.next_generation();
        let place = self.running.insert(sent);
        self.running[index].phase = Phase::Sent(place);
        self.step(place, step);
    }

    /// What was read last, made as long as what is to be written of it: the rest of its last block is zeros.
    fn take_carried(
        &mut self,
        index: usize,
        len: usize,
    ) -> Result<Option<(Buffer, Charge)>, Status> {
        let carried = self.running[index].part.carried();
        let Some((read, charge)) = carried.and_then(|it| it.data.take()).filter(|_| len > 0) else {
            return Ok(None);
        };
        if read.len() >= len {
            return Ok(Some((read, charge)));
        }
        let mut whole = self.take_buffer(index, len).ok_or(Status::TaskSetFull)?;
        let (data, rest) = whole.split_at_mut(read.len());
        data.copy_from_slice(&read);
        rest.fill(0);
        Ok(Some((whole, charge)))
    }

    /// An errand has ended, or was aborted: without an answer.
    pub(super) fn errand_ended(
        &mut self,
        copy: u64,
        mut sent: Running,
        response: Option<&Response>,
    ) {
        let (index, generation) = parts_of(copy);
        let current = self.running.get_mut(index);
        let Some(copy) = current.filter(|copy| copy.generation == generation) else {
            tracing::error!("internal error: a copy step completed for an unknown copy command");
            return self.settle(sent);
        };
        if copy.aborted {
            // Before whoever waits for the errand is told that all has ended.
            self.end_aborted(index);
            return self.settle(sent);
        }
        // Nobody else refers to what was read: it was not sent to the initiator.
        let read = sent
            .last_read
            .take()
            .and_then(|read| read.try_unique().ok());
        if let (Some(buffer), Some(carried)) = (read, copy.part.carried()) {
            carried.data = Some((buffer, std::mem::take(&mut sent.charge)));
        }
        // Its pass first: the next errand may be for the same LUN.
        self.settle(sent);
        let aborted = Response::status(Status::TaskAborted);
        self.errand_answered(index, response.unwrap_or(&aborted));
    }

    fn errand_answered(&mut self, index: usize, response: &Response) {
        if matches!(response.status, Status::Busy | Status::TaskSetFull) {
            self.running[index].phase = Phase::Resting(response.status);
            return;
        }
        self.go_on_copying(index, response);
    }

    fn go_on_copying(&mut self, index: usize, response: &Response) {
        let age = self
            .now
            .saturating_duration_since(self.running[index].began);
        let late = age >= limits::TOKEN_COPY_TIME;
        self.resume(index, |task, unit, nexus| {
            let answer = Answer::Ran { response, late };
            task.resume(Resume::Copy(answer), unit, nexus)
        });
    }

    /// Copies that found a LUN too busy try again.
    pub(super) fn wake_copies(&mut self) {
        let resting = |running: &Running| matches!(running.phase, Phase::Resting(_));
        for index in self.tasks_where(resting) {
            // Gone where its end was part of what an earlier one led to.
            let running = self.running.get(index);
            if let Some(Phase::Resting(status)) = running.map(|running| &running.phase) {
                let response = Response::status(*status);
                self.go_on_copying(index, &response);
            }
        }
    }

    /// Tokens were published, perhaps: what is being written on this shard was begun without a look at them.
    pub(super) fn note_writes(&self, unit: &Arc<LogicalUnit>) {
        let published = unit.published();
        if published.rods.is_empty() {
            return;
        }
        let on_disk = |running: &&Running| {
            matches!(running.phase, Phase::Disk(_)) && Arc::ptr_eq(&running.unit, unit)
        };
        let running = self.running.iter().map(|(_, running)| running);
        for running in running.filter(on_disk) {
            running.task.note_write(&published);
        }
    }
}
