//! Sanctum's entries in `/etc/fstab`. Other lines stay as they are.

use std::path::{Path, PathBuf};

use api::Result;
use api::host_setup::HostMount;
use attach::disks::Disk;

use crate::tool;

const FSTAB: &str = "/etc/fstab";
/// The option that marks an entry as Sanctum's.
const MARK: &str = ",x-sanctum";

#[derive(Debug, Eq, PartialEq)]
pub(super) struct Entry {
    pub(super) source: String,
    pub(super) path: PathBuf,
    pub(super) file_system: String,
    pub(super) options: String,
}

/// The types of the file systems that are mounted at a path.
pub(super) fn mounted_at(path: &Path) -> Vec<String> {
    // Only the parent is resolved, because a share can hang.
    let parent = path.parent().and_then(|parent| parent.canonicalize().ok());
    let real = parent
        .unwrap_or_default()
        .join(path.file_name().unwrap_or_default());
    let table = std::fs::read("/proc/self/mounts").unwrap_or_default();
    let kind = |line: &str| match Vec::from_iter(line.split(' '))[..] {
        [_, point, kind, ..] if real == Path::new(point) => Some(kind.to_owned()),
        _ => None,
    };
    String::from_utf8_lossy(&table)
        .lines()
        .filter_map(kind)
        .collect()
}

/// The source and the mount point of every line, also those of the administrator.
pub(super) fn all() -> Result<Vec<(String, PathBuf)>> {
    let pair = |line: &str| match Vec::from_iter(line.split_whitespace())[..] {
        [source, path, ..] if !source.starts_with('#') => {
            Some((source.replace('"', ""), path.into()))
        }
        _ => None,
    };
    Ok(tool::read(FSTAB.as_ref())?
        .unwrap_or_default()
        .lines()
        .filter_map(pair)
        .collect())
}

/// Whether the source of a line is a disk or one of its partitions.
pub(super) fn names(source: &str, disk: &Disk) -> bool {
    let mut parts = disk
        .partitions
        .iter()
        .map(|part| (&part.name, &part.contents))
        .chain([(&disk.name, &disk.contents)]);
    let (key, value) = source.split_once('=').unwrap_or_default();
    let link = if key.is_empty() {
        source.to_owned()
    } else {
        format!("/dev/disk/by-{}/{value}", key.to_lowercase())
    };
    let node = Some(link)
        .filter(|link| link.starts_with("/dev/"))
        .and_then(|link| std::fs::canonicalize(link).ok());
    parts.any(|(name, contents)| {
        node == Some(Path::new("/dev").join(name))
            || key == "UUID" && contents.uuid.as_deref() == Some(value)
            || key == "LABEL" && contents.label.as_deref() == Some(value)
    })
}

impl Entry {
    fn parse(line: &str) -> Option<Self> {
        let [source, path, file_system, options, ..] = Vec::from_iter(line.split_whitespace())[..]
        else {
            return None;
        };
        let options = options
            .strip_suffix(MARK)
            .filter(|_| !source.starts_with('#'))?;
        Some(Self {
            source: source.replace("\\040", " "),
            path: path.into(),
            file_system: file_system.to_owned(),
            options: options.to_owned(),
        })
    }

    pub(super) fn is_mounted(&self) -> bool {
        mounted_at(&self.path).iter().any(|kind| kind != "autofs")
    }

    pub(super) fn unmount(&self) -> Result<()> {
        // A share can lie on its automount point.
        for _ in 0..2 {
            if !mounted_at(&self.path).is_empty() {
                tool::run("umount", &[&self.path.to_string_lossy()])?;
            }
        }
        Ok(())
    }

    pub(super) fn view(&self) -> HostMount {
        HostMount {
            name: self
                .path
                .file_name()
                .unwrap_or_default()
                .to_string_lossy()
                .into_owned(),
            path: self.path.clone(),
            source: self.source.clone(),
            file_system: self.file_system.clone(),
            mounted: self.is_mounted(),
        }
    }
}

pub(super) fn entries() -> Result<Vec<Entry>> {
    Ok(tool::read(FSTAB.as_ref())?
        .unwrap_or_default()
        .lines()
        .filter_map(Entry::parse)
        .collect())
}

/// Adds, replaces or removes the entry of a mount point.
pub(super) fn set(path: &Path, entry: Option<&Entry>) -> Result<()> {
    let text = edited(
        &tool::read(FSTAB.as_ref())?.unwrap_or_default(),
        path,
        entry,
    );
    tool::write(FSTAB.as_ref(), Some(&text), 0o644)?;
    let _ = tool::run("systemctl", &["daemon-reload"]);
    Ok(())
}

fn edited(text: &str, path: &Path, entry: Option<&Entry>) -> String {
    let others = text
        .lines()
        .filter(|line| Entry::parse(line).is_none_or(|other| other.path != path));
    let own = entry.map(
        |Entry {
             source,
             path,
             file_system,
             options,
         }| {
            format!(
                "{} {} {file_system} {options}{MARK} 0 0\n",
                source.replace(' ', "\\040"),
                path.display()
            )
        },
    );
    others.map(|line| format!("{line}\n")).chain(own).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_own_entries_change() {
        let others = "UUID=1 / ext4 defaults 0 1\n# //old/x /srv/sanctum/nas cifs guest,x-sanctum 0 0\n/dev/sdb /srv/sanctum/nas xfs noauto";
        let entry = Entry {
            source: "//nas/VM backups".to_owned(),
            path: "/srv/sanctum/nas".into(),
            file_system: "cifs".to_owned(),
            options: "guest".to_owned(),
        };
        let added = edited(others, &entry.path, Some(&entry));
        assert_eq!(
            added,
            format!("{others}\n//nas/VM\\040backups /srv/sanctum/nas cifs guest,x-sanctum 0 0\n")
        );
        assert_eq!(edited(&added, &entry.path, None), format!("{others}\n"));
        assert_eq!(
            Vec::from_iter(added.lines().filter_map(Entry::parse)),
            [entry]
        );
    }
}
