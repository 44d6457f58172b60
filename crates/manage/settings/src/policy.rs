//! Policy: settings that somebody who looks after many hosts has fixed on this one.
//!
//! A policy is a part of a document: what stands in it is what it fixes, and nothing else. Putting it in force changes
//! the settings to it, in an ordinary generation; from then on every change is checked against it
//! ([`Store::propose`] and its like), until another policy takes its place or it is taken away. It lies beside the
//! settings, in `policy.toml`, so that generations and exports hold the host's own settings alone. Written after the
//! settings: a crash between the two leaves settings that are right and not locked yet, and whoever sent the policy
//! sends it again.
//!
//! Members of lists are fixed by their names, each as a whole; others may stand beside them.

use std::io;
use std::sync::Arc;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use toml::{Table, Value};

use crate::change::{Check, Plan, ProposeError};
use crate::diff::{self, Change};
use crate::document::{Document, is_label};
use crate::limits;
use crate::names;
use crate::parse;
use crate::problem::{CheckError, Problem, Problems};
use crate::storage::{ReplaceError, remove_leftover, replace};
use crate::store::Store;

/// What makes a host that one, and never many.
const OF_ONE_HOST: [&str; 12] = [
    "service.name",
    "service.role",
    "service.listen",
    // Who sent the policy came by it, and would not come again.
    "service.console",
    "service.certificate",
    "service.certificate_key",
    "iscsi.portal",
    "iscsi.device",
    "iscsi.target",
    "initiator.name",
    "initiator.attachment",
    "sealed_secrets",
];

/// A policy.
#[derive(Clone, Debug, PartialEq)]
pub struct Policy {
    /// What it is called: 1 to 64 letters, digits, `-`, `_`, `.`.
    pub name: String,
    /// Who put it in force.
    pub who: String,
    /// When.
    pub when: Timestamp,
    /// The part of a document, as it was written but with the released names.
    pub text: String,
    fixed: Table,
}

/// As it lies on disk.
#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct Record {
    name: String,
    who: String,
    when: Timestamp,
    text: String,
}

/// Why the policy that lies on disk cannot be had.
#[derive(Debug, thiserror::Error)]
pub enum PolicyError {
    /// The system does not give the file.
    #[error("cannot read settings/policy.toml")]
    Read(#[source] io::Error),
    /// It is damaged.
    #[error("settings/policy.toml is invalid: {0}")]
    Unusable(String),
}

impl Policy {
    /// Reads one.
    ///
    /// # Errors
    /// The text is no part of a document, fixes nothing, or what belongs to one host alone; with lines.
    pub(crate) fn new(
        name: &str,
        text: &str,
        who: &str,
        when: Timestamp,
    ) -> Result<Self, Problems> {
        if !is_label(name, limits::HOST_NAME_BYTES) {
            let reason = "the policy name must be 1 to 64 letters, digits, \"-\", \"_\" and \".\"";
            return Err(nowhere("", reason).into());
        }
        let document = parse::parse(text.as_bytes())?;
        let text = &*parse::text(text.as_bytes(), limits::DOCUMENT_BYTES)?;
        let released = names::released_text(text);
        let written: Table = released
            .parse()
            .map_err(|error: toml::de::Error| nowhere("", error.message()))?;
        let table = document
            .to_table()
            .map_err(|error| nowhere("", error.reason))?;
        let mut fixed = spelled_out(&written, &table);
        fixed.remove("version");
        let own = OF_ONE_HOST.iter().filter(|path| holds(&fixed, path));
        let own: Vec<Problem> = own
            .map(|path| {
                let reason = "this setting is specific to one host; remove it from the policy";
                parse::locate(text, &CheckError::new(*path, reason))
            })
            .collect();
        if !own.is_empty() {
            return Err(Problems::new(own));
        }
        if paths("", &fixed).is_empty() {
            return Err(nowhere("", "the policy contains no settings").into());
        }
        Ok(Self {
            name: name.to_owned(),
            who: who.to_owned(),
            when,
            text: released,
            fixed,
        })
    }

    /// What it fixes, as paths such as `service.spin_us`.
    pub fn paths(&self) -> Vec<String> {
        paths("", &self.fixed)
    }

    /// Translates a path in the `merged` settings to the policy's text, whose lists lack the host's own members. `None`
    /// if the policy does not contain the setting.
    fn own_path(&self, merged: &Table, path: &str) -> Option<String> {
        let section = path.split(['.', '[']).next()?;
        let path = match merged.contains_key(section) {
            true => path.to_owned(),
            false => format!("iscsi.{path}"),
        };
        let Some((list, rest)) = path.split_once('[') else {
            return holds(&self.fixed, &path).then_some(path);
        };
        let (index, rest) = rest.split_once(']')?;
        let member = value_at(merged, list)?.get(index.parse::<usize>().ok()?)?;
        let own = value_at(&self.fixed, list)?.as_array()?;
        let index = own.iter().rposition(|other| other == member)?;
        Some(format!("{list}[{index}]{rest}"))
    }

    /// A document as it is where it keeps to the policy.
    fn kept_by(&self, document: &Document) -> Result<Document, ProposeError> {
        let table = put(document.to_table()?, &self.fixed);
        let refused = |error: toml::de::Error| nowhere("", error.message()).into();
        document_of(&table).map_err(|error| ProposeError::Invalid(refused(error)))
    }

    /// Where a document is not as the policy has it.
    fn strays(&self, document: &Table) -> Vec<Change> {
        let kept = put(document.clone(), &self.fixed);
        // A section that is as it is by default is left out, and then keeps to a policy that says the same.
        let canonical = document_of(&kept)
            .ok()
            .and_then(|document| document.to_table().ok());
        diff::changes(document, &canonical.unwrap_or(kept))
    }

    /// What a change sets that the policy has fixed otherwise. What strayed before does not count: something else can
    /// still be changed then.
    pub(crate) fn breaches(&self, before: &Table, after: &Table) -> Vec<CheckError> {
        let before = self.strays(before);
        let after = self.strays(after).into_iter();
        let new = after.filter(|stray| !before.contains(stray));
        let told = new.map(|stray| {
            let wanted = stray.new.as_deref().unwrap_or("absent");
            let reason = format!(
                "policy `{}` requires this setting to be {wanted}",
                self.name
            );
            CheckError::new(stray.path, reason)
        });
        told.collect()
    }
}

pub(crate) fn nowhere(path: &str, reason: impl Into<String>) -> Problem {
    Problem {
        line: 0,
        column: 0,
        path: path.to_owned(),
        reason: reason.into(),
        suggestion: None,
    }
}

/// What somebody has written, in the canonical form: defaults within members of lists are spelled out, those of
/// tables are left open.
fn spelled_out(written: &Table, canonical: &Table) -> Table {
    let values = written.iter().map(|(key, value)| {
        let value = match (value, canonical.get(key)) {
            (Value::Table(written), Some(Value::Table(canonical))) => {
                Value::Table(spelled_out(written, canonical))
            }
            (_, Some(canonical)) => canonical.clone(),
            // An empty list, which the canonical form leaves out.
            (value, None) => value.clone(),
        };
        (key.clone(), value)
    });
    values.collect()
}

fn holds(table: &Table, path: &str) -> bool {
    value_at(table, path).is_some()
}

fn value_at<'a>(table: &'a Table, path: &str) -> Option<&'a Value> {
    let (key, rest) = path.split_once('.').unwrap_or((path, ""));
    match table.get(key) {
        Some(Value::Table(inner)) if !rest.is_empty() => value_at(inner, rest),
        found => found,
    }
}

fn paths(path: &str, table: &Table) -> Vec<String> {
    let each = table.iter().flat_map(|(key, value)| {
        let path = crate::shape::join(path, key);
        match (value, diff::named(value)) {
            (Value::Table(inner), _) => paths(&path, inner),
            (_, Some(members)) => {
                let members = members.iter();
                members.map(|name| format!("{path}[{name}]")).collect()
            }
            _ => vec![path],
        }
    });
    each.collect()
}

/// Goes through text, because a second deserializer for [`Document`] adds 300 kB to the program.
fn document_of(table: &Table) -> Result<Document, toml::de::Error> {
    toml::from_str(&table.to_string())
}

/// A table with what is fixed in its place.
fn put(mut table: Table, fixed: &Table) -> Table {
    for (key, value) in fixed {
        let before = table.remove(key);
        // An empty list that the canonical form leaves out.
        if before.is_none() && value.as_array().is_some_and(Vec::is_empty) {
            continue;
        }
        table.insert(key.clone(), put_value(before, value));
    }
    table
}

fn put_value(before: Option<Value>, fixed: &Value) -> Value {
    match (before, fixed) {
        (Some(Value::Table(table)), Value::Table(fixed)) => Value::Table(put(table, fixed)),
        (Some(Value::Array(mut list)), Value::Array(members)) => {
            let names = (diff::named(&Value::Array(list.clone())), diff::named(fixed));
            let (Some(names), Some(wanted)) = names else {
                return fixed.clone();
            };
            for (name, member) in wanted.iter().zip(members) {
                match names.iter().position(|known| known == name) {
                    Some(at) => list[at] = member.clone(),
                    None => list.push(member.clone()),
                }
            }
            Value::Array(list)
        }
        _ => fixed.clone(),
    }
}

impl Store {
    /// Reads a policy that somebody sends.
    ///
    /// # Errors
    /// The text is no part of a document, fixes nothing, or what belongs to one host alone; with lines.
    pub fn read_policy(&self, name: &str, text: &str, who: &str) -> Result<Policy, Problems> {
        Policy::new(name, text, who, (self.inner.clock)())
    }

    /// The policy in force. Never waits for the disk.
    pub fn policy(&self) -> Option<Arc<Policy>> {
        self.inner.policy.read().clone()
    }

    /// Reads the policy that was in force last.
    ///
    /// # Errors
    /// There is one that cannot be used: none is in force then.
    pub fn load_policy(&self) -> Result<Option<Arc<Policy>>, PolicyError> {
        let read = self
            .inner
            .storage
            .read(&self.inner.policy_path(), limits::GENERATION_BYTES);
        let bytes = match read {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(PolicyError::Read(error)),
        };
        let unusable = |reason: &dyn ToString| PolicyError::Unusable(reason.to_string());
        let text = std::str::from_utf8(&bytes).map_err(|error| unusable(&error))?;
        let record: Record = toml::from_str(text).map_err(|error| unusable(&error.message()))?;
        let policy = Policy::new(&record.name, &record.text, &record.who, record.when);
        let policy = Arc::new(policy.map_err(|problems| unusable(&problems))?);
        *self.inner.policy.write() = Some(Arc::clone(&policy));
        Ok(Some(policy))
    }

    /// Plans to change the settings to a policy, whatever the one in force says.
    ///
    /// # Errors
    /// As [`Store::propose`].
    pub fn propose_policy(&self, policy: &Policy, check: Check<'_>) -> Result<Plan, ProposeError> {
        let Some(current) = self.current() else {
            return Err(ProposeError::Invalid(
                nowhere("", "this host has no settings yet; run `sanctum setup`").into(),
            ));
        };
        let document = policy.kept_by(&current.document)?;
        // What is as it should be keeps its comments.
        let text = match document == current.document {
            true => current.text.clone(),
            false => document.to_text()?,
        };
        let merged = document.to_table()?;
        let locate = |error: &CheckError| match policy.own_path(&merged, &error.path) {
            Some(path) => parse::locate(&policy.text, &CheckError::new(path, &error.reason)),
            None => parse::locate(&text, error).without_position(),
        };
        self.plan(document, &text, &locate, Some(policy), check)
    }

    /// Puts a policy in force, or none, stable. The settings are changed to it before ([`Store::propose_policy`]).
    ///
    /// # Errors
    /// The disk did not take it: the one before is in force.
    pub fn set_policy(&self, policy: Option<Policy>) -> io::Result<()> {
        let inner = &self.inner;
        let _alone = inner.state.lock();
        let path = inner.policy_path();
        match &policy {
            None => {
                remove_leftover(&*inner.storage, &path)?;
                inner.storage.sync_directory(&inner.directory)?;
            }
            Some(policy) => {
                let record = Record {
                    name: policy.name.clone(),
                    who: policy.who.clone(),
                    when: policy.when,
                    text: policy.text.clone(),
                };
                let text = toml::to_string(&record).map_err(io::Error::other)?;
                replace(&*inner.storage, &path, text.as_bytes())
                    .map_err(|ReplaceError { source, .. }| source)?;
            }
        }
        *inner.policy.write() = policy.map(Arc::new);
        Ok(())
    }
}
