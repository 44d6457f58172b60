//! `[branch]`: what stands there, whose it is, and what a policy does with it.

use branch_config::config::Mode;

use super::{BASE, anything, noon};
use crate::*;

/// Everything that can be said of a branch cache.
const BRANCH: &str = r#"version = 1

[service]
role = "branch"

[branch]
mode = "hosted"
latency_ms = 80
min_bytes = 1000
information = "v1"
serve_on_battery = true

[[branch.server]]
address = "cache.example:8080"
tls_port = 8443
thumbprint = "0000000000000000000000000000000000000000000000000000000000000000"

[branch.cache]
directory = "/srv/cache"
percent = 10
bytes = 1000000
days = 7

[branch.hashes]
directory = "/srv/hashes"
percent = 2
bytes = 2000

[branch.proxy]
listen = ["127.0.0.1:3128"]

[[branch.proxy.origin]]
listen = "127.0.0.1:8000"
url = "https://hq.example/files"

[branch.peer]
listen = "0.0.0.0:7000"
interfaces = ["eth0"]
uploads = 3
bytes_per_second = 1000

[branch.publish]
listen = ["0.0.0.0:80"]
listen_tls = ["0.0.0.0:443"]

[[branch.content]]
path = "/"
directory = "/srv/www"
hashes = "tagged"
tagged = ["*.iso"]
networks = ["10.0.0.0/8"]

[[branch.content.account]]
user = "anna"
secret = "anna"

[[branch.content]]
path = "/web"
origin = "http://127.0.0.1:8080"
hashes = "none"

[branch.hosted]
listen = ["10.0.0.1:81"]
listen_tls = ["10.0.0.1:444"]
networks = ["10.0.0.0/8"]
client_percent = 30
uploads = 9
announce = false
verify = false
"#;

#[test]
fn everything_is_read_and_written() {
    let document = parse(BRANCH.as_bytes()).unwrap();
    assert_eq!(document.check(), Ok(()));
    assert_eq!(document.branch.contents[1].path, "/web");
    assert_eq!(document.branch.contents[0].accounts[0].user, "anna");
    let text = document.to_text().unwrap();
    assert_eq!(parse(text.as_bytes()).unwrap(), document);
    // Each of its keys is known where it stands, and no other is.
    for line in BRANCH.lines().filter(|line| line.contains(" = ")).skip(2) {
        let wrong = BRANCH.replacen(line, &format!("wrong_{line}"), 1);
        let problems = parse(wrong.as_bytes()).unwrap_err().to_string();
        assert!(problems.contains("wrong_"), "{line}: {problems}");
    }
}

/// A realistic configuration that uses every table, with the standard key names.
const EXAMPLE: &str = r#"version = 1
service.role = "branch"

[branch]
mode = "hosted"
latency_ms = 0
min_bytes = 65536
content_information = "newest"
serve_on_battery = false
response_timeout = 60

[branch.upstream]
url = "http://proxy.example:3128"
no_proxy = ["hq.example", "10.0.0.0/8"]

[[branch.server]]
address = "cache.branch.example"
tls_port = 443
thumbprint = "9b1c9b1c9b1c9b1c9b1c9b1c9b1c9b1c9b1c9b1c9b1c9b1c9b1c9b1c9b1c9b1c"

[branch.cache]
directory = "/srv/branch/cache"
percent = 5
max_age_days = 28

[branch.hashes]
directory = "/srv/branch/hashes"
percent = 1

[branch.proxy]
listen = ["127.0.0.1:7281"]
[[branch.proxy.origin]]
listen = "127.0.0.1:8001"
url = "https://files.hq.example"

[branch.peer]
listen = "0.0.0.0:7282"
interfaces = ["eth0"]
uploads = 64
bytes_per_second = 0

[branch.publish]
listen = ["10.0.0.5:80"]
listen_tls = ["10.0.0.5:443"]

[[branch.content]]
path = "/images"
directory = "/srv/images"
hashes = "all"
tagged = ["*.iso"]
ignore_case = false
ignore_acls = true
networks = ["10.0.0.0/8"]
[[branch.content.account]]
user = "anna"
secret = "anna"

[branch.hosted]
listen = ["10.1.0.5:80"]
listen_tls = ["10.1.0.5:443"]
networks = ["10.1.0.0/16"]
client_percent = 25
uploads = 1024
announce = true
verify = true
"#;

#[test]
fn a_complete_example_passes_all_checks() {
    let document = parse(EXAMPLE.as_bytes()).unwrap();
    assert_eq!(document.check(), Ok(()));
    assert_eq!(branch_config::check(&document.branch, &|_| true), Ok(()));
}

#[test]
fn only_a_service_of_its_own_has_it() {
    let with = |role: &str, more: &str| {
        let text = BRANCH.replace("role = \"branch\"", &format!("role = \"{role}\"")) + more;
        parse(text.as_bytes()).unwrap().check()
    };
    for role in ["san", "node", "witness"] {
        let error = with(role, "").unwrap_err();
        assert_eq!(error.path, "branch");
        assert!(
            error.reason.contains("sanctum setup --role branch"),
            "{error}"
        );
    }
    let portal = "[[iscsi.portal]]\nname = \"a\"\naddress = \"10.0.0.1\"\n";
    assert_eq!(with("branch", portal).unwrap_err().path, "iscsi");
}

fn policy(text: &str) -> Policy {
    Policy::new("branches", &format!("version = 1\n{text}"), "anna", noon()).unwrap()
}

fn store(dir: &std::path::Path, text: &str) -> Store {
    let store = Store::open(dir).unwrap();
    let plan = store.propose_text(text.as_bytes(), &anything).unwrap();
    store.commit(plan, "ben", "begin").unwrap();
    store
}

#[test]
fn a_policy_fixes_the_mode_of_many() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path(), BRANCH);
    let text = "[branch]\nmode = \"distributed\"\ncache.percent = 20\n\
                [[branch.server]]\naddress = \"hq\"\n\
                [[branch.content]]\npath = \"/web\"\norigin = \"http://other\"\n";
    let policy = policy(text);
    let fixed = [
        "branch.cache.percent",
        "branch.content[/web]",
        "branch.mode",
        "branch.server",
    ];
    assert_eq!(policy.paths(), fixed);
    let plan = store.propose_policy(&policy, &anything).unwrap();
    assert!(plan.is_accepted(), "{:?}", plan.checks);
    store.commit(plan, "anna", "policy").unwrap();
    store.set_policy(Some(policy)).unwrap();
    let now = store.current().unwrap().document.clone();
    assert_eq!(
        (now.branch.mode, now.branch.cache.percent),
        (Mode::Distributed, 20)
    );
    // Hosted caches have an order, so the list is theirs as a whole; own contents stay beside.
    assert_eq!(now.branch.servers.len(), 1);
    assert_eq!(now.branch.contents.len(), 2);

    let mut own = now.clone();
    own.branch.latency_ms = 10;
    own.branch.contents.remove(0);
    assert!(store.propose(own, &anything).unwrap().is_accepted());
    let mut other = now;
    other.branch.mode = Mode::Disabled;
    let plan = store.propose(other, &anything).unwrap();
    assert_eq!(plan.checks[0].path, "branch.mode");
    assert_eq!(plan.locked_by.as_deref(), Some("branches"));
}

/// What is set as it is by default is left out of the document, and is fixed all the same.
#[test]
fn a_policy_fixes_what_is_so_by_default() {
    let dir = tempfile::tempdir().unwrap();
    let empty = "version = 1\nservice.role = \"branch\"\n[branch]\nlatency_ms = 7\n";
    let store = store(dir.path(), empty);
    store
        .set_policy(Some(policy("branch.mode = \"disabled\"")))
        .unwrap();
    let mut document = store.current().unwrap().document.clone();
    document.branch.latency_ms = 0;
    assert!(document.branch.is_empty());
    let plan = store.propose(document.clone(), &anything).unwrap();
    assert!(plan.is_accepted(), "{:?}", plan.checks);
    store.commit(plan, "ben", "back").unwrap();
    document.branch.mode = Mode::Local;
    assert!(!store.propose(document, &anything).unwrap().is_accepted());
}

#[test]
fn a_policy_for_branches_is_refused_by_a_san() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path(), BASE);
    let policy = policy("branch.mode = \"distributed\"");
    let plan = store.propose_policy(&policy, &anything).unwrap();
    assert_eq!(plan.checks[0].path, "branch");
}
