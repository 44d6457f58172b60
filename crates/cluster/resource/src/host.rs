//! Everything that this host does for roles.

use std::fmt;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use cluster::Place;
use cluster::events::Note;
use cluster::model::Kind;
use net::{Lease, Net};
use tokio::sync::{Mutex, OnceCell, watch};
use tokio::time::timeout;
use vm::Accelerator;
use vm::queue::RequestQueues;

use crate::disk::Disks;
use crate::ended::Ended;
use crate::family::{Families, Family};
use crate::growth::Growth;
use crate::records::{self, Records};
use crate::{Confirm, Orders, Trouble, address, agent, capacity, stall};

/// What a host is opened with.
pub struct Options {
    /// For notes, logs and configurations of what runs, which go with the boot: in memory, below `/run`.
    /// Root's, and this service's alone.
    pub directory: PathBuf,
    /// The host's networks.
    pub net: Net,
    /// Asked before a disk is used.
    pub confirm: Arc<dyn Confirm>,
    /// The program whose command `attach` holds a disk: `sanctumd` itself.
    pub program: PathBuf,
}

impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options")
            .field("directory", &self.directory)
            .finish_non_exhaustive()
    }
}

/// Why a host cannot be opened.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HostError {
    /// What was noted about running resources cannot be read, so they could not be ended.
    #[error(
        "cannot determine which resources run on this node: cannot access {}: {source}. Free space in /run, or \
         reboot this host",
        path.display()
    )]
    Files {
        /// A file or folder.
        path: PathBuf,
        /// Why not.
        source: io::Error,
    },
}

/// Starts, watches and ends resources on this host.
///
/// For each place there is one call at a time. Any call may be dropped before its end, and replaced by another
/// one; what it has begun is known to [`stop`](Self::stop) and [`kill`](Self::kill).
#[derive(Clone)]
pub struct Host(pub(crate) Arc<Shared>);

impl fmt::Debug for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Host").field(&self.0.directory).finish()
    }
}

/// What all kinds of resources use.
pub(crate) struct Shared {
    pub(crate) directory: PathBuf,
    pub(crate) records: Records,
    pub(crate) families: Families,
    pub(crate) ended: Arc<Ended>,
    pub(crate) disks: Disks,
    pub(crate) net: Net,
    pub(crate) lease: watch::Sender<Option<Lease>>,
    /// The configurations of file servers are changed one at a time.
    pub(crate) shares: Mutex<()>,
    /// Whether virtual machines can have the processor itself: tried once.
    pub(crate) accelerator: OnceCell<Accelerator>,
    /// What this host can give to them.
    pub(crate) capacity: Mutex<capacity::Found>,
    /// Shared while a VM's firewall rules are set, and exclusive while they are checked and repaired.
    pub(crate) firewall: tokio::sync::RwLock<()>,
    /// People who ask their QEMUs something.
    pub(crate) asking: RequestQueues,
    /// Those who ask what runs in their guests.
    pub(crate) agents: RequestQueues,
    pub(crate) growth: Growth,
    pub(crate) notes: Arc<Notes>,
}

/// Events for the cluster that are not the result of a job.
#[derive(Debug, Default)]
pub(crate) struct Notes(parking_lot::Mutex<Vec<Note>>);

impl Notes {
    pub(crate) fn add(&self, note: Note) {
        let mut notes = self.0.lock();
        if notes.len() < crate::limits::NOTES_MAX {
            notes.push(note);
        }
    }
}

impl Shared {
    /// All processes of a place.
    pub(crate) fn family(&self, place: &Place) -> Family {
        self.families.of(&match self.is_share(place) {
            // One server for all of them.
            true => place.epoch.to_string(),
            false => records::name(place),
        })
    }

    /// What these processes write. It is there to be read when the place is not any more.
    pub(crate) fn log(&self, place: &Place) -> PathBuf {
        self.log_of(&place.role, &place.resource, self.is_share(place))
    }

    /// The log file of a resource. The shares of a role have one server, and so one log.
    pub(crate) fn log_of(&self, role: &str, resource: &str, is_share: bool) -> PathBuf {
        let name = match is_share {
            true => role.to_owned(),
            false => format!("{role}.{resource}"),
        };
        self.directory.join("logs").join(name)
    }

    fn is_share(&self, place: &Place) -> bool {
        let record = self.records.get(place);
        record.is_some_and(|record| matches!(record.orders.kind, Kind::Share { .. }))
    }

    /// Tells when the first process of a place ends.
    pub(crate) fn watch(&self, place: &Place) {
        if let Some(first) = self.family(place).first() {
            self.ended.watch(place, first, self.log(place));
        }
    }
}

impl Host {
    /// Opens a host, with what an earlier run of the service has left there in this boot.
    ///
    /// # Errors
    /// [`HostError`]
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn open(options: Options) -> Result<Self, HostError> {
        let directory = options.directory;
        let failed = |source| HostError::Files {
            path: directory.clone(),
            source,
        };
        let [notes, records, logs, disks, machines] =
            ["processes", "records", "logs", "disks", "machines"].map(|name| directory.join(name));
        // Agents look into the folder itself, and some do so as another user.
        make(&directory, 0o755).map_err(failed)?;
        for private in [&notes, &records, &logs, &disks, &machines] {
            make(private, 0o700).map_err(failed)?;
        }
        agent::install(&directory).map_err(failed)?;
        let ended = Arc::new(Ended::default());
        let records = Records::open(&records)?;
        let all = records.all();
        let shared = Shared {
            families: Families::open(&notes),
            disks: Disks {
                program: options.program,
                directory: disks,
                confirm: options.confirm,
                ended: ended.clone(),
                epochs: parking_lot::Mutex::new(
                    all.iter()
                        .filter_map(|record| record.orders.claim_epoch())
                        .collect(),
                ),
                seen: parking_lot::Mutex::default(),
                watchers: parking_lot::Mutex::default(),
                waited: Arc::default(),
            },
            net: options.net,
            lease: watch::Sender::new(None),
            shares: Mutex::default(),
            accelerator: OnceCell::new(),
            capacity: Mutex::default(),
            firewall: tokio::sync::RwLock::default(),
            asking: RequestQueues::default(),
            agents: RequestQueues::default(),
            growth: Growth::default(),
            notes: Arc::default(),
            directory,
            records,
            ended,
        };
        all.iter()
            .for_each(|record| shared.watch(&record.orders.place));
        let host = Self(Arc::new(shared));
        host.resume_thaws();
        Ok(host)
    }

    /// What was started in this boot, by this run of the service or an earlier one, and not yet ended. It may
    /// run, and goes on doing so.
    #[must_use]
    pub fn found(&self) -> Vec<Place> {
        let all = self.0.records.all().into_iter();
        all.map(|record| record.orders.place).collect()
    }

    /// Starts a resource; it runs when this returns. One that runs already is left alone.
    ///
    /// # Errors
    /// It did not start, or not in time. Parts of it may be there, until it is stopped.
    #[boxed::future]
    pub async fn start(&self, orders: Orders) -> Result<(), Trouble> {
        self.0.records.begin(&orders)?;
        let bound = orders.patience;
        let started = stall::limit(&self.0, &orders, Box::pin(self.0.start(&orders))).await;
        started.ok_or_else(|| late("the start of", &orders.place, bound))??;
        self.0
            .records
            .add(&orders.place, |record| record.runs = true)
    }

    /// Gives the stop of a resource so much time: it may have been started when another one was said.
    ///
    /// # Errors
    /// It cannot be noted.
    pub fn allow(&self, place: &Place, patience: Duration) -> Result<(), Trouble> {
        match self.0.records.get(place) {
            Some(record) if record.orders.patience != patience => {
                let records = &self.0.records;
                records.add(place, |record| record.orders.patience = patience)
            }
            _ => Ok(()),
        }
    }

    /// Ends a resource in order; nothing of it is left when this returns, and that is so, too, where there was
    /// nothing.
    ///
    /// # Errors
    /// It did not end, or not in time, and runs or has ended in part.
    #[boxed::future]
    pub async fn stop(&self, place: &Place) -> Result<(), Trouble> {
        let Some(record) = self.0.records.get(place) else {
            return Ok(());
        };
        self.0.ended.forget(place);
        let bound = record.orders.patience;
        let stopped = timeout(bound, self.0.stop(&record.orders)).await;
        stopped.map_err(|_| late("the stop of", place, bound))??;
        self.0.records.remove(place)
    }

    /// Ends a resource by force and soon, whatever that costs it. Otherwise as [`stop`](Self::stop).
    ///
    /// # Errors
    /// Something of it cannot be ended, and may still run.
    #[boxed::future]
    pub async fn kill(&self, place: &Place) -> Result<(), Trouble> {
        let Some(record) = self.0.records.get(place) else {
            return Ok(());
        };
        self.0.ended.forget(place);
        self.0.kill(&record.orders).await?;
        self.0.records.remove(place)
    }

    /// Whether a resource does its work. A thorough look takes longer, and finds more.
    ///
    /// # Errors
    /// It does not.
    #[boxed::future]
    pub async fn look(&self, place: &Place, thorough: bool) -> Result<(), Trouble> {
        let record = self.0.records.get(place);
        let record = record.ok_or_else(|| Trouble::Gone {
            said: "it was not started on this node".to_owned(),
        })?;
        let bound = record.orders.patience;
        let work = Box::pin(self.0.look(&record.orders, thorough));
        let looked = stall::limit(&self.0, &record.orders, work).await;
        let looked = looked.unwrap_or_else(|| Err(late("the health check of", place, bound)));
        let uses_disks = !matches!(record.orders.kind, Kind::Disk { .. } | Kind::Address { .. });
        match looked {
            // Checks hang with the disk, and so would a restart. The resource is judged when the SAN is back.
            Err(trouble) if uses_disks && self.0.disks.stall(place) => {
                tracing::info!(%place, %trouble, "ignoring a failed health check while the role's disk waits for its SAN");
                Ok(())
            }
            looked => looked,
        }
    }

    /// Takes the events that have accumulated.
    #[must_use]
    pub fn take_notes(&self) -> Vec<Note> {
        std::mem::take(&mut self.0.notes.0.lock())
    }

    /// The next place whose process has ended without being stopped. It is to be looked at. One caller at a
    /// time; may be dropped.
    #[boxed::future]
    pub async fn next_ended(&self) -> Place {
        self.0.ended.next().await
    }

    /// Lets the addresses that this node may have live on under a lease, and those that are being started begin.
    /// Those that have ended meanwhile are told, and have to be started again.
    pub async fn renew(&self, lease: Lease, may: impl Fn(&Place) -> bool) -> Vec<(Place, Trouble)> {
        address::renew(&self.0, lease, may).await
    }
}

fn make(directory: &Path, mode: u32) -> io::Result<()> {
    if !directory.is_dir() {
        DirBuilder::new()
            .recursive(true)
            .mode(mode)
            .create(directory)?;
    }
    fs::set_permissions(
        directory,
        std::os::unix::fs::PermissionsExt::from_mode(mode),
    )
}

fn late(what: &str, place: &Place, bound: Duration) -> Trouble {
    Trouble::Late {
        what: format!("{what} {}/{}", place.role, place.resource),
        bound,
    }
}
