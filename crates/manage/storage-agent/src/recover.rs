//! Gives up data, for `storage recover`.

use api::{Result, problem};
use ceph::Daemon;
use cluster::storage::Host;
use host_agent::tool;
use serde_json::{Value, json};

use crate::admin::{is_up, list, osd};
use crate::agent::{Waiting, Work};
use crate::{cannot, daemons, limits};

fn id(group: &Value) -> String {
    group["pgid"].as_str().unwrap_or_default().to_owned()
}

/// The running OSD with the most of an incomplete group, from the output of `pg query`. The primary may be empty.
/// A backfill resets a copy's statistics, so a copy with a history outranks one without.
pub(crate) fn best_copy(query: &Value, map: &Value) -> Option<u32> {
    let primary = (
        u32::try_from(query["acting"][0].as_u64()?).ok()?,
        &query["info"],
    );
    let peers = list(&query["peer_info"])
        .iter()
        .filter_map(|info| Some((info["peer"].as_str()?.parse().ok()?, info)));
    let running = peers
        .chain([primary])
        .filter(|(number, _)| is_up(map, *number));
    let best = running.max_by_key(|(_, info)| {
        (
            info["last_update"] != "0'0",
            info["stats"]["stat_sum"]["num_objects"].as_i64(),
        )
    });
    best.filter(|_| {
        query["state"]
            .as_str()
            .is_some_and(|it| it.contains("incomplete"))
    })
    .map(|(number, _)| number)
}

impl Work<'_> {
    /// Takes the mildest step that is left, and returns a description if it took one. A repair can outlast its
    /// request, so the next request reports its failure, as `Cancelled`.
    pub(crate) fn give_up(&self, lost: &[u32]) -> Result<Waiting> {
        let failed = self.watch.failed_repair.lock().take();
        if let Some((_, problem)) = failed.filter(|(number, _)| !lost.contains(number)) {
            return Err(problem);
        }
        let map = self.admin.read("osd dump")?;
        let pending = Vec::from_iter(lost.iter().filter(|number| {
            osd(&map, **number).is_some_and(|osd| osd["lost_at"].as_u64() < osd["up_from"].as_u64())
        }));
        for number in &pending {
            self.admin.run(
                "osd lost",
                json!({"id": number, "yes_i_really_mean_it": true}),
            )?;
        }
        // A disk that has been stopped for the step below may have the best copy.
        let mut kept = self
            .layout
            .members()
            .flat_map(Host::data_disks)
            .filter(|disk| !lost.contains(&disk.number));
        if !pending.is_empty()
            || !kept.all(|disk| is_up(&map, disk.number))
            || !self.watch.is_settled(&map)
        {
            return Ok(None);
        }
        let statistics = self.admin.read("pg dump")?;
        let groups = list(&statistics["pg_map"]["pg_stats"]);

        let mut chosen = Vec::new();
        for group in groups.iter().filter(|group| {
            group["state"]
                .as_str()
                .is_some_and(|it| it.contains("incomplete"))
        }) {
            let command = json!({"pgid": id(group), "cmd": "query", "format": "json"});
            let reply =
                self.admin
                    .send(Daemon::Primary(id(group)), "query", command, Vec::new())?;
            let query = serde_json::from_slice(&reply)
                .map_err(cannot("parse the output of `ceph pg query`"))?;
            chosen.push((id(group), best_copy(&query, &map)));
        }
        for disk in self.own.data_disks() {
            let incomplete = Vec::from_iter(
                chosen
                    .iter()
                    .filter(|(_, best)| *best == Some(disk.number))
                    .map(|(id, _)| id.clone()),
            );
            if let Some(first) = incomplete.first() {
                *self.watch.repairing.lock() = Some(disk.number);
                let marked = self.mark_complete(&format!("osd.{}", disk.number), &incomplete);
                *self.watch.repairing.lock() = None;
                if let Err(cause) = marked {
                    let problem = problem!(Cancelled, "cannot repair osd.{}: {cause}", disk.number);
                    tracing::error!(%problem, "the recovery has failed");
                    *self.watch.failed_repair.lock() = Some((disk.number, problem));
                    return Ok(None);
                }
                return Ok(Some(format!(
                    "accept the partial copy of placement group {first}"
                )));
            }
        }
        self.revert_unfound(groups)
    }

    fn revert_unfound(&self, groups: &[Value]) -> Result<Waiting> {
        let mut result = Ok(None);
        for id in groups
            .iter()
            .filter(|group| group["stat_sum"]["num_objects_unfound"] != 0)
            .map(id)
        {
            let command = json!({"pgid": id, "cmd": "mark_unfound_lost", "mulcmd": "revert"});
            let step = format!("revert the missing objects of placement group {id}");
            let reverted = self.admin.send(
                Daemon::Primary(id),
                "mark_unfound_lost",
                command,
                Vec::new(),
            );
            if !matches!(result, Ok(Some(_))) {
                result = reverted.map(|_| Some(step));
            }
        }
        result
    }

    /// After a long outage, Ceph compares whole placement groups, and never serves one that it has not finished.
    fn mark_complete(&self, name: &str, groups: &[String]) -> Result<()> {
        let (began, path, _stopped) = (
            tool::now(),
            self.home.at(name),
            daemons::stop(self.home, name)?,
        );
        for group in groups {
            let tool = [
                "ceph-objectstore-tool",
                "--no-mon-config",
                "--data-path",
                &path,
                "--pgid",
                group,
                "--op",
                "mark-complete",
            ];
            tool::run_within(
                limits::REPAIR_TIME,
                "setpriv",
                &[
                    &["--reuid=ceph", "--regid=ceph", "--clear-groups"],
                    &tool[..],
                ]
                .concat(),
            )?;
            if began.elapsed() > limits::JOIN_TIME {
                break;
            }
        }
        Ok(())
    }
}
