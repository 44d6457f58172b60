//! Standard names of settings keys and values.
//!
//! Some keys have two names. Files may use either. The types, the stored documents and the API use
//! the released name, so that the previous release can read them. Text for users (errors, diffs,
//! [`standard_text`]) uses the standard name.

use std::borrow::Cow;

use toml::Spanned;
use toml::de::{DeTable, DeValue};
use toml_parser::Source;
use toml_parser::parser::{Event, EventKind, parse_document};

use crate::problem::{Lines, Problem};
use crate::shape::join;

/// Place, released name and standard name.
///
/// The place is a path without indices. If it is a table, the names are those of one of its keys.
/// Otherwise they are those of one of its values. A place must not pass through a renamed key.
#[rustfmt::skip]
pub(crate) const NAMES: [(&str, &str, &str); 12] = [
    ("iscsi.portal.drain",        "seconds",        "timeout"),
    ("iscsi.device.provisioning", "preallocated",   "thick"),
    ("iscsi.target.access.luns",  "seen",           "mapped_lun"),
    ("initiator.portal",          "proof",          "authentication"),
    ("initiator.attachment",      "proof",          "authentication"),
    ("initiator.attachment",      "way",            "method"),
    ("initiator.attachment",      "favourite",      "persistent"),
    ("initiator.attachment",      "patience",       "timeout"),
    ("branch",                    "information",    "content_information"),
    ("branch",                    "answer_seconds", "response_timeout"),
    ("branch.upstream",           "direct",         "no_proxy"),
    ("branch.cache",              "days",           "max_age_days"),
];

/// The standard name of a key or value at `path`, which may contain indices.
pub(crate) fn standard<'a>(path: &str, name: &'a str) -> &'a str {
    let parts = || path.split('.').filter_map(|part| part.split('[').next());
    let mut names = NAMES.iter();
    let found =
        names.find(|(place, released, _)| *released == name && place.split('.').eq(parts()));
    found.map_or(name, |(_, _, standard)| *standard)
}

/// A path such as `initiator.attachment[0].patience`, with the standard names.
pub(crate) fn standard_path(path: &str) -> String {
    let mut renamed = String::new();
    for (index, part) in path.split('.').enumerate() {
        let (key, indices) = part.split_at(part.find('[').unwrap_or(part.len()));
        let key = standard(&renamed, key);
        renamed.extend([if index == 0 { "" } else { "." }, key, indices]);
    }
    renamed
}

/// Rewrites a valid document with the standard names. Comments and layout are kept.
#[must_use]
pub fn standard_text(text: &str) -> String {
    respell(text, &NAMES)
}

/// Rewrites a valid document with the released names. Comments and layout are kept.
pub(crate) fn released_text(text: &str) -> String {
    respell(
        text,
        &NAMES.map(|(place, released, standard)| (place, standard, released)),
    )
}

/// Replaces names, given as place, old name and new name.
///
/// Works on parser events, because a tree keeps only the first occurrence of a dotted key.
fn respell(text: &str, names: &[(&str, &str, &str)]) -> String {
    let source = Source::new(text);
    let (mut output, mut copied) = (String::with_capacity(text.len()), 0);
    // The keys that lead to the current event, and how many of them lead to each open table or array.
    let (mut path, mut open) = (Vec::<Cow<'_, str>>::new(), Vec::<usize>::new());
    let mut after_dot = false;
    let mut on_event = |event: Event| {
        let Some(raw) = source.get(event) else { return };
        let mut word = Cow::Borrowed("");
        match event.kind() {
            EventKind::StdTableOpen | EventKind::ArrayTableOpen => open.clear(),
            EventKind::StdTableClose
            | EventKind::ArrayTableClose
            | EventKind::InlineTableOpen
            | EventKind::ArrayOpen => open.push(path.len()),
            EventKind::InlineTableClose | EventKind::ArrayClose => {
                path.truncate(open.pop().unwrap_or(0));
            }
            EventKind::KeySep => after_dot = true,
            EventKind::SimpleKey => {
                if !std::mem::take(&mut after_dot) {
                    path.truncate(open.last().copied().unwrap_or(0));
                }
                raw.decode_key(&mut word, &mut ());
            }
            EventKind::Scalar => {
                let _ = raw.decode_scalar(&mut word, &mut ());
            }
            _ => {}
        }
        let is_here = |place: &str| place.split('.').eq(path.iter().map(|key| &**key));
        let found = names
            .iter()
            .find(|(place, old, _)| *old == word && is_here(place));
        if let Some((_, old, new)) = found {
            output.push_str(&text[copied..event.span().start()]);
            output.push_str(&match raw.as_str().contains(old) {
                true => raw.as_str().replacen(old, new, 1),
                // The name is written with escapes.
                false => format!("\"{new}\""),
            });
            copied = event.span().end();
        }
        if event.kind() == EventKind::SimpleKey {
            path.push(word);
        }
    };
    parse_document(&source.lex().into_vec(), &mut on_event, &mut ());
    output + &text[copied..]
}

/// Gives a parsed document the released names. Returns a problem for each key that has both names.
pub(crate) fn to_released(root: &mut DeTable<'_>, lines: &Lines<'_>) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (place, released, standard) in NAMES {
        let (section, rest) = place.split_once('.').unwrap_or((place, ""));
        let Some(value) = root.get_mut(section) else {
            continue;
        };
        visit(
            value.get_mut(),
            rest,
            section,
            &mut |value, path| match value {
                DeValue::String(word) if *word == standard => *word = released.into(),
                DeValue::Table(table) => {
                    let Some((key, value)) = table.remove_entry(standard) else {
                        return;
                    };
                    if let Some((other, _)) = table.get_key_value(released) {
                        let at = key.span().start.max(other.span().start);
                        let reason = format!(
                            "`{standard}` and `{released}` are two names of the same key; remove `{released}`"
                        );
                        problems.push(lines.problem(at, join(path, standard), reason));
                    } else {
                        table.insert(Spanned::new(key.span(), released.into()), value);
                    }
                }
                _ => {}
            },
        );
    }
    problems
}

/// Calls `found` with each value at the place `rest` below `value`, and with its path.
fn visit<'i>(
    value: &mut DeValue<'i>,
    rest: &str,
    path: &str,
    found: &mut dyn FnMut(&mut DeValue<'i>, &str),
) {
    match value {
        DeValue::Array(array) => {
            for (index, element) in array.iter_mut().enumerate() {
                visit(element.get_mut(), rest, &format!("{path}[{index}]"), found);
            }
        }
        value if rest.is_empty() => found(value, path),
        DeValue::Table(table) => {
            let (key, rest) = rest.split_once('.').unwrap_or((rest, ""));
            if let Some(value) = table.get_mut(key) {
                visit(value.get_mut(), rest, &join(path, key), found);
            }
        }
        _ => {}
    }
}
