//! Reads a TOML table key by key, and remembers the position of every mistake.

use std::fmt::Display;
use std::ops::Range;

use serde::Serialize;
use serde::de::DeserializeOwned;
use toml::de::{DeTable, DeValue, ValueDeserializer};
use toml::{Spanned, Table};

use super::keys::{self, Key};

/// A value with its position in the text.
pub(super) type Entry<'i> = Spanned<DeValue<'i>>;

/// A mistake and its position in the text.
#[derive(Debug)]
pub(super) struct Invalid {
    pub(super) span: Range<usize>,
    pub(super) message: String,
}

impl Invalid {
    pub(super) fn new(span: Range<usize>, message: impl Display) -> Self {
        let message = message.to_string();
        Self { span, message }
    }
}

impl From<toml::de::Error> for Invalid {
    fn from(error: toml::de::Error) -> Self {
        Self::new(error.span().unwrap_or_default(), error.message())
    }
}

pub(super) fn decode<T: DeserializeOwned>(entry: Entry<'_>) -> Result<T, Invalid> {
    let span = entry.span();
    let decoded = T::deserialize(ValueDeserializer::from(entry));
    decoded.map_err(|error| Invalid::new(error.span().unwrap_or(span), error.message()))
}

/// The keys of a table that have not been read yet.
pub(super) struct Section<'i> {
    span: Range<usize>,
    table: DeTable<'i>,
    /// The keys that were looked up. The error for an unknown key lists them.
    known: Vec<&'static str>,
}

impl<'i> Section<'i> {
    pub(super) fn parse(text: &'i str) -> Result<Self, Invalid> {
        let root = DeTable::parse(text)?;
        Ok(Self::new(root.span(), root.into_inner()))
    }

    pub(super) fn of(entry: Entry<'i>) -> Result<Self, Invalid> {
        let span = entry.span();
        match entry.into_inner() {
            DeValue::Table(table) => Ok(Self::new(span, table)),
            other => {
                let message = format!("expected a table, found {}", other.type_str());
                Err(Invalid::new(span, message))
            }
        }
    }

    /// As [`Self::of`], but a string stands for a table with only `key`.
    pub(super) fn of_short(entry: Entry<'i>, key: Key) -> Result<Self, Invalid> {
        if !entry.get_ref().is_str() {
            return Self::of(entry);
        }
        let span = entry.span();
        let mut table = DeTable::new();
        table.insert(Spanned::new(span.clone(), key.0.into()), entry);
        Ok(Self::new(span, table))
    }

    fn new(span: Range<usize>, table: DeTable<'i>) -> Self {
        let known = Vec::new();
        Self { span, table, known }
    }

    /// A mistake in the table as a whole.
    pub(super) fn invalid(&self, message: impl Display) -> Invalid {
        Invalid::new(self.span.clone(), message)
    }

    pub(super) fn has(&self, (name, earlier): Key) -> bool {
        self.table.contains_key(name) || self.table.contains_key(earlier)
    }

    pub(super) fn take(&mut self, (name, earlier): Key) -> Result<Option<Entry<'i>>, Invalid> {
        self.known.push(name);
        match (self.table.remove(name), self.table.remove(earlier)) {
            (Some(_), Some(twice)) => {
                let message = format!("`{earlier}` is the earlier name of `{name}`; use only one");
                Err(Invalid::new(twice.span(), message))
            }
            (one, other) => Ok(one.or(other)),
        }
    }

    pub(super) fn require(&mut self, key: Key) -> Result<Entry<'i>, Invalid> {
        let entry = self.take(key)?;
        entry.ok_or_else(|| self.invalid(format!("missing key `{}`", key.0)))
    }

    pub(super) fn get<T: DeserializeOwned>(&mut self, key: Key) -> Result<Option<T>, Invalid> {
        self.take(key)?.map(decode).transpose()
    }

    /// The tables of `[[key]]`.
    pub(super) fn list(&mut self, key: Key) -> Result<Vec<Self>, Invalid> {
        let Some(entry) = self.take(key)? else {
            return Ok(Vec::new());
        };
        let span = entry.span();
        match entry.into_inner() {
            DeValue::Array(all) if all.iter().all(|one| one.get_ref().is_table()) => {
                all.into_iter().map(Self::of).collect()
            }
            _ => {
                let message = format!("write each entry as a `[[{}]]` table", key.0);
                Err(Invalid::new(span, message))
            }
        }
    }

    /// The tables of `[key.NAME]`, with their names.
    pub(super) fn named(&mut self, key: Key) -> Result<Vec<(String, Self)>, Invalid> {
        let all = self.take(key)?.map(Self::of).transpose()?;
        let all = all.into_iter().flat_map(|all| all.table);
        all.map(|(name, entry)| Ok((name.into_inner().into_owned(), Self::of(entry)?)))
            .collect()
    }

    /// Replaces the fields of `base` that the table has keys for.
    pub(super) fn apply<T>(&mut self, all: &[Key], mut base: T) -> Result<T, Invalid>
    where
        T: DeserializeOwned + Serialize,
    {
        for &(name, field) in all {
            let Some(entry) = self.take((name, field))? else {
                continue;
            };
            let span = entry.span();
            let invalid =
                |why: &str| Invalid::new(span.clone(), format!("invalid `{name}`: {why}"));
            let value = keys::expand(name, decode(entry)?).map_err(|why| invalid(&why))?;
            let mut fields = Table::try_from(&base).map_err(|error| invalid(&error.to_string()))?;
            fields.insert(field.to_owned(), value);
            let changed = fields.try_into::<T>();
            base = changed.map_err(|error| invalid(error.message()))?;
        }
        Ok(base)
    }

    /// Refuses the first key that was not read.
    pub(super) fn finish(self) -> Result<(), Invalid> {
        let Some(key) = self.table.keys().min_by_key(|key| key.span().start) else {
            return Ok(());
        };
        let (name, known) = (key.get_ref(), self.known.join(", "));
        let dashed = name.replace('_', "-");
        let message = match self.known.iter().any(|known| *known == dashed) {
            true => format!("unknown key `{name}`; did you mean `{dashed}`?"),
            false => format!("unknown key `{name}`; expected one of: {known}"),
        };
        Err(Invalid::new(key.span(), message))
    }
}
