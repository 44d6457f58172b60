//! Remembers where the cluster has stored backups, so that a restore notices a repository that is out of reach.

use api::Result;
use api::vm_backups::PoolRepository;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::limits::DESTINATIONS_MAX;
use super::schedules::{read, update};
use crate::{Node, look};

const RECORD: &str = "vm-backup-destinations";

#[derive(Deserialize, Serialize)]
struct Destination {
    /// The SAN, or all gateways.
    sans: Vec<String>,
    /// Absent for a removed pool, whose SAN may have any repository.
    repository: Option<String>,
    used: Timestamp,
}

pub(crate) async fn remember(node: &Node, pool: &str, repository: Option<&str>) -> Result<()> {
    let Some(sans) = look(node, |state| Some(state.pools.get(pool)?.sans.clone())) else {
        return Ok(());
    };
    let edit = |all: &mut Vec<Destination>| {
        all.retain(|it| (&it.sans, it.repository.as_deref()) != (&sans, repository));
        let (sans, repository, used) = (sans.clone(), repository.map(Into::into), node.now());
        all.insert(
            0,
            Destination {
                sans,
                repository,
                used,
            },
        );
        all.truncate(DESTINATIONS_MAX);
        Ok(())
    };
    update(node, RECORD, &edit).await
}

/// Describes the destinations that were in use after `time`, and are not among `searched`.
pub(super) fn missed(node: &Node, searched: &[PoolRepository], time: Timestamp) -> Vec<String> {
    let all = match read::<Vec<Destination>>(node, RECORD) {
        Ok((_, all)) => all,
        Err(problem) => return vec![format!("former repositories ({})", problem.what)],
    };
    let pools = look(node, |state| state.pools.clone());
    let describe = |it: &Destination| {
        let mut own = pools
            .iter()
            .filter(|(_, pool)| pool.sans.iter().any(|san| it.sans.contains(san)));
        let (san, used) = (it.sans.join(", "), it.used.strftime("%F %T UTC"));
        let Some(name) = &it.repository else {
            let what = format!("the repositories of {san} (its last pool was removed)");
            return own.next().is_none().then_some(what);
        };
        let has_it = |pool| {
            searched
                .iter()
                .any(|it| (&it.pool, &it.name) == (pool, name))
        };
        let what = format!("repository {name} of {san} (last used {used})");
        (!own.any(|(pool, _)| has_it(pool))).then_some(what)
    };
    Vec::from_iter(all.iter().filter(|it| it.used > time).filter_map(describe))
}
