//! What administrators call a VM, and write about it. None of it is hardware, so it is not part of the VM's definition.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The notes and tags of a VM.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default)]
pub struct Labels {
    /// Free text.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub notes: String,
    /// Tags, in lowercase. `tag:NAME` selects VMs in commands and schedules.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub tags: BTreeSet<String>,
}

impl Labels {
    /// Whether there are neither notes nor tags.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.notes.is_empty() && self.tags.is_empty()
    }
}

/// The tag in a word of the form `tag:NAME`. No VM can have such a name.
#[must_use]
pub fn selected_tag(word: &str) -> Option<String> {
    let (prefix, tag) = word.split_once(':')?;
    prefix
        .eq_ignore_ascii_case("tag")
        .then(|| tag.trim().to_lowercase())
}

/// A change to a VM's entry in the database.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum VmCommand {
    /// Gives a stopped VM this name.
    Rename(String),
    /// Replaces the notes and tags.
    Label(Labels),
    /// Sets [`Standing::temporary`](crate::Standing::temporary).
    MarkTemporary(String),
}

impl VmCommand {
    /// The command for the VM `name`.
    #[must_use]
    pub fn on(self, name: &str) -> crate::Command {
        let (name, change) = (name.to_owned(), self);
        crate::Command::Vm { name, change }
    }
}
