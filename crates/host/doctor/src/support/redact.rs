//! Removes the secrets that users can put into settings and roles, and that then reach events and logs.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use serde_json::Value;

const REDACTED: &str = "[redacted]";

/// Fields of a role that hold arbitrary input for a program.
const PROGRAM_INPUT: [&str; 4] = ["parameters", "arguments", "check", "environment"];

/// A name that contains one of these words introduces a secret.
const SECRET_NAMES: [&str; 8] = [
    "passw",
    "passphrase",
    "pwd",
    "secret",
    "token",
    "credential",
    "authorization",
    "topic",
];

/// The rest of a word after one of these is removed: any part of a URL can be a secret, and so is a token.
const SECRET_PREFIXES: [&str; 7] = [
    "://",
    "Bearer ",
    "sanctum_",
    "sanctum-join-",
    "sanctum-witness-",
    "sanctum-disk-",
    "sanctum-validate-",
];

/// In the message about a failed resource, the output of its program follows one of these.
const OUTPUT_MARKERS: [&str; 4] = [
    "resource is not running: ",
    " start: ",
    " stop: ",
    " monitor: ",
];

/// The output of a role's check command follows this, but so do many useful causes.
const TOOL_MARKER: &str = " failed: ";

/// Shorter program input is not searched for in other text, unless its name marks it as a secret.
const SEARCHED_BYTES_MIN: usize = 6;

pub(super) struct Redactor {
    /// The input of all role programs, longest first. A program may repeat its input in an error message.
    inputs: Vec<String>,
    /// Whether `inputs` is complete. If not, everything after [`TOOL_MARKER`] is removed too.
    knows_inputs: bool,
}

impl Redactor {
    pub(super) fn new(cluster: Option<&Value>, knows_inputs: bool) -> Self {
        let mut found = BTreeSet::new();
        find_inputs(cluster.unwrap_or(&Value::Null), None, &mut found);
        let mut inputs = Vec::from_iter(found);
        inputs.sort_by_key(|input| Reverse(input.len()));
        Self {
            inputs,
            knows_inputs,
        }
    }

    pub(super) fn json(&self, mut value: Value) -> Value {
        self.walk(&mut value, false);
        value
    }

    fn walk(&self, value: &mut Value, hide: bool) {
        match value {
            Value::String(text) if hide => REDACTED.clone_into(text),
            Value::String(text) => *text = self.text(text),
            Value::Array(items) => items.iter_mut().for_each(|item| self.walk(item, hide)),
            Value::Object(fields) => {
                for (name, field) in fields {
                    // An event's difference quotes earlier settings and role definitions.
                    let is_secret = is_secret_name(name)
                        || name == "difference"
                        || name == "keytab"
                        || name.ends_with("url");
                    let is_input = PROGRAM_INPUT.contains(&name.as_str()) && !field.is_string();
                    self.walk(field, hide || is_secret || is_input);
                }
            }
            _ => {}
        }
    }

    /// A settings document without its comments. Of an invalid document, only the table names and keys remain.
    pub(super) fn toml(&self, text: &str) -> String {
        let parsed = toml::from_str::<Value>(text).ok();
        let clean = parsed.and_then(|value| toml::to_string(&self.json(value)).ok());
        let outline = |line: &str| {
            let line = line.split('#').next().unwrap_or_default().trim();
            let is_key = |key: &str| {
                key.chars()
                    .all(|c| c.is_ascii_lowercase() || "_.[] ".contains(c))
            };
            match line.split_once('=') {
                Some((key, _)) if is_key(key) => format!("{key}= {REDACTED}\n"),
                None if line.is_empty() || line.starts_with('[') && is_key(line) => {
                    format!("{line}\n")
                }
                _ => format!("{REDACTED}\n"),
            }
        };
        clean.unwrap_or_else(|| text.lines().map(outline).collect())
    }

    pub(super) fn text(&self, text: &str) -> String {
        // Patterns come first, because removing an input such as `password` would hide them.
        let mut text = Vec::from_iter(text.lines().map(|line| self.line(line))).join("\n");
        for input in &self.inputs {
            if text.contains(input) {
                text = text.replace(input, REDACTED);
            }
        }
        text
    }

    fn line(&self, line: &str) -> String {
        let assignments = line.match_indices(['=', ':']).filter_map(|(at, _)| {
            let name = line[..at].trim_end().rsplit(' ').next()?;
            is_secret_name(name).then_some(at + 1)
        });
        let markers = OUTPUT_MARKERS
            .into_iter()
            .chain((!self.knows_inputs).then_some(TOOL_MARKER));
        let outputs = markers.filter_map(|marker| {
            let mut places = line.match_indices(marker).map(|(at, _)| at);
            // "cannot start: " is the service's own message.
            Some(places.find(|at| !line[..*at].ends_with("cannot"))? + marker.len())
        });
        let mut line = match assignments.chain(outputs).min() {
            Some(end) => format!("{}{REDACTED}", &line[..end]),
            None => line.to_owned(),
        };
        for prefix in SECRET_PREFIXES {
            let mut from = 0;
            while let Some(at) = line[from..].find(prefix) {
                from += at + prefix.len();
                let end = line[from..].find(' ').map_or(line.len(), |at| from + at);
                line.replace_range(from..end, REDACTED);
            }
        }
        line
    }
}

fn is_secret_name(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    SECRET_NAMES.iter().any(|word| name.contains(word))
}

/// Collects program input. Within program input, `label` is the parameter name or the previous argument.
fn find_inputs(value: &Value, label: Option<&str>, found: &mut BTreeSet<String>) {
    match (value, label) {
        (Value::String(text), Some(label)) => {
            let shortest = if is_secret_name(label) {
                3
            } else {
                SEARCHED_BYTES_MIN
            };
            // The secret may be one part of `--user=name:secret`, or follow an option as in `-psecret`.
            let words = text.split(|c: char| c.is_whitespace() || "=:@;,&'\"".contains(c));
            let attached = text
                .get(2..)
                .filter(|_| text.starts_with('-') && !text.starts_with("--"));
            for part in words.chain(attached).chain([text.as_str()]) {
                if part.len() >= shortest {
                    // Logs escape quotes and backslashes.
                    found.extend([part.to_owned(), part.escape_debug().to_string()]);
                }
            }
        }
        (Value::Array(items), mut label) => {
            for item in items {
                find_inputs(item, label, found);
                label = label.map(|_| item.as_str().unwrap_or_default());
            }
        }
        (Value::Object(fields), label) => {
            for (name, field) in fields {
                let is_input = label.is_some() || PROGRAM_INPUT.contains(&name.as_str());
                find_inputs(field, is_input.then_some(name.as_str()), found);
            }
        }
        _ => {}
    }
}
