//! The last backup proof of each VM, as a shared record.

use api::health::{HealthCheck, HealthStatus};
use api::vm_backups::BackupProof;
use api::{Result, problem};
use node::links::Place;

use crate::backups::catalog::names_by_uuid;
use crate::backups::schedules::{read, update};
use crate::{Node, look, screenshot};

const RECORD: &str = "vm-proofs-state";

/// The results, oldest first, under the present names of their VMs.
pub(crate) fn all(node: &Node) -> Result<Vec<BackupProof>> {
    let (names, (_, mut all)) = (
        look(node, names_by_uuid),
        read::<Vec<BackupProof>>(node, RECORD)?,
    );
    for proof in &mut all {
        if let Some(name) = names.get(&proof.uuid) {
            proof.vm.clone_from(name);
        }
    }
    Ok(all)
}

/// The result for a repository's newest backup stays when an older backup is proved. Results of deleted VMs are dropped.
pub(super) async fn record(node: &Node, proof: &BackupProof) -> Result<()> {
    let names = look(node, names_by_uuid);
    update(node, RECORD, &|all: &mut Vec<BackupProof>| {
        let is_own = |it: &BackupProof| it.uuid == proof.uuid && it.repository == proof.repository;
        let dates = all.iter().filter(|it| is_own(it)).map(|it| it.created);
        // A wrong clock must not make a result last forever.
        let newest = dates
            .filter(|it| *it > proof.created && *it <= node.now())
            .max();
        all.retain(|it| {
            names.contains_key(&it.uuid) && (!is_own(it) || Some(it.created) == newest)
        });
        all.iter_mut()
            .filter(|it| it.uuid == proof.uuid)
            .for_each(|it| it.screenshot_on = None);
        all.push(proof.clone());
        Ok(())
    })
    .await
}

/// A warning for each existing VM whose newest tested backup failed.
pub(crate) fn checks(node: &Node) -> Vec<HealthCheck> {
    let names = look(node, names_by_uuid);
    let check = |proof: BackupProof| {
        let (vm, cause) = names.get(&proof.uuid).zip(proof.problem)?;
        let message = format!("the proof of backup {} of VM {vm} failed", proof.backup);
        let remedy = format!(
            "see `sanctum vm backup screenshot {vm}`, fix the cause, back the VM up, and run `sanctum vm backup prove {vm}`"
        );
        Some(
            HealthCheck::new(HealthStatus::Warning, "vm-backup-proof-failed", vm, message)
                .cause(cause)
                .remedy(remedy),
        )
    };
    let mut all = all(node).unwrap_or_default();
    all.sort_by_cached_key(|it| (it.uuid.clone(), std::cmp::Reverse(it.created)));
    all.dedup_by_key(|it| it.uuid.clone());
    all.into_iter().filter_map(check).collect()
}

/// The screenshot of a VM's last proof, in Base64.
pub(crate) async fn screenshot(node: &Node, vm: &str) -> Result<String> {
    let missing = || {
        problem!(
            NotFound,
            "there is no screenshot of a backup proof of VM {vm}"
        )
        .next("see `sanctum vm backup proofs`")
    };
    let proof = all(node)?
        .into_iter()
        .rfind(|it| it.vm == vm)
        .ok_or_else(missing)?;
    let keeper = proof.screenshot_on.ok_or_else(missing)?;
    let found = look(node, |state| {
        state
            .nodes
            .iter()
            .find(|(_, it)| it.name == keeper)
            .map(|(id, it)| (*id, Place::of(&it.host, &it.addresses)))
    });
    let (id, place) = found.ok_or_else(missing)?;
    if Some(id) == node.id() {
        return screenshot::stored(node.clone(), proof.uuid).await;
    }
    let answer = node.call(
        place.ok_or_else(missing)?,
        peer_api::PROOF_SCREENSHOT,
        &proof.uuid,
        node::limits::CALL_TIME_MAX,
    );
    answer.await.map_err(|error| {
        problem!(
            Busy,
            "the screenshot is on {keeper}, which does not respond: {error}"
        )
    })?
}
