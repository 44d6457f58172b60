//! Decides which disks may be used, and formats them.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use api::host_setup::SpareDisk;
use api::{Result, problem};
use attach::disks::{self, Disk, DiskKind, FileSystem, Initialize, InitializeError};

use super::fstab::{self, Entry};
use crate::tool;

/// The label of the file systems that Sanctum creates. Only those are mounted with their data.
const LABEL: &str = "sanctum";

const LIST: &str = "list the unused disks with `sanctum host mount list`";

/// Whether the data on a disk is this host's alone. A network disk can be in use on another host.
pub fn is_local(name: &str, kind: DiskKind, sysfs: &Path) -> bool {
    let block = sysfs.join("block").join(name);
    // An NVMe disk has one controller, or a subsystem with several.
    let controllers = tool::list(&block.join("device"))
        .into_iter()
        .chain([block.join("device")]);
    let mut transports = controllers
        .filter_map(|controller| std::fs::read_to_string(controller.join("transport")).ok());
    kind == DiskKind::Local
        && ![
            "nbd", "ublk", "rbd", "drbd", "zram", "ram", "dm-", "sr", "fd",
        ]
        .iter()
        .any(|prefix| name.starts_with(prefix))
        && !block
            .canonicalize()
            .is_ok_and(|path| path.to_string_lossy().contains("/rport-"))
        && transports.all(|transport| transport.trim() == "pcie")
}

fn check_spare(disk: &Disk) -> Result<()> {
    check_unused(disk, is_local(&disk.name, disk.kind, "/sys".as_ref()))
}

/// Refuses a disk that is not local, or that something else needs, even if it is not mounted now.
pub fn check_unused(disk: &Disk, is_local: bool) -> Result<()> {
    let name = &disk.name;
    let lines = fstab::all()?;
    let reason =
        if let Some((_, path)) = lines.iter().find(|(source, _)| fstab::names(source, disk)) {
            format!("/etc/fstab has it mounted on {}", path.display())
        } else if !is_local {
            "it is not a local disk".to_owned()
        } else if disk.path.metadata().is_ok_and(|node| node.uid() != 0) {
            "it belongs to a service".to_owned()
        } else {
            return disks::judge::refuse_used(disk)
                .map_err(|refusal| problem!(InUse, "{refusal}").next(LIST));
        };
    Err(problem!(Refused, "cannot use disk {name}: {reason}").next(LIST))
}

/// The UUID and the type of the file system, if Sanctum has formatted the disk.
fn own_file_system(disk: &Disk) -> Option<(String, String)> {
    let [partition] = &disk.partitions[..] else {
        return None;
    };
    let contents = partition.contents.clone();
    let kind = contents.holds.filter(|kind| {
        contents.label.as_deref() == Some(LABEL) && ["xfs", "ext4"].contains(&kind.as_str())
    });
    contents.uuid.zip(kind)
}

pub(super) fn spare() -> Result<Vec<SpareDisk>> {
    let mut all = disks::list(&[], false).map_err(|error| problem!(Refused, "{error}"))?;
    all.retain(|disk| !disk.read_only && check_spare(disk).is_ok());
    Ok(all.iter().map(describe).collect())
}

/// A disk as the API shows it.
pub fn describe(disk: &Disk) -> SpareDisk {
    SpareDisk {
        name: disk.name.clone(),
        size: disk.size,
        model: disk.model.clone(),
        serial: disk.word().to_owned(),
        contents: disk.words(),
        reusable: own_file_system(disk).is_some(),
    }
}

pub(super) fn find(name: &str) -> Result<Disk> {
    let found = disks::find(name.trim(), &[]).and_then(|name| disks::look(&name, &[]));
    found.map_err(|error| problem!(Refused, "{error}").next(LIST))
}

/// The entry that mounts the disk at `path`. Formats the disk, unless it is Sanctum's and `destroy` is not given.
pub(super) fn prepare(disk: &Disk, destroy: Option<&str>, path: PathBuf) -> Result<Entry> {
    check_spare(disk)?;
    let destroy = destroy.map(str::trim).filter(|typed| !typed.is_empty());
    let (uuid, file_system) = match own_file_system(disk) {
        Some(own) if destroy.is_none() => own,
        _ => format(disk, destroy)?,
    };
    let options = "nosuid,nodev,noexec,nofail,x-systemd.before=sanctum-san.service".to_owned();
    Ok(Entry {
        source: format!("UUID={uuid}"),
        path,
        file_system,
        options,
    })
}

fn format(disk: &Disk, destroy: Option<&str>) -> Result<(String, String)> {
    let name = &disk.name;
    // A kernel name can pass to another disk at any boot.
    if destroy.is_some_and(|typed| typed != disk.word()) {
        return Err(problem!(
            Refused,
            "that is not the serial number of disk {name}; nothing was changed"
        )
        .next(LIST));
    }
    let file_system = if tool::exists("mkfs.xfs") {
        FileSystem::Xfs
    } else {
        FileSystem::Ext4
    };
    let wish = Initialize {
        file_system,
        label: Some(LABEL.to_owned()),
        destroy: destroy.map(str::to_owned),
        expect_size: Some(disk.size),
    };
    let made =
        disks::initialize(name, &Vec::new, &wish, &mut |_| true).map_err(|error| match &error {
            InitializeError::Refused(refusal) => {
                problem!(Refused, "{error}").next(refusal.next_step())
            }
            _ => problem!(Refused, "{error}"),
        });
    Ok((made?.uuid, file_system.name().to_owned()))
}

#[cfg(test)]
mod tests {
    use attach::disks::{Contents, Partition};

    use super::*;

    #[test]
    fn disks_that_another_host_may_use_are_not_local() {
        let sysfs = tempfile::tempdir().unwrap();
        let sysfs = sysfs.path();
        for (path, text) in [
            ("block/nvme0n1/device/transport", "pcie\n"),
            ("block/nvme1n1/device/nvme1/transport", "tcp\n"),
            ("devices/rport-2:0-0/sdf/size", "8"),
        ] {
            tool::write(&sysfs.join(path), Some(text), 0o644).unwrap();
        }
        std::os::unix::fs::symlink(
            sysfs.join("devices/rport-2:0-0/sdf"),
            sysfs.join("block/sdf"),
        )
        .unwrap();
        for name in ["sdb", "nvme0n1", "md0"] {
            assert!(is_local(name, DiskKind::Local, sysfs), "{name}");
        }
        for name in ["nbd0", "ublkb0", "dm-2", "nvme1n1", "sdf"] {
            assert!(!is_local(name, DiskKind::Local, sysfs), "{name}");
        }
        assert!(!is_local("sdc", DiskKind::KernelIscsi, sysfs));
    }

    #[test]
    fn lines_of_fstab_name_partitions_and_only_own_file_systems_are_reused() {
        let disk = |label: &str| {
            let contents = Contents {
                holds: Some("xfs".to_owned()),
                label: Some(label.to_owned()),
                uuid: Some("1-2".to_owned()),
                ..Contents::default()
            };
            let partition = Partition {
                name: "null".to_owned(),
                number: 1,
                start: 0,
                size: 0,
                contents,
            };
            let text = serde_json::json!({
                "name": "sdz", "path": "/dev/sdz", "number": [8, 0], "kind": "local", "size": 0, "block": 512, "physical_block": 512, "read_only": false,
                "model": "", "serial": "", "identity": "", "contents": {}, "partitions": [partition], "mounts": [], "holders": [],
            });
            serde_json::from_value::<Disk>(text).unwrap()
        };
        let named = [
            "UUID=1-2",
            "LABEL=data",
            "/dev/null",
            "UUID=1",
            "/dev/zero",
            "proc",
        ]
        .map(|source| fstab::names(source, &disk("data")));
        assert_eq!(named, [true, true, true, false, false, false]);
        assert_eq!(own_file_system(&disk("data")), None);
        assert!(own_file_system(&disk(LABEL)).is_some());
    }
}
