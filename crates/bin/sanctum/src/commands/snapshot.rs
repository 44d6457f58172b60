//! `sanctum snapshot`: snapshots, clones and rollback.

mod export;
mod lock;
pub(super) mod view;

use api::request::NewLun;
use api::snapshot::{
    Consistency, NewClone, NewSnapshot, SnapshotEstimate, SnapshotInfo, SnapshotMethod,
    SnapshotQuery,
};
use api::{Code, Problem};
use clap::{Args, Subcommand};
use user_text::shell;

use crate::cli::Context;
use crate::commands::cluster::vm;
use crate::commands::target::names::resolve;
use crate::commands::{capacity, duration, nothing_done};
use crate::failure::Failure;
use crate::output::{self, Format};
use crate::prompt::{self, Consent};
use crate::{progress, size};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List snapshots, oldest first
    #[command(after_help = "Examples:\n  sanctum snapshot list\n  sanctum snapshot list data")]
    List {
        /// Show only this device
        device: Option<String>,
    },
    /// Show a snapshot
    #[command(after_help = "Examples:\n  sanctum snapshot show data monday")]
    Show(Name),
    /// Take a snapshot of a running device, or of several as a consistency group
    ///
    /// On XFS and btrfs a snapshot shares its blocks with the image. On ext4 and for block devices it is a full copy,
    /// and the command first shows its size and duration. Ctrl-C cancels.
    #[command(after_help = "Examples:\n  sanctum snapshot create data monday\n  \
        sanctum snapshot create data logs before-upgrade --script database")]
    #[command(override_usage = "sanctum snapshot create [OPTIONS] <DEVICE>... <NAME>")]
    Create(Create),
    /// Create an independent, writable device from a snapshot
    #[command(after_help = "Examples:\n  sanctum snapshot clone data monday data-test")]
    Clone(NewDevice),
    /// Create a read-only device from a snapshot, to serve as a LUN
    #[command(visible_alias = "serve")]
    #[command(
        after_help = "Examples:\n  sanctum snapshot mount data monday data-monday --target recovery"
    )]
    Mount(NewDevice),
    /// Roll a device back to a snapshot
    ///
    /// All initiators must be logged out. The current data is first saved in a safety snapshot. The device keeps its
    /// identity and its newer snapshots.
    #[command(after_help = "Examples:\n  sanctum snapshot rollback data monday")]
    Rollback {
        #[command(flatten)]
        snapshot: Name,
        #[command(flatten)]
        consent: Consent,
    },
    /// Protect a snapshot and its device from deletion until a date; no role can undo this
    #[command(
        after_help = "Examples:\n  sanctum snapshot lock data monday --until 30d\n  \
        sanctum snapshot lock data monday --until 2030-01-31"
    )]
    Lock(lock::Lock),
    /// Delete snapshots of a device
    #[command(
        after_help = "Examples:\n  sanctum snapshot delete data monday\n  sanctum snapshot delete data --all"
    )]
    Delete(Delete),
    /// Print the VM definition that `vm snapshot` stored, for `vm create --file` and `vm edit --file`
    #[command(after_help = "Examples:\n  sanctum snapshot vm-definition mail before-upgrade")]
    VmDefinition(Name),
    #[command(flatten)]
    Nbd(export::Command),
    /// Turn off changed-block tracking until the device's next snapshot or backup
    ///
    /// Snapshots are kept. The next backup reads the whole device.
    #[command(after_help = "Examples:\n  sanctum snapshot stop-tracking data")]
    StopTracking {
        /// Device name
        device: String,
    },
}

/// Identifies a snapshot.
#[derive(Args, Debug)]
pub(crate) struct Name {
    /// Device name
    device: String,
    /// Snapshot name
    #[arg(value_parser = name())]
    name: String,
}

/// Arguments of `snapshot create`.
#[derive(Args, Debug)]
pub(crate) struct Create {
    /// Device name
    device: String,
    /// Snapshot name (letters, digits, "-", "_" and "."), after any further devices of the group
    #[arg(value_name = "NAME", required = true)]
    rest: Vec<String>,
    /// Run this script from snapshot-scripts in the data directory before and after the snapshot
    #[arg(long)]
    script: Option<String>,
    #[command(flatten)]
    consent: Consent,
}

/// Arguments of `snapshot clone` and `snapshot mount`.
#[derive(Args, Debug)]
pub(crate) struct NewDevice {
    #[command(flatten)]
    snapshot: Name,
    /// Name of the new device
    new: String,
    /// Add the new device to this target as a LUN (default: no initiator has access)
    #[arg(long)]
    target: Option<String>,
    #[command(flatten)]
    consent: Consent,
}

/// Arguments of `snapshot delete`.
#[derive(Args, Debug)]
pub(crate) struct Delete {
    /// Device name
    device: String,
    /// Snapshot names
    #[arg(value_name = "NAME", required_unless_present = "all", value_parser = name())]
    names: Vec<String>,
    /// Delete all snapshots of the device
    #[arg(long, conflicts_with = "names")]
    all: bool,
    #[command(flatten)]
    consent: Consent,
}

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let client = &context.client;
        match self {
            Self::List { device } => {
                view::list(context, &client.snapshots(&SnapshotQuery { device }).await?)
            }
            Self::Show(Name { device, name }) => {
                view::show(context, &client.snapshot(&device, &name).await?)
            }
            Self::Create(create) => create.run(context).await,
            Self::Clone(new) => new.run(context, false).await,
            Self::Mount(new) => new.run(context, true).await,
            Self::Rollback { snapshot, consent } => roll_back(context, snapshot, consent).await,
            Self::Lock(lock) => lock.run(context).await,
            Self::Delete(delete) => delete.run(context).await,
            Self::VmDefinition(Name { device, name }) => {
                vm::snapshot::definition(context, &device, &name).await
            }
            Self::Nbd(command) => command.run(context).await,
            Self::StopTracking { device } => {
                client.stop_tracking(&device).await?;
                context.output.done(
                    &(),
                    &format!("changed-block tracking of device {device} is off"),
                )
            }
        }
    }
}

/// One line for each device whose snapshots are full copies.
pub(super) async fn copy_costs(
    context: &Context,
    devices: &[String],
) -> Result<Vec<String>, Failure> {
    let mut lines = Vec::new();
    for device in devices {
        let estimate = context.client.snapshot_estimate(device).await?;
        lines.extend(copy_cost(&estimate));
    }
    Ok(lines)
}

/// The size and duration of a snapshot, if it is a full copy.
pub(super) fn copy_cost(estimate: &SnapshotEstimate) -> Option<String> {
    let device = &estimate.device;
    (estimate.method == SnapshotMethod::Copy).then(|| format!(
            "A snapshot of {device} is a full copy: {} in about {}, to {} ({} free). Images on XFS or btrfs have \
             instant snapshots.",
            size::show(estimate.bytes),
            duration(estimate.seconds.max(1)),
            estimate.directory.display(),
            size::show(estimate.space.free),
))
}

/// Shows `notes`, also in a script, and asks on a terminal. Without notes the answer is yes.
pub(super) fn confirm(
    context: &Context,
    consent: Consent,
    notes: &[String],
) -> Result<bool, Failure> {
    if notes.is_empty() {
        return Ok(true);
    }
    let text = output::plain(&notes.join("\n"));
    if prompt::interactive() && !consent.yes {
        return consent.given(&text, "Continue?");
    }
    if context.output.format == Format::Table {
        eprintln!("{text}");
    }
    Ok(true)
}

impl Create {
    async fn run(self, context: &Context) -> Result<(), Failure> {
        let (client, script, consent) = (&context.client, self.script, self.consent);
        let mut devices = [vec![self.device], self.rest].concat();
        let name = api::snapshot::stored_name(&devices.pop().unwrap_or_default());
        san_config::snapshot::check_name(&name)
            .map_err(|what| Problem::new(Code::InvalidRequest, what))?;
        let mut notes = copy_costs(context, &devices).await?;
        if !devices.contains(&name) && client.device(&name).await.is_ok() {
            notes.push(format!("warning: the last argument is the snapshot name, so device {name} gets no snapshot."));
        }
        if !confirm(context, consent, &notes)? {
            return nothing_done(context);
        }
        let new = NewSnapshot {
            devices,
            name,
            script,
        };
        progress::follow(client, client.add_snapshot(&new).await?).await?;
        let mut created = Vec::new();
        for device in &new.devices {
            created.push(client.snapshot(device, &new.name).await?);
        }
        if new.script.is_some()
            && created
                .iter()
                .any(|one| one.labels.consistency == Consistency::Crash)
        {
            let warning = "the script failed, so the snapshot is only crash-consistent; see `sanctum event list`";
            capacity::warn(context, Some(warning));
        }
        let done = format!(
            "snapshot {} of {} created",
            new.name,
            new.devices.join(", ")
        );
        context.output.done(&created, &done)
    }
}

impl NewDevice {
    async fn run(self, context: &Context, read_only: bool) -> Result<(), Failure> {
        let (client, Name { device, name }, new) = (&context.client, &self.snapshot, &self.new);
        let snapshot = client.snapshot(device, name).await?;
        let mut notes = Vec::new();
        if snapshot.method == SnapshotMethod::Copy {
            notes.push(format!(
                "Device {new} will be a full copy of up to {}.",
                size::show(snapshot.size)
            ));
        }
        let target = match &self.target {
            Some(target) => Some(
                client
                    .target(&resolve(context, target).await?)
                    .await?
                    .target,
            ),
            None => None,
        };
        if target
            .iter()
            .flat_map(|target| &target.luns)
            .any(|lun| lun.device == *device)
        {
            notes.push(format!(
                "The target also serves {device}, so its initiators will see two disks with the same signature."
            ));
        }
        if !confirm(context, self.consent, &notes)? {
            return nothing_done(context);
        }
        let request = NewClone {
            name: new.clone(),
            read_only,
        };
        let mut added = client.clone_snapshot(device, name, &request).await?;
        added.task = progress::follow(client, added.task).await?;
        capacity::warn(context, added.warning.as_deref());
        let kind = if read_only {
            "read-only device"
        } else {
            "device"
        };
        let created = format!("{kind} {new} created from snapshot {name} of {device}");
        let unmapped = format!(
            "{created}; serve it with `sanctum lun add TARGET {}`",
            shell::posix(new)
        );
        let Some(target) = target else {
            return context.output.done(&added, &unmapped);
        };
        let lun = NewLun {
            device: new.clone(),
            number: None,
            read_only,
        };
        let lun = client.add_lun(&target.name, &lun).await;
        let number = lun
            .inspect_err(|_| capacity::warn(context, Some(&unmapped)))?
            .number;
        context.output.done(
            &added,
            &format!("{created}, and added as LUN {number} of {}", target.name),
        )
    }
}

async fn roll_back(context: &Context, snapshot: Name, consent: Consent) -> Result<(), Failure> {
    let (client, Name { device, name }) = (&context.client, snapshot);
    let snapshot = client.snapshot(&device, &name).await?;
    let mut notes = vec![format!(
        "This rolls back device {device} to snapshot {name} ({}). A safety snapshot keeps the current data.",
        view::local_time(snapshot.created)
    )];
    notes.extend(copy_costs(context, std::slice::from_ref(&device)).await?);
    if snapshot.state == api::snapshot::SnapshotState::Lost {
        let reason = snapshot.reason.as_deref().unwrap_or("its file is missing");
        let what =
            format!("cannot roll back to snapshot {name} of device {device}: it is lost: {reason}");
        let next = "put the file back, or use another snapshot or a backup";
        return Err(Problem::new(Code::InvalidRequest, what).next(next).into());
    }
    if !snapshot.group.is_empty() {
        notes.push(format!(
            "The snapshot is part of a consistency group; roll back each of {}.",
            snapshot.group.join(", ")
        ));
    }
    if !confirm(context, consent, &notes)? {
        return nothing_done(context);
    }
    let task = progress::follow(client, client.roll_back_snapshot(&device, &name).await?).await?;
    // The last step names the safety snapshot.
    let safety = task.step.as_deref().unwrap_or_default();
    context.output.done(
        &task,
        &format!("device {device} rolled back to snapshot {name}; {safety}"),
    )
}

impl Delete {
    async fn run(self, context: &Context) -> Result<(), Failure> {
        let (client, device) = (&context.client, &self.device);
        for name in &self.names {
            client.snapshot(device, name).await?;
        }
        let mut snapshots = client
            .snapshots(&SnapshotQuery {
                device: Some(device.clone()),
            })
            .await?;
        snapshots.retain(|snapshot| self.all || self.names.contains(&snapshot.name));
        let object = match &snapshots[..] {
            [] => return nothing_done(context),
            [one] => format!("snapshot {} of device {device}", one.name),
            many if self.all => format!("all {} snapshots of device {device}", many.len()),
            _ => format!("snapshots {} of device {device}", self.names.join(", ")),
        };
        if !self
            .consent
            .unless_declined(&format!("This deletes {object}."), "Continue?")?
        {
            return nothing_done(context);
        }
        // Snapshots that the service will refuse to delete come first, so that a refusal changes nothing.
        let rank =
            |snapshot: &SnapshotInfo| std::cmp::Reverse((snapshot.in_use, snapshot.locked_until));
        snapshots.sort_by_key(rank);
        for SnapshotInfo { name, .. } in &snapshots {
            progress::waiting(
                &format!("delete snapshot {name}"),
                client.remove_snapshot(device, name),
            )
            .await?;
        }
        context
            .output
            .done(&snapshots, &format!("{object} deleted"))
    }
}

/// Parses a snapshot name.
pub(crate) fn name() -> impl clap::builder::TypedValueParser<Value = String> {
    clap::builder::TypedValueParser::map(clap::builder::StringValueParser::new(), |typed| {
        api::snapshot::stored_name(&typed)
    })
}
