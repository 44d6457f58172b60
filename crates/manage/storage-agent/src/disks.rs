//! The disks of this host, which are identified by the UUID in their first block.
//!
//! A disk gets a claim label before it enters the layout, and BlueStore replaces that with its own label. So no later
//! step depends on a kernel name, which can pass to another disk at any boot.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;

use api::{Result, problem};
use attach::disks::{self, DiskKind, Wipe, Zeroing};
use cluster::storage::Disk;
use host_agent::tool;
use rustix::fs::{CWD, FileType, Mode, OFlags};
use storage_rules::request::Candidate;

use crate::{cannot, limits};

const CLAIMED: &str = "sanctum storage device\n";
const BLUESTORE: &str = "bluestore block device\n";
/// Has a device node for each OSD. udev would reset the owner of the kernel's own node.
const NODES: &str = "/dev/sanctum-osd";

#[repr(align(4096))]
struct Block([u8; 4096]);

fn device_path(name: &str) -> String {
    format!("/dev/{}", name.replace('!', "/"))
}

fn open(name: &str, flags: OFlags, write: bool) -> io::Result<File> {
    File::options()
        .read(true)
        .write(write)
        .custom_flags(flags.bits().cast_signed())
        .open(device_path(name))
}

fn first_block(name: &str) -> io::Result<Block> {
    let mut block = Block([0; 4096]);
    open(name, OFlags::DIRECT, false)?.read_exact_at(&mut block.0, 0)?;
    Ok(block)
}

/// The UUID in a disk's label, read from the disk itself.
pub(crate) fn label(name: &str) -> Option<String> {
    let block = first_block(name).ok()?;
    let rest = [CLAIMED, BLUESTORE]
        .iter()
        .find_map(|prefix| block.0.strip_prefix(prefix.as_bytes()))?;
    String::from_utf8(rest[..36].to_vec()).ok()
}

/// Whether a path is on a file system that needs no other host, and no disk that Sanctum has attached.
pub(crate) fn is_on_local_storage(path: &Path) -> bool {
    // NFS, SMB, SMB 2, FUSE and CephFS.
    const REMOTE: [u64; 5] = [0x6969, 0xff53_4d42, 0xfe53_4d42, 0x6573_5546, 0x00c3_6400];
    let is_remote = rustix::fs::statfs(path)
        .map(|system| u64::try_from(system.f_type).is_ok_and(|kind| REMOTE.contains(&kind)));
    let device = path.metadata().map_or(0, |file| file.dev());
    let link = fs::read_link(format!(
        "/sys/dev/block/{}:{}",
        rustix::fs::major(device),
        rustix::fs::minor(device)
    ))
    .unwrap_or_default();
    is_remote == Ok(false)
        && !["/session", "/loop", "/nbd", "/ublk", "/rbd"]
            .iter()
            .any(|kind| link.to_string_lossy().contains(kind))
}

/// A loop device on a local file counts, for trials. The loop devices of attached LUNs have their files below `/run`.
fn is_local(name: &str) -> bool {
    let block = Path::new("/sys/block").join(name);
    if name.starts_with("loop") {
        let file = fs::read_to_string(block.join("loop/backing_file"));
        return file.is_ok_and(|file| {
            !file.starts_with("/run/")
                && is_on_local_storage(file.trim_end().as_ref())
                && Path::new(file.trim_end()).is_file()
        });
    }
    let is_iscsi = block
        .read_link()
        .is_ok_and(|link| link.to_string_lossy().contains("/session"));
    !is_iscsi && host_agent::is_local(name, DiskKind::Local, "/sys".as_ref())
}

/// The kernel name of the disk with this label. A disk that hangs only delays the answer.
fn find(disk: &Disk) -> Result<Option<String>> {
    // The disks whose last read has not returned.
    static READING: parking_lot::Mutex<Vec<(String, String)>> = parking_lot::Mutex::new(Vec::new());
    let blocks = tool::list("/sys/block".as_ref());
    let (sender, receiver) = std::sync::mpsc::sync_channel(blocks.len());
    for name in blocks
        .iter()
        .filter_map(|path| Some(path.file_name()?.to_str()?.to_owned()))
    {
        let (sender, key) = (sender.clone(), (name, disk.uuid.clone()));
        if READING.lock().iter().filter(|it| **it == key).count() > 2 {
            continue;
        }
        READING.lock().push(key.clone());
        std::thread::spawn(move || {
            if is_local(&key.0) && label(&key.0).as_ref() == Some(&key.1) {
                _ = sender.send(key.0.clone());
            }
            READING.lock().retain(|it| *it != key);
        });
    }
    drop(sender);
    let mut found = Vec::from_iter(std::iter::from_fn(|| {
        receiver.recv_timeout(limits::SCAN_TIME).ok()
    }));
    if found.len() > 1 {
        return Err(problem!(
            Refused,
            "disks {} all have the label of osd.{}; disconnect the copy",
            found.join(" and "),
            disk.number
        ));
    }
    Ok(found.pop())
}

fn needed(disk: &Disk) -> Result<String> {
    find(disk)?.ok_or_else(|| missing(disk))
}

fn missing(disk: &Disk) -> api::Problem {
    problem!(
        NotFound,
        "the disk of osd.{} ({}) is missing, or a second disk has its label",
        disk.number,
        disk.serial
    )
}

/// Finds the disk of an OSD, and creates its device node. Returns the kernel name.
pub(crate) fn link(disk: &Disk) -> Result<String> {
    static LINKING: parking_lot::Mutex<()> = parking_lot::Mutex::new(());
    let (name, path) = (needed(disk)?, node(disk));
    let (_linking, draft) = (LINKING.lock(), format!("{path}.new"));
    let create = || -> io::Result<()> {
        let device = fs::metadata(device_path(&name))?.rdev();
        fs::create_dir_all(NODES)?;
        _ = fs::remove_file(&draft);
        Ok(rustix::fs::mknodat(
            CWD,
            &draft,
            FileType::BlockDevice,
            Mode::RUSR | Mode::WUSR,
            device,
        )?)
    };
    create().map_err(cannot(format!("create {path}")))?;
    tool::run("chown", &["ceph:ceph", &draft])?;
    fs::rename(&draft, &path).map_err(cannot(format!("create {path}")))?;
    Ok(name)
}

/// The path of an OSD's device node.
pub(crate) fn node(disk: &Disk) -> String {
    format!("{NODES}/{}", disk.uuid)
}

/// Fails unless the device node leads to the OSD's disk. This reads no other disk.
pub(crate) fn check_node(disk: &Disk) -> Result<()> {
    let found = label(node(disk).trim_start_matches("/dev/"));
    (found.as_ref() == Some(&disk.uuid))
        .then_some(())
        .ok_or_else(|| missing(disk))
}

/// Replaces the first MiB of a disk that nothing has open exclusively.
fn write_label(name: &str, label: &str) -> Result<()> {
    let mut bytes = label.as_bytes().to_vec();
    bytes.resize(1 << 20, 0);
    let written = open(name, OFlags::EXCL, true)
        .and_then(|file| file.write_all_at(&bytes, 0).and_then(|()| file.sync_all()));
    written.map_err(cannot(format!("write to disk {name}")))
}

fn look(name: &str) -> Result<disks::Disk> {
    let found = disks::find(name, &[]).and_then(|name| disks::look(&name, &[]));
    found.map_err(|error| {
        problem!(NotFound, "{error}").next("list the unused disks with `sanctum storage disk list`")
    })
}

fn candidate(disk: &disks::Disk) -> Result<Candidate> {
    host_agent::check_unused(disk, is_local(&disk.name))
        .map_err(|it| it.next("list the unused disks with `sanctum storage disk list`"))?;
    if disk.read_only || disk.unread.is_some() {
        return Err(problem!(
            Refused,
            "disk {} is read-only or does not respond",
            disk.name
        ));
    }
    let (mut spare, block) = (
        host_agent::describe(disk),
        first_block(&disk.name).map_err(cannot(format!("read disk {}", disk.name)))?,
    );
    if block.0.iter().any(|byte| *byte != 0) && !block.0.starts_with(CLAIMED.as_bytes()) {
        spare
            .contents
            .get_or_insert_with(|| "unrecognized data".to_owned());
    }
    Ok(Candidate {
        disk: spare,
        label: label(&disk.name),
    })
}

/// The named disks, or all unused disks.
pub(crate) fn candidates(names: &[String]) -> Result<Vec<Candidate>> {
    if names.is_empty() {
        let blocks = tool::list("/sys/block".as_ref());
        let loops = blocks
            .iter()
            .filter_map(|path| path.file_name()?.to_str())
            .filter(|name| name.starts_with("loop") && is_local(name));
        let mut all = disks::list(&[], false).map_err(cannot("list the disks"))?;
        all.extend(loops.flat_map(look));
        return Ok(all.iter().flat_map(candidate).collect());
    }
    names.iter().map(|name| candidate(&look(name)?)).collect()
}

/// Erases a disk that is still as the user confirmed it, and labels it.
pub(crate) fn claim(confirmed: &Candidate, uuid: &str) -> Result<()> {
    let (name, now) = (
        &confirmed.disk.name,
        candidate(&look(&confirmed.disk.name)?)?,
    );
    if now.label.as_deref() == Some(uuid) {
        return Ok(());
    }
    if serde_json::json!(now) != serde_json::json!(confirmed) {
        return Err(problem!(Refused, "disk {name} changed during the request")
            .next("check it, then try again"));
    }
    let wipe = Wipe {
        destroy: Some(now.disk.serial),
        expect_size: Some(now.disk.size),
        zeroing: Zeroing::Edges,
    };
    disks::wipe(name, &Vec::new, &wipe, &mut |_, _| true)
        .map_err(|error| problem!(Refused, "{error}"))?;
    write_label(name, &format!("{CLAIMED}{uuid}\n"))
}

/// Refuses a labeled disk that was put to another use. Some formats leave the first block alone.
fn check_still_ours(name: &str) -> Result<()> {
    let disk = look(name)?;
    match disk.partitions.is_empty()
        && disk
            .contents
            .signatures
            .iter()
            .all(|it| it.kind == "ceph_bluestore")
    {
        true => Ok(()),
        false => Err(problem!(
            Refused,
            "disk {name} now contains {}",
            disk.words().unwrap_or_default()
        )),
    }
}

/// Returns a disk without data to its claimed state, after an interrupted attempt to format it.
pub(crate) fn reset(disk: &Disk) -> Result<()> {
    let name = needed(disk)?;
    check_still_ours(&name)?;
    write_label(&name, &format!("{CLAIMED}{}\n", disk.uuid))
}

/// Erases the label of a removed disk, if the disk is still there.
pub(crate) fn erase(disk: &Disk) -> Result<()> {
    _ = fs::remove_file(node(disk));
    find(disk)?.map_or(Ok(()), |name| {
        check_still_ours(&name).and_then(|()| write_label(&name, ""))
    })
}
