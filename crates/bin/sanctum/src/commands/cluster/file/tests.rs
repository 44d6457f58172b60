//! Tests of role files and VM files.

use api::cluster::{Failback, Kind, RoleText};
use api::machine::{Bus, Mac, Machine};
use serde_json::{Value, json};

use super::super::vm::machine_of;
use super::{Definition, keys, role_file, shortest};
use crate::failure::{Exit, Failure};
use crate::output;

const SERVICE: &str = include_str!("../../../../../../../tests/compat/inputs/service-role.toml");
const VM: &str = include_str!("../../../../../../../tests/compat/inputs/vm-role.toml");
const REFERENCE: &str = include_str!("../../../../../../../docs/reference/role-files.md");

fn read(text: &str, present: Option<&RoleText>) -> Result<RoleText, Failure> {
    Definition::new("role.toml", text.to_owned()).role(present)
}

fn machine(text: &str, present: Option<&RoleText>) -> Machine {
    machine_of(&read(text, present).unwrap()).unwrap().clone()
}

/// A seeded xorshift generator of valid roles.
struct Random(u64);

impl Random {
    fn below(&mut self, bound: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        usize::try_from(self.0 >> 40).unwrap() % bound
    }

    /// Removes a random element.
    fn draw<T>(&mut self, from: &mut Vec<T>) -> T {
        let index = self.below(from.len());
        from.remove(index)
    }

    /// Gives each key of `base` that is in `choices` one of the values listed there. A null leaves the key out.
    fn vary(&mut self, mut base: Value, choices: &Value) -> Value {
        for (key, values) in choices.as_object().unwrap() {
            let value = self.draw(&mut values.as_array().unwrap().clone());
            if !value.is_null() {
                base[key] = value;
            }
        }
        base
    }

    fn resource(&mut self, kind: &Value) -> Value {
        let choices = json!({
            "needs": [null, null, null, [["a.b"]], [["a.b", "0"], ["type"]]],
            "restarts": [null, null, { "count": u32::MAX, "seconds": 1 }],
            "patience": [null, null, 1, 120, 3600],
            "watch": [null, null, 7],
        });
        self.vary(json!({ "kind": kind }), &choices)
    }

    fn service(&mut self) -> Value {
        let odd = "a \"b\" 'c' \\d\r\n\te\u{7f}\u{85}\u{feff}ü = #";
        let kind = self.draw(&mut vec![
            json!({ "type": "address", "address": "10.0.1.50", "prefix": 24 }),
            json!({ "type": "address", "address": "fd00::50", "prefix": 128 }),
            json!({ "type": "disk", "disk": "spare" }),
            json!({ "type": "file-system", "on": "0", "mount": "/srv/a b" }),
            json!({ "type": "file-system", "on": "0", "mount": "/a", "format": "xfs", "options": odd }),
            json!({ "type": "unit", "unit": "a@b.service" }),
            json!({ "type": "agent", "provider": "p", "agent": "a" }),
            json!({ "type": "agent", "provider": "p", "agent": "a", "parameters": { odd: odd, "": "", "kind": "1" } }),
            json!({ "type": "program", "program": "/p", "arguments": ["", odd], "check": ["/c"] }),
            json!({ "type": "share", "name": "s$", "path": "/s", "users": ["anna"] }),
            json!({ "type": "name", "name": "a.test", "on": "0", "server": "[fd00::1]:5353", "key": "k" }),
        ]);
        self.resource(&kind)
    }

    /// Adds a VM whose resources take their names from `names`.
    fn vm(&mut self, resources: &mut Value, names: &mut Vec<&str>) {
        let mut disk = |random: &mut Self| {
            let name = random.draw(names).to_owned();
            let kind = json!({ "type": "disk", "disk": format!("lun{}", random.below(4)) });
            resources[&name] = random.resource(&kind);
            name
        };
        let choices = json!({
            "features": [null, { "aes": true, "sse4.2": false }],
            "memory": [16, 1024, 1536, 1 << 20],
            "processors": [1, 2, 64],
            "firmware": ["bios", "uefi"],
            "screen": [true, false],
            "local-time": [true, false],
            "hardware": [null, 0, 1],
            "secure-boot": [true, false],
            "hyperv": [true, false],
            "private-memory": [true, false],
            "template": [true, false],
            "generation-id": [null, "0a0c1e9a-7a3e-4b5b-9d0e-3c1f2a4b5c6d"],
            "empty-cdroms": [null, [1, 5]],
        });
        let base = json!({ "identity": "5F0C1E9A-7a3e-4b5b-9d0e-3c1f2a4b5c6d", "kind": "pc-q35-7.2", "model": "EPYC-v4" });
        let mut machine = self.vary(base, &choices);
        for key in ["variables", "memory-on", "tpm"] {
            if self.below(2) == 0 {
                machine[key] = disk(self).into();
            }
        }
        let (mut numbers, mut drives) = (Vec::from_iter(0..6), Vec::new());
        for _ in 0..self.below(5) {
            let drive = json!({ "number": self.draw(&mut numbers), "on": disk(self) });
            let choices =
                json!({ "bus": ["virtio", "sata", "optical"], "reservations": [true, false] });
            drives.push(self.vary(drive, &choices));
        }
        let (mut numbers, mut cards) = (Vec::from_iter(0..8), Vec::new());
        for index in 0..self.below(4) {
            let card = json!({ "number": self.draw(&mut numbers), "address": format!("52:54:00:00:00:0{index}") });
            let choices = json!({ "bridge": ["br0", "br.1"], "model": ["virtio", "e1000e"], "vlan": [null, 20] });
            cards.push(self.vary(card, &choices));
        }
        machine["drives"] = drives.into();
        machine["cards"] = cards.into();
        let name = self.draw(names);
        resources[name] = self.resource(&json!({ "type": "machine", "machine": machine }));
    }

    fn role(&mut self) -> RoleText {
        let names =
            "machine variables memory disk0 disk1 disk2 disk3 a.b 0 type kind disks resources";
        let (mut names, mut resources) = (Vec::from_iter(names.split(' ')), json!({}));
        if self.below(3) > 0 {
            self.vm(&mut resources, &mut names);
        }
        for _ in 0..self.below(4) {
            let name = self.draw(&mut names);
            resources[name] = self.service();
        }
        let choices = json!({
            "possible": [null, ["a", "b"]],
            "preferred": [null, ["b", "a"]],
            "priority": ["low", "medium", "high"],
            "apart": [null, ["two words", ""]],
            "after": [null, ["db"]],
            "delay": [null, 0, 30],
            "moves": [null, { "count": 0, "seconds": 60 }],
            "failback": [
                null, { "when": "at-once" }, { "when": "between", "from": 22, "to": 0 },
                { "when": "between", "from": 6, "to": 24 }
            ],
        });
        serde_json::from_value(self.vary(json!({ "resources": resources }), &choices)).unwrap()
    }
}

#[test]
fn reading_what_was_written_gives_the_same_role() {
    let mut random = Random(0x5eed_1234_abcd_0001);
    for _ in 0..500 {
        let role = random.role();
        for text in [shortest(&role).unwrap(), role_file(&role).unwrap()] {
            let text = output::plain(&text).replace('\n', "\r\n");
            for present in [Some(&role), None] {
                let again = read(&text, present).map_err(|failure| failure.problem.what);
                assert_eq!(again.as_ref(), Ok(&role), "{text}");
            }
        }
    }
}

#[test]
fn files_in_the_earlier_format_keep_their_meaning() {
    for text in [SERVICE, VM] {
        let role: RoleText = toml::from_str(text).unwrap();
        assert_eq!(read(text, None).unwrap(), role);
        assert_eq!(read(&shortest(&role).unwrap(), None).unwrap(), role);
    }
}

#[test]
fn firmware_may_be_written_in_capitals() {
    assert_eq!(
        machine(&VM.replace("uefi", "UEFI"), None),
        machine(VM, None)
    );
    assert_eq!(
        machine(&VM.replace("uefi", "BIOS"), None),
        machine(&VM.replace("uefi", "bios"), None)
    );
}

#[test]
fn a_vm_file_is_flat() {
    insta::assert_snapshot!(shortest(&read(VM, None).unwrap()).unwrap(), @r#"
    uuid = "5f0c1e9a-7a3e-4b5b-9d0e-3c1f2a4b5c6d"
    machine-type = "pc-q35-7.2"
    cpu-model = "qemu64"
    cpu-features = { aes = true }
    cpus = 3
    memory = "128M"
    firmware = "uefi"
    graphics = false
    local-time = true
    efi-disk = "variables"
    state-disk = "memory"
    timeout = 90

    priority = "low"
    failback = "immediate"
    max-failovers = { count = 2, seconds = 21600 }

    [[disks]]
    disk = "system"
    resource = "system"
    number = 0
    bus = "sata"

    [[disks]]
    disk = "shared"
    resource = "shared"
    number = 1
    bus = "virtio"
    reservations = true

    [[nics]]
    bridge = "br0"
    mac = "52:54:00:12:34:56"
    number = 0
    "#);
}

#[test]
fn a_minimal_vm_file_gets_the_defaults() {
    let text = "memory = \"4G\"\n[[disks]]\ndisk = \"mail\"\n[[disks]]\ndisk = \"iso\"\ncdrom = true\n\
                [[nics]]\nbridge = \"br0\"\n";
    let role = read(text, None).unwrap();
    assert_eq!(
        Vec::from_iter(role.resources.keys()),
        ["disk0", "disk1", "machine"]
    );
    assert_eq!(role.resources["machine"].patience, 120);
    let mut vm = machine_of(&role).unwrap().clone();
    assert_eq!((vm.memory, vm.processors, vm.screen), (4096, 2, true));
    assert_eq!([&vm.kind, &vm.model], ["baseline", "baseline"]);
    assert_eq!(vm.drives[1].bus, Bus::Optical);
    assert_eq!(vm.cards[0].address, Mac::default());
    assert_ne!(vm.identity, machine(text, None).identity);
    vm.kind = "pc-q35-7.2".to_owned();
    vm.cards.clear();
    assert_eq!(vm.check(), Ok(()));
}

#[test]
fn an_edit_keeps_what_identifies_the_hardware() {
    let text = VM.replace("number = 0, bridge", "number = 3, bridge");
    let present = read(
        &text.replace(
            "kind.machine.screen",
            "kind.machine.hardware = 1\nkind.machine.screen",
        ),
        None,
    );
    let present = present.unwrap();
    let before = machine_of(&present).unwrap();
    let text = "[[disks]]\ndisk = \"new\"\n[[disks]]\ndisk = \"shared\"\nreservations = true\n\
                [[nics]]\nbridge = \"br1\"\n[[nics]]\nbridge = \"br0\"\n";
    let after = machine(text, Some(&present));
    let identity = |vm: &Machine| (vm.identity.clone(), vm.kind.clone(), vm.model.clone());
    assert_eq!(identity(&after), identity(before));
    assert_eq!(
        (&after.features, after.hardware),
        (&before.features, Some(1))
    );
    assert_eq!(
        (after.drives[0].number, &after.drives[1]),
        (0, &before.drives[1])
    );
    assert_eq!(
        (after.cards[0].address, &after.cards[1]),
        (Mac::default(), &before.cards[0])
    );
    // The only NIC moves to another bridge, and another CPU model drops the features of the old one.
    let after = machine(
        "cpu-model = \"EPYC\"\n[[nics]]\nbridge = \"br1\"\n",
        Some(&present),
    );
    assert_eq!(
        (after.cards[0].number, after.cards[0].address),
        (3, before.cards[0].address)
    );
    assert!(after.features.is_empty());
}

#[test]
fn earlier_names_mix_with_standard_names() {
    let text = "preferred = [\"a\"]\nfailback = \"at-once\"\nprocessors = 4\n[[disks]]\ndisk = \"d\"\nwatch = 9\n\
                [resources.ip]\nkind = { type = \"address\", address = \"10.0.1.50/24\" }\n\
                depends-on = [\"disk0\", [\"machine\", \"disk0\"]]\n";
    let role = read(text, None).unwrap();
    assert_eq!((role.preferred.len(), role.failback), (1, Failback::AtOnce));
    assert_eq!(machine_of(&role).unwrap().processors, 4);
    assert_eq!(role.resources["disk0"].watch, 9);
    let ip = &role.resources["ip"];
    assert!(matches!(ip.kind, Kind::Address { prefix: 24, .. }));
    assert_eq!(ip.needs, [vec!["disk0"], vec!["machine", "disk0"]]);
}

const UNIT: &str = "[resources.a]\ntype = \"unit\"\nunit = \"a\"\n";
const ADDRESS: &str = "[resources.a]\ntype = \"address\"\n";
const DISK: &str = "[[disks]]\ndisk = \"a\"\n";

/// The two parts of an invalid file, and its error.
const MISTAKES: &[(&str, &str, &str)] = &[
    ("\n", "priority = \"huge\"", "line 2: invalid `priority`"),
    ("\n", "failback = \"soon\"", "line 2: invalid `failback`"),
    ("\n", "priority = “low”", "line 2: "),
    ("\n", "timeout = 30", "line 2: unknown key `timeout`"),
    (
        "start-delay = 1\n",
        "delay = 1",
        "line 2: `delay` is the earlier name of `start-delay`",
    ),
    (UNIT, "mount = \"/a\"", "line 4: unknown key `mount`"),
    (
        UNIT,
        "timeout = 1\npatience = 1",
        "line 5: `patience` is the earlier name",
    ),
    (
        UNIT,
        "kind = { type = \"unit\" }",
        "line 4: `kind` is the earlier name",
    ),
    (
        UNIT,
        "[resources.b]\nunit = \"b\"",
        "line 4: missing key `type`",
    ),
    (
        UNIT,
        "[resources.b]\ntype = \"nfs\"",
        "line 5: unknown resource type `nfs`",
    ),
    (
        UNIT,
        "[resources.b]\ntype = \"disk\"",
        "line 5: invalid disk resource: missing field `disk`",
    ),
    (
        ADDRESS,
        "address = \"10.0.1.50\"",
        "line 3: invalid `address`",
    ),
    (
        ADDRESS,
        "address = \"10.0.1.50/24\"\nprefix = 24",
        "line 3: invalid `address`",
    ),
    ("\nmemory = \"lots\"\n", DISK, "line 2: invalid `memory`"),
    (
        "cpus = 1\n",
        "[[disk]]\ndisk = \"a\"",
        "has no [[disks]] table",
    ),
    ("\ncores = 4\n", DISK, "line 2: unknown key `cores`"),
    (
        "\nprivate_memory = true\n",
        DISK,
        "line 2: unknown key `private_memory`; did you mean `private-memory`?",
    ),
    (
        "\n",
        "disks = [\"a\"]",
        "line 2: write each entry as a `[[disks]]` table",
    ),
    (DISK, "memory = \"4G\"", "line 3: unknown key `memory`"),
    (
        DISK,
        "cdrom = true\nbus = \"sata\"",
        "line 1: a CD-ROM drive takes no `bus`",
    ),
    (
        DISK,
        "[[disks]]\ndisk = \"b\"\nresource = \"disk0\"",
        "line 3: two resources are named `disk0`",
    ),
    (DISK, "[[nics]]\nbridge = \"b\"\nmac = \"x\"", "line 5: "),
    (
        VM,
        "kind.machine.cores = 4",
        "line 33: unknown field `cores`",
    ),
];

#[test]
fn a_mistake_is_reported_with_its_line() {
    for (first, second, expected) in MISTAKES {
        let failure = read(&format!("{first}{second}"), None).unwrap_err();
        assert!(
            failure.problem.what.contains(expected),
            "{second}: {failure:?}"
        );
        assert_eq!(failure.exit, Exit::Usage);
    }
}

#[test]
fn the_reference_has_valid_examples_and_every_key() {
    let blocks = REFERENCE.split("```toml\n").skip(1);
    let examples = blocks.map(|block| read(block.split("```").next().unwrap(), None).unwrap());
    let has_vm = examples.map(|role| machine_of(&role).is_some());
    assert_eq!(Vec::from_iter(has_vm), [false, true]);
    let settings = [keys::ROLE, keys::RESOURCE, keys::MACHINE].concat();
    let settings = settings
        .into_iter()
        .flat_map(|(name, earlier)| [name, earlier]);
    let fields = keys::TYPES
        .iter()
        .flat_map(|(_, fields)| fields.iter().copied());
    for key in settings.chain(fields) {
        assert!(REFERENCE.contains(&format!("`{key}`")), "{key}");
    }
}
