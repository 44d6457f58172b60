//! Why something could not be done on this host.

use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use cluster::agent::Failed;
use cluster::events::Code;
use net::{Mac, NetError};
use vm::firmware::FirmwareError;
use vm::memory::MemoryError;
use vm::post_copy::PostCopyError;
use vm::queue::Busy;

/// What failed, on what, and what to do.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Trouble {
    /// It took too long.
    #[error("{what} timed out after {} s", bound.as_secs())]
    Late {
        /// What was waited for.
        what: String,
        /// For how long.
        bound: Duration,
    },
    /// It does not run, and should.
    #[error("the resource is not running{}", more(said))]
    Gone {
        /// What it said last.
        said: String,
    },
    /// Something of the same role that it needs is not there.
    #[error("{0} is required, but is not running on this node")]
    NotHere(String),
    /// Processes live on after they were killed.
    #[error(
        "{processes} did not exit within {} s of being killed, probably because of blocked disk or network I/O. If \
         the I/O does not recover, reboot this host",
        bound.as_secs()
    )]
    Alive {
        /// Who.
        processes: String,
        /// How long they had.
        bound: Duration,
    },
    /// A tool of the system is not there.
    #[error("{tool} is not installed: run `apt-get install {package}` on each node")]
    Missing {
        /// Which.
        tool: &'static str,
        /// The package that has it.
        package: &'static str,
    },
    /// A program could not be run.
    #[error("cannot run {program}: {source}")]
    Run {
        /// Which.
        program: String,
        /// Why not.
        source: io::Error,
    },
    /// A tool said no.
    #[error("{tool} failed: {said}")]
    Tool {
        /// Which.
        tool: String,
        /// Its words.
        said: String,
    },
    /// A role's program or agent does not exist on this node.
    #[error("cannot run {}: {source}. Install it on every possible owner of the role", path.display())]
    NoProgram {
        /// The program.
        path: PathBuf,
        /// The error of the lookup.
        source: io::Error,
    },
    /// A file that would get root's rights.
    #[error("cannot use {}: {why}. Use a path that only root can modify", path.display())]
    Untrusted {
        /// The file.
        path: PathBuf,
        /// Why not.
        why: String,
    },
    /// What was ordered cannot be.
    #[error("{0}")]
    Senseless(String),
    /// Somebody else has what only one can have.
    #[error("{0} is in use by another client")]
    InUse(String),
    /// A virtual machine is on its way.
    #[error("the VM is being migrated: try again when the migration has finished")]
    Moves,
    /// The notes about what runs cannot be written.
    #[error("cannot record the state of a resource: {0}. Check the free space in /run")]
    Record(#[source] io::Error),

    /// A virtual machine's QEMU.
    #[error(transparent)]
    Machine(#[from] vm::MonitorError),

    /// A virtual machine cannot start with UEFI.
    #[error(transparent)]
    Firmware(#[from] FirmwareError),

    /// A VM's TPM does not work.
    #[error(transparent)]
    Tpm(#[from] vm::tpm::TpmError),

    /// The memory of a virtual machine that was off.
    #[error(transparent)]
    Memory(#[from] MemoryError),

    /// What runs in a virtual machine.
    #[error(transparent)]
    Guest(#[from] vm::AgentError),

    /// Too many people ask a virtual machine something, or one of them takes long.
    #[error("the VM is busy with other requests: try again in a few seconds")]
    Crowded,

    /// The guest of a virtual machine has shut it down: nothing has failed, and it is to stay off.
    #[error("the guest shut down the VM")]
    Off,

    /// A guest cannot change over to this node before all of its memory has.
    #[error(
        "the destination node does not support post-copy: {0}. Alternatively, migrate without `--post-copy`"
    )]
    PostCopy(#[from] PostCopyError),

    /// A virtual machine did not move.
    #[error(transparent)]
    Move(#[from] vm::moves::MoveError),

    /// There is no lease that an address could have.
    #[error("cannot assign the IP address: this node has no quorum")]
    NoLease,
    /// Somebody else has the address.
    #[error(
        "{address} is already in use by {by}: find that device with `ip neigh` or in the switch's MAC table, and \
         give it or the role a different address"
    )]
    Duplicate {
        /// The address.
        address: IpAddr,
        /// Who has it.
        by: Mac,
    },
    /// Another trouble with addresses.
    #[error(transparent)]
    Net(#[from] NetError),

    /// A cluster disk.
    #[error("{what}; {next_step}")]
    Disk {
        /// What happened.
        what: String,
        /// What to do.
        next_step: String,
        /// Another try on this host would end the same way.
        lasting: bool,
        /// Somebody else has taken it.
        taken: bool,
    },
    /// There is nothing on a disk that could be mounted.
    #[error(
        "{} contains {holds}, but the role requires {wanted} on the whole disk or its only partition",
        device.display()
    )]
    NoFileSystem {
        /// The disk.
        device: PathBuf,
        /// What is there.
        holds: String,
        /// What should be.
        wanted: String,
    },
    /// A file system needs a person.
    #[error(
        "the file system on {} is damaged and cannot be repaired automatically: {said}. Stop the file system with \
         `sanctum cluster resource stop`, start the role and run `e2fsck -f`", device.display()
    )]
    Damaged {
        /// Its device.
        device: PathBuf,
        /// The tool's words.
        said: String,
    },
    /// Something else is mounted there.
    #[error("{what} is already mounted at {}: unmount it, or choose another mount point", at.display())]
    Occupied {
        /// Where.
        at: PathBuf,
        /// What.
        what: String,
    },
    /// A file system takes no writes any more.
    #[error("the file system at {} has become read-only: check the kernel log with `dmesg`", .0.display())]
    ReadOnly(PathBuf),
    /// Somebody uses a file system.
    #[error("{} is in use by {users}", at.display())]
    Busy {
        /// Where it is mounted.
        at: PathBuf,
        /// Processes.
        users: String,
    },

    /// A resource agent said no.
    #[error("{agent} {action}: {meaning}{}", more(said))]
    Agent {
        /// Provider and name.
        agent: String,
        /// What it was asked for.
        action: &'static str,
        /// Its exit code.
        code: i32,
        /// What that means.
        meaning: &'static str,
        /// Its own words.
        said: String,
    },
    /// There is no systemd.
    #[error(
        "cannot manage a systemd unit: this node does not run systemd. Use a program or an OCF agent instead"
    )]
    NoSystemd,
    /// A unit does not run.
    #[error("{unit} is {state}: check `journalctl -u {unit}` on the role's owner")]
    Unit {
        /// Its name.
        unit: String,
        /// systemd's word for its state.
        state: String,
        /// There is no such unit, or it may not be started.
        lasting: bool,
    },
    /// A user that a share names is not known here.
    #[error("user {0} does not exist on this node: run `useradd --system {0}` on each node")]
    NoUser(String),
    /// A name has another address in DNS.
    #[error("DNS server {server} resolves {name} to {found} instead of {wanted}")]
    OtherName {
        /// The server.
        server: std::net::SocketAddr,
        /// The name.
        name: String,
        /// What it says.
        found: String,
        /// What it should say.
        wanted: IpAddr,
    },
}

fn more(said: &str) -> String {
    match said {
        "" => String::new(),
        said => format!(": {said}"),
    }
}

impl Trouble {
    /// Whether another try on this host would end the same way, until a person does something.
    #[must_use]
    pub const fn lasting(&self) -> bool {
        match self {
            Self::Missing { .. }
            | Self::NoProgram { .. }
            | Self::Untrusted { .. }
            | Self::Senseless(_)
            | Self::NoFileSystem { .. }
            | Self::Damaged { .. }
            | Self::Occupied { .. }
            | Self::NoSystemd
            | Self::Firmware(
                FirmwareError::Occupied
                | FirmwareError::Keys
                | FirmwareError::Missing
                | FirmwareError::NoSecureBoot,
            )
            | Self::Tpm(vm::tpm::TpmError::Unsuitable)
            | Self::Memory(MemoryError::Occupied | MemoryError::Unfit(_))
            | Self::NoUser(_) => true,
            Self::Disk { lasting, .. } | Self::Unit { lasting, .. } => *lasting,
            // Arguments, unimplemented, rights, installation, configuration.
            Self::Agent { code, .. } => matches!(*code, 2..=6),
            Self::Net(error) => matches!(
                error,
                NetError::NoNetwork { .. } | NetError::Prefix { .. } | NetError::Foreign { .. }
            ),
            _ => false,
        }
    }

    /// Where the cluster's events have a word of their own for it.
    const fn event(&self) -> Option<Code> {
        match self {
            Self::Disk { taken: true, .. } => Some(Code::ReservationLost),
            Self::Damaged { .. } => Some(Code::DiskDamaged),
            Self::Duplicate { .. } => Some(Code::AddressTaken),
            Self::Off => Some(Code::MachineOff),
            _ => None,
        }
    }
}

impl From<Busy> for Trouble {
    fn from(_: Busy) -> Self {
        Self::Crowded
    }
}

impl From<Trouble> for Failed {
    fn from(trouble: Trouble) -> Self {
        Self {
            why: trouble.to_string(),
            lasting: trouble.lasting(),
            event: trouble.event(),
        }
    }
}
