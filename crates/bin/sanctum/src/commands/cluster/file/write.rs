//! Writes a role as a role file or a VM file.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use api::cluster::{Kind, Resource, RoleText};
use api::machine::{Bus, Machine};
use api::{Code, Problem};
use serde::Serialize;
use toml::{Table, Value};

use super::super::word;
use super::keys::{self, Key};
use crate::failure::Failure;

/// Keys with their values, in the order in which they are written.
type Lines = Vec<(&'static str, Value)>;

/// The resources that have not been written yet.
type Rest = BTreeMap<String, Resource>;

/// A role file. A VM in it is one resource, with its hardware in an inline table as the API has it.
pub(in super::super) fn role_file(role: &RoleText) -> Result<String, Failure> {
    let text = lines(&settings(keys::ROLE, role)?) + &resources(&role.resources)?;
    Ok(text)
}

/// A VM file if the role has a VM, and a role file otherwise.
pub(in super::super) fn shortest(role: &RoleText) -> Result<String, Failure> {
    let mut all = role.resources.iter();
    let vm = all.find_map(|(name, resource)| match &resource.kind {
        Kind::Machine { machine } => Some((name, resource, machine)),
        _ => None,
    });
    let Some((name, resource, machine)) = vm else {
        return role_file(role);
    };
    let mut rest = role.resources.clone();
    rest.remove(name);
    let mut head = settings(keys::MACHINE, machine)?;
    for (key, on, usual) in [
        (keys::EFI_DISK, &machine.variables, keys::EFI_RESOURCE),
        (keys::STATE_DISK, &machine.memory_on, keys::STATE_RESOURCE),
        (keys::TPM_DISK, &machine.tpm, keys::TPM_RESOURCE),
    ] {
        let Some(on) = on else { continue };
        let disk = disk(&mut rest, on, usual)?;
        head.push(match disk.as_slice() {
            [(_, only)] => (key.0, only.clone()),
            _ => (key.0, Value::Table(disk.into_iter().map(owned).collect())),
        });
    }
    head.extend(renamed(name, keys::VM_RESOURCE));
    // The default timeout of a VM depends on its memory, so the timeout is always written.
    let usual = Resource {
        patience: u32::MAX,
        ..Resource::new(resource.kind.clone())
    };
    head.extend(differences(resource, &usual)?);
    let devices = devices(machine, &mut rest)?;
    let (head, placement) = (lines(&head), lines(&settings(keys::ROLE, role)?));
    Ok(format!("{head}\n{placement}{devices}{}", resources(&rest)?))
}

/// The `[[disks]]` and `[[nics]]` tables.
fn devices(machine: &Machine, rest: &mut Rest) -> Result<String, Failure> {
    let mut text = String::new();
    for drive in &machine.drives {
        let mut all = disk(rest, &drive.on, &keys::drive_resource(drive.number))?;
        all.push((keys::NUMBER.0, drive.number.into()));
        all.push(match drive.bus {
            Bus::Optical => (keys::CDROM.0, true.into()),
            bus => (keys::BUS.0, word(bus).into()),
        });
        if drive.reservations {
            all.push((keys::RESERVATIONS.0, true.into()));
        }
        for (key, limit) in [
            (keys::IOPS, drive.limits.iops),
            (keys::BANDWIDTH, drive.limits.bandwidth),
        ] {
            all.extend((limit > 0).then(|| (key.0, limit.cast_signed().into())));
        }
        let _ = write!(text, "\n[[{}]]\n{}", keys::DISKS.0, lines(&all));
    }
    for card in &machine.cards {
        let all = settings(
            &[
                keys::BRIDGE,
                keys::MAC,
                keys::NUMBER,
                keys::MODEL,
                keys::VLAN,
                keys::DISCONNECTED,
            ],
            card,
        )?;
        let _ = write!(text, "\n[[{}]]\n{}", keys::NICS.0, lines(&all));
    }
    Ok(text)
}

/// Takes the disk resource `name` of a VM out of `rest`.
fn disk(rest: &mut Rest, name: &str, usual_name: &str) -> Result<Lines, Failure> {
    let missing = || unwritable(format!("its VM uses {name}, which is not a disk resource"));
    let resource = rest.remove(name).ok_or_else(missing)?;
    let Kind::Disk { disk } = &resource.kind else {
        return Err(missing());
    };
    let mut all: Lines = vec![(keys::DISK.0, disk.as_str().into())];
    all.extend(renamed(name, usual_name));
    all.extend(differences(
        &resource,
        &Resource::new(resource.kind.clone()),
    )?);
    Ok(all)
}

fn renamed(name: &str, usual: &str) -> Option<(&'static str, Value)> {
    (name != usual).then(|| (keys::NAME.0, name.into()))
}

/// The `[resources.NAME]` tables.
fn resources(all: &Rest) -> Result<String, Failure> {
    let mut text = String::new();
    for (name, resource) in all {
        let mut fields = table(&resource.kind)?;
        if let Kind::Address { address, prefix } = resource.kind {
            fields.remove("prefix");
            fields.insert("address".to_owned(), format!("{address}/{prefix}").into());
        }
        let kind = fields.get("type").and_then(Value::as_str);
        let known = keys::TYPES.iter().filter(|(known, _)| Some(*known) == kind);
        let order = ["type"].iter().chain(known.flat_map(|(_, fields)| *fields));
        let mut all: Lines = order
            .filter_map(|&field| Some((field, fields.get(field)?.clone())))
            .collect();
        if all.len() != fields.len() {
            return Err(unwritable(format!("resource {name} has an unknown field")));
        }
        all.extend(differences(
            resource,
            &Resource::new(resource.kind.clone()),
        )?);
        let _ = write!(text, "\n[resources.{}]\n{}", key(name), lines(&all));
    }
    Ok(text)
}

/// The settings of a resource that are not the usual ones.
fn differences(resource: &Resource, usual: &Resource) -> Result<Lines, Failure> {
    let usual = settings(keys::RESOURCE, usual)?;
    let mut all = settings(keys::RESOURCE, resource)?;
    all.retain(|line| !usual.contains(line));
    Ok(all)
}

/// The fields of `of` that `all` names, under their names in files.
fn settings(all: &[Key], of: &impl Serialize) -> Result<Lines, Failure> {
    let mut fields = table(of)?;
    let line = |&(name, field): &Key| Some((name, keys::shorten(name, fields.remove(field)?)));
    Ok(all.iter().filter_map(line).collect())
}

fn table(of: &impl Serialize) -> Result<Table, Failure> {
    Table::try_from(of).map_err(|error| unwritable(error.to_string()))
}

fn unwritable(why: String) -> Failure {
    let problem = Problem::new(Code::Internal, "cannot write the role as a file");
    let next = "add --json to print its definition as JSON";
    problem.detail(why).next(next).into()
}

fn owned((name, value): (&str, Value)) -> (String, Value) {
    (name.to_owned(), value)
}

fn lines(all: &[(&str, Value)]) -> String {
    let mut text = String::new();
    for (name, value) in all {
        let _ = writeln!(text, "{name} = {}", inline(value));
    }
    text
}

/// A value on one line.
fn inline(value: &Value) -> String {
    match value {
        Value::String(text) => quoted(text),
        Value::Array(all) => format!("[{}]", Vec::from_iter(all.iter().map(inline)).join(", ")),
        Value::Table(all) if !all.is_empty() => {
            let all = all.iter();
            let all = all.map(|(name, value)| format!("{} = {}", key(name), inline(value)));
            format!("{{ {} }}", Vec::from_iter(all).join(", "))
        }
        other => other.to_string(),
    }
}

fn key(name: &str) -> String {
    let is_bare = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    match !name.is_empty() && name.chars().all(is_bare) {
        true => name.to_owned(),
        false => quoted(name),
    }
}

/// A string with every control character escaped, so that it survives printing and a change of line endings.
fn quoted(text: &str) -> String {
    let escaped = text.chars().map(|c| match c {
        '"' | '\\' => format!("\\{c}"),
        '\n' => "\\n".to_owned(),
        c if c.is_control() => format!("\\u{:04X}", u32::from(c)),
        c => c.to_string(),
    });
    format!("\"{}\"", String::from_iter(escaped))
}
