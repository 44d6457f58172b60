//! Where initiators go: drained portals, redirects, and the name server that is told.

use std::net::TcpListener;

use serde_json::json;

use crate::harness::Site;

#[test]
fn a_portal_is_drained_and_takes_sessions_again() {
    let site = Site::new();
    let service = site.start();
    let done = service.run("portal drain portal0 --to 10.0.0.9 --within 5");
    let out = done.ok().out;
    assert!(
        out.contains("refuses new sessions and has no sessions open"),
        "{out}"
    );
    let drain = json!({"to": "10.0.0.9:3260", "seconds": 5});
    assert_eq!(service.json("portal list")[0]["drain"], drain);
    assert!(service.run("portal list").ok().out.contains("drained"));
    service.run("portal resume portal0").ok();
    assert!(service.json("portal list")[0]["drain"].is_null());
    for name in ["drain", "resume"] {
        let missing = service.run(&format!("portal {name} none"));
        missing.fails(1, &["portal none does not exist"]);
    }
}

#[test]
fn a_target_sends_its_initiators_elsewhere() {
    let site = Site::new();
    let service = site.start();
    let update = |words: &str| service.run(&format!("target update {} {words}", site.target()));
    let shown = || service.json(&format!("target show {}", site.target()))["redirect"].clone();
    update("--moved-to 10.0.2.1 --redirect portal0=[fd00::9]:3261").ok();
    let redirects = json!([
        {"portal": "portal0", "to": "[fd00::9]:3261", "permanent": false},
        {"to": "10.0.2.1:3260", "permanent": true},
    ]);
    assert_eq!(shown(), redirects);
    update("--redirect none=10.0.2.1").fails(1, &["none"]);
    update("--redirect 0.0.0.0").fails(1, &["must be a unicast address"]);
    assert_eq!(shown(), redirects);
    service
        .run("portal remove portal0")
        .fails(4, &["target iqn"]);
    update("--redirect=").ok();
    assert!(shown().as_array().is_none_or(Vec::is_empty));
}

#[test]
fn a_portal_group_is_there_as_long_as_something_is_said_of_it() {
    let site = Site::new();
    let service = site.start();
    let group = |words: &str| service.run(&format!("target group {} {words}", site.target()));
    // A tag that was mistyped must not pass for one that is in use again.
    group("2 active-optimized").fails(1, &["portal group 2 does not exist"]);
    service
        .run("portal add second 127.0.0.2 --group 2 --enabled false")
        .ok();
    group("2 standby").ok();
    service
        .run("portal remove second")
        .fails(4, &["target iqn", "portal group"]);
    group("2 active-optimized").ok();
    service.run("portal remove second").ok();
}

#[test]
fn a_name_server_is_set_and_left() {
    let site = Site::new();
    let service = site.start();
    assert!(service.json("isns show")["isns"].is_null());
    // Somebody listens there, who says nothing.
    let deaf = TcpListener::bind("127.0.0.1:0").unwrap();
    let server = deaf.local_addr().unwrap();
    service
        .run(&format!("isns set {server} --entity san1"))
        .ok();
    let shown = service.json("isns show")["isns"].clone();
    assert_eq!(
        (&shown["server"], &shown["entity"], &shown["registered"]),
        (&json!(server.to_string()), &json!("san1"), &json!(false))
    );
    deaf.accept().unwrap();
    service.run("isns off").ok();
    assert!(service.json("isns show")["isns"].is_null());
    service.run("isns set 0.0.0.0").fails(1, &["isns.server"]);
}
