//! `sanctum disk`: the disks of this host.

use api::initiator::{
    AttachmentView, Disk, DiskKind, DiskQuery, FileSystem, Initialize, Wipe, Zeroing,
};
use clap::{Args, Subcommand, ValueEnum};

use crate::cli::Context;
use crate::commands::initiator::told;
use crate::commands::listed;
use crate::failure::Failure;
use crate::{progress, size};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List disks with their size, identity, paths, reservations and contents
    #[command(after_help = "Examples:\n  sanctum disk list\n  sanctum disk list --all")]
    List {
        /// Include loop devices that Sanctum did not create
        #[arg(long)]
        all: bool,
    },
    /// Bring an attached disk online: create its block device without mounting it
    #[command(after_help = "Examples:\n  sanctum disk online data-0")]
    Online {
        /// Attachment ID, from `sanctum initiator list`
        disk: String,
    },
    /// Take an attached disk offline; fails if the disk is mounted or in use
    #[command(after_help = "Examples:\n  sanctum disk offline data-0")]
    Offline {
        /// Attachment ID, kernel name, device path or serial number
        disk: String,
    },
    /// Create a partition table, one partition and a file system on a blank disk
    Initialize(Box<InitializeArgs>),
    /// Reread the size and partitions of a disk, for example after its LUN was resized
    #[command(after_help = "Examples:\n  sanctum disk rescan data-0")]
    Rescan {
        /// Attachment ID, kernel name, device path or serial number
        disk: String,
    },
    /// Wipe a disk, destroying all data on it
    Wipe(Box<WipeArgs>),
}

/// Arguments of `disk initialize`.
#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  sanctum disk initialize data-0 --file-system xfs --label data"
)]
pub(crate) struct InitializeArgs {
    /// Attachment ID, kernel name, device path or serial number
    disk: String,
    /// File system type
    #[arg(long, value_enum, default_value_t, value_name = "TYPE")]
    file_system: Kind,
    /// File system label
    #[arg(long)]
    label: Option<String>,
    #[command(flatten)]
    confirm: Confirm,
}

/// Arguments of `disk wipe`.
#[derive(Args, Debug)]
#[command(after_help = "Examples:\n  \
    sanctum disk wipe sdb --destroy-data sdb\n  \
    sanctum disk wipe sdb --method zero --destroy-data sdb --expect-size 10G")]
pub(crate) struct WipeArgs {
    /// Attachment ID, kernel name, device path or serial number
    disk: String,
    /// How to wipe the disk
    #[arg(
        long = "method",
        alias = "extent",
        value_name = "METHOD",
        value_enum,
        default_value_t
    )]
    extent: Extent,
    #[command(flatten)]
    confirm: Confirm,
}

/// What keeps the wrong disk from being destroyed.
#[derive(Args, Debug)]
pub(crate) struct Confirm {
    /// Confirm destroying the data on the disk by giving its serial number or kernel name
    #[arg(long, value_name = "SERIAL")]
    destroy_data: Option<String>,
    /// Fail unless the disk has exactly this size, such as 10G
    #[arg(long, value_name = "SIZE", value_parser = size::positive)]
    expect_size: Option<u64>,
}

/// File systems that are made.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, ValueEnum)]
enum Kind {
    /// ext4
    #[default]
    Ext4,
    /// XFS
    Xfs,
}

/// How much is wiped.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, ValueEnum)]
enum Extent {
    /// Erase signatures and the first and last megabyte
    #[default]
    #[value(name = "quick", alias = "edges")]
    Edges,
    /// Overwrite the whole disk with zeros
    Zero,
    /// Discard all blocks of a thin-provisioned disk
    Discard,
}

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let client = &context.client;
        match self {
            Self::List { all } => list(context, DiskQuery { all }).await,
            Self::Online { disk } => {
                let view = client.disk_online(&disk).await?;
                context.output.done(&view, &told(&view))
            }
            Self::Offline { disk } => {
                let view = client.disk_offline(&disk).await?;
                context.output.done(&view, &told(&view))
            }
            Self::Initialize(args) => args.run(context).await,
            Self::Rescan { disk } => rescan(context, &disk).await,
            Self::Wipe(args) => args.run(context).await,
        }
    }
}

impl InitializeArgs {
    async fn run(self, context: &Context) -> Result<(), Failure> {
        let how = Initialize {
            file_system: match self.file_system {
                Kind::Ext4 => FileSystem::Ext4,
                Kind::Xfs => FileSystem::Xfs,
            },
            label: self.label,
            destroy_data: self.confirm.destroy_data,
            expect_size: self.confirm.expect_size,
        };
        let client = &context.client;
        let task = client.initialize_disk(&self.disk, &how).await?;
        let task = progress::follow(client, task).await?;
        let sentence = match &task.initialized {
            Some(made) => format!(
                "disk {} initialized: partition {} has an {} file system (UUID {}) and is ready to mount",
                self.disk,
                made.partition.display(),
                made.file_system.name(),
                made.uuid
            ),
            None => format!("disk {} initialized", self.disk),
        };
        context.output.done(&task.initialized, &sentence)
    }
}

impl WipeArgs {
    async fn run(self, context: &Context) -> Result<(), Failure> {
        let how = Wipe {
            destroy_data: self.confirm.destroy_data,
            expect_size: self.confirm.expect_size,
            zeroing: match self.extent {
                Extent::Edges => Zeroing::Edges,
                Extent::Zero => Zeroing::Zero,
                Extent::Discard => Zeroing::Discard,
            },
        };
        let task = context.client.wipe_disk(&self.disk, &how).await?;
        let task = progress::follow(&context.client, task).await?;
        context
            .output
            .done(&task, &format!("disk {} wiped", self.disk))
    }
}

async fn rescan(context: &Context, disk: &str) -> Result<(), Failure> {
    let seen = context.client.rescan_disk(disk).await?;
    let now = size::show(seen.disk.size);
    let mut sentence = match seen.disk.size.cmp(&seen.before) {
        std::cmp::Ordering::Equal => {
            format!("disk {disk} rescanned: its size is unchanged at {now}")
        }
        _ => format!(
            "disk {disk} rescanned: its size is now {now} (was {})",
            size::show(seen.before)
        ),
    };
    if let Some(next) = &seen.next_step {
        sentence.push_str("\nnext: ");
        sentence.push_str(next);
    }
    context.output.done(&seen, &sentence)
}

const COLUMNS: [&str; 10] = [
    "disk",
    "size",
    "type",
    "model",
    "serial",
    "attachment",
    "paths",
    "reserved by",
    "contents",
    "used by",
];

async fn list(context: &Context, query: DiskQuery) -> Result<(), Failure> {
    let disks = context.client.disks(&query).await?;
    let mut rows: Vec<Vec<String>> = disks.iter().map(row).collect();
    // Those that are attached, and no disks at the moment.
    for view in context.client.attachments().await? {
        let id = &view.attachment.id;
        let is = |disk: &Disk| {
            disk.known
                .as_ref()
                .is_some_and(|known| &known.attachment == id)
        };
        if !disks.iter().any(is) {
            rows.push(absent(&view));
        }
    }
    context.output.list(&disks, &COLUMNS, rows)
}

/// An attachment without a block device, in the columns of disks.
fn absent(view: &AttachmentView) -> Vec<String> {
    let state = view.status.as_ref().map(|status| status.state.words());
    let mut row = vec![String::new(); COLUMNS.len()];
    if let [_, _, kind, _, _, attachment, _, _, holds, ..] = row.as_mut_slice() {
        (*kind, *attachment) = ("attached".to_owned(), view.attachment.id.clone());
        *holds = format!("({})", state.unwrap_or("offline"));
    }
    row
}

fn row(disk: &Disk) -> Vec<String> {
    let known = disk.known.as_ref();
    let kind = match disk.kind {
        DiskKind::Attached => "attached",
        DiskKind::KernelIscsi => "iscsi",
        DiskKind::Loop => "loop",
        DiskKind::Local => "local",
    };
    let paths = known.map(|known| format!("{}/{}", known.paths.0, known.paths.1));
    let mounts = disk
        .mounts
        .iter()
        .map(|mount| mount.at.display().to_string());
    let used: Vec<String> = mounts.chain(disk.holders.iter().cloned()).collect();
    let holds = match known.and_then(|known| known.fenced.as_ref()) {
        Some(why) => format!("fenced: {why}"),
        None => disk.words().unwrap_or_else(|| "blank".to_owned()),
    };
    vec![
        disk.name.clone(),
        size::show(disk.size),
        kind.to_owned(),
        disk.model.clone(),
        disk.serial.clone(),
        known
            .map(|known| known.attachment.clone())
            .unwrap_or_default(),
        paths.unwrap_or_default(),
        known
            .and_then(|known| known.holder.clone())
            .unwrap_or_default(),
        holds,
        listed(&used, ""),
    ]
}
