//! A virtual machine: who its QEMU is, what that can reach, and what people ask of it.

use std::cell::Cell;
use std::net::TcpListener;
use std::path::Path;

use cluster::guest::{Ask, GuestState, Way};
use cluster::model::Kind;
use procfs::process::{LimitValue, Process};
use qmp::Command;
use qmp::command::{Done, QueryStatus, RunState};
use serde::Serialize;
use vm::MonitorError;
use vm::firewall::Migration;
use vm::moves::MoveError;
use vm::setup::sockets;
use vm::user::User;

use crate::moves::guest;
use crate::testing::{World, orders, own_network, place, run};
use crate::{Connector, Orders, Secret, Trouble, tool, wall};

/// One without disks, whose firmware looks for some for ever.
pub(super) fn machine() -> Orders {
    let machine = serde_json::json!({
        "identity": "5f0c1e9a-7a3e-4b5b-9d0e-3c1f2a4b5c6d", "kind": "pc-q35-7.2", "processors": 1, "model": "qemu64",
        "memory": 32, "cards": [{"number": 0, "bridge": "br0", "address": "52:54:00:12:34:56"}]
    });
    let machine = serde_json::from_value(machine).unwrap();
    orders("machine", Kind::Machine { machine })
}

/// Has QEMU open a file.
#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
struct Open<'a> {
    driver: &'static str,
    node_name: &'static str,
    read_only: bool,
    filename: &'a Path,
}

impl Command for Open<'_> {
    const NAME: &'static str = "blockdev-add";
    type Answer = Done;
}

async fn opens(world: &World, filename: &Path, node_name: &'static str) -> Result<(), String> {
    let machine = machine();
    let monitor = guest(&machine).unwrap();
    let monitor = monitor.monitor(&world.host.0, sockets::MONITOR).await;
    let open = Open {
        driver: "file",
        node_name,
        read_only: true,
        filename,
    };
    match monitor.unwrap().ask(&open).await {
        Ok(_) => Ok(()),
        Err(MonitorError::Refused { refusal, .. }) => Err(refusal.desc),
        Err(error) => panic!("{error}"),
    }
}

/// A host with a bridge for machines, where there can be some.
fn bridged() -> Option<World> {
    if tool::find("qemu-system-x86_64", "").is_err() || !own_network() {
        eprintln!("skipped: a virtual machine needs QEMU and root");
        return None;
    }
    run("ip link add br0 type bridge");
    Some(World::new())
}

/// A process is a user's that nobody else is, without rights, and within bounds.
fn is_held(pid: i32, user: u32) {
    let status = Process::new(pid).unwrap().status().unwrap();
    assert_eq!((status.ruid, status.euid, status.suid), (user, user, user));
    assert_eq!((status.rgid, status.egid), (user, user));
    assert!(!status.groups.contains(&0));
    assert_eq!(
        (status.capprm, status.capeff, status.capbnd),
        (0, 0, Some(0))
    );
    assert_eq!(status.nonewprivs, Some(1));
    let bounds = Process::new(pid).unwrap().limits().unwrap();
    for (bound, most) in [
        (bounds.max_open_files, vm::limits::QEMU_FILES_MAX),
        (bounds.max_file_size, vm::limits::QEMU_FILE_BYTES_MAX),
    ] {
        assert!(
            matches!(bound.hard_limit, LimitValue::Value(own) if own <= most),
            "{bound:?}"
        );
    }
}

#[tokio::test]
async fn a_machine_is_nobody_and_does_what_it_is_asked() {
    let Some(mut world) = bridged() else { return };
    let at = place("machine");
    let ask =
        async |world: &World, ask: Ask| world.host.guest(&at, &ask, || true).await.unwrap().state;
    let nowhere = world.host.guest(&at, &Ask::Look, || true).await;
    assert!(matches!(nowhere, Err(Trouble::NotHere(_))));
    world.host.start(machine()).await.unwrap();

    let first = world.host.0.family(&at).first().unwrap();
    is_held(first.pid, User::of(at.epoch).id());

    // What it can open: the files of everybody, and those in its directory.
    let directory = guest(&machine()).unwrap().directory(&world.host.0);
    std::fs::write(directory.join("own"), "own").unwrap();
    assert_eq!(opens(&world, Path::new("own"), "own").await, Ok(()));
    let noted = world.dir.path().join("resources/records/7.machine");
    for private in [Path::new("/etc/shadow"), &noted, &directory.join("own")] {
        assert!(private.exists());
        let refused = opens(&world, private, "private").await.unwrap_err();
        assert!(refused.contains("Permission denied"), "{refused}");
    }

    assert_eq!(ask(&world, Ask::Look).await, GuestState::Running);
    // Nobody who looks after the machine waits for people, nor they for those.
    for socket in [sockets::PEOPLE, sockets::MONITOR] {
        let orders = machine();
        let stalled = guest(&orders).unwrap().monitor(&world.host.0, socket);
        let _stalled = stalled.await.unwrap();
        match socket {
            sockets::PEOPLE => world.host.look(&at, true).await.unwrap(),
            _ => assert_eq!(ask(&world, Ask::Look).await, GuestState::Running),
        }
    }
    // A machine of an earlier release has no socket for people.
    std::fs::remove_file(directory.join(sockets::PEOPLE)).unwrap();
    assert_eq!(ask(&world, Ask::Look).await, GuestState::Running);
    assert_eq!(ask(&world, Ask::Pause).await, GuestState::Paused);
    // Whoever looks, starts it again, or is started again.
    world.host.look(&at, true).await.unwrap();
    world.again();
    world.host.look(&at, true).await.unwrap();
    world.host.keep(&at).await.unwrap();
    world.host.start(machine()).await.unwrap();
    assert_eq!(ask(&world, Ask::Look).await, GuestState::Paused);
    // Nobody waits for it there.
    let there = "127.0.0.1:1".parse().unwrap();
    let way = Way {
        encrypted: false,
        ..Way::default()
    };
    let moves = world.host.send(&at, there, &way, None, |_| ()).await;
    assert!(matches!(moves, Err(Trouble::Move(_))), "{moves:?}");
    assert_eq!(ask(&world, Ask::Look).await, GuestState::Paused);
    assert_eq!(ask(&world, Ask::Reset).await, GuestState::Paused);
    assert_eq!(ask(&world, Ask::Resume).await, GuestState::Running);
    assert_eq!(ask(&world, Ask::PowerButton).await, GuestState::Running);
    assert_eq!(world.host.after_move(&at, || 0).await.unwrap(), None);
    world.host.kill(&at).await.unwrap();
    assert!(!directory.exists() && !first.is_alive());
}

/// Has QEMU do something that people may ask for at its console.
#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
struct Console {
    command_line: &'static str,
}

impl Command for Console {
    const NAME: &'static str = "human-monitor-command";
    type Answer = Done;
}

#[tokio::test]
async fn a_machine_that_its_guest_has_shut_down() {
    if tool::find("qemu-system-x86_64", "").is_err() || !own_network() {
        eprintln!("skipped: a virtual machine needs QEMU and root");
        return;
    }
    run("ip link add br0 type bridge");
    let (mut world, at) = (World::new(), place("machine"));
    world.host.start(machine()).await.unwrap();
    let orders = machine();
    let one = guest(&orders).unwrap();
    // What a system writes to the machine's port for that, once the firmware has made it one.
    let command_line = "o /w 0x604 0x2000";
    let shuts_down = async {
        while world.host.look(&at, false).await.is_ok() {
            let monitor = one.monitor(&world.host.0, sockets::MONITOR).await;
            let told = monitor.unwrap().ask(&Console { command_line }).await;
            told.unwrap();
        }
    };
    let within = std::time::Duration::from_secs(30);
    tokio::time::timeout(within, shuts_down).await.unwrap();
    // Nobody need have been there at that moment, and nobody starts it again.
    world.again();
    let looked = world.host.look(&at, true).await;
    assert!(matches!(looked, Err(Trouble::Off)), "{looked:?}");
    world.host.start(machine()).await.unwrap();
    let asked = world.host.guest(&at, &Ask::Resume, || true).await;
    assert!(matches!(asked, Err(Trouble::Off)), "{asked:?}");
    world.host.stop(&at).await.unwrap();
    assert!(world.host.found().is_empty());
}

/// Writes to an I/O port of the guest, as its kernel would, until the guest has reached a state.
async fn write_port(world: &World, command_line: &'static str, state: RunState) {
    let orders = machine();
    let monitor = guest(&orders)
        .unwrap()
        .monitor(&world.host.0, sockets::MONITOR);
    let mut monitor = monitor.await.unwrap();
    let reached = async {
        while monitor.ask(&QueryStatus {}).await.unwrap().status != state {
            monitor.ask(&Console { command_line }).await.unwrap();
        }
    };
    let within = std::time::Duration::from_secs(30);
    tokio::time::timeout(within, reached).await.unwrap();
}

#[tokio::test]
async fn resume_wakes_a_sleeping_guest() {
    let Some(world) = bridged() else { return };
    let at = place("machine");
    world.host.start(machine()).await.unwrap();
    write_port(&world, "o /w 0x604 0x2400", RunState::Suspended).await;
    let resumed = world.host.guest(&at, &Ask::Resume, || true).await.unwrap();
    assert_eq!(resumed.state, GuestState::Running);
    world.host.kill(&at).await.unwrap();
}

#[tokio::test]
async fn a_kernel_panic_fails_a_new_machine() {
    let Some(world) = bridged() else { return };
    let (at, mut orders) = (place("machine"), machine());
    if let Kind::Machine { machine } = &mut orders.kind {
        machine.hardware = Some(1);
    }
    world.host.start(orders).await.unwrap();
    write_port(&world, "o /b 0x505 1", RunState::GuestPanicked).await;
    let trouble = world.host.look(&at, true).await.unwrap_err();
    assert!(trouble.to_string().contains("panicked"), "{trouble}");
    world.host.kill(&at).await.unwrap();
}

/// Without encryption there is no key; without what post-copy needs here the other node hears that before anything begins.
#[tokio::test]
async fn how_a_machine_is_waited_for() {
    let Some(world) = bridged() else { return };
    let at = place("machine");
    let directory = guest(&machine()).unwrap().directory(&world.host.0);
    let expect = async |way: Way, key: Option<&Secret>| {
        let here = "127.0.0.1".parse().unwrap();
        let expected = world.host.expect(Vec::new(), machine(), here, &way, key);
        let port = expected.await;
        let has_key = directory.join("keys.psk").exists();
        world.host.kill(&at).await.unwrap();
        (port, has_key)
    };
    let mut way = Way::default();
    let (refused, _) = expect(way, None).await;
    assert!(
        matches!(refused, Err(Trouble::Move(MoveError::NoKey))),
        "{refused:?}"
    );
    let key = Secret::from("00".repeat(32));
    let (port, has_key) = expect(way, Some(&key)).await;
    assert!(port.unwrap() > 0 && has_key);
    way.encrypted = false;
    let (port, has_key) = expect(way, None).await;
    assert!(port.unwrap() > 0 && !has_key);
    way.post_copy = true;
    match expect(way, None).await {
        (Ok(port), _) => assert!(port > 0),
        (Err(trouble), _) => assert!(matches!(trouble, Trouble::PostCopy(_)), "{trouble}"),
    }
}

#[tokio::test]
async fn one_at_a_time_has_the_serial_line() {
    let Some(world) = bridged() else { return };
    let at = place("machine");
    world.host.start(machine()).await.unwrap();
    let connect = |to| world.host.connect(&at, to);
    let is_attended = async || {
        let guest = world.host.guest(&at, &Ask::Look, || true).await;
        guest.unwrap().attended
    };
    assert!(!is_attended().await);
    let line = connect(Connector::Serial).await.unwrap();
    assert!(is_attended().await);
    let refused = connect(Connector::Serial).await.unwrap_err();
    assert!(matches!(refused, Trouble::InUse(_)), "{refused}");
    drop(line);
    connect(Connector::Serial).await.unwrap();
    let refused = connect(Connector::Screen).await.unwrap_err().to_string();
    assert!(refused.contains("has no graphical console"), "{refused}");
    world.host.kill(&at).await.unwrap();
}

/// Whoever waits for his turn may have been told before that the machine does not move.
#[tokio::test]
async fn a_machine_that_has_begun_to_move_is_not_paused() {
    let Some(world) = bridged() else { return };
    let at = place("machine");
    world.host.start(machine()).await.unwrap();
    let (moves, turn) = (Cell::new(false), world.host.0.asking.acquire(&at).await);
    let pauses = world.host.guest(&at, &Ask::Pause, || !moves.get());
    let begins = async {
        moves.set(true);
        drop(turn);
    };
    let (refused, ()) = tokio::join!(pauses, begins);
    assert!(matches!(refused, Err(Trouble::Moves)), "{refused:?}");
    let guest = world.host.guest(&at, &Ask::Look, || true).await;
    assert_eq!(guest.unwrap().state, GuestState::Running);
    world.host.kill(&at).await.unwrap();
}

/// Nobody takes what is sent. The guest is copied, or stands still for what is left, until that is called off.
#[tokio::test]
async fn a_machine_that_leaves_is_kept() {
    let Some(world) = bridged() else { return };
    let at = place("machine");
    world.host.start(machine()).await.unwrap();
    assert!(!world.host.leaves(&at).await);
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let way = Way {
        encrypted: false,
        ..Way::default()
    };
    let to = silent.local_addr().unwrap();
    let begins = async { while !world.host.leaves(&at).await {} };
    tokio::select! {
        sent = world.host.send(&at, to, &way, None, |_| ()) => assert!(sent.is_ok(), "{sent:?}"),
        () = begins => {}
    }
    assert!(world.host.leaves(&at).await);
    world.host.keep(&at).await.unwrap();
    assert!(!world.host.leaves(&at).await);
    let guest = world.host.guest(&at, &Ask::Look, || true).await;
    assert_eq!(guest.unwrap().state, GuestState::Running);
    world.host.kill(&at).await.unwrap();
}

#[tokio::test]
async fn why_a_machine_does_not_start() {
    let Some(world) = bridged() else { return };
    let mut machine = machine();
    if let Kind::Machine { machine } = &mut machine.kind {
        machine.model = "no-such-model".to_owned();
    }
    let refused = world.host.start(machine).await.unwrap_err().to_string();
    assert!(refused.contains("no-such-model"), "{refused}");
    world.host.kill(&place("machine")).await.unwrap();
}

#[tokio::test]
async fn a_machine_has_of_the_nodes_network_what_qemu_needs() {
    let tools = ["qemu-system-x86_64", "nft"].map(|name| tool::find(name, ""));
    if tools.iter().any(Result::is_err) || !own_network() {
        eprintln!("skipped: a virtual machine and a packet filter need QEMU, nft and root");
        return;
    }
    run("ip link add br0 type bridge");
    let world = World::new();
    let at = place("machine");
    let user = User::of(at.epoch);
    world.host.start(machine()).await.unwrap();
    assert!(wall::listed(user).await.is_some());
    // Somebody sets all rules of the node anew.
    run("nft flush ruleset");
    world.host.look(&at, false).await.unwrap();
    assert!(wall::listed(user).await.is_none());
    world.host.look(&at, true).await.unwrap();
    assert!(wall::listed(user).await.is_some());
    world.host.kill(&at).await.unwrap();
    assert!(wall::listed(user).await.is_none());
}

/// Its name would be in the way of the next start.
#[tokio::test]
async fn a_machine_is_not_gone_before_its_interfaces() {
    if !own_network() {
        return;
    }
    let (world, at, orders) = (World::new(), place("machine"), machine());
    let directory = guest(&orders).unwrap().directory(&world.host.0);
    world.host.0.records.begin(&orders).unwrap();
    std::fs::create_dir(&directory).unwrap();
    // The kernel lets nobody delete this one, whatever its name.
    run("ip link set lo down");
    run("ip link set lo name vm7n0");
    let killed = world.host.kill(&at).await;
    assert!(matches!(killed, Err(Trouble::Tool { .. })), "{killed:?}");
    assert!(directory.exists() && !world.host.found().is_empty());
    run("ip link set vm7n0 name lo");
    world.host.kill(&at).await.unwrap();
    assert!(!directory.exists() && world.host.found().is_empty());
}

/// It is late, or something else is to be done there. The next start finds a QEMU that runs.
#[tokio::test]
async fn a_machine_whose_start_was_given_up_is_enclosed_by_the_next_one() {
    if tool::find("nft", "").is_err() {
        eprintln!("skipped: a packet filter needs nft");
        return;
    }
    let Some(world) = bridged() else { return };
    let at = place("machine");
    let (user, family) = (User::of(at.epoch), world.host.0.family(&at));
    let is_there = async {
        while !family.is_alive() {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        started = world.host.start(machine()) => panic!("{started:?}"),
        () = is_there => {}
    }
    let first = family.first();
    world.host.start(machine()).await.unwrap();
    assert_eq!(family.first(), first);
    assert!(wall::listed(user).await.is_some());
    // It is not looked again: for a guest that has come here that would be time in which it stands still.
    run("nft flush ruleset");
    world.host.start(machine()).await.unwrap();
    assert!(wall::listed(user).await.is_none());
    world.host.kill(&at).await.unwrap();
}

#[tokio::test]
async fn a_health_check_keeps_the_rule_of_a_migration_that_starts_meanwhile() {
    if tool::find("nft", "").is_err() || !own_network() {
        eprintln!("skipped: a packet filter needs nft and root");
        return;
    }
    let (world, orders) = (World::new(), machine());
    let (host, guest) = (&world.host.0, guest(&orders).unwrap());
    let outgoing = Migration::Outgoing("10.9.0.77:7300".parse().unwrap());
    for _ in 0..20 {
        guest.enclose(host, Migration::Incoming).await;
        tokio::join!(guest.enclose_again(host), guest.enclose(host, outgoing));
        let rules = wall::listed(guest.user()).await.unwrap();
        assert!(rules.contains("10.9.0.77"), "{rules}");
    }
}
