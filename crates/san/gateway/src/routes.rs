//! What follows from the group's state: each LUN's route and place, and the status that peers see.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use lun::route::Path;

use crate::group::{Group, Inputs, Served, Slot, State, Status, now};
use crate::limits::{HOLD_WITHOUT_LINK, SETTINGS_WAIT};
use crate::placement;
use crate::protocol::Place;
use crate::table::encode;

impl Group {
    /// Changes the state, and publishes everything that depends on it.
    pub(crate) fn update(self: &Arc<Self>, change: impl FnOnce(&mut State)) {
        let mut state = self.state.lock();
        change(&mut state);
        self.start_owners(&mut state);
        *self.links.lock() = state
            .peers
            .iter()
            .map(|(number, (link, _))| (*number, Arc::clone(link)))
            .collect();
        let mut places = places(&mut state);
        let mut status = Status {
            has_lease: state.has_lease(),
            changes: state.changes,
            ..Status::default()
        };
        let mut rerouted = false;
        for (id, slot) in &state.slots {
            let Some(shared) = &slot.unit.shared else {
                continue;
            };
            let (path, remote) = self.path(&state, id, slot);
            rerouted |= shared.reroute(path, now());
            if let Path::None { unavailable } = path {
                shared.set_hold(if unavailable && is_owner_alive(&state, id) {
                    HOLD_WITHOUT_LINK
                } else {
                    lun::limits::HOLD_TIME_MAX
                });
            }
            shared.set_problem(problem(&state, id, slot, path));
            if let (Some((epoch, opened)), Path::Local { .. }) = (&slot.serving, path) {
                let served = Served {
                    epoch: *epoch,
                    object: opened.store.object.clone(),
                    generation: opened.store.generation.load(Ordering::Acquire),
                };
                status.served.insert(id.clone(), served);
            }
            status
                .errors
                .extend(slot.error.clone().map(|error| (id.clone(), error)));
            let inputs = Inputs {
                revision: state.revision,
                instance: state
                    .instance
                    .as_ref()
                    .map(|instance| instance.name.clone()),
                owner: state.table.owners.get(id).cloned(),
                is_free: state.table.owner_of(id).is_none(),
                place: places.remove(id),
                remote,
                failed: shared.has_failed(),
                stopping: state.stopping,
            };
            slot.inputs.send_if_modified(|old| replace(old, inputs));
        }
        self.status
            .send_if_modified(|old| replace(old, encode(&status)));
        drop(state);
        self.updated.send_replace(());
        if rerouted {
            self.host.rerouted();
        }
    }

    /// Whether this gateway reaches neither Ceph nor any of the peers that it knew.
    fn is_isolated(&self, state: &State) -> bool {
        let mut members = state.table.members.values();
        !state.has_lease()
            && state.peers.is_empty()
            && members.any(|it| it.name != self.identity.settings.name)
    }

    fn path(&self, state: &State, id: &str, slot: &Slot) -> (Path, Option<Served>) {
        let has_failed = slot
            .unit
            .shared
            .as_ref()
            .is_some_and(lun::route::Shared::has_failed);
        if let (Some(_), Some(until), false) = (&slot.serving, state.lease, has_failed)
            && (now() < until || !self.is_isolated(state))
        {
            return (Path::Local { until }, None);
        }
        let offers = state.peers.iter().filter_map(|(number, (link, status))| {
            Some((*number, link.id, status.served.get(id)?))
        });
        if let Some((gateway, link, served)) = offers.max_by_key(|(.., served)| served.epoch) {
            return (
                Path::Remote {
                    gateway,
                    link,
                    epoch: served.epoch,
                },
                Some(served.clone()),
            );
        }
        let owner = state
            .table
            .owner_of(id)
            .filter(|owner| !owner.evicted && owner.name != self.identity.settings.name);
        let is_cut_off = owner.is_some_and(|owner| !state.is_linked(&owner.name));
        (
            Path::None {
                unavailable: is_cut_off || state.instance.is_none() || self.is_isolated(state),
            },
            None,
        )
    }
}

/// Whether a dead owner would be evicted within [`HOLD_WITHOUT_LINK`]. A stall of Ceph delays the eviction.
fn is_owner_alive(state: &State, id: &str) -> bool {
    state.has_lease()
        && state
            .lease_since
            .is_some_and(|since| now() > since + HOLD_WITHOUT_LINK)
        && state
            .table
            .owner_of(id)
            .is_some_and(|it| it.extension.is_zero())
}

fn replace<T: PartialEq>(old: &mut T, new: T) -> bool {
    let changed = *old != new;
    *old = new;
    changed
}

/// Why a LUN cannot be used through this gateway.
fn problem(state: &State, id: &str, slot: &Slot, path: Path) -> Option<String> {
    let unavailable = match path {
        Path::Local { .. } => return state.ceph_error(),
        Path::Remote { .. } => return None,
        Path::None { unavailable } => unavailable,
    };
    let remote = state
        .peers
        .values()
        .find_map(|(_, status)| status.errors.get(id));
    let known = state
        .ceph_error()
        .or_else(|| slot.error.as_ref().or(remote).cloned());
    Some(known.unwrap_or_else(|| match state.table.owner_of(id) {
        Some(owner) if unavailable => format!(
            "its owner, gateway {}, does not respond on the peer link",
            owner.name
        ),
        _ => "a gateway is taking over the LUN".to_owned(),
    }))
}

/// Where the LUNs should be. A LUN without a place stays where it is.
fn places(state: &mut State) -> BTreeMap<String, Place> {
    let table = &state.table;
    let ids: Vec<&str> = state.luns.keys().map(String::as_str).collect();
    let mut places = placement::place(table, &ids, state.checksum);
    if table
        .members
        .values()
        .all(|member| !member.active || member.luns == state.checksum)
    {
        state.differing = None;
        return places;
    }
    // While a change of the settings spreads, gateways compute different places, so only necessary moves are made.
    let is_overdue = now() > *state.differing.get_or_insert_with(now) + SETTINGS_WAIT;
    places.retain(|id, _| match table.owner_of(id) {
        Some(owner) => !owner.active || table.policy.drained.contains(&owner.name),
        None => is_overdue || table.owners.contains_key(id),
    });
    places
}
