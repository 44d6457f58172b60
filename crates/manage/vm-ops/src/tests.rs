//! Runs each operation that creates, deletes or replaces data under the step driver.

mod inventory;
mod node;
mod proofs;
mod retention;
mod running;
mod san;

use std::fmt::Write;
use std::sync::{Arc, OnceLock};

use api::Result;
use api::task::{Task, TaskKind};
use api::vm_images::NewUpload;
use boxed::BoxFuture;
use changes::testing::by;
use cluster::Command;
use cluster::model::Epoch;
use peer_api::volumes::Volumes;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use step_driver::{Fault, Scenario, Steps, drive, outcome};
use tasks::Tasks;

use self::node::{Model, Site};
use crate::backups::{scheduler, schedules};
use crate::requests::{backups, devices, disks, images, lifecycle};
use crate::san::{PendingDisk, San};
use crate::service::{VmOps, task};
use crate::uploads::Content;
use crate::{Node, cleanup, goal};

const MIB: u64 = 1 << 20;
const ORPHAN: &str = "00000000000000000000000000000001";

/// A directory in memory, where a sync costs nothing.
fn scratch() -> tempfile::TempDir {
    tempfile::tempdir_in("/dev/shm")
        .or_else(|_| tempfile::tempdir())
        .unwrap()
}

fn body<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

fn pair(first: &str, second: &str) -> (String, String) {
    (first.to_owned(), second.to_owned())
}

type Started = BoxFuture<'static, Result<Task>>;

struct Operation {
    start: fn(VmOps) -> Started,
    /// Text in a state from which the user repeats the request.
    unfinished: Option<&'static str>,
    /// A further request that prepares the site, while its disks have the older data.
    setup: Option<fn(VmOps) -> Started>,
    /// A last change of the prepared site.
    adjust: fn(&Site),
    /// Each run gets a copy of this site.
    prepared: OnceLock<Arc<Site>>,
}

impl Operation {
    const fn of(start: fn(VmOps) -> Started) -> Self {
        Self {
            start,
            unfinished: None,
            setup: None,
            adjust: |_| {},
            prepared: OnceLock::new(),
        }
    }

    fn check(&self) {
        step_driver::check(self);
    }
}

fn new_vm(name: &str, more: Value) -> api::machine::NewVm {
    let mut vm = json!(api::machine::NewVm::named(name.to_owned()));
    vm.as_object_mut()
        .unwrap()
        .extend(body::<serde_json::Map<_, _>>(more));
    body(vm)
}

/// Uploads a file that is both a raw disk and an ISO image.
fn upload(ops: &VmOps, is_iso: bool) -> String {
    let mut data = vec![0; 1 << 16];
    data[16 * 2048..][..6].copy_from_slice(if is_iso { b"\x01CD001" } else { b"data.." });
    let new: NewUpload = body(json!({"name": "file.img", "size": data.len()}));
    let id = ops
        .uploads
        .add("test", new, Content::stored(&std::env::temp_dir()).unwrap())
        .unwrap()
        .id;
    ops.uploads.write("test", &id, 0, &data).unwrap().id
}

/// Describes a disk's snapshots, and checks that no last copy is lost. `recorded` is the schedule's last success.
fn snapshots<'a>(
    disk: &str,
    volume: &'a san::Volume,
    recorded: Option<jiff::Timestamp>,
) -> Vec<&'a str> {
    let (safety, own): (Vec<_>, Vec<_>) = volume
        .snapshots
        .iter()
        // The next clone deletes these, which `tests/running.rs` checks.
        .filter(|it| !it.0.name.starts_with("clone-"))
        .partition(|it| it.0.name.starts_with("before-rollback"));
    let is_replaced = volume.data == "old" && !own.is_empty();
    assert!(
        !is_replaced || safety.iter().any(|it| it.1 == "new"),
        "a rollback has lost the data of disk {disk}"
    );
    let is_scheduled = own.iter().any(|it| it.0.labels.schedule.is_some());
    assert_eq!(
        is_scheduled,
        recorded.is_some() && disk.starts_with("mail"),
        "a schedule has lost its last snapshot"
    );
    let names = own
        .into_iter()
        .map(|(info, data)| match &info.labels.schedule {
            Some(_) if Some(info.created) > recorded => "of a run that is still due",
            Some(_) => data.as_str(),
            None => info.name.as_str(),
        });
    names.collect()
}

impl Scenario for Operation {
    type Site = Arc<Site>;
    type Service = (VmOps, Arc<Site>);
    const FAULTS: &[Fault] = &[
        Fault::Fail,
        Fault::Outage,
        Fault::LoseResponse,
        Fault::Repeat,
        Fault::Interrupt,
        Fault::InterruptAfter,
    ];
    const SIMULATES_TIME: bool = true;

    /// The VM `mail` with two disks and the disk `data`. Each has the snapshot `one` of older data, and the VM a backup.
    async fn prepare(&self) -> Arc<Site> {
        if let Some(site) = self.prepared.get() {
            return site.copy();
        }
        let site = Site::new();
        let ((ops, _), tasks) = self.boot(&site, Steps::default()).await;
        let run = async |started: Started| outcome(&tasks, &started.await.unwrap()).await.unwrap();
        let write = |data: &str| {
            site.san
                .lock()
                .volumes
                .values_mut()
                .for_each(|volume| data.clone_into(&mut volume.data))
        };
        let mut vm = new_vm("mail", json!({"pool": "main", "new_disks": [MIB, MIB]}));
        vm.machine.offline = true;
        run(lifecycle::create(ops.clone(), by(), vm)).await;
        run(disks::create_disk(
            ops.clone(),
            by(),
            body(json!({"name": "data", "size": MIB, "pool": "main"})),
        ))
        .await;
        let orphan = san::Volume {
            pool: "main".into(),
            label: "lost".into(),
            size: MIB,
            ..san::Volume::default()
        };
        site.san.lock().volumes.insert(ORPHAN.to_owned(), orphan);
        write("old");
        run(backups::add_vm_snapshot(
            ops.clone(),
            by(),
            "mail".into(),
            body(json!({"name": "one"})),
        ))
        .await;
        run(backups::add_disk_snapshot(
            ops.clone(),
            by(),
            "data".into(),
            body(json!({"name": "one"})),
        ))
        .await;
        run(backups::back_up(
            ops.clone(),
            by(),
            "mail".into(),
            body(json!({})),
        ))
        .await;
        if let Some(setup) = self.setup {
            run(setup(ops.clone())).await;
        }
        write("new");
        (self.adjust)(&site);
        self.prepared.get_or_init(|| site).copy()
    }

    async fn boot(&self, site: &Arc<Site>, steps: Steps) -> (Self::Service, Tasks) {
        let events = events::Store::in_memory(events::Options::default());
        let tasks = Tasks::open(
            Some(site.directory.path().to_owned()),
            events.clone(),
            Box::new(|| 1),
        );
        let node = Node::new(Model(Arc::clone(site), steps));
        let ops = VmOps::new(tasks.clone(), events, move || Ok(node.clone()));
        tokio::spawn(running::own_vms(Arc::clone(site), ops.node().unwrap()));
        crate::resume_tasks(&ops);
        tasks.fail_interrupted();
        ((ops, Arc::clone(site)), tasks)
    }

    async fn start(&self, (ops, site): &Self::Service) -> Result<Option<Task>> {
        let is_running = site.state.lock().roles.values().any(|it| it.at.is_some());
        let task = (self.start)(ops.clone()).await?;
        if is_running {
            // During an outage, the task waits this long for the VM's owner.
            let stall = ::node::limits::DEVICE_STALL_TIME;
            ops.tasks.join(task.id, stall).await?;
        }
        Ok(Some(task))
    }

    async fn observe(&self, (ops, site): &Self::Service) -> String {
        let node = ops.node().unwrap();
        running::settle(site, &node).await;
        cleanup::discard_abandoned(&node).await;
        // One step stops a temporary VM, and the next deletes it.
        cleanup::delete_temporary_vms(&node).await;
        cleanup::delete_temporary_vms(&node).await;
        assert_eq!(
            cleanup::delete_discarded(&node, Epoch::default()).await,
            None
        );
        scheduler::release_abandoned(ops, &node).await.unwrap();
        let schedule = schedules::view(&node, "daily").ok();
        let recorded = schedule.and_then(|it| it.last_success);
        let due = retention::observe(&node, site);
        let (state, san) = (site.state.lock().clone(), site.san.lock());
        let mut text = format!("{} intents;{due}", state.intents.len());
        let mut orphans = san.volumes.clone();
        if crate::backups::proof::results::all(&node)
            .unwrap()
            .iter()
            .any(|it| it.problem.is_none())
        {
            text += " proved;";
        }
        for (name, standing) in &state.roles {
            let disks = standing
                .role
                .resources
                .keys()
                .filter_map(|it| standing.role.cluster_disk(it));
            write!(
                text,
                " role {name} {:?} {:?};",
                standing.role.wish,
                Vec::from_iter(disks)
            )
            .unwrap();
        }
        for (name, known) in state
            .disks
            .iter()
            .map(|(name, disk)| (name, disk.volume.as_ref().unwrap()))
        {
            let volume = orphans
                .remove(&known.id)
                .unwrap_or_else(|| panic!("disk {name} has no volume"));
            assert!(
                volume.size >= known.size && volume.is_sealed == known.iso,
                "{volume:?} for {known:?}"
            );
            let snapshots = snapshots(name, &volume, recorded);
            let mark = known.rollback.as_ref().map_or("", |_| " marked");
            write!(
                text,
                " disk {name} {} {} {} {snapshots:?}{mark};",
                known.pool, known.size, volume.data
            )
            .unwrap();
        }
        let backups = Vec::from_iter(san.backups.iter().map(|it| &it.1));
        text + &format!(
            " orphans {:?}; backups {backups:?}",
            Vec::from_iter(orphans.values().map(|it| &it.label))
        )
    }

    async fn stop(&self, _: Self::Service) {}

    fn is_unfinished(&self, state: &str) -> bool {
        self.unfinished.is_some_and(|text| state.contains(text))
    }
}

#[test]
fn create_a_vm() {
    Operation::of(|ops| {
        let mut vm = new_vm(
            "web",
            json!({"pool": "main", "new_disks": [MIB], "cloud_init": {}}),
        );
        vm.machine.offline = true;
        lifecycle::create(ops, by(), vm)
    })
    .check();
}

#[test]
fn clone_a_vm() {
    Operation::of(|ops| lifecycle::clone(ops, by(), "mail".into(), body(json!({"name": "copy"}))))
        .check();
}

#[test]
fn import_a_vm() {
    Operation::of(|ops| {
        let mut vm = new_vm("web", json!({"pool": "main"}));
        vm.machine.offline = true;
        let new = body(json!({"uploads": [upload(&ops, false)], "vm": vm}));
        images::import_vm(ops, by(), new)
    })
    .check();
}

#[test]
fn add_a_cloud_init_disk() {
    Operation::of(|ops| devices::set_cloud_init(ops, by(), "mail".into(), body(json!({})))).check();
}

#[test]
fn import_an_export() {
    Operation::of(|ops| {
        Box::pin(async move {
            let role = images::export_definition(ops.clone(), "mail".into()).await?;
            let disks = json!({"mail-disk0": upload(&ops, false), "mail-disk1": upload(&ops, false)});
            let new = json!({"name": "copy", "files": {"role": role, "disks": disks}, "pool": "main", "new_identity": true});
            images::import_export(ops, by(), body(new)).await
        })
    })
    .check();
}

#[test]
fn add_and_delete_an_iso_image() {
    let add = |ops| {
        let new = body(json!({"upload": upload(&ops, true), "name": "setup", "pool": "main"}));
        images::add_iso(ops, by(), new)
    };
    Operation::of(add).check();
    Operation {
        setup: Some(add),
        ..Operation::of(|ops| images::remove_iso(ops, by(), "setup".into()))
    }
    .check();
}

#[test]
fn run_a_schedule_that_expires_a_snapshot() {
    let first_run = |ops: VmOps| -> Started {
        let new = json!({"name": "daily", "vms": ["mail"], "every": "day", "keep": {"last": 1}});
        Box::pin(async move {
            backups::add_schedule(ops.clone(), by(), body(new)).await?;
            backups::run_schedule(ops, by(), "daily".into()).await
        })
    };
    Operation {
        setup: Some(first_run),
        unfinished: Some("of a run that is still due"),
        ..Operation::of(|ops| backups::run_schedule(ops, by(), "daily".into()))
    }
    .check();
}

#[tokio::test(start_paused = true)]
async fn a_stop_of_the_san_fails_the_waiting_task() {
    let unused = Operation::of(|_| unreachable!());
    let (_, tasks) = unused.boot(&Site::new(), Steps::default()).await;
    let canceled = Task {
        state: api::task::TaskState::Cancelled,
        problem: Some(api::problem!(Cancelled, "the job was canceled")),
        ..Task::default()
    };
    let answers =
        parking_lot::Mutex::new(vec![Ok(canceled), Err(api::problem!(Busy, "no response"))]);
    let poll = |_| -> Started { Box::pin(std::future::ready(answers.lock().pop().unwrap())) };
    let waiting = tasks.run(
        task(TaskKind::BackUp, [], String::new()),
        |running| async move { crate::san::wait(&poll, &running).await },
    );
    assert_eq!(waiting.await.unwrap_err().code, api::Code::Refused);
}

#[test]
fn delete_a_vm() {
    Operation::of(|ops| lifecycle::destroy(ops, by(), "mail".into())).check();
}

#[test]
fn create_grow_and_delete_a_disk() {
    Operation::of(|ops| {
        disks::create_disk(
            ops,
            by(),
            body(json!({"name": "more", "size": MIB, "pool": "main"})),
        )
    })
    .check();
    Operation::of(|ops| {
        disks::resize_disk(ops, by(), "data".into(), body(json!({"size": 2 * MIB})))
    })
    .check();
    Operation::of(|ops| disks::delete_disk(ops, by(), "data".into())).check();
}

#[test]
fn adopt_and_delete_an_orphan() {
    Operation::of(|ops| disks::adopt(ops, by(), pair("main", ORPHAN), body(json!({})))).check();
    Operation::of(|ops| disks::delete_orphan(ops, by(), pair("main", ORPHAN))).check();
}

#[test]
fn add_and_grow_the_disk_of_a_vm() {
    Operation::of(|ops| {
        devices::add_disk(
            ops,
            by(),
            "mail".into(),
            body(json!({"size": MIB, "pool": "main"})),
        )
    })
    .check();
    Operation::of(|ops| {
        devices::resize_disk(ops, by(), pair("mail", "0"), body(json!({"size": 2 * MIB})))
    })
    .check();
}

#[test]
fn move_a_disk() {
    let start: fn(VmOps) -> Started =
        |ops| devices::move_disk(ops, by(), pair("mail", "0"), body(json!({"pool": "other"})));
    Operation::of(start).check();
}

#[test]
fn take_snapshots() {
    Operation::of(|ops| {
        backups::add_vm_snapshot(ops, by(), "mail".into(), body(json!({"name": "two"})))
    })
    .check();
    Operation::of(|ops| {
        backups::add_disk_snapshot(ops, by(), "data".into(), body(json!({"name": "two"})))
    })
    .check();
}

#[test]
fn delete_snapshots() {
    Operation::of(|ops| backups::remove_disk_snapshot(ops, by(), pair("data", "one"))).check();
    // The VM lists what is left of the snapshot as incomplete.
    let unfinished = Some(r#"["one"]; disk mail-disk1 main 1048576 new [];"#);
    Operation {
        unfinished,
        ..Operation::of(|ops| backups::remove_vm_snapshot(ops, by(), pair("mail", "one")))
    }
    .check();
}

#[test]
fn roll_back() {
    // No role starts with a marked disk.
    let marked = |start| Operation {
        unfinished: Some("marked"),
        ..Operation::of(start)
    };
    marked(|ops| backups::roll_back_vm(ops, by(), pair("mail", "one"), body(json!({})))).check();
    marked(|ops| backups::roll_back_disk(ops, by(), pair("data", "one"), body(json!({})))).check();
}

#[test]
fn back_up_restore_and_delete_a_backup() {
    Operation::of(|ops| backups::back_up(ops, by(), "mail".into(), body(json!({})))).check();
    Operation::of(|ops| {
        backups::restore_vm(
            ops,
            by(),
            body(json!({"backup": "mail", "name": "copy", "pool": "main"})),
        )
    })
    .check();
    Operation::of(|ops| {
        Box::pin(async move {
            let all = backups::list_backups(ops.clone(), body(json!({}))).await?;
            backups::remove_backup(ops, by(), pair("nas", &all[0].id)).await
        })
    })
    .check();
}

#[tokio::test(start_paused = true)]
async fn a_restore_refuses_a_pool_that_lacks_the_newest_backup() {
    let two_backups = Operation {
        setup: Some(|ops| backups::back_up(ops, by(), "mail".into(), body(json!({})))),
        adjust: |site| site.san.lock().backups_of_other = 2,
        ..Operation::of(|_| unreachable!())
    };
    let ((ops, _), tasks) = two_backups
        .boot(&two_backups.prepare().await, Steps::default())
        .await;
    let restore = async |backup: &str, pool: &str| {
        let how = body(json!({"backup": backup, "pool": pool}));
        outcome(&tasks, &backups::restore_vm(ops.clone(), by(), how).await?).await
    };
    let all = backups::list_backups(ops.clone(), body(json!({})))
        .await
        .unwrap();
    for newest in ["mail", &all[1].id] {
        let refused = restore(newest, "other").await.unwrap_err();
        assert!(refused.next_step.contains("--pool main"), "{refused:?}");
    }
    restore(&all[0].id, "other").await.unwrap();
    restore("mail", "main").await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_restore_warns_unless_it_finds_the_last_backup() {
    let scenario = Operation::of(|_| unreachable!());
    let ((ops, site), tasks) = scenario
        .boot(&scenario.prepare().await, Steps::default())
        .await;
    let warnings = async |started: Started| {
        outcome(&tasks, &started.await.unwrap()).await.unwrap();
        tasks.list().pop().unwrap().warnings.join("; ")
    };
    let back_up = || backups::back_up(ops.clone(), by(), "mail".into(), body(json!({})));
    let restore = async |repository: Option<&str>| {
        let request = body(json!({"backup": "mail", "repository": repository}));
        warnings(backups::restore_vm(ops.clone(), by(), request)).await
    };
    assert_eq!(restore(None).await, "");

    // The repository of the last backup loses its grant.
    site.san.lock().repository = Some("usb");
    warnings(back_up()).await;
    site.san.lock().repository = None;
    site.san.lock().backups.truncate(2);
    assert!(restore(None).await.contains("to repository usb"));
    assert!(restore(Some("nas")).await.contains("to repository usb"));
    warnings(back_up()).await;
    assert_eq!(restore(None).await, "");

    // The name now leads to another location or SAN, which has only older backups.
    site.san.lock().backups.truncate(2);
    assert!(restore(None).await.contains("to repository nas"));
    assert!(restore(Some("nas")).await.contains("to repository nas"));

    // The start of a backup cannot be recorded, so the older entry must not remain.
    warnings(back_up()).await;
    *site.failing_records.lock() = 1;
    warnings(back_up()).await;
    site.san.lock().backups.truncate(4);
    assert!(restore(None).await.contains("no record"));
    *site.failing_records.lock() = 2;
    let failed = outcome(&tasks, &back_up().await.unwrap()).await;
    assert!(failed.unwrap_err().what.contains("cannot record it"));
    assert_eq!(site.san.lock().backups.len(), 6);

    // A node of an earlier release may make backups too, and records none.
    site.state.lock().settings.feature_level = 7;
    warnings(back_up()).await;
    site.state.lock().settings.feature_level = cluster::FEATURE_LEVEL;
    assert!(restore(None).await.contains("no record"));
}

#[tokio::test(start_paused = true)]
async fn a_slow_backup_does_not_hide_one_that_started_later() {
    use crate::backups::{backup, latest};
    let unused = Operation::of(|_| unreachable!());
    let ((ops, _), tasks) = unused.boot(&unused.prepare().await, Steps::default()).await;
    let work = |node: Node, _| async move {
        let slow = backup::plan(&node, "mail", &body(json!({}))).await?.order;
        for repository in ["nas", "usb"] {
            let (mut fast, first, second) = (slow.clone(), node.now(), node.now());
            fast.repository = repository.into();
            latest::remember(&node, &slow, first, None).await?;
            latest::remember(&node, &fast, second, None).await?;
            assert_eq!(latest::of(&node, "mail"), Some((fast.repository, second)));
            latest::remember(&node, &slow, first, Some(first)).await?;
            assert_eq!(latest::of(&node, "mail"), None);
        }
        Ok(String::new())
    };
    let started = ops.spawn(by(), task(TaskKind::BackUp, [], String::new()), work);
    outcome(&tasks, &started.unwrap()).await.unwrap();
}

#[test]
fn a_missing_undo_is_caught() {
    // Without an intent, nothing deletes the volume after a failure.
    let planted = Operation::of(|ops| {
        let work = |node: Node, running| async move {
            let id = crate::operation::new_id()?;
            let volume = ::node::pool::NewVolume {
                id: id.clone(),
                label: "more".into(),
                size: MIB,
                source: ::node::pool::Source::Blank,
            };
            let san = San::of(&node, "main");
            san.create(id.clone(), vec![volume]).await?;
            let commands = PendingDisk::new(
                &node,
                "more".into(),
                "main",
                id.clone(),
                san.adopt(id).await?,
            )?
            .commands();
            goal::complete(&node, Command::Each { commands }, &running)
                .await
                .map(|()| String::new())
        };
        Box::pin(async move { ops.spawn(by(), task(TaskKind::Create, [], String::new()), work) })
    });
    let error = drive(&planted).unwrap_err();
    assert!(error.contains("is neither complete nor absent"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_schedule_locks_its_snapshots_and_expires_only_unlocked_ones() {
    let unused = Operation::of(|_| unreachable!());
    let ((ops, site), tasks) = unused.boot(&unused.prepare().await, Steps::default()).await;
    let schedule = |days| {
        body(
            json!({"name": "daily", "vms": ["mail"], "every": "day", "keep": {"last": 1}, "lock_days": days}),
        )
    };
    backups::add_schedule(ops.clone(), by(), schedule(0))
        .await
        .unwrap();
    for days in [0, 7, 0, 0] {
        backups::replace_schedule(ops.clone(), by(), "daily".into(), schedule(days))
            .await
            .unwrap();
        outcome(
            &tasks,
            &backups::run_schedule(ops.clone(), by(), "daily".into())
                .await
                .unwrap(),
        )
        .await
        .unwrap();
    }
    for volume in site
        .san
        .lock()
        .volumes
        .values()
        .filter(|it| it.label.starts_with("mail"))
    {
        let locks = volume
            .snapshots
            .iter()
            .map(|(info, _)| (info.name.starts_with("daily"), info.locked_until.is_some()));
        assert_eq!(
            Vec::from_iter(locks),
            [(false, false), (true, true), (true, false)]
        );
    }
    assert_eq!(
        backups::preview_schedule(ops.clone(), "daily".into(), body(json!({"last": 1}))).await,
        Ok(Vec::new())
    );
    site.state
        .lock()
        .nodes
        .values_mut()
        .for_each(|node| "0.1.0".clone_into(&mut node.version));
    let refused = backups::replace_schedule(ops, by(), "daily".into(), schedule(7))
        .await
        .unwrap_err();
    assert_eq!(refused.next_step, "upgrade all nodes first");
}
