//! Turns collected data into the redacted files of a support bundle.

use std::collections::BTreeMap;

use serde_json::Value;

use super::redact::Redactor;

/// Largest file in a bundle.
const FILE_BYTES_MAX: usize = 8 << 20;

/// The file that lists what is missing or cut.
pub const SUMMARY: &str = "summary.txt";

/// Collected data, not yet redacted.
#[derive(Debug)]
pub enum Content {
    /// A response of the API, or stored events.
    Json(Value),
    /// A settings document.
    Toml(String),
    /// A log, or a program's output.
    Text(String),
}

/// The content of each file, or the reason why it is missing.
pub type Parts = BTreeMap<String, Result<Content, String>>;

/// Adds the redacted `parts` to `files`. The input of role programs in the `cluster` view is removed wherever it appears.
/// `is_administrator` says that the view has the values of that input.
pub fn render(
    parts: Parts,
    status: &Value,
    cluster: Option<&Value>,
    is_administrator: bool,
    files: &mut BTreeMap<String, String>,
) {
    let is_node = status.is_null() || status["role"] == "node";
    let redactor = Redactor::new(cluster, is_administrator && (cluster.is_some() || !is_node));
    let mut summary = files.remove(SUMMARY).unwrap_or_default();
    for (name, part) in parts {
        let mut text = match part {
            Ok(Content::Json(value)) => format!("{:#}\n", redactor.json(value)),
            Ok(Content::Toml(text)) => redactor.toml(&text),
            Ok(Content::Text(text)) => redactor.text(&text) + "\n",
            Err(reason) => {
                summary += &format!("{name}: not collected: {}\n", redactor.text(&reason));
                continue;
            }
        };
        if text.len() > FILE_BYTES_MAX {
            text.drain(..text.ceil_char_boundary(text.len() - FILE_BYTES_MAX));
            summary += &format!("{name}: only the last {FILE_BYTES_MAX} bytes\n");
        }
        files.insert(name, text);
    }
    files.insert(SUMMARY.to_owned(), summary);
}
