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
        if what == "GET /cluster/machines/mail" {
            return (200, machine(&json!({})));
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
    assert_eq!(
        asked.len(),
        5,
        "read, refused, read, changed, checked for saved memory"
    );
    let machine = &asked[3].1["resources"]["machine"]["kind"]["machine"];
    assert_eq!(
        (&machine["memory"], &machine["processors"]),
        (&json!(4096), &json!(4))
    );
    assert_eq!(machine["cards"][0]["bridge"], "br0");
}

/// A service with the VM `mail`, which accepts every request.
fn accepting() -> Fake {
    Fake::new(|what, _| match what {
        "GET /cluster/machines/mail" => (200, machine(&json!({}))),
        "GET /cluster/journeys" => (200, json!([])),
        _ => (200, crate::cluster::view(&role(1024))),
    })
}

#[test]
fn released_spellings_do_the_same_as_the_standard_ones() {
    let fake = accepting();
    for (standard, released) in [
        ("migrate mail b --wait 0", "move mail --to b --wait 0"),
        (
            "migrate mail b --shutdown --wait 0",
            "move mail --to b --shut-down --wait 0",
        ),
        ("cancel-migration mail", "stay mail"),
        ("stop mail --force --wait 0", "shutdown mail --now --wait 0"),
        (
            "restart mail --force --wait 0",
            "restart mail --now --wait 0",
        ),
        ("delete mail", "remove mail"),
        (
            "migration-settings --max-per-node 3 --max-total 5 --bandwidth 1G --xbzrle on --auto-converge off",
            "moves --at-once 3 --in-all 5 --rate 1G --differences on --slows-down off",
        ),
        (
            "create web --offline --disk a --cdrom b --cpus 3 --nic c --uefi --efi-disk d --state-disk e \
             --no-graphics --cpu-model f --machine-type g",
            "create web --offline --disk a --optical b --processors 3 --bridge c --uefi --variables-on d \
             --memory-on e --no-screen --model f --kind g",
        ),
        (
            "set mail --cpus 3 --cpu-model a --add-cdrom b --add-nic c --graphics on",
            "set mail --processors 3 --model a --add-optical b --add-bridge c --screen on",
        ),
    ] {
        crate::cluster::assert_same(&fake, &format!("vm {standard}"), &format!("vm {released}"));
    }
}

#[test]
fn applying_a_printed_definition_changes_nothing() {
    let fake = accepting();
    let stored = fake
        .run("vm show mail --definition --output json", "")
        .json();
    for show in ["vm show", "cluster role show"] {
        let text = fake.run(&format!("{show} mail --definition"), "").ok().out;
        assert_eq!(
            text.contains("\nmemory = \"1G\"\n"),
            show == "vm show",
            "{text}"
        );
        for edit in ["vm edit", "cluster role edit"] {
            fake.run(&format!("{edit} mail --file -"), &text).ok();
            assert_eq!(fake.asked().pop().unwrap().1, stored, "{text}");
        }
    }
}

#[test]
fn a_short_file_creates_a_vm_and_edits_one_without_changing_its_identity() {
    let fake = accepting();
    let text = "memory = \"4G\"\n[[disks]]\ndisk = \"mail\"\n";
    let present = role(4096)["role"]["resources"]["machine"]["kind"]["machine"].clone();
    fake.run("vm create web --offline --file -", text).ok();
    let (_, body) = fake.asked().remove(0);
    let created = &body["role"]["resources"]["machine"]["kind"]["machine"];
    assert_eq!(created["identity"].as_str().unwrap().len(), 36);
    assert_eq!([&created["kind"], &created["model"]], ["baseline"; 2]);
    fake.run("vm edit mail --file -", text).ok();
    let (_, body) = fake.asked().pop().unwrap();
    let edited = &body["resources"]["machine"]["kind"]["machine"];
    for key in ["identity", "kind", "model", "memory"] {
        assert_eq!(edited[key], present[key], "{key}");
    }
    fake.run("vm edit mail --file -", "")
        .fails(2, &["does not describe a VM"]);
    assert!(fake.asked().iter().all(|(what, _)| what.starts_with("GET")));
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
        .fails(2, &["VM web has no CD-ROM drive"]);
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
            .starts_with("VM mail live-migrated from a to b in 4.2 s\n"),
        "{done:?}"
    );
    assert!(done.out.contains("downtime: 38 ms"), "{done:?}");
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
        .fails(4, &["still running", "b has too little memory"]);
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
        .fails(4, &["it has no bridge br0", "possible destinations: c\n"]);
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
    assert_eq!(done.out, "migration of VM mail canceled\n");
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
        done.out.starts_with("VM mail live-migrated from a to b"),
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
    assert!(done.out.contains("encrypted      on\n"), "{done:?}");
    assert_eq!(fake.asked().len(), 1, "nothing was changed");
    let done = fake.run("vm moves --at-once 4 --encrypted off", "").ok();
    assert!(done.out.contains("encrypted      off\n"), "{done:?}");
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
    assert_eq!(done.out, "VM mail: paused\n");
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
    for told in ["Reconnected to mail on b.", "mail was stopped."] {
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
            what if what.starts_with("GET /cluster/events") => (200, json!([])),
            other => panic!("{other}"),
        });
        let done = fake.run(words, "").ok();
        assert!(done.out.starts_with("role mail is o"), "{words}: {done:?}");
    }
}
