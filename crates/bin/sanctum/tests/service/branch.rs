//! The branch cache as an administrator has it: a service of its own, and `sanctum branch`.

use crate::harness::{Running, Site, free_port, run, run_with};

/// A branch cache that listens where nobody else does.
fn started(site: &Site) -> Running {
    let service = site.start();
    let file = site.scratch("own-ports.toml");
    let settings = std::fs::read_to_string(site.current()).unwrap();
    let own = format!(
        "\n[branch]\nproxy.listen = []\npeer.listen = \"127.0.0.1:{}\"\n",
        free_port()
    );
    std::fs::write(&file, settings + &own).unwrap();
    run(service.command("settings apply").arg(&file)).ok();
    service
}

fn settings(service: &Running) -> serde_json::Value {
    let shown = service.run("settings show").ok().out;
    let document: toml::Table = shown.parse().unwrap();
    serde_json::to_value(&document["branch"]).unwrap()
}

#[test]
fn a_service_of_its_own_starts_and_ends() {
    let site = Site::of("branch");
    let text = std::fs::read_to_string(site.current()).unwrap();
    assert!(text.contains("role = \"branch\""), "{text}");
    assert!(!site.dir().join("images").exists());
    let service = site.start();
    let ready = &service.ready;
    assert!(ready.starts_with("ready portal= socket="), "{ready}");
    assert_eq!(service.json("status")["shards"], 0);
    let told = service.run("branch status").ok().out;
    for word in ["mode", "cache", "sanctum branch set --mode"] {
        assert!(told.contains(word), "`{word}` is missing: {told}");
    }
    service.stop();
}

#[test]
fn the_san_does_not_take_its_settings() {
    let site = Site::new();
    let service = site.start();
    let file = site.scratch("branch.toml");
    let text = std::fs::read_to_string(site.current()).unwrap();
    std::fs::write(&file, text + "\n[branch]\nmode = \"distributed\"\n").unwrap();
    let done = run(service.command("settings apply").arg(&file));
    done.fails(1, &["branch", "sanctum setup --role branch"]);
    let none = service.run("branch status");
    none.fails(
        1,
        &[
            "does not have the branch role",
            "sanctum setup --role branch",
        ],
    );
}

#[test]
fn a_client_is_set_up_by_commands() {
    let site = Site::of("branch");
    let service = started(&site);
    let thumbprint = ["AB"; 32].join(":");
    let mode =
        format!("branch mode hosted --server 127.0.0.1:9 --tls-port 9 --thumbprint {thumbprint}");
    for words in [
        mode.as_str(),
        "branch latency 80",
        "branch size 10%",
        "branch size 1G --hashes",
    ] {
        service.run(words).ok();
    }
    let branch = settings(&service);
    assert_eq!(branch["mode"], "hosted");
    assert_eq!(branch["server"][0]["thumbprint"], "ab".repeat(32));
    assert_eq!(branch["latency_ms"], 80);
    assert_eq!(branch["cache"]["percent"], 10);
    assert_eq!(branch["hashes"]["bytes"], 1 << 30);
    let servers = service.json("branch servers");
    assert_eq!(servers[0]["address"], "127.0.0.1:9");
    // What is not said stays.
    service.run("branch mode local").ok();
    service.run("branch mode hosted --discover").ok();
    assert!(settings(&service).get("server").is_none());
    service
        .run("branch mode local --server a")
        .fails(2, &["hosted"]);
    service.run("branch size 0%").fails(2, &["1% to 100%"]);
    service.run("branch flush").ok();
    let events = service.json("event list");
    let codes: Vec<&str> = events
        .as_array()
        .unwrap()
        .iter()
        .filter_map(|event| event["code"].as_str())
        .collect();
    assert!(codes.contains(&"branch-flushed"), "{codes:?}");
    service.stop();
}

#[test]
fn content_is_published_and_its_passwords_are_told_nowhere() {
    const PASSWORD: &str = "what only anna knows";
    let site = Site::of("branch");
    let service = started(&site);
    let (files, at) = (site.scratch("files"), format!("127.0.0.1:{}", free_port()));
    let mut missing = service.command("branch serve --path /images");
    run(missing.arg(&files)).fails(4, &["does not exist on this host"]);
    std::fs::create_dir(&files).unwrap();
    let serve =
        format!("branch serve --path /images --at {at} --tag *.iso --user anna --password-file -");
    run_with(service.command(&serve).arg(&files), PASSWORD).ok();
    run_with(service.command(&serve).arg(&files), PASSWORD).fails(4, &["/images", "exists"]);
    let mut own = service.command("branch serve --path /own");
    run(own.arg(site.dir())).fails(1, &["overlaps the service's data directory"]);
    service
        .run("branch serve http://127.0.0.1:9/hq --path /hq")
        .ok();

    let branch = settings(&service);
    assert_eq!(branch["publish"]["listen"], serde_json::json!([at]));
    assert_eq!(branch["content"][0]["hashes"], "tagged");
    assert_eq!(branch["content"][1]["origin"], "http://127.0.0.1:9/hq");
    let secrets = site.dir().join("secrets/secrets.toml");
    let held = || {
        std::fs::read_to_string(&secrets)
            .unwrap()
            .contains(PASSWORD)
    };
    assert!(held());
    for words in [
        "settings show",
        "event list --changes",
        "settings history",
        "branch status",
    ] {
        let told = service.run(&format!("--output json {words}")).ok().out;
        assert!(!told.contains(PASSWORD), "{words}: {told}");
    }
    service
        .run("branch unserve /none")
        .fails(1, &["no content is published"]);
    service.run("branch unserve /images").ok();
    assert!(!held(), "it goes with its account");
    let last = service.run("branch unserve /hq").ok().out;
    assert!(last.contains("closed"), "{last}");
    assert!(settings(&service)["publish"].get("listen").is_none());
    service.stop();
}

#[test]
fn a_hosted_cache_begins_and_ends() {
    let site = Site::of("branch");
    let service = started(&site);
    let (at, tls) = (free_port(), free_port());
    let told = service
        .run(&format!(
            "branch cache --at 127.0.0.1:{at} --tls-at 127.0.0.1:{tls} --network 10.1.0.0/16"
        ))
        .ok()
        .out;
    assert!(told.contains(&at.to_string()), "{told}");
    let hosted = &settings(&service)["hosted"];
    assert_eq!(hosted["networks"], serde_json::json!(["10.1.0.0/16"]));
    // An address is for one thing.
    let files = site.scratch("files");
    std::fs::create_dir(&files).unwrap();
    let mut serve = service.command(&format!("branch serve --at 127.0.0.1:{at}"));
    run(serve.arg(&files)).fails(1, &["hosted.listen", "already used by publish.listen"]);
    service.run("branch cache --off").ok();
    assert!(settings(&service)["hosted"].get("listen").is_none());
    service.stop();
}

#[test]
fn set_applies_all_options_as_one_revision() {
    let site = Site::of("branch");
    let service = started(&site);
    let revisions = || service.json("settings history").as_array().unwrap().len();
    let before = revisions();
    let set = "branch set --server 127.0.0.1:9 --latency 80 --cache-size 10% --hash-size 1G";
    let out = service.run(set).ok().out;
    assert_eq!(out.lines().count(), 4, "{out}");
    assert_eq!(revisions(), before + 1);
    let branch = settings(&service);
    assert_eq!(branch["mode"], "hosted");
    assert_eq!(branch["server"][0]["address"], "127.0.0.1:9");
    assert_eq!(branch["latency_ms"], 80);
    assert_eq!(branch["cache"]["percent"], 10);
    assert_eq!(branch["hashes"]["bytes"], 1 << 30);

    service.run("branch set").fails(2, &["--mode"]);
    let refused = service.run("branch set --mode local --discover --latency 5");
    refused.fails(2, &["only to the mode `hosted`"]);
    assert_eq!(settings(&service), branch);

    service.run("branch set --mode local").ok();
    let after = settings(&service);
    assert_eq!(after["mode"], "local");
    for key in ["server", "latency_ms", "cache", "hashes"] {
        assert_eq!(after[key], branch[key], "{key}");
    }
    service.stop();
}

#[test]
fn content_is_added_listed_hashed_and_removed() {
    let site = Site::of("branch");
    let service = started(&site);
    let (files, at) = (site.scratch("files"), format!("127.0.0.1:{}", free_port()));
    std::fs::create_dir(&files).unwrap();
    let add = format!("branch content add --path /images --listen {at} --tag *.iso");
    run(service.command(&add).arg(&files)).ok();
    assert_eq!(settings(&service)["publish"]["listen"][0], at);
    let list = service.run("branch content list").ok().out;
    for cell in ["/images", files.to_str().unwrap(), "*.iso"] {
        assert!(list.contains(cell), "{cell}: {list}");
    }
    assert_eq!(service.json("branch content list")[0]["hashes"], "tagged");
    service.run("branch content hash /images --verify").ok();
    service.run("branch key generate").ok();
    service.run("branch content remove /images").ok();
    assert_eq!(service.json("branch content list"), serde_json::json!([]));
    service.stop();
}

#[test]
fn the_hosted_cache_is_enabled_and_disabled() {
    let site = Site::of("branch");
    let service = started(&site);
    let [at, tls] = [free_port(), free_port()].map(|port| format!("127.0.0.1:{port}"));
    let enable = format!("branch hosted-cache enable --listen {at} --listen-tls {tls}");
    service.run(&enable).ok();
    let hosted = &settings(&service)["hosted"];
    assert_eq!(hosted["listen"][0], at);
    assert_eq!(hosted["listen_tls"][0], tls);
    service.run("branch hosted-cache disable").ok();
    let hosted = &settings(&service)["hosted"];
    assert!(hosted.get("listen").is_none() && hosted.get("listen_tls").is_none());
    service.stop();
}

#[test]
fn a_policy_fixes_the_mode() {
    let site = Site::of("branch");
    let service = started(&site);
    let file = site.scratch("policy.toml");
    std::fs::write(&file, "version = 1\nbranch.mode = \"local\"\n").unwrap();
    let mut apply = service.command("apply --to local");
    run(apply.arg(&file)).ok();
    assert_eq!(settings(&service)["mode"], "local");
    let refused = service.run("branch mode disabled");
    refused.fails(4, &["policy", "branch.mode"]);
    service.run("branch latency 7").ok();
    service.stop();
}
