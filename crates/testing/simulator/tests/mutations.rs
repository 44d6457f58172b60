//! Checks of the checkers: with a rule left out, of the initiator or of the target, a run must be found
//! that breaks a promise, and it must be the promise that the rule is there for.

use simulator::checker::Violation;
use simulator::initiators::plain;
use simulator::limits::SECOND;
use simulator::plan::{Plan, Sharing, Subject};
use simulator::run::run;
use simulator::san;
use simulator::trace::Mode;

/// Seeds within which a broken rule is caught.
const SEEDS: u64 = 1500;

fn caught(what: &str, plan: impl Fn(u64) -> Plan, wanted: impl Fn(&Violation) -> bool) {
    let mut others = Vec::new();
    for seed in 0..SEEDS {
        let verdict = run(plan(seed), Mode::Off);
        match verdict.violation {
            Some(violation) if wanted(&violation) => {
                eprintln!("{what}: caught by seed {seed}: {violation}");
                return;
            }
            Some(violation) => others.push(violation.to_string()),
            None => {}
        }
    }
    panic!("{what} is not caught within {SEEDS} seeds; others: {others:#?}");
}

fn initiator(flaw: plain::Flaw, change: impl Fn(&mut Plan), wanted: impl Fn(&Violation) -> bool) {
    let plan = |seed| {
        let mut plan = Plan::new(seed, Subject::Plain(Some(flaw)));
        change(&mut plan);
        plan
    };
    caught(&format!("{flaw:?}"), plan, wanted);
}

/// The target's faults show under either initiator: so do the runs of the real one reach the moments
/// that the rules are there for.
fn target(flaw: san::Flaw, change: impl Fn(&mut Plan), wanted: impl Fn(&Violation) -> bool) {
    for subject in [Subject::Plain(None), Subject::Real] {
        let plan = |seed| {
            let mut plan = Plan::new(seed, subject.clone());
            plan.target.flaw = Some(flaw);
            change(&mut plan);
            plan
        };
        caught(&format!("{flaw:?}, {subject:?}"), plan, &wanted);
    }
}

const fn is_replay(violation: &Violation) -> bool {
    matches!(
        violation,
        Violation::AfterAcknowledgement { .. }
            | Violation::AfterGivenUp { .. }
            | Violation::AfterRestart { .. }
            | Violation::Undone { .. }
    )
}

const fn is_fence(violation: &Violation) -> bool {
    matches!(violation, Violation::Fence { .. })
}

const fn is_dead(violation: &Violation) -> bool {
    matches!(violation, Violation::Dead { .. } | Violation::Fence { .. })
}

const fn is_flush(violation: &Violation) -> bool {
    matches!(violation, Violation::Flush { .. })
}

const fn is_fua(violation: &Violation) -> bool {
    matches!(violation, Violation::Fua { .. })
}

fn own(plan: &mut Plan) {
    plan.sharing = Sharing::Own;
}

fn nothing(_: &mut Plan) {}

#[test]
fn replay_before_proof() {
    initiator(plain::Flaw::ReplaysBeforeProof, own, is_replay);
}

#[test]
fn a_restarted_host_that_proves_nothing() {
    let change = |plan: &mut Plan| {
        own(plan);
        plan.odds.kill = 100;
        plan.odds.hold = 200;
    };
    let wanted = |it: &Violation| matches!(it, Violation::AfterRestart { .. });
    initiator(plain::Flaw::NewPort, change, wanted);
}

#[test]
fn newer_writes_that_do_not_wait_for_one_that_was_given_up() {
    let change = |plan: &mut Plan| {
        own(plan);
        plan.odds.hold = 200;
    };
    let wanted = |it: &Violation| matches!(it, Violation::AfterGivenUp { .. });
    initiator(plain::Flaw::GivesUp, change, wanted);
}

/// Much is given up or left behind by a kill, and lies on a slow disk while newer writes come.
fn late(plan: &mut Plan) {
    own(plan);
    plan.odds.kill = 100;
    plan.disk.stalls = 100;
    plan.patience = Some(2 * SECOND);
}

/// The older write lands between the newer one and the answer to that: whoever judges landings alone
/// sees nothing.
#[test]
fn a_write_that_is_undone_before_it_is_acknowledged() {
    for flaw in [plain::Flaw::GivesUp, plain::Flaw::NewPort] {
        initiator(flaw, late, |it| matches!(it, Violation::Undone { .. }));
    }
}

#[test]
fn the_real_initiator_undoes_nothing_where_others_do() {
    for seed in 0..500 {
        let mut plan = Plan::new(seed, Subject::Real);
        late(&mut plan);
        assert_eq!(run(plan, Mode::Off).violation, None, "seed {seed}");
    }
}

#[test]
fn replay_across_a_fence() {
    initiator(plain::Flaw::ReplaysAcrossFence, nothing, is_fence);
}

#[test]
fn a_fence_that_is_forgotten() {
    initiator(plain::Flaw::FenceIsForgotten, nothing, is_dead);
}

#[test]
fn a_key_that_is_trusted() {
    let change = |plan: &mut Plan| plan.persists = false;
    initiator(plain::Flaw::TrustsItsKey, change, is_dead);
}

#[test]
fn compare_and_write_that_is_sent_again_blindly() {
    let wanted = |it: &Violation| matches!(it, Violation::Miscompared { .. });
    initiator(plain::Flaw::ComparesBlindly, nothing, wanted);
}

#[test]
fn a_flush_that_is_not_sent() {
    initiator(plain::Flaw::FlushesNothing, nothing, is_flush);
}

#[test]
fn a_replay_without_fua() {
    initiator(plain::Flaw::ForgetsFua, nothing, is_fua);
}

#[test]
fn a_deferred_error_that_is_hidden() {
    initiator(plain::Flaw::HidesLosses, nothing, is_flush);
}

#[test]
fn an_operation_that_ends_twice() {
    let wanted = |it: &Violation| matches!(it, Violation::Twice { .. });
    initiator(plain::Flaw::AnswersTwice, nothing, wanted);
}

#[test]
fn an_operation_that_never_ends() {
    let wanted = |it: &Violation| matches!(it, Violation::Hang { .. });
    initiator(plain::Flaw::Forgets, nothing, wanted);
}

#[test]
fn a_write_that_is_answered_before_it_is_done() {
    let wanted = |it: &Violation| {
        matches!(
            it,
            Violation::Lost { .. } | Violation::AfterAcknowledgement { .. }
        )
    };
    initiator(plain::Flaw::AnswersEarly, nothing, wanted);
}

#[test]
fn a_read_from_memory() {
    let wanted = |it: &Violation| matches!(it, Violation::Read { .. });
    initiator(plain::Flaw::ReadsFromMemory, nothing, wanted);
}

#[test]
fn a_target_that_reinstates_at_once() {
    let change = |plan: &mut Plan| {
        own(plan);
        plan.disk.stalls = 60;
    };
    target(san::Flaw::ReinstatesAtOnce, change, is_replay);
}

#[test]
fn a_target_that_answers_preempt_at_once() {
    let change = |plan: &mut Plan| plan.disk.stalls = 60;
    target(san::Flaw::AnswersAtOnce, change, is_fence);
}

#[test]
fn a_target_that_checks_reservations_early() {
    // PREEMPT AND ABORT ends what waits for its data, checked again or not.
    let change = |plan: &mut Plan| plan.aborts = false;
    target(san::Flaw::ChecksEarly, change, is_fence);
}

#[test]
fn a_target_that_forgets_reservations() {
    // The initiator would find its key missing: only one that does not look shows the target's fault.
    let plan = |seed| {
        let mut plan = Plan::new(seed, Subject::Plain(Some(plain::Flaw::TrustsItsKey)));
        plan.target.flaw = Some(san::Flaw::ForgetsReservations);
        plan.persists = true;
        plan
    };
    caught("ForgetsReservations", plan, is_dead);
}

#[test]
fn with_reservations_that_persist_a_trusted_key_does_no_harm() {
    for seed in 0..150 {
        let mut plan = Plan::new(seed, Subject::Plain(Some(plain::Flaw::TrustsItsKey)));
        plan.persists = true;
        let verdict = run(plan, Mode::Off);
        let harm = verdict.violation.filter(is_fence);
        assert_eq!(harm, None, "seed {seed}");
    }
}

#[test]
fn a_target_that_flushes_nothing() {
    target(san::Flaw::FlushesNothing, nothing, is_flush);
}

#[test]
fn a_target_that_forgets_fua() {
    target(san::Flaw::ForgetsFua, nothing, is_fua);
}

#[test]
fn a_target_that_hides_losses() {
    target(san::Flaw::HidesLosses, nothing, is_flush);
}
