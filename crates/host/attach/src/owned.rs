//! Cluster disks of this host: LUNs that one host at a time may write.
//!
//! Each has an attach process of its own, as attachments have, which outlives the service. It is not kept
//! by a supervisor: the cluster decides where and when it runs. [`Owned::claim`] gives a disk that nobody
//! else can write and that is not there yet; the caller asks the cluster whether it is still to have it,
//! and [`Claimed::raise`]s it.
//!
//! # Rules
//!
//! - The block device is new for each claim: nothing is in its cache that another host may have changed.
//! - A directory belongs to one disk. The last claim's process and remains end before a new one begins.
//! - [`Owned::drop_now`] waits neither for the target nor for the disk's users.
//! - A process that dies takes its disk with it: who uses it gets errors, and the cluster hears of it at
//!   the next [`Owned::look`].
//!
//! # What can fail between two steps
//!
//! - *The service dies with a disk claimed and not raised*: the process gives the claim back.
//! - *It dies after that*: the next one finds the disk by its directory.
//! - *A process is cut off or dies, and the disk is claimed here once more in the same epoch*: writes may
//!   still be on their way. The directory tells so, and the new process changes nothing before each path
//!   has logged in. In a new epoch the claim itself ends them.

use std::fs::{DirBuilder, File};
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use initiator::Isid;
use rustix::process::{Signal, kill_process};
use tokio::time::timeout;

use crate::config::{Digest, Way};
use crate::control::{self, ControlError, Refused, Verb};
use crate::limits;
use crate::older;
use crate::owner::{Owner, Refusal};
use crate::process::start;
use crate::process::{clean_now, forget_cut, is_locked, left_devices, was_cut};
use crate::remains;
use crate::status::State;
use crate::talk::{Talk, Word};
use crate::until::until;
use crate::wanted::{self, Secrets, Wanted};
use crate::ways;

/// What is claimed, and for whom.
#[derive(Clone, Debug)]
pub struct Claim {
    /// A name for logs.
    pub id: String,
    /// InitiatorName of this host.
    pub initiator: String,
    /// TargetName.
    pub target: String,
    /// The LUN's number.
    pub lun: u16,
    /// The target's portals: one path for each.
    pub portals: Vec<SocketAddr>,
    /// CHAP_N of this host.
    pub user: Option<String>,
    /// What the unit has to be (`naa.…`): another one is never taken for it.
    pub identity: String,
    /// This host and the epoch.
    pub owner: Owner,
    /// It is for a virtual machine: an NBD socket takes the place of the block device.
    pub machine: bool,
    /// Its SAN lets nobody write but whom the cluster names there ([`scsi::epoch`]): a registration gives no right.
    pub gated: bool,
    /// Seconds for which I/O waits while no path works. After that the disk has failed.
    pub timeout: u32,
    /// The NBD export refuses writes. Such a disk is only [seen](Owned::see) and never reserved, so any number of
    /// attachments can share it. It stays attached when its [`Seen`] is dropped.
    pub read_only: bool,
    /// For [`Owned::attach_temporary`]: the process ends with the service, and deletes its directory.
    pub temporary: bool,
}

impl Claim {
    fn wanted(&self, arrives: bool) -> Result<Wanted, String> {
        // Another nexus than that of an attachment of the same LUN, which would end its sessions.
        let mut seed = format!(
            "{}\n{}\n{}\ncluster",
            self.initiator,
            self.target.to_lowercase(),
            self.lun
        );
        if self.read_only || self.temporary {
            // One host can have several of these for a LUN.
            seed.push_str(&self.id);
        }
        Ok(Wanted {
            version: wanted::VERSION,
            id: self.id.clone(),
            initiator: self.initiator.clone(),
            isid: Isid::from_seed(seed.as_bytes()).to_string(),
            target: self.target.clone(),
            lun: self.lun,
            portals: self.portals.clone(),
            user: self.user.clone(),
            mutual_user: None,
            header_digest: Digest::Avoid,
            data_digest: Digest::Avoid,
            way: match self.machine {
                true => Way::Nbd,
                false => ways::of_cluster_disk()?,
            },
            patience: self.timeout,
            identity: Some(self.identity.clone()),
            owner: Some(self.owner),
            arrives,
            gated: self.gated,
            read_only: self.read_only,
            temporary: self.temporary,
        })
    }
}

/// A cluster disk's place on this host.
#[derive(Clone, Debug)]
pub struct Owned {
    directory: PathBuf,
    program: PathBuf,
}

/// A disk that no other host can write, and that is not there yet. Dropped, the claim is given back.
#[derive(Debug)]
pub struct Claimed {
    disk: Owned,
    epoch: u64,
    process: Talk,
}

impl Claimed {
    /// The cluster still wants it here: its block device, or socket, which is there now.
    ///
    /// # Errors
    /// Why there is none; nothing of it is left then.
    #[boxed::future]
    pub async fn raise(&self) -> Result<PathBuf, Refusal> {
        let raises = async {
            self.process.say(&Word::Go).await?;
            self.process.hear().await
        };
        let refusal = match timeout(limits::HOST_TIME_MAX, raises).await {
            Ok(Ok(Word::Raised(device))) => return Ok(device),
            Ok(Ok(Word::Refused(refusal))) => refusal,
            Ok(_) => self.disk.died(),
            Err(_) => failed(
                "timed out waiting for the disk's block device",
                "check the system log with `journalctl -e`",
            ),
        };
        let _ = self.disk.drop_now(self.epoch).await;
        Err(refusal)
    }
}

/// The socket of a disk that another host still writes. Dropped, it goes as soon as nobody uses it.
#[derive(Debug)]
pub struct Seen {
    disk: Owned,
    epoch: u64,
    process: Talk,
    socket: PathBuf,
}

impl Seen {
    /// It.
    #[must_use]
    pub fn socket(&self) -> &Path {
        &self.socket
    }

    /// Claims the disk: nobody else can write it when this returns. Where it is [gated](Claim::gated), its SAN has been told
    /// before.
    ///
    /// # Errors
    /// Who or what is in the way; nothing of it is left then.
    #[boxed::future]
    pub async fn claim(self, within: Duration) -> Result<PathBuf, Refusal> {
        let claims = async {
            self.process.say(&Word::Go).await?;
            self.process.hear().await
        };
        let refusal = match timeout(within, claims).await {
            Ok(Ok(Word::Claimed)) => return Ok(self.socket),
            Ok(Ok(Word::Refused(refusal))) => refusal,
            Ok(_) => self.disk.died(),
            Err(_) => late("reserving", within),
        };
        let _ = self.disk.drop_now(self.epoch).await;
        Err(refusal)
    }
}

/// The NBD socket of a disk that a task uses. The disk is detached when this is dropped or the service dies.
#[derive(Debug)]
pub struct Temporary {
    process: Talk,
    socket: PathBuf,
    timeout: Duration,
}

impl Temporary {
    /// The socket.
    #[must_use]
    pub fn socket(&self) -> &Path {
        &self.socket
    }

    /// Makes all writes durable, and detaches the disk.
    ///
    /// # Errors
    /// Writes may have been lost since the disk was attached.
    #[boxed::future]
    pub async fn finish(self) -> Result<(), Refusal> {
        let finishes = async {
            self.process.say(&Word::Finish).await?;
            self.process.hear().await
        };
        match timeout(self.timeout, finishes).await {
            Ok(Ok(Word::Finished)) => Ok(()),
            Ok(Ok(Word::Refused(refusal))) => Err(refusal),
            Ok(_) => Err(failed("the disk's attach process exited", "try again")),
            Err(_) => Err(late("flushing", self.timeout)),
        }
    }
}

fn late(what: &str, within: Duration) -> Refusal {
    failed(
        format!("{what} the disk timed out after {} s", within.as_secs()),
        "check that this host can reach the SAN and that the SAN's disks respond",
    )
}

pub(crate) fn failed(what: impl Into<String>, next_step: impl Into<String>) -> Refusal {
    Refusal {
        what: what.into(),
        next_step: next_step.into(),
        lasting: false,
        taken: false,
    }
}

impl From<Refused> for Refusal {
    fn from(refused: Refused) -> Self {
        failed(refused.what, refused.next_step)
    }
}

impl Owned {
    /// `directory` is this disk's alone, for all its claims, and root's; it is made where it is not there.
    /// `program` is started as `PROGRAM attach --directory DIRECTORY`.
    #[must_use]
    pub const fn new(directory: PathBuf, program: PathBuf) -> Self {
        Self { directory, program }
    }

    /// Ends what an earlier claim has left, and claims the disk.
    ///
    /// # Errors
    /// Who or what is in the way.
    #[boxed::future]
    pub async fn claim(
        &self,
        claim: &Claim,
        secrets: Secrets,
        within: Duration,
    ) -> Result<Claimed, Refusal> {
        let (disk, wanted) = (self.clone(), claim.clone());
        let input = blocking(move || disk.begin(&wanted, secrets, false)).await?;
        let process = Talk::new(input).map_err(|error| self.unstarted(&error))?;
        match timeout(within, process.hear()).await {
            Ok(Ok(Word::Claimed)) => Ok(Claimed {
                disk: self.clone(),
                epoch: claim.owner.epoch(),
                process,
            }),
            Ok(Ok(Word::Refused(refusal))) => Err(refusal),
            Ok(_) => Err(self.died()),
            Err(_) => Err(late("reserving", within)),
        }
    }

    /// Ends what an earlier claim has left, and makes the disk of a virtual machine readable that another host still
    /// writes.
    ///
    /// # Errors
    /// Who or what is in the way.
    #[boxed::future]
    pub async fn see(
        &self,
        claim: &Claim,
        secrets: Secrets,
        within: Duration,
    ) -> Result<Seen, Refusal> {
        let (disk, wanted) = (self.clone(), claim.clone());
        let input = blocking(move || disk.begin(&wanted, secrets, true)).await?;
        let process = Talk::new(input).map_err(|error| self.unstarted(&error))?;
        match timeout(within, process.hear()).await {
            Ok(Ok(Word::Raised(socket))) => Ok(Seen {
                disk: self.clone(),
                epoch: claim.owner.epoch(),
                process,
                socket,
            }),
            Ok(Ok(Word::Refused(refusal))) => Err(refusal),
            Ok(_) => Err(self.died()),
            Err(_) => Err(late("connecting to", within)),
        }
    }

    /// Attaches the disk of a [temporary](Claim::temporary) claim.
    ///
    /// # Errors
    /// The SAN is unreachable, or another host has the disk.
    #[boxed::future]
    pub async fn attach_temporary(
        &self,
        claim: &Claim,
        secrets: Secrets,
        within: Duration,
    ) -> Result<Temporary, Refusal> {
        let (socket, process) = if claim.read_only {
            let seen = self.see(claim, secrets, within).await?;
            (seen.socket, seen.process)
        } else {
            let claimed = self.claim(claim, secrets, within).await?;
            (claimed.raise().await?, claimed.process)
        };
        let timeout = within + Duration::from_secs(claim.timeout.into());
        Ok(Temporary {
            process,
            socket,
            timeout,
        })
    }

    /// Starts a process; our end of its standard input. Blocks.
    fn begin(&self, claim: &Claim, secrets: Secrets, arrives: bool) -> Result<OwnedFd, Refusal> {
        let unstarted = |error| self.unstarted(&error);
        let _turn = self.turn().map_err(unstarted)?;
        if !self.end(limits::END_TIME_MAX)? {
            return Err(self.used());
        }
        if self.last() != Some(claim.owner) {
            forget_cut(&self.directory).map_err(unstarted)?;
        }
        let wanted = claim.wanted(arrives).map_err(|why| Refusal {
            lasting: true,
            taken: false,
            ..failed(why, "run `sanctum doctor` to see what this host is missing")
        })?;
        wanted.write(&self.directory).map_err(unstarted)?;
        let command = start::command(&self.program, &self.directory);
        let (command, input) =
            command.map_err(|why| failed(why, "check the system log with `journalctl -e`"))?;
        // Nobody waits for it: the runtime hears of its end, and it may live longer than that.
        let process = tokio::process::Command::from(command).spawn();
        drop(process.map_err(unstarted)?);
        start::hand_in(&input, secrets, None).map_err(unstarted)?;
        Ok(input)
    }

    /// What uses the disk's block device, if anything does. May wait for a device that nobody serves.
    #[boxed::future]
    pub async fn user(&self) -> Option<String> {
        let directory = self.directory.clone();
        boxed::spawn_blocking(move || remains::used(&directory))
            .await
            .ok()?
    }

    /// Whether the disk has no working path at the moment, so that its I/O waits.
    #[boxed::future]
    pub async fn is_waiting(&self) -> bool {
        let directory = self.directory.clone();
        let status = boxed::spawn_blocking(move || control::ask(&directory, Verb::Status));
        matches!(status.await, Ok(Ok(status)) if status.state == State::WaitingForPaths)
    }

    /// The bytes that the attach process has read and written, if it answers.
    #[boxed::future]
    pub async fn transferred(&self) -> Option<u64> {
        let directory = self.directory.clone();
        let status = boxed::spawn_blocking(move || control::ask(&directory, Verb::Status));
        let paths = status.await.ok()?.ok()?.paths;
        Some(
            paths
                .iter()
                .map(|path| path.bytes_read + path.bytes_written)
                .sum(),
        )
    }

    /// How the disk of an epoch stands: its block device or socket, where it can be used or will be again by itself.
    ///
    /// # Errors
    /// Why it cannot.
    #[boxed::future]
    pub async fn look(&self, epoch: u64) -> Result<PathBuf, Refusal> {
        let disk = self.clone();
        blocking(move || {
            let device = disk.usable(epoch);
            if !older::has_lost_writes(&disk.directory) {
                return device;
            }
            // That process would complete the guest's next requests.
            let _turn = disk.turn();
            if disk.is_of(epoch) {
                let _ = control::ask(&disk.directory, Verb::Cut);
            }
            let what = "the SAN may have lost writes that it had acknowledged";
            Err(failed(what, disk.log()))
        })
        .await
    }

    fn usable(&self, epoch: u64) -> Result<PathBuf, Refusal> {
        if !self.is_of(epoch) {
            return Err(failed(
                "the attach process has not been started",
                "start the role with `sanctum cluster role start ROLE`",
            ));
        }
        match control::ask(&self.directory, Verb::Status) {
            Ok(status) => {
                if status.nbd.is_some() {
                    older::watch(&self.directory);
                }
                crate::status::usable(status)
            }
            Err(ControlError::Absent(_)) if !self.is_served() => {
                // Without its process the disk may keep its users waiting.
                let _turn = self.turn();
                if self.is_of(epoch) && !self.is_served() {
                    self.clean();
                }
                Err(self.died())
            }
            Err(error) => Err(failed(error.to_string(), self.log())),
        }
    }

    /// Gives the disk of an epoch back: what was written is on the target then, and the next owner finds no
    /// claim. Done where nothing of it is there.
    ///
    /// # Errors
    /// It is in use, or does not end: it is as it was.
    #[boxed::future]
    pub async fn give_back(&self, epoch: u64) -> Result<(), Refusal> {
        self.of(epoch, |disk| {
            if disk.is_served() {
                match control::ask(&disk.directory, Verb::Stop) {
                    Ok(_) => {}
                    Err(ControlError::Refused(refused)) => return Err(refused.into()),
                    Err(error) => return Err(failed(error.to_string(), disk.log())),
                }
            }
            match disk.clear(limits::END_TIME_MAX) {
                true => Ok(()),
                false => Err(disk.used()),
            }
        })
        .await
    }

    /// Cuts the disk of an epoch off: nothing is sent to the target any more, and whatever its users do
    /// fails. Once they are gone, what is left of it goes by itself. For a host that has lost the right to
    /// write, or whose target does not answer. Done where nothing of it is there.
    ///
    /// # Errors
    /// Its process cannot be ended.
    #[boxed::future]
    pub async fn drop_now(&self, epoch: u64) -> Result<(), Refusal> {
        let drops = |disk: &Self| disk.end(limits::GONE_TIME_MAX).map(drop);
        self.of(epoch, drops).await
    }

    /// Does something about the disk of an epoch, if that is the one that is here.
    async fn of(
        &self,
        epoch: u64,
        work: impl FnOnce(&Self) -> Result<(), Refusal> + Send + 'static,
    ) -> Result<(), Refusal> {
        let disk = self.clone();
        blocking(move || {
            let _turn = disk.turn().map_err(|error| disk.unstarted(&error))?;
            match disk.is_of(epoch) {
                true => work(&disk),
                false => Ok(()),
            }
        })
        .await
    }

    /// Work that nobody waits for any more goes on to its end: what comes after it waits for that.
    fn turn(&self) -> io::Result<File> {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.directory)?;
        let directory = File::open(&self.directory)?;
        directory.lock()?;
        Ok(directory)
    }

    /// Cuts off what there is of the disk; whether nothing is left of it.
    fn end(&self, within: Duration) -> Result<bool, Refusal> {
        if self.is_served() {
            match control::ask(&self.directory, Verb::Cut) {
                // One that only claims the disk ends with the service that wanted it.
                Ok(_) | Err(ControlError::Absent(_)) => {}
                Err(error) => self.kill(&error)?,
            }
        }
        Ok(self.clear(within))
    }

    fn kill(&self, why: &ControlError) -> Result<(), Refusal> {
        if let Some(process) = control::listener(&self.directory) {
            tracing::warn!(%why, process = process.as_raw_pid(), "killing an attach process");
            let _ = kill_process(process, Signal::KILL);
        }
        let ended = until(limits::END_TIME_MAX, || (!self.is_served()).then_some(()));
        ended.ok_or_else(|| {
            failed(
                "the disk's attach process did not exit after it was killed",
                self.log(),
            )
        })
    }

    /// A process has the directory.
    fn is_served(&self) -> bool {
        is_locked(&self.directory).unwrap_or(true)
    }

    /// Takes away what a process leaves once it has ended; whether nothing is left.
    fn clear(&self, within: Duration) -> bool {
        if until(within, || (!self.is_served()).then_some(())).is_none() {
            return false;
        }
        self.clean();
        let gone = left_devices(&self.directory).is_empty();
        if gone && !was_cut(&self.directory) {
            // What it was started with says that it is there. The log stays.
            let _ = std::fs::remove_file(self.directory.join(wanted::FILE));
        }
        gone
    }

    fn clean(&self) {
        if let Err(error) = clean_now(&self.directory) {
            tracing::warn!(%error, "cannot clean up after an attach process that exited");
        }
    }

    /// Who has claimed it last.
    fn last(&self) -> Option<Owner> {
        Wanted::read(&self.directory).ok()?.owner
    }

    fn is_of(&self, epoch: u64) -> bool {
        self.last().is_some_and(|owner| owner.epoch() == epoch)
    }

    fn log(&self) -> String {
        format!(
            "check the log {}",
            self.directory.join(start::LOG).display()
        )
    }

    fn used(&self) -> Refusal {
        let used = remains::used(&self.directory);
        let by = used.unwrap_or_else(|| "its attach process has not exited yet".to_owned());
        let next = "unmount the disk and stop the programs that have it open";
        failed(format!("the disk's block device is in use: {by}"), next)
    }

    fn died(&self) -> Refusal {
        failed("the disk's attach process exited", self.log())
    }

    fn unstarted(&self, error: &io::Error) -> Refusal {
        failed(
            format!("cannot start the disk's attach process: {error}"),
            format!(
                "check the directory {} and the system log",
                self.directory.display()
            ),
        )
    }
}

/// Runs what waits for disks and processes on a thread of its own.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Refusal> + Send + 'static,
) -> Result<T, Refusal> {
    let done = boxed::spawn_blocking(work).await;
    done.unwrap_or_else(|error| {
        Err(failed(
            format!("internal error: a background task failed: {error}"),
            "try again",
        ))
    })
}
