//! The RADOS object `sanctum.settings.GROUP`. All calls block.
//!
//! | OMAP key | Value |
//! |---|---|
//! | `version` | Decimal counter, compared and incremented by each write of `settings` |
//! | `settings` | [`Shared`], sealed |
//! | `gateway.NUMBER` | [`Member`], sealed |
//! | `keyring` | `Keyring`, sealed |
//! | `jobs` | `Jobs`, sealed |
//! | `secret.PUBLIC_KEY` | The group secret, wrapped for a gateway, a join token or the recovery key |
//! | `check` | Identifies the group secret; absent before the first rotation |
//! | `lock` | The holder of the advisory lock |
//!
//! Sealed values are JSON, encrypted with the group secret. Release 30bc503b ignores the keys that it does not know.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use api::{Code, Problem, Secret, problem};
use iscsi_target::secret_check;
use jiff::Timestamp;
use san_config::Ceph;
use san_config::limits::GATEWAYS_MAX;
use secrecy::zeroize::Zeroizing;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::cipher::{self, Cipher, FORMAT};
use super::jobs::Jobs;
use super::keyring::Keyring;
use super::member::Member;
use super::settings::Shared;
use crate::{errors, limits};

const VERSION: &str = "version";
const SETTINGS: &str = "settings";
const KEYRING: &str = "keyring";
const JOBS: &str = "jobs";
const CHECK: &str = "check";
const LOCK: &str = "lock";

/// The keys and values of a RADOS object. In a set of changes, an empty value removes its key.
pub type Records = BTreeMap<String, Vec<u8>>;

/// What opens the shared object. A gateway has both fields, and a token has one.
#[derive(Clone, Debug)]
pub struct Credentials {
    /// The group secret, which may be outdated.
    pub secret: Option<Secret>,
    /// Unwraps the current group secret.
    pub private_key: Option<Secret>,
}

/// Handle to a group's shared object.
#[derive(Debug)]
pub struct Object {
    pool: ceph::Pool,
    group: String,
    name: String,
    credentials: Credentials,
}

/// The decrypted object.
#[derive(Clone, Debug, PartialEq)]
pub struct State {
    /// The group secret.
    pub secret: Secret,
    /// The shared settings, if a gateway has written them.
    pub settings: Option<Shared>,
    /// The gateways' entries, by gateway number.
    pub members: BTreeMap<u16, Member>,
    pub(crate) version: u64,
    pub(crate) keyring: Keyring,
    pub(crate) jobs: Jobs,
}

impl State {
    /// Brings the keyring and the jobs up to date with the members, the settings and the time.
    pub(crate) fn observe(&mut self, now: Timestamp) {
        self.keyring.observe(&self.members, now.as_second());
        self.keyring
            .keep(self.settings.iter().flat_map(Shared::image_keys));
        self.jobs.observe(&self.members, now);
    }

    /// Replaces the secret if that is due and every gateway can receive the new one. Returns whether it did.
    pub(crate) fn rotate(&mut self) -> Result<bool, Problem> {
        let is_due = self.keyring.rotation_due && !self.members.values().any(Member::is_outdated);
        if is_due {
            self.keyring.retire(std::mem::replace(
                &mut self.secret,
                cipher::random_secret()?,
            ));
        }
        Ok(is_due)
    }

    /// The gateways that run release 30bc503b.
    pub(crate) fn outdated(&self) -> impl Iterator<Item = &String> {
        self.jobs.outdated.keys()
    }

    /// The only hosts of release 30bc503b that have the secret. `None` before the first rotation.
    pub(crate) fn outdated_holders(&self) -> Option<BTreeSet<String>> {
        (!self.keyring.earlier.is_empty()).then(|| self.outdated().cloned().collect())
    }

    /// Lets a joining host receive new secrets, and returns its private key. A new gateway also reserves its number.
    /// A rebuilt gateway replaces its entry only after the join has succeeded.
    pub fn admit(&mut self, new: Option<(u16, Member)>, now: Timestamp) -> Result<Secret, Problem> {
        let private = cipher::random_secret()?;
        let public = cipher::public_key(&private)?;
        self.observe(now);
        match new {
            Some((number, mut member)) => {
                member.public_key = Some(public);
                self.members.insert(number, member);
            }
            None => self.keyring.add_token(public, now.as_second()),
        }
        self.observe(now);
        Ok(private)
    }

    /// Refuses a change of the shared settings that another gateway could not apply.
    pub(crate) fn check(&self, own: &str, old: &Shared, new: &Shared) -> Result<(), Problem> {
        for member in self.members.values().filter(|member| member.name != own) {
            let mut member = member.clone();
            // The entry of a gateway that is down can list the devices of deleted shared schedules.
            member.scheduled = self.jobs.unshared_devices(&member.name);
            member.check(old, new)?;
        }
        Ok(())
    }
}

/// The result of one atomic read.
#[derive(Debug)]
pub struct Contents {
    name: String,
    records: Records,
    /// The decrypted values.
    pub state: State,
}

impl Contents {
    fn decode(
        name: &str,
        records: Records,
        own: &Credentials,
        now: Timestamp,
    ) -> Result<Self, Problem> {
        let public = own
            .private_key
            .as_ref()
            .map(cipher::public_key)
            .transpose()?
            .unwrap_or_default();
        let is_current = |secret: &Secret| {
            records
                .get(CHECK)
                .is_none_or(|check| *check == secret_check(secret.expose().as_bytes()))
        };
        let unwrap = || {
            cipher::unwrap(
                records.get(&secret_key(&public))?,
                own.private_key.as_ref()?,
            )
        };
        let secret = own
            .secret
            .clone()
            .filter(is_current)
            .or_else(unwrap)
            .ok_or_else(|| shut_out(own))?;
        let cipher = Cipher::new(name.as_bytes(), secret.expose().as_bytes())?;
        let mut state = State {
            secret,
            settings: unseal(&cipher, name, &records, SETTINGS)?,
            members: BTreeMap::new(),
            version: String::from_utf8_lossy(value(&records, VERSION))
                .parse()
                .unwrap_or(0),
            keyring: unseal(&cipher, name, &records, KEYRING)?.unwrap_or_default(),
            jobs: unseal(&cipher, name, &records, JOBS)?.unwrap_or_default(),
        };
        for number in 1..=GATEWAYS_MAX {
            let member: Option<Member> = unseal(&cipher, name, &records, &member_key(number))?;
            state.members.extend(member.map(|member| (number, member)));
        }
        let is_valid = match &own.secret {
            Some(secret) => *secret == state.secret || state.keyring.earlier.contains(secret),
            None => state.keyring.admits(&public, now.as_second()),
        };
        if !is_valid {
            return Err(shut_out(own));
        }
        Ok(Self {
            name: name.to_owned(),
            records,
            state,
        })
    }

    /// The changes that turn the object into `new`.
    fn changes(&self, new: &State) -> Result<Records, Problem> {
        let (old, secret) = (&self.state, new.secret.expose().as_bytes());
        let (cipher, is_rotated) = (
            Cipher::new(self.name.as_bytes(), secret)?,
            old.secret != new.secret,
        );
        let mut changes = Records::new();
        if is_rotated {
            changes.insert(CHECK.to_owned(), secret_check(secret));
        }
        if let Some(settings) = &new.settings
            && (is_rotated || old.settings != new.settings)
        {
            settings.check_keys()?;
            changes.insert(
                VERSION.to_owned(),
                old.version.wrapping_add(1).to_string().into(),
            );
            seal(&cipher, &mut changes, SETTINGS, settings)?;
        }
        if old.keyring != new.keyring {
            seal(&cipher, &mut changes, KEYRING, &new.keyring)?;
        }
        if is_rotated || old.jobs != new.jobs {
            seal(&cipher, &mut changes, JOBS, &new.jobs)?;
        }
        for number in old
            .members
            .keys()
            .filter(|number| !new.members.contains_key(number))
        {
            changes.insert(member_key(*number), Vec::new());
        }
        for (number, member) in &new.members {
            if is_rotated || old.members.get(number) != Some(member) {
                seal(&cipher, &mut changes, &member_key(*number), member)?;
            }
        }
        let (before, after) = (old.keyring.recipients(), new.keyring.recipients());
        changes.extend(
            before
                .difference(&after)
                .map(|public| (secret_key(public), Vec::new())),
        );
        for public in after
            .into_iter()
            .filter(|public| is_rotated || !before.contains(public))
        {
            changes.insert(secret_key(public), cipher::wrap(&new.secret, public)?);
        }
        Ok(changes)
    }
}

impl Object {
    /// Opens the object of the group that `settings` names.
    pub fn open(
        client: &ceph::Client,
        settings: &Ceph,
        credentials: Credentials,
    ) -> Result<Self, Problem> {
        Ok(Self {
            pool: client.pool(&settings.pool).map_err(errors::ceph)?,
            name: format!("sanctum.settings.{}", settings.group),
            group: settings.group.clone(),
            credentials,
        })
    }

    /// Reads and decrypts all keys.
    pub fn read(&self) -> Result<Contents, Problem> {
        Contents::decode(
            &self.name,
            self.read_sealed()?,
            &self.credentials,
            Timestamp::now(),
        )
    }

    /// Reads all keys except the lock.
    pub(crate) fn read_sealed(&self) -> Result<Records, Problem> {
        let mut records = self.pool.read_map(&self.name).map_err(errors::ceph)?;
        records.remove(LOCK);
        Ok(records)
    }

    /// Writes a new state. Returns false if the object has changed since `seen`.
    pub fn write(&self, seen: &Contents, new: &State) -> Result<bool, Problem> {
        let keys = [VERSION, KEYRING, JOBS]
            .map(str::to_owned)
            .into_iter()
            .chain((1..=GATEWAYS_MAX).map(member_key));
        self.swap(
            &self.name,
            keys.collect(),
            &seen.records,
            seen.changes(new)?,
        )
    }

    /// Removes a gateway's entry, and revokes the join tokens. The next pull of a remaining gateway rotates the secret.
    /// Returns the devices of the schedules that only this gateway had, or `None` if it had no entry.
    pub fn remove_member(&self, name: &str) -> Result<Option<Vec<String>>, Problem> {
        self.remove(name, true)
    }

    /// Removes the entry of a host that failed to join and has stored no secret. Its token stays valid.
    pub fn cancel_join(&self, name: &str) -> Result<(), Problem> {
        self.remove(name, false).map(drop)
    }

    fn remove(&self, name: &str, has_secret: bool) -> Result<Option<Vec<String>>, Problem> {
        for _ in 0..limits::SHARED_ATTEMPTS_MAX {
            let seen = self.read()?;
            let mut state = seen.state.clone();
            state.observe(Timestamp::now());
            let devices = Vec::from_iter(state.jobs.dependent_devices(name));
            if !has_secret {
                state.keyring.gateways.remove(name);
            }
            state.members.retain(|_, member| member.name != name);
            state.observe(Timestamp::now());
            if self.write(&seen, &state)? {
                return Ok((state.members != seen.state.members).then_some(devices));
            }
        }
        Err(Self::contended())
    }

    /// Edits the unencrypted object `sanctum.KIND.GROUP` by compare-and-set, and returns its new records.
    pub fn edit_records(
        &self,
        kind: &str,
        edit: &mut dyn FnMut(&mut Records) -> Result<(), Problem>,
    ) -> Result<Records, Problem> {
        let name = format!("sanctum.{kind}.{}", self.group);
        for _ in 0..limits::SHARED_ATTEMPTS_MAX {
            let old = self.pool.read_map(&name).map_err(errors::ceph)?;
            let mut new = old.clone();
            edit(&mut new)?;
            let changed = old
                .keys()
                .chain(new.keys())
                .filter(|key| old.get(*key) != new.get(*key));
            let changes: Records = changed
                .map(|key| (key.clone(), value(&new, key).to_vec()))
                .collect();
            if self.swap(&name, changes.keys().cloned().collect(), &old, changes)? {
                return Ok(new);
            }
        }
        Err(Self::contended())
    }

    /// The holder of the advisory lock; empty if the lock is free.
    pub(crate) fn lock(&self) -> Result<String, Problem> {
        let records = self.pool.read_map(&self.name).map_err(errors::ceph)?;
        Ok(String::from_utf8_lossy(value(&records, LOCK)).into_owned())
    }

    /// Passes the advisory lock from one holder to the next. Returns false if `from` does not hold it.
    pub(crate) fn pass_lock(&self, from: &str, to: &str) -> Result<bool, Problem> {
        let [old, new] = [from, to].map(|holder| Records::from([(LOCK.to_owned(), holder.into())]));
        self.swap(&self.name, vec![LOCK.to_owned()], &old, new)
    }

    /// Applies changes if `keys` still have their `old` values.
    fn swap(
        &self,
        name: &str,
        keys: Vec<String>,
        old: &Records,
        changes: Records,
    ) -> Result<bool, Problem> {
        if changes.is_empty() {
            return Ok(true);
        }
        let expect = Vec::from_iter(
            keys.into_iter()
                .map(|key| (key.clone(), value(old, &key).to_vec())),
        );
        let (remove, set): (Vec<_>, Vec<_>) =
            changes.into_iter().partition(|(_, value)| value.is_empty());
        let remove = Vec::from_iter(remove.into_iter().map(|(key, _)| key));
        self.pool
            .update_map(name, &expect, &set, &remove)
            .map_err(errors::ceph)
    }

    pub(crate) fn contended() -> Problem {
        problem!(
            GenerationConflict,
            "other gateways keep changing the group's state"
        )
        .next("try again")
    }
}

fn seal(
    cipher: &Cipher,
    changes: &mut Records,
    key: &str,
    value: &impl Serialize,
) -> Result<(), Problem> {
    let data = Zeroizing::new(serde_json::to_vec(value).map_err(|error| tasks::internal(&error))?);
    if data.len() > limits::SHARED_BYTES_MAX {
        return Err(problem!(
            TooLarge,
            "the shared settings would exceed the limit of {} MiB",
            limits::SHARED_BYTES_MAX >> 20
        )
        .next("use fewer access rules on shared targets"));
    }
    changes.insert(key.to_owned(), cipher.seal(key, &data)?);
    Ok(())
}

fn unseal<T: DeserializeOwned>(
    cipher: &Cipher,
    name: &str,
    records: &Records,
    key: &str,
) -> Result<Option<T>, Problem> {
    let too_new = || {
        problem!(
            Refused,
            "the shared settings were written by a newer release"
        )
        .next("upgrade this host")
    };
    let damaged = || {
        let what = format!(
            "cannot decrypt key {key} of the shared settings in RADOS object {name}: the group secret is wrong or the value is damaged"
        );
        let effect = match key {
            KEYRING => {
                "That discards the recovery key, and the keys of deleted devices that no gateway has stored"
            }
            SETTINGS | JOBS => "A gateway writes it again from its own settings",
            _ => "The gateway with that number may have to join again",
        };
        let next = format!(
            "check the join token. If all gateways report this, save the output of `rados -p POOL listomapvals {name}`, then run `rados -p POOL rmomapkey {name} {key}`. {effect}. Do not delete the object: it holds encryption keys"
        );
        Problem::new(Code::Refused, what).next(next)
    };
    let plain = match value(records, key) {
        [] => return Ok(None),
        sealed @ [FORMAT, ..] => cipher.open(key, sealed).ok_or_else(damaged)?,
        _ => return Err(too_new()),
    };
    serde_json::from_slice(&plain)
        .map(Some)
        .map_err(|_| too_new())
}

fn shut_out(own: &Credentials) -> Problem {
    let (what, next) = match own.secret.is_some() && own.private_key.is_some() {
        true => (
            "this gateway was removed from the group or replaced, and the group secret has changed",
            "run `sanctum gateway leave --force`, then join the group again",
        ),
        false => (
            "the join token has expired, was revoked, or belongs to another Ceph cluster",
            "create a token with `sanctum gateway token`, and check the clocks and --ceph-conf; if all gateways are lost, use the recovery key",
        ),
    };
    Problem::new(Code::Refused, what).next(next)
}

fn value<'a>(records: &'a Records, key: &str) -> &'a [u8] {
    records.get(key).map_or(&[], Vec::as_slice)
}

fn member_key(number: u16) -> String {
    format!("gateway.{number}")
}

fn secret_key(public: &str) -> String {
    format!("secret.{public}")
}
