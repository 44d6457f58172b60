//! A disk that a cluster gives to one host at a time: what `attach` does between a claim and a block
//! device, with its own rules ([`attach::owner`]).

use attach::owner::{self, KIND, Owner, Step};
use scsi::client::registrants;
use scsi::epoch::{Advance, Writers};
use scsi::reservation::Key;

use crate::caller::{Standing, key_of, owner_of};
use crate::guest::User;
use crate::host::Freeze;
use crate::initiators::host_name;
use crate::operation::{End, Kind, Request};
use crate::plan::Sharing;
use crate::san::Call;
use crate::world::{Context, World};

/// How a claim stands.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Claim {
    /// There is none: the disk is read, and another host may write it.
    Seen,
    /// There is none either, but a registration is under way that gives no right to write.
    Enrols,
    /// It is under way.
    Begun,
    /// Nobody else writes; the cluster is to be asked.
    Stands,
    /// There is a disk, and it is written.
    Raised,
    /// It came to nothing, or was lost.
    Over,
}

impl crate::caller::Caller {
    /// Looks and acts until there is nothing left to do.
    pub(crate) fn claims(
        &mut self,
        ctx: &mut Context,
        boot: u32,
        kind: Kind,
        end: End,
        keys: &[u64],
    ) {
        let key = key_of(self.host, self.epoch);
        if self.standing == Standing::Idle {
            // Where it has failed, it is registered when it is claimed.
            self.registered = end == End::Ok;
            return;
        }
        if matches!(kind, Kind::Reserve) {
            self.reserved = keys.first().copied();
        }
        match (kind, end) {
            (Kind::Register, End::Ok) => {
                self.registered = true;
                self.step(ctx, boot, Kind::ReadKeys, Request::ReadKeys);
            }
            (Kind::ReadKeys, End::Ok) => {
                if let Some(victim) = self.doubtful.take()
                    && !keys.contains(&victim)
                {
                    let (host, epoch) = owner_of(victim);
                    ctx.checker.assume_fence(ctx.now, host, epoch);
                }
                self.act(ctx, boot, keys);
            }
            (Kind::Reserve, End::Ok) => {
                self.reserved = Some(key);
                self.step(ctx, boot, Kind::ReadKeys, Request::ReadKeys);
            }
            (Kind::PreemptAndAbort { host, epoch }, End::Unknown) => {
                self.doubtful = Some(key_of(host, epoch));
                self.step(ctx, boot, Kind::ReadKeys, Request::ReadKeys);
            }
            (Kind::PreemptAndAbort { .. }, End::Ok) if !self.victims.is_empty() => {
                self.preempt(ctx, boot, key);
            }
            // `look_after` tries it again.
            (_, end) if self.late && end != End::Ok => {}
            // Whether it is registered is not known, or nothing can be built on it any more.
            (_, End::GivenUp | End::Fenced) => self.die(ctx, boot, Standing::Left),
            (Kind::Register, end) if end != End::Ok => self.die(ctx, boot, Standing::Left),
            _ => self.step(ctx, boot, Kind::ReadKeys, Request::ReadKeys),
        }
    }

    /// Does the next thing about the keys that are there.
    fn act(&mut self, ctx: &mut Context, boot: u32, keys: &[u64]) {
        let own = key_of(self.host, self.epoch);
        let keys: Vec<Key> = keys.iter().copied().map(Key).collect();
        let told = registrants(&keys, self.reserved.map(|key| (Key(key), KIND)));
        let preempted = self.registered && !keys.contains(&Key(own));
        if preempted || owner::refusal(Owner(own), &told, self.gated).is_some() {
            return self.die(ctx, boot, Standing::Left);
        }
        if !self.registered {
            let request = Request::Register { key: own };
            return self.step(ctx, boot, Kind::Register, request);
        }
        match owner::step(Owner(own), &told) {
            Step::Preempt(victims) => {
                self.victims = victims.iter().map(|victim| victim.0).collect();
                self.preempt(ctx, boot, own);
            }
            Step::Reserve => self.step(ctx, boot, Kind::Reserve, Request::Reserve { key: own }),
            Step::Nothing => {
                let (host, epoch) = (self.host, self.epoch);
                ctx.trace
                    .line(ctx.now, || format!("h{host} claimed e{epoch}"));
                if !std::mem::take(&mut self.late) {
                    self.standing = Standing::Claimed;
                }
            }
        }
    }

    fn preempt(&mut self, ctx: &mut Context, boot: u32, key: u64) {
        if let Some(victim) = self.victims.pop() {
            let (host, epoch) = owner_of(victim);
            let kind = Kind::PreemptAndAbort { host, epoch };
            self.step(ctx, boot, kind, Request::PreemptAndAbort { key, victim });
        }
    }
}

impl World {
    /// Tells the SAN who writes from now on, on condition that no later epoch than `after` holds, if there is one; for
    /// [`World::advanced`].
    pub(crate) fn advance(&mut self, host: usize, epoch: u32, after: Option<u32>) -> u64 {
        let call = Advance {
            lun: String::new(),
            epoch,
            // One name of a few bytes is possible always.
            writers: Writers::try_from(vec![host_name(host)]).unwrap_or_default(),
            after,
            machine: None,
        };
        self.san.advance(&mut self.ctx, call)
    }

    /// What came of a call to the SAN; `None`: there is no answer yet.
    pub(crate) fn advanced(&mut self, call: u64) -> Option<Call> {
        self.san.answer_to(call)
    }

    /// Ends what a host has of the disk, and claims it anew; without a word to earlier owners where it does
    /// not fence.
    pub(crate) fn claim(&mut self, host: usize, epoch: u32, fences: bool) {
        self.begin_anew(host, epoch);
        self.take_over(host, fences);
    }

    /// Ends what a host has of the disk, and gives it to it for reading.
    pub(crate) fn begin_anew(&mut self, host: usize, epoch: u32) {
        self.end(host);
        let Self {
            ctx, hosts, plan, ..
        } = self;
        let host = &mut hosts[host];
        let caller = &mut host.caller;
        // In a new epoch the claim itself ends what is still on its way.
        caller.follows = caller.epoch == epoch;
        caller.epoch = epoch;
        caller.wanted = true;
        if caller.user != User::Program {
            caller.user = User::Nobody;
        }
        host.start(ctx, plan);
        // The same owner once more: what became of its last claim says nothing of this one.
        ctx.checker.forget((host.index, epoch));
    }

    /// Registers a host that reads the disk, at a SAN where that gives no right to write: it writes the sooner once the disk is
    /// its own.
    pub(crate) fn enrol(&mut self, host: usize, epoch: u32) {
        if !self.plan.target.gate || self.claimed(host, epoch) != Claim::Seen {
            return;
        }
        let Self {
            ctx, hosts, san, ..
        } = self;
        let host = &mut hosts[host];
        let key = key_of(host.index, epoch);
        let (kind, request) = (Kind::Register, Request::Register { key });
        host.caller.step(ctx, host.boot, kind, request);
        host.ask(ctx, Some(san));
    }

    /// Claims a disk that a host reads. Where that has [registered](Self::enrol) it writes from now on, for its SAN has let it in,
    /// and the rest follows.
    pub(crate) fn take_over(&mut self, host: usize, fences: bool) {
        let Self {
            ctx, hosts, san, ..
        } = self;
        let host = &mut hosts[host];
        if host.caller.standing != Standing::Idle {
            return;
        }
        if fences {
            host.caller.late = host.caller.registered;
            host.caller.standing = match host.caller.late {
                true => Standing::Holder,
                false => Standing::Acquiring,
            };
            let (kind, request) = (Kind::ReadKeys, Request::ReadKeys);
            host.caller.step(ctx, host.boot, kind, request);
            host.ask(ctx, Some(san));
        } else {
            host.caller.standing = Standing::Claimed;
        }
    }

    /// How a host's claim under an epoch stands.
    pub(crate) fn claimed(&self, host: usize, epoch: u32) -> Claim {
        let host = &self.hosts[host];
        if !host.is_up() || host.caller.epoch != epoch {
            return Claim::Over;
        }
        match host.caller.standing {
            Standing::Idle if host.caller.steps() => Claim::Enrols,
            Standing::Idle => Claim::Seen,
            Standing::Free | Standing::Acquiring => Claim::Begun,
            Standing::Claimed => Claim::Stands,
            Standing::Holder => Claim::Raised,
            Standing::Dead | Standing::Left => Claim::Over,
        }
    }

    /// The cluster still wants the disk here: from now on it is written.
    pub(crate) fn raise(&mut self, host: usize) {
        let caller = &mut self.hosts[host].caller;
        if caller.standing == Standing::Claimed {
            caller.standing = Standing::Holder;
            self.ctx
                .trace
                .line(self.ctx.now, || format!("h{host} holder"));
        }
    }

    /// Whether a host has the disk under an epoch, has read all of it since everything is well, and written.
    pub(crate) fn is_used_by(&self, host: usize, epoch: u32) -> bool {
        self.claimed(host, epoch) == Claim::Raised && self.hosts[host].caller.is_content(&self.plan)
    }

    /// The service that wanted the disk is gone: a claim that was not put to use is given back.
    pub(crate) fn abandon(&mut self, host: usize) {
        if matches!(
            self.hosts[host].caller.standing,
            Standing::Idle | Standing::Acquiring | Standing::Claimed
        ) {
            self.end(host);
        }
    }

    /// A host gives the disk of an epoch up, if that is the one that it has.
    pub(crate) fn give_up(&mut self, host: usize, epoch: u32) {
        if self.hosts[host].caller.epoch == epoch {
            self.end(host);
        }
    }

    /// A host loses its power.
    pub(crate) fn cut_power(&mut self, host: usize) {
        self.hosts[host].kill(&mut self.ctx, true);
        self.hosts[host].caller.wanted = false;
    }

    /// A host stands still for so long.
    pub(crate) fn freeze_host(&mut self, host: usize, how: Freeze, micros: u64) {
        self.hosts[host].freeze(&mut self.ctx, how, micros);
    }

    /// A host loses all its routes for so long.
    pub(crate) fn part(&mut self, host: usize, micros: u64) {
        for portal in 0..self.ctx.network.size().1 {
            self.cut((host, portal), [true, true], micros);
        }
    }

    /// Ends what a host has of the disk, at once. What it has sent may still arrive.
    pub(crate) fn end(&mut self, host: usize) {
        let host = &mut self.hosts[host];
        host.kill(&mut self.ctx, false);
        host.caller.wanted = self.plan.sharing != Sharing::Cluster;
    }
}
