//! `sanctum vm schedule`: regular snapshots and backups of VMs.

use api::schedule::{Period, Retention, TimeOfDay};
use api::vm_backups::{VmSchedule, VmScheduleView};
use api::{Code, Problem};
use clap::{Args, Subcommand};

use crate::cli::Context;
use crate::commands::schedule::{COLUMNS, Every, KeepArgs, rules, show_expiring, when};
use crate::commands::snapshot::view::local_time;
use crate::commands::{capacity, listed};
use crate::failure::Failure;
use crate::progress;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List VM schedules with their last and next runs
    #[command(after_help = "Examples:\n  sanctum vm schedule list")]
    List,
    /// Schedule snapshots or, with --repository, backups
    ///
    /// After each run, the schedule deletes its own snapshots or backups that no --keep option keeps.
    #[command(
        after_help = "Examples:\n  sanctum vm schedule create hourly mail web --every hour --keep-last 24\n  \
        sanctum vm schedule create nightly --all --repository nas --every day --at 01:30 --keep-daily 30"
    )]
    Create {
        /// Schedule name
        name: String,
        /// VM names, or tag:NAME for the VMs that have a tag at each run
        #[arg(
            value_name = "VM",
            value_delimiter = ',',
            required_unless_present = "all"
        )]
        vms: Vec<String>,
        /// How often to run
        #[arg(long, value_enum, value_name = "PERIOD")]
        every: Every,
        #[command(flatten)]
        options: Options,
    },
    /// Change, pause or resume a VM schedule
    #[command(after_help = "Examples:\n  sanctum vm schedule set nightly --paused true")]
    Set {
        /// Schedule name
        name: String,
        /// Replace the VMs; repeat for each VM or tag:NAME
        #[arg(long = "vm", value_name = "VM", value_delimiter = ',')]
        vms: Vec<String>,
        /// How often to run
        #[arg(long, value_enum, value_name = "PERIOD")]
        every: Option<Every>,
        #[command(flatten)]
        options: Options,
    },
    /// List what the retention policy would delete now; the --keep options try out a change
    #[command(after_help = "Examples:\n  sanctum vm schedule preview nightly --keep-daily 14")]
    Preview {
        /// Schedule name
        name: String,
        #[command(flatten)]
        keep: KeepArgs,
    },
    /// Run a VM schedule now and apply its retention policy
    #[command(after_help = "Examples:\n  sanctum vm schedule run nightly")]
    Run {
        /// Schedule name
        name: String,
    },
    /// Delete a VM schedule; its snapshots and backups are kept
    #[command(after_help = "Examples:\n  sanctum vm schedule delete nightly")]
    Delete {
        /// Schedule name
        name: String,
    },
}

/// Options of both `create` and `set`.
#[derive(Args, Debug)]
pub(crate) struct Options {
    /// Cover every VM that has a pool disk, including VMs created later
    #[arg(long, conflicts_with = "vms")]
    all: bool,
    /// Time of day on the nodes; an hourly schedule uses only the minutes (initially 00:00)
    #[arg(long, value_name = "HH:MM")]
    at: Option<TimeOfDay>,
    /// Backup repository
    #[arg(long)]
    repository: Option<String>,
    /// Lock each snapshot against deletion for this many days; 0 locks none
    #[arg(long, value_name = "DAYS")]
    lock_days: Option<u16>,
    /// If a snapshot does not fit, delete the VM's oldest unlocked snapshots from this schedule
    #[arg(long, value_name = "BOOL")]
    delete_when_full: Option<bool>,
    /// Prove each VM's new backup once each hour, day, week, month or year, as `vm backup prove` does
    #[arg(long, value_enum, value_name = "PERIOD", hide_possible_values = true)]
    prove_every: Option<Every>,
    /// Stop proving backups
    #[arg(long, conflicts_with = "prove_every")]
    no_proof: bool,
    /// Seconds for which a proof waits for the guest agent (initially 600)
    #[arg(long, value_name = "SECONDS")]
    boot_timeout: Option<u32>,
    /// Neither run nor delete anything
    #[arg(long, value_name = "BOOL")]
    paused: Option<bool>,
    #[command(flatten)]
    keep: KeepArgs,
}

impl Options {
    fn applied_to(self, old: VmSchedule) -> VmSchedule {
        VmSchedule {
            repository: self.repository.or(old.repository),
            at: self.at.unwrap_or(old.at),
            keep: self.keep.applied_to(old.keep),
            lock_days: self.lock_days.unwrap_or(old.lock_days),
            delete_when_full: self.delete_when_full.unwrap_or(old.delete_when_full),
            prove: self
                .prove_every
                .map(Period::from)
                .or(old.prove)
                .filter(|_| !self.no_proof),
            boot_timeout: self
                .boot_timeout
                .or(old.boot_timeout)
                .filter(|_| !self.no_proof),
            paused: self.paused.unwrap_or(old.paused),
            ..old
        }
    }
}

impl Command {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let (client, output) = (&context.client, context.output);
        match self {
            Self::List => {
                let views = client.vm_schedules().await?;
                output.list(&views, &COLUMNS, views.iter().map(row).collect())
            }
            Self::Create {
                name,
                vms,
                every,
                options,
            } => {
                let new = VmSchedule {
                    name,
                    vms,
                    repository: None,
                    every: every.into(),
                    at: TimeOfDay::default(),
                    keep: Retention::default(),
                    lock_days: 0,
                    delete_when_full: false,
                    paused: false,
                    prove: None,
                    boot_timeout: None,
                };
                create(context, &options.applied_to(new)).await
            }
            Self::Set {
                name,
                vms,
                every,
                options,
            } => {
                let mut old = find(context, &name).await?;
                if options.all || !vms.is_empty() {
                    old.vms = vms;
                }
                old.every = every.map_or(old.every, Period::from);
                let view = client
                    .replace_vm_schedule(&name, &options.applied_to(old))
                    .await?;
                output.done(&view, &format!("VM schedule {name} updated"))
            }
            Self::Preview { name, keep } => {
                let keep = keep.applied_to(find(context, &name).await?.keep);
                show_expiring(
                    context,
                    &client.preview_vm_schedule(&name, &keep).await?,
                    "vm",
                )
            }
            Self::Run { name } => progress::report(context, client.run_vm_schedule(&name)).await,
            Self::Delete { name } => {
                client.remove_vm_schedule(&name).await?;
                output.done(
                    &(),
                    &format!("VM schedule {name} deleted; its snapshots and backups are kept"),
                )
            }
        }
    }
}

async fn create(context: &Context, new: &VmSchedule) -> Result<(), Failure> {
    let view = context.client.add_vm_schedule(new).await?;
    let warning = "without a --keep option, nothing expires and the disk fills up over time";
    capacity::warn(context, new.keep.keeps_all().then_some(warning));
    context.output.done(
        &view,
        &format!(
            "VM schedule {} created: {}",
            new.name,
            when(new.every, new.at)
        ),
    )
}

fn row(view: &VmScheduleView) -> Vec<String> {
    let schedule = &view.schedule;
    let vms = listed(&schedule.vms, "all VMs");
    vec![
        schedule.name.clone(),
        match &schedule.repository {
            Some(repository) if schedule.prove.is_some() => {
                format!("back up {vms} to {repository}, with proof")
            }
            Some(repository) => format!("back up {vms} to {repository}"),
            None => format!("snapshot {vms}"),
        },
        when(schedule.every, schedule.at),
        listed(&rules(schedule.keep), "all"),
        view.last_success
            .map_or_else(|| "never".to_owned(), local_time),
        view.next_run.map_or_else(|| "-".to_owned(), local_time),
        match (&view.running_on, &view.problem) {
            (Some(node), _) => format!("running on {node}"),
            _ if schedule.paused => "paused".to_owned(),
            (None, Some(problem)) => format!("failed: {problem}"),
            (None, None) => "waiting".to_owned(),
        },
    ]
}

async fn find(context: &Context, name: &str) -> Result<VmSchedule, Failure> {
    let found = context
        .client
        .vm_schedules()
        .await?
        .into_iter()
        .find(|view| view.schedule.name == name);
    let unknown = Problem::new(Code::NotFound, format!("VM schedule {name} does not exist"));
    Ok(found
        .ok_or_else(|| unknown.next("check the name with `sanctum vm schedule list`"))?
        .schedule)
}
