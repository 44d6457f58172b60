//! Exchanges the records of a gateway group's repositories through the RADOS object `sanctum.repositories.GROUP`.
//!
//! Each gateway remembers the group's record from its last exchange, and merges only its own changes since then.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::health::{HealthCheck, HealthStatus};
use api::{Problem, problem};
use changes::Admin;
use changes::shared::membership;
use san_config::Config;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Record, Results, record_of, warn_unsaved};

/// Why a gateway's record cannot be merged with the group's.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Skipped {
    /// The gateway has not applied a new location yet.
    Behind,
    /// The gateway's results come from a release that stored no repository ID.
    Unidentified,
    /// The location holds another repository on this gateway.
    OtherRepository,
}

/// One gateway's side of an exchange.
struct Offer {
    key: String,
    base: Option<Value>,
    own: Record,
    /// The host has results from a release that stored no repository ID.
    is_unidentified: bool,
}

impl Offer {
    /// The group's new record. An unreadable record is replaced by this gateway's copy.
    fn merged(&self, stored: Value) -> Result<Value, Skipped> {
        let (own, ours) = (json!(self.own), &self.own.integrity);
        let Ok(Record {
            location,
            integrity: theirs,
            ..
        }) = Record::deserialize(&stored)
        else {
            return Ok(own);
        };
        match (&self.base, location == self.own.location) {
            (Some(base), true) => Ok(merge(base, &own, &stored)),
            (Some(_), false) => Err(Skipped::Behind),
            (None, false) => Ok(own),
            _ if ours.moved => Ok(stored),
            _ if self.is_unidentified => Err(Skipped::Unidentified),
            _ if !ours.is_new() && !theirs.is_new() && ours.id != theirs.id => {
                Err(Skipped::OtherRepository)
            }
            _ => {
                let mut base = Record::default();
                if !theirs.is_new() {
                    // The group may have pruned backups that this gateway knows.
                    base.integrity.known.backups.clone_from(&ours.known.backups);
                }
                Ok(merge(&json!(base), &own, &stored))
            }
        }
    }
}

impl Results {
    /// The failing health checks of shared repositories that may be another disk on this gateway.
    pub(crate) fn group_checks(&self, admin: &Admin) -> Vec<HealthCheck> {
        let view = admin.group_view();
        let check = |Record {
                         name,
                         location,
                         skipped,
                         ..
                     }: &Record| {
            let gateway = &view
                .as_ref()
                .filter(|view| view.repository_id(name).is_some())?
                .gateway;
            let (verb, remedy) = match (*skipped)? {
                Skipped::Behind => return None,
                Skipped::Unidentified => (
                    "may differ",
                    format!(
                        "to compare them, run `sanctum backup list --repository {name}` on {gateway}"
                    ),
                ),
                Skipped::OtherRepository => (
                    "differs",
                    format!(
                        "on {gateway}, give this disk another path, repository and schedule. Then mount the group's repository at {location}, and run `sanctum backup repair --accept-loss --repository {name}`"
                    ),
                ),
            };
            let message = format!("repository {name} on gateway {gateway} {verb} from the group's");
            let check = HealthCheck::new(
                HealthStatus::Warning,
                "gateway-repository",
                &format!("{gateway}/{name}"),
                message,
            );
            Some(check.cause("a shared schedule runs on one gateway, so only that gateway's disk gets backups").remedy(remedy))
        };
        self.records.lock().iter().filter_map(check).collect()
    }
}

/// Applies the changes from `base` to `own` to `other`. Arrays are sets. If both changed a value, a finding beats null.
fn merge(base: &Value, own: &Value, other: &Value) -> Value {
    match (own, other) {
        _ if own == base => other.clone(),
        _ if other == base => own.clone(),
        (Value::Object(one), Value::Object(two)) => {
            let keys = BTreeSet::from_iter(one.keys().chain(two.keys()));
            let fields = keys
                .into_iter()
                .map(|key| (key.clone(), merge(&base[key], &own[key], &other[key])));
            fields
                .filter(|(key, value)| {
                    !value.is_null() || one.contains_key(key) && two.contains_key(key)
                })
                .collect()
        }
        (Value::Array(_), Value::Array(_)) => {
            let [base, mut own, mut other] = [base, own, other].map(|set| {
                let items = set.as_array().into_iter().flatten();
                BTreeMap::from_iter(items.map(|item| (item.to_string(), item)))
            });
            other.retain(|key, _| own.contains_key(key) || !base.contains_key(key));
            own.retain(|key, _| !base.contains_key(key));
            other.extend(own);
            other.into_values().cloned().collect()
        }
        (Value::Null, _) => other.clone(),
        _ => own.clone(),
    }
}

fn is_rbd(config: &Config, device: &str) -> bool {
    config.device(device).is_some_and(|it| it.backing.is_rbd())
}

impl Record {
    /// The part that the group shares. The results of devices that this gateway does not have yet stay as they were.
    fn to_shared(&self, config: &Config) -> Self {
        let mut record = self.clone();
        record.running.clear();
        record.devices.retain(|name, _| is_rbd(config, name));
        let base = record.shared.take().unwrap_or_default().1;
        if !self.integrity.is_new() {
            for (name, device) in Self::deserialize(base).unwrap_or_default().devices {
                record.devices.entry(name).or_insert(device);
            }
        }
        record
    }

    /// Takes the group's record, and keeps what a job has changed since the offer.
    fn accept(&mut self, offer: &Offer, stored: Value, config: &Config) -> serde_json::Result<()> {
        let merged: Self = serde_json::from_value(merge(
            &json!(offer.own),
            &json!(self.to_shared(config)),
            &stored,
        ))?;
        (self.verification, self.integrity) = (merged.verification, merged.integrity);
        self.integrity.drop_deleted();
        self.devices.retain(|name, _| !is_rbd(config, name));
        self.devices.extend(
            merged
                .devices
                .into_iter()
                .filter(|(name, _)| is_rbd(config, name)),
        );
        self.shared = Some((offer.key.clone(), stored));
        Ok(())
    }
}

impl Results {
    /// Empties a record. The next exchange does the same for the group.
    pub(super) fn reset(&self, name: &str) {
        let mut records = self.records.lock();
        records.retain(|record| record.name != name || record.shared.is_some());
        for record in records.iter_mut().filter(|record| record.name == name) {
            let Record {
                name,
                location,
                shared,
                ..
            } = std::mem::take(record);
            *record = Record {
                name,
                location,
                shared,
                ..Record::default()
            };
        }
    }

    /// A failure is no error: the scheduler repeats the exchange, and nothing expires without one.
    pub(crate) async fn try_exchange(self: &Arc<Self>, admin: &Admin) {
        if let Err(error) = self.exchange(admin).await {
            tracing::debug!(%error, "cannot exchange the backup results with the gateway group");
        }
    }

    /// Fails unless this gateway knows what the other gateways have found in a shared repository.
    pub(crate) async fn require_exchange(
        self: &Arc<Self>,
        admin: &Admin,
        name: &str,
    ) -> Result<(), Problem> {
        let is_shared = match admin.group_view() {
            Some(view) => view.repository_id(name).is_some(),
            None => self
                .records
                .lock()
                .iter()
                .any(|it| it.name == name && it.shared.is_some()),
        };
        if !is_shared || membership(&admin.current()?.document).is_none() {
            return Ok(());
        }
        let exchanged = async {
            admin
                .alone_at_last(|admin| async move { admin.pull_shared().await })
                .await?;
            self.exchange(admin).await?;
            match self
                .records
                .lock()
                .iter()
                .find(|it| it.name == name)
                .and_then(|it| it.skipped)
            {
                // Findings in another repository say nothing about this one.
                None | Some(Skipped::OtherRepository) => Ok(()),
                Some(_) => Err(
                    problem!(Refused, "the group's record may be of another location")
                        .next("check `sanctum health`, then try again"),
                ),
            }
        };
        let what = "old backups are kept because the findings of the other gateways are unknown";
        exchanged.await.map_err(|problem| problem.context(what))
    }

    fn offers(&self, admin: &Admin) -> Option<Vec<Offer>> {
        let (view, document) = (admin.group_view()?, &admin.current().ok()?.document);
        let mut records = self.records.lock();
        let offers = document.repositories.iter().filter_map(|repository| {
            let key = view.repository_id(&repository.name)?.to_owned();
            let record = record_of(&mut records, repository);
            record.shared.take_if(|(old, _)| *old != key);
            Some(Offer {
                key,
                base: record.shared.clone().map(|(_, base)| base),
                own: record.to_shared(&document.iscsi),
                is_unidentified: record.integrity.is_new() && !record.devices.is_empty(),
            })
        });
        Some(offers.collect())
    }

    #[boxed::future]
    async fn exchange(self: &Arc<Self>, admin: &Admin) -> Result<(), Problem> {
        let _turn = self.exchanging.lock().await;
        let Some(offers) = self.offers(admin).filter(|offers| !offers.is_empty()) else {
            return Ok(());
        };
        let exchanged = admin.call_shared(move |object| {
            let mut results = Vec::new();
            object.edit_records("repositories", &mut |records| {
                results.clear();
                for offer in &offers {
                    let stored = records
                        .get(&offer.key)
                        .and_then(|json| serde_json::from_slice(json).ok());
                    let merged = offer.merged(stored.unwrap_or_default());
                    records.extend(
                        merged
                            .as_ref()
                            .map(|it| (offer.key.clone(), it.to_string().into_bytes())),
                    );
                    results.push(merged);
                }
                Ok(())
            })?;
            Ok(Vec::from_iter(offers.into_iter().zip(results)))
        });
        let (exchanged, current, mut is_changed) = (exchanged.await?, admin.current()?, false);
        for (offer, stored) in exchanged {
            let mut records = self.records.lock();
            let record = records
                .iter_mut()
                .find(|it| offer.own.name == it.name && offer.own.location == it.location);
            let Some(record) = record else { continue };
            record.skipped = stored.as_ref().err().copied();
            if let Ok(stored) = stored {
                is_changed |= offer.base.as_ref() != Some(&stored);
                record
                    .accept(&offer, stored, &current.document.iscsi)
                    .map_err(|error| tasks::internal(&error))?;
            }
        }
        if is_changed {
            let results = Arc::clone(self);
            warn_unsaved(admin.look(move |admin| results.write(admin)).await);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_findings_of_two_gateways_are_both_kept() {
        let base = json!({"backups": ["a", "b"], "damage": "old"});
        let pruned = json!({"backups": ["b"], "damage": null});
        let added = json!({"backups": ["a", "b", "c"], "damage": "new"});
        let both = json!({"backups": ["b", "c"], "damage": "new"});
        assert_eq!(merge(&base, &pruned, &added), both);
        assert_eq!(merge(&base, &added, &pruned), both);
        assert_eq!(merge(&base, &base, &pruned), pruned);
        assert_eq!(
            merge(&json!([1]), &json!([2]), &json!([1, 3])),
            json!([2, 3])
        );
    }

    #[test]
    fn another_disk_at_the_same_path_keeps_its_own_record() {
        let record = |id: &str| {
            let mut record = Record::default();
            record.integrity.id = Some(id.to_owned());
            record
        };
        let offer = Offer {
            key: String::new(),
            base: None,
            own: record("a"),
            is_unidentified: false,
        };
        assert_eq!(
            offer.merged(json!(record("b"))),
            Err(Skipped::OtherRepository)
        );
        assert_eq!(offer.merged(json!(record("a"))), Ok(json!(record("a"))));
    }
}
