//! The operations on RBD images, with a real Ceph cluster.
//!
//! Other hosts can use an image while this one is down, so a restart deletes none. The task must name what is left.

use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use api::task::Task;
use api::view::DeviceState;
use api::{Code, Result, problem};
use changes::Admin;
use changes::testing::by;
use ring::Buffer;
use san_config::Backing;
use serde_json::{Value, json};
use step_driver::{Fault, Scenario, Steps};
use tasks::Tasks;
use tempfile::TempDir;

use super::{MIB, Operation, Started, backups, body, create_device, finish};
use crate::ceph_access::retry;
use crate::requests::snapshots;
use crate::{SanOps, devices, limits};

/// Runs a cluster until its standard input closes. Prints why it cannot, or else an empty line.
const CLUSTER: &str = "
import pathlib, sys
from ceph.cluster import Ceph, unavailable
if unavailable():
    sys.exit(print(unavailable()))
with Ceph(pathlib.Path(sys.argv[1])):
    print(flush=True)
    sys.stdin.read()
";

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Request {
    Create,
    Delete,
    Snapshot,
    DeleteSnapshot,
    RollBack,
    Clone,
    Restore,
    RestoreInPlace,
}

struct OnCeph {
    conf: PathBuf,
    pool: ceph::Pool,
    request: Request,
}

/// The sites share a pool, so their names begin with that of their directory.
fn name(ops: &SanOps, stem: &str) -> String {
    let site = ops.data_dir().path().parent().unwrap().file_name().unwrap();
    format!("{}-{stem}", site.to_str().unwrap().to_lowercase())
}

fn add(ops: &SanOps, stem: &str, backing: &Value) -> Started {
    let (ops, new) = (
        ops.clone(),
        json!({"name": name(ops, stem), "backing": backing}),
    );
    Box::pin(async { Ok(Some(devices::add(ops, by(), body(new)).await?.task)) })
}

/// Waits until a device is served, or closed by an unfinished restore.
async fn is_served(ops: &SanOps, device: &str) -> bool {
    let state = || async {
        match ops.san().device(device).unwrap().state {
            DeviceState::NotReady { reason } if reason.contains("out of service") => Ok(false),
            DeviceState::NotReady { reason } => Err(problem!(Busy, "{reason}")),
            _ => Ok(true),
        }
    };
    retry(Code::Busy, limits::GATEWAY_READY_TIME_MAX, state)
        .await
        .unwrap()
}

fn take_snapshot(ops: &SanOps) -> Started {
    let new = body(json!({"devices": [name(ops, "disk")], "name": "one"}));
    let task = snapshots::add(Admin::clone(ops), by(), new);
    Box::pin(async { task.await.map(Some) })
}

impl OnCeph {
    async fn write(&self, image: &str, text: &[u8]) {
        let (image, mut data) = (
            self.pool.open_image(image, false).unwrap(),
            Buffer::zeroed(512),
        );
        data[..text.len()].copy_from_slice(text);
        image.lock().unwrap();
        image.write(0, 512, data).await.unwrap();
        image.unlock().unwrap();
    }

    fn naa(&self, image: &str) -> Value {
        let id = self.pool.open_image(image, true).unwrap().id().unwrap();
        let stored = self.pool.read_map(&ceph::lun_object(&id)).unwrap();
        serde_json::from_slice::<Value>(&stored["state"]).unwrap()["naa"].take()
    }

    fn images(&self, ops: &SanOps) -> Vec<String> {
        let keys = self.pool.read_map("rbd_directory").unwrap().into_keys();
        let names = keys.filter_map(|key| Some(key.strip_prefix("name_")?.to_owned()));
        names.filter(|it| it.starts_with(&name(ops, ""))).collect()
    }
}

impl Scenario for OnCeph {
    type Site = TempDir;
    type Service = SanOps;
    const FAULTS: &[Fault] = &[Fault::Fail, Fault::Interrupt];
    const SIMULATES_TIME: bool = false;

    /// The device `disk`, with a snapshot or a backup if the request needs one.
    async fn prepare(&self) -> TempDir {
        let site = TempDir::with_prefix_in("rbd", "/dev/shm").unwrap();
        let (ops, _) = self.boot(&site, Steps::default()).await;
        let disk = name(&ops, "disk");
        self.pool.create_image(&disk, MIB).unwrap();
        self.write(&disk, b"data").await;
        let backing = json!({"kind": "rbd", "pool": "rbd", "ceph": {"conf": self.conf}});
        finish(&ops, add(&ops, "disk", &backing)).await;
        match self.request {
            Request::Create | Request::Delete | Request::Snapshot => {}
            Request::Clone | Request::DeleteSnapshot | Request::RollBack => {
                finish(&ops, take_snapshot(&ops)).await;
            }
            Request::Restore | Request::RestoreInPlace => {
                backups::add_repository(&ops, site.path()).await;
                finish(&ops, backups::back_up(ops.clone(), &disk)).await;
            }
        }
        self.stop(ops).await;
        if self.request == Request::RollBack {
            self.write(&disk, b"next").await;
        }
        site
    }

    async fn boot(&self, site: &TempDir, steps: Steps) -> (SanOps, Tasks) {
        Operation::of(create_device).boot(site, steps).await
    }

    async fn start(&self, ops: &SanOps) -> Result<Option<Task>> {
        let (admin, disk, more) = (Admin::clone(ops), name(ops, "disk"), name(ops, "more"));
        let restore = |how| devices::restore::add(ops.clone(), "nas".into(), by(), body(how));
        match self.request {
            Request::Create => {
                add(
                    ops,
                    "more",
                    &json!({"kind": "rbd", "pool": "rbd", "size": MIB}),
                )
                .await
            }
            Request::Delete => {
                let how = body(json!({"delete_file": true}));
                devices::remove(admin, disk, by(), how).await.map(|_| None)
            }
            Request::Snapshot => take_snapshot(ops).await,
            Request::DeleteSnapshot => snapshots::remove(admin, (disk, "one".into()), by())
                .await
                .map(|()| None),
            Request::RollBack => snapshots::roll_back(admin, (disk, "one".into()), by())
                .await
                .map(Some),
            Request::Clone => {
                let new = body(json!({"name": more}));
                let started = devices::clone::add(admin, (disk, "one".into()), by(), new);
                Ok(Some(started.await?.task))
            }
            Request::Restore => restore(json!({"backup": disk, "name": more}))
                .await
                .map(Some),
            Request::RestoreInPlace => restore(json!({"backup": disk, "in_place": true}))
                .await
                .map(Some),
        }
    }

    async fn observe(&self, ops: &SanOps) -> String {
        let (mut unused, mut all) = (self.images(ops), Vec::new());
        for device in &ops.current().unwrap().document.iscsi.devices {
            let Backing::Rbd { image, .. } = &device.backing else {
                unreachable!()
            };
            unused.retain(|it| it != image);
            let opened = self.pool.open_image(image, true).unwrap();
            let data = opened.read(0, 512, Buffer::zeroed(512)).await.unwrap();
            let is_served = is_served(ops, &device.name).await;
            if *image != device.name && self.naa(image) == self.naa(&device.name) {
                let problem = format!("{:?}", ops.tasks().list().pop().unwrap().problem);
                assert!(problem.contains("the same identity"), "{problem}");
            }
            let stem = device.name.replace(&name(ops, ""), "");
            all.push(format!(
                "{stem} {:?}, replaced: {}, served: {is_served}",
                &data[..4],
                *image != device.name
            ));
        }
        if self.request == Request::RestoreInPlace {
            assert!(
                self.images(ops).contains(&name(ops, "disk")),
                "the previous image is lost"
            );
            unused.retain(|it| *it != name(ops, "disk"));
            // A refused restore keeps its data as a further device.
            all.retain(|it| !it.starts_with("disk-"));
        }
        for image in unused {
            let problem = format!("{:?}", ops.tasks().list().pop().unwrap().problem);
            assert!(problem.contains(&image), "{image} is left over: {problem}");
            self.pool.remove_image(&image).unwrap();
        }
        let snapshot = ops.snapshots().into_iter().find(|it| it.name == "one");
        format!(
            "snapshot {:?}; {}",
            snapshot.map(|it| it.state),
            all.join("; ")
        )
    }

    async fn stop(&self, ops: SanOps) {
        ops.san().shutdown().await.unwrap();
    }

    fn interpret(&self, outcome: Result<()>) -> Result<()> {
        // The task says that the device is gone, and `observe` checks that it names the image.
        let is_deleted = |it: &String| it.ends_with("was deleted");
        outcome.or_else(|it| it.details.iter().any(is_deleted).then_some(()).ok_or(it))
    }

    fn is_unfinished(&self, state: &str) -> bool {
        self.request == Request::RestoreInPlace && state.ends_with("replaced: false, served: false")
    }
}

#[test]
fn create_delete_clone_and_restore() {
    let directory = tempfile::tempdir().unwrap();
    let conf = directory.path().join("ceph/ceph.conf");
    let mut python = Command::new("python3");
    python.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tests"));
    python.args(["-c", CLUSTER]).arg(conf.parent().unwrap());
    let mut cluster = python
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let missing = BufReader::new(cluster.stdout.take().unwrap())
        .lines()
        .next()
        .unwrap()
        .unwrap();
    if missing.is_empty() {
        let client = ceph::Client::connect(&conf, "admin", None).unwrap();
        std::thread::scope(|threads| {
            use Request::{
                Clone, Create, Delete, DeleteSnapshot, Restore, RestoreInPlace, RollBack, Snapshot,
            };
            for request in [
                Create,
                Delete,
                Snapshot,
                DeleteSnapshot,
                RollBack,
                Clone,
                Restore,
                RestoreInPlace,
            ] {
                let (conf, pool) = (conf.clone(), client.pool("rbd").unwrap());
                let thread = std::thread::Builder::new().name(format!("{request:?}"));
                thread
                    .spawn_scoped(threads, move || {
                        step_driver::check(&OnCeph {
                            conf,
                            pool,
                            request,
                        })
                    })
                    .unwrap();
            }
        });
    } else {
        eprintln!("skipped: {missing}");
    }
    assert!(cluster.wait().unwrap().success());
    if std::env::var_os("NEXTEST").is_some() {
        // This is the only test of its process, and Ceph's libraries can abort a normal exit.
        ceph::exit(0);
    }
}
