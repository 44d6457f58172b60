//! Which keys a document may hold, and where.
//!
//! Serde refuses unknown keys too, but one at a time, without a path, and (for a device, whose kind
//! is a flattened enum) not at all. So a pass over the tree finds all of them, with their places
//! and the nearest known key. No key is listed here: [`probe`] asks serde for the keys of tables,
//! and [`device`] takes those of devices from their JSON schema.

mod device;
mod probe;

use std::sync::LazyLock;

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use self::device::KINDS;
use self::probe::Shape;
use crate::document::Document;
use crate::parse::humanize;
use crate::problem::{Lines, Problem};
use crate::{limits, names};

static DOCUMENT: LazyLock<Shape> = LazyLock::new(Shape::of::<Document>);

/// The keys at the root of a document, in the order of their declaration.
pub(crate) fn sections() -> impl Iterator<Item = &'static str> {
    let keys = match &*DOCUMENT {
        Shape::Table(keys) => keys.as_slice(),
        _ => &[],
    };
    keys.iter().map(|(key, _)| *key)
}

/// Converts standard names to released names, then finds all unknown keys and invalid devices.
pub(crate) fn unknown_keys(root: &mut Spanned<DeTable<'_>>, lines: &Lines<'_>) -> Vec<Problem> {
    let mut walk = Walk {
        lines,
        problems: names::to_released(root.get_mut(), lines),
    };
    if let Shape::Table(keys) = &*DOCUMENT {
        walk.table(root.get_ref(), keys, "");
    }
    walk.problems
}

struct Walk<'a> {
    lines: &'a Lines<'a>,
    problems: Vec<Problem>,
}

impl Walk<'_> {
    fn is_full(&self) -> bool {
        self.problems.len() >= limits::PROBLEMS_COUNTED
    }

    fn value(&mut self, value: &Spanned<DeValue<'_>>, shape: &Shape, path: &str) {
        if self.is_full() {
            return;
        }
        match (shape, value.get_ref()) {
            (Shape::Table(keys), DeValue::Table(table)) => self.table(table, keys, path),
            (Shape::List(inner), DeValue::Array(array)) => {
                for (index, element) in array.iter().enumerate() {
                    self.value(element, inner, &format!("{path}[{index}]"));
                }
            }
            (Shape::Device, DeValue::Table(table)) => {
                self.device(table, value.span().start, path);
            }
            // A value of another type than expected is told by the types themselves.
            _ => {}
        }
    }

    fn table(&mut self, table: &DeTable<'_>, keys: &[(&'static str, Shape)], path: &str) {
        for (key, value) in table {
            let name: &str = key.get_ref();
            match keys.iter().find(|(known, _)| *known == name) {
                Some((_, shape)) => self.value(value, shape, &join(path, name)),
                None => self.unknown(key, path, keys.iter().map(|(known, _)| *known)),
            }
        }
    }

    fn unknown<'k>(
        &mut self,
        key: &Spanned<std::borrow::Cow<'_, str>>,
        table: &str,
        known: impl Iterator<Item = &'k str> + Clone,
    ) {
        if self.is_full() {
            return;
        }
        let standard = |name: &'k str| names::standard(table, name);
        let suggestion = nearest(key.get_ref(), known.clone().map(standard))
            .or_else(|| nearest(key.get_ref(), known.clone()).map(standard));
        let reason = if suggestion.is_some() {
            "unknown key".to_owned()
        } else {
            format!("unknown key; expected one of {}", list(known.map(standard)))
        };
        let path = join(table, key.get_ref());
        self.problems.push(Problem {
            suggestion: suggestion.map(str::to_owned),
            ..self.lines.problem(key.span().start, path, reason)
        });
    }

    /// A device's keys one by one: the flattened kind hides them, and their lines, from serde.
    fn device(&mut self, table: &DeTable<'_>, start: usize, path: &str) {
        let kind_value = table.get("kind");
        let kind_text = kind_value.and_then(|value| value.get_ref().as_str());
        let kind = kind_text.and_then(|text| KINDS.iter().find(|kind| kind.name == text));
        let Some(kind) = kind else {
            self.no_kind(kind_value, kind_text, start, path);
            return;
        };
        let own = || kind.keys.iter();
        for (key, value) in table {
            let name: &str = key.get_ref();
            let key_path = join(path, name);
            if let Some(known) = own().find(|known| known.name == name) {
                if let Err(error) = kind.check(known, value) {
                    let at = value.span().start;
                    let problem = humanize(error.message(), &key_path);
                    self.problems.push(problem.at(self.lines, at, key_path));
                }
            } else if KINDS
                .iter()
                .any(|kind| kind.keys.iter().any(|k| k.name == name))
            {
                let reason = format!(
                    "this key is not valid for a device of kind \"{}\"",
                    kind.name
                );
                let problem = self.lines.problem(key.span().start, key_path, reason);
                self.problems.push(problem);
            } else {
                self.unknown(key, path, own().map(|known| known.name.as_str()));
            }
        }
        for missing in
            own().filter(|known| known.required && !table.contains_key(known.name.as_str()))
        {
            let reason = format!(
                "required key `{}` is missing in this device of kind \"{}\"",
                missing.name, kind.name
            );
            self.problems.push(self.lines.problem(start, path, reason));
        }
    }

    fn no_kind(
        &mut self,
        value: Option<&Spanned<DeValue<'_>>>,
        text: Option<&str>,
        start: usize,
        path: &str,
    ) {
        let names = KINDS.iter().map(|kind| kind.name.as_str());
        let mut problem = match value {
            Some(value) => self.lines.problem(
                value.span().start,
                join(path, "kind"),
                format!(
                    "unknown device kind; expected one of {}",
                    list(names.clone())
                ),
            ),
            None => self.lines.problem(
                start,
                path,
                format!(
                    "required key `kind` is missing; expected one of {}",
                    list(names.clone())
                ),
            ),
        };
        problem.suggestion = text
            .and_then(|text| nearest(text, names))
            .map(str::to_owned);
        self.problems.push(problem);
    }
}

/// The known word that is probably meant by `word`.
pub(crate) fn nearest<'a>(word: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    if word.len() > limits::SUGGESTION_BYTES {
        return None;
    }
    let folded = word.to_lowercase().replace('-', "_");
    known
        .map(|candidate| {
            let distance = strsim::osa_distance(&folded, &candidate.replace('-', "_"));
            (distance, candidate)
        })
        .filter(|(distance, candidate)| *distance <= 1 + candidate.len() / 4)
        .min()
        .map(|(_, candidate)| candidate)
}

fn list<'a>(words: impl Iterator<Item = &'a str>) -> String {
    let quoted: Vec<_> = words.map(|word| format!("`{word}`")).collect();
    quoted.join(", ")
}

pub(crate) fn join(path: &str, key: &str) -> String {
    let bare = !key.is_empty()
        && key
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_'));
    let key = if bare {
        key.to_owned()
    } else {
        format!("{key:?}")
    };
    if path.is_empty() {
        key
    } else {
        format!("{path}.{key}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_word_is_near() {
        let known = ["queue_depth", "cache", "size"];
        assert_eq!(nearest("szie", known.into_iter()), Some("size"));
        assert_eq!(
            nearest("Queue-Depth", known.into_iter()),
            Some("queue_depth")
        );
        assert_eq!(nearest("colour", known.into_iter()), None);
    }
}
