//! Lists and reads the files on a session's disks. libguestfs replays journals into a temporary overlay.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::files::{FileEntry, FilePart, FilePartState};
use api::{Code, Result, problem};
use tokio::time::{Instant, sleep_until};

use super::disks::{Activity, Disks};
use super::guestfish::{Guestfish, encoded, field, quote};
use crate::limits;

const REPAIR: &str =
    "use another backup or snapshot, or restore the whole disk and repair its file system";
/// Words in the kernel's log that show damage. ext4 skips a damaged part of a folder, and reports it only there.
const DAMAGE: [&str; 5] = [
    "-fs error",
    "EXT4-fs warning",
    "orruption",
    "CRC error",
    "checksum verify failed",
];
/// ntfs-3g shows a deduplicated file, or one that CompactOS has compressed, as a link with this target.
const REPARSE_POINT: &str = "unsupported reparse";
const UNSUPPORTED: &str =
    "uses Windows deduplication, system compression or another unsupported NTFS feature";
/// ext4 logs ten errors in five seconds.
const KERNEL_RATE_LIMIT: std::time::Duration = std::time::Duration::from_secs(6);
const UNREADABLE: &str = "unreadable";

pub(super) struct Reader {
    fish: Guestfish,
    activity: Arc<Activity>,
    /// Each with its name in libguestfs.
    volumes: Vec<(String, FileEntry)>,
    mounted: Option<usize>,
    /// The path and the sorted names of the last folder that was listed.
    folder: (String, Vec<Vec<u8>>),
    /// The kernel's last report of damage.
    damage: Option<String>,
    /// Until then, the kernel may suppress further reports.
    quiet_until: Instant,
}

/// A download in progress.
pub(super) struct Transfer {
    /// The size of a file.
    size: Option<u64>,
    received: u64,
    is_ntfs: bool,
    /// A file whose content is missing from the archive.
    unsupported: Option<String>,
}

impl Transfer {
    pub(super) const fn is_folder(&self) -> bool {
        self.size.is_none()
    }
}

/// `sda1` for `/dev/sda1`, and the device mapper's name for a logical volume.
fn volume_name(device: &str) -> String {
    let (_, name) = device.split_once("/dev/").unwrap_or(("", device));
    name.replace('-', "--").replace('/', "-")
}

impl Reader {
    #[boxed::future]
    pub(super) async fn start(disks: &Disks, activity: Arc<Activity>) -> Result<Self> {
        let mut fish = Guestfish::start(Arc::clone(&activity)).await?;
        for command in [
            "set-backend direct",
            "set-memsize 768",
            "set-autosync false",
            "set-append cryptomgr.notests",
        ] {
            fish.ask(command).await?;
        }
        for disk in &disks.0 {
            let server = quote(format!("server:'unix:{}'", disk.socket.display()));
            fish.ask(&format!(
                "add \"\" readonly:true format:raw protocol:nbd {server} blocksize:{}",
                disk.block_size
            ))
            .await?;
        }
        fish.ask("run").await?;
        // The first list omits encrypted partitions, and the members of incomplete volume groups and arrays.
        let found = fish.ask("list-filesystems").await?;
        let mut devices = BTreeSet::from_iter(
            found
                .lines()
                .filter_map(|line| Some(line.rsplit_once(": ")?.0.to_owned())),
        );
        for command in ["list-partitions", "lvs", "list-devices"] {
            for device in fish.ask(command).await?.lines() {
                if command != "list-devices"
                    || !devices.iter().any(|known| known.starts_with(device))
                {
                    devices.insert(device.to_owned());
                }
            }
        }
        let mut volumes = Vec::new();
        for device in devices.into_iter().take(limits::FILE_PART_ENTRIES) {
            let entry = volume(&mut fish, &device, field(&found, &device)).await;
            volumes.push((device, entry));
        }
        fish.ask("ping-daemon").await?;
        Ok(Self {
            fish,
            activity,
            volumes,
            mounted: None,
            folder: Default::default(),
            damage: None,
            quiet_until: Instant::now(),
        })
    }

    pub(super) const fn is_ready(&self) -> bool {
        self.fish.is_ready
    }

    /// Mounts the file system of a path, and returns the rest of the path.
    async fn enter(&mut self, path: &str) -> Result<String> {
        let path = path.trim_start_matches(['/', '\\']);
        let (name, rest) = path.split_once(['/', '\\']).unwrap_or((path, ""));
        let Some(index) = self.volumes.iter().position(|(_, it)| it.name == name) else {
            let usable = self.volumes.iter().filter(|(_, it)| it.kind != UNREADABLE);
            let names = Vec::from_iter(usable.map(|(_, it)| format!("/{}", it.name))).join(", ");
            return Err(problem!(
                NotFound,
                "a path starts with one of the file systems [{names}]"
            )
            .next("list / to see their types and labels"));
        };
        let (device, entry) = &self.volumes[index];
        if entry.kind == UNREADABLE {
            return Err(problem!(
                Refused,
                "{name} has no readable file system: {}",
                entry.detail
            )
            .next(REPAIR));
        }
        if self.mounted != Some(index) {
            self.mounted = None;
            self.fish.ask("umount-all").await?;
            self.fish
                .ask(&format!("mount-ro {} /", quote(device)))
                .await
                .map_err(|cause| {
                    problem!(
                        Refused,
                        "the file system on {name} is damaged, or too new for the SAN's kernel"
                    )
                    .detail(cause.what)
                    .next(REPAIR)
                })?;
            self.mounted = Some(index);
        }
        if !self.is_ntfs() {
            return Ok(format!("/{rest}"));
        }
        // Windows ignores letter case, but ntfs-3g does not.
        let typed = format!("/{}", rest.replace('\\', "/"));
        if self.stat("lstatns", typed.as_bytes()).await.is_ok() {
            return Ok(typed);
        }
        let found = self
            .fish
            .ask(&format!("case-sensitive-path {}", quote(&typed)))
            .await;
        Ok(found.map_or(typed, |path| path.trim_end_matches('\n').to_owned()))
    }

    fn is_ntfs(&self) -> bool {
        self.mounted
            .is_some_and(|index| self.volumes[index].1.detail.starts_with("ntfs"))
    }

    /// `command` is `lstatns`, or `statns` to follow a link within its file system.
    #[boxed::future]
    async fn stat(&mut self, command: &str, path: &[u8]) -> Result<FileEntry> {
        let output = self
            .fish
            .ask(&format!("{command} {}", quote(path)))
            .await
            .map_err(|problem| {
                match problem.what.ends_with("No such file or directory")
                    || problem.what.ends_with("Not a directory")
                {
                    true if String::from_utf8_lossy(path).contains(char::REPLACEMENT_CHARACTER) => {
                        problem!(NotFound, "the name is not UTF-8")
                            .next("download the folder above it")
                    }
                    true => problem!(NotFound, "no such file or folder")
                        .next("list the folder above it"),
                    false => problem,
                }
            })?;
        let kind = match field(&output, "st_mode")
            .and_then(|mode| mode.parse::<u32>().ok())
            .map(|mode| mode >> 12)
        {
            Some(4) => "folder",
            Some(8) => "file",
            Some(10) => "link",
            _ => "special",
        };
        let detail = match kind {
            "link" => self.fish.ask(&format!("readlink {}", quote(path))).await?,
            _ => String::new(),
        };
        Ok(FileEntry {
            name: String::from_utf8_lossy(
                path.rsplit(|byte| *byte == b'/').next().unwrap_or_default(),
            )
            .into_owned(),
            kind: kind.to_owned(),
            size: field(&output, "st_size")
                .filter(|_| kind == "file")
                .and_then(|it| it.parse().ok()),
            modified: field(&output, "st_mtime_sec").and_then(|it| it.parse().ok()),
            detail: format!("{:.255}", detail.trim_end()),
        })
    }

    /// The path within its file system, and what it leads to.
    async fn find(&mut self, path: &str) -> Result<(String, FileEntry)> {
        sleep_until(self.quiet_until).await;
        let path = self.enter(path).await?;
        let mut entry = self.stat("lstatns", path.as_bytes()).await?;
        if entry.detail.starts_with(REPARSE_POINT) {
            return Err(problem!(Refused, "it {UNSUPPORTED}").next("restore the whole disk"));
        } else if entry.kind == "link" {
            let target = self.stat("statns", path.as_bytes()).await;
            entry = target
                .map_err(|problem| problem.context(&format!("it is a link to {}", entry.detail)))?;
        }
        // Otherwise tar would follow an absolute link into the appliance's own files.
        let real = self.fish.ask(&format!("realpath {}", quote(&path))).await?;
        Ok((real.strip_suffix('\n').unwrap_or(&real).to_owned(), entry))
    }

    #[boxed::future]
    pub(super) async fn list(&mut self, path: &str, number: usize) -> Result<FilePart> {
        let mut part = FilePart {
            state: FilePartState::Last,
            folder: true,
            ..FilePart::default()
        };
        if path.trim_matches(['/', '\\']).is_empty() {
            part.entries
                .extend(self.volumes.iter().map(|(_, entry)| entry.clone()));
            return Ok(part);
        }
        let (inner, entry) = self.find(path).await?;
        if entry.kind != "folder" {
            return Ok(FilePart {
                folder: false,
                entries: vec![entry],
                ..part
            });
        }
        if number == 0 || self.folder.0 != path {
            let output = self
                .fish
                .ask(&encoded(&format!("ls0 {} -", quote(&inner))))
                .await?;
            let names = node::wire::bytes(&output.replace('\n', ""))
                .ok_or_else(|| problem!(Refused, "{output:.500}"))?;
            let names = names
                .split(|byte| *byte == 0)
                .filter(|name| !name.is_empty());
            self.folder = (path.to_owned(), names.map(<[u8]>::to_vec).collect());
            self.folder.1.sort();
        }
        let mut pages = self.folder.1.chunks(limits::FILE_PART_ENTRIES).skip(number);
        let names = pages.next().unwrap_or_default().to_vec();
        if pages.next().is_some() {
            part.state = FilePartState::More;
        }
        for name in names {
            part.entries.push(
                match self
                    .stat("lstatns", &[inner.as_bytes(), b"/", &name].concat())
                    .await
                {
                    Err(problem) if self.is_ready() => FileEntry {
                        name: String::from_utf8_lossy(&name).into_owned(),
                        kind: UNREADABLE.to_owned(),
                        detail: problem.what,
                        ..FileEntry::default()
                    },
                    entry => entry?,
                },
            );
        }
        Ok(part)
    }

    /// Starts a download. Call [`Self::next_data`] until its end.
    #[boxed::future]
    pub(super) async fn download(&mut self, path: &str) -> Result<Transfer> {
        let (path, entry) = self.find(path).await?;
        let command = match entry.kind.as_str() {
            "file" => format!("download {} -", quote(path)),
            "folder" => format!(
                "tar-out {} - numericowner:true xattrs:true acls:true selinux:true",
                quote(path)
            ),
            _ => {
                return Err(problem!(
                    InvalidRequest,
                    "it is a device, pipe or socket, which has no content"
                ));
            }
        };
        self.fish.send(&encoded(&command)).await?;
        Ok(Transfer {
            size: entry.size,
            received: 0,
            is_ntfs: self.is_ntfs(),
            unsupported: None,
        })
    }

    /// The next part in Base64. `None` means that the download is complete.
    #[boxed::future]
    pub(super) async fn next_data(&mut self, transfer: &mut Transfer) -> Result<Option<String>> {
        let Some(line) = self.fish.line().await? else {
            if let Some(name) = &transfer.unsupported {
                return Err(problem!(
                    Refused,
                    "{name} {UNSUPPORTED}, so the archive lacks its content"
                )
                .next("restore the whole disk for such files"));
            }
            return match transfer.size.map_or_else(
                || transfer.received > 0 && transfer.received.is_multiple_of(512),
                |size| size == transfer.received,
            ) {
                true => Ok(None),
                false => Err(
                    problem!(Refused, "the data ended after {} bytes", transfer.received)
                        .next(REPAIR),
                ),
            };
        };
        if line.contains(' ') {
            let output = self.fish.finish(line + "\n").await;
            let cause = output.map_or_else(|problem| problem.what, |text| format!("{text:.200}"));
            return Err(
                problem!(Refused, "some of its data is damaged or unreadable")
                    .detail(cause)
                    .next(REPAIR),
            );
        }
        transfer.received += line.trim_end_matches('=').len() as u64 * 3 / 4;
        if transfer.is_ntfs && transfer.is_folder() && transfer.unsupported.is_none() {
            transfer.unsupported = reparse_point(&node::wire::bytes(&line).unwrap_or_default());
        }
        Ok(Some(line))
    }

    /// Fails a download during which the kernel has found damage. A listing keeps its entries, and gets a warning.
    #[boxed::future]
    pub(super) async fn check_damage(
        &mut self,
        result: Result<FilePart>,
        is_download: bool,
    ) -> Result<FilePart> {
        let log = match self.fish.ask("dmesg").await {
            Ok(log) => log,
            Err(problem) => return result.and(Err(problem)),
        };
        let last = log
            .lines()
            .rfind(|line| DAMAGE.iter().any(|word| line.contains(word)));
        let new = last.filter(|line| self.damage.as_deref() != Some(line));
        let new = new.map(str::to_owned);
        if new.is_some() {
            (self.damage, self.quiet_until) = (new.clone(), Instant::now() + KERNEL_RATE_LIMIT);
        }
        // Read-ahead can fail beside an intact file, but a folder could lack entries.
        let cause = new.or_else(|| {
            self.activity
                .failure()
                .filter(|_| result.as_ref().is_ok_and(|it| it.folder))
        });
        let is_io_error = result
            .as_ref()
            .is_err_and(|it| it.code == Code::Refused && it.next_step.is_empty());
        match result {
            Ok(part) if !is_download => Ok(FilePart {
                warning: cause.map(|it| {
                    format!("the file system is damaged, so the list may be incomplete: {it}")
                }),
                ..part
            }),
            result if cause.is_some() || is_io_error => {
                let causes = result.err().map(|it| it.what).into_iter().chain(cause);
                Err(causes.fold(
                    problem!(Refused, "the file system is damaged").next(REPAIR),
                    api::Problem::detail,
                ))
            }
            result => result,
        }
    }
}

/// Describes a partition or logical volume. `found` is its type in the list of file systems.
async fn volume(fish: &mut Guestfish, device: &str, found: Option<&str>) -> FileEntry {
    let facts = fish
        .ask(&format!("blkid {}", quote(device)))
        .await
        .unwrap_or_default();
    let size = fish
        .ask(&format!("blockdev-getsize64 {}", quote(device)))
        .await
        .unwrap_or_default();
    let label = field(&facts, "LABEL")
        .map(|label| format!(", label {}", label.replace('\\', "")))
        .unwrap_or_default();
    let (kind, detail) = match field(&facts, "TYPE").or(found).unwrap_or("unknown") {
        "unknown" => (
            UNREADABLE,
            "empty, damaged, incomplete or of an unknown type".to_owned(),
        ),
        "LVM2_member" => (
            UNREADABLE,
            "LVM physical volume; its logical volumes are listed separately".to_owned(),
        ),
        kind @ ("crypto_LUKS" | "BitLocker") => (UNREADABLE, format!("encrypted ({kind})")),
        kind if found.is_none() || kind == "swap" => (UNREADABLE, kind.to_owned()),
        kind => ("file-system", format!("{kind}{label}")),
    };
    FileEntry {
        name: volume_name(device),
        kind: kind.to_owned(),
        size: size.trim().parse().ok(),
        modified: None,
        detail,
    }
}

/// The name of a file in these tar blocks that ntfs-3g cannot read.
fn reparse_point(blocks: &[u8]) -> Option<String> {
    let header = blocks
        .as_chunks::<512>()
        .0
        .iter()
        .find(|it| it[156] == b'2' && it[157..].starts_with(REPARSE_POINT.as_bytes()))?;
    Some(String::from_utf8_lossy(&header[..100]).replace('\0', ""))
}
