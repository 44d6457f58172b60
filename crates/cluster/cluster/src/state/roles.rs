//! Commands about roles: what they are, where they are, how they stand.

use super::{CORE, Outcome, Standing, State, cut, unknown};
use crate::command::{Answer, Cause, Command, Refusal, Report};
use crate::events::{Code, Note};
use crate::guest::Ending;
use crate::model::{
    Epoch, Kind, Life, Millis, NodeId, NodeWish, Order, Placement, Reached, Role, Wait, Wish,
};
use crate::room::{Obstacle, Taken};
use crate::{check, limits};

impl State {
    pub(super) fn change_roles(&mut self, at: Millis, command: &Command) -> Outcome {
        match command {
            Command::AddRole { name, role } => self.add_role(at, name, role)?,
            Command::SetRole { name, role } => self.set_role(at, name, role)?,
            Command::RemoveRole { name } => self.remove_role(at, name)?,
            Command::WishRole { name, wish } => self.wish_role(at, name, *wish)?,
            Command::Move {
                name,
                to,
                post_copy,
            } => self.move_role(name, *to, *post_copy)?,
            Command::Device { name, id, step } => self.change_device(at, name, id, step)?,
            Command::Vm { name, change } => self.change_vm(name, change)?,
            Command::Absolve { name } => self.absolve(at, name)?,
            Command::Test {
                name,
                epoch,
                resource,
            } => self.test(at, name, *epoch, resource)?,
            Command::Report { node, reports } => self.report(at, *node, reports),
            Command::End {
                name,
                epoch,
                ending,
                next,
            } => self.end(at, (name, *epoch), *ending, *next)?,
            Command::Off { name, epoch } => self.off(at, name, *epoch)?,
            Command::Ended { name, epoch } => self.ended(at, name, *epoch)?,
            Command::Place { name, node, wait } => self.place(at, name, *node, *wait)?,
            Command::Stop { name, epoch, cause } => self.stop(at, name, *epoch, cause)?,
            Command::Homeless { name } => self.homeless(at, name)?,
            Command::GiveUp { name, why } => {
                let mut why = why.clone();
                cut(&mut why);
                self.standing(name)?.given_up = Some(why.clone());
                self.note(at, Code::RoleGivenUp, name, &why);
            }
            Command::Pause {
                name,
                epoch,
                paused,
            } => {
                self.placed(name, *epoch)?;
                self.standing(name)?.paused = paused.then_some(*epoch);
            }
            _ => return Err(Refusal::Form),
        }
        Ok(Answer::Done)
    }

    pub(super) fn standing(&mut self, name: &str) -> Result<&mut Standing, Refusal> {
        self.roles
            .get_mut(name)
            .ok_or_else(|| unknown("role", name))
    }

    /// A role that is still in the placement that something was decided about.
    pub(super) fn placed(&mut self, name: &str, epoch: Epoch) -> Result<&mut Placement, Refusal> {
        let placement = self.standing(name)?.at.as_mut();
        let placement = placement.filter(|placement| placement.epoch == epoch);
        placement.ok_or_else(|| Refusal::Stale {
            name: name.to_owned(),
        })
    }

    fn add_role(&mut self, at: Millis, name: &str, role: &Role) -> Result<(), Refusal> {
        check::not_core(name)?;
        if self.roles.contains_key(name) {
            return Err(Refusal::Exists {
                what: "role".to_owned(),
                name: name.to_owned(),
            });
        }
        if self.roles.len() >= limits::ROLES_MAX {
            return Err(Refusal::TooMany {
                what: "roles".to_owned(),
                max: limits::ROLES_MAX,
            });
        }
        check::role(self, name, role)?;
        let standing = Standing {
            role: role.clone(),
            memory_since: role.memory_disk().map_or(0, |_| self.changes + 1),
            ..Standing::default()
        };
        self.roles.insert(name.to_owned(), standing);
        self.note(at, Code::Changed, name, "role created");
        Ok(())
    }

    fn set_role(&mut self, at: Millis, name: &str, role: &Role) -> Result<(), Refusal> {
        check::not_core(name)?;
        if !self.standing(name)?.stopped.is_empty() && role.machine().is_some() {
            let why = "cannot add a VM to a role with stopped resources: run `sanctum cluster resource start` first";
            return Err(check::senseless(name, why));
        }
        check::role(self, name, role)?;
        let (change, may_wait) = (self.changes + 1, self.knows_endings());
        let told = match self.standing(name)?.redefine(role, change, may_wait) {
            true => "role changed; the VM applies the change at its next start",
            false => "role changed",
        };
        self.note(at, Code::Changed, name, told);
        Ok(())
    }

    fn remove_role(&mut self, at: Millis, name: &str) -> Result<(), Refusal> {
        check::not_core(name)?;
        if let Some(pool) = self.pool_on(name).filter(|_| self.is_pool_server(name)) {
            return Err(Refusal::Needed {
                name: name.to_owned(),
                by: format!("pool {pool}: use `sanctum cluster pool remove {pool}`"),
            });
        }
        let standing = self.standing(name)?;
        if standing.at.is_some() {
            let noun = standing.role.machine().map_or("cluster role", |_| "vm");
            return Err(Refusal::Needed {
                name: name.to_owned(),
                by: format!(
                    "cannot delete {name}: it is running. Stop it with `sanctum {noun} stop {name}`"
                ),
            });
        }
        // Another role of this name would start beside it.
        if let Some(node) = standing.left.first().copied() {
            let node = self.node_name(node);
            return Err(Refusal::Needed {
                name: name.to_owned(),
                by: format!(
                    "cannot delete {name}: it may still be running on failed node {node}. Wait until {node} is \
                     back, or verify that the role is stopped there and run `sanctum cluster role confirm-fenced \
                     {name}`"
                ),
            });
        }
        self.roles.remove(name);
        for standing in self.roles.values_mut() {
            standing.role.after.remove(name);
        }
        self.note(at, Code::Changed, name, "role deleted");
        Ok(())
    }

    pub(super) fn wish_role(&mut self, at: Millis, name: &str, wish: Wish) -> Result<(), Refusal> {
        let keeps_running = |(_, user): &(&String, &Standing)| user.role.wish == Wish::Online;
        if wish == Wish::Offline
            && let Some((user, _)) = self.pool_users(name).find(keeps_running)
        {
            return Err(Refusal::Needed {
                name: name.to_owned(),
                by: format!("cannot stop {name}: {user} has a disk in its pool. Stop {user} first"),
            });
        }
        let in_maintenance = self.in_maintenance(name);
        let standing = self.standing(name)?;
        standing.role.wish = wish;
        standing.suspended = false;
        standing.clear_failures();
        if in_maintenance && wish == Wish::Online {
            standing.request_start(&standing.role.resources.keys().cloned().collect());
        }
        let told = match wish {
            Wish::Online => "start requested",
            Wish::Offline => "stop requested",
        };
        self.note(at, Code::Changed, name, told);
        Ok(())
    }

    fn move_role(
        &mut self,
        name: &str,
        to: Option<NodeId>,
        post_copy: bool,
    ) -> Result<(), Refusal> {
        let standing = self.roles.get(name).ok_or_else(|| unknown("role", name))?;
        let target = self.destination(name, standing, to)?;
        let standing = self.standing(name)?;
        if post_copy && !standing.is_machine() {
            let why = "post-copy requires live migration, which is possible only for a role that contains just a VM and its disks";
            return Err(check::senseless(name, why));
        }
        let moving = standing.moving.as_ref();
        if post_copy && moving.is_some_and(|moving| !moving.way.post_copy) {
            let why = "a migration without post-copy is in progress: cancel it first with `sanctum vm cancel-migration`";
            return Err(check::senseless(name, why));
        }
        standing.given_up = None;
        standing.misses = (0, 0);
        // Whoever asks for it need not wait until it would be tried again.
        standing.stayed = None;
        standing.stays = 0;
        standing.target = Some(target);
        standing.post_copy = post_copy;
        Ok(())
    }

    /// Where a role can go that is to move: to the node that was named, or to another one.
    pub(super) fn destination(
        &self,
        name: &str,
        standing: &Standing,
        to: Option<NodeId>,
    ) -> Result<NodeId, Refusal> {
        if let Some(node) = to {
            let there = self
                .nodes
                .get(&node)
                .ok_or_else(|| unknown("node", &node))?;
            if there.life == Life::Down {
                return Err(check::senseless(&there.name, "the node is down"));
            }
            if there.wish == NodeWish::Drained {
                return Err(check::senseless(
                    &there.name,
                    "the node is drained: run `sanctum cluster node resume` first",
                ));
            }
        }
        let Some(placement) = &standing.at else {
            return Err(check::senseless(
                name,
                "cannot move a role that is not running: start it with `sanctum cluster role start`",
            ));
        };
        let here = placement.node;
        let taken = Taken::with_wishes(self, name);
        let obstacle = |node: NodeId| {
            let down = self.down_uplink(&standing.role, node).cloned();
            down.map(Obstacle::Link)
                .or_else(|| self.obstacle(&taken, standing, node))
        };
        match to {
            Some(node) if node == here => Err(check::senseless(
                name,
                "the role is already on that node: choose another node",
            )),
            Some(node) if !standing.role.is_possible(node) => Err(check::senseless(
                name,
                "that node is not a possible owner: choose another node, or add it to `possible-owners`",
            )),
            Some(node) => obstacle(node).map_or(Ok(node), |why| {
                let node = self.node_name(node);
                Err(check::senseless(
                    name,
                    format!("cannot move to {node}: {why}"),
                ))
            }),
            None => self.other_node(&taken, standing).ok_or_else(|| {
                let why = self.obstacles_by(&taken, standing);
                check::senseless(name, format!("no other node can run the role now: {why}"))
            }),
        }
    }

    fn absolve(&mut self, at: Millis, name: &str) -> Result<(), Refusal> {
        let (changes, in_maintenance) = (self.changes, self.in_maintenance(name));
        let standing = self.standing(name)?;
        let stuck = |reached: &Reached| matches!(reached, Reached::Stuck { .. });
        let placement = standing.at.as_ref();
        let is_stuck = placement.is_some_and(|one| one.reached.values().any(stuck));
        if standing.left.is_empty() && !is_stuck {
            return Err(check::senseless(
                name,
                "nothing to confirm: the role is not waiting for a failed node or a stuck resource",
            ));
        }
        standing.left.clear();
        if is_stuck {
            standing.renew(changes);
            standing.at = None;
            standing.suspended = in_maintenance;
            standing.moving = None;
            standing.homeless = false;
        }
        self.note(at, Code::RoleAbsolved, name, "");
        Ok(())
    }

    fn test(
        &mut self,
        at: Millis,
        name: &str,
        epoch: Epoch,
        resource: &str,
    ) -> Result<(), Refusal> {
        let placement = self.placed(name, epoch)?;
        if placement.reached.get(resource) != Some(&Reached::Running) {
            return Err(check::senseless(
                &format!("{name}/{resource}"),
                "cannot simulate a failure: the resource is not running",
            ));
        }
        *placement.tests.entry(resource.to_owned()).or_default() += 1;
        self.note(at, Code::FailureTested, name, resource);
        Ok(())
    }

    fn report(&mut self, at: Millis, node: NodeId, reports: &[Report]) {
        for report in reports.iter().take(limits::REPORTS_MAX) {
            if self
                .roles
                .get(&report.role)
                .is_some_and(|standing| standing.is_about_detached_disk(report))
            {
                continue;
            }
            let Ok(placement) = self.placed(&report.role, report.epoch) else {
                continue;
            };
            if placement.node != node {
                continue;
            }
            let mut reached = report.reached.clone();
            let runs = reached == Reached::Running;
            let told = match &mut reached {
                Reached::Failed { event, why } => {
                    cut(why);
                    Some((*event, format!("{}: {why}", report.resource)))
                }
                Reached::Stuck { why } => {
                    cut(why);
                    let stuck = Code::ResourceStuck.number();
                    Some((stuck, format!("{}: {why}", report.resource)))
                }
                _ => None,
            };
            let before = placement
                .reached
                .insert(report.resource.clone(), reached.clone());
            // What is to end may go on elsewhere as it was.
            let is_wanted = placement.order == Order::Run;
            let starts_anew = is_wanted && !runs && before == Some(Reached::Running);
            if let Some((number, detail)) = told
                && before != Some(reached)
            {
                let about = report.role.clone();
                let note = Note {
                    number,
                    about,
                    detail,
                };
                self.tell(at, note);
            }
            self.has_arrived(&report.role);
            if starts_anew && let Some(standing) = self.roles.get_mut(&report.role) {
                standing.paused = None;
            }
            if self.settings.feature_level >= crate::MACHINES
                && let Some(standing) = self.roles.get_mut(&report.role)
                && standing.ran.is_none()
                && standing.runs()
            {
                standing.ran = Some(at);
                standing.kept = None;
            }
        }
    }

    /// As if somebody had stopped it, who is its guest.
    fn off(&mut self, at: Millis, name: &str, epoch: Epoch) -> Result<(), Refusal> {
        let order = self.placed(name, epoch)?.order;
        let accepts_late = self.settings.feature_level >= crate::SITES;
        let standing = self.standing(name)?;
        // The guest shut down just before a stop, so there is no memory to save.
        let is_late =
            accepts_late && standing.role.wish == Wish::Offline && standing.keeps_memory();
        if is_late || order == Order::Run && standing.role.wish == Wish::Online {
            standing.role.wish = Wish::Offline;
            standing.ending = Ending::ShutDown;
            self.note(at, Code::MachineOff, name, "");
        }
        Ok(())
    }

    fn ended(&mut self, at: Millis, name: &str, epoch: Epoch) -> Result<(), Refusal> {
        let order = self.placed(name, epoch)?.order;
        if order != Order::Stop {
            return Err(Refusal::Stale {
                name: name.to_owned(),
            });
        }
        let (changes, knows_endings) = (self.changes, self.knows_endings());
        // A failed DNS name must not delay the next start or count as a failover. Earlier releases count it.
        let counts_names = self.settings.feature_level < crate::UNATTENDED;
        let standing = self.standing(name)?;
        standing.moving = None;
        let was_paused = standing.is_paused();
        let reached = standing.at.take().map(|ended| (ended.node, ended.reached));
        standing.homeless = false;
        let (node, reached) = reached.unzip();
        let reached = reached.unwrap_or_default();
        let failed: Vec<&String> = reached
            .iter()
            .filter(|(_, one)| one.is_failed())
            .filter(|(name, _)| {
                let resource = standing.role.resources.get(*name);
                counts_names || resource.is_some_and(|one| one.kind.is_vital())
            })
            .map(|(name, _)| name)
            .collect();
        let ends_well = knows_endings && failed.is_empty() && standing.ran.is_some();
        let keeps = ends_well && standing.keeps_memory();
        // It goes on as it was, unless somebody has stopped it.
        let stays_paused = keeps && was_paused && standing.role.wish == Wish::Online;
        standing.paused = standing.paused.filter(|_| stays_paused);
        if keeps {
            standing.kept = node;
        } else if !failed.is_empty() {
            standing.avoid = node;
        }
        // A SAN that is down is down for all nodes: the role is tried until it is back, and so are the cluster's
        // own addresses while another host has them.
        let resources = &standing.role.resources;
        let is_disk = |name: &&String| {
            resources
                .get(*name)
                .is_some_and(|one| matches!(one.kind, Kind::Disk { .. }))
        };
        let is_essential = name == CORE || standing.role.pool_address().is_some();
        if !failed.is_empty() && (is_essential || failed.iter().all(is_disk)) {
            let (misses, last) = standing.misses;
            let since = at.saturating_sub(last);
            let before = if since < limits::DISK_ROW { misses } else { 0 };
            standing.misses = (before.saturating_add(1), at);
        } else if !failed.is_empty() {
            standing.failures.push_back(at);
            if standing.failures.len() > limits::FAILURES_MAX {
                standing.failures.pop_front();
            }
        }
        // Memory that is kept is that of the definition that ran.
        if !keeps && standing.kept.is_none() {
            standing.renew(changes);
        }
        if standing.role.wish == Wish::Offline || self.is_stopped(name) {
            self.note(at, Code::RoleStopped, name, "");
        }
        Ok(())
    }

    fn homeless(&mut self, at: Millis, name: &str) -> Result<(), Refusal> {
        let standing = self.standing(name)?;
        if std::mem::replace(&mut standing.homeless, true) {
            return Err(Refusal::Stale {
                name: name.to_owned(),
            });
        }
        let node = standing.at.as_ref().map(|placement| placement.node);
        let on = node.map(|node| format!("on {}", self.node_name(node)));
        // Members of an earlier release do not tell it.
        let why = match node.is_some() && self.in_maintenance(name) {
            true => Some("the role is in maintenance mode".to_owned()),
            false => (self.settings.feature_level >= crate::MACHINES).then(|| self.obstacles(name)),
        };
        let code = match node {
            Some(_) => Code::DrainWaits,
            None => Code::RoleHomeless,
        };
        let detail: Vec<String> = on.into_iter().chain(why).collect();
        self.note(at, code, name, &detail.join("; "));
        Ok(())
    }

    fn place(&mut self, at: Millis, name: &str, node: NodeId, wait: Wait) -> Result<(), Refusal> {
        let there = self
            .nodes
            .get(&node)
            .ok_or_else(|| unknown("node", &node))?;
        let stale = || Refusal::Stale {
            name: name.to_owned(),
        };
        if there.life == Life::Down {
            return Err(stale());
        }
        let next = self.epoch.0.checked_add(1).map(Epoch).ok_or_else(stale)?;
        let standing = self.standing(name)?;
        if standing.at.is_some() || standing.role.wish == Wish::Offline {
            return Err(stale());
        }
        standing.forget_target();
        standing.homeless = false;
        standing.ran = None;
        standing.follows_from = None;
        standing.ending = Ending::default();
        let stays_paused = standing.paused.filter(|_| standing.kept.is_some());
        standing.paused = stays_paused.map(|_| next);
        standing.at = Some(Placement::new(node, next, wait));
        self.epoch = next;
        let detail = format!("on {}", self.node_name(node));
        self.note(at, Code::RoleStarted, name, &detail);
        Ok(())
    }

    pub(super) fn stop(
        &mut self,
        at: Millis,
        name: &str,
        epoch: Epoch,
        cause: &Cause,
    ) -> Result<(), Refusal> {
        let placement = self.placed(name, epoch)?;
        if placement.order == Order::Stop {
            return Ok(());
        }
        placement.order = Order::Stop;
        let node = placement.node;
        let goes_on = |other: NodeId| other != node && self.misfit(node, other).is_none();
        let is_of_use = !self.knows_endings() || self.present().any(goes_on);
        let in_maintenance = self.in_maintenance(name);
        let standing = self.standing(name)?;
        standing.suspended = in_maintenance;
        standing.moving = None;
        if *cause != Cause::Offline && !is_of_use && standing.keeps_memory() {
            // It could not go on from its memory where it goes.
            standing.ending = Ending::ShutDown;
        }
        let detail = match cause {
            Cause::Offline => return Ok(()),
            _ if in_maintenance => return Ok(()),
            Cause::Moves => match self.down_uplink(&self.roles[name].role, node) {
                Some(uplink) => format!("from {}: no link on {uplink}", self.node_name(node)),
                None => format!("from {}", self.node_name(node)),
            },
            Cause::Failed { what } => format!("from {}: {what}", self.node_name(node)),
        };
        self.note(at, Code::RoleMoved, name, &detail);
        Ok(())
    }
}

impl Reached {
    /// Whether it ended without being told to, for good.
    #[must_use]
    pub const fn is_failed(&self) -> bool {
        matches!(self, Self::Failed { .. })
    }
}

impl Kind {
    /// Whether a role goes elsewhere when this fails for good. A name in DNS is no reason.
    #[must_use]
    pub const fn is_vital(&self) -> bool {
        !matches!(self, Self::Name { .. })
    }
}
