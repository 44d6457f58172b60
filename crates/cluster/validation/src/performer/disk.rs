//! Steps on one disk, by a session of this crate's own: no device appears on the host.

use std::time::Duration;

use initiator::{Attach, Class, Command, Fence, Initiator, Isid, Lun, OpError};
use ring::Buffer;
use scsi::client;
use scsi::reservation::{Key, Type};
use tokio::time::{Instant, timeout};
use tracing::debug;

use super::{Trouble, scratch, targets};
use crate::limits;
use crate::request::{DiskAt, Outcome, Step, Table};

/// Upper half of the keys that tests register. No cluster has such keys: the number of the node in them
/// would be 16,716.
const MARK: u64 = 0x5356_414c;
/// The reservation that clusters use.
const KIND: Type = Type::WriteExclusiveRegistrantsOnly;
/// How long ending a session is waited for.
const DETACH_TIME: Duration = Duration::from_secs(5);

/// Keys are made and not drawn: two hosts never have the same one.
const fn key(run: u16, host: u8) -> Key {
    Key(MARK << 32 | (run as u64) << 16 | (host as u64 + 1))
}

/// The host of this run that a key belongs to.
fn host_of(run: u16, found: Key) -> Option<u8> {
    (0..=u8::MAX).find(|host| key(run, *host) == found)
}

/// A disk that is tested from this host.
pub(super) struct Disk {
    at: DiskAt,
    initiator_name: String,
    run: u16,
    host: u8,
    lun: Option<Lun>,
    registered: bool,
    marked: bool,
}

/// What stops a step.
enum Stop {
    /// Another host's step has ended our session with the disk: it is opened anew.
    Fenced,
    Trouble(Trouble),
}

impl From<OpError> for Stop {
    fn from(error: OpError) -> Self {
        match error {
            OpError::Fenced(_) => Self::Fenced,
            error => Self::Trouble(Trouble::failed(error)),
        }
    }
}

/// What a command on reservations came to.
fn came(result: Result<(), OpError>) -> Result<Outcome, Stop> {
    match result {
        Ok(()) => Ok(Outcome::Done),
        Err(OpError::Conflict | OpError::Fenced(Fence::Conflict)) => Ok(Outcome::Conflict),
        Err(error) => Err(error.into()),
    }
}

impl Disk {
    pub(super) const fn new(at: DiskAt, initiator_name: String, run: u16, host: u8) -> Self {
        Self {
            at,
            initiator_name,
            run,
            host,
            lun: None,
            registered: false,
            marked: false,
        }
    }

    /// Whether it is tested for this run, as this host.
    pub(super) fn is_for(&self, run: u16, host: u8) -> bool {
        (self.run, self.host) == (run, host)
    }

    pub(super) async fn step(
        &mut self,
        initiator: &Initiator,
        step: Step,
    ) -> Result<Outcome, Trouble> {
        for _ in 0..limits::STEP_TRIES {
            let lun = self.open(initiator).await?;
            match self.try_step(&lun, step).await {
                Ok(outcome) => return Ok(outcome),
                Err(Stop::Trouble(trouble)) => return Err(trouble),
                Err(Stop::Fenced) => {}
            }
        }
        let why = "other hosts repeatedly terminated this host's session with the disk";
        Err(Trouble::failed(why))
    }

    async fn open(&mut self, initiator: &Initiator) -> Result<Lun, Trouble> {
        if let Some(lun) = self.lun.take_if(|lun| lun.fenced().is_none()) {
            return Ok(self.lun.insert(lun).clone());
        }
        // The last handle of a fenced one is gone now, and with it its hold on the ISID.
        self.lun = None;
        let seed = format!("validation {} {}", self.at.target, self.at.lun);
        let isid = Isid::from_seed(seed.as_bytes());
        let account = self.at.account.as_ref();
        let login = targets::login(
            &self.initiator_name,
            &self.at.target,
            &self.at.portals,
            isid,
            account,
        );
        let wish = Attach {
            identity: Some(self.at.identity.clone()),
            patience: Some(limits::DISK_PATIENCE),
            first_wait: limits::ATTACH_TIME,
            reset: false,
            ..Attach::new(login, self.at.lun)
        };
        let attached = initiator.attach(wish).await;
        let lun = attached.map_err(Trouble::failed)?;
        Ok(self.lun.insert(lun).clone())
    }

    async fn try_step(&mut self, lun: &Lun, step: Step) -> Result<Outcome, Stop> {
        if step.changes() {
            let strangers = self.table(lun).await?.strangers;
            if !strangers.is_empty() {
                let keys: Vec<String> = strangers.into_iter().collect();
                return Err(Stop::Trouble(Trouble::Strangers(keys.join(", "))));
            }
        }
        let own = key(self.run, self.host);
        let reservations = lun.reservations();
        match step {
            Step::Look => self.table(lun).await.map(Outcome::Table),
            Step::Time => time(lun).await,
            Step::MayRead => may(lun, client::read(0, 1), lun.facts().block).await,
            Step::MayWrite => self.may_write(lun).await,
            Step::Register => self.register(lun, own).await,
            Step::Unregister => {
                self.registered = false;
                // A path that logged in after the registration has no key. The other paths must still lose theirs.
                let ended = came(reservations.withdraw(own).await);
                ended.map(|_| Outcome::Done)
            }
            Step::Reserve => came(reservations.reserve(own, KIND).await),
            Step::Release => came(reservations.release(own, KIND).await),
            Step::Clear => came(reservations.clear(own).await),
            Step::Preempt { host, abort } => {
                let victim = key(self.run, host);
                came(if abort {
                    reservations.preempt_and_abort(own, victim, KIND).await
                } else {
                    reservations.preempt(own, victim, KIND).await
                })
            }
            Step::Mark { number } => {
                let Some(found) = Scratch::find(lun).await? else {
                    return Ok(Outcome::NoRoom);
                };
                self.marked = true;
                let mark = scratch::mark(lun.facts().block, number);
                came(found.write(lun, &mark).await)
            }
            Step::ReadMark => {
                let found = Scratch::find(lun).await?;
                let number = found.and_then(|found| scratch::read(&found.holds));
                Ok(Outcome::Mark(number))
            }
            Step::Wipe => came(self.wipe(lun).await),
        }
    }

    /// Linux's target checks the reservation only for a command that carries data. So a fenced host whose write of no blocks
    /// passes also rewrites the last block with its own content. The reservation should keep all writers out meanwhile.
    async fn may_write(&self, lun: &Lun) -> Result<Outcome, Stop> {
        let outcome = may(lun, client::write(0, 0, false), 0).await?;
        if outcome != Outcome::Done {
            return Ok(outcome);
        }
        let table = self.table(lun).await?;
        if table.holder.is_none() || table.registered.contains(&self.host) {
            return Ok(outcome);
        }
        let last = lun.facts().blocks.saturating_sub(1);
        let rewrite = Command {
            data: Some(lun.read(last, 1).await?.share()),
            class: Class::Once,
            conflict_is_answer: true,
            ..Command::report(client::write(last, 1, false), 0)
        };
        came(lun.command(rewrite).await.map(drop))
    }

    async fn register(&mut self, lun: &Lun, own: Key) -> Result<Outcome, Stop> {
        let reservations = lun.reservations();
        let lasting = reservations.capabilities().await;
        let lasting = lasting.is_ok_and(|can| can.persist);
        let result = match reservations.register(Key::ZERO, own, lasting).await {
            // Left behind by an earlier run: those of others were looked for before.
            Err(OpError::Conflict) => reservations.register_and_ignore(own, lasting).await,
            result => result,
        };
        let outcome = came(result)?;
        if outcome == Outcome::Done {
            self.registered = true;
            for entry in reservations.registrants().await? {
                if host_of(self.run, entry.key).is_none() && entry.key.0 >> 32 == MARK {
                    debug!(key = %entry.key.0, "removing a registration left by an earlier validation");
                    came(reservations.preempt(own, entry.key, KIND).await)?;
                }
            }
        }
        Ok(outcome)
    }

    async fn table(&self, lun: &Lun) -> Result<Table, Stop> {
        let reservations = lun.reservations();
        let mut table = Table::default();
        for entry in reservations.registrants().await? {
            match host_of(self.run, entry.key) {
                Some(host) => {
                    table.registered.insert(host);
                    if entry.holds.is_some() {
                        table.holder = Some(host);
                    }
                }
                None if entry.key.0 >> 32 == MARK => {}
                None => {
                    table.strangers.insert(format!("{:#018x}", entry.key.0));
                }
            }
        }
        let can = reservations.capabilities().await;
        table.lasting = can.ok().map(|can| can.persist);
        Ok(table)
    }

    /// Makes the marked blocks empty again, where there are any.
    async fn wipe(&mut self, lun: &Lun) -> Result<(), OpError> {
        if let Some(found) = Scratch::find(lun).await?
            && found.holds.iter().any(|byte| *byte != 0)
        {
            found.write(lun, &vec![0; found.holds.len()]).await?;
        }
        self.marked = false;
        Ok(())
    }

    /// Leaves nothing of this host on the disk.
    pub(super) async fn end(&mut self, initiator: &Initiator) {
        if !self.registered && !self.marked {
            self.lun = None;
            return;
        }
        let ends = async {
            if self.marked {
                // Only the owner can; it does.
                let _ = self.step(initiator, Step::Wipe).await;
            }
            self.step(initiator, Step::Unregister).await?;
            if let Some(lun) = self.lun.take() {
                lun.detach().await;
            }
            Ok::<(), Trouble>(())
        };
        match timeout(DETACH_TIME, ends).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => debug!(%error, "cannot clean up a disk after validation"),
            Err(_) => debug!("timed out cleaning up a disk after validation"),
        }
        self.lun = None;
    }
}

/// Whether a command is let through.
async fn may(lun: &Lun, cdb: [u8; 16], read_len: u32) -> Result<Outcome, Stop> {
    let command = Command {
        class: Class::Harmless,
        conflict_is_answer: true,
        ..Command::report(cdb, read_len)
    };
    came(lun.command(command).await.map(drop))
}

/// Reads all over the disk, one after the other.
async fn time(lun: &Lun) -> Result<Outcome, Stop> {
    let (blocks, block) = (lun.facts().blocks, lun.facts().block.max(1));
    let each = (4096 / block).max(1);
    let mut times = Vec::new();
    for number in 0..u64::from(limits::READS) {
        let lba = blocks.saturating_sub(each.into()) / u64::from(limits::READS) * number;
        let begun = Instant::now();
        match lun.read(lba, each).await {
            Ok(_) => {}
            Err(OpError::Fenced(Fence::Conflict)) => return Ok(Outcome::Conflict),
            Err(error) => return Err(error.into()),
        }
        times.push(u64::try_from(begun.elapsed().as_micros()).unwrap_or(u64::MAX));
    }
    Ok(Outcome::Times(times))
}

/// The blocks for marks, and what they hold.
struct Scratch {
    lba: u64,
    holds: Vec<u8>,
}

impl Scratch {
    async fn find(lun: &Lun) -> Result<Option<Self>, OpError> {
        let facts = lun.facts();
        let Some((first, count)) = scratch::area(facts.blocks, facts.block) else {
            return Ok(None);
        };
        let area = lun.read(first, count).await?;
        let place = scratch::place(&area, facts.block);
        Ok(place.map(|place| Self {
            lba: first + place.start as u64 / u64::from(facts.block),
            holds: area[place].to_vec(),
        }))
    }

    async fn write(&self, lun: &Lun, bytes: &[u8]) -> Result<(), OpError> {
        let mut buffer = Buffer::zeroed(bytes.len());
        buffer.copy_from_slice(bytes);
        lun.write(self.lba, buffer.share(), 0..bytes.len(), true)
            .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_say_whose_they_are() {
        assert_eq!(host_of(7, key(7, 3)), Some(3));
        assert_eq!(host_of(7, key(8, 3)), None);
        assert_eq!(host_of(7, key(7, 255)), Some(255));
        assert_ne!(key(0, 0), Key::ZERO);
        assert_eq!(key(9, 9).0 >> 32, MARK);
    }
}
