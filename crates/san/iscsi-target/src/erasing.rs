//! SANITIZE and FORMAT UNIT: whole media are erased beside the commands, which are refused meanwhile.
//!
//! What is to be done is a part of the published unit and of the document beside the device (`scsi::erasing`). Here it is carried
//! out, in a task for each unit: pass by pass, piece by piece, one disk operation at a time, through a shard like all others. So
//! it holds up neither other devices nor a change of this one.
//!
//! Contents that atomic writes have replaced lie in the journal beside the device. They go after the last pass.
//!
//! The task ends when it cannot go on for now: the device is being loaded anew, a shard is gone, the document cannot be written.
//! The control plane looks every second for units that somebody has to go on with; that is also how it goes on after a restart,
//! from what was noted last.
//!
//! # A cryptographic erase
//!
//! ```text
//! it is noted beside the device ─► the settings' way of a change gives the store a new key in the place of the old one
//!   ─► the device gets it, and its check and the next pass are noted in one ─► all space is given back
//! ```
//!
//! Before the second step has ended the store has the old key, after it the new one, and never none. Where it stopped is seen by
//! the check: it is that of the old key until the new one is noted.

use std::fmt;
use std::sync::Arc;

use disk::{DiskError, FileMaintenance, Key, Reply, Request};
use lun::persist::save;
use lun::store::Durable;
use lun::store::StoreError;
use lun::{Encryption, LogicalUnit, Overdue, Quiesced};
use ring::Buffer;
use scsi::Unit;
use scsi::epoch::Hex;
use scsi::erasing::{Saved, Work};
use serde::Serialize;
use tokio::sync::{OwnedMutexGuard, oneshot};
use tokio::time::Instant;

use crate::apply::blocking;
use crate::control::Control;
use crate::devices;
use crate::limits::{ERASE_BYTES, ERASE_NOTED, TICK, ZERO_BYTES};
use crate::message::ShardMessage;
use crate::notice::{Notice, Severity};
use crate::secrets::NotRenewed;

/// Whether something is to be done to a medium.
fn is_due(unit: &Unit) -> bool {
    unit.erasing.as_ref().is_some_and(|it| !it.saved.failed)
}

/// What became of a SANITIZE or FORMAT UNIT; `how` it is done is in the words of the standards.
#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
#[serde(tag = "news", rename_all = "kebab-case")]
pub enum EraseNews {
    /// An initiator has asked for it.
    Begun {
        /// The command.
        how: &'static str,
        /// Who it was.
        initiator: String,
    },
    /// All data are gone, and the device is in use again.
    Ended {
        /// The command.
        how: &'static str,
    },
    /// It did not come to its end; the LUN gives nothing.
    Failed {
        /// The command.
        how: &'static str,
        /// Why, in words.
        reason: String,
    },
}

impl EraseNews {
    pub(crate) const fn code(&self) -> &'static str {
        match self {
            Self::Begun { .. } => "device-erase-begun",
            Self::Ended { .. } => "device-erased",
            Self::Failed { .. } => "device-erase-failed",
        }
    }

    pub(crate) const fn severity(&self) -> Severity {
        match self {
            Self::Begun { .. } => Severity::Warning,
            Self::Ended { .. } => Severity::Info,
            Self::Failed { .. } => Severity::Error,
        }
    }

    pub(crate) const fn next_step(&self) -> Option<&'static str> {
        match self {
            Self::Failed { .. } => {
                Some("check the underlying disk, then repeat the erase command from an initiator")
            }
            Self::Begun { .. } | Self::Ended { .. } => None,
        }
    }
}

impl fmt::Display for EraseNews {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Begun { how, initiator } => write!(
                f,
                "{initiator} started erasing all data ({how}); the LUN is not ready until the erase finishes"
            ),
            Self::Ended { how } => write!(f, "all data was erased ({how})"),
            Self::Failed { how, reason } => write!(
                f,
                "the erase failed ({how}) and the remaining data is inaccessible: {reason}"
            ),
        }
    }
}

/// Why it does not go on.
#[derive(Debug)]
enum Stop {
    /// For now.
    Later,
    /// For good, and why.
    Failed(String),
}

impl Control {
    /// Goes on with what is to be done to the medium of a unit, unless somebody does already.
    pub(crate) fn erase(&self, unit: &Arc<LogicalUnit>) {
        let published = unit.published();
        if !is_due(&published) || unit.is_stuck() || unit.disk().is_none() {
            return;
        }
        let Ok(alone) = Arc::clone(&unit.eraser).try_lock_owned() else {
            return;
        };
        // As it is now: whoever was here before may just have ended it.
        let Some(erasing) = unit.published().erasing.clone() else {
            return;
        };
        let eraser = Eraser {
            control: self.clone(),
            unit: Arc::clone(unit),
            saved: erasing.saved,
            noted: Instant::now(),
        };
        boxed::spawn(async move {
            let _alone = alone;
            eraser.run().await;
        });
    }
}

struct Eraser {
    control: Control,
    unit: Arc<LogicalUnit>,
    /// How far it is.
    saved: Saved,
    /// When that was written down.
    noted: Instant,
}

impl Eraser {
    async fn run(mut self) {
        let done = match self.all_passes().await {
            Ok(()) => self.wipe_journal().await,
            stopped => stopped,
        };
        let reason = match done {
            Ok(()) => None,
            Err(Stop::Failed(reason)) => Some(reason),
            Err(Stop::Later) => return,
        };
        let durable = Arc::clone(&self.unit.durable).lock_owned().await;
        let applied = scsi::erasing::ended(&self.unit.published(), reason.is_some());
        let ended = self.control.luns.commit(&self.unit, durable, applied, None);
        if ended.await.is_err() {
            // What cannot be written down has not ended; a unit that is stuck has said so.
            return;
        }
        let (device, how) = (
            self.unit.name.clone(),
            lun::status::erase_method(&self.saved.method),
        );
        let news = match reason {
            None => EraseNews::Ended { how },
            Some(reason) => EraseNews::Failed { how, reason },
        };
        self.control.shared.tell(Notice::Erase { device, news });
    }

    async fn all_passes(&mut self) -> Result<(), Stop> {
        while let Some(work) = self.saved.work(self.unit.published().block_size) {
            if work == Work::Key {
                self.exchange_key().await?;
                continue;
            }
            self.go_over(&work).await?;
            // One pass is on the medium before the next one begins: a cache would keep the last one alone.
            self.done(|| Request::Flush).await?;
            (self.saved.pass, self.saved.bytes) = (self.saved.pass + 1, 0);
            self.note(None).await?;
        }
        Ok(())
    }

    /// One pass, from where it is.
    async fn go_over(&mut self, work: &Work) -> Result<(), Stop> {
        loop {
            let unit = Arc::clone(&self.unit.published());
            let size = u64::from(unit.block_size.max(1));
            let lba = self.saved.bytes / size;
            let left = unit.blocks.saturating_sub(lba);
            if left == 0 {
                return Ok(());
            }
            let done = self.piece(work, &unit, (lba, left)).await?;
            self.saved.bytes = (lba + done) * size;
            if let Some(erasing) = &unit.erasing {
                erasing.at(self.saved.pass, self.saved.bytes, unit.blocks * size);
            }
            if self.noted.elapsed() >= ERASE_NOTED {
                self.done(|| Request::Flush).await?;
                self.note(None).await?;
            }
        }
    }

    /// Does the next of at most `left` blocks; gives how many.
    async fn piece(&self, work: &Work, unit: &Unit, (lba, left): (u64, u64)) -> Result<u64, Stop> {
        let size = u64::from(unit.block_size.max(1));
        let offset = lba * size;
        let zero = |blocks: u64| {
            let (len, unmap) = (blocks * size, unit.thin);
            move || Request::Zero {
                offset,
                len,
                unmap,
                fua: false,
            }
        };
        let block = match work {
            Work::Zero | Work::Key => {
                let blocks = left.min(ZERO_BYTES / size);
                self.done(zero(blocks)).await?;
                return Ok(blocks);
            }
            Work::Write(block) | Work::Compare(block) => block,
        };
        let mut blocks = left.min(ERASE_BYTES / size);
        // Where a thin device has no space there is nothing to write over, and the disk beneath may have none to give. What
        // is only reserved goes.
        if unit.thin {
            let (is_mapped, run) = self.status(offset).await?;
            let run = (run / size).max(1);
            if !is_mapped {
                let blocks = left.min(run).min(ZERO_BYTES / size);
                self.done(zero(blocks)).await?;
                return Ok(blocks);
            }
            blocks = blocks.min(run);
        }
        let len = usize::try_from(blocks * size).map_err(|_| Stop::Later)?;
        match work {
            Work::Compare(_) => self.compare(block, offset, len).await?,
            _ => {
                let write = || Request::Write {
                    offset,
                    len,
                    buffer: filled(block, len),
                    fua: false,
                    atomic: false,
                };
                self.done(write).await?;
            }
        }
        Ok(blocks)
    }

    /// The journal of atomic writes, a file of its own, has contents that these have replaced. It goes last, so that a restart
    /// finds that it is still to be done.
    async fn wipe_journal(&self) -> Result<(), Stop> {
        let _underway = self.unit.errand.lock().await;
        let disk = self.unit.disk().ok_or(Stop::Later)?;
        let wiped = blocking(move || {
            disk.maintenance()
                .map_or(Ok(()), FileMaintenance::wipe_journal)
        })
        .await;
        // Broken off.
        let wiped = wiped.map_err(|_| Stop::Later)?;
        wiped.map_err(|error| Stop::Failed(lun::chain(&error)))
    }

    async fn status(&self, offset: u64) -> Result<(bool, u64), Stop> {
        match self.ask(|| Request::Status { offset }).await? {
            Reply::Status { mapped, len } => Ok((mapped, len)),
            _ => Err(Stop::Later),
        }
    }

    async fn compare(&self, block: &[u8], offset: u64, len: usize) -> Result<(), Stop> {
        let read = || Request::Read {
            offset,
            len,
            buffer: Buffer::zeroed(len),
        };
        let Reply::Read(found) = self.ask(read).await? else {
            return Err(Stop::Later);
        };
        let found = found.get(..len).unwrap_or_default();
        if found.chunks(block.len().max(1)).all(|it| it == block) {
            return Ok(());
        }
        let reason = format!("verification failed at byte offset {offset}");
        Err(Stop::Failed(reason))
    }

    async fn done(&self, request: impl Fn() -> Request) -> Result<(), Stop> {
        self.ask(request).await.map(drop)
    }

    /// Has a shard do a disk operation.
    async fn ask(&self, request: impl Fn() -> Request) -> Result<Reply, Stop> {
        loop {
            let (done, answer) = oneshot::channel();
            let errand = ShardMessage::Errand {
                unit: Arc::clone(&self.unit),
                request: request(),
                done,
            };
            let mut shards = self.control.shards.iter();
            let shard = shards.find(|shard| !shard.has_ended()).ok_or(Stop::Later)?;
            let underway = self.unit.errand.lock().await;
            shard.send(errand).await;
            let answer = answer.await;
            drop(underway);
            match answer {
                Ok(Ok(reply)) => return Ok(reply),
                Ok(Err(DiskError::Busy)) => tokio::time::sleep(TICK).await,
                Ok(Err(error)) => return Err(Stop::Failed(error.to_string())),
                // The device is not open, or the shard ends.
                Err(_) => return Err(Stop::Later),
            }
        }
    }

    /// The old key goes, and the device gets the new one.
    async fn exchange_key(&mut self) -> Result<(), Stop> {
        if let Some((tracker, disk)) = self.unit.snapshots.tracker().zip(self.unit.disk()) {
            // A new key changes every block without a write.
            let all = [disk::Extent {
                offset: 0,
                len: disk.geometry().bytes(),
            }];
            blocking(move || tracker.mark(&all))
                .await
                .map_err(|_| Stop::Later)?;
        }
        let known = self.locked().await?.state.key_check;
        let (name, mut key) = self.key()?;
        if Some(key.check()) == known {
            let renewed = self.control.renewal.renew(name).await;
            // What failed may have come about all the same.
            key = self.key()?.1;
            let is_old = Some(key.check()) == known;
            match renewed {
                Err(NotRenewed::Later) => return Err(Stop::Later),
                Err(NotRenewed::Refused(reason)) if is_old => return Err(Stop::Failed(reason)),
                Ok(()) if is_old => {
                    return Err(Stop::Failed(
                        "the encryption key was not replaced".to_owned(),
                    ));
                }
                _ => {}
            }
        }
        // The layer first: if the note then fails, the erase is still at this step and repeats it.
        let check = key.check();
        self.install(key).await?;
        (self.saved.pass, self.saved.bytes) = (self.saved.pass + 1, 0);
        self.note(Some(check)).await
    }

    /// Replaces the unit's encryption layer.
    async fn install(&self, key: Key) -> Result<(), Stop> {
        let layer = Arc::new(Encryption(key));
        let replace = |units: &mut [Quiesced<'_>]| {
            for unit in units {
                unit.set_layer(Arc::clone(&layer) as _);
            }
        };
        let (units, timeout) = ([Arc::clone(&self.unit)], self.control.shared.drain_time);
        let replaced = self.control.luns.quiesce(&units, timeout, replace).await;
        replaced.map_err(|_| Stop::Later)
    }

    /// The name of the unit's key, and the key that is in force.
    fn key(&self) -> Result<(String, Key), Stop> {
        let exports = self.control.shared.exports.load();
        let device = exports.config.device(&self.unit.name).ok_or(Stop::Later)?;
        let name = device.encryption.clone();
        let key = devices::key_of(device, &exports.secrets).map_err(Stop::Failed)?;
        let not_encrypted = || Stop::Failed("the device is not encrypted".to_owned());
        name.zip(key).ok_or_else(not_encrypted)
    }

    async fn locked(&self) -> Result<OwnedMutexGuard<Durable>, Stop> {
        let locked = self.control.luns.locked(&self.unit).await;
        locked.map_err(|Overdue| Stop::Later)
    }

    /// Writes down how far it is, and whose key the device has from now on.
    async fn note(&mut self, key_check: Option<Hex<16>>) -> Result<(), Stop> {
        let durable = self.locked().await?;
        let mut beside = durable.state.clone();
        beside.erasing = Some(self.saved.clone());
        beside.key_check = key_check.or(beside.key_check);
        let durable = save(durable, beside).await.map_err(|error| {
            if !matches!(error, StoreError::Closed) {
                let error = lun::chain(&error);
                tracing::warn!(device = %self.unit.name, %error, "cannot save the sidecar file");
            }
            Stop::Later
        })?;
        // No barrier: nobody decides by it.
        let mut next = Unit::clone(&self.unit.published());
        if let Some(erasing) = &mut next.erasing {
            erasing.saved = self.saved.clone();
            let medium = next.blocks * u64::from(next.block_size);
            erasing.at(self.saved.pass, self.saved.bytes, medium);
        }
        self.unit.publish(next);
        drop(durable);
        self.noted = Instant::now();
        Ok(())
    }
}

/// A buffer with a block over and over.
fn filled(block: &[u8], len: usize) -> Buffer {
    let mut buffer = Buffer::zeroed(len);
    for piece in buffer.chunks_mut(block.len().max(1)) {
        piece.copy_from_slice(&block[..piece.len()]);
    }
    buffer
}
