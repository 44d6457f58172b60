//! Runs the operations that create, delete or replace data under the step driver, on the real data path with image files.

mod backups;
mod rbd;
mod schedules;
mod vm_backups;

use std::fmt::Write;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::LazyLock;

use api::Result;
use api::task::Task;
use boxed::BoxFuture;
use changes::Admin;
use changes::testing::{Faults, by, serving};
use cluster_ops::{ClusterHost, HostOptions};
use host_ops::HostOps;
use node::pool::{NewVolume, Source};
use node::trust::Keyring;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use step_driver::{Fault, Scenario, Steps, drive, outcome};
use tasks::Tasks;
use tempfile::TempDir;

use crate::goal::{self, Goal};
use crate::requests::snapshots;
use crate::{SanOps, devices, luns, pools, requests};

const MIB: u64 = 1 << 20;
const VOLUME: &str = "00000000000000000000000000000001";

static KEYRING: LazyLock<Keyring> = LazyLock::new(|| Keyring::create(&"1".repeat(32)).unwrap());

fn body<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

fn image(name: &str) -> Value {
    json!({"name": name, "backing": {"kind": "image", "size": MIB}, "cache": "write-through"})
}

fn snapshot() -> (String, String) {
    ("disk".to_owned(), "one".to_owned())
}

type Started = BoxFuture<'static, Result<Option<Task>>>;

struct Operation {
    start: fn(SanOps) -> Started,
    /// Text in a state from which the caller repeats the request.
    unfinished: Option<&'static str>,
    /// False plants a fault: nothing cleans up after an interruption.
    resumes: bool,
    /// Whether the site has the repository `nas`, with a backup of `spare`.
    has_backup: bool,
    /// Whether the complete operation reports lost data.
    loses_data: bool,
    /// A further request that prepares the site.
    setup: Option<fn(SanOps) -> Started>,
}

impl Operation {
    const fn of(start: fn(SanOps) -> Started) -> Self {
        Self {
            start,
            unfinished: None,
            resumes: true,
            has_backup: false,
            loses_data: false,
            setup: None,
        }
    }

    fn check(&self) {
        step_driver::check(self);
    }
}

async fn finish(ops: &SanOps, started: Started) {
    if let Some(task) = started.await.unwrap() {
        outcome(ops.tasks(), &task).await.unwrap();
    }
}

/// A cluster repeats a request about volumes if the response is lost.
async fn twice<F: Future<Output = Result<()>>>(request: impl Fn() -> F) -> Result<Option<Task>> {
    request().await?;
    request().await.map(|()| None)
}

async fn create_volume(ops: SanOps, id: &str, source: Source) -> Result<Option<Task>> {
    let volumes = [NewVolume {
        id: id.to_owned(),
        label: "vm".into(),
        size: MIB,
        source,
    }];
    let pool = pools::find(&ops, "main")?;
    twice(|| async {
        while pools::create::create(&ops, &pool, id, &volumes)
            .await?
            .is_some()
        {}
        Ok(())
    })
    .await
}

/// The first three bytes of each image below `directory`, by file name.
fn images(directory: &Path) -> Vec<(String, String)> {
    let files = std::fs::read_dir(directory)
        .into_iter()
        .flatten()
        .map(|entry| entry.unwrap().path());
    let images = files.filter(|path| path.extension().is_some_and(|it| it == "img"));
    let head = |path: &Path| {
        String::from_utf8_lossy(&std::fs::read(path).unwrap()[..3]).replace('\0', "0")
    };
    let mut all = Vec::from_iter(images.map(|path| {
        (
            path.file_name().unwrap().to_str().unwrap().to_owned(),
            head(&path),
        )
    }));
    all.sort();
    all
}

impl Scenario for Operation {
    type Site = TempDir;
    type Service = SanOps;
    const FAULTS: &[Fault] = &[Fault::Fail, Fault::Outage, Fault::Interrupt];
    const SIMULATES_TIME: bool = false;

    /// The device `disk` with the snapshot `one` of older data, the LUN `old`, the device `spare`, and a pool with a volume.
    async fn prepare(&self) -> TempDir {
        let site = tempfile::tempdir_in("/dev/shm")
            .or_else(|_| tempfile::tempdir())
            .unwrap();
        let (ops, tasks) = self.boot(&site, Steps::default()).await;
        for name in ["disk", "spare"] {
            outcome(
                &tasks,
                &devices::add(ops.clone(), by(), body(image(name)))
                    .await
                    .unwrap()
                    .task,
            )
            .await
            .unwrap();
        }
        let lun = json!({"device": image("old"), "target": "iqn.2026-12.example:old", "new_target": {}, "initiators": ["iqn.2026-12.example:a"]});
        outcome(
            &tasks,
            &luns::create(ops.clone(), by(), body(lun))
                .await
                .unwrap()
                .task,
        )
        .await
        .unwrap();
        let file = std::fs::File::options()
            .write(true)
            .open(ops.data_dir().images().unwrap().join("disk.img"))
            .unwrap();
        file.write_all_at(b"old", 0).unwrap();
        let task = snapshots::add(
            Admin::clone(&ops),
            by(),
            body(json!({"devices": ["disk"], "name": "one"})),
        )
        .await;
        outcome(&tasks, &task.unwrap()).await.unwrap();
        file.write_all_at(b"new", 0).unwrap();
        requests::pools::add(
            ops.clone(),
            by(),
            body(json!({"name": "main", "path": site.path().join("pool")})),
        )
        .await
        .unwrap();
        let owner = json!({"name": "site", "id": "1".repeat(32), "tag": 300, "public_key": san_config::info::hex(&KEYRING.signer_public())});
        let granted = ops.edit(by(), "grant".into(), |document| {
            document.iscsi.pools[0].cluster = Some(body(owner));
            Ok(())
        });
        granted.await.unwrap();
        create_volume(ops.clone(), VOLUME, Source::Blank)
            .await
            .unwrap();
        if self.has_backup {
            backups::prepare(&ops, site.path()).await;
        }
        if let Some(setup) = self.setup {
            finish(&ops, setup(ops.clone())).await;
        }
        self.stop(ops).await;
        site
    }

    async fn boot(&self, site: &TempDir, steps: Steps) -> (SanOps, Tasks) {
        let data_dir = site.path().join("data");
        let admin = serving(&data_dir).await;
        admin.inject(Faults(Box::new(move |name| {
            let steps = steps.clone();
            Box::pin(async move { steps.run(name, || async {}).await.is_some() })
        })));
        let options = HostOptions {
            run_dir: data_dir.join("run"),
            data_dir,
            name: "test".to_owned(),
            listen: Vec::new(),
        };
        let cluster = ClusterHost::open(options, tokio::runtime::Handle::current())
            .await
            .unwrap();
        let ops = SanOps::new(HostOps::new(admin, cluster));
        if self.resumes {
            crate::resume_tasks(&ops);
        }
        ops.tasks().fail_interrupted();
        (ops.clone(), ops.tasks().clone())
    }

    async fn start(&self, ops: &SanOps) -> Result<Option<Task>> {
        (self.start)(ops.clone()).await
    }

    async fn observe(&self, ops: &SanOps) -> String {
        let (iscsi, mut text) = (&ops.current().unwrap().document.iscsi, String::new());
        for device in iscsi
            .devices
            .iter()
            .filter(|device| iscsi.pool_of(&device.name).is_none())
        {
            let has_key = device.encryption.as_ref().map(|name| ops.has_secret(name));
            let file = device.backing.path().and_then(Path::file_name);
            write!(text, "device {} {file:?} {has_key:?}; ", device.name).unwrap();
        }
        for target in &iscsi.targets {
            write!(
                text,
                "target with {} LUNs and {} rules; ",
                target.luns.len(),
                target.access.len()
            )
            .unwrap();
        }
        let secrets = Vec::from_iter(
            iscsi
                .accounts
                .iter()
                .map(|account| ops.has_secret(&account.secret)),
        );
        let mut snapshots =
            Vec::from_iter(ops.snapshots().into_iter().map(|it| (it.name, it.state)));
        snapshots.retain(|(name, _)| {
            !name.starts_with("before-rollback") && !name.starts_with(schedules::NAME)
        });
        text += &schedules::observe(ops).await;
        text += &vm_backups::observe(ops);
        if self.has_backup {
            text += &backups::observe(ops).await;
        }
        let own = images(&ops.data_dir().images().unwrap());
        let pooled = images(&ops.data_dir().path().with_file_name("pool"));
        let volumes = Vec::from_iter(
            iscsi
                .pools
                .iter()
                .flat_map(|pool| pool.devices(iscsi))
                .map(|(_, device)| san_config::pool::volume_size(device)),
        );
        let text = text
            + &format!(
                "secrets {secrets:?}; snapshots {snapshots:?}; images {own:?}; {} pool with volumes {volumes:?} in {} files",
                iscsi.pools.len(),
                pooled.len()
            );
        // The name of a restored image has the backup's random ID.
        let name = own.iter().find(|(name, _)| name.starts_with("spare-"));
        name.map_or_else(
            || text.clone(),
            |(name, _)| text.replace(name, "restored.img"),
        )
    }

    async fn stop(&self, ops: SanOps) {
        ops.san().shutdown().await.unwrap();
    }

    fn interpret(&self, outcome: Result<()>) -> Result<()> {
        match outcome {
            Ok(()) if self.loses_data => panic!("the task hides a loss of data"),
            Err(problem) if self.loses_data && problem.what.contains("only a part") => Ok(()),
            outcome => outcome,
        }
    }

    fn is_unfinished(&self, state: &str) -> bool {
        self.unfinished.is_some_and(|text| state.contains(text))
    }
}

fn create_device(ops: SanOps) -> Started {
    Box::pin(async {
        Ok(Some(
            devices::add(ops, by(), body(image("more"))).await?.task,
        ))
    })
}

fn create_lun(ops: SanOps, target: &str, new_target: &Value) -> Started {
    let mut device = image("more");
    device["encrypt"] = json!(true);
    let initiators = ["iqn.2026-12.example:b"];
    let lun = json!({"device": device, "target": target, "new_target": new_target, "initiators": initiators, "chap": {"user": "b"}});
    Box::pin(async { Ok(Some(luns::create(ops, by(), body(lun)).await?.task)) })
}

#[test]
fn create_a_device() {
    Operation::of(create_device).check();
}

#[test]
fn create_a_lun_on_a_new_or_existing_target() {
    Operation::of(|ops| create_lun(ops, "iqn.2026-12.example:new", &json!({}))).check();
    Operation::of(|ops| create_lun(ops, "iqn.2026-12.example:old", &Value::Null)).check();
}

#[tokio::test]
async fn a_new_lun_survives_another_change_of_its_target() {
    let operation = Operation::of(create_device);
    let site = operation.prepare().await;
    let (ops, tasks) = operation.boot(&site, Steps::default()).await;
    let own = ops.clone();
    // The task cannot store the LUN while this request has the turn.
    let changed = ops.alone(move |admin| async move {
        let task = create_lun(own, "iqn.2026-12.example:old", &Value::Null).await;
        let add_rule = |document: &mut settings::Document| {
            let rule = json!({"initiator": "iqn.2026-12.example:c", "action": "deny"});
            document.iscsi.targets[0].access.push(body(rule));
            Ok(((), Vec::new()))
        };
        admin.edit_all_alone(&by(), "add a rule", add_rule).await?;
        task
    });
    outcome(&tasks, &changed.await.unwrap().unwrap())
        .await
        .unwrap();
    assert!(operation.observe(&ops).await.contains("2 LUNs and 3 rules"));
    operation.stop(ops).await;
}

#[test]
fn delete_a_device_with_its_file() {
    Operation::of(|ops| {
        let how = body(json!({"delete_file": true}));
        Box::pin(async move {
            devices::remove(Admin::clone(&ops), "spare".into(), by(), how)
                .await
                .map(|_| None)
        })
    })
    .check();
}

#[tokio::test(flavor = "multi_thread")]
async fn another_file_at_the_path_is_no_goal_of_a_deletion() {
    let operation = Operation::of(create_device);
    let site = operation.prepare().await;
    let (ops, _) = operation.boot(&site, Steps::default()).await;
    let device = ops.san().config().device("spare").unwrap().clone();
    let has_file = || {
        matches!(
            goal::no_device(&ops, device.clone()).unwrap(),
            Goal::NoDevice(_, Some(_))
        )
    };
    assert!(has_file());
    let path = device.backing.path().unwrap();
    std::fs::remove_file(path).unwrap();
    std::fs::write(path, "a copy").unwrap();
    assert!(!has_file());
    operation.stop(ops).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_deletes_the_sidecar_file_of_a_deleted_image() {
    let operation = Operation::of(create_device);
    let site = operation.prepare().await;
    let (ops, _) = operation.boot(&site, Steps::default()).await;
    let device = ops.san().config().device("spare").unwrap().clone();
    let path = device.backing.path().unwrap().to_owned();
    let goal = goal::no_device(&ops, device).unwrap();
    devices::remove(Admin::clone(&ops), "spare".into(), by(), body(json!({})))
        .await
        .unwrap();
    std::fs::remove_file(&path).unwrap();
    let sidecar = path.with_extension("img.sanctum");
    assert!(sidecar.exists());
    let check = |running| crate::outcome::check(ops.clone(), goal, running);
    ops.tasks()
        .run(tasks::NewTask::default(), check)
        .await
        .unwrap();
    assert!(!sidecar.exists());
    operation.stop(ops).await;
}

#[test]
fn take_and_delete_a_snapshot() {
    Operation::of(|ops| {
        let new = body(json!({"devices": ["disk", "spare"], "name": "two"}));
        Box::pin(async move {
            snapshots::add(Admin::clone(&ops), by(), new)
                .await
                .map(Some)
        })
    })
    .check();
    Operation::of(|ops| {
        Box::pin(async move {
            snapshots::remove(Admin::clone(&ops), snapshot(), by())
                .await
                .map(|()| None)
        })
    })
    .check();
}

#[test]
fn roll_back() {
    Operation::of(|ops| {
        Box::pin(async move {
            snapshots::roll_back(Admin::clone(&ops), snapshot(), by())
                .await
                .map(Some)
        })
    })
    .check();
}

#[test]
fn clone_a_snapshot() {
    Operation::of(|ops| {
        let new = body(json!({"name": "copy"}));
        Box::pin(async move {
            Ok(Some(
                devices::clone::add(Admin::clone(&ops), snapshot(), by(), new)
                    .await?
                    .task,
            ))
        })
    })
    .check();
}

#[test]
fn create_grow_and_delete_a_volume() {
    // The pool lists a file that nothing serves, and the cluster's intent repeats the request or deletes the volume.
    let copy = |ops| {
        Box::pin(create_volume(
            ops,
            "00000000000000000000000000000002",
            Source::Volume {
                id: VOLUME.into(),
                template: false,
            },
        )) as Started
    };
    Operation {
        unfinished: Some("volumes [1048576] in 2 files"),
        ..Operation::of(copy)
    }
    .check();
    Operation::of(|ops| {
        Box::pin(async move {
            let pool = pools::find(&ops, "main")?;
            twice(|| pools::volumes::grow(&ops, &pool, VOLUME, 2 * MIB)).await
        })
    })
    .check();
    let delete = |ops: SanOps| {
        Box::pin(async move {
            let (by, pool) = (by(), pools::find(&ops, "main")?);
            twice(|| pools::volumes::delete(&ops, &by, &pool, VOLUME, 9)).await
        }) as Started
    };
    Operation {
        unfinished: Some("volumes [] in 1 files"),
        ..Operation::of(delete)
    }
    .check();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_nested_pool_is_refused_only_where_a_deletion_would_take_it() {
    let operation = Operation::of(create_device);
    let site = operation.prepare().await;
    let (ops, _) = operation.boot(&site, Steps::default()).await;
    let (outer, link) = (site.path().join("pool"), site.path().join("link"));
    let create = |path: &Path| {
        let new = body(json!({"name": "inner", "path": path}));
        requests::pools::add(ops.clone(), by(), new)
    };
    let snapshots = outer.join(format!("{VOLUME}.img.snapshots"));
    std::fs::create_dir_all(&snapshots).unwrap();
    std::os::unix::fs::symlink(&snapshots, &link).unwrap();
    let unused = outer.join(format!("{}.img", "f".repeat(32)));
    for path in [snapshots.join("a/b"), link.join("a"), unused] {
        let refused = create(&path).await.unwrap_err();
        assert!(refused.what.contains("deleted with it"), "{refused:?}");
    }
    create(&outer.join("inner")).await.unwrap();
    let image = outer.join(format!("inner/{VOLUME}.img"));
    std::fs::write(&image, "data").unwrap();
    let name = || "main".to_owned();
    requests::pools::release(ops.clone(), name(), by())
        .await
        .unwrap();
    let everything = body(json!({"delete_disks": true}));
    requests::pools::remove(ops.clone(), name(), by(), everything)
        .await
        .unwrap();
    assert!(!snapshots.exists());
    assert_eq!(std::fs::read(image).unwrap(), b"data");
    let inner = requests::pools::show(ops.clone(), "inner".into()).await;
    assert_eq!(inner.unwrap().error, None);
    operation.stop(ops).await;
}

#[test]
fn delete_a_pool_with_its_disks() {
    let delete = |ops: SanOps| {
        Box::pin(async move {
            requests::pools::release(ops.clone(), "main".into(), by()).await?;
            let how = body(json!({"delete_disks": true}));
            requests::pools::remove(ops, "main".into(), by(), how)
                .await
                .map(|_| None)
        }) as Started
    };
    // The pool stays until its disks are gone, so the command can be repeated.
    Operation {
        unfinished: Some("1 pool with volumes []"),
        ..Operation::of(delete)
    }
    .check();
}

#[test]
fn a_missing_undo_is_caught() {
    let error = drive(&Operation {
        resumes: false,
        ..Operation::of(create_device)
    })
    .unwrap_err();
    assert!(error.contains("is neither complete nor absent"), "{error}");
}
