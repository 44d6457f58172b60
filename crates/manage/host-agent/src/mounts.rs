//! Mounts disks and shares for the SAN, with entries in `/etc/fstab`.
//!
//! A mount point belongs to root. So while its disk is missing, the SAN cannot fill the system disk instead.

pub(crate) mod disk;
mod fstab;
mod share;

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};

use api::host_setup::{
    HostMount, HostMounts, LocalDisk, MOUNTS, MountSource, NetworkShare, NewMount,
};
use api::{Result, problem};
use parking_lot::{Mutex, MutexGuard};

use self::fstab::Entry;
use self::share::Share;
use crate::tool;

pub(crate) struct Mounts {
    credentials: PathBuf,
    turn: Mutex<()>,
}

pub(crate) fn view() -> Result<HostMounts> {
    Ok(HostMounts {
        mounts: fstab::entries()?.iter().map(Entry::view).collect(),
        disks: disk::spare()?,
    })
}

pub(crate) fn give_directory(path: &Path, owner: (u32, u32)) -> Result<()> {
    doctor::ownership::give_storage_directory(path, owner).map_err(|error| {
        problem!(
            Refused,
            "cannot give {} to the SAN: {error}",
            path.display()
        )
        .next("choose a new or empty directory, such as /srv/pool")
    })
}

impl Mounts {
    pub(crate) fn new(data_dir: &Path) -> Self {
        Self {
            credentials: data_dir.join("credentials"),
            turn: Mutex::default(),
        }
    }

    fn turn(&self) -> Result<MutexGuard<'_, ()>> {
        self.turn.try_lock().ok_or_else(|| {
            problem!(Busy, "another disk or share is being mounted")
                .next("try again when that has ended")
        })
    }

    pub(crate) fn add(
        &self,
        NewMount { name, source }: &NewMount,
        san: (u32, u32),
    ) -> Result<HostMount> {
        let _turn = self.turn()?;
        if !(1..=64).contains(&name.len())
            || !name
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "_-".contains(c))
        {
            return Err(problem!(
                InvalidRequest,
                "{name:?} is not a valid name for a mount point"
            )
            .next("use up to 64 letters, digits, `-` and `_`"));
        }
        let path = Path::new(MOUNTS).join(name);
        let existing = fstab::entries()?
            .into_iter()
            .find(|entry| entry.path == path);
        let new_point = existing.is_none().then(|| path.clone());
        new_point.as_deref().map_or(Ok(()), prepare_mount_point)?;
        let entry = match source {
            MountSource::Disk(LocalDisk { disk, destroy_data }) => {
                add_disk(path, disk, destroy_data.as_deref(), existing, san)
            }
            MountSource::Share(share) => self.add_share(path, share, existing.as_ref(), san),
        };
        if let (Err(_), Some(point)) = (&entry, new_point) {
            let _ = fs::remove_dir(point);
        }
        Ok(entry?.view())
    }

    fn add_share(
        &self,
        path: PathBuf,
        share: &NetworkShare,
        existing: Option<&Entry>,
        san: (u32, u32),
    ) -> Result<Entry> {
        let (share, file) = (
            Share::parse(share)?,
            self.credentials.join(path.file_name().unwrap_or_default()),
        );
        let (program, package) = share.helper();
        if !tool::exists(program) {
            return Err(problem!(Refused, "{program} is not installed")
                .next(format!("on that host, run `apt install {package}`")));
        }
        let entry = share.entry(path, &file, san);
        let Some(existing) = existing else {
            tool::write(&file, share.credentials.as_deref(), 0o600)?;
            let mounted = mount(&entry)
                .and_then(|()| check_writable(&entry.path, san))
                .and_then(|()| fstab::set(&entry.path, Some(&entry)));
            if mounted.is_err() {
                let _ = entry.unmount();
                tool::write(&file, None, 0)?;
            }
            return mounted.map(|()| entry);
        };
        if existing.source != entry.source {
            return Err(taken(existing));
        }
        if tool::read(&file)? != share.credentials {
            self.try_account(&share, san)?;
            tool::write(&file, share.credentials.as_deref(), 0o600)?;
            fstab::set(&entry.path, Some(&entry))?;
        }
        // The first check triggers an automount.
        if check_writable(&entry.path, san).is_err() && !entry.is_mounted() {
            mount(&entry)?;
        }
        check_writable(&entry.path, san).map(|()| entry)
    }

    /// Signs in over a new connection. The session of a mounted share would accept any password.
    fn try_account(&self, share: &Share, san: (u32, u32)) -> Result<()> {
        let (file, point) = (
            self.credentials.join(".trial"),
            self.credentials.with_file_name("trial"),
        );
        fs::create_dir_all(&point)
            .map_err(|error| problem!(Refused, "cannot create {}: {error}", point.display()))?;
        tool::write(&file, share.credentials.as_deref(), 0o600)?;
        let mut trial = share.entry(point, &file, san);
        trial.options += ",nosharesock";
        let result = mount(&trial).and_then(|()| trial.unmount());
        tool::write(&file, None, 0).and(result)
    }

    pub(crate) fn remove(&self, name: &str) -> Result<()> {
        let _turn = self.turn()?;
        let entry = fstab::entries()?
            .into_iter()
            .find(|entry| entry.path.file_name() == Some(name.as_ref()));
        let entry = entry.ok_or_else(|| {
            problem!(NotFound, "mount {name} does not exist").next("see `sanctum host mount list`")
        })?;
        entry.unmount()?;
        fstab::set(&entry.path, None)?;
        let _ = fs::remove_dir(&entry.path);
        tool::write(&self.credentials.join(name), None, 0)
    }
}

fn taken(existing: &Entry) -> api::Problem {
    problem!(
        AlreadyExists,
        "{} is the mount point of {}",
        existing.path.display(),
        existing.source
    )
    .next("choose another name")
}

/// Creates an empty directory whose whole path only root can change, so that it cannot be redirected.
fn prepare_mount_point(path: &Path) -> Result<()> {
    let refusal = |reason: &dyn std::fmt::Display| {
        problem!(Refused, "cannot mount at {}: {reason}", path.display())
    };
    fs::create_dir_all(path).map_err(|error| refusal(&error))?;
    let real = path.canonicalize().map_err(|error| refusal(&error))?;
    for directory in path.ancestors().chain(real.ancestors()) {
        if !directory
            .metadata()
            .is_ok_and(|found| found.uid() == 0 && found.mode() & 0o022 == 0)
        {
            return Err(refusal(&format!(
                "other users than root can write to {}",
                directory.display()
            ))
            .next("choose another name, or give that directory to root"));
        }
    }
    match tool::list(path).is_empty()
        && fstab::mounted_at(&real).is_empty()
        && fstab::all()?.iter().all(|(_, other)| other != path)
    {
        true => Ok(()),
        false => Err(refusal(&"the directory is in use").next("choose another name")),
    }
}

fn mount(entry: &Entry) -> Result<()> {
    let path = entry.path.to_string_lossy();
    let mounted = tool::run(
        "mount",
        &[
            "--types",
            &entry.file_system,
            "--options",
            &entry.options,
            "--source",
            &entry.source,
            "--target",
            &path,
        ],
    );
    mounted.map(drop).map_err(|problem| {
        problem
            .context(&format!("cannot mount {}", entry.source))
            .next("check the address, the user and the password, and what the server allows")
    })
}

fn check_writable(path: &Path, (user, group): (u32, u32)) -> Result<()> {
    let mut command = tool::command(
        "sh",
        &[
            "-c",
            "file=$(mktemp -p \"$0\" .sanctum.XXXXXX) && rm \"$file\"",
            &path.to_string_lossy(),
        ],
    );
    command.uid(user).gid(group);
    let output = tool::output(command)?;
    output.status.success().then_some(()).ok_or_else(|| {
        problem!(Refused, "the SAN cannot write to the share: {}", output.stderr.trim())
            .next("allow the SMB user to write. An NFS export must not squash only root: map all users to the directory's owner (`all_squash`)")
    })
}

fn add_disk(
    path: PathBuf,
    name: &str,
    destroy: Option<&str>,
    existing: Option<Entry>,
    (user, group): (u32, u32),
) -> Result<Entry> {
    let disk = disk::find(name)?;
    let entry = match existing {
        Some(entry) if fstab::names(&entry.source, &disk) => entry,
        Some(entry) => return Err(taken(&entry)),
        None => disk::prepare(&disk, destroy, path)?,
    };
    if !entry.is_mounted() {
        mount(&entry)?;
    }
    fstab::set(&entry.path, Some(&entry))?;
    // After a reinstallation, the SAN's user can have another ID.
    if !entry.path.metadata().is_ok_and(|top| top.uid() == user) {
        tool::run(
            "chown",
            &[
                "--recursive",
                "--no-dereference",
                &format!("{user}:{group}"),
                &entry.path.to_string_lossy(),
            ],
        )?;
    }
    Ok(entry)
}
