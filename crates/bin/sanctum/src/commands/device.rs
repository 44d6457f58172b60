//! `sanctum device`: what backs LUNs.

pub(crate) mod create;
mod view;

use api::config::{Backing, CacheMode, Provisioning, ReservationsBy};
use api::request::{DeviceChange, DeviceRemoval, NewDevice};
use clap::builder::RangedI64ValueParser;
use clap::{Args, Subcommand, ValueEnum};

use self::create::Create;
use crate::cli::Context;
use crate::commands::{capacity, nothing_done};
use crate::failure::Failure;
use crate::prompt::Consent;
use crate::{limits, progress, size};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List devices
    #[command(after_help = "Examples:\n  sanctum device list")]
    List,
    /// Show a device with its identity, statistics and reservations
    #[command(after_help = "Examples:\n  sanctum device show disk0")]
    Show {
        /// Device name
        #[arg(value_name = "DEVICE")]
        name: String,
    },
    /// List or download files from a backup or snapshot of a device
    #[command(
        after_help = "Examples:\n  sanctum device files disk0\n  sanctum device files disk0 /sda1/etc/hosts --to ."
    )]
    Files {
        /// Device name
        device: String,
        #[command(flatten)]
        files: crate::commands::files::Files,
    },
    /// Create a device
    #[command(subcommand)]
    Create(Box<Create>),
    /// Enlarge a device online and notify its initiators; a device cannot shrink
    #[command(alias = "grow")]
    #[command(
        after_help = "Examples:\n  sanctum device resize disk0 200G\n  sanctum device resize disk0 +50G"
    )]
    Resize {
        /// Device name
        #[arg(value_name = "DEVICE")]
        name: String,
        /// New size, such as 200G, or the amount to add, such as +50G
        #[arg(value_parser = growth)]
        size: Growth,
    },
    /// Same as `sanctum device set` with --cache and --cache-limit
    #[command(hide = true)]
    Cache {
        /// Device name
        #[arg(value_name = "DEVICE")]
        name: String,
        /// Cache mode
        mode: Option<Mode>,
        /// Maximum unflushed data in write-back mode
        #[arg(long, value_name = "SIZE", value_parser = size::positive)]
        cache_limit: Option<u64>,
    },
    /// Same as `sanctum device set` with --queue-depth and --asynchronous
    #[command(hide = true)]
    Queue {
        /// Device name
        #[arg(value_name = "DEVICE")]
        name: String,
        /// Maximum concurrent I/O operations, 1 to 1024
        #[arg(long, value_name = "N", value_parser = depth())]
        queue_depth: Option<u16>,
        /// Run I/O operations concurrently
        #[arg(long, value_name = "BOOL")]
        asynchronous: Option<bool>,
    },
    /// Change the settings of a device
    #[command(alias = "update")]
    #[command(after_help = "Examples:\n  \
        sanctum device set disk0 --cache write-back --cache-limit 1G\n  \
        sanctum device set disk0 --space-threshold 50G")]
    Set(Set),
    /// Bring a device online
    ///
    /// Loads the medium of a removable device, retries a failed device, accepts a RAM disk that is empty after a
    /// restart, or picks up the new size of a block device.
    #[command(after_help = "Examples:\n  sanctum device load disk0")]
    Load {
        /// Device name
        #[arg(value_name = "DEVICE")]
        name: String,
    },
    /// Eject the medium of a removable device
    #[command(after_help = "Examples:\n  sanctum device eject installer")]
    Eject {
        /// Device name
        #[arg(value_name = "DEVICE")]
        name: String,
    },
    /// Clear all SCSI reservations and registrations of a device
    #[command(after_help = "Examples:\n  sanctum device clear-reservations disk0")]
    ClearReservations {
        /// Device name
        #[arg(value_name = "DEVICE")]
        name: String,
    },
    /// Release a device from its failover cluster
    ///
    /// The cluster's nodes lose access. Any other initiator that the access rules allow can then write to the device.
    #[command(after_help = "Examples:\n  sanctum device release disk0")]
    Release {
        /// Device name
        #[arg(value_name = "DEVICE")]
        name: String,
    },
    /// Delete a device; an image file is kept unless --delete-file is given
    #[command(
        after_help = "Examples:\n  sanctum device delete disk1\n  sanctum device delete disk1 --delete-file"
    )]
    Delete {
        /// Device name
        #[arg(value_name = "DEVICE")]
        name: String,
        /// Also delete the image file or RBD image and all data in it
        #[arg(long)]
        delete_file: bool,
        #[command(flatten)]
        consent: Consent,
    },
}

/// Options of `device set`.
#[derive(Args, Debug)]
pub(crate) struct Set {
    /// Device name
    #[arg(value_name = "DEVICE")]
    name: String,
    /// Cache mode
    #[arg(long, value_enum, value_name = "MODE")]
    cache: Option<Mode>,
    /// Maximum unflushed data in write-back mode, such as 1G; writes are throttled above half of it
    #[arg(long, value_name = "SIZE", value_parser = size::positive)]
    cache_limit: Option<u64>,
    /// Maximum concurrent I/O operations, 1 to 1024
    #[arg(long, value_name = "N", value_parser = depth())]
    queue_depth: Option<u16>,
    /// Run I/O operations concurrently
    #[arg(long, value_name = "BOOL")]
    asynchronous: Option<bool>,
    /// Report the device as removable
    #[arg(long, value_name = "BOOL")]
    removable: Option<bool>,
    /// Report the physical block size to initiators
    #[arg(long, value_name = "BOOL")]
    physical_blocks: Option<bool>,
    /// How persistent reservations identify an initiator
    #[arg(long, value_enum, value_name = "KEY")]
    reservations_by: Option<Owner>,
    /// Report SPC-3 instead of SPC-4, for older initiators
    #[arg(long, value_name = "BOOL")]
    spc3: Option<bool>,
    /// Warn initiators and log an event when free space on the image's file system falls below this size; 0 disables
    #[arg(long, value_name = "SIZE", value_parser = size::parse)]
    space_threshold: Option<u64>,
}

impl Set {
    fn change(&self) -> DeviceChange {
        DeviceChange {
            size: None,
            cache: self.cache.map(CacheMode::from),
            cache_limit: self.cache_limit,
            queue_depth: self.queue_depth,
            asynchronous: self.asynchronous,
            removable: self.removable,
            physical_blocks: self.physical_blocks,
            reservations_by: self.reservations_by.map(ReservationsBy::from),
            spc3: self.spc3,
            space_threshold: self.space_threshold,
        }
    }
}

/// Owners of persistent reservations by the names of the settings.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Owner {
    /// By initiator name and ISID, as the SCSI standard specifies
    Port,
    /// By initiator name only, for hosts that change their ISID at each login
    Initiator,
}

impl From<Owner> for ReservationsBy {
    fn from(owner: Owner) -> Self {
        match owner {
            Owner::Port => Self::Port,
            Owner::Initiator => Self::Initiator,
        }
    }
}

/// Cache modes by the names of the settings.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Mode {
    /// Direct I/O, without a cache
    None,
    /// Cache reads; acknowledge a write when it is on stable storage
    WriteThrough,
    /// Acknowledge writes from memory; unflushed data survives a service crash but not a power failure
    WriteBack,
}

/// How an image gets its space, by the names of the settings.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Space {
    /// Allocate space as data is written
    Thin,
    /// Allocate all space now
    #[value(alias = "preallocated")]
    Thick,
}

impl From<Space> for Provisioning {
    fn from(space: Space) -> Self {
        match space {
            Space::Thin => Self::Thin,
            Space::Thick => Self::Preallocated,
        }
    }
}

impl From<Mode> for CacheMode {
    fn from(mode: Mode) -> Self {
        match mode {
            Mode::None => Self::None,
            Mode::WriteThrough => Self::WriteThrough,
            Mode::WriteBack => Self::WriteBack,
        }
    }
}

/// A new size.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Growth {
    To(u64),
    By(u64),
}

fn growth(text: &str) -> Result<Growth, String> {
    match text.trim().strip_prefix('+') {
        Some(more) => size::positive(more).map(Growth::By),
        None => size::positive(text).map(Growth::To),
    }
}

fn depth() -> RangedI64ValueParser<u16> {
    clap::value_parser!(u16).range(limits::DEPTH)
}

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let client = &context.client;
        match self {
            Self::Files { device, files } => Box::pin(files.run(context, None, Some(device))).await,
            Self::List => view::list(context).await,
            Self::Show { name } => view::show(context, &client.device(&name).await?),
            Self::Create(create) => add(context, create.into_device()?).await,
            Self::Resize { name, size } => grow(context, &name, size).await,
            Self::Cache {
                name,
                mode,
                cache_limit,
            } => {
                let to = DeviceChange {
                    cache: mode.map(CacheMode::from),
                    cache_limit,
                    ..DeviceChange::default()
                };
                change(context, &name, &to).await
            }
            Self::Queue {
                name,
                queue_depth,
                asynchronous,
            } => {
                let to = DeviceChange {
                    queue_depth,
                    asynchronous,
                    ..DeviceChange::default()
                };
                change(context, &name, &to).await
            }
            Self::Set(set) => change(context, &set.name, &set.change()).await,
            Self::Load { name } => {
                client.load_device(&name).await?;
                context.output.done(&(), &format!("device {name} loaded"))
            }
            Self::Eject { name } => {
                client.eject_device(&name).await?;
                context.output.done(&(), &format!("device {name} ejected"))
            }
            Self::ClearReservations { name } => {
                client.clear_reservations(&name).await?;
                let sentence = format!("reservations of device {name} cleared");
                context.output.done(&(), &sentence)
            }
            Self::Release { name } => release(context, &name).await,
            Self::Delete {
                name,
                delete_file,
                consent,
            } => remove(context, &name, delete_file, consent).await,
        }
    }
}

async fn remove(
    context: &Context,
    name: &str,
    delete_file: bool,
    consent: Consent,
) -> Result<(), Failure> {
    let view = context.client.device(name).await?;
    let lost = match &view.device.backing {
        Backing::Image { path, .. } if delete_file => Some(path.display().to_string()),
        Backing::Rbd { pool, image, .. } if delete_file => {
            Some(format!("RBD image {pool}/{image}"))
        }
        Backing::Ram { .. } => Some(format!("RAM disk {name}")),
        _ => None,
    };
    // The service refuses to delete a device that backs a LUN.
    if let (Some(lost), None) = (lost, &view.lun) {
        let what = format!(
            "This deletes {lost} ({}) with all its data.",
            view::bytes(&view)
        );
        if !consent.unless_declined(&what, "Delete it?")? {
            return nothing_done(context);
        }
    }
    let how = DeviceRemoval { delete_file };
    let applied = context.client.remove_device(name, &how).await?;
    let is_rbd = view.device.backing.is_rbd();
    let file = if delete_file && is_rbd {
        ", including its RBD image"
    } else if delete_file {
        ", including its image file"
    } else if is_rbd && view.device.encryption.is_some() {
        "; its data is kept, but gateways that join or are rebuilt later do not get its encryption key\n\
         next: save the key with `sanctum settings export FILE --with-secrets`"
    } else if is_rbd || view.device.backing.path().is_some() {
        "; its data is kept"
    } else {
        ""
    };
    let done = format!("device {name} deleted{file}");
    context.output.done(&applied, &done)
}

async fn add(context: &Context, device: NewDevice) -> Result<(), Failure> {
    let mut added = context.client.add_device(&device).await?;
    added.task = progress::follow(&context.client, added.task).await?;
    capacity::warn(context, added.warning.as_deref());
    context
        .output
        .done(&added, &format!("device {} created", device.name))
}

async fn change(context: &Context, name: &str, to: &DeviceChange) -> Result<(), Failure> {
    if *to == DeviceChange::default() {
        return Err(Failure::usage(
            "nothing to change",
            "give at least one option; see `sanctum device set --help`",
        ));
    }
    let applied = context.client.change_device(name, to).await?;
    context
        .output
        .done(&applied, &format!("device {name} updated"))
}

async fn grow(context: &Context, name: &str, growth: Growth) -> Result<(), Failure> {
    let size = match growth {
        Growth::To(size) => size,
        Growth::By(more) => {
            let device = context.client.device(name).await?.device;
            let size = configured_size(&device.backing).ok_or_else(|| {
                Failure::usage(
                    format!(
                        "cannot resize device {name}: only image files and RAM disks can be resized"
                    ),
                    format!("enlarge the underlying disk, then run `sanctum device load {name}`"),
                )
            })?;
            size.checked_add(more).ok_or_else(|| {
                Failure::usage(
                    format!("cannot resize device {name}: the new size is too large"),
                    "give a smaller size",
                )
            })?
        }
    };
    let to = DeviceChange {
        size: Some(size),
        ..DeviceChange::default()
    };
    let applied = context.client.change_device(name, &to).await?;
    capacity::warn(context, applied.warning.as_deref());
    context.output.done(
        &applied,
        &format!("device {name} resized to {}", size::show(size)),
    )
}

fn configured_size(backing: &Backing) -> Option<u64> {
    match backing {
        Backing::Image { size, .. } | Backing::Ram { size, .. } | Backing::Rbd { size, .. } => {
            Some(*size)
        }
        Backing::Block { .. } | Backing::Iso { .. } => None,
    }
}

async fn release(context: &Context, name: &str) -> Result<(), Failure> {
    context.client.release_device(name).await?;
    let sentence = format!("device {name} released from its cluster");
    context.output.done(&(), &sentence)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_to_and_by() {
        assert_eq!(growth("20G"), Ok(Growth::To(20 << 30)));
        assert_eq!(growth("+5G"), Ok(Growth::By(5 << 30)));
        assert!(growth("-5G").is_err());
        assert!(growth("++5G").is_err());
    }
}
