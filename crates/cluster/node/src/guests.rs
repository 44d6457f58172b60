//! What people ask of a virtual machine, wherever in the cluster it runs.
//!
//! The node that has its role asks its QEMU; any other node passes the question on to that one, once.

use std::time::Duration;

use cluster::command::Command;
use cluster::guest::{Ask, Guest, GuestState};
use cluster::model::{Kind, NodeId};
use cluster::{Place, Standing, State};
use resource::Trouble;
pub use resource::{VmUsage, is_guest_tap};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::limits;
use crate::links::Place as Whereabouts;
use crate::node::Node;
use crate::route;
use crate::wire::AskGuest;

/// Why a machine does not do what it is asked for.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize, thiserror::Error)]
#[serde(rename_all = "kebab-case")]
pub enum GuestError {
    /// There is no such machine, or it runs nowhere.
    #[error("{0} is not running")]
    Nowhere(String),
    /// It is on its way, and what is asked for would be lost or be in the way.
    #[error("{0} is being migrated: try again when the migration has finished")]
    Moves(String),
    /// The node that has it does not answer. It may have been done.
    #[error("the VM's owner node did not respond: {0}")]
    Silent(String),
    /// Somebody else has what only one can have.
    #[error("{0}")]
    Taken(String),
    /// It does not do that.
    #[error("{0}")]
    Refused(String),
}

/// Name of the shared record with the freeze timeout.
const FREEZE_TIMEOUT: &str = "freeze-timeout";

impl Node {
    /// Asks a virtual machine something, on whichever node it runs.
    ///
    /// # Errors
    /// [`GuestError`]
    #[boxed::future]
    pub async fn guest(&self, role: &str, ask: &Ask) -> Result<Guest, GuestError> {
        let nowhere = || GuestError::Nowhere(role.to_owned());
        let inner = &self.inner;
        let (node, place) = inner.look(|state| owner(state, role)).ok_or_else(nowhere)?;
        if Some(node) == inner.id() {
            return self.guest_here(role, ask).await;
        }
        let question = AskGuest {
            role: role.to_owned(),
            ask: ask.clone(),
            number: crate::random(),
        };
        let links = inner.member.links();
        let asked = links.call(&place, route::GUEST, &question, limits::CALL_TIME_MAX);
        let answer: Result<Result<Guest, GuestError>, _> = asked.await;
        answer.map_err(|error| GuestError::Silent(error.to_string()))?
    }

    /// Answers another node's [`guest`](Self::guest). Copies of a request get the same response.
    #[boxed::future]
    pub async fn answer_for_guest(&self, asked: AskGuest) -> Result<Guest, GuestError> {
        let node = self.clone();
        let (role, number) = (asked.role.clone(), asked.number);
        let work = || async move {
            let answer = node.guest_here(&asked.role, &asked.ask).await;
            serde_json::to_vec(&answer).unwrap_or_default()
        };
        let answer = self.inner.asked.answer(&role, number, work).await;
        serde_json::from_slice(&answer.unwrap_or_default())
            .map_err(|error| GuestError::Silent(error.to_string()))?
    }

    /// Measures the VMs on this node. A VM whose QEMU does not respond within `limit` is left out.
    #[boxed::future]
    pub async fn vm_usage(&self, limit: Duration) -> Vec<VmUsage> {
        self.host.vm_usage(limit).await
    }

    /// The directory for the screenshots of backup proofs.
    #[must_use]
    pub fn screenshots(&self) -> std::path::PathBuf {
        self.inner.options.directory.with_file_name("screenshots")
    }

    /// Seconds that a guest may take to freeze its file systems.
    #[must_use]
    pub fn freeze_timeout(&self) -> u32 {
        let stored = self.record::<Option<u32>>(FREEZE_TIMEOUT).ok();
        stored
            .and_then(|(_, seconds)| seconds)
            .unwrap_or(crate::limits::FREEZE_SECONDS)
    }

    /// The command that changes [`Self::freeze_timeout`].
    pub fn set_freeze_timeout(
        &self,
        seconds: u32,
    ) -> Result<cluster::Command, crate::records::RecordError> {
        let (revision, _) = self.record::<Option<u32>>(FREEZE_TIMEOUT)?;
        self.record_command(FREEZE_TIMEOUT, revision, &seconds)
    }

    /// Runs `action` to its end, if possible with the guest of a VM on this node frozen. Returns the action's result,
    /// and the reason if the guest was not frozen throughout.
    pub async fn while_frozen<T>(
        &self,
        role: &str,
        action: impl Future<Output = T>,
    ) -> (T, Option<String>) {
        let find = || self.inner.look(|state| machine(state, role));
        let Some((place, false)) = find() else {
            return (
                action.await,
                Some("the VM is stopped or migrating".to_owned()),
            );
        };
        let stays = || find() == Some((place.clone(), false));
        let (mut action, mut result) = (std::pin::pin!(action), None);
        let attempt = async { result = Some(action.as_mut().await) };
        let limit = std::time::Duration::from_secs(self.freeze_timeout().into());
        let frozen = self.host.while_frozen(&place, limit, stays, attempt).await;
        let reason = frozen.err().map(|error| error.to_string());
        match result {
            Some(result) => (result, reason),
            None => (action.await, reason),
        }
    }

    async fn guest_here(&self, role: &str, ask: &Ask) -> Result<Guest, GuestError> {
        let nowhere = || GuestError::Nowhere(role.to_owned());
        let find = || self.inner.look(|state| machine(state, role));
        let (place, _) = find().ok_or_else(nowhere)?;
        // It may begin to move, and have left, while others ask it something.
        let stays = || find() == Some((place.clone(), false));
        let may = || matches!(ask, Ask::Look | Ask::PowerButton) || stays();
        let asked = self.host.guest(&place, ask, may).await;
        let mut guest = asked.map_err(|trouble| match trouble {
            Trouble::NotHere(_) => nowhere(),
            Trouble::Moves => GuestError::Moves(role.to_owned()),
            trouble => GuestError::Refused(trouble.to_string()),
        })?;
        guest.progress = self.inner.progress.lock().get(role).cloned();
        self.note_pause(place, guest.state == GuestState::Paused)
            .await;
        Ok(guest)
    }

    /// Has the cluster know whether somebody has paused a machine of this node: lists say so, for which no machine is asked.
    async fn note_pause(&self, place: Place, paused: bool) {
        let known = self.inner.look(|state| {
            let standing = state.roles.get(&place.role);
            standing.is_some_and(Standing::is_paused)
        });
        if known == paused {
            return;
        }
        let command = Command::Pause {
            name: place.role,
            epoch: place.epoch,
            paused,
        };
        let noted = timeout(limits::PAUSE_NOTED, self.inner.member.ask(command)).await;
        if !matches!(noted, Ok(Ok(_))) {
            // Whoever looks at the machine next has it noted.
            tracing::debug!(?noted, "cannot record the VM's pause state");
        }
    }
}

/// The node that has a role, and where it is reached.
#[must_use]
pub fn owner(state: &State, role: &str) -> Option<(NodeId, Whereabouts)> {
    let at = state.roles.get(role)?.at.as_ref()?;
    let node = state.nodes.get(&at.node)?;
    let place = Whereabouts::of(&node.host, &node.addresses)?;
    Some((at.node, place))
}

/// The machine of a role where it runs, and whether it is on its way to another node.
pub(crate) fn machine(state: &State, role: &str) -> Option<(Place, bool)> {
    let standing = state.roles.get(role)?;
    let at = standing.at.as_ref()?;
    let mut resources = standing.role.resources.iter();
    let (name, _) = resources.find(|(_, one)| matches!(one.kind, Kind::Machine { .. }))?;
    let place = Place {
        role: role.to_owned(),
        resource: name.clone(),
        epoch: at.epoch,
    };
    Some((place, standing.moving.is_some()))
}
