//! File systems on cluster disks.

use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cluster::Place;
use cluster::events::{Code, Note};
use procfs::process::{MountInfo, Process as Entry, all_processes};
use rustix::fs::{major, minor};
use rustix::process::Signal;
use tokio::time::{Instant, sleep};

use crate::family::{Process, named};
use crate::growth::Mounted;
use crate::host::Shared;
use crate::tool::Tool;
use crate::{Trouble, disk, limits, trusted};

/// A file system of a role.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Mount<'a> {
    pub(crate) place: &'a Place,
    /// The disk resource that it is on.
    pub(crate) on: &'a str,
    pub(crate) at: &'a Path,
    pub(crate) format: Option<&'a str>,
    /// What is made first, where nothing at all is on the disk.
    pub(crate) make: Option<&'a str>,
    pub(crate) options: &'a str,
    pub(crate) patience: Duration,
}

impl Mount<'_> {
    pub(crate) async fn start(self, host: &Shared) -> Result<(), Trouble> {
        let disk = host.records.device(self.place, self.on)?;
        let found = find(&disk, self.format).await;
        let (device, format) = match (found, self.make) {
            (Err(Trouble::NoFileSystem { device, .. }), Some(format)) if is_empty(&device)? => {
                self.make(&device, format).await?;
                (device, format.to_owned())
            }
            (found, _) => found?,
        };
        if is_mounted(self.at, &device) {
            return Ok(());
        }
        prepare(self.at)?;
        if format == "ext4" {
            repair(&device, self.patience).await?;
        }
        // Whoever ends this takes down what comes from this device, and nothing else.
        host.records
            .add(self.place, |record| record.device = Some(device.clone()))?;
        Tool::new("mount", "mount")?
            .args(["-t", &format, "-o", &options(&format, self.options)])
            .args([&device, self.at])
            .run(self.patience)
            .await?;
        Ok(())
    }

    async fn make(self, device: &Path, format: &str) -> Result<(), Trouble> {
        let (tool, package, flags) = match format {
            // Discarding a large LUN can take longer than any timeout.
            "xfs" => ("mkfs.xfs", "xfsprogs", "-qK"),
            _ => ("mkfs.ext4", "e2fsprogs", "-q"),
        };
        tracing::info!(place = %self.place, format, "creating a file system on the empty disk");
        let tool = Tool::new(tool, package)?.arg(flags).arg(device);
        tool.run(self.patience).await?;
        Ok(())
    }

    /// Unmounts it, unless somebody uses it.
    pub(crate) async fn stop(self, host: &Shared) -> Result<(), Trouble> {
        let Some(device) = self.device(host) else {
            return Ok(());
        };
        host.growth.forget(self.place);
        let end = Instant::now() + limits::BUSY_TIME;
        while is_mounted(self.at, &device) {
            match unmount(self.at, &[], self.patience).await {
                Err(Trouble::Tool { said, .. }) if said.contains("busy") => {
                    if Instant::now() >= end {
                        return Err(Trouble::Busy {
                            at: self.at.to_owned(),
                            users: named(&users(self.at)),
                        });
                    }
                    sleep(limits::STEP).await;
                }
                ended => ended?,
            }
        }
        Ok(())
    }

    /// Takes it away from whoever uses it. Where it cannot write what is cached, its disk is cut.
    pub(crate) async fn kill(self, host: &Shared) -> Result<(), Trouble> {
        let Some(device) = self.device(host) else {
            return Ok(());
        };
        host.growth.forget(self.place);
        let victims = match is_mounted(self.at, &device) {
            true => users(self.at),
            false => Vec::new(),
        };
        if !victims.is_empty() {
            let detail = format!("{}: {}", self.at.display(), named(&victims));
            host.notes
                .add(Note::new(Code::ProcessesKilled, &self.place.role, &detail));
        }
        if force(self.at, &device, limits::FLUSH_TIME).await {
            return Ok(());
        }
        tracing::warn!(place = %self.place, "cannot unmount the file system; disconnecting its disk");
        let disk = Place {
            resource: self.on.to_owned(),
            ..self.place.clone()
        };
        disk::drop_now(&disk, &host.disks).await?;
        if force(self.at, &device, limits::KILL_TIME).await {
            return Ok(());
        }
        // Nothing can be written through it any more. Whoever still waits in it keeps an empty shell.
        unmount(self.at, &["--lazy"], limits::KILL_TIME).await
    }

    /// Whether it is there and takes writes.
    pub(crate) async fn look(self, host: &Shared, thorough: bool) -> Result<(), Trouble> {
        let device = self.device(host).unwrap_or_default();
        let mount = mounts()
            .into_iter()
            .find(|mount| is(mount, self.at, &device));
        let mount = mount.ok_or_else(|| Trouble::Gone {
            said: format!("the file system is not mounted at {}", self.at.display()),
        })?;
        // The kernel's words for what it has given up.
        let given_up = ["ro", "emergency_ro", "shutdown"];
        let read_only = given_up
            .iter()
            .any(|word| mount.super_options.contains_key(*word));
        if read_only && !self.options.split(',').any(|one| one.trim() == "ro") {
            return Err(Trouble::ReadOnly(self.at.to_owned()));
        }
        if thorough {
            // XFS that has given up shows it only to those who ask.
            Tool::new("stat", "coreutils")?
                .arg(self.at)
                .run(limits::LOOK_TIME)
                .await?;
        }
        if !read_only && let Ok(disk) = host.records.device(self.place, self.on) {
            let (at, is_xfs) = (self.at.to_owned(), mount.fs_type == "xfs");
            host.growth.check(
                self.place,
                Mounted {
                    disk,
                    device,
                    at,
                    is_xfs,
                },
                &host.notes,
            );
        }
        Ok(())
    }

    /// What was mounted, or was about to be.
    fn device(self, host: &Shared) -> Option<PathBuf> {
        host.records.get(self.place)?.device
    }
}

/// The file system on a disk, or on its only partition: its device and its format.
async fn find(disk: &Path, format: Option<&str>) -> Result<(PathBuf, String), Trouble> {
    let name = disk
        .file_name()
        .unwrap_or_default()
        .to_string_lossy()
        .into_owned();
    let look = move || {
        let seen = attach::disks::look(&name, &[])?;
        match seen.contents.table.is_some() && seen.partitions.is_empty() {
            // This kernel does not read such tables by itself.
            true => attach::disks::settle_partitions(&name, &[]),
            false => Ok(seen),
        }
    };
    let seen = boxed::spawn_blocking(look).await;
    let seen = seen.map_err(|error| Trouble::Senseless(error.to_string()))?;
    let seen = seen.map_err(|error| Trouble::Tool {
        tool: "reading the disk".to_owned(),
        said: error.to_string(),
    })?;
    let (device, contents) = match seen.partitions.as_slice() {
        [only] => (Path::new("/dev").join(&only.name), &only.contents),
        _ => (disk.to_owned(), &seen.contents),
    };
    let fits = |found: &&String| {
        ["ext4", "xfs"].contains(&found.as_str()) && format.is_none_or(|one| one == *found)
    };
    match contents.holds.as_ref().filter(fits) {
        Some(found) => Ok((device, found.clone())),
        None => Err(Trouble::NoFileSystem {
            device,
            holds: contents.words().unwrap_or_else(|| "nothing".to_owned()),
            wanted: format.unwrap_or("ext4 or xfs").to_owned(),
        }),
    }
}

/// Whether a disk begins with nothing but zeros. What no signature tells of may be somebody's data all the
/// same.
fn is_empty(device: &Path) -> Result<bool, Trouble> {
    let mut begin = vec![0; limits::EMPTY_BYTES];
    let read = File::open(device).and_then(|mut disk| disk.read_exact(&mut begin));
    read.map_err(|error| Trouble::Tool {
        tool: "reading the disk".to_owned(),
        said: error.to_string(),
    })?;
    Ok(begin.iter().all(|byte| *byte == 0))
}

/// Sees to it that there is a folder, and that nothing is mounted there.
fn prepare(at: &Path) -> Result<(), Trouble> {
    // So it stands in the kernel's list as it is written here.
    if at
        .to_str()
        .is_none_or(|at| at.contains(|c: char| c.is_whitespace() || c == '\\'))
    {
        let why = format!(
            "invalid mount point {}: use a path without spaces or backslashes",
            at.display()
        );
        return Err(Trouble::Senseless(why));
    }
    if let Some(other) = mounts().into_iter().find(|mount| mount.mount_point == at) {
        return Err(Trouble::Occupied {
            at: at.to_owned(),
            what: other.mount_source.unwrap_or(other.fs_type),
        });
    }
    let made = fs::create_dir_all(at);
    made.map_err(|error| Trouble::Untrusted {
        path: at.to_owned(),
        why: format!("cannot create the directory: {error}"),
    })?;
    // Else somebody could have it lie over a folder of the system.
    let parent = at.parent().unwrap_or(at);
    if trusted::folder(parent)? != parent || at.is_symlink() {
        let why = format!(
            "mount point {} contains a symbolic link: use the real path",
            at.display()
        );
        return Err(Trouble::Senseless(why));
    }
    Ok(())
}

/// Repairs what needs no decision; mostly there is nothing to do but the journal.
async fn repair(device: &Path, patience: Duration) -> Result<(), Trouble> {
    // Bits of its exit code: repaired, and repaired what a mounted root would need a restart for.
    const REPAIRED: i32 = 1 | 2;
    const LEFT: i32 = 4;
    let said = Tool::new("e2fsck", "e2fsprogs")?.arg("-p").arg(device);
    let said = said.status(patience).await?;
    match said.status.code() {
        Some(code) if code & !REPAIRED == 0 => Ok(()),
        Some(code) if code & LEFT != 0 => Err(Trouble::Damaged {
            device: device.to_owned(),
            said: said.words(),
        }),
        _ => said.good().map(drop),
    }
}

/// Options of a mount; later ones, those of the definition, outweigh earlier ones.
fn options(format: &str, wanted: &str) -> String {
    let mut all = vec!["nodev", "nosuid"];
    if format == "ext4" {
        // Going on with a damaged one damages more.
        all.push("errors=remount-ro");
    }
    all.extend(
        wanted
            .split(',')
            .map(str::trim)
            .filter(|one| !one.is_empty()),
    );
    all.join(",")
}

async fn force(at: &Path, device: &Path, bound: Duration) -> bool {
    let end = Instant::now() + bound;
    while is_mounted(at, device) {
        let rest = end.saturating_duration_since(Instant::now());
        if rest.is_zero() {
            return false;
        }
        users(at).iter().for_each(|user| user.signal(Signal::KILL));
        if unmount(at, &[], rest).await.is_err() {
            sleep(limits::STEP).await;
        }
    }
    true
}

async fn unmount(at: &Path, how: &[&str], bound: Duration) -> Result<(), Trouble> {
    let tool = Tool::new("umount", "mount")?.args(how).arg(at);
    tool.run(bound).await.map(drop)
}

fn mounts() -> Vec<MountInfo> {
    let all = Entry::myself().and_then(|own| own.mountinfo());
    all.map(|all| all.0).unwrap_or_default()
}

fn is(mount: &MountInfo, at: &Path, device: &Path) -> bool {
    let source = mount.mount_source.as_ref().map(Path::new);
    mount.mount_point == at && source == Some(device)
}

fn is_mounted(at: &Path, device: &Path) -> bool {
    mounts().iter().any(|mount| is(mount, at, device))
}

/// Processes that have something open in a file system, or are in one of its folders.
fn users(at: &Path) -> Vec<Process> {
    let Some(mount) = mounts().into_iter().rfind(|mount| mount.mount_point == at) else {
        return Vec::new();
    };
    let own = std::process::id();
    let all = all_processes().into_iter().flatten().flatten();
    let others = all.filter(|entry| u32::try_from(entry.pid) != Ok(own));
    let users = others.filter(|entry| uses(entry, at, &mount.majmin));
    users.filter_map(|entry| Process::of(entry.pid)).collect()
}

fn uses(entry: &Entry, at: &Path, device: &str) -> bool {
    let own = PathBuf::from(format!("/proc/{}", entry.pid));
    let open = fs::read_dir(own.join("fd")).into_iter().flatten().flatten();
    let open = open.map(|entry| entry.path());
    // The same path means something else in a container. Only what it may be is asked for more, for another
    // file system may not answer.
    let there = |link: PathBuf| {
        fs::read_link(&link).is_ok_and(|to| to.starts_with(at))
            && fs::metadata(&link).is_ok_and(|data| number(data.dev()) == device)
    };
    let mapped = || {
        let maps = entry.maps().into_iter().flatten();
        maps.into_iter()
            .any(|map| format!("{}:{}", map.dev.0, map.dev.1) == device)
    };
    let mut all = ["cwd", "root", "exe"]
        .map(|name| own.join(name))
        .into_iter()
        .chain(open);
    all.any(there) || mapped()
}

fn number(device: u64) -> String {
    format!("{}:{}", major(device), minor(device))
}
