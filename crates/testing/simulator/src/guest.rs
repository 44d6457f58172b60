//! A disk that belongs to a virtual machine: it is written while a guest runs on the host that has it, and not because that
//! host has it. Another host may read it already, to which the guest is on its way.

use crate::claim::Claim;
use crate::operation::End;
use crate::world::World;

/// Who uses a disk on the host that has it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum User {
    /// A program, as long as it is there.
    Program,
    /// Nobody: the guest that it is for does not run there.
    Nobody,
    /// The guest in the QEMU of this number.
    Guest(u64),
}

impl World {
    /// The disk is a virtual machine's from now on.
    pub(crate) fn leave_to_guests(&mut self) {
        for host in &mut self.hosts {
            host.caller.user = User::Nobody;
        }
    }

    /// Lets a host read the disk, which another one may write. The first thing that it reads; for [`World::ended`].
    pub(crate) fn see(&mut self, host: usize, epoch: u32) -> u64 {
        self.begin_anew(host, epoch);
        let Self {
            ctx, hosts, san, ..
        } = self;
        let host = &mut hosts[host];
        host.caller.peek(ctx, host.boot);
        let operation = ctx.checker.last();
        host.ask(ctx, Some(san));
        operation
    }

    /// Has everything made stable that a host has written; for [`World::ended`].
    pub(crate) fn sync(&mut self, host: usize) -> u64 {
        let Self {
            ctx, hosts, san, ..
        } = self;
        let host = &mut hosts[host];
        host.caller.flush(ctx, host.boot);
        let operation = ctx.checker.last();
        host.ask(ctx, Some(san));
        operation
    }

    /// Whether an operation has ended well; `None`: it has not ended.
    pub(crate) fn ended(&self, host: usize, epoch: u32, operation: u64) -> Option<bool> {
        match self.ctx.checker.end_of(operation) {
            Some((_, end)) => Some(end == End::Ok),
            // Nobody will hear of it.
            None => (self.claimed(host, epoch) == Claim::Over).then_some(false),
        }
    }

    /// A guest runs from now on, if its disk is there.
    pub(crate) fn go_on(&mut self, host: usize, epoch: u32, guest: u64) {
        let Self {
            ctx,
            hosts,
            san,
            plan,
            healing,
            ..
        } = self;
        let host = &mut hosts[host];
        if host.caller.epoch != epoch {
            return;
        }
        host.caller.user = User::Guest(guest);
        if host.is_awake() {
            // One that runs for a moment only does something, too.
            host.caller.think(ctx, plan, host.boot, *healing);
            host.ask(ctx, Some(san));
        }
    }

    /// A guest stands still from now on. What it has asked for goes on to its end.
    pub(crate) fn halt(&mut self, host: usize, epoch: u32) {
        let caller = &mut self.hosts[host].caller;
        if caller.epoch == epoch {
            caller.user = User::Nobody;
        }
    }

    /// Whether everything has ended that a guest had asked for which stands still; `false`: its disk is lost.
    pub(crate) fn rests(&self, host: usize, epoch: u32) -> Option<bool> {
        match self.claimed(host, epoch) {
            Claim::Raised => self.hosts[host].caller.is_idle().then_some(true),
            _ => Some(false),
        }
    }

    /// A guest begins: from the disk, or with the memory that another one had at a [`moment`](World::moment).
    pub(crate) fn begins(&mut self, guest: u64, from: Option<(u64, u64)>) {
        let since = from.map_or_else(|| self.moment(), |(_, since)| since);
        let of = from.map(|(of, _)| of);
        self.ctx.checker.guests.begins(guest, of, since);
    }

    /// What has been asked for last.
    pub(crate) const fn moment(&self) -> u64 {
        self.ctx.checker.last()
    }
}
