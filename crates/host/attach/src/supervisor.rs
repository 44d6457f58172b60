//! Keeps the attach processes of a host: starts them, finds them again, brings dead ones back.
//!
//! One keeper for each attachment. It looks at its directory every second or so, and when it is
//! told something: who holds the lock, what the control socket says, and what is wanted; then it
//! does the one next thing. Nothing that it remembers is needed to go on after a restart of the
//! service, but for the duplicate of the FUSE device, which it asks the process for again.

mod keeper;
mod launch;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::{mpsc, oneshot, watch};

use self::keeper::{Aim, Keeper};
use crate::config::{Attachment, Config};
use crate::control::Refused;
use crate::disks::Known;
use crate::status::{State, Status};
use crate::wanted::Secrets;

/// What a supervisor needs.
#[derive(Clone, Debug)]
pub struct Options {
    /// Where attachments have their directories.
    pub directory: PathBuf,
    /// The program that is started as `PROGRAM attach --directory DIRECTORY`.
    pub program: PathBuf,
}

/// An attachment has another state.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Change {
    /// Which.
    pub id: String,
    /// Its state now.
    pub state: State,
    /// Why it is not in use.
    pub reason: Option<String>,
    /// What to do about it.
    pub next_step: Option<String>,
}

/// Why an order was not carried out.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OrderError {
    /// There is no such attachment.
    #[error("attachment {0} does not exist")]
    Unknown(String),
    /// The process refused.
    #[error("attachment {id}: {refused}")]
    Refused {
        /// Which.
        id: String,
        /// Why.
        refused: Refused,
    },
    /// It is not online.
    #[error("attachment {id} is {}{}", state.words(), reason(why))]
    NotOnline {
        /// Which.
        id: String,
        /// Its state.
        state: State,
        /// Why.
        why: Option<String>,
    },
    /// The service ends.
    #[error("the service is stopping")]
    Stopping,
}

fn reason(why: &Option<String>) -> String {
    why.as_ref()
        .map(|why| format!(": {why}"))
        .unwrap_or_default()
}

/// What a keeper is told.
#[derive(Debug)]
pub(crate) enum Order {
    /// It is to be in use.
    Online(Answer),
    /// It is not to be in use.
    Offline(Answer),
    /// Its size is read anew.
    Rescan(Answer),
    /// Its reservations are read.
    Reservations(Answer),
}

/// What the settings say of an attachment; nothing where it is in them no more.
pub(crate) type Told = Option<Arc<(Config, Attachment, Secrets)>>;

pub(crate) type Answer = oneshot::Sender<Result<Status, OrderError>>;

#[derive(Debug)]
struct Place {
    orders: mpsc::Sender<Order>,
    /// The newest alone counts, however long a keeper is at something.
    settings: watch::Sender<Told>,
    status: watch::Receiver<Status>,
}

/// The attachments of a host. Cheap to clone; processes outlive it.
#[derive(Clone, Debug)]
pub struct Supervisor(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    options: Options,
    changes: mpsc::Sender<Change>,
    places: Mutex<BTreeMap<String, Place>>,
}

/// Gives the secret of a name.
pub type SecretOf<'a> = dyn Fn(&str) -> Option<String> + 'a;

impl Supervisor {
    /// Begins to keep what is configured: favourites come online, what runs is found again. Does
    /// not wait for any of it. Changes of state go to `changes`. Must be called within a tokio
    /// runtime.
    #[must_use]
    pub fn start(
        options: Options,
        config: &Config,
        secret_of: &SecretOf<'_>,
        changes: mpsc::Sender<Change>,
    ) -> Self {
        let supervisor = Self(Arc::new(Inner {
            options,
            changes,
            places: Mutex::default(),
        }));
        supervisor.take_over(config, secret_of, true);
        supervisor
    }

    /// Follows a change of the settings: what is new comes online, what is gone ends as soon as
    /// nobody uses it. Must be called within a tokio runtime.
    pub fn apply(&self, config: &Config, secret_of: &SecretOf<'_>) {
        self.take_over(config, secret_of, false);
    }

    fn take_over(&self, config: &Config, secret_of: &SecretOf<'_>, at_start: bool) {
        let mut places = self.places();
        // A keeper whose attachment is gone has ended.
        places.retain(|_, place| !place.orders.is_closed());
        for at in &config.attachments {
            let secrets = secrets(config, at, secret_of);
            if let Some(place) = places.get(&at.id) {
                let told = Arc::new((config.clone(), at.clone(), secrets));
                place.settings.send_replace(Some(told));
                continue;
            }
            let aim = match at_start {
                true => Aim::Restore,
                false => Aim::Online,
            };
            let keeper = Keeper::new(
                self.0.options.clone(),
                config,
                at,
                secrets,
                aim,
                self.0.changes.clone(),
            );
            let settings = watch::Sender::new(None);
            let (orders, status) = keeper.start(settings.subscribe());
            let place = Place {
                orders,
                settings,
                status,
            };
            places.insert(at.id.clone(), place);
        }
        for (id, place) in places.iter() {
            if config.attachment(id).is_none() {
                place.settings.send_replace(None);
            }
        }
    }

    /// How an attachment stands.
    #[must_use]
    pub fn status(&self, id: &str) -> Option<Status> {
        self.places()
            .get(id)
            .map(|place| place.status.borrow().clone())
    }

    /// What is known of the units of all attachments that have a block device.
    #[must_use]
    pub fn known(&self) -> Vec<Known> {
        let places = self.places();
        let units = places.values().filter_map(|place| {
            let status = place.status.borrow();
            status.unit.clone().filter(|unit| !unit.device.is_empty())
        });
        units.collect()
    }

    /// Brings an attachment online; does not wait until it is.
    ///
    /// # Errors
    /// [`OrderError`].
    #[boxed::future]
    pub async fn online(&self, id: &str) -> Result<Status, OrderError> {
        self.order(id, Order::Online).await
    }

    /// Takes an attachment offline; it is when this returns.
    ///
    /// # Errors
    /// [`OrderError`]: somebody uses it.
    #[boxed::future]
    pub async fn offline(&self, id: &str) -> Result<Status, OrderError> {
        self.order(id, Order::Offline).await
    }

    /// Reads the size anew and passes it on.
    ///
    /// # Errors
    /// [`OrderError`].
    #[boxed::future]
    pub async fn rescan(&self, id: &str) -> Result<Status, OrderError> {
        self.order(id, Order::Rescan).await
    }

    /// Reads the reservations; [`Supervisor::known`] tells of them then.
    ///
    /// # Errors
    /// [`OrderError`].
    #[boxed::future]
    pub async fn reservations(&self, id: &str) -> Result<Status, OrderError> {
        self.order(id, Order::Reservations).await
    }

    /// Waits until an attachment's state is one of which `done` says so.
    ///
    /// # Errors
    /// There is no such attachment, or it ended.
    pub async fn until(
        &self,
        id: &str,
        done: impl FnMut(&Status) -> bool,
    ) -> Result<Status, OrderError> {
        let status = self.places().get(id).map(|place| place.status.clone());
        let mut status = status.ok_or_else(|| OrderError::Unknown(id.to_owned()))?;
        let found = status.wait_for(done).await.map(|status| status.clone());
        found.map_err(|_| OrderError::Stopping)
    }

    async fn order(
        &self,
        id: &str,
        order: impl FnOnce(Answer) -> Order,
    ) -> Result<Status, OrderError> {
        let unknown = || OrderError::Unknown(id.to_owned());
        let orders = self.places().get(id).map(|place| place.orders.clone());
        let orders = orders.ok_or_else(unknown)?;
        let (answer, answered) = oneshot::channel();
        orders.send(order(answer)).await.map_err(|_| unknown())?;
        answered.await.map_err(|_| OrderError::Stopping)?
    }

    fn places(&self) -> MutexGuard<'_, BTreeMap<String, Place>> {
        self.0.places.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn secrets(config: &Config, at: &Attachment, secret_of: &SecretOf<'_>) -> Secrets {
    let get = |name: &Option<String>| {
        let account = config.account(name.as_deref()?)?;
        secret_of(&account.secret)
    };
    Secrets {
        secret: get(&at.proof.account),
        mutual: get(&at.proof.mutual),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn settings_reach_a_keeper_whose_orders_are_full() {
        let dir = tempfile::tempdir().unwrap();
        let mut at = Attachment::new("d", "iqn.2026-11.a:d", 0);
        at.favourite = false;
        let config = Config {
            attachments: vec![at],
            ..Config::default()
        };
        std::fs::create_dir(dir.path().join("d")).unwrap();
        let options = Options {
            directory: dir.path().to_owned(),
            program: "/nonexistent".into(),
        };
        let (changes, _changes) = mpsc::channel(8);
        let supervisor = Supervisor::start(options, &config, &|_| None, changes);
        // The keeper has not begun: nothing has been waited for yet.
        let orders = supervisor.places()["d"].orders.clone();
        while orders.try_send(Order::Rescan(oneshot::channel().0)).is_ok() {}
        supervisor.apply(&Config::default(), &|_| None);
        tokio::time::timeout(Duration::from_secs(20), orders.closed())
            .await
            .expect("the keeper has heard that its attachment is gone");
        assert!(!dir.path().join("d").exists());
    }
}
