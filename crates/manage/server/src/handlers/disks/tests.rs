//! Runs the formatting and wiping of a loop device under the step driver.
//!
//! Neither can be undone. A partial result must be reported as a failure, and a repetition must complete it.

use std::path::Path;
use std::process::Command;

use changes::testing::{by, serving};
use step_driver::{Fault, Scenario, Steps, check};
use tasks::Tasks;
use tokio::sync::{mpsc, oneshot};

use super::*;

fn tool(line: &str) -> String {
    let mut words = line.split(' ');
    let done = Command::new(words.next().unwrap())
        .args(words)
        .output()
        .unwrap();
    assert!(done.status.success(), "{line}: {done:?}");
    String::from_utf8_lossy(&done.stdout).trim().to_owned()
}

/// A loop device with a file system, and the directory of its file.
struct Site(String, tempfile::TempDir);

impl Drop for Site {
    fn drop(&mut self) {
        for program in ["partx", "losetup"] {
            Command::new(program).args(["-d", &self.0]).output().ok();
        }
    }
}

/// The work on a disk. It asks its second argument before each step.
struct Operation(fn(&str, &dyn Fn() -> bool) -> Result<()>);

impl Scenario for Operation {
    type Site = Site;
    type Service = (Admin, String, Steps);
    const FAULTS: &[Fault] = &[Fault::Fail, Fault::Interrupt];
    const SIMULATES_TIME: bool = false;

    async fn prepare(&self) -> Site {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("disk").display().to_string();
        tool(&format!("mkfs.ext4 -q -L old {file} 32M"));
        Site(tool(&format!("losetup --find --show {file}")), directory)
    }

    async fn boot(&self, site: &Site, steps: Steps) -> (Self::Service, Tasks) {
        let admin = serving(&site.1.path().join("data")).await;
        let tasks = admin.tasks().clone();
        crate::disk_outcome::resume_tasks(&tasks);
        tasks.fail_interrupted();
        ((admin, site.0.replace("/dev/", ""), steps), tasks)
    }

    async fn start(&self, (admin, disk, steps): &Self::Service) -> Result<Option<Task>> {
        let (ask, mut asked) = mpsc::channel::<oneshot::Sender<()>>(1);
        let (steps, work) = (steps.clone(), self.0);
        tokio::spawn(async move {
            while let Some(answer) = asked.recv().await {
                if steps.run("write to the disk", || async {}).await.is_some() {
                    answer.send(()).unwrap();
                }
            }
        });
        let may_continue = move || {
            let (answer, answered) = oneshot::channel();
            ask.blocking_send(answer).is_ok() && answered.blocking_recv().is_ok()
        };
        let action = (TaskKind::Change, "change", "disk-changed");
        let task = run(admin, by(), action, disk.clone(), move |disk, _, _| {
            work(disk, &may_continue)
        });
        task.await.map(Some)
    }

    async fn observe(&self, (_, disk, _): &Self::Service) -> String {
        let contents = disks::look(disk, &[]).unwrap().words();
        let data = std::fs::read(Path::new("/dev").join(disk)).unwrap();
        format!("{contents:?}, zeros: {}", data == vec![0; data.len()]).replace(disk, "")
    }

    async fn stop(&self, (admin, ..): Self::Service) {
        admin.san().shutdown().await.unwrap();
    }

    /// The old file system must not look usable.
    fn is_unfinished(&self, state: &str) -> bool {
        !state.contains("ext4")
    }
}

#[test]
fn format_and_wipe_a_disk() {
    if !rustix::process::geteuid().is_root() || !Path::new("/dev/loop-control").exists() {
        eprintln!("skipped: loop devices need root");
        return;
    }
    check(&Operation(|disk, may_continue| {
        let wish = disks::Initialize {
            destroy: Some(disk.to_owned()),
            ..disks::Initialize::default()
        };
        let made = disks::initialize(disk, &Vec::new, &wish, &mut |_| may_continue());
        made.map(drop).map_err(|error| initialize_trouble(&error))
    }));
    check(&Operation(|disk, may_continue| {
        let wish = disks::Wipe {
            destroy: Some(disk.to_owned()),
            expect_size: None,
            zeroing: disks::Zeroing::Zero,
        };
        let mut report = |done, total| done == total || may_continue();
        let wiped = disks::wipe(disk, &Vec::new, &wish, &mut report);
        wiped.map(drop).map_err(|error| wipe_trouble(&error))
    }));
}
