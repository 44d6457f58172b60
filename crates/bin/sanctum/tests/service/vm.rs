//! `sanctum vm` against a service that only says what it is told to.

use serde_json::{Value, json};

use crate::fake::Fake;

/// A virtual machine that stands like this.
fn machine(more: &Value) -> Value {
    let mut machine = json!({
        "role": "mail", "state": "online", "node": "a", "epoch": 3, "disks": ["mail"],
        "machine": {
            "identity": "5f0c1e9a-7a3e-4b5b-9d0e-3c1f2a4b5c6d", "kind": "pc-q35-7.2", "processors": 2,
            "model": "qemu64", "memory": 4096
        }
    });
    let Value::Object(more) = more.clone() else {
        panic!("{more}");
    };
    machine.as_object_mut().unwrap().extend(more);
    machine
}

fn journey(ended: u64, more: &Value) -> Value {
    let mut journey = json!({
        "role": "mail", "from": "a", "to": "b", "ended": ended, "took": 4230, "copied": 4096, "stood": 38
    });
    let Value::Object(more) = more.clone() else {
        panic!("{more}");
    };
    journey.as_object_mut().unwrap().extend(more);
    journey
}

#[test]
fn a_machine_is_made_of_flags() {
    let fake = Fake::new(|what, _| match what {
        "POST /cluster/machines" => (
            409,
            json!({ "code": "already-exists", "what": "it is there" }),
        ),
        other => panic!("{other}"),
    });
    fake.run("vm create mail --memory 2G", "")
        .fails(2, &["--disk DISK"]);
    let words = "vm create mail --disk system --disk data --bridge br0=52:54:00:12:34:56 --optical installer --bus sata \
                 --uefi --memory-on memory --after db --delay 30";
    fake.run(words, "").fails(4, &["it is there"]);
    assert_eq!(
        fake.asked()[0].1,
        json!({
            "name": "mail", "processors": 2, "memory": 2048, "disks": ["system", "data"], "bus": "sata",
            "optical": ["installer"], "cards": [{ "bridge": "br0", "address": "52:54:00:12:34:56" }],
            "firmware": "uefi", "memory_on": "memory", "screen": true, "offline": false,
            "role": {
                "resources": {}, "priority": "medium", "moves": { "count": 2, "seconds": 21600 },
                "failback": { "when": "never" }, "after": ["db"], "delay": 30
            }
        })
    );
}

/// A role that is a machine with a disk.
fn role(memory: u32) -> Value {
    json!({
        "name": "mail", "state": "online", "node": "a",
        "role": { "resources": {
            "disk0": { "kind": { "type": "disk", "disk": "mail" } },
            "machine": { "kind": { "type": "machine", "machine": {
                "identity": "5f0c1e9a-7a3e-4b5b-9d0e-3c1f2a4b5c6d", "kind": "pc-q35-7.2", "processors": 2,
                "model": "qemu64", "memory": memory, "drives": [{ "number": 0, "on": "disk0" }]
            } } }
        } }
    })
}

#[test]
fn a_machine_is_changed_without_undoing_what_others_change() {
    let mut tries = 0;
    let fake = Fake::new(move |what, asked| {
        if what == "GET /cluster" {
            return (200, crate::cluster::view(&role(1024)));
        }
        assert!(what.starts_with("PUT /cluster/roles/mail"), "{what}");
        tries += 1;
        if tries == 1 {
            let conflict = json!({ "code": "generation-conflict", "what": "it has changed" });
            return (412, conflict);
        }
        let mut changed = role(1024);
        changed["role"] = asked.clone();
        changed["pending"] = json!(true);
        (200, crate::cluster::view(&changed))
    });
    let done = fake.run("vm set mail --memory 1G", "").ok();
    assert!(done.out.contains("nothing was changed"), "{done:?}");
    assert_eq!(fake.asked().len(), 1);
    let done = fake
        .run(
            "vm set mail --memory 4G --processors 4 --add-bridge br0",
            "",
        )
        .ok();
    assert!(done.out.contains("sanctum vm restart mail"), "{done:?}");
    let asked = fake.asked();
    assert_eq!(asked.len(), 4, "looked at, refused, looked at, changed");
    let machine = &asked[3].1["resources"]["machine"]["kind"]["machine"];
    assert_eq!(
        (&machine["memory"], &machine["processors"]),
        (&json!(4096), &json!(4))
    );
    assert_eq!(machine["cards"][0]["bridge"], "br0");
}

#[test]
fn the_only_optical_drive_needs_no_number() {
    let fake = Fake::new(|what, asked| match what {
        "GET /cluster/machines/mail" => {
            let mut machine = machine(&json!({}));
            machine["machine"]["drives"] = json!([{ "number": 0, "on": "disk0" }, { "number": 3, "on": "disk3", "bus": "optical" }]);
            (200, machine)
        }
        "GET /cluster/machines/web" => (200, machine(&json!({ "role": "web" }))),
        "POST /cluster/machines/mail/ask" => {
            assert_eq!(*asked, json!({ "ask": "eject", "number": 3 }));
            let guest = json!({ "state": "running", "accelerated": true, "qemu": "7.2.22" });
            (200, guest)
        }
        other => panic!("{other}"),
    });
    fake.run("vm eject mail", "").ok();
    fake.run("vm eject web", "")
        .fails(2, &["web has no optical drive"]);
}

#[test]
fn a_move_is_followed_to_its_numbers() {
    let mut looks = 0;
    let fake = Fake::new(move |what, _| match what {
        "POST /cluster/roles/mail/move" => {
            (200, crate::cluster::view(&json!({ "state": "online" })))
        }
        "GET /cluster/journeys" if looks < 4 => (200, json!([journey(5, &json!({}))])),
        "GET /cluster/journeys" => {
            let other = json!({ "role": "web" });
            let last = [journey(8, &json!({})), journey(9, &other)];
            (200, json!([journey(5, &json!({})), last[0], last[1]]))
        }
        "GET /cluster/machines/mail" => {
            looks += 1;
            let stands = match looks {
                1 | 2 => json!({}),
                3 => json!({ "moves_to": "b" }),
                _ => json!({ "node": "b", "epoch": 4 }),
            };
            (200, machine(&stands))
        }
        other => panic!("{other}"),
    });
    let done = fake.run("vm move mail", "").ok();
    assert!(
        done.out
            .starts_with("mail has moved from a to b in 4.2 s, running\n"),
        "{done:?}"
    );
    assert!(done.out.contains("stood still for 38 ms"), "{done:?}");
}

#[test]
fn a_machine_that_stays_says_why() {
    let (mut looks, mut told) = (0, 0);
    let fake = Fake::new(move |what, _| match what {
        "POST /cluster/roles/mail/move" => {
            (200, crate::cluster::view(&json!({ "state": "online" })))
        }
        "GET /cluster/journeys" => {
            told += 1;
            let stayed = journey(7, &json!({ "failed": "b has too little memory" }));
            (
                200,
                if told == 1 {
                    json!([])
                } else {
                    json!([stayed])
                },
            )
        }
        "GET /cluster/machines/mail" => {
            looks += 1;
            let moves = if looks < 4 {
                json!({ "moves_to": "b" })
            } else {
                json!({})
            };
            (200, machine(&moves))
        }
        other => panic!("{other}"),
    });
    fake.run("vm move mail", "")
        .fails(4, &["runs on", "b has too little memory"]);
}

#[test]
fn a_node_that_cannot_have_a_machine_is_told_with_those_that_can() {
    let fake = Fake::new(|what, _| match what {
        "POST /cluster/roles/mail/move" => (
            409,
            json!({ "code": "refused", "what": "it cannot move to b: it has no bridge br0" }),
        ),
        "GET /cluster/journeys" => (200, json!([])),
        "GET /cluster/machines/mail" => {
            let places = [
                json!({ "node": "b", "why": "it has no bridge br0" }),
                json!({ "node": "c" }),
            ];
            (200, machine(&json!({ "places": places })))
        }
        other => panic!("{other}"),
    });
    fake.run("vm move mail --to b", "")
        .fails(4, &["it has no bridge br0", "it can go to c\n"]);
}

#[test]
fn a_move_is_called_off() {
    let fake = Fake::new(|what, _| match what {
        "POST /cluster/machines/mail/stay" => {
            (200, crate::cluster::view(&json!({ "state": "online" })))
        }
        "POST /cluster/machines/web/stay" => (
            409,
            json!({ "code": "refused", "what": "web is not moving" }),
        ),
        other => panic!("{other}"),
    });
    let done = fake.run("vm stay mail", "").ok();
    assert_eq!(done.out, "mail does not move; it runs on\n");
    fake.run("vm stay web", "").fails(4, &["web is not moving"]);
}

#[test]
fn a_move_that_waits_is_waited_for() {
    let mut looks = 0;
    let fake = Fake::new(move |what, asked| match what {
        "POST /cluster/roles/mail/move" => {
            assert_eq!(*asked, json!({ "to": "b", "post_copy": true }));
            (200, crate::cluster::view(&json!({ "state": "online" })))
        }
        "GET /cluster/journeys" if looks < 16 => (200, json!([])),
        "GET /cluster/journeys" => (200, json!([journey(8, &json!({}))])),
        "GET /cluster/machines/mail" => {
            looks += 1;
            // Longer than a move may take to begin that has nothing to wait for.
            let stands = match looks {
                0..16 => json!({ "waits": { "to": "b", "why": "others move first" } }),
                _ => json!({ "node": "b", "epoch": 4 }),
            };
            (200, machine(&stands))
        }
        other => panic!("{other}"),
    });
    let done = fake.run("vm move mail --to b --post-copy", "").ok();
    assert!(
        done.out.starts_with("mail has moved from a to b"),
        "{done:?}"
    );
}

#[test]
fn rules_for_moves_change_one_by_one() {
    let mut tries = 0;
    let fake = Fake::new(move |what, asked| {
        let mut view = crate::cluster::view(&json!({ "state": "online" }));
        if what == "GET /cluster" {
            return (200, view);
        }
        assert!(what.starts_with("PUT /cluster/moves"), "{what}");
        tries += 1;
        if tries == 1 {
            let conflict = json!({ "code": "generation-conflict", "what": "it has changed" });
            return (412, conflict);
        }
        view["moves"] = asked.clone();
        (200, view)
    });
    let done = fake.run("vm moves", "").ok();
    assert!(done.out.contains("encrypted    on\n"), "{done:?}");
    assert_eq!(fake.asked().len(), 1, "nothing was changed");
    let done = fake.run("vm moves --at-once 4 --encrypted off", "").ok();
    assert!(done.out.contains("encrypted    off\n"), "{done:?}");
    assert!(done.err.contains("warning: "), "{done:?}");
    let asked = fake.asked();
    assert_eq!(asked.len(), 4, "somebody else was faster once");
    let way = json!({
        "rate": 0, "connections": 1, "encrypted": false, "differences": false, "slows-down": true, "post-copy": false
    });
    assert_eq!(asked[3].1, json!({ "at-once": 4, "in-all": 8, "way": way }));
}

#[test]
fn a_guest_is_paused() {
    let fake = Fake::new(|what, asked| {
        assert_eq!(
            (what, asked),
            (
                "POST /cluster/machines/mail/ask",
                &json!({ "ask": "pause" })
            )
        );
        (
            200,
            json!({ "state": "paused", "accelerated": true, "qemu": "7.2.22" }),
        )
    });
    let done = fake.run("vm pause mail", "").ok();
    assert_eq!(done.out, "mail stands still\n");
}

#[test]
fn a_serial_line_works_with_pipes() {
    let fake = Fake::new(|what, _| match what {
        "GET /cluster/machines/mail" => (200, machine(&json!({}))),
        "GET /cluster/machines/mail/serial" => (101, json!({ "says": "login: ", "stays": true })),
        "GET /cluster/machines/web" => (200, machine(&json!({ "role": "web" }))),
        "GET /cluster/machines/web/serial" => (
            409,
            json!({ "code": "in-use", "what": "somebody else uses the serial line of web" }),
        ),
        other => panic!("{other}"),
    });
    let done = fake.run("vm serial mail --wait 0", "root\n").ok();
    assert_eq!((done.out.as_str(), done.err.as_str()), ("login: ", ""));
    fake.run("vm serial web", "")
        .fails(4, &["somebody else uses the serial line of web"]);
    let asked = fake.asked();
    assert!(
        asked.contains(&("typed".to_owned(), json!("root\n"))),
        "{asked:?}"
    );
}

#[test]
fn whoever_is_at_a_serial_line_follows_the_machine() {
    let mut lines = 0;
    let fake = Fake::new(move |what, _| match what {
        "GET /cluster/machines/mail" => {
            let stands = match lines {
                0 => json!({}),
                1 | 2 => json!({ "node": "b", "epoch": 4 }),
                _ => json!({ "state": "offline", "node": null }),
            };
            (200, machine(&stands))
        }
        "GET /cluster/machines/mail/serial" => {
            lines += 1;
            match lines {
                2 => (
                    409,
                    json!({ "code": "refused", "what": "it is not there yet" }),
                ),
                _ => (101, json!({ "says": "tick " })),
            }
        }
        other => panic!("{other}"),
    });
    let done = fake.run("vm serial mail --wait 60", "").ok();
    assert_eq!(done.out, "tick tick ");
    for told in ["mail runs on b.", "mail was stopped."] {
        assert!(done.err.contains(told), "{done:?}");
    }
}

/// The cluster with the machine as its only role.
fn cluster(more: &Value) -> Value {
    let mut role = json!({ "name": "mail", "state": "online", "node": "a", "epoch": 3 });
    let Value::Object(more) = more.clone() else {
        panic!("{more}");
    };
    role.as_object_mut().unwrap().extend(more);
    crate::cluster::view(&role)
}

#[test]
fn a_machine_ends_as_somebody_wants_it() {
    for (words, asked, after) in [
        (
            "vm stop mail --now",
            json!({ "ending": "switch-off", "next": "off" }),
            json!({ "state": "offline", "node": null }),
        ),
        (
            "vm stop mail --shut-down",
            json!({ "ending": "shut-down", "next": "off" }),
            json!({ "state": "offline", "node": null }),
        ),
        (
            "vm restart mail",
            json!({ "ending": "shut-down", "next": "again" }),
            json!({ "epoch": 4 }),
        ),
        (
            "vm move mail --saved --to b",
            json!({ "ending": "save", "next": "elsewhere", "to": "b" }),
            json!({ "epoch": 4, "node": "b" }),
        ),
    ] {
        let mut looks = 0;
        let fake = Fake::new(move |what, heard| match what {
            "GET /cluster/machines/mail" => (200, machine(&json!({}))),
            "POST /cluster/machines/mail/end" => {
                assert_eq!(*heard, asked);
                (200, cluster(&json!({ "state": "stopping" })))
            }
            "GET /cluster" => {
                looks += 1;
                let stops = json!({ "state": "stopping" });
                (200, cluster(if looks < 3 { &stops } else { &after }))
            }
            other => panic!("{other}"),
        });
        let done = fake.run(words, "").ok();
        assert!(done.out.starts_with("role mail is o"), "{words}: {done:?}");
    }
}
