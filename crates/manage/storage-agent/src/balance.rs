//! Evens out the data on the disks of each server. CRUSH alone can fill one disk a quarter more than the average, and
//! Ceph's balancer is a manager module. `osdmaptool` does not balance servers of different sizes.

use std::collections::BTreeSet;

use api::Result;
use host_agent::tool;
use serde_json::{Value, json};

use crate::admin::{is_up, list, osd};
use crate::agent::Work;

/// The OSDs of a placement group.
pub(crate) struct Group {
    pub(crate) osds: Vec<u64>,
    /// Pairs of an OSD that CRUSH chose and the OSD that replaces it.
    pub(crate) exceptions: Vec<[u64; 2]>,
}

/// Moves groups between the `disks` (number and size) of one server, which is safe under every rule.
/// Returns the indexes of the changed groups.
pub(crate) fn even_out(groups: &mut [Group], disks: &[(u64, u64)]) -> BTreeSet<usize> {
    let mut changed = BTreeSet::new();
    loop {
        let mut loads = Vec::from_iter(disks.iter().map(|(osd, size)| {
            let count = groups
                .iter()
                .filter(|group| group.osds.contains(osd))
                .count() as u128;
            (
                (count << 64) / u128::from(*size),
                ((count + 1) << 64) / u128::from(*size),
                *osd,
            )
        }));
        loads.sort_unstable();
        let Some((most, _, from)) = loads.pop() else {
            return changed;
        };
        let next = loads
            .iter()
            .filter(|(_, after, _)| *after < most)
            .find_map(|(_, _, to)| {
                let fits = |group: &Group| {
                    group.osds.contains(&from)
                        && !group.osds.contains(to)
                        && group
                            .exceptions
                            .iter()
                            .all(|pair| pair[0] != *to || pair[1] == from)
                };
                Some((groups.iter().position(fits)?, *to))
            });
        let Some((index, to)) = next else {
            return changed;
        };
        let group = &mut groups[index];
        let chosen = group
            .exceptions
            .iter()
            .find(|pair| pair[1] == from)
            .map_or(from, |pair| pair[0]);
        group.exceptions.retain(|pair| pair[0] != chosen);
        group
            .exceptions
            .extend((chosen != to).then_some([chosen, to]));
        group.osds.retain(|osd| *osd != from);
        group.osds.push(to);
        changed.insert(index);
    }
}

impl Work<'_> {
    /// Runs once for each placement. Returns whether it moved anything.
    pub(crate) fn balance(&self, map: &Value, pool: &Value, rule: &str) -> Result<bool> {
        let home = self.home;
        let placement = json!([
            rule,
            pool["size"],
            pool["pg_num"],
            Vec::from_iter(list(&map["osds"]).iter().map(|osd| &osd["in"]))
        ])
        .to_string();
        // The disks of a lost server stay down until their replacements are full.
        let kept = self.layout.members().flat_map(|host| host.kept_disks());
        if kept
            .filter_map(|disk| osd(map, disk.number))
            .any(|osd| osd["in"] == 1 && osd["up"] == 0)
            || pool["pg_placement_num"] != pool["pg_num_target"]
            || tool::read(home.at("balanced").as_ref())?.as_ref() == Some(&placement)
        {
            return Ok(false);
        }
        let id = |index: usize| format!("{}.{index:x}", pool["pool"]);
        let count = pool["pg_num"]
            .as_u64()
            .and_then(|count| count.try_into().ok())
            .unwrap_or_default();
        let mut groups: Vec<_> = (0..count)
            .map(|index| self.group(map, &id(index)))
            .collect::<Result<_>>()?;
        let mut changed = BTreeSet::new();
        for host in self.layout.members() {
            let disks = host.kept_disks().filter(|disk| {
                is_up(map, disk.number) && osd(map, disk.number).is_some_and(|osd| osd["in"] == 1)
            });
            changed.extend(even_out(
                &mut groups,
                &Vec::from_iter(disks.map(|disk| (disk.number.into(), disk.size.max(1)))),
            ));
        }
        let began = tool::now();
        for index in changed.iter().copied() {
            if began.elapsed() > crate::limits::JOIN_TIME {
                return Ok(true);
            }
            match groups[index].exceptions.as_flattened() {
                [] => self
                    .admin
                    .run("osd rm-pg-upmap-items", json!({"pgid": id(index)}))?,
                pairs => self.admin.run(
                    "osd pg-upmap-items",
                    json!({"pgid": id(index), "id": pairs}),
                )?,
            };
        }
        home.write("balanced", &placement)
            .map(|()| !changed.is_empty())
    }

    fn group(&self, map: &Value, id: &str) -> Result<Group> {
        let items = list(&map["pg_upmap_items"])
            .iter()
            .filter(|it| it["pgid"] == id)
            .flat_map(|it| list(&it["mappings"]));
        Ok(Group {
            osds: list(&self.admin.placement(id)?["up"])
                .iter()
                .filter_map(Value::as_u64)
                .collect(),
            exceptions: items
                .filter_map(|it| Some([it["from"].as_u64()?, it["to"].as_u64()?]))
                .collect(),
        })
    }
}
