//! Cluster disks, through `attach`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use attach::owned::{Claim, Owned, Seen, Temporary};
use attach::wanted::Secrets;
use attach::{Finder, Owner, Proven, Refusal};
use cluster::Place;
use cluster::model::{Disk, Epoch};
use parking_lot::Mutex;
use secrecy::ExposeSecret;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::ended::Ended;
use crate::host::Shared;
use crate::passed::Passed;
use crate::{Confirm, Host, Orders, Secret, Trouble, limits};

/// How often a disk is asked whether it is still ours.
const WATCH_EVERY: Duration = Duration::from_secs(1);

/// What disks need of their host.
pub(crate) struct Disks {
    /// The program whose command `attach` holds a disk.
    pub(crate) program: PathBuf,
    /// For files of these processes, each in a directory of its own. It is there, and goes with the boot.
    pub(crate) directory: PathBuf,
    /// Asked between the reservation and the appearance of the device.
    pub(crate) confirm: Arc<dyn Confirm>,
    /// Told when a disk is lost, so that nobody has to wait for the next look.
    pub(crate) ended: Arc<Ended>,
    /// Disks of virtual machines that still run elsewhere.
    pub(crate) seen: Mutex<BTreeMap<Place, Seen>>,
    /// The disks that were claimed under another epoch than their placement's.
    pub(crate) epochs: Mutex<BTreeMap<Place, Epoch>>,
    /// Who looks after the disks that are here.
    pub(crate) watchers: Mutex<BTreeMap<Place, AbortHandle>>,
    /// The last wait of each disk for its SAN.
    pub(crate) waited: Arc<Mutex<BTreeMap<Place, Wait>>>,
}

/// A time without a working path to the SAN.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Wait {
    Since(Instant),
    Ended(Instant),
}

/// The size of a cluster disk, if this host can log in to its target and finds the disk there.
#[boxed::future]
pub async fn disk_size(initiator: &str, disk: &Disk, secret: Option<&Secret>) -> Option<u64> {
    static FINDER: LazyLock<Finder> = LazyLock::new(Finder::default);
    let proven = Proven {
        user: disk.chap.as_ref().map(|account| account.user.clone()),
        mutual_user: None,
        secrets: Secrets {
            secret: secret.map(|secret| secret.expose_secret().to_owned()),
            mutual: None,
        },
    };
    let luns = FINDER
        .luns(initiator, &disk.target, &disk.portals, &proven)
        .await;
    // A gateway without Ceph still identifies the LUN, but reports no size.
    luns.ok()?
        .iter()
        .filter(|lun| lun.identity == disk.identity)
        .find_map(|lun| lun.size)
        .map(|(bytes, _)| bytes)
}

impl Disks {
    /// One directory for all placements of a disk: a new one ends what an earlier one has left.
    pub(crate) fn disk(&self, place: &Place) -> Owned {
        let directory = self.directory.join(&place.role).join(&place.resource);
        Owned::new(directory, self.program.clone())
    }

    /// The epoch in a disk's reservation key, which identifies its claim.
    fn epoch(&self, place: &Place) -> u64 {
        self.epochs
            .lock()
            .get(place)
            .unwrap_or(&place.epoch)
            .0
            .into()
    }

    fn watch(&self, place: &Place) {
        let mut watchers = self.watchers.lock();
        if watchers.get(place).is_some_and(|one| !one.is_finished()) {
            return;
        }
        let (disk, ended, watched) = (self.disk(place), self.ended.clone(), place.clone());
        let (waited, epoch) = (Arc::clone(&self.waited), self.epoch(place));
        let watches = async move {
            // It has just been seen, or is still on its way.
            sleep(WATCH_EVERY).await;
            while disk.look(epoch).await.is_ok() {
                let is_waiting = disk.is_waiting().await;
                let was_waiting = matches!(waited.lock().get(&watched), Some(Wait::Since(_)));
                if is_waiting != was_waiting {
                    let wait = if is_waiting { Wait::Since } else { Wait::Ended };
                    waited.lock().insert(watched.clone(), wait(Instant::now()));
                }
                sleep(WATCH_EVERY).await;
            }
            ended.tell(&watched);
        };
        watchers.insert(place.clone(), boxed::spawn(watches).abort_handle());
    }

    /// Whether a disk of the same role waits for its SAN, or did until a moment ago.
    pub(crate) fn stall(&self, place: &Place) -> bool {
        self.waited.lock().iter().any(|(disk, wait)| {
            let is_over =
                matches!(wait, Wait::Ended(at) if at.elapsed() >= limits::STALL_RECOVERY_TIME);
            (&disk.role, disk.epoch) == (&place.role, place.epoch) && !is_over
        })
    }

    fn forget(&self, place: &Place) {
        self.waited.lock().remove(place);
        self.seen.lock().remove(place);
        if let Some(watcher) = self.watchers.lock().remove(place) {
            watcher.abort();
        }
    }
}

/// A cluster disk that a task has attached. It is detached when this is dropped or the service dies.
#[derive(Debug)]
pub struct Attached {
    disk: Temporary,
    export: String,
    _directory: tempfile::TempDir,
}

impl Attached {
    /// The NBD socket.
    #[must_use]
    pub fn socket(&self) -> &Path {
        self.disk.socket()
    }

    /// The name of the NBD export.
    #[must_use]
    pub fn export(&self) -> &str {
        &self.export
    }

    /// Makes all writes durable, and detaches the disk.
    ///
    /// # Errors
    /// Writes may have been lost since the disk was attached.
    #[boxed::future]
    pub async fn finish(self) -> Result<(), Trouble> {
        Ok(self.disk.finish().await?)
    }
}

impl Host {
    /// Attaches a disk outside any role.
    ///
    /// # Errors
    /// The SAN is unreachable, or another host has the disk.
    #[boxed::future]
    pub async fn attach(&self, orders: &Orders, read_only: bool) -> Result<Attached, Trouble> {
        let (mut claim, secrets) = claim(orders)?;
        (claim.machine, claim.temporary) = (true, true);
        claim.read_only |= read_only;
        let private = std::os::unix::fs::PermissionsExt::from_mode(0o700);
        let directory = tempfile::Builder::new()
            .prefix("task-")
            .permissions(private)
            .tempdir_in(&self.0.directory);
        let directory = directory.map_err(Trouble::Record)?;
        let disk = Owned::new(directory.path().to_owned(), self.0.disks.program.clone());
        Ok(Attached {
            disk: disk
                .attach_temporary(&claim, secrets, orders.patience)
                .await?,
            export: claim.id,
            _directory: directory,
        })
    }

    /// The roles that have left this host while something still uses their disk, each with that user.
    #[boxed::future]
    pub async fn leftovers(&self) -> BTreeMap<String, String> {
        let disks = &self.0.disks;
        let names = |directory: &Path| {
            let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
            Vec::from_iter(entries.filter_map(|entry| entry.file_name().into_string().ok()))
        };
        let is_here = |role: &str| self.found().iter().any(|place| place.role == role);
        let mut leftovers = BTreeMap::new();
        for role in names(&disks.directory) {
            let directory = disks.directory.join(&role);
            for resource in names(&directory) {
                let disk = Owned::new(directory.join(resource), disks.program.clone());
                if !is_here(&role)
                    && let Ok(Some(user)) = timeout(limits::LOOK_TIME, disk.user()).await
                    && !is_here(&role)
                {
                    leftovers.insert(
                        role.clone(),
                        user.chars().take(limits::LEFTOVER_CHARS_MAX).collect(),
                    );
                }
            }
        }
        leftovers
    }

    /// For how long a disk has been waiting for its SAN; `None` if it has a working path.
    #[must_use]
    pub fn disk_wait(&self, place: &Place) -> Option<Duration> {
        match self.0.disks.waited.lock().get(place)? {
            Wait::Since(start) => Some(start.elapsed()),
            Wait::Ended(_) => None,
        }
    }

    /// The orders of a disk's start. It has paths only to their portals.
    #[must_use]
    pub fn disk_orders(&self, place: &Place) -> Option<crate::DiskOrders> {
        self.0.records.get(place)?.orders.disk
    }
}

impl From<Refusal> for Trouble {
    fn from(refusal: Refusal) -> Self {
        Self::Disk {
            what: refusal.what,
            next_step: refusal.next_step,
            lasting: refusal.lasting,
            taken: refusal.taken,
        }
    }
}

fn claim(orders: &Orders) -> Result<(Claim, Secrets), Trouble> {
    let place = &orders.place;
    let more = orders.disk.as_ref();
    let more = more.ok_or_else(|| {
        Trouble::Senseless(format!("resource {place} does not specify a cluster disk"))
    })?;
    let disk = &more.disk;
    let secret = more.chap_secret.as_ref();
    let secrets = Secrets {
        secret: secret.map(|secret| secret.expose_secret().to_owned()),
        mutual: None,
    };
    let claim = Claim {
        id: format!("{}/{}", place.role, place.resource),
        initiator: more.initiator.clone(),
        target: disk.target.clone(),
        lun: disk.lun,
        portals: disk.portals.clone(),
        user: disk.chap.as_ref().map(|account| account.user.clone()),
        identity: disk.identity.clone(),
        owner: Owner(cluster::key::key(
            more.tag,
            more.node,
            more.epoch.unwrap_or(place.epoch),
        )),
        machine: more.machine,
        gated: disk.gate.is_some(),
        timeout: more.timeout.unwrap_or(cluster::limits::DISK_TIMEOUT),
        read_only: orders.is_iso(),
        temporary: false,
    };
    Ok((claim, secrets))
}

/// Takes a disk; its block device. Where it is here already, that is all there is to it. May be dropped at
/// any moment: what was begun is ended by one of the next two.
pub(crate) async fn take(orders: &Orders, disks: &Disks) -> Result<PathBuf, Trouble> {
    let place = &orders.place;
    let disk = disks.disk(place);
    disks.epochs.lock().extend(orders.claim_epoch());
    let seen = disks.seen.lock().remove(place);
    if let Some(seen) = seen {
        let device = take_seen(seen, orders, disks).await?;
        disks.watch(place);
        return Ok(device);
    }
    let device = match disk.look(disks.epoch(place)).await {
        Ok(device) => device,
        Err(_) if orders.is_iso() => see(orders, disks).await?,
        Err(_) => {
            let (claim, secrets) = claim(orders)?;
            let claimed = disk.claim(&claim, secrets, orders.patience).await?;
            // Nothing is written before this: an old owner that comes late has done no harm.
            if !disks.confirm.still_ours(place).await {
                return Err(not_ours(place));
            }
            claimed.raise().await?
        }
    };
    disks.watch(place);
    Ok(device)
}

/// Takes a disk whose machine has come while it ran. Its guest stands still meanwhile, and does not run yet when this returns.
async fn take_seen(seen: Seen, orders: &Orders, disks: &Disks) -> Result<PathBuf, Trouble> {
    let place = &orders.place;
    let gate = orders
        .disk
        .as_ref()
        .and_then(|more| more.disk.gate.as_ref());
    let (claims, asks) = (seen.claim(orders.patience), disks.confirm.still_ours(place));
    let (device, ours) = match gate {
        // It has let this node in, and refuses whoever comes late: nobody has to be asked after that.
        Some(_) => tokio::join!(claims, asks),
        None => (claims.await, asks.await),
    };
    let device = device?;
    if !ours {
        disks.disk(place).drop_now(disks.epoch(place)).await?;
        return Err(not_ours(place));
    }
    Ok(device)
}

pub(crate) fn not_ours(place: &Place) -> Trouble {
    Trouble::Disk {
        what: format!("this node cannot confirm with a quorum that it still owns {place}"),
        next_step: "the cluster retries automatically on the role's owner".to_owned(),
        lasting: false,
        taken: false,
    }
}

/// Makes a disk readable that another node still writes; its socket.
pub(crate) async fn see(orders: &Orders, disks: &Disks) -> Result<PathBuf, Trouble> {
    if let Some(passed) = Passed::of(orders) {
        return passed.note(disks);
    }
    let (claim, secrets) = claim(orders)?;
    let disk = disks.disk(&orders.place);
    let seen = disk.see(&claim, secrets, orders.patience).await?;
    let socket = seen.socket().to_owned();
    if !claim.read_only {
        disks.seen.lock().insert(orders.place.clone(), seen);
    }
    Ok(socket)
}

/// Whether a disk that was [seen](see) is still served to its machine: it is not where the service was started anew since.
pub(crate) async fn is_ready(host: &Shared, place: &Place) -> bool {
    let Some(record) = host.records.get(place) else {
        // It was ended since.
        return false;
    };
    let is_ours = record.orders.disk.is_some() && Passed::of(&record.orders).is_none();
    let disks = &host.disks;
    !is_ours
        || disks.seen.lock().contains_key(place)
        || disks.disk(place).look(disks.epoch(place)).await.is_ok()
}

/// Gives a disk back, with everything written; nobody uses its device any more.
pub(crate) async fn give_back(place: &Place, disks: &Disks) -> Result<(), Trouble> {
    // Where it stays, the next look watches it again.
    disks.forget(place);
    disks.disk(place).give_back(disks.epoch(place)).await?;
    disks.epochs.lock().remove(place);
    Ok(())
}

/// Lets go of a disk at once, whoever uses its device: whatever they do fails from now on.
pub(crate) async fn drop_now(place: &Place, disks: &Disks) -> Result<(), Trouble> {
    disks.forget(place);
    disks.disk(place).drop_now(disks.epoch(place)).await?;
    disks.epochs.lock().remove(place);
    Ok(())
}

/// Whether a disk is ours, and can be used or will be again soon: the process that has it asks the target
/// every second.
pub(crate) async fn look(place: &Place, disks: &Disks) -> Result<(), Trouble> {
    disks.disk(place).look(disks.epoch(place)).await?;
    disks.watch(place);
    Ok(())
}
