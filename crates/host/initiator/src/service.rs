//! The service: shards, and what begins on the control plane.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;

use parking_lot::Mutex;
use ring::{DriverKind, Reactor};
use tokio::sync::broadcast;

use crate::config::{Attach, Isid};
use crate::error::{AttachError, StartError};
use crate::facts::LunEvent;
use crate::limits;
use crate::lun::{Lun, Shared};
use crate::shard::{Inbox, Message, Shard};

/// How the service is to run.
#[derive(Clone, Debug)]
pub struct Options {
    /// Shards, 1 to 64. An attachment belongs to one of them.
    pub shards: usize,
    /// The reactors' options.
    pub ring: ring::Options,
    /// Whether the process is aborted when a shard ends without having been stopped: for a process whose
    /// successor takes over what is unanswered. Else all that waits ends as detached.
    pub abort_with_shard: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            shards: 1,
            ring: ring::Options::default(),
            abort_with_shard: false,
        }
    }
}

/// Aborts the process when it is dropped while it is set: also by a panic.
struct AbortGuard(bool);

impl Drop for AbortGuard {
    fn drop(&mut self) {
        if self.0 {
            tracing::error!("an initiator shard failed; aborting the process");
            std::process::abort();
        }
    }
}

#[derive(Debug)]
struct Thread {
    inbox: Arc<Inbox>,
    handle: Option<JoinHandle<()>>,
}

/// Initiator name, ISID and target name.
type Port = (String, Isid, String);

#[derive(Debug)]
struct Inner {
    threads: Vec<Thread>,
    next: AtomicU32,
    /// Attachments that live, by the initiator port and target that they have to themselves.
    attached: Mutex<HashMap<Port, Weak<crate::lun::Inner>>>,
    driver: Option<DriverKind>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        for thread in &mut self.threads {
            thread.inbox.send(Message::Stop);
            if let Some(handle) = thread.handle.take() {
                let _ = handle.join();
            }
        }
    }
}

/// The initiator service. A clone is the same service; it stops with the last clone, and what is
/// attached then ends as detached.
#[derive(Clone, Debug)]
pub struct Initiator(Arc<Inner>);

impl Initiator {
    /// Starts the shards.
    ///
    /// # Errors
    /// [`StartError`].
    pub fn start(options: &Options) -> Result<Self, StartError> {
        if !(1..=64).contains(&options.shards) {
            return Err(StartError::Invalid("the number of shards must be 1 to 64"));
        }
        let mut threads = Vec::new();
        let mut driver = None;
        for shard in 0..options.shards {
            let (sender, receiver) = std::sync::mpsc::sync_channel(1);
            let ring = options.ring.clone();
            let aborts = options.abort_with_shard;
            let run = move || {
                // A reactor belongs to the thread that makes it.
                let made = Reactor::<()>::new(&ring).map(|reactor| {
                    let inbox = Arc::new(Inbox::new(reactor.waker()));
                    (reactor, inbox)
                });
                match made {
                    Ok((reactor, inbox)) => {
                        let kind = reactor.kind();
                        let _ = sender.send(Ok((Arc::clone(&inbox), kind)));
                        let mut shard = Shard::new(reactor, inbox);
                        // After the shard, so that it goes first: the shard's end answers those who
                        // wait.
                        let mut guard = AbortGuard(aborts);
                        guard.0 &= !shard.run();
                    }
                    Err(error) => {
                        let _ = sender.send(Err(error));
                    }
                }
            };
            let handle = std::thread::Builder::new()
                .name(format!("initiator-{shard}"))
                .spawn(run)
                .map_err(|source| StartError::Thread { shard, source })?;
            match receiver.recv() {
                Ok(Ok((inbox, kind))) => {
                    driver = Some(kind);
                    threads.push(Thread {
                        inbox,
                        handle: Some(handle),
                    });
                }
                Ok(Err(source)) => return Err(StartError::Reactor { shard, source }),
                Err(_) => {
                    return Err(StartError::Invalid(
                        "an initiator shard exited during startup",
                    ));
                }
            }
        }
        Ok(Self(Arc::new(Inner {
            threads,
            next: AtomicU32::new(1),
            attached: Mutex::default(),
            driver,
        })))
    }

    /// Which I/O driver the shards have.
    #[must_use]
    pub fn driver(&self) -> Option<DriverKind> {
        self.0.driver
    }

    /// Attaches a LUN; returns once its first path is ready.
    ///
    /// # Errors
    /// [`AttachError`]; nothing stays behind then.
    #[boxed::future]
    pub async fn attach(&self, wish: Attach) -> Result<Lun, AttachError> {
        check(&wish)?;
        let (first_wait, paths) = (wish.first_wait, wish.login.portals.len());
        let paths = paths.min(limits::PATHS_MAX);
        let (lun, mut events) = self.begin(wish)?;
        let mut refused = vec![false; paths];
        let mut last = "no response from the target".to_owned();
        let mut other = None;
        let outcome = tokio::time::timeout(first_wait, async {
            loop {
                match events.recv().await {
                    Ok(LunEvent::PathReady { .. }) => return Ok(()),
                    Ok(LunEvent::OtherUnit {
                        found, expected, ..
                    }) => other = Some(AttachError::OtherUnit { found, expected }),
                    Ok(LunEvent::PathDown {
                        path,
                        portal,
                        why,
                        refused: is_refused,
                    }) => {
                        last = format!("{portal}: {why}");
                        if let Some(place) = refused.get_mut(usize::from(path)) {
                            *place = is_refused;
                        }
                        // One path may lead elsewhere, and another one to the unit.
                        if refused.iter().all(|refused| *refused) {
                            let reason = last.clone();
                            return Err(other.take().unwrap_or(AttachError::Refused { reason }));
                        }
                    }
                    Ok(LunEvent::Fenced(fence)) => {
                        return Err(crate::OpError::Fenced(fence).into());
                    }
                    Ok(_) | Err(broadcast::error::RecvError::Lagged(_)) => {}
                    Err(broadcast::error::RecvError::Closed) => return Err(AttachError::Stopped),
                }
            }
        })
        .await;
        match outcome {
            Ok(Ok(())) => Ok(lun),
            Ok(Err(error)) => Err(error),
            Err(_) => Err(AttachError::Timeout { last }),
        }
    }

    /// Attaches a LUN that need not be there yet: operations wait until it is, within their patience.
    /// For what was attached before.
    ///
    /// # Errors
    /// [`AttachError::Invalid`] and [`AttachError::TooMany`].
    pub fn attach_later(&self, wish: Attach) -> Result<Lun, AttachError> {
        check(&wish)?;
        self.begin(wish).map(|(lun, _)| lun)
    }

    fn begin(&self, wish: Attach) -> Result<(Lun, broadcast::Receiver<LunEvent>), AttachError> {
        let id = self.0.next.fetch_add(1, Ordering::Relaxed);
        let shared = Arc::new(Shared::new(id, &wish.login.initiator_name, wish.key));
        let login = &wish.login;
        let names = (&login.initiator_name, &login.target_name);
        let port = (
            names.0.to_lowercase(),
            login.isid.of_path(0),
            names.1.to_lowercase(),
        );
        let mut attached = self.0.attached.lock();
        attached.retain(|_, lun| lun.strong_count() > 0);
        if attached.len() >= limits::ATTACHMENTS_MAX {
            return Err(AttachError::TooMany);
        }
        if attached.contains_key(&port) {
            return Err(AttachError::InUse);
        }
        let events = shared.events.subscribe();
        let thread = &self.0.threads[id as usize % self.0.threads.len()];
        let inbox = Arc::clone(&thread.inbox);
        inbox.send(Message::Attach(Box::new(wish), Arc::clone(&shared)));
        let lun = Lun::new(shared, inbox);
        attached.insert(port, lun.alive());
        Ok((lun, events))
    }
}

fn check(wish: &Attach) -> Result<(), AttachError> {
    let login = &wish.login;
    let invalid = |why| Err(AttachError::Invalid(why));
    if login.portals.is_empty() || login.portals.len() > limits::PORTALS_MAX {
        return invalid("an attachment requires 1 to 16 portals");
    }
    if !(1..=limits::DEPTH_MAX).contains(&wish.depth) {
        return invalid("the queue depth must be 1 to 512");
    }
    if wish.lun > 0x3fff {
        return invalid("the LUN number must be 0 to 16383");
    }
    if iscsi::name::normalize(&login.initiator_name).is_err() {
        return invalid("the initiator name is not a valid iSCSI name (iqn., eui. or naa.)");
    }
    if iscsi::name::normalize(&login.target_name).is_err() {
        return invalid("the target name is not a valid iSCSI name (iqn., eui. or naa.)");
    }
    if login.chap.as_ref().is_some_and(|chap| chap.user.is_empty()) {
        return invalid("the CHAP user name must not be empty");
    }
    Ok(())
}
