//! `sanctum lun create`.

use std::process::Stdio;
use std::sync::mpsc::sync_channel;

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::fake::Fake;
use crate::harness::{Process, Running, Site, run, run_with};

const A: &str = "iqn.2026-11.test:a";
const B: &str = "iqn.2026-11.test:b";

/// The settings, secrets and image files.
fn state(site: &Site, service: &Running) -> (Value, String, usize) {
    let secrets = std::fs::read_to_string(site.dir().join("secrets/secrets.toml")).unwrap();
    // The first line names the revision.
    let secrets = secrets.split_once('\n').unwrap().1.to_owned();
    let images = site.dir().join("images").read_dir().unwrap().count();
    (
        service.json("settings show")["text"].clone(),
        secrets,
        images,
    )
}

/// The CHAP accounts and the LUN numbers that the rules give an initiator.
fn access(service: &Running, target: &str, initiator: &str) -> Value {
    let decision = &service.json(&format!("access test {target} {initiator} --from 10.0.0.1"))[0];
    let luns: Vec<&Value> = decision["luns"]
        .as_array()
        .unwrap()
        .iter()
        .map(|lun| &lun["seen"])
        .collect();
    json!([decision["accounts"], luns])
}

#[test]
fn one_command_makes_a_lun_for_two_hosts() {
    let site = Site::new();
    let service = site.start();
    let made = service.json(&format!(
        "lun create data --size 16M --initiator {A} --initiator {B} --chap"
    ));
    let secret = made["chap_secret"].as_str().unwrap();
    assert_eq!(secret.len(), 16);
    assert!(
        state(&site, &service)
            .1
            .contains(&format!("\"data\" = \"{secret}\""))
    );
    for initiator in [A, B] {
        assert_eq!(access(&service, "data", initiator), json!([["data"], [0]]));
    }
    assert_eq!(
        access(&service, "data", "iqn.2026-11.test:c"),
        json!([[], []])
    );
    let target = service.json("target show data");
    assert_eq!(
        (&target["name"], &target["allow_multiple"]),
        (&made["target"], &json!(true))
    );
    assert_eq!(made["portals"], json!([site.report["portal"]]));
    let warnings = made["warnings"].to_string();
    assert!(
        warnings.contains("cluster-aware") && warnings.contains("sanctum portal create"),
        "{warnings}"
    );
    // The defaults are those of `device create image`.
    service.run("device create image plain --size 16M").ok();
    let (data, plain) = (
        service.json("device show data"),
        service.json("device show plain"),
    );
    for key in ["cache", "provisioning", "block_size", "queue_depth"] {
        assert_eq!(data[key], plain[key], "{key}");
    }
}

#[test]
fn the_printed_commands_quote_the_user_and_hide_a_given_secret() {
    let site = Site::new();
    let service = site.start();
    let mut create = service.command(&format!(
        "lun create db --size 16M --initiator {A} --secret-stdin"
    ));
    let done = run_with(create.args(["--chap", "o'$x"]), "correct-horse\n").ok();
    for text in [
        r"username -v 'o'\''$x'",
        "-ChapUsername 'o''$x'",
        r"--lun 0 --chap-user 'o'\''$x'",
    ] {
        assert!(done.out.contains(text), "{text}: {done:?}");
    }
    assert!(
        !done.out.contains("correct-horse") && !done.err.contains("cluster-aware"),
        "{done:?}"
    );
    let done = service
        .run("lun create web --size 16M --network 10.0.0.0/24 --chap")
        .ok();
    assert!(
        done.out.contains("not shown again") && done.err.contains("cluster-aware"),
        "{done:?}"
    );
}

#[test]
fn a_failure_leaves_everything_as_it_was() {
    let site = Site::new();
    let service = site.start();
    let precious = site.scratch("precious.img");
    std::fs::write(&precious, "precious").unwrap();
    service.run("chap create taken --generate").ok();
    let before = state(&site, &service);
    for (words, code, text) in [
        ("new".to_owned(), 2, "--initiator"),
        (
            "new --initiator 10.0.0.1".to_owned(),
            2,
            "invalid --initiator",
        ),
        (
            format!("new --initiator {A},{B} --allow-multiple false"),
            2,
            "only one at a time",
        ),
        (
            format!("disk0 --initiator {A}"),
            4,
            "device disk0 already exists",
        ),
        (
            format!("taken --initiator {A} --chap"),
            4,
            "CHAP account taken already exists",
        ),
        (format!("new --initiator {A} --target none"), 1, "none"),
        // These fail in the service, at the device and at the target.
        (
            format!("new --initiator {A} --chap --path {}", precious.display()),
            4,
            "precious.img",
        ),
        (format!("bad.name:new --initiator {A} --chap"), 1, "name"),
        (
            format!("bad.name:new --initiator {A} --chap taken"),
            1,
            "name",
        ),
    ] {
        service
            .run(&format!("lun create --size 16M {words}"))
            .fails(code, &[text]);
        assert_eq!(state(&site, &service), before, "{words}");
    }
    assert_eq!(std::fs::read(&precious).unwrap(), b"precious");
}

#[test]
fn a_new_initiator_of_an_existing_target_sees_only_its_luns() {
    let site = Site::new();
    let service = site.start();
    let create = |words: String| service.run(&format!("lun create --size 16M --json {words}"));
    create(format!("data --initiator {A} --chap")).ok();
    let made = create(format!("one --target data --initiator {B} --chap bob")).json();
    assert!(
        made["warnings"]
            .to_string()
            .contains("also exposes the new LUN")
    );
    let made = create(format!("two --target data --initiator {B}")).json();
    assert_eq!(
        json!([made["lun"], made["chap_user"], made["chap_secret"]]),
        json!([2, "bob", null])
    );
    assert_eq!(access(&service, "data", A), json!([["data"], [0, 1, 2]]));
    assert_eq!(access(&service, "data", B), json!([["bob"], [1, 2]]));
    service.run("access add data deny").ok();
    let before = state(&site, &service);
    create(format!("x --target data --initiator {A} --chap")).fails(4, &["other CHAP settings"]);
    create("x --target data --initiator iqn.2026-11.test:c".to_owned())
        .fails(4, &["rule 3", "matches first"]);
    // The service refuses the last rule, whose name is too long, after the others have been applied.
    service.run("access remove data 3").ok();
    let rules = service.json("access list data");
    let long = "x".repeat(300);
    let mut words = service.command("lun create x --size 16M --target data --initiator");
    run(words.arg(format!("{B},iqn.2026-11.test:c,iqn.2026-11.test:{long}"))).fails(1, &[]);
    assert_eq!(service.json("access list data"), rules);
    assert_eq!(service.json("lun list data").as_array().unwrap().len(), 3);
    assert_eq!(state(&site, &service).2, before.2);
}

#[test]
fn ctrl_c_during_the_request_cancels_its_task() {
    let (reached, requested) = sync_channel(1);
    let (resume, resumed) = sync_channel(1);
    let task = |state: &str| json!({"id": 1, "what": "add device", "state": state, "done": 0, "total": 0, "version": 1});
    let fake = Fake::new(move |request, _| {
        let answer = match request {
            "POST /luns" => {
                reached.send(()).unwrap();
                let () = resumed.recv().unwrap();
                let connection = json!({"portals": [], "warnings": [], "linux": [], "windows": [], "esxi": [], "sanctum": []});
                json!({"task": task("running"), "lun": 0, "initiators": [], "warnings": [], "connection": connection})
            }
            "DELETE /tasks/1" => task("cancelled"),
            _ if request.starts_with("GET /tasks") => task("running"),
            _ => json!([]),
        };
        (200, answer)
    });
    let mut command = fake.command(&format!(
        "lun create data --size 16M --initiator {A} --chap"
    ));
    let process = Process::spawn(
        command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped()),
    );
    requested
        .recv_timeout(std::time::Duration::from_secs(60))
        .unwrap();
    process.signal(Signal::INT);
    resume.send(()).unwrap();
    process.finish().fails(1, &["canceled"]);
}

#[test]
fn a_rule_for_another_network_never_gets_the_new_lun_silently() {
    let site = Site::new();
    let service = site.start();
    let create = |words: &str| service.run(&format!("lun create --size 16M --json {words}"));
    create("data --network 10.1.0.0/24").ok();
    let made = create("one --target data --network 10.2.0.0/16").json();
    let warnings = made["warnings"].to_string();
    assert!(warnings.contains("also exposes the new LUN"), "{warnings}");
    let rules = service.json("access list data");
    create("two --target data --network 10.2.3.0/24").fails(4, &["hides the new LUN"]);
    assert_eq!(service.json("access list data"), rules);
}
