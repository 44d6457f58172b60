//! Directed scenarios: a script says what happens, and the checkers watch as in any run.

use crate::checker::Violation;
use crate::claim::Claim;
use crate::clock::Time;
use crate::content::Content;
use crate::host::Freeze;
use crate::limits::{MILLISECOND, SECOND};
use crate::operation::End;
use crate::plan::{Odds, Plan, Sharing, Subject};
use crate::run;
use crate::san::Call;
use crate::trace::Mode;
use crate::world::World;

/// A world in which nothing happens by itself.
#[derive(Debug)]
pub struct Scenario {
    world: World,
}

impl Scenario {
    /// Two hosts and two portals, with the nature (network, disk, negotiation) that the seed draws. Under a cluster the SAN has a
    /// gate.
    #[must_use]
    pub fn new(seed: u64, subject: Subject, sharing: Sharing, mode: Mode) -> Self {
        let mut plan = Plan::new(seed, subject);
        plan.hosts = 2;
        plan.sharing = sharing;
        plan.target.groups = vec![1, 1];
        plan.target.gate = sharing == Sharing::Cluster;
        plan.disk.stalls = 0;
        plan.odds = Odds::default();
        plan.patience = None;
        plan.depth = 16;
        plan.scripted = true;
        Self {
            world: World::new(plan, mode),
        }
    }

    /// Lets time pass.
    pub fn pass(&mut self, micros: u64) {
        let until = self.world.now().after(micros);
        self.world.run_until(until);
    }

    /// Now.
    #[must_use]
    pub const fn now(&self) -> Time {
        self.world.now()
    }

    /// A host takes the disk over; whether it has it within ten seconds.
    pub fn acquire(&mut self, host: usize) -> bool {
        self.world.acquire(host);
        for _ in 0..100 {
            self.pass(100 * MILLISECOND);
            if self.world.hosts[host].caller.is_holder() {
                return true;
            }
        }
        false
    }

    /// A cluster gives the disk to a host under an epoch, and that claims it anew; whether it has it within half a minute.
    pub fn own(&mut self, host: usize, epoch: u32) -> bool {
        let admitted = self.admit(host, epoch);
        self.world.claim(host, epoch, true);
        let claimed = self.waits(|world| world.claimed(host, epoch) == Claim::Stands);
        self.world.raise(host);
        admitted && claimed
    }

    /// A host gets ready for a virtual machine whose disk another one writes: it reads that, and registers; whether it has within
    /// half a minute.
    pub fn expect(&mut self, host: usize, epoch: u32) -> bool {
        let read = self.world.see(host, epoch);
        let seen = self.waits(|world| world.ended(host, epoch, read) == Some(true));
        self.world.enrol(host, epoch);
        seen && self.waits(|world| world.hosts[host].caller.registered)
    }

    /// The cluster gives the disk to a host that [expects](Self::expect) its machine; whether it may write at once.
    pub fn take_over(&mut self, host: usize, epoch: u32) -> bool {
        let admitted = self.admit(host, epoch);
        self.world.take_over(host, true);
        admitted && self.world.claimed(host, epoch) == Claim::Raised
    }

    /// Whether a host that writes has taken away what earlier owners have left, and reserved the disk, within half a minute.
    pub fn settles(&mut self, host: usize) -> bool {
        self.waits(|world| !world.hosts[host].caller.late)
    }

    /// A host ends what it has of the disk.
    pub fn leave(&mut self, host: usize) {
        self.world.end(host);
    }

    /// Has the SAN let a host write; whether it does.
    fn admit(&mut self, host: usize, epoch: u32) -> bool {
        let call = self.world.advance(host, epoch, None);
        self.waits(|world| world.advanced(call) == Some(Call::Done))
    }

    fn waits(&mut self, mut holds: impl FnMut(&mut World) -> bool) -> bool {
        (0..300).any(|_| {
            let so = holds(&mut self.world);
            if !so {
                self.pass(100 * MILLISECOND);
            }
            so
        })
    }

    /// A host writes a block; the operation.
    pub fn write(&mut self, host: usize, lba: u64) -> u64 {
        let World {
            ctx, hosts, san, ..
        } = &mut self.world;
        let host = &mut hosts[host];
        host.caller.write_at(ctx, host.boot, (lba, 1), false);
        host.ask(ctx, Some(san));
        ctx.checker.last()
    }

    /// A host freezes for so long, with these blocks' writes queued in its process: asked for, and
    /// nothing of them sent.
    pub fn freeze_with_writes(
        &mut self,
        host: usize,
        how: Freeze,
        micros: u64,
        blocks: std::ops::Range<u64>,
    ) {
        let World {
            ctx, hosts, san, ..
        } = &mut self.world;
        let host = &mut hosts[host];
        for lba in blocks {
            host.caller.write_at(ctx, host.boot, (lba, 1), false);
        }
        host.freezes_next = Some((how, micros));
        // The first is handed over; the others wait in the process, and follow when it goes on.
        host.ask(ctx, Some(san));
    }

    /// Packets from a host to a portal stand in a queue for so long.
    pub fn hold(&mut self, host: usize, portal: usize, micros: u64) {
        let until = self.world.now().after(micros);
        self.world.ctx.network.route(host, portal).held[crate::network::HOST] = until;
    }

    /// A route loses everything for so long, both ways.
    pub fn cut(&mut self, host: usize, portal: usize, micros: u64) {
        self.world.cut((host, portal), [true, true], micros);
    }

    /// How an operation ended.
    #[must_use]
    pub fn end_of(&self, operation: u64) -> Option<End> {
        let ended = self.world.ctx.checker.end_of(operation);
        ended.map(|(_, end)| end)
    }

    /// How long an operation took.
    #[must_use]
    pub fn took(&self, operation: u64, since: Time) -> Option<u64> {
        let ended = self.world.ctx.checker.end_of(operation);
        ended.map(|(at, _)| at.since(since))
    }

    /// The operation whose contents a block has; 0: none.
    #[must_use]
    pub fn block(&self, lba: u64) -> Option<u64> {
        Content::of(self.world.san.disk.block(lba)).operation()
    }

    /// What was found wrong.
    #[must_use]
    pub const fn found(&self) -> Option<&Violation> {
        self.world.found()
    }

    /// The world.
    #[must_use]
    pub const fn world(&self) -> &World {
        &self.world
    }

    /// Heals everything and lets all end; what was found wrong.
    pub fn finish(&mut self) -> Option<Violation> {
        self.pass(SECOND);
        if self.found().is_none() {
            run::finish(&mut self.world);
        }
        self.found().cloned()
    }
}
