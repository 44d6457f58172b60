//! What a host does about single resources, as crates `node` and `resource` have it: disks through the real
//! initiator, addresses with lifetimes under a lease, everything else by name.
//!
//! Nobody asks whether somebody else has an address: with the network cut there would be no answer either.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster::agent::Failed;
use cluster::model::{Kind, Order};
use cluster::{Job, Place, Timing};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::chance::Who;
use super::machine::{Machine, Run, Service};
use super::{PACE, Site, node_of, now};
use crate::claim::Claim;

/// How long a start may take.
const PATIENCE: Duration = Duration::from_secs(60);
/// Time for a first lease.
const LEASE_TIME: Duration = Duration::from_secs(10);
/// Each start of an address waits so long for somebody else to say that it has it.
const PROBE_TIME: Duration = Duration::from_millis(200);
/// How long a node probes the SAN before it counts as lost.
const SAN_PROBE_TIME: Duration = Duration::from_secs(3);
/// How late a kernel may end an address, in milliseconds.
const KERNEL_LATE: u64 = 1_250;
/// Longest time of a start or a stop that goes well, in milliseconds.
const WORK: u64 = 600;

/// What jobs need.
#[derive(Clone)]
pub(super) struct Hands {
    pub(super) site: Arc<Site>,
    pub(super) own: usize,
    pub(super) service: Service,
    /// The last moment at which an address may be given its lifetime.
    pub(super) lease: watch::Receiver<Option<Instant>>,
}

pub(super) fn failed(why: &str) -> Failed {
    Failed {
        why: why.to_owned(),
        lasting: false,
        event: None,
    }
}

impl Hands {
    fn machine(&self) -> &Machine {
        &self.site.machines[self.own]
    }

    async fn work(&self) {
        let takes = self.site.chance.within(Who::Host(self.own), WORK);
        sleep(Duration::from_millis(takes)).await;
    }

    /// Carries a job out.
    pub(super) async fn carry_out(&self, place: &Place, job: Job) -> Result<(), Failed> {
        match job {
            Job::Start => {
                let started = timeout(PATIENCE, self.start(place)).await;
                started.map_err(|_| failed("it took too long"))??;
            }
            Job::Look => self.look(place)?,
            Job::Stop | Job::Kill => {
                self.work().await;
                // By name: a database that has yet to catch up may not know it.
                match place.resource.as_str() {
                    "disk" => {
                        let gives_up = |world: &mut crate::world::World| {
                            world.give_up(self.own, place.epoch.0);
                        };
                        self.site.disks.of(&place.role, gives_up);
                    }
                    "machine" => self.site.end_guest(self.spot(place)),
                    _ => {}
                }
                self.machine().kernel.lock().runs.remove(place);
            }
        }
        match self.site.fails(Who::Host(self.own)) {
            true => Err(failed("the dice said so")),
            false => Ok(()),
        }
    }

    fn kind(&self, place: &Place) -> Option<Kind> {
        self.service.voter.look(|database| {
            let role = database.state.roles.get(&place.role)?;
            let resource = role.role.resources.get(&place.resource)?;
            Some(resource.kind.clone())
        })
    }

    async fn start(&self, place: &Place) -> Result<(), Failed> {
        self.machine().begin(place);
        match self.kind(place) {
            None => return Err(failed("it is not defined any more")),
            Some(Kind::Address { .. }) => {
                sleep(PROBE_TIME).await;
                let mut leases = self.lease.clone();
                let good = leases.wait_for(|by| by.is_some_and(|by| now() <= by));
                let good = timeout(LEASE_TIME, good).await;
                good.map_err(|_| failed("there is no lease"))?
                    .map_err(|_| failed("the service ends"))?;
                self.hold(place);
            }
            Some(Kind::Disk { disk }) => {
                self.await_arrival(place).await?;
                let (whence, ours) = (self.whence(place), self.is_ours(place));
                let taken = self.site.take((self.own, place.epoch), &disk, whence, ours);
                taken.await.map_err(failed)?;
                self.appears(place, Run::Program);
            }
            Some(Kind::Machine { .. }) => {
                self.await_arrival(place).await?;
                self.all_has_come(place).await?;
                let started = self.site.start_guest(self.spot(place)).await;
                started.map_err(failed)?;
                self.appears(place, Run::Program);
            }
            Some(_) => {
                self.work().await;
                self.appears(place, Run::Program);
            }
        }
        Ok(())
    }

    /// Whether a placement still holds, by a quorum's word of now.
    async fn is_ours(&self, place: &Place) -> bool {
        self.site.read(&self.service.voter).await && self.is_here(place)
    }

    /// The same as far as is known here.
    pub(super) fn is_here(&self, place: &Place) -> bool {
        self.service.voter.look(|database| {
            let standing = database.state.roles.get(&place.role);
            let at = standing.and_then(|standing| standing.at.as_ref());
            at.is_some_and(|at| {
                at.epoch == place.epoch && at.node == node_of(self.own) && at.order == Order::Run
            })
        })
    }

    fn look(&self, place: &Place) -> Result<(), Failed> {
        match self.kind(place) {
            Some(Kind::Disk { disk }) => {
                let (own, epoch) = (self.own, place.epoch.0);
                let stands = self.site.disks.of(&disk, |world| world.claimed(own, epoch));
                return match stands {
                    _ if self.alone_lost_the_san() => Err(failed("only other nodes reach the SAN")),
                    Some(Claim::Raised | Claim::Seen | Claim::Enrols) => Ok(()),
                    _ => Err(failed("the disk is lost")),
                };
            }
            Some(Kind::Machine { .. }) => {
                let (spot, whole) = (self.spot(place), self.is_whole(place));
                return self.site.look_at_guest(spot, whole).map_err(failed);
            }
            _ => {}
        }
        let run = self.machine().kernel.lock().runs.get(place).copied();
        match run {
            Some(Run::Program) => Ok(()),
            Some(Run::Address(until)) if now() < until => Ok(()),
            _ => Err(failed("it is not there")),
        }
    }

    /// The rule of `node`: a disk waits for its SAN, unless another node reports that it reaches the SAN.
    fn alone_lost_the_san(&self) -> bool {
        let site = &self.site;
        let reaches = |other: usize| {
            let answers =
                site.machines[other].service().is_some() && site.wires.joins(self.own, other);
            answers && site.disks.cut_off(other).is_none()
        };
        let is_lost = site
            .disks
            .cut_off(self.own)
            .is_some_and(|time| time >= SAN_PROBE_TIME);
        is_lost && (0..site.plan.nodes).any(reaches)
    }

    /// Lets an address live for the time of a lease, which is good now.
    fn hold(&self, place: &Place) {
        let late = self.site.chance.within(Who::Host(self.own), KERNEL_LATE);
        let until = now() + Timing::of(PACE).address + Duration::from_millis(late);
        self.appears(place, Run::Address(until));
    }

    fn appears(&self, place: &Place, run: Run) {
        self.machine().kernel.lock().runs.insert(place.clone(), run);
        let fenced = self.service.voter.look(|database| {
            let role = database.state.roles.get(&place.role);
            role.is_some_and(|standing| {
                standing
                    .role
                    .fenced(&database.state.disks)
                    .contains(&place.resource)
            })
        });
        let late = matches!(run, Run::Program) && self.machine().is_late(now());
        if fenced || late {
            return;
        }
        for other in self.site.elsewhere(self.own, place) {
            let own = self.own;
            self.site.report(format!(
                "TWICE: {place} is on host {own}, and still on host {other}"
            ));
        }
    }

    /// A quorum has confirmed a question that began at `asked`: addresses that this node may hold live on.
    /// Those that have ended meanwhile.
    pub(super) fn renew(
        &self,
        asked: Instant,
        by: Instant,
        entitled: &BTreeSet<Place>,
    ) -> Vec<Place> {
        let held: Vec<(Place, Instant)> = {
            let mut kernel = self.machine().kernel.lock();
            kernel.lease = Some(asked);
            let runs = kernel.runs.iter();
            let held = runs.filter_map(|(place, run)| match run {
                Run::Address(until) if entitled.contains(place) => Some((place.clone(), *until)),
                _ => None,
            });
            held.collect()
        };
        let (lives, ended): (Vec<_>, Vec<_>) =
            held.into_iter().partition(|(_, until)| now() < *until);
        if now() <= by {
            lives.iter().for_each(|(place, _)| self.hold(place));
        }
        ended.into_iter().map(|(place, _)| place).collect()
    }
}
