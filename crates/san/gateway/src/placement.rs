//! Which gateway should own each LUN. All gateways compute this from the table; safety does not depend on it.

use std::collections::BTreeMap;

use crate::protocol::Place;
use crate::table::{Member, Table};

/// Places the LUNs on the members whose settings have the checksum `settings`.
///
/// A LUN goes to its pinned gateway, else to its home, else stays. Then LUNs move until the counts differ by one at most.
#[must_use]
pub fn place(table: &Table, luns: &[&str], settings: u64) -> BTreeMap<String, Place> {
    let candidates = candidates(table, settings);
    let find = |name: &String| {
        candidates
            .iter()
            .position(|(_, member)| member.name == *name)
    };
    let pin = |lun: &str| table.policy.pins.get(lun).and_then(find);
    let home = |lun: &str| table.owners.get(lun).and_then(|owner| find(&owner.home));
    let is_settled = |index: &usize| candidates[*index].1.settled;
    let mut loads = vec![Vec::new(); candidates.len()];
    let mut unplaced = Vec::new();
    let can_open = |index: usize, lun: &str| !candidates[index].1.failed.contains(lun);
    for &lun in luns {
        let owner = table.owner_of(lun).and_then(|owner| find(&owner.name));
        let home = home(lun).filter(|home| owner.is_none() || is_settled(home));
        let wanted = [pin(lun), home, owner]
            .into_iter()
            .flatten()
            .find(|index| can_open(*index, lun));
        let is_broken = (0..candidates.len()).all(|index| !can_open(index, lun));
        match if is_broken { owner } else { wanted } {
            Some(index) => loads[index].push(lun),
            None => unplaced.push(lun),
        }
    }
    for lun in unplaced {
        if let Some(least) =
            (0..loads.len()).min_by_key(|index| (!can_open(*index, lun), loads[*index].len()))
        {
            loads[least].push(lun);
        }
    }
    // The last LUN of a gateway moves first.
    for (index, load) in loads.iter_mut().enumerate() {
        load.sort_by_cached_key(|lun| (home(lun) != Some(index), *lun));
    }
    while let Some(to) = (0..loads.len())
        .filter(is_settled)
        .min_by_key(|to| loads[*to].len())
    {
        let can_move = |lun: &&str| pin(lun).is_none() && can_open(to, lun);
        let heavier = (0..loads.len()).filter(|from| loads[*from].len() > loads[to].len() + 1);
        let moves =
            heavier.filter_map(|from| Some((from, loads[from].iter().rposition(can_move)?)));
        let Some((from, at)) = moves.max_by_key(|(from, _)| loads[*from].len()) else {
            break;
        };
        let lun = loads[from].remove(at);
        loads[to].push(lun);
    }
    let mut places = BTreeMap::new();
    for ((instance, member), load) in candidates.iter().zip(loads) {
        for lun in load {
            // A LUN keeps a home that is only away.
            let is_away = pin(lun).is_none() && !home(lun).as_ref().is_some_and(is_settled);
            let old = table.owners.get(lun).map(|owner| &owner.home);
            let kept = old.filter(|old| is_away && table.gateways.contains_key(*old));
            let home = kept.unwrap_or(&member.name).clone();
            places.insert(
                lun.to_owned(),
                Place {
                    instance: (*instance).clone(),
                    home,
                },
            );
        }
    }
    places
}

/// The best class of active members, by number.
fn candidates(table: &Table, settings: u64) -> Vec<(&String, &Member)> {
    let rank = |member: &Member| {
        let is_drained = table.policy.drained.contains(&member.name);
        (
            !is_drained,
            !member.isolated,
            member.isolated && member.sessions > 0,
        )
    };
    let mut members: Vec<_> = table.members.iter().collect();
    members.retain(|(_, member)| member.active && member.luns == settings);
    let best = members.iter().map(|(_, member)| rank(member)).max();
    members.retain(|(_, member)| Some(rank(member)) == best);
    members.sort_by_key(|(_, member)| member.number);
    members
}
