//! A device: made, served, left to a successor, taken away.

use std::fs::File;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::runtime::Handle as Runtime;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use super::control::{Answer, Control, is, wait};
use super::queue::{self, Over, Port};
use super::wire::{self, Info, Parameters, control};
use super::work::Worker;
use super::{DeviceError, Ended, Features, Options, State};
use crate::kernel::ublk::Command;
use crate::limits;
use crate::loopdev;
use crate::{Shape, Volume};

const ENODEV: i32 = 19;
const EBUSY: i32 = 16;

/// A block device that this process serves. Dropping it leaves it behind, as the death of the
/// process does: whoever reads and writes then waits for [`Device::resume`] or [`remove`].
pub struct Device<V> {
    volume: Arc<V>,
    state: State,
    path: PathBuf,
    features: Features,
    control: Control,
    served: Served,
}

impl<V> std::fmt::Debug for Device<V> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Device")
            .field("state", &self.state)
            .finish_non_exhaustive()
    }
}

impl<V: Volume> Device<V> {
    /// Makes a device. The kernel looks for partitions, so the volume is read before this returns.
    /// Needs root, and a tokio runtime with time, on which the volume is called.
    ///
    /// # Errors
    /// See [`DeviceError`]. No device stays, unless the error says that one does.
    #[boxed::future]
    pub async fn create(volume: Arc<V>, options: Options) -> Result<Self, DeviceError> {
        let shape = volume.shape();
        suitable(&shape)?;
        let control = Control::open()?;
        let features = control.features().await?;
        let mark = RandomState::new().build_hasher().finish();
        let info = Info::wanted(&shape, options.queues, mark);
        let info = control.add(&info).await?;
        let state = State { id: info.id, mark };
        let begun = begin(&control, &volume, &info, Parameters::of(&shape)).await;
        match begun {
            Ok(served) => Ok(Self::new(volume, state, features, control, served)),
            Err((error, mut served)) => {
                if let Err(left) = take_away(&control, info.id, served.as_mut(), None).await {
                    tracing::warn!(id = info.id, %left, "cannot delete a ublk device that failed to start");
                }
                Err(error)
            }
        }
    }

    /// Serves a device whose process has died or left it: requests that were not answered are
    /// handed out again. **The volume must have proven the operations of its predecessor dead.**
    ///
    /// # Errors
    /// See [`DeviceError`]. The device stays as it is, and this can be tried again.
    #[boxed::future]
    pub async fn resume(volume: Arc<V>, state: State) -> Result<Self, DeviceError> {
        let control = Control::open()?;
        let features = control.features().await?;
        let info = known(&control, &state).await?;
        let parameters = control.parameters(state.id).await;
        same(&parameters.map_err(DeviceError::Recover)?, &volume.shape())?;
        start_recovery(&control, &info).await?;
        let mut served = Served::start(&volume, &info)?;
        // It waits for our threads alone, not for the disk. Nothing is cut when it fails: what
        // waits for the device shall go on waiting.
        let begun = served.begin(&control, control::END_RECOVERY, info.id).await;
        begun.map_err(|failure| failure.error(DeviceError::Recover))?;
        Ok(Self::new(volume, state, features, control, served))
    }

    fn new(
        volume: Arc<V>,
        state: State,
        features: Features,
        control: Control,
        served: Served,
    ) -> Self {
        Self {
            volume,
            path: PathBuf::from(format!("/dev/ublkb{}", state.id)),
            state,
            features,
            control,
            served,
        }
    }

    /// Where the block device is.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// What a successor needs.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// The volume's size has changed: so does the device's, at once.
    ///
    /// # Errors
    /// The kernel cannot do that (it can since Linux 6.16), or refuses.
    #[boxed::future]
    pub async fn changed(&self) -> Result<(), DeviceError> {
        if !self.features.grows() {
            return Err(DeviceError::SizeFixed(self.path.clone()));
        }
        let sectors = wire::sectors(self.volume.shape().size);
        let patience = limits::UBLK_COMMAND_TIME_MAX;
        let told = self
            .control
            .tell(control::UPDATE_SIZE, self.state.id, sectors, patience);
        match told.await.map_err(DeviceError::Size)? {
            Answer::Done(_) => Ok(()),
            Answer::Late(_) => Err(DeviceError::Late("resizing the ublk device")),
        }
    }

    /// Waits until the device is served no more without our doing. May be given up.
    #[boxed::future]
    pub async fn ended(&mut self) -> Ended {
        match self.served.over.recv().await {
            Some(Over::Failed(error)) => Ended::Failed(error),
            _ => Ended::Removed,
        }
    }

    /// Leaves the device to a successor. What is in flight may end within
    /// [`limits::UBLK_DRAIN_TIME_MAX`]; it is handed out again all the same.
    #[boxed::future]
    pub async fn leave(mut self) {
        self.served.leave();
        let until = Instant::now() + limits::UBLK_DRAIN_TIME_MAX;
        self.served.over(until).await;
    }

    /// Takes the device away in order: nobody may use it, and what is dirty in the page cache is
    /// written first.
    ///
    /// # Errors
    /// It is in use, or not everything could be written within the bound: it stays then, served as
    /// before. Or the kernel does not end it; then [`Device::cut`] helps.
    #[boxed::future]
    pub async fn stop(&mut self) -> Result<(), DeviceError> {
        let device = Arc::new(self.alone().await?);
        let written = Arc::clone(&device);
        let sync = boxed::spawn_blocking(move || written.sync_all());
        let synced = tokio::time::timeout(limits::UBLK_STOP_TIME_MAX, sync).await;
        let synced =
            synced.map_err(|_| DeviceError::Late("flushing cached writes to the ublk device"))?;
        let synced = synced.map_err(io::Error::other).and_then(|done| done);
        synced.map_err(DeviceError::Sync)?;
        self.end(device).await
    }

    /// As [`Device::stop`], where nothing can be written any more: what is dirty is lost, and what is in
    /// flight fails.
    ///
    /// # Errors
    /// It is in use, or the kernel does not end it.
    #[boxed::future]
    pub async fn stop_unwritten(&mut self) -> Result<(), DeviceError> {
        let device = Arc::new(self.alone().await?);
        self.served.cut.send_replace(true);
        self.end(device).await
    }

    async fn end(&mut self, device: Arc<File>) -> Result<(), DeviceError> {
        let served = Some(&mut self.served);
        take_away(&self.control, self.state.id, served, Some(device)).await
    }

    /// The block device for ourselves: nobody uses it, nor begins to.
    async fn alone(&self) -> Result<File, DeviceError> {
        let path = self.path.clone();
        let taken = boxed::spawn_blocking(move || {
            let users = loopdev::users(&path)?;
            let alone = match users.is_empty() {
                true => loopdev::take_alone(&path)?,
                false => None,
            };
            Ok(alone.ok_or(users))
        });
        let taken = taken
            .await
            .map_err(io::Error::other)
            .and_then(|taken| taken);
        let taken = taken.map_err(DeviceError::Users)?;
        taken.map_err(|users| DeviceError::Busy(self.path.clone(), users))
    }

    /// Takes the device away whatever is in flight or in use: all of it fails.
    ///
    /// # Errors
    /// The kernel does not end it within the bounds.
    #[boxed::future]
    pub async fn cut(&mut self) -> Result<(), DeviceError> {
        self.served.cut.send_replace(true);
        take_away(&self.control, self.state.id, Some(&mut self.served), None).await
    }
}

/// Takes a device away that nobody serves: what waits for it fails. Gone already: nothing happens.
///
/// # Errors
/// It is another's, or the kernel does not end it.
#[boxed::future]
pub async fn remove(state: &State) -> Result<(), DeviceError> {
    let control = Control::open()?;
    let until = Instant::now() + limits::UBLK_QUIESCE_TIME_MAX;
    loop {
        match known(&control, state).await {
            Ok(info) if info.state != Info::LIVE => {
                return take_away(&control, info.id, None, None).await;
            }
            // Its server may have died just now.
            Ok(_) if Instant::now() < until => tokio::time::sleep(limits::UBLK_QUIESCE_STEP).await,
            Ok(info) => return Err(DeviceError::Served(info.pid)),
            Err(DeviceError::Gone(_)) => return Ok(()),
            Err(error) => return Err(error),
        }
    }
}

/// The device of a state.
async fn known(control: &Control, state: &State) -> Result<Info, DeviceError> {
    let info = match control.info(state.id).await {
        Ok(info) => info,
        Err(error) if is(&error, &[ENODEV]) => return Err(DeviceError::Gone(state.id)),
        Err(error) => return Err(DeviceError::Recover(error)),
    };
    match info.mark == state.mark {
        true => Ok(info),
        // The number was given to another device since.
        false => Err(DeviceError::Gone(state.id)),
    }
}

/// Whether a disk can be a ublk device.
fn suitable(shape: &Shape) -> Result<(), DeviceError> {
    let good = shape.block.is_power_of_two()
        && (wire::SECTOR..=wire::BLOCK_MAX).contains(&shape.block)
        && shape.physical_block.is_power_of_two()
        && shape.size.is_multiple_of(u64::from(shape.block))
        && shape.size > 0;
    match good {
        true => Ok(()),
        false => Err(DeviceError::Shape(*shape)),
    }
}

/// A device keeps what it was made with: a disk with other blocks, or a shorter one, is not it.
fn same(parameters: &Parameters, shape: &Shape) -> Result<(), DeviceError> {
    let same = parameters.block == shape.block
        && parameters.size <= shape.size
        && (parameters.read_only || !shape.read_only);
    match same {
        true => Ok(()),
        false => Err(DeviceError::Shape(*shape)),
    }
}

async fn begin<V: Volume>(
    control: &Control,
    volume: &Arc<V>,
    info: &Info,
    parameters: Vec<u8>,
) -> Result<Served, (DeviceError, Option<Served>)> {
    let set = control.set_parameters(info.id, parameters).await;
    set.map_err(|error| (DeviceError::Parameters(error), None))?;
    let mut served = Served::start(volume, info).map_err(|error| (error, None))?;
    let failure = match served.begin(control, control::START, info.id).await {
        Ok(()) => return Ok(served),
        Err(Failure::Late(command)) => {
            // The kernel waits for the disk, and cannot be stopped while it does.
            served.cut.send_replace(true);
            let _ = wait(command, limits::UBLK_STOP_TIME_MAX).await;
            DeviceError::Late("starting the ublk device; check that the disk responds")
        }
        Err(failure) => failure.error(DeviceError::Start),
    };
    Err((failure, Some(served)))
}

/// Asks for a device whose server is gone, until the driver has noticed that.
async fn start_recovery(control: &Control, info: &Info) -> Result<(), DeviceError> {
    let until = Instant::now() + limits::UBLK_QUIESCE_TIME_MAX;
    let patience = limits::UBLK_COMMAND_TIME_MAX;
    loop {
        let told = control
            .tell(control::START_RECOVERY, info.id, 0, patience)
            .await;
        match told {
            Ok(Answer::Done(_)) => return Ok(()),
            Ok(Answer::Late(_)) => return Err(DeviceError::Late("recovering the ublk device")),
            Err(error) if is(&error, &[EBUSY]) && Instant::now() < until => {
                tokio::time::sleep(limits::UBLK_QUIESCE_STEP).await;
            }
            Err(error) if is(&error, &[EBUSY]) => return Err(DeviceError::Served(info.pid)),
            Err(error) => return Err(DeviceError::Recover(error)),
        }
    }
}

/// Stops and deletes a device. Threads that still serve it answer until the kernel wants nothing
/// more. `alone` keeps others from it until it is stopped.
async fn take_away(
    control: &Control,
    id: u32,
    served: Option<&mut Served>,
    alone: Option<Arc<File>>,
) -> Result<(), DeviceError> {
    let patience = limits::UBLK_STOP_TIME_MAX;
    match control.tell(control::STOP, id, 0, patience).await {
        Ok(Answer::Done(_)) => {}
        Ok(Answer::Late(_)) => return Err(DeviceError::Late("stopping the ublk device")),
        Err(error) if is(&error, &[ENODEV]) => {}
        Err(error) => return Err(DeviceError::Stop(error)),
    }
    // The kernel deletes only what nobody has open.
    drop(alone);
    if let Some(served) = served {
        served.leave();
        served.over(Instant::now() + patience).await;
    }
    match control.tell(control::DELETE, id, 0, patience).await {
        Ok(Answer::Done(_)) => Ok(()),
        Ok(Answer::Late(_)) => Err(DeviceError::Late("deleting the ublk device")),
        Err(error) if is(&error, &[ENODEV]) => Ok(()),
        Err(error) => Err(DeviceError::Delete(error)),
    }
}

/// Why serving did not begin.
enum Failure {
    Late(Box<Command>),
    Refused(io::Error),
    Queue(io::Error),
}

impl Failure {
    fn error(self, refused: impl FnOnce(io::Error) -> DeviceError) -> DeviceError {
        match self {
            Self::Late(_) => DeviceError::Late("starting the ublk device"),
            Self::Refused(error) => refused(error),
            Self::Queue(error) => DeviceError::Queue(error),
        }
    }
}

/// The threads of a device and what they are told.
struct Served {
    ports: Vec<Arc<Port>>,
    cut: watch::Sender<bool>,
    /// Each thread's end; nothing more when all are over.
    over: mpsc::Receiver<Over>,
    /// Nothing more when no request is in flight and no thread runs.
    busy: mpsc::Receiver<()>,
}

impl Served {
    /// Opens the device and starts its threads.
    fn start<V: Volume>(volume: &Arc<V>, info: &Info) -> Result<Self, DeviceError> {
        let path = PathBuf::from(format!("/dev/ublkc{}", info.id));
        let opened = File::options().read(true).write(true).open(&path);
        let device = opened.map_err(|error| DeviceError::Open(path, error))?;
        let device = Arc::new(device);
        let (over_sender, over) = mpsc::channel(usize::from(info.queues.max(1)));
        let (busy_sender, busy) = mpsc::channel(1);
        let mut served = Self {
            ports: Vec::new(),
            cut: watch::Sender::new(false),
            over,
            busy,
        };
        for queue in 0..info.queues {
            let port = Arc::new(Port::new().map_err(DeviceError::Queue)?);
            let worker = Worker {
                volume: Arc::clone(volume),
                device: Arc::clone(&device),
                queue,
                port: Arc::clone(&port),
                cut: served.cut.subscribe(),
                busy: busy_sender.clone(),
            };
            let thread = thread(worker, info, over_sender.clone());
            if let Err(error) = thread {
                served.leave();
                return Err(DeviceError::Queue(error));
            }
            served.ports.push(port);
        }
        Ok(served)
    }

    /// Sends the command with which serving begins, and ends as soon as a queue does.
    async fn begin(&mut self, control: &Control, operation: u32, id: u32) -> Result<(), Failure> {
        let pid = u64::from(std::process::id());
        let told = control.tell(operation, id, pid, limits::UBLK_START_TIME_MAX);
        let over = tokio::select! {
            told = told => return match told.map_err(Failure::Refused)? {
                Answer::Done(_) => Ok(()),
                Answer::Late(command) => Err(Failure::Late(command)),
            },
            over = self.over.recv() => over,
        };
        Err(Failure::Queue(match over {
            Some(Over::Failed(error)) => error,
            _ => io::ErrorKind::NotConnected.into(),
        }))
    }

    fn leave(&self) {
        self.ports.iter().for_each(|port| port.leave());
    }

    /// Waits until no thread and no request is left.
    async fn over(&mut self, until: Instant) {
        let all = async {
            while self.over.recv().await.is_some() {}
            while self.busy.recv().await.is_some() {}
        };
        if tokio::time::timeout_at(until, all).await.is_err() {
            tracing::warn!("abandoning in-flight requests of a ublk device");
            self.cut.send_replace(true);
        }
    }
}

impl Drop for Served {
    fn drop(&mut self) {
        self.leave();
    }
}

/// Starts the thread of one queue.
fn thread<V: Volume>(worker: Worker<V>, info: &Info, over: mpsc::Sender<Over>) -> io::Result<()> {
    let (queue, depth) = (worker.queue, info.depth);
    let runtime = Runtime::current();
    let name = format!("ublk{}-{queue}", info.id);
    let main = move || {
        let ended = queue::run(&worker.device, queue, depth, &worker.port, |tag, told| {
            runtime.spawn(worker.clone().serve(tag, told));
        });
        if let Over::Failed(error) = &ended {
            tracing::warn!(%error, queue, "a ublk queue failed");
        }
        // Before the end is told: a successor must find the device closed.
        drop(worker);
        let _ = over.try_send(ended);
    };
    std::thread::Builder::new().name(name).spawn(main).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shape() -> Shape {
        Shape {
            size: 1 << 20,
            block: 512,
            physical_block: 4096,
            transfer_max: 256 << 10,
            read_only: false,
            discard: true,
            volatile_cache: true,
            rotational: false,
        }
    }

    #[test]
    fn only_what_the_driver_can_show_is_taken() {
        assert!(suitable(&shape()).is_ok());
        let block = |block| Shape { block, ..shape() };
        assert!(suitable(&block(4096)).is_ok());
        for bad in [0, 256, 520, 8192] {
            let error = suitable(&block(bad)).expect_err("refused");
            assert!(error.to_string().contains("4096"), "{error}");
        }
        let size = |size| Shape { size, ..shape() };
        assert!(suitable(&size(0)).is_err());
        assert!(suitable(&size(513)).is_err());
    }

    #[test]
    fn another_disk_does_not_take_a_device_over() {
        let made = Parameters {
            block: 512,
            size: 1 << 20,
            read_only: false,
        };
        assert!(same(&made, &shape()).is_ok());
        let grown = Shape {
            size: 2 << 20,
            ..shape()
        };
        assert!(same(&made, &grown).is_ok());
        let shorter = Shape {
            size: 1 << 19,
            ..shape()
        };
        let coarser = Shape {
            block: 4096,
            ..shape()
        };
        let read_only = Shape {
            read_only: true,
            ..shape()
        };
        for other in [shorter, coarser, read_only] {
            assert!(same(&made, &other).is_err(), "{other:?}");
        }
    }
}
