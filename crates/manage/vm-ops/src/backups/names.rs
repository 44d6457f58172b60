//! Decides which backups a VM name selects, after VMs were renamed, deleted, or restored under another name.

use cluster::State;

use super::catalog::Located;

/// What to do if an existing VM and a deleted one have backups under one name.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Namesakes {
    /// The existing VM may be an empty replacement of the one that is wanted.
    Refuse,
    /// Select the existing VM, with a warning.
    PreferExisting,
}

/// Removes the backups of other VMs that had `name`, if the existing VM has its own. Returns warnings about the newest
/// backup that remains under that name. `all` is sorted by time.
pub(super) fn narrow(
    state: &State,
    all: &mut Vec<Located>,
    name: &str,
    namesakes: Namesakes,
) -> Vec<String> {
    let existing = state
        .roles
        .get(name)
        .and_then(|it| Some(&it.role.machine()?.identity));
    let mut warnings = Vec::new();
    if all
        .iter()
        .any(|(it, _)| it.is_of(name) && Some(&it.uuid) == existing)
    {
        all.retain(|(it, _)| it.name() == name);
        let deleted = all.extract_if(.., |(it, _)| {
            namesakes == Namesakes::PreferExisting && Some(&it.uuid) != existing
        });
        if let Some((other, _)) = deleted.last() {
            warnings.push(format!(
                "another VM was also named {name}; its newest backup is {}",
                other.short_id()
            ));
        }
    }
    let Some((chosen, _)) = all.iter().rfind(|(it, _)| it.is_of(name)) else {
        return warnings;
    };
    if chosen.name() != name {
        warnings.push(format!(
            "the backup is of the VM that is now named {}",
            chosen.name()
        ));
    } else if existing.is_some_and(|uuid| *uuid != chosen.uuid) {
        warnings.push(format!(
            "the backup is of another VM that was named {name}, not of the existing one"
        ));
    }
    if let Some((newer, _)) = all
        .iter()
        .rfind(|(it, _)| it.uuid == chosen.uuid && it.created > chosen.created)
    {
        warnings.push(format!(
            "this VM has the newer backup {} from {:.0}, under the name {}",
            newer.short_id(),
            newer.created,
            newer.vm
        ));
    }
    warnings
}
