//! Restores a backup into a new image file or RBD image.

mod in_place;

use std::io;
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use api::backup::{BackupInfo, LostRange, RestoreBackup};
use api::{Code, Problem, problem};
use backup_protocol::{Handler, Operation, Outcome};
use changes::errors;
use disk::{FileId, Key};
use san_config::schedule::Schedule;
use san_config::{Backing, Device, Naa, Provisioning};
use secrecy::{ExposeSecret, SecretString};

use crate::details::Details;
use crate::queue::Job;
use crate::worker::unexpected;
use crate::{catalog, limits};

/// A planned restore. The caller checks `device`, calls [`Job::restore`], and then adds `device` to the settings.
#[derive(Debug)]
pub struct Restore {
    /// The backup to restore.
    pub backup: BackupInfo,
    /// The new device, without the name of its key.
    pub device: Device,
    /// The new encryption key.
    pub key: Option<SecretString>,
    /// The existing device that `device` replaces.
    pub replaces: Option<Device>,
    salvage: bool,
    /// The other backups with the identity of `device`, oldest first.
    others: Vec<BackupInfo>,
    /// The image file, or `POOL/IMAGE`.
    path: PathBuf,
    notes: Vec<String>,
    vm_definition: Option<String>,
}

impl Job {
    /// Finds the backup, and derives the new device from its manifest.
    #[boxed::future]
    pub async fn plan_restore(&self, request: RestoreBackup) -> Result<Restore, Problem> {
        let backups = self.list().await?;
        let current = self.admin.current()?;
        let naa = self.live(&request.backup).map(|live| live.naa);
        let host = &current.document.service.name;
        let mismatch = self.view()?.mismatch;
        let backup = catalog::find(&backups, &request.backup, host, naa.as_deref())
            .map_err(|problem| mismatch.into_iter().fold(problem, Problem::detail))?
            .clone();
        if crate::is_configuration(&backup) {
            let next = format!(
                "save its file with `sanctum backup get-config {} FILE`",
                backup.short_id()
            );
            return Err(problem!(
                InvalidRequest,
                "that is a configuration backup, not a device"
            )
            .next(next));
        }
        let namesake = namesake_note(&backups, &backup, &request)?;
        let (details, mut notes) = match self.details(&backup).await {
            Err(problem)
                if request.salvage
                    && problem.code == Code::Internal
                    && self.view()?.damage.is_some() =>
            {
                self.substitute_details(&backups, &backup).await?
            }
            details => (details?, Vec::new()),
        };
        notes.extend(namesake);
        notes.extend(group_notes(&backups, &backup, &details.group));
        let mut restore = match request.in_place {
            true => self.plan_in_place(request, backup, details, notes).await,
            false => self.plan_new(request, backup, details, notes).await,
        }?;
        restore.others.extend(backups.into_iter().filter(|other| {
            other.id != restore.backup.id
                && other
                    .naa
                    .parse()
                    .is_ok_and(|naa| restore.device.naa == Some(naa))
        }));
        Ok(restore)
    }

    /// Replaces a lost manifest with that of the device's newest other backup, or with the device's settings.
    async fn substitute_details(
        &self,
        backups: &[BackupInfo],
        backup: &BackupInfo,
    ) -> Result<(Details, Vec<String>), Problem> {
        let (current, live) = (
            self.admin.current()?,
            self.live(&backup.device)
                .filter(|live| live.naa == backup.naa),
        );
        let settings = current.document.iscsi.device(&backup.device);
        let mut details = Details {
            block_size: live
                .as_ref()
                .map_or(san_config::limits::BLOCK_SIZE_DEFAULT, |live| {
                    live.block_size
                }),
            serial: live.map(|live| live.serial).unwrap_or_default(),
            encrypted: settings.is_none_or(|device| device.encryption.is_some()),
            ..Details::default()
        };
        if let Some(other) = backups
            .iter()
            .rfind(|other| other.naa == backup.naa && other.id != backup.id)
            && let Ok(other) = self.details(other).await
        {
            details = Details {
                group: details.group,
                snapshot: details.snapshot,
                ..other
            };
        }
        let note = format!(
            "warning: the backup's manifest is lost; check the serial number and the block size of {} bytes",
            details.block_size
        );
        Ok((details, vec![note]))
    }

    async fn plan_new(
        &self,
        request: RestoreBackup,
        backup: BackupInfo,
        details: Details,
        mut notes: Vec<String>,
    ) -> Result<Restore, Problem> {
        let current = self.admin.current()?;
        let original = current.document.iscsi.device(&backup.device);
        let suffix = if original.is_some() { "-restored" } else { "" };
        let name = request
            .name
            .clone()
            .unwrap_or_else(|| format!("{}{suffix}", backup.device));
        let (backing, path) = self
            .new_backing(&request, &name, original, &backup, details.block_size)
            .await?;
        let mut device = new_device(name, backing, &details);
        if request.keep_identity {
            if let Some(live) = self
                .admin
                .san()
                .devices()
                .iter()
                .find(|live| live.naa == backup.naa)
            {
                let what = format!("device {} still has the identity of this backup", live.name);
                return Err(Problem::new(Code::InUse, what)
                    .next("restore into that device with --in-place, or omit --keep-identity"));
            }
            device.serial = Some(details.serial.clone()).filter(|serial| !serial.is_empty());
            device.naa = Some(parse_naa(&backup.naa)?);
        }
        let encrypt = request.encrypt.unwrap_or(details.encrypted);
        if encrypt {
            notes.push("the new device is encrypted with a new key".to_owned());
        } else if details.encrypted {
            notes.push("the original device was encrypted; the new device is not".to_owned());
        }
        if original.is_some() {
            notes.push(format!(
                "it has the same disk signature and file system UUIDs as {}; do not connect both to one host",
                backup.device
            ));
        }
        notes.extend(schedule_notes(&current.document.schedules, &backup.device));
        Ok(Restore {
            backup,
            device,
            key: encrypt.then(changes::new_key).transpose()?,
            replaces: None,
            salvage: request.salvage,
            others: Vec::new(),
            path,
            notes,
            vm_definition: details.snapshot.vm_definition,
        })
    }

    /// The storage of the new device, and its location.
    async fn new_backing(
        &self,
        request: &RestoreBackup,
        name: &str,
        original: Option<&Device>,
        backup: &BackupInfo,
        block_size: u32,
    ) -> Result<(Backing, PathBuf), Problem> {
        let (size, read_only) = (backup.size, false);
        let path = match (
            &request.path,
            &request.pool,
            original.map(|device| &device.backing),
        ) {
            (Some(_), Some(_), _) => {
                return Err(problem!(InvalidRequest, "give either a path or a pool"));
            }
            (None, Some(pool), _) | (None, None, Some(Backing::Rbd { pool, .. })) => {
                let (pool, image) = (pool.clone(), name.to_owned());
                let location = Path::new(&pool).join(name);
                return Ok((
                    Backing::Rbd {
                        pool,
                        image,
                        id: None,
                        size,
                        block_size,
                        read_only,
                    },
                    location,
                ));
            }
            (Some(path), None, _) => path.clone(),
            (None, None, _) => self.default_path(name, original, backup).await?,
        };
        let backing = Backing::Image {
            path: path.clone(),
            size,
            provisioning: Provisioning::Thin,
            block_size,
            read_only,
        };
        Ok((backing, path))
    }

    /// `NAME.img`, or `NAME-ID.img` if that is taken. The original's own path counts as taken: its disk may return.
    async fn default_path(
        &self,
        name: &str,
        original: Option<&Device>,
        backup: &BackupInfo,
    ) -> Result<PathBuf, Problem> {
        // The caller's check of the device refuses a name that is not a plain file name.
        let stem = format!("{name}-{}", backup.short_id());
        let files = [format!("{name}.img"), format!("{stem}.img")];
        let last = format!("{stem}-{}.img", jiff::Timestamp::now().as_millisecond());
        let original = match original.map(|device| &device.backing) {
            Some(Backing::Image { path, .. }) => Some(path.clone()),
            _ => None,
        };
        let found = self.admin.look(move |admin| {
            let directory = match &original {
                Some(path)
                    if admin
                        .paths()
                        .look(path, is_on_mounted_disk)
                        .unwrap_or(false) =>
                {
                    path.with_file_name("")
                }
                _ => admin.data_dir().images()?,
            };
            for path in files.map(|file| directory.join(file)) {
                if original.as_ref() != Some(&path) && !admin.paths().look(&path, is_taken)? {
                    return Ok(path);
                }
            }
            Ok(directory.join(last))
        });
        found.await
    }

    /// Puts the VM definition of a backup into the task's report.
    #[boxed::future]
    pub async fn report_definition(&self, backup: &BackupInfo) -> Result<(), Problem> {
        let definition = self.details(backup).await?.snapshot.vm_definition;
        self.task.report(|report| report.vm_definition = definition);
        Ok(())
    }

    async fn details(&self, backup: &BackupInfo) -> Result<Details, Problem> {
        let id = backup.id.clone();
        let Outcome::Described(details) = self.worker.run(Operation::Describe { id }).await? else {
            return Err(unexpected());
        };
        serde_json::from_value(details).map_err(|error| {
            problem!(
                Refused,
                "invalid device properties in the backup's manifest: {error}"
            )
            .next("use the release that made the backup, or restore it with restic")
        })
    }

    /// Writes the image. It exists only if this succeeds. Returns `None` for an RBD image.
    #[boxed::future]
    pub async fn restore(
        &self,
        restore: &Restore,
        observer: disk::ImageObserver,
    ) -> Result<Option<FileId>, Problem> {
        let (path, size, id) = (
            restore.path.clone(),
            restore.backup.size,
            restore.backup.id.clone(),
        );
        let key = restore
            .key
            .as_ref()
            .map(|key| Key::from_text(key.expose_secret().as_bytes()));
        let key = key.transpose().map_err(|error| tasks::internal(&error))?;
        let (backing, service) = (
            restore.device.backing.clone(),
            self.admin.san().running().cloned(),
        );
        let operation = Operation::Restore {
            id,
            test: false,
            salvage: restore.salvage,
        };
        let record_loss = self.loss_recorder(restore);
        let restored = self.worker.start(move |session| {
            let mut result = Ok(());
            let fill = |write: WriteAt<'_>| {
                let mut image = Image { write, covered: 0 };
                result = match session.serve(operation, &mut image) {
                    Ok(Outcome::Restored { lost, .. }) if image.covered == size => {
                        record_loss(lost)
                    }
                    Ok(_) => Err(unexpected()),
                    Err(problem) => Err(problem),
                };
                result.is_ok()
            };
            let file = if let Backing::Rbd { pool, image, .. } = backing {
                let service = service.ok_or_else(errors::no_ceph)?;
                let written =
                    service.write_rbd_image(&pool, &image, size, key.as_ref(), |writer| {
                        fill(&mut |offset, data| writer.write_at(offset, data))
                    });
                written
                    .map(|()| None)
                    .map_err(|error| errors::snapshot(&error))
            } else {
                let write =
                    |it: &mut disk::ImageWriter| fill(&mut |at, data| it.write_at(at, data));
                let written =
                    observer.during(|| disk::write_image(&path, size, key.as_ref(), write));
                written.map(Some).map_err(|error| {
                    errors::provision(&error.into())
                        .next("give another device name, or another image file with --path")
                })
            };
            result.and(file)
        });
        restored.await
    }

    /// Records lost ranges. This must happen before the image gets its name, because the task then stores its goal. Blocks.
    fn loss_recorder(
        &self,
        restore: &Restore,
    ) -> impl Fn(Vec<Range<u64>>) -> Result<(), Problem> + use<> {
        let (admin, results) = (self.admin.clone(), std::sync::Arc::clone(&self.results));
        let (task, naa) = (self.task.clone(), restore.device.naa);
        let known = restore.others.iter();
        let newest = known.fold(restore.backup.created, |time, it| time.max(it.created));
        move |lost| {
            if let Some(naa) = naa.filter(|_| !lost.is_empty()) {
                // New backups of the device will have the zeros, and must not displace those with the lost data.
                let time = newest.max(jiff::Timestamp::now());
                for repository in &admin.current()?.document.repositories {
                    results.edit(repository, |it| it.integrity.hold(naa.to_string(), time));
                }
                results.save_now(&admin);
            }
            let warning = lost.first().map(|_| "lost data reads as zeros".to_owned());
            task.warn(Vec::from_iter(warning));
            let lost = lost.into_iter().map(|range| LostRange {
                offset: range.start,
                length: range.end - range.start,
            });
            task.report(|report| report.lost.extend(lost));
            Ok(())
        }
    }

    /// Reports a restore whose device is in the settings. Fails if the device has zeros in place of lost data.
    pub fn report_restore(&self, restore: Restore) -> Result<(), Problem> {
        let what = format!(
            "only a part was restored. Device {} now has the intact data, and zeros in the lost ranges",
            restore.device.name
        );
        let next =
            "check the file system on the device before you use it, or restore another backup";
        self.summarize_restore(restore);
        let mut result = Ok(());
        self.task.report(|report| {
            if !report.lost.is_empty() {
                let problem = Problem::new(Code::Internal, what).next(next);
                let lines = report.summary.iter().cloned();
                result = Err(lines.fold(problem, Problem::detail));
            }
        });
        result
    }

    fn summarize_restore(&self, restore: Restore) {
        let Restore { backup, device, .. } = restore;
        let mut lost = Vec::new();
        self.task.report(|report| lost.clone_from(&report.lost));
        let mut what = format!(
            "restored backup {} of {} from {} {} device {} ({})",
            backup.short_id(),
            backup.device,
            backup.created.strftime("%F %T UTC"),
            if restore.replaces.is_some() {
                "into"
            } else {
                "as"
            },
            device.name,
            restore.path.display()
        );
        if !lost.is_empty() {
            let bytes = user_text::size::show(lost.iter().map(|range| range.length).sum());
            what = format!("partly {what}: {bytes} is lost and reads as zeros");
        }
        let has_damage = self.view().is_ok_and(|view| view.damage.is_some());
        if lost.is_empty() && has_damage {
            what += "; its data is complete, although the repository is damaged";
        }
        self.announce("backup-restored", &device.name, what, &[backup]);
        self.task.report(|report| {
            let line = |range: &LostRange| {
                format!("lost: {} bytes at offset {}", range.length, range.offset)
            };
            report
                .summary
                .extend(lost.iter().take(limits::NAMED_MAX).map(line));
            if lost.len() > limits::NAMED_MAX {
                report.summary.push(format!(
                    "the task's JSON report lists all {} lost ranges",
                    lost.len()
                ));
            }
            if !lost.is_empty() {
                report.summary.extend(hold_note(&restore.others));
            }
            report.summary.extend(restore.notes);
            report.device = Some(device.name);
            report.vm_definition = restore.vm_definition;
        });
        self.warn_if_damaged();
    }
}

fn is_taken(path: &Path) -> bool {
    path.exists() || disk::document_of_image(path).exists()
}

/// False if the image's directory may be the mount point of a disk that is not mounted. Blocks.
fn is_on_mounted_disk(image: &Path) -> bool {
    let directory = image.with_file_name("");
    let device = |path: &Path| path.metadata().ok().map(|it| it.dev());
    let mut files = directory.read_dir().into_iter().flatten().flatten();
    is_taken(image)
        || device(&directory) != device(&directory.join(".."))
        || files.any(|file| disk::document_of_image(&file.path()).exists())
}

/// Names the backup and the point in time that it holds.
fn describe(backup: &BackupInfo) -> String {
    format!(
        "backup {} from {}",
        backup.short_id(),
        backup.created.strftime("%F %T UTC")
    )
}

fn hold_note(others: &[BackupInfo]) -> Option<String> {
    let newest = describe(others.iter().rfind(|other| !other.damaged)?);
    Some(format!(
        "{newest} has no known damage, and may have the lost data. The device's other backups are held until you delete them with `sanctum backup prune ID`"
    ))
}

/// If a lost device was created again, its name selects the backups of the new, possibly empty device.
fn namesake_note(
    backups: &[BackupInfo],
    backup: &BackupInfo,
    request: &RestoreBackup,
) -> Result<Option<String>, Problem> {
    let others = backups
        .iter()
        .filter(|other| other.device == request.backup && other.naa != backup.naa);
    let Some(other) = others.max_by_key(|other| other.host == backup.host) else {
        return Ok(None);
    };
    let note = format!(
        "another device named {} on {} has {}",
        other.device,
        other.host,
        describe(other)
    );
    if request.in_place && other.host == backup.host {
        let what = format!(
            "the name is ambiguous: it selects {}, but {note}",
            describe(backup)
        );
        let name = request.name.as_ref().unwrap_or(&backup.device);
        return Err(Problem::new(Code::InvalidRequest, what).next(format!(
            "choose one with `sanctum backup restore ID {name} --in-place`"
        )));
    }
    Ok(Some(note))
}

fn parse_naa(text: &str) -> Result<Naa, Problem> {
    text.parse()
        .map_err(|reason: String| Problem::new(Code::Refused, reason))
}

fn new_device(name: String, backing: Backing, details: &Details) -> Device {
    Device {
        physical_blocks: details.physical_blocks,
        spc3: details.spc3,
        reservations_by: details.reservations_by,
        // An initiator can have written data that looks like the header of another image format.
        force_raw: !backing.is_rbd(),
        ..Device::new(name, backing)
    }
}

/// A schedule that stays on a damaged device reports success, and expires the device's good backups.
fn schedule_notes(schedules: &[Schedule], original: &str) -> Vec<String> {
    let note = |schedule: &Schedule| {
        format!(
            "schedule {0} still covers {original}; if the new device replaces it, change the devices with `sanctum schedule set {0}`",
            schedule.name
        )
    };
    let covers = |schedule: &&Schedule| schedule.devices.iter().any(|name| name == original);
    schedules.iter().filter(covers).map(note).collect()
}

/// Names the backups that are consistent with `backup`.
fn group_notes(backups: &[BackupInfo], backup: &BackupInfo, members: &[String]) -> Vec<String> {
    let note = |member: &String| match backups
        .iter()
        .find(|other| other.group == backup.group && other.device == *member)
    {
        Some(other) => format!(
            "its consistency group also has backup {} of {member}",
            other.short_id()
        ),
        None => format!(
            "its consistency group is incomplete: {member} has no backup from the same time"
        ),
    };
    members
        .iter()
        .filter(|member| **member != backup.device)
        .map(note)
        .collect()
}

type WriteAt<'a> = &'a mut dyn FnMut(u64, &[u8]) -> io::Result<()>;

/// Receives the worker's data, and counts the bytes that were written or are zero.
struct Image<'a> {
    write: WriteAt<'a>,
    covered: u64,
}

impl Handler for Image<'_> {
    fn write(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        (self.write)(offset, data)?;
        self.covered = self.covered.saturating_add(data.len() as u64);
        Ok(())
    }

    fn zero(&mut self, bytes: Range<u64>) -> io::Result<()> {
        self.covered = self
            .covered
            .saturating_add(bytes.end.saturating_sub(bytes.start));
        Ok(())
    }
}
