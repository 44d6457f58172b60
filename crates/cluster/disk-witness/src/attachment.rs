//! The witness LUN, through Sanctum's initiator.

use std::fmt::Display;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use attach::owner::KIND;
use consensus::Store;
use futures_util::future::try_join_all;
use initiator::{Attach, Initiator, OpError};
use parking_lot::Mutex;
use ring::Buffer;
use scsi::client::Registrant;
use scsi::reservation::Key;
use tokio::time::Instant;

use crate::file::{File, Pages};
use crate::host::{Error, Heartbeat, Lun, Pending};
use crate::layout::{self, HEAD_BYTES, Header, PAGE};

/// Sessions with the witness LUN. They end at the first error.
///
/// A node uses the same ISID for all its attachments. Each earlier session has then either been replaced by a login, or has an
/// older key, which the claim preempts. So no attachment waits for a portal that is down.
#[derive(Clone, Debug)]
pub struct Attachment {
    pub(crate) header: Header,
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    lun: initiator::Lun,
    /// The time of the last success, or why the attachment has ended.
    state: Mutex<Result<Instant, String>>,
    _initiator: Initiator,
}

pub(crate) fn lun_error(why: impl Display) -> Error {
    Error::Lun(why.to_string())
}

impl Attachment {
    /// Logs in to the LUN that has, or is to get, this header.
    ///
    /// # Errors
    /// The LUN is unreachable, read-only or of an unusable size.
    #[boxed::future]
    pub async fn open(mut attach: Attach, header: Header) -> Result<Self, Error> {
        // A reset would abort the commands of the holder.
        attach.reset = false;
        let initiator = Initiator::start(&initiator::Options::default()).map_err(lun_error)?;
        let lun = initiator.attach(attach).await.map_err(lun_error)?;
        let facts = lun.facts();
        if facts.read_only {
            return Err(lun_error("it is write-protected for this node"));
        }
        if facts.size() < layout::LUN_BYTES_MIN {
            let size = facts.size() / 1_000_000;
            return Err(lun_error(format!("it has {size} MB, and needs 2 GB")));
        }
        if !matches!(facts.block, 512 | 4096) {
            let block = facts.block;
            return Err(lun_error(format!(
                "its block size is {block} bytes, and must be 512 or 4096"
            )));
        }
        let shared = Arc::new(Shared {
            lun,
            state: Mutex::new(Ok(Instant::now())),
            _initiator: initiator,
        });
        Ok(Self { header, shared })
    }

    /// Whether it works, and a command has succeeded within `time`.
    #[must_use]
    pub fn has_responded(&self, time: Duration) -> bool {
        matches!(*self.shared.state.lock(), Ok(at) if at.elapsed() < time)
    }

    pub(crate) fn lun(&self) -> &initiator::Lun {
        &self.shared.lun
    }

    fn end(&self, why: &str) -> Error {
        let state = &mut *self.shared.state.lock();
        if state.is_ok() {
            *state = Err(why.to_owned());
            self.lun().abandon();
        }
        lun_error(state.as_ref().err().map_or(why, String::as_str))
    }

    pub(crate) async fn run<T>(
        &self,
        command: impl Future<Output = Result<T, OpError>>,
    ) -> Result<T, Error> {
        self.shared.state.lock().clone().map_err(Error::Lun)?;
        let result = command.await;
        let value = result.map_err(|error| self.end(&error.to_string()))?;
        let state = &mut *self.shared.state.lock();
        *state.as_mut().map_err(lun_error)? = Instant::now();
        Ok(value)
    }

    /// The block size, and the most bytes of one command.
    fn sizes(&self) -> (u32, usize) {
        let facts = self.lun().facts();
        let pages = facts.transfer_max as usize / PAGE;
        (facts.block.max(512), pages.max(1) * PAGE)
    }

    pub(crate) async fn read_at(&self, offset: u64, length: usize) -> Result<Vec<u8>, Error> {
        let (block, step) = self.sizes();
        let reads = (0..length).step_by(step).map(|done| {
            let bytes = u32::try_from(step.min(length - done)).unwrap_or(u32::MAX);
            let lba = (offset + done as u64) / u64::from(block);
            self.lun().read(lba, bytes / block)
        });
        let parts = self.run(try_join_all(reads)).await?;
        Ok(Vec::from_iter(parts.iter().map(|part| &part[..])).concat())
    }

    /// Writes with FUA.
    pub(crate) async fn write_at(&self, pieces: &[(u64, &[u8])]) -> Result<(), Error> {
        let (block, step) = self.sizes();
        let mut writes = Vec::new();
        for (offset, bytes) in pieces {
            for (start, part) in (*offset..).step_by(step).zip(bytes.chunks(step)) {
                let mut buffer = Buffer::zeroed(part.len());
                buffer.copy_from_slice(part);
                let lba = start / u64::from(block);
                writes.push(self.lun().write(lba, buffer.share(), 0..part.len(), true));
            }
        }
        self.run(try_join_all(writes)).await.map(drop)
    }

    /// Each read checks the header, so that no node claims a LUN that has been given another use.
    async fn head(&self) -> Result<Vec<u8>, Error> {
        let head = self.read_at(0, HEAD_BYTES).await?;
        match Header::parse(&head) == Some(self.header) {
            true => Ok(head),
            false => Err(self.end("it has been erased or overwritten")),
        }
    }
}

/// The initiator has its own thread, so this needs no runtime. Tokio's budget must not suspend it on one.
fn wait<T>(work: impl Future<Output = Result<T, Error>>) -> io::Result<T> {
    futures_executor::block_on(tokio::task::unconstrained(work)).map_err(io::Error::other)
}

impl Pages for Attachment {
    fn read(&self, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        wait(self.read_at(offset, length))
    }

    fn write(&self, pieces: &[(u64, &[u8])]) -> io::Result<()> {
        wait(self.write_at(pieces))
    }
}

impl Lun for Attachment {
    fn registrants(&self) -> Pending<'_, Vec<Registrant>> {
        Box::pin(async { self.run(self.lun().reservations().registrants()).await })
    }

    /// Without APTPL, so that a restart of the array always ends the holder's turn. A path that logs in later stays
    /// unregistered until the next claim.
    fn register(&self, key: Key) -> Pending<'_, ()> {
        Box::pin(async move {
            let reservations = self.lun().reservations();
            self.run(reservations.register_and_ignore(key, false)).await
        })
    }

    fn preempt(&self, key: Key, victim: Key) -> Pending<'_, ()> {
        Box::pin(async move {
            let reservations = self.lun().reservations();
            let preempted = match reservations.preempt_and_abort(key, victim, KIND).await {
                // The victim's key is gone, but its commands may still run.
                Err(OpError::Unknown) => self.lun().reset().await,
                result => result,
            };
            self.run(async { preempted }).await
        })
    }

    fn reserve(&self, key: Key) -> Pending<'_, ()> {
        Box::pin(async move { self.run(self.lun().reservations().reserve(key, KIND)).await })
    }

    fn read_heartbeat(&self) -> Pending<'_, Option<Heartbeat>> {
        Box::pin(async { Ok(Heartbeat::parse(&self.head().await?)) })
    }

    fn write_heartbeat(&self, heartbeat: Heartbeat) -> Pending<'_, ()> {
        Box::pin(async move {
            self.write_at(&[(layout::HEARTBEAT, &heartbeat.to_page())])
                .await
        })
    }

    fn open_store(&self) -> Pending<'_, Store> {
        Box::pin(async {
            let length = layout::parse_length(&self.head().await?);
            let file = File::new(self.clone(), length.unwrap_or(0));
            let opened = boxed::spawn_blocking(move || Store::open_on(file)).await;
            let store = opened.ok().and_then(Result::ok);
            let store = store.filter(|store| store.identity().voter == self.header.voter);
            store.ok_or(Error::Damaged)
        })
    }

    fn close(&self) {
        self.end("this node has closed it");
    }
}
