//! One run from its seed to its verdict: a safety phase with disturbances, then a liveness phase in
//! which everything is well and all that is outstanding has to end.

use crate::checker::{Counts, Violation};
use crate::limits::{LIVENESS_BOUND, SECOND};
use crate::plan::Plan;
use crate::trace::Mode;
use crate::world::World;

/// What became of a run.
#[derive(Debug)]
pub struct Verdict {
    /// Its seed.
    pub seed: u64,
    /// The first thing found wrong.
    pub violation: Option<Violation>,
    /// What happened in it.
    pub counts: Counts,
    /// The trace's sum or lines, as asked for.
    pub world: World,
}

/// Carries a plan out.
#[must_use]
pub fn run(plan: Plan, mode: Mode) -> Verdict {
    let (seed, time) = (plan.seed, plan.time);
    let mut world = World::new(plan, mode);
    world.begin();
    let until = world.now().after(time);
    if world.run_until(until) {
        finish(&mut world);
    }
    Verdict {
        seed,
        violation: world.found().cloned(),
        counts: world.counts(),
        world,
    }
}

/// The liveness phase.
pub(crate) fn finish(world: &mut World) {
    world.heal_all();
    let bound = world.now().after(LIVENESS_BOUND);
    loop {
        let next = world.now().after(SECOND);
        if next > bound {
            return judge(world);
        }
        if !world.run_until(next) || world.is_content() {
            return;
        }
    }
}

/// It did not come to its end.
fn judge(world: &mut World) {
    world.ctx.checker.close();
    let useless = world
        .hosts
        .iter()
        .find(|it| !it.caller.is_content(&world.plan));
    if let Some(host) = useless.map(|it| it.index) {
        world.ctx.checker.report(Violation::Useless { host });
    }
}

impl World {
    /// Whether nothing is outstanding, and each host has read everything.
    pub(crate) fn is_content(&self) -> bool {
        let content = |host: &crate::host::Host| host.caller.is_content(&self.plan);
        self.hosts.iter().all(content) && self.ctx.checker.outstanding().next().is_none()
    }
}
