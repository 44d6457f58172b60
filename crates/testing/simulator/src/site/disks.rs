//! The cluster disks: each a [`World`] of its own, with the real initiator on each host that claims it. Such
//! a world has its own events; it is brought up to now whenever somebody looks at it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use cluster::model::{Again, Epoch};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::founding::GUEST;
use super::{Flaw, Plan, Site, now};
use crate::claim::Claim;
use crate::clock::Time;
use crate::host::Freeze;
use crate::limits::SECOND;
use crate::plan::{Odds, Plan as Nature, Sharing, Subject};
use crate::san::Call;
use crate::trace::Mode;
use crate::world::World;

/// How often somebody who waits looks again.
pub(super) const LOOK_AGAIN: Duration = Duration::from_millis(5);

/// How long a call to the SAN may take.
const CALL_TIME_MAX: Duration = Duration::from_secs(10);

/// For so long a guest that runs already waits for a SAN that does not answer.
const PATIENCE: Duration = Duration::from_secs(60);

/// Between two calls for it.
const CALL_AGAIN: Duration = Duration::from_secs(1);

/// How a placement begins.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Whence {
    /// From its disks.
    Anew,
    /// With a guest that comes from another node.
    Comes,
    /// With a guest that has been given away, and comes back if its disks have not been another node's since.
    Back(Again),
}

/// All disks, by name.
pub(super) struct Disks {
    begun: Instant,
    worlds: Mutex<BTreeMap<String, World>>,
    /// When each host last had no path to the SAN.
    outages: Mutex<BTreeMap<usize, Range<Instant>>>,
}

/// What a disk and the way to it are like: drawn from the seed, but for what the cluster does itself.
fn nature(plan: &Plan, number: u64) -> Nature {
    let mut nature = Nature::new(plan.seed.wrapping_mul(8) + number, Subject::Real);
    nature.hosts = plan.nodes;
    nature.sharing = Sharing::Cluster;
    nature.target.gate = plan.gate && plan.flaw != Some(Flaw::FencesNobody);
    nature.persists = plan.persists;
    nature.aborts = true;
    nature.patience = Some(u64::from(cluster::limits::DISK_TIMEOUT) * SECOND);
    nature.odds = Odds {
        cut: nature.odds.cut,
        portal: nature.odds.portal,
        hold: nature.odds.hold,
        reset: nature.odds.reset,
        stall: nature.odds.stall,
        ..Odds::default()
    };
    nature
}

impl Disks {
    pub(super) fn new(plan: &Plan, names: &[&str], mode: Mode) -> Self {
        let world = |(number, name): (u64, &&str)| {
            let mut world = World::new(nature(plan, number), mode);
            if *name == GUEST {
                world.leave_to_guests();
            }
            world.begin();
            ((*name).to_owned(), world)
        };
        Self {
            begun: Instant::now(),
            worlds: Mutex::new((0..).zip(names).map(world).collect()),
            outages: Mutex::default(),
        }
    }

    /// Does something about each disk, as it is now.
    fn each(&self, mut work: impl FnMut(&mut World)) {
        let micros = self.begun.elapsed().as_micros();
        let now = Time(u64::try_from(micros).unwrap_or(u64::MAX));
        for world in self.worlds.lock().values_mut() {
            world.run_until(now);
            work(world);
        }
    }

    /// Does something about one disk. `None`: there is no such disk.
    pub(super) fn of<R>(&self, name: &str, work: impl FnOnce(&mut World) -> R) -> Option<R> {
        let micros = self.begun.elapsed().as_micros();
        let now = Time(u64::try_from(micros).unwrap_or(u64::MAX));
        let mut worlds = self.worlds.lock();
        let world = worlds.get_mut(name)?;
        world.run_until(now);
        Some(work(world))
    }

    /// The service of a host is gone. Claims that it had not put to use are given back; disks stay, unless
    /// the host's power went, too.
    pub(super) fn kill(&self, host: usize, power: bool) {
        self.each(|world| match power {
            true => world.cut_power(host),
            false => world.abandon(host),
        });
    }

    pub(super) fn freeze(&self, host: usize, how: Freeze, micros: u64) {
        self.each(|world| world.freeze_host(host, how, micros));
    }

    /// A host loses its way to the SAN.
    pub(super) fn part(&self, host: usize, micros: u64) {
        self.each(|world| world.part(host, micros));
        let now = Instant::now();
        let outage = now..now + Duration::from_micros(micros);
        self.outages.lock().insert(host, outage);
    }

    /// For how long a host has had no path to the SAN; `None` if it has one.
    pub(super) fn cut_off(&self, host: usize) -> Option<Duration> {
        let outage = self.outages.lock().get(&host).cloned()?;
        outage
            .contains(&Instant::now())
            .then(|| outage.start.elapsed())
    }

    /// The SAN's process is killed, and comes back.
    pub(super) fn kill_san(&self) {
        self.each(|world| world.kill_target(false));
    }

    /// Everything is well again.
    pub(super) fn heal(&self) {
        self.each(World::heal_all);
        self.outages.lock().clear();
    }

    /// What was found wrong with one of them.
    pub(super) fn found(&self) -> Option<String> {
        let mut found = None;
        self.each(|world| {
            let violation = world.found().map(ToString::to_string);
            found = found.take().or(violation);
        });
        found
    }

    /// The lines of all traces.
    pub(super) fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        let worlds = self.worlds.lock();
        for (name, world) in worlds.iter() {
            lines.extend(world.trace().lines().map(|line| format!("{line} [{name}]")));
        }
        lines
    }

    /// The sum of all traces.
    pub(super) fn sum(&self) -> u64 {
        let worlds = self.worlds.lock();
        let sums = worlds.values().map(|world| world.trace().sum());
        sums.fold(0, |all, one| all.rotate_left(1) ^ one)
    }

    /// Blocks that have landed.
    pub(super) fn landings(&self) -> u64 {
        let worlds = self.worlds.lock();
        worlds.values().map(|world| world.counts().landings).sum()
    }
}

impl Site {
    /// Takes a disk for a host under an epoch: tells the SAN, claims it, asks the cluster once more. `ours`: whether a quorum
    /// says that the placement still holds.
    pub(super) async fn take(
        &self,
        (host, epoch): (usize, Epoch),
        disk: &str,
        whence: Whence,
        ours: impl Future<Output = bool>,
    ) -> Result<(), &'static str> {
        let fences = self.plan.flaw != Some(Flaw::FencesNobody);
        self.admit((host, epoch), disk, whence).await?;
        let stands = loop {
            match self.disks.of(disk, |world| world.claimed(host, epoch.0)) {
                Some(Claim::Enrols) => sleep(LOOK_AGAIN).await,
                stands => break stands,
            }
        };
        match stands {
            // It has been here all the time.
            Some(Claim::Raised) => return Ok(()),
            Some(Claim::Seen) => self.disks.of(disk, |world| world.take_over(host, fences)),
            _ => self
                .disks
                .of(disk, |world| world.claim(host, epoch.0, fences)),
        };
        loop {
            match self.disks.of(disk, |world| world.claimed(host, epoch.0)) {
                Some(Claim::Begun) => sleep(LOOK_AGAIN).await,
                // Where it was registered before, the rest follows.
                Some(Claim::Stands | Claim::Raised) => break,
                _ => return Err("the disk was not claimed"),
            }
        }
        if stands == Some(Claim::Seen) {
            // Whoever reads it can write it from now on; its guest stands still.
            self.disks.of(disk, |world| world.raise(host));
        }
        if !ours.await {
            self.disks.of(disk, |world| world.end(host));
            return Err("the cluster wants it elsewhere");
        }
        self.disks.of(disk, |world| world.raise(host));
        Ok(())
    }

    /// Has the SAN let a host write, where it is one that can tell its owners apart.
    async fn admit(
        &self,
        (host, epoch): (usize, Epoch),
        disk: &str,
        whence: Whence,
    ) -> Result<(), &'static str> {
        let (epoch, after) = match whence {
            Whence::Back(again) => (again.epoch, Some(again.after)),
            Whence::Anew | Whence::Comes => (epoch, None),
        };
        if !self.plan.gate || self.plan.flaw == Some(Flaw::FencesNobody) {
            return match after {
                None => Ok(()),
                Some(_) => Err("its SAN cannot tell whether its machine has run on another node"),
            };
        }
        let until = now() + PATIENCE;
        loop {
            let told = self.tell_san(host, disk, (epoch, after));
            match timeout(CALL_TIME_MAX, told).await {
                Ok(Call::Done) => return Ok(()),
                Ok(Call::Refused) => break,
                _ if whence == Whence::Anew || now() >= until => break,
                _ => sleep(CALL_AGAIN).await,
            }
        }
        Err("the SAN does not let this node write")
    }

    /// What a SAN makes of a call. It lives where the witness does.
    async fn tell_san(
        &self,
        host: usize,
        disk: &str,
        (epoch, after): (Epoch, Option<Epoch>),
    ) -> Call {
        let san = self.plan.nodes;
        self.pass(host, san).await;
        let after = after.map(|after| after.0);
        let call = self
            .disks
            .of(disk, |world| world.advance(host, epoch.0, after));
        let Some(call) = call else {
            return Call::Refused;
        };
        loop {
            if let Some(done) = self.disks.of(disk, |world| world.advanced(call)).flatten() {
                self.pass(san, host).await;
                return done;
            }
            sleep(LOOK_AGAIN).await;
        }
    }
}
