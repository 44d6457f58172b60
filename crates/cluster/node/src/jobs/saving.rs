//! Saves the memory of a stopping VM, and reports when it is lost instead.

use cluster::events::{Code, Note};
use cluster::model::{Kind, Order, Reached, Wish};
use cluster::{Place, State};
use resource::{Host, Trouble};
use tokio::time::timeout;

use crate::limits;
use crate::node::Inner;

/// A save that the cluster expects.
struct Expected {
    kind: Kind,
    /// The VM is to start again, so a paused one stays paused.
    moves: bool,
    /// A running VM is stopped on request. A failure has its own event.
    is_planned: bool,
}

fn expected(state: &State, place: &Place) -> Option<Expected> {
    let standing = state
        .roles
        .get(&place.role)
        .filter(|it| it.keeps_memory())?;
    // After a live migration, the memory is on another node.
    let at = standing.at.as_ref().filter(|at| at.epoch == place.epoch)?;
    let has_failed = at
        .reached
        .values()
        .any(|it| matches!(it, Reached::Failed { .. }));
    Some(Expected {
        kind: standing.role.resources.get(&place.resource)?.kind.clone(),
        moves: standing.role.wish == Wish::Online,
        is_planned: standing.ran.is_some() && at.order == Order::Stop && !has_failed,
    })
}

/// Saves a VM that is to resume later. If that fails, the caller shuts it down.
pub(super) async fn save(inner: &Inner, host: &Host, place: &Place) {
    let Some(save) = inner.look(|state| expected(state, place)) else {
        return;
    };
    let error = match host.rest(place, &save.kind, save.moves).await {
        Ok(false) if save.is_planned => {
            "the guest is not running, or its hardware has changed".to_owned()
        }
        // A guest that has shut itself down loses nothing in a stop.
        Err(Trouble::Off) if !(save.moves && save.is_planned) => return,
        Ok(_) => return,
        Err(error) => error.to_string(),
    };
    report(inner, place, &error);
    // Until the cluster has this event, it would record the stopped VM as saved.
    let mut changes = inner.member.voter().watch();
    let recorded = async { while is_planned(inner, place) && changes.changed().await.is_ok() {} };
    let _ = timeout(limits::CALL_TIME_MAX, recorded).await;
}

/// Reports a VM that is killed although it was to be saved. A kill must not wait for the cluster.
pub(super) fn report_kill(inner: &Inner, host: &Host, place: &Place) {
    if is_planned(inner, place) && host.is_unsaved_vm(place) {
        report(
            inner,
            place,
            "the VM was powered off because its node lost a disk or contact with the cluster",
        );
    }
}

fn is_planned(inner: &Inner, place: &Place) -> bool {
    inner.look(|state| expected(state, place).is_some_and(|save| save.is_planned))
}

fn report(inner: &Inner, place: &Place, error: &str) {
    tracing::warn!(%place, %error, "cannot save the VM's memory");
    inner
        .member
        .tell(Note::new(Code::MemoryNotKept, &place.role, error));
}
