//! File systems on loop devices.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use cluster::model::Kind;

use crate::testing::{World, is_root, orders, place, run};
use crate::{Orders, Trouble};

/// A disk in a file.
pub(super) struct Loop(pub(super) PathBuf);

impl Loop {
    pub(super) fn new(world: &World, name: &str) -> Option<Self> {
        if !is_root() || !Path::new("/dev/loop-control").exists() {
            eprintln!("skipped: loop devices need root");
            return None;
        }
        let file = world.dir.path().join(name);
        File::create(&file).unwrap().set_len(64 << 20).unwrap();
        run(&format!("mkfs.ext4 -q {}", file.display()));
        Some(Self(
            run(&format!("losetup --find --show {}", file.display())).into(),
        ))
    }
}

impl Drop for Loop {
    fn drop(&mut self) {
        // What a failed test has left mounted.
        let _ = Command::new("umount")
            .arg("--all-targets")
            .arg(&self.0)
            .output();
        let _ = Command::new("losetup")
            .arg("--detach")
            .arg(&self.0)
            .output();
    }
}

pub(super) fn file_system(at: &Path) -> Orders {
    orders(
        "data",
        Kind::FileSystem {
            on: "disk".to_owned(),
            mount: at.to_owned(),
            format: None,
            options: "noatime".to_owned(),
        },
    )
}

#[tokio::test]
async fn it_is_mounted_watched_and_taken_down() {
    let mut world = World::new();
    let Some(disk) = Loop::new(&world, "disk") else {
        return;
    };
    world.has_disk("disk", &disk.0);
    let at = world.dir.path().join("srv/data");
    world.host.start(file_system(&at)).await.unwrap();
    world.again();
    world.host.start(file_system(&at)).await.unwrap();
    fs::write(at.join("file"), "kept").unwrap();
    world.host.look(&place("data"), true).await.unwrap();

    // Somebody is in it: told first, and ended only by force.
    let mut user = Command::new("sleep")
        .arg("1000")
        .current_dir(&at)
        .spawn()
        .unwrap();
    let busy = world
        .host
        .stop(&place("data"))
        .await
        .unwrap_err()
        .to_string();
    assert!(
        busy.contains(&format!("in use by sleep ({})", user.id())),
        "{busy}"
    );
    world.host.kill(&place("data")).await.unwrap();
    assert!(!user.wait().unwrap().success());
    assert!(!at.join("file").exists());

    world.host.start(file_system(&at)).await.unwrap();
    assert_eq!(fs::read_to_string(at.join("file")).unwrap(), "kept");
    world.host.stop(&place("data")).await.unwrap();
    assert_eq!(
        run("findmnt -n -l -o TARGET")
            .matches(at.to_str().unwrap())
            .count(),
        0
    );
}

#[tokio::test]
async fn what_is_not_ours_stays() {
    let world = World::new();
    let Some(disk) = Loop::new(&world, "disk") else {
        return;
    };
    let Some(other) = Loop::new(&world, "other") else {
        return;
    };
    world.has_disk("disk", &disk.0);
    let at = world.dir.path().join("at");
    fs::create_dir(&at).unwrap();
    run(&format!("mount {} {}", other.0.display(), at.display()));
    let refused = world.host.start(file_system(&at)).await.unwrap_err();
    assert!(matches!(refused, Trouble::Occupied { .. }), "{refused}");
    assert!(refused.lasting());
    world.host.kill(&place("data")).await.unwrap();
    assert!(at.join("lost+found").exists());
    run(&format!("umount {}", at.display()));

    // Nor is anything mounted where somebody else could have chosen what it hides.
    let free = tempfile::tempdir().unwrap();
    let refused = world
        .host
        .start(file_system(&free.path().join("at")))
        .await
        .unwrap_err();
    assert!(matches!(refused, Trouble::Untrusted { .. }), "{refused}");
}

#[tokio::test]
async fn one_that_takes_no_writes_is_told() {
    let world = World::new();
    let Some(disk) = Loop::new(&world, "disk") else {
        return;
    };
    world.has_disk("disk", &disk.0);
    let at = world.dir.path().join("at");
    world.host.start(file_system(&at)).await.unwrap();
    run(&format!("mount -o remount,ro {}", at.display()));
    let told = world.host.look(&place("data"), false).await.unwrap_err();
    assert!(matches!(told, Trouble::ReadOnly(_)), "{told}");
    world.host.kill(&place("data")).await.unwrap();
    fs::write(&disk.0, vec![0; 4 << 20]).unwrap();
    let told = world.host.start(file_system(&at)).await.unwrap_err();
    assert!(
        told.to_string()
            .contains("contains nothing, but the role requires ext4 or xfs"),
        "{told}"
    );
    assert!(told.lasting());
}
