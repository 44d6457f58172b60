//! The shutdown of a SAN's host below feature level 5, or while a node of an earlier release may lead.
//!
//! The planner cannot do the work then. The host stops the roles as an administrator would, and marks each with an event in
//! the same commit. After its boot, it starts the marked roles.

use std::collections::{BTreeMap, BTreeSet};

use crate::command::{Cause, Command};
use crate::events::{Code, Note};
use crate::limits;
use crate::model::{Life, NodeId, NodeWish, Order, Wish};
use crate::state::{Record, State};

/// Events that override a mark, in the words of this release and of the first one.
const OVERRIDES: [&str; 6] = [
    "start requested",
    "stop requested",
    "role created",
    "is to run",
    "is not to run",
    "added",
];

impl State {
    /// Whether every possible leader stops the roles of a SAN that shuts down.
    pub(crate) fn plans_san_shutdowns(&self) -> bool {
        let mut nodes = self.nodes.values();
        self.settings.feature_level >= crate::UNATTENDED
            && nodes.all(|it| it.life == Life::Down || it.feature_level >= crate::SITES)
    }

    /// A copy in which the shutdown of a node's SAN is announced, at any feature level.
    #[must_use]
    pub fn with_san_shutdown(&self, id: NodeId) -> Self {
        let mut copy = self.clone();
        if let Some(Command::SetRecord {
            name,
            expect,
            sealed,
        }) = self.add_san_host(id)
        {
            copy.records.insert(
                name,
                Record {
                    revision: expect + 1,
                    sealed,
                },
            );
        }
        copy
    }

    fn stops_roles_itself(&self, id: NodeId) -> bool {
        !self.plans_san_shutdowns() && !self.stopped && self.stopped_san_hosts().contains_key(&id)
    }

    /// Whether a drain of node `id` could make the leader move a role that is waiting for its turn to stop.
    #[must_use]
    pub fn drain_breaks_stop_order(&self, id: NodeId) -> bool {
        self.stops_roles_itself(id) && !self.stop_later().is_empty()
    }

    /// The stops that node `id` must request now, given a state [with its shutdown](Self::with_san_shutdown).
    /// If `is_urgent`, its own roles no longer wait for those that depend on them.
    #[must_use]
    pub fn stop_for_san_shutdown(&self, id: NodeId, is_urgent: bool) -> Option<Command> {
        if !self.stops_roles_itself(id) {
            return None;
        }
        let later = self.stop_later();
        let is_last = self
            .nodes
            .keys()
            .all(|it| *it == id || !self.takes_if_asked(*it));
        let mut commands = Vec::new();
        for (name, standing) in &self.roles {
            let at = standing.at.as_ref();
            let is_due = !later.contains(name) || is_urgent && at.is_some_and(|at| at.node == id);
            // With a pending change, a stop request would discard a save that has begun.
            let risks_memory = standing.arrives()
                || self.is_in_post_copy(standing)
                || standing.is_saving() && standing.next.is_some();
            if !standing.wants_owner()
                || !is_due
                || risks_memory
                || self.awaited_san_host(name).is_none()
            {
                continue;
            }
            // The epoch makes the commit fail if the VM has changed nodes since.
            let stop = at
                .filter(|at| at.order == Order::Run)
                .map(|at| Command::Stop {
                    name: name.clone(),
                    epoch: at.epoch,
                    cause: Cause::Offline,
                });
            if is_last
                && standing.keeps_memory()
                && (standing.next.is_some() || standing.paused.is_some())
            {
                // After the drain no node can start it, so it needs no stop request, which would end its pause or its guest.
                commands.extend(stop.filter(|_| !self.takes_if_asked(id)));
            } else {
                let wish = Command::WishRole {
                    name: name.clone(),
                    wish: Wish::Offline,
                };
                let note = Note::new(Code::Changed, name, &self.mark(id));
                commands.extend(stop.into_iter().chain([wish, Command::Note { note }]));
            }
            if commands.len() + 3 >= limits::EACH_MAX {
                break;
            }
        }
        self.unless_changed(commands)
    }

    /// The roles that node `id` has stopped for its shutdowns, each with the ID of its latest mark.
    #[must_use]
    pub fn san_shutdown_marks(&self, id: NodeId) -> BTreeMap<String, u64> {
        let mark = self.mark(id);
        let events = self.events.iter().filter(|event| event.detail == mark);
        events
            .map(|event| (event.about.clone(), event.id))
            .collect()
    }

    /// Removes the marks of roles that were started or stopped since. Returns the command that starts those of the others that
    /// need not wait. It is one command, so that the planner applies their start order.
    pub fn start_after_san_shutdown(&self, marks: &mut BTreeMap<String, u64>) -> Option<Command> {
        marks.retain(|name, mark| {
            let mut later = self
                .events
                .iter()
                .filter(|event| event.id > *mark && event.about == *name);
            self.roles
                .get(name)
                .is_some_and(|it| it.role.wish == Wish::Offline)
                && !later.any(|event| OVERRIDES.contains(&event.detail.as_str()))
        });
        let mut hosts = self.stopped_san_hosts();
        let off = self
            .nodes
            .iter()
            .filter(|(_, it)| it.life == Life::Down && it.wish == NodeWish::Drained);
        hosts.extend(off.map(|(id, _)| (*id, BTreeSet::new())));
        let mut trial = self.clone();
        trial.stopped = false;
        let starts = marks
            .keys()
            .filter(|name| !self.in_maintenance(name) && self.awaited_among(&hosts, name).is_none())
            .map(|name| Command::WishRole {
                name: name.clone(),
                wish: Wish::Online,
            })
            .filter(|start| trial.apply(0, start).is_ok());
        let mut commands = Vec::from_iter(starts.take(limits::EACH_MAX - 2));
        if self.stopped && !commands.is_empty() {
            // A stopped cluster refuses start requests, but `cluster start` must wait for these roles too.
            commands.insert(0, Command::WishCluster { wish: Wish::Online });
            commands.push(Command::WishCluster {
                wish: Wish::Offline,
            });
        }
        self.unless_changed(commands)
    }

    /// One commit that cannot undo what an administrator requests at the same time.
    fn unless_changed(&self, commands: Vec<Command>) -> Option<Command> {
        (!commands.is_empty()).then(|| Command::Given {
            changes: self.changes,
            command: Box::new(Command::each(commands)),
        })
    }

    fn mark(&self, id: NodeId) -> String {
        format!(
            "stopped until {}, the host of its SAN, is back",
            self.node_name(id)
        )
    }
}
