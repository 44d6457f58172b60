//! The images of a storage pool. All functions block.
//!
//! A directory holds `ID.img` for each volume, and a marker file that shows that the right file system is mounted.
//! An RBD image is named `sanctum-POOL-ID-ATTEMPT`, so two gateways that create the same volume never share an image.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::io::{self, ErrorKind::NotFound, Read, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use disk::{Backing, Beside, BesideStore, DeviceError, Provisioning, RbdWriter};
use lun::snapshot::rbd::snapshot_name;
use lun::tracking::CheckpointId;
use rustix::fs::{Mode, OFlags};
use san_config::limits::BLOCK_SIZE_DEFAULT;
use san_config::pool::{Pool, is_hex};
use san_config::snapshot::SnapshotSpace;
use scsi::epoch::{Enrolment, Gate, Writers};

use crate::snapshot::{ErrorKind, Reader, SnapshotError};
use crate::{Service, ServiceError};

type Result<T> = std::result::Result<T, SnapshotError>;

/// The file that holds the pool's ID.
pub const MARKER: &str = ".sanctum-pool";
const RBD_CHUNK_BYTES: usize = 4 << 20;

/// The open storage of a pool.
#[derive(Debug)]
pub enum Storage {
    /// A directory with the pool's marker file.
    Directory(PathBuf),
    /// A Ceph pool.
    Ceph {
        /// The open Ceph pool.
        handle: ceph::Pool,
        /// Name of the Ceph pool.
        name: String,
        /// The start of the image names.
        prefix: String,
    },
}

/// 16 random hexadecimal digits.
pub fn random_id() -> String {
    format!("{:.16}", CheckpointId::random().to_string())
}

/// Prepares a directory for a pool, and returns the pool's ID. A directory that was a pool before keeps its ID.
pub fn initialize(directory: &Path, new_id: &str) -> io::Result<String> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(directory)?;
    match read_marker(directory) {
        Ok(id) if is_hex(&id, 16) => return Ok(id),
        Ok(_) => fs::remove_file(directory.join(MARKER))?,
        Err(error) if error.kind() == NotFound => {}
        Err(error) => return Err(error),
    }
    let mut marker = fs::File::create_new(directory.join(MARKER))?;
    writeln!(marker, "{new_id}")?;
    marker.sync_all()?;
    fs::File::open(directory)?.sync_all()?;
    Ok(new_id.to_owned())
}

/// The entry of another pool that is or contains `directory`, and that this pool would delete with a disk.
pub fn enclosing_disk(directory: &Path) -> Option<PathBuf> {
    directory.ancestors().find_map(|path| {
        // The last components need not exist yet.
        let real = path.canonicalize().unwrap_or_else(|_| path.to_owned());
        let is_in_pool = |entry: &&Path| {
            let name = entry.file_name().and_then(OsStr::to_str);
            name.and_then(volume_of_file).is_some() && entry.with_file_name(MARKER).exists()
        };
        real.ancestors().find(is_in_pool).map(Path::to_owned)
    })
}

/// The volume ID in the name of an image, its snapshot directory or one of its sidecar files.
fn volume_of_file(name: &str) -> Option<&str> {
    let (id, rest) = name.split_once(".img")?;
    let is_known = ["", ".snapshots"].contains(&rest) || rest.starts_with(".sanctum");
    (is_known && is_hex(id, 32)).then_some(id)
}

/// The bytes that a file has allocated, including those that it shares with reflinks.
pub fn allocated(path: &Path) -> Option<u64> {
    let file = path.symlink_metadata().ok()?;
    Some(file.len().min(file.blocks().saturating_mul(512)))
}

/// The ID of the pool in `directory`, if it has a valid marker. Blocks.
pub fn id_in(directory: &Path) -> Option<String> {
    read_marker(directory).ok().filter(|id| is_hex(id, 16))
}

fn read_marker(directory: &Path) -> io::Result<String> {
    let id = io::read_to_string(open(&directory.join(MARKER), OFlags::RDONLY)?.take(64))?;
    Ok(id.trim().to_owned())
}

/// Follows no link that a user who can write to the directory may have planted.
fn open(path: &Path, access: OFlags) -> io::Result<fs::File> {
    Ok(rustix::fs::open(
        path,
        access | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC,
        Mode::empty(),
    )?
    .into())
}

fn failure(message: String) -> SnapshotError {
    SnapshotError {
        kind: ErrorKind::Failed,
        message,
    }
}

fn failed<'a>(verb: &'a str, path: &'a Path) -> impl Fn(io::Error) -> SnapshotError + 'a {
    move |error| failure(format!("cannot {verb} {}: {error}", path.display()))
}

fn foreign() -> SnapshotError {
    failure("the device is not an image of this pool".to_owned())
}

fn sidecar(backing: &Backing) -> Result<BesideStore> {
    Ok(BesideStore::for_device(backing, "", Path::new(""))?)
}

impl Storage {
    /// Opens the storage. Fails if a directory lacks the pool's marker file.
    pub fn open(pool: &Pool, service: Option<&Service>) -> Result<Self> {
        let Some(directory) = &pool.path else {
            let (name, service) = pool
                .ceph_pool
                .clone()
                .zip(service)
                .ok_or_else(|| failure("this host is not connected to Ceph".to_owned()))?;
            return Ok(Self::Ceph {
                handle: service.ceph()?.pool(&name)?,
                name,
                prefix: format!("sanctum-{}-", pool.id),
            });
        };
        let shown = directory.display();
        match read_marker(directory) {
            Ok(id) if id == pool.id => Ok(Self::Directory(directory.clone())),
            Ok(_) => Err(failure(format!("{shown} holds another pool"))),
            Err(error) if error.kind() == NotFound => Err(failure(format!(
                "{shown} has no file {MARKER}, so its file system is probably not mounted"
            ))),
            Err(error) => Err(failed("read", &directory.join(MARKER))(error)),
        }
    }

    /// The space of a directory's file system.
    pub fn space(&self) -> Option<SnapshotSpace> {
        let Self::Directory(directory) = self else {
            return None;
        };
        let system = rustix::fs::statvfs(directory).ok()?;
        let [free, total] =
            [system.f_bavail, system.f_blocks].map(|blocks| blocks.saturating_mul(system.f_frsize));
        Some(SnapshotSpace { free, total })
    }

    /// The names of all files or RBD images, by volume ID.
    pub fn list(&self) -> Result<BTreeMap<String, Vec<String>>> {
        let names: Vec<String> = match self {
            Self::Directory(directory) => {
                let name = |entry: io::Result<fs::DirEntry>| {
                    Ok(entry?.file_name().to_string_lossy().into_owned())
                };
                let names = fs::read_dir(directory).and_then(|entries| entries.map(name).collect());
                names.map_err(failed("list", directory))?
            }
            Self::Ceph { handle, .. } => {
                let keys = handle.read_map("rbd_directory")?.into_keys();
                keys.filter_map(|key| Some(key.strip_prefix("name_")?.to_owned()))
                    .collect()
            }
        };
        let mut volumes = BTreeMap::<_, Vec<_>>::new();
        for name in names {
            let id = match self {
                Self::Directory(_) => volume_of_file(&name),
                Self::Ceph { prefix, .. } => name
                    .strip_prefix(prefix)
                    .and_then(|rest| Some(rest.split_once('-')?.0))
                    .filter(|id| is_hex(id, 32)),
            };
            if let Some(id) = id {
                volumes.entry(id.to_owned()).or_default().push(name.clone());
            }
        }
        Ok(volumes)
    }

    /// The location for a new volume. Does no I/O.
    pub fn backing(&self, id: &str, size: u64) -> Backing {
        let (block_size, read_only) = (BLOCK_SIZE_DEFAULT, false);
        match self {
            Self::Directory(directory) => Backing::Image {
                path: directory.join(format!("{id}.img")),
                size,
                provisioning: Provisioning::Thin,
                block_size,
                read_only,
            },
            Self::Ceph { name, prefix, .. } => Backing::Rbd {
                pool: name.clone(),
                image: format!("{prefix}{id}-{:.6}", random_id()),
                id: None,
                size,
                block_size,
                read_only,
            },
        }
    }

    /// The existing image file of a volume in a directory.
    pub fn find(&self, id: &str) -> Option<Backing> {
        let file = self.backing(id, 0).path()?.symlink_metadata().ok()?;
        file.is_file().then(|| self.backing(id, file.len()))
    }

    /// Whether a volume's image file is locked. On NFS, that includes the locks of other hosts.
    pub fn is_locked(&self, id: &str) -> bool {
        let backing = self.backing(id, 0);
        let file = backing
            .path()
            .and_then(|path| open(path, OFlags::RDONLY).ok());
        file.is_some_and(|file| disk::is_in_use(&file))
    }

    /// Creates an image, blank or as a copy of an image file. `progress` receives the bytes done; false cancels.
    pub fn create(
        &self,
        new: &Backing,
        source: Option<&Backing>,
        progress: &dyn Fn(u64) -> bool,
    ) -> Result<()> {
        match (self, new, source) {
            (_, Backing::Image { path, size, .. }, None) => {
                _ = disk::create_image(path, *size, Provisioning::Thin, &mut |_, _| true)?
            }
            (_, Backing::Image { path, size, .. }, Some(Backing::Image { path: from, .. })) => {
                _ = disk::copy_image(from, path, *size, progress)?
            }
            (Self::Ceph { handle, .. }, Backing::Rbd { image, size, .. }, None) => {
                handle.create_image(image, *size)?
            }
            _ => return Err(foreign()),
        }
        Ok(())
    }

    /// Like [`Self::create`], for an independent copy of a snapshot.
    pub fn create_from(
        &self,
        new: &Backing,
        from: &Reader,
        progress: &(dyn Fn(u64) -> bool + Send + Sync),
    ) -> Result<()> {
        match (self, new) {
            (_, Backing::Image { path, .. }) => {
                let copied = disk::clone_image(path, from.size(), from.file(), None, |image| {
                    from.copy_to(image, &|done, _| progress(done))
                        .map_err(SnapshotError::from)
                });
                copied.map(drop)
            }
            (Self::Ceph { handle, .. }, Backing::Rbd { image, size, .. }) => {
                handle.create_image(image, *size)?;
                let to = handle.open_image(image, false)?;
                to.lock()?;
                let copied =
                    copy_snapshot(from, &RbdWriter::new(to.clone(), *size, None), progress);
                to.unlock()?;
                copied.map_err(|error| failure(format!("cannot copy the snapshot: {error}")))
            }
            _ => Err(foreign()),
        }
    }

    /// Creates a copy-on-write clone of a snapshot of the RBD image `parent`. The snapshot can be deleted afterwards.
    pub fn create_layered(&self, new: &Backing, parent: &str, from: &Reader) -> Result<()> {
        let (Self::Ceph { handle, .. }, Backing::Rbd { image, .. }) = (self, new) else {
            return Err(foreign());
        };
        Ok(handle.clone_image(parent, &snapshot_name(from.checkpoint()), image)?)
    }

    /// Completes a new image: gives it its full size, an identity, and an epoch gate that admits no writer.
    pub fn complete(&self, backing: &mut Backing, enrolment: Enrolment) -> Result<()> {
        let gate = Gate {
            enrolment,
            epoch: 0,
            writers: Writers::default(),
            oldest_key: None,
            machines: BTreeMap::new(),
        };
        let state = Beside {
            gate: Some(gate),
            ..Beside::generate().map_err(DeviceError::from)?
        };
        match (self, &mut *backing) {
            (_, Backing::Image { path, size, .. }) => {
                let file = open(path, OFlags::WRONLY).map_err(failed("open", path))?;
                if !file.metadata().is_ok_and(|file| file.len() == *size) {
                    file.set_len(*size)
                        .and_then(|()| file.sync_all())
                        .map_err(failed("resize", path))?;
                }
                Ok(sidecar(backing)?.save(&state)?)
            }
            (
                Self::Ceph { handle, .. },
                Backing::Rbd {
                    image, id, size, ..
                },
            ) => {
                let image = handle.open_image(image, false)?;
                if image.size()? < *size {
                    image.lock()?;
                    let grown = image.grow(*size);
                    image.unlock().and(grown)?;
                }
                Ok(gateway::init_state(handle, id.insert(image.id()?), &state)
                    .map_err(ServiceError::from)?)
            }
            _ => Err(foreign()),
        }
    }

    /// The stored identity and epoch gate of an image. An incomplete image has none.
    pub fn state(&self, backing: &Backing) -> Result<Option<Beside>> {
        let (
            Self::Ceph { handle, .. },
            Backing::Rbd {
                id: Some(id),
                image,
                ..
            },
        ) = (self, backing)
        else {
            return Ok(sidecar(backing)?.load()?);
        };
        let records = handle.read_map(&ceph::lun_object(id))?;
        let state = records
            .get("state")
            .map(|json| serde_json::from_slice(json));
        state.transpose().map_err(|error| {
            failure(format!(
                "cannot read the LUN state of RBD image {image}: {error}"
            ))
        })
    }

    /// Makes the completed writes to an image durable. Those to an RBD image always are.
    pub fn sync(backing: &Backing) -> Result<()> {
        let sync = |path| {
            open(path, OFlags::RDONLY)
                .and_then(|file| file.sync_all())
                .map_err(failed("sync", path))
        };
        backing.path().map_or(Ok(()), sync)
    }

    /// Frees the pool's deleted RBD images that no clone needs.
    /// Only volume IDs that start with `id` count.
    pub fn purge_trash(&self, id: &str) -> Result<()> {
        let Self::Ceph { handle, prefix, .. } = self else {
            return Ok(());
        };
        handle
            .purge_trash(&format!("{prefix}{id}"))
            .map_err(|error| match error {
                ceph::Error::InUse { .. } => SnapshotError {
                    kind: ErrorKind::Busy,
                    ..error.into()
                },
                _ => error.into(),
            })
    }

    /// Removes all files or RBD images of a volume, unless one of `devices` uses them.
    pub fn remove_unused(&self, id: &str, devices: &[san_config::Device]) -> Result<()> {
        let Some(mut names) = self.list()?.remove(id) else {
            return Ok(());
        };
        match self {
            Self::Directory(directory) => {
                let image = format!("{id}.img");
                let own = super::led_to(&directory.join(&image));
                let mut paths = devices.iter().filter_map(|device| device.backing.path());
                if paths.any(|path| path.ends_with(&image) && super::led_to(path) == own) {
                    return Ok(());
                }
                names.sort();
                for path in names.iter().map(|name| directory.join(name)) {
                    match if path.is_dir() {
                        fs::remove_dir_all(&path)
                    } else {
                        fs::remove_file(&path)
                    } {
                        Err(error) if error.kind() == NotFound => {}
                        removed => removed.map_err(failed("delete", &path))?,
                    }
                }
                fs::File::open(directory)
                    .and_then(|open| open.sync_all())
                    .map_err(failed("sync", directory))
            }
            Self::Ceph { handle, .. } => {
                names.retain(|name| !devices.iter().any(|device| matches!(&device.backing, Backing::Rbd { image, .. } if image == name)));
                names
                    .iter()
                    .try_for_each(|name| match handle.remove_image(name) {
                        Ok(()) | Err(ceph::Error::NoImage { .. }) => Ok(()),
                        // Another gateway may not have closed the image yet.
                        Err(error) => Err(SnapshotError {
                            kind: ErrorKind::Busy,
                            ..error.into()
                        }),
                    })
            }
        }
    }
}

fn copy_snapshot(from: &Reader, to: &RbdWriter, progress: &dyn Fn(u64) -> bool) -> io::Result<()> {
    for offset in (0..from.size()).step_by(RBD_CHUNK_BYTES) {
        if !progress(offset) {
            return Err(io::Error::other("the copy was canceled"));
        }
        let range = offset..from.size().min(offset + RBD_CHUNK_BYTES as u64);
        if from.has_data(range.clone())? {
            let mut data = vec![0; range.count()];
            from.read_at(offset, &mut data)?;
            to.write_at(offset, &data)?;
        }
    }
    Ok(())
}
