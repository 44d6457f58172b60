//! Persistent reservations of a LUN, typed (SPC-4, section 5.13).
//!
//! Nothing in here happens by itself: the initiator registers and reserves when it is told, and never
//! again. A registration belongs to one nexus, so [`Reservations::register`] registers every path
//! that is ready; one that comes later is not used until it is registered too.
//!
//! A PERSISTENT RESERVE OUT whose answer was lost with its session is never sent again blindly: what
//! came of it is read back.

use scsi::client::{self, OutAction, ReadAction, Registrant};
use scsi::reservation::{Key, Type};

use crate::core::{Answer, Class, Command};
use crate::error::OpError;
use crate::facts::{Fence, PathState, PathStatus};
use crate::limits;
use crate::lun::{self, Lun};

/// Everything that is registered.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Status {
    /// PRGENERATION: rises with each change.
    pub generation: u32,
    /// Registrations.
    pub registrants: Vec<Registrant>,
}

/// Persistent reservations of a LUN.
#[derive(Clone, Copy, Debug)]
pub struct Reservations<'a>(&'a Lun);

/// One PERSISTENT RESERVE OUT.
#[derive(Clone, Copy, Debug)]
struct Out {
    action: OutAction,
    kind: Option<Type>,
    key: Key,
    action_key: Key,
    aptpl: bool,
    path: Option<u8>,
}

impl<'a> Reservations<'a> {
    pub(crate) const fn new(lun: &'a Lun) -> Self {
        Self(lun)
    }

    // -- reports --

    async fn report(&self, action: ReadAction) -> Result<ring::Buffer, OpError> {
        let len = limits::REPORT_BYTES_MAX;
        let cdb = client::reserve_in(action, u16::try_from(len).unwrap_or(u16::MAX));
        let command = Command {
            conflict_is_answer: true,
            ..Command::report(cdb, len)
        };
        match self.0.command(command).await? {
            Answer::Data(buffer) => Ok(buffer),
            _ => Err(OpError::Protocol(
                "the response contains no data".to_owned(),
            )),
        }
    }

    /// Registered keys, and PRGENERATION.
    ///
    /// # Errors
    /// [`OpError`].
    #[boxed::future]
    pub async fn read_keys(&self) -> Result<client::Keys, OpError> {
        client::keys(&self.report(ReadAction::Keys).await?).map_err(bad)
    }

    /// The reservation, and PRGENERATION.
    ///
    /// # Errors
    /// [`OpError`].
    #[boxed::future]
    pub async fn read_reservation(&self) -> Result<client::Holder, OpError> {
        client::reservation(&self.report(ReadAction::Reservation).await?).map_err(bad)
    }

    /// Every registration with its nexus.
    ///
    /// # Errors
    /// [`OpError`]; [`OpError::Refused`] where the unit does not tell.
    #[boxed::future]
    pub async fn read_full_status(&self) -> Result<Status, OpError> {
        let answer = self.report(ReadAction::FullStatus).await?;
        let (generation, registrants) = client::full_status(&answer).map_err(bad)?;
        Ok(Status {
            generation,
            registrants,
        })
    }

    /// Every registration; without nexuses where the unit does not name them.
    ///
    /// # Errors
    /// [`OpError`]; [`OpError::Refused`] where the unit does no persistent reservations.
    #[boxed::future]
    pub async fn registrants(&self) -> Result<Vec<Registrant>, OpError> {
        match self.read_full_status().await {
            Err(OpError::Refused { .. }) => {
                let keys = self.read_keys().await?.keys;
                let holder = self.read_reservation().await?.reservation;
                Ok(client::registrants(&keys, holder))
            }
            told => Ok(told?.registrants),
        }
    }

    /// What the unit can do.
    ///
    /// # Errors
    /// [`OpError`].
    #[boxed::future]
    pub async fn capabilities(&self) -> Result<client::Capabilities, OpError> {
        client::report_capabilities(&self.report(ReadAction::Capabilities).await?).map_err(bad)
    }

    // -- changes --

    /// REGISTER on every ready path: from `old` (zero: not registered yet) to `new` (zero: not any
    /// more). With APTPL registrations survive a power cycle of the target.
    ///
    /// # Errors
    /// [`OpError::Conflict`] where a path is registered under another key. Paths that were done
    /// before stay done.
    #[boxed::future]
    pub async fn register(&self, old: Key, new: Key, aptpl: bool) -> Result<(), OpError> {
        self.register_all(OutAction::Register, old, new, aptpl)
            .await
    }

    /// REGISTER AND IGNORE EXISTING KEY on every ready path. Not for arbitration: it does not notice
    /// that another host has changed what is registered.
    ///
    /// # Errors
    /// [`OpError`].
    #[boxed::future]
    pub async fn register_and_ignore(&self, new: Key, aptpl: bool) -> Result<(), OpError> {
        self.register_all(OutAction::RegisterAndIgnore, Key::ZERO, new, aptpl)
            .await
    }

    /// REGISTER with `new` on every path that is logged in and not registered with it yet; whether there
    /// was one. `told` is what [`Reservations::registrants`] has just said: each path is registered from
    /// what its nexus has there, which is nothing, or a key of which `goes` says that `new` may replace it.
    /// REGISTER itself refuses where that has changed meanwhile.
    ///
    /// For a host that comes back with another key, and for paths that come later than the others.
    ///
    /// # Errors
    /// [`OpError::Conflict`] where a nexus has a key that stays, or another one by now. Paths that were
    /// done before stay done.
    pub async fn enroll(
        &self,
        told: &[Registrant],
        new: Key,
        aptpl: bool,
        goes: impl Fn(Key) -> bool,
    ) -> Result<bool, OpError> {
        let paths = self.logged_in().await?;
        let mut changed = false;
        for path in &paths {
            let of_path = told.iter().filter(|entry| self.is_of(entry, path));
            if !of_path.clone().any(|entry| entry.key == new) {
                // Where the unit does not name the nexuses, each key may be this one's.
                let unnamed = told.iter().filter(|entry| entry.port.is_none());
                let mut olds: Vec<Key> = of_path.chain(unnamed).map(|entry| entry.key).collect();
                olds.retain(|old| *old == new || goes(*old));
                olds.sort_unstable_by_key(|old| (*old != new, old.0));
                olds.dedup();
                olds.push(Key::ZERO);
                self.register_from(path, &olds, new, aptpl).await?;
                changed = true;
            }
            self.0.set_key(Some(new));
            self.0.set_registered(path.path);
        }
        if changed {
            self.all_stand(&paths, new).await?;
        }
        Ok(changed)
    }

    /// Registers a path whose nexus has one of several keys.
    async fn register_from(
        &self,
        path: &PathStatus,
        olds: &[Key],
        new: Key,
        aptpl: bool,
    ) -> Result<(), OpError> {
        let mut result = Err(OpError::Conflict);
        for old in olds {
            let out = Out {
                action: OutAction::Register,
                kind: None,
                key: *old,
                action_key: new,
                aptpl,
                path: Some(path.path),
            };
            result = self.register_one(path, out).await;
            if result != Err(OpError::Conflict) {
                break;
            }
        }
        result
    }

    /// Takes `key` back from every path that is logged in and has it, and with it the reservation that
    /// one of them holds. What other nexuses have under that key stays.
    ///
    /// # Errors
    /// [`OpError`]: the first one; the other paths were tried.
    #[boxed::future]
    pub async fn withdraw(&self, key: Key) -> Result<(), OpError> {
        let paths = self.logged_in().await?;
        let gives_back = async {
            let mut result = Ok(());
            for path in &paths {
                match self.register_from(path, &[key], Key::ZERO, false).await {
                    // It has not got it, or not any more.
                    Ok(()) | Err(OpError::Conflict) => {}
                    error => result = result.and(error),
                }
            }
            result
        };
        self.unless_missed(gives_back).await
    }

    /// Paths that can carry a command of their own. Where there is none it waits for the first one, as any
    /// operation does: now and then all are proven anew.
    async fn logged_in(&self) -> Result<Vec<PathStatus>, OpError> {
        let usable = |path: &PathStatus| {
            matches!(
                path.state,
                PathState::Ready | PathState::Suspect | PathState::Unregistered
            )
        };
        for _ in 0..limits::TRIES_MAX {
            let paths: Vec<PathStatus> = self.0.paths().into_iter().filter(usable).collect();
            if !paths.is_empty() {
                return Ok(paths);
            }
            let any = Command::report(client::test_unit_ready(), 0);
            self.0.command(any).await?;
        }
        let last = "no path stays ready long enough to send the command".to_owned();
        Err(OpError::Unreachable { last })
    }

    async fn register_all(
        &self,
        action: OutAction,
        old: Key,
        new: Key,
        aptpl: bool,
    ) -> Result<(), OpError> {
        let paths = self.logged_in().await?;
        if new == Key::ZERO {
            return self.unregister_all(&paths, action, old).await;
        }
        for path in &paths {
            let out = Out {
                action,
                kind: None,
                key: old,
                action_key: new,
                aptpl,
                path: Some(path.path),
            };
            self.register_one(path, out).await?;
            // From the first one on: that somebody takes it away again must not be missed while the
            // others follow.
            self.0.set_key(Some(new));
            self.0.set_registered(path.path);
        }
        self.all_stand(&paths, new).await
    }

    async fn unregister_all(
        &self,
        paths: &[PathStatus],
        action: OutAction,
        old: Key,
    ) -> Result<(), OpError> {
        let gives_back = async {
            for path in paths {
                let out = Out {
                    action,
                    kind: None,
                    key: old,
                    action_key: Key::ZERO,
                    aptpl: false,
                    path: Some(path.path),
                };
                self.register_one(path, out).await?;
            }
            Ok(())
        };
        self.unless_missed(gives_back).await
    }

    /// Does what takes our own registration away: it is not missed meanwhile, and expected again where
    /// that fails.
    async fn unless_missed(
        &self,
        takes_away: impl Future<Output = Result<(), OpError>>,
    ) -> Result<(), OpError> {
        let expected = Expected(self.0, Some(self.0.key()));
        self.0.set_key(None);
        let result = takes_away.await;
        if result.is_ok() {
            expected.no_more();
        }
        result
    }

    /// Registers one path. When the answer was lost, the registration is looked for: it is there, or it
    /// was not made, or it was made and taken away again. The last two look alike, so nothing is sent
    /// again under that key.
    async fn register_one(&self, path: &PathStatus, out: Out) -> Result<(), OpError> {
        match self.out(out).await {
            Err(OpError::Unknown) => {}
            result => return result,
        }
        let status = self.read_full_status().await?;
        let ours = status
            .registrants
            .iter()
            .find(|entry| self.is_of(entry, path));
        if ours.map_or(Key::ZERO, |entry| entry.key) == out.action_key {
            return Ok(());
        }
        Err(OpError::Unknown)
    }

    /// A PREEMPT takes every registration of a key at once. One that was made after it stands for
    /// nothing: so all of them have to be there, or the handle is fenced.
    async fn all_stand(&self, paths: &[PathStatus], key: Key) -> Result<(), OpError> {
        let all = match self.read_full_status().await {
            Ok(status) => paths.iter().all(|path| {
                let entries = &mut status.registrants.iter();
                entries.any(|entry| {
                    entry.key == key && (entry.port.is_none() || self.is_of(entry, path))
                })
            }),
            // A unit that does not tell of nexuses tells how often the key is there.
            Err(OpError::Refused { .. }) => {
                let keys = self.read_keys().await?.keys;
                keys.iter().filter(|found| **found == key).count() >= paths.len()
            }
            Err(error) => return Err(error),
        };
        if all {
            return Ok(());
        }
        self.0.fence(Fence::KeyMissing);
        Err(OpError::Fenced(Fence::KeyMissing))
    }

    /// RESERVE under our key.
    ///
    /// # Errors
    /// [`OpError::Conflict`] where another holds a reservation.
    #[boxed::future]
    pub async fn reserve(&self, key: Key, kind: Type) -> Result<(), OpError> {
        let out = self.plain(OutAction::Reserve, Some(kind), key, Key::ZERO);
        let result = self.out(out).await;
        if !matches!(result, Err(OpError::Unknown | OpError::Conflict)) {
            return result;
        }
        // One nexus holds. Where it is another one of ours, the answer is a conflict, and it is ours.
        if self.holds(key, kind).await? {
            return Ok(());
        }
        match self.read_reservation().await?.reservation {
            Some(_) => Err(OpError::Conflict),
            // Nobody holds, and it was not told whether we did for a moment.
            None => result,
        }
    }

    /// Whether a nexus of ours, registered under the key, holds a reservation of the type.
    async fn holds(&self, key: Key, kind: Type) -> Result<bool, OpError> {
        let paths = self.0.paths();
        match self.read_full_status().await {
            Ok(status) => Ok(status.registrants.iter().any(|entry| {
                let ours = paths.iter().any(|path| self.is_of(entry, path));
                ours && entry.key == key && entry.holds == Some(kind)
            })),
            // A unit that does not tell of nexuses tells the holder's key; none under the types where
            // every registrant holds.
            Err(OpError::Refused { .. }) => {
                let held = self.read_reservation().await?.reservation;
                Ok(held == Some((key, kind)) && key != Key::ZERO)
            }
            Err(error) => Err(error),
        }
    }

    /// RELEASE; done without effect where we hold nothing.
    ///
    /// # Errors
    /// [`OpError`].
    #[boxed::future]
    pub async fn release(&self, key: Key, kind: Type) -> Result<(), OpError> {
        let mut out = self.plain(OutAction::Release, Some(kind), key, Key::ZERO);
        for _ in 0..limits::TRIES_MAX {
            // Only the nexus that holds releases; from another one it is done without effect.
            out.path = match self.read_full_status().await {
                Ok(status) => {
                    let held = |entry: &&Registrant| entry.key == key && entry.holds.is_some();
                    let Some(holder) = status.registrants.iter().find(held) else {
                        return Ok(());
                    };
                    let paths = self.0.paths();
                    paths
                        .iter()
                        .find(|path| self.is_of(holder, path))
                        .map(|path| path.path)
                }
                Err(OpError::Refused { .. }) => None,
                Err(error) => return Err(error),
            };
            match self.out(out).await {
                Err(OpError::Unknown) => {}
                result => return result,
            }
        }
        Err(OpError::Unknown)
    }

    /// CLEAR: the reservation and every registration, ours among them.
    ///
    /// # Errors
    /// [`OpError`].
    #[boxed::future]
    pub async fn clear(&self, key: Key) -> Result<(), OpError> {
        let out = self.plain(OutAction::Clear, None, key, Key::ZERO);
        let clears = async {
            match self.out(out).await {
                Err(OpError::Unknown) => {
                    let keys = self.read_keys().await?;
                    if keys.keys.contains(&key) {
                        self.out(out).await
                    } else {
                        Ok(())
                    }
                }
                result => result,
            }
        };
        self.unless_missed(clears).await
    }

    /// PREEMPT: removes every registration with key `victim`, and takes over its reservation.
    ///
    /// # Errors
    /// [`OpError::Conflict`] where nobody is registered with that key, or we are not.
    #[boxed::future]
    pub async fn preempt(&self, key: Key, victim: Key, kind: Type) -> Result<(), OpError> {
        self.preempt_by(OutAction::Preempt, key, victim, kind).await
    }

    /// PREEMPT AND ABORT: the same, and the victim's commands have ended when it is answered.
    ///
    /// # Errors
    /// [`OpError::Conflict`] where nobody is registered with that key, or we are not.
    #[boxed::future]
    pub async fn preempt_and_abort(
        &self,
        key: Key,
        victim: Key,
        kind: Type,
    ) -> Result<(), OpError> {
        self.preempt_by(OutAction::PreemptAndAbort, key, victim, kind)
            .await
    }

    /// A lost answer of PREEMPT AND ABORT says nothing of whether the victim's commands have ended,
    /// although its registration is gone: then the outcome stays unknown, and the caller has to fence
    /// in another way (a new session of ours proves nothing of the victim's commands).
    async fn preempt_by(
        &self,
        action: OutAction,
        key: Key,
        victim: Key,
        kind: Type,
    ) -> Result<(), OpError> {
        let out = self.plain(action, Some(kind), key, victim);
        match self.out(out).await {
            Err(OpError::Unknown) => {
                let keys = self.read_keys().await?;
                if keys.keys.contains(&victim) {
                    return self.out(out).await;
                }
                let done = action == OutAction::Preempt;
                if done { Ok(()) } else { Err(OpError::Unknown) }
            }
            result => result,
        }
    }

    const fn plain(&self, action: OutAction, kind: Option<Type>, key: Key, action_key: Key) -> Out {
        Out {
            action,
            kind,
            key,
            action_key,
            aptpl: false,
            path: None,
        }
    }

    /// Whether a registration is of a path's nexus.
    fn is_of(&self, entry: &Registrant, path: &PathStatus) -> bool {
        entry
            .port
            .as_ref()
            .is_some_and(|port| port.has(path.isid.0) && port.name == self.0.initiator())
    }

    async fn out(&self, out: Out) -> Result<(), OpError> {
        let list = client::out_list(out.key, out.action_key, out.aptpl);
        let command = Command {
            cdb: client::reserve_out(out.action, out.kind),
            data: Some(lun::shared(&list)),
            read_len: 0,
            class: Class::Once,
            conflict_is_answer: true,
            path: out.path,
        };
        self.0.command(command).await.map(drop)
    }
}

/// A key that is expected again when this is dropped: when what takes it away fails, or is given up.
struct Expected<'a>(&'a Lun, Option<Option<Key>>);

impl Expected<'_> {
    fn no_more(mut self) {
        self.1 = None;
    }
}

impl Drop for Expected<'_> {
    fn drop(&mut self) {
        if let Some(key) = self.1.take() {
            self.0.set_key(key);
        }
    }
}

fn bad(bad: client::BadAnswer) -> OpError {
    OpError::Protocol(bad.to_string())
}
