//! The keys of role files and VM files, and the short forms of their values.

use api::cluster::Failback;
use toml::Value;

/// The name of a key in files, and its name in the API. Files may use either.
pub(super) type Key = (&'static str, &'static str);

pub(super) const RESOURCES: Key = same("resources");
pub(super) const TYPE: Key = ("type", "kind");
/// The name of the resource behind a VM or one of its disks.
pub(super) const NAME: Key = same("resource");
pub(super) const UUID: Key = ("uuid", "identity");
pub(super) const CPU_MODEL: Key = ("cpu-model", "model");
pub(super) const EFI_DISK: Key = ("efi-disk", "variables");
pub(super) const STATE_DISK: Key = ("state-disk", "memory-on");
pub(super) const TPM_DISK: Key = ("tpm-disk", "tpm");
pub(super) const DISKS: Key = ("disks", "drives");
pub(super) const DISK: Key = ("disk", "on");
pub(super) const BUS: Key = same("bus");
pub(super) const CDROM: Key = same("cdrom");
pub(super) const RESERVATIONS: Key = same("reservations");
pub(super) const IOPS: Key = same("iops");
pub(super) const BANDWIDTH: Key = same("bandwidth");
pub(super) const NUMBER: Key = same("number");
pub(super) const NICS: Key = ("nics", "cards");
pub(super) const BRIDGE: Key = same("bridge");
pub(super) const MAC: Key = ("mac", "address");
pub(super) const MODEL: Key = same("model");
pub(super) const VLAN: Key = same("vlan");
pub(super) const DISCONNECTED: Key = same("disconnected");

/// The settings of every role.
pub(super) const ROLE: &[Key] = &[
    ("preferred-owners", "preferred"),
    ("possible-owners", "possible"),
    same("priority"),
    ("anti-affinity", "apart"),
    ("start-after", "after"),
    ("start-delay", "delay"),
    same("failback"),
    ("max-failovers", "moves"),
];

/// The settings of every resource.
pub(super) const RESOURCE: &[Key] = &[
    ("depends-on", "needs"),
    ("timeout", "patience"),
    ("max-restarts", "restarts"),
    ("monitor-interval", "watch"),
];

/// The hardware of a VM, apart from its disks and NICs.
pub(super) const MACHINE: &[Key] = &[
    UUID,
    same("bios-uuid"),
    same("boot"),
    ("machine-type", "kind"),
    same("hardware"),
    CPU_MODEL,
    ("cpu-features", "features"),
    ("cpus", "processors"),
    same("memory"),
    same("firmware"),
    same("secure-boot"),
    ("graphics", "screen"),
    same("local-time"),
    same("hyperv"),
    same("private-memory"),
    same("generation-id"),
    same("template"),
    same("empty-cdroms"),
];

/// The resource types and their fields, which have the same names in the API.
pub(super) const TYPES: &[(&str, &[&str])] = &[
    ("address", &["address", "prefix"]),
    ("disk", &["disk"]),
    ("file-system", &["on", "mount", "format", "options"]),
    ("unit", &["unit"]),
    ("agent", &["provider", "agent", "parameters"]),
    ("program", &["program", "arguments", "check"]),
    ("share", &["name", "path", "users"]),
    ("name", &["name", "on", "server", "key"]),
    ("machine", &["machine"]),
    ("pool-server", &["directory", "address"]),
];

/// The resource names that `vm create` gives to a VM and to its EFI, state and TPM disks.
pub(super) const VM_RESOURCE: &str = "machine";
pub(super) const EFI_RESOURCE: &str = "variables";
pub(super) const STATE_RESOURCE: &str = "memory";
pub(super) const TPM_RESOURCE: &str = "tpm";

/// The resource name that `vm create` gives to a drive.
pub(super) fn drive_resource(number: u8) -> String {
    format!("disk{number}")
}

pub(super) const fn same(name: &'static str) -> Key {
    (name, name)
}

/// Converts the short form of a value to the form of the API.
pub(super) fn expand(name: &str, value: Value) -> Result<Value, String> {
    match (name, value) {
        ("depends-on", Value::Array(all)) => {
            let any = |one: Value| match one {
                Value::String(_) => Value::Array(vec![one]),
                list => list,
            };
            Ok(Value::Array(all.into_iter().map(any).collect()))
        }
        ("bandwidth", Value::String(text)) => {
            Value::try_from(user_text::size::parse(&text)?).map_err(|error| error.to_string())
        }
        ("failback", Value::String(text)) => {
            Value::try_from(failback(&text)?).map_err(|error| error.to_string())
        }
        (_, value) => Ok(value),
    }
}

/// Converts a value of the API to its short form, if it has one.
pub(super) fn shorten(name: &str, value: Value) -> Value {
    match (name, value) {
        ("depends-on", Value::Array(all)) => {
            let one = |any: Value| match any {
                Value::Array(mut list) if list.len() == 1 => list.remove(0),
                list => list,
            };
            Value::Array(all.into_iter().map(one).collect())
        }
        ("failback", value) => match value.clone().try_into::<Failback>() {
            Ok(Failback::Never) => "never".into(),
            Ok(Failback::AtOnce) => "immediate".into(),
            Ok(Failback::Between { from, to }) if from.max(to) < 24 => {
                format!("{from}-{to}").into()
            }
            _ => value,
        },
        ("memory", Value::Integer(mebibytes @ 1..)) => match mebibytes % 1024 {
            0 => format!("{}G", mebibytes / 1024).into(),
            _ => format!("{mebibytes}M").into(),
        },
        (_, value) => value,
    }
}

/// Parses the value of `failback` and `--failback`.
pub(in super::super) fn failback(text: &str) -> Result<Failback, String> {
    match text {
        "never" => return Ok(Failback::Never),
        "immediate" | "at-once" => return Ok(Failback::AtOnce),
        _ => {}
    }
    let hours = text.split_once('-').and_then(|(from, to)| {
        let hour = |text: &str| text.parse().ok().filter(|hour| *hour < 24);
        Some(Failback::Between {
            from: hour(from)?,
            to: hour(to)?,
        })
    });
    hours.ok_or_else(|| "expected never, immediate, or a range of hours such as 22-6".to_owned())
}
