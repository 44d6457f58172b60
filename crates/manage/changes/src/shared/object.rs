//! The RADOS object `sanctum.settings.GROUP`. All calls block.
//!
//! | OMAP key | Value |
//! |---|---|
//! | `version` | Decimal counter, compared and incremented by each write of `settings` |
//! | `settings` | [`Shared`], sealed |
//! | `gateway.NUMBER` | [`Member`], sealed |
//! | `lock` | The holder of the advisory lock |
//!
//! A sealed value is a format byte, a random nonce, and JSON encrypted with AES-256-GCM. The key is derived from the
//! group secret with HKDF-SHA256.

use std::collections::BTreeMap;

use api::{Code, Problem, Secret};
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::error::Unspecified;
use aws_lc_rs::{hkdf, rand};
use san_config::Ceph;
use san_config::limits::GATEWAYS_MAX;
use secrecy::zeroize::Zeroizing;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::member::Member;
use super::settings::Shared;
use crate::{errors, limits};

/// Increase it for values that an older release would read incompletely.
const FORMAT: u8 = 1;
const VERSION: &str = "version";
const SETTINGS: &str = "settings";
const LOCK: &str = "lock";

/// Handle to a group's shared object.
#[derive(Debug)]
pub struct Object {
    pool: ceph::Pool,
    name: String,
    key: LessSafeKey,
}

/// The result of one atomic read, still sealed.
#[derive(Debug, Default)]
pub struct Contents(BTreeMap<String, Vec<u8>>);

impl Contents {
    /// Version of the settings; 0 if there are none.
    pub fn version(&self) -> u64 {
        String::from_utf8_lossy(self.value(VERSION))
            .parse()
            .unwrap_or(0)
    }

    /// The holder of the advisory lock; empty if the lock is free.
    pub(crate) fn lock(&self) -> String {
        String::from_utf8_lossy(self.value(LOCK)).into_owned()
    }

    fn value(&self, key: &str) -> &[u8] {
        self.0.get(key).map_or(&[], Vec::as_slice)
    }
}

impl Object {
    /// Opens the object of the group that `settings` names.
    pub fn open(client: &ceph::Client, settings: &Ceph, secret: &Secret) -> Result<Self, Problem> {
        let name = format!("sanctum.settings.{}", settings.group);
        let extracted =
            hkdf::Salt::new(hkdf::HKDF_SHA256, name.as_bytes()).extract(secret.expose().as_bytes());
        let key = extracted
            .expand(&[b"shared settings"], &AES_256_GCM)
            .map_err(cipher_failed)?;
        Ok(Self {
            pool: client.pool(&settings.pool).map_err(errors::ceph)?,
            name,
            key: LessSafeKey::new(UnboundKey::from(key)),
        })
    }

    /// Reads all keys.
    pub fn read(&self) -> Result<Contents, Problem> {
        self.pool
            .read_map(&self.name)
            .map(Contents)
            .map_err(errors::ceph)
    }

    /// Decrypts the shared settings, if there are any.
    pub fn settings(&self, seen: &Contents) -> Result<Option<Shared>, Problem> {
        self.unseal(seen, SETTINGS)
    }

    /// Decrypts the gateways' entries, by gateway number.
    pub fn members(&self, seen: &Contents) -> Result<BTreeMap<u16, Member>, Problem> {
        let mut members = BTreeMap::new();
        for number in 1..=GATEWAYS_MAX {
            members.extend(
                self.unseal(seen, &member_key(number))?
                    .map(|member| (number, member)),
            );
        }
        Ok(members)
    }

    /// Writes the next version. Returns false if the settings have changed since `seen`.
    pub(crate) fn set_settings(&self, seen: &Contents, shared: &Shared) -> Result<bool, Problem> {
        shared.check_keys()?;
        let expect = [(VERSION.to_owned(), seen.value(VERSION).to_vec())];
        let set = [
            (
                VERSION.to_owned(),
                seen.version().wrapping_add(1).to_string().into_bytes(),
            ),
            (SETTINGS.to_owned(), self.seal(SETTINGS, shared)?),
        ];
        self.pool
            .update_map(&self.name, &expect, &set, &[])
            .map_err(errors::ceph)
    }

    /// Writes a gateway's entry. Returns false if the entry has changed since `seen`.
    pub fn set_member(
        &self,
        seen: &Contents,
        number: u16,
        member: &Member,
    ) -> Result<bool, Problem> {
        let key = member_key(number);
        self.swap(&key, seen.value(&key), self.seal(&key, member)?)
    }

    /// Removes a gateway's entry, and returns whether it did.
    pub fn remove_member(&self, name: &str) -> Result<bool, Problem> {
        let seen = self.read()?;
        let found = self
            .members(&seen)?
            .into_iter()
            .find(|(_, member)| member.name == name);
        match found.map(|(number, _)| member_key(number)) {
            Some(key) => self.swap(&key, seen.value(&key), Vec::new()),
            None => Ok(false),
        }
    }

    /// Passes the advisory lock from one holder to the next. Returns false if `from` does not hold it.
    pub(crate) fn pass_lock(&self, from: &str, to: &str) -> Result<bool, Problem> {
        self.swap(LOCK, from.as_bytes(), to.into())
    }

    /// Compares and sets one key. An empty value stands for an absent key.
    fn swap(&self, key: &str, old: &[u8], new: Vec<u8>) -> Result<bool, Problem> {
        let expect = [(key.to_owned(), old.to_vec())];
        let swapped = match new.is_empty() {
            true => self
                .pool
                .update_map(&self.name, &expect, &[], &[key.to_owned()]),
            false => self
                .pool
                .update_map(&self.name, &expect, &[(key.to_owned(), new)], &[]),
        };
        swapped.map_err(errors::ceph)
    }

    fn seal(&self, key: &str, value: &impl Serialize) -> Result<Vec<u8>, Problem> {
        let mut data =
            Zeroizing::new(serde_json::to_vec(value).map_err(|error| tasks::internal(&error))?);
        if data.len() > limits::SHARED_BYTES_MAX {
            let what = format!(
                "the shared settings would exceed the limit of {} MiB",
                limits::SHARED_BYTES_MAX >> 20
            );
            return Err(
                Problem::new(Code::TooLarge, what).next("use fewer access rules on shared targets")
            );
        }
        let mut nonce = [0; NONCE_LEN];
        rand::fill(&mut nonce).map_err(cipher_failed)?;
        let tag = self
            .key
            .seal_in_place_separate_tag(
                Nonce::assume_unique_for_key(nonce),
                Aad::from(key),
                &mut data,
            )
            .map_err(cipher_failed)?;
        Ok([&[FORMAT][..], &nonce, &data, tag.as_ref()].concat())
    }

    fn unseal<T: DeserializeOwned>(
        &self,
        seen: &Contents,
        key: &str,
    ) -> Result<Option<T>, Problem> {
        let too_new = || {
            Problem::new(
                Code::Refused,
                "the shared settings were written by a newer release",
            )
            .next("upgrade this host")
        };
        let damaged = || {
            let what = format!(
                "cannot decrypt the shared settings in RADOS object {}: the group secret is wrong or the object is damaged",
                self.name
            );
            Problem::new(Code::Refused, what).next("check the join token. If all gateways report this, delete the object; a gateway writes it again from its own settings")
        };
        let (nonce, data) = match seen.value(key) {
            [] => return Ok(None),
            [FORMAT, rest @ ..] => rest.split_first_chunk::<NONCE_LEN>().ok_or_else(damaged)?,
            _ => return Err(too_new()),
        };
        let mut data = Zeroizing::new(data.to_vec());
        let plain = self
            .key
            .open_in_place(
                Nonce::assume_unique_for_key(*nonce),
                Aad::from(key),
                &mut data,
            )
            .map_err(|_| damaged())?;
        serde_json::from_slice(plain)
            .map(Some)
            .map_err(|_| too_new())
    }
}

fn member_key(number: u16) -> String {
    format!("gateway.{number}")
}

fn cipher_failed(_: Unspecified) -> Problem {
    Problem::new(
        Code::Internal,
        "cannot encrypt the shared settings: the random number generator or cipher failed",
    )
}
