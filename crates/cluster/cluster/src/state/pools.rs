//! Commands about pools, their disks and intents; see [`crate::pool`].

use std::collections::BTreeMap;

use super::{State, cut, unknown};
use crate::command::{Command, Refusal};
use crate::events::Code;
use crate::model::{Epoch, Kind, Millis, NodeId, Wish};
use crate::pool::{Intent, Lock, Pool, PoolCommand};
use crate::{check, limits};

fn in_use(name: &str, by: String) -> Refusal {
    let name = name.to_owned();
    Refusal::Needed { name, by }
}

impl State {
    pub(super) fn change_pools(&mut self, at: Millis, change: &PoolCommand) -> Result<(), Refusal> {
        match change {
            PoolCommand::Add(name, pool) => self.add_pool(at, name, pool)?,
            PoolCommand::Remove(name)
                if self.storage.as_ref().is_some_and(|it| {
                    it.layout.pool == *name && it.layout.stage == crate::storage::Stage::Active
                }) =>
            {
                return Err(check::senseless(
                    name,
                    "the pool is the replicated storage: use `sanctum storage destroy`",
                ));
            }
            PoolCommand::Remove(name) => self.remove_pool(at, name)?,
            PoolCommand::Begin {
                id,
                what,
                node,
                lock,
            } => self.begin(id, what, *node, lock)?,
            PoolCommand::Reserve(id, volumes) => self.reserve(id, volumes)?,
            PoolCommand::Commit(id) => {
                self.open_intent(id)?;
                self.intents.remove(id);
            }
            PoolCommand::Discard(id) => {
                if let Ok(intent) = self.open_intent(id) {
                    (intent.discard, intent.lock) = (true, Lock::None);
                }
            }
            PoolCommand::Deleted(volume) => {
                for intent in self.intents.values_mut().filter(|intent| intent.discard) {
                    intent.volumes.remove(volume);
                }
            }
            PoolCommand::MarkRollback {
                intent,
                disks,
                snapshot,
            } => self.mark_rollback(intent, disks, snapshot.as_ref())?,
            PoolCommand::Grown(id, size) => {
                let mut volumes = self
                    .disks
                    .values_mut()
                    .filter_map(|disk| disk.volume.as_mut());
                let volume = volumes
                    .find(|volume| volume.id == *id)
                    .ok_or_else(|| unknown("disk", id))?;
                volume.size = volume.size.max(*size);
            }
        }
        self.intents
            .retain(|_, intent| !intent.discard || !intent.volumes.is_empty());
        Ok(())
    }

    fn add_pool(&mut self, at: Millis, name: &str, pool: &Pool) -> Result<(), Refusal> {
        check::size(name, pool)?;
        if let Some(san) = pool
            .sans
            .iter()
            .find(|san| !self.helpers.contains_key(*san))
        {
            return Err(unknown("SAN", san));
        }
        self.check_new_pool(name, pool)?;
        self.pools
            .entry(name.to_owned())
            .or_insert_with(|| pool.clone());
        self.note(at, Code::Changed, name, "pool added");
        Ok(())
    }

    /// Checks the name of a pool to add. Adding the same pool again is allowed.
    pub fn check_new_pool(&self, name: &str, pool: &Pool) -> Result<(), Refusal> {
        check::name(name)?;
        if Pool::secret(name).len() > limits::NAME_BYTES_MAX {
            let max = limits::NAME_BYTES_MAX - Pool::secret("").len();
            return Err(check::senseless(
                name,
                format!("a pool name has at most {max} characters"),
            ));
        }
        for (known_name, known) in &self.pools {
            let is_same =
                known.remote == pool.remote && pool.sans.iter().any(|san| known.sans.contains(san));
            match (known_name == name, is_same) {
                (true, true) => return Ok(()),
                (true, false) => {
                    let why = "the cluster has another pool with this name: choose a new name, and give the SAN's \
                               name for the pool with `--remote-name`";
                    return Err(check::senseless(name, why));
                }
                (false, true) => {
                    return Err(check::senseless(
                        name,
                        format!("this pool is already added as {known_name}"),
                    ));
                }
                (false, false) => {}
            }
        }
        if self.pools.len() >= limits::POOLS_MAX {
            return Err(Refusal::TooMany {
                what: "pools".to_owned(),
                max: limits::POOLS_MAX,
            });
        }
        Ok(())
    }

    fn remove_pool(&mut self, at: Millis, name: &str) -> Result<(), Refusal> {
        let mut disks = self.disks.iter();
        if let Some((disk, _)) = disks.find(|(_, disk)| {
            disk.volume
                .as_ref()
                .is_some_and(|volume| volume.pool == name)
        }) {
            return Err(in_use(
                name,
                format!("disk {disk}: move or delete the pool's disks first"),
            ));
        }
        let mut open = self.intents.values().filter(|intent| !intent.discard);
        if let Some(intent) = open.find(|intent| intent.volumes.values().any(|pool| pool == name)) {
            return Err(in_use(name, format!("the task \"{}\"", intent.what)));
        }
        self.pools
            .remove(name)
            .ok_or_else(|| unknown("pool", name))?;
        self.secrets.remove(&Pool::secret(name));
        // The SAN may be gone for good, so pending deletions must not keep the pool.
        for intent in self.intents.values_mut() {
            intent.volumes.retain(|_, pool| pool != name);
        }
        self.note(at, Code::Changed, name, "pool removed");
        Ok(())
    }

    fn begin(&mut self, id: &str, what: &str, node: NodeId, lock: &Lock) -> Result<(), Refusal> {
        check::name(id)?;
        let stale = || Refusal::Stale {
            name: what.to_owned(),
        };
        if self.intents.contains_key(id) {
            return Err(stale());
        }
        if self
            .intents
            .values()
            .filter(|intent| !intent.discard)
            .count()
            >= limits::INTENTS_MAX
        {
            return Err(Refusal::TooMany {
                what: "running tasks on pool disks".to_owned(),
                max: limits::INTENTS_MAX,
            });
        }
        self.check_lock(what, lock)?;
        if let Lock::Shared(role) = lock {
            self.check_rollback(role, what)?;
        }
        self.epoch = self.epoch.0.checked_add(1).map(Epoch).ok_or_else(stale)?;
        let mut intent = Intent {
            what: what.to_owned(),
            node,
            epoch: self.epoch,
            lock: lock.clone(),
            volumes: BTreeMap::new(),
            discard: false,
        };
        cut(&mut intent.what);
        self.intents.insert(id.to_owned(), intent);
        Ok(())
    }

    pub(super) fn check_lock(&self, what: &str, lock: &Lock) -> Result<(), Refusal> {
        let Some(name) = lock.role() else {
            return Ok(());
        };
        let standing = self.roles.get(name).ok_or_else(|| unknown("role", name))?;
        let holder = self
            .lock_holder(name)
            .filter(|holder| !matches!((&holder.lock, lock), (Lock::Shared(_), Lock::Shared(_))));
        let noun = standing.role.machine().map_or("cluster role", |_| "vm");
        let why = if let Some(holder) = holder {
            format!("wait for the task \"{}\"", holder.what)
        } else if standing.moving.is_some() || standing.arrives() {
            format!("{name} is migrating")
        } else if matches!(lock, Lock::Role(_)) {
            return Ok(());
        } else if standing.at.is_some() || standing.role.wish == Wish::Online {
            format!("{name} is not stopped. Stop it with `sanctum {noun} stop {name}`")
        } else if let Some(node) = standing.left.first() {
            format!(
                "{name} may still be running on failed node {}. Wait until that node is back, or verify that it is \
                 off and run `sanctum cluster role confirm-fenced {name}`",
                self.node_name(*node)
            )
        } else {
            return Ok(());
        };
        Err(in_use(name, format!("cannot {what}: {why}")))
    }

    fn reserve(&mut self, id: &str, volumes: &BTreeMap<String, String>) -> Result<(), Refusal> {
        for (volume, pool) in volumes {
            check::name(volume)?;
            self.pools.get(pool).ok_or_else(|| unknown("pool", pool))?;
            if self.knows_volume(volume) {
                return Err(in_use(volume, "a disk or a task".to_owned()));
            }
        }
        let reserved: usize = self
            .intents
            .values()
            .map(|intent| intent.volumes.len())
            .sum();
        if self.disks.len() + reserved + volumes.len() > limits::DISKS_MAX {
            return Err(Refusal::TooMany {
                what: "disks".to_owned(),
                max: limits::DISKS_MAX,
            });
        }
        self.open_intent(id)?.volumes.extend(volumes.clone());
        Ok(())
    }

    fn mark_rollback(
        &mut self,
        intent: &str,
        disks: &[String],
        snapshot: Option<&String>,
    ) -> Result<(), Refusal> {
        self.open_intent(intent)?;
        let roles = Vec::from_iter(
            disks
                .iter()
                .flat_map(|disk| self.roles_of_disk(disk))
                .map(str::to_owned),
        );
        if let Some(role) = roles.iter().find(|role| self.roles[*role].at.is_some()) {
            return Err(in_use(
                role,
                format!("cannot roll back a disk of {role}: stop {role} first"),
            ));
        }
        let change = self.changes + 1;
        for role in &roles {
            self.standing(role)?.discard_memory(change);
        }
        let marked = self
            .disks
            .iter_mut()
            .filter(|(name, _)| disks.contains(name));
        for volume in marked.filter_map(|(_, disk)| disk.volume.as_mut()) {
            volume.rollback = snapshot.cloned();
        }
        Ok(())
    }

    /// Refuses `what` if a disk of the role is only partly rolled back.
    pub fn check_rollback(&self, role: &str, what: &str) -> Result<(), Refusal> {
        for resource in self
            .roles
            .get(role)
            .into_iter()
            .flat_map(super::Standing::parts)
        {
            if let Kind::Disk { disk } = &resource.kind
                && let Some(snapshot) = self
                    .disks
                    .get(disk)
                    .and_then(|disk| disk.volume.as_ref()?.rollback.as_ref())
            {
                return Err(in_use(
                    role,
                    format!(
                        "cannot {what}: the rollback of disk {disk} to snapshot {snapshot} is unfinished. Repeat the rollback"
                    ),
                ));
            }
        }
        Ok(())
    }

    /// Checks that a disk name is valid and unused.
    pub fn check_new_disk(&self, name: &str) -> Result<(), Refusal> {
        if self.disks.contains_key(name) {
            return Err(Refusal::Exists {
                what: "disk".to_owned(),
                name: name.to_owned(),
            });
        }
        check::name(name)
    }

    fn open_intent(&mut self, id: &str) -> Result<&mut Intent, Refusal> {
        let intent = self.intents.get_mut(id).filter(|intent| !intent.discard);
        intent.ok_or_else(|| {
            in_use(
                id,
                "cannot finish the task: the cluster canceled it while this node was down"
                    .to_owned(),
            )
        })
    }

    pub(super) fn delete_disk(&mut self, at: Millis, name: &str) -> Result<(), Refusal> {
        let disk = self
            .disks
            .get(name)
            .ok_or_else(|| unknown("disk", name))?
            .clone();
        let Some(volume) = disk.volume else {
            let why = "the disk is not in a pool: run `sanctum cluster disk remove`, then delete its device on the SAN";
            return Err(check::senseless(name, why));
        };
        self.remove_disk(at, name)?;
        if let Some(account) = disk.guests {
            self.secrets.remove(&account.secret);
        }
        let intent = Intent {
            what: format!("delete disk {name}"),
            node: NodeId::default(),
            epoch: self.epoch,
            lock: Lock::None,
            volumes: [(volume.id.clone(), volume.pool)].into(),
            discard: true,
        };
        self.intents.insert(volume.id, intent);
        Ok(())
    }

    /// Refuses a command that would disturb a locked role, or run a template.
    pub(super) fn check_unlocked(&self, command: &Command) -> Result<(), Refusal> {
        let is_template =
            |role: &crate::model::Role| role.machine().is_some_and(|machine| machine.template);
        let is_stopped = |name: &String| {
            self.roles
                .get(name)
                .is_none_or(|one| one.role.wish == Wish::Offline && one.at.is_none())
        };
        let (name, verb) = match command {
            Command::AddRole { name, role } if is_template(role) && role.wish == Wish::Online => {
                return Err(in_use(
                    name,
                    format!("cannot start {name}: it is a template. Create it with `--offline`"),
                ));
            }
            Command::SetRole { name, role } if is_template(role) && !is_stopped(name) => {
                return Err(in_use(
                    name,
                    format!(
                        "cannot make {name} a template: stop it first with `sanctum vm stop {name}`"
                    ),
                ));
            }
            Command::WishRole {
                name,
                wish: Wish::Online,
            } if is_stopped(name) => {
                if self
                    .roles
                    .get(name)
                    .is_some_and(|one| is_template(&one.wanted()))
                {
                    return Err(in_use(
                        name,
                        format!(
                            "cannot start {name}: it is a template. Clone it, or run `sanctum vm template {name} --undo`"
                        ),
                    ));
                }
                self.check_rollback(name, &format!("start {name}"))?;
                (name, "start")
            }
            Command::Place { name, .. } => return self.check_rollback(name, "start the role"),
            Command::SetRole { name, .. } => (name, "change"),
            Command::RemoveRole { name } => (name, "delete"),
            Command::Move { name, .. } | Command::Depart { name, .. } => (name, "migrate"),
            _ => return Ok(()),
        };
        match self.lock_holder(name) {
            Some(intent) => Err(in_use(
                name,
                format!(
                    "cannot {verb} {name}: wait for the task \"{}\"",
                    intent.what
                ),
            )),
            None => Ok(()),
        }
    }

    /// An intent that locks this role.
    #[must_use]
    pub fn lock_holder(&self, role: &str) -> Option<&Intent> {
        self.intents
            .values()
            .find(|intent| intent.lock.role() == Some(role))
    }

    /// Whether a volume belongs to a disk or an intent.
    #[must_use]
    pub fn knows_volume(&self, id: &str) -> bool {
        self.disks
            .values()
            .any(|disk| disk.volume.as_ref().is_some_and(|volume| volume.id == id))
            || self
                .intents
                .values()
                .any(|intent| intent.volumes.contains_key(id))
    }

    /// The name of a pool on this SAN.
    #[must_use]
    pub fn pool_on(&self, san: &str) -> Option<&str> {
        let mut pools = self.pools.iter();
        pools
            .find(|(_, pool)| pool.sans.iter().any(|name| name == san))
            .map(|(name, _)| name.as_str())
    }

    /// Whether a disk or a pool is on this SAN, or the site manages it.
    #[must_use]
    pub fn uses_san(&self, san: &str) -> bool {
        self.service(san).is_some()
            || self.pool_on(san).is_some()
            || self.disks.values().any(|disk| disk.is_on(san))
    }
}
