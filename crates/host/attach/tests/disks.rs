//! What is done to disks, on real loop devices. As root only: what a machine lacks is said, and
//! nothing is claimed.

#![expect(
    clippy::unwrap_used,
    reason = "a test ends where something is not as it should be"
)]

use std::fs::{File, OpenOptions};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use attach::disks::{
    FileSystem, Initialize, InitializeError, Initialized, Known, Refusal, Wipe, Zeroing, find,
    initialize, list, look, wipe,
};

const MIB: u64 = 1 << 20;

fn run(words: &[&str]) -> String {
    let (tool, args) = words.split_first().unwrap();
    let done = Command::new(tool).args(args).output().unwrap();
    let err = String::from_utf8_lossy(&done.stderr).into_owned();
    assert!(done.status.success(), "{words:?}: {err}");
    String::from_utf8(done.stdout).unwrap().trim().to_owned()
}

/// A loop device, given back at the end.
struct Loop {
    node: PathBuf,
    name: String,
    dir: tempfile::TempDir,
}

impl Loop {
    fn new(size: u64) -> Option<Self> {
        if !rustix::process::geteuid().is_root() || !Path::new("/dev/loop-control").exists() {
            eprintln!("skipped: loop devices need root");
            return None;
        }
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("disk");
        File::create(&path).unwrap().set_len(size).unwrap();
        let node = run(&["losetup", "--find", "--show", path.to_str().unwrap()]);
        let name = node.trim_start_matches("/dev/").to_owned();
        let node = PathBuf::from(node);
        Some(Self { node, name, dir })
    }

    fn mount(&self, partition: &Path) -> Mounted {
        let at = self.dir.path().join("mnt");
        std::fs::create_dir_all(&at).unwrap();
        run(&["mount", partition.to_str().unwrap(), at.to_str().unwrap()]);
        Mounted(at)
    }

    fn init(&self, wish: &Initialize) -> Result<Initialized, InitializeError> {
        initialize(&self.name, &Vec::new, wish, &mut |_| true)
    }

    fn refused(&self, wish: &Initialize) -> Refusal {
        match self.init(wish).unwrap_err() {
            InitializeError::Refused(refusal) => refusal,
            other => panic!("{other}"),
        }
    }
}

impl Drop for Loop {
    fn drop(&mut self) {
        let node = self.node.to_str().unwrap().to_owned();
        let _ = Command::new("partx").args(["-d", &node]).output();
        let _ = Command::new("losetup").args(["-d", &node]).output();
    }
}

struct Mounted(PathBuf);

impl Drop for Mounted {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg(&self.0).output();
    }
}

fn wish(destroy: Option<&str>) -> Initialize {
    Initialize {
        destroy: destroy.map(str::to_owned),
        ..Initialize::default()
    }
}

#[test]
fn initialized_mounted_and_refused_then() {
    let Some(disk) = Loop::new(64 * MIB) else {
        return;
    };
    assert!(look(&disk.name, &[]).unwrap().is_blank());
    let label = Some("data-1".to_owned());
    let with_label = Initialize {
        label,
        expect_size: Some(64 * MIB),
        ..Initialize::default()
    };
    let made = disk.init(&with_label).unwrap();
    assert_eq!(made.file_system, FileSystem::Ext4);
    assert_eq!(made.label.as_deref(), Some("data-1"));
    let seen = look(&disk.name, &[]).unwrap();
    assert_eq!(seen.contents.table.as_deref(), Some("gpt"));
    assert_eq!((seen.partitions.len(), seen.partitions[0].start), (1, MIB));
    let text = format!("partitions {}p1 (ext4 `data-1`)", disk.name);
    assert_eq!(seen.words(), Some(text));
    {
        let mounted = disk.mount(&made.partition);
        std::fs::write(mounted.0.join("a"), "hello").unwrap();
        // Mounted: no word helps.
        let refusal = disk.refused(&wish(Some(&disk.name)));
        assert!(matches!(refusal, Refusal::Mounted { .. }), "{refusal}");
        assert!(
            refusal.to_string().contains(mounted.0.to_str().unwrap()),
            "{refusal}"
        );
    }
    run(&["fsck.ext4", "-n", "-f", made.partition.to_str().unwrap()]);
    let refusal = disk.refused(&wish(None));
    assert!(matches!(refusal, Refusal::HoldsData { .. }), "{refusal}");
    let refusal = disk.refused(&wish(Some("another")));
    assert!(matches!(refusal, Refusal::OtherDisk { .. }), "{refusal}");
    let again = disk.init(&wish(Some(&disk.name))).unwrap();
    assert_ne!(again.uuid, made.uuid);
    assert_eq!(again.label, None);
}

#[test]
fn xfs_and_what_is_too_small_for_it() {
    let Some(disk) = Loop::new(64 * MIB) else {
        return;
    };
    let xfs = Initialize {
        file_system: FileSystem::Xfs,
        ..Initialize::default()
    };
    let refusal = disk.refused(&xfs);
    assert!(matches!(refusal, Refusal::TooSmall { .. }), "{refusal}");
    let Some(disk) = Loop::new(320 * MIB) else {
        return;
    };
    let made = disk.init(&xfs).unwrap();
    let mounted = disk.mount(&made.partition);
    std::fs::write(mounted.0.join("a"), "hello").unwrap();
}

#[test]
fn taken_reserved_or_of_another_size_is_refused() {
    let Some(disk) = Loop::new(64 * MIB) else {
        return;
    };
    let other_size = Initialize {
        expect_size: Some(MIB),
        ..Initialize::default()
    };
    assert!(matches!(
        disk.refused(&other_size),
        Refusal::OtherSize { .. }
    ));
    let excl = rustix::fs::OFlags::EXCL.bits().cast_signed();
    let held = OpenOptions::new()
        .read(true)
        .custom_flags(excl)
        .open(&disk.node);
    let refusal = disk.refused(&wish(None));
    assert!(matches!(refusal, Refusal::Busy { .. }), "{refusal}");
    drop(held);
    let known = Known {
        device: disk.name.clone(),
        paths: (1, 1),
        reserved_by_other: true,
        holder: Some("key 0x7".to_owned()),
        ..Known::default()
    };
    let told = initialize(
        &disk.name,
        &|| vec![known.clone()],
        &wish(None),
        &mut |_| true,
    );
    let told = told.unwrap_err().to_string();
    assert!(
        told.ends_with("reserved by another host: key 0x7; nothing was changed"),
        "{told}"
    );
    // It is reserved between the first look and the second.
    let looks = std::cell::Cell::new(0);
    let later = || {
        looks.set(looks.get() + 1);
        let mut known = known.clone();
        known.reserved_by_other = looks.get() > 1;
        vec![known]
    };
    let told = initialize(&disk.name, &later, &wish(None), &mut |_| true);
    let told = told.unwrap_err().to_string();
    assert!(told.contains("reserved by another host"), "{told}");
    assert!(look(&disk.name, &[]).unwrap().is_blank());
}

#[test]
fn ended_by_request_it_says_where_it_is() {
    let Some(disk) = Loop::new(64 * MIB) else {
        return;
    };
    for (step, state) in [
        ("removing old signatures", "nothing was changed"),
        ("writing the partition table", "partly erased"),
        ("creating the file system", "no usable file system"),
    ] {
        let ended = initialize(&disk.name, &Vec::new, &wish(Some(&disk.name)), &mut |at| {
            at != step
        });
        let told = ended.unwrap_err().to_string();
        assert!(told.contains(state), "{step}: {told}");
    }
    disk.init(&wish(Some(&disk.name))).unwrap();
}

#[test]
fn wiped_to_its_last_byte() {
    let Some(disk) = Loop::new(64 * MIB) else {
        return;
    };
    disk.init(&wish(None)).unwrap();
    let part = look(&disk.name, &[]).unwrap().partitions.remove(0);
    assert_eq!(part.contents.holds.as_deref(), Some("ext4"));
    let mut all = Wipe::default();
    let refused = wipe(&disk.name, &Vec::new, &all, &mut |_, _| true);
    assert!(refused.unwrap_err().to_string().contains("contains data"));
    all.destroy = Some(disk.name.clone());
    all.zeroing = Zeroing::Zero;
    let mut told = Vec::new();
    wipe(&disk.name, &Vec::new, &all, &mut |done, size| {
        told.push((done, size));
        true
    })
    .unwrap();
    assert_eq!(told.last(), Some(&(64 * MIB, 64 * MIB)));
    let seen = look(&disk.name, &[]).unwrap();
    assert!(seen.is_blank() && seen.partitions.is_empty());
    let bytes = std::fs::read(&disk.node).unwrap();
    assert!(bytes.iter().all(|byte| *byte == 0));
    // Blank it is, and everything on it goes all the same: that is said, too.
    let refused = wipe(&disk.name, &Vec::new, &Wipe::default(), &mut |_, _| true);
    assert!(refused.unwrap_err().to_string().contains("not confirmed"));
}

#[test]
fn found_by_each_of_its_names() {
    let Some(disk) = Loop::new(64 * MIB) else {
        return;
    };
    let known = [Known {
        attachment: "a-1".to_owned(),
        device: disk.name.clone(),
        serial: "s-1".to_owned(),
        identity: "naa.1".to_owned(),
        ..Known::default()
    }];
    for name in [
        disk.name.as_str(),
        disk.node.to_str().unwrap(),
        "a-1",
        "s-1",
        "naa.1",
    ] {
        assert_eq!(find(name, &known).unwrap(), disk.name);
    }
    assert!(
        list(&known, false)
            .unwrap()
            .iter()
            .any(|seen| seen.name == disk.name)
    );
    assert!(
        list(&[], false)
            .unwrap()
            .iter()
            .all(|seen| seen.name != disk.name)
    );
    assert!(
        list(&[], true)
            .unwrap()
            .iter()
            .any(|seen| seen.name == disk.name)
    );
}
