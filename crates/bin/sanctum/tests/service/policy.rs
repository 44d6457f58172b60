//! Settings that are fixed on several hosts from one.

use std::net::TcpStream;
use std::process::Command;

use crate::harness::{Done, Running, Site, free_port, run, run_with, sanctum};

const POLICY: &str = "version = 1\n[service]\nspin_us = 20\n";

/// A host, and how it is managed from elsewhere.
struct Other<'a> {
    site: &'a Site,
    service: Running,
}

impl<'a> Other<'a> {
    fn new(site: &'a Site) -> Self {
        let service = site.start();
        Self { site, service }
    }

    /// `sanctum` of somebody who manages hosts; knows of this one's socket.
    fn managing(&self, words: &str) -> Command {
        let mut command = sanctum(words);
        command
            .env("XDG_CONFIG_HOME", self.site.scratch("config"))
            .env("SANCTUM_SOCKET", &self.service.socket);
        command
    }

    fn manages(&self, words: &str) -> Done {
        run(&mut self.managing(words))
    }
}

/// The service opens the port up to half a second late. Each status request paces the loop.
fn wait_for_console(service: &Running, port: u16) {
    let opened = (0..10_000).any(|_| {
        service.run("status").ok();
        TcpStream::connect(("127.0.0.1", port)).is_ok()
    });
    assert!(opened, "the console's port does not open");
}

/// Adds a service to the desk's hosts as `other`, in the group `branches`. Returns its port.
fn add_host(desk: &Other<'_>, other: &Running) -> u16 {
    let port = free_port();
    other
        .run(&format!("host set --console 127.0.0.1:{port}"))
        .ok();
    wait_for_console(other, port);
    let password = "twelve and more letters";
    let mut add = other.command("user create anna --role administrator --password-stdin");
    run_with(&mut add, password).ok();
    let key = other.json("host show")["fingerprint"].clone();
    let key = key.as_str().unwrap();
    let add = format!(
        "host add other 127.0.0.1:{port} --user anna --password-file - --fingerprint {key}"
    );
    run_with(
        &mut desk.managing(&format!("{add} --group branches")),
        password,
    )
    .ok();
    port
}

#[test]
fn a_host_that_was_off_is_behind_until_it_has_caught_up() {
    let (here, there) = (Site::new(), Site::new());
    let desk = Other::new(&here);
    let port = add_host(&desk, &there.start());
    let start = || {
        let other = there.start();
        wait_for_console(&other, port);
        other
    };
    let file = here.scratch("branches.toml");
    std::fs::write(&file, POLICY).unwrap();
    let apply = format!("apply {} --to all --to local", file.display());
    let listed = || desk.manages("host list").ok().out;

    desk.manages(&format!("{apply} --dry-run")).fails(3, &[]);
    desk.manages("apply --status").ok();
    desk.manages(&apply).fails(3, &["apply --retry"]);
    assert_eq!(listed().matches("missed policy branches").count(), 1);
    desk.manages("apply --status --to local").ok();
    desk.manages("apply --retry")
        .fails(1, &["other: cannot reach"]);

    // A retry sends the policy as it was applied, not the file as it is now.
    std::fs::write(&file, POLICY.replace("20", "30")).unwrap();
    let other = start();
    desk.manages("apply --status")
        .fails(1, &["1 host behind", "apply --retry"]);
    desk.manages("apply --retry").ok();
    other.run("settings rollback 1").fails(4, &["to be 20"]);
    assert!(!listed().contains("behind"));

    drop(other);
    desk.manages("apply --remove --to other").fails(3, &[]);
    assert!(listed().contains("missed the policy removal"));
    let other = start();
    desk.manages("apply --retry").ok();
    let policy = desk.manages("apply --remove --to other").ok();
    assert!(policy.out.contains("no policy"), "{policy:?}");

    // Another workstation applies a newer policy, and then the missed one.
    drop(other);
    desk.manages(&apply).fails(3, &[]);
    let other = Other {
        site: &there,
        service: start(),
    };
    let locally = format!("apply {} --to local", file.display());
    std::fs::write(&file, POLICY.replace("20", "40")).unwrap();
    other.manages(&locally).ok();
    desk.manages("apply --retry").fails(1, &["a newer policy"]);
    std::fs::write(&file, POLICY.replace("20", "30")).unwrap();
    other.manages(&locally).ok();
    desk.manages("apply --status").ok();
    assert!(!listed().contains("behind"));

    drop(other);
    desk.manages(&apply).fails(3, &[]);
    desk.manages("host remove other").ok();
    desk.manages("apply --status").ok();
}

#[test]
fn a_superseded_policy_is_not_retried_and_a_damaged_list_blocks_nothing() {
    let (here, there) = (Site::new(), Site::new());
    let desk = Other::new(&here);
    let port = add_host(&desk, &there.start());
    let file = here.scratch("branches.toml");
    let apply = format!("apply {} --to other", file.display());
    std::fs::write(&file, POLICY).unwrap();
    desk.manages(&apply).fails(3, &[]);
    let other = there.start();
    wait_for_console(&other, port);
    std::fs::write(&file, POLICY.replace("spin_us", "unknown")).unwrap();
    desk.manages(&apply).fails(1, &[]);
    desk.manages("apply --retry").fails(1, &["1 host behind"]);

    std::fs::write(here.scratch("config").join("sanctum/behind.json"), "{").unwrap();
    desk.manages("apply --status")
        .fails(1, &["delete the file"]);
    desk.manages("host remove other").ok();
    assert!(!desk.manages("host list").ok().out.contains("other"));
}

#[test]
fn a_policy_is_kept_on_all_hosts() {
    let (here, there) = (Site::new(), Site::new());
    let desk = Other::new(&here);
    let other = there.start();
    add_host(&desk, &other);
    let file = here.scratch("branches.toml");
    std::fs::write(&file, POLICY).unwrap();
    let file = file.display();

    let looked = desk
        .manages(&format!("apply {file} --to branches --dry-run"))
        .ok();
    assert!(
        looked.out.contains("would change") && looked.out.contains("+spin_us = 20"),
        "{looked:?}"
    );
    let applied = desk
        .manages(&format!(
            "apply {file} --to branches --to local --reason CHG-1"
        ))
        .ok();
    assert_eq!(
        applied.out.matches("applied as revision").count(),
        2,
        "{applied:?}"
    );
    let again = desk.manages(&format!("apply {file} --to all")).ok();
    assert!(again.out.contains("no settings changed"), "{again:?}");

    // Nobody changes it there, in whatever way.
    other.run("settings rollback 1").fails(
        4,
        &[
            "policy `branches`",
            "service.spin_us",
            "requires this setting to be 20",
        ],
    );
    other.run("device create ram scratch --size 8M").ok();
    let events = other.run("event list").ok();
    assert!(events.out.contains("applied policy branches"), "{events:?}");

    desk.manages("apply --remove --to branches").ok();
    other.run("settings rollback 1").ok();
    desk.manages("host group other").ok();
    desk.manages(&format!("apply {file} --to branches"))
        .fails(1, &["unknown host or group branches"]);

    // One that is down keeps the others from nothing.
    drop(other);
    let half = desk.manages(&format!("apply {file} --to all --to local"));
    let half = half.fails(3, &["1 of 2 hosts failed", "other: cannot reach"]);
    assert!(half.out.contains("applied"), "{half:?}");
}

#[test]
fn what_belongs_to_one_host_is_no_policy() {
    let site = Site::new();
    let desk = Other::new(&site);
    let file = site.scratch("whole.toml");
    desk.manages(&format!("settings export {}", file.display()))
        .ok();
    let applied = desk.manages(&format!("apply {} --to local", file.display()));
    applied.fails(
        1,
        &[
            "1 of 1 host failed",
            "iscsi.device: this setting is specific to one host",
        ],
    );
}
