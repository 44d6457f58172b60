//! The handle of an attached LUN: asynchronous, cheap to clone, and safe to give up at any point.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use ring::{Buffer, SharedBuffer};
use scsi::client;
use scsi::reservation::Key;
use tokio::sync::{Semaphore, broadcast, oneshot};
use tokio::time::timeout;

use crate::config::Chap;
use crate::core::{Answer, Class, Command, Operation};
use crate::error::OpError;
use crate::facts::{Facts, Fence, LunEvent, PathStatus};
use crate::limits;
use crate::reservations::Reservations;
use crate::shard::{Inbox, Message, Promise};

/// Bytes that one permit of the byte budget stands for.
const PERMIT_BYTES: usize = 4096;

/// What a handle and its shard both look at.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) id: u32,
    /// InitiatorName, in lower case, as registrations have it.
    initiator: String,
    /// The key under which the handle expects to be registered.
    key: Mutex<Option<Key>>,
    facts: RwLock<Arc<Facts>>,
    pub(crate) paths: Mutex<Vec<PathStatus>>,
    fence: RwLock<Option<Fence>>,
    closed: AtomicBool,
    pub(crate) events: broadcast::Sender<LunEvent>,
    requests: Arc<Semaphore>,
    bytes: Arc<Semaphore>,
}

impl Shared {
    pub(crate) fn new(id: u32, initiator: &str, key: Option<Key>) -> Self {
        Self {
            id,
            initiator: initiator.to_lowercase(),
            key: Mutex::new(key),
            facts: RwLock::default(),
            paths: Mutex::default(),
            fence: RwLock::default(),
            closed: AtomicBool::new(false),
            events: broadcast::Sender::new(limits::EVENTS),
            requests: Arc::new(Semaphore::new(limits::REQUESTS_MAX)),
            bytes: Arc::new(Semaphore::new(limits::REQUEST_BYTES_MAX / PERMIT_BYTES)),
        }
    }

    /// Takes note of what happened and tells those who listen.
    pub(crate) fn happened(&self, event: LunEvent) {
        match &event {
            LunEvent::Facts(facts) => *self.facts.write() = Arc::clone(facts),
            LunEvent::Fenced(fence) => *self.fence.write() = Some(*fence),
            LunEvent::Closed => self.closed.store(true, Ordering::Release),
            _ => {}
        }
        // Nobody may listen.
        let _ = self.events.send(event);
    }
}

/// Ends the attachment with its last handle.
#[derive(Debug)]
pub(crate) struct Inner {
    shared: Arc<Shared>,
    inbox: Arc<Inbox>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        let id = self.shared.id;
        self.inbox.send(Message::Close { id, abrupt: true });
    }
}

/// An attached LUN. A clone is the same attachment; when the last one is dropped its sessions are
/// cut, and [`Lun::detach`] logs them out.
///
/// An operation that is given up (its future dropped) is as one whose patience has ended: a write that
/// was sent may still happen, and nothing else is changed before it has, or never will.
#[derive(Clone, Debug)]
pub struct Lun(Arc<Inner>);

impl Lun {
    pub(crate) fn new(shared: Arc<Shared>, inbox: Arc<Inbox>) -> Self {
        Self(Arc::new(Inner { shared, inbox }))
    }

    pub(crate) fn alive(&self) -> std::sync::Weak<Inner> {
        Arc::downgrade(&self.0)
    }

    /// What the unit says of itself, as last read.
    #[must_use]
    pub fn facts(&self) -> Arc<Facts> {
        Arc::clone(&self.0.shared.facts.read())
    }

    /// The paths, as they stood a moment ago.
    #[must_use]
    pub fn paths(&self) -> Vec<PathStatus> {
        self.0.shared.paths.lock().clone()
    }

    /// Why the handle is dead for good, if it is.
    #[must_use]
    pub fn fenced(&self) -> Option<Fence> {
        *self.0.shared.fence.read()
    }

    /// What happens from now on. Who lags behind more than [`limits::EVENTS`] misses some, and is
    /// told so.
    #[must_use]
    pub fn events(&self) -> broadcast::Receiver<LunEvent> {
        self.0.shared.events.subscribe()
    }

    /// Persistent reservations.
    #[must_use]
    pub const fn reservations(&self) -> Reservations<'_> {
        Reservations::new(self)
    }

    /// Runs a task on this LUN's shard. A shard that has ended drops the task.
    pub(crate) fn spawn_on_shard(&self, task: export::LocalTask) {
        self.0.inbox.send(Message::Spawn(task));
    }

    async fn submit(&self, operation: Operation, bytes: usize) -> Result<Answer, OpError> {
        let shared = &self.0.shared;
        let permits = bytes.div_ceil(PERMIT_BYTES).max(1);
        let permits = u32::try_from(permits).map_err(|_| OpError::Range)?;
        if bytes > limits::TRANSFER_BYTES_MAX as usize * 2 {
            return Err(OpError::Range);
        }
        // Both semaphores hand out in order, so that nobody starves. They are never closed.
        let request = Arc::clone(&shared.requests).acquire_owned().await;
        let room = Arc::clone(&shared.bytes).acquire_many_owned(permits).await;
        let (Ok(request), Ok(room)) = (request, room) else {
            return Err(OpError::Detached);
        };
        let (sender, receiver) = oneshot::channel();
        let promise = Promise {
            sender,
            _room: (request, room),
        };
        self.0
            .inbox
            .send(Message::Submit(shared.id, operation, promise));
        let mut waiting = Waiting {
            lun: self,
            receiver,
            ended: false,
        };
        let result = (&mut waiting.receiver).await;
        waiting.ended = true;
        result.unwrap_or(Err(OpError::Detached))
    }

    /// What the unit says of itself; waits for it, as any operation does, where no path was ready yet.
    async fn known(&self) -> Result<Arc<Facts>, OpError> {
        let facts = self.facts();
        match facts.block {
            0 => self.rescan().await,
            _ => Ok(facts),
        }
    }

    /// Reads `blocks` blocks.
    ///
    /// # Errors
    /// [`OpError`].
    pub async fn read(&self, lba: u64, blocks: u32) -> Result<Buffer, OpError> {
        let block = self.known().await?.block;
        let len = blocks.checked_mul(block).ok_or(OpError::Range)?;
        let operation = Operation::Read { lba, blocks, len };
        data(self.submit(operation, len as usize).await?)
    }

    /// Writes whole blocks: `data[range]`, stable before it ends where `fua`.
    ///
    /// # Errors
    /// [`OpError`].
    pub async fn write(
        &self,
        lba: u64,
        data: SharedBuffer,
        range: Range<usize>,
        fua: bool,
    ) -> Result<(), OpError> {
        let (len, block) = (range.len(), self.known().await?.block as usize);
        if block == 0 || !len.is_multiple_of(block) {
            return Err(OpError::Range);
        }
        let operation = Operation::Write {
            lba,
            blocks: u32::try_from(len / block).map_err(|_| OpError::Range)?,
            data,
            range,
            fua,
        };
        self.submit(operation, len).await.map(drop)
    }

    /// Makes every write that has ended stable.
    ///
    /// # Errors
    /// [`OpError`]; [`OpError::Deferred`] once where acknowledged writes were lost.
    pub async fn flush(&self) -> Result<(), OpError> {
        self.submit(Operation::Flush, 0).await.map(drop)
    }

    /// Gives blocks back: runs of (first block, blocks), each command at most what
    /// [`Facts::unmap`] says.
    ///
    /// # Errors
    /// [`OpError`]; [`OpError::Range`] for runs outside the unit or more than it takes at once.
    pub async fn unmap(&self, runs: &[(u64, u32)]) -> Result<(), OpError> {
        let facts = self.known().await?;
        let total: u64 = runs.iter().map(|(_, blocks)| u64::from(*blocks)).sum();
        let inside = |(lba, blocks): &(u64, u32)| {
            lba.checked_add(u64::from(*blocks))
                .is_some_and(|end| end <= facts.blocks)
        };
        let (blocks_max, runs_max) = facts.unmap.ok_or(OpError::Refused {
            key: 5,
            code: 0x2000,
        })?;
        if runs.len() > runs_max as usize
            || total > u64::from(blocks_max)
            || !runs.iter().all(inside)
        {
            return Err(OpError::Range);
        }
        let list = client::unmap_list(runs);
        let cdb = client::unmap(u16::try_from(list.len()).map_err(|_| OpError::Range)?);
        self.change(cdb, shared(&list)).await
    }

    /// Writes one block's data over a range: at most [`Facts::write_same_max`] blocks. Space may be
    /// given back where `unmap`.
    ///
    /// # Errors
    /// [`OpError`].
    pub async fn write_same(
        &self,
        lba: u64,
        blocks: u32,
        block: SharedBuffer,
        unmap: bool,
    ) -> Result<(), OpError> {
        let facts = self.known().await?;
        let end = lba.checked_add(u64::from(blocks));
        let fits = facts
            .write_same_max
            .is_some_and(|max| u64::from(blocks) <= max);
        if blocks == 0
            || !fits
            || end.is_none_or(|end| end > facts.blocks)
            || block.len() != facts.block as usize
        {
            return Err(OpError::Range);
        }
        self.change(client::write_same(lba, blocks, unmap), block)
            .await
    }

    async fn change(&self, cdb: [u8; 16], data: SharedBuffer) -> Result<(), OpError> {
        let command = Command {
            cdb,
            data: Some(data),
            read_len: 0,
            class: Class::Changing,
            conflict_is_answer: false,
            path: None,
        };
        self.command(command).await.map(drop)
    }

    /// Compares blocks and writes others in one step: `data` are the blocks expected and then those
    /// to write, at most [`Facts::compare_and_write_max`] of each.
    ///
    /// Its answer may be lost with a session. It is never sent again blindly: once the session is
    /// proven dead the blocks are read back. As expected before: it was not done, and is sent again.
    /// As to be written: it was done. For a caller whose blocks say who wrote them that is proof.
    ///
    /// # Errors
    /// [`OpError::Miscompare`]; [`OpError::Unknown`] where the blocks are neither.
    pub async fn compare_and_write(&self, lba: u64, data: SharedBuffer) -> Result<(), OpError> {
        let half = data.len() / 2;
        let block = self.known().await?.block as usize;
        let blocks = half.checked_div(block).unwrap_or(0);
        let blocks = u8::try_from(blocks).map_err(|_| OpError::Range)?;
        for _ in 0..limits::TRIES_MAX {
            let operation = Operation::CompareAndWrite {
                lba,
                blocks,
                data: data.clone(),
                fua: false,
            };
            match self.submit(operation, data.len()).await {
                Err(OpError::Unknown) => {}
                result => return result.map(drop),
            }
            let now = self.read(lba, u32::from(blocks)).await?;
            if now[..] == data[half..] {
                return Ok(());
            }
            if now[..] != data[..half] {
                break;
            }
        }
        Err(OpError::Unknown)
    }

    /// What is allocated from a block on, as far as one answer tells.
    ///
    /// # Errors
    /// [`OpError`].
    pub async fn lba_status(&self, lba: u64) -> Result<Vec<client::Run>, OpError> {
        const LEN: u32 = 8 + 16 * 256;
        let command = Command::report(client::get_lba_status(lba, LEN), LEN);
        let answer = data(self.command(command).await?)?;
        client::lba_status(&answer, lba).map_err(|bad| OpError::Protocol(bad.to_string()))
    }

    /// A command of the caller's own making.
    ///
    /// # Errors
    /// [`OpError`].
    pub async fn command(&self, command: Command) -> Result<Answer, OpError> {
        let bytes = command.data.as_ref().map_or(0, |data| data.len());
        let bytes = bytes + command.read_len as usize;
        self.submit(Operation::Command(command), bytes).await
    }

    /// Reads the size anew.
    ///
    /// # Errors
    /// [`OpError`].
    #[boxed::future]
    pub async fn rescan(&self) -> Result<Arc<Facts>, OpError> {
        match self.submit(Operation::Rescan, 0).await? {
            Answer::Facts(facts) => Ok(facts),
            _ => Ok(self.facts()),
        }
    }

    /// How long callers wait from now on while no path answers (`None`: for ever), and how the next
    /// logins prove who we are.
    pub fn set_terms(&self, patience: Option<Duration>, chap: Option<Chap>) {
        let id = self.0.shared.id;
        self.0.inbox.send(Message::SetTerms(id, patience, chap));
    }

    /// Under which key this handle expects to be registered from now on.
    pub(crate) fn set_key(&self, key: Option<Key>) {
        let id = self.0.shared.id;
        *self.0.shared.key.lock() = key;
        self.0.inbox.send(Message::SetKey(id, key));
    }

    /// What was set last.
    pub(crate) fn key(&self) -> Option<Key> {
        *self.0.shared.key.lock()
    }

    /// InitiatorName, in lower case.
    pub(crate) fn initiator(&self) -> &str {
        &self.0.shared.initiator
    }

    /// A path is registered under that key.
    pub(crate) fn set_registered(&self, path: u8) {
        let id = self.0.shared.id;
        self.0.inbox.send(Message::Registered(id, path));
    }

    /// The handle is dead: that was found out by reading back.
    pub(crate) fn fence(&self, fence: Fence) {
        let id = self.0.shared.id;
        self.0.inbox.send(Message::Fence(id, fence));
    }

    /// Ends it at once, for all clones: what waits or is in flight fails, and connections are cut without
    /// sending what is left. What the target has got already may still be carried out, until another host
    /// preempts us. For a host that has lost the right to write and does not wait for anything.
    #[boxed::future]
    pub async fn give_up(&self) {
        let mut events = self.events();
        self.abandon();
        while self.fenced().is_none() && !self.0.shared.closed.load(Ordering::Acquire) {
            let _ = events.recv().await;
        }
    }

    /// [`Self::give_up`] without the wait.
    pub fn abandon(&self) {
        self.fence(Fence::GivenUp);
    }

    /// Resets the unit: nothing that any host had sent to it before can happen after this.
    ///
    /// # Errors
    /// [`OpError::Unreachable`] where no path could do so within [`limits::ABORT_TIMEOUT`].
    #[boxed::future]
    pub async fn reset(&self) -> Result<(), OpError> {
        let mut events = self.events();
        let id = self.0.shared.id;
        let asks = async {
            loop {
                if let Some(fence) = self.fenced() {
                    return Err(OpError::Fenced(fence));
                }
                // Again and again, for a path may come back only now.
                if !self.0.inbox.send(Message::Reset(id)) {
                    return Err(OpError::Detached);
                }
                let heard = timeout(limits::RESET_AGAIN, events.recv()).await;
                if let Ok(Ok(LunEvent::UnitReset { .. })) = heard {
                    return Ok(());
                }
            }
        };
        let late = |_| {
            let last = "the LUN reset failed".to_owned();
            Err(OpError::Unreachable { last })
        };
        timeout(limits::ABORT_TIMEOUT, asks)
            .await
            .unwrap_or_else(late)
    }

    /// The registration that this handle counts on is gone, as its caller has read: it is dead from now on.
    pub fn miss_key(&self) {
        self.fence(Fence::KeyMissing);
    }

    /// Takes no more operations from any clone, waits for those that it has and until nothing that was
    /// lost on the way can happen any more, and logs out: then another host may have the unit. Dropping
    /// the future, or a bound that the caller puts around it, cuts the sessions once the last clone is
    /// dropped, and says nothing of what was lost.
    #[boxed::future]
    pub async fn detach(self) {
        let mut events = self.events();
        let id = self.0.shared.id;
        if !self.0.inbox.send(Message::Close { id, abrupt: false }) {
            return;
        }
        // Told before anybody listened: another clone has detached it.
        while !self.0.shared.closed.load(Ordering::Acquire) {
            match events.recv().await {
                Ok(LunEvent::Closed) | Err(broadcast::error::RecvError::Closed) => return,
                _ => {}
            }
        }
    }
}

/// Who waits for an operation; says so when he does not any more.
struct Waiting<'a> {
    lun: &'a Lun,
    receiver: oneshot::Receiver<Result<Answer, OpError>>,
    ended: bool,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        if !self.ended {
            self.receiver.close();
            let inner = &self.lun.0;
            inner.inbox.send(Message::Forsaken(inner.shared.id));
        }
    }
}

/// Bytes in a buffer of their own.
pub(crate) fn shared(bytes: &[u8]) -> SharedBuffer {
    let mut buffer = Buffer::zeroed(bytes.len());
    buffer.copy_from_slice(bytes);
    buffer.share()
}

pub(crate) fn data(answer: Answer) -> Result<Buffer, OpError> {
    match answer {
        Answer::Data(buffer) => Ok(buffer),
        _ => Err(OpError::Protocol(
            "the response contains no data".to_owned(),
        )),
    }
}
