//! Maintenance mode, stopped resources, and the stop and start of the whole cluster.

use std::collections::BTreeSet;

use super::{CORE, Outcome, Standing, State, unknown};
use crate::check::senseless;
use crate::command::{Answer, Cause, Command, Next, Refusal};
use crate::events::Code;
use crate::model::{Millis, NodeWish, Order, Reached, Role, Wish};

impl Role {
    /// The given resources, and all resources that depend on them directly or indirectly.
    fn with_dependents(&self, mut names: BTreeSet<String>) -> BTreeSet<String> {
        let mut pending: Vec<String> = names.iter().cloned().collect();
        while let Some(base) = pending.pop() {
            for name in self.resources.keys() {
                let depends = || self.needs_of(name).iter().any(|any| any.contains(&base));
                if !names.contains(name) && depends() {
                    names.insert(name.clone());
                    pending.push(name.clone());
                }
            }
        }
        names
    }
}

impl Standing {
    /// The resources that an administrator has stopped, with their dependents.
    #[must_use]
    pub fn stopped_resources(&self) -> BTreeSet<String> {
        self.role.with_dependents(self.stopped.clone())
    }

    /// Whether the role should get an owner when it has none.
    pub(crate) fn wants_owner(&self) -> bool {
        self.role.wish == Wish::Online && self.given_up.is_none() && !self.suspended
    }

    pub(super) fn clear_failures(&mut self) {
        self.given_up = None;
        self.misses = (0, 0);
        self.avoid = None;
        self.failures.clear();
    }

    /// Asks the owner to start these resources, even if they failed or the role is in maintenance mode.
    pub(super) fn request_start(&mut self, resources: &BTreeSet<String>) {
        let stopped = self.stopped_resources();
        let Some(at) = self.at.as_mut().filter(|at| at.order == Order::Run) else {
            return;
        };
        for name in resources.difference(&stopped) {
            let count = at.starts.entry(name.clone()).or_default();
            *count = count.wrapping_add(1);
            if let Some(Reached::Stopped | Reached::Failed { .. }) = at.reached.get(name) {
                at.reached.remove(name);
            }
        }
    }

    /// Whether the role has an owner, and no resource that has resisted a forced stop.
    pub(crate) fn can_stop(&self) -> bool {
        let is_stuck = |reached: &Reached| matches!(reached, Reached::Stuck { .. });
        let at = self.at.as_ref();
        at.is_some_and(|at| !at.reached.values().any(is_stuck))
    }
}

impl State {
    /// Whether a role is in maintenance mode, by its own setting or by the cluster's. The cluster's setting does not
    /// apply to [`CORE`], so that administrators can always reach the cluster.
    #[must_use]
    pub fn in_maintenance(&self, role: &str) -> bool {
        let standing = self.roles.get(role);
        standing.is_some_and(|one| one.maintenance || self.maintenance && role != CORE)
    }

    /// Whether a role must not run because the cluster is stopped. [`CORE`] keeps running.
    #[must_use]
    pub fn is_stopped(&self, role: &str) -> bool {
        self.stopped && role != CORE
    }

    /// Whether a role that [must stop](Self::must_stop) still runs.
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        self.roles_to_stop().next().is_some()
    }

    fn roles_to_stop(&self) -> impl Iterator<Item = &Standing> {
        let roles = self.roles.iter();
        let roles = roles.filter(|(name, one)| one.can_stop() && self.must_stop(name));
        roles.map(|(_, standing)| standing)
    }

    /// The roles that cannot stop yet, because a role that starts after them still runs.
    pub(crate) fn stop_later(&self) -> BTreeSet<String> {
        let direct = self.roles_to_stop().flat_map(|one| &one.role.after);
        let mut pending: Vec<&String> = direct.collect();
        let mut later = BTreeSet::new();
        while let Some(name) = pending.pop() {
            if later.insert(name.clone())
                && let Some(standing) = self.roles.get(name)
            {
                pending.extend(&standing.role.after);
            }
        }
        later
    }

    /// Refuses a command that conflicts with maintenance mode or with a stopped cluster.
    pub(super) fn check_maintenance(&self, command: &Command) -> Result<(), Refusal> {
        match command {
            Command::Move { name, .. }
            | Command::End {
                name,
                next: Next::Elsewhere { .. },
                ..
            } => {
                self.require_started(name, "move")?;
                self.require_managed(name, "move")
            }
            Command::Test { name, .. } => self.require_managed(name, "simulate a failure of"),
            Command::WishRole {
                name,
                wish: Wish::Online,
            } => self.require_started(name, "start"),
            Command::Place { name, .. }
            | Command::Stop { name, .. }
            | Command::Depart { name, .. }
                if self.is_outdated(name, command) =>
            {
                Err(Refusal::Stale { name: name.clone() })
            }
            _ => Ok(()),
        }
    }

    /// Whether the leader made a decision before it knew of maintenance mode or of the cluster stop.
    fn is_outdated(&self, name: &str, decision: &Command) -> bool {
        let Some(standing) = self.roles.get(name) else {
            return false;
        };
        let owner = standing.at.as_ref().and_then(|at| self.nodes.get(&at.node));
        let is_drained = owner.is_some_and(|node| node.wish == NodeWish::Drained);
        match decision {
            Command::Place { .. } => standing.suspended || self.is_stopped(name),
            Command::Stop {
                cause: Cause::Offline,
                ..
            } => false,
            // A host that shuts down drains its node and then stops the remaining roles.
            Command::Stop {
                cause: Cause::Moves,
                ..
            } if is_drained => false,
            _ => self.in_maintenance(name),
        }
    }

    fn require_started(&self, name: &str, verb: &str) -> Result<(), Refusal> {
        if !self.is_stopped(name) || !self.roles.contains_key(name) {
            return Ok(());
        }
        let why = "the cluster is stopped. Run `sanctum cluster start` first";
        Err(conflict(verb, name, why))
    }

    fn require_managed(&self, name: &str, verb: &str) -> Result<(), Refusal> {
        if !self.in_maintenance(name) {
            return Ok(());
        }
        let (subject, argument) = match self.roles[name].maintenance {
            true => ("role", format!(" {name}")),
            false => ("cluster", String::new()),
        };
        let why = format!(
            "the {subject} is in maintenance mode. Run `sanctum cluster maintenance off{argument}` first"
        );
        Err(conflict(verb, name, &why))
    }

    pub(super) fn change_maintenance(&mut self, at: Millis, command: &Command) -> Outcome {
        match command {
            Command::SetMaintenance { role, enabled } => {
                self.set_maintenance(at, role.as_deref(), *enabled)?;
            }
            Command::WishResource {
                name,
                resource,
                wish,
            } => self.wish_resource(name, resource, *wish)?,
            Command::WishCluster { wish } => self.wish_cluster(at, *wish),
            _ => return Err(Refusal::Form),
        }
        Ok(Answer::Done)
    }

    fn set_maintenance(
        &mut self,
        at: Millis,
        role: Option<&str>,
        enabled: bool,
    ) -> Result<(), Refusal> {
        let flag = match role {
            Some(name) => &mut self.standing(name)?.maintenance,
            None => &mut self.maintenance,
        };
        if std::mem::replace(flag, enabled) == enabled {
            return Ok(());
        }
        let names = self.roles.keys();
        let names = names.filter(|name| role.is_none_or(|role| role == name.as_str()));
        let released: Vec<String> = names
            .filter(|name| !self.in_maintenance(name))
            .cloned()
            .collect();
        for name in released {
            let standing = self.standing(&name)?;
            standing.suspended = false;
            // A drain that waited for the role can continue.
            standing.homeless &= standing.at.is_none();
        }
        let code = match enabled {
            true => Code::MaintenanceOn,
            false => Code::MaintenanceOff,
        };
        let about = role.unwrap_or(&self.settings.name).to_owned();
        self.note(at, code, &about, "");
        Ok(())
    }

    fn wish_resource(&mut self, name: &str, resource: &str, wish: Wish) -> Result<(), Refusal> {
        let standing = self.standing(name)?;
        let full_name = format!("{name}/{resource}");
        if !standing.role.resources.contains_key(resource) {
            return Err(unknown("resource", &full_name));
        }
        if standing.role.machine().is_some() {
            let why = "the resources of a VM start and stop together: use `sanctum vm start` or `sanctum vm stop`";
            return Err(senseless(name, why));
        }
        if name == CORE || standing.role.pool_address().is_some() {
            let why = "the cluster's own resources start and stop together: use `sanctum cluster role start` or \
                       `sanctum cluster role stop`";
            return Err(senseless(name, why));
        }
        if wish == Wish::Offline {
            standing.stopped.insert(resource.to_owned());
            return Ok(());
        }
        let affected = |base: &str| standing.role.with_dependents([base.to_owned()].into());
        let mut others = standing.stopped.iter().filter(|other| *other != resource);
        if let Some(base) = others.find(|other| affected(other).contains(resource)) {
            let why = format!(
                "it depends on {base}, which is stopped. Run `sanctum cluster resource start {name} {base}` first"
            );
            return Err(conflict("start", &full_name, &why));
        }
        let affected = affected(resource);
        standing.stopped.remove(resource);
        standing.request_start(&affected);
        Ok(())
    }

    fn wish_cluster(&mut self, at: Millis, wish: Wish) {
        let stopped = wish == Wish::Offline;
        if std::mem::replace(&mut self.stopped, stopped) == stopped {
            return;
        }
        let about = self.settings.name.clone();
        if stopped {
            // The leader may notice a reboot only after the next start. Such losses must not add up to a quarantine.
            self.nodes.values_mut().for_each(|node| node.losses.clear());
            self.note(at, Code::ClusterStopped, &about, "");
        } else {
            self.roles.values_mut().for_each(Standing::clear_failures);
            self.note(at, Code::ClusterStarted, &about, "");
        }
    }
}

fn conflict(verb: &str, name: &str, why: &str) -> Refusal {
    Refusal::Needed {
        name: name.to_owned(),
        by: format!("cannot {verb} {name}: {why}"),
    }
}
