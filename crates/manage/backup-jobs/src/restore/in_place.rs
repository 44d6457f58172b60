//! Plans a restore into an existing device. The device gets a new image, so its previous data is never overwritten.

use std::path::{Path, PathBuf};

use api::backup::{BackupInfo, RestoreBackup};
use api::{Code, Problem};
use changes::Admin;
use iscsi_target::provision::last_identifiers;
use san_config::{Backing, Device};
use user_text::size;

use super::{Restore, parse_naa};
use crate::details::Details;
use crate::queue::Job;

impl Job {
    pub(super) async fn plan_in_place(
        &self,
        request: RestoreBackup,
        backup: BackupInfo,
        details: Details,
        mut notes: Vec<String>,
    ) -> Result<Restore, Problem> {
        let old = self.replaced_device(&request, &backup)?;
        let name = &old.name;
        let identity = self.identity(&old).await?;
        let is_own = match &identity {
            Some((_, naa)) => *naa == backup.naa,
            None => backup.host == self.admin.current()?.document.service.name,
        };
        if !is_own && request.name.is_none() {
            let (id, host) = (backup.short_id(), &backup.host);
            let what =
                format!("backup {id} is of another device that was also named {name}, on {host}");
            return Err(Problem::new(Code::Refused, what).next(format!(
                "to use it anyway, run `sanctum backup restore {id} {name} --in-place`"
            )));
        }
        let kept = match identity {
            Some(_) => "keeps its identity, LUNs and schedules",
            None => "has the backup's identity, and keeps its LUNs and schedules",
        };
        let (serial, naa) = identity.unwrap_or_else(|| (None, backup.naa.clone()));
        let serial = serial.or_else(|| (naa == backup.naa).then_some(details.serial));
        notes.extend(self.check_geometry(&old, &backup, details.block_size, is_own)?);
        let (backing, path) = self
            .replacement(&request, &old, &backup, details.block_size)
            .await?;
        let device = Device {
            backing,
            serial: old
                .serial
                .clone()
                .or_else(|| serial.filter(|serial| !serial.is_empty())),
            naa: Some(parse_naa(&naa)?),
            encryption: None,
            force_raw: !old.backing.is_rbd(),
            ..old.clone()
        };
        notes.push(format!(
            "{name} {kept}. Its new image is thin, and has no snapshots or reservations"
        ));
        notes.extend(
            self.previous_note(&old, &path, request.path.is_none())
                .await,
        );
        let encrypt = request
            .encrypt
            .unwrap_or_else(|| details.encrypted || old.encryption.is_some());
        Ok(Restore {
            backup,
            device,
            key: encrypt.then(changes::new_key).transpose()?,
            replaces: Some(old),
            salvage: request.salvage,
            others: Vec::new(),
            path,
            notes,
            vm_definition: details.snapshot.vm_definition,
        })
    }

    /// The serial number and NAA identifier that initiators know, also if the device is offline.
    async fn identity(&self, device: &Device) -> Result<Option<(Option<String>, String)>, Problem> {
        if let Some(live) = self.live(&device.name).filter(|it| !it.serial.is_empty()) {
            return Ok(Some((Some(live.serial), live.naa)));
        }
        let offline = device.clone();
        let read = move |admin: &Admin| Ok(last_identifiers(&offline, admin.data_dir().path()));
        // The NAA identifier is last. The records of earlier releases have no serial number.
        let mut last = self.admin.look(read).await?;
        let served = last.pop();
        let naa = device.naa.map(String::from).or(served);
        Ok(naa.map(|naa| (last.into_iter().next(), naa)))
    }

    /// Only the device's own backup may change its size or block size. Returns a warning if it does.
    fn check_geometry(
        &self,
        old: &Device,
        backup: &BackupInfo,
        block_size: u32,
        is_own: bool,
    ) -> Result<Option<String>, Problem> {
        let (name, new) = (&old.name, (backup.size, block_size));
        let current = match old.backing {
            Backing::Image {
                size, block_size, ..
            }
            | Backing::Rbd {
                size, block_size, ..
            } => (size, block_size),
            _ => self
                .live(name)
                .filter(|live| !live.serial.is_empty())
                .map_or(new, |live| (live.size, live.block_size)),
        };
        let [from, to] = [current, new]
            .map(|(bytes, block)| format!("{} with {block}-byte blocks", size::show(bytes)));
        if current == new || is_own {
            return Ok((current != new).then(|| {
                format!("warning: {name} changed from {from} to {to}, as in the backup")
            }));
        }
        let what = format!(
            "device {name} has {from}, but backup {} is of another device, which had {to}",
            backup.short_id()
        );
        Err(Problem::new(Code::Refused, what)
            .next("check the names, or omit --in-place to restore the backup as a new device"))
    }

    /// Says what became of the storage that `new` replaces.
    async fn previous_note(&self, old: &Device, new: &Path, is_default: bool) -> Option<String> {
        let previous = match &old.backing {
            Backing::Rbd { pool, image, .. } => Path::new(pool).join(image),
            other => other.path().filter(|path| *path != new)?.to_owned(),
        };
        let path = previous.clone();
        let exists = move |admin: &Admin| admin.paths().look(&path, Path::exists);
        let state = if old.backing.is_rbd() {
            "is no longer used; the restore deleted no image or snapshot"
        } else if self.admin.look(exists).await.unwrap_or(false) {
            "and its snapshots were not changed, and are no longer used"
        } else if is_default && previous.parent() != new.parent() {
            "is missing. Its disk may not be mounted, so the new image is in the default directory; --path chooses another"
        } else {
            "is missing, and is not used if it returns"
        };
        Some(format!("{} {state}", previous.display()))
    }

    /// The new storage of the device, and its location.
    async fn replacement(
        &self,
        request: &RestoreBackup,
        old: &Device,
        backup: &BackupInfo,
        block_size: u32,
    ) -> Result<(Backing, PathBuf), Problem> {
        let mut name = old.name.clone();
        if old.backing.is_rbd() {
            name = format!("{name}-{}", jiff::Timestamp::now().as_millisecond());
        }
        let (mut backing, path) = self
            .new_backing(request, &name, Some(old), backup, block_size)
            .await?;
        if let Backing::Image { read_only, .. } | Backing::Rbd { read_only, .. } = &mut backing {
            *read_only = old.backing.read_only();
        }
        Ok((backing, path))
    }

    fn replaced_device(
        &self,
        request: &RestoreBackup,
        backup: &BackupInfo,
    ) -> Result<Device, Problem> {
        let (current, name) = (
            self.admin.current()?,
            request.name.as_ref().unwrap_or(&backup.device),
        );
        let device = current.document.iscsi.device(name).ok_or_else(|| {
            Problem::new(Code::NotFound, format!("device {name} does not exist"))
                .next("use --keep-identity instead of --in-place to create it again")
        })?;
        let is_offline = self.live(name).is_none_or(|live| live.serial.is_empty());
        let as_new = "omit --in-place to restore the backup as a new device";
        let (why, next) = match device.backing {
            _ if current.document.iscsi.pool_of(name).is_some() => (
                "it belongs to a pool",
                "use `sanctum vm restore` on the cluster",
            ),
            Backing::Rbd { .. } if request.path.is_some() => {
                ("the restored data must go to an RBD image", "omit --path")
            }
            _ if request.pool.is_some() && !device.backing.is_rbd() => {
                ("the restored data must go to an image file", "omit --pool")
            }
            _ if is_offline && *name != backup.device && device.naa.is_none() => (
                "it is offline, and the backup has another device's identity",
                as_new,
            ),
            Backing::Block { .. } if request.path.is_none() => (
                "it is a block device",
                "give --path to replace it with an image file",
            ),
            Backing::Image { .. } | Backing::Block { .. } | Backing::Rbd { .. } => {
                return Ok(device.clone());
            }
            _ => ("it is a RAM disk or an ISO image", as_new),
        };
        Err(Problem::new(
            Code::Refused,
            format!("device {name} cannot be restored in place: {why}"),
        )
        .next(next))
    }
}
