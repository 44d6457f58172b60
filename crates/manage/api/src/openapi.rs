//! The API as an OpenAPI 3.1 document, made of the table of [operations](crate::operations) and the types.
//!
//! It is kept as `docs/openapi.json`; a test holds the two together.

mod examples;
mod titles;

use std::collections::{BTreeMap, BTreeSet};

use schemars::generate::{Contract, SchemaSettings};
use schemars::{Schema, SchemaGenerator};
use serde_json::{Map, Value, json};

use crate::Problem;
use crate::operations::{Answer, Operation, all};
use crate::people::{COOKIE, GUARD};

/// Where schemas are in the document.
const SCHEMAS: &str = "#/components/schemas/";

/// Set behind the name of a type that is another one when it is sent to the service: there, fields may be absent
/// that answers always have.
const SENT: &str = "Sent";

/// The document.
pub fn document() -> Value {
    let mut answers = generator(Contract::Serialize);
    let mut requests = generator(Contract::Deserialize);
    let problem = plain(answers.subschema_for::<Problem>());
    let mut paths: BTreeMap<String, Map<String, Value>> = BTreeMap::new();
    for operation in all() {
        let described = described(operation, &mut answers, &mut requests, &problem);
        let path = format!("{}{}", crate::PREFIX, operation.path);
        let method = operation.method.name().to_lowercase();
        paths.entry(path).or_default().insert(method, described);
    }
    let mut paths = json!(paths);
    for (operation, body) in examples::all() {
        let described = &mut paths[format!("{}{}", crate::PREFIX, operation.path)]
            [operation.method.name().to_lowercase()];
        described["requestBody"]["content"]["application/json"]["example"] = body;
    }
    let (schemas, renamed) = joined(
        answers.take_definitions(true),
        requests.take_definitions(true),
    );
    for operation in paths.as_object_mut().into_iter().flat_map(Map::values_mut) {
        for described in operation
            .as_object_mut()
            .into_iter()
            .flat_map(Map::values_mut)
        {
            for part in ["requestBody", "parameters"] {
                if let Some(part) = described.get_mut(part) {
                    rename(part, &renamed);
                }
            }
        }
    }
    let mut document = json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Sanctum",
            "version": env!("CARGO_PKG_VERSION"),
            "description": "The management API of a Sanctum host. Every error response is a `Problem`.",
            "license": { "name": "MIT OR Apache-2.0", "identifier": "MIT OR Apache-2.0" },
        },
        "servers": [{ "url": "/" }],
        "security": [{ "token": [] }, { "session": [], "guard": [] }],
        "paths": paths,
        "components": {
            "schemas": schemas,
            "securitySchemes": {
                "token": { "type": "http", "scheme": "bearer", "description": "API token, for programs." },
                "session": {
                    "type": "apiKey", "in": "cookie", "name": COOKIE,
                    "description": "Session cookie, for browsers. Valid only together with the guard header.",
                },
                "guard": {
                    "type": "apiKey", "in": "header", "name": GUARD,
                    "description": "CSRF token: the `guard` field of the sign-in response.",
                },
            },
        },
    });
    for_generators(&mut document);
    document["components"]["schemas"]["TextMap"] =
        json!({ "type": "object", "additionalProperties": { "type": "string" } });
    for_readers(&mut document);
    titles::add(&mut document["components"]["schemas"]);
    document
}

/// Rewrites valid schemas that client generators cannot read: `true`, a choice between constants, and a map without a name.
fn for_generators(value: &mut Value) {
    match value {
        Value::Object(object) => {
            if object.get("schema") == Some(&Value::Bool(true)) {
                object.insert("schema".to_owned(), json!({}));
            }
            if object.get("additionalProperties") == Some(&json!({ "type": "string" })) {
                object.retain(|key, _| key != "type" && key != "additionalProperties");
                object.insert("$ref".to_owned(), json!("#/components/schemas/TextMap"));
            }
            if let Some(Value::Array(choices)) = object.get_mut("oneOf") {
                let (constants, others): (Vec<_>, Vec<_>) = choices
                    .drain(..)
                    .partition(|choice| choice["const"].is_string());
                *choices = others;
                if !constants.is_empty() {
                    add_enum(object, &constants);
                }
            }
            object.values_mut().for_each(for_generators);
        }
        Value::Array(list) => list.iter_mut().for_each(for_generators),
        _ => {}
    }
}

/// Adds constants to the choices of `schema` as one `enum`, and their descriptions to that of the schema.
fn add_enum(schema: &mut Map<String, Value>, constants: &[Value]) {
    let values: Vec<&Value> = constants
        .iter()
        .map(|constant| &constant["const"])
        .collect();
    let meaning = |constant: &Value| {
        Some(format!(
            "{}: {}",
            constant["const"],
            constant["description"].as_str()?
        ))
    };
    let own = schema
        .get("description")
        .and_then(Value::as_str)
        .map(str::to_owned);
    let description: Vec<String> = own
        .into_iter()
        .chain(constants.iter().filter_map(meaning))
        .collect();
    schema.insert("description".to_owned(), json!(description.join(" ")));
    match schema.get_mut("oneOf") {
        Some(Value::Array(others)) if !others.is_empty() => {
            others.push(json!({ "type": "string", "enum": values }))
        }
        _ => {
            schema.remove("oneOf");
            schema.insert("type".to_owned(), json!("string"));
            schema.insert("enum".to_owned(), json!(values));
        }
    }
}

/// Descriptions are those of the code, whose links lead nowhere here.
fn for_readers(value: &mut Value) {
    match value {
        Value::Object(object) => {
            for (key, value) in object {
                match value {
                    Value::String(text) if key == "description" => *text = without_links(text),
                    value => for_readers(value),
                }
            }
        }
        Value::Array(list) => list.iter_mut().for_each(for_readers),
        _ => {}
    }
}

/// A link is `[text]` or `[text](place)`; its text stays.
fn without_links(text: &str) -> String {
    let mut plain = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("[`") {
        plain.push_str(before);
        let (name, behind) = after.split_once("`]").unwrap_or((after, ""));
        let name = name.rsplit("::").next().unwrap_or(name);
        plain.push_str(&format!("`{name}`"));
        let place = behind
            .strip_prefix('(')
            .and_then(|place| place.split_once(')'));
        rest = place.map_or(behind, |(_, behind)| behind);
    }
    plain.push_str(rest);
    plain.replace('\n', " ")
}

fn generator(contract: Contract) -> SchemaGenerator {
    let settings = SchemaSettings::draft2020_12().with(|settings| {
        settings.definitions_path = SCHEMAS.trim_start_matches('#').trim_end_matches('/').into();
        settings.meta_schema = None;
        settings.contract = contract;
    });
    settings.into_generator()
}

fn described(
    operation: &Operation,
    answers: &mut SchemaGenerator,
    requests: &mut SchemaGenerator,
    problem: &Value,
) -> Value {
    let done = |kind: &str, schema: Value| json!({ "description": "Success", "content": { kind: { "schema": schema } } });
    let (status, done) = match operation.answer {
        Answer::Json(shape) => ("200", done("application/json", plain(shape(answers)))),
        Answer::Stream(shape) => ("200", done("text/event-stream", plain(shape(answers)))),
        Answer::Text => {
            let text = json!({ "type": "string" });
            let mut done = done("application/openmetrics-text", text.clone());
            done["content"]["text/plain"] = json!({ "schema": text });
            ("200", done)
        }
        Answer::Socket => (
            "101",
            json!({ "description": "A WebSocket with binary messages" }),
        ),
    };
    let mut parameters = names_in(operation.path);
    for query in operation.shared_query.iter().chain(&operation.query) {
        parameters.extend(fields_of(query(requests), requests));
    }
    let mut described = json!({
        "operationId": id_of(operation),
        "summary": operation.about,
        "tags": [operation.path.split('/').nth(1)],
        "responses": {
            status: done,
            "default": { "description": "Error", "content": { "application/json": { "schema": problem } } },
        },
    });
    match operation.least {
        Some(least) => {
            described["description"] =
                json!(format!("The caller must be at least {}.", least.name()))
        }
        None => described["security"] = json!([]),
    }
    if !parameters.is_empty() {
        described["parameters"] = json!(parameters);
    }
    if let Some(body) = operation.body {
        let schema = plain(body(requests));
        described["requestBody"] =
            json!({ "required": true, "content": { "application/json": { "schema": schema } } });
    }
    if operation.binary_body {
        let bytes = json!({ "schema": { "type": "string", "format": "binary" } });
        described["requestBody"] =
            json!({ "required": true, "content": { "application/octet-stream": bytes } });
    }
    described
}

/// Such as `post-targets-luns`.
fn id_of(operation: &Operation) -> String {
    let words = operation.path.split('/').filter(|part| !part.is_empty());
    let words = words.map(|part| part.trim_matches(['{', '}']));
    let name: Vec<&str> = words.collect();
    format!(
        "{}-{}",
        operation.method.name().to_lowercase(),
        name.join("-")
    )
}

/// The names in a path.
fn names_in(path: &str) -> Vec<Value> {
    let names = path
        .split('/')
        .filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
    let parameter = |name| {
        let number = ["number", "position", "generation", "tsih", "id"].contains(&name);
        let schema = match number {
            true => json!({ "type": "integer", "minimum": 0 }),
            false => json!({ "type": "string", "minLength": 1 }),
        };
        json!({ "name": name, "in": "path", "required": true, "schema": schema })
    };
    names.map(parameter).collect()
}

/// The fields of a query string.
fn fields_of(query: Schema, generator: &SchemaGenerator) -> Vec<Value> {
    let query = plain(query);
    let name = query["$ref"]
        .as_str()
        .and_then(|at| at.strip_prefix(SCHEMAS));
    let named = name.and_then(|name| generator.definitions().get(name));
    let query = named.unwrap_or(&query);
    let required = query["required"].as_array().cloned().unwrap_or_default();
    let fields = query["properties"].as_object().into_iter().flatten();
    let parameter = |(name, schema): (&String, &Value)| {
        let mut schema = schema.clone();
        let about = schema
            .as_object_mut()
            .and_then(|schema| schema.remove("description"));
        // Absent, not null.
        without_null(&mut schema);
        json!({
            "name": name, "in": "query", "required": required.contains(&json!(name)),
            "description": about, "schema": schema,
        })
    };
    fields.map(parameter).collect()
}

fn without_null(schema: &mut Value) {
    if schema["default"].is_null() {
        schema
            .as_object_mut()
            .map(|schema| schema.remove("default"));
    }
    if let Some(Value::Array(types)) = schema.get_mut("type") {
        types.retain(|each| each != "null");
        if let [only] = types.as_slice() {
            schema["type"] = only.clone();
        }
    }
    if let Some(Value::Array(any)) = schema.get_mut("anyOf") {
        any.retain(|each| each["type"] != "null");
        if let [only] = any.as_slice() {
            *schema = only.clone();
        }
    }
}

fn plain(schema: Schema) -> Value {
    schema.to_value()
}

/// The schemas of answers and requests together. Where a type differs between the two, the one of requests gets a
/// name of its own; those names are given, too.
fn joined(
    answers: Map<String, Value>,
    requests: Map<String, Value>,
) -> (Map<String, Value>, BTreeSet<String>) {
    let in_both = |name: &&String| answers.contains_key(*name);
    let mut differ: BTreeSet<String> = requests
        .keys()
        .filter(in_both)
        .filter(|name| answers[*name] != requests[*name])
        .cloned()
        .collect();
    // So does what holds one that differs.
    loop {
        let holds = |name: &&String| {
            let text = requests[*name].to_string();
            differ
                .iter()
                .any(|other| text.contains(&format!("\"{SCHEMAS}{other}\"")))
        };
        let more: Vec<String> = requests
            .keys()
            .filter(in_both)
            .filter(|name| !differ.contains(*name))
            .filter(holds)
            .cloned()
            .collect();
        if more.is_empty() {
            break;
        }
        differ.extend(more);
    }
    let mut schemas = answers;
    for (mut name, mut schema) in requests {
        rename(&mut schema, &differ);
        if differ.contains(&name) {
            name.push_str(SENT);
        }
        schemas.insert(name, schema);
    }
    (schemas, differ)
}

/// Leads references to the types that are sent.
fn rename(value: &mut Value, differ: &BTreeSet<String>) {
    match value {
        Value::Object(object) => {
            for (key, value) in object {
                let name = value.as_str().and_then(|at| at.strip_prefix(SCHEMAS));
                match name {
                    Some(name) if key == "$ref" && differ.contains(name) => {
                        *value = json!(format!("{SCHEMAS}{name}{SENT}"));
                    }
                    _ => rename(value, differ),
                }
            }
        }
        Value::Array(list) => list.iter_mut().for_each(|value| rename(value, differ)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_document_is_up_to_date() {
        let kept = std::fs::read_to_string("../../../docs/openapi.json").unwrap();
        let kept: Value = serde_json::from_str(&kept).unwrap();
        assert!(
            kept == document(),
            "docs/openapi.json is out of date; run `cargo xtask fix`"
        );
    }

    #[test]
    fn titles_are_unique_and_belong_to_schemas() {
        let document = document();
        let schemas = document["components"]["schemas"].as_object().unwrap();
        for (name, _) in titles::TITLES {
            assert!(schemas.contains_key(*name), "{name}");
        }
        let variants = schemas
            .values()
            .filter_map(|it| it["oneOf"].as_array())
            .flatten();
        let mut seen = BTreeSet::new();
        for title in schemas
            .values()
            .chain(variants)
            .filter_map(|it| it["title"].as_str())
        {
            assert!(seen.insert(title), "{title}");
        }
        assert!(seen.contains("NewBackingImage") && seen.contains("VirtualNicInput"));
    }

    #[test]
    fn links_become_text() {
        let text = "At most [`A`](crate::limits::A); see\n[`b::C`] and `d`.";
        assert_eq!(without_links(text), "At most `A`; see `C` and `d`.");
        assert_eq!(without_links("a [list]"), "a [list]");
    }

    #[test]
    fn no_two_types_share_a_name() {
        // The generator tells them apart by a number.
        let document = document();
        let schemas = document["components"]["schemas"].as_object().unwrap();
        let numbered = |name: &&String| name.ends_with(|last: char| last.is_ascii_digit());
        assert_eq!(
            schemas.keys().filter(numbered).collect::<Vec<_>>(),
            Vec::<&String>::new()
        );
    }
}
