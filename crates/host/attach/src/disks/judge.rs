//! Whether something may be done to a disk. Pure: it judges what a look has seen.

use super::{Disk, DiskKind};

/// What is to be done.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Wish {
    /// What a person typed to have data destroyed: it must be the disk's serial number, or its
    /// kernel name.
    pub destroy: Option<String>,
    /// The size that the disk must have, in bytes.
    pub expect_size: Option<u64>,
    /// The smallest size that will do, in bytes.
    pub min_size: u64,
    /// Destruction has to be confirmed also where nothing is found.
    pub always_confirm: bool,
}

/// Why something is not done to a disk. Nothing was changed.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum Refusal {
    /// It, or a part of it, is mounted or swapped to.
    #[error("disk {disk} is in use: {}", places.join(", "))]
    Mounted {
        /// The disk.
        disk: String,
        /// What is mounted where.
        places: Vec<String>,
    },
    /// Other devices are made of it.
    #[error("disk {disk} is in use: it is part of {}", holders.join(", "))]
    Held {
        /// The disk.
        disk: String,
        /// Their names.
        holders: Vec<String>,
    },
    /// Somebody has it for himself, in a way that a look does not show.
    #[error("disk {disk} is in use: {user}")]
    Busy {
        /// The disk.
        disk: String,
        /// Who, as far as it is known.
        user: String,
    },
    /// It holds data, and its destruction was not asked for.
    #[error("disk {disk} contains data: {holds}")]
    HoldsData {
        /// The disk.
        disk: String,
        /// What.
        holds: String,
        /// What has to be typed.
        word: String,
    },
    /// Everything on it would go, and that was not asked for.
    #[error("destroying all data on disk {disk} was not confirmed")]
    Unconfirmed {
        /// The disk.
        disk: String,
        /// What has to be typed.
        word: String,
    },
    /// Another disk was confirmed.
    #[error("confirmation `{typed}` does not match disk {disk}: expected `{word}`")]
    OtherDisk {
        /// The disk.
        disk: String,
        /// What was typed.
        typed: String,
        /// What would have been right.
        word: String,
    },
    /// Another host has reserved it.
    #[error("disk {disk} is reserved by another host: {holder}")]
    Reserved {
        /// The disk.
        disk: String,
        /// Who.
        holder: String,
    },
    /// Another host has taken it over.
    #[error("disk {disk} was fenced: {why}")]
    Fenced {
        /// The disk.
        disk: String,
        /// How.
        why: String,
    },
    /// It may not be written.
    #[error("disk {disk} is read-only")]
    ReadOnly {
        /// The disk.
        disk: String,
    },
    /// It has another size.
    #[error("disk {disk} has a size of {found} bytes, not the expected {expected}")]
    OtherSize {
        /// The disk.
        disk: String,
        /// Its size.
        found: u64,
        /// What was expected.
        expected: u64,
    },
    /// It is too small.
    #[error("disk {disk} is too small: it has {found} bytes and needs at least {least}")]
    TooSmall {
        /// The disk.
        disk: String,
        /// Its size.
        found: u64,
        /// What is needed.
        least: u64,
    },
    /// It changed while it was looked at.
    #[error("disk {disk} changed during the check: {what}")]
    Changed {
        /// The disk.
        disk: String,
        /// How.
        what: String,
    },
    /// No path leads to it.
    #[error("all paths to disk {disk} are down")]
    NoPath {
        /// The disk.
        disk: String,
    },
}

impl Refusal {
    /// What a person does about it.
    #[must_use]
    pub fn next_step(&self) -> String {
        match self {
            Self::Mounted { .. } => "unmount the disk with `umount` (`swapoff` for swap), then try again".to_owned(),
            Self::Held { .. } => "deactivate those devices (`vgchange -an`, `mdadm --stop` or `cryptsetup close`), then try again"
                .to_owned(),
            Self::Busy { .. } => "find what uses the disk with `lsof` or `fuser` (it may be mounted in a container), stop it, then try again"
                .to_owned(),
            Self::HoldsData { word, .. } | Self::Unconfirmed { word, .. } => format!(
                "check that the data is no longer needed; to destroy it permanently, add --destroy-data {word}"
            ),
            Self::OtherDisk { .. } => {
                "identify the disk with `sanctum disk list`, then confirm with its serial number, or its name if it has none".to_owned()
            }
            Self::Reserved { .. } => {
                "use the disk on the host that holds the reservation, or release the reservation there; never take \
                 a disk from a host that may still write to it"
                    .to_owned()
            }
            Self::Fenced { .. } => "another host may own the disk; to use it on this host again, run `sanctum disk offline DISK`, then \
             `sanctum disk online DISK`"
                .to_owned(),
            Self::ReadOnly { .. } => "check whether the LUN, its device or the access rule is read-only on the target, then run `sanctum \
             disk rescan DISK`"
                .to_owned(),
            Self::OtherSize { .. } => {
                "check that this is the intended disk: compare its serial number in `sanctum disk list`"
                    .to_owned()
            }
            Self::TooSmall { .. } => {
                "enlarge the LUN on the target and run `sanctum disk rescan DISK`, or choose another file system".to_owned()
            }
            Self::Changed { .. } => "check the disk with `sanctum disk list`, then try again".to_owned(),
            Self::NoPath { .. } => {
                "check the paths with `sanctum initiator sessions`, then try again".to_owned()
            }
        }
    }

    /// Something else uses the disk.
    #[must_use]
    pub const fn in_use(&self) -> bool {
        matches!(
            self,
            Self::Mounted { .. } | Self::Held { .. } | Self::Busy { .. }
        )
    }
}

/// Refuses what is in use: mounted, swapped to, or with devices made of it.
///
/// # Errors
/// By whom.
pub fn refuse_used(disk: &Disk) -> Result<(), Refusal> {
    let name = || disk.name.clone();
    if !disk.mounts.is_empty() {
        let place = |mount: &super::Mount| match mount.at.to_str() {
            Some("swap") => format!("{} is used as swap", mount.device),
            _ => format!("{} is mounted on {}", mount.device, mount.at.display()),
        };
        return Err(Refusal::Mounted {
            disk: name(),
            places: disk.mounts.iter().map(place).collect(),
        });
    }
    if !disk.holders.is_empty() {
        let holders = disk.holders.clone();
        return Err(Refusal::Held {
            disk: name(),
            holders,
        });
    }
    Ok(())
}

/// Refuses what must not be written over.
///
/// # Errors
/// The first reason, the ones that no word of a person mends before those that one does.
pub fn refuse(disk: &Disk, wish: &Wish) -> Result<(), Refusal> {
    let name = || disk.name.clone();
    refuse_used(disk)?;
    if let Some(known) = &disk.known {
        if let Some(why) = &known.fenced {
            let why = why.clone();
            return Err(Refusal::Fenced { disk: name(), why });
        }
        if known.reserved_by_other {
            let holder = known.holder.clone();
            return Err(Refusal::Reserved {
                disk: name(),
                holder: holder.unwrap_or_else(|| "unknown holder".to_owned()),
            });
        }
        if disk.kind == DiskKind::Attached && known.paths.0 == 0 {
            return Err(Refusal::NoPath { disk: name() });
        }
    }
    if disk.read_only {
        return Err(Refusal::ReadOnly { disk: name() });
    }
    if let Some(expected) = wish.expect_size
        && expected != disk.size
    {
        return Err(Refusal::OtherSize {
            disk: name(),
            found: disk.size,
            expected,
        });
    }
    if disk.size < wish.min_size {
        return Err(Refusal::TooSmall {
            disk: name(),
            found: disk.size,
            least: wish.min_size,
        });
    }
    confirmed(disk, wish)
}

/// Whether a person has said in words that what is on the disk may go.
fn confirmed(disk: &Disk, wish: &Wish) -> Result<(), Refusal> {
    let (name, word) = (disk.name.clone(), disk.word().to_owned());
    match &wish.destroy {
        Some(typed) if *typed == disk.word() || *typed == disk.name => Ok(()),
        Some(typed) => Err(Refusal::OtherDisk {
            disk: name,
            typed: typed.clone(),
            word,
        }),
        None => match disk.words() {
            Some(holds) => Err(Refusal::HoldsData {
                disk: name,
                holds,
                word,
            }),
            None if wish.always_confirm => Err(Refusal::Unconfirmed { disk: name, word }),
            None => Ok(()),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Contents, Known, Mount, Partition, Signature};
    use super::*;

    fn disk() -> Disk {
        Disk {
            name: "loop3".to_owned(),
            path: "/dev/loop3".into(),
            number: (7, 3),
            kind: DiskKind::Attached,
            size: 64 << 20,
            block: 512,
            physical_block: 4096,
            read_only: false,
            model: "SANCTUM disk".to_owned(),
            serial: "s-1".to_owned(),
            identity: "naa.1".to_owned(),
            backing_file: None,
            contents: Contents::default(),
            unread: None,
            partitions: Vec::new(),
            mounts: Vec::new(),
            holders: Vec::new(),
            users: Vec::new(),
            known: Some(Known {
                attachment: "a".to_owned(),
                device: "loop3".to_owned(),
                paths: (1, 2),
                ..Known::default()
            }),
        }
    }

    fn refused(change: impl FnOnce(&mut Disk, &mut Wish)) -> String {
        let (mut disk, mut wish) = (disk(), Wish::default());
        change(&mut disk, &mut wish);
        let refusal = refuse(&disk, &wish).unwrap_err();
        assert!(!refusal.next_step().is_empty());
        refusal.to_string()
    }

    #[test]
    fn a_blank_disk_is_taken() {
        assert_eq!(refuse(&disk(), &Wish::default()), Ok(()));
    }

    #[test]
    fn each_reason_has_its_words() {
        let mount = |device: &str, at: &str| Mount {
            device: device.to_owned(),
            at: at.into(),
        };
        let told = [
            (
                refused(|disk, _| disk.mounts = vec![mount("loop3p1", "/mnt"), mount("x", "swap")]),
                "disk loop3 is in use: loop3p1 is mounted on /mnt, x is used as swap",
            ),
            (
                refused(|disk, _| disk.holders = vec!["dm-0".to_owned()]),
                "disk loop3 is in use: it is part of dm-0",
            ),
            (
                refused(|disk, _| disk.contents.holds = Some("LVM2_member".to_owned())),
                "disk loop3 contains data: LVM2_member",
            ),
            (
                refused(|disk, _| {
                    let (kind, offset) = ("zfs_member".to_owned(), 7);
                    disk.contents.signatures.push(Signature { kind, offset });
                }),
                "disk loop3 contains data: zfs_member signature",
            ),
            (
                refused(|disk, _| disk.known.as_mut().unwrap().fenced = Some("x".to_owned())),
                "disk loop3 was fenced: x",
            ),
            (
                refused(|disk, _| {
                    let known = disk.known.as_mut().unwrap();
                    known.reserved_by_other = true;
                    known.holder = Some("key 0x7 of iqn.b".to_owned());
                }),
                "disk loop3 is reserved by another host: key 0x7 of iqn.b",
            ),
            (
                refused(|disk, _| disk.known.as_mut().unwrap().paths.0 = 0),
                "all paths to disk loop3 are down",
            ),
            (
                refused(|disk, _| disk.read_only = true),
                "disk loop3 is read-only",
            ),
            (
                refused(|_, wish| wish.expect_size = Some(7)),
                "disk loop3 has a size of 67108864 bytes, not the expected 7",
            ),
            (
                refused(|_, wish| wish.min_size = 1 << 30),
                "disk loop3 is too small: it has 67108864 bytes and needs at least 1073741824",
            ),
            (
                refused(|_, wish| wish.destroy = Some("s-2".to_owned())),
                "confirmation `s-2` does not match disk loop3: expected `s-1`",
            ),
            (
                refused(|_, wish| wish.always_confirm = true),
                "destroying all data on disk loop3 was not confirmed",
            ),
        ];
        for (said, wanted) in told {
            assert_eq!(said, wanted);
        }
    }

    #[test]
    fn words_destroy_data_and_nothing_else() {
        let mut full = disk();
        full.partitions.push(Partition {
            name: "loop3p1".to_owned(),
            number: 1,
            start: 1 << 20,
            size: 1 << 20,
            contents: Contents::default(),
        });
        let mut wish = Wish::default();
        let told = refuse(&full, &wish).unwrap_err();
        assert_eq!(
            told.to_string(),
            "disk loop3 contains data: partitions loop3p1 (blank)"
        );
        assert!(told.next_step().ends_with("--destroy-data s-1"));
        for word in ["s-1", "loop3"] {
            wish.destroy = Some(word.to_owned());
            assert_eq!(refuse(&full, &wish), Ok(()));
        }
        full.mounts.push(Mount {
            device: "loop3p1".to_owned(),
            at: "/".into(),
        });
        assert!(refuse(&full, &wish).unwrap_err().in_use());
    }
}
