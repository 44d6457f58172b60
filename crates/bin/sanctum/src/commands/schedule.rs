//! `sanctum schedule`: regular snapshots, backups and verification.

use api::schedule::{Period, Retention, Schedule, ScheduleJob, ScheduleView, TimeOfDay};
use clap::{Args, Subcommand, ValueEnum};

use crate::cli::Context;
use crate::commands::snapshot::view::local_time;
use crate::commands::snapshot::{confirm, copy_costs};
use crate::commands::{capacity, listed, nothing_done, yes_no};
use crate::failure::Failure;
use crate::progress;
use crate::prompt::Consent;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List schedules with their last and next runs
    #[command(after_help = "Examples:\n  sanctum schedule list")]
    List,
    /// Show a schedule
    #[command(after_help = "Examples:\n  sanctum schedule show hourly")]
    Show {
        /// Schedule name
        schedule: String,
    },
    /// Schedule snapshots or, with --repository, backups
    ///
    /// After each run, the schedule deletes its own snapshots or backups that no --keep option keeps. Without a --keep
    /// option it keeps all.
    #[command(after_help = "Examples:\n  \
        sanctum schedule create hourly data --every hour --keep-hourly 24 --keep-daily 7\n  \
        sanctum schedule create nightly data --repository nas --every day --at 01:30 --keep-daily 30\n  \
        sanctum schedule create check --repository nas --verify --every month")]
    Create(Create),
    /// Change, pause or resume a schedule
    #[command(
        after_help = "Examples:\n  sanctum schedule set hourly --keep-daily 14\n  \
        sanctum schedule set hourly --paused true"
    )]
    Set(Set),
    /// List what the retention policy would delete now; the --keep options try out a change
    #[command(after_help = "Examples:\n  sanctum schedule preview hourly --keep-hourly 6")]
    Preview {
        /// Schedule name
        schedule: String,
        #[command(flatten)]
        keep: KeepArgs,
    },
    /// Run a schedule now and apply its retention policy
    #[command(after_help = "Examples:\n  sanctum schedule run hourly")]
    Run {
        /// Schedule name
        schedule: String,
    },
    /// Delete a schedule; its snapshots and backups are kept
    #[command(after_help = "Examples:\n  sanctum schedule delete hourly")]
    Delete {
        /// Schedule name
        schedule: String,
    },
}

/// Arguments of `schedule create`.
#[derive(Args, Debug)]
pub(crate) struct Create {
    /// Schedule name
    name: String,
    /// Device names; several form a consistency group
    #[arg(value_name = "DEVICE", required_unless_present = "verify")]
    devices: Vec<String>,
    /// How often to run
    #[arg(long, value_enum, value_name = "PERIOD")]
    every: Every,
    /// Verify the repository instead of making backups
    #[arg(long, requires = "repository", conflicts_with = "devices")]
    verify: bool,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    options: Options,
}

/// Arguments of `schedule set`.
#[derive(Args, Debug)]
pub(crate) struct Set {
    /// Schedule name
    schedule: String,
    /// Replace the devices; repeat for each device
    #[arg(long = "device", value_name = "DEVICE")]
    devices: Vec<String>,
    /// How often to run
    #[arg(long, value_enum, value_name = "PERIOD")]
    every: Option<Every>,
    #[command(flatten)]
    options: Options,
}

/// Options of both `create` and `set`.
#[derive(Args, Debug)]
struct Options {
    /// Time of day on the SAN; an hourly schedule uses only the minutes (initially 00:00)
    #[arg(long, value_name = "HH:MM")]
    at: Option<TimeOfDay>,
    /// Backup repository
    #[arg(long)]
    repository: Option<String>,
    /// Lock each snapshot for this number of days; no role can lift a lock
    #[arg(long, value_name = "DAYS")]
    lock_days: Option<u16>,
    /// Delete the schedule's oldest snapshots when less than 5 % of the file system is free
    #[arg(long, value_name = "BOOL")]
    delete_when_full: Option<bool>,
    /// Run this script from snapshot-scripts in the data directory before and after each snapshot; "" for none
    #[arg(long)]
    script: Option<String>,
    /// Neither run nor delete anything
    #[arg(long, value_name = "BOOL")]
    paused: Option<bool>,
    #[command(flatten)]
    keep: KeepArgs,
}

/// The rules of a retention policy.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct KeepArgs {
    /// Keep the newest N
    #[arg(long, value_name = "N")]
    keep_last: Option<u16>,
    /// Keep the newest of each hour, for N hours
    #[arg(long, value_name = "N")]
    keep_hourly: Option<u16>,
    /// Keep the newest of each day, for N days
    #[arg(long, value_name = "N")]
    keep_daily: Option<u16>,
    /// Keep the newest of each week, for N weeks
    #[arg(long, value_name = "N")]
    keep_weekly: Option<u16>,
    /// Keep the newest of each month, for N months
    #[arg(long, value_name = "N")]
    keep_monthly: Option<u16>,
    /// Keep the newest of each year, for N years
    #[arg(long, value_name = "N")]
    keep_yearly: Option<u16>,
}

impl KeepArgs {
    /// A policy with only the given rules.
    pub(crate) fn retention(self) -> Retention {
        self.applied_to(Retention::default())
    }

    pub(super) fn applied_to(self, policy: Retention) -> Retention {
        Retention {
            last: self.keep_last.unwrap_or(policy.last),
            hourly: self.keep_hourly.unwrap_or(policy.hourly),
            daily: self.keep_daily.unwrap_or(policy.daily),
            weekly: self.keep_weekly.unwrap_or(policy.weekly),
            monthly: self.keep_monthly.unwrap_or(policy.monthly),
            yearly: self.keep_yearly.unwrap_or(policy.yearly),
        }
    }
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Every {
    /// Every hour
    #[value(alias = "hourly")]
    Hour,
    /// Every day
    #[value(alias = "daily")]
    Day,
    /// Every Sunday
    #[value(alias = "weekly")]
    Week,
    /// On the first day of every month
    #[value(alias = "monthly")]
    Month,
    /// Every January 1
    #[value(alias = "yearly")]
    Year,
}

impl From<Every> for Period {
    fn from(every: Every) -> Self {
        match every {
            Every::Hour => Self::Hour,
            Every::Day => Self::Day,
            Every::Week => Self::Week,
            Every::Month => Self::Month,
            Every::Year => Self::Year,
        }
    }
}

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let (client, output) = (&context.client, context.output);
        match self {
            Self::List => {
                let views = client.schedules().await?;
                views
                    .iter()
                    .take(1)
                    .for_each(|view| warn_if_suspended(context, view));
                output.list(&views, &COLUMNS, views.iter().map(row).collect())
            }
            Self::Show { schedule } => show(context, &client.schedule(&schedule).await?),
            Self::Create(create) => create.run(context).await,
            Self::Set(set) => set.run(context).await,
            Self::Preview { schedule, keep } => {
                let view = client.schedule(&schedule).await?;
                warn_if_suspended(context, &view);
                let expiring = client
                    .preview_schedule(&schedule, &keep.applied_to(view.schedule.keep))
                    .await?;
                show_expiring(context, &expiring, "device")
            }
            Self::Run { schedule } => {
                let task = progress::follow(client, client.run_schedule(&schedule).await?).await?;
                output.done(&task, &format!("schedule {schedule} ran successfully"))
            }
            Self::Delete { schedule } => {
                let applied = client.remove_schedule(&schedule).await?;
                output.done(
                    &applied,
                    &format!("schedule {schedule} deleted; its snapshots and backups are kept"),
                )
            }
        }
    }
}

impl Create {
    async fn run(self, context: &Context) -> Result<(), Failure> {
        let options = self.options;
        let job = match (&options.repository, self.verify) {
            (None, _) => ScheduleJob::Snapshot,
            (Some(_), false) => ScheduleJob::Backup,
            (Some(_), true) => ScheduleJob::Verify,
        };
        let schedule = Schedule {
            name: self.name,
            job,
            devices: self.devices,
            repository: options.repository,
            every: self.every.into(),
            at: options.at.unwrap_or_default(),
            lock_days: options.lock_days.unwrap_or_default(),
            delete_when_full: options.delete_when_full.unwrap_or_default(),
            script: options.script.filter(|script| !script.is_empty()),
            paused: options.paused.unwrap_or_default(),
            keep: options.keep.retention(),
        };
        if job == ScheduleJob::Snapshot
            && !confirm(
                context,
                self.consent,
                &copy_costs(context, &schedule.devices).await?,
            )?
        {
            return nothing_done(context);
        }
        let applied = context.client.add_schedule(&schedule).await?;
        if job != ScheduleJob::Verify && schedule.keep.keeps_all() {
            capacity::warn(
                context,
                Some("without a --keep option, nothing expires and the disk fills up over time"),
            );
        }
        context.output.done(
            &applied,
            &format!(
                "schedule {} created: {}",
                schedule.name,
                when(schedule.every, schedule.at)
            ),
        )
    }
}

impl Set {
    async fn run(self, context: &Context) -> Result<(), Failure> {
        let (name, options) = (&self.schedule, self.options);
        let old = context.client.schedule(name).await?.schedule;
        let unchanged = old.clone();
        let new = Schedule {
            devices: if self.devices.is_empty() {
                old.devices
            } else {
                self.devices
            },
            repository: options.repository.or(old.repository),
            every: self.every.map_or(old.every, Period::from),
            at: options.at.unwrap_or(old.at),
            lock_days: options.lock_days.unwrap_or(old.lock_days),
            delete_when_full: options.delete_when_full.unwrap_or(old.delete_when_full),
            script: options
                .script
                .or(old.script)
                .filter(|script| !script.is_empty()),
            paused: options.paused.unwrap_or(old.paused),
            keep: options.keep.applied_to(old.keep),
            ..old
        };
        if new == unchanged {
            return nothing_done(context);
        }
        let applied = context.client.replace_schedule(name, &new).await?;
        context
            .output
            .done(&applied, &format!("schedule {name} updated"))
    }
}

fn warn_if_suspended(context: &Context, view: &ScheduleView) {
    let warning = "the system clock jumped, so nothing expires. Correct the clock, then delete the file \
                   expiry-suspended in the data directory as root";
    capacity::warn(context, view.expiry_suspended.then_some(warning));
}

pub(super) fn when(every: Period, at: TimeOfDay) -> String {
    match every {
        Period::Hour => format!("hourly at :{:02}", at.minute),
        Period::Day => format!("daily at {at}"),
        Period::Week => format!("Sundays at {at}"),
        Period::Month => format!("monthly on day 1 at {at}"),
        Period::Year => format!("January 1 at {at}"),
    }
}

pub(super) fn rules(keep: Retention) -> Vec<String> {
    let rules = [
        (keep.last, "last"),
        (keep.hourly, "hourly"),
        (keep.daily, "daily"),
        (keep.weekly, "weekly"),
        (keep.monthly, "monthly"),
        (keep.yearly, "yearly"),
    ];
    let rules = rules.iter().filter(|(count, _)| *count > 0);
    Vec::from_iter(rules.map(|(count, rule)| format!("{rule} {count}")))
}

pub(super) const COLUMNS: [&str; 7] = [
    "name",
    "job",
    "when",
    "keep",
    "last success",
    "next run",
    "state",
];

fn row(view: &ScheduleView) -> Vec<String> {
    let schedule = &view.schedule;
    let (devices, keep) = (schedule.devices.join(", "), schedule.keep);
    let repository = schedule.repository.as_deref().unwrap_or_default();
    let (job, without_rules) = match schedule.job {
        ScheduleJob::Snapshot => (format!("snapshot {devices}"), "all"),
        ScheduleJob::Backup => (format!("back up {devices} to {repository}"), "all"),
        ScheduleJob::Verify => (format!("verify {repository}"), "-"),
    };
    let state = match &view.problem {
        _ if view.task.is_some() => "running".to_owned(),
        _ if schedule.paused => "paused".to_owned(),
        Some(problem) => format!("failed: {problem}"),
        None => "waiting".to_owned(),
    };
    vec![
        schedule.name.clone(),
        job,
        when(schedule.every, schedule.at),
        listed(&rules(keep), without_rules),
        view.last_success
            .map_or_else(|| "never".to_owned(), local_time),
        view.next_run.map_or_else(|| "-".to_owned(), local_time),
        state,
    ]
}

fn show(context: &Context, view: &ScheduleView) -> Result<(), Failure> {
    warn_if_suspended(context, view);
    let mut fields = Vec::from_iter(COLUMNS.into_iter().zip(row(view)));
    let schedule = &view.schedule;
    if schedule.job == ScheduleJob::Snapshot {
        fields.extend([
            ("lock days", schedule.lock_days.to_string()),
            ("delete when full", yes_no(schedule.delete_when_full)),
            ("script", listed(schedule.script.as_slice(), "none")),
        ]);
    }
    context.output.one(view, fields)
}

/// Prints what a retention policy would delete. `subject` is the title of the first column.
pub(crate) fn show_expiring(
    context: &Context,
    expiring: &Vec<api::schedule::Expiring>,
    subject: &str,
) -> Result<(), Failure> {
    if expiring.is_empty() {
        return context
            .output
            .done(expiring, "the retention policy would delete nothing now");
    }
    let rows = expiring.iter().map(|one| {
        vec![
            one.device.clone(),
            one.name.clone(),
            local_time(one.created),
        ]
    });
    context.output.list(
        expiring,
        &[subject, "would delete", "created"],
        rows.collect(),
    )
}
