//! What uses the disk: tagged blocks, flushes, counters raised by COMPARE AND WRITE, and the taking
//! over of a disk that one host at a time may write.
//!
//! One host never has two operations under way that touch the same block, as no file system does;
//! several hosts do only where nobody reserves.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use cluster::key;
use cluster::model::{Epoch, NodeId};

use crate::agenda::Event;
use crate::content::{Content, Tag};
use crate::guest::User;
use crate::limits::{BLOCK_BYTES, SECOND};
use crate::operation::{Answer, End, Kind, Request};
use crate::plan::{Plan, Sharing};
use crate::san::CLUSTER;
use crate::world::Context;

/// How a handle stands with the reservation.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Standing {
    /// Nobody reserves in this run.
    Free,
    /// It only reads.
    Idle,
    /// It is taking the disk over.
    Acquiring,
    /// Nobody else writes. It does not either before its cluster has said so.
    Claimed,
    /// It writes.
    Holder,
    /// Fenced.
    Dead,
    /// Given up by its caller, who gets another one.
    Left,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Purpose {
    Plain,
    /// A read that an increment follows.
    Increment,
    /// A step of taking the disk over.
    Step,
}

#[derive(Clone, Copy, Debug)]
struct Under {
    kind: Kind,
    purpose: Purpose,
}

/// A host's caller.
#[derive(Debug)]
pub(crate) struct Caller {
    pub(crate) host: usize,
    /// Handles are numbered; by the cluster, where there is one.
    pub(crate) epoch: u32,
    /// The handle before this one may have left something behind that its end does not settle.
    pub(crate) follows: bool,
    /// Its host is to have a process for it.
    pub(crate) wanted: bool,
    pub(crate) user: User,
    pub(crate) standing: Standing,
    under_way: BTreeMap<u64, Under>,
    busy: BTreeSet<u64>,
    /// What is to be handed to the initiator.
    pub(crate) wants: VecDeque<(u64, Request)>,
    sharing: Sharing,
    /// Keys that are still to be taken away.
    pub(crate) victims: Vec<u64>,
    /// A key whose taking away has an unknown outcome.
    pub(crate) doubtful: Option<u64>,
    /// The SAN has a gate: it decides who writes, and a registration does not.
    pub(crate) gated: bool,
    /// Under a cluster: the key is registered.
    pub(crate) registered: bool,
    /// Under a cluster: the key that held the reservation after the last RESERVE.
    pub(crate) reserved: Option<u64>,
    /// Under a cluster whose SAN has a gate: it writes, and has yet to take away what earlier owners have left.
    pub(crate) late: bool,
    /// At the end: what has been verified.
    verified: BTreeSet<u64>,
    wrote_last: bool,
}

/// Key of a host's handle: as nodes of a cluster have them.
pub(crate) fn key_of(host: usize, epoch: u32) -> u64 {
    key::key(CLUSTER.tag.get(), NodeId(host as u16 + 1), Epoch(epoch))
}

pub(crate) fn owner_of(key: u64) -> (usize, u32) {
    let (_, node, epoch) = key::parse(key);
    (usize::from(node.0) - 1, epoch.0)
}

impl Caller {
    pub(crate) fn new(host: usize, plan: &Plan) -> Self {
        Self {
            host,
            epoch: 0,
            follows: false,
            wanted: plan.sharing != Sharing::Cluster,
            user: User::Program,
            standing: Standing::Free,
            under_way: BTreeMap::new(),
            busy: BTreeSet::new(),
            wants: VecDeque::new(),
            sharing: plan.sharing,
            victims: Vec::new(),
            doubtful: None,
            gated: plan.target.gate,
            registered: false,
            reserved: None,
            late: false,
            verified: BTreeSet::new(),
            wrote_last: false,
        }
    }

    /// A new process has nothing of the old one.
    pub(crate) fn restart(&mut self) {
        self.verified.clear();
        self.wrote_last = false;
    }

    pub(crate) fn new_handle(&mut self) {
        self.standing = match self.sharing {
            Sharing::Own => Standing::Free,
            Sharing::Exclusive | Sharing::Cluster => Standing::Idle,
        };
        if self.sharing != Sharing::Cluster {
            self.follows = self.epoch > 0;
            self.epoch += 1;
        }
        self.registered = false;
        self.reserved = None;
        self.late = false;
        self.under_way.clear();
        self.busy.clear();
        self.wants.clear();
        self.victims.clear();
        self.doubtful = None;
    }

    pub(crate) fn is_dead(&self) -> bool {
        matches!(self.standing, Standing::Dead | Standing::Left)
    }

    pub(crate) fn is_holder(&self) -> bool {
        self.standing == Standing::Holder
    }

    /// Begins to take the disk over.
    pub(crate) fn acquire(&mut self, ctx: &mut Context, boot: u32) {
        if self.standing == Standing::Idle {
            self.standing = Standing::Acquiring;
            let key = key_of(self.host, self.epoch);
            self.step(ctx, boot, Kind::Register, Request::Register { key });
        }
    }

    fn submit(
        &mut self,
        ctx: &mut Context,
        boot: u32,
        (kind, purpose): (Kind, Purpose),
        request: impl FnOnce(u64) -> Request,
    ) {
        let ticket = ctx
            .checker
            .submit(ctx.now, (self.host, self.epoch, boot), kind);
        if let User::Guest(guest) = self.user
            && kind.writes().is_some()
        {
            ctx.checker.guests.asks(guest, ticket);
        }
        self.under_way.insert(ticket, Under { kind, purpose });
        self.wants.push_back((ticket, request(ticket)));
    }

    pub(crate) fn step(&mut self, ctx: &mut Context, boot: u32, kind: Kind, request: Request) {
        self.submit(ctx, boot, (kind, Purpose::Step), |_| request);
    }

    /// Whether a step of taking the disk over is under way.
    pub(crate) fn steps(&self) -> bool {
        let mut all = self.under_way.values();
        all.any(|under| under.purpose == Purpose::Step)
    }

    /// Goes on with a claim that was left for later, or has failed since.
    pub(crate) fn look_after(&mut self, ctx: &mut Context, boot: u32) {
        if self.late && self.is_holder() && !self.steps() {
            self.step(ctx, boot, Kind::ReadKeys, Request::ReadKeys);
        }
    }

    /// The next things, by chance.
    pub(crate) fn think(&mut self, ctx: &mut Context, plan: &Plan, boot: u32, healing: bool) {
        if self.user == User::Nobody {
            return;
        }
        if healing {
            return self.finish(ctx, plan, boot);
        }
        let waits = matches!(self.standing, Standing::Acquiring | Standing::Claimed);
        if self.standing == Standing::Left || waits && self.sharing == Sharing::Cluster {
            return;
        }
        if self.standing == Standing::Dead {
            // Somebody may go on using a dead handle: it has to stay dead.
            if ctx.rng.u32(0..10) == 0 && self.under_way.len() < plan.depth {
                self.anything(ctx, plan, boot);
            }
            return;
        }
        for _ in 0..ctx.rng.usize(1..=plan.burst) {
            if self.under_way.len() >= plan.depth {
                return;
            }
            self.anything(ctx, plan, boot);
        }
    }

    fn may_write(&self) -> bool {
        matches!(
            self.standing,
            Standing::Free | Standing::Holder | Standing::Dead
        )
    }

    fn anything(&mut self, ctx: &mut Context, plan: &Plan, boot: u32) {
        let choice = ctx.rng.u32(0..100);
        let writes = self.may_write();
        if writes && choice < 50 {
            self.write(ctx, plan, boot);
        } else if writes && choice < 50 + plan.flushes {
            self.flush(ctx, boot);
        } else if writes && choice < 75 {
            let lba = plan.counter(ctx.rng.u64(..));
            self.read(ctx, boot, (lba, 1), Purpose::Increment);
        } else {
            let lba = ctx.rng.u64(0..plan.target.blocks);
            let blocks = ctx.rng.u64(1..=4).min(plan.target.blocks - lba);
            self.read(ctx, boot, (lba, blocks), Purpose::Plain);
        }
    }

    /// Reads something.
    pub(crate) fn peek(&mut self, ctx: &mut Context, boot: u32) {
        self.read(ctx, boot, (0, 1), Purpose::Plain);
    }

    /// Has everything made stable.
    pub(crate) fn flush(&mut self, ctx: &mut Context, boot: u32) {
        self.submit(ctx, boot, (Kind::Flush, Purpose::Plain), |_| Request::Flush);
    }

    /// Whether nothing is under way.
    pub(crate) fn is_idle(&self) -> bool {
        self.under_way.is_empty() && self.wants.is_empty()
    }

    fn is_busy(&self, lba: u64, blocks: u64) -> bool {
        self.busy.range(lba..lba + blocks).next().is_some()
    }

    fn read(&mut self, ctx: &mut Context, boot: u32, (lba, blocks): (u64, u64), purpose: Purpose) {
        if purpose == Purpose::Increment {
            if self.is_busy(lba, 1) {
                return;
            }
            self.busy.insert(lba);
        }
        let count = u32::try_from(blocks).unwrap_or(1);
        let request = Request::Read { lba, blocks: count };
        self.submit(ctx, boot, (Kind::Read { lba, blocks }, purpose), |_| {
            request
        });
    }

    fn write(&mut self, ctx: &mut Context, plan: &Plan, boot: u32) {
        let (first, end) = plan.span(self.host);
        let lba = ctx.rng.u64(first..end);
        let blocks = ctx.rng.u64(1..=plan.blocks_max).min(end - lba);
        if self.is_busy(lba, blocks) {
            return;
        }
        let fua = ctx.rng.u32(0..20) == 0;
        self.write_at(ctx, boot, (lba, blocks), fua);
    }

    /// Writes tagged blocks.
    pub(crate) fn write_at(
        &mut self,
        ctx: &mut Context,
        boot: u32,
        (lba, blocks): (u64, u64),
        fua: bool,
    ) {
        self.busy.extend(lba..lba + blocks);
        let kind = Kind::Write { lba, blocks, fua };
        self.submit(ctx, boot, (kind, Purpose::Plain), |operation| {
            let mut data = Vec::with_capacity(blocks as usize * BLOCK_BYTES);
            for lba in lba..lba + blocks {
                let tag = Tag {
                    operation,
                    lba,
                    value: 0,
                };
                data.extend_from_slice(&tag.to_block());
            }
            let data: Arc<[u8]> = data.into();
            Request::Write { lba, data, fua }
        });
    }

    fn raise(&mut self, ctx: &mut Context, boot: u32, lba: u64, found: &[u8]) {
        let value = Content::of(found).value() + 1;
        self.submit(
            ctx,
            boot,
            (Kind::Compare { lba }, Purpose::Plain),
            |operation| {
                let tag = Tag {
                    operation,
                    lba,
                    value,
                };
                let data: Arc<[u8]> = [found, &tag.to_block()].concat().into();
                Request::Compare { lba, data }
            },
        );
    }

    /// An operation has ended.
    pub(crate) fn told(
        &mut self,
        ctx: &mut Context,
        boot: u32,
        ticket: u64,
        end: End,
        answer: &Answer,
    ) {
        let Some(under) = self.under_way.remove(&ticket) else {
            return;
        };
        if end == End::Fenced && !self.is_dead() {
            self.die(ctx, boot, Standing::Dead);
        }
        match (under.kind, under.purpose) {
            (Kind::Read { lba, .. }, Purpose::Increment) => {
                let goes_on = self.user != User::Nobody && !self.is_dead();
                if end == End::Ok && self.may_write() && goes_on {
                    self.raise(ctx, boot, lba, &answer.data);
                } else {
                    self.busy.remove(&lba);
                }
            }
            (Kind::Read { lba, blocks }, _) if end == End::Ok => {
                self.verified.extend(lba..lba + blocks);
            }
            (kind, Purpose::Step) if !self.is_dead() => {
                if self.sharing == Sharing::Cluster {
                    self.claims(ctx, boot, kind, end, &answer.keys);
                } else {
                    self.stepped(ctx, boot, kind, end, &answer.keys);
                }
            }
            (kind, _) => {
                if let Some((lba, blocks)) = kind.writes() {
                    for lba in lba..lba + blocks {
                        self.busy.remove(&lba);
                    }
                    self.wrote_last |= end == End::Ok;
                }
            }
        }
    }

    pub(crate) fn die(&mut self, ctx: &mut Context, boot: u32, how: Standing) {
        self.standing = how;
        let host = self.host;
        ctx.trace
            .line(ctx.now, || format!("h{host} fence-known {how:?}"));
        if self.sharing == Sharing::Cluster {
            // What comes next is the cluster's to decide.
            return;
        }
        let wait = ctx.within(8 * SECOND);
        ctx.agenda
            .at(ctx.now.after(wait), Event::Attach { host, boot });
    }

    /// Register; read the keys; take each other one away; reserve.
    fn stepped(&mut self, ctx: &mut Context, boot: u32, kind: Kind, end: End, keys: &[u64]) {
        let own = key_of(self.host, self.epoch);
        match (kind, end) {
            (Kind::ReadKeys, End::Ok) => {
                if let Some(victim) = self.doubtful.take()
                    && !keys.contains(&victim)
                {
                    // The session that carried it is dead, and so it was carried out to its end.
                    let (host, epoch) = owner_of(victim);
                    ctx.checker.assume_fence(ctx.now, host, epoch);
                }
                if !keys.contains(&own) {
                    // Somebody has taken it away: the same key must not come back.
                    return self.die(ctx, boot, Standing::Left);
                }
                self.victims = keys.iter().copied().filter(|key| *key != own).collect();
                self.victims.sort_unstable();
                self.victims.dedup();
                self.next_victim(ctx, boot);
            }
            (Kind::PreemptAndAbort { .. }, End::Ok) => self.next_victim(ctx, boot),
            (Kind::PreemptAndAbort { host, epoch }, End::Unknown) => {
                self.doubtful = Some(key_of(host, epoch));
                self.step(ctx, boot, Kind::ReadKeys, Request::ReadKeys);
            }
            (Kind::Reserve, End::Ok) => {
                self.standing = Standing::Holder;
                let host = self.host;
                ctx.trace.line(ctx.now, || format!("h{host} holder"));
            }
            // It may still happen: nothing can be built on it.
            (_, End::GivenUp) => self.die(ctx, boot, Standing::Left),
            // It may be registered or not, and somebody may have taken that away since.
            (Kind::Register, end) if end != End::Ok => {
                self.die(ctx, boot, Standing::Left);
            }
            // Once more from where it stands.
            _ => self.step(ctx, boot, Kind::ReadKeys, Request::ReadKeys),
        }
    }

    fn next_victim(&mut self, ctx: &mut Context, boot: u32) {
        let key = key_of(self.host, self.epoch);
        match self.victims.pop() {
            Some(victim) => {
                let (host, epoch) = owner_of(victim);
                let kind = Kind::PreemptAndAbort { host, epoch };
                self.step(ctx, boot, kind, Request::PreemptAndAbort { key, victim });
            }
            None => self.step(ctx, boot, Kind::Reserve, Request::Reserve { key }),
        }
    }

    /// At the end everything is read once more, and something written.
    fn finish(&mut self, ctx: &mut Context, plan: &Plan, boot: u32) {
        if self.is_dead() || self.under_way.len() >= plan.depth {
            return;
        }
        let next = (0..plan.target.blocks).find(|lba| !self.verified.contains(lba));
        if let Some(lba) = next {
            let reading = self
                .under_way
                .values()
                .any(|under| matches!(under.kind, Kind::Read { .. }));
            if !reading {
                let blocks = 16.min(plan.target.blocks - lba);
                self.read(ctx, boot, (lba, blocks), Purpose::Plain);
            }
        } else if !self.wrote_last && self.may_write() && self.under_way.is_empty() {
            self.write(ctx, plan, boot);
        }
    }

    /// The safety phase is over: all is verified anew.
    pub(crate) fn heal(&mut self) {
        self.verified.clear();
        self.wrote_last = false;
    }

    /// Whether all has been read, and written where it may be.
    pub(crate) fn is_content(&self, plan: &Plan) -> bool {
        self.under_way.is_empty()
            && !self.is_dead()
            && self.verified.len() as u64 >= plan.target.blocks
            && (self.wrote_last || !self.may_write())
    }
}
