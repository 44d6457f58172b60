//! What roles are made of. A virtual machine that runs stays as it is: what is changed of it waits for its next start. Until then
//! the database has both, and everybody goes by the one that runs, the node that it moves to as well.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::iter::once;

use super::Standing;
use crate::model::{Kind, Reached, Resource, Role};

impl Standing {
    /// What it is to be, with what waits for its machine's next start.
    #[must_use]
    pub fn wanted(&self) -> Cow<'_, Role> {
        match &self.next {
            None => Cow::Borrowed(&self.role),
            Some(next) => Cow::Owned(Role {
                resources: next.clone(),
                ..self.role.clone()
            }),
        }
    }

    /// All that it is made of, and will be.
    pub(crate) fn parts(&self) -> impl Iterator<Item = &Resource> {
        let next = self.next.iter().flat_map(BTreeMap::values);
        self.role.resources.values().chain(next)
    }

    /// Gives it another definition, by the change with this number; whether a part of it waits for its machine's next start.
    /// `may_wait`: members of an earlier release do not know of that.
    pub(super) fn redefine(&mut self, to: &Role, change: u64, may_wait: bool) -> bool {
        let waits = may_wait && self.has_guest() && self.changes_machine(to);
        if !may_wait {
            self.moving = None;
        }
        let before = std::mem::replace(&mut self.role, to.clone());
        self.role.wish = before.wish;
        self.next = Some(std::mem::replace(
            &mut self.role.resources,
            before.resources,
        ));
        if !waits {
            self.renew(change);
        }
        waits
    }

    /// What has waited holds: nothing of its machine runs. `change`: the number of the last one that people have made.
    pub(super) fn renew(&mut self, change: u64) {
        let Some(next) = self.next.take() else { return };
        if next == self.role.resources {
            return;
        }
        let before = self.role.memory_disk().map(ToOwned::to_owned);
        self.stopped.retain(|name| next.contains_key(name));
        self.role.resources = next;
        // What waits elsewhere for a machine is no longer what it would be.
        self.moving = None;
        if self.role.memory_disk() != before.as_deref() {
            self.kept = None;
            self.memory_since = self.role.memory_disk().map_or(0, |_| change);
        }
    }

    /// Whether the guest of its machine runs, as far as is known: on its way to another node it does, too.
    pub(super) fn has_guest(&self) -> bool {
        let Some(at) = &self.at else { return false };
        let is_running = |(name, resource): (&String, &Resource)| {
            let is_machine = matches!(resource.kind, Kind::Machine { .. });
            // Its memory may be on its way to a disk.
            let runs = matches!(
                at.reached.get(name),
                Some(Reached::Running | Reached::Stopping)
            );
            is_machine && runs
        };
        let travels = at.from.is_some() || at.again.is_some();
        travels || self.role.resources.iter().any(is_running)
    }

    /// Whether a definition has another machine, or other disks for it.
    fn changes_machine(&self, to: &Role) -> bool {
        fn kind<'a>(role: &'a Role, name: &str) -> Option<&'a Kind> {
            role.resources.get(name).map(|resource| &resource.kind)
        }
        let is_other = |name: &str| kind(&self.role, name) != kind(to, name);
        let mut resources = self.role.resources.iter();
        resources.any(|(name, resource)| match &resource.kind {
            Kind::Machine { machine } => once(name.as_str()).chain(machine.disks()).any(is_other),
            _ => false,
        })
    }
}
