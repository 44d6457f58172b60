//! An attach process at work.

use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use export::{Volume, fuse};
use initiator::{Lun, LunEvent, PathState};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::task::AbortHandle;
use tokio::time::{Instant, timeout};

use super::guarded::Guarded;
use super::host::{self, Host, Trouble, kernel_name};
use super::{ProcessError, claim, failed, ublk_is_left};
use crate::config::Way;
use crate::control::{Answer, Refused, Request, VERSION, Verb, short_path};
use crate::disks::Known;
use crate::fence;
use crate::limits;
use crate::remains;
use crate::reserved::Reserved;
use crate::status::{self, State, Status};
use crate::talk::{Talk, Word};
use crate::wanted::{Secrets, Wanted};

/// What it begins with.
pub(super) struct Start<'a> {
    pub(super) directory: &'a Path,
    pub(super) wanted: Wanted,
    pub(super) lun: Lun,
    /// Waits for the block device of a cluster disk.
    pub(super) service: Option<Talk>,
    pub(super) predecessor: Option<(OwnedFd, fuse::State)>,
    pub(super) notes: Vec<String>,
}

/// What its parts share.
struct Shared {
    directory: PathBuf,
    wanted: Wanted,
    lun: Lun,
    notes: Vec<String>,
    live: Mutex<Live>,
    /// A path was ready at some time.
    reached: watch::Sender<bool>,
    /// Held along a change of the host's side.
    changing: tokio::sync::Mutex<()>,
    /// Its sessions were not logged out.
    cut: AtomicBool,
    ended: Notify,
    /// Looks after the claim of a cluster disk, as soon as there is one.
    keeper: OnceLock<AbortHandle>,
    /// A disk that its machine has yet to come to is registered. Held by who registers it, or gives that back.
    enrolled: tokio::sync::Mutex<bool>,
}

#[derive(Default)]
struct Live {
    host: Option<Arc<Host>>,
    failed: Option<(String, String)>,
    reservations: Option<Reserved>,
    size: u64,
    /// Since when no path answers.
    silent: Option<Instant>,
}

/// Serves until it is told to stop; whether its sessions were logged out.
pub(super) async fn serve(start: Start<'_>) -> Result<bool, ProcessError> {
    let opened =
        short_path(start.directory).map_err(failed("cannot open the attachment's directory"))?;
    let (_directory, socket) = opened;
    // Whoever left it is dead: the lock is ours.
    match std::fs::remove_file(&socket) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            return Err(failed("cannot remove the old control socket")(error));
        }
        _ => {}
    }
    let listener =
        UnixListener::bind(&socket).map_err(failed("cannot create the control socket"))?;
    let shared = Arc::new(Shared {
        directory: start.directory.to_owned(),
        wanted: start.wanted,
        lun: start.lun,
        notes: start.notes,
        live: Mutex::default(),
        reached: watch::Sender::new(false),
        changing: tokio::sync::Mutex::default(),
        cut: AtomicBool::new(false),
        ended: Notify::new(),
        keeper: OnceLock::new(),
        enrolled: tokio::sync::Mutex::default(),
    });
    if !shared.wanted.arrives {
        shared.keep();
    }
    let mut terminate =
        signal(SignalKind::terminate()).map_err(failed("cannot install the signal handler"))?;
    boxed::spawn(follow(Arc::clone(&shared)));
    boxed::spawn(listen(Arc::clone(&shared), listener));
    boxed::spawn(raise(Arc::clone(&shared), start.predecessor, start.service));
    loop {
        tokio::select! {
            () = shared.ended.notified() => break,
            _ = terminate.recv() => match shared.stop().await {
                Ok(()) => break,
                Err(refused) => tracing::warn!(%refused, "cannot stop on SIGTERM; still serving the disk"),
            },
        }
    }
    let _ = std::fs::remove_file(&socket);
    Ok(!shared.cut.load(Ordering::Relaxed))
}

/// Hears what happens to the unit.
async fn follow(shared: Arc<Shared>) {
    let mut events = shared.lun.events();
    shared.look().await;
    loop {
        match events.recv().await {
            Ok(event) => shared.heard(event).await,
            Err(RecvError::Lagged(_)) => shared.look().await,
            Err(RecvError::Closed) => return,
        }
    }
}

/// Raises the way to the host once the unit is there, and tells who waits for it.
async fn raise(
    shared: Arc<Shared>,
    predecessor: Option<(OwnedFd, fuse::State)>,
    service: Option<Talk>,
) {
    let mut reached = shared.reached.subscribe();
    if reached.wait_for(|reached| *reached).await.is_err() {
        return;
    }
    let turn = shared.changing.lock().await;
    let waited_for = predecessor.is_some() || ublk_is_left(&shared.directory);
    let wanted = &shared.wanted;
    let guarded = Arc::new(Guarded::new(shared.lun.clone(), wanted));
    let raised = match wanted.way {
        Way::Fuse => host::raise_loop(&shared.directory, &shared.lun, predecessor).await,
        Way::Ublk => host::raise_ublk(&shared.directory, &shared.lun).await,
        Way::Nbd => host::raise_nbd(&shared.directory, Arc::clone(&guarded), &wanted.id),
        other => Err(Trouble {
            what: format!(
                "an attach process does not support the attach method {}",
                other.name()
            ),
            next_step: "choose another attach method with --method",
            in_use: false,
        }),
    };
    shared.raised(raised, waited_for);
    drop(turn);
    if let Some(service) = service {
        let word = crate::status::usable(shared.status()).map_or_else(Word::Refused, Word::Raised);
        // Who does not wait any more finds it by its directory.
        let _ = service.say(&word).await;
        if wanted.temporary {
            shared.end_with_task(&service, &guarded).await;
        } else if wanted.arrives && !wanted.read_only {
            shared.take_over(&service).await;
        }
    }
}

/// Ends the process of a disk that was cut off, once nobody uses what is left of it.
async fn end_unused(shared: Arc<Shared>) {
    while shared.stop().await.is_err() {
        tokio::time::sleep(limits::WATCH_EVERY).await;
    }
    shared.ended.notify_one();
}

async fn listen(shared: Arc<Shared>, listener: UnixListener) {
    let places = Arc::new(Semaphore::new(limits::CONTROL_CONNECTIONS_MAX));
    loop {
        let Ok(place) = Arc::clone(&places).acquire_owned().await else {
            return;
        };
        let Ok((stream, _)) = listener.accept().await else {
            // Out of descriptors: those in use come back.
            tokio::time::sleep(limits::RESTART_AFTER_MIN).await;
            continue;
        };
        let shared = Arc::clone(&shared);
        boxed::spawn(async move {
            if let Err(error) = shared.answer(stream).await {
                tracing::debug!(%error, "control connection failed");
            }
            drop(place);
        });
    }
}

impl Shared {
    fn live(&self) -> MutexGuard<'_, Live> {
        self.live.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Looks after the claim from now on.
    fn keep(&self) {
        if let Some(owner) = self.wanted.owner {
            let keeps = claim::keep(self.lun.clone(), owner, self.wanted.gated);
            self.keeper
                .get_or_init(|| boxed::spawn(keeps).abort_handle());
        }
    }

    /// Waits until the disk is this host's, and ends where it does not become so.
    async fn take_over(self: &Arc<Self>, service: &Talk) {
        let Some(owner) = self.wanted.owner else {
            return;
        };
        let gated = self.wanted.gated;
        let enrolled = {
            let mut enrolled = self.enrolled.lock().await;
            *enrolled = gated && claim::enroll(&self.lun, owner).await;
            *enrolled
        };
        match claim::take_over(&self.lun, (owner, gated), service, enrolled).await {
            Ok(()) => self.keep(),
            Err(refusal) => {
                tracing::info!(%refusal, "cannot take over the disk");
                self.cut_off().await;
            }
        }
    }

    /// Serves a temporary disk until its task finishes or the service closes the connection.
    async fn end_with_task(&self, service: &Talk, volume: &Guarded) {
        let flushed = match service.hear().await {
            Ok(Word::Finish) => tokio::select! {
                flushed = volume.flush() => Some(flushed),
                _ = service.hear() => None,
            },
            _ => None,
        };
        // Clients must not keep the process alive.
        let host = self.live().host.take();
        if let Some(host) = host {
            let _ = host.lower(true).await;
        }
        if flushed.is_some() || self.wanted.read_only {
            let _ = self.stop().await;
        } else {
            // The writes in flight are no longer wanted, and the next owner preempts the reservation.
            self.lun.give_up().await;
        }
        if let Some(flushed) = flushed {
            let word = match flushed {
                Ok(()) => Word::Finished,
                Err(error) => Word::Refused(crate::owned::failed(
                    format!("the SAN may have lost writes: {error}"),
                    "run `sanctum health` on the SAN, then try again",
                )),
            };
            let _ = service.say(&word).await;
        }
        self.ended.notify_one();
    }

    /// Gives a registration back that was for a machine which does not come.
    async fn withdraw(&self) {
        let mut enrolled = self.enrolled.lock().await;
        if let Some(owner) = self.wanted.owner
            && std::mem::take(&mut *enrolled)
            && self.keeper.get().is_none()
            && self.lun.fenced().is_none()
        {
            claim::withdraw(&self.lun, owner).await;
        }
    }

    /// Nothing is sent to the target any more.
    async fn cut_off(self: &Arc<Self>) {
        self.cut.store(true, Ordering::Relaxed);
        // Where it takes longer, the next owner does without.
        let _ = timeout(limits::LEAVE_TIME_MAX, self.withdraw()).await;
        self.lun.give_up().await;
        boxed::spawn(end_unused(Arc::clone(self)));
    }

    /// `waited_for`: by whoever uses what a predecessor has left.
    fn raised(&self, raised: Result<Host, Trouble>, waited_for: bool) {
        let mut live = self.live();
        match raised {
            Ok(host) => {
                live.size = self.lun.facts().size();
                tracing::info!(device = ?host.device(), socket = ?host.socket(), "the disk is attached");
                live.host = Some(Arc::new(host));
            }
            Err(trouble) => {
                tracing::error!(%trouble, "cannot present the disk to the host");
                if waited_for {
                    // What is on the disk waits: another process tries again.
                    self.cut.store(true, Ordering::Relaxed);
                    self.ended.notify_one();
                }
                live.failed = Some((trouble.what, trouble.next_step.to_owned()));
            }
        }
    }

    /// Also what was before anybody listened, or was told while nobody did.
    async fn look(&self) {
        // What is known of the unit came with its first path. That path may be asked something anew just now,
        // and nobody tells again that it is ready.
        if self.lun.facts().block > 0 {
            self.reached.send_replace(true);
        }
        if let Some(fence) = self.lun.fenced() {
            self.note_fence(fence.to_string()).await;
        }
    }

    /// So that no successor begins without it. One of a cluster disk begins with a claim of its own.
    async fn note_fence(&self, why: String) {
        if self.wanted.owner.is_some() {
            return;
        }
        let directory = self.directory.clone();
        let noted = boxed::spawn_blocking(move || fence::note(&directory, &why));
        match noted.await {
            Ok(Ok(())) => {}
            noted => tracing::error!(?noted, "cannot record that the disk is fenced"),
        }
    }

    async fn heard(self: &Arc<Self>, event: LunEvent) {
        match event {
            LunEvent::PathReady { path, portal } => {
                tracing::info!(path, %portal, "path is up");
                self.reached.send_replace(true);
                let mut live = self.live();
                live.silent = None;
                if live.host.is_some() {
                    // It leads to the right unit again.
                    live.failed = None;
                }
            }
            // What follows must not wait for a change that is under way: a fence may be among it.
            LunEvent::Facts(_) => {
                let shared = Arc::clone(self);
                boxed::spawn(async move {
                    if let Err(trouble) = shared.grow().await {
                        tracing::error!(%trouble, "cannot resize the block device");
                    }
                });
            }
            LunEvent::OtherUnit {
                found, expected, ..
            } => {
                let what = format!("the LUN's identifier changed from {expected} to {found}");
                tracing::error!(what, "the target presents a different LUN");
                let next = "check which device the target exports at this LUN; to accept it as a new disk, run `sanctum \
                 initiator disconnect` and connect again";
                self.live().failed = Some((what, next.to_owned()));
            }
            LunEvent::AllPathsDown => {
                tracing::warn!("all paths are down");
                self.live().silent = Some(Instant::now());
            }
            LunEvent::Fenced(fence) => {
                tracing::error!(%fence, "fenced");
                self.note_fence(fence.to_string()).await;
            }
            LunEvent::Deferred { code } => {
                tracing::warn!(code, "the target may have lost unflushed writes");
                if let Some(Host::Nbd { volume, .. }) = self.live().host.as_deref() {
                    let volume = Arc::clone(volume);
                    boxed::spawn(async move { volume.check_for_loss().await });
                }
            }
            event => tracing::info!(?event, "heard"),
        }
    }

    /// Passes a new size on.
    async fn grow(&self) -> Result<(), Trouble> {
        let _turn = self.changing.lock().await;
        let size = self.lun.facts().size();
        let host = {
            let live = self.live();
            match &live.host {
                Some(host) if live.size != size => Arc::clone(host),
                _ => return Ok(()),
            }
        };
        host.grown().await?;
        self.live().size = size;
        Ok(())
    }

    async fn answer(self: &Arc<Self>, mut stream: UnixStream) -> std::io::Result<()> {
        let (reading, mut writing) = stream.split();
        let mut reading = BufReader::new(reading.take(limits::REQUEST_BYTES_MAX));
        let mut line = Vec::new();
        let read = reading.read_until(b'\n', &mut line);
        timeout(limits::CONTROL_TIME_MAX, read).await??;
        let done = match serde_json::from_slice::<Request>(&line) {
            Ok(request) if request.version == VERSION => {
                self.done(request.verb, request.secrets).await
            }
            Ok(request) => Err(Refused {
                what: format!(
                    "unsupported control protocol version {}",
                    request.version
                ),
                next_step: "restart the attach process with `sanctum disk offline DISK`, then `sanctum disk online DISK`".into(),
                in_use: false,
            }),
            Err(error) => Err(Refused {
                what: format!("invalid control request: {error}"),
                next_step: "check that the service and the attach process are compatible versions".to_owned(),
                in_use: false,
            }),
        };
        let (status, fuse, refused) = match done {
            Ok(Done::Told(status)) => (Some(status), None, None),
            Ok(Done::Held(device, state)) => (None, Some((device, state)), None),
            Err(refused) => (None, None, Some(refused)),
        };
        let (device, fuse) = fuse.unzip();
        let answer = Answer {
            version: VERSION,
            refused,
            status,
            fuse,
        };
        let mut text = serde_json::to_vec(&answer)?;
        text.push(b'\n');
        let told = match device {
            Some(device) => fuse::send_device(&stream, &device, &text),
            None => timeout(limits::CONTROL_TIME_MAX, writing.write_all(&text))
                .await
                .unwrap_or_else(|late| Err(late.into())),
        };
        let stopped = answer
            .status
            .is_some_and(|status| status.state == State::Offline);
        // Also where who asked has not waited for the answer.
        if stopped {
            self.ended.notify_one();
        }
        told
    }

    async fn done(self: &Arc<Self>, verb: Verb, secrets: Option<Secrets>) -> Result<Done, Refused> {
        match verb {
            Verb::Status => {}
            Verb::Update => self.update(secrets.unwrap_or_default()).await?,
            Verb::Reservations => self.read_reservations().await,
            Verb::Rescan => {
                let rescan = timeout(limits::CONTROL_TIME_MAX, self.lun.rescan()).await;
                let why = match rescan {
                    Ok(Ok(_)) => None,
                    Ok(Err(error)) => Some(error.to_string()),
                    Err(_) => Some("no response from the target".to_owned()),
                };
                if let Some(why) = why {
                    return Err(Refused {
                        what: format!("cannot read the size of the LUN: {why}"),
                        next_step: "check the paths with `sanctum initiator sessions`".to_owned(),
                        in_use: false,
                    });
                }
                self.grow().await.map_err(refused)?;
            }
            Verb::Stop => {
                self.stop().await?;
                let cut = self.cut.load(Ordering::Relaxed);
                let offline = Status::offline(self.wanted.way, cut);
                return Ok(Done::Told(Box::new(offline)));
            }
            Verb::Hold => return self.hold(),
            Verb::Cut => self.cut_off().await,
        }
        Ok(Done::Told(Box::new(self.status())))
    }

    fn hold(&self) -> Result<Done, Refused> {
        let host = self.live().host.clone();
        let none = |what: &str| Refused {
            what: what.to_owned(),
            next_step: "try again when the disk is online".to_owned(),
            in_use: false,
        };
        match host.as_deref() {
            Some(Host::Loop(host)) => {
                let held = host.duplicate().map_err(|error| none(&error.to_string()))?;
                Ok(Done::Held(held.0, held.1))
            }
            _ => Err(none("the attachment has no FUSE device")),
        }
    }

    /// Takes the block device away and logs out.
    async fn stop(&self) -> Result<(), Refused> {
        let _turn = self.changing.lock().await;
        let host = self.live().host.clone();
        match host {
            Some(host) => {
                let dead = self.lun.fenced().is_some() || !self.reachable();
                host.lower(dead).await.map_err(refused)?;
                self.live().host = None;
            }
            // What a predecessor has left waits for this process, and would get errors.
            None => self.refuse_used().await?,
        }
        if let Some(owner) = self.wanted.owner
            && let Some(keeper) = self.keeper.get()
            && self.lun.fenced().is_none()
        {
            // It would register again what is given back.
            keeper.abort();
            claim::withdraw(&self.lun, owner).await;
        }
        let logout = self.lun.clone().detach();
        if timeout(limits::LOGOUT_TIME_MAX, logout).await.is_err() {
            tracing::warn!("logout timed out; closing the connections");
            self.cut.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Refuses while somebody uses what a predecessor has left.
    async fn refuse_used(&self) -> Result<(), Refused> {
        let directory = self.directory.clone();
        let look = boxed::spawn_blocking(move || remains::used(&directory));
        let used = match timeout(limits::LOOK_TIME_MAX, look).await {
            Ok(used) => used.unwrap_or_else(|error| Some(error.to_string())),
            Err(_) => Some("the block device is not responding".to_owned()),
        };
        used.map_or(Ok(()), |used| {
            Err(Refused {
                what: format!("the disk is in use and waiting for its target: {used}"),
                next_step:
                    "unmount the disk and stop the programs that have it open, then try again"
                        .to_owned(),
                in_use: true,
            })
        })
    }

    /// A path is in use: whoever asks the unit without one would wait for nothing.
    fn reachable(&self) -> bool {
        let paths = self.lun.paths();
        paths.iter().any(|path| path.state == PathState::Ready)
    }

    async fn read_reservations(&self) {
        if !self.reachable() {
            return;
        }
        let reservations = self.lun.reservations();
        match timeout(limits::CONTROL_TIME_MAX, reservations.registrants()).await {
            Ok(Ok(told)) => {
                let reserved = Reserved::of(&told, &self.wanted.initiator);
                self.live().reservations = Some(reserved);
            }
            told => tracing::debug!(?told, "cannot read the persistent reservations"),
        }
    }

    /// Takes over what may change while the disk is used.
    async fn update(&self, secrets: Secrets) -> Result<(), Refused> {
        let directory = self.directory.clone();
        let read = boxed::spawn_blocking(move || Wanted::read(&directory)).await;
        let read = read.map_err(std::io::Error::other).and_then(|read| read);
        let attach = read
            .map_err(|error| error.to_string())
            .and_then(|wanted| wanted.attach(&secrets));
        let attach = attach.map_err(|what| Refused {
            what,
            next_step: "run `sanctum disk offline DISK`, then `sanctum disk online DISK`"
                .to_owned(),
            in_use: false,
        })?;
        self.lun.set_terms(attach.patience, attach.login.chap);
        Ok(())
    }

    /// Where it stands, and why it is not in use.
    fn standing(&self, live: &Live, paths: &[status::Path]) -> Status {
        let (way, owned) = (self.wanted.way, self.wanted.owner.is_some());
        let trouble = paths.iter().find_map(|path| path.trouble.clone());
        let trouble = trouble.unwrap_or_else(|| "no response from the target yet".to_owned());
        let wait = "check the paths with `sanctum initiator sessions`; the initiator reconnects automatically";
        let again = match owned {
            true => "no action is needed: the cluster starts the role on a node that can run it",
            false => {
                "to use the disk on this host again, run `sanctum disk offline DISK`, then `sanctum disk online DISK`"
            }
        };
        let silent = live.silent.map_or(Duration::ZERO, |since| since.elapsed());
        let lost = live.host.as_deref().is_some_and(|host| !host.is_there());
        if let Some(failure) = live.host.as_deref().and_then(Host::failure)
            && self.lun.fenced().is_none()
        {
            return Status::new(State::Failed, way).because(failure, again);
        }
        match (self.lun.fenced(), &live.failed, &live.host) {
            _ if lost => Status::new(State::Failed, way).because(
                "another program removed the block device",
                "unmount any remaining file systems, then run `sanctum disk offline DISK` and `sanctum disk online DISK`",
            ),
            (Some(why), ..) => Status::new(State::Fenced, way).because(why.to_string(), again),
            (None, Some((what, next)), _) => {
                Status::new(State::Failed, way).because(what.clone(), next.clone())
            }
            _ if self.cut.load(Ordering::Relaxed) => {
                Status::new(State::Failed, way).because("the disk is being forcibly disconnected", again)
            }
            (None, None, None) => Status::new(State::Connecting, way).because(trouble, wait),
            _ if paths.iter().any(|path| path.ready) => Status::new(State::Online, way),
            _ if owned && silent.as_secs() > self.wanted.patience.into() => {
                Status::new(State::Failed, way).because(
                    format!("no path to the target for {} s: {trouble}", silent.as_secs()),
                    "check that this host can reach the SAN",
                )
            }
            _ => Status::new(State::WaitingForPaths, way).because(trouble, wait),
        }
    }

    fn status(&self) -> Status {
        let paths: Vec<_> = self.lun.paths().iter().map(path).collect();
        let live = self.live();
        let mut status = self.standing(&live, &paths);
        let host = live.host.as_deref();
        status.device = host.and_then(Host::device);
        status.nbd = host.and_then(Host::socket);
        let facts = self.lun.facts();
        if facts.blocks > 0 {
            let device = status.device.as_deref().map(kernel_name);
            let mut unit = Known {
                attachment: self.wanted.id.clone(),
                device: device.unwrap_or_default(),
                identity: facts.identity.clone(),
                serial: facts.serial.clone(),
                model: format!("{} {}", facts.vendor, facts.product),
                size: facts.size(),
                paths: (paths.iter().filter(|path| path.ready).count(), paths.len()),
                fenced: self.lun.fenced().map(|fence| fence.to_string()),
                read_only: facts.read_only,
                ..Known::default()
            };
            if let Some(reserved) = &live.reservations {
                reserved.put(&mut unit);
            }
            status.unit = Some(unit);
        }
        status.paths = paths;
        status.pid = Some(std::process::id());
        status.notes.clone_from(&self.notes);
        status
    }
}

/// What a request gave.
enum Done {
    Told(Box<Status>),
    Held(OwnedFd, fuse::State),
}

fn refused(trouble: Trouble) -> Refused {
    Refused {
        next_step: trouble.next_step.to_owned(),
        in_use: trouble.in_use,
        what: trouble.what,
    }
}

fn path(path: &initiator::PathStatus) -> status::Path {
    status::Path {
        portal: path.portal,
        home: path.home,
        isid: path.isid.to_string(),
        group: path.group,
        state: path.state.to_string(),
        ready: path.state == PathState::Ready,
        access: path.access.map(|access| format!("{access:?}")),
        header_digest: path.digests.0,
        data_digest: path.digests.1,
        latency_us: u64::try_from(path.latency.as_micros()).unwrap_or(u64::MAX),
        in_flight: path.in_flight,
        commands: path.commands,
        bytes_read: path.bytes_read,
        bytes_written: path.bytes_written,
        replays: path.replays,
        losses: path.losses,
        trouble: path.trouble.clone(),
    }
}
