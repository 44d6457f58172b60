//! Reads the placement settings and the `[resources.NAME]` tables.

use api::cluster::{Kind, Resource, RoleText};
use toml::{Table, Value};

use super::keys::{self, same};
use super::section::{Invalid, Section, decode};

pub(super) fn read(root: &mut Section<'_>) -> Result<RoleText, Invalid> {
    let mut role = root.apply(keys::ROLE, RoleText::default())?;
    for (name, mut section) in root.named(keys::RESOURCES)? {
        let resource = Resource::new(kind(&mut section)?);
        let resource = section.apply(keys::RESOURCE, resource)?;
        section.finish()?;
        role.resources.insert(name, resource);
    }
    Ok(role)
}

/// Reads `type` and the fields of that type.
fn kind(section: &mut Section<'_>) -> Result<Kind, Invalid> {
    let entry = section.require(keys::TYPE)?;
    // The earlier format: `kind = { type = "disk", disk = "data" }`.
    if entry.get_ref().is_table() {
        let mut inner = Section::of(entry)?;
        let read = kind(&mut inner)?;
        return inner.finish().map(|()| read);
    }
    let span = entry.span();
    let name: String = decode(entry)?;
    match name.as_str() {
        "address" => return address(section),
        "machine" => {
            let machine = decode(section.require(same("machine"))?)?;
            return Ok(Kind::Machine { machine });
        }
        _ => {}
    }
    let Some((_, fields)) = keys::TYPES.iter().find(|(known, _)| *known == name) else {
        let known = Vec::from_iter(keys::TYPES.iter().map(|(known, _)| *known)).join(", ");
        let message = format!("unknown resource type `{name}`; expected one of: {known}");
        return Err(Invalid::new(span, message));
    };
    let mut table = Table::new();
    for &field in *fields {
        let value = section.get::<Value>(same(field))?;
        table.extend(value.map(|value| (field.to_owned(), value)));
    }
    table.insert("type".to_owned(), name.as_str().into());
    table.try_into::<Kind>().map_err(|error| {
        let message = format!("invalid {name} resource: {}", error.message());
        Invalid::new(span, message)
    })
}

/// Reads `address = "10.0.1.50/24"`, or the earlier `address` with a separate `prefix`.
fn address(section: &mut Section<'_>) -> Result<Kind, Invalid> {
    let entry = section.require(same("address"))?;
    let span = entry.span();
    let text: String = decode(entry)?;
    let read = match section.get::<u8>(same("prefix"))? {
        Some(_) if text.contains('/') => Err("it has a prefix length; remove `prefix`".to_owned()),
        Some(prefix) => user_text::address::ip(&text).map(|address| (address, prefix)),
        None => user_text::address::with_prefix(&text).map(|net| (net.addr(), net.prefix_len())),
    };
    let invalid = |why| Invalid::new(span, format!("invalid `address`: {why}"));
    let (address, prefix) = read.map_err(invalid)?;
    Ok(Kind::Address { address, prefix })
}
