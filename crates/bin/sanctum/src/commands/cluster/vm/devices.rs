//! Commands for disks, NICs and CD-ROM drives of VMs.

use api::machine::NewCard;
use api::view::Task;
use api::vm_devices::{AddVmDisk, LimitVmDisk, MoveVmDisk, ResizeVmDisk, SetVmCdrom, SetVmNic};
use clap::Subcommand;
use user_text::size;

use super::cloud_init::CloudInitOptions;
use super::create::{Reach, card};
use super::{Context, Failure, images};
use crate::progress;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Add, remove, resize, limit or move the disks of a running or stopped VM
    #[command(subcommand)]
    Disk(Disk),
    /// Add, remove or reconnect the NICs of a running or stopped VM
    #[command(subcommand)]
    Nic(Nic),
    /// Change or remove the disc in a VM's CD-ROM drive
    #[command(
        after_help = "Examples:\n  sanctum vm cdrom mail virtio-win.iso\n  sanctum vm cdrom mail --empty"
    )]
    Cdrom {
        /// VM name
        vm: String,
        /// An image in the ISO library, or a file to upload to it
        #[arg(required_unless_present = "empty")]
        iso: Option<String>,
        /// Leave the drive without a disc
        #[arg(long, conflicts_with_all = ["iso", "pool"])]
        empty: bool,
        /// Drive number, if the VM has several CD-ROM drives
        #[arg(long, value_name = "NUMBER")]
        drive: Option<u8>,
        /// Pool for an uploaded file (default: the only pool)
        #[arg(long)]
        pool: Option<String>,
    },
    /// Replace the cloud-init configuration of a stopped VM
    ///
    /// Options that you omit return to their defaults. At its next start, the guest runs cloud-init as a new instance,
    /// which usually creates new SSH host keys.
    #[command(
        after_help = "Examples:\n  sanctum vm cloud-init mail --ssh-key id_ed25519.pub --ip 10.0.1.51/24"
    )]
    CloudInit {
        /// VM name
        vm: String,
        #[command(flatten)]
        options: Box<CloudInitOptions>,
    },
    /// Discard the hardware changes that wait for a VM's next start
    #[command(after_help = "Examples:\n  sanctum vm revert mail")]
    Revert {
        /// VM name
        vm: String,
    },
    /// Give a VM the latest hardware revision, with hot-plug, at its next start
    ///
    /// Virtio disks and NICs get new PCI addresses, so the guest may rename its NICs.
    #[command(after_help = "Examples:\n  sanctum vm upgrade-hardware mail")]
    UpgradeHardware {
        /// VM name
        vm: String,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum Disk {
    /// Add a new or an existing disk to a VM
    #[command(
        after_help = "Examples:\n  sanctum vm disk add mail --size 100G\n  sanctum vm disk add mail archive"
    )]
    Add {
        /// VM name
        vm: String,
        /// An unused cluster disk; with --size, the name of the new disk
        #[arg(required_unless_present = "size")]
        disk: Option<String>,
        /// Create a disk of this size, such as 100G
        #[arg(long, value_parser = size::positive)]
        size: Option<u64>,
        /// Pool for the new disk (default: the only pool)
        #[arg(long, requires = "size")]
        pool: Option<String>,
        /// Bus; sata and ide need a stopped VM (default: virtio, or the bus of all disks of a stopped VM)
        #[arg(long, value_enum)]
        bus: Option<Reach>,
    },
    /// Remove a disk from a VM, and keep it as a cluster disk
    #[command(after_help = "Examples:\n  sanctum vm disk remove mail archive")]
    Remove {
        /// VM name
        vm: String,
        /// Cluster disk name or drive number
        disk: String,
    },
    /// Grow a pool disk of a VM
    #[command(after_help = "Examples:\n  sanctum vm disk resize mail archive --size 200G")]
    Resize {
        /// VM name
        vm: String,
        /// Cluster disk name or drive number
        disk: String,
        /// New total size, such as 200G
        #[arg(long, value_parser = size::positive)]
        size: u64,
    },
    /// Limit the reads and writes of a VM's disk
    #[command(
        after_help = "Examples:\n  sanctum vm disk limit mail archive --iops 500 --bandwidth 50M"
    )]
    Limit {
        /// VM name
        vm: String,
        /// Cluster disk name or drive number
        disk: String,
        /// Requests per second; 0 removes the limit
        #[arg(long, value_name = "COUNT", required_unless_present = "bandwidth")]
        iops: Option<u64>,
        /// Bytes per second, such as 50M; 0 removes the limit
        #[arg(long, value_name = "SIZE", value_parser = |text: &str| size::parse(text.trim_end_matches("/s")))]
        bandwidth: Option<u64>,
    },
    /// Move a disk of a VM to another pool
    ///
    /// The old copy is deleted, unless it has snapshots or is not in a pool.
    #[command(after_help = "Examples:\n  sanctum vm disk move mail archive --pool fast")]
    Move {
        /// VM name
        vm: String,
        /// Cluster disk name or drive number
        disk: String,
        /// Destination pool
        #[arg(long)]
        pool: String,
        /// Keep the old copy as the cluster disk DISK-old
        #[arg(long)]
        keep_source: bool,
        /// Bytes to copy per second while the VM runs, such as 100M (default: no limit)
        #[arg(long, value_name = "SIZE", value_parser = size::positive)]
        bandwidth: Option<u64>,
    },
    /// Cancel the disk move of a running VM
    #[command(after_help = "Examples:\n  sanctum vm disk cancel-move mail")]
    CancelMove {
        /// VM name
        vm: String,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum Nic {
    /// Add a NIC to a VM
    #[command(after_help = "Examples:\n  sanctum vm nic add mail br0,vlan=20")]
    Add {
        /// VM name
        vm: String,
        /// Bridge and options, such as br0, br0=52:54:00:12:34:56 or br0,vlan=20,model=e1000e
        #[arg(value_parser = card)]
        nic: NewCard,
    },
    /// Connect a NIC to another bridge or VLAN
    #[command(after_help = "Examples:\n  sanctum vm nic set mail 0 --vlan 30")]
    Set {
        /// VM name
        vm: String,
        /// NIC number or MAC address
        nic: String,
        /// Bridge to connect to
        #[arg(long, required_unless_present = "vlan")]
        bridge: Option<String>,
        /// VLAN tag, 1 to 4094; 0 removes the tag
        #[arg(long, value_name = "TAG")]
        vlan: Option<u16>,
    },
    /// Unplug the cable of a NIC
    #[command(after_help = "Examples:\n  sanctum vm nic disconnect mail 0")]
    Disconnect(NicName),
    /// Plug the cable of a NIC in again
    #[command(after_help = "Examples:\n  sanctum vm nic connect mail 0")]
    Connect(NicName),
    /// Remove a NIC from a VM
    #[command(after_help = "Examples:\n  sanctum vm nic remove mail 1")]
    Remove(NicName),
}

#[derive(clap::Args, Debug)]
pub(crate) struct NicName {
    /// VM name
    vm: String,
    /// NIC number or MAC address
    nic: String,
}

impl Nic {
    async fn start(self, client: &api::Client) -> Result<Task, api::ClientError> {
        let link = |disconnected| SetVmNic {
            disconnected: Some(disconnected),
            ..SetVmNic::default()
        };
        let (name, set) = match self {
            Self::Add { vm, nic } => return client.add_vm_nic(&vm, &nic).await,
            Self::Remove(name) => return client.remove_vm_nic(&name.vm, &name.nic).await,
            Self::Set {
                vm,
                nic,
                bridge,
                vlan,
            } => (
                NicName { vm, nic },
                SetVmNic {
                    bridge,
                    vlan,
                    disconnected: None,
                },
            ),
            Self::Disconnect(name) => (name, link(true)),
            Self::Connect(name) => (name, link(false)),
        };
        client.set_vm_nic(&name.vm, &name.nic, &set).await
    }
}

impl Command {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let client = &context.client;
        let task = match self {
            Self::Disk(command) => command.start(context).await?,
            Self::Nic(command) => command.start(client).await?,
            Self::CloudInit { vm, options } => {
                let config = options.read()?.ok_or_else(|| {
                    Failure::usage(
                        "no cloud-init option is given",
                        "give the whole new configuration, or `--cloud-init` for only a host name",
                    )
                })?;
                client.set_vm_cloud_init(&vm, &config).await?
            }
            Self::Cdrom {
                vm,
                iso,
                drive,
                pool,
                empty,
            } => {
                // A wrong name must not cost an upload.
                client.machine(&vm).await?;
                let disk = match iso.filter(|_| !empty) {
                    Some(iso) => Some(images::ensure_iso(context, &iso, pool.as_deref()).await?),
                    None => None,
                };
                client
                    .set_vm_cdrom(
                        &vm,
                        &SetVmCdrom {
                            number: drive,
                            disk,
                        },
                    )
                    .await?
            }
            Self::Revert { vm } => client.revert_vm(&vm).await?,
            Self::UpgradeHardware { vm } => client.upgrade_vm_hardware(&vm).await?,
        };
        progress::report_task(context, task).await
    }
}

impl Disk {
    async fn start(self, context: &Context) -> Result<Task, Failure> {
        let client = &context.client;
        Ok(match self {
            Self::Add {
                vm,
                disk,
                size,
                pool,
                bus,
            } => {
                let bus = bus.map(Into::into);
                client
                    .add_vm_disk(
                        &vm,
                        &AddVmDisk {
                            disk,
                            size,
                            pool,
                            bus,
                        },
                    )
                    .await?
            }
            Self::Remove { vm, disk } => client.remove_vm_disk(&vm, &disk).await?,
            Self::Resize { vm, disk, size } => {
                client
                    .resize_vm_disk(&vm, &disk, &ResizeVmDisk { size })
                    .await?
            }
            Self::Move {
                vm,
                disk,
                pool,
                keep_source,
                bandwidth,
            } => {
                client
                    .move_vm_disk(
                        &vm,
                        &disk,
                        &MoveVmDisk {
                            pool,
                            keep_source,
                            bandwidth,
                        },
                    )
                    .await?
            }
            Self::Limit {
                vm,
                disk,
                iops,
                bandwidth,
            } => {
                client
                    .limit_vm_disk(&vm, &disk, &LimitVmDisk { iops, bandwidth })
                    .await?
            }
            Self::CancelMove { vm } => client.cancel_vm_disk_move(&vm).await?,
        })
    }
}
