//! What a conductor asks of a host, and what it answers: a closed set.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};

use crate::facts::HostFacts;
use crate::secret::Secret;

/// What a host is asked to do.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case", tag = "ask")]
pub enum Request {
    /// To tell of itself: [`Answer::Host`].
    Look,
    /// For its clock: [`Answer::Clock`].
    Clock,
    /// For the addresses of names: [`Answer::Names`].
    Names {
        /// The names.
        names: Vec<String>,
    },
    /// To send packets back that arrive at these addresses: [`Answer::Echoes`].
    Echo {
        /// Own addresses with the port that heartbeats have.
        at: Vec<SocketAddr>,
    },
    /// To take connections at these addresses, at the [port for it](crate::limits::DOOR): [`Answer::Doors`].
    Doors {
        /// Own addresses.
        on: Vec<IpAddr>,
    },
    /// To try the way to another host: [`Answer::Way`].
    Way(WayAsked),
    /// To look for disks: [`Answer::Targets`].
    Targets {
        /// Where.
        source: Source,
    },
    /// To do one step on a disk: [`Answer::Step`].
    Disk {
        /// Number of the run: hosts of one run know each other's keys by it.
        run: u16,
        /// Number of the host in this run.
        host: u8,
        /// The disk.
        disk: DiskAt,
        /// What to do.
        step: Step,
    },
    /// To end everything that it has begun: [`Answer::Ended`].
    End,
    /// Ends one run's test of one disk, and leaves other tests running: [`Answer::Ended`].
    EndDisk {
        /// The run.
        run: u16,
        /// This host's number in the run.
        host: u8,
        /// The identity of the disk.
        identity: String,
    },
}

/// What a host answers.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case", tag = "answer", content = "is")]
pub enum Answer {
    /// What is seen there.
    Host(Box<HostFacts>),
    /// Microseconds since 1970.
    Clock(u64),
    /// Addresses by name; those without any have an empty list.
    Names(BTreeMap<String, Vec<IpAddr>>),
    /// Where packets come back from; not where the port is taken.
    Echoes(Vec<SocketAddr>),
    /// Addresses where connections are taken; not where the port is taken.
    Doors(Vec<IpAddr>),
    /// How packets went.
    Way(Way),
    /// Targets with their units.
    Targets(Vec<TargetSeen>),
    /// What a step came to.
    Step(Outcome),
    /// Nothing is left.
    Ended,
}

/// A way that is to be tried.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct WayAsked {
    /// Own address that packets leave from.
    pub from: IpAddr,
    /// Where the other host's machine listener answers, or should.
    pub to: SocketAddr,
    /// Where the other host echoes packets.
    pub echo: Option<SocketAddr>,
    /// The other host takes connections there at the [port for it](crate::limits::DOOR).
    #[serde(default)]
    pub door: bool,
    /// Largest packet that the own interface sends.
    pub mtu: u32,
}

/// How packets went from one address to another.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Way {
    /// Round trips in microseconds of packets that the other host echoed, `None` for each that was lost;
    /// none at all where it could not listen at the port of heartbeats, because they run.
    pub echo: Option<Vec<Option<u64>>>,
    /// What is seen without help from the other host.
    pub seen: doctor::collect::Way,
}

/// Where disks are looked for.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Source {
    /// A portal.
    pub portal: SocketAddr,
    /// Only this target.
    #[serde(default)]
    pub target: Option<String>,
    /// Only this unit.
    #[serde(default)]
    pub lun: Option<u16>,
    /// How the hosts prove themselves.
    #[serde(default)]
    pub account: Option<Account>,
}

/// Accounts for CHAP.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Account {
    /// CHAP_N of the hosts.
    pub user: String,
    /// Their secret.
    pub secret: Secret,
    /// What the target has to prove: its CHAP_N (any where `None`) and its secret.
    #[serde(default)]
    pub mutual: Option<(Option<String>, Secret)>,
}

/// A target as a host sees it.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct TargetSeen {
    /// Its name.
    pub name: String,
    /// What each of its portals leads to.
    pub portals: Vec<PortalSeen>,
}

/// A portal of a target as a host sees it.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct PortalSeen {
    /// Where.
    pub address: SocketAddr,
    /// Its units, or why they are not known.
    pub units: Result<Vec<UnitSeen>, String>,
}

/// A logical unit as it describes itself.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default)]
pub struct UnitSeen {
    /// Its number.
    pub lun: u16,
    /// Its name: `naa.…`, `eui.…`, `t10.…`; the serial number where it has none of these.
    pub identity: String,
    /// Unit serial number.
    pub serial: String,
    /// Vendor and product.
    pub model: String,
    /// SCSI device type: 0 is a disk.
    pub device_type: u8,
    /// Bytes; 0 where it does not tell.
    pub size: u64,
    /// Bytes of a block.
    pub block: u32,
}

/// A disk that is tested.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct DiskAt {
    /// Name of the target.
    pub target: String,
    /// The unit's number.
    pub lun: u16,
    /// The target's portals: one path for each.
    pub portals: Vec<SocketAddr>,
    /// Who it is. No other unit is touched.
    pub identity: String,
    /// How the hosts prove themselves.
    #[serde(default)]
    pub account: Option<Account>,
}

/// One step on a disk. Those that change something are refused where somebody else is registered.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case", tag = "step")]
pub enum Step {
    /// Tells who is registered and who holds the reservation.
    Look,
    /// Measures reads.
    Time,
    /// Registers this host on all its paths.
    Register,
    /// Takes the registration back.
    Unregister,
    /// Reserves the disk for registered hosts.
    Reserve,
    /// Gives the reservation back.
    Release,
    /// Takes registration and reservation from another host.
    Preempt {
        /// Its number.
        host: u8,
        /// Its commands are ended, too.
        abort: bool,
    },
    /// Removes the reservation and all registrations.
    Clear,
    /// Asks whether this host may read.
    MayRead,
    /// Asks whether this host may write, by a write that changes nothing.
    MayWrite,
    /// Writes a mark into two blocks that hold nothing.
    Mark {
        /// What it says.
        number: u32,
    },
    /// Reads the mark.
    ReadMark,
    /// Makes these blocks empty again.
    Wipe,
}

/// What a step came to.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case", tag = "came", content = "to")]
pub enum Outcome {
    /// Done.
    Done,
    /// A reservation forbids it.
    Conflict,
    /// Who is registered, and who holds.
    Table(Table),
    /// Microseconds of each read.
    Times(Vec<u64>),
    /// What the mark says; `None`: there is none.
    Mark(Option<u32>),
    /// No blocks are empty where marks are written.
    NoRoom,
}

/// Registrations of a disk.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default)]
pub struct Table {
    /// Hosts of this run that are registered.
    pub registered: BTreeSet<u8>,
    /// The one that holds the reservation.
    pub holder: Option<u8>,
    /// Keys of others.
    pub strangers: BTreeSet<String>,
    /// Whether registrations can outlast a power cut of the SAN; `None`: it does not say.
    pub lasting: Option<bool>,
}

impl Step {
    /// Whether it changes registrations, reservations or blocks.
    pub(crate) const fn changes(self) -> bool {
        !matches!(
            self,
            Self::Look | Self::Time | Self::MayRead | Self::MayWrite | Self::ReadMark
        )
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Look => "reads the registrations",
            Self::Time => "reads",
            Self::Register => "registers (REGISTER)",
            Self::Unregister => "unregisters (REGISTER with key 0)",
            Self::Reserve => "reserves (RESERVE)",
            Self::Release => "releases the reservation (RELEASE)",
            Self::Preempt { abort: false, .. } => "preempts (PREEMPT)",
            Self::Preempt { abort: true, .. } => "preempts (PREEMPT AND ABORT)",
            Self::Clear => "clears all registrations (CLEAR)",
            Self::MayRead => "tries to read",
            Self::MayWrite => "tries to write",
            Self::Mark { .. } => "writes",
            Self::ReadMark => "reads the previous owner's data",
            Self::Wipe => "erases the test data",
        })
    }
}
