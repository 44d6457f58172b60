//! A role as a file that people write: TOML.

use std::fmt::Write as _;

use api::cluster::RoleText;
use api::{Code, Problem};
use toml::{Table, Value};

use crate::failure::Failure;
use crate::limits::ROLE_ERROR_CHARS_MAX;

/// What all resources stand under.
const RESOURCES: &str = "resources";

/// Reads what [`written`] writes.
pub(super) fn read_role(text: &str) -> Result<RoleText, Problem> {
    toml::from_str(text).map_err(|error| {
        // The error quotes the whole line, which can be the whole file.
        let shown = error.to_string();
        let lines = shown.trim_end().lines();
        let lines = lines.map(|line| String::from_iter(line.chars().take(ROLE_ERROR_CHARS_MAX)));
        let lines = lines.chain(user_text::lookalike(&shown));
        Problem::new(Code::InvalidRequest, "this is no role")
            .detail(Vec::from_iter(lines).join("\n"))
            .next("see how one is written: sanctum cluster role show ROLE --definition")
    })
}

/// A role as a file: a line for each setting, and a part for each resource.
pub(in super::super) fn written(role: &RoleText) -> Result<String, Failure> {
    let mut table = Table::try_from(role).map_err(|error| {
        let what = "this role cannot be written as a file";
        Failure::from(Problem::new(Code::Internal, what).detail(error.to_string()))
    })?;
    let resources = table.remove(RESOURCES);
    let mut text = lines(&table);
    for (name, resource) in resources.iter().filter_map(Value::as_table).flatten() {
        let settings = resource.as_table().map(lines);
        let _ = write!(
            text,
            "\n[{RESOURCES}.{}]\n{}",
            key(name),
            settings.unwrap_or_default()
        );
    }
    Ok(text)
}

fn lines(settings: &Table) -> String {
    let line = |(name, value): (&String, &Value)| format!("{} = {value}\n", key(name));
    settings.iter().map(line).collect()
}

/// A name as TOML takes it.
fn key(name: &str) -> String {
    let is_bare = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    if !name.is_empty() && name.chars().all(is_bare) {
        name.to_owned()
    } else {
        Value::from(name).to_string()
    }
}
