//! Generates the settings reference from the JSON schema of [`Document`] and its doc comments.

use schemars::generate::SchemaSettings;
use serde_json::Value;

use crate::document::Document;
use crate::names::standard;
use crate::{parse, shape};

const INTRODUCTION: &str = include_str!("reference-intro.md");

/// The smallest document with every table whose schema lacks a default. A schema omits the defaults
/// that are not serialized.
const SAMPLE: &str = "version = 1
iscsi.portal = [{ name = 'a', address = '::1', drain = {} }]
iscsi.device = [{ name = 'a', kind = 'ram', size = 512 }]
iscsi.target = [{ name = 'a', group = [{ tag = 1 }] }]
iscsi.pool = [{ id = 'a', name = 'a', disk = [{ id = 'a', label = 'a', device = 'a' }] }]
branch.content = [{ path = '/' }]";

/// The page `docs/reference/settings.md`.
#[must_use]
pub fn reference() -> String {
    let settings =
        SchemaSettings::draft2020_12().with(|settings| settings.inline_subschemas = true);
    let schema = settings.into_generator().into_root_schema_for::<Document>();
    let mut page = Page {
        text: INTRODUCTION.to_owned(),
        sample: format!("{:?}", parse(SAMPLE.as_bytes())),
    };
    page.table("", "Top level", "", schema.as_value());
    page.text
}

struct Page {
    text: String,
    /// [`SAMPLE`] in its `Debug` form, which shows every default.
    sample: String,
}

impl Page {
    /// Writes the table at `place`, then the tables below it.
    fn table(&mut self, place: &str, title: &str, about: &str, schema: &Value) {
        let level = if place.contains('.') { "###" } else { "##" };
        self.text += &format!("\n{level} {title}\n");
        if !about.is_empty() {
            self.text += &format!("\n{about}\n");
        }
        self.values(place, schema);
        for variant in schema["oneOf"].as_array().into_iter().flatten() {
            let kind = &variant["properties"]["kind"]["const"];
            self.text += &format!("\n#### `kind = {kind}`\n\n{}\n", description(variant));
            self.values(place, variant);
        }
        for (key, property) in keys(place, schema) {
            let Some((table, is_list)) = table_of(property) else {
                continue;
            };
            let name = standard(place, key);
            let mut about = description(property);
            if name != key {
                about += &format!(" Earlier name: `{key}`.");
            }
            let title = match (shape::join(place, name), is_list) {
                (path, true) => format!("`[[{path}]]`"),
                (path, false) => format!("`[{path}]`"),
            };
            self.table(&shape::join(place, key), &title, &about, table);
        }
    }

    /// Writes a row for each key of a table that is not a table itself.
    fn values(&mut self, place: &str, schema: &Value) {
        let mut rows = String::new();
        for (key, property) in keys(place, schema) {
            // The kind of a device is in the heading.
            if table_of(property).is_some() || property.get("const").is_some() {
                continue;
            }
            let (path, name) = (shape::join(place, key), standard(place, key));
            let default = match is_required(schema, key) {
                true => "required".to_owned(),
                false => self.default(&path, key, property),
            };
            let mut about = description(property);
            let mut earlier = Vec::from_iter((name != key).then(|| format!("`{key}`")));
            for (value, meaning) in choices(property) {
                let shown = standard(&path, value);
                earlier.extend((shown != value).then(|| format!("`\"{value}\"`")));
                let meaning = meaning.replace(&format!(" Also accepted as `{shown}`."), "");
                if !meaning.is_empty() {
                    about += &format!("<br>`\"{shown}\"`: {meaning}");
                }
            }
            let (kind, earlier) = (type_of(&path, property), earlier.join(", "));
            rows += &format!("| `{name}` | {kind} | {default} | {about} | {earlier} |\n");
        }
        if !rows.is_empty() {
            self.text +=
                "\n| Key | Type | Default | Description | Earlier name |\n|---|---|---|---|---|\n";
            self.text += &rows;
        }
    }

    fn default(&self, path: &str, key: &str, property: &Value) -> String {
        let (_, is_optional) = without_null(property);
        match &property["default"] {
            Value::String(value) => format!("`\"{}\"`", standard(path, value)),
            Value::Null if is_optional => "not set".to_owned(),
            Value::Null if has_type(property, "array") => "`[]`".to_owned(),
            Value::Null => {
                let (_, rest) = self
                    .sample
                    .split_once(&format!(" {key}: "))
                    .unwrap_or_default();
                let value = rest.split([',', ' ']).next().unwrap_or_default();
                match choices(property).is_empty() {
                    true => format!("`{value}`"),
                    false => format!("`\"{}\"`", value.to_lowercase()),
                }
            }
            value => format!("`{value}`"),
        }
    }
}

/// The keys of a table: sections in the order of the document, then required keys, then the others by name.
fn keys<'a>(place: &str, schema: &'a Value) -> Vec<(&'a str, &'a Value)> {
    let properties = schema["properties"].as_object().into_iter().flatten();
    let mut keys = Vec::from_iter(properties.map(|(key, property)| (key.as_str(), property)));
    keys.sort_by_key(|&(key, _)| {
        let section = shape::sections().position(|section| place.is_empty() && section == key);
        (section, !is_required(schema, key), standard(place, key))
    });
    keys
}

fn is_required(schema: &Value, key: &str) -> bool {
    let mut required = schema["required"].as_array().into_iter().flatten();
    required.any(|each| each == key)
}

fn has_type(schema: &Value, name: &str) -> bool {
    let mut types = schema["type"].as_array().into_iter().flatten();
    schema["type"] == name || types.any(|each| each == name)
}

/// The schema of a value that is present, and whether the value is an `Option`.
fn without_null(schema: &Value) -> (&Value, bool) {
    match schema.get("anyOf") {
        Some(choices) => (&choices[0], true),
        None => (schema, has_type(schema, "null")),
    }
}

/// The schema of a table or of the tables in a list, and whether it is a list.
fn table_of(property: &Value) -> Option<(&Value, bool)> {
    let (schema, _) = without_null(property);
    let table = schema.get("items").unwrap_or(schema);
    has_type(table, "object").then_some((table, has_type(schema, "array")))
}

/// The values of an enumeration, or of a list of enumerations, with their descriptions.
fn choices(property: &Value) -> Vec<(&str, String)> {
    let (schema, _) = without_null(property);
    let schema = schema.get("items").unwrap_or(schema);
    let variants = schema["oneOf"].as_array().into_iter().flatten();
    variants
        .chain([schema])
        .filter_map(|variant| Some((variant["const"].as_str()?, description(variant))))
        .collect()
}

fn type_of(path: &str, property: &Value) -> String {
    let (schema, _) = without_null(property);
    if let Some(items) = schema.get("items") {
        return format!("list of {}", type_of(path, items));
    }
    let values = choices(schema).into_iter();
    let values =
        Vec::from_iter(values.map(|(value, _)| format!("`\"{}\"`", standard(path, value))));
    if !values.is_empty() {
        return values.join(", ");
    }
    if schema["format"] == "uint64" {
        return "size".to_owned();
    }
    let mut types = ["boolean", "integer", "string"].into_iter();
    types
        .find(|name| has_type(schema, name))
        .unwrap_or("?")
        .to_owned()
}

/// A doc comment as one line that fits into a table cell.
fn description(schema: &Value) -> String {
    let text = schema["description"].as_str().unwrap_or_default();
    let mut words = Vec::from_iter(text.split_whitespace());
    // A final "Default: 1." repeats the column of defaults, unless that column says "not set".
    let (_, is_optional) = without_null(schema);
    if matches!(words[..], [.., "Default:", value] if !is_optional || value == "none.") {
        words.truncate(words.len() - 2);
    }
    words.join(" ").replace('|', "\\|")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::names::NAMES;

    #[test]
    fn the_page_is_current() {
        let path = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../../docs/reference/settings.md"
        );
        let page = std::fs::read_to_string(path).unwrap_or_default();
        assert!(
            page == reference(),
            "docs/reference/settings.md is out of date; run `cargo xtask fix`"
        );
    }

    #[test]
    fn every_key_has_a_type_a_default_and_its_earlier_name() {
        let page = reference();
        for line in page.lines() {
            // An unknown type, a missing default, or a link that only rustdoc can resolve.
            for flaw in ["? |", "| `` |", "`\"\"`", "[`"] {
                assert!(!line.contains(flaw), "{line}");
            }
        }
        for (_, released, _) in NAMES {
            let forms = [format!("`{released}`"), format!("`\"{released}\"`")];
            assert!(forms.iter().any(|form| page.contains(form)), "{released}");
        }
        assert!(page.contains("| `max_connections` | integer | `1` |"));
    }

    #[test]
    fn the_example_is_valid() {
        let (_, rest) = INTRODUCTION.split_once("```toml\n").unwrap();
        let (example, _) = rest.split_once("```").unwrap();
        assert_eq!(parse(example.as_bytes()).unwrap().check(), Ok(()));
    }
}
