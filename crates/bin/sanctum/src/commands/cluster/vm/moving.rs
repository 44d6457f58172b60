//! Moves a virtual machine while it runs, tells how that goes, and how moves went.

use std::time::Duration;

use api::cluster::MoveRole;
use api::machine::{EndMachine, Ending, Journey, MachineView, Phase, Progress, Then};
use api::{ClientError, Code, Problem};
use clap::Args;
use indicatif::ProgressBar;
use tokio::time::{Instant, MissedTickBehavior};

use super::super::events::time;
use super::super::role::Destination;
use super::super::role::saving;
use super::super::role::settle::{self, Goal, Patience};
use super::selection::Vms;
use crate::cli::Context;
use crate::failure::Failure;
use crate::{limits, progress, size};

/// A machine to move.
#[derive(Args, Debug)]
pub(crate) struct Move {
    /// VM name, several names with commas, or tag:NAME
    vm: String,
    #[command(flatten)]
    to: Destination,
    /// Switch to the destination before all memory is copied, for a guest that writes to memory faster than it can be
    /// copied. If the network or the source node fails before the copy ends, the guest loses its memory and reboots
    #[arg(long)]
    post_copy: bool,
    /// Save the VM to its state disk and restore it on the destination; the guest is paused meanwhile
    #[arg(long, conflicts_with = "post_copy")]
    saved: bool,
    /// Shut down the VM and start it on the destination
    #[arg(long = "shutdown", alias = "shut-down", conflicts_with_all = ["post_copy", "saved"])]
    shut_down: bool,
    /// Seconds to wait for the result; 0 returns immediately. The migration continues after the command exits.
    /// Default: 3600, not counting the transfer of memory
    #[arg(long = "wait", value_name = "SECONDS")]
    seconds: Option<u32>,
}

/// What a move came to.
enum End {
    /// It runs elsewhere.
    Moved(Box<MachineView>),
    /// It runs where it did.
    Stayed,
    /// It is not over yet.
    Open,
}

impl Move {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        Vms::of(&self.vm)
            .each(context, async |vm| self.run_one(context, vm).await)
            .await
    }

    async fn run_one(&self, context: &Context, vm: &str) -> Result<(), Failure> {
        let client = &context.client;
        let before = client.machine(vm).await?;
        if self.saved || self.shut_down {
            return self.run_ended(context, &before).await;
        }
        let known = last(context, vm).await?.map(|journey| journey.ended);
        let wanted = MoveRole {
            to: self.to.node(),
            post_copy: self.post_copy,
        };
        let asked = client.move_role(vm, &wanted).await;
        asked.map_err(|error| refused(error, &before, wanted.to.as_deref()))?;
        if self.seconds == Some(0) {
            let sentence = format!(
                "migration of VM {vm} requested; check progress with `sanctum vm show {vm}`"
            );
            return context.output.done(&before, &sentence);
        }
        let bar = progress::share(&format!("migrating {vm}"));
        let end = follow(context, (&before, wanted.to.as_deref()), self.seconds, &bar).await;
        bar.finish_and_clear();
        let end = end?;
        let journey = noted(context, vm, known, &end).await?;
        if let End::Moved(now) = &end {
            settle::check_arrival(vm, now.node.as_deref(), wanted.to.as_deref())?;
        }
        match (end, journey) {
            (End::Moved(now), None) => {
                let node = now.node.as_deref().unwrap_or("another node");
                context
                    .output
                    .done(&now, &format!("VM {vm} is running on {node}"))
            }
            (End::Moved(_), Some(journey)) => context.output.done(&journey, &told(&journey)),
            (End::Stayed, journey) => {
                let why = journey.and_then(|journey| journey.failed);
                Err(settle::stayed(vm, why))
            }
            (End::Open, _) => {
                let what = format!(
                    "timed out waiting for the migration of VM {vm}; it continues in the background"
                );
                let next = format!("check progress with `sanctum vm show {vm}`");
                Err(Problem::new(Code::TimedOut, what).next(next).into())
            }
        }
    }

    /// Ends it here, and has it go on, or start, there.
    async fn run_ended(&self, context: &Context, before: &MachineView) -> Result<(), Failure> {
        let ending = match self.saved {
            true => Ending::Save,
            false => Ending::ShutDown,
        };
        let how = EndMachine {
            ending,
            next: Then::Elsewhere,
            to: self.to.node(),
        };
        let cluster = context.client.cluster().await?;
        let confirm = async {
            match self.saved {
                true => {
                    saving::check(context, &cluster, Some(&before.role), "the VM has moved").await
                }
                false => Ok(()),
            }
        };
        let asked = context.client.end_machine(&before.role, &how).await;
        asked.map_err(|error| refused(error, before, how.to.as_deref()))?;
        let goal = Goal::Moved {
            before: before.epoch,
        };
        settle::wait_on(
            context,
            (&before.role, how.to.as_deref()),
            goal,
            Patience::of(self.seconds, limits::MOVE_TIME),
            confirm,
        )
        .await
    }
}

/// Why a machine does not move to a node, and which ones would have it. Where no node was named the reason tells of all.
fn refused(error: ClientError, before: &MachineView, to: Option<&str>) -> Failure {
    let is_told = matches!(error, ClientError::Problem(_));
    let mut failure = Failure::from(error);
    let others = before.places.iter();
    let others = others.filter(|place| place.why.is_none() && Some(place.node.as_str()) != to);
    let others: Vec<&str> = others.map(|place| place.node.as_str()).collect();
    if is_told && to.is_some() && !others.is_empty() {
        let others = format!("possible destinations: {}", others.join(", "));
        failure.problem.details.push(others);
    }
    failure
}

/// Looks at a machine until it runs elsewhere, or stays, and shows how that goes.
async fn follow(
    context: &Context,
    (before, to): (&MachineView, Option<&str>),
    seconds: Option<u32>,
    bar: &ProgressBar,
) -> Result<End, Failure> {
    let limit = seconds.map_or(limits::MOVE_TIME, |it| Duration::from_secs(it.into()));
    let mut began = Instant::now();
    let mut looks = tokio::time::interval(limits::ROLE_LOOK);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut idle_since = None;
    loop {
        looks.tick().await;
        let now = context.client.machine(&before.role).await?;
        let moves = now.guest.as_ref().and_then(|guest| guest.progress.as_ref());
        match moves {
            Some(moves) => {
                bar.set_length(moves.total);
                bar.set_position(moves.total.saturating_sub(moves.left));
                bar.set_message(far(moves));
            }
            None => bar.set_message(
                now.waits
                    .as_ref()
                    .map_or(&now.state, |waits| &waits.why)
                    .clone(),
            ),
        }
        let waits = now.waits.as_ref().is_some_and(|waits| waits.to.is_some());
        let is_up = matches!(now.state.as_str(), "online" | "paused");
        let is_idle = is_up && now.moves_to.is_none() && !waits;
        // It may have been on its way to another node when this was asked for, and goes on from there.
        let is_wanted = now
            .node
            .as_deref()
            .zip(to)
            .is_some_and(|(node, to)| node.eq_ignore_ascii_case(to));
        if now.epoch != before.epoch && is_up && (is_wanted || is_idle) {
            return Ok(End::Moved(Box::new(now)));
        }
        // It begins a moment after it was asked for. One that cannot move while it runs is stopped first.
        let is_idle = is_idle && moves.is_none();
        idle_since = is_idle.then(|| idle_since.unwrap_or_else(Instant::now));
        if idle_since.is_some_and(|since: Instant| since.elapsed() >= limits::MOVE_BEGINS) {
            return Ok(End::Stayed);
        }
        // The node cancels a migration that stalls.
        if seconds.is_none() && moves.is_some() {
            began = Instant::now();
        }
        if began.elapsed() >= limit {
            return Ok(End::Open);
        }
    }
}

/// The last move of a machine.
async fn last(context: &Context, vm: &str) -> Result<Option<Journey>, Failure> {
    let mut all = context.client.journeys().await?.into_iter().rev();
    Ok(all.find(|journey| journey.role == vm))
}

/// What was noted of the move that has just ended: a moment later, and nothing of one that stopped the machine.
async fn noted(
    context: &Context,
    vm: &str,
    known: Option<u64>,
    end: &End,
) -> Result<Option<Journey>, Failure> {
    if matches!(end, End::Open) {
        return Ok(None);
    }
    let until = Instant::now() + limits::MOVE_IS_NOTED;
    let mut looks = tokio::time::interval(limits::ROLE_LOOK);
    loop {
        looks.tick().await;
        let journey = last(context, vm).await?;
        let journey = journey.filter(|journey| Some(journey.ended) != known);
        if journey.is_some() || Instant::now() >= until {
            return Ok(journey);
        }
    }
}

/// How far a move is.
pub(super) fn far(moves: &Progress) -> String {
    match moves.phase {
        Phase::Preparing => return "preparing the destination".to_owned(),
        Phase::Switching => return "switching over".to_owned(),
        Phase::Copying => {}
    }
    let (left, total) = (size::show(moves.left), size::show(moves.total));
    let mut text = format!("{left} of {total} left, {}/s", size::show(moves.rate));
    if moves.changes > 0 {
        text.push_str(&format!(", dirty rate {}/s", size::show(moves.changes)));
    }
    if moves.slowed > 0 {
        text.push_str(&format!(", guest throttled by {}%", moves.slowed));
    }
    if let Some(more) = moves.ends_in {
        text.push_str(&format!(", ETA {}", seconds(more)));
    }
    text
}

/// A time in milliseconds as people read it.
fn seconds(milliseconds: u64) -> String {
    match milliseconds {
        0..1000 => format!("{milliseconds} ms"),
        _ => format!("{}.{} s", milliseconds / 1000, milliseconds % 1000 / 100),
    }
}

/// A move that has brought a machine to another node.
fn told(journey: &Journey) -> String {
    let Journey { role, from, to, .. } = journey;
    let took = seconds(journey.took);
    let over = journey.network.as_ref();
    let over = over.map_or_else(String::new, |network| format!(" over {network}"));
    // One that was paused has nothing to tell of that.
    let how = match journey.stood.or(journey.silent) {
        Some(_) => "live-migrated",
        None => "migrated",
    };
    let mut text = match &journey.failed {
        None => format!("VM {role} {how} from {from} to {to}{over} in {took}"),
        Some(why) => format!("VM {role} was restarted on {to} because the migration failed: {why}"),
    };
    let numbers = [
        ("downtime", journey.stood),
        ("network blackout", journey.silent),
        ("longest pause", journey.stalled),
        ("possible clock lag (no guest agent)", journey.behind),
    ];
    for (words, number) in numbers {
        let number = number.map(|number| format!("\n  {words}: {}", seconds(number)));
        text.push_str(&number.unwrap_or_default());
    }
    text
}

/// Columns of moves.
const HEADER: [&str; 10] = [
    "finished",
    "vm",
    "from",
    "to",
    "network",
    "duration",
    "downtime",
    "network blackout",
    "longest pause",
    "error",
];

fn row(journey: &Journey) -> Vec<String> {
    let number = |number: Option<u64>| number.map(seconds).unwrap_or_default();
    vec![
        time(journey.ended),
        journey.role.clone(),
        journey.from.clone(),
        journey.to.clone(),
        journey.network.clone().unwrap_or_default(),
        seconds(journey.took),
        number(journey.stood),
        number(journey.silent),
        number(journey.stalled),
        journey.failed.clone().unwrap_or_default(),
    ]
}

/// Lists moves.
pub(super) async fn history(context: &Context, vm: Option<&str>) -> Result<(), Failure> {
    let mut journeys = context.client.journeys().await?;
    journeys.retain(|journey| vm.is_none_or(|vm| journey.role == vm));
    let rows = journeys.iter().map(row).collect();
    context.output.list(&journeys, &HEADER, rows)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output;

    fn journey() -> Journey {
        Journey {
            role: "mail".to_owned(),
            from: "a".to_owned(),
            to: "b".to_owned(),
            ended: 1_797_628_800_000,
            took: 4230,
            copied: 4 << 30,
            network: Some("10.0.4.0/24".to_owned()),
            stood: Some(38),
            silent: Some(61),
            stalled: Some(61),
            behind: None,
            failed: None,
        }
    }

    #[test]
    fn a_move_tells_its_three_numbers() {
        insta::assert_snapshot!(told(&journey()), @r"
        VM mail live-migrated from a to b over 10.0.4.0/24 in 4.2 s
          downtime: 38 ms
          network blackout: 61 ms
          longest pause: 61 ms
        ");
        let late = Journey {
            behind: Some(61),
            ..journey()
        };
        assert!(told(&late).ends_with("possible clock lag (no guest agent): 61 ms"));
        let stayed = Journey {
            network: None,
            stood: None,
            silent: None,
            stalled: None,
            failed: Some("b has lost its power".to_owned()),
            ..journey()
        };
        insta::assert_snapshot!(output::table(&HEADER, vec![row(&journey()), row(&stayed)]), @r"
        FINISHED              VM    FROM  TO  NETWORK      DURATION  DOWNTIME  NETWORK BLACKOUT  LONGEST PAUSE  ERROR
        2026-12-18T21:20:00Z  mail  a     b   10.0.4.0/24  4.2 s     38 ms     61 ms             61 ms          -
        2026-12-18T21:20:00Z  mail  a     b   -            4.2 s     -         -                 -              b has lost its power
        ");
    }
}
