//! Looks at disks; changes nothing.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use export::loopdev::{self, User};
use serde::Deserialize;

use super::{Contents, Disk, DiskKind, Known, Mount, Partition, Signature};
use crate::limits;
use crate::tool::{Tool, ToolError};

/// Why a disk cannot be looked at.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LookError {
    /// There is none of that name.
    #[error("disk {0} does not exist on this host")]
    Unknown(String),
    /// What is named is a part of a disk.
    #[error("{name} is a partition; specify the whole disk, {disk}")]
    Partition {
        /// What was named.
        name: String,
        /// Its disk.
        disk: String,
    },
    /// Several disks answer to the name.
    #[error("{name} matches several disks: {}", disks.join(", "))]
    Several {
        /// What was named.
        name: String,
        /// Their kernel names.
        disks: Vec<String>,
    },
    /// sysfs or the mount table cannot be read.
    #[error("cannot read {}: {source}", path.display())]
    Read {
        /// What.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// A tool failed.
    #[error("cannot detect the contents of disk {disk}: {source}")]
    Tool {
        /// The disk.
        disk: String,
        /// How.
        source: ToolError,
    },
}

/// Whether `name` is the kernel name, serial number, identity or attachment of `disk`.
fn is_called(disk: &Disk, name: &str) -> bool {
    let known = disk.known.as_ref();
    disk.name == name
        || (!disk.serial.is_empty() && disk.serial == name)
        || (!disk.identity.is_empty() && disk.identity == name)
        || known.is_some_and(|known| known.attachment == name)
}

/// All disks, loop devices that are not ours only when `all`. What is on them is told by tools, for
/// several disks at once, so that one that does not answer keeps the others waiting for some seconds
/// at most. Blocks.
///
/// # Errors
/// sysfs or the mount table cannot be read. A disk whose contents cannot be told is listed without.
pub fn list(known: &[Known], all: bool) -> Result<Vec<Disk>, LookError> {
    let mut disks = Vec::new();
    for name in names()? {
        let disk = shape(&name, known)?;
        disks.extend(disk.filter(|disk| disk.kind != DiskKind::Loop || all));
    }
    for some in disks.chunks_mut(limits::LISTED_AT_ONCE) {
        std::thread::scope(|scope| {
            for disk in some {
                scope.spawn(|| {
                    if let Err(error) = fill(disk, limits::LIST_TIME_MAX) {
                        disk.unread = Some(error.to_string());
                    }
                });
            }
        });
    }
    let mounts = Mounts::read()?;
    for disk in &mut disks {
        disk.mounts = mounts.of(disk);
    }
    Ok(disks)
}

/// One disk, with everything that is known of it, by its kernel name.
///
/// # Errors
/// There is none, or it cannot be looked at.
pub fn look(name: &str, known: &[Known]) -> Result<Disk, LookError> {
    let disk = shape(name, known)?;
    let mut disk = disk.ok_or_else(|| LookError::Unknown(name.to_owned()))?;
    let mounts = Mounts::read()?;
    disk.mounts = mounts.of(&disk);
    disk.users = users(&disk);
    fill(&mut disk, limits::LOOK_TIME_MAX).map_err(|source| LookError::Tool {
        disk: name.to_owned(),
        source,
    })?;
    Ok(disk)
}

/// Who uses a disk or a part of it, as far as this process sees: mounts, swap, volumes, programs.
/// Never asks the disk.
///
/// # Errors
/// sysfs or the mount table cannot be read.
pub(crate) fn used_by(name: &str) -> Result<Option<String>, LookError> {
    let Some(disk) = shape(name, &[])? else {
        return Ok(None);
    };
    let mounts = Mounts::read()?.of(&disk).into_iter();
    let mounts =
        mounts.map(|mount| format!("{} is mounted on {}", mount.device, mount.at.display()));
    let held = disk
        .holders
        .iter()
        .map(|holder| format!("it is part of {holder}"));
    let words: Vec<String> = mounts.chain(held).chain(users(&disk)).collect();
    Ok((!words.is_empty()).then(|| words.join(", ")))
}

/// The kernel name of a disk that a person names: kernel name, path, serial number, identity, or
/// attachment.
///
/// # Errors
/// There is none, or several, or it is a partition.
pub fn find(text: &str, known: &[Known]) -> Result<String, LookError> {
    let word = if text.starts_with('/') {
        let real = fs::canonicalize(text).map_err(|_| LookError::Unknown(text.to_owned()))?;
        let name = real
            .file_name()
            .map(|name| name.to_string_lossy().into_owned());
        name.filter(|_| real.starts_with("/dev"))
            .ok_or_else(|| LookError::Unknown(text.to_owned()))?
    } else {
        text.to_owned()
    };
    let mut found = Vec::new();
    for name in names()? {
        if Path::new("/sys/block")
            .join(&name)
            .join(&word)
            .join("partition")
            .exists()
            && !word.contains('/')
        {
            return Err(LookError::Partition {
                name: word,
                disk: name,
            });
        }
        if let Some(disk) = shape(&name, known)?
            && is_called(&disk, &word)
        {
            found.push(name);
        }
    }
    match found.len() {
        0 => Err(LookError::Unknown(text.to_owned())),
        1 => Ok(found.remove(0)),
        _ => Err(LookError::Several {
            name: word,
            disks: found,
        }),
    }
}

fn names() -> Result<Vec<String>, LookError> {
    let path = Path::new("/sys/block");
    let entries = fs::read_dir(path).map_err(|source| read_error(path, source))?;
    let mut names: Vec<String> = entries
        .flatten()
        .map(|entry| entry.file_name().to_string_lossy().into_owned())
        .filter(|name| !["ram", "zram"].iter().any(|kind| name.starts_with(kind)))
        .take(limits::DISKS_MAX)
        .collect();
    names.sort_by_key(|name| (name.len(), name.clone()));
    Ok(names)
}

fn read_error(path: &Path, source: io::Error) -> LookError {
    let path = path.to_owned();
    LookError::Read { path, source }
}

/// What sysfs says of a disk; `None` where there is none, or one without a medium.
fn shape(name: &str, known: &[Known]) -> Result<Option<Disk>, LookError> {
    if name.contains(['/', '\0']) || name.is_empty() || name.starts_with('.') {
        return Ok(None);
    }
    // sysfs writes names with `!` where the node has a `/`.
    let dir = Path::new("/sys/block").join(name);
    let number = text(&dir, "dev").and_then(|dev| numbers(&dev));
    let size = text(&dir, "size").and_then(|size| size.parse::<u64>().ok());
    let (Some(number), Some(sectors)) = (number, size) else {
        return Ok(None);
    };
    if sectors == 0 {
        return Ok(None);
    }
    let get = |file: &str| text(&dir, file).unwrap_or_default();
    let known = known.iter().find(|known| known.device == name).cloned();
    let link = fs::read_link(&dir).unwrap_or_default();
    let kind = match &known {
        Some(_) => DiskKind::Attached,
        None if link.to_string_lossy().contains("/session") => DiskKind::KernelIscsi,
        None if name.starts_with("loop") => DiskKind::Loop,
        None => DiskKind::Local,
    };
    let mut model = format!("{} {}", get("device/vendor"), get("device/model"));
    let mut serial = [get("device/serial"), get("serial")]
        .into_iter()
        .find(|serial| !serial.is_empty())
        .or_else(|| page80(&dir))
        .unwrap_or_default();
    let mut identity = [get("device/wwid"), get("wwid")]
        .into_iter()
        .find(|name| !name.is_empty())
        .unwrap_or_default();
    if let Some(known) = &known {
        model.clone_from(&known.model);
        serial.clone_from(&known.serial);
        identity.clone_from(&known.identity);
    }
    let partitions = partitions(name, &dir)?;
    let disk = Disk {
        name: name.to_owned(),
        path: Path::new("/dev").join(name.replace('!', "/")),
        number,
        kind,
        size: sectors * 512,
        block: get("queue/logical_block_size").parse().unwrap_or(512),
        physical_block: get("queue/physical_block_size").parse().unwrap_or(512),
        read_only: get("ro") == "1" || known.as_ref().is_some_and(|known| known.read_only),
        model: model.split_whitespace().collect::<Vec<_>>().join(" "),
        serial,
        identity,
        backing_file: text(&dir, "loop/backing_file").map(PathBuf::from),
        contents: Contents::default(),
        unread: None,
        holders: holders(&dir, &partitions),
        partitions,
        mounts: Vec::new(),
        users: Vec::new(),
        known,
    };
    Ok(Some(disk))
}

/// Unit serial number as the kernel keeps it of a SCSI disk.
fn page80(dir: &Path) -> Option<String> {
    let page = fs::read(dir.join("device/vpd_pg80")).ok()?;
    let text = String::from_utf8_lossy(page.get(4..)?);
    let text = text.trim_matches(['\0', ' ']).to_owned();
    (!text.is_empty() && !text.contains(char::is_control)).then_some(text)
}

fn text(dir: &Path, file: &str) -> Option<String> {
    let text = fs::read_to_string(dir.join(file)).ok()?;
    Some(text.trim().to_owned())
}

fn numbers(text: &str) -> Option<(u32, u32)> {
    let (major, minor) = text.split_once(':')?;
    Some((major.parse().ok()?, minor.parse().ok()?))
}

fn partitions(disk: &str, dir: &Path) -> Result<Vec<Partition>, LookError> {
    let entries = fs::read_dir(dir).map_err(|source| read_error(dir, source))?;
    let mut partitions: Vec<Partition> = entries
        .flatten()
        .filter_map(|entry| {
            let name = entry.file_name().to_string_lossy().into_owned();
            let path = entry.path();
            let number = text(&path, "partition")?.parse().ok()?;
            name.starts_with(disk).then(|| Partition {
                number,
                start: sectors(&path, "start"),
                size: sectors(&path, "size"),
                name,
                contents: Contents::default(),
            })
        })
        .take(limits::PARTITIONS_MAX)
        .collect();
    partitions.sort_by_key(|partition| partition.number);
    Ok(partitions)
}

fn sectors(dir: &Path, file: &str) -> u64 {
    let sectors: u64 = text(dir, file).and_then(|n| n.parse().ok()).unwrap_or(0);
    sectors * 512
}

fn holders(dir: &Path, partitions: &[Partition]) -> Vec<String> {
    let parts = partitions.iter().map(|part| dir.join(&part.name));
    let dirs = std::iter::once(dir.to_owned()).chain(parts);
    let entries = dirs.filter_map(|dir| fs::read_dir(dir.join("holders")).ok());
    let entries = entries.flatten().flatten();
    let mut names: Vec<String> = entries
        .map(|entry| entry.file_name().to_string_lossy().into_owned())
        .collect();
    names.sort();
    names
}

/// Reads from the disk itself what is on it and on its partitions; each tool has that bound.
fn fill(disk: &mut Disk, bound: Duration) -> Result<(), ToolError> {
    // A tool that asks a disk without a path would hang in it.
    if disk.known.as_ref().is_some_and(|known| known.paths.0 == 0) {
        disk.unread = Some("all paths are down".to_owned());
        return Ok(());
    }
    disk.contents = contents(&disk.path, bound)?;
    for partition in &mut disk.partitions {
        let path = Path::new("/dev").join(partition.name.replace('!', "/"));
        partition.contents = contents(&path, bound)?;
    }
    Ok(())
}

/// What is found on a device.
fn contents(path: &Path, bound: Duration) -> Result<Contents, ToolError> {
    let said = Tool::new("blkid", "util-linux")
        .args(["--probe", "--output", "export"])
        .arg(path)
        .status(bound)?;
    let mut found = match said.status.code() {
        Some(0) => exported(&said.stdout),
        // 2: nothing is found; 8: several things that exclude each other, which wipefs lists.
        Some(2 | 8) => Contents::default(),
        _ => {
            let said = said.stderr.trim().to_owned();
            let tool = "blkid";
            return Err(ToolError::Failed { tool, said });
        }
    };
    found.signatures = signatures(path, bound)?;
    Ok(found)
}

/// Reads `blkid`'s lines of `NAME=VALUE`.
fn exported(text: &str) -> Contents {
    let values: BTreeMap<&str, String> = text
        .lines()
        .filter_map(|line| line.split_once('='))
        .map(|(name, value)| (name, value.replace('\\', "")))
        .collect();
    let get = |name: &str| values.get(name).filter(|value| !value.is_empty()).cloned();
    Contents {
        table: get("PTTYPE"),
        table_id: get("PTUUID"),
        holds: get("TYPE"),
        label: get("LABEL"),
        uuid: get("UUID"),
        signatures: Vec::new(),
    }
}

#[derive(Deserialize)]
struct WipefsReport {
    #[serde(default)]
    signatures: Vec<WipefsLine>,
}

#[derive(Deserialize)]
struct WipefsLine {
    #[serde(rename = "type")]
    kind: String,
    offset: String,
}

/// Every signature, wherever it is.
fn signatures(path: &Path, bound: Duration) -> Result<Vec<Signature>, ToolError> {
    let said = Tool::new("wipefs", "util-linux")
        .args(["--no-act", "--json"])
        .arg(path)
        .run(bound)?;
    read_signatures(&said.stdout).map_err(|said| ToolError::Failed {
        tool: "wipefs",
        said,
    })
}

fn read_signatures(text: &str) -> Result<Vec<Signature>, String> {
    // It says nothing at all where it finds nothing.
    if text.trim().is_empty() {
        return Ok(Vec::new());
    }
    let report: WipefsReport =
        serde_json::from_str(text).map_err(|error| format!("invalid response: {error}"))?;
    let lines = report.signatures.into_iter().map(|line| {
        let hex = line.offset.trim_start_matches("0x");
        Signature {
            offset: u64::from_str_radix(hex, 16).unwrap_or(0),
            kind: line.kind,
        }
    });
    Ok(lines.collect())
}

/// What is mounted, by device number, and what is swapped to.
struct Mounts {
    mounted: Vec<((u32, u32), PathBuf)>,
    swaps: Vec<PathBuf>,
}

impl Mounts {
    fn read() -> Result<Self, LookError> {
        let path = Path::new("/proc/self/mountinfo");
        let table = fs::read_to_string(path).map_err(|source| read_error(path, source))?;
        let swaps = fs::read_to_string("/proc/swaps").unwrap_or_default();
        Ok(Self {
            mounted: mounted(&table),
            swaps: swaps
                .lines()
                .skip(1)
                .filter_map(|line| line.split_whitespace().next())
                .map(PathBuf::from)
                .collect(),
        })
    }

    fn of(&self, disk: &Disk) -> Vec<Mount> {
        let dir = Path::new("/sys/block").join(&disk.name);
        let parts = disk.partitions.iter().filter_map(|part| {
            let dev = text(&dir.join(&part.name), "dev")?;
            Some((part.name.clone(), numbers(&dev)?))
        });
        let whole = std::iter::once((disk.name.clone(), disk.number));
        let mut found = Vec::new();
        for (device, number) in whole.chain(parts) {
            let mounted = self.mounted.iter().filter(|(at, _)| *at == number);
            found.extend(mounted.map(|(_, at)| Mount {
                device: device.clone(),
                at: at.clone(),
            }));
            let node = Path::new("/dev").join(device.replace('!', "/"));
            if self.swaps.contains(&node) {
                let at = PathBuf::from("swap");
                found.push(Mount { device, at });
            }
        }
        found
    }
}

/// Device numbers and places of the lines of a mount table.
fn mounted(table: &str) -> Vec<((u32, u32), PathBuf)> {
    let line = |line: &str| {
        let mut fields = line.split(' ').skip(2);
        let number = numbers(fields.next()?)?;
        let at = fields.nth(1)?;
        Some((number, PathBuf::from(unescaped(at))))
    };
    table.lines().filter_map(line).collect()
}

/// The mount table writes blanks and the like as `\040`.
fn unescaped(text: &str) -> String {
    let mut out = Vec::new();
    let mut rest = text.as_bytes();
    while let Some((first, after)) = rest.split_first() {
        let digits = after
            .get(..3)
            .and_then(|digits| std::str::from_utf8(digits).ok());
        let code = digits.and_then(|digits| u8::from_str_radix(digits, 8).ok());
        match (first, code) {
            (b'\\', Some(code)) => {
                out.push(code);
                rest = after.get(3..).unwrap_or_default();
            }
            _ => {
                out.push(*first);
                rest = after;
            }
        }
    }
    String::from_utf8_lossy(&out).into_owned()
}

/// Processes that have the disk or a partition of it open, or mounted in a namespace of their own.
pub(super) fn users(disk: &Disk) -> Vec<String> {
    let users = loopdev::users(&disk.path).unwrap_or_default().into_iter();
    let programs =
        users.filter(|user| matches!(user, User::Process { .. } | User::OtherMount { .. }));
    programs
        .map(|user| user.to_string())
        .take(limits::USERS_NAMED_MAX)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_tools_say_is_read() {
        let contents = exported("DEVNAME=/dev/x\nLABEL=my\\ disk\nUUID=1-2\nTYPE=ext4\n");
        assert_eq!(contents.holds.as_deref(), Some("ext4"));
        assert_eq!(contents.words().unwrap(), "ext4 `my disk`");
        let table = exported("PTUUID=7\nPTTYPE=gpt\n");
        assert_eq!(table.words().unwrap(), "a gpt partition table");
        assert_eq!(exported("").words(), None);
        let found = read_signatures(
            r#"{"signatures": [{"device":"x","offset":"0x218","type":"LVM2_member","uuid":null}]}"#,
        );
        let found = found.unwrap();
        assert_eq!(
            (found[0].kind.as_str(), found[0].offset),
            ("LVM2_member", 0x218)
        );
        assert_eq!(read_signatures("").unwrap(), []);
        assert!(read_signatures("no").is_err());
    }

    #[test]
    fn the_mount_table_is_read() {
        let table = "36 35 7:3 / /mnt/a\\040b rw shared:1 - ext4 /dev/loop3 rw\n\
                     25 1 0:22 / /proc rw - proc proc rw\nbroken\n";
        let found = mounted(table);
        assert_eq!(found[0], ((7, 3), PathBuf::from("/mnt/a b")));
        assert_eq!(found.len(), 2);
    }

    #[test]
    fn names_that_are_no_disks() {
        for name in [
            "",
            "..",
            "../kernel",
            "no-such-disk",
            "/dev/null",
            "/etc/passwd",
        ] {
            assert!(
                matches!(find(name, &[]), Err(LookError::Unknown(_))),
                "{name}"
            );
        }
    }
}
