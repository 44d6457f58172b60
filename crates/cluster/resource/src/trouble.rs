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
    #[error("{what} did not end within {} s", bound.as_secs())]
    Late {
        /// What was waited for.
        what: String,
        /// For how long.
        bound: Duration,
    },
    /// It does not run, and should.
    #[error("it does not run{}", more(said))]
    Gone {
        /// What it said last.
        said: String,
    },
    /// Something of the same role that it needs is not there.
    #[error("{0}, which it needs, is not here")]
    NotHere(String),
    /// Processes live on after they were killed.
    #[error(
        "{processes} did not end within {} s after being killed: they wait for a disk or the network. If \
         that does not come back, restart this host",
        bound.as_secs()
    )]
    Alive {
        /// Who.
        processes: String,
        /// How long they had.
        bound: Duration,
    },
    /// A tool of the system is not there.
    #[error("{tool} is missing: on each node, apt-get install {package}")]
    Missing {
        /// Which.
        tool: &'static str,
        /// The package that has it.
        package: &'static str,
    },
    /// A program could not be run.
    #[error("{program} cannot be run: {source}")]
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
    /// A file that would get root's rights.
    #[error("{} is not used: {why}. Keep it where root alone can write", path.display())]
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
    #[error("somebody else uses {0}")]
    InUse(String),
    /// A virtual machine is on its way.
    #[error("it is moving to another node: ask again when it is there")]
    Moves,
    /// The notes about what runs cannot be written.
    #[error("what runs here cannot be noted: {0}. See whether /run is full")]
    Record(#[source] io::Error),

    /// A virtual machine's QEMU.
    #[error(transparent)]
    Machine(#[from] vm::MonitorError),

    /// A virtual machine cannot start with UEFI.
    #[error(transparent)]
    Firmware(#[from] FirmwareError),

    /// The memory of a virtual machine that was off.
    #[error(transparent)]
    Memory(#[from] MemoryError),

    /// What runs in a virtual machine.
    #[error(transparent)]
    Guest(#[from] vm::AgentError),

    /// Too many people ask a virtual machine something, or one of them takes long.
    #[error("others are asking it something at the moment: ask again in some seconds")]
    Crowded,

    /// The guest of a virtual machine has shut it down: nothing has failed, and it is to stay off.
    #[error("its guest has shut it down")]
    Off,

    /// A guest cannot change over to this node before all of its memory has.
    #[error("post-copy is not possible there: {0}. It can move without")]
    PostCopy(#[from] PostCopyError),

    /// A virtual machine did not move.
    #[error(transparent)]
    Move(#[from] vm::moves::MoveError),

    /// There is no lease that an address could have.
    #[error("no majority of the cluster lets this node have addresses")]
    NoLease,
    /// Somebody else has the address.
    #[error(
        "{address} is used by {by} in the same network: find that device (`ip neighbour`, the switch's \
         table), and give one of them another address"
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
        "{} holds {holds}; wanted is {wanted}, on the disk itself or on its only partition",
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
        "the file system on {} is damaged, and not by itself to be repaired: {said}. With the role \
         stopped and the disk attached, run `e2fsck -f`", device.display()
    )]
    Damaged {
        /// Its device.
        device: PathBuf,
        /// The tool's words.
        said: String,
    },
    /// Something else is mounted there.
    #[error("{what} is mounted at {}: unmount it, or choose another folder", at.display())]
    Occupied {
        /// Where.
        at: PathBuf,
        /// What.
        what: String,
    },
    /// A file system takes no writes any more.
    #[error("the file system at {} does not take writes any more: see the kernel's log", .0.display())]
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
        "this host does not run systemd, so it has no units: use a program or an agent instead"
    )]
    NoSystemd,
    /// A unit does not run.
    #[error("{unit} is {state}: see `journalctl -u {unit}` on this node")]
    Unit {
        /// Its name.
        unit: String,
        /// systemd's word for its state.
        state: String,
        /// There is no such unit, or it may not be started.
        lasting: bool,
    },
    /// A user that a share names is not known here.
    #[error("there is no user {0} on this host: make it on each node with `useradd --system {0}`")]
    NoUser(String),
    /// A name has another address in DNS.
    #[error("{server} says that {name} is {found}, not {wanted}")]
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
            | Self::Untrusted { .. }
            | Self::Senseless(_)
            | Self::NoFileSystem { .. }
            | Self::Damaged { .. }
            | Self::Occupied { .. }
            | Self::NoSystemd
            | Self::Firmware(FirmwareError::Occupied)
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
