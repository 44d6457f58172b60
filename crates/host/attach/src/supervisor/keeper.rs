//! Keeps one attachment.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::process::Child;
use std::sync::Arc;
use std::time::Duration;

use export::fuse;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use super::launch::{Beginning, LaunchError, Launched};
use super::{Answer, Change, Options, Order, OrderError, Told};
use crate::config::{Attachment, Config, Way};
use crate::control::{self, ControlError, Refused, Verb};
use crate::fence;
use crate::kernel::{self, Kernel};
use crate::limits;
use crate::process::start::LOG;
use crate::process::{clean_now, clean_ublk, is_locked, ublk_is_left, was_cut};
use crate::remains;
use crate::reserved::Reserved;
use crate::status::{State, Status};
use crate::wanted::{Secrets, Wanted};

/// Name of the mark that an attachment was taken offline.
const OFFLINE: &str = "offline";

/// What is wanted.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Aim {
    /// As it was: a favourite that was not taken offline is online, and what runs goes on.
    Restore,
    /// In use.
    Online,
    /// Not in use.
    Offline,
    /// Not in use, and then forgotten.
    Gone,
}

/// What the settings say of an attachment.
type Settings = Arc<(Config, Attachment, Secrets)>;

#[derive(Debug)]
pub(crate) struct Keeper {
    directory: PathBuf,
    program: PathBuf,
    config: Config,
    at: Attachment,
    secrets: Secrets,
    aim: Aim,
    /// What the settings have made of it and what is wanted then, once what it was is gone: another
    /// unit, or this host under another name.
    next: Option<(Settings, Aim)>,
    status: watch::Sender<Status>,
    changes: mpsc::Sender<Change>,
    child: Option<Child>,
    held: Option<(OwnedFd, fuse::State)>,
    /// The process whose device is held.
    held_of: Option<u32>,
    started: Option<Instant>,
    pause: Duration,
    last_words: Option<String>,
    /// The kernel's way, for as long as it is noted that it is gone.
    kernel: Kernel,
    /// Why the kernel's way did not come up.
    failed: Option<Status>,
}

impl Keeper {
    pub(crate) fn new(
        options: Options,
        config: &Config,
        at: &Attachment,
        secrets: Secrets,
        aim: Aim,
        changes: mpsc::Sender<Change>,
    ) -> Self {
        let directory = options.directory.join(&at.id);
        Self {
            kernel: Kernel::new(&directory, at),
            failed: None,
            directory,
            program: options.program,
            config: config.clone(),
            status: watch::Sender::new(Status::new(State::Connecting, at.way)),
            at: at.clone(),
            secrets,
            aim,
            next: None,
            changes,
            child: None,
            held: None,
            held_of: None,
            started: None,
            pause: limits::RESTART_AFTER_MIN,
            last_words: None,
        }
    }

    /// `settings` tells of those that come after the ones it was made with.
    pub(crate) fn start(
        self,
        settings: watch::Receiver<Told>,
    ) -> (mpsc::Sender<Order>, watch::Receiver<Status>) {
        let (sender, receiver) = mpsc::channel(limits::ORDERS_MAX);
        let status = self.status.subscribe();
        boxed::spawn(self.keep(receiver, settings));
        (sender, status)
    }

    async fn keep(
        mut self,
        mut orders: mpsc::Receiver<Order>,
        mut settings: watch::Receiver<Told>,
    ) {
        if self.aim == Aim::Restore {
            self.aim = self.restored().await;
            let settings = (self.config.clone(), self.at.clone(), self.secrets.clone());
            if self.is_other(&settings).await {
                self.next = Some((Arc::new(settings), self.aim));
                self.aim = Aim::Gone;
            }
        }
        loop {
            if self.step().await {
                return;
            }
            let pause = match self.status.borrow().state {
                State::Connecting => limits::RESTART_AFTER_MIN,
                _ => limits::WATCH_EVERY,
            };
            tokio::select! {
                // What was set before an order was given counts for it.
                biased;
                changed = settings.changed() => match changed {
                    Ok(()) => {
                        let told = settings.borrow_and_update().clone();
                        self.set(told).await;
                    }
                    Err(_) => return,
                },
                order = orders.recv() => match order {
                    Some(order) => self.obey(order).await,
                    // The service stops; the process stays.
                    None => return,
                },
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    /// Shows how it stands; tells of another state.
    fn publish(&self, status: Status) {
        let told = Change {
            id: self.at.id.clone(),
            state: status.state,
            reason: status.reason.clone(),
            next_step: status.next_step.clone(),
        };
        let before = self.status.send_replace(status);
        // One that is not heard is still seen by who looks.
        if before.state != told.state && self.changes.try_send(told).is_err() {
            tracing::debug!(id = self.at.id, "state change notification dropped");
        }
    }

    /// What is wanted at a start of the service.
    async fn restored(&self) -> Aim {
        let (directory, kernel) = (self.directory.clone(), self.kernel.clone());
        let (running, offline) = blocking(move || {
            let running = is_locked(&directory).unwrap_or(false) || kernel.has_session();
            (running, directory.join(OFFLINE).exists())
        })
        .await
        .unwrap_or((false, false));
        match running || (self.at.favourite && !offline) {
            true => Aim::Online,
            false => Aim::Offline,
        }
    }

    async fn obey(&mut self, order: Order) {
        match order {
            Order::Online(answer) if self.next.is_some() => {
                self.aim_next(Aim::Online);
                let _ = answer.send(Ok(self.status.borrow().clone()));
            }
            Order::Online(answer) => {
                self.lift_fence().await;
                self.mark(false).await;
                self.aim = Aim::Online;
                self.pause = limits::RESTART_AFTER_MIN;
                self.started = self.started.filter(|_| self.failed.take().is_none());
                self.step().await;
                let _ = answer.send(Ok(self.status.borrow().clone()));
            }
            Order::Offline(answer) => {
                let stopped = self.stop().await;
                if self.next.is_some() {
                    self.aim_next(Aim::Offline);
                } else if stopped.is_ok() {
                    self.aim = Aim::Offline;
                    self.mark(true).await;
                }
                let _ = answer.send(stopped);
            }
            Order::Rescan(answer) => self.pass_on(Verb::Rescan, answer).await,
            Order::Reservations(answer) => self.pass_on(Verb::Reservations, answer).await,
        }
    }

    /// The settings are what they are now.
    async fn set(&mut self, told: Told) {
        self.next = None;
        let Some(told) = told else {
            self.aim = Aim::Gone;
            return;
        };
        let aim = match self.aim {
            Aim::Gone => Aim::Online,
            aim => aim,
        };
        if self.is_other(&told).await {
            self.next = Some((told, aim));
            self.aim = Aim::Gone;
            return;
        }
        self.adopt(&told);
        self.aim = aim;
        if let Err(error) = self.update().await {
            tracing::info!(id = self.at.id, %error, "the new settings take effect when the attachment next starts");
        }
    }

    /// What is wanted of the unit that comes after the present one.
    fn aim_next(&mut self, aim: Aim) {
        if let Some((_, next)) = &mut self.next {
            *next = aim;
        }
    }

    fn adopt(&mut self, settings: &Settings) {
        (self.config, self.at, self.secrets) = (**settings).clone();
        self.kernel.set(&self.at);
    }

    /// Whether what there is of this attachment is another unit's, or another initiator port's: nothing
    /// of it may be taken over then.
    async fn is_other(&self, (config, at, _): &(Config, Attachment, Secrets)) -> bool {
        let Some(name) = config.name.as_deref() else {
            return false;
        };
        let wanted = Wanted::new(config, at, name, at.way);
        let directory = self.directory.clone();
        let there = blocking(move || Wanted::read(&directory).ok()).await;
        there
            .flatten()
            .is_some_and(|there| !there.is_same_unit(&wanted))
    }

    /// Tells who serves the disk of another patience and other accounts.
    async fn update(&self) -> Result<(), ControlError> {
        let Some(name) = self.config.name.clone() else {
            return Ok(());
        };
        let mut wanted = Wanted::new(&self.config, &self.at, &name, self.at.way);
        let (directory, kernel) = (self.directory.clone(), self.kernel.clone());
        let secrets = self.secrets.clone();
        let told = blocking(move || {
            // There is none before the first start.
            let Ok(there) = Wanted::read(&directory) else {
                return Ok(());
            };
            // A process that begins right now reads which way it goes.
            wanted.way = there.way;
            let written = wanted.write(&directory);
            written.map_err(|error| ControlError::Broken(error.to_string()))?;
            match kernel::is_noted(&directory) {
                true => kernel.ask(Verb::Update).map(drop),
                false => control::tell(&directory, Verb::Update, Some(&secrets)).map(drop),
            }
        });
        told.await.unwrap_or(Ok(()))
    }

    async fn pass_on(&self, verb: Verb, answer: Answer) {
        let id = self.at.id.clone();
        let told = match self.ask(verb).await {
            Ok(mut status) => {
                if verb == Verb::Reservations {
                    self.ask_for_reservations(&mut status).await;
                }
                self.publish(status.clone());
                Ok(status)
            }
            Err(ControlError::Refused(refused)) => Err(OrderError::Refused { id, refused }),
            Err(_) => {
                let status = self.status.borrow();
                Err(OrderError::NotOnline {
                    id,
                    state: status.state,
                    why: status.reason.clone(),
                })
            }
        };
        let _ = answer.send(told);
    }

    /// The kernel does not tell who has reserved a disk of its own iSCSI: a short session of ours does.
    async fn ask_for_reservations(&self, status: &mut Status) {
        let (Way::Kernel, Some(unit), Some(name)) =
            (status.way, &mut status.unit, self.config.name.as_deref())
        else {
            return;
        };
        let wanted = Wanted::new(&self.config, &self.at, name, Way::Kernel);
        let Ok(attach) = wanted.attach(&self.secrets) else {
            return;
        };
        match initiator::registrants(&attach.login, self.at.lun).await {
            Ok(told) => Reserved::of(&told, name).put(unit),
            Err(error) => {
                tracing::warn!(id = self.at.id, %error, "cannot read the persistent reservations")
            }
        }
    }

    /// Looks, and does the one next thing. True when there is nothing more to keep.
    async fn step(&mut self) -> bool {
        match self.ask(Verb::Status).await {
            Ok(status) => self.follow(status).await,
            Err(error) => self.silent(&error).await,
        }
        let gone = self.aim == Aim::Gone && self.status.borrow().state == State::Offline;
        if gone {
            let directory = self.directory.clone();
            let removed = blocking(move || std::fs::remove_dir_all(directory)).await;
            tracing::info!(id = self.at.id, ?removed, "attachment removed");
            if let Some((settings, aim)) = self.next.take() {
                self.adopt(&settings);
                self.aim = aim;
                return false;
            }
        }
        gone
    }

    /// The process answers.
    async fn follow(&mut self, mut status: Status) {
        let lived = self
            .started
            .is_some_and(|at| at.elapsed() > limits::RESTART_FORGETS_AFTER);
        if lived {
            self.pause = limits::RESTART_AFTER_MIN;
        }
        if status.device.is_some() && (self.held.is_none() || self.held_of != status.pid) {
            self.take_hold(&status).await;
        }
        if let (State::Fenced, Some(why)) = (status.state, status.reason.clone()) {
            self.note_fence(why).await;
        }
        if matches!(self.aim, Aim::Offline | Aim::Gone) {
            if let Err(error) = self.stop().await {
                status = status.because(
                    error.to_string(),
                    "stop the programs that use the disk; it then goes offline automatically",
                );
                self.publish(status);
            }
            return;
        }
        if let Some(unit) = &mut status.unit {
            let before = self.status.borrow();
            let before = before.unit.as_ref();
            // What was read when it was asked for stays until it is asked for again.
            if let Some(before) = before.filter(|_| unit.keys.is_empty()) {
                unit.keys.clone_from(&before.keys);
                unit.holder.clone_from(&before.holder);
                unit.reserved_by_other = before.reserved_by_other;
            }
        }
        self.publish(status);
    }

    /// The process has done so itself, unless it could not.
    async fn note_fence(&self, why: String) {
        let directory = self.directory.clone();
        if let Some(Err(error)) = blocking(move || fence::note(&directory, &why)).await {
            tracing::error!(id = self.at.id, %error, "cannot record that the disk is fenced");
        }
    }

    async fn take_hold(&mut self, status: &Status) {
        if status.way != Way::Fuse {
            return;
        }
        let directory = self.directory.clone();
        match blocking(move || control::hold(&directory)).await {
            Some(Ok(held)) => {
                self.held = Some(held);
                self.held_of = status.pid;
            }
            Some(Err(error)) => {
                tracing::warn!(id = self.at.id, %error, "cannot hold the FUSE device; I/O will fail if the attach process exits");
            }
            None => {}
        }
    }

    /// The process does not answer: it begins, or is dead, or hangs.
    async fn silent(&mut self, error: &ControlError) {
        let dead = self
            .child
            .as_mut()
            .and_then(|child| child.try_wait().ok().flatten());
        if let Some(dead) = dead {
            self.last_words = Some(format!("the attach process exited ({dead})"));
            self.child = None;
        }
        let directory = self.directory.clone();
        let locked = blocking(move || is_locked(&directory)).await;
        let locked = locked.and_then(Result::ok).unwrap_or(false);
        let young = self
            .started
            .is_some_and(|at| at.elapsed() < limits::START_TIME_MAX);
        let begins = Status::new(State::Connecting, self.at.way);
        if (locked || self.child.is_some()) && young {
            self.status
                .send_replace(begins.because("the attach process is starting", ""));
            return;
        }
        if locked || self.child.is_some() {
            let failed = Status::new(State::Failed, self.at.way).because(
                error.to_string(),
                format!("check the log {}", self.directory.join(LOG).display()),
            );
            self.publish(failed);
            return;
        }
        let unwanted = matches!(self.aim, Aim::Offline | Aim::Gone);
        let used = match unwanted {
            true => self.used().await,
            false => None,
        };
        // What is still used, and can be taken over, is served again: it waits for it.
        if unwanted && (used.is_none() || !self.is_kept()) {
            if kernel::is_noted(&self.directory)
                && let Err(error) = self.stop().await
            {
                // Records are left; they are deleted at one of the next looks.
                let status = Status::new(State::Failed, Way::Kernel);
                self.publish(status.because(error.to_string(), "check the open-iscsi records with `iscsiadm -m node`; the service retries automatically"));
                return;
            }
            self.dead_and_unwanted(used).await;
            return;
        }
        if let Some(why) = self.fence().await {
            self.dead_and_fenced(why).await;
            return;
        }
        if self.started.is_some_and(|at| at.elapsed() < self.pause) {
            if let Some(failed) = &self.failed {
                self.publish(failed.clone());
                return;
            }
            let words = self
                .last_words
                .clone()
                .unwrap_or_else(|| "the attach process has not been started".into());
            let next = format!(
                "the service restarts it automatically; check the log {}",
                self.directory.join(LOG).display()
            );
            self.publish(begins.because(words, next));
            return;
        }
        self.launch().await;
    }

    /// What a process that died left on the kernel goes, or errors reach it.
    async fn dead_and_unwanted(&mut self, used: Option<String>) {
        (self.held, self.held_of) = (None, None);
        let Some(used) = used else {
            if self.status.borrow().state != State::Offline {
                self.clear().await;
            }
            let cut = was_cut(&self.directory);
            self.publish(Status::offline(self.at.way, cut));
            return;
        };
        let state = match self.aim {
            Aim::Gone => State::Failed,
            _ => State::Offline,
        };
        let why = format!("the attach process exited, but the disk is still in use: {used}");
        self.publish(Status::new(state, self.at.way).because(why, "unmount the disk"));
    }

    /// Whether a successor can serve what a dead process has left.
    fn is_kept(&self) -> bool {
        self.held.is_some() || ublk_is_left(&self.directory)
    }

    /// Nothing is started; what is still mounted gets errors, as it did from the process.
    async fn dead_and_fenced(&mut self, why: String) {
        (self.held, self.held_of) = (None, None);
        let directory = self.directory.clone();
        let cut = blocking(move || match ublk_is_left(&directory) {
            true => clean_ublk(&directory),
            false => Ok(()),
        });
        if let Some(Err(error)) = cut.await {
            tracing::warn!(id = self.at.id, %error, "cannot remove the ublk device yet; it is removed when it is no longer in use");
        }
        let mut status = Status::new(State::Fenced, self.at.way).because(
            why.clone(),
            "to use the disk on this host again, unmount it, then run `sanctum disk offline DISK` and `sanctum \
             disk online DISK`",
        );
        {
            let before = self.status.borrow();
            status.device.clone_from(&before.device);
            status.unit.clone_from(&before.unit);
        }
        if let Some(unit) = &mut status.unit {
            unit.paths.0 = 0;
            unit.fenced = Some(why);
        }
        self.publish(status);
    }

    /// Why it was fenced.
    async fn fence(&self) -> Option<String> {
        let directory = self.directory.clone();
        let noted = blocking(move || fence::noted(&directory)).await;
        noted.unwrap_or_else(|| Some("cannot determine whether the disk was fenced".to_owned()))
    }

    /// A person brings it online. Only of what was offline, and nobody uses, the fence goes.
    async fn lift_fence(&self) {
        let offline = self.status.borrow().state == State::Offline;
        if !offline || self.fence().await.is_none() || self.used().await.is_some() {
            return;
        }
        let directory = self.directory.clone();
        if let Some(Err(error)) = blocking(move || fence::lift(&directory)).await {
            tracing::error!(id = self.at.id, %error, "cannot clear the fencing record");
        }
    }

    /// Who uses what a dead process has left.
    async fn used(&self) -> Option<String> {
        let directory = self.directory.clone();
        let look = blocking(move || remains::used(&directory));
        match tokio::time::timeout(limits::LOOK_TIME_MAX, look).await {
            Ok(Some(used)) => used,
            Ok(None) => Some("cannot determine what uses the disk".to_owned()),
            Err(_) => Some("the block device is not responding".to_owned()),
        }
    }

    /// Takes away what a dead process has left, which nobody uses.
    async fn clear(&self) {
        let directory = self.directory.clone();
        if let Some(Err(error)) = blocking(move || clean_now(&directory)).await {
            tracing::warn!(id = self.at.id, %error, "cannot clean up after an attach process that exited");
        }
    }

    /// Starts a process.
    async fn launch(&mut self) {
        self.pause = match self.started {
            Some(_) => (self.pause * 2).min(limits::RESTART_AFTER_MAX),
            None => limits::RESTART_AFTER_MIN,
        };
        self.started = Some(Instant::now());
        let begin = self.beginning();
        let launched = match begin {
            Ok(begin) => blocking(move || begin.launch()).await,
            Err(error) => Some(Err(LaunchError::Process(error))),
        };
        self.failed = None;
        let state = match launched {
            Some(Ok(Launched::Kernel)) => {
                self.last_words = Some("the kernel iSCSI session was lost".to_owned());
                Status::new(State::Connecting, Way::Kernel).because("the disk is attached", "")
            }
            Some(Ok(Launched::Process(child))) => {
                self.child = Some(child);
                let words = self
                    .last_words
                    .clone()
                    .unwrap_or_else(|| "the attach process is starting".into());
                Status::new(State::Connecting, self.at.way).because(words, "")
            }
            Some(Err(LaunchError::Kernel(error))) => {
                tracing::warn!(id = self.at.id, %error, "cannot attach the disk with the kernel method");
                let failed = kernel::failed(&error);
                self.failed = Some(failed.clone());
                failed
            }
            Some(Err(LaunchError::Process(error))) => {
                self.last_words = Some(error.clone());
                Status::new(State::Failed, self.at.way).because(
                    error,
                    "fix the reported problem; the service retries automatically",
                )
            }
            None => return,
        };
        self.publish(state);
    }

    fn beginning(&self) -> Result<Beginning, String> {
        let name = self.config.name.as_deref();
        let name = name.ok_or(
            "this host has no initiator name; set one with `sanctum initiator rename NAME`",
        )?;
        let held = match &self.held {
            Some((device, state)) => {
                let device = device.try_clone().map_err(|error| error.to_string())?;
                Some((device, state.clone()))
            }
            None => None,
        };
        Ok(Beginning {
            kernel: self.kernel.clone(),
            directory: self.directory.clone(),
            program: self.program.clone(),
            wish: self.at.way,
            wanted: Wanted::new(&self.config, &self.at, name, self.at.way),
            secrets: self.secrets.clone(),
            held,
        })
    }

    /// Ends the process, unless its disk is used.
    async fn stop(&mut self) -> Result<Status, OrderError> {
        let id = self.at.id.clone();
        let mut offline = Status::offline(self.at.way, was_cut(&self.directory));
        match self.ask(Verb::Stop).await {
            // It may have something to say about its end.
            Ok(told) => offline = told,
            Err(ControlError::Refused(refused)) => return Err(OrderError::Refused { id, refused }),
            Err(ControlError::Absent(_)) => {
                let directory = self.directory.clone();
                let locked = blocking(move || is_locked(&directory)).await;
                if locked.and_then(Result::ok).unwrap_or(true) {
                    return Err(
                        self.not_stopped("the attach process is starting or not responding")
                    );
                }
                // What is mounted waits for a successor: without the device it would get errors.
                if let Some(used) = self.used().await {
                    let refused = Refused {
                        what: format!("the disk is in use and its attach process has just exited: {used}"),
                        next_step: "unmount the disk and stop the programs that have it open, then try again".to_owned(),
                        in_use: true,
                    };
                    return Err(OrderError::Refused { id, refused });
                }
            }
            Err(error) => return Err(self.not_stopped(&error.to_string())),
        }
        (self.held, self.held_of) = (None, None);
        self.started = None;
        self.last_words = None;
        self.failed = None;
        if let Some(mut child) = self.child.take() {
            // It has answered that it ends.
            let _ = blocking(move || child.wait()).await;
        }
        // It may have ended before it had taken over what another one had left.
        self.clear().await;
        self.publish(offline.clone());
        Ok(offline)
    }

    fn not_stopped(&self, why: &str) -> OrderError {
        OrderError::NotOnline {
            id: self.at.id.clone(),
            state: self.status.borrow().state,
            why: Some(why.to_owned()),
        }
    }

    async fn ask(&self, verb: Verb) -> Result<Status, ControlError> {
        let (directory, kernel) = (self.directory.clone(), self.kernel.clone());
        let asked = blocking(move || match kernel::is_noted(&directory) {
            true => kernel.ask(verb),
            false => control::ask(&directory, verb),
        });
        let asked = asked.await;
        asked.unwrap_or_else(|| {
            Err(ControlError::Broken(
                "internal error: a background task failed".to_owned(),
            ))
        })
    }

    /// Remembers whether it was taken offline.
    async fn mark(&self, offline: bool) {
        let path = self.directory.join(OFFLINE);
        let marked = blocking(move || match offline {
            true => File::create(path).map(drop),
            false => match std::fs::remove_file(path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
                _ => Ok(()),
            },
        });
        if let Some(Err(error)) = marked.await {
            tracing::warn!(id = self.at.id, %error, "cannot record whether the disk is offline");
        }
    }
}

/// Runs what waits for a disk or a process on a thread of its own; none where it broke off.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    boxed::spawn_blocking(work).await.ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn settings_that_change_while_a_process_begins_keep_its_way() {
        let dir = tempfile::tempdir().unwrap();
        let mut at = Attachment::new("d", "iqn.2026-11.a:d", 0);
        let config = Config {
            name: Some("iqn.2026-11.a:host".to_owned()),
            ..Config::default()
        };
        std::fs::create_dir(dir.path().join("d")).unwrap();
        let begun = Wanted::new(&config, &at, "iqn.2026-11.a:host", Way::Fuse);
        begun.write(&dir.path().join("d")).unwrap();
        at.patience = 7;
        let options = Options {
            directory: dir.path().to_owned(),
            program: "/nonexistent".into(),
        };
        let (changes, _told) = mpsc::channel(1);
        let secrets = Secrets::default();
        let keeper = Keeper::new(options, &config, &at, secrets, Aim::Online, changes);
        assert!(keeper.update().await.is_err(), "nobody listens yet");
        let written = Wanted::read(&dir.path().join("d")).unwrap();
        assert_eq!((written.way, written.patience), (Way::Fuse, 7));
    }
}
