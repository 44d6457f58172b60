//! `sanctum device create`: the options of each type of device, and the request that they make.

use std::path::{Path, PathBuf};

use api::config::{CacheMode, Naa, Provisioning, ReservationsBy};
use api::gateway::NewRbd;
use api::request::{NewBacking, NewDevice, NewImage};
use clap::{ArgAction, Args, Subcommand};

use super::{Mode, Owner, Space, depth};
use crate::commands::gateway::CephFlags;
use crate::failure::Failure;
use crate::size;

#[derive(Debug, Subcommand)]
pub(crate) enum Create {
    /// Create a device backed by an image file
    #[command(after_help = "Examples:\n  \
        sanctum device create image disk1 --size 100G\n  \
        sanctum device create image db --size 40G --provisioning thick --cache write-back\n  \
        sanctum device create image old --existing --path /srv/old.img")]
    Image(Image),
    /// Create a device backed by a physical disk, partition or logical volume
    #[command(
        after_help = "Examples:\n  sanctum device create block ssd --path /dev/disk/by-id/nvme-example"
    )]
    Block {
        /// Name of the new device
        name: String,
        /// Block device; use a path under /dev/disk/by-id, which is stable across reboots
        #[arg(long)]
        path: PathBuf,
        /// Logical block size in bytes (default: the disk's block size)
        #[arg(long, value_parser = block_size)]
        block_size: Option<u32>,
        /// Reject writes
        #[arg(long, value_name = "BOOL", default_value_t = false, action = ArgAction::Set)]
        read_only: bool,
        /// Serve the disk without encryption even if it looks like a copy of an encrypted device
        #[arg(long)]
        force_raw: bool,
        #[command(flatten)]
        common: Common,
    },
    /// Create a RAM disk; its contents are lost when the service stops
    #[command(after_help = "Examples:\n  sanctum device create ram scratch --size 512M")]
    Ram {
        /// Name of the new device
        name: String,
        /// Size, such as 512M
        #[arg(long, value_parser = size::positive)]
        size: u64,
        #[arg(long, value_parser = block_size, help = block_size_help())]
        block_size: Option<u32>,
        #[command(flatten)]
        common: Common,
    },
    /// Create an optical drive from an ISO image
    #[command(
        after_help = "Examples:\n  sanctum device create iso installer --path /srv/install.iso"
    )]
    Iso {
        /// Name of the new device
        name: String,
        /// ISO file
        #[arg(long)]
        path: PathBuf,
    },
    /// Create a device backed by a new or existing RBD image in a Ceph cluster
    #[command(after_help = "Examples:\n  \
        sanctum device create rbd disk1 --pool rbd --size 100G --keyring /etc/ceph/ceph.client.sanctum.keyring\n  \
        sanctum device create rbd old --pool rbd --image vm-100-disk-0")]
    Rbd(Box<Rbd>),
}

/// An RBD image.
#[derive(Args, Debug)]
pub(crate) struct Rbd {
    /// Name of the new device
    name: String,
    /// Ceph pool of the image
    #[arg(long)]
    pool: String,
    /// Image name (default: NAME)
    #[arg(long)]
    image: Option<String>,
    /// Create the image with this size, such as 100G; omit it to use an existing image
    #[arg(long, value_parser = size::positive)]
    size: Option<u64>,
    #[command(flatten)]
    ceph: CephFlags,
    #[arg(long, value_parser = block_size, help = block_size_help())]
    block_size: Option<u32>,
    /// Reject writes
    #[arg(long, value_name = "BOOL", default_value_t = false, action = ArgAction::Set)]
    read_only: bool,
    #[command(flatten)]
    common: Common,
}

/// An image file.
#[derive(Args, Debug)]
pub(crate) struct Image {
    /// Name of the new device
    name: String,
    /// Size, such as 100G (default with --existing: the size of the file)
    #[arg(long, value_parser = size::positive, required_unless_present = "existing")]
    size: Option<u64>,
    /// Image file (default: NAME.img in the service's image directory)
    #[arg(long)]
    path: Option<PathBuf>,
    /// When to allocate disk space (default: thin)
    #[arg(long, value_enum, conflicts_with = "existing")]
    provisioning: Option<Space>,
    /// Use an existing raw image and keep its contents
    #[arg(long, requires = "path")]
    existing: bool,
    /// Serve the file as a raw disk even if it looks like ciphertext, qcow2, VHDX or another format
    #[arg(long, requires = "existing")]
    force_raw: bool,
    #[arg(long, value_parser = block_size, help = block_size_help())]
    block_size: Option<u32>,
    /// Reject writes
    #[arg(long, value_name = "BOOL", default_value_t = false, action = ArgAction::Set)]
    read_only: bool,
    #[command(flatten)]
    common: Common,
}

/// What every device has. What is not given is the service's to choose; its choice is told here.
#[derive(Args, Debug, Default)]
pub(crate) struct Common {
    /// Cache mode (default: none)
    #[arg(long, value_enum, value_name = "MODE")]
    cache: Option<Mode>,
    #[arg(long, value_name = "SIZE", value_parser = size::positive, help = cache_limit_help())]
    cache_limit: Option<u64>,
    /// Report the device as removable (default: false)
    #[arg(long, value_name = "BOOL")]
    removable: Option<bool>,
    /// Run I/O operations concurrently (default: true)
    #[arg(long, value_name = "BOOL")]
    asynchronous: Option<bool>,
    #[arg(long, value_name = "N", value_parser = depth(), help = depth_help())]
    queue_depth: Option<u16>,
    /// Report the physical block size to initiators (default: true)
    #[arg(long, value_name = "BOOL")]
    physical_blocks: Option<bool>,
    /// Encrypt the data at rest; the service generates the key and stores it in its secrets file
    #[arg(long)]
    encrypt: bool,
    /// How persistent reservations identify an initiator (default: port)
    #[arg(long, value_enum, value_name = "KEY")]
    reservations_by: Option<Owner>,
    /// Report SPC-3 instead of SPC-4, for older initiators (default: false)
    #[arg(long, value_name = "BOOL")]
    spc3: Option<bool>,
    /// Warn when free space on the image's file system falls below this size; 0 disables (default: 0)
    #[arg(long, value_name = "SIZE", value_parser = size::parse)]
    space_threshold: Option<u64>,
    /// Serial number to keep when you migrate a disk from another target (default: generated)
    #[arg(long)]
    serial: Option<String>,
    /// NAA identifier to keep when you migrate a disk from another target: 32 hexadecimal digits (default: generated)
    #[arg(long)]
    naa: Option<Naa>,
}

fn depth_help() -> String {
    let usual = api::limits::QUEUE_DEPTH_DEFAULT;
    format!("Maximum concurrent I/O operations, 1 to 1024 (default: {usual})")
}

fn cache_limit_help() -> String {
    let usual = size::show(api::limits::CACHE_LIMIT_DEFAULT);
    format!("Maximum unflushed data in write-back mode (default: {usual})")
}

pub(crate) fn block_size_help() -> String {
    let usual = api::limits::BLOCK_SIZE_DEFAULT;
    format!("Logical block size in bytes, 512 or 4096 (default: {usual})")
}

pub(crate) fn block_size(text: &str) -> Result<u32, String> {
    match size::parse(text) {
        Ok(512) => Ok(512),
        Ok(4096) => Ok(4096),
        _ => Err("expected 512 or 4096".to_owned()),
    }
}

impl Create {
    pub(super) fn into_device(self) -> Result<NewDevice, Failure> {
        match self {
            Self::Image(image) => image.into_device(),
            Self::Rbd(rbd) => rbd.into_device(),
            Self::Block {
                name,
                path,
                block_size,
                read_only,
                force_raw,
                common,
            } => {
                let path = absolute(&path)?;
                let block = NewBacking::Block {
                    path,
                    block_size,
                    read_only,
                };
                Ok(NewDevice {
                    force_raw,
                    ..common.device(name, block)
                })
            }
            Self::Ram {
                name,
                size,
                block_size,
                common,
            } => Ok(common.device(name, NewBacking::Ram { size, block_size })),
            Self::Iso { name, path } => {
                let path = absolute(&path)?;
                let common = Common {
                    removable: Some(true),
                    ..Common::default()
                };
                Ok(common.device(name, NewBacking::Iso { path }))
            }
        }
    }
}

impl Image {
    fn into_device(self) -> Result<NewDevice, Failure> {
        let image = NewImage {
            path: self.path.as_deref().map(absolute).transpose()?,
            size: self.size,
            existing: self.existing,
            provisioning: self
                .provisioning
                .map(Provisioning::from)
                .unwrap_or_default(),
            block_size: self.block_size,
            read_only: self.read_only,
        };
        Ok(NewDevice {
            force_raw: self.force_raw,
            ..self.common.device(self.name, NewBacking::Image(image))
        })
    }
}

impl Rbd {
    fn into_device(self) -> Result<NewDevice, Failure> {
        let rbd = NewRbd {
            pool: self.pool,
            image: self.image,
            size: self.size,
            block_size: self.block_size,
            read_only: self.read_only,
            ceph: self.ceph.read()?,
        };
        Ok(self.common.device(self.name, NewBacking::Rbd(rbd)))
    }
}

impl Common {
    pub(crate) fn device(self, name: String, backing: NewBacking) -> NewDevice {
        NewDevice {
            name,
            backing,
            cache: self.cache.map(CacheMode::from),
            cache_limit: self.cache_limit,
            removable: self.removable,
            asynchronous: self.asynchronous,
            queue_depth: self.queue_depth,
            physical_blocks: self.physical_blocks,
            encrypt: self.encrypt,
            reservations_by: self.reservations_by.map(ReservationsBy::from),
            spc3: self.spc3,
            space_threshold: self.space_threshold,
            force_raw: false,
            serial: self.serial,
            naa: self.naa,
        }
    }
}

/// The service runs elsewhere in the file system, so it is told whole paths.
pub(crate) fn absolute(path: &Path) -> Result<PathBuf, Failure> {
    std::path::absolute(path).map_err(|error| {
        Failure::local(
            format!("cannot resolve the path {}", path.display()),
            &error,
        )
    })
}

#[cfg(test)]
mod tests {
    use api::config::{Backing, Device};
    use clap::FromArgMatches;

    use super::*;

    #[test]
    fn the_help_tells_what_the_service_chooses() {
        let path = "a".into();
        let usual = Device::new("a", Backing::Iso { path });
        let told = [
            ("cache", usual.cache.to_string()),
            ("cache_limit", size::show(usual.cache_limit)),
            ("removable", usual.removable.to_string()),
            ("asynchronous", usual.asynchronous.to_string()),
            ("queue_depth", usual.queue_depth.to_string()),
            ("physical_blocks", usual.physical_blocks.to_string()),
            ("reservations_by", usual.reservations_by.to_string()),
            ("spc3", usual.spc3.to_string()),
            ("space_threshold", usual.space_threshold.to_string()),
            ("provisioning", Provisioning::default().to_string()),
            ("block_size", api::limits::BLOCK_SIZE_DEFAULT.to_string()),
        ];
        let command = Create::augment_subcommands(clap::Command::new("create"));
        let image = command.find_subcommand("image").unwrap();
        for (name, default) in told {
            let mut arguments = image.get_arguments();
            let argument = arguments.find(|argument| argument.get_id() == name);
            let help = argument.and_then(clap::Arg::get_help).unwrap().to_string();
            assert!(
                help.ends_with(&format!("(default: {default})")),
                "{name}: {help}"
            );
        }
    }

    #[test]
    fn what_is_not_given_is_not_sent() {
        let line = ["create", "ram", "a", "--size", "1M"];
        let command = Create::augment_subcommands(clap::Command::new("create"));
        let matches = command.get_matches_from(line);
        let create = Create::from_arg_matches(&matches).unwrap();
        let new = serde_json::to_value(create.into_device().unwrap()).unwrap();
        let backing = serde_json::json!({"kind": "ram", "size": 1 << 20});
        assert_eq!(new, serde_json::json!({"name": "a", "backing": backing}));
    }

    #[test]
    fn a_device_is_encrypted_where_it_is_asked_for() {
        let line = ["create", "ram", "a", "--size", "1M", "--encrypt"];
        let command = Create::augment_subcommands(clap::Command::new("create"));
        let create = Create::from_arg_matches(&command.get_matches_from(line)).unwrap();
        assert!(create.into_device().unwrap().encrypt);
    }

    #[test]
    fn an_iso_is_removable_and_paths_are_whole() {
        let new = Create::Iso {
            name: "cd".to_owned(),
            path: "cd.iso".into(),
        }
        .into_device()
        .unwrap();
        assert_eq!(new.removable, Some(true));
        assert!(matches!(new.backing, NewBacking::Iso { path } if path.is_absolute()));
    }
}
