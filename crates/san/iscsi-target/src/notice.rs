//! What the service tells the admin floor: typed, with a stable code.

use std::fmt;
use std::net::SocketAddr;

use serde::Serialize;

use crate::erasing::EraseNews;

/// How much it matters.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Severity {
    /// Worth knowing.
    Info,
    /// Something may need a look.
    Warning,
    /// Something does not work.
    Error,
}

/// Something that happened.
#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
#[serde(tag = "notice", rename_all = "kebab-case")]
pub enum Notice {
    /// An initiator logged in.
    SessionOpened {
        /// Its name.
        initiator: String,
        /// The target.
        target: String,
        /// Where it came from.
        peer: SocketAddr,
    },
    /// A session ended.
    SessionClosed {
        /// Initiator name.
        initiator: String,
        /// The target.
        target: String,
        /// Why, in words.
        reason: String,
    },
    /// A login was refused.
    LoginRefused {
        /// The name it gave, if any.
        initiator: String,
        /// The target it asked for, if any.
        target: String,
        /// Where it came from.
        peer: SocketAddr,
        /// Why, in words.
        reason: String,
    },
    /// Connections were closed, or discovery refused, at a bound.
    ConnectionsRefused {
        /// How many since this was last told.
        count: u64,
        /// Where the last one came from.
        peer: SocketAddr,
        /// Why, in words.
        reason: String,
    },
    /// A part of the data path ended; the others go on.
    ShardFailed {
        /// Its number.
        shard: String,
        /// Why, in words.
        reason: String,
    },
    /// A device cannot be used; its LUN is NOT READY.
    DeviceFailed {
        /// The device.
        device: String,
        /// Why, in words.
        reason: String,
    },
    /// A device can be used (again).
    DeviceReady {
        /// The device.
        device: String,
    },
    /// A missing or outdated sidecar file was corrected from the host's copy.
    SidecarRestored {
        /// The device.
        device: String,
    },
    /// This gateway has become the owner of a device.
    DeviceOwned {
        /// The device.
        device: String,
    },
    /// This gateway has fenced a silent one in Ceph.
    GatewayFenced {
        /// The silent gateway.
        gateway: String,
    },
    /// An interrupted rollback was resumed and has finished.
    RolledBack {
        /// The device.
        device: String,
        /// The snapshot that the device now equals.
        snapshot: String,
    },
    /// A physical disk has grown; its initiators are told.
    DeviceGrown {
        /// The device.
        device: String,
        /// Its size now, in bytes.
        bytes: u64,
    },
    /// A write found no space under a thin device.
    NoSpace {
        /// The device.
        device: String,
    },
    /// The file system beneath a thin device has less space than its threshold.
    SpaceShort {
        /// The device.
        device: String,
        /// Bytes that there still are.
        available: u64,
    },
    /// A disk returned an error.
    DiskError {
        /// The device.
        device: String,
        /// What it said.
        error: String,
    },
    /// Persistent reservations of a device changed by preemption or clearing.
    ReservationPreempted {
        /// The device.
        device: String,
        /// Who did it.
        initiator: String,
    },
    /// A cluster gave a device of its to another owner.
    OwnerChanged {
        /// The device.
        device: String,
        /// Who may write now, in words.
        owner: String,
    },
    /// A call for another owner was refused.
    OwnerRefused {
        /// The device.
        device: String,
        /// Why, in words.
        reason: String,
    },
    /// A LUN was reset by an initiator.
    LunReset {
        /// The device.
        device: String,
        /// Who did it.
        initiator: String,
    },
    /// All data of a device are being erased, or were.
    Erase {
        /// The device.
        device: String,
        /// What became of it.
        news: EraseNews,
    },
    /// Commands did not end within the bound; the LUN is NOT READY until they do.
    DeviceStuck {
        /// The device.
        device: String,
    },
    /// After an unclean stop of the host, or when a device is opened anew whose cache was lost,
    /// initiators that had written are told so.
    WritesInDoubt {
        /// The device.
        device: String,
        /// How many initiator ports.
        writers: usize,
    },
    /// An iSNS server knows what is served here.
    IsnsRegistered {
        /// The server.
        server: SocketAddr,
    },
    /// An iSNS server was not told of what is served here; it is tried again.
    IsnsFailed {
        /// The server.
        server: SocketAddr,
        /// Why, in words.
        reason: String,
    },
    /// A portal that could not listen does now.
    PortalListens {
        /// The portal.
        portal: String,
    },
    /// A portal stopped listening.
    PortalFailed {
        /// The portal.
        portal: String,
        /// Why, in words.
        reason: String,
    },
}

impl Notice {
    /// A stable word for programs.
    pub const fn code(&self) -> &'static str {
        match self {
            Self::SessionOpened { .. } => "session-opened",
            Self::SessionClosed { .. } => "session-closed",
            Self::LoginRefused { .. } => "login-refused",
            Self::ConnectionsRefused { .. } => "connections-refused",
            Self::ShardFailed { .. } => "shard-failed",
            Self::DeviceFailed { .. } => "device-failed",
            Self::DeviceReady { .. } => "device-ready",
            Self::SidecarRestored { .. } => "sidecar-restored",
            Self::DeviceOwned { .. } => "device-owned",
            Self::GatewayFenced { .. } => "gateway-fenced",
            Self::RolledBack { .. } => "snapshot-rolled-back",
            Self::DeviceGrown { .. } => "device-grown",
            Self::NoSpace { .. } => "device-no-space",
            Self::SpaceShort { .. } => "device-space-short",
            Self::DiskError { .. } => "device-disk-error",
            Self::ReservationPreempted { .. } => "reservation-preempted",
            Self::OwnerChanged { .. } => "owner-changed",
            Self::OwnerRefused { .. } => "owner-refused",
            Self::LunReset { .. } => "lun-reset",
            Self::Erase { news, .. } => news.code(),
            Self::DeviceStuck { .. } => "device-stuck",
            Self::WritesInDoubt { .. } => "device-writes-in-doubt",
            Self::IsnsRegistered { .. } => "isns-registered",
            Self::IsnsFailed { .. } => "isns-failed",
            Self::PortalFailed { .. } => "portal-failed",
            Self::PortalListens { .. } => "portal-listens",
        }
    }

    /// How much it matters.
    pub const fn severity(&self) -> Severity {
        match self {
            Self::SessionOpened { .. }
            | Self::SessionClosed { .. }
            | Self::DeviceReady { .. }
            | Self::DeviceOwned { .. }
            | Self::RolledBack { .. }
            | Self::DeviceGrown { .. }
            | Self::OwnerChanged { .. }
            | Self::IsnsRegistered { .. }
            | Self::PortalListens { .. } => Severity::Info,
            Self::LoginRefused { .. }
            | Self::ConnectionsRefused { .. }
            | Self::ReservationPreempted { .. }
            | Self::OwnerRefused { .. }
            | Self::LunReset { .. }
            | Self::IsnsFailed { .. }
            | Self::GatewayFenced { .. }
            | Self::SpaceShort { .. }
            | Self::SidecarRestored { .. }
            | Self::WritesInDoubt { .. } => Severity::Warning,
            Self::DeviceFailed { .. }
            | Self::ShardFailed { .. }
            | Self::NoSpace { .. }
            | Self::DiskError { .. }
            | Self::DeviceStuck { .. }
            | Self::PortalFailed { .. } => Severity::Error,
            Self::Erase { news, .. } => news.severity(),
        }
    }

    /// What it is about: a device, a target, a portal.
    pub fn subject(&self) -> &str {
        match self {
            Self::SessionOpened { target, .. }
            | Self::SessionClosed { target, .. }
            | Self::LoginRefused { target, .. } => target,
            Self::DeviceFailed { device, .. }
            | Self::DeviceReady { device }
            | Self::SidecarRestored { device }
            | Self::DeviceOwned { device }
            | Self::RolledBack { device, .. }
            | Self::DeviceGrown { device, .. }
            | Self::NoSpace { device }
            | Self::SpaceShort { device, .. }
            | Self::DiskError { device, .. }
            | Self::ReservationPreempted { device, .. }
            | Self::OwnerChanged { device, .. }
            | Self::OwnerRefused { device, .. }
            | Self::LunReset { device, .. }
            | Self::DeviceStuck { device }
            | Self::Erase { device, .. }
            | Self::WritesInDoubt { device, .. } => device,
            Self::PortalFailed { portal, .. } | Self::PortalListens { portal } => portal,
            Self::ConnectionsRefused { .. } => "",
            Self::IsnsRegistered { .. } | Self::IsnsFailed { .. } => "isns",
            Self::ShardFailed { shard, .. } => shard,
            Self::GatewayFenced { gateway } => gateway,
        }
    }

    /// What a person can do about it, where there is something.
    pub const fn next_step(&self) -> Option<&'static str> {
        match self {
            Self::LoginRefused { .. } => Some(
                "check the initiator's name, address and CHAP secret against the target's access rules and accounts, \
                 and that the portal is not drained",
            ),
            Self::SidecarRestored { .. } => Some("check the device's reservations and cluster"),
            Self::DeviceFailed { .. } => Some("fix the cause, then load the device"),
            Self::NoSpace { .. } | Self::SpaceShort { .. } => {
                Some("free space on the file system that holds the image")
            }
            Self::DiskError { .. } => Some(
                "check the underlying disk and the system log; if the disk disappeared or a flush failed, fix the \
                 cause and load the device",
            ),
            Self::DeviceStuck { .. } => Some("check the underlying disk and the system log"),
            Self::WritesInDoubt { .. } => {
                Some("check the file systems on this LUN: unflushed writes may be missing")
            }
            Self::ConnectionsRefused { .. } => Some(
                "find the program that opens these connections, and restrict the portal network to your initiators",
            ),
            Self::ShardFailed { .. } => Some(
                "restart the service at a convenient time; until then it uses fewer cores, and LUNs that had I/O \
                 in flight on this shard stay not ready",
            ),
            Self::OwnerRefused { .. } => Some(
                "no action is needed if a cluster node reports the same refusal; otherwise check which other hosts \
                 can reach this host's listen addresses",
            ),
            Self::Erase { news, .. } => news.next_step(),
            Self::GatewayFenced { .. } => {
                Some("check that host and its network to Ceph; it rejoins automatically")
            }
            Self::PortalFailed { .. } => Some("check that the address exists and the port is free"),
            Self::IsnsFailed { .. } => Some(
                "check the address of the iSNS server and that it allows this host to register; initiators that do \
                 not use iSNS are not affected",
            ),
            Self::SessionOpened { .. }
            | Self::SessionClosed { .. }
            | Self::DeviceReady { .. }
            | Self::DeviceOwned { .. }
            | Self::RolledBack { .. }
            | Self::DeviceGrown { .. }
            | Self::PortalListens { .. }
            | Self::ReservationPreempted { .. }
            | Self::OwnerChanged { .. }
            | Self::IsnsRegistered { .. }
            | Self::LunReset { .. } => None,
        }
    }
}

const REFUSED: &str = "a write failed because the backing storage is full";
const SHORT: &str = "MiB free on the file system that holds the image";

impl fmt::Display for Notice {
    #[expect(clippy::too_many_lines, reason = "one arm for each notice")]
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SessionOpened {
                initiator, peer, ..
            } => write!(f, "{initiator} logged in from {peer}"),
            Self::SessionClosed {
                initiator, reason, ..
            } => write!(f, "session of {initiator} ended: {reason}"),
            Self::LoginRefused {
                initiator,
                peer,
                reason,
                ..
            } => match initiator.is_empty() {
                true => write!(f, "login from {peer} refused: {reason}"),
                false => write!(f, "login of {initiator} from {peer} refused: {reason}"),
            },
            Self::ConnectionsRefused {
                count,
                peer,
                reason,
            } => write!(
                f,
                "connections refused: {count}, most recently from {peer}: {reason}"
            ),
            Self::ShardFailed { shard, reason } => {
                write!(f, "iSCSI worker thread (shard) {shard} failed: {reason}")
            }
            Self::DeviceFailed { device, reason } => {
                write!(f, "device {device} is not ready: {reason}")
            }
            Self::DeviceReady { device } => write!(f, "device {device} is ready"),
            Self::SidecarRestored { device } => write!(f, "sidecar file of {device} restored"),
            Self::DeviceOwned { device } => write!(f, "this gateway now owns device {device}"),
            Self::GatewayFenced { gateway } => write!(f, "unresponsive gateway {gateway} fenced"),
            Self::RolledBack { device, snapshot } => {
                write!(f, "resumed rollback of {device} to {snapshot} has finished")
            }
            Self::DeviceGrown { device, bytes } => {
                write!(f, "device {device} grew to {bytes} bytes")
            }
            Self::NoSpace { device } => write!(f, "device {device}: {REFUSED}"),
            Self::SpaceShort { device, available } => {
                write!(f, "device {device}: only {} {SHORT}", available >> 20)
            }
            Self::DiskError { device, error } => write!(f, "device {device}: {error}"),
            Self::OwnerChanged { device, owner } => write!(f, "device {device}: {owner}"),
            Self::OwnerRefused { device, reason } => write!(f, "device {device}: {reason}"),
            Self::ReservationPreempted { device, initiator } => write!(
                f,
                "{initiator} preempted or cleared persistent reservations on device {device}"
            ),
            Self::LunReset { device, initiator } => {
                write!(f, "{initiator} reset device {device}")
            }
            Self::Erase { device, news } => write!(f, "device {device}: {news}"),
            Self::DeviceStuck { device } => write!(
                f,
                "device {device}: I/O is not completing; the LUN is not ready until it completes"
            ),
            Self::WritesInDoubt { device, writers } => write!(
                f,
                "device {device}: cached writes may have been lost; the affected initiator ports ({writers}) will be notified"
            ),
            Self::IsnsRegistered { server } => write!(f, "registered with iSNS server {server}"),
            Self::IsnsFailed { server, reason } => {
                write!(f, "cannot register with iSNS server {server}: {reason}")
            }
            Self::PortalListens { portal } => write!(f, "portal {portal} is listening"),
            Self::PortalFailed { portal, reason } => {
                write!(f, "portal {portal} cannot listen: {reason}")
            }
        }
    }
}
