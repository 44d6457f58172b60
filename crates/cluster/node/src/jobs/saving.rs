//! Saves the memory of a stopping VM, and reports when it is lost instead.
//!
//! The cluster records a stopped VM as saved unless it has heard otherwise. So a loss is written to a file, which outlasts a
//! service restart and a time without quorum, and is reported before the end of the role.

use std::path::PathBuf;
use std::{fs, io};

use cluster::events::{Code, Note};
use cluster::model::{Epoch, Order, Reached, Wish};
use cluster::{Command, Place, Standing, State};
use resource::{Host, Trouble};
use serde::{Deserialize, Serialize};

use crate::node::Inner;

/// Why a VM with a state disk ended without being saved.
#[derive(Deserialize, Serialize)]
struct Loss {
    epoch: Epoch,
    error: String,
    /// The guest had shut itself down.
    was_off: bool,
    /// The role was stopping, so the VM has not restarted on this node since.
    is_final: bool,
}

impl Loss {
    fn path(inner: &Inner, role: &str) -> PathBuf {
        inner.options.run.join(format!("unsaved.{role}"))
    }

    fn read(inner: &Inner, role: &str, epoch: Epoch) -> Option<Self> {
        let loss: Self = serde_json::from_slice(&fs::read(Self::path(inner, role)).ok()?).ok()?;
        (loss.epoch == epoch).then_some(loss)
    }

    fn store(inner: &Inner, place: &Place, error: &str, was_off: bool) {
        let is_final = inner.look(|state| {
            let at = state.roles.get(&place.role).and_then(|it| it.at.as_ref());
            at.is_some_and(|at| at.epoch == place.epoch && at.order == Order::Stop)
        });
        let loss = Self {
            epoch: place.epoch,
            error: error.to_owned(),
            was_off,
            is_final,
        };
        let written = serde_json::to_vec(&loss)
            .map_err(io::Error::other)
            .and_then(|bytes| fs::write(Self::path(inner, &place.role), bytes));
        if written.is_err()
            && inner.look(|state| to_save(state, &place.role, place.epoch).is_some())
        {
            inner
                .member
                .tell(Note::new(Code::MemoryNotKept, &place.role, error));
        }
    }

    fn remove(inner: &Inner, role: &str) {
        let _ = fs::remove_file(Self::path(inner, role));
    }
}

/// The role, if the cluster expects this placement of it to be saved.
fn to_save<'a>(state: &'a State, role: &str, epoch: Epoch) -> Option<&'a Standing> {
    let standing = state.roles.get(role)?;
    // After a live migration, the memory is on another node.
    (standing.keeps_memory() && standing.at.as_ref()?.epoch == epoch).then_some(standing)
}

/// Whether the role stops on request. A failure has its own event.
fn is_planned(standing: &Standing) -> bool {
    standing.at.as_ref().is_some_and(|at| {
        at.order == Order::Stop
            && !at
                .reached
                .values()
                .any(|it| matches!(it, Reached::Failed { .. }))
    })
}

/// Saves a VM that is to resume later. If that fails, the caller shuts it down.
pub(super) async fn save(inner: &Inner, host: &Host, place: &Place) {
    // After a failed save the guest is shutting down, so a restarted service must not try again.
    if !host.is_unsaved_vm(place)
        || Loss::read(inner, &place.role, place.epoch).is_some_and(|loss| loss.is_final)
    {
        return;
    }
    let wanted = inner.look(|state| {
        let role = &to_save(state, &place.role, place.epoch)?.role;
        Some((
            role.resources.get(&place.resource)?.kind.clone(),
            role.wish == Wish::Online,
        ))
    });
    let Some((kind, moves)) = wanted else {
        return Loss::store(inner, place, "the VM was already shutting down", false);
    };
    Loss::remove(inner, &place.role);
    let error = match host.rest(place, &kind, moves).await {
        Ok(true) => return,
        Ok(false) => "the guest is not running, or its hardware has changed".to_owned(),
        Err(off @ Trouble::Off) => return Loss::store(inner, place, &off.to_string(), true),
        Err(error) => error.to_string(),
    };
    tracing::warn!(%place, %error, "cannot save the VM's memory");
    Loss::store(inner, place, &error, false);
}

/// Remembers that a VM is killed without being saved. A kill must not wait for the cluster.
pub(super) fn record_kill(inner: &Inner, host: &Host, place: &Place) {
    if host.is_unsaved_vm(place) && Loss::read(inner, &place.role, place.epoch).is_none() {
        let error = "the VM failed, or its node lost a disk or contact with the cluster";
        Loss::store(inner, place, error, false);
    }
}

/// Reports that a stopped VM was not saved, if so. The role's end may be reported once this has succeeded.
pub(crate) async fn report_loss(
    inner: &Inner,
    role: &str,
    epoch: Epoch,
) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let Some(loss) = Loss::read(inner, role, epoch) else {
        return Ok(());
    };
    // A guest that has shut itself down loses nothing in a stop.
    if loss.was_off {
        let name = role.to_owned();
        inner.member.ask(Command::Off { name, epoch }).await?;
        inner.member.voter().read().await?;
    }
    if inner.look(|state| to_save(state, role, epoch).is_some_and(is_planned)) {
        let note = Note::new(Code::MemoryNotKept, role, &loss.error);
        inner.member.ask(Command::Note { note }).await?;
    }
    Loss::remove(inner, role);
    Ok(())
}
