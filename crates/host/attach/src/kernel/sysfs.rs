//! What the kernel shows of its iSCSI sessions and their disks. Reads alone never ask a disk.

use std::fs;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use scsi::client;

use crate::limits;

/// A session of ours.
#[derive(Clone, Debug)]
pub(super) struct Session {
    /// Its number.
    pub(super) number: u32,
    /// `LOGGED_IN`, `FAILED` or `FREE`.
    pub(super) state: String,
    /// Target portal group.
    pub(super) group: Option<u16>,
    /// The portal that it uses.
    pub(super) portal: Option<SocketAddr>,
    /// CRC32C on headers and data.
    pub(super) digests: (bool, bool),
    device: PathBuf,
}

/// A disk of a session.
#[derive(Clone, Debug)]
pub(super) struct Unit {
    /// Kernel name.
    pub(super) name: String,
    /// The SCSI device's state.
    pub(super) state: String,
    /// Directory of the SCSI device.
    pub(super) device: PathBuf,
    block: PathBuf,
}

/// The session to a target under an interface.
pub(super) fn session(sys: &Path, iface: &str, target: &str) -> Option<Session> {
    let class = sys.join("class/iscsi_session");
    let entries = fs::read_dir(class).ok()?;
    for entry in entries.flatten().take(limits::RECORDS_MAX) {
        let dir = entry.path();
        let is = |file: &str, wanted: &str| {
            text(&dir, file).is_some_and(|found| found.eq_ignore_ascii_case(wanted))
        };
        if !is("ifacename", iface) || !is("targetname", target) {
            continue;
        }
        let name = entry.file_name().to_string_lossy().into_owned();
        let number = name.strip_prefix("session")?.parse().ok()?;
        let connection = sys.join(format!("class/iscsi_connection/connection{number}:0"));
        let address: Option<IpAddr> =
            text(&connection, "persistent_address").and_then(|text| text.parse().ok());
        let port = text(&connection, "persistent_port").and_then(|text| text.parse().ok());
        let digest = |file: &str| text(&connection, file).is_some_and(|on| on == "1");
        return Some(Session {
            number,
            state: text(&dir, "state").unwrap_or_default(),
            group: text(&dir, "tpgt").and_then(|text| text.parse().ok()),
            portal: address.zip(port).map(SocketAddr::from),
            digests: (digest("header_digest"), digest("data_digest")),
            device: fs::canonicalize(dir.join("device")).ok()?,
        });
    }
    None
}

impl Session {
    /// Logged in.
    pub(super) fn is_up(&self) -> bool {
        self.state == "LOGGED_IN"
    }

    /// The disk of a LUN, once the kernel shows its block device.
    pub(super) fn unit(&self, lun: u16) -> Option<Unit> {
        let wanted = [u64::from(lun), u64::from(lun) | FLAT];
        self.units().into_iter().find(|unit| {
            let number = name_of(&unit.device)
                .rsplit(':')
                .next()
                .and_then(|n| n.parse().ok());
            number.is_some_and(|number: u64| wanted.contains(&number))
        })
    }

    /// All its disks: others than the one that is wanted where somebody has asked the kernel for
    /// them.
    pub(super) fn units(&self) -> Vec<Unit> {
        let unit = |device: PathBuf| {
            let mut blocks = fs::read_dir(device.join("block")).ok()?.flatten();
            let block = blocks.next()?.path();
            Some(Unit {
                name: name_of(&block),
                state: text(&device, "state").unwrap_or_default(),
                device,
                block,
            })
        };
        self.scsi_devices().into_iter().filter_map(unit).collect()
    }

    /// Directories of all SCSI devices.
    fn scsi_devices(&self) -> Vec<PathBuf> {
        let below = |dir: &Path, wanted: fn(&str) -> bool| {
            let entries = fs::read_dir(dir).into_iter().flatten().flatten();
            let paths = entries.map(|entry| entry.path());
            let found = paths.filter(|path| wanted(&name_of(path)));
            found.take(limits::RECORDS_MAX).collect::<Vec<_>>()
        };
        let targets = below(&self.device, |name| name.starts_with("target"));
        let devices = targets
            .iter()
            .flat_map(|target| below(target, |name| name.split(':').count() == 4));
        devices.collect()
    }

    /// How long I/O waits for a lost session, in seconds; 0 is for ever.
    pub(super) fn set_patience(&self, sys: &Path, seconds: u32) -> io::Result<()> {
        let session = format!("class/iscsi_session/session{}/recovery_tmo", self.number);
        let text = match seconds {
            0 => "off".to_owned(),
            seconds => seconds.to_string(),
        };
        fs::write(sys.join(session), text)
    }

    /// Asks the kernel to look for a LUN. Waits for the target.
    pub(super) fn scan(&self, sys: &Path, lun: u16) -> io::Result<()> {
        let host = self.device.parent().map(name_of).unwrap_or_default();
        let path = sys.join("class/scsi_host").join(host).join("scan");
        fs::write(path, format!("- - {}", address(lun)))
    }
}

/// Flat addressing: LUNs past 255.
const FLAT: u64 = 0x4000;

/// A LUN's number as the kernel writes it.
fn address(lun: u16) -> u64 {
    match u64::from(lun) {
        small @ ..=255 => small,
        large => large | FLAT,
    }
}

/// What a disk has done.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Work {
    pub(super) commands: u64,
    pub(super) bytes_read: u64,
    pub(super) bytes_written: u64,
    pub(super) in_flight: usize,
    pub(super) latency_us: u64,
}

impl Unit {
    /// Its name, as the initiator of this product says it too; empty where it has none.
    pub(super) fn identity(&self) -> String {
        let page = fs::read(self.device.join("vpd_pg83")).unwrap_or_default();
        let unit = client::identification(&page)
            .ok()
            .and_then(|page| page.unit);
        let wwid = || text(&self.device, "wwid").filter(|wwid| !wwid.is_empty());
        unit.or_else(wwid).unwrap_or_else(|| self.serial())
    }

    /// Unit serial number.
    pub(super) fn serial(&self) -> String {
        let page = fs::read(self.device.join("vpd_pg80")).unwrap_or_default();
        client::serial(&page).unwrap_or_default()
    }

    /// Vendor and product.
    pub(super) fn model(&self) -> String {
        let get = |file| text(&self.device, file).unwrap_or_default();
        format!("{} {}", get("vendor"), get("model"))
    }

    /// Size in bytes, as the kernel has it.
    pub(super) fn size(&self) -> u64 {
        let sectors = text(&self.block, "size").and_then(|text| text.parse().ok());
        sectors.unwrap_or(0u64).saturating_mul(512)
    }

    /// It may not be written.
    pub(super) fn read_only(&self) -> bool {
        text(&self.block, "ro").is_some_and(|ro| ro == "1")
    }

    /// What it has done.
    pub(super) fn work(&self) -> Work {
        let line = text(&self.block, "stat").unwrap_or_default();
        let fields: Vec<u64> = line
            .split_whitespace()
            .map_while(|n| n.parse().ok())
            .collect();
        let at = |index: usize| fields.get(index).copied().unwrap_or(0);
        let commands = at(0) + at(4) + at(11) + at(15);
        let ticks = at(3) + at(7) + at(14) + at(16);
        Work {
            commands,
            bytes_read: at(2).saturating_mul(512),
            bytes_written: at(6).saturating_mul(512),
            in_flight: usize::try_from(at(8)).unwrap_or(usize::MAX),
            latency_us: ticks
                .saturating_mul(1000)
                .checked_div(commands)
                .unwrap_or(0),
        }
    }

    /// Reads the size anew. Waits for the target.
    pub(super) fn rescan(&self) -> io::Result<()> {
        fs::write(self.device.join("rescan"), "1")
    }

    /// Takes it off the host. Waits for its cache to be written.
    pub(super) fn delete(&self) -> io::Result<()> {
        fs::write(self.device.join("delete"), "1")
    }
}

fn name_of(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default();
    name.to_string_lossy().into_owned()
}

fn text(dir: &Path, file: &str) -> Option<String> {
    let text = fs::read_to_string(dir.join(file)).ok()?;
    Some(text.trim().to_owned())
}
