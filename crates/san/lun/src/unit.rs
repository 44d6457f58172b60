//! A logical unit at run time: its layer stack, gate, published SCSI state and persistent state.
//!
//! Shards read [`LogicalUnit::published`] once for each step of a command, without a lock. Only the
//! control plane changes the state, one change at a time under [`LogicalUnit::durable`]; see
//! [`Coordinator::commit`](crate::Coordinator::commit).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use arc_swap::{ArcSwap, ArcSwapOption, Guard};
use disk::folder::LocalFolder;
use disk::{Beside, Disk, FileId};
use parking_lot::Mutex;
use scsi::{Medium, Nexus, Unit};
use tokio::sync::{OwnedMutexGuard, OwnedSemaphorePermit, Semaphore};

use crate::counters::Counters;
use crate::gate::Gate;
use crate::image_fault::ImageFault;
use crate::limits;
use crate::route::Shared;
use crate::snapshot::{Catalogue, Image, Snapshots};
use crate::stack::Stack;
use crate::store::Durable;
use crate::store::catalogue::InState;
use crate::writers::{self, Doubt};

/// A place among the requests to the control plane; free again when this is dropped.
pub type Place = OwnedSemaphorePermit;

/// A logical unit, shared by all shards and the control plane.
#[derive(Debug)]
pub struct LogicalUnit {
    /// Name of the device.
    pub name: String,
    stack: ArcSwapOption<Stack>,
    /// The image file that it has, or had last, open.
    file: Mutex<Option<FileId>>,
    /// The result of the last check of an image file.
    image_fault: Mutex<Option<(FileId, ImageFault)>>,
    published: ArcSwap<Unit>,
    /// Queue depth and ranges.
    pub gate: Gate,
    /// One change at a time.
    pub durable: Arc<tokio::sync::Mutex<Durable>>,
    /// Held by the task that erases the medium.
    pub eraser: Arc<tokio::sync::Mutex<()>>,
    /// Held during each disk operation that bypasses the gate, such as a step of an erase.
    pub errand: tokio::sync::Mutex<()>,
    /// Why the device is not ready, in words.
    trouble: Mutex<Option<String>>,
    /// Places for requests that wait for their turn or are being carried out.
    places: Arc<Semaphore>,
    /// Nexuses told by this process that their earlier writes are in doubt, and the document as it
    /// was when the device was opened; nobody is told anything before.
    doubt: Mutex<Option<Doubt>>,
    /// Aborted commands whose I/O has not ended.
    zombies: AtomicUsize,
    /// Operations of it went down with their shard: nobody will know when they end.
    lost: AtomicBool,
    stuck: AtomicBool,
    /// The medium's state before the unit was declared stuck.
    medium_before: Mutex<Option<Medium>>,
    /// I/O statistics.
    pub counters: Arc<Counters>,
    /// Space beneath it has run short, and that was told.
    pub is_short: AtomicBool,
    /// The last check found that the sidecar file has no current copy.
    pub copy_is_behind: AtomicBool,
    /// Live while a request may discard the deleted image file that the unit has open.
    pub discard_permit: Mutex<std::sync::Weak<()>>,
    /// Snapshots and changed-block tracking.
    pub snapshots: Arc<Snapshots>,
    /// Present if a gateway group serves the unit.
    pub shared: Option<Shared>,
}

impl LogicalUnit {
    /// Blocks.
    pub(crate) fn new(
        name: String,
        stack: Option<Stack>,
        mut unit: Unit,
        depth: usize,
        durable: Durable,
        catalogue: Catalogue,
    ) -> Self {
        let doubt = stack.is_some().then(|| Doubt::new(durable.state.clone()));
        let folder = Arc::new(LocalFolder::beside(&durable.path));
        let durable = Arc::new(tokio::sync::Mutex::new(durable));
        let store = Arc::new(InState(Arc::clone(&durable)));
        let snapshots = Snapshots::new(&name, folder, store, catalogue.clone());
        let stack = stack.map(|stack| open_snapshots(&snapshots, catalogue, stack));
        if snapshots.pending_rollback().is_some() {
            unit.medium = Medium::Stuck;
        }
        let counters = Arc::<Counters>::default();
        if let Some(stack) = &stack {
            counters.measure(stack.top().as_ref());
        }
        unit.figures = Some(Arc::clone(&counters) as _);
        Self {
            name,
            file: Mutex::new(stack.as_ref().and_then(Stack::file)),
            image_fault: Mutex::default(),
            doubt: Mutex::new(doubt),
            stack: ArcSwapOption::new(stack.map(Arc::new)),
            published: ArcSwap::from_pointee(unit),
            gate: Gate::new(depth),
            places: Arc::new(Semaphore::new(limits::UNIT_REQUESTS_MAX)),
            durable,
            snapshots,
            shared: None,
            eraser: Arc::default(),
            errand: tokio::sync::Mutex::default(),
            trouble: Mutex::new(None),
            zombies: AtomicUsize::new(0),
            lost: AtomicBool::new(false),
            stuck: AtomicBool::new(false),
            medium_before: Mutex::new(None),
            counters,
            copy_is_behind: AtomicBool::new(false),
            discard_permit: Mutex::default(),
            is_short: AtomicBool::new(false),
        }
    }

    /// What holds now. Ask anew for each step of a command.
    #[inline]
    pub fn published(&self) -> Guard<Arc<Unit>> {
        self.published.load()
    }

    /// Only under the unit's lock, and followed by the barrier.
    pub fn publish(&self, unit: Unit) {
        self.published.store(Arc::new(unit));
    }

    /// Waits for the unit's change lock, without a timeout.
    pub async fn lock(&self) -> OwnedMutexGuard<Durable> {
        Arc::clone(&self.durable).lock_owned().await
    }

    /// The top of the layer stack, while the device is open.
    pub fn disk(&self) -> Option<Arc<dyn Disk>> {
        self.stack().as_ref().map(|stack| Arc::clone(stack.top()))
    }

    /// The layer stack, while the device is open. For the data path: it writes to no shared
    /// reference count. Call it again for each operation.
    #[inline]
    pub fn stack(&self) -> Guard<Option<Arc<Stack>>> {
        self.stack.load()
    }

    /// Attaches an opened device, or detaches it. To change the layers of an open device, use
    /// [`Coordinator::quiesce`](crate::Coordinator::quiesce).
    pub fn set_stack(&self, stack: Option<Stack>) {
        if let Some(stack) = &stack {
            *self.file.lock() = stack.file();
        }
        self.stack.store(stack.map(Arc::new));
    }

    /// The image file that is open, or was open last.
    pub fn file(&self) -> Option<FileId> {
        *self.file.lock()
    }

    /// The fault that the last check found in the files of the open image.
    pub fn image_fault(&self) -> Option<ImageFault> {
        let (file, fault) = (*self.image_fault.lock())?;
        (self.stack().is_some() && self.file() == Some(file)).then_some(fault)
    }

    /// Records the result of a check. It applies only while `file` is open.
    pub fn set_image_fault(&self, file: FileId, fault: Option<ImageFault>) {
        *self.image_fault.lock() = fault.map(|fault| (file, fault));
    }

    /// Whether the open device may have lost acknowledged writes.
    pub fn has_lost_writes(&self) -> bool {
        self.disk()
            .is_some_and(|disk| writers::is_loss(disk.as_ref()))
    }

    /// Why the device is not ready.
    pub fn trouble(&self) -> Option<String> {
        self.trouble.lock().clone()
    }

    /// Sets or clears the reason why the device is not ready.
    pub fn set_trouble(&self, trouble: Option<String>) {
        *self.trouble.lock() = trouble;
    }

    /// A place for a request to the control plane; none when too many wait already. Who finds none
    /// answers BUSY or a failure: a unit that stalls keeps no other one waiting.
    pub fn place(&self) -> Option<Place> {
        Arc::clone(&self.places).try_acquire_owned().ok()
    }

    /// Whether writes of this nexus from before an unclean stop of the host are in doubt, and it was
    /// not told.
    pub fn is_in_doubt(&self, nexus: &Nexus) -> bool {
        let doubt = self.doubt.lock();
        doubt.as_ref().is_some_and(|doubt| doubt.holds(nexus))
    }

    /// It was told, as its acknowledgement shows. Past the bound nexuses are not remembered: they are
    /// told once more in their next session, which does no harm.
    pub fn told(&self, nexus: &Nexus) {
        if let Some(doubt) = &mut *self.doubt.lock() {
            doubt.tell(nexus);
        }
    }

    /// The device was opened, and this is its document: whom it owes is told.
    pub fn set_doubt(&self, opened: Beside) {
        *self.doubt.lock() = Some(Doubt::new(opened));
    }

    /// Nexuses in doubt when the device was opened.
    pub fn doubtful(&self) -> usize {
        let doubt = self.doubt.lock();
        doubt.as_ref().map_or(0, Doubt::count)
    }

    /// One more aborted command whose I/O goes on.
    pub fn zombie_born(&self) {
        self.zombies.fetch_add(1, Ordering::SeqCst);
    }

    /// One has ended; `true` when it was the last and the unit was declared stuck.
    ///
    /// The last one to go looks at `stuck` after it has counted itself out, and whoever declares the
    /// unit stuck looks at the count after that. Both orders are sequentially consistent, so at least
    /// one of the two sees the other, and a unit never stays stuck with nothing under way.
    pub fn zombie_gone(&self) -> bool {
        self.zombies.fetch_sub(1, Ordering::SeqCst) == 1 && self.stuck.load(Ordering::SeqCst)
    }

    /// The shard of one that goes on is gone: it counts for good.
    pub fn lose(&self) {
        self.lost.store(true, Ordering::SeqCst);
    }

    /// Whether an operation was running on a shard that has ended.
    pub fn has_lost(&self) -> bool {
        self.lost.load(Ordering::SeqCst)
    }

    /// Aborted commands whose I/O has not ended.
    pub fn zombies(&self) -> usize {
        self.zombies.load(Ordering::SeqCst)
    }

    /// Declares the unit stuck, remembering the state of its medium, or takes that back. Returns
    /// what was remembered. Only under the unit's lock.
    pub(crate) fn set_stuck(&self, medium: Option<Medium>) -> Option<Medium> {
        self.stuck.store(medium.is_some(), Ordering::SeqCst);
        std::mem::replace(&mut self.medium_before.lock(), medium)
    }

    /// Whether the unit is NOT READY because commands did not end in time.
    pub fn is_stuck(&self) -> bool {
        self.stuck.load(Ordering::SeqCst)
    }
}

/// Recovers the snapshots and the tracking of an opened device, and adds their layers. Blocks.
pub(crate) fn open_snapshots(
    snapshots: &Arc<Snapshots>,
    catalogue: Catalogue,
    stack: Stack,
) -> Stack {
    let disk = Arc::clone(stack.back_end());
    let Some(file) = disk
        .maintenance()
        .and_then(disk::FileMaintenance::stored_data)
    else {
        return stack;
    };
    snapshots.open(catalogue, Image { disk, file });
    snapshots.layers().into_iter().fold(stack, Stack::with)
}
