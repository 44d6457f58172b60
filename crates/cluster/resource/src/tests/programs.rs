//! Programs: their lives, their ends, and who hears of it.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use cluster::model::Kind;
use tokio::time::timeout;

use crate::testing::{World, orders, place};
use crate::until::until;
use crate::{Orders, Trouble};

const SECOND: Duration = Duration::from_secs(1);

fn sh(script: &str, check: &str) -> Orders {
    let words = |script: &str| vec!["-c".to_owned(), script.to_owned()];
    let check = match check {
        "" => Vec::new(),
        check => [vec!["/bin/sh".to_owned()], words(check)].concat(),
    };
    orders(
        "program",
        Kind::Program {
            program: PathBuf::from("/bin/sh"),
            arguments: words(script),
            check,
        },
    )
}

/// How many processes have a word in their command line.
fn count(word: &str) -> usize {
    let all = procfs::process::all_processes().unwrap().flatten();
    let has = |words: Vec<String>| words.iter().any(|one| one.contains(word));
    all.filter(|one| one.cmdline().is_ok_and(has)).count()
}

#[tokio::test]
async fn it_outlives_the_service_and_ends_with_its_children() {
    let mut world = World::new();
    // A child that goes away, and forgets whose it is.
    let script = "env -i setsid sleep 1000.25 & trap 'exit 0' TERM; while :; do sleep 0.05; done";
    world.host.start(sh(script, "")).await.unwrap();
    world.host.start(sh(script, "")).await.unwrap();
    assert!(
        until(10 * SECOND, || count("1000.25") == 2).await,
        "the shell and its child"
    );
    world.again();
    assert_eq!(world.host.found(), [place("program")]);
    world.host.look(&place("program"), true).await.unwrap();
    world.host.stop(&place("program")).await.unwrap();
    if world.host.0.families.cgroup().is_some() {
        assert_eq!(count("1000.25"), 0);
    }
    assert!(world.host.found().is_empty());
    world.host.stop(&place("program")).await.unwrap();
    let gone = world.host.look(&place("program"), true).await;
    assert!(matches!(gone, Err(Trouble::Gone { .. })));
}

#[tokio::test]
async fn one_that_ends_by_itself_is_told_at_once() {
    let mut world = World::new();
    world
        .host
        .start(sh("echo no disk; sleep 0.3; exit 3", ""))
        .await
        .unwrap();
    // Also by the next service.
    world.again();
    let told = timeout(10 * SECOND, world.host.next_ended()).await.unwrap();
    assert_eq!(told, place("program"));
    let why = world.host.look(&told, false).await.unwrap_err().to_string();
    assert!(
        why.starts_with("the resource is not running: no disk"),
        "{why}"
    );
    // It is started again as if it had been stopped, and a stop is not told.
    world.host.start(sh("sleep 1000.5", "")).await.unwrap();
    world.host.look(&told, false).await.unwrap();
    world.host.stop(&told).await.unwrap();
    assert!(timeout(SECOND / 5, world.host.next_ended()).await.is_err());
}

#[tokio::test]
async fn one_that_does_not_listen_is_killed() {
    let world = World::new();
    let mut orders = sh(
        "trap '' TERM; sleep 1000.75 & while :; do sleep 0.05; done",
        "",
    );
    orders.patience = SECOND;
    world.host.start(orders).await.unwrap();
    // By now it has said what it does not listen to.
    assert!(until(10 * SECOND, || count("1000.75") == 2).await);
    let late = world.host.stop(&place("program")).await;
    assert!(matches!(late, Err(Trouble::Late { .. })), "{late:?}");
    // A kill must not wait for the stop timeout.
    let records = &world.host.0.records;
    let program = place("program");
    let extended = records.add(&program, |record| record.orders.patience = 1000 * SECOND);
    extended.unwrap();
    let killed = timeout(60 * SECOND, world.host.kill(&program)).await;
    killed.unwrap().unwrap();
    assert_eq!(count("1000.75"), 0);
}

#[tokio::test]
async fn a_check_is_believed() {
    let world = World::new();
    let good = world.dir.path().join("good");
    fs::write(&good, "").unwrap();
    let check = format!(
        "test -e {} || {{ echo no answer; exit 1; }}",
        good.display()
    );
    world.host.start(sh("sleep 1000", &check)).await.unwrap();
    world.host.look(&place("program"), false).await.unwrap();
    fs::remove_file(&good).unwrap();
    let why = world.host.look(&place("program"), false).await.unwrap_err();
    assert_eq!(why.to_string(), "sh failed: no answer");
    assert!(!why.lasting());
    world.host.kill(&place("program")).await.unwrap();
}

#[tokio::test]
async fn a_disk_has_its_device_as_its_name() {
    let world = World::new();
    let orders = sh("echo /at{disk:data}/{disk:data}; sleep 1000", "");
    let refused = world.host.start(orders.clone()).await;
    assert!(matches!(refused, Err(Trouble::NotHere(_))), "{refused:?}");
    world.has_disk("data", "/dev/x1".as_ref());
    world.host.start(orders).await.unwrap();
    let log = world.host.0.log(&place("program"));
    let told = || fs::read_to_string(&log).is_ok_and(|text| text == "/at/dev/x1//dev/x1\n");
    assert!(until(10 * SECOND, told).await);
    world.host.kill(&place("program")).await.unwrap();
}
